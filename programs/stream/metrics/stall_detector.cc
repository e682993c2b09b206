// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/metrics/stall_detector.h"

#include <utility>

namespace quorate::stream {

// The time is written first and read last, so a new step never appears with an old time.
const std::string* Activity::Step::record(const std::string* name, Clock::time_point since) const {
  if (activity_ == nullptr) {
    return nullptr;
  }
  if (name != nullptr) {
    activity_->since_ = since;
  }
  return activity_->step_.exchange(name);
}

Activity::Step Activity::add_step(std::string name) {
  return {*this, names_.emplace_back(std::move(name))};
}

std::string Activity::step_stalled_since(Clock::time_point time) const {
  const std::string* const step = step_;
  if (step == nullptr || since_.load() > time) {
    return "";
  }
  return *step;
}

Activity& StallDetector::add_activity() {
  const std::lock_guard lock(mutex_);
  return activities_.emplace_back();
}

std::string StallDetector::stalled_step(Activity::Clock::time_point now) const {
  const std::lock_guard lock(mutex_);
  for (const Activity& activity : activities_) {
    if (std::string step = activity.step_stalled_since(now - kTimeout); !step.empty()) {
      return step;
    }
  }
  return "";
}

}  // namespace quorate::stream
