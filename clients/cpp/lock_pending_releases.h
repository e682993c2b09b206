// SPDX-License-Identifier: Apache-2.0
// Debts: locks that a session must still release because no node answered when it tried, and waits
// that ended without a known outcome.
//
// A release adds its lock here and tries to release it at once. The keeper thread releases the rest
// after its next renewal, and so does the next acquire, which could otherwise conflict with it.
#pragma once

#include <deque>
#include <mutex>
#include <variant>

#include "clients/cpp/lock_backend.h"
#include "clients/cpp/lock_grants.h"

namespace quorate {

class PendingReleases {
 public:
  PendingReleases(locks::Backend& backend, Grants& grants) : backend_(backend), grants_(grants) {}

  using PendingRelease = std::variant<locks::Return, locks::Claim>;
  void add(PendingRelease release);
  // Releases locks until no node answers. Returns true if none are left.
  [[nodiscard]] bool pay();
  // The same, but returns false at once while the other thread is doing it.
  [[nodiscard]] bool try_to_pay();

 private:
  [[nodiscard]] bool pay_all();
  // These return false if no node answers.
  [[nodiscard]] bool pay(const locks::Return& lock);
  [[nodiscard]] bool pay(const locks::Claim& claim);

  locks::Backend& backend_;
  Grants& grants_;
  std::mutex paying_;
  std::mutex mutex_;
  std::deque<PendingRelease> owed_;  // guarded by mutex_; who pays takes from its front
};

}  // namespace quorate
