// SPDX-License-Identifier: Apache-2.0
// Keeper: the thread that keeps the owner of a lock alive, and knows whether it did.
//
// That is decided here, by this machine's own clock: a lease is good for so long after the moment
// before the last renewal that succeeded was sent, whatever the network does since. Once it is over
// it stays so, whatever an answer says that comes later. Beside it a lock may be taken from its
// owner (break), which the next renewal tells.
#pragma once

#include <atomic>
#include <condition_variable>
#include <cstdint>
#include <functional>
#include <mutex>
#include <string>
#include <thread>

#include "base/time.h"
#include "cli/client/lease_clock.h"
#include "cli/client/verbs.h"

namespace quorate::cli {

class Keeper {
 public:
  using Clock = client::LeaseClock;

  // `renewal`: the request that renews it. REQUIRES: the owner was opened by a call that began at
  // `since`.
  Keeper(client::Options options, client::Call renewal, Duration lease, Clock::time_point since);
  ~Keeper();
  Keeper(const Keeper&) = delete;
  Keeper& operator=(const Keeper&) = delete;

  // From now on the lock also counts as lost if `holds` returns false. This thread calls it
  // whenever a lock was taken from the owner, and again if no node answers.
  using Holds = std::function<Result<bool>(client::HttpClient& http)>;
  void watch(Holds holds);
  [[nodiscard]] bool lost() const;

 private:
  [[nodiscard]] bool holds(client::HttpClient& http, uint64_t broken);
  void run(const client::Options& options, const client::Call& call);

  const std::chrono::nanoseconds lease_;
  std::atomic<Clock::time_point> good_until_;
  mutable std::atomic<bool> lost_ = false;
  std::mutex mutex_;
  std::condition_variable wake_;
  bool ends_ = false;  // guarded by mutex_, as the next
  Holds holds_;
  uint64_t broken_seen_ = 0;  // the thread's own
  std::thread thread_;
};

}  // namespace quorate::cli
