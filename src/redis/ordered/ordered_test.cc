// SPDX-License-Identifier: Apache-2.0
// These tests cover what a comparison with Redis cannot: blocking, unacknowledged pops, rights,
// time and limits.
#include <gtest/gtest.h>

#include <string>
#include <vector>

#include "redis/rig_test.h"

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

TEST(Ordered, insertions_at_one_place_outlast_its_gap) {
  Rig rig;
  EXPECT_EQ(rig("rpush l first last"), ":2");
  std::string middle;
  for (int number = 0; number < 40; ++number) {
    rig("linsert l before last " + std::to_string(number));
    middle += " " + std::to_string(number);
  }
  EXPECT_EQ(rig("lrange l 0 -1"), "*42 first" + middle + " last");
}

TEST(Ordered, a_command_that_finds_nothing_changes_nothing) {
  Rig rig;
  rig("xgroup create s g $ mkstream");
  rig("xgroup createconsumer s g c");
  const uint64_t digest = rig.leader.digest();
  rig.now = rig.now + Duration::millis(5);
  for (const char* const line :
       {"blpop a b 0.5", "blmove a b left right 0", "blmpop 0 1 a left", "bzpopmin a 0",
        "xreadgroup group g c block 0 streams s >", "xreadgroup group g c streams s 0",
        "xautoclaim s g c 0 -", "xack s g 1-1", "xtrim s maxlen 0", "zrem a m"}) {
    EXPECT_FALSE(rig(line).starts_with('-')) << line;
    EXPECT_EQ(rig.leader.digest(), digest) << line;
  }
}

TEST(Ordered, a_blocked_read_waits_for_what_follows_the_last_entry) {
  Rig rig;
  rig("xadd s 5-1 f v");
  EXPECT_EQ(rig.run({"xread", "block", "70", "streams", "s", "t", "$", "$"}), "*-1\r\n");
  std::string again;
  append_command(
      std::vector<std::string_view>{"xread", "block", "70", "streams", "s", "t", "5-1", "0-0"},
      again);
  EXPECT_EQ(rig.last.again, again);
  EXPECT_EQ(rig.last.timeout_millis, 70);
  rig("blpop l 0.0001");
  EXPECT_EQ(rig.last.timeout_millis, 1);
}

// Pops from a list or a sorted set, puts the elements back, and then reads both.
std::string after_giving_back(std::string_view pop) {
  Rig rig;
  rig.pop_id = std::string(24, 'h');
  rig("rpush l a b c");
  rig("zadd z 0.1 a -inf b");
  rig(pop);
  EXPECT_TRUE(rig.last.has_unacked_pop);
  std::string reads;
  append_command(std::vector<std::string_view>{"lrange", "l", "0", "-1"}, reads);
  append_command(std::vector<std::string_view>{"zmscore", "z", "a", "b"}, reads);
  std::string answer;
  uint64_t index = 10;
  for (const kv::Command& command :
       {kv::Command(kv::Release{{rig.pop_id}, true}), kv::Command(kv::Run{.commands = reads})}) {
    std::string body;
    kv::encode(command, body);
    answer.clear();
    EXPECT_TRUE(rig.leader.apply(body, {.at = rig.now, .index = Index(++index)}, &answer));
  }
  return Rig::shown(std::get<kv::Ran>(kv::decode_answer(answer)).replies);
}

TEST(Ordered, a_hold_puts_elements_back_where_they_were) {
  for (const char* const pop :
       {"blpop l 0", "brpop l 0", "blmpop 0 1 l left count 2", "blmpop 0 1 l right count 9",
        "bzpopmin z 0", "bzmpop 0 1 z max count 2"}) {
    EXPECT_EQ(after_giving_back(pop), "*3 a b c *2 0.10000000000000001 -inf") << pop;
  }
}

TEST(Ordered, ids_and_idle_times_follow_the_stamp) {
  Rig rig;
  rig.now = Stamp::from_millis(1000);
  rig("xgroup create s g $ mkstream");
  EXPECT_EQ(rig("xadd s * f 1"), "1000-0");
  EXPECT_EQ(rig("xadd s * f 2"), "1000-1");
  rig("xreadgroup group g c count 1 streams s >");
  rig.now = Stamp::from_millis(1250);
  EXPECT_EQ(rig("xpending s g - + 9"), "*1 *4 1000-0 c :250 :1");
  EXPECT_EQ(rig("xclaim s g d 251 1000-0 justid"), "*0");
  EXPECT_EQ(rig("xautoclaim s g d 250 - justid"), "*3 0-0 *1 1000-0 *0");
  EXPECT_EQ(rig("xinfo consumers s g"),
            "*2 *6 name c pending :0 idle :250 *6 name d pending :1 idle :0");
}

TEST(Ordered, a_rough_trim_is_exact_up_to_its_limit) {
  Rig rig;
  for (int count = 0; count < 10; ++count) {
    rig("xadd s * f v");
  }
  EXPECT_EQ(rig("xtrim s maxlen ~ 2 limit 3"), ":3");
  EXPECT_EQ(rig("xtrim s maxlen ~ 2"), ":5");
}

TEST(Ordered, a_name_that_is_too_long_is_refused) {
  Rig rig;
  EXPECT_TRUE(
      rig("xgroup create s " + std::string(4097, 'g') + " $ mkstream").starts_with("-TOOLARGE"));
  EXPECT_TRUE(rig("zadd z 1 a 2 " + std::string(2 << 20, 'm')).starts_with("-TOOLARGE"));
  EXPECT_EQ(rig("exists s z"), ":0");
}

}  // namespace
}  // namespace quorate::redis
