// SPDX-License-Identifier: Apache-2.0
// Timer: schedules callbacks on a shard. There is one loop per shard; all callbacks run on it.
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

  // Runs once at or after `when`.
  virtual TimerId start(Instant when, Callback callback) = 0;
  // Does nothing if the timer has fired or was cancelled.
  virtual void cancel(TimerId id) = 0;
  // Runs the callback once, after all pending input (sockets, disk, posts, timers) has been handled
  // and before the loop blocks. One such loop iteration is called a turn; a shard uses it to step
  // its groups with everything that has arrived. A callback that defers again runs in the next
  // turn, after new input has been read.
  virtual void defer(Callback callback) = 0;
  // Hints that the next work is not urgent, so the loop may yield the CPU after this turn.
  virtual void give_way() {}
  // Runs once on this loop; the only member that another thread may call.
  virtual void post(Callback callback) = 0;
};

}  // namespace quorate::env
