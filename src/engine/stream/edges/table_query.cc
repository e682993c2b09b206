// SPDX-License-Identifier: Apache-2.0
#include "engine/stream/edges/table_query.h"

#include <algorithm>
#include <tuple>

#include "engine/stream/edges/names.h"
#include "engine/stream/edges/options.h"
#include "engine/stream/kernel/input.h"

namespace quorate::stream {

std::vector<bool> wanted_columns(const kernel::Engine& engine, const kernel::Table& table) {
  std::vector<bool> wanted = engine.used_columns(table.name);
  std::vector<bool> late = engine.used_columns(kernel::late_table(table.name));
  wanted.resize(table.columns.size());
  late.resize(table.columns.size());
  for (size_t i = 0; i < wanted.size(); ++i) {
    wanted[i] = wanted[i] || late[i] || table.columns[i].name == table.event_time;
  }
  if (std::find(wanted.begin(), wanted.end(), true) == wanted.end()) {
    wanted[0] = true;  // count(*) names no column, but a line is read by its columns
  }
  return wanted;
}

namespace {

// How a source has the values of a column: their type, and an expression over `value` with such a
// value.
struct Form {
  std::string type;
  std::string value;
};

Form form_of(const kernel::Table& table, const kernel::Column& column, const std::string& value) {
  const std::string form = column.type == "TIMESTAMP" ? option(table, "timestamps") : "";
  if (form.empty() || form == "text") {
    return {column.type, value + "::" + column.type};
  }
  if (form == "zoned") {
    return {"TIMESTAMPTZ", value + "::TIMESTAMPTZ::TIMESTAMP"};
  }
  if (form == "us") {
    return {"BIGINT", "make_timestamp(" + value + "::BIGINT)"};
  }
  // Many programs write seconds with a fraction. A double has the microseconds of such a time.
  const std::string unit = form == "ms" ? "1000" : "1000000";
  return {"DOUBLE", "make_timestamp(round(" + value + "::DOUBLE * " + unit + ")::BIGINT)"};
}

}  // namespace

std::vector<kernel::Column> read_columns(const kernel::Table& table) {
  std::vector<kernel::Column> columns = table.columns;
  for (kernel::Column& column : columns) {
    column.type = form_of(table, column, "").type;
  }
  return columns;
}

std::string table_query(const kernel::Table& table, const std::vector<std::string>& values,
                        const std::string& from) {
  std::string columns;
  for (size_t i = 0; i < table.columns.size(); ++i) {
    const kernel::Column& column = table.columns[i];
    columns +=
        (columns.empty() ? "" : ", ") +
        (values[i].empty() ? "NULL::" + column.type : form_of(table, column, values[i]).value) +
        " AS " + stream::quoted(column.name);
  }
  const auto watermark = table.options.find("watermark");
  return "SELECT *, CAST(" + (watermark == table.options.end() ? "NULL" : watermark->second) +
         " AS TIMESTAMP) AS \"the watermark\" FROM (SELECT " + columns + " FROM " + from + ")";
}

std::string generated_rows(const kernel::Table& table) {
  std::string names;
  for (const kernel::Column& column : table.columns) {
    names += (names.empty() ? "" : ", ") + stream::quoted(column.name);
  }
  return "(SELECT " + option(table, "values") + " FROM edge) AS " + stream::quoted(table.name) +
         "(" + names + ")";
}

Status check_expressions(kernel::Engine& engine, const kernel::Table& table) {
  std::vector<std::string> names;
  for (const kernel::Column& column : table.columns) {
    names.push_back(stream::quoted(column.name));
  }
  kernel::Table rows = table;
  rows.options.erase("watermark");
  kernel::Table typed = table;
  typed.options.erase("timestamps");
  const std::tuple<const char*, std::vector<kernel::Column>, std::string> queries[] = {
      {"values", {{"n", "BIGINT"}}, table_query(rows, names, generated_rows(table))},
      {"watermark", table.columns, table_query(typed, names, "edge")},
      {"key", table.columns, "SELECT (" + option(table, "key") + ")::VARCHAR FROM edge"},
      {"value", table.columns, "SELECT (" + option(table, "value") + ")::VARCHAR FROM edge"}};
  for (const auto& [name, columns, query] : queries) {
    if (option(table, name).empty()) {
      continue;
    }
    const auto chain = engine.compile(columns, query);
    Status status = chain.status();
    if (status.ok() && name == std::string_view("values")) {  // some casts fail only with a row
      kernel::NumberRows numbers;
      kernel::Batch first = numbers.batch(0, 1);
      status = chain->push(first, [](kernel::Batch&) { return Status::success(); });
    }
    if (!status.ok()) {
      return Status(status.code(),
                    "table " + table.name + ": the option " + name + ": " + status.message());
    }
  }
  return Status::success();
}

}  // namespace quorate::stream
