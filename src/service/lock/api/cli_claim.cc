// SPDX-License-Identifier: Apache-2.0
#include "service/lock/api/cli_claim.h"

#include <algorithm>
#include <thread>
#include <utility>

namespace quorate::cli {

namespace lock = service::lock;
using client::left_until;

// The verb has no lease, because the owner is open.
Claim::Claim(const Session& session, const std::string& owner, LockItems items)
    : session_(session), owner_(owner), items_(std::move(items)), request_{{who_, items_}} {}

void Claim::note_held(const lock::OwnerDetails& owner) {
  for (const lock::Held& each : owner.held) {
    held_[std::string(each.name)] = each.count;
  }
}

// If an answer is lost, the request is repeated under its key, so that it counts once and its wait
// continues. If a node ended the wait with the connection, a new wait begins with the remaining
// time.
Result<uint64_t> Claim::acquire(Duration wait, const IsOver& is_over) {
  const Clock::time_point end = Clock::now() + client::nanos(wait);
  for (;;) {
    const Duration left = left_until(end);
    std::unique_lock guard(mutex_);
    if (is_withdrawn_) {
      return Status(Code::kUnavailable, "the wait was given up");
    }
    request_.verb.wait = left;
    request_.key = client::new_idempotency_key();
    request_.sent = Clock::now();
    const lock::Acquire verb = request_.verb;
    client::Call call = client::with_key(request_.key);
    guard.unlock();
    call.waits = true;
    call.is_over = is_over;
    client::HttpClient http = session_.client_for(left);
    const auto said = send(http, verb, call);
    const Result<uint64_t> answer =
        said.ok() ? Result<uint64_t>(said->token.value()) : Result<uint64_t>(said.status());
    const bool is_forgotten = said.status().reason() == Reason::kForgotten;
    const bool goes_on = http.is_wait_cut() || is_forgotten;
    if (is_forgotten) {
      const Result<Fate> fate = fate_of(http, is_over);
      if (!fate.ok()) {
        return answer;
      }
      if (fate->token != 0) {
        return fate->token;
      }
      guard.lock();
      if (!is_withdrawn_) {
        // It may be granted before the next request comes.
        request_.verb.ticket = lock::Ticket(fate->ticket);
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
  const auto owner = send(http, lock::OwnerOf{who_}, {.idempotent = true, .is_over = is_over});
  RETURN_IF_ERROR(owner);
  if (!owner->has("wait")) {
    return Status(Code::kCorrupted, "the answer describes no owner");
  }
  if (owner->wait.state == lock::WaitState::kWaiting) {
    return Fate{.ticket = owner->wait.ticket.value()};
  }
  Fate fate;
  for (const lock::Acquire::Item& item : items_) {
    const auto before = held_.find(item.name);
    const auto now = std::ranges::find(owner->held, item.name, &lock::Held::name);
    if (now == owner->held.end() || now->count <= (before == held_.end() ? 0 : before->second)) {
      return Fate();
    }
    fate.token = std::max(fate.token, now->token.value());
  }
  return fate;
}

Result<Claim::Fate> Claim::ask_again(client::HttpClient& http, Request request) const {
  request.verb.background = true;
  client::Call call = client::with_key(request.key);
  call.age = Duration::nanos((Clock::now() - request.sent).count());
  const auto said = send(http, request.verb, call);
  if (said.status().reason() == Reason::kForgotten) {
    return fate_of(http, {});
  }
  RETURN_IF_ERROR(said);
  return Fate{.token = said->token.value(), .ticket = said->ticket.value()};
}

void Claim::withdraw(Duration timeout) {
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
  const Result<Fate> fate = ask_again(http, request);
  bool is_granted = fate.ok() && fate->token != 0;
  if (fate.ok() && fate->ticket != 0) {
    const lock::Ticket ticket(fate->ticket);
    const auto ended = send(http, lock::Cancel{who_, ticket});
    if (ended.ok() && !ended->cancelled) {
      const auto wait = send(http, lock::WaitOf{who_}, {.idempotent = true});
      is_granted = wait.ok() && wait->ticket == ticket && wait->state == lock::WaitState::kGranted;
    }
  }
  if (is_granted) {
    (void)release(http);
  }
}

bool Claim::release(client::HttpClient& http) const {
  bool was_there = true;
  for (const lock::Acquire::Item& item : items_) {
    const uint64_t count = item.mode == lock::Mode::kPermits ? item.permits : 1;
    const auto released = send(http, lock::Release{who_, item.name, count});
    was_there = released.status().code() != Code::kNotFound && was_there;
  }
  return was_there;
}

}  // namespace quorate::cli
