// SPDX-License-Identifier: Apache-2.0
// Tests of a home and a holder together, while the holder refreshes a line from its own replica.
#include <gtest/gtest.h>

#include <optional>
#include <string>

#include "coherence/holder.h"
#include "coherence/home.h"

namespace quorate::coherence {
namespace {

class RefreshTest : public ::testing::Test, private LeadershipCheck {
 protected:
  using Step = CacheHolder::RefreshStep;
  using Ticket = CacheHome::Ticket;
  static constexpr GroupId kReplicated{1};
  static constexpr NodeId kLeader{1};
  static constexpr NodeId kFollower{2};
  static constexpr auto kLogged = CacheHome::ValueKind::kLogged;
  static constexpr Stamp kFillTime = Stamp::from_millis(5'000);

  RefreshTest() {
    home.begin_leadership(kReplicated, Instant());
    holder.on_renewal_sent(kLeader, now);
    holder.on_lease_granted(kLeader, *home.renew(kFollower, {now}, now, *this));
  }

  FillHeader make_fill() {
    FillHeader fill = *home.register_holder(kReplicated, {key.line}, kFollower, now, kLogged);
    fill.group_time = kFillTime;
    return fill;
  }
  void fetch() {
    const CacheHolder::Miss miss = holder.register_miss(key, ++readers, now);
    (void)holder.on_fill(miss.request, kLeader, make_fill(), "fetched", now);
  }
  Ticket open_write() { return home.begin_write(kReplicated, {.lines = {key.line}}, now, kLogged); }
  // Opens a write, and delivers its invalidation and the acknowledgement.
  Ticket invalidate() {
    const Ticket ticket = open_write();
    for (const CacheHome::OutgoingInvalidation& sending : home.take_invalidations()) {
      home.on_invalidation_ack(kFollower, holder.invalidate(kLeader, sending.invalidation));
    }
    return ticket;
  }
  void notify() {
    for (const CacheHome::OutgoingNotification& sending : home.on_applied(kReplicated, applied)) {
      holder.on_notification(kLeader, sending.notification);
    }
  }
  void apply(Ticket ticket) {
    home.on_proposed(kReplicated, ticket, ++applied);
    notify();
  }
  CacheHolder::RefreshPoint arrive() { return holder.begin_refresh(key, ++readers, now).value(); }
  Step check(CacheHolder::RefreshPoint point) {
    return holder.check_refresh(key, point, applied, now);
  }
  bool finish(Stamp expires = Stamp::never()) {
    return holder.finish_refresh(key.line, {"refreshed", applied, expires}, now);
  }
  std::string cached() {
    const CacheLine* const line = holder.find(key, now);
    return line == nullptr ? "nothing" : line->answer;
  }
  bool next_write_waits() { return !home.may_propose(kReplicated, open_write(), now); }

  CacheHome home{{}};
  CacheHolder holder;
  CacheHolder::LineQuery key{kReplicated, LineId(5), 0, "get k", true};
  CacheHolder::ReaderId readers = 0;
  Instant now = Instant() + Duration::seconds(1);
  Index applied{10};

 private:
  bool has_leader_lease(GroupId) override { return true; }
};

TEST_F(RefreshTest, a_stale_line_is_refreshed_once_the_replica_has_applied_the_write) {
  fetch();
  const Ticket write = invalidate();
  EXPECT_EQ(cached(), "nothing");
  EXPECT_EQ(holder.stats(now).at(0).shared, 0u);
  const auto reader = arrive();
  EXPECT_EQ(check(reader), Step::kWait);
  apply(write);
  EXPECT_EQ(holder.check_refresh(key, reader, applied.previous(), now), Step::kWait);
  ASSERT_EQ(check(reader), Step::kReadReplica);
  EXPECT_TRUE(finish());
  EXPECT_EQ(cached(), "refreshed");
  EXPECT_EQ(holder.stats(now).at(0).shared, 1u);
  EXPECT_EQ(holder.stats(now).at(0).bytes, holder.find(key, now)->bytes());
  EXPECT_TRUE(next_write_waits());
}

TEST_F(RefreshTest, a_later_write_does_not_delay_a_reader_but_keeps_the_line_stale) {
  fetch();
  const Ticket first = invalidate();
  const auto reader = arrive();
  invalidate();
  apply(first);
  ASSERT_EQ(check(reader), Step::kReadReplica);
  EXPECT_TRUE(finish());
  ASSERT_EQ(cached(), "nothing");
  EXPECT_EQ(check(arrive()), Step::kWait);
}

TEST_F(RefreshTest, a_reader_waits_for_an_overtaken_write_until_it_is_cancelled) {
  fetch();
  const Ticket overtaken = invalidate();
  apply(invalidate());
  const auto reader = arrive();
  EXPECT_EQ(check(reader), Step::kWait);
  home.cancel_write(kReplicated, overtaken);
  notify();
  EXPECT_EQ(check(reader), Step::kReadReplica);
}

TEST_F(RefreshTest, a_fetch_during_a_write_creates_a_stale_line) {
  const Ticket write = open_write();
  fetch();
  EXPECT_TRUE(home.may_propose(kReplicated, write, now));
  ASSERT_EQ(cached(), "nothing");
  apply(write);
  EXPECT_EQ(check(arrive()), Step::kReadReplica);
}

TEST_F(RefreshTest, a_response_that_an_invalidation_has_overtaken_creates_a_stale_line) {
  const CacheHolder::Miss miss = holder.register_miss(key, ++readers, now);
  const FillHeader fill = make_fill();
  apply(invalidate());
  (void)holder.on_fill(miss.request, kLeader, fill, "fetched", now);
  ASSERT_EQ(cached(), "nothing");
  EXPECT_EQ(check(arrive()), Step::kReadReplica);
  EXPECT_TRUE(next_write_waits());
}

TEST_F(RefreshTest, a_late_acknowledgement_does_not_remove_a_holder_that_has_fetched_again) {
  (void)make_fill();  // the response is lost
  open_write();
  const InvalidationAck late =
      holder.invalidate(kLeader, home.take_invalidations().at(0).invalidation);
  fetch();
  home.on_invalidation_ack(kFollower, late);
  EXPECT_TRUE(next_write_waits());
}

TEST_F(RefreshTest, a_repeated_invalidation_does_not_hide_a_later_write) {
  fetch();
  const Ticket first = invalidate();
  apply(first);
  invalidate();
  holder.invalidate(kLeader, {first, kReplicated, false, {key.line}, true});
  EXPECT_EQ(check(arrive()), Step::kWait);
}

TEST_F(RefreshTest, a_notification_of_another_session_is_ignored) {
  fetch();
  holder.on_notification(kLeader, {invalidate(), kReplicated, applied, 99});
  EXPECT_EQ(check(arrive()), Step::kWait);
}

TEST_F(RefreshTest, a_stale_line_is_not_refreshed_without_a_lease) {
  fetch();
  apply(invalidate());
  now = now + Duration::seconds(1);
  EXPECT_FALSE(holder.begin_refresh(key, ++readers, now).has_value());
}

TEST_F(RefreshTest, writes_stop_waiting_for_an_evicted_line) {
  fetch();
  holder.set_region(0, {.entries_max = 0});
  apply(invalidate());
  EXPECT_FALSE(next_write_waits());
}

TEST_F(RefreshTest, writes_stop_waiting_for_a_line_that_is_no_longer_read) {
  fetch();
  for (int count = 0; count < 16; ++count) {
    apply(invalidate());
  }
  EXPECT_FALSE(next_write_waits());
}

TEST_F(RefreshTest, a_node_without_a_replica_drops_an_invalidated_line) {
  key.is_refreshable = false;
  fetch();
  apply(invalidate());
  EXPECT_FALSE(next_write_waits());
  fetch();
  EXPECT_EQ(holder.stats(now).at(0).entries, 0u) << "a write is in progress";
}

TEST_F(RefreshTest, a_reader_does_not_wait_for_a_replica_that_is_far_behind) {
  fetch();
  const Index stuck = applied;
  for (int count = 1; count <= 64; ++count) {
    apply(invalidate());
    EXPECT_EQ(holder.check_refresh(key, arrive(), stuck, now),
              count < 64 ? Step::kWait : Step::kFetch);
  }
}

TEST_F(RefreshTest, a_refreshed_line_expires_before_its_key_does_on_the_leader) {
  fetch();
  apply(invalidate());
  now = now + Duration::millis(30);
  EXPECT_FALSE(finish(kFillTime + Duration::millis(40)));
  EXPECT_TRUE(finish(kFillTime + Duration::millis(100)));
  EXPECT_TRUE(holder.is_cached(key.line, now + Duration::millis(44)));
  EXPECT_FALSE(holder.is_cached(key.line, now + Duration::millis(45)));
}

TEST_F(RefreshTest, a_reader_that_stops_waiting_does_not_join_an_older_request) {
  fetch();
  invalidate();
  arrive();
  (void)holder.register_miss(key, readers, now);
  arrive();
  EXPECT_TRUE(holder.register_miss(key, readers, now).is_new);
}

}  // namespace
}  // namespace quorate::coherence
