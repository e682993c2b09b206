// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/connectors/options.h"

#include <algorithm>
#include <array>
#include <filesystem>
#include <sstream>
#include <vector>

#include "base/text.h"
#include "programs/stream/connectors/names.h"

namespace quorate::stream {
namespace {

struct Option {
  std::string_view name;
  std::vector<std::string_view> connectors;  // the connectors that support it; empty: all
  std::vector<std::string_view> values;      // the allowed values; empty: any
  bool is_number = false;
};

const std::vector<Option>& known_options() {
  static const std::vector<Option> options = {
      {"connector",
       {},
       {"stdin", "stdout", "file", "generator", "nexmark", "kafka", "keys", "queue"}},
      {"path", {"file"}, {}},
      {"format",
       {"stdin", "stdout", "file", "queue", "kafka"},
       {"json", "csv", "debezium", "parquet"}},
      {"changes", {"stdin", "file", "kafka", "queue"}, {"upsert"}},
      {"rotate", {"file"}, {}},
      {"partition_by", {"file"}, {}},
      {"header", {"stdin", "stdout", "file"}, {"true", "false"}},
      {"watermark", {"stdin", "file", "generator", "nexmark", "kafka", "queue"}, {}},
      {"keep", {"stdin", "file", "generator", "nexmark", "kafka", "queue"}, {}},
      {"state_ttl", {"stdin", "file", "generator", "nexmark", "kafka", "queue"}, {}},
      {"ahead", {"stdin", "file", "kafka", "queue"}, {}},
      {"on_error", {"stdin", "file", "kafka", "queue"}, {"fail", "skip"}},
      {"timestamps", {"stdin", "file", "kafka", "queue"}, {"text", "zoned", "s", "ms", "us"}},
      {"brokers", {"kafka"}, {}},
      {"topic", {"kafka"}, {}},
      {"start", {"kafka"}, {"earliest", "latest"}},
      {"stop", {"kafka"}, {"never", "latest"}},
      {"idle", {"kafka"}, {}, true},
      {"settings", {"kafka"}, {}},
      {"key", {"keys", "kafka"}, {}},
      {"value", {"keys", "kafka"}, {}},
      {"ttl", {"keys"}, {}, true},
      {"keyspace", {"keys"}, {}},
      {"queue", {"queue"}, {}},
      {"values", {"generator"}, {}},
      {"rows", {"generator"}, {}, true},
      {"kind", {"nexmark"}, {"person", "auction", "bid"}},
      {"events", {"nexmark"}, {}, true},
      {"events_per_second", {"nexmark"}, {}, true},
      {"rows_per_second", {"generator", "nexmark"}, {}, true},
  };
  return options;
}

std::string list_of(const std::vector<std::string_view>& words) {
  std::string text;
  for (const std::string_view word : words) {
    text += (text.empty() ? "" : ", ") + std::string(word);
  }
  return text;
}

bool has(const std::vector<std::string_view>& words, std::string_view word) {
  return words.empty() || std::find(words.begin(), words.end(), word) != words.end();
}

// Checks for options and columns that are incompatible. Returns an error message, or "".
std::string mismatch_of(const kernel::Table& table) {
  const std::string connector = option(table, "connector");
  const std::string format = option(table, "format");
  const auto is_computed = [&table](const std::string& name) {
    return name == table.arrival ||
           std::ranges::count(table.computed, name, &kernel::Computed::name) > 0;
  };
  if (std::ranges::all_of(table.columns, is_computed, &kernel::Column::name)) {
    return "at least one column must be read, and not computed";
  }
  if (format == "csv" && (connector == "kafka" || table.is_changing)) {
    return "topics and changing tables have the format json or debezium";
  }
  if (table.rotate == 0 && (format == "parquet" || table.options.contains("partition_by"))) {
    return "Parquet and partition_by need a directory of files that rotate, for example "
           "rotate = '1 minute'";
  }
  if (!table.message.empty() && connector != "kafka" && connector != "queue") {
    return table.message.front().name + " is message metadata, and needs a topic or a queue";
  }
  if (format == "debezium" && std::ranges::any_of(table.key, is_computed)) {
    return "the PRIMARY KEY must be columns of the change events, and cannot be computed";
  }
  if (std::ranges::count(table.key, table.arrival) > 0) {
    return "the time of arrival cannot be in the PRIMARY KEY";
  }
  const std::string times = option(table, "timestamps");
  const bool has_numbers = times == "s" || times == "ms" || times == "us";
  for (const kernel::Column& column : table.columns) {
    const bool is_nested = column.type.find_first_of("([") != std::string::npos;
    if (has_numbers && is_nested && has_timestamps(column) && !is_computed(column.name)) {
      return "timestamps = '" + times + "' cannot read the times inside the column " + column.name +
             ". Declare them as numbers and convert them, for example by "
             "sent TIMESTAMP AS (epoch_ms((payload).sent))";
    }
    if (format == "parquet" && has_type(column.type, "INTERVAL")) {
      return "Parquet cannot hold every INTERVAL, which the column " + column.name +
             " has. Write a number, such as epoch(length), or a text";
    }
  }
  return partition_columns(table).status().message();
}

}  // namespace

Result<std::string> partition_columns(const kernel::Table& table) {
  std::string list;
  std::istringstream names(option(table, "partition_by"));
  for (std::string name; std::getline(names >> std::ws, name, ',');) {
    name.erase(name.find_last_not_of(' ') + 1);
    if (std::ranges::none_of(table.columns, [&name](const kernel::Column& column) {
          return lower_case(column.name) == lower_case(name);
        })) {
      return Status(Code::kInvalidArgument,
                    "the option partition_by must list columns, and there is none named " + name);
    }
    list += (list.empty() ? "" : ", ") + stream::quoted(name);
  }
  return list;
}

bool has_timestamps(const kernel::Column& column) {
  return std::ranges::any_of(std::array{"TIMESTAMP", "TIMESTAMP_S", "TIMESTAMP_MS", "TIMESTAMP_NS"},
                             [&column](const char* type) { return has_type(column.type, type); });
}

bool is_complete(const kernel::Table& table) {
  const std::string connector = option(table, "connector");
  if (connector == "file" || connector == "stdin") {
    std::error_code ignored;
    const auto status = std::filesystem::status(
        connector == "file" ? option(table, "path") : "/dev/stdin", ignored);
    return !std::filesystem::is_fifo(status) && !std::filesystem::is_socket(status) &&
           !std::filesystem::is_character_file(status);
  }
  const std::string rate = option(table, "rows_per_second");
  return (connector == "generator" || connector == "nexmark") && !is_endless(table) &&
         (rate.empty() || rate == "0");
}

Status check_use(const kernel::Table& table, bool writes) {
  if (writes && table.is_changing) {
    return Status(Code::kInvalidArgument,
                  "table " + table.name + " is a source of changes, so it is read-only");
  }
  if (!writes && !table.key.empty() && !table.is_changing) {
    return Status(Code::kInvalidArgument,
                  "table " + table.name +
                      " has a PRIMARY KEY, so a query can read it only with changes = 'upsert' or "
                      "format = 'debezium'");
  }
  if (!writes && table.rotate > 0) {
    return Status(Code::kInvalidArgument,
                  "table " + table.name + " has files that rotate: no query can read it");
  }
  return Status::success();
}

std::string option(const kernel::Table& table, std::string_view name) {
  const auto found = table.options.find(std::string(name));
  return found == table.options.end() ? std::string() : found->second;
}

Status error_of(const std::string& table, const Status& status) {
  const bool is_named =
      table.empty() || status.message().find("table " + table) != std::string::npos;
  return status.ok() || is_named ? status
                                 : status.saying("table " + table + ": " + status.message());
}

Status check_options(const kernel::Table& table) {
  const auto fail = [&](const std::string& text) {
    return Status(Code::kInvalidArgument, "table " + table.name + ": " + text);
  };
  const std::string connector = option(table, "connector");
  if (connector.empty()) {
    return fail("the option connector is missing; it can be " +
                list_of(known_options().front().values));
  }
  for (const auto& [name, value] : table.options) {
    const auto known = std::find_if(known_options().begin(), known_options().end(),
                                    [&](const Option& one) { return one.name == name; });
    if (known == known_options().end()) {
      std::vector<std::string_view> names;
      for (const Option& one : known_options()) {
        names.push_back(one.name);
      }
      return fail("there is no option " + name + "; there are " + list_of(names));
    }
    if (!has(known->values, value)) {
      return fail("the option " + name + " cannot be '" + value + "'; it can be " +
                  list_of(known->values));
    }
    if (int64_t number = 0; known->is_number && (!read_whole(value, number) || number < 0)) {
      return fail("the option " + name + " must be a number, not '" + value + "'");
    }
    if (!has(known->connectors, connector)) {
      return fail("the connector " + connector + " has no option " + name);
    }
  }
  for (const auto& [needs, name] : {std::pair("file", "path"), std::pair("generator", "values"),
                                    std::pair("nexmark", "kind"), std::pair("kafka", "brokers")}) {
    if (connector == needs && option(table, name).empty()) {
      return fail("the connector " + connector + " needs the option " + name);
    }
  }
  const std::string mismatch = mismatch_of(table);
  return mismatch.empty() ? Status::success() : fail(mismatch);
}

}  // namespace quorate::stream
