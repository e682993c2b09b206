// SPDX-License-Identifier: Apache-2.0
// Score: the score of a member of a sorted set, an IEEE 754 double.
//
// The standard defines the exact result of each operation here, so all replicas agree. Arithmetic
// is not inline, so that the compiler cannot fuse two operations.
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
  static constexpr uint8_t kShortestDigitsLevel = 6;

  // Redis parses numbers with strtod(), but validates them differently depending on the command.
  // NaN is always rejected.
  enum Syntax : uint8_t {
    kValue,    // ZADD: rejects an empty string, leading space, overflow and underflow to 0
    kBound,    // ranges: accepts all of those, and a zero byte ends the string
    kSortKey,  // SORT: like kBound, but rejects overflow and underflow
  };
  [[nodiscard]] static std::optional<Score> parse(std::string_view text, Syntax syntax = kValue);
  // The CPU cost of parse(), in the steps that Call::maybe_yield() charges to a command.
  [[nodiscard]] static uint64_t steps_to_parse(std::string_view text) {
    return 1 + text.size() / 16;
  }
  // Returns the nearest representable score.
  [[nodiscard]] static Score of(int64_t integer);
  // The inverse of bytes(). It decodes the first kBytes of `bytes`, and ignores the rest.
  [[nodiscard]] static Score from_bytes(std::string_view bytes);

  Score() = default;  // zero
  // All replicas must compute identical scores, so floating-point arithmetic is confined to this
  // folder. No other code may use the following constructor and value().
  explicit Score(double value) : value_(value) {}
  [[nodiscard]] double value() const { return value_; }

  // Formats the score for a command that runs at this format level. From kShortestDigitsLevel on,
  // the text has the fewest digits that parse to the same score, as in Redis 7.2 and later. Lower
  // levels print 17 significant digits. The infinities are "inf" and "-inf".
  [[nodiscard]] std::string text(uint8_t level) const;
  // Returns bytes that sort in numeric order; -0 becomes 0. REQUIRES: is_number().
  [[nodiscard]] std::string bytes() const;
  // Truncates towards zero. Returns nullopt if the magnitude exceeds 2^62.
  [[nodiscard]] std::optional<int64_t> to_integer() const;
  // False for NaN, which results from adding opposite infinities or multiplying zero by an
  // infinity.
  [[nodiscard]] bool is_number() const { return value_ == value_; }

  [[nodiscard]] Score operator+(Score other) const;
  [[nodiscard]] Score operator*(Score other) const;
  // As in IEEE 754, 0 and -0 compare as equal.
  std::partial_ordering operator<=>(const Score&) const = default;

 private:
  double value_ = 0;
};

}  // namespace quorate::redis
