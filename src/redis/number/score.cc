// SPDX-License-Identifier: Apache-2.0
#include "redis/number/score.h"

#include <bit>
#include <cerrno>
#include <cfloat>
#include <charconv>
#include <clocale>
#include <cmath>
#include <cstdlib>

namespace quorate::redis {
namespace {

constexpr uint64_t kSignBit = uint64_t{1} << 63;

// Before version 2.41, glibc misrounds some subnormal results whose input has exactly 54 bits. Such
// an input is either hexadecimal, or has hundreds of decimal digits.
bool may_be_misrounded(std::string_view number) {
  constexpr size_t kSafeDigitsMax = 500;
  return number.size() > kSafeDigitsMax || number.find_first_of("xX") != std::string_view::npos;
}

// Formats a positive, finite number with the fewest digits that identify it. The C++ standard
// defines these digits exactly. An exponent is used in the same cases as in Redis.
std::string shortest_text(double number) {
  char buffer[32];
  const std::string_view scientific(
      buffer, std::to_chars(buffer, std::end(buffer), number, std::chars_format::scientific).ptr);
  const std::string_view mantissa = scientific.substr(0, scientific.find('e'));
  const char sign = scientific[mantissa.size() + 1];
  int magnitude = 0;
  std::from_chars(scientific.data() + mantissa.size() + 2, scientific.data() + scientific.size(),
                  magnitude);
  std::string digits(mantissa);
  std::erase(digits, '.');
  const int integer_digits = 1 + (sign == '-' ? -magnitude : magnitude);
  const int decimals = static_cast<int>(digits.size()) - integer_digits;
  if (decimals < -7 || (decimals > 6 && magnitude > 3)) {
    return std::string(mantissa) + 'e' + sign + std::to_string(magnitude);
  }
  if (decimals <= 0) {
    return digits.append(static_cast<size_t>(-decimals), '0');
  }
  if (integer_digits <= 0) {
    return "0." + std::string(static_cast<size_t>(-integer_digits), '0') + digits;
  }
  return digits.insert(static_cast<size_t>(integer_digits), 1, '.');
}

}  // namespace

std::optional<Score> Score::parse(std::string_view text, Syntax syntax) {
  // Parse in the "C" locale, because the locale of an embedding program may use a decimal comma.
  static const locale_t kCLocale = newlocale(LC_ALL_MASK, "C", nullptr);
  const std::string copy(text);
  char* end = nullptr;
  errno = 0;
  const double value = strtod_l(copy.c_str(), &end, kCLocale);
  const bool is_tiny = std::abs(value) <= DBL_MIN && (value != 0 || errno == ERANGE);
  if (is_tiny && may_be_misrounded(text)) {
    return std::nullopt;
  }
  // Architectures disagree on whether a number that rounds up to DBL_MIN has underflowed.
  const bool is_in_range = errno != ERANGE || std::isnormal(value);
  bool is_valid = *end == '\0' && !std::isnan(value);
  if (syntax == kValue) {
    is_valid = is_valid && copy[0] > ' ' && end == copy.c_str() + copy.size() &&
               (is_in_range || (std::isfinite(value) && value != 0));
  } else if (syntax == kSortKey) {
    is_valid = is_valid && is_in_range;
  }
  if (!is_valid) {
    return std::nullopt;
  }
  return Score(value);
}

Score Score::of(int64_t integer) { return Score(static_cast<double>(integer)); }

Score Score::from_bytes(std::string_view bytes) {
  uint64_t bits = 0;
  for (const char byte : bytes.substr(0, kBytes)) {
    bits = bits << 8 | static_cast<uint8_t>(byte);
  }
  return Score(std::bit_cast<double>((bits & kSignBit) != 0 ? bits ^ kSignBit : ~bits));
}

std::string Score::text(uint8_t level) const {
  const bool is_shortest = level >= kShortestDigitsLevel;
  char text[32];
  // Most scores are integers, which format five times as fast. Zero takes the slow path, because
  // converting -0 to an integer would lose its sign.
  const bool is_small = is_shortest ? std::abs(value_) <= 0x1p62 : std::abs(value_) < 1e17;
  if (value_ != 0 && is_small && value_ == std::trunc(value_)) {
    return {text, std::to_chars(text, std::end(text), static_cast<int64_t>(value_)).ptr};
  }
  if (is_shortest && value_ != 0 && std::isfinite(value_)) {
    return (value_ < 0 ? "-" : "") + shortest_text(std::abs(value_));
  }
  return {text, std::to_chars(text, std::end(text), value_, std::chars_format::general, 17).ptr};
}

std::string Score::bytes() const {
  uint64_t bits = value_ == 0 ? 0 : std::bit_cast<uint64_t>(value_);
  // Invert negative numbers and set the sign bit of the others, so that the bytes sort numerically.
  bits = (bits & kSignBit) != 0 ? ~bits : bits ^ kSignBit;
  std::string bytes(kBytes, '\0');
  for (size_t at = kBytes; at > 0; bits >>= 8) {
    bytes[--at] = static_cast<char>(bits);
  }
  return bytes;
}

std::optional<int64_t> Score::to_integer() const {
  if (std::abs(value_) <= 0x1p62) {
    return static_cast<int64_t>(value_);
  }
  return std::nullopt;
}

[[gnu::noinline]] Score Score::operator+(Score other) const { return Score(value_ + other.value_); }

[[gnu::noinline]] Score Score::operator*(Score other) const { return Score(value_ * other.value_); }

}  // namespace quorate::redis
