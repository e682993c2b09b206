// SPDX-License-Identifier: Apache-2.0
// The source that reads each message of a Kafka topic as a row.
#pragma once

#include <memory>

#include "programs/stream/connectors/source.h"

namespace quorate::stream::kafka {

// Reads all partitions of the topic. Offsets are stored in checkpoints, and are not committed to
// the brokers.
[[nodiscard]] Result<std::unique_ptr<Source>> open_source(kernel::Engine& engine,
                                                          const kernel::ConnectorTable& table);

}  // namespace quorate::stream::kafka
