// SPDX-License-Identifier: Apache-2.0
// quorate lock NAME... -- CMD: acquires one or more locks, and lets the command run only while they
// are held.
//
// By default, the locks are held by a new lock owner. A background thread (LeaseRenewer) renews the
// owner's lease, and the owner is closed at the end. If the lease expires, or another client
// force-releases a lock, the command gets SIGTERM, and SIGKILL after a grace period.
//
// An owner given with --owner may be shared with another process, such as an enclosing `quorate
// lock`. Such an owner is not closed; only the locks acquired here are released.
#include <dirent.h>
#include <sys/prctl.h>
#include <sys/types.h>
#include <sys/wait.h>
#include <unistd.h>

#include <algorithm>
#include <atomic>
#include <cerrno>
#include <charconv>
#include <chrono>
#include <condition_variable>
#include <cstdint>
#include <cstdlib>
#include <cstring>
#include <fstream>
#include <functional>
#include <map>
#include <memory>
#include <mutex>
#include <string>
#include <string_view>
#include <thread>
#include <utility>
#include <vector>

#include "base/format.h"
#include "base/time.h"
#include "clients/http/lease_clock.h"
#include "clients/http/verbs.h"
#include "programs/cli/commands/lock.h"
#include "programs/cli/table.h"
#include "programs/system/stop_signal.h"
#include "programs/system/subprocess.h"
#include "service/lock/answers.h"

namespace quorate::cli {

// Child: the command that runs under a lock, with all of its descendants.
//
// Terminating a script does not terminate its children, which would keep working without the lock.
// So this process becomes a subreaper (it adopts orphaned descendants), and finds all descendants
// by walking the process tree. This approach leaves process groups and terminals unchanged, and
// works even if the command starts its own session. A process may have only one Child.

class Child {
 public:
  // `signals` must outlive this object.
  explicit Child(const system::StopSignal& signals);
  // Fails if no process can be created. A command that cannot be executed exits as in a shell.
  [[nodiscard]] Status start(const std::vector<std::string>& command);
  // Waits briefly for a signal, and forwards it to the command. Signals from the terminal are not
  // forwarded, because the command receives them directly.
  void forward_signals() const;
  // True once the command itself has ended.
  [[nodiscard]] bool has_exited();
  // Returns true once all descendants of the command have ended too.
  [[nodiscard]] bool have_all_exited();
  // Sends the signal to the command and to all processes that it started.
  void signal_all(int number) const;
  // The exit code of the command, as a shell reports it. REQUIRES: has_exited().
  [[nodiscard]] int exit_code() const { return exit_code_; }

 private:
  const system::StopSignal& signals_;
  pid_t pid_ = -1;
  bool has_exited_ = false;
  int exit_code_ = 0;
};

namespace {

constexpr Duration kChildPollInterval = Duration::millis(20);

// Returns the stop signals that were ignored at startup, as under nohup, or else the other ones.
// An ignored signal stays ignored, in this process and in the command.
std::vector<int> stop_signals(bool are_ignored) {
  std::vector<int> numbers = {SIGTERM, SIGHUP, SIGINT, SIGQUIT};
  std::erase_if(numbers,
                [=](int number) { return system::is_signal_ignored(number) != are_ignored; });
  return numbers;
}

// Returns the parent pid of a process, or zero if the process has ended or is a zombie. It reads
// /proc/PID/stat, which has the form "pid (name) state parent ...". The name may contain any
// character.
pid_t parent_of(const std::string& pid_text) {
  std::ifstream file(str_format("/proc/{}/stat", pid_text));
  std::string line;
  std::getline(file, line, '\0');
  const size_t end = line.rfind(')');
  if (end == std::string::npos || line.size() < end + 4 || line[end + 2] == 'Z') {
    return 0;
  }
  pid_t parent = 0;
  (void)std::from_chars(line.data() + end + 4, line.data() + line.size(), parent);
  return parent;
}

// Returns all descendants of this process.
std::vector<pid_t> descendants() {
  std::multimap<pid_t, pid_t> children;
  DIR* const proc_directory = opendir("/proc");
  for (const dirent* entry = proc_directory == nullptr ? nullptr : readdir(proc_directory);
       entry != nullptr; entry = readdir(proc_directory)) {
    const std::string name = entry->d_name;
    pid_t pid = 0;
    const auto [end, error] = std::from_chars(name.data(), name.data() + name.size(), pid);
    if (error == std::errc() && end == name.data() + name.size()) {
      children.emplace(parent_of(name), pid);
    }
  }
  if (proc_directory != nullptr) {
    closedir(proc_directory);
  }
  std::vector<pid_t> found = {getpid()};
  for (size_t at = 0; at < found.size(); ++at) {
    const auto [begin, end] = children.equal_range(found[at]);
    for (auto child = begin; child != end; ++child) {
      found.push_back(child->second);
    }
  }
  found.erase(found.begin());
  return found;
}

}  // namespace

Child::Child(const system::StopSignal& signals) : signals_(signals) {
  prctl(PR_SET_CHILD_SUBREAPER, 1);
}

Status Child::start(const std::vector<std::string>& command) {
  // The command must end if this process dies, because nobody renews the lease then.
  Result<system::Subprocess> process = system::Subprocess::spawn(
      {command},
      {.parent_death_signal = SIGTERM, .ignored_signals = stop_signals(/*are_ignored=*/true)});
  RETURN_IF_ERROR(process);
  if (const int error = process->exec_error(); error != 0) {
    system::write_all(STDERR_FILENO,
                      str_format("quorate: {}: {}\n", command[0], std::strerror(error)));
    has_exited_ = true;
    exit_code_ = error == ENOENT ? system::kExitNotFound : system::kExitNotExecutable;
    return Status::success();
  }
  pid_ = process->release();  // has_exited() reaps it, together with the adopted orphans
  return Status::success();
}

void Child::forward_signals() const {
  const std::optional<system::ReceivedSignal> received = signals_.wait(kChildPollInterval);
  // Forward nothing once the command has ended, because its pid may have been reused.
  if (received.has_value() && !received->is_from_terminal && !has_exited_) {
    kill(pid_, received->number);
  }
}

bool Child::has_exited() {
  int status = 0;
  for (pid_t exited_pid = waitpid(-1, &status, WNOHANG); exited_pid > 0;
       exited_pid = waitpid(-1, &status, WNOHANG)) {
    if (exited_pid == pid_) {
      has_exited_ = true;
      if (WIFEXITED(status)) {
        exit_code_ = WEXITSTATUS(status);
      } else {
        exit_code_ = system::kExitBySignal + WTERMSIG(status);
      }
    }
  }
  return has_exited_;
}

bool Child::have_all_exited() { return has_exited() && descendants().empty(); }

void Child::signal_all(int number) const {
  for (const pid_t descendant : descendants()) {
    kill(descendant, number);
  }
}

// LockAcquisition: the request for the locks that "quorate lock run" acquires together for its
// command. The request may wait for a day, so it must survive lost connections, stopped nodes and
// the expiry of its idempotency key.
//
// Closing the lock owner is the simplest way to abandon the request, but is not possible if another
// process shares the owner. The LockAcquisition must then cancel its wait, and release any locks
// that were granted in the meantime.

class LockAcquisition {
 public:
  using Clock = client::LeaseClock;
  using ShouldGiveUp = std::function<bool()>;

  // The strings that `items` point to must outlive the LockAcquisition.
  LockAcquisition(const CommandContext& context, const std::string& owner, LockItems items);

  // Records which locks and permits the owner holds before the acquire is sent. If the response is
  // lost, query_outcome() compares with these counts to tell whether the acquire was granted.
  void record_prior_holds(const service::lock::OwnerDetails& owner);
  // Acquires the locks, waiting up to `wait`, and returns the fencing token. REQUIRES: the lock
  // owner, which holds the locks under one lease, has been created in the cluster.
  [[nodiscard]] Result<uint64_t> acquire(Duration wait, const ShouldGiveUp& should_give_up);
  // Cancels the wait, or releases what was granted. Another thread may call this during acquire(),
  // which then sends no further requests. Each request of this function ends within `timeout`.
  void withdraw(Duration timeout);
  // Undoes acquire(): releases one re-entrant hold of each lock, or the permits that were taken.
  // Returns false if the owner had already lost one of the locks.
  bool release(client::HttpClient& http) const;

 private:
  struct AcquireOutcome {
    uint64_t token = 0;   // 0: the locks were not granted
    uint64_t ticket = 0;  // the ticket of the wait; 0: the owner does not wait
  };
  struct Request {
    service::lock::Acquire verb;
    std::string key = {};  // the idempotency key; empty until the request is sent
    Clock::time_point sent_at = {};
  };

  template <class V>
  [[nodiscard]] client::ResponseOrError<V> send(
      client::HttpClient& http, const V& verb,
      client::HttpRequest request = client::with_idempotency_key()) const {
    return client::call_verb(http, verb, std::move(request), domain_field(context_));
  }
  // Finds out whether the locks were granted, by comparing the locks that the owner holds now with
  // those it held before. This is needed once the cluster has forgotten the request's idempotency
  // key.
  [[nodiscard]] Result<AcquireOutcome> query_outcome(client::HttpClient& http,
                                                     const ShouldGiveUp& should_give_up) const;
  // Resends an acquire request with the same idempotency key, only to learn its outcome. If the
  // request is still queued for the locks, it stays queued, and this call does not wait for it.
  [[nodiscard]] Result<AcquireOutcome> poll_acquire(client::HttpClient& http,
                                                    Request request) const;

  const CommandContext& context_;
  const std::string owner_;
  const service::lock::OwnerRef owner_ref_ = {.owner = owner_};
  const LockItems items_;
  // Hold counts by lock name, before the claim.
  std::map<std::string, uint64_t, std::less<>> prior_holds_;
  std::mutex mutex_;
  Request request_;            // the most recent request; guarded by mutex_
  bool is_withdrawn_ = false;  // guarded by mutex_; once it is set, request_ no longer changes
};

namespace lock = service::lock;
using client::time_until;

// The Acquire request carries no lease duration, because that was set when the owner was created.
LockAcquisition::LockAcquisition(const CommandContext& context, const std::string& owner,
                                 LockItems items)
    : context_(context), owner_(owner), items_(std::move(items)), request_{{owner_ref_, items_}} {}

void LockAcquisition::record_prior_holds(const lock::OwnerDetails& owner) {
  for (const lock::HeldLock& held_lock : owner.held_locks) {
    prior_holds_[std::string(held_lock.name)] = held_lock.count;
  }
}

// If a response is lost, the HTTP client repeats the request with the same idempotency key, so the
// lock is acquired only once. This loop sends a new request, with the remaining wait time, in two
// cases: a node cancelled the wait because the connection closed, or the idempotency key has
// expired.
Result<uint64_t> LockAcquisition::acquire(Duration wait, const ShouldGiveUp& should_give_up) {
  const Clock::time_point end = Clock::now() + client::nanos(wait);
  for (;;) {
    const Duration remaining = time_until(end);
    std::unique_lock guard(mutex_);
    if (is_withdrawn_) {
      return Status(Code::kUnavailable, "the wait was cancelled");
    }
    request_.verb.wait = remaining;
    request_.key = client::new_idempotency_key();
    request_.sent_at = Clock::now();
    const lock::Acquire verb = request_.verb;
    client::HttpRequest request = client::with_idempotency_key(request_.key);
    guard.unlock();
    request.is_blocking = true;
    request.is_cancelled = should_give_up;
    client::HttpClient http = context_.blocking_client(remaining);
    const auto response = send(http, verb, request);
    const Result<uint64_t> answer = response.ok() ? Result<uint64_t>(response->token.value())
                                                  : Result<uint64_t>(response.status());
    const bool is_key_expired = response.status().reason() == Reason::kOutsideDedupWindow;
    const bool should_retry = http.was_wait_interrupted() || is_key_expired;
    if (is_key_expired) {
      const Result<AcquireOutcome> outcome = query_outcome(http, should_give_up);
      if (!outcome.ok()) {
        return answer;
      }
      if (outcome->token != 0) {
        return outcome->token;
      }
      guard.lock();
      if (!is_withdrawn_) {
        // The request may still be queued, and may be granted before the retry arrives. Pass its id
        // (ticket), so that the retry returns that grant instead of acquiring the locks again.
        request_.verb.ticket = lock::Ticket(outcome->ticket);
      }
      guard.unlock();
    }
    if (!should_retry || Clock::now() >= end || should_give_up()) {
      return answer;
    }
    std::this_thread::sleep_for(kWaitRetryDelay);
  }
}

Result<LockAcquisition::AcquireOutcome> LockAcquisition::query_outcome(
    client::HttpClient& http, const ShouldGiveUp& should_give_up) const {
  const auto owner =
      send(http, lock::GetOwner{owner_ref_}, {.idempotent = true, .is_cancelled = should_give_up});
  RETURN_IF_ERROR(owner);
  if (!owner->has("wait")) {
    return Status(Code::kCorrupted, "the response does not describe a lock owner");
  }
  if (owner->wait.state == lock::WaitState::kWaiting) {
    return AcquireOutcome{.ticket = owner->wait.ticket.value()};
  }
  AcquireOutcome outcome;
  for (const lock::Acquire::Item& item : items_) {
    const auto prior_hold = prior_holds_.find(item.name);
    const auto current_hold =
        std::ranges::find(owner->held_locks, item.name, &lock::HeldLock::name);
    if (current_hold == owner->held_locks.end() ||
        current_hold->count <= (prior_hold == prior_holds_.end() ? 0 : prior_hold->second)) {
      return AcquireOutcome();
    }
    outcome.token = std::max(outcome.token, current_hold->token.value());
  }
  return outcome;
}

Result<LockAcquisition::AcquireOutcome> LockAcquisition::poll_acquire(client::HttpClient& http,
                                                                      Request request) const {
  request.verb.background = true;
  client::HttpRequest http_request = client::with_idempotency_key(request.key);
  http_request.idempotency_key_age = Duration::nanos((Clock::now() - request.sent_at).count());
  const auto response = send(http, request.verb, http_request);
  if (response.status().reason() == Reason::kOutsideDedupWindow) {
    return query_outcome(http, {});
  }
  RETURN_IF_ERROR(response);
  return AcquireOutcome{.token = response->token.value(), .ticket = response->ticket.value()};
}

void LockAcquisition::withdraw(Duration timeout) {
  std::unique_lock guard(mutex_);
  is_withdrawn_ = true;
  const Request request = request_;
  guard.unlock();
  if (request.key.empty()) {
    return;
  }
  client::Options options = context_.client_options();
  options.timeout = options.attempt_timeout = std::min(options.timeout, timeout);
  client::HttpClient http(options);
  const Result<AcquireOutcome> outcome = poll_acquire(http, request);
  bool is_granted = outcome.ok() && outcome->token != 0;
  if (outcome.ok() && outcome->ticket != 0) {
    const lock::Ticket ticket(outcome->ticket);
    const auto cancelled = send(http, lock::Cancel{owner_ref_, ticket});
    if (cancelled.ok() && !cancelled->cancelled) {
      const auto wait = send(http, lock::GetWait{owner_ref_}, {.idempotent = true});
      is_granted = wait.ok() && wait->ticket == ticket && wait->state == lock::WaitState::kGranted;
    }
  }
  if (is_granted) {
    (void)release(http);
  }
}

bool LockAcquisition::release(client::HttpClient& http) const {
  bool were_all_held = true;
  for (const lock::Acquire::Item& item : items_) {
    const uint64_t count = item.mode == lock::Mode::kPermits ? item.permits : 1;
    const auto released = send(http, lock::Release{owner_ref_, item.name, count});
    were_all_held = released.status().code() != Code::kNotFound && were_all_held;
  }
  return were_all_held;
}

// LeaseRenewer: a thread that renews the lease of a lock's owner, and detects when the lease is
// lost.
//
// Expiry is judged by the local clock. The lease is counted from just before the last successful
// renewal was sent, so network delays cannot make the lease seem longer. A late response does not
// revive an expired lease. Another client may also break (force-release) a lock, which the next
// renewal reports.

class LeaseRenewer {
 public:
  using Clock = client::LeaseClock;

  // `renewal` is the request that renews the lease. `lease_started_at` is the start of the current
  // lease. REQUIRES: the call that created or last renewed the lock owner began at
  // `lease_started_at`.
  LeaseRenewer(client::Options options, client::HttpRequest renewal, Duration lease,
               Clock::time_point lease_started_at);
  ~LeaseRenewer();
  LeaseRenewer(const LeaseRenewer&) = delete;
  LeaseRenewer& operator=(const LeaseRenewer&) = delete;

  // set_hold_check() registers a callback that checks whether the command's locks are still held.
  // The renewing thread runs the callback whenever a renewal reports that one of the owner's locks
  // was force-released. If the callback returns false, the lock counts as lost. After an error, the
  // callback runs again after the next renewal.
  using StillHeldCheck = std::function<Result<bool>(client::HttpClient& http)>;
  void set_hold_check(StillHeldCheck hold_check);
  [[nodiscard]] bool lost() const;

 private:
  [[nodiscard]] bool still_holds_locks(client::HttpClient& http, uint64_t broken_count);
  void run(const client::Options& options, const client::HttpRequest& request);

  const std::chrono::nanoseconds lease_;
  std::atomic<Clock::time_point> valid_until_;
  mutable std::atomic<bool> lost_ = false;
  std::mutex mutex_;
  std::condition_variable wake_;
  bool is_stopping_ = false;  // this and the next member are guarded by mutex_
  StillHeldCheck hold_check_;
  uint64_t last_broken_count_ = 0;  // only used by the thread
  std::thread thread_;
};

LeaseRenewer::LeaseRenewer(client::Options options, client::HttpRequest renewal, Duration lease,
                           Clock::time_point lease_started_at)
    : lease_(client::nanos(lease)), valid_until_(lease_started_at + lease_) {
  // A renewal request that hangs must time out early enough for a retry before the lease expires.
  options.timeout = Duration::nanos(lease.nanos() / 3);
  options.attempt_timeout = Duration::nanos(lease.nanos() / 6);
  thread_ = std::thread([this, options, call = std::move(renewal)] { run(options, call); });
}

LeaseRenewer::~LeaseRenewer() {
  {
    const std::lock_guard guard(mutex_);
    is_stopping_ = true;
  }
  wake_.notify_all();
  thread_.join();
}

void LeaseRenewer::set_hold_check(StillHeldCheck hold_check) {
  const std::lock_guard guard(mutex_);
  hold_check_ = std::move(hold_check);
}

bool LeaseRenewer::still_holds_locks(client::HttpClient& http, uint64_t broken_count) {
  StillHeldCheck hold_check;
  {
    const std::lock_guard guard(mutex_);
    hold_check = hold_check_;
  }
  if (!hold_check || broken_count == last_broken_count_) {
    return true;
  }
  const Result<bool> still_held = hold_check(http);
  if (still_held.ok()) {
    last_broken_count_ = broken_count;
  }
  return !still_held.ok() || *still_held;
}

bool LeaseRenewer::lost() const {
  if (Clock::now() >= valid_until_.load()) {
    lost_ = true;
  }
  return lost_;
}

void LeaseRenewer::run(const client::Options& options, const client::HttpRequest& request) {
  client::HttpClient http(options);
  std::unique_lock guard(mutex_);
  while (!is_stopping_ && !lost()) {
    guard.unlock();
    const Clock::time_point sent_at = Clock::now();
    const auto answer =
        client::decode_response<service::lock::OwnerLease>(client::body_of(http.call(request)));
    if (answer.status().code() == Code::kLeaseLost) {
      lost_ = true;
    } else if (answer.ok() && !lost()) {
      valid_until_ = sent_at + lease_;
      if (!still_holds_locks(http, answer->force_released_count)) {
        lost_ = true;
      }
    }
    guard.lock();
    const auto pause = lease_ / (answer.ok() ? 3 : 20);
    wake_.wait_for(guard, pause, [this] { return is_stopping_; });
  }
}

namespace lock = service::lock;
using client::nanos;

namespace {

using Clock = LeaseRenewer::Clock;

// The exit code that reports a lost lock. The command was then stopped, or never started.
constexpr int kExitLockLost = 5;
// The lock service rejects longer waits.
constexpr Duration kWaitMax = Duration::seconds(86'400);
// The timeout of each cleanup request after a signal. It is short, so that the process exits soon
// even if no node responds.
constexpr Duration kReleaseTimeout = Duration::seconds(1);

Result<Duration> duration_flag(const Arguments& arguments, std::string_view flag,
                               Duration default_value) {
  const auto text = arguments.value(flag);
  if (text) {
    return parse_duration_flag(*text, flag, {.max = kWaitMax});
  }
  return default_value;
}

// Waits until the command has ended. Returns true if it was stopped because the lease was lost;
// then all processes that it started were stopped too.
bool forward_signals(Child& child, const LeaseRenewer& renewer, Duration grace) {
  while (!child.has_exited()) {
    child.forward_signals();
    if (renewer.lost()) {
      break;
    }
  }
  if (!renewer.lost()) {
    return false;
  }
  child.signal_all(SIGTERM);
  child.signal_all(SIGCONT);  // a stopped process must run to handle the signal
  const Clock::time_point kill_at = Clock::now() + nanos(grace);
  while (!child.have_all_exited()) {
    child.forward_signals();
    if (Clock::now() >= kill_at) {
      child.signal_all(SIGKILL);  // repeat: the processes may have forked meanwhile
    }
  }
  return true;
}

// ---- the lock -----------------------------------------------------------------------------------

struct LockRunOptions {
  std::vector<std::string> names;  // the names of the locks
  std::vector<std::string> command;
  std::string owner;
  // The user passed --owner, so other processes may use the same owner.
  bool has_explicit_owner = false;
  Duration lease;
  Duration wait;
  Duration grace;
  std::unique_ptr<LockAcquisition> acquisition;
  [[nodiscard]] lock::OwnerRef owner_ref() const { return {.owner = owner}; }
};

Result<LockRunOptions> read_run_options(const CommandContext& context) {
  const Arguments& arguments = context.arguments();
  const std::vector<std::string>& words = arguments.words;
  const size_t name_count = std::max<size_t>(arguments.words_before_dashes.value_or(1), 1);
  if (name_count >= words.size()) {
    return Status(Code::kInvalidArgument, "there is no command after the lock names");
  }
  const auto command = words.begin() + static_cast<std::ptrdiff_t>(name_count);
  const bool is_try = arguments.has("--try");
  if (is_try && arguments.has("--wait")) {
    return Status(Code::kInvalidArgument, "--try and --wait cannot be used together");
  }
  const Result<Duration> lease = duration_flag(arguments, "--lease", Duration::seconds(10));
  const Result<Duration> wait = duration_flag(arguments, "--wait", is_try ? Duration() : kWaitMax);
  const Result<Duration> grace = duration_flag(arguments, "--grace", Duration::seconds(5));
  Result<LockItems> items = lock_items_of(context, Names(words).first(name_count));
  RETURN_IF_ERROR(lease);
  RETURN_IF_ERROR(wait);
  RETURN_IF_ERROR(grace);
  RETURN_IF_ERROR(items);
  const auto owner_flag = arguments.value("--owner");
  LockRunOptions options{{words.begin(), command},
                         {command, words.end()},
                         owner_flag.value_or(new_owner_name()),
                         owner_flag.has_value(),
                         *lease,
                         *wait,
                         *grace,
                         nullptr};
  options.acquisition =
      std::make_unique<LockAcquisition>(context, options.owner, std::move(*items));
  return options;
}

// Creates or renews the owner of the locks. An owner named with --owner may be in use by another
// process, so its lease is never shortened.
Status open_owner(CommandContext& context, LockRunOptions& options) {
  Duration lease = options.lease;
  if (options.has_explicit_owner) {
    const auto existing = call_verb(context, lock::GetOwner{options.owner_ref()}, {"--domain"});
    if (existing.ok()) {
      options.acquisition->record_prior_holds(*existing);
      lease = std::max(lease, existing->lease);
    } else if (existing.status().code() != Code::kNotFound) {
      return existing.status();
    }
  }
  return call_verb(context, lock::OpenOwner{options.owner_ref(), lease}, {"--domain"});
}

// Releases the locks after the command has ended. If no node can be reached, they stay held until
// the lease expires. Returns false if a lock was already lost.
bool release_locks(CommandContext& context, const LockRunOptions& options) {
  if (!options.has_explicit_owner) {
    const auto closed = call_verb(context, lock::CloseOwner{options.owner_ref()}, {"--domain"});
    return !closed.ok() || closed->released >= options.names.size();
  }
  client::HttpClient http(context.client_options());
  return options.acquisition->release(http);
}

// Abandons the wait for the locks, after a signal or when the cluster could not be reached.
void cancel_acquire(const CommandContext& context, const LockRunOptions& run_options) {
  if (run_options.has_explicit_owner) {
    return run_options.acquisition->withdraw(kReleaseTimeout);
  }
  client::Options options = context.client_options();
  options.timeout = options.attempt_timeout = std::min(options.timeout, kReleaseTimeout);
  client::HttpClient http(options);
  (void)client::call_verb(http, lock::CloseOwner{run_options.owner_ref()}, {},
                          domain_field(context));
}

// Prints who holds each lock, so that the user knows the reason for a possibly long wait.
void print_holders(CommandContext& context, const LockRunOptions& options) {
  const Arguments& arguments = context.arguments();
  const bool is_exclusive = !arguments.has("--shared") && !arguments.has("--permits");
  for (const std::string& name : options.names) {
    std::string holders;
    if (is_exclusive && options.wait > Duration()) {
      holders = describe_holders(context, name);
    }
    if (!holders.empty() && !holders.contains(options.owner)) {
      context.io().error(
          str_format("waiting: {} is held by {}\n", escape_for_terminal(name), holders));
    }
  }
}

// The result of acquiring the locks. The thread in `renewer` renews the owner's lease from then on.
struct AcquiredLocks {
  std::unique_ptr<LeaseRenewer> renewer;
  Result<uint64_t> token;  // the token
};

AcquiredLocks acquire_locks(CommandContext& context, const system::StopSignal& signals,
                            LockRunOptions& options) {
  const system::SignalListener interruption(signals, [&](int number) {
    cancel_acquire(context, options);
    system::exit_by_signal(number);
  });
  const Clock::time_point lease_started_at = Clock::now();
  const Status opened = open_owner(context, options);
  if (!opened.ok()) {
    return {nullptr, opened};
  }
  print_holders(context, options);
  const lock::Renew renew = {options.owner_ref()};
  auto renewer = std::make_unique<LeaseRenewer>(
      context.client_options(),
      client::make_http_request(renew.kVerb, client::RequestFields(renew), {.idempotent = true},
                                domain_field(context)),
      options.lease, lease_started_at);
  Result<uint64_t> answer = options.acquisition->acquire(
      options.wait, [raw_renewer = renewer.get()] { return raw_renewer->lost(); });
  return {std::move(renewer), std::move(answer)};
}

// Warns if this process runs under a parent "quorate lock" that holds the same lock. The two would
// wait for each other. The cluster cannot detect this deadlock, because they use different owners.
void warn_of_self_deadlock(CommandContext& context, const LockRunOptions& options) {
  const char* const name = std::getenv("QUORATE_LOCK_NAME");
  const char* const owner = std::getenv("QUORATE_LOCK_OWNER");
  const bool is_held =
      name != nullptr && owner != nullptr && std::ranges::contains(options.names, name);
  if (is_held && !options.has_explicit_owner && options.wait > Duration() &&
      !context.arguments().has("--shared")) {
    context.io().error(
        "quorate: a parent command already holds this lock, so waiting for it may deadlock; to "
        "re-enter the lock, pass --owner \"$QUORATE_LOCK_OWNER\"\n");
  }
}

// Returns true if the owner still holds every lock named in `options`.
Result<bool> owner_holds_all_locks(client::HttpClient& http, const LockRunOptions& options,
                                   const client::ExtraFields& domain) {
  for (const std::string& name : options.names) {
    const auto lock =
        client::call_verb(http, lock::Info{.name = name}, {.idempotent = true}, domain);
    if (lock.status().code() == Code::kNotFound) {
      return false;
    }
    RETURN_IF_ERROR(lock);
    if (!lock->has("holders")) {
      return Status(Code::kCorrupted, "the response does not list the holders");
    }
    const bool lists_all_holders = lock->holders.size() >= lock->holder_count;
    if (lists_all_holders &&
        std::ranges::count(lock->holders, options.owner, &lock::Holder::owner) == 0) {
      return false;
    }
  }
  return true;
}

// Returns the fencing token of the first lock. `granted_token` is the largest token of all the
// acquired locks, and is usually the first lock's token too. But an owner given with --owner may
// already have held the first lock, with an older token. For such an owner, the token is read from
// the cluster.
uint64_t token_of(CommandContext& context, const LockRunOptions& options, uint64_t granted_token) {
  if (!options.has_explicit_owner || options.names.size() == 1) {
    return granted_token;
  }
  const auto lock = call_verb(context, lock::Info{.name = options.names.front()}, {"--domain"});
  if (!lock.ok()) {
    return granted_token;
  }
  const auto own_hold = std::ranges::find(lock->holders, options.owner, &lock::Holder::owner);
  if (own_hold == lock->holders.end()) {
    return granted_token;
  }
  return own_hold->token.value();
}

ExitCode report_lost_before_start(CommandContext& context) {
  context.io().error("quorate: the lock was lost before the command began; it did not run\n");
  return static_cast<ExitCode>(kExitLockLost);
}

// REQUIRES: the locks were granted.
ExitCode run_with_locks(CommandContext& context, const system::StopSignal& signals,
                        const LockRunOptions& options, const AcquiredLocks& acquired) {
  const std::string token = std::to_string(token_of(context, options, *acquired.token));
  setenv("QUORATE_LOCK_TOKEN", token.c_str(), 1);
  setenv("QUORATE_LOCK_NAME", options.names.front().c_str(), 1);
  setenv("QUORATE_LOCK_OWNER", options.owner.c_str(), 1);
  acquired.renewer->set_hold_check(
      [&options, domain = domain_field(context)](client::HttpClient& http) {
        return owner_holds_all_locks(http, options, domain);
      });
  Child child(signals);
  // This process may have been suspended since the grant, so check that the lease is still valid.
  if (acquired.renewer->lost()) {
    return report_lost_before_start(context);
  }
  if (const Status started = child.start(options.command); !started.ok()) {
    return context.fail(started);
  }
  if (forward_signals(child, *acquired.renewer, options.grace)) {
    context.io().error("quorate: the lock was lost; the command was sent SIGTERM\n");
    return static_cast<ExitCode>(kExitLockLost);
  }
  return static_cast<ExitCode>(child.exit_code());
}

// Handles a failed acquire. If the request may still be queued, it is cancelled. This matters for
// an owner given with --owner, which other processes may keep alive: the owner could get the lock
// after this process has exited, and nobody would release it.
ExitCode handle_acquire_failure(CommandContext& context, const LockRunOptions& options,
                                const AcquiredLocks& acquired) {
  const Code code = acquired.token.status().code();
  if (options.has_explicit_owner && (code == Code::kUnavailable || code == Code::kUnknownOutcome)) {
    cancel_acquire(context, options);
  }
  if (acquired.renewer->lost()) {
    return report_lost_before_start(context);
  }
  return report_acquire_failure(context, acquired.token.status(), options.names);
}

}  // namespace

ExitCode lock_run(CommandContext& context) {
  const system::StopSignal signals(stop_signals(/*are_ignored=*/false));  // before any thread
  Result<LockRunOptions> options = read_run_options(context);
  if (!options.ok()) {
    return context.usage_error(options.status().message());
  }
  warn_of_self_deadlock(context, *options);
  AcquiredLocks acquired = acquire_locks(context, signals, *options);
  if (acquired.renewer == nullptr) {
    return context.fail(acquired.token.status());
  }
  const bool is_granted = acquired.token.ok();
  const ExitCode exit = is_granted ? run_with_locks(context, signals, *options, acquired)
                                   : handle_acquire_failure(context, *options, acquired);
  const bool was_lost = acquired.renewer->lost();
  acquired.renewer.reset();
  const bool were_all_held =
      (!is_granted && options->has_explicit_owner) || release_locks(context, *options);
  if (is_granted && !were_all_held && !was_lost) {
    context.io().error("quorate: the lock was taken away before the command ended\n");
  }
  return exit;
}

}  // namespace quorate::cli
