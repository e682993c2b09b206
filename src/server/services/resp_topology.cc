// SPDX-License-Identifier: Apache-2.0
#include "server/services/resp_topology.h"

#include <algorithm>
#include <memory>
#include <set>
#include <utility>

#include "base/codec.h"
#include "base/hash.h"
#include "base/text.h"
#include "http/json.h"
#include "resp/commands/families.h"
#include "server/config/config.h"
#include "server/console/sample.h"
#include "server/monitors/subscription_monitor.h"

namespace quorate::server {

namespace {

resp::NodeView view_of(const meta::Node& node, const std::string& client_address, bool alive) {
  resp::NodeView view;
  view.id = node.id;
  view.alive = alive;
  const std::optional<Address> resp_address = parse_address(client_address);
  if (resp_address.has_value()) {
    view.host = resp_address->host;
    view.port = resp_address->port;
  }
  const std::optional<Address> raft_address = parse_address(node.addresses.raft);
  view.peer_port = raft_address.has_value() ? raft_address->port : 0;
  return view;
}

std::string slowest_as_json(resp::SlowLog& log) {
  constexpr size_t kSlowestMax = 20;
  std::vector<const resp::SlowLog::Entry*> slowest;
  for (const resp::SlowLog::Entry& entry : log.entries()) {
    slowest.push_back(&entry);
  }
  std::ranges::sort(slowest,
                    [](auto* left, auto* right) { return left->duration > right->duration; });
  slowest.resize(std::min(slowest.size(), kSlowestMax));
  std::string text;
  http::JsonWriter json(text);
  json.begin_array();
  for (const resp::SlowLog::Entry* const entry : slowest) {
    json.begin_object().field("id", entry->id).field("at_ms", entry->timestamp.millis());
    json.field("duration_us", entry->duration.micros())
        .field("keyspace_id", entry->keyspace.value());
    json.field("client", std::string_view(entry->peer)).key("words").begin_array();
    for (Reader reader(entry->words); reader.remaining() > 0;) {
      const std::string word(reader.bytes());
      json.text(is_utf8(word) ? word : percent_encode(word));
    }
    json.end_array().end_object();
  }
  json.end_array();
  return text;
}

std::string handle_interrupt(resp::Context& context, std::string_view command) {
  std::string response;
  if (const std::optional<uint64_t> count = resp::kill_or_unblock_for_peer(context, command)) {
    Writer writer(response);
    writer.u8(kInterruptRequestTag);
    writer.varint(*count);
  }
  return response;
}

}  // namespace

resp::ClusterView RespTopology::view() {
  resp::ClusterView view;
  view.self = node_.id();
  view.cluster_id = node_.identity().cluster_id;
  const meta::ClusterMap* const map = placement_.map();
  if (map != nullptr) {
    view.epoch = map->generation;
    for (const meta::Node& node : map->nodes) {
      if (node.id != view.self && node.state != meta::NodeState::kRemoved) {
        view.nodes.push_back(view_of(node, node.addresses.resp, node_.peers().is_alive(node.id)));
      }
    }
    for (const meta::Group& group : map->groups) {
      if (group.slot_end > group.slot_begin) {
        view.slots.push_back(slots_of(group));
      }
    }
  }
  if (view.slots.empty()) {  // before the cluster is founded
    view.slots.push_back({0, kSlots - 1, {}, {}, {}});
  }
  const meta::Node* const resp_address = map == nullptr ? nullptr : map->node(view.self);
  meta::Node placeholder;
  placeholder.id = view.self;
  view.nodes.push_back(
      view_of(resp_address == nullptr ? placeholder : *resp_address, resp_address_, true));
  std::sort(
      view.nodes.begin(), view.nodes.end(),
      [](const resp::NodeView& left, const resp::NodeView& right) { return left.id < right.id; });
  return view;
}

resp::SlotRangeView RespTopology::slots_of(const meta::Group& group) const {
  resp::SlotRangeView slots;
  slots.group = group.id;
  slots.first = static_cast<uint16_t>(group.slot_begin);
  slots.last = static_cast<uint16_t>(group.slot_end - 1);
  const node::Group* const local_group = std::as_const(node_).group(group.id);
  if (local_group == nullptr) {
    slots.leader = group.reported.leader;
  } else {
    slots.leader = local_group->raft().leader();
  }
  for (const NodeId replica : group.desired_voters) {
    if (replica != slots.leader) {
      slots.followers.push_back(replica);
    }
  }
  return slots;
}

bool RespTopology::is_leader_of(GroupId id) {
  const node::Group* const group = node_.group(id);
  return group != nullptr && group->is_leader();
}

uint64_t RespTopology::make_listener_id(uint64_t random) {
  return encode_listener_id(node_.id(), *node_.peers().incarnation_of(node_.id()), random);
}

// Asks another node for its CLIENT LIST output.
void RespTopology::request_client_list(NodeId node, UniqueFunction<void(std::string_view)> done) {
  node_.dispatcher().query_node(
      node, std::string(1, static_cast<char>(kClientsRequestTag)), Duration::seconds(1),
      [done = std::move(done)](const Status& status, std::string_view lines) mutable {
        done(status.ok() ? lines : "");
      });
}

void RespTopology::broadcast(std::string_view request, bool first_response_only,
                             UniqueFunction<void(const std::vector<Response>&)> done) {
  struct FanOut {
    size_t pending;
    UniqueFunction<void(const std::vector<Response>&)> done;
    std::vector<Response> responses = {};
  };
  std::vector<resp::NodeView> others = view().nodes;
  std::erase_if(others, [this](const resp::NodeView& other) {
    return other.id == node_.id() || !other.alive || other.host.empty();
  });
  if (others.empty()) {
    return done({});
  }
  const auto fan_out = std::make_shared<FanOut>(FanOut{others.size(), std::move(done)});
  for (const resp::NodeView& other : others) {
    node_.dispatcher().query_node(
        other.id, request, Duration::seconds(5),
        [fan_out, first_response_only, id = other.id](const Status&, std::string_view text) {
          if (fan_out->pending == 0) {
            return;
          }
          fan_out->responses.push_back({id, std::string(text)});
          fan_out->pending = first_response_only && !text.empty() ? 0 : fan_out->pending - 1;
          if (fan_out->pending == 0) {
            fan_out->done(fan_out->responses);
          }
        });
  }
}

void RespTopology::request_cursor(uint64_t cursor, UniqueFunction<void(std::string_view)> done) {
  std::string request(1, static_cast<char>(kCursorRequestTag));
  Writer(request).u64(cursor);
  broadcast(request, true,
            [done = std::move(done)](const std::vector<Response>& responses) mutable {
              done(responses.empty() ? std::string_view() : responses.back().text);
            });
}

// Collects the Sentinel addresses of the other nodes. A machine may run several nodes, as processes
// that share one port, so duplicate addresses are dropped.
void RespTopology::request_sentinels(UniqueFunction<void(std::vector<resp::NodeView>)> done) {
  broadcast(std::string(1, static_cast<char>(kSentinelRequestTag)), false,
            [this, done = std::move(done)](const std::vector<Response>& responses) mutable {
              std::set<std::string> seen = {sentinel_address_};
              std::vector<resp::NodeView> found;
              for (const auto& [node, text] : responses) {
                const std::optional<Address> address = parse_address(text);
                if (address.has_value() && seen.insert(text).second) {
                  found.push_back({node, address->host, address->port, 0, true});
                }
              }
              std::ranges::sort(found, {}, &resp::NodeView::id);
              done(std::move(found));
            });
}

void RespTopology::pause_other_nodes(Duration time, bool pauses_reads,
                                     UniqueFunction<void(bool)> done) {
  std::string request(1, static_cast<char>(kPauseRequestTag));
  Writer writer(request);
  writer.varint(static_cast<uint64_t>(time.millis()));
  writer.u8(pauses_reads ? 1 : 0);
  broadcast(request, false,
            [done = std::move(done)](const std::vector<Response>& responses) mutable {
              done(std::ranges::all_of(responses, [](const Response& response) {
                return response.text == std::string(1, static_cast<char>(kPauseRequestTag));
              }));
            });
}

void RespTopology::kill_or_unblock_clients(NodeId node, std::string_view command,
                                           UniqueFunction<void(std::optional<uint64_t>)> done) {
  node_.dispatcher().query_node(
      node, std::string(1, static_cast<char>(kInterruptRequestTag)).append(command),
      Duration::seconds(5),
      [done = std::move(done)](const Status&, std::string_view response) mutable {
        Reader reader(response);
        const bool has_expected_kind = reader.u8() == kInterruptRequestTag;
        const uint64_t count = reader.varint();
        done(has_expected_kind && reader.done() ? std::optional(count) : std::nullopt);
      });
}

std::string RespTopology::handle_peer_request(resp::Frontend& frontend,
                                              std::string_view request) const {
  Reader reader(request);
  switch (reader.u8()) {
    case kClientsRequestTag: return frontend.list_clients();
    case kCursorRequestTag: return frontend.find_cursor(reader.u64());
    case kSentinelRequestTag: return sentinel_address_;
    case kSlowLogRequestTag: return slowest_as_json(frontend.context().slow_log);
    case kInterruptRequestTag: return handle_interrupt(frontend.context(), request.substr(1));
    default: break;
  }
  const uint64_t millis = reader.varint();
  const bool pauses_reads = reader.u8() != 0;
  if (!reader.done() || millis > UINT32_MAX) {
    return "";
  }
  frontend.context().pause.set(Duration::millis(static_cast<int64_t>(millis)), pauses_reads);
  return std::string(1, static_cast<char>(kPauseRequestTag));
}

}  // namespace quorate::server
