// SPDX-License-Identifier: Apache-2.0
#include "wal/format.h"

#include <algorithm>
#include <cstring>

#include "base/assert.h"
#include "base/codec.h"
#include "base/crc.h"

namespace quorate::wal {
namespace {

constexpr std::string_view kHeadMagic = "qWh\x01";
constexpr std::string_view kTailMagic = "qWt\x01";
constexpr uint8_t kFlagSuspect = 1;

// Maps 0, -1, 1, -2 to 0, 1, 2, 3, so that a small negative difference is a short varint too.
uint64_t zigzag(int64_t value) {
  return (static_cast<uint64_t>(value) << 1) ^ static_cast<uint64_t>(value >> 63);
}

int64_t unzigzag(uint64_t value) {
  return static_cast<int64_t>(value >> 1) ^ -static_cast<int64_t>(value & 1);
}

// A buffer large enough for the fixed fields of an item, or for the fields of one record.
using FieldBuffer = FixedBufferWriter<128>;

void write_records(const DirectoryItem& item, FieldBuffer& out, std::string& directory) {
  out.id(item.first);
  out.id(item.previous_term);
  out.varint(item.records.size());
  // The payloads of these records are contiguous, so only the first record's offset is stored.
  out.varint(item.records.empty() ? 0 : item.records.front().offset);
  int64_t previous_micros = 0;
  for (const EntryDescriptor& record : item.records) {
    out.id(record.term);
    out.u8(record.kind);
    // Store the timestamp as the difference from the previous one. The subtraction is unsigned, so
    // that extreme values wrap instead of overflowing.
    out.varint(zigzag(static_cast<int64_t>(static_cast<uint64_t>(record.timestamp.micros()) -
                                           static_cast<uint64_t>(previous_micros))));
    previous_micros = record.timestamp.micros();
    out.varint(record.bytes);
    out.u32(record.crc);
    out.move_to(directory);
  }
}

void read_records(Reader& in, DirectoryItem& item) {
  item.first = in.id<Index>();
  item.previous_term = in.id<Term>();
  // A record takes at least 8 bytes: four fields of one byte, and its checksum.
  const uint64_t count = in.count(8);
  uint64_t offset = in.varint();
  int64_t timestamp_micros = 0;
  if (!in.ok() || count > kItemRecordsMax) {
    in.fail();
    return;
  }
  item.records.resize(count);
  item.count = count;
  for (EntryDescriptor& record : item.records) {
    record.term = in.id<Term>();
    record.kind = in.u8();
    timestamp_micros = static_cast<int64_t>(static_cast<uint64_t>(timestamp_micros) +
                                            static_cast<uint64_t>(unzigzag(in.varint())));
    record.timestamp = Stamp::from_micros(timestamp_micros);
    const uint64_t bytes = in.varint();
    record.crc = in.u32();
    if (bytes > UINT32_MAX || offset + bytes > UINT32_MAX) {
      in.fail();
      return;
    }
    record.bytes = static_cast<uint32_t>(bytes);
    record.offset = static_cast<uint32_t>(offset);
    offset += bytes;
  }
}

void write_state(const StoredHardState& state, FieldBuffer& out) {
  out.id(state.term);
  out.id(state.vote);
  out.id(state.commit);
}

StoredHardState read_state(Reader& in) {
  StoredHardState state;
  state.term = in.id<Term>();
  state.vote = in.id<NodeId>();
  state.commit = in.id<Index>();
  return state;
}

void read_item_body(Reader& in, DirectoryItem& item) {
  item.kind = static_cast<ItemKind>(in.u8());
  item.tail_suspect = (in.u8() & kFlagSuspect) != 0;
  item.group = in.id<GroupId>();
  item.incarnation = in.u16();
  item.previous_item_distance = in.varint();
  if (item.has_state()) {
    item.state = read_state(in);
  }
  switch (item.kind) {
    case ItemKind::kAppend:
    case ItemKind::kPut: read_records(in, item); return;
    case ItemKind::kBounds:
      item.compacted = in.id<Index>();
      item.compacted_term = in.id<Term>();
      [[fallthrough]];
    case ItemKind::kState:
      item.last = in.id<Index>();
      item.last_term = in.id<Term>();
      return;
    case ItemKind::kMissing:
      item.first = in.id<Index>();
      item.last_term = in.id<Term>();
      item.count = in.varint();
      return;
    case ItemKind::kRemove: return;
  }
  in.fail();
}

}  // namespace

std::string_view magic_of(HeaderCopy header_copy) {
  return header_copy == HeaderCopy::kHead ? kHeadMagic : kTailMagic;
}

// The header starts with the magic number and a checksum of the remaining fields. Both are filled
// in last.
std::string encode_header(const BatchHeader& header, HeaderCopy header_copy) {
  FixedBufferWriter<kHeaderBytes> out;
  out.u64(0);
  out.u32(kFormatVersion);
  out.u32(header.segment);
  out.u64(header.log_id);
  out.u64(header.number);
  out.u64(header.durable_batch);
  out.u32(header.oldest_segment);
  out.u32(header.segment_file_bytes);
  out.u32(header.directory_bytes);
  out.u32(header.payload_bytes);
  out.u32(header.items);
  out.u32(header.live_batch_count);
  std::string bytes(out.view());
  ASSERT(bytes.size() == kHeaderBytes);
  magic_of(header_copy).copy(bytes.data(), 4);
  const uint32_t crc = crc32c(std::string_view(bytes).substr(8));
  std::memcpy(bytes.data() + 4, &crc, sizeof(crc));
  return bytes;
}

std::optional<BatchHeader> decode_header(std::string_view bytes, HeaderCopy header_copy) {
  if (bytes.size() < kHeaderBytes || bytes.substr(0, 4) != magic_of(header_copy)) {
    return std::nullopt;
  }
  Reader in(bytes.substr(4, kHeaderBytes - 4));
  const uint32_t crc = in.u32();
  if (crc != crc32c(bytes.substr(8, kHeaderBytes - 8)) || in.u32() != kFormatVersion) {
    return std::nullopt;
  }
  BatchHeader header;
  header.segment = in.u32();
  header.log_id = in.u64();
  header.number = in.u64();
  header.durable_batch = in.u64();
  header.oldest_segment = in.u32();
  header.segment_file_bytes = in.u32();
  header.directory_bytes = in.u32();
  header.payload_bytes = in.u32();
  header.items = in.u32();
  header.live_batch_count = in.u32();
  // Reject values that the writer never produces, even though the checksum is correct.
  if (header.number == 0 || header.segment == 0 || header.durable_batch >= header.number ||
      header.live_batch_count > header.number) {
    return std::nullopt;
  }
  return header;
}

std::string_view name_of(ItemKind kind) {
  switch (kind) {
    case ItemKind::kAppend: return "append";
    case ItemKind::kPut: return "put";
    case ItemKind::kState: return "state";
    case ItemKind::kBounds: return "bounds";
    case ItemKind::kMissing: return "missing";
    case ItemKind::kRemove: return "remove";
  }
  return "?";
}

// Item checksums are seeded with the log id and the batch number. So a stale item, left in a reused
// file by an older batch or another log, fails its checksum.
uint32_t checksum_seed(uint64_t log_id, uint64_t number) {
  char bytes[16];
  std::memcpy(bytes, &log_id, 8);
  std::memcpy(bytes + 8, &number, 8);
  return crc32c(std::string_view(bytes, sizeof(bytes)));
}

void encode_item(const DirectoryItem& item, uint32_t seed, std::string& directory) {
  const size_t begin = directory.size();
  // The checksum and the size are filled in below, when the body is known.
  FieldBuffer out;
  out.u32(0);
  out.u16(0);
  out.u8(static_cast<uint8_t>(item.kind));
  out.u8(item.tail_suspect ? kFlagSuspect : 0);
  out.id(item.group);
  out.u16(item.incarnation);
  out.varint(item.previous_item_distance);
  if (item.has_state()) {
    write_state(item.state, out);
  }
  if (item.has_records()) {
    ASSERT(!item.records.empty() && item.records.size() <= kItemRecordsMax);
    write_records(item, out, directory);
  } else if (item.kind == ItemKind::kMissing) {
    out.id(item.first);
    out.id(item.last_term);
    out.varint(item.count);
  } else if (item.kind != ItemKind::kRemove) {
    if (item.kind == ItemKind::kBounds) {
      out.id(item.compacted);
      out.id(item.compacted_term);
    }
    out.id(item.last);
    out.id(item.last_term);
  }
  out.move_to(directory);
  const size_t body = directory.size() - begin - kItemPrefixBytes;
  ASSERT(body <= UINT16_MAX, "an item is too large for its size field");
  const auto size = static_cast<uint16_t>(body);
  std::memcpy(directory.data() + begin + 4, &size, sizeof(size));
  const uint32_t crc = crc32c(std::string_view(directory).substr(begin + 4), seed);
  std::memcpy(directory.data() + begin, &crc, sizeof(crc));
}

size_t decode_item(std::string_view bytes, uint32_t seed, DirectoryItem& item) {
  Reader prefix(bytes);
  const uint32_t crc = prefix.u32();
  const size_t size = prefix.u16();
  if (!prefix.ok() || size > prefix.remaining() || crc != crc32c(bytes.substr(4, 2 + size), seed)) {
    return 0;
  }
  std::vector<EntryDescriptor> records = std::move(item.records);  // reuse its capacity
  records.clear();
  item = DirectoryItem{};
  item.records = std::move(records);
  Reader body(bytes.substr(kItemPrefixBytes, size));
  read_item_body(body, item);
  // The checksum was correct, so a body that cannot be decoded comes from a newer version or a bug.
  if (!body.done()) {
    return 0;
  }
  return kItemPrefixBytes + size;
}

// A batch stores its directory (the list of its items) twice. Each item is read from whichever copy
// is intact, so an item is lost only if both of its copies are damaged.
size_t decode_item(std::span<const std::string_view> copies, size_t offset, uint32_t seed,
                   DirectoryItem& item) {
  for (const std::string_view copy : copies) {
    if (offset >= copy.size()) {
      continue;
    }
    if (const size_t size = decode_item(copy.substr(offset), seed, item); size > 0) {
      return size;
    }
  }
  return 0;
}

namespace {

constexpr size_t kReadBytes = 1024 * 1024;
// After a large read has failed, it is repeated in pieces of this size, so that only the bad
// sectors are lost.
constexpr size_t kSectorBytes = 4096;

std::string_view clamped_substr(std::string_view bytes, uint64_t at, uint64_t size) {
  if (at >= bytes.size()) {
    return {};
  }
  return bytes.substr(at, size);
}

bool header_matches_segment(const std::optional<BatchHeader>& header,
                            const SegmentContents& segment, uint64_t log_id) {
  return header.has_value() && header->segment == segment.number &&
         (log_id == 0 || header->log_id == log_id);
}

std::optional<FoundBatch> find_batch_by_head(const SegmentContents& segment, uint64_t log_id,
                                             uint64_t at) {
  const std::string_view bytes(segment.bytes);
  const auto header = decode_header(clamped_substr(bytes, at, kHeaderBytes), HeaderCopy::kHead);
  if (!header_matches_segment(header, segment, log_id)) {
    return std::nullopt;
  }
  FoundBatch found{*header, at, false, true};
  const auto tail = decode_header(clamped_substr(bytes, found.end() - kHeaderBytes, kHeaderBytes),
                                  HeaderCopy::kTail);
  found.tail_damaged = tail != header;
  return found;
}

std::optional<FoundBatch> find_batch_by_tail(const SegmentContents& segment, uint64_t log_id,
                                             uint64_t at, uint64_t from) {
  const auto header =
      decode_header(clamped_substr(segment.bytes, at, kHeaderBytes), HeaderCopy::kTail);
  if (!header_matches_segment(header, segment, log_id) ||
      header->total_bytes() > at + kHeaderBytes ||
      at + kHeaderBytes - header->total_bytes() < from) {
    return std::nullopt;
  }
  return FoundBatch{*header, at + kHeaderBytes - header->total_bytes(), true, false};
}

// Reads into `out` one sector at a time. Unreadable sectors are returned as zeros.
void read_by_sector(env::File& file, uint64_t offset, std::span<char> out, size_t& unreadable) {
  for (size_t at = 0; at < out.size(); at += kSectorBytes) {
    const size_t size = std::min(kSectorBytes, out.size() - at);
    const auto bytes_read = file.read(offset + at, out.subspan(at, size));
    if (!bytes_read.ok() || *bytes_read < size) {
      std::fill_n(out.begin() + static_cast<ptrdiff_t>(at), size, '\0');
      unreadable += size;
    }
  }
}

}  // namespace

Result<SegmentContents> load_segment(env::File& file, uint32_t number, std::string buffer) {
  const auto size = file.size();
  RETURN_IF_ERROR(size);
  SegmentContents segment;
  segment.number = number;
  segment.bytes = std::move(buffer);
  segment.bytes.resize(*size);
  const std::span<char> all(segment.bytes);
  for (uint64_t at = 0; at < *size; at += kReadBytes) {
    const auto piece = all.subspan(at, std::min<uint64_t>(kReadBytes, *size - at));
    const auto bytes_read = file.read(at, piece);
    if (!bytes_read.ok() || *bytes_read < piece.size()) {
      read_by_sector(file, at, piece, segment.unreadable_bytes);
    }
  }
  return segment;
}

std::optional<FoundBatch> next_batch(const SegmentContents& segment, uint64_t log_id,
                                     uint64_t from) {
  const std::string_view bytes(segment.bytes);
  const std::string_view magic_prefix = magic_of(HeaderCopy::kHead).substr(0, 2);
  for (size_t at = from; at < bytes.size(); ++at) {
    at = bytes.find(magic_prefix, at);
    if (at == std::string_view::npos) {
      break;
    }
    if (auto found = find_batch_by_head(segment, log_id, at)) {
      return found;
    }
    if (auto found = find_batch_by_tail(segment, log_id, at, from)) {
      return found;
    }
  }
  return std::nullopt;
}

BatchItemIterator::BatchItemIterator(const SegmentContents& segment, const FoundBatch& batch)
    : directory_bytes_(batch.header.directory_bytes),
      seed_(checksum_seed(batch.header.log_id, batch.header.number)) {
  const std::string_view bytes(segment.bytes);
  const BatchHeader& header = batch.header;
  directory_copies_[0] = clamped_substr(bytes, batch.offset + kHeaderBytes, header.directory_bytes);
  directory_copies_[1] =
      clamped_substr(bytes, batch.offset + header.directory_copy_offset(), header.directory_bytes);
  payloads_ = clamped_substr(bytes, batch.offset + header.payloads_offset(), header.payload_bytes);
}

bool BatchItemIterator::next(DirectoryItem& item) {
  item_offset_ = next_offset_;
  const size_t size = decode_item(directory_copies_, next_offset_, seed_, item);
  if (size == 0) {
    ended_ = true;
    return false;
  }
  next_offset_ += static_cast<uint32_t>(size);
  repaired_ = repaired_ || clamped_substr(directory_copies_[0], item_offset_, size) !=
                               clamped_substr(directory_copies_[1], item_offset_, size);
  return true;
}

std::string_view BatchItemIterator::payload(const EntryDescriptor& record) const {
  return clamped_substr(payloads_, record.offset, record.bytes);
}

bool BatchItemIterator::is_payload_intact(const EntryDescriptor& record) const {
  const std::string_view bytes = payload(record);
  return bytes.size() == record.bytes && crc32c(bytes) == record.crc;
}

bool is_single_bit_error(std::string_view bytes, uint32_t crc) {
  // Look for a single flipped bit that would explain the checksum mismatch. A CRC is linear:
  // flipping one data bit changes the CRC by a pattern that depends only on the bit's distance from
  // the end of the data. The loop computes that pattern for each distance, by advancing the CRC
  // register one bit at a time, and compares the pattern with the XOR of the stored and the
  // computed CRC.
  constexpr uint32_t kPolynomialReversed = 0x82f63b78;
  const uint32_t crc_difference = crc32c(bytes) ^ crc;
  uint32_t pattern = 1;
  for (uint64_t bit = 0; bit < uint64_t{bytes.size()} * 8; ++bit) {
    pattern = (pattern >> 1) ^ ((pattern & 1) != 0 ? kPolynomialReversed : 0);
    if (pattern == crc_difference) {
      return true;
    }
  }
  return false;
}

}  // namespace quorate::wal
