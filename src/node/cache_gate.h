// SPDX-License-Identifier: Apache-2.0
// CacheGate: the part of a leader whose answers other nodes cache. An entry goes into the log only
// when no node can serve the old value any more (docs/internals/cache.md).
//
//   may_pass(), until it is true  ->  the entry is proposed  ->  passed()  ->  on_applied()
#pragma once

#include <array>
#include <string>
#include <string_view>
#include <utility>

#include "base/ids.h"
#include "base/status.h"
#include "coherence/lines.h"
#include "node/group_state.h"
#include "node/reads.h"
#include "node/shell.h"
#include "raft/node.h"
#include "state/group_machine.h"

namespace quorate::node {

class CacheGate {
 public:
  // The parts of its group that the gate reads. They must outlive it.
  struct Replica {
    GroupId id;
    const raft::Node& raft;
    const GroupState& state;
  };
  // One entry may wait in each lane.
  enum class Lane : uint8_t { kBatch, kDue };

  CacheGate(const Replica& replica, Shell& shell) : replica_(replica), shell_(shell) {}

  // The replica has begun or ceased to lead.
  void restart(Instant now);
  // Before: the same payload is passed until passed() is called for the lane.
  [[nodiscard]] bool may_pass(Lane lane, std::string_view payload, Instant now);
  // The entry of the lane has this index, or will not be proposed.
  void passed(Lane lane, const Result<Index>& index);
  void on_applied();
  // True if an entry has been refused since the last call.
  [[nodiscard]] bool take_waiting() { return std::exchange(term_.is_waited_for, false); }

  // True if this node knows for how long others may serve answers that earlier leaders let them
  // cache.
  [[nodiscard]] bool know_earlier_leaders();
  // True if other nodes may cache answers of the group. Before: this replica leads for certain.
  [[nodiscard]] bool may_be_kept(Instant now);
  // Writes what stands before the answer to a fetch. `time` is that of the read.
  void write_fill(const WaitingRead& read, Stamp time, std::string& answer);

  // True if entries must ask. In most groups nothing is cached.
  [[nodiscard]] bool is_guarded() const;
  [[nodiscard]] bool is_waited_for() const { return term_.is_waited_for; }

 private:
  struct Passage {
    bool is_open = false;  // the ticket was asked for
    uint64_t ticket = 0;
  };
  // The state of one term of leadership.
  struct OfTerm {
    bool is_known = false;       // whether earlier leaders have let others keep answers
    bool is_waited_for = false;  // an entry waits to pass
    Instant leads_since;
    Instant marked_at;  // when the group's log was to say that answers are kept
    Index unwatched;    // writes up to here did not pass the home
    std::array<Passage, 2> passages;
  };

  [[nodiscard]] bool leads() const { return replica_.raft.role() == raft::Role::kLeader; }
  [[nodiscard]] coherence::TouchedLines touched_by(std::string_view payload) const;
  void mark_log(Instant now);

  const Replica replica_;
  Shell& shell_;
  OfTerm term_;
};

}  // namespace quorate::node
