// SPDX-License-Identifier: Apache-2.0
// Duration: a length of time. Pass any std::chrono duration where a call takes one: {.ttl = 30s}.
#pragma once

#include <chrono>
#include <compare>
#include <cstdint>

namespace quorate {

class Duration {
 public:
  constexpr Duration() = default;
  // Converts any std::chrono duration. A value beyond max() becomes max(), and keeps its sign.
  template <class Rep, class Period>
  constexpr Duration(std::chrono::duration<Rep, Period> duration) {  // NOLINT: implicit on purpose
    constexpr std::chrono::duration<double, std::nano> kLimit(kNanosMax);
    if (duration > -kLimit && duration < kLimit) {
      nanos_ = std::chrono::duration_cast<std::chrono::nanoseconds>(duration).count();
    } else {
      nanos_ = duration > duration.zero() ? kNanosMax : -kNanosMax;
    }
  }
  // About 200 years: longer than every limit, but short enough to add to the current time.
  [[nodiscard]] static constexpr Duration max() { return Duration(kNanosMax); }
  [[nodiscard]] static constexpr Duration nanos(int64_t n) { return Duration(n); }
  [[nodiscard]] static constexpr Duration micros(int64_t n) { return Duration(n * 1'000); }
  [[nodiscard]] static constexpr Duration millis(int64_t n) { return Duration(n * 1'000'000); }
  [[nodiscard]] static constexpr Duration seconds(int64_t n) { return Duration(n * 1'000'000'000); }

  [[nodiscard]] constexpr int64_t nanos() const { return nanos_; }
  [[nodiscard]] constexpr int64_t micros() const { return nanos_ / 1'000; }
  [[nodiscard]] constexpr int64_t millis() const { return nanos_ / 1'000'000; }
  [[nodiscard]] constexpr std::chrono::nanoseconds to_chrono() const {
    return std::chrono::nanoseconds(nanos_);
  }
  constexpr auto operator<=>(const Duration&) const = default;

  friend constexpr Duration operator+(Duration a, Duration b) {
    return Duration(a.nanos_ + b.nanos_);
  }
  friend constexpr Duration operator-(Duration a, Duration b) {
    return Duration(a.nanos_ - b.nanos_);
  }
  friend constexpr Duration operator*(Duration a, int64_t n) { return Duration(a.nanos_ * n); }
  friend constexpr Duration operator/(Duration a, int64_t n) { return Duration(a.nanos_ / n); }

 private:
  static constexpr int64_t kNanosMax = 6'300'000'000'000'000'000;

  constexpr explicit Duration(int64_t n) : nanos_(n) {}
  int64_t nanos_ = 0;
};

}  // namespace quorate
