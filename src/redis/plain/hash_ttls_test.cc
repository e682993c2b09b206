// SPDX-License-Identifier: Apache-2.0
// The TTLs of hash fields as time passes, which the comparison with Redis cannot cover.
#include "redis/harness_test.h"

namespace quorate::redis {
namespace {

// The parameter is the number of further fields: the hash is small, or has rows.
class FieldTtls : public ::testing::TestWithParam<int> {
 protected:
  FieldTtls() {
    std::vector<std::string> words = {"hset", "h", "a", "1", "b", "2"};
    for (int number = 0; number < GetParam(); ++number) {
      words.insert(words.end(), {"f" + std::to_string(number), "v"});
    }
    harness_.run(words);
  }

  [[nodiscard]] const kv::State& state() const { return harness_.leader.machine(); }
  [[nodiscard]] static std::string count(int more) {
    return ":" + std::to_string(GetParam() + more);
  }
  void pass(int64_t millis) { harness_.now = harness_.now + Duration::millis(millis); }
  // Applies what the leader would propose by now, and returns the number of commands.
  int run_due() {
    int commands = 0;
    for (; state().next_due() <= harness_.now && commands < 100; ++commands) {
      harness_.apply(state().due_command(harness_.now));
    }
    return commands;
  }

  Harness harness_;
};
INSTANTIATE_TEST_SUITE_P(plain, FieldTtls, ::testing::Values(0, 200));

TEST_P(FieldTtls, an_expired_field_is_missing_before_it_is_removed) {
  EXPECT_EQ(harness_("hpexpire h 1500 fields 1 a"), "*1 :1");
  pass(1'499);
  EXPECT_EQ(harness_("httl h fields 2 a b"), "*2 :1 :-1");
  EXPECT_EQ(harness_("hlen h"), count(2));
  pass(1);
  EXPECT_EQ(harness_("hlen h"), count(1));
  EXPECT_EQ(harness_("hmget h a b"), "*2 _ 2");
  EXPECT_EQ(harness_("hscan h 0 match ? count 1000"), "*2 0 *2 b 2");
  EXPECT_EQ(harness_("hpttl h fields 1 a"), "*1 :-2");
  EXPECT_EQ(harness_("hpersist h fields 1 a"), "*1 :-2");
  EXPECT_EQ(harness_("hdel h a"), ":0");
  for (const char* const line : {"hkeys h", "hrandfield h 1000", "hrandfield h -3000"}) {
    const std::string names = harness_(line) + " ";
    EXPECT_TRUE(names.find(" a ") == names.npos && names.find(" b ") != names.npos) << line;
  }
  EXPECT_EQ(harness_("hincrby h a 5"), ":5");
  EXPECT_EQ(harness_("httl h fields 1 a"), "*1 :-1");
  EXPECT_EQ(harness_("hlen h"), count(2));
  EXPECT_EQ(state().next_due(), Stamp::never());
}

TEST_P(FieldTtls, random_fields_skip_each_expired_field) {
  harness_("hset h c 3 d 4 e 5");
  harness_("hpexpire h 1 fields 7 a c d f0 f7 f99 f199");
  pass(1);
  EXPECT_EQ(harness_("hrandfield h 1000"), harness_("hkeys h"));
}

TEST_P(FieldTtls, steady_expiry_does_not_starve_other_background_work) {
  for (const std::string_view steady : {"set k# v px 1", "hsetex g px 1 fields 1 f# v"}) {
    const uint64_t bytes = state().table().bytes();
    harness_("copy h deleted");
    harness_("del deleted");
    harness_("hsetex brief px 1 fields 1 a 1");
    for (int turn = 0; turn < 40; ++turn) {
      harness_(std::string(steady).replace(steady.find('#'), 1, std::to_string(turn)));
      harness_.now = harness_.now + Duration::micros(2'001);
      harness_.apply(state().due_command(harness_.now));
    }
    EXPECT_EQ(harness_("exists brief"), ":0") << steady;
    EXPECT_LT(state().table().bytes(), bytes + 1'000) << steady;
  }
}

TEST_P(FieldTtls, removing_all_field_ttls_restores_the_memory_usage_of_a_hash) {
  const uint64_t bytes = state().usage().bytes;
  harness_("hexpire h 10 fields 2 a b");
  EXPECT_GT(state().usage().bytes, bytes);
  harness_("hpersist h fields 1 a");
  harness_("hset h b 2");
  EXPECT_EQ(state().usage().bytes, bytes);
  EXPECT_EQ(state().next_due(), Stamp::never());
}

TEST_P(FieldTtls, hash_fields_still_expire_after_copy_rename_move_and_snapshot_restore) {
  harness_("hpexpire h 100 fields 1 a");
  harness_("hpexpire h 200 fields 1 b");
  harness_("copy h copied");
  harness_("expire copied 100");
  harness_("rename h renamed");
  harness_("move renamed 3");
  std::string image;
  for (const auto source = harness_.leader.freeze(); source->next(1 << 20, image);) {
  }
  harness_.leader.restore_begin();
  ASSERT_TRUE(harness_.leader.restore_piece(image).ok() && harness_.leader.restore_end().ok());
  pass(99);
  EXPECT_EQ(run_due(), 0);
  pass(1);
  EXPECT_EQ(run_due(), 2) << "one for each database";
  EXPECT_EQ(harness_("hpttl copied fields 2 a b"), "*2 :-2 :100");
  pass(100);
  EXPECT_EQ(run_due(), 2);
  EXPECT_EQ(state().usage().keys, GetParam() == 0 ? 0u : 2u);
}

TEST_P(FieldTtls, many_expired_fields_are_removed_in_several_commands) {
  std::vector<std::string> words = {"hsetex", "h", "px", "5", "fields", "2500"};
  for (int number = 0; number < 2'500; ++number) {
    words.insert(words.end(), {"n" + std::to_string(number), "v"});
  }
  EXPECT_EQ(harness_.run(words), ":1\r\n");
  pass(5);
  EXPECT_EQ(harness_("hlen h"), count(2));
  EXPECT_EQ(run_due(), 3);
  EXPECT_EQ(harness_("hlen h"), count(2));
}

TEST_P(FieldTtls, a_script_sees_a_redis_version_that_has_field_ttls) {
  const char* const version =
      "return {redis.REDIS_VERSION:sub(1, 3), redis.REDIS_VERSION_NUM / 256}";
  EXPECT_EQ(harness_.run({"eval", version, "0"}), "*2\r\n$3\r\n7.4\r\n:1796\r\n");
}

TEST_P(FieldTtls, hscan_accepts_novalues_as_a_pattern) {
  EXPECT_EQ(harness_("hscan h 0 match novalues count 1000"), "*2 0 *0");
}

}  // namespace
}  // namespace quorate::redis
