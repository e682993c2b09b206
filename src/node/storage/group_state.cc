// SPDX-License-Identifier: Apache-2.0
#include "node/storage/group_state.h"

#include <utility>

#include "base/assert.h"

namespace quorate::node {

bool TimeSlicer::run_or_resume(state::LongCommand& command) {
  if (is_paused()) {
    ASSERT(&command == long_command_, "no other work may start while a command is paused");
    if (!fiber_->resume()) {
      return false;
    }
    slice_end_ = Instant();
  } else {
    long_command_ = &command;
    fiber_ = context_.fibers.acquire();
    if (fiber_ == nullptr) {
      run();  // no memory for a stack: run to completion, blocking the other groups
      return true;
    }
    if (!fiber_->start(*this)) {
      paused_since_ = context_.clock.now();
      return false;
    }
  }
  context_.fibers.release(std::move(fiber_));
  return true;
}

void TimeSlicer::abort_paused_command() {
  if (is_paused()) {
    is_stopping_ = true;
    const bool has_ended = run_or_resume(*long_command_);
    ASSERT(has_ended);
    is_stopping_ = false;
  }
}

bool TimeSlicer::maybe_yield() {
  if (!is_stopping_ && fiber_ != nullptr &&
      (++yield_points_ >= context_.options.yield_points_per_turn || !has_time())) {
    ++context_.counters.command_yields;
    fiber_->pause();
  }
  return !is_stopping_;
}

}  // namespace quorate::node
