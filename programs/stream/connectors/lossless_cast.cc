// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/connectors/lossless_cast.h"

#include <algorithm>
#include <charconv>
#include <cmath>
#include <cstdint>
#include <string>

#include "base/format.h"
#include "programs/stream/connectors/names.h"

namespace quorate::stream {
namespace {

constexpr std::string_view kNonZeroDigits = "123456789";

// Returns how many digits after the point the number needs: 2 for 1.250 and for 125e-2.
int64_t scale_of(std::string_view number) {
  if (number.find_first_not_of("0123456789.eE+-_\" \t") != std::string_view::npos) {
    return 0;
  }
  const std::string_view mantissa = number.substr(0, number.find_first_of("eE"));
  const size_t last = mantissa.find_last_of(kNonZeroDigits);
  if (last == std::string_view::npos) {
    return 0;
  }
  std::string_view exponent_text = number.substr(std::min(mantissa.size() + 1, number.size()));
  exponent_text.remove_prefix(exponent_text.starts_with('+') ? 1 : 0);
  int32_t exponent = 0;
  if (std::from_chars(exponent_text.data(), exponent_text.data() + exponent_text.size(), exponent)
          .ec == std::errc::result_out_of_range) {
    return INT64_MAX;
  }
  const auto count_digits = [mantissa](size_t begin, size_t end) {
    return std::ranges::count_if(mantissa.substr(begin, end - begin),
                                 [](char c) { return c >= '0' && c <= '9'; });
  };
  const size_t point = std::min(mantissa.find('.'), mantissa.size());
  return (last > point ? count_digits(point, last + 1) : -count_digits(last + 1, point)) - exponent;
}

// Returns true if DuckDB might round this JSON number. DuckDB reads a number with an exponent as a
// DOUBLE, which represents integers exactly only below 2^53.
bool exceeds_double_precision(std::string_view number) {
  double value = 0;
  (void)std::from_chars(number.data(), number.data() + number.size(), value);
  return number.find_first_of("eE") != std::string_view::npos && std::abs(value) >= 0x1p53;
}

bool has_time_of_day(std::string_view date) {
  const size_t colon = date.find(':');
  if (colon == std::string_view::npos) {
    return false;
  }
  const std::string_view time_of_day = date.substr(date.find_last_of("T ", colon) + 1);
  return time_of_day.find_first_of(kNonZeroDigits) < time_of_day.find_first_not_of("0123456789:.");
}

}  // namespace

bool needs_lossless_cast_check(const kernel::JsonShape& shape) {
  return shape.exact_cast != kernel::JsonShape::ExactCast::kNone ||
         std::ranges::any_of(shape.children, needs_lossless_cast_check);
}

Status check_lossless_cast(std::string_view text, const kernel::JsonShape& shape) {
  using enum kernel::JsonShape::ExactCast;
  const auto type_error = [text](const std::string& reason) {
    return Status(Code::kInvalidArgument,
                  str_format("the value {} does not fit its column, {}",
                             escape_if_binary(text.substr(0, 100)), reason));
  };
  if ((shape.exact_cast == kNumber || shape.exact_cast == kFloating) &&
      (text == "true" || text == "false")) {
    return type_error("which holds numbers");
  }
  if (shape.exact_cast == kNumber && text.find_first_of(".eE") != std::string_view::npos) {
    if (scale_of(text) > shape.scale) {
      return type_error(shape.scale == 0
                            ? "which holds whole numbers"
                            : str_format("which holds {} digits after the point", shape.scale));
    }
    if (shape.scale == 0 && exceeds_double_precision(text)) {
      return type_error(
          "which accepts an integer this large only if it is written without an exponent");
    }
  }
  if (shape.exact_cast == kBoolean &&
      text.find_first_of(kNonZeroDigits) != std::string_view::npos && text != "1") {
    return type_error("which is a BOOLEAN");
  }
  if (shape.exact_cast == kDate && has_time_of_day(text)) {
    return type_error("which is a DATE and holds no time of day");
  }
  return Status::success();
}

}  // namespace quorate::stream
