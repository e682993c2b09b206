// SPDX-License-Identifier: Apache-2.0
#include "server/resp_topology.h"

#include <algorithm>
#include <memory>
#include <utility>

#include "base/codec.h"
#include "base/hash.h"
#include "server/config.h"
#include "server/console/sample.h"

namespace quorate::server {

namespace {

resp::NodeView view_of(const meta::Node& node, const std::string& served_at, bool alive) {
  resp::NodeView view;
  view.id = node.id;
  view.alive = alive;
  const Result<Address> served = parse_address(served_at);
  if (served.ok()) {
    view.host = served->host;
    view.port = served->port;
  }
  const Result<Address> peers = parse_address(node.addresses.raft);
  view.peer_port = peers.ok() ? peers->port : 0;
  return view;
}

}  // namespace

resp::ClusterView RespTopology::view() {
  resp::ClusterView view;
  view.self = node_.id();
  view.cluster_id = node_.identity().cluster_id;
  const meta::Map* const map = placement_.map();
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
  const meta::Node* const self = map == nullptr ? nullptr : map->node(view.self);
  meta::Node unknown;
  unknown.id = view.self;
  view.nodes.push_back(view_of(self == nullptr ? unknown : *self, self_, true));
  std::sort(
      view.nodes.begin(), view.nodes.end(),
      [](const resp::NodeView& left, const resp::NodeView& right) { return left.id < right.id; });
  return view;
}

resp::SlotsView RespTopology::slots_of(const meta::Group& group) const {
  resp::SlotsView slots;
  slots.group = group.id;
  slots.first = static_cast<uint16_t>(group.slot_begin);
  slots.last = static_cast<uint16_t>(group.slot_end - 1);
  const node::Group* const here = std::as_const(node_).group(group.id);
  slots.leader = here == nullptr ? group.reported.leader : here->raft().leader();
  for (const NodeId replica : group.wanted) {
    if (replica != slots.leader) {
      slots.others.push_back(replica);
    }
  }
  return slots;
}

bool RespTopology::leads(GroupId id) {
  const node::Group* const group = node_.group(id);
  return group != nullptr && group->leads();
}

// An older release does not know this request and responds with other data. So the response is only
// used if it begins like the output of CLIENT LIST.
void RespTopology::ask_for_clients(NodeId node, UniqueFunction<void(std::string_view)> done) {
  node_.requests().ask(
      node, std::string(1, static_cast<char>(kAsksForClients)), Duration::seconds(1),
      [done = std::move(done)](const Status& status, std::string_view lines) mutable {
        done(status.ok() && lines.starts_with("id=") ? lines : "");
      });
}

void RespTopology::ask_for_cursor(uint64_t cursor, UniqueFunction<void(std::string_view)> done) {
  if (siblings_.empty()) {
    return done("");
  }
  std::string question(1, static_cast<char>(kAsksForCursor));
  Writer(question).u64(cursor);
  struct Search {
    size_t awaited;
    UniqueFunction<void(std::string_view)> done;
  };
  const auto search = std::make_shared<Search>(Search{siblings_.size(), std::move(done)});
  for (const NodeId sibling : siblings_) {
    node_.requests().ask(
        sibling, question, Duration::seconds(5),
        [search](const Status&, std::string_view position) {
          // Finish with the first sibling that knows the cursor, or after the last response.
          if (search->awaited != 0 && (--search->awaited == 0 || !position.empty())) {
            search->awaited = 0;
            search->done(position);
          }
        });
  }
}

std::string answer_for(resp::Frontend& frontend, std::string_view question) {
  Reader reader(question);
  return reader.u8() == kAsksForClients ? frontend.list_clients()
                                        : frontend.find_cursor(reader.u64());
}

}  // namespace quorate::server
