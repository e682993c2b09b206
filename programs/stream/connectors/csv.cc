// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/connectors/csv.h"

#include <algorithm>

#include "base/format.h"
#include "base/text.h"
#include "programs/stream/connectors/names.h"

namespace quorate::stream {

bool has_header(const kernel::ConnectorTable& table) {
  const auto format = table.options.find("format");
  const auto header = table.options.find("header");
  return format != table.options.end() && format->second == "csv" &&
         (header == table.options.end() || header->second != "false");
}

Result<CsvColumnMap> csv_columns(const kernel::ConnectorTable& table, std::string_view header) {
  CsvColumnMap result;
  if (!has_header(table)) {
    result.count = table.columns.size();
    for (size_t i = 0; i < result.count; ++i) {
      result.field_of_column.push_back(i);
    }
    return result;
  }
  std::vector<std::string> names;
  std::vector<std::string> unquoted;
  // An upper bound on the number of fields is enough here; quoted names may contain commas.
  const size_t fields = static_cast<size_t>(std::count(header.begin(), header.end(), ',')) + 1;
  unquoted.reserve(fields);
  (void)split_csv(header, fields, unquoted,
                  [&](size_t, std::string_view name) { names.emplace_back(name); });
  result.count = names.size();
  for (const kernel::ColumnSpec& column : table.columns) {
    const size_t found = find_name(column.name, names).index;
    if (found == ColumnMatch::kNone) {
      const std::string header_names = join(names, ", ");
      return Status(Code::kInvalidArgument,
                    str_format("table {}: the CSV header has no column {}, only {}", table.name,
                               column.name, header_names));
    }
    result.field_of_column.push_back(found);
  }
  return result;
}

size_t end_of_csv_row(std::string_view text, size_t begin) {
  bool is_quoted = false;
  size_t at = begin;
  for (; at < text.size() && (is_quoted || text[at] != '\n'); ++at) {
    is_quoted = is_quoted != (text[at] == '"');
  }
  return at;
}

Status split_csv(std::string_view line, size_t fields, std::vector<std::string>& unquoted,
                 const std::function<void(size_t, std::string_view)>& visit) {
  size_t field = 0;
  size_t at = 0;
  while (true) {
    if (at < line.size() && line[at] == '"') {
      std::string& text = unquoted.emplace_back();
      for (++at; at < line.size(); ++at) {
        if (line[at] == '"' && (at + 1 == line.size() || line[at + 1] != '"')) {
          break;
        }
        if (line[at] == '"') {
          ++at;
        }
        text += line[at];
      }
      if (at++ >= line.size()) {
        return Status(Code::kInvalidArgument, "a quoted field has no closing quote");
      }
      visit(field++, text);
    } else {
      const size_t end = std::min(line.find(',', at), line.size());
      visit(field++, end == at ? std::string_view() : line.substr(at, end - at));
      at = end;
    }
    if (at >= line.size() || field == fields) {
      break;
    }
    ++at;  // the comma
  }
  if (at < line.size() || field < fields) {
    return Status(Code::kInvalidArgument, str_format("the line must have {} fields", fields));
  }
  return Status::success();
}

}  // namespace quorate::stream
