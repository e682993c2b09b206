// SPDX-License-Identifier: Apache-2.0
// Tests of deduplication: a retried command is recognised by its session or its idempotency key.
#include "state/sessions.h"

#include <gtest/gtest.h>

#include <string>

#include "base/limits.h"
#include "base/prng.h"
#include "state/append_log_machine_test.h"
#include "testing/seed.h"

namespace quorate::state {
namespace {

TEST(sessions, a_retry_gets_the_first_answer_and_is_not_applied_again) {
  Group group;
  EXPECT_EQ(group.in_slot("a", 1), "1:a");
  EXPECT_EQ(group.in_slot("b", 2), "2:b");
  EXPECT_EQ(group.in_slot("a", 1), "1:a");
  EXPECT_EQ(group.in_slot("c", 3), "3:c");
  group.machine.check_invariants();
}

TEST(sessions, commands_that_overtake_each_other_are_each_run_once) {
  Group group;
  EXPECT_EQ(group.in_slot("late", 5), "1:late");
  EXPECT_EQ(group.in_slot("early", 2), "2:early");
  EXPECT_EQ(group.in_slot("early", 2), "2:early");
}

TEST(sessions, retries_of_a_node_are_deduplicated_per_slot_without_opening_a_session) {
  Group group;
  for (uint32_t slot = 0; slot < 128; ++slot) {
    group.word("w", kSession, SessionSlot{slot, 1}.sequence());
  }
  EXPECT_EQ(group.word("w", kSession, SessionSlot{0, 1, true}.sequence()), "1:w");
  EXPECT_EQ(group.word("next", kSession, SessionSlot{0, 3}.sequence()), "129:next");
  group.word("late", kSession, SessionSlot{0, 2}.sequence());
  EXPECT_EQ(group.word("other", session_of_node(8), SessionSlot{0, 1}.sequence()), "130:other");
  group.machine.check_invariants();
}

TEST(sessions, the_older_half_of_the_stored_responses_is_dropped_at_the_size_limit) {
  const std::string large(limits::kSessionBytesMax / 4, 'x');
  SlotAnswerCache answers;
  for (uint32_t slot = 0; slot < 5; ++slot) {
    answers.put(kSession, {slot, 1}, large);
  }
  std::string found;
  EXPECT_FALSE(answers.find(kSession, {2, 1}, found));
  EXPECT_TRUE(answers.find(kSession, {3, 1}, found));
  EXPECT_FALSE(answers.find(kSession, {4, 2}, found));
  EXPECT_EQ(answers.bytes(), 2 * large.size());
  answers.erase(kSession);
  EXPECT_EQ(answers.bytes(), 0u);
}

TEST(sessions, only_idle_sessions_expire_and_only_through_a_log_entry) {
  Group group;
  const SessionId idle = session_of_node(16);
  const Duration lease = Duration::millis(limits::kSessionTtlMillisMax) / 8 * 9;
  group.in_slot("w", 0, idle);
  group.in_slot("w", 5, idle);
  EXPECT_EQ(group.machine.next_due(), group.now + lease);
  for (uint32_t slot = 0; slot < 9; ++slot) {
    group.in_slot("w", slot);
    group.now = group.now + lease / 9;
  }
  EXPECT_TRUE(group.machine.sessions().is_open(idle));  // due, but not yet expired by a command
  EXPECT_LE(group.machine.next_due(), group.now);
  group.run_due();
  EXPECT_FALSE(group.machine.sessions().is_open(idle));
  EXPECT_EQ(group.in_slot("w", 0), "3:w");
  group.machine.check_invariants();
}

TEST(sessions, an_expire_command_with_a_future_time_removes_only_sessions_that_are_due) {
  Group group;
  group.in_slot("a", 0);
  const std::string body = encode(ExpireSessions{Stamp::never(), 1'000});
  EXPECT_EQ(group.apply({.service = ServiceId::kNode, .body = body}), "");
  EXPECT_TRUE(group.machine.sessions().is_open(kSession));
}

TEST(sessions, sessions_stay_open_when_the_clock_of_a_new_leader_is_ahead) {
  Group group;
  EXPECT_EQ(group.in_slot("a", 0), "1:a");
  group.change_leader(Duration::millis(2 * limits::kSessionTtlMillisMax));
  group.run_due();
  EXPECT_EQ(group.in_slot("a", 0), "1:a");
}

TEST(idempotency, a_command_whose_response_is_too_long_to_store_is_never_run_twice) {
  Group group;
  EXPECT_EQ(group.keyed("long", "one").size(), limits::kSessionResponseBytesMax + 1);
  EXPECT_TRUE(contains(group.keyed("long", "one"), "unknown_outcome"));
  EXPECT_EQ(group.keyed("after", "two"), "2:after");
}

TEST(idempotency, a_retry_is_recognised_until_its_key_expires) {
  Group group;
  EXPECT_EQ(group.keyed("a", "order-1"), "1:a");
  EXPECT_EQ(group.keyed("a", "order-1"), "1:a");
  EXPECT_EQ(group.keyed("a", "order-2"), "2:a");
  EXPECT_TRUE(contains(group.keyed("other", "order-1"), "invalid_argument"));
  group.now = group.now + Duration::millis(limits::kIdempotencyKeyTtlMillis);
  group.run_due();
  EXPECT_EQ(group.keyed("a", "order-1"), "3:a");
  group.machine.check_invariants();
}

// Adds more keys than kIdempotencyKeysMax within one second. The first sixteen are the oldest.
void fill_with_keys(Group& group) {
  for (size_t number = 0; number <= limits::kIdempotencyKeysMax; ++number) {
    group.now = group.now + Duration::millis(number == 16 ? 1 : 0);
    group.keyed("w", std::to_string(number));
  }
}

TEST(idempotency, no_key_or_session_is_evicted_within_the_retry_window) {
  Group group;
  fill_with_keys(group);
  group.in_slot("w", 0);
  EXPECT_EQ(group.keyed("w", "0"), "1:w");
  group.now = group.now + Duration::millis(Sessions::kAnswerRetentionMillisMin);
  group.keyed("w", "one too many");
  EXPECT_NE(group.keyed("w", "0"), "1:w");
  EXPECT_TRUE(group.machine.sessions().is_open(kSession));
  group.machine.check_invariants();
}

TEST(idempotency, the_request_age_in_a_retried_idempotency_key_never_decreases) {
  const IdempotencyKey key = IdempotencyKey::of("0");
  const IdempotencyKey marked = key_for_retry(key, Duration::seconds(20));
  EXPECT_EQ(key_for_retry(marked, Duration::seconds(1)), marked);
  EXPECT_EQ(key_for_retry(marked, Duration::seconds(30)),
            key_for_retry(key, Duration::seconds(30)));
}

TEST(idempotency, a_late_request_that_is_marked_as_a_retry_is_never_run_again) {
  Group group;
  const auto retry = [&group](std::string_view key, Duration since) {
    return group.apply({.service = ServiceId::kKv,
                        .key = key_for_retry(IdempotencyKey::of(key), since),
                        .body = "w"});
  };
  fill_with_keys(group);
  EXPECT_EQ(retry("0", Duration::seconds(1)), "1:w") << "it is the same key";
  group.now = group.now + Duration::millis(Sessions::kAnswerRetentionMillisMin);
  group.keyed("w", "one too many");
  const Duration since = Duration::millis(Sessions::kAnswerRetentionMillisMin);
  EXPECT_TRUE(contains(retry("0", since), "unknown_outcome"));
  EXPECT_TRUE(contains(retry("the first try was lost", since), "unknown_outcome"));
  EXPECT_TRUE(contains(retry("sent since", Duration::seconds(20)), ":w"));
  Group other;
  Prng prng(testing::seed(1));
  ASSERT_TRUE(restore(other.machine, image_of(group.machine, 100'000), prng).ok());
  other.now = group.now;
  EXPECT_TRUE(contains(other.apply({.service = ServiceId::kKv,
                                    .key = key_for_retry(IdempotencyKey::of("0"), since),
                                    .body = "w"}),
                       "unknown_outcome"));
  group.now = group.now + Duration::millis(limits::kIdempotencyKeyTtlMillis);
  group.run_due();
  EXPECT_TRUE(contains(retry("5", Duration::seconds(700)), "unknown_outcome"));
}

// No single clock measures the time between two leaders, so a jump may be due to a wrong clock.
TEST(idempotency, idempotency_keys_do_not_expire_early_if_the_clock_of_a_new_leader_is_ahead) {
  Group group;
  EXPECT_EQ(group.keyed("a", "one"), "1:a");
  group.now = group.now + Duration::seconds(60);
  group.change_leader(Duration::seconds(3'600));
  group.run_due();
  EXPECT_EQ(group.keyed("a", "one"), "1:a");
  group.change_leader(Duration::seconds(86'400));
  group.run_due();
  EXPECT_EQ(group.keyed("a", "one"), "1:a");
  // The key is one minute old, and expires after nine more.
  group.now = group.now + Duration::millis(limits::kIdempotencyKeyTtlMillis - 60'001);
  group.run_due();
  EXPECT_EQ(group.keyed("a", "one"), "1:a");
  group.now = group.now + Duration::millis(1);
  EXPECT_EQ(group.machine.next_due(), group.now);
  group.run_due();
  EXPECT_EQ(group.keyed("a", "one"), "2:a");
}

TEST(idempotency, the_oldest_keys_are_evicted_at_the_limit) {
  Group group;
  for (size_t number = 0; number <= limits::kIdempotencyKeysMax; ++number) {
    if (number % 50 == 0) {
      group.now = group.now + Duration::millis(20);
    }
    group.keyed("w", std::to_string(number));
  }
  const std::string count = std::to_string(limits::kIdempotencyKeysMax);
  EXPECT_EQ(group.keyed("w", count), std::to_string(limits::kIdempotencyKeysMax + 1) + ":w");
  size_t again = 0;
  for (size_t number = 0; number < 50; ++number) {
    const std::string text = std::to_string(number);
    again += group.keyed("w", text) != std::to_string(number + 1) + ":w" ? 1 : 0;
  }
  EXPECT_GE(again, 1u);
}

TEST(idempotency, a_temporarily_refused_command_is_applied_when_it_is_retried) {
  Group group;
  EXPECT_TRUE(contains(group.keyed("full", "order-1"), "full for now"));
  EXPECT_EQ(group.keyed("full", "order-1"), "2:full");
  EXPECT_EQ(group.keyed("full", "order-1"), "2:full");
  group.machine.check_invariants();
}

}  // namespace
}  // namespace quorate::state
