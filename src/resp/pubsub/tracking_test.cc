// SPDX-License-Identifier: Apache-2.0
#include "resp/pubsub/tracking.h"

#include <gtest/gtest.h>

#include "resp/harness_test.h"

namespace quorate::resp {
namespace {

class TrackerTest : public ::testing::Test {
 protected:
  TrackerTest() { connection_.set_protocol(3); }

  std::string flush() {
    tracker_.flush(harness_.context().subscribers, harness_.timer);
    return harness_.peer("a").receive();
  }
  static std::string invalidation(const std::string& key) {
    return ">2\r\n$10\r\ninvalidate\r\n" + command_of({key});
  }

  Harness harness_;
  Connection& connection_ = harness_.client("a").connection();
  ClientTrackingState tracker_{connection_, harness_.client("a").login()};
};

TEST_F(TrackerTest, an_invalidation_waits_only_for_the_replies_that_were_in_flight) {
  const ReplyTicket earlier = connection_.begin_reply(nullptr);
  tracker_.invalidate("k", "k");
  EXPECT_EQ(tracker_.state(), ClientTrackingState::State::kPending);
  EXPECT_EQ(flush(), "");
  EXPECT_EQ(tracker_.state(), ClientTrackingState::State::kAwaitingReply);
  (void)connection_.begin_reply(nullptr);
  connection_.finish(earlier, [](ReplyWriter& reply) { reply.ok(); });
  EXPECT_TRUE(tracker_.resume());
  EXPECT_EQ(flush(), "+OK\r\n" + invalidation("k"));
  EXPECT_EQ(tracker_.state(), ClientTrackingState::State::kIdle);
  EXPECT_FALSE(tracker_.resume());
}

TEST_F(TrackerTest, a_write_is_answered_with_an_invalidation_of_all_keys_if_the_feed_lags) {
  harness_.ask("CLIENT TRACKING ON");
  harness_.run();
  harness_.ask("GET k");
  harness_.groups.has_replica = false;
  harness_.groups.holds = true;
  harness_.ask("SET k 1");
  harness_.groups.release(1);
  harness_.run(Duration::millis(50));
  EXPECT_EQ(harness_.peer("a").receive(), "");
  harness_.run(Duration::millis(60));
  EXPECT_EQ(harness_.peer("a").receive(), "+OK\r\n>2\r\n$10\r\ninvalidate\r\n_\r\n");
}

TEST_F(TrackerTest, a_popped_element_is_put_back_if_the_client_leaves_while_its_reply_is_held) {
  harness_.ask("CLIENT TRACKING ON");
  harness_.run();
  harness_.ask("RPUSH q job", "b");
  harness_.run();
  EXPECT_EQ(harness_.ask("BLPOP q 0").find("job"), std::string::npos);
  EXPECT_EQ(harness_.ask("LLEN q", "b"), ":0\r\n");
  connection_.close();
  EXPECT_EQ(harness_.ask("LLEN q", "b"), ":1\r\n");
}

TEST_F(TrackerTest, too_many_invalidations_become_one_for_all_keys) {
  for (int key = 0; key < 1'100; ++key) {
    tracker_.invalidate("", std::to_string(key) + std::string(4'000, 'k'));
  }
  EXPECT_EQ(flush(), ">2\r\n$10\r\ninvalidate\r\n_\r\n");
}

TEST_F(TrackerTest, a_resp2_client_gets_no_push_that_it_would_take_for_a_reply) {
  connection_.set_protocol(2);
  tracker_.invalidate_all();
  EXPECT_EQ(flush(), "");
}

TEST_F(TrackerTest, a_lost_redirect_target_is_reported_once) {
  tracker_.set_options({.redirect = 9});
  tracker_.invalidate_all();
  EXPECT_EQ(flush(), ">2\r\n$21\r\ntracking-redir-broken\r\n:9\r\n");
  tracker_.invalidate_all();
  EXPECT_EQ(flush(), "");
}

TEST_F(TrackerTest, a_read_is_tracked_if_it_is_unclear_whether_client_caching_applies_to_it) {
  tracker_.set_options({.mode = ClientTrackingState::Mode::kOptIn});
  EXPECT_FALSE(tracker_.should_track_read(1));
  tracker_.set_caching(2);
  EXPECT_TRUE(tracker_.should_track_read(5));
  EXPECT_FALSE(tracker_.should_track_read(6));
  tracker_.set_options({.mode = ClientTrackingState::Mode::kOptOut});
  tracker_.set_caching(7);
  EXPECT_FALSE(tracker_.should_track_read(8));
  tracker_.set_caching(9);
  EXPECT_TRUE(tracker_.should_track_read(11));
}

}  // namespace
}  // namespace quorate::resp
