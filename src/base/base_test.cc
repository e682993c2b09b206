// SPDX-License-Identifier: Apache-2.0
// Tests of the basics: codec, checksums, hashes, the status table and function wrappers.
#include <gtest/gtest.h>

#include <bit>
#include <limits>
#include <memory>
#include <set>

#include "base/bytes.h"
#include "base/codec.h"
#include "base/crc.h"
#include "base/format.h"
#include "base/function.h"
#include "base/hash.h"
#include "base/prng.h"
#include "base/status.h"
#include "base/text.h"
#include "base/time.h"

namespace quorate {
namespace {

static_assert(std::endian::native == std::endian::little, "fixed integers are copied as they lie");

TEST(codec, values_round_trip_through_their_encoding) {
  std::string out;
  Writer writer(out);
  writer.u8(200);
  writer.u16(65000);
  writer.u32(4'000'000'000);
  writer.u64(std::numeric_limits<uint64_t>::max());
  writer.boolean(true);
  writer.stamp(Stamp::from_micros(-5));
  writer.id(Index(300));
  writer.bytes("hello");
  Reader reader(out);
  EXPECT_EQ(reader.u8(), 200);
  EXPECT_EQ(reader.u16(), 65000);
  EXPECT_EQ(reader.u32(), 4'000'000'000);
  EXPECT_EQ(reader.u64(), std::numeric_limits<uint64_t>::max());
  EXPECT_TRUE(reader.boolean());
  EXPECT_EQ(reader.stamp(), Stamp::from_micros(-5));
  EXPECT_EQ(reader.id<Index>(), Index(300));
  EXPECT_EQ(reader.bytes(), "hello");
  EXPECT_TRUE(reader.done());
}

TEST(codec, the_fixed_size_writer_produces_the_same_bytes_as_the_general_writer) {
  const auto write = [](auto& to, uint64_t value) {
    to.u8(7);
    to.u16(65000);
    to.u32(4'000'000'000);
    to.u64(value);
    to.varint(value);
    to.id(Index(value));
  };
  std::string expected;
  Writer writer(expected);
  std::string out = "before";
  FixedBufferWriter<40> gathered;
  for (const uint64_t value : {uint64_t{0}, uint64_t{127}, uint64_t{128}, uint64_t{300},
                               std::numeric_limits<uint64_t>::max()}) {
    write(writer, value);
    write(gathered, value);
    gathered.move_to(out);
    EXPECT_TRUE(gathered.view().empty());
  }
  EXPECT_EQ(out, "before" + expected);
}

TEST(codec, varints_of_every_length_round_trip) {
  for (int bit = 0; bit < 64; ++bit) {
    for (const uint64_t value : {uint64_t{1} << bit, (uint64_t{1} << bit) - 1}) {
      std::string out;
      Writer(out).varint(value);
      Reader reader(out);
      EXPECT_EQ(reader.varint(), value);
      EXPECT_TRUE(reader.done());
    }
  }
}

struct BadVarint {
  std::string bytes;
  const char* why;
};

TEST(codec, a_bad_varint_fails_all_later_reads) {
  const BadVarint rows[] = {
      {"", "nothing there"},
      {"\x80", "cut short"},
      {std::string(10, '\xff'), "does not fit 64 bits"},
      {std::string(9, '\xff') + "\x02", "one bit too many"},
      {std::string(11, '\x80'), "too long"},
  };
  for (const BadVarint& row : rows) {
    Reader reader(row.bytes);
    EXPECT_EQ(reader.varint(), 0u) << row.why;
    EXPECT_FALSE(reader.ok()) << row.why;
    EXPECT_EQ(reader.u8(), 0) << row.why;
    EXPECT_FALSE(reader.ok()) << row.why;
  }
}

TEST(codec, a_length_beyond_the_input_reads_nothing) {
  for (const uint64_t length : {uint64_t{3}, uint64_t{1} << 40, ~uint64_t{0}}) {
    std::string out;
    Writer writer(out);
    writer.varint(length);
    writer.raw("ab");
    Reader reader(out);
    EXPECT_EQ(reader.bytes(), "");
    EXPECT_FALSE(reader.ok());
  }
}

TEST(codec, a_count_that_cannot_fit_is_refused) {
  std::string out;
  Writer writer(out);
  writer.varint(1000);
  writer.raw("12345678");
  Reader reader(out);
  EXPECT_EQ(reader.count(1), 0u);
  EXPECT_FALSE(reader.ok());
}

TEST(codec, an_id_wider_than_its_type_is_refused) {
  std::string out;
  Writer(out).varint(uint64_t{1} << 32);
  Reader reader(out);
  EXPECT_EQ(reader.id<NodeId>(), NodeId());
  EXPECT_FALSE(reader.ok());
}

TEST(crc, hardware_and_software_crc_match_the_published_values) {
  EXPECT_EQ(crc32c("123456789"), 0xe3069283u);
  EXPECT_EQ(crc32c(std::string(32, '\0')), 0x8a9136aau);
  Prng prng(1);
  for (size_t size = 0; size < 70; ++size) {
    std::string bytes(size, ' ');
    for (char& byte : bytes) {
      byte = static_cast<char>(prng.next());
    }
    EXPECT_EQ(crc32c(bytes), crc32c_portable(bytes));
    EXPECT_EQ(crc32c(bytes.substr(size / 2), crc32c(bytes.substr(0, size / 2))), crc32c(bytes));
  }
}

TEST(hash, crc16_matches_the_bytewise_reference_for_any_length) {
  Prng prng(3);
  std::string bytes;
  uint16_t expected = 0;
  for (int i = 0; i < 100; ++i) {
    ASSERT_EQ(crc16(bytes), expected) << i;
    bytes.push_back(static_cast<char>(prng.next()));
    expected ^= static_cast<uint16_t>(static_cast<uint8_t>(bytes.back()) << 8);
    for (int bit = 0; bit < 8; ++bit) {
      expected = static_cast<uint16_t>((expected << 1) ^ ((expected & 0x8000) != 0 ? 0x1021 : 0));
    }
  }
}

TEST(hash, slots_are_those_of_redis_cluster) {
  EXPECT_EQ(crc16("123456789"), 0x31c3);
  EXPECT_EQ(slot_of("foo"), 12182);
  EXPECT_EQ(slot_of("{user1000}.following"), slot_of("{user1000}.followers"));
  EXPECT_EQ(slot_of("foo{}{bar}"), crc16("foo{}{bar}") % kSlots);
  EXPECT_EQ(slot_of("foo{{bar}}zap"), crc16("{bar") % kSlots);
  EXPECT_EQ(slot_of("foo{bar}{zap}"), crc16("bar") % kSlots);
}

TEST(hash, each_slot_lies_in_the_range_of_its_partition) {
  for (const uint32_t shares : {1u, 2u, 3u, 7u, 12u, 1'000u, kSlots - 1, kSlots}) {
    EXPECT_EQ(first_slot_of(0, shares), 0u);
    EXPECT_EQ(first_slot_of(shares, shares), kSlots);
    for (uint32_t slot = 0; slot < kSlots; ++slot) {
      const uint32_t share = partition_of_slot(slot, shares);
      ASSERT_TRUE(first_slot_of(share, shares) <= slot && slot < first_slot_of(share + 1, shares))
          << slot << " of " << shares;
    }
  }
}

TEST(hash, the_hash_depends_on_every_byte_and_on_the_length) {
  std::set<uint64_t> seen;
  for (size_t size = 0; size < 40; ++size) {
    EXPECT_TRUE(seen.insert(hash64(std::string(size, '\0'))).second);
    for (size_t at = 0; at < size; ++at) {
      std::string bytes(size, '\0');
      bytes[at] = 1;
      EXPECT_TRUE(seen.insert(hash64(bytes)).second) << size << " " << at;
    }
  }
}

// Replicas that run different releases compare their digests, so the hash must never change.
TEST(hash, hash_values_never_change) {
  std::string bytes;
  uint64_t all = 0;
  for (size_t size = 0; size < 100; ++size) {
    all = all * 31 + hash64(bytes, size);
    bytes.push_back(static_cast<char>('a' + size * 7 % 26));
  }
  EXPECT_EQ(all, 0x7cba55df12e025f4u);
  EXPECT_EQ(hash64(""), 0x475ca20a51a9a865u);
}

TEST(prng, the_same_seed_gives_the_same_run) {
  Prng first(7);
  Prng second(7);
  for (int i = 0; i < 100; ++i) {
    EXPECT_EQ(first.next(), second.next());
  }
  for (int i = 0; i < 1000; ++i) {
    const int64_t drawn = first.between(-3, 3);
    EXPECT_GE(drawn, -3);
    EXPECT_LE(drawn, 3);
  }
}

TEST(status, each_code_has_a_table_row_and_a_unique_name) {
  std::set<std::string_view> names;
  for (const StatusCodeInfo& info : code_table()) {
    EXPECT_EQ(&info_of(info.code), &info);
    EXPECT_TRUE(names.insert(info.name).second);
    EXPECT_EQ(code_from_number(static_cast<uint64_t>(info.code)), info.code);
  }
  EXPECT_EQ(code_from_number(code_table().size()), std::nullopt);
  EXPECT_EQ(Status(Code::kTimeout, "too slow").to_string(), "timeout: too slow");
}

TEST(status, each_reason_has_a_table_row_and_a_unique_name) {
  for (const ErrorReasonInfo& row : reason_table()) {
    EXPECT_EQ(&info_of(row.reason), &row);
    EXPECT_EQ(reason_from_name(row.name), row.reason);
    EXPECT_EQ(Status(row.reason).with_message("other words").reason(), row.reason);
  }
  EXPECT_EQ(reason_from_name("of_a_later_release"), Reason::kNone);
}

TEST(bytes, a_slice_outlives_the_buffer_it_was_cut_from) {
  Buffer slice;
  {
    const Buffer whole = Buffer::copy("hello world");
    slice = whole.slice(6, 5);
  }
  const Buffer copy = slice;
  slice = Buffer();
  EXPECT_EQ(copy.view(), "world");
}

TEST(text, the_closest_word_is_found_if_any_is_close) {
  EXPECT_EQ(closest_match("serve", {"server", "dev"}), "server");
  EXPECT_EQ(closest_match("xyzzy", {"server", "dev"}), "");
}

TEST(text, invalid_utf8_is_detected_at_every_offset) {
  const std::pair<std::string, bool> rows[] = {
      {"\x1f", true}, {"\"", true}, {"\xff", false}, {"\xc3\xbc", true}, {"\xc3", false}};
  for (size_t at = 0; at < 20; ++at) {
    for (const auto& [odd, is_text] : rows) {
      const std::string text = std::string(at, 'x') + odd + std::string(19 - at, ' ');
      EXPECT_EQ(is_utf8(text), is_text) << at << " " << odd;
      EXPECT_EQ(is_plain_text(text), is_text) << at << " " << odd;
    }
  }
  // JSON escapes a control byte as six bytes, so text with many of them is shorter as base64.
  EXPECT_TRUE(is_plain_text(std::string(12, '\x01') + std::string(40, 'x')));
  EXPECT_FALSE(is_plain_text(std::string(200, '\x01') + std::string(200, 'x')));
  EXPECT_TRUE(is_plain_text(std::string(100, '"')));
}

TEST(text, a_scan_finds_the_first_byte_that_needs_json_escaping) {
  for (const char odd : {'\x1f', '"', '\\', '\0'}) {
    for (size_t at = 0; at < 20; ++at) {
      const std::string text = std::string(at, '\xc3') + odd + std::string(19 - at, 'x');
      EXPECT_EQ(unescaped_prefix_length(text), at) << int{odd};
    }
  }
  EXPECT_EQ(unescaped_prefix_length("whole words, and some more"), 26u);
}

TEST(text, appending_a_long_part_reserves_spare_capacity) {
  std::string text = "begin ";
  append_with_headroom(std::string(1 << 20, 'x'), text);
  const char* const place = text.data();
  text.append(1'000, 'y');
  EXPECT_EQ(text.data(), place);
  EXPECT_EQ(text.size(), 6u + (1 << 20) + 1'000);
}

TEST(function, small_and_large_captures_are_called_moved_and_destroyed_once) {
  auto counter = std::make_shared<int>(0);
  struct Large {
    std::shared_ptr<int> counter;
    char padding[100];
  };
  UniqueFunction<int(int)> small = [counter](int n) { return *counter += n; };
  UniqueFunction<int(int)> large = [held = Large{counter, {}}](int n) {
    return *held.counter += n;
  };
  UniqueFunction<int(int)> moved = std::move(large);
  EXPECT_EQ(small(2), 2);
  EXPECT_EQ(moved(3), 5);
  EXPECT_FALSE(static_cast<bool>(large));
  small.reset();
  moved = nullptr;
  EXPECT_EQ(counter.use_count(), 1);
}

TEST(text, an_integer_is_parsed_only_if_it_is_valid_and_in_range) {
  const std::pair<const char*, bool> rows[] = {{"0", true},
                                               {"18446744073709551615", true},
                                               {"18446744073709551616", false},
                                               {"", false},
                                               {"-1", false},
                                               {"7 ", false},
                                               {"+7", false},
                                               {"0x7", false}};
  for (const auto& [text, is_one] : rows) {
    uint64_t number = 0;
    EXPECT_EQ(parse_whole_number(text, number), is_one) << text;
  }
  int64_t below = 0;
  EXPECT_TRUE(parse_whole_number("-7", below));
  EXPECT_EQ(below, -7);
}

TEST(text, split_keeps_empty_parts_and_split_list_omits_them) {
  EXPECT_EQ(join(split(",a,,b,", ','), "|"), "|a||b|");
  EXPECT_EQ(split("", ',').size(), 1);
  EXPECT_EQ(join(split_list(",a,,b,"), "|"), "a|b");
  EXPECT_TRUE(split_list("").empty());
  EXPECT_EQ(join(split("a b/c", '/'), "/", percent_encode), "a%20b/c");
}

TEST(text, trim_removes_only_the_given_characters_at_the_ends) {
  EXPECT_EQ(trim(" \t a b\r\n"), "a b");
  EXPECT_EQ(trim(" \n"), "");
  EXPECT_EQ(trim_end("/a/ /", "/"), "/a/ ");
}

TEST(text, hex_digits_round_trip_and_other_characters_have_no_value) {
  EXPECT_EQ(hex(std::string_view("\x00\x7f\xab", 3)), "007fab");
  for (size_t value = 0; value < 16; ++value) {
    EXPECT_EQ(hex_value(hex_digit(value)), static_cast<int>(value));
    EXPECT_EQ(hex_value(upper_hex_digit(value)), static_cast<int>(value));
  }
  int digits = 0;
  for (int byte = 0; byte < 256; ++byte) {
    digits += hex_value(static_cast<char>(byte)) >= 0;
  }
  EXPECT_EQ(digits, 22);
}

// Replicated error messages depend on this.
TEST(format, integers_and_strings_have_the_same_bytes_as_when_they_are_appended) {
  EXPECT_EQ(str_format("{} {} {} {}", uint8_t{65}, INT64_MIN, UINT64_MAX, GroupId(7)),
            "65 -9223372036854775808 18446744073709551615 7");
  const std::string binary("{}\0\xff", 4);
  EXPECT_EQ(str_format("{}{}{}", '<', binary, ">"), "<" + binary + ">");
}

TEST(format, a_time_is_printed_in_utc_unless_it_is_out_of_range) {
  EXPECT_EQ(format_utc(1'769'853'600), "2026-01-31T10:00:00Z");
  EXPECT_EQ(format_utc(-1, "%F %T"), "1969-12-31 23:59:59");
  EXPECT_EQ(format_utc(INT64_MAX), "");
}

}  // namespace
}  // namespace quorate
