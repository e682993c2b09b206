// SPDX-License-Identifier: Apache-2.0
// Prints the contents of a log and of a snapshot directory, and any damage, as text for people or
// as JSON for programs: one line, or one object, per batch, item and entry.
//
// It is read-only, makes none of recovery's decisions, and continues past damage.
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

struct Dump {
  std::string text;
  size_t damages = 0;
};

// One segment file.
[[nodiscard]] Dump dump_segment(const SegmentBytes& segment, const DumpOptions& options);
// One snapshot file.
[[nodiscard]] Dump dump_snapshot(const std::string& name, env::File& file,
                                 const DumpOptions& options);
// A file, or all segments and snapshots of a directory in order of name.
[[nodiscard]] Result<Dump> dump_path(const std::string& path, const DumpOptions& options);

}  // namespace quorate::wal
