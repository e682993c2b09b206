// SPDX-License-Identifier: Apache-2.0
// Backups: the server's side of backups, archives and restores. It hands out snapshot files and log
// entries as they are on disk, and retains the log entries that a backup or archiver has yet to
// read. An archiver is a client that keeps copying new log entries.
//
// A client may talk to any node. That node reads from its own replica if it can, and otherwise
// forwards the request to a node that has one. There are two kinds of readers:
//
//   a backup      opens the snapshot of each group on one node. That node retains the snapshot file
//                 and the log after it, until the backup ends or times out, or the node restarts.
//   an archiver   stores its position in the catalogue (the meta group's state). So every node
//                 retains the log for it, even across restarts and leader changes. A new replica
//                 begins with a snapshot, so the last replicas with that log stay as learners.
//
// Encodings:
//   a page of log entries        for each entry: kind u8, timestamp u64, payload bytes
//   an archive in the catalogue  position.at u64, gap_at u64, a log index varint for each group
#pragma once

#include <cstdint>
#include <map>
#include <memory>
#include <optional>
#include <set>
#include <string>
#include <string_view>
#include <vector>

#include "base/function.h"
#include "base/lifetime.h"
#include "base/metrics.h"
#include "http/router.h"
#include "kv/client/api.h"
#include "meta/api.h"
#include "node/node.h"
#include "node/placement.h"
#include "server/logger.h"
#include "state/restore.h"

namespace quorate::server {

class Backups {
 public:
  struct Dependencies {
    node::Node& node;
    kv::Api& kv;
    const node::PlacementDriver& placement;
    const Logger& log;
  };
  // One log index per group. The logs up to these indexes contain every write that was acknowledged
  // before the time `timestamp`.
  struct ClusterLogPosition {
    Stamp timestamp = {};
    std::vector<Index> indexes = {};        // by group, beginning with the meta group
    std::set<NodeId> unchecked_nodes = {};  // the replicas of halted groups that were not asked
  };
  struct ArchiveProgress {
    ClusterLogPosition position = {};
    Stamp gap_at = {};  // when its archiver last found a gap; zero if never
  };
  struct ReadRequest {
    enum class Kind : uint8_t {
      kOpen,         // returns ready u8, node varint, the snapshot's index varint and bytes varint
      kSnapshot,     // returns bytes of the open snapshot from `from` on
      kLog,          // returns a page with entries after `from`, up to `through`
      kClose,        // closes all snapshots of the backup on the node
      kCheckCutoff,  // fails if the replica can apply the log beyond `cutoff`
      kCheckEmpty,   // returns is_empty u8, once the replica has applied the log up to `through`
    };
    Kind kind = Kind::kOpen;
    GroupId group = {};
    uint64_t backup_id = 0;  // identifies the backup; zero for an archiver
    uint64_t from = 0;
    Index through = {};
    Stamp expected_timestamp = {};  // unless zero, the entry at `from` must have this timestamp
    // True for `quorate backup --survivor`, which copies one node after the majority was lost. The
    // node then takes no new snapshot, and includes entries that may not be committed.
    bool is_survivor = false;
    // For a halted group, the command before which the backup ends. Each request repeats it, so
    // that it survives a restart of the node.
    std::optional<node::CommandId> cutoff = {};
  };
  using Cutoffs = std::map<GroupId, node::CommandId>;
  using Done = UniqueFunction<void(const Status&)>;
  using ResponseCallback = UniqueFunction<void(Result<std::string>)>;

  // A restore stores an archive with this name if its source had an archive. The first real archive
  // replaces it, and `quorate backup forget` removes it like any other.
  static constexpr std::string_view kMissingArchive = "missing";
  // A restore expects the clocks of two nodes to differ by no more than this.
  static constexpr int64_t kClockSkewMillisMax = 1'000;

  // The objects in `deps` must outlive this one.
  explicit Backups(const Dependencies& deps) : deps_(deps), meta_(deps.node) {}
  Backups(const Backups&) = delete;
  Backups& operator=(const Backups&) = delete;

  // Finds the current log index of every group. If `is_survivor` is set (the majority is lost), no
  // other node is asked, and the result has the last index of each local log. A halted group
  // gets the index of its cutoff, unless a live replica can apply the log beyond that command.
  void find_position(bool is_survivor, const Cutoffs& cutoffs,
                     UniqueFunction<void(Result<ClusterLogPosition>)> done);
  // Reads from a snapshot or a log on `node` (see ReadRequest::Kind). If `node` is zero, any
  // suitable node is chosen.
  void read(const ReadRequest& read, NodeId node, ResponseCallback done);
  // Serves a read that another node has forwarded.
  [[nodiscard]] std::string handle_peer_request(std::string_view request);
  void store_archive(const std::string& name, const ArchiveProgress& archive, Done done);
  void remove_archive(const std::string& name, Done done);
  // Finds the current key-value revision of a group. For the meta group, the result is zero.
  void find_revision(GroupId group, UniqueFunction<void(Result<Revision>)> done);
  // A backup is restored by sending each group's serialized state through its Raft log, in steps.
  // This proposes one step. `level` is the version of the data format (format level) of that state.
  void restore(GroupId group, const state::RestoreStep& step, uint8_t level, Done done);

  // Stops retaining the log entries that all backups and archivers have read. To limit disk usage,
  // unread entries are given up too if they exceed `log_bytes_max`. Call this several times a
  // second.
  void poll(Instant now, uint64_t log_bytes_max);

  // Returns the members that should leave a group which this node leads, but must stay because an
  // archive may need their log. That may take a check of the other replicas, so call this again.
  [[nodiscard]] std::vector<NodeId> find_log_keepers(const meta::Group& desired,
                                                     const meta::Members& members);

  void collect_metrics(Metrics& metrics) const;
  void add_warnings(std::vector<std::string>& warnings) const;
  [[nodiscard]] bool has_archive() const;
  [[nodiscard]] const node::Node& node() const { return deps_.node; }
  // The identity of the cluster, or zero while it is unknown.
  [[nodiscard]] uint64_t cluster_id() const;

 private:
  // The snapshot of one group that a backup reads.
  struct Snapshot {
    Index min_index;         // a new snapshot is taken if the newest is below this index
    Instant start_deadline;  // when to stop waiting for the new snapshot to start
    bool is_open = false;
    std::unique_ptr<wal::SnapshotReader> file = {};  // null if the log begins at index 1
    // True while the log entries that follow the snapshot must be retained. A backup reads those
    // entries first, so this becomes false when the backup starts to read the snapshot file.
    bool needs_log = true;
  };
  struct ActiveBackup {
    Instant expires_at;
    std::map<GroupId, Snapshot> snapshots;
  };
  // The next log entry that an archive needs, and the replicas that may have it.
  struct NeededEntry {
    ReadRequest read;
    std::vector<NodeId> staying;
    std::vector<NodeId> leaving;
  };
  struct LeavingReplicasCheck {
    std::optional<uint64_t> passed_at_epoch;  // the placement for which no archive needs them
    Instant next_at;
  };

  void fetch_index(GroupId group, const Cutoffs& cutoffs, UniqueFunction<void(Result<Index>)> done);
  void fetch_data_group_indexes(ClusterLogPosition position, const Cutoffs& cutoffs,
                                UniqueFunction<void(Result<ClusterLogPosition>)> done);
  void check_cutoff(const node::CommandId& cutoff, std::vector<NodeId> nodes,
                    UniqueFunction<void(Result<Index>)> done);
  [[nodiscard]] std::vector<NodeId> replicas_of(GroupId group) const;
  [[nodiscard]] bool is_down(NodeId node) const;
  [[nodiscard]] std::vector<NodeId> live_replicas_of(GroupId group) const;
  void read_from_replicas(const ReadRequest& read, std::vector<NodeId> nodes, Status failure,
                          ResponseCallback done);
  [[nodiscard]] Result<std::string> read_local(const ReadRequest& read);
  [[nodiscard]] Result<std::string> open_snapshot(const ReadRequest& read, node::Group& group);
  [[nodiscard]] bool awaits_new_snapshot(Snapshot& snapshot, node::Group& group);
  [[nodiscard]] Result<std::string> read_log(const ReadRequest& read, node::Group& group);
  [[nodiscard]] Index readable_end(const ReadRequest& read, node::Group& group) const;
  [[nodiscard]] Index snapshot_index(GroupId group) const;
  void load_archives();
  void update_log_retention();
  // Calls `done` with true if only leaving replicas have one of the entries, or may have it.
  void check_leaving_replicas(std::vector<NeededEntry> entries, UniqueFunction<void(bool)> done);
  void add_log_keeper_warnings(std::vector<std::string>& warnings) const;

  const Dependencies deps_;
  meta::Api meta_;
  std::map<uint64_t, ActiveBackup> backups_;
  std::map<std::string, ArchiveProgress> archives_;  // a copy from the local catalogue
  uint64_t generation_ = 0;                          // the map generation that archives_ reflects
  bool archives_loaded_ = false;                     // false until the catalogue has been replayed
  bool has_missing_archive_ = false;  // the catalogue has kMissingArchive, which archives_ omits
  std::map<GroupId, LeavingReplicasCheck> leaving_checks_;
  uint64_t log_bytes_max_ = 0;
  uint64_t log_drops_ = 0;
  Instant now_;
  Instant next_update_at_;
  ObjectLifetime lifetime_;
};

// Adds the routes under /cluster/backup and /cluster/restore. `backups` must outlive the router.
void bind_backups(Backups& backups, http::Router& router);

}  // namespace quorate::server
