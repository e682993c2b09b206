// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/operators/keyed_record_store.h"

#include <unordered_map>

#include "base/shrink.h"

namespace quorate::stream {
namespace {

// The approximate overhead of the allocator for each string.
constexpr size_t kBytesPerAllocation = 24;
// A snapshot is a list of edits (append, replace, remove). This is about the size of an edit's
// header.
constexpr size_t kBytesPerEdit = 20;

}  // namespace

void KeyedRecordStore::append(uint64_t hash, std::string_view records, kernel::Time time) {
  if (records.empty() && index_.find(hash) == HashIndex::kNone) {
    return;
  }
  log_edit(EditKind::kAppend, hash, records, time);
  KeyRecords& partition = find_or_add(hash);
  partition.records += records;
  partition.changed_at = time;
  record_bytes_ += records.size();
}

void KeyedRecordStore::replace(uint64_t hash, std::string_view records, kernel::Time time) {
  if (find(hash) == records) {
    // The records are unchanged, so only update the partition's timestamp. The next incremental
    // snapshot then need not contain the records.
    return append(hash, {}, time);
  }
  log_edit(EditKind::kReplace, hash, records, time);
  set(hash, records, time);
}

KeyedRecordStore::KeyRecords& KeyedRecordStore::find_or_add(uint64_t hash) {
  const size_t position = index_.insert(hash, partitions_.size());
  if (position == partitions_.size()) {
    return partitions_.emplace_back(hash, KeyRecords()).second;
  }
  return partitions_[position].second;
}

void KeyedRecordStore::set(uint64_t hash, std::string_view records, kernel::Time time) {
  KeyRecords& partition = find_or_add(hash);
  record_bytes_ += records.size() - partition.records.size();
  if (records.empty()) {
    // Remove the partition by moving the last one into its place.
    const size_t position = index_.find(hash);
    index_.set_position(partitions_.back().first, position);
    index_.erase(hash);
    std::swap(partitions_[position], partitions_.back());
    partitions_.pop_back();
    return;
  }
  partition.records = records;
  partition.changed_at = time;
  if (partition.records.capacity() > 4 * records.size()) {
    shrink_to_fit(partition.records);
  }
}

bool KeyedRecordStore::remove(uint64_t hash, std::string_view records, kernel::Time time) {
  const std::string_view all_records = find(hash);
  const auto tombstones = tombstones_.extract(hash);
  if ((records.empty() && !tombstones) || all_records.empty()) {
    return records.empty();
  }
  log_edit(EditKind::kRemove, hash, records, time);
  std::unordered_map<std::string_view, size_t> counts;
  const auto count_record = [&counts](std::string_view record) { ++counts[record]; };
  for_each_record(records, count_record);
  if (tombstones) {
    for_each_record(tombstones.mapped().records, count_record);
  }
  std::string rest;
  rest.reserve(all_records.size());
  Reader reader(all_records);
  while (reader.remaining() > 0 && !counts.empty()) {
    const std::string_view record = reader.bytes();
    if (const auto count = counts.find(record); count == counts.end()) {
      Writer(rest).bytes(record);
    } else if (--count->second == 0) {
      counts.erase(count);
    }
  }
  set(hash, rest.append(reader.rest()), time);
  return counts.empty();
}

bool KeyedRecordStore::remove_lazily(uint64_t hash, std::string_view records, kernel::Time time) {
  if (records.empty()) {
    return true;
  }
  log_edit(EditKind::kRemove, hash, records, time);
  Tombstones& tombstones = tombstones_[hash];
  tombstones.records += records;
  HashIndex& counts = tombstones.counts;
  const std::hash<std::string_view> hash_of;
  const std::string_view all_records = find(hash);
  for_each_record(all_records.substr(tombstones.counted_bytes), [&](std::string_view record) {
    const uint64_t key = hash_of(record);
    counts.set_position(key, counts.insert(key, 0) + 1);
  });
  tombstones.counted_bytes = all_records.size();
  bool has_all = true;
  for_each_record(records, [&](std::string_view record) {
    const uint64_t key = hash_of(record);
    const size_t count = counts.insert(key, 0);
    has_all &= count > 0;
    counts.set_position(key, count > 0 ? count - 1 : 0);
  });
  return has_all;
}

size_t KeyedRecordStore::tombstone_bytes(uint64_t hash) const {
  const auto tombstones = tombstones_.find(hash);
  if (tombstones == tombstones_.end()) {
    return 0;
  }
  return tombstones->second.records.size();
}

KeyedRecordStore::KeyRecordsList KeyedRecordStore::drain() {
  return std::exchange(*this, {}).partitions_;
}

std::vector<uint64_t> KeyedRecordStore::find_idle_keys(kernel::Time time, kernel::Time now) {
  std::vector<uint64_t> idle;
  for (auto& [hash, partition] : partitions_) {
    if (partition.changed_at == kernel::kBeginOfTime) {
      partition.changed_at = now;
    }
    if (partition.changed_at < time) {
      idle.push_back(hash);
    }
  }
  return idle;
}

std::string_view KeyedRecordStore::find(uint64_t hash) const {
  const size_t position = index_.find(hash);
  if (position == HashIndex::kNone) {
    return {};
  }
  return partitions_[position].second.records;
}

void KeyedRecordStore::prefetch(const std::vector<uint64_t>& hashes) const {
  for (const uint64_t hash : hashes) {
    index_.prefetch(hash);
  }
  std::vector<const KeyRecords*> found;
  for (const uint64_t hash : hashes) {
    if (const size_t position = index_.find(hash); position != HashIndex::kNone) {
      __builtin_prefetch(found.emplace_back(&partitions_[position].second));
    }
  }
  for (const KeyRecords* const partition : found) {
    __builtin_prefetch(&partition->records.front());
    __builtin_prefetch(&partition->records.back());
  }
}

size_t KeyedRecordStore::bytes() const {
  size_t bytes = record_bytes_;
  for (const auto& [hash, tombstones] : tombstones_) {
    bytes += tombstones.records.size() + tombstones.counts.bytes();
  }
  return bytes + partitions_.size() * (sizeof(KeyRecordsList::value_type) + kBytesPerAllocation) +
         index_.bytes() + edit_log_.size();
}

void KeyedRecordStore::encode_edit(EditKind edit, uint64_t hash, std::string_view records,
                                   kernel::Time time, std::string& out) {
  Writer writer(out);
  writer.u8(static_cast<uint8_t>(edit));
  writer.u64(hash);
  writer.u64(static_cast<uint64_t>(time));
  writer.bytes(records);
}

void KeyedRecordStore::log_edit(EditKind edit, uint64_t hash, std::string_view records,
                                kernel::Time time) {
  if (!needs_full_snapshot_) {
    encode_edit(edit, hash, records, time, edit_log_);
  }
}

kernel::SnapshotSerializer KeyedRecordStore::snapshot(kernel::SnapshotScope scope) {
  const bool is_full =
      std::exchange(needs_full_snapshot_, false) || scope == kernel::SnapshotScope::kAll;
  auto bytes = std::make_shared<std::string>(std::exchange(edit_log_, {}));
  if (is_full && scope != kernel::SnapshotScope::kNothing) {
    bytes->clear();
    bytes->reserve(record_bytes_ + partitions_.size() * kBytesPerEdit);
    for (const auto& [hash, partition] : partitions_) {
      encode_edit(EditKind::kAppend, hash, partition.records, partition.changed_at, *bytes);
    }
    for (const auto& [hash, tombstones] : tombstones_) {
      encode_edit(EditKind::kRemove, hash, tombstones.records,
                  partitions_[index_.find(hash)].second.changed_at, *bytes);
    }
  }
  return [is_full, bytes]() -> Result<std::string> {
    bytes->insert(bytes->begin(), is_full ? '\1' : '\0');
    return std::move(*bytes);
  };
}

// Restores partitions from snapshots. Each snapshot is a list of edits, which are replayed in
// order. Only removals are deferred and applied together, to avoid scanning a partition once per
// removal.
Status KeyedRecordStore::import(const kernel::SnapshotChain& chain) {
  KeyedRecordStore imported;
  std::unordered_map<uint64_t, std::string> removed;
  bool is_valid = true;
  for (const std::string_view snapshot_bytes : chain) {
    Reader reader(snapshot_bytes);
    if (reader.boolean()) {
      imported = {};
      removed.clear();
    }
    while (reader.remaining() > 0) {
      const auto edit = static_cast<EditKind>(reader.u8());
      const uint64_t hash = reader.u64();
      const auto time = static_cast<kernel::Time>(reader.u64());
      const std::string_view records = reader.bytes();
      if (edit == EditKind::kReplace) {
        removed.erase(hash);
        imported.replace(hash, records, time);
      } else if (edit == EditKind::kRemove) {
        removed[hash] += records;
      }
      imported.append(hash, edit == EditKind::kAppend ? records : std::string_view(), time);
    }
    is_valid &= reader.ok();
  }
  for (const auto& [hash, records] : removed) {
    const size_t position = imported.index_.find(hash);
    is_valid &= position != HashIndex::kNone &&
                imported.remove(hash, records, imported.partitions_[position].second.changed_at);
  }
  if (!is_valid) {
    return Status(Code::kCorrupted, "the state of a query is damaged");
  }
  if (needs_full_snapshot_ && empty()) {
    *this = std::move(imported);
    return Status::success();
  }
  for (const auto& [hash, partition] : imported.partitions_) {
    append(hash, partition.records, partition.changed_at);
  }
  return Status::success();
}

}  // namespace quorate::stream
