// SPDX-License-Identifier: Apache-2.0
#include "node/request/request_dispatcher.h"

#include <gtest/gtest.h>

#include <optional>
#include <vector>

#include "node/placement_cluster_test.h"

namespace quorate::node {
namespace {

// A cluster of four nodes, in which `asker_` has no replica of the group of "key".
class NotificationsTest : public ::testing::Test,
                          protected TestCluster,
                          private state::AppliedListener {
 protected:
  NotificationsTest() : TestCluster(17, 4) { writing_ = false; }
  ~NotificationsTest() override { asker().node->remove_listener(*this); }

  void SetUp() override {
    ASSERT_TRUE(settles(Duration::seconds(15))) << unfinished();
    group_ = asker().kv->group_of("key");
    while (asker().node->group(group_) != nullptr) {
      asker_ = NodeId(asker_.value() + 1);
    }
    asker().node->add_listener(*this);
  }

  Machine& asker() { return *machines_.at(asker_); }
  void on_applied(GroupId group) override { notifications_ += group == group_ ? 1 : 0; }
  size_t notifications_within(Duration time) {
    world_.run_until(world_.now() + time);
    return std::exchange(notifications_, 0);
  }
  size_t notifications_after_a_read(state::ReadMode mode) {
    asker().kv->get({.key = "key"}, {.mode = mode}, [](const auto&...) {});
    return notifications_within(Duration::millis(100));
  }
  size_t notifications_after_a_write() {
    asker().kv->write(kv::Put{.key = "key", .value = "v"}, {}, [](const auto&...) {});
    return notifications_within(Duration::millis(100));
  }

  NodeId asker_ = NodeId(1);
  GroupId group_;
  size_t notifications_ = 0;
};

TEST_F(NotificationsTest, a_read_can_request_a_single_notification_of_the_next_write) {
  EXPECT_EQ(notifications_after_a_read({}), 0u);
  EXPECT_EQ(notifications_after_a_write(), 0u);
  for (const auto consistency :
       {state::Consistency::kLinearizable, state::Consistency::kEventual}) {
    EXPECT_EQ(notifications_after_a_read({consistency, {}, true}), 0u);
    EXPECT_EQ(notifications_after_a_read({consistency, {}, true}), 0u);
    EXPECT_EQ(notifications_after_a_write(), 1u);
    EXPECT_EQ(notifications_after_a_write(), 0u);
  }
}

TEST_F(NotificationsTest, a_node_waiting_for_changes_is_woken_when_the_leader_dies) {
  EXPECT_EQ(notifications_after_a_read(state::kWithNotification), 0u);
  stop(map(asker_)->groups[group_.value()].reported.leader);
  EXPECT_GE(notifications_within(Duration::seconds(3)), 1u);
}

}  // namespace
}  // namespace quorate::node
