// SPDX-License-Identifier: Apache-2.0
// Tests of the table and its parts, which are compared with a std::map.
#include "state/table.h"

#include <gtest/gtest.h>

#include <functional>
#include <map>
#include <set>
#include <string>
#include <vector>

#include "base/prng.h"
#include "state/deadline_queue.h"
#include "testing/seed.h"

namespace quorate::state {
namespace {

using Model = std::map<std::string, std::string>;
using KeyMaker = std::function<std::string(Prng&)>;

std::string bytes_of(Prng& prng, size_t size) {
  std::string bytes(size, 0);
  for (char& byte : bytes) {
    byte = static_cast<char>(prng.next());
  }
  return bytes;
}

// Keys that are hard for the ordered index: long common prefixes, zero bytes, and keys that are
// prefixes of others.
std::vector<KeyMaker> key_makers() {
  return {
      [](Prng& prng) { return "key:" + std::to_string(100'000 + prng.below(3'000)); },
      [](Prng& prng) {
        return std::string(prng.below(40), '\0') + (prng.bernoulli(1, 2) ? "a" : "");
      },
      [](Prng& prng) { return bytes_of(prng, prng.below(3)); },
      [](Prng& prng) {
        return std::string(300, 'p') + bytes_of(prng, 1) + std::string(prng.below(9), 'q');
      },
      [](Prng& prng) { return bytes_of(prng, 16 + prng.below(2)); },
      // Keys like those of sessions: they differ at both ends, with only zeros in between.
      [](Prng& prng) {
        return std::string(1, prng.bernoulli(1, 8) ? 's' : 'a') + std::string(7, '\0') +
               std::to_string(prng.below(1'000));
      },
  };
}

size_t record_size(Prng& prng) {
  return prng.bernoulli(1, 200) ? 5'000 + prng.below(20'000) : prng.below(200);
}

// Makes the same random change in the table and the model.
void change(Prng& prng, const KeyMaker& make_key, Table& table, Model& model) {
  const std::string key = make_key(prng);
  if (prng.bernoulli(2, 5)) {
    EXPECT_EQ(table.erase(key), model.erase(key) == 1);
    return;
  }
  const std::string record = bytes_of(prng, record_size(prng));
  table.put(key, record);
  model[key] = record;
}

void expect_equal(const Table& table, const Model& model) {
  ASSERT_EQ(table.size(), model.size());
  Table::Cursor cursor = table.first();
  for (const auto& [key, record] : model) {
    ASSERT_TRUE(cursor.valid());
    ASSERT_EQ(cursor.key(), key);
    ASSERT_EQ(cursor.record(), record);
    ASSERT_EQ(table.find(key), record);
    cursor.next();
  }
  EXPECT_FALSE(cursor.valid());
}

std::string image_of(SnapshotSource& source, size_t piece) {
  std::string image;
  while (source.next(piece, image)) {
  }
  return image;
}

Status restore(Table& table, const std::string& image, Prng& prng) {
  table.restore_begin();
  for (size_t at = 0; at < image.size();) {
    const size_t size = std::min<size_t>(1 + prng.below(3'000), image.size() - at);
    RETURN_IF_ERROR(table.restore_piece(std::string_view(image).substr(at, size)));
    at += size;
  }
  return table.restore_end();
}

TEST(table, compaction_frees_the_memory_of_scattered_deletions) {
  Prng prng(testing::seed(1));
  Table table('u');
  Model model;
  for (int number = 0; number < 60'000; ++number) {
    const std::string key = (number % 2 == 0 ? "u" : "h") + std::to_string(number);
    const std::string record(100 * prng.below(4), 'r');
    table.put(key, record);
    model[key] = record;
  }
  EXPECT_FALSE(table.wants_compaction());
  const size_t full_bytes = table.memory_bytes();
  std::erase_if(
      model, [&](const auto& entry) { return prng.bernoulli(9, 10) && table.erase(entry.first); });
  EXPECT_GT(table.memory_bytes(), full_bytes * 8 / 10);
  // A snapshot and other changes go on meanwhile.
  const std::string image = image_of(*table.freeze(), 4'096);
  const std::unique_ptr<SnapshotSource> source = table.freeze();
  std::string later_image;
  for (int step = 0; table.wants_compaction(); ++step) {
    ASSERT_LT(step, 20);
    table.compact();
    table.check_invariants();
    source->next(4'096, later_image);
    change(prng, key_makers().front(), table, model);
  }
  EXPECT_TRUE(later_image + image_of(*source, 4'096) == image);
  EXPECT_LT(table.memory_bytes(), full_bytes * 2 / 10);
  expect_equal(table, model);
}

// In a table that used hash64(), these keys would share one bucket, whatever the seed.
TEST(table, keys_that_were_chosen_to_collide_are_spread_over_the_buckets) {
  SlabEntries entries;
  const HashIndex index(entries);
  std::set<uint64_t> stable;
  std::set<uint64_t> buckets;
  for (uint64_t number = 0; number < 1'000; ++number) {
    const uint64_t words[] = {number, 0xa0761d6478bd642f, 0};
    const std::string_view key(reinterpret_cast<const char*>(words), sizeof(words));
    stable.insert(hash64(key, number));
    buckets.insert(index.hash(key) % 4'096);
  }
  EXPECT_EQ(stable.size(), 1u);
  EXPECT_GT(buckets.size(), 800u);
}

void insert_many(Prng& prng, const KeyMaker& make_key, Table& table, Model& model) {
  Model added;
  for (uint64_t left = prng.below(3'000); left > 0; --left) {
    if (const std::string key = make_key(prng); !model.contains(key)) {
      added[key] = bytes_of(prng, prng.below(8));
    }
  }
  std::vector<Table::Entry> entries;
  for (const auto& [key, record] : added) {
    entries.push_back({key, record});
  }
  table.insert_all(entries);
  model.merge(added);
}

// Erases all or some of the entries in a random range.
void erase_many(Prng& prng, Table& table, Model& model) {
  const uint64_t one_in = 1 + prng.below(3);
  std::vector<Table::Cursor> entries;
  Table::Cursor at = table.at_rank(prng.below(table.size() / 2 + 1));
  for (uint64_t left = prng.below(table.size() + 1); left > 0 && at.valid(); --left, at.next()) {
    if (prng.below(one_in) == 0) {
      entries.push_back(at);
      model.erase(std::string(at.key()));
    }
  }
  table.erase_all(entries);
}

TEST(table, bulk_changes_behave_like_a_map_and_are_hidden_from_a_snapshot) {
  Prng prng(testing::seed(1));
  for (const KeyMaker& make_key : key_makers()) {
    Table table("kp\0s"[prng.below(4)]);
    Model model;
    for (int round = 0; round < 12; ++round) {
      const std::string image = image_of(*table.freeze(), 4'096);
      const std::unique_ptr<SnapshotSource> source = table.freeze();
      insert_many(prng, make_key, table, model);
      table.check_invariants();
      erase_many(prng, table, model);
      table.check_invariants();
      expect_equal(table, model);
      EXPECT_TRUE(image_of(*source, 4'096) == image);
    }
  }
}

TEST(table, behaves_like_a_map) {
  for (uint64_t seed = 1; seed <= 10; ++seed) {
    for (const KeyMaker& make_key : key_makers()) {
      Prng prng(testing::seed(seed));
      Table table("kp\0s"[seed % 5]);  // so that some or all keys are not hashed
      Model model;
      for (int step = 0; step < 4'000; ++step) {
        change(prng, make_key, table, model);
        if (step % 500 == 0) {
          table.check_invariants();
        }
      }
      table.check_invariants();
      expect_equal(table, model);
    }
  }
}

// Such keys are found in the ordered index, and a change follows the path of that search.
TEST(table, inserts_and_erases_with_stale_lookup_hints_match_a_reference_map) {
  Prng prng(testing::seed(1));
  Table table('u');
  std::map<std::string, std::string> model;
  for (int step = 0; step < 100'000; ++step) {
    const std::string key = "u" + std::to_string(prng.below(30'000) * 7'919);
    const Table::LookupHint hint = table.locate(key);
    ASSERT_EQ(hint.found(), model.contains(key));
    if (const std::string before = key.substr(0, key.size() - 1) + "-"; prng.bernoulli(1, 8)) {
      table.put(before, model[before]);
    }
    if (hint.found()) {
      table.erase(hint);
      model.erase(key);
    } else if (step < 50'000) {
      table.put(hint, {model[key], {}});
    }
  }
  table.check_invariants();
  EXPECT_EQ(table.size(), model.size());
}

TEST(table, shrinks_to_nothing_when_all_is_erased) {
  Prng prng(testing::seed(7));
  Table table;
  Model model;
  for (int step = 0; step < 30'000; ++step) {
    const std::string key = bytes_of(prng, 12);
    table.put(key, "record");
    model[key] = "record";
  }
  const size_t full = table.memory_bytes();
  for (const auto& [key, record] : model) {
    EXPECT_TRUE(table.erase(key));
  }
  table.check_invariants();
  EXPECT_EQ(table.size(), 0u);
  EXPECT_EQ(table.bytes(), 0u);
  EXPECT_EQ(table.digest(), 0u);
  EXPECT_LT(table.memory_bytes(), full / 4);
}

TEST(table, iterates_in_both_directions_from_any_key) {
  Prng prng(testing::seed(3));
  Table table;
  Model model;
  const KeyMaker make_key = key_makers()[0];
  for (int step = 0; step < 5'000; ++step) {
    change(prng, make_key, table, model);
  }
  for (int step = 0; step < 2'000; ++step) {
    const std::string key = make_key(prng);
    const auto after = model.lower_bound(key);
    const Table::Cursor forward = table.at_or_after(key);
    ASSERT_EQ(forward.valid(), after != model.end());
    if (forward.valid()) {
      ASSERT_EQ(forward.key(), after->first);
    }
    const Table::Cursor backward = table.before(key);
    ASSERT_EQ(backward.valid(), after != model.begin());
    if (backward.valid()) {
      ASSERT_EQ(backward.key(), std::prev(after)->first);
    }
  }
  auto expected = model.rbegin();
  for (Table::Cursor at = table.last(); at.valid(); at.previous(), ++expected) {
    ASSERT_EQ(at.key(), expected->first);
  }
  EXPECT_EQ(expected, model.rend());
}

// Searches a tree with one leaf and trees with many, whose outermost nodes store the common prefix
// of their own keys.
TEST(table, a_seek_works_for_a_key_that_shares_no_prefix_with_stored_keys) {
  for (const int count : {1, 2, 40, 5'000}) {
    Table table;
    Model model;
    const auto put = [&](std::string key) {
      table.put(key, "r");
      model[std::move(key)] = "r";
    };
    const auto expect_found = [&](const std::string& wanted) {
      const auto found = table.at_or_after(wanted);
      const auto expected = model.lower_bound(wanted);
      ASSERT_EQ(found.valid(), expected != model.end()) << wanted;
      if (found.valid()) {
        EXPECT_EQ(found.key(), expected->first) << wanted;
      }
    };
    for (int i = 0; i < count; ++i) {
      put("space/user:" + std::to_string(100'000 + i * 7));
    }
    const char* const wanted[] = {"",
                                  "a",
                                  "space",
                                  "space/user:",
                                  "space/users",
                                  "space/user:1",
                                  "space/user:100007",
                                  "space/user:9",
                                  "space/v",
                                  "t",
                                  "\xff"};
    for (const std::string key : wanted) {
      expect_found(key);
    }
    for (const std::string key : {"space/w", "space/user:100001x", "r", "", "z"}) {
      put(key);
      table.check_invariants();
      expect_equal(table, model);
    }
    for (const std::string key : wanted) {
      expect_found(key);
    }
  }
}

// Counts how often each key of a range is drawn.
std::map<std::string, int> draw(const Table& table, const std::string& begin,
                                const std::string& end, int draws) {
  std::map<std::string, int> seen;
  for (int i = 1; i <= draws; ++i) {
    const Table::Cursor any = table.random_between(begin, end, static_cast<uint64_t>(i));
    EXPECT_TRUE(any.valid());
    ++seen[std::string(any.key())];
  }
  return seen;
}

TEST(table, a_random_key_is_drawn_uniformly_from_a_range) {
  Table table;
  EXPECT_FALSE(table.random_between("a", "b", 1).valid());
  for (int i = 0; i < 5'000; ++i) {
    table.put("a" + std::to_string(i), "");
    table.put("c" + std::to_string(i), "");
  }
  EXPECT_FALSE(table.random_between("b", "c", 1).valid());
  for (int i = 0; i < 10; ++i) {
    table.put("b" + std::to_string(i), "");
  }
  const std::map<std::string, int> few = draw(table, "b", "c", 2'000);
  EXPECT_EQ(few.size(), 10u);
  for (const auto& [key, times] : few) {
    EXPECT_GT(times, 100) << key;
    EXPECT_LT(times, 400) << key;
  }
  const std::map<std::string, int> many = draw(table, "a", "b", 50'000);
  EXPECT_GT(many.size(), 4'950u);
  for (const auto& [key, times] : many) {
    EXPECT_LT(times, 40) << key;
  }
}

TEST(table, key_ranks_stay_correct_after_random_inserts_and_erases) {
  Table table;
  std::map<std::string, int> model;
  Prng prng(7);
  for (int step = 1; step <= 60'000; ++step) {
    const std::string key = std::to_string(prng.next() % 20'000);
    if (prng.next() % 60'000 > static_cast<uint64_t>(step)) {
      table.put(key, "");
      model[key] = step;
    } else {
      EXPECT_EQ(table.erase(key), model.erase(key) == 1);
    }
    if (step % 6'000 != 0) {
      continue;
    }
    table.check_invariants();
    size_t rank = 0;
    for (const auto& [each, unused] : model) {
      ASSERT_EQ(table.rank(each), rank);
      ASSERT_EQ(table.at_rank(rank++).key(), each);
    }
    EXPECT_FALSE(table.at_rank(rank).valid());
  }
}

TEST(table, keys_of_a_megabyte_keep_their_order) {
  Table table;
  const std::string common(1 << 20, 'k');
  for (char last = 1; last < 70; ++last) {
    table.put(common + last, std::string(1, last));
  }
  table.check_invariants();
  EXPECT_EQ(table.at_rank(64).record(), "A");
}

TEST(table, an_empty_table_has_no_first_or_last_key) {
  const Table table;
  EXPECT_FALSE(table.first().valid());
  EXPECT_FALSE(table.last().valid());
  EXPECT_FALSE(table.before("a").valid());
  EXPECT_FALSE(table.at_or_after("").valid());
  EXPECT_FALSE(table.find("a").has_value());
}

TEST(table, the_digest_does_not_depend_on_the_order_of_operations) {
  Prng prng(testing::seed(5));
  Table forth;
  Table back;
  Model model;
  for (int step = 0; step < 3'000; ++step) {
    change(prng, key_makers()[0], forth, model);
  }
  for (auto at = model.rbegin(); at != model.rend(); ++at) {
    back.put(at->first, at->second);
  }
  EXPECT_EQ(forth.digest(), back.digest());
  EXPECT_EQ(image_of(*forth.freeze(), 1'000), image_of(*back.freeze(), 77));
  back.put(model.begin()->first, model.begin()->second + "x");
  EXPECT_NE(forth.digest(), back.digest());
}

// The most important property: the image shows the state at freeze(), whatever changed while it was
// written.
TEST(table, a_snapshot_is_unaffected_by_later_writes) {
  for (uint64_t seed = 1; seed <= 60; ++seed) {
    Prng prng(testing::seed(seed));
    const KeyMaker make_key = key_makers()[seed % 5];
    Table table;
    Model model;
    for (uint64_t step = prng.below(3'000); step > 0; --step) {
      change(prng, make_key, table, model);
    }
    const Model then = model;
    const uint64_t digest_then = table.digest();
    std::string image;
    {
      const std::unique_ptr<SnapshotSource> source = table.freeze();
      const size_t piece = 1 + prng.below(20'000);
      while (source->next(piece, image)) {
        for (uint64_t step = prng.below(40); step > 0; --step) {
          change(prng, make_key, table, model);
        }
      }
    }
    expect_equal(table, model);
    table.check_invariants();
    Table restored;
    ASSERT_TRUE(restore(restored, image, prng).ok());
    expect_equal(restored, then);
    restored.check_invariants();
    EXPECT_EQ(restored.digest(), digest_then);
  }
}

TEST(table, a_snapshot_can_be_abandoned_halfway_and_started_again) {
  Prng prng(testing::seed(11));
  Table table;
  Model model;
  for (int round = 0; round < 20; ++round) {
    const std::unique_ptr<SnapshotSource> source = table.freeze();
    std::string piece;
    (void)source->next(500, piece);
    for (int step = 0; step < 300; ++step) {
      change(prng, key_makers()[0], table, model);
    }
  }
  Table restored;
  ASSERT_TRUE(restore(restored, image_of(*table.freeze(), 4'096), prng).ok());
  expect_equal(restored, model);
}

TEST(table, many_new_keys_do_not_make_one_snapshot_chunk_large) {
  Table table;
  table.put("kz", "last");
  const std::unique_ptr<SnapshotSource> source = table.freeze();
  for (int number = 0; number < 20'000; ++number) {
    table.put("k" + std::to_string(number), "new");
  }
  std::string image;
  size_t pieces = 1;
  while (source->next(1 << 20, image)) {
    ++pieces;
  }
  EXPECT_GE(pieces, 10u);
}

TEST(table, appending_keys_during_a_snapshot_needs_no_extra_memory) {
  Table frozen;
  Table other;
  for (const char* const key : {"", "a", "key 1", "z", "\xff"}) {
    frozen.put(key, "record");
    other.put(key, "record");
  }
  const std::unique_ptr<SnapshotSource> source = frozen.freeze();
  for (int key = 2'000; key < 9'000; ++key) {
    for (const char* const kind : {"between ", "key ", "\xff"}) {
      frozen.put(kind + std::to_string(key), "record");
      other.put(kind + std::to_string(key), "record");
    }
  }
  EXPECT_EQ(frozen.memory_bytes(), other.memory_bytes());
  Table restored;
  Prng prng(testing::seed(1));
  ASSERT_TRUE(restore(restored, image_of(*source, 100), prng).ok());
  EXPECT_EQ(restored.size(), 5u);
}

TEST(table, a_damaged_snapshot_is_refused_and_leaves_an_empty_state) {
  Prng prng(testing::seed(13));
  Table table;
  Model model;
  for (int step = 0; step < 200; ++step) {
    change(prng, key_makers()[0], table, model);
  }
  const std::string image = image_of(*table.freeze(), 1'000);
  Table restored;
  for (size_t cut = 0; cut < image.size(); cut += 7) {
    EXPECT_EQ(restore(restored, image.substr(0, cut), prng).code(), Code::kCorrupted) << cut;
    EXPECT_EQ(restored.size(), 0u);
  }
  for (int round = 0; round < 2'000; ++round) {
    std::string bad = image;
    bad[prng.below(bad.size())] ^= static_cast<char>(1 << prng.below(8));
    EXPECT_FALSE(restore(restored, bad, prng).ok());
    EXPECT_EQ(restored.size(), 0u);
  }
  EXPECT_FALSE(restore(restored, image + "x", prng).ok());
  EXPECT_TRUE(restore(restored, image, prng).ok());
}

TEST(table, restoring_arbitrary_bytes_fails_with_an_error) {
  Prng prng(testing::seed(17));
  Table table;
  for (int round = 0; round < 3'000; ++round) {
    EXPECT_FALSE(restore(table, bytes_of(prng, prng.below(200)), prng).ok());
  }
}

TEST(slab, allocations_do_not_overlap_and_empty_chunks_are_freed) {
  Prng prng(testing::seed(19));
  Slab slab(40);  // so that both narrow and wide chunks occur
  std::vector<std::pair<Slab::Ref, std::string>> blocks;
  for (int step = 0; step < 30'000; ++step) {
    if (prng.bernoulli(1, 2) || blocks.empty()) {
      const std::string bytes =
          bytes_of(prng, 1 + prng.below(prng.bernoulli(1, 50) ? 30'000 : 2'000));
      const Slab::Ref ref = slab.allocate(bytes.size());
      std::memcpy(slab.at(ref), bytes.data(), bytes.size());
      blocks.emplace_back(ref, bytes);
      continue;
    }
    const size_t at = prng.below(blocks.size());
    const auto& [ref, bytes] = blocks[at];
    ASSERT_EQ(std::string_view(slab.at(ref), bytes.size()), bytes);
    slab.free(ref, bytes.size());
    blocks[at] = blocks.back();
    blocks.pop_back();
  }
  slab.check_invariants();
  for (const auto& [ref, bytes] : blocks) {
    slab.free(ref, bytes.size());
  }
  slab.check_invariants();
  slab.clear();
  EXPECT_EQ(slab.allocate(8), 0u);
}

TEST(slab, compacting_large_chunks_frees_memory_and_preserves_block_contents) {
  constexpr size_t kBlockBytes = 104;
  Slab slab(0);
  std::vector<Slab::Ref> refs;
  for (size_t at = 0; at < 4 * 8'192; ++at) {
    refs.push_back(slab.allocate(kBlockBytes));
    std::memcpy(slab.at(refs.back()), &at, sizeof(at));
  }
  EXPECT_EQ(refs.back(), refs.size() - 1) << "every reference is used";
  for (size_t at = 0; at < refs.size(); ++at) {
    if (at % 8 != 0) {
      slab.free(refs[at], kBlockBytes);
    }
  }
  EXPECT_EQ(slab.unused_bytes(), refs.size() / 8 * 7 * kBlockBytes);
  while (slab.wants_compaction()) {
    slab.compact([&](Slab::Ref, Slab::Ref to) {
      size_t at = 0;
      std::memcpy(&at, slab.at(to), sizeof(at));
      refs[at] = to;
    });
  }
  slab.check_invariants();
  EXPECT_EQ(slab.unused_bytes(), refs.size() / 8 * kBlockBytes) << "one chunk is left";
  for (size_t at = 0; at < refs.size(); at += 8) {
    ASSERT_EQ(std::memcmp(slab.at(refs[at]), &at, sizeof(at)), 0);
  }
}

TEST(slab, the_capacity_of_a_block_is_at_least_the_requested_size) {
  size_t before = 0;
  for (size_t bytes = 1; bytes <= 40'000; ++bytes) {
    const size_t capacity = Slab::capacity(bytes);
    ASSERT_GE(capacity, bytes);
    ASSERT_GE(capacity, before);
    ASSERT_EQ(Slab::capacity(capacity), capacity);
    before = capacity;
  }
}

TEST(deadline_index, items_are_ordered_by_timestamp_and_then_by_id) {
  Prng prng(testing::seed(23));
  DeadlineQueue due;
  std::map<std::pair<int64_t, std::string>, bool> model;
  for (int step = 0; step < 20'000; ++step) {
    const int64_t micros = static_cast<int64_t>(prng.below(2'000)) - 1'000;
    const std::string item = "i" + std::to_string(prng.below(50));
    const bool there = model.contains({micros, item});
    ASSERT_EQ(due.contains(Stamp::from_micros(micros), item), there);
    if (there) {
      due.remove(Stamp::from_micros(micros), item);
      model.erase({micros, item});
    } else {
      due.add(Stamp::from_micros(micros), item);
      model[{micros, item}] = true;
    }
    ASSERT_EQ(due.next(),
              model.empty() ? Stamp::never() : Stamp::from_micros(model.begin()->first.first));
  }
  due.check_invariants();
  for (const auto& [at_item, unused] : model) {
    ASSERT_EQ(due.next(), Stamp::from_micros(at_item.first));
    ASSERT_EQ(due.first_item(), at_item.second);
    due.remove_first();
  }
  EXPECT_TRUE(due.empty());
  EXPECT_EQ(due.next(), Stamp::never());
}

TEST(table, buffered_puts_are_indistinguishable_from_plain_puts) {
  Prng prng(1);
  Table plain;
  Table buffered;
  for (int step = 0; step < 20'000; ++step) {
    const std::string key = std::to_string(prng.below(2));
    const std::string record(1 + prng.below(step % 50 == 0 ? 20'000 : 600),
                             static_cast<char>(step));
    const uint64_t choice = prng.below(12);
    for (Table* const table : {&plain, &buffered}) {
      Table::LookupHint hint = table->locate(key);
      ASSERT_TRUE(table->is_current(hint));
      if (choice == 0 && hint.found()) {
        table->erase(hint);
      } else if (choice == 1 && hint.found()) {
        table->patch(hint, {0, "p", record.size()});
      } else if (choice == 2) {
        table->compact();
      } else if (choice == 3 || table == &plain) {
        table->put(hint, {"head", record});
      } else {
        table->put_buffered(hint, {"head", record});
      }
      ASSERT_FALSE(table->is_current(hint));
    }
    buffered.check_invariants();
    ASSERT_EQ(buffered.find(key), plain.find(key));
    ASSERT_EQ(buffered.digest(), plain.digest());
  }
}

}  // namespace
}  // namespace quorate::state
