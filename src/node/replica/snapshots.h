// SPDX-License-Identifier: Apache-2.0
// The three snapshot jobs of a group. Each works in small steps and returns to the event loop in
// between, so other groups never wait for more than one step.
//
//   SnapshotTaker      freezes the machine, writes the image, then compacts the log
//   SnapshotSender     reads pieces of the newest snapshot for followers that need one
//   SnapshotInstaller  stores pieces that arrive, then restores the machine from the file
//
// The body of a snapshot is the group's timestamp (8 bytes), followed by the machine's image.
#pragma once

#include <map>
#include <memory>
#include <optional>
#include <string>

#include "base/ids.h"
#include "base/lifetime.h"
#include "node/serving/upcalls.h"
#include "node/storage/group_log.h"
#include "node/storage/group_state.h"
#include "raft/ready.h"
#include "state/machine.h"
#include "wal/snapshot_store.h"

namespace quorate::node {

class SnapshotSender;
class Storage;

// The base class of SnapshotTaker, SnapshotSender and SnapshotInstaller. It holds their references
// to the node and the group.
class SnapshotJob {
 public:
  SnapshotJob(Context& context, Storage& storage, GroupSchedulerHandle& scheduler, GroupLog& log,
              GroupState& state)
      : context_(context), storage_(storage), scheduler_(scheduler), log_(log), state_(state) {}

 protected:
  Context& context_;
  Storage& storage_;
  GroupSchedulerHandle& scheduler_;
  GroupLog& log_;
  GroupState& state_;
};

[[nodiscard]] wal::SnapshotInfo to_snapshot_info(GroupId group, const raft::SnapshotMeta& meta);
[[nodiscard]] Result<raft::SnapshotMeta> to_snapshot_meta(const wal::SnapshotInfo& info);

class SnapshotTaker : private SnapshotJob {
 public:
  SnapshotTaker(const SnapshotJob& job, SnapshotSender& sender)
      : SnapshotJob(job), sender_(sender) {}
  ~SnapshotTaker();
  [[nodiscard]] bool is_busy() const { return source_ != nullptr; }
  // Starts a snapshot, unless this node is already writing one for any group.
  void start();
  // Makes tick() take a snapshot as soon as it can, however short the log is.
  void request() { is_requested_ = true; }
  [[nodiscard]] bool is_requested() const { return is_requested_; }
  // True if snapshots cannot keep up: the group's log has grown to twice the size that triggers a
  // snapshot. Writes are then throttled (SnapshotWriteThrottle).
  [[nodiscard]] bool is_behind() const { return is_behind_; }
  // True if a snapshot is due, but must wait for that of another group.
  [[nodiscard]] bool is_queued() const { return is_queued_; }
  // Aborts the snapshot in progress, because the state machine is about to be replaced.
  void abort() { stop(); }
  // Compacts the log if possible, and starts a snapshot if one is due.
  void tick(Instant now);

 private:
  void step();
  [[nodiscard]] bool fill_chunk();
  void on_finished(Status status);
  void on_failed(const Status& status);
  void stop();
  void check_backlog();
  void set_behind(bool is_behind);
  void set_excess_replay_time(Duration excess);
  [[nodiscard]] bool is_log_needed_by_follower() const;
  // Drops the log before the newest snapshot, unless a follower still needs some of it.
  void compact_log();
  [[nodiscard]] bool is_hole_overdue(Instant now);

  Instant hole_seen_at_ = Instant::never();  // when an applied entry was found unreadable
  bool is_requested_ = false;
  bool is_behind_ = false;
  bool is_queued_ = false;
  Duration excess_replay_time_;  // this group's part of Context::excess_replay_time
  SnapshotSender& sender_;
  raft::SnapshotMeta meta_;
  std::unique_ptr<state::SnapshotSource> source_;
  std::unique_ptr<wal::SnapshotWriter> writer_;
  std::string chunk_;
  uint64_t attempt_id_ = 0;  // identifies the attempt, so that stale callbacks are ignored
  // The snapshot up to which the log still has to be compacted; empty if no compaction is pending.
  std::optional<raft::SnapshotMeta> pending_compaction_;
  uint64_t state_bytes_ = 0;  // the size of the state at the last snapshot
  ObjectLifetime lifetime_;
};

class SnapshotSender : private SnapshotJob {
 public:
  SnapshotSender(const SnapshotJob& job, SnapshotTaker& taker) : SnapshotJob(job), taker_(taker) {}
  void serve(const raft::SnapshotReadRequest& read, Instant now);
  void drop(NodeId peer) { readers_.erase(peer); }
  // Closes the readers that no follower uses any more, because an open reader keeps its snapshot
  // file from being deleted.
  void drop_idle();

 private:
  [[nodiscard]] bool precedes_skipped_command(Index snapshot) const;

  SnapshotTaker& taker_;
  // One reader per follower that is receiving a snapshot.
  std::map<NodeId, std::unique_ptr<wal::SnapshotReader>> readers_;
};

class SnapshotInstaller : private SnapshotJob {
 public:
  class Delegate {
   public:
    // Must abort any long command that has yielded to the event loop midway. Called before the
    // snapshot replaces the state machine.
    virtual void abort_long_command() = 0;
    // Called when the restore ends. `restore_status` is an error if the state machine could not
    // load the snapshot.
    virtual void on_restored(const raft::SnapshotMeta& meta, Stamp stamp,
                             const Status& restore_status) = 0;

   protected:
    ~Delegate() = default;
  };

  SnapshotInstaller(const SnapshotJob& job, SnapshotTaker& taker, Delegate& delegate)
      : SnapshotJob(job), taker_(taker), delegate_(delegate) {}
  ~SnapshotInstaller();
  void store(raft::SnapshotWriteRequest&& write);

 private:
  // Returns true while the snapshot's last piece is being written or the state machine is being
  // restored. GroupState::is_rebuilding() has the same value. If the snapshot cannot be read, the
  // value stays true and the node stops.
  [[nodiscard]] bool is_busy() const { return is_storing_last_piece_ || reader_ != nullptr; }
  void set_storing_last_piece(bool is_storing);
  [[nodiscard]] bool try_resume_transfer(const raft::SnapshotWriteRequest& first_piece);
  void on_stored(const raft::SnapshotWriteRequest& write, const Status& status);
  void finish_store(const raft::SnapshotWriteRequest& last_piece);
  void install(const raft::SnapshotMeta& meta);
  // Fails, and changes nothing, if the snapshot cannot be opened or is not the newest one.
  [[nodiscard]] Status begin_restore(const raft::SnapshotMeta& meta);
  void step();
  // Ends the restore. `restore_status` is an error if the state machine could not load the
  // snapshot.
  void finish(const Status& restore_status);

  SnapshotTaker& taker_;
  Delegate& delegate_;
  std::unique_ptr<wal::SnapshotReader> reader_;
  bool is_storing_piece_ = false;       // a piece is being written
  bool is_storing_last_piece_ = false;  // the last piece is being written
  int restore_attempts_ = 0;
  uint64_t offset_ = 0;
  raft::SnapshotMeta meta_;
  std::string stamp_bytes_;
  ObjectLifetime lifetime_;
};

}  // namespace quorate::node
