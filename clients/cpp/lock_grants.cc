// SPDX-License-Identifier: Apache-2.0
#include "clients/cpp/lock_grants.h"

#include <algorithm>

namespace quorate {

Grants::Grant Grants::add(const std::vector<std::string>& names, uint64_t count, uint64_t token,
                          const std::map<std::string, uint64_t>& own) {
  const auto grant = std::make_shared<Held::Grant>();
  grant->count = count;
  for (const std::string& name : names) {
    const auto found = own.find(name);
    grant->locks.push_back({name, found == own.end() ? token : found->second});
  }
  const std::lock_guard guard(mutex_);
  if (names.size() == 1 || !own.empty()) {
    for (const Held::Grant::Lock& lock : grant->locks) {
      mark_older(lock);
    }
  }
  grants_.insert(grant);
  return grant;
}

// An owner that enters a lock again gets its present token, so a smaller token belongs to a lost
// hold.
void Grants::mark_older(const Held::Grant::Lock& newest) {
  for (const Grant& grant : grants_) {
    for (Held::Grant::Lock& lock : grant->locks) {
      lock.is_old |= lock.name == newest.name && lock.token < newest.token;
    }
  }
}

bool Grants::has_any(const std::vector<std::string>& names) const {
  const std::lock_guard guard(mutex_);
  return std::any_of(grants_.begin(), grants_.end(), [&names](const Grant& grant) {
    return std::any_of(grant->locks.begin(), grant->locks.end(), [&names](const auto& lock) {
      return std::find(names.begin(), names.end(), lock.name) != names.end();
    });
  });
}

uint64_t Grants::count_of(const std::string& name) const {
  const std::lock_guard guard(mutex_);
  uint64_t count = 0;
  for (const Grant& grant : grants_) {
    for (const Held::Grant::Lock& lock : grant->locks) {
      const bool is_held = lock.name == name && !lock.is_broken && !lock.is_old;
      count += is_held ? grant->count : 0;
    }
  }
  return count;
}

void Grants::remove(const Grant& grant) {
  const std::lock_guard guard(mutex_);
  grants_.erase(grant);
}

uint64_t Grants::token_of(const Grant& grant) const {
  const std::lock_guard guard(mutex_);
  return grant->locks.front().token;
}

bool Grants::is_broken(const Grant& grant) const {
  const std::lock_guard guard(mutex_);
  return std::any_of(grant->locks.begin(), grant->locks.end(),
                     [](const Held::Grant::Lock& lock) { return lock.is_broken || lock.is_old; });
}

void Grants::begin_upgrade(const std::string& name) {
  const std::lock_guard guard(mutex_);
  upgrading_ = name;
}

void Grants::end_upgrade() {
  const std::lock_guard guard(mutex_);
  upgrading_.clear();
}

void Grants::set_token(const std::string& name, uint64_t token) {
  const std::lock_guard guard(mutex_);
  for (const Grant& grant : grants_) {
    for (Held::Grant::Lock& lock : grant->locks) {
      if (!lock.is_broken && !lock.is_old && lock.name == name) {
        lock.token = token;
      }
    }
  }
}

std::set<Grants::Grant> Grants::all() const {
  const std::lock_guard guard(mutex_);
  return grants_;
}

// A larger token than the known one belongs to a later hold: this one was lost in between.
bool Grants::mark_broken(const std::set<Grant>& asked,
                         const std::map<std::string, uint64_t>& held) {
  const std::lock_guard guard(mutex_);
  bool any = false;
  for (const Grant& grant : asked) {
    if (!grants_.contains(grant)) {
      continue;
    }
    for (Held::Grant::Lock& lock : grant->locks) {
      const auto found = held.find(lock.name);
      const bool is_lost =
          found == held.end() || (found->second > lock.token && lock.name != upgrading_);
      any = any || (is_lost && !lock.is_broken);
      lock.is_broken = lock.is_broken || is_lost;
    }
  }
  return any;
}

}  // namespace quorate
