// SPDX-License-Identifier: Apache-2.0
// Backups: the server's side of backups, archives and restores. It hands out snapshot files and log
// entries as they are on disk, and retains the log entries that a backup or archiver has yet to
// read.
//
// A client may talk to any node. That node reads from its own replica if it can, and otherwise
// forwards the request to a node that has one. There are two kinds of readers:
//
//   a backup      opens the snapshot of each group on one node. That node retains the snapshot file
//                 and the log after it, until the backup ends or times out, or the node restarts.
//   an archiver   stores its position in the catalogue (the meta group's state). So every node
//                 retains the log for it, even across restarts and leader changes.
//
//   page of the log = entries, each: kind u8, stamp u64, payload bytes
//   archive object  = complete until u64, last gap u64, an index varint for each group
#pragma once

#include <cstdint>
#include <map>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "base/function.h"
#include "base/metrics.h"
#include "http/router.h"
#include "kv/api.h"
#include "meta/api.h"
#include "node/node.h"
#include "node/placement.h"
#include "server/log.h"
#include "state/restore.h"

namespace quorate::server {

class Backups {
 public:
  struct Parts {
    node::Node& node;
    kv::Api& kv;
    const node::Placement& placement;
    const Log& log;
  };
  // A position in the logs of all groups. It covers every write that was acknowledged before `at`.
  struct Position {
    Stamp at = {};
    std::vector<Index> indexes = {};  // by group, beginning with the meta group
  };
  struct Archive {
    Position position = {};
    Stamp gap_at = {};  // when its archiver last found a gap; zero if never
  };
  struct Read {
    enum class Kind : uint8_t {
      kOpen,      // returns ready u8, node varint, the snapshot's index varint and bytes varint
      kSnapshot,  // returns bytes of the open snapshot from `from` on
      kLog,       // returns a page with entries after `from`, up to `through`
      kClose,     // closes all snapshots of the backup on the node
    };
    Kind kind = Kind::kOpen;
    GroupId group = {};
    uint64_t backup = 0;  // identifies the backup; zero for an archiver
    uint64_t from = 0;
    Index through = {};
    Stamp stamp = {};  // unless zero, the entry at `from` must have this timestamp
    // True for `quorate backup --survivor`, which copies one node after the majority was lost. The
    // node then takes no new snapshot, and includes entries that may not be committed.
    bool is_survivor = false;
  };
  using Done = UniqueFunction<void(const Status&)>;
  using Answered = UniqueFunction<void(Result<std::string>)>;

  // The objects in `parts` must outlive this one.
  explicit Backups(const Parts& parts) : parts_(parts), meta_(parts.node) {}
  ~Backups() { *alive_ = false; }
  Backups(const Backups&) = delete;
  Backups& operator=(const Backups&) = delete;

  // Finds the cluster's current log position. With `is_survivor`, it uses only this node's logs.
  void find_position(bool is_survivor, UniqueFunction<void(Result<Position>)> done);
  // Reads from `node`, or from any suitable node if that is zero.
  void read(const Read& read, NodeId node, Answered done);
  // Serves a read that another node has forwarded.
  [[nodiscard]] std::string answer(std::string_view question);
  void store_archive(const std::string& name, const Archive& archive, Done done);
  void remove_archive(const std::string& name, Done done);
  // Finds the current key-value revision of a group. For the meta group, the result is zero.
  void find_revision(GroupId group, UniqueFunction<void(Result<Revision>)> done);
  // Proposes one step of a restore to the group. `level` is the format level of the image (the
  // group's serialized state) that is being restored.
  void restore(GroupId group, const state::RestoreStep& step, uint8_t level, Done done);

  // Releases the log entries that no backup or archiver still needs. If the retained entries exceed
  // `log_bytes_max`, it drops unread entries too. Should be called several times a second.
  void poll(Instant now, uint64_t log_bytes_max);

  void collect(Metrics& metrics) const;
  void add_warnings(std::vector<std::string>& warnings) const;
  [[nodiscard]] const node::Node& node() const { return parts_.node; }
  // The identity of the cluster, or zero while it is unknown.
  [[nodiscard]] uint64_t cluster() const;

 private:
  // The snapshot of one group that a backup reads.
  struct Snapshot {
    Index wanted;        // a new snapshot is taken if the newest is below this index
    Instant give_up_at;  // when to stop waiting for the new snapshot to start
    bool is_open = false;
    std::unique_ptr<wal::SnapshotReader> file = {};  // null if the log begins at index 1
    // True while the log after the snapshot must be retained. A backup reads that log first, and
    // the snapshot afterwards.
    bool needs_log = true;
  };
  struct Backup {
    Instant ends;
    std::map<GroupId, Snapshot> snapshots;
  };

  void ask_index(GroupId group, UniqueFunction<void(Result<Index>)> done);
  void ask_data_groups(Position position, UniqueFunction<void(Result<Position>)> done);
  [[nodiscard]] std::vector<NodeId> sources_of(GroupId group) const;
  void read_from(const Read& read, std::vector<NodeId> nodes, Status failure, Answered done);
  [[nodiscard]] Result<std::string> read_here(const Read& read);
  [[nodiscard]] Result<std::string> open(const Read& read, node::Group& group);
  [[nodiscard]] bool awaits_new_snapshot(Snapshot& snapshot, node::Group& group);
  [[nodiscard]] Result<std::string> read_log(const Read& read, node::Group& group);
  [[nodiscard]] Index snapshot_index(GroupId group) const;
  void load_archives();
  void update_readers();

  const Parts parts_;
  meta::Api meta_;
  std::map<uint64_t, Backup> backups_;
  std::map<std::string, Archive> archives_;  // a copy from the local catalogue
  uint64_t generation_ = 0;                  // the map generation that archives_ reflects
  bool knows_archives_ = false;              // false until the catalogue has been replayed
  uint64_t log_bytes_max_ = 0;
  uint64_t log_drops_ = 0;
  Instant now_;
  Instant update_at_;
  std::shared_ptr<bool> alive_ = std::make_shared<bool>(true);
};

// Adds the routes under /cluster/backup and /cluster/restore. `backups` must outlive the router.
void bind_backups(Backups& backups, http::Router& router);

}  // namespace quorate::server
