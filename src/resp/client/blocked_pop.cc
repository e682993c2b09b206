// SPDX-License-Identifier: Apache-2.0
#include "resp/client/blocked_pop.h"

#include <algorithm>
#include <utility>

#include "base/assert.h"
#include "base/mutant.h"
#include "kv/verbs/markers.h"
#include "state/claim.h"
#include "state/slots.h"

namespace quorate::resp {
namespace {

// A Raft group keeps a popped element until the node acknowledges the pop, and puts the element
// back if the node crashes first. The node sends the acknowledgement this long after its reply to
// the client. The delay protects a client that crashes together with the node before it has stored
// the element.
constexpr Duration kAckDelay = Duration::seconds(1);
constexpr Duration kAckInterval = Duration::millis(250);
// If a pop's acknowledgement is overdue by more than this, the node's process was probably paused.
// The client may have timed out meanwhile and never read the reply, so the node puts the popped
// element back.
constexpr Duration kProcessPauseThreshold = Duration::seconds(1);
// Blocked clients are served in order of arrival, so a new pop first lets the clients that are
// already waiting wake up. It waits at most this long for that: if the local replica lags further,
// serving the new client matters more than the order.
constexpr Duration kCatchUpTimeout = Duration::millis(250);

redis::Type type_awaited_by(const redis::Command& command) {
  if (command.group == "list") {
    return redis::Type::kList;
  }
  if (command.group == "stream") {
    return redis::Type::kStream;
  }
  return redis::Type::kSortedSet;
}

// The leader checks only this key, but the command may have others. So the empty answer has no
// revision, and BlockedPop::wait() repeats the command as a query.
std::string claim_element(kv::KeyspaceId keyspace, std::string_view key) {
  std::string empty_answer;
  verb::write_answer(
      kv::Answer(kv::RedisBatchResult{.outcome = kv::RedisBatchResult::Outcome::kBlocked}),
      empty_answer);
  return state::encode_claim({kv::elements_subject(keyspace, key), 1, empty_answer});
}

}  // namespace

// ---- BlockedPop ---------------------------------------------------------------------------------

BlockedPop::BlockedPop(const Dependencies& deps, const redis::Command& command,
                       UniqueFunction<void()> on_blocked, Done done)
    : deps_(deps),
      command_(command),
      awaited_type_(type_awaited_by(command)),
      on_blocked_(std::move(on_blocked)),
      done_(std::move(done)) {}

void BlockedPop::start(Arguments arguments, const redis::KeyUses& uses, uint16_t slot) {
  ASSERT(state_ == State::kFirstAttempt && encoded_command_.empty());
  redis::append_command(arguments, encoded_command_);
  slot_ = slot;
  started_at_ = deps_.backend.clock.now();
  positions_ = deps_.queues.join(*this, deps_.login.database(), uses);
  // The Raft group keeps a popped element until the pop is acknowledged. A connection's pop ids
  // form a series, in which each pop acknowledges the previous one. But a pipelining client may not
  // have received the previous reply yet. In that case, start a new series.
  if (deps_.pop_state.last_reply_end != nullptr &&
      !deps_.connection.has_delivered(*deps_.pop_state.last_reply_end) &&
      !MUTANT(pipelined_pops_share_a_hold)) {
    ++deps_.pop_state.ack_chain_id;
  }
  if (is_behind_waiting_command()) {
    return send(AttemptKind::kProbe);
  }
  send(deps_.pop_state.last_pop_did_not_block ? AttemptKind::kWrite : AttemptKind::kQuery);
}

bool BlockedPop::is_behind_waiting_command() const {
  return std::ranges::any_of(positions_, [](const auto& position) {
    const WaitQueues::Queue& queue = position.first->second;
    return std::ranges::contains(queue, State::kWaiting, &BlockedPop::state);
  });
}

// Keeps a new pop from overtaking clients that are already blocked. A read has shown that an
// element exists at `revision`. The blocked clients wake up only when the local replica has applied
// that revision, so the new pop is delayed until then.
void BlockedPop::pop_after_earlier_commands(Revision revision) {
  // Send the command when the local replica reaches `revision`, or after kCatchUpTimeout at the
  // latest. Both events call this lambda, and the second call does nothing.
  struct DeferredAttempt {
    std::shared_ptr<Connection> connection_ref;
    std::shared_ptr<BlockedPop> self;
  };
  const auto send_once = [pending = std::make_shared<DeferredAttempt>(DeferredAttempt{
                              deps_.connection.shared_from_this(), shared_from_this()})] {
    if (const DeferredAttempt deferred = std::exchange(*pending, {}); deferred.self != nullptr) {
      deferred.self->send(AttemptKind::kWrite);
    }
  };
  deps_.queues.catch_up(group(), revision, send_once);
  deps_.backend.run_after(kCatchUpTimeout, send_once);
}

void BlockedPop::retry(std::string claim) {
  if (state_ != State::kWaiting) {
    return;
  }
  if (deps_.connection.has_silently_disconnected()) {
    // The client has disconnected, so the next blocked command must get this wakeup. Closing the
    // connection calls end(), which wakes that command only after a key change, so fake one here.
    // Close from a timer, so that a long queue of disconnected clients causes no deep recursion.
    record_change(Revision(UINT64_MAX));
    deps_.backend.run_after(
        {}, [connection_ref = deps_.connection.shared_from_this()] { connection_ref->close(); });
    return;
  }
  state_ = State::kRetrying;
  const AttemptKind attempt = claim.empty() ? AttemptKind::kQuery : AttemptKind::kWrite;
  if (deps_.login.caller() == nullptr) {
    return send(attempt, std::move(claim));
  }
  // Check the user's rights again, because they may have been revoked during the wait.
  deps_.login.when_rights_current([this, self = shared_from_this(), attempt, claim] {
    Reader reader(encoded_command_);
    std::vector<std::string_view> words;
    Status status;
    if (redis::read_command(reader, words)) {
      status =
          kv::Api::check_permission(deps_.login.caller(), deps_.login.keyspace(), command_, words);
    } else {
      status = Status(Code::kInternal, "cannot decode the blocked command");
    }
    if (status.ok()) {
      send(attempt, claim);
    } else {
      on_attempt_result(status, {});
    }
  });
}

void BlockedPop::send(AttemptKind attempt, std::string claim) {
  ASSERT(state_ == State::kFirstAttempt || state_ == State::kRetrying);
  pop_id_ = deps_.pop_state.next_id();
  claim_ = std::move(claim);
  deps_.pipeline.start(
      {.commands = encoded_command_,
       .slot = slot_,
       .writes = attempt == AttemptKind::kWrite && (command_.flags & redis::kWrite) != 0,
       .done = [self = shared_from_this()](
                   const Status& status,
                   const kv::RedisBatchResult& result) { self->on_attempt_result(status, result); },
       .batch = {.kind = kv::RedisBatch::Kind::kBlocking, .pop_id = pop_id_},
       .options = {.claim = claim_},
       .is_probe = attempt == AttemptKind::kProbe});
}

void BlockedPop::on_attempt_result(const Status& status, const kv::RedisBatchResult& result) {
  ASSERT(state_ == State::kFirstAttempt || state_ == State::kRetrying,
         "a command must not end or wait while its attempt is in flight");
  if (status.ok() && result.outcome == kv::RedisBatchResult::Outcome::kNeedsWrite) {
    return pop_after_earlier_commands(result.revision);
  }
  const bool found_nothing =
      status.ok() && result.outcome == kv::RedisBatchResult::Outcome::kBlocked;
  deps_.pop_state.last_pop_did_not_block = state_ == State::kFirstAttempt && !found_nothing;
  if (found_nothing) {
    return wait(result);
  }
  const bool key_was_replaced =
      status.ok() && state_ == State::kRetrying &&
      (result.replies.starts_with("-WRONGTYPE") || result.replies.starts_with("-NOGROUP"));
  if (key_was_replaced && awaited_type_ == redis::Type::kStream && command_.may_change_state()) {
    state_ = State::kWaiting;
    return unblock(result.replies.starts_with("-WRONGTYPE")
                       ? redis::kWrongType
                       : "NOGROUP the consumer group this client was blocked on no longer exists");
  }
  // As in Redis, the client keeps waiting if its key now has another type. Two kinds of commands
  // return WRONGTYPE to the client, though. A command with several keys does, because every retry
  // would fail on the replaced key. BLMOVE and similar commands (kDenyOom) do, because the key with
  // the wrong type may be their destination.
  if (key_was_replaced && positions_.size() == 1 && (command_.flags & redis::kDenyOom) == 0) {
    return wait(result);
  }
  if (result.has_unacked_pop &&
      (stop_request_ == StopRequest::kAbandoned || deps_.connection.is_closed())) {
    deps_.unacked.requeue(group(), pop_id_);
    return end(Status(Code::kUnavailable, "the client has disconnected"), {});
  }
  // end() may close the connection, which drops the server's reference to it.
  const std::shared_ptr<Connection> connection_ref = deps_.connection.shared_from_this();
  end(status, result.replies);
  if (result.has_unacked_pop) {
    deps_.unacked.add(deps_.connection, deps_.pop_state, group(), pop_id_);
  }
}

void BlockedPop::wait(const kv::RedisBatchResult& result) {
  if (std::exchange(state_, State::kWaiting) == State::kFirstAttempt) {
    timeout_reply_ = result.replies;
    begin_timeout(result.timeout_millis);
    on_blocked_();
  }
  if (!result.retry_command.empty()) {
    encoded_command_ = result.retry_command;  // XREAD replaces "$" by the id that it stood for
  }
  if (stop_request_ != StopRequest::kNone) {
    return end_if_waiting();
  }
  set_retry_timer(result.retry_millis);
  // The attempt found no element at `result.revision`. Retry at once if a key has changed since
  // then. Also retry if our subscription to changes starts after that revision and may have missed
  // some.
  const Revision subscribed_after = deps_.queues.subscribe_to_changes(group(), result.revision);
  if (std::max(std::exchange(last_change_revision_, {}), subscribed_after) > result.revision) {
    retry();
  }
}

// The command waits forever if the timeout is zero or exceeds the maximum TTL.
void BlockedPop::begin_timeout(uint64_t millis) {
  ASSERT(timeout_timer_ == env::TimerId::kNone);
  if (millis == 0 || millis > limits::kTtlMillisMax) {
    return;
  }
  const Instant due = started_at_ + Duration::millis(static_cast<int64_t>(millis));
  timeout_timer_ =
      deps_.backend.run_after(due - deps_.backend.clock.now(), [weak = weak_from_this()] {
        if (const std::shared_ptr<BlockedPop> self = weak.lock()) {
          self->timeout_timer_ = env::TimerId::kNone;
          self->unblock();
        }
      });
}

// Replaces the previous timer; 0 only cancels it. A timer that fires during an attempt does
// nothing, and that attempt sets the next one.
void BlockedPop::set_retry_timer(uint64_t millis) {
  if (retry_timer_ != env::TimerId::kNone) {
    deps_.backend.timer.cancel(std::exchange(retry_timer_, env::TimerId::kNone));
  }
  if (millis == 0 || millis > limits::kTtlMillisMax) {
    return;
  }
  const Duration delay = Duration::millis(static_cast<int64_t>(millis));
  retry_timer_ = deps_.backend.run_after(delay, [weak = weak_from_this()] {
    if (const std::shared_ptr<BlockedPop> self = weak.lock()) {
      self->retry_timer_ = env::TimerId::kNone;
      self->retry();
    }
  });
}

void BlockedPop::unblock(std::string_view error) {
  stop_request_ = std::max(stop_request_, StopRequest::kUnblocked);
  error_reply_ = error.empty() ? "" : "-" + std::string(error) + "\r\n";
  end_if_waiting();
}

void BlockedPop::abandon() {
  stop_request_ = StopRequest::kAbandoned;
  end_if_waiting();
}

void BlockedPop::fail(const Status& error) {
  if (state_ == State::kWaiting) {
    stop_request_ = StopRequest::kUnblocked;
    end(error, {});
  }
}

void BlockedPop::end_if_waiting() {
  if (state_ == State::kWaiting) {
    end(Status(), error_reply_.empty() ? timeout_reply_ : error_reply_);
  }
}

void BlockedPop::end(const Status& status, std::string_view reply) {
  ASSERT(state_ != State::kDone);
  // The callback done_ may drop the last other references to this object and to the connection.
  const std::shared_ptr<BlockedPop> self = shared_from_this();
  const std::shared_ptr<Connection> connection_ref = deps_.connection.shared_from_this();
  state_ = State::kDone;
  if (timeout_timer_ != env::TimerId::kNone) {
    deps_.backend.timer.cancel(timeout_timer_);
  }
  set_retry_timer(0);
  // Each new element wakes only one blocked command. This command may have been woken for an
  // element that it did not take, so wake the next command on each key. That is unnecessary if this
  // command was stopped, as by a timeout, and none of its keys changed.
  const bool wakes_others = stop_request_ == StopRequest::kNone || !last_change_revision_.none();
  const WaitQueues::Pops successors = deps_.queues.leave(group(), positions_, wakes_others);
  done_(status, reply);
  for (const std::shared_ptr<BlockedPop>& successor : successors) {
    successor->retry();
  }
}

// ---- WaitQueues ---------------------------------------------------------------------------------

WaitQueues::~WaitQueues() {
  for (const auto& [group, waiting] : groups_) {
    feed_.unfollow(group, *this);
  }
}

WaitQueues::Positions WaitQueues::join(BlockedPop& pop, kv::KeyspaceId keyspace,
                                       const redis::KeyUses& uses) {
  Positions positions;
  for (const redis::KeyUse& use : uses) {
    if ((use.rights & rights::kRead) == 0) {
      continue;  // a write-only key, such as the destination of BLMOVE
    }
    const auto entry = queues_.try_emplace({keyspace, std::string(use.key)}).first;
    Queue& queue = entry->second;
    if (queue.empty() || queue.back() != &pop) {  // a command may name a key twice
      positions.emplace_back(entry, queue.insert(queue.end(), &pop));
    }
  }
  ++groups_[pop.group()].blocked_count;
  position_count_ += positions.size();
  return positions;
}

WaitQueues::Pops WaitQueues::leave(GroupId group, const Positions& positions, bool wakes_others) {
  ASSERT(groups_.contains(group) && position_count_ >= positions.size());
  Pops successors;
  position_count_ -= positions.size();
  for (const auto& [entry, position] : positions) {
    Queue& queue = entry->second;
    queue.erase(position);
    const auto next =
        wakes_others ? std::ranges::find(queue, BlockedPop::State::kWaiting, &BlockedPop::state)
                     : queue.end();
    if (next != queue.end()) {
      successors.push_back((*next)->shared_from_this());
    }
    if (queue.empty()) {
      queues_.erase(entry);
    }
  }
  ASSERT(queues_.empty() == (position_count_ == 0));
  if (--groups_[group].blocked_count == 0) {
    groups_.erase(group);
    feed_.unfollow(group, *this);
  }
  return successors;
}

Revision WaitQueues::subscribe_to_changes(GroupId group, Revision after) {
  ASSERT(groups_.contains(group), "invariant 1: a command must join its queues before it waits");
  std::optional<Revision>& subscribed_after = groups_[group].subscribed_after;
  if (!subscribed_after.has_value()) {
    subscribed_after = after;
    feed_.follow(group, after, *this);
  }
  return *subscribed_after;
}

// Wakes the commands that are blocked on the changed key. For a list or sorted set, one command is
// woken per element. For a stream, all readers are woken, even if the key was deleted. The commands
// are collected before any is woken, because a woken command may complete at once and change the
// queue.
void WaitQueues::on_change(GroupId group, kv::KeyspaceId keyspace, const kv::Change& change) {
  if (change.kind == kv::Change::Kind::kFlush ||
      change.kind == kv::Change::Kind::kKeyspaceDropped) {
    return on_gap(group);
  }
  const auto entry = change.kind > kv::Change::Kind::kExpire
                         ? queues_.end()
                         : queues_.find(std::tuple(keyspace, change.key));
  if (entry == queues_.end()) {
    return;
  }
  Pops woken;
  uint64_t elements = change.count;
  for (BlockedPop* const pop : entry->second) {
    ASSERT(pop->state() != BlockedPop::State::kDone,
           "invariant 1: a finished command must not use up a wakeup");
    const bool reads_stream = pop->awaited_type() == redis::Type::kStream;
    const bool can_pop = change.kind == kv::Change::Kind::kPut &&
                         pop->awaited_type() == change.type &&
                         (elements > 0 || pop->state() != BlockedPop::State::kWaiting);
    if (reads_stream || can_pop) {
      pop->record_change(change.revision);
      woken.push_back(pop->shared_from_this());
      if (elements > 0) {
        --elements;
      }
    }
  }
  for (const std::shared_ptr<BlockedPop>& pop : woken) {
    const bool reads_stream = pop->awaited_type() == redis::Type::kStream;
    pop->retry(reads_stream ? std::string() : claim_element(keyspace, change.key));
  }
}

// Called when some of the group's change notifications were lost. Any key may have changed, so all
// blocked commands of the group must retry. A request in flight may be too early to see the change.
// Noting a change at the highest revision makes its command retry if it finds nothing.
void WaitQueues::on_gap(GroupId group) {
  Pops woken;
  for (const std::shared_ptr<BlockedPop>& pop : pops_in(group)) {
    if (pop->state() == BlockedPop::State::kWaiting) {
      woken.push_back(pop);
    } else {
      pop->record_change(Revision(UINT64_MAX));
    }
  }
  for (const std::shared_ptr<BlockedPop>& pop : woken) {
    pop->retry();
  }
}

void WaitQueues::on_lost(GroupId group) {
  for (const std::shared_ptr<BlockedPop>& pop : pops_in(group)) {
    pop->fail(state::lost_group_error());
  }
}

// A command with several keys appears several times.
WaitQueues::Pops WaitQueues::pops_in(GroupId group) const {
  Pops pops;
  for (const auto& [key, queue] : queues_) {
    for (BlockedPop* const pop : queue) {
      if (pop->group() == group) {
        pops.push_back(pop->shared_from_this());
      }
    }
  }
  return pops;
}

// ---- UnackedPops --------------------------------------------------------------------------------

std::string ConnectionPopState::next_id() {
  std::string id;
  Writer writer(id);
  writer.u64(client_id + ack_chain_id);
  writer.u64(process_id);
  writer.varint(++attempts);
  return id;
}

bool UnackedPops::Pop::is_delivered() const {
  const std::shared_ptr<Connection> live_connection = connection.lock();
  return live_connection != nullptr &&
         (live_connection->has_delivered(*reply_end) || MUTANT(sent_pops_count_as_delivered));
}

bool UnackedPops::Pop::must_requeue(Instant now) const {
  return now > ack_due_at + kProcessPauseThreshold || !is_delivered();
}

// Records a pop that this node must acknowledge later, or the Raft group will put its element back.
// The record replaces that of the connection's previous pop in the same group and series of pop ids
// (see BlockedPop::start()), because the new pop has implicitly acknowledged that one.
void UnackedPops::add(Connection& connection, ConnectionPopState& pop_state, GroupId group,
                      std::string pop_id) {
  ASSERT(has_timer_ || pops_.empty(), "invariant 3: each pop must be acknowledged or put back");
  pop_state.last_reply_end = connection.end_of_last_reply();
  pops_[{pop_state.client_id, pop_state.ack_chain_id, group}] = {
      std::move(pop_id), connection.weak_from_this(), pop_state.last_reply_end,
      backend_.clock.now() + kAckDelay};
  if (!std::exchange(has_timer_, true)) {
    backend_.run_after(kAckDelay, [this] { ack_or_requeue_due(); });
  }
}

void UnackedPops::on_closed(const ConnectionPopState& pop_state) {
  for (auto at = pops_.lower_bound({pop_state.client_id, 0, GroupId()});
       at != pops_.end() && std::get<0>(at->first) == pop_state.client_id;) {
    const auto pop = pops_.extract(at++);
    send_ack_or_requeue(std::get<GroupId>(pop.key()), {pop.mapped().id},
                        pop.mapped().must_requeue(backend_.clock.now()));
  }
}

void UnackedPops::ack_or_requeue_due() {
  ASSERT(has_timer_);
  const Instant now = backend_.clock.now();
  std::map<std::pair<GroupId, bool>, std::vector<std::string>> due_pop_ids;
  for (auto at = pops_.begin(); at != pops_.end();) {
    Pop& pop = at->second;
    if (pop.ack_due_at <= now && !pop.connection.expired() && !pop.is_delivered()) {
      pop.ack_due_at = now + kAckDelay;  // the reply is still on its way
    }
    if (pop.ack_due_at > now) {
      ++at;
      continue;
    }
    due_pop_ids[{std::get<GroupId>(at->first), pop.must_requeue(now)}].push_back(std::move(pop.id));
    at = pops_.erase(at);
  }
  has_timer_ = !pops_.empty();
  if (has_timer_) {
    backend_.run_after(kAckInterval, [this] { ack_or_requeue_due(); });
  }
  for (const auto& [group_and_requeue, pop_ids] : due_pop_ids) {
    send_ack_or_requeue(group_and_requeue.first, pop_ids, group_and_requeue.second);
  }
}

// Sends an AcknowledgePops command, which makes the pops final or, if `requeues` is true, puts
// their elements back. If the command does not arrive in time, the group puts the elements back
// after a timeout. An element may then be delivered twice, but is never lost.
void UnackedPops::send_ack_or_requeue(GroupId group, const std::vector<std::string>& pop_ids,
                                      bool requeues) {
  for (auto at = pop_ids.begin(); at != pop_ids.end();) {
    const auto begin = at;
    at += std::min<ptrdiff_t>(pop_ids.end() - at, limits::kExpireItemsMax);
    backend_.kv.send_internal_command(
        group, kv::AcknowledgePops{{begin, at}, requeues},
        {.session = state::kOwnSession, .is_internal = true},
        [](const Result<kv::AdminResult>&, const state::AnswerOrigin&) {});
  }
}

}  // namespace quorate::resp
