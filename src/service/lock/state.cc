// SPDX-License-Identifier: Apache-2.0
#include "service/lock/state.h"

#include <algorithm>
#include <iterator>
#include <utility>

#include "base/assert.h"
#include "base/format.h"
#include "base/limits.h"
#include "base/mutant.h"
#include "base/prng.h"
#include "service/lock/record.h"
#include "service/lock/wait_graph.h"
#include "state/token_source.h"

namespace quorate::service::lock {
namespace {

// The cost of storing or erasing the record of a hold or an owner, for the YieldCounter.
constexpr uint64_t kRecordSteps = 16;
// The cost of removing a waiter from one queue, and making it a holder.
constexpr uint64_t kQueueSteps = 8;

Status not_free_error() { return Status(Reason::kLockNotFree); }
Status not_held_error() { return Status(Code::kNotFound, "this owner does not hold the lock"); }

Status already_waiting_error() {
  return Status(Code::kPreconditionFailed, "this owner already waits for a lock");
}

Status deadlock_error(const std::vector<const Owner*>& cycle) {
  std::vector<CycleStep> steps;
  for (size_t at = 0; at < cycle.size(); ++at) {
    const Owner& blocker = *cycle[(at + 1) % cycle.size()];
    const bool is_shown = at < kShownCycleMax;
    steps.push_back(
        {cycle[at]->name, is_shown ? WaitGraph::contended_lock(*cycle[at], blocker).name : "", {}});
  }
  return Status(Code::kDeadlock, format_cycle(steps));
}

bool is_same_request(const std::vector<WaitItem>& items,
                     const std::vector<Acquire::Item>& requested) {
  return std::equal(items.begin(), items.end(), requested.begin(), requested.end(),
                    [](const WaitItem& item, const Acquire::Item& other) {
                      return item.lock->name == other.name && item.mode == other.mode &&
                             item.permits == other.permits && item.lock->limit == other.limit;
                    });
}

bool can_grant_new_request(const Lock& lock, const Acquire::Item& item) {
  switch (item.mode) {
    case Mode::kShared:
      return (lock.exclusive_waiters.empty() || MUTANT(lock_readers_overtake)) &&
             (lock.holds.empty() || lock.holds.begin()->second.mode == Mode::kShared);
    case Mode::kExclusive: return lock.queue.empty() && lock.holds.empty();
    case Mode::kPermits:
      return lock.queue.empty() && lock.used_permits + item.permits <= lock.limit;
  }
  return false;
}

}  // namespace

Answer State::apply(const Command& command, const ApplyContext& context) {
  state::TokenSource(context).raise_counter(counters_.last_token);
  ++command_number_;
  yields_.reset(context.yielder);
  Answer answer = std::visit([&](const auto& fields) { return run(fields, context); }, command);
  grant_waiters(context);
  yields_.reset(nullptr);
  return answer;
}

Answer State::run(const OpenOwner& command, const ApplyContext& context) {
  Owner* owner = find_owner(command.owner);
  const bool is_new = owner == nullptr;
  if (is_new) {
    if (owners_.size() >= limits::kLockOwnersMax) {
      return Status(Code::kQuotaExceeded, "the group has reached its limit of owners");
    }
    owner = &open_owner(command.owner, command.lease, context.at);
  } else {
    owner->lease = command.lease;
    owner->is_transient = false;
    restart_lease(*owner, context.at);
  }
  save(*owner);
  return OwnerLease{owner->incarnation, is_new, owner->lease_end, owner->force_released_count};
}

Answer State::run(const Renew& command, const ApplyContext& context) {
  Owner* const owner = find_owner(command.owner);
  if (owner == nullptr) {
    return Status(Code::kLeaseLost, "there is no such owner, or its lease has expired");
  }
  renew(*owner, context.at);
  save(*owner);
  return OwnerLease{owner->incarnation, false, owner->lease_end, owner->force_released_count};
}

Answer State::run(const CloseOwner& command, const ApplyContext& context) {
  Owner* const owner = find_owner(command.owner);
  if (owner == nullptr) {
    return CloseResult{};
  }
  const uint64_t released = owner->held_locks.size();
  close_owner(*owner, context.at);
  return CloseResult{released};
}

Answer State::run(const Acquire& command, const ApplyContext& context) {
  Owner* owner = find_owner(command.owner);
  // A client that reconnects may have missed its grant. Report that grant instead of acquiring the
  // locks a second time.
  if (owner != nullptr && is_retry_of_granted_wait(command, *owner)) {
    renew(*owner, context.at);
    save(*owner);
    return AcquireResult{
        .granted = true, .token = owner->wait.token, .lease_end = owner->lease_end};
  }
  if (owner != nullptr && owner->wait.is_waiting()) {
    const bool is_repeated =
        !owner->wait.is_upgrade && is_same_request(owner->wait.items, command.items);
    if (!is_repeated) {
      return already_waiting_error();
    }
    return repeat_wait(*owner, command.wait, command.lease, context.at);
  }
  if (owner == nullptr && command.lease == Duration()) {
    return Status(
        Code::kLeaseLost,
        "there is no such owner, or its lease has expired; with a lease it would be created");
  }
  find_requested_locks(command);
  RETURN_IF_ERROR(check_acquire(command, owner));
  const bool is_granted = can_grant_now(command, owner);
  if (!is_granted && command.wait == Duration()) {
    return not_free_error();
  }
  if (!is_granted) {
    RETURN_IF_ERROR(check_queue_limits());
  }
  // A rejected command must not create the owner. Only the deadlock check is left, and it cannot
  // fail for a new owner, which holds nothing that others could wait for.
  if (owner == nullptr) {
    owner = &open_owner(command.owner, command.lease, context.at);
    owner->is_transient = true;
  }
  create_missing_locks(command);
  if (is_granted) {
    raise_transient_lease(*owner, command.lease);
    return grant(*owner, command, context.at);
  }
  Wait wait{.since = context.at, .deadline = context.at + command.wait};
  for (size_t n = 0; n < requested_locks_.size(); ++n) {
    wait.items.push_back({requested_locks_[n], command.items[n].mode, command.items[n].permits});
  }
  return begin_wait(*owner, std::move(wait), command.lease);
}

// Returns true if the command retries a queued request (it has the same wait id, or ticket) that
// has since been granted. The owner must still hold the locks from that grant. A lock that was
// released and acquired again does not count, and is recognised by its larger fencing token.
bool State::is_retry_of_granted_wait(const Acquire& command, const Owner& owner) const {
  return owner.wait.state == WaitState::kGranted && !command.ticket.none() &&
         owner.wait.ticket == command.ticket &&
         std::ranges::all_of(command.items, [&](const Acquire::Item& item) {
           const Hold* const held = find_hold(&owner, find_lock(command.owner.domain, item.name));
           return held != nullptr && held->token <= owner.wait.token;
         });
}

void State::find_requested_locks(const Acquire& command) {
  requested_locks_.clear();
  for (const Acquire::Item& item : command.items) {
    requested_locks_.push_back(find_lock(command.owner.domain, item.name));
  }
}

// Creates the requested locks that do not exist yet. The caller must then make the command's owner
// hold or wait for each of them, because a lock only exists while it is in use.
void State::create_missing_locks(const Acquire& command) {
  for (size_t n = 0; n < requested_locks_.size(); ++n) {
    if (requested_locks_[n] == nullptr) {
      requested_locks_[n] =
          &make_lock(command.owner.domain, command.items[n].name, command.items[n].limit);
    }
  }
}

Status State::check_acquire(const Acquire& command, const Owner* owner) const {
  for (size_t n = 0; n < requested_locks_.size(); ++n) {
    RETURN_IF_ERROR(check_item(command.items[n], owner, requested_locks_[n]));
  }
  if (owner == nullptr && owners_.size() >= limits::kLockOwnersMax) {
    return Status(Code::kQuotaExceeded, "the group has reached its limit of owners");
  }
  if (hold_count_ + queued_count_ + command.items.size() > limits::kLockHoldsMax) {
    return Status(Code::kQuotaExceeded, "the group has reached its limit of locks");
  }
  const size_t held_count = owner == nullptr ? 0 : owner->held_locks.size();
  if (held_count + command.items.size() > limits::kLockOwnerHoldsMax) {
    return Status(Code::kQuotaExceeded, "the owner has reached its limit of locks");
  }
  return Status::success();
}

Status State::check_item(const Acquire::Item& item, const Owner* owner, const Lock* lock) {
  if (lock == nullptr) {
    return Status::success();
  }
  if (lock->limit != item.limit) {
    return Status(
        Code::kPreconditionFailed,
        lock->limit == 0
            ? "the name is in use as a lock"
            : str_format("the name is in use as a semaphore with the limit {}", lock->limit));
  }
  const Hold* const hold = find_hold(owner, lock);
  if (hold != nullptr && hold->mode == Mode::kShared && item.mode == Mode::kExclusive) {
    return Status(Code::kPreconditionFailed, "this owner holds the lock shared; use upgrade");
  }
  return Status::success();
}

Status State::check_queue_limits() const {
  for (const Lock* const lock : requested_locks_) {
    if (lock != nullptr && lock->queue.size() >= limits::kLockWaitersMax) {
      return Status(Code::kResourceExhausted, "too many clients wait for this lock");
    }
  }
  return Status::success();
}

bool State::can_grant_now(const Acquire& command, const Owner* owner) const {
  return std::equal(requested_locks_.begin(), requested_locks_.end(), command.items.begin(),
                    [owner](const Lock* lock, const Acquire::Item& item) {
                      return lock == nullptr ||
                             (lock->limit == 0 && find_hold(owner, lock) != nullptr) ||
                             can_grant_new_request(*lock, item);
                    });
}

// Grants all locks of the request. A lock that the owner already holds keeps its fencing token. The
// result has only the largest token, with which the client can release any of these locks.
Answer State::grant(Owner& owner, const Acquire& command, Stamp now) {
  const Token new_token = counters_.last_token.next();
  Token token;
  for (size_t n = 0; n < requested_locks_.size(); ++n) {
    const WaitItem item{requested_locks_[n], command.items[n].mode, command.items[n].permits};
    token = std::max(token, add_hold(owner, item, new_token, now));
  }
  counters_.last_token = std::max(counters_.last_token, token);
  ++counters_.grants;
  renew(owner, now);
  save(owner);
  return AcquireResult{.granted = true, .token = token, .lease_end = owner.lease_end};
}

// Makes the owner wait for locks. The wait is added to the queues before the deadlock check, and
// removed again if it would deadlock, so that WaitGraph needs no special case for a tentative wait.
// The check is skipped if nobody waits for a lock that this owner holds, because the owner then
// cannot be in a cycle.
Answer State::begin_wait(Owner& owner, Wait wait, Duration lease) {
  wait.state = WaitState::kWaiting;
  wait.first_ticket = wait.ticket = Ticket(counters_.last_id + 1);
  std::swap(owner.wait, wait);
  for (const WaitItem& item : owner.wait.items) {
    const bool is_new = enqueue(owner, item);
    ASSERT(is_new);
  }
  yields_.add(owner.held_locks.size());
  const bool may_block_others = std::ranges::any_of(
      owner.held_locks, [](const auto& held) { return !held.second->queue.empty(); });
  if (may_block_others && !MUTANT(lock_deadlocks_are_let_be)) {
    const std::vector<const Owner*> cycle = wait_graph_.find_deadlock(owner);
    if (!cycle.empty()) {
      Status error = deadlock_error(cycle);
      last_deadlock_ = error.message();
      dequeue(owner);
      for (const WaitItem& item : owner.wait.items) {
        drop_if_unused(*item.lock);
      }
      std::swap(owner.wait, wait);
      ++counters_.deadlocks;
      return error;
    }
  }
  ++counters_.last_id;
  ++counters_.queued;
  return arm_wait(owner, lease, owner.wait.since);
}

// Handles a request that a waiting owner sends again, for example after reconnecting. The owner
// keeps its position in the queue, but the wait gets a new id (ticket), which ties it to the new
// call. The earlier call fails, and a cancel with the old ticket has no effect.
Answer State::repeat_wait(Owner& owner, Duration wait, Duration lease, Stamp now) {
  if (wait == Duration()) {
    return not_free_error();
  }
  unregister_wait(owner);
  remove_timer(DeadlineKind::kWait, owner, owner.wait.deadline);
  owner.wait.ticket = Ticket(++counters_.last_id);
  owner.wait.deadline = now + wait;
  for (const WaitItem& item : owner.wait.items) {  // the cost of count_waiters_ahead()
    yields_.add(std::min(item.lock->queue.size(), limits::kLockListedClientsMax) / 4);
  }
  if (owner.is_transient) {
    restart_lease(owner, now);  // the lease was extended to outlast the old deadline; reset it
  }
  return arm_wait(owner, lease, now);
}

// Starts the timeout of a new or repeated wait, renews the owner's lease, and responds that the
// request is queued. REQUIRES: the owner's wait is in the queues and has a new ticket.
Answer State::arm_wait(Owner& owner, Duration lease, Stamp now) {
  register_wait(owner);
  add_timer(DeadlineKind::kWait, owner, owner.wait.deadline);
  raise_transient_lease(owner, lease);
  renew(owner, now);
  if (owner.is_transient) {
    extend_lease_past(owner, owner.wait.deadline);
  }
  save(owner);
  return queued_result(owner);
}

Answer State::queued_result(const Owner& owner) {
  return AcquireResult{.ticket = owner.wait.ticket,
                       .waiters_ahead = count_waiters_ahead(owner),
                       .deadline = owner.wait.deadline,
                       .lease_end = owner.lease_end};
}

Answer State::run(const Upgrade& command, const ApplyContext& context) {
  Owner* const owner = find_owner(command.owner);
  Lock* const lock = find_lock(command.owner.domain, command.name);
  const Hold* const held = find_hold(owner, lock);
  if (held == nullptr) {
    return not_held_error();
  }
  if (owner->wait.is_waiting()) {
    const bool is_repeated = owner->wait.is_upgrade && owner->wait.items.front().lock == lock;
    if (!is_repeated) {
      return already_waiting_error();
    }
    return repeat_wait(*owner, command.wait, Duration(), context.at);
  }
  if (held->mode == Mode::kPermits) {
    return Status(Code::kPreconditionFailed, "the name is in use as a semaphore");
  }
  const bool is_exclusive = held->mode == Mode::kExclusive;
  if (!is_exclusive && lock->holds.size() > 1) {
    if (command.wait == Duration()) {
      return not_free_error();
    }
    return begin_wait(*owner,
                      {.is_upgrade = true,
                       .since = context.at,
                       .deadline = context.at + command.wait,
                       .items = {{lock, Mode::kExclusive, 0}}},
                      Duration());
  }
  if (!is_exclusive) {
    upgrade_hold(*owner, *lock, context.at);
  }
  renew(*owner, context.at);
  save(*owner);
  return AcquireResult{.granted = true, .token = held->token, .lease_end = owner->lease_end};
}

Answer State::run(const Downgrade& command, const ApplyContext& context) {
  Owner* const owner = find_owner(command.owner);
  Lock* const lock = find_lock(command.owner.domain, command.name);
  const Hold* const held = find_hold(owner, lock);
  if (held == nullptr) {
    return not_held_error();
  }
  if (held->mode == Mode::kPermits) {
    return Status(Code::kPreconditionFailed, "the name is in use as a semaphore");
  }
  if (is_waiting_for(*owner, *lock)) {
    return already_waiting_error();
  }
  Hold& downgraded = lock->holds.at(owner->incarnation);
  downgraded.mode = Mode::kShared;
  save(*lock, downgraded);
  touch(*lock);
  renew(*owner, context.at);
  save(*owner);
  return AcquireResult{.granted = true, .token = held->token, .lease_end = owner->lease_end};
}

Answer State::run(const Release& command, const ApplyContext& context) {
  Owner* const owner = find_owner(command.owner);
  Lock* const lock = find_lock(command.owner.domain, command.name);
  const Hold* const held = find_hold(owner, lock);
  if (held == nullptr && lock != nullptr && !lock->holds.empty() &&
      MUTANT(lock_release_for_anybody)) {
    remove_hold(*lock->holds.begin()->second.owner, *lock, context.at);
    return ReleaseResult{};
  }
  if (held == nullptr) {
    return not_held_error();
  }
  // The client's token may be newer than this lock's token, because an acquire of several locks
  // returns only the largest of their tokens. An older token is rejected: it dates from an earlier
  // acquire, and must not release the lock now.
  const bool token_matches = held->token <= command.token && command.token <= counters_.last_token;
  if (!command.token.none() && !token_matches) {
    return Status(Code::kPreconditionFailed, "this owner holds the lock with another token");
  }
  if (is_waiting_for(*owner, *lock)) {
    return Status(Code::kPreconditionFailed,
                  "this owner waits for an upgrade of the lock; cancel the wait first");
  }
  if (command.count > held->count) {
    return Status(Code::kPreconditionFailed, "the count is larger than what this owner holds");
  }
  const uint64_t remaining_count = command.count == 0 ? 0 : held->count - command.count;
  if (remaining_count > 0) {
    Hold& remaining_hold = lock->holds.at(owner->incarnation);
    if (lock->limit != 0) {
      lock->used_permits -= remaining_hold.count - remaining_count;
    }
    remaining_hold.count = remaining_count;
    save(*lock, remaining_hold);
    touch(*lock);
  } else {
    remove_hold(*owner, *lock, context.at);
    close_if_idle(*owner, context.at);
  }
  return ReleaseResult{remaining_count};
}

Answer State::run(const Cancel& command, const ApplyContext& context) {
  Owner* const owner = find_owner(command.owner);
  if (owner == nullptr || !owner->wait.is_waiting() ||
      (!command.ticket.none() && command.ticket != owner->wait.ticket)) {
    return CancelResult{};
  }
  end_wait(*owner, WaitState::kCancelled, context.at);
  close_if_idle(*owner, context.at);
  return CancelResult{true};
}

// Breaks a deadlock by ending the wait of one owner, the victim. The victim learns of the deadlock
// from the state of its wait, and keeps the locks that it holds.
Answer State::run(const ResolveDeadlock& command, const ApplyContext& context) {
  Owner* const owner = find_owner(command.owner);
  if (owner == nullptr || !owner->wait.is_waiting() || command.ticket != owner->wait.ticket) {
    return CancelResult{};
  }
  owner->wait.cycle = last_deadlock_ = command.cycle;
  end_wait(*owner, WaitState::kDeadlock, context.at);
  ++counters_.deadlocks;
  return CancelResult{true};
}

Answer State::run(const Break& command, const ApplyContext& context) {
  Lock* const lock = find_lock(command.domain, command.name);
  std::vector<Owner*> holders;
  if (lock != nullptr) {
    for (const auto& [number, held] : lock->holds) {
      if (command.owner.empty() || held.owner->name == command.owner) {
        holders.push_back(held.owner);
      }
      yields_.add(1);
    }
  }
  for (Owner* const owner : holders) {
    if (is_waiting_for(*owner, *lock)) {
      end_wait(*owner, WaitState::kForceReleased, context.at);
    }
    remove_hold(*owner, *lock, context.at);
    ++owner->force_released_count;
    save(*owner);
    close_if_idle(*owner, context.at);
    yields_.add(2 * kRecordSteps);
  }
  counters_.force_released += holders.size();
  return BreakResult{holders.size()};
}

Answer State::run(const ExpireDue& command, const ApplyContext& context) {
  LiveOwners live_owners;
  for (const ExpireDue::LiveOwner& live_owner : command.live_owners) {
    live_owners.emplace(NameView(live_owner.owner.domain, live_owner.owner.owner),
                        live_owner.heartbeat_age);
  }
  const Stamp through = std::min(command.through, context.at);
  const uint64_t max = effective_limit(command.limit, limits::kExpireItemsMax);
  ExpireResult expired;
  for (uint64_t done = 0; done < max && timers_.next() <= through; ++done) {
    const size_t held = hold_count_;
    expire_earliest_timer(context.at, live_owners, expired);
    done += held - std::min(held, hold_count_);  // released locks count towards the limit
    yields_.add(kRecordSteps);
  }
  return expired;
}

// ---- locks, holds and wait queues

Lock* State::find_lock(DomainId domain, std::string_view name) {
  const auto found = locks_.find(NameView(domain, name));
  if (found == locks_.end()) {
    return nullptr;
  }
  return &found->second;
}

const Lock* State::find_lock(DomainId domain, std::string_view name) const {
  const auto found = locks_.find(NameView(domain, name));
  if (found == locks_.end()) {
    return nullptr;
  }
  return &found->second;
}

// Creates a lock, which must not exist yet. The caller must give the lock a holder or a waiter
// before the command ends.
Lock& State::make_lock(DomainId domain, std::string_view name, uint64_t limit) {
  const auto [position, is_new] =
      locks_.emplace(NameKey(domain, name), Lock{.domain = domain, .limit = limit});
  ASSERT(is_new);
  position->second.name = position->first.second;
  return position->second;
}

void State::drop_if_unused(const Lock& lock) {
  if (lock.holds.empty() && lock.queue.empty()) {
    ASSERT(!lock.is_touched && lock.used_permits == 0);
    locks_.erase(locks_.find(NameView(lock.domain, lock.name)));
  }
}

const Hold* State::find_hold(const Owner* owner, const Lock* lock) {
  if (owner == nullptr || lock == nullptr) {
    return nullptr;
  }
  const auto found = lock->holds.find(owner->incarnation);
  if (found == lock->holds.end()) {
    return nullptr;
  }
  return &found->second;
}

// Returns true if the owner's pending request includes this lock. The owner must then not release
// or downgrade the lock: that would add edges to the wait-for graph without a deadlock check.
bool State::is_waiting_for(const Owner& owner, const Lock& lock) {
  return owner.wait.is_waiting() &&
         std::ranges::any_of(owner.wait.items,
                             [&](const WaitItem& item) { return item.lock == &lock; });
}

// Makes the owner a holder of the requested lock, and returns the fencing token. A new holder gets
// `token`; an owner that already holds the lock keeps its token. REQUIRES: the lock can be granted.
Token State::add_hold(Owner& owner, const WaitItem& item, Token token, Stamp now) {
  Lock& lock = *item.lock;
  const auto [position, is_new] = lock.holds.try_emplace(owner.incarnation);
  Hold& hold = position->second;
  const uint64_t count = item.mode == Mode::kPermits ? item.permits : 1;
  if (is_new) {
    hold = {&owner, item.mode, count, token, now};
    owner.held_locks.emplace(lock.name, &lock);
    ++hold_count_;
  } else {
    hold.count += count;
  }
  if (item.mode == Mode::kPermits) {
    lock.used_permits += count;
  }
  save(lock, hold);
  return hold.token;
}

// Converts a shared hold to an exclusive one. REQUIRES: the owner is the only holder.
void State::upgrade_hold(Owner& owner, Lock& lock, Stamp now) {
  ASSERT(lock.holds.size() == 1);
  Hold& hold = lock.holds.at(owner.incarnation);
  hold.mode = Mode::kExclusive;
  hold.token = ++counters_.last_token;
  hold.since = now;
  ++counters_.grants;
  save(lock, hold);
}

void State::remove_hold(Owner& owner, Lock& lock, Stamp now) {
  const auto found = lock.holds.find(owner.incarnation);
  ASSERT(found != lock.holds.end());
  if (lock.limit != 0) {
    lock.used_permits -= found->second.count;
  }
  hold_times_.add(lock.domain, lock.name, now - found->second.since);
  lock.holds.erase(found);
  owner.held_locks.erase(lock.name);
  --hold_count_;
  const bool erased = table_.erase(TableKey(owner.domain, owner.name, lock.name).view());
  ASSERT(erased);
  touch(lock);
  tag_change(lock);
}

void State::tag_change(const Lock& lock) {
  change_tags_.add({.name = std::string(state::ChangeTag::shorten(lock.name))});
}

void State::save(const Lock& lock, const Hold& hold) {
  tag_change(lock);
  record_buffer_.clear();
  encode_hold(lock, hold, record_buffer_);
  table_.put(TableKey(lock.domain, hold.owner->name, lock.name).view(), record_buffer_);
}

// Returns false if the owner is already in the queue of this lock.
bool State::enqueue(Owner& owner, const WaitItem& item) {
  const WaiterSortKey key = owner.wait.key();
  if (item.mode == Mode::kExclusive) {
    item.lock->exclusive_waiters.insert(key);
  }
  ++queued_count_;
  return item.lock->queue.emplace(key, QueuedRequest{&owner, item.mode, item.permits}).second;
}

void State::dequeue(Owner& owner) {
  const WaiterSortKey key = owner.wait.key();
  queued_count_ -= owner.wait.items.size();
  for (const WaitItem& item : owner.wait.items) {
    const size_t removed = item.lock->queue.erase(key);
    ASSERT(removed == 1);
    item.lock->exclusive_waiters.erase(key);
    tag_change(*item.lock);
  }
}

void State::register_wait(Owner& owner) {
  waiting_.emplace(owner.wait.ticket, &owner);
  waiting_by_name_.emplace(std::pair(owner.name, owner.domain), &owner);
  for (const WaitItem& item : owner.wait.items) {
    tag_change(*item.lock);
  }
}

void State::unregister_wait(const Owner& owner) {
  waiting_.erase(owner.wait.ticket);
  waiting_by_name_.erase({owner.name, owner.domain});
  ++wake_count_;
  change_tags_.add({owner.wait.ticket.value()});
}

// Ends the owner's wait. If the owner was created implicitly by Acquire (it is "transient"), its
// lease was extended to outlast the wait's deadline. That lease is now reset to its normal length,
// because a dead client would otherwise keep its locks until the deadline.
void State::end_wait(Owner& owner, WaitState state, Stamp now) {
  ASSERT(owner.wait.is_waiting());
  dequeue(owner);
  unregister_wait(owner);
  remove_timer(DeadlineKind::kWait, owner, owner.wait.deadline);
  for (const WaitItem& item : owner.wait.items) {
    touch(*item.lock);
  }
  owner.wait.state = state;
  owner.wait.items.clear();
  if (owner.is_transient) {
    restart_lease(owner, now);
  }
  counters_.timed_out += state == WaitState::kTimedOut ? 1 : 0;
  save(owner);
}

// Returns true if `item`, one of the locks that the owner waits for, can be granted now. Queues are
// strictly fair: a conflicting earlier waiter blocks the request, even if that waiter is itself
// only waiting for a different lock.
bool State::can_grant_item(const Owner& owner, const WaitItem& item) {
  const Lock& lock = *item.lock;
  if (owner.wait.is_upgrade) {
    return lock.holds.size() == 1;
  }
  if (is_reentrant(owner, lock, false)) {
    return true;
  }
  const WaiterSortKey key = owner.wait.key();
  switch (item.mode) {
    case Mode::kShared:
      return (lock.exclusive_waiters.empty() || key < *lock.exclusive_waiters.begin()) &&
             (lock.holds.empty() || lock.holds.begin()->second.mode == Mode::kShared);
    case Mode::kExclusive: return lock.queue.begin()->first == key && lock.holds.empty();
    case Mode::kPermits:
      return lock.queue.begin()->first == key && lock.used_permits + item.permits <= lock.limit;
  }
  return false;
}

// Begins with the item that blocked the owner last time, which usually still does.
bool State::can_grant_all_items(Owner& owner) {
  Wait& wait = owner.wait;
  for (size_t left = wait.items.size(); left > 0; --left) {
    if (!can_grant_item(owner, wait.items[wait.blocked_item])) {
      return false;
    }
    wait.blocked_item = (wait.blocked_item + 1) % wait.items.size();
  }
  return true;
}

void State::grant_wait(Owner& owner, Stamp now) {
  const std::vector<WaitItem> items = owner.wait.items;
  const bool is_upgrade = owner.wait.is_upgrade;
  end_wait(owner, WaitState::kGranted, now);
  if (is_upgrade) {
    upgrade_hold(owner, *items.front().lock, now);
    owner.wait.token = counters_.last_token;
  } else {
    const Token new_token =
        MUTANT(lock_tokens_stay) ? counters_.last_token : counters_.last_token.next();
    for (const WaitItem& item : items) {
      owner.wait.token = std::max(owner.wait.token, add_hold(owner, item, new_token, now));
    }
    counters_.last_token = std::max(counters_.last_token, owner.wait.token);
    ++counters_.grants;
  }
  save(owner);
  change_tags_.add({owner.wait.ticket.value(),
                    {owner.wait.token.value(), static_cast<uint64_t>(owner.lease_end.micros())}});
}

void State::touch(Lock& lock) {
  if (!lock.is_touched) {
    lock.is_touched = true;
    touched_locks_.push_back(&lock);
  }
}

// Grants the waits that the current command has unblocked. touched_locks_ lists the locks to check.
// It can grow during the loop: an owner may wait for several locks, and a grant removes it from all
// their queues.
void State::grant_waiters(const ApplyContext& context) {
  for (size_t next = 0; next < touched_locks_.size(); ++next) {
    Lock& lock = *touched_locks_[next];
    lock.is_touched = false;
    grant_waiters(lock, context);
    if (!lock.is_touched) {
      drop_if_unused(lock);
    }
    yields_.add(2);
  }
  touched_locks_.clear();
}

// A chain of grants can touch the same lock thousands of times. So a scan resumes after the shared
// waiters that this command has already found blocked: only a change of another lock can unblock
// them, and the scan of that lock then reaches them.
void State::grant_waiters(Lock& lock, const ApplyContext& context) {
  const bool resumes_scan = lock.scanned_in_command == command_number_;
  auto position = resumes_scan ? lock.queue.upper_bound(lock.scanned_through) : lock.queue.begin();
  while (position != lock.queue.end()) {
    const auto [key, queued] = *position++;  // advance first: ending the wait erases the entry
    Owner& owner = *queued.owner;
    yields_.add(2);
    if (owner.wait.deadline <= context.at) {
      yields_.add(kQueueSteps * owner.wait.items.size());
      end_wait(owner, WaitState::kTimedOut, context.at);
    } else if (can_grant_all_items(owner)) {
      yields_.add(kQueueSteps * owner.wait.items.size());
      grant_wait(owner, context.at);
    } else if (queued.mode == Mode::kShared) {
      // This request may just be waiting for another lock, and does not conflict with later shared
      // requests.
      lock.scanned_through = key;
      lock.scanned_in_command = command_number_;
    } else {
      return;  // a request for an exclusive lock or for permits blocks all requests behind it
    }
  }
}

// ---- how long locks were held -------------------------------------------------------------------

namespace {

NameView name_prefix_of(DomainId domain, std::string_view name) {
  const size_t end = name.find_last_of("/:");
  return {domain, name.substr(0, end == std::string_view::npos ? end : end + 1)};
}

}  // namespace

void HoldTimes::add(DomainId domain, std::string_view name, Duration hold_time) {
  const NameView key = name_prefix_of(domain, name);
  auto found = samples_by_prefix_.find(key);
  if (found == samples_by_prefix_.end()) {
    if (samples_by_prefix_.size() == kPrefixesMax) {
      samples_by_prefix_.erase(
          std::min_element(samples_by_prefix_.begin(), samples_by_prefix_.end(),
                           [](const auto& left, const auto& right) {
                             return left.second.last_update < right.second.last_update;
                           }));
    }
    found = samples_by_prefix_.emplace(NameKey(key), DurationSamples()).first;
  }
  DurationSamples& samples = found->second;
  // Durations are rounded up to at least 1 ms, because zero means unknown.
  const auto millis = static_cast<uint32_t>(std::clamp<int64_t>(hold_time.millis(), 1, UINT32_MAX));
  if (samples.millis.size() < kSamplesPerPrefixMax) {
    samples.millis.push_back(millis);
  } else {
    samples.millis[samples.count % kSamplesPerPrefixMax] = millis;
  }
  ++samples.count;
  samples.last_update = ++sample_count_;
}

HoldTimes::Percentiles HoldTimes::percentiles(DomainId domain, std::string_view name) const {
  const auto found = samples_by_prefix_.find(name_prefix_of(domain, name));
  if (found == samples_by_prefix_.end()) {
    return {};
  }
  std::vector<uint32_t> sorted = found->second.millis;
  std::ranges::sort(sorted);
  const auto percentile = [&sorted](size_t percent) {
    return Duration::millis(sorted[(sorted.size() * percent + 99) / 100 - 1]);
  };
  return {percentile(50), percentile(99)};
}

// ---- owners and their leases
namespace {

// A lease must not expire early in real time, although log timestamps may advance 12.5% too fast
// and the leader's clock may drift. So the stored lease is always at least 20% longer than
// requested. A renewal makes it 25% longer. Until the extra 5% have passed, renew() has nothing to
// do, which saves a timer update on most commands of a busy owner.
Duration min_padded_lease(const Owner& owner) { return owner.lease + owner.lease / 5; }
Duration lease_with_slack(const Owner& owner) { return owner.lease + owner.lease / 4; }
Stamp lease_end_with_slack(const Owner& owner, Stamp now) { return now + lease_with_slack(owner); }

}  // namespace

void State::add_timer(DeadlineKind kind, const Owner& owner, Stamp when) {
  timers_.add(when, TableKey(owner.domain, owner.name).timer_key(static_cast<char>(kind)));
}

void State::remove_timer(DeadlineKind kind, const Owner& owner, Stamp when) {
  timers_.remove(when, TableKey(owner.domain, owner.name).timer_key(static_cast<char>(kind)));
}

bool State::has_timer(DeadlineKind kind, const Owner& owner, Stamp when) const {
  return timers_.contains(when,
                          TableKey(owner.domain, owner.name).timer_key(static_cast<char>(kind)));
}

Owner* State::find_owner(const OwnerRef& owner) {
  const auto found = owners_.find(NameView(owner.domain, owner.owner));
  return found == owners_.end() ? nullptr : &found->second;
}

const Owner* State::find_owner(const OwnerRef& owner) const {
  const auto found = owners_.find(NameView(owner.domain, owner.owner));
  return found == owners_.end() ? nullptr : &found->second;
}

// Creates a lock owner with the given lease. The caller must save() the owner.
Owner& State::open_owner(const OwnerRef& owner_ref, Duration lease, Stamp now) {
  const auto [position, is_new] =
      owners_.emplace(NameKey(owner_ref.domain, owner_ref.owner),
                      Owner{.domain = owner_ref.domain, .lease = lease});
  ASSERT(is_new);
  Owner& owner = position->second;
  owner.name = position->first.second;
  owner.incarnation = OwnerIncarnation(++counters_.last_id);
  owner.lease_end = lease_end_with_slack(owner, now);
  add_timer(DeadlineKind::kLease, owner, owner.lease_end);
  return owner;
}

void State::close_owner(Owner& owner, Stamp now) {
  if (owner.wait.is_waiting()) {
    end_wait(owner, WaitState::kCancelled, now);
  }
  while (!owner.held_locks.empty()) {
    remove_hold(owner, *owner.held_locks.begin()->second, now);
  }
  remove_timer(DeadlineKind::kLease, owner, owner.lease_end);
  table_.erase(TableKey(owner.domain, owner.name).view());
  owners_.erase(owners_.find(NameView(owner.domain, owner.name)));
}

// Removes a transient owner (one that an acquire created) once it neither holds nor awaits a lock.
// If a forced release (Break) has ended the owner's wait, the owner is kept, so that its client can
// still read the outcome.
void State::close_if_idle(Owner& owner, Stamp now) {
  if (owner.is_transient && owner.held_locks.empty() && !owner.wait.is_waiting() &&
      owner.wait.state != WaitState::kForceReleased) {
    close_owner(owner, now);
  }
}

// Raises the lease duration of an owner that was created implicitly by Acquire. An owner that was
// created explicitly by OpenOwner keeps its lease.
void State::raise_transient_lease(Owner& owner, Duration lease) {
  if (owner.is_transient) {
    owner.lease = std::max(owner.lease, lease);
  }
}

// Restarts the lease if less than its full length plus the safety margin remains. The caller must
// save() the owner.
void State::renew(Owner& owner, Stamp now) {
  if (owner.lease_end < now + min_padded_lease(owner)) {
    restart_lease(owner, now);
  }
}

// Restarts the lease at `now`, even if that shortens it. Shortening is needed when an owner is
// reopened with a shorter lease, and after a wait for which the lease was extended. Otherwise a
// dead client would block others until the old expiry time.
void State::restart_lease(Owner& owner, Stamp now) {
  set_lease_end(owner, lease_end_with_slack(owner, now));
}

// Extends the lease beyond the deadline of a wait. An owner that was created implicitly by Acquire
// sends no heartbeats while it waits, and would otherwise expire.
void State::extend_lease_past(Owner& owner, Stamp deadline) {
  if (owner.lease_end < deadline + min_padded_lease(owner)) {
    set_lease_end(owner, deadline + min_padded_lease(owner));
  }
}

void State::set_lease_end(Owner& owner, Stamp end) {
  remove_timer(DeadlineKind::kLease, owner, owner.lease_end);
  owner.lease_end = end;
  add_timer(DeadlineKind::kLease, owner, owner.lease_end);
}

void State::save(const Owner& owner) {
  record_buffer_.clear();
  encode_owner(owner, record_buffer_);
  table_.put(TableKey(owner.domain, owner.name).view(), record_buffer_);
}

std::string State::due_command(Stamp now) const {
  std::string bytes;
  write_verb<Command>(Command(ExpireDue{.through = now, .limit = limits::kExpireItemsMax}), bytes);
  return bytes;
}

// Decides whether the leader should propose ExpireDue, the command that expires leases and waits.
//
// Heartbeats are not logged, so the stored lease of a live owner may look expired. The command
// lists such owners in `heartbeats`, which extends their leases. If nothing has really expired, the
// command is proposed only once kLiveOwnersPerCommandMax such owners have accumulated, to save log
// entries.
//
// The command covers all timers up to the time `through`. If the scan of the timers stops early,
// `through` is the time of the last timer examined. A later time would expire live owners that the
// scan has not added to the command's list.
ExpiryDecision State::expiry_decision(Stamp now, const HeartbeatView& heartbeats) const {
  constexpr size_t kLiveOwnersPerCommandMax = 64;
  ExpireDue command{.through = now, .limit = limits::kExpireItemsMax};
  Duration next_check_delay = Duration::seconds(3'600);
  bool is_due = false;
  bool is_batch_full = false;
  size_t scanned = 0;
  Stamp previous_deadline;
  const Stamp next = timers_.for_each_due(now, [&](Stamp end, std::string_view timer_key) {
    // The expiry command will handle all timers up to and including the time `through`, so the scan
    // must not stop between two timers with the same time.
    if (is_batch_full && end != previous_deadline) {
      command.through = previous_deadline;
      return false;
    }
    previous_deadline = end;
    const Owner& owner = owner_of_timer(timer_key);
    if (static_cast<DeadlineKind>(timer_key.front()) == DeadlineKind::kWait) {
      is_due = true;
    } else {
      const Duration heartbeat_age = heartbeats.silence_of(ServiceId::kLock, timer_key.substr(1));
      const Duration lease_remaining = lease_with_slack(owner) - heartbeat_age;
      if (lease_remaining > Duration()) {
        command.live_owners.push_back({{owner.domain, owner.name}, heartbeat_age});
        next_check_delay = std::min(next_check_delay, lease_remaining);
      } else {
        is_due = true;
      }
    }
    is_batch_full = ++scanned >= limits::kExpireItemsMax ||
                    command.live_owners.size() >= kLiveOwnersPerCommandMax;
    return true;
  });
  if (is_due || command.live_owners.size() >= kLiveOwnersPerCommandMax) {
    std::string bytes;
    write_verb<Command>(Command(command), bytes);
    return {std::move(bytes), {}};
  }
  return {{}, next == Stamp::never() ? next_check_delay : std::min(next_check_delay, next - now)};
}

const Owner& State::owner_of_timer(std::string_view timer_key) const {
  ParsedTableKey parsed_key;
  const bool is_owner = parse_key(timer_key.substr(1), parsed_key) && !parsed_key.is_hold;
  ASSERT(is_owner);
  const Owner* const owner = find_owner({parsed_key.domain, parsed_key.owner});
  ASSERT(owner != nullptr);
  return *owner;
}

void State::append_renewed_leases(const Query& query, std::vector<std::string>& out) const {
  if (const Heartbeat* const heartbeat = std::get_if<Heartbeat>(&query)) {
    for (const OwnerRef& owner : heartbeat->owners) {
      if (find_owner(owner) != nullptr) {
        out.push_back(heartbeat_key_of(owner));
      }
    }
  }
}

bool State::has_lease(std::string_view subject) const {
  ParsedTableKey parsed_key;
  return parse_key(subject, parsed_key) && !parsed_key.is_hold &&
         find_owner({parsed_key.domain, parsed_key.owner}) != nullptr;
}

void State::expire_earliest_timer(Stamp now, const LiveOwners& live_owners, ExpireResult& expired) {
  const std::string_view timer_key = timers_.first_item();
  const Owner& timer_owner = owner_of_timer(timer_key);
  Owner& owner = *find_owner({timer_owner.domain, timer_owner.name});
  if (static_cast<DeadlineKind>(timer_key.front()) == DeadlineKind::kWait) {
    end_wait(owner, WaitState::kTimedOut, now);
    ++expired.waits;
    return;
  }
  const auto live_owner = live_owners.find(NameView(owner.domain, owner.name));
  if (live_owner != live_owners.end() && now < now - live_owner->second + lease_with_slack(owner)) {
    set_lease_end(owner, now - live_owner->second + lease_with_slack(owner));
    save(owner);
    return;
  }
  ++expired.owners;
  ++counters_.leases_lost;
  close_owner(owner, now);
}

namespace {

WaitStatus status_of(const Owner& owner, uint64_t ahead) {
  return {.state = owner.wait.state,
          .ticket = owner.wait.ticket,
          .token = owner.wait.token,
          .waiters_ahead = ahead,
          .deadline = owner.wait.deadline,
          .lease_end = owner.lease_end,
          .cycle = owner.wait.cycle};
}

// A listing shows the largest fencing token of each lock. A shared lock may have very many holders,
// so only this many are examined.
constexpr size_t kTokensScannedMax = 64;

LockSummary summary_of(const Lock& lock) {
  Token token;
  size_t scanned = 0;
  for (auto at = lock.holds.begin(); at != lock.holds.end() && scanned < kTokensScannedMax; ++at) {
    token = std::max(token, at->second.token);
    ++scanned;
  }
  const Mode mode =
      lock.holds.empty() ? lock.queue.begin()->second.mode : lock.holds.begin()->second.mode;
  return {.name = lock.name,
          .mode = mode,
          .limit = lock.limit,
          .used_permits = lock.used_permits,
          .holders = lock.holds.size(),
          .waiters = lock.queue.size(),
          .owner = lock.holds.empty() ? std::string_view() : lock.holds.begin()->second.owner->name,
          .token = token};
}

}  // namespace

// Returns the number of waiters ahead of the owner. Counting them takes linear time, so the count
// is capped at limits::kLockListedClientsMax. A new waiter is the last one, and needs no counting.
uint64_t State::count_waiters_ahead(const Owner& owner) {
  uint64_t ahead = 0;
  for (const WaitItem& item : owner.wait.items) {
    const auto& queue = item.lock->queue;
    const uint64_t max = std::min(queue.size() - 1, limits::kLockListedClientsMax);
    uint64_t ahead_in_queue = queue.rbegin()->first == owner.wait.key() ? max : 0;
    for (auto at = queue.begin();
         max > ahead && ahead_in_queue < max && at->first < owner.wait.key(); ++at) {
      ++ahead_in_queue;
    }
    ahead = std::max(ahead, ahead_in_queue);
  }
  return ahead;
}

Answer State::query(const Query& query, Stamp now) const {
  if (const Heartbeat* const heartbeat = std::get_if<Heartbeat>(&query)) {
    return answer(*heartbeat, now);
  }
  return std::visit([&](const auto& fields) { return answer(fields); }, query);
}

bool State::get_wait_status(const OwnerRef& owner_ref, WaitStatus& status) const {
  const Owner* const owner = find_owner(owner_ref);
  if (owner == nullptr) {
    return false;
  }
  status = status_of(*owner, 0);
  return true;
}

Answer State::answer(const GetWait& query) const {
  const Owner* const owner = find_owner(query.owner);
  if (owner == nullptr) {
    return Status(Code::kLeaseLost, "there is no such owner, or its lease has expired");
  }
  return status_of(*owner, count_waiters_ahead(*owner));
}

Answer State::answer(const Info& query) const {
  const Lock* const lock = find_lock(query.domain, query.name);
  if (lock == nullptr) {
    return Status(Code::kNotFound, "nobody holds this lock or waits for it");
  }
  LockDetails details{.limit = lock->limit,
                      .used_permits = lock->used_permits,
                      .holder_count = lock->holds.size(),
                      .waiter_count = lock->queue.size()};
  const HoldTimes::Percentiles percentiles = hold_times_.percentiles(query.domain, query.name);
  details.hold_time_p50 = percentiles.p50;
  details.hold_time_p99 = percentiles.p99;
  for (const auto& [number, hold] : lock->holds) {
    if (details.holders.size() == limits::kLockListedClientsMax) {
      break;
    }
    details.holders.push_back({hold.owner->name, hold.mode, hold.count, hold.token, hold.since});
  }
  for (const auto& [key, queued] : lock->queue) {
    if (details.waiters.size() == limits::kLockListedClientsMax) {
      break;
    }
    const Wait& wait = queued.owner->wait;
    details.waiters.push_back({queued.owner->name, queued.mode, queued.permits, wait.is_upgrade,
                               wait.ticket, wait.since, wait.deadline});
  }
  return details;
}

Answer State::answer(const List& query) const {
  const uint64_t max = effective_limit(query.limit, limits::kLockListedClientsMax);
  LockPage page;
  auto at = locks_.lower_bound(NameView(query.domain, std::max(query.prefix, query.after)));
  for (; at != locks_.end() && at->first.first == query.domain; ++at) {
    const Lock& lock = at->second;
    if (!lock.name.starts_with(query.prefix)) {
      break;
    }
    if (lock.name == query.after) {
      continue;
    }
    if (page.locks.size() == max) {
      page.more = true;
      break;
    }
    page.locks.push_back(summary_of(lock));
  }
  return page;
}

Answer State::answer(const GetOwner& query) const {
  const Owner* const owner = find_owner(query.owner);
  if (owner == nullptr) {
    return Status(Code::kNotFound, "there is no such owner");
  }
  OwnerDetails details{.incarnation = owner->incarnation,
                       .lease = owner->lease,
                       .is_transient = owner->is_transient,
                       .held_count = owner->held_locks.size(),
                       .wait = status_of(*owner, count_waiters_ahead(*owner))};
  for (auto at = owner->held_locks.upper_bound(query.after);
       at != owner->held_locks.end() && details.held_locks.size() < limits::kLockListedClientsMax;
       ++at) {
    const Hold& hold = at->second->holds.at(owner->incarnation);
    details.held_locks.push_back({at->first, hold.mode, hold.count, hold.token});
  }
  for (const WaitItem& item : owner->wait.items) {
    details.waits_for.push_back(item.lock->name);
  }
  details.force_released_count = owner->force_released_count;
  return details;
}

Answer State::answer(const Stats&) const {
  return LockStats{.locks = locks_.size(),
                   .holds = hold_count_,
                   .waits = waiting_.size(),
                   .owners = owners_.size(),
                   .grants = counters_.grants,
                   .queued = counters_.queued,
                   .timed_out = counters_.timed_out,
                   .leases_lost = counters_.leases_lost,
                   .force_released = counters_.force_released,
                   .deadlocks_detected = counters_.deadlocks,
                   .deadlocks_resolved = counters_.deadlocks};
}

// Responds to a client's heartbeat with the lease of each owner. The replicated state does not
// change: the leader records heartbeats only in its own memory (see append_renewed_leases()).
Answer State::answer(const Heartbeat& query, Stamp now) const {
  HeartbeatResult result;
  for (const OwnerRef& owner_ref : query.owners) {
    HeartbeatResult::LeaseStatus& lease_status = result.leases.emplace_back();
    if (const Owner* const owner = find_owner(owner_ref)) {
      lease_status.incarnation = owner->incarnation;
      lease_status.lease_end = std::max(owner->lease_end, now + owner->lease);
      lease_status.force_released_count = owner->force_released_count;
    }
  }
  return result;
}

// ---- for the deadlock detector

WaitEdges State::edges_of(const Owner& owner) {
  WaitEdges edges{
      .owner = {owner.domain, owner.name}, .ticket = owner.wait.ticket, .since = owner.wait.since};
  for (const WaitItem& item : owner.wait.items) {
    edges.items.push_back(WaitGraph::edges_of(owner, item));
  }
  return edges;
}

void State::tickets_after(Ticket ticket, std::vector<Ticket>& tickets) const {
  for (auto at = waiting_.upper_bound(ticket); at != waiting_.end(); ++at) {
    tickets.push_back(at->first);
  }
}

bool State::edges_of(Ticket ticket, WaitEdges& edges) const {
  const auto found = waiting_.find(ticket);
  if (found == waiting_.end()) {
    return false;
  }
  const Owner& owner = *found->second;
  const bool fits = WaitGraph::count_semaphore_holders(owner) < limits::kLockGraphEdgesMax;
  edges = fits ? edges_of(owner) : WaitEdges{{owner.domain, owner.name}, ticket, owner.wait.since};
  return true;
}

// Returns wait-for edges for the deadlock detector. The number of edges in the response is limited.
// A wait whose edges do not fit is skipped, but later waits with fewer edges may still be included.
Answer State::answer(const GetWaitEdges& query) const {
  WaitGraphPage graph;
  size_t edges = 0;
  for (const std::string_view name : query.owners) {
    for (auto at = waiting_by_name_.lower_bound({name, DomainId()});
         at != waiting_by_name_.end() && at->first.first == name; ++at) {
      // Thousands of waits may list the same holders, so check their number before building a list.
      const bool may_fit =
          edges + WaitGraph::count_semaphore_holders(*at->second) < limits::kLockGraphEdgesMax;
      WaitEdges wait = may_fit ? edges_of(*at->second) : WaitEdges();
      if (!may_fit || edges + wait.size() > limits::kLockGraphEdgesMax) {
        graph.is_truncated = true;
        continue;
      }
      edges += wait.size();
      graph.waits.push_back(std::move(wait));
    }
  }
  return graph;
}

// Snapshot, digest and invariants of the lock machine. A snapshot (image) has this format:
//
//   image = version u8 (1), eight numbers u64 (State::ReplicatedCounters), image of the table
//           (table.h)
namespace {

constexpr uint8_t kImageVersion = 1;
constexpr size_t kImageHeaderBytes = sizeof(uint8_t) + 8 * sizeof(uint64_t);

// All holders and waiters of a lock must agree on whether it is a semaphore, and on its limit.
bool matches_lock_kind(const Lock& lock, Mode mode, uint64_t limit) {
  return lock.limit == limit && (limit != 0) == (mode == Mode::kPermits);
}

}  // namespace

std::unique_ptr<SnapshotSource> State::freeze() {
  std::string header;
  Writer writer(header);
  writer.u8(kImageVersion);
  for (const uint64_t number : counters_.to_array()) {
    writer.u64(number);
  }
  return table_.freeze(std::move(header));
}

void State::restore_begin() {
  table_.restore_begin(kImageHeaderBytes);
  timers_.clear();
  owners_.clear();
  locks_.clear();
  hold_count_ = 0;
  queued_count_ = 0;
  waiting_.clear();
  waiting_by_name_.clear();
  ++wake_count_;
  counters_ = {};
}

bool State::on_header(std::string_view header) {
  Reader reader(header);
  const uint8_t version = reader.u8();
  counters_ = {.last_id = reader.u64(), .last_token = Token(reader.u64())};
  for (uint64_t* const number :
       {&counters_.grants, &counters_.queued, &counters_.timed_out, &counters_.leases_lost,
        &counters_.force_released, &counters_.deadlocks}) {
    *number = reader.u64();
  }
  if (MUTANT(lock_tokens_begin_anew)) {
    counters_.last_token = Token();
  }
  return version == kImageVersion;
}

bool State::on_restored(std::string_view key, std::string_view record) {
  ParsedTableKey parsed_key;
  if (!parse_key(key, parsed_key)) {
    return false;
  }
  return parsed_key.is_hold ? restore_hold(key, record) : restore_owner(key, record);
}

bool State::restore_owner(std::string_view key, std::string_view bytes) {
  ParsedTableKey parsed_key;
  OwnerRecord record;
  if (!parse_key(key, parsed_key) || !parse_owner(bytes, record)) {
    return false;
  }
  const auto [position, is_new] = owners_.emplace(NameKey(parsed_key.domain, parsed_key.owner),
                                                  Owner{.domain = parsed_key.domain});
  Owner& owner = position->second;
  owner.name = position->first.second;
  owner.incarnation = record.incarnation;
  owner.lease = record.lease;
  owner.lease_end = record.lease_end;
  owner.is_transient = record.is_transient;
  owner.force_released_count = record.force_released_count;
  owner.wait = std::move(record.wait);
  add_timer(DeadlineKind::kLease, owner, owner.lease_end);
  return !owner.wait.is_waiting() || restore_wait(owner, record.items);
}

bool State::restore_wait(Owner& owner, const std::vector<WaitItemRecord>& items) {
  for (const WaitItemRecord& item : items) {
    Lock* lock = find_lock(owner.domain, item.name);
    if (lock == nullptr) {
      lock = &make_lock(owner.domain, item.name, item.limit);
    }
    owner.wait.items.push_back({lock, item.mode, item.permits});
    if (!matches_lock_kind(*lock, item.mode, item.limit) ||
        !enqueue(owner, owner.wait.items.back())) {
      return false;
    }
  }
  register_wait(owner);
  add_timer(DeadlineKind::kWait, owner, owner.wait.deadline);
  return true;
}

bool State::restore_hold(std::string_view key, std::string_view bytes) {
  ParsedTableKey parsed_key;
  HoldRecord record;
  if (!parse_key(key, parsed_key) || !parse_hold(bytes, record)) {
    return false;
  }
  Owner* const owner = find_owner({parsed_key.domain, parsed_key.owner});
  Lock* lock = find_lock(parsed_key.domain, parsed_key.name);
  if (lock == nullptr) {
    lock = &make_lock(parsed_key.domain, parsed_key.name, record.limit);
  }
  if (owner == nullptr || !matches_lock_kind(*lock, record.mode, record.limit)) {
    return false;
  }
  const auto [position, is_new] = lock->holds.try_emplace(
      owner->incarnation, Hold{owner, record.mode, record.count, record.token, record.since});
  lock->used_permits += record.mode == Mode::kPermits ? record.count : 0;
  owner->held_locks.emplace(lock->name, lock);
  ++hold_count_;
  return is_new;
}

// The digest covers the table and the counters. It is 0 for a machine that was never used.
uint64_t State::digest() const {
  uint64_t digest = table_.digest();
  uint64_t salt = 0;
  for (const uint64_t number : counters_.to_array()) {
    ++salt;
    digest += number == 0 ? 0 : mix64(mix64(number) + salt);
  }
  return digest;
}

void State::check_invariants() const {
  table_.check_invariants();
  timers_.check_invariants();
  ASSERT(touched_locks_.empty());
  size_t holds = 0;
  size_t waits = 0;
  size_t queued = 0;
  for (const auto& [key, owner] : owners_) {
    check_owner(owner);
    queued += owner.wait.items.size();
    holds += owner.held_locks.size();
    waits += owner.wait.is_waiting() ? 1 : 0;
  }
  ASSERT(holds == hold_count_ && waits == waiting_.size() && waits == waiting_by_name_.size());
  ASSERT(queued == queued_count_);
  ASSERT(table_.size() == owners_.size() + hold_count_);
  ASSERT(timers_.size() == owners_.size() + waiting_.size());
  size_t holders = 0;
  for (const auto& [key, lock] : locks_) {
    check_lock(lock);
    holders += lock.holds.size();
  }
  ASSERT(holders == hold_count_);
}

void State::check_owner(const Owner& owner) const {
  std::string record;
  encode_owner(owner, record);
  ASSERT(table_.find(TableKey(owner.domain, owner.name).view()) == record);
  ASSERT(has_timer(DeadlineKind::kLease, owner, owner.lease_end));
  ASSERT(owner.incarnation.value() <= counters_.last_id);
  for (const auto& [name, lock] : owner.held_locks) {
    const Hold* const hold = find_hold(&owner, lock);
    ASSERT(hold != nullptr && hold->token <= counters_.last_token);
    record.clear();
    encode_hold(*lock, *hold, record);
    ASSERT(table_.find(TableKey(owner.domain, owner.name, name).view()) == record);
  }
  ASSERT(owner.wait.is_waiting() != owner.wait.items.empty());
  if (!owner.wait.is_waiting()) {
    return;
  }
  ASSERT(has_timer(DeadlineKind::kWait, owner, owner.wait.deadline));
  ASSERT(waiting_.at(owner.wait.ticket) == &owner);
  ASSERT(owner.wait.ticket.value() <= counters_.last_id);
  bool all_grantable = true;
  for (const WaitItem& item : owner.wait.items) {
    ASSERT(item.lock->queue.at(owner.wait.key()).owner == &owner);
    all_grantable = all_grantable && can_grant_item(owner, item);
  }
  ASSERT(!all_grantable, "an owner still waits although all its locks could be granted");
  ASSERT(wait_graph_.find_deadlock(owner).empty(), "the wait-for graph has an unresolved deadlock");
}

void State::check_lock(const Lock& lock) const {
  ASSERT(!lock.is_touched && !(lock.holds.empty() && lock.queue.empty()));
  uint64_t used = 0;
  for (const auto& [number, hold] : lock.holds) {
    ASSERT(hold.owner->incarnation == number && hold.owner->held_locks.contains(lock.name));
    ASSERT((hold.mode == Mode::kPermits) == (lock.limit != 0));
    ASSERT(hold.mode != Mode::kExclusive || lock.holds.size() == 1);
    used += lock.limit != 0 ? hold.count : 0;
  }
  ASSERT(used == lock.used_permits && used <= lock.limit);
  size_t exclusive_count = 0;
  for (const auto& [key, queued] : lock.queue) {
    ASSERT(queued.owner->wait.is_waiting() && queued.owner->wait.key() == key);
    exclusive_count += lock.exclusive_waiters.contains(key) ? 1 : 0;
    ASSERT(lock.exclusive_waiters.contains(key) == (queued.mode == Mode::kExclusive));
  }
  ASSERT(exclusive_count == lock.exclusive_waiters.size());
}

// Returns an estimate; kNodeBytes is the assumed overhead of one std::map node.
size_t State::memory_bytes() const {
  constexpr size_t kNodeBytes = 64;
  return table_.memory_bytes() + timers_.memory_bytes() +
         owners_.size() * (sizeof(Owner) + kNodeBytes) +
         locks_.size() * (sizeof(Lock) + kNodeBytes) +
         hold_count_ * (sizeof(Hold) + 2 * kNodeBytes) + waiting_.size() * 3 * kNodeBytes +
         queued_count_ * (sizeof(QueuedRequest) + kNodeBytes);
}

}  // namespace quorate::service::lock
