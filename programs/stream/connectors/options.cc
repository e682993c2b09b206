// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/connectors/options.h"

#include <algorithm>
#include <array>
#include <filesystem>
#include <sstream>
#include <vector>

#include "base/format.h"
#include "base/text.h"
#include "programs/stream/connectors/names.h"
#include "programs/stream/connectors/table_query.h"

namespace quorate::stream {
namespace {

using StringList = std::vector<std::string_view>;

enum class OptionScope : uint8_t { kBoth, kSource, kSink };

struct OptionSpec {
  std::string_view name;
  OptionScope scope = OptionScope::kBoth;
  StringList connectors = {};  // the connectors that support the option; empty: all
  StringList values = {};      // the allowed values; empty: any
  bool is_number = false;
};

const std::vector<OptionSpec>& known_options() {
  using enum OptionScope;
  static const StringList decoding_connectors = {"stdin", "file", "kafka", "queue", "stream"};
  static const StringList sources = {"stdin", "file",  "generator", "nexmark",
                                     "kafka", "queue", "stream"};
  static const std::vector<OptionSpec> options = {
      {"connector",
       kBoth,
       {},
       {"stdin", "stdout", "file", "generator", "nexmark", "kafka", "keys", "hash", "sorted_set",
        "stream", "queue"}},
      {"path", kBoth, {"file"}},
      {"format",
       kBoth,
       {"stdin", "stdout", "file", "queue", "kafka"},
       {"json", "csv", "debezium", "parquet", "text", "raw"}},
      {"changes", kSource, decoding_connectors, {"upsert"}},
      {"rotate", kSink, {"file"}},
      {"partition_by", kSink, {"file"}},
      {"header", kBoth, {"stdin", "stdout", "file"}, {"true", "false"}},
      {"watermark", kSource, sources},
      {"keep", kSource, sources},
      {"state_ttl", kSource, sources},
      {"ahead", kSource, decoding_connectors},
      {"follow_clock", kSource, {"stdin", "kafka", "queue", "stream"}, {"true", "false"}},
      {"on_error", kSource, decoding_connectors, {"fail", "skip"}},
      {"timestamps", kSource, decoding_connectors, {"zoned", "text", "s", "ms", "us"}},
      {"brokers", kBoth, {"kafka"}},
      {"topic", kBoth, {"kafka"}},
      {"start", kSource, {"kafka", "stream"}},
      {"stop", kSource, {"kafka", "stream"}, {"never", "latest"}},
      {"idle", kSource, {"kafka"}, {}, true},
      {"settings", kBoth, {"kafka"}},
      {"delivery", kSink, {"kafka"}, {"exactly_once", "exactly_once_eager", "at_least_once"}},
      {"headers", kSink, {"kafka"}},
      {"timestamp", kSink, {"kafka"}},
      {"if_unconfirmed", kSink, {"kafka", "queue"}, {"fail", "write", "skip"}},
      {"key", kSink, {"keys", "hash", "sorted_set", "kafka"}},
      {"value", kSink, {"keys", "kafka"}},
      {"member", kSink, {"sorted_set"}},
      {"score", kSink, {"sorted_set"}},
      {"ttl", kSink, {"keys", "hash"}, {}, true},
      {"keyspace", kBoth, {"keys", "hash", "sorted_set", "stream"}},
      {"stream", kBoth, {"stream"}},
      {"maxlen", kSink, {"stream"}, {}, true},
      {"queue", kBoth, {"queue"}},
      {"values", kSource, {"generator"}},
      {"rows", kSource, {"generator"}, {}, true},
      {"kind", kSource, {"nexmark"}, {"person", "auction", "bid"}},
      {"events", kSource, {"nexmark"}, {}, true},
      {"events_per_second", kSource, {"nexmark"}, {}, true},
      {"rows_per_second", kSource, {"generator", "nexmark"}, {}, true},
  };
  return options;
}

bool is_allowed(const std::vector<std::string_view>& words, std::string_view word) {
  return words.empty() || std::ranges::contains(words, word);
}

// Checks for table options that would be ignored or would not work as the user intends. Returns an
// error message, or "" if there is no such option.
std::string find_conflicting_options(const kernel::ConnectorTable& table) {
  const std::string connector = option(table, "connector");
  if (const Status path = check_local_path(option(table, "path")); !path.ok()) {
    return "the option path: " + path.message();
  }
  if (table.options.contains("header") && option(table, "format") != "csv") {
    return "the option header needs format = 'csv'";
  }
  if (table.options.contains("changes") && option(table, "format") == "debezium") {
    return "the option 'changes' cannot be combined with format = 'debezium'";
  }
  if (connector == "stream" && !is_allowed({"", "earliest", "latest"}, option(table, "start"))) {
    return "the option start of a Redis stream can only be earliest or latest";
  }
  for (const std::string name : {"changes", "timestamps", "rotate"}) {
    if (has_verbatim_format(table) && table.options.contains(name)) {
      return str_format("the option {} cannot be combined with format = '{}'", name,
                        option(table, "format"));
    }
  }
  if (connector == "sorted_set" && table.key.size() > 1 && !table.options.contains("member")) {
    return "the PRIMARY KEY has several columns, so the option 'member' is required";
  }
  for (const kernel::ColumnSpec& column : table.columns) {
    if ((connector == "hash" || connector == "stream") && has_type(column.type, "BLOB")) {
      return str_format(
          "the fields of a {} are text, and the column {} has a BLOB. Use VARCHAR, for example "
          "with base64()",
          connector, column.name);
    }
  }
  return "";
}

// Checks for options and columns that are incompatible. Returns an error message, or "".
std::string find_option_column_mismatch(const kernel::ConnectorTable& table) {
  const std::string connector = option(table, "connector");
  const std::string format = option(table, "format");
  const auto is_computed = [&table](const std::string& name) {
    return name == table.arrival_column ||
           std::ranges::count(table.computed_columns, name, &kernel::ComputedColumn::name) > 0;
  };
  if (std::ranges::all_of(table.columns, is_computed, &kernel::ColumnSpec::name)) {
    return "the table needs at least one column that is not computed";
  }
  if (format == "csv" && (connector == "kafka" || table.is_changelog)) {
    return "Kafka topics and changelog tables cannot have the format csv";
  }
  if (table.rotation_period == 0 &&
      (format == "parquet" || table.options.contains("partition_by"))) {
    return "Parquet and partition_by need the option rotate, for example "
           "rotate = '1 minute'";
  }
  if (!table.metadata_columns.empty() && !is_allowed({"kafka", "queue", "stream"}, connector)) {
    return table.metadata_columns.front().name +
           " is message metadata, which only Kafka topics, queues and Redis streams have";
  }
  if (format == "debezium" && std::ranges::any_of(table.key, is_computed)) {
    return "with format = 'debezium', the PRIMARY KEY columns cannot be computed";
  }
  if (std::ranges::count(table.key, table.arrival_column) > 0) {
    return "the _arrival column cannot be in the PRIMARY KEY";
  }
  const std::string time_format = option(table, "timestamps");
  const bool has_numeric_times = time_format == "s" || time_format == "ms" || time_format == "us";
  for (const kernel::ColumnSpec& column : table.columns) {
    const bool is_nested = column.type.find_first_of("([") != std::string::npos;
    if (has_numeric_times && is_nested && has_timestamps(column) && !is_computed(column.name)) {
      return str_format(
          "timestamps = '{}' cannot read the times inside the column {}. Declare them as numbers "
          "and convert them, for example by sent TIMESTAMP AS (epoch_ms((payload).sent))",
          time_format, column.name);
    }
    if (format == "parquet" && has_type(column.type, "INTERVAL")) {
      return str_format(
          "Parquet cannot hold every INTERVAL value of the column {}. Convert it to a number, such "
          "as epoch(length), or to VARCHAR",
          column.name);
    }
  }
  return partition_columns(table).status().message();
}

// The option `value` replaces the column of a sink, so such a sink may have any columns.
Status check_verbatim_column(const kernel::ConnectorTable& table, bool is_sink) {
  if (!has_verbatim_format(table) || (is_sink && table.options.contains("value"))) {
    return Status::success();
  }
  const std::string type = option(table, "format") == "raw" ? "BLOB" : "VARCHAR";
  const std::vector<kernel::ColumnSpec> columns = without_computed(table).columns;
  if (columns.size() == 1 && columns.front().type == type) {
    return Status::success();
  }
  std::string text = str_format("table {}: format = '{}' needs exactly one column, of the type {}",
                                table.name, option(table, "format"), type);
  if (!is_sink) {
    text += ". Any others must be computed";
  } else if (is_in_kafka(table)) {
    text += ", or the option value";
  }
  return Status(Code::kInvalidArgument, text);
}

}  // namespace

Result<std::string> partition_columns(const kernel::ConnectorTable& table) {
  std::string list;
  std::istringstream names(option(table, "partition_by"));
  for (std::string name; std::getline(names >> std::ws, name, ',');) {
    name.erase(name.find_last_not_of(' ') + 1);
    if (std::ranges::none_of(table.columns, [&name](const kernel::ColumnSpec& column) {
          return lower_case(column.name) == lower_case(name);
        })) {
      return Status(Code::kInvalidArgument,
                    "the option partition_by names an unknown column: " + name);
    }
    if (!list.empty()) {
      list += ", ";
    }
    list += stream::sql_identifier(name);
  }
  return list;
}

bool has_timestamps(const kernel::ColumnSpec& column) {
  return std::ranges::any_of(std::array{"TIMESTAMP", "TIMESTAMP_S", "TIMESTAMP_MS", "TIMESTAMP_NS"},
                             [&column](const char* type) { return has_type(column.type, type); });
}

bool is_fully_available(const kernel::ConnectorTable& table) {
  const std::string connector = option(table, "connector");
  if (connector == "file" || connector == "stdin") {
    std::error_code ignored;
    const auto status = std::filesystem::status(
        connector == "file" ? option(table, "path") : "/dev/stdin", ignored);
    return !std::filesystem::is_fifo(status) && !std::filesystem::is_socket(status) &&
           !std::filesystem::is_character_file(status);
  }
  const std::string rate = option(table, "rows_per_second");
  return (connector == "generator" || connector == "nexmark") && !is_unbounded(table) &&
         (rate.empty() || rate == "0");
}

Status check_local_path(const std::string& path) {
  const size_t scheme = path.find("://");
  if (scheme != std::string::npos && path.find('/') >= scheme) {
    return Status(Code::kInvalidArgument,
                  path + " is a URL, but only a path on this host is supported");
  }
  return Status::success();
}

Status check_option_scopes(const kernel::ConnectorTable& table, bool is_read, bool is_written) {
  for (const OptionSpec& spec : known_options()) {
    const bool is_ignored = spec.scope == OptionScope::kSource
                                ? is_written && !is_read
                                : spec.scope == OptionScope::kSink && is_read && !is_written;
    if (is_ignored && table.options.contains(std::string(spec.name))) {
      return Status(Code::kInvalidArgument,
                    str_format("table {}: the option {} is for {}", table.name, spec.name,
                               is_read ? "sinks, and this job only reads the table"
                                       : "sources, and this job only writes to the table"));
    }
  }
  return Status::success();
}

Status check_usable_as_source_or_sink(const kernel::ConnectorTable& table, bool is_sink) {
  const std::string connector = option(table, "connector");
  if (is_sink ? is_allowed({"stdin", "generator", "nexmark"}, connector)
              : connector == "stdout" || has_keyed_rows(table)) {
    return Status(Code::kInvalidArgument,
                  str_format("table {} has the connector '{}', which cannot be used as a {}",
                             table.name, connector, is_sink ? "sink" : "source"));
  }
  if (is_sink && table.is_changelog) {
    return Status(Code::kInvalidArgument,
                  str_format("table {} is a changelog source, so it is read-only", table.name));
  }
  if (!is_sink && !table.key.empty() && !table.is_changelog) {
    return Status(Code::kInvalidArgument,
                  str_format("table {} has a PRIMARY KEY, so a query can read it only with changes "
                             "= 'upsert' or format = 'debezium'",
                             table.name));
  }
  if (!is_sink && table.rotation_period > 0) {
    return Status(Code::kInvalidArgument,
                  str_format("table {} has the option rotate, so it is write-only", table.name));
  }
  return check_verbatim_column(table, is_sink);
}

std::string option(const kernel::ConnectorTable& table, std::string_view name) {
  const auto found = table.options.find(std::string(name));
  if (found == table.options.end()) {
    return {};
  }
  return found->second;
}

Status with_table_name(const std::string& table, const Status& status) {
  const bool is_named = table.empty() || status.message().contains("table " + table);
  if (status.ok() || is_named) {
    return status;
  }
  return status.with_message(str_format("table {}: {}", table, status.message()));
}

Status check_options(const kernel::ConnectorTable& table) {
  const auto fail = [&](const std::string& text) {
    return Status(Code::kInvalidArgument, str_format("table {}: {}", table.name, text));
  };
  const std::string connector = option(table, "connector");
  if (connector.empty()) {
    return fail("the option connector is missing; it can be " +
                join(known_options().front().values, ", "));
  }
  for (const auto& [name, value] : table.options) {
    const auto spec = std::ranges::find_if(
        known_options(), [&](const OptionSpec& candidate) { return candidate.name == name; });
    if (spec == known_options().end()) {
      std::vector<std::string_view> names;
      for (const OptionSpec& candidate : known_options()) {
        names.push_back(candidate.name);
      }
      return fail(str_format("there is no option {}; there are {}", name, join(names, ", ")));
    }
    if (value.empty() && name != "settings") {
      return fail(str_format("the option {} must not be empty", name));
    }
    if (!is_allowed(spec->values, value)) {
      return fail(str_format("the option {} cannot be '{}'; it can be {}", name, value,
                             join(spec->values, ", ")));
    }
    if (int64_t number = 0; spec->is_number && (!parse_whole_number(value, number) || number < 0)) {
      return fail(str_format("the option {} must be a number, not '{}'", name, value));
    }
    if (!is_allowed(spec->connectors, connector)) {
      return fail(str_format("the connector {} has no option {}", connector, name));
    }
  }
  for (const auto& [required_by, name] :
       {std::pair("file", "path"), std::pair("generator", "values"), std::pair("nexmark", "kind"),
        std::pair("kafka", "brokers")}) {
    if (connector == required_by && option(table, name).empty()) {
      return fail(str_format("the connector {} needs the option {}", connector, name));
    }
  }
  const std::string conflict = find_conflicting_options(table);
  const std::string mismatch = conflict.empty() ? find_option_column_mismatch(table) : conflict;
  if (!mismatch.empty()) {
    return fail(mismatch);
  }
  return Status::success();
}

}  // namespace quorate::stream
