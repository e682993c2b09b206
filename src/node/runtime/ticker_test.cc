// SPDX-License-Identifier: Apache-2.0
#include "node/runtime/ticker.h"

#include <gtest/gtest.h>

#include "node/part_test.h"

namespace quorate::node {
namespace {

struct CountedTicks final : Tickable {
  void tick(Instant) override { ++ticks; }
  [[nodiscard]] bool wants_ticks() const override { return wants; }
  [[nodiscard]] Instant next_tick(Instant now) const override { return now + Duration::millis(20); }
  int ticks = 0;
  bool wants = true;
};

TEST_F(ComponentTest, a_group_is_ticked_on_demand_and_only_after_its_pending_work) {
  Ticker ticker(context_, [] {});
  CountedTicks quiet, busy, dirty;
  quiet.wants = false;
  dirty.dirty = true;
  for (CountedTicks* const group : {&quiet, &busy, &dirty}) {
    ticker.activate(*group);
  }
  for (int step = 0; step < 3; ++step) {
    ticker.tick_groups();
    pass(Duration::millis(15));
  }
  EXPECT_EQ(quiet.ticks, 1);
  EXPECT_FALSE(quiet.is_receiving_ticks());
  EXPECT_EQ(busy.ticks, 2);
  EXPECT_EQ(dirty.ticks, 0);
  EXPECT_TRUE(dirty.tick_due);
}

TEST_F(ComponentTest, a_process_stall_skips_one_raft_tick_but_never_two_in_a_row) {
  Ticker ticker(context_, [] {});
  pass(Ticker::kLateTickThreshold * 2);
  EXPECT_FALSE(ticker.begin_tick());
  pass(Ticker::kLateTickThreshold * 2);
  EXPECT_TRUE(ticker.begin_tick());
  EXPECT_EQ(context_.counters.stalls, 1u);
}

TEST_F(ComponentTest, an_idle_node_sleeps_until_its_heartbeat_or_until_a_group_is_active) {
  options_.raft.heartbeat_interval = Duration::seconds(1);
  int fired = 0;
  Ticker ticker(context_, [&fired] { ++fired; });
  EXPECT_TRUE(ticker.take_heartbeat_due());
  ticker.arm(true);
  pass(options_.tick_interval * 4);
  EXPECT_EQ(fired, 0);
  CountedTicks group;
  ticker.activate(group);
  pass(options_.tick_interval * 2);
  EXPECT_EQ(fired, 1);
}

}  // namespace
}  // namespace quorate::node
