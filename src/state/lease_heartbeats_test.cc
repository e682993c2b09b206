// SPDX-License-Identifier: Apache-2.0
#include "state/lease_heartbeats.h"

#include <gtest/gtest.h>

#include <string>

namespace quorate::state {
namespace {

constexpr ServiceId kLock = ServiceId::kLock;

class LeaseHeartbeatsTest : public ::testing::Test {
 protected:
  LeaseHeartbeatsTest() { leases.begin(now); }
  void pass(Duration time) { now = now + time; }
  void record_heartbeat(const std::string& subject) {
    leases.record_heartbeat(kLock, subject, now,
                            [&](ServiceId, std::string_view) { return there; });
  }
  [[nodiscard]] int64_t silence(const std::string& subject) const {
    return leases.silence_of(kLock, subject, now).millis();
  }

  LeaseHeartbeats leases;
  Instant now = Instant::from_nanos(5'000'000'000);
  bool there = true;
};

TEST_F(LeaseHeartbeatsTest, the_idle_time_of_an_owner_counts_from_its_last_heartbeat) {
  pass(Duration::seconds(7));
  record_heartbeat("a");
  pass(Duration::seconds(2));
  EXPECT_EQ(silence("a"), 2'000);
  EXPECT_EQ(silence("b"), 9'000);
  EXPECT_EQ(leases.silence_of(ServiceId::kQueue, "a", now).millis(), 9'000);
}

TEST_F(LeaseHeartbeatsTest, the_idle_time_is_never_negative) {
  const Instant earlier = now;
  pass(Duration::millis(100));
  record_heartbeat("a");
  EXPECT_EQ(leases.silence_of(kLock, "a", earlier).millis(), 0);
  leases.begin(now);
  EXPECT_EQ(leases.silence_of(kLock, "b", earlier).millis(), 0);
}

TEST_F(LeaseHeartbeatsTest, a_new_leader_counts_idle_time_from_the_start_of_its_leadership) {
  record_heartbeat("a");
  pass(Duration::seconds(9));
  leases.end();
  pass(Duration::seconds(9));
  leases.begin(now);
  EXPECT_EQ(silence("a"), 0);
  pass(Duration::seconds(1));
  EXPECT_EQ(silence("a"), 1'000);
}

TEST_F(LeaseHeartbeatsTest, idle_time_is_reset_after_the_leader_was_paused) {
  record_heartbeat("a");
  for (int i = 0; i < 10; ++i) {
    pass(Duration::millis(900));
    leases.tick(now);
  }
  EXPECT_EQ(silence("a"), 9'000);
  pass(Duration::seconds(60));
  leases.tick(now);
  EXPECT_EQ(silence("a"), 0);
  pass(Duration::millis(500));
  leases.tick(now);
  EXPECT_EQ(silence("a"), 500);
}

TEST_F(LeaseHeartbeatsTest, owners_that_are_gone_use_no_memory) {
  there = false;
  for (int number = 0; number < 100'000; ++number) {
    record_heartbeat("owner-" + std::to_string(number));
  }
  EXPECT_LT(leases.size(), 2'000u);
}

}  // namespace
}  // namespace quorate::state
