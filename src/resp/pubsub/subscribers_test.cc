// SPDX-License-Identifier: Apache-2.0
#include "resp/pubsub/subscribers.h"

#include <gtest/gtest.h>

#include "resp/harness_test.h"

namespace quorate::resp {
namespace {

using Action = Subscriber::Action;

class SubscriberTest : public ::testing::Test {
 protected:
  size_t begin(Action action, std::vector<std::string_view> channels) {
    const ReplyTicket ticket = client_.connection().begin_reply(nullptr);
    const size_t changes =
        subscriber_.begin(action, redis::SubscriptionKind::kChannel, channels, ticket).size();
    if (changes > 0) {
      subscriber_.wait_for_groups();
    }
    return changes;
  }
  bool send(const std::string& channel, uint64_t revision, std::string_view text) {
    return subscriber_.send("c" + channel, kGroup,
                            {kv::Change::Kind::kMessage, Revision(revision), channel, text});
  }
  size_t confirm(uint64_t revision) {
    return subscriber_.confirm({{kGroup, Revision(revision)}}).size();
  }
  std::string received() { return harness_.peer("a").receive(); }
  static std::string message(const std::string& channel, const std::string& text) {
    return command_of({"message", channel, text});
  }
  static std::string confirmation(const std::string& command, int count) {
    return "*3" + command_of({command, "x"}).substr(2) + ":" + std::to_string(count) + "\r\n";
  }

  static constexpr GroupId kGroup{1};

  Harness harness_;
  Client& client_ = harness_.client("a");
  Subscriber subscriber_{client_.connection(), client_.login()};
};

TEST_F(SubscriberTest, a_new_subscription_gets_the_messages_after_its_revision) {
  EXPECT_EQ(begin(Action::kSubscribe, {"x", "x"}), 1u);
  EXPECT_TRUE(send("x", 5, "early") && send("x", 7, "late"));
  EXPECT_EQ(received(), "");
  EXPECT_EQ(confirm(6), 0u);
  EXPECT_EQ(received(),
            confirmation("subscribe", 1) + confirmation("subscribe", 1) + message("x", "late"));
  EXPECT_EQ(subscriber_.pending_commands(), 0u);
}

TEST_F(SubscriberTest, an_ending_subscription_gets_the_messages_before_its_revision) {
  begin(Action::kSubscribe, {"x", "y"});
  confirm(1);
  received();
  EXPECT_EQ(begin(Action::kUnsubscribe, {"x"}), 1u);
  EXPECT_EQ(subscriber_.unsubscribing_topics(), std::vector<std::string>{"cx"});
  EXPECT_TRUE(send("x", 5, "early") && send("x", 7, "late") && send("y", 8, "other"));
  EXPECT_EQ(confirm(6), 1u);
  EXPECT_EQ(received(), message("x", "early") + "*3\r\n$11\r\nunsubscribe\r\n$1\r\nx\r\n:1\r\n" +
                            message("y", "other"));
  EXPECT_EQ(subscriber_.topics(), Subscriber::Topics{"cy"});
}

TEST_F(SubscriberTest, pipelined_commands_on_one_topic_get_the_messages_between_their_revisions) {
  begin(Action::kSubscribe, {"x"});
  begin(Action::kSubscribe, {"x"});
  begin(Action::kUnsubscribe, {"x"});
  begin(Action::kSubscribe, {"x"});
  EXPECT_TRUE(send("x", 1, "a") && send("x", 3, "b") && send("x", 5, "c") && send("x", 7, "d"));
  EXPECT_EQ(confirm(2), 0u);
  EXPECT_EQ(received(), confirmation("subscribe", 1) + confirmation("subscribe", 1));
  EXPECT_EQ(confirm(4), 0u);
  EXPECT_EQ(received(), message("x", "b") + confirmation("unsubscribe", 0));
  EXPECT_EQ(confirm(6), 0u);
  EXPECT_EQ(received(), confirmation("subscribe", 1) + message("x", "d"));
}

TEST_F(SubscriberTest, messages_buffered_while_subscribing_count_against_the_output_limit) {
  begin(Action::kSubscribe, {"x"});
  const std::string large(limits::kValueBytesMax, 'm');
  EXPECT_TRUE(send("x", 1, large) && send("x", 2, large) && send("x", 3, large));
  EXPECT_FALSE(send("x", 4, large));
}

TEST(subscribers, a_pipeline_of_subscriptions_becomes_one_write) {
  Harness harness;
  harness.ask("SUBSCRIBE a\r\nSUBSCRIBE b\r\nUNSUBSCRIBE a\r\nPSUBSCRIBE c*");
  EXPECT_EQ(harness.client("a").subscriber().pending_commands(), 4u);
  harness.run();
  EXPECT_EQ(harness.ask("PUBLISH a 1\r\nPUBLISH b 1\r\nPUBLISH cc 1", "b"), ":0\r\n:1\r\n:1\r\n");
}

TEST(subscribers, a_client_may_disconnect_while_its_commands_are_pending) {
  Harness harness;
  harness.ask("SUBSCRIBE a b");
  harness.run();
  harness.ask("UNSUBSCRIBE a b\r\nSUBSCRIBE b c");
  harness.client("a").connection().close();
  harness.run();
  EXPECT_EQ(harness.context().subscribers.topic_count(redis::SubscriptionKind::kChannel), 0u);
  EXPECT_EQ(harness.ask("PUBLISH a 1\r\nPUBLISH b 1\r\nPUBLISH c 1", "b"), ":0\r\n:0\r\n:0\r\n");
}

TEST(subscribers, patterns_per_node_are_limited_because_each_message_is_matched_against_all) {
  Harness harness;
  std::vector<std::string> words = {"PSUBSCRIBE"};
  for (int pattern = 0; pattern <= 10'000; ++pattern) {
    words.push_back("*" + std::to_string(pattern));
  }
  EXPECT_EQ(harness.peer("a").round_trip(command_of(words)),
            "-OOM too many subscriptions at this node\r\n");
}

TEST(subscribers, the_subscriptions_of_one_connection_are_limited) {
  Harness harness;
  for (int first = 0; first < 65'536; first += 16'384) {
    std::vector<std::string> words = {"SUBSCRIBE"};
    for (int channel = first; channel < first + 16'384; ++channel) {
      words.push_back(std::to_string(channel));
    }
    harness.peer("a").round_trip(command_of(words));
    harness.run();
  }
  EXPECT_NE(harness.ask("SUBSCRIBE more").find("-TOOLARGE"), std::string::npos);
  EXPECT_EQ(harness.ask("SUBSCRIBE 7").find("-TOOLARGE"), std::string::npos);
  EXPECT_EQ(harness.ask("SUBSCRIBE more", "b").find("-TOOLARGE"), std::string::npos);
}

TEST(subscribers, reads_and_writes_wait_for_an_earlier_subscription) {
  for (const std::string_view command : {"PUBLISH second hello", "KV.PUT second a", "GET second"}) {
    Harness harness;
    harness.groups.holds = true;
    harness.ask("SUBSCRIBE first");
    harness.run();
    harness.ask("SUBSCRIBE second", "b");
    const size_t proposals = harness.groups.proposals;
    EXPECT_EQ(harness.ask(command, "c"), "") << command;
    EXPECT_EQ(harness.groups.proposals, proposals) << command;
    harness.groups.holds = false;
    harness.groups.release(harness.groups.held());
    harness.run();
    const std::string reply = harness.peer("c").receive();
    EXPECT_TRUE(command.starts_with("PUBLISH") ? reply == ":1\r\n" : !reply.empty()) << reply;
  }
}

TEST(subscribers, message_delivery_yields_to_the_event_loop_after_a_slow_subscriber) {
  struct SlowListener final : ChangeFeed::Listener {
    explicit SlowListener(TestClock& time) : clock(time) {}
    void on_change(GroupId, kv::KeyspaceId, const kv::Change&) override {
      clock.advance(Duration::millis(50));
      ++messages;
    }
    void on_gap(GroupId) override {}
    void on_lost(GroupId) override {}
    TestClock& clock;
    int messages = 0;
  };
  Harness harness;
  harness.ask("SUBSCRIBE x");
  harness.run();
  ChangeFeed feed(harness.context(), ChangeFeed::FeedKind::kMessages);
  SlowListener listener(harness.clock);
  harness.ask("PUBLISH x 1\r\nPUBLISH x 2\r\nPUBLISH x 3", "b");
  feed.follow(harness.groups.group_of_slot(slot_of("x")), {}, listener);
  harness.timer.fire(harness.clock.now());
  EXPECT_EQ(listener.messages, 1);
  harness.run();
  EXPECT_EQ(listener.messages, 3);
}

TEST(subscribers, a_stopping_node_disconnects_subscribers_and_removes_their_subscriptions) {
  Harness harness;
  harness.ask("SUBSCRIBE x");
  harness.run();
  bool has_stopped = false;
  harness.context().subscribers.stop([&] { has_stopped = true; });
  EXPECT_TRUE(has_stopped);
  EXPECT_TRUE(harness.peer("a").socket().closed);
  EXPECT_EQ(harness.ask("PUBLISH x 1", "b"), ":0\r\n");
}

TEST(subscribers, subscribers_are_disconnected_if_the_node_cannot_renew_their_subscriptions) {
  Harness harness;
  size_t dropped = 0;
  harness.context().on_subscribers_dropped = [&](size_t count, std::string_view) {
    dropped += count;
  };
  harness.ask("SUBSCRIBE x");
  harness.run();
  harness.groups.failure = Status(Code::kUnavailable, "no leader");
  harness.run(Duration::seconds(9));
  EXPECT_EQ(dropped, 0u);
  harness.run(Duration::seconds(2));
  EXPECT_EQ(dropped, 1u);
  EXPECT_TRUE(harness.peer("a").socket().closed);
}

}  // namespace
}  // namespace quorate::resp
