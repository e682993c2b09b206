// SPDX-License-Identifier: Apache-2.0
// Tests of the first start of a cluster whose nodes are slow, late or restarted. Data directories
// that are lost later are tested in placement_test.cc.
#include "node/replica/bootstrapper.h"

#include <gtest/gtest.h>

#include <algorithm>

#include "node/part_test.h"
#include "node/placement_cluster_test.h"

namespace quorate::node {
namespace {

const NodeId kFirst{1};
const NodeId kLast{3};

// Restarts all nodes with empty data directories.
void start_empty(TestCluster& cluster, uint32_t replication) {
  for (uint32_t id = 1; id <= cluster.founders_; ++id) {
    cluster.stop(NodeId(id));
  }
  cluster.machines_.clear();
  cluster.replication_ = replication;
  for (uint32_t id = 1; id <= cluster.founders_; ++id) {
    cluster.start(NodeId(id));
  }
}

void run_for(TestCluster& cluster, Duration span) {
  cluster.world_.run_until(cluster.world_.now() + span);
}

size_t led_groups(const TestCluster& cluster) {
  size_t led = 0;
  for (const auto& [id, machine] : cluster.machines_) {
    led += machine->node == nullptr ? 0 : machine->node->replicas().leader_count();
  }
  return led;
}

// Runs until node 1 has heard from all founders, then stops the last founder immediately.
void lose_the_last_founder(TestCluster& cluster) {
  while (cluster.machines_.at(kFirst)->node->bootstrapper().is_pending()) {
    run_for(cluster, Duration::micros(100));
  }
  cluster.stop(kLast);
}

// Nodes 4 and 5 can reach every founder except each other.
TEST(bootstrap, two_initial_members_that_connect_late_keep_their_votes) {
  TestCluster cluster(17, 5);
  cluster.network_.cut(NodeId(4), NodeId(5));
  cluster.network_.cut(NodeId(5), NodeId(4));
  cluster.run_until(Duration::seconds(3), [] { return false; });
  cluster.network_.heal_all();
  EXPECT_TRUE(cluster.settles(Duration::seconds(20))) << cluster.unfinished();
}

TEST(bootstrap, an_initial_member_that_stops_midway_is_reported_and_may_return_much_later) {
  TestCluster cluster;
  lose_the_last_founder(cluster);
  cluster.run_until(Duration::seconds(60), [] { return false; });
  EXPECT_EQ(led_groups(cluster), 0u);
  EXPECT_EQ(cluster.machines_.at(kFirst)->node->bootstrapper().missing_members(),
            std::vector<NodeId>{kLast});
  cluster.stop(kFirst);  // its new groups must not get a leader after a restart either
  cluster.start(kFirst);
  cluster.run_until(Duration::seconds(5), [] { return false; });
  EXPECT_EQ(led_groups(cluster), 0u);
  EXPECT_EQ(cluster.machines_.at(kFirst)->node->bootstrapper().missing_members(),
            std::vector<NodeId>{kLast});
  cluster.start(kLast);
  EXPECT_TRUE(cluster.settles(Duration::seconds(10))) << cluster.unfinished();
  EXPECT_EQ(cluster.machines_.at(kFirst)->node->bootstrapper().missing_members(),
            std::vector<NodeId>());
}

// The other founders have already created their groups, so they cannot change the number of groups.
TEST(bootstrap, an_initial_member_that_starts_over_adopts_the_group_count_of_the_others) {
  TestCluster cluster;
  const uint32_t groups = cluster.groups_;
  lose_the_last_founder(cluster);
  cluster.machines_.erase(kLast);
  cluster.groups_ = 2 * groups;
  cluster.start(kLast);
  EXPECT_TRUE(cluster.settles(Duration::seconds(20))) << cluster.unfinished();
  for (const auto& [id, machine] : cluster.machines_) {
    EXPECT_EQ(machine->node->groups(), groups) << id.value();
  }
}

// Injects random one-way partitions and power failures from the very start.
void disturb_founders(TestCluster& cluster) {
  Prng& random = cluster.world_.prng();
  const auto any = [&] {
    return NodeId(1 + static_cast<uint32_t>(random.below(cluster.founders_)));
  };
  for (int step = 0; step < 30; ++step) {
    const NodeId node = any();
    switch (random.below(4)) {
      case 0:
        cluster.stop(node);
        cluster.machines_.at(node)->image.crash();
        cluster.start(node);
        break;
      case 1: cluster.network_.heal_all(); break;
      default:
        if (const NodeId other = any(); other != node) {
          cluster.network_.cut(node, other);
        }
    }
    run_for(cluster, Duration::micros(random.between(0, 60'000)));
  }
  cluster.network_.heal_all();
}

TEST(bootstrap, succeeds_whenever_any_node_is_partitioned_or_loses_power) {
  for (uint64_t seed = 1; seed <= 60; ++seed) {
    TestCluster cluster(seed, 2 + seed % 4);
    start_empty(cluster, 1 + seed % 3);
    disturb_founders(cluster);
    EXPECT_TRUE(cluster.settles(Duration::seconds(30))) << seed << ": " << cluster.unfinished();
  }
}

// One founder of two, without replicas or a network.
class LoneBootstrapTest : public ComponentTest, public Bootstrapper::ReplicaHost {
 protected:
  void SetUp() override {
    options_.initial_members.push_back({NodeId(2), "", "", ""});
    ASSERT_TRUE(storage_.open_identity().ok());
    ASSERT_TRUE(bootstrapper_.begin(false, context_.now).ok());
  }
  [[nodiscard]] bool has_replicas() const override { return !done_.empty(); }
  void destroy_all() override {}
  void create_initial_replicas(bool) override { done_ += "found "; }
  [[nodiscard]] bool create_meta_replica() override { return !done_.append("join ").empty(); }

  std::string done_;
  Storage storage_{own_disk_, context_};
  Bootstrapper bootstrapper_{options_, storage_, *this, [this] { done_ += "resized "; }};
};

TEST_F(LoneBootstrapTest, replicas_start_once_all_initial_members_have_persisted_them) {
  bootstrapper_.on_peer_stage(NodeId(2), bootstrapper_.encode_stage());
  EXPECT_EQ(done_, "found ");
  ASSERT_TRUE(storage_.mark_established().ok());
  EXPECT_TRUE(bootstrapper_.awaits_initial_members());
  bootstrapper_.on_peer_stage(NodeId(2), bootstrapper_.encode_stage());
  EXPECT_FALSE(bootstrapper_.awaits_initial_members());
}

TEST_F(LoneBootstrapTest, an_empty_node_in_an_established_cluster_does_not_bootstrap) {
  bootstrapper_.on_peer_stage(NodeId(9), "\x01\x05\x05");  // stage "lived", 5 partitions, 5 groups
  EXPECT_EQ(done_, "resized join ");
  EXPECT_EQ(storage_.identity().groups, 5u);
}

}  // namespace
}  // namespace quorate::node
