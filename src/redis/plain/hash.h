// SPDX-License-Identifier: Apache-2.0
// Hash: the fields of a key. A small hash stores them in its head, in insertion order. Once it
// grows too large, the fields become rows, and are never converted back.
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
  // A field of a small hash, with the byte range that it occupies in Collection::fields. If the
  // field does not exist, the range is empty and lies at the end, where a new field is appended.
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
