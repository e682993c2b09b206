// SPDX-License-Identifier: Apache-2.0
#include "base/histogram.h"

#include <algorithm>

#include "base/assert.h"

namespace quorate {

void Histogram::merge(const Histogram& other) {
  for (size_t bucket = bucket_of(other.min()); bucket <= bucket_of(other.max_); ++bucket) {
    buckets_[bucket] += other.buckets_[bucket];
  }
  count_ += other.count_;
  sum_ += other.sum_;
  min_ = std::min(min_, other.min_);
  max_ = std::max(max_, other.max_);
}

Histogram Histogram::since(const Histogram& earlier) const {
  Histogram delta;
  for (size_t bucket = 0; bucket < kBuckets; ++bucket) {
    const uint64_t times = buckets_[bucket] - earlier.buckets_[bucket];
    if (times != 0) {
      delta.min_ = std::min(delta.min_, bucket_begin(bucket));
      delta.max_ = bucket_begin(bucket) + bucket_width(bucket) - 1;
    }
    delta.buckets_[bucket] = times;
  }
  delta.count_ = count_ - earlier.count_;
  delta.sum_ = sum_ - earlier.sum_;
  return delta;
}

uint64_t Histogram::bucket_begin(size_t bucket) {
  const size_t row = bucket >> kSubBucketBits;
  const uint64_t column = bucket & ((1u << kSubBucketBits) - 1);
  if (row == 0) {
    return column;
  }
  return ((uint64_t{1} << kSubBucketBits) + column) << (row - 1);
}

uint64_t Histogram::bucket_width(size_t bucket) {
  const size_t row = bucket >> kSubBucketBits;
  if (row == 0) {
    return 1;
  }
  return uint64_t{1} << (row - 1);
}

uint64_t Histogram::quantile(uint32_t parts_per_million) const {
  ASSERT(parts_per_million <= 1'000'000);
  if (count_ == 0) {
    return 0;
  }
  // The rank is rounded up: the median of one value is that value, and p100 is the largest.
  const auto scaled = static_cast<unsigned __int128>(count_) * parts_per_million;
  const auto rank = std::max<uint64_t>(1, static_cast<uint64_t>((scaled + 999'999) / 1'000'000));
  uint64_t seen = 0;
  for (size_t bucket = 0; bucket < kBuckets; ++bucket) {
    const uint64_t bucket_count = buckets_[bucket];
    if (seen + bucket_count < rank) {
      seen += bucket_count;
      continue;
    }
    const auto scaled_offset =
        static_cast<unsigned __int128>(bucket_width(bucket) - 1) * (rank - seen);
    const uint64_t value =
        bucket_begin(bucket) + static_cast<uint64_t>(scaled_offset / bucket_count);
    return std::clamp(value, min_, max_);
  }
  ASSERT(false, "the bucket counts must add up to the total count");
  return max_;
}

uint64_t Histogram::count_below_power_of_two(int bits) const {
  ASSERT(bits >= kSubBucketBits && bits <= kValueBits);
  const size_t end = static_cast<size_t>(bits - kSubBucketBits + 1) << kSubBucketBits;
  uint64_t count = 0;
  for (size_t bucket = 0; bucket < end; ++bucket) {
    count += buckets_[bucket];
  }
  return count;
}

}  // namespace quorate
