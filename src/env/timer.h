// SPDX-License-Identifier: Apache-2.0
// Timer: schedules callbacks on an event loop. All callbacks run on that loop's thread.
#pragma once

#include <cstdint>

#include "base/function.h"
#include "base/time.h"

namespace quorate::env {

enum class TimerId : uint64_t { kNone = 0 };

class Timer {
 public:
  using Callback = UniqueFunction<void()>;
  virtual ~Timer() = default;

  // Runs the callback once, at or after `when`.
  virtual TimerId start(Instant when, Callback callback) = 0;
  // Does nothing if the timer has fired or was cancelled.
  virtual void cancel(TimerId id) = 0;
  // Runs the callback once, after the available input (sockets, disk, posts, timers) has been
  // handled and before the loop blocks. One such iteration of the loop is called a turn. A node
  // uses this to process everything that has arrived for its groups in one batch. If the callback
  // calls defer() again, the new callback runs in the next turn, after new input has been read.
  virtual void defer(Callback callback) = 0;
  // Hints that the pending work is not urgent, so the loop may yield the CPU to other threads after
  // this iteration.
  virtual void request_yield() {}
  // Runs the callback once on this loop. This is the only function that another thread may call.
  virtual void post(Callback callback) = 0;
};

}  // namespace quorate::env
