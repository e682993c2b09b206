// SPDX-License-Identifier: Apache-2.0
// Ticker: the one timer of a node, and the list of groups that need it.
//
// A group is "quiet" if it is idle and sends no heartbeats. Quiet groups are not in the list, so
// thousands of them cost nothing. Every other group says when it needs its next tick. If all groups
// are quiet, the timer fires only for the heartbeats between nodes.
#pragma once

#include <cstdint>
#include <utility>
#include <vector>

#include "base/function.h"
#include "base/time.h"
#include "node/runtime/context.h"

namespace quorate::node {

// The interface that a group implements to receive timer ticks.
class Tickable {
 public:
  virtual ~Tickable() = default;
  virtual void tick(Instant now) = 0;
  [[nodiscard]] virtual bool wants_ticks() const = 0;
  // Returns when tick() must be called next, assuming that the group gets no input until then.
  [[nodiscard]] virtual Instant next_tick(Instant now) const = 0;

  [[nodiscard]] bool is_receiving_ticks() const { return active_index_ != kInactiveIndex; }

  bool dirty = false;     // set by TurnScheduler until process_pending() runs
  bool tick_due = false;  // a tick was postponed; it follows process_pending()

 private:
  friend class Ticker;
  static constexpr uint32_t kInactiveIndex = UINT32_MAX;
  uint32_t active_index_ = kInactiveIndex;  // its index in Ticker::active_
};

class Ticker {
 public:
  // A tick that comes this late shows that the process was suspended or starved.
  static constexpr Duration kLateTickThreshold = Duration::millis(50);

  // `on_tick` is called when the timer expires. It must call arm() before it returns.
  Ticker(Context& context, UniqueFunction<void()> on_tick)
      : context_(context), on_tick_(std::move(on_tick)) {}
  ~Ticker() { context_.timer.cancel(timer_); }
  Ticker(const Ticker&) = delete;
  Ticker& operator=(const Ticker&) = delete;

  // Makes the group receive the next tick, and further ticks while its wants_ticks() is true.
  void activate(Tickable& group);
  void deactivate(Tickable& group);
  // Schedules the group's next tick. Call it when the group has finished its pending work.
  void schedule_tick(Tickable& group);

  // Sets the timer for the next tick. `is_idle` says that the node has no periodic work of its own.
  // If the node is idle and no group needs ticks, the timer waits for the next heartbeat between
  // nodes.
  void arm(bool is_idle);
  // Begins a tick. Returns false if the tick must be skipped because the process has stalled:
  // heartbeats may be waiting unread, so timeouts could fire falsely.
  [[nodiscard]] bool begin_tick();
  void tick_groups();
  // Returns true once per heartbeat interval, when the heartbeats between nodes are due.
  [[nodiscard]] bool take_heartbeat_due();

 private:
  struct ActiveGroup {
    Tickable* group;
    Instant next_tick_at;  // no tick is needed before this time
  };

  Context& context_;
  UniqueFunction<void()> on_tick_;
  std::vector<ActiveGroup> active_;
  Instant heartbeat_at_;
  Instant ticked_at_;
  Instant tick_at_;          // when the next tick is due
  bool stall_seen_ = false;  // the last tick saw a stall and was skipped
  env::TimerId timer_ = env::TimerId::kNone;
};

}  // namespace quorate::node
