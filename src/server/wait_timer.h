// SPDX-License-Identifier: Apache-2.0
// WaitTimer: the timer for an object that is polled (verb/polled.h), such as the clients
// that wait for a service. It only fires when there is something to do, so a node without waiting
// clients is not woken at all.
#pragma once

#include "env/clock.h"
#include "env/timer.h"
#include "verb/polled.h"

namespace quorate::server {

class WaitTimer {
 public:
  // All must outlive it, and no timer fires once it is gone: the loop does not turn any more.
  WaitTimer(service::Polled& polled, const env::Clock& clock, env::Timer& timer)
      : polled_(polled), clock_(clock), timer_(timer) {
    polled_.on_wait([this] { arm(); });
  }

 private:
  void arm() {
    const Instant next = polled_.next_poll();
    if (next < at_) {
      timer_.cancel(id_);
      at_ = next;
      id_ = timer_.start(next, [this] { fire(); });
    }
  }
  void fire() {
    at_ = Instant::never();
    polled_.poll(clock_.now());
    arm();
  }

  service::Polled& polled_;
  const env::Clock& clock_;
  env::Timer& timer_;
  env::TimerId id_ = env::TimerId::kNone;
  Instant at_ = Instant::never();  // when it fires
};

}  // namespace quorate::server
