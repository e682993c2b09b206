// SPDX-License-Identifier: Apache-2.0
// The sink that writes each row as a message to a Kafka topic.
#pragma once

#include <memory>
#include <string>
#include <vector>

#include "programs/stream/connectors/sink.h"

namespace quorate::stream::kafka {

struct SinkContext {
  std::string submission = {};       // see JobAttempt; empty for a job outside a cluster
  bool is_in_reader_thread = false;  // the sink of a reader thread passes its rows to the main job
};

[[nodiscard]] Result<std::unique_ptr<Sink>> open_sink(
    kernel::Engine& engine, const kernel::ConnectorTable& table,
    const std::vector<kernel::ColumnSpec>& columns, const SinkContext& context = {});

}  // namespace quorate::stream::kafka
