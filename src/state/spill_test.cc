// SPDX-License-Identifier: Apache-2.0
// Tests of SpillStore on in-memory files, compared with a map of its items.
#include "state/spill.h"

#include <gtest/gtest.h>

#include <algorithm>
#include <map>
#include <string>
#include <utility>
#include <vector>

#include "base/prng.h"
#include "state/string_disk_test.h"
#include "testing/seed.h"

namespace quorate::state {
namespace {

std::string text_of(uint64_t number, size_t size) {
  std::string text = std::to_string(number) + ":";
  text.resize(std::max(text.size(), size), static_cast<char>('a' + number % 26));
  return text;
}

// Adds items, and keeps their expected contents.
struct Filled {
  explicit Filled(SpillStore& to) : spill(to) {}
  SpillHandle put(size_t size, SpillStore::SpillTiming timing = SpillStore::SpillTiming::kNow) {
    const std::string text = text_of(items.size(), size);
    const SpillHandle item = spill.assign_address(text, end);
    EXPECT_TRUE(spill.is_valid_address(item, end));
    spill.put(item, text, timing);
    items.emplace_back(item, text);
    return item;
  }
  void check() const {
    for (const auto& [item, text] : items) {
      ASSERT_EQ(spill.read(item), text);
      std::string copy = "x";
      ASSERT_TRUE(spill.read_into(item, copy));
      ASSERT_EQ(copy, "x" + text);
    }
    spill.end_reads();
    spill.check_invariants();
  }

  SpillStore& spill;
  uint64_t end = 0;
  std::vector<std::pair<SpillHandle, std::string>> items;
};

TEST(spill, without_a_disk_everything_is_in_memory) {
  SpillStore spill;
  Filled filled(spill);
  for (int item = 0; item < 400; ++item) {
    (void)filled.put(1'000);
  }
  filled.check();
  EXPECT_GE(spill.memory_bytes(), 400'000u);
  EXPECT_EQ(spill.file_bytes(), 0u);
}

TEST(spill, memory_stays_within_its_bound_and_all_items_can_be_read) {
  constexpr uint64_t kMemory = 512 * 1024;
  StringDisk disk(kMemory);
  SpillStore spill;
  spill.attach_disk(disk);
  Filled filled(spill);
  for (int item = 0; item < 4'000; ++item) {
    (void)filled.put(item % 500 == 0 ? 3 * SpillStore::kBlockBytes + 7 : 1'000);
    disk.work();
    ASSERT_LE(disk.budget().bytes, kMemory + 4 * SpillStore::kBlockBytes);
  }
  filled.check();
  EXPECT_GT(spill.file_bytes(), 3'000'000u);
  for (const auto& [item, text] : filled.items) {
    spill.remove(item);
  }
  EXPECT_EQ(disk.budget().bytes, 0u);
  EXPECT_EQ(disk.bytes(), 0u) << "the room goes back to the disk";
}

// Memory that is missing from `writing_bytes` would look like data that still has to be spilled.
TEST(spill, a_block_takes_at_most_its_size_and_counts_in_full_while_it_is_written) {
  for (size_t size = 50; size < 3 * SpillStore::kBlockBytes; size += size / 8) {
    SCOPED_TRACE(size);
    StringDisk disk(0);
    SpillStore spill;
    spill.attach_disk(disk);
    Filled filled(spill);
    SpillHandle newest = filled.put(size);
    while (disk.budget().writing_bytes == 0) {
      newest = filled.put(size);
    }
    spill.remove(newest);
    EXPECT_EQ(disk.budget().bytes, disk.budget().writing_bytes);
    EXPECT_LE(disk.budget().bytes, std::max(size + SpillArea::kPageBytes, SpillStore::kBlockBytes));
  }
}

// The items resemble a queue in which one message in a hundred is dead or has a long delay.
TEST(spill, the_space_of_removed_items_is_reclaimed_although_their_neighbours_stay) {
  StringDisk disk(0);
  SpillStore spill;
  spill.attach_disk(disk);
  Filled filled(spill);
  for (int item = 0; item < 5'000; ++item) {
    (void)filled.put(1'000);
    disk.work();
  }
  std::vector<std::pair<SpillHandle, std::string>> staying;
  for (size_t item = 0; item < filled.items.size(); ++item) {
    if (item % 100 == 0) {
      staying.push_back(filled.items[item]);
    } else {
      spill.remove(filled.items[item].first);
    }
  }
  filled.items = staying;
  disk.work();
  filled.check();
  EXPECT_LE(disk.bytes(), staying.size() * 2 * SpillArea::kPageBytes);
}

// Each block has one small item that stays, between two large ones. They are removed before the
// block is written, during the write, or after it, and perhaps while a snapshot is in progress.
TEST(spill, a_small_item_keeps_only_its_own_pages_whenever_its_neighbours_are_removed) {
  enum class RemovalTime : uint8_t { kBeforeWrite, kDuringWrite, kAfterWrite };
  constexpr size_t kBlocks = 10;
  for (const RemovalTime time :
       {RemovalTime::kBeforeWrite, RemovalTime::kDuringWrite, RemovalTime::kAfterWrite}) {
    for (const bool is_pinned : {false, true}) {
      StringDisk disk(0);
      SpillStore spill;
      spill.attach_disk(disk);
      Filled filled(spill);
      const auto remove_large_items_of = [&](size_t block) {
        spill.remove(filled.items[3 * block].first);
        spill.remove(filled.items[3 * block + 2].first);
      };
      if (is_pinned) {
        spill.pin();
      }
      for (size_t block = 0; block < kBlocks; ++block) {
        for (const size_t size : {62'000, 100, 62'000}) {
          (void)filled.put(size);
        }
        if (time == RemovalTime::kAfterWrite) {
          disk.work();
        }
        if (time == RemovalTime::kBeforeWrite) {
          remove_large_items_of(block);
        } else if (block > 0) {
          remove_large_items_of(block - 1);
        }
        disk.work();
      }
      if (is_pinned) {
        disk.work();
        filled.check();
        spill.unpin();
      }
      disk.work();
      std::erase_if(filled.items, [](const auto& item) { return item.first.bytes > 100; });
      filled.check();
      EXPECT_EQ(disk.bytes(), (kBlocks - 1) * SpillArea::kPageBytes);
    }
  }
}

TEST(spill, a_restore_frees_the_pages_between_small_items) {
  constexpr size_t kBlocks = 10;
  StringDisk disk(0);
  SpillStore spill;
  spill.attach_disk(disk);
  Filled filled(spill);
  for (size_t block = 0; block < kBlocks; ++block) {
    filled.end = block * SpillStore::kBlockBytes + 100'000;
    (void)filled.put(100, SpillStore::SpillTiming::kRestoring);
  }
  spill.end_restore(filled.end);
  disk.work();
  filled.check();
  EXPECT_EQ(disk.bytes(), (kBlocks - 1) * SpillArea::kPageBytes);
}

TEST(spill, a_snapshot_can_read_items_that_are_removed_meanwhile) {
  StringDisk disk(0);
  SpillStore spill;
  spill.attach_disk(disk);
  Filled filled(spill);
  for (int item = 0; item < 500; ++item) {
    (void)filled.put(1'000);
    disk.work();
  }
  spill.pin();
  for (const auto& [item, text] : filled.items) {
    spill.remove(item);
  }
  filled.check();
  spill.unpin();
  EXPECT_EQ(disk.bytes(), 0u);
  spill.check_invariants();
}

TEST(spill, a_block_that_is_emptied_during_its_write_is_freed_after_the_snapshot) {
  StringDisk disk(0);
  SpillStore spill;
  spill.attach_disk(disk);
  Filled filled(spill);
  const SpillHandle first = filled.put(SpillStore::kBlockBytes - 100);
  const SpillHandle second = filled.put(1'000);  // the first item's block is being written
  spill.remove(first);
  spill.pin();
  disk.work();
  spill.unpin();
  spill.check_invariants();
  spill.remove(second);
  EXPECT_EQ(disk.bytes(), 0u);
}

TEST(spill, a_write_to_a_full_disk_loses_nothing_and_is_retried) {
  StringDisk disk(0);
  SpillStore spill;
  spill.attach_disk(disk);
  Filled filled(spill);
  for (int item = 0; item < 10'000; ++item) {
    disk.is_full = item > 2'000 && item < 6'000;
    (void)filled.put(
        1'000, item % 2 == 0 ? SpillStore::SpillTiming::kNow : SpillStore::SpillTiming::kRestoring);
    disk.work();
  }
  filled.check();
  EXPECT_LE(disk.budget().bytes, 3 * SpillStore::kBlockBytes);
  EXPECT_LE(disk.writes, 200u) << "a full disk is not asked for each item";
}

// A restore adds the items in key order, not in the order of their addresses.
TEST(spill, items_can_be_restored_in_any_order) {
  StringDisk disk(64 * 1024);
  SpillStore first;
  Filled filled(first);
  for (int item = 0; item < 3'000; ++item) {
    (void)filled.put(100 + static_cast<size_t>(item) % 900);
  }
  SpillStore second;
  second.attach_disk(disk);
  for (const size_t rest : {2, 0, 1}) {
    for (size_t item = rest; item < filled.items.size(); item += 3) {
      second.put(filled.items[item].first, filled.items[item].second,
                 SpillStore::SpillTiming::kRestoring);
    }
  }
  second.end_restore(filled.end);
  Filled restored(second);
  restored.items = filled.items;
  restored.end = filled.end;
  restored.check();
  for (int item = 0; item < 500; ++item) {  // new items go after the restored ones
    (void)restored.put(1'000);
    disk.work();
  }
  restored.check();
}

TEST(spill, a_block_that_is_restored_backwards_takes_at_most_its_size) {
  StringDisk disk(UINT64_MAX);
  SpillStore spill;
  spill.attach_disk(disk);
  Filled filled(spill);
  for (int item = 130; item >= 0; --item) {
    filled.end = static_cast<uint64_t>(item) * 1'000;
    (void)filled.put(1'000, SpillStore::SpillTiming::kRestoring);
  }
  filled.check();
  EXPECT_LE(disk.budget().bytes, SpillStore::kBlockBytes);
}

// A discard may take effect long after it was requested.
TEST(spill, items_added_after_a_restore_are_readable_although_the_newest_block_was_freed) {
  StringDisk disk(0);
  SpillStore first;
  Filled filled(first);
  for (int item = 0; item < 200; ++item) {
    (void)filled.put(1'000);
  }
  SpillStore second;
  second.attach_disk(disk);
  for (size_t item = filled.items.size(); item-- > 0;) {  // the newest block is written first
    second.put(filled.items[item].first, filled.items[item].second,
               SpillStore::SpillTiming::kRestoring);
  }
  second.end_restore(filled.end);
  Filled restored(second);
  restored.items = {filled.items.front(), filled.items.back()};
  restored.end = filled.end;
  for (size_t item = 1; item + 1 < filled.items.size(); ++item) {
    second.remove(filled.items[item].first);
  }
  for (int item = 0; item < 10; ++item) {
    (void)restored.put(1'000);
  }
  disk.work();
  restored.check();
}

TEST(spill, damaged_bytes_are_detected_and_never_returned) {
  StringDisk disk(0);
  SpillStore spill;
  spill.attach_disk(disk);
  Filled filled(spill);
  for (int item = 0; item < 300; ++item) {
    (void)filled.put(1'000);
    disk.work();
  }
  disk.pages.begin()->second[10] ^= 1;
  EXPECT_TRUE(spill.read(filled.items[0].first).empty());
  EXPECT_TRUE(disk.is_damaged && spill.is_damaged());
  EXPECT_EQ(spill.read(filled.items[50].first), filled.items[50].second);
}

TEST(spill, random_puts_and_removals_leave_the_expected_items) {
  for (uint64_t seed = 1; seed <= 20; ++seed) {
    Prng prng(testing::seed(seed));
    StringDisk disk(prng.below(3) * 200'000);
    SpillStore spill(seed % 2 == 0 ? SpillStore::kBlockBytes : 4 * SpillArea::kPageBytes);
    spill.attach_disk(disk);
    Filled filled(spill);
    for (int step = 0; step < 3'000; ++step) {
      if (prng.bernoulli(1, 2) && !filled.items.empty()) {
        const size_t at = prng.bernoulli(3, 4) ? 0 : prng.below(filled.items.size());
        spill.remove(filled.items[at].first);
        filled.items.erase(filled.items.begin() + static_cast<ptrdiff_t>(at));
      } else {
        (void)filled.put(1 + prng.below(prng.bernoulli(1, 50) ? 400'000 : 3'000));
      }
      if (prng.bernoulli(1, 3)) {
        disk.work();
      }
      disk.is_full = prng.bernoulli(1, 10);
    }
    filled.check();
    if (::testing::Test::HasFatalFailure()) {
      FAIL() << "seed " << seed;
    }
  }
}

// A command may pause with a view, and the write of its block may complete in that pause.
TEST(spill, a_view_stays_valid_when_its_block_reaches_the_file) {
  StringDisk disk(0);
  SpillStore spill;
  spill.attach_disk(disk);
  Filled filled(spill);
  const SpillHandle first = filled.put(SpillStore::kBlockBytes - 100);
  (void)filled.put(1'000);
  const std::string_view view = spill.read(first);
  disk.work();
  ASSERT_EQ(spill.file_bytes(), first.bytes);
  EXPECT_TRUE(spill.has_garbage());
  EXPECT_TRUE(view == filled.items.front().second);
}

TEST(spill, only_sequential_reads_in_either_direction_start_a_read_ahead) {
  constexpr size_t kItemsPerBlock = 4;
  constexpr size_t kItems = 1'000 * kItemsPerBlock;
  for (const size_t stride : {size_t{1}, kItems - 1, 7 * kItemsPerBlock}) {
    StringDisk disk(0);
    SpillStore spill(SpillArea::kPageBytes);
    spill.attach_disk(disk);
    Filled filled(spill);
    for (size_t item = 0; item < kItems; ++item) {
      (void)filled.put(1'000);
      disk.work();
    }
    for (size_t step = 0; step < 100; ++step) {
      (void)spill.read(filled.items[(kItems / 2 + step * stride) % kItems].first);
    }
    const bool is_sequential = stride != 7 * kItemsPerBlock;
    EXPECT_GE(disk.prefetched_bytes, is_sequential ? 100'000u : 0u);
    EXPECT_LE(disk.prefetched_bytes, is_sequential ? 140'000u : 0u);
  }
}

TEST(spill, random_reads_that_meet_in_a_block_rarely_start_a_read_ahead) {
  constexpr size_t kItems = 64'000;
  constexpr size_t kReads = 10'000;
  constexpr size_t kItemBytes = 128;
  StringDisk disk(0);
  SpillStore spill(SpillArea::kPageBytes);
  spill.attach_disk(disk);
  Filled filled(spill);
  for (size_t item = 0; item < kItems; ++item) {
    (void)filled.put(kItemBytes);
    disk.work();
  }
  Prng prng(1);
  for (size_t step = 0; step < kReads; ++step) {
    (void)spill.read(filled.items[prng.below(kItems)].first);
  }
  EXPECT_LT(disk.prefetched_bytes, kReads * kItemBytes);
}

}  // namespace
}  // namespace quorate::state
