// SPDX-License-Identifier: Apache-2.0
#include "kv/history.h"

#include <algorithm>
#include <cstring>
#include <utility>

#include "base/assert.h"
#include "kv/packed.h"
#include "verb/fields.h"

namespace quorate::kv {
namespace {

constexpr uint8_t kHadPrevious = 1;
constexpr uint8_t kValueIsPacked = 2;
constexpr uint8_t kPreviousIsPacked = 4;
constexpr uint8_t kEnds = 8;
constexpr uint8_t kValueOmitted = 16;
constexpr unsigned kTypeShift = 5;
// Flag in the kind byte: a varint follows with the number of revisions skipped before this change.
constexpr uint8_t kSkips = 128;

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
  void value(std::string_view value, uint64_t packed_from) {
    if (packed_from > 0) {
      varint(packed_from);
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

void unpack_into(uint64_t size, std::string_view& value, std::deque<std::string>& unpacked) {
  if (size == 0) {
    return;
  }
  std::string& bytes = unpacked.emplace_back();
  const bool is_whole = unpack(value, static_cast<size_t>(size), bytes);
  ASSERT(is_whole, "cannot decompress a value that the state machine compressed");
  value = bytes;
}

}  // namespace

char* ChangeHistory::AppendBuffer::open_end(size_t room) {
  if (capacity_ - size_ < room) {
    capacity_ = std::max(2 * capacity_, size_ + room);
    auto wider = std::make_unique_for_overwrite<char[]>(capacity_);
    std::memcpy(wider.get(), data_.get(), size_);
    data_ = std::move(wider);
  }
  return data_.get() + size_;
}

// Appends an encoded change to `out`. The revision is not stored, only the number of revisions
// `skipped` since the previous change. The time is stored relative to `before`, the time of the
// previous change.
void ChangeHistory::write(const Entry& entry, uint64_t skipped, Stamp before, AppendBuffer& out) {
  const Change& change = entry.change;
  const bool has_end = entry.expires != Stamp::never();
  unsigned tag = static_cast<unsigned>(change.type) << kTypeShift;
  if (change.had_previous) {
    tag |= kHadPrevious;
  }
  if (change.value_omitted) {
    tag |= kValueOmitted;
  }
  if (entry.packed.value > 0) {
    tag |= kValueIsPacked;
  }
  if (entry.packed.previous > 0) {
    tag |= kPreviousIsPacked;
  }
  if (has_end) {
    tag |= kEnds;
  }
  UncheckedWriter writer(out.open_end(kFieldsBytesMax + change.key.size() + change.value.size() +
                                      change.previous.size()));
  writer.u8(static_cast<uint8_t>(tag));
  writer.u8(static_cast<uint8_t>(static_cast<uint8_t>(change.kind) | (skipped > 0 ? kSkips : 0)));
  if (skipped > 0) {
    writer.varint(skipped);
  }
  write_signed(writer, (entry.at - before).micros());
  writer.varint(entry.keyspace.value());
  writer.value(change.key, 0);
  if (change.type == redis::Type::kString) {
    writer.value(change.value, entry.packed.value);
  } else {
    writer.varint(change.count);
  }
  writer.varint(change.version);
  if (change.had_previous) {
    writer.value(change.previous, entry.packed.previous);
  }
  if (has_end) {
    writer.u64(static_cast<uint64_t>(entry.expires.micros()));
  }
  out.close_end(writer.end());
}

ChangeHistory::Entry ChangeHistory::read_one(Reader& reader, Revision last, Stamp before) {
  Entry entry;
  const uint8_t tag = reader.u8();
  const uint8_t kind = reader.u8();
  entry.change.kind = static_cast<Change::Kind>(kind & ~kSkips);
  entry.change.revision = Revision(last.value() + 1 + ((kind & kSkips) != 0 ? reader.varint() : 0));
  entry.change.type = static_cast<redis::Type>(tag >> kTypeShift);
  entry.change.had_previous = (tag & kHadPrevious) != 0;
  entry.change.value_omitted = (tag & kValueOmitted) != 0;
  entry.at = before + Duration::micros(read_signed(reader));
  entry.keyspace = reader.id<KeyspaceId>();
  entry.change.key = reader.bytes();
  entry.packed.value = (tag & kValueIsPacked) != 0 ? reader.varint() : 0;
  if (entry.change.type == redis::Type::kString) {
    entry.change.value = reader.bytes();
  } else {
    entry.change.count = reader.varint();
  }
  entry.change.version = reader.varint();
  if (entry.change.had_previous) {
    entry.packed.previous = (tag & kPreviousIsPacked) != 0 ? reader.varint() : 0;
    entry.change.previous = reader.bytes();
  }
  if ((tag & kEnds) != 0) {
    entry.expires = reader.stamp();
  }
  ASSERT(reader.ok());
  return entry;
}

void ChangeHistory::append(const Entry& entry) {
  ASSERT(entry.change.revision > end_);
  if (entry.change.previous.size() > previous_left_) {
    Entry shorter = entry;
    shorter.change.previous = {};
    shorter.change.had_previous = false;
    shorter.packed.previous = 0;
    append(shorter);
    return;
  }
  if (blocks_.empty() || blocks_.back().bytes.view().size() >= kBlockBytes) {
    blocks_.push_back(
        {stored_, entry.at, AppendBuffer(std::min(kBlockBytes, counted_max_) + 1'024)});
    last_ = entry.at;
  }
  Block& block = blocks_.back();
  const size_t before = block.bytes.view().size();
  const uint64_t skipped = entry.change.revision.value() - stored_.value() - 1;
  write(entry, skipped, last_, block.bytes);
  const size_t size = block.bytes.view().size() - before;
  const size_t counted = std::min(size, countable_left_);
  countable_left_ -= counted;
  previous_left_ -= entry.change.previous.size();
  block.counted += counted;
  counted_ += counted;
  bytes_ += size;
  end_ = stored_ = entry.change.revision;
  last_ = entry.at;
  make_room();
}

void ChangeHistory::make_room() {
  while ((counted_ > counted_max_ || bytes_ > kBytesMax) && !blocks_.empty()) {
    bytes_ -= blocks_.front().bytes.view().size();
    counted_ -= blocks_.front().counted;
    blocks_.pop_front();
    begin_ = blocks_.empty() ? stored_ : blocks_.front().before;
  }
}

ChangeHistory::Savepoint ChangeHistory::mark() const {
  return {end_, stored_, last_, blocks_.empty() ? 0 : blocks_.back().bytes.view().size(),
          blocks_.empty() ? 0 : blocks_.back().counted};
}

// Removes the changes that were appended after `mark`. The marked position is found by its revision
// instead of a block index, because make_room() may have dropped old blocks in the meantime,
// including the marked block itself.
void ChangeHistory::return_to(const Savepoint& mark) {
  while (!blocks_.empty() && stored_ > mark.stored) {
    Block& block = blocks_.back();
    const bool stays = block.before < mark.stored;
    bytes_ -= block.bytes.view().size() - (stays ? mark.bytes : 0);
    counted_ -= block.counted - (stays ? mark.counted : 0);
    if (stays) {
      block.bytes.close_end(block.bytes.view().data() + mark.bytes);
      block.counted = mark.counted;
      break;
    }
    stored_ = block.before;
    blocks_.pop_back();
  }
  if (blocks_.empty()) {
    begin_ = mark.stored;
  }
  end_ = mark.end;
  stored_ = mark.stored;
  last_ = mark.last;
}

void ChangeHistory::reset(Revision revision) {
  blocks_.clear();
  bytes_ = 0;
  counted_ = 0;
  begin_ = revision;
  end_ = stored_ = revision;
}

bool ChangeHistory::visit(Revision after, const std::function<bool(Entry&)>& see) const {
  ASSERT(begin_ <= after);
  auto block = std::upper_bound(blocks_.begin(), blocks_.end(), after,
                                [](Revision it, const Block& at) { return it < at.before; });
  if (block != blocks_.begin()) {
    --block;
  }
  for (; block != blocks_.end(); ++block) {
    Reader reader(block->bytes.view());
    Revision revision = block->before;
    Stamp at = block->begin;
    while (reader.left() > 0) {
      Entry entry = read_one(reader, revision, at);
      at = entry.at;
      revision = entry.change.revision;
      if (revision > after && !see(entry)) {
        return false;
      }
    }
  }
  return true;
}

void ChangeHistory::open(Entry& entry, std::deque<std::string>& unpacked) {
  unpack_into(entry.packed.value, entry.change.value, unpacked);
}

void ChangeHistory::read(const Changes& query, ChangeList& list,
                         std::deque<std::string>& unpacked) const {
  const uint64_t max = bounded(query.limit, limits::kScanItemsMax);
  PageBudget room(query.bytes_max);
  list.through = query.after;
  const bool is_complete = visit(query.after, [&](Entry& entry) {
    if (list.changes.size() == max) {
      return false;
    }
    Change& change = entry.change;
    if (entry.keyspace == query.keyspace && change.kind <= Change::Kind::kExpire &&
        change.key.starts_with(query.prefix)) {
      open(entry, unpacked);
      unpack_into(entry.packed.previous, change.previous, unpacked);
      if (!room.try_reserve(change.key.size() + change.value.size() + change.previous.size())) {
        return false;
      }
      list.changes.push_back(change);
    }
    list.through = change.revision;
    return true;
  });
  if (is_complete) {
    list.through = std::max(list.through, end_);
  }
}

}  // namespace quorate::kv
