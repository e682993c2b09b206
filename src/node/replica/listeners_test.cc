// SPDX-License-Identifier: Apache-2.0
#include "node/replica/turn_scheduler.h"

#include <gtest/gtest.h>

#include "base/ids.h"

namespace quorate::node {
namespace {

TEST(listeners, notifications_are_deferred_while_the_group_is_busy_or_no_observer_is_set) {
  struct : state::AppliedListener {
    void on_applied(GroupId id, const state::GroupChanges&) override {
      seen += std::to_string(id.value());
    }
    std::string seen;
  } listener;
  ApplyListeners listeners;
  listeners.add(listener);
  listeners.note_applied(GroupId(1), {});
  listeners.note_applied(GroupId(2), {});
  listeners.note_role_changed(GroupId(3));
  listeners.notify([](GroupId id) { return id == GroupId(1); });
  EXPECT_EQ(listener.seen, "2");
  listeners.set_role_observer([&listener](GroupId id) { listener.on_applied(id, {}); });
  for (int turn = 0; turn < 3; ++turn) {
    listeners.notify([](GroupId) { return false; });
  }
  EXPECT_EQ(listener.seen, "213");
}

TEST(listeners, the_size_is_reported_in_the_order_of_registration) {
  ApplyListeners listeners;
  const int owners[2] = {};
  std::vector<int> called;
  listeners.add_group_count_listener(&owners[1], [&] { called.push_back(1); });
  listeners.add_group_count_listener(&owners[0], [&] { called.push_back(0); });
  listeners.notify_group_count_changed();
  EXPECT_EQ(called, (std::vector<int>{1, 0}));
}

}  // namespace
}  // namespace quorate::node
