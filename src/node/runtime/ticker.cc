// SPDX-License-Identifier: Apache-2.0
#include "node/runtime/ticker.h"

#include <algorithm>

#include "base/assert.h"

namespace quorate::node {

void Ticker::activate(Tickable& group) {
  if (group.is_receiving_ticks()) {
    active_[group.active_index_].next_tick_at = Instant();
    return;
  }
  group.active_index_ = static_cast<uint32_t>(active_.size());
  active_.push_back({&group, Instant()});
  // On an idle node, the timer does not fire until the next node-level heartbeat. This group needs
  // a tick sooner, so restart the timer.
  if (timer_ != env::TimerId::kNone && tick_at_ > context_.now + context_.options.tick_interval) {
    context_.timer.cancel(timer_);
    ticked_at_ = context_.now;
    arm(false);
  }
}

void Ticker::deactivate(Tickable& group) {
  if (!group.is_receiving_ticks()) {
    return;
  }
  ASSERT(active_[group.active_index_].group == &group);
  active_[group.active_index_] = active_.back();
  active_[group.active_index_].group->active_index_ = group.active_index_;
  active_.pop_back();
  group.active_index_ = Tickable::kInactiveIndex;
}

void Ticker::schedule_tick(Tickable& group) {
  if (!group.dirty && group.is_receiving_ticks()) {
    ASSERT(active_[group.active_index_].group == &group);
    active_[group.active_index_].next_tick_at = group.next_tick(context_.now);
  }
}

void Ticker::arm(bool is_idle) {
  tick_at_ = context_.clock.now() + context_.options.tick_interval;
  if (active_.empty() && is_idle) {
    tick_at_ = std::max(tick_at_, heartbeat_at_);
    // begin_tick() treats a long gap since ticked_at_ as a stall of the process. This long sleep is
    // intended, so move ticked_at_ forward to one tick interval before the wake-up.
    ticked_at_ = tick_at_ - context_.options.tick_interval;
  }
  timer_ = context_.timer.start(tick_at_, [this] {
    timer_ = env::TimerId::kNone;
    on_tick_();
  });
}

// After a stall of this process, the messages of leaders and followers are still in the socket
// buffers. Checking timeouts first would depose healthy leaders, in thousands of groups at once. So
// one tick is skipped, to read the input first. The tick after a skipped one always runs, so that a
// node that stalls constantly still gets ticks.
bool Ticker::begin_tick() {
  stall_seen_ = context_.now - ticked_at_ > kLateTickThreshold && !stall_seen_;
  ticked_at_ = context_.now;
  if (stall_seen_) {
    ++context_.counters.stalls;
  }
  return !stall_seen_;
}

void Ticker::tick_groups() {
  for (size_t i = 0; i < active_.size();) {
    if (active_[i].next_tick_at > context_.now) {
      ++i;
      continue;
    }
    Tickable& group = *active_[i].group;
    ASSERT(group.active_index_ == i);
    // A dirty group has pending work, so tick it after that work. If the work sends log entries to
    // the followers, the tick may no longer need to send a heartbeat or the commit index.
    if (group.dirty) {
      group.tick_due = true;
      ++i;
      continue;
    }
    group.tick(context_.now);
    if (!group.dirty && !group.wants_ticks()) {
      deactivate(group);  // moves the last group to index i
      continue;
    }
    if (!group.dirty) {
      active_[i].next_tick_at = group.next_tick(context_.now);
    }
    ++i;
  }
}

bool Ticker::take_heartbeat_due() {
  if (context_.now < heartbeat_at_) {
    return false;
  }
  heartbeat_at_ = context_.now + context_.options.raft.heartbeat_interval;
  return true;
}

}  // namespace quorate::node
