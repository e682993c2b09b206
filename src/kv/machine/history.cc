// SPDX-License-Identifier: Apache-2.0
#include "kv/machine/history.h"

#include <algorithm>
#include <cstring>
#include <utility>

#include "base/assert.h"
#include "kv/machine/compression.h"
#include "verb/fields.h"

namespace quorate::kv {
namespace {

constexpr uint8_t kHadPrevious = 1;
constexpr uint8_t kValueIsCompressed = 2;
constexpr uint8_t kPreviousIsCompressed = 4;
constexpr uint8_t kHasExpiryTime = 8;
constexpr uint8_t kValueOmitted = 16;
constexpr unsigned kTypeShift = 5;
// Flag in the kind byte: a varint follows with the number of revisions skipped before this change.
constexpr uint8_t kHasRevisionGap = 128;

// The maximum total size of an entry's tag, kind, varints and expiry time. The key and the values
// are not included.
constexpr size_t kFieldsBytesMax = 2 + 9 * 10 + sizeof(uint64_t);

// A writer without bounds checks. The caller must have reserved enough space.
class UncheckedWriter {
 public:
  explicit UncheckedWriter(char* at) : at_(at) {}

  void u8(uint8_t value) { *at_++ = static_cast<char>(value); }
  void u64(uint64_t value) { raw({reinterpret_cast<const char*>(&value), sizeof(value)}); }
  void varint(uint64_t value) {
    for (; value >= 0x80; value >>= 7) {
      u8(static_cast<uint8_t>(value | 0x80));
    }
    u8(static_cast<uint8_t>(value));
  }
  void value(std::string_view value, uint64_t uncompressed_size) {
    if (uncompressed_size > 0) {
      varint(uncompressed_size);
    }
    varint(value.size());
    raw(value);
  }
  [[nodiscard]] const char* end() const { return at_; }

 private:
  void raw(std::string_view bytes) {
    if (!bytes.empty()) {
      std::memcpy(at_, bytes.data(), bytes.size());
      at_ += bytes.size();
    }
  }

  char* at_;
};

void decompress_into(uint64_t size, std::string_view& value,
                     std::deque<std::string>& decompressed) {
  if (size == 0) {
    return;
  }
  std::string& bytes = decompressed.emplace_back();
  const bool is_valid = lz4_decompress(value, static_cast<size_t>(size), bytes);
  ASSERT(is_valid, "cannot decompress a value that the state machine compressed");
  value = bytes;
}

}  // namespace

char* ChangeHistory::AppendBuffer::begin_append(size_t bytes_needed) {
  if (capacity_ - size_ < bytes_needed) {
    capacity_ = std::max(2 * capacity_, size_ + bytes_needed);
    auto larger = std::make_unique_for_overwrite<char[]>(capacity_);
    std::memcpy(larger.get(), data_.get(), size_);
    data_ = std::move(larger);
  }
  return data_.get() + size_;
}

// Appends an encoded change to `out`. The revision is not stored, only the number of revisions
// `skipped_revisions` since the previous change. The time is stored relative to `previous_time`,
// the time of the previous change.
void ChangeHistory::write(const Entry& entry, uint64_t skipped_revisions, Stamp previous_time,
                          AppendBuffer& out) {
  const Change& change = entry.change;
  const bool has_expiry = entry.expires != Stamp::never();
  unsigned tag = static_cast<unsigned>(change.type) << kTypeShift;
  if (change.had_previous) {
    tag |= kHadPrevious;
  }
  if (change.value_omitted) {
    tag |= kValueOmitted;
  }
  if (entry.uncompressed_sizes.value > 0) {
    tag |= kValueIsCompressed;
  }
  if (entry.uncompressed_sizes.previous > 0) {
    tag |= kPreviousIsCompressed;
  }
  if (has_expiry) {
    tag |= kHasExpiryTime;
  }
  UncheckedWriter writer(out.begin_append(kFieldsBytesMax + change.key.size() +
                                          change.value.size() + change.previous.size()));
  writer.u8(static_cast<uint8_t>(tag));
  writer.u8(static_cast<uint8_t>(static_cast<uint8_t>(change.kind) |
                                 (skipped_revisions > 0 ? kHasRevisionGap : 0)));
  if (skipped_revisions > 0) {
    writer.varint(skipped_revisions);
  }
  write_signed(writer, (entry.timestamp - previous_time).micros());
  writer.varint(entry.keyspace.value());
  writer.value(change.key, 0);
  if (change.type == redis::Type::kString) {
    writer.value(change.value, entry.uncompressed_sizes.value);
  } else {
    writer.varint(change.count);
  }
  writer.varint(change.version);
  if (change.had_previous) {
    writer.value(change.previous, entry.uncompressed_sizes.previous);
  }
  if (has_expiry) {
    writer.u64(static_cast<uint64_t>(entry.expires.micros()));
  }
  out.end_append(writer.end());
}

ChangeHistory::Entry ChangeHistory::read_entry(Reader& reader, Revision previous_revision,
                                               Stamp previous_time) {
  Entry entry;
  const uint8_t tag = reader.u8();
  const uint8_t kind = reader.u8();
  entry.change.kind = static_cast<Change::Kind>(kind & ~kHasRevisionGap);
  entry.change.revision = Revision(previous_revision.value() + 1 +
                                   ((kind & kHasRevisionGap) != 0 ? reader.varint() : 0));
  entry.change.type = static_cast<redis::Type>(tag >> kTypeShift);
  entry.change.had_previous = (tag & kHadPrevious) != 0;
  entry.change.value_omitted = (tag & kValueOmitted) != 0;
  entry.timestamp = previous_time + Duration::micros(read_signed(reader));
  entry.keyspace = reader.id<KeyspaceId>();
  entry.change.key = reader.bytes();
  entry.uncompressed_sizes.value = (tag & kValueIsCompressed) != 0 ? reader.varint() : 0;
  if (entry.change.type == redis::Type::kString) {
    entry.change.value = reader.bytes();
  } else {
    entry.change.count = reader.varint();
  }
  entry.change.version = reader.varint();
  if (entry.change.had_previous) {
    entry.uncompressed_sizes.previous = (tag & kPreviousIsCompressed) != 0 ? reader.varint() : 0;
    entry.change.previous = reader.bytes();
  }
  if ((tag & kHasExpiryTime) != 0) {
    entry.expires = reader.stamp();
  }
  ASSERT(reader.ok());
  return entry;
}

void ChangeHistory::append(const Entry& entry) {
  ASSERT(entry.change.revision > end_);
  if (entry.change.previous.size() > old_value_bytes_left_) {
    Entry truncated = entry;
    truncated.change.previous = {};
    truncated.change.had_previous = false;
    truncated.uncompressed_sizes.previous = 0;
    append(truncated);
    return;
  }
  if (blocks_.empty() || blocks_.back().bytes.view().size() >= kBlockBytes) {
    blocks_.push_back({last_stored_revision_, entry.timestamp,
                       AppendBuffer(std::min(kBlockBytes, charged_bytes_max_) + 1'024)});
    last_time_ = entry.timestamp;
  }
  Block& block = blocks_.back();
  const size_t before = block.bytes.view().size();
  const uint64_t skipped_revisions =
      entry.change.revision.value() - last_stored_revision_.value() - 1;
  write(entry, skipped_revisions, last_time_, block.bytes);
  const size_t size = block.bytes.view().size() - before;
  const size_t charged_bytes = std::min(size, command_bytes_left_);
  command_bytes_left_ -= charged_bytes;
  old_value_bytes_left_ -= entry.change.previous.size();
  block.charged_bytes += charged_bytes;
  charged_bytes_ += charged_bytes;
  bytes_ += size;
  end_ = last_stored_revision_ = entry.change.revision;
  last_time_ = entry.timestamp;
  evict_old_blocks();
}

void ChangeHistory::evict_old_blocks() {
  while ((charged_bytes_ > charged_bytes_max_ || bytes_ > kBytesMax) && !blocks_.empty()) {
    bytes_ -= blocks_.front().bytes.view().size();
    charged_bytes_ -= blocks_.front().charged_bytes;
    blocks_.pop_front();
    begin_ = blocks_.empty() ? last_stored_revision_ : blocks_.front().base_revision;
  }
}

ChangeHistory::Savepoint ChangeHistory::savepoint() const {
  return {end_, last_stored_revision_, last_time_,
          blocks_.empty() ? 0 : blocks_.back().bytes.view().size(),
          blocks_.empty() ? 0 : blocks_.back().charged_bytes};
}

// Removes the changes that were appended after `savepoint`. The marked position is found by its
// revision instead of a block index, because evict_old_blocks() may have dropped old blocks in the
// meantime, including the marked block itself.
void ChangeHistory::roll_back_to(const Savepoint& savepoint) {
  if (last_seek_.revision > savepoint.last_stored_revision) {
    last_seek_ = {};
  }
  while (!blocks_.empty() && last_stored_revision_ > savepoint.last_stored_revision) {
    Block& block = blocks_.back();
    const bool keeps_block = block.base_revision < savepoint.last_stored_revision;
    bytes_ -= block.bytes.view().size() - (keeps_block ? savepoint.bytes : 0);
    charged_bytes_ -= block.charged_bytes - (keeps_block ? savepoint.charged_bytes : 0);
    if (keeps_block) {
      block.bytes.end_append(block.bytes.view().data() + savepoint.bytes);
      block.charged_bytes = savepoint.charged_bytes;
      break;
    }
    last_stored_revision_ = block.base_revision;
    blocks_.pop_back();
  }
  if (blocks_.empty()) {
    begin_ = savepoint.last_stored_revision;
  }
  end_ = savepoint.end;
  last_stored_revision_ = savepoint.last_stored_revision;
  last_time_ = savepoint.last_time;
}

void ChangeHistory::reset(Revision revision) {
  blocks_.clear();
  last_seek_ = {};
  bytes_ = 0;
  charged_bytes_ = 0;
  begin_ = revision;
  end_ = last_stored_revision_ = revision;
}

bool ChangeHistory::visit(Revision after, const std::function<bool(Entry&)>& visitor) const {
  ASSERT(begin_ <= after);
  auto block = std::upper_bound(blocks_.begin(), blocks_.end(), after,
                                [](Revision it, const Block& at) { return it < at.base_revision; });
  if (block != blocks_.begin()) {
    --block;
  }
  for (; block != blocks_.end(); ++block) {
    const std::string_view bytes = block->bytes.view();
    const bool has_hint =
        last_seek_.revision > block->base_revision && last_seek_.revision <= after;
    Position at = has_hint ? last_seek_ : Position{block->base_revision, block->first_time, 0};
    Reader reader(bytes.substr(at.offset));
    while (reader.remaining() > 0) {
      Entry entry = read_entry(reader, at.revision, at.time);
      at = {entry.change.revision, entry.timestamp, bytes.size() - reader.remaining()};
      if (at.revision <= after) {
        last_seek_ = at;
      } else if (!visitor(entry)) {
        return false;
      }
    }
  }
  return true;
}

void ChangeHistory::decompress_value(Entry& entry, std::deque<std::string>& decompressed) {
  decompress_into(entry.uncompressed_sizes.value, entry.change.value, decompressed);
}

void ChangeHistory::read(const Changes& query, ChangeList& list,
                         std::deque<std::string>& decompressed) const {
  const uint64_t max = effective_limit(query.limit, limits::kScanItemsMax);
  PageBudget budget(query.bytes_max);
  list.resume_after = query.after;
  const bool is_complete = visit(query.after, [&](Entry& entry) {
    if (list.changes.size() == max) {
      return false;
    }
    Change& change = entry.change;
    const bool matches =
        change.kind == Change::Kind::kFlush ||
        (change.kind <= Change::Kind::kExpire && change.key.starts_with(query.prefix));
    if (entry.keyspace == query.keyspace && matches) {
      decompress_value(entry, decompressed);
      decompress_into(entry.uncompressed_sizes.previous, change.previous, decompressed);
      if (!budget.try_reserve(change.key.size() + change.value.size() + change.previous.size())) {
        return false;
      }
      list.changes.push_back(change);
    }
    list.resume_after = change.revision;
    return true;
  });
  if (is_complete) {
    list.resume_after = std::max(list.resume_after, end_);
  }
}

}  // namespace quorate::kv
