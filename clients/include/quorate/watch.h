// SPDX-License-Identifier: Apache-2.0
// Watch: a stream of the changes of keys, each once, and those of one group in order.
//
//   auto watch = client.watch("user:").wait();
//   while (true) {
//     auto change = (*watch)->next().wait();        // or co_await it, in a Task
//     if (!change.ok()) { ... }                     // it is over: see the status
//     use(change->key, change->value);
//   }
//
// The watch sees every change that is made after it was created. If its node or a leader fails, it
// continues at another node after the last change that it received. To continue in another process,
// keep the cursor of a change. A slow reader blocks the watch. A reader that comes back after more
// changes than a group keeps (4 MiB) gets precondition_failed: read the keys and create a new
// watch.
#pragma once

#include <memory>
#include <string>

#include "quorate/keys.h"
#include "quorate/task.h"

namespace quorate {

class Watch {
 public:
  class State;

  explicit Watch(std::shared_ptr<State> state) : state_(std::move(state)) {}
  // No thread may wait for a change when this is called.
  ~Watch();
  Watch(const Watch&) = delete;
  Watch& operator=(const Watch&) = delete;

  // The next change, as soon as there is one. Make one call at a time.
  [[nodiscard]] Pending<Change> next();
  // The position after all changes that next() has returned.
  [[nodiscard]] std::string cursor() const;

 private:
  std::shared_ptr<State> state_;
};

}  // namespace quorate
