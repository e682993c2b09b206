// SPDX-License-Identifier: Apache-2.0
// Input: reads a fuzzer's bytes as a sequence of choices. Target: a function that consumes them.
//
// Any byte sequence is valid, and reads past the end return zeros. Small values select the ordinary
// choices, so that a short input does ordinary things.
#pragma once

#include <algorithm>
#include <cstdint>
#include <iterator>
#include <span>
#include <string>
#include <string_view>
#include <utility>

#include "verb/rules.h"

namespace quorate::fuzz {

class Input {
 public:
  explicit Input(std::string_view bytes) : bytes_(bytes) {}

  [[nodiscard]] bool empty() const { return at_ == bytes_.size(); }
  [[nodiscard]] uint8_t byte() { return empty() ? 0 : static_cast<uint8_t>(bytes_[at_++]); }
  [[nodiscard]] bool flag() { return (byte() & 1) != 0; }
  // REQUIRES: count > 0.
  [[nodiscard]] size_t below(size_t count) {
    const size_t low = byte();
    return (count <= 256 ? low : low | size_t{byte()} << 8) % count;
  }
  [[nodiscard]] const auto& one_of(const auto& list) { return list[below(std::size(list))]; }
  [[nodiscard]] std::string_view bytes(size_t max) {
    const size_t size = below(max + 1);
    const std::string_view some = bytes_.substr(at_, size);
    at_ += some.size();
    return some;
  }
  [[nodiscard]] std::string_view rest() { return bytes_.substr(std::exchange(at_, bytes_.size())); }

  // Returns a small valid number most of the time, and sometimes one at or beyond a limit.
  [[nodiscard]] uint64_t number(const verb::Rule& rule = verb::kAnyValue) {
    const uint8_t choice = byte();
    if (choice < 0xe0) {
      return std::min(rule.min + choice, rule.max);
    }
    const uint64_t power = uint64_t{1} << (choice < 0xf8 ? below(64) : 0);
    const uint64_t boundaries[] = {rule.max, rule.max - 1, rule.max + 1, rule.min - 1,
                                   0,        INT64_MAX,    UINT32_MAX,   UINT64_MAX};
    return choice >= 0xf8 ? boundaries[choice - 0xf8]
                          : std::clamp(power - choice % 2, rule.min, rule.max);
  }

  // Usually returns one of a few names, so that commands operate on the same objects.
  [[nodiscard]] std::string text(const verb::Rule& rule = verb::kAnyValue) {
    static constexpr std::string_view kTexts[] = {"a",
                                                  "b",
                                                  "c",
                                                  "",
                                                  "{a}b",
                                                  "default",
                                                  "0",
                                                  "1",
                                                  "2",
                                                  "-1",
                                                  "10",
                                                  "1.5",
                                                  "a*",
                                                  "a:1",
                                                  "1s",
                                                  "9223372036854775807",
                                                  "-9223372036854775808",
                                                  R"({"a":1})",
                                                  R"({"a":"b"})",
                                                  "\xff"};
    constexpr uint64_t kLongMax = 70'000;
    const uint8_t choice = byte();
    if (choice < 0xc0) {
      return std::string(kTexts[choice % std::size(kTexts)]);
    }
    if (choice < 0xf8) {
      return std::string(bytes(24));
    }
    const uint64_t sizes[] = {rule.max, rule.max + 1, 255, 256, 4'096, 4'097, 4'098, kLongMax};
    return std::string(std::min(sizes[choice - 0xf8], kLongMax), 'a');
  }

  // Returns the example with a few parts replaced.
  [[nodiscard]] std::string changed(std::string_view example) {
    std::string result(example);
    for (size_t left = below(5); left > 0; --left) {
      const size_t at = below(result.size() + 1);
      const size_t removed = below(12);
      result.replace(at, removed, flag() ? std::to_string(number()) : text());
    }
    return result;
  }

  // These let a list generate all its items from the same choices.
  [[nodiscard]] size_t position() const { return at_; }
  void go_back(size_t position) { at_ = position; }

 private:
  std::string_view bytes_;
  size_t at_ = 0;
};

// A target aborts, through an assertion or a sanitizer, if the input exposes a bug.
struct Target {
  std::string_view name;
  void (*run)(Input& input);
};
[[nodiscard]] std::span<const Target> command_targets();
[[nodiscard]] std::span<const Target> machine_targets();
[[nodiscard]] std::span<const Target> protocol_targets();
[[nodiscard]] std::span<const Target> script_targets();
[[nodiscard]] std::span<const Target> storage_targets();

}  // namespace quorate::fuzz
