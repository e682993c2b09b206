// SPDX-License-Identifier: Apache-2.0
// ClaimArbiter: decides on the leader which of several blocked clients gets an item, such as a
// message, so that only the winner's command is replicated.
//
// Each node with a waiting client sees a new item, and sends that client's command with a claim
// (state/claim.h). The leader compares the ready items with those that earlier claims have
// reserved:
//
//   more ready than reserved   the command is proposed, and reserves its items until it completes
//   all of them reserved       the command is held, and is judged again after the next entry
//   none ready                 the command gets its empty answer, like a linearizable read
//
// The first command to arrive wins. No node is chosen in advance, so nobody waits for a node that
// is dead or slow, and the winner takes no longer than it would without a claim.
#pragma once

#include <cstdint>
#include <map>
#include <string>
#include <utility>
#include <vector>

#include "base/lifetime.h"
#include "base/time.h"
#include "state/proposer.h"

namespace quorate::node {

class ClaimArbiter {
 public:
  // Any further command is proposed, because judging the held ones takes time after each entry.
  static constexpr size_t kHeldCommandsMax = 256;

  struct HeldCommand {
    // The result points into this object.
    [[nodiscard]] state::Command command() const;

    state::Command header;  // without its body and its claim
    std::string body;
    std::string claim;
    state::Done done;
    Instant deadline;
  };

  // Returns true if the caller must propose the command now, with the callback that is then in
  // `done`. Otherwise the command has been answered or is held. `view` must be the result of a
  // local read that is not stale; without a machine, the command is always proposed.
  [[nodiscard]] bool admit(const state::Command& command, state::Done& done, Instant deadline,
                           const state::LocalReadView& view);
  // Returns the held commands, the oldest first.
  [[nodiscard]] std::vector<HeldCommand> take_held() { return std::exchange(held_, {}); }

  [[nodiscard]] size_t held_count() const { return held_.size(); }

 private:
  using Subject = std::pair<state::ServiceId, std::string>;

  void hold(const state::Command& command, state::Done done, Instant deadline);
  void reserve_until_done(Subject subject, uint64_t items, state::Done& done);

  std::vector<HeldCommand> held_;
  std::map<Subject, uint64_t> reserved_;  // by the proposed commands; never zero
  ObjectLifetime lifetime_;
};

}  // namespace quorate::node
