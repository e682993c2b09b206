// SPDX-License-Identifier: Apache-2.0
#include "programs/worker/run_follower.h"

#include <unistd.h>

#include <algorithm>
#include <chrono>
#include <iterator>
#include <utility>

#include "programs/runner/machine.h"
#include "programs/runner/plan/words.h"
#include "programs/worker/payload.h"

namespace quorate::cli {

using runner::Machine;
using runner::TaskUpdate;

namespace {

constexpr Duration kWait = Duration::seconds(10);
constexpr auto kWorkerPollInterval = std::chrono::seconds(1);  // at the workers
constexpr Duration kRenewal = Duration::seconds(60);
constexpr Duration kForText = Duration::seconds(5);

// Returns a text that a worker has kept, or nothing if the worker is gone.
std::string fetch_text(const std::string& address, const std::string& run, const std::string& key,
                       std::string_view name) {
  const Result<tasks::KeyedStream> worker =
      tasks::KeyedStream::connect(address, run, key, kForText);
  const Result<std::string> said =
      worker.ok() ? worker->ask("text " + std::string(name)) : Result<std::string>(worker.status());
  return said.ok() && said->starts_with(tasks::kPieceMark) ? said->substr(tasks::kPieceMark.size())
                                                           : "";
}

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

FleetUpdates RunFollower::drain_updates() {
  const std::lock_guard lock(mutex_);
  return std::exchange(updates_, {});
}

void RunFollower::add(std::vector<TaskUpdate> tasks, bool has_ended) {
  const std::lock_guard lock(mutex_);
  std::move(tasks.begin(), tasks.end(), std::back_inserter(updates_.tasks));
  updates_.has_ended = updates_.has_ended || has_ended;
  const uint64_t one = 1;
  (void)!write(wake_, &one, sizeof(one));
}

void RunFollower::fail(const Status& status) {
  {
    const std::lock_guard lock(mutex_);
    updates_.failure = status;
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
      TaskUpdate& each = events->tasks[at];
      if (each.state != TaskUpdate::State::kWaiting && !each.attempt.empty()) {
        files_.serve(events->addresses[at], each.attempt);
      }
      complete(calls, each, events->addresses[at]);
    }
    add(std::move(events->tasks), events->has_ended);
    if (events->has_ended) {
      return;
    }
  }
}

// The list of events has no output. It is only needed for a few tasks.
void RunFollower::complete(tasks::Calls& calls, TaskUpdate& update, const std::string& address) {
  if (update.state != TaskUpdate::State::kEnded || !update.report) {
    return;
  }
  bool has_many_results = false;
  {
    const std::lock_guard lock(mutex_);
    has_many_results = with_many_results_.contains(update.task);
  }
  if (!has_many_results && !update.is_flaky && !is_failure(update.report->outcome)) {
    return;
  }
  Result<TaskUpdate> details = calls.details(run_, update.task);
  if (!details.ok() || !details->report) {
    return;  // the verdict counts, even if nobody can explain it
  }
  update = std::move(*details);
  if (has_many_results) {
    const std::string whole =
        tasks::is_partial(update.report->output)
            ? fetch_text(address, tasks::run_of(update.attempt), key_, update.attempt)
            : "";
    update.records = tasks::unpack_records(whole.empty() ? update.report->output : whole);
    update.has_records = !update.records.empty() || update.report->output.empty();
  }
}

void RunFollower::poll_workers(tasks::Calls& calls) {
  const std::lock_guard polling(poll_mutex_);
  Result<std::vector<runner::WorkerState>> workers = calls.workers(run_.pool);
  const auto run = calls.info(run_);
  if (!workers.ok()) {
    return;
  }
  std::string text;
  size_t left = 0;
  for (const std::string_view unfit : run.ok() ? run->unfit : std::vector<std::string_view>()) {
    const std::string line(unfit);
    const auto worker = std::find_if(workers->begin(), workers->end(), [&line](const auto& each) {
      return line.starts_with(each.name + ": ");
    });
    left += worker == workers->end() ? 0 : 1;
    if (unfit_.insert(line).second) {
      text += "Without " + runner::plain_text(line) + "\n";
      const std::string output =
          worker == workers->end()
              ? ""
              : fetch_text(worker->address, std::to_string(run->number.value()), key_,
                           tasks::kDefectText);
      for (const std::string& each : runner::lines_of(output)) {
        text += "    " + runner::plain_text(each) + "\n";
      }
    }
  }
  {
    const std::lock_guard lock(mutex_);
    updates_.unfit += text;
    updates_.has_no_worker = left > 0 && left == workers->size();
    updates_.workers = std::move(*workers);
  }
  add({}, false);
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
    poll_workers(calls);
    const Instant now = Machine::now();
    if (now - renewed_at > kRenewal && calls.limit(run_, now - began + kAbsenceMax).ok()) {
      renewed_at = now;
    }
    lock.lock();
    changed_.wait_for(lock, kWorkerPollInterval, [this] { return ends_; });
  }
}

}  // namespace quorate::cli
