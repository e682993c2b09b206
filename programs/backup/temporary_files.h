// SPDX-License-Identifier: Apache-2.0
// The temporary files of a restore. They have no name, so they disappear with the process, even if
// it is killed.
#pragma once

#include <memory>
#include <string>

#include "base/status.h"
#include "programs/system/files.h"
#include "state/spill_disk.h"

namespace quorate::cli {

// Returns $TMPDIR, or else /var/tmp, because /tmp is often in memory.
[[nodiscard]] std::string temporary_directory();
// Returns an empty file in that directory, open for reading and writing.
[[nodiscard]] Result<system::File> create_temporary_file();

// Lets the state machines that a restore rebuilds spill, as they do in a node. A restore has no
// event loop, so all writes are synchronous. Data that cannot be written stays in memory, with a
// warning. Data that cannot be read back ends the process.
class TemporarySpillDisk final : public state::SpillDisk {
 public:
  TemporarySpillDisk() { table_budget().bytes_max = kTableBytesMax; }

  [[nodiscard]] std::unique_ptr<state::SpillArea> open_area() override;
  [[nodiscard]] state::SpillBudget& budget() override { return budget_; }

 private:
  class Area;

  // A restore reads each item once, so it gains little from keeping more of them in memory.
  static constexpr uint64_t kMemoryBytesMax = 16 * 1024 * 1024;
  static constexpr uint64_t kTableBytesMax = 32 * 1024 * 1024;

  state::SpillBudget budget_{.bytes_max = kMemoryBytesMax};
  bool has_warned_ = false;
};

}  // namespace quorate::cli
