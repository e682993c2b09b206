// SPDX-License-Identifier: Apache-2.0
// LockWatches: the clients of this node that watch locks.
//
// A watch is level-triggered: it sends a lock's current state whenever that differs from the state
// last sent. Changes in quick succession may be merged into one event. A client needs no resume
// position, because it receives all current states again after reconnecting. The states come from
// the local replica. If the client loses its read permission, it gets an "error" event and the
// stream ends. Only code in this folder uses this header.
#pragma once

#include <memory>

#include "base/limits.h"
#include "http/message.h"
#include "listener/byte_budget.h"
#include "listener/poll_timer.h"
#include "service/lock/api.h"
#include "verb/watch_loop.h"

namespace quorate::http {

class LockWatches {
 public:
  // `api`, `clock` and `timer` must outlive this object.
  LockWatches(service::lock::Api& api, const env::Clock& clock, env::Timer& timer,
              size_t bytes_max = limits::kLockWatchBytesMax);

  // Starts watching one lock (query parameter "name"), or all locks whose names begin with a prefix
  // (query parameter "prefix").
  [[nodiscard]] Status watch(const Request& request, const Responder& responder);

 private:
  class LockWatch;

  service::lock::Api& api_;
  const env::Clock& clock_;
  // Each watch remembers which locks it has reported. This budget limits the total memory for that.
  const std::shared_ptr<listener::ByteBudget> memory_;
  verb::WatchLoop loop_;
  listener::PollTimer timer_;
};

}  // namespace quorate::http
