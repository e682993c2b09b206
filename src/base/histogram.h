// SPDX-License-Identifier: Apache-2.0
// Histogram: a distribution of durations in a fixed 9 KiB, with a relative error of at most 1/32.
//
// The buckets are log-linear. Each value below 32 has its own bucket. Above that, the range between
// two powers of two is divided into 32 equal buckets, up to 2^40 (18 minutes in nanoseconds).
// Larger values go into the last bucket. Recording a value takes only a shift and an increment, and
// histograms can be merged without losing precision. To avoid floating point, quantiles are given
// in parts per million: 999'000 is p99.9.
//
// Invariants: count() is the sum of the buckets; min() <= quantile(q) <= max() for every q.
#pragma once

#include <algorithm>
#include <array>
#include <bit>
#include <cstddef>
#include <cstdint>

#include "base/time.h"

namespace quorate {

class Histogram {
 public:
  static constexpr int kSubBucketBits = 5;
  static constexpr int kValueBits = 40;
  static constexpr size_t kBuckets = size_t{kValueBits - kSubBucketBits + 1} << kSubBucketBits;

  void record(uint64_t value) { record_many(value, 1); }
  void record(Duration elapsed) {
    record(elapsed.nanos() < 0 ? 0 : static_cast<uint64_t>(elapsed.nanos()));
  }
  void record_many(uint64_t value, uint64_t times) {
    if (times == 0) {
      return;
    }
    buckets_[bucket_of(value)] += times;
    count_ += times;
    sum_ += value * times;
    min_ = std::min(min_, value);
    max_ = std::max(max_, value);
  }
  void merge(const Histogram& other);
  void clear() { *this = Histogram(); }
  // Returns a histogram of the values that were recorded since `earlier`, an older copy of this
  // histogram. Its min() and max() are only bucket boundaries, not exact values.
  [[nodiscard]] Histogram since(const Histogram& earlier) const;
  // Calls visit(smallest value of the bucket, count) for each non-empty bucket, in ascending order.
  // Passing these pairs to record_many(), for example in another process, reproduces the buckets.
  template <class Visit>
  void for_each_bucket(const Visit& visit) const {
    for (size_t bucket = 0; bucket < kBuckets; ++bucket) {
      if (buckets_[bucket] != 0) {
        visit(bucket_begin(bucket), buckets_[bucket]);
      }
    }
  }

  [[nodiscard]] uint64_t count() const { return count_; }
  [[nodiscard]] uint64_t sum() const { return sum_; }
  [[nodiscard]] uint64_t min() const { return count_ == 0 ? 0 : min_; }
  [[nodiscard]] uint64_t max() const { return max_; }
  [[nodiscard]] uint64_t mean() const { return count_ == 0 ? 0 : sum_ / count_; }
  // Returns a quantile, such as the median for 500'000. The result is interpolated within its
  // bucket, and is 0 for an empty histogram. REQUIRES: parts_per_million <= 1'000'000.
  [[nodiscard]] uint64_t quantile(uint32_t parts_per_million) const;
  // The exact number of values below 2^bits. REQUIRES: kSubBucketBits <= bits <= kValueBits.
  [[nodiscard]] uint64_t count_below_power_of_two(int bits) const;

 private:
  static constexpr size_t bucket_of(uint64_t value) {
    if (value >> kValueBits != 0) {
      return kBuckets - 1;
    }
    if (value < (uint64_t{1} << kSubBucketBits)) {
      return static_cast<size_t>(value);
    }
    const int shift = std::bit_width(value) - 1 - kSubBucketBits;
    const auto row = static_cast<size_t>(shift + 1);
    return (row << kSubBucketBits) +
           static_cast<size_t>((value >> shift) & ((1u << kSubBucketBits) - 1));
  }
  // The smallest value of a bucket, and the number of values that it covers.
  static uint64_t bucket_begin(size_t bucket);
  static uint64_t bucket_width(size_t bucket);

  std::array<uint64_t, kBuckets> buckets_{};
  uint64_t count_ = 0;
  uint64_t sum_ = 0;
  uint64_t min_ = UINT64_MAX;
  uint64_t max_ = 0;
};

}  // namespace quorate
