// SPDX-License-Identifier: Apache-2.0
// GroupSchedulerHandle and RequestRerouter: the interfaces through which the writes and reads of a
// group call the parts above them. A response needs neither, because each request carries its own
// callback.
#pragma once

#include "base/ids.h"
#include "base/time.h"
#include "node/serving/batching_policy.h"
#include "node/serving/read_index_queue.h"
#include "node/serving/response_windows.h"
#include "state/proposer.h"

namespace quorate::node {

// A group's access to the node's scheduler. The Group implements it.
class GroupSchedulerHandle {
 public:
  // Schedules the group's work for the next iteration of the event loop.
  virtual void mark_dirty() = 0;
  // Returns true if a small batch should wait for more commands until the current WAL flush or
  // replication round ends. The group is marked dirty at that time.
  [[nodiscard]] virtual bool try_hold_proposals() = 0;
  [[nodiscard]] virtual BatchingPolicy& batching_policy() = 0;

 protected:
  ~GroupSchedulerHandle() = default;
};

// The response to a write that a peer has forwarded, if this node has lost the leadership without
// executing it. Only its sender may send a write again. That node may have given up on the write,
// which would then overwrite the later writes of its client.
inline const Status kDeposedError(Code::kNotLeader, "this node does not lead the group any more");

// Takes over the requests that a replica has accepted but cannot finish, and knows the links on
// which responses leave the node. RequestDispatcher implements it.
class RequestRerouter {
 public:
  struct RerouteOptions {
    Instant deadline;
    bool to_front = false;  // the command goes to the head of the group's retry queue
  };

  // Reroutes a command that this node accepted as the leader but could not commit: the command was
  // never logged, or its log entry was overwritten.
  virtual void reroute_command(const state::Command& command, state::Done done,
                               RerouteOptions options) = 0;
  // Forwards a read to the leader, because the local replica cannot get a read index, for example
  // because it was removed.
  virtual void forward_read(GroupId id, WaitingRead waiting) = 0;
  // A former leader holds back the group's queued commands until it knows whether its last
  // proposals were committed. It then calls this function to resume forwarding them.
  virtual void on_proposals_resolved(GroupId id) = 0;

  // The term in which this node leads the group, or zero if it does not.
  [[nodiscard]] virtual Term leader_term(GroupId id) const = 0;
  // Returns the state of the link on which responses to this peer are sent.
  [[nodiscard]] virtual ResponseWindows::LinkProgress link_progress(NodeId peer) = 0;
  // The windows that all groups of the node share.
  [[nodiscard]] virtual ResponseWindows& response_windows() = 0;

 protected:
  ~RequestRerouter() = default;
};

}  // namespace quorate::node
