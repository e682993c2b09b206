// SPDX-License-Identifier: Apache-2.0
// Tests of logs that have freed their first segments: entries that were rewritten into later
// segments are found, or their loss is detected.
#include <gtest/gtest.h>

#include <algorithm>

#include "wal/log_fixture_test.h"
#include "wal/segments.h"

namespace quorate::wal {
namespace {

// A log that has freed its first segments. Group 2 has written nothing since: its entry and its
// bounds are at the start of the oldest remaining segment, or were repeated in later ones.
struct Freed : LogFixture {
  Freed() {
    options.segment_bytes = 4096;
    options.rewrite_after_segments = 4;
    restart();
    append(2, 1, {"old"});
    for (uint64_t i = 1; i <= 200; ++i) {
      append(1, i, {std::string(500, 'x')});
      EXPECT_TRUE(flush().ok());
      wal->compact(GroupId(1), Index(i), Term(1));
    }
    mark();
    crash(CrashEffect::kLose);
  }
  std::string oldest() const { return disk.image().lower_bound("wal/segment-")->first; }
};

TEST(wal_crash, damage_at_the_start_of_the_oldest_segment_is_detected) {
  bool hit = false;
  for (size_t sectors = 1; sectors <= 8; ++sectors) {
    SCOPED_TRACE(sectors);
    Freed log;
    ASSERT_NE(log.oldest(), "wal/" + segment_name(1));
    std::string& bytes = log.disk.node(log.oldest()).bytes;
    std::fill_n(bytes.begin(), std::min(bytes.size(), 512 * sectors), '\0');
    log.disk.node(log.oldest()).durable = bytes;
    log.open();
    ASSERT_TRUE(log.opened.ok());
    EXPECT_TRUE(log.groups_unknown || log.group(2) != nullptr) << log.notes;
    const RecoveredGroup* group = log.group(2);
    const bool whole = group != nullptr && log.contents(2) == "1:old";
    hit = hit || !whole;
    EXPECT_TRUE(whole || group == nullptr || group->tail_suspect) << log.contents(2);
  }
  EXPECT_TRUE(hit) << "the damage never reached the group";
}

// If a group's entries were rewritten, later items show where they end and that they were
// committed, but not their terms.
struct MovedForward : Freed {
  explicit MovedForward(uint64_t steps) {
    open();
    append(2, 2, {"new"}, 2);
    fill(201, 220);
    state(2, {Term(3), NodeId(1), Index(2)});
    append(2, 3, {"end"}, 3);
    fill(221, 220 + steps);
    mark();
    crash(CrashEffect::kLose);
    image = disk.image();
  }
  void fill(uint64_t first, uint64_t last) {
    for (uint64_t i = first; i <= last; ++i) {
      append(1, i, {std::string(500, 'x')});
      EXPECT_TRUE(flush().ok());
      wal->compact(GroupId(1), Index(i), Term(1));
    }
  }
  // True if recovery finds all of group 2 without this batch. Whatever it finds must be correct.
  bool is_whole_without(const std::string& path, const BatchSpan& batch) {
    auto damaged = image;
    std::fill_n(damaged[path].begin() + static_cast<ptrdiff_t>(batch.begin),
                batch.end - batch.begin, '\0');
    disk.restore(damaged);
    open();
    const RecoveredGroup* found = group(2);
    const bool whole = found != nullptr && contents(2) == "1:old 2:new 3:end";
    for (uint64_t i = 1; found != nullptr && i <= found->state.commit.value(); ++i) {
      const auto after = std::find_if(found->terms.begin(), found->terms.end(),
                                      [i](const TermRun& run) { return run.first > Index(i); });
      EXPECT_TRUE(found->last < Index(i) || (after - 1)->term == Term(i)) << i << "\n" << notes;
    }
    EXPECT_TRUE(whole || found == nullptr || found->tail_suspect || !found->holes.empty());
    crash(CrashEffect::kLose);
    disk.restore(image);
    return whole;
  }

  std::map<std::string, std::string> image;
};

TEST(wal_crash, a_lost_batch_never_changes_the_term_of_a_committed_entry) {
  size_t lost = 0;
  for (uint64_t steps = 1; steps <= 30; ++steps) {
    MovedForward log(steps);
    for (const auto& [path, bytes] : log.image) {
      if (segment_number(path.substr(4)) == 0) {
        continue;
      }
      for (const BatchSpan& batch : batches_of(log.disk, path)) {
        SCOPED_TRACE(std::to_string(steps) + " steps, batch " + std::to_string(batch.number));
        lost += log.is_whole_without(path, batch) ? 0 : 1;
      }
    }
  }
  EXPECT_GT(lost, 0u) << "the damage never reached the group";
}

TEST(wal_crash, a_missing_oldest_segment_is_detected) {
  Freed log;
  auto image = log.disk.image();
  image.erase(log.oldest());
  log.disk.restore(image);
  log.open();
  ASSERT_TRUE(log.opened.ok());
  EXPECT_TRUE(log.groups_unknown);
  EXPECT_NE(log.notes.find("cannot be read"), std::string::npos) << log.notes;
}

TEST(wal_crash, a_log_that_has_freed_segments_reopens_without_reported_damage) {
  Freed log;
  log.open();
  ASSERT_TRUE(log.opened.ok());
  EXPECT_FALSE(log.groups_unknown);
  EXPECT_EQ(log.notes, "");
  EXPECT_EQ(log.contents(2), "1:old");
  EXPECT_FALSE(log.group(2)->tail_suspect);
}

}  // namespace
}  // namespace quorate::wal
