// SPDX-License-Identifier: Apache-2.0
// Set: a Redis set. set.cc also implements the set commands, such as SADD and SUNION.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include "redis/member_collection.h"

namespace quorate::redis::plain {

// Redis keeps a set of up to this many integers sorted (an intset), and applications rely on that.
inline constexpr uint64_t kIntsetEntriesMax = 512;

class Set : public MemberCollection {
 public:
  Set(Call& call, std::string_view name, OpenMode mode = kKeepExisting)
      : MemberCollection(call, name, Type::kSet, mode) {}

  // Both return true if the set has changed.
  bool add(std::string_view member);
  bool erase(std::string_view member);

  [[nodiscard]] bool has(std::string_view member) const { return find(member).has_value(); }
  // Redis returns a small set of integers (an intset) in ascending order, and clients rely on that.
  // Returns the sorted members if this is such a set, and otherwise an empty vector.
  [[nodiscard]] std::vector<int64_t> sorted_intset_members();
};

}  // namespace quorate::redis::plain
