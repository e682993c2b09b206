// SPDX-License-Identifier: Apache-2.0
// The commands of Redis Cluster: slots, and the nodes that serve them. Any node answers for any
// key; a client that uses the map saves one hop.
#include <algorithm>
#include <cstdio>

#include "resp/families.h"
#include "resp/help.h"
#include "resp/place.h"
#include "resp/walk.h"

namespace quorate::resp {

std::string node_name(uint64_t cluster, NodeId node) {
  char text[41];
  std::snprintf(text, sizeof(text), "%016llx%024llx", static_cast<unsigned long long>(cluster),
                static_cast<unsigned long long>(node.value()));
  return text;
}

namespace {

// The map of the client's keyspace: each slot belongs to the leader of the group that holds its
// keys.
ClusterView view_of(Client& client) {
  const kv::Api& api = client.context().kv;
  ClusterView view = client.context().topology.view();
  if (view.slots.front().group.none()) {
    return view;
  }
  const std::vector<SlotsView> groups = std::exchange(view.slots, {});
  GroupId last;
  for (size_t slot = 0; slot < kSlots; ++slot) {
    const auto number = static_cast<uint16_t>(slot);
    const GroupId group = api.group_of_slot(client.keyspace(), number);
    if (view.slots.empty() || group != last) {
      const auto its = std::find_if(groups.begin(), groups.end(),
                                    [&](const SlotsView& each) { return each.group == group; });
      view.slots.push_back(its == groups.end() ? SlotsView() : *its);
      view.slots.back().first = number;
      last = group;
    }
    view.slots.back().last = number;
  }
  return view;
}

bool is_served(const ClusterView& view, NodeId id) {
  const NodeView* const node = view.node(id);
  return node != nullptr && !node->host.empty();
}

// The node to name for the slots: their leader; if none is known, another replica; and this node if
// those do not serve Redis clients. So a client always has a complete map, and any node accepts any
// key.
NodeId first_of(const ClusterView& view, const SlotsView& slots) {
  if (is_served(view, slots.leader)) {
    return slots.leader;
  }
  const auto other = std::find_if(slots.others.begin(), slots.others.end(),
                                  [&](NodeId id) { return is_served(view, id); });
  return slots.leader.none() && other != slots.others.end() ? *other : view.self;
}

std::vector<NodeId> rest_of(const ClusterView& view, const SlotsView& slots) {
  std::vector<NodeId> rest = slots.others;
  std::erase_if(rest,
                [&](NodeId id) { return !is_served(view, id) || id == first_of(view, slots); });
  return rest;
}

// ---- SLOTS --------------------------------------------------------------------------------------

void write_node(const ClusterView& view, NodeId id, Reply& reply) {
  const NodeView& node = *view.node(id);
  reply.array(4);
  reply.bulk(node.host);
  reply.integer(node.port);
  reply.bulk(node_name(view.cluster_id, id));
  reply.array(0);
}

void run_slots(Client& client, Arguments, Reply& reply) {
  const ClusterView view = view_of(client);
  reply.array(view.slots.size());
  for (const SlotsView& slots : view.slots) {
    const std::vector<NodeId> rest = rest_of(view, slots);
    reply.array(3 + rest.size());
    reply.integer(slots.first);
    reply.integer(slots.last);
    write_node(view, first_of(view, slots), reply);
    for (const NodeId id : rest) {
      write_node(view, id, reply);
    }
  }
}

// ---- SHARDS -------------------------------------------------------------------------------------

void write_shard_node(const ClusterView& view, NodeId id, bool leads, Reply& reply) {
  const NodeView& node = *view.node(id);
  reply.map(7);
  reply.field("id", node_name(view.cluster_id, id));
  reply.field("port", node.port);
  reply.field("ip", node.host);
  reply.field("endpoint", node.host);
  reply.field("role", leads ? "master" : "replica");
  reply.field("replication-offset", 0);
  reply.field("health", node.alive ? "online" : "fail");
}

// Returns one shard per node that leads any group, because Redis clients expect a node to be the
// master of one shard.
void run_shards(Client& client, Arguments, Reply& reply) {
  const ClusterView view = view_of(client);
  std::vector<NodeId> leaders;
  for (const NodeView& node : view.nodes) {
    const auto leads = [&](const SlotsView& slots) { return first_of(view, slots) == node.id; };
    if (!node.host.empty() && std::any_of(view.slots.begin(), view.slots.end(), leads)) {
      leaders.push_back(node.id);
    }
  }
  reply.array(leaders.size());
  for (const NodeId leader : leaders) {
    std::vector<int64_t> ends;
    for (const SlotsView& slots : view.slots) {
      if (first_of(view, slots) == leader) {
        ends.push_back(slots.first);
        ends.push_back(slots.last);
      }
    }
    reply.map(2);
    reply.bulk("slots");
    reply.array(ends.size());
    for (const int64_t end : ends) {
      reply.integer(end);
    }
    reply.bulk("nodes");
    reply.array(1);
    write_shard_node(view, leader, true, reply);
  }
}

// ---- NODES --------------------------------------------------------------------------------------

void run_nodes(Client& client, Arguments, Reply& reply) {
  const ClusterView view = view_of(client);
  std::string text;
  for (const NodeView& node : view.nodes) {
    text += node_name(view.cluster_id, node.id) + " " + node.host + ":" +
            std::to_string(node.port) + "@" + std::to_string(node.peer_port) + " ";
    text += node.id == view.self ? "myself,master" : node.alive ? "master" : "master,fail";
    text += " - 0 0 " + std::to_string(view.epoch) + (node.alive ? " connected" : " disconnected");
    for (const SlotsView& slots : view.slots) {
      if (first_of(view, slots) == node.id) {
        text += " " + std::to_string(slots.first) + "-" + std::to_string(slots.last);
      }
    }
    text += "\n";
  }
  reply.verbatim(text);
}

void run_myid(Client& client, Arguments, Reply& reply) {
  const ClusterView view = view_of(client);
  reply.bulk(node_name(view.cluster_id, view.self));
}

// ---- INFO ---------------------------------------------------------------------------------------

void run_cluster_info(Client& client, Arguments, Reply& reply) {
  const ClusterView view = view_of(client);
  size_t led = 0;
  std::vector<NodeId> leaders;
  for (const SlotsView& slots : view.slots) {
    if (!slots.leader.none()) {
      led += size_t{slots.last} - slots.first + 1;
      leaders.push_back(slots.leader);
    }
  }
  std::sort(leaders.begin(), leaders.end());
  leaders.erase(std::unique(leaders.begin(), leaders.end()), leaders.end());
  const auto line = [](std::string_view name, uint64_t value) {
    return std::string(name) + ":" + std::to_string(value) + "\r\n";
  };
  reply.verbatim(
      std::string("cluster_enabled:1\r\ncluster_state:") + (led == kSlots ? "ok" : "fail") +
      "\r\n" + line("cluster_slots_assigned", kSlots) + line("cluster_slots_ok", led) +
      line("cluster_slots_pfail", 0) + line("cluster_slots_fail", kSlots - led) +
      line("cluster_known_nodes", view.nodes.size()) + line("cluster_size", leaders.size()) +
      line("cluster_current_epoch", view.epoch) + line("cluster_my_epoch", view.epoch));
}

// ---- keys and slots -----------------------------------------------------------------------------

void run_keyslot(Client&, Arguments arguments, Reply& reply) {
  reply.integer(slot_of(arguments[2]));
}

bool parse_slot(std::string_view text, uint16_t& slot) {
  int64_t number = 0;
  const bool is_slot = parse_integer(text, number) && number >= 0 && number < int64_t{kSlots};
  slot = is_slot ? static_cast<uint16_t>(number) : 0;
  return is_slot;
}

struct InSlot {
  uint16_t slot = 0;
  uint64_t max = UINT64_MAX;
  bool names = false;
  int64_t count = 0;
  std::vector<std::string> keys;

  bool on_page(const kv::Page& page) {
    for (const kv::Item& item : page.items) {
      if (slot_of(item.key) == slot && static_cast<uint64_t>(count) < max) {
        ++count;
        if (names) {
          keys.emplace_back(item.key);
        }
      }
    }
    return static_cast<uint64_t>(count) < max;
  }

  void write_reply(Reply& reply) const {
    if (!names) {
      reply.integer(count);
      return;
    }
    reply.array(keys.size());
    for (const std::string& key : keys) {
      reply.bulk(key);
    }
  }
};

// Scans all keys of the group that owns the slot, because keys are not indexed by slot.
void scan_slot(Client& client, InSlot wanted, Ticket ticket) {
  kv::Api& kv = client.context().kv;
  Walk::Plan plan;
  plan.caller = client.caller();
  plan.keyspace = client.keyspace();
  plan.groups = {kv.group_of_slot(plan.keyspace, wanted.slot)};
  auto found = std::make_shared<InSlot>(std::move(wanted));
  Walk::start(
      kv, std::move(plan), [found](GroupId, const kv::Page& page) { return found->on_page(page); },
      [found, place = place_of(client, ticket)](const Status& status) {
        place.finish([&](Reply& reply) {
          status.ok() ? found->write_reply(reply) : write_failure(status, reply);
        });
      });
}

void start_countkeysinslot(Client& client, Arguments arguments, Ticket ticket) {
  InSlot wanted;
  if (parse_slot(arguments[2], wanted.slot)) {
    scan_slot(client, std::move(wanted), ticket);
  } else {
    place_of(client, ticket).fail("ERR Invalid slot");
  }
}

void start_getkeysinslot(Client& client, Arguments arguments, Ticket ticket) {
  InSlot wanted;
  int64_t max = 0;
  wanted.names = true;
  if (parse_slot(arguments[2], wanted.slot) && parse_integer(arguments[3], max) && max >= 0) {
    wanted.max = std::min<uint64_t>(static_cast<uint64_t>(max), limits::kBatchItemsMax);
    scan_slot(client, std::move(wanted), ticket);
  } else {
    place_of(client, ticket).fail("ERR Invalid slot or number of keys");
  }
}

// ---- how to read --------------------------------------------------------------------------------

// Reads are linearizable in both modes.
void run_readonly(Client& client, Arguments, Reply& reply) {
  client.read_only = true;
  reply.ok();
}

void run_readwrite(Client& client, Arguments, Reply& reply) {
  client.read_only = false;
  reply.ok();
}

void run_asking(Client&, Arguments, Reply& reply) { reply.ok(); }

constexpr uint32_t kEvenStale = kLoading | kStale;

constexpr Row kClusterRows[] = {
    {"slots", 2, kEvenStale, 0, 0, 0, "cluster", "3.0.0", "Which node leads which slots.",
     run_slots},
    {"shards", 2, kEvenStale, 0, 0, 0, "cluster", "7.0.0", "Which node leads which slots.",
     run_shards},
    {"nodes", 2, kEvenStale, 0, 0, 0, "cluster", "3.0.0",
     "The nodes, and the slots that they lead.", run_nodes},
    {"info", 2, kEvenStale, 0, 0, 0, "cluster", "3.0.0", "How the cluster is.", run_cluster_info},
    {"myid", 2, kEvenStale, 0, 0, 0, "cluster", "3.0.0", "The name of this node.", run_myid},
    {"keyslot", 3, kEvenStale, 0, 0, 0, "cluster", "3.0.0", "The slot of a key.", run_keyslot},
    {"countkeysinslot", 3, kEvenStale, 0, 0, 0, "cluster", "3.0.0", "Counts the keys of a slot.",
     start_countkeysinslot},
    {"getkeysinslot", 4, kEvenStale, 0, 0, 0, "cluster", "3.0.0", "Lists keys of a slot.",
     start_getkeysinslot},
    {"help", 2, kEvenStale, 0, 0, 0, "cluster", "5.0.0", "Lists the subcommands.", run_help},
};

constexpr Row kClusterCommands[] = {
    {"cluster", -2, kEvenStale, 0, 0, 0, "cluster", "3.0.0", "About nodes and slots.",
     kClusterRows},
    {"readonly", 1, kFast | kEvenStale, 0, 0, 0, "cluster", "3.0.0", "Taken note of.",
     run_readonly},
    {"readwrite", 1, kFast | kEvenStale, 0, 0, 0, "cluster", "3.0.0", "Taken note of.",
     run_readwrite},
    {"asking", 1, kFast, 0, 0, 0, "cluster", "3.0.0", "Never needed: slots do not move.",
     run_asking},
};

}  // namespace

std::span<const Row> cluster_rows() { return kClusterCommands; }

}  // namespace quorate::resp
