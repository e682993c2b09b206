// SPDX-License-Identifier: Apache-2.0
#include "programs/worker/link.h"

#include <fcntl.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <chrono>
#include <cstring>
#include <fstream>
#include <iterator>
#include <optional>
#include <utility>

#include "programs/runner/process_pool.h"

namespace quorate::worker {

namespace {

// The journal is a file of started tasks and their results, which survives a crash of the worker.
// At this size, it is rewritten with only the attempts that the cluster has not acknowledged.
constexpr uint64_t kSizeMax = 4 * 1024 * 1024;
constexpr int kJournalMode = 0600;
constexpr uint32_t kJournalFormat = 1;
constexpr std::string_view kFormatWord = "format ";
constexpr std::string_view kBegan = "began ";
constexpr std::string_view kResult = "result ";
constexpr std::string_view kDone = "done ";

std::string first_line() {
  return std::string(kFormatWord) + std::to_string(kJournalFormat) + "\n";
}

Result<TaskResult> result_in(const std::string& text) {
  const auto result = client::received<verbs::TaskResult>(client::parse_body(text, "the journal"));
  RETURN_IF_ERROR(result);
  return owned(*result);
}

}  // namespace

Result<AttemptJournal> AttemptJournal::open(const std::string& path) {
  AttemptJournal journal;
  journal.path_ = path;
  std::ifstream file(path, std::ios::binary);
  const std::string text((std::istreambuf_iterator<char>(file)), std::istreambuf_iterator<char>());
  std::string_view rest = text;
  if (rest.starts_with(kFormatWord) && !rest.starts_with(first_line())) {
    return Status(Code::kPreconditionFailed,
                  path + " was written by a later release: upgrade Quorate, or remove the file");
  }
  // An incomplete last line is ignored: the process died while writing it.
  for (size_t end = rest.find('\n'); end != std::string_view::npos; end = rest.find('\n')) {
    journal.take_line(rest.substr(0, end));
    rest.remove_prefix(end + 1);
  }
  RETURN_IF_ERROR(journal.rewrite());
  return journal;
}

void AttemptJournal::take_line(std::string_view line) {
  if (line.starts_with(kBegan)) {
    open_.emplace(line.substr(kBegan.size()), "");
  } else if (line.starts_with(kDone)) {
    open_.erase(std::string(line.substr(kDone.size())));
  } else if (line.starts_with(kResult)) {
    const std::string text(line.substr(kResult.size()));
    if (const Result<TaskResult> result = result_in(text); result.ok()) {
      open_[result->attempt] = text;
    }
  }
}

std::vector<TaskResult> AttemptJournal::unreported() const {
  std::vector<TaskResult> results;
  for (const auto& [attempt, text] : open_) {
    if (text.empty()) {
      TaskResult lost;
      lost.attempt = attempt;
      lost.outcome = runner::Outcome::kLost;
      lost.message = "the worker was killed while it ran this task";
      results.push_back(std::move(lost));
    } else {
      results.push_back(*result_in(text));
    }
  }
  return results;
}

void AttemptJournal::begin(const std::vector<std::string>& attempts) {
  std::string lines;
  for (const std::string& attempt : attempts) {
    open_.emplace(attempt, "");
    lines.append(kBegan).append(attempt).append("\n");
  }
  append(lines);
}

void AttemptJournal::keep(const std::vector<TaskResult>& results) {
  std::string lines;
  for (const TaskResult& result : results) {
    std::string& text = open_[result.attempt];
    text = client::json_of(client::RequestFields(declared(result)));
    lines.append(kResult).append(text).append("\n");
  }
  append(lines);
}

void AttemptJournal::finish(const std::vector<std::string>& attempts) {
  std::string lines;
  for (const std::string& attempt : attempts) {
    open_.erase(attempt);
    lines.append(kDone).append(attempt).append("\n");
  }
  append(lines);
  if (size_ > kSizeMax) {
    // If compaction fails (disk full), keep appending and try again after another kSizeMax bytes.
    if (!rewrite().ok()) {
      size_ = 0;
    }
  }
}

// Write errors are ignored. At worst, a crash loses an unreported result, and its task runs again.
void AttemptJournal::append(const std::string& lines) {
  const ssize_t count = ::write(file_.get(), lines.data(), lines.size());
  if (count > 0) {
    size_ += static_cast<uint64_t>(count);
  }
}

Status AttemptJournal::rewrite() {
  const std::string part = path_ + ".part";
  runner::Descriptor file(
      ::open(part.c_str(), O_CREAT | O_TRUNC | O_WRONLY | O_APPEND | O_CLOEXEC, kJournalMode));
  std::string lines = first_line();
  for (const auto& [attempt, text] : open_) {
    lines.append(text.empty() ? kBegan : kResult).append(text.empty() ? attempt : text) += '\n';
  }
  const bool is_written =
      ::write(file.get(), lines.data(), lines.size()) == static_cast<ssize_t>(lines.size());
  if (!is_written || std::rename(part.c_str(), path_.c_str()) != 0) {
    return Status(Code::kUnavailable,
                  "cannot write " + path_ + ": " + std::string(std::strerror(errno)));
  }
  file_ = std::move(file);
  size_ = lines.size();
  return Status::success();
}

namespace {

constexpr Duration kTakeWait = Duration::seconds(20);
// The heartbeat interval while tasks run. Cancellations arrive in heartbeat responses, so this
// bounds their delay.
constexpr Duration kBusyHeartbeatInterval = Duration::millis(500);
constexpr int kHeartbeatsPerLease = 3;
constexpr Duration kPause = Duration::millis(200);  // after a call that failed
constexpr size_t kReportMax = 1'000;
constexpr size_t kReportBytesMax = 4 * 1024 * 1024;
constexpr int kReplacedMax = 3;
constexpr Duration kReplacedTogether = Duration::seconds(30);

std::chrono::nanoseconds in_nanos(Duration duration) {
  return std::chrono::nanoseconds(duration.nanos());
}

// Returns true if the error is transient.
bool may_pass(const Status& status) { return row_of(status.code()).retry != RetrySafety::kNo; }

std::vector<std::string> attempts_of(const std::vector<TaskResult>& results) {
  std::vector<std::string> attempts;
  for (const TaskResult& result : results) {
    attempts.push_back(result.attempt);
  }
  return attempts;
}

}  // namespace

ClusterLink::ClusterLink(const client::Options& options, WorkerOffer offer, AttemptJournal journal,
                         int wake, std::function<void(const std::string&)> log)
    : options_(options),
      offer_(std::move(offer)),
      wake_(wake),
      log_(std::move(log)),
      journal_(std::move(journal)) {
  for (TaskResult& result : journal_.unreported()) {
    held_.insert(result.attempt);
    results_.push_back(std::move(result));
  }
}

ClusterLink::~ClusterLink() {
  {
    const std::lock_guard lock(mutex_);
    ends_ = true;
    changed_.notify_all();
    has_results_.notify_all();
  }
  for (std::thread& thread : threads_) {
    thread.join();
  }
}

Status ClusterLink::start() {
  TaskClient calls(options_);
  Status status = register_again(calls, 0);
  while (!status.ok() && may_pass(status)) {
    log_("waiting for the cluster: " + status.message());
    pause(kPause * 5);
    status = register_again(calls, 0);
  }
  RETURN_IF_ERROR(status);
  threads_.emplace_back([this] { take_all(); });
  threads_.emplace_back([this] { send_all_heartbeats(); });
  threads_.emplace_back([this] { report_all(); });
  return Status::success();
}

void ClusterLink::wake_up() const {
  const uint64_t one = 1;
  (void)!write(wake_, &one, sizeof(one));
}

AssignmentUpdates ClusterLink::drain_updates() {
  const std::lock_guard lock(mutex_);
  return std::exchange(updates_, {});
}

std::vector<std::string> ClusterLink::held() const {
  const std::lock_guard lock(mutex_);
  return {held_.begin(), held_.end()};
}

void ClusterLink::begin(const std::vector<std::string>& attempts) {
  const std::lock_guard lock(mutex_);
  journal_.begin(attempts);
}

void ClusterLink::report(std::vector<TaskResult> results) {
  const std::lock_guard lock(mutex_);
  journal_.keep(results);
  std::move(results.begin(), results.end(), std::back_inserter(results_));
  has_results_.notify_all();
}

void ClusterLink::confirm_stop(const std::vector<std::string>& attempts) {
  std::vector<TaskResult> results;
  for (const std::string& attempt : attempts) {
    results.push_back({.attempt = attempt, .outcome = runner::Outcome::kLost});
  }
  if (!results.empty()) {
    report(std::move(results));
  }
}

void ClusterLink::forget(const std::vector<std::string>& attempts) {
  const std::lock_guard lock(mutex_);
  journal_.finish(attempts);
  for (const std::string& attempt : attempts) {
    held_.erase(attempt);
  }
}

void ClusterLink::refuse(const std::vector<std::string>& attempts, const std::string& why) {
  const std::lock_guard lock(mutex_);
  refusals_.push_back({attempts, why});
  has_results_.notify_all();
}

bool ClusterLink::is_clear() const {
  const std::lock_guard lock(mutex_);
  return held_.empty();
}

Status ClusterLink::failure() const {
  const std::lock_guard lock(mutex_);
  return failure_;
}

void ClusterLink::drain() {
  const std::lock_guard lock(mutex_);
  drains_ = true;
  changed_.notify_all();
}

void ClusterLink::leave() {
  {
    const std::lock_guard lock(mutex_);
    has_left_ = true;
  }
  client::Options options = options_;
  // Leaving is best effort. If the call fails, the cluster drops the worker when its lease expires.
  options.timeout = Duration::seconds(2);
  (void)TaskClient(options).leave(offer_).ok();
}

void ClusterLink::pause(Duration duration) {
  std::unique_lock lock(mutex_);
  changed_.wait_for(lock, in_nanos(duration), [this] { return ends_; });
}

// Registers the worker and stores the new registration number in instance_. `known` is the number
// that the cluster has rejected. If instance_ != known, another thread has already registered
// again, and this call does nothing. Only one thread registers at a time, because the cluster would
// treat two concurrent registrations as rival workers with the same name.
Status ClusterLink::register_again(TaskClient& calls, uint64_t known) {
  const std::lock_guard alone(registering_);
  {
    const std::lock_guard lock(mutex_);
    if (instance_ != known || has_left_) {
      return Status::success();
    }
  }
  const Result<uint64_t> instance = calls.register_worker(offer_);
  RETURN_IF_ERROR(instance);
  std::unique_lock lock(mutex_);
  instance_ = *instance;
  if (has_left_) {  // the registration may have arrived after the request to leave
    lock.unlock();
    leave();
  }
  return Status::success();
}

// Returns true, and sets failure_, if another process keeps registering under this worker's name.
//
// It is called when the cluster reports that our lease is lost. If a heartbeat succeeded recently,
// the lease cannot have expired, so another registration must have replaced ours. One such
// registration may come from an earlier process of this worker, so we give up only after
// kReplacedMax of them in quick succession.
bool ClusterLink::was_replaced() {
  const std::lock_guard lock(mutex_);
  const Instant now = runner::ProcessPool::now();
  if (now - heard_at_ > offer_.lease / 2) {
    return false;
  }
  replaced_ = now - replaced_at_ > kReplacedTogether ? 1 : replaced_ + 1;
  replaced_at_ = now;
  if (replaced_ < kReplacedMax) {
    return false;
  }
  failure_ =
      Status(Code::kAlreadyExists, "another worker of the pool " + offer_.pool + " is called " +
                                       offer_.name + "; choose another name with --name");
  wake_up();
  return true;
}

// Handles the status of a call, and registers again if the cluster no longer knows the worker.
// Returns true if the caller can continue without a pause.
bool ClusterLink::handle_failure(TaskClient& calls, uint64_t instance, const Status& status) {
  if (status.ok()) {
    const std::lock_guard lock(mutex_);
    if (std::exchange(is_away_, false)) {
      log_("the cluster responds again");
    }
    return true;
  }
  const bool is_forgotten = status.code() == Code::kNotFound || status.code() == Code::kLeaseLost;
  if (is_forgotten && !(status.code() == Code::kLeaseLost && was_replaced()) &&
      register_again(calls, instance).ok()) {
    return true;
  }
  const std::lock_guard lock(mutex_);
  if (!may_pass(status) && !is_forgotten) {
    failure_ = status;
    wake_up();
  } else if (!std::exchange(is_away_, true)) {
    log_("the cluster does not respond; tasks keep running: " + status.message());
  }
  return false;
}

void ClusterLink::take_all() {
  TaskClient calls(options_, [this] {
    const std::lock_guard lock(mutex_);
    return ends_ || drains_;
  });
  uint64_t number = 0;
  uint64_t instance = 0;
  // The number of the last task lease received; calls.next() long-polls for later ones. If unset,
  // the loop resynchronizes with lease_tasks(), which tells the cluster what this worker holds.
  std::optional<uint64_t> last;
  while (true) {
    {
      const std::lock_guard lock(mutex_);
      if (ends_ || drains_) {
        break;
      }
      if (instance_ != instance) {
        last = std::nullopt;
      }
      instance = instance_;
    }
    Result<LeasedTasks> taken =
        last ? calls.next(offer_, instance, *last, kTakeWait)
             : calls.lease_tasks(offer_, instance, ++number, held(), TaskClient::LeaseMode::kAll);
    if (!taken.ok()) {
      last.reset();
      // If the outcome is unknown, the cluster may have leased tasks that never arrived here. Retry
      // at once: lease_tasks() sends the list of attempts that we hold, and the cluster takes back
      // any of our leases that are not on that list.
      if (taken.status().code() != Code::kUnknownOutcome &&
          !handle_failure(calls, instance, taken.status())) {
        pause(kPause);
      }
      continue;
    }
    (void)handle_failure(calls, instance, Status());
    // After a long poll that returned no tasks, clear `last` to resynchronize: the next iteration
    // then tells the cluster again which attempts this worker holds.
    if (last && taken->leases.empty()) {
      last = std::nullopt;
    } else {
      last = taken->last;
    }
    accept(std::move(*taken));
  }
  take_no_more(++number);
}

void ClusterLink::accept(LeasedTasks taken) {
  const std::lock_guard lock(mutex_);
  std::erase_if(taken.leases, [this](const Lease& lease) {
    return stopped_.contains(lease.attempt) || !held_.insert(lease.attempt).second;
  });
  stopped_.clear();  // later responses no longer contain these attempts
  if (!taken.leases.empty()) {
    updates_.taken.push_back(std::move(taken));
    wake_up();
    changed_.notify_all();
  }
}

// Tells the cluster to assign no more tasks, and to take back those that have not arrived here.
void ClusterLink::take_no_more(uint64_t number) {
  TaskClient calls(options_, [this] { return has_ended(); });
  while (!has_ended()) {
    uint64_t instance = 0;
    {
      const std::lock_guard lock(mutex_);
      instance = instance_;
    }
    const Result<LeasedTasks> taken =
        calls.lease_tasks(offer_, instance, number++, held(), TaskClient::LeaseMode::kNone);
    if (taken.ok() || !may_pass(taken.status())) {
      return;
    }
    pause(kPause);
  }
}

// Processes the cancellations in a heartbeat response. A cancellation can arrive before the attempt
// that it cancels. The worker then reports the attempt as lost right away, and adds it to stopped_
// so that it does not start when it arrives.
// REQUIRES: mutex_ is held, and `held` is sorted.
void ClusterLink::take_orders(const verbs::HeartbeatResult& heartbeat_result,
                              const std::vector<std::string>& held) {
  std::vector<std::string> unknown;
  for (const verbs::AttemptId& order : heartbeat_result.stop) {
    const std::string attempt = text_of(order);
    const bool is_known =
        std::binary_search(held.begin(), held.end(), attempt) || held_.contains(attempt);
    if (is_known) {
      updates_.stop.push_back(attempt);
    } else if (stopped_.insert(attempt).second) {
      unknown.push_back(attempt);
    }
  }
  for (const std::string& attempt : unknown) {
    results_.push_back({.attempt = attempt, .outcome = runner::Outcome::kLost});
  }
  if (!heartbeat_result.stop.empty()) {
    has_results_.notify_all();
    wake_up();
  }
}

void ClusterLink::send_all_heartbeats() {
  TaskClient calls(options_);
  const Duration usual = offer_.lease / kHeartbeatsPerLease;
  std::unique_lock lock(mutex_);
  while (!ends_) {
    const uint64_t instance = instance_;
    const std::vector<std::string> held(held_.begin(), held_.end());
    lock.unlock();
    const Result<verbs::HeartbeatResult> heartbeat_result =
        calls.send_heartbeat(offer_, instance, held);
    (void)handle_failure(calls, instance,
                         heartbeat_result.ok() ? Status() : heartbeat_result.status());
    lock.lock();
    if (heartbeat_result.ok()) {
      heard_at_ = runner::ProcessPool::now();
    }
    if (heartbeat_result.ok()) {
      take_orders(*heartbeat_result, held);
    }
    // While the worker has tasks, it sends heartbeats more often, because the responses carry
    // cancellations. A task that arrives at an idle worker does not trigger a heartbeat at once.
    // The worker first waits for the shorter interval, within which most tasks finish.
    if (held_.empty()) {
      changed_.wait_for(lock, in_nanos(usual), [&] { return ends_ || !held_.empty(); });
    }
    if (!held_.empty()) {
      changed_.wait_for(lock, in_nanos(std::min(usual, kBusyHeartbeatInterval)),
                        [&] { return ends_; });
    }
  }
}

void ClusterLink::report_all() {
  TaskClient calls(options_);
  std::unique_lock lock(mutex_);
  while (true) {
    has_results_.wait(lock, [this] { return ends_ || !results_.empty() || !refusals_.empty(); });
    if (ends_) {
      return;  // unsent results remain in the journal
    }
    if (!refusals_.empty()) {
      const RejectedAttempts refusal = std::move(refusals_.front());
      refusals_.pop_front();
      lock.unlock();
      give_back(calls, refusal);
      lock.lock();
      continue;
    }
    std::vector<TaskResult> batch;
    size_t bytes = 0;
    while (!results_.empty() && batch.size() < kReportMax && bytes < kReportBytesMax) {
      bytes += results_.front().output.size() + results_.front().message.size();
      batch.push_back(std::move(results_.front()));
      results_.pop_front();
    }
    lock.unlock();
    send(calls, batch);
    lock.lock();
    wake_up();
  }
}

void ClusterLink::give_back(TaskClient& calls, const RejectedAttempts& refusal) {
  log_("returning tasks to the cluster: " + refusal.why);
  Status status = calls.give_back(offer_.pool, refusal.attempts, refusal.why);
  while (!status.ok() && may_pass(status) && !has_ended()) {
    pause(kPause);
    status = calls.give_back(offer_.pool, refusal.attempts, refusal.why);
  }
  forget(refusal.attempts);
}

bool ClusterLink::has_ended() const {
  const std::lock_guard lock(mutex_);
  return ends_;
}

// Retries until the cluster acknowledges the results or rejects them permanently.
void ClusterLink::send(TaskClient& calls, const std::vector<TaskResult>& results) {
  Status status = calls.report(offer_.pool, results);
  while (!status.ok() && may_pass(status)) {
    (void)handle_failure(calls, 0, status);
    pause(kPause);
    if (has_ended()) {
      return;
    }
    status = calls.report(offer_.pool, results);
  }
  // The cluster rejected the batch. Send each result separately, so that only the bad one is lost.
  if (!status.ok() && results.size() > 1) {
    for (const TaskResult& result : results) {
      send(calls, {result});
    }
    return;
  }
  if (!status.ok()) {
    log_("the cluster rejected the result of " + results.front().attempt + ": " + status.message());
  }
  forget(attempts_of(results));
}

}  // namespace quorate::worker
