// SPDX-License-Identifier: Apache-2.0
// KeyedRecordStore: byte records, grouped by the hash of a key. Keys whose hashes collide share a
// partition, so callers must handle partitions with several keys.
//
// A partition is one string of length-prefixed records in arrival order. A snapshot is a list of
// edits (append, replace, remove). The edits of a full snapshot start from an empty state; those of
// an incremental snapshot start from the previous snapshot. The format is:
//
//   is_full u8, then for each edit: kind u8, hash u64, time u64, length-prefixed records
#pragma once

#include <cstddef>
#include <cstdint>
#include <string>
#include <string_view>
#include <unordered_map>
#include <utility>
#include <vector>

#include "base/codec.h"
#include "programs/stream/kernel/state.h"

namespace quorate::stream {

// HashIndex: maps a hash to a position in a list, by open addressing. A lookup is one memory
// access, which can be prefetched. A node-based map needs three accesses, which would dominate the
// cost of a query that does little work per row, such as a running SUM per key.
class HashIndex {
 public:
  static constexpr size_t kNone = SIZE_MAX;

  // Returns the position of the hash. If the hash is new, it is inserted with `position`.
  size_t insert(uint64_t hash, size_t position) {
    if (2 * (count_ + 1) > slots_.size()) {
      for (const Slot& slot : std::exchange(slots_, std::vector<Slot>(2 * slots_.size()))) {
        if (slot.position != kNone) {
          slots_[slot_of(slot.hash)] = slot;
        }
      }
    }
    Slot& slot = slots_[slot_of(hash)];
    if (slot.position == kNone) {
      slot = {hash, position};
      ++count_;
    }
    return slot.position;
  }

  // REQUIRES: the hash is present.
  void set_position(uint64_t hash, size_t position) { slots_[slot_of(hash)].position = position; }

  // Removes a hash by backward-shift deletion: the following entries move back into the gap, unless
  // that would put one before the slot that its hash selects.
  // REQUIRES: the hash is present.
  void erase(uint64_t hash) {
    size_t gap = slot_of(hash);
    for (size_t next = wrap(gap + 1); slots_[next].position != kNone; next = wrap(next + 1)) {
      if (wrap(next - slots_[next].hash) >= wrap(next - gap)) {
        slots_[std::exchange(gap, next)] = slots_[next];
      }
    }
    slots_[gap] = {};
    --count_;
  }

  [[nodiscard]] size_t find(uint64_t hash) const { return slots_[slot_of(hash)].position; }
  void prefetch(uint64_t hash) const { __builtin_prefetch(&slots_[wrap(hash)]); }
  [[nodiscard]] size_t bytes() const { return slots_.size() * sizeof(Slot); }

 private:
  struct Slot {
    uint64_t hash = 0;
    size_t position = kNone;
  };

  [[nodiscard]] size_t wrap(uint64_t number) const { return number & (slots_.size() - 1); }
  // Returns the slot that holds the hash, or else the free slot where it would be inserted.
  [[nodiscard]] size_t slot_of(uint64_t hash) const {
    size_t slot = wrap(hash);
    while (slots_[slot].position != kNone && slots_[slot].hash != hash) {
      slot = wrap(slot + 1);
    }
    return slot;
  }

  // The size is a power of two, and at most half of the slots are used.
  std::vector<Slot> slots_ = std::vector<Slot>(4);
  size_t count_ = 0;
};

template <class Visit>
void for_each_record(std::string_view records, const Visit& visit) {
  for (Reader reader(records); reader.remaining() > 0;) {
    visit(reader.bytes());
  }
}

// Adds views of the records to the list.
inline void append_record_views(std::string_view records, std::vector<std::string_view>& list) {
  for_each_record(records, [&list](std::string_view record) { list.push_back(record); });
}

class KeyedRecordStore {
 public:
  struct KeyRecords {
    std::string records;                             // never empty
    kernel::Time changed_at = kernel::kBeginOfTime;  // watermark at the last edit
  };
  // The partitions, each with its hash. They stay in insertion order until one is removed.
  using KeyRecordsList = std::vector<std::pair<uint64_t, KeyRecords>>;

  void append(uint64_t hash, std::string_view records, kernel::Time time);
  // Replaces the records of a partition. If `records` is empty, the partition is removed. REQUIRES:
  // no removal by remove_lazily() is pending (tombstone_bytes(hash) is 0).
  void replace(uint64_t hash, std::string_view records, kernel::Time time);
  // Removes `records` from the partition. If a record is stored several times, only its first copy
  // is removed. Returns false if any record is not found.
  [[nodiscard]] bool remove(uint64_t hash, std::string_view records, kernel::Time time);
  // Like remove(), but defers the scan of the partition. Snapshots omit the removed records at
  // once, but find() and all() still return them until the next remove() for this hash.
  [[nodiscard]] bool remove_lazily(uint64_t hash, std::string_view records, kernel::Time time);
  // Removes and returns all partitions.
  [[nodiscard]] KeyRecordsList drain();
  // Returns the hashes of the partitions that have not changed since the watermark reached `time`.
  // A partition that was last changed before the first watermark has no time of change, so this
  // call first sets that time to `now`.
  [[nodiscard]] std::vector<uint64_t> find_idle_keys(kernel::Time time, kernel::Time now);

  [[nodiscard]] kernel::SnapshotSerializer snapshot(kernel::SnapshotScope scope);
  // Replays the snapshots in `chain`, and adds the resulting records to the current ones.
  [[nodiscard]] Status import(const kernel::SnapshotChain& chain);

  // Returns the records of a partition, or "" if there is none. The view is valid until the next
  // edit.
  [[nodiscard]] std::string_view find(uint64_t hash) const;
  // remove_lazily() only marks records as removed, so find() still returns them. Returns the size
  // of such records in the partition.
  [[nodiscard]] size_t tombstone_bytes(uint64_t hash) const;
  // Prefetches these partitions, so that their cache misses overlap.
  void prefetch(const std::vector<uint64_t>& hashes) const;
  [[nodiscard]] const KeyRecordsList& all() const { return partitions_; }
  [[nodiscard]] bool empty() const { return partitions_.empty(); }
  [[nodiscard]] size_t bytes() const;

 private:
  enum class EditKind : uint8_t { kAppend, kReplace, kRemove };
  // Tracks the records of one partition that remove_lazily() has marked as removed but not yet
  // erased.
  struct Tombstones {
    std::string records;
    HashIndex counts;          // maps a record's hash to the number of its remaining copies
    size_t counted_bytes = 0;  // the records after this offset are not yet in `counts`
  };

  static void encode_edit(EditKind edit, uint64_t hash, std::string_view records, kernel::Time time,
                          std::string& out);
  void log_edit(EditKind edit, uint64_t hash, std::string_view records, kernel::Time time);
  KeyRecords& find_or_add(uint64_t hash);
  void set(uint64_t hash, std::string_view records, kernel::Time time);

  KeyRecordsList partitions_;
  HashIndex index_;
  std::unordered_map<uint64_t, Tombstones> tombstones_;
  size_t record_bytes_ = 0;
  bool needs_full_snapshot_ = true;  // the next snapshot is a full one, so edits are not logged
  std::string edit_log_;             // the log of changes since the last snapshot
};

}  // namespace quorate::stream
