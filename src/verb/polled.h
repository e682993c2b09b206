// SPDX-License-Identifier: Apache-2.0
// Polled: an object that has something to do at certain times, but owns no clock. Its owner calls
// poll() at next_poll(), and asks for next_poll() again whenever the function of on_wait() is
// called.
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
  // Never while there is nothing to do, so that an idle node is not woken at all.
  [[nodiscard]] virtual Instant next_poll() const = 0;
  // `wake` is called whenever next_poll() may have become earlier.
  virtual void on_wait(UniqueFunction<void()> wake) = 0;
};

// Companion: what each node runs beside the machines of a service, such as the search for deadlocks
// between locks. A machine names it as its type Companion; it is made from the Proposer.
class Companion : public Polled {
 public:
  // The fields whose rules name a metric are exported.
  virtual void report(FieldSink& sink) const = 0;
};

}  // namespace quorate::verb
