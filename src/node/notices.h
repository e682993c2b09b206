// SPDX-License-Identifier: Apache-2.0
// Notices: how a node learns that a group of which it has no replica has applied an entry.
//
// A query may ask for a notice (ReadMode::wants_notice). The node that serves it remembers the
// sender, and sends one notice after the next entry of the group. The sender then notifies its
// listeners, as if a replica of its own had applied that entry.
//
//   sender                                   holder of a replica
//   expect(group)    ------- query ------->  promise(group, sender)
//   take(group)      <------ notice -------  on_applied(group)
//
// The promise is made before the query is served, so no entry falls between the two. It lives in
// memory, and is lost with its node. So a link that breaks counts as a notice for all groups.
#pragma once

#include <map>
#include <set>
#include <utility>

#include "base/function.h"
#include "base/ids.h"
#include "node/listeners.h"

namespace quorate::node {

class Notices final : private service::AppliedListener {
 public:
  using Send = UniqueFunction<void(NodeId peer, GroupId group)>;

  // `listeners` must not be notified after this object has ended.
  Notices(Listeners& listeners, Send send) : listeners_(listeners), send_(std::move(send)) {}

  void promise(GroupId group, NodeId peer) {
    if (!std::exchange(is_listening_, true)) {
      listeners_.add(*this);
    }
    promised_[group].insert(peer);
  }

  void expect(GroupId group) { expected_.insert(group); }
  void take(GroupId group) {
    if (expected_.contains(group)) {
      listeners_.note_applied(group);
    }
  }
  void on_link_down() {
    for (const GroupId group : expected_) {
      listeners_.note_applied(group);
    }
  }

 private:
  void on_applied(GroupId group) override {
    if (const auto due = promised_.extract(group); !due.empty()) {
      for (const NodeId peer : due.mapped()) {
        send_(peer, group);
      }
    }
  }

  Listeners& listeners_;
  Send send_;
  std::map<GroupId, std::set<NodeId>> promised_;
  // A group stays in this set: several queries, and so several notices, may be under way.
  std::set<GroupId> expected_;
  bool is_listening_ = false;
};

}  // namespace quorate::node
