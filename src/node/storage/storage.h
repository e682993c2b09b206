// SPDX-License-Identifier: Apache-2.0
// Storage: the data directory of a node: its identity, the log and the snapshots of all groups.
//
// Invariant: after fail() the node acknowledges and applies nothing more. After a failed sync the
// kernel may have dropped the unwritten pages, and a later sync would still report success.
#pragma once

#include <cstdint>
#include <memory>
#include <optional>
#include <set>
#include <span>
#include <string>
#include <utility>
#include <vector>

#include "base/ids.h"
#include "base/status.h"
#include "base/time.h"
#include "env/disk.h"
#include "node/runtime/context.h"
#include "node/storage/log_retention.h"
#include "wal/snapshot_store.h"
#include "wal/wal.h"

namespace quorate::node {

// The format level of the previous release. A cluster must have activated it before this release
// runs there, so only the code that applies log entries or reads records handles lower levels.
inline constexpr uint8_t kPreviousReleaseLevel = 5;

// Returns an error that says how to upgrade a cluster whose active `level` is too low.
[[nodiscard]] Status old_level_error(uint8_t level);

// Identity: the cluster and node that own a data directory. It is stored in two small files with
// checksums, because a node cannot start without it and must survive a flipped bit. Loading repairs
// a damaged copy.
//
// A directory becomes "established" when the first log entries of its groups are durable. Until
// then the node has never voted, so an interrupted first start may begin again from scratch.
// Afterwards, the node never creates the initial groups from its startup options again, because
// their replicas may have moved to other nodes.

struct Identity {
  uint64_t cluster_id = 0;
  NodeId node;
  uint32_t groups = 0;
  uint32_t partitions = 0;  // the default keyspace lives in groups 1 to `partitions`
  bool is_established = false;
  // The sorted list of groups for which this node may have lost entries that it once acknowledged.
  // The local replica of such a group is "suspect": it does not vote, even after a restart, until a
  // leader has brought it up to date.
  std::vector<GroupId> suspect_groups;
  // The version of the data formats that the cluster uses (its active format level). A release that
  // supports only a lower level refuses to start. It is 0 (unknown), or at least
  // kPreviousReleaseLevel.
  uint8_t level = 0;
  bool operator==(const Identity&) const = default;
};

[[nodiscard]] std::string encode(const Identity& identity);
[[nodiscard]] Result<Identity> decode_identity(std::string_view bytes);

// Reads the identity file, which is stored in two copies. Returns nothing if the directory is new.
// Fails if neither copy is usable: with the I/O error if there was one, or else with kCorrupted.
[[nodiscard]] Result<std::optional<Identity>> load_identity(env::Disk& disk);
// Writes and syncs both copies of the identity file. Blocks.
[[nodiscard]] Status store_identity(env::Disk& disk, const Identity& identity);

// These functions read and write the version of the program that last used the data directory.
// load_program_version() returns "" if the version is unknown. store_program_version() ignores
// errors, because the version is used only in error messages.
[[nodiscard]] std::string load_program_version(env::Disk& disk);
void store_program_version(env::Disk& disk, const std::string& version);

// ClockFile: preserves the cluster time across a restart of the process, unless the machine has
// rebooted. The downtime is measured with the monotonic clock, so a change of the wall clock has no
// effect.
//
// The file is not synced, so it is useless after a crash of the machine.
class ClockFile {
 public:
  // `boot_id` identifies the current boot of the machine. If it is 0 (unknown), no time is stored.
  ClockFile(env::Disk& disk, uint64_t boot_id) : disk_(disk), boot_id_(boot_id) {}

  // The cluster time minus the monotonic clock, as the previous process saved it.
  [[nodiscard]] std::optional<Duration> load();
  // Saves `offset`, the cluster time minus the monotonic clock, if it has changed by 0.1 s or more.
  // Errors are ignored.
  void save(Duration offset);

 private:
  env::Disk& disk_;
  const uint64_t boot_id_;
  std::optional<Duration> saved_offset_;
};

// Limits the write rate while the snapshots of a node cannot keep up with its log.
//
// A group is "behind" if its log has grown to twice the size that triggers a snapshot. Together,
// these groups may write to their logs at half the speed at which the node writes snapshots. This
// lets the snapshots catch up: for each 2 MB of snapshots written, those logs grow by at most 1 MB.
// The class does no I/O and reads no clock.
class SnapshotWriteThrottle {
 public:
  // If snapshots have made no progress for this long, writes are no longer throttled. This node's
  // disk may be hung, and must not block writes that the other nodes could commit.
  static constexpr Duration kSnapshotStallTimeout = Duration::seconds(2);

  void set_behind(GroupId group, bool is_behind);
  void on_snapshot_begun(Instant now) {
    begun_at_ = now;
    written_bytes_ = 0;
  }
  void on_snapshot_written(uint64_t bytes, Instant now);

  [[nodiscard]] uint64_t written_bytes() const { return written_bytes_; }
  [[nodiscard]] bool is_any_behind() const { return !groups_behind_.empty(); }
  // Writes are throttled while snapshots cannot keep up with the log. Returns the bytes per second
  // that each group may add to its log, or zero if there is no limit.
  [[nodiscard]] uint64_t write_rate_max(Instant now) const;

 private:
  std::set<GroupId> groups_behind_;
  Instant begun_at_;
  Instant written_at_;
  uint64_t written_bytes_ = 0;     // how much of the current snapshot has been written
  uint64_t bytes_per_second_ = 0;  // the write speed of the current or, if none, the last snapshot
};

class Storage {
 public:
  Storage(env::Disk& disk, Context& context)
      : disk_(disk), context_(context), clock_file_(disk, context.options.boot_id) {}

  // Reads the identity file, or creates it in a new directory. Also restores the cluster time that
  // the previous process has saved.
  [[nodiscard]] Status open_identity();
  // Opens the snapshots and then the log, and returns what it found in the log.
  [[nodiscard]] Result<wal::Wal::OpenResult> open_log(env::Clock& clock,
                                                      const wal::Options& options);

  // These setters rewrite the identity file if the value changes. identity() shows the new value
  // only after the file is durable.
  [[nodiscard]] Status set_group_counts(uint32_t groups, uint32_t partitions);
  [[nodiscard]] Status set_level(uint8_t level);
  [[nodiscard]] Status set_suspects(std::span<const GroupId> ids, bool is_suspect);
  // Marks the directory as belonging to a running cluster (Identity::is_established), and syncs
  // that mark. Called once the initial log entries of the groups are durable.
  [[nodiscard]] Status mark_established();
  // Like mark_established(), but sets the flag only in memory. The flag becomes durable the next
  // time that the identity file is written.
  void mark_established_in_memory() { identity_.is_established = true; }
  // Saves the difference between the cluster time and the monotonic clock, so that the cluster time
  // can be restored after a restart (see ClockFile).
  void save_clock_offset();

  // A node writes only one snapshot at a time. begin_snapshot() returns false if another snapshot
  // is being written.
  [[nodiscard]] bool begin_snapshot() { return !std::exchange(is_snapshotting_, true); }
  void end_snapshot() { is_snapshotting_ = is_snapshot_awaited_ = false; }
  // Makes the snapshot in progress, if any, run at full speed. Call this if a backup or a replica
  // waits for that snapshot, or for one that cannot start before it has ended.
  void expedite_snapshot() { is_snapshot_awaited_ = is_snapshotting_; }
  [[nodiscard]] bool is_snapshot_awaited() const { return is_snapshot_awaited_; }
  [[nodiscard]] bool is_snapshotting() const { return is_snapshotting_; }
  // The time that the disk usually takes for a flush of the log; zero if it is unknown.
  void set_disk_latency(Duration latency) { disk_latency_ = latency; }
  [[nodiscard]] Duration disk_latency() const { return disk_latency_; }
  [[nodiscard]] SnapshotWriteThrottle& snapshot_throttle() { return snapshot_throttle_; }
  // Reports a disk error that this node cannot survive. Only the first error is kept.
  void fail(const Status& status);
  // Records that a flush has to wait for a file descriptor, until on_flushed() is called.
  void on_flush_postponed(const Status& status);
  void on_flushed() { is_flush_postponed_ = false; }
  // Records something unusual about this start, for the operator.
  void add_startup_message(std::string text);

  [[nodiscard]] const Identity& identity() const { return identity_; }
  [[nodiscard]] wal::Wal& wal() const { return *wal_; }
  [[nodiscard]] LogRetention& retention() const { return *retention_; }
  [[nodiscard]] wal::SnapshotStore& snapshots() const { return *snapshots_; }
  [[nodiscard]] const Status& failure() const { return failure_; }
  [[nodiscard]] bool is_flush_postponed() const { return is_flush_postponed_; }
  [[nodiscard]] const std::vector<std::string>& startup_messages() const {
    return startup_messages_;
  }

 private:
  [[nodiscard]] Status update_identity(Identity new_identity);

  env::Disk& disk_;
  Context& context_;
  Identity identity_;
  bool is_identity_stale_ = false;  // a failed change may have reached one copy on disk
  ClockFile clock_file_;
  std::unique_ptr<wal::Wal> wal_;
  std::unique_ptr<LogRetention> retention_;
  std::unique_ptr<wal::SnapshotStore> snapshots_;
  std::vector<std::string> startup_messages_;
  bool is_snapshotting_ = false;
  bool is_snapshot_awaited_ = false;
  bool is_flush_postponed_ = false;
  Duration disk_latency_;
  SnapshotWriteThrottle snapshot_throttle_;
  Status failure_;
};

}  // namespace quorate::node
