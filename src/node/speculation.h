// SPDX-License-Identifier: Apache-2.0
// Trial: the leader runs a batch that has tried commands (state/machine.h) before it proposes it.
//
//   the batch   tried tried | plain tried plain | tried ...
//               answers()   | entry()           | the next batch
//
// The first commands are answered as reads for as long as they are tried and change nothing. The
// entry has the next ones, each tried one replaced. It ends early if it is full, or if the trial
// has taken so long that others should have a turn.
//
//   1. The machine is at the end of the leader's log, and is the same after the trial.
//   2. The entry is only valid at the index and with the stamp of apply_context(), in term().
//   3. The entry has no tried command.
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
#include "node/context.h"
#include "state/group_machine.h"

namespace quorate::node {

class Speculation final : public state::LongWork, private state::Yielder {
 public:
  // After this time no further tried command begins.
  static constexpr Duration kLongEnough = Duration::millis(100);

  struct Subject {
    Buffer batch;
    state::ApplyContext apply_context;
    Term term;
  };

  // The references must outlive it.
  Speculation(Subject subject, state::GroupMachine& machine, const env::Clock& clock,
              Counters& counters)
      : subject_(std::move(subject)), machine_(machine), clock_(clock), counters_(counters) {}

  // Before: `yielder` is not null.
  void run(state::Yielder* yielder) override;
  // Stops the tried command that is running, as its time limit would. False if there is none.
  [[nodiscard]] bool stop_command();
  // The trial ends as soon as it can, and its results must not be used.
  void cancel() { is_cancelled_ = true; }

  [[nodiscard]] const state::ApplyContext& apply_context() const { return subject_.apply_context; }
  [[nodiscard]] Term term() const { return subject_.term; }
  [[nodiscard]] bool is_cancelled() const { return is_cancelled_; }
  [[nodiscard]] bool is_over() const { return is_over_; }

  // The results, once it is over. The entry may be empty.
  [[nodiscard]] std::vector<std::string> take_answers() { return std::move(answers_); }
  [[nodiscard]] const Buffer& entry() const { return entry_; }
  [[nodiscard]] size_t entry_commands() const { return entry_commands_; }

 private:
  // The part of the batch that is run.
  struct Extent {
    size_t commands = 0;    // through the last tried one
    uint32_t services = 0;  // a bit for each that has a tried command
  };

  [[nodiscard]] Extent extent() const;
  // These return false if the entry ends: with this command, or before it.
  [[nodiscard]] bool run_speculative(state::BatchCommand command);
  [[nodiscard]] bool add(const state::BatchCommand& command);
  [[nodiscard]] state::SpeculationResult speculate(const state::BatchCommand& command);
  bool maybe_yield() override;

  const Subject subject_;
  state::GroupMachine& machine_;
  const env::Clock& clock_;
  Counters& counters_;
  state::Yielder* pauses_ = nullptr;
  Instant begun_;
  Instant command_ends_ = Instant::never();  // never: no tried command is running
  bool is_stopped_ = false;                  // that command
  bool is_cancelled_ = false;
  bool is_over_ = false;

  std::vector<std::string> answers_;
  size_t answer_bytes_ = 0;
  state::BatchWriter writer_;
  Buffer entry_;
  size_t entry_commands_ = 0;
};

}  // namespace quorate::node
