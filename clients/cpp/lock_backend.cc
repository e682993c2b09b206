// SPDX-License-Identifier: Apache-2.0
#include "clients/cpp/lock_backend.h"

#include <algorithm>
#include <thread>

#include "cli/client/http_client.h"
#include "state/sessions.h"

namespace quorate::locks {

std::string new_key() { return client::new_idempotency_key(); }

bool is_forgotten(const Status& status) { return status.reason() == Reason::kForgotten; }

// Finds out whether an acquire or upgrade (`claim`) with an unknown outcome was granted, by reading
// the locks that the owner holds now. Locks are reentrant, so holding a lock is no proof: an
// acquire was granted only if the hold count exceeds `item.held`, the count before the request.
Result<LockBackend::AcquireOutcome> LockBackend::outcome_of(const AcquireRequest& claim,
                                                            CallerKind caller) {
  std::map<std::string, OwnerLocks::HeldLock> held;
  for (bool more = true; more;) {
    Result<OwnerLocks> page = read_owner(held.empty() ? "" : held.rbegin()->first, caller);
    if (page.status().code() == Code::kNotFound) {
      return AcquireOutcome();
    }
    RETURN_IF_ERROR(page);
    if (page->ticket != 0) {
      return AcquireOutcome{.ticket = page->ticket};
    }
    more = !page->held.empty();
    held.merge(page->held);
  }
  AcquireOutcome outcome;
  for (const RequestedLock& item : claim.items) {
    const OwnerLocks::HeldLock& hold = held[item.name];
    if (claim.is_upgrade ? !hold.is_exclusive : hold.count <= item.held) {
      return AcquireOutcome();
    }
    outcome.token = std::max(outcome.token, hold.token);
  }
  return outcome;
}

Status LockBackend::give_back(const ReleaseRequest& what) {
  const Status status = send_back(what);
  if (!is_forgotten(status)) {
    return status;
  }
  // The idempotency key has expired, so the cluster cannot say whether the release was applied.
  // Find out by reading the lock's hold count, which the release lowers to `what.kept`. If the
  // count is still higher, send the release again with a new idempotency key.
  uint64_t left = 0;
  std::string after;
  for (bool more = true; more;) {
    const Result<OwnerLocks> page = read_owner(after, CallerKind::kReleaser);
    RETURN_IF_ERROR(page);
    const auto found = page->held.find(what.name);
    if (found != page->held.end()) {
      left = found->second.count;
    }
    more = !page->held.empty();
    after = more ? page->held.rbegin()->first : "";
  }
  if (left <= what.kept) {
    return Status::success();
  }
  return give_back({.name = what.name, .count = what.count, .kept = what.kept});
}

Result<uint64_t> LockBackend::resume(AcquireRequest& claim, client::LeaseClock::time_point end,
                                     const IsOver& is_over) {
  constexpr std::chrono::milliseconds kPause(50);
  for (;;) {
    const Duration left = Duration::nanos((end - client::LeaseClock::now()).count());
    const Result<AcquireOutcome> outcome = outcome_of(claim, CallerKind::kSession);
    if (outcome.ok() && outcome->token != 0) {
      return outcome->token;
    }
    if (outcome.ok() && left > Duration()) {
      claim.begin(left, outcome->ticket);
      return 0;
    }
    if (outcome.ok() && outcome->ticket == 0) {
      return Status(Code::kTimeout, "the lock did not become free in time");
    }
    if (is_over() || (!outcome.ok() && left <= Duration())) {
      return Status(Code::kUnknownOutcome, "no node responded in time");
    }
    std::this_thread::sleep_for(kPause);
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
                      .used = lock.used,
                      .holders = lock.holders,
                      .waiters = lock.waiters,
                      .owner = std::string(lock.owner),
                      .token = lock.token.value()});
  }
  return states;
}

OwnerLocks owner_of(const lock::OwnerDetails& details) {
  OwnerLocks now;
  for (const lock::HeldLock& each : details.held) {
    now.held[std::string(each.name)] = {.token = each.token.value(),
                                        .count = each.count,
                                        .is_exclusive = each.mode == lock::Mode::kExclusive};
  }
  if (details.wait.state == lock::WaitState::kWaiting) {
    now.ticket = details.wait.ticket.value();
  } else {
    now.ticket = 0;
  }
  return now;
}

// Builds the Acquire command for `claim`. The lease duration is left unset, because the session
// already set it when creating the lock owner.
lock::Acquire acquire_of(const AcquireRequest& claim, const lock::OwnerRef& who) {
  lock::Acquire acquire{.who = who, .wait = claim.wait, .ticket = lock::Ticket(claim.ticket)};
  for (const RequestedLock& item : claim.items) {
    acquire.items.push_back({item.name, mode_of(item.mode), item.permits, item.limit});
  }
  return acquire;
}

lock::Upgrade upgrade_of(const AcquireRequest& claim, const lock::OwnerRef& who) {
  return {who, claim.items.front().name, claim.wait};
}

}  // namespace quorate::locks
