// SPDX-License-Identifier: Apache-2.0
#include "node/request/pacer.h"

#include <gtest/gtest.h>

#include <string>

namespace quorate::node {
namespace {

constexpr uint64_t kMebibyte = 1024 * 1024;

class HeavyCommandQueueTest : public ::testing::Test {
 protected:
  void add(const std::string& name, uint64_t work, uint64_t key, uint64_t size = 10) {
    commands_.add({.group = GroupId(1),
                   .touched_keys = {.lines = {coherence::LineId(key)}},
                   .cost_bytes = work,
                   .size = size,
                   .user = user_,
                   .deadline = now_ + Duration::seconds(10),
                   .on_release = [this, name](const Status& status, uint64_t number) {
                     log_ += status.ok() ? name + " " : "no " + name + " ";
                     last_ = number;
                   }});
  }
  // Advances time, and returns the names of the commands admitted since the last call.
  std::string after(Duration span) {
    now_ = now_ + span;
    commands_.advance(now_);
    return std::exchange(log_, {});
  }

  HeavyCommandQueue commands_;
  Instant now_ = Instant() + Duration::seconds(1);
  std::string log_;
  uint64_t last_ = 0;
  uint32_t user_ = 0;
};

TEST_F(HeavyCommandQueueTest, a_command_is_assumed_to_conflict_if_it_has_too_many_keys_to_compare) {
  const auto keys = [](size_t count, uint64_t key) {
    return TouchedKeys{.lines = std::vector(count, coherence::LineId(key))};
  };
  for (int count = 0; count < 10; ++count) {
    commands_.add(
        {.group = GroupId(1), .touched_keys = keys(10'000, 1), .cost_bytes = 8 * kMebibyte});
  }
  EXPECT_FALSE(commands_.has_conflict(GroupId(1), keys(10, 2)));
  EXPECT_TRUE(commands_.has_conflict(GroupId(1), keys(100, 2)));
  EXPECT_FALSE(commands_.has_conflict(GroupId(2), keys(100, 2)));
}

TEST_F(HeavyCommandQueueTest, large_commands_go_one_after_the_other_with_pauses) {
  add("a", 8 * kMebibyte, 1);
  add("b", 8 * kMebibyte, 2);
  EXPECT_EQ(after({}), "a ");
  EXPECT_EQ(after(Duration::millis(40)), "") << "a has no outcome yet";
  commands_.on_finished(last_, now_);
  EXPECT_EQ(after(Duration::millis(39)), "") << "where a took long, b would delay others";
  EXPECT_EQ(after(Duration::millis(1)), "b ");
  commands_.on_finished(last_, now_);
  add("c", 8 * kMebibyte, 3);
  EXPECT_EQ(after(Duration::millis(20)), "") << "others need the time";
  EXPECT_EQ(after(Duration::millis(20)), "c ");
}

TEST_F(HeavyCommandQueueTest, an_oversized_command_is_refused_and_does_not_block_others_for_long) {
  add("a", 5'000 * kMebibyte, 1);
  add("b", 8 * kMebibyte, 2);
  EXPECT_EQ(after({}), "a ");
  commands_.on_finished(last_, now_);
  EXPECT_EQ(after(Duration::millis(500)), "b ");
}

TEST_F(HeavyCommandQueueTest, users_take_turns_and_an_idle_user_accumulates_no_credit) {
  std::string order;
  const auto add_all = [&](uint32_t user, std::string_view names) {
    user_ = user;
    for (const char name : names) {
      add({name}, 8 * kMebibyte, 1);
    }
  };
  const auto release = [&](int count) {
    for (; count > 0; --count) {
      order += after(Duration::millis(100));
      commands_.on_finished(last_, now_);
    }
  };
  add_all(1, "abcdefg");
  release(3);
  add_all(2, "XYZ");
  release(7);
  EXPECT_EQ(order, "a b c d X e Y f Z g ");
}

TEST_F(HeavyCommandQueueTest, several_commands_of_moderate_size_run_concurrently) {
  for (int number = 0; number < 10; ++number) {
    add(std::to_string(number), 2 * kMebibyte, static_cast<uint64_t>(number));
  }
  std::string all;
  for (int turn = 0; turn < 10; ++turn) {
    all += after(Duration::millis(8));
  }
  EXPECT_EQ(all, "0 1 2 3 ");
}

TEST_F(HeavyCommandQueueTest, the_pause_after_a_command_grows_with_its_work_up_to_a_limit) {
  for (int number = 0; number < 3; ++number) {
    add(std::to_string(number), number == 0 ? 2 * kMebibyte : 8 * kMebibyte, 1);
  }
  EXPECT_EQ(after({}), "0 ");
  now_ = now_ + Duration::millis(40);
  commands_.on_finished(last_, now_);
  EXPECT_EQ(after(Duration::millis(9)), "");
  EXPECT_EQ(after(Duration::millis(1)), "1 ");
  now_ = now_ + Duration::millis(900);
  commands_.on_finished(last_, now_);
  EXPECT_EQ(after(HeavyCommandQueue::kPauseMax), "2 ");
}

TEST_F(HeavyCommandQueueTest, a_large_command_can_delay_the_next_one_by_half_of_its_own_duration) {
  add("a", 8 * kMebibyte, 1);
  add("b", 8 * kMebibyte, 2);
  EXPECT_EQ(after({}), "a ");
  now_ = now_ + Duration::millis(40);
  commands_.on_finished(last_, now_, HeavyCommandQueue::PauseLength::kHalfPause);
  EXPECT_EQ(after(Duration::millis(19)), "");
  EXPECT_EQ(after(Duration::millis(1)), "b ");
}

TEST_F(HeavyCommandQueueTest, commands_on_the_same_key_keep_their_order) {
  add("a", 8 * kMebibyte, 1);
  EXPECT_EQ(after({}), "a ");
  EXPECT_FALSE(commands_.has_conflict(GroupId(1), {.lines = {coherence::LineId(1)}}))
      << "it is on its way";
  add("b", 8 * kMebibyte, 2);
  EXPECT_TRUE(commands_.has_conflict(GroupId(1), {.lines = {coherence::LineId(2)}}));
  EXPECT_TRUE(commands_.has_conflict(GroupId(1), {.all_lines = true}));
  EXPECT_FALSE(commands_.has_conflict(GroupId(1), {.lines = {coherence::LineId(3)}}));
  EXPECT_FALSE(commands_.has_conflict(GroupId(2), {.lines = {coherence::LineId(2)}}));
  add("small", 5, 2);
  EXPECT_EQ(after({}), "");
  commands_.on_finished(last_, now_);
  EXPECT_EQ(after(Duration::millis(40)), "b small ");
}

TEST_F(HeavyCommandQueueTest, a_group_without_a_majority_does_not_delay_others_for_long) {
  add("a", 8 * kMebibyte, 1);
  add("b", 8 * kMebibyte, 2);
  EXPECT_EQ(after({}), "a ");
  EXPECT_EQ(after(HeavyCommandQueue::kInflightTimeout), "b ");
}

TEST_F(HeavyCommandQueueTest,
       the_queue_of_large_commands_reports_when_it_next_needs_a_timer_wakeup) {
  add("a", 8 * kMebibyte, 1);
  EXPECT_EQ(commands_.next_wakeup(now_), now_);
  EXPECT_EQ(after({}), "a ");
  EXPECT_EQ(commands_.next_wakeup(now_), Instant::never()) << "nothing waits";
  add("b", 8 * kMebibyte, 2);
  const Instant expires_at = now_ + HeavyCommandQueue::kInflightTimeout;
  EXPECT_EQ(after(commands_.next_wakeup(now_) - now_), "") << "a has no outcome";
  EXPECT_EQ(commands_.next_wakeup(now_), expires_at);
  commands_.on_finished(last_, now_);
  EXPECT_EQ(after(commands_.next_wakeup(now_) - now_ - Duration::nanos(1)), "");
  EXPECT_EQ(after(Duration::nanos(1)), "b ");
}

TEST_F(HeavyCommandQueueTest, waiting_commands_are_limited_in_time_and_in_memory) {
  add("a", 8 * kMebibyte, 1);
  EXPECT_EQ(after({}), "a ");
  add("b", 8 * kMebibyte, 1, HeavyCommandQueue::kWaitingBytesMax);
  add("c", 8 * kMebibyte, 1);
  EXPECT_EQ(std::exchange(log_, {}), "no c ");
  now_ = now_ + Duration::seconds(10);
  EXPECT_EQ(after({}), "no b ");
  EXPECT_TRUE(commands_.is_idle());
}

}  // namespace
}  // namespace quorate::node
