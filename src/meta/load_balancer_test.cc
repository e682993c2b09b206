// SPDX-License-Identifier: Apache-2.0
#include "meta/load_balancer.h"

#include <gtest/gtest.h>

#include <set>

#include "base/prng.h"
#include "meta/image_testing.h"
#include "meta/state.h"

namespace quorate::meta {
namespace {

constexpr int kRoundSeconds = LoadBalancer::kPeriods * LoadBalancer::kSamplesPerPeriod;
constexpr GroupLoad kBusy{.writes = 5'000};

class LoadBalancerTest : public ::testing::Test {
 protected:
  void bootstrap(uint32_t nodes, uint64_t cluster_id = 1) {
    Bootstrap command;
    command.settings.cluster_id = cluster_id;
    for (uint32_t id = 1; id <= nodes; ++id) {
      command.nodes.push_back({NodeId(id), {"h" + std::to_string(id), "", ""}});
    }
    state_ = std::make_unique<State>();
    run(command);
  }
  // Applies the command, and lets all groups follow the map at once.
  void run(const Command& command) {
    ASSERT_TRUE(state_->apply(command, {}).ok());
    ReportGroups reports;
    ++term_;
    for (const Group& group : state_->map().groups) {
      reports.reports.push_back(
          {group.id,
           {Term(term_), group.preferred_leader, Index(term_), {group.desired_voters, {}, {}}}});
    }
    ASSERT_TRUE(state_->apply(reports, {}).ok());
    state_->check_invariants();
  }
  // Returns the number of moves.
  size_t offer(const GroupLoads& loads, int seconds) {
    size_t count = 0;
    for (; seconds > 0; --seconds) {
      now_ = now_ + LoadBalancer::kSampleInterval;
      const std::vector<LeaderMove> moves = balancer_.add_sample(
          state_->map(), loads, now_, [this](NodeId, NodeId target) { return target != unfit_; });
      count += moves.size();
      run(MoveLeaders{moves});
    }
    return count;
  }
  [[nodiscard]] GroupLoads busy_groups_of(NodeId node, GroupLoad load = kBusy) const {
    GroupLoads loads;
    for (const Group& group : state_->map().groups) {
      if (group.preferred_leader == node) {
        loads[group.id] = load;
      }
    }
    return loads;
  }
  [[nodiscard]] NodeId leader(GroupId id) const {
    return state_->map().group(id)->preferred_leader;
  }
  [[nodiscard]] std::set<NodeId> leaders(const GroupLoads& loads) const {
    std::set<NodeId> nodes;
    for (const auto& [id, load] : loads) {
      nodes.insert(leader(id));
    }
    return nodes;
  }

  std::unique_ptr<State> state_;
  LoadBalancer balancer_{1'000};
  Instant now_;
  uint64_t term_ = 0;
  NodeId unfit_;
};

TEST_F(LoadBalancerTest, busy_groups_spread_in_one_round_after_a_lasting_imbalance) {
  for (const GroupLoad load : {kBusy, GroupLoad{.reads = 5'000}}) {
    bootstrap(3);
    now_ = now_ + LoadBalancer::kRestAfterMove;
    balancer_.reset();
    const GroupLoads loads = busy_groups_of(NodeId(1), load);
    EXPECT_EQ(offer(loads, kRoundSeconds - 1), 0u);
    EXPECT_EQ(offer(loads, 1), 2u);
    EXPECT_EQ(leaders(loads).size(), 3u);
    EXPECT_EQ(offer(loads, 300), 0u);
    EXPECT_EQ(offer({}, 100), 0u);
  }
}

TEST_F(LoadBalancerTest, bursts_and_light_loads_move_nothing) {
  bootstrap(3);
  for (int burst = 0; burst < 10; ++burst) {
    EXPECT_EQ(offer(busy_groups_of(NodeId(1)), 10) + offer({}, 11), 0u);
  }
  EXPECT_EQ(offer(busy_groups_of(NodeId(1), {.writes = 200}), 100), 0u);
}

TEST_F(LoadBalancerTest, a_hot_group_stays_and_its_neighbours_move) {
  bootstrap(3);
  GroupLoads loads = busy_groups_of(NodeId(1));
  const GroupId hot = loads.begin()->first;
  loads[hot] = {.writes = 50'000};
  EXPECT_EQ(offer({{hot, loads[hot]}}, 100), 0u);
  EXPECT_EQ(offer(loads, 300), loads.size() - 1);
  EXPECT_EQ(leader(hot), NodeId(1));
}

TEST_F(LoadBalancerTest, leaders_come_to_rest_under_any_steady_load_with_noise) {
  for (uint64_t seed = 1; seed <= 20; ++seed) {
    Prng prng(seed);
    bootstrap(3 + static_cast<uint32_t>(seed % 7), seed);
    GroupLoads steady;
    for (GroupId id(1); id.value() <= 12; id = id.next()) {
      steady[id] = {.writes = prng.below(3) * prng.below(9'000), .reads = prng.below(5'000)};
    }
    const auto offer_with_noise = [&](int seconds) {
      size_t count = 0;
      for (; seconds > 0; --seconds) {
        GroupLoads loads = steady;
        for (auto& [id, load] : loads) {
          load.writes = load.writes * (95 + prng.below(11)) / 100;
        }
        count += offer(loads, 1);
      }
      return count;
    };
    const size_t early_moves = offer_with_noise(200);
    EXPECT_LE(early_moves, steady.size()) << seed;
    EXPECT_LE(offer_with_noise(400), 1u) << seed;  // noise may tip a move that is on the threshold
  }
}

// Equal loads put some moves close to a threshold, so noise decides when they happen.
TEST_F(LoadBalancerTest, strong_noise_never_brings_back_an_earlier_placement) {
  for (uint64_t seed = 1; seed <= 12; ++seed) {
    Prng prng(seed);
    bootstrap(3 + static_cast<uint32_t>(seed % 3), seed);
    GroupLoads loads = busy_groups_of(NodeId(1));
    std::set<std::vector<NodeId>> placements;
    for (int second = 0; second < 1'800; ++second) {
      for (auto& [id, load] : loads) {
        load.writes = kBusy.writes * (65 + prng.below(71)) / 100;
      }
      if (offer(loads, 1) > 0 || second == 0) {
        std::vector<NodeId> placement;
        for (const auto& [id, load] : loads) {
          placement.push_back(leader(id));
        }
        ASSERT_TRUE(placements.insert(placement).second) << seed;
      }
    }
    EXPECT_GT(placements.size(), 1u) << seed;
    EXPECT_LE(placements.size(), 1 + loads.size()) << seed;
  }
}

TEST_F(LoadBalancerTest, pins_volatile_keys_and_unfit_nodes_win) {
  bootstrap(3);
  const GroupLoads loads = busy_groups_of(NodeId(1));
  const GroupId pinned = loads.begin()->first;
  const GroupId volatile_group = std::next(loads.begin())->first;
  run(PinLeader{pinned, NodeId(1)});
  run(ReportGroupUse{volatile_group, {false, NodeId(1)}});
  unfit_ = NodeId(2);
  EXPECT_GT(offer(loads, 200), 0u);
  EXPECT_EQ(leaders(loads), (std::set{NodeId(1), NodeId(3)}));
  run(MoveLeaders{{{pinned, NodeId(1), NodeId(3)}, {volatile_group, NodeId(1), NodeId(3)}}});
  EXPECT_EQ(leader(pinned), NodeId(1));
  EXPECT_EQ(leader(volatile_group), NodeId(1));
}

TEST_F(LoadBalancerTest, leaders_stay_in_the_preferred_zone) {
  bootstrap(3);
  for (const uint32_t id : {1, 2, 3}) {
    run(SetNodeLocation{NodeId(id), {id == 3 ? "east" : "west", ""}});
  }
  run(SetLeaderZones{{"west"}});
  const GroupLoads loads = busy_groups_of(NodeId(1));
  EXPECT_GT(offer(loads, 200), 0u);
  EXPECT_EQ(leaders(loads), (std::set{NodeId(1), NodeId(2)}));
}

TEST_F(LoadBalancerTest, a_move_outlasts_a_new_plan_and_a_snapshot_but_not_a_pin_or_its_node) {
  bootstrap(3);
  const GroupId id = busy_groups_of(NodeId(1)).begin()->first;
  const MoveLeaders move{{{id, NodeId(1), NodeId(2)}}};
  EXPECT_EQ(level_of(move), 6);
  run(move);
  run(Rebalance());
  EXPECT_EQ(leader(id), NodeId(2));
  State copy;
  ASSERT_TRUE(copy_via_snapshot(*state_, copy, 100).ok());
  EXPECT_EQ(copy.map(), state_->map());

  run(PinLeader{id, NodeId(1)});
  EXPECT_EQ(leader(id), NodeId(1));
  run(PinLeader{id, NodeId()});
  run(move);
  EXPECT_EQ(leader(id), NodeId(2));
  run(SetNodeDead{NodeId(2), true});
  EXPECT_NE(leader(id), NodeId(2));
}

}  // namespace
}  // namespace quorate::meta
