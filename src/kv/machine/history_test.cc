// SPDX-License-Identifier: Apache-2.0
#include "kv/machine/history.h"

#include <gtest/gtest.h>

#include <map>
#include <random>
#include <string>
#include <vector>

namespace quorate::kv {
namespace {

std::vector<ChangeHistory::Entry> entries_of(const ChangeHistory& history) {
  std::vector<ChangeHistory::Entry> entries;
  history.visit(history.begin(), [&entries](ChangeHistory::Entry& entry) {
    entries.push_back(entry);
    return true;
  });
  return entries;
}

void expect_equal(const ChangeHistory::Entry& found, const ChangeHistory::Entry& given) {
  EXPECT_EQ(found.keyspace, given.keyspace);
  EXPECT_EQ(found.change, given.change);
  EXPECT_EQ(found.uncompressed_sizes.value, given.uncompressed_sizes.value);
  EXPECT_EQ(found.uncompressed_sizes.previous, given.uncompressed_sizes.previous);
  EXPECT_EQ(found.timestamp, given.timestamp);
  EXPECT_EQ(found.expires, given.expires);
}

TEST(kv_history, every_field_of_a_recorded_change_is_read_back_unchanged) {
  constexpr uint64_t kGreat = uint64_t{1} << 40;
  std::vector<ChangeHistory::Entry> given;
  given.push_back({.change = {.revision = Revision(1), .key = "a", .version = 1},
                   .timestamp = Stamp::from_micros(1'000)});
  given.push_back({.keyspace = KeyspaceId(300),
                   .change = {.revision = Revision(2),
                              .key = "b",
                              .value = "packed",
                              .version = kGreat,
                              .previous = "packed too",
                              .had_previous = true},
                   .uncompressed_sizes = {.value = kGreat, .previous = 200},
                   .timestamp = Stamp::from_micros(900),
                   .expires = Stamp::from_micros(5'000)});
  given.push_back({.change = {.kind = Change::Kind::kDelete,
                              .revision = Revision(3),
                              .key = "a",
                              .had_previous = true},
                   .timestamp = Stamp::from_millis(1'000'000'000'000)});
  ChangeHistory history;
  for (const ChangeHistory::Entry& entry : given) {
    history.append(entry);
  }
  const std::vector<ChangeHistory::Entry> found = entries_of(history);
  ASSERT_EQ(found.size(), given.size());
  for (size_t at = 0; at < found.size(); ++at) {
    expect_equal(found[at], given[at]);
  }
}

// Blocks have a fixed size, but that must not limit the size of a change.
TEST(kv_history, keeps_a_change_that_is_longer_than_a_block) {
  const std::string value(1'000'000, 'v');
  const std::string previous(300'000, 'p');
  ChangeHistory history;
  history.append({.change = {.revision = Revision(1), .key = "small", .version = 1}});
  history.append({.change = {.revision = Revision(2),
                             .key = "great",
                             .value = value,
                             .version = 2,
                             .previous = previous,
                             .had_previous = true}});
  history.append({.change = {.revision = Revision(3), .key = "small", .version = 2}});
  const std::vector<ChangeHistory::Entry> found = entries_of(history);
  ASSERT_EQ(found.size(), 3u);
  EXPECT_EQ(found[0].change.key, "small");
  EXPECT_TRUE(found[1].change.value == value && found[1].change.previous == previous);
  EXPECT_EQ(found[2].change.version, 2u);
  EXPECT_EQ(history.begin(), Revision());
}

// Appends `count` changes as one command, as the machine does. Each overwrites a previous value.
void append(ChangeHistory& history, size_t count, std::string_view value,
            std::string_view previous) {
  history.begin_entry();
  history.begin_command();
  for (; count > 0; --count) {
    history.append({.change = {.revision = history.end().next(),
                               .key = "k",
                               .value = value,
                               .version = 2,
                               .previous = previous,
                               .had_previous = true}});
  }
}

void append_commands(ChangeHistory& history, size_t count) {
  const std::string small(100, 's');
  for (; count > 0; --count) {
    append(history, 1, small, small);
  }
}

TEST(kv_history, an_up_to_date_watcher_can_read_the_changes_of_the_largest_command) {
  const std::string great(limits::kValueBytesMax, 'v');
  // Test a single put, and a batch of the maximum request size.
  for (const size_t count : {size_t{1}, size_t{2}}) {
    ChangeHistory history;
    append_commands(history, 10'000);
    const Revision read = history.end();
    append(history, count, great, great);
    append_commands(history, 10'000);  // in the same turn
    EXPECT_LE(history.begin(), read);
    const std::vector<ChangeHistory::Entry> found = entries_of(history);
    const ChangeHistory::Entry& first = found[found.size() - 10'000 - count];
    EXPECT_TRUE(first.change.value == great);
    EXPECT_FALSE(first.change.had_previous) << "it would cost as much again";
  }
}

TEST(kv_history, large_changes_are_limited_in_total_size_and_the_newest_are_kept) {
  const std::string great(limits::kValueBytesMax, 'v');
  ChangeHistory history;
  for (int command = 0; command < 20; ++command) {
    append(history, 1, great, great);
    ASSERT_LE(history.memory_bytes(), ChangeHistory::kBytesMax + 1'024);
  }
  EXPECT_GE(entries_of(history).size(), 3u);
  EXPECT_GT(history.begin(), Revision());
}

TEST(kv_history, a_large_deletion_keeps_previous_values_only_up_to_the_size_limit) {
  const std::string great(ChangeHistory::kOldValueBytesMax / 16, 'v');
  ChangeHistory history;
  append(history, 100, "", great);
  const std::vector<ChangeHistory::Entry> found = entries_of(history);
  ASSERT_EQ(found.size(), 100u);
  for (size_t at = 0; at < found.size(); ++at) {
    EXPECT_EQ(found[at].change.had_previous, at < 16) << at;
  }
}

TEST(kv_history, a_read_does_not_depend_on_the_reads_before_it) {
  ChangeHistory history(256 * 1024);
  std::map<uint64_t, std::string> keys;  // by revision; the length of a key gives its time
  std::mt19937_64 random(1);
  const auto time_of = [](std::string_view key) {
    return Stamp() + Duration::micros(static_cast<int64_t>(key.size()));
  };
  const auto append = [&] {
    const uint64_t revision = history.end().value() + 1 + random() % 2;
    const std::string& key = keys[revision] = std::string(1 + random() % 4'000, 'k');
    history.begin_command();
    history.append(
        {.change = {.revision = Revision(revision), .key = key}, .timestamp = time_of(key)});
  };
  const auto check_read = [&] {
    const uint64_t count = history.end().value() - history.begin().value();
    const uint64_t after = history.end().value() - random() % (std::min<uint64_t>(count, 40) + 1);
    auto expected = keys.upper_bound(after);
    history.visit(Revision(after), [&](const ChangeHistory::Entry& entry) {
      const bool matches =
          expected != keys.end() && entry.change.revision.value() == expected->first &&
          entry.change.key == expected->second && entry.timestamp == time_of(expected->second);
      EXPECT_TRUE(matches) << "after " << after;
      return matches && ++expected != keys.end();
    });
    EXPECT_TRUE(expected == keys.end()) << "after " << after;
  };
  for (int step = 0; step < 5'000 && !HasFailure(); ++step) {
    const ChangeHistory::Savepoint savepoint = history.savepoint();
    for (int count = 0; count < 3; ++count) {
      append();
    }
    check_read();
    if (random() % 3 == 0) {
      history.roll_back_to(savepoint);
    } else if (random() % 50 == 0) {
      history.reset(savepoint.end);
    }
    keys.erase(keys.upper_bound(history.end().value()), keys.end());
  }
}

}  // namespace
}  // namespace quorate::kv
