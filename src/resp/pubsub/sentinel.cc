// SPDX-License-Identifier: Apache-2.0
#include "resp/pubsub/sentinel.h"

#include <algorithm>

#include "resp/client.h"
#include "resp/families.h"

namespace quorate::resp {
namespace {

// The name in SENTINEL MASTERS, and in most examples. The other subcommands accept any name.
constexpr std::string_view kMasterName = "mymaster";
constexpr size_t kMasterNamesMax = 16;
constexpr Duration kFailoverPollInterval = Duration::millis(250);

bool is_reachable(const NodeView* node) {
  return node != nullptr && node->alive && !node->host.empty();
}

std::string address_of(const NodeView& node) { return node.host + " " + std::to_string(node.port); }

}  // namespace

// If the leader is unknown or unreachable, this node names itself as long as the leader or a
// majority is alive. New clients then connect and wait for the election, instead of failing.
const NodeView* Sentinel::master(const ClusterView& view, std::string_view name) {
  if (names_.size() < kMasterNamesMax && name.size() <= limits::kRespNameBytesMax) {
    names_.emplace(name);
  }
  const GroupId home = backend_.kv.group_of_slot({}, 0);
  const auto found = std::ranges::find(view.slots, home, &SlotsView::group);
  const SlotsView& slots = found == view.slots.end() ? view.slots.front() : *found;
  const NodeView* node = view.node(slots.leader);
  if (!is_reachable(node)) {
    const auto is_alive = [&](NodeId id) { return view.node(id) && view.node(id)->alive; };
    const auto alive = static_cast<size_t>(std::ranges::count_if(slots.others, is_alive));
    const size_t voters = slots.others.size() + (slots.leader.none() ? 0 : 1);
    node = is_alive(slots.leader) || 2 * alive > voters ? view.node(view.self) : nullptr;
  }
  if (node != nullptr) {
    named_.insert(node->id);
  }
  return node;
}

void Sentinel::watch() {
  if (!std::exchange(is_watching_, true)) {
    check_failover();
  }
}

void Sentinel::check_failover() {
  const ClusterView view = topology_.view();
  std::vector<std::string> switches;
  if (const NodeView* const next = master(view, kMasterName)) {
    for (const NodeView& node : view.nodes) {
      if (!node.alive && named_.erase(node.id) > 0) {
        for (const std::string& name : names_) {
          switches.push_back(name + " " + address_of(node) + " " + address_of(*next));
        }
      }
    }
  }
  is_watching_ = subscribers_.announce(kSwitches, switches);
  if (is_watching_) {
    backend_.run_after(kFailoverPollInterval, [this] { check_failover(); });
  }
}

namespace {

std::vector<const NodeView*> other_sentinels(const ClusterView& view) {
  std::vector<const NodeView*> others;
  for (const NodeView& node : view.nodes) {
    if (node.id != view.self && !node.host.empty()) {
      others.push_back(&node);
    }
  }
  return others;
}

void write_instance(const ClusterView& view, const NodeView& node, std::string_view name,
                    std::string_view flags, Reply& reply) {
  reply.map(8);
  reply.field("name", name);
  reply.field("ip", node.host);
  reply.field("port", std::to_string(node.port));
  reply.field("runid", node_name(view.cluster_id, node.id));
  reply.field("flags", flags);
  reply.field("num-slaves", "0");
  reply.field("num-other-sentinels", std::to_string(other_sentinels(view).size()));
  reply.field("quorum", std::to_string(view.nodes.size() / 2 + 1));
}

void write_master(Client& client, std::string_view name, Reply& reply) {
  const ClusterView view = client.context().topology.view();
  const NodeView* const node = client.context().sentinel.master(view, name);
  if (node != nullptr) {
    write_instance(view, *node, name, "master", reply);
  } else {
    write_instance(view, *view.node(view.self), name, "s_down,master", reply);
  }
}

void run_master(Client& client, Arguments arguments, Reply& reply) {
  write_master(client, arguments[2], reply);
}

void run_masters(Client& client, Arguments, Reply& reply) {
  reply.array(1);
  write_master(client, kMasterName, reply);
}

void run_master_address(Client& client, Arguments arguments, Reply& reply) {
  const ClusterView view = client.context().topology.view();
  const NodeView* const node = client.context().sentinel.master(view, arguments[2]);
  if (node == nullptr) {
    return reply.null_array();
  }
  reply.array(2);
  reply.field(node->host, std::to_string(node->port));
}

void run_sentinels(Client& client, Arguments, Reply& reply) {
  const ClusterView view = client.context().topology.view();
  const std::vector<const NodeView*> others = other_sentinels(view);
  reply.array(others.size());
  for (const NodeView* const node : others) {
    write_instance(view, *node, node_name(view.cluster_id, node->id),
                   node->alive ? "sentinel" : "s_down,sentinel,disconnected", reply);
  }
}

void run_replicas(Client&, Arguments, Reply& reply) { reply.array(0); }

constexpr Row kSentinelRows[] = {
    {"get-master-addr-by-name", 3, kAnyTime, 0, 0, 0, "sentinel", "2.8.4",
     "Returns the address of the node that acts as the master.", run_master_address},
    {"master", 3, kAnyTime, 0, 0, 0, "sentinel", "2.8.4",
     "Describes the node that acts as the master.", run_master},
    {"masters", 2, kAnyTime, 0, 0, 0, "sentinel", "2.8.4",
     "Lists one master, with the name mymaster.", run_masters},
    {"sentinels", 3, kAnyTime, 0, 0, 0, "sentinel", "2.8.4", "Lists the other nodes.",
     run_sentinels},
    {"replicas", 3, kAnyTime, 0, 0, 0, "sentinel", "5.0.0", "Always returns an empty list.",
     run_replicas},
    {"slaves", 3, kAnyTime, 0, 0, 0, "sentinel", "2.8.0", "Always returns an empty list.",
     run_replicas},
    {"help", 2, kAnyTime, 0, 0, 0, "sentinel", "6.2.0", "Lists the subcommands.", run_help},
};

constexpr Row kSentinelCommands[] = {
    {"sentinel", -2, kAnyTime, 0, 0, 0, "sentinel", "2.8.4",
     "A container for Redis Sentinel commands.", kSentinelRows},
};

}  // namespace

std::span<const Row> sentinel_rows() { return kSentinelCommands; }

}  // namespace quorate::resp
