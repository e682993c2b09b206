// SPDX-License-Identifier: Apache-2.0
// Polled: an object that has timed work but no clock or timer of its own. Its owner must call
// poll() at the time that next_poll() returns, and must read next_poll() again whenever the
// callback passed to set_wake_callback() runs.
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
  virtual void set_wake_callback(UniqueFunction<void()> wake) = 0;
};

// BackgroundTask: a background task of a service that runs on every node, outside the replicated
// state machines, such as the deadlock detector for locks. A machine declares it as
// M::BackgroundTask, with a constructor that takes the Proposer.
class BackgroundTask : public Polled {
 public:
  // Writes the task's statistics to `sink`, as named fields. A field is also exported as a metric
  // if its declaration (its Rule) gives a metric name.
  virtual void report(FieldSink& sink) const = 0;
};

}  // namespace quorate::verb
