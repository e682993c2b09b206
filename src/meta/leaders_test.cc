// SPDX-License-Identifier: Apache-2.0
// Tests of the groups that new keyspaces get, and of the rules for their leaders.
#include <gtest/gtest.h>

#include <algorithm>
#include <map>
#include <set>

#include "meta/image_testing.h"
#include "meta/state.h"

namespace quorate::meta {
namespace {

class LeadersTest : public ::testing::Test {
 protected:
  static NodeSpec node_spec(uint32_t id) {
    return {NodeId(id), {"h" + std::to_string(id), "", ""}};
  }

  void bootstrap(uint32_t nodes, uint64_t cluster_id = 1) {
    Bootstrap command;
    command.settings.cluster_id = cluster_id;
    for (uint32_t id = 1; id <= nodes; ++id) {
      command.nodes.push_back(node_spec(id));
    }
    state_ = std::make_unique<State>();
    ASSERT_TRUE(run(command).ok());
  }
  Answer run(const Command& command) {
    Answer answer = state_->apply(command, {});
    state_->check_invariants();
    return answer;
  }
  // All creations have the same candidates, like simultaneous ones.
  GroupId create(const std::string& name) {
    CreateKeyspace command{{ServiceId::kKv, name, 1, ""}, 1, {}};
    for (uint32_t id = 1; id <= 12; ++id) {
      command.candidates.push_back({GroupId(id)});
    }
    return std::get<ObjectFound>(*run(command)).object.partitions.front();
  }
  [[nodiscard]] const Group& group(GroupId id) const { return *state_->map().group(id); }
  [[nodiscard]] NodeId leader(GroupId id) const { return group(id).preferred_leader; }
  [[nodiscard]] NodeId follower(GroupId id) const {
    return group(id).desired_voters[group(id).desired_voters[0] == leader(id) ? 1 : 0];
  }

  std::unique_ptr<State> state_;
};

TEST_F(LeadersTest, new_keyspaces_get_unused_groups_also_after_a_drop_and_a_snapshot) {
  bootstrap(3);
  ASSERT_TRUE(run(CreateObject{ServiceId::kKv, "default", 1, ""}).ok());
  std::set<GroupId> used = {GroupId(1)};
  for (int number = 0; number < 11; ++number) {
    EXPECT_TRUE(used.insert(create("k" + std::to_string(number))).second);
  }
  for (const std::string name : {"k4", "k9"}) {
    const CatalogObject dropped = *state_->object(ServiceId::kKv, name);
    ASSERT_TRUE(run(ChangeObject{ServiceId::kKv, name, dropped.id, "", "", true}).ok());
    EXPECT_EQ(create(name + "b"), dropped.partitions.front());
    auto copy = std::make_unique<State>();
    ASSERT_TRUE(copy_via_snapshot(*state_, *copy, 100).ok());
    state_ = std::move(copy);
  }
}

TEST_F(LeadersTest, invalid_candidates_are_refused) {
  bootstrap(3);
  using Candidates = std::vector<CreateKeyspace::Candidate>;
  for (const Candidates& candidates :
       {Candidates{{GroupId(1)}}, Candidates{{GroupId(0)}, {GroupId(1)}},
        Candidates{{GroupId(1)}, {GroupId(1)}}, Candidates{{GroupId(1)}, {GroupId(13)}}}) {
    EXPECT_EQ(run(CreateKeyspace{{ServiceId::kKv, "a", 2, ""}, 1, candidates}).status().code(),
              Code::kInvalidArgument);
  }
}

TEST_F(LeadersTest, five_keyspaces_and_the_default_get_six_leaders_before_or_after_growth) {
  for (uint64_t cluster_id = 1; cluster_id <= 40; ++cluster_id) {
    const uint32_t founders = cluster_id % 2 == 0 ? 6 : 3;
    bootstrap(founders, cluster_id);
    std::vector<GroupId> used = {GroupId(1)};
    for (const char* const name : {"a", "b", "c", "d", "e"}) {
      used.push_back(create(name));
    }
    for (const GroupId id : used) {
      ASSERT_TRUE(run(ReportGroupUse{id, {true, {}}}).ok());
    }
    for (uint32_t id = founders + 1; id <= 6; ++id) {
      ASSERT_TRUE(run(AddNode{node_spec(id), {}}).ok() && run(ActivateNode{NodeId(id)}).ok());
    }
    std::set<NodeId> leaders;
    for (const GroupId id : used) {
      leaders.insert(leader(id));
    }
    EXPECT_EQ(leaders.size(), 6u) << cluster_id;
    EXPECT_EQ(std::get<PlacementResult>(*run(Rebalance())).leaders_moved, 0u);
  }
}

TEST_F(LeadersTest, a_leader_of_volatile_keys_stays_and_the_other_keyspace_moves) {
  for (const bool is_first_volatile : {true, false}) {
    bootstrap(3);
    const GroupId kept(is_first_volatile ? 1 : 2);
    const GroupId moved(is_first_volatile ? 2 : 1);
    const NodeId node = leader(moved);
    ASSERT_TRUE(run(ReportGroupUse{moved, {true, {}}}).ok());
    ASSERT_TRUE(run(ReportGroupUse{kept, {true, node}}).ok());
    EXPECT_EQ(leader(kept), node);
    EXPECT_NE(leader(moved), node);
    EXPECT_EQ(run(PinLeader{kept, follower(kept)}).status().code(), Code::kPreconditionFailed);
  }
}

TEST_F(LeadersTest, a_pin_yields_to_a_dead_node_volatile_keys_and_a_drain) {
  bootstrap(4);
  const GroupId id(5);
  const NodeId node = follower(id);
  ASSERT_TRUE(run(PinLeader{id, node}).ok());
  EXPECT_EQ(leader(id), node);
  State copy;
  ASSERT_TRUE(copy_via_snapshot(*state_, copy, 100).ok());
  EXPECT_EQ(copy.map(), state_->map());

  ASSERT_TRUE(run(SetNodeDead{node, true}).ok());
  const NodeId substitute = leader(id);
  EXPECT_NE(substitute, node);
  ASSERT_TRUE(run(ReportGroupUse{id, {true, substitute}}).ok());
  ASSERT_TRUE(run(SetNodeDead{node, false}).ok());
  EXPECT_EQ(leader(id), substitute);
  ASSERT_TRUE(run(ReportGroupUse{id, {}}).ok());
  EXPECT_EQ(leader(id), node);

  ASSERT_TRUE(run(DrainNode{node, false}).ok());
  EXPECT_NE(leader(id), node);
  EXPECT_EQ(run(PinLeader{GroupId(6), node}).status().code(), Code::kPreconditionFailed);
  ASSERT_TRUE(run(RemoveNode{node, true}).ok());
  EXPECT_TRUE(group(id).leader_rule.pinned.none());
}

TEST_F(LeadersTest, only_the_new_commands_need_the_new_format_level) {
  EXPECT_EQ(level_of(EvictNode()), 0);
  EXPECT_EQ(level_of(CreateKeyspace()), 4);
  EXPECT_EQ(level_of(PinLeader()), 4);
  EXPECT_EQ(level_of(ReportGroupUse()), 4);
}

}  // namespace
}  // namespace quorate::meta
