// SPDX-License-Identifier: Apache-2.0
#include "node/crash_guard.h"

#include <gtest/gtest.h>

#include <memory>

#include "node/one_node_test.h"

namespace quorate::node {
namespace {

class Crashes : public OneNode {
 protected:
  Crashes() {
    options_.groups = 1;
    options_.boot = 7;
    options_.crash_file = file_.get();
  }

  void SetUp() override {
    ASSERT_TRUE(start().ok());
    ASSERT_TRUE(run_until(Duration::seconds(2), [&] { return leads(kGroup); }));
    // Commands of one turn share an entry.
    for (const std::string_view key : {"a", "b", "c"}) {
      kv_->write(kv::Put{.key = key, .value = "set"}, {}, [](const auto&, const auto&) {});
    }
    run_for(Duration::millis(100));
    entry_ = node_->group(kGroup)->applied();
  }

  // Restarts the node with the file that a process leaves behind if it dies in this entry.
  void crash_in(Index index) {
    const CrashFile::Record before = file_->groups[kGroup.value()];
    stop();
    file_->groups[kGroup.value()] = before;
    file_->groups[kGroup.value()].running = index.value();
    ASSERT_TRUE(start().ok());
  }
  [[nodiscard]] bool halts() {
    run_for(Duration::seconds(2));
    return !node_->replicas().halted().empty();
  }

  [[nodiscard]] bool says(std::string_view text) const {
    return node_->replicas().halted().at(kGroup).find(text) != std::string::npos;
  }

  void TearDown() override { stop(); }

  const std::unique_ptr<CrashFile> file_ = std::make_unique<CrashFile>();
  Index entry_;
};

TEST_F(Crashes, an_ordinary_entry_does_not_touch_the_file) {
  file_->groups[kGroup.value()].running = 12'345;
  ASSERT_TRUE(put("d", "set").ok());
  EXPECT_EQ(file_->groups[kGroup.value()].running, 12'345u);
}

TEST_F(Crashes, crashes_in_different_entries_do_not_add_up) {
  crash_in(entry_);
  crash_in(entry_.next());
  crash_in(entry_);
  EXPECT_FALSE(halts());
}

TEST_F(Crashes, an_entry_that_was_applied_is_no_longer_suspect) {
  crash_in(entry_);
  EXPECT_FALSE(halts());
  crash_in(entry_);
  EXPECT_FALSE(halts());
}

TEST_F(Crashes, a_power_cut_is_not_a_crash) {
  crash_in(entry_);
  ++options_.boot;
  crash_in(entry_);
  EXPECT_FALSE(halts());
}

TEST_F(Crashes, two_crashes_halt_the_group_until_it_retries_by_itself) {
  crash_in(entry_);
  crash_in(entry_);
  ASSERT_TRUE(halts());
  EXPECT_EQ(put("d", "set").code(), Code::kInternal);
  run_for(CrashGuard::kRetryAfter);
  EXPECT_FALSE(halts());
  EXPECT_EQ(get("c"), "set");
}

TEST_F(Crashes, a_halt_says_if_the_crashes_began_during_a_replay) {
  // crash_in() only sets the index. The flag must come from a real replay, which has to clear it.
  stop();
  file_->groups[kGroup.value()].running_is_new = 1;
  ASSERT_TRUE(start().ok());
  EXPECT_FALSE(halts());
  crash_in(entry_);
  crash_in(entry_);
  ASSERT_TRUE(halts());
  EXPECT_TRUE(says("began during a replay"));
}

TEST_F(Crashes, a_command_is_not_skipped_unless_a_copy_is_saved) {
  options_.skipped = {{kGroup, entry_, 1}};
  options_.save_command = [](const CommandId&, const state::BatchCommand&) {
    return Status(Code::kResourceExhausted, "the disk is full");
  };
  stop();
  ASSERT_TRUE(start().ok());
  ASSERT_TRUE(halts());
  EXPECT_TRUE(says("the disk is full"));
  options_.skipped.clear();
  stop();
  ASSERT_TRUE(start().ok());
  EXPECT_FALSE(halts());
  EXPECT_EQ(get("b"), "set");
}

TEST_F(Crashes, three_crashes_halt_the_group_until_a_clean_restart) {
  for (int times = 0; times < 3; ++times) {
    crash_in(entry_);
  }
  run_for(CrashGuard::kRetryAfter);
  ASSERT_TRUE(halts());
  stop();
  ASSERT_TRUE(start().ok());
  EXPECT_FALSE(halts());
  EXPECT_EQ(get("c"), "set");
}

TEST_F(Crashes, a_skipped_command_leaves_the_others_of_its_entry_and_stays_skipped) {
  options_.skipped = {{kGroup, entry_, 1}};
  for (int starts = 0; starts < 2; ++starts) {
    stop();
    ASSERT_TRUE(start().ok());
    EXPECT_FALSE(halts());
    EXPECT_EQ(get("a"), "set");
    EXPECT_NE(get("b"), "set");
    EXPECT_EQ(get("c"), "set");
    options_.skipped.clear();
  }
}

TEST_F(Crashes, no_snapshot_after_a_skip_begins_before_the_old_log_is_applied) {
  for (int count = 0; count < 20; ++count) {
    ASSERT_TRUE(put("d", "set").ok());
  }
  const Index last = node_->group(kGroup)->applied();
  options_.skipped = {{kGroup, entry_, 1}};
  options_.apply_step_bytes = 1;
  stop();
  ASSERT_TRUE(start().ok());
  Group& group = *node_->group(kGroup);
  for (int steps = 0; group.applied() < entry_ || !group.start_snapshot(); ++steps) {
    ASSERT_LT(steps, 2'000'000);
    world_.run_until(world_.now() + Duration::micros(1));
  }
  EXPECT_GE(group.applied(), last);
}

TEST_F(Crashes, groups_apply_their_suspects_one_after_the_other) {
  Context context(*clock_, *timer_, options_);
  file_->groups[2].suspect = file_->groups[3].suspect = 5;
  CrashGuard first(GroupId(2), context, Index());
  const CrashGuard second(GroupId(3), context, Index());
  first.record(Index(5), 0);
  EXPECT_FALSE(first.must_wait(Index(5)));
  EXPECT_FALSE(second.must_wait(Index(4)));
  EXPECT_TRUE(second.must_wait(Index(5)));
  first.on_applied();
  EXPECT_FALSE(second.must_wait(Index(5)));
}

}  // namespace
}  // namespace quorate::node
