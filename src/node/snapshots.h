// SPDX-License-Identifier: Apache-2.0
// The three jobs around snapshots of one group, each in small steps between turns of the loop so
// that neighbours never wait for more than one step.
//
//   SnapshotTaker      freezes the machine, writes the image, then lets the log before it go
//   SnapshotSender     reads pieces of the newest snapshot for followers that need one
//   SnapshotInstaller  stores pieces that arrive, then restores the machine from the whole
//
// The body of a snapshot is 8 bytes of the group's stamp, then the machine's image.
#pragma once

#include <map>
#include <memory>
#include <optional>
#include <string>

#include "base/ids.h"
#include "node/group_log.h"
#include "node/group_state.h"
#include "node/turns.h"
#include "raft/ready.h"
#include "state/machine.h"
#include "wal/snapshot_store.h"

namespace quorate::node {

class SnapshotSender;
class Storage;

// The parts of its group that each of the three jobs works on.
class SnapshotJob {
 public:
  SnapshotJob(Context& context, Storage& storage, GroupTurn turn, GroupLog& log, GroupState& state)
      : context_(context), storage_(storage), turn_(turn), log_(log), state_(state) {}

 protected:
  Context& context_;
  Storage& storage_;
  GroupTurn turn_;
  GroupLog& log_;
  GroupState& state_;
};

[[nodiscard]] wal::SnapshotInfo info_of(GroupId group, const raft::SnapshotMeta& meta);
[[nodiscard]] Result<raft::SnapshotMeta> meta_of(const wal::SnapshotInfo& info);

class SnapshotTaker : private SnapshotJob {
 public:
  SnapshotTaker(const SnapshotJob& job, SnapshotSender& sender)
      : SnapshotJob(job), sender_(sender) {}
  ~SnapshotTaker();
  [[nodiscard]] bool busy() const { return source_ != nullptr; }
  // Starts unless one is under way, or the node already writes another group's.
  void start();
  // Gives up an image under way, because the machine is about to be replaced.
  void abandon() { stop(); }
  // Drops the log that nobody needs any more, and starts a snapshot if one is due.
  void tick(Instant now);

 private:
  void step();
  void written(Status status);
  void finished(Status status);
  void failed(const Status& status);
  void stop();
  [[nodiscard]] bool is_log_needed() const;
  // Drops the log before the newest snapshot, unless a follower still needs some of it.
  void release_log();
  [[nodiscard]] bool hole_stays(Instant now);
  // The size of the state, in memory or as a snapshot, whichever is larger.
  [[nodiscard]] uint64_t state_bytes() const;

  Instant hole_seen_ = Instant::never();  // an applied entry is lost since then
  SnapshotSender& sender_;
  raft::SnapshotMeta meta_;
  std::unique_ptr<state::SnapshotSource> source_;
  std::unique_ptr<wal::SnapshotWriter> writer_;
  std::string chunk_;
  uint64_t run_ = 0;  // what still comes for one that was given up is not for the next
  std::optional<raft::SnapshotMeta> releasable_;
  uint64_t state_bytes_ = 0;  // when that was taken
  std::shared_ptr<bool> alive_ = std::make_shared<bool>(true);
};

class SnapshotSender : private SnapshotJob {
 public:
  SnapshotSender(const SnapshotJob& job, SnapshotTaker& taker) : SnapshotJob(job), taker_(taker) {}
  void serve(const raft::SnapshotRead& read, Instant now);
  void drop(NodeId peer) { readers_.erase(peer); }
  // Readers that no follower asks any more: each keeps its file on the disk.
  void drop_idle();

 private:
  SnapshotTaker& taker_;
  // A handful at most: one per follower that is being caught up.
  std::map<NodeId, std::unique_ptr<wal::SnapshotReader>> readers_;
};

class SnapshotInstaller : private SnapshotJob {
 public:
  class Owner {
   public:
    // The machine is about to be replaced.
    virtual void stop_work() = 0;
    // `restored` says whether the machine could load the snapshot.
    virtual void on_restored(const raft::SnapshotMeta& meta, Stamp stamp,
                             const Status& restored) = 0;

   protected:
    ~Owner() = default;
  };

  SnapshotInstaller(const SnapshotJob& job, SnapshotTaker& taker, Owner& owner)
      : SnapshotJob(job), taker_(taker), owner_(owner) {}
  ~SnapshotInstaller();
  void store(raft::SnapshotWrite&& write);

 private:
  // The state knows this as is_rebuilding(). It stays true if the disk cannot be read, which fails
  // the node.
  [[nodiscard]] bool busy() const { return finishing_ || reader_ != nullptr; }
  void set_finishing(bool finishing);
  [[nodiscard]] bool goes_on(const raft::SnapshotWrite& first);
  void stored(const raft::SnapshotWrite& write, const Status& status);
  void finish_store(const raft::SnapshotWrite& last);
  // False if the snapshot is not there any more.
  [[nodiscard]] bool begin_restore(const raft::SnapshotMeta& meta);
  void step();
  // `restored`: whether the machine could take it.
  void finish(const Status& restored);

  SnapshotTaker& taker_;
  Owner& owner_;
  std::unique_ptr<wal::SnapshotReader> reader_;
  bool storing_ = false;    // a piece is on its way to the disk
  bool finishing_ = false;  // ... which is the last one
  int attempts_ = 0;
  uint64_t offset_ = 0;
  raft::SnapshotMeta meta_;
  std::string stamp_bytes_;
  std::shared_ptr<bool> alive_ = std::make_shared<bool>(true);
};

}  // namespace quorate::node
