// SPDX-License-Identifier: Apache-2.0
// Tests of placement across zones and hosts, and of the eviction of dead nodes.
#include "meta/placement.h"

#include <gtest/gtest.h>

#include <algorithm>
#include <map>
#include <ranges>
#include <sstream>

#include "base/prng.h"
#include "meta/topology.h"

namespace quorate::meta {
namespace {

// Parses the zone and host of each node, for example "a/1 a/2 b /7".
Topology sited(const std::string& sites) {
  std::vector<NodeLocation> all;
  std::istringstream words(sites);
  for (std::string word; words >> word;) {
    const size_t slash = std::min(word.find('/'), word.size());
    all.push_back({word.substr(0, slash), word.substr(std::min(slash + 1, word.size()))});
  }
  Bootstrap bootstrap{.settings = {.cluster_id = 1}, .nodes = {}};
  for (uint32_t id = 1; id <= all.size(); ++id) {
    bootstrap.nodes.push_back({NodeId(id), {std::to_string(id), "", ""}});
  }
  Topology topology;
  EXPECT_TRUE(topology.apply(bootstrap, {}).ok());
  for (uint32_t id = 1; id <= all.size(); ++id) {
    EXPECT_TRUE(topology.apply(SetNodeLocation{NodeId(id), all[id - 1]}, {}).ok());
  }
  topology.check_invariants();
  return topology;
}

size_t stopped_by_worst(const ClusterMap& map, std::string NodeLocation::* domain) {
  std::map<std::string, size_t> stopped = {{"", 0}};
  for (const Group& group : map.groups) {
    std::map<std::string, size_t> voters;
    for (const NodeId replica : group.desired_voters) {
      ++voters[map.node(replica)->location.*domain];
    }
    for (const auto& [name, count] : voters) {
      stopped[name] += !name.empty() && 2 * count >= group.desired_voters.size() ? 1 : 0;
    }
  }
  return std::ranges::max(stopped | std::views::values);
}

// Returns how many data groups each node holds or, with `of_leaders`, leads.
std::string loads_in(const ClusterMap& map, bool of_leaders) {
  std::string text;
  for (const Node& node : map.nodes) {
    const auto count = std::count_if(map.groups.begin() + 1, map.groups.end(), [&](const Group& g) {
      return of_leaders ? g.preferred_leader == node.id : contains(g.desired_voters, node.id);
    });
    text += (text.empty() ? "" : " ") + std::to_string(count);
  }
  return text;
}

TEST(failure_domains, every_group_survives_the_loss_of_any_one_of_three_zones) {
  for (const char* const sites : {"a a a b b b c c c", "a a a a a a a b c", "a b c d a"}) {
    EXPECT_EQ(stopped_by_worst(sited(sites).map(), &NodeLocation::zone), 0u) << sites;
  }
  EXPECT_EQ(loads_in(sited("a a a b b b c c c").map(), false), "4 4 4 4 4 4 4 4 4");
  EXPECT_EQ(loads_in(sited("a a a a b b c").map(), false), "3 3 3 3 6 6 12");
}

TEST(failure_domains, every_group_survives_the_loss_of_any_one_of_three_hosts) {
  for (const char* const sites :
       {"/1 /1 /2 /2 /3 /3", "a/1 a/1 a/1 a/1 a/2 a/3", "a/1 a/1 a/2 b/3"}) {
    EXPECT_EQ(stopped_by_worst(sited(sites).map(), &NodeLocation::host), 0u) << sites;
  }
}

TEST(failure_domains, leaders_move_to_the_first_preferred_zone_that_is_alive) {
  Topology topology = sited("a a b b c c");
  EXPECT_EQ(topology.apply(SetLeaderZones{{"d"}}, {}).status().code(), Code::kNotFound);
  ASSERT_TRUE(topology.apply(SetLeaderZones{{"b", "c"}}, {}).ok());
  EXPECT_EQ(loads_in(topology.map(), true), "0 0 6 6 0 0");
  ASSERT_TRUE(topology.apply(SetNodeDead{NodeId(3), true}, {}).ok());
  ASSERT_TRUE(topology.apply(SetNodeDead{NodeId(4), true}, {}).ok());
  EXPECT_EQ(loads_in(topology.map(), true), "0 0 0 0 6 6");
}

TEST(failure_domains, a_dead_node_is_evicted_only_if_that_is_safe) {
  const auto refusal = [](const char* sites, std::initializer_list<uint32_t> dead) {
    Topology topology = sited(sites);
    for (const uint32_t id : dead) {
      EXPECT_TRUE(topology.apply(SetNodeDead{NodeId(id), true}, {}).ok());
    }
    return topology.apply(EvictNode{NodeId(1)}, {}).status().message();
  };
  const char* const nine = "a a a b b b c c c";
  EXPECT_EQ(refusal(nine, {1}), "");
  EXPECT_EQ(refusal(nine, {1, 4, 7}), "");
  EXPECT_EQ(refusal(nine, {2}), "only an active node that is dead can be evicted");
  EXPECT_EQ(refusal(nine, {1, 2, 4, 7}), "more than a third of the nodes are dead");
  EXPECT_EQ(refusal(nine, {1, 2, 3}),
            "the other nodes have too few zones or hosts for its replicas");
  EXPECT_EQ(refusal("a b c", {1}), "no other node is left to take its replicas");
}

TEST(failure_domains, an_evicted_node_that_returns_gets_its_share_back_unless_it_is_to_leave) {
  for (const bool leaves : {false, true}) {
    Topology topology = sited("a a b c");
    ASSERT_TRUE(topology.apply(SetNodeDead{NodeId(1), true}, {}).ok());
    ASSERT_TRUE(topology.apply(EvictNode{NodeId(1)}, {}).ok());
    EXPECT_EQ(loads_in(topology.map(), false), "0 12 12 12");
    ASSERT_TRUE(!leaves || topology.apply(DrainNode{NodeId(1), true}, {}).ok());
    ASSERT_TRUE(topology.apply(SetNodeDead{NodeId(1), false}, {}).ok());
    EXPECT_EQ(loads_in(topology.map(), false), leaves ? "0 12 12 12" : "6 6 12 12");
  }
}

void expect_within_limits(const PlacementInput& input, const Placement& placement) {
  const FailureDomainLimits domains(input.nodes,
                                    std::min<size_t>(input.replication, input.nodes.size()));
  std::vector<uint32_t> loads(input.nodes.size());
  for (const std::vector<NodeId>& group : placement) {
    std::vector<size_t> members;
    for (const NodeId replica : group) {
      const auto node = static_cast<size_t>(
          std::ranges::find(input.nodes, replica, &CandidateNode::node) - input.nodes.begin());
      EXPECT_TRUE(domains.allows_replica(members, node));
      members.push_back(node);
      ++loads.at(node);
    }
  }
  EXPECT_EQ(loads, domains.node_quotas(static_cast<uint32_t>(placement.size()), loads));
}

TEST(failure_domains, placement_is_balanced_and_stable_after_any_series_of_topology_changes) {
  Prng prng(7);
  const auto name = [&prng](uint64_t count) { return std::string(prng.below(count), 'a'); };
  for (int history = 0; history < 300 && !HasFailure(); ++history) {
    Placement placement(1 + prng.below(30));
    for (int change = 0; change < 8; ++change) {
      PlacementInput input{.replication = static_cast<uint32_t>(1 + prng.below(6)), .nodes = {}};
      for (uint32_t id = 1; id <= 14; ++id) {
        if (input.nodes.empty() || prng.bernoulli(2, 3)) {
          const auto weight =
              static_cast<uint32_t>(prng.bernoulli(1, 4) ? 1 + prng.below(900) : 100);
          input.nodes.push_back({NodeId(id), weight, true, {name(2 + history % 4), name(4)}});
        }
      }
      placement = place_replicas(input, placement);
      expect_within_limits(input, placement);
      EXPECT_EQ(place_replicas(input, placement), placement);
    }
  }
}

}  // namespace
}  // namespace quorate::meta
