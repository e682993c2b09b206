// SPDX-License-Identifier: Apache-2.0
// Identifies the file of a table, so that a job can detect two tables that use the same file.
#pragma once

#include <string>
#include <string_view>

#include "programs/stream/kernel/engine.h"

namespace quorate::stream {

inline constexpr std::string_view kStandardInput = "standard input";

// Returns the canonical path of the table's file, or kStandardInput for the connector 'stdin'.
// Returns "" if the table uses no regular file, but for example Kafka or /dev/null.
[[nodiscard]] std::string location_of(const kernel::ConnectorTable& table);

}  // namespace quorate::stream
