// SPDX-License-Identifier: Apache-2.0
// A signature is a text that describes those parts of a table or query on which its saved state
// depends. Checkpoints store the signatures, so that a restart can detect an edited script.
#pragma once

#include <string>

#include "programs/stream/plan/job_plan.h"

namespace quorate::stream {

inline constexpr const char* kAtLeastOnceSuffix = " at least once";

[[nodiscard]] std::string table_signature(const kernel::ConnectorTable& table);
// Returns "" for a stateless query, which may therefore be edited freely between restarts.
[[nodiscard]] std::string query_signature(const JobPlan& job, const kernel::Plan& plan);
// Names the type of the sink of a table, which determines the format of its rows in a checkpoint.
[[nodiscard]] std::string kind_of_sink(const JobPlan& job, const std::string& target);

}  // namespace quorate::stream
