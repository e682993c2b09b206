// SPDX-License-Identifier: Apache-2.0
// Tests of the command Flush, and of the flushed keys that stay in the table for a while.
#include <gtest/gtest.h>

#include <string>
#include <vector>

#include "base/prng.h"
#include "redis/harness_test.h"
#include "testing/seed.h"

namespace quorate::kv {
namespace {

class KvFlush : public ::testing::Test {
 protected:
  static Answer apply(redis::Harness& harness, const Command& command) {
    std::string bytes;
    encode(command, bytes);
    return decode_answer(harness.apply(bytes));
  }
  Answer apply(const Command& command) { return apply(harness_, command); }
  DeleteResult flush(const Flush& command = {}) { return std::get<DeleteResult>(apply(command)); }
  const State& state() const { return harness_.leader.machine(); }
  void fill(size_t count, const std::string& prefix) {
    harness_.checks_invariants = false;
    for (size_t key = 0; key < count; ++key) {
      harness_("set " + prefix + std::to_string(key) + R"( {"n":1})");
    }
    harness_.checks_invariants = true;
  }
  // Applies the background commands as the leader would, and returns their number.
  size_t run_due() {
    size_t count = 0;
    for (; state().next_due() <= harness_.now && count < 1'000; ++count) {
      harness_.apply(state().due_command(harness_.now));
    }
    return count;
  }
  void expect_snapshot_restores() {
    std::string image;
    for (const auto source = harness_.leader.freeze(); source->next(1 << 20, image);) {
    }
    State copy;
    copy.restore_begin();
    ASSERT_TRUE(copy.restore_piece(image).ok() && copy.restore_end().ok());
    copy.check_invariants();
    EXPECT_EQ(copy.usage(), state().usage());
    EXPECT_EQ(copy.next_due(), state().next_due());
  }

  redis::Harness harness_;
};

TEST_F(KvFlush, a_flush_takes_constant_time_and_the_keys_are_freed_in_the_background) {
  fill(5'000, "old");
  harness_.checks_invariants = false;
  const uint64_t work = state().work();
  EXPECT_EQ(flush().count, 5'000u);
  EXPECT_LT(state().work() - work, 20u);
  harness_.checks_invariants = true;
  EXPECT_EQ(harness_("get old1"), "_");
  EXPECT_EQ(harness_("dbsize"), ":0");
  EXPECT_EQ(state().memory_stats().flushed_keys, 5'000u);
  const Revision revision = state().revision();
  EXPECT_EQ(run_due(), 3u);
  EXPECT_EQ(state().table().size(), 0u);
  EXPECT_EQ(state().revision(), revision) << "erasing a flushed key is not a change";
}

TEST_F(KvFlush, the_sweep_continues_after_more_new_keys_than_one_command_may_visit) {
  fill(10, "old");
  flush();
  fill(5'000, "new");
  EXPECT_EQ(run_due(), 3u);
  EXPECT_EQ(state().table().size(), 5'000u);
}

TEST_F(KvFlush, a_watcher_of_any_prefix_gets_one_event_for_its_own_database) {
  harness_("set a 1");
  const Revision before = state().revision();
  flush({.include_all_databases = true});
  run_due();
  const auto changes_of = [&](KeyspaceId keyspace) {
    const Changes query{.keyspace = keyspace, .prefix = "user:", .after = before};
    return std::get<ChangeList>(state().query(query, harness_.now)).changes;
  };
  EXPECT_EQ(changes_of({}),
            (std::vector<Change>{{.kind = Change::Kind::kFlush, .revision = before.next()}}));
  EXPECT_TRUE(changes_of(keyspace_of({}, 1)).empty());
}

TEST_F(KvFlush, a_flush_frees_the_quota_at_once) {
  apply(SetKeyspace{.revision = 1, .keys_max = 1});
  harness_("set a 1");
  EXPECT_TRUE(harness_("set b 1").starts_with("-OOM"));
  flush();
  EXPECT_EQ(harness_("set b 1"), "+OK");
}

TEST_F(KvFlush, an_unacknowledged_pop_does_not_revive_a_flushed_list) {
  for (const redis::DbIndex db : {0, 1}) {
    harness_.db = db;
    harness_.pop_id = std::string(17, static_cast<char>('a' + db));
    harness_("rpush jobs job");
    EXPECT_EQ(harness_("blpop jobs 0"), "*2 jobs job");
  }
  flush();
  harness_.now = harness_.now + Duration::seconds(60);
  run_due();
  EXPECT_EQ(harness_("llen jobs"), ":1");
  harness_.db = 0;
  EXPECT_EQ(harness_("llen jobs"), ":0");
}

TEST_F(KvFlush, an_index_in_any_flushed_database_refuses_the_whole_flush) {
  harness_("set a 1");
  apply(CreateIndex{.keyspace = keyspace_of({}, 3), .index = "n", .path = "n"});
  EXPECT_TRUE(flush({.include_all_databases = true}).more);
  EXPECT_EQ(harness_("get a"), "1");
  EXPECT_EQ(flush().count, 1u);
}

TEST_F(KvFlush, a_new_unique_index_ignores_flushed_keys) {
  fill(3'000, "old");
  flush();
  apply(CreateIndex{.index = "n", .path = "n", .unique = true});
  fill(1, "new");
  apply(Cleanup{limits::kExpireItemsMax});
  run_due();
  const auto index = std::get<IndexList>(state().query(Indexes{}, harness_.now)).indexes.at(0);
  EXPECT_EQ(index.stage, IndexStage::kReady);
  EXPECT_EQ(index.entries, 1u);
}

TEST_F(KvFlush, a_keyspace_can_be_dropped_while_it_has_flushed_keys) {
  constexpr KeyspaceId kShop{7};
  apply(Put{.keyspace = keyspace_of(kShop, 2), .key = "a"});
  flush({kShop, true});
  apply(DropKeyspace{kShop});
  apply(Cleanup{limits::kExpireItemsMax});
  EXPECT_TRUE(state().is_dropped(kShop));
  EXPECT_EQ(state().table().size(), 1u);
}

TEST_F(KvFlush, speculative_execution_rolls_back_a_flush_and_a_sweep) {
  fill(3, "old");
  flush();
  fill(2, "new");
  const uint64_t digest = state().digest();
  harness_.leader.begin_speculation();
  for (const Command& command : {Command(Put{.key = "old1"}), Command(SweepDeleted{1}),
                                 Command(Flush{}), Command(SweepDeleted{100})}) {
    std::string bytes;
    encode(command, bytes);
    state::SpeculationResult result;
    harness_.leader.speculate(bytes, {.at = harness_.now, .index = Index(1'000)}, result);
  }
  EXPECT_EQ(state().table().size(), 0u);
  harness_.leader.end_speculation(nullptr);
  state().check_invariants();
  EXPECT_EQ(state().digest(), digest);
  EXPECT_EQ(harness_("dbsize"), ":2");
}

// Returns a command for one of a few keys. Each "#" stands for a key.
std::string random_redis_line(Prng& prng) {
  constexpr std::string_view kLines[] = {"set # v",
                                         "set # v px 50",
                                         "set # v nx",
                                         "get #",
                                         "append # v",
                                         "rpush # a b",
                                         "lpop #",
                                         "hset # f v",
                                         "hgetall #",
                                         "hpexpire # 50 fields 1 f",
                                         "pexpire # 70",
                                         "pttl #",
                                         "del #",
                                         "rename # #",
                                         "copy # # replace",
                                         "move # 1",
                                         "keys *",
                                         "type #",
                                         "eval redis.call('set','#','v')error('x') 0"};
  std::string line(kLines[prng.below(std::size(kLines))]);
  for (char& letter : line) {
    if (letter == '#') {
      letter = static_cast<char>('a' + prng.below(6));
    }
  }
  return line;
}

TEST_F(KvFlush, no_command_can_tell_a_flush_from_deleting_each_key) {
  Prng prng(testing::seed(1));
  redis::Harness model;
  for (int step = 0; step < 5'000 && !HasFailure(); ++step) {
    model.now = harness_.now = harness_.now + Duration::millis(1);
    model.db = harness_.db = static_cast<redis::DbIndex>(prng.below(2));
    if (prng.bernoulli(1, 25)) {
      const bool has_all = prng.bernoulli(1, 2);
      flush({keyspace_of({}, harness_.db), has_all});
      model(has_all ? "flushall" : "flushdb");
    } else if (prng.bernoulli(1, 20)) {
      apply(prng.bernoulli(1, 2) ? Command(SweepDeleted{1}) : Command(ExpireDue{harness_.now, 2}));
      expect_snapshot_restores();
    } else {
      const std::string line = random_redis_line(prng);
      EXPECT_EQ(harness_(line), model(line)) << line << " at step " << step;
    }
  }
  for (redis::Harness* const harness : {&harness_, &model}) {
    apply(*harness, ExpireDue{harness->now, limits::kExpireItemsMax});
  }
  EXPECT_EQ(state().usage().keys, model.leader.machine().usage().keys);
}

}  // namespace
}  // namespace quorate::kv
