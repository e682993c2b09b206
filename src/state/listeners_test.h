// SPDX-License-Identifier: Apache-2.0
// Test support: a Proposer that notifies its listeners when the test says so.
#pragma once

#include <vector>

#include "state/proposer.h"

namespace quorate::state {

class NotifyingProposer : public Proposer {
 public:
  void add_listener(AppliedListener& listener) override { listeners_.push_back(&listener); }
  void remove_listener(AppliedListener& listener) override { std::erase(listeners_, &listener); }
  ObservedGroup observe(GroupId group, ServiceId service) override {
    return {Proposer::observe(group, service), contact};
  }
  // Simulates the end of a turn in which each group has applied an entry.
  void notify(const GroupChanges& changes = GroupChanges::all()) {
    for (uint32_t group = 1; group <= groups(); ++group) {
      for (size_t at = 0; at < listeners_.size(); ++at) {
        listeners_[at]->on_applied(GroupId(group), changes);
      }
    }
  }

  LeaderContact contact = LeaderContact::kConfirmed;

 private:
  std::vector<AppliedListener*> listeners_;
};

}  // namespace quorate::state
