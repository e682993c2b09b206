// SPDX-License-Identifier: Apache-2.0
// Tests of fences in the Redis databases of one keyspace. testdata/fenced.txt has the basic rules.
#include <gtest/gtest.h>

#include <string>
#include <vector>

#include "redis/harness_test.h"

namespace quorate::kv {
namespace {

class KvFences : public ::testing::Test {
 protected:
  // Each kind of write that can have a fence, in several databases.
  static std::vector<Fenced::Op> writes() {
    std::vector<Fenced::Op> all;
    for (const redis::DbIndex db : {0, 1, 15}) {
      const KeyspaceId database = keyspace_of({}, db);
      all.emplace_back(Put{database, "key", "value"});
      all.emplace_back(PutMany{.keyspace = database, .items = {{.key = "key", .value = "value"}}});
      all.emplace_back(DeleteRange{database});
      all.emplace_back(RedisBatch{.db = db, .commands = "\3\3set\1k\1v"});
    }
    return all;
  }
  bool succeeds(const Command& command) {
    std::string bytes;
    encode(command, bytes);
    return code_of(harness_.apply(bytes)) == Code::kOk;
  }
  bool may_write(const Fenced::Op& op, uint64_t token) {
    return succeeds(Fenced{{{}, "lock", Token(token)}, op});
  }

  redis::Harness harness_;
};

TEST_F(KvFences, a_write_of_a_later_holder_stops_every_write_of_a_former_holder) {
  uint64_t token = 1;
  for (const uint8_t level : {4, 5}) {
    for (const Fenced::Op& later : writes()) {
      harness_.level = level;  // a fence that an older release has recorded holds too
      ASSERT_TRUE(may_write(later, ++token));
      harness_.level = 5;
      for (const Fenced::Op& former : writes()) {
        EXPECT_FALSE(may_write(former, token - 1)) << "token " << token;
      }
    }
  }
}

TEST_F(KvFences, a_reset_covers_all_databases) {
  harness_.level = 4;
  for (const Fenced::Op& write : writes()) {
    ASSERT_TRUE(may_write(write, 9));
  }
  harness_.level = 5;
  ASSERT_TRUE(succeeds(ResetFence{keyspace_of({}, 1), "lock"}));
  for (const Fenced::Op& write : writes()) {
    EXPECT_TRUE(may_write(write, 1));
  }
}

// The replicas of an older release must reach the same state.
TEST_F(KvFences, below_format_level_5_a_put_records_its_fence_in_its_own_database) {
  harness_.level = 4;
  ASSERT_TRUE(may_write(Put{keyspace_of({}, 1), "key", "value"}, 2));
  EXPECT_TRUE(may_write(Put{{}, "key", "value"}, 1));
}

}  // namespace
}  // namespace quorate::kv
