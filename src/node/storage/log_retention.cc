// SPDX-License-Identifier: Apache-2.0
#include "node/storage/log_retention.h"

#include <algorithm>
#include <utility>

namespace quorate::node {
namespace {

// A running archiver reads new entries at once, but reports its position only every few seconds. So
// even entries that must be dropped stay for a grace period, unless the log grows quickly. A node
// whose disk is nearly full would otherwise drop them right after they were written.
constexpr Duration kGracePeriod = Duration::seconds(3);
constexpr uint64_t kGracePeriodGrowthMax = 1024 * 1024;

}  // namespace

void LogRetention::release(GroupId group, Index index, Term term) {
  RetainedLog& retained = groups_[group];
  retained.compaction_points.push_back({index, term, now_, wal_.stats().bytes});
  retained.bytes = wal_.bytes_through(group, index);
  compact_unneeded(group);
}

std::vector<GroupId> LogRetention::set_readers(Readers readers, uint64_t bytes_max, Instant now) {
  now_ = now;
  readers_ = std::move(readers);
  for (auto at = groups_.begin(); at != groups_.end();) {
    compact_unneeded((at++)->first);  // advance first, because the call may erase this element
  }
  while (retained_bytes() > bytes_max) {
    const auto by_bytes = [](const auto& each) { return each.second.bytes; };
    const GroupId largest = std::ranges::max_element(groups_, {}, by_bytes)->first;
    if (is_in_grace_period(groups_.at(largest).compaction_points.front())) {
      break;
    }
    compact_oldest(largest);
    compact_unneeded(largest);
  }
  return std::exchange(groups_with_unread_dropped_, {});
}

bool LogRetention::is_in_grace_period(const LogPoint& point) const {
  return now_ < point.released_at + kGracePeriod &&
         wal_.stats().bytes < point.wal_bytes_at_release + kGracePeriodGrowthMax;
}

// Returns true if a log reader (a backup or an archiver) still needs an entry up to `point`. After
// the grace period, a reader whose next entry is already compacted is ignored, because it cannot
// continue past the gap. Without this rule, an abandoned archiver would make the log grow to its
// limit again and again.
bool LogRetention::is_needed(GroupId group, const LogPoint& point) const {
  if (!readers_.has_value()) {
    return true;
  }
  const auto [begin, end] = readers_->equal_range(group);
  return std::any_of(begin, end, [&](const auto& reader) {
    return reader.second < point.index &&
           (wal_.compacted(group) <= reader.second || is_in_grace_period(point));
  });
}

// Compacts the log entries that no backup or archiver needs. There is one exception. To free an old
// segment, the WAL copies the live entries out of it. If a read error prevents that, bytes_of()
// returns UINT64_MAX. All retained entries are then compacted, even those that are still needed.
void LogRetention::compact_unneeded(GroupId group) {
  while (groups_.contains(group) && (wal_.bytes_of(group) == UINT64_MAX ||
                                     !is_needed(group, groups_[group].compaction_points.front()))) {
    compact_oldest(group);
  }
}

void LogRetention::compact_oldest(GroupId group) {
  RetainedLog& retained = groups_.at(group);
  // One compaction is enough for all points that nobody needs.
  while (retained.compaction_points.size() > 1 &&
         !is_needed(group, retained.compaction_points[1])) {
    retained.compaction_points.pop_front();
  }
  const LogPoint point = retained.compaction_points.front();
  if (readers_.has_value() && is_needed(group, point)) {
    groups_with_unread_dropped_.push_back(group);
  }
  wal_.compact(group, point.index, point.term);
  retained.compaction_points.pop_front();
  if (retained.compaction_points.empty()) {
    groups_.erase(group);
  } else {
    retained.bytes = wal_.bytes_through(group, retained.compaction_points.back().index);
  }
}

uint64_t LogRetention::retained_bytes() const {
  uint64_t bytes = 0;
  for (const auto& [group, retained] : groups_) {
    bytes += retained.bytes;
  }
  return bytes;
}

uint64_t LogRetention::live_bytes_of(GroupId group) const {
  const uint64_t bytes = wal_.bytes_of(group);
  const auto found = groups_.find(group);
  if (found == groups_.end() || bytes == UINT64_MAX) {
    return bytes;
  }
  return bytes - std::min(bytes, found->second.bytes);
}

void LogRetention::forget(GroupId group) { groups_.erase(group); }

}  // namespace quorate::node
