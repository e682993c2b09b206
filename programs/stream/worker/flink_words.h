// SPDX-License-Identifier: Apache-2.0
// Words: SQL cut into pieces, so that single constructs can be written in another dialect.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"

namespace quorate::stream::flink {

struct Word {
  enum class Kind { kName, kQuoted, kText, kNumber, kSign };
  Kind kind = Kind::kSign;
  std::string text = {};  // of a text or a quoted name: without its quotes
  bool is_behind_space = false;

  [[nodiscard]] bool is(std::string_view word) const;  // a name without quotes, or a sign
};
using Words = std::vector<Word>;

// Comments are left out.
[[nodiscard]] Result<Words> words_of(std::string_view sql);
// Texts quoted in Flink's way.
[[nodiscard]] std::string text_of(const Words& words);
[[nodiscard]] std::string quoted(std::string_view name);
[[nodiscard]] std::string literal(std::string_view text);

}  // namespace quorate::stream::flink
