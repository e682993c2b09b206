// SPDX-License-Identifier: Apache-2.0
#include "node/serving/timeouts.h"

#include <algorithm>

#include "base/codec.h"

namespace quorate::node {
namespace {

constexpr uint8_t kTimeoutQueryTag = 0xfc;

// A request times out after 10 s, and the script that is running then accounts for at most 5 s. So
// if scripts are the cause, the finished ones have taken at least kHeavyUsageThreshold in that
// window.
constexpr Duration kHeavyUsageThreshold = Duration::seconds(4);
constexpr Duration kUsageWindow = Duration::seconds(11);
// If several users send endless scripts, each runs only now and then. This window covers the gaps.
constexpr Duration kLongRequestUsageWindow = Duration::seconds(60);
constexpr Duration kSampleLength = Duration::seconds(1);
// With more samples, the oldest are forgotten early.
constexpr size_t kUserSamplesMax = 4096;

}  // namespace

std::string encode_timeout_query(const TimedOutRequest& request, Instant now) {
  std::string query;
  Writer writer(query);
  writer.u8(kTimeoutQueryTag);
  writer.u32(static_cast<uint32_t>((now - request.started_at).millis()));
  writer.boolean(request.may_be_self_inflicted);
  writer.u32(request.user);
  return query;
}

std::optional<TimedOutRequest> decode_timeout_query(std::string_view query, Instant now) {
  Reader reader(query);
  if (reader.u8() != kTimeoutQueryTag) {
    return std::nullopt;
  }
  const TimedOutRequest request{now - Duration::millis(reader.u32()), reader.boolean(),
                                reader.u32()};
  if (!reader.done()) {
    return std::nullopt;
  }
  return request;
}

void TimePerUser::add(uint32_t user, Duration time, Instant now) {
  for (auto it = samples_.rbegin(); it != samples_.rend() && now - it->at < kSampleLength; ++it) {
    if (it->user == user) {
      it->time = it->time + time;
      return;
    }
  }
  const auto is_recent = [now](const UsageSample& sample) {
    return now - sample.at < kLongRequestUsageWindow;
  };
  const auto oldest = samples_.begin() + (samples_.size() == kUserSamplesMax ? 1 : 0);
  samples_.erase(samples_.begin(), std::find_if(oldest, samples_.end(), is_recent));
  samples_.push_back({now, user, time});
}

bool TimePerUser::is_heavy(uint32_t user, Instant now) const {
  Duration sum;
  for (const UsageSample& sample : samples_) {
    const Duration window =
        sample.time >= kHeavyUsageThreshold ? kLongRequestUsageWindow : kUsageWindow;
    if (sample.user == user && now - sample.at < window) {
      sum = sum + sample.time;
    }
  }
  return sum >= kHeavyUsageThreshold;
}

bool TimePerUser::are_others_heavy(uint32_t user, Instant now) const {
  Duration sum;
  for (const UsageSample& sample : samples_) {
    if (sample.user != user && now - sample.at < kUsageWindow) {
      sum = sum + sample.time;
    }
  }
  return sum >= kHeavyUsageThreshold;
}

}  // namespace quorate::node
