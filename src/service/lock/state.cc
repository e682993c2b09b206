// SPDX-License-Identifier: Apache-2.0
// The commands. Owners, holds, queries and snapshots stand in state_owner.cc, state_hold.cc,
// state_query.cc and state_image.cc.
#include "service/lock/state.h"

#include <algorithm>
#include <utility>

#include "base/assert.h"
#include "base/limits.h"
#include "base/mutant.h"

namespace quorate::service::lock {
namespace {

Status not_free() { return Status(Reason::kLockNotFree); }
Status not_held() { return Status(Code::kNotFound, "this owner does not hold the lock"); }

Status waits_already() {
  return Status(Code::kPreconditionFailed, "this owner already waits for a lock");
}

Status deadlock(const std::vector<const Owner*>& cycle) {
  std::vector<CycleStep> steps;
  for (size_t at = 0; at < cycle.size(); ++at) {
    const Owner& blocker = *cycle[(at + 1) % cycle.size()];
    steps.push_back({cycle[at]->name, WaitGraph::lock_between(*cycle[at], blocker).name, {}});
  }
  return Status(Code::kDeadlock, text_of(steps));
}

bool is_same(const std::vector<WaitItem>& items, const std::vector<Acquire::Item>& asked) {
  return std::equal(items.begin(), items.end(), asked.begin(), asked.end(),
                    [](const WaitItem& item, const Acquire::Item& other) {
                      return item.lock->name == other.name && item.mode == other.mode &&
                             item.permits == other.permits && item.lock->limit == other.limit;
                    });
}

bool is_free_for_new(const Lock& lock, const Acquire::Item& item) {
  switch (item.mode) {
    case Mode::kShared:
      return (lock.exclusives.empty() || MUTANT(lock_readers_overtake)) &&
             (lock.holds.empty() || lock.holds.begin()->second.mode == Mode::kShared);
    case Mode::kExclusive: return lock.queue.empty() && lock.holds.empty();
    case Mode::kPermits: return lock.queue.empty() && lock.used + item.permits <= lock.limit;
  }
  return false;
}

}  // namespace

Answer State::apply(const Command& command, const ApplyContext& context) {
  Answer answer = std::visit([&](const auto& fields) { return run(fields, context); }, command);
  grant_waiters(context.at);
  return answer;
}

Answer State::run(const Open& command, const ApplyContext& context) {
  Owner* owner = find_owner(command.who);
  const bool is_new = owner == nullptr;
  if (is_new) {
    if (owners_.size() >= limits::kLockOwnersMax) {
      return Status(Code::kQuotaExceeded, "the group has reached its limit of owners");
    }
    owner = &open_owner(command.who, command.lease, context.at);
  } else {
    owner->lease = command.lease;
    owner->is_transient = false;
    begin_lease(*owner, context.at);
  }
  save(*owner);
  return Owned{owner->number, is_new, owner->lease_end, owner->broken};
}

Answer State::run(const Renew& command, const ApplyContext& context) {
  Owner* const owner = find_owner(command.who);
  if (owner == nullptr) {
    return Status(Code::kLeaseLost, "there is no such owner, or its lease has expired");
  }
  renew(*owner, context.at);
  save(*owner);
  return Owned{owner->number, false, owner->lease_end, owner->broken};
}

Answer State::run(const Close& command, const ApplyContext& context) {
  Owner* const owner = find_owner(command.who);
  if (owner == nullptr) {
    return Closed{};
  }
  const uint64_t released = owner->held.size();
  close_owner(*owner, context.at);
  return Closed{released};
}

Answer State::run(const Acquire& command, const ApplyContext& context) {
  Owner* owner = find_owner(command.who);
  if (owner != nullptr && is_granted_since(command, *owner)) {
    renew(*owner, context.at);
    save(*owner);
    return Acquired{.granted = true, .token = owner->wait.token, .lease_end = owner->lease_end};
  }
  if (owner != nullptr && owner->wait.is_waiting()) {
    const bool is_repeated = !owner->wait.is_upgrade && is_same(owner->wait.items, command.items);
    return is_repeated ? ask_again(*owner, command.wait, command.lease, context.at)
                       : Answer(waits_already());
  }
  if (owner == nullptr && command.lease == Duration()) {
    return Status(
        Code::kLeaseLost,
        "there is no such owner, or its lease has expired; with a lease it would be created");
  }
  find_asked(command);
  RETURN_IF_ERROR(check_acquire(command, owner));
  const bool is_granted = is_free(command, owner);
  if (!is_granted && command.wait == Duration()) {
    return not_free();
  }
  RETURN_IF_ERROR(is_granted ? Status() : check_queues());
  if (owner == nullptr) {
    owner = &open_owner(command.who, command.lease, context.at);
    owner->is_transient = true;
  }
  make_asked(command);
  if (is_granted) {
    lengthen(*owner, command.lease);
    return grant(*owner, command, context.at);
  }
  Wait wait{.since = context.at, .deadline = context.at + command.wait};
  for (size_t n = 0; n < asked_.size(); ++n) {
    wait.items.push_back({asked_[n], command.items[n].mode, command.items[n].permits});
  }
  return begin_wait(*owner, std::move(wait), command.lease);
}

// The wait that the client continues was granted, and nobody has released or broken the locks. A
// later hold has a larger token.
bool State::is_granted_since(const Acquire& command, const Owner& owner) const {
  return owner.wait.state == WaitState::kGranted && !command.ticket.none() &&
         owner.wait.ticket == command.ticket &&
         std::all_of(command.items.begin(), command.items.end(), [&](const Acquire::Item& item) {
           const Hold* const held = find_hold(&owner, find_lock(command.who.domain, item.name));
           return held != nullptr && held->token <= owner.wait.token;
         });
}

void State::find_asked(const Acquire& command) {
  asked_.clear();
  for (const Acquire::Item& item : command.items) {
    asked_.push_back(find_lock(command.who.domain, item.name));
  }
}

// REQUIRES: the command will hold or wait for all of them.
void State::make_asked(const Acquire& command) {
  for (size_t n = 0; n < asked_.size(); ++n) {
    if (asked_[n] == nullptr) {
      asked_[n] = &make_lock(command.who.domain, command.items[n].name, command.items[n].limit);
    }
  }
}

Status State::check_acquire(const Acquire& command, const Owner* owner) const {
  for (size_t n = 0; n < asked_.size(); ++n) {
    RETURN_IF_ERROR(check_item(command.items[n], owner, asked_[n]));
  }
  if (owner == nullptr && owners_.size() >= limits::kLockOwnersMax) {
    return Status(Code::kQuotaExceeded, "the group has reached its limit of owners");
  }
  if (holds_ + command.items.size() > limits::kLockHoldsMax) {
    return Status(Code::kQuotaExceeded, "the group has reached its limit of locks");
  }
  const size_t held = owner == nullptr ? 0 : owner->held.size();
  return held + command.items.size() <= limits::kLockOwnerHoldsMax
             ? Status::success()
             : Status(Code::kQuotaExceeded, "the owner has reached its limit of locks");
}

Status State::check_item(const Acquire::Item& item, const Owner* owner, const Lock* lock) {
  if (lock == nullptr) {
    return Status::success();
  }
  if (lock->limit != item.limit) {
    return Status(Code::kPreconditionFailed,
                  lock->limit == 0
                      ? "the name is in use as a lock"
                      : "the name is in use as a semaphore of " + std::to_string(lock->limit));
  }
  const Hold* const hold = find_hold(owner, lock);
  return hold != nullptr && hold->mode == Mode::kShared && item.mode == Mode::kExclusive
             ? Status(Code::kPreconditionFailed, "this owner holds the lock shared; use upgrade")
             : Status::success();
}

Status State::check_queues() const {
  for (const Lock* const lock : asked_) {
    if (lock != nullptr && lock->queue.size() >= limits::kLockWaitersMax) {
      return Status(Code::kResourceExhausted, "too many clients wait for this lock");
    }
  }
  return Status::success();
}

bool State::is_free(const Acquire& command, const Owner* owner) const {
  return std::equal(asked_.begin(), asked_.end(), command.items.begin(),
                    [owner](const Lock* lock, const Acquire::Item& item) {
                      return lock == nullptr ||
                             (lock->limit == 0 && find_hold(owner, lock) != nullptr) ||
                             is_free_for_new(*lock, item);
                    });
}

// A lock that the owner holds already keeps its token. The answer has the largest of all tokens: no
// hold is later, so a release with that token works for each of them.
Answer State::grant(Owner& owner, const Acquire& command, Stamp at) {
  const Token fresh = numbers_.last_token.next();
  Token token;
  for (size_t n = 0; n < asked_.size(); ++n) {
    const WaitItem item{asked_[n], command.items[n].mode, command.items[n].permits};
    token = std::max(token, hold(owner, item, fresh, at));
  }
  numbers_.last_token = std::max(numbers_.last_token, token);
  ++numbers_.grants;
  renew(owner, at);
  save(owner);
  return Acquired{.granted = true, .token = token, .lease_end = owner.lease_end};
}

// The wait is added to the queues before the check, so that the graph needs no hypothetical waits.
// An owner that holds nothing that others wait for blocks no other owner.
Answer State::begin_wait(Owner& owner, Wait wait, Duration lease) {
  wait.state = WaitState::kWaiting;
  wait.place = wait.ticket = Ticket(numbers_.last_number + 1);
  std::swap(owner.wait, wait);
  for (const WaitItem& item : owner.wait.items) {
    const bool is_new = enqueue(owner, item);
    ASSERT(is_new);
  }
  const bool is_in_the_way =
      std::any_of(owner.held.begin(), owner.held.end(),
                  [](const auto& held) { return !held.second->queue.empty(); });
  if (is_in_the_way && !MUTANT(lock_deadlocks_are_let_be)) {
    const std::vector<const Owner*> cycle = graph_.find_deadlock(owner);
    if (!cycle.empty()) {
      Status refusal = deadlock(cycle);
      last_deadlock_ = refusal.message();
      dequeue(owner);
      for (const WaitItem& item : owner.wait.items) {
        drop_if_unused(*item.lock);
      }
      std::swap(owner.wait, wait);
      ++numbers_.deadlocks;
      return refusal;
    }
  }
  ++numbers_.last_number;
  ++numbers_.queued;
  return go_on_waiting(owner, lease, owner.wait.since);
}

// The wait only belongs to the newest call. An earlier one, whose client may be gone, gets an
// answer that says so, and has no effect any more when it is cancelled by its own ticket.
Answer State::ask_again(Owner& owner, Duration wait, Duration lease, Stamp at) {
  if (wait == Duration()) {
    return not_free();
  }
  note_ended(owner);
  remove_due(DueKind::kWait, owner, owner.wait.deadline);
  owner.wait.ticket = Ticket(++numbers_.last_number);
  owner.wait.deadline = at + wait;
  if (owner.is_transient) {
    begin_lease(owner, at);  // it covered the time before
  }
  return go_on_waiting(owner, lease, at);
}

// REQUIRES: it stands in the queues, with a new ticket.
Answer State::go_on_waiting(Owner& owner, Duration lease, Stamp at) {
  note_waiting(owner);
  add_due(DueKind::kWait, owner, owner.wait.deadline);
  lengthen(owner, lease);
  renew(owner, at);
  if (owner.is_transient) {
    cover(owner, owner.wait.deadline);
  }
  save(owner);
  return queued(owner);
}

Answer State::queued(const Owner& owner) {
  return Acquired{.ticket = owner.wait.ticket,
                  .ahead = ahead_of(owner),
                  .deadline = owner.wait.deadline,
                  .lease_end = owner.lease_end};
}

Answer State::run(const Upgrade& command, const ApplyContext& context) {
  Owner* const owner = find_owner(command.who);
  Lock* const lock = find_lock(command.who.domain, command.name);
  const Hold* const held = find_hold(owner, lock);
  if (held == nullptr) {
    return not_held();
  }
  if (owner->wait.is_waiting()) {
    const bool is_repeated = owner->wait.is_upgrade && owner->wait.items.front().lock == lock;
    return is_repeated ? ask_again(*owner, command.wait, Duration(), context.at)
                       : Answer(waits_already());
  }
  if (held->mode == Mode::kPermits) {
    return Status(Code::kPreconditionFailed, "the name is in use as a semaphore");
  }
  const bool is_exclusive = held->mode == Mode::kExclusive;
  if (!is_exclusive && lock->holds.size() > 1) {
    return command.wait == Duration() ? Answer(not_free())
                                      : begin_wait(*owner,
                                                   {.is_upgrade = true,
                                                    .since = context.at,
                                                    .deadline = context.at + command.wait,
                                                    .items = {{lock, Mode::kExclusive, 0}}},
                                                   Duration());
  }
  if (!is_exclusive) {
    raise(*owner, *lock, context.at);
  }
  renew(*owner, context.at);
  save(*owner);
  return Acquired{.granted = true, .token = held->token, .lease_end = owner->lease_end};
}

Answer State::run(const Downgrade& command, const ApplyContext& context) {
  Owner* const owner = find_owner(command.who);
  Lock* const lock = find_lock(command.who.domain, command.name);
  const Hold* const held = find_hold(owner, lock);
  if (held == nullptr) {
    return not_held();
  }
  if (held->mode == Mode::kPermits) {
    return Status(Code::kPreconditionFailed, "the name is in use as a semaphore");
  }
  if (is_waited_with(*owner, *lock)) {
    return waits_already();
  }
  Hold& lowered = lock->holds.at(owner->number);
  lowered.mode = Mode::kShared;
  save(*lock, lowered);
  touch(*lock);
  renew(*owner, context.at);
  save(*owner);
  return Acquired{.granted = true, .token = held->token, .lease_end = owner->lease_end};
}

Answer State::run(const Release& command, const ApplyContext& context) {
  Owner* const owner = find_owner(command.who);
  Lock* const lock = find_lock(command.who.domain, command.name);
  const Hold* const held = find_hold(owner, lock);
  if (held == nullptr && lock != nullptr && !lock->holds.empty() &&
      MUTANT(lock_release_for_anybody)) {
    take_hold(*lock->holds.begin()->second.owner, *lock, context.at);
    return Released{};
  }
  if (held == nullptr) {
    return not_held();
  }
  const bool is_meant = held->token <= command.token && command.token <= numbers_.last_token;
  if (!command.token.none() && !is_meant) {
    return Status(Code::kPreconditionFailed, "this owner holds the lock with another token");
  }
  if (is_waited_with(*owner, *lock)) {
    return Status(Code::kPreconditionFailed,
                  "this owner waits for an upgrade of the lock; cancel the wait first");
  }
  if (command.count > held->count) {
    return Status(Code::kPreconditionFailed, "this owner does not hold so many");
  }
  const uint64_t left = command.count == 0 ? 0 : held->count - command.count;
  if (left > 0) {
    Hold& kept = lock->holds.at(owner->number);
    lock->used -= lock->limit != 0 ? kept.count - left : 0;
    kept.count = left;
    save(*lock, kept);
    touch(*lock);
  } else {
    take_hold(*owner, *lock, context.at);
    close_if_idle(*owner, context.at);
  }
  return Released{left};
}

Answer State::run(const Cancel& command, const ApplyContext& context) {
  Owner* const owner = find_owner(command.who);
  if (owner == nullptr || !owner->wait.is_waiting() ||
      (!command.ticket.none() && command.ticket != owner->wait.ticket)) {
    return Cancelled{};
  }
  end_wait(*owner, WaitState::kCancelled, context.at);
  close_if_idle(*owner, context.at);
  return Cancelled{true};
}

// The victim is notified like at any end of a wait, and keeps its other locks.
Answer State::run(const Resolve& command, const ApplyContext& context) {
  Owner* const owner = find_owner(command.who);
  if (owner == nullptr || !owner->wait.is_waiting() || command.ticket != owner->wait.ticket) {
    return Cancelled{};
  }
  owner->wait.cycle = last_deadlock_ = command.cycle;
  end_wait(*owner, WaitState::kDeadlock, context.at);
  ++numbers_.deadlocks;
  return Cancelled{true};
}

Answer State::run(const Break& command, const ApplyContext& context) {
  Lock* const lock = find_lock(command.domain, command.name);
  std::vector<Owner*> holders;
  if (lock != nullptr) {
    for (const auto& [number, held] : lock->holds) {
      if (command.owner.empty() || held.owner->name == command.owner) {
        holders.push_back(held.owner);
      }
    }
  }
  for (Owner* const owner : holders) {
    if (is_waited_with(*owner, *lock)) {
      end_wait(*owner, WaitState::kBroken, context.at);
    }
    take_hold(*owner, *lock, context.at);
    ++owner->broken;
    save(*owner);
    close_if_idle(*owner, context.at);
  }
  numbers_.broken += holders.size();
  return Broken{holders.size()};
}

Answer State::run(const ExpireDue& command, const ApplyContext& context) {
  HeardOwners heard;
  for (const ExpireDue::Alive& alive : command.heard) {
    heard.emplace(NameView(alive.who.domain, alive.who.owner), alive.silence);
  }
  const Stamp through = std::min(command.through, context.at);
  const uint64_t max = bounded(command.limit, limits::kExpireItemsMax);
  Expired expired;
  for (uint64_t done = 0; done < max && due_.next() <= through; ++done) {
    const size_t held = holds_;
    expire_first(context.at, heard, expired);
    done += held - std::min(held, holds_);  // an owner may have thousands of locks
  }
  return expired;
}

}  // namespace quorate::service::lock
