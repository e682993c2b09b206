// SPDX-License-Identifier: Apache-2.0
// Polled: an object that has timed work but no clock or timer. Its owner calls poll() at
// next_poll(), and reads next_poll() again whenever the callback of on_wait() runs.
#pragma once

#include "base/function.h"
#include "base/time.h"
#include "state/namespaces.h"

namespace quorate::verb {

class FieldSink;

class Polled {
 public:
  virtual ~Polled() = default;
  virtual void poll(Instant now) = 0;
  // Returns Instant::never() while there is nothing to do, so that an idle node does not wake up.
  [[nodiscard]] virtual Instant next_poll() const = 0;
  // `wake` is called whenever next_poll() may have become earlier.
  virtual void on_wait(UniqueFunction<void()> wake) = 0;
};

// Companion: a task that every node runs beside the machines of a service, such as the deadlock
// detector of locks. A machine declares it as M::Companion, with a constructor that takes the
// Proposer.
class Companion : public Polled {
 public:
  // The fields whose rules name a metric are exported.
  virtual void report(FieldSink& sink) const = 0;
};

}  // namespace quorate::verb
