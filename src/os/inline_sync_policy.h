// SPDX-License-Identifier: Apache-2.0
// InlineSyncPolicy: decides whether a sync may block the loop.
//
// An asynchronous sync (io_uring) wakes a kernel worker and then the loop. These two wake-ups cost
// CPU, and on a virtual machine a third of the time of a fast sync. A blocking sync avoids them,
// but stalls everything else. So a sync blocks only if it is expected to be short: the batch is
// small, and the disk's recent syncs were fast. Fast syncs raise a score. An occasional slow sync,
// as on a shared disk, lowers it a little. A stall ends blocking syncs for hundreds of times as
// long as it lasted, so a disk that stalls again and again blocks the loop only once.
//
// The class does no I/O and reads no clock: the caller passes the measured durations.
#pragma once

#include <algorithm>
#include <cstddef>
#include <cstdint>

#include "base/time.h"

namespace quorate::os {

class InlineSyncPolicy {
 public:
  // A batch up to this size counts as small: its sync time hardly depends on its size.
  static constexpr size_t kSmallBytesMax = 32 * 1024;
  // The longest sync that counts as fast. In this time, the event loop could handle a few hundred
  // requests.
  static constexpr Duration kFastSyncTimeMax = Duration::micros(400);
  // A sync that takes at least this long is a stall. Normal queueing behind other syncs takes less.
  static constexpr Duration kStallMin = Duration::millis(2);
  // After a stall, one sync for each microsecond of it must not block, but at most this many.
  static constexpr int64_t kSyncsAfterStallMax = 1'000'000;
  // A sync may block the loop only if the disk's score is at least this. Each fast sync adds one
  // point, so this many fast syncs are needed after startup.
  static constexpr int kInlineScoreMin = 32;
  // The upper limit of the disk's score (see kInlineScoreMin), so that a long series of fast syncs
  // cannot outweigh recent slow ones.
  static constexpr int kDiskScoreMax = 64;
  // A sync that takes longer than kFastSyncTimeMax subtracts this many points from the disk's
  // score.
  static constexpr int kSlowSyncPenalty = 8;

  [[nodiscard]] static constexpr bool is_small_batch(size_t batch_bytes) {
    return batch_bytes <= kSmallBytesMax;
  }
  [[nodiscard]] bool may_block(size_t batch_bytes) const {
    return async_syncs_left_ == 0 && score_ >= kInlineScoreMin && is_small_batch(batch_bytes);
  }
  // Updates the disk's score with the sync time of a small batch. Large batches must not be
  // reported, because they are slow even on a fast disk.
  void record_sync_time(Duration duration) {
    if (duration >= kStallMin) {
      async_syncs_left_ = std::clamp(duration.micros(), async_syncs_left_, kSyncsAfterStallMax);
    } else {
      async_syncs_left_ = std::max<int64_t>(async_syncs_left_ - 1, 0);
      score_ = std::clamp(score_ + (duration > kFastSyncTimeMax ? -kSlowSyncPenalty : 1), 0,
                          kDiskScoreMax);
    }
  }

 private:
  int score_ = 0;
  int64_t async_syncs_left_ = 0;
};

}  // namespace quorate::os
