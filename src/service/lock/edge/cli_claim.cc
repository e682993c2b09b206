// SPDX-License-Identifier: Apache-2.0
#include "service/lock/edge/cli_claim.h"

#include <algorithm>
#include <boost/json/serialize.hpp>
#include <thread>
#include <utility>

#include "cli/requests.h"
#include "service/lock/edge/cli.h"

namespace quorate::cli {

namespace json = boost::json;
using client::Answer;
using client::left_until;

namespace {

std::map<std::string, uint64_t> held_by(const json::object& owner, std::string_view field) {
  std::map<std::string, uint64_t> held;
  for (const json::value& lock : get_list(owner, "held")) {
    if (lock.is_object()) {
      held[get_bytes(lock.get_object(), "name")] = get_number(lock.get_object(), field);
    }
  }
  return held;
}

}  // namespace

Claim::Claim(const Session& session, std::vector<std::string> names, const std::string& owner,
             json::object body)
    : session_(session), names_(std::move(names)), owner_(owner), request_{std::move(body)} {
  put_bytes(request_.body, "owner", owner);
  request_.body["lease"] = 0;  // the owner is open
}

void Claim::note_held(const json::object& owner) { held_ = held_by(owner, "count"); }

client::Call Claim::change(std::string target, const json::object& body) const {
  return {.method = "POST",
          .target = std::move(target),
          .body = json::serialize(body),
          .headers = {{"Idempotency-Key", client::new_idempotency_key()}},
          .idempotent = true};
}

client::Call Claim::call_of(const Request& request) const {
  client::Call call = change(locks_target(session_), request.body);
  call.headers = {{"Idempotency-Key", request.key}};
  return call;
}

// If an answer is lost, the request is repeated under its key, so that it counts once and its wait
// continues. If a node ended the wait with the connection, a new wait begins with the remaining
// time.
Result<Answer> Claim::acquire(Duration wait, const IsOver& is_over) {
  const Clock::time_point end = Clock::now() + client::nanos(wait);
  for (;;) {
    const Duration left = left_until(end);
    std::unique_lock guard(mutex_);
    if (is_withdrawn_) {
      return Status(Code::kUnavailable, "the wait was given up");
    }
    request_.body["wait"] = std::to_string(left.millis()) + "ms";
    request_.key = client::new_idempotency_key();
    request_.sent = Clock::now();
    client::Call call = call_of(request_);
    guard.unlock();
    call.waits = true;
    call.is_over = is_over;
    client::HttpClient http = session_.client_for(left);
    const Result<Answer> answer = http.call(call);
    const bool goes_on = http.is_wait_cut() || http.is_forgotten();
    if (http.is_forgotten()) {
      const Result<Fate> fate = fate_of(http, is_over);
      if (!fate.ok()) {
        return answer;
      }
      if (fate->token != 0) {
        Answer granted;
        granted.body = json::serialize(json::object{{"token", fate->token}});
        return granted;
      }
      guard.lock();
      if (!is_withdrawn_) {
        request_.body["ticket"] = fate->ticket;  // it may be granted before the next request comes
      }
      guard.unlock();
    }
    if (!goes_on || Clock::now() >= end || is_over()) {
      return answer;
    }
    std::this_thread::sleep_for(kPauseBetweenWaits);
  }
}

Result<Claim::Fate> Claim::fate_of(client::HttpClient& http, const IsOver& is_over) const {
  const Result<Answer> answer =
      http.call({.target = owner_target(session_, owner_), .idempotent = true, .is_over = is_over});
  RETURN_IF_ERROR(answer);
  const json::object owner = object_of(answer);
  const json::object& wait = get_object(owner, "wait");
  if (wait.empty()) {
    return Status(Code::kCorrupted, "the answer describes no owner");
  }
  if (get_bytes(wait, "state") == "waiting") {
    return Fate{.ticket = get_number(wait, "ticket")};
  }
  std::map<std::string, uint64_t> counts = held_by(owner, "count");
  std::map<std::string, uint64_t> tokens = held_by(owner, "token");
  Fate fate;
  for (const std::string& name : names_) {
    const auto before = held_.find(name);
    if (counts[name] <= (before == held_.end() ? 0 : before->second)) {
      return Fate();
    }
    fate.token = std::max(fate.token, tokens[name]);
  }
  return fate;
}

Result<Claim::Fate> Claim::ask_again(client::HttpClient& http, Request request) const {
  request.body["background"] = true;
  client::Call call = call_of(request);
  call.age = Duration::nanos((Clock::now() - request.sent).count());
  const Result<Answer> answer = http.call(call);
  if (http.is_forgotten()) {
    return fate_of(http, {});
  }
  RETURN_IF_ERROR(answer);
  const json::object said = object_of(answer);
  return Fate{.token = get_number(said, "token"), .ticket = get_number(said, "ticket")};
}

void Claim::withdraw(Duration patience) {
  std::unique_lock guard(mutex_);
  is_withdrawn_ = true;
  const Request request = request_;
  guard.unlock();
  if (request.key.empty()) {
    return;
  }
  client::Options options = session_.client_options();
  options.timeout = options.try_timeout = std::min(options.timeout, patience);
  client::HttpClient http(options);
  const Result<Fate> fate = ask_again(http, request);
  bool is_granted = fate.ok() && fate->token != 0;
  if (fate.ok() && fate->ticket != 0) {
    const Result<Answer> cancelled = http.call(
        change(owner_target(session_, owner_, "cancel"), json::object{{"ticket", fate->ticket}}));
    if (cancelled.ok() && !get_flag(object_of(cancelled), "cancelled")) {
      const json::object wait = object_of(
          http.call({.target = owner_target(session_, owner_, "wait"), .idempotent = true}));
      is_granted =
          get_number(wait, "ticket") == fate->ticket && get_bytes(wait, "state") == "granted";
    }
  }
  if (is_granted) {
    (void)release(http);
  }
}

// The flags of the command are the same for all of its locks.
bool Claim::release(client::HttpClient& http) const {
  json::object body;
  put_bytes(body, "owner", owner_);
  const json::object& first = request_.body.at("locks").as_array().front().as_object();
  const json::value* const permits = first.if_contains("permits");
  body["count"] = permits == nullptr ? json::value(1) : *permits;
  bool was_there = true;
  for (const std::string& name : names_) {
    const Result<Answer> released = http.call(change(lock_target(session_, name, "release"), body));
    was_there = released.status().code() != Code::kNotFound && was_there;
  }
  return was_there;
}

}  // namespace quorate::cli
