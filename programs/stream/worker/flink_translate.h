// SPDX-License-Identifier: Apache-2.0
// Translates one of our scripts to the SQL of Apache Flink:
//
//   WITH (watermark = 'seen - INTERVAL 2 SECOND')   WATERMARK FOR `seen` AS seen - INTERVAL '2' ...
//   tumble(visits, seen, INTERVAL 10 SECOND)        TABLE(tumble(TABLE visits, DESCRIPTOR(seen), ..
//   GROUP BY page, window_end                       GROUP BY page, window_end, window_start
//   price::DOUBLE                                   CAST(price AS DOUBLE)
//   total / n                                       total * 1E0 / n
//
// Only the options, operators, functions and signs that are listed as having the same meaning in
// Flink are accepted. Any other is rejected by name.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"
#include "programs/stream/kernel/engine.h"

namespace quorate::stream::flink {

// Word: a SQL token. The translation rewrites sequences of tokens.
struct Word {
  enum class Kind { kName, kQuoted, kText, kNumber, kSign };
  Kind kind = Kind::kSign;
  std::string text = {};  // strings and quoted names are stored without their quotes
  bool is_behind_space = false;

  // Returns true if this token is the given keyword or symbol, ignoring case. Quoted text never is.
  [[nodiscard]] bool is(std::string_view word) const;
};
using Words = std::vector<Word>;

// Splits SQL into tokens, and drops comments.
[[nodiscard]] Result<Words> words_of(std::string_view sql);
// These produce SQL text with Flink's quoting.
[[nodiscard]] std::string text_of(const Words& words);
[[nodiscard]] std::string quoted(std::string_view name);
[[nodiscard]] std::string literal(std::string_view text);

[[nodiscard]] Result<std::string> translate(const kernel::Table& table);
// Translates a query or a view.
[[nodiscard]] Result<std::string> translate(std::string_view sql);
// Translates a whole script. The last statement of the result starts the job.
[[nodiscard]] Result<std::vector<std::string>> translate(
    const std::vector<kernel::Statement>& statements);

}  // namespace quorate::stream::flink
