// SPDX-License-Identifier: Apache-2.0
#include "node/request/forward.h"

#include <algorithm>
#include <iterator>
#include <utility>

#include "base/assert.h"
#include "base/codec.h"
#include "base/limits.h"
#include "base/mutant.h"
#include "node/serving/upcalls.h"
#include "state/claim.h"
#include "state/routing.h"
#include "state/sessions.h"
#include "state/slots.h"
#include "state/volatile_group.h"

namespace quorate::node {
namespace {

constexpr uint8_t kForwardVersion = 2;
// Timeouts and staleness bounds are capped at one day on the wire. Capping is safe, because it only
// makes the request stricter.
constexpr int64_t kWireDurationMicrosMax = int64_t{24} * 3600 * 1'000'000;
// The value of the `kind` byte that marks a request addressed to a node and not to a Raft group
// (see encode_node_query()). ForwardKind does not use this value.
constexpr uint8_t kNodeQueryKind = 4;
constexpr uint8_t kWantsNotification = 0x80;  // a flag in the request's consistency byte
constexpr Duration kRetryPause = Duration::millis(20);
constexpr uint32_t kImmediateRetries = 3;
// To find a group's leader, the first queued command is sent alone while the others wait. They wait
// only this long if its target turns out not to be the leader. Such a node rejects a command at
// once, so silence means that a message was lost.
constexpr Duration kLeaderProbeTimeout = Duration::millis(50);

const Status kOvertakenError(
    Code::kUnavailable,
    "not applied: the leader changed, and later commands have overtaken this one");

// To find a group's leader, the first queued command is sent alone, as a probe. Returns how long to
// wait for its response before trying the next command: enough for an election and a commit.
Duration probe_timeout(const ForwarderDelegate& delegate) {
  return Duration::millis(600) + delegate.round_trip() * 6;
}

// True for errors that guarantee that nothing was done, so a retry is safe.
bool is_retryable(Code code) { return code == Code::kNotLeader || code == Code::kUnavailable; }

bool is_write(const ForwardedRequest& request) { return request.kind == ForwardKind::kCommand; }

// True if any replica can serve the request without stale data. A retry goes to the leader.
bool is_new_follower_read(const ForwardedRequest& request) {
  return request.kind == ForwardKind::kQuery &&
         request.mode.consistency == state::Consistency::kFollower && request.attempts <= 1;
}

// True if the group recognises a retry of the request by its idempotency key.
bool is_deduplicated(const ForwardedRequest& request) {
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
void mark_in_doubt(ForwardedRequest& request) {
  if (std::exchange(request.in_doubt, true)) {
    return;
  }
  request.claim.clear();  // the command may have taken the item itself, so only the log can answer
  if (!request.key.none()) {
    request.key = state::key_for_retry(request.key, request.deadline - request.sent_at);
  }
  request.done = [done = std::move(request.done)](const Status& status, std::string_view answer,
                                                  const state::AnswerOrigin& origin) mutable {
    const Code code = status.code();
    const bool had_no_effect = code == Code::kUnavailable || code == Code::kNotLeader ||
                               code == Code::kTimeout || code == Code::kResourceExhausted;
    if (had_no_effect) {
      done(Status(Code::kUnknownOutcome, "no response from the leader in time"), answer, origin);
    } else {
      done(status, answer, origin);
    }
  };
}

}  // namespace

state::Command command_of(const ForwardedRequest& request, Instant now) {
  return {.group = request.group,
          .service = request.service,
          .session = request.session,
          .sequence = request.sequence,
          .body = request.body,
          .timeout = request.deadline - now,
          .key = request.key,
          .level = request.level,
          .origin_node = request.origin_node,
          .claim = request.claim};
}

std::unique_ptr<ForwardedRequest> make_forwarded(const state::Command& command, Instant deadline,
                                                 state::Done done) {
  auto request = std::make_unique<ForwardedRequest>();
  request->group = command.group;
  request->service = command.service;
  request->session = command.session;
  request->sequence = command.sequence;
  request->key = command.key;
  request->level = command.level;
  request->is_internal = command.is_internal;
  request->origin_node = command.origin_node;
  request->body = std::string(command.body);
  request->claim = std::string(command.claim);
  request->deadline = deadline;
  request->done = std::move(done);
  return request;
}

std::unique_ptr<ForwardedRequest> make_forwarded(ForwardKind kind, const state::Query& query,
                                                 Instant deadline, state::Done done) {
  auto request = std::make_unique<ForwardedRequest>();
  request->kind = kind;
  request->group = query.group;
  request->service = query.service;
  request->mode = query.mode;
  request->user = query.user_hash;
  request->is_internal = query.is_internal;
  request->body = std::string(query.body);
  request->deadline = deadline;
  request->done = std::move(done);
  return request;
}

std::string encode_request(const ForwardedRequest& request, Duration remaining) {
  std::string bytes;
  bytes.reserve(request.body.size() + request.claim.size() + 40);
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
  writer.varint(static_cast<uint64_t>(
      std::min(request.mode.staleness_bound.micros(), kWireDurationMicrosMax)));
  writer.varint(
      static_cast<uint64_t>(std::clamp<int64_t>(remaining.micros(), 1, kWireDurationMicrosMax)));
  writer.bytes(request.body);
  writer.raw(request.claim);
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
  const uint64_t staleness_micros = reader.varint();
  const uint64_t remaining_micros = reader.varint();
  request.body = std::string(reader.bytes());
  request.claim = std::string(reader.rest());
  const bool is_kind_known =
      (request.kind >= ForwardKind::kCommand && request.kind <= ForwardKind::kCacheFetch) ||
      request.kind == ForwardKind::kNotification;
  const bool is_valid = version_known && is_kind_known && service < state::kServicesMax &&
                        consistency <= static_cast<uint8_t>(state::Consistency::kEventual) &&
                        staleness_micros <= uint64_t{kWireDurationMicrosMax} &&
                        remaining_micros <= uint64_t{kWireDurationMicrosMax};
  const bool is_claim_valid =
      request.claim.empty() || state::decode_claim(request.claim).has_value();
  if (!reader.done() || !is_valid || !is_claim_valid) {
    return Status(Code::kCorrupted, "cannot decode a forwarded request");
  }
  request.key = state::IdempotencyKey::from_bytes(key);
  request.mode.staleness_bound = Duration::micros(static_cast<int64_t>(staleness_micros));
  request.deadline = now + Duration::micros(static_cast<int64_t>(remaining_micros));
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

std::string encode_node_query(std::string_view query) {
  std::string bytes;
  Writer writer(bytes);
  writer.u8(kForwardVersion);
  writer.u8(kNodeQueryKind);
  writer.raw(query);
  return bytes;
}

std::optional<std::string_view> decode_node_query(std::string_view bytes) {
  Reader reader(bytes);
  const bool is_node_query = reader.u8() == kForwardVersion && reader.u8() == kNodeQueryKind;
  if (!is_node_query) {
    return std::nullopt;
  }
  return reader.rest();
}

NodeId TargetSelector::pick_target(const ForwardedRequest& request) {
  const bool allows_stale = request.mode.consistency == state::Consistency::kBounded ||
                            request.mode.consistency == state::Consistency::kEventual;
  // A read that accepts stale data goes to a nearby replica first. Its retries go to the leader.
  if (allows_stale && request.attempts <= 1) {
    if (const NodeId nearer = delegate_.nearer_replica_of(request.group); !nearer.none()) {
      return nearer;
    }
  }
  const NodeId leader = delegate_.leader_of(request.group);
  if (!leader.none() && leader != self_) {
    return leader;
  }
  if (const auto hint = leader_hints_.find(request.group); hint != leader_hints_.end()) {
    return hint->second;
  }
  // No leader is known, so each attempt tries the next replica.
  std::vector<NodeId> replicas = delegate_.replicas_of(request.group);
  std::erase(replicas, self_);
  if (replicas.empty()) {
    return NodeId();
  }
  return replicas[request.attempts % replicas.size()];
}

// A leader hint that names this node must be stale, or this node would not be forwarding. Such a
// hint is dropped: a node never forwards to itself, so no response would ever correct it.
void TargetSelector::record_leader_hint(GroupId group, NodeId target, NodeId leader) {
  if (leader.none() || leader == target || leader == self_) {
    leader_hints_.erase(group);
  } else if (leader_hints_.size() < limits::kGroupsMax) {
    leader_hints_[group] = leader;
  }
}

void OrderedForwarder::start(std::unique_ptr<ForwardedRequest> request) {
  if (waiting_count() >= limits::kPendingRequestsMax && !request->is_internal) {
    fail_request(*request,
                 Status(Code::kResourceExhausted, "too many requests are waiting for a leader"));
  } else if (request->kind == ForwardKind::kCommand &&
             (has_retry_queue(request->group) ||
              delegate_.has_unresolved_proposals(request->group))) {
    enqueue_for_retry(std::move(request), false);
  } else {
    attempt(std::move(request));
  }
}

void OrderedForwarder::requeue(std::unique_ptr<ForwardedRequest> request, bool to_front) {
  const GroupId group = request->group;
  enqueue_for_retry(std::move(request), to_front);
  if (!to_front) {
    send_probe(group);
  }
}

OrderedForwarder::AttemptResult OrderedForwarder::attempt_once(
    std::unique_ptr<ForwardedRequest>& request) {
  ++request->attempts;
  // The command of a peer has only waited here so that the peer gets its refusals in order.
  const Status status =
      request->origin_node.none() ? delegate_.check_attempt(*request) : kDeposedError;
  if (!status.ok()) {
    request->done(status, {}, {request->group, {}, {}, self_});
    return AttemptResult::kHandledLocally;
  }
  if (delegate_.try_serve_locally(*request)) {
    return AttemptResult::kHandledLocally;
  }
  const Instant now = delegate_.now();
  const NodeId follower =
      is_new_follower_read(*request) ? delegate_.next_follower_of(request->group) : NodeId();
  const NodeId target = follower.none() ? targets_.pick_target(*request) : follower;
  if (target.none() || target == self_) {
    return AttemptResult::kNoTargetNode;
  }
  if (request->kind == ForwardKind::kCommand) {
    delegate_.mark_overtaken(request->group);
  }
  const Duration remaining = request->deadline - now;
  std::string bytes = encode_request(*request, remaining);
  request->sent_at = now;
  if (is_probe(*request)) {
    const bool is_leader = target == delegate_.leader_of(request->group);
    retry_queues_.at(request->group).guessed_leader = is_leader ? NodeId() : target;
  }
  // If a follower falls silent, there must be time left to repeat the read at the leader.
  const Duration timeout =
      follower.none() ? remaining : std::min(remaining / 2, probe_timeout(delegate_));
  // The request moves into the callback, so that it lives exactly as long as the call.
  delegate_.call(target, std::move(bytes), timeout,
                 lifetime_.guard([this, owned_request = std::move(request), target](
                                     const Status& outcome, std::string_view answer) mutable {
                   on_answer(std::move(owned_request), target, outcome, answer);
                 }));
  return AttemptResult::kSent;
}

void OrderedForwarder::attempt(std::unique_ptr<ForwardedRequest> request) {
  switch (attempt_once(request)) {
    case AttemptResult::kHandledLocally:
      if (end_probe(*request)) {
        drain_retry_queue(request->group);
      }
      break;
    case AttemptResult::kSent: break;
    case AttemptResult::kNoTargetNode: park(std::move(request)); break;
  }
}

void OrderedForwarder::on_answer(std::unique_ptr<ForwardedRequest> request, NodeId target,
                                 const Status& status, std::string_view bytes) {
  const bool was_overtaken = timed_out_probes_.erase(request->probe_id) > 0;
  if (!status.ok()) {
    targets_.clear_leader_hint(request->group);
    // A call that fails with kUnavailable was never sent. After any other error, a write may have
    // been applied.
    const bool in_doubt = is_write(*request) && status.code() != Code::kUnavailable;
    if (was_overtaken && !in_doubt) {
      fail_request(*request, kOvertakenError);
      return;
    }
    const bool is_repeatable = !in_doubt || (is_deduplicated(*request) && !was_overtaken);
    if (in_doubt && is_repeatable) {
      mark_in_doubt(*request);
    }
    if (is_repeatable) {
      park(std::move(request));
    } else {
      fail_request(*request, status);
    }
    return;
  }
  const Result<ForwardAnswer> answer = decode_answer(bytes);
  if (!answer.ok()) {
    fail_request(*request, Status(Code::kUnknownOutcome, answer.status().message()));
    return;
  }
  if (is_retryable(answer->status.code())) {
    targets_.record_leader_hint(request->group, target, answer->leader);
    if (was_overtaken) {
      fail_request(*request, kOvertakenError);
      return;
    }
    const bool retry_now = !answer->leader.none() && request->attempts < kImmediateRetries;
    // A retry must not overtake commands that are already queued for the group.
    const bool keeps_order = is_probe(*request) || !has_retry_queue(request->group);
    if (retry_now && keeps_order) {
      attempt(std::move(request));
    } else {
      park(std::move(request));
    }
    return;
  }
  request->done(answer->status, answer->answer, answer->origin);
  if (end_probe(*request)) {
    drain_retry_queue(request->group);
  }
}

void OrderedForwarder::park(std::unique_ptr<ForwardedRequest> request) {
  if (request->kind != ForwardKind::kCommand) {
    parked_.push_back(std::move(request));
  } else {
    const bool was_probe = end_probe(*request);
    request->probe_id = 0;
    enqueue_for_retry(std::move(request), was_probe);
  }
}

// Adds the request to its group's retry queue: at the head if `to_front` is set, else at the tail.
void OrderedForwarder::enqueue_for_retry(std::unique_ptr<ForwardedRequest> request, bool to_front) {
  ASSERT(request->kind == ForwardKind::kCommand);
  RetryQueue& retry_queue = retry_queues_[request->group];
  ++queued_count_;
  if (to_front) {
    retry_queue.waiting.push_front(std::move(request));
  } else {
    retry_queue.waiting.push_back(std::move(request));
  }
}

void OrderedForwarder::send_probe(GroupId group) {
  const auto at = retry_queues_.find(group);
  if (at == retry_queues_.end() || at->second.probe_id != 0) {
    return;
  }
  RetryQueue& retry_queue = at->second;
  if (retry_queue.waiting.empty()) {
    retry_queues_.erase(at);
    return;
  }
  if (should_pause(group, retry_queue)) {
    return;
  }
  std::unique_ptr<ForwardedRequest> probe = std::move(retry_queue.waiting.front());
  retry_queue.waiting.pop_front();
  ASSERT(queued_count_ > 0);
  --queued_count_;
  retry_queue.probe_id = probe->probe_id = ++last_probe_id_;
  retry_queue.probed_at = delegate_.now();
  attempt(std::move(probe));
}

bool OrderedForwarder::should_pause(GroupId group, RetryQueue& retry_queue) {
  if (!delegate_.has_unresolved_proposals(group)) {
    retry_queue.paused_since = Instant::never();
    return false;
  }
  retry_queue.paused_since = std::min(retry_queue.paused_since, delegate_.now());
  return delegate_.now() - retry_queue.paused_since < probe_timeout(delegate_);
}

// Sends the rest of the group's retry queue, once a leader has accepted the first queued command.
// The queue is removed only after its last request is sent, so that a new request cannot overtake
// the queued requests.
void OrderedForwarder::drain_retry_queue(GroupId group) {
  const auto at = retry_queues_.find(group);
  ASSERT(at != retry_queues_.end() && at->second.probe_id == 0);
  at->second.probe_id = ++last_probe_id_;  // blocks send_probe() during the loop
  for (size_t left = at->second.waiting.size(); left > 0; --left) {
    std::unique_ptr<ForwardedRequest> next = std::move(at->second.waiting.front());
    at->second.waiting.pop_front();
    ASSERT(queued_count_ > 0);
    --queued_count_;
    attempt(std::move(next));
  }
  at->second.probe_id = 0;
  if (at->second.waiting.empty()) {
    retry_queues_.erase(at);
  }
}

void OrderedForwarder::fail_all(const Status& status) {
  Requests all = std::move(parked_);
  parked_.clear();
  for (auto& [group, retry_queue] : retry_queues_) {
    queued_count_ -= retry_queue.waiting.size();
    std::move(retry_queue.waiting.begin(), retry_queue.waiting.end(), std::back_inserter(all));
    retry_queue.waiting.clear();
  }
  ASSERT(waiting_count() == 0);
  for (const std::unique_ptr<ForwardedRequest>& request : all) {
    request->done(status, {}, state::AnswerOrigin{request->group, {}, {}, self_});
  }
}

void OrderedForwarder::tick(Instant now) {
  if ((parked_.empty() && retry_queues_.empty()) || now < retry_at_) {
    return;
  }
  retry_at_ = now + kRetryPause;
  fail_expired(parked_, now);
  Requests to_retry = std::move(parked_);
  parked_.clear();
  for (std::unique_ptr<ForwardedRequest>& request : to_retry) {
    attempt(std::move(request));
  }
  std::vector<GroupId> groups;
  for (auto& [group, retry_queue] : retry_queues_) {
    groups.push_back(group);
  }
  for (const GroupId group : groups) {
    tick_retry_queue(group, now);
  }
}

// Fails the timed-out requests in the group's queue, and retries the first remaining request. The
// callback of a failed request may submit new requests, which must go to the end of the queue.
void OrderedForwarder::tick_retry_queue(GroupId group, Instant now) {
  const auto at = retry_queues_.find(group);
  if (at == retry_queues_.end()) {
    return;
  }
  ASSERT(queued_count_ >= at->second.waiting.size());
  queued_count_ -= at->second.waiting.size();
  Requests waiting = std::move(at->second.waiting);
  at->second.waiting.clear();
  fail_expired(waiting, now);
  RetryQueue& retry_queue = retry_queues_[group];
  queued_count_ += waiting.size();
  retry_queue.waiting.insert(retry_queue.waiting.begin(), std::make_move_iterator(waiting.begin()),
                             std::make_move_iterator(waiting.end()));
  // One command (the probe) was sent ahead to find the leader, and the others wait so that they
  // stay in order. If the probe gets no response in time, give it up and send the next command.
  if (retry_queue.probe_id != 0 && !retry_queue.waiting.empty() &&
      now - retry_queue.probed_at >= retry_timeout(group, retry_queue)) {
    timed_out_probes_.insert(std::exchange(retry_queue.probe_id, 0));
  }
  send_probe(group);
}

Duration OrderedForwarder::retry_timeout(GroupId group, const RetryQueue& retry_queue) {
  const NodeId leader = delegate_.leader_of(group);
  const bool is_misdirected =
      !retry_queue.guessed_leader.none() && !leader.none() && leader != retry_queue.guessed_leader;
  if (is_misdirected) {
    return kLeaderProbeTimeout + delegate_.round_trip();
  }
  return probe_timeout(delegate_);
}

bool OrderedForwarder::is_probe(const ForwardedRequest& request) const {
  const auto at = retry_queues_.find(request.group);
  return request.probe_id != 0 && at != retry_queues_.end() &&
         at->second.probe_id == request.probe_id;
}

bool OrderedForwarder::end_probe(const ForwardedRequest& request) {
  if (!is_probe(request)) {
    return false;
  }
  retry_queues_.at(request.group).probe_id = 0;
  return true;
}

// Fails the requests whose deadline has passed. The others keep their order.
void OrderedForwarder::fail_expired(Requests& requests, Instant now) {
  Requests expired;
  Requests remaining;
  for (std::unique_ptr<ForwardedRequest>& request : requests) {
    (request->deadline <= now ? expired : remaining).push_back(std::move(request));
  }
  requests = std::move(remaining);
  for (const std::unique_ptr<ForwardedRequest>& request : expired) {
    request->done(Status(Code::kUnavailable, "timed out waiting for a Raft leader"), {},
                  state::AnswerOrigin{request->group, {}, {}, self_});
  }
}

// Fails the request. A group's retry queue sends one command ahead (the probe) to test whether the
// group has a leader. If the failed request was the probe, the next queued command becomes the
// probe, and the other commands keep waiting.
void OrderedForwarder::fail_request(ForwardedRequest& request, const Status& status) {
  const GroupId group = request.group;
  request.done(status, {}, state::AnswerOrigin{group, {}, {}, self_});
  if (end_probe(request)) {
    send_probe(group);
  }
}

namespace {

const Status kVolatileInDoubtError(Code::kUnknownOutcome,
                                   "the leader of a volatile partition has not responded");
constexpr Duration kRetryCheckInterval = Duration::millis(20);
constexpr uint32_t kImmediateAttemptsMax = 3;

// The next leader of a volatile group would not recognise a retry. But the old one may still lead,
// and have the command in its queue. So the retry is a command without an effect that only uses up
// the slot's generation, after which the original counts as a duplicate.
void replace_with_cancellation(ForwardedRequest& request) {
  request.service = state::ServiceId::kNode;
  request.key = {};
  request.body = state::encode(state::ExpireSessions{.through = {}, .records_max = 0});
}

bool is_cancellation(const ForwardedRequest& request) {
  return request.service == state::ServiceId::kNode && state::is_volatile(request.group);
}

}  // namespace

void SessionForwarder::start(std::unique_ptr<ForwardedRequest> request) {
  if (free_slots_.empty() && slots_.size() == state::SessionSlot::kSlotsMax) {
    return request->done(
        Status(Code::kResourceExhausted, "too many commands are waiting for a leader"), {},
        {request->group, {}, {}, self_.node});
  }
  if (free_slots_.empty()) {
    free_slots_.push_back(static_cast<uint32_t>(slots_.size()));
    slots_.emplace_back();
  }
  const uint32_t slot_index = free_slots_.back();
  free_slots_.pop_back();
  RetrySlot& slot = slots_[slot_index];
  ASSERT(slot.request == nullptr, "two commands must not share a deduplication slot");
  request->session = self_.session;
  slot.done = std::move(request->done);
  slot.request = std::move(request);
  slot.leaders_lost = 0;
  ++slot.generation;
  send(slot_index);
}

void SessionForwarder::send(uint32_t slot_index) {
  RetrySlot& slot = slots_[slot_index];
  ASSERT(slot.request != nullptr);
  ASSERT(slot.attempt_id == 0, "only one attempt of a command may count at a time");
  ForwardedRequest& request = *slot.request;
  if (const Status status = delegate_.check_attempt(request); !status.ok()) {
    return fail_command(slot_index, status);
  }
  ++request.attempts;
  request.sequence = state::SessionSlot{slot_index, slot.generation, request.in_doubt}.sequence();
  const NodeId leader = delegate_.leader_of(request.group);
  const uint64_t attempt = slot.attempt_id = ++last_attempt_id_;
  // Ignore a late response to an abandoned attempt: the slot may hold another command by now.
  auto is_current_attempt = [this, alive = lifetime_.observe(), slot_index, attempt] {
    return alive && slots_[slot_index].attempt_id == attempt;
  };
  // Try the local replica first, even if no leader is known. A halted replica may reject the
  // command at once, which saves the caller from waiting for a timeout.
  if (leader == self_.node || leader.none()) {
    slot.target = leader;
    request.done = [this, slot_index, is_current_attempt](const Status& status,
                                                          std::string_view answer,
                                                          const state::AnswerOrigin& origin) {
      if (is_current_attempt()) {
        on_answer(slot_index, {status, {}, origin, answer});
      }
    };
    if (delegate_.try_serve_locally(request)) {
      return;
    }
  }
  slot.target = targets_.pick_target(request);
  if (slot.target.none() || (slot.target != leader && !delegate_.peer_alive(slot.target))) {
    targets_.clear_leader_hint(request.group);
    slot.attempt_id = 0;
    return;
  }
  const Duration remaining = request.deadline - delegate_.now();
  delegate_.call(slot.target, encode_request(request, remaining), remaining,
                 [this, slot_index, is_current_attempt = std::move(is_current_attempt)](
                     const Status& status, std::string_view bytes) {
                   if (is_current_attempt()) {
                     on_rpc_reply(slot_index, status, bytes);
                   }
                 });
}

void SessionForwarder::on_rpc_reply(uint32_t slot_index, const Status& status,
                                    std::string_view bytes) {
  if (status.code() == Code::kUnknownOutcome) {
    return abandon_attempt(slot_index, true);
  }
  if (!status.ok()) {
    return on_answer(slot_index,
                     {status, {}, {slots_[slot_index].request->group, {}, {}, self_.node}, {}});
  }
  const Result<ForwardAnswer> answer = decode_answer(bytes);
  if (answer.ok()) {
    on_answer(slot_index, *answer);
  } else {
    abandon_attempt(slot_index, false);
  }
}

void SessionForwarder::on_answer(uint32_t slot_index, const ForwardAnswer& answer) {
  RetrySlot& slot = slots_[slot_index];
  ASSERT(slot.attempt_id != 0);
  const ForwardedRequest& request = *slot.request;
  const Code code = answer.status.code();
  // Retry after kUnknownOutcome only if the response has no log index. An index means that the
  // group recognised the command as already applied but no longer has its result, so another retry
  // would get the same error.
  if (code == Code::kUnknownOutcome && answer.origin.index.none()) {
    return abandon_attempt(slot_index, false);
  }
  // These errors only say that this attempt was rejected. If an earlier attempt may have been
  // applied, reporting them would wrongly tell the caller that nothing was done, so the command is
  // retried instead.
  const bool rejects_only_this_attempt =
      code == Code::kResourceExhausted || code == Code::kPreconditionFailed;
  if (code != Code::kNotLeader && code != Code::kUnavailable && code != Code::kTimeout &&
      !(rejects_only_this_attempt && request.in_doubt)) {
    if (is_cancellation(request)) {
      return fail_command(slot_index, kVolatileInDoubtError);
    }
    return finish(slot_index, answer);
  }
  targets_.record_leader_hint(request.group, slot.target, answer.leader);
  slot.attempt_id = 0;
  if (!answer.leader.none() && request.attempts < kImmediateAttemptsMax) {
    send(slot_index);
  }
}

void SessionForwarder::abandon_attempt(uint32_t slot_index, bool is_target_lost) {
  RetrySlot& slot = slots_[slot_index];
  ASSERT(slot.attempt_id != 0);
  ForwardedRequest& request = *slot.request;
  targets_.clear_leader_hint(request.group);
  request.in_doubt = true;
  request.claim.clear();  // the command may have taken the item itself, so only the log can answer
  slot.attempt_id = 0;
  if (state::is_volatile(request.group) && !MUTANT(volatile_commands_are_resent)) {
    if (MUTANT(volatile_commands_are_not_cancelled)) {
      return fail_command(slot_index, kVolatileInDoubtError);
    }
    return replace_with_cancellation(request);
  }
  if (MUTANT(repeats_are_new_commands)) {
    ++slot.generation;
  }
  if (is_target_lost) {
    ++slot.leaders_lost;
  }
  if (slot.leaders_lost > 1 && registry_.has(request.service) &&
      registry_.empty_machine(request.service)
              .execution_mode_of(state::without_substitute_prefix(
                  state::without_routing(request.body))) == state::ExecutionMode::kSpeculative) {
    return fail_command(slot_index, Status(Code::kUnknownOutcome,
                                           "two leaders failed while the command was running"));
  }
  ++counters_.commands_resent;
}

void SessionForwarder::tick(Instant now) {
  if (is_idle() || now < next_check_at_) {
    return;
  }
  next_check_at_ = now + kRetryCheckInterval;
  // Always access slots_ by index: callbacks may add slots, which would invalidate a reference.
  for (uint32_t slot_index = 0; slot_index < slots_.size(); ++slot_index) {
    if (slots_[slot_index].attempt_id != 0) {
      const NodeId target = slots_[slot_index].target;
      const NodeId leader = delegate_.leader_of(slots_[slot_index].request->group);
      if (leader.none() ? !delegate_.peer_alive(target) : leader != target) {
        abandon_attempt(slot_index, !delegate_.peer_alive(target));
      }
    }
    if (slots_[slot_index].request != nullptr && slots_[slot_index].attempt_id == 0) {
      if (slots_[slot_index].request->deadline > now) {
        send(slot_index);
      } else {
        fail_command(slot_index, Status(Code::kUnavailable, "timed out waiting for a Raft leader"));
      }
    }
  }
}

void SessionForwarder::fail_waiting(const Status& status) {
  for (uint32_t slot_index = 0; slot_index < slots_.size(); ++slot_index) {
    if (slots_[slot_index].request != nullptr && slots_[slot_index].attempt_id == 0) {
      fail_command(slot_index, status);
    }
  }
}

void SessionForwarder::fail_command(uint32_t slot_index, const Status& status) {
  const ForwardedRequest& request = *slots_[slot_index].request;
  const Status outcome =
      request.in_doubt ? state::with_code(status, Code::kUnknownOutcome) : status;
  finish(slot_index, {outcome, {}, {request.group, {}, {}, self_.node}, {}});
}

void SessionForwarder::finish(uint32_t slot_index, const ForwardAnswer& answer) {
  RetrySlot& slot = slots_[slot_index];
  ASSERT(slot.request != nullptr, "a command must complete only once");
  state::Done done = std::move(slot.done);
  slot.request.reset();
  slot.attempt_id = 0;
  free_slots_.push_back(slot_index);
  done(answer.status, answer.answer, answer.origin);
}

}  // namespace quorate::node
