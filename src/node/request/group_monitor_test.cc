// SPDX-License-Identifier: Apache-2.0
#include "node/request/group_monitor.h"

#include <gtest/gtest.h>

#include <utility>

#include "node/placement_cluster_test.h"

namespace quorate::node {
namespace {

using state::LeaderContact;
constexpr auto kKv = state::ServiceId::kKv;
constexpr state::ReadMode kEventual = {state::Consistency::kEventual, {}};

// A cluster of four nodes, one of which observes the group of "key".
class GroupMonitorTest : public ::testing::Test,
                         protected TestCluster,
                         private state::AppliedListener {
 protected:
  enum class Role : uint8_t { kFollower, kWithoutReplica };

  GroupMonitorTest() : TestCluster(17, 4) { writing_ = false; }
  ~GroupMonitorTest() override { observer().remove_listener(*this); }

  void begin(Role role) {
    ASSERT_TRUE(settles(Duration::seconds(15))) << unfinished();
    group_ = machines_.at(observer_)->kv->group_of("key");
    while (observer_ == leader() ||
           (observer().group(group_) == nullptr) != (role == Role::kWithoutReplica)) {
      observer_ = NodeId(observer_.value() + 1);
    }
    observer().add_listener(*this);
    (void)observe();
    (void)changes_within(Duration::millis(100));
  }
  Node& observer() { return *machines_.at(observer_)->node; }
  NodeId leader() { return map(observer_)->groups[group_.value()].reported.leader; }
  state::ObservedGroup observe() { return observer().observe(group_, kKv); }
  void on_applied(GroupId group, const state::GroupChanges& changes) override {
    if (group == group_ && is_interested_) {
      (void)observe();
    }
    if (group == group_ && changes.affects(kKv)) {
      ++changes_;
      has_gap_ = changes.affects(state::ServiceId::kLock);
    }
  }
  size_t changes_within(Duration time) {
    world_.run_until(world_.now() + time);
    return std::exchange(changes_, 0);
  }
  size_t changes_after_a_write() {
    machines_.at(observer_)->kv->write(kv::Put{.key = "key", .value = "v"}, {},
                                       [](const auto&...) {});
    return changes_within(Duration::millis(50));
  }
  void expect_loss_and_recovery() {
    for (uint32_t id = 1; id <= 4; ++id) {
      if (NodeId(id) != observer_) {
        stop(NodeId(id));
      }
    }
    (void)changes_within(Duration::seconds(4));
    EXPECT_EQ(observe().contact, LeaderContact::kUnconfirmed);
    (void)changes_within(Duration::seconds(5));
    EXPECT_EQ(observe().contact, LeaderContact::kUnconfirmed);
    (void)changes_within(Duration::seconds(3));
    EXPECT_EQ(observe().contact, LeaderContact::kLost);
    EXPECT_EQ(observer().read_local(group_, kKv, kEventual).machine != nullptr,
              observer().group(group_) != nullptr);
    for (uint32_t id = 1; id <= 4; ++id) {
      if (NodeId(id) != observer_) {
        start(NodeId(id));
      }
    }
    (void)changes_within(Duration::seconds(3));
    EXPECT_EQ(observe().contact, LeaderContact::kConfirmed);
    EXPECT_GE(changes_after_a_write(), 1u);
  }

  NodeId observer_ = NodeId(1);
  GroupId group_;
  size_t changes_ = 0;
  bool has_gap_ = false;
  bool is_interested_ = true;
};

TEST_F(GroupMonitorTest, a_node_without_a_replica_hears_of_each_write_while_it_is_interested) {
  begin(Role::kWithoutReplica);
  EXPECT_EQ(observe().machine, nullptr);
  EXPECT_EQ(observe().contact, LeaderContact::kConfirmed);
  for (int round = 0; round < 3; ++round) {
    EXPECT_EQ(changes_after_a_write(), 1u);
    EXPECT_FALSE(has_gap_);
    EXPECT_EQ(changes_within(Duration::seconds(4)), 0u);
  }
  is_interested_ = false;
  (void)changes_within(Duration::seconds(3));
  EXPECT_EQ(changes_after_a_write(), 0u);
}

TEST_F(GroupMonitorTest, a_new_leader_is_reported_as_a_change_of_everything) {
  begin(Role::kWithoutReplica);
  stop(leader());
  EXPECT_GE(changes_within(Duration::millis(1'500)), 1u);
  EXPECT_TRUE(has_gap_);
  EXPECT_GE(changes_after_a_write(), 1u);
}

TEST_F(GroupMonitorTest, a_group_without_a_local_replica_is_lost_after_ten_seconds) {
  begin(Role::kWithoutReplica);
  expect_loss_and_recovery();
}

TEST_F(GroupMonitorTest, a_group_with_a_local_replica_is_lost_but_still_serves_eventual_reads) {
  begin(Role::kFollower);
  expect_loss_and_recovery();
}

TEST_F(GroupMonitorTest, waiters_leave_a_replica_when_its_removal_is_planned_and_reads_when_done) {
  begin(Role::kFollower);
  EXPECT_NE(observe().machine, nullptr);
  observer().group(group_)->set_placement(Group::Placement::kLeaving);
  EXPECT_EQ(observe().machine, nullptr);
  EXPECT_NE(observer().read_local(group_, kKv, kEventual).machine, nullptr);
  observer().group(group_)->set_placement(Group::Placement::kRemoved);
  EXPECT_EQ(observer().read_local(group_, kKv, kEventual).machine, nullptr);
}

TEST_F(GroupMonitorTest, an_empty_replica_serves_no_read) {
  begin(Role::kWithoutReplica);
  (void)changes_after_a_write();
  observer().replicas().create(group_);
  bool is_found = false;
  machines_.at(observer_)->kv->get({.key = "key"}, {.mode = kEventual},
                                   [&](const auto& item, const auto&) { is_found = item.ok(); });
  EXPECT_EQ(changes_after_a_write(), 1u);
  EXPECT_TRUE(is_found);
}

TEST_F(GroupMonitorTest, a_follower_whose_disk_hangs_hears_of_each_write_from_the_leader) {
  begin(Role::kFollower);
  sim::DiskImage& disk = machines_.at(observer_)->image;
  const sim::DiskParameters healthy = disk.parameters();
  disk.set_parameters({.sync_min = Duration::seconds(30), .sync_max = Duration::seconds(30)});
  // The leader stops sending entries once many of them are unacknowledged.
  for (int write = 0; write < 400; ++write) {
    (void)changes_after_a_write();
  }
  ASSERT_LT(observer().group(group_)->applied(),
            machines_.at(leader())->node->group(group_)->applied());
  EXPECT_EQ(observe().machine, nullptr);
  EXPECT_EQ(observe().contact, LeaderContact::kConfirmed);
  EXPECT_EQ(changes_after_a_write(), 1u);

  disk.set_parameters(healthy);
  const Index reported = observe().origin.index;
  for (int round = 0; round < 30'000 && observe().machine == nullptr; ++round) {
    (void)changes_within(Duration::millis(1));
  }
  ASSERT_NE(observe().machine, nullptr);
  EXPECT_GE(observe().origin.index + 1, reported) << "the replica has caught up first";
}

}  // namespace
}  // namespace quorate::node
