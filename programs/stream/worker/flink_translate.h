// SPDX-License-Identifier: Apache-2.0
// Translates one of our scripts to the SQL of Apache Flink:
//
//   WITH (watermark = 'seen - INTERVAL 2 SECOND')   WATERMARK FOR `seen` AS seen - INTERVAL '2' ...
//   tumble(visits, seen, INTERVAL 10 SECOND)        TABLE(tumble(TABLE visits, DESCRIPTOR(seen), ..
//   GROUP BY page, window_end                       GROUP BY page, window_end, window_start
//   price::BIGINT                                   CAST(price AS BIGINT)
//
// Statements without a counterpart there are refused here, by name. Functions stay as they are:
// those that Flink does not know, it refuses itself.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"
#include "programs/stream/kernel/engine.h"

namespace quorate::stream::flink {

// Words: SQL cut into pieces, so that single constructs can be written in another dialect.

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

[[nodiscard]] Result<std::string> translate(const kernel::Table& table);
// A query or a view.
[[nodiscard]] Result<std::string> translate(std::string_view sql);
// All statements of a script, of which the last one starts the job.
[[nodiscard]] Result<std::vector<std::string>> translate(
    const std::vector<kernel::Statement>& statements);

}  // namespace quorate::stream::flink
