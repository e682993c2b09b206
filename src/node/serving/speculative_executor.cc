// SPDX-License-Identifier: Apache-2.0
#include "node/serving/speculative_executor.h"

#include <numeric>
#include <utility>

#include "base/assert.h"
#include "base/limits.h"
#include "base/mutant.h"
#include "node/serving/fair_queue.h"

namespace quorate::node {
namespace {

uint32_t service_bit(state::ServiceId service) { return 1u << static_cast<uint32_t>(service); }

}  // namespace

void SpeculativeExecutor::run(state::Yielder* yielder) {
  ASSERT(yielder != nullptr);
  ASSERT(!is_finished_, "a speculation must run only once");
  yielder_ = yielder;
  started_at_ = clock_.now();
  const SpeculativeRange speculative = speculative_range();
  state::BatchReader reader(input_.batch.view());
  state::BatchCommand command;
  bool should_continue = true;
  for (size_t ordinal = 0; should_continue && reader.next(command); ++ordinal) {
    // Speculative commands, such as scripts, run now, before they are logged. So do the earlier
    // commands whose effects they could see. All other commands are only copied into the log entry.
    if (ordinal >= speculative.commands ||
        (speculative.service_mask & service_bit(command.service)) == 0) {
      should_continue = try_add_to_entry(command);
      continue;
    }
    if (machine_.execution_mode_of(command.service, command.body) ==
        state::ExecutionMode::kSpeculative) {
      should_continue = run_speculative(command, ordinal);
    } else if (should_continue = try_add_to_entry(command); should_continue) {
      (void)speculate(command);
    }
    // Ordinary commands never yield by themselves, and a batch may have thousands of them, so let
    // the event loop run between them.
    should_continue = should_continue && (ordinal + 1 == speculative.commands || maybe_yield());
  }
  machine_.end_speculation(yielder_);
  entry_command_count_ = writer_.count();
  entry_ = Buffer::adopt(writer_.build());
  is_finished_ = true;
  ++counters_.speculations;
  duration_ = clock_.now() - started_at_;
  counters_.speculation_micros += static_cast<uint64_t>(duration_.micros());
}

bool SpeculativeExecutor::is_slow() const {
  return std::accumulate(command_times_.begin(), command_times_.end(), Duration()) >=
         FairQueue::kSlowScriptThreshold;
}

SpeculativeExecutor::SpeculativeRange SpeculativeExecutor::speculative_range() const {
  SpeculativeRange range;
  state::BatchReader reader(input_.batch.view());
  state::BatchCommand command;
  for (size_t count = 1; reader.next(command); ++count) {
    if (machine_.execution_mode_of(command.service, command.body) ==
        state::ExecutionMode::kSpeculative) {
      range = {count, range.service_mask | service_bit(command.service)};
    }
  }
  return range;
}

bool SpeculativeExecutor::run_speculative(state::BatchCommand command, size_t ordinal) {
  const Instant now = clock_.now();
  const bool is_first = answers_.empty() && writer_.empty();
  if (!is_first && (now - started_at_ >= kBatchTimeBudget ||
                    answer_bytes_ + writer_.bytes() >= limits::kRequestBytesMax / 2)) {
    return false;
  }
  command_deadline_ = now + Duration::millis(limits::kSpeculationMillisMax);
  (void)machine_.take_observed_expiry(command.service);
  state::SpeculationResult result = speculate(command);
  // A read that has found a key expired is logged too, which makes that expiry final.
  const bool must_log =
      result.has_changes || (machine_.take_observed_expiry(command.service) > input_.log_time &&
                             !MUTANT(scripts_report_expiry_early));
  command_deadline_ = Instant::never();
  command_times_.resize(ordinal);
  command_times_.push_back(clock_.now() - now);
  if (std::exchange(must_abort_command_, false)) {
    ++counters_.speculations_stopped;
  }
  if (writer_.empty() && !must_log) {
    answer_bytes_ += result.answer.size();
    answers_.push_back(std::move(result.answer));
    return true;
  }
  command.body = result.command;
  return try_add_to_entry(command);
}

bool SpeculativeExecutor::try_add_to_entry(const state::BatchCommand& command) {
  const size_t bytes = 1 + state::BatchWriter::kHeaderBytesMax + command.body.size();
  const bool fits = writer_.bytes() + bytes <= limits::kEntryBytesMax;
  if (fits) {
    writer_.add(command);
  } else if (writer_.empty()) {
    const Status refusal(Code::kTooLarge, "the command's changes do not fit into one log entry");
    state::encode_status(refusal, answers_.emplace_back());
  }
  return fits;
}

state::SpeculationResult SpeculativeExecutor::speculate(const state::BatchCommand& command) {
  state::ApplyContext apply_context = input_.apply_context;
  apply_context.yielder = this;
  state::SpeculationResult result;
  command_ = command;
  machine_.speculate(command, apply_context, result);
  return result;
}

bool SpeculativeExecutor::stop_command() {
  const bool is_running = command_deadline_ != Instant::never() && !is_cancelled_;
  must_abort_command_ = must_abort_command_ || is_running;
  return is_running;
}

bool SpeculativeExecutor::maybe_yield() {
  is_cancelled_ = !yielder_->maybe_yield() || is_cancelled_;
  if (command_deadline_ != Instant::never() &&
      (is_cancelled_ || clock_.now() >= command_deadline_)) {
    must_abort_command_ = true;
  }
  return !is_cancelled_ && !must_abort_command_;
}

}  // namespace quorate::node
