// SPDX-License-Identifier: Apache-2.0
// PlacementDriver: moves replicas to where the meta group wants them.
//
// Every node runs a PlacementDriver. It reads the wanted placement (the "map") from its local
// replica of the meta group, so it needs no leader and no messages for that. It then does this
// node's share of the work:
//
//   every node          updates its peers and routes, creates and destroys replicas, announces
//                       itself after joining (ActivateNode), and reports a new address or site
//   a group's leader    moves its group towards the wanted placement step by step (meta/plan.h),
//                       and reports its term, committed configurations and use to the meta group
//   the meta group's    bootstraps the cluster, chooses its replication factor, reports and
//   (group 0) leader    evicts nodes that have stopped sending heartbeats, and balances the leaders
//                       by their load (meta/load_balancer.h)
//
// A reconcile pass compares the actual placement with the wanted one every `reconcile_interval`. It
// is cheap while nothing changes, because it examines only the groups that this node leads and that
// differ from the map (`unreconciled_groups_`). During a sequence of steps, as when a new node
// receives one replica after another, passes run every `expedited_interval`, but use at most a
// tenth of the event loop's time.
//
// Invariants:
//   1. A replica is destroyed only after the rules in meta/plan.h have continuously allowed that
//      for destroy_after.
//   2. Leader balancing moves few groups at a time (1/128 of all groups per balance_interval and
//      node). The new leader must have caught up, and its node must have all replicas that the
//      map assigns to it. The old leader must have led for balance_after.
//   3. At most one report and one other meta command of this node are in flight.
#pragma once

#include <functional>
#include <map>
#include <set>
#include <string>
#include <utility>
#include <vector>

#include "base/function.h"
#include "base/ids.h"
#include "base/lifetime.h"
#include "base/time.h"
#include "env/clock.h"
#include "env/timer.h"
#include "meta/commands.h"
#include "meta/load_balancer.h"
#include "meta/plan.h"
#include "meta/state.h"
#include "node/node.h"

namespace quorate::node {

struct PlacementOptions {
  // The addresses at which other nodes reach this node. If empty, the addresses in the cluster map
  // stay unchanged.
  meta::Addresses advertised_addresses;
  meta::NodeLocation location;
  // The number of machines of a new cluster, including those that join it. From five on, the
  // cluster chooses its replication factor once all are members. Zero keeps the factor of Options.
  uint32_t initial_size = 0;
  Duration reconcile_interval = Duration::millis(100);
  Duration expedited_interval = Duration::millis(10);
  // The leader of group 0 marks a node as dead after missing its heartbeats for dead_after, and as
  // alive again after receiving them for alive_after.
  Duration dead_after = Duration::seconds(10);
  Duration alive_after = Duration::seconds(1);
  // If a node sends no heartbeat for this long, its replicas are recreated on other nodes. Zero
  // means never.
  Duration evict_after = Duration::seconds(600);
  Duration balance_after = Duration::seconds(3);
  Duration balance_interval = Duration::millis(300);
  // Load moves a leader only off a node that does the work of at least this many writes per second.
  uint64_t balance_writes_min = 1'000;
  Duration destroy_after = Duration::seconds(5);
  // The maximum number of replicas that may move to or from one node at a time. Each move copies a
  // group's whole state over the network.
  uint32_t moves_per_node = 2;
  // A removed node may exit once no group has needed it for this long.
  Duration exit_after = Duration::seconds(5);
};

class PlacementDriver {
 public:
  using Done = UniqueFunction<void(meta::Answer)>;
  // Returns meta::LeaderView::log_keepers for a group that this node leads.
  using LogKeeperLookup =
      std::function<std::vector<NodeId>(const meta::Group& desired, const meta::Members& members)>;

  // Registers this PlacementDriver with `node`. `node` must outlive the PlacementDriver. The node
  // notifies the PlacementDriver when a local group changes, and the PlacementDriver tells the node
  // where each group's replicas are. A node without a replica of the meta group (group 0) creates
  // an empty replica, and waits to be added as a member.
  PlacementDriver(Node& node, env::Clock& clock, env::Timer& timer, PlacementOptions options);
  ~PlacementDriver();
  PlacementDriver(const PlacementDriver&) = delete;
  PlacementDriver& operator=(const PlacementDriver&) = delete;

  // Returns the cluster map from this node's replica of group 0, or null if this node has no map
  // yet. The pointer is valid only until the event loop continues.
  [[nodiscard]] const meta::ClusterMap* map() const;
  // Like map(), but returns the whole state of the meta group, including users and the catalogue.
  [[nodiscard]] const meta::State* state() const;
  // Sends a command to the meta group, wherever its leader is. For `is_internal`, see
  // state::Command::is_internal.
  void propose(const meta::Command& command, Done done, bool is_internal = false);
  void set_log_keeper_lookup(LogKeeperLookup lookup) { find_log_keepers_ = std::move(lookup); }
  // Sets the replication factor, and cancels the automatic choice of a new cluster.
  void set_replication(uint32_t replicas, Done done);
  // Completes a rolling upgrade: enables the newest data format (format level) that any node
  // supports. Fails unless every node is alive and supports that level.
  void finalize_upgrade(Done done);
  // True if this node has been removed from the cluster. It learns of its removal from its own copy
  // of the cluster map, or from a peer's message.
  [[nodiscard]] bool is_removed() const;
  // True if this node has been removed and may exit. A removed node keeps running as long as a
  // group still needs its vote.
  [[nodiscard]] bool may_exit() const {
    return is_removed() && now_ - last_needed_at_ >= options_.exit_after;
  }
  // True if this node has no placement work left. Each group that it leads has the wanted members
  // and leader, and has reported them to the meta group. No local replica waits to be destroyed.
  [[nodiscard]] bool is_converged() const {
    return unreconciled_groups_.empty() && unbalanced_groups_.empty() && removable_since_.empty();
  }

 private:
  struct LeaderGroupState {
    Term term;
    Instant leader_since;
    Index sampled_last_index;  // the leader's last index at an earlier pass; see leader_view()
    Instant sampled_at;
    Instant may_balance_at;
  };
  struct NodeLiveness {
    bool alive = false;
    Instant since;
  };

  void reconcile();
  // Runs the reconcile passes more often for a while, because more placement changes are likely.
  void expedite();
  void apply_map(const meta::ClusterMap& map);
  void update_peers(const meta::ClusterMap& map);
  void reconcile_replicas(const meta::ClusterMap& map);
  void destroy_removable(const meta::ClusterMap& map);
  // Takes the next step towards the wanted placement for a group that this node leads. Returns true
  // if that step is a leadership transfer to balance the leaders.
  bool reconcile_group(const meta::Group& desired, bool may_balance);
  void balance_leaders(const meta::ClusterMap& map);
  // REQUIRES: this node has the cluster map, and leads the group.
  [[nodiscard]] meta::GroupUse use_of(GroupId group) const;
  [[nodiscard]] meta::LeaderView leader_view(const meta::Group& desired, const Group& group,
                                             const LeaderGroupState& led_group,
                                             bool may_balance) const;
  void execute_step(const meta::ReconcileStep& step, Group& group, LeaderGroupState& led_group);
  void queue_report(const meta::Group& desired, const Group& group);
  void send_reports();
  void bootstrap_cluster();
  void choose_replication(const meta::ClusterMap& map);
  void reconcile_own_record(const meta::ClusterMap& map);
  [[nodiscard]] bool is_node_needed() const;
  void update_node_liveness(const meta::ClusterMap& map);
  void evict_dead_nodes(const meta::ClusterMap& map);
  void balance_load(const meta::ClusterMap& map);
  void propose_if_idle(const meta::Command& command);
  void propose_at_level(const meta::Command& command, uint8_t level, Done done,
                        bool is_internal = false);
  void record_failure(const meta::Answer& answer);
  [[nodiscard]] std::vector<NodeId> replica_nodes(GroupId group) const;
  [[nodiscard]] bool is_leader(GroupId group) const;
  void arm_timer();

  Node& node_;
  env::Clock& clock_;
  env::Timer& timer_;
  const PlacementOptions options_;
  LogKeeperLookup find_log_keepers_;
  env::TimerId reconcile_timer_ = env::TimerId::kNone;
  Instant now_;
  Instant reconcile_at_;  // when the timer fires
  Instant expedited_until_;
  Duration last_reconcile_time_;

  uint64_t generation_ = 0;  // the generation of the map that apply_map() last processed
  std::map<NodeId, std::string> addresses_;  // the peer addresses that were last passed to the node
  // The groups that may move a replica now, sorted. Other groups must wait, because the number of
  // concurrent moves per node is limited (meta::groups_allowed_to_move()).
  std::vector<GroupId> movable_groups_;
  // The groups whose placement may differ from the cluster map. The next reconcile pass checks
  // them.
  std::set<GroupId> unreconciled_groups_;
  std::set<GroupId> unbalanced_groups_;  // groups led here whose preferred leader is another node
  GroupId balance_cursor_;               // the next balance_leaders() continues after this group
  std::set<NodeId> nodes_awaiting_replicas_;  // nodes that still wait for replicas
  std::map<GroupId, LeaderGroupState> led_groups_;
  std::map<GroupId, Instant> removable_since_;  // replicas that may be destroyed, and since when
  std::map<NodeId, NodeLiveness> liveness_;
  Instant next_balance_;
  meta::LoadBalancer load_balancer_{options_.balance_writes_min};
  Instant next_load_sample_;
  Instant last_needed_at_;  // when the cluster or a group last needed this node
  std::vector<meta::GroupReport> reports_;
  bool report_in_flight_ = false;
  bool command_in_flight_ = false;
  ObjectLifetime lifetime_;
};

}  // namespace quorate::node
