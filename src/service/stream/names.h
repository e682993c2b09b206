// SPDX-License-Identifier: Apache-2.0
// The states of a job, and how an attempt to run it may end.
#pragma once

#include <array>
#include <cstdint>
#include <string_view>

#include "verb/rules.h"

namespace quorate::service::stream {

enum class JobState : uint8_t {
  kWaiting = 0,  // for a worker, or for the end of a pause after a failure
  kRunning = 1,
  kFinished = 2,  // its input has ended
  kFailed = 3,    // a restart would not help, or too many did not
  kCancelled = 4,
};
[[nodiscard]] constexpr bool is_active(JobState state) { return state <= JobState::kRunning; }

enum class Outcome : uint8_t {
  kFinished = 0,
  kBroken = 1,    // something outside the job failed: try again
  kHopeless = 2,  // the job itself is wrong
  kReturned = 3,  // the worker has not begun, or stops; this counts as no failure
  kFull = 4,      // a sink has no room: try again until it has
};

}  // namespace quorate::service::stream

namespace quorate::verb {
template <>
inline constexpr std::array<std::string_view, 5> kNamesOf<service::stream::JobState> = {
    "waiting", "running", "finished", "failed", "cancelled"};
template <>
inline constexpr std::array<std::string_view, 5> kNamesOf<service::stream::Outcome> = {
    "finished", "broken", "hopeless", "returned", "full"};
}  // namespace quorate::verb
