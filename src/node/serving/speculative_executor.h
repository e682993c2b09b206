// SPDX-License-Identifier: Apache-2.0
// SpeculativeExecutor: executes a batch on the leader before the batch is proposed. This is needed
// for speculative commands (state/machine.h), such as scripts, which only the leader may run. The
// leader then undoes the changes, and logs the effects of these commands in place of the commands
// themselves.
//
//   the batch   spec spec      | plain spec plain | spec ...
//               take_answers() | entry()          | the next batch
//
// Speculative commands at the start of the batch that change nothing are answered like reads, and
// are not logged. The following commands form the log entry, with each speculative one replaced by
// its effects. The entry ends early if it is full, or if the speculation has run for
// kBatchTimeBudget.
//
// Invariants:
//   1. The machine has applied the leader's whole log, and is unchanged afterwards.
//   2. The entry is valid only in term(), at the index and timestamp of apply_context().
//   3. The entry contains no speculative command.
#pragma once

#include <cstddef>
#include <cstdint>
#include <string>
#include <utility>
#include <vector>

#include "base/bytes.h"
#include "base/ids.h"
#include "base/time.h"
#include "env/clock.h"
#include "node/runtime/context.h"
#include "state/group_machine.h"

namespace quorate::node {

class SpeculativeExecutor final : public state::LongCommand, private state::Yielder {
 public:
  // The time budget for executing one batch. Once it is used up, no further speculative command
  // (such as a script) is started. The remaining commands go into the next batch.
  static constexpr Duration kBatchTimeBudget = Duration::millis(100);

  struct SpeculationInput {
    Buffer batch;
    state::ApplyContext apply_context;
    Term term;
    Stamp log_time;  // the timestamp of the last entry
  };

  // The references must outlive the SpeculativeExecutor.
  SpeculativeExecutor(SpeculationInput input, state::GroupMachine& machine, const env::Clock& clock,
                      Counters& counters)
      : input_(std::move(input)), machine_(machine), clock_(clock), counters_(counters) {}

  // REQUIRES: `yielder` is not null.
  void run(state::Yielder* yielder) override;
  // Aborts the running speculative command, such as a script after SCRIPT KILL, as if it had timed
  // out. Returns false if none is running.
  [[nodiscard]] bool stop_command();
  // Ends the speculation as soon as possible. Its results must not be used.
  void cancel() { is_cancelled_ = true; }

  [[nodiscard]] const state::ApplyContext& apply_context() const { return input_.apply_context; }
  [[nodiscard]] Term term() const { return input_.term; }
  [[nodiscard]] bool is_cancelled() const { return is_cancelled_; }
  // The command that is running, or that ran last.
  [[nodiscard]] const state::BatchCommand& command() const { return command_; }

  // These results are valid after run(). Commands at the start of the batch that changed
  // nothing are not logged; take_answers() returns their answers. The commands after them form one
  // log entry: entry() is its payload, which may be empty, and entry_command_count() is their
  // number.
  [[nodiscard]] std::vector<std::string> take_answers() { return std::move(answers_); }
  [[nodiscard]] const Buffer& entry() const { return entry_; }
  [[nodiscard]] size_t entry_command_count() const { return entry_command_count_; }
  [[nodiscard]] Duration duration() const { return duration_; }
  // How long each speculative command has run, by its position in the batch. It ends with the last
  // one that has run.
  [[nodiscard]] const std::vector<Duration>& command_times() const { return command_times_; }
  // True if the speculative commands have together taken as long as a slow script.
  [[nodiscard]] bool is_slow() const;

 private:
  // Describes the part of the batch that must be executed before it is logged: the speculative
  // commands, and the earlier commands whose effects they could see.
  struct SpeculativeRange {
    size_t commands = 0;        // up to and including the last speculative command
    uint32_t service_mask = 0;  // a bit for each service with a speculative command
  };

  [[nodiscard]] SpeculativeRange speculative_range() const;
  // These functions process the next command of the batch. They return false if the log entry is
  // full or the time budget (kBatchTimeBudget) is used up. The entry then ends before this command.
  [[nodiscard]] bool run_speculative(state::BatchCommand command, size_t ordinal);
  [[nodiscard]] bool try_add_to_entry(const state::BatchCommand& command);
  [[nodiscard]] state::SpeculationResult speculate(const state::BatchCommand& command);
  bool maybe_yield() override;

  const SpeculationInput input_;
  state::GroupMachine& machine_;
  const env::Clock& clock_;
  Counters& counters_;
  state::Yielder* yielder_ = nullptr;
  Instant started_at_;
  Duration duration_;
  state::BatchCommand command_;
  Instant command_deadline_ = Instant::never();  // never() if no speculative command runs
  bool must_abort_command_ = false;              // the running command must abort
  bool is_cancelled_ = false;
  bool is_finished_ = false;

  std::vector<std::string> answers_;
  size_t answer_bytes_ = 0;
  std::vector<Duration> command_times_;
  state::BatchWriter writer_;
  Buffer entry_;
  size_t entry_command_count_ = 0;
};

}  // namespace quorate::node
