// SPDX-License-Identifier: Apache-2.0
// Storage: the data directory of a node: its identity, the log and the snapshots of all groups.
//
// Invariant: after fail() the node acknowledges and applies nothing more. A failed sync may have
// dropped pages that a later one would report as written.
#pragma once

#include <cstdint>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <utility>
#include <vector>

#include "base/ids.h"
#include "base/status.h"
#include "base/time.h"
#include "env/disk.h"
#include "node/context.h"
#include "wal/snapshot_store.h"
#include "wal/wal.h"

namespace quorate::node {

// Identity: who this data directory belongs to, in a small checksummed file and its copy: a node
// that cannot read it cannot start, so one flipped bit must not be enough. Loading mends what is
// damaged.
//
// A directory is newborn until the first log entries of its groups are durable, then established.
// A newborn node has never voted, so a start that was cut short may begin again; an established one
// never takes its groups from the options again, since replicas may have moved since.

struct Identity {
  uint64_t cluster_id = 0;
  NodeId node;
  uint32_t groups = 0;
  uint32_t partitions = 0;  // of the default keyspace: it lives in the groups 1 to this one
  bool established = false;
  // Replicas here that may lack what an earlier replica in their place had acknowledged: they vote
  // only when a leader has brought them up to date, whatever restarts come in between. Sorted.
  std::vector<GroupId> suspects;
  bool operator==(const Identity&) const = default;
};

[[nodiscard]] std::string encode(const Identity& identity);
[[nodiscard]] Result<Identity> decode_identity(std::string_view bytes);

// Nothing if the directory is new. Fails if no copy is good: with kCorrupted if all are damaged,
// otherwise with the error of the disk.
[[nodiscard]] Result<std::optional<Identity>> load_identity(env::Disk& disk);
// Durable when it returns.
[[nodiscard]] Status store_identity(env::Disk& disk, const Identity& identity);

// The version of the program that used the directory last, for error messages. Empty if it is not
// known. Harmless if it cannot be stored.
[[nodiscard]] std::string load_program(env::Disk& disk);
void store_program(env::Disk& disk, const std::string& program);

// ClockFile: lets a process continue with the time of the one before it, if the machine has not
// rebooted since. Then the monotonic clock has measured the time between the two, even if the wall
// clock was changed.
//
// The file is not synced, so it is useless after a crash of the machine.
class ClockFile {
 public:
  // `boot` identifies the run of the monotonic clock. If it is 0, it is unknown, and no time is
  // stored.
  ClockFile(env::Disk& disk, uint64_t boot) : disk_(disk), boot_(boot) {}

  // The time of the last process minus the monotonic clock.
  [[nodiscard]] std::optional<Duration> load();
  // Writes it if it has changed by more than a tenth of a second. Harmless if that fails.
  void save(Duration offset);

 private:
  env::Disk& disk_;
  const uint64_t boot_;
  std::optional<Duration> saved_;
};

class Storage {
 public:
  Storage(env::Disk& disk, Context& context)
      : disk_(disk), context_(context), clock_file_(disk, context.options.boot) {}

  // Reads the identity, or writes one into a new directory. The clock continues with the time of
  // the last process.
  [[nodiscard]] Status open_identity();
  // Opens the snapshots and then the log, and returns what it found in the log.
  [[nodiscard]] Result<wal::Wal::Opened> open_log(env::Clock& clock, const wal::Options& options);

  // These change the identity only if that is durable, and write only if something changes.
  [[nodiscard]] Status set_size(uint32_t groups, uint32_t partitions);
  [[nodiscard]] Status set_suspects(std::span<const GroupId> ids, bool suspect);
  // The first entries of the groups are durable.
  [[nodiscard]] Status establish();
  // The same in memory; the next change of the identity writes it.
  void establish_later() { identity_.established = true; }
  // Saves the time of the node for the next process.
  void save_time();

  // Only one snapshot is written at a time on a node. These acquire and release the right to do so.
  [[nodiscard]] bool begin_snapshot() { return !std::exchange(is_snapshotting_, true); }
  void end_snapshot() { is_snapshotting_ = false; }
  // The disk fails in a way that this node cannot survive. The first reason is kept.
  void fail(const Status& status);
  // Records something unusual about this start, for the operator.
  void note(std::string text) { notes_.push_back(std::move(text)); }

  [[nodiscard]] const Identity& identity() const { return identity_; }
  [[nodiscard]] wal::Wal& wal() const { return *wal_; }
  [[nodiscard]] wal::SnapshotStore& snapshots() const { return *snapshots_; }
  [[nodiscard]] const Status& failure() const { return failure_; }
  [[nodiscard]] const std::vector<std::string>& notes() const { return notes_; }

 private:
  [[nodiscard]] Status change(Identity changed);

  env::Disk& disk_;
  Context& context_;
  Identity identity_;
  ClockFile clock_file_;
  std::unique_ptr<wal::Wal> wal_;
  std::unique_ptr<wal::SnapshotStore> snapshots_;
  std::vector<std::string> notes_;
  bool is_snapshotting_ = false;
  Status failure_;
};

}  // namespace quorate::node
