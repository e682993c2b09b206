// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/metrics/latency_meter.h"

#include <algorithm>

namespace quorate::stream {
namespace {

constexpr kernel::Time kLatencyPeriod = 30'000'000;
// Checkpoints may be hours apart. At this number of samples, neighbours are merged.
constexpr size_t kLatencySamplesMax = 16'384;

}  // namespace

void LatencyMeter::add(const LatencySample& sample) {
  if (unsealed_.size() == kLatencySamplesMax) {
    for (size_t i = 0; i < unsealed_.size() / 2; ++i) {
      unsealed_[i] = {unsealed_[2 * i].sent_at,
                      unsealed_[2 * i].records + unsealed_[2 * i + 1].records};
    }
    unsealed_.resize(unsealed_.size() / 2);
  }
  unsealed_.push_back(sample);
}

void LatencyMeter::move_samples(std::vector<LatencySample>& source,
                                std::vector<LatencySample>& target) {
  target.append_range(source);
  source.clear();
}

void LatencyMeter::on_written(kernel::Time now) {
  if (committed_.empty()) {
    return;
  }
  const std::lock_guard lock(mutex_);
  if (const kernel::Time age = now - period_begin_; age >= kLatencyPeriod) {
    previous_period_ = age < 2 * kLatencyPeriod ? current_period_ : Histogram();
    current_period_.clear();
    period_begin_ = now;
  }
  for (const auto& [sent_at, records] : committed_) {
    // The clock of the sender may be ahead of ours.
    current_period_.record_many(static_cast<uint64_t>(std::max<kernel::Time>(now - sent_at, 1)),
                                records);
  }
  committed_.clear();
}

LatencyPercentiles LatencyMeter::percentiles() const {
  const std::lock_guard lock(mutex_);
  Histogram merged = previous_period_;
  merged.merge(current_period_);
  const auto quantile = [&merged](uint32_t parts_per_million) {
    return std::chrono::microseconds(merged.quantile(parts_per_million));
  };
  return {quantile(500'000), quantile(950'000), quantile(990'000)};
}

}  // namespace quorate::stream
