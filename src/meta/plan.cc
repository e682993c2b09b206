// SPDX-License-Identifier: Apache-2.0
#include "meta/plan.h"

#include <algorithm>
#include <map>

#include "base/assert.h"
#include "base/limits.h"
#include "base/mutant.h"

namespace quorate::meta {
namespace {

size_t majority(size_t voters) { return voters / 2 + 1; }

// Plans the next membership change or leadership transfer of one Raft group.
class ReconcilePlanner {
 public:
  ReconcilePlanner(const Group& group, const LeaderView& view) : group_(group), view_(view) {
    for (const NodeId replica : group.desired_voters) {
      if (!is_voter(replica)) {
        missing_voters_.push_back(replica);
      }
    }
    for (const NodeId voter : view.config.voters) {
      if (!contains(group.desired_voters, voter)) {
        leaving_voters_.push_back(voter);
      }
    }
  }

  ReconcileStep run() const {
    if (!view_.is_config_stable) {
      return wait_step(StepReason::kChanging);
    }
    if (ReconcileStep step = plan_learner_changes(); step.kind != StepKind::kNone) {
      return step;
    }
    if (missing_voters_.empty() && leaving_voters_.empty()) {
      if (!view_.log_keepers.empty()) {
        return plan_leader_transfer(StepReason::kAwaitsArchive);
      }
      return plan_leader_transfer(awaits_learner() ? StepReason::kTargetDown
                                                   : StepReason::kConverged);
    }
    if (contains(leaving_voters_, view_.self)) {
      if (const NodeId transferee = find_transferee(); !transferee.none()) {
        return {StepKind::kTransfer, {}, transferee, StepReason::kLeaderRemoval};
      }
    }
    return plan_voter_change();
  }

 private:
  static ReconcileStep wait_step(StepReason reason) {
    return {StepKind::kNone, {}, NodeId(), reason};
  }

  [[nodiscard]] bool is_voter(NodeId node) const { return contains(view_.config.voters, node); }
  [[nodiscard]] bool is_learner(NodeId node) const { return contains(view_.config.learners, node); }
  [[nodiscard]] bool stays_as_learner(NodeId node) const {
    return contains(group_.learners, node) || contains(view_.log_keepers, node);
  }
  [[nodiscard]] const PeerState* peer(NodeId node) const {
    for (const PeerState& state : view_.peers) {
      if (state.node == node) {
        return &state;
      }
    }
    return nullptr;
  }
  [[nodiscard]] bool is_live(NodeId node) const {
    const PeerState* state = peer(node);
    return node == view_.self || (state != nullptr && state->live);
  }
  [[nodiscard]] bool caught_up(NodeId node) const {
    const PeerState* state = peer(node);
    return node == view_.self ||
           (state != nullptr && state->live && state->caught_up && !state->may_have_lost_data);
  }
  // Returns true if the node could vote in an election now. That matters because an election during
  // a joint change needs majorities of both the old and the new voters. A replica that may have
  // lost data (`may_have_lost_data`) does not count: it must first be repaired by a leader, and
  // during an election there is no leader.
  [[nodiscard]] bool would_vote(NodeId node) const {
    const PeerState* state = peer(node);
    return is_live(node) && (state == nullptr || !state->may_have_lost_data);
  }
  [[nodiscard]] bool can_lead(NodeId node) const { return is_voter(node) && caught_up(node); }
  [[nodiscard]] bool has_voting_quorum(const std::vector<NodeId>& voters) const {
    const auto votes =
        std::ranges::count_if(voters, [this](NodeId node) { return would_vote(node); });
    return static_cast<size_t>(votes) >= majority(voters.size());
  }

  // Plans which learners to add or remove. Learners do not vote, so this is always safe. A new
  // learner needs a copy of the data, and copying is throttled, so learners are added only when it
  // is this group's turn (`may_move_replicas`).
  [[nodiscard]] ReconcileStep plan_learner_changes() const {
    ReconcileStep step{StepKind::kChange, {}, NodeId(), StepReason::kLearnerChange};
    const auto add = [&](NodeId node) {
      if (!is_voter(node) && !is_learner(node) && is_live(node) && view_.may_move_replicas &&
          step.changes.size() < limits::kReplicasMax) {
        step.changes.push_back({MemberChangeKind::kLearner, node});
      }
    };
    for (const NodeId replica : missing_voters_) {
      add(replica);
    }
    for (const NodeId node : group_.learners) {
      add(node);
    }
    for (const NodeId node : view_.config.learners) {
      if (!contains(group_.desired_voters, node) && !stays_as_learner(node) &&
          step.changes.size() < limits::kReplicasMax) {
        step.changes.push_back({MemberChangeKind::kRemove, node});
      }
    }
    if (step.changes.empty()) {
      return wait_step(StepReason::kConverged);
    }
    return step;
  }

  // Returns true if a node should be a learner but has not been added yet. The plan must then not
  // report the group as finished, or the caller would stop checking it. The new node cannot trigger
  // another check itself: for that it needs the cluster map, which it only receives as a learner.
  [[nodiscard]] bool awaits_learner() const {
    return std::ranges::any_of(
        group_.learners, [this](NodeId node) { return !is_voter(node) && !is_learner(node); });
  }

  // Returns a voter that stays in the group and could take over the leadership at once: the
  // preferred leader if possible. Returns zero if there is none.
  [[nodiscard]] NodeId find_transferee() const {
    NodeId transferee;
    for (const NodeId replica : group_.desired_voters) {
      if (replica != view_.self && can_lead(replica) &&
          (transferee.none() || replica == group_.preferred_leader)) {
        transferee = replica;
      }
    }
    return transferee;
  }

  [[nodiscard]] ReconcileStep plan_voter_change() const {
    std::vector<NodeId> to_promote;
    StepReason wait_reason = StepReason::kConverged;
    for (const NodeId replica : missing_voters_) {
      if (is_learner(replica) && caught_up(replica)) {
        to_promote.push_back(replica);
      } else if (is_learner(replica) && is_live(replica)) {
        return plan_leader_transfer(
            StepReason::kCatchingUp);  // wait for it, so that all are promoted in one change
      } else {
        wait_reason = is_live(replica) ? StepReason::kMoveThrottled : StepReason::kTargetDown;
      }
    }
    const std::vector<NodeId> to_remove = choose_voters_to_remove(to_promote.size());
    // Never exceed kReplicasMax voters. Normally a voter leaves for each one that enters. But a
    // leader cannot be removed until it has a successor, so a full group may have no room yet.
    const size_t free_slots =
        limits::kReplicasMax - (view_.config.voters.size() - to_remove.size());
    to_promote.resize(std::min(to_promote.size(), free_slots));
    if (to_promote.empty() && to_remove.empty()) {
      if (wait_reason != StepReason::kConverged) {
        return plan_leader_transfer(wait_reason);
      }
      return wait_step(StepReason::kNoSuccessor);
    }
    std::vector<NodeId> new_voters = view_.config.voters;
    ReconcileStep step{StepKind::kChange, {}, NodeId(), StepReason::kVoterChange};
    for (const NodeId replica : to_promote) {
      new_voters.push_back(replica);
      step.changes.push_back({MemberChangeKind::kVoter, replica});
    }
    for (const NodeId node : to_remove) {
      std::erase(new_voters, node);
      step.changes.push_back(
          {stays_as_learner(node) ? MemberChangeKind::kLearner : MemberChangeKind::kRemove, node});
    }
    if (!has_voting_quorum(view_.config.voters) || !has_voting_quorum(new_voters)) {
      return wait_step(StepReason::kNoQuorum);
    }
    return step;
  }

  // Chooses the voters to remove in a change that adds `promoted_count` new voters. The group must
  // keep at least its target number of voters. Dead voters are chosen first, and the leader is
  // never chosen.
  [[nodiscard]] std::vector<NodeId> choose_voters_to_remove(size_t promoted_count) const {
    std::vector<NodeId> to_remove = leaving_voters_;
    std::erase(to_remove, view_.self);
    std::stable_sort(to_remove.begin(), to_remove.end(),
                     [this](NodeId a, NodeId b) { return !is_live(a) && is_live(b); });
    const size_t new_voter_count = view_.config.voters.size() + promoted_count;
    const size_t surplus = new_voter_count > group_.desired_voters.size()
                               ? new_voter_count - group_.desired_voters.size()
                               : 0;
    to_remove.resize(std::min(to_remove.size(), surplus));
    return to_remove;
  }

  [[nodiscard]] ReconcileStep plan_leader_transfer(StepReason fallback_reason) const {
    const NodeId preferred = group_.preferred_leader;
    if (view_.may_balance && !preferred.none() && preferred != view_.self && can_lead(preferred)) {
      return {StepKind::kTransfer, {}, preferred, StepReason::kBalance};
    }
    return wait_step(fallback_reason);
  }

  const Group& group_;
  const LeaderView& view_;
  std::vector<NodeId> missing_voters_;  // nodes that should be voters but are not yet
  std::vector<NodeId> leaving_voters_;  // voters that should be removed
};

// Returns the group's voters as far as the meta group knows: the last reported ones, or the
// founding members if there was no report yet.
std::vector<NodeId> known_voters(const Group& group) {
  if (group.reported.term.none()) {
    return group.initial_members;
  }
  return group.reported.members.voters;
}

bool is_alive(const ClusterMap& map, NodeId node) {
  const Node* found = map.node(node);
  return found != nullptr && found->state != NodeState::kRemoved && !found->dead;
}

// Returns the nodes that are involved in moving this group's replicas. The result is empty if no
// move is needed or possible.
std::vector<NodeId> nodes_involved_in_move(const ClusterMap& map, const Group& group) {
  const std::vector<NodeId> voters = known_voters(group);
  const auto alive =
      std::ranges::count_if(voters, [&](NodeId node) { return is_alive(map, node); });
  if (static_cast<size_t>(alive) < majority(voters.size())) {
    return {};
  }
  std::vector<NodeId> nodes;
  for (const NodeId replica : group.desired_voters) {
    if (!contains(voters, replica) && is_alive(map, replica)) {
      nodes.push_back(replica);
    }
  }
  if (nodes.empty()) {
    return {};
  }
  for (const NodeId voter : voters) {
    if (!contains(group.desired_voters, voter) && is_alive(map, voter)) {
      nodes.push_back(voter);
    }
  }
  return nodes;
}

bool is_assigned_to(const Group& group, NodeId node) {
  return contains(group.desired_voters, node) || contains(group.learners, node);
}

}  // namespace

ReconcileStep next_step(const Group& group, const LeaderView& view) {
  return ReconcilePlanner(group, view).run();
}

std::string_view name_of(StepReason reason) {
  switch (reason) {
    case StepReason::kConverged: return "as_wanted";
    case StepReason::kChanging: return "changing";
    case StepReason::kMoveThrottled: return "no_turn";
    case StepReason::kTargetDown: return "target_down";
    case StepReason::kCatchingUp: return "catching_up";
    case StepReason::kNoQuorum: return "no_quorum";
    case StepReason::kNoSuccessor: return "nobody_to_lead";
    case StepReason::kLearnerChange: return "learners";
    case StepReason::kVoterChange: return "swap";
    case StepReason::kLeaderRemoval: return "hand_over";
    case StepReason::kAwaitsArchive: return "awaits_archive";
    case StepReason::kBalance: return "balance";
  }
  return "";
}

std::vector<GroupId> groups_allowed_to_move(const ClusterMap& map, uint32_t per_node_max) {
  std::vector<GroupId> admitted;
  std::map<NodeId, uint32_t> moves_per_node;
  for (const Group& group : map.groups) {
    if (group.id == kMetaGroup) {
      admitted.push_back(group.id);
      continue;
    }
    const std::vector<NodeId> nodes = nodes_involved_in_move(map, group);
    const bool is_within_limit = std::ranges::all_of(nodes, [&](NodeId node) {
      const auto at = moves_per_node.find(node);
      return at == moves_per_node.end() || at->second < per_node_max;
    });
    if (!nodes.empty() && is_within_limit) {
      admitted.push_back(group.id);
      for (const NodeId node : nodes) {
        ++moves_per_node[node];
      }
    }
  }
  return admitted;
}

LocalReplicaChanges local_replica_changes(const ClusterMap& map, NodeId self,
                                          const std::vector<LocalReplica>& local) {
  LocalReplicaChanges changes;
  auto at = local.begin();
  for (const Group& group : map.groups) {
    while (at != local.end() && at->group < group.id) {
      ++at;
    }
    const bool has_replica = at != local.end() && at->group == group.id;
    const ReportedMembership& reported = group.reported;
    const bool is_in_group = reported.term.none() ? contains(group.initial_members, self)
                                                  : is_member(reported.members, self);
    const bool needed = (is_in_group && !MUTANT(destroys_members)) || is_assigned_to(group, self);
    if (needed && !has_replica) {
      changes.create.push_back(group.id);
    }
    if (has_replica && group.id != kMetaGroup && !is_assigned_to(group, self)) {
      changes.leaving.push_back(group.id);
    }
    // A node never destroys its replica of the meta group here, because it gets the cluster map
    // from that replica.
    if (!needed && has_replica && group.id != kMetaGroup && !reported.term.none() &&
        // Keep a replica whose Raft configuration is newer than the leader's last report: this node
        // may have been added to the group again.
        (at->config_index <= reported.config_index || MUTANT(destroys_members))) {
      changes.destroy.push_back(group.id);
    }
  }
  return changes;
}

}  // namespace quorate::meta
