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
struct internal::LockGrant {
  struct Lock {
    std::string name;
    uint64_t token = 0;
    bool is_broken = false;      // a renewal has revealed that the lock was force-released
    bool is_superseded = false;  // a later grant has a larger token, so this hold was lost
  };
  std::vector<Lock> locks;                  // never empty
  uint64_t count = 1;                       // semaphore permits; 1 for a lock
  std::vector<std::string> reserved_names;  // see LockThreads; a semaphore has none
  std::atomic<bool> is_released = false;
};

// The locks that a session has acquired and not released. The application's thread adds and
// removes them. The thread that renews the lease marks those that another client has force-released
// (broken).
class SessionGrants {
 public:
  using Grant = std::shared_ptr<internal::LockGrant>;

  // Records the locks of one acquire call. The cluster returns only their largest fencing token,
  // `token`. `tokens_by_name` can give the exact tokens of individual locks.
  Grant add(const std::vector<std::string>& names, uint64_t count, uint64_t token,
            const std::map<std::string, uint64_t>& tokens_by_name = {});
  // Returns true if the session already has a grant of any of these locks.
  [[nodiscard]] bool has_any(const std::vector<std::string>& names) const;
  // Returns the session's hold count for a reentrant lock, or its number of permits for a
  // semaphore.
  [[nodiscard]] uint64_t hold_count(const std::string& name) const;
  // Removes the grant, and returns the requests that release it in the cluster. There are none for
  // the locks that were lost.
  [[nodiscard]] std::vector<locks::ReleaseRequest> release(const Grant& grant);
  [[nodiscard]] uint64_t token_of(const Grant& grant) const;
  // Returns true if the grant was released, or if any of its locks was lost.
  [[nodiscard]] bool is_lost(const Grant& grant) const;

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
  void mark_superseded(const internal::LockGrant::Lock& newest);
  [[nodiscard]] uint64_t hold_count_locked(const std::string& name) const;

  mutable std::mutex mutex_;
  std::set<Grant> grants_;
  std::string upgrading_lock_name_;
};

// LockThreads: the thread that holds or requests each lock of a session. The cluster knows only the
// session, and would grant its exclusive lock to a second thread as a reentrant acquisition.
class LockThreads {
 public:
  // Reserves the locks for the calling thread. Fails and reserves none if another thread has one.
  [[nodiscard]] Status reserve(const std::vector<std::string>& names);
  // Undoes one call of reserve(). Any thread may call it.
  void unreserve(const std::vector<std::string>& names);

 private:
  struct Reservation {
    uint64_t thread = 0;
    uint64_t count = 0;
  };

  std::mutex mutex_;
  std::map<std::string, Reservation> reservations_;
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
  // Waits for a flush in progress. Later flushes do not use the backend.
  void close();

 private:
  [[nodiscard]] bool flush_locked();
  // These return false if no node responds.
  [[nodiscard]] bool flush(const locks::ReleaseRequest& lock);
  [[nodiscard]] bool flush(const locks::AcquireRequest& request);

  locks::LockBackend& backend_;
  SessionGrants& grants_;
  std::mutex flush_mutex_;  // held while the list is processed
  bool is_closed_ = false;  // guarded by flush_mutex_
  std::mutex mutex_;
  std::deque<PendingRelease> pending_;  // guarded by mutex_; processed from the front
};

// The session and its guards share this object. Once the session is destroyed, it has no backend.
struct internal::LockSessionState {
  using Clock = client::LeaseClock;

  LockSessionState(std::unique_ptr<locks::LockBackend> lock_backend,
                   LockSessionOptions session_options, bool is_owner_explicit)
      : backend(std::move(lock_backend)),
        options(std::move(session_options)),
        has_explicit_owner(is_owner_explicit) {}

  [[nodiscard]] Status open_owner();
  // Stops the thread that renews the lease, and releases all locks. on_lost is not called
  // afterwards.
  void close();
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
  void wake_renewer();
  // Acquires or upgrades the locks that `request` requests, and returns the fencing token.
  [[nodiscard]] Result<uint64_t> acquire(locks::AcquireRequest request);
  // Like acquire(), but the wait must be within the limit of one request.
  [[nodiscard]] Result<uint64_t> acquire_once(locks::AcquireRequest request);
  void release(const SessionGrants::Grant& grant);
  [[nodiscard]] bool is_lost() const { return lost || Clock::now() >= lease_valid_until.load(); }

  std::unique_ptr<locks::LockBackend> backend;
  LockSessionOptions options;
  const bool has_explicit_owner;  // the caller chose the name, so it may be in use
  std::atomic<int> running_acquires = 0;
  std::atomic<Clock::time_point> lease_valid_until = Clock::time_point();
  std::atomic<bool> lost = false;
  bool joined_existing_owner = false;  // the owner was created by another session (see `join`)
  bool is_embedded = false;
  SessionGrants grants;
  LockThreads threads;
  PendingReleases pending_releases{*backend, grants};
  uint64_t last_broken_count = 0;  // used only by the keeper thread
  std::mutex mutex;
  std::condition_variable wake;
  bool is_stopping = false;  // this and `has_pending_releases` are guarded by `mutex`
  bool has_pending_releases = false;
  std::thread renewer;
};

namespace locks {

[[nodiscard]] Status check_session_options(const LockSessionOptions& options);

}  // namespace locks

}  // namespace quorate
