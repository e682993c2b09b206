// SPDX-License-Identifier: Apache-2.0
// LocalWatches: what the program that has this node in it watches, and the timer that drives it.
// All on the node's thread.
#pragma once

#include <memory>
#include <string>

#include "kv/watches.h"
#include "listener/wait_timer.h"
#include "os/loop.h"
#include "quorate/watch.h"

namespace quorate {

class LocalWatches {
 public:
  using Done = UniqueFunction<void(Result<std::unique_ptr<Watch>>)>;

  // The loop must have stopped before this is destroyed. The watches then end as unavailable.
  LocalWatches(kv::Api& api, os::Loop& loop)
      : loop_(loop),
        watches_(api),
        timer_(watches_.loop(), loop.clock(), loop, listener::WaitTimer::Pace::kYielding) {}

  // Nothing to begin after: from now on.
  void start(kv::KeyspaceId keyspace, const std::string& prefix, const std::string& after,
             Done done);

 private:
  os::Loop& loop_;
  kv::Watches watches_;
  listener::WaitTimer timer_;
};

}  // namespace quorate
