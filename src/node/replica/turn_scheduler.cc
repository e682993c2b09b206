// SPDX-License-Identifier: Apache-2.0
#include "node/replica/turn_scheduler.h"

#include <algorithm>

#include "base/assert.h"
#include "node/replica/group.h"

namespace quorate::node {
namespace {

// In one iteration of the event loop, only about 1/kFollowerApplyDivisor of the follower replicas
// apply their committed entries, so that the loop returns to its I/O sooner.
constexpr size_t kFollowerApplyDivisor = 16;

// Thousands of groups do not fit into the CPU caches, so while group `i` is processed, the groups
// after it are prefetched. apply_committed() follows long chains of pointers, and a pointer can
// only be followed once it has been fetched. So a group is prefetched in stages: each time `i` gets
// one closer to it, the next object in its chain is prefetched.
void prefetch_for_apply(const std::vector<Group*>& groups, size_t i) {
  if (groups.size() < kPrefetchGroupsMin) {
    return;
  }
  for (int step = Group::kFirstApplyPrefetchStep + 1; step < Group::kPrefetchSteps; ++step) {
    const size_t at = i + static_cast<size_t>(Group::kPrefetchSteps - step);
    if (at < groups.size() && groups[at] != nullptr) {
      groups[at]->prefetch(step);
    }
  }
}

}  // namespace

TurnScheduler::~TurnScheduler() {
  lifetime_.end();
  context_.timer.cancel(hold_timer_);
}

void TurnScheduler::schedule() {
  if (!is_scheduled_) {
    is_scheduled_ = true;
    context_.timer.defer(lifetime_.guard([this] {
      is_scheduled_ = false;
      deps_.delegate.turn();
    }));
  }
}

void TurnScheduler::mark_dirty(Group& group) {
  if (!group.is_receiving_ticks()) {
    deps_.ticker.activate(group);
  }
  if (!group.dirty) {
    group.dirty = true;
    dirty_.push_back(&group);
    schedule();
  }
}

void TurnScheduler::note_restored(Group& group) {
  deps_.listeners.note_applied(group.id(), state::GroupChanges::all());
  mark_dirty(group);
}

void TurnScheduler::note_volatile_changed(const Group& group, state::GroupChanges changes) {
  deps_.listeners.note_applied(state::volatile_group_of(group.id()), std::move(changes));
}

// A loop may be iterating over processing_groups_, applying_groups_ or redirtied_. So the group is
// replaced by null in these lists instead of being erased.
void TurnScheduler::remove_group(Group& group) {
  std::erase(dirty_, &group);
  deps_.ticker.deactivate(group);
  std::erase(groups_holding_proposals_, &group);
  for (std::vector<Group*>* const list : {&processing_groups_, &applying_groups_, &redirtied_}) {
    std::replace(list->begin(), list->end(), &group, static_cast<Group*>(nullptr));
  }
}

// `has_many_dirty_groups` means that the busy groups do not all fit into the CPU caches. They are
// then processed a few at a time (a block), and each block is finished while it is still cached.
// Otherwise all groups first do their replication work, which peers are waiting for, and only then
// apply entries.
void TurnScheduler::run_dirty_groups(bool has_many_dirty_groups) {
  ASSERT(processing_groups_.empty() && applying_groups_.empty() && redirtied_.empty(),
         "turns must not nest");
  is_processing_in_blocks_ = has_many_dirty_groups;
  processing_groups_.swap(dirty_);
  for (size_t begin = 0; begin < processing_groups_.size() && deps_.failure.ok();) {
    const size_t end = has_many_dirty_groups ? std::min(begin + context_.options.groups_per_block,
                                                        processing_groups_.size())
                                             : processing_groups_.size();
    process_groups(begin, end);
    apply_committed();
    if (has_many_dirty_groups) {
      process_redirtied();
    }
    begin = end;
  }
  processing_groups_.clear();
  is_processing_in_blocks_ = false;
}

void TurnScheduler::process_groups(size_t begin, size_t end) {
  for (size_t i = begin; i < end && deps_.failure.ok(); ++i) {
    prefetch_for_work(processing_groups_.size(), i,
                      [this](size_t n) { return processing_groups_[n]; });
    Group* const group = processing_groups_[i];
    if (group == nullptr) {
      continue;  // destroyed by another group's callback
    }
    ASSERT(group->dirty, "a group must be scheduled only once");
    group->dirty = false;
    group->process_pending(context_.now);
    if (processing_groups_[i] != nullptr && std::exchange(group->tick_due, false)) {
      group->tick(context_.now);
    }
    if (processing_groups_[i] == nullptr) {
      continue;
    }
    if (group->has_apply_work(context_.now)) {
      applying_groups_.push_back(group);
      if (processing_groups_.size() >= kPrefetchGroupsMin) {
        group->prefetch(Group::kFirstApplyPrefetchStep);
      }
    } else {
      deps_.ticker.schedule_tick(*group);
    }
  }
}

void TurnScheduler::apply_committed() {
  // Send messages and start the WAL flush first, because other nodes are waiting for them. Only
  // local callers wait for entries to be applied.
  const bool has_sent = !is_processing_in_blocks_ && deps_.delegate.send_and_flush();
  // No client waits for a follower to apply. So only a few follower replicas apply in one iteration
  // of the event loop, and the loop polls the sockets and the disk in between. `follower_budget`
  // counts how many more followers may apply in this iteration.
  size_t follower_budget = is_processing_in_blocks_
                               ? applying_groups_.size()
                               : 1 + applying_groups_.size() / kFollowerApplyDivisor;
  for (size_t i = 0; i < applying_groups_.size() && deps_.failure.ok(); ++i) {
    Group* const group = applying_groups_[i];
    prefetch_for_apply(applying_groups_, i);
    if (group == nullptr) {
      continue;  // destroyed by another group's callback
    }
    if ((has_sent && group->try_defer_apply()) || (follower_budget == 0 && !group->is_leader())) {
      mark_dirty(*group);
      continue;
    }
    if (!group->is_leader()) {
      --follower_budget;
    }
    const Index applied = group->applied();
    if (group->apply_committed(context_.now)) {
      mark_dirty(*group);
    } else if (applying_groups_[i] != nullptr) {
      deps_.ticker.schedule_tick(*group);
    }
    if (applying_groups_[i] != nullptr && group->applied() != applied) {
      deps_.listeners.note_applied(group->id(), group->take_changes());
    }
  }
  if (follower_budget == 0 && !applying_groups_.empty()) {
    context_.timer.request_yield();
  }
  applying_groups_.clear();
}

// When many groups are busy, they are processed a few at a time. Called after such a block has
// applied its entries. Their callbacks may have submitted new requests, which are proposed now,
// while the groups are still in the CPU caches.
void TurnScheduler::process_redirtied() {
  redirtied_.swap(dirty_);
  for (size_t i = 0; i < redirtied_.size() && deps_.failure.ok(); ++i) {
    Group* const group = redirtied_[i];
    if (group == nullptr) {
      continue;
    }
    ASSERT(group->dirty, "a group must be scheduled only once");
    group->dirty = false;
    group->process_pending(context_.now);
    if (redirtied_[i] != nullptr) {
      if (group->has_apply_work(context_.now)) {
        mark_dirty(*group);
      } else {
        deps_.ticker.schedule_tick(*group);
      }
    }
  }
  redirtied_.clear();
}

bool TurnScheduler::try_hold_proposals(Group& group) {
  if (is_processing_in_blocks_ ||
      (!deps_.flushes.is_worth_waiting_for(context_.now) && !batching_policy_.should_hold())) {
    return false;
  }
  if (!std::exchange(group.are_proposals_held, true)) {
    groups_holding_proposals_.push_back(&group);
  }
  return true;
}

void TurnScheduler::release_held_proposals() {
  if (groups_holding_proposals_.empty()) {
    return;
  }
  const Instant now = context_.clock.now();
  if (const Duration left = deps_.flushes.batching_delay_left(now); left > Duration()) {
    return arm_hold_timer(now + left);
  }
  // The groups wait until those that proposed earlier have applied their entries. A group without a
  // quorum never does, so a timer limits the wait.
  if (batching_policy_.will_hold_next_turn(now)) {
    return arm_hold_timer(now + BatchingPolicy::kBatchingDelayMax);
  }
  for (Group* const group : groups_holding_proposals_) {
    ASSERT(group->are_proposals_held);
    group->are_proposals_held = false;
    mark_dirty(*group);
  }
  groups_holding_proposals_.clear();
}

// The timer is not cancelled when a wait ends, so that short waits share one.
void TurnScheduler::arm_hold_timer(Instant when) {
  if (when >= hold_timer_at_) {
    return;
  }
  context_.timer.cancel(hold_timer_);
  hold_timer_at_ = when;
  hold_timer_ = context_.timer.start(when, [this] {
    hold_timer_ = env::TimerId::kNone;
    hold_timer_at_ = Instant::never();
    release_held_proposals();
  });
}

void ApplyListeners::add_group_count_listener(const void* owner, UniqueFunction<void()> callback) {
  group_count_listeners_.emplace_back(owner, std::move(callback));
}

void ApplyListeners::remove_group_count_listener(const void* owner) {
  std::erase_if(group_count_listeners_, [owner](const auto& each) { return each.first == owner; });
}

void ApplyListeners::add(state::AppliedListener& listener) { listeners_.push_back(&listener); }

void ApplyListeners::remove(state::AppliedListener& listener) { std::erase(listeners_, &listener); }

}  // namespace quorate::node
