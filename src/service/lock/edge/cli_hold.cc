// SPDX-License-Identifier: Apache-2.0
// quorate lock: taking and giving by hand.
#include <unistd.h>

#include <array>
#include <boost/json/array.hpp>
#include <boost/json/serialize.hpp>
#include <thread>

#include "cli/requests.h"
#include "cli/table.h"
#include "clients/cpp/lease_clock.h"
#include "service/lock/edge/cli.h"

namespace quorate::cli {

namespace json = boost::json;
using client::Answer;

namespace {

// Sends a request that may wait for a lock. If a node gives up the wait, because it stops or the
// connection breaks, another one begins with the remaining time.
Result<Answer> ask_for_hold(Session& session, const std::string& target, json::object body) {
  const Result<Duration> wait =
      parse_span(session.arguments().value("--wait").value_or("0"), "--wait");
  RETURN_IF_ERROR(wait);
  const client::LeaseClock::time_point end = client::LeaseClock::now() + client::nanos(*wait);
  for (Duration left = *wait;; left = client::left_until(end)) {
    if (left != Duration()) {
      body["wait"] = std::to_string(left.millis()) + "ms";
    }
    client::HttpClient http = session.client_for(left);
    Result<Answer> answer =
        http.call({.method = "POST",
                   .target = target,
                   .body = json::serialize(body),
                   .headers = {{"Idempotency-Key", client::new_idempotency_key()}},
                   .idempotent = true,
                   .waits = true});
    if (!http.is_wait_cut() || client::left_until(end) == Duration()) {
      return answer;
    }
    std::this_thread::sleep_for(kPauseBetweenWaits);
  }
}

// "upgrade" or "downgrade": the words are the lock and its owner.
Exit change_mode(Session& session, std::string_view verb) {
  const Arguments& arguments = session.arguments();
  json::object body;
  put_bytes(body, "owner", arguments.words[1]);
  const Result<Answer> answer =
      ask_for_hold(session, lock_target(session, arguments.words[0], verb), std::move(body));
  if (!answer.ok()) {
    return fail_to_take(session, answer.status(), Names(arguments.words).first(1));
  }
  return show(session, answer, [](const json::object& held) {
    return "token " + std::to_string(get_number(held, "token")) + "\n";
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
  const Exit exit = session.fail(Status(status.code(), std::move(text)));
  const bool is_refusal = status.code() == Code::kTimeout || status.code() == Code::kDeadlock;
  return is_refusal ? Exit::kRefused : exit;
}

Result<json::object> acquire_body(const Session& session, Names names) {
  const Arguments& arguments = session.arguments();
  json::object kind;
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
    kind["mode"] = "permits";
    kind["permits"] = *permits;
    kind["limit"] = *limit;
  } else {
    kind["mode"] = arguments.has("--shared") ? "shared" : "exclusive";
  }
  json::array locks;
  for (const std::string& name : names) {
    json::object lock = kind;
    put_bytes(lock, "name", name);
    locks.push_back(std::move(lock));
  }
  return json::object{{"locks", std::move(locks)}};
}

Exit lock_acquire(Session& session) {
  const Arguments& arguments = session.arguments();
  Result<json::object> body = acquire_body(session, arguments.words);
  if (!body.ok()) {
    return session.usage_error(body.status().message());
  }
  const std::string owner = arguments.value("--owner").value_or(new_owner());
  put_bytes(*body, "owner", owner);
  (*body)["lease"] = arguments.value("--lease").value_or("30s");
  const Result<Answer> answer = ask_for_hold(session, locks_target(session), std::move(*body));
  if (!answer.ok()) {
    return fail_to_take(session, answer.status(), arguments.words);
  }
  return show(session, answer, [&](const json::object& taken) {
    return "token " + std::to_string(get_number(taken, "token")) + "\towner " + owner + "\n";
  });
}

Exit lock_upgrade(Session& session) { return change_mode(session, "upgrade"); }
Exit lock_downgrade(Session& session) { return change_mode(session, "downgrade"); }

Exit lock_release(Session& session) {
  const Arguments& arguments = session.arguments();
  json::object body;
  put_bytes(body, "owner", arguments.words[1]);
  if (const auto text = arguments.value("--token")) {
    const Result<uint64_t> token = parse_whole(*text, "--token");
    if (!token.ok()) {
      return session.usage_error(token.status().message());
    }
    body["token"] = *token;
  }
  if (arguments.has("--all")) {
    body["count"] = 0;
  }
  const Result<Answer> answer =
      post(session, lock_target(session, arguments.words[0], "release"), body);
  return show(session, answer, [](const json::object& released) {
    const uint64_t left = get_number(released, "left");
    return left == 0 ? std::string("released\n")
                     : "still held " + std::to_string(left) + " time(s)\n";
  });
}

}  // namespace quorate::cli
