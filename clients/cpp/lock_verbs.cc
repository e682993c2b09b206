// SPDX-License-Identifier: Apache-2.0
#include "clients/cpp/lock_verbs.h"

namespace quorate::locks {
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

Owner owner_of(const lock::OwnerDetails& details) {
  Owner now;
  for (const lock::Held& each : details.held) {
    now.held[std::string(each.name)] = {.token = each.token.value(),
                                        .count = each.count,
                                        .is_exclusive = each.mode == lock::Mode::kExclusive};
  }
  now.ticket = details.wait.state == lock::WaitState::kWaiting ? details.wait.ticket.value() : 0;
  return now;
}

// The verb has no lease, because the session has opened its owner.
lock::Acquire acquire_of(const Claim& claim, const lock::OwnerRef& who) {
  lock::Acquire acquire{.who = who, .wait = claim.wait, .ticket = lock::Ticket(claim.ticket)};
  for (const Item& item : claim.items) {
    acquire.items.push_back({item.name, mode_of(item.mode), item.permits, item.limit});
  }
  return acquire;
}

lock::Upgrade upgrade_of(const Claim& claim, const lock::OwnerRef& who) {
  return {who, claim.items.front().name, claim.wait};
}

}  // namespace quorate::locks
