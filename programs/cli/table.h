// SPDX-License-Identifier: Apache-2.0
// Text formatting for the command line: tables, line wrapping, and sums of metrics.
#pragma once

#include <cstddef>
#include <cstdint>
#include <functional>
#include <map>
#include <span>
#include <string>
#include <string_view>
#include <vector>

namespace quorate::cli {

// Escapes control characters, as in \x1b, so that a name cannot send commands to a terminal.
[[nodiscard]] std::string escape_for_terminal(std::string_view bytes);

// Formats a count with its noun, such as "1 node" or "3 nodes".
[[nodiscard]] std::string pluralize(uint64_t count, const std::string& noun);

// Formats rows as columns, and escapes the cells with escape_for_terminal(). The first
// `left_aligned_columns` columns are aligned to the left, and the others to the right.
[[nodiscard]] std::string table(const std::vector<std::vector<std::string>>& rows,
                                size_t left_aligned_columns = SIZE_MAX);

// Makes a table fit into `width` characters, by removing as many as needed of the columns whose
// titles are in `droppable_columns`, in that order. The first row has the titles.
[[nodiscard]] std::vector<std::vector<std::string>> fit_to_width(
    std::vector<std::vector<std::string>> rows, std::span<const std::string_view> droppable_columns,
    size_t width);

// Counts characters, not bytes.
[[nodiscard]] size_t width_of(std::string_view text);

// Wraps a text for a terminal of `width` columns. The text starts at column `indent`, and so do its
// further lines.
[[nodiscard]] std::string wrapped(std::string_view text, size_t indent = 0, size_t width = 80);
// Wraps each paragraph of a text like wrapped(). Lines that begin with a space stay as they are.
[[nodiscard]] std::string wrapped_paragraphs(std::string_view text);
// Formats a name and its explanation, which starts at `column`.
[[nodiscard]] std::string format_help_entry(std::string name, std::string_view text, size_t column);

// The value of each metric, summed over its labels.
using MetricSums = std::map<std::string, double, std::less<>>;

// Parses the Prometheus text format. It skips invalid lines.
[[nodiscard]] MetricSums sum_metrics(std::string_view text);

// Formats the milliseconds since 1970 in local time, which users can compare with their clock.
[[nodiscard]] std::string format_local_time(uint64_t millis);

}  // namespace quorate::cli
