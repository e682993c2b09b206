// SPDX-License-Identifier: Apache-2.0
#include "service/lock/api/cli_keeper.h"

#include <utility>

#include "service/lock/answers.h"

namespace quorate::cli {

Keeper::Keeper(client::Options options, client::Call renewal, Duration lease,
               Clock::time_point since)
    : lease_(client::nanos(lease)), good_until_(since + lease_) {
  // A try that hangs must not cost the lease.
  options.timeout = Duration::nanos(lease.nanos() / 3);
  options.try_timeout = Duration::nanos(lease.nanos() / 6);
  thread_ = std::thread([this, options, call = std::move(renewal)] { run(options, call); });
}

Keeper::~Keeper() {
  {
    const std::lock_guard guard(mutex_);
    ends_ = true;
  }
  wake_.notify_all();
  thread_.join();
}

void Keeper::watch(Holds holds) {
  const std::lock_guard guard(mutex_);
  holds_ = std::move(holds);
}

bool Keeper::holds(client::HttpClient& http, uint64_t broken) {
  Holds holds;
  {
    const std::lock_guard guard(mutex_);
    holds = holds_;
  }
  if (!holds || broken == broken_seen_) {
    return true;
  }
  const Result<bool> said = holds(http);
  broken_seen_ = said.ok() ? broken : broken_seen_;
  return !said.ok() || *said;
}

bool Keeper::lost() const {
  if (Clock::now() >= good_until_.load()) {
    lost_ = true;
  }
  return lost_;
}

void Keeper::run(const client::Options& options, const client::Call& call) {
  client::HttpClient http(options);
  std::unique_lock guard(mutex_);
  while (!ends_ && !lost()) {
    guard.unlock();
    const Clock::time_point sent = Clock::now();
    const auto answer = client::received<service::lock::Owned>(client::body_of(http.call(call)));
    if (answer.status().code() == Code::kLeaseLost) {
      lost_ = true;
    } else if (answer.ok() && !lost()) {
      good_until_ = sent + lease_;
      if (!holds(http, answer->broken)) {
        lost_ = true;
      }
    }
    guard.lock();
    const auto pause = lease_ / (answer.ok() ? 3 : 20);
    wake_.wait_for(guard, pause, [this] { return ends_; });
  }
}

}  // namespace quorate::cli
