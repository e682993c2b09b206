// SPDX-License-Identifier: Apache-2.0
// The lock interface to a cluster that this process is part of, and the barrier in its keys.
#include <unistd.h>

#include <algorithm>
#include <cstdlib>
#include <future>
#include <memory>
#include <random>
#include <thread>

#include "clients/cpp/remote/lock_barrier.h"
#include "clients/cpp/remote/lock_state.h"
#include "quorate/database.h"
#include "service/lock/api.h"
#include "state/sessions.h"

namespace quorate {

namespace lock = service::lock;

namespace {

using Clock = client::LeaseClock;
using client::nanos;

constexpr Duration kTimeout = Duration::seconds(10);
constexpr std::chrono::milliseconds kPause(50);
// How often a waiting call checks whether it may continue.
constexpr std::chrono::milliseconds kBetweenLooks(500);

std::string new_owner() {
  std::random_device random;
  return "embedded:" + std::to_string(getpid()) + ":" + std::to_string(random());
}

lock::Mode mode_of(locks::Item::Mode mode) {
  switch (mode) {
    case locks::Item::Mode::kShared: return lock::Mode::kShared;
    case locks::Item::Mode::kPermits: return lock::Mode::kPermits;
    case locks::Item::Mode::kExclusive: break;
  }
  return lock::Mode::kExclusive;
}

LockMode mode_of(lock::Mode mode) {
  switch (mode) {
    case lock::Mode::kShared: return LockMode::kShared;
    case lock::Mode::kPermits: return LockMode::kPermits;
    case lock::Mode::kExclusive: break;
  }
  return LockMode::kExclusive;
}

LockInfo lock_info_of(const lock::LockDetails& details) {
  LockInfo info = {.holder_count = details.holder_count,
                   .waiter_count = details.waiter_count,
                   .holders = {},
                   .waiters = {}};
  for (const lock::Holder& holder : details.holders) {
    info.holders.push_back({.owner = std::string(holder.owner),
                            .mode = mode_of(holder.mode),
                            .count = holder.count,
                            .token = holder.token.value()});
  }
  for (const lock::Waiter& waiter : details.waiters) {
    info.waiters.push_back({.owner = std::string(waiter.owner),
                            .mode = mode_of(waiter.mode),
                            .count = waiter.permits});
  }
  return info;
}

std::vector<LockState> states_of(const lock::LockPage& page) {
  std::vector<LockState> states;
  for (const lock::LockSummary& lock : page.locks) {
    states.push_back({.name = std::string(lock.name),
                      .mode = mode_of(lock.mode),
                      .limit = lock.limit,
                      .used = lock.used,
                      .holders = lock.holders,
                      .waiters = lock.waiters,
                      .owner = std::string(lock.owner),
                      .token = lock.token.value()});
  }
  return states;
}

class EmbeddedDoor final : public locks::Door {
 public:
  EmbeddedDoor(Database& database, const LockSessionOptions& options)
      : database_(database),
        domain_(options.domain),
        owner_(options.owner),
        patience_(std::min(Duration::nanos(options.lease.nanos() / 3), kTimeout)) {}

  Result<Duration> lease() override {
    return ask<Duration>(lock::OwnerOf{who(), {}}, {},
                         [](const lock::OwnerDetails& owner) { return owner.lease; });
  }
  Result<bool> open(Duration lease) override {
    return write<bool>(lock::Open{who(), lease},
                       [](const lock::Owned& owned) { return owned.opened; });
  }
  Result<uint64_t> renew() override {
    return write<uint64_t>(lock::Renew{who()},
                           [](const lock::Owned& owned) { return owned.broken; });
  }
  Result<locks::Owner> look(const std::string& after, locks::Asker) override {
    return ask<locks::Owner>(lock::OwnerOf{who(), after}, {}, [](const lock::OwnerDetails& owner) {
      locks::Owner now;
      for (const lock::Held& each : owner.held) {
        now.held[std::string(each.name)] = {.token = each.token.value(),
                                            .count = each.count,
                                            .is_exclusive = each.mode == lock::Mode::kExclusive};
      }
      now.ticket = owner.wait.state == lock::WaitState::kWaiting ? owner.wait.ticket.value() : 0;
      return now;
    });
  }
  void close() override {
    (void)write<bool>(lock::Close{who()}, [](const lock::Closed&) { return true; });
  }
  // If there is no leader for long, the request is repeated under its key, for as long as it may
  // wait.
  Result<uint64_t> acquire(locks::Claim& claim, const IsOver& is_over) override {
    const Clock::time_point end = Clock::now() + nanos(claim.wait);
    bool is_repeated = false;
    for (;;) {
      const Result<uint64_t> token = wait_for(claim, is_repeated, is_over);
      if (is_forgotten(token.status())) {
        const Result<uint64_t> granted = resume(claim, end, is_over);
        if (!granted.ok() || *granted != 0) {
          return granted;
        }
        is_repeated = false;  // the claim has a new key
        continue;
      }
      const Code code = token.status().code();
      const bool is_weather = code == Code::kUnavailable || code == Code::kUnknownOutcome;
      if (!is_weather || is_over() || Clock::now() >= end) {
        return token;
      }
      is_repeated = true;
      std::this_thread::sleep_for(kPause);
    }
  }
  Result<uint64_t> settle(const locks::Claim& claim) override {
    const auto itself = [](const auto& answer) { return answer; };
    const Result<Fate> fate = ask_again(claim);
    RETURN_IF_ERROR(fate);
    if (fate->ticket == 0) {
      return fate->token;
    }
    const lock::Ticket ticket(fate->ticket);
    const Result<lock::Cancelled> ended =
        ask<lock::Cancelled>(lock::Cancel{who(), ticket}, soon(locks::new_key()), itself);
    RETURN_IF_ERROR(ended);
    if (ended->cancelled) {
      return 0;
    }
    return ask<uint64_t>(
        lock::WaitOf{who()}, {.timeout = patience_}, [ticket](const lock::WaitStatus& wait) {
          const bool is_granted = wait.ticket == ticket && wait.state == lock::WaitState::kGranted;
          return is_granted ? wait.token.value() : 0;
        });
  }
  Result<uint64_t> downgrade(const std::string& name) override {
    return write<uint64_t>(lock::Downgrade{who(), name},
                           [](const lock::Acquired& acquired) { return acquired.token.value(); });
  }
  Status send_back(const locks::Return& what, bool& is_forgotten_now) override {
    const auto key = service::repeated(service::CommandKey::of(what.key), what.age());
    const Result<uint64_t> left =
        ask<uint64_t>(lock::Release{.who = who(), .name = what.name, .count = what.count},
                      {.timeout = patience_, .key = key},
                      [](const lock::Released& released) { return released.left; });
    is_forgotten_now = is_forgotten(left.status());
    return left.status();
  }

  Result<LockInfo> info(const std::string& name) override {
    return ask<LockInfo>(lock::Info{domain_, name}, {}, lock_info_of);
  }
  Result<std::vector<LockState>> list(const std::string& prefix,
                                      const std::string& after) override {
    return ask<std::vector<LockState>>(
        lock::List{.domain = domain_, .prefix = prefix, .after = after}, {}, states_of);
  }
  Result<uint64_t> break_lock(const std::string& name, const std::string& owner) override {
    return write<uint64_t>(lock::Break{domain_, name, owner},
                           [](const lock::Broken& broken) { return broken.count; });
  }

 private:
  [[nodiscard]] lock::OwnerRef who() const { return {domain_, owner_}; }
  // For calls that the keeper thread may make too: a call that hangs must not cost the lease.
  [[nodiscard]] service::CallOptions soon(const std::string& key) const {
    return {.timeout = patience_, .key = service::CommandKey::of(key)};
  }

  // Calls on the node's thread and waits for the answer. `take` converts it to T while its views
  // are valid.
  template <class T, class V, class Take>
  Result<T> ask(const V& verb, const service::CallOptions& options, Take take) {
    std::promise<Result<T>> promise;
    database_.run_with_locks([&](lock::Api& api) {
      api.call(
          verb, options,
          [&promise, take](const Result<typename V::Answer>& answer, const service::Origin&) {
            promise.set_value(answer.ok() ? Result<T>(take(*answer)) : Result<T>(answer.status()));
          });
    });
    return promise.get_future().get();
  }
  // With a key, a command survives a change of leader and counts once.
  template <class T, class V, class Take>
  Result<T> write(const V& verb, Take take) {
    return ask<T>(verb, {.key = service::CommandKey::of(locks::new_key())}, take);
  }

  // If the command is repeated under its key, it returns at once: granted, or with the ticket of
  // its wait.
  Result<Fate> ask_again(const locks::Claim& claim) {
    const auto again = [&](auto verb) {
      verb.background = true;
      return ask<Fate>(verb, {.timeout = patience_, .key = key_of(claim, true)},
                       [](const lock::Acquired& said) {
                         return said.granted ? Fate{.token = said.token.value()}
                                             : Fate{.ticket = said.ticket.value()};
                       });
    };
    const Result<Fate> fate =
        claim.is_upgrade ? again(upgrade_of(claim)) : again(acquire_of(claim));
    return is_forgotten(fate.status()) ? fate_of(claim, locks::Asker::kSettler) : fate;
  }
  static bool is_forgotten(const Status& status) {
    return status.code() == Code::kUnknownOutcome && status.message() == service::kForgotten;
  }
  // A repeated command may wait for as long as its time-out before it is applied.
  static service::CommandKey key_of(const locks::Claim& claim, bool is_repeated) {
    const auto key = service::CommandKey::of(claim.key);
    return is_repeated ? service::repeated(key, claim.age() + kTimeout) : key;
  }

  // The views in the result are valid for as long as the claim is.
  [[nodiscard]] lock::Upgrade upgrade_of(const locks::Claim& claim) const {
    return {who(), claim.items.front().name, claim.wait};
  }
  [[nodiscard]] lock::Acquire acquire_of(const locks::Claim& claim) const {
    lock::Acquire acquire{.who = who(), .wait = claim.wait, .ticket = lock::Ticket(claim.ticket)};
    for (const locks::Item& item : claim.items) {
      acquire.items.push_back({.name = item.name,
                               .mode = mode_of(item.mode),
                               .permits = item.permits,
                               .limit = item.limit});
    }
    return acquire;
  }

  // The callback may come after this function has given up, so it shares ownership of the promise.
  Result<uint64_t> wait_for(const locks::Claim& claim, bool is_repeated, const IsOver& is_over) {
    const auto promise = std::make_shared<std::promise<Result<uint64_t>>>();
    std::future<Result<uint64_t>> token = promise->get_future();
    std::promise<uint64_t> begun;
    database_.run_with_locks([&](lock::Api& api) {
      const service::CallOptions options = {.timeout = kTimeout, .key = key_of(claim, is_repeated)};
      const auto done = [promise](const Result<lock::Acquired>& acquired, const service::Origin&) {
        promise->set_value(acquired.ok() ? Result<uint64_t>(acquired->token.value())
                                         : Result<uint64_t>(acquired.status()));
      };
      begun.set_value(claim.is_upgrade ? api.call(upgrade_of(claim), options, done)
                                       : api.call(acquire_of(claim), options, done));
    });
    const uint64_t wait = begun.get_future().get();
    while (token.wait_for(kBetweenLooks) != std::future_status::ready) {
      if (is_over()) {
        database_.run_with_locks([wait](lock::Api& api) { api.give_up(wait); });
        return Status(Code::kUnknownOutcome, "nobody answered in time");
      }
    }
    return token.get();
  }

  Database& database_;
  const lock::DomainId domain_;
  const std::string owner_;
  const Duration patience_;
};

}  // namespace

Result<std::unique_ptr<LockSession>> LockSession::open(Database& database,
                                                       LockSessionOptions options) {
  const bool is_named = !options.owner.empty();
  if (!is_named) {
    options.owner = new_owner();
  }
  auto door = std::make_unique<EmbeddedDoor>(database, options);
  return State::open(std::make_unique<State>(std::move(door), std::move(options), is_named));
}

Barrier::Barrier(Database& database, std::string name, uint32_t parties)
    : come_([&database, key = locks::barrier_key(name)] { return database.increment(key); }),
      arrived_([&database, key = locks::barrier_key(name)]() -> Result<int64_t> {
        const Result<Entry> entry = database.get(key);
        RETURN_IF_ERROR(entry);
        return std::strtoll(entry->value.c_str(), nullptr, 10);
      }),
      parties_(parties) {}

}  // namespace quorate
