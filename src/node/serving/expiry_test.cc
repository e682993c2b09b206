// SPDX-License-Identifier: Apache-2.0
#include "node/serving/expiry.h"

#include <gtest/gtest.h>

#include "node/part_test.h"

namespace quorate::node {
namespace {

TEST_F(ComponentTest, an_expiry_command_in_flight_blocks_the_next_one_and_lease_renewals) {
  GroupState state = new_state();
  ExpiryDriver expiry(state);
  const auto second = kv::Expiration::with_ttl(Duration::seconds(1));
  ASSERT_TRUE(apply(state, next_entry(state, batch_of(put_of("k", second)))).ok());
  expiry.on_applied();
  EXPECT_TRUE(expiry.needs_check(context_.now));
  EXPECT_FALSE(expiry.check_expired(state.time_at(context_.now), context_.now));
  EXPECT_EQ(expiry.next_check(context_.now, Duration::millis(50)), Instant::never());

  pass(Duration::seconds(2));
  const Stamp time = state.time_at(context_.now);
  ASSERT_TRUE(expiry.check_expired(time, context_.now));
  EXPECT_TRUE(expiry.make_command(time, context_.now, state::kFormatLevel).ok());
  const raft::Entry entry = next_entry(state, std::string(expiry.take_command().view()));
  expiry.on_proposed(entry.index);
  EXPECT_FALSE(expiry.may_check(context_.now));
  EXPECT_TRUE(expiry.must_heartbeats_wait());

  ASSERT_TRUE(apply(state, entry).ok());
  expiry.on_entry_applied();
  expiry.on_applied();
  EXPECT_FALSE(expiry.must_heartbeats_wait());
  EXPECT_FALSE(expiry.check_expired(time, context_.now));
}

}  // namespace
}  // namespace quorate::node
