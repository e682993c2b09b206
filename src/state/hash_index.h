// SPDX-License-Identifier: Apache-2.0
// HashIndex: maps the hash of a key to its entry, using linear hashing.
//
// A table that doubles would stall the loop while it rehashes everything. Linear hashing grows by
// splitting one bucket at a time, and an insert causes at most one split. Shrinking merges buckets
// in the same way.
//
// A bucket is one cache line: twelve references, a one-byte tag of each hash that rules out most
// mismatches without reading the key, and the number of an overflow bucket. Buckets are allocated
// in segments that never move.
//
// Full hashes are not stored. A split recomputes them, after prefetching the bucket's entries.
#pragma once

#include <array>
#include <cstdint>
#include <cstring>
#include <memory>
#include <string_view>
#include <vector>

#include "base/hash.h"
#include "state/slab.h"

namespace quorate::state {

class HashIndex {
 public:
  // `entries` must outlive the index.
  explicit HashIndex(const SlabEntries& entries) : entries_(entries) {}

  [[nodiscard]] uint64_t hash(std::string_view key) const { return hash_(key); }
  [[nodiscard]] Ref find(uint64_t hash, std::string_view key) const;
  // Prefetches the bucket for an upcoming lookup.
  void prefetch(uint64_t hash) const {
    if (bucket_count_ != 0) {
      prefetch_address(&buckets_.at(bucket_number_of(hash)));
    }
  }

  void prefetch_root() const { buckets_.prefetch(); }
  // Prefetches the entries that may match `hash`. This reads the hash's bucket, so call prefetch()
  // a little earlier to bring the bucket into the CPU cache.
  void prefetch_entry(uint64_t hash) const;

  // REQUIRES: the key is not in the index.
  void insert(uint64_t hash, Ref ref);
  // REQUIRES: `ref` is in the index.
  void erase(uint64_t hash, Ref ref);
  void replace(uint64_t hash, Ref from, Ref to);
  void clear();

  [[nodiscard]] size_t size() const { return size_; }
  [[nodiscard]] size_t memory_bytes() const;
  void check_invariants() const;

 private:
  static constexpr size_t kSlots = 12;
  // The average number of entries per bucket above which the table grows. A higher value saves
  // memory; a lower one needs fewer overflow buckets.
  static constexpr size_t kMaxLoadFactor = 8;

  struct alignas(64) Bucket {
    uint32_t refs[kSlots];
    uint8_t tags[kSlots];  // 0: the slot is free; used slots come first
    uint32_t overflow;     // 1 + the index of the next bucket in overflow_; 0: none
  };
  static_assert(sizeof(Bucket) == 64);

  // An array of buckets that grows without moving.
  class Buckets {
   public:
    Bucket& at(size_t number) {
      return segments_[number / kBucketsPerSegment][number % kBucketsPerSegment];
    }
    const Bucket& at(size_t number) const {
      return segments_[number / kBucketsPerSegment][number % kBucketsPerSegment];
    }
    void prefetch() const { prefetch_address(segments_.data()); }
    // Allocates the bucket if necessary, and clears it.
    Bucket& allocate(size_t number);
    // Frees the memory segments that the first `count` buckets do not need, but keeps one spare.
    void shrink(size_t count);
    [[nodiscard]] size_t memory_bytes() const { return segments_.size() * kBucketsPerSegment * 64; }

   private:
    static constexpr size_t kBucketsPerSegment = 512;
    std::vector<std::unique_ptr<Bucket[]>> segments_;
  };

  struct Slot {
    Bucket* bucket;
    size_t at;
  };

  [[nodiscard]] static uint8_t tag_of(uint64_t hash) {
    const auto tag = static_cast<uint8_t>(hash >> 56);
    return tag == 0 ? 1 : tag;
  }
  [[nodiscard]] size_t bucket_number_of(uint64_t hash) const;
  [[nodiscard]] static uint32_t slots_with_tag(const Bucket& bucket, uint8_t tag);
  [[nodiscard]] static size_t used_slots(const Bucket& bucket);
  [[nodiscard]] Slot slot_of_ref(uint64_t hash, Ref ref);
  void append(size_t number, uint8_t tag, Ref ref);
  void drain(size_t number, std::vector<Ref>& refs);
  void reinsert(const std::vector<Ref>& refs);
  void grow();
  void shrink();
  uint32_t allocate_overflow();

  const SlabEntries& entries_;
  const KeyedHash hash_;
  Buckets buckets_;
  Buckets overflow_;
  std::vector<uint32_t> overflow_free_;
  std::vector<Ref> scratch_refs_;  // scratch buffer for splits and merges
  size_t bucket_count_ = 0;
  size_t overflow_count_ = 0;
  size_t size_ = 0;
};

}  // namespace quorate::state
