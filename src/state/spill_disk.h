// SPDX-License-Identifier: Apache-2.0
// SpillDisk: the files that hold the spilled data (spill.h) of all machines of a node;
// spill_files.h implements it.
//
// These files are temporary, and are never read after a restart. So nothing is synced, and a node
// deletes leftover files when it starts.
#pragma once

#include <cstddef>
#include <cstdint>
#include <memory>
#include <span>
#include <string>
#include <string_view>

#include "base/function.h"
#include "state/namespaces.h"

namespace quorate::state {

// A node-wide memory budget for the data that state machines can spill to disk. Above `bytes_max`,
// such data is moved to files.
struct SpillBudget {
  uint64_t bytes_max = 0;
  uint64_t bytes = 0;          // in memory
  uint64_t writing_bytes = 0;  // the part of `bytes` that is being written to files
  uint64_t file_bytes = 0;
};

// The files that hold the data of one SpillStore (spill.h), addressed as a single range of bytes.
class SpillArea {
 public:
  // The address range of one file. File n begins at address n * kFileBytes.
  static constexpr uint64_t kFileBytes = 256 * 1024 * 1024;
  static constexpr uint64_t kPageBytes = 4096;
  using Done = UniqueFunction<void(bool is_written)>;

  virtual ~SpillArea() = default;
  // Writes whole pages in the background. `done` may run before the call returns. It never runs
  // after the area was destroyed or cleared.
  virtual void write(uint64_t address, std::string pages, Done done) = 0;
  // Writes synchronously. Returns false on failure, for example because the disk is full.
  [[nodiscard]] virtual bool write_sync(uint64_t address, std::string_view bytes) = 0;
  // Reads synchronously. Returns false if not all bytes can be read.
  [[nodiscard]] virtual bool read(uint64_t address, std::span<char> out) = 0;
  // Declares a range of whole pages unused, so that its disk space may be freed.
  virtual void discard(uint64_t address, uint64_t bytes) = 0;
  virtual void remove_file(uint64_t number) = 0;
  virtual void clear() = 0;
  // Reports that a read failed or returned corrupted data. The process must then exit. After the
  // restart, it rebuilds the spill from the log and the snapshots.
  virtual void on_damage(uint64_t address) = 0;
};

class SpillDisk {
 public:
  virtual ~SpillDisk() = default;
  [[nodiscard]] virtual std::unique_ptr<SpillArea> open_area() = 0;
  [[nodiscard]] virtual SpillBudget& budget() = 0;
};

}  // namespace quorate::state
