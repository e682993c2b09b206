// SPDX-License-Identifier: Apache-2.0
#include "programs/quorate/failover.h"

#include <algorithm>
#include <boost/json/array.hpp>
#include <boost/json/object.hpp>
#include <chrono>
#include <optional>

#include "base/text.h"
#include "cli/requests.h"

namespace quorate::cli {
namespace {

namespace json = boost::json;
using SteadyClock = std::chrono::steady_clock;

constexpr std::chrono::milliseconds kBefore(1'000);  // the kill
constexpr std::chrono::milliseconds kAfter(1'500);

// The node that leads the group of this answer.
int leader_for(client::HttpClient& http, const client::Answer& answer) {
  const std::string group(answer.header("Quorate-Group").value_or(""));
  const json::object status =
      object_of(http.call({.target = "/cluster/status", .idempotent = true}));
  for (const json::value& each : get_list(status, "groups")) {
    if (each.is_object() && std::to_string(get_number(each.get_object(), "id")) == group) {
      return static_cast<int>(get_number(each.get_object(), "leader"));
    }
  }
  return 0;
}

}  // namespace

Result<Failover> count_through_failover(LocalCluster& cluster, const std::string& key) {
  client::HttpClient http({.nodes = cluster.addresses()});
  const std::string target = "/v1/kv/" + percent_encode(key) + "/increment";
  Failover failover;
  const auto begin = SteadyClock::now();
  auto end = begin + kBefore;
  while ((failover.killed == 0 || SteadyClock::now() < end) && !HeldSignals::came()) {
    const auto sent = SteadyClock::now();
    const Result<client::Answer> answer =
        http.call({.method = "POST",
                   .target = target,
                   .headers = {{"Idempotency-Key", client::new_idempotency_key()}},
                   .idempotent = true});
    RETURN_IF_ERROR(answer);
    const auto took = SteadyClock::now() - sent;
    failover.longest = std::max(
        failover.longest,
        Duration::nanos(std::chrono::duration_cast<std::chrono::nanoseconds>(took).count()));
    ++failover.acknowledged;
    if (failover.killed == 0 && SteadyClock::now() >= end) {
      failover.killed = std::clamp(leader_for(http, *answer), 1, LocalCluster::kNodes);
      cluster.kill_node(failover.killed);
      end = SteadyClock::now() + kAfter;
    }
  }
  return failover;
}

}  // namespace quorate::cli
