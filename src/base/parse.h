// SPDX-License-Identifier: Apache-2.0
// The parsers for sizes, durations and network addresses in flags, settings and requests. Each
// returns nothing for invalid text, so that the caller's error can name the flag or the setting.
//
// Redis commands have other units, in which 1g is 10^9 bytes, and do not use parse_size().
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

#include "base/time.h"

namespace quorate {

// Parses a number of bytes, such as 65536, 65_536, 64k, 512MB or 4GiB. Case does not matter, and
// all units are powers of 1024. The result is at most INT64_MAX.
[[nodiscard]] std::optional<uint64_t> parse_size(std::string_view text);

enum class DurationSyntax : uint8_t {
  kSetting,   // a unit is required; "us" and underscores between the digits are allowed
  kArgument,  // a plain number means seconds; the result is a whole number of milliseconds
};
inline constexpr Duration kDurationOverflow = Duration::nanos(INT64_MAX);

// Parses a whole number and one of the units ms, s, m, h and d. If the time does not fit into a
// Duration, the result is kDurationOverflow, so the caller must have an upper limit.
[[nodiscard]] std::optional<Duration> parse_duration(std::string_view text, DurationSyntax syntax);

struct Address {
  std::string host;  // without the brackets of an IPv6 address
  uint16_t port = 0;

  // Returns "host:port", as parse_address() reads it. An IPv6 host is put in brackets.
  [[nodiscard]] std::string text() const;
  // Returns true if the address can only be reached from this machine.
  [[nodiscard]] bool is_loopback() const;
  auto operator<=>(const Address&) const = default;
};

// Parses "host:port" or "[host]:port". With a default port, the port may be left out. The host
// must not be empty, and must contain no slash, space or control character.
[[nodiscard]] std::optional<Address> parse_address(std::string_view text,
                                                   std::optional<uint16_t> default_port = {});

}  // namespace quorate
