// SPDX-License-Identifier: Apache-2.0
#include "service/lock/api.h"

#include <algorithm>
#include <iterator>
#include <vector>

#include "base/assert.h"
#include "base/limits.h"

namespace quorate::service::lock {
namespace {

// A node normally learns from its own replica that a client's wait for a lock has ended. Without a
// replica, it polls the group's leader. This is the minimum interval between two polls.
constexpr Duration kWaitAskPause = Duration::millis(20);
// The interval of a periodic check of all waiting calls. It catches calls that are overdue, and
// outcomes that were missed because the local replica was replaced or a notification was lost.
constexpr Duration kWaitCheckInterval = Duration::seconds(1);
// The timeout of a heartbeat. It is short because the next batch of heartbeats is not sent until
// this one has ended, and a lease may be as short as one second.
constexpr Duration kHeartbeatTimeout = Duration::millis(300);
// The number of network round trips that are added to kHeartbeatTimeout. They cover the trip to the
// leader, the leader's trip to its quorum, and a margin for delayed packets.
constexpr int kHeartbeatTrips = 4;

Status lost() {
  return Status(Code::kLeaseLost, "there is no such owner, or its lease has expired");
}

// The error for a waiting call whose lock owner no longer exists. Either the owner's lease has
// expired, or the owner was created implicitly by the acquire and was removed when the wait was
// cancelled.
Status lost_while_waiting() { return Status(Reason::kOwnerEnded); }

// The error for a client whose wait is over without a grant.
Status failure_of(const WaitStatus& status) {
  switch (status.state) {
    case WaitState::kDeadlock: return Status(Code::kDeadlock, std::string(status.cycle));
    case WaitState::kTimedOut:
      return Status(Code::kTimeout, "the lock did not become free in time");
    case WaitState::kCancelled: return Status(Reason::kWaitCancelled);
    case WaitState::kBroken:
      return Status(Code::kLeaseLost,
                    "the owner was waiting for a lock that it already held, and that lock was "
                    "force-released with 'break'");
    case WaitState::kNone:
    case WaitState::kWaiting:
    case WaitState::kGranted: break;
  }
  return Status(Code::kInternal, "the wait has not ended yet");
}

}  // namespace

Api::Api(Proposer& proposer) : verb::Api<State>(proposer) {}

Api::~Api() {
  lifetime_.end();
  if (last_id_ != 0) {
    proposer().remove_listener(*this);
  }
}

// ---- waits --------------------------------------------------------------------------------------

uint64_t Api::wait(const Acquire& acquire, const CallOptions& options, WaitDone done) {
  const auto waiting = std::make_shared<WaitingClient>();
  waiting->domain = acquire.who.domain;
  waiting->owner = acquire.who.owner;
  waiting->done = std::move(done);
  waiting->timeout = options.timeout + acquire.wait;
  // Remember the requested locks, to release them if the client disconnects. Skip this for a call
  // with an idempotency key: its retry would get the stored result "granted" for a released lock.
  if (options.key.none()) {
    for (const Acquire::Item& item : acquire.items) {
      waiting->takes.emplace(item.name, std::max<uint64_t>(item.permits, 1));
    }
  }
  return start(acquire, options, waiting);
}

uint64_t Api::wait(const Upgrade& upgrade, const CallOptions& options, WaitDone done) {
  const auto waiting = std::make_shared<WaitingClient>();
  waiting->domain = upgrade.who.domain;
  waiting->owner = upgrade.who.owner;
  waiting->done = std::move(done);
  waiting->timeout = options.timeout + upgrade.wait;
  return start(upgrade, options, waiting);
}

template <class V>
uint64_t Api::start(const V& verb, const CallOptions& options, const Kept& waiting) {
  if (last_id_ == 0) {
    proposer().add_listener(*this);
  }
  const uint64_t id = ++last_id_;
  waits_.emplace(id, waiting);
  (void)verb::Api<State>::call(
      verb, options,
      lifetime_.guard([this, id](const Result<AcquireResult>& answer, const AnswerOrigin& origin) {
        begin(id, answer, origin);
      }));
  return id;
}

void Api::begin(uint64_t id, const Result<AcquireResult>& answer, const AnswerOrigin& origin) {
  if (const auto left = leaving_.extract(id); !left.empty()) {
    leave(left.mapped(), answer);
    return;
  }
  const auto found = waits_.find(id);
  if (found == waits_.end()) {
    return;
  }
  if (!answer.ok() || answer->granted) {
    end(id, answer, origin);
    return;
  }
  found->second->ticket = answer->ticket;
  found->second->index = origin.index;
  const GroupId group = group_of(found->second->domain);
  groups_[group].ids.emplace(answer->ticket, id);
  groups_[group].unseen.push_back(id);
  wake();
  // Check right away. Normally the next log entry triggers the check, but the wait may have ended
  // already, and there may be no next entry.
  check_waits(group, false);
}

void Api::give_up(uint64_t wait) {
  if (!waits_.contains(wait)) {
    return;
  }
  const Kept waiting = remove(wait);
  if (waiting->ticket.none()) {
    leaving_.emplace(wait, waiting);
  } else {
    cancel(waiting);
  }
}

// Undoes an acquire whose client disconnected before the group responded. Does nothing if the
// response is an error. If that error is an unknown outcome, the lock may have been granted, and
// then stays held until the owner's lease expires.
void Api::leave(const Kept& waiting, const Result<AcquireResult>& answer) {
  if (!answer.ok()) {
    return;
  }
  if (answer->granted) {
    give_back(waiting, answer->token);
  } else {
    waiting->ticket = answer->ticket;
    cancel(waiting);
  }
}

// Cancels a wait whose client has given up. A retry with the same idempotency key shares the wait
// (and its ticket) with the first call, so do nothing if such a call is still waiting. If the lock
// was granted before the Cancel command arrived, leave_ended() releases it.
void Api::cancel(const Kept& waiting) {
  if (groups_[group_of(waiting->domain)].ids.contains(waiting->ticket)) {
    return;
  }
  call(Cancel{waiting->who(), waiting->ticket}, {.is_internal = true},
       lifetime_.guard([this, waiting](const Result<CancelResult>& answer, const AnswerOrigin&) {
         if (answer.ok() && !answer->cancelled) {
           leave_ended(waiting);
         }
       }));
}

void Api::leave_ended(const Kept& waiting) {
  if (waiting->takes.empty()) {
    return;
  }
  call(GetWait{waiting->who()}, {.is_internal = true},
       lifetime_.guard([this, waiting](const Result<WaitStatus>& answer, const AnswerOrigin&) {
         if (answer.ok() && answer->ticket == waiting->ticket &&
             answer->state == WaitState::kGranted) {
           give_back(waiting, answer->token);
         }
       }));
}

// Releases the locks that were granted to a client that had given up. `granted` is the fencing
// token of that grant. A release needs the lock's own token, and a reentrant acquire keeps the
// older token. So the function first queries the owner's locks. A lock with a token larger than
// `granted` belongs to a later acquire, and is not released.
void Api::give_back(const Kept& waiting, Token granted, std::string_view after) {
  if (waiting->takes.empty()) {
    return;
  }
  call(GetOwner{waiting->who(), after}, {.is_internal = true},
       lifetime_.guard([this, waiting, granted](const Result<OwnerDetails>& owner,
                                                const AnswerOrigin&) {
         if (!owner.ok() || owner->held.empty()) {
           return;
         }
         const std::string last(owner->held.back().name);
         std::map<std::string_view, Token> tokens;  // a copy, because a Release invalidates `owner`
         for (const HeldLock& each : owner->held) {
           const auto taken = waiting->takes.find(each.name);
           if (taken != waiting->takes.end() && each.token <= granted) {
             tokens.emplace(taken->first, each.token);
           }
         }
         for (const auto& [name, token] : tokens) {
           call(Release{waiting->who(), name, waiting->takes.find(name)->second, token},
                {.is_internal = true}, [](const Result<ReleaseResult>&, const AnswerOrigin&) {});
         }
         give_back(waiting, granted, last);
       }));
}

Api::Kept Api::remove(uint64_t id) {
  const auto found = waits_.find(id);
  ASSERT(found != waits_.end());
  Kept waiting = std::move(found->second);
  waits_.erase(found);
  const auto group = groups_.find(group_of(waiting->domain));
  if (group != groups_.end() && !waiting->ticket.none()) {
    const auto [begin, end] = group->second.ids.equal_range(waiting->ticket);
    const auto place =
        std::find(begin, end, std::pair<const Ticket, uint64_t>(waiting->ticket, id));
    if (place != end) {
      group->second.ids.erase(place);
    }
  }
  return waiting;
}

// Callbacks may start or abandon waits, so the loops iterate over copied ids.
void Api::poll(Instant now) {
  now_ = now;
  const bool is_check = now >= check_at_;
  if (is_check) {
    check_at_ = now + kWaitCheckInterval;
  }
  std::vector<GroupId> groups;
  for (const auto& [group, waits] : groups_) {
    groups.push_back(group);
  }
  for (const GroupId group : groups) {
    check_waits(group, is_check);
    if (is_check) {
      end_overdue(groups_[group], now);
    }
    if (GroupWaits& waits = groups_[group]; waits.is_remote) {
      waits.is_stale = waits.is_stale || is_check;
      ask_leader(waits);
    }
  }
}

Instant Api::next_poll() const {
  Instant next = Instant::never();
  for (const auto& [group, waits] : groups_) {
    if (!waits.ids.empty()) {
      const bool asks = waits.is_remote && (waits.is_stale || !waits.unseen.empty());
      next = std::min({next, check_at_, asks ? waits.ask_at : Instant::never()});
    }
  }
  return next;
}

void Api::on_applied(GroupId group) {
  if (const auto found = groups_.find(group); found != groups_.end()) {
    found->second.is_stale = true;
    check_waits(group, false);
  }
}

// Reads the local replica, and completes the calls whose waits have ended. Reading a lagging
// replica is safe, because the outcome of a wait never changes. Normally only new waits and those
// that the state machine reports as ended are checked. With `at_all`, every wait is checked.
void Api::check_waits(GroupId group, bool at_all) {
  const auto found = groups_.find(group);
  if (found == groups_.end() || found->second.ids.empty()) {
    return;
  }
  GroupWaits& waits = found->second;
  const LocalReadView here = proposer().read_here(
      group, ServiceId::kLock, {.consistency = Consistency::kEventual, .bound = {}});
  const State* const state = typed<State>(here.machine);
  waits.is_remote = state == nullptr;
  if (waits.is_remote) {
    return wake();
  }
  std::vector<uint64_t> ids;
  std::vector<Ticket> tickets;
  if (at_all || !state->ended_since(waits.wake_count, tickets)) {
    for (const auto& [ticket, id] : waits.ids) {
      ids.push_back(id);
    }
  }
  for (const Ticket ticket : tickets) {
    const auto [begin, end] = waits.ids.equal_range(ticket);
    std::for_each(begin, end, [&ids](const auto& entry) { ids.push_back(entry.second); });
  }
  ids.insert(ids.end(), waits.unseen.begin(), waits.unseen.end());
  waits.unseen.clear();
  waits.wake_count = state->wake_count();
  for (const uint64_t id : ids) {
    if (waits_.contains(id)) {
      check_wait(id, *state, here);
    }
  }
}

// Fails the calls that are long past their deadline. Normally the group's leader times out a wait,
// but without a leader the client would be blocked indefinitely.
void Api::end_overdue(const GroupWaits& waits, Instant now) {
  std::vector<uint64_t> overdue;
  for (const auto& [ticket, id] : waits.ids) {
    WaitingClient& waiting = *waits_.at(id);
    if (waiting.overdue == Instant()) {
      waiting.overdue = now + waiting.timeout;
    } else if (waiting.overdue < now) {
      overdue.push_back(id);
    }
  }
  for (const uint64_t id : overdue) {
    if (waits_.contains(id)) {
      const Kept waiting = remove(id);
      cancel(waiting);
      waiting->done(
          Status(Code::kUnknownOutcome, "the group did not report the outcome of the wait in time"),
          {});
    }
  }
}

void Api::check_wait(uint64_t id, const State& state, const LocalReadView& here) {
  const AnswerOrigin& origin = here.origin;
  const Kept waiting = waits_.at(id);
  WaitStatus status;
  // If the local replica has not applied this call's acquire yet, check again later. The replica
  // would report the owner's previous wait, or not know the owner.
  if (origin.index < waiting->index) {
    groups_[origin.group].unseen.push_back(id);
  } else if (state.wait_of(waiting->who(), status)) {
    handle_status(id, status, origin, here.now);
  } else {
    end(id, lost_while_waiting(), origin);
  }
}

void Api::ask_leader(GroupWaits& waits) {
  if (now_ < waits.ask_at || (!waits.is_stale && waits.unseen.empty())) {
    return;
  }
  waits.ask_at = now_ + kWaitAskPause;
  std::vector<uint64_t> ids = std::exchange(waits.unseen, {});
  if (std::exchange(waits.is_stale, false)) {
    ids.clear();
    for (const auto& [ticket, id] : waits.ids) {
      ids.push_back(id);
    }
  }
  for (const uint64_t id : ids) {
    const auto found = waits_.find(id);
    if (found == waits_.end()) {
      continue;
    }
    const Kept waiting = found->second;
    if (std::exchange(waiting->asked, true)) {
      waits.unseen.push_back(id);  // ask again later: the query in flight may miss the change
      continue;
    }
    call(GetWait{waiting->who()}, {.mode = kWithNotification},
         lifetime_.guard([this, id](const Result<WaitStatus>& answer, const AnswerOrigin& origin) {
           if (waits_.contains(id)) {
             on_leader(id, answer, origin);
           }
         }));
  }
}

void Api::on_leader(uint64_t id, const Result<WaitStatus>& answer, const AnswerOrigin& origin) {
  waits_.at(id)->asked = false;
  if (answer.ok()) {
    // This status has just come from the leader, so handle_status() need not check whether the
    // owner's lease has expired in the meantime. Passing a zero time skips that check.
    handle_status(id, *answer, origin, {});
  } else if (answer.status().code() == Code::kLeaseLost) {
    end(id, lost_while_waiting(), origin);
  } else {
    groups_[group_of(waits_.at(id)->domain)].unseen.push_back(id);
    wake();
  }
}

void Api::handle_status(uint64_t id, const WaitStatus& status, const AnswerOrigin& origin,
                        Stamp now) {
  const WaitingClient& waiting = *waits_.at(id);
  if (status.ticket != waiting.ticket) {
    end(id,
        Status(Code::kUnknownOutcome, "a newer request of the same owner has replaced this one"),
        origin);
  } else if (status.state == WaitState::kGranted) {
    const AcquireResult granted = {
        .granted = true, .token = status.token, .lease_end = status.lease_end};
    if (status.lease_end <= now) {
      confirm(id, granted);
    } else {
      end(id, granted, origin);
    }
  } else if (status.state != WaitState::kWaiting) {
    end(id, failure_of(status), origin);
  }
}

// Called if this node learns of a grant only after the owner's lease should have expired, for
// example because the node was suspended. Unless heartbeats have kept the owner alive, another
// owner may hold the lock by now. So the grant is reported only if the lease can still be renewed.
void Api::confirm(uint64_t id, AcquireResult granted) {
  const Kept waiting = remove(id);
  heartbeat(waiting->who(), [waiting, granted](const Result<OwnerLease>& owned,
                                               const AnswerOrigin& origin) {
    if (owned.ok()) {
      AcquireResult renewed = granted;
      renewed.lease_end = owned->lease_end;
      waiting->done(renewed, origin);
      return;
    }
    const bool is_lost = owned.status().code() == Code::kLeaseLost;
    waiting->done(
        Status(is_lost ? Code::kLeaseLost : Code::kUnknownOutcome,
               "the lock was granted, but the lease expired before the grant could be reported"),
        origin);
  });
}

// ---- heartbeats ---------------------------------------------------------------------------------

void Api::heartbeat(const OwnerRef& who, HeartbeatDone done) {
  const GroupId group = group_of(who.domain);
  HeartbeatBatches& heartbeats = heartbeats_[group];
  heartbeats.next.push_back({who.domain, std::string(who.owner), std::move(done)});
  if (heartbeats.asked.empty()) {
    send_heartbeats(group);
  }
}

void Api::send_heartbeats(GroupId group) {
  HeartbeatBatches& heartbeats = heartbeats_[group];
  const size_t count = std::min(heartbeats.next.size(), limits::kLockHeartbeatOwnersMax);
  const auto end = heartbeats.next.begin() + static_cast<std::ptrdiff_t>(count);
  heartbeats.asked.assign(std::make_move_iterator(heartbeats.next.begin()),
                          std::make_move_iterator(end));
  heartbeats.next.erase(heartbeats.next.begin(), end);
  Heartbeat beat;
  for (const PendingHeartbeat& each : heartbeats.asked) {
    beat.owners.push_back({each.domain, each.owner});
  }
  std::string body;
  write_verb<Query>(beat, body);
  proposer().heartbeat({.group = group,
                        .service = ServiceId::kLock,
                        .mode = {},
                        .body = body,
                        .timeout = kHeartbeatTimeout + proposer().round_trip() * kHeartbeatTrips},
                       lifetime_.guard([this, group](const Status& status, std::string_view bytes,
                                                     const AnswerOrigin& origin) {
                         take_heartbeats(group, decoded<Heartbeat::Answer>(status, bytes), origin);
                       }));
}

void Api::take_heartbeats(GroupId group, const Result<HeartbeatResult>& answer,
                          const AnswerOrigin& origin) {
  std::vector<PendingHeartbeat> heartbeats;
  heartbeats.swap(heartbeats_[group].asked);
  if (!heartbeats_[group].next.empty()) {
    send_heartbeats(group);
  }
  const bool is_whole = answer.ok() && answer->lives.size() == heartbeats.size();
  for (size_t at = 0; at < heartbeats.size(); ++at) {
    if (!is_whole) {
      if (answer.ok()) {
        heartbeats[at].done(
            Status(Code::kCorrupted, "the heartbeat response does not match the request"), origin);
      } else {
        heartbeats[at].done(answer.status(), origin);
      }
      continue;
    }
    const HeartbeatResult::LeaseStatus& life = answer->lives[at];
    if (life.number.none()) {
      heartbeats[at].done(lost(), origin);
    } else {
      heartbeats[at].done(OwnerLease{life.number, false, life.lease_end, life.broken}, origin);
    }
  }
}

}  // namespace quorate::service::lock
