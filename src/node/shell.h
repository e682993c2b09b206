// SPDX-License-Identifier: Apache-2.0
// Shell: the services that a group uses from its node. The node implements it once for all groups
// of the shard.
#pragma once

#include <vector>

#include "base/ids.h"
#include "base/status.h"
#include "base/time.h"
#include "env/timer.h"
#include "node/cluster_clock.h"
#include "node/counters.h"
#include "node/fiber.h"
#include "node/options.h"
#include "node/reads.h"
#include "raft/message.h"
#include "raft/ready.h"
#include "state/batch.h"
#include "state/proposer.h"
#include "wal/snapshot_store.h"
#include "wal/wal.h"

namespace quorate::node {

class Caching;
class Group;

class Shell {
 public:
  Shell(const env::Clock& clock_in, env::Timer& timer_in, const Options& options_in)
      : clock(clock_in), timer(timer_in), options(options_in) {}
  virtual ~Shell() = default;

  ClusterClock clock;
  env::Timer& timer;
  const Options& options;
  Counters counters;
  Retries retries;
  // Scratch memory for the group whose turn it is, so that thousands of groups need none of their
  // own.
  raft::Ready ready;
  std::vector<wal::Record> records;
  Fibers fibers;
  // The time that immediate reads took in this turn. Beyond a limit, further reads wait for the
  // next turns, so that a client that reads much does not block the node.
  Duration reads_took;

  [[nodiscard]] virtual Caching& caching() = 0;
  [[nodiscard]] virtual wal::Wal& wal() = 0;
  [[nodiscard]] virtual wal::SnapshotStore& snapshots() = 0;
  // Queues one message for this turn's frame to its receiver.
  virtual void send(GroupId group, const raft::Message& message) = 0;
  virtual void send(GroupId group, const raft::SingleAppend& append,
                    const raft::Receivers& followers) = 0;
  // The group gets its work() in this turn or, if called after its turn's work, in the next.
  virtual void mark_dirty(Group& group) = 0;
  // Calls the group's on_persisted when everything appended to the WAL until now is durable. Takes
  // the messages out of `after`.
  virtual void when_persisted(Group& group, const raft::PersistPoint& point,
                              std::vector<raft::Message>& after) = 0;
  // The same for a single acknowledgement to `leader`, if there is one.
  virtual void when_persisted(Group& group, const raft::PersistPoint& point, NodeId leader,
                              const raft::Acknowledgement& answer) = 0;
  // True if the group's proposals should wait, to make a larger batch. The group then gets its
  // work() as soon as they need not wait any more.
  [[nodiscard]] virtual bool hold(Group& group) = 0;
  // The term in which this node leads the group; none if it does not.
  [[nodiscard]] virtual Term term_led(GroupId group) const = 0;
  // Proposes a command that nobody waits for. Before: this node leads its group.
  virtual void propose_here(const service::Command& command, Instant deadline) = 0;
  // Forwards a command to the group's leader. This node accepted it while it led the group, and it
  // is in no log or will never be committed. `first`: it goes before those that came back already.
  struct TakenBack {
    Instant deadline;
    bool first = false;
  };
  virtual void take_back(GroupId group, const service::BatchCommand& command, service::Done done,
                         TakenBack how) = 0;
  // Forwards a read to the leader, because this replica cannot get a read point, for example
  // because it was removed.
  virtual void hand_on(GroupId group, WaitingRead read) = 0;
  // The group now knows the outcomes of the commands that it had in flight when it lost the
  // leadership.
  virtual void outcome_known(GroupId group) = 0;
  // See rounds.h.
  [[nodiscard]] virtual uint64_t join_round() = 0;
  virtual void leave_round(uint64_t round) = 0;
  // The format level (state/machine.h) that all members of a group know, as far as they reported.
  [[nodiscard]] virtual uint8_t level_of(const raft::Config& members) const = 0;
  // The group applies nothing more, because it cannot read a committed entry.
  virtual void on_halted(GroupId group, const std::string& why) = 0;
  // The role, leader, term or configuration of the group has changed.
  virtual void on_group_changed(Group& group) = 0;
  // Only one snapshot is written at a time on a node. These acquire and release the right to do so.
  [[nodiscard]] virtual bool begin_snapshot() = 0;
  virtual void end_snapshot() = 0;
  // The group's leader lacks entries that are committed here; see Node::on_diverged.
  virtual void on_diverged(Group& group) = 0;
  // The disk fails in a way that this node cannot survive: it acknowledges and applies nothing
  // more.
  virtual void fail(const Status& status) = 0;
};

}  // namespace quorate::node
