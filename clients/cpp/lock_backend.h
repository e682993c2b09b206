// SPDX-License-Identifier: Apache-2.0
// Backend: the lock operations of one owner, for an embedded node or a remote cluster. LockSession
// is built on this interface.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <string>
#include <utility>
#include <vector>

#include "base/status.h"
#include "base/time.h"
#include "cli/client/lease_clock.h"
#include "quorate/locks.h"
#include "service/lock/answers.h"

namespace quorate::locks {

struct Item {
  using Mode = LockMode;

  std::string name;
  Mode mode = Mode::kExclusive;
  uint64_t permits = 0;  // `permits` and `limit` are set only for a semaphore
  uint64_t limit = 0;
  uint64_t held = 0;  // the session's hold count (or permits) before this request
};

// Returns a new idempotency key.
[[nodiscard]] std::string new_key();
// Returns true if the outcome is unknown because the cluster no longer remembers the idempotency
// key.
[[nodiscard]] bool is_forgotten(const Status& status);

// The idempotency key of a command.
struct Once {
  std::string key = new_key();
  client::LeaseClock::time_point sent = {};  // when the key was first sent; zero if never
};

// Claim: a request to acquire or upgrade locks, with the idempotency key that makes it safe to
// retry.
struct Claim {
  std::vector<Item> items;
  Duration wait = {};
  bool is_upgrade = false;  // an upgrade has exactly one item
  Once once = {.key = {}};  // the idempotency key of the newest attempt
  uint64_t ticket = 0;      // the queued wait that this attempt continues; 0 if none

  void begin(Duration the_wait, uint64_t the_ticket = 0) {
    wait = the_wait;
    ticket = the_ticket;
    once = {.sent = client::LeaseClock::now()};
  }
};

// Return: a request to release a lock. Its idempotency key ensures that it is applied only once.
struct Return {
  std::string name;
  uint64_t count = 1;
  // How many holds of the lock the owner should have left after the release; UINT64_MAX if unknown.
  // It shows whether the release was applied, if the cluster has forgotten the idempotency key.
  uint64_t kept = 0;
  Once once = {.sent = client::LeaseClock::now()};
};

// The locks that an owner currently holds, and its wait.
struct Owner {
  struct Hold {
    uint64_t token = 0;
    uint64_t count = 0;
    bool is_exclusive = false;
  };
  std::map<std::string, Hold> held = {};  // one page, sorted by name
  uint64_t ticket = 0;                    // the pending wait; 0 if none
};

// Asker: says on whose behalf a call is made, which determines its timeout. kSession is a call of
// the application. kKeeper is the background thread that renews the lease; it calls renew() and
// read_owner(), possibly during a kSession call. kSettler marks the cleanup calls give_back() and
// resolve_claim(), which run on either thread but never on both at once.
enum class Asker : uint8_t { kSession, kKeeper, kSettler };

class Backend {
 public:
  virtual ~Backend() = default;
  // Returns the lease of an existing owner with this name; kNotFound if there is none.
  [[nodiscard]] virtual Result<Duration> lease() = 0;
  // Creates the owner. If it already exists, its lease is changed to `lease`, and the result is
  // false.
  [[nodiscard]] virtual Result<bool> open(Duration lease) = 0;
  // Renews the lease. Returns how many locks have been force-released (broken) from this owner so
  // far.
  [[nodiscard]] virtual Result<uint64_t> renew() = 0;
  // Returns the page of held locks after the name `after`. The page is empty at the end.
  [[nodiscard]] virtual Result<Owner> read_owner(const std::string& after, Asker asker) = 0;
  virtual void close() = 0;
  // Returns the token. Fails with kTimeout if the lock does not become free in time, or with
  // kPreconditionFailed if `wait` was zero. Fails with kUnavailable or kUnknownOutcome if no node
  // responds for long, or once `is_over`, which is polled, returns true. The caller must then find
  // out the outcome with resolve_claim().
  using IsOver = std::function<bool()>;
  [[nodiscard]] virtual Result<uint64_t> acquire(Claim& claim, const IsOver& is_over) = 0;
  // Cancels a lock request whose outcome is unknown. Returns the token if the lock had already been
  // granted, and otherwise 0.
  [[nodiscard]] virtual Result<uint64_t> resolve_claim(const Claim& claim) = 0;
  [[nodiscard]] virtual Result<uint64_t> downgrade(const std::string& name) = 0;
  // Releases a lock. Safe to retry for the whole lease: if the cluster has forgotten the
  // idempotency key, the owner's hold count shows whether the release was applied.
  [[nodiscard]] Status give_back(const Return& what);

  // info(), list() and break_lock() work like those of LockSession.
  [[nodiscard]] virtual Result<LockInfo> info(const std::string& name) = 0;
  [[nodiscard]] virtual Result<std::vector<LockState>> list(const std::string& prefix,
                                                            const std::string& after) = 0;
  [[nodiscard]] virtual Result<uint64_t> break_lock(const std::string& name,
                                                    const std::string& owner) = 0;

 protected:
  [[nodiscard]] virtual Status send_back(const Return& what) = 0;
  // The outcome of a lock request. If the cluster has forgotten the request's idempotency key,
  // fate_of() derives the outcome from the locks that the owner holds and waits for.
  struct Fate {
    uint64_t token = 0;   // 0: it was not granted
    uint64_t ticket = 0;  // the pending wait; 0 if none
  };
  [[nodiscard]] Result<Fate> fate_of(const Claim& claim, Asker asker);
  // Recovers a lock request after the cluster has forgotten its idempotency key. Returns the
  // fencing token if the lock was granted. If not, returns 0 and prepares `claim` to be sent again:
  // it gets a new key, the remaining wait time, and the ticket (id) of its wait, if any. With the
  // ticket, the cluster continues that wait or reports its grant. Fails with kTimeout after `end`,
  // or with kUnknownOutcome if no node responds until then.
  [[nodiscard]] Result<uint64_t> resume(Claim& claim, client::LeaseClock::time_point end,
                                        const IsOver& is_over);
};

// VerbBackend: the code that both backends share. It maps each operation to a command or query
// ("verb") of the lock service and interprets the result. `Self` provides the transport, waits and
// retries:
//
//   Result<T> call<T>(verb, asker, once, take)
//
// sends a query, or a command with the idempotency key `once`. `take` converts the result to T
// while its views are valid.

namespace lock = service::lock;

[[nodiscard]] LockInfo lock_info_of(const lock::LockDetails& details);
[[nodiscard]] std::vector<LockState> states_of(const lock::LockPage& page);
[[nodiscard]] Owner owner_of(const lock::OwnerDetails& details);
// These build the command for a lock request. The command contains views into `claim` and `who`.
[[nodiscard]] lock::Acquire acquire_of(const Claim& claim, const lock::OwnerRef& who);
[[nodiscard]] lock::Upgrade upgrade_of(const Claim& claim, const lock::OwnerRef& who);

template <class Self>
class VerbBackend : public Backend {
 public:
  explicit VerbBackend(const LockSessionOptions& options)
      : domain_(options.domain), owner_(options.owner) {}

  Result<Duration> lease() override {
    return send(lock::OwnerOf{who()}, [](const lock::OwnerDetails& owner) { return owner.lease; });
  }
  Result<Owner> read_owner(const std::string& after, Asker asker) override {
    return send(lock::OwnerOf{who(), after}, owner_of, asker);
  }
  Result<bool> open(Duration lease) override {
    return send(lock::Open{who(), lease}, [](const lock::Owned& owned) { return owned.opened; });
  }
  Result<uint64_t> renew() override {
    const auto broken = [](const lock::Owned& owned) { return owned.broken; };
    return send(lock::Renew{who()}, broken, Asker::kKeeper);
  }
  void close() override {
    (void)send(lock::Close{who()}, [](const lock::Closed&) { return true; });
  }
  Result<uint64_t> resolve_claim(const Claim& claim) override {
    const Result<Fate> fate = ask_again(claim);
    RETURN_IF_ERROR(fate);
    if (fate->ticket == 0) {
      return fate->token;
    }
    const lock::Ticket ticket(fate->ticket);
    const auto cancelled = [](const lock::Cancelled& said) { return said.cancelled; };
    const Result<bool> is_cancelled = send(lock::Cancel{who(), ticket}, cancelled, Asker::kSettler);
    RETURN_IF_ERROR(is_cancelled);
    if (*is_cancelled) {
      return 0;
    }
    // The cancel came too late, so the wait may have been granted in the meantime.
    const auto token = [ticket](const lock::WaitStatus& wait) -> uint64_t {
      const bool is_granted = wait.ticket == ticket && wait.state == lock::WaitState::kGranted;
      return is_granted ? wait.token.value() : 0;
    };
    return send(lock::WaitOf{who()}, token, Asker::kSettler);
  }
  Result<uint64_t> downgrade(const std::string& name) override {
    return send(lock::Downgrade{who(), name},
                [](const lock::Acquired& acquired) { return acquired.token.value(); });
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
                [](const lock::Broken& broken) { return broken.count; });
  }

 protected:
  Status send_back(const Return& what) override {
    const auto left = [](const lock::Released& released) { return released.left; };
    return send(lock::Release{who(), what.name, what.count}, left, Asker::kSettler, what.once)
        .status();
  }
  [[nodiscard]] lock::OwnerRef who() const { return {domain_, owner_}; }
  // Calls `use` with the Acquire or Upgrade for the claim, and returns its result.
  template <class Use>
  auto with_verb(const Claim& claim, Use use) const {
    return claim.is_upgrade ? use(upgrade_of(claim, who())) : use(acquire_of(claim, who()));
  }

 private:
  template <class V, class Take>
  auto send(const V& verb, Take take, Asker asker = Asker::kSession, const Once& once = {})
      -> Result<std::invoke_result_t<Take, const typename V::Answer&>> {
    using T = std::invoke_result_t<Take, const typename V::Answer&>;
    return static_cast<Self&>(*this).template call<T>(verb, asker, once, take);
  }
  // Finds out the state of a lock request by repeating it with the same idempotency key.
  // `background` makes the call return at once, with either the grant or the ticket of the wait.
  Result<Fate> ask_again(const Claim& claim) {
    const auto fate_in = [](const lock::Acquired& said) {
      return said.granted ? Fate{.token = said.token.value()} : Fate{.ticket = said.ticket.value()};
    };
    const Result<Fate> fate = with_verb(claim, [&](auto verb) {
      verb.background = true;
      return send(verb, fate_in, Asker::kSettler, claim.once);
    });
    return is_forgotten(fate.status()) ? fate_of(claim, Asker::kSettler) : fate;
  }

  const lock::DomainId domain_;
  const std::string owner_;
};

// The key in which a barrier counts arrivals. The clients of all languages use the same key.
[[nodiscard]] inline std::string barrier_key(const std::string& name) { return name + "/arrived"; }

}  // namespace quorate::locks
