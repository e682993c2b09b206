// SPDX-License-Identifier: Apache-2.0
// PollTimer: calls the poll function of a verb::Polled object, such as a service's list of blocked
// requests. The timer only fires when that object has work to do, so a node without waiting clients
// is not woken at all.
#pragma once

#include <algorithm>

#include "env/clock.h"
#include "env/timer.h"
#include "verb/polled.h"

namespace quorate::listener {

class PollTimer {
 public:
  // With kYielding, the timer pauses after each poll, to leave time for other work. Watches need
  // that, because each log entry of a busy group may wake thousands of them.
  enum class PollMode : uint8_t { kImmediatePoll, kYielding };

  // The arguments must outlive this object.
  PollTimer(verb::Polled& polled, const env::Clock& clock, env::Timer& timer,
            PollMode mode = PollMode::kImmediatePoll)
      : polled_(polled), clock_(clock), timer_(timer), mode_(mode) {
    polled_.set_wake_callback([this] { arm(); });
  }
  ~PollTimer() {
    polled_.set_wake_callback(nullptr);
    timer_.cancel(id_);
  }
  PollTimer(const PollTimer&) = delete;
  PollTimer& operator=(const PollTimer&) = delete;

 private:
  // The pause after a poll is 19 times as long as the poll took, so polls use 5 % of the loop's
  // time. To bound the latency, the pause is capped at kPauseMax or the poll's duration, whichever
  // is longer. So even slow polls use at most half of the loop's time.
  static constexpr int64_t kPauseToPollRatio = 19;
  static constexpr Duration kPauseMax = Duration::millis(5);

  void arm() {
    if (is_polling_) {
      return;
    }
    const Instant next = std::max(polled_.next_poll(), backoff_until_);
    if (next < fire_at_) {
      timer_.cancel(id_);
      fire_at_ = next;
      id_ = timer_.start(next, [this] { fire(); });
    }
  }
  void fire() {
    const Instant begin = clock_.now();
    fire_at_ = Instant::never();
    is_polling_ = true;
    polled_.poll(begin);
    is_polling_ = false;
    if (mode_ == PollMode::kYielding) {
      const Duration elapsed = clock_.now() - begin;
      backoff_until_ =
          begin + elapsed + std::min(elapsed * kPauseToPollRatio, std::max(kPauseMax, elapsed));
    }
    arm();
  }

  verb::Polled& polled_;
  const env::Clock& clock_;
  env::Timer& timer_;
  const PollMode mode_;
  env::TimerId id_ = env::TimerId::kNone;
  Instant fire_at_ = Instant::never();  // when it fires
  Instant backoff_until_;
  bool is_polling_ = false;
};

}  // namespace quorate::listener
