// SPDX-License-Identifier: Apache-2.0
// A sink that writes a new file into a directory now and then. A file appears whole, and once.
//
// The rows of each checkpoint go into a hidden file first, at the place that the checkpoint names.
// Some checkpoint also says that file number N is complete. Then, for a writer W:
//
//   1. .W-N.rows   becomes the directory .W-N.ready, with the files in their format
//   2. .W.done     is set to N. From here on, N is never written again
//   3. .W-N.rows   is removed, and each file is renamed to its place
//
// After a crash, the next process has the same checkpoint, and repeats either all steps or the last
// one. It never looks at files that have appeared, so readers may move or delete them.
#pragma once

#include <memory>
#include <optional>
#include <vector>

#include "programs/stream/connectors/sink.h"

namespace quorate::stream {

// `attempt`: as of open_output().
[[nodiscard]] Result<std::unique_ptr<Sink>> open_rotating_sink(
    kernel::Engine& engine, const kernel::Table& table, const std::vector<kernel::Column>& columns,
    const std::optional<Attempt>& attempt);

}  // namespace quorate::stream
