// SPDX-License-Identifier: Apache-2.0
// Tables whose rows are the messages of a Kafka topic, written to.
#pragma once

#include <memory>
#include <vector>

#include "programs/stream/connectors/sink.h"

namespace quorate::stream::kafka {

[[nodiscard]] Result<std::unique_ptr<Sink>> open_sink(kernel::Engine& engine,
                                                      const kernel::Table& table,
                                                      const std::vector<kernel::Column>& columns);

}  // namespace quorate::stream::kafka
