// SPDX-License-Identifier: Apache-2.0
// Strongly typed integers, so that the compiler rejects a term in place of a log index, or a group
// id in place of a node id. Zero means "none" for every type; log indexes and terms begin at 1.
#pragma once

#include <compare>
#include <cstddef>
#include <cstdint>
#include <functional>

namespace quorate {

template <class Tag, class Rep = uint64_t>
class StrongInteger {
 public:
  using rep = Rep;

  constexpr StrongInteger() = default;
  constexpr explicit StrongInteger(Rep value) : value_(value) {}

  [[nodiscard]] constexpr Rep value() const { return value_; }
  [[nodiscard]] constexpr bool none() const { return value_ == 0; }
  constexpr auto operator<=>(const StrongInteger&) const = default;

  // Only some arithmetic is allowed: adding or subtracting a plain integer, and taking the
  // difference between two values of the same type.
  constexpr StrongInteger& operator++() {
    ++value_;
    return *this;
  }
  [[nodiscard]] constexpr StrongInteger next() const { return StrongInteger(value_ + 1); }
  [[nodiscard]] constexpr StrongInteger previous() const { return StrongInteger(value_ - 1); }
  friend constexpr StrongInteger operator+(StrongInteger a, Rep n) {
    return StrongInteger(a.value_ + n);
  }
  friend constexpr StrongInteger operator-(StrongInteger a, Rep n) {
    return StrongInteger(a.value_ - n);
  }
  friend constexpr Rep operator-(StrongInteger a, StrongInteger b) { return a.value_ - b.value_; }

 private:
  Rep value_ = 0;
};

using Term = StrongInteger<struct TermTag>;
using Index = StrongInteger<struct IndexTag>;
using GroupId = StrongInteger<struct GroupTag, uint32_t>;
using NodeId = StrongInteger<struct NodeTag, uint32_t>;
using SessionId = StrongInteger<struct SessionTag>;
using Token = StrongInteger<struct TokenTag>;
using Offset = StrongInteger<struct OffsetTag>;
using Revision = StrongInteger<struct RevisionTag>;

}  // namespace quorate

template <class Tag, class Rep>
struct std::hash<quorate::StrongInteger<Tag, Rep>> {
  size_t operator()(quorate::StrongInteger<Tag, Rep> id) const noexcept {
    return std::hash<Rep>{}(id.value());
  }
};
