// SPDX-License-Identifier: Apache-2.0
// Proposing: how a batch of commands becomes an entry.
//
//   batch --> has a tried command? --> the log is applied --> trial --> cache gate --> raft
//                        \-- no ---------------------------------------------^
#include <utility>

#include "base/limits.h"
#include "base/mutant.h"
#include "node/flushes.h"
#include "node/group.h"
#include "node/lanes.h"
#include "node/replicas.h"
#include "node/requests.h"
#include "node/storage.h"
#include "node/turns.h"

namespace quorate::node {

void Group::propose_batch(Instant now) {
  if (trial_ != nullptr) {
    advance_trial();
    if (trial_ == nullptr) {
      // Reads have a turn before the next trial, and commands that became late in this one end.
      return sweep_proposals(now);
    }
  }
  if (!proposals_.has_batch()) {
    return;
  }
  if (!leads()) {
    proposals_.give_back(
        [this](const service::BatchCommand& command, service::Done done, Instant deadline) {
          shell_.requests.take_back(id_, command, std::move(done), {deadline, false});
        });
    return;
  }
  if (raft_.transferring()) {
    return;  // it ends soon, in either way, and then the group is dirty
  }
  if (proposals_.batch_bytes() < limits::kBatchBytesTarget && shell_.turns.hold(*this)) {
    return;
  }
  while (proposals_.has_batch() && propose_next(now)) {
  }
}

bool Group::propose_next(Instant now) {
  if (may_begin_trial()) {
    const service::Moment moment{leader_time(now), raft_.last_index().next()};
    trial_ = std::make_unique<Trial>(Trial::Subject{proposals_.next_batch(), moment, raft_.term()},
                                     *machine_, shell_.clock, shell_.counters);
    due_went_first_ = false;
    advance_trial();
    if (trial_ == nullptr) {
      return false;
    }
  }
  if (trial_ != nullptr ? !trial_->is_over() : proposals_.next_is_tried()) {
    return false;
  }
  if (gate_.is_guarded()) {
    const Buffer& next = trial_ != nullptr ? trial_->entry() : proposals_.next_batch();
    if (!gate_.may_pass(CacheGate::Lane::kBatch, next.view(), now)) {
      return false;
    }
  }
  const std::unique_ptr<Trial> trial = std::move(trial_);
  Buffer batch = proposals_.take_batch();
  const Result<Index> index = trial != nullptr ? propose(trial->entry(), trial->moment().at, now)
                                               : propose(std::move(batch), leader_time(now), now);
  gate_.passed(CacheGate::Lane::kBatch, index);
  if (!index.ok()) {
    proposals_.refused(index.status());
    if (proposals_.has_batch()) {
      shell_.turns.mark_dirty(*this);
    }
    return false;
  }
  proposals_.proposed(*index, raft_.term());
  if (round_ == 0) {
    round_ = shell_.turns.rounds().join();
    round_end_ = *index;
  }
  return true;
}

Result<Index> Group::propose(Buffer payload, Stamp at, Instant now) {
  shell_.storage.wal().fetch_ahead(id_);
  raft::SingleAppend append;
  append.at = at;
  append.payload = std::move(payload);
  raft::Receivers followers;
  raft::Duties duties;
  if (!raft_.propose_single(append, followers, duties, now)) {
    return raft_.propose(raft::EntryKind::kCommand, append.at, std::move(append.payload), now);
  }
  shell_.lanes.send(id_, append, followers);
  log(append, duties);
  shell_.flushes.add({id_, birth_, duties.persist_through});
  commit_ = std::max(commit_, duties.commit);
  return append.previous.next();
}

void Group::leave_round() {
  if (round_ != 0) {
    shell_.turns.rounds().leave(std::exchange(round_, 0));
  }
}

// A batch that loses a command has to ask the gate again, or be tried again. The number of pending
// commands does not show this, because a client that is refused may send its next one at once.
void Group::sweep_proposals(Instant now) {
  const uint64_t taken = proposals_.batches_taken();
  proposals_.sweep(now, trial_ != nullptr && !trial_->is_over());
  if (proposals_.batches_taken() != taken) {
    drop_trial();
  }
}

// ---- trials -------------------------------------------------------------------------------------

// Later batches wait behind this one, so the log is applied after one round.
bool Group::may_begin_trial() const {
  return proposals_.next_is_tried() && trial_ == nullptr && leads() && !raft_.transferring() &&
         is_whole() && due_payload_.empty() && applied_ == raft_.last_index();
}

void Group::advance_trial() {
  // A change of the members may have taken the entry's place in the log.
  if (!leads() || raft_.term() != trial_->term() ||
      raft_.last_index().next() != trial_->moment().index) {
    trial_->cancel();
  }
  if (!trial_->is_over()) {
    slices_.begin(shell_.clock.now());
    if (!slices_.carry_out(*trial_)) {
      return shell_.turns.mark_dirty(*this);
    }
    if (!trial_->is_cancelled()) {
      answer_tried();
    }
  }
  if (trial_->is_cancelled() || trial_->entry().empty()) {
    drop_trial();
  }
}

// Leaves the commands of the trial's entry as the next batch.
void Group::answer_tried() {
  std::vector<std::string> answers = trial_->take_answers();
  proposals_.cut_next(answers.size() + trial_->entry_commands());
  if (answers.empty()) {
    return;
  }
  proposals_.cut_next(answers.size());
  auto answer = answers.begin();
  const bool has_lease = raft_.lease_read(shell_.clock.now()).has_value();
  proposals_.give_back_next(
      [&](const service::BatchCommand& command, service::Done done, Instant deadline) {
        if (has_lease || MUTANT(trials_answer_without_a_lease)) {
          done(Status(), *answer++, origin({}));
        } else {
          answer_after_round(command, std::move(*answer++), std::move(done), deadline);
        }
      });
}

// The answer is valid if a quorum confirms that this replica still leads. A query for nothing waits
// for that. It may be handed on to another leader, and so may outlive this replica.
void Group::answer_after_round(const service::BatchCommand& command, std::string answer,
                               service::Done done, Instant deadline) {
  WaitingRead read{
      command.service, service::encode_ready_query({}), {}, shell_.clock.now(), deadline};
  read.done = [&shell = shell_, term = raft_.term(), from = origin({}), deadline, again = command,
               body = std::string(command.body), answer = std::move(answer),
               done = std::move(done)](const Status& status, std::string_view,
                                       const service::Origin&) mutable {
    if (!status.ok()) {
      done(status, {}, from);
    } else if (shell.replicas.term_led(from.group) == term) {
      done(status, answer, from);
    } else {
      again.body = body;
      shell.requests.take_back(from.group, again, std::move(done), {deadline, false});
    }
  };
  reads_.add(std::move(read));
  ++shell_.counters.reads_by_round;
}

// Before: there is no trial, or it is over.
void Group::drop_trial() {
  trial_.reset();
  gate_.passed(CacheGate::Lane::kBatch, Status(Code::kUnavailable, "the batch has changed"));
  if (proposals_.has_batch()) {
    shell_.turns.mark_dirty(*this);
  }
}

void Group::stop_work() {
  slices_.stop();
  trial_.reset();
  in_entry_ = 0;
  replay_ = {};
}

}  // namespace quorate::node
