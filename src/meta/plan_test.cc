// SPDX-License-Identifier: Apache-2.0
// Table tests of the planner, and an exhaustive check of small groups against the rules in plan.h.
#include "meta/plan.h"

#include <gtest/gtest.h>

#include <algorithm>
#include <string>

namespace quorate::meta {
namespace {

std::vector<NodeId> nodes(const std::string& digits) {
  std::vector<NodeId> out;
  for (const char digit : digits) {
    out.emplace_back(static_cast<uint32_t>(digit - '0'));
  }
  return out;
}

std::string say_step(const ReconcileStep& step) {
  std::string out;
  if (step.kind == StepKind::kTransfer) {
    out = "transfer " + std::to_string(step.target.value()) + " ";
  }
  for (const MemberChange& change : step.changes) {
    constexpr const char* kVerbs[] = {"", "voter ", "learner ", "remove "};
    out += kVerbs[static_cast<int>(change.kind)] + std::to_string(change.node.value()) + " ";
  }
  return out + "(" + std::string(name_of(step.reason)) + ")";
}

struct PlanRow {
  const char* what;
  std::string wanted;
  std::string voters;
  std::string learners;
  int leader;
  std::string live;  // live nodes other than the leader
  std::string caught;
  std::string expected;
};

LeaderView view_of(const PlanRow& row) {
  LeaderView view;
  view.self = NodeId(static_cast<uint32_t>(row.leader));
  view.config.voters = nodes(row.voters);
  view.config.learners = nodes(row.learners);
  view.is_config_stable = true;
  view.may_move_replicas = true;
  view.may_balance = true;
  for (const NodeId node : nodes(row.live)) {
    view.peers.push_back({node, true, contains(nodes(row.caught), node)});
  }
  return view;
}

TEST(plan, a_membership_change_proceeds_one_step_at_a_time) {
  const PlanRow rows[] = {
      {"nothing to do", "123", "123", "", 1, "23", "23", "(as_wanted)"},
      {"a new node learns first", "124", "123", "", 1, "234", "23", "learner 4 (learners)"},
      {"until it has caught up", "124", "123", "4", 1, "234", "23", "(catching_up)"},
      {"then both at once", "124", "123", "4", 1, "234", "234", "voter 4 remove 3 (swap)"},
      {"a dead node is not even invited", "124", "123", "", 1, "23", "23", "(target_down)"},
      {"nor waited for once it learns", "1245", "123", "45", 1, "235", "235", "voter 5 (swap)"},
      {"two catch up: one change for both", "1245", "1239", "45", 1, "23459", "2359",
       "(catching_up)"},
      {"both", "1245", "1239", "45", 1, "23459", "23459",
       "voter 4 voter 5 remove 3 remove 9 (swap)"},
      {"a leader that is to go hands over first", "234", "123", "4", 1, "234", "234",
       "transfer 2 (hand_over)"},
      {"to one that has caught up", "234", "123", "4", 1, "234", "34", "transfer 3 (hand_over)"},
      {"nobody can take over yet", "23", "123", "", 1, "23", "", "(nobody_to_lead)"},
      {"the only voter makes room first", "2", "1", "2", 1, "2", "2", "voter 2 (swap)"},
      {"all are exchanged, the leader last", "456", "123", "456", 1, "23456", "23456",
       "voter 4 voter 5 voter 6 remove 2 remove 3 (swap)"},
      {"a dead member goes first", "145", "123", "4", 1, "24", "24", "voter 4 remove 3 (swap)"},
      {"fewer replicas", "123", "12345", "", 1, "2345", "2345", "remove 4 remove 5 (swap)"},
      {"not if those that stay are down", "123", "12345", "", 1, "45", "45", "(no_quorum)"},
      {"more replicas", "12345", "123", "45", 1, "2345", "2345", "voter 4 voter 5 (swap)"},
      {"a learner that nobody wants goes", "123", "123", "7", 1, "23", "23", "remove 7 (learners)"},
      {"in one change with one that comes", "124", "123", "7", 1, "234", "234",
       "learner 4 remove 7 (learners)"},
  };
  for (const PlanRow& row : rows) {
    Group group;
    group.id = GroupId(1);
    group.desired_voters = nodes(row.wanted);
    EXPECT_EQ(say_step(next_step(group, view_of(row))), row.expected) << row.what;
  }
}

TEST(plan, a_voter_whose_log_an_archive_needs_stays_as_a_learner) {
  Group group;
  group.id = GroupId(1);
  group.desired_voters = nodes("124");
  const PlanRow rows[] = {
      {"", "", "123", "4", 1, "234", "234", "voter 4 learner 3 (swap)"},
      {"", "", "124", "3", 1, "234", "234", "(awaits_archive)"},
  };
  for (const PlanRow& row : rows) {
    LeaderView view = view_of(row);
    view.log_keepers = nodes("3");
    EXPECT_EQ(say_step(next_step(group, view)), row.expected);
  }
}

TEST(plan, leadership_moves_to_the_preferred_node_only_when_it_is_ready_and_allowed) {
  Group group;
  group.id = GroupId(1);
  group.desired_voters = nodes("123");
  group.preferred_leader = NodeId(3);
  const PlanRow row{"", "123", "123", "", 1, "23", "23", ""};
  LeaderView view = view_of(row);
  EXPECT_EQ(say_step(next_step(group, view)), "transfer 3 (balance)");
  view.may_balance = false;
  EXPECT_EQ(say_step(next_step(group, view)), "(as_wanted)");
  view.may_balance = true;
  view.peers[1].caught_up = false;
  EXPECT_EQ(say_step(next_step(group, view)), "(as_wanted)");
  view.peers[1] = {NodeId(3), true, true};
  view.self = NodeId(3);
  EXPECT_EQ(say_step(next_step(group, view)), "(as_wanted)");
}

TEST(plan, a_replica_that_could_not_vote_after_a_restart_does_not_count_for_the_quorum) {
  Group group;
  group.id = GroupId(1);
  group.desired_voters = nodes("124");
  LeaderView view = view_of({"", "", "123", "4", 1, "234", "234", ""});
  view.peers[2].may_have_lost_data = true;
  EXPECT_EQ(say_step(next_step(group, view)), "(catching_up)");
  view.peers[2].may_have_lost_data = false;
  view.peers[0].may_have_lost_data = true;
  EXPECT_EQ(say_step(next_step(group, view)), "voter 4 remove 3 (swap)")
      << "1 and 4 elect, 1 and 3 too";
  view.peers[1].live = false;
  EXPECT_EQ(say_step(next_step(group, view)), "(no_quorum)") << "of 1 2 3 only 1 is sure to vote";

  group.desired_voters = nodes("12");
  view = view_of({"", "", "123", "", 1, "23", "23", ""});
  EXPECT_EQ(say_step(next_step(group, view)), "remove 3 (swap)");
  view.peers.push_back({view.self, true, true, true});
  EXPECT_EQ(say_step(next_step(group, view)), "(no_quorum)") << "the leader itself may be in doubt";
}

TEST(plan, a_throttled_group_adds_no_learner_but_finishes_a_move_in_progress) {
  Group group;
  group.id = GroupId(1);
  group.desired_voters = nodes("124");
  LeaderView view = view_of({"", "", "123", "", 1, "234", "234", ""});
  view.may_move_replicas = false;
  EXPECT_EQ(say_step(next_step(group, view)), "(no_turn)");
  view.config.learners = nodes("4");
  EXPECT_EQ(say_step(next_step(group, view)), "voter 4 remove 3 (swap)");
  view.is_config_stable = false;
  EXPECT_EQ(say_step(next_step(group, view)), "(changing)");
}

TEST(plan, all_non_voters_of_the_meta_group_are_learners_including_demoted_voters) {
  Group group;
  group.id = kMetaGroup;
  group.desired_voters = nodes("123");
  group.learners = nodes("45");
  EXPECT_EQ(say_step(next_step(group, view_of({"", "", "123", "", 1, "2345", "23", ""}))),
            "learner 4 learner 5 (learners)");
  EXPECT_EQ(say_step(next_step(group, view_of({"", "", "1234", "5", 1, "2345", "2345", ""}))),
            "learner 4 (swap)");
}

TEST(plan, the_plan_waits_for_a_new_learner_that_does_not_respond_yet) {
  Group group;
  group.id = kMetaGroup;
  group.desired_voters = nodes("123");
  group.learners = nodes("4");
  EXPECT_EQ(say_step(next_step(group, view_of({"", "", "123", "", 1, "23", "23", ""}))),
            "(target_down)");
  EXPECT_EQ(say_step(next_step(group, view_of({"", "", "123", "", 1, "234", "23", ""}))),
            "learner 4 (learners)");
  EXPECT_EQ(say_step(next_step(group, view_of({"", "", "123", "4", 1, "23", "23", ""}))),
            "(as_wanted)");
}

// ---- every combination --------------------------------------------------------------------------

constexpr int kNodes = 4;
constexpr int kPerNode = 18;  // 3 roles x wanted or not x 3 health states

struct Combination {
  Group group;
  LeaderView view;
};

Combination combination(int number, uint32_t leader) {
  Combination made;
  made.group.id = GroupId(1);
  made.view.self = NodeId(leader);
  made.view.is_config_stable = true;
  made.view.may_move_replicas = true;
  for (uint32_t n = 1; n <= kNodes; ++n, number /= kPerNode) {
    const int code = number % kPerNode;
    const NodeId node(n);
    if (code % 3 == 1) {
      made.view.config.learners.push_back(node);
    } else if (code % 3 == 2) {
      made.view.config.voters.push_back(node);
    }
    if ((code / 3) % 2 == 1) {
      made.group.desired_voters.push_back(node);
    }
    if (n != leader) {
      made.view.peers.push_back({node, code / 6 > 0, code / 6 > 1});
    }
  }
  return made;
}

bool is_live(const LeaderView& view, NodeId node, bool caught) {
  return node == view.self ||
         std::any_of(view.peers.begin(), view.peers.end(), [&](const PeerState& peer) {
           return peer.node == node && peer.live && (peer.caught_up || !caught);
         });
}

bool quorum_lives(const LeaderView& view, const std::vector<NodeId>& voters) {
  const auto live = std::count_if(voters.begin(), voters.end(),
                                  [&](NodeId node) { return is_live(view, node, false); });
  return static_cast<size_t>(live) > voters.size() / 2;
}

void check_rules(const Combination& made, const ReconcileStep& step) {
  const Members& old = made.view.config;
  std::vector<NodeId> after = old.voters;
  for (const MemberChange& change : step.changes) {
    if (change.kind == MemberChangeKind::kVoter) {
      ASSERT_TRUE(contains(old.learners, change.node)) << "nobody votes before it has learnt";
      ASSERT_TRUE(is_live(made.view, change.node, true)) << "nor before it has caught up";
      ASSERT_TRUE(contains(made.group.desired_voters, change.node));
      after.push_back(change.node);
    } else if (change.kind == MemberChangeKind::kRemove) {
      ASSERT_NE(change.node, made.view.self) << "who leads does not leave";
      ASSERT_FALSE(contains(made.group.desired_voters, change.node));
      std::erase(after, change.node);
    }
  }
  if (after != old.voters) {
    ASSERT_TRUE(quorum_lives(made.view, old.voters) && quorum_lives(made.view, after));
    ASSERT_GE(after.size(), std::min(old.voters.size(), made.group.desired_voters.size()));
  }
  if (step.kind == StepKind::kTransfer) {
    ASSERT_TRUE(contains(old.voters, step.target) && is_live(made.view, step.target, true));
  }
}

TEST(plan, the_next_membership_change_is_safe_in_every_state_of_four_nodes) {
  int total = 1;
  for (int n = 0; n < kNodes; ++n) {
    total *= kPerNode;
  }
  int changes = 0;
  int stuck = 0;
  for (int number = 0; number < total; ++number) {
    for (uint32_t leader = 1; leader <= kNodes; ++leader) {
      const Combination made = combination(number, leader);
      if (!contains(made.view.config.voters, made.view.self) || made.group.desired_voters.empty()) {
        continue;
      }
      const ReconcileStep step = next_step(made.group, made.view);
      check_rules(made, step);
      if (HasFatalFailure()) {
        FAIL() << number << " " << leader;
      }
      changes += step.kind == StepKind::kNone ? 0 : 1;
      // If all peers have caught up, there must be a next step until the group has converged.
      const bool well = std::all_of(made.view.peers.begin(), made.view.peers.end(),
                                    [](const PeerState& peer) { return peer.caught_up; });
      stuck +=
          well && step.kind == StepKind::kNone && step.reason != StepReason::kConverged ? 1 : 0;
    }
  }
  EXPECT_GT(changes, 10'000);
  EXPECT_EQ(stuck, 0);
}

// ---- turns, replicas ----------------------------------------------------------------------------

Group moving(uint32_t id, const std::string& wanted, const std::string& has) {
  Group group;
  group.id = GroupId(id);
  group.desired_voters = nodes(wanted);
  group.reported = {Term(1), NodeId(1), Index(10), {nodes(has), {}, {}}};
  return group;
}

ClusterMap map_of(uint32_t node_count, std::vector<Group> groups) {
  ClusterMap map;
  for (uint32_t n = 1; n <= node_count; ++n) {
    Node node;
    node.id = NodeId(n);
    node.state = NodeState::kActive;
    map.nodes.push_back(node);
  }
  map.groups.push_back(moving(0, "123", "123"));
  map.groups.insert(map.groups.end(), groups.begin(), groups.end());
  return map;
}

std::vector<GroupId> groups(std::vector<uint32_t> numbers) {
  std::vector<GroupId> out;
  for (const uint32_t number : numbers) {
    out.emplace_back(number);
  }
  return out;
}

TEST(plan, concurrent_replica_moves_are_limited_per_node) {
  ClusterMap map =
      map_of(6, {moving(1, "124", "123"), moving(2, "134", "123"), moving(3, "123", "123"),
                 moving(4, "125", "126"), moving(5, "234", "123")});
  EXPECT_EQ(groups_allowed_to_move(map, 1), groups({0, 1, 4})) << "2 and 5 would load node 4 too";
  EXPECT_EQ(groups_allowed_to_move(map, 2), groups({0, 1, 2, 4}));
  EXPECT_EQ(groups_allowed_to_move(map, 9), groups({0, 1, 2, 4, 5}));
}

TEST(plan, a_group_that_cannot_move_does_not_block_other_groups) {
  ClusterMap map = map_of(6, {moving(1, "124", "123"), moving(2, "134", "135")});
  map.node(NodeId(2))->dead = true;
  map.node(NodeId(3))->dead = true;
  EXPECT_EQ(groups_allowed_to_move(map, 1), groups({0, 2})) << "1 has lost its majority";
  map.node(NodeId(2))->dead = false;
  EXPECT_EQ(groups_allowed_to_move(map, 1), groups({0, 1}));
  map.node(NodeId(4))->dead = true;
  EXPECT_EQ(groups_allowed_to_move(map, 1), groups({0})) << "the target is dead";
}

TEST(plan, a_replica_is_created_when_assigned_and_destroyed_after_it_left_its_group) {
  Group unreported = moving(4, "124", "");
  unreported.reported = ReportedMembership();
  unreported.initial_members = nodes("126");
  const ClusterMap map = map_of(
      6, {moving(1, "124", "123"), moving(2, "124", "124"), moving(3, "123", "126"), unreported});
  const auto work = [&](uint32_t node, const std::vector<LocalReplica>& local) {
    return local_replica_changes(map, NodeId(node), local);
  };
  EXPECT_EQ(work(4, {}).create, groups({1, 2, 4}));
  EXPECT_EQ(work(6, {}).create, groups({3, 4})) << "named by the last configuration, or by birth";
  // On node 3: group 1 still lists the node, group 2 does not, and group 4 is unknown.
  const auto local = [](uint32_t index) {
    return std::vector<LocalReplica>{{GroupId(0), Index(1)},
                                     {GroupId(1), Index(1)},
                                     {GroupId(2), Index(index)},
                                     {GroupId(3), Index(1)},
                                     {GroupId(4), Index(1)}};
  };
  EXPECT_EQ(work(3, local(10)).destroy, groups({2}));
  EXPECT_EQ(work(3, local(11)).destroy, groups({})) << "it knows better than the report";
  EXPECT_EQ(work(5, local(1)).destroy, groups({1, 2, 3})) << "never the meta group";
}

}  // namespace
}  // namespace quorate::meta
