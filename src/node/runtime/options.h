// SPDX-License-Identifier: Apache-2.0
// The settings with which a node starts. The defaults suit three small machines.
#pragma once

#include <cstdint>
#include <functional>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "base/crc.h"
#include "base/ids.h"
#include "base/status.h"
#include "base/time.h"
#include "coherence/lines.h"
#include "coherence/rules.h"
#include "raft/types.h"
#include "state/batch.h"
#include "state/command_id.h"
#include "state/machine.h"
#include "state/volatile_group.h"
#include "wal/wal.h"

namespace quorate::node {

using TouchedKeys = coherence::TouchedLines;

// The options of a node's cache.
struct CacheOptions {
  // The rules that say which responses may be cached. If empty, caching is off.
  coherence::CachingRules rules;
  // The lock for this node's cache, or null if only the node's thread reads it. The threads of an
  // embedding application can read the cache, but not the state machines. So if the lock is set,
  // the node caches data for them even from the groups that it leads.
  coherence::CacheMutex* mutex = nullptr;

  // Returns the cached keys that a command may make stale. Without rules, it assumes all keys.
  [[nodiscard]] TouchedKeys keys_touched_by(state::ServiceId service, std::string_view body) const {
    TouchedKeys touched{.all_lines = rules.empty()};
    rules.add_touched(service, body, touched);
    return touched;
  }
};

struct PeerAddresses {
  NodeId id;
  std::string address;       // "host:port" for node-to-node frames
  std::string http_address;  // advertised to clients; may be empty
  std::string resp_address;
};

// Functions that estimate how many bytes a replica must copy or read for a request to `service`, so
// that expensive requests can be throttled (pacer.h). For example, a short APPEND may copy a large
// value.
//
// The functions of type RequestPredicate are called for every request, so they must be fast. Those
// of type Estimate read the state machine, possibly while a long command is paused halfway. Only
// lookups of single records are safe then, so an estimate that needs a range scan (`is_scan`) is
// never made during such a pause.
struct CostEstimators {
  using RequestPredicate = bool (*)(std::string_view request);
  using Estimate = uint64_t (*)(std::string_view request, const state::AnyMachine& machine,
                                Stamp now);

  state::ServiceId service;
  RequestPredicate may_copy;
  Estimate copy_bytes;  // size of the existing values that a command copies
  RequestPredicate may_be_large_read;
  RequestPredicate is_scan;  // true if read_bytes() has to scan a range
  Estimate read_bytes;       // size of the values in a query's response
};

// Identifies the source of a speculative command, for fair scheduling (fair_queue.h).
struct FairnessKey {
  uint32_t user = 0;    // a hash of the user's name
  uint32_t script = 0;  // a hash of the user's name and the script; zero if unknown
};

struct CrashFile;

using state::CommandId;

// A committed command that the operator wants skipped, because the nodes cannot apply it.
struct SkippedCommand {
  // Returns the name of the file with which the operator asks for the skip. It ends in a checksum,
  // because a mistyped number could name a future log entry, and stop a healthy group much later.
  // The checksum for a confirmed skip is different and never printed, so only a node can create
  // that file.
  [[nodiscard]] static std::string file_name(const CommandId& command, bool is_confirmed = false) {
    const std::string stem = (is_confirmed ? "skipped-" : "skip-") + command.text();
    return stem + "." + std::to_string(crc32c(stem));
  }

  CommandId command;
  bool is_confirmed = false;  // true once it is certain that no replica has completed the command
  bool operator==(const SkippedCommand&) const = default;
};

struct Options {
  NodeId id;
  // The initial members (founders) of a new cluster, including this node. Ignored if the data
  // directory already belongs to a cluster.
  std::vector<PeerAddresses> initial_members;
  // If `initial_members` lists only this node, the node waits this long before it creates the
  // cluster. The wait detects a lost data directory: if another node connects meanwhile, the
  // cluster already exists.
  Duration single_node_bootstrap_delay;
  // Addresses of nodes of an existing cluster to join, as an alternative to `initial_members`.
  std::vector<std::string> seed_addresses;
  uint64_t cluster_id = 1;
  uint32_t groups = 12;
  // The number of Raft groups over which the default keyspace is sharded, starting with group 1.
  // Zero means all groups.
  uint32_t partitions = 0;
  uint32_t replication_factor = 3;
  // The version of this program. If set, it is recorded in the data directory.
  std::string program_version;
  raft::Options raft;  // id, priority and seed are set per group
  wal::Options wal;
  std::string snapshot_directory = "snapshots";
  // A group's log must grow by at least this many bytes before the group takes a snapshot.
  uint64_t snapshot_log_bytes = 64ull * 1024 * 1024;
  // A group takes a snapshot only once its log has reached this percentage of its state's size. The
  // simulator sets 0, to take frequent snapshots.
  uint64_t snapshot_log_percent = 100;
  // A group also takes a snapshot if its log has this many entries, or more in proportion to a
  // large state.
  uint64_t snapshot_log_entries = 100'000;
  // If true, the log is not compacted until LogRetention::set_readers() has said which entries the
  // backups and archivers still need.
  bool awaits_log_readers = false;
  // The number of snapshot bytes that are written or restored in one step. Other groups wait during
  // a step, so this limits their delay. A disk with latency gets several such pieces in a step.
  size_t snapshot_step_bytes = 128 * 1024;
  // The maximum total size of the entries that a group applies in one iteration of the event loop.
  // Other groups wait meanwhile, so this limits their delay.
  size_t apply_step_bytes = 4 * 1024 * 1024;
  // A long command pauses after this many calls of maybe_yield(), even if its time slice is not
  // over. The simulator needs this, because its clock stands still while a command runs.
  uint32_t yield_points_per_turn = UINT32_MAX;
  // If at least `block_processing_threshold` groups have work at once, they are processed in blocks
  // of `groups_per_block` groups, so that the data of a block fits into the L2 cache.
  size_t block_processing_threshold = 128;
  size_t groups_per_block = 64;
  CacheOptions cache;
  // If not set, the node serves no volatile group.
  std::optional<state::VolatileRules> volatile_rules;
  // Estimates the cost of requests for throttling. If not set, only a request's size counts.
  std::optional<CostEstimators> cost_estimators;
  // Finds out who has sent a speculative command. By default, all have the same sender.
  FairnessKey (*fairness_key_of)(const state::BatchCommand& command) =
      [](const state::BatchCommand&) { return FairnessKey(); };
  // Returns a hash that identifies the kind of a query whose user is unknown. If reads queue up,
  // each such flow gets the same share of the time as a user.
  uint32_t (*flow_of_query)(state::ServiceId service, std::string_view query) =
      [](state::ServiceId, std::string_view) { return uint32_t{0}; };
  // The service, if any, whose reads stay available without a quorum. A replica that has had no
  // leader for a few seconds serves them from its own, possibly stale, state. This applies only to
  // reads with ReadMode::allows_minority.
  std::optional<state::ServiceId> minority_read_service;
  Duration tick_interval = Duration::millis(5);
  uint64_t seed = 1;
  // Identifies the current boot of the machine, and so the epoch of its monotonic clock. 0 if
  // unknown.
  uint64_t boot_id = 0;
  // The file that counts how often applying a log entry has crashed the node (crash_loop_guard.h).
  // It must outlive the node. Null turns the counting off.
  CrashFile* crash_file = nullptr;
  // Makes crash_file durable.
  using Sync = std::function<Status()>;
  Sync sync_crash_file = [] { return Status::success(); };
  // The node never applies these commands. Each must be listed only once.
  std::vector<SkippedCommand> skipped_commands;
  // Names a command in messages for the operator. May be null.
  std::string (*name_of_command)(const state::BatchCommand& command) = nullptr;
  // Durably saves a command that has halted its group or is about to be skipped, and returns the
  // name of the file. A command is not skipped unless this succeeds.
  using SaveCommand =
      std::function<Result<std::string>(const CommandId&, const state::BatchCommand&)>;
  SaveCommand save_command = [](const CommandId&, const state::BatchCommand&) {
    return std::string();
  };
  // Reports the progress of startup while Node::open() blocks. `step` is a string literal that
  // names the current phase, of which `done` out of `total` units are complete.
  using Progress = std::function<void(std::string_view step, uint64_t done, uint64_t total)>;
  Progress on_progress = [](std::string_view, uint64_t, uint64_t) {};
  // Called after each piece of a snapshot that the node loads at its start, with the memory of all
  // its state machines. It may move their data to disk, and must then return true.
  std::function<bool(uint64_t state_bytes)> make_room = [](uint64_t) { return false; };
};

}  // namespace quorate::node
