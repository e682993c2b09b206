// SPDX-License-Identifier: Apache-2.0
#include "clients/cpp/lock_backend.h"

#include <algorithm>
#include <cstdlib>
#include <thread>

#include "clients/http/http_client.h"
#include "state/sessions.h"

namespace quorate::locks {

std::string new_idempotency_key() { return client::new_idempotency_key(); }

bool is_idempotency_key_expired(const Status& status) {
  return status.reason() == Reason::kOutsideDedupWindow;
}

// Finds out whether an acquire or upgrade (`request`) with an unknown outcome was granted, by
// reading the locks that the owner holds now. Locks are reentrant, so holding a lock is no proof:
// an acquire was granted only if the hold count exceeds `item.held`, the count before the request.
Result<LockBackend::AcquireOutcome> LockBackend::query_outcome(const AcquireRequest& request,
                                                               CallerKind caller) {
  std::map<std::string, OwnerLocks::HeldLock> held;
  uint64_t ticket = 0;  // if the locks are held, it belongs to the wait of another thread
  for (bool more = true; more;) {
    Result<OwnerLocks> page = read_owner(held.empty() ? "" : held.rbegin()->first, caller);
    if (page.status().code() == Code::kNotFound) {
      return AcquireOutcome();
    }
    RETURN_IF_ERROR(page);
    ticket = std::max(ticket, page->ticket);
    more = !page->held.empty();
    held.merge(page->held);
  }
  AcquireOutcome outcome;
  for (const RequestedLock& item : request.items) {
    const OwnerLocks::HeldLock& hold = held[item.name];
    if (request.is_upgrade ? !hold.is_exclusive : hold.count <= item.prior_holds) {
      return AcquireOutcome{.ticket = ticket};
    }
    outcome.token = std::max(outcome.token, hold.token);
  }
  return outcome;
}

Status LockBackend::release(const ReleaseRequest& request) {
  const Status status = send_release(request);
  if (!is_idempotency_key_expired(status)) {
    return status;
  }
  // The idempotency key has expired, so the cluster cannot say whether the release was applied.
  // Find out by reading the lock's hold count, which the release lowers to `request.kept`. If the
  // count is still higher, send the release again with a new idempotency key.
  uint64_t remaining = 0;
  std::string after;
  for (bool more = true; more;) {
    const Result<OwnerLocks> page = read_owner(after, CallerKind::kReleaser);
    RETURN_IF_ERROR(page);
    const auto found = page->held.find(request.name);
    if (found != page->held.end()) {
      remaining = found->second.count;
    }
    more = !page->held.empty();
    after = more ? page->held.rbegin()->first : "";
  }
  if (remaining <= request.remaining_holds) {
    return Status::success();
  }
  return release(
      {.name = request.name, .count = request.count, .remaining_holds = request.remaining_holds});
}

Result<uint64_t> LockBackend::resume_acquire(AcquireRequest& request,
                                             client::LeaseClock::time_point deadline,
                                             const ShouldGiveUp& should_give_up) {
  constexpr std::chrono::milliseconds kRetryDelay(50);
  for (;;) {
    const Duration remaining = Duration::nanos((deadline - client::LeaseClock::now()).count());
    const Result<AcquireOutcome> outcome = query_outcome(request, CallerKind::kSession);
    if (outcome.ok() && outcome->token != 0) {
      return outcome->token;
    }
    if (outcome.ok() && remaining > Duration()) {
      request.begin_attempt(remaining, outcome->ticket);
      return 0;
    }
    if (outcome.ok() && outcome->ticket == 0) {
      return Status(Code::kTimeout, "the lock did not become free in time");
    }
    if (should_give_up() || (!outcome.ok() && remaining <= Duration())) {
      return Status(Code::kUnknownOutcome, "no node responded in time");
    }
    std::this_thread::sleep_for(kRetryDelay);
  }
}

namespace {

lock::Mode mode_of(LockMode mode) {
  switch (mode) {
    case LockMode::kShared: return lock::Mode::kShared;
    case LockMode::kPermits: return lock::Mode::kPermits;
    case LockMode::kExclusive: break;
  }
  return lock::Mode::kExclusive;
}

LockMode mode_of(lock::Mode mode) {
  switch (mode) {
    case lock::Mode::kShared: return LockMode::kShared;
    case lock::Mode::kPermits: return LockMode::kPermits;
    case lock::Mode::kExclusive: break;
  }
  return LockMode::kExclusive;
}

}  // namespace

LockInfo lock_info_of(const lock::LockDetails& details) {
  LockInfo info = {.holder_count = details.holder_count,
                   .waiter_count = details.waiter_count,
                   .holders = {},
                   .waiters = {}};
  for (const lock::Holder& holder : details.holders) {
    info.holders.push_back({.owner = std::string(holder.owner),
                            .mode = mode_of(holder.mode),
                            .count = holder.count,
                            .token = holder.token.value()});
  }
  for (const lock::Waiter& waiter : details.waiters) {
    info.waiters.push_back({.owner = std::string(waiter.owner),
                            .mode = mode_of(waiter.mode),
                            .count = waiter.permits});
  }
  return info;
}

std::vector<LockState> states_of(const lock::LockPage& page) {
  std::vector<LockState> states;
  for (const lock::LockSummary& lock : page.locks) {
    states.push_back({.name = std::string(lock.name),
                      .mode = mode_of(lock.mode),
                      .limit = lock.limit,
                      .used = lock.used_permits,
                      .holders = lock.holders,
                      .waiters = lock.waiters,
                      .owner = std::string(lock.owner),
                      .token = lock.token.value()});
  }
  return states;
}

OwnerLocks to_owner_locks(const lock::OwnerDetails& details) {
  OwnerLocks owner_locks;
  for (const lock::HeldLock& held_lock : details.held_locks) {
    owner_locks.held[std::string(held_lock.name)] = {
        .token = held_lock.token.value(),
        .count = held_lock.count,
        .is_exclusive = held_lock.mode == lock::Mode::kExclusive};
  }
  if (details.wait.state == lock::WaitState::kWaiting) {
    owner_locks.ticket = details.wait.ticket.value();
  } else {
    owner_locks.ticket = 0;
  }
  return owner_locks;
}

// Builds the Acquire command for `request`. The lease duration is left unset, because the session
// already set it when creating the lock owner.
lock::Acquire make_acquire(const AcquireRequest& request, const lock::OwnerRef& owner) {
  lock::Acquire acquire{
      .owner = owner, .wait = request.wait, .ticket = lock::Ticket(request.ticket)};
  for (const RequestedLock& item : request.items) {
    acquire.items.push_back({item.name, mode_of(item.mode), item.permits, item.limit});
  }
  return acquire;
}

lock::Upgrade make_upgrade(const AcquireRequest& request, const lock::OwnerRef& owner) {
  return {owner, request.items.front().name, request.wait};
}

Result<int64_t> arrivals_of(const Result<Entry>& counter) {
  if (counter.status().reason() == Reason::kNoSuchKey) {
    return 0;
  }
  RETURN_IF_ERROR(counter);
  return std::strtoll(counter->value.c_str(), nullptr, 10);
}

}  // namespace quorate::locks
