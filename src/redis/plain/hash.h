// SPDX-License-Identifier: Apache-2.0
// Hash: the fields of a key. A small hash has them in its head, in the order of their insertion.
// When it outgrows that they become rows, and stay rows.
#pragma once

#include <string_view>

#include "redis/members.h"
#include "redis/plain/parts.h"

namespace quorate::redis::plain {

class Hash : public Collection {
 public:
  Hash(Call& call, std::string_view name);

  // Both return true if the number of fields has changed.
  bool put(std::string_view name, std::string_view value);
  bool erase(std::string_view name);

  // All views are valid until the next change.
  [[nodiscard]] Value find(std::string_view name);
  void for_each(const WriteMember& visit);
  void visit_at(uint64_t rank, const WriteMember& visit);
  [[nodiscard]] bool is_small() const { return is_small_; }

 private:
  // A field of a small hash, and its bytes in the head. A missing one is empty, and at the end.
  struct Field {
    Value value;
    size_t offset;
    size_t size;
  };
  [[nodiscard]] Field locate(std::string_view name) const;

  Call* in_;
  bool is_small_;
};

}  // namespace quorate::redis::plain
