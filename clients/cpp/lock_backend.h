// SPDX-License-Identifier: Apache-2.0
// LockBackend: the lock operations of one owner, for an embedded node or a remote cluster.
// LockSession is built on this interface.
#pragma once

#include <atomic>
#include <cstdint>
#include <functional>
#include <map>
#include <string>
#include <utility>
#include <vector>

#include "base/status.h"
#include "base/time.h"
#include "clients/http/lease_clock.h"
#include "quorate/locks.h"
#include "service/lock/answers.h"

namespace quorate::locks {

struct RequestedLock {
  using Mode = LockMode;

  std::string name;
  Mode mode = Mode::kExclusive;
  uint64_t permits = 0;  // `permits` and `limit` are set only for a semaphore
  uint64_t limit = 0;
  uint64_t prior_holds = 0;  // the session's hold count (or permits) before this request
};

// Returns a new idempotency key.
[[nodiscard]] std::string new_idempotency_key();
// Returns true if the outcome is unknown because the cluster no longer remembers the idempotency
// key.
[[nodiscard]] bool is_idempotency_key_expired(const Status& status);

// The idempotency key of a command.
struct IdempotencyKey {
  std::string key = new_idempotency_key();
  client::LeaseClock::time_point first_sent_at = {};  // when the key was first sent; zero if never
};

// A request to acquire or upgrade locks, with the idempotency key that makes it safe to
// retry.
struct AcquireRequest {
  std::vector<RequestedLock> items;
  Duration wait = {};
  bool is_upgrade = false;                       // an upgrade has exactly one item
  IdempotencyKey idempotency_key = {.key = {}};  // the idempotency key of the newest attempt
  uint64_t ticket = 0;  // the queued wait that this attempt continues; 0 if none

  void begin_attempt(Duration wait_time, uint64_t wait_ticket = 0) {
    wait = wait_time;
    ticket = wait_ticket;
    idempotency_key = {.first_sent_at = client::LeaseClock::now()};
  }
};

// A request to release a lock. Its idempotency key ensures that it is applied only once.
struct ReleaseRequest {
  std::string name;
  uint64_t count = 1;
  // The hold count that the reentrant lock should have after this release; UINT64_MAX if unknown.
  // If the idempotency key expires, comparing the actual count with this value shows whether the
  // release was applied.
  uint64_t remaining_holds = 0;
  IdempotencyKey idempotency_key = {.first_sent_at = client::LeaseClock::now()};
};

// The locks that an owner currently holds, and its queued lock request, if any.
struct OwnerLocks {
  struct HeldLock {
    uint64_t token = 0;
    uint64_t count = 0;
    bool is_exclusive = false;
  };
  std::map<std::string, HeldLock> held = {};  // one page, sorted by name
  // The ID of the owner's queued lock request; 0 if the owner is not waiting.
  uint64_t ticket = 0;
};

// CallerKind identifies who makes a call, which determines the call's timeout.
// - kSession: the application.
// - kRenewer: the background thread that renews the lease. It calls renew() and read_owner(),
//   possibly while a kSession call is in progress.
// - kReleaser: the cleanup functions release() and cancel_acquire(). They run on either thread,
//   but never on both at once.
enum class CallerKind : uint8_t { kSession, kRenewer, kReleaser };

class LockBackend {
 public:
  virtual ~LockBackend() = default;
  // Returns the lease duration of this session's lock owner, or kNotFound if the owner does not
  // exist in the cluster.
  [[nodiscard]] virtual Result<Duration> lease() = 0;
  // Creates the owner. If it already exists, its lease is changed to `lease`, and the result is
  // false.
  [[nodiscard]] virtual Result<bool> open(Duration lease) = 0;
  // Renews the lease. Returns the total number of locks that this owner has lost through
  // break_lock().
  [[nodiscard]] virtual Result<uint64_t> renew() = 0;
  // Returns one page of the owner's locks, starting after the lock named `after`. An empty page
  // means that there are no more.
  [[nodiscard]] virtual Result<OwnerLocks> read_owner(const std::string& after,
                                                      CallerKind caller) = 0;
  virtual void close() = 0;
  // acquire() waits for the locks and returns the fencing token. It polls `should_give_up`, and
  // gives up when that returns true. The errors are:
  // - kTimeout: the lock did not become free in time (kPreconditionFailed if `wait` was zero).
  // - kUnavailable or kUnknownOutcome: no node responded, or the call gave up. The lock may still
  //   be granted, so the caller must call cancel_acquire().
  using ShouldGiveUp = std::function<bool()>;
  [[nodiscard]] virtual Result<uint64_t> acquire(AcquireRequest& request,
                                                 const ShouldGiveUp& should_give_up) = 0;
  // Cancels a lock request whose outcome is unknown. Returns the token if the lock had already been
  // granted, and otherwise 0.
  [[nodiscard]] virtual Result<uint64_t> cancel_acquire(const AcquireRequest& request) = 0;
  [[nodiscard]] virtual Result<uint64_t> downgrade(const std::string& name) = 0;
  // Releases a lock. The call can be retried safely at any time during the lease, even after the
  // idempotency key has expired. In that case, the release counts as already applied if the
  // reentrant lock's hold count has dropped to `request.kept`.
  [[nodiscard]] Status release(const ReleaseRequest& request);

  // info(), list() and break_lock() work like those of LockSession.
  [[nodiscard]] virtual Result<LockInfo> info(const std::string& name) = 0;
  [[nodiscard]] virtual Result<std::vector<LockState>> list(const std::string& prefix,
                                                            const std::string& after) = 0;
  [[nodiscard]] virtual Result<uint64_t> break_lock(const std::string& name,
                                                    const std::string& owner) = 0;

  // True once two threads of the session have acquired at the same time. Until then, only another
  // session of the owner can have replaced a wait.
  std::atomic<bool> has_concurrent_acquires = false;

 protected:
  [[nodiscard]] virtual Status send_release(const ReleaseRequest& request) = 0;
  // The outcome of a lock request. If the cluster has forgotten the request's idempotency key,
  // query_outcome() derives the outcome from the locks that the owner holds and waits for.
  struct AcquireOutcome {
    uint64_t token = 0;   // 0: it was not granted
    uint64_t ticket = 0;  // the pending wait; 0 if none
  };
  [[nodiscard]] Result<AcquireOutcome> query_outcome(const AcquireRequest& request,
                                                     CallerKind caller);
  // Recovers a lock request whose idempotency key has expired in the cluster. Returns the fencing
  // token if the lock was granted. Otherwise returns 0 and prepares `request` to be sent again,
  // with a new idempotency key and the remaining wait time. If the request is still queued,
  // `request` also gets its ID (ticket), so that it keeps its place in the queue.
  //
  // Fails with kTimeout at the deadline `deadline`, or with kUnknownOutcome if no node has
  // responded.
  [[nodiscard]] Result<uint64_t> resume_acquire(AcquireRequest& request,
                                                client::LeaseClock::time_point deadline,
                                                const ShouldGiveUp& should_give_up);
};

// VerbLockBackend: the code that the embedded and the remote backend share. It maps each operation
// to a command or query ("verb") of the lock service and interprets the result. The derived class
// `Self` handles transport and retries, by providing this function:
//
//   Result<T> call<T>(verb, asker, once, take)
//
// It sends `verb`, with the idempotency key `idempotency_key` if the verb is a command. It then
// calls `convert` to convert the response to T, while the string views in the response are still
// valid.

namespace lock = service::lock;

[[nodiscard]] LockInfo lock_info_of(const lock::LockDetails& details);
[[nodiscard]] std::vector<LockState> states_of(const lock::LockPage& page);
[[nodiscard]] OwnerLocks to_owner_locks(const lock::OwnerDetails& details);
// These build the command for a lock request. The command contains views into `request` and
// `owner`.
[[nodiscard]] lock::Acquire make_acquire(const AcquireRequest& request,
                                         const lock::OwnerRef& owner);
[[nodiscard]] lock::Upgrade make_upgrade(const AcquireRequest& request,
                                         const lock::OwnerRef& owner);

template <class Self>
class VerbLockBackend : public LockBackend {
 public:
  // REQUIRES: `options.owner` is set.
  explicit VerbLockBackend(const LockSessionOptions& options)
      : domain_(options.domain), owner_(*options.owner), may_share_owner_(options.join) {}

  Result<Duration> lease() override {
    return send(lock::GetOwner{owner_ref()},
                [](const lock::OwnerDetails& owner) { return owner.lease; });
  }
  Result<OwnerLocks> read_owner(const std::string& after, CallerKind caller) override {
    return send(lock::GetOwner{owner_ref(), after}, to_owner_locks, caller);
  }
  Result<bool> open(Duration lease) override {
    return send(lock::OpenOwner{owner_ref(), lease},
                [](const lock::OwnerLease& owner_lease) { return owner_lease.created; });
  }
  Result<uint64_t> renew() override {
    const auto to_broken_count = [](const lock::OwnerLease& owner_lease) {
      return owner_lease.force_released_count;
    };
    return send(lock::Renew{owner_ref()}, to_broken_count, CallerKind::kRenewer);
  }
  void close() override {
    (void)send(lock::CloseOwner{owner_ref()}, [](const lock::CloseResult&) { return true; });
  }
  Result<uint64_t> cancel_acquire(const AcquireRequest& request) override {
    const Result<AcquireOutcome> outcome = poll_acquire(request);
    RETURN_IF_ERROR(outcome);
    if (outcome->ticket == 0) {
      return outcome->token;
    }
    const lock::Ticket ticket(outcome->ticket);
    const auto to_is_cancelled = [](const lock::CancelResult& response) {
      return response.cancelled;
    };
    const Result<bool> is_cancelled =
        send(lock::Cancel{owner_ref(), ticket}, to_is_cancelled, CallerKind::kReleaser);
    RETURN_IF_ERROR(is_cancelled);
    if (*is_cancelled) {
      return 0;
    }
    // The request was no longer queued, so it could not be cancelled. Check whether it was granted.
    const auto to_token = [ticket](const lock::WaitStatus& wait) -> std::optional<uint64_t> {
      if (wait.ticket != ticket) {
        return std::nullopt;
      }
      return wait.state == lock::WaitState::kGranted ? wait.token.value() : 0;
    };
    const Result<std::optional<uint64_t>> token =
        send(lock::GetWait{owner_ref()}, to_token, CallerKind::kReleaser);
    RETURN_IF_ERROR(token);
    // The holds of a shared owner prove nothing, because they include those of other sessions.
    if (token->has_value() || may_share_owner_ || !has_concurrent_acquires) {
      return token->value_or(0);
    }
    // The cluster keeps only the last wait of an owner, and another thread has begun a new one.
    const Result<AcquireOutcome> derived = query_outcome(request, CallerKind::kReleaser);
    RETURN_IF_ERROR(derived);
    return derived->token;
  }
  Result<uint64_t> downgrade(const std::string& name) override {
    return send(lock::Downgrade{owner_ref(), name},
                [](const lock::AcquireResult& acquired) { return acquired.token.value(); });
  }
  Result<LockInfo> info(const std::string& name) override {
    return send(lock::Info{domain_, name}, lock_info_of);
  }
  Result<std::vector<LockState>> list(const std::string& prefix,
                                      const std::string& after) override {
    return send(lock::List{domain_, prefix, after}, states_of);
  }
  Result<uint64_t> break_lock(const std::string& name, const std::string& owner) override {
    return send(lock::Break{domain_, name, owner},
                [](const lock::BreakResult& broken) { return broken.count; });
  }

 protected:
  Status send_release(const ReleaseRequest& request) override {
    const auto to_remaining_holds = [](const lock::ReleaseResult& released) {
      return released.remaining_count;
    };
    return send(lock::Release{owner_ref(), request.name, request.count}, to_remaining_holds,
                CallerKind::kReleaser, request.idempotency_key)
        .status();
  }
  [[nodiscard]] lock::OwnerRef owner_ref() const { return {domain_, owner_}; }
  // Builds the Acquire or Upgrade command for `request`, and returns callback(command).
  template <class Callback>
  auto with_acquire_command(const AcquireRequest& request, Callback callback) const {
    return request.is_upgrade ? callback(make_upgrade(request, owner_ref()))
                              : callback(make_acquire(request, owner_ref()));
  }

 private:
  template <class V, class Convert>
  auto send(const V& verb, Convert convert, CallerKind caller = CallerKind::kSession,
            const IdempotencyKey& idempotency_key = {})
      -> Result<std::invoke_result_t<Convert, const typename V::Answer&>> {
    using T = std::invoke_result_t<Convert, const typename V::Answer&>;
    return static_cast<Self&>(*this).template call<T>(verb, caller, idempotency_key, convert);
  }
  // Finds out the state of a lock request by repeating it with the same idempotency key. With the
  // `background` flag, the cluster responds at once: with the fencing token if the lock was
  // granted, or with the request's ID (ticket) if it is still queued.
  Result<AcquireOutcome> poll_acquire(const AcquireRequest& request) {
    const auto to_outcome = [](const lock::AcquireResult& response) {
      return response.granted ? AcquireOutcome{.token = response.token.value()}
                              : AcquireOutcome{.ticket = response.ticket.value()};
    };
    const Result<AcquireOutcome> outcome = with_acquire_command(request, [&](auto verb) {
      verb.background = true;
      return send(verb, to_outcome, CallerKind::kReleaser, request.idempotency_key);
    });
    if (is_idempotency_key_expired(outcome.status())) {
      return query_outcome(request, CallerKind::kReleaser);
    }
    return outcome;
  }

  const lock::DomainId domain_;
  const std::string owner_;
  const bool may_share_owner_;
};

// The key in which a barrier counts arrivals. The clients of all languages use the same key.
[[nodiscard]] inline std::string barrier_key(const std::string& name) { return name + "/arrived"; }
// Returns the number in that key.
[[nodiscard]] Result<int64_t> arrivals_of(const Result<Entry>& counter);

}  // namespace quorate::locks
