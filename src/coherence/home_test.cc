// SPDX-License-Identifier: Apache-2.0
// Tests of every row in the transition table of a home's cache lines, and of the rules that span
// lines and groups.
#include "coherence/home.h"

#include <gtest/gtest.h>

#include <algorithm>
#include <string>
#include <vector>

namespace quorate::coherence {
namespace {

constexpr GroupId kLed(1);
constexpr GroupId kAlsoLed(2);
constexpr LineId kHeld(5);
constexpr NodeId kFirst(2);
constexpr NodeId kSecond(3);
constexpr Duration kGranted = Duration::millis(150);

class HomeTest : public ::testing::Test, protected LeadershipCheck {
 protected:
  HomeTest() {
    home.begin_leadership(kLed, Instant());
    home.begin_leadership(kAlsoLed, Instant());
  }
  bool has_leader_lease(GroupId group) override { return group != uncertain; }

  // Gives the node the line and a lease. Returns true if it may cache the line.
  bool read(NodeId node, GroupId group = kLed) {
    const bool is_kept = home.register_holder(group, {kHeld}, node, now).has_value();
    return renew(node) != 0 && is_kept;
  }
  // Renews the node's lease. Returns its session, or 0 if no lease is granted.
  uint64_t renew(NodeId node) {
    const std::optional<LeaseGrant> grant = home.renew(node, {now}, now, *this);
    return grant.has_value() ? grant->session : 0;
  }
  CacheHome::Ticket write(GroupId group = kLed) {
    return home.begin_write(group, {.lines = {kHeld}}, now);
  }
  bool may_propose(CacheHome::Ticket ticket) { return home.may_propose(kLed, ticket, now); }
  void apply(CacheHome::Ticket ticket) {
    home.on_proposed(kLed, ticket, Index(++index_));
    home.on_applied(kLed, Index(index_));
  }
  // Returns the nodes that invalidations were sent to.
  std::vector<NodeId> notified_nodes() {
    std::vector<NodeId> nodes;
    for (const CacheHome::OutgoingInvalidation& sending : home.take_invalidations()) {
      nodes.push_back(sending.to);
    }
    std::sort(nodes.begin(), nodes.end());
    return nodes;
  }
  using Nodes = std::vector<NodeId>;

  CacheHome home{{.lease = kGranted, .first_sequence = 100}};
  Instant now = Instant() + Duration::seconds(1);
  GroupId uncertain;

 private:
  uint64_t index_ = 0;
};

TEST_F(HomeTest, a_write_to_an_uncached_key_is_proposed_immediately) {
  EXPECT_TRUE(may_propose(write()));
  EXPECT_EQ(notified_nodes(), Nodes{});
}

TEST_F(HomeTest, a_write_waits_for_each_node_that_caches_its_key) {
  ASSERT_TRUE(read(kFirst));
  ASSERT_TRUE(read(kSecond));
  const CacheHome::Ticket ticket = write();
  EXPECT_EQ(notified_nodes(), (Nodes{kFirst, kSecond}));
  home.on_invalidation_ack(kFirst, {ticket, kLed});
  EXPECT_FALSE(may_propose(ticket));
  home.on_invalidation_ack(kSecond, {ticket, kLed});
  EXPECT_TRUE(may_propose(ticket));
  apply(ticket);
  EXPECT_TRUE(may_propose(write())) << "they hold it no more";
}

TEST_F(HomeTest, a_key_is_not_cacheable_until_its_pending_write_is_applied) {
  const CacheHome::Ticket ticket = write();
  EXPECT_FALSE(read(kFirst));
  home.on_proposed(kLed, ticket, Index(7));
  EXPECT_FALSE(read(kFirst));
  home.on_applied(kLed, Index(6));
  EXPECT_FALSE(read(kFirst));
  EXPECT_TRUE(home.register_holder(kLed, {LineId(6)}, kFirst, now).has_value())
      << "another line may be";
  home.on_applied(kLed, Index(7));
  EXPECT_TRUE(read(kFirst));
}

TEST_F(HomeTest, acknowledging_an_earlier_invalidation_does_not_unblock_a_later_write) {
  ASSERT_TRUE(read(kFirst));
  const CacheHome::Ticket first = write();
  home.on_invalidation_ack(kFirst, {first, kLed});
  apply(first);
  ASSERT_TRUE(read(kFirst));
  const CacheHome::Ticket second = write();
  home.on_invalidation_ack(kFirst, {first, kLed});
  EXPECT_FALSE(may_propose(second));
  home.on_invalidation_ack(kFirst, {second, kLed});
  EXPECT_TRUE(may_propose(second));
}

TEST_F(HomeTest, a_write_waits_for_an_unresponsive_holder_until_its_lease_expires) {
  ASSERT_TRUE(read(kFirst));
  const uint64_t session = renew(kFirst);
  const CacheHome::Ticket ticket = write();
  now = now + kGranted - Duration::micros(1);
  EXPECT_FALSE(may_propose(ticket));
  now = now + Duration::micros(1);
  EXPECT_TRUE(may_propose(ticket));
  EXPECT_GT(renew(kFirst), session) << "its lines are void";
}

TEST_F(HomeTest, cache_lines_survive_an_expired_lease_if_nothing_was_written) {
  ASSERT_TRUE(read(kFirst));
  const uint64_t session = renew(kFirst);
  now = now + kGranted * 10;
  EXPECT_EQ(renew(kFirst), session);
}

TEST_F(HomeTest, an_overdue_invalidation_is_resent_and_blocks_lease_renewal) {
  ASSERT_TRUE(read(kFirst));
  const CacheHome::Ticket ticket = write();
  EXPECT_EQ(notified_nodes(), Nodes{kFirst});
  now = now + Duration::millis(20);
  EXPECT_NE(renew(kFirst), 0u);
  EXPECT_EQ(notified_nodes(), Nodes{kFirst});
  now = now + Duration::millis(40);
  EXPECT_EQ(renew(kFirst), 0u);
  home.on_invalidation_ack(kFirst, {ticket, kLed});
  EXPECT_NE(renew(kFirst), 0u);
}

TEST_F(HomeTest, a_deposed_leader_renews_no_lease_until_the_holder_has_dropped_the_group) {
  ASSERT_TRUE(read(kFirst));
  home.end_leadership(kLed, now);
  const std::vector<CacheHome::OutgoingInvalidation> sent = home.take_invalidations();
  ASSERT_EQ(sent.size(), 1u);
  EXPECT_TRUE(sent.front().invalidation.all_lines);
  EXPECT_EQ(renew(kFirst), 0u);
  EXPECT_NE(renew(kSecond), 0u) << "it holds nothing of the group";
  home.on_invalidation_ack(kFirst, {sent.front().invalidation.sequence, kLed});
  EXPECT_NE(renew(kFirst), 0u);
  EXPECT_EQ(home.stats().lines, 0u);
}

TEST_F(HomeTest, a_deposed_leader_stops_waiting_for_an_unresponsive_holder) {
  ASSERT_TRUE(read(kFirst));
  const uint64_t session = renew(kFirst);
  home.end_leadership(kLed, now);
  now = now + kGranted;
  EXPECT_GT(renew(kFirst), session);
}

TEST_F(HomeTest, an_unconfirmed_leader_renews_no_lease_of_nodes_that_cache_its_keys) {
  ASSERT_TRUE(read(kFirst));
  uncertain = kLed;
  EXPECT_EQ(renew(kFirst), 0u);
  EXPECT_NE(renew(kSecond), 0u);
}

TEST_F(HomeTest, a_new_leader_waits_for_the_cache_leases_of_earlier_leaders) {
  home.begin_leadership(kLed, now + kGranted);
  const CacheHome::Ticket ticket = write();
  EXPECT_FALSE(may_propose(ticket));
  now = now + kGranted;
  EXPECT_TRUE(may_propose(ticket));
}

TEST_F(HomeTest, a_reelected_leader_starts_new_cache_sessions) {
  ASSERT_TRUE(read(kFirst));
  const uint64_t session = renew(kFirst);
  home.end_leadership(kLed, now);
  home.begin_leadership(kLed, now);
  EXPECT_GT(renew(kFirst), session);
}

TEST_F(HomeTest, a_write_that_may_change_everything_waits_for_all_holders_of_the_group) {
  ASSERT_TRUE(read(kFirst));
  ASSERT_TRUE(home.register_holder(kLed, {LineId(6)}, kSecond, now).has_value());
  ASSERT_NE(renew(kSecond), 0u);
  const CacheHome::Ticket ticket = home.begin_write(kLed, {.all_lines = true}, now);
  EXPECT_EQ(notified_nodes(), (Nodes{kFirst, kSecond}));
  EXPECT_FALSE(home.register_holder(kLed, {LineId(7)}, kFirst, now).has_value());
  home.on_invalidation_ack(kFirst, {ticket, kLed});
  home.on_invalidation_ack(kSecond, {ticket, kLed});
  EXPECT_TRUE(may_propose(ticket));
  apply(ticket);
  EXPECT_EQ(home.stats().lines, 0u);
  EXPECT_TRUE(read(kFirst));
}

// The holder's acknowledgement of the first write is lost, and the home does not resend
// invalidations for a group of which the holder caches nothing.
TEST_F(HomeTest, acknowledging_a_full_invalidation_also_unblocks_earlier_writes) {
  ASSERT_TRUE(read(kFirst));
  const CacheHome::Ticket ticket = write();
  const CacheHome::Ticket wide = home.begin_write(kLed, {.all_lines = true}, now);
  home.on_invalidation_ack(kFirst, {wide, kLed});
  EXPECT_TRUE(may_propose(wide));
  EXPECT_TRUE(may_propose(ticket));
  apply(ticket);
  EXPECT_TRUE(may_propose(write())) << "nor for later ones";
}

TEST_F(HomeTest, no_write_waits_for_longer_than_a_lease_and_a_heartbeat) {
  ASSERT_TRUE(read(kFirst));
  const CacheHome::Ticket ticket = write();
  for (int beat = 0; beat < 100 && !may_propose(ticket); ++beat) {
    now = now + Duration::millis(7);
    (void)renew(kFirst);  // its heartbeats arrive, but its acknowledgements are lost
  }
  EXPECT_TRUE(may_propose(ticket));
  EXPECT_GT(home.stats().longest_wait, kGranted);
  EXPECT_LE(home.stats().longest_wait, kGranted + Duration::millis(50));
}

TEST_F(HomeTest, a_cancelled_write_does_not_prevent_caching_its_key) {
  ASSERT_TRUE(read(kFirst));
  home.cancel_write(kLed, write());
  EXPECT_TRUE(read(kSecond));
}

TEST_F(HomeTest, a_group_with_too_many_cache_lines_is_invalidated_as_a_whole) {
  CacheHome small({.lease = kGranted, .lines_max = 2});
  small.begin_leadership(kLed, Instant());
  ASSERT_TRUE(small.renew(kFirst, {now}, now, *this).has_value());
  EXPECT_TRUE(small.register_holder(kLed, {LineId(1)}, kFirst, now).has_value());
  EXPECT_TRUE(small.register_holder(kLed, {LineId(2)}, kFirst, now).has_value());
  EXPECT_FALSE(small.register_holder(kLed, {LineId(3)}, kFirst, now).has_value());
  const std::vector<CacheHome::OutgoingInvalidation> sent = small.take_invalidations();
  ASSERT_EQ(sent.size(), 1u);
  small.on_invalidation_ack(kFirst, {sent.front().invalidation.sequence, kLed});
  EXPECT_TRUE(small.register_holder(kLed, {LineId(3)}, kFirst, now).has_value());
}

TEST_F(HomeTest, a_group_without_new_reads_for_a_minute_is_invalidated) {
  ASSERT_TRUE(read(kFirst));
  now = now + Duration::millis(59'900);
  (void)renew(kFirst);
  EXPECT_EQ(notified_nodes(), Nodes{});
  now = now + Duration::millis(100);
  (void)renew(kFirst);
  EXPECT_FALSE(notified_nodes().empty());
}

TEST_F(HomeTest, a_node_beyond_the_limit_of_tracked_holders_may_not_cache) {
  for (uint32_t node = 10; node < 10 + 64; ++node) {
    EXPECT_TRUE(read(NodeId(node)));
  }
  EXPECT_FALSE(read(NodeId(200)));
}

}  // namespace
}  // namespace quorate::coherence
