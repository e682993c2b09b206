// SPDX-License-Identifier: Apache-2.0
// Tests of schema evolution: which verbs of a newer release an older one can decode.
#include "verb/bytes.h"

#include <gtest/gtest.h>

#include "verb/check.h"
#include "verb/declared_test.h"
#include "verb/records_test.h"
#include "verb/verb_machine_base.h"

namespace quorate::verb {
namespace {

struct Done {
  static void fields(auto&, auto&) {}
  bool operator==(const Done&) const = default;
};

struct Paint {
  using Answer = Done;
  static constexpr Verb kVerb = {.name = "paint", .text = "Paint a wall."};
  std::string_view wall = {};
  static constexpr void fields(auto& self, auto& io) { io("wall", self.wall); }
  bool operator==(const Paint&) const = default;
};

// A later release has appended a field in format level 3, and one more in level 5.
constexpr Rule kColour = {.max = 7, .since = 1};
constexpr Rule kCoats = {.since = 2};
struct NewPaint {
  using Answer = Done;
  static constexpr Verb kVerb = {
      .name = "paint", .text = "Paint a wall.", .version = 2, .levels = {0, 3, 5}};
  std::string_view wall = {};
  uint64_t colour = 0;
  uint64_t coats = 0;
  static constexpr void fields(auto& self, auto& io) {
    io("wall", self.wall);
    io("colour", self.colour, kColour);
    io("coats", self.coats, kCoats);
  }
  bool operator==(const NewPaint&) const = default;
};

using Old = std::variant<Paint>;
using New = std::variant<NewPaint, Paint>;
using OldMachine = VerbMachineBase<Old, Old, std::variant<Status, Done>>;

TEST(verb_bytes, a_command_is_encoded_in_the_oldest_version_that_can_represent_it) {
  const struct {
    NewPaint verb;
    std::string_view bytes;
    uint8_t level;
  } kRows[] = {
      {{"w", 0, 0}, "000177", 0},
      {{"w", 6, 0}, "40017706", 3},
      {{"w", 0, 2}, "8001770002", 5},
  };
  for (const auto& row : kRows) {
    std::string bytes;
    EXPECT_EQ(write_verb<New>(row.verb, bytes), row.level);
    EXPECT_EQ(hex(bytes), row.bytes);
    New back;
    EXPECT_TRUE(read_value(bytes, back));
    EXPECT_EQ(back, New(row.verb));
    const Result<Old> older = OldMachine::decode_command(bytes);
    EXPECT_EQ(older.ok(), row.level == 0);
    if (!older.ok()) {
      EXPECT_EQ(older.status().code(), Code::kCorrupted) << "the replica must halt";
    }
  }
}

TEST(verb_bytes, an_older_release_does_not_mistake_a_new_command_for_another) {
  EXPECT_EQ(OldMachine::decode_command(verb_bytes(New(Paint{"w"}))).status().code(),
            Code::kCorrupted);
}

// A verb whose list items have gained fields.
struct PaintAll {
  using Answer = Done;
  static constexpr Verb kVerb = {
      .name = "paint_all", .text = "Paint walls.", .version = 2, .levels = {0, 3, 5}};
  std::vector<NewPaint> walls = {};
  static constexpr void fields(auto& self, auto& io) { io("walls", self.walls); }
  bool operator==(const PaintAll&) const = default;
};

TEST(verb_bytes, a_new_field_of_a_nested_item_raises_the_version_of_its_command) {
  std::string bytes;
  EXPECT_EQ(write_verb<std::variant<PaintAll>>(PaintAll{{{"v", 0, 0}, {"w", 6, 0}}}, bytes), 3);
  std::variant<PaintAll> back;
  EXPECT_TRUE(read_value(bytes, back));
  EXPECT_EQ(std::get<PaintAll>(back), (PaintAll{{{"v", 0, 0}, {"w", 6, 0}}}));
}

TEST(verb_bytes, copying_a_command_preserves_fields_added_in_later_versions) {
  const NewPaint verb{"w", 6, 2};
  EXPECT_EQ(*OwnedVerb(verb), verb);
}

// ---- adding fields to a record ------------------------------------------------------------------

struct Size {
  uint64_t height = 0;
  uint64_t width = 0;  // added later, so old records lack it
  static constexpr Rule kWidth = {.since = 1};
  static void fields(auto& self, auto& io) {
    io("height", self.height);
    io("width", self.width, kWidth);
  }
  bool operator==(const Size&) const = default;
};

struct OldWall {
  Size size = {};
  std::string_view owner = {};
  static void fields(auto& self, auto& io) {
    io("size", self.size);
    io("owner", self.owner);
  }
  bool operator==(const OldWall&) const = default;
};

struct Wall {
  Size size = {};
  std::string_view owner = {};
  uint64_t windows = 0;
  static constexpr Rule kWindows = {.since = 1};
  static void fields(auto& self, auto& io) {
    io("size", self.size);
    io("owner", self.owner);
    io("width", self.size.width, Size::kWidth);
    io("windows", self.windows, kWindows);
  }
  bool operator==(const Wall&) const = default;
};

TEST(verb_records, records_of_older_releases_are_read) {
  expect_record<Wall>({"010164", "01016404", "0101640405"});
}

TEST(verb_records, the_old_encoding_is_written_until_a_new_field_is_set) {
  const struct {
    Wall wall;
    std::string_view bytes;
  } kRows[] = {
      {{{5, 0}, "w", 0}, "050177"},
      {{{5, 6}, "w", 0}, "05017706"},
      {{{5, 0}, "w", 7}, "0501770007"},
  };
  EXPECT_EQ(encode_record(OldWall{{5, 0}, "w"}), encode_record(kRows[0].wall));
  for (const auto& row : kRows) {
    EXPECT_EQ(hex(encode_record(row.wall)), row.bytes);
    const std::string bytes = from_hex(row.bytes);
    Wall back;  // holds views into `bytes`
    EXPECT_TRUE(read_value(bytes, back));
    EXPECT_EQ(back, row.wall) << row.bytes;
  }
}

TEST(verb_records, truncated_and_noncanonical_records_are_detected) {
  Wall back;
  for (const std::string_view bytes :
       {"", "05", "0501", "05017700", "0501770600", "05017706ff", "050177060701"}) {
    EXPECT_FALSE(read_value(from_hex(bytes), back)) << bytes;
  }
}

struct Timings {
  static constexpr Rule kAdded = {.since = 1};
  Duration first = {};
  Duration added = {};
  static constexpr void fields(auto& self, auto& io) {
    io("first", self.first);
    io("added", self.added, kAdded);
  }
};

TEST(verb_records, every_duration_is_written_as_one_that_the_decoder_accepts) {
  for (const int64_t nanos : {INT64_MIN, int64_t{-5'000}, int64_t{-1}, int64_t{0}, int64_t{999},
                              int64_t{1'000}, INT64_MAX}) {
    const Duration duration = Duration::nanos(nanos);
    Timings read;
    ASSERT_TRUE(read_value(encode_record(Timings{duration, duration}), read)) << nanos;
    EXPECT_EQ(read.first.micros(), std::max<int64_t>(duration.micros(), 0));
    EXPECT_EQ(read.added, read.first);
  }
}

TEST(verb_check, an_error_names_the_field_and_its_allowed_values) {
  const struct {
    Rule rule;
    LimitUnit measure;
    uint64_t value;
    std::string_view text;
  } kRows[] = {
      {{.min = 1, .max = 9}, LimitUnit::kNumber, 0, "'x' must be from 1 to 9"},
      {{.min = 2}, LimitUnit::kNumber, 0, "'x' must be at least 2"},
      {{.min = 1'500, .max = 7'200'000}, LimitUnit::kMillis, 1, "'x' must be from 1500ms to 2h"},
      {{.max = 60'000, .allows_zero = true},
       LimitUnit::kMillis,
       70'000,
       "'x' must be at most 1m, or 0"},
      {{.min = 1}, LimitUnit::kBytes, 0, "'x' must not be empty"},
      {{.min = 4}, LimitUnit::kBytes, 1, "'x' must have at least 4 bytes"},
      {{.max = 2'048}, LimitUnit::kBytes, 5'000, "'x' must have at most 2 KiB"},
      {{.max = 1}, LimitUnit::kItems, 2, "'x' must have at most 1 item"},
  };
  for (const auto& row : kRows) {
    EXPECT_EQ(limit_violation_error("x", row.value, row.rule, row.measure).message(), row.text);
  }
  EXPECT_TRUE(check(NewPaint{"", 7, 0}).ok());
  EXPECT_EQ(check(NewPaint{"", 8, 0}).message(), "'colour' must be from 0 to 7");
}

}  // namespace
}  // namespace quorate::verb
