// SPDX-License-Identifier: Apache-2.0
// Snapshot, digest and invariants of the key-value machine.
//
//   image = version u8 (3), revision u64, image of the table (table.h)
#include <utility>

#include "base/assert.h"
#include "base/mutant.h"
#include "base/prng.h"
#include "service/kv/redis_part.h"
#include "service/kv/state.h"

namespace quorate::service::kv {
namespace {

constexpr uint8_t kImageVersion = 3;
constexpr size_t kImageHeaderBytes = sizeof(uint8_t) + sizeof(uint64_t);

}  // namespace

std::unique_ptr<SnapshotSource> State::freeze() {
  std::string header;
  Writer writer(header);
  writer.u8(kImageVersion);
  writer.u64(revision_.value());
  return table_.freeze(std::move(header));
}

void State::restore_begin() {
  table_.restore_begin(kImageHeaderBytes);
  due_.clear();
  spaces_.clear();
  redis_->clear();
  tending_.clear();
  has_quota_ = false;
  has_indexes_ = false;
  revision_ = {};
  history_.reset(revision_);
  entry_ = {};
  work_ = 0;
}

bool State::on_header(std::string_view header) {
  Reader reader(header);
  const uint8_t version = reader.u8();
  revision_ = Revision(reader.u64());
  return version == kImageVersion;
}

Status State::restore_end() {
  RETURN_IF_ERROR(table_.restore_end());
  history_.reset(revision_);
  find_quotas();
  find_indexes();
  return Status::success();
}

bool State::on_restored(std::string_view key, std::string_view record) {
  return derive(key, record, 1);
}

// The records of keyspaces and the definitions of indexes are never taken away.
bool State::derive(std::string_view key, std::string_view record, int64_t sign) {
  TableKeyParts parts;
  if (!parse_key(key, parts)) {
    return false;
  }
  const auto derive_end = [&](Stamp end) {
    sign > 0 ? set_due(key, Stamp::never(), end) : set_due(key, end, Stamp::never());
  };
  if (parts.kind >= RecordKind::kRow) {
    return redis_->derive(key, record, sign);
  }
  if (parts.kind == RecordKind::kBucket) {
    Bucket bucket;
    if (!parse_bucket(record, bucket)) {
      return false;
    }
    derive_end(bucket.end);
    return true;
  }
  if (is_mark(parts)) {
    FenceMark mark;
    if (!parse_mark(record, mark)) {
      return false;
    }
    derive_end(MUTANT(fences_forgotten_in_snapshot) ? Stamp() : mark.end);
    return true;
  }
  if (parts.kind == RecordKind::kSpace) {
    Space& space = spaces_[parts.keyspace];
    space.has_record = true;
    if (!parse_space(record, space.record)) {
      return false;
    }
    if (space.record.fate == SpaceRecord::Fate::kIsRemoved) {
      tending_.insert(parts.keyspace);
    }
    return parts.name == kSpaceName;
  }
  if (parts.kind == RecordKind::kIndex) {
    return derive_index(parts, record, sign);
  }
  KeyRecord found;
  if (parts.name.size() > limits::kKeyBytesMax || !parse_key_record(record, found)) {
    return false;
  }
  if (!(MUTANT(undo_forgets_expiry) && sign < 0)) {
    derive_end(found.item.expires);
  }
  count(parts.keyspace,
        {sign, sign * static_cast<int64_t>(parts.name.size() + found.item.value_bytes),
         sign * found.saved(), sign * has_end(found.item.expires)});
  return true;
}

uint64_t State::digest() const {
  return revision_.none() ? table_.digest() : table_.digest() + mix64(revision_.value());
}

Stamp State::end_of(std::string_view table_key, std::string_view record) {
  const TableKeyParts parts = parts_of(table_key);
  switch (parts.kind) {
    case RecordKind::kKey: return key_record_of(record).item.expires;
    case RecordKind::kBucket: return bucket_of(record).end;
    case RecordKind::kSpace: return is_mark(parts) ? mark_of(record).end : Stamp::never();
    case RecordKind::kIndex:
    case RecordKind::kRow:
    case RecordKind::kChore: break;
  }
  return Stamp::never();
}

void State::check_invariants() const {
  table_.check_invariants();
  due_.check_invariants();
  std::map<KeyspaceId, Space> spaces;
  size_t ending = 0;
  for (Table::Cursor at = table_.first(); at.valid(); at.next()) {
    const TableKeyParts parts = parts_of(at.key());
    const Stamp end = end_of(at.key(), at.record());
    if (end != Stamp::never()) {
      ASSERT(due_.contains(end, at.key()));
      ++ending;
    }
    if (parts.kind == RecordKind::kKey) {
      const KeyRecord record = key_record_of(at.record());
      std::string unpacked;
      const Item item = opened(record, unpacked);
      ASSERT(item.created <= item.modified && item.modified <= revision_);
      ASSERT(item.is_collection() || item.value.size() == item.value_bytes);
      Space& space = spaces[parts.keyspace];
      space.keys += 1;
      space.bytes += parts.name.size() + item.value_bytes;
      space.saved += static_cast<uint64_t>(record.saved());
      space.expiring += end == Stamp::never() ? 0 : 1;
    } else if (parts.kind == RecordKind::kSpace && !is_mark(parts)) {
      spaces[parts.keyspace].has_record = true;
    } else if (parts.kind == RecordKind::kIndex) {
      (void)spaces[parts.keyspace];
    }
  }
  ASSERT(ending == due_.size());
  ASSERT(spaces.size() == spaces_.size());
  for (const auto& [keyspace, expected] : spaces) {
    const Space& kept = spaces_.at(keyspace);
    ASSERT(kept.keys == expected.keys && kept.bytes == expected.bytes);
    ASSERT(kept.saved == expected.saved && kept.expiring == expected.expiring);
    ASSERT(kept.has_record == expected.has_record);
    ASSERT(kept.record.fate != SpaceRecord::Fate::kRemoved || kept.keys == 0);
    ASSERT((kept.record.fate == SpaceRecord::Fate::kIsRemoved || has_work(kept)) ==
           tending_.contains(keyspace));
    if (kept.record.fate == SpaceRecord::Fate::kLives) {
      check_indexes(keyspace, kept);
    }
  }
  ASSERT(history_.end() == revision_);
  redis_->check_invariants();
}

size_t State::memory_bytes() const {
  return table_.memory_bytes() + due_.memory_bytes() + history_.memory_bytes() +
         redis_->memory_bytes() + scratch_.capacity() + packed_.capacity() + kept_bytes_;
}

}  // namespace quorate::service::kv
