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
  note(EditKind::kAppend, hash, records, time);
  KeyRecords& partition = find_or_add(hash);
  partition.records += records;
  partition.time = time;
  record_bytes_ += records.size();
}

void KeyedRecordStore::replace(uint64_t hash, std::string_view records, kernel::Time time) {
  if (find(hash) == records) {
    // The records are unchanged, so only update the partition's timestamp. The next incremental
    // snapshot then need not contain the records.
    return append(hash, {}, time);
  }
  note(EditKind::kReplace, hash, records, time);
  set(hash, records, time);
}

KeyedRecordStore::KeyRecords& KeyedRecordStore::find_or_add(uint64_t hash) {
  const size_t position = index_.insert(hash, list_.size());
  if (position == list_.size()) {
    return list_.emplace_back(hash, KeyRecords()).second;
  }
  return list_[position].second;
}

void KeyedRecordStore::set(uint64_t hash, std::string_view records, kernel::Time time) {
  KeyRecords& partition = find_or_add(hash);
  record_bytes_ += records.size() - partition.records.size();
  if (records.empty()) {
    // Remove the partition by moving the last one into its place.
    const size_t position = index_.find(hash);
    index_.move(list_.back().first, position);
    index_.erase(hash);
    std::swap(list_[position], list_.back());
    list_.pop_back();
    return;
  }
  partition.records = records;
  partition.time = time;
  if (partition.records.capacity() > 4 * records.size()) {
    shrink_to_fit(partition.records);
  }
}

bool KeyedRecordStore::remove(uint64_t hash, std::string_view records, kernel::Time time) {
  const std::string_view all = find(hash);
  const auto garbage = garbage_.extract(hash);
  if ((records.empty() && !garbage) || all.empty()) {
    return records.empty();
  }
  note(EditKind::kRemove, hash, records, time);
  std::unordered_map<std::string_view, size_t> counts;
  const auto count_record = [&counts](std::string_view record) { ++counts[record]; };
  each_record(records, count_record);
  if (garbage) {
    each_record(garbage.mapped().records, count_record);
  }
  std::string rest;
  rest.reserve(all.size());
  Reader reader(all);
  while (reader.left() > 0 && !counts.empty()) {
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
  note(EditKind::kRemove, hash, records, time);
  Tombstones& garbage = garbage_[hash];
  garbage.records += records;
  HashIndex& counts = garbage.counts;
  const std::hash<std::string_view> hash_of;
  const std::string_view all = find(hash);
  each_record(all.substr(garbage.counted_bytes), [&](std::string_view record) {
    const uint64_t key = hash_of(record);
    counts.move(key, counts.insert(key, 0) + 1);
  });
  garbage.counted_bytes = all.size();
  bool has_all = true;
  each_record(records, [&](std::string_view record) {
    const uint64_t key = hash_of(record);
    const size_t count = counts.insert(key, 0);
    has_all &= count > 0;
    counts.move(key, count > 0 ? count - 1 : 0);
  });
  return has_all;
}

size_t KeyedRecordStore::garbage_bytes(uint64_t hash) const {
  const auto garbage = garbage_.find(hash);
  if (garbage == garbage_.end()) {
    return 0;
  }
  return garbage->second.records.size();
}

KeyedRecordStore::List KeyedRecordStore::drain() { return std::exchange(*this, {}).list_; }

std::vector<uint64_t> KeyedRecordStore::idle_since(kernel::Time time, kernel::Time now) {
  std::vector<uint64_t> idle;
  for (auto& [hash, partition] : list_) {
    if (partition.time == kernel::kBeginOfTime) {
      partition.time = now;
    }
    if (partition.time < time) {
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
  return list_[position].second.records;
}

void KeyedRecordStore::prefetch(const std::vector<uint64_t>& hashes) const {
  for (const uint64_t hash : hashes) {
    index_.prefetch(hash);
  }
  std::vector<const KeyRecords*> found;
  for (const uint64_t hash : hashes) {
    if (const size_t position = index_.find(hash); position != HashIndex::kNone) {
      __builtin_prefetch(found.emplace_back(&list_[position].second));
    }
  }
  for (const KeyRecords* const partition : found) {
    __builtin_prefetch(&partition->records.front());
    __builtin_prefetch(&partition->records.back());
  }
}

size_t KeyedRecordStore::bytes() const {
  size_t bytes = record_bytes_;
  for (const auto& [hash, garbage] : garbage_) {
    bytes += garbage.records.size() + garbage.counts.bytes();
  }
  return bytes + list_.size() * (sizeof(List::value_type) + kBytesPerAllocation) + index_.bytes() +
         edits_.size();
}

void KeyedRecordStore::write(EditKind edit, uint64_t hash, std::string_view records,
                             kernel::Time time, std::string& out) {
  Writer writer(out);
  writer.u8(static_cast<uint8_t>(edit));
  writer.u64(hash);
  writer.u64(static_cast<uint64_t>(time));
  writer.bytes(records);
}

void KeyedRecordStore::note(EditKind edit, uint64_t hash, std::string_view records,
                            kernel::Time time) {
  if (!is_new_) {
    write(edit, hash, records, time, edits_);
  }
}

kernel::SnapshotSerializer KeyedRecordStore::snapshot(kernel::SnapshotScope scope) {
  const bool is_whole = std::exchange(is_new_, false) || scope == kernel::SnapshotScope::kAll;
  auto bytes = std::make_shared<std::string>(std::exchange(edits_, {}));
  if (is_whole && scope != kernel::SnapshotScope::kNothing) {
    bytes->clear();
    bytes->reserve(record_bytes_ + list_.size() * kBytesPerEdit);
    for (const auto& [hash, partition] : list_) {
      write(EditKind::kAppend, hash, partition.records, partition.time, *bytes);
    }
    for (const auto& [hash, garbage] : garbage_) {
      write(EditKind::kRemove, hash, garbage.records, list_[index_.find(hash)].second.time, *bytes);
    }
  }
  return [is_whole, bytes]() -> Result<std::string> {
    bytes->insert(bytes->begin(), is_whole ? '\1' : '\0');
    return std::move(*bytes);
  };
}

// Restores partitions from snapshots. Each snapshot is a list of edits, which are replayed in
// order. Only removals are deferred and applied together, to avoid scanning a partition once per
// removal.
Status KeyedRecordStore::import(const kernel::SnapshotChain& pieces) {
  KeyedRecordStore found;
  std::unordered_map<uint64_t, std::string> removed;
  bool is_right = true;
  for (const std::string_view piece : pieces) {
    Reader reader(piece);
    if (reader.boolean()) {
      found = {};
      removed.clear();
    }
    while (reader.left() > 0) {
      const auto edit = static_cast<EditKind>(reader.u8());
      const uint64_t hash = reader.u64();
      const auto time = static_cast<kernel::Time>(reader.u64());
      const std::string_view records = reader.bytes();
      if (edit == EditKind::kReplace) {
        removed.erase(hash);
        found.replace(hash, records, time);
      } else if (edit == EditKind::kRemove) {
        removed[hash] += records;
      }
      found.append(hash, edit == EditKind::kAppend ? records : std::string_view(), time);
    }
    is_right &= reader.ok();
  }
  for (const auto& [hash, records] : removed) {
    const size_t position = found.index_.find(hash);
    is_right &= position != HashIndex::kNone &&
                found.remove(hash, records, found.list_[position].second.time);
  }
  if (!is_right) {
    return Status(Code::kCorrupted, "the state of a query is damaged");
  }
  if (is_new_ && empty()) {
    *this = std::move(found);
    return Status::success();
  }
  for (const auto& [hash, partition] : found.list_) {
    append(hash, partition.records, partition.time);
  }
  return Status::success();
}

}  // namespace quorate::stream
