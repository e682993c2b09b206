// SPDX-License-Identifier: Apache-2.0
// Two kinds of time, with separate types so that they cannot be mixed.
//   Instant  a point on this process's monotonic clock; drives timeouts and leases.
//   Stamp    the replicated wall time that a leader writes into an entry; drives expiry.
// Deterministic code receives both as arguments and never reads a clock.
#pragma once

#include <compare>
#include <cstdint>
#include <string>

#include "quorate/duration.h"

namespace quorate {

class Instant {
 public:
  constexpr Instant() = default;
  [[nodiscard]] static constexpr Instant from_nanos(int64_t n) { return Instant(n); }
  [[nodiscard]] static constexpr Instant never() { return Instant(INT64_MAX); }

  [[nodiscard]] constexpr int64_t nanos() const { return nanos_; }
  constexpr auto operator<=>(const Instant&) const = default;

  friend constexpr Instant operator+(Instant t, Duration d) {
    return Instant(t.nanos_ + d.nanos());
  }
  friend constexpr Instant operator-(Instant t, Duration d) {
    return Instant(t.nanos_ - d.nanos());
  }
  friend constexpr Duration operator-(Instant a, Instant b) {
    return Duration::nanos(a.nanos_ - b.nanos_);
  }

 private:
  constexpr explicit Instant(int64_t n) : nanos_(n) {}
  int64_t nanos_ = 0;
};

// Microseconds since 1970. The timestamps of a group's entries never decrease.
class Stamp {
 public:
  constexpr Stamp() = default;
  [[nodiscard]] static constexpr Stamp from_micros(int64_t n) { return Stamp(n); }
  [[nodiscard]] static constexpr Stamp from_millis(int64_t n) { return Stamp(n * 1'000); }
  [[nodiscard]] static constexpr Stamp never() { return Stamp(INT64_MAX); }

  [[nodiscard]] constexpr int64_t micros() const { return micros_; }
  [[nodiscard]] constexpr int64_t millis() const { return micros_ / 1'000; }
  constexpr auto operator<=>(const Stamp&) const = default;

  friend constexpr Stamp operator+(Stamp s, Duration d) { return Stamp(s.micros_ + d.micros()); }
  friend constexpr Stamp operator-(Stamp s, Duration d) { return Stamp(s.micros_ - d.micros()); }
  friend constexpr Duration operator-(Stamp a, Stamp b) {
    return Duration::micros(a.micros_ - b.micros_);
  }

 private:
  constexpr explicit Stamp(int64_t n) : micros_(n) {}
  int64_t micros_ = 0;
};

// Formats the seconds since 1970 in UTC, with a pattern of strftime(). The default gives
// 2027-01-31T10:00:00Z. The result is empty if the time is out of range.
[[nodiscard]] std::string format_utc(int64_t seconds, const char* pattern = "%FT%TZ");

}  // namespace quorate
