// SPDX-License-Identifier: Apache-2.0
#include "kv/machine/redis_executor.h"

#include <gtest/gtest.h>

#include <string>
#include <vector>

#include "kv/machine/component_test.h"
#include "redis/messages.h"

namespace quorate::kv {
namespace {

class RedisExecutorTest : public KvComponentTest {
 protected:
  static std::string encoded_words(const std::vector<std::string_view>& words) {
    std::string bytes;
    redis::append_command(words, bytes);
    return bytes;
  }
  std::string reply_to(const std::vector<std::string_view>& words, kv::RedisBatch batch = {}) {
    const std::string commands = encoded_words(words);
    batch.keyspace = kShop;
    batch.commands = commands;
    return std::string(std::get<RedisBatchResult>(part.run(batch, next())).replies);
  }
  // Runs the command that the leader would propose.
  template <class V>
  void run_due() {
    class Silent final : public HeartbeatView {
      [[nodiscard]] Duration silence_of(ServiceId, std::string_view) const override { return {}; }
    };
    ASSERT_LE(part.next_due(), context.at);
    const std::string bytes = part.next_background_command(context.at, Silent(), 100).command;
    EXPECT_EQ(refusal_of(part.run(std::get<V>(*decode_command(bytes)), next())), Code::kOk);
  }

  RedisExecutor part{keys, sequencer, rows, undo, {}};
};

TEST_F(RedisExecutorTest, a_read_only_pipeline_stops_at_the_first_write) {
  set("a", "1");
  const std::string commands = encoded_words({"GET", "a"}) + encoded_words({"DEL", "a"});
  const auto ran = std::get<RedisBatchResult>(
      part.run_query({.keyspace = kShop, .commands = commands}, context.at));
  EXPECT_EQ(ran.replies, "$1\r\n1\r\n");
  EXPECT_EQ(ran.outcome, RedisBatchResult::Outcome::kNeedsWrite);
  EXPECT_EQ(value_of("a"), "1");
}

TEST_F(RedisExecutorTest, a_popped_element_is_put_back_unless_the_pop_is_acknowledged) {
  EXPECT_EQ(reply_to({"RPUSH", "l", "x"}), ":1\r\n");
  reply_to({"BLPOP", "l", "0"}, {.kind = kv::RedisBatch::Kind::kBlocking, .pop_id = "connection"});
  EXPECT_EQ(reply_to({"LLEN", "l"}), ":0\r\n");
  context.at = part.next_due();
  run_due<AcknowledgePops>();
  EXPECT_EQ(reply_to({"LLEN", "l"}), ":1\r\n");
  EXPECT_EQ(part.next_due(), Stamp::never());
}

TEST_F(RedisExecutorTest, the_leader_evicts_down_to_the_quota) {
  const std::string setting = redis::meta_rows_prefix(kShop.value()) +
                              static_cast<char>(redis::MetaRowKind::kSettings) +
                              std::string(redis::kEvictionPolicySetting);
  rows.put(table.locate(setting), "allkeys-random");
  keyspaces.put(kShop, {.keys_max = 2});
  for (const std::string_view key : {"a", "b", "c", "d"}) {
    EXPECT_EQ(reply_to({"SET", key, "1"}), "+OK\r\n");
  }
  run_due<Evict>();
  EXPECT_EQ(keyspaces.usage(kShop).keys, 2u);
  EXPECT_EQ(part.next_due(), Stamp::never());
}

}  // namespace
}  // namespace quorate::kv
