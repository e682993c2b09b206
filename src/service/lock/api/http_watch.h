// SPDX-License-Identifier: Apache-2.0
// LockWatches: the clients of this node that watch locks.
//
// A watch is level-triggered: whenever the state of a lock differs from the last one sent, it sends
// the current state. Changes in quick succession are reported as one. So a client cannot miss
// anything and need not resume; after reconnecting, it gets all states again. The states come from
// the local replica. If the client loses its right to read them, it gets an "error" event and the
// stream ends. Internal to the folder.
#pragma once

#include <memory>

#include "base/limits.h"
#include "http/message.h"
#include "listener/byte_budget.h"
#include "listener/wait_timer.h"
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
  listener::WaitTimer timer_;
};

}  // namespace quorate::http
