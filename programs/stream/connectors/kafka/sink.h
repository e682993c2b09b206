// SPDX-License-Identifier: Apache-2.0
// The sink that writes each row as a message to a Kafka topic.
#pragma once

#include <memory>
#include <vector>

#include "programs/stream/connectors/sink.h"

namespace quorate::stream::kafka {

[[nodiscard]] Result<std::unique_ptr<Sink>> open_sink(
    kernel::Engine& engine, const kernel::ConnectorTable& table,
    const std::vector<kernel::ColumnSpec>& columns);

}  // namespace quorate::stream::kafka
