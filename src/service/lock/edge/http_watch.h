// SPDX-License-Identifier: Apache-2.0
// LockWatches: the clients of this node that watch locks.
//
// A watch sends states, not steps: whenever the state of a lock differs from the last one that was
// sent, it sends the present one. Changes between two polls are not reported separately. So there
// is nothing to resume and nothing to miss: a client that reconnects gets all states again. The
// states are those of this node's replica. If the client loses its right to read them, it gets an
// "error", and the stream ends. Internal to the folder.
#pragma once

#include <memory>
#include <vector>

#include "base/limits.h"
#include "edge/byte_budget.h"
#include "edge/http/message.h"
#include "env/clock.h"
#include "env/timer.h"
#include "service/lock/api.h"

namespace quorate::edge::http {

class LockWatch;

class LockWatches : public std::enable_shared_from_this<LockWatches> {
 public:
  LockWatches(service::lock::Api& api, const env::Clock& clock, env::Timer& timer,
              size_t bytes_max = limits::kLockWatchBytesMax)
      : api_(api), clock_(clock), timer_(timer), memory_(std::make_shared<ByteBudget>(bytes_max)) {}

  // Watches the lock of the query parameter "name", or all locks with the "prefix".
  [[nodiscard]] Status watch(const Request& request, const Responder& responder);

 private:
  void pump();

  service::lock::Api& api_;
  const env::Clock& clock_;
  env::Timer& timer_;
  const std::shared_ptr<ByteBudget> memory_;  // of the locks that the watches know
  std::vector<std::shared_ptr<LockWatch>> watches_;
  bool pumping_ = false;
};

}  // namespace quorate::edge::http
