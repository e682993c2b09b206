// SPDX-License-Identifier: Apache-2.0
// Door: the lock verbs of one owner, wherever the cluster is: in this process, or in others.
// lock_session.cc uses it for both cases.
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
  uint64_t permits = 0;  // of a semaphore
  uint64_t limit = 0;
  uint64_t held = 0;  // levels or permits that the session had before
};

// A new unique key for a claim or a return.
[[nodiscard]] std::string new_key();
// True if the cluster may have done the command and has forgotten its key.
[[nodiscard]] bool is_forgotten(const Status& status);

// The key under which a command counts once.
struct Once {
  std::string key = new_key();
  client::LeaseClock::time_point sent = {};  // first with this key; zero: this is the first time
};

// An acquire or an upgrade in a form that can be repeated: with one key it counts once.
struct Claim {
  std::vector<Item> items;
  Duration wait = {};
  bool is_upgrade = false;  // of the one item
  Once once = {.key = {}};  // of the newest try
  uint64_t ticket = 0;      // of the wait that it continues; 0: of none

  void begin(Duration the_wait, uint64_t the_ticket = 0) {
    wait = the_wait;
    ticket = the_ticket;
    once = {.sent = client::LeaseClock::now()};
  }
};

// A release that counts once, however often it is sent.
struct Return {
  std::string name;
  uint64_t count = 1;
  uint64_t kept =
      0;  // how often the owner has the lock afterwards, if that is known; else UINT64_MAX
  Once once = {.sent = client::LeaseClock::now()};
};

// The locks that an owner holds at the moment, and its wait.
struct Owner {
  struct Hold {
    uint64_t token = 0;
    uint64_t count = 0;
    bool is_exclusive = false;
  };
  std::map<std::string, Hold> held = {};  // a page of them, in the order of names
  uint64_t ticket = 0;                    // of its wait; 0: it does not wait
};

// The keeper thread calls renew(), and read_owner() as kKeeper, while another call may be in
// progress on the session's thread. give_back() and resolve_claim(), which looks as kSettler, may
// also be called by both threads, but one at a time.
enum class Asker : uint8_t { kSession, kKeeper, kSettler };

class Backend {
 public:
  virtual ~Backend() = default;
  // The lease of an owner who already uses this name; kNotFound if there is none.
  [[nodiscard]] virtual Result<Duration> lease() = 0;
  // Returns false if the owner already existed; its lease is changed to this one.
  [[nodiscard]] virtual Result<bool> open(Duration lease) = 0;
  // Returns how many of the owner's locks were taken from it by a break so far.
  [[nodiscard]] virtual Result<uint64_t> renew() = 0;
  // The page of locks begins after the name `after`; it is empty after the last one.
  [[nodiscard]] virtual Result<Owner> read_owner(const std::string& after, Asker asker) = 0;
  virtual void close() = 0;
  // Returns the token. kTimeout if the lock does not become free in time, kPreconditionFailed if
  // `wait` was zero. kUnavailable or kUnknownOutcome if no node answered for long, or once
  // `is_over`, which is called now and then, returns true: then only resolve_claim() finds out the
  // outcome.
  using IsOver = std::function<bool()>;
  [[nodiscard]] virtual Result<uint64_t> acquire(Claim& claim, const IsOver& is_over) = 0;
  // Ends the wait of a claim. Returns the token if the lock was granted before, otherwise 0.
  [[nodiscard]] virtual Result<uint64_t> resolve_claim(const Claim& claim) = 0;
  [[nodiscard]] virtual Result<uint64_t> downgrade(const std::string& name) = 0;
  // May be repeated for as long as the lease lives: if the cluster has forgotten the key, the owner
  // shows whether it was done.
  [[nodiscard]] Status give_back(const Return& what);

  // These are the same as in LockSession.
  [[nodiscard]] virtual Result<LockInfo> info(const std::string& name) = 0;
  [[nodiscard]] virtual Result<std::vector<LockState>> list(const std::string& prefix,
                                                            const std::string& after) = 0;
  [[nodiscard]] virtual Result<uint64_t> break_lock(const std::string& name,
                                                    const std::string& owner) = 0;

 protected:
  [[nodiscard]] virtual Status send_back(const Return& what) = 0;
  // The cluster forgets the key of a claim after a while, but the owner shows what became of it.
  struct Fate {
    uint64_t token = 0;   // 0: it was not granted
    uint64_t ticket = 0;  // of its wait; 0: it does not wait
  };
  [[nodiscard]] Result<Fate> fate_of(const Claim& claim, Asker asker);
  // Returns the token if such a claim was granted. Otherwise returns 0, and the claim has a new
  // key, the time that is left, and the ticket of its wait: if it is sent again, it continues that
  // wait, gets the token if the wait was granted since, or begins a new one.
  // kTimeout after `end`; kUnknownOutcome if no node answers until then.
  [[nodiscard]] Result<uint64_t> resume(Claim& claim, client::LeaseClock::time_point end,
                                        const IsOver& is_over);
};

// VerbBackend: the part of a Door that is the same wherever the cluster is: which declared verb a
// call becomes, and what its answer means. `Self` carries the verbs, and decides on waits and
// retries:
//
//   Result<T> call<T>(verb, asker, once, take)
//
// sends a query, or a command under the key `once`. `take` converts the answer to T while its views
// are valid.

namespace lock = service::lock;

[[nodiscard]] LockInfo lock_info_of(const lock::LockDetails& details);
[[nodiscard]] std::vector<LockState> states_of(const lock::LockPage& page);
[[nodiscard]] Owner owner_of(const lock::OwnerDetails& details);
// The views in these verbs are valid for as long as the claim and the owner are.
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
  // Returns what `use` returns for the verb of the claim.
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
  // If a claim is repeated under its key in the background, it returns at once: granted, or with
  // the ticket of its wait.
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

// The key in which a barrier counts who has come, in whichever language it was made.

[[nodiscard]] inline std::string barrier_key(const std::string& name) { return name + "/arrived"; }

}  // namespace quorate::locks
