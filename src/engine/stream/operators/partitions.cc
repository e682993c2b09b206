// SPDX-License-Identifier: Apache-2.0
#include "engine/stream/operators/partitions.h"

#include <utility>

namespace quorate::stream {
namespace {

// The node of the map, its bucket, and what the allocator adds to both allocations.
constexpr size_t kBytesPerPartition = 96;

}  // namespace

void Partitions::append(uint64_t hash, std::string_view records, kernel::Time time) {
  if (records.empty() && !map_.contains(hash)) {
    return;
  }
  note(Edit::kAppend, hash, records, time);
  Partition& partition = map_[hash];
  partition.records += records;
  partition.time = time;
  record_bytes_ += records.size();
}

void Partitions::replace(uint64_t hash, std::string records, kernel::Time time) {
  const auto found = map_.try_emplace(hash).first;
  const bool is_same = found->second.records == records;
  note(is_same ? Edit::kAppend : Edit::kReplace, hash, is_same ? std::string_view() : records,
       time);
  record_bytes_ += records.size() - found->second.records.size();
  if (records.empty()) {
    map_.erase(found);
  } else {
    found->second = {std::move(records), time};
  }
}

bool Partitions::remove(uint64_t hash, std::string_view records, kernel::Time time) {
  const auto found = map_.find(hash);
  if (records.empty() || found == map_.end()) {
    return records.empty();
  }
  note(Edit::kRemove, hash, records, time);
  std::unordered_map<std::string_view, size_t> counts;
  each_record(records, [&counts](std::string_view record) { ++counts[record]; });
  std::string rest;
  rest.reserve(found->second.records.size());
  Reader reader(found->second.records);
  while (reader.left() > 0 && !counts.empty()) {
    const std::string_view record = reader.bytes();
    if (const auto count = counts.find(record); count == counts.end()) {
      Writer(rest).bytes(record);
    } else if (--count->second == 0) {
      counts.erase(count);
    }
  }
  rest += reader.rest();
  record_bytes_ -= found->second.records.size() - rest.size();
  if (rest.empty()) {
    map_.erase(found);
  } else {
    found->second = {std::move(rest), time};
  }
  return counts.empty();
}

Partitions::Map Partitions::take() { return std::exchange(*this, {}).map_; }

std::vector<uint64_t> Partitions::idle_since(kernel::Time time, kernel::Time now) {
  std::vector<uint64_t> idle;
  for (auto& [hash, partition] : map_) {
    partition.time = partition.time == kernel::kBeginOfTime ? now : partition.time;
    if (partition.time < time) {
      idle.push_back(hash);
    }
  }
  return idle;
}

std::string_view Partitions::find(uint64_t hash) const {
  const auto found = map_.find(hash);
  return found == map_.end() ? std::string_view() : found->second.records;
}

size_t Partitions::bytes() const {
  return record_bytes_ + map_.size() * kBytesPerPartition + edits_.size();
}

void Partitions::write(Edit edit, uint64_t hash, std::string_view records, kernel::Time time,
                       std::string& out) {
  Writer writer(out);
  writer.u8(static_cast<uint8_t>(edit));
  writer.u64(hash);
  writer.u64(static_cast<uint64_t>(time));
  writer.bytes(records);
}

void Partitions::note(Edit edit, uint64_t hash, std::string_view records, kernel::Time time) {
  if (!is_new_) {
    write(edit, hash, records, time, edits_);
  }
}

kernel::Snapshot Partitions::snapshot(kernel::Scope scope) {
  const bool is_whole = std::exchange(is_new_, false) || scope == kernel::Scope::kAll;
  auto bytes = std::make_shared<std::string>(std::exchange(edits_, {}));
  if (is_whole && scope != kernel::Scope::kNothing) {
    bytes->clear();
    for (const auto& [hash, partition] : map_) {
      write(Edit::kAppend, hash, partition.records, partition.time, *bytes);
    }
  }
  return [is_whole, bytes]() -> Result<std::string> {
    bytes->insert(bytes->begin(), is_whole ? '\1' : '\0');
    return std::move(*bytes);
  };
}

// Removals wait until the end, because each one reads its whole partition.
Status Partitions::import(const kernel::Pieces& pieces) {
  Partitions found;
  std::unordered_map<uint64_t, std::string> removed;
  bool is_right = true;
  for (const std::string_view piece : pieces) {
    Reader reader(piece);
    if (reader.boolean()) {
      found = {};
      removed.clear();
    }
    while (reader.left() > 0) {
      const auto edit = static_cast<Edit>(reader.u8());
      const uint64_t hash = reader.u64();
      const auto time = static_cast<kernel::Time>(reader.u64());
      const std::string_view records = reader.bytes();
      if (edit == Edit::kReplace) {
        removed.erase(hash);
        found.replace(hash, std::string(records), time);
      } else if (edit == Edit::kRemove) {
        removed[hash] += records;
      }
      found.append(hash, edit == Edit::kAppend ? records : std::string_view(), time);
    }
    is_right &= reader.ok();
  }
  for (const auto& [hash, records] : removed) {
    const auto partition = found.map_.find(hash);
    is_right &=
        partition != found.map_.end() && found.remove(hash, records, partition->second.time);
  }
  if (!is_right) {
    return Status(Code::kCorrupted, "the state of a query is damaged");
  }
  if (is_new_ && empty()) {
    *this = std::move(found);
    return Status::success();
  }
  for (const auto& [hash, partition] : found.map_) {
    append(hash, partition.records, partition.time);
  }
  return Status::success();
}

}  // namespace quorate::stream
