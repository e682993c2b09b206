// SPDX-License-Identifier: Apache-2.0
#include "state/spill.h"

#include <algorithm>
#include <iterator>
#include <utility>

#include "base/assert.h"
#include "base/crc.h"
#include "state/table.h"

namespace quorate::state {
namespace {

// The maximum number of bytes in pending asynchronous writes, across all state machines of a node.
// Above this limit, writes become synchronous and block the event loop. This backpressure bounds
// memory use however fast messages arrive.
constexpr uint64_t kWritingBytesMax = 8 * 1024 * 1024;
// After a failed file write, the next attempt waits until memory use has grown by this much.
constexpr uint64_t kRetryBytes = 1024 * 1024;
// A block counts as sparse once at most 1/kSparseDivisor of its bytes remain. The unused pages of a
// sparse block in a file are freed individually. Otherwise a single long-lived message would keep a
// whole block allocated.
constexpr uint32_t kSparseDivisor = 8;
// A read of a block is recent if at most this many other blocks were read since. That allows for
// the consumers of several lists at once.
constexpr uint64_t kRecentBlocksMax = 64;
// This many recent reads of a block count as sequential, even if their items are not adjacent.
// Random reads often meet in a block twice, but hardly ever this often.
constexpr uint32_t kSequentialReadsMin = 4;
// A sequential read prefetches this many blocks in each direction. A list may be consumed in the
// opposite order of its addresses.
constexpr int kReadAheadBlocks = 3;

constexpr uint64_t rounded_up(uint64_t value, uint64_t unit) {
  return (value + unit - 1) / unit * unit;
}

// Returns the number of bytes that the string has allocated on the heap. A short string is stored
// inline and allocates none.
size_t heap_bytes(const std::string& bytes) {
  if (bytes.capacity() <= std::string().capacity()) {
    return 0;
  }
  return bytes.capacity();
}
void free_bytes(std::string& bytes) { std::string().swap(bytes); }

// std::string::reserve() at least doubles the capacity, so a block could take twice its size.
void reserve_exactly(std::string& bytes, size_t capacity) {
  if (capacity > bytes.capacity()) {
    std::string grown;
    grown.reserve(capacity);
    grown.append(bytes).swap(bytes);
  }
}

}  // namespace

SpillHandle SpillStore::assign_address(std::string_view bytes, uint64_t& end) const {
  if (end % block_bytes_ + bytes.size() > block_bytes_) {
    end = rounded_up(end, block_bytes_);
  }
  const SpillHandle item{end, bytes.size(), crc32c(bytes)};
  end += bytes.size();
  if (bytes.size() > block_bytes_) {
    end = rounded_up(end, block_bytes_);
  }
  return item;
}

bool SpillStore::is_valid_address(const SpillHandle& item, uint64_t end) const {
  const uint64_t offset = offset_of(item);
  const bool is_in_block = offset == 0 || offset + item.bytes <= block_bytes_;
  return !item.none() && is_in_block && item.address <= end && item.bytes <= end - item.address;
}

void SpillStore::attach_disk(SpillDisk& disk, SpillBudget& budget) {
  ASSERT(blocks_.empty());
  area_ = disk.open_area();
  budget_ = &budget;
}

void SpillStore::account_memory(size_t before, size_t after) {
  memory_bytes_ += after - before;
  if (budget_ != nullptr) {
    budget_->bytes += after - before;
    budget_->retry_bytes = std::min(budget_->retry_bytes, budget_->bytes + kRetryBytes);
  }
}

void SpillStore::account_file_bytes(uint64_t before, uint64_t after) {
  file_bytes_ += after - before;
  if (budget_ != nullptr) {
    budget_->file_bytes += after - before;
  }
}

void SpillStore::set_allocated_bytes(Block& block, uint64_t bytes) {
  if (budget_ != nullptr) {
    budget_->allocated_bytes += bytes - block.allocated_bytes;
  }
  block.allocated_bytes = bytes;
}

// ---- changes ------------------------------------------------------------------------------------

void SpillStore::put(const SpillHandle& item, std::string_view bytes, SpillTiming timing) {
  ASSERT(item.bytes == bytes.size() && !bytes.empty());
  const uint64_t number = block_number_of(item);
  Block& block = blocks_[number];
  ASSERT(block.location == BlockLocation::kMemory || timing == SpillTiming::kRestoring,
         "only a restore may add to a block that is not in memory");
  // Items of a snapshot arrive in any order, so the item's block may already be in a file.
  const bool is_in_file =
      block.location == BlockLocation::kFile && area_->write_sync(item.address, bytes);
  if (is_in_file) {
    account_file_bytes(0, item.bytes);
  } else if (block.location == BlockLocation::kFile) {
    load_into_memory(number, block);
  }
  if (!is_in_file) {
    put_in_memory(block, offset_of(item), bytes);
    in_memory_.insert(number);
  }
  ++block.items;
  block.live_bytes += item.bytes;
  block.end = std::max(block.end, offset_of(item) + item.bytes);
  (void)update_page_counts(block, item, 1);
  if (is_in_file) {
    set_allocated_bytes(block, rounded_up(block.end, SpillArea::kPageBytes));
  } else {
    spill_to_fit_budget(number, timing);
  }
}

void SpillStore::put_in_memory(Block& block, uint64_t begin, std::string_view bytes) {
  const size_t before = heap_bytes(block.bytes);
  if (block.bytes.empty()) {
    block.begin = begin;
  }
  // A restore may put an item before those that the block already has.
  const size_t prepended = block.begin - std::min(block.begin, begin);
  block.begin -= prepended;
  const size_t size = std::max(prepended + block.bytes.size(), begin + bytes.size() - block.begin);
  if (size > block.bytes.capacity()) {
    reserve_exactly(block.bytes, std::max(size, std::min<size_t>(2 * size, block_bytes_)));
  }
  if (prepended != 0) {
    block.bytes.insert(0, prepended, '\0');
  }
  block.bytes.resize(size);
  bytes.copy(block.bytes.data() + (begin - block.begin), bytes.size());
  account_memory(before, heap_bytes(block.bytes));
}

void SpillStore::end_restore(uint64_t end) {
  const auto newest = blocks_.find(end / block_bytes_);
  if (newest != blocks_.end() && newest->second.location == BlockLocation::kFile) {
    load_into_memory(newest->first, newest->second);
  }
  for (auto& [number, block] : blocks_) {
    if (block.location == BlockLocation::kFile && is_sparse(block)) {
      discard_unused(number, block);
    }
  }
}

// Reads a whole block back into memory.
void SpillStore::load_into_memory(uint64_t block_number, Block& block) {
  block.bytes = area_->read(address_of(block_number), block.end).bytes;
  block.begin = 0;
  if (block.bytes.empty()) {
    block.bytes.resize(block.end);
    report_damage(address_of(block_number));
  }
  account_memory(0, heap_bytes(block.bytes));
  block.location = BlockLocation::kMemory;
  in_memory_.insert(block_number);
  account_file_bytes(block.live_bytes, 0);
  set_allocated_bytes(block, 0);
  (void)remove_from_file(block_number);  // the range may be written again, so do not discard it
}

// Each page counts the items that overlap it, so that unused pages can be freed on disk. Adds
// `change` to the count of every page that `item` overlaps, and returns true if any of those pages
// is now unused.
bool SpillStore::update_page_counts(Block& block, const SpillHandle& item, int change) const {
  if (item.bytes > block_bytes_) {
    return false;
  }
  bool is_unused = false;
  const uint64_t last = (offset_of(item) + item.bytes - 1) / SpillArea::kPageBytes;
  for (uint64_t page = offset_of(item) / SpillArea::kPageBytes; page <= last; ++page) {
    block.items_per_page[page] = static_cast<uint16_t>(block.items_per_page[page] + change);
    is_unused = is_unused || block.items_per_page[page] == 0;
  }
  return is_unused;
}

bool SpillStore::is_sparse(const Block& block) {
  return block.live_bytes <= block.end / kSparseDivisor;
}

void SpillStore::retain(const SpillHandle& item) {
  Block& block = blocks_.at(block_number_of(item));
  ++block.items;
  block.live_bytes += item.bytes;
  (void)update_page_counts(block, item, 1);
  if (block.location == BlockLocation::kFile) {
    account_file_bytes(0, item.bytes);
  }
}

void SpillStore::remove(const SpillHandle& item) {
  const auto found = blocks_.find(block_number_of(item));
  ASSERT(found != blocks_.end());
  Block& block = found->second;
  const bool was_sparse = is_sparse(block);
  const bool was_mostly_used = block.live_bytes > block.end / 2;
  --block.items;
  block.live_bytes -= item.bytes;
  const bool is_now_half_empty = was_mostly_used && block.live_bytes <= block.end / 2;
  const bool has_unused_page = update_page_counts(block, item, -1);
  if (block.location == BlockLocation::kFile) {
    account_file_bytes(item.bytes, 0);
  }
  const bool has_reclaimable_space = block.items == 0 || is_now_half_empty ||
                                     (is_sparse(block) && (!was_sparse || has_unused_page));
  if (has_reclaimable_space && is_pinned_) {
    deferred_removals_.push_back(item);
  } else if (has_reclaimable_space) {
    reclaim_space(item);
  }
}

void SpillStore::unpin() {
  is_pinned_ = false;
  for (const SpillHandle& item : std::exchange(deferred_removals_, {})) {
    reclaim_space(item);
  }
}

// Frees the space of a removed item: the whole block if it is now empty, or else the unused pages
// of the block in its file.
void SpillStore::reclaim_space(const SpillHandle& item) {
  const auto found = blocks_.find(block_number_of(item));
  if (found == blocks_.end()) {
    return;  // the block was already dropped
  }
  if (found->second.items == 0 && found->second.location != BlockLocation::kWriting) {
    drop(found);
  } else if (found->second.location == BlockLocation::kFile) {
    discard_unused(found->first, found->second);
  }
}

void SpillStore::drop(Blocks::iterator found) {
  auto& [number, block] = *found;
  set_allocated_bytes(block, 0);
  if (block.location == BlockLocation::kFile && !remove_from_file(number)) {
    area_->discard(address_of(number), rounded_up(block.end, SpillArea::kPageBytes));
  }
  account_memory(heap_bytes(block.bytes), 0);
  in_memory_.erase(number);
  blocks_.erase(found);
}

// Removes a block from its file. Returns true if the file became empty and was deleted.
bool SpillStore::remove_from_file(uint64_t block_number) {
  const auto file = block_counts_by_file_.find(file_of(block_number));
  if (--file->second != 0) {
    return false;
  }
  area_->remove_file(file->first);
  block_counts_by_file_.erase(file);
  return true;
}

void SpillStore::discard_unused(uint64_t block_number, Block& block) {
  if (is_large(block)) {
    return;
  }
  const size_t pages = block_bytes_ / SpillArea::kPageBytes;
  const auto used_pages =
      std::ranges::count_if(block.items_per_page, [](uint16_t items) { return items != 0; });
  set_allocated_bytes(block, static_cast<uint64_t>(used_pages) * SpillArea::kPageBytes);
  for (size_t page = 0; page < pages; ++page) {
    const size_t first = page;
    while (page < pages && block.items_per_page[page] == 0) {
      ++page;
    }
    if (page != first) {
      area_->discard(address_of(block_number) + first * SpillArea::kPageBytes,
                     (page - first) * SpillArea::kPageBytes);
    }
  }
}

void SpillStore::clear() {
  ASSERT(!is_pinned_, "cannot clear spilled data while a snapshot is in progress");
  for (auto& [number, block] : blocks_) {
    set_allocated_bytes(block, 0);
    if (block.location == BlockLocation::kWriting) {
      budget_->writing_bytes -= heap_bytes(block.bytes);
    }
  }
  account_memory(memory_bytes_, 0);
  if (area_ != nullptr && !blocks_.empty()) {
    area_->clear();
  }
  blocks_.clear();
  in_memory_.clear();
  block_counts_by_file_.clear();
  account_file_bytes(file_bytes_, 0);
  deferred_removals_.clear();
  retired_buffers_.clear();
}

// ---- into files ---------------------------------------------------------------------------------

// Writes blocks to files until the memory budget is met, oldest first. The block `newest` stays in
// memory, because items are still being added to it. The blocks of a busy queue are consumed before
// they become the oldest, so mostly cold data goes to disk.
void SpillStore::spill_to_fit_budget(uint64_t newest, SpillTiming timing) {
  while (budget_ != nullptr && budget_->bytes - budget_->writing_bytes > budget_->bytes_max &&
         budget_->bytes >= budget_->retry_bytes && !in_memory_.empty()) {
    auto oldest = in_memory_.begin();
    if (*oldest == newest && ++oldest == in_memory_.end()) {
      return;
    }
    write(*oldest, blocks_.at(*oldest), timing);
  }
}

void SpillStore::write(uint64_t block_number, Block& block, SpillTiming timing) {
  const size_t before = heap_bytes(block.bytes);
  const size_t size = rounded_up(block.begin + block.bytes.size(), SpillArea::kPageBytes);
  reserve_exactly(block.bytes, size);
  block.bytes.insert(0, std::exchange(block.begin, 0), '\0');
  block.bytes.resize(size);
  account_memory(before, heap_bytes(block.bytes));
  in_memory_.erase(block_number);
  block.location = BlockLocation::kWriting;
  ++block_counts_by_file_[file_of(block_number)];  // keeps the file alive during the write
  budget_->writing_bytes += heap_bytes(block.bytes);
  if (timing == SpillTiming::kRestoring || budget_->writing_bytes > kWritingBytesMax) {
    return on_written(block_number, area_->write_sync(address_of(block_number), block.bytes),
                      timing);
  }
  area_->write(address_of(block_number), block.bytes,
               [this, block_number, timing](bool is_written) {
                 on_written(block_number, is_written, timing);
               });
}

void SpillStore::on_written(uint64_t block_number, bool is_written, SpillTiming timing) {
  const auto found = blocks_.find(block_number);
  ASSERT(found != blocks_.end() && found->second.location == BlockLocation::kWriting);
  Block& block = found->second;
  budget_->writing_bytes -= heap_bytes(block.bytes);
  budget_->has_failed_write = !is_written;
  if (!is_written) {
    budget_->retry_bytes = budget_->bytes + kRetryBytes;
    block.location = BlockLocation::kMemory;
    in_memory_.insert(block_number);
    (void)remove_from_file(block_number);
  } else {
    budget_->retry_bytes = 0;
    account_memory(heap_bytes(block.bytes), 0);
    if (block.has_views) {
      retired_buffers_.push_back(std::move(block.bytes));
    }
    free_bytes(block.bytes);
    block.location = BlockLocation::kFile;
    account_file_bytes(0, block.live_bytes);
    set_allocated_bytes(block, rounded_up(block.end, SpillArea::kPageBytes));
  }
  // The block may have become sparse or empty before it reached the file. A restore may still fill
  // the unused pages, so end_restore() frees those.
  if (!is_sparse(block) || timing == SpillTiming::kRestoring) {
    return;
  }
  // unpin() visits only the blocks that have an item in deferred_removals_, so a dummy stands for
  // this one.
  const SpillHandle dummy = {.address = address_of(block_number), .bytes = 1};
  if (is_pinned_) {
    deferred_removals_.push_back(dummy);
  } else {
    reclaim_space(dummy);
  }
}

// ---- reading ------------------------------------------------------------------------------------

std::string_view SpillStore::read(const SpillHandle& item) const {
  constexpr uint64_t kReadSteps = 16;
  steps_ += kReadSteps + Table::steps_for(item.bytes);
  return view_of(item);
}

bool SpillStore::read_into(const SpillHandle& item, std::string& out) const {
  const std::string_view bytes = view_of(item);
  out.append(bytes).append(item.bytes - bytes.size(), '\0');
  return !bytes.empty();
}

std::string_view SpillStore::view_of(const SpillHandle& item) const {
  const auto found = blocks_.find(block_number_of(item));
  ASSERT(found != blocks_.end());
  if (const Block& block = found->second; block.location != BlockLocation::kFile) {
    block.has_views = true;
    return std::string_view(block.bytes).substr(offset_of(item) - block.begin, item.bytes);
  }
  if (item != last_read_) {
    ++budget_->reads;
    read_ahead(found, item);
    last_read_ = item;
  }
  const SpillArea::Range range = area_->read(item.address, item.bytes);
  if (range.has_blocked) {
    ++budget_->blocking_reads;
  }
  if (range.bytes.empty() || crc32c(range.bytes) != item.checksum) {
    report_damage(item.address);
    return {};
  }
  return range.bytes;
}

// Returns true if the read is sequential: its item is adjacent to the one of a recent read, or its
// block has had several recent reads.
bool SpillStore::record_read(const Block& block, const SpillHandle& item) const {
  if (read_clock_ == 0 || block_number_of(item) != block_number_of(last_read_)) {
    ++read_clock_;
  }
  if (!is_recent(std::exchange(block.read_at, read_clock_))) {
    block.recent_reads = 0;
  }
  const auto begin = static_cast<uint32_t>(offset_of(item));
  const auto end = static_cast<uint32_t>(begin + item.bytes);
  const bool is_adjacent =
      block.recent_reads > 0 && (begin == block.last_read_end || end == block.last_read_begin);
  block.last_read_begin = begin;
  block.last_read_end = end;
  return ++block.recent_reads >= kSequentialReadsMin || is_adjacent;
}

// A random read fetches only the pages of its item. A sequential one prefetches its block and the
// block's neighbours.
void SpillStore::read_ahead(Blocks::const_iterator block, const SpillHandle& item) const {
  if (!record_read(block->second, item)) {
    return;
  }
  const auto prefetch_block = [this](const Blocks::value_type& numbered) {
    const auto& [number, each] = numbered;
    if (each.location == BlockLocation::kFile && !is_large(each) &&
        !is_recent(each.prefetched_at)) {
      each.prefetched_at = read_clock_;
      area_->prefetch(address_of(number), each.end);
    }
  };
  prefetch_block(*block);
  auto before = block;
  auto after = block;
  for (int distance = 0; distance < kReadAheadBlocks; ++distance) {
    if (std::next(after) != blocks_.end()) {
      prefetch_block(*++after);
    }
    if (before != blocks_.begin()) {
      prefetch_block(*--before);
    }
  }
}

bool SpillStore::is_recent(uint64_t clock) const {
  return clock != 0 && read_clock_ - clock <= kRecentBlocksMax;
}

bool SpillStore::prefetch(const SpillHandle& item) const {
  const Block& block = blocks_.at(block_number_of(item));
  if (block.location != BlockLocation::kFile || is_recent(block.prefetched_at)) {
    return false;
  }
  area_->prefetch(item.address, item.bytes);
  return true;
}

void SpillStore::load(const SpillHandle& item) const {
  if (blocks_.at(block_number_of(item)).location == BlockLocation::kFile &&
      area_->read(item.address, item.bytes).has_blocked) {
    ++budget_->blocking_reads;
  }
}

void SpillStore::report_damage(uint64_t address) const {
  is_damaged_ = true;
  area_->on_damage(address);
}

size_t SpillStore::memory_bytes() const {
  constexpr size_t kNodeBytes = 48;
  return memory_bytes_ + blocks_.size() * (sizeof(Block) + kNodeBytes) +
         deferred_removals_.capacity() * sizeof(SpillHandle);
}

void SpillStore::check_invariants() const {
  uint64_t memory = 0;
  uint64_t file = 0;
  size_t in_memory = 0;
  std::map<uint64_t, uint32_t> files;
  for (const auto& [number, block] : blocks_) {
    ASSERT(block.items > 0 || block.location == BlockLocation::kWriting || is_pinned_);
    ASSERT((block.location == BlockLocation::kFile) == block.bytes.empty());
    memory += heap_bytes(block.bytes);
    if (block.location == BlockLocation::kFile) {
      file += block.live_bytes;
    }
    if (block.location == BlockLocation::kMemory) {
      ++in_memory;
    }
    if (block.location != BlockLocation::kMemory) {
      ++files[file_of(number)];
    }
  }
  ASSERT(memory == memory_bytes_ && file == file_bytes_);
  ASSERT(in_memory == in_memory_.size() && files == block_counts_by_file_);
}

}  // namespace quorate::state
