// SPDX-License-Identifier: Apache-2.0
// The on-disk format of the log: batches of items, one batch per flush. See docs/formats/wal.md.
//
//   | head 64 | directory | payloads | directory again | tail 64 |
//
// The directory lists the entries of the batch, and the payloads hold their contents. The header
// and the directory are stored twice, before and after the payloads, so that no single corruption
// can hide which entry was lost: a bad payload belongs to one (group, index, term), and a bad
// header or directory is read from its other copy.
//
// Item checksums are seeded with the log id and the batch number, and a header names its segment.
// So stale bytes in a recycled segment are never mistaken for new ones.
#pragma once

#include <cstddef>
#include <cstdint>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "base/ids.h"
#include "base/time.h"
#include "env/disk.h"
#include "wal/wal.h"

namespace quorate::wal {

inline constexpr size_t kHeaderBytes = 64;
inline constexpr uint32_t kFormatVersion = 1;
// The maximum number of entries in one item. It keeps the item's size within its 16-bit field.
inline constexpr size_t kItemRecordsMax = 1024;
inline constexpr size_t kItemRecordBytesMax = 40;
// Each item starts with a u32 checksum and the u16 size of its body.
inline constexpr size_t kItemPrefixBytes = 6;
// An upper bound for the size of an item without its records: the prefix, one byte each for kind
// and flags, and the varint fields at their maximum length of ten bytes.
inline constexpr size_t kItemFixedBytesMax = kItemPrefixBytes + 2 + 14 * 10;
static_assert(kItemFixedBytesMax + kItemRecordsMax * kItemRecordBytesMax < 65'536);

enum class HeaderCopy : uint8_t { kHead, kTail };

struct BatchHeader {
  uint64_t log_id = 0;  // a random id that all batches of one log share
  uint64_t number = 0;  // 1, 2, 3, ... without a gap
  // All batches through this number were synced when this batch was written.
  uint64_t durable_batch = 0;
  uint32_t segment = 0;
  uint32_t oldest_segment = 0;  // segments before this one are not needed any more
  // The size of the segment file. A crash cannot shrink the file, so recovery treats a file that is
  // shorter than this as damaged.
  uint32_t segment_file_bytes = 0;
  uint32_t directory_bytes = 0;
  uint32_t payload_bytes = 0;
  uint32_t items = 0;
  // The number of batches that recovery must read, counted from the first batch of segment
  // `oldest_segment` through this batch. 0 means unknown.
  uint32_t live_batch_count = 0;

  // Returns the number of the first batch that recovery must read, or 0 if it is unknown.
  [[nodiscard]] uint64_t first_needed_batch() const {
    return live_batch_count == 0 ? 0 : number - live_batch_count + 1;
  }
  [[nodiscard]] uint64_t total_bytes() const {
    return 2 * (kHeaderBytes + uint64_t{directory_bytes}) + payload_bytes;
  }
  [[nodiscard]] uint64_t payloads_offset() const {
    return kHeaderBytes + uint64_t{directory_bytes};
  }
  [[nodiscard]] uint64_t directory_copy_offset() const { return payloads_offset() + payload_bytes; }
  bool operator==(const BatchHeader&) const = default;
};

[[nodiscard]] std::string encode_header(const BatchHeader& header, HeaderCopy header_copy);
// Returns nothing if the magic, version or checksum is wrong, or the fields are inconsistent.
[[nodiscard]] std::optional<BatchHeader> decode_header(std::string_view bytes,
                                                       HeaderCopy header_copy);
// Returns the first four bytes of a header, by which recovery finds headers in a damaged segment.
[[nodiscard]] std::string_view magic_of(HeaderCopy header_copy);

// These values are stored on disk. Add new ones at the end, and never change existing ones.
enum class ItemKind : uint8_t {
  kAppend = 1,   // the hard state, and entries that replace the group's log from `first` on
  kPut = 2,      // repaired entries, or copies from an old segment; does not truncate the log
  kState = 3,    // the hard state, and the index and term of the last entry
  kBounds = 4,   // like kState, plus the index and term through which the log is compacted
  kMissing = 5,  // entries that were durable once and whose payloads are lost
  kRemove = 6,   // the group was removed from this node
};
[[nodiscard]] std::string_view name_of(ItemKind kind);

struct EntryDescriptor {
  Term term;
  uint8_t kind = 0;
  Stamp timestamp;
  uint32_t bytes = 0;
  uint32_t crc = 0;
  uint32_t offset = 0;  // relative to the start of the batch's payloads
  bool operator==(const EntryDescriptor&) const = default;
};

// One element of a batch's directory (its table of contents). It describes a change to one group's
// log or state.
struct DirectoryItem {
  ItemKind kind = ItemKind::kState;
  bool tail_suspect = false;  // this group's log may lack entries at its end
  GroupId group;
  uint16_t incarnation = 0;  // the group's incarnation: a removed group may be created again
  // The distance to the batch with the group's previous item: 1 for the same batch, 2 for the batch
  // before, and so on; 0 if there is none. Recovery uses it to detect a lost item.
  uint64_t previous_item_distance = 0;
  StoredHardState state;  // used by kAppend, kState and kBounds
  Index last;             // the index of the group's last entry; used by kState and kBounds
  Term last_term;
  Index compacted;  // the last compacted index; used by kBounds
  Term compacted_term;
  Index first;         // the index of the item's first entry; used by kAppend, kPut and kMissing
  Term previous_term;  // the term of the entry before `first`; used by kAppend
  uint64_t count = 0;  // the number of lost entries for kMissing, otherwise records.size()
  std::vector<EntryDescriptor> records;

  [[nodiscard]] bool has_records() const {
    return kind == ItemKind::kAppend || kind == ItemKind::kPut;
  }
  [[nodiscard]] bool has_state() const {
    return kind == ItemKind::kAppend || kind == ItemKind::kState || kind == ItemKind::kBounds;
  }
  bool operator==(const DirectoryItem&) const = default;
};

// Returns the seed for the checksums of the items in batch `number`.
[[nodiscard]] uint32_t checksum_seed(uint64_t log_id, uint64_t number);

// Appends the encoded item to `directory`, the table of contents of a batch.
void encode_item(const DirectoryItem& item, uint32_t seed, std::string& directory);
// Decodes the item at the start of `bytes` into `item`, whose memory is reused. Returns the item's
// size, or 0 if it is incomplete or damaged.
[[nodiscard]] size_t decode_item(std::string_view bytes, uint32_t seed, DirectoryItem& item);

// Reads the item at `offset` of a batch's directory. The directory is stored twice, and the item is
// taken from the first copy in which it is intact.
[[nodiscard]] size_t decode_item(std::span<const std::string_view> copies, size_t offset,
                                 uint32_t seed, DirectoryItem& item);

// The rest of this file scans a segment for batches, intact or damaged. Recovery and the dump tool
// share this code, so it only reports damage and leaves the handling to the caller.

struct SegmentContents {
  uint32_t number = 0;
  std::string bytes;
  size_t unreadable_bytes = 0;  // bytes with read errors, replaced by zeros
};

// Reads a whole segment. Sectors that cannot be read are replaced by zeros. `buffer` is reused as
// the buffer, because faulting in fresh pages costs more than reading into old ones.
[[nodiscard]] Result<SegmentContents> load_segment(env::File& file, uint32_t number,
                                                   std::string buffer = {});

struct FoundBatch {
  BatchHeader header;
  uint64_t offset = 0;
  bool head_damaged = false;
  bool tail_damaged = false;
  [[nodiscard]] uint64_t end() const { return offset + header.total_bytes(); }
};

// Returns the first batch that begins at or after offset `from`. A batch has a copy of its header
// at each end, and is found if either copy is intact. Stale batches of other segments or logs are
// skipped. A `log_id` of 0 accepts any log.
[[nodiscard]] std::optional<FoundBatch> next_batch(const SegmentContents& segment, uint64_t log_id,
                                                   uint64_t from);

// Iterates over the directory items of a batch that next_batch() has found.
class BatchItemIterator {
 public:
  BatchItemIterator(const SegmentContents& segment, const FoundBatch& batch);

  // Reads the next item. Returns false at the end of the directory, or earlier if an item is
  // damaged in both stored copies of the directory; see has_lost_items().
  bool next(DirectoryItem& item);
  // Returns the offset in the directory of the item that next() has just read.
  [[nodiscard]] uint32_t item_offset() const { return item_offset_; }
  [[nodiscard]] uint32_t item_bytes() const { return next_offset_ - item_offset_; }
  [[nodiscard]] bool is_payload_intact(const EntryDescriptor& record) const;
  [[nodiscard]] std::string_view payload(const EntryDescriptor& record) const;
  // True if the scan ended early, because an item is damaged in both copies of the directory.
  [[nodiscard]] bool has_lost_items() const { return ended_ && next_offset_ < directory_bytes_; }
  // True if an item was damaged in one copy of the directory and had to be read from the other.
  [[nodiscard]] bool repaired() const { return repaired_; }

 private:
  std::string_view directory_copies_[2];
  std::string_view payloads_;
  uint32_t directory_bytes_;
  uint32_t seed_;
  uint32_t item_offset_ = 0;
  uint32_t next_offset_ = 0;
  bool ended_ = false;
  bool repaired_ = false;
};

// True if flipping one bit of `bytes` would give them this checksum. That indicates bit rot after a
// complete write, because a torn write differs by whole sectors.
[[nodiscard]] bool is_single_bit_error(std::string_view bytes, uint32_t crc);

}  // namespace quorate::wal
