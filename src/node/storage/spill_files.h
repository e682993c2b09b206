// SPDX-License-Identifier: Apache-2.0
// SpillFiles: the files for data that a node's state machines move out of memory (state/spill.h).
//
//   spill/<area>-<file>    one range of an area's address space, as a sparse file
//
// Each state machine spills into its own address space, called an area. A process never reuses an
// area number. Files left by an earlier process are removed at startup.
#pragma once

#include <memory>
#include <utility>

#include "base/function.h"
#include "base/status.h"
#include "env/disk.h"
#include "state/spill_disk.h"

namespace quorate::node {

class SpillFiles final : public state::SpillDisk {
 public:
  // The maximum memory that all state machines together may use for data that could be spilled to
  // disk.
  static constexpr uint64_t kMemoryBytesMax = 64 * 1024 * 1024;
  // Removes the files of an earlier process.
  explicit SpillFiles(env::Disk& disk, uint64_t memory_bytes_max = kMemoryBytesMax);

  // Returns an error if spilled data could not be read back intact. The process must then exit.
  // After a restart, the data is rebuilt from the log and the snapshots.
  [[nodiscard]] const Status& read_error() const { return read_error_; }
  // Sets the function that exit_on_damage() calls with read_error(). It must end the process.
  void set_exit_handler(UniqueFunction<void(const Status&)> handler) {
    exit_handler_ = std::move(handler);
  }
  // Called at shutdown. The files stay, and the next process removes them, as after a crash.
  void keep_files_on_shutdown() { is_shutting_down_ = true; }

  [[nodiscard]] std::unique_ptr<state::SpillArea> open_area() override;
  [[nodiscard]] state::SpillBudget& budget() override { return budget_; }
  void exit_on_damage() override;

 private:
  class FileSpillArea;

  env::Disk& disk_;
  state::SpillBudget budget_;
  UniqueFunction<void(const Status&)> exit_handler_;
  Status read_error_;
  uint64_t area_count_ = 0;
  bool is_shutting_down_ = false;
};

}  // namespace quorate::node
