// SPDX-License-Identifier: Apache-2.0
// Translates a job to Apache Flink SQL statements. The queries are translated by
// kernel/flink/plan.h, and the tables by tables.h. This file adds the functions and the settings.
#pragma once

#include <functional>
#include <map>
#include <set>
#include <string>
#include <vector>

#include "base/status.h"
#include "programs/stream/plan/job_plan.h"

namespace quorate::stream::flink {

struct TranslatedJob {
  std::vector<std::string> statements;  // for Flink's SQL gateway; the last one starts the job
  std::map<std::string, std::string> settings;
  std::set<std::string> sinks;
  bool has_python = false;
  // A checksum of the queries and of the names of their topics and files. Flink assigns saved state
  // to operators by their position, so it would give a changed query the state of the old one.
  uint32_t fingerprint = 0;
};

// Fails with the name of the first feature that cannot be translated. `job` names the job's Kafka
// transactions. If `job` is empty, the scripts are only checked, and no local file is read. If
// `inspect` is set, it is called with the parsed statements of the scripts.
using InspectJobCallback = std::function<Status(const std::vector<kernel::Statement>&)>;
[[nodiscard]] Result<TranslatedJob> translate(const std::vector<SqlScript>& scripts,
                                              const std::string& job,
                                              const InspectJobCallback& inspect = {});

}  // namespace quorate::stream::flink
