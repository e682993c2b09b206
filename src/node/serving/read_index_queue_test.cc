// SPDX-License-Identifier: Apache-2.0
// Tests of when a read may be served.
#include "node/serving/read_index_queue.h"

#include <gtest/gtest.h>

namespace quorate::node {
namespace {

constexpr Instant at_millis(int64_t millis) { return Instant() + Duration::millis(millis); }

WaitingRead read(const std::string& name, int64_t deadline = 1000) {
  WaitingRead waiting;
  waiting.body = name;
  waiting.deadline = at_millis(deadline);
  return waiting;
}

std::string names(const std::vector<WaitingRead>& reads) {
  std::string text;
  for (const WaitingRead& waiting : reads) {
    text += waiting.body;
  }
  return text;
}

TEST(reads, a_read_waits_until_its_read_index_is_known_and_applied) {
  ReadIndexQueue reads;
  reads.add(read("a"));
  const uint64_t round = reads.begin_round(at_millis(1));
  EXPECT_EQ(names(reads.take_servable(Index(100))), "");
  reads.on_round_granted(round, Index(7));
  EXPECT_EQ(names(reads.take_servable(Index(6))), "");
  EXPECT_EQ(names(reads.take_servable(Index(7))), "a");
  EXPECT_EQ(reads.pending(), 0u);
}

TEST(reads, deferred_reads_are_served_first_and_in_order) {
  ReadIndexQueue reads;
  reads.serve_later(read("a"), Index(5));
  reads.serve_later(read("b"), Index(5));
  reads.add(read("c"));
  reads.on_round_granted(reads.begin_round(at_millis(1)), Index(7));
  EXPECT_EQ(names(reads.take_servable(Index(6))), "ab");
  std::vector<WaitingRead> rest;
  rest.push_back(read("b"));
  reads.requeue(std::move(rest), Index(6));
  EXPECT_TRUE(reads.has_granted());
  EXPECT_EQ(names(reads.take_servable(Index(7))), "bc");
}

TEST(reads, a_read_that_arrives_during_a_read_index_round_waits_for_the_next_round) {
  ReadIndexQueue reads;
  reads.add(read("a"));
  const uint64_t first = reads.begin_round(at_millis(1));
  reads.add(read("b"));
  EXPECT_FALSE(reads.wants_round(at_millis(2)));
  reads.on_round_granted(first, Index(7));
  EXPECT_EQ(names(reads.take_servable(Index(9))), "a");
  EXPECT_TRUE(reads.wants_round(at_millis(2)));
  reads.on_round_granted(reads.begin_round(at_millis(2)), Index(9));
  EXPECT_EQ(names(reads.take_servable(Index(9))), "b");
}

TEST(reads, the_response_to_an_abandoned_read_index_round_serves_no_read) {
  ReadIndexQueue reads;
  reads.add(read("a"));
  const uint64_t first = reads.begin_round(at_millis(0));
  reads.expire_round(at_millis(199), Duration::millis(200));
  EXPECT_FALSE(reads.wants_round(at_millis(200)));
  reads.expire_round(at_millis(200), Duration::millis(200));
  EXPECT_TRUE(reads.wants_round(at_millis(200)));
  const uint64_t second = reads.begin_round(at_millis(201));
  reads.on_round_granted(first, Index(3));
  EXPECT_EQ(names(reads.take_servable(Index(100))), "");
  reads.on_round_granted(second, Index(5));
  EXPECT_EQ(names(reads.take_servable(Index(5))), "a");
}

TEST(reads, slow_read_index_rounds_overlap_and_a_later_round_also_serves_earlier_reads) {
  ReadIndexQueue reads;
  const auto ask = [&reads](const std::string& name, int64_t millis) {
    reads.add(read(name));
    return reads.begin_round(at_millis(millis));
  };
  const uint64_t first = ask("a", 10);
  (void)ask("b", 20);
  const uint64_t third = ask("c", 30);
  (void)ask("d", 40);
  reads.on_round_granted(first, Index(1));
  EXPECT_EQ(names(reads.take_servable(Index(9))), "a");
  reads.on_round_granted(third, Index(2));
  EXPECT_EQ(names(reads.take_servable(Index(9))), "bc");
  EXPECT_EQ(reads.staleness_bound(Index(9))->requested_at, at_millis(30));
}

TEST(reads, a_failed_read_index_round_keeps_the_order_of_reads) {
  ReadIndexQueue reads;
  reads.add(read("a"));
  const uint64_t round = reads.begin_round(at_millis(1));
  reads.add(read("b"));
  reads.on_round_failed(round);
  reads.on_round_granted(reads.begin_round(at_millis(2)), Index(1));
  EXPECT_EQ(names(reads.take_servable(Index(1))), "ab");
}

TEST(reads, reads_past_their_deadline_are_returned_from_every_stage) {
  ReadIndexQueue reads;
  reads.add(read("granted", 10));
  reads.on_round_granted(reads.begin_round(at_millis(1)), Index(9));
  reads.add(read("asked", 10));
  (void)reads.begin_round(at_millis(2));
  reads.add(read("waiting", 10));
  reads.add(read("patient", 50));
  EXPECT_EQ(names(reads.take_expired(at_millis(10))), "waitingaskedgranted");
  EXPECT_EQ(reads.pending(), 1u);
}

TEST(reads, staleness_is_measured_from_when_the_read_index_was_requested) {
  ReadIndexQueue reads;
  EXPECT_FALSE(reads.staleness_bound(Index(100)).has_value());
  reads.add(read("a"));
  reads.on_round_granted(reads.begin_round(at_millis(40)), Index(7));
  EXPECT_FALSE(reads.staleness_bound(Index(6)).has_value()) << "not applied yet";
  ASSERT_TRUE(reads.staleness_bound(Index(7)).has_value());
  EXPECT_EQ(reads.staleness_bound(Index(7))->requested_at, at_millis(40));
}

TEST(reads, old_reads_that_still_lack_a_read_index_can_be_removed_from_the_queue) {
  ReadIndexQueue reads;
  const auto add = [&reads](const std::string& name, int64_t begun) {
    WaitingRead waiting = read(name);
    waiting.started_at = at_millis(begun);
    reads.add(std::move(waiting));
  };
  add("a", 1);
  reads.on_round_granted(reads.begin_round(at_millis(2)), Index(7));
  add("b", 2);
  add("c", 5);
  (void)reads.begin_round(at_millis(5));
  add("d", 4);
  add("e", 6);
  EXPECT_EQ(names(reads.take_stalled(at_millis(5))), "bd");
  EXPECT_EQ(names(reads.take_servable(Index(7))), "a");
  EXPECT_EQ(names(reads.take_all()), "ce");
}

}  // namespace
}  // namespace quorate::node
