// SPDX-License-Identifier: Apache-2.0
// Slab: blocks of bytes with 32-bit references, for tables of millions of small entries.
//
// A block from the general heap costs 8 bytes of header, 16 of rounding and an 8-byte pointer in
// every index that refers to it. Here a reference has 4 bytes, and sizes are rounded to 8. Blocks
// of one size class share chunks of 64 KiB; a chunk returns to the heap when its last block is
// freed. Blocks over kSmallBytesMax are allocated from the heap, and their chunk holds only
// their address and capacity.
//
//   reference = chunk number (19 bits) | number of the block in its chunk (13 bits)
//
// With chunks of 64 KiB, 19 bits could only address 32 GiB. So the chunks beyond the first 8 GiB
// are larger ("wide"): they have 8,192 blocks or 1 MiB, whichever is less.
//
// Scattered deletions leave nearly empty chunks, whose free space cannot be used by other size
// classes. compact() moves the blocks out of such chunks. No other call moves a block. References
// may differ between replicas, so replicated state must not depend on their values.
#pragma once

#include <algorithm>
#include <cstddef>
#include <cstdint>
#include <cstring>
#include <functional>
#include <string_view>
#include <vector>

#include "base/assert.h"
#include "state/namespaces.h"

namespace quorate::state {

// Prefetches memory that will be used soon.
inline void prefetch_address(const void* at) {
  __builtin_prefetch(at);
  // GCC assumes that a function with nothing but prefetches has no effect, and drops calls to it.
  // This statement counts as an effect.
  asm volatile("" : : "r"(at));
}

inline constexpr size_t kCacheLineBytes = 64;

// Prefetches all cache lines of the range.
inline void prefetch_address(const void* begin, size_t bytes) {
  const auto* const at = static_cast<const char*>(begin);
  for (size_t offset = 0; offset < bytes; offset += kCacheLineBytes) {
    prefetch_address(at + offset);
  }
}

// Prefetches all cache lines of an object. The loop is unrolled, because this is on a hot path.
template <class T>
void prefetch_object(const T& object) {
  const auto* const at = reinterpret_cast<const char*>(&object);
#pragma GCC unroll 64
  for (size_t offset = 0; offset < sizeof(T); offset += kCacheLineBytes) {
    __builtin_prefetch(at + offset);
  }
  prefetch_address(at);
}

class Slab {
 public:
  using Ref = uint32_t;
  static constexpr Ref kNone = 0xffffffff;
  static constexpr size_t kSmallBytesMax = 8 * 1024;

  Slab() = default;
  // For tests, which need to reach the larger chunks without allocating 8 GiB first. The first
  // `narrow_chunks` chunks have 64 KiB each; later ones may have up to 1 MiB.
  explicit Slab(uint32_t narrow_chunks) : narrow_chunks_(narrow_chunks) {}
  Slab(const Slab&) = delete;
  Slab& operator=(const Slab&) = delete;
  ~Slab();

  // REQUIRES: bytes > 0. The block is not cleared.
  [[nodiscard]] Ref allocate(size_t bytes);
  // REQUIRES: `bytes` is the size with which the block was allocated, or another size that fits().
  void free(Ref ref, size_t bytes);
  void clear();

  // True if compact() should be called: either a pass is unfinished, or blocks that were freed
  // since the last pass have left much memory unused.
  [[nodiscard]] bool wants_compaction() const {
    return next_to_compact_ != 0 || (freed_bytes_ > kUnusedBytesMin && is_sparse());
  }
  // compact() calls this callback for each moved block. The callback must update all references to
  // the block. The old and the new copy are both readable during the call.
  using OnMoved = std::function<void(Ref from, Ref to)>;
  // Defragments by moving blocks out of sparsely used chunks. Each call takes a few milliseconds,
  // and continues where the previous call stopped.
  void compact(const OnMoved& on_moved);

  // Visits the blocks of at least `bytes_min` bytes in the order of their references, a chunk at a
  // time. Returns those of one chunk, from `first` on, or nothing if no chunk has any.
  [[nodiscard]] std::vector<Ref> blocks_from(Ref first, size_t bytes_min) const;

  [[nodiscard]] char* at(Ref ref) {
    const Chunk& chunk = chunks_[ref >> kBlockBits];
    char* const slot = chunk.at(ref & kBlockMask);
    if (chunk.size_class == kLargeClass) {
      return large_at(slot).bytes;
    }
    return slot;
  }
  [[nodiscard]] const char* at(Ref ref) const { return const_cast<Slab*>(this)->at(ref); }
  // Prefetches the first three cache lines of a block, which cover most small blocks completely.
  void prefetch(Ref ref) const {
    const char* const at = chunks_[ref >> kBlockBits].at(ref & kBlockMask);
    prefetch_address(at);
    prefetch_address(at + 64);
    prefetch_address(at + 128);
  }

  // These prefetch the memory that allocate() will probably use next, assuming that all blocks have
  // about the same size. prefetch_next_chunk() fetches the descriptor of the newest chunk. Called a
  // little later, prefetch_block() fetches that chunk's first unused block.
  void prefetch_next_chunk() const {
    if (!chunks_.empty()) {
      prefetch_address(&chunks_.back());
    }
  }
  void prefetch_block() const {
    if (!chunks_.empty() && chunks_.back().base != nullptr) {
      prefetch_address(chunks_.back().at(chunks_.back().first_unused), kTypicalSizeBytes);
    }
  }

  // Returns the rounded size of a block of `bytes`. The content can grow to this size in place.
  [[nodiscard]] static size_t capacity(size_t bytes);
  // True if the block can hold `bytes`, and is not much too large for them.
  [[nodiscard]] bool fits(Ref ref, size_t bytes) const;
  // The memory that was allocated from the heap.
  [[nodiscard]] size_t memory_bytes() const;
  // The part of memory_bytes() that is free for new blocks.
  [[nodiscard]] size_t unused_bytes() const { return chunk_bytes_ - live_bytes_; }
  void check_invariants() const;

 private:
  static constexpr size_t kTypicalSizeBytes = 192;
  static constexpr uint32_t kBlockBits = 13;
  static constexpr uint32_t kBlockMask = (1u << kBlockBits) - 1;
  static constexpr size_t kAllocationUnitBytes = 8;
  static constexpr size_t kChunkBytes = kAllocationUnitBytes << kBlockBits;
  static constexpr size_t kWideChunkBytesMax = 1024 * 1024;
  static constexpr uint32_t kNarrowChunks = 1u << 17;
  static constexpr uint32_t kChunksMax = (1u << (32 - kBlockBits)) - 1;
  static constexpr uint32_t kNoChunk = 0xffffffff;
  static constexpr uint16_t kNoBlock = 0xffff;
  static constexpr uint16_t kLargeClass = 0;
  static constexpr size_t kSizeClassCount = 1 + 128 + 3 * 16;
  static constexpr size_t kUnusedBytesMin = 1024 * 1024;

  struct Chunk {
    char* base = nullptr;  // null: the number is free for reuse
    uint16_t size_class = 0;
    uint16_t block_bytes = 0;
    uint16_t free_head = kNoBlock;  // chain of freed blocks
    uint16_t first_unused = 0;      // the first block that was never used
    uint16_t live = 0;              // blocks in use
    uint32_t previous = kNoChunk;   // chunks of the class that have room, doubly linked
    uint32_t next = kNoChunk;
    uint32_t bytes = 0;

    [[nodiscard]] char* at(size_t block) const { return base + block * block_bytes; }
  };

  struct LargeBlock {
    char* bytes;
    size_t capacity;
  };

  static uint16_t size_class_of(size_t bytes);
  static size_t bytes_of(uint16_t size_class);
  static LargeBlock large_at(const char* slot);

  uint32_t find_or_add_partial_chunk(uint16_t size_class);
  void link(uint32_t number);
  void unlink(uint32_t number);
  void release(uint32_t number);
  void free_large_blocks(const Chunk& chunk);
  // Returns the numbers of the blocks in use.
  [[nodiscard]] static std::vector<uint16_t> live_blocks(const Chunk& chunk);
  // Moves the blocks of a chunk into other chunks, as long as those have free space. Returns the
  // number of moved blocks.
  size_t evacuate(uint32_t number, const OnMoved& on_moved);
  [[nodiscard]] bool is_sparse() const {
    return unused_bytes() > live_bytes_ / 4 + kUnusedBytesMin;
  }
  [[nodiscard]] static bool is_full(const Chunk& chunk);

  std::vector<Chunk> chunks_;
  std::vector<uint32_t> free_chunk_numbers_;
  // For each size class, 1 + the number of the first chunk with free space, or 0 if there is none.
  // The vector is only filled at the first allocation, because a node may have tens of thousands of
  // tables that stay empty.
  std::vector<uint32_t> partial_chunks_;
  size_t large_bytes_ = 0;
  size_t chunk_bytes_ = 0;
  size_t live_bytes_ = 0;   // total size of the live blocks, not counting heap-allocated large ones
  size_t freed_bytes_ = 0;  // bytes freed since compact() last started from the first chunk
  // The chunk at which compact() continues; 0 if no pass is in progress.
  uint32_t next_to_compact_ = 0;
  uint32_t narrow_chunks_ = kNarrowChunks;
};

// SlabEntries: stores each key together with its record in one Slab block, called an entry. The
// indexes of a Table point to entries.
//
//   entry = key length u23, cold flag u1, record length u24, key, record
//
// The record of a cold entry is only a stub; see cold_records.h.

using Ref = Slab::Ref;

// A record given as two pieces that are stored one after the other. A state machine can thus put
// its own header before a value without first concatenating them.
struct RecordParts {
  std::string_view head;
  std::string_view body;
  [[nodiscard]] size_t size() const { return head.size() + body.size(); }
};

class SlabEntries {
 public:
  static constexpr size_t kKeyBytesMax = 0x7f'ffff;

  [[nodiscard]] Ref make(std::string_view key, const RecordParts& record) {
    ASSERT(key.size() <= kKeyBytesMax);
    const Ref ref = slab_.allocate(kHeaderBytes + key.size() + record.size());
    char* const at = slab_.at(ref);
    copy(at + kHeaderBytes, key);
    write_record(at, static_cast<uint32_t>(key.size()), record);
    return ref;
  }

  // Replaces the record in place. Returns false if the new record needs a block of a different
  // size. REQUIRES: `record` does not point into this entry.
  [[nodiscard]] bool assign(Ref ref, const RecordParts& record) {
    char* const at = slab_.at(ref);
    const EntrySizes sizes = sizes_at(at);
    const size_t old_bytes = kHeaderBytes + sizes.key + sizes.record;
    const size_t new_bytes = kHeaderBytes + sizes.key + record.size();
    if (old_bytes != new_bytes && Slab::capacity(old_bytes) != Slab::capacity(new_bytes)) {
      return false;
    }
    write_record(at, sizes.key, record);
    return true;
  }

  // Truncates the record, or pads it with zeros. If that needs another block, the result is a new
  // entry, and the caller must free the old one. A large block gets a quarter more than it needs,
  // so that a series of appends takes linear time.
  [[nodiscard]] Ref resize(Ref ref, size_t record_bytes) {
    const EntrySizes sizes = sizes_at(slab_.at(ref));
    const size_t total = kHeaderBytes + sizes.key + record_bytes;
    const size_t preserved_bytes =
        kHeaderBytes + sizes.key + std::min<size_t>(sizes.record, record_bytes);
    Ref resized = ref;
    if (!slab_.fits(ref, total)) {
      resized = slab_.allocate(total > Slab::kSmallBytesMax ? total + total / 4 : total);
      std::memcpy(slab_.at(resized), slab_.at(ref), preserved_bytes);
    }
    char* const at = slab_.at(resized);
    std::memset(at + preserved_bytes, 0, total - preserved_bytes);
    set_sizes(at, sizes.key, record_bytes);
    return resized;
  }
  // REQUIRES: the bytes end within the record, and do not point into this entry.
  void overwrite(Ref ref, size_t offset, std::string_view bytes) {
    char* const at = slab_.at(ref);
    copy(at + kHeaderBytes + sizes_at(at).key + offset, bytes);
  }

  // The flag is cleared when the record is replaced.
  void mark_cold(Ref ref) { slab_.at(ref)[kColdFlagOffset] |= kColdFlag; }
  [[nodiscard]] bool is_cold(Ref ref) const {
    return (slab_.at(ref)[kColdFlagOffset] & kColdFlag) != 0;
  }
  // See Slab::blocks_from().
  [[nodiscard]] std::vector<Ref> entries_from(Ref first, size_t record_bytes_min) const {
    return slab_.blocks_from(first, kHeaderBytes + record_bytes_min);
  }

  void free(Ref ref) {
    const EntrySizes sizes = sizes_at(slab_.at(ref));
    slab_.free(ref, kHeaderBytes + sizes.key + sizes.record);
  }
  void clear() { slab_.clear(); }
  [[nodiscard]] bool wants_compaction() const { return slab_.wants_compaction(); }
  void compact(const Slab::OnMoved& on_moved) { slab_.compact(on_moved); }

  [[nodiscard]] std::string_view key(Ref ref) const {
    const char* const at = slab_.at(ref);
    return {at + kHeaderBytes, sizes_at(at).key};
  }
  [[nodiscard]] std::string_view record(Ref ref) const {
    const char* const at = slab_.at(ref);
    const EntrySizes sizes = sizes_at(at);
    return {at + kHeaderBytes + sizes.key, sizes.record};
  }
  void prefetch(Ref ref) const { slab_.prefetch(ref); }
  void prefetch_next_chunk() const { slab_.prefetch_next_chunk(); }
  void prefetch_block() const { slab_.prefetch_block(); }
  [[nodiscard]] size_t memory_bytes() const { return slab_.memory_bytes(); }
  [[nodiscard]] size_t unused_bytes() const { return slab_.unused_bytes(); }
  void check_invariants() const { slab_.check_invariants(); }

 private:
  static constexpr size_t kHeaderBytes = 6;
  static constexpr size_t kRecordBytesMax = 0xff'ffff;
  static constexpr size_t kColdFlagOffset = 2;
  static constexpr char kColdFlag = static_cast<char>(0x80);
  struct EntrySizes {
    uint32_t key;
    uint32_t record;
  };

  // Reads the two lengths with two overlapping 32-bit loads, at offsets 0 and 2.
  static EntrySizes sizes_at(const char* at) {
    EntrySizes words{};
    std::memcpy(&words.key, at, sizeof(words.key));
    std::memcpy(&words.record, at + 2, sizeof(words.record));
    return {words.key & uint32_t{kKeyBytesMax}, words.record >> 8};
  }
  static void copy(char* to, std::string_view bytes) {
    if (!bytes.empty()) {
      std::memcpy(to, bytes.data(), bytes.size());
    }
  }
  static void set_sizes(char* at, uint32_t key_bytes, size_t record_bytes) {
    ASSERT(record_bytes <= kRecordBytesMax);
    const uint64_t sizes = record_bytes << 24 | key_bytes;
    std::memcpy(at, &sizes, kHeaderBytes);
  }
  static void write_record(char* at, uint32_t key_bytes, const RecordParts& record) {
    set_sizes(at, key_bytes, record.size());
    char* const to = at + kHeaderBytes + key_bytes;
    copy(to, record.head);
    copy(to + record.head.size(), record.body);
  }

  Slab slab_;
};

}  // namespace quorate::state
