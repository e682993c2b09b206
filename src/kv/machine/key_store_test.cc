// SPDX-License-Identifier: Apache-2.0
#include "kv/machine/key_store.h"

#include <gtest/gtest.h>

#include <algorithm>
#include <map>
#include <string>

#include "base/prng.h"
#include "kv/machine/component_test.h"

namespace quorate::kv {
namespace {

using KeyStoreTest = KvComponentTest;

TEST_F(KeyStoreTest, a_write_to_an_expired_key_records_the_expiry_as_a_separate_change) {
  set("a", "old", second(101));
  context.at = second(101);
  EXPECT_EQ(value_of("a"), "(none)");
  set("a", "new");
  const Item item = keys.read(kShop, "a", context.at).item;
  EXPECT_EQ(item.created, Revision(3));
  EXPECT_EQ(item.version, 1u);
  EXPECT_EQ(keys.next_expiry(), Stamp::never());
}

TEST_F(KeyStoreTest, a_compressed_value_counts_with_its_original_size_and_survives_a_touch) {
  keyspaces.put(kShop, {.compress_revision = 1, .compress_above = 1'000});
  const std::string value(5'000, 'x');
  set("a", value);
  KeyHandle handle(kShop, "a");
  keys.find(handle, next().at);
  EXPECT_TRUE(handle.is_compressed);
  keys.touch(handle, second(200));
  EXPECT_EQ(value_of("a"), value);
  EXPECT_EQ(keyspaces.usage(kShop).bytes, 5'001u);
  EXPECT_EQ(keys.next_expiry(), second(200));
}

TEST_F(KeyStoreTest, expired_keys_make_room_in_a_keyspace_with_a_quota) {
  keyspaces.put(kShop, {.keys_max = 1});
  set("a", "1", second(101));
  KeyHandle handle(kShop, "b");
  keys.find(handle, context.at);
  EXPECT_EQ(keys.check_write(handle, "2", context.at).code(), Code::kQuotaExceeded);
  keys.find(handle, second(101));
  EXPECT_TRUE(keys.check_write(handle, "2", second(101)).ok());
}

TEST_F(KeyStoreTest, records_expire_in_the_order_of_their_times) {
  const TableKey bucket(kShop, RecordKind::kBucket, "b");
  set("a", "1", second(300));
  keys.put_expiring_record(table.locate(bucket.view()), encode_bucket({second(200), {}}),
                           Stamp::never(), second(200));
  keys.expire_earliest();
  EXPECT_EQ(value_of("a"), "1");
  EXPECT_EQ(sequencer.revision(), Revision(1)) << "a bucket is no key";
  keys.expire_earliest();
  EXPECT_EQ(table.size(), 0u);
}

TEST_F(KeyStoreTest, extending_a_ttl_rarely_moves_the_key_in_the_queue_and_needs_no_memory) {
  set("a", "1", context.at + Duration::seconds(3'600));
  const uint64_t bytes = table.bytes();
  int moves = 0;
  for (int use = 0; use < 100; ++use) {
    const Stamp queued_at = keys.next_expiry();
    context.at = context.at + Duration::seconds(1);
    set("a", "1", context.at + Duration::seconds(3'600));
    moves += keys.next_expiry() != queued_at;
  }
  EXPECT_LE(moves, 2);
  EXPECT_EQ(table.bytes(), bytes);
  EXPECT_FALSE(keys.expire_earliest());
  EXPECT_EQ(keys.next_expiry(), second(3'800));
  EXPECT_EQ(sequencer.revision(), Revision(101)) << "requeuing is no change of the key";
}

TEST_F(KeyStoreTest, keys_with_extended_ttls_expire_on_time_and_in_order) {
  Prng prng(1);
  std::map<std::string, Stamp> model;
  const auto earliest = [&model] {
    return std::ranges::min_element(model, {}, [](const auto& key) { return key.second; });
  };
  int requeued = 0;
  for (int step = 0; step < 20'000; ++step) {
    const std::string name = std::to_string(prng.below(100));
    model[name] = context.at + Duration::seconds(100 + static_cast<int64_t>(prng.below(10)));
    set(name, std::string(prng.below(2) * kInPlaceBytesMin, 'v'), model[name]);
    context.at = context.at + Duration::seconds(step % 50 == 0 ? 30 : 0);
    while (keys.next_expiry() <= context.at) {
      const std::string first(parts_of(keys.expiry_queue().first_item()).name);
      if (!keys.expire_earliest()) {
        ++requeued;
        continue;
      }
      ASSERT_EQ(first, earliest()->first);
      ASSERT_LE(model.extract(first).mapped(), context.at);
    }
    ASSERT_GT(earliest()->second, context.at);
    ASSERT_EQ(table.size(), model.size());
  }
  EXPECT_GT(requeued, 100);
}

TEST_F(KeyStoreTest, the_commands_of_a_log_entry_share_one_work_limit) {
  const std::string value(limits::kValueBytesMax, 'x');
  next();
  while (keys.begin_command(context)) {
    KeyHandle handle(kShop, "a");
    keys.find(handle, context.at);
    keys.write(handle, value, Stamp::never());
  }
  EXPECT_GE(keys.work(), limits::kKvEntryWorkBytesMax);
  next();
  EXPECT_EQ(keys.work(), 0u);
}

}  // namespace
}  // namespace quorate::kv
