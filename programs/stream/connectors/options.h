// SPDX-License-Identifier: Apache-2.0
// The options that WITH (...) may set for a table, and their valid values.
#pragma once

#include <string>
#include <string_view>

#include "programs/stream/kernel/engine.h"

namespace quorate::stream {

// Empty if it is not there.
[[nodiscard]] std::string option(const kernel::Table& table, std::string_view name);
// Names the option that is unknown, missing, or has a value that it cannot have.
[[nodiscard]] Status check_options(const kernel::Table& table);
// Fails if the options are only for a source, or only for a sink.
[[nodiscard]] Status check_use(const kernel::Table& table, bool writes);
// The columns that the option partition_by lists, as SQL.
[[nodiscard]] Result<std::string> partition_columns(const kernel::Table& table);
// The same error, which names the table. Without a name, rows go to standard output.
[[nodiscard]] Status error_of(const std::string& table, const Status& status);

// True if the rows of the table are in a cluster (cluster.h).
[[nodiscard]] inline bool is_in_cluster(const kernel::Table& table) {
  const std::string connector = option(table, "connector");
  return connector == "keys" || connector == "queue";
}

[[nodiscard]] inline bool is_in_kafka(const kernel::Table& table) {
  return option(table, "connector") == "kafka";
}

[[nodiscard]] inline bool is_endless(const kernel::Table& table) {
  const std::string connector = option(table, "connector");
  return connector == "queue" || (connector == "kafka" && option(table, "stop") != "latest") ||
         (connector == "generator" && option(table, "rows").empty()) ||
         (connector == "nexmark" && option(table, "events").empty());
}

// True if all rows of the table are there already, so that nobody waits long for its end.
[[nodiscard]] bool is_complete(const kernel::Table& table);

// True if the option may change when a job continues from a checkpoint: it does not say which rows
// the table has. The column that `watermark` names must stay the same.
[[nodiscard]] inline bool may_change(std::string_view option) {
  return option == "brokers" || option == "settings" || option == "ahead" || option == "on_error" ||
         option == "idle" || option == "keep" || option == "watermark" ||
         option == "rows_per_second" || option == "state_ttl";
}

// True if the option `timestamps` applies to the column, or to something inside it.
[[nodiscard]] bool has_timestamps(const kernel::Column& column);

}  // namespace quorate::stream
