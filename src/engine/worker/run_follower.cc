// SPDX-License-Identifier: Apache-2.0
#include "engine/worker/run_follower.h"

#include <unistd.h>

#include <chrono>
#include <iterator>
#include <utility>

#include "engine/runner/machine.h"
#include "engine/worker/payload.h"

namespace quorate::cli {

using runner::Machine;
using runner::TaskNews;

namespace {

constexpr Duration kWait = Duration::seconds(10);
constexpr auto kBetweenLooks = std::chrono::seconds(1);  // at the workers
constexpr Duration kRenewal = Duration::seconds(60);

}  // namespace

void RunFollower::begin() {
  if (!threads_.empty()) {
    return;
  }
  threads_.emplace_back([this] { follow_tasks(); });
  threads_.emplace_back([this] { follow_workers(); });
}

RunFollower::~RunFollower() {
  {
    const std::lock_guard lock(mutex_);
    ends_ = true;
    changed_.notify_all();
  }
  for (std::thread& thread : threads_) {
    thread.join();
  }
}

void RunFollower::expect_many_results(runner::TaskPosition task) {
  const std::lock_guard lock(mutex_);
  with_many_results_.insert(task);
}

FleetNews RunFollower::take() {
  const std::lock_guard lock(mutex_);
  return std::exchange(news_, {});
}

void RunFollower::add(std::vector<TaskNews> tasks, bool has_ended) {
  const std::lock_guard lock(mutex_);
  std::move(tasks.begin(), tasks.end(), std::back_inserter(news_.tasks));
  news_.has_ended = news_.has_ended || has_ended;
  const uint64_t one = 1;
  (void)!write(wake_, &one, sizeof(one));
}

void RunFollower::fail(const Status& status) {
  {
    const std::lock_guard lock(mutex_);
    news_.failure = status;
  }
  add({}, false);
}

bool RunFollower::has_ended() {
  const std::lock_guard lock(mutex_);
  return ends_;
}

void RunFollower::follow_tasks() {
  tasks::Calls calls(options_, [this] { return has_ended(); });
  const Instant began = Machine::now();
  Instant heard_at = began;
  for (uint64_t after = 0; !has_ended();) {
    Result<tasks::RunEvents> events = calls.events(run_, after, kWait);
    if (!events.ok()) {
      const bool may_pass = row_of(events.status().code()).retry != Retry::kNo;
      if (!may_pass || Machine::now() - heard_at > options_.timeout) {
        fail(events.status());
        return;
      }
      continue;
    }
    heard_at = Machine::now();
    after = events->last;
    for (size_t at = 0; at < events->tasks.size(); ++at) {
      TaskNews& each = events->tasks[at];
      if (each.state != TaskNews::State::kWaiting && !each.attempt.empty()) {
        files_.serve(events->addresses[at], each.attempt);
      }
      complete(calls, each);
    }
    add(std::move(events->tasks), events->has_ended);
    if (events->has_ended) {
      return;
    }
  }
}

// The list of events has no output. It is only needed for a few tasks.
void RunFollower::complete(tasks::Calls& calls, TaskNews& news) {
  if (news.state != TaskNews::State::kEnded || !news.report) {
    return;
  }
  bool has_many_results = false;
  {
    const std::lock_guard lock(mutex_);
    has_many_results = with_many_results_.contains(news.task);
  }
  if (!has_many_results && !news.is_flaky && !is_failure(news.report->outcome)) {
    return;
  }
  Result<TaskNews> details = calls.details(run_, news.task);
  if (!details.ok() || !details->report) {
    return;  // the verdict counts, even if nobody can explain it
  }
  news = std::move(*details);
  if (has_many_results) {
    news.records = tasks::unpack_records(news.report->output);
  }
}

void RunFollower::follow_workers() {
  client::Options options = options_;
  options.timeout = Duration::seconds(5);
  tasks::Calls calls(options, [this] { return has_ended(); });
  const Instant began = Machine::now();
  Instant renewed_at = began;
  std::unique_lock lock(mutex_);
  while (!ends_) {
    lock.unlock();
    Result<std::vector<runner::WorkerState>> workers = calls.workers(run_.pool);
    Result<std::vector<std::string>> unfit = calls.unfit_workers(run_);
    const Instant now = Machine::now();
    if (now - renewed_at > kRenewal && calls.limit(run_, now - began + kAbsenceMost).ok()) {
      renewed_at = now;
    }
    lock.lock();
    if (workers.ok()) {
      news_.workers = std::move(*workers);
    }
    if (unfit.ok()) {
      news_.unfit = std::move(*unfit);
    }
    changed_.wait_for(lock, kBetweenLooks, [this] { return ends_; });
  }
}

}  // namespace quorate::cli
