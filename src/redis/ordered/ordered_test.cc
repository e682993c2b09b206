// SPDX-License-Identifier: Apache-2.0
// These tests cover what a comparison with Redis cannot: blocking, unacknowledged pops, rights,
// time and limits.
#include <gtest/gtest.h>

#include <algorithm>
#include <string>
#include <vector>

#include "base/prng.h"
#include "redis/harness_test.h"
#include "testing/seed.h"

namespace quorate::redis {
namespace {

// Returns the keys of a command, each with letters for the rights that it needs.
std::string keys_of(const std::vector<std::string_view>& words) {
  std::string error;
  KeyUses uses;
  find_command(words, error)->add_keys(words, uses);
  std::string text;
  for (const KeyUse& use : uses) {
    text.append(text.empty() ? "" : " ").append(use.key).append(":");
    text.append((use.rights & rights::kRead) != 0 ? "r" : "");
    text.append((use.rights & rights::kWrite) != 0 ? "w" : "");
  }
  return text;
}

// An array of strings, as Harness shows it.
std::string shown(std::span<const std::string> elements) {
  std::string text = "*" + std::to_string(elements.size());
  for (const std::string& element : elements) {
    text.append(" ").append(element);
  }
  return text;
}

TEST(Ordered, bulk_changes_keep_the_size_of_a_collection_exact_and_can_be_undone) {
  Harness harness;
  std::string members;
  std::string names;
  for (int number = 0; number < 600; ++number) {
    members += " " + std::to_string(number) + " m" + std::to_string(number);
    names += number < 400 ? " m" + std::to_string(number) : "";
  }
  ASSERT_EQ(harness("zadd a" + members), ":600");
  const uint64_t digest = harness.leader.digest();
  const std::string script =
      "redis.call('copy', 'a', 'b') redis.call('zremrangebyrank', 'a', 0, 399) "
      "redis.call('set', '', 'an empty key undoes the script')";
  EXPECT_NE(harness.run({"eval", script, "0"}).find("must not be empty"), std::string::npos);
  EXPECT_EQ(harness.leader.digest(), digest);

  EXPECT_EQ(harness("zunionstore b 1 a"), ":600");
  EXPECT_EQ(harness("memory usage b"), harness("memory usage a"));
  EXPECT_EQ(harness("zrem a" + names), ":400");
  EXPECT_EQ(harness("zremrangebyrank b 0 399"), ":400");
  EXPECT_EQ(harness("memory usage b"), harness("memory usage a"));
}

TEST(Ordered, a_score_parses_alike_with_every_c_library) {
  Harness harness;
  EXPECT_EQ(harness("zadd z 0x30000002222225p-1077 m"), "-ERR value is not a valid float");
  EXPECT_EQ(harness("zadd z 5e-324 a 0x0 b 0x1p-1021 c"), ":3");
  ASSERT_EQ(harness("rpush l 2.2250738585072012e-308 2.2250738585072013e-308"), ":2");
  EXPECT_EQ(harness("sort l store d"), ":2");
}

TEST(Ordered, commands_declare_their_keys_and_rights) {
  EXPECT_EQ(keys_of({"blmove", "a", "b", "left", "left", "0"}), "a:rw b:w");
  EXPECT_EQ(keys_of({"blpop", "a", "b", "0"}), "a:rw b:rw");
  EXPECT_EQ(keys_of({"bzmpop", "0", "2", "a", "b", "min"}), "a:rw b:rw");
  EXPECT_EQ(keys_of({"zadd", "a", "1", "incr"}), "a:w");
  EXPECT_EQ(keys_of({"zadd", "a", "xx", "incr", "0", "m"}), "a:rw");
  EXPECT_EQ(keys_of({"zunionstore", "t", "2", "a", "b", "weights", "1", "2"}), "t:w a:r b:r");
  EXPECT_EQ(keys_of({"zrangestore", "t", "a", "0", "1"}), "t:w a:r");
  EXPECT_EQ(keys_of({"georadius", "a", "0", "0", "1", "m", "store", "x", "storedist", "t"}),
            "a:r t:w");
  EXPECT_EQ(keys_of({"xread", "count", "1", "streams", "a", "b", "0", "0"}), "a:r b:r");
  EXPECT_EQ(keys_of({"xreadgroup", "group", "streams", "streams", "noack", "streams", "a", ">"}),
            "a:rw");
  EXPECT_EQ(keys_of({"xgroup", "create", "a", "g", "$"}), "a:w");
}

// Each change of a row takes a revision, so the revision counts the rows that were rewritten.
TEST(Ordered, repeated_linsert_at_one_position_has_bounded_write_amplification) {
  constexpr int kInsertions = 1'000;
  for (const char* const side : {"before", "after"}) {
    Harness harness;
    harness.checks_invariants = false;
    const std::string padding(200, 'x');
    std::vector<std::string> expected(20, padding);
    expected[10] = "pivot";
    for (const std::string& element : expected) {
      harness.run({"rpush", "l", element});
    }
    for (int number = 0; number < kInsertions; ++number) {
      const std::string element = padding + std::to_string(number);
      harness.run({"linsert", "l", side, "pivot", element});
      expected.insert(std::ranges::find(expected, "pivot") + (side[0] == 'a' ? 1 : 0), element);
    }
    EXPECT_LT(harness.last.revision.value(), 30u * kInsertions);
    EXPECT_EQ(harness("lrange l 0 -1"), shown(expected));
  }
}

// Changes the list `l` and the vector in the same way.
void change_list(Prng& prng, Harness& harness, std::vector<std::string>& model, bool only_ends) {
  constexpr size_t kSizes[] = {0, 0, 0, 0, 60, 60, 126, 250, 509, 510, 2'000};
  // Canonical integers within 63 bits are stored as numbers, and must come back unchanged.
  constexpr const char* kEndings[] = {"0",
                                      "1",
                                      "-7",
                                      "07",
                                      "-0",
                                      "+1",
                                      "-4611686018427387904",
                                      "4611686018427387903",
                                      "4611686018427387904"};
  const std::string element = std::string(kSizes[prng.below(std::size(kSizes))], 'x') +
                              kEndings[prng.below(std::size(kEndings))];
  const size_t index = prng.below(model.size() + 1);
  const size_t few = std::min<size_t>(prng.below(20), model.size());
  const size_t choice = prng.below(only_ends ? 4 : 8);
  if (choice < 2 || index == model.size()) {
    const size_t count = prng.bernoulli(1, 30) ? 200 : 1 + prng.below(12);
    std::vector<std::string> words = {choice % 2 == 0 ? "lpush" : "rpush", "l"};
    words.insert(words.end(), count, element);
    harness.run(words);
    model.insert(choice % 2 == 0 ? model.begin() : model.end(), count, element);
  } else if (choice == 2) {
    harness("lpop l " + std::to_string(few));
    model.erase(model.begin(), model.begin() + static_cast<ptrdiff_t>(few));
  } else if (choice == 3) {
    harness("ltrim l 0 -" + std::to_string(few + 1));
    model.resize(model.size() - few);
  } else if (choice == 4) {
    harness.run({"lset", "l", std::to_string(index), element});
    model[index] = element;
  } else if (choice < 7) {
    harness.run({"linsert", "l", "after", model[index], element});
    model.insert(std::ranges::find(model, model[index]) + 1, element);
  } else {
    const std::string removed = model[index];
    harness.run({"lrem", "l", "-9", removed});
    for (size_t at = model.size(), left = 9; at-- > 0 && left > 0;) {
      if (model[at] == removed) {
        model.erase(model.begin() + static_cast<ptrdiff_t>(at));
        --left;
      }
    }
  }
}

TEST(Ordered, a_list_of_blocks_behaves_like_a_vector) {
  for (uint64_t round = 1; round <= 6; ++round) {
    Prng prng(testing::seed(round));
    Harness harness;
    std::vector<std::string> model;
    for (int step = 0; step < 300; ++step) {
      harness.checks_invariants = step % 50 == 0;
      change_list(prng, harness, model, round % 2 == 0);
      const size_t first = prng.below(model.size() + 1);
      const size_t count = std::min<size_t>(5, model.size() - first);
      ASSERT_EQ(harness("lrange l " + std::to_string(first) + " " + std::to_string(first + 4)),
                shown(std::span(model).subspan(first, count)));
    }
    EXPECT_EQ(harness("lrange l 0 -1"), shown(model));
  }
}

// The memory of a key, as MEMORY USAGE reports it.
int64_t bytes_of(Harness& harness, const std::string& key) {
  return std::stoll(harness("memory usage " + key).substr(1));
}

TEST(Ordered, small_collections_and_long_sequences_need_few_bytes_for_each_element) {
  Harness harness;
  harness.checks_invariants = false;
  harness("set empty 0");
  const int64_t key_bytes = bytes_of(harness, "empty") + 16;
  for (int number = 100'000; number < 101'000; ++number) {
    const std::string text = std::to_string(number);
    harness("rpush l " + text);
    harness("xadd x * name " + text);
    if (number < 100'010) {
      harness("sadd s " + text);
      harness("zadd z 1 m" + text);
    }
  }
  EXPECT_LE(bytes_of(harness, "s"), key_bytes + 10 * 3);
  EXPECT_LE(bytes_of(harness, "z"), key_bytes + 10 * 16);
  EXPECT_LE(bytes_of(harness, "l"), key_bytes + 1'000 * 8);
  EXPECT_LE(bytes_of(harness, "x"), key_bytes + 1'000 * 14);
}

TEST(Ordered, a_command_that_finds_nothing_changes_nothing) {
  Harness harness;
  harness("xgroup create s g $ mkstream");
  harness("xgroup createconsumer s g c");
  const uint64_t digest = harness.leader.digest();
  harness.now = harness.now + Duration::millis(5);
  for (const char* const line :
       {"blpop a b 0.5", "blmove a b left right 0", "blmpop 0 1 a left", "bzpopmin a 0",
        "xreadgroup group g c block 0 streams s >", "xreadgroup group g c streams s 0",
        "xautoclaim s g c 0 -", "xack s g 1-1", "xtrim s maxlen 0", "zrem a m"}) {
    EXPECT_FALSE(harness(line).starts_with('-')) << line;
    EXPECT_EQ(harness.leader.digest(), digest) << line;
  }
}

TEST(Ordered, a_blocked_stream_read_waits_for_entries_after_the_last_id) {
  Harness harness;
  harness("xadd s 5-1 f v");
  EXPECT_EQ(harness.run({"xread", "block", "70", "streams", "s", "t", "$", "$"}), "*-1\r\n");
  std::string again;
  append_command(
      std::vector<std::string_view>{"xread", "block", "70", "streams", "s", "t", "5-1", "0-0"},
      again);
  EXPECT_EQ(harness.last.retry_command, again);
  EXPECT_EQ(harness.last.timeout_millis, 70);
  harness("blpop l 0.0001");
  EXPECT_EQ(harness.last.timeout_millis, 1);
}

// Pops from a list or a sorted set, puts the elements back, and then reads both.
std::string after_giving_back(std::string_view pop) {
  Harness harness;
  harness.pop_id = std::string(24, 'h');
  harness("rpush l a b c");
  harness("zadd z 0.1 a -inf b");
  harness(pop);
  EXPECT_TRUE(harness.last.has_unacked_pop);
  std::string reads;
  append_command(std::vector<std::string_view>{"lrange", "l", "0", "-1"}, reads);
  append_command(std::vector<std::string_view>{"zmscore", "z", "a", "b"}, reads);
  std::string answer;
  uint64_t index = 10;
  for (const kv::Command& command : {kv::Command(kv::AcknowledgePops{{harness.pop_id}, true}),
                                     kv::Command(kv::RedisBatch{.commands = reads})}) {
    std::string body;
    kv::encode(command, body);
    answer.clear();
    EXPECT_TRUE(harness.leader.apply(body, {.at = harness.now, .index = Index(++index)}, &answer));
  }
  return Harness::shown(std::get<kv::RedisBatchResult>(kv::decode_answer(answer)).replies);
}

TEST(Ordered, undoing_a_blocking_pop_puts_elements_back_where_they_were) {
  for (const char* const pop :
       {"blpop l 0", "brpop l 0", "blmpop 0 1 l left count 2", "blmpop 0 1 l right count 9",
        "bzpopmin z 0", "bzmpop 0 1 z max count 2"}) {
    EXPECT_EQ(after_giving_back(pop), "*3 a b c *2 0.10000000000000001 -inf") << pop;
  }
}

TEST(Ordered, stream_ids_and_idle_times_use_the_timestamp_of_the_log_entry) {
  Harness harness;
  harness.now = Stamp::from_millis(1000);
  harness("xgroup create s g $ mkstream");
  EXPECT_EQ(harness("xadd s * f 1"), "1000-0");
  EXPECT_EQ(harness("xadd s * f 2"), "1000-1");
  harness("xreadgroup group g c count 1 streams s >");
  harness.now = Stamp::from_millis(1250);
  EXPECT_EQ(harness("xpending s g - + 9"), "*1 *4 1000-0 c :250 :1");
  EXPECT_EQ(harness("xclaim s g d 251 1000-0 justid"), "*0");
  EXPECT_EQ(harness("xautoclaim s g d 250 - justid"), "*3 0-0 *1 1000-0 *0");
  EXPECT_EQ(
      harness("xinfo consumers s g"),
      "*2 *8 name c pending :0 idle :250 inactive :250 *8 name d pending :1 idle :0 inactive :0");
}

TEST(Ordered, an_empty_poll_resets_the_idle_time_without_changing_the_key) {
  for (const char* const poll :
       {"xreadgroup group g c block 0 streams s >", "xreadgroup group g c streams s 0",
        "xautoclaim s g c 0 -", "xclaim s g c 0 1"}) {
    Harness harness;
    harness("xgroup create s g $ mkstream");
    harness(poll);
    const std::string key = harness("kv.get s novalue");
    harness.now = harness.now + Duration::seconds(1);
    EXPECT_EQ(harness("xinfo consumers s g"), "*1 *8 name c pending :0 idle :1000 inactive :-1");
    harness(poll);
    EXPECT_EQ(harness("xinfo consumers s g"), "*1 *8 name c pending :0 idle :0 inactive :-1")
        << poll;
    EXPECT_EQ(harness("kv.get s novalue"), key) << poll;
  }
}

TEST(Ordered, trimmed_entries_do_not_count_as_lag) {
  Harness harness;
  harness("xgroup create s g 0 mkstream entriesread 0");
  for (int count = 0; count < 5; ++count) {
    harness("xadd s maxlen 2 1-* f v");
  }
  EXPECT_TRUE(harness("xinfo groups s").ends_with("lag :2"));
  harness("xreadgroup group g c streams s >");
  EXPECT_TRUE(harness("xinfo groups s").ends_with("read :5 lag :0"));
  harness("xdel s 1-4");
  EXPECT_NE(harness("xsetid s 1-3"), "+OK");
}

TEST(Ordered, an_approximate_trim_is_exact_up_to_its_limit) {
  Harness harness;
  for (int count = 0; count < 10; ++count) {
    harness("xadd s * f v");
  }
  EXPECT_EQ(harness("xtrim s maxlen ~ 2 limit 3"), ":3");
  EXPECT_EQ(harness("xtrim s maxlen ~ 2"), ":5");
}

// Adds the entries 1-0, 1-1 and so on to the stream `s`, and delivers them to the consumer `c`.
void add_pending(Harness& harness, const std::string& group, int count) {
  harness("xgroup create s " + group + " 0 mkstream");
  harness.run({"eval", "for i = 1, ARGV[1] do redis.call('xadd', 's', '1-*', 'f', 'v') end", "0",
               std::to_string(count)});
  ASSERT_TRUE(harness("xreadgroup group " + group + " c streams s >").starts_with("*1 "));
}

TEST(Ordered, the_new_stream_options_are_unknown_at_level_1) {
  Harness harness;
  harness.level = 1;
  EXPECT_EQ(harness("xtrim s maxlen 0 acked"), "-ERR syntax error");
  EXPECT_EQ(harness("xread claim 0 streams s 0"), "-ERR syntax error");
  EXPECT_EQ(harness("xreadgroup group g c claim 0 streams s >"), "-ERR syntax error");
  EXPECT_TRUE(harness("xadd s keepref * f v").starts_with("-ERR Invalid stream ID"));

  const auto level_of = [](const std::vector<std::string_view>& words) {
    return find_command(words[0])->level.required_for(words);
  };
  EXPECT_EQ(level_of({"xadd", "s", "nomkstream", "minid", "~", "1", "acked", "*", "f", "v"}), 2);
  EXPECT_EQ(level_of({"xadd", "acked", "maxlen", "1", "*", "acked", "delref"}), 1);
  EXPECT_EQ(level_of({"xreadgroup", "group", "g", "c", "claim", "0", "streams", "s", ">"}), 2);
  EXPECT_EQ(level_of({"xreadgroup", "group", "claim", "claim", "streams", "claim", ">"}), 1);
}

TEST(Ordered, claim_sees_the_commands_of_level_1_before_and_after_it) {
  Harness harness;
  harness.level = 1;
  add_pending(harness, "g", 3);
  harness("xclaim s g c 0 1-2 idle 70 justid");
  harness.level = 2;
  EXPECT_EQ(harness("xreadgroup group g d claim 70 streams s >"),
            "*1 *2 s *1 *4 1-2 *2 f v :70 :1");
  harness.level = 1;
  harness("xack s g 1-0");
  harness("xclaim s g c 0 1-1");
  harness.level = 2;
  EXPECT_EQ(harness("xreadgroup group g d claim 0 streams s >"),
            "*1 *2 s *2 *4 1-2 *2 f v :0 :2 *4 1-1 *2 f v :0 :2");
}

TEST(Ordered, a_blocked_claim_is_retried_when_the_first_entry_of_any_stream_is_idle_enough) {
  Harness harness;
  add_pending(harness, "g", 1);
  harness("copy s t");
  harness("xclaim s g c 0 1-0 idle 30");
  const std::string claim = "xreadgroup group g c claim 100 block 0 streams s t > >";
  harness(claim);
  EXPECT_EQ(harness.last.retry_millis, 70u);
  const uint64_t digest = harness.leader.digest();
  harness(claim);
  EXPECT_EQ(harness.leader.digest(), digest) << "polling must not write";
  harness("xack s g 1-0");
  harness("xdel t 1-0");
  harness.now = harness.now + Duration::millis(100);
  harness(claim);
  EXPECT_EQ(harness.last.retry_millis, 0u);
}

TEST(Ordered, the_idle_index_is_freed_with_its_group) {
  const auto usage_after = [](std::string_view command) {
    Harness harness;
    add_pending(harness, "g", 9);
    harness(command);
    harness("xgroup destroy s g");
    return harness("memory usage s");
  };
  EXPECT_EQ(usage_after("xreadgroup group g d claim 0 streams s >"), usage_after("xlen s"));
}

// The long name makes each row expensive, so that a small backlog needs several calls.
TEST(Ordered, claim_skips_a_backlog_of_deleted_entries_in_parts) {
  const std::string group(4096, 'g');
  Harness harness;
  harness.checks_invariants = false;
  add_pending(harness, group, 16'000);
  harness("xtrim s minid 1-15999");
  const std::string claim = "xreadgroup group " + group + " d claim 0 block 0 streams s >";
  int calls = 1;
  for (; calls < 10 && !harness(claim).ends_with("1-15999 *2 f v :0 :1"); ++calls) {
    EXPECT_EQ(harness.last.retry_millis, 1u);
  }
  EXPECT_GT(calls, 1);
  EXPECT_LT(calls, 10);
}

TEST(Ordered, a_name_that_is_too_long_is_refused) {
  Harness harness;
  EXPECT_TRUE(harness("xgroup create s " + std::string(4097, 'g') + " $ mkstream")
                  .starts_with("-TOOLARGE"));
  EXPECT_TRUE(harness("zadd z 1 a 2 " + std::string(2 << 20, 'm')).starts_with("-TOOLARGE"));
  EXPECT_EQ(harness("exists s z"), ":0");
}

}  // namespace
}  // namespace quorate::redis
