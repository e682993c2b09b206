// SPDX-License-Identifier: Apache-2.0
// Queries: decides whether one replica may serve a read now, and otherwise gets a read point for it
// from raft (reads.h).
//
//   linearizable   at once under the leader's lease, otherwise after a round
//   follower       after the leader has sent its commit index
//   bounded        at once if the last read point is fresh enough, otherwise after a round
//   eventual       at once, even in the middle of an entry
#pragma once

#include <optional>
#include <utility>
#include <vector>

#include "node/cache_gate.h"
#include "node/group_log.h"
#include "node/group_state.h"
#include "node/reads.h"
#include "node/turns.h"

namespace quorate::node {

class Requests;

class Queries {
 public:
  // The other parts of its group.
  struct Parts {
    GroupTurn turn;
    GroupLog& log;
    const GroupState& state;
    CacheGate& gate;
  };

  Queries(Context& context, Requests& requests, const Parts& parts)
      : context_(context),
        requests_(requests),
        turn_(parts.turn),
        log_(parts.log),
        state_(parts.state),
        gate_(parts.gate) {}

  // See state::Proposer.
  [[nodiscard]] state::LocalRead read_here(state::ServiceId service, state::ReadMode mode);
  // Serves the read now or in a later turn.
  void add(WaitingRead read, state::ReadMode mode);
  // Serves it after the next round, even under a lease.
  void add_to_round(WaitingRead read);

  void ask_round(Instant turn_began);
  void on_round(const raft::ReadReady& ready);
  // Serves the reads whose point is applied. True if some are left for the next turn.
  [[nodiscard]] bool serve_granted();
  // Repeats lost rounds, and ends reads that have waited too long.
  void tick(Instant now);
  [[nodiscard]] std::vector<WaitingRead> take_all() { return reads_.take_all(); }
  // The same for reads that Requests::hand_on() will get.
  [[nodiscard]] std::vector<WaitingRead> take_all_to_forward();

  [[nodiscard]] size_t pending() const { return reads_.pending(); }
  [[nodiscard]] bool has_granted() const { return reads_.has_granted(); }

 private:
  // The staleness of a read of this replica; nothing if the mode needs a read point first.
  [[nodiscard]] std::optional<Duration> staleness_for(state::ReadMode mode, Instant now) const;
  void serve(WaitingRead& read);

  Context& context_;
  Requests& requests_;
  GroupTurn turn_;
  GroupLog& log_;
  const GroupState& state_;
  CacheGate& gate_;
  Reads reads_;
};

}  // namespace quorate::node
