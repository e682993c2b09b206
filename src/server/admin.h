// SPDX-License-Identifier: Apache-2.0
// NodeAdmin: implements the /cluster API on a node. It reports status, readiness and metrics, and
// turns administrative requests into commands to the meta group.
#pragma once

#include <map>
#include <optional>
#include <set>
#include <string>
#include <vector>

#include "base/lifetime.h"
#include "base/metrics.h"
#include "env/clock.h"
#include "http/admin.h"
#include "listener/io_threads.h"
#include "meta/commands.h"
#include "node/node.h"
#include "node/placement.h"
#include "os/disk.h"
#include "os/loop.h"
#include "os/net.h"
#include "rpc/compressing_net.h"
#include "server/backup/backups.h"
#include "server/config/config.h"
#include "server/console/cluster_metrics_view.h"
#include "server/console/sampler.h"
#include "server/monitors/long_command_monitor.h"
#include "server/monitors/outage_tracker.h"
#include "server/services/services.h"

namespace quorate::server {

// CatchUpTracker: checks whether the local replicas have caught up with their leaders. A replica
// that lags far behind can vote, but cannot help its group commit new entries.
//
// For each group, the node sends an empty read to the leader, and waits until the local replica has
// applied the log index that the response reports. The node checks the groups that it leads in the
// same way, because a leader that is still replaying its log responds to no request.

class CatchUpTracker {
 public:
  // `node` must outlive this object.
  explicit CatchUpTracker(node::Node& node) : node_(node) {}
  CatchUpTracker(const CatchUpTracker&) = delete;
  CatchUpTracker& operator=(const CatchUpTracker&) = delete;

  // Starts to check whether the local replicas of these groups have caught up. Replicas that still
  // lag at the time `deadline` are counted by count_lagging().
  void start_checks(const std::vector<GroupId>& groups, Instant deadline);
  // Returns the number of local replicas that have not caught up by their deadline, except for
  // the groups in `ignored`. If the log index that a replica must reach is still unknown, this call
  // requests it from the leader.
  [[nodiscard]] size_t count_lagging(Instant now, const std::set<GroupId>& ignored);

 private:
  struct LagCheck {
    Instant deadline;
    bool is_index_requested = false;
    std::optional<Index> target_index = {};
  };

  void request_read_index(GroupId group);

  node::Node& node_;
  std::map<GroupId, LagCheck> lag_checks_;
  ObjectLifetime lifetime_;
};

class NodeAdmin final : public http::Admin {
 public:
  // The objects that these references point to must outlive the NodeAdmin.
  struct Dependencies {
    const Config& config;
    const env::Clock& clock;
    const os::Loop& loop;
    const os::Disk& disk;
    const os::Net& net;
    const rpc::CompressingNet& compressing_net;
    node::Node& node;
    node::PlacementDriver& placement;
    Services& services;
    Metrics& metrics;
    const LongCommandMonitor& long_commands;
    const Backups& backups;
    const listener::IoThreads& io_threads;
  };
  explicit NodeAdmin(const Dependencies& deps);

  [[nodiscard]] NodeId node_id() const override;
  [[nodiscard]] http::ClusterStatus status() override;
  void fetch_fresh_status(UniqueFunction<void(const http::ClusterStatus&)> done) override;
  [[nodiscard]] bool ready(std::string& reason) override;
  [[nodiscard]] const Metrics& metrics() override;
  [[nodiscard]] bool all_processes_ready(std::string& reason) override;
  void write_all_metrics(UniqueFunction<void(std::string)> done) override;
  [[nodiscard]] std::string leader_http_address(GroupId group) override;
  void record_backup() override;
  // Returns the cluster's identity as 16 hexadecimal digits, or an empty string while this node has
  // no cluster map.
  [[nodiscard]] std::string cluster_id() const;
  // Sets the object that holds the latest report of each other node, such as whether that node is
  // ready. `view` must stay valid as long as the NodeAdmin is used.
  void set_metrics_view(const ClusterMetricsView& view) { metrics_view_ = &view; }
  // Reads the expiry time of the certificate again. Call this after the node has reloaded its
  // certificate.
  void reload_certificate_expiry();
  // Updates the replication lag of followers. Must be called about once a second.
  void update_lag();
  [[nodiscard]] const LagMonitor& lag() const { return lag_; }
  // Looks for groups that have no leader at any node. Must be called about once a second.
  void update_outages();
  [[nodiscard]] const OutageTracker& outages() const { return outages_; }
  // From now on the node reports that it is not ready, so that load balancers send it no new
  // clients while it transfers its leaderships.
  void begin_stop(bool is_draining) {
    stopping_ = true;
    is_draining_ = is_draining;
  }
  [[nodiscard]] bool is_draining() const override { return is_draining_; }
  // Asks the other nodes whether one on another machine could serve this node's clients.
  void find_ready_machine(UniqueFunction<void(bool is_found)> done);
  // Asks whether another node is stopping too, and still has write_back values to save.
  void find_saving_peer(UniqueFunction<void(bool is_found)> done);

  void add_node(const http::AddNodeRequest& request, Done done) override;
  void remove_node(NodeId node, bool force, Done done) override;
  void replace_node(NodeId source, NodeId target, Done done) override;
  void transfer_leadership(GroupId group, NodeId target, Done done) override;
  void pin_leader(GroupId group, NodeId node, Done done) override;
  void rebalance(Done done) override;
  void finalize_upgrade(Done done) override;
  void set_replication(uint32_t replicas, Done done) override;
  void set_leader_zones(std::vector<std::string> zones, Done done) override;
  // Returns how long this node has seen the group's current leader, or zero if there is none.
  [[nodiscard]] Duration leader_uptime(GroupId group) const;

 private:
  struct Leadership {
    NodeId leader;
    Term term;
    Instant since;
  };

  // Performs the checks of ready() that concern the cluster map, the leaders and the local
  // replicas. Sets `reason` if it returns false.
  [[nodiscard]] bool can_serve(std::string& reason);
  [[nodiscard]] bool is_caught_up(const meta::ClusterMap& map, const std::set<GroupId>& ignored,
                                  std::string& reason);
  [[nodiscard]] std::set<GroupId> find_ignored_groups() const;
  void fill_node_readiness(http::ClusterStatus& status);
  // Returns the reason why the peer is not ready, or an empty string if it is ready. Only a report
  // that arrived after `since` counts.
  [[nodiscard]] std::string unready_reason(NodeId peer, Instant since) const;
  void add_warnings(const meta::ClusterMap& map, http::ClusterStatus& status) const;
  void add_overload_warnings(http::ClusterStatus& status) const;
  [[nodiscard]] bool is_lease_too_short() const;
  // Returns the cluster map (nodes, groups and settings). It is null while this node has no replica
  // of the meta group, or while the cluster has not been created.
  [[nodiscard]] const meta::ClusterMap* map() const { return deps_.placement.map(); }
  [[nodiscard]] NodeId leader_of(GroupId group) const;
  [[nodiscard]] bool is_member(const meta::ClusterMap& map, GroupId group) const;
  void list_nodes(http::ClusterStatus& status) const;
  void list_groups(http::ClusterStatus& status) const;
  void update_leader_uptimes(http::ClusterStatus& status);
  void propose(const meta::Command& command, Done done);
  void collect_metrics();
  void collect_corruption_metrics();
  void collect_cluster_metrics();
  void collect_thread_metrics();

  Dependencies deps_;
  const Instant started_at_;
  // The expiry time of the loaded certificate. The file may have been replaced since.
  Result<Stamp> certificate_expiry_;
  bool stopping_ = false;
  bool is_draining_ = false;
  bool has_all_replicas_ = false;
  // The node is ready only after its replicas have caught up with their leaders. True once that
  // check (catch_up_) has started. Reset when a group has no leader for too long, so that the
  // replicas are checked again after the outage.
  bool catch_up_started_ = false;
  CatchUpTracker catch_up_;
  OutageTracker outages_;
  const ClusterMetricsView* metrics_view_ = nullptr;
  uint64_t last_links_up_ = 0;
  Instant links_changed_at_;
  LagMonitor lag_;
  std::map<GroupId, Leadership> leaderships_;  // the last known leader of each group
  // The result of metrics(): the node's permanent metrics, plus temporary series, such as those for
  // a long-running command. It is rebuilt for each request, so that no stale series remain.
  Metrics exported_metrics_;
};

}  // namespace quorate::server
