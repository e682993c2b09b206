// SPDX-License-Identifier: Apache-2.0
// WriteStalls: how long the leaders on this node have held back batches of writes, and why.
// WritePath::prepare_batch() determines the reason. The caller passes in the time.
#pragma once

#include <array>
#include <cstdint>
#include <string_view>

#include "base/time.h"

namespace quorate::node {

enum class WriteStallReason : uint8_t {
  kLeaderChange,
  kApplyBacklog,
  kGroupCommit,
  kSlowFollower,
  kSnapshotBacklog,
  kScriptStart,
  kScript,
  kCacheInvalidation,
  kNone,
};

struct WriteStallName {
  WriteStallReason reason;
  std::string_view label;        // in the metric
  std::string_view description;  // completes the sentence "Writes wait for"
};

inline constexpr auto kWriteStallNames = std::to_array<WriteStallName>({
    {WriteStallReason::kLeaderChange, "leader_change", "a leadership transfer"},
    {WriteStallReason::kApplyBacklog, "apply_backlog", "earlier commands to be applied"},
    {WriteStallReason::kGroupCommit, "group_commit", "the previous disk sync"},
    {WriteStallReason::kSlowFollower, "slow_follower", "a follower to apply its log"},
    {WriteStallReason::kSnapshotBacklog, "snapshot_backlog", "snapshots to catch up with the log"},
    {WriteStallReason::kScriptStart, "script_start", "the requests ahead of a script"},
    {WriteStallReason::kScript, "script", "a running script"},
    {WriteStallReason::kCacheInvalidation, "cache_invalidation", "caches to drop old values"},
});
static_assert(kWriteStallNames.size() == static_cast<size_t>(WriteStallReason::kNone));

class WriteStalls {
 public:
  // Under load, a batch is nearly always waiting for a moment. So a wait counts as slow only once
  // its group has made no progress for this long.
  static constexpr Duration kSlowWaitThreshold = Duration::millis(25);
  // The recent time of slow waits halves at this interval.
  static constexpr Duration kHalfLife = Duration::seconds(2);
  // Writes count as slow while that time is at least this long for one reason.
  static constexpr Duration kSlowTimeMin = Duration::seconds(1);

  // Measures the waits of one group.
  class Stopwatch {
   public:
    explicit Stopwatch(WriteStalls& stalls) : stalls_(stalls) {}

    // Counts the time since the last call for the previous reason, and continues with `reason`.
    // kNone ends the wait.
    void set(WriteStallReason reason, Instant now);
    [[nodiscard]] WriteStallReason reason() const { return reason_; }

   private:
    WriteStalls& stalls_;
    WriteStallReason reason_ = WriteStallReason::kNone;
    Instant waiting_since_;
    Instant counted_until_;
  };

  // The sum over all groups. REQUIRES: `reason` is not kNone.
  [[nodiscard]] Duration total(WriteStallReason reason) const {
    return times_[static_cast<size_t>(reason)].total;
  }
  // Returns the reason with the most slow waiting in the last seconds, or null if writes are not
  // slow.
  [[nodiscard]] const WriteStallName* main_reason(Instant now) const;

 private:
  struct StallDurations {
    void add_slow(Instant begin, Instant end);
    [[nodiscard]] Duration slow_time_at(Instant now) const;

    Duration total;
    Duration slow_time;  // as of slow_time_as_of
    Instant slow_time_as_of;
  };

  std::array<StallDurations, kWriteStallNames.size()> times_;
};

}  // namespace quorate::node
