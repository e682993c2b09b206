// SPDX-License-Identifier: Apache-2.0
// Score: the number of a member of a sorted set, a binary number of 64 bits as in IEEE 754.
//
// Each operation here has one result by that standard, so all replicas agree on it. None is inline,
// so that no compiler can fuse two of them.
#pragma once

#include <compare>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

namespace quorate::redis {

class Score {
 public:
  static constexpr size_t kBytes = 8;

  // Redis reads numbers with strtod(), and checks the result in three ways. None takes a NaN.
  enum Syntax : uint8_t {
    kValue,    // of ZADD: no empty text, no blank before it, nothing that becomes 0 or infinite
    kBound,    // of ranges: all of those are allowed, and a zero byte ends the text
    kSortKey,  // of SORT: like a bound, but within the range of normal numbers
  };
  [[nodiscard]] static std::optional<Score> parse(std::string_view text, Syntax syntax = kValue);
  // The cost of parse(), for Call::maybe_yield().
  [[nodiscard]] static uint64_t steps_to_parse(std::string_view text) {
    return 1 + text.size() / 16;
  }
  // The nearest one.
  [[nodiscard]] static Score of(int64_t whole);
  // Reads the first kBytes of what bytes() has written.
  [[nodiscard]] static Score from_bytes(std::string_view bytes);

  Score() = default;  // zero
  // These two are only for this folder.
  explicit Score(double value) : value_(value) {}
  [[nodiscard]] double value() const { return value_; }

  // With 17 digits, or "inf" or "-inf".
  [[nodiscard]] std::string text() const;
  // They are in the order of the numbers; -0 becomes 0. REQUIRES: it is a number.
  [[nodiscard]] std::string bytes() const;
  // The next whole number towards zero, if that has at most 62 bits.
  [[nodiscard]] std::optional<int64_t> whole() const;
  // False for the sum of opposite infinities, and the product of zero and an infinity.
  [[nodiscard]] bool is_number() const { return value_ == value_; }

  [[nodiscard]] Score operator+(Score other) const;
  [[nodiscard]] Score operator*(Score other) const;
  // Zero equals -0.
  std::partial_ordering operator<=>(const Score&) const = default;

 private:
  double value_ = 0;
};

}  // namespace quorate::redis
