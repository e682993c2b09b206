// SPDX-License-Identifier: Apache-2.0
// DeadlockOracle: computes the wait-for graph and the deadlocked owners, independently of the lock
// service.
//
// It records the holders and the queue of each lock, and then simulates the future: every owner
// that does not wait releases its locks, and every owner that is no longer blocked gets its lock.
// Owners that still wait when nothing changes any more are stuck.
//
// Owners with the same name count as one client, across all domains.
#pragma once

#include <cstdint>
#include <map>
#include <set>
#include <string>
#include <utility>
#include <vector>

#include "service/lock/answers.h"
#include "service/lock/commands.h"

namespace quorate::sim {

class DeadlockOracle {
 public:
  using LockKey = std::pair<uint32_t, std::string>;   // domain and name
  using OwnerKey = std::pair<std::string, uint32_t>;  // owner, and the domain in which it waits

  // Adds a lock with its holders and waiters. A lock that was added before is left unchanged.
  void add(const LockKey& key, const service::lock::LockDetails& details);
  // Adds the locks and waits of `other`, so that deadlocks across lock domains can be found.
  void merge(const DeadlockOracle& other);
  // Adds a hypothetical wait, to find out whether it would cause a deadlock. REQUIRES: add() has
  // been called for each requested lock that is currently in use.
  void add_hypothetical_wait(const service::lock::Acquire& request, bool is_upgrade);

  // waiters() returns every waiting owner. unblocked_waiters() returns the owners that wait
  // although nothing blocks them; the lock service should already have granted their requests.
  [[nodiscard]] std::set<OwnerKey> waiters() const;
  [[nodiscard]] std::set<OwnerKey> unblocked_waiters() const;
  // The owners that can never continue.
  [[nodiscard]] std::set<std::string> stuck_owners() const;
  // The stuck owners that are part of a cycle. The other stuck owners wait for one of these.
  [[nodiscard]] std::set<std::string> owners_in_cycles() const;

 private:
  struct LockRequest {
    std::string owner;
    service::lock::Mode mode = service::lock::Mode::kExclusive;
    uint64_t permits = 0;
    bool is_upgrade = false;
  };
  struct Lock {
    uint64_t limit = 0;  // total permits of a semaphore; 0 for a lock
    std::vector<LockRequest> holders;
    std::vector<LockRequest> queue;  // in the order in which they will be served
  };

  [[nodiscard]] static bool conflicts(const LockRequest& a, const LockRequest& b);
  [[nodiscard]] static std::set<std::string> blockers_of(const Lock& lock,
                                                         const std::string& owner);
  [[nodiscard]] std::set<std::string> blockers_of(const OwnerKey& owner_key) const;
  [[nodiscard]] bool is_waiting(const std::string& owner) const;
  bool release_non_waiting();
  void grant(const OwnerKey& owner_key);

  std::map<LockKey, Lock> locks_;
  std::map<OwnerKey, std::vector<LockKey>> waits_;
};

}  // namespace quorate::sim
