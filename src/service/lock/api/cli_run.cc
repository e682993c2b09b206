// SPDX-License-Identifier: Apache-2.0
// quorate lock NAME... -- CMD: a command that runs only while it holds a lock, or several.
//
// The command has an owner of its own, which a thread keeps alive (cli_keeper.h) and which is
// closed at the end in any case. If its lease expires, or another client takes the lock from it,
// the command gets SIGTERM, and after a grace period SIGKILL. An owner that was named may also
// belong to another process, for example to a command around this one. Then only the locks that
// were acquired here are released.
#include <algorithm>
#include <cerrno>
#include <chrono>
#include <cstdlib>
#include <cstring>
#include <map>
#include <memory>
#include <thread>

#include "cli/table.h"
#include "service/lock/api/cli.h"
#include "service/lock/api/cli_child.h"
#include "service/lock/api/cli_claim.h"
#include "service/lock/api/cli_keeper.h"
#include "service/lock/api/cli_signals.h"

namespace quorate::cli {

namespace lock = service::lock;
using client::nanos;

namespace {

using Clock = Keeper::Clock;

constexpr int kLost = 5;  // the lease was lost, and the command ended for that, or did not begin
// The machine refuses longer waits.
constexpr Duration kWaitMax = Duration::seconds(86'400);
// A process that gets TERM ends soon, even if no node responds.
constexpr Duration kReleaseTimeout = Duration::seconds(1);

Result<Duration> duration_of(const Arguments& arguments, std::string_view flag,
                             Duration otherwise) {
  const auto text = arguments.value(flag);
  return text ? parse_span(*text, flag, {.max = kWaitMax}) : otherwise;
}

// Waits until the command has ended. Returns true if it was stopped because the lease was lost;
// then all processes that it started were stopped too.
bool attend(Child& child, const Keeper& keeper, Duration grace) {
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
  child.signal_all(SIGCONT);  // who is stopped hears it too
  const Clock::time_point kill_at = Clock::now() + nanos(grace);
  while (!child.all_ended()) {
    child.attend();
    if (Clock::now() >= kill_at) {
      child.signal_all(SIGKILL);  // again and again: they may begin others meanwhile
    }
  }
  return true;
}

// ---- the lock -----------------------------------------------------------------------------------

struct Plan {
  std::vector<std::string> names;  // of the locks
  std::vector<std::string> command;
  std::string owner;
  bool is_named = false;  // the owner; it may be another's too
  Duration lease;
  Duration wait;
  Duration grace;
  std::unique_ptr<Claim> claim;
  [[nodiscard]] lock::OwnerRef who() const { return {.owner = owner}; }
};

Result<Plan> plan_of(const Session& session) {
  const Arguments& arguments = session.arguments();
  const std::vector<std::string>& words = arguments.words;
  const size_t names = std::max<size_t>(arguments.split.value_or(1), 1);
  if (names >= words.size()) {
    return Status(Code::kInvalidArgument, "there is no command behind the names");
  }
  const auto command = words.begin() + static_cast<std::ptrdiff_t>(names);
  const bool tries = arguments.has("--try");
  if (tries && arguments.has("--wait")) {
    return Status(Code::kInvalidArgument, "--try and --wait exclude each other");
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
  Plan plan{{words.begin(), command},
            {command, words.end()},
            named.value_or(new_owner()),
            named.has_value(),
            *lease,
            *wait,
            *grace,
            nullptr};
  plan.claim = std::make_unique<Claim>(session, plan.owner, std::move(*items));
  return plan;
}

// Another process may use this owner already. Its lease must not become shorter.
Status open_owner(Session& session, Plan& plan) {
  Duration lease = plan.lease;
  if (plan.is_named) {
    const auto there = ask(session, lock::OwnerOf{plan.who()}, {"--domain"});
    if (there.ok()) {
      plan.claim->note_held(*there);
      lease = std::max(lease, there->lease);
    } else if (there.status().code() != Code::kNotFound) {
      return there.status();
    }
  }
  return ask(session, lock::Open{plan.who(), lease}, {"--domain"});
}

// If no node can be reached, the lease ends the hold. Returns false if a lock was already lost.
bool give_back(Session& session, const Plan& plan) {
  if (!plan.is_named) {
    const auto closed = ask(session, lock::Close{plan.who()}, {"--domain"});
    return !closed.ok() || closed->released >= plan.names.size();
  }
  client::HttpClient http(session.client_options());
  return plan.claim->release(http);
}

// The process got TERM while it waited for the lock.
void give_up(const Session& session, const Plan& plan) {
  if (plan.is_named) {
    return plan.claim->withdraw(kReleaseTimeout);
  }
  client::Options options = session.client_options();
  options.timeout = options.try_timeout = std::min(options.timeout, kReleaseTimeout);
  client::HttpClient http(options);
  (void)client::ask(http, lock::Close{plan.who()}, {}, domain_of(session));
}

// A wait may be a day long.
void tell_whom_it_waits_for(Session& session, const Plan& plan) {
  const Arguments& arguments = session.arguments();
  const bool is_exclusive = !arguments.has("--shared") && !arguments.has("--permits");
  for (const std::string& name : plan.names) {
    const std::string holders =
        is_exclusive && plan.wait > Duration() ? holders_of(session, name) : "";
    if (!holders.empty() && holders.find(plan.owner) == std::string::npos) {
      session.io().error("waiting: " + shown(name) + " is held by " + holders + "\n");
    }
  }
}

// Its owner lives from then on.
struct Taken {
  std::unique_ptr<Keeper> keeper;
  Result<uint64_t> answer;  // the token
};

Taken acquire_locks(Session& session, const Signals& signals, Plan& plan) {
  const Interruption interruption(signals, [&] { give_up(session, plan); });
  const Clock::time_point since = Clock::now();
  const Status opened = open_owner(session, plan);
  if (!opened.ok()) {
    return {nullptr, opened};
  }
  tell_whom_it_waits_for(session, plan);
  const lock::Renew renew = {plan.who()};
  auto keeper = std::make_unique<Keeper>(
      session.client_options(),
      client::call_of(renew.kVerb, client::Fields(renew), {.idempotent = true}, domain_of(session)),
      plan.lease, since);
  Result<uint64_t> answer =
      plan.claim->acquire(plan.wait, [at = keeper.get()] { return at->lost(); });
  return {std::move(keeper), std::move(answer)};
}

// It would wait for itself, and no cluster can know: the holder is another owner.
void warn_of_itself(Session& session, const Plan& plan) {
  const char* const name = std::getenv("QUORATE_LOCK_NAME");
  const char* const owner = std::getenv("QUORATE_LOCK_OWNER");
  const bool is_held = name != nullptr && owner != nullptr &&
                       std::find(plan.names.begin(), plan.names.end(), name) != plan.names.end();
  if (is_held && !plan.is_named && plan.wait > Duration() && !session.arguments().has("--shared")) {
    session.io().error(
        "quorate: this runs under that lock already, and may wait for itself; to enter it again: "
        "--owner \"$QUORATE_LOCK_OWNER\"\n");
  }
}

// True if the owner is among the holders of all its locks.
Result<bool> are_held(client::HttpClient& http, const Plan& plan, const client::Texts& domain) {
  for (const std::string& name : plan.names) {
    const auto lock = client::ask(http, lock::Info{.name = name}, {.idempotent = true}, domain);
    if (lock.status().code() == Code::kNotFound) {
      return false;
    }
    RETURN_IF_ERROR(lock);
    if (!lock->has("holders")) {
      return Status(Code::kCorrupted, "the answer names no holders");
    }
    const bool names_all = lock->holders.size() >= lock->holder_count;
    if (names_all && std::ranges::count(lock->holders, plan.owner, &lock::Holder::owner) == 0) {
      return false;
    }
  }
  return true;
}

// The token of the first lock. If a named owner held it before, it kept its token, and the response
// for several locks has a larger one.
uint64_t token_of(Session& session, const Plan& plan, uint64_t granted) {
  if (!plan.is_named || plan.names.size() == 1) {
    return granted;
  }
  const auto lock = ask(session, lock::Info{.name = plan.names.front()}, {"--domain"});
  if (!lock.ok()) {
    return granted;
  }
  const auto own = std::ranges::find(lock->holders, plan.owner, &lock::Holder::owner);
  return own == lock->holders.end() ? granted : own->token.value();
}

Exit say_that_it_did_not_run(Session& session) {
  session.io().error("quorate: the lock was lost before the command began; it did not run\n");
  return static_cast<Exit>(kLost);
}

// REQUIRES: the locks were granted.
Exit run_command_under(Session& session, const Signals& signals, const Plan& plan,
                       const Taken& taken) {
  const std::string token = std::to_string(token_of(session, plan, *taken.answer));
  setenv("QUORATE_LOCK_TOKEN", token.c_str(), 1);
  setenv("QUORATE_LOCK_NAME", plan.names.front().c_str(), 1);
  setenv("QUORATE_LOCK_OWNER", plan.owner.c_str(), 1);
  taken.keeper->watch([&plan, domain = domain_of(session)](client::HttpClient& http) {
    return are_held(http, plan, domain);
  });
  Child child(signals);
  // The grant may be outdated: this process may have been suspended since it was sent.
  if (taken.keeper->lost()) {
    return say_that_it_did_not_run(session);
  }
  if (!child.start(plan.command)) {
    return session.fail(Status(Code::kUnavailable, std::strerror(errno)));
  }
  if (attend(child, *taken.keeper, plan.grace)) {
    session.io().error("quorate: the lock was lost; the command was told to end\n");
    return static_cast<Exit>(kLost);
  }
  return static_cast<Exit>(child.code());
}

// A named owner would be granted the lock later, without a command to use it. So its wait is ended.
Exit end_without(Session& session, const Plan& plan, const Taken& taken) {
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

Exit lock_run(Session& session) {
  const Signals signals;  // before there is a second thread
  Result<Plan> plan = plan_of(session);
  if (!plan.ok()) {
    return session.usage_error(plan.status().message());
  }
  warn_of_itself(session, *plan);
  Taken taken = acquire_locks(session, signals, *plan);
  if (taken.keeper == nullptr) {
    return session.fail(taken.answer.status());
  }
  const bool is_granted = taken.answer.ok();
  const Exit exit = is_granted ? run_command_under(session, signals, *plan, taken)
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
