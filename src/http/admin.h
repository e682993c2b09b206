// SPDX-License-Identifier: Apache-2.0
// Admin: the interface through which the /cluster routes read and change the cluster. It uses only
// plain values and is implemented in src/server, so that src/http does not depend on src/node.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/function.h"
#include "base/ids.h"
#include "base/metrics.h"
#include "base/status.h"
#include "base/time.h"
#include "http/router.h"

namespace quorate::http {

struct NodeStatus {
  NodeId id;
  std::string state = {};  // joining, active, draining, removed
  bool alive = false;      // as seen from the responding node
  std::string raft_address = {};
  std::string http_address = {};
  std::string resp_address = {};
  std::string zone = {};
  std::string host = {};
  std::optional<Duration> round_trip = {};  // from the responding node
  bool evicted = false;                     // it is draining because it has been dead for too long
  uint32_t weight = 0;
  uint32_t replica_count = 0;  // groups that it holds a replica of
  uint32_t leader_count = 0;   // groups that it leads
  bool ready = false;  // whether the node has reported itself as ready in the last few seconds
  std::string not_ready_reason = {};
  // The reason why this node must not be stopped now, or empty if stopping it is safe. Safe means
  // that every group keeps a majority of ready nodes even if all nodes on this node's host stop.
  std::string stop_blocked_reason = {};
  std::string version = {};  // the release that the node runs; empty if it is unknown
  // The format level (the version of the replicated data formats) that the node's release supports.
  // Unset unless the node is alive.
  std::optional<uint8_t> format_level = {};
};

struct PeerStatus {
  NodeId node;
  bool active = false;
  bool learner = false;
  bool snapshotting = false;
  Index match_index;
  uint64_t lag_entries = 0;  // how many entries it is behind the leader's log
};

struct GroupStatus {
  GroupId id;
  uint32_t slot_begin = 0;
  uint32_t slot_end = 0;
  NodeId leader;  // none if this node does not know the leader
  Term term;
  Duration leader_uptime = {};  // how long this node has seen `leader` in `term`
  std::optional<uint64_t> requests_per_second = {};  // as last reported by the leader
  std::vector<NodeId> voters;
  std::vector<NodeId> learners;
  NodeId pinned;             // the node to which the operator has pinned the leader
  bool is_pin_lost = false;  // the placement gives that node no replica of the group
  bool has_volatile_keys = false;
  // The state of this node's replica; `role` is empty if it has none.
  std::string role = {};
  Index commit;
  Index applied;
  Index first_index;
  Index last_index;
  uint64_t pending_requests = 0;  // requests in flight
  uint64_t memory_bytes = 0;
  uint64_t digest = 0;            // the checksum of the state at the index `applied`
  bool damaged = false;           // has lost entries to disk damage, and is not repaired yet
  std::vector<PeerStatus> peers;  // only filled in if this node leads the group
};

struct ClusterStatus {
  NodeId node;  // the responding node
  std::string version = {};
  std::string identity = {};    // the cluster's identity; empty while this node does not know it
  uint64_t cluster_id = 0;      // the setting `cluster.id`, which a node that joins must share
  uint64_t map_generation = 0;  // the version of the cluster's map of nodes and groups
  bool has_cluster_map = true;  // if false, `nodes` comes from the node's configuration
  NodeId meta_leader;
  uint32_t replication_factor = 0;
  uint32_t partitions = 0;  // the number of partitions of the default keyspace
  Duration uptime;
  bool ready = false;
  std::string not_ready_reason = {};  // the reason if it is not ready
  // The number of damaged regions that the node found on its disk at startup.
  uint64_t damaged_regions_at_startup = 0;
  uint8_t active_format_level = 0;  // the format level that the cluster uses
  std::vector<std::string> leader_zones = {};
  std::string redundancy = {};             // sentences that say how many machines may be lost
  std::vector<std::string> warnings = {};  // about layout and overload, one sentence each
  std::vector<NodeStatus> nodes;
  std::vector<GroupStatus> groups;
};
// Returns the state of a rolling upgrade. It is "finalized" if no live node supports a higher
// format level than the active one, "ready" if all nodes support the same higher level, and
// otherwise "in_progress". A node without the cluster map reports "unknown".
[[nodiscard]] std::string_view upgrade_state(const ClusterStatus& status);
// The other nodes that are alive.
[[nodiscard]] inline std::vector<NodeId> live_peers(const ClusterStatus& status) {
  std::vector<NodeId> peers;
  for (const NodeStatus& node : status.nodes) {
    if (node.alive && node.id != status.node) {
      peers.push_back(node.id);
    }
  }
  return peers;
}

struct AddNodeRequest {
  NodeId id;  // if none, the next free id is assigned
  std::string raft_address = {};
  std::string http_address = {};
  std::string resp_address = {};
  uint32_t weight = 100;
};

// The result of a change to the cluster: how many replicas and leaders have to move. The moves
// happen afterwards, and ClusterStatus shows their progress.
struct PlannedMoveCounts {
  NodeId node;
  uint64_t replicas_to_move = 0;
  uint64_t leaders_to_move = 0;
  uint64_t map_generation = 0;
};

class Admin {
 public:
  using Done = UniqueFunction<void(Result<PlannedMoveCounts>)>;
  virtual ~Admin() = default;

  [[nodiscard]] virtual NodeId node_id() const = 0;
  [[nodiscard]] virtual ClusterStatus status() = 0;
  // Like status(), but first asks the other nodes whether they are still ready. status() relies on
  // periodic reports, so it may show a node as ready that has just been stopped.
  virtual void fetch_fresh_status(UniqueFunction<void(const ClusterStatus&)> done) {
    done(status());
  }
  // Returns true if this node can serve linearizable requests for its groups; otherwise `reason`
  // has the reason.
  [[nodiscard]] virtual bool ready(std::string& reason) = 0;
  // True while a stopping node still serves, so that its clients can move to other nodes.
  [[nodiscard]] virtual bool is_draining() const { return false; }
  // Returns the current metrics of this process.
  [[nodiscard]] virtual const Metrics& metrics() = 0;
  // Several node processes on one machine may share a port, and a health check or a scraper reaches
  // only one of them. So these two variants of ready() and metrics() cover all those processes.
  [[nodiscard]] virtual bool all_processes_ready(std::string& reason) { return ready(reason); }
  virtual void write_all_metrics(UniqueFunction<void(std::string text)> done) {
    std::string text;
    metrics().write(text);
    done(std::move(text));
  }
  // The HTTP address of the node that leads a group; empty if that is not known.
  [[nodiscard]] virtual std::string leader_http_address(GroupId group) = 0;

  // Records the time of a completed backup in a metric, for alerts about overdue backups.
  virtual void record_backup() = 0;

  virtual void add_node(const AddNodeRequest& request, Done done) = 0;
  // Moves the node's replicas to other nodes, and then removes it. `force` removes the node at
  // once, for a machine that will not come back.
  virtual void remove_node(NodeId node, bool force, Done done) = 0;
  virtual void replace_node(NodeId source, NodeId target, Done done) = 0;
  virtual void transfer_leadership(GroupId group, NodeId target, Done done) = 0;
  // Keeps the group's leader on this node. Zero removes the pin.
  virtual void pin_leader(GroupId group, NodeId node, Done done) = 0;
  virtual void rebalance(Done done) = 0;
  // Completes a rolling upgrade by activating the format level that the nodes' release supports.
  // Older releases cannot run afterwards.
  virtual void finalize_upgrade(Done done) = 0;
  // Sets the replication factor of all groups. A cluster with fewer nodes keeps fewer replicas.
  virtual void set_replication(uint32_t replicas, Done done) = 0;
  // Sets the preferred zones for leaders. The leadership of each group moves to the first of these
  // zones in which the group has a live voter.
  virtual void set_leader_zones(std::vector<std::string> zones, Done done) = 0;
};

// Adds the routes for status, health, metrics and membership. `admin` must outlive the router.
void bind_cluster(Admin& admin, Router& router);

}  // namespace quorate::http
