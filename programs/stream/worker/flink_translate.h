// SPDX-License-Identifier: Apache-2.0
// Translates a job to Apache Flink SQL statements. The queries are translated by
// kernel/flink_plan.h. This file adds the table definitions and the job's settings.
#pragma once

#include <functional>
#include <string>
#include <vector>

#include "base/status.h"
#include "programs/stream/job.h"

namespace quorate::stream::flink {

// translate() returns the statements to send to Flink's SQL Gateway; the last one starts the job.
// Fails with the name of the first feature that cannot be translated. `job` names the job's Kafka
// transactions. If `job` is empty, the scripts are only checked, and no local file is read. If
// `inspect` is set, it is called with the parsed statements of the scripts.
using InspectJobCallback = std::function<Status(const std::vector<kernel::Statement>&)>;
[[nodiscard]] Result<std::vector<std::string>> translate(const std::vector<SqlScript>& scripts,
                                                         const std::string& job,
                                                         const InspectJobCallback& inspect = {});

// Returns the statement that changes a setting of Flink.
[[nodiscard]] std::string setting(const std::string& name, const std::string& value);

}  // namespace quorate::stream::flink
