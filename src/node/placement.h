// SPDX-License-Identifier: Apache-2.0
// Placement: moves replicas to where the meta group wants them.
//
// Every node runs one. It reads this node's own copy of the meta state, so it needs neither a
// leader nor messages to know the goal, and does this node's part of it:
//
//   as any node             peers and routes from the map; create and destroy replicas; announce
//                           itself (ActivateNode) after joining; report changed addresses and sites
//   as a group's leader     one step at a time towards the goal (meta/plan.h); report
//                           settled configurations and the own term to the meta group
//   as group 0's leader     found the cluster (Bootstrap); report and evict nodes that are silent
//
// Placement looks at the groups every `reconcile_interval`. That costs nothing while nothing
// changes: only groups that are led here and not yet as wanted (`restless_`) are examined. While
// one step follows another (a node joins, and gets one replica after the other), it looks every
// `hurry_interval`, but for at most a tenth of the time.
//
// Invariants:
//   1. a replica is destroyed only after the plan has allowed it for destroy_after without a break;
//   2. leadership moves for balance with few groups at a time (one in 128 of all per
//      balance_interval and node), only to a peer that has caught up and whose node has all of its
//      replicas, and away from a leader that has led for balance_after;
//   3. at most one report and one other command of this node are on their way.
#pragma once

#include <map>
#include <memory>
#include <set>
#include <string>
#include <vector>

#include "base/function.h"
#include "base/ids.h"
#include "base/time.h"
#include "env/clock.h"
#include "env/timer.h"
#include "meta/api.h"
#include "meta/commands.h"
#include "meta/plan.h"
#include "meta/state.h"
#include "node/node.h"

namespace quorate::node {

struct PlacementOptions {
  // The addresses at which others reach this node. Empty: those in the map.
  meta::Addresses self;
  meta::Site site;
  Duration reconcile_interval = Duration::millis(100);
  Duration hurry_interval = Duration::millis(10);
  // How long a node must be silent towards the leader of group 0 to count as dead, and how long it
  // must answer to count as alive again.
  Duration dead_after = Duration::seconds(10);
  Duration alive_after = Duration::seconds(1);
  // After so much silence its replicas are made again on other nodes. Zero: never.
  Duration evict_after = Duration::seconds(600);
  Duration balance_after = Duration::seconds(3);
  Duration balance_interval = Duration::millis(300);
  Duration destroy_after = Duration::seconds(5);
  // Groups that move to or from one node at the same time: each copies a whole state over the
  // network.
  uint32_t moves_per_node = 2;
  // A removed node may exit after no group has needed it for so long.
  Duration dismissed_after = Duration::seconds(5);
};

class Placement {
 public:
  using Done = UniqueFunction<void(meta::Answer)>;

  // Sets the node's observer and routes. A node without group 0 gets an empty replica of it and
  // waits until a member of the cluster adds it. `node` must outlive this.
  Placement(Node& node, env::Clock& clock, env::Timer& timer, PlacementOptions options);
  ~Placement();
  Placement(const Placement&) = delete;
  Placement& operator=(const Placement&) = delete;

  // The map in this node's copy of group 0; null while it has none. Valid until the next turn.
  [[nodiscard]] const meta::Map* map() const;
  // The whole state, with users and objects.
  [[nodiscard]] const meta::State* state() const;
  // Sends a command to the meta group, wherever its leader is.
  void propose(const meta::Command& command, Done done);
  // The reason why a group that this node leads is not as wanted, or that it is as wanted.
  [[nodiscard]] meta::Reason reason(GroupId group) const;
  // True if this node does not belong to the cluster any more, according to its own copy of the map
  // or to another node.
  [[nodiscard]] bool removed() const;
  // True if, in addition, no group needs its vote until other nodes have replaced it.
  [[nodiscard]] bool dismissed() const {
    return removed() && now_ - needed_at_ >= options_.dismissed_after;
  }
  // True if nothing is left to do for this node: all groups it leads are as wanted, reported and
  // balanced.
  [[nodiscard]] bool at_rest() const {
    return restless_.empty() && unbalanced_.empty() && leaving_.empty();
  }

 private:
  struct Led {
    Term term;
    Instant since;
    Index last_seen;  // end of the log at an earlier look
    Instant seen_at;
    Instant balance_at;
    meta::Reason reason = meta::Reason::kAsWanted;
  };
  struct Health {
    bool alive = false;
    Instant since;
  };

  void reconcile();
  // Something has changed, and a next step may follow from it soon.
  void hurry();
  void adopt(const meta::Map& map);
  void adopt_peers(const meta::Map& map);
  void keep_replicas(const meta::Map& map);
  void destroy_due(const meta::Map& map);
  // Returns true if it transfers the group to balance the load.
  bool attend(const meta::Group& wanted, bool may_balance);
  void balance(const meta::Map& map);
  [[nodiscard]] meta::LeaderView view_of(const meta::Group& wanted, const Group& group,
                                         const Led& led, bool may_balance) const;
  void execute_step(const meta::Step& step, Group& group, Led& led);
  void note_report(const meta::Group& wanted, const Group& group);
  void send_reports();
  void found_cluster();
  void keep_self(const meta::Map& map);
  [[nodiscard]] bool is_needed() const;
  void watch_nodes(const meta::Map& map);
  void evict(const meta::Map& map);
  void say(const meta::Command& command);
  void note(const meta::Answer& answer);
  [[nodiscard]] std::vector<NodeId> routes(GroupId group) const;
  [[nodiscard]] bool leads(GroupId group) const;
  void arm();

  Node& node_;
  meta::Api api_;
  env::Clock& clock_;
  env::Timer& timer_;
  const PlacementOptions options_;
  env::TimerId reconcile_timer_ = env::TimerId::kNone;
  Instant now_;
  Instant reconcile_at_;  // as armed
  Instant hurry_until_;
  Duration reconcile_took_;

  uint64_t generation_ = 0;                  // of the map that was adopted last
  std::map<NodeId, std::string> addresses_;  // as given to the network
  std::vector<GroupId> turns_;
  std::set<GroupId> restless_;
  std::set<GroupId> unbalanced_;  // led here, and another is to lead them
  GroupId balanced_last_;         // of those; the next look goes on behind it
  std::set<NodeId> arriving_;     // nodes that are still to get replicas
  std::map<GroupId, Led> led_;
  std::map<GroupId, Instant> leaving_;  // may be destroyed, since when
  std::map<NodeId, Health> health_;
  Instant next_balance_;
  Instant needed_at_;  // by the cluster, or by a group of it
  std::vector<meta::GroupReport> reports_;
  bool reporting_ = false;
  bool saying_ = false;
  std::shared_ptr<bool> alive_ = std::make_shared<bool>(true);
};

}  // namespace quorate::node
