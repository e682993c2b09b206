// SPDX-License-Identifier: Apache-2.0
#include "resp/client/pipeline.h"

#include <gtest/gtest.h>

#include "resp/harness_test.h"

namespace quorate::resp {
namespace {

class PipelineTest : public ::testing::Test {
 protected:
  void add(std::vector<std::string_view> words) {
    pipeline_.add(*redis::find_command(words[0]), words, slot_of("t"),
                  client_.connection().begin_reply(nullptr));
  }
  bool has_room(std::vector<std::string_view> words) { return pipeline_.can_add(words); }
  std::string received() { return harness_.peer("a").receive(); }

  Harness harness_;
  TwoGroups& groups_ = harness_.groups;
  Client& client_ = harness_.client("a");
  Pipeline pipeline_{harness_.context(), client_.connection(), client_.login(),
                     groups_.group_of_slot(slot_of("t"))};
};

TEST_F(PipelineTest, commands_that_arrive_while_a_batch_is_in_flight_form_the_next_batch) {
  groups_.holds = true;
  add({"incr", "{t}n"});
  EXPECT_TRUE(pipeline_.flush());
  add({"incr", "{t}n"});
  add({"get", "{t}n"});
  EXPECT_FALSE(pipeline_.flush());
  groups_.release(1);
  EXPECT_EQ(received(), ":1\r\n");
  groups_.release(1);
  EXPECT_EQ(received(), ":2\r\n$1\r\n2\r\n");
  EXPECT_EQ(groups_.proposals, 2u);
  EXPECT_TRUE(pipeline_.is_idle());
}

std::string append_of(size_t bytes) {
  return "*3\r\n$6\r\nAPPEND\r\n$4\r\n{t}k\r\n$" + std::to_string(bytes) + "\r\n" +
         std::string(bytes, 'v') + "\r\n";
}

TEST_F(PipelineTest, commands_in_flight_count_in_the_budget_for_input_even_after_a_disconnection) {
  listener::ByteReservation others = harness_.frontend.server().reserve_input();
  ASSERT_TRUE(others.try_reserve(listener::ByteBudget::kBytesMax - 300'000));
  groups_.holds = true;
  harness_.peer("open").send(append_of(100'000));
  harness_.peer("gone").send(append_of(100'000));
  harness_.peer("gone").hang_up();
  harness_.peer("broken").send(append_of(100'000) + "*x\r\n");
  EXPECT_TRUE(harness_.peer("refused").round_trip(append_of(180'000)).starts_with("-BUSY "));
  EXPECT_EQ(harness_.ask("PING", "small"), "+PONG\r\n");
  groups_.holds = false;
  groups_.release(3);
  harness_.run();
  EXPECT_EQ(harness_.peer("later").round_trip(append_of(280'000)), ":580000\r\n");
}

TEST_F(PipelineTest, a_pipeline_waits_for_its_replies_if_the_budget_for_input_is_used_up) {
  listener::ByteReservation others = harness_.frontend.server().reserve_input();
  ASSERT_TRUE(
      others.try_reserve(listener::ByteBudget::kBytesMax + listener::ByteBudget::kUncountedBytes));
  groups_.holds = true;
  for (int count = 0; count < 100; ++count) {
    harness_.peer("a").send(append_of(1'000));
  }
  EXPECT_LT(client_.connection().in_flight(), 40u);
  groups_.holds = false;
  groups_.release(1);
  EXPECT_TRUE(received().ends_with(":100000\r\n"));
}

TEST_F(PipelineTest, reads_need_no_entry_in_the_log) {
  add({"get", "{t}n"});
  add({"geodist", "{t}g", "a", "b"});
  pipeline_.flush();
  EXPECT_EQ(received(), "$-1\r\n$-1\r\n");
  EXPECT_EQ(groups_.proposals, 0u);
}

TEST_F(PipelineTest, the_size_limits_of_a_batch_do_not_apply_to_its_first_command) {
  const std::string large(2'000'000, 'v');
  EXPECT_TRUE(has_room({"set", "{t}k", large}));
  add({"incr", "{t}n"});
  EXPECT_FALSE(has_room({"set", "{t}k", large}));
  EXPECT_TRUE(has_room({"get", "other"}));
  groups_.short_of_memory = true;
  EXPECT_FALSE(has_room({"set", "{t}k", "v"}));
  groups_.short_of_memory = false;
  for (int count = 1; count < 1'000; ++count) {
    add({"incr", "{t}n"});
  }
  EXPECT_FALSE(has_room({"incr", "{t}n"}));
}

TEST_F(PipelineTest, the_rest_of_a_partly_executed_batch_is_sent_in_a_later_loop_iteration) {
  harness_.peer("a").round_trip(command_of({"SET", "{t}k", std::string(1'100'000, 'v')}));
  add({"get", "{t}k"});
  add({"set", "{t}k", "small"});
  pipeline_.flush();
  EXPECT_TRUE(received().ends_with("v\r\n"));
  harness_.run();
  EXPECT_EQ(received(), "+OK\r\n");
  EXPECT_EQ(harness_.ask("GET {t}k"), "$5\r\nsmall\r\n");
}

TEST_F(PipelineTest, a_batch_that_was_not_executed_is_retried) {
  groups_.failure = Status(Code::kUnavailable, "no leader");
  add({"incr", "{t}n"});
  pipeline_.flush();
  harness_.run(Duration::seconds(9));
  EXPECT_EQ(received(), "");
  groups_.failure = {};
  harness_.run(Duration::millis(50));
  EXPECT_EQ(received(), ":1\r\n");
}

TEST_F(PipelineTest, the_connection_is_closed_after_ten_seconds_without_a_leader) {
  groups_.failure = Status(Code::kUnavailable, "no leader");
  add({"set", "{t}k", "v"});
  pipeline_.flush();
  harness_.run(Duration::seconds(10));
  EXPECT_TRUE(harness_.peer("a").socket().closed);
}

TEST_F(PipelineTest, nothing_is_sent_after_an_unknown_outcome) {
  groups_.holds = true;
  add({"incr", "{t}n"});
  pipeline_.flush();
  add({"incr", "{t}n"});
  groups_.failure = Status(Code::kUnknownOutcome, "the leader has failed");
  groups_.release(1);
  EXPECT_TRUE(harness_.peer("a").socket().closed);
  EXPECT_EQ(groups_.proposals, 1u);
}

TEST_F(PipelineTest, a_batch_is_sent_only_after_the_previous_batch_completes) {
  groups_.holds = true;
  std::string replies;
  for (const std::string_view step : {"1", "10"}) {
    CommandBatch batch{.done = [&](const Status&, const kv::RedisBatchResult& result) {
      replies += result.replies;
    }};
    batch.add(*redis::find_command("incrby"),
              std::vector<std::string_view>{"incrby", "{t}n", step});
    pipeline_.start(std::move(batch));
  }
  EXPECT_EQ(groups_.held(), 1u);
  groups_.release(2, true);
  EXPECT_EQ(replies, ":1\r\n:11\r\n");
}

TEST(resp, replies_are_converted_between_the_protocol_versions) {
  const std::string resp3 = "%1\r\n+k\r\n~5\r\n_\r\n#t\r\n,1.5\r\n=6\r\ntxt:ab\r\n$3\r\n_\r\n\r\n";
  EXPECT_EQ(convert_replies(resp3, 2),
            "*2\r\n+k\r\n*5\r\n$-1\r\n:1\r\n$3\r\n1.5\r\n$2\r\nab\r\n$3\r\n_\r\n\r\n");
  EXPECT_EQ(convert_replies("*3\r\n$-1\r\n*-1\r\n:-1\r\n", 3), "*3\r\n_\r\n_\r\n:-1\r\n");
}

}  // namespace
}  // namespace quorate::resp
