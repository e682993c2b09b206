// SPDX-License-Identifier: Apache-2.0
// Translates a job to Apache Flink SQL statements. The queries are translated by
// kernel/flink/plan.h, and the tables by tables.h. This file adds the functions and the settings.
#pragma once

#include <functional>
#include <map>
#include <optional>
#include <set>
#include <string>
#include <vector>

#include "base/status.h"
#include "programs/stream/flink/state_layout.h"

namespace quorate::stream::flink {

struct TranslatedJob {
  std::vector<std::string> statements;  // for Flink's SQL gateway; the last one starts the job
  std::map<std::string, std::string> settings;
  std::set<std::string> sinks;
  bool has_python = false;
  StateLayout layout;
  bool is_edited = false;  // the saved state may have parts that the job does not need any more
};

struct TranslationOptions {
  // Names the job's Kafka transactions. If it is empty, the scripts are only checked, and neither
  // local files nor brokers are read.
  std::string job = {};
  uint64_t submitted_at_ms = 0;
  std::optional<StateLayout> saved = {};  // that of the state from which the job continues
  std::string drop_state = {};            // see JobSpec
  // If set, it is called with the parsed statements of the scripts.
  std::function<Status(const std::vector<kernel::Statement>&)> inspect = {};
};

// Fails with the name of the first feature that cannot be translated, or if state would be lost.
[[nodiscard]] Result<TranslatedJob> translate(const std::vector<SqlScript>& scripts,
                                              const TranslationOptions& options);

}  // namespace quorate::stream::flink
