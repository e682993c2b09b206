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

#include "base/format.h"
#include "programs/runner/process_pool.h"
#include "programs/system/descriptor.h"
#include "programs/system/files.h"
#include "programs/system/stop_signal.h"

namespace quorate::worker {

namespace {

// The journal is a file of started tasks and their results, which survives a crash of the worker.
// At this size, it is rewritten with only the attempts that the cluster has not acknowledged.
constexpr uint64_t kJournalBytesMax = 4 * 1024 * 1024;
constexpr int kJournalMode = 0600;
constexpr uint32_t kJournalFormat = 1;
constexpr std::string_view kFormatPrefix = "format ";
constexpr std::string_view kBeganPrefix = "began ";
constexpr std::string_view kResultPrefix = "result ";
constexpr std::string_view kDonePrefix = "done ";

std::string journal_header() { return str_format("{}{}\n", kFormatPrefix, kJournalFormat); }

Result<TaskResult> parse_result(const std::string& text) {
  const auto result =
      client::decode_response<verbs::TaskResult>(client::parse_body(text, "the journal"));
  RETURN_IF_ERROR(result);
  return from_api_result(*result);
}

}  // namespace

Result<AttemptJournal> AttemptJournal::open(const std::string& path) {
  AttemptJournal journal;
  journal.path_ = path;
  std::ifstream file(path, std::ios::binary);
  const std::string text((std::istreambuf_iterator<char>(file)), std::istreambuf_iterator<char>());
  std::string_view rest = text;
  if (rest.starts_with(kFormatPrefix) && !rest.starts_with(journal_header())) {
    return Status(Code::kPreconditionFailed,
                  path + " was written by a later release: upgrade Quorate, or remove the file");
  }
  // An incomplete last line is ignored: the process died while writing it.
  for (size_t end = rest.find('\n'); end != std::string_view::npos; end = rest.find('\n')) {
    journal.replay_line(rest.substr(0, end));
    rest.remove_prefix(end + 1);
  }
  RETURN_IF_ERROR(journal.rewrite());
  return journal;
}

void AttemptJournal::replay_line(std::string_view line) {
  if (line.starts_with(kBeganPrefix)) {
    unacknowledged_.emplace(line.substr(kBeganPrefix.size()), "");
  } else if (line.starts_with(kDonePrefix)) {
    unacknowledged_.erase(std::string(line.substr(kDonePrefix.size())));
  } else if (line.starts_with(kResultPrefix)) {
    const std::string text(line.substr(kResultPrefix.size()));
    if (const Result<TaskResult> result = parse_result(text); result.ok()) {
      unacknowledged_[result->attempt] = text;
    }
  }
}

std::vector<TaskResult> AttemptJournal::unreported() const {
  std::vector<TaskResult> results;
  for (const auto& [attempt, text] : unacknowledged_) {
    if (text.empty()) {
      TaskResult lost;
      lost.attempt = attempt;
      lost.outcome = runner::Outcome::kLost;
      lost.message = "the worker was killed while it ran this task";
      results.push_back(std::move(lost));
    } else {
      results.push_back(*parse_result(text));
    }
  }
  return results;
}

void AttemptJournal::record_started(const std::vector<std::string>& attempts) {
  std::string lines;
  for (const std::string& attempt : attempts) {
    unacknowledged_.emplace(attempt, "");
    lines.append(kBeganPrefix).append(attempt).append("\n");
  }
  append(lines);
}

void AttemptJournal::record_results(const std::vector<TaskResult>& results) {
  std::string lines;
  for (const TaskResult& result : results) {
    std::string& text = unacknowledged_[result.attempt];
    text = client::json_of(client::RequestFields(to_api_result(result)));
    lines.append(kResultPrefix).append(text).append("\n");
  }
  append(lines);
}

void AttemptJournal::record_acknowledged(const std::vector<std::string>& attempts) {
  std::string lines;
  for (const std::string& attempt : attempts) {
    unacknowledged_.erase(attempt);
    lines.append(kDonePrefix).append(attempt).append("\n");
  }
  append(lines);
  if (size_ > kJournalBytesMax) {
    // If compaction fails (disk full), keep appending and try again after another kJournalBytesMax
    // bytes.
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
  std::string lines = journal_header();
  for (const auto& [attempt, text] : unacknowledged_) {
    lines.append(text.empty() ? kBeganPrefix : kResultPrefix)
        .append(text.empty() ? attempt : text) += '\n';
  }
  Result<system::AtomicFileWriter> writer =
      system::AtomicFileWriter::open(path_, {.mode = kJournalMode});
  RETURN_IF_ERROR(writer);
  system::Descriptor file(::fcntl(::fileno(writer->get()), F_DUPFD_CLOEXEC, 0));
  if (!file.is_open()) {
    return system::write_error(path_);
  }
  RETURN_IF_ERROR(writer->write(lines));
  RETURN_IF_ERROR(writer->finish());
  file_ = std::move(file);
  size_ = lines.size();
  return Status::success();
}

namespace {

constexpr Duration kLeasePollTimeout = Duration::seconds(20);
// The heartbeat interval while tasks run. Cancellations arrive in heartbeat responses, so this
// bounds their delay.
constexpr Duration kBusyHeartbeatInterval = Duration::millis(500);
constexpr int kHeartbeatsPerLease = 3;
constexpr Duration kRetryDelay = Duration::millis(200);  // after a call that failed
constexpr size_t kResultsPerReportMax = 1'000;
constexpr size_t kReportBytesMax = 4 * 1024 * 1024;
constexpr int kReplacementsMax = 3;
constexpr Duration kReplacementWindow = Duration::seconds(30);

std::chrono::nanoseconds to_chrono(Duration duration) {
  return std::chrono::nanoseconds(duration.nanos());
}

// Returns true if the error is transient.
bool is_transient(const Status& status) { return info_of(status.code()).retry != RetrySafety::kNo; }

std::vector<std::string> attempts_of(const std::vector<TaskResult>& results) {
  std::vector<std::string> attempts;
  for (const TaskResult& result : results) {
    attempts.push_back(result.attempt);
  }
  return attempts;
}

}  // namespace

ClusterLink::ClusterLink(const client::Options& options, WorkerOffer offer, AttemptJournal journal,
                         int wake_fd, std::function<void(const std::string&)> log)
    : options_(options),
      offer_(std::move(offer)),
      wake_fd_(wake_fd),
      log_(std::move(log)),
      journal_(std::move(journal)) {
  for (TaskResult& result : journal_.unreported()) {
    held_attempts_.insert(result.attempt);
    results_.push_back(std::move(result));
  }
}

ClusterLink::~ClusterLink() {
  {
    const std::lock_guard lock(mutex_);
    is_stopping_ = true;
    changed_.notify_all();
    has_results_.notify_all();
  }
  for (std::thread& thread : threads_) {
    thread.join();
  }
}

Status ClusterLink::start() {
  TaskClient client(options_, system::StopSignal::is_pending);
  Status status = ensure_registered(client, 0);
  while (!status.ok() && is_transient(status) && !system::StopSignal::is_pending()) {
    log_("waiting for the cluster: " + status.message());
    sleep_for(kRetryDelay * 5);
    status = ensure_registered(client, 0);
  }
  RETURN_IF_ERROR(status);
  threads_.emplace_back([this] { lease_loop(); });
  threads_.emplace_back([this] { heartbeat_loop(); });
  threads_.emplace_back([this] { report_loop(); });
  return Status::success();
}

void ClusterLink::wake_main_thread() const {
  const uint64_t one = 1;
  (void)!write(wake_fd_, &one, sizeof(one));
}

AssignmentUpdates ClusterLink::drain_updates() {
  const std::lock_guard lock(mutex_);
  AssignmentUpdates updates = std::exchange(updates_, {});
  updates.locks_valid_for = client::time_until(locks_valid_until_);
  if (updates.locks_valid_for == Duration()) {
    updates_.leased.swap(updates.leased);
  }
  return updates;
}

std::vector<std::string> ClusterLink::held_attempts() const {
  const std::lock_guard lock(mutex_);
  return {held_attempts_.begin(), held_attempts_.end()};
}

void ClusterLink::record_started(const std::vector<std::string>& attempts) {
  const std::lock_guard lock(mutex_);
  journal_.record_started(attempts);
}

void ClusterLink::report(std::vector<TaskResult> results) {
  const std::lock_guard lock(mutex_);
  journal_.record_results(results);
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

void ClusterLink::mark_acknowledged(const std::vector<std::string>& attempts) {
  const std::lock_guard lock(mutex_);
  journal_.record_acknowledged(attempts);
  for (const std::string& attempt : attempts) {
    held_attempts_.erase(attempt);
  }
}

void ClusterLink::reject_attempts(const std::vector<std::string>& attempts,
                                  const std::string& reason) {
  const std::lock_guard lock(mutex_);
  rejections_.push_back({attempts, reason});
  has_results_.notify_all();
}

bool ClusterLink::is_drained() const {
  const std::lock_guard lock(mutex_);
  return held_attempts_.empty();
}

Status ClusterLink::failure() const {
  const std::lock_guard lock(mutex_);
  return failure_;
}

void ClusterLink::drain() {
  const std::lock_guard lock(mutex_);
  is_draining_ = true;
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

void ClusterLink::sleep_for(Duration duration) {
  std::unique_lock lock(mutex_);
  changed_.wait_for(lock, to_chrono(duration), [this] { return is_stopping_; });
}

// Registers the worker and stores the new registration number in registration_id_.
// `rejected_registration_id` is the number that the cluster has rejected. If registration_id_ !=
// known, another thread has already registered again, and this call does nothing. Only one thread
// registers at a time, because the cluster would treat two concurrent registrations as rival
// workers with the same name.
Status ClusterLink::ensure_registered(TaskClient& client, uint64_t rejected_registration_id) {
  const std::lock_guard register_lock(register_mutex_);
  {
    const std::lock_guard lock(mutex_);
    if (registration_id_ != rejected_registration_id || has_left_) {
      return Status::success();
    }
  }
  const Result<uint64_t> registration_id = client.register_worker(offer_);
  RETURN_IF_ERROR(registration_id);
  std::unique_lock lock(mutex_);
  registration_id_ = *registration_id;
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
// kReplacementsMax of them in quick succession.
bool ClusterLink::check_name_conflict() {
  const std::lock_guard lock(mutex_);
  const Instant now = runner::ProcessPool::now();
  if (now - last_heartbeat_at_ > offer_.lease / 2) {
    return false;
  }
  replacement_count_ = now - replaced_at_ > kReplacementWindow ? 1 : replacement_count_ + 1;
  replaced_at_ = now;
  if (replacement_count_ < kReplacementsMax) {
    return false;
  }
  failure_ = Status(
      Code::kAlreadyExists,
      str_format("another worker of the pool {} is called {}; choose another name with --name",
                 offer_.pool, offer_.name));
  wake_main_thread();
  return true;
}

// Handles the status of a call, and registers again if the cluster no longer knows the worker.
// Returns true if the caller can continue without a pause.
bool ClusterLink::handle_call_status(TaskClient& client, uint64_t registration_id,
                                     const Status& status) {
  if (status.ok()) {
    const std::lock_guard lock(mutex_);
    if (std::exchange(is_cluster_unreachable_, false)) {
      log_("the cluster responds again");
    }
    return true;
  }
  const bool is_unregistered =
      status.code() == Code::kNotFound || status.code() == Code::kLeaseLost;
  if (is_unregistered && !(status.code() == Code::kLeaseLost && check_name_conflict()) &&
      ensure_registered(client, registration_id).ok()) {
    return true;
  }
  const std::lock_guard lock(mutex_);
  if (!is_transient(status) && !is_unregistered) {
    failure_ = status;
    wake_main_thread();
  } else if (!std::exchange(is_cluster_unreachable_, true)) {
    log_("the cluster does not respond; tasks without locks keep running: " + status.message());
  }
  return false;
}

void ClusterLink::lease_loop() {
  TaskClient client(options_, [this] {
    const std::lock_guard lock(mutex_);
    return is_stopping_ || is_draining_;
  });
  uint64_t request_number = 0;
  uint64_t registration_id = 0;
  // The number of the last task lease received; calls.fetch_assigned() long-polls for later ones.
  // If unset, the loop resynchronizes with lease_tasks(), which tells the cluster what this worker
  // holds.
  std::optional<uint64_t> lease_cursor;
  while (true) {
    {
      const std::lock_guard lock(mutex_);
      if (is_stopping_ || is_draining_) {
        break;
      }
      if (registration_id_ != registration_id) {
        lease_cursor = std::nullopt;
      }
      registration_id = registration_id_;
    }
    Result<LeasedTasks> leased =
        lease_cursor
            ? client.fetch_assigned(offer_, registration_id, *lease_cursor, kLeasePollTimeout)
            : client.lease_tasks(offer_, registration_id, ++request_number, held_attempts(),
                                 TaskClient::LeaseMode::kAll);
    if (!leased.ok()) {
      lease_cursor.reset();
      // If the outcome is unknown, the cluster may have leased tasks that never arrived here. Retry
      // at once: lease_tasks() sends the list of attempts that we hold, and the cluster takes back
      // any of our leases that are not on that list.
      if (leased.status().code() != Code::kUnknownOutcome &&
          !handle_call_status(client, registration_id, leased.status())) {
        sleep_for(kRetryDelay);
      }
      continue;
    }
    (void)handle_call_status(client, registration_id, Status());
    // After a long poll that returned no tasks, clear `lease_cursor` to resynchronize: the next
    // iteration then tells the cluster again which attempts this worker holds.
    if (lease_cursor && leased->leases.empty()) {
      lease_cursor = std::nullopt;
    } else {
      lease_cursor = leased->cursor;
    }
    accept_leases(std::move(*leased), registration_id);
  }
  stop_leasing(++request_number);
}

void ClusterLink::accept_leases(LeasedTasks leased, uint64_t registration_id) {
  const std::lock_guard lock(mutex_);
  if (registration_id != registration_id_) {
    return;  // the response is so late that other workers may have these tasks and their locks
  }
  std::erase_if(leased.leases, [this](const Lease& lease) {
    return cancelled_early_.contains(lease.attempt) || !held_attempts_.insert(lease.attempt).second;
  });
  cancelled_early_.clear();  // later responses no longer contain these attempts
  if (!leased.leases.empty()) {
    updates_.leased.push_back(std::move(leased));
    wake_main_thread();
    changed_.notify_all();
  }
}

// Tells the cluster to assign no more tasks, and to take back those that have not arrived here.
void ClusterLink::stop_leasing(uint64_t request_number) {
  TaskClient client(options_, [this] { return is_stopping(); });
  while (!is_stopping()) {
    uint64_t registration_id = 0;
    {
      const std::lock_guard lock(mutex_);
      registration_id = registration_id_;
    }
    const Result<LeasedTasks> leased = client.lease_tasks(
        offer_, registration_id, request_number++, held_attempts(), TaskClient::LeaseMode::kNone);
    if (leased.ok() || !is_transient(leased.status())) {
      return;
    }
    sleep_for(kRetryDelay);
  }
}

// Processes the cancellations in a heartbeat response. A cancellation can arrive before the attempt
// that it cancels. The worker then reports the attempt as lost right away, and adds it to
// cancelled_early_ so that it does not start when it arrives. REQUIRES: mutex_ is held, and `held`
// is sorted.
void ClusterLink::apply_stop_requests(const verbs::HeartbeatResult& heartbeat_result,
                                      const std::vector<std::string>& held) {
  std::vector<std::string> unknown;
  for (const verbs::AttemptId& cancelled : heartbeat_result.attempts_to_stop) {
    const std::string attempt = text_of(cancelled);
    const bool is_known =
        std::binary_search(held.begin(), held.end(), attempt) || held_attempts_.contains(attempt);
    if (is_known) {
      updates_.cancelled.push_back(attempt);
    } else if (cancelled_early_.insert(attempt).second) {
      unknown.push_back(attempt);
    }
  }
  for (const std::string& attempt : unknown) {
    results_.push_back({.attempt = attempt, .outcome = runner::Outcome::kLost});
  }
  if (!heartbeat_result.attempts_to_stop.empty()) {
    has_results_.notify_all();
    wake_main_thread();
  }
}

void ClusterLink::heartbeat_loop() {
  TaskClient client(options_);
  const Duration heartbeat_interval = offer_.lease / kHeartbeatsPerLease;
  std::unique_lock lock(mutex_);
  while (!is_stopping_) {
    const uint64_t registration_id = registration_id_;
    const std::vector<std::string> held(held_attempts_.begin(), held_attempts_.end());
    lock.unlock();
    const client::LeaseClock::time_point sent_at = client::LeaseClock::now();
    const Result<verbs::HeartbeatResult> heartbeat_result =
        client.send_heartbeat(offer_, registration_id, held);
    (void)handle_call_status(client, registration_id,
                             heartbeat_result.ok() ? Status() : heartbeat_result.status());
    lock.lock();
    if (heartbeat_result.ok()) {
      last_heartbeat_at_ = runner::ProcessPool::now();
      locks_valid_until_ =
          sent_at + client::nanos(offer_.lease - lock_grace_period(offer_.lease) * 2);
      apply_stop_requests(*heartbeat_result, held);
      if (!updates_.leased.empty()) {
        wake_main_thread();
      }
    }
    // While the worker has tasks, it sends heartbeats more often, because the responses carry
    // cancellations. Both intervals count from the start of the last heartbeat, as the lease does.
    const auto time_until_after = [sent_at](Duration interval) {
      return sent_at + client::nanos(interval) - client::LeaseClock::now();
    };
    if (held_attempts_.empty()) {
      changed_.wait_for(lock, time_until_after(heartbeat_interval),
                        [&] { return is_stopping_ || !held_attempts_.empty(); });
    }
    if (!held_attempts_.empty()) {
      changed_.wait_for(lock,
                        time_until_after(std::min(heartbeat_interval, kBusyHeartbeatInterval)),
                        [&] { return is_stopping_; });
    }
  }
}

void ClusterLink::report_loop() {
  TaskClient client(options_);
  std::unique_lock lock(mutex_);
  while (true) {
    has_results_.wait(lock,
                      [this] { return is_stopping_ || !results_.empty() || !rejections_.empty(); });
    if (is_stopping_) {
      return;  // unsent results remain in the journal
    }
    if (!rejections_.empty()) {
      const RejectedAttempts rejection = std::move(rejections_.front());
      rejections_.pop_front();
      lock.unlock();
      return_attempts(client, rejection);
      lock.lock();
      continue;
    }
    std::vector<TaskResult> batch;
    size_t bytes = 0;
    while (!results_.empty() && batch.size() < kResultsPerReportMax && bytes < kReportBytesMax) {
      bytes += results_.front().output.size() + results_.front().message.size();
      batch.push_back(std::move(results_.front()));
      results_.pop_front();
    }
    lock.unlock();
    send(client, batch);
    lock.lock();
    wake_main_thread();
  }
}

void ClusterLink::return_attempts(TaskClient& client, const RejectedAttempts& rejection) {
  log_("returning tasks to the cluster: " + rejection.reason);
  Status status = client.return_attempts(offer_.pool, rejection.attempts, rejection.reason);
  while (!status.ok() && is_transient(status) && !is_stopping()) {
    sleep_for(kRetryDelay);
    status = client.return_attempts(offer_.pool, rejection.attempts, rejection.reason);
  }
  mark_acknowledged(rejection.attempts);
}

bool ClusterLink::is_stopping() const {
  const std::lock_guard lock(mutex_);
  return is_stopping_;
}

// Retries until the cluster acknowledges the results or rejects them permanently.
void ClusterLink::send(TaskClient& client, const std::vector<TaskResult>& results) {
  Status status = client.report(offer_.pool, results);
  while (!status.ok() && is_transient(status)) {
    (void)handle_call_status(client, 0, status);
    sleep_for(kRetryDelay);
    if (is_stopping()) {
      return;
    }
    status = client.report(offer_.pool, results);
  }
  // The cluster rejected the batch. Send each result separately, so that only the bad one is lost.
  if (!status.ok() && results.size() > 1) {
    for (const TaskResult& result : results) {
      send(client, {result});
    }
    return;
  }
  if (!status.ok()) {
    log_(str_format("the cluster rejected the result of {}: {}", results.front().attempt,
                    status.message()));
  }
  mark_acknowledged(attempts_of(results));
}

}  // namespace quorate::worker
