// SPDX-License-Identifier: Apache-2.0
// The commands of Redis Cluster, which describe the slots and the nodes that serve them. Any node
// accepts any key, but a client that follows the slot map saves one hop.
#include <algorithm>

#include "base/format.h"
#include "base/text.h"
#include "resp/client/reply_target.h"
#include "resp/commands/families.h"

namespace quorate::resp {

std::string node_name(uint64_t cluster, NodeId node) {
  return str_format("{:016x}{:024x}", cluster, node);
}

namespace {

// Returns the slot map of the client's keyspace. A slot belongs to the leader of its group.
ClusterView view_of(Client& client) {
  const kv::Api& api = client.context().kv;
  ClusterView view = client.context().topology.view();
  if (view.slots.front().group.none()) {
    return view;
  }
  const std::vector<SlotRangeView> groups = std::exchange(view.slots, {});
  GroupId last;
  for (size_t slot = 0; slot < kSlots; ++slot) {
    const auto number = static_cast<uint16_t>(slot);
    const GroupId group = state::raft_group_of(api.group_of_slot(client.keyspace(), number));
    if (view.slots.empty() || group != last) {
      const auto group_range = std::ranges::find_if(
          groups, [&](const SlotRangeView& range) { return range.group == group; });
      view.slots.push_back(group_range == groups.end() ? SlotRangeView() : *group_range);
      view.slots.back().first = number;
      last = group;
    }
    view.slots.back().last = number;
  }
  return view;
}

bool has_redis_address(const ClusterView& view, NodeId id) {
  const NodeView* const node = view.node(id);
  return node != nullptr && !node->host.empty();
}

// Returns the node to report as the master of these slots. Normally that is the group's leader, and
// during an election it is another replica. If the chosen node has no Redis port, this node reports
// itself, so that the slot map has no gaps. That is safe because any node can serve any key.
NodeId master_of(const ClusterView& view, const SlotRangeView& slots) {
  if (has_redis_address(view, slots.leader)) {
    return slots.leader;
  }
  const auto fallback =
      std::ranges::find_if(slots.followers, [&](NodeId id) { return has_redis_address(view, id); });
  if (slots.leader.none() && fallback != slots.followers.end()) {
    return *fallback;
  }
  return view.self;
}

std::vector<NodeId> replicas_of(const ClusterView& view, const SlotRangeView& slots) {
  std::vector<NodeId> replicas = slots.followers;
  std::erase_if(replicas, [&](NodeId id) {
    return !has_redis_address(view, id) || id == master_of(view, slots);
  });
  return replicas;
}

// ---- SLOTS --------------------------------------------------------------------------------------

void write_node(const ClusterView& view, NodeId id, ReplyWriter& reply) {
  const NodeView& node = *view.node(id);
  reply.array(4);
  reply.bulk(node.host);
  reply.integer(node.port);
  reply.bulk(node_name(view.cluster_id, id));
  reply.array(0);
}

void write_slots(const ClusterView& view, ReplyWriter& reply) {
  reply.array(view.slots.size());
  for (const SlotRangeView& slots : view.slots) {
    const std::vector<NodeId> replicas = replicas_of(view, slots);
    reply.array(3 + replicas.size());
    reply.integer(slots.first);
    reply.integer(slots.last);
    write_node(view, master_of(view, slots), reply);
    for (const NodeId id : replicas) {
      write_node(view, id, reply);
    }
  }
}

void run_slots(Client& client, Arguments, ReplyWriter& reply) {
  write_slots(view_of(client), reply);
}

void run_kv_slots(Client& client, Arguments arguments, ReplyWriter& reply) {
  if (arguments.size() == 1) {
    return write_slots(view_of(client), reply);
  }
  if (arguments.size() != 2 || !equals_ignore_case(arguments[1], "queues")) {
    return reply.error("ERR syntax error");
  }
  write_slots(client.context().topology.view(), reply);
}

// ---- SHARDS -------------------------------------------------------------------------------------

void write_shard_node(const ClusterView& view, NodeId id, bool is_master, ReplyWriter& reply) {
  const NodeView& node = *view.node(id);
  reply.map(7);
  reply.field("id", node_name(view.cluster_id, id));
  reply.field("port", node.port);
  reply.field("ip", node.host);
  reply.field("endpoint", node.host);
  reply.field("role", is_master ? "master" : "replica");
  reply.field("replication-offset", 0);
  reply.field("health", node.alive ? "online" : "fail");
}

// Returns one shard per node that leads any group, because Redis clients expect a node to be the
// master of one shard.
void run_shards(Client& client, Arguments, ReplyWriter& reply) {
  const ClusterView view = view_of(client);
  std::vector<NodeId> leaders;
  for (const NodeView& node : view.nodes) {
    const auto is_master = [&](const SlotRangeView& slots) {
      return master_of(view, slots) == node.id;
    };
    if (!node.host.empty() && std::ranges::any_of(view.slots, is_master)) {
      leaders.push_back(node.id);
    }
  }
  reply.array(leaders.size());
  for (const NodeId leader : leaders) {
    std::vector<int64_t> slot_bounds;
    for (const SlotRangeView& slots : view.slots) {
      if (master_of(view, slots) == leader) {
        slot_bounds.push_back(slots.first);
        slot_bounds.push_back(slots.last);
      }
    }
    reply.map(2);
    reply.bulk("slots");
    reply.array(slot_bounds.size());
    for (const int64_t end : slot_bounds) {
      reply.integer(end);
    }
    reply.bulk("nodes");
    reply.array(1);
    write_shard_node(view, leader, true, reply);
  }
}

// ---- NODES --------------------------------------------------------------------------------------

void run_nodes(Client& client, Arguments, ReplyWriter& reply) {
  const ClusterView view = view_of(client);
  std::string text;
  for (const NodeView& node : view.nodes) {
    text += node_name(view.cluster_id, node.id) + " " + node.host + ":" +
            std::to_string(node.port) + "@" + std::to_string(node.peer_port) + " ";
    if (node.id == view.self) {
      text += "myself,master";
    } else if (node.alive) {
      text += "master";
    } else {
      text += "master,fail";
    }
    text += " - 0 0 " + std::to_string(view.epoch) + (node.alive ? " connected" : " disconnected");
    for (const SlotRangeView& slots : view.slots) {
      if (master_of(view, slots) == node.id) {
        text += " " + std::to_string(slots.first) + "-" + std::to_string(slots.last);
      }
    }
    text += "\n";
  }
  reply.verbatim(text);
}

void run_myid(Client& client, Arguments, ReplyWriter& reply) {
  const ClusterView view = view_of(client);
  reply.bulk(node_name(view.cluster_id, view.self));
}

// ---- INFO ---------------------------------------------------------------------------------------

void run_cluster_info(Client& client, Arguments, ReplyWriter& reply) {
  const ClusterView view = view_of(client);
  size_t slots_with_leader = 0;
  std::vector<NodeId> leaders;
  for (const SlotRangeView& slots : view.slots) {
    if (!slots.leader.none()) {
      slots_with_leader += size_t{slots.last} - slots.first + 1;
      leaders.push_back(slots.leader);
    }
  }
  std::ranges::sort(leaders);
  leaders.erase(std::unique(leaders.begin(), leaders.end()), leaders.end());
  const auto line = [](std::string_view name, uint64_t value) {
    return std::string(name) + ":" + std::to_string(value) + "\r\n";
  };
  reply.verbatim(
      std::string("cluster_enabled:1\r\ncluster_state:") +
      (slots_with_leader == kSlots ? "ok" : "fail") + "\r\n" +
      line("cluster_slots_assigned", kSlots) + line("cluster_slots_ok", slots_with_leader) +
      line("cluster_slots_pfail", 0) + line("cluster_slots_fail", kSlots - slots_with_leader) +
      line("cluster_known_nodes", view.nodes.size()) + line("cluster_size", leaders.size()) +
      line("cluster_current_epoch", view.epoch) + line("cluster_my_epoch", view.epoch));
}

// ---- keys and slots -----------------------------------------------------------------------------

void run_keyslot(Client&, Arguments arguments, ReplyWriter& reply) {
  reply.integer(slot_of(arguments[2]));
}

// ---- read modes ---------------------------------------------------------------------------------

// READONLY and READWRITE only change a flag in CLIENT LIST. Reads are always linearizable.
void run_readonly(Client& client, Arguments, ReplyWriter& reply) {
  client.attributes.read_only = true;
  reply.ok();
}

void run_readwrite(Client& client, Arguments, ReplyWriter& reply) {
  client.attributes.read_only = false;
  reply.ok();
}

void run_asking(Client&, Arguments, ReplyWriter& reply) { reply.ok(); }

// Client libraries detect cluster mode by whether CLUSTER commands fail. So these commands must
// return this error if and only if INFO and HELLO report a standalone server.
constexpr char kNoCluster[] = "ERR This instance has cluster support disabled";

template <ImmediateHandler kRun>
void run_if_cluster_mode(Client& client, Arguments arguments, ReplyWriter& reply) {
  if (!client.context().is_cluster(client.keyspace())) {
    return reply.error(kNoCluster);
  }
  kRun(client, arguments, reply);
}

template <ExclusiveHandler kStart>
void start_if_cluster_mode(Client& client, Arguments arguments, ReplyTicket ticket) {
  if (!client.context().is_cluster(client.keyspace())) {
    return reply_target_of(client, ticket).fail(kNoCluster);
  }
  kStart(client, arguments, ticket);
}

constexpr uint32_t kStaleOkFlags = kLoading | kStale;

constexpr CommandSpec kClusterSubcommands[] = {
    {"slots", 2, kStaleOkFlags, 0, 0, 0, "cluster", "3.0.0",
     "Lists the ranges of slots with their nodes.", run_if_cluster_mode<run_slots>},
    {"shards", 2, kStaleOkFlags, 0, 0, 0, "cluster", "7.0.0",
     "Lists one shard for each node that is a Raft leader, with its hash slots.",
     run_if_cluster_mode<run_shards>},
    {"nodes", 2, kStaleOkFlags, 0, 0, 0, "cluster", "3.0.0",
     "Lists the nodes, and the hash slots for which each is the leader.",
     run_if_cluster_mode<run_nodes>},
    {"info", 2, kStaleOkFlags, 0, 0, 0, "cluster", "3.0.0", "Returns the state of the cluster.",
     run_if_cluster_mode<run_cluster_info>},
    {"myid", 2, kStaleOkFlags, 0, 0, 0, "cluster", "3.0.0", "Returns the id of this node.",
     run_if_cluster_mode<run_myid>},
    {"myshardid", 2, kStaleOkFlags, 0, 0, 0, "cluster", "7.2.0",
     "Returns the shard id of this node, which equals its node id.", run_if_cluster_mode<run_myid>},
    {"keyslot", 3, kStaleOkFlags, 0, 0, 0, "cluster", "3.0.0", "Returns the slot of a key.",
     run_if_cluster_mode<run_keyslot>},
    {"countkeysinslot", 3, kStaleOkFlags, 0, 0, 0, "cluster", "3.0.0",
     "Counts the keys in a hash slot.", start_if_cluster_mode<start_countkeysinslot>},
    {"getkeysinslot", 4, kStaleOkFlags, 0, 0, 0, "cluster", "3.0.0",
     "Lists the keys in a hash slot.", start_if_cluster_mode<start_getkeysinslot>},
    {"help", 2, kStaleOkFlags, 0, 0, 0, "cluster", "5.0.0", "Lists the subcommands.",
     run_if_cluster_mode<run_help>},
};

constexpr CommandSpec kClusterCommands[] = {
    {"cluster", -2, kStaleOkFlags, 0, 0, 0, "cluster", "3.0.0",
     "A container for Redis Cluster commands.", kClusterSubcommands},
    {"kv.slots", -1, kStaleOkFlags, 0, 0, 0, "kv", "0.1.0",
     "Like CLUSTER SLOTS, even with one partition. With QUEUES, maps the names of queues.",
     run_kv_slots},
    {"readonly", 1, kFast | kStaleOkFlags, 0, 0, 0, "cluster", "3.0.0",
     "Accepted for compatibility. Reads are always linearizable.",
     run_if_cluster_mode<run_readonly>},
    {"readwrite", 1, kFast | kStaleOkFlags, 0, 0, 0, "cluster", "3.0.0",
     "Accepted for compatibility. Reads are always linearizable.",
     run_if_cluster_mode<run_readwrite>},
    {"asking", 1, kFast, 0, 0, 0, "cluster", "3.0.0",
     "Does nothing, because slots are never migrated.", run_if_cluster_mode<run_asking>},
};

}  // namespace

std::span<const CommandSpec> cluster_specs() { return kClusterCommands; }

}  // namespace quorate::resp
