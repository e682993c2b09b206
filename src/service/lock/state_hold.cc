// SPDX-License-Identifier: Apache-2.0
// Locks, holds, queues, and who is served when.
#include <algorithm>
#include <utility>

#include "base/assert.h"
#include "base/mutant.h"
#include "service/lock/record.h"
#include "service/lock/state.h"

namespace quorate::service::lock {

Lock* State::find_lock(DomainId domain, std::string_view name) {
  const auto found = locks_.find(NameView(domain, name));
  return found == locks_.end() ? nullptr : &found->second;
}

const Lock* State::find_lock(DomainId domain, std::string_view name) const {
  const auto found = locks_.find(NameView(domain, name));
  return found == locks_.end() ? nullptr : &found->second;
}

// REQUIRES: it is not there. It must get a holder or a waiter before the command ends.
Lock& State::make_lock(DomainId domain, std::string_view name, uint64_t limit) {
  const auto [place, is_new] =
      locks_.emplace(NameKey(domain, name), Lock{.domain = domain, .limit = limit});
  ASSERT(is_new);
  place->second.name = place->first.second;
  return place->second;
}

void State::drop_if_unused(const Lock& lock) {
  if (lock.holds.empty() && lock.queue.empty()) {
    ASSERT(!lock.is_touched && lock.used == 0);
    locks_.erase(locks_.find(NameView(lock.domain, lock.name)));
  }
}

const Hold* State::find_hold(const Owner* owner, const Lock* lock) {
  if (owner == nullptr || lock == nullptr) {
    return nullptr;
  }
  const auto found = lock->holds.find(owner->number);
  return found == lock->holds.end() ? nullptr : &found->second;
}

// Removing such a lock would change the owner's wait without an update of the graph.
bool State::is_waited_with(const Owner& owner, const Lock& lock) {
  return owner.wait.is_waiting() &&
         std::any_of(owner.wait.items.begin(), owner.wait.items.end(),
                     [&](const WaitItem& item) { return item.lock == &lock; });
}

// Returns the token with which the owner has the lock: that of a new hold is `token`, and it stays
// the same when permits are added. REQUIRES: is_served(), or the lock is free for a new owner.
Token State::hold(Owner& owner, const WaitItem& item, Token token, Stamp at) {
  Lock& lock = *item.lock;
  const auto [place, is_new] = lock.holds.try_emplace(owner.number);
  Hold& hold = place->second;
  const uint64_t count = item.mode == Mode::kPermits ? item.permits : 1;
  if (is_new) {
    hold = {&owner, item.mode, count, token, at};
    owner.held.emplace(lock.name, &lock);
    ++holds_;
  } else {
    hold.count += count;
  }
  lock.used += item.mode == Mode::kPermits ? count : 0;
  save(lock, hold);
  return hold.token;
}

// Changes a shared hold to an exclusive one. REQUIRES: it is the only holder.
void State::raise(Owner& owner, Lock& lock, Stamp at) {
  ASSERT(lock.holds.size() == 1);
  Hold& hold = lock.holds.at(owner.number);
  hold.mode = Mode::kExclusive;
  hold.token = ++numbers_.last_token;
  hold.since = at;
  ++numbers_.grants;
  save(lock, hold);
}

void State::take_hold(Owner& owner, Lock& lock, Stamp at) {
  const auto found = lock.holds.find(owner.number);
  ASSERT(found != lock.holds.end());
  lock.used -= lock.limit != 0 ? found->second.count : 0;
  hold_times_.add(lock.domain, lock.name, at - found->second.since);
  lock.holds.erase(found);
  owner.held.erase(lock.name);
  --holds_;
  const bool was_there = table_.erase(TableKey(owner.domain, owner.name, lock.name).view());
  ASSERT(was_there);
  touch(lock);
}

void State::save(const Lock& lock, const Hold& hold) {
  record_.clear();
  encode_hold(lock, hold, record_);
  table_.put(TableKey(lock.domain, hold.owner->name, lock.name).view(), record_);
}

// False if it stands there already.
bool State::enqueue(Owner& owner, const WaitItem& item) {
  const QueueKey key = owner.wait.key();
  if (item.mode == Mode::kExclusive) {
    item.lock->exclusives.insert(key);
  }
  return item.lock->queue.emplace(key, Queued{&owner, item.mode, item.permits}).second;
}

void State::dequeue(Owner& owner) {
  const QueueKey key = owner.wait.key();
  for (const WaitItem& item : owner.wait.items) {
    const size_t removed = item.lock->queue.erase(key);
    ASSERT(removed == 1);
    item.lock->exclusives.erase(key);
  }
}

void State::note_waiting(Owner& owner) {
  waiting_.emplace(owner.wait.ticket, &owner);
  waiting_names_.emplace(owner.name, &owner);
}

void State::note_ended(const Owner& owner) {
  constexpr size_t kEndedKept = 1'024;
  waiting_.erase(owner.wait.ticket);
  const auto [begin, end] = waiting_names_.equal_range(owner.name);
  waiting_names_.erase(
      std::find_if(begin, end, [&](const auto& entry) { return entry.second == &owner; }));
  ++wake_count_;
  ended_.push_back(owner.wait.ticket);
  if (ended_.size() > kEndedKept) {
    ended_.pop_front();
  }
}

// If the lease covered the wait, it begins again now. Otherwise the owner would keep its locks for
// as long as it would have waited.
void State::end_wait(Owner& owner, WaitState state, Stamp at) {
  ASSERT(owner.wait.is_waiting());
  dequeue(owner);
  note_ended(owner);
  remove_due(DueKind::kWait, owner, owner.wait.deadline);
  for (const WaitItem& item : owner.wait.items) {
    touch(*item.lock);
  }
  owner.wait.state = state;
  owner.wait.items.clear();
  if (owner.is_transient) {
    begin_lease(owner, at);
  }
  numbers_.timed_out += state == WaitState::kTimedOut ? 1 : 0;
  save(owner);
}

// Earlier waiters count as long as they are in the queue, whatever they wait for.
bool State::is_served(const Owner& owner, const WaitItem& item) {
  const Lock& lock = *item.lock;
  if (owner.wait.is_upgrade) {
    return lock.holds.size() == 1;
  }
  if (is_entered(owner, lock, false)) {
    return true;
  }
  const QueueKey key = owner.wait.key();
  switch (item.mode) {
    case Mode::kShared:
      return (lock.exclusives.empty() || key < *lock.exclusives.begin()) &&
             (lock.holds.empty() || lock.holds.begin()->second.mode == Mode::kShared);
    case Mode::kExclusive: return lock.queue.begin()->first == key && lock.holds.empty();
    case Mode::kPermits:
      return lock.queue.begin()->first == key && lock.used + item.permits <= lock.limit;
  }
  return false;
}

void State::grant_wait(Owner& owner, Stamp at) {
  const std::vector<WaitItem> items = owner.wait.items;
  const bool is_upgrade = owner.wait.is_upgrade;
  end_wait(owner, WaitState::kGranted, at);
  if (is_upgrade) {
    raise(owner, *items.front().lock, at);
    owner.wait.token = numbers_.last_token;
  } else {
    const Token fresh = MUTANT(lock_tokens_stay) ? numbers_.last_token : numbers_.last_token.next();
    for (const WaitItem& item : items) {
      owner.wait.token = std::max(owner.wait.token, hold(owner, item, fresh, at));
    }
    numbers_.last_token = std::max(numbers_.last_token, owner.wait.token);
    ++numbers_.grants;
  }
  save(owner);
}

void State::touch(Lock& lock) {
  if (!lock.is_touched) {
    lock.is_touched = true;
    touched_.push_back(&lock);
  }
}

// Repeats until nothing changes, because a grant also removes its owner from other queues.
void State::grant_waiters(Stamp at) {
  for (size_t next = 0; next < touched_.size(); ++next) {
    Lock& lock = *touched_[next];
    lock.is_touched = false;
    grant_waiters(lock, at);
    if (!lock.is_touched) {
      drop_if_unused(lock);
    }
  }
  touched_.clear();
}

void State::grant_waiters(Lock& lock, Stamp at) {
  auto place = lock.queue.begin();
  while (place != lock.queue.end()) {
    Owner& owner = *place->second.owner;
    const bool is_shared = place->second.mode == Mode::kShared;
    ++place;
    if (owner.wait.deadline <= at) {
      end_wait(owner, WaitState::kTimedOut, at);
      continue;
    }
    const bool is_granted =
        std::all_of(owner.wait.items.begin(), owner.wait.items.end(),
                    [&](const WaitItem& item) { return is_served(owner, item); });
    if (is_granted) {
      grant_wait(owner, at);
    } else if (!is_shared) {
      return;
    }
  }
}

// ---- how long locks were held ------------------------------------------------------------------

namespace {

NameView kind_of(DomainId domain, std::string_view name) {
  const size_t end = name.find_last_of("/:");
  return {domain, name.substr(0, end == std::string_view::npos ? end : end + 1)};
}

}  // namespace

void HoldTimes::add(DomainId domain, std::string_view name, Duration held) {
  const NameView key = kind_of(domain, name);
  auto found = kinds_.find(key);
  if (found == kinds_.end()) {
    if (kinds_.size() == kKindsMax) {
      kinds_.erase(
          std::min_element(kinds_.begin(), kinds_.end(), [](const auto& left, const auto& right) {
            return left.second.last < right.second.last;
          }));
    }
    found = kinds_.emplace(NameKey(key), Kind()).first;
  }
  Kind& kind = found->second;
  // A hold that was shorter than a millisecond counts as one, because zero means unknown.
  const auto millis = static_cast<uint32_t>(std::clamp<int64_t>(held.millis(), 1, UINT32_MAX));
  if (kind.millis.size() < kHoldsMax) {
    kind.millis.push_back(millis);
  } else {
    kind.millis[kind.count % kHoldsMax] = millis;
  }
  ++kind.count;
  kind.last = ++added_;
}

HoldTimes::Typical HoldTimes::typical(DomainId domain, std::string_view name) const {
  const auto found = kinds_.find(kind_of(domain, name));
  if (found == kinds_.end()) {
    return {};
  }
  std::vector<uint32_t> sorted = found->second.millis;
  std::sort(sorted.begin(), sorted.end());
  const auto at = [&sorted](size_t percent) {
    return Duration::millis(sorted[(sorted.size() * percent + 99) / 100 - 1]);
  };
  return {at(50), at(99)};
}

}  // namespace quorate::service::lock
