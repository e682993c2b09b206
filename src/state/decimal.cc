// SPDX-License-Identifier: Apache-2.0
#include "state/decimal.h"

#include <algorithm>
#include <charconv>
#include <cstdint>

#include "base/text.h"

namespace quorate::state {
namespace {

using Uint128 = unsigned __int128;

constexpr int kFractionDigits = 17;
// Limits on the numbers that the parser accepts.
constexpr size_t kTextBytesMax = 64;
constexpr int kExponentMax = 100;

constexpr Uint128 power_of_ten(int exponent) {
  Uint128 power = 1;
  for (; exponent > 0; --exponent) {
    power *= 10;
  }
  return power;
}

// The largest magnitude: just under 10^21, counted in units of 10^-17. This is far below 2^127, so
// the sum of two values cannot overflow.
constexpr Uint128 kUnitsMax = power_of_ten(21 + kFractionDigits) - 1;

bool is_digit(char c) { return c >= '0' && c <= '9'; }

// A number split into its digits and the position of the point.
struct Digits {
  char text[kTextBytesMax];
  int count = 0;
  int before_point = 0;
};

bool read_digits(std::string_view& text, Digits& digits) {
  bool point_seen = false;
  size_t at = 0;
  for (; at < text.size() && (is_digit(text[at]) || (text[at] == '.' && !point_seen)); ++at) {
    if (text[at] == '.') {
      point_seen = true;
    } else {
      digits.text[digits.count++] = text[at];
      if (!point_seen) {
        ++digits.before_point;
      }
    }
  }
  text.remove_prefix(at);
  return digits.count > 0;
}

// Parses an optional exponent such as "e+3". `letter` is the character that introduces it, in lower
// case; the text may use either case.
bool read_exponent(std::string_view text, char letter, int& exponent) {
  if (text.empty()) {
    return true;
  }
  if ((text.front() | 0x20) != letter) {
    return false;
  }
  text.remove_prefix(1);
  if (text.size() > 1 && text[0] == '+' && is_digit(text[1])) {
    text.remove_prefix(1);
  }
  const auto [end, error] = std::from_chars(text.data(), text.data() + text.size(), exponent);
  return error == std::errc() && end == text.data() + text.size() && exponent >= -kExponentMax &&
         exponent <= kExponentMax;
}

// Parses a hexadecimal number without its "0x", such as "1F", "1.8p3" or ".8", into units of
// 10^-17. The digits must fit in 64 bits. A remainder below one unit is truncated.
bool read_hex(std::string_view text, Uint128& units) {
  constexpr Uint128 kBitsMax = (Uint128{1} << 64) - 1;
  int exponent = 0;
  bool has_digits = false;
  bool point_seen = false;
  size_t at = 0;
  for (; at < text.size() && (hex_value(text[at]) >= 0 || (text[at] == '.' && !point_seen)); ++at) {
    if (text[at] == '.') {
      point_seen = true;
      continue;
    }
    units = units * 16 + static_cast<Uint128>(hex_value(text[at]));
    if (point_seen) {
      exponent -= 4;
    }
    has_digits = true;
    if (units > kBitsMax) {
      return false;
    }
  }
  int power = 0;
  text.remove_prefix(at);
  if (!has_digits || !read_exponent(text, 'p', power)) {
    return false;
  }
  units *= power_of_ten(kFractionDigits);
  for (exponent += power; exponent < 0; ++exponent) {
    units /= 2;
  }
  for (; exponent > 0 && units <= kUnitsMax; --exponent) {
    units *= 2;
  }
  return units <= kUnitsMax;
}

}  // namespace

bool Decimal::parse(std::string_view text, Decimal& value) {
  if (text.empty() || text.size() > kTextBytesMax) {
    return false;
  }
  const bool is_negative = text.front() == '-';
  text.remove_prefix(is_negative || text.front() == '+' ? 1 : 0);
  Uint128 units = 0;
  if (text.starts_with("0x") || text.starts_with("0X")) {
    if (!read_hex(text.substr(2), units)) {
      return false;
    }
    value.units_ = is_negative ? -static_cast<Units>(units) : static_cast<Units>(units);
    return true;
  }
  Digits digits;
  int exponent = 0;
  if (!read_digits(text, digits) || !read_exponent(text, 'e', exponent)) {
    return false;
  }
  // Convert to units of 10^-17: take the first `digit_count` digits, and append zeros if there are
  // too few.
  const int digit_count = digits.before_point + exponent + kFractionDigits;
  for (int at = 0; at < digit_count; ++at) {
    const int digit = at < digits.count ? digits.text[at] - '0' : 0;
    units = units * 10 + static_cast<Uint128>(digit);
    if (units > kUnitsMax) {
      return false;
    }
  }
  value.units_ = is_negative ? -static_cast<Units>(units) : static_cast<Units>(units);
  return true;
}

std::string Decimal::text() const {
  const bool is_negative = units_ < 0;
  auto units = static_cast<Uint128>(is_negative ? -units_ : units_);
  std::string reversed;
  for (int digit = 0; units > 0 || digit <= kFractionDigits; ++digit) {
    const char c = static_cast<char>('0' + static_cast<int>(units % 10));
    units /= 10;
    if (digit < kFractionDigits && reversed.empty() && c == '0') {
      continue;
    }
    if (digit == kFractionDigits && !reversed.empty()) {
      reversed += '.';
    }
    reversed += c;
  }
  if (is_negative) {
    reversed += "-";
  }
  std::ranges::reverse(reversed);
  return reversed;
}

bool Decimal::add(Decimal other) {
  const Units sum = units_ + other.units_;
  const auto magnitude = static_cast<Uint128>(sum < 0 ? -sum : sum);
  if (magnitude > kUnitsMax) {
    return false;
  }
  units_ = sum;
  return true;
}

bool parse_int64(std::string_view text, int64_t& value) {
  constexpr size_t kCharactersMax = 20;
  if (text.size() > kCharactersMax) {
    return false;  // from_chars() would read megabytes of digits
  }
  const auto [end, error] = std::from_chars(text.data(), text.data() + text.size(), value);
  if (error != std::errc() || end != text.data() + text.size()) {
    return false;
  }
  // Reject "-0" and leading zeros, as Redis does.
  const bool is_negative = text.front() == '-';
  const std::string_view digits = text.substr(is_negative ? 1 : 0);
  if (digits == "0") {
    return !is_negative;
  }
  return digits.front() != '0';
}

Result<int64_t> add_to_integer_text(std::string_view text, int64_t delta, std::string_view error) {
  int64_t sum = 0;
  if (!parse_int64(text, sum)) {
    return Status(Code::kPreconditionFailed, std::string(error));
  }
  if (__builtin_add_overflow(sum, delta, &sum)) {
    return Status(Code::kPreconditionFailed, "increment or decrement would overflow");
  }
  return sum;
}

}  // namespace quorate::state
