// SPDX-License-Identifier: Apache-2.0
#include "service/lock/api.h"

#include <algorithm>
#include <iterator>
#include <vector>

#include "base/assert.h"
#include "base/limits.h"

namespace quorate::service::lock {
namespace {

// The resolution of the deadlines of waiting calls.
constexpr Duration kDeadlineCheckInterval = Duration::seconds(1);
// The timeout of a heartbeat. It is short because the next batch of heartbeats is not sent until
// this one has ended, and a lease may be as short as one second.
constexpr Duration kHeartbeatTimeout = Duration::millis(300);
// The number of network round trips that are added to kHeartbeatTimeout. They cover the trip to the
// leader, the leader's trip to its quorum, and a margin for delayed packets.
constexpr int kHeartbeatRoundTrips = 4;

Status lease_lost_error() {
  return Status(Code::kLeaseLost, "there is no such owner, or its lease has expired");
}

// The error for a waiting call whose lock owner no longer exists. Either the owner's lease has
// expired, or the owner was created implicitly by the acquire and was removed when the wait was
// cancelled.
Status owner_ended_error() { return Status(Reason::kOwnerEnded); }

// The error for a client whose wait is over without a grant.
Status wait_error(const WaitStatus& status) {
  switch (status.state) {
    case WaitState::kDeadlock: return Status(Code::kDeadlock, std::string(status.cycle));
    case WaitState::kTimedOut:
      return Status(Code::kTimeout, "the lock did not become free in time");
    case WaitState::kCancelled: return Status(Reason::kWaitCancelled);
    case WaitState::kForceReleased:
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
  const auto client = std::make_shared<WaitingClient>();
  client->domain = acquire.owner.domain;
  client->owner = acquire.owner.owner;
  client->done = std::move(done);
  client->timeout = options.timeout + acquire.wait;
  // Remember the requested locks, to release them if the client disconnects. Skip this for a call
  // with an idempotency key: its retry would get the stored result "granted" for a released lock.
  if (options.key.none()) {
    for (const Acquire::Item& item : acquire.items) {
      client->requested_counts.emplace(item.name, std::max<uint64_t>(item.permits, 1));
    }
  }
  return send_acquire(acquire, options, client);
}

uint64_t Api::wait(const Upgrade& upgrade, const CallOptions& options, WaitDone done) {
  const auto client = std::make_shared<WaitingClient>();
  client->domain = upgrade.owner.domain;
  client->owner = upgrade.owner.owner;
  client->done = std::move(done);
  client->timeout = options.timeout + upgrade.wait;
  return send_acquire(upgrade, options, client);
}

template <class V>
uint64_t Api::send_acquire(const V& verb, const CallOptions& options,
                           const WaitingClientRef& client) {
  if (last_id_ == 0) {
    proposer().add_listener(*this);
  }
  const uint64_t id = ++last_id_;
  waits_.emplace(id, client);
  client->has_key = !options.key.none();
  (void)verb::Api<State>::call(
      verb, options,
      lifetime_.guard([this, id](const Result<AcquireResult>& answer, const AnswerOrigin& origin) {
        on_acquire_response(id, answer, origin);
      }));
  return id;
}

void Api::on_acquire_response(uint64_t id, const Result<AcquireResult>& answer,
                              const AnswerOrigin& origin) {
  if (const auto abandoned = abandoned_calls_.extract(id); !abandoned.empty()) {
    undo_abandoned_acquire(abandoned.mapped(), answer);
    return;
  }
  const auto found = waits_.find(id);
  if (found == waits_.end()) {
    return;
  }
  if (!answer.ok() || answer->granted) {
    complete_wait(id, answer, origin);
    return;
  }
  found->second->ticket = answer->ticket;
  found->second->queued_at_index = origin.index;
  const GroupId group = group_of(found->second->domain);
  groups_[group].calls_by_ticket.emplace(answer->ticket, id);
  wake();
  // The wait may have ended in an entry of which this node has already been notified. The response
  // to a retry may even be older than its own entry.
  if (const state::ObservedGroup view = proposer().observe(group, ServiceId::kLock);
      view.origin.index >= origin.index || found->second->has_key) {
    check_wait(id, view);
  }
}

void Api::cancel_call(uint64_t wait_id) {
  if (!waits_.contains(wait_id)) {
    return;
  }
  const WaitingClientRef client = remove_wait(wait_id);
  if (client->ticket.none()) {
    abandoned_calls_.emplace(wait_id, client);
  } else {
    cancel(client);
  }
}

// Undoes an acquire whose client disconnected before the group responded. Does nothing if the
// response is an error. If that error is an unknown outcome, the lock may have been granted, and
// then stays held until the owner's lease expires.
void Api::undo_abandoned_acquire(const WaitingClientRef& client,
                                 const Result<AcquireResult>& answer) {
  if (!answer.ok()) {
    return;
  }
  if (answer->granted) {
    release_unclaimed_grant(client, answer->token);
  } else {
    client->ticket = answer->ticket;
    cancel(client);
  }
}

// Cancels a wait whose client has given up. A retry with the same idempotency key shares the wait
// (and its ticket) with the first call, so do nothing if such a call is still waiting. If the lock
// was granted before the Cancel command arrived, release_if_granted() releases it.
void Api::cancel(const WaitingClientRef& client) {
  if (groups_[group_of(client->domain)].calls_by_ticket.contains(client->ticket)) {
    return;
  }
  call(Cancel{client->owner_ref(), client->ticket}, {.is_internal = true},
       lifetime_.guard([this, client](const Result<CancelResult>& answer, const AnswerOrigin&) {
         if (answer.ok() && !answer->cancelled) {
           release_if_granted(client);
         }
       }));
}

void Api::release_if_granted(const WaitingClientRef& client) {
  if (client->requested_counts.empty()) {
    return;
  }
  call(GetWait{client->owner_ref()}, {.is_internal = true},
       lifetime_.guard([this, client](const Result<WaitStatus>& answer, const AnswerOrigin&) {
         if (answer.ok() && answer->ticket == client->ticket &&
             answer->state == WaitState::kGranted) {
           release_unclaimed_grant(client, answer->token);
         }
       }));
}

// Releases the locks that were granted to a client that had given up. `grant_token` is the fencing
// token of that grant. A release needs the lock's own token, and a reentrant acquire keeps the
// older token. So the function first queries the owner's locks. A lock with a token larger than
// `grant_token` belongs to a later acquire, and is not released.
void Api::release_unclaimed_grant(const WaitingClientRef& client, Token grant_token,
                                  std::string_view after) {
  if (client->requested_counts.empty()) {
    return;
  }
  call(GetOwner{client->owner_ref(), after}, {.is_internal = true},
       lifetime_.guard([this, client, grant_token](const Result<OwnerDetails>& owner,
                                                   const AnswerOrigin&) {
         if (!owner.ok() || owner->held_locks.empty()) {
           return;
         }
         const std::string last(owner->held_locks.back().name);
         std::map<std::string_view, Token> tokens;  // a copy, because a Release invalidates `owner`
         for (const HeldLock& held : owner->held_locks) {
           const auto requested = client->requested_counts.find(held.name);
           if (requested != client->requested_counts.end() && held.token <= grant_token) {
             tokens.emplace(requested->first, held.token);
           }
         }
         for (const auto& [name, token] : tokens) {
           call(Release{client->owner_ref(), name, client->requested_counts.find(name)->second,
                        token},
                {.is_internal = true}, [](const Result<ReleaseResult>&, const AnswerOrigin&) {});
         }
         release_unclaimed_grant(client, grant_token, last);
       }));
}

Api::WaitingClientRef Api::remove_wait(uint64_t id) {
  const auto found = waits_.find(id);
  ASSERT(found != waits_.end());
  WaitingClientRef client = std::move(found->second);
  waits_.erase(found);
  const auto group = groups_.find(group_of(client->domain));
  if (group != groups_.end() && !client->ticket.none()) {
    const auto [begin, end] = group->second.calls_by_ticket.equal_range(client->ticket);
    const auto position =
        std::find(begin, end, std::pair<const Ticket, uint64_t>(client->ticket, id));
    if (position != end) {
      group->second.calls_by_ticket.erase(position);
    }
  }
  return client;
}

// Fails the calls that are long past their deadline. Normally the group's leader times out a wait.
// Callbacks may start or abandon waits, so the loops here and below iterate over copied ids.
void Api::poll(Instant now) {
  if (now < next_check_at_) {
    return;
  }
  next_check_at_ = now + kDeadlineCheckInterval;
  std::vector<uint64_t> overdue;
  for (const auto& [id, client] : waits_) {
    if (client->ticket.none()) {
      continue;
    }
    if (client->deadline == Instant()) {
      client->deadline = now + client->timeout;
    } else if (client->deadline < now) {
      overdue.push_back(id);
    }
  }
  for (const uint64_t id : overdue) {
    give_up(id, Status(Code::kUnknownOutcome,
                       "the group did not report the outcome of the wait in time"));
  }
}

Instant Api::next_poll() const {
  const auto has_waits = [](const auto& each) { return !each.second.calls_by_ticket.empty(); };
  return std::ranges::any_of(groups_, has_waits) ? next_check_at_ : Instant::never();
}

// A wait with an idempotency key stays queued, so that the client's retry keeps its place.
void Api::give_up(uint64_t id, const Status& error) {
  if (waits_.contains(id)) {
    const WaitingClientRef client = remove_wait(id);
    if (!client->has_key) {
      cancel(client);
    }
    client->done(error, {});
  }
}

void Api::on_applied(GroupId group, const state::GroupChanges& changes) {
  const auto found = groups_.find(group);
  if (found == groups_.end() || found->second.calls_by_ticket.empty()) {
    return;
  }
  GroupWaits& waits = found->second;
  const state::ObservedGroup view = proposer().observe(group, ServiceId::kLock);
  std::map<uint64_t, state::ChangeTag> tags;  // by the id of each call that must be checked
  for (const uint64_t id : std::exchange(waits.unchecked_calls, {})) {
    tags.try_emplace(id);
  }
  if (view.is_lost() || changes.affects_all_of(ServiceId::kLock)) {
    for (const auto& [ticket, id] : waits.calls_by_ticket) {
      tags.try_emplace(id);
    }
  } else if (changes.affects(ServiceId::kLock)) {
    for (const state::ChangeTag& tag : changes.tags) {
      const auto [begin, end] = waits.calls_by_ticket.equal_range(Ticket(tag.number));
      std::for_each(begin, end, [&](const auto& entry) { tags[entry.second] = tag; });
    }
  }
  for (const auto& [id, tag] : tags) {
    if (!waits_.contains(id)) {
      continue;
    }
    if (view.is_lost()) {
      give_up(id, state::lost_group_error(Code::kUnknownOutcome));
    } else if (view.machine == nullptr && tag.outcome[0] != 0 && !waits_.at(id)->is_in_doubt) {
      const WaitStatus granted = {
          .state = WaitState::kGranted,
          .ticket = Ticket(tag.number),
          .token = Token(tag.outcome[0]),
          .lease_end = Stamp::from_micros(static_cast<int64_t>(tag.outcome[1]))};
      handle_status(id, granted, view.origin, view.now);
    } else {
      check_wait(id, view);
    }
  }
}

// Completes the call if its wait has ended. Reading a lagging replica is safe, because the outcome
// of a wait never changes.
void Api::check_wait(uint64_t id, const LocalReadView& view) {
  const State* const state = machine_cast<State>(view.machine);
  const WaitingClientRef client = waits_.at(id);
  WaitStatus status;
  if (state == nullptr) {
    query_leader(id);
  } else if (view.origin.index < client->queued_at_index) {
    // The replica would report the owner's previous wait, or not know the owner.
    groups_[view.origin.group].unchecked_calls.insert(id);
  } else if (state->get_wait_status(client->owner_ref(), status)) {
    handle_status(id, status, view.origin, view.now);
  } else {
    complete_wait(id, owner_ended_error(), view.origin);
  }
}

void Api::query_leader(uint64_t id) {
  const WaitingClientRef client = waits_.at(id);
  client->is_in_doubt = true;
  call(GetWait{client->owner_ref()}, {},
       lifetime_.guard([this, id](const Result<WaitStatus>& answer, const AnswerOrigin& origin) {
         if (waits_.contains(id)) {
           on_leader_response(id, answer, origin);
         }
       }));
}

void Api::on_leader_response(uint64_t id, const Result<WaitStatus>& answer,
                             const AnswerOrigin& origin) {
  const GroupId group = group_of(waits_.at(id)->domain);
  if (answer.ok()) {
    waits_.at(id)->is_in_doubt = false;
    handle_status(id, *answer, origin, proposer().observe(group, ServiceId::kLock).now);
  } else if (answer.status().code() == Code::kLeaseLost) {
    complete_wait(id, owner_ended_error(), origin);
  } else {
    groups_[group].unchecked_calls.insert(id);
  }
}

void Api::handle_status(uint64_t id, const WaitStatus& status, const AnswerOrigin& origin,
                        Stamp now) {
  const WaitingClient& client = *waits_.at(id);
  if (status.ticket != client.ticket) {
    complete_wait(
        id,
        Status(Code::kUnknownOutcome, "a newer request of the same owner has replaced this one"),
        origin);
  } else if (status.state == WaitState::kGranted) {
    const AcquireResult granted = {
        .granted = true, .token = status.token, .lease_end = status.lease_end};
    if (status.lease_end <= now) {
      confirm_late_grant(id, granted);
    } else {
      complete_wait(id, granted, origin);
    }
  } else if (status.state != WaitState::kWaiting) {
    complete_wait(id, wait_error(status), origin);
  }
}

// Called if this node learns of a grant only after the owner's lease should have expired, for
// example because the node was suspended. Unless heartbeats have kept the owner alive, another
// owner may hold the lock by now. So the grant is reported only if the lease can still be renewed.
void Api::confirm_late_grant(uint64_t id, AcquireResult granted) {
  const WaitingClientRef client = remove_wait(id);
  heartbeat(client->owner_ref(), [client, granted](const Result<OwnerLease>& lease,
                                                   const AnswerOrigin& origin) {
    if (lease.ok()) {
      AcquireResult renewed = granted;
      renewed.lease_end = lease->lease_end;
      client->done(renewed, origin);
      return;
    }
    const bool is_lost = lease.status().code() == Code::kLeaseLost;
    client->done(
        Status(is_lost ? Code::kLeaseLost : Code::kUnknownOutcome,
               "the lock was granted, but the lease expired before the grant could be reported"),
        origin);
  });
}

// ---- heartbeats ---------------------------------------------------------------------------------

void Api::heartbeat(const OwnerRef& owner, HeartbeatDone done) {
  const GroupId group = group_of(owner.domain);
  HeartbeatBatches& heartbeats = heartbeats_[group];
  heartbeats.queued.push_back({owner.domain, std::string(owner.owner), std::move(done)});
  if (heartbeats.in_flight.empty()) {
    send_heartbeats(group);
  }
}

void Api::send_heartbeats(GroupId group) {
  HeartbeatBatches& heartbeats = heartbeats_[group];
  const size_t count = std::min(heartbeats.queued.size(), limits::kLockHeartbeatOwnersMax);
  const auto end = heartbeats.queued.begin() + static_cast<std::ptrdiff_t>(count);
  heartbeats.in_flight.assign(std::make_move_iterator(heartbeats.queued.begin()),
                              std::make_move_iterator(end));
  heartbeats.queued.erase(heartbeats.queued.begin(), end);
  Heartbeat request;
  for (const PendingHeartbeat& pending : heartbeats.in_flight) {
    request.owners.push_back({pending.domain, pending.owner});
  }
  std::string body;
  write_verb<Query>(request, body);
  proposer().heartbeat(
      {.group = group,
       .service = ServiceId::kLock,
       .mode = {},
       .body = body,
       .timeout = kHeartbeatTimeout + proposer().round_trip() * kHeartbeatRoundTrips},
      lifetime_.guard(
          [this, group](const Status& status, std::string_view bytes, const AnswerOrigin& origin) {
            on_heartbeat_response(group, decode_answer<Heartbeat::Answer>(status, bytes), origin);
          }));
}

void Api::on_heartbeat_response(GroupId group, const Result<HeartbeatResult>& answer,
                                const AnswerOrigin& origin) {
  std::vector<PendingHeartbeat> heartbeats;
  heartbeats.swap(heartbeats_[group].in_flight);
  if (!heartbeats_[group].queued.empty()) {
    send_heartbeats(group);
  }
  const bool is_complete = answer.ok() && answer->leases.size() == heartbeats.size();
  for (size_t at = 0; at < heartbeats.size(); ++at) {
    if (!is_complete) {
      if (answer.ok()) {
        heartbeats[at].done(
            Status(Code::kCorrupted, "the heartbeat response does not match the request"), origin);
      } else {
        heartbeats[at].done(answer.status(), origin);
      }
      continue;
    }
    const HeartbeatResult::LeaseStatus& lease_status = answer->leases[at];
    if (lease_status.incarnation.none()) {
      heartbeats[at].done(lease_lost_error(), origin);
    } else {
      heartbeats[at].done(OwnerLease{lease_status.incarnation, false, lease_status.lease_end,
                                     lease_status.force_released_count},
                          origin);
    }
  }
}

}  // namespace quorate::service::lock
