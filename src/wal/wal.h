// SPDX-License-Identifier: Apache-2.0
// Wal: the write-ahead log that all Raft groups of a node share. All appends of one event loop
// iteration take a single write and a single sync (group commit).
//
// append() collects records. flush() writes and syncs everything collected, and calls back when it
// is durable. Flushes complete in order. read() returns appended records, durable or not.
// docs/formats/wal.md describes the format and how recovery handles each kind of damage.
//
// Invariants:
//   1. after recovery, a group's log is what was durable at the crash, plus at most a prefix of
//      what was being written; a record is never invented, reordered or altered.
//   2. a synced record that is damaged is never dropped silently. It is reported as an unreadable
//      entry (a "hole"), or as a possible loss at the end of the group's log (`tail_suspect`).
//   3. a segment is freed only when no group needs a record of it.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "base/bytes.h"
#include "base/function.h"
#include "base/ids.h"
#include "base/status.h"
#include "base/time.h"
#include "env/clock.h"
#include "env/disk.h"
#include "env/timer.h"

namespace quorate::wal {

// One log entry. The WAL only interprets its index and term; `kind` and `payload` are opaque.
struct Record {
  Index index;
  Term term;
  uint8_t kind = 0;
  Stamp timestamp;
  Buffer payload;
};

struct StoredHardState {
  Term term;
  NodeId vote;
  Index commit;
  bool operator==(const StoredHardState&) const = default;
};

struct TermRun {
  Index first;
  Term term;
};

struct LogHole {
  Index first;
  Index last;
};

// The state of one group's log after recovery.
struct RecoveredGroup {
  GroupId group;
  StoredHardState state;
  Index compacted;  // entries through here were dropped in favour of a snapshot
  Term compacted_term;
  Index last;                     // == compacted if the log is empty
  std::vector<TermRun> terms;     // the first index of each term, starting at `compacted`
  std::vector<Record> preloaded;  // records of kinds in Options::preloaded_kinds, in order
  std::vector<LogHole> holes;
  // True if entries that were durable may be missing at the end of the log.
  bool tail_suspect = false;
};

enum class SyncPolicy : uint8_t { kAlways, kInterval, kNever };

struct Options {
  std::string directory = "wal";
  uint64_t segment_bytes = 64ull * 1024 * 1024;
  // The number of preallocated segment files to keep ready. Overwriting a file is faster than
  // growing it.
  size_t spare_segments = 2;
  SyncPolicy sync = SyncPolicy::kAlways;
  Duration sync_interval = Duration::millis(100);
  // Entries of these kinds are returned with their payloads by open(), in
  // RecoveredGroup::preloaded. The node uses this for membership changes.
  std::vector<uint8_t> preloaded_kinds;
  // An entry that is at least this many segments old is copied into the newest segment, so that the
  // old segment can be freed.
  size_t rewrite_after_segments = 8;
  // Each batch, and each append of a group within a batch, costs memory and time in recovery,
  // however small it is. If the log has this many of them, or more in proportion to the size of its
  // entries, the entries of all older segments are copied too, which merges them.
  uint64_t fragments_max = 500'000;
  // Must return true if no other node has the group's entries. After a read error, the log normally
  // marks entries as lost, so that they are fetched from a peer. If there is no peer, it leaves
  // them unmarked, because a later read may still succeed. During recovery, `found` describes the
  // group; afterwards it is null.
  std::function<bool(GroupId, const RecoveredGroup* found)> is_sole_replica;
  // Called during recovery, before each segment is read. May be empty.
  std::function<void(size_t done, size_t segments)> on_progress;
  // Called each time that a write is postponed for lack of a file descriptor. May be empty.
  std::function<void(const Status& status)> on_postponed;
};

struct Stats {
  uint64_t flushes = 0;
  uint64_t syncs = 0;
  uint64_t records = 0;
  uint64_t bytes = 0;
  uint64_t segments = 0;
  uint64_t rewritten_bytes = 0;
  // The total time that the disk took for the asynchronous syncs (env::File::last_sync_time()).
  Duration sync_time;
};

class Wal {
 public:
  using FlushDone = UniqueFunction<void(Status)>;
  struct OpenResult {
    std::unique_ptr<Wal> wal;
    std::vector<RecoveredGroup> groups;
    std::vector<std::string> messages;  // one sentence per anomaly that recovery found
    size_t corruption_count = 0;        // how many notes report damage rather than a crash
    // True if a synced batch was completely unreadable. It may have held the only records of a
    // group, which is then missing from `groups`. This node may have forgotten its votes and
    // acknowledged entries in such a group, so a new replica of it must not vote until it has
    // caught up.
    bool may_have_lost_groups = false;
  };

  // Recovers the log from its segments. Blocks. Damage to the logs of individual groups is reported
  // in the result. Returns kCorrupted only if recovery cannot tell which groups are affected.
  // Returns kUnavailable, and changes no file, if data that only this node has cannot be read.
  [[nodiscard]] static Result<OpenResult> open(env::Disk& disk, env::Clock& clock,
                                               env::Timer& timer, const Options& options);
  virtual ~Wal() = default;

  // Adds the hard state (unless null) and the records to the open batch. The records must have
  // consecutive indexes, starting at most at the group's last index + 1. If the log already has the
  // first index, that entry and all later ones are replaced, unless the records only restore
  // unreadable entries (a hole).
  virtual void append(GroupId group, const StoredHardState* state,
                      std::span<const Record> records) = 0;
  // Prefetches the memory that append() will use.
  virtual void prefetch(GroupId group) const = 0;
  // Allows the entries through `index` to be dropped, because a durable snapshot covers them. A
  // snapshot from the leader may lie beyond the end of the log, or have a different term than the
  // entry at `index`. In that case the log is emptied, and continues after `index`.
  virtual void compact(GroupId group, Index index, Term term) = 0;
  virtual void remove_group(GroupId group) = 0;
  // Clears the group's `tail_suspect` flag, which means that entries may be missing at the end of
  // its log. Call this once a leader has brought the replica up to date. Until then, the flag
  // survives restarts. Does nothing if the flag is not set.
  virtual void clear_tail_suspect(GroupId group) = 0;
  // True if something was appended since the last flush.
  [[nodiscard]] virtual bool dirty() const = 0;
  // Writes everything appended so far, syncs it as the policy demands, and calls `done`. After a
  // failure all later flushes fail too, because the contents of the disk are unknown until a
  // restart. A lack of file descriptors is not a failure: the flush waits until one is free.
  virtual void flush(FlushDone done) = 0;

  // Reads the entries from `first` through `last`: as many as fit in `bytes_max`, but at least one.
  // The call blocks, and stops early on a slow disk to limit the delay. Fails with kNotFound if
  // `first` is compacted. Fails with kCorrupted if an entry is known to be unreadable (a hole); an
  // entry with a bad checksum becomes a hole. Fails with kUnavailable after a read error on data
  // that only this node has.
  [[nodiscard]] virtual Result<std::vector<Record>> read(GroupId group, Index first, Index last,
                                                         size_t bytes_max) = 0;
  // Deletes surplus preallocated segment files. Called when the disk is full.
  virtual void remove_excess_spares() = 0;
  // Returns how many bytes of the log cannot be freed because of this group. Returns UINT64_MAX if
  // a read error prevents one of its entries from being copied out of an old segment; the group
  // must then take a snapshot to free that segment.
  [[nodiscard]] virtual uint64_t bytes_of(GroupId group) const = 0;
  // Returns the size of the group's entries through `index`, accurate to within one batch.
  [[nodiscard]] virtual uint64_t bytes_through(GroupId group, Index index) const = 0;
  // Returns the group's last compacted index. Only later entries can still be read.
  [[nodiscard]] virtual Index compacted(GroupId group) const = 0;
  [[nodiscard]] virtual Stats stats() const = 0;
};

}  // namespace quorate::wal
