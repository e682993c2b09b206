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
  // Simulates the end of a turn in which each group has applied an entry.
  void notify() {
    for (uint32_t group = 1; group <= groups(); ++group) {
      for (size_t at = 0; at < listeners_.size(); ++at) {
        listeners_[at]->on_applied(GroupId(group));
      }
    }
  }

 private:
  std::vector<AppliedListener*> listeners_;
};

}  // namespace quorate::state
