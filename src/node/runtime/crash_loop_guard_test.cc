// SPDX-License-Identifier: Apache-2.0
#include "node/runtime/crash_loop_guard.h"

#include <gtest/gtest.h>

#include <memory>

#include "node/one_node_test.h"

namespace quorate::node {
namespace {

class CrashLoopGuardTest : public OneNode {
 protected:
  CrashLoopGuardTest() {
    options_.groups = 1;
    options_.boot_id = 7;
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

  // Stops the node, and leaves the file as SIGKILL would.
  void kill() {
    const auto before = std::make_unique<CrashFile>(*file_);
    stop();
    *file_ = *before;
  }
  // Restarts the node with the file that a process leaves behind if it dies in this entry.
  void crash_in(Index index) {
    kill();
    file_->groups[kGroup.value()].applying_index = index.value();
    ASSERT_TRUE(start().ok());
  }
  [[nodiscard]] bool may_skip(Index index, uint32_t position = 0) const {
    return node_->group(kGroup)->check_never_completed({kGroup, index, position}).ok();
  }
  [[nodiscard]] bool halts() {
    run_for(Duration::seconds(2));
    return !node_->replicas().halted().empty();
  }

  [[nodiscard]] bool says(std::string_view text) const {
    return node_->replicas().halted().at(kGroup).contains(text);
  }

  void TearDown() override { stop(); }

  const std::unique_ptr<CrashFile> file_ = std::make_unique<CrashFile>();
  Index entry_;
};

TEST_F(CrashLoopGuardTest, applying_a_plain_write_does_not_update_the_crash_tracking_file) {
  file_->groups[kGroup.value()].applying_index = 12'345;
  ASSERT_TRUE(put("d", "set").ok());
  EXPECT_EQ(file_->groups[kGroup.value()].watermark.entry, 0u);
  EXPECT_EQ(file_->groups[kGroup.value()].applying_index, 12'345u);
}

TEST_F(CrashLoopGuardTest, a_disk_failure_during_a_replay_is_no_crash_of_the_entry) {
  Context context(*clock_, *timer_, options_);
  CrashLoopGuard guard(GroupId(2), context, Index(10));
  guard.record_applying(Index(5), 0);
  const CrashLoopGuard::ApplyScope scope(guard, Index(5));
  CrashLoopGuard::on_disk_failure();
  EXPECT_EQ(file_->groups[2].applying_index, 0u);
}

TEST_F(CrashLoopGuardTest, crashes_in_different_entries_do_not_add_up) {
  crash_in(entry_);
  crash_in(entry_.next());
  crash_in(entry_);
  EXPECT_FALSE(halts());
}

TEST_F(CrashLoopGuardTest, applying_an_entry_resets_its_crash_count) {
  crash_in(entry_);
  EXPECT_FALSE(halts());
  crash_in(entry_);
  EXPECT_FALSE(halts());
}

TEST_F(CrashLoopGuardTest, a_power_loss_does_not_count_towards_the_crash_loop_limit) {
  crash_in(entry_);
  ++options_.boot_id;
  crash_in(entry_);
  EXPECT_FALSE(halts());
}

TEST_F(CrashLoopGuardTest, two_crashes_halt_the_group_until_it_retries_by_itself) {
  crash_in(entry_);
  crash_in(entry_);
  ASSERT_TRUE(halts());
  EXPECT_EQ(put("d", "set").code(), Code::kInternal);
  run_for(CrashLoopGuard::kRetryAfter);
  EXPECT_FALSE(halts());
  EXPECT_EQ(get("c"), "set");
}

TEST_F(CrashLoopGuardTest, the_crash_loop_error_says_when_the_crashing_command_cannot_be_skipped) {
  crash_in(entry_);
  crash_in(entry_);
  ASSERT_TRUE(halts());
  EXPECT_TRUE(says("cannot be skipped"));
}

TEST_F(CrashLoopGuardTest, applied_commands_cannot_be_skipped_after_a_clean_stop_and_a_reboot) {
  stop();
  ++options_.boot_id;
  ASSERT_TRUE(start().ok());
  EXPECT_FALSE(may_skip(entry_, 2));
  EXPECT_TRUE(may_skip(entry_.next()));
}

TEST_F(CrashLoopGuardTest, the_applied_index_in_a_copied_crash_tracking_file_is_discarded) {
  file_->bind_to(1);
  for (const bool is_copy : {false, true}) {
    stop();
    file_->bind_to(is_copy ? 2 : 1);
    EXPECT_EQ(file_->groups[kGroup.value()].watermark.entry == 0, is_copy);
    ASSERT_TRUE(start().ok());
  }
}

TEST_F(CrashLoopGuardTest, an_acknowledged_write_cannot_be_skipped_after_a_kill_or_a_power_loss) {
  const auto durable = std::make_shared<CrashFile>();
  options_.sync_crash_file = [this, durable] {
    *durable = *file_;
    return Status::success();
  };
  for (const bool is_power_cut : {false, true, false, true}) {
    stop();
    ASSERT_TRUE(start().ok());
    ASSERT_TRUE(put("d", "set").ok());
    const Index written = node_->group(kGroup)->applied();
    if (is_power_cut) {
      *file_ = *durable;
      ++options_.boot_id;
    }
    kill();
    ASSERT_TRUE(start().ok());
    EXPECT_FALSE(may_skip(written)) << is_power_cut;
    EXPECT_FALSE(halts());
  }
}

TEST_F(CrashLoopGuardTest,
       an_outdated_crash_tracking_file_does_not_allow_skipping_applied_entries) {
  for (const uint64_t valid_for : {options_.boot_id + 100, options_.boot_id}) {
    stop();
    file_->boot_tag = valid_for;
    file_->groups[kGroup.value()].watermark = {entry_.value(), 0};
    ASSERT_TRUE(start().ok());
    EXPECT_FALSE(may_skip(entry_));
  }
}

TEST_F(CrashLoopGuardTest, a_crash_outside_any_entry_preserves_the_completion_mark) {
  CrashLoopGuard::on_fatal_signal();
  kill();
  ASSERT_TRUE(start().ok());
  EXPECT_FALSE(may_skip(entry_, 2));
  EXPECT_TRUE(may_skip(entry_.next()));
}

TEST_F(CrashLoopGuardTest, commands_answered_before_a_crash_in_their_log_entry_cannot_be_skipped) {
  const auto at_crash = std::make_unique<CrashFile>();
  for (const std::string_view key : {"d", "e", "f"}) {
    kv_->write(kv::Put{.key = key, .value = "set"}, {}, [&, key](const auto&, const auto&) {
      if (key == "e") {
        CrashLoopGuard::on_fatal_signal();
        *at_crash = *file_;
      }
    });
  }
  run_for(Duration::millis(100));
  stop();
  *file_ = *at_crash;
  ASSERT_TRUE(start().ok());
  EXPECT_FALSE(may_skip(entry_.next(), 1));
  EXPECT_TRUE(may_skip(entry_.next(), 2));
  // Once a replay has completed the last command, it is protected too.
  EXPECT_FALSE(halts());
  kill();
  ASSERT_TRUE(start().ok());
  EXPECT_FALSE(may_skip(entry_.next(), 2));
}

TEST_F(CrashLoopGuardTest, a_command_followed_by_a_membership_change_cannot_be_skipped) {
  kv_->write(kv::Put{.key = "d", .value = "set"}, {}, [](const auto&, const auto&) {});
  Group& group = *node_->group(kGroup);
  group.process_pending(clock_->now());
  ASSERT_EQ(group.raft().last_index(), entry_.next());
  EXPECT_TRUE(may_skip(entry_.next()));
  ASSERT_TRUE(group.propose_config({{{raft::ChangeKind::kAddLearner, NodeId(2)}}}).ok());
  EXPECT_FALSE(may_skip(entry_.next()));
}

TEST_F(CrashLoopGuardTest, a_replica_stays_halted_until_skipping_a_command_is_confirmed) {
  options_.skipped_commands = {{{kGroup, entry_, 1}, false}};
  stop();
  ASSERT_TRUE(start().ok());
  run_for(CrashLoopGuard::kRetryAfter);
  ASSERT_TRUE(halts());
  node_->replicas().confirm_skip({kGroup, entry_, 1});
  EXPECT_FALSE(halts());
  EXPECT_NE(get("b"), "set");
  EXPECT_EQ(get("c"), "set");
}

TEST_F(CrashLoopGuardTest, a_command_is_not_skipped_unless_a_copy_is_saved) {
  options_.skipped_commands = {{{kGroup, entry_, 1}, true}};
  options_.save_command = [](const CommandId&, const state::BatchCommand&) {
    return Status(Code::kResourceExhausted, "the disk is full");
  };
  stop();
  ASSERT_TRUE(start().ok());
  ASSERT_TRUE(halts());
  EXPECT_TRUE(says("the disk is full"));
  options_.skipped_commands.clear();
  stop();
  ASSERT_TRUE(start().ok());
  EXPECT_FALSE(halts());
  EXPECT_EQ(get("b"), "set");
}

TEST_F(CrashLoopGuardTest, three_crashes_halt_the_group_until_a_clean_restart) {
  for (int times = 0; times < 3; ++times) {
    crash_in(entry_);
  }
  run_for(CrashLoopGuard::kRetryAfter);
  ASSERT_TRUE(halts());
  stop();
  ASSERT_TRUE(start().ok());
  EXPECT_FALSE(halts());
  EXPECT_EQ(get("c"), "set");
}

TEST_F(CrashLoopGuardTest, skipping_a_command_is_durable_and_the_rest_of_its_log_entry_is_applied) {
  options_.skipped_commands = {{{kGroup, entry_, 1}, true}};
  for (int starts = 0; starts < 2; ++starts) {
    stop();
    ASSERT_TRUE(start().ok());
    EXPECT_FALSE(halts());
    EXPECT_EQ(get("a"), "set");
    EXPECT_NE(get("b"), "set");
    EXPECT_EQ(get("c"), "set");
    options_.skipped_commands.clear();
  }
}

TEST_F(CrashLoopGuardTest, groups_apply_entries_suspected_of_a_crash_one_at_a_time) {
  Context context(*clock_, *timer_, options_);
  file_->groups[2].suspect_index = file_->groups[3].suspect_index = 5;
  CrashLoopGuard first(GroupId(2), context, Index());
  CrashLoopGuard second(GroupId(3), context, Index());
  first.record_applying(Index(5), 0);
  EXPECT_FALSE(first.must_wait(Index(5)));
  EXPECT_FALSE(second.must_wait(Index(4)));
  EXPECT_TRUE(second.must_wait(Index(5)));
  first.on_applied(Index(5));
  EXPECT_FALSE(second.must_wait(Index(5)));
}

}  // namespace
}  // namespace quorate::node
