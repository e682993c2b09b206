// SPDX-License-Identifier: Apache-2.0
// The names of fields, and which of them a column has.
//
// Case does not matter in the names of SQL, so a table often has `userid` where the data has
// `userId`. A field whose name differs only in case is that of the column, unless another field is
// spelled exactly like the column.
#pragma once

#include <cstddef>
#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

namespace quorate::stream {

struct FoundName {
  static constexpr size_t kNone = SIZE_MAX;
  size_t number = kNone;
  bool is_exact = false;
};

// The name among `names`, or else the first one that differs only in case.
[[nodiscard]] FoundName find_name(std::string_view name, const std::vector<std::string>& names);

// "a text", for JSON.
[[nodiscard]] std::string json_text(std::string_view text);

}  // namespace quorate::stream
