// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/metrics/latency_meter.h"

#include <gtest/gtest.h>

namespace quorate::stream {
namespace {

TEST(latency_meter, records_count_once_their_checkpoint_is_written) {
  LatencyMeter meter;
  meter.add({.sent_at = 80, .records = 98});
  meter.add({.sent_at = 70, .records = 2});
  meter.on_barrier();
  meter.add({.sent_at = 0, .records = 1'000});  // after the barrier
  meter.on_written(90);
  EXPECT_EQ(meter.percentiles().p99.count(), 0);
  meter.on_commit();
  meter.on_written(100);
  EXPECT_EQ(meter.percentiles().p95.count(), 20);
  EXPECT_EQ(meter.percentiles().p99.count(), 30);
}

TEST(latency_meter, the_records_of_earlier_minutes_no_longer_count) {
  LatencyMeter meter;
  for (const auto& [sent_at, now] : {std::pair(0, 1'000), std::pair(99'999'990, 100'000'000)}) {
    meter.add({.sent_at = sent_at, .records = 1});
    meter.on_barrier();
    meter.on_commit();
    meter.on_written(now);
  }
  EXPECT_EQ(meter.percentiles().p99.count(), 10);
}

TEST(latency_meter, merged_samples_keep_all_records) {
  LatencyMeter meter;
  for (kernel::Time time = 0; time < 100'000; ++time) {
    meter.add({.sent_at = time, .records = 1});
  }
  const std::vector<LatencySample> samples = meter.take_samples();
  uint64_t records = 0;
  for (const LatencySample& sample : samples) {
    records += sample.records;
  }
  EXPECT_EQ(records, 100'000u);
  EXPECT_LT(samples.size(), 20'000u);
}

}  // namespace
}  // namespace quorate::stream
