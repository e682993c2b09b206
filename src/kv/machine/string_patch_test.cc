// SPDX-License-Identifier: Apache-2.0
// Tests of strings that change in place, which are compared with a std::string.
#include <gtest/gtest.h>

#include <memory>
#include <string>
#include <vector>

#include "base/prng.h"
#include "redis/harness_test.h"
#include "testing/seed.h"

namespace quorate::kv {
namespace {

class StringPatchTest : public ::testing::Test {
 protected:
  using Words = std::vector<std::string>;

  const State& state() const { return harness_.leader.machine(); }
  Item item() const { return state().get({}, "k", harness_.now); }
  Answer apply(const Command& command) {
    std::string bytes;
    encode(command, bytes);
    return decode_answer(harness_.apply(bytes));
  }
  void run_transaction(const std::vector<Words>& all) {
    std::string commands;
    for (const Words& words : all) {
      redis::append_command(std::vector<std::string_view>(words.begin(), words.end()), commands);
    }
    apply(RedisBatch{.kind = RedisBatch::Kind::kAtomic, .commands = commands});
  }
  // The reply to a query, which unlike a command may use the replica's caches.
  std::string read(const std::vector<std::string_view>& words) {
    std::string commands;
    redis::append_command(words, commands);
    const Answer answer = state().query(RedisBatch{.commands = commands}, harness_.now);
    return std::string(std::get<RedisBatchResult>(answer).replies);
  }
  std::string image() {
    std::string bytes;
    for (const auto source = harness_.leader.freeze(); source->next(1 << 20, bytes);) {
    }
    return bytes;
  }
  void restore(std::string_view bytes) {
    harness_.leader.restore_begin();
    EXPECT_TRUE(harness_.leader.restore_piece(bytes).ok() && harness_.leader.restore_end().ok());
  }

  // Returns a random command on the key "k", and makes the same change in `model`.
  Words any_change(std::string& model) {
    const auto overwrite = [&model](size_t offset, const std::string& bytes) {
      model.resize(std::max(model.size(), offset + bytes.size()));
      model.replace(offset, bytes.size(), bytes);
    };
    const auto letter = static_cast<char>('a' + prng_.below(26));
    const std::string bytes(1 + prng_.below(prng_.bernoulli(1, 8) ? 9'000 : 300), letter);
    const size_t offset = prng_.below(model.size() + 1'000);
    switch (prng_.below(10)) {
      case 0: model.assign(prng_.below(10'000), letter); return {"set", "k", model, "keepttl"};
      case 1: return {"expire", "k", std::to_string(1 + offset)};
      case 2: return {"persist", "k"};
      case 3:
      case 4: model += bytes; return {"append", "k", bytes};
      case 5:
      case 6: overwrite(offset, bytes); return {"setrange", "k", std::to_string(offset), bytes};
      default: break;
    }
    Words words = {"bitfield", "k"};
    for (size_t left = 1 + prng_.below(16); left > 0; --left) {
      const size_t at = prng_.below(model.size() + 200);
      overwrite(at, {letter});
      words.insert(words.end(), {"set", "u8", std::to_string(at * 8), std::to_string(letter)});
    }
    return words;
  }

  redis::Harness harness_;
  Prng prng_{testing::seed(29)};
};

TEST_F(StringPatchTest, random_changes_agree_with_a_model_across_rollbacks_and_snapshots) {
  std::string model;
  for (uint64_t round = 1; round <= 1'000; ++round) {
    apply(SetCompression{.revision = round, .threshold_bytes = prng_.below(2) * 1'000});
    const std::string before = image();
    std::unique_ptr<SnapshotSource> snapshot = harness_.leader.freeze();
    std::string changed = model;
    std::vector<Words> commands = {any_change(changed), any_change(changed), any_change(changed)};
    const bool is_undone = prng_.bernoulli(1, 3);
    if (is_undone) {
      commands.push_back({"set", "", "an empty key is refused"});
    } else {
      model = changed;
    }
    run_transaction(commands);
    ASSERT_TRUE(item().value == model) << round;

    std::string during;
    while (snapshot->next(1 << 20, during)) {
    }
    snapshot.reset();
    ASSERT_TRUE(during == before && (!is_undone || image() == before)) << round;
    if (prng_.bernoulli(1, 10)) {
      restore(image());
    }
  }
}

TEST_F(StringPatchTest, a_change_in_place_is_one_version_whose_event_omits_the_value) {
  harness_.run({"set", "k", std::string(kInPlaceBytesMin - 1, 'v'), "ex", "9"});
  harness_("append k x");
  harness_("bitfield k set u8 0 65 set u8 #3000 66");
  EXPECT_EQ(harness_("ttl k"), ":9");
  const auto list = std::get<ChangeList>(state().query(Changes{}, harness_.now));
  ASSERT_EQ(list.changes.size(), 3u);
  EXPECT_TRUE(!list.changes[1].value_omitted && list.changes[1].value.ends_with("vx"));
  const Change last{.revision = item().modified, .key = "k", .version = 3, .value_omitted = true};
  EXPECT_TRUE(list.changes[2] == last);
  EXPECT_EQ(item().version, 3u);
}

TEST_F(StringPatchTest, a_unique_index_sees_a_change_of_part_of_a_large_document) {
  apply(CreateIndex{.index = "ids", .path = "id", .unique = true});
  apply(Cleanup{10});
  harness_(R"(set other {"id":1})");
  harness_(R"(set k {"id":2,"text":")" + std::string(9'000, 'x') + R"("})");
  EXPECT_TRUE(harness_("setrange k 6 1").starts_with("-EXISTS"));
  EXPECT_TRUE(harness_("setrange k 6 3").starts_with(':'));
  EXPECT_EQ(harness_(R"(set other {"id":2})"), "+OK");
}

TEST_F(StringPatchTest, a_string_cannot_grow_in_place_beyond_the_quota) {
  apply(SetKeyspace{.revision = 1, .bytes_max = 9'002});
  harness_("setrange k 8999 x");
  EXPECT_TRUE(harness_("append k yz").starts_with('-'));
  EXPECT_EQ(harness_("append k y"), ":9001");
}

TEST_F(StringPatchTest, a_series_of_appends_rarely_moves_the_string) {
  harness_.checks_invariants = false;
  harness_("setrange k 100000 x");
  int moves = 0;
  for (int count = 0; count < 1'000; ++count) {
    const char* const before = item().value.data();
    // A script is undone once, and then applied.
    harness_.run({"eval", "redis.call('append', 'k', ARGV[1])", "0", std::string(100, 'x')});
    moves += item().value.data() != before;
  }
  EXPECT_EQ(item().value_bytes, 200'001u);
  EXPECT_LE(moves, 4);
}

TEST_F(StringPatchTest, single_additions_give_the_same_hyperloglog_as_one_large_addition) {
  Words all = {"pfadd", "whole"};
  for (int number = 1; number <= 2'500; ++number) {
    harness_.run({"pfadd", "k", all.emplace_back(std::to_string(prng_.next()))});
    if (number % 100 == 0) {
      harness_.run(all);
      ASSERT_EQ(read({"pfcount", "k"}), harness_.run({"pfcount", "whole"})) << number;
    }
  }
  EXPECT_TRUE(harness_("get k") == harness_("get whole"));
}

TEST_F(StringPatchTest, a_cached_cardinality_survives_neither_a_rollback_nor_a_restore) {
  redis::Harness other;
  other("pfadd k a b c");
  std::string bytes;
  for (const auto source = other.leader.freeze(); source->next(1 << 20, bytes);) {
  }
  run_transaction({{"pfadd", "k", "a"}, {"pfcount", "k"}, {"set", "", "refused"}});
  harness_("pfadd k a b");
  EXPECT_EQ(read({"pfcount", "k"}), ":2\r\n");
  EXPECT_EQ(read({"pfcount", "k"}), ":2\r\n");
  restore(bytes);
  EXPECT_EQ(read({"pfcount", "k"}), ":3\r\n");
}

TEST_F(StringPatchTest, a_script_reads_parts_of_several_compressed_values) {
  apply(SetCompression{.revision = 1, .threshold_bytes = 1'000});
  harness_.run({"mset", "a", std::string(5'000, 'a'), "b", std::string(5'000, 'b')});
  EXPECT_GT(state().usage().saved_bytes, 0u);
  const std::string script =
      "return redis.call('getrange', 'a', -2, -1) .. redis.call('getrange', 'b', 0, 1)";
  EXPECT_EQ(harness_.run({"eval", script, "0"}), "$4\r\naabb\r\n");
  EXPECT_EQ(harness_("strlen a"), ":5000");
}

}  // namespace
}  // namespace quorate::kv
