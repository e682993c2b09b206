// SPDX-License-Identifier: Apache-2.0
// Tests which cache lines each command of the key-value machine invalidates. A verb that is missing
// from the rule does not compile, but one with the wrong lines would let other nodes serve stale
// values.
#include "service/cache/kv_rule.h"

#include <gtest/gtest.h>

#include <algorithm>
#include <string>
#include <vector>

#include "kv/client/api.h"
#include "kv/machine/state.h"
#include "service/cache/caches.h"
#include "service/cache/cluster_test.h"

namespace quorate::service::cache {
namespace {

using coherence::LineId;
using coherence::TouchedLines;

constexpr kv::KeyspaceId kSpace(3);

// Returns which of the keys a to d the command touches, or "everything".
std::string touched_by(const kv::Command& command) {
  std::string bytes;
  kv::encode(command, bytes);
  TouchedLines touched;
  kv_caching_rule().add_touched(bytes, touched);
  if (touched.all_lines) {
    return "everything";
  }
  std::string keys;
  for (const std::string_view key : {"a", "b", "c", "d"}) {
    const LineId line = cache_line_of(kSpace, key);
    if (std::find(touched.lines.begin(), touched.lines.end(), line) != touched.lines.end()) {
      keys += key;
    }
  }
  return keys;
}

std::string touched_by(const kv::TranslatedRequest& request) {
  return touched_by(kv::Command(kv::RedisTranslator(request).batch()));
}

TEST(kv_invalidation, a_command_with_very_many_keys_invalidates_all_keys) {
  for (const size_t keys : {100'000u, 100'001u}) {
    std::vector<std::string_view> words(1 + keys, "a");
    words.front() = "DEL";
    std::string commands;
    redis::append_command(words, commands);
    EXPECT_EQ(touched_by(kv::RedisBatch{.keyspace = kSpace, .commands = commands}),
              keys == 100'000 ? "a" : "everything");
  }
}

TEST(kv_invalidation, a_command_invalidates_every_key_that_it_may_change) {
  const kv::Put put{.keyspace = kSpace, .key = "a", .value = "1"};
  EXPECT_EQ(touched_by(put), "a");
  EXPECT_EQ(touched_by(kv::Delete{.keyspace = kSpace, .key = "b"}), "b");
  EXPECT_EQ(touched_by(kv::Touch{.keyspace = kSpace, .key = "b"}), "b");
  EXPECT_EQ(touched_by(kv::Increment{.keyspace = kSpace, .key = "c"}), "c");
  EXPECT_EQ(touched_by(kv::Append{.keyspace = kSpace, .key = "c", .value = "1"}), "c");
  EXPECT_EQ(touched_by(kv::SetRange{.keyspace = kSpace, .key = "c", .value = "1"}), "c");
  std::string commands;
  redis::append_command(std::vector<std::string_view>{"GET", "b"}, commands);
  redis::append_command(std::vector<std::string_view>{"SUNIONSTORE", "a", "c"}, commands);
  EXPECT_EQ(touched_by(kv::RedisBatch{.keyspace = kSpace, .commands = commands}), "a");
  redis::append_command(std::vector<std::string_view>{"KV.MPUT", "1", "d", "b"}, commands);
  EXPECT_EQ(touched_by(kv::RedisBatch{.keyspace = kSpace, .commands = commands}), "ad");
  EXPECT_EQ(touched_by(kv::Evict{.keyspace = kSpace, .keys = {"d"}}), "d");
  EXPECT_EQ(touched_by(kv::PutMany{.keyspace = kSpace, .items = {{"a", "1"}, {"c", "2"}}}), "ac");
  EXPECT_EQ(touched_by(kv::DeleteMany{.keyspace = kSpace, .keys = {"a", "b"}}), "ab");
  EXPECT_EQ(touched_by(kv::TouchMany{.keyspace = kSpace, .keys = {"b", "c"}}), "bc");
  EXPECT_EQ(touched_by(kv::Txn{.keyspace = kSpace,
                               .compares = {{.key = "c"}},
                               .then = {put, kv::Get{.keyspace = kSpace, .key = "b"}},
                               .otherwise = {kv::Delete{.keyspace = kSpace, .key = "d"}}}),
            "ad");
  EXPECT_EQ(touched_by(kv::Fenced{.fence = {.lock = "l", .token = Token(1)}, .op = put}), "a");
}

TEST(kv_invalidation, a_command_with_unknown_keys_invalidates_all_keys) {
  EXPECT_EQ(touched_by(kv::DeleteRange{.keyspace = kSpace, .range = {"a", "b"}}), "everything");
  EXPECT_EQ(touched_by(kv::DropKeyspace{.keyspace = kSpace}), "everything");
  EXPECT_EQ(touched_by(kv::Cleanup{.limit = 1}), "everything");
}

TEST(kv_invalidation, a_get_is_cached_until_its_key_expires) {
  const auto machine = make_machine_adapter<kv::State>();
  const Stamp now = Stamp::from_millis(1'000);
  const auto apply = [&](const kv::Command& command) {
    std::string bytes;
    kv::encode(command, bytes);
    machine->apply(bytes, {now, Index(1)}, nullptr);
  };
  apply(kv::Put{.key = "a", .value = "1"});
  apply(kv::Put{
      .key = "b", .value = "1", .expiration = kv::Expiration::with_ttl(Duration::seconds(5))});
  const Stamp last = Stamp::from_micros(kv::Expiration::kUntilMicrosMax);
  apply(kv::Put{.key = "c", .value = "1", .expiration = kv::Expiration::until(last)});
  const auto left = [&](const kv::Query& query) -> int64_t {
    std::string bytes;
    kv::encode(query, bytes);
    const auto cacheable =
        kv_caching_rule().cacheable_response_of(*machine, bytes, now + Duration::seconds(1));
    return cacheable.has_value() ? cacheable->remaining_ttl.millis() : -1;
  };
  EXPECT_EQ(left(kv::Get{.key = "a"}), coherence::CacheableResponse::kForever.millis());
  EXPECT_EQ(left(kv::Get{.key = "b"}), 4'000);
  EXPECT_EQ(left(kv::Get{.key = "c"}), coherence::CacheableResponse::kForever.millis());
  EXPECT_EQ(left(kv::Get{.key = "none"}), coherence::CacheableResponse::kForever.millis());
  EXPECT_EQ(left(kv::Scan{}), -1);
}

TEST(reader, only_linearizable_key_reads_go_through_the_cache) {
  VolatileLeader cluster;
  cluster.durable.reads_here = false;
  Caches caches(cluster);
  caches.set_front(cluster);
  kv::Api& keys = caches.kv_api();
  const auto ignore = [](const auto&, const AnswerOrigin&) {};
  keys.write(kv::Put{.key = "a", .value = "1"}, {}, ignore);
  keys.get({.key = "a"}, {.mode = {Consistency::kEventual, {}}}, ignore);
  keys.scan({}, {}, ignore);
  EXPECT_TRUE(cluster.lines_read.empty());
  std::string value;
  keys.get({.key = "a"}, {}, [&](const Result<kv::GetResult>& found, const AnswerOrigin&) {
    value = found->item.value;
  });
  EXPECT_EQ(value, "1");
  EXPECT_EQ(cluster.lines_read, std::vector<LineId>{cache_line_of({}, "a")});
}

TEST(reader, answers_many_keys_in_their_order) {
  VolatileLeader cluster;
  Caches caches(cluster);
  caches.set_front(cluster);
  kv::Api& keys = caches.kv_api();
  keys.write(kv::Put{.key = "b", .value = "2"}, {}, [](const auto&, const AnswerOrigin&) {});
  std::string values;
  const kv::GetMany many{.keys = {"a", "b"}};
  keys.get_many(many, {}, [&](const Result<kv::GetManyResult>& items, const AnswerOrigin&) {
    ASSERT_TRUE(items.ok()) << items.status().to_string();
    for (const kv::Item& item : items->items) {
      values += item.found() ? std::string(item.value) : "-";
    }
  });
  EXPECT_EQ(values, "-2");
  EXPECT_EQ(cluster.lines_read.size(), 2u);
}

}  // namespace
}  // namespace quorate::service::cache
