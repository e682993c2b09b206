// SPDX-License-Identifier: Apache-2.0
#include "resp/client/blocked_pop.h"

#include <gtest/gtest.h>

#include "resp/harness_test.h"

namespace quorate::resp {
namespace {

using PopState = BlockedPop::State;

class BlockedPopTest : public ::testing::Test {
 protected:
  // Starts BLPOP on the connection "a". Its reply is also kept in reply_.
  std::shared_ptr<BlockedPop> blpop(std::string_view timeout = "0") {
    const std::vector<std::string_view> words = {"blpop", "q", timeout};
    Context& context = harness_.context();
    const auto pop = std::make_shared<BlockedPop>(
        BlockedPop::Dependencies{context, context.wait_queues, context.unacked_pops, connection_,
                                 client_.login(), pipeline_, history_},
        *redis::find_command("blpop"), [this] { ++times_blocked_; },
        [this, ticket = connection_.begin_reply(nullptr)](const Status& status,
                                                          std::string_view reply) {
          reply_ = status.ok() ? reply : status.message();
          connection_.finish(ticket, [&](ReplyWriter& out) { out.out().append(reply); });
        });
    pop->start(words, {{"q", redis::kReadWrite}}, slot_of("q"));
    return pop;
  }
  void push() { harness_.ask("RPUSH q job", "b"); }
  std::string length() { return harness_.ask("LLEN q", "b"); }

  static constexpr char kJob[] = "*2\r\n$1\r\nq\r\n$3\r\njob\r\n";

  Harness harness_;
  TwoGroups& groups_ = harness_.groups;
  Client& client_ = harness_.client("a");
  Connection& connection_ = client_.connection();
  Pipeline pipeline_{harness_.context(), connection_, client_.login(),
                     groups_.group_of_slot(slot_of("q"))};
  ConnectionPopState history_;
  std::string reply_;
  int times_blocked_ = 0;
};

TEST_F(BlockedPopTest, a_pop_waits_without_writing_to_the_log_and_retries_after_a_push) {
  groups_.holds = true;
  const auto pop = blpop();
  EXPECT_EQ(pop->state(), PopState::kFirstAttempt);
  groups_.release(1);
  harness_.run();
  EXPECT_EQ(pop->state(), PopState::kWaiting);
  EXPECT_EQ(groups_.proposals, 0u);
  push();
  groups_.release(1);
  harness_.run();
  EXPECT_EQ(pop->state(), PopState::kRetrying);
  groups_.release(1);
  EXPECT_EQ(pop->state(), PopState::kDone);
  EXPECT_EQ(reply_, kJob);
  EXPECT_EQ(times_blocked_, 1);
}

TEST_F(BlockedPopTest, a_blocked_pop_times_out) {
  const auto pop = blpop("2");
  harness_.run(Duration::millis(1'999));
  EXPECT_TRUE(pop->is_blocked());
  harness_.run(Duration::millis(1));
  EXPECT_EQ(reply_, "*-1\r\n");
}

TEST_F(BlockedPopTest, a_pop_in_flight_takes_precedence_over_an_unblock) {
  const auto pop = blpop();
  push();
  groups_.holds = true;
  harness_.run();
  pop->unblock("UNBLOCKED");
  EXPECT_EQ(pop->state(), PopState::kRetrying);
  groups_.release(1);
  EXPECT_EQ(reply_, kJob);
}

TEST_F(BlockedPopTest, an_unblocked_wait_ends_once_the_pop_in_flight_finds_nothing) {
  groups_.holds = true;
  const auto pop = blpop();
  pop->unblock("UNBLOCKED");
  groups_.release(1);
  EXPECT_EQ(reply_, "-UNBLOCKED\r\n");
}

TEST_F(BlockedPopTest, an_element_for_a_client_that_has_left_is_put_back) {
  const auto pop = blpop();
  push();
  groups_.holds = true;
  harness_.run();
  pop->abandon();
  groups_.holds = false;
  groups_.release(1);
  EXPECT_EQ(reply_, "the client has disconnected");
  EXPECT_EQ(length(), ":1\r\n");
}

TEST_F(BlockedPopTest, a_pop_is_acknowledged_a_second_after_its_reply_has_arrived) {
  push();
  harness_.peer("a").set_delaying(true);
  blpop();
  const size_t proposals = groups_.proposals;
  harness_.run(Duration::seconds(1));
  EXPECT_EQ(groups_.proposals, proposals);
  harness_.peer("a").set_delaying(false);
  harness_.run(Duration::seconds(1));
  EXPECT_EQ(groups_.proposals, proposals + 1);
  EXPECT_EQ(length(), ":0\r\n");
}

TEST_F(BlockedPopTest, an_acknowledgement_refused_by_a_full_log_entry_is_sent_again) {
  push();
  blpop();
  const size_t proposals = groups_.proposals;
  groups_.full_entries = 1;
  harness_.run(Duration::seconds(2));
  EXPECT_EQ(groups_.proposals, proposals + 2);
}

TEST_F(BlockedPopTest, a_popped_element_is_put_back_if_the_node_pauses_before_acknowledging_it) {
  push();
  blpop();
  harness_.run(Duration::seconds(3));
  EXPECT_EQ(length(), ":1\r\n");
}

TEST_F(BlockedPopTest, a_follower_learns_of_a_push_from_the_leader) {
  groups_.led = false;
  const auto pop = blpop();
  harness_.run();
  push();
  harness_.run(Duration::millis(1));
  EXPECT_EQ(reply_, kJob);
}

TEST_F(BlockedPopTest, blocked_pops_on_a_follower_are_served_in_arrival_order) {
  groups_.led = false;
  const auto pop = blpop();
  harness_.run();
  harness_.ask("RPUSH q job\r\nBLPOP q 0", "b");
  harness_.run(Duration::millis(1));
  EXPECT_EQ(reply_, kJob);
}

TEST_F(BlockedPopTest, a_disconnected_client_with_pipelined_commands_pops_no_element) {
  harness_.ask("BLMOVE q {q}taken LEFT LEFT 0\r\nGET q", "c");
  const auto pop = blpop();
  harness_.peer("c").hang_up();
  push();
  harness_.run();
  EXPECT_EQ(reply_, kJob);
}

}  // namespace
}  // namespace quorate::resp
