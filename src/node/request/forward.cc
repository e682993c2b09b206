// SPDX-License-Identifier: Apache-2.0
#include "node/request/forward.h"

#include <algorithm>
#include <iterator>
#include <utility>

#include "base/assert.h"
#include "base/codec.h"
#include "base/limits.h"
#include "base/mutant.h"
#include "state/routing.h"
#include "state/sessions.h"
#include "state/slots.h"

namespace quorate::node {
namespace {

constexpr uint8_t kForwardVersion = 2;
// Timeouts and staleness bounds are capped at one day on the wire. Capping is safe, because it only
// makes the request stricter.
constexpr int64_t kMicrosMax = int64_t{24} * 3600 * 1'000'000;
// The value of the `kind` byte that marks a request addressed to a node and not to a Raft group
// (see encode_question()). ForwardKind does not use this value.
constexpr uint8_t kQuestion = 4;
constexpr uint8_t kWantsNotification = 0x80;  // a flag in the request's consistency byte
constexpr Duration kRetryPause = Duration::millis(20);
constexpr uint32_t kImmediateRetries = 3;
// To find a group's leader, the first queued command is sent alone while the others wait. They wait
// only this long if its target turns out not to be the leader. Such a node rejects a command at
// once, so silence means that a message was lost.
constexpr Duration kStrayTimeout = Duration::millis(50);

const Status kPassed(Code::kUnavailable,
                     "not applied: the leader changed, and later commands have overtaken this one");

// To find a group's leader, the first queued command is sent alone, as a probe. Returns how long to
// wait for its response before trying the next command: enough for an election and a commit.
Duration probe_timeout(const ForwarderDelegate& routes) {
  return Duration::millis(600) + routes.round_trip() * 6;
}

// True for errors that guarantee that nothing was done, so a retry is safe.
bool may_try_again(Code code) { return code == Code::kNotLeader || code == Code::kUnavailable; }

bool changes(const ForwardedRequest& request) {
  return request.kind == ForwardKind::kCommand || request.kind == ForwardKind::kChange;
}

// True if the group recognises a retry of the request by its idempotency key.
bool deduplicated(const ForwardedRequest& request) {
  return request.session.none() && !request.key.none();
}

// Prepares the retry of a request that may already have been applied.
//
// The group remembers results only for a limited time, and must refuse a retry if it may have
// forgotten the first attempt. So the retry's idempotency key also carries an upper bound on the
// age of the first attempt: the time from that attempt until the request's deadline.
//
// Errors such as kUnavailable would tell the caller that nothing was applied, which may be false.
// So `done` is wrapped to turn those errors into kUnknownOutcome.
void put_in_doubt(ForwardedRequest& request) {
  if (std::exchange(request.in_doubt, true)) {
    return;
  }
  if (!request.key.none()) {
    request.key = state::repeated(request.key, request.deadline - request.sent_at);
  }
  request.done = [done = std::move(request.done)](const Status& status, std::string_view answer,
                                                  const state::AnswerOrigin& origin) mutable {
    const Code code = status.code();
    const bool nothing_done = code == Code::kUnavailable || code == Code::kNotLeader ||
                              code == Code::kTimeout || code == Code::kResourceExhausted;
    if (nothing_done) {
      done(Status(Code::kUnknownOutcome, "no response from the leader in time"), answer, origin);
    } else {
      done(status, answer, origin);
    }
  };
}

}  // namespace

state::Command command_of(const ForwardedRequest& request, Instant now) {
  return {request.group, request.service,        request.session, request.sequence,
          request.body,  request.deadline - now, request.key,     request.level};
}

std::unique_ptr<ForwardedRequest> to_forward(const state::Command& command, Instant deadline,
                                             state::Done done) {
  auto request = std::make_unique<ForwardedRequest>();
  request->group = command.group;
  request->service = command.service;
  request->session = command.session;
  request->sequence = command.sequence;
  request->key = command.key;
  request->level = command.level;
  request->is_internal = command.is_internal;
  request->body = std::string(command.body);
  request->deadline = deadline;
  request->done = std::move(done);
  return request;
}

std::unique_ptr<ForwardedRequest> to_forward(ForwardKind kind, const state::Query& query,
                                             Instant deadline, state::Done done) {
  auto request = std::make_unique<ForwardedRequest>();
  request->kind = kind;
  request->group = query.group;
  request->service = query.service;
  request->mode = query.mode;
  request->user = query.user;
  request->is_internal = query.is_internal;
  request->body = std::string(query.body);
  request->deadline = deadline;
  request->done = std::move(done);
  return request;
}

std::string encode_request(const ForwardedRequest& request, Duration left) {
  std::string bytes;
  bytes.reserve(request.body.size() + 40);
  Writer writer(bytes);
  writer.u8(kForwardVersion);
  writer.u8(static_cast<uint8_t>(request.kind));
  writer.id(request.group);
  writer.u8(static_cast<uint8_t>(request.service));
  writer.id(request.session);
  writer.varint(request.kind == ForwardKind::kCommand ? request.sequence : request.user);
  writer.raw(request.key.view());
  writer.u8(request.level);
  writer.u8(static_cast<uint8_t>(request.mode.consistency) |
            (request.mode.wants_notification ? kWantsNotification : 0));
  writer.varint(static_cast<uint64_t>(std::min(request.mode.bound.micros(), kMicrosMax)));
  writer.varint(static_cast<uint64_t>(std::clamp<int64_t>(left.micros(), 1, kMicrosMax)));
  writer.bytes(request.body);
  return bytes;
}

Result<ForwardedRequest> decode_request(std::string_view bytes, Instant now) {
  Reader reader(bytes);
  ForwardedRequest request;
  const bool version_known = reader.u8() == kForwardVersion;
  const uint8_t kind = reader.u8();
  request.kind = static_cast<ForwardKind>(kind);
  request.group = reader.id<GroupId>();
  const uint8_t service = reader.u8();
  request.service = static_cast<state::ServiceId>(service);
  request.session = reader.id<SessionId>();
  if (request.kind == ForwardKind::kCommand) {
    request.sequence = reader.varint();
  } else {
    request.user = static_cast<uint32_t>(reader.varint());
  }
  const std::string_view key = reader.raw(state::IdempotencyKey::kBytes);
  request.level = reader.u8();
  const uint8_t mode = reader.u8();
  const uint8_t consistency = mode & ~kWantsNotification;
  request.mode.wants_notification = mode != consistency;
  request.mode.consistency = static_cast<state::Consistency>(consistency);
  const uint64_t bound = reader.varint();
  const uint64_t left = reader.varint();
  request.body = std::string(reader.bytes());
  const bool sane = version_known && kind >= 1 && kind <= 8 && service < state::kServicesMax &&
                    consistency <= static_cast<uint8_t>(state::Consistency::kEventual) &&
                    bound <= uint64_t{kMicrosMax} && left <= uint64_t{kMicrosMax};
  if (!reader.done() || !sane) {
    return Status(Code::kCorrupted, "cannot decode a forwarded request");
  }
  request.key = state::IdempotencyKey::from_bytes(key);
  request.mode.bound = Duration::micros(static_cast<int64_t>(bound));
  request.deadline = now + Duration::micros(static_cast<int64_t>(left));
  return request;
}

std::string encode_answer(const ForwardAnswer& answer) {
  std::string bytes;
  bytes.reserve(answer.answer.size() + answer.status.message().size() + 40);
  Writer writer(bytes);
  writer.u8(kForwardVersion);
  writer.u8(static_cast<uint8_t>(answer.status.code()));
  writer.u8(static_cast<uint8_t>(answer.status.reason()));
  writer.bytes(answer.status.message());
  writer.id(answer.leader);
  writer.id(answer.origin.group);
  writer.id(answer.origin.index);
  writer.varint(static_cast<uint64_t>(answer.origin.staleness.nanos()));
  writer.id(answer.origin.node);
  writer.bytes(answer.answer);
  return bytes;
}

Result<ForwardAnswer> decode_answer(std::string_view bytes) {
  Reader reader(bytes);
  ForwardAnswer answer;
  const bool version_known = reader.u8() == kForwardVersion;
  const std::optional<Code> code = code_from_number(reader.u8());
  const uint8_t reason = reader.u8();
  std::string message(reader.bytes());
  answer.leader = reader.id<NodeId>();
  answer.origin.group = reader.id<GroupId>();
  answer.origin.index = reader.id<Index>();
  answer.origin.staleness = Duration::nanos(static_cast<int64_t>(reader.varint()));
  answer.origin.node = reader.id<NodeId>();
  answer.answer = reader.bytes();
  if (!reader.done() || !version_known || !code.has_value() || reason >= reason_table().size()) {
    return Status(Code::kCorrupted, "cannot decode the response to a forwarded request");
  }
  if (*code != Code::kOk) {
    answer.status = Status(*code, std::move(message), static_cast<Reason>(reason));
  }
  return answer;
}

std::string encode_question(std::string_view question) {
  std::string bytes;
  Writer writer(bytes);
  writer.u8(kForwardVersion);
  writer.u8(kQuestion);
  writer.raw(question);
  return bytes;
}

std::optional<std::string_view> decode_question(std::string_view bytes) {
  Reader reader(bytes);
  const bool is_question = reader.u8() == kForwardVersion && reader.u8() == kQuestion;
  if (!is_question) {
    return std::nullopt;
  }
  return reader.rest();
}

NodeId TargetSelector::of(const ForwardedRequest& request) {
  const bool may_be_old = request.mode.consistency == state::Consistency::kBounded ||
                          request.mode.consistency == state::Consistency::kEventual;
  // A read that accepts stale data goes to a nearby replica first. Its retries go to the leader.
  if (may_be_old && request.attempts <= 1) {
    if (const NodeId near = routes_.nearer_holder_of(request.group); !near.none()) {
      return near;
    }
  }
  const NodeId leader = routes_.leader_of(request.group);
  if (!leader.none() && leader != self_) {
    return leader;
  }
  if (const auto hint = hints_.find(request.group); hint != hints_.end()) {
    return hint->second;
  }
  // No leader is known, so each attempt tries the next replica.
  std::vector<NodeId> holders = routes_.holders_of(request.group);
  std::erase(holders, self_);
  if (holders.empty()) {
    return NodeId();
  }
  return holders[request.attempts % holders.size()];
}

// A leader hint that names this node must be stale, or this node would not be forwarding. Such a
// hint is dropped: a node never forwards to itself, so no response would ever correct it.
void TargetSelector::learn(GroupId group, NodeId asked, NodeId leader) {
  if (leader.none() || leader == asked || leader == self_) {
    hints_.erase(group);
  } else if (hints_.size() < limits::kGroupsMax) {
    hints_[group] = leader;
  }
}

void Forwarder::start(std::unique_ptr<ForwardedRequest> request) {
  if (parked() >= limits::kPendingRequestsMax && !request->is_internal) {
    end(*request, Status(Code::kResourceExhausted, "too many requests are waiting for a leader"));
  } else if (request->kind == ForwardKind::kCommand &&
             (has_line(request->group) || routes_.outcome_open(request->group))) {
    stand_in_line(std::move(request), false);
  } else {
    attempt(std::move(request));
  }
}

void Forwarder::take_back(std::unique_ptr<ForwardedRequest> request, bool first) {
  const GroupId group = request->group;
  stand_in_line(std::move(request), first);
  if (!first) {
    try_first(group);
  }
}

Forwarder::AttemptResult Forwarder::attempt_once(std::unique_ptr<ForwardedRequest>& request) {
  ++request->attempts;
  if (const Status status = routes_.check_attempt(*request); !status.ok()) {
    request->done(status, {}, {request->group, {}, {}, self_});
    return AttemptResult::kTaken;
  }
  if (routes_.serve_here(*request)) {
    return AttemptResult::kTaken;
  }
  const Instant now = routes_.now();
  const NodeId target = targets_.of(*request);
  if (target.none() || target == self_) {
    return AttemptResult::kNobody;
  }
  if (request->kind == ForwardKind::kCommand) {
    routes_.overtake(request->group);
  }
  const Duration left = request->deadline - now;
  std::string bytes = encode_request(*request, left);
  request->sent_at = now;
  ++sent_;
  if (is_probe(*request)) {
    const bool is_leader = target == routes_.leader_of(request->group);
    lines_.at(request->group).guessed = is_leader ? NodeId() : target;
  }
  // The request moves into the callback, so that it lives exactly as long as the call.
  routes_.call(target, std::move(bytes), left,
               lifetime_.guard([this, held = std::move(request), target](
                                   const Status& status, std::string_view answer) mutable {
                 answered(std::move(held), target, status, answer);
               }));
  return AttemptResult::kSent;
}

void Forwarder::attempt(std::unique_ptr<ForwardedRequest> request) {
  switch (attempt_once(request)) {
    case AttemptResult::kTaken:
      if (end_probe(*request)) {
        follow(request->group);
      }
      break;
    case AttemptResult::kSent: break;
    case AttemptResult::kNobody: park(std::move(request)); break;
  }
}

void Forwarder::answered(std::unique_ptr<ForwardedRequest> request, NodeId target,
                         const Status& status, std::string_view bytes) {
  const bool was_passed = passed_.erase(request->probe) > 0;
  if (!status.ok()) {
    targets_.forget(request->group);
    // A call that fails with kUnavailable was never sent. After any other error, a write may have
    // been applied.
    const bool in_doubt = changes(*request) && status.code() != Code::kUnavailable;
    if (was_passed && !in_doubt) {
      end(*request, kPassed);
      return;
    }
    const bool repeatable = !in_doubt || (deduplicated(*request) && !was_passed);
    if (in_doubt && repeatable) {
      put_in_doubt(*request);
    }
    if (repeatable) {
      park(std::move(request));
    } else {
      end(*request, status);
    }
    return;
  }
  const Result<ForwardAnswer> answer = decode_answer(bytes);
  if (!answer.ok()) {
    end(*request, Status(Code::kUnknownOutcome, answer.status().message()));
    return;
  }
  if (may_try_again(answer->status.code())) {
    targets_.learn(request->group, target, answer->leader);
    if (was_passed) {
      end(*request, kPassed);
      return;
    }
    const bool at_once = !answer->leader.none() && request->attempts < kImmediateRetries;
    // A retry must not overtake commands that are already queued for the group.
    const bool may_pass = is_probe(*request) || !has_line(request->group);
    if (at_once && may_pass) {
      attempt(std::move(request));
    } else {
      park(std::move(request));
    }
    return;
  }
  request->done(answer->status, answer->answer, answer->origin);
  if (end_probe(*request)) {
    follow(request->group);
  }
}

void Forwarder::park(std::unique_ptr<ForwardedRequest> request) {
  if (request->kind != ForwardKind::kCommand) {
    parked_.push_back(std::move(request));
  } else {
    const bool first = end_probe(*request);
    request->probe = 0;
    stand_in_line(std::move(request), first);
  }
}

// Adds the request to its group's retry queue: at the head if `first` is set, else at the tail.
void Forwarder::stand_in_line(std::unique_ptr<ForwardedRequest> request, bool first) {
  ASSERT(request->kind == ForwardKind::kCommand);
  RetryQueue& line = lines_[request->group];
  ++in_lines_;
  if (first) {
    line.waiting.push_front(std::move(request));
  } else {
    line.waiting.push_back(std::move(request));
  }
}

void Forwarder::try_first(GroupId group) {
  const auto at = lines_.find(group);
  if (at == lines_.end() || at->second.probe != 0) {
    return;
  }
  RetryQueue& line = at->second;
  if (line.waiting.empty()) {
    lines_.erase(at);
    return;
  }
  if (holds(group, line)) {
    return;
  }
  std::unique_ptr<ForwardedRequest> first = std::move(line.waiting.front());
  line.waiting.pop_front();
  ASSERT(in_lines_ > 0);
  --in_lines_;
  line.probe = first->probe = ++probes_;
  line.probed_at = routes_.now();
  attempt(std::move(first));
}

bool Forwarder::holds(GroupId group, RetryQueue& line) {
  if (!routes_.outcome_open(group)) {
    line.held_since = Instant::never();
    return false;
  }
  line.held_since = std::min(line.held_since, routes_.now());
  return routes_.now() - line.held_since < probe_timeout(routes_);
}

// Sends the rest of the group's retry queue, once a leader has accepted the first queued command.
// The queue is removed only after its last request is sent, so that a new request cannot overtake
// the queued requests.
void Forwarder::follow(GroupId group) {
  const auto at = lines_.find(group);
  ASSERT(at != lines_.end() && at->second.probe == 0);
  at->second.probe = ++probes_;  // blocks try_first() during the loop
  for (size_t left = at->second.waiting.size(); left > 0; --left) {
    std::unique_ptr<ForwardedRequest> next = std::move(at->second.waiting.front());
    at->second.waiting.pop_front();
    ASSERT(in_lines_ > 0);
    --in_lines_;
    attempt(std::move(next));
  }
  at->second.probe = 0;
  if (at->second.waiting.empty()) {
    lines_.erase(at);
  }
}

void Forwarder::refuse_all(const Status& status) {
  Requests all = std::move(parked_);
  parked_.clear();
  for (auto& [group, line] : lines_) {
    in_lines_ -= line.waiting.size();
    std::move(line.waiting.begin(), line.waiting.end(), std::back_inserter(all));
    line.waiting.clear();
  }
  ASSERT(parked() == 0);
  for (const std::unique_ptr<ForwardedRequest>& request : all) {
    request->done(status, {}, state::AnswerOrigin{request->group, {}, {}, self_});
  }
}

void Forwarder::tick(Instant now) {
  if ((parked_.empty() && lines_.empty()) || now < retry_at_) {
    return;
  }
  retry_at_ = now + kRetryPause;
  end_late(parked_, now);
  Requests again = std::move(parked_);
  parked_.clear();
  for (std::unique_ptr<ForwardedRequest>& request : again) {
    attempt(std::move(request));
  }
  std::vector<GroupId> groups;
  for (auto& [group, line] : lines_) {
    groups.push_back(group);
  }
  for (const GroupId group : groups) {
    maintain_line(group, now);
  }
}

// Fails the timed-out requests in the group's queue, and retries the first remaining request. The
// callback of a failed request may submit new requests, which must go to the end of the queue.
void Forwarder::maintain_line(GroupId group, Instant now) {
  const auto at = lines_.find(group);
  if (at == lines_.end()) {
    return;
  }
  ASSERT(in_lines_ >= at->second.waiting.size());
  in_lines_ -= at->second.waiting.size();
  Requests waiting = std::move(at->second.waiting);
  at->second.waiting.clear();
  end_late(waiting, now);
  RetryQueue& line = lines_[group];
  in_lines_ += waiting.size();
  line.waiting.insert(line.waiting.begin(), std::make_move_iterator(waiting.begin()),
                      std::make_move_iterator(waiting.end()));
  // One command (the probe) was sent ahead to find the leader, and the others wait so that they
  // stay in order. If the probe gets no response in time, give it up and send the next command.
  if (line.probe != 0 && !line.waiting.empty() &&
      now - line.probed_at >= retry_timeout(group, line)) {
    passed_.insert(std::exchange(line.probe, 0));
  }
  try_first(group);
}

Duration Forwarder::retry_timeout(GroupId group, const RetryQueue& line) {
  const NodeId leader = routes_.leader_of(group);
  const bool is_misdirected = !line.guessed.none() && !leader.none() && leader != line.guessed;
  if (is_misdirected) {
    return kStrayTimeout + routes_.round_trip();
  }
  return probe_timeout(routes_);
}

bool Forwarder::is_probe(const ForwardedRequest& request) const {
  const auto at = lines_.find(request.group);
  return request.probe != 0 && at != lines_.end() && at->second.probe == request.probe;
}

bool Forwarder::end_probe(const ForwardedRequest& request) {
  if (!is_probe(request)) {
    return false;
  }
  lines_.at(request.group).probe = 0;
  return true;
}

// Fails the requests whose deadline has passed. The others keep their order.
void Forwarder::end_late(Requests& requests, Instant now) {
  Requests late;
  Requests kept;
  for (std::unique_ptr<ForwardedRequest>& request : requests) {
    (request->deadline <= now ? late : kept).push_back(std::move(request));
  }
  requests = std::move(kept);
  for (const std::unique_ptr<ForwardedRequest>& request : late) {
    request->done(Status(Code::kUnavailable, "timed out waiting for a Raft leader"), {},
                  state::AnswerOrigin{request->group, {}, {}, self_});
  }
}

// Fails the request. A group's retry queue sends one command ahead (the probe) to test whether the
// group has a leader. If the failed request was the probe, the next queued command becomes the
// probe, and the other commands keep waiting.
void Forwarder::end(ForwardedRequest& request, const Status& status) {
  const GroupId group = request.group;
  request.done(status, {}, state::AnswerOrigin{group, {}, {}, self_});
  if (end_probe(request)) {
    try_first(group);
  }
}

namespace {

constexpr Duration kRepeatCheckInterval = Duration::millis(20);
constexpr uint32_t kAttemptsAtOnce = 3;

}  // namespace

void Retrier::start(std::unique_ptr<ForwardedRequest> request) {
  if (free_.empty() && slots_.size() == state::SessionSlot::kSlotsMax) {
    return request->done(
        Status(Code::kResourceExhausted, "too many commands are waiting for a leader"), {},
        {request->group, {}, {}, self_.node});
  }
  if (free_.empty()) {
    free_.push_back(static_cast<uint32_t>(slots_.size()));
    slots_.emplace_back();
  }
  const uint32_t number = free_.back();
  free_.pop_back();
  RetrySlot& slot = slots_[number];
  ASSERT(slot.request == nullptr, "two commands must not share a deduplication slot");
  request->session = self_.session;
  slot.done = std::move(request->done);
  slot.request = std::move(request);
  slot.leaders_lost = 0;
  ++slot.generation;
  send(number);
}

void Retrier::send(uint32_t number) {
  RetrySlot& slot = slots_[number];
  ASSERT(slot.request != nullptr);
  ASSERT(slot.attempt == 0, "only one attempt of a command may count at a time");
  ForwardedRequest& request = *slot.request;
  if (const Status status = routes_.check_attempt(request); !status.ok()) {
    return refuse(number, status);
  }
  ++request.attempts;
  request.sequence = state::SessionSlot{number, slot.generation, request.in_doubt}.sequence();
  const NodeId leader = routes_.leader_of(request.group);
  const uint64_t attempt = slot.attempt = ++attempts_;
  // Ignore a late response to an abandoned attempt: slots_[number] may hold another command by now.
  auto counts = [this, alive = lifetime_.observe(), number, attempt] {
    return alive && slots_[number].attempt == attempt;
  };
  // Try the local replica first, even if no leader is known. A halted replica may reject the
  // command at once, which saves the caller from waiting for a timeout.
  if (leader == self_.node || leader.none()) {
    slot.target = leader;
    request.done = [this, number, counts](const Status& status, std::string_view answer,
                                          const state::AnswerOrigin& origin) {
      if (counts()) {
        on_answer(number, {status, {}, origin, answer});
      }
    };
    if (routes_.serve_here(request)) {
      return;
    }
  }
  slot.target = targets_.of(request);
  if (slot.target.none() || (slot.target != leader && !routes_.peer_alive(slot.target))) {
    targets_.forget(request.group);
    slot.attempt = 0;
    return;
  }
  const Duration left = request.deadline - routes_.now();
  routes_.call(
      slot.target, encode_request(request, left), left,
      [this, number, counts = std::move(counts)](const Status& status, std::string_view bytes) {
        if (counts()) {
          on_reply(number, status, bytes);
        }
      });
}

void Retrier::on_reply(uint32_t number, const Status& status, std::string_view bytes) {
  if (status.code() == Code::kUnknownOutcome) {
    return doubt(number, true);
  }
  if (!status.ok()) {
    return on_answer(number, {status, {}, {slots_[number].request->group, {}, {}, self_.node}, {}});
  }
  const Result<ForwardAnswer> answer = decode_answer(bytes);
  if (answer.ok()) {
    on_answer(number, *answer);
  } else {
    doubt(number, false);
  }
}

void Retrier::on_answer(uint32_t number, const ForwardAnswer& answer) {
  RetrySlot& slot = slots_[number];
  ASSERT(slot.attempt != 0);
  const ForwardedRequest& request = *slot.request;
  const Code code = answer.status.code();
  // Retry after kUnknownOutcome only if the response has no log index. An index means that the
  // group recognised the command as already applied but no longer has its result, so another retry
  // would get the same error.
  if (code == Code::kUnknownOutcome && answer.origin.index.none()) {
    return doubt(number, false);
  }
  // These errors only say that this attempt was rejected. If an earlier attempt may have been
  // applied, reporting them would wrongly tell the caller that nothing was done, so the command is
  // retried instead.
  const bool is_of_attempt = code == Code::kResourceExhausted || code == Code::kPreconditionFailed;
  if (code != Code::kNotLeader && code != Code::kUnavailable && code != Code::kTimeout &&
      !(is_of_attempt && request.in_doubt)) {
    return end(number, answer);
  }
  targets_.learn(request.group, slot.target, answer.leader);
  slot.attempt = 0;
  if (!answer.leader.none() && request.attempts < kAttemptsAtOnce) {
    send(number);
  }
}

void Retrier::doubt(uint32_t number, bool is_target_lost) {
  RetrySlot& slot = slots_[number];
  ASSERT(slot.attempt != 0);
  ForwardedRequest& request = *slot.request;
  targets_.forget(request.group);
  request.in_doubt = true;
  slot.attempt = 0;
  if (MUTANT(repeats_are_new_commands)) {
    ++slot.generation;
  }
  if (is_target_lost) {
    ++slot.leaders_lost;
  }
  if (slot.leaders_lost > 1 && registry_.has(request.service) &&
      registry_.empty(request.service)
              .effort_of(state::without_stand_in(state::without_routing(request.body))) ==
          state::ExecutionMode::kSpeculative) {
    return refuse(
        number, Status(Code::kUnknownOutcome, "two leaders failed while the command was running"));
  }
  ++counters_.repeated;
}

void Retrier::tick(Instant now) {
  if (is_idle() || now < next_check_at_) {
    return;
  }
  next_check_at_ = now + kRepeatCheckInterval;
  // Always access slots_ by index: callbacks may add slots, which would invalidate a reference.
  for (uint32_t number = 0; number < slots_.size(); ++number) {
    if (slots_[number].attempt != 0) {
      const NodeId target = slots_[number].target;
      const NodeId leader = routes_.leader_of(slots_[number].request->group);
      if (leader.none() ? !routes_.peer_alive(target) : leader != target) {
        doubt(number, !routes_.peer_alive(target));
      }
    }
    if (slots_[number].request != nullptr && slots_[number].attempt == 0) {
      if (slots_[number].request->deadline > now) {
        send(number);
      } else {
        refuse(number, Status(Code::kUnavailable, "timed out waiting for a Raft leader"));
      }
    }
  }
}

void Retrier::refuse_waiting(const Status& status) {
  for (uint32_t number = 0; number < slots_.size(); ++number) {
    if (slots_[number].request != nullptr && slots_[number].attempt == 0) {
      refuse(number, status);
    }
  }
}

void Retrier::refuse(uint32_t number, const Status& status) {
  const ForwardedRequest& request = *slots_[number].request;
  const Status outcome = request.in_doubt ? state::recoded(status, Code::kUnknownOutcome) : status;
  end(number, {outcome, {}, {request.group, {}, {}, self_.node}, {}});
}

void Retrier::end(uint32_t number, const ForwardAnswer& answer) {
  RetrySlot& slot = slots_[number];
  ASSERT(slot.request != nullptr, "a command must complete only once");
  state::Done done = std::move(slot.done);
  slot.request.reset();
  slot.attempt = 0;
  free_.push_back(number);
  done(answer.status, answer.answer, answer.origin);
}

}  // namespace quorate::node
