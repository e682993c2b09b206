// SPDX-License-Identifier: Apache-2.0
// FlushWaitQueue: the groups and messages that wait until the log is durable.
//
//   add() --> waits for the next flush --> begin() --> current_waiters()
//         --> the disk --> end(), clear()
//
// One flush runs at a time. It covers only what was added before it began, because later entries
// are not part of its write. The class is pure: the caller passes in the time.
#pragma once

#include <algorithm>
#include <array>
#include <cstdint>
#include <iterator>
#include <optional>
#include <utility>
#include <vector>

#include "base/assert.h"
#include "base/ids.h"
#include "base/time.h"
#include "raft/message.h"
#include "raft/node.h"
#include "raft/ready.h"

namespace quorate::node {

class FlushWaitQueue {
 public:
  // The bounds of the time for which proposals wait for the current flush to end, to form a larger
  // batch (group commit). See set_typical_flush_time().
  static constexpr Duration kBatchingDelayMin = Duration::millis(1);
  static constexpr Duration kBatchingDelayMax = Duration::millis(100);
  // A disk that has not finished a flush after this time counts as hung.
  static constexpr Duration kHungFlushTimeout = Duration::seconds(1);

  struct WaitingGroup {
    GroupId group;
    uint64_t replica_serial = 0;  // identifies the replica, in case it is replaced during the flush
    raft::PersistPoint point = {};
    NodeId leader = {};  // the node that gets `ack` after the flush; zero if there is none
    raft::AppendAck ack = {};
    size_t message_count = 0;  // the number of its messages in FlushWaiters::messages
  };
  struct FlushWaiters {
    std::vector<WaitingGroup> groups;
    std::vector<raft::Message> messages;
  };

  // Makes a group wait for the next flush, after which everything now in the WAL is durable.
  void add(const WaitingGroup& waiting);
  // Like add() above, and also takes over the messages in `after_persist`, which may only be sent
  // once the flush is complete.
  void add(WaitingGroup waiting, std::vector<raft::Message>& after_persist);
  // Records the start of a flush, which covers all groups that are waiting now.
  // REQUIRES: no flush is in progress, and clear() was called after the previous flush.
  void begin(Instant now);
  void end() {
    ASSERT(is_in_progress());
    started_at_.reset();
  }
  // Lets proposals wait for a flush only until it has taken twice this time. A stalled disk then
  // does not block writes, because the followers can commit an entry without the leader's disk.
  void set_typical_flush_time(Duration time) {
    batching_delay_ = std::clamp(time * 2, kBatchingDelayMin, kBatchingDelayMax);
  }
  // Clears the groups and messages of the completed flush, but keeps their memory for reuse.
  void clear();

  [[nodiscard]] const FlushWaiters& current_waiters() const { return current_waiters_; }
  [[nodiscard]] bool is_in_progress() const { return started_at_.has_value(); }
  // How long the flush in progress has taken; zero if there is none.
  [[nodiscard]] Duration age(Instant now) const { return now - started_at_.value_or(now); }
  // True if a group waits for the next flush.
  [[nodiscard]] bool has_waiters() const { return !next_waiters_.groups.empty(); }
  // How much longer proposals should wait for the flush in progress; zero if there is none.
  [[nodiscard]] Duration batching_delay_left(Instant now) const {
    if (!is_in_progress()) {
      return {};
    }
    return std::max(batching_delay_ - age(now), Duration());
  }
  [[nodiscard]] bool is_worth_waiting_for(Instant now) const {
    return batching_delay_left(now) > Duration();
  }
  // True if a hung flush blocks a group that the caller cares about. A flush counts as hung after
  // kHungFlushTimeout. The predicate `is_relevant` selects the relevant groups among those waiting
  // for the disk.
  template <class IsRelevant>
  [[nodiscard]] bool is_hung_for(Instant now, const IsRelevant& is_relevant) const {
    return started_at_.has_value() && now - *started_at_ >= kHungFlushTimeout &&
           (std::ranges::any_of(current_waiters_.groups, is_relevant) ||
            std::ranges::any_of(next_waiters_.groups, is_relevant));
  }

 private:
  FlushWaiters next_waiters_;
  FlushWaiters current_waiters_;
  std::optional<Instant> started_at_;  // start of the flush in progress
  Duration batching_delay_ = kBatchingDelayMax;
};

// FlushLatencies: how long the recent flushes of the log took. The caller passes in the time.

class FlushLatencies {
 public:
  static constexpr size_t kSamples = 15;
  // Samples older than this are not used, because the disk's speed may have changed since.
  static constexpr Duration kWindow = Duration::seconds(15);

  void add(Duration elapsed, Instant now) {
    samples_[next_] = {elapsed, now};
    next_ = (next_ + 1) % kSamples;
  }
  // Returns the median duration of the last kSamples flushes, so that a few stalls do not count.
  // Returns zero if there were fewer flushes than that within kWindow.
  [[nodiscard]] Duration median(Instant now) const;

 private:
  struct LatencySample {
    Duration elapsed;
    Instant at = Instant::never();
  };

  std::array<LatencySample, kSamples> samples_;
  size_t next_ = 0;  // the index of the oldest sample, which add() overwrites next
};

}  // namespace quorate::node
