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
class Strong {
 public:
  using rep = Rep;

  constexpr Strong() = default;
  constexpr explicit Strong(Rep value) : value_(value) {}

  [[nodiscard]] constexpr Rep value() const { return value_; }
  [[nodiscard]] constexpr bool none() const { return value_ == 0; }
  constexpr auto operator<=>(const Strong&) const = default;

  // Only some arithmetic is allowed: adding or subtracting a plain integer, and taking the
  // difference between two values of the same type.
  constexpr Strong& operator++() {
    ++value_;
    return *this;
  }
  [[nodiscard]] constexpr Strong next() const { return Strong(value_ + 1); }
  [[nodiscard]] constexpr Strong previous() const { return Strong(value_ - 1); }
  friend constexpr Strong operator+(Strong a, Rep n) { return Strong(a.value_ + n); }
  friend constexpr Strong operator-(Strong a, Rep n) { return Strong(a.value_ - n); }
  friend constexpr Rep operator-(Strong a, Strong b) { return a.value_ - b.value_; }

 private:
  Rep value_ = 0;
};

using Term = Strong<struct TermTag>;
using Index = Strong<struct IndexTag>;
using GroupId = Strong<struct GroupTag, uint32_t>;
using NodeId = Strong<struct NodeTag, uint32_t>;
using SessionId = Strong<struct SessionTag>;
using Token = Strong<struct TokenTag>;
using Offset = Strong<struct OffsetTag>;
using Revision = Strong<struct RevisionTag>;

}  // namespace quorate

template <class Tag, class Rep>
struct std::hash<quorate::Strong<Tag, Rep>> {
  size_t operator()(quorate::Strong<Tag, Rep> id) const noexcept {
    return std::hash<Rep>{}(id.value());
  }
};
