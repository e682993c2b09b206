// SPDX-License-Identifier: Apache-2.0
// Measures a region's eviction policy on a trace of Zipf-distributed keys, interleaved with scans
// like those of a report or a backup.
#include "coherence/region.h"

#include <gtest/gtest.h>

#include <cmath>
#include <cstdio>
#include <unordered_map>
#include <vector>

#include "base/prng.h"
#include "testing/seed.h"

namespace quorate::coherence {
namespace {

// Uses a region in the same way as the holder.
class Lines {
 public:
  explicit Lines(const RegionOptions& options) : region_(options) {}

  bool read(uint64_t key) {
    const auto found = lines_.find(key);
    if (found != lines_.end()) {
      region_.on_hit(found->second);
      return true;
    }
    CacheLine& line = lines_[key];
    line.id = LineId(key);
    line.region = &region_;
    region_.on_insert(line);
    while (CacheLine* const victim = region_.next_victim()) {
      region_.on_remove(*victim);
      lines_.erase(victim->id.value());
    }
    return false;
  }
  void set_eviction(EvictionPolicy eviction) {
    region_.set_options({.entries_max = region_.options().entries_max, .eviction = eviction});
  }
  [[nodiscard]] size_t size() const { return lines_.size(); }
  [[nodiscard]] RegionStats stats() const { return region_.stats(); }

 private:
  Region region_;
  std::unordered_map<uint64_t, CacheLine> lines_;
};

class Zipf {
 public:
  Zipf(size_t keys, double exponent) {
    double sum = 0;
    for (size_t rank = 1; rank <= keys; ++rank) {
      sum += 1 / std::pow(static_cast<double>(rank), exponent);
      sums_.push_back(sum);
    }
  }
  uint64_t draw(Prng& prng) const {
    const double point = static_cast<double>(prng.below(1u << 30)) / (1u << 30) * sums_.back();
    return static_cast<uint64_t>(std::lower_bound(sums_.begin(), sums_.end(), point) -
                                 sums_.begin());
  }

 private:
  std::vector<double> sums_;
};

// Returns the hit rate of the Zipf-distributed reads, in per mille.
int hits_of(EvictionPolicy eviction, size_t scan_every) {
  constexpr size_t kKeys = 10'000;
  constexpr int kReads = 400'000;
  Lines lines({.entries_max = 1'000, .eviction = eviction});
  const Zipf zipf(kKeys, 0.99);
  Prng prng(testing::seed(11));
  int hits = 0;
  for (int read = 0; read < kReads; ++read) {
    hits += lines.read(zipf.draw(prng)) ? 1 : 0;
    if (scan_every != 0 && static_cast<size_t>(read) % scan_every == 0) {
      for (uint64_t key = 0; key < 2'000; ++key) {
        (void)lines.read(1'000'000 + static_cast<uint64_t>(read) * 10'000 + key);
      }
    }
  }
  return hits * 1'000 / kReads;
}

TEST(cache_region, s3_fifo_has_a_higher_hit_rate_than_lru) {
  const int lru = hits_of(EvictionPolicy::kLru, 0);
  const int fifo = hits_of(EvictionPolicy::kS3Fifo, 0);
  const int lru_scanned = hits_of(EvictionPolicy::kLru, 10'000);
  const int fifo_scanned = hits_of(EvictionPolicy::kS3Fifo, 10'000);
  std::printf("hits per mille, 1,000 of 10,000 keys: LRU %d, S3-FIFO %d; with scans: %d, %d\n", lru,
              fifo, lru_scanned, fifo_scanned);
  EXPECT_GE(fifo, lru + 30);
  EXPECT_GE(fifo_scanned, lru_scanned + 60);
}

TEST(cache_region, never_exceeds_its_entry_limit) {
  for (const EvictionPolicy eviction : {EvictionPolicy::kLru, EvictionPolicy::kS3Fifo}) {
    for (const size_t entries_max : {0u, 1u, 2u, 9u, 10u, 100u}) {
      Lines lines({.entries_max = entries_max, .eviction = eviction});
      Prng prng(testing::seed(3));
      for (int read = 0; read < 5'000; ++read) {
        (void)lines.read(prng.below(300));
        ASSERT_LE(lines.size(), entries_max);
      }
      EXPECT_EQ(lines.size(), entries_max);
      EXPECT_EQ(lines.stats().entries, entries_max);
    }
  }
}

TEST(cache_region, never_exceeds_its_byte_limit) {
  Lines lines({.bytes_max = 10 * sizeof(CacheLine)});
  for (uint64_t key = 0; key < 100; ++key) {
    (void)lines.read(key);
  }
  EXPECT_EQ(lines.size(), 10u);
}

TEST(cache_region, lru_evicts_the_least_recently_read_entry) {
  Lines lines({.entries_max = 2, .eviction = EvictionPolicy::kLru});
  (void)lines.read(1);
  (void)lines.read(2);
  EXPECT_TRUE(lines.read(1));
  (void)lines.read(3);
  EXPECT_TRUE(lines.read(1));
  EXPECT_FALSE(lines.read(2));
}

TEST(cache_region, every_unread_entry_can_be_evicted_after_a_switch_to_lru) {
  constexpr uint64_t kLines = 100;
  Lines lines({.entries_max = kLines, .eviction = EvictionPolicy::kS3Fifo});
  const auto hits = [&lines](uint64_t begin, uint64_t end) {
    uint64_t count = 0;
    for (uint64_t key = begin; key < end; ++key) {
      count += lines.read(key) ? 1 : 0;
    }
    return count;
  };
  EXPECT_EQ(hits(0, kLines), 0u);
  lines.set_eviction(EvictionPolicy::kLru);
  EXPECT_EQ(hits(0, kLines), kLines);
  EXPECT_EQ(hits(kLines, 2 * kLines), 0u);
  EXPECT_EQ(hits(kLines, 2 * kLines), kLines) << "the region has room for all of them";
  EXPECT_EQ(lines.size(), kLines);
}

}  // namespace
}  // namespace quorate::coherence
