// SPDX-License-Identifier: Apache-2.0
// Tests of Redis commands: undo, speculative execution and background work.
#include <gtest/gtest.h>

#include <string>
#include <tuple>
#include <vector>

#include "base/prng.h"
#include "redis/harness_test.h"
#include "testing/seed.h"

namespace quorate::kv {
namespace {

class KvRedis : public ::testing::Test {
 protected:
  const State& state() const { return harness_.leader.machine(); }
  static std::string bytes_of(const Command& command) {
    std::string bytes;
    encode(command, bytes);
    return bytes;
  }
  static std::string encoded(std::vector<std::string_view> words) {
    std::string commands;
    redis::append_command(words, commands);
    return commands;
  }
  // Applies the due cleanup commands as the leader would, and returns their number.
  size_t tidy() {
    size_t count = 0;
    for (; state().next_due() <= harness_.now && count < 1'000; ++count) {
      harness_.apply(state().due_command(harness_.now));
    }
    return count;
  }
  void push(const std::string& key, size_t count, const std::string& element = "element") {
    std::vector<std::string> words(2 + count, element);
    words[0] = "rpush";
    words[1] = key;
    harness_.run(words);
  }
  uint64_t restored_digest() {
    std::string image;
    for (const auto source = harness_.leader.freeze(); source->next(1 << 20, image);) {
    }
    State copy;
    copy.restore_begin();
    EXPECT_TRUE(copy.restore_piece(image).ok() && copy.restore_end().ok());
    copy.check_invariants();
    EXPECT_EQ(copy.next_due(), state().next_due());
    return copy.digest();
  }

  redis::Harness harness_;
};

TEST_F(KvRedis, a_deleted_collection_frees_its_quota_at_once_and_its_rows_incrementally) {
  push("l", 18'000, std::string(600, 'e'));  // each has a row of its own
  EXPECT_EQ(harness_("del l"), ":1");
  EXPECT_EQ(state().usage().bytes, 0u);
  EXPECT_EQ(restored_digest(), state().digest());
  EXPECT_EQ(tidy(), 3u);
  EXPECT_EQ(state().digest(), mix64(state().revision().value())) << "the table is empty";
}

TEST_F(KvRedis, a_command_that_exceeds_a_quota_is_undone_with_its_history) {
  harness_.apply(bytes_of(SetKeyspace{.revision = 1, .bytes_max = 1'000}));
  push("l", 10);
  const Revision before = state().revision();
  push("l", 10'000);
  EXPECT_TRUE(harness_.last.replies.starts_with("-OOM"));
  EXPECT_EQ(state().history().end(), before);
  harness_.db = 3;
  push("other", 200);
  EXPECT_TRUE(harness_.last.replies.starts_with("-OOM")) << "the databases share the quota";
  harness_.db = 0;
  EXPECT_EQ(harness_("lpop l"), "element");
  const Answer changes = state().query(Changes{.after = before}, harness_.now);
  ASSERT_EQ(std::get<ChangeList>(changes).changes.size(), 1u);
  EXPECT_EQ(std::get<ChangeList>(changes).changes[0].count, 9u);
}

TEST_F(KvRedis, a_quota_that_expired_keys_fill_is_not_reported_as_exceeded) {
  harness_.checks_invariants = false;
  // These keys of another keyspace expire first, and each write removes only some of them.
  for (size_t key = 0; key < 3 * limits::kExpireItemsMax; ++key) {
    harness_.apply(bytes_of(Put{.keyspace = KeyspaceId(7),
                                .key = std::to_string(key),
                                .expiration = Expiration::with_ttl(Duration::seconds(100))}));
  }
  harness_.apply(bytes_of(SetKeyspace{.revision = 1, .keys_max = 1}));
  harness_("set old v ex 101");
  EXPECT_TRUE(harness_("set new v").starts_with("-OOM"));
  harness_.now = harness_.now + Duration::seconds(102);
  EXPECT_TRUE(harness_("set new v").starts_with("-BUSY"));
  EXPECT_EQ(code_of(harness_.apply(bytes_of(Put{.key = "new"}))), Code::kResourceExhausted);
  EXPECT_EQ(code_of(harness_.apply(bytes_of(PutMany{.items = {{.key = "new"}}}))),
            Code::kResourceExhausted);
  tidy();
  EXPECT_EQ(harness_("set new v"), "+OK");
}

TEST_F(KvRedis, a_script_that_hits_a_server_limit_is_undone_even_if_it_catches_the_error) {
  push("waiting", 2);
  harness_.apply(bytes_of(SetKeyspace{.revision = 1, .keys_max = 1}));
  const std::pair<std::string, std::string> cases[] = {
      {"'rpush', 'active', job", "-OOM"},
      {"'rpush', 'waiting', string.rep('x', 9e6)", "-TOOLARGE"},
      {"'rpush', string.rep('k', 5000), job", "-TOOLARGE"},
      {"'setrange', 'text', 9e6, job", "-TOOLARGE"},
      {"'set', 'text', job, 'exat', '253402300800'", "-TOOLARGE"},
      {"'incrbyfloat', 'sum', '1e30'", "-TOOLARGE"},
      {"'hincrbyfloat', 'sums', 'a', '-1e400'", "-TOOLARGE"},
      {"'rpush', '', job", "-ERR a key must not be empty"}};
  for (const auto& [words, error] : cases) {
    const std::string script = "local job = redis.call('lpop', 'waiting') redis.pcall(" + words;
    EXPECT_TRUE(harness_.run({"eval", script + ")", "0"}).starts_with(error)) << words;
    EXPECT_EQ(harness_("llen waiting"), ":2") << words;
  }
}

TEST_F(KvRedis, only_the_net_growth_of_a_script_counts_against_the_quota) {
  push("waiting", 1);
  harness_.apply(bytes_of(SetKeyspace{.revision = 1, .keys_max = 1}));
  harness_.run({"eval", "redis.call('rpush', 'active', 'job') redis.call('lpop', 'waiting')", "0"});
  EXPECT_EQ(harness_("keys *"), "*1 active");
}

TEST_F(KvRedis, excessive_copying_rolls_back_a_transaction_and_stops_a_pipeline_early) {
  harness_.checks_invariants = false;
  harness_.run({"set", "big", std::string(limits::kValueBytesMax, 'v')});
  std::string copies;
  for (int at = 0; at < 600; ++at) {
    copies += encoded({"copy", "big", std::to_string(at)});
  }
  const uint64_t digest = state().digest();
  EXPECT_EQ(code_of(harness_.apply(bytes_of(
                kv::RedisBatch{.kind = kv::RedisBatch::Kind::kAtomic, .commands = copies}))),
            Code::kTooLarge);
  EXPECT_EQ(state().digest(), digest);
  harness_.apply(bytes_of(kv::RedisBatch{.commands = copies}));
  EXPECT_LE(state().usage().keys, 3u);
}

TEST_F(KvRedis, script_effects_are_rejected_if_the_state_or_the_timestamp_differs) {
  const std::string script = encoded({"eval", "return redis.call('incr', 'n')", "0"});
  const ApplyContext context{.at = harness_.now, .index = Index(1'000)};
  SpeculationResult result;
  harness_.leader.begin_speculation();
  harness_.leader.speculate(bytes_of(Put{.key = "n", .value = "6"}), context, result);
  harness_.leader.speculate(bytes_of(kv::RedisBatch{.is_speculative = true, .commands = script}),
                            context, result);
  harness_.leader.end_speculation(nullptr);
  EXPECT_TRUE(result.has_changes);
  EXPECT_EQ(state().digest(), 0u);
  EXPECT_EQ(code_of(harness_.apply(result.command)), Code::kUnavailable);
  harness_.apply(bytes_of(Put{.key = "n", .value = "6"}));
  harness_.now = context.at + Duration::micros(1);
  EXPECT_EQ(code_of(harness_.apply(result.command)), Code::kUnavailable);
  harness_.now = context.at;
  EXPECT_EQ(harness_.apply(result.command), result.answer);
  EXPECT_EQ(harness_("get n"), "7");
}

TEST_F(KvRedis, a_blocking_pop_is_undone_unless_it_is_acknowledged) {
  harness_("rpush l a b c");
  harness_.pop_id = "connection-one--1";
  EXPECT_EQ(harness_("blpop l 0"), "*2 l a");
  harness_.pop_id = "connection-one--2";
  EXPECT_EQ(harness_("blpop l 0"), "*2 l b");
  harness_.apply(bytes_of(AcknowledgePops{{"connection-one--1"}}));
  harness_.pop_id = "connection-two--1";
  EXPECT_EQ(harness_("blpop l 0"), "*2 l c");
  harness_.apply(bytes_of(AcknowledgePops{{"connection-two--1"}}));
  EXPECT_EQ(restored_digest(), state().digest());
  EXPECT_EQ(tidy(), 0u);
  harness_.now = harness_.now + Duration::seconds(10);
  EXPECT_EQ(tidy(), 1u);
  EXPECT_EQ(harness_("lrange l 0 -1"), "*1 b");
  harness_("_set pops once");
  EXPECT_EQ(harness_("blpop l 0"), "*2 l b");
  EXPECT_FALSE(harness_.last.has_unacked_pop);
}

TEST_F(KvRedis, the_subscriptions_of_an_unresponsive_node_expire) {
  harness_("_subscribe 7 c news 2");
  harness_("_subscribe 8 p n* 1");
  EXPECT_EQ(harness_("publish news hello"), ":3");
  EXPECT_EQ(restored_digest(), state().digest());
  harness_.now = harness_.now + kListenerHeartbeatTimeout;
  EXPECT_EQ(tidy(), 2u);
  const uint64_t digest = state().digest();
  EXPECT_EQ(harness_("publish news hello"), ":0");
  EXPECT_EQ(state().digest(), digest);
}

TEST_F(KvRedis, published_messages_survive_large_writes_but_not_a_rollback) {
  harness_.checks_invariants = false;
  harness_("_subscribe 7 c news 1");
  const Revision before = state().revision();
  harness_("publish news first");
  const Revision first = state().revision();
  for (int count = 0; count < 8; ++count) {
    harness_.run({"set", "large", std::string(8'000'000, 'x')});
  }
  std::string commands;
  redis::append_command(std::vector<std::string_view>{"publish", "news", "undone"}, commands);
  redis::append_command(std::vector<std::string_view>{"set", "", "refused"}, commands);
  harness_.apply(
      bytes_of(kv::RedisBatch{.kind = kv::RedisBatch::Kind::kAtomic, .commands = commands}));
  harness_("publish news second");
  const Revision second = state().revision();
  harness_("set other value");
  ASSERT_GT(state().history().begin(), first);

  const ReadChangeFeed query{.after = before, .only_messages = true};
  const auto feed_page = std::get<ChangeFeedPage>(state().query(query, harness_.now));
  ASSERT_EQ(feed_page.entries.size(), 2u);
  EXPECT_EQ(feed_page.entries[0].change.value, "first");
  EXPECT_EQ(feed_page.entries[0].change.revision, first);
  EXPECT_EQ(feed_page.entries[1].change.value, "second");
  EXPECT_EQ(feed_page.entries[1].change.revision, second);
  EXPECT_EQ(feed_page.resume_after, state().revision());
}

TEST_F(KvRedis, a_keyspace_that_evicts_keeps_the_keys_that_are_read) {
  harness_.checks_invariants = false;
  harness_.apply(bytes_of(SetKeyspace{.revision = 1, .keys_max = 100}));
  harness_("_set maxmemory-policy allkeys-lru");
  for (int at = 0; at < 1'000; ++at) {
    harness_.now = harness_.now + Duration::millis(10);
    ASSERT_EQ(harness_("set k" + std::to_string(at) + " v"), "+OK");
    harness_("mget k0 k1 k2 k3 k4");
    tidy();
    ASSERT_LE(state().usage().keys, 100u);
  }
  EXPECT_EQ(harness_("exists k0 k1 k2 k3 k4"), ":5");
  harness_("_set maxmemory-policy volatile-ttl");
  EXPECT_TRUE(harness_("set one more").starts_with("-OOM")) << "no key expires";
}

TEST_F(KvRedis, lfu_keeps_the_keys_that_were_read_often_although_others_are_newer) {
  harness_.checks_invariants = false;
  harness_.apply(bytes_of(SetKeyspace{.revision = 1, .keys_max = 100}));
  harness_("_set maxmemory-policy allkeys-lfu");
  harness_("mset hot0 v hot1 v hot2 v");
  for (int at = 0; at < 200; ++at) {
    harness_("mget hot0 hot1 hot2");
  }
  const auto write_others = [this](int first) {
    for (int at = first; at < first + 500; ++at) {
      harness_.now = harness_.now + Duration::millis(10);
      harness_("set k" + std::to_string(at) + " v");
      tidy();
    }
  };
  write_others(0);
  EXPECT_EQ(harness_("exists hot0 hot1 hot2"), ":3");
  // The counts are local to a replica, so a command from the log must not return them.
  EXPECT_EQ(harness_("object freq hot0"),
            "-ERR OBJECT FREQ must not be in a transaction or pipeline that writes");
  harness_.now = harness_.now + Duration::seconds(3'600);
  write_others(500);
  EXPECT_EQ(harness_("exists hot0 hot1 hot2"), ":0") << "the counts decay";
}

TEST_F(KvRedis, eviction_removes_only_keys_that_the_policy_allows_and_stops_after_a_second) {
  harness_.checks_invariants = false;
  const std::string value(500, 'v');
  for (int at = 0; at < 3'000; ++at) {
    harness_("set k" + std::to_string(at) + (at % 100 == 0 ? " " + value + " ex 1000" : " v"));
  }
  EXPECT_EQ(state().memory_stats().evictable_bytes, 0u);
  harness_("_set maxmemory-policy volatile-lfu");
  harness_.apply(
      bytes_of(state().eviction_target_to_free(state().memory_stats().evictable_bytes / 2)));
  EXPECT_EQ(restored_digest(), state().digest());
  EXPECT_EQ(tidy(), 1u);
  const uint64_t evicted = state().memory_stats().evicted_keys;
  EXPECT_NEAR(static_cast<double>(evicted), 15, 2);
  EXPECT_EQ(state().usage().expiring, 30 - evicted);

  harness_.apply(bytes_of(SetEvictionTarget{0}));
  harness_.apply(bytes_of(SetEvictionTarget{1'000'000'000}));
  tidy();
  EXPECT_EQ(state().usage().keys, 2'970u) << "the lowest target counts";
  harness_.now = harness_.now + Duration::seconds(1);
  EXPECT_EQ(tidy(), 1u);
  harness_("set late v ex 1000");
  EXPECT_EQ(tidy(), 0u);
  state().check_invariants();
}

TEST_F(KvRedis, the_buckets_of_rate_limits_are_bounded_by_the_quota) {
  harness_.apply(bytes_of(SetKeyspace{.revision = 1, .bytes_max = 2'500}));
  const auto take = [this](char letter) {
    const std::string name(1'000, letter);
    return code_of(harness_.apply(bytes_of(RateLimit{.name = name, .burst = 5})));
  };
  EXPECT_EQ(take('a'), Code::kOk);
  EXPECT_EQ(take('b'), Code::kOk);
  EXPECT_EQ(take('c'), Code::kQuotaExceeded);
  EXPECT_EQ(take('a'), Code::kOk);
  EXPECT_EQ(restored_digest(), state().digest());
  harness_.now = harness_.now + Duration::seconds(600);
  tidy();
  EXPECT_EQ(take('c'), Code::kOk);
  state().check_invariants();
}

TEST_F(KvRedis, a_reader_cannot_fill_the_memory_with_cached_scripts) {
  harness_.access = {
      .user = "reader", .is_restricted_to_grants = true, .grants = {{"public", rights::kRead}}};
  for (char letter = 'a'; letter < 'u'; ++letter) {
    EXPECT_EQ(harness_.run({"eval_ro", "return 1 --" + std::string(1 << 20, letter), "0"}),
              ":1\r\n");
  }
  EXPECT_LT(state().memory_stats().used_bytes, 14u << 20);
}

TEST_F(KvRedis, garbage_is_collected_before_keys_are_evicted) {
  harness_("_set maxmemory-policy allkeys-lru");
  harness_("set kept v");
  push("l", 100, std::string(600, 'e'));
  harness_("del l");
  harness_.apply(bytes_of(SetEvictionTarget{1'000}));
  tidy();
  EXPECT_EQ(harness_("get kept"), "v");
}

TEST_F(KvRedis, keys_that_expire_all_the_time_do_not_stop_the_eviction) {
  harness_("_set maxmemory-policy allkeys-lru");
  harness_("set old v");
  harness_.apply(bytes_of(SetEvictionTarget{0}));
  for (int at = 0; at < 5; ++at) {
    harness_("set brief v px 1");
    harness_.now = harness_.now + Duration::millis(2);
    harness_.apply(state().due_command(harness_.now));
  }
  EXPECT_EQ(harness_("exists old"), ":0");
}

TEST_F(KvRedis, writes_are_refused_as_overloaded_until_eviction_catches_up) {
  harness_("_set maxmemory-policy allkeys-random");
  harness_.apply(bytes_of(SetEvictionTarget{1'000}));
  harness_.run({"set", "big", std::string(5'000'000, 'v')});
  const std::string push_one = encoded({"rpush", "l", "x"});
  const std::string writes[] = {bytes_of(Put{.key = "k", .value = "v"}),
                                bytes_of(kv::RedisBatch{.commands = push_one})};
  for (const std::string& write : writes) {
    EXPECT_EQ(std::get<Status>(decode_answer(harness_.apply(write))).reason(), Reason::kOverloaded);
  }
  EXPECT_EQ(harness_("expire big 100"), ":1");
  tidy();
  for (const std::string& write : writes) {
    EXPECT_EQ(code_of(harness_.apply(write)), Code::kOk);
  }
}

TEST_F(KvRedis, while_memory_is_short_a_script_may_add_data_only_to_drain_a_queue) {
  using GrowthPolicy = kv::RedisBatch::GrowthPolicy;
  const std::string add = " redis.call('rpush', 'events', 'a long event') return 1";
  const std::tuple<GrowthPolicy, std::string, bool> cases[] = {
      {GrowthPolicy::kOnlyIfDraining, "redis.call('llen', 'waiting')", false},
      {GrowthPolicy::kOnlyIfDraining, "redis.call('lpop', 'waiting')", true},
      {GrowthPolicy::kOnlyIfDraining, "redis.call('rpoplpush', 'waiting', 'active')", true},
      {GrowthPolicy::kOnlyIfDraining, "#!lua\nredis.call('lpop', 'waiting')", false},
      {GrowthPolicy::kOnlyIfDraining, "#!lua flags=allow-oom\n", true},
      {GrowthPolicy::kNone, "redis.call('lpop', 'waiting')", false}};
  push("waiting", 10, "j");
  for (const auto& [growth, script, is_allowed] : cases) {
    harness_.growth = growth;
    EXPECT_EQ(harness_.run({"eval", script + add, "0"}).substr(0, 4),
              is_allowed ? ":1\r\n" : "-OOM")
        << script;
  }
}

// The rig compares the digest after each speculative execution; invariants cover derived data.
TEST_F(KvRedis, speculative_execution_undoes_every_write_of_a_script) {
  harness_.apply(bytes_of(CreateIndex{.index = "i", .path = "n", .unique = true}));
  harness_.apply(bytes_of(SetKeyspace{.revision = 1, .bytes_max = 4'000}));
  harness_("_subscribe 7 p * 1");
  harness_("_set notify-keyspace-events AKE");
  const std::string steps[] = {"'set', a, '{\"n\":' .. n % 3 .. '}'",
                               "'pexpire', a, n",
                               "'del', a",
                               "'rename', a, b",
                               "'copy', a, b, 'replace'",
                               "'move', a, n % 2",
                               "'select', n % 2",
                               "'sadd', a, n, b",
                               "'spop', a",
                               "'zunionstore', a, 2, a, b",
                               "'hset', a, n, string.rep('v', 100 * n)",
                               "'xadd', a, '*', 'f', n",
                               "'rpush', a, string.byte(string.rep('x', n + 1), 1, -1)"};
  Prng prng(testing::seed(5));
  int done = 0;
  int refused = 0;
  for (int round = 0; round < 300; ++round) {
    std::string script = "local a, b, n ";
    for (int step = 0; step < 6; ++step) {
      script += "a, b, n = 'k" + std::to_string(prng.next() % 4) + "', 'k" +
                std::to_string(prng.next() % 4) + "', " + std::to_string(prng.next() % 50) +
                " redis.pcall(" + steps[prng.next() % std::size(steps)] + ") ";
    }
    const std::string reply = harness_.run({"eval", script + "return 1", "0"});
    ASSERT_TRUE(reply == ":1\r\n" || reply.starts_with("-OOM") || reply.starts_with("-EXISTS"));
    ++(reply == ":1\r\n" ? done : refused);
    harness_.now = harness_.now + Duration::millis(5);
  }
  EXPECT_GT(done, 100);
  EXPECT_GT(refused, 0);
  EXPECT_EQ(restored_digest(), state().digest());
}

}  // namespace
}  // namespace quorate::kv
