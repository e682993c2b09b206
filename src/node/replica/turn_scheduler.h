// SPDX-License-Identifier: Apache-2.0
// TurnScheduler: decides which groups do their work and apply their entries in one iteration of the
// event loop (a "turn"), and in which order.
//
//   mark_dirty() --> dirty --> process_pending() --> frames and flush --> apply_committed()
//                      ^          \--> try_hold_proposals(): its proposals wait for a flush or a
//                      +------------------/                  round to end
//
// If hundreds of groups have something to do at once, they are handled in blocks that fit into the
// CPU caches: each block goes through all these stages before the next one begins
// (docs/decisions/many-groups.md).
//
// There is no fixed batching delay. A batch consists of the commands that arrived during the
// previous sync or, if replication is fast, during the previous replication round (see
// BatchingPolicy).
//
// A callback that runs during a turn may destroy any group. The code that destroys a group must
// call remove_group(). The loops over groups in this class therefore recheck their list after a
// callback.
#pragma once

#include <utility>
#include <vector>

#include "base/function.h"
#include "base/ids.h"
#include "base/lifetime.h"
#include "base/status.h"
#include "base/time.h"
#include "node/runtime/context.h"
#include "node/runtime/ticker.h"
#include "node/serving/batching_policy.h"
#include "node/storage/flush_wait_queue.h"
#include "state/proposer.h"

namespace quorate::node {

// ApplyListeners: the parts of the program that are notified when a group has applied entries, when
// its role changes, and when the node learns the size of its cluster.
//
// The first two kinds of event are collected during an iteration of the event loop and reported at
// its end. So a listener never runs in the middle of a group's work, and the commands that it
// submits are proposed in the next iteration.

class ApplyListeners {
 public:
  void add(state::AppliedListener& listener);
  void remove(state::AppliedListener& listener);
  // Sets the function that is called, at the end of an iteration of the event loop, for each group
  // whose role, leader or configuration has changed. Changes are queued until an observer is set.
  void set_role_observer(UniqueFunction<void(GroupId)> observer) {
    role_observer_ = std::move(observer);
  }
  // A node that starts with an empty data directory learns from its peers how many groups and
  // partitions the cluster has. This registers a function to be called then. The functions are
  // called in the order of registration. To unregister, pass the same `owner` to
  // remove_group_count_listener().
  void add_group_count_listener(const void* owner, UniqueFunction<void()> callback);
  void remove_group_count_listener(const void* owner);

  void note_applied(GroupId id, state::GroupChanges changes) {
    applied_groups_.emplace_back(id, std::move(changes));
  }
  void note_role_changed(GroupId id) { role_changed_groups_.push_back(id); }

  // Notifies the listeners of the collected events. `has_paused_command(id)` tells whether a group
  // is in the middle of applying a long command. Listeners cannot read the state of such a group,
  // so its notification is postponed to a later call.
  template <class HasPausedCommand>
  void notify(const HasPausedCommand& has_paused_command) {
    notify_batch_.clear();
    notify_batch_.swap(applied_groups_);
    for (auto& [id, changes] : notify_batch_) {
      if (has_paused_command(id)) {
        note_applied(id, std::move(changes));
        continue;
      }
      // Iterate by index, because a listener may add or remove listeners.
      for (size_t at = 0; at < listeners_.size(); ++at) {
        listeners_[at]->on_applied(id, changes);
      }
    }
    if (!role_changed_groups_.empty() && role_observer_) {
      for (const GroupId id : std::exchange(role_changed_groups_, {})) {
        role_observer_(id);
      }
    }
  }
  void notify_group_count_changed() {
    for (auto& [owner, callback] : group_count_listeners_) {
      callback();
    }
  }

 private:
  std::vector<state::AppliedListener*> listeners_;
  std::vector<std::pair<GroupId, state::GroupChanges>> applied_groups_;
  // Swapped with applied_groups_, to avoid allocations.
  std::vector<std::pair<GroupId, state::GroupChanges>> notify_batch_;
  UniqueFunction<void(GroupId)> role_observer_;
  std::vector<GroupId> role_changed_groups_;
  std::vector<std::pair<const void*, UniqueFunction<void()>>> group_count_listeners_;
};

class Group;

class TurnScheduler {
 public:
  class Delegate {
   public:
    // Runs one iteration of the node's work. The event loop calls it after schedule(), once it has
    // read the available input.
    virtual void turn() = 0;
    // Sends the queued messages to the other nodes, and starts a WAL flush. Returns true if there
    // was anything to send or to write.
    virtual bool send_and_flush() = 0;

   protected:
    ~Delegate() = default;
  };
  struct Dependencies {
    Delegate& delegate;
    Ticker& ticker;
    ApplyListeners& listeners;
    const FlushWaitQueue& flushes;
    const Status& failure;  // the node's fatal disk error; no group runs once it is set
  };

  TurnScheduler(Context& context, const Dependencies& deps) : context_(context), deps_(deps) {}
  ~TurnScheduler();
  TurnScheduler(const TurnScheduler&) = delete;
  TurnScheduler& operator=(const TurnScheduler&) = delete;

  // Asks the event loop to call Delegate::turn(), unless that is already scheduled.
  void schedule();
  // Schedules a call of the group's process_pending() in the next run_dirty_groups().
  void mark_dirty(Group& group);
  // Like mark_dirty(), for a group that was restored from a snapshot. Also notifies the listeners.
  void note_restored(Group& group);
  // Notifies the listeners of a change of the group's volatile group.
  void note_volatile_changed(const Group& group, state::GroupChanges changes);
  // Drops all pointers to the group. Must be called when a group is destroyed.
  void remove_group(Group& group);
  // Calls process_pending() and apply_committed() of all groups that mark_dirty() has scheduled. If
  // there are many (`has_many_dirty_groups`), they are processed in blocks that fit into the CPU
  // caches.
  void run_dirty_groups(bool has_many_dirty_groups);

  // Returns true if the group should hold back its proposals until the current WAL flush or
  // replication round ends, to collect a larger batch. The group is then marked dirty again when
  // the wait is over.
  [[nodiscard]] bool try_hold_proposals(Group& group);
  // Reschedules the groups that try_hold_proposals() has delayed, if the flush or replication round
  // no longer holds them back. Called after each event loop iteration and flush.
  void release_held_proposals();
  [[nodiscard]] BatchingPolicy& batching_policy() { return batching_policy_; }

  // True if the groups with pending work, plus `extra_groups` additional groups, are too many to
  // fit into the CPU caches.
  [[nodiscard]] bool has_many_dirty_groups(size_t extra_groups = 0) const {
    return dirty_.size() + extra_groups >= context_.options.block_processing_threshold;
  }

 private:
  void process_groups(size_t begin, size_t end);
  void apply_committed();
  void process_redirtied();
  void arm_hold_timer(Instant when);

  Context& context_;
  const Dependencies deps_;
  // The groups whose process_pending() the next run_dirty_groups() calls.
  std::vector<Group*> dirty_;
  // The groups that run_dirty_groups(), apply_committed() and process_redirtied() are iterating
  // over. An element becomes null if its group is destroyed meanwhile.
  std::vector<Group*> processing_groups_;
  std::vector<Group*> applying_groups_;
  std::vector<Group*> redirtied_;
  // Groups whose proposals wait for a flush or replication round.
  std::vector<Group*> groups_holding_proposals_;
  BatchingPolicy batching_policy_;
  bool is_scheduled_ = false;
  bool is_processing_in_blocks_ = false;  // run_dirty_groups() is working in blocks
  env::TimerId hold_timer_ = env::TimerId::kNone;
  Instant hold_timer_at_ = Instant::never();
  ObjectLifetime lifetime_;
};

}  // namespace quorate::node
