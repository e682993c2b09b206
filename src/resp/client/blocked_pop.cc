// SPDX-License-Identifier: Apache-2.0
#include "resp/client/blocked_pop.h"

#include <algorithm>
#include <utility>

#include "base/assert.h"
#include "base/mutant.h"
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
  ASSERT(state_ == State::kFirstAttempt && words_.empty());
  redis::append_command(arguments, words_);
  slot_ = slot;
  started_at_ = deps_.backend.clock.now();
  positions_ = deps_.queues.join(*this, deps_.login.database(), uses);
  // The Raft group keeps a popped element until the pop is acknowledged. A connection's pop ids
  // form a series, in which each pop acknowledges the previous one. But a pipelining client may not
  // have received the previous reply yet. In that case, start a new series.
  if (!deps_.connection.has_delivered(deps_.pop_state.last_reply_end) &&
      !MUTANT(pipelined_pops_share_a_hold)) {
    ++deps_.pop_state.series;
  }
  if (is_behind_waiting_command()) {
    return send(AttemptKind::kProbe);
  }
  send(deps_.pop_state.last_was_immediate ? AttemptKind::kWrite : AttemptKind::kQuery);
}

bool BlockedPop::is_behind_waiting_command() const {
  return std::ranges::any_of(positions_, [](const auto& position) {
    const WaitQueues::Queue& queue = position.first->second;
    return std::ranges::find(queue, State::kWaiting, &BlockedPop::state) != queue.end();
  });
}

// Keeps a new pop from overtaking clients that are already blocked. A read has shown that an
// element exists at `revision`. The blocked clients wake up only when the local replica has applied
// that revision, so the new pop is delayed until then.
void BlockedPop::pop_after_earlier_commands(Revision revision) {
  // Send the command when the local replica reaches `revision`, or after kCatchUpTimeout at the
  // latest. Both events call this lambda, and the second call does nothing.
  struct DeferredAttempt {
    std::shared_ptr<Connection> owner;
    std::shared_ptr<BlockedPop> self;
  };
  const auto pop = [pending = std::make_shared<DeferredAttempt>(
                        DeferredAttempt{deps_.connection.shared_from_this(), shared_from_this()})] {
    if (const DeferredAttempt deferred = std::exchange(*pending, {}); deferred.self != nullptr) {
      deferred.self->send(AttemptKind::kWrite);
    }
  };
  deps_.queues.catch_up(group(), revision, pop);
  deps_.backend.run_after(kCatchUpTimeout, pop);
}

void BlockedPop::retry(bool expects_element) {
  if (state_ != State::kWaiting) {
    return;
  }
  if (deps_.connection.has_silently_disconnected()) {
    // The client has disconnected, so the next blocked command must get this wakeup. Closing the
    // connection calls end(), which wakes that command only after a key change, so fake one here.
    // Close from a timer, so that a long queue of disconnected clients causes no deep recursion.
    record_change(Revision(UINT64_MAX));
    deps_.backend.run_after({}, [owner = deps_.connection.shared_from_this()] { owner->close(); });
    return;
  }
  state_ = State::kRetrying;
  const AttemptKind attempt = expects_element ? AttemptKind::kWrite : AttemptKind::kQuery;
  if (deps_.login.caller() == nullptr) {
    return send(attempt);
  }
  // Check the user's rights again, because they may have been revoked during the wait.
  deps_.login.when_rights_current([this, self = shared_from_this(), attempt] {
    Reader reader(words_);
    std::vector<std::string_view> words;
    Status status;
    if (redis::read_command(reader, words)) {
      status = kv::Api::permit(deps_.login.caller(), deps_.login.keyspace(), command_, words);
    } else {
      status = Status(Code::kInternal, "cannot decode the blocked command");
    }
    if (status.ok()) {
      send(attempt);
    } else {
      on_answer(status, {});
    }
  });
}

void BlockedPop::send(AttemptKind attempt) {
  ASSERT(state_ == State::kFirstAttempt || state_ == State::kRetrying);
  pop_id_ = deps_.pop_state.next_id();
  deps_.pipeline.start(
      {.commands = words_,
       .slot = slot_,
       .writes = attempt == AttemptKind::kWrite && (command_.flags & redis::kWrite) != 0,
       .done = [self = shared_from_this()](
                   const Status& status,
                   const kv::RedisBatchResult& result) { self->on_answer(status, result); },
       .batch = {.kind = kv::RedisBatch::Kind::kBlocking, .pop_id = pop_id_},
       .is_probe = attempt == AttemptKind::kProbe});
}

void BlockedPop::on_answer(const Status& status, const kv::RedisBatchResult& result) {
  ASSERT(state_ == State::kFirstAttempt || state_ == State::kRetrying,
         "a command must not end or wait while its attempt is in flight");
  if (status.ok() && result.end == kv::RedisBatchResult::Outcome::kWrites) {
    return pop_after_earlier_commands(result.revision);
  }
  const bool found_nothing = status.ok() && result.end == kv::RedisBatchResult::Outcome::kBlocked;
  deps_.pop_state.last_was_immediate = state_ == State::kFirstAttempt && !found_nothing;
  if (found_nothing) {
    return wait(result);
  }
  const bool key_was_replaced =
      status.ok() && state_ == State::kRetrying &&
      (result.replies.starts_with("-WRONGTYPE") || result.replies.starts_with("-NOGROUP"));
  if (key_was_replaced && awaited_type_ == redis::Type::kStream && command_.may_change()) {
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
      (stop_ == StopRequest::kAbandoned || deps_.connection.is_closed())) {
    deps_.unacked.requeue(group(), pop_id_);
    return end(Status(Code::kUnavailable, "the client has disconnected"), {});
  }
  // end() may close the connection, which drops the server's reference to it.
  const std::shared_ptr<Connection> owner = deps_.connection.shared_from_this();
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
  if (!result.again.empty()) {
    words_ = result.again;  // XREAD replaces "$" by the id that it stood for
  }
  if (stop_ != StopRequest::kNone) {
    return end_if_waiting();
  }
  set_retry_timer(result.retry_millis);
  // The attempt found no element at `result.revision`. Retry at once if a key has changed since
  // then. Also retry if our subscription to changes starts after that revision and may have missed
  // some.
  const Revision followed_after = deps_.queues.follow(group(), result.revision);
  if (std::max(std::exchange(changed_at_, {}), followed_after) > result.revision) {
    retry(false);
  }
}

// The command waits forever if the timeout is zero or exceeds the maximum TTL.
void BlockedPop::begin_timeout(uint64_t millis) {
  ASSERT(timer_ == env::TimerId::kNone);
  if (millis == 0 || millis > limits::kTtlMillisMax) {
    return;
  }
  const Instant due = started_at_ + Duration::millis(static_cast<int64_t>(millis));
  timer_ = deps_.backend.run_after(due - deps_.backend.clock.now(), [weak = weak_from_this()] {
    if (const std::shared_ptr<BlockedPop> self = weak.lock()) {
      self->timer_ = env::TimerId::kNone;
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
      self->retry(false);
    }
  });
}

void BlockedPop::unblock(std::string_view error) {
  stop_ = std::max(stop_, StopRequest::kUnblocked);
  error_reply_ = error.empty() ? "" : "-" + std::string(error) + "\r\n";
  end_if_waiting();
}

void BlockedPop::abandon() {
  stop_ = StopRequest::kAbandoned;
  end_if_waiting();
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
  const std::shared_ptr<Connection> owner = deps_.connection.shared_from_this();
  state_ = State::kDone;
  if (timer_ != env::TimerId::kNone) {
    deps_.backend.timer.cancel(timer_);
  }
  set_retry_timer(0);
  // Each new element wakes only one blocked command. This command may have been woken for an
  // element that it did not take, so wake the next command on each key. That is unnecessary if this
  // command was stopped, as by a timeout, and none of its keys changed.
  const bool wakes_others = stop_ == StopRequest::kNone || !changed_at_.none();
  const WaitQueues::Pops successors = deps_.queues.leave(group(), positions_, wakes_others);
  done_(status, reply);
  for (const std::shared_ptr<BlockedPop>& successor : successors) {
    successor->retry(false);
  }
}

// ---- WaitQueues ---------------------------------------------------------------------------------

WaitQueues::~WaitQueues() {
  for (const auto& [group, waiting] : groups_) {
    feed_.leave(group, *this);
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
  ++groups_[pop.group()].pops;
  positions_ += positions.size();
  return positions;
}

WaitQueues::Pops WaitQueues::leave(GroupId group, const Positions& positions, bool wakes_others) {
  ASSERT(groups_.contains(group) && positions_ >= positions.size());
  Pops successors;
  positions_ -= positions.size();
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
  ASSERT(queues_.empty() == (positions_ == 0));
  if (--groups_[group].pops == 0) {
    groups_.erase(group);
    feed_.leave(group, *this);
  }
  return successors;
}

Revision WaitQueues::follow(GroupId group, Revision after) {
  ASSERT(groups_.contains(group), "invariant 1: a command must join its queues before it waits");
  std::optional<Revision>& followed_after = groups_[group].followed_after;
  if (!followed_after.has_value()) {
    followed_after = after;
    feed_.follow(group, after, *this);
  }
  return *followed_after;
}

// Wakes the commands that are blocked on the changed key. For a list or sorted set, one command is
// woken per element. For a stream, all readers are woken, even if the key was deleted. The commands
// are collected before any is woken, because a woken command may complete at once and change the
// queue.
void WaitQueues::on_change(GroupId group, kv::KeyspaceId keyspace, const kv::Change& change) {
  if (change.kind == kv::Change::Kind::kFlush || change.kind == kv::Change::Kind::kDrop) {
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
    pop->retry(pop->awaited_type() != redis::Type::kStream);
  }
}

// Called when some of the group's change notifications were lost. Any key may have changed, so all
// blocked commands of the group must retry. A request in flight may be too early to see the change.
// Noting a change at the highest revision makes its command retry if it finds nothing.
void WaitQueues::on_gap(GroupId group) {
  Pops woken;
  for (const auto& [key, queue] : queues_) {
    for (BlockedPop* const pop : queue) {
      if (pop->group() != group) {
        continue;
      }
      if (pop->state() == BlockedPop::State::kWaiting) {
        woken.push_back(pop->shared_from_this());
      } else {
        pop->record_change(Revision(UINT64_MAX));
      }
    }
  }
  for (const std::shared_ptr<BlockedPop>& pop : woken) {
    pop->retry(false);
  }
}

// ---- UnackedPops --------------------------------------------------------------------------------

std::string ConnectionPopState::next_id() {
  std::string id;
  Writer writer(id);
  writer.u64(client + series);
  writer.u64(process);
  writer.varint(++attempts);
  return id;
}

bool UnackedPops::Pop::is_delivered() const {
  const std::shared_ptr<Connection> live_connection = connection.lock();
  return live_connection != nullptr &&
         (live_connection->has_delivered(reply_end) || MUTANT(sent_pops_count_as_delivered));
}

bool UnackedPops::Pop::must_requeue(Instant now) const {
  return now > due + kProcessPauseThreshold || !is_delivered();
}

// Records a pop that this node must acknowledge later, or the Raft group will put its element back.
// The record replaces that of the connection's previous pop in the same group and series of pop ids
// (see BlockedPop::start()), because the new pop has implicitly acknowledged that one.
void UnackedPops::add(Connection& connection, ConnectionPopState& pop_state, GroupId group,
                      std::string pop_id) {
  ASSERT(has_timer_ || pops_.empty(), "invariant 3: each pop must be acknowledged or put back");
  pop_state.last_reply_end = connection.total_output_bytes();
  pops_[{pop_state.client, pop_state.series, group}] = {
      std::move(pop_id), connection.weak_from_this(), pop_state.last_reply_end,
      backend_.clock.now() + kAckDelay};
  if (!std::exchange(has_timer_, true)) {
    backend_.run_after(kAckDelay, [this] { release_due(); });
  }
}

void UnackedPops::on_closed(const ConnectionPopState& pop_state) {
  for (auto at = pops_.lower_bound({pop_state.client, 0, GroupId()});
       at != pops_.end() && std::get<0>(at->first) == pop_state.client;) {
    const auto pop = pops_.extract(at++);
    send_release(std::get<GroupId>(pop.key()), {pop.mapped().id},
                 pop.mapped().must_requeue(backend_.clock.now()));
  }
}

void UnackedPops::release_due() {
  ASSERT(has_timer_);
  const Instant now = backend_.clock.now();
  std::map<std::pair<GroupId, bool>, std::vector<std::string>> due;
  for (auto at = pops_.begin(); at != pops_.end();) {
    Pop& pop = at->second;
    if (pop.due <= now && !pop.connection.expired() && !pop.is_delivered()) {
      pop.due = now + kAckDelay;  // the reply is still on its way
    }
    if (pop.due > now) {
      ++at;
      continue;
    }
    due[{std::get<GroupId>(at->first), pop.must_requeue(now)}].push_back(std::move(pop.id));
    at = pops_.erase(at);
  }
  has_timer_ = !pops_.empty();
  if (has_timer_) {
    backend_.run_after(kAckInterval, [this] { release_due(); });
  }
  for (const auto& [kind, pop_ids] : due) {
    send_release(kind.first, pop_ids, kind.second);
  }
}

// Sends an AcknowledgePops command, which makes the pops final or, if `requeues` is true, puts
// their elements back. If the command does not arrive in time, the group puts the elements back
// after a timeout. An element may then be delivered twice, but is never lost.
void UnackedPops::send_release(GroupId group, const std::vector<std::string>& pop_ids,
                               bool requeues) {
  for (auto at = pop_ids.begin(); at != pop_ids.end();) {
    const auto begin = at;
    at += std::min<ptrdiff_t>(pop_ids.end() - at, limits::kExpireItemsMax);
    backend_.kv.send_control(group, kv::AcknowledgePops{{begin, at}, requeues},
                             {.session = state::kOwnSession, .is_internal = true},
                             [](const Result<kv::AdminResult>&, const state::AnswerOrigin&) {});
  }
}

}  // namespace quorate::resp
