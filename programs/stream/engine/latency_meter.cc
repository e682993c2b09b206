// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/engine/latency_meter.h"

#include <algorithm>

namespace quorate::stream {
namespace {

constexpr kernel::Time kLatencyPeriod = 30'000'000;
// Checkpoints may be hours apart. At this number of samples, neighbours are merged.
constexpr size_t kLatencySamplesMax = 16'384;

}  // namespace

void LatencyMeter::add(const LatencySample& sample) {
  if (read_.size() == kLatencySamplesMax) {
    for (size_t i = 0; i < read_.size() / 2; ++i) {
      read_[i] = {read_[2 * i].sent_at, read_[2 * i].records + read_[2 * i + 1].records};
    }
    read_.resize(read_.size() / 2);
  }
  read_.push_back(sample);
}

void LatencyMeter::move_samples(std::vector<LatencySample>& source,
                                std::vector<LatencySample>& target) {
  target.insert(target.end(), source.begin(), source.end());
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
  Histogram both = previous_period_;
  both.merge(current_period_);
  const auto at = [&both](uint32_t parts_per_million) {
    return std::chrono::microseconds(both.quantile(parts_per_million));
  };
  return {at(500'000), at(950'000), at(990'000)};
}

}  // namespace quorate::stream
