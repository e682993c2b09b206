// SPDX-License-Identifier: Apache-2.0
// The report of a job about itself, which goes with its checkpoints (load.h).
#include <algorithm>

#include "programs/stream/job.h"

namespace quorate::stream {
namespace {

// A topic may have thousands, and the report is part of an entry in the log of the cluster.
constexpr size_t kPartitionsShown = 50;

}  // namespace

Load Job::load() {
  Load load = meter_.measure(parts_);
  for (const auto& [table, feed] : feeds_) {
    load.lag += feed.lag();
  }
  load.checkpoint_time =
      std::chrono::duration_cast<std::chrono::milliseconds>(barriers_->costs().took_last);
  steps_.note(parts_ > 1 ? parts_ : 0, take_work());
  load.steps = steps_.take_load(Steps::Clock::now());
  if (!load.steps.empty()) {
    load.partitions = slowest_partitions();
  }
  return load;
}

std::vector<Work> Job::take_work() {
  std::vector<Work> work = steps_.begin_work();
  for (auto& [table, feed] : feeds_) {
    steps_.add_reading(table, feed.take_work(), work);
  }
  for (size_t i = 0; i < running_.size(); ++i) {
    steps_.add_query(i, running_[i].graph->take_work(), running_[i].sink->take_work(), work);
  }
  return work;
}

std::vector<PartitionLoad> Job::slowest_partitions() const {
  std::vector<PartitionLoad> loads;
  for (const auto& [table, feed] : feeds_) {
    for (const Partition& one : feed.partitions()) {
      loads.push_back({one.name.empty() ? table : table + "/" + one.name,
                       std::max<int64_t>(one.time, 0), one.lag});
    }
  }
  std::stable_sort(loads.begin(), loads.end(), [](const auto& left, const auto& right) {
    return left.event_time < right.event_time;
  });
  loads.resize(std::min(loads.size(), kPartitionsShown));
  return loads;
}

}  // namespace quorate::stream
