// SPDX-License-Identifier: Apache-2.0
// Test support for stored records (bytes.h): a release must read the records that older ones wrote.
//
//   expect_record<Worker>({"0102", "010203"});
//
// The list has the bytes of a record with all fields set, for each release that appended a field.
// Only the last row may change, and only until the release that wrote it is published.
#pragma once

#include <gtest/gtest.h>

#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "base/text.h"
#include "verb/declared_test.h"

namespace quorate::verb {

// Sets each field to a distinct value, as far as its type allows.
class SetFields {
 public:
  template <class T>
  void operator()(std::string_view, T& value, const Rule& = kAnyValue) {
    set(value);
  }

 private:
  template <class T>
  void set(T& value) {
    count_ += StructWithFields<T> ? 0 : 1;
    if constexpr (std::same_as<T, std::string_view> || std::same_as<T, std::string>) {
      value = std::string_view("abcdefghijklmnopqrstuvwxyz").substr(count_ % 26, 1);
    } else if constexpr (std::same_as<T, bool>) {
      value = true;
    } else if constexpr (std::is_enum_v<T>) {
      value = static_cast<T>(kNamesOf<T>.size() - 1);
    } else if constexpr (std::integral<T> || kIsId<T>) {
      value = static_cast<T>(count_);
    } else if constexpr (std::same_as<T, Duration>) {
      value = Duration::micros(count_);
    } else if constexpr (std::same_as<T, Stamp>) {
      value = Stamp::from_micros(count_);
    } else if constexpr (kIsOptional<T>) {
      set(value.emplace());
    } else if constexpr (kIsList<T>) {
      set(value.emplace_back());
    } else {
      T::fields(value, *this);
    }
  }

  int count_ = 0;
};

inline std::string from_hex(std::string_view digits) {
  std::string bytes;
  for (size_t at = 0; at + 1 < digits.size(); at += 2) {
    bytes += static_cast<char>(std::stoi(std::string(digits.substr(at, 2)), nullptr, 16));
  }
  return bytes;
}

template <class Record>
void expect_record(const std::vector<std::string_view>& releases) {
  Record whole;
  SetFields set;
  Record::fields(whole, set);
  const std::string bytes = encode_record(whole);
  EXPECT_EQ(hex(bytes), releases.back())
      << "the bytes of a record that users have on their disks have changed";
  for (const std::string_view& release : releases) {
    const std::string past = from_hex(release);
    Record back;
    ASSERT_TRUE(read_value(past, back)) << release;
    EXPECT_EQ(hex(encode_record(back)), release) << "replicas of two releases would differ";
    EXPECT_EQ(back == whole, &release == &releases.back())
        << "a field is not stored: the record must name what its structs were given";
    EXPECT_FALSE(read_value(past + '\0', back)) << "bytes that no release writes are damage";
  }
}

// For records with a handwritten encoding. Checks that applying these commands gives the image
// `golden`, and that this image from an earlier release can be restored.
template <class State>
void expect_image(const std::vector<typename State::Command>& commands, std::string_view golden) {
  constexpr uint8_t kLevel = 2;  // of release 0.1.0, which wrote the images
  State state;
  uint64_t index = 0;
  for (const typename State::Command& command : commands) {
    (void)state.apply(command,
                      {.at = Stamp::from_millis(1), .index = Index(++index), .level = kLevel});
  }
  std::string image;
  {
    const std::unique_ptr<SnapshotSource> source = state.freeze();
    while (source->next(4'096, image)) {
    }
  }
  EXPECT_EQ(hex(image), golden)
      << "the bytes of records that users have on their disks have changed";
  State back;
  back.restore_begin();
  ASSERT_TRUE(back.restore_piece(from_hex(golden)).ok());
  ASSERT_TRUE(back.restore_end().ok());
  EXPECT_EQ(back.digest(), state.digest());
  back.check_invariants();
}

}  // namespace quorate::verb
