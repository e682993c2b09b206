// SPDX-License-Identifier: Apache-2.0
// The state of a LockSession: its backend, the locks that it holds or must still release, and the
// keeper thread that renews its lease.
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

#include "clients/cpp/lock_backend.h"
#include "clients/http/lease_clock.h"
#include "quorate/locks.h"

namespace quorate {

// The locks obtained by one acquire call. The mutex of the owning SessionGrants object guards the
// fields.
struct LockGuard::Grant {
  struct Lock {
    std::string name;
    uint64_t token = 0;
    bool is_broken = false;      // a renewal has revealed that the lock was force-released
    bool is_superseded = false;  // a later grant has a larger token, so this hold was lost
  };
  std::vector<Lock> locks;  // never empty
  uint64_t count = 1;       // semaphore permits; 1 for a lock
};

// The locks that a session has acquired and not released. The application's thread adds and
// removes them. The thread that renews the lease marks those that another client has force-released
// (broken).
class SessionGrants {
 public:
  using Grant = std::shared_ptr<LockGuard::Grant>;

  // Records the locks of one acquire call. The cluster returns only their largest fencing token,
  // `token`. `tokens_by_name` can give the exact tokens of individual locks.
  Grant add(const std::vector<std::string>& names, uint64_t count, uint64_t token,
            const std::map<std::string, uint64_t>& tokens_by_name = {});
  // Returns true if the session already has a grant of any of these locks.
  [[nodiscard]] bool has_any(const std::vector<std::string>& names) const;
  // Returns the session's hold count for a reentrant lock, or its number of permits for a
  // semaphore.
  [[nodiscard]] uint64_t hold_count(const std::string& name) const;
  void remove(const Grant& grant);
  [[nodiscard]] uint64_t token_of(const Grant& grant) const;
  // Returns true if any lock of the grant was lost.
  [[nodiscard]] bool is_broken(const Grant& grant) const;

  // Call these two functions before and after a lock upgrade. A larger fencing token normally means
  // that the lock was lost, but an upgrade also raises the token. So between the two calls, a
  // larger token does not mark this lock as lost.
  void begin_upgrade(const std::string& name);
  void end_upgrade();
  // After an upgrade, stores the new fencing token in all grants of the lock.
  void set_token(const std::string& name, uint64_t token);

  // Returns a copy of the current grants for mark_broken(). Take it before querying the cluster: a
  // grant that is added later may be missing from the response, and must not count as lost.
  [[nodiscard]] std::set<Grant> snapshot() const;
  // Finds the locks that another client has force-released. Compares `snapshot`, a snapshot from
  // snapshot(), with `held`, the owner's locks and tokens according to the cluster. A lock that the
  // owner no longer holds is marked as lost, unless the application has released it since the
  // snapshot. Returns true if any lock was newly marked.
  bool mark_broken(const std::set<Grant>& snapshot, const std::map<std::string, uint64_t>& held);

 private:
  // A lock that is acquired again gets a larger token only if it was lost in between. So this marks
  // `newest.name` as lost in every grant that has it with a smaller token.
  void mark_superseded(const LockGuard::Grant::Lock& newest);

  mutable std::mutex mutex_;
  std::set<Grant> grants_;
  std::string upgrading_lock_name_;
};

// PendingReleases: the lock releases of a session that no node has confirmed yet. It also holds
// acquire requests (claims) whose outcome is unknown, because they must be undone.
//
// Every release is queued here and attempted at once. If it fails, it is retried after each lease
// renewal. It is also retried before the next acquire, so that a late release cannot free the newly
// acquired lock.
class PendingReleases {
 public:
  PendingReleases(locks::LockBackend& backend, SessionGrants& grants)
      : backend_(backend), grants_(grants) {}

  using PendingRelease = std::variant<locks::ReleaseRequest, locks::AcquireRequest>;
  void add(PendingRelease release);
  // Sends the pending releases until none is left or no node responds. Returns true if none is
  // left.
  [[nodiscard]] bool flush();
  // Like flush(), but returns false at once if another thread is already in flush().
  [[nodiscard]] bool try_flush();

 private:
  [[nodiscard]] bool flush_locked();
  // These return false if no node responds.
  [[nodiscard]] bool flush(const locks::ReleaseRequest& lock);
  [[nodiscard]] bool flush(const locks::AcquireRequest& request);

  locks::LockBackend& backend_;
  SessionGrants& grants_;
  std::mutex flush_mutex_;  // held while the list is processed
  std::mutex mutex_;
  std::deque<PendingRelease> pending_;  // guarded by mutex_; processed from the front
};

struct LockSession::State {
  using Clock = client::LeaseClock;

  State(std::unique_ptr<locks::LockBackend> lock_backend, LockSessionOptions session_options,
        bool is_owner_explicit)
      : backend(std::move(lock_backend)),
        options(std::move(session_options)),
        has_explicit_owner(is_owner_explicit) {}
  ~State() { stop(); }

  [[nodiscard]] static Result<std::unique_ptr<LockSession>> open(std::unique_ptr<State> state);
  [[nodiscard]] Status open_owner();
  // Stops the thread that renews the lease. on_lost is not called afterwards.
  void stop();
  void renew_loop();
  // Returns true if a lock of this session was force-released since the last call. `broken_count`
  // is the total number of the owner's force-released locks, as reported by the last lease renewal.
  [[nodiscard]] bool detect_broken(uint64_t broken_count);
  // The tokens of all locks that the owner holds.
  using Tokens = std::map<std::string, uint64_t>;  // by name
  [[nodiscard]] Result<Tokens> fetch_tokens(locks::CallerKind caller);
  // Sends the lock releases that no node has confirmed yet. If some remain, returns false and wakes
  // the lease renewal thread to retry them.
  [[nodiscard]] bool flush_releases();
  // Acquires or upgrades the locks that `request` requests, and returns the fencing token.
  [[nodiscard]] Result<uint64_t> acquire(locks::AcquireRequest request);
  [[nodiscard]] bool is_lost() const { return lost || Clock::now() >= lease_valid_until.load(); }

  std::unique_ptr<locks::LockBackend> backend;
  LockSessionOptions options;
  const bool has_explicit_owner;  // the caller chose the name, so it may be in use
  std::atomic<Clock::time_point> lease_valid_until = Clock::time_point();
  std::atomic<bool> lost = false;
  bool joined_existing_owner = false;  // the owner was created by another session (see `join`)
  SessionGrants grants;
  PendingReleases pending_releases{*backend, grants};
  uint64_t last_broken_count = 0;  // used only by the keeper thread
  std::mutex mutex;
  std::condition_variable wake;
  bool is_stopping = false;  // this and `has_pending_releases` are guarded by `mutex`
  bool has_pending_releases = false;
  std::thread renewer;
};

}  // namespace quorate
