// SPDX-License-Identifier: Apache-2.0
// LogRetention: keeps log entries on disk after a snapshot has replaced them, until the backups and
// archivers that still need them have read them.
//
// Raft treats the retained entries as compacted, and never sees them again. Only their removal from
// the WAL on disk is postponed. Compacting the WAL requires the term of the last removed entry, so
// it always stops at the index of a snapshot, whose term is known. Such an index is a "point":
//
//   | compacted |   retained for readers   | needed by Raft |
//                       ^ point            ^ point: the newest snapshot
#pragma once

#include <cstdint>
#include <deque>
#include <map>
#include <optional>
#include <vector>

#include "base/ids.h"
#include "wal/wal.h"

namespace quorate::node {

class LogRetention {
 public:
  // For each group, the index up to which each of its readers has read the log.
  using Readers = std::multimap<GroupId, Index>;

  // If `awaits_readers` is true, no entry is compacted until set_readers() has said which entries
  // the backups and archivers need.
  LogRetention(wal::Wal& wal, bool awaits_readers)
      : wal_(wal), readers_(awaits_readers ? std::nullopt : std::optional(Readers())) {}

  // Called when a durable snapshot covers the log through `index`. Removes those entries from the
  // WAL as soon as no backup or archiver needs them. REQUIRES: the log has an entry at `index`, and
  // its term is `term`.
  void release(GroupId group, Index index, Term term);
  // Must be called when the group's log was removed, or replaced by a snapshot from its leader.
  void forget(GroupId group);
  // Sets the positions of the log readers, and compacts the entries that none of them needs. If
  // more than `bytes_max` bytes are still retained, it also drops the oldest entries of the groups
  // that retain the most, after a short grace period. Returns the groups in which unread entries
  // were dropped since the last call.
  [[nodiscard]] std::vector<GroupId> set_readers(Readers readers, uint64_t bytes_max, Instant now);

  [[nodiscard]] uint64_t retained_bytes() const;
  // Like Wal::bytes_of(), but does not count entries that are kept only for backups and archivers.
  [[nodiscard]] uint64_t live_bytes_of(GroupId group) const;

 private:
  struct LogPoint {
    Index index;
    Term term;
    Instant released_at;
    uint64_t wal_bytes_at_release = 0;
  };
  struct RetainedLog {
    std::deque<LogPoint> compaction_points;
    uint64_t bytes = 0;
  };

  [[nodiscard]] bool is_in_grace_period(const LogPoint& point) const;
  [[nodiscard]] bool is_needed(GroupId group, const LogPoint& point) const;
  void compact_unneeded(GroupId group);
  void compact_oldest(GroupId group);

  wal::Wal& wal_;
  Instant now_;                            // as of the last call of set_readers()
  std::optional<Readers> readers_;         // empty until the readers are known
  std::map<GroupId, RetainedLog> groups_;  // only the groups whose compaction is postponed
  std::vector<GroupId> groups_with_unread_dropped_;
};

}  // namespace quorate::node
