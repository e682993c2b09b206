// SPDX-License-Identifier: Apache-2.0
// Tests of batches and of the group's image.
#include "state/group_machine.h"

#include <gtest/gtest.h>

#include <cstdlib>
#include <string>
#include <vector>

#include "base/limits.h"
#include "base/mutant.h"
#include "base/prng.h"
#include "state/append_log_machine_test.h"
#include "testing/seed.h"

namespace quorate::state {
namespace {

// Mutation testing runs this binary once for each mutant.
[[maybe_unused]] const bool kMutantIsSet = [] {
  const char* const name = std::getenv("QUORATE_MUTANT");
  set_mutant(name == nullptr ? "" : name);
  return true;
}();

TEST(batch, a_truncated_payload_is_detected) {
  BatchWriter writer;
  writer.add({.service = ServiceId::kKv, .body = "hello"});
  const std::string payload = writer.build();
  Group group;
  for (size_t cut = 0; cut < payload.size(); ++cut) {
    const Status status = group.machine.apply(payload.substr(0, cut), {}, nullptr);
    EXPECT_EQ(status.ok(), cut == 1) << cut;  // the version alone is an empty batch
  }
}

TEST(group_machine, the_data_of_the_next_command_is_prefetched_in_stages) {
  Group group;
  (void)group.word("first");
  const auto* const journal = machine_cast<AppendLogMachine>(group.machine.service(ServiceId::kKv));
  ASSERT_NE(journal, nullptr);
  BatchWriter batch;
  batch.add({.service = ServiceId::kKv, .body = "next"});
  const std::string payload = batch.build();
  journal->fetched.clear();
  uint64_t hint = 0;
  for (int step = 0; step < 5; ++step) {
    hint = group.machine.prefetch(step, step < 3 ? std::string_view() : payload, hint);
  }
  EXPECT_EQ(journal->fetched, "self0 self1 self2 next more4 ");
  EXPECT_EQ(group.machine.prefetch(3, "\xff", 0), 0u) << "bytes that are no payload";
}

TEST(group_machine, arbitrary_bytes_as_an_internal_command_are_handled_safely) {
  Prng prng(testing::seed(2));
  Group group;
  for (int round = 0; round < 10'000; ++round) {
    std::string body(prng.below(20), 0);
    for (char& byte : body) {
      byte = static_cast<char>(prng.below(prng.bernoulli(1, 2) ? 6 : 256));
    }
    group.apply({.service = ServiceId::kNode, .body = body});
  }
  group.machine.check_invariants();
}

TEST(group_machine, command_errors_are_stored_for_retries_like_any_response) {
  Group group;
  EXPECT_TRUE(contains(group.keyed("bad", "one"), "not a word"));
  EXPECT_EQ(group.keyed("bad", "one"),
            Status(Code::kInvalidArgument, std::string(info_of(Code::kInvalidArgument).description))
                .to_string());
}

// A node applies an entry in parts if other groups have to be served in between.
TEST(group_machine, an_entry_may_be_applied_in_parts) {
  class OneByOne final : public ApplyBudget {
   public:
    bool may_continue() override { return false; }
  };
  BatchWriter batch;
  for (const std::string_view word : {"a", "bad", "c"}) {
    batch.add({.service = ServiceId::kKv, .key = IdempotencyKey::of(word), .body = word});
  }
  const std::string payload = batch.build();
  Group whole;
  EXPECT_TRUE(whole.machine.apply(payload, {whole.now, Index(1)}, &whole).ok());
  Group parts;
  OneByOne pace;
  uint32_t done = 0;
  for (const uint32_t after : {1, 2, 0}) {
    EXPECT_TRUE(
        parts.machine.apply_with_budget(payload, {parts.now, Index(1)}, &parts, &pace, done).ok());
    EXPECT_EQ(done, after);
  }
  EXPECT_EQ(parts.answers, 3u);
  EXPECT_EQ(parts.last, whole.last);
  EXPECT_EQ(parts.machine.digest(), whole.machine.digest());
}

// A group with four services. Each command pauses once, and a query runs during the pause.
class EntryBudget : public ::testing::Test, private AnswerSink, private ApplyBudget {
 protected:
  struct YieldingDiary : AppendLogMachine {
    static constexpr bool kMayYield = true;
  };
  static Registry registry() {
    Registry registry;
    for (const ServiceId service :
         {ServiceId::kKv, ServiceId::kLock, ServiceId::kQueue, ServiceId::kCache}) {
      registry.add(service, [] { return make_machine_adapter<YieldingDiary>(); });
    }
    return registry;
  }
  // Each letter is a command: (k)eys, (l)ocks, (q)ueues or (c)ache. Capitals are slow commands.
  // Returns the letters, with a dash for each command that was refused as overloaded.
  std::string apply(std::string_view letters, IdempotencyKey last_key = {}) {
    BatchWriter batch;
    for (const char& letter : letters) {
      const size_t kind = std::string_view("klqcKLQ").find(letter);
      batch.add({.service = static_cast<ServiceId>(1 + kind % 4),
                 .key = &letter == &letters.back() ? last_key : IdempotencyKey(),
                 .body = kind < 4 ? "quick" : "slow"});
    }
    const std::string payload = batch.build();
    const ApplyContext context = {Stamp::from_millis(1), ++index_};
    result_ = letters;
    uint32_t done = 0;
    do {
      std::string answer;
      EXPECT_TRUE(machine_.apply_with_budget(payload, context, this, this, done).ok());
      EXPECT_TRUE(machine_.query(ServiceId::kLock, "count", context.at, answer).ok());
    } while (machine_.is_paused());
    return result_;
  }

 private:
  void on_answer(size_t ordinal, const Status&, std::string_view answer) override {
    Reader reader(answer);
    if (decode_status(reader).reason() == Reason::kOverloaded) {
      result_[ordinal] = '-';
    }
  }
  bool may_continue() override { return true; }
  bool run_or_resume(LongCommand& work) override {
    if (!machine_.is_paused()) {
      work.run(nullptr);
    }
    return machine_.is_paused();
  }

  GroupMachine machine_{registry(), GroupId(1)};
  Index index_;
  std::string result_;
};

TEST_F(EntryBudget, a_service_that_has_exhausted_its_budget_does_not_affect_others) {
  EXPECT_EQ(apply("LlLlkqLQ"), "LlL-kq-Q");
  EXPECT_EQ(apply("LLL"), "LL-");
}

TEST_F(EntryBudget, the_total_work_of_all_services_per_log_entry_is_limited) {
  EXPECT_EQ(apply("KKKKKQQlKlkc"), "KKKKKQQlK-kc");
}

TEST_F(EntryBudget, queries_during_a_yield_do_not_count_against_the_budget) {
  EXPECT_EQ(apply("lllll"), "lllll");
}

TEST_F(EntryBudget, exceeding_the_work_limit_does_not_affect_idempotent_retries) {
  const IdempotencyKey key = IdempotencyKey::of("key");
  EXPECT_EQ(apply("LLl", key), "LL-");
  EXPECT_EQ(apply("l", key), "l");
  EXPECT_EQ(apply("LLl", key), "LLl");
}

TEST(group_machine, a_release_with_different_error_messages_reaches_the_same_state) {
  const auto digest_with = [](std::string_view words) {
    const std::string_view before = std::exchange(AppendLogMachine::words, words);
    Group group;
    group.keyed("bad", "order-1");
    AppendLogMachine::words = before;
    return group.machine.digest();
  };
  EXPECT_EQ(digest_with("that is no word"), digest_with("use another word"));
}

TEST(group_machine, an_unknown_command_fails_the_apply_instead_of_returning_an_error_response) {
  struct Row {
    std::string_view what;
    BatchCommand command;
    bool applies_others;  // earlier commands of the same entry are applied
  };
  const Row rows[] = {
      {"a service", {.service = ServiceId::kLock, .body = "x"}, true},
      {"bytes", {.service = ServiceId::kKv, .body = "unknown"}, true},
      {"a level", {.service = ServiceId::kKv, .body = "word", .level = kFormatLevel + 1}, false},
  };
  for (const Row& row : rows) {
    Group group;
    const uint64_t before = group.machine.digest();
    BatchWriter batch;
    batch.add({.service = ServiceId::kKv, .body = "first"});
    batch.add(row.command);
    const Status status = group.machine.apply(batch.build(), {group.now, Index(1)}, nullptr);
    EXPECT_EQ(status.ok(), false) << row.what;
    EXPECT_EQ(group.machine.digest() != before, row.applies_others) << row.what;
  }
}

TEST(group_machine, a_command_sees_the_highest_format_level_in_the_log_so_far) {
  Group group;
  const auto level_after = [&group](uint8_t level) {
    group.apply({.service = ServiceId::kKv, .body = "word", .level = level});
    return machine_cast<AppendLogMachine>(group.machine.service(ServiceId::kKv))->level;
  };
  EXPECT_EQ(level_after(0), 0);
  EXPECT_EQ(level_after(1), 1);
  EXPECT_EQ(level_after(0), 1);
}

TEST(group_machine, a_command_for_a_service_that_the_group_lacks_is_refused) {
  Group group;
  EXPECT_TRUE(contains(group.apply({.service = ServiceId::kMeta, .body = "x"}), "no such service"));
  EXPECT_EQ(group.machine.service(ServiceId::kLock), nullptr);
  std::string answer;
  EXPECT_FALSE(group.machine.query(ServiceId::kLock, "", group.now, answer).ok());
}

TEST(group_machine, the_typed_machine_is_reachable_through_its_type_erased_wrapper) {
  Group group;
  EXPECT_NE(machine_cast<AppendLogMachine>(group.machine.service(ServiceId::kKv)), nullptr);
  EXPECT_EQ(machine_cast<AppendLogMachine>(nullptr), nullptr);
}

TEST(group_machine, only_group_zero_has_the_meta_service_and_it_has_no_other_service) {
  Registry registry = diary_registry();
  const GroupMachine meta(registry, GroupId(0));
  const GroupMachine data(registry, GroupId(1));
  EXPECT_NE(meta.service(ServiceId::kMeta), nullptr);
  EXPECT_EQ(meta.service(ServiceId::kKv), nullptr);
  EXPECT_EQ(data.service(ServiceId::kMeta), nullptr);
  EXPECT_NE(data.service(ServiceId::kKv), nullptr);
}

// A retry must be recognised by a replica that got its state as a snapshot.
TEST(group_machine, a_restored_replica_keeps_the_stored_responses_and_behaves_identically) {
  for (uint64_t seed = 1; seed <= 30; ++seed) {
    Prng prng(testing::seed(seed));
    Group group;
    uint32_t slots = 0;
    for (uint64_t step = prng.below(200); step > 0; --step) {
      group.in_slot("w" + std::to_string(step), slots++);
      group.keyed("k", "key" + std::to_string(prng.below(50)));
      if (prng.bernoulli(1, 30)) {
        group.change_leader(Duration::seconds(3'600));
      }
    }
    Group other;
    const uint64_t digest = group.machine.digest();
    ASSERT_TRUE(restore(other.machine, image_of(group.machine, 1 + prng.below(500)), prng).ok());
    EXPECT_EQ(other.machine.digest(), digest);
    other.machine.check_invariants();
    other.now = group.now;
    other.index = group.index;
    EXPECT_EQ(other.machine.next_due(), group.machine.next_due());
    // Snapshots do not contain the answers of slots, but a retry must still not be applied again.
    for (uint32_t retry = 0; retry < slots; ++retry) {
      EXPECT_TRUE(contains(other.in_slot("w", retry), "unknown_outcome"));
      group.in_slot("w", retry);
    }
    EXPECT_EQ(group.in_slot("w", slots), other.in_slot("w", slots));
    EXPECT_EQ(group.keyed("k", "key1"), other.keyed("k", "key1"));
    EXPECT_EQ(other.machine.digest(), group.machine.digest());
    EXPECT_EQ(image_of(other.machine, 100), image_of(group.machine, 100));
  }
}

TEST(group_machine, a_snapshot_is_consistent_across_all_services) {
  Prng prng(testing::seed(5));
  Group group;
  for (uint32_t slot = 1; slot <= 100; ++slot) {
    group.in_slot("w", slot);
  }
  const uint64_t digest = group.machine.digest();
  std::string image;
  {
    const std::unique_ptr<SnapshotSource> source = group.machine.freeze();
    uint32_t slot = 100;
    while (source->next(64, image)) {
      group.in_slot("later", ++slot);
    }
  }
  Group other;
  ASSERT_TRUE(restore(other.machine, image, prng).ok());
  EXPECT_EQ(other.machine.digest(), digest);
}

// The node's event loop is blocked while it writes one piece.
TEST(group_machine, many_new_keys_do_not_make_one_snapshot_chunk_large) {
  Group group;
  for (int count = 1; count <= 99; ++count) {
    group.word("old");
  }
  const std::unique_ptr<SnapshotSource> source = group.machine.freeze();
  for (int count = 100; count < 25'000; ++count) {
    group.word("new");  // most keys lie between old ones with the same first digit
  }
  std::string image;
  size_t pieces = 1;
  while (source->next(1 << 20, image)) {
    ++pieces;
  }
  EXPECT_GE(pieces, 10u);
}

TEST(group_machine, a_damaged_snapshot_is_refused_and_leaves_an_empty_state) {
  Prng prng(testing::seed(7));
  Group group;
  group.in_slot("w", 1);
  const std::string image = image_of(group.machine, 50);
  Group other;
  const uint64_t empty = other.machine.digest();
  for (size_t cut = 0; cut < image.size(); ++cut) {
    EXPECT_FALSE(restore(other.machine, image.substr(0, cut), prng).ok());
    EXPECT_EQ(other.machine.digest(), empty);
  }
  for (size_t at = 0; at < image.size() * 8; ++at) {
    std::string bad = image;
    bad[at / 8] ^= static_cast<char>(1 << at % 8);
    if (at / 8 == 4 && static_cast<uint8_t>(bad[4]) <= kFormatLevel) {
      continue;  // another valid level, which only the checksums of the file can detect
    }
    EXPECT_FALSE(restore(other.machine, bad, prng).ok()) << at;
    EXPECT_EQ(other.machine.digest(), empty);
  }
  EXPECT_TRUE(restore(other.machine, image, prng).ok());
}

}  // namespace
}  // namespace quorate::state
