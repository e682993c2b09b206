// SPDX-License-Identifier: Apache-2.0
// Writes: how the commands of one group become entries on its leader, and how their callers get the
// answers (proposals.h).
//
//   batch --> has a tried command? --> the log is applied --> trial --> cache gate --> raft
//                        \-- no -----------------------------------------^  ^
//   expiry command ---------------------------------------------------------/
#pragma once

#include <memory>
#include <string>

#include "node/cache_gate.h"
#include "node/expiry.h"
#include "node/group_log.h"
#include "node/group_state.h"
#include "node/proposals.h"
#include "node/queries.h"
#include "node/speculation.h"
#include "node/turns.h"

namespace quorate::node {

class Peers;
class Requests;

class Writes final : private state::AnswerSink {
 public:
  // The other parts of its group.
  struct Parts {
    GroupTurn turn;
    GroupLog& log;
    GroupState& state;
    CacheGate& gate;
    Queries& queries;
  };

  Writes(Context& context, const Peers& peers, Requests& requests, const Parts& parts)
      : context_(context),
        peers_(peers),
        requests_(requests),
        turn_(parts.turn),
        log_(parts.log),
        state_(parts.state),
        gate_(parts.gate),
        queries_(parts.queries),
        proposals_(parts.log.id(), context.options.id) {}

  // ---- proposing --------------------------------------------------------------------------------
  // The command joins the open batch.
  void add(const state::Command& command, state::Done&& done, Instant deadline);
  // Proposes the batches that need not wait.
  void propose_batches(const Expiry& expiry, Instant now);
  // Proposes a command for what is due, if there is anything.
  void propose_due(Expiry& expiry, Instant now);
  // Ends the commands that have waited too long.
  void sweep(Instant now);

  // ---- applying ---------------------------------------------------------------------------------
  // Called before each part of an entry. Returns the sink for its answers if it was proposed here;
  // then end_entry() must follow its last part.
  [[nodiscard]] state::AnswerSink* begin_entry(const raft::Entry& entry);
  void end_entry();
  // The group leaves the node's round (turns.h) when its entry is applied, or never will be.
  [[nodiscard]] bool is_round_over() const { return round_ != 0 && state_.applied() >= round_end_; }
  void leave_round();
  [[nodiscard]] Proposals& proposals() { return proposals_; }
  [[nodiscard]] size_t pending() const { return proposals_.pending(); }
  // The replica was the leader, and does not know yet whether its last proposals are committed.
  [[nodiscard]] bool outcome_open() const { return !log_.leads() && proposals_.outcome_open(); }

  // ---- trials -----------------------------------------------------------------------------------
  [[nodiscard]] bool may_begin_speculation(const Expiry& expiry) const;
  // The trial of the next batch, until its entry is proposed; else null.
  [[nodiscard]] Speculation* speculation() const { return speculation_.get(); }
  // REQUIRES: the state has stopped its work.
  void forget_speculation() { speculation_.reset(); }

 private:
  void on_answer(size_t ordinal, const Status& status, std::string_view answer) override;
  // False if the next batch has to wait.
  [[nodiscard]] bool propose_next(const Expiry& expiry, Instant now);
  // Lets the trial run for a slice, and drops it if nothing is left of it to propose.
  void advance_speculation();
  void answer_speculative();
  void answer_after_round(const state::BatchCommand& command, std::string answer, state::Done done,
                          Instant deadline);
  void drop_speculation();

  Context& context_;
  const Peers& peers_;
  Requests& requests_;
  GroupTurn turn_;
  GroupLog& log_;
  GroupState& state_;
  CacheGate& gate_;
  Queries& queries_;
  Proposals proposals_;
  std::unique_ptr<Speculation> speculation_;
  bool due_went_first_ = false;  // an expiry command has been proposed since the last trial
  uint64_t round_ = 0;           // of the node that this group is a member of; zero: none
  Index round_end_;              // ... until this is applied
};

}  // namespace quorate::node
