// SPDX-License-Identifier: Apache-2.0
#include "programs/sim/workloads/deadlock_oracle.h"

#include <algorithm>

#include "base/assert.h"

namespace quorate::sim {

namespace lock = service::lock;

void DeadlockOracle::add(const LockKey& key, const lock::LockDetails& shown) {
  ASSERT(shown.holders.size() == shown.holder_count && shown.waiters.size() == shown.waiter_count);
  const auto [at, is_new] = locks_.try_emplace(key);
  if (!is_new) {
    return;
  }
  Lock& lock = at->second;
  lock.limit = shown.limit;
  for (const lock::Holder& holder : shown.holders) {
    lock.holders.push_back({std::string(holder.owner), holder.mode, holder.count, false});
  }
  for (const lock::Waiter& waiter : shown.waiters) {
    lock.queue.push_back(
        {std::string(waiter.owner), waiter.mode, waiter.permits, waiter.is_upgrade});
    waits_[{std::string(waiter.owner), key.first}].push_back(key);
  }
}

void DeadlockOracle::join(const DeadlockOracle& other) {
  locks_.insert(other.locks_.begin(), other.locks_.end());
  waits_.insert(other.waits_.begin(), other.waits_.end());
}

// A request to upgrade a held lock is queued ahead of other waiters, but behind earlier upgrades.
void DeadlockOracle::ask(const lock::Acquire& asked, bool is_upgrade) {
  const OwnerKey who(asked.who.owner, asked.who.domain.value());
  for (const lock::Acquire::Item& item : asked.items) {
    const LockKey key(who.second, item.name);
    Lock& lock = locks_[key];
    lock.limit = item.limit;
    const auto at = !is_upgrade
                        ? lock.queue.end()
                        : std::find_if(lock.queue.begin(), lock.queue.end(),
                                       [](const LockRequest& one) { return !one.is_upgrade; });
    lock.queue.insert(at, {who.first, item.mode, item.permits, is_upgrade});
    waits_[who].push_back(key);
  }
}

std::set<DeadlockOracle::OwnerKey> DeadlockOracle::all() const {
  std::set<OwnerKey> all;
  for (const auto& [who, keys] : waits_) {
    all.insert(who);
  }
  return all;
}

std::set<DeadlockOracle::OwnerKey> DeadlockOracle::needless() const {
  std::set<OwnerKey> needless;
  for (const auto& [who, keys] : waits_) {
    if (in_the_way(who).empty()) {
      needless.insert(who);
    }
  }
  return needless;
}

std::set<std::string> DeadlockOracle::stuck() const {
  DeadlockOracle rest = *this;
  for (bool moved = true; moved;) {
    moved = rest.give_back();
    for (const auto& [who, keys] : waits_) {
      if (rest.waits_.contains(who) && rest.in_the_way(who).empty()) {
        rest.grant(who);
        moved = true;
      }
    }
  }
  std::set<std::string> stuck;
  for (const auto& [who, keys] : rest.waits_) {
    stuck.insert(who.first);
  }
  return stuck;
}

std::set<std::string> DeadlockOracle::in_cycles() const {
  const std::set<std::string> stuck = this->stuck();
  std::map<std::string, std::set<std::string>> before;
  for (const auto& [who, keys] : waits_) {
    if (stuck.contains(who.first)) {
      before[who.first].merge(in_the_way(who));
    }
  }
  std::set<std::string> found;
  for (const std::string& owner : stuck) {
    std::set<std::string> reached;
    std::vector<std::string> line{owner};
    while (!line.empty()) {
      const std::string one = std::move(line.back());
      line.pop_back();
      for (const std::string& next : before[one]) {
        if (stuck.contains(next) && reached.insert(next).second) {
          line.push_back(next);
        }
      }
    }
    if (reached.contains(owner)) {
      found.insert(owner);
    }
  }
  return found;
}

bool DeadlockOracle::exclude(const LockRequest& one, const LockRequest& other) {
  return one.mode != lock::Mode::kShared || other.mode != lock::Mode::kShared;
}

// Returns the owners that block `owner`: conflicting waiters ahead of it in the queue, and
// conflicting holders. For a semaphore, `owner` can block itself, because it keeps its permits
// while it waits.
std::set<std::string> DeadlockOracle::in_the_way(const Lock& lock, const std::string& owner) {
  std::set<std::string> names;
  const auto mine = std::find_if(lock.queue.begin(), lock.queue.end(),
                                 [&owner](const LockRequest& one) { return one.owner == owner; });
  const bool has_it =
      std::any_of(lock.holders.begin(), lock.holders.end(),
                  [&owner](const LockRequest& holder) { return holder.owner == owner; });
  if (has_it && lock.limit == 0 && !mine->is_upgrade) {
    return names;  // a re-entrant acquire never waits
  }
  for (auto at = lock.queue.begin(); at != mine; ++at) {
    if (exclude(*at, *mine)) {
      names.insert(at->owner);
    }
  }
  uint64_t used = mine->permits;
  for (const LockRequest& holder : lock.holders) {
    used += holder.permits;
  }
  for (const LockRequest& holder : lock.holders) {
    const bool is_in_the_way =
        lock.limit != 0 ? used > lock.limit : holder.owner != owner && exclude(holder, *mine);
    if (is_in_the_way) {
      names.insert(holder.owner);
    }
  }
  return names;
}

std::set<std::string> DeadlockOracle::in_the_way(const OwnerKey& who) const {
  std::set<std::string> names;
  for (const LockKey& key : waits_.at(who)) {
    names.merge(in_the_way(locks_.at(key), who.first));
  }
  return names;
}

bool DeadlockOracle::waits(const std::string& owner) const {
  const auto first = waits_.lower_bound({owner, 0});
  return first != waits_.end() && first->first.first == owner;
}

bool DeadlockOracle::give_back() {
  size_t given = 0;
  for (auto& [key, lock] : locks_) {
    given +=
        std::erase_if(lock.holders, [this](const LockRequest& one) { return !waits(one.owner); });
  }
  return given != 0;
}

void DeadlockOracle::grant(const OwnerKey& who) {
  for (const LockKey& key : waits_.at(who)) {
    Lock& lock = locks_.at(key);
    const auto mine =
        std::find_if(lock.queue.begin(), lock.queue.end(),
                     [&who](const LockRequest& one) { return one.owner == who.first; });
    lock.holders.push_back(*mine);
    lock.queue.erase(mine);
  }
  waits_.erase(who);
}

}  // namespace quorate::sim
