// SPDX-License-Identifier: Apache-2.0
// Tests of how many replicas and leaders placement moves, and how balanced the result is.
#include "meta/placement.h"

#include <gtest/gtest.h>

#include <algorithm>
#include <map>
#include <set>

#include "base/prng.h"
#include "testing/seed.h"

namespace quorate::meta {
namespace {

PlacementInput rules_for(std::vector<uint32_t> nodes, uint32_t replication = 3, uint64_t seed = 1) {
  PlacementInput input;
  input.seed = seed;
  input.replication = replication;
  for (const uint32_t node : nodes) {
    input.nodes.push_back({NodeId(node), kWeightDefault, true});
  }
  return input;
}

std::vector<uint32_t> first(uint32_t count) {
  std::vector<uint32_t> nodes;
  for (uint32_t node = 1; node <= count; ++node) {
    nodes.push_back(node);
  }
  return nodes;
}

std::map<uint32_t, int> loads(const PlacementInput& input, const Placement& placement) {
  std::map<uint32_t, int> count;
  for (const CandidateNode& node : input.nodes) {
    count[node.node.value()] = 0;
  }
  for (const auto& group : placement) {
    for (const NodeId replica : group) {
      ++count[replica.value()];
    }
  }
  return count;
}

std::map<uint32_t, int> loads(const PlacementInput& input, const std::vector<NodeId>& leaders) {
  std::map<uint32_t, int> count;
  for (const CandidateNode& node : input.nodes) {
    if (node.may_lead) {
      count[node.node.value()] = 0;
    }
  }
  for (const NodeId leader : leaders) {
    ++count[leader.value()];
  }
  return count;
}

int spread(const std::map<uint32_t, int>& count) {
  int min = count.begin()->second;
  int max = min;
  for (const auto& [node, load] : count) {
    min = std::min(min, load);
    max = std::max(max, load);
  }
  return max - min;
}

// Counts the replicas that are on a different node than before.
int moved(const Placement& before, const Placement& after) {
  int count = 0;
  for (size_t group = 0; group < after.size(); ++group) {
    for (const NodeId replica : after[group]) {
      count += group < before.size() && contains(before[group], replica) ? 0 : 1;
    }
  }
  return count;
}

int moved(const std::vector<NodeId>& before, const std::vector<NodeId>& after) {
  int count = 0;
  for (size_t group = 0; group < after.size(); ++group) {
    count += before[group] == after[group] ? 0 : 1;
  }
  return count;
}

void check(const PlacementInput& input, const Placement& placement) {
  for (const auto& group : placement) {
    ASSERT_EQ(group.size(), std::min<size_t>(input.replication, input.nodes.size()));
    for (size_t i = 1; i < group.size(); ++i) {
      ASSERT_LT(group[i - 1], group[i]) << "sorted, each node once";
    }
  }
}

struct ChangeRow {
  const char* what;
  uint32_t groups;
  std::vector<uint32_t> before;
  std::vector<uint32_t> after;
  int replicas_moved;  // the minimum: the share of the nodes that joined or left
  int spread;          // the highest replica count of a node minus the lowest
  int leaders_spread;
};

TEST(placement, a_change_of_nodes_moves_only_their_share_and_leaves_an_even_spread) {
  const ChangeRow rows[] = {
      {"3 -> 4", 12, {1, 2, 3}, {1, 2, 3, 4}, 9, 0, 0},
      {"4 -> 5", 12, {1, 2, 3, 4}, {1, 2, 3, 4, 5}, 7, 1, 1},
      {"5 -> 4", 12, {1, 2, 3, 4, 5}, {1, 2, 4, 5}, 7, 0, 0},
      {"8 -> 9", 12, {1, 2, 3, 4, 5, 6, 7, 8}, {1, 2, 3, 4, 5, 6, 7, 8, 9}, 4, 0, 1},
      {"9 -> 8", 12, {1, 2, 3, 4, 5, 6, 7, 8, 9}, {2, 3, 4, 5, 6, 7, 8, 9}, 4, 1, 1},
      {"3 -> 6", 12, {1, 2, 3}, {1, 2, 3, 4, 5, 6}, 18, 0, 0},
      {"3 -> 4, 400 groups", 400, {1, 2, 3}, {1, 2, 3, 4}, 300, 0, 0},
      {"9 -> 8, 400 groups", 400, first(9), first(8), 134, 0, 0},
      {"swap one of 5", 12, {1, 2, 3, 4, 5}, {1, 2, 3, 4, 6}, 7, 1, 1},
      {"1 -> 3, growing", 12, {1}, {1, 2, 3}, 24, 0, 0},
  };
  for (const ChangeRow& row : rows) {
    const PlacementInput old_rules = rules_for(row.before);
    const Placement before = place_replicas(old_rules, Placement(row.groups));
    const auto old_leaders = spread_leaders(old_rules, before, {});
    check(old_rules, before);
    const PlacementInput input = rules_for(row.after);
    const Placement after = place_replicas(input, before);
    check(input, after);
    const auto leaders = spread_leaders(input, after, old_leaders);
    EXPECT_EQ(moved(before, after), row.replicas_moved) << row.what;
    EXPECT_EQ(spread(loads(input, after)), row.spread) << row.what;
    EXPECT_EQ(spread(loads(input, leaders)), row.leaders_spread) << row.what;
    EXPECT_EQ(place_replicas(input, after), after) << "doing it again moves nothing: " << row.what;
    EXPECT_EQ(spread_leaders(input, after, leaders), leaders) << row.what;
  }
}

// For any seed and size, the load is balanced to within one replica, and only the necessary share
// moves. With few groups, some extra replicas may have to move; the test bounds their total over
// all seeds.
TEST(placement, random_membership_changes_keep_the_balance_and_move_few_replicas) {
  int extra_total = 0;
  int moves_total = 0;
  for (uint64_t seed = 1; seed <= 60; ++seed) {
    Prng prng(testing::seed(seed));
    const auto groups = static_cast<size_t>(prng.between(1, 60));
    std::set<uint32_t> nodes = {1, 2, 3};
    uint32_t next = 4;
    Placement placement(groups);
    std::vector<NodeId> leaders(groups);
    for (int step = 0; step < 25; ++step) {
      const auto held = loads(rules_for({nodes.begin(), nodes.end()}), placement);
      int share = 0;  // replicas on the node that leaves
      if (nodes.size() > 3 && prng.bernoulli(1, 2)) {
        const auto gone = std::next(nodes.begin(), static_cast<int>(prng.below(nodes.size())));
        share = held.at(*gone);
        nodes.erase(gone);
      } else if (nodes.size() < 12) {
        nodes.insert(next++);
      }
      const PlacementInput input = rules_for({nodes.begin(), nodes.end()}, 3, seed);
      const Placement after = place_replicas(input, placement);
      check(input, after);
      const auto count = loads(input, after);
      ASSERT_LE(spread(count), 1) << seed;
      if (count.contains(next - 1) && !held.contains(next - 1)) {
        share = count.at(next - 1);
      }
      if (step > 0) {
        extra_total += moved(placement, after) - share;
        moves_total += share;
      }
      placement = after;
      const auto after_leaders = spread_leaders(input, placement, leaders);
      ASSERT_LE(spread(loads(input, after_leaders)), 1) << seed;
      leaders = after_leaders;
    }
  }
  EXPECT_GT(moves_total, 5'000);
  EXPECT_LE(extra_total * 100, moves_total * 2) << extra_total << " beyond " << moves_total;
}

TEST(placement, replica_counts_match_the_node_weights_to_within_one) {
  PlacementInput input = rules_for({1, 2, 3, 4, 5});
  input.nodes[0].weight = 200;
  input.nodes[4].weight = 50;
  const Placement placement = place_replicas(input, Placement(110));
  // 330 replicas over a total weight of 550. Node 1 would get 120, but is capped at 110, one per
  // group. The other 220 are spread over a weight of 350.
  EXPECT_EQ(loads(input, placement),
            (std::map<uint32_t, int>{{1, 110}, {2, 63}, {3, 63}, {4, 63}, {5, 31}}));
}

struct QuotaRow {
  std::vector<uint32_t> weights;
  uint32_t total;
  uint32_t cap;
  std::vector<uint32_t> held;
  std::vector<uint32_t> quota;
};

TEST(placement, weighted_shares_round_up_for_current_holders_and_then_by_largest_remainder) {
  const QuotaRow rows[] = {
      {{1, 1, 1}, 9, 9, {0, 0, 0}, {3, 3, 3}},      {{1, 1, 1}, 10, 9, {0, 0, 0}, {4, 3, 3}},
      {{1, 1, 1}, 10, 9, {3, 4, 0}, {3, 4, 3}},     {{3, 2, 2}, 10, 9, {0, 0, 0}, {4, 3, 3}},
      {{3, 2, 2}, 11, 9, {0, 0, 0}, {5, 3, 3}},     {{100, 1, 1}, 12, 6, {0, 0, 0}, {6, 3, 3}},
      {{100, 100, 1}, 12, 4, {0, 0, 0}, {4, 4, 4}}, {{1}, 0, 0, {0}, {0}},
  };
  for (const QuotaRow& row : rows) {
    std::vector<QuotaRecipient> claims;
    for (const uint32_t weight : row.weights) {
      claims.push_back({weight, row.cap, row.held[claims.size()]});
    }
    EXPECT_EQ(apportion(claims, row.total), row.quota);
  }
}

TEST(placement, a_dead_node_leads_nothing_and_the_others_lead_evenly) {
  PlacementInput input = rules_for({1, 2, 3});
  const Placement placement = place_replicas(input, Placement(12));
  const auto before = spread_leaders(input, placement, {});
  EXPECT_EQ(spread(loads(input, before)), 0);
  input.nodes[1].may_lead = false;
  const auto after = spread_leaders(input, placement, before);
  EXPECT_EQ(loads(input, after), (std::map<uint32_t, int>{{1, 6}, {3, 6}}));
  EXPECT_EQ(moved(before, after), 4) << "only the dead node's";
  input.nodes[0].may_lead = false;
  input.nodes[2].may_lead = false;
  for (const NodeId leader : spread_leaders(input, placement, after)) {
    EXPECT_TRUE(leader.none());
  }
}

struct MetaRow {
  std::vector<uint32_t> nodes;
  std::vector<uint32_t> current;
  size_t voters;
};

TEST(placement, the_metadata_group_prefers_an_odd_voter_count_and_keeps_its_current_voters) {
  const MetaRow rows[] = {
      {{1}, {}, 1},
      {{1, 2}, {1}, 2},
      {{1, 2, 3}, {1, 2}, 3},
      {{1, 2, 3, 4}, {1, 2, 3}, 3},
      {{1, 2, 3, 4, 5}, {1, 2, 3}, 5},
      {{1, 2, 3, 4, 5, 6, 7, 8, 9}, {2, 4, 6, 8, 9}, 5},
      {{1, 2, 3, 4, 5}, {1, 2, 3, 8, 9}, 5},
  };
  for (const MetaRow& row : rows) {
    std::vector<NodeId> current;
    for (const uint32_t node : row.current) {
      current.emplace_back(node);
    }
    const auto voters = choose_meta_voters(rules_for(row.nodes), 5, current);
    EXPECT_EQ(voters.size(), row.voters);
    for (const NodeId node : current) {
      const bool there = std::count(row.nodes.begin(), row.nodes.end(), node.value()) > 0;
      EXPECT_EQ(contains(voters, node), there);
    }
  }
}

TEST(placement, replica_placement_depends_on_the_cluster_id) {
  EXPECT_NE(place_replicas(rules_for(first(6), 3, 1), Placement(24)),
            place_replicas(rules_for(first(6), 3, 2), Placement(24)));
}

}  // namespace
}  // namespace quorate::meta
