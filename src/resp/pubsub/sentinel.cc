// SPDX-License-Identifier: Apache-2.0
#include "resp/pubsub/sentinel.h"

#include <algorithm>

#include "resp/client/reply_target.h"
#include "resp/commands/families.h"

namespace quorate::resp {
namespace {

constexpr Duration kFailoverPollInterval = Duration::millis(250);

bool is_reachable(const NodeView* node) {
  return node != nullptr && node->alive && !node->host.empty();
}

size_t count_sentinels(const ClusterView& view) {
  return static_cast<size_t>(
      std::ranges::count_if(view.nodes, [](const NodeView& node) { return !node.host.empty(); }));
}

std::string address_of(const NodeView& node) { return node.host + " " + std::to_string(node.port); }

}  // namespace

// Sentinel clients expect a single master. Normally that is the leader of the group that has hash
// slot 0. If the leader is unknown or clients cannot use it, this node reports itself, provided
// that it reaches a leader or a majority. New clients then connect and wait for the election,
// instead of failing.
const NodeView* Sentinel::master(const ClusterView& view) {
  const GroupId slot_zero_group = backend_.kv.group_of_slot({}, 0);
  const auto found = std::ranges::find(view.slots, slot_zero_group, &SlotRangeView::group);
  const SlotRangeView& slots = found == view.slots.end() ? view.slots.front() : *found;
  if (!view.reaches_majority(slots)) {
    return nullptr;
  }
  const NodeView* const leader = view.node(slots.leader);
  const NodeView* const node = is_reachable(leader) ? leader : view.node(view.self);
  reported_masters_.insert(node->id);
  return node;
}

std::vector<std::string> Sentinel::describe_masters() {
  const ClusterView view = topology_.view();
  const NodeView* const found = master(view);
  const NodeView& node = found == nullptr ? *view.node(view.self) : *found;
  std::vector<std::string> lines;
  for (const std::string& name : names_) {
    lines.push_back("name=" + name + ",status=" + (found == nullptr ? "sdown" : "ok") +
                    ",address=" + node.host + ":" + std::to_string(node.port) +
                    ",slaves=0,sentinels=" + std::to_string(count_sentinels(view)));
  }
  return lines;
}

void Sentinel::watch() {
  if (!std::exchange(is_watching_, true)) {
    check_failover();
  }
}

void Sentinel::check_failover() {
  const ClusterView view = topology_.view();
  if (const NodeView* const next = master(view)) {
    for (const NodeView& node : view.nodes) {
      if (!node.alive && reported_masters_.erase(node.id) > 0) {
        for (const std::string& name : names_) {
          subscribers_.publish_locally("+switch-master",
                                       name + " " + address_of(node) + " " + address_of(*next));
        }
      }
    }
  }
  is_watching_ = subscribers_.client_count() > 0;
  if (is_watching_) {
    backend_.run_after(kFailoverPollInterval, [this] { check_failover(); });
  }
}

namespace {

constexpr char kNoSuchMaster[] = "ERR No such master with that name";

bool is_master_name(Client& client, std::string_view name) {
  const std::vector<std::string>& names = client.context().sentinel.names();
  return std::ranges::contains(names, name);
}

void write_instance(const ClusterView& view, const NodeView& node, std::string_view name,
                    std::string_view flags, ReplyWriter& reply) {
  reply.map(8);
  reply.field("name", name);
  reply.field("ip", node.host);
  reply.field("port", std::to_string(node.port));
  reply.field("runid", node_name(view.cluster_id, node.id));
  reply.field("flags", flags);
  reply.field("num-slaves", "0");
  reply.field("num-other-sentinels", std::to_string(count_sentinels(view) - 1));
  reply.field("quorum", std::to_string(view.nodes.size() / 2 + 1));
}

void write_master(Client& client, std::string_view name, ReplyWriter& reply) {
  const ClusterView view = client.context().topology.view();
  const NodeView* const node = client.context().sentinel.master(view);
  if (node != nullptr) {
    write_instance(view, *node, name, "master", reply);
  } else {
    write_instance(view, *view.node(view.self), name, "s_down,master", reply);
  }
}

void run_master(Client& client, Arguments arguments, ReplyWriter& reply) {
  if (!is_master_name(client, arguments[2])) {
    return reply.error(kNoSuchMaster);
  }
  write_master(client, arguments[2], reply);
}

void run_masters(Client& client, Arguments, ReplyWriter& reply) {
  reply.array(client.context().sentinel.names().size());
  for (const std::string& name : client.context().sentinel.names()) {
    write_master(client, name, reply);
  }
}

void run_master_address(Client& client, Arguments arguments, ReplyWriter& reply) {
  const ClusterView view = client.context().topology.view();
  const NodeView* const node = client.context().sentinel.master(view);
  if (node == nullptr || !is_master_name(client, arguments[2])) {
    return reply.null_array();
  }
  reply.array(2);
  reply.field(node->host, std::to_string(node->port));
}

void start_sentinels(Client& client, Arguments arguments, ReplyTicket ticket) {
  const ReplyTarget target = reply_target_of(client, ticket);
  if (!is_master_name(client, arguments[2])) {
    return target.fail(kNoSuchMaster);
  }
  client.context().topology.request_sentinels([target](const std::vector<NodeView>& others) {
    target.finish([&](ReplyWriter& reply) {
      const ClusterView view = target.client().context().topology.view();
      reply.array(others.size());
      for (const NodeView& node : others) {
        write_instance(view, node, node_name(view.cluster_id, node.id), "sentinel", reply);
      }
    });
  });
}

void run_replicas(Client& client, Arguments arguments, ReplyWriter& reply) {
  if (!is_master_name(client, arguments[2])) {
    return reply.error(kNoSuchMaster);
  }
  reply.array(0);
}

void run_sentinel_id(Client& client, Arguments, ReplyWriter& reply) {
  const ClusterView view = client.context().topology.view();
  reply.bulk(node_name(view.cluster_id, view.self));
}

void run_sentinel_role(Client& client, Arguments, ReplyWriter& reply) {
  reply.array(2);
  reply.bulk("sentinel");
  reply.array(client.context().sentinel.names().size());
  for (const std::string& name : client.context().sentinel.names()) {
    reply.bulk(name);
  }
}

std::vector<CommandSpec> filter_specs(std::span<const CommandSpec> specs,
                                      std::initializer_list<std::string_view> names) {
  std::vector<CommandSpec> found;
  std::ranges::copy_if(specs, std::back_inserter(found), [names](const CommandSpec& spec) {
    return std::ranges::contains(names, spec.name);
  });
  return found;
}

constexpr CommandSpec kSentinelSubcommands[] = {
    {"get-master-addr-by-name", 3, kLoadingStaleNoScript, 0, 0, 0, "sentinel", "2.8.4",
     "Returns the address of the node that acts as the master.", run_master_address},
    {"master", 3, kLoadingStaleNoScript, 0, 0, 0, "sentinel", "2.8.4",
     "Describes the node that acts as the master.", run_master},
    {"masters", 2, kLoadingStaleNoScript, 0, 0, 0, "sentinel", "2.8.4",
     "Lists a master for each configured name.", run_masters},
    {"sentinels", 3, kLoadingStaleNoScript, 0, 0, 0, "sentinel", "2.8.4",
     "Lists the Sentinel ports of the other live nodes.", start_sentinels},
    {"myid", 2, kLoadingStaleNoScript, 0, 0, 0, "sentinel", "6.2.0", "Returns the id of this node.",
     run_sentinel_id},
    {"replicas", 3, kLoadingStaleNoScript, 0, 0, 0, "sentinel", "5.0.0",
     "Always returns an empty list.", run_replicas},
    {"slaves", 3, kLoadingStaleNoScript, 0, 0, 0, "sentinel", "2.8.0",
     "Always returns an empty list.", run_replicas},
    {"help", 2, kLoadingStaleNoScript, 0, 0, 0, "sentinel", "6.2.0", "Lists the subcommands.",
     run_help},
};

constexpr CommandSpec kSentinelCommands[] = {
    {"sentinel", -2, kLoadingStaleNoScript, 0, 0, 0, "sentinel", "2.8.4",
     "A container for Redis Sentinel commands.", kSentinelSubcommands},
    {"role", 1, kFast | kLoadingStaleNoScript, 0, 0, 0, "server", "2.8.12",
     "Reports the role 'sentinel' and the names of the masters.", run_sentinel_role},
};

}  // namespace

std::span<const std::span<const CommandSpec>> sentinel_families() {
  static const std::vector<CommandSpec> kConnection =
      filter_specs(connection_specs(), {"ping", "auth", "hello", "quit"});
  static const std::vector<CommandSpec> kServer = filter_specs(server_specs(), {"info", "command"});
  static const std::vector<CommandSpec> kChannels =
      filter_specs(subscriber_specs(), {"subscribe", "psubscribe", "unsubscribe", "punsubscribe"});
  static const CommandSpec kFullClientSpec = filter_specs(connection_specs(), {"client"}).front();
  static const std::vector<CommandSpec> kClientSubcommands = filter_specs(
      kFullClientSpec.action.subcommands, {"id", "getname", "setname", "setinfo", "info", "help"});
  static const CommandSpec kClient = [] {
    CommandSpec spec = kFullClientSpec;
    spec.action.subcommands = kClientSubcommands;
    return spec;
  }();
  static const std::span<const CommandSpec> kFamilies[] = {
      kSentinelCommands, kConnection, kServer, kChannels, {&kClient, 1}};
  return kFamilies;
}

}  // namespace quorate::resp
