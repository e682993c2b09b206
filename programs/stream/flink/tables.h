// SPDX-License-Identifier: Apache-2.0
// Translates the sources and sinks of a job to tables of Apache Flink. They use its connectors for
// Kafka and files, with the format of flink/java/Format.java. Our own operators are placed between
// two tables of flink/java/Bridge.java.
#pragma once

#include <string>
#include <vector>

#include "base/status.h"
#include "programs/stream/flink/state_layout.h"
#include "programs/stream/kernel/engine.h"

namespace quorate::stream::flink {

[[nodiscard]] Status unsupported(const std::string& feature);
// Fails if the table has an option that cannot be translated.
[[nodiscard]] Status check_table(const kernel::ConnectorTable& table);

struct TableContext {
  kernel::Engine& engine;  // it has read the job's scripts
  const kernel::ConnectorTable& table;
  const std::string& job;  // see TranslationOptions
  StateName& state;
};

// A job's statements. The definitions run in order, and then all inserts together.
struct FlinkStatements {
  std::vector<std::string> definitions;
  std::vector<std::string> inserts;
  std::string queries;  // their text, without options and StateName::name
};

// Defines a view with the name of the table (kernel/flink/text.h). `combined_query` has the
// properties of all queries together.
[[nodiscard]] Status define_source(const TableContext& context,
                                   const kernel::FlinkQuery& combined_query,
                                   FlinkStatements& statements);
// Adds the query that writes to the table.
[[nodiscard]] Status define_sink(const TableContext& context, const kernel::Plan& plan,
                                 FlinkStatements& statements);
void define_keyed_step(const kernel::FlinkKeyedStep& step, kernel::Time ttl, const StateName& state,
                       FlinkStatements& statements);

}  // namespace quorate::stream::flink
