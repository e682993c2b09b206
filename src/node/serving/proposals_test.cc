// SPDX-License-Identifier: Apache-2.0
// Tests of a command's path from its proposal to its answer.
#include "node/serving/proposals.h"

#include <gtest/gtest.h>

namespace quorate::node {
namespace {

constexpr Instant at(int64_t millis) { return Instant() + Duration::millis(millis); }

class ProposalsTest : public ::testing::Test {
 protected:
  void add(const std::string& name, int64_t deadline = 1000,
           std::optional<FairnessKey> sender = {}) {
    state::Command command;
    command.body = name;
    proposals.add(
        command,
        [this, name](const Status& status, std::string_view answer, const state::AnswerOrigin&) {
          heard += name + "=" +
                   (status.ok() ? std::string(answer) : std::string(info_of(status.code()).name)) +
                   " ";
        },
        at(deadline), sender);
  }
  // Proposes all batches, and returns the first letter of each command, with a space after each
  // batch.
  std::string propose_all() {
    std::string order;
    for (uint64_t index = 5; proposals.has_batch(); ++index) {
      const Buffer payload = proposals.take_batch();
      EXPECT_LE(payload.size(), limits::kRequestBytesMax);
      state::BatchReader reader(payload.view());
      for (state::BatchCommand command; reader.next(command);) {
        order += command.body[0];
      }
      order += ' ';
      proposals.on_proposed(Index(index), Term(1));
    }
    return order;
  }
  void propose(uint64_t index, uint64_t term) {
    (void)proposals.take_batch();
    proposals.on_proposed(Index(index), Term(term));
  }
  // Returns the displaced commands in the order in which they are handed back, newest first.
  std::string take_back() {
    std::string back;
    proposals.reroute_displaced([&](const state::Command& command, state::Done done,
                                    Instant deadline) {
      back += std::string(command.body) + "@" + std::to_string((deadline - at(0)).millis()) + " ";
      done(Status::success(), "elsewhere", {});
    });
    return back;
  }
  // Applies an entry whose commands answer "1", "2", ...
  bool apply(uint64_t index, uint64_t term, size_t commands = 0) {
    const bool ours = proposals.begin_apply(Index(index), Term(term));
    for (size_t i = 0; ours && i < commands; ++i) {
      proposals.answer(i, Status::success(), std::to_string(i + 1), {});
    }
    if (ours) {
      proposals.end_apply();
    }
    return ours;
  }

  Proposals proposals{GroupId(1), NodeId(1)};
  std::string heard;
};

TEST_F(ProposalsTest, further_calls_of_a_slow_script_queue_behind_writes_and_other_scripts) {
  const FairnessKey slow{.user = 1, .script = 1};
  add("s", 1000, slow);
  add("1");
  add("u", 1000, FairnessKey{.user = 1, .script = 2});
  (void)proposals.next_batch();
  add("t", 1000, slow);
  add("o", 1000, FairnessKey{.user = 2, .script = 3});
  add("2");
  add("p", 1000, FairnessKey{.user = 3, .script = 4});
  proposals.charge_next_batch({{Duration::seconds(4)}});
  EXPECT_TRUE(proposals.reorder(Proposals::CommandQueueKind::kWrites));
  EXPECT_EQ(propose_all(), "1 2 op u s t ");
}

TEST_F(ProposalsTest, prioritizing_scripts_moves_them_ahead_and_batches_the_waiting_writes) {
  add("1");
  add("s", 1000, FairnessKey{.user = 1, .script = 1});
  add("2");
  EXPECT_TRUE(proposals.reorder(Proposals::CommandQueueKind::kScripts));
  add("3");
  EXPECT_EQ(propose_all(), "s 123 ");
}

TEST_F(ProposalsTest, the_waiting_calls_of_an_endless_script_are_refused) {
  const FairnessKey endless{.user = 1, .script = 1};
  add("s", 1000, endless);
  (void)proposals.next_batch();
  add("t", 1000, endless);
  add("u", 1000, FairnessKey{.user = 1, .script = 2});
  proposals.charge_next_batch({{Duration::millis(limits::kSpeculationMillisMax)}});
  propose(4, 1);
  EXPECT_TRUE(proposals.reorder(Proposals::CommandQueueKind::kWrites));
  EXPECT_EQ(heard, "t=resource_exhausted ");
  add("v", 1000, endless);
  EXPECT_TRUE(proposals.reorder(Proposals::CommandQueueKind::kWrites));
  EXPECT_EQ(propose_all(), "u v ");
}

TEST_F(ProposalsTest, a_script_overtakes_the_backlog_of_large_scripts_of_another_user) {
  const std::string large(Proposals::kBatchBytesMax / 3, 'x');
  for (int count = 0; count < 10; ++count) {
    add("s" + large, 1000, FairnessKey{.user = 1, .script = 1});
    add(std::to_string(count));
  }
  add("o", 1000, FairnessKey{.user = 2, .script = 3});
  proposals.charge_next_batch({{Duration::seconds(4)}});
  EXPECT_FALSE(proposals.reorder(Proposals::CommandQueueKind::kWrites));
  EXPECT_FALSE(proposals.reorder(Proposals::CommandQueueKind::kWrites));
  EXPECT_TRUE(proposals.reorder(Proposals::CommandQueueKind::kWrites));
  EXPECT_EQ(propose_all(), "01 23 45 67 89 o ss ss ss ss ss ");
}

// Otherwise a backlog of large commands that waited for a leader would be rejected as a whole.
TEST_F(ProposalsTest, commands_that_exceed_one_entry_are_split_over_several_in_order) {
  const std::string great(Proposals::kBatchBytesMax / 3, 'x');
  for (const char* const name : {"a", "b", "c", "d", "e"}) {
    add(name + great);
  }
  EXPECT_EQ(propose_all(), "ab cd e ");
  EXPECT_EQ(proposals.pending(), 5u);
}

TEST_F(ProposalsTest, commands_in_every_unproposed_batch_can_be_withdrawn_or_time_out) {
  const std::string great(Proposals::kBatchBytesMax / 2, 'x');
  add("a" + great);
  add("b" + great);
  add("c");
  std::string back;
  proposals.reroute([&](const state::Command& command, state::Done done, Instant) {
    back += command.body[0];
    done(Status::success(), "", {});
  });
  EXPECT_EQ(back, "abc");
  add("d" + great, 10);
  add("e" + great, 20);
  proposals.fail_expired(at(15));
  EXPECT_EQ(proposals.pending(), 1u);
  proposals.fail_expired(at(25));
  EXPECT_EQ(proposals.pending(), 0u);
}

TEST_F(ProposalsTest, commands_of_one_batch_are_answered_in_order) {
  add("a");
  add("b");
  propose(5, 2);
  EXPECT_EQ(proposals.pending(), 2u);
  EXPECT_TRUE(apply(5, 2, 2));
  EXPECT_EQ(heard, "a=1 b=2 ");
  EXPECT_EQ(proposals.pending(), 0u);
}

TEST_F(ProposalsTest, unproposed_commands_are_withdrawn_with_their_original_deadlines) {
  add("a", 300);
  propose(5, 2);
  add("b", 100);
  add("c", 200);
  std::string back;
  proposals.reroute([&](const state::Command& command, state::Done done, Instant deadline) {
    back += std::string(command.body) + "@" + std::to_string((deadline - at(0)).millis()) + " ";
    done(Status::success(), "elsewhere", {});
  });
  EXPECT_EQ(back, "b@100 c@200 ");
  EXPECT_EQ(heard, "b=elsewhere c=elsewhere ");
  EXPECT_EQ(proposals.pending(), 1u);
  EXPECT_FALSE(proposals.has_batch());
  EXPECT_TRUE(apply(5, 2, 1));
}

TEST_F(ProposalsTest, a_proposal_overwritten_by_another_term_counts_as_not_executed) {
  add("a", 300);
  add("b", 400);
  propose(5, 2);
  EXPECT_TRUE(proposals.has_unresolved());
  EXPECT_FALSE(apply(5, 3));
  EXPECT_EQ(heard, "") << "nobody has to know";
  EXPECT_TRUE(proposals.has_displaced());
  EXPECT_FALSE(proposals.has_unresolved());
  EXPECT_EQ(take_back(), "b@400 a@300 ");
  EXPECT_FALSE(proposals.has_displaced());
  EXPECT_EQ(proposals.pending(), 0u);
}

TEST_F(ProposalsTest, applying_a_later_term_makes_older_pending_proposals_retryable) {
  add("a");
  propose(7, 2);
  add("b");
  propose(8, 2);
  EXPECT_FALSE(apply(6, 3));
  EXPECT_EQ(take_back(), "b@1000 a@1000 ");
}

TEST_F(ProposalsTest, a_later_term_fails_older_proposals_but_not_those_after_reelection) {
  add("a");
  propose(7, 2);
  add("b");
  propose(9, 4);
  EXPECT_FALSE(apply(6, 3));
  EXPECT_EQ(take_back(), "") << "b went before it";
  EXPECT_EQ(heard, "a=unavailable ");
  EXPECT_TRUE(apply(9, 4, 1));
  EXPECT_EQ(heard, "a=unavailable b=1 ");
}

TEST_F(ProposalsTest, an_overwritten_command_is_not_retried_once_a_later_command_was_sent) {
  add("a");
  propose(5, 2);
  proposals.mark_overtaken();
  EXPECT_FALSE(proposals.has_unresolved());
  EXPECT_FALSE(apply(5, 3));
  EXPECT_EQ(take_back(), "");
  EXPECT_EQ(heard, "a=unavailable ");
}

TEST_F(ProposalsTest, a_command_that_already_has_a_response_is_not_returned_for_a_retry) {
  add("a", 100);
  add("b", 900);
  add("c", 100);
  propose(5, 2);
  proposals.fail_expired(at(100));
  EXPECT_EQ(heard, "a=unknown_outcome c=unknown_outcome ");
  EXPECT_TRUE(proposals.has_unresolved());
  EXPECT_FALSE(apply(5, 3));
  EXPECT_EQ(take_back(), "b@900 ");
  EXPECT_EQ(proposals.pending(), 0u);
}

TEST_F(ProposalsTest, a_proposal_that_has_timed_out_no_longer_counts_as_undecided) {
  add("a", 100);
  propose(5, 2);
  proposals.fail_expired(at(100));
  EXPECT_FALSE(proposals.has_unresolved());
}

TEST_F(ProposalsTest, a_truncated_proposal_is_an_unknown_outcome_when_its_index_is_reused) {
  add("a");
  propose(7, 2);
  add("b");
  propose(8, 2);
  add("c");
  propose(9, 2);
  add("d");
  propose(8, 4);  // its log ended at 7 when it was re-elected
  EXPECT_EQ(heard, "c=unknown_outcome b=unknown_outcome ");
  EXPECT_EQ(proposals.pending(), 2u);
  EXPECT_TRUE(apply(7, 2, 1)) << "an entry below the cut may still be committed";
  EXPECT_TRUE(apply(8, 4, 1));
  EXPECT_EQ(heard, "c=unknown_outcome b=unknown_outcome a=1 d=1 ");
}

TEST_F(ProposalsTest, an_older_entry_at_a_lower_index_does_not_affect_a_proposal) {
  add("a");
  propose(7, 2);
  EXPECT_FALSE(apply(6, 2));
  EXPECT_EQ(heard, "");
  EXPECT_TRUE(apply(7, 2, 1));
  EXPECT_EQ(heard, "a=1 ");
}

TEST_F(ProposalsTest, a_timeout_is_an_unknown_outcome_and_the_rest_of_the_batch_keeps_waiting) {
  add("a", 100);
  add("b", 900);
  propose(5, 2);
  proposals.fail_expired(at(99));
  EXPECT_EQ(heard, "");
  proposals.fail_expired(at(100));
  EXPECT_EQ(heard, "a=unknown_outcome ");
  EXPECT_TRUE(apply(5, 2, 2));
  EXPECT_EQ(heard, "a=unknown_outcome b=2 ");
}

TEST_F(ProposalsTest, a_command_that_was_never_proposed_times_out_without_effect) {
  add("a", 100);
  proposals.fail_expired(at(100));
  EXPECT_EQ(heard, "a=timeout ");
  EXPECT_FALSE(proposals.has_batch());
}

TEST_F(ProposalsTest, a_command_that_times_out_leaves_its_batch_and_the_others_stay) {
  add("a", 900);
  add("b", 100);
  add("c", 900);
  (void)proposals.next_batch();
  proposals.fail_expired(at(100), true);
  EXPECT_EQ(heard, "") << "it is being tried";
  proposals.fail_expired(at(100));
  propose(5, 2);
  EXPECT_TRUE(apply(5, 2, 2));
  EXPECT_EQ(heard, "b=timeout a=1 c=2 ");
}

TEST_F(ProposalsTest, a_snapshot_over_the_index_leaves_the_outcome_unknown) {
  add("a");
  propose(5, 2);
  add("b");
  propose(6, 2);
  proposals.on_snapshot_restored(Index(5));
  EXPECT_EQ(heard, "a=unknown_outcome ");
  EXPECT_TRUE(apply(6, 2, 1));
}

TEST_F(ProposalsTest, a_refused_batch_fails_whole) {
  add("a");
  add("b");
  (void)proposals.take_batch();
  proposals.on_refused(Status(Code::kResourceExhausted, "full"));
  EXPECT_EQ(heard, "a=resource_exhausted b=resource_exhausted ");
}

TEST_F(ProposalsTest, a_callback_may_propose_again) {
  state::Command command;
  command.body = "x";
  proposals.add(
      command,
      [this](const Status&, std::string_view, const state::AnswerOrigin&) { add("again"); },
      at(1000));
  propose(5, 2);
  EXPECT_TRUE(apply(5, 2, 1));
  EXPECT_TRUE(proposals.has_batch());
  propose(6, 2);
  EXPECT_TRUE(apply(6, 2, 1));
  EXPECT_EQ(heard, "again=1 ");
}

TEST_F(ProposalsTest, removing_a_replica_fails_all_pending_commands) {
  add("a");
  propose(5, 2);
  add("b");
  proposals.fail_all();
  EXPECT_EQ(heard, "a=unknown_outcome b=unavailable ");
  EXPECT_EQ(proposals.pending(), 0u);
}

// A large entry is applied in parts.
TEST_F(ProposalsTest, a_snapshot_ends_the_pending_commands_of_a_partly_applied_entry) {
  add("a");
  add("b");
  propose(5, 2);
  EXPECT_TRUE(proposals.begin_apply(Index(5), Term(2)));
  proposals.answer(0, Status::success(), "1", {});
  EXPECT_TRUE(proposals.is_applying());
  proposals.on_snapshot_restored(Index(9));
  EXPECT_EQ(heard, "a=1 b=unknown_outcome ");
  EXPECT_FALSE(proposals.is_applying());
  EXPECT_EQ(proposals.pending(), 0u);
}

}  // namespace
}  // namespace quorate::node
