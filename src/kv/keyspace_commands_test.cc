// SPDX-License-Identifier: Apache-2.0
#include "kv/keyspace_commands.h"

#include <gtest/gtest.h>

#include "kv/parts_test.h"

namespace quorate::kv {
namespace {

class KvKeyspaceCommands : public KvParts {
 protected:
  template <class V>
  uint64_t steps_of(const V& command) {
    const Answer answer = commands.run(command, next());
    commands.check_invariants();
    return std::get<Settled>(answer).steps;
  }

  KeyspaceCommands commands{keys, log, rows, spaces, indexes};
};

TEST_F(KvKeyspaceCommands, quota_and_compression_have_revisions_of_their_own) {
  EXPECT_EQ(steps_of(SetKeyspace{.keyspace = kShop, .revision = 5, .keys_max = 9}), 1u);
  EXPECT_EQ(steps_of(SetKeyspace{.keyspace = kShop, .revision = 4, .keys_max = 1}), 0u);
  EXPECT_EQ(steps_of(SetCompression{.keyspace = kShop, .revision = 3, .above = 0}), 1u);
  EXPECT_EQ(spaces.record(kShop).keys_max, 9u);
  EXPECT_EQ(spaces.record(kShop).compress_above, 0u);
}

TEST_F(KvKeyspaceCommands, a_dropped_keyspace_goes_in_steps_and_leaves_its_record) {
  EXPECT_EQ(steps_of(CreateIndex{.keyspace = kShop, .index = "n", .path = "n"}), 1u);
  EXPECT_FALSE(commands.has_work());
  set("a", R"({"n":1})", second(200));
  EXPECT_EQ(steps_of(DropKeyspace{kShop}), 1u);
  EXPECT_EQ(refusal_of(commands.run(SetKeyspace{kShop, 1}, next())), Code::kNotFound);
  // The steps remove the key, the index definition, the index entry and the keyspace's record.
  for (int step = 0; step < 4; ++step) {
    EXPECT_TRUE(commands.has_work());
    EXPECT_EQ(steps_of(Cleanup{1}), 1u);
    keys.check_invariants();
  }
  EXPECT_FALSE(commands.has_work());
  EXPECT_EQ(table.size(), 1u);
  EXPECT_EQ(spaces.record(kShop).fate, SpaceRecord::Fate::kRemoved);
}

TEST_F(KvKeyspaceCommands, work_is_found_again_after_a_restore) {
  set("a", "1");
  ASSERT_TRUE(*indexes.create({.keyspace = kShop, .index = "n", .path = "n"}, true));
  commands.find_work();
  EXPECT_TRUE(commands.has_work());
  EXPECT_EQ(steps_of(Cleanup{10}), 1u);
  EXPECT_FALSE(commands.has_work());
}

}  // namespace
}  // namespace quorate::kv
