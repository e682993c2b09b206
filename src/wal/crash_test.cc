// SPDX-License-Identifier: Apache-2.0
// Tests of crashes at every operation and of corruption at every byte.
#include <gtest/gtest.h>

#include <algorithm>

#include "testing/seed.h"
#include "wal/log_fixture_test.h"
#include "wal/segments.h"

namespace quorate::wal {
namespace {

const std::string kFirst = "wal/segment-0000000001";
const StoredHardState kVoted = {Term(7), NodeId(3), Index(2)};

// A log with three flushes of two groups, and a mark that shows that the last flush is durable.
struct Written : LogFixture {
  Written() {
    options.spare_segments = 0;
    restart();
    names();
  }
  void names() {
    path = "wal/" + newest();
    append(1, 1, {"one", "two"});
    state(1, kVoted);
    EXPECT_TRUE(flush().ok());
    append(1, 3, {"three"});
    append(2, 1, {"uno", std::string(3000, 'z')});
    EXPECT_TRUE(flush().ok());
    append(1, 4, {"four"});
    EXPECT_TRUE(flush().ok());
  }
  std::string newest() {
    const auto names = disk.list("wal").value();
    return *std::max_element(names.begin(), names.end());
  }

  std::string path;
};

constexpr auto kOne = "1:one 2:two 3:three 4:four";
constexpr auto kTwo = "1:uno 2:z*3000";

TEST(wal_crash, a_write_torn_at_any_byte_is_truncated_and_earlier_writes_are_kept) {
  Written log;
  log.append(1, 5, {"five", "six"});
  log.append(2, 3, {"tres"});
  const auto before = log.disk.image();
  ASSERT_TRUE(log.flush().ok());
  const auto after = log.disk.image();
  const std::string& file = after.at(log.path);
  const BatchSpan last = batches_of(log.disk, log.path).back();
  size_t kept = 0;
  for (uint64_t cut = last.begin; cut <= last.end; ++cut) {
    auto image = before;
    image[log.path] = file.substr(0, cut) + std::string(file.size() - cut, '\0');
    log.crash(CrashEffect::kLose);
    log.disk.restore(image);
    log.open();
    ASSERT_TRUE(log.opened.ok()) << log.opened.to_string();
    const std::string one = log.contents(1);
    if (one != kOne) {
      ++kept;
      ASSERT_EQ(one, std::string(kOne) + " 5:five 6:six") << "cut at " << cut;
      ASSERT_EQ(log.contents(2), std::string(kTwo) + " 3:tres");
    }
    for (const RecoveredGroup& group : log.groups) {
      ASSERT_TRUE(group.holes.empty() && !group.tail_suspect) << "cut at " << cut;
    }
  }
  EXPECT_GT(kept, 1u);
}

TEST(wal_crash, a_truncated_batch_never_reappears) {
  Written log;
  log.append(1, 5, {"five"});
  log.wal->flush([](Status) {});
  log.restart(CrashEffect::kLose);
  ASSERT_EQ(log.contents(1), kOne);
  log.append(1, 5, {"FIVE"}, 2);
  ASSERT_TRUE(log.flush().ok());
  for (int i = 0; i < 3; ++i) {
    log.restart();
    EXPECT_EQ(log.contents(1), std::string(kOne) + " 5:FIVE");
    EXPECT_FALSE(log.groups[0].tail_suspect);
  }
}

// Each acknowledged entry must be intact or reported as lost.
void expect_nothing_lost(LogFixture& log, const std::string& where) {
  ASSERT_TRUE(log.opened.ok()) << where << log.opened.to_string();
  for (const uint32_t id : {1u, 2u}) {
    const RecoveredGroup* group = log.group(id);
    if (group == nullptr) {
      EXPECT_TRUE(log.groups_unknown) << where;
      continue;
    }
    const uint64_t last = id == 1 ? 4 : 2;
    EXPECT_TRUE(group->last == Index(last) || group->tail_suspect) << where << log.notes;
    EXPECT_TRUE(id != 1 || group->state == kVoted || group->tail_suspect) << where << log.notes;
    const std::string good = id == 1 ? kOne : kTwo;
    const std::string got = log.contents(id);
    std::vector<std::string> wanted;
    for (size_t at = 0; at < good.size();) {
      const size_t end = std::min(good.find(' ', at), good.size());
      wanted.push_back(good.substr(at, end - at));
      at = end + 1;
    }
    size_t holes = 0;
    for (size_t i = 0; i < group->last.value(); ++i) {
      const bool here = (" " + got + " ").contains(" " + wanted[i] + " ");
      const bool hole = (" " + got + " ").contains(" " + std::to_string(i + 1) + ":? ");
      EXPECT_TRUE(here != hole) << where << " " << got;
      holes += hole ? 1 : 0;
    }
    EXPECT_EQ(holes > 0, !group->holes.empty()) << where;
  }
}

// Flips one bit, and returns the number of entries that recovery reports as lost.
size_t lost_by_flip(Written& log, const std::map<std::string, std::string>& image, uint64_t byte) {
  log.crash(CrashEffect::kLose);
  log.disk.restore(image);
  log.disk.flip(log.path, byte, static_cast<int>(byte % 8));
  log.open();
  const std::string where = "byte " + std::to_string(byte) + " ";
  expect_nothing_lost(log, where);
  size_t lost = 0;
  for (const RecoveredGroup& group : log.groups) {
    EXPECT_FALSE(group.tail_suspect) << where << log.notes;
    for (const LogHole& hole : group.holes) {
      lost += hole.last - hole.first + 1;
    }
  }
  EXPECT_LE(lost, 1u) << where;
  EXPECT_FALSE(log.notes.empty()) << where << "damage is never passed over in silence";
  return lost;
}

TEST(wal_crash, a_flipped_bit_in_a_synced_batch_costs_at_most_one_entry) {
  for (const bool marked : {true, false}) {
    Written log;
    if (marked) {
      log.mark();
    }
    const auto image = log.disk.image();
    // Skip the opening batch and the mark: they have no items, and the next segment shows that
    // nothing is missing.
    const auto spans = batches_of(log.disk, log.path);
    size_t holes = 0;
    for (uint64_t byte = spans[1].begin; byte < spans[3].end; ++byte) {
      holes += lost_by_flip(log, image, byte);
      // A crash may have torn the header of a batch that nothing marks as durable.
      EXPECT_TRUE(log.damages > 0 || !marked) << byte << " " << log.notes;
      ASSERT_FALSE(::testing::Test::HasFailure());
    }
    EXPECT_EQ(holes, 3u + 3 + 5 + 3 + 3000 + 4) << "each byte of each payload, and nothing else";
  }
}

TEST(wal_crash, a_destroyed_range_of_synced_bytes_is_reported_and_never_truncated) {
  Written log;
  log.mark();
  const auto image = log.disk.image();
  const uint64_t size = batches_of(log.disk, log.path).back().begin;
  Prng prng(testing::seed(7));
  for (int i = 0; i < 600; ++i) {
    const uint64_t begin = prng.below(size);
    const uint64_t end = std::min(size, begin + 1 + prng.below(i % 2 == 0 ? 200 : 3000));
    auto damaged = image;
    std::fill_n(damaged[log.path].begin() + static_cast<ptrdiff_t>(begin), end - begin,
                i % 3 == 0 ? '\0' : '\x5a');
    log.crash(CrashEffect::kLose);
    log.disk.restore(damaged);
    for (int again = 0; again < 2; ++again) {
      log.open();
      expect_nothing_lost(log, std::to_string(begin) + ".." + std::to_string(end) + " ");
      if (::testing::Test::HasFailure()) {
        return;
      }
      log.crash(CrashEffect::kLose);
    }
  }
}

TEST(wal_crash, a_segment_cut_at_every_byte_loses_nothing_silently) {
  Written log;
  log.append(1, 5, {std::string(63'000, 'f')});  // does not fit, so a new segment begins
  ASSERT_TRUE(log.flush().ok());
  ASSERT_NE("wal/" + log.newest(), log.path);
  const auto image = log.disk.image();
  const uint64_t size = batches_of(log.disk, log.path).back().end;
  for (uint64_t cut = 0; cut < size; cut += cut < 1000 ? 1 : 13) {
    log.crash(CrashEffect::kLose);
    log.disk.restore(image);
    log.disk.cut(log.path, cut);
    log.open();
    ASSERT_TRUE(log.opened.ok());
    const RecoveredGroup* one = log.group(1);
    ASSERT_NE(one, nullptr);
    EXPECT_EQ(one->last, Index(5)) << cut;
    EXPECT_TRUE(log.groups_unknown || !one->holes.empty() || log.contents(1).starts_with(kOne))
        << cut;
    const RecoveredGroup* two = log.group(2);
    EXPECT_TRUE(two == nullptr || two->tail_suspect || two->last == Index(2)) << cut;
  }
}

TEST(wal_crash, a_shortened_segment_file_is_reported_as_possible_data_loss) {
  LogFixture log;
  log.loop.advance(Duration::seconds(1));  // lets the log create spare segments
  log.restart(CrashEffect::kKeep);
  log.append(1, 1, {"a", "b"});
  ASSERT_TRUE(log.flush().ok());
  const auto names = log.disk.list("wal").value();
  std::string newest;
  for (const std::string& name : names) {
    newest = name.starts_with("segment-") ? "wal/" + name : newest;
  }
  ASSERT_EQ(log.disk.node(newest).bytes.size(), log.options.segment_bytes);
  log.crash(CrashEffect::kLose);
  log.disk.cut(newest, 4096);
  log.open();
  ASSERT_NE(log.group(1), nullptr);
  EXPECT_TRUE(log.group(1)->tail_suspect);
  EXPECT_TRUE(log.groups_unknown);
}

// Acknowledges entries up to number 5 of group 1 in the newest segment, and returns its path.
std::string write_into_a_new_segment(Written& log, size_t spares, size_t filler_bytes) {
  log.options.spare_segments = spares;
  log.restart();
  log.mark();  // lets the log create its spares
  if (filler_bytes == 0) {
    log.restart();
  }
  log.append(1, 5, {std::string(filler_bytes, 'f')});
  EXPECT_TRUE(log.flush().ok());
  log.crash(CrashEffect::kLose);
  std::string newest;
  for (const auto& [path, bytes] : log.disk.image()) {
    newest = path.starts_with("wal/segment-") ? path : newest;
  }
  return newest;
}

// The segment is a spare or a new file. It begins with a restart, with a batch that does not fit
// into the one before, or with a batch that is larger than a segment.
TEST(wal_crash, a_truncated_deleted_or_zeroed_newest_segment_flags_all_groups_for_data_loss) {
  for (const auto& [spares, filler_bytes] :
       {std::pair<size_t, size_t>{0, 0}, {1, 0}, {0, 65'200}, {1, 65'200}, {1, 70'000}}) {
    Written log;
    const std::string path = write_into_a_new_segment(log, spares, filler_bytes);
    const auto image = log.disk.image();
    const std::string& bytes = image.at(path);
    const uint64_t end = batches_of(log.disk, path).back().end;
    std::vector<std::optional<std::string>> remains = {std::nullopt, std::string(bytes.size(), 0)};
    for (uint64_t cut = 0; cut < end; cut += cut < 400 ? 7 : 2'003) {
      remains.emplace_back(bytes.substr(0, cut));
    }
    for (const std::optional<std::string>& left : remains) {
      SCOPED_TRACE(path + " " + (left.has_value() ? std::to_string(left->size()) : "deleted"));
      auto damaged = image;
      damaged.erase(path);
      if (left.has_value()) {
        damaged[path] = *left;
      }
      log.crash(CrashEffect::kLose);
      log.disk.restore(damaged);
      for (int start = 0; start < 2; ++start, log.crash(CrashEffect::kLose)) {
        log.open();
        ASSERT_TRUE(log.opened.ok()) << log.opened.to_string();
        ASSERT_TRUE(log.damages > 0 || start > 0) << log.notes;
        ASSERT_TRUE(log.group(1)->tail_suspect && log.group(2)->tail_suspect) << log.notes;
      }
    }
  }
}

TEST(wal_crash, the_data_loss_flag_of_a_log_persists_until_the_caller_clears_it) {
  Written log;
  log.mark();
  const auto spans = batches_of(log.disk, log.path);
  const BatchSpan& second = spans[2];  // spans[0] is the opening batch
  auto image = log.disk.image();
  std::fill_n(image[log.path].begin() + static_cast<ptrdiff_t>(second.begin),
              second.end - second.begin, '\0');
  log.crash(CrashEffect::kLose);
  log.disk.restore(image);
  log.open();
  ASSERT_NE(log.group(1), nullptr);
  EXPECT_FALSE(log.group(1)->tail_suspect) << "its later item says where it stands";
  ASSERT_EQ(log.group(1)->holes.size(), 1u);
  EXPECT_EQ(log.group(1)->holes[0].first, Index(3));
  EXPECT_EQ(log.group(2), nullptr);
  EXPECT_TRUE(log.groups_unknown);

  // A group whose last item was lost stays suspect until it is explicitly trusted again, even if
  // entries are appended.
  image = log.disk.image();
  Written other;
  other.append(2, 3, {"tres"});
  ASSERT_TRUE(other.flush().ok());
  other.append(1, 5, {"five"});
  ASSERT_TRUE(other.flush().ok());
  const auto all = batches_of(other.disk, other.path);
  auto damaged = other.disk.image();
  std::fill_n(damaged[other.path].begin() + static_cast<ptrdiff_t>(all[4].begin),
              all[4].end - all[4].begin, '\0');
  other.crash(CrashEffect::kLose);
  other.disk.restore(damaged);
  other.open();
  EXPECT_FALSE(other.group(1)->tail_suspect);
  EXPECT_TRUE(other.group(2)->tail_suspect);
  other.append(2, 3, {"tres"});
  ASSERT_TRUE(other.flush().ok());
  other.restart();
  EXPECT_TRUE(other.group(2)->tail_suspect) << "more entries prove nothing";
  other.wal->clear_tail_suspect(GroupId(2));
  ASSERT_TRUE(other.flush().ok());
  other.restart();
  EXPECT_FALSE(other.group(2)->tail_suspect);
  EXPECT_EQ(other.contents(2), std::string(kTwo) + " 3:tres");
}

// Another leader's entry of term 1 at the same index was never committed; it must not fill the
// hole.
TEST(wal_crash, recovery_infers_the_terms_of_destroyed_entries_from_later_records) {
  LogFixture log;
  log.append(1, 1, {"one", "two"}, 1);
  log.state(1, {Term(1), NodeId(1), Index(1)});
  ASSERT_TRUE(log.flush().ok());
  log.append(1, 3, {"three", "four"}, 2);
  ASSERT_TRUE(log.flush().ok());
  log.append(1, 5, {"five"}, 3);
  ASSERT_TRUE(log.flush().ok());
  log.mark();
  const auto spans = batches_of(log.disk, kFirst);
  auto image = log.disk.image();
  std::fill_n(image[kFirst].begin() + static_cast<ptrdiff_t>(spans[2].begin),
              spans[2].end - spans[2].begin, '\0');
  log.crash(CrashEffect::kLose);
  log.disk.restore(image);
  log.open();
  const RecoveredGroup& group = *log.group(1);
  EXPECT_EQ(log.contents(1), "1:one 2:? 3:? 4:? 5:five");
  std::string terms;
  for (const TermRun& run : group.terms) {
    terms += std::to_string(run.first.value()) + ":" + std::to_string(run.term.value()) + " ";
  }
  EXPECT_EQ(terms, "0:0 1:1 2:2 5:3 ");
}

TEST(wal_crash, a_repaired_entry_survives_a_restart) {
  Written log;
  log.mark();
  const std::string& bytes = log.disk.node(log.path).bytes;
  log.crash(CrashEffect::kLose);
  log.disk.flip(log.path, bytes.find("two"), 1);
  log.open();
  EXPECT_EQ(log.contents(1), "1:one 2:? 3:three 4:four");
  log.append(1, 2, {"two"});
  EXPECT_EQ(log.contents(1), kOne);
  ASSERT_TRUE(log.flush().ok());
  log.restart();
  EXPECT_EQ(log.contents(1), kOne);
  EXPECT_TRUE(log.group(1)->holes.empty());
}

TEST(wal_crash, overwriting_a_damaged_entry_with_another_term_truncates_later_entries) {
  Written log;
  log.mark();
  const std::string& bytes = log.disk.node(log.path).bytes;
  log.crash(CrashEffect::kLose);
  log.disk.flip(log.path, bytes.find("three"), 1);
  log.open();
  log.append(1, 3, {"THREE"}, 2);
  ASSERT_TRUE(log.flush().ok());
  log.restart();
  EXPECT_EQ(log.contents(1), "1:one 2:two 3:THREE");
}

TEST(wal_crash, bit_rot_found_by_a_read_marks_only_that_entry_as_damaged) {
  Written log;
  const std::string& bytes = log.disk.node(log.path).bytes;
  log.disk.flip(log.path, bytes.find("three"), 1);
  EXPECT_EQ(log.wal->read(GroupId(1), Index(3), Index(3), 100).status().code(), Code::kCorrupted);
  EXPECT_EQ(log.contents(1), "1:one 2:two 3:? 4:four");
  EXPECT_EQ(log.contents(2), kTwo);
}

TEST(wal_crash, an_entry_stays_marked_as_damaged_after_its_segment_is_deleted) {
  LogFixture log;
  log.options.segment_bytes = 4096;
  log.options.rewrite_after_segments = 2;
  log.restart();
  log.append(2, 1, {"a", "DAMAGE", "c", "LAST"});
  ASSERT_TRUE(log.flush().ok());
  log.loop.advance(Duration::seconds(1));
  log.crash(CrashEffect::kLose);
  for (auto& [path, node] : log.disk.names()) {
    for (const char* what : {"DAMAGE", "LAST"}) {
      if (const size_t at = node->bytes.find(what); at != std::string::npos) {
        log.disk.flip(path, at, 2);
      }
    }
  }
  log.open();
  ASSERT_EQ(log.contents(2), "1:a 2:? 3:c 4:?");
  for (uint64_t i = 1; i <= 300; ++i) {
    log.append(1, i, {std::string(100, 'x')});
    log.wal->compact(GroupId(1), Index(i - 1), Term(1));
    ASSERT_TRUE(log.flush().ok());
  }
  log.restart();
  EXPECT_EQ(log.contents(2), "1:a 2:? 3:c 4:?");
  EXPECT_EQ(log.group(2)->last, Index(4));
  EXPECT_EQ(log.group(2)->holes.size(), 2u);
}

TEST(wal_crash, acknowledged_entries_survive_a_failure_of_any_disk_operation) {
  for (const bool for_good : {false, true}) {
    for (uint64_t operation = 1; operation < 120; ++operation) {
      LogFixture log;
      log.options.segment_bytes = 4096;
      log.options.spare_segments = 1;
      log.prng = Prng(operation);
      log.restart();
      log.disk.fail_at(operation, for_good);
      uint64_t acknowledged = 0;
      for (uint64_t i = 1; i <= 60; ++i) {
        log.append(1, i, {std::string(200, 'x')});
        if (i > 10) {
          log.wal->compact(GroupId(1), Index(i - 10), Term(1));
        }
        const Status status = log.flush();
        ASSERT_FALSE(acknowledged < i - 1 && status.ok()) << "acknowledged after a failure";
        acknowledged = status.ok() ? i : acknowledged;
        log.loop.advance(Duration::millis(2));
      }
      log.restart(operation % 3 == 0 ? CrashEffect::kTear : CrashEffect::kLose);
      ASSERT_TRUE(log.opened.ok()) << log.opened.to_string();
      if (acknowledged > 0) {
        ASSERT_EQ(log.groups.size(), 1u) << operation;
        EXPECT_GE(log.groups[0].last.value(), acknowledged) << operation;
        EXPECT_TRUE(log.groups[0].holes.empty()) << operation << log.notes;
        EXPECT_FALSE(log.groups[0].tail_suspect) << operation << log.notes;
      }
      EXPECT_EQ(log.damages, 0u) << operation << log.notes << "a crash is no damage";
    }
  }
}

TEST(wal_crash, a_crash_at_every_step_of_freeing_segments_at_a_start_loses_nothing) {
  Written log;
  log.options.rewrite_after_segments = 2;
  log.restart();
  log.crash(CrashEffect::kLose);
  const auto image = log.disk.image();
  for (const CrashEffect mode : {CrashEffect::kKeep, CrashEffect::kLose, CrashEffect::kTear}) {
    bool failed = true;
    for (uint64_t operation = 1; failed; ++operation) {
      log.crash(CrashEffect::kLose);
      log.disk.restore(image);
      log.disk.fail_at(operation, true);
      log.open();
      failed = !log.opened.ok();
      ASSERT_TRUE(failed || log.wal->stats().segments <= 2);
      log.restart(mode);
      ASSERT_TRUE(log.opened.ok()) << log.opened.to_string();
      EXPECT_EQ(log.contents(1), kOne) << "operation " << operation;
      EXPECT_EQ(log.contents(2), kTwo);
      EXPECT_EQ(log.damages, 0u) << log.notes;
      ASSERT_LT(operation, 100u);
    }
  }
}

TEST(wal_crash, a_crash_at_every_step_of_recovery_changes_nothing) {
  Written log;
  log.append(1, 5, {"five"});
  log.wal->flush([](Status) {});
  log.crash(CrashEffect::kTear);
  const auto image = log.disk.image();
  log.open();
  const std::string one = log.contents(1);
  for (const CrashEffect mode : {CrashEffect::kKeep, CrashEffect::kLose, CrashEffect::kTear}) {
    bool failed = true;
    for (uint64_t operation = 1; failed; ++operation) {
      log.crash(CrashEffect::kLose);
      log.disk.restore(image);
      log.disk.fail_at(operation, true);
      log.open();
      failed = !log.opened.ok();
      log.restart(mode);
      ASSERT_TRUE(log.opened.ok()) << log.opened.to_string();
      EXPECT_EQ(log.contents(1), one) << "operation " << operation;
      EXPECT_EQ(log.contents(2), kTwo);
      EXPECT_TRUE(log.group(1)->holes.empty() && !log.group(1)->tail_suspect);
      ASSERT_LT(operation, 100u);
    }
  }
}

TEST(wal_crash, an_unreadable_sector_damages_its_entries_but_the_log_still_opens) {
  Written log;
  log.mark();
  log.append(2, 3, {std::string(20'000, 'q')});
  ASSERT_TRUE(log.flush().ok());
  log.mark();
  log.crash(CrashEffect::kKeep);
  log.disk.node(log.path).bad_sectors.insert(3);
  log.open();
  ASSERT_TRUE(log.opened.ok());
  EXPECT_NE(log.notes.find("cannot read 4096 bytes"), std::string::npos) << log.notes;
  EXPECT_EQ(log.contents(1), kOne);
  EXPECT_EQ(log.contents(2), std::string(kTwo) + " 3:?");
}

TEST(wal_crash, an_unreadable_sector_of_an_unreplicated_group_fails_the_open_and_loses_nothing) {
  Written log;
  log.mark();
  log.append(2, 3, {std::string(20'000, 'q')});
  ASSERT_TRUE(log.flush().ok());
  for (const bool marked : {false, true}) {
    SCOPED_TRACE(marked);
    if (marked) {
      log.mark();
    }
    log.crash(CrashEffect::kKeep);
    log.options.is_sole_replica = [](GroupId, const RecoveredGroup* found) {
      return found != nullptr;
    };
    const auto before = log.disk.image();
    log.disk.node(log.path).bad_sectors = {3};
    log.open();
    EXPECT_EQ(log.opened.code(), Code::kUnavailable) << log.opened.to_string();
    EXPECT_EQ(log.disk.image(), before);
    log.disk.node(log.path).bad_sectors.clear();
    log.open();
    ASSERT_TRUE(log.opened.ok()) << log.opened.to_string();
    EXPECT_EQ(log.contents(2), std::string(kTwo) + " 3:q*20000");
  }
}

TEST(wal_crash, a_log_of_which_nothing_can_be_read_is_refused) {
  Written log;
  log.crash(CrashEffect::kLose);
  for (auto& [path, node] : log.disk.names()) {
    std::fill(node->bytes.begin(), node->bytes.end(), '\x11');
    node->durable = node->bytes;
  }
  log.open();
  EXPECT_EQ(log.opened.code(), Code::kCorrupted);
}

TEST(wal_crash, a_missing_segment_is_detected) {
  LogFixture log;
  log.options.segment_bytes = 4096;
  log.restart();
  for (uint64_t i = 1; i <= 40; ++i) {
    log.append(1, i, {std::string(500, 'x')});
    ASSERT_TRUE(log.flush().ok());
  }
  log.crash(CrashEffect::kLose);
  auto image = log.disk.image();
  ASSERT_GE(image.size(), 5u);
  auto middle = image.begin();
  std::advance(middle, 3);
  image.erase(middle);
  log.disk.restore(image);
  log.open();
  ASSERT_TRUE(log.opened.ok());
  EXPECT_TRUE(log.groups_unknown);
  EXPECT_EQ(log.groups[0].last, Index(40));
  EXPECT_FALSE(log.groups[0].holes.empty());
}

}  // namespace
}  // namespace quorate::wal
