// SPDX-License-Identifier: Apache-2.0
// Turns: decides which groups do their work and apply their entries in one iteration of the event
// loop (a "turn"), and in which order.
//
//   mark_dirty() --> dirty --> work() --> frames and flush --> apply_committed() --> next tick
//                      ^          \--> hold(): its proposals wait for a flush or a round to end
//                      +------------------/
//
// If hundreds of groups have something to do at once, they are handled in blocks that fit into the
// CPU caches: each block goes through all these stages before the next one begins
// (docs/decisions/many-groups.md).
//
// There is no fixed batching delay. A batch consists of the commands that arrived during the
// previous sync or, if replication is fast, during the previous replication round (see Rounds).
//
// A callback that runs during a turn may destroy any group. The code that destroys a group must
// call forget(). The loops over groups in this class therefore recheck their list after a callback.
#pragma once

#include <algorithm>
#include <array>
#include <cstdint>
#include <iterator>
#include <optional>
#include <utility>
#include <vector>

#include "base/function.h"
#include "base/ids.h"
#include "base/lifetime.h"
#include "base/status.h"
#include "base/time.h"
#include "node/runtime/context.h"
#include "node/runtime/ticks.h"
#include "raft/message.h"
#include "raft/node.h"
#include "raft/ready.h"
#include "state/proposer.h"

namespace quorate::node {

// Flushes: the groups and messages that wait until the log is durable.
//
//   add() --> waits for the next flush --> begin() --> covered() --> the disk --> end(), clear()
//
// One flush runs at a time. It covers only what was added before it began, because later entries
// are not part of its write. The class is pure: the caller passes in the time.

class Flushes {
 public:
  // The longest time that proposals wait for the current flush to end, to form a larger batch
  // (group commit). The wait is limited so that a slow disk on the leader does not block writes: a
  // majority of followers can make an entry durable without the leader's disk.
  static constexpr Duration kWorthWaiting = Duration::millis(100);
  // A disk that has not finished a flush after this time counts as hung.
  static constexpr Duration kHangs = Duration::seconds(1);

  struct Waiting {
    GroupId group;
    uint64_t birth = 0;  // identifies the replica, in case it is replaced during the flush
    raft::PersistPoint point = {};
    NodeId leader = {};  // the node that gets `answer` after the flush; zero if there is none
    raft::Acknowledgement answer = {};
    size_t messages = 0;  // the number of its messages in Flush::messages
  };
  struct Flush {
    std::vector<Waiting> groups;
    std::vector<raft::Message> messages;
  };

  // Makes a group wait for the next flush, after which everything now in the WAL is durable.
  void add(const Waiting& waiting) { next_.groups.push_back(waiting); }
  // Like add() above, and also takes over the messages in `after`, which may only be sent once the
  // flush is complete.
  void add(Waiting waiting, std::vector<raft::Message>& after) {
    waiting.messages = after.size();
    add(waiting);
    std::move(after.begin(), after.end(), std::back_inserter(next_.messages));
    after.clear();
  }
  // Records the start of a flush, which covers all groups that are waiting now.
  // REQUIRES: no flush is in progress, and clear() was called after the previous flush.
  void begin(Instant now) {
    began_ = now;
    std::swap(covered_, next_);
  }
  void end() { began_.reset(); }
  // Clears the groups and messages of the completed flush, but keeps their memory for reuse.
  void clear() {
    covered_.groups.clear();
    covered_.messages.clear();
  }

  [[nodiscard]] const Flush& covered() const { return covered_; }
  [[nodiscard]] bool is_under_way() const { return began_.has_value(); }
  // How long the flush in progress has taken; zero if there is none.
  [[nodiscard]] Duration age(Instant now) const { return now - began_.value_or(now); }
  // True if a group waits for the next flush.
  [[nodiscard]] bool is_wanted() const { return !next_.groups.empty(); }
  [[nodiscard]] bool is_worth_waiting_for(Instant now) const {
    return began_.has_value() && now - *began_ < kWorthWaiting;
  }
  // True if a hung flush blocks a group that the caller cares about. A flush counts as hung after
  // kHangs. The predicate `matters` selects the relevant groups among those waiting for the disk.
  template <class Matters>
  [[nodiscard]] bool hangs(Instant now, const Matters& matters) const {
    return began_.has_value() && now - *began_ >= kHangs &&
           (std::ranges::any_of(covered_.groups, matters) ||
            std::ranges::any_of(next_.groups, matters));
  }

 private:
  Flush next_;
  Flush covered_;
  std::optional<Instant> began_;  // start of the flush in progress
};

// FlushTimes: how long the recent flushes of the log took. The caller passes in the time.

class FlushTimes {
 public:
  static constexpr size_t kSamples = 15;
  // Samples older than this are not used, because the disk's speed may have changed since.
  static constexpr Duration kWindow = Duration::seconds(15);

  void add(Duration took, Instant now) {
    samples_[next_] = {took, now};
    next_ = (next_ + 1) % kSamples;
  }
  // Returns the median duration of the last kSamples flushes, so that a few stalls do not count.
  // Returns zero if there were fewer flushes than that within kWindow.
  [[nodiscard]] Duration typical(Instant now) const {
    if (samples_[next_].at == Instant::never() || now - samples_[next_].at > kWindow) {
      return {};
    }
    std::array<Sample, kSamples> sorted = samples_;
    std::ranges::nth_element(sorted, sorted.begin() + kSamples / 2, {}, &Sample::took);
    return std::max(sorted[kSamples / 2].took, Duration::micros(1));
  }

 private:
  struct Sample {
    Duration took;
    Instant at = Instant::never();
  };

  std::array<Sample, kSamples> samples_;
  size_t next_ = 0;  // the index of the oldest sample, which add() overwrites next
};

// Listeners: the parts of the program that are notified when a group has applied entries, when its
// role changes, and when the node learns the size of its cluster.
//
// The first two kinds of event are collected during an iteration of the event loop and reported at
// its end. So a listener never runs in the middle of a group's work, and the commands that it
// submits are proposed in the next iteration.

class Listeners {
 public:
  void add(state::AppliedListener& listener) { listeners_.push_back(&listener); }
  void remove(state::AppliedListener& listener) { std::erase(listeners_, &listener); }
  // Sets the function that is called, at the end of an iteration of the event loop, for each group
  // whose role, leader or configuration has changed. Changes are queued until an observer is set.
  void set_observer(UniqueFunction<void(GroupId)> observer) { observer_ = std::move(observer); }
  // A node that starts with an empty data directory learns from its peers how many groups and
  // partitions the cluster has. This registers a function to be called then. The functions are
  // called in the order of registration. To unregister, pass the same `owner` to forget_size().
  void on_size(const void* owner, UniqueFunction<void()> changed) {
    size_listeners_.emplace_back(owner, std::move(changed));
  }
  void forget_size(const void* owner) {
    std::erase_if(size_listeners_, [owner](const auto& each) { return each.first == owner; });
  }

  void note_applied(GroupId id) {
    if (!listeners_.empty()) {
      applied_.push_back(id);
    }
  }
  void note_changed(GroupId id) { changed_.push_back(id); }

  // Notifies the listeners of the collected events. `is_occupied(id)` tells whether a group is in
  // the middle of applying a long command. Listeners cannot read the state of such a group, so its
  // notification is postponed to a later call.
  template <class IsOccupied>
  void notify(const IsOccupied& is_occupied) {
    reported_.clear();
    reported_.swap(applied_);
    for (const GroupId id : reported_) {
      if (is_occupied(id)) {
        applied_.push_back(id);
        continue;
      }
      // Iterate by index, because a listener may add or remove listeners.
      for (size_t at = 0; at < listeners_.size(); ++at) {
        listeners_[at]->on_applied(id);
      }
    }
    if (!changed_.empty() && observer_) {
      for (const GroupId id : std::exchange(changed_, {})) {
        observer_(id);
      }
    }
  }
  void notify_of_size() {
    for (auto& [owner, changed] : size_listeners_) {
      changed();
    }
  }

 private:
  std::vector<state::AppliedListener*> listeners_;
  std::vector<GroupId> applied_;
  std::vector<GroupId> reported_;  // swapped with applied_, to avoid allocations
  UniqueFunction<void(GroupId)> observer_;
  std::vector<GroupId> changed_;
  std::vector<std::pair<const void*, UniqueFunction<void()>>> size_listeners_;
};

// Rounds: decides when the groups of a node propose their waiting commands.
//
// A replication round costs the same syncs, frames and wake-ups whether it carries one command or a
// thousand. If rounds are short, it pays to batch the commands that arrive during a round: all
// groups of the node wait for its end, so that their next entries share one frame and one sync on
// every node. If rounds are long (a distant replica, a slow disk), waiting would cost more than it
// saves, so rounds overlap.
//
//   turn n      groups 1, 2, 5 propose      the round begins, with three members
//   ...         commands for 2 and 7        wait
//   turn n + k  1, 2, 5 have applied        the round ends
//   turn next   2, 7 propose                the next one
//
// A group without a quorum never applies its entry, and so would never end the round. After
// kWorthWaiting the other groups continue without it.
//
// The class is pure: the caller passes in the time.
class Rounds {
 public:
  // The longest time that proposals wait for the current replication round to end. If rounds
  // usually take longer than this, proposals do not wait at all. The value is a few times the
  // duration of a round within one data center.
  static constexpr Duration kWorthWaiting = Duration::millis(1);

  // Called at the start of each iteration of the event loop. From then on, no further group can
  // join a round that began in the previous iteration.
  void begin_turn(Instant now) {
    now_ = now;
    gathering_ = false;
    just_ended_ = false;
  }
  // Returns true if groups should hold back their proposals in this iteration of the event loop,
  // because a round is in progress. If a round has just ended, they wait for the next iteration, so
  // that all groups can start the next round together.
  [[nodiscard]] bool holds() const {
    return usual_ < kWorthWaiting && (just_ended_ || (!gathering_ && under_way(now_)));
  }
  // Returns true if groups should delay their proposals in the next iteration of the event loop,
  // because a replication round is in progress and is expected to end soon.
  [[nodiscard]] bool will_hold(Instant now) const {
    return usual_ < kWorthWaiting && under_way(now);
  }

  // Adds a group that proposes an entry to the replication round. Returns the round's number, which
  // the group must later pass to leave(). A round can be joined only in the iteration of the event
  // loop in which it began. While an older round is in progress, the group joins nothing and the
  // result is zero.
  [[nodiscard]] uint64_t join() {
    if (!gathering_ && under_way(now_)) {
      return 0;
    }
    if (!gathering_) {
      if (members_ > 0) {
        took(now_ - began_);  // the previous round timed out
      }
      gathering_ = true;
      members_ = 0;
      began_ = now_;
      ++number_;
    }
    ++members_;
    return number_;
  }
  // Called when a group that joined the round `number` has applied its entry, or never will. The
  // round ends when its last group leaves.
  void leave(uint64_t number) {
    if (number == number_ && members_ > 0 && --members_ == 0) {
      took(now_ - began_);
      gathering_ = false;
      just_ended_ = true;
    }
  }

 private:
  [[nodiscard]] bool under_way(Instant now) const {
    return members_ > 0 && now - began_ < kWorthWaiting;
  }
  void took(Duration duration) {
    usual_ = (usual_ * 7 + std::min(duration, kWorthWaiting * 4)) / 8;
  }

  uint64_t number_ = 0;
  size_t members_ = 0;  // groups that have not left the round
  // True if the round began in this iteration of the event loop, so that groups may still join it.
  bool gathering_ = false;
  bool just_ended_ = false;  // a round ended in this iteration
  Instant now_;
  Instant began_;
  Duration usual_;  // moving average of the duration of rounds
};

class Group;

class Turns {
 public:
  class Owner {
   public:
    // Runs one iteration of the node's work. The event loop calls it after schedule(), once it has
    // read the available input.
    virtual void turn() = 0;
    // Sends the queued messages to the other nodes, and starts a WAL flush. Returns true if there
    // was anything to send or to write.
    virtual bool send_and_flush() = 0;

   protected:
    ~Owner() = default;
  };
  struct Parts {
    Owner& owner;
    Ticks& ticks;
    Listeners& listeners;
    const Flushes& flushes;
    const Status& failure;  // the node's fatal disk error; no group runs once it is set
  };

  Turns(Context& context, const Parts& parts) : context_(context), parts_(parts) {}
  ~Turns();
  Turns(const Turns&) = delete;
  Turns& operator=(const Turns&) = delete;

  // Asks the event loop to call Owner::turn(), unless that is already scheduled.
  void schedule();
  // Schedules a call of the group's work() in the next advance().
  void mark_dirty(Group& group);
  // Like mark_dirty(), for a group that was restored from a snapshot. Also notifies the listeners.
  void note_restored(Group& group);
  // Drops all pointers to the group. Must be called when a group is destroyed.
  void forget(Group& group);
  // Calls work() and apply_committed() of all groups that mark_dirty() has scheduled. If there are
  // many (`crowded`), they are processed in blocks that fit into the CPU caches.
  void advance(bool crowded);

  // Returns true if the group should hold back its proposals until the current WAL flush or
  // replication round ends, to collect a larger batch. The group is then marked dirty again when
  // the wait is over.
  [[nodiscard]] bool hold(Group& group);
  // Reschedules the groups that hold() has delayed, if the flush or replication round no longer
  // holds them back. Called after each event loop iteration, flush and heartbeat interval.
  void release_held();
  [[nodiscard]] Rounds& rounds() { return rounds_; }

  // True if the groups with pending work, plus `more` additional groups, are too many to fit into
  // the CPU caches.
  [[nodiscard]] bool is_crowded(size_t more = 0) const {
    return dirty_.size() + more >= context_.options.crowd;
  }

 private:
  void work(size_t begin, size_t end);
  void apply_committed();
  void go_on();

  Context& context_;
  const Parts parts_;
  std::vector<Group*> dirty_;  // the groups whose work() the next advance() calls
  // The groups that advance(), apply_committed() and go_on() are iterating over. An element becomes
  // null if its group is destroyed meanwhile.
  std::vector<Group*> turning_;
  std::vector<Group*> settling_;
  std::vector<Group*> again_;
  std::vector<Group*> held_;  // groups whose proposals wait for a flush or replication round
  Rounds rounds_;
  bool is_scheduled_ = false;
  bool crowded_ = false;  // advance() is working in blocks
  env::TimerId hold_timer_ = env::TimerId::kNone;
  ObjectLifetime lifetime_;
};

// A group's handle to the node's scheduler (Turns). The components of a group use it to schedule
// work without depending on the Group class.
class GroupTurn {
 public:
  GroupTurn(Turns& turns, Group& group) : turns_(turns), group_(group) {}
  void mark_dirty() { turns_.mark_dirty(group_); }
  [[nodiscard]] bool hold() { return turns_.hold(group_); }
  [[nodiscard]] Rounds& rounds() { return turns_.rounds(); }

 private:
  Turns& turns_;
  Group& group_;
};

}  // namespace quorate::node
