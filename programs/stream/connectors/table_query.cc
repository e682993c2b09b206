// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/connectors/table_query.h"

#include <algorithm>
#include <cctype>
#include <set>
#include <tuple>

#include "base/format.h"
#include "base/text.h"
#include "programs/stream/connectors/names.h"
#include "programs/stream/connectors/options.h"
#include "programs/stream/kernel/batch.h"

namespace quorate::stream {

kernel::ConnectorTable without_computed(const kernel::ConnectorTable& table) {
  kernel::ConnectorTable input_table = table;
  for (size_t i = table.columns.size(); i-- > 0;) {
    const std::string& name = table.columns[i].name;
    const auto has_same_name = [&name](const kernel::ComputedColumn& computed) {
      return computed.name == name;
    };
    if (name == table.arrival_column ||
        std::ranges::any_of(table.computed_columns, has_same_name)) {
      input_table.columns.erase(input_table.columns.begin() + static_cast<ptrdiff_t>(i));
      input_table.json_shapes.erase(input_table.json_shapes.begin() + static_cast<ptrdiff_t>(i));
    }
  }
  return input_table;
}

std::vector<bool> required_columns(const kernel::Engine& engine,
                                   const kernel::ConnectorTable& table) {
  std::set<std::string> names(table.computed_inputs.begin(), table.computed_inputs.end());
  names.insert(table.key.begin(), table.key.end());
  names.insert({table.event_time, kernel::kDeletedColumn});
  for (const std::string& name : {table.name, kernel::late_table(table.name)}) {
    const std::vector<bool> used = engine.used_columns(name);
    for (size_t i = 0; i < std::min(used.size(), table.columns.size()); ++i) {
      names.insert(used[i] ? table.columns[i].name : "");
    }
  }
  // Input lines that cannot be parsed may be skipped, and a query can list those lines. If there is
  // such a query, parse all columns, so that its result does not depend on which columns the other
  // queries use.
  const bool needs_all_columns = !engine.used_columns(kernel::skipped_table(table.name)).empty();
  std::vector<bool> is_required;
  for (const kernel::ColumnSpec& column : without_computed(table).columns) {
    is_required.push_back(needs_all_columns || names.contains(column.name));
  }
  if (!std::ranges::contains(is_required, true)) {
    is_required[0] = true;  // count(*) uses no column, but the parser needs at least one
  }
  return is_required;
}

namespace {

// Describes how to read a column. `type` is the SQL type of the raw input field, and `value` is the
// SQL expression that converts the field to the column's declared type.
struct ColumnConversion {
  std::string type;
  std::string value;
};

ColumnConversion conversion_of(const kernel::ConnectorTable& table,
                               const kernel::ColumnSpec& column, const std::string& value) {
  std::string format;
  if (has_timestamps(column)) {
    format = timestamp_format(table);
  }
  const std::string cast = "::" + column.type;
  if (format.empty() || format == "text") {
    return {column.type, value + cast};
  }
  if (format == "zoned") {
    const std::string unzoned_type =
        replace_types(column.type, {{"TIMESTAMP_S", "TIMESTAMP"}, {"TIMESTAMP_MS", "TIMESTAMP"}});
    const std::string zoned_type = replace_types(
        unzoned_type, {{"TIMESTAMP", "TIMESTAMPTZ"}, {"TIMESTAMP_NS", "TIMESTAMPTZ_NS"}});
    return {zoned_type, value + "::" + zoned_type + "::" + unzoned_type + cast};
  }
  if (format == "us") {
    return {"BIGINT", "make_timestamp(" + value + "::BIGINT)" + cast};
  }
  // Read seconds and milliseconds since the epoch as DOUBLE, because many programs write them with
  // a fraction. A double still has microsecond precision at that magnitude.
  const std::string unit = format == "ms" ? "1000" : "1000000";
  return {"DOUBLE",
          str_format("make_timestamp(round({}::DOUBLE * {})::BIGINT){}", value, unit, cast)};
}

bool has_word(const std::string& text, const std::string& word) {
  const auto is_letter = [&text](size_t at) {
    return at < text.size() && (std::isalnum(static_cast<unsigned char>(text[at])) != 0);
  };
  size_t at = text.find(word);
  while (at != std::string::npos && (is_letter(at - 1) || is_letter(at + word.size()))) {
    at = text.find(word, at + 1);
  }
  return at != std::string::npos;
}

// Makes computed columns NULL in rows that represent a deletion. Such a row may have only its key
// fields, so evaluating the expressions could fail. Two kinds of columns are still computed: those
// that the key may need, and an event time derived from the message's _timestamp.
kernel::ConnectorTable with_deletion_guards(kernel::ConnectorTable table) {
  std::string key_expressions;  // the expressions that the key may depend on
  for (size_t i = table.computed_columns.size(); table.is_changelog && i-- > 0;) {
    auto& [name, expression] = table.computed_columns[i];
    if (std::ranges::count(table.key, name) > 0 || name.contains('"') ||
        has_word(key_expressions, lower_case(name)) ||
        (name == table.event_time && has_word(lower_case(expression), "_timestamp"))) {
      key_expressions += lower_case(expression) + " ";
    } else {
      expression = str_format("CASE WHEN NOT {} THEN {} END", kernel::kDeletedColumn, expression);
    }
  }
  return table;
}

}  // namespace

std::string timestamp_format(const kernel::ConnectorTable& table) {
  const std::string format = option(table, "timestamps");
  if (!format.empty()) {
    return format;
  }
  if (option(table, "connector") == "generator") {
    return "text";
  }
  return "zoned";
}

std::vector<kernel::ColumnSpec> input_columns(const kernel::ConnectorTable& table) {
  std::vector<kernel::ColumnSpec> columns = table.columns;
  for (kernel::ColumnSpec& column : columns) {
    // Read a BLOB as VARCHAR: sinks write it with escapes, which only the cast from text decodes.
    column.type = replace_types(conversion_of(table, column, "").type, {{"BLOB", "VARCHAR"}});
  }
  return columns;
}

std::string conversion_query(const kernel::ConnectorTable& table,
                             const std::vector<std::string>& values, const std::string& from) {
  std::string columns;
  auto value = values.begin();
  for (const kernel::ColumnSpec& column : without_computed(table).columns) {
    if (!columns.empty()) {
      columns += ", ";
    }
    columns += str_format(
        "{} AS {}",
        value->empty() ? "NULL::" + column.type : conversion_of(table, column, *value).value,
        stream::sql_identifier(column.name));
    ++value;
  }
  return str_format("SELECT {} FROM {}", columns, from);
}

std::string table_query(const kernel::ConnectorTable& table, const std::string& from) {
  std::string columns;
  for (const kernel::ColumnSpec& column : table.columns) {
    std::string value = stream::sql_identifier(column.name);
    if (column.name == table.arrival_column) {
      value = "NULL::TIMESTAMP AS " + value;
    } else if (table.is_changelog && std::ranges::count(table.key, column.name) > 0) {
      value = str_format("CASE WHEN {} IS NULL THEN error({}) ELSE {} END AS {}", value,
                         sql_literal(str_format("the key {} is missing or NULL", column.name)),
                         value, value);
    }
    if (!columns.empty()) {
      columns += ", ";
    }
    columns += value;
  }
  const std::string watermark = option(table, "watermark");
  return str_format("SELECT *, CAST({} AS TIMESTAMP) AS \"the watermark\" FROM (SELECT {} FROM {})",
                    watermark.empty() ? "NULL" : watermark, columns,
                    kernel::with_computed_columns(with_deletion_guards(table), from));
}

std::string generator_query(const kernel::ConnectorTable& table) {
  const std::string names =
      join(without_computed(table).columns, ", ",
           [](const kernel::ColumnSpec& column) { return stream::sql_identifier(column.name); });
  return str_format("(SELECT {} FROM edge) AS {}({})", option(table, "values"),
                    stream::sql_identifier(table.name), names);
}

Status check_expressions(kernel::Engine& engine, const kernel::ConnectorTable& table) {
  std::vector<std::string> names;
  for (const kernel::ColumnSpec& column : without_computed(table).columns) {
    names.push_back(stream::sql_identifier(column.name));
  }
  const std::tuple<const char*, std::vector<kernel::ColumnSpec>, std::string> queries[] = {
      {"values", {{"n", "BIGINT"}}, conversion_query(table, names, generator_query(table))},
      {"watermark", table.columns,
       str_format("SELECT CAST({} AS TIMESTAMP) FROM edge", option(table, "watermark"))},
      {"key", table.columns, str_format("SELECT ({})::VARCHAR FROM edge", option(table, "key"))},
      {"member", table.columns,
       str_format("SELECT ({})::VARCHAR FROM edge", option(table, "member"))},
      {"score", table.columns, str_format("SELECT ({})::DOUBLE FROM edge", option(table, "score"))},
      {"headers", table.columns,
       str_format("SELECT map_entries({}) FROM edge", option(table, "headers"))},
      {"timestamp", table.columns,
       str_format("SELECT ({})::TIMESTAMP FROM edge", option(table, "timestamp"))},
      {"value", table.columns,
       str_format("SELECT ({})::VARCHAR FROM edge", option(table, "value"))}};
  for (const auto& [name, columns, query] : queries) {
    if (option(table, name).empty()) {
      continue;
    }
    const auto chain = engine.compile(columns, query);
    Status status = chain.status();
    // Some invalid casts fail only at run time, so generate one row as a test. Skip that for
    // volatile expressions: they may call Python functions, which must not run while a script is
    // checked.
    if (status.ok() && name == std::string_view("values") && !chain->is_volatile()) {
      kernel::SequenceBatchBuilder numbers;
      kernel::Batch first = numbers.batch(0, 1);
      status = chain->push(first, [](kernel::Batch&) { return Status::success(); });
    }
    if (!status.ok()) {
      return status.with_message(
          str_format("table {}: the option {}: {}", table.name, name, status.message()));
    }
  }
  return Status::success();
}

}  // namespace quorate::stream
