// SPDX-License-Identifier: Apache-2.0
#include "coherence/home_store.h"

#include <gtest/gtest.h>

#include <string>

#include "base/prng.h"
#include "testing/seed.h"

namespace quorate::coherence {
namespace {

constexpr GroupId kHomeGroup(3);
using Request = HomeRequest;
using Verb = Request::Verb;
using Condition = Request::Condition;

class HomeStoreTest : public ::testing::Test {
 protected:
  HomeStoreTest() { store.begin_leadership(kHomeGroup, 100, Stamp()); }

  std::string say(Request request) {
    request.region = 7;
    request.key = request.key.empty() ? "k" : request.key;
    request.region_options = room;
    if (!request.is_write()) {
      const HomeAnswer found = store.get(kHomeGroup, request, now);
      return std::string(kStates[static_cast<size_t>(found.state)]) + std::string(found.value);
    }
    const HomeStore::WriteReadiness readiness = store.write_readiness(kHomeGroup, request, now);
    const HomeAnswer answer = store.apply(kHomeGroup, request, now);
    EXPECT_EQ(answer.succeeded, readiness == HomeStore::WriteReadiness::kReady);
    number = answer.succeeded ? answer.version : number;
    return readiness == HomeStore::WriteReadiness::kBusy ? "busy"
           : answer.succeeded                            ? "done"
                                                         : "refused";
  }
  std::string get(std::string_view key = "k") { return say({.verb = Verb::kGet, .key = key}); }
  RegionStats stats() {
    std::map<uint32_t, RegionStats> all;
    store.add_stats(all);
    uint64_t entries = 0;
    for (const auto& [id, region] : all) {
      entries += region.entries;
    }
    EXPECT_EQ(store.entry_count(), entries);
    return all[7];
  }

  static constexpr std::string_view kStates[] = {"unknown", "absent", "value ", "claimed"};
  HomeStore store;
  RegionOptions room;
  Stamp now = Stamp::from_millis(1'000'000);
  uint64_t number = 0;  // the number of the last change
};

TEST_F(HomeStoreTest, a_value_stays_until_it_is_removed_or_expires) {
  EXPECT_EQ(get(), "unknown");
  EXPECT_EQ(say({.verb = Verb::kPut, .value = "1"}), "done");
  EXPECT_EQ(get(), "value 1");
  EXPECT_EQ(say({.verb = Verb::kRemove}), "done");
  EXPECT_EQ(get(), "unknown");
  EXPECT_EQ(say({.verb = Verb::kPut, .value = "2", .ttl = Duration::seconds(5)}), "done");
  now = now + Duration::seconds(4);
  EXPECT_EQ(get(), "value 2");
  now = now + Duration::seconds(1);
  EXPECT_EQ(get(), "unknown");
}

TEST_F(HomeStoreTest, conditions_compare_versions_that_are_never_reused) {
  EXPECT_EQ(say({.verb = Verb::kPut, .value = "1", .condition = Condition::kAbsent}), "done");
  const uint64_t first = number;
  EXPECT_GE(first, 100u);
  EXPECT_EQ(say({.verb = Verb::kPut, .value = "2", .condition = Condition::kAbsent}), "refused");
  EXPECT_EQ(say({.verb = Verb::kRemove}), "done");
  EXPECT_EQ(say({.verb = Verb::kPut, .value = "1"}), "done");
  EXPECT_EQ(say({.verb = Verb::kPut,
                 .value = "3",
                 .condition = Condition::kVersion,
                 .expected_version = first}),
            "refused")
      << "another value, though it looks the same";
  EXPECT_EQ(say({.verb = Verb::kPut,
                 .value = "3",
                 .condition = Condition::kVersion,
                 .expected_version = number}),
            "done");
  EXPECT_EQ(get(), "value 3");
}

TEST_F(HomeStoreTest, only_one_client_at_a_time_may_claim_a_key_for_loading) {
  const Request claim{.verb = Verb::kClaim, .ttl = Duration::seconds(5), .wait_if_claimed = true};
  EXPECT_EQ(say(claim), "done");
  const uint64_t first = number;
  EXPECT_EQ(get(), "claimed");
  EXPECT_EQ(say(claim), "busy");
  EXPECT_EQ(say({.verb = Verb::kLoad, .ttl = Duration::seconds(5)}), "refused");
  now = now + Duration::seconds(5);
  EXPECT_EQ(say(claim), "done") << "the lease of the first one is over";
  const Request late{.verb = Verb::kPut,
                     .value = "old",
                     .condition = Condition::kVersion,
                     .expected_version = first};
  EXPECT_EQ(say(late), "refused");
  EXPECT_EQ(say({.verb = Verb::kPut,
                 .value = "new",
                 .condition = Condition::kVersion,
                 .expected_version = number}),
            "done");
  EXPECT_EQ(say(claim), "refused") << "there is a value";
  EXPECT_EQ(get(), "value new");
}

TEST_F(HomeStoreTest, a_write_cancels_the_claim_to_load_its_key) {
  EXPECT_EQ(say({.verb = Verb::kLoad, .ttl = Duration::seconds(5)}), "done");
  const uint64_t claim = number;
  EXPECT_EQ(get(), "absent") << "who loads knows that there is no value";
  EXPECT_EQ(say({.verb = Verb::kClaim, .ttl = Duration::seconds(5), .wait_if_claimed = true}),
            "refused");
  EXPECT_EQ(say({.verb = Verb::kPut, .value = "new"}), "done");
  EXPECT_EQ(say({.verb = Verb::kPut,
                 .value = "old",
                 .condition = Condition::kVersion,
                 .expected_version = claim}),
            "refused");
  EXPECT_EQ(get(), "value new");
}

TEST_F(HomeStoreTest, claiming_a_key_for_a_write_drops_its_cached_value) {
  EXPECT_EQ(say({.verb = Verb::kPut, .value = "1"}), "done");
  EXPECT_EQ(say({.verb = Verb::kForceClaim, .ttl = Duration::seconds(5), .wait_if_claimed = true}),
            "done");
  EXPECT_EQ(get(), "claimed");
  EXPECT_EQ(
      say({.verb = Verb::kRemove, .condition = Condition::kVersion, .expected_version = number}),
      "done");
  EXPECT_EQ(get(), "unknown") << "the store behind the region may have it";
  EXPECT_EQ(say({.verb = Verb::kPut, .value = "2"}), "done");
  EXPECT_EQ(say({.verb = Verb::kForceClaim, .ttl = Duration::seconds(5), .wait_if_claimed = true}),
            "done");
  EXPECT_EQ(
      say({.verb = Verb::kRestore, .condition = Condition::kVersion, .expected_version = number}),
      "done");
  EXPECT_EQ(get(), "value 2") << "the store was not changed";
  EXPECT_EQ(say({.verb = Verb::kRemove}), "done");
  EXPECT_EQ(stats().entries, 0u);
}

TEST_F(HomeStoreTest, dirty_values_stay_until_they_are_saved) {
  room.entries_max = 2;
  EXPECT_EQ(say({.verb = Verb::kPut, .key = "a", .value = "1", .write_back_region = "r"}), "done");
  EXPECT_EQ(say({.verb = Verb::kRemove, .key = "b", .write_back_region = "r"}), "done");
  EXPECT_EQ(get("b"), "absent") << "the store behind the region still has a value";
  EXPECT_EQ(say({.verb = Verb::kPut, .key = "c", .value = "1", .write_back_region = "r"}), "busy");
  for (const char* const key : {"x", "y", "z"}) {
    EXPECT_EQ(say({.verb = Verb::kPut, .key = key, .value = "1"}), "done");
  }
  EXPECT_EQ(get("a"), "value 1");
  EXPECT_EQ(stats().modified, 2u);

  EXPECT_TRUE(store.take_unsaved(7, now + Duration::millis(-1), 10).empty()) << "too young";
  const std::vector<HomeStore::DirtyValue> writes = store.take_unsaved(7, now, 10);
  ASSERT_EQ(writes.size(), 2u);
  EXPECT_TRUE(store.take_unsaved(7, now, 10).empty()) << "each is given out once";
  EXPECT_EQ(writes[0].value, "1");
  EXPECT_TRUE(writes[1].is_removal);
  EXPECT_EQ(say({.verb = Verb::kPut, .key = "a", .value = "2", .write_back_region = "r"}), "done");
  store.on_save_result(writes[0], HomeStore::WriteBackOutcome::kSaved);
  store.on_save_result(writes[1], HomeStore::WriteBackOutcome::kSaved);
  EXPECT_EQ(stats().modified, 1u) << "a was written again meanwhile";
  EXPECT_EQ(get("b"), "unknown");
  ASSERT_EQ(store.take_unsaved(7, now, 10).size(), 1u);
}

TEST_F(HomeStoreTest, a_dirty_value_is_flushed_again_after_a_failed_save) {
  EXPECT_EQ(say({.verb = Verb::kPut, .value = "1", .write_back_region = "r"}), "done");
  const std::vector<HomeStore::DirtyValue> writes = store.take_unsaved(7, now, 10);
  ASSERT_EQ(writes.size(), 1u);
  store.on_save_result(writes[0], HomeStore::WriteBackOutcome::kFailed);
  const std::vector<HomeStore::DirtyValue> again = store.take_unsaved(7, now, 10);
  ASSERT_EQ(again.size(), 1u);
  EXPECT_GT(again[0].attempt, writes[0].attempt);
  store.on_save_result(writes[0], HomeStore::WriteBackOutcome::kSaved);
  EXPECT_EQ(stats().modified, 1u) << "the answer to an attempt that is over";
}

TEST_F(HomeStoreTest, a_leadership_transfer_flushes_the_group_and_blocks_further_writes) {
  EXPECT_EQ(say({.verb = Verb::kPut, .value = "1", .write_back_region = "r"}), "done");
  EXPECT_EQ(store.unsaved_count(kHomeGroup), 1u);
  store.set_transferring(kHomeGroup, true);
  EXPECT_EQ(say({.verb = Verb::kPut, .value = "2", .write_back_region = "r"}), "busy");
  EXPECT_EQ(say({.verb = Verb::kPut, .key = "other", .value = "2"}), "done") << "saved already";
  const Stamp past = now + Duration::seconds(-1);
  const std::vector<HomeStore::DirtyValue> writes = store.take_unsaved(7, past, 10);
  ASSERT_EQ(writes.size(), 1u);
  store.on_save_result(writes[0], HomeStore::WriteBackOutcome::kSaved);
  EXPECT_EQ(store.unsaved_count(kHomeGroup), 0u);
  store.set_transferring(kHomeGroup, false);
  EXPECT_EQ(say({.verb = Verb::kPut, .value = "2", .write_back_region = "r"}), "done");
  EXPECT_TRUE(store.take_unsaved(7, past, 10).empty());
}

TEST_F(HomeStoreTest, a_retry_is_refused_if_the_backing_store_may_have_its_first_attempt) {
  Request write{.verb = Verb::kForceClaim,
                .region = 7,
                .key = "k",
                .ttl = Duration::seconds(5),
                .wait_if_claimed = true,
                .write_id = {.key = state::IdempotencyKey::of("first")}};
  EXPECT_EQ(say(write), "done");
  write.write_id.age = Duration::seconds(7);
  const RegionEpoch place{0, RegionEpoch::RegionStage::kOpen};
  EXPECT_TRUE(store.check_request(kHomeGroup, write, place, now).ok());
  EXPECT_EQ(say(write), "busy");
  now = now + Duration::seconds(6);  // the writer's node has died, and its claim expires
  EXPECT_EQ(store.check_request(kHomeGroup, write, place, now).reason(),
            Reason::kOutsideDedupWindow);
}

TEST_F(HomeStoreTest, a_new_leader_starts_with_an_empty_store) {
  EXPECT_EQ(say({.verb = Verb::kPut, .value = "1"}), "done");
  const uint64_t before = number;
  store.begin_leadership(kHomeGroup, 1'000, Stamp());
  EXPECT_EQ(get(), "unknown");
  EXPECT_EQ(stats().entries, 0u);
  EXPECT_TRUE(store.take_orphaned_writes().empty());
  EXPECT_EQ(say({.verb = Verb::kPut, .value = "2", .write_back_region = "r"}), "done");
  EXPECT_GT(number, before);
  store.end_leadership(kHomeGroup);
  const std::vector<HomeStore::DirtyValue> orphans = store.take_orphaned_writes();
  ASSERT_EQ(orphans.size(), 1u);
  EXPECT_EQ(orphans[0].region_name + "/" + orphans[0].key + "=" + orphans[0].value, "r/k=2");
}

TEST_F(HomeStoreTest, a_sweep_removes_the_keys_with_a_prefix) {
  for (const char* const key : {"user-1", "user-2", "usher"}) {
    EXPECT_EQ(say({.verb = Verb::kPut, .key = key, .value = "1"}), "done");
  }
  EXPECT_EQ(say({.verb = Verb::kRemovePrefix, .key = "user-"}), "done");
  EXPECT_EQ(get("user-1"), "unknown");
  EXPECT_EQ(get("usher"), "value 1");
}

// After any sequence of operations, the counters must match a scan of all keys.
TEST_F(HomeStoreTest, counters_stay_correct_under_random_changes) {
  Prng prng(testing::seed(5));
  room.entries_max = 20;
  std::vector<HomeStore::DirtyValue> saving;
  for (int step = 0; step < 50'000; ++step) {
    const std::string key = std::to_string(prng.below(40));
    Request request{.verb = static_cast<Verb>(prng.below(8)),
                    .key = key,
                    .value = "value",
                    .ttl = Duration::millis(static_cast<int64_t>(prng.below(50))),
                    .condition = static_cast<Condition>(prng.below(3)),
                    .expected_version = number,
                    .wait_if_claimed = prng.bernoulli(1, 2)};
    const bool writes = request.verb == Verb::kPut || request.verb == Verb::kRemove;
    request.write_back_region = writes && prng.bernoulli(1, 3) ? "r" : "";
    (void)say(request);
    store.mark_shared(kHomeGroup, {.region = 7, .key = key});
    if (prng.bernoulli(1, 10)) {
      for (HomeStore::DirtyValue& write : store.take_unsaved(7, now, 3)) {
        saving.push_back(std::move(write));
      }
    }
    if (!saving.empty() && prng.bernoulli(1, 4)) {
      store.on_save_result(saving.back(), prng.bernoulli(3, 4)
                                              ? HomeStore::WriteBackOutcome::kSaved
                                              : HomeStore::WriteBackOutcome::kFailed);
      saving.pop_back();
    }
    now = now + Duration::millis(1);
    const RegionStats counts = stats();
    ASSERT_LE(counts.modified + counts.shared, counts.entries);
    ASSERT_LE(counts.exclusive + counts.shared, 20u);
    ASSERT_LE(counts.modified, 20u);
  }
  store.end_leadership(kHomeGroup);
  EXPECT_EQ(stats().entries, 0u);
  EXPECT_EQ(stats().shared, 0u);
  EXPECT_EQ(stats().bytes, 0u);
}

TEST(HomeRequestBytes, every_message_round_trips) {
  const Request requests[] = {
      {.verb = Verb::kGet, .region = 3, .key = "k"},
      {.verb = Verb::kPut,
       .region = 300,
       .key = "k",
       .value = std::string_view("\0v", 2),
       .ttl = Duration::seconds(3),
       .condition = Condition::kVersion,
       .expected_version = ~uint64_t{0},
       .wait_if_claimed = true,
       .write_back_region = "r",
       .region_options = {5, 6, EvictionPolicy::kLru}},
  };
  for (const Request& request : requests) {
    std::string bytes;
    encode(request, bytes);
    const Result<Request> decoded = decode_home_request(bytes);
    ASSERT_TRUE(decoded.ok());
    EXPECT_EQ(*decoded, request);
    for (size_t size = 0; size < bytes.size(); ++size) {
      EXPECT_FALSE(decode_home_request(std::string_view(bytes).substr(0, size)).ok());
    }
  }
  const HomeAnswer answer{HomeAnswer::KeyState::kValue, true, 5, 6, Stamp::from_millis(7), "v"};
  std::string bytes;
  encode(answer, bytes);
  EXPECT_EQ(*decode_home_answer(bytes), answer);
  Prng prng(testing::seed(7));
  for (int round = 0; round < 20'000; ++round) {
    std::string noise(prng.below(30), '\0');
    for (char& byte : noise) {
      byte = static_cast<char>(prng.below(round % 2 == 0 ? 8 : 256));
    }
    (void)decode_home_request(noise);
    (void)decode_home_answer(noise);
  }
}

}  // namespace
}  // namespace quorate::coherence
