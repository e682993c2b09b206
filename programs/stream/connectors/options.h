// SPDX-License-Identifier: Apache-2.0
// The options that WITH (...) may set for a table, and their valid values.
#pragma once

#include <string>
#include <string_view>

#include "base/format.h"
#include "programs/stream/kernel/engine.h"

namespace quorate::stream {

// Returns the value of an option, or "" if it is not set.
[[nodiscard]] std::string option(const kernel::ConnectorTable& table, std::string_view name);
// Fails if an option is unknown, missing or has an invalid value.
[[nodiscard]] Status check_options(const kernel::ConnectorTable& table);
// Fails if the table's options do not allow the intended use: as a sink if `is_sink` is true, and
// as a source if it is false.
[[nodiscard]] Status check_usable_as_source_or_sink(const kernel::ConnectorTable& table,
                                                    bool is_sink);
// Fails if the table has a sink option but is only read, or a source option but is only written.
[[nodiscard]] Status check_option_scopes(const kernel::ConnectorTable& table, bool is_read,
                                         bool is_written);
// Fails for a URL such as s3://bucket/out, which would otherwise become a local directory.
[[nodiscard]] Status check_local_path(const std::string& path);
// Returns the columns of the option partition_by as a SQL list.
[[nodiscard]] Result<std::string> partition_columns(const kernel::ConnectorTable& table);
// Prefixes an error with the name of the table, unless the message already names the table. An
// empty name stands for standard output.
[[nodiscard]] Status with_table_name(const std::string& table, const Status& status);

// Returns the name of the table's queue or Redis stream. This is the value of the option `queue` or
// `stream`, and by default the name of the table.
[[nodiscard]] inline std::string name_in_cluster(const kernel::ConnectorTable& table) {
  const std::string name = option(table, option(table, "connector"));
  return name.empty() ? table.name : name;
}

// Returns true if each row is stored as a key in the cluster or as a member of a sorted set. A new
// row then overwrites the earlier row with the same key or member.
[[nodiscard]] inline bool has_keyed_rows(const kernel::ConnectorTable& table) {
  const std::string connector = option(table, "connector");
  return connector == "keys" || connector == "hash" || connector == "sorted_set";
}

// True if the table's rows are stored in a Quorate cluster, for example in a queue (cluster.h).
[[nodiscard]] inline bool is_in_cluster(const kernel::ConnectorTable& table) {
  const std::string connector = option(table, "connector");
  return has_keyed_rows(table) || connector == "queue" || connector == "stream";
}

[[nodiscard]] inline bool is_in_kafka(const kernel::ConnectorTable& table) {
  return option(table, "connector") == "kafka";
}

// Returns true if each line or message is the value of one column: as text, or as raw bytes.
[[nodiscard]] inline bool has_verbatim_format(const kernel::ConnectorTable& table) {
  const std::string format = option(table, "format");
  return format == "text" || format == "raw";
}

[[nodiscard]] inline bool is_unbounded(const kernel::ConnectorTable& table) {
  const std::string connector = option(table, "connector");
  return connector == "queue" ||
         ((connector == "kafka" || connector == "stream") && option(table, "stop") != "latest") ||
         (connector == "generator" && option(table, "rows").empty()) ||
         (connector == "nexmark" && option(table, "events").empty());
}

// Returns true if the table is bounded and all its rows are available now, so that a query may wait
// for its end.
[[nodiscard]] bool is_fully_available(const kernel::ConnectorTable& table);

[[nodiscard]] inline Status volatile_sink_error(const kernel::ConnectorTable& table) {
  return Status(Code::kInvalidArgument, str_format("table {} is in a volatile keyspace, which may "
                                                   "lose the rows of a job. Choose another one",
                                                   table.name));
}

// Returns true if the option may be edited before a job resumes from a checkpoint, because it does
// not affect the saved read position. An edited `watermark` option must still use the same column.
[[nodiscard]] inline bool may_change_on_resume(std::string_view option) {
  return option == "brokers" || option == "settings" || option == "ahead" || option == "on_error" ||
         option == "idle" || option == "keep" || option == "watermark" ||
         option == "rows_per_second" || option == "state_ttl" || option == "maxlen" ||
         option == "if_unconfirmed" || option == "follow_clock";
}

// Returns true if the column is or contains a TIMESTAMP without a time zone. The option
// `timestamps` says how a source encodes such values.
[[nodiscard]] bool has_timestamps(const kernel::ColumnSpec& column);

}  // namespace quorate::stream
