// SPDX-License-Identifier: Apache-2.0
// Watch: a stream of changes to keys. Each change is delivered once, in order within each group.
//
//   auto watch = client.watch({.prefix = "user:"}).wait();
//   while (true) {
//     auto change = (*watch)->next().wait();        // or co_await it, in a Task
//     if (!change.ok()) { ... }                     // the watch has ended; see the status
//     use(change->key, change->value);
//   }
//
// The watch sees every change made after its creation. If its node or a leader fails, it resumes at
// another node without missing a change. To resume in another process, save the cursor of the last
// change.
//
// If you read slowly, the watch pauses. Each Raft group keeps 4 MiB of recent changes. If you fall
// further behind than that, next() fails with kPreconditionFailed, and you must read the keys again
// and create a new watch.
#pragma once

#include <memory>
#include <string>

#include "quorate/keys.h"
#include "quorate/task.h"

namespace quorate {

class Watch {
 public:
  class State;  // internal

  explicit Watch(std::shared_ptr<State> state) : state_(std::move(state)) {}
  // Cancels the watch. No thread may be waiting in next() at that time.
  ~Watch();
  Watch(const Watch&) = delete;
  Watch& operator=(const Watch&) = delete;

  // Returns the next change, as soon as there is one. Only one call may be pending at a time.
  Pending<Change> next();
  // Returns the position after the last change that next() has returned. Pass it to watch() as
  // `after` to resume from there.
  [[nodiscard]] std::string cursor() const;

 private:
  std::shared_ptr<State> state_;
};

}  // namespace quorate
