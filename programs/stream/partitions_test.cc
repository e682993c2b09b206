// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/operators/keyed_record_store.h"

#include <gtest/gtest.h>

#include <algorithm>
#include <map>
#include <random>

namespace quorate::stream {
namespace {

using RecordLists = std::map<uint64_t, std::vector<std::string>>;

std::string as_records(const std::vector<std::string>& list) {
  std::string records;
  for (const std::string& record : list) {
    Writer(records).bytes(record);
  }
  return records;
}

void expect_records(const KeyedRecordStore& partitions, const RecordLists& lists) {
  size_t count = 0;
  for (const auto& [hash, list] : lists) {
    EXPECT_EQ(partitions.find(hash), as_records(list)) << hash;
    count += list.empty() ? 0 : 1;
  }
  EXPECT_EQ(partitions.all().size(), count);
}

TEST(Partitions, snapshots_taken_during_random_edits_restore_the_same_records_in_order) {
  std::mt19937 random(1);
  KeyedRecordStore partitions;
  RecordLists lists;
  std::vector<std::string> pieces;
  for (kernel::Time time = 0; time < 2000; ++time) {
    const uint64_t hash = random() % 4 * 1024 + random() % 3 - 1;  // the hashes collide
    const std::string record(random() % 4, 'x');
    std::vector<std::string>& list = lists[hash];
    const auto found = std::find(list.begin(), list.end(), record);
    if (const auto kind = random() % 20; kind < 2) {
      list.assign(kind, record);
      partitions.replace(hash, as_records(list), time);
    } else if (kind < 11 && found != list.end()) {
      list.erase(found);
      EXPECT_TRUE(partitions.remove(hash, as_records({record}), time));
    } else {
      list.push_back(record);
      partitions.append(hash, as_records({record}), time);
    }
    if (random() % 10 > 0) {
      continue;
    }
    const auto scope =
        random() % 20 == 0 ? kernel::SnapshotScope::kAll : kernel::SnapshotScope::kChanges;
    pieces.push_back(*partitions.snapshot(scope)());
    KeyedRecordStore copy;
    ASSERT_TRUE(copy.import({pieces.begin(), pieces.end()}).ok());
    expect_records(partitions, lists);
    expect_records(copy, lists);
    EXPECT_EQ(copy.find_idle_keys(time - 5, time).size(),
              partitions.find_idle_keys(time - 5, time).size());
  }
}

TEST(Partitions, lazily_removed_records_are_absent_from_full_and_incremental_snapshots) {
  KeyedRecordStore partitions;
  partitions.append(1, as_records({"a", "b", "a"}), 0);
  const std::string first = *partitions.snapshot(kernel::SnapshotScope::kAll)();
  EXPECT_TRUE(partitions.remove_lazily(1, as_records({"a"}), 0));
  partitions.append(1, as_records({"c"}), 0);
  EXPECT_TRUE(partitions.remove_lazily(1, as_records({"c"}), 0));
  for (const auto scope : {kernel::SnapshotScope::kChanges, kernel::SnapshotScope::kAll}) {
    const std::string piece = *partitions.snapshot(scope)();
    KeyedRecordStore copy;
    ASSERT_TRUE(copy.import({first, piece}).ok());
    expect_records(copy, {{1, {"b", "a"}}});
  }
  EXPECT_TRUE(partitions.remove(1, "", 0));
  expect_records(partitions, {{1, {"b", "a"}}});
  EXPECT_FALSE(partitions.remove_lazily(1, as_records({"a", "a"}), 0));
}

TEST(Partitions, a_damaged_snapshot_is_refused) {
  KeyedRecordStore partitions;
  partitions.append(1, as_records({"one", "two"}), 0);
  const std::string piece = *partitions.snapshot(kernel::SnapshotScope::kAll)();
  for (size_t size = 2; size < piece.size(); ++size) {
    EXPECT_FALSE(KeyedRecordStore().import({std::string_view(piece).substr(0, size)}).ok()) << size;
  }
  EXPECT_FALSE(partitions.remove(1, as_records({"three"}), 0));
}

}  // namespace
}  // namespace quorate::stream
