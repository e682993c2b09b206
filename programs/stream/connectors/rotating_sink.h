// SPDX-License-Identifier: Apache-2.0
// A sink that writes to a directory and starts a new file periodically. Each file appears
// atomically and exactly once.
//
// The rows of each checkpoint first go to a hidden file, at the offset that the checkpoint records.
// Eventually a checkpoint marks file number N as complete. Then, for a writer W:
//
//   1. .W-N.rows   is converted to output files (such as Parquet) in the directory .W-N.ready
//   2. .W.done     is set to N. From here on, N is never written again
//   3. .W-N.rows   is removed, and each file is renamed to its final path
//
// After a crash, the next process resumes from the same checkpoint. It repeats only step 3 if step
// 2 had finished, and otherwise all steps. The sink never reads the published files, so consumers
// may move or delete them.
#pragma once

#include <memory>
#include <optional>
#include <vector>

#include "programs/stream/connectors/sink.h"

namespace quorate::stream {

// Opens the sink. A job that was moved to another worker may still be running on the old one. If
// `attempt` is set, a FileFence (sink.h) keeps such earlier attempts from writing to the directory.
[[nodiscard]] Result<std::unique_ptr<Sink>> open_rotating_sink(
    kernel::Engine& engine, const kernel::ConnectorTable& table,
    const std::vector<kernel::ColumnSpec>& columns, const std::optional<JobAttempt>& attempt);

}  // namespace quorate::stream
