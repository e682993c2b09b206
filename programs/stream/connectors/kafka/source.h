// SPDX-License-Identifier: Apache-2.0
// The source that reads each message of a Kafka topic as a row.
#pragma once

#include <map>
#include <memory>

#include "programs/stream/connectors/source.h"

namespace quorate::stream::kafka {

// Reads all partitions of the topic. Its offsets are stored in checkpoints.
[[nodiscard]] Result<std::unique_ptr<Source>> open_source(kernel::Engine& engine,
                                                          const kernel::ConnectorTable& table);

// Returns the offset at which such a source would begin in each partition. The result is empty if
// the topic does not exist yet.
[[nodiscard]] Result<std::map<int32_t, int64_t>> find_start_offsets(
    kernel::Engine& engine, const kernel::ConnectorTable& table);

}  // namespace quorate::stream::kafka
