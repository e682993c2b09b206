// SPDX-License-Identifier: Apache-2.0
// Distributed locks, and recipes such as leader elections and barriers. Locks belong to a session,
// whose lease a background thread renews. A session works either with an embedded node (Database)
// or with a remote cluster.
//
//   auto session = quorate::LockSession::connect({.nodes = {"10.0.0.1:7001"}}, {});
//   auto held = (*session)->acquire("reports/daily");
//   if (held.ok()) {
//      write_report(held->token());
//   }  // the destructor releases the lock
//
// For a Database, use LockSession::open(database, {}).
//
// A process may lose its lock without noticing, for example during a long pause (see
// docs/reference/locks.md). So every write under a lock should carry the lock's fencing token, and
// the protected resource should reject tokens older than the newest it has seen. For keys and
// queues, pass a Fence to get this check.
//
// Calls block, and you can make them from any thread, but not from a callback (database.h). A
// session waits for one lock at a time, so use one session per thread. A thread can acquire its own
// locks again. If it asks for a lock that another thread has acquired with the same session, the
// call fails with kInvalidArgument.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "quorate/client.h"
#include "quorate/database.h"
#include "quorate/duration.h"
#include "quorate/fence.h"
#include "quorate/status.h"

namespace quorate {

namespace internal {
struct LockGrant;
struct LockSessionState;
}  // namespace internal

inline constexpr Duration kWaitForever = Duration::max();

struct LockSessionOptions {
  // The name of the owner. Without it, a unique one is generated. A name that is already in use
  // is rejected (kAlreadyExists), because both sessions would share all locks. The name of a
  // process that died stays in use until its lease expires.
  std::optional<std::string> owner = {};
  // If this process dies, its locks are released after about this time.
  Duration lease = Duration::seconds(10);
  uint32_t domain = 0;
  // If an owner with this name exists, share it instead of failing. Use this for one logical task
  // that runs in several processes. The session can acquire the owner's locks reentrantly, and
  // releases only what it has acquired itself. If the owner is closed or its lease expires, all
  // sessions that share it lose their locks.
  bool join = false;
  // Called on the session's background thread when locks are lost, which happens in two cases:
  // - Another client has called break_lock(). The session notices within a third of the lease.
  // - The lease has expired, according to either the cluster or the local clock (which includes
  //   time in suspend). There are no further calls after that.
  // Call lost() on the session and on each LockGuard to find out what was lost.
  std::function<void()> on_lost = {};
};

enum class LockMode : uint8_t { kExclusive, kShared, kPermits };

// The state of a lock in use, as other clients see it.
struct LockState {
  std::string name = {};
  LockMode mode = LockMode::kExclusive;  // the first waiter's mode if there is no holder
  uint64_t limit = 0;                    // total permits of a semaphore; `used` counts those in use
  uint64_t used = 0;
  uint64_t holders = 0;
  uint64_t waiters = 0;
  std::string owner = {};  // the first holder
  uint64_t token = 0;      // the largest token of the holders
  [[nodiscard]] bool is_free() const { return holders == 0 && waiters == 0; }
  bool operator==(const LockState&) const = default;
};

// The holders of a lock, and the waiters in queue order. Both lists may be truncated.
struct LockInfo {
  struct HolderOrWaiter {
    std::string owner = {};
    LockMode mode = LockMode::kExclusive;
    uint64_t count = 0;  // semaphore permits, or how often the holder has acquired the lock
    uint64_t token = 0;  // set only for a holder
  };
  uint64_t holder_count = 0;
  uint64_t waiter_count = 0;
  std::vector<HolderOrWaiter> holders = {};
  std::vector<HolderOrWaiter> waiters = {};
};

struct LockHolder {
  std::string owner = {};
  uint64_t token = 0;
  bool operator==(const LockHolder&) const = default;
};

struct LockOptions {
  bool shared = false;
  Duration wait = kWaitForever;  // zero or less: do not wait
};

// One or more locks that are held. The destructor releases them. A guard may outlive its session,
// and its methods are thread-safe.
class LockGuard {
 public:
  LockGuard() = default;
  ~LockGuard() { release(); }
  LockGuard(LockGuard&& other) noexcept { *this = std::move(other); }
  LockGuard& operator=(LockGuard&& other) noexcept;

  // Returns the fencing token. It is larger than those of all earlier holders, and changes with an
  // upgrade. If several locks are held, it is the token of the first.
  [[nodiscard]] uint64_t token() const;
  // The fence for writes under the lock: database.put(key, value, {.fence = held->fence()}).
  // It stays the same after release(), so a late write is refused once a successor has written.
  [[nodiscard]] Fence fence() const;
  // Returns true once another owner may hold any of these locks, because the lease has expired or a
  // lock was broken. Also true after release(), and once the session is destroyed.
  [[nodiscard]] bool lost() const;
  // If no node responds, or if it is called in a callback, the session completes the release in the
  // background.
  void release();

 private:
  friend class LockSession;
  std::shared_ptr<internal::LockSessionState> session_;
  std::shared_ptr<internal::LockGrant> grant_;  // set whenever session_ is set
};

class LockSession {
 public:
  [[nodiscard]] static Result<std::unique_ptr<LockSession>> open(Database& database,
                                                                 LockSessionOptions options);
  // Takes the same addresses and options as a Client, but ignores the keyspace. The session has its
  // own connections, so that no other call delays its renewals. The time spent waiting for a lock
  // does not count towards `timeout`.
  [[nodiscard]] static Result<std::unique_ptr<LockSession>> connect(const ClientOptions& cluster,
                                                                    LockSessionOptions options);
  // Releases all its locks. REQUIRES: no call on the session is in progress, so give `wait` a limit
  // if another thread must be able to stop a waiter. It must not run in on_lost, nor, for an
  // embedded session, in a callback.
  ~LockSession();
  LockSession(const LockSession&) = delete;
  LockSession& operator=(const LockSession&) = delete;

  // Returns kTimeout if the lock does not become free in time (kPreconditionFailed if `wait` is
  // zero), kDeadlock if waiting would deadlock, and kLeaseLost if the session's lease has expired.
  [[nodiscard]] Result<LockGuard> acquire(std::string name, LockOptions options = {});
  // Acquires all of the locks or none, all in the same mode. A client holds none of them while it
  // waits, so clients that get all their locks in one call cannot deadlock.
  [[nodiscard]] Result<LockGuard> acquire_many(std::vector<std::string> names,
                                               LockOptions options = {});
  // Like acquire_many() above, but acquires some locks exclusively and others shared.
  struct Names {
    std::vector<std::string> exclusive = {};
    std::vector<std::string> shared = {};
  };
  [[nodiscard]] Result<LockGuard> acquire_many(const Names& names, Duration wait = kWaitForever);
  struct Permits {
    uint64_t count = 1;
    uint64_t limit = 1;  // total permits; all users of the semaphore must agree on it
  };
  [[nodiscard]] Result<LockGuard> acquire_permits(std::string name, Permits permits,
                                                  LockOptions options = {});
  // upgrade() converts a shared lock to an exclusive one, ahead of all waiters. It returns the new
  // token, which later writes must use; LockGuard::token() changes, too. downgrade() makes the lock
  // shared again and keeps the token.
  [[nodiscard]] Result<uint64_t> upgrade(const std::string& name, Duration wait);
  [[nodiscard]] Result<uint64_t> downgrade(const std::string& name);
  // Returns the lock's first holder; kNotFound if the lock is not held.
  [[nodiscard]] Result<LockHolder> holder(const std::string& name);

  // info(), list(), break_lock() and watch() work on the locks of all owners, not only this
  // session's. info() returns kNotFound if the lock has neither holders nor waiters.
  [[nodiscard]] Result<LockInfo> info(const std::string& name);
  // Lists one page of the locks in use whose names begin with `prefix`, sorted by name. The page
  // starts after the name `after`. An empty page means that there are no more locks.
  [[nodiscard]] Result<std::vector<LockState>> list(const std::optional<std::string>& prefix = {},
                                                    const std::optional<std::string>& after = {});
  // Forcibly takes the lock from `owner`, or from all holders if it is not set. Use this only if
  // you know that these holders are dead. Returns the number of holders that lost the lock.
  [[nodiscard]] Result<uint64_t> break_lock(const std::string& name,
                                            const std::optional<std::string>& owner = {});
  // watch() calls `on_change` for each lock in use whose name begins with `prefix`. It calls
  // `on_change` again whenever such a lock changes or becomes free. watch() polls four times per
  // second, so it may miss short-lived states. It returns when `on_change` returns false or
  // `period` has passed.
  using OnChange = std::function<bool(const LockState&)>;
  [[nodiscard]] Status watch(const std::optional<std::string>& prefix, const OnChange& on_change,
                             Duration period = kWaitForever);

  [[nodiscard]] const std::string& owner() const;
  [[nodiscard]] uint32_t domain() const;
  // True once the lease has expired. All locks of the session are lost then.
  [[nodiscard]] bool lost() const;

 private:
  using State = internal::LockSessionState;
  [[nodiscard]] static Result<std::unique_ptr<LockSession>> start(std::shared_ptr<State> state);
  explicit LockSession(std::shared_ptr<State> state);
  [[nodiscard]] LockGuard hold(const std::vector<std::string>& names, uint64_t count,
                               uint64_t token);

  const std::shared_ptr<State> state_;
};

// Allows several readers or one writer. A waiting writer is not starved.
class ReadWriteLock {
 public:
  ReadWriteLock(LockSession& session, std::string name)
      : session_(session), name_(std::move(name)) {}
  [[nodiscard]] Result<LockGuard> read(Duration wait = kWaitForever) {
    return session_.acquire(name_, {true, wait});
  }
  [[nodiscard]] Result<LockGuard> write(Duration wait = kWaitForever) {
    return session_.acquire(name_, {false, wait});
  }

 private:
  LockSession& session_;
  const std::string name_;
};

// A distributed semaphore: all processes together can hold at most `limit` permits. They must all
// use the same limit.
class Semaphore {
 public:
  Semaphore(LockSession& session, std::string name, uint64_t limit)
      : session_(session), name_(std::move(name)), limit_(limit) {}
  [[nodiscard]] Result<LockGuard> acquire(uint64_t permits = 1, Duration wait = kWaitForever) {
    return session_.acquire_permits(name_, {permits, limit_}, {false, wait});
  }

 private:
  LockSession& session_;
  const std::string name_;
  const uint64_t limit_;
};

// Elects one of many candidates as leader. The leader is the one that holds the lock `name`, and
// the lock's fencing token serves as its term. While campaign() runs, no other thread may use the
// object.
class Election {
 public:
  Election(LockSession& session, std::string name) : session_(session), name_(std::move(name)) {}
  // Waits to be elected, and returns the term.
  [[nodiscard]] Result<uint64_t> campaign(Duration wait = kWaitForever);
  void resign() { held_.release(); }
  [[nodiscard]] bool is_leader() const { return !held_.lost(); }
  // The fence of this candidate's last term, for the writes of a leader.
  [[nodiscard]] Fence fence() const { return held_.fence(); }
  // Returns owner and term of the leader; kNotFound if there is none.
  [[nodiscard]] Result<LockHolder> leader() { return session_.holder(name_); }

 private:
  LockSession& session_;
  const std::string name_;
  LockGuard held_;
};

// Blocks until `parties` processes have arrived, and then resets for the next round. It counts
// arrivals in the key NAME/arrived, so clients in other languages can take part. A party that dies
// after its arrival still counts. Each party needs its own Barrier object.
class Barrier {
 public:
  Barrier(Database& database, std::string name, uint32_t parties);
  Barrier(Client& client, std::string name, uint32_t parties);
  // Waits for the other parties. Returns this party's zero-based arrival index, or kTimeout. After
  // a failure, this party still counts as arrived, and calling wait() again resumes the same wait.
  [[nodiscard]] Result<uint32_t> wait(Duration timeout);

 private:
  const std::function<Result<int64_t>()> arrive_;
  const std::function<Result<int64_t>()> count_arrivals_;
  const uint32_t parties_;
  int64_t arrival_ = 0;  // the arrival counter after this party arrived; 0 if it is not waiting
};

}  // namespace quorate
