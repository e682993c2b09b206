// SPDX-License-Identifier: Apache-2.0
// SpillStore: storage for data that a state machine holds but seldom reads: the bodies of queued
// messages, and the cold records of a table. The data stays in memory up to a budget, and is
// spilled to files beyond that. Files are read through a mapping, so the page cache is the only
// read cache.
//
// A spill extends the memory of a process and is not durable. It begins empty; its contents are
// also in the log and in snapshots, like the rest of a machine, and a restart fills it again. So a
// crash needs no repair here, and a failed write loses nothing.
//
//   addresses   | block of 128 KiB | block | large item, alone in blocks of its own | block | ...
//
// assign_address() assigns addresses in order, so a queue can keep them in its replicated state.
// Each node decides itself which blocks are in memory.
//
//   1. An item never spans blocks. An item larger than a block gets an oversized block to itself.
//   2. A block is in memory until it is completely in a file.
//   3. Between pin() and unpin(), removed items stay readable, because a snapshot may need them.
#pragma once

#include <array>
#include <cstddef>
#include <cstdint>
#include <map>
#include <memory>
#include <set>
#include <string>
#include <string_view>
#include <vector>

#include "state/spill_disk.h"

namespace quorate::state {

// A handle for an item in a SpillStore: its address, its size and its CRC32C.
struct SpillHandle {
  uint64_t address = 0;
  uint64_t bytes = 0;
  uint32_t checksum = 0;
  [[nodiscard]] bool none() const { return bytes == 0; }
  bool operator==(const SpillHandle&) const = default;
};

class SpillStore {
 public:
  static constexpr uint64_t kBlockBytes = 128 * 1024;

  // `block_bytes` must be a multiple of the page size, at most kBlockBytes, and the same on all
  // replicas, because the addresses depend on it.
  explicit SpillStore(uint64_t block_bytes = kBlockBytes) : block_bytes_(block_bytes) {}
  SpillStore(const SpillStore&) = delete;
  SpillStore& operator=(const SpillStore&) = delete;
  ~SpillStore() {
    is_pinned_ = false;
    clear();
  }

  // Enables spilling to `disk`. Without this call everything stays in memory. REQUIRES: the spill
  // is empty, and `disk` outlives it.
  void attach_disk(SpillDisk& disk) { attach_disk(disk, disk.budget()); }
  void attach_disk(SpillDisk& disk, SpillBudget& budget);

  // Assigns the address of the next item. `end` is the end of the previous item, and is advanced.
  // REQUIRES: !bytes.empty().
  [[nodiscard]] SpillHandle assign_address(std::string_view bytes, uint64_t& end) const;

  // Validates an item's address and size after they were read from a snapshot. Returns true if
  // assign_address() could have produced them, and the item ends at or before `end`.
  [[nodiscard]] bool is_valid_address(const SpillHandle& item, uint64_t end) const;

  // put() stores an item at the address that assign_address() has assigned, which must be unused.
  // Pass kRestoring while a snapshot is restored: items then arrive in any order, and file writes
  // are synchronous because the event loop does not run.
  enum class SpillTiming : uint8_t { kNow, kRestoring };
  void put(const SpillHandle& item, std::string_view bytes, SpillTiming timing = SpillTiming::kNow);
  // Must be called after the last put() of a restore. `end` is the address of the next item. If the
  // block at that address is in a file, this function reads it back into memory so that items can
  // be added. They cannot be added in the file: unused file ranges are freed by punching holes, and
  // a hole must not be written again.
  void end_restore(uint64_t end);
  // Adds a reference to an item, which then needs one more call of remove().
  void retain(const SpillHandle& item);
  void remove(const SpillHandle& item);
  void clear();

  // Returns the item's bytes. The view is valid until the next put() or end_reads(), or until the
  // item's space is freed. It is empty if the item is damaged on disk (see SpillArea::on_damage()).
  [[nodiscard]] std::string_view read(const SpillHandle& item) const;
  // Appends the item's bytes to `out`. Returns false if they are damaged on disk; `out` grows by
  // the item's size even then.
  bool read_into(const SpillHandle& item, std::string& out) const;
  // Starts to read an item from its file. Returns false if that is not needed.
  bool prefetch(const SpillHandle& item) const;
  // Waits until the item is in the page cache, without verifying it.
  void load(const SpillHandle& item) const;
  // True if any item was found to be damaged.
  [[nodiscard]] bool is_damaged() const { return is_damaged_; }
  // The cost of all calls of read() so far, for AnyMachine::steps(). It does not depend on whether
  // an item was in memory or on disk, because that differs between replicas.
  [[nodiscard]] uint64_t steps() const { return steps_; }
  // Frees the memory that was only kept for the views that read() has returned.
  void end_reads() const { retired_buffers_.clear(); }

  // Keeps removed items readable until unpin(), because a snapshot in progress may still need
  // them. clear() must not be called in between.
  void pin() { is_pinned_ = true; }
  void unpin();
  // True if unpin() or end_reads() would free anything.
  [[nodiscard]] bool has_garbage() const {
    return !deferred_removals_.empty() || !retired_buffers_.empty();
  }

  [[nodiscard]] size_t memory_bytes() const;
  // The size of the data that is on disk and not in memory.
  [[nodiscard]] uint64_t file_bytes() const { return file_bytes_; }
  void check_invariants() const;

 private:
  static constexpr size_t kPagesPerBlock = kBlockBytes / SpillArea::kPageBytes;
  enum class BlockLocation : uint8_t { kMemory, kWriting, kFile };
  struct Block {
    std::string bytes = {};  // the content from `begin` on; empty if only in the file
    uint64_t begin = 0;      // offset in the block
    uint64_t end = 0;        // end of the last item, including removed ones
    uint32_t items = 0;
    uint64_t live_bytes = 0;       // total size of the live items
    uint64_t allocated_bytes = 0;  // its disk space
    BlockLocation location = BlockLocation::kMemory;
    mutable bool has_views = false;  // read() has returned a view into `bytes`
    // The values of read_clock_ at which a part of the block, and all of it, was last requested.
    mutable uint64_t read_at = 0;
    mutable uint64_t prefetched_at = 0;
    // The number of recent reads, and the offsets between which the last of them was.
    mutable uint32_t recent_reads = 0;
    mutable uint32_t last_read_begin = 0;
    mutable uint32_t last_read_end = 0;
    // Live items per page; unused for a large item.
    std::array<uint16_t, kPagesPerBlock> items_per_page = {};
  };
  using Blocks = std::map<uint64_t, Block>;

  void put_in_memory(Block& block, uint64_t begin, std::string_view bytes);
  void load_into_memory(uint64_t block_number, Block& block);
  bool update_page_counts(Block& block, const SpillHandle& item, int change) const;
  void reclaim_space(const SpillHandle& item);
  void drop(Blocks::iterator block);
  bool remove_from_file(uint64_t block_number);
  void spill_to_fit_budget(uint64_t newest, SpillTiming timing);
  void write(uint64_t block_number, Block& block, SpillTiming timing);
  void on_written(uint64_t block_number, bool is_written, SpillTiming timing);
  void discard_unused(uint64_t block_number, Block& block);
  [[nodiscard]] std::string_view view_of(const SpillHandle& item) const;
  [[nodiscard]] bool record_read(const Block& block, const SpillHandle& item) const;
  void read_ahead(Blocks::const_iterator block, const SpillHandle& item) const;
  [[nodiscard]] bool is_recent(uint64_t clock) const;
  void report_damage(uint64_t address) const;
  void account_memory(size_t before, size_t after);

  [[nodiscard]] uint64_t block_number_of(const SpillHandle& item) const {
    return item.address / block_bytes_;
  }
  [[nodiscard]] uint64_t offset_of(const SpillHandle& item) const {
    return item.address % block_bytes_;
  }
  [[nodiscard]] uint64_t address_of(uint64_t block_number) const {
    return block_number * block_bytes_;
  }
  [[nodiscard]] uint64_t file_of(uint64_t block_number) const {
    return address_of(block_number) / SpillArea::kFileBytes;
  }
  // True if the block has a single, large item.
  [[nodiscard]] bool is_large(const Block& block) const { return block.end > block_bytes_; }
  [[nodiscard]] static bool is_sparse(const Block& block);
  void account_file_bytes(uint64_t before, uint64_t after);
  void set_allocated_bytes(Block& block, uint64_t bytes);

  const uint64_t block_bytes_;
  std::unique_ptr<SpillArea> area_;
  SpillBudget* budget_ = nullptr;  // null: without a disk
  Blocks blocks_;
  std::set<uint64_t> in_memory_;                       // excludes blocks that are being written
  std::map<uint64_t, uint32_t> block_counts_by_file_;  // the number of blocks in each file
  uint64_t memory_bytes_ = 0;
  uint64_t file_bytes_ = 0;
  bool is_pinned_ = false;
  std::vector<SpillHandle> deferred_removals_;  // removals deferred until unpin()
  mutable SpillHandle last_read_;               // the last item that was read from a file
  mutable uint64_t read_clock_ = 0;             // advances when a read moves to another block
  mutable bool is_damaged_ = false;
  mutable uint64_t steps_ = 0;
  // The memory of blocks that have reached their file. A paused command may still have a view of
  // it.
  mutable std::vector<std::string> retired_buffers_;
};

}  // namespace quorate::state
