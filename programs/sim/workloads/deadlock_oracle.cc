// SPDX-License-Identifier: Apache-2.0
#include "programs/sim/workloads/deadlock_oracle.h"

#include <algorithm>

#include "base/assert.h"

namespace quorate::sim {

namespace lock = service::lock;

void DeadlockOracle::add(const LockKey& key, const lock::LockDetails& details) {
  ASSERT(details.holders.size() == details.holder_count &&
         details.waiters.size() == details.waiter_count);
  const auto [at, is_new] = locks_.try_emplace(key);
  if (!is_new) {
    return;
  }
  Lock& lock = at->second;
  lock.limit = details.limit;
  for (const lock::Holder& holder : details.holders) {
    lock.holders.push_back({std::string(holder.owner), holder.mode, holder.count, false});
  }
  for (const lock::Waiter& waiter : details.waiters) {
    lock.queue.push_back(
        {std::string(waiter.owner), waiter.mode, waiter.permits, waiter.is_upgrade});
    waits_[{std::string(waiter.owner), key.first}].push_back(key);
  }
}

void DeadlockOracle::merge(const DeadlockOracle& other) {
  locks_.insert(other.locks_.begin(), other.locks_.end());
  waits_.insert(other.waits_.begin(), other.waits_.end());
}

// A request to upgrade a held lock is queued ahead of other waiters, but behind earlier upgrades.
void DeadlockOracle::add_hypothetical_wait(const lock::Acquire& request, bool is_upgrade) {
  const OwnerKey owner_key(request.owner.owner, request.owner.domain.value());
  for (const lock::Acquire::Item& item : request.items) {
    const LockKey key(owner_key.second, item.name);
    Lock& lock = locks_[key];
    lock.limit = item.limit;
    const auto at = !is_upgrade ? lock.queue.end()
                                : std::ranges::find_if(lock.queue, [](const LockRequest& queued) {
                                    return !queued.is_upgrade;
                                  });
    lock.queue.insert(at, {owner_key.first, item.mode, item.permits, is_upgrade});
    waits_[owner_key].push_back(key);
  }
}

std::set<DeadlockOracle::OwnerKey> DeadlockOracle::waiters() const {
  std::set<OwnerKey> result;
  for (const auto& [owner_key, keys] : waits_) {
    result.insert(owner_key);
  }
  return result;
}

std::set<DeadlockOracle::OwnerKey> DeadlockOracle::unblocked_waiters() const {
  std::set<OwnerKey> unblocked;
  for (const auto& [owner_key, keys] : waits_) {
    if (blockers_of(owner_key).empty()) {
      unblocked.insert(owner_key);
    }
  }
  return unblocked;
}

std::set<std::string> DeadlockOracle::stuck_owners() const {
  DeadlockOracle remaining = *this;
  for (bool progressed = true; progressed;) {
    progressed = remaining.release_non_waiting();
    for (const auto& [owner_key, keys] : waits_) {
      if (remaining.waits_.contains(owner_key) && remaining.blockers_of(owner_key).empty()) {
        remaining.grant(owner_key);
        progressed = true;
      }
    }
  }
  std::set<std::string> stuck;
  for (const auto& [owner_key, keys] : remaining.waits_) {
    stuck.insert(owner_key.first);
  }
  return stuck;
}

std::set<std::string> DeadlockOracle::owners_in_cycles() const {
  const std::set<std::string> stuck = this->stuck_owners();
  std::map<std::string, std::set<std::string>> blockers;
  for (const auto& [owner_key, keys] : waits_) {
    if (stuck.contains(owner_key.first)) {
      blockers[owner_key.first].merge(blockers_of(owner_key));
    }
  }
  std::set<std::string> found;
  for (const std::string& owner : stuck) {
    std::set<std::string> reached;
    std::vector<std::string> to_visit{owner};
    while (!to_visit.empty()) {
      const std::string current = std::move(to_visit.back());
      to_visit.pop_back();
      for (const std::string& next : blockers[current]) {
        if (stuck.contains(next) && reached.insert(next).second) {
          to_visit.push_back(next);
        }
      }
    }
    if (reached.contains(owner)) {
      found.insert(owner);
    }
  }
  return found;
}

bool DeadlockOracle::conflicts(const LockRequest& a, const LockRequest& b) {
  return a.mode != lock::Mode::kShared || b.mode != lock::Mode::kShared;
}

// Returns the owners that block `owner`: conflicting waiters ahead of it in the queue, and
// conflicting holders. For a semaphore, `owner` can block itself, because it keeps its permits
// while it waits.
std::set<std::string> DeadlockOracle::blockers_of(const Lock& lock, const std::string& owner) {
  std::set<std::string> names;
  const auto own_request = std::ranges::find_if(
      lock.queue, [&owner](const LockRequest& queued) { return queued.owner == owner; });
  const bool is_holder = std::ranges::any_of(
      lock.holders, [&owner](const LockRequest& holder) { return holder.owner == owner; });
  if (is_holder && lock.limit == 0 && !own_request->is_upgrade) {
    return names;  // a re-entrant acquire never waits
  }
  for (auto at = lock.queue.begin(); at != own_request; ++at) {
    if (conflicts(*at, *own_request)) {
      names.insert(at->owner);
    }
  }
  uint64_t used_permits = own_request->permits;
  for (const LockRequest& holder : lock.holders) {
    used_permits += holder.permits;
  }
  for (const LockRequest& holder : lock.holders) {
    const bool is_blocking = lock.limit != 0
                                 ? used_permits > lock.limit
                                 : holder.owner != owner && conflicts(holder, *own_request);
    if (is_blocking) {
      names.insert(holder.owner);
    }
  }
  return names;
}

std::set<std::string> DeadlockOracle::blockers_of(const OwnerKey& owner_key) const {
  std::set<std::string> names;
  for (const LockKey& key : waits_.at(owner_key)) {
    names.merge(blockers_of(locks_.at(key), owner_key.first));
  }
  return names;
}

bool DeadlockOracle::is_waiting(const std::string& owner) const {
  const auto first = waits_.lower_bound({owner, 0});
  return first != waits_.end() && first->first.first == owner;
}

bool DeadlockOracle::release_non_waiting() {
  size_t released = 0;
  for (auto& [key, lock] : locks_) {
    released += std::erase_if(
        lock.holders, [this](const LockRequest& holder) { return !is_waiting(holder.owner); });
  }
  return released != 0;
}

void DeadlockOracle::grant(const OwnerKey& owner_key) {
  for (const LockKey& key : waits_.at(owner_key)) {
    Lock& lock = locks_.at(key);
    const auto own_request = std::ranges::find_if(
        lock.queue,
        [&owner_key](const LockRequest& queued) { return queued.owner == owner_key.first; });
    lock.holders.push_back(*own_request);
    lock.queue.erase(own_request);
  }
  waits_.erase(owner_key);
}

}  // namespace quorate::sim
