// SPDX-License-Identifier: Apache-2.0
// The results of the lock service's commands and queries. Their encoding is derived from fields()
// (verb/rules.h).
//
// The string views of a result point into the state machine or, after decoding, into the encoded
// bytes.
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

// ---- results of commands, and the status of a wait

// These values are stored in the log and in snapshots, and must not change.
enum class WaitState : uint8_t {
  kNone = 0,  // the owner has never waited
  kWaiting = 1,
  kGranted = 2,
  kTimedOut = 3,
  kCancelled = 4,
  // The owner was waiting for a lock that it already held (for example, to upgrade it), and an
  // operator force-released that lock.
  kForceReleased = 5,
  kDeadlock = 6,  // aborted to resolve a deadlock that spans several lock domains (namespaces)
};

// Responses give each lease expiry and deadline as a timestamp. These rules add a second field with
// the remaining time, so that the client need not rely on its own wall clock.
inline constexpr Rule kLeaseEnd = {.remaining_field = "lease_left"};
inline constexpr Rule kDeadline = {.remaining_field = "wait_left"};
inline constexpr Rule kOmitIfDefault = {.omit_default = true};

struct OwnerLease {                   // the result of OpenOwner and Renew
  OwnerIncarnation incarnation = {};  // changes if the owner expires and is opened again
  bool created = false;               // true if the command created the owner
  Stamp lease_end = {};
  // How many locks have been force-released from this owner by Break.
  uint64_t force_released_count = 0;
  static void fields(auto& self, auto& io) {
    io("number", self.incarnation);
    io("opened", self.created);
    io("lease_end", self.lease_end, kLeaseEnd);
    io("broken", self.force_released_count);
  }
  bool operator==(const OwnerLease&) const = default;
};

struct CloseResult {      // the result of CloseOwner
  uint64_t released = 0;  // number of locks that the owner still held
  static void fields(auto& self, auto& io) { io("released", self.released); }
  bool operator==(const CloseResult&) const = default;
};

// The result of Acquire, Upgrade and Downgrade. If `granted` is false, the request has been queued,
// and the query GetWait reports its outcome later.
struct AcquireResult {
  bool granted = false;
  Token token = {};            // the largest fencing token of the requested locks
  Ticket ticket = {};          // `ticket`, `waiters_ahead` and `deadline` are set only if queued
  uint64_t waiters_ahead = 0;  // waiters ahead of this request; with several locks, the maximum
  Stamp deadline = {};
  Stamp lease_end = {};
  static void fields(auto& self, auto& io) {
    io("granted", self.granted);
    if (self.granted) {
      io("token", self.token);
    } else {
      io("ticket", self.ticket);
      io("ahead", self.waiters_ahead);
      io("deadline", self.deadline, kDeadline);
    }
    io("lease_end", self.lease_end, kLeaseEnd);
  }
  static AcquireResult example() { return {.granted = true, .token = Token(17)}; }
  bool operator==(const AcquireResult&) const = default;
};

struct ReleaseResult {
  // How many re-entrant holds, or semaphore permits, the owner still has.
  uint64_t remaining_count = 0;
  static void fields(auto& self, auto& io) { io("left", self.remaining_count); }
  bool operator==(const ReleaseResult&) const = default;
};

struct CancelResult {      // the result of Cancel
  bool cancelled = false;  // false if the wait had already ended
  static void fields(auto& self, auto& io) { io("cancelled", self.cancelled); }
  bool operator==(const CancelResult&) const = default;
};

struct BreakResult {   // the result of Break
  uint64_t count = 0;  // number of holders that lost the lock
  static void fields(auto& self, auto& io) { io("count", self.count); }
  bool operator==(const BreakResult&) const = default;
};

struct ExpireResult {  // the result of ExpireDue: how many owners and waits expired
  uint64_t owners = 0;
  uint64_t waits = 0;
  static void fields(auto& self, auto& io) {
    io("owners", self.owners);
    io("waits", self.waits);
  }
  bool operator==(const ExpireResult&) const = default;
};

struct WaitStatus {  // the result of the query GetWait
  WaitState state = WaitState::kNone;
  Ticket ticket = {};          // identifies the owner's most recent wait
  Token token = {};            // the fencing token, if the state is kGranted
  uint64_t waiters_ahead = 0;  // number of waiters ahead in the queue, if the state is kWaiting
  Stamp deadline = {};
  Stamp lease_end = {};
  std::string_view cycle = {};  // describes the cycle, if the state is kDeadlock
  static void fields(auto& self, auto& io) {
    io("state", self.state);
    io("ticket", self.ticket);
    io("token", self.token);
    io("ahead", self.waiters_ahead);
    io("deadline", self.deadline);
    io("lease_end", self.lease_end);
    io("cycle", self.cycle);
  }
  // Clients see only the fields that are meaningful in the current state.
  static void client_fields(const WaitStatus& wait, auto& io) {
    io("state", wait.state);
    if (wait.state != WaitState::kNone) {
      io("ticket", wait.ticket);
    }
    if (wait.state == WaitState::kGranted) {
      io("token", wait.token);
    }
    if (wait.state == WaitState::kWaiting) {
      io("ahead", wait.waiters_ahead);
      io("deadline", wait.deadline, kDeadline);
    }
    if (wait.state == WaitState::kDeadlock) {
      io("cycle", wait.cycle);
    }
  }
  struct ClientForm;
  [[nodiscard]] ClientForm client_form() const;
  bool operator==(const WaitStatus&) const = default;
};
struct WaitStatus::ClientForm {
  const WaitStatus& wait;
  static void fields(auto& self, auto& io) {
    client_fields(self.wait, io);
    io("lease_end", self.wait.lease_end, kLeaseEnd);
  }
};
inline WaitStatus::ClientForm WaitStatus::client_form() const { return {*this}; }

struct HeartbeatResult {
  struct LeaseStatus {
    OwnerIncarnation incarnation = {};  // none if the owner does not exist or has expired
    Stamp lease_end = {};               // expiry time if no further heartbeat arrives
    // Number of locks that an operator has force-released from this owner; if it grows, the client
    // must check which locks it still holds.
    uint64_t force_released_count = 0;
    static void fields(auto& self, auto& io) {
      io("number", self.incarnation);
      io("lease_end", self.lease_end);
      io("broken", self.force_released_count);
    }
    bool operator==(const LeaseStatus&) const = default;
  };
  std::vector<LeaseStatus> leases = {};  // one per owner of the request, in the same order
  static void fields(auto& self, auto& io) { io("lives", self.leases); }
  bool operator==(const HeartbeatResult&) const = default;
};

}  // namespace quorate::service::lock

namespace quorate::verb {
template <>
inline constexpr std::array<std::string_view, 7> kNamesOf<service::lock::WaitState> = {
    "none", "waiting", "granted", "timed_out", "cancelled", "broken", "deadlock"};
}  // namespace quorate::verb

namespace quorate::service::lock {

// ---- results of queries about locks and owners

struct Holder {
  std::string_view owner = {};
  Mode mode = Mode::kShared;
  uint64_t count = 0;  // how often the owner has acquired the lock, or its semaphore permits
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
    io("permits", self.permits, kOmitIfDefault);
    io("upgrade", self.is_upgrade);
    io("ticket", self.ticket);
    io("since", self.since);
    io("deadline", self.deadline, kDeadline);
  }
  bool operator==(const Waiter&) const = default;
};

struct LockDetails {          // the result of the query Info
  uint64_t limit = 0;         // total permits of a semaphore; 0 for a lock
  uint64_t used_permits = 0;  // permits in use
  // `holder_count` and `waiter_count` are exact even if the lists are truncated.
  uint64_t holder_count = 0;
  uint64_t waiter_count = 0;
  std::vector<Holder> holders = {};  // oldest owner first
  std::vector<Waiter> waiters = {};  // in queue order
  // Median and 99th percentile of the hold times of locks with the same name prefix, such as
  // "accounts/" (see HoldTimes).
  Duration hold_time_p50 = {};
  Duration hold_time_p99 = {};
  static void fields(auto& self, auto& io) {
    io("limit", self.limit, kOmitIfDefault);
    io("used", self.used_permits, kOmitIfDefault);
    io("holder_count", self.holder_count);
    io("waiter_count", self.waiter_count);
    io("holders", self.holders);
    io("waiters", self.waiters);
    io("held_p50", self.hold_time_p50, kOmitIfDefault);
    io("held_p99", self.hold_time_p99, kOmitIfDefault);
  }
  bool operator==(const LockDetails&) const = default;
};

struct LockSummary {
  std::string_view name = {};
  Mode mode = Mode::kShared;  // the holders' mode, or the first waiter's if there are none
  uint64_t limit = 0;
  uint64_t used_permits = 0;
  uint64_t holders = 0;
  uint64_t waiters = 0;
  std::string_view owner = {};  // the first holder; empty if the lock is not held
  Token token = {};             // the largest token among the first 64 holders
  static void fields(auto& self, auto& io) {
    io("name", self.name);
    io("mode", self.mode);
    io("limit", self.limit, kOmitIfDefault);
    io("used", self.used_permits, kOmitIfDefault);
    io("holders", self.holders);
    io("waiters", self.waiters);
    io("owner", self.owner, kOmitIfDefault);
    io("token", self.token, kOmitIfDefault);
  }
  bool operator==(const LockSummary&) const = default;
};

struct LockPage {  // the result of the query List
  std::vector<LockSummary> locks = {};
  bool more = false;  // true if more locks follow the last one in this page
  static void fields(auto& self, auto& io) {
    io("locks", self.locks);
    io("more", self.more);
  }
  bool operator==(const LockPage&) const = default;
};

struct HeldLock {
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
  bool operator==(const HeldLock&) const = default;
};

struct OwnerDetails {  // the result of the query GetOwner
  OwnerIncarnation incarnation = {};
  Duration lease = {};
  bool is_transient = false;  // the owner is removed when it releases its last lock
  uint64_t held_count = 0;
  std::vector<HeldLock> held_locks = {};  // sorted by name; may be truncated
  WaitStatus wait = {};
  std::vector<std::string_view> waits_for = {};
  // How many locks have been force-released from this owner by Break.
  uint64_t force_released_count = 0;
  static void fields(auto& self, auto& io) {
    io("number", self.incarnation);
    io("lease", self.lease);
    io("transient", self.is_transient);
    io("held_count", self.held_count);
    io("held", self.held_locks);
    io("wait", self.wait);
    io("waits_for", self.waits_for);
    io("broken", self.force_released_count);
  }
  struct ClientForm;
  [[nodiscard]] ClientForm client_form() const;
  bool operator==(const OwnerDetails&) const = default;
};

// The form of OwnerDetails that clients receive. It differs in two ways: `lease_end` is a top-level
// field instead of a field of `wait`, and the names of the awaited locks are nested inside `wait`.
struct OwnerDetails::ClientForm {
  struct Name {
    std::string_view name = {};
    static void fields(auto& self, auto& io) { io("name", self.name); }
    bool operator==(const Name&) const = default;
  };
  struct Wait {
    WaitStatus status = {};
    std::vector<Name> locks = {};
    static void fields(auto& self, auto& io) {
      WaitStatus::client_fields(self.status, io);
      io("locks", self.locks);
    }
    bool operator==(const Wait&) const = default;
  };
  const OwnerDetails& owner;
  Wait wait;
  static void fields(auto& self, auto& io) {
    io("number", self.owner.incarnation);
    io("lease", self.owner.lease);
    io("transient", self.owner.is_transient);
    io("lease_end", self.owner.wait.lease_end, kLeaseEnd);
    io("broken", self.owner.force_released_count);
    io("held_count", self.owner.held_count);
    io("held", self.owner.held_locks);
    io("wait", self.wait);
  }
};
inline OwnerDetails::ClientForm OwnerDetails::client_form() const {
  ClientForm form{*this, {wait, {}}};
  for (const std::string_view name : waits_for) {
    form.wait.locks.push_back({name});
  }
  return form;
}

struct LockStats {  // the result of the query Stats
  static constexpr Rule kLocks = {.text = "Locks in use.", .metric = "locks"};
  static constexpr Rule kHolds = {.text = "Locks currently held, counted once for each holder.",
                                  .metric = "holds"};
  static constexpr Rule kWaits = {.text = "Owners that wait.", .metric = "waits"};
  static constexpr Rule kOwners = {.text = "Owners of locks.", .metric = "owners"};
  static constexpr Rule kGrants = {.text = "Grants.", .metric = "grants", .is_counter = true};
  static constexpr Rule kQueued = {
      .text = "Lock requests that had to wait.", .metric = "queued", .is_counter = true};
  static constexpr Rule kTimedOut = {
      .text = "Waits that timed out.", .metric = "timed_out", .is_counter = true};
  static constexpr Rule kLeasesLost = {
      .text = "Owners whose lease expired.", .metric = "leases_lost", .is_counter = true};
  static constexpr Rule kForceReleased = {
      .text = "Locks that were force-released with 'break', counted once for each holder.",
      .metric = "broken",
      .is_counter = true};
  static constexpr Rule kDeadlocksDetected = {
      .text = "Deadlocks.", .metric = "deadlocks_detected", .is_counter = true};
  static constexpr Rule kDeadlocksResolved = {
      .text = "Deadlocks that were resolved by rejecting a lock request.",
      .metric = "deadlocks_resolved",
      .is_counter = true};

  uint64_t locks = 0;
  uint64_t holds = 0;
  uint64_t waits = 0;
  uint64_t owners = 0;
  // Totals since the group was created:
  uint64_t grants = 0;
  uint64_t queued = 0;
  uint64_t timed_out = 0;
  uint64_t leases_lost = 0;
  uint64_t force_released = 0;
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
    io("broken", self.force_released, kForceReleased);
    io("deadlocks_detected", self.deadlocks_detected, kDeadlocksDetected);
    io("deadlocks_resolved", self.deadlocks_resolved, kDeadlocksResolved);
  }
  bool operator==(const LockStats&) const = default;
};

// ---- the wait-for graph, as groups send it to the deadlock detector (detector.h)

// Blocker: an owner that prevents a waiter from getting a lock. If `permits` is 0, the waiter
// depends on this particular owner, which holds the lock or is queued ahead of the waiter. If
// `permits` is positive, the blocker holds that many permits of a semaphore. The waiter then only
// needs enough free permits, no matter who releases them.
struct Blocker {
  std::string_view owner = {};
  uint64_t permits = 0;  // semaphore permits that the blocker holds
  static void fields(auto& self, auto& io) {
    io("owner", self.owner);
    io("count", self.permits);
  }
  bool operator==(const Blocker&) const = default;
};

struct WaitEdges {
  struct Item {
    std::string_view name = {};
    uint64_t permits = 0;  // `permits` and `limit` are set only for a semaphore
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
  OwnerRef owner = {};
  Ticket ticket = {};
  Stamp since = {};
  std::vector<Item> items = {};
  static void fields(auto& self, auto& io) {
    io("", self.owner);
    io("ticket", self.ticket);
    io("since", self.since);
    io("items", self.items);
  }
  bool operator==(const WaitEdges&) const = default;
  // Returns the size of this wait in the wait-for graph: one, plus one per blocker. A deadlock
  // search limits the total to kLockGraphEdgesMax.
  [[nodiscard]] size_t size() const {
    size_t sum = 1;
    for (const Item& item : items) {
      sum += item.blockers.size();
    }
    return sum;
  }
};

struct WaitGraphPage {  // the result of the query GetWaitEdges
  std::vector<WaitEdges> waits = {};
  bool is_truncated = false;  // true if waits were omitted because of the size limit
  static void fields(auto& self, auto& io) {
    io("waits", self.waits);
    io("cut", self.is_truncated);
  }
  bool operator==(const WaitGraphPage&) const = default;
};

using Answer = std::variant<Status, OwnerLease, CloseResult, AcquireResult, ReleaseResult,
                            CancelResult, BreakResult, ExpireResult, WaitStatus, LockDetails,
                            LockPage, OwnerDetails, LockStats, HeartbeatResult, WaitGraphPage>;

[[nodiscard]] inline std::string_view name_of(Mode mode) {
  return kNamesOf<Mode>[static_cast<size_t>(mode)];
}
[[nodiscard]] inline std::string_view name_of(WaitState state) {
  return kNamesOf<WaitState>[static_cast<size_t>(state)];
}

}  // namespace quorate::service::lock
