// SPDX-License-Identifier: Apache-2.0
// Ticks: the one timer of a node, and the list of groups that need it.
//
// A quiet group is in no list, and an active one says when it wants its next tick. So thousands of
// idle groups cost nothing. If all are quiet, the timer only fires for the beat: the heartbeats
// between nodes.
#pragma once

#include <cstdint>
#include <utility>
#include <vector>

#include "base/function.h"
#include "base/time.h"
#include "node/context.h"

namespace quorate::node {

// A group, as far as time is concerned.
class Ticked {
 public:
  virtual ~Ticked() = default;
  virtual void tick(Instant now) = 0;
  [[nodiscard]] virtual bool wants_ticks() const = 0;
  // The time at which tick() must be called next, unless something happens to the group before.
  [[nodiscard]] virtual Instant next_tick(Instant now) const = 0;

  [[nodiscard]] bool gets_ticks() const { return place_ != kNoPlace; }

  bool dirty = false;     // it has work in the coming turn; Turns sets it
  bool tick_due = false;  // Turns owes it a tick after that work

 private:
  friend class Ticks;
  static constexpr uint32_t kNoPlace = UINT32_MAX;
  uint32_t place_ = kNoPlace;  // in the list of Ticks
};

class Ticks {
 public:
  // A tick that comes this late shows that the process was suspended or starved.
  static constexpr Duration kStall = Duration::millis(50);

  // `fired` must end with arm().
  Ticks(Context& context, UniqueFunction<void()> fired)
      : context_(context), fired_(std::move(fired)) {}
  ~Ticks() { context_.timer.cancel(timer_); }
  Ticks(const Ticks&) = delete;
  Ticks& operator=(const Ticks&) = delete;

  // The group gets the next tick, and further ones for as long as it wants them.
  void activate(Ticked& group);
  void deactivate(Ticked& group);
  // The group has finished its work, and is asked for the time of its next tick.
  void await(Ticked& group);

  // Starts the timer. `is_idle`: nothing besides the groups needs a tick before the next beat.
  void arm(bool is_idle);
  // Begins a tick. False if it must be skipped, because the process has stood still.
  [[nodiscard]] bool begin();
  void tick_groups();
  // True once in each heartbeat interval.
  [[nodiscard]] bool take_beat();

 private:
  struct Active {
    Ticked* group;
    Instant next;  // not to be looked at before
  };

  Context& context_;
  UniqueFunction<void()> fired_;
  std::vector<Active> active_;
  Instant beat_at_;
  Instant ticked_at_;
  Instant tick_at_;          // when the next one is due
  bool stall_seen_ = false;  // at the last tick, which was therefore skipped
  env::TimerId timer_ = env::TimerId::kNone;
};

}  // namespace quorate::node
