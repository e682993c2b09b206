// SPDX-License-Identifier: Apache-2.0
// Tests of which values move to disk and when, and of the commands that must not read them back.
#include "kv/machine/value_spiller.h"

#include <gtest/gtest.h>

#include <string>
#include <vector>

#include "kv/machine/state.h"
#include "redis/messages.h"
#include "state/string_disk_test.h"

namespace quorate::kv {
namespace {

constexpr uint64_t kValueBytes = 2'000;
constexpr KeyspaceId kCacheKeyspace(1);

struct CountingYielder final : state::Yielder {
  bool maybe_yield() override { return ++calls != 0; }
  uint64_t calls = 0;
};

class ValueSpillerTest : public ::testing::Test {
 protected:
  void apply(const Command& command) {
    std::string body;
    encode(command, body);
    ASSERT_TRUE(machine.apply(body, {.at = now, .index = ++index, .yielder = &yielder}, nullptr));
    disk.work();
  }
  void run(const std::vector<std::string_view>& words, KeyspaceId keyspace = {}) {
    std::string commands;
    redis::append_command(words, commands);
    apply(RedisBatch{.keyspace = keyspace, .commands = commands, .level = state::kFormatLevel});
  }
  void add_strings(int count, KeyspaceId keyspace = {}) {
    for (int number = 0; number < count; ++number) {
      names.push_back("key" + std::to_string(number));
      apply(Put{keyspace, names.back(), value, Expiration::with_ttl(Duration::seconds(1))});
    }
  }
  void add_elements(int count, KeyspaceId keyspace = {}) {
    for (int number = 0; number < count; ++number) {
      run({"rpush", "list", value}, keyspace);
    }
  }
  void spill_down_to(uint64_t target_bytes) {
    budget.target_bytes = target_bytes;
    machine.machine().report_to_spill_budget();
    while (machine.wants_compaction()) {
      machine.compact();
      disk.work();
    }
  }
  // Returns the number of attempts that the query has needed.
  int attempts_of(const Query& query, state::ColdReadProgress progress = {}) {
    std::string body;
    encode(query, body);
    int attempts = 1;
    for (std::string answer; !machine.try_query(body, now, answer, progress); answer.clear()) {
      ++attempts;
    }
    return attempts;
  }
  [[nodiscard]] uint64_t spilled_values() const { return machine.spilled_bytes() / kValueBytes; }

  state::StringDisk disk{0};
  state::TableSpillBudget& budget = [this]() -> auto& {
    disk.table_budget().block_bytes = 4'096;
    return disk.table_budget();
  }();
  state::MachineAdapter<State> machine{State::Options{.history_bytes_max = 1'000, .disk = &disk}};
  const std::string value = std::string(kValueBytes, 'v');
  std::vector<std::string> names;
  CountingYielder yielder;
  Stamp now = Stamp::from_millis(1'000'000);
  Index index;
};

TEST_F(ValueSpillerTest, values_spill_only_above_the_target_and_only_down_to_it) {
  add_elements(500);
  spill_down_to(2'000'000);
  EXPECT_FALSE(machine.machine().table().has_spilled());
  spill_down_to(600'000);
  EXPECT_LE(budget.memory_bytes, 600'000u);
  EXPECT_GE(budget.memory_bytes, 550'000u);
}

TEST_F(ValueSpillerTest, a_slow_disk_does_not_make_more_values_spill) {
  constexpr uint64_t kExcessBytes = 1'000'000;
  budget.block_bytes = state::SpillStore::kBlockBytes;
  add_elements(4'000);
  machine.machine().report_to_spill_budget();
  budget.target_bytes = budget.memory_bytes - kExcessBytes;
  for (int tick = 0; tick < 20; ++tick) {
    machine.compact();
  }
  disk.work();
  EXPECT_GE(machine.spilled_bytes(), kExcessBytes);
  EXPECT_LE(machine.spilled_bytes(), kExcessBytes + 2 * budget.block_bytes);
}

TEST_F(ValueSpillerTest, a_replay_and_a_restore_stay_near_the_limit_without_any_tick) {
  budget.bytes_max = 500'000;
  add_elements(1'000);
  EXPECT_LE(machine.machine().memory_stats().used_bytes, 550'000u);
  std::string image;
  for (const auto source = machine.freeze(); source->next(100'000, image);) {
  }
  const uint64_t digest = machine.digest();
  machine.restore_begin();
  for (size_t at = 0; at < image.size(); at += 20'000) {
    ASSERT_TRUE(machine.restore_piece(std::string_view(image).substr(at, 20'000)).ok());
    disk.work();
    ASSERT_LE(machine.machine().memory_stats().used_bytes, 550'000u);
  }
  ASSERT_TRUE(machine.restore_end().ok());
  EXPECT_EQ(machine.digest(), digest);
}

TEST_F(ValueSpillerTest, a_table_with_less_than_its_share_leaves_the_work_to_the_others) {
  add_elements(100);
  budget.memory_bytes += 1'000'000;
  budget.spillable_bytes += 1'000'000;
  ++budget.spillable_tables;
  spill_down_to(0);
  EXPECT_EQ(spilled_values(), 0u);
}

TEST_F(ValueSpillerTest, a_keyspace_that_evicts_keeps_its_values_while_its_neighbour_spills) {
  run({"_set", redis::kEvictionPolicySetting, "volatile-lru"}, kCacheKeyspace);
  add_strings(100, kCacheKeyspace);
  add_elements(100, kCacheKeyspace);
  run({"expire", "list", "100"}, kCacheKeyspace);
  add_elements(100);
  spill_down_to(0);
  EXPECT_NEAR(spilled_values(), 99, 2);
  EXPECT_EQ(budget.spillable_bytes, 0u) << "the cache's values must count against the limit";
  run({"_set", redis::kEvictionPolicySetting, "noeviction"}, kCacheKeyspace);
  spill_down_to(0);
  EXPECT_NEAR(spilled_values(), 299, 3);
}

TEST_F(ValueSpillerTest, a_volatile_policy_does_not_keep_values_without_a_ttl) {
  run({"_set", redis::kEvictionPolicySetting, "volatile-lru"});
  add_elements(100);
  spill_down_to(0);
  EXPECT_NEAR(spilled_values(), 99, 2);
}

TEST_F(ValueSpillerTest, a_restore_spills_even_evictable_values_above_its_limit) {
  run({"_set", redis::kEvictionPolicySetting, "allkeys-lru"});
  add_strings(1'000);
  add_elements(1'000);
  std::string image;
  for (const auto source = machine.freeze(); source->next(100'000, image);) {
  }
  budget.loading_bytes_max = 1'000'000;
  machine.restore_begin();
  for (size_t at = 0; at < image.size(); at += 20'000) {
    ASSERT_TRUE(machine.restore_piece(std::string_view(image).substr(at, 20'000)).ok());
    disk.work();
    ASSERT_LE(machine.machine().table().used_bytes(), 1'100'000u);
  }
  ASSERT_TRUE(machine.restore_end().ok());
}

TEST_F(ValueSpillerTest, values_that_cannot_spill_displace_the_others_in_a_replay) {
  budget.bytes_max = 2'000'000;
  add_elements(1'500);
  for (int number = 0; number < 700; ++number) {
    run({"sadd", "set", value + std::to_string(number)});
    ASSERT_LE(machine.machine().memory_stats().used_bytes, 2'400'000u);
  }
}

TEST_F(ValueSpillerTest, a_loaded_table_makes_room_for_the_state_that_is_loaded_after_it) {
  add_elements(500);
  budget.loading_bytes_max = 2'000'000;
  EXPECT_FALSE(budget.make_room_for_loading(2'600'000)) << "a command of it could be paused";
  std::string image;
  for (const auto source = machine.freeze(); source->next(100'000, image);) {
  }
  machine.restore_begin();
  ASSERT_TRUE(machine.restore_piece(image).ok() && machine.restore_end().ok());
  EXPECT_FALSE(budget.make_room_for_loading(2'000'000));
  EXPECT_TRUE(budget.make_room_for_loading(2'600'000));
  disk.work();
  EXPECT_NEAR(spilled_values(), 300, 3);
}

TEST_F(ValueSpillerTest, background_spilling_rests_while_all_values_are_in_frequent_use) {
  budget.target_bytes = 1'500'000;
  add_strings(1'000);
  const auto read_all = [&] {
    ++budget.epoch;
    EXPECT_EQ(attempts_of(GetMany{.keys = {names.begin(), names.end()}}), 1);
  };
  read_all();
  read_all();
  spill_down_to(0);
  EXPECT_LT(spilled_values(), 200u) << "the tracker may miss a few";
  budget.bytes_max = 0;
  spill_down_to(0);
  EXPECT_GT(spilled_values(), 950u);
}

TEST_F(ValueSpillerTest, a_query_of_many_cold_values_reads_each_of_them_about_once) {
  add_strings(3'001);
  spill_down_to(0);
  const auto reads_of = [&](const Query& query) {
    const uint64_t before = budget.blocks.reads;
    EXPECT_GT(attempts_of(query, {.accepts_stale = true}), 10);
    return budget.blocks.reads - before;
  };
  std::ranges::sort(names);
  EXPECT_LE(reads_of(Scan{.with_values = true, .limit = 400}), 420u);
  EXPECT_LE(reads_of(GetMany{.keys = {names.begin() + 1'000, names.begin() + 2'000}}), 1'020u);
  std::vector<std::string_view> mget = {"mget"};
  mget.insert(mget.end(), names.begin() + 2'000, names.begin() + 2'300);
  std::string commands;
  redis::append_command(mget, commands);
  EXPECT_LE(reads_of(RedisBatch{.commands = commands, .accepts_large_reply = true}), 320u);
}

TEST_F(ValueSpillerTest, a_weak_read_of_many_cold_rows_reads_each_of_them_a_few_times) {
  add_elements(2'000);
  spill_down_to(0);
  std::string commands;
  const std::vector<std::string_view> words = {"lrange", "list", "0", "799"};
  redis::append_command(words, commands);
  EXPECT_GT(attempts_of(RedisBatch{.commands = commands, .accepts_large_reply = true},
                        {.accepts_stale = true}),
            5);
  EXPECT_LE(budget.blocks.reads, 6 * 800u);
}

TEST_F(ValueSpillerTest, a_transaction_that_patches_cold_values_keeps_only_a_few_in_memory) {
  const std::string large(20'000, 'v');
  std::string commands;
  for (int number = 0; number < 100; ++number) {
    const std::string key = "key" + std::to_string(number);
    run({"set", key, large});
    run({"setbit", key, "0", "1"});
    redis::append_command(std::vector<std::string_view>{"setbit", key, "4", "1"}, commands);
    redis::append_command(std::vector<std::string_view>{"expire", key, "100"}, commands);
  }
  spill_down_to(0);
  budget.bytes_max = 200'000;
  apply(RedisBatch{
      .kind = RedisBatch::Kind::kAtomic, .commands = commands, .level = state::kFormatLevel});
  EXPECT_LE(machine.machine().table().spill_stats().spillable_bytes, 250'000u);
  EXPECT_EQ(machine.machine().get({}, "key50", now).value, "\xfe" + large.substr(1));
  machine.check_invariants();
}

TEST_F(ValueSpillerTest, a_failing_disk_stops_the_spilling_until_a_retry_succeeds) {
  add_elements(3'000);
  disk.is_full = true;
  budget.target_bytes = 0;
  for (int tick = 0; tick < 10; ++tick) {
    machine.compact();
    disk.work();
  }
  EXPECT_GT(budget.spillable_bytes, 3'000'000u);
  disk.is_full = false;
  budget.blocks.retry_bytes = 0;
  spill_down_to(0);
  EXPECT_GT(spilled_values(), 2'990u);
}

TEST_F(ValueSpillerTest, metadata_and_the_deletion_of_whole_databases_need_no_read) {
  add_strings(50);
  add_elements(50);
  run({"hset", "hash", "field", value});
  add_strings(3, kCacheKeyspace);  // these fill the last block
  spill_down_to(0);
  for (const std::string_view command : {"exists", "ttl", "type", "llen"}) {
    for (const std::string_view key : {"key1", "hash", "list"}) {
      run({command, key});
    }
  }
  EXPECT_EQ(attempts_of(Scan{.with_values = false}), 1);
  apply(Flush{});
  apply(SweepDeleted{1'000});
  apply(SweepDeleted{1'000});
  EXPECT_LE(spilled_values(), 3u);
  EXPECT_EQ(budget.blocks.reads, 0u);
}

TEST_F(ValueSpillerTest, a_query_gives_up_after_a_few_blocking_reads_and_continues_later) {
  add_strings(300);
  add_elements(100);
  spill_down_to(0);
  std::vector<std::string_view> mget = {"mget"};
  mget.insert(mget.end(), names.begin(), names.begin() + 100);
  for (const auto& words : {mget, {"lrange", "list", "0", "-1"}}) {
    std::string commands;
    redis::append_command(words, commands);
    EXPECT_GE(attempts_of(RedisBatch{.commands = commands}), 5);
  }
  EXPECT_GE(attempts_of(GetMany{.keys = {names.begin() + 100, names.begin() + 200}}), 5);
  EXPECT_GE(attempts_of(Scan{.with_values = true, .limit = 1'000}), 5);
}

TEST_F(ValueSpillerTest, a_command_yields_after_each_cold_value) {
  add_strings(100);
  add_elements(100);
  std::string put;
  encode(Command(Put{{}, "key", "value"}), put);
  EXPECT_EQ(machine.execution_mode_of(put), ExecutionMode::kShort);
  spill_down_to(0);
  EXPECT_EQ(machine.execution_mode_of(put), ExecutionMode::kLong);
  now = now + Duration::seconds(2);
  yielder.calls = 0;
  apply(ExpireDue{now, 1'000});
  EXPECT_GE(std::exchange(yielder.calls, 0), 100u);
  run({"lrem", "list", "0", "missing"});
  EXPECT_GE(yielder.calls, 100u);
}

}  // namespace
}  // namespace quorate::kv
