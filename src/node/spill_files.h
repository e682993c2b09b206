// SPDX-License-Identifier: Apache-2.0
// SpillFiles: the files that hold the spilled data of a node's machines (state/spill.h).
//
//   spill/<area>-<file>    <file> has that part of the address space, with holes where no data is
//
// An area belongs to one machine; its number is never used again in the process. All files that an
// earlier process left are removed at the start.
#pragma once

#include <map>
#include <memory>
#include <string>

#include "base/status.h"
#include "env/disk.h"
#include "state/spill_disk.h"

namespace quorate::node {

class SpillFiles final : public state::SpillDisk {
 public:
  // The memory that all machines together may use for data that could be in files.
  static constexpr uint64_t kMemoryBytesMax = 64 * 1024 * 1024;
  // Removes the files of an earlier process.
  explicit SpillFiles(env::Disk& disk, uint64_t memory_bytes_max = kMemoryBytesMax);

  // The status of a file that did not return the bytes written to it: the process must end. The
  // next process gets them from the log and from snapshots.
  [[nodiscard]] const Status& damage() const { return damage_; }
  // The process ends. The files stay, and the next one removes them, as after a crash.
  void end() { has_ended_ = true; }

  [[nodiscard]] std::unique_ptr<state::SpillArea> open_area() override;
  [[nodiscard]] state::SpillBudget& budget() override { return budget_; }

 private:
  class Area;

  env::Disk& disk_;
  state::SpillBudget budget_;
  Status damage_;
  uint64_t areas_ = 0;
  bool has_ended_ = false;
};

}  // namespace quorate::node
