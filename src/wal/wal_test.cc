// SPDX-License-Identifier: Apache-2.0
// Tests of the log without faults, and of its costs.
#include "wal/wal.h"

#include <gtest/gtest.h>

#include "wal/log_fixture_test.h"

namespace quorate::wal {
namespace {

TEST(wal, flushed_entries_survive_a_restart) {
  LogFixture log;
  log.append(1, 1, {"a", "b", "c"});
  log.state(1, {Term(3), NodeId(2), Index(1)});
  ASSERT_TRUE(log.flush().ok());
  log.restart();
  ASSERT_EQ(log.groups.size(), 1u);
  const RecoveredGroup& group = log.groups[0];
  EXPECT_EQ(group.last, Index(3));
  EXPECT_EQ(group.state, (StoredHardState{Term(3), NodeId(2), Index(1)}));
  EXPECT_TRUE(group.holes.empty());
  EXPECT_FALSE(group.tail_suspect);
  EXPECT_EQ(log.contents(1), "1:a 2:b 3:c");
}

TEST(wal, restarts_without_writes_do_not_pile_up_segments) {
  LogFixture log;
  log.append(1, 1, {"a", "b"});
  log.append(2, 1, {"c"});
  ASSERT_TRUE(log.flush().ok());
  for (int start = 0; start < 40; ++start) {
    log.restart();
    ASSERT_EQ(log.notes, "");
    ASSERT_LE(log.wal->stats().segments, log.options.rewrite_after_segments) << start;
    ASSERT_EQ(log.contents(1) + " " + log.contents(2), "1:a 2:b 1:c");
  }
  EXPECT_LE(log.disk.names().size(), 2 * log.options.rewrite_after_segments);
}

TEST(wal, a_read_that_fails_once_loses_no_entry) {
  LogFixture log;
  log.append(1, 1, {"a", std::string(10'000, 'x'), "c"});
  ASSERT_TRUE(log.flush().ok());
  log.restart();
  const std::string& path = log.disk.names().begin()->first;
  for (int failing = 1; failing <= 2; ++failing) {
    int reads = 0;
    log.disk.on_read = [&] {
      log.disk.node(path).bad_sectors =
          ++reads == failing ? std::set<uint64_t>{0, 1, 2, 3} : std::set<uint64_t>{};
    };
    EXPECT_EQ(log.contents(1), "1:a 2:x*10000 3:c") << failing;
    EXPECT_GE(reads, failing);
  }
}

TEST(wal, a_sector_that_cannot_be_read_costs_only_the_entries_in_it) {
  LogFixture log;
  log.append(1, 1,
             {std::string(3'000, 'a'), std::string(3'000, 'b'), std::string(3'000, 'c'),
              std::string(3'000, 'd')});
  ASSERT_TRUE(log.flush().ok());
  log.restart();
  log.disk.node("wal/segment-0000000001").bad_sectors = {1};
  EXPECT_EQ(log.contents(1), "1:a*3000 2:? 3:? 4:d*3000");
}

TEST(wal, an_unreplicated_entry_is_not_dropped_while_the_disk_cannot_read_it) {
  LogFixture log;
  log.options.is_sole_replica = [](GroupId, const RecoveredGroup*) { return true; };
  log.append(1, 1, {"a", std::string(10'000, 'b')});
  ASSERT_TRUE(log.flush().ok());
  log.restart();
  std::set<uint64_t>& bad = log.disk.node("wal/segment-0000000001").bad_sectors;
  for (const std::set<uint64_t>& sectors :
       {std::set<uint64_t>{1}, std::set<uint64_t>{0, 1, 2, 3}}) {
    bad = sectors;
    EXPECT_EQ(log.wal->read(GroupId(1), Index(2), Index(2), 1).status().code(), Code::kUnavailable);
    bad.clear();
    EXPECT_EQ(log.contents(1), "1:a 2:b*10000");
  }
}

// The entry's segment is kept until a snapshot covers it, and the owner is asked for a snapshot.
TEST(wal, an_unreplicated_entry_that_cannot_be_relocated_is_kept_until_a_snapshot) {
  LogFixture log;
  log.options.segment_bytes = 4096;
  log.options.rewrite_after_segments = 4;
  log.options.is_sole_replica = [](GroupId, const RecoveredGroup*) { return true; };
  log.restart();
  log.append(2, 1, {"old"});
  ASSERT_TRUE(log.flush().ok());
  const std::string path = log.disk.image().rbegin()->first;
  const auto write = [&](uint64_t first, uint64_t last) {
    for (uint64_t i = first; i <= last; ++i) {
      log.append(1, i, {std::string(500, 'x')});
      EXPECT_TRUE(log.flush().ok());
      log.wal->compact(GroupId(1), Index(i), Term(1));
    }
  };
  for (auto& [name, node] : log.disk.names()) {
    node->bad_sectors = {0, 1};
  }
  write(1, 200);
  EXPECT_EQ(log.wal->bytes_of(GroupId(2)), UINT64_MAX);
  EXPECT_GT(log.wal->stats().segments, 20u);
  for (auto& [name, node] : log.disk.names()) {
    node->bad_sectors.clear();
  }
  EXPECT_EQ(log.contents(2), "1:old");
  log.wal->compact(GroupId(2), Index(1), Term(1));
  write(201, 220);
  EXPECT_EQ(log.wal->bytes_of(GroupId(2)), 0u);
  EXPECT_LT(log.wal->stats().segments, 10u);
}

TEST(wal, a_read_returns_entries_that_are_not_flushed_yet) {
  LogFixture log;
  log.append(1, 1, {"a", std::string(10'000, 'x')});
  EXPECT_EQ(log.contents(1), "1:a 2:x*10000");
  log.wal->flush([](Status) {});
  log.append(1, 3, {"c"});
  EXPECT_EQ(log.contents(1), "1:a 2:x*10000 3:c");
  log.loop.run();
  ASSERT_TRUE(log.flush().ok());
  EXPECT_EQ(log.contents(1), "1:a 2:x*10000 3:c");
}

TEST(wal, an_append_below_the_last_index_replaces_the_following_entries) {
  LogFixture log;
  log.append(1, 1, {"a", "b", "c", "d"}, 1);
  ASSERT_TRUE(log.flush().ok());
  log.append(1, 3, {"C"}, 2);
  ASSERT_TRUE(log.flush().ok());
  EXPECT_EQ(log.contents(1), "1:a 2:b 3:C");
  log.restart();
  EXPECT_EQ(log.contents(1), "1:a 2:b 3:C");
  ASSERT_EQ(log.groups[0].terms.size(), 3u);  // for index 0, for 1..2 and for 3
  EXPECT_EQ(log.groups[0].terms[2].first, Index(3));
  EXPECT_EQ(log.groups[0].terms[2].term, Term(2));
}

TEST(wal, a_compaction_beyond_the_end_empties_the_log) {
  LogFixture log;
  log.append(1, 1, {"a", "b"});
  log.wal->compact(GroupId(1), Index(10), Term(4));
  log.append(1, 11, {"k"}, 4);
  ASSERT_TRUE(log.flush().ok());
  log.restart();
  EXPECT_EQ(log.groups[0].compacted, Index(10));
  EXPECT_EQ(log.groups[0].compacted_term, Term(4));
  EXPECT_EQ(log.contents(1), "11:k");
  EXPECT_EQ(log.wal->read(GroupId(1), Index(10), Index(11), 100).status().code(), Code::kNotFound);
}

// When an installed snapshot conflicts with the entry at its index, the later entries are invalid.
TEST(wal, a_compaction_at_an_entry_of_another_term_empties_the_log) {
  LogFixture log;
  log.append(1, 1, {"a", "b", "c", "d"}, 3);
  log.wal->compact(GroupId(1), Index(2), Term(2));
  EXPECT_TRUE(log.flush().ok());
  log.restart();
  ASSERT_EQ(log.groups.size(), 1u);
  EXPECT_EQ(log.groups[0].compacted, Index(2));
  EXPECT_EQ(log.groups[0].compacted_term, Term(2));
  EXPECT_EQ(log.groups[0].last, Index(2));
}

TEST(wal, a_removed_group_does_not_come_back) {
  LogFixture log;
  log.append(1, 1, {"a"});
  log.append(2, 1, {"b"});
  ASSERT_TRUE(log.flush().ok());
  log.wal->remove_group(GroupId(1));
  ASSERT_TRUE(log.flush().ok());
  log.restart();
  ASSERT_EQ(log.groups.size(), 1u);
  EXPECT_EQ(log.groups[0].group, GroupId(2));
  log.append(1, 1, {"new"});
  ASSERT_TRUE(log.flush().ok());
  log.restart();
  EXPECT_EQ(log.contents(1), "1:new");
  EXPECT_FALSE(log.groups[0].tail_suspect);
}

TEST(wal, reads_stop_at_the_byte_limit_but_give_one_entry_at_least) {
  LogFixture log;
  log.append(1, 1, {std::string(100, 'a'), std::string(100, 'b'), std::string(100, 'c')});
  ASSERT_TRUE(log.flush().ok());
  EXPECT_EQ(log.wal->read(GroupId(1), Index(1), Index(3), 250)->size(), 2u);
  EXPECT_EQ(log.wal->read(GroupId(1), Index(1), Index(3), 1)->size(), 1u);
  EXPECT_EQ(log.wal->read(GroupId(1), Index(2), Index(3), 300)->size(), 2u);
}

TEST(wal, a_read_from_a_slow_disk_returns_early_with_fewer_entries) {
  LogFixture log;
  for (uint64_t i = 1; i <= 20; ++i) {
    log.append(1, i, {std::string(5'000, 'x')});  // too large to be read together
    ASSERT_TRUE(log.flush().ok());
  }
  log.disk.on_read = [&log] { log.loop.stand_still(Duration::millis(1)); };
  const size_t some = log.wal->read(GroupId(1), Index(1), Index(20), 1 << 20)->size();
  EXPECT_GE(some, 1u);
  EXPECT_LE(some, 2u);
  log.disk.on_read = nullptr;
  EXPECT_EQ(log.wal->read(GroupId(1), Index(1), Index(20), 1 << 20)->size(), 20u);
}

TEST(wal, recovery_returns_the_payloads_of_the_configured_entry_kinds) {
  LogFixture log;
  log.options.preloaded_kinds = {2};
  log.restart();
  log.append(1, 1, {"a", "config", "b"}, 1, {0, 2, 0});
  log.append(1, 4, {"gone"}, 1, {2});
  log.append(1, 4, {"stays"}, 2, {2});
  ASSERT_TRUE(log.flush().ok());
  log.restart();
  ASSERT_EQ(log.groups[0].preloaded.size(), 2u);
  EXPECT_EQ(log.groups[0].preloaded[0].payload.view(), "config");
  EXPECT_EQ(log.groups[0].preloaded[1].payload.view(), "stays");
}

TEST(wal, flushes_that_overlap_share_a_sync_and_complete_in_order) {
  LogFixture log;
  std::string order;
  const uint64_t syncs = log.disk.syncs();
  for (int i = 0; i < 5; ++i) {
    log.append(1, static_cast<uint64_t>(i) + 1, {"x"});
    log.wal->flush([&order, i](Status status) { order += status.ok() ? char('0' + i) : '!'; });
    EXPECT_EQ(order, "");
  }
  log.loop.run();
  EXPECT_EQ(order, "01234");
  EXPECT_EQ(log.disk.syncs() - syncs, 2u);
}

TEST(wal, an_empty_flush_completes_asynchronously) {
  LogFixture log;
  bool done = false;
  log.wal->flush([&](Status status) { done = status.ok(); });
  EXPECT_FALSE(done);
  log.loop.run();
  EXPECT_TRUE(done);
}

TEST(wal, segments_are_freed_and_recycled_once_compacted) {
  LogFixture log;
  log.options.segment_bytes = 4096;
  log.restart();
  log.state(2, {Term(1), NodeId(1), Index(0)});
  for (uint64_t i = 1; i <= 400; ++i) {
    log.append(1, i, {std::string(100, 'x')});
    if (i > 20) {
      log.wal->compact(GroupId(1), Index(i - 10), Term(1));
    }
    ASSERT_TRUE(log.flush().ok());
  }
  EXPECT_LE(log.wal->stats().segments, 4u);
  EXPECT_LE(log.disk.names().size(), 8u);
  log.restart();
  EXPECT_EQ(log.notes, "");
  ASSERT_EQ(log.groups.size(), 2u);
  EXPECT_EQ(log.groups[0].last, Index(400));
  EXPECT_EQ(log.groups[0].compacted, Index(390));
  EXPECT_TRUE(log.groups[0].holes.empty());
  EXPECT_EQ(log.groups[1].state, (StoredHardState{Term(1), NodeId(1), Index(0)}))
      << "the newest state of an idle group outlives its segment";
}

TEST(wal, a_log_whose_entries_are_all_live_is_not_rewritten_repeatedly) {
  LogFixture log;
  log.options.segment_bytes = 16 * 1024;
  log.options.rewrite_after_segments = 3;
  log.restart();
  constexpr uint64_t kEntries = 400;
  for (uint64_t i = 1; i <= kEntries; ++i) {
    log.append(1, i, {std::string(1000, 'x')});
    ASSERT_TRUE(log.flush().ok());
  }
  EXPECT_LT(log.wal->stats().rewritten_bytes, kEntries * 1000 / 4);
}

TEST(wal, the_entries_of_a_lagging_group_are_relocated_to_a_newer_segment) {
  LogFixture log;
  log.options.segment_bytes = 4096;
  log.options.rewrite_after_segments = 3;
  log.restart();
  log.append(2, 1, {"old", "older", std::string(3000, 'y')});
  for (uint64_t i = 1; i <= 600; ++i) {
    log.append(1, i, {std::string(100, 'x')});
    if (i > 20) {
      log.wal->compact(GroupId(1), Index(i - 10), Term(1));
    }
    ASSERT_TRUE(log.flush().ok());
  }
  EXPECT_LE(log.wal->stats().segments, 6u);
  EXPECT_GT(log.wal->stats().rewritten_bytes, 3000u);
  EXPECT_EQ(log.contents(2), "1:old 2:older 3:y*3000");
  log.append(2, 4, {"new"});
  ASSERT_TRUE(log.flush().ok());
  log.restart();
  EXPECT_EQ(log.contents(2), "1:old 2:older 3:y*3000 4:new");
  EXPECT_TRUE(log.groups[1].holes.empty());
}

// Groups 2 and 3 write one small entry per batch, and never compact their logs.
struct LaggingGroups : LogFixture {
  static constexpr uint64_t kEntries = 200;

  LaggingGroups() {
    for (uint64_t i = 1; i <= kEntries; ++i) {
      append(2, i, {std::to_string(i)}, 1 + i / 50);
      append(3, i, {""});
      EXPECT_TRUE(flush().ok());
    }
  }

  // Writes to group 1 until those entries have been relocated. Returns the longest flush.
  Duration relocate() {
    Duration longest;
    for (uint64_t i = 1; i <= 1'000; ++i) {
      append(1, i, {std::string(2'000, 'x')});
      wal->compact(GroupId(1), Index(i), Term(1));
      const Instant begin = loop.now();
      EXPECT_TRUE(flush().ok());
      longest = std::max(longest, loop.now() - begin);
    }
    EXPECT_FALSE(disk.names().contains("wal/segment-0000000001"));
    return longest;
  }
};

TEST(wal, relocation_merges_the_entries_of_many_batches) {
  LaggingGroups log;
  const std::string before = log.contents(2);
  log.relocate();
  log.restart();
  uint64_t reads = 0;
  log.disk.on_read = [&reads] { ++reads; };
  EXPECT_EQ(log.contents(2), before);
  EXPECT_LT(reads, LaggingGroups::kEntries / 4);
  EXPECT_EQ(log.group(2)->terms.back().term, Term(5));
}

TEST(wal, the_entries_of_many_small_batches_take_few_reads) {
  LaggingGroups log;
  uint64_t reads = 0;
  log.disk.on_read = [&reads] { ++reads; };
  const auto records = log.wal->read(GroupId(2), Index(1), Index(LaggingGroups::kEntries), 1 << 20);
  ASSERT_EQ(records->size(), LaggingGroups::kEntries);
  EXPECT_EQ(records->back().payload.view(), std::to_string(LaggingGroups::kEntries));
  EXPECT_LT(reads, 10u);
}

TEST(wal, a_log_of_small_writes_is_merged_even_if_it_is_never_compacted) {
  constexpr uint64_t kEntries = 3'000;
  LogFixture log;
  log.options.fragments_max = 600;
  log.restart();
  std::string expected;
  for (uint64_t i = 1; i <= kEntries; ++i) {
    log.append(1, i, {"x"});
    ASSERT_TRUE(log.flush().ok());
    expected += (i == 1 ? "" : " ") + std::to_string(i) + ":x";
  }
  size_t batches = 0;
  for (const auto& [path, node] : log.disk.names()) {
    if (path.contains("/segment-")) {
      batches += batches_of(log.disk, path).size();
    }
  }
  EXPECT_LT(batches, 2 * log.options.fragments_max);
  EXPECT_LT(log.wal->stats().rewritten_bytes, kEntries * 1024);
  log.restart();
  EXPECT_EQ(log.contents(1), expected);
}

TEST(wal, relocation_from_a_slow_disk_delays_each_flush_only_briefly) {
  LaggingGroups log;
  const std::string before = log.contents(2);
  log.disk.on_read = [&log] { log.loop.stand_still(Duration::micros(300)); };
  EXPECT_LT(log.relocate(), Duration::millis(5));
  EXPECT_EQ(log.contents(2), before);
}

TEST(wal, a_record_larger_than_a_segment_gets_one_of_its_own) {
  LogFixture log;
  log.options.segment_bytes = 4096;
  log.restart();
  log.append(1, 1, {"a", std::string(50'000, 'b'), "c"});
  ASSERT_TRUE(log.flush().ok());
  EXPECT_EQ(log.contents(1), "1:a 2:b*50000 3:c");
  log.restart();
  EXPECT_EQ(log.notes, "");
  EXPECT_EQ(log.contents(1), "1:a 2:b*50000 3:c");
}

TEST(wal, every_flush_fails_after_one_sync_has_failed) {
  LogFixture log;
  log.append(1, 1, {"a"});
  log.disk.fail_at(2);  // the write succeeds and its sync fails
  EXPECT_FALSE(log.flush().ok());
  log.disk.fail_never();
  log.append(1, 2, {"b"});
  EXPECT_FALSE(log.flush().ok()) << "what the disk holds is unknown; a later sync proves nothing";
}

TEST(wal, after_a_failed_sync_the_page_cache_is_not_trusted) {
  LogFixture log;
  log.append(1, 1, {"a"});
  log.disk.fail_at(2);
  EXPECT_FALSE(log.flush().ok());
  log.disk.fail_never();
  log.disk.forget_unsynced();
  log.wal.reset();  // the process restarts, but the page cache survives
  log.loop.forget();
  log.open();
  EXPECT_EQ(log.contents(1), "1:a") << "it may be acknowledged from now on";
  log.restart(CrashEffect::kLose);
  EXPECT_EQ(log.contents(1), "1:a") << log.notes;
  EXPECT_EQ(log.damages, 0u) << log.notes;
}

size_t segments_of(FaultyDisk& disk) {
  size_t count = 0;
  for (const auto& [path, node] : disk.names()) {
    count += path.contains("/segment-") ? 1 : 0;
  }
  return count;
}

TEST(wal, a_failed_open_does_not_affect_the_next_open) {
  LogFixture log;
  log.append(1, 1, {"a"});
  ASSERT_TRUE(log.flush().ok());
  const std::map<std::string, std::string> used = log.disk.image();
  // The first start fails at operation `first`. Later starts, which have more to clean up, fail at
  // operation `again`.
  for (uint64_t iteration = 0; iteration < 2 * 12 * 12; ++iteration) {
    const bool is_new = iteration % 2 == 0;
    const uint64_t first = 1 + iteration / 2 % 12;
    const uint64_t again = 1 + iteration / 24;
    log.wal.reset();
    log.loop.forget();
    log.disk.restore(is_new ? std::map<std::string, std::string>() : used);
    for (int start = 0; start < 20; ++start) {
      log.disk.fail_at(start == 0 ? first : again, true);
      log.open();
      log.wal.reset();
      log.loop.forget();
      log.disk.fail_never();
    }
    EXPECT_LE(segments_of(log.disk), 4u) << first << " " << again;
    log.open();
    ASSERT_TRUE(log.opened.ok()) << first << " " << again << log.opened.to_string();
    EXPECT_EQ(log.contents(1), is_new ? "" : "1:a") << first << " " << again;
  }
}

TEST(wal, a_last_batch_with_two_flipped_bits_is_truncated_as_a_torn_write) {
  for (const bool is_torn : {false, true}) {
    LogFixture log;
    log.append(1, 1, {"a"});
    ASSERT_TRUE(log.flush().ok());
    log.append(1, 2, {std::string(500, 'b')});
    ASSERT_TRUE(log.flush().ok());
    for (auto& [path, node] : log.disk.names()) {
      const size_t at = node->bytes.find("bbbb");
      if (at != std::string::npos) {
        log.disk.flip(path, at + 9, 2);
        const size_t end = node->bytes.find_last_not_of('\0');
        if (is_torn) {
          log.disk.flip(path, end - 20, 1);
        }
      }
    }
    log.restart();
    EXPECT_EQ(log.contents(1), is_torn ? "1:a" : "1:a 2:?") << log.notes;
  }
}

TEST(wal, spare_segments_are_written_ahead_between_flushes) {
  LogFixture log;
  log.options.segment_bytes = 1024 * 1024;
  log.restart();
  log.loop.advance(Duration::millis(100));
  size_t spares = 0;
  for (const auto& [path, node] : log.disk.names()) {
    if (path.contains("/spare-")) {
      EXPECT_EQ(node->bytes.size(), 1024u * 1024);
      ++spares;
    }
  }
  EXPECT_EQ(spares, 2u);
}

size_t count(LogFixture& log, const std::string& part) {
  size_t found = 0;
  for (const auto& [path, node] : log.disk.names()) {
    found += path.contains(part) && !path.ends_with(".new") ? 1 : 0;
  }
  return found;
}

TEST(wal, a_busy_log_prepares_its_next_spare_segment_at_the_pace_of_its_writes) {
  LogFixture log;
  log.options.segment_bytes = 4 * 1024 * 1024;
  log.restart();
  // The log switches from the growing segment to the first spare as soon as that is ready.
  const std::string payload(20'000, 'x');
  uint64_t index = 0;
  const auto write = [&](int flushes) {
    for (int i = 0; i < flushes; ++i) {
      log.append(1, ++index, {payload});
      ASSERT_TRUE(log.flush().ok());
      log.loop.advance(Duration::millis(2));
    }
  };
  write(90);
  EXPECT_EQ(count(log, "/segment-"), 2u);
  EXPECT_EQ(count(log, "/spare-"), 0u) << "the next is written in step";
  for (size_t segments = 2; segments < 8; ++segments) {
    size_t spares = 0;
    while (count(log, "/segment-") == segments) {
      spares = count(log, "/spare-");
      write(1);
    }
    EXPECT_EQ(spares, 1u) << "it is ready before it is needed";
    EXPECT_EQ(count(log, "/spare-"), 0u) << "it was taken";
  }
  log.loop.advance(Duration::millis(50));
  EXPECT_EQ(count(log, "/spare-"), 2u) << "the log is still";
}

// When many groups take snapshots at the same time, the log shrinks suddenly.
TEST(wal, a_log_that_alternately_grows_and_shrinks_reuses_its_files) {
  LogFixture log;
  log.options.segment_bytes = 1024 * 1024;
  log.restart();
  const std::string payload(20'000, 'x');
  uint64_t index = 0;
  size_t steps_with_zeros = 0;
  const auto grow = [&] {
    steps_with_zeros = 0;
    for (int i = 0; i < 250; ++i) {
      log.append(1, ++index, {payload});
      ASSERT_TRUE(log.flush().ok());
      log.loop.advance(Duration::millis(2));
      const auto names = log.disk.names();
      steps_with_zeros += std::any_of(names.begin(), names.end(), [](const auto& name) {
        return name.first.ends_with(".new") && name.second->unsynced.size() > 1;
      });
    }
  };
  const auto shorten = [&] {
    log.wal->compact(GroupId(1), Index(index), Term(1));
    for (int i = 0; i < 4; ++i) {
      log.append(1, ++index, {"x"});
      ASSERT_TRUE(log.flush().ok());
    }
    log.loop.advance(Duration::millis(20));
  };
  grow();
  EXPECT_GT(steps_with_zeros, 50u);
  shorten();
  EXPECT_EQ(count(log, "/segment-"), 1u);
  EXPECT_GE(count(log, "/spare-"), 4u);
  grow();  // the first segment was not preallocated, so one spare is still missing
  shorten();
  const size_t spares = count(log, "/spare-");
  grow();
  EXPECT_EQ(steps_with_zeros, 0u);
  shorten();
  log.restart(CrashEffect::kKeep);
  EXPECT_GE(count(log, "/spare-"), spares - 1);
  log.wal->remove_excess_spares();
  EXPECT_EQ(count(log, "/spare-"), log.options.spare_segments) << "a full disk gets them back";
}

TEST(wal, the_weaker_sync_policies_sync_as_often_as_configured) {
  for (const SyncPolicy policy : {SyncPolicy::kInterval, SyncPolicy::kNever}) {
    LogFixture log;
    log.options.sync = policy;
    log.restart();
    log.loop.advance(Duration::seconds(1));  // lets the log create spares
    log.append(1, 1, {"x"});
    ASSERT_TRUE(log.flush().ok());
    log.loop.advance(Duration::seconds(1));  // lets the log replace the used spare
    const uint64_t syncs = log.disk.syncs();
    for (uint64_t i = 2; i <= 50; ++i) {
      log.append(1, i, {"x"});
      ASSERT_TRUE(log.flush().ok());
    }
    EXPECT_EQ(log.disk.syncs(), syncs);
    log.loop.advance(Duration::millis(150));
    EXPECT_EQ(log.disk.syncs() - syncs, policy == SyncPolicy::kInterval ? 1u : 0u);
    EXPECT_EQ(log.contents(1).substr(0, 7), "1:x 2:x");
  }
}

TEST(wal, the_reported_size_of_a_group_matches_its_entries) {
  LogFixture log;
  EXPECT_EQ(log.wal->bytes_of(GroupId(1)), 0u);
  log.append(1, 1, {std::string(1000, 'a')});
  log.append(1, 2, {std::string(1000, 'b')});
  EXPECT_GT(log.wal->bytes_of(GroupId(1)), 2000u);
  log.wal->compact(GroupId(1), Index(1), Term(1));
  EXPECT_LT(log.wal->bytes_of(GroupId(1)), 1500u);
  log.wal->compact(GroupId(1), Index(2), Term(1));
  EXPECT_EQ(log.wal->bytes_of(GroupId(1)), 0u);
}

// Fills the newest segment, and starts a flush that needs another one while no descriptor is free.
void flush_without_descriptors(LogFixture& log, std::optional<Status>& flushed) {
  log.mark();
  log.append(1, 1, {std::string(40'000, 'a')});
  ASSERT_TRUE(log.flush().ok());
  log.mark();
  log.disk.is_out_of_descriptors = true;
  log.append(1, 2, {std::string(40'000, 'b')});
  log.wal->flush([&flushed](const Status& status) { flushed = status; });
  log.loop.advance(Duration::seconds(1));
  log.disk.is_out_of_descriptors = false;
}

TEST(wal, a_flush_waits_for_a_free_descriptor) {
  for (const size_t spares : {0u, 1u, 2u}) {
    LogFixture log;
    log.options.spare_segments = spares;
    log.restart();
    std::optional<Status> flushed;
    flush_without_descriptors(log, flushed);
    EXPECT_FALSE(flushed.has_value());
    EXPECT_EQ(log.contents(1), "1:a*40000 2:b*40000");
    log.loop.advance(env::kOpenRetryPause);
    EXPECT_TRUE(flushed == Status::success());
    log.restart();
    EXPECT_EQ(log.contents(1), "1:a*40000 2:b*40000");
    EXPECT_EQ(log.damages, 0u) << log.notes;
  }
}

TEST(wal, a_crash_while_a_flush_waits_for_a_descriptor_damages_nothing) {
  for (const CrashEffect mode : {CrashEffect::kKeep, CrashEffect::kLose}) {
    LogFixture log;
    std::optional<Status> flushed;
    flush_without_descriptors(log, flushed);
    log.restart(mode);
    EXPECT_EQ(log.contents(1), "1:a*40000");
    EXPECT_EQ(log.damages, 0u) << log.notes;
  }
}

}  // namespace
}  // namespace quorate::wal
