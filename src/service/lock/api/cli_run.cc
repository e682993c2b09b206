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

#include "base/time.h"
#include "cli/client/lease_clock.h"
#include "cli/client/verbs.h"
#include "cli/table.h"
#include "service/lock/answers.h"
#include "service/lock/api/cli.h"
#include "service/lock/api/cli_signals.h"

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
  explicit Child(const Signals& signals);
  // Returns false if no process can be created.
  [[nodiscard]] bool start(const std::vector<std::string>& command);
  // Waits briefly for a signal, and forwards it to the command. Signals from the terminal are not
  // forwarded, because the command receives them directly.
  void attend() const;
  // True once the command itself has ended.
  [[nodiscard]] bool ended();
  // Returns true once all descendants of the command have ended too.
  [[nodiscard]] bool all_ended();
  // Sends the signal to the command and to all processes that it started.
  void signal_all(int number) const;
  // The exit code of the command, as a shell reports it. REQUIRES: ended().
  [[nodiscard]] int code() const { return code_; }

 private:
  const Signals& signals_;
  pid_t pid_ = -1;
  bool ended_ = false;
  int code_ = 0;
};

namespace {

constexpr int kNotExecutable = 126;  // the exit code that shells use
constexpr int kNotFound = 127;
constexpr int kBySignal = 128;
constexpr auto kChildPollInterval = std::chrono::milliseconds(20);

// Returns the parent pid of a process, or zero if the process has ended or is a zombie. It reads
// /proc/PID/stat, which has the form "pid (name) state parent ...". The name may contain any
// character.
pid_t parent_of(const std::string& number) {
  std::ifstream file("/proc/" + number + "/stat");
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
  DIR* const all = opendir("/proc");
  for (const dirent* entry = all == nullptr ? nullptr : readdir(all); entry != nullptr;
       entry = readdir(all)) {
    const std::string name = entry->d_name;
    pid_t pid = 0;
    const auto [end, error] = std::from_chars(name.data(), name.data() + name.size(), pid);
    if (error == std::errc() && end == name.data() + name.size()) {
      children.emplace(parent_of(name), pid);
    }
  }
  if (all != nullptr) {
    closedir(all);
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

Child::Child(const Signals& signals) : signals_(signals) { prctl(PR_SET_CHILD_SUBREAPER, 1); }

bool Child::start(const std::vector<std::string>& command) {
  std::vector<char*> words;
  for (const std::string& word : command) {
    words.push_back(const_cast<char*>(word.c_str()));
  }
  words.push_back(nullptr);
  const pid_t parent = getpid();
  pid_ = fork();
  if (pid_ == 0) {
    // Have the kernel terminate the command if the parent dies, because nobody renews the lease
    // then. The check below covers a parent that died before this call.
    prctl(PR_SET_PDEATHSIG, SIGTERM);
    if (getppid() != parent) {
      _exit(kBySignal + SIGTERM);
    }
    sigprocmask(SIG_SETMASK, &signals_.usual(), nullptr);
    execvp(words[0], words.data());
    const int code = errno == ENOENT ? kNotFound : kNotExecutable;
    const std::string text = "quorate: " + command[0] + ": " + std::strerror(errno) + "\n";
    (void)!write(STDERR_FILENO, text.data(), text.size());
    _exit(code);
  }
  return pid_ > 0;
}

void Child::attend() const {
  const timespec pause = {0, std::chrono::nanoseconds(kChildPollInterval).count()};
  siginfo_t info;
  const int number = signals_.next(info, pause);
  // Forward the signal, unless it came from the terminal, which signals the command directly.
  // Forward nothing once the command has ended, because its pid may have been reused.
  if (number > 0 && number != SIGCHLD && info.si_code != SI_KERNEL && !ended_) {
    kill(pid_, number);
  }
}

bool Child::ended() {
  int status = 0;
  for (pid_t gone = waitpid(-1, &status, WNOHANG); gone > 0; gone = waitpid(-1, &status, WNOHANG)) {
    if (gone == pid_) {
      ended_ = true;
      if (WIFEXITED(status)) {
        code_ = WEXITSTATUS(status);
      } else {
        code_ = kBySignal + WTERMSIG(status);
      }
    }
  }
  return ended_;
}

bool Child::all_ended() { return ended() && descendants().empty(); }

void Child::signal_all(int number) const {
  for (const pid_t each : descendants()) {
    kill(each, number);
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
  using IsOver = std::function<bool()>;

  // The strings that `items` point to must outlive the LockAcquisition.
  LockAcquisition(const CommandContext& session, const std::string& owner, LockItems items);

  // Records which locks and permits the owner holds before the acquire is sent. If the response is
  // lost, outcome_of() compares with these counts to tell whether the acquire was granted.
  void note_held(const service::lock::OwnerDetails& owner);
  // Acquires the locks, waiting up to `wait`, and returns the fencing token. REQUIRES: the lock
  // owner, which holds the locks under one lease, has been created in the cluster.
  [[nodiscard]] Result<uint64_t> acquire(Duration wait, const IsOver& is_over);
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
    Clock::time_point sent = {};
  };

  template <class V>
  [[nodiscard]] client::ResponseOrError<V> send(
      client::HttpClient& http, const V& verb, client::HttpRequest how = client::with_key()) const {
    return client::ask(http, verb, std::move(how), domain_of(session_));
  }
  // Finds out whether the locks were granted, by comparing the locks that the owner holds now with
  // those it held before. This is needed once the cluster has forgotten the request's idempotency
  // key.
  [[nodiscard]] Result<AcquireOutcome> outcome_of(client::HttpClient& http,
                                                  const IsOver& is_over) const;
  // Resends an acquire request with the same idempotency key, only to learn its outcome. If the
  // request is still queued for the locks, it stays queued, and this call does not wait for it.
  [[nodiscard]] Result<AcquireOutcome> ask_again(client::HttpClient& http, Request request) const;

  const CommandContext& session_;
  const std::string owner_;
  const service::lock::OwnerRef who_ = {.owner = owner_};
  const LockItems items_;
  std::map<std::string, uint64_t, std::less<>> held_;  // hold counts by lock name, before the claim
  std::mutex mutex_;
  Request request_;            // the most recent request; guarded by mutex_
  bool is_withdrawn_ = false;  // guarded by mutex_; once it is set, request_ no longer changes
};

namespace lock = service::lock;
using client::left_until;

// The Acquire request carries no lease duration, because that was set when the owner was created.
LockAcquisition::LockAcquisition(const CommandContext& session, const std::string& owner,
                                 LockItems items)
    : session_(session), owner_(owner), items_(std::move(items)), request_{{who_, items_}} {}

void LockAcquisition::note_held(const lock::OwnerDetails& owner) {
  for (const lock::HeldLock& each : owner.held) {
    held_[std::string(each.name)] = each.count;
  }
}

// If a response is lost, the HTTP client repeats the request with the same idempotency key, so the
// lock is acquired only once. This loop sends a new request, with the remaining wait time, in two
// cases: a node cancelled the wait because the connection closed, or the idempotency key has
// expired.
Result<uint64_t> LockAcquisition::acquire(Duration wait, const IsOver& is_over) {
  const Clock::time_point end = Clock::now() + client::nanos(wait);
  for (;;) {
    const Duration left = left_until(end);
    std::unique_lock guard(mutex_);
    if (is_withdrawn_) {
      return Status(Code::kUnavailable, "the wait was cancelled");
    }
    request_.verb.wait = left;
    request_.key = client::new_idempotency_key();
    request_.sent = Clock::now();
    const lock::Acquire verb = request_.verb;
    client::HttpRequest call = client::with_key(request_.key);
    guard.unlock();
    call.waits = true;
    call.is_over = is_over;
    client::HttpClient http = session_.client_for(left);
    const auto response = send(http, verb, call);
    const Result<uint64_t> answer = response.ok() ? Result<uint64_t>(response->token.value())
                                                  : Result<uint64_t>(response.status());
    const bool is_forgotten = response.status().reason() == Reason::kForgotten;
    const bool goes_on = http.is_wait_cut() || is_forgotten;
    if (is_forgotten) {
      const Result<AcquireOutcome> outcome = outcome_of(http, is_over);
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
    if (!goes_on || Clock::now() >= end || is_over()) {
      return answer;
    }
    std::this_thread::sleep_for(kPauseBetweenWaits);
  }
}

Result<LockAcquisition::AcquireOutcome> LockAcquisition::outcome_of(client::HttpClient& http,
                                                                    const IsOver& is_over) const {
  const auto owner = send(http, lock::GetOwner{who_}, {.idempotent = true, .is_over = is_over});
  RETURN_IF_ERROR(owner);
  if (!owner->has("wait")) {
    return Status(Code::kCorrupted, "the response does not describe a lock owner");
  }
  if (owner->wait.state == lock::WaitState::kWaiting) {
    return AcquireOutcome{.ticket = owner->wait.ticket.value()};
  }
  AcquireOutcome outcome;
  for (const lock::Acquire::Item& item : items_) {
    const auto before = held_.find(item.name);
    const auto now = std::ranges::find(owner->held, item.name, &lock::HeldLock::name);
    if (now == owner->held.end() || now->count <= (before == held_.end() ? 0 : before->second)) {
      return AcquireOutcome();
    }
    outcome.token = std::max(outcome.token, now->token.value());
  }
  return outcome;
}

Result<LockAcquisition::AcquireOutcome> LockAcquisition::ask_again(client::HttpClient& http,
                                                                   Request request) const {
  request.verb.background = true;
  client::HttpRequest call = client::with_key(request.key);
  call.age = Duration::nanos((Clock::now() - request.sent).count());
  const auto response = send(http, request.verb, call);
  if (response.status().reason() == Reason::kForgotten) {
    return outcome_of(http, {});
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
  client::Options options = session_.client_options();
  options.timeout = options.try_timeout = std::min(options.timeout, timeout);
  client::HttpClient http(options);
  const Result<AcquireOutcome> outcome = ask_again(http, request);
  bool is_granted = outcome.ok() && outcome->token != 0;
  if (outcome.ok() && outcome->ticket != 0) {
    const lock::Ticket ticket(outcome->ticket);
    const auto ended = send(http, lock::Cancel{who_, ticket});
    if (ended.ok() && !ended->cancelled) {
      const auto wait = send(http, lock::GetWait{who_}, {.idempotent = true});
      is_granted = wait.ok() && wait->ticket == ticket && wait->state == lock::WaitState::kGranted;
    }
  }
  if (is_granted) {
    (void)release(http);
  }
}

bool LockAcquisition::release(client::HttpClient& http) const {
  bool was_there = true;
  for (const lock::Acquire::Item& item : items_) {
    const uint64_t count = item.mode == lock::Mode::kPermits ? item.permits : 1;
    const auto released = send(http, lock::Release{who_, item.name, count});
    was_there = released.status().code() != Code::kNotFound && was_there;
  }
  return was_there;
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

  // `renewal` is the request that renews the lease. `since` is the start of the current lease.
  // REQUIRES: the call that created or last renewed the lock owner began at `since`.
  LeaseRenewer(client::Options options, client::HttpRequest renewal, Duration lease,
               Clock::time_point since);
  ~LeaseRenewer();
  LeaseRenewer(const LeaseRenewer&) = delete;
  LeaseRenewer& operator=(const LeaseRenewer&) = delete;

  // watch() registers a callback that checks whether the command's locks are still held. The
  // renewing thread runs the callback whenever a renewal reports that one of the owner's locks was
  // force-released. If the callback returns false, the lock counts as lost. After an error, the
  // callback runs again after the next renewal.
  using Holds = std::function<Result<bool>(client::HttpClient& http)>;
  void watch(Holds holds);
  [[nodiscard]] bool lost() const;

 private:
  [[nodiscard]] bool holds(client::HttpClient& http, uint64_t broken);
  void run(const client::Options& options, const client::HttpRequest& call);

  const std::chrono::nanoseconds lease_;
  std::atomic<Clock::time_point> good_until_;
  mutable std::atomic<bool> lost_ = false;
  std::mutex mutex_;
  std::condition_variable wake_;
  bool ends_ = false;  // this and the next member are guarded by mutex_
  Holds holds_;
  uint64_t broken_seen_ = 0;  // only used by the thread
  std::thread thread_;
};

LeaseRenewer::LeaseRenewer(client::Options options, client::HttpRequest renewal, Duration lease,
                           Clock::time_point since)
    : lease_(client::nanos(lease)), good_until_(since + lease_) {
  // A renewal request that hangs must time out early enough for a retry before the lease expires.
  options.timeout = Duration::nanos(lease.nanos() / 3);
  options.try_timeout = Duration::nanos(lease.nanos() / 6);
  thread_ = std::thread([this, options, call = std::move(renewal)] { run(options, call); });
}

LeaseRenewer::~LeaseRenewer() {
  {
    const std::lock_guard guard(mutex_);
    ends_ = true;
  }
  wake_.notify_all();
  thread_.join();
}

void LeaseRenewer::watch(Holds holds) {
  const std::lock_guard guard(mutex_);
  holds_ = std::move(holds);
}

bool LeaseRenewer::holds(client::HttpClient& http, uint64_t broken) {
  Holds holds;
  {
    const std::lock_guard guard(mutex_);
    holds = holds_;
  }
  if (!holds || broken == broken_seen_) {
    return true;
  }
  const Result<bool> still_held = holds(http);
  if (still_held.ok()) {
    broken_seen_ = broken;
  }
  return !still_held.ok() || *still_held;
}

bool LeaseRenewer::lost() const {
  if (Clock::now() >= good_until_.load()) {
    lost_ = true;
  }
  return lost_;
}

void LeaseRenewer::run(const client::Options& options, const client::HttpRequest& call) {
  client::HttpClient http(options);
  std::unique_lock guard(mutex_);
  while (!ends_ && !lost()) {
    guard.unlock();
    const Clock::time_point sent = Clock::now();
    const auto answer =
        client::received<service::lock::OwnerLease>(client::body_of(http.call(call)));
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

namespace lock = service::lock;
using client::nanos;

namespace {

using Clock = LeaseRenewer::Clock;

// The exit code that reports a lost lock. The command was then stopped, or never started.
constexpr int kLost = 5;
// The lock service rejects longer waits.
constexpr Duration kWaitMax = Duration::seconds(86'400);
// The timeout of each cleanup request after a signal. It is short, so that the process exits soon
// even if no node responds.
constexpr Duration kReleaseTimeout = Duration::seconds(1);

Result<Duration> duration_of(const Arguments& arguments, std::string_view flag,
                             Duration otherwise) {
  const auto text = arguments.value(flag);
  if (text) {
    return parse_span(*text, flag, {.max = kWaitMax});
  }
  return otherwise;
}

// Waits until the command has ended. Returns true if it was stopped because the lease was lost;
// then all processes that it started were stopped too.
bool attend(Child& child, const LeaseRenewer& keeper, Duration grace) {
  while (!child.ended()) {
    child.attend();
    if (keeper.lost()) {
      break;
    }
  }
  if (!keeper.lost()) {
    return false;
  }
  child.signal_all(SIGTERM);
  child.signal_all(SIGCONT);  // a stopped process must run to handle the signal
  const Clock::time_point kill_at = Clock::now() + nanos(grace);
  while (!child.all_ended()) {
    child.attend();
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
  bool is_named = false;  // the user passed --owner, so other processes may use the same owner
  Duration lease;
  Duration wait;
  Duration grace;
  std::unique_ptr<LockAcquisition> claim;
  [[nodiscard]] lock::OwnerRef who() const { return {.owner = owner}; }
};

Result<LockRunOptions> plan_of(const CommandContext& session) {
  const Arguments& arguments = session.arguments();
  const std::vector<std::string>& words = arguments.words;
  const size_t names = std::max<size_t>(arguments.split.value_or(1), 1);
  if (names >= words.size()) {
    return Status(Code::kInvalidArgument, "there is no command after the lock names");
  }
  const auto command = words.begin() + static_cast<std::ptrdiff_t>(names);
  const bool tries = arguments.has("--try");
  if (tries && arguments.has("--wait")) {
    return Status(Code::kInvalidArgument, "--try and --wait cannot be used together");
  }
  const Result<Duration> lease = duration_of(arguments, "--lease", Duration::seconds(10));
  const Result<Duration> wait = duration_of(arguments, "--wait", tries ? Duration() : kWaitMax);
  const Result<Duration> grace = duration_of(arguments, "--grace", Duration::seconds(5));
  Result<LockItems> items = items_of(session, Names(words).first(names));
  RETURN_IF_ERROR(lease);
  RETURN_IF_ERROR(wait);
  RETURN_IF_ERROR(grace);
  RETURN_IF_ERROR(items);
  const auto named = arguments.value("--owner");
  LockRunOptions plan{{words.begin(), command},
                      {command, words.end()},
                      named.value_or(new_owner()),
                      named.has_value(),
                      *lease,
                      *wait,
                      *grace,
                      nullptr};
  plan.claim = std::make_unique<LockAcquisition>(session, plan.owner, std::move(*items));
  return plan;
}

// Creates or renews the owner of the locks. An owner named with --owner may be in use by another
// process, so its lease is never shortened.
Status open_owner(CommandContext& session, LockRunOptions& plan) {
  Duration lease = plan.lease;
  if (plan.is_named) {
    const auto there = ask(session, lock::GetOwner{plan.who()}, {"--domain"});
    if (there.ok()) {
      plan.claim->note_held(*there);
      lease = std::max(lease, there->lease);
    } else if (there.status().code() != Code::kNotFound) {
      return there.status();
    }
  }
  return ask(session, lock::OpenOwner{plan.who(), lease}, {"--domain"});
}

// Releases the locks after the command has ended. If no node can be reached, they stay held until
// the lease expires. Returns false if a lock was already lost.
bool give_back(CommandContext& session, const LockRunOptions& plan) {
  if (!plan.is_named) {
    const auto closed = ask(session, lock::CloseOwner{plan.who()}, {"--domain"});
    return !closed.ok() || closed->released >= plan.names.size();
  }
  client::HttpClient http(session.client_options());
  return plan.claim->release(http);
}

// Abandons the wait for the locks, after a signal or when the cluster could not be reached.
void give_up(const CommandContext& session, const LockRunOptions& plan) {
  if (plan.is_named) {
    return plan.claim->withdraw(kReleaseTimeout);
  }
  client::Options options = session.client_options();
  options.timeout = options.try_timeout = std::min(options.timeout, kReleaseTimeout);
  client::HttpClient http(options);
  (void)client::ask(http, lock::CloseOwner{plan.who()}, {}, domain_of(session));
}

// Prints who holds each lock, so that the user knows the reason for a possibly long wait.
void tell_whom_it_waits_for(CommandContext& session, const LockRunOptions& plan) {
  const Arguments& arguments = session.arguments();
  const bool is_exclusive = !arguments.has("--shared") && !arguments.has("--permits");
  for (const std::string& name : plan.names) {
    std::string holders;
    if (is_exclusive && plan.wait > Duration()) {
      holders = holders_of(session, name);
    }
    if (!holders.empty() && holders.find(plan.owner) == std::string::npos) {
      session.io().error("waiting: " + shown(name) + " is held by " + holders + "\n");
    }
  }
}

// The result of acquiring the locks. The thread in `keeper` renews the owner's lease from then on.
struct AcquiredLocks {
  std::unique_ptr<LeaseRenewer> keeper;
  Result<uint64_t> answer;  // the token
};

AcquiredLocks acquire_locks(CommandContext& session, const Signals& signals, LockRunOptions& plan) {
  const LockWaitSignalHandler interruption(signals, [&] { give_up(session, plan); });
  const Clock::time_point since = Clock::now();
  const Status opened = open_owner(session, plan);
  if (!opened.ok()) {
    return {nullptr, opened};
  }
  tell_whom_it_waits_for(session, plan);
  const lock::Renew renew = {plan.who()};
  auto keeper =
      std::make_unique<LeaseRenewer>(session.client_options(),
                                     client::call_of(renew.kVerb, client::RequestFields(renew),
                                                     {.idempotent = true}, domain_of(session)),
                                     plan.lease, since);
  Result<uint64_t> answer =
      plan.claim->acquire(plan.wait, [at = keeper.get()] { return at->lost(); });
  return {std::move(keeper), std::move(answer)};
}

// Warns if this process runs under a parent "quorate lock" that holds the same lock. The two would
// wait for each other. The cluster cannot detect this deadlock, because they use different owners.
void warn_of_itself(CommandContext& session, const LockRunOptions& plan) {
  const char* const name = std::getenv("QUORATE_LOCK_NAME");
  const char* const owner = std::getenv("QUORATE_LOCK_OWNER");
  const bool is_held = name != nullptr && owner != nullptr &&
                       std::find(plan.names.begin(), plan.names.end(), name) != plan.names.end();
  if (is_held && !plan.is_named && plan.wait > Duration() && !session.arguments().has("--shared")) {
    session.io().error(
        "quorate: a parent command already holds this lock, so waiting for it may deadlock; to "
        "re-enter the lock, pass --owner \"$QUORATE_LOCK_OWNER\"\n");
  }
}

// Returns true if the owner still holds every lock named in `plan`.
Result<bool> are_held(client::HttpClient& http, const LockRunOptions& plan,
                      const client::ExtraFields& domain) {
  for (const std::string& name : plan.names) {
    const auto lock = client::ask(http, lock::Info{.name = name}, {.idempotent = true}, domain);
    if (lock.status().code() == Code::kNotFound) {
      return false;
    }
    RETURN_IF_ERROR(lock);
    if (!lock->has("holders")) {
      return Status(Code::kCorrupted, "the response does not list the holders");
    }
    const bool names_all = lock->holders.size() >= lock->holder_count;
    if (names_all && std::ranges::count(lock->holders, plan.owner, &lock::Holder::owner) == 0) {
      return false;
    }
  }
  return true;
}

// Returns the fencing token of the first lock. `granted` is the largest token of all the acquired
// locks, and is usually the first lock's token too. But an owner given with --owner may already
// have held the first lock, with an older token. For such an owner, the token is read from the
// cluster.
uint64_t token_of(CommandContext& session, const LockRunOptions& plan, uint64_t granted) {
  if (!plan.is_named || plan.names.size() == 1) {
    return granted;
  }
  const auto lock = ask(session, lock::Info{.name = plan.names.front()}, {"--domain"});
  if (!lock.ok()) {
    return granted;
  }
  const auto own = std::ranges::find(lock->holders, plan.owner, &lock::Holder::owner);
  if (own == lock->holders.end()) {
    return granted;
  }
  return own->token.value();
}

ExitCode say_that_it_did_not_run(CommandContext& session) {
  session.io().error("quorate: the lock was lost before the command began; it did not run\n");
  return static_cast<ExitCode>(kLost);
}

// REQUIRES: the locks were granted.
ExitCode run_command_under(CommandContext& session, const Signals& signals,
                           const LockRunOptions& plan, const AcquiredLocks& taken) {
  const std::string token = std::to_string(token_of(session, plan, *taken.answer));
  setenv("QUORATE_LOCK_TOKEN", token.c_str(), 1);
  setenv("QUORATE_LOCK_NAME", plan.names.front().c_str(), 1);
  setenv("QUORATE_LOCK_OWNER", plan.owner.c_str(), 1);
  taken.keeper->watch([&plan, domain = domain_of(session)](client::HttpClient& http) {
    return are_held(http, plan, domain);
  });
  Child child(signals);
  // This process may have been suspended since the grant, so check that the lease is still valid.
  if (taken.keeper->lost()) {
    return say_that_it_did_not_run(session);
  }
  if (!child.start(plan.command)) {
    return session.fail(Status(Code::kUnavailable, std::strerror(errno)));
  }
  if (attend(child, *taken.keeper, plan.grace)) {
    session.io().error("quorate: the lock was lost; the command was sent SIGTERM\n");
    return static_cast<ExitCode>(kLost);
  }
  return static_cast<ExitCode>(child.code());
}

// Handles a failed acquire. If the request may still be queued, it is cancelled. This matters for
// an owner given with --owner, which other processes may keep alive: the owner could get the lock
// after this process has exited, and nobody would release it.
ExitCode end_without(CommandContext& session, const LockRunOptions& plan,
                     const AcquiredLocks& taken) {
  const Code code = taken.answer.status().code();
  if (plan.is_named && (code == Code::kUnavailable || code == Code::kUnknownOutcome)) {
    give_up(session, plan);
  }
  if (taken.keeper->lost()) {
    return say_that_it_did_not_run(session);
  }
  return fail_to_take(session, taken.answer.status(), plan.names);
}

}  // namespace

ExitCode lock_run(CommandContext& session) {
  const Signals signals;  // must block the signals before any other thread starts
  Result<LockRunOptions> plan = plan_of(session);
  if (!plan.ok()) {
    return session.usage_error(plan.status().message());
  }
  warn_of_itself(session, *plan);
  AcquiredLocks taken = acquire_locks(session, signals, *plan);
  if (taken.keeper == nullptr) {
    return session.fail(taken.answer.status());
  }
  const bool is_granted = taken.answer.ok();
  const ExitCode exit = is_granted ? run_command_under(session, signals, *plan, taken)
                                   : end_without(session, *plan, taken);
  const bool was_lost = taken.keeper->lost();
  taken.keeper.reset();
  const bool was_there = (!is_granted && plan->is_named) || give_back(session, *plan);
  if (is_granted && !was_there && !was_lost) {
    session.io().error("quorate: the lock was taken away before the command ended\n");
  }
  return exit;
}

}  // namespace quorate::cli
