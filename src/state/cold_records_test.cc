// SPDX-License-Identifier: Apache-2.0
// Tests of a table whose records move to disk. It is compared with a table that keeps them.
#include "state/cold_records.h"

#include <gtest/gtest.h>

#include <memory>
#include <string>

#include "base/prng.h"
#include "state/string_disk_test.h"
#include "state/table.h"
#include "testing/seed.h"

namespace quorate::state {
namespace {

// Spills every record, except under a key that begins with 'k'.
class KeepsSomeKeys final : public SpillPolicy {
  [[nodiscard]] bool is_spillable(std::string_view, std::string_view) const override {
    return true;
  }
  [[nodiscard]] Decision decide(std::string_view key, std::string_view) const override {
    return key.starts_with('k') ? Decision::kKeep : Decision::kSpill;
  }
  [[nodiscard]] size_t head_bytes(std::string_view, std::string_view) const override { return 2; }
};

class ColdRecordsTest : public ::testing::Test {
 protected:
  ColdRecordsTest() { table.enable_spilling(disk, policy); }

  void fill(int count) {
    for (int number = 0; number < count; ++number) {
      table.put("a" + std::to_string(number), std::string(5'000, static_cast<char>(number)));
    }
  }
  void spill_all() {
    while (!table.spill(UINT32_MAX)) {
    }
    disk.work();
  }
  [[nodiscard]] uint64_t reads() { return disk.table_budget().blocks.reads; }

  EagerStringDisk disk;
  KeepsSomeKeys policy;
  Table table{'r'};
};

// Makes a change that depends only on `seed` and on the table's content.
void change_randomly(Table& table, uint64_t seed) {
  Prng prng(seed);
  const std::string key = "akr"[prng.below(3)] + std::to_string(prng.below(30));
  const std::string record(prng.below(prng.bernoulli(1, 20) ? 20'000 : 600),
                           static_cast<char>(seed));
  Table::LookupHint hint = table.locate(key);
  const uint64_t choice = prng.below(4);
  if (choice == 0) {
    (void)table.erase(key);
  } else if (choice == 1 && hint.found()) {
    const size_t offset = prng.below(table.record_bytes(hint) + 10);
    table.patch(hint, {offset, "patch", offset + 5 + prng.below(300)});
  } else if (choice == 2 && key.front() != 'r') {
    table.put_buffered(hint, {record, {}});
    table.put_buffered(table.locate(key), {record, "!"});
  } else {
    table.put(hint, {record, {}});
  }
}

void roll_back(Table& table, UndoJournal& journal) {
  table.set_journal(nullptr);
  for (; journal.size() > 0; journal.remove_last()) {
    const UndoJournal::UndoRecord undo = journal.last();
    Table::LookupHint hint = table.locate(undo.key);
    if (undo.stub.has_value()) {
      table.put_stub(hint, *undo.stub);
    } else if (undo.patch.has_value()) {
      table.patch(hint, *undo.patch);
    } else if (undo.record.has_value()) {
      table.put(hint, {*undo.record, {}});
    } else {
      table.erase(hint);
    }
  }
}

// Changes and erases a few records, and rolls that back.
void change_and_roll_back(Table& table, Prng& prng) {
  UndoJournal journal;
  table.set_journal(&journal);
  for (int change = 0; change < 10; ++change) {
    const std::string key = "akr"[prng.below(3)] + std::to_string(prng.below(30));
    if (Table::LookupHint hint = table.locate(key); hint.found() && prng.bernoulli(1, 2)) {
      table.patch(hint, {0, "patch", table.record_bytes(hint) + 5});
    } else if (prng.bernoulli(1, 2)) {
      (void)table.erase(key);
    } else if (key.front() == 'r') {
      table.put(key, "other");
    } else {
      table.put_buffered(table.locate(key), {"other", {}});
      table.put_buffered(table.locate(key), {"other", "!"});
    }
  }
  roll_back(table, journal);
}

std::string rest_of_snapshot(SnapshotSource& source) {
  std::string image;
  while (source.next(4'096, image)) {
  }
  return image;
}

TEST_F(ColdRecordsTest, random_changes_give_the_digest_and_the_snapshots_of_a_table_in_memory) {
  Prng prng(testing::seed(1));
  Table hot('r');
  table.track_use();
  disk.table_budget().reload_bytes_max = UINT64_MAX;
  disk.table_budget().bytes_max = 0;  // each patched record displaces the one before
  std::unique_ptr<SnapshotSource> source;
  std::string image;
  std::string expected_image;
  for (int step = 0; step < 20'000; ++step) {
    const uint64_t seed = prng.next();
    change_randomly(table, seed);
    change_randomly(hot, seed);
    if (prng.bernoulli(1, 10)) {
      change_and_roll_back(table, prng);
      table.reload(prng.below(2'000));
    }
    ASSERT_EQ(table.digest(), hot.digest());
    ASSERT_EQ(table.bytes(), hot.bytes());
    if (prng.bernoulli(1, 4)) {
      table.collect_cold_garbage();
      (void)table.spill(prng.below(10'000));
      disk.is_full = prng.bernoulli(1, 50);
      disk.table_budget().blocks.retry_bytes = 0;
      disk.work();
    }
    if (source == nullptr) {
      table.check_invariants();
      image.clear();
      expected_image = rest_of_snapshot(*hot.freeze());
      source = table.freeze();
    } else if (prng.bernoulli(1, 200)) {
      source.reset();
    } else if (!source->next(1 + prng.below(500), image)) {
      ASSERT_TRUE(image == expected_image);
      source.reset();
    }
  }
  source.reset();
  EXPECT_GT(reads(), 1'000u);
  while (table.size() > 0) {
    (void)table.erase(std::string(table.first().key()));
  }
  disk.work();
  table.collect_cold_garbage();
  disk.work();
  EXPECT_EQ(disk.bytes(), 0u) << "no snapshot has kept a reference to a record";
}

TEST_F(ColdRecordsTest, sizes_heads_and_erasures_need_no_read_even_during_a_snapshot) {
  fill(100);
  const size_t memory_before = table.used_bytes();
  const std::string expected_image = rest_of_snapshot(*table.freeze());
  spill_all();
  EXPECT_LT(table.used_bytes(), memory_before / 5);
  const std::unique_ptr<SnapshotSource> source = table.freeze();
  EXPECT_EQ(table.head(table.locate("a7")).bytes, "\7\7");
  EXPECT_EQ(table.record_bytes(table.locate("a7")), 5'000u);
  for (int number = 0; number < 100; ++number) {
    EXPECT_TRUE(table.erase("a" + std::to_string(number)));
  }
  table.collect_cold_garbage();
  disk.work();
  EXPECT_EQ(reads(), 0u);
  EXPECT_TRUE(rest_of_snapshot(*source) == expected_image);
}

TEST_F(ColdRecordsTest, a_piece_of_a_snapshot_ends_after_a_few_blocking_reads) {
  fill(100);
  spill_all();
  std::string image;
  EXPECT_TRUE(table.freeze()->next(1'000'000, image));
  EXPECT_EQ(disk.table_budget().blocks.blocking_reads, 16u);
}

TEST_F(ColdRecordsTest, the_oldest_records_leave_first_and_kept_ones_are_counted) {
  table.put("kept", std::string(5'000, 'k'));
  fill(100);
  EXPECT_FALSE(table.spill(10 * 5'000));
  EXPECT_NE(table.head(table.locate("a9")).cold_bytes, 0u);
  EXPECT_EQ(table.head(table.locate("a10")).cold_bytes, 0u);
  spill_all();
  EXPECT_EQ(table.spill_stats().kept_bytes, 5'000u);
  EXPECT_EQ(table.spill_stats().spillable_bytes, 5'000u);
}

TEST_F(ColdRecordsTest, the_journal_neither_reads_nor_copies_cold_records) {
  fill(100);
  spill_all();
  const uint64_t digest = table.digest();
  UndoJournal journal;
  table.set_journal(&journal);
  for (int number = 0; number < 100; ++number) {
    EXPECT_TRUE(table.erase("a" + std::to_string(number)));
  }
  disk.work();
  roll_back(table, journal);
  EXPECT_EQ(reads(), 0u);
  EXPECT_EQ(table.spill_stats().spillable_bytes, 0u);
  table.collect_cold_garbage();
  disk.work();
  EXPECT_EQ(table.digest(), digest);
  table.check_invariants();
}

TEST_F(ColdRecordsTest, a_record_that_is_read_returns_to_memory_if_there_is_room) {
  const auto is_cold = [&](std::string_view key) {
    return table.head(table.locate(key)).cold_bytes != 0;
  };
  fill(10);
  spill_all();
  (void)table.find("a1");
  EXPECT_FALSE(table.wants_reload());
  disk.table_budget().reload_bytes_max = 6'000;
  (void)rest_of_snapshot(*table.freeze());
  EXPECT_FALSE(table.wants_reload()) << "a snapshot is not a use";
  (void)table.find("a1");
  (void)table.find("a2");
  table.reload(UINT64_MAX);
  EXPECT_FALSE(is_cold("a1"));
  EXPECT_TRUE(is_cold("a2"));
  EXPECT_FALSE(table.wants_reload());
}

TEST_F(ColdRecordsTest, a_record_in_frequent_use_stays_until_its_use_is_no_longer_recent) {
  const auto spill_idle = [&] {
    while (!table.spill(UINT32_MAX, Table::SpillScope::kIdle)) {
    }
    return table.spill_stats().spillable_bytes;
  };
  table.track_use();
  fill(10);
  for (const std::string_view key : {"a1", "a2", "a2"}) {
    (void)table.find(key);
  }
  ++disk.table_budget().epoch;
  (void)table.find("a1");
  EXPECT_EQ(spill_idle(), 5'000u);
  EXPECT_EQ(table.head(table.locate("a1")).cold_bytes, 0u);
  disk.table_budget().epoch += UseTracker::kRecentEpochs + 1;
  EXPECT_EQ(spill_idle(), 0u);
}

TEST_F(ColdRecordsTest, a_large_record_is_read_once_until_the_garbage_is_collected) {
  table.put("a", std::string(100'000, 'a'));
  table.put("b", std::string(100'000, 'b'));
  fill(2);
  spill_all();
  for (int round = 0; round < 10; ++round) {
    EXPECT_EQ(table.find("a")->back(), 'a');
    EXPECT_EQ(table.find("b")->back(), 'b');
  }
  EXPECT_EQ(reads(), 2u);
  table.collect_cold_garbage();
  (void)table.find("a");
  EXPECT_EQ(reads(), 3u);
}

TEST_F(ColdRecordsTest, the_allocated_size_is_that_of_the_files) {
  fill(100);
  spill_all();
  for (int number = 0; number <= 100; number += 10) {
    table.collect_cold_garbage();
    disk.work();
    EXPECT_EQ(disk.table_budget().blocks.allocated_bytes, disk.bytes());
    (void)table.erase("a" + std::to_string(number));
  }
  table.clear();
  EXPECT_EQ(disk.table_budget().blocks.allocated_bytes, 0u);
}

TEST_F(ColdRecordsTest, a_damaged_record_ends_the_process) {
  fill(10);
  spill_all();
  disk.pages.begin()->second[10] ^= 1;
  EXPECT_DEATH((void)table.find("a0"), "spill file is corrupted");
}

}  // namespace
}  // namespace quorate::state
