// SPDX-License-Identifier: Apache-2.0
// Listeners: the parts of the program that are notified when a group has applied entries, when its
// role changes, and when the node learns the size of its cluster.
//
// The first two are collected during a turn and reported at its end. So a listener never runs in
// the middle of a group's work, and its commands go into the next turn.
#pragma once

#include <map>
#include <utility>
#include <vector>

#include "base/function.h"
#include "base/ids.h"
#include "state/proposer.h"

namespace quorate::node {

class Listeners {
 public:
  void add(state::AppliedListener& listener) { listeners_.push_back(&listener); }
  void remove(state::AppliedListener& listener) { std::erase(listeners_, &listener); }
  // The observer is called after each turn in which the role, leader or configuration of a group
  // changed. Changes are kept until there is one.
  void set_observer(UniqueFunction<void(GroupId)> observer) { observer_ = std::move(observer); }
  // Registers a function that is called whenever the node learns from its cluster how many groups
  // and partitions that has. `owner` names it for forget_size().
  void on_size(const void* owner, UniqueFunction<void()> changed) {
    size_listeners_[owner] = std::move(changed);
  }
  void forget_size(const void* owner) { size_listeners_.erase(owner); }

  void note_applied(GroupId id) {
    if (!listeners_.empty()) {
      applied_.push_back(id);
    }
  }
  void note_changed(GroupId id) { changed_.push_back(id); }

  // Reports what was noted. A group that `is_occupied` cannot be read now, and is kept for later.
  template <class IsOccupied>
  void notify(const IsOccupied& is_occupied) {
    reported_.clear();
    reported_.swap(applied_);
    for (const GroupId id : reported_) {
      if (is_occupied(id)) {
        applied_.push_back(id);
        continue;
      }
      // A listener may add or remove listeners.
      for (size_t at = 0; at < listeners_.size(); ++at) {
        listeners_[at]->on_applied(id);
      }
    }
    if (!changed_.empty() && observer_) {
      for (const GroupId id : std::exchange(changed_, {})) {
        observer_(id);
      }
    }
  }
  void notify_of_size() {
    for (auto& [owner, changed] : size_listeners_) {
      changed();
    }
  }

 private:
  std::vector<state::AppliedListener*> listeners_;
  std::vector<GroupId> applied_;
  std::vector<GroupId> reported_;  // swapped with it, so that no turn allocates
  UniqueFunction<void(GroupId)> observer_;
  std::vector<GroupId> changed_;
  std::map<const void*, UniqueFunction<void()>> size_listeners_;
};

}  // namespace quorate::node
