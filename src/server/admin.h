// SPDX-License-Identifier: Apache-2.0
// NodeAdmin: implements the /cluster API on a node. It reports status, readiness and metrics, and
// turns administrative requests into commands to the meta group.
#pragma once

#include <map>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "base/metrics.h"
#include "env/clock.h"
#include "http/admin.h"
#include "meta/commands.h"
#include "node/node.h"
#include "node/placement.h"
#include "os/disk.h"
#include "os/loop.h"
#include "os/net.h"
#include "rpc/packing_net.h"
#include "server/config.h"
#include "server/console/cluster_view.h"
#include "server/console/sampler.h"
#include "server/long_commands.h"
#include "server/services.h"

namespace quorate::server {

// CatchUp: checks whether the local replicas have caught up with their leaders. A replica that lags
// far behind can vote, but cannot help its group commit new entries.
//
// The node sends an empty read to the leader of each group, and waits until the local replica has
// applied the index in the response. This also holds for the groups that it leads itself: a leader
// that is still replaying its log answers no request.

class CatchUp {
 public:
  // `node` must outlive this object.
  explicit CatchUp(node::Node& node) : node_(node) {}
  ~CatchUp() { *alive_ = false; }
  CatchUp(const CatchUp&) = delete;
  CatchUp& operator=(const CatchUp&) = delete;

  // Starts a check of these groups. From `due` on, they count as behind until they have caught up.
  void doubt(const std::vector<GroupId>& groups, Instant due);
  // Advances the checks, and returns the number of groups that count as behind.
  [[nodiscard]] size_t behind(Instant now);

 private:
  struct Doubt {
    Instant due;
    bool is_asked = false;
    std::optional<Index> target = {};
  };

  void ask(GroupId group);

  node::Node& node_;
  std::map<GroupId, Doubt> doubts_;
  std::shared_ptr<bool> alive_ = std::make_shared<bool>(true);
};

class NodeAdmin final : public http::Admin {
 public:
  // All parts must outlive the NodeAdmin.
  struct Parts {
    const Config& config;
    const env::Clock& clock;
    const os::Loop& loop;
    const os::Disk& disk;
    const os::Net& net;
    const rpc::PackingNet& packing;
    node::Node& node;
    node::Placement& placement;
    Services& services;
    Metrics& metrics;
    const LongCommands& long_commands;
  };
  explicit NodeAdmin(const Parts& parts);

  [[nodiscard]] http::ClusterStatus status() override;
  [[nodiscard]] bool ready(std::string& why) override;
  [[nodiscard]] const Metrics& metrics() override;
  [[nodiscard]] bool all_ready(std::string& why) override;
  void write_all_metrics(UniqueFunction<void(std::string)> done) override;
  [[nodiscard]] std::string leader_http(GroupId group) override;
  void note_backup() override;
  // The identity of the cluster; empty while this node does not know it.
  [[nodiscard]] std::string identity() const;
  // Sets the source of the other nodes' reports. It must outlive every later call.
  void set_view(const ClusterView& view) { view_ = &view; }
  // Called after the node has reloaded its certificate.
  void note_certificate();
  // Updates the replication lag of followers. Must be called about once a second.
  void update_lag();
  [[nodiscard]] const LagWatch& lag() const { return lag_; }
  // From now on the node reports that it is not ready, so that load balancers send it no new
  // clients while it transfers its leaderships.
  void begin_stop() { stopping_ = true; }

  void add_node(const http::NodeRequest& request, Done done) override;
  void remove_node(NodeId node, bool force, Done done) override;
  void replace_node(NodeId source, NodeId target, Done done) override;
  void transfer_leadership(GroupId group, NodeId target, Done done) override;
  void rebalance(Done done) override;
  void set_replication(uint32_t replicas, Done done) override;
  void set_leader_zones(std::vector<std::string> zones, Done done) override;

 private:
  // The part of ready() that checks the cluster map, the leaders and the local replicas.
  [[nodiscard]] bool serves(std::string& why);
  [[nodiscard]] bool is_level(const meta::Map& known, std::string& why);
  void judge_nodes(http::ClusterStatus& status);
  // Why the peer is not ready, according to a report received after `since`. Empty if it is ready.
  [[nodiscard]] std::string unready(NodeId peer, Instant since) const;
  void add_warnings(const meta::Map& known, http::ClusterStatus& status) const;
  void add_long_commands(http::ClusterStatus& status) const;
  [[nodiscard]] bool is_lease_short() const;
  // Null while this node has no replica of the meta group, or the cluster is not bootstrapped.
  [[nodiscard]] const meta::Map* map() const { return parts_.placement.map(); }
  [[nodiscard]] NodeId leader_of(GroupId group) const;
  [[nodiscard]] bool is_member(const meta::Map& known, GroupId group) const;
  void list_nodes(http::ClusterStatus& status) const;
  void list_groups(http::ClusterStatus& status) const;
  void command(const meta::Command& command, Done done);
  void collect();
  void collect_damage();
  void collect_layout();

  Parts parts_;
  const Instant begun_;
  // The expiry time of the loaded certificate. The file may have been replaced since.
  Result<Stamp> certificate_end_;
  bool stopping_ = false;
  bool is_rebuilt_ = false;
  bool has_served_ = false;  // since the start, or since a group was last without a leader
  CatchUp catch_up_;
  const ClusterView* view_ = nullptr;
  uint64_t links_seen_ = 0;
  Instant links_changed_at_;
  LagWatch lag_;
  Metrics shown_;  // the node's metrics plus those of short-lived objects
};

}  // namespace quorate::server
