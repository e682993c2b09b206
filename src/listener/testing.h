// SPDX-License-Identifier: Apache-2.0
// Test support: a clock and a timer that a protocol test controls by hand.
#pragma once

#include <utility>
#include <vector>

#include "env/clock.h"
#include "env/timer.h"

namespace quorate::listener {

// A clock that reads its wall time from a variable in the test, so that it agrees with the test's
// state machines.
class FakeClock final : public env::Clock {
 public:
  explicit FakeClock(const Stamp& wall) : wall_(wall) {}
  [[nodiscard]] Instant now() const override { return monotonic; }
  [[nodiscard]] Stamp wall() const override { return wall_; }

  Instant monotonic;

 private:
  const Stamp& wall_;
};

// A timer whose callbacks only run when the test calls fire(), whatever their due time.
class ManualTimer final : public env::Timer {
 public:
  env::TimerId start(Instant, Callback callback) override {
    pending_callbacks_.push_back(std::move(callback));
    return env::TimerId::kNone;
  }
  void cancel(env::TimerId) override {}
  void defer(Callback callback) override { pending_callbacks_.push_back(std::move(callback)); }
  void post(Callback callback) override { pending_callbacks_.push_back(std::move(callback)); }

  void fire(int times = 1) {
    for (int time = 0; time < times; ++time) {
      for (Callback& callback : std::exchange(pending_callbacks_, {})) {
        callback();
      }
    }
  }
  [[nodiscard]] bool idle() const { return pending_callbacks_.empty(); }

 private:
  std::vector<Callback> pending_callbacks_;
};

}  // namespace quorate::listener
