// SPDX-License-Identifier: Apache-2.0
// Recovery: restores the logs of the Raft groups from the WAL's segment files, and detects damage.
//
// There are two passes. The first finds the highest batch number that any header reports as
// durable, and the oldest segment that is still needed. The second replays the batches in order:
//   - An intact batch is applied.
//   - A damaged batch that was synced is applied without its damaged entries, which become holes.
//     If the batch's list of entries (its directory) is lost too, every group that may have had
//     entries in the batch is marked as possibly incomplete (tail_suspect()).
//   - A damaged batch that is not known to be synced counts as a torn, unacknowledged write, and
//     the log ends before it. Exception: if each damaged payload is off by a single bit, the cause
//     is bit rot after a complete write, and the batch is treated as synced.
#pragma once

#include <map>
#include <string>
#include <vector>

#include "env/disk.h"
#include "wal/format.h"
#include "wal/group_log_index.h"
#include "wal/segments.h"
#include "wal/wal.h"

namespace quorate::wal {

struct RebuiltGroup {
  explicit RebuiltGroup(GroupId group) : log(group) {}

  GroupLogIndex log;
  // Distinguishes this group from an earlier, removed group with the same id.
  uint16_t incarnation = 0;
  uint64_t last_batch = 0;               // the last batch with an item of this group
  uint64_t state_batch = 0;              // the batch with its newest state
  uint64_t bounds_batch = 0;             // the batch with its newest compaction point
  std::vector<Index> preloaded_indexes;  // entries whose kind is in Options::preloaded_kinds
  // An item records that the group may have lost its last entries.
  bool marked_tail_suspect = false;
  // All groups share the WAL. True if whole WAL batches were lost after this group's last readable
  // record. Recovery cannot tell whether those batches held more records of this group.
  bool may_have_lost_batches = false;
  // True if a WAL record of this group is known to be lost. The loss no longer counts once a later
  // record gives the group's state and last entry.
  bool has_lost_item = false;
  [[nodiscard]] bool tail_suspect() const {
    return marked_tail_suspect || may_have_lost_batches || has_lost_item;
  }
};

struct RecoveredLog {
  uint64_t log_id = 0;  // the id of the log; 0 if the directory has no log
  uint64_t next_batch = 1;
  // The last batch known to be durable; later ones must be synced again.
  uint64_t durable_batch = 0;
  uint32_t next_segment = 1;
  uint32_t oldest_segment = 1;
  // The segment that the marker file "newest-N" names; 0: no such file.
  uint32_t newest_segment = 0;
  uint64_t first_needed_batch = 0;  // the first batch of segment `oldest_segment`; 0: unknown
  std::vector<Segment> segments;
  // Files to remove: already freed, or after the end of the log.
  std::vector<std::string> obsolete_files;
  std::vector<std::string> spares;
  std::map<GroupId, RebuiltGroup> groups;
  std::vector<std::string> messages;
  size_t corruption_count = 0;
  bool may_have_lost_groups = false;
  bool had_read_error = false;  // there was a read error
  bool was_truncated = false;   // the log was truncated before an incomplete batch
};

[[nodiscard]] Result<RecoveredLog> recover(env::Disk& disk, const Options& options);

}  // namespace quorate::wal
