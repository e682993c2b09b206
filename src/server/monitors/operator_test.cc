// SPDX-License-Identifier: Apache-2.0
// Tests that an operator can see which nodes are safe to stop, and that cluster changes are logged.
#include <gtest/gtest.h>

#include <string>
#include <utility>

#include "listener/testing.h"
#include "server/config/processes.h"
#include "server/monitors/cluster_event_logger.h"
#include "server/monitors/quorum_risks.h"

namespace quorate::server {
namespace {

using http::ClusterStatus;

// All nodes vote in the only group, which node 1 leads.
ClusterStatus status_with(std::initializer_list<bool> ready) {
  ClusterStatus status;
  status.identity = "a";
  status.groups.emplace_back().leader = NodeId(1);
  for (const bool is_ready : ready) {
    const NodeId id(static_cast<uint32_t>(status.nodes.size() + 1));
    status.nodes.push_back({.id = id, .state = "active", .alive = true, .ready = is_ready});
    status.groups[0].voters.push_back(id);
  }
  return status;
}

std::string who_may_stop(std::initializer_list<bool> ready) {
  ClusterStatus status = status_with(ready);
  mark_must_run_nodes(status);
  std::string nodes;
  for (const http::NodeStatus& node : status.nodes) {
    nodes += node.stop_blocked_reason.empty() ? std::to_string(node.id.value()) : "";
  }
  return nodes;
}

TEST(safe_to_stop, a_node_may_stop_if_a_majority_is_ready_without_it) {
  EXPECT_EQ(who_may_stop({true}), "");
  EXPECT_EQ(who_may_stop({true, true}), "");
  EXPECT_EQ(who_may_stop({true, true, true}), "123");
  EXPECT_EQ(who_may_stop({true, false, true}), "2");
  EXPECT_EQ(who_may_stop({true, false, true, true, true}), "12345");
  EXPECT_EQ(who_may_stop({true, false, false, true, true}), "23");
}

TEST(safe_to_stop, only_ready_nodes_with_working_links_count_as_spare_hosts) {
  const auto describe = [](ClusterStatus status, const std::set<NodeId>& badly_connected = {}) {
    mark_must_run_nodes(status, badly_connected);
    return describe_redundancy(meta::ClusterMap(), status);
  };
  const std::string kNone = "The cluster cannot lose any host now.";
  EXPECT_EQ(describe(status_with({true, true, true})), "The cluster can lose 1 host.");
  EXPECT_EQ(describe(status_with({true, true, true, true, false})), "The cluster can lose 1 host.");
  EXPECT_EQ(describe(status_with({true, false, true})), kNone);
  EXPECT_EQ(describe(status_with({true, true, true}), {NodeId(2)}), kNone);
  EXPECT_EQ(describe(status_with({false, false, false})), "");
}

TEST(operator_log, logs_each_change_once_and_repeated_failures_periodically) {
  const Stamp wall;
  const listener::FakeClock clock(wall);
  std::string lines;
  const Logger log(clock, LogLevel::kInfo,
                   [&lines](std::string_view line) { lines += line.substr(line.find(' ') + 1); });
  ClusterEventLogger chronicle(log);
  ClusterStatus status = status_with({true, true, true});
  chronicle.observe(status);
  EXPECT_EQ(lines, "");

  status.nodes[0].alive = false;
  status.groups[0].leader = NodeId(2);
  chronicle.observe(status);
  chronicle.observe(status);
  EXPECT_EQ(std::exchange(lines, {}),
            "warn  peer node=1 raft=\"\" message=\"it does not respond\"\n"
            "info  leader node=2 before=1 groups=0\n");

  node::BackgroundFailures retries;
  for (const int64_t second : {0, 1, 2, 10, 30}) {
    if (second < 10) {
      retries.record("snapshot", Status(Code::kUnavailable, "full"));
    }
    chronicle.observe({}, retries, Instant() + Duration::seconds(second));
  }
  EXPECT_EQ(lines,
            "warn  retry work=snapshot failures=1 reason=full\n"
            "warn  retry work=snapshot failures=2 reason=full\n");
}

// The directories of a machine's other processes are inside that of its first process.
TEST(removal_message, only_the_first_of_several_processes_on_a_host_is_told_to_keep_its_data) {
  const auto line_for = [](uint32_t processes, uint32_t node) {
    const Stamp wall;
    const listener::FakeClock clock(wall);
    std::string text;
    const Logger log(clock, LogLevel::kInfo, [&text](std::string_view line) { text += line; });
    Config config;
    config.processes = processes;
    config.node = node;
    config.data = "/dev/null/data";  // no marker file can be written there
    record_removal(config, log);
    return text;
  };
  EXPECT_NE(line_for(2, 1).find("Keep its directory"), std::string::npos);
  EXPECT_NE(line_for(2, 1001).find("may be deleted"), std::string::npos);
  EXPECT_NE(line_for(1, 1).find("may be deleted"), std::string::npos);
}

}  // namespace
}  // namespace quorate::server
