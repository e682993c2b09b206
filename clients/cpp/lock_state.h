// SPDX-License-Identifier: Apache-2.0
// The state of a LockSession: its connection to the cluster, and the thread that keeps its owner
// alive.
#pragma once

#include <atomic>
#include <chrono>
#include <condition_variable>
#include <cstdint>
#include <deque>
#include <map>
#include <memory>
#include <mutex>
#include <set>
#include <string>
#include <thread>
#include <variant>
#include <vector>

#include "cli/client/lease_clock.h"
#include "clients/cpp/lock_backend.h"
#include "quorate/locks.h"

namespace quorate {

// Grants: the locks that a session was granted and has not released. Its own thread adds and
// removes them; its keeper thread learns from the cluster which were taken away (Break), and marks
// them.

// Guarded by the mutex of the Grants that created it.
struct Held::Grant {
  struct Lock {
    std::string name;
    uint64_t token = 0;
    bool is_broken = false;  // it was taken away
    bool is_old = false;     // ... as a later grant of it shows; the keeper has yet to tell it
  };
  std::vector<Lock> locks;  // of one acquire; never none
  uint64_t count = 1;       // permits
};

class Grants {
 public:
  using Grant = std::shared_ptr<Held::Grant>;

  // `token` is for the locks that have none in `own`.
  Grant add(const std::vector<std::string>& names, uint64_t count, uint64_t token,
            const std::map<std::string, uint64_t>& own = {});
  // True if one of them was granted before and is still in this list.
  [[nodiscard]] bool has_any(const std::vector<std::string>& names) const;
  // How often the lock was granted, or how many permits of it, and not released.
  [[nodiscard]] uint64_t count_of(const std::string& name) const;
  void remove(const Grant& grant);
  [[nodiscard]] uint64_t token_of(const Grant& grant) const;
  // True if one of its locks was taken away.
  [[nodiscard]] bool is_broken(const Grant& grant) const;

  // During an upgrade the cluster may have granted a token that is not yet known here.
  void begin_upgrade(const std::string& name);
  void end_upgrade();
  // Sets the new token in all grants of the lock.
  void set_token(const std::string& name, uint64_t token);

  // Call this before the request to the cluster, whose answer does not cover later grants.
  [[nodiscard]] std::set<Grant> all() const;
  // Marks the grants of `asked` that are still here and have lost a lock. `held` has the names and
  // tokens that the owner holds. Returns true if there are any.
  bool mark_broken(const std::set<Grant>& asked, const std::map<std::string, uint64_t>& held);

 private:
  // Grants of the lock with a smaller token were taken away in between.
  void mark_older(const Held::Grant::Lock& newest);

  mutable std::mutex mutex_;
  std::set<Grant> grants_;
  std::string upgrading_;
};

// Debts: locks that a session must still release because no node answered when it tried, and waits
// that ended without a known outcome.
//
// A release adds its lock here and tries to release it at once. The keeper thread releases the rest
// after its next renewal, and so does the next acquire, which could otherwise conflict with it.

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
