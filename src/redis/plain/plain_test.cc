// SPDX-License-Identifier: Apache-2.0
// These tests cover what a comparison with Redis (redis_random.py) cannot: time, rights
// and limits.
#include <set>
#include <sstream>

#include "base/limits.h"
#include "redis/harness_test.h"

namespace quorate::redis {
namespace {

std::string rights_of(const std::vector<std::string_view>& words) {
  std::string error;
  KeyUses uses;
  find_command(words, error)->add_keys(words, uses);
  std::string text;
  for (const KeyUse& use : uses) {
    text += std::string(use.key) + ((use.rights & rights::kRead) != 0 ? ":r" : ":") +
            ((use.rights & rights::kWrite) != 0 ? "w " : " ");
  }
  return text;
}

TEST(plain, each_key_needs_only_the_rights_for_its_use) {
  EXPECT_EQ(rights_of({"set", "k", "get"}), "k:w ");
  EXPECT_EQ(rights_of({"set", "k", "v", "nx", "GET"}), "k:rw ");
  EXPECT_EQ(rights_of({"set", "k", "v", "ex", "1", "IFDNE", "x"}), "k:rw ");
  EXPECT_EQ(rights_of({"delex", "k"}), "k:w ");
  EXPECT_EQ(rights_of({"delex", "k", "ifne", "v"}), "k:rw ");
  EXPECT_EQ(rights_of({"digest", "k"}), "k:r ");
  EXPECT_EQ(rights_of({"msetex", "2", "a", "1", "b", "2", "ex", "1"}), "a:w b:w ");
  EXPECT_EQ(rights_of({"msetex", "9223372036854775807", "a", "1"}), "");
  EXPECT_EQ(rights_of({"rename", "a", "b"}), "a:rw b:w ");
  EXPECT_EQ(rights_of({"copy", "a", "b", "replace"}), "a:r b:w ");
  EXPECT_EQ(rights_of({"bitop", "and", "t", "a", "b"}), "t:w a:r b:r ");
  EXPECT_EQ(rights_of({"sintercard", "2", "a", "b", "limit", "1"}), "a:r b:r ");
  EXPECT_EQ(rights_of({"sort", "a", "store", "x", "store", "by", "get", "store", "asc"}),
            "a:r by:w ");
}

TEST(plain, sort_follows_patterns_only_for_a_client_that_may_read_every_key) {
  Harness harness;
  harness("sadd s 1");
  harness("set secret1 v");
  EXPECT_EQ(harness("sort s get secret*"), "*1 v");
  harness.access = {.is_restricted_to_grants = true, .grants = {{"s", kReadWrite}}};
  EXPECT_EQ(harness("sort s by nosort get #"), "*1 1");
  EXPECT_EQ(harness("sort s get secret*"),
            "-ERR GET option of SORT denied due to insufficient ACL permissions.");
  harness.access = {.end_slot = kSlots / 2};
  EXPECT_EQ(harness("sort s by secret*"), "-ERR BY option of SORT denied in Cluster mode.");
}

// Redis sends two replies here, so it cannot be compared.
TEST(plain, set_with_get_and_a_malformed_digest_returns_only_the_error) {
  Harness harness;
  harness("set k v");
  EXPECT_EQ(harness("set k w get ifdne 1"), "-ERR must be exactly 16 hexadecimal characters");
}

TEST(plain, an_expired_key_is_missing_before_it_is_removed) {
  Harness harness;
  for (const char* line : {"set a 1 px 1500", "hset b f v", "sadd c m", "set d v", "pexpire b 1500",
                           "pexpire c 1500"}) {
    harness(line);
  }
  EXPECT_EQ(harness("ttl a"), ":2");
  harness.now = harness.now + Duration::millis(1'499);
  EXPECT_EQ(harness("pttl a"), ":1");
  harness.now = harness.now + Duration::millis(1);
  EXPECT_EQ(harness("keys *"), "*1 d");
  for (int draw = 0; draw < 10; ++draw) {
    EXPECT_EQ(harness("randomkey"), "d");
  }
  EXPECT_EQ(harness("incr a"), ":1");
  EXPECT_EQ(harness("ttl a"), ":-1");
  EXPECT_EQ(harness("sadd b m"), ":1");
  EXPECT_EQ(harness("flushall"), "+OK");
  EXPECT_EQ(harness("randomkey"), "_");
}

TEST(plain, an_argument_or_result_over_a_limit_is_refused) {
  Harness harness;
  const std::string too_long = "-ERR string exceeds maximum allowed size (proto-max-bulk-len)";
  EXPECT_EQ(harness("setrange k 9223372036854775807 x"), too_long);
  EXPECT_EQ(harness("setbit k 4294967295 1"), "-TOOLARGE a string has at most 8 MiB");
  EXPECT_EQ(harness("bitfield k set i64 67108801 1"), "-TOOLARGE a string has at most 8 MiB");
  EXPECT_EQ(harness("set k v exat 253402300799"), "+OK");
  EXPECT_TRUE(harness("expireat k 253402300800").starts_with("-TOOLARGE"));
  EXPECT_EQ(harness("pexpire k 9223372036854775807"),
            "-ERR invalid expire time in 'pexpire' command");
  EXPECT_EQ(harness("mset a 1  2"), "-ERR a key must not be empty");
  EXPECT_EQ(harness("msetex 2 a 1  2 ex 5"), "-ERR a key must not be empty");
  EXPECT_EQ(harness("setrange k 20000 x"), ":20001");
  EXPECT_TRUE(harness("lcs k k").starts_with("-ERR Insufficient memory"));
  EXPECT_TRUE(
      harness.run({"hset", "h", "a", "1", std::string(2 * limits::kRedisMemberBytesMax, 'f'), "v"})
          .starts_with("-TOOLARGE"));
  harness("sadd s m");
  EXPECT_TRUE(harness("srandmember s -9223372036854775807").starts_with("-TOOLARGE"));
}

TEST(plain, a_scan_finds_each_field_of_a_hash_that_changes) {
  Harness harness;
  harness.checks_invariants = false;
  for (int field = 0; field < 300; ++field) {
    harness("hset h kept" + std::to_string(field) + " v");
  }
  std::set<std::string> found;
  std::string cursor = "0";
  int pages = 0;
  do {
    std::istringstream parts(harness("hscan h " + cursor + " match kept*"));
    std::string word;
    parts >> word >> cursor >> word;
    for (std::string value; parts >> word >> value;) {
      EXPECT_TRUE(found.insert(word).second);
    }
    harness("hset h new" + std::to_string(++pages) + " v");
  } while (cursor != "0");
  EXPECT_EQ(found.size(), 300u);
  EXPECT_GE(pages, 30);
}

TEST(plain, a_scan_of_a_small_set_has_one_page_only_for_integers) {
  Harness harness;
  harness("sadd k 1 2 3");
  EXPECT_EQ(harness("sscan k 0 count 1"), "*2 0 *3 1 2 3");
  harness("sadd k a");
  EXPECT_FALSE(harness("sscan k 0 count 1").starts_with("*2 0 "));
}

TEST(plain, a_scan_of_few_members_has_one_page_unless_a_member_is_long) {
  // A hash of up to 4 KiB is stored without rows, so a scan returns it in one page.
  for (const auto& [fill, add, scan, bytes] :
       {std::tuple("zadd k 1 a 2 b 3 c", "zadd k 4 ", "zscan k 0 count 1", 65u),
        std::tuple("hset k a 1 b 2 c 3", "hset k d ", "hscan k 0 count 1", 4'096u)}) {
    Harness harness;
    harness(fill);
    harness(add + std::string(64, 'x'));
    EXPECT_TRUE(harness(scan).starts_with("*2 0 ")) << harness(scan);
    harness(add + std::string(bytes, 'x'));
    EXPECT_FALSE(harness(scan).starts_with("*2 0 ")) << harness(scan);
  }
}

}  // namespace
}  // namespace quorate::redis
