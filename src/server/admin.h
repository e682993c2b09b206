// SPDX-License-Identifier: Apache-2.0
// NodeAdmin: the cluster pages' view of a node. It sends their verbs as commands to the meta group.
#pragma once

#include <map>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "base/metrics.h"
#include "env/clock.h"
#include "http/admin.h"
#include "meta/answers.h"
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
#include "server/services.h"

namespace quorate::server {

// CatchUp: finds out whether the replicas of this node have all that their leaders had a moment
// ago. A replica that is far behind votes, but its group cannot commit with it until it is level.
//
// A follower does not know how far its leader is. So the node asks each leader, by an empty read,
// and then waits until its own replica has applied as much.

class CatchUp {
 public:
  // `node` must outlive it.
  explicit CatchUp(node::Node& node) : node_(node) {}
  ~CatchUp() { *alive_ = false; }
  CatchUp(const CatchUp&) = delete;
  CatchUp& operator=(const CatchUp&) = delete;

  // These groups count as behind from `due` on, until they are shown to be level.
  void doubt(const std::vector<GroupId>& groups, Instant due);
  // Continues, and returns the number of groups that count as behind.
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
  // The parts that it reads; all must outlive it.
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
  // Sets the source of what other nodes say of themselves; it must outlive every later call.
  void set_view(const ClusterView& view) { view_ = &view; }
  // The node has loaded its certificate again.
  void note_certificate();
  // Updates for how long followers have been behind. Must be called about once a second.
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
  // Like ready(), but without the reasons that lie in this process alone.
  [[nodiscard]] bool serves(std::string& why);
  [[nodiscard]] bool is_level(const meta::Map& known, std::string& why);
  void judge_nodes(http::ClusterStatus& status);
  // Why the peer is not ready, by what it has said after `since`; empty if it is.
  [[nodiscard]] std::string unready(NodeId peer, Instant since) const;
  void add_warnings(const meta::Map& known, http::ClusterStatus& status) const;
  [[nodiscard]] bool is_lease_short() const;
  // Null while this node has no copy of the meta group, or that is not bootstrapped yet.
  [[nodiscard]] const meta::Map* map() const { return parts_.placement.map(); }
  [[nodiscard]] NodeId leader_of(GroupId group) const;
  [[nodiscard]] bool is_member(const meta::Map& known, GroupId group) const;
  void list_nodes(http::ClusterStatus& status) const;
  void list_groups(http::ClusterStatus& status) const;
  void command(const meta::Command& command, Done done);
  void collect();
  void collect_damage();
  void collect_room();
  void collect_layout();

  Parts parts_;
  const Instant begun_;
  // The end of the certificate that the node has loaded. The file may have been replaced since.
  Result<Stamp> certificate_end_;
  bool stopping_ = false;
  bool is_rebuilt_ = false;
  bool has_served_ = false;  // since the start, or since a group was last without a leader
  CatchUp catch_up_;
  const ClusterView* view_ = nullptr;
  uint64_t links_seen_ = 0;
  Instant links_changed_at_;
  LagWatch lag_;
  Metrics shown_;  // those of the node, and of objects that come and go
};

}  // namespace quorate::server
