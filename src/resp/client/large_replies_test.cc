// SPDX-License-Identifier: Apache-2.0
#include "resp/client/large_replies.h"

#include <gtest/gtest.h>

#include "resp/harness_test.h"

namespace quorate::resp {
namespace {

class LargeRepliesTest : public ::testing::Test {
 protected:
  LargeRepliesTest() {
    leader_.share_budget(leader_budget_, {});
    follower_.share_budget(follower_budget_, [this] { ++shortages_; });
    EXPECT_TRUE(leader_.reserve(id_, reply_.size()));
    leader_.put(id_, reply_);
  }
  ~LargeRepliesTest() override {
    EXPECT_EQ(leader_budget_->reserved() + follower_budget_->reserved(), 0u);
  }

  Code fetch() {
    Code code = Code::kInternal;
    follower_.fetch({NodeId(1), id_, reply_.size()}, [&](const Result<std::string>& fetched) {
      EXPECT_TRUE(!fetched.ok() || *fetched == reply_);
      code = fetched.status().code();
    });
    return code;
  }
  static std::shared_ptr<listener::ByteBudget> make_budget() {
    return std::make_shared<listener::ByteBudget>(LargeReplies::kHeadroomBytes + 4'000'000);
  }

  TestClock clock_;
  TestTimer timer_{clock_};
  Duration round_trip_;
  int shortages_ = 0;
  const std::shared_ptr<listener::ByteBudget> leader_budget_ = make_budget();
  const std::shared_ptr<listener::ByteBudget> follower_budget_ = make_budget();
  LargeReplies leader_{clock_, timer_, 1, {}};
  LargeReplies follower_{clock_, timer_, 2, [this](NodeId, std::string_view request, auto done) {
                           const std::string piece = leader_.read_chunk(request);
                           clock_.advance(round_trip_);
                           timer_.fire(clock_.now());
                           done(piece);
                         }};
  const uint64_t id_ = leader_.new_id();
  const std::string reply_ = std::string(1'500'000, 'a') + std::string(2'000'000, 'b');
};

TEST_F(LargeRepliesTest, a_slow_fetch_keeps_the_reply_alive_and_then_frees_it) {
  round_trip_ = LargeReplies::kIdleTimeout - Duration::seconds(1);
  EXPECT_EQ(fetch(), Code::kOk);
  EXPECT_EQ(fetch(), Code::kUnavailable);
}

TEST_F(LargeRepliesTest, a_reply_that_expires_during_the_fetch_is_not_delivered_in_part) {
  round_trip_ = LargeReplies::kIdleTimeout;
  EXPECT_EQ(fetch(), Code::kUnavailable);
}

TEST_F(LargeRepliesTest, a_node_without_room_refuses_the_reply_and_frees_it_on_the_leader) {
  listener::ByteReservation others(follower_budget_);
  ASSERT_TRUE(others.try_reserve(1'000'000));
  EXPECT_EQ(fetch(), Code::kResourceExhausted);
  timer_.fire(clock_.now());
  EXPECT_EQ(shortages_, 1);
}

}  // namespace
}  // namespace quorate::resp
