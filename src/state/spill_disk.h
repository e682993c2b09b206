// SPDX-License-Identifier: Apache-2.0
// SpillDisk: the files that hold the spilled data (spill.h) of all machines of a node;
// spill_files.h implements it.
//
// These files are temporary, and are never read after a restart. So nothing is synced, and a node
// deletes leftover files when it starts.
#pragma once

#include <algorithm>
#include <cstddef>
#include <cstdint>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "base/assert.h"
#include "base/function.h"
#include "base/limits.h"
#include "state/namespaces.h"

namespace quorate::state {

// A node-wide memory budget for the data that state machines can spill to disk. Above `bytes_max`,
// such data is moved to files.
struct SpillBudget {
  uint64_t bytes_max = 0;
  uint64_t bytes = 0;          // in memory
  uint64_t writing_bytes = 0;  // the part of `bytes` that is being written to files
  uint64_t file_bytes = 0;
  uint64_t allocated_bytes = 0;  // the disk space of the files: `file_bytes` plus dead space
  // After a failed write, no write is tried until `bytes` has reached this value. The owner may
  // reset it to zero to allow another attempt.
  uint64_t retry_bytes = 0;
  bool has_failed_write = false;  // the last write has failed
  uint64_t reads = 0;             // the items that were read from files
  uint64_t blocking_reads = 0;    // those of them that had to wait for the disk
};

// The owner of a table that can spill its records.
class SpillableTable {
 public:
  // Spills about `bytes` of records, including those that the table would rather keep. Returns how
  // many bytes it has spilled. It does nothing once the table has begun its first command after a
  // restore: a paused command may hold views, and the table now spills by itself.
  virtual uint64_t force_spill(uint64_t bytes) = 0;

 protected:
  ~SpillableTable() = default;
};

// A node-wide memory budget for the tables that can spill their records (Table::spill()). It is
// local to the node: no replicated state and no response depends on it.
struct TableSpillBudget {
  // Also spills the smallest records, and writes them to files early. This is meant for tests.
  void include_small_records() {
    record_bytes_min = 1;
    block_bytes = 4096;
  }
  // True if a cold record of this size may return to memory. One that is in frequent use may
  // displace other records.
  [[nodiscard]] bool has_room_for(uint64_t bytes, bool is_frequent) const {
    const uint64_t limit = is_frequent ? frequent_reload_bytes_max : reload_bytes_max;
    return memory_bytes + bytes <= limit;
  }
  // Spills from the tables that are being loaded, or have not been used since, if `state_bytes`,
  // the memory of all state machines, is above `loading_bytes_max`. Returns true if it has spilled
  // anything.
  bool make_room_for_loading(uint64_t state_bytes) {
    const uint64_t excess = state_bytes - std::min(state_bytes, loading_bytes_max);
    uint64_t spilled = 0;
    for (auto table = tables.begin(); table != tables.end() && spilled < excess; ++table) {
      spilled += (*table)->force_spill(excess - spilled);
    }
    return spilled > 0;
  }

  // The owner sets these two limits on `memory_bytes`. Above the first, the tables spill in the
  // background. Above the second, a table also spills before it applies a command.
  uint64_t target_bytes = UINT64_MAX;
  uint64_t bytes_max = UINT64_MAX;
  // While a snapshot is loaded, nothing is evicted. So this limit also counts evictable memory.
  uint64_t loading_bytes_max = UINT64_MAX;
  // Cold records that are read return to memory while `memory_bytes` stays within these limits.
  uint64_t reload_bytes_max = 0;
  uint64_t frequent_reload_bytes_max = 0;
  // The owner advances this coarse clock every UseTracker::kEpoch.
  uint16_t epoch = 0;
  // These two must not change once a table exists. A smaller record would save too little memory.
  uint64_t record_bytes_min = 128;
  uint64_t block_bytes = 128 * 1024;

  // These are sums over the tables, which keep them up to date.
  uint64_t memory_bytes = 0;      // the memory that eviction cannot free
  uint64_t evictable_bytes = 0;   // the memory that it can free
  uint64_t spillable_bytes = 0;   // the part of `memory_bytes` that spilling can free
  uint64_t spillable_tables = 0;  // the tables that have such bytes
  SpillBudget blocks;             // the records that have left their tables
  std::vector<SpillableTable*> tables;
};

// The files that hold the data of one SpillStore (spill.h), addressed as a single range of bytes.
class SpillArea {
 public:
  // The address range of one file. File n begins at address n * kFileBytes.
  static constexpr uint64_t kFileBytes = 256 * 1024 * 1024;
  static constexpr uint64_t kPageBytes = 4096;
  // A large item may begin in the address range of a file, and end beyond it.
  static constexpr uint64_t kFileBytesMax = kFileBytes + limits::kRequestBytesMax;
  using Done = UniqueFunction<void(bool is_written)>;
  struct Range {
    std::string_view bytes = {};  // empty if they cannot be read
    bool has_blocked = false;     // the read has waited for the disk
  };

  virtual ~SpillArea() = default;
  // Writes whole pages in the background. `done` may run before the call returns. It never runs
  // after the area was destroyed or cleared.
  virtual void write(uint64_t address, std::string pages, Done done) = 0;
  // Writes synchronously. Returns false on failure, for example because the disk is full.
  [[nodiscard]] virtual bool write_sync(uint64_t address, std::string_view bytes) = 0;
  // Reads synchronously. The view is valid until its range is discarded or its file is removed.
  [[nodiscard]] virtual Range read(uint64_t address, uint64_t bytes) = 0;
  // Starts to read a range that will be needed soon.
  virtual void prefetch(uint64_t /*address*/, uint64_t /*bytes*/) {}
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
  // The budget for the bodies of queued messages.
  [[nodiscard]] virtual SpillBudget& budget() = 0;
  [[nodiscard]] TableSpillBudget& table_budget() { return table_budget_; }
  // Ends the process. It is called after SpillArea::on_damage() by a reader that cannot return
  // without the data, such as a command in the middle of its changes.
  virtual void exit_on_damage() { ASSERT(false, "a spill file is corrupted"); }

 private:
  TableSpillBudget table_budget_;
};

}  // namespace quorate::state
