// SPDX-License-Identifier: Apache-2.0
// A sink that draws a table on a terminal. Rows that can no longer change are printed once. Rows
// that may still change are shown below them, and are redrawn a few times per second.
#pragma once

#include <memory>
#include <vector>

#include "programs/stream/connectors/sink.h"

namespace quorate::stream {

[[nodiscard]] Result<std::unique_ptr<Sink>> make_table_sink(
    kernel::Engine& engine, const std::vector<kernel::ColumnSpec>& columns,
    WriteTextCallback write);

}  // namespace quorate::stream
