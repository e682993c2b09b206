// SPDX-License-Identifier: Apache-2.0
// The state of a LockSession: its connection to the cluster, and the thread that keeps its owner
// alive.
#pragma once

#include <atomic>
#include <chrono>
#include <condition_variable>
#include <map>
#include <memory>
#include <mutex>
#include <thread>

#include "cli/client/lease_clock.h"
#include "clients/cpp/lock_backend.h"
#include "clients/cpp/lock_grants.h"
#include "clients/cpp/lock_pending_releases.h"
#include "quorate/locks.h"

namespace quorate {

struct LockSession::State {
  using Clock = client::LeaseClock;

  State(std::unique_ptr<locks::Backend> the_backend, LockSessionOptions the_options,
        bool the_name_is_given)
      : backend(std::move(the_backend)),
        options(std::move(the_options)),
        is_named(the_name_is_given) {}
  ~State() { stop(); }

  [[nodiscard]] static Result<std::unique_ptr<LockSession>> open(std::unique_ptr<State> state);
  [[nodiscard]] Status begin();
  // No callback follows for anything that ends from now on.
  void stop();
  void keep();
  // True if a lock that was granted here was taken away since the last call.
  [[nodiscard]] bool detect_broken(uint64_t broken);
  // The tokens of all locks that the owner holds.
  using Tokens = std::map<std::string, uint64_t>;  // by name
  [[nodiscard]] Result<Tokens> tokens(locks::Asker asker);
  // Tries to release all locks that are due. The keeper thread releases the rest as soon as a node
  // answers.
  [[nodiscard]] bool pay();
  // Returns the token of the granted lock.
  [[nodiscard]] Result<uint64_t> acquire_claim(locks::Claim claim);
  [[nodiscard]] bool is_lost() const { return lost || Clock::now() >= good_until.load(); }

  std::unique_ptr<locks::Backend> backend;
  LockSessionOptions options;
  const bool is_named;  // by the caller, so somebody else may go by that name
  std::atomic<Clock::time_point> good_until = Clock::time_point();
  std::atomic<bool> lost = false;
  bool is_joined = false;  // the owner is another's
  Grants grants;
  PendingReleases pending_releases{*backend, grants};
  uint64_t broken_seen = 0;  // the keeper's alone
  std::mutex mutex;
  std::condition_variable wake;
  bool ends = false;  // guarded by mutex, as the next
  bool owes = false;
  std::thread keeper;
};

}  // namespace quorate
