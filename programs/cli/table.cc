// SPDX-License-Identifier: Apache-2.0
#include "programs/cli/table.h"

#include <algorithm>
#include <charconv>
#include <ctime>
#include <utility>

#include "base/format.h"
#include "base/text.h"
#include "base/time.h"

namespace quorate::cli {

std::string escape_for_terminal(std::string_view bytes) {
  std::string text;
  for (const char character : bytes) {
    const auto byte = static_cast<unsigned char>(character);
    if (byte >= ' ' && byte != 0x7f) {
      text += character;
    } else {
      text += {'\\', 'x', hex_digit(byte >> 4), hex_digit(byte)};
    }
  }
  return text;
}

std::string pluralize(uint64_t count, const std::string& noun) {
  return str_format("{} {}{}", count, noun, count == 1 ? "" : "s");
}

std::string table(const std::vector<std::vector<std::string>>& raw_rows,
                  size_t left_aligned_columns) {
  std::vector<std::vector<std::string>> rows = raw_rows;
  std::vector<size_t> widths;
  for (std::vector<std::string>& row : rows) {
    std::transform(row.begin(), row.end(), row.begin(), escape_for_terminal);
    widths.resize(std::max(widths.size(), row.size()));
    for (size_t i = 0; i < row.size(); ++i) {
      widths[i] = std::max(widths[i], width_of(row[i]));
    }
  }
  std::string text;
  for (const std::vector<std::string>& row : rows) {
    std::string line;
    for (size_t i = 0; i < row.size(); ++i) {
      const std::string space(widths[i] - width_of(row[i]), ' ');
      line += (i < left_aligned_columns ? row[i] + space : space + row[i]) + "  ";
    }
    line.erase(line.find_last_not_of(' ') + 1);
    text += line + "\n";
  }
  return text;
}

std::vector<std::vector<std::string>> fit_to_width(
    std::vector<std::vector<std::string>> rows, std::span<const std::string_view> droppable_columns,
    size_t width) {
  const auto fits = [&] {
    // Right-aligning all columns makes every line equally wide, so only the first needs measuring.
    const std::string text = table(rows, 0);
    return width_of(text.substr(0, text.find('\n'))) <= width;
  };
  for (const std::string_view title : droppable_columns) {
    if (fits()) {
      break;
    }
    const auto at = std::find(rows[0].begin(), rows[0].end(), title) - rows[0].begin();
    for (std::vector<std::string>& row : rows) {
      if (at < std::ssize(row)) {
        row.erase(row.begin() + at);
      }
    }
  }
  return rows;
}

namespace {

// UTF-8 continuation bytes have the form 10xxxxxx.
bool is_utf8_start_byte(char byte) { return (byte & 0xc0) != 0x80; }

// Removes the first line from `text` and returns it.
std::string_view next_line(std::string_view& text) {
  const std::string_view line = text.substr(0, text.find('\n'));
  text.remove_prefix(std::min(line.size() + 1, text.size()));
  return line;
}

}  // namespace

size_t width_of(std::string_view text) {
  return static_cast<size_t>(std::ranges::count_if(text, is_utf8_start_byte));
}

std::string wrapped(std::string_view text, size_t indent, size_t width) {
  std::string lines;
  while (!text.empty()) {
    size_t end = text.size();
    if (indent + end > width) {
      end = text.rfind(' ', width - indent);
      end = std::min(end == std::string_view::npos ? text.find(' ') : end, text.size());
    }
    lines.append(text.substr(0, end)) += '\n';
    text.remove_prefix(std::min(end + 1, text.size()));
    lines.append(text.empty() ? 0 : indent, ' ');
  }
  return lines;
}

std::string wrapped_paragraphs(std::string_view text) {
  std::string lines;
  std::string paragraph;
  while (!text.empty()) {
    const std::string_view line = next_line(text);
    if (line.empty() || line.starts_with(' ')) {
      lines.append(wrapped(std::exchange(paragraph, {}))).append(line) += '\n';
    } else {
      paragraph.append(paragraph.empty() ? "" : " ").append(line);
    }
  }
  return lines + wrapped(paragraph);
}

std::string format_help_entry(std::string name, std::string_view text, size_t column) {
  if (name.size() + 2 > column) {
    name += "\n" + std::string(column, ' ');
  } else {
    name += std::string(column - name.size(), ' ');
  }
  return name + wrapped(text, column);
}

MetricSums sum_metrics(std::string_view text) {
  MetricSums sums;
  while (!text.empty()) {
    const size_t end = text.find('\n');
    const std::string_view line = text.substr(0, end);
    if (end == std::string_view::npos) {
      text = std::string_view();
    } else {
      text = text.substr(end + 1);
    }
    const size_t space = line.rfind(' ');
    if (line.empty() || line.front() == '#' || space == std::string_view::npos) {
      continue;
    }
    double value = 0;
    const char* const last = line.data() + line.size();
    const auto [stop, error] = std::from_chars(line.data() + space + 1, last, value);
    if (error == std::errc() && stop == last) {
      const std::string_view name = line.substr(0, line.find_first_of("{ "));
      sums[std::string(name)] += value;
    }
  }
  return sums;
}

std::string format_local_time(uint64_t millis) {
  const auto seconds = static_cast<std::time_t>(millis / 1'000);
  std::tm parts{};
  ::localtime_r(&seconds, &parts);
  return format_utc(seconds + parts.tm_gmtoff, "%F %T");
}

}  // namespace quorate::cli
