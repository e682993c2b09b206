// SPDX-License-Identifier: Apache-2.0
// Decimal: an exact fixed-point number. Replicated state must not use floating point, which may
// round differently on another machine.
//
// A value is a 128-bit count of 10^-17, with 21 digits before the decimal point and 17 after it.
// That is the precision that Redis prints.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>

#include "base/status.h"
#include "state/namespaces.h"

namespace quorate::state {

class Decimal {
 public:
  constexpr Decimal() = default;

  // Parses "12", "-0.5", "1.5e3", "+7", "0x1F" or "0x1.8p3", truncated to 17 decimal places.
  // Returns false if the text is invalid or out of range.
  [[nodiscard]] static bool parse(std::string_view text, Decimal& value);
  // Formats without an exponent or trailing zeros. The result round-trips through parse().
  [[nodiscard]] std::string text() const;
  // Returns false, and leaves the value unchanged, if the sum is out of range.
  [[nodiscard]] bool add(Decimal other);

  bool operator==(const Decimal&) const = default;

 private:
  using Units = __int128;
  Units units_ = 0;
};

// Parses an integer in canonical form: no plus sign, spaces or leading zeros. Returns false if the
// text is invalid or out of range.
[[nodiscard]] bool parse_int64(std::string_view text, int64_t& value);
inline constexpr std::string_view kNotAnIntegerError = "value is not an integer or out of range";
// Returns the integer in `text` plus `delta`. All failures have the code kPreconditionFailed. If
// `text` is not an integer, the message is `error`. An overflow gives the same message as in Redis.
[[nodiscard]] Result<int64_t> add_to_integer_text(std::string_view text, int64_t delta,
                                                  std::string_view error = kNotAnIntegerError);

}  // namespace quorate::state
