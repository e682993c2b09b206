// SPDX-License-Identifier: Apache-2.0
// RowBuffer: pairs of a name and a value that a command collects and then sorts by name. Unlike a
// std::map, it needs no allocation for each pair.
#pragma once

#include <cstdint>
#include <forward_list>
#include <initializer_list>
#include <string>
#include <string_view>
#include <vector>

#include "redis/call.h"

namespace quorate::redis {

class RowBuffer {
 public:
  using NameParts = std::initializer_list<std::string_view>;

  // Copies a row, whose name is `prefix` followed by the parts. REQUIRES: all rows have the same
  // prefix and different names.
  void add(std::string_view prefix, NameParts parts, std::string_view value);
  // Charges the command's budget, and may yield.
  void sort(Call& call);
  void clear() { *this = RowBuffer(); }

  [[nodiscard]] bool is_sorted() const { return is_sorted_; }
  [[nodiscard]] size_t size() const { return rows_.size(); }
  // The size of all names and values.
  [[nodiscard]] size_t bytes() const { return bytes_; }
  [[nodiscard]] state::Table::Entry operator[](size_t at) const {
    const Row& row = rows_[at];
    return {row.name(), {row.begin + row.name_bytes, row.value_bytes}};
  }

 private:
  struct Row {
    uint64_t abbreviated_key;  // the eight bytes after the prefix, which decide most comparisons
    const char* begin;
    uint32_t name_bytes;
    uint32_t value_bytes;

    [[nodiscard]] std::string_view name() const { return {begin, name_bytes}; }
    bool operator<(const Row& other) const {
      return abbreviated_key != other.abbreviated_key ? abbreviated_key < other.abbreviated_key
                                                      : name() < other.name();
    }
  };

  std::forward_list<std::string> blocks_;  // the newest first; they are never reallocated
  std::vector<Row> rows_;
  size_t bytes_ = 0;
  bool is_sorted_ = true;
};

}  // namespace quorate::redis
