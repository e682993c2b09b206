// SPDX-License-Identifier: Apache-2.0
#include "state/hash_index.h"

#include <bit>

#include "base/assert.h"

namespace quorate::state {
namespace {

constexpr uint64_t kLowBitOfEachByte = 0x0101010101010101;
constexpr uint64_t kLow7BitsOfEachByte = 0x7f7f7f7f7f7f7f7f;

// Compares the eight bytes of `word` with `tag`, and returns a mask with the high bit set in each
// matching byte. The well-known shorter bit trick has false positives: with `tag` 1, it could match
// a free slot (tag 0), and the caller would follow that slot's dangling reference.
uint64_t match_tag(uint64_t word, uint8_t tag) {
  const uint64_t differing = word ^ (kLowBitOfEachByte * tag);
  return ~(((differing & kLow7BitsOfEachByte) + kLow7BitsOfEachByte) | differing |
           kLow7BitsOfEachByte);
}

// Packs the high bits of the eight bytes into the lowest eight bits.
uint32_t pack_high_bits(uint64_t high_bits) {
  return static_cast<uint32_t>((high_bits >> 7) * 0x0102040810204080 >> 56);
}

}  // namespace

HashIndex::Bucket& HashIndex::Buckets::allocate(size_t number) {
  if (number / kBucketsPerSegment >= segments_.size()) {
    ASSERT(number / kBucketsPerSegment == segments_.size());
    segments_.emplace_back(new Bucket[kBucketsPerSegment]);
  }
  Bucket& bucket = at(number);
  std::memset(&bucket, 0, sizeof(bucket));
  return bucket;
}

void HashIndex::Buckets::shrink(size_t count) {
  while (segments_.size() * kBucketsPerSegment >= count + 2 * kBucketsPerSegment) {
    segments_.pop_back();
  }
}

// Returns the bucket number for a hash, which is given by the hash's low bits. The table grows one
// bucket at a time, so that bucket may not exist yet. In that case one bit fewer is used, which
// selects the bucket that has yet to be split.
size_t HashIndex::bucket_number_of(uint64_t hash) const {
  const size_t mask = std::bit_ceil(bucket_count_) - 1;
  const size_t number = hash & mask;
  if (number < bucket_count_) {
    return number;
  }
  return number & (mask >> 1);
}

// Returns a bit mask of the slots with this tag, which is the top byte of an entry's hash. Tag 0 is
// reserved for free slots.
uint32_t HashIndex::slots_with_tag(const Bucket& bucket, uint8_t tag) {
  constexpr size_t kLowSlots = 8;
  uint64_t low = 0;
  uint32_t high = 0;
  std::memcpy(&low, bucket.tags, sizeof(low));
  std::memcpy(&high, bucket.tags + kLowSlots, sizeof(high));
  const uint32_t all = pack_high_bits(match_tag(low, tag)) | pack_high_bits(match_tag(high, tag))
                                                                 << kLowSlots;
  return all & ((1u << kSlots) - 1);
}

Ref HashIndex::find(uint64_t hash, std::string_view key) const {
  if (size_ == 0) {
    return Slab::kNone;
  }
  const uint8_t tag = tag_of(hash);
  for (const Bucket* bucket = &buckets_.at(bucket_number_of(hash));;) {
    for (uint32_t found = slots_with_tag(*bucket, tag); found != 0; found &= found - 1) {
      const Ref ref = bucket->refs[std::countr_zero(found)];
      if (entries_.key(ref) == key) {
        return ref;
      }
    }
    if (bucket->overflow == 0) {
      return Slab::kNone;
    }
    bucket = &overflow_.at(bucket->overflow - 1);
  }
}

void HashIndex::prefetch_entry(uint64_t hash) const {
  if (bucket_count_ == 0) {
    return;
  }
  const Bucket& bucket = buckets_.at(bucket_number_of(hash));
  for (uint32_t found = slots_with_tag(bucket, tag_of(hash)); found != 0; found &= found - 1) {
    entries_.prefetch(bucket.refs[std::countr_zero(found)]);
  }
  if (bucket.overflow != 0) {
    prefetch_address(&overflow_.at(bucket.overflow - 1));
  }
}

size_t HashIndex::used_slots(const Bucket& bucket) {
  return static_cast<size_t>(std::countr_zero(slots_with_tag(bucket, 0) | 1u << kSlots));
}

void HashIndex::insert(uint64_t hash, Ref ref) {
  if (size_ >= bucket_count_ * kMaxLoadFactor) {
    grow();
  }
  append(bucket_number_of(hash), tag_of(hash), ref);
  ++size_;
}

// Keeps the invariant that all buckets of a chain except the last are full.
void HashIndex::append(size_t number, uint8_t tag, Ref ref) {
  Bucket* bucket = &buckets_.at(number);
  while (bucket->overflow != 0) {
    bucket = &overflow_.at(bucket->overflow - 1);
  }
  size_t at = used_slots(*bucket);
  if (at == kSlots) {
    const uint32_t next = allocate_overflow();
    bucket->overflow = next + 1;
    bucket = &overflow_.at(next);
    at = 0;
  }
  bucket->refs[at] = ref;
  bucket->tags[at] = tag;
}

uint32_t HashIndex::allocate_overflow() {
  uint32_t number = static_cast<uint32_t>(overflow_count_);
  if (overflow_free_.empty()) {
    ++overflow_count_;
  } else {
    number = overflow_free_.back();
    overflow_free_.pop_back();
  }
  overflow_.allocate(number);
  return number;
}

HashIndex::Slot HashIndex::slot_of_ref(uint64_t hash, Ref ref) {
  Bucket* bucket = size_ == 0 ? nullptr : &buckets_.at(bucket_number_of(hash));
  while (bucket != nullptr) {
    const size_t count = used_slots(*bucket);
    for (size_t at = 0; at < count; ++at) {
      if (bucket->refs[at] == ref) {
        return {bucket, at};
      }
    }
    bucket = bucket->overflow == 0 ? nullptr : &overflow_.at(bucket->overflow - 1);
  }
  ASSERT(false, "the entry is not in the hash index");
  return {};
}

void HashIndex::erase(uint64_t hash, Ref ref) {
  const Slot hole = slot_of_ref(hash, ref);
  // Fill the hole with the last entry of the chain, so that the used slots stay contiguous.
  Bucket* last = hole.bucket;
  Bucket* before_last = nullptr;
  if (last != &buckets_.at(bucket_number_of(hash)) || last->overflow != 0) {
    last = &buckets_.at(bucket_number_of(hash));
    while (last->overflow != 0) {
      before_last = last;
      last = &overflow_.at(last->overflow - 1);
    }
  }
  const size_t tail = used_slots(*last) - 1;
  hole.bucket->refs[hole.at] = last->refs[tail];
  hole.bucket->tags[hole.at] = last->tags[tail];
  last->tags[tail] = 0;
  if (tail == 0 && before_last != nullptr) {
    overflow_free_.push_back(before_last->overflow - 1);
    before_last->overflow = 0;
  }
  --size_;
  if (bucket_count_ > 1 && size_ * 3 < bucket_count_ * kMaxLoadFactor) {
    shrink();
  }
}

void HashIndex::replace(uint64_t hash, Ref from, Ref to) {
  const Slot slot = slot_of_ref(hash, from);
  slot.bucket->refs[slot.at] = to;
}

// Moves all references of the chain to `refs`, and leaves the chain empty.
void HashIndex::drain(size_t number, std::vector<Ref>& refs) {
  Bucket* bucket = &buckets_.at(number);
  while (true) {
    const size_t count = used_slots(*bucket);
    for (size_t at = 0; at < count; ++at) {
      entries_.prefetch(bucket->refs[at]);
      refs.push_back(bucket->refs[at]);
    }
    std::memset(bucket->tags, 0, sizeof(bucket->tags));
    if (bucket->overflow == 0) {
      return;
    }
    const uint32_t next = bucket->overflow - 1;
    bucket->overflow = 0;
    overflow_free_.push_back(next);
    bucket = &overflow_.at(next);
  }
}

void HashIndex::reinsert(const std::vector<Ref>& refs) {
  for (const Ref ref : refs) {
    const uint64_t full_hash = hash(entries_.key(ref));
    append(bucket_number_of(full_hash), tag_of(full_hash), ref);
  }
}

void HashIndex::grow() {
  const size_t new_bucket = bucket_count_;
  buckets_.allocate(new_bucket);
  if (new_bucket == 0) {
    bucket_count_ = 1;
    return;
  }
  scratch_refs_.clear();
  // Split the bucket whose number differs from the new one only in the highest bit.
  drain(new_bucket ^ std::bit_floor(new_bucket), scratch_refs_);
  ++bucket_count_;
  reinsert(scratch_refs_);
}

void HashIndex::shrink() {
  scratch_refs_.clear();
  drain(bucket_count_ - 1, scratch_refs_);
  --bucket_count_;
  reinsert(scratch_refs_);
  buckets_.shrink(bucket_count_);
}

void HashIndex::clear() {
  buckets_ = {};
  overflow_ = {};
  overflow_free_.clear();
  bucket_count_ = 0;
  overflow_count_ = 0;
  size_ = 0;
}

// Estimates the memory use, assuming one overflow bucket per six buckets. The real number of
// overflow buckets depends on the random hash seed. Using it would make simulations unrepeatable,
// because memory use decides when snapshots are taken.
size_t HashIndex::memory_bytes() const {
  return buckets_.memory_bytes() + bucket_count_ / 6 * sizeof(Bucket);
}

void HashIndex::check_invariants() const {
  size_t found = 0;
  for (size_t number = 0; number < bucket_count_; ++number) {
    const Bucket* bucket = &buckets_.at(number);
    while (bucket != nullptr) {
      const size_t count = used_slots(*bucket);
      ASSERT(count == kSlots || bucket->overflow == 0,
             "only a full bucket may have an overflow bucket");
      for (size_t at = 0; at < count; ++at) {
        const uint64_t full_hash = hash(entries_.key(bucket->refs[at]));
        ASSERT(bucket_number_of(full_hash) == number && tag_of(full_hash) == bucket->tags[at]);
      }
      found += count;
      bucket = bucket->overflow == 0 ? nullptr : &overflow_.at(bucket->overflow - 1);
    }
  }
  ASSERT(found == size_);
}

}  // namespace quorate::state
