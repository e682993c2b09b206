// SPDX-License-Identifier: Apache-2.0
#include "state/slab.h"

#include <algorithm>
#include <bit>
#include <cstring>
#include <new>

#include "base/assert.h"

namespace quorate::state {
namespace {

constexpr size_t kFineBytesMax = 1024;  // up to this size, size classes are 8 bytes apart
constexpr size_t kFineBitWidth = 11;    // std::bit_width(kFineBytesMax)
constexpr size_t kFineClasses = kFineBytesMax / 8;
constexpr size_t kStepsPerDoubling = 16;
constexpr size_t kLargeRounding = 1024;

}  // namespace

Slab::~Slab() { clear(); }

uint16_t Slab::size_class_of(size_t bytes) {
  if (bytes <= kFineBytesMax) {
    return static_cast<uint16_t>((bytes + kAllocationUnitBytes - 1) / kAllocationUnitBytes);
  }
  if (bytes > kSmallBytesMax) {
    return kLargeClass;
  }
  const auto exponent = static_cast<size_t>(std::bit_width(bytes - 1)) - kFineBitWidth;
  const size_t floor = kFineBytesMax << exponent;
  const size_t step = floor / kStepsPerDoubling;
  return static_cast<uint16_t>(kFineClasses + exponent * kStepsPerDoubling +
                               (bytes - floor + step - 1) / step);
}

size_t Slab::bytes_of(uint16_t size_class) {
  if (size_class == kLargeClass) {
    return sizeof(LargeBlock);
  }
  if (size_class <= kFineClasses) {
    return size_class * kAllocationUnitBytes;
  }
  const size_t coarse_index = size_class - kFineClasses - 1;
  const size_t floor = kFineBytesMax << (coarse_index / kStepsPerDoubling);
  return floor + floor / kStepsPerDoubling * (coarse_index % kStepsPerDoubling + 1);
}

size_t Slab::capacity(size_t bytes) {
  const uint16_t size_class = size_class_of(bytes);
  if (size_class == kLargeClass) {
    return (bytes + kLargeRounding - 1) / kLargeRounding * kLargeRounding;
  }
  return bytes_of(size_class);
}

bool Slab::fits(Ref ref, size_t bytes) const {
  const Chunk& chunk = chunks_[ref >> kBlockBits];
  if (chunk.size_class != size_class_of(bytes)) {
    return false;
  }
  if (chunk.size_class != kLargeClass) {
    return true;
  }
  const LargeBlock large = large_at(chunk.at(ref & kBlockMask));
  return bytes <= large.capacity && bytes > large.capacity / 2;
}

Slab::LargeBlock Slab::large_at(const char* slot) {
  LargeBlock block{};
  std::memcpy(&block, slot, sizeof(block));
  return block;
}

bool Slab::is_full(const Chunk& chunk) {
  return chunk.free_head == kNoBlock && (chunk.first_unused + 1u) * chunk.block_bytes > chunk.bytes;
}

Slab::Ref Slab::allocate(size_t bytes) {
  ASSERT(bytes > 0);
  const uint16_t size_class = size_class_of(bytes);
  const uint32_t number = find_or_add_partial_chunk(size_class);
  Chunk& chunk = chunks_[number];
  uint16_t block = chunk.free_head;
  if (block != kNoBlock) {
    std::memcpy(&chunk.free_head, chunk.at(block), sizeof(chunk.free_head));
  } else {
    block = chunk.first_unused++;
  }
  ++chunk.live;
  live_bytes_ += chunk.block_bytes;
  if (is_full(chunk)) {
    unlink(number);
  }
  if (size_class == kLargeClass) {
    const size_t capacity_bytes = capacity(bytes);
    const LargeBlock large{static_cast<char*>(::operator new(capacity_bytes)), capacity_bytes};
    std::memcpy(chunk.at(block), &large, sizeof(large));
    large_bytes_ += capacity_bytes;
  }
  return number << kBlockBits | block;
}

void Slab::free(Ref ref, size_t bytes) {
  const uint32_t number = ref >> kBlockBits;
  const auto block = static_cast<uint16_t>(ref & kBlockMask);
  ASSERT(number < chunks_.size());
  Chunk& chunk = chunks_[number];
  ASSERT(chunk.base != nullptr && chunk.live > 0 && chunk.size_class == size_class_of(bytes));
  char* const slot = chunk.at(block);
  if (chunk.size_class == kLargeClass) {
    const LargeBlock large = large_at(slot);
    ::operator delete(large.bytes);
    large_bytes_ -= large.capacity;
  }
  const bool was_full = is_full(chunk);
  std::memcpy(slot, &chunk.free_head, sizeof(chunk.free_head));
  chunk.free_head = block;
  --chunk.live;
  live_bytes_ -= chunk.block_bytes;
  freed_bytes_ += chunk.block_bytes;
  if (was_full) {
    link(number);
  }
  // Return an empty chunk to the heap, but keep it if no other chunk of its size class has free
  // space. Without that exception, alternating allocate() and free() calls would create and destroy
  // a chunk each time.
  const bool is_only_partial_chunk = chunk.next == kNoChunk && chunk.previous == kNoChunk;
  if (chunk.live == 0 && !is_only_partial_chunk) {
    release(number);
  }
}

uint32_t Slab::find_or_add_partial_chunk(uint16_t size_class) {
  if (partial_chunks_.empty()) {
    partial_chunks_.resize(kSizeClassCount);
  }
  if (partial_chunks_[size_class] != 0) {
    return partial_chunks_[size_class] - 1;
  }
  uint32_t number = static_cast<uint32_t>(chunks_.size());
  if (!free_chunk_numbers_.empty()) {
    number = free_chunk_numbers_.back();
    free_chunk_numbers_.pop_back();
  } else {
    ASSERT(number < kChunksMax, "the slab allocator has run out of chunk numbers");
    chunks_.emplace_back();
  }
  const size_t block_bytes = bytes_of(size_class);
  const size_t bytes = number < narrow_chunks_
                           ? kChunkBytes
                           : std::min(block_bytes << kBlockBits, kWideChunkBytesMax);
  chunks_[number] = {.base = static_cast<char*>(::operator new(bytes)),
                     .size_class = size_class,
                     .block_bytes = static_cast<uint16_t>(block_bytes),
                     .bytes = static_cast<uint32_t>(bytes)};
  chunk_bytes_ += bytes;
  link(number);
  return number;
}

void Slab::link(uint32_t number) {
  Chunk& chunk = chunks_[number];
  uint32_t& first = partial_chunks_[chunk.size_class];
  chunk.previous = kNoChunk;
  chunk.next = first == 0 ? kNoChunk : first - 1;
  if (chunk.next != kNoChunk) {
    chunks_[chunk.next].previous = number;
  }
  first = number + 1;
}

void Slab::unlink(uint32_t number) {
  Chunk& chunk = chunks_[number];
  if (chunk.previous != kNoChunk) {
    chunks_[chunk.previous].next = chunk.next;
  } else {
    ASSERT(partial_chunks_[chunk.size_class] == number + 1);
    partial_chunks_[chunk.size_class] = chunk.next == kNoChunk ? 0 : chunk.next + 1;
  }
  if (chunk.next != kNoChunk) {
    chunks_[chunk.next].previous = chunk.previous;
  }
  chunk.previous = kNoChunk;
  chunk.next = kNoChunk;
}

void Slab::release(uint32_t number) {
  unlink(number);
  ::operator delete(chunks_[number].base);
  chunk_bytes_ -= chunks_[number].bytes;
  chunks_[number] = Chunk{};
  free_chunk_numbers_.push_back(number);
}

std::vector<uint16_t> Slab::live_blocks(const Chunk& chunk) {
  std::vector<bool> is_free(chunk.first_unused, false);
  for (uint16_t block = chunk.free_head; block != kNoBlock;) {
    is_free[block] = true;
    std::memcpy(&block, chunk.at(block), sizeof(block));
  }
  std::vector<uint16_t> blocks;
  for (size_t block = 0; block < chunk.first_unused; ++block) {
    if (!is_free[block]) {
      blocks.push_back(static_cast<uint16_t>(block));
    }
  }
  return blocks;
}

std::vector<Slab::Ref> Slab::blocks_from(Ref first, size_t bytes_min) const {
  std::vector<Ref> refs;
  for (uint32_t number = first >> kBlockBits; number < chunks_.size() && refs.empty(); ++number) {
    const Chunk& chunk = chunks_[number];
    if (chunk.base == nullptr ||
        (chunk.size_class != kLargeClass && chunk.block_bytes < bytes_min)) {
      continue;
    }
    for (const uint16_t block : live_blocks(chunk)) {
      if (const Ref ref = number << kBlockBits | block; ref >= first) {
        refs.push_back(ref);
      }
    }
  }
  return refs;
}

void Slab::free_large_blocks(const Chunk& chunk) {
  for (const uint16_t block : live_blocks(chunk)) {
    ::operator delete(large_at(chunk.at(block)).bytes);
  }
}

void Slab::compact(const OnMoved& on_moved) {
  // These limits keep one call within a few milliseconds: moving a block takes about two
  // microseconds, and skipping a chunk much less.
  constexpr size_t kMovesMax = 1'000;
  constexpr size_t kChunksVisitedMax = 10'000;
  if (next_to_compact_ == 0) {
    freed_bytes_ = 0;
  }
  size_t moved = 0;
  const size_t end = std::min(chunks_.size(), next_to_compact_ + kChunksVisitedMax);
  for (; next_to_compact_ < end && moved < kMovesMax; ++next_to_compact_) {
    const Chunk& chunk = chunks_[next_to_compact_];
    if (chunk.base != nullptr && chunk.size_class != kLargeClass &&
        size_t{chunk.live} * chunk.block_bytes <= chunk.bytes / 4 * 3) {
      const size_t steps_per_block = 1 + size_t{chunk.block_bytes} / 1024;
      moved += steps_per_block * evacuate(next_to_compact_, on_moved);
    }
  }
  if (next_to_compact_ == chunks_.size()) {
    next_to_compact_ = 0;
  }
}

size_t Slab::evacuate(uint32_t number, const OnMoved& on_moved) {
  const uint16_t size_class = chunks_[number].size_class;
  const size_t bytes = bytes_of(size_class);
  // Compaction empties this chunk by reallocating its blocks. First take it off the list of chunks
  // with free space, so that the blocks do not land in it again.
  unlink(number);
  std::vector<Ref> moved;
  for (const uint16_t block : live_blocks(chunks_[number])) {
    if (partial_chunks_[size_class] == 0) {
      break;
    }
    const Ref from = moved.emplace_back(number << kBlockBits | block);
    const Ref to = allocate(bytes);
    std::memcpy(at(to), at(from), bytes);
    on_moved(from, to);
  }
  link(number);
  for (const Ref ref : moved) {
    free(ref, bytes);
  }
  // freed_bytes_ triggers the next compaction, so do not count blocks that were merely moved.
  freed_bytes_ -= moved.size() * bytes;
  if (chunks_[number].base != nullptr && chunks_[number].live == 0) {
    release(number);
  }
  return moved.size();
}

void Slab::clear() {
  for (const Chunk& chunk : chunks_) {
    if (chunk.base != nullptr && chunk.size_class == kLargeClass) {
      free_large_blocks(chunk);
    }
    ::operator delete(chunk.base);
  }
  chunks_.clear();
  free_chunk_numbers_.clear();
  partial_chunks_ = {};
  large_bytes_ = 0;
  chunk_bytes_ = 0;
  live_bytes_ = 0;
  freed_bytes_ = 0;
  next_to_compact_ = 0;
}

size_t Slab::memory_bytes() const {
  return chunk_bytes_ + large_bytes_ + chunks_.capacity() * sizeof(Chunk) +
         (free_chunk_numbers_.capacity() + partial_chunks_.capacity()) * sizeof(uint32_t);
}

void Slab::check_invariants() const {
  size_t chunk_bytes = 0;
  size_t live_bytes = 0;
  for (uint32_t number = 0; number < chunks_.size(); ++number) {
    const Chunk& chunk = chunks_[number];
    if (chunk.base == nullptr) {
      continue;
    }
    chunk_bytes += chunk.bytes;
    live_bytes += size_t{chunk.live} * chunk.block_bytes;
    size_t freed = 0;
    for (uint16_t block = chunk.free_head; block != kNoBlock; ++freed) {
      ASSERT(block < chunk.first_unused);
      std::memcpy(&block, chunk.at(block), sizeof(block));
    }
    ASSERT(chunk.live + freed == chunk.first_unused,
           "each allocated block must be live or on the free list");
  }
  ASSERT(chunk_bytes == chunk_bytes_ && live_bytes == live_bytes_);
}

}  // namespace quorate::state
