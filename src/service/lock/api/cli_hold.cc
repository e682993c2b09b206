// SPDX-License-Identifier: Apache-2.0
// quorate lock: taking and giving by hand.
#include <unistd.h>

#include <array>
#include <thread>

#include "cli/client/lease_clock.h"
#include "cli/requests.h"
#include "cli/table.h"
#include "service/lock/api/cli.h"

namespace quorate::cli {

namespace lock = service::lock;

namespace {

// Sends a verb that may wait for a lock. If a node gives up the wait, because it stops or the
// connection breaks, another one begins with the remaining time.
template <class V>
client::Answered<V> ask_for_hold(Session& session, const V& verb) {
  const Result<Duration> wait =
      parse_span(session.arguments().value("--wait").value_or("0"), "--wait");
  RETURN_IF_ERROR(wait);
  const client::LeaseClock::time_point end = client::LeaseClock::now() + client::nanos(*wait);
  for (Duration left = *wait;; left = client::left_until(end)) {
    client::HttpClient http = session.client_for(left);
    client::Call how = client::with_key();
    how.waits = true;
    const client::Texts waits = left == Duration() ? client::Texts() : client::waiting_for(left);
    auto answer = client::ask(http, verb, how, passed(session, {"--domain", "--lease"}, waits));
    if (!http.is_wait_cut() || client::left_until(end) == Duration()) {
      return answer;
    }
    std::this_thread::sleep_for(kPauseBetweenWaits);
  }
}

// Upgrade or Downgrade: the words are the lock and its owner.
template <class V>
Exit change_mode(Session& session) {
  const Arguments& arguments = session.arguments();
  const auto answer = ask_for_hold(session, V{{.owner = arguments.words[1]}, arguments.words[0]});
  if (!answer.ok()) {
    return fail_to_take(session, answer.status(), Names(arguments.words).first(1));
  }
  return show(session, answer, [](const lock::Acquired& held) {
    return "token " + std::to_string(held.token.value()) + "\n";
  });
}

}  // namespace

std::string new_owner() {
  std::array<char, 256> host{};
  if (gethostname(host.data(), host.size() - 1) != 0) {
    host[0] = '\0';
  }
  return std::string(host.data()).substr(0, 128) + ":" + std::to_string(getpid()) + ":" +
         client::new_idempotency_key().substr(0, 8);
}

Exit fail_to_take(Session& session, const Status& status, Names names) {
  const bool is_busy =
      status.code() == Code::kTimeout || status.code() == Code::kPreconditionFailed;
  std::string text = status.message();
  for (const std::string& name : is_busy ? names : Names()) {
    const std::string holders = holders_of(session, name);
    if (!holders.empty()) {
      text +=
          "; " + (names.size() == 1 ? std::string() : shown(name) + " is ") + "held by " + holders;
    }
  }
  const Exit exit = session.fail(status.saying(std::move(text)));
  const bool is_refusal = status.code() == Code::kTimeout || status.code() == Code::kDeadlock;
  return is_refusal ? Exit::kRefused : exit;
}

Result<LockItems> items_of(const Session& session, Names names) {
  const Arguments& arguments = session.arguments();
  lock::Acquire::Item kind = {.mode = arguments.has("--shared") ? lock::Mode::kShared
                                                                : lock::Mode::kExclusive};
  if (arguments.has("--shared") && arguments.has("--permits")) {
    return Status(Code::kInvalidArgument, "--shared and --permits exclude each other");
  }
  if (const auto text = arguments.value("--permits")) {  // "2/10", or "/10" for one of them
    const size_t slash = text->find('/');
    const Result<uint64_t> permits =
        parse_whole(slash == 0 ? "1" : text->substr(0, slash), "--permits");
    const Result<uint64_t> limit =
        parse_whole(slash == std::string::npos ? "" : text->substr(slash + 1), "--permits");
    if (!permits.ok() || !limit.ok()) {
      return Status(Code::kInvalidArgument, "--permits must be N/LIMIT, such as 1/4");
    }
    kind = {.mode = lock::Mode::kPermits, .permits = *permits, .limit = *limit};
  }
  LockItems items;
  for (const std::string& name : names) {
    items.emplace_back(kind).name = name;
  }
  return items;
}

Exit lock_acquire(Session& session) {
  const Arguments& arguments = session.arguments();
  const Result<LockItems> items = items_of(session, arguments.words);
  if (!items.ok()) {
    return session.usage_error(items.status().message());
  }
  const std::string owner = arguments.value("--owner").value_or(new_owner());
  const auto answer =
      ask_for_hold(session, lock::Acquire{.who = {.owner = owner},
                                          .items = *items,
                                          .lease = Duration::millis(lock::kLeasePresetMillis)});
  if (!answer.ok()) {
    return fail_to_take(session, answer.status(), arguments.words);
  }
  return show(session, answer, [&](const lock::Acquired& taken) {
    return "token " + std::to_string(taken.token.value()) + "\towner " + owner + "\n";
  });
}

Exit lock_upgrade(Session& session) { return change_mode<lock::Upgrade>(session); }
Exit lock_downgrade(Session& session) { return change_mode<lock::Downgrade>(session); }

Exit lock_release(Session& session) {
  const Arguments& arguments = session.arguments();
  lock::Release release = {.who = {.owner = arguments.words[1]},
                           .name = arguments.words[0],
                           .count = arguments.has("--all") ? 0U : 1U};
  if (const auto text = arguments.value("--token")) {
    const Result<uint64_t> token = parse_whole(*text, "--token");
    if (!token.ok()) {
      return session.usage_error(token.status().message());
    }
    if (*token == 0) {  // the verb would say "any hold" with it
      return session.fail(Status(Code::kInvalidArgument, std::string(lock::kNoToken)));
    }
    release.token = Token(*token);
  }
  return show(session, ask(session, release, {"--domain"}), [](const lock::Released& released) {
    const uint64_t left = released.left;
    return left == 0 ? std::string("released\n")
                     : "still held " + std::to_string(left) + " time(s)\n";
  });
}

}  // namespace quorate::cli
