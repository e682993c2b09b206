// SPDX-License-Identifier: Apache-2.0
// SpillDisk: the files that hold the spilled data (spill.h) of all machines of a node;
// spill_files.h implements it.
//
// These files are only for the present process. So nothing is synced, and the files of an earlier
// process are removed at the start.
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

// The memory that all machines of a node use for data that could be in files.
struct SpillBudget {
  uint64_t bytes_max = 0;
  uint64_t bytes = 0;    // in memory
  uint64_t writing = 0;  // of these, bytes that are on their way into a file
  uint64_t in_files = 0;
};

// The files of one spill: an address space whose parts are written, read and removed.
class SpillArea {
 public:
  // Each file has this much of the address space.
  static constexpr uint64_t kFileBytes = 256 * 1024 * 1024;
  static constexpr uint64_t kPageBytes = 4096;
  using Done = UniqueFunction<void(bool is_written)>;

  virtual ~SpillArea() = default;
  // Writes whole pages outside the loop. `done` may run within the call, and never runs after the
  // area was destroyed or cleared.
  virtual void write(uint64_t address, std::string pages, Done done) = 0;
  // Blocks. Returns false if the write fails, for example because the disk is full.
  [[nodiscard]] virtual bool write_now(uint64_t address, std::string_view bytes) = 0;
  // Blocks. Returns false if not all bytes can be read.
  [[nodiscard]] virtual bool read(uint64_t address, std::span<char> out) = 0;
  // Whole pages are not needed any more; their space may be freed.
  virtual void discard(uint64_t address, uint64_t bytes) = 0;
  virtual void remove_file(uint64_t number) = 0;
  virtual void clear() = 0;
  // A read returned other bytes than those written. The process must end: the next one fills its
  // spill again from the log and from snapshots.
  virtual void on_damage(uint64_t address) = 0;
};

class SpillDisk {
 public:
  virtual ~SpillDisk() = default;
  [[nodiscard]] virtual std::unique_ptr<SpillArea> open_area() = 0;
  [[nodiscard]] virtual SpillBudget& budget() = 0;
};

}  // namespace quorate::state
