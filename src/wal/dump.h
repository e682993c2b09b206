// SPDX-License-Identifier: Apache-2.0
// Prints the contents of log and snapshot files, and reports any damage. Each batch, item and entry
// becomes one line of text or one JSON object.
//
// A dump changes no file. Unlike recovery, it discards nothing and continues past damage.
#pragma once

#include <optional>
#include <string>
#include <vector>

#include "base/ids.h"
#include "base/status.h"
#include "wal/format.h"

namespace quorate::wal {

struct DumpOptions {
  bool json = false;
  bool payloads = false;         // show the first bytes of each payload
  std::optional<GroupId> group;  // items of this group only
};

struct DumpResult {
  std::string text;
  size_t corruption_count = 0;
};

// Describes the batches of one segment file.
[[nodiscard]] DumpResult dump_segment(const SegmentContents& segment, const DumpOptions& options);
// Verifies and describes one snapshot file.
[[nodiscard]] DumpResult dump_snapshot(const std::string& name, env::File& file,
                                       const DumpOptions& options);
// Describes the file at `path`. For a directory, describes all its files in order of name.
[[nodiscard]] Result<DumpResult> dump_path(const std::string& path, const DumpOptions& options);

}  // namespace quorate::wal
