// SPDX-License-Identifier: Apache-2.0
// The answers of the lock service. Their bytes follow from fields() (verb/rules.h).
//
// Inside the machine the views of an answer point into it; decoded, into the bytes given.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <variant>
#include <vector>

#include "base/ids.h"
#include "base/status.h"
#include "base/time.h"
#include "service/lock/commands.h"
#include "service/lock/queries.h"

namespace quorate::service::lock {

// The answers of the lock service to commands, and to queries about waits.

// The numbers are in the log and in snapshots.
enum class WaitState : uint8_t {
  kNone = 0,  // it never waited
  kWaiting = 1,
  kGranted = 2,
  kTimedOut = 3,
  kCancelled = 4,
  kBroken = 5,    // somebody broke a lock that the wait was built on
  kDeadlock = 6,  // it was the victim of one, through several domains
};

// Ends of leases and waits are shown with what is left until then.
inline constexpr Rule kLeaseEnd = {.left = "lease_left"};
inline constexpr Rule kDeadline = {.left = "wait_left"};
inline constexpr Rule kIfAny = {.omit_default = true};

struct Owned {              // open, renew
  OwnerNumber number = {};  // of this life of the owner
  bool opened = false;      // it was not there before
  Stamp lease_end = {};
  uint64_t broken = 0;  // locks that were taken from it (Break), in this life
  static void fields(auto& self, auto& io) {
    io("number", self.number);
    io("opened", self.opened);
    io("lease_end", self.lease_end, kLeaseEnd);
    io("broken", self.broken);
  }
  bool operator==(const Owned&) const = default;
};

struct Closed {           // close
  uint64_t released = 0;  // locks
  static void fields(auto& self, auto& io) { io("released", self.released); }
  bool operator==(const Closed&) const = default;
};

// Acquire, upgrade, downgrade. If it is not granted, it is queued: see WaitOf.
struct Acquired {
  bool granted = false;
  Token token = {};    // the greatest of the items'; that of each which was not held before
  Ticket ticket = {};  // if queued, as the next two
  uint64_t ahead = 0;  // waits that are served before, at most, of the longest queue
  Stamp deadline = {};
  Stamp lease_end = {};
  static void fields(auto& self, auto& io) {
    io("granted", self.granted);
    if (self.granted) {
      io("token", self.token);
    } else {
      io("ticket", self.ticket);
      io("ahead", self.ahead);
      io("deadline", self.deadline, kDeadline);
    }
    io("lease_end", self.lease_end, kLeaseEnd);
  }
  static Acquired example() { return {.granted = true, .token = Token(17)}; }
  bool operator==(const Acquired&) const = default;
};

struct Released {     // release
  uint64_t left = 0;  // levels of re-entrance, or permits, that are still held
  static void fields(auto& self, auto& io) { io("left", self.left); }
  bool operator==(const Released&) const = default;
};

struct Cancelled {         // cancel
  bool cancelled = false;  // false: it waited no more
  static void fields(auto& self, auto& io) { io("cancelled", self.cancelled); }
  bool operator==(const Cancelled&) const = default;
};

struct Broken {        // break
  uint64_t count = 0;  // holders
  static void fields(auto& self, auto& io) { io("count", self.count); }
  bool operator==(const Broken&) const = default;
};

struct Expired {  // expire
  uint64_t owners = 0;
  uint64_t waits = 0;
  static void fields(auto& self, auto& io) {
    io("owners", self.owners);
    io("waits", self.waits);
  }
  bool operator==(const Expired&) const = default;
};

struct WaitStatus {  // WaitOf
  WaitState state = WaitState::kNone;
  Ticket ticket = {};  // of the last wait
  Token token = {};    // if granted
  uint64_t ahead = 0;  // if waiting
  Stamp deadline = {};
  Stamp lease_end = {};
  std::string_view cycle = {};  // of a deadlock
  static void fields(auto& self, auto& io) {
    io("state", self.state);
    io("ticket", self.ticket);
    io("token", self.token);
    io("ahead", self.ahead);
    io("deadline", self.deadline);
    io("lease_end", self.lease_end);
    io("cycle", self.cycle);
  }
  // Clients see only what belongs to its state.
  static void show(const WaitStatus& wait, auto& io) {
    io("state", wait.state);
    if (wait.state != WaitState::kNone) {
      io("ticket", wait.ticket);
    }
    if (wait.state == WaitState::kGranted) {
      io("token", wait.token);
    }
    if (wait.state == WaitState::kWaiting) {
      io("ahead", wait.ahead);
      io("deadline", wait.deadline, kDeadline);
    }
    if (wait.state == WaitState::kDeadlock) {
      io("cycle", wait.cycle);
    }
  }
  struct Shown;
  [[nodiscard]] Shown shown() const;
  bool operator==(const WaitStatus&) const = default;
};
struct WaitStatus::Shown {
  const WaitStatus& wait;
  static void fields(auto& self, auto& io) {
    show(self.wait, io);
    io("lease_end", self.wait.lease_end, kLeaseEnd);
  }
};
inline WaitStatus::Shown WaitStatus::shown() const { return {*this}; }

struct Alive {  // heartbeat
  struct Life {
    OwnerNumber number = {};  // none: there is no such owner, or no more
    Stamp lease_end = {};     // if it is not heard again
    uint64_t broken = 0;      // as in Owned: whoever sees it grow asks what it still holds
    static void fields(auto& self, auto& io) {
      io("number", self.number);
      io("lease_end", self.lease_end);
      io("broken", self.broken);
    }
    bool operator==(const Life&) const = default;
  };
  std::vector<Life> lives = {};  // of each that was named
  static void fields(auto& self, auto& io) { io("lives", self.lives); }
  bool operator==(const Alive&) const = default;
};

}  // namespace quorate::service::lock

namespace quorate::verb {
template <>
inline constexpr std::array<std::string_view, 7> kNamesOf<service::lock::WaitState> = {
    "none", "waiting", "granted", "timed_out", "cancelled", "broken", "deadlock"};
}  // namespace quorate::verb

namespace quorate::service::lock {

// The data of locks and owners that clients can query.

struct Holder {
  std::string_view owner = {};
  Mode mode = Mode::kShared;
  uint64_t count = 0;  // levels of re-entrance, or permits
  Token token = {};
  Stamp since = {};
  static void fields(auto& self, auto& io) {
    io("owner", self.owner);
    io("mode", self.mode);
    io("count", self.count);
    io("token", self.token);
    io("since", self.since);
  }
  bool operator==(const Holder&) const = default;
};

struct Waiter {
  std::string_view owner = {};
  Mode mode = Mode::kShared;
  uint64_t permits = 0;
  bool is_upgrade = false;
  Ticket ticket = {};
  Stamp since = {};
  Stamp deadline = {};
  static void fields(auto& self, auto& io) {
    io("owner", self.owner);
    io("mode", self.mode);
    io("permits", self.permits, kIfAny);
    io("upgrade", self.is_upgrade);
    io("ticket", self.ticket);
    io("since", self.since);
    io("deadline", self.deadline, kDeadline);
  }
  bool operator==(const Waiter&) const = default;
};

struct LockDetails {          // info
  uint64_t limit = 0;         // of a semaphore; else 0
  uint64_t used = 0;          // permits
  uint64_t holder_count = 0;  // the lists may be cut
  uint64_t waiter_count = 0;
  std::vector<Holder> holders = {};  // in the order of the owners' births
  std::vector<Waiter> waiters = {};  // in the order of service
  Duration held_p50 = {};            // of earlier holds of locks of its kind (HoldTimes)
  Duration held_p99 = {};
  static void fields(auto& self, auto& io) {
    io("limit", self.limit, kIfAny);
    io("used", self.used, kIfAny);
    io("holder_count", self.holder_count);
    io("waiter_count", self.waiter_count);
    io("holders", self.holders);
    io("waiters", self.waiters);
    io("held_p50", self.held_p50, kIfAny);
    io("held_p99", self.held_p99, kIfAny);
  }
  bool operator==(const LockDetails&) const = default;
};

struct LockSummary {
  std::string_view name = {};
  Mode mode = Mode::kShared;  // as it is held; of the first waiter if nobody holds it
  uint64_t limit = 0;
  uint64_t used = 0;
  uint64_t holders = 0;
  uint64_t waiters = 0;
  std::string_view owner = {};  // the first of the holders; nobody's while nobody holds it
  Token token = {};             // the greatest of the holders' (of the first of very many)
  static void fields(auto& self, auto& io) {
    io("name", self.name);
    io("mode", self.mode);
    io("limit", self.limit, kIfAny);
    io("used", self.used, kIfAny);
    io("holders", self.holders);
    io("waiters", self.waiters);
    io("owner", self.owner, kIfAny);
    io("token", self.token, kIfAny);
  }
  bool operator==(const LockSummary&) const = default;
};

struct LockPage {  // list
  std::vector<LockSummary> locks = {};
  bool more = false;  // go on after the last of them
  static void fields(auto& self, auto& io) {
    io("locks", self.locks);
    io("more", self.more);
  }
  bool operator==(const LockPage&) const = default;
};

struct Held {
  std::string_view name = {};
  Mode mode = Mode::kShared;
  uint64_t count = 0;
  Token token = {};
  static void fields(auto& self, auto& io) {
    io("name", self.name);
    io("mode", self.mode);
    io("count", self.count);
    io("token", self.token);
  }
  bool operator==(const Held&) const = default;
};

struct OwnerDetails {  // OwnerOf
  OwnerNumber number = {};
  Duration lease = {};
  bool is_transient = false;  // it goes with the last of its locks
  uint64_t held_count = 0;
  std::vector<Held> held = {};  // in the order of names; may be cut
  WaitStatus wait = {};
  std::vector<std::string_view> waits_for = {};
  uint64_t broken = 0;  // as in Owned
  static void fields(auto& self, auto& io) {
    io("number", self.number);
    io("lease", self.lease);
    io("transient", self.is_transient);
    io("held_count", self.held_count);
    io("held", self.held);
    io("wait", self.wait);
    io("waits_for", self.waits_for);
    io("broken", self.broken);
  }
  struct Shown;
  [[nodiscard]] Shown shown() const;
  bool operator==(const OwnerDetails&) const = default;
};

// Clients see the end of its lease among its own fields, and what it waits for with its wait.
struct OwnerDetails::Shown {
  struct Name {
    std::string_view name = {};
    static void fields(auto& self, auto& io) { io("name", self.name); }
    bool operator==(const Name&) const = default;
  };
  struct Wait {
    WaitStatus status = {};
    std::vector<Name> locks = {};
    static void fields(auto& self, auto& io) {
      WaitStatus::show(self.status, io);
      io("locks", self.locks);
    }
    bool operator==(const Wait&) const = default;
  };
  const OwnerDetails& owner;
  Wait wait;
  static void fields(auto& self, auto& io) {
    io("number", self.owner.number);
    io("lease", self.owner.lease);
    io("transient", self.owner.is_transient);
    io("lease_end", self.owner.wait.lease_end, kLeaseEnd);
    io("broken", self.owner.broken);
    io("held_count", self.owner.held_count);
    io("held", self.owner.held);
    io("wait", self.wait);
  }
};
inline OwnerDetails::Shown OwnerDetails::shown() const {
  Shown shown{*this, {wait, {}}};
  for (const std::string_view name : waits_for) {
    shown.wait.locks.push_back({name});
  }
  return shown;
}

struct Usage {  // stats
  static constexpr Rule kLocks = {.text = "Locks in use.", .metric = "locks"};
  static constexpr Rule kHolds = {.text = "Holds of locks.", .metric = "holds"};
  static constexpr Rule kWaits = {.text = "Owners that wait.", .metric = "waits"};
  static constexpr Rule kOwners = {.text = "Owners of locks.", .metric = "owners"};
  static constexpr Rule kGrants = {.text = "Grants.", .metric = "grants", .counter = true};
  static constexpr Rule kQueued = {.text = "Waits begun.", .metric = "queued", .counter = true};
  static constexpr Rule kTimedOut = {
      .text = "Waits that timed out.", .metric = "timed_out", .counter = true};
  static constexpr Rule kLeasesLost = {
      .text = "Owners whose lease ended.", .metric = "leases_lost", .counter = true};
  static constexpr Rule kBroken = {
      .text = "Holds that were broken.", .metric = "broken", .counter = true};
  static constexpr Rule kDetected = {
      .text = "Deadlocks.", .metric = "deadlocks_detected", .counter = true};
  static constexpr Rule kResolved = {.text = "Deadlocks ended by refusing a wait.",
                                     .metric = "deadlocks_resolved",
                                     .counter = true};

  uint64_t locks = 0;
  uint64_t holds = 0;
  uint64_t waits = 0;
  uint64_t owners = 0;
  // Since the group was born:
  uint64_t grants = 0;
  uint64_t queued = 0;
  uint64_t timed_out = 0;
  uint64_t leases_lost = 0;
  uint64_t broken = 0;
  uint64_t deadlocks_detected = 0;
  uint64_t deadlocks_resolved = 0;
  static void fields(auto& self, auto& io) {
    io("locks", self.locks, kLocks);
    io("holds", self.holds, kHolds);
    io("waits", self.waits, kWaits);
    io("owners", self.owners, kOwners);
    io("grants", self.grants, kGrants);
    io("queued", self.queued, kQueued);
    io("timed_out", self.timed_out, kTimedOut);
    io("leases_lost", self.leases_lost, kLeasesLost);
    io("broken", self.broken, kBroken);
    io("deadlocks_detected", self.deadlocks_detected, kDetected);
    io("deadlocks_resolved", self.deadlocks_resolved, kResolved);
  }
  bool operator==(const Usage&) const = default;
};

// Edges: the graph of who waits for whom, in the form in which groups send it to the search for
// deadlocks (detector.h).

// Blocker: an owner that keeps an item of a wait from being served. The item is served when all
// blockers without a count are gone, and the permits of the others, with those asked for, are
// within the limit.
struct Blocker {
  std::string_view owner = {};
  uint64_t count = 0;  // permits that it holds
  static void fields(auto& self, auto& io) {
    io("owner", self.owner);
    io("count", self.count);
  }
  bool operator==(const Blocker&) const = default;
};

struct WaitEdges {
  struct Item {
    std::string_view name = {};
    uint64_t permits = 0;  // of a semaphore, as the limit
    uint64_t limit = 0;
    std::vector<Blocker> blockers = {};
    static void fields(auto& self, auto& io) {
      io("name", self.name);
      io("permits", self.permits);
      io("limit", self.limit);
      io("blockers", self.blockers);
    }
    bool operator==(const Item&) const = default;
  };
  OwnerRef who = {};
  Ticket ticket = {};
  Stamp since = {};
  std::vector<Item> items = {};
  static void fields(auto& self, auto& io) {
    io("", self.who);
    io("ticket", self.ticket);
    io("since", self.since);
    io("items", self.items);
  }
  bool operator==(const WaitEdges&) const = default;
  // Counts against the limit for edges.
  [[nodiscard]] size_t size() const {
    size_t sum = 1;
    for (const Item& item : items) {
      sum += item.blockers.size();
    }
    return sum;
  }
};

struct Graph {  // edges
  std::vector<WaitEdges> waits = {};
  bool cut = false;  // there was more than an answer may hold
  static void fields(auto& self, auto& io) {
    io("waits", self.waits);
    io("cut", self.cut);
  }
  bool operator==(const Graph&) const = default;
};

using Answer = std::variant<Status, Owned, Closed, Acquired, Released, Cancelled, Broken, Expired,
                            WaitStatus, LockDetails, LockPage, OwnerDetails, Usage, Alive, Graph>;

[[nodiscard]] inline std::string_view name_of(Mode mode) {
  return kNamesOf<Mode>[static_cast<size_t>(mode)];
}
[[nodiscard]] inline std::string_view name_of(WaitState state) {
  return kNamesOf<WaitState>[static_cast<size_t>(state)];
}

}  // namespace quorate::service::lock
