// SPDX-License-Identifier: Apache-2.0
// Tables whose rows are the messages of a Kafka topic, read from.
#pragma once

#include <memory>

#include "programs/stream/connectors/source.h"

namespace quorate::stream::kafka {

// Reads all partitions of the topic. Positions are those of the checkpoint: the brokers keep none.
[[nodiscard]] Result<std::unique_ptr<Source>> open_source(kernel::Engine& engine,
                                                          const kernel::Table& table);

}  // namespace quorate::stream::kafka
