// SPDX-License-Identifier: Apache-2.0
// Tests of what happens to the element of an unacknowledged blocking pop when its key changes.
#include <gtest/gtest.h>

#include <functional>
#include <string>
#include <vector>

#include "base/limits.h"
#include "redis/harness_test.h"

namespace quorate::kv {
namespace {

// The parameter says whether the pop takes the last element, and so removes the key.
class UnackedPops : public ::testing::TestWithParam<bool> {
 protected:
  void pop(const std::string& key, const std::string& ttl_seconds = "") {
    redis_("rpush " + key + (GetParam() ? " job" : " job other"));
    if (!ttl_seconds.empty()) {
      redis_("expire " + key + " " + ttl_seconds);
    }
    redis_.pop_id = std::string(16, ++connection_);
    ASSERT_EQ(redis_("blpop " + key + " 0"), "*2 " + key + " job");
  }
  void apply(const Command& command) {
    std::string bytes;
    encode(command, bytes);
    redis_.apply(bytes);
  }
  // Lets the pops time out, and runs the background commands as the leader would.
  void time_out() {
    redis_.now = redis_.now + Duration::seconds(20);
    while (state().next_due() <= redis_.now) {
      redis_.apply(state().due_command(redis_.now));
    }
  }
  bool has_job(const std::string& key) { return redis_("lpos " + key + " job") != "_"; }
  const State& state() const { return redis_.leader.machine(); }

  redis::Harness redis_;
  char connection_ = 'A';
};

INSTANTIATE_TEST_SUITE_P(last_element, UnackedPops, ::testing::Bool());

TEST_P(UnackedPops, a_deleted_list_does_not_return) {
  const std::vector<std::function<void()>> deletions = {
      [&] { redis_("del list"); },
      [&] { redis_("unlink list"); },
      [&] { redis_("expire list -1"); },
      [&] { redis_("flushdb"); },
      [&] { redis_("flushall"); },
      [&] { redis_("eval redis.call('del',KEYS[1]) 1 list"); },
      [&] { redis_("sort missing store list"); },
      [&] { redis_("rpush source 1"), redis_("sort source store list"); },
      [&] { redis_("rpush source 1"), redis_("rename source list"); },
      [&] { redis_("rpush source 1"), redis_("copy source list replace"); },
      [&] { apply(Flush()); },
      [&] { apply(DeleteRange{.is_flush = true}); },
      [&] { apply(DeleteRange{.range = {"l", "m"}}); }};
  for (size_t number = 0; number < deletions.size(); ++number) {
    pop("list");
    deletions[number]();
    time_out();
    EXPECT_FALSE(has_job("list")) << "deletion " << number;
    redis_("flushall");
  }
}

TEST_P(UnackedPops, the_element_returns_if_other_keys_are_deleted_or_its_list_is_emptied) {
  pop("list");
  pop("zlist");
  redis_("del lis list2");
  redis_("lpop list");
  redis_("mset a 1 b 2");
  apply(DeleteRange{.limit = 1});
  apply(DeleteRange{.range = {"", "list"}});
  apply(DeleteRange{.range = {"list0", "zlist"}});
  redis_.db = 1;
  redis_("del list");
  redis_("flushdb");
  redis_.db = 0;
  time_out();
  EXPECT_EQ(redis_("lrange list 0 -1"), "*1 job");
  EXPECT_EQ(redis_("ttl list"), ":-1");
  EXPECT_TRUE(has_job("zlist"));
}

TEST_P(UnackedPops, an_evicted_list_does_not_return) {
  redis_("_set maxmemory-policy allkeys-lru");
  pop("list");
  redis_("rpush list new");
  apply(Evict{.keys = {"list"}});
  time_out();
  EXPECT_EQ(redis_("exists list"), ":0");
}

TEST_P(UnackedPops, an_expired_list_does_not_return) {
  pop("list", "5");
  time_out();
  EXPECT_EQ(state().table().size(), 0u);

  pop("list", "5");
  redis_.now = redis_.now + Duration::seconds(6);
  apply(AcknowledgePops{{redis_.pop_id}, true});  // before the leader has removed the key
  EXPECT_EQ(redis_("exists list"), ":0");
}

TEST_P(UnackedPops, the_element_of_an_expired_list_does_not_join_a_new_list) {
  pop("list", "4");
  redis_.now = redis_.now + Duration::seconds(5);
  redis_("rpush list new");
  time_out();
  EXPECT_EQ(redis_("lrange list 0 -1"), "*1 new");
}

TEST_P(UnackedPops, the_element_follows_its_list_to_another_name_or_database) {
  for (const std::string key : {"renamed", "moved", "deleted"}) {
    pop(key, "100");
    redis_("rpush " + key + " new");
  }
  redis_("rename renamed target");
  redis_("move moved 1");
  redis_("rename deleted trash");
  redis_("del trash");
  time_out();
  EXPECT_EQ(redis_("keys *"), "*1 target");
  EXPECT_TRUE(has_job("target"));
  redis_.db = 1;
  EXPECT_TRUE(has_job("moved"));
}

TEST_P(UnackedPops, a_list_returns_with_its_last_ttl) {
  const std::string longest_key(limits::kKeyBytesMax, 'k');
  pop(longest_key, "100");
  pop("changed", "100");
  pop("persisted", "100");
  for (const char* const command :
       {"rpush changed new", "expire changed 200", "lpop changed 9", "rpush persisted new",
        "persist persisted", "lpop persisted 9"}) {
    redis_(command);
  }
  std::string image;
  for (const auto source = redis_.leader.freeze(); source->next(1 << 20, image);) {
  }
  State copy;
  copy.restore_begin();
  ASSERT_TRUE(copy.restore_piece(image).ok() && copy.restore_end().ok());
  copy.check_invariants();
  time_out();
  EXPECT_TRUE(has_job(longest_key) && has_job("changed") && has_job("persisted"));
  EXPECT_EQ(redis_("ttl " + longest_key), ":80");
  EXPECT_EQ(redis_("ttl changed"), ":180");
  EXPECT_EQ(redis_("ttl persisted"), ":-1");
}

TEST_P(UnackedPops, the_next_pop_of_a_connection_frees_the_kept_ttl) {
  pop("first", "100");
  --connection_;
  pop("second", "100");
  apply(AcknowledgePops{{redis_.pop_id}});
  EXPECT_EQ(state().table().size(), GetParam() ? 0u : 2u);
}

TEST_P(UnackedPops, sorted_sets_follow_the_same_rules) {
  for (const std::string key : {"deleted", "kept"}) {
    redis_("zadd " + key + (GetParam() ? " 1 job" : " 1 job 2 other"));
    redis_("expire " + key + " 100");
    redis_.pop_id = std::string(16, ++connection_);
    redis_("bzpopmin " + key + " 0");
  }
  redis_("del deleted");
  time_out();
  EXPECT_EQ(redis_("exists deleted"), ":0");
  EXPECT_EQ(redis_("zscore kept job"), "1");
  EXPECT_EQ(redis_("ttl kept"), ":80");
}

// The replicas of an older release must reach the same state.
TEST_P(UnackedPops, below_format_level_5_a_deleted_list_returns_without_its_ttl) {
  redis_.level = 4;
  pop("list", "100");
  redis_("del list");
  time_out();
  EXPECT_EQ(redis_("ttl list"), ":-1");
}

}  // namespace
}  // namespace quorate::kv
