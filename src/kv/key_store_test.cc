// SPDX-License-Identifier: Apache-2.0
#include "kv/key_store.h"

#include <gtest/gtest.h>

#include <string>

#include "kv/parts_test.h"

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
  spaces.put(kShop, {.compress_revision = 1, .compress_above = 1'000});
  const std::string value(5'000, 'x');
  set("a", value);
  KeyHandle handle(kShop, "a");
  keys.find(handle, next().at);
  EXPECT_TRUE(handle.is_packed);
  keys.touch(handle, second(200));
  EXPECT_EQ(value_of("a"), value);
  EXPECT_EQ(spaces.usage(kShop).bytes, 5'001u);
  EXPECT_EQ(keys.next_expiry(), second(200));
}

TEST_F(KeyStoreTest, expired_keys_make_room_in_a_keyspace_with_a_quota) {
  spaces.put(kShop, {.keys_max = 1});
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
  keys.put_expiring(table.locate(bucket.view()), encode_bucket({second(200), {}}), Stamp::never(),
                    second(200));
  keys.expire_first();
  EXPECT_EQ(value_of("a"), "1");
  EXPECT_EQ(log.revision(), Revision(1)) << "a bucket is no key";
  keys.expire_first();
  EXPECT_EQ(table.size(), 0u);
}

TEST_F(KeyStoreTest, the_commands_of_a_log_entry_share_one_work_limit) {
  const std::string value(limits::kValueBytesMax, 'x');
  next();
  while (keys.begin(context)) {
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
