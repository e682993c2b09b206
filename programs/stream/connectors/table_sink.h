// SPDX-License-Identifier: Apache-2.0
// A table on a terminal. Final rows scroll by; what is not final stands below them and is drawn
// again a few times per second.
#pragma once

#include <memory>
#include <vector>

#include "programs/stream/connectors/sink.h"

namespace quorate::stream {

[[nodiscard]] Result<std::unique_ptr<Sink>> make_table_sink(
    kernel::Engine& engine, const std::vector<kernel::Column>& columns, Write write);

}  // namespace quorate::stream
