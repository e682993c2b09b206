// SPDX-License-Identifier: Apache-2.0
// Translates the sources and sinks of a job to tables of Apache Flink. They use its connectors for
// Kafka and files, with the format of flink/java/Format.java.
#pragma once

#include <string>
#include <vector>

#include "base/status.h"
#include "programs/stream/kernel/engine.h"

namespace quorate::stream::flink {

[[nodiscard]] Status unsupported(const std::string& feature);
// Fails if the table has an option that cannot be translated.
[[nodiscard]] Status check_table(const kernel::ConnectorTable& table);

// The functions below get the engine that has read the job's scripts. `job` is as for translate().

// Returns the statements that define a view with the name of the table (kernel/flink/text.h).
// `combined_query` has the properties of all queries together.
[[nodiscard]] Result<std::vector<std::string>> define_source(
    kernel::Engine& engine, const kernel::ConnectorTable& table, const std::string& job,
    const kernel::FlinkQuery& combined_query);

struct FlinkSink {
  std::string definition;
  std::string insert;
};
[[nodiscard]] Result<FlinkSink> define_sink(kernel::Engine& engine,
                                            const kernel::ConnectorTable& table,
                                            const std::string& job, const kernel::Plan& plan);

}  // namespace quorate::stream::flink
