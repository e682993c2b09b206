// SPDX-License-Identifier: Apache-2.0
// FlushWaitQueue: the groups and messages that wait until the log is durable.
//
//   add() --> waits for the next flush --> begin() --> covered() --> the disk --> end(), clear()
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
  // The longest time that proposals wait for the current flush to end, to form a larger batch
  // (group commit). The wait is limited so that a slow disk on the leader does not block writes: a
  // majority of followers can make an entry durable without the leader's disk.
  static constexpr Duration kWorthWaiting = Duration::millis(100);
  // A disk that has not finished a flush after this time counts as hung.
  static constexpr Duration kHangs = Duration::seconds(1);

  struct WaitingGroup {
    GroupId group;
    uint64_t birth = 0;  // identifies the replica, in case it is replaced during the flush
    raft::PersistPoint point = {};
    NodeId leader = {};  // the node that gets `answer` after the flush; zero if there is none
    raft::AppendAck answer = {};
    size_t messages = 0;  // the number of its messages in FlushWaiters::messages
  };
  struct FlushWaiters {
    std::vector<WaitingGroup> groups;
    std::vector<raft::Message> messages;
  };

  // Makes a group wait for the next flush, after which everything now in the WAL is durable.
  void add(const WaitingGroup& waiting);
  // Like add() above, and also takes over the messages in `after`, which may only be sent once the
  // flush is complete.
  void add(WaitingGroup waiting, std::vector<raft::Message>& after);
  // Records the start of a flush, which covers all groups that are waiting now.
  // REQUIRES: no flush is in progress, and clear() was called after the previous flush.
  void begin(Instant now);
  void end() {
    ASSERT(is_under_way());
    began_.reset();
  }
  // Clears the groups and messages of the completed flush, but keeps their memory for reuse.
  void clear();

  [[nodiscard]] const FlushWaiters& covered() const { return covered_; }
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
  FlushWaiters next_;
  FlushWaiters covered_;
  std::optional<Instant> began_;  // start of the flush in progress
};

// FlushLatencies: how long the recent flushes of the log took. The caller passes in the time.

class FlushLatencies {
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
  [[nodiscard]] Duration typical(Instant now) const;

 private:
  struct LatencySample {
    Duration took;
    Instant at = Instant::never();
  };

  std::array<LatencySample, kSamples> samples_;
  size_t next_ = 0;  // the index of the oldest sample, which add() overwrites next
};

}  // namespace quorate::node
