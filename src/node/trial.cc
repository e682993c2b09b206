// SPDX-License-Identifier: Apache-2.0
#include "node/trial.h"

#include <utility>

#include "base/limits.h"

namespace quorate::node {
namespace {

uint32_t service_bit(state::ServiceId service) { return 1u << static_cast<uint32_t>(service); }

}  // namespace

void Trial::run(state::Breath* breath) {
  pauses_ = breath;
  begun_ = clock_.now();
  const Extent tried = extent();
  state::BatchReader reader(subject_.batch.view());
  state::BatchCommand command;
  bool goes_on = true;
  for (size_t ordinal = 0; goes_on && reader.next(command); ++ordinal) {
    if (ordinal >= tried.commands || (tried.services & service_bit(command.service)) == 0) {
      goes_on = add(command);
      continue;
    }
    if (machine_.effort_of(command.service, command.body) == state::Effort::kTried) {
      goes_on = take_tried(command);
    } else if (goes_on = add(command); goes_on) {
      (void)try_out(command);
    }
    // Short commands never breathe, and a batch may have thousands of them.
    goes_on = goes_on && (ordinal + 1 == tried.commands || breathe());
  }
  machine_.end_trial(pauses_);
  entry_commands_ = writer_.count();
  entry_ = Buffer::take(writer_.take());
  is_over_ = true;
  ++counters_.trials;
  counters_.trial_micros += static_cast<uint64_t>((clock_.now() - begun_).micros());
}

Trial::Extent Trial::extent() const {
  Extent extent;
  state::BatchReader reader(subject_.batch.view());
  state::BatchCommand command;
  for (size_t count = 1; reader.next(command); ++count) {
    if (machine_.effort_of(command.service, command.body) == state::Effort::kTried) {
      extent = {count, extent.services | service_bit(command.service)};
    }
  }
  return extent;
}

bool Trial::take_tried(state::BatchCommand command) {
  const Instant now = clock_.now();
  const bool is_first = answers_.empty() && writer_.empty();
  if (!is_first && (now - begun_ >= kLongEnough ||
                    answer_bytes_ + writer_.bytes() >= limits::kRequestBytesMax / 2)) {
    return false;
  }
  command_ends_ = now + Duration::millis(limits::kTrialMillisMax);
  state::Tried tried = try_out(command);
  command_ends_ = Instant::never();
  counters_.trials_stopped += std::exchange(is_stopped_, false) ? 1 : 0;
  if (writer_.empty() && !tried.changes) {
    answer_bytes_ += tried.answer.size();
    answers_.push_back(std::move(tried.answer));
    return true;
  }
  command.body = tried.command;
  return add(command);
}

bool Trial::add(const state::BatchCommand& command) {
  const size_t bytes = 1 + state::BatchWriter::kHeaderBytesMax + command.body.size();
  const bool fits = writer_.bytes() + bytes <= limits::kEntryBytesMax;
  if (fits) {
    writer_.add(command);
  } else if (writer_.empty()) {
    const Status refusal(Code::kTooLarge, "its changes do not fit into one entry of the log");
    state::encode_status(refusal, answers_.emplace_back());
  }
  return fits;
}

state::Tried Trial::try_out(const state::BatchCommand& command) {
  state::Moment moment = subject_.moment;
  moment.breath = this;
  state::Tried tried;
  machine_.try_out(command, moment, tried);
  return tried;
}

bool Trial::stop_command() {
  const bool is_running = command_ends_ != Instant::never() && !is_cancelled_;
  is_stopped_ = is_stopped_ || is_running;
  return is_running;
}

bool Trial::breathe() {
  is_cancelled_ = !pauses_->breathe() || is_cancelled_;
  if (command_ends_ != Instant::never() && (is_cancelled_ || clock_.now() >= command_ends_)) {
    is_stopped_ = true;
  }
  return !is_cancelled_ && !is_stopped_;
}

}  // namespace quorate::node
