// SPDX-License-Identifier: Apache-2.0
// The in-memory objects of the lock machine: owners, and locks with their holders and waiters. A
// wait is an owner's blocked request, and has one item for each requested lock.
//
// Only owners are stored: one record for each owner, including its wait, and one for each lock that
// it holds (record.h). The Lock objects are derived from these records, so an unused lock takes no
// space and cannot disagree with its owners. Invariants:
//
//   1. Lock::holds and Owner::held_locks refer to each other, as do Lock::queue and the items of a
//      wait.
//   2. A lock is exactly one of: held exclusively by one owner, shared by any number of owners, or
//      a semaphore with at most `limit` permits in use.
//   3. No wait could be granted now: each has an item that conflicts with a holder or with an
//      earlier waiter.
//   4. No owner waits for itself, directly or through other owners (wait_graph.h).
//
// std::map never moves its elements, so the objects can hold pointers to each other.
#pragma once

#include <compare>
#include <cstdint>
#include <map>
#include <set>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "service/lock/answers.h"
#include "service/lock/commands.h"

namespace quorate::service::lock {

struct Lock;
struct Owner;

// The sort key of a waiter in a lock's queue. Upgrades sort first, to avoid a deadlock: the
// upgrading owner still holds the lock in shared mode, so an exclusive request ahead of it could
// never be granted.
struct WaiterSortKey {
  uint8_t rank = 1;    // 0 for an upgrade, 1 for any other request
  Ticket ticket = {};  // Wait::first_ticket, the ticket of the owner's first request
  auto operator<=>(const WaiterSortKey&) const = default;
};

struct Hold {
  Owner* owner = nullptr;
  Mode mode = Mode::kShared;
  uint64_t count = 0;  // how often the owner has acquired the lock, or its permits; never 0
  Token token = {};
  Stamp since = {};
};

struct QueuedRequest {
  Owner* owner = nullptr;
  Mode mode = Mode::kShared;
  uint64_t permits = 0;
};

struct Lock {
  DomainId domain = {};
  std::string_view name = {};  // points into the key of the map
  uint64_t limit = 0;          // total permits of a semaphore; 0 for a lock
  uint64_t used_permits = 0;   // permits in use
  std::map<OwnerIncarnation, Hold> holds = {};
  std::map<WaiterSortKey, QueuedRequest> queue = {};
  // The exclusive waiters in `queue`, for fast lookup.
  std::set<WaiterSortKey> exclusive_waiters = {};
  // True while the lock is in State::touched_locks_, the list of locks whose waiters the current
  // command may have unblocked. The flag keeps it from being added twice.
  bool is_touched = false;
  // The last of the shared waiters at the front of `queue` that a command has found to be blocked,
  // and the number of that command (State::command_number_).
  WaiterSortKey scanned_through = {};
  uint64_t scanned_in_command = 0;
  // For a semaphore, the last deadlock search that has listed all its holders (see
  // Owner::visited_in_search).
  mutable uint64_t listed_in_search = 0;
};

struct WaitItem {
  Lock* lock = nullptr;
  Mode mode = Mode::kShared;
  uint64_t permits = 0;
};

struct Wait {
  WaitState state = WaitState::kNone;
  bool is_upgrade = false;
  Ticket ticket = {};  // ticket of the most recent request
  // The sequence number (ticket) of the request that began this wait. A lock's queue is sorted by
  // this number, so a client that repeats its request keeps its position.
  Ticket first_ticket = {};
  Token token = {};
  Stamp since = {};
  Stamp deadline = {};
  std::vector<WaitItem> items = {};  // empty once the wait has ended
  std::string cycle = {};            // describes the cycle if the state is kDeadlock
  size_t blocked_item = 0;           // a hint: the item that could not be granted at the last check
  [[nodiscard]] bool is_waiting() const { return state == WaitState::kWaiting; }
  [[nodiscard]] WaiterSortKey key() const {
    return {static_cast<uint8_t>(is_upgrade ? 0 : 1), first_ticket};
  }
};

struct Owner {
  DomainId domain = {};
  std::string_view name = {};  // points into the key of the map
  OwnerIncarnation incarnation = {};
  Duration lease = {};
  Stamp lease_end = {};
  bool is_transient = false;
  // How many locks have been force-released from this owner by Break.
  uint64_t force_released_count = 0;
  Wait wait = {};
  std::map<std::string_view, Lock*> held_locks = {};

  // Each deadlock search (WaitGraph) has a sequence number, and marks the owners with that number
  // instead of keeping a visited set. `visited_in_search` is the last search that visited this
  // owner. `cleared_in_search` is the last search that proved that this owner is not deadlocked.
  mutable uint64_t visited_in_search = 0;
  mutable uint64_t cleared_in_search = 0;
};

using NameKey = std::pair<DomainId, std::string>;

// A transparent comparator, so that a lookup does not copy the name.
struct NameOrder {
  using is_transparent = void;
  template <class Left, class Right>
  bool operator()(const Left& left, const Right& right) const {
    if (left.first != right.first) {
      return left.first < right.first;
    }
    return std::string_view(left.second) < std::string_view(right.second);
  }
};
using NameView = std::pair<DomainId, std::string_view>;

using Owners = std::map<NameKey, Owner, NameOrder>;
using Locks = std::map<NameKey, Lock, NameOrder>;

// Statistics on how long locks are held, for diagnostics. Many lock names are used only once, so
// names are grouped by their prefix up to the last '/' or ':'. For example, "accounts/7" and
// "accounts/9" are of the same kind. The statistics are local to this process and not replicated.
class HoldTimes {
 public:
  struct Percentiles {
    Duration p50 = {};  // zero if no hold has ended yet
    Duration p99 = {};
  };
  void add(DomainId domain, std::string_view name, Duration hold_time);
  [[nodiscard]] Percentiles percentiles(DomainId domain, std::string_view name) const;

 private:
  // The maximum number of name prefixes; the least recently updated one is evicted.
  static constexpr size_t kPrefixesMax = 256;
  static constexpr size_t kSamplesPerPrefixMax = 128;  // number of recent samples per name prefix
  struct DurationSamples {
    std::vector<uint32_t> millis = {};
    uint64_t count = 0;
    uint64_t last_update = 0;  // value of sample_count_ at the newest sample, for LRU eviction
  };
  std::map<NameKey, DurationSamples, NameOrder> samples_by_prefix_;
  uint64_t sample_count_ = 0;
};

// Returns true if the request is re-entrant: the owner already holds the lock, so it never has to
// wait. Always returns false for semaphores and upgrades.
[[nodiscard]] inline bool is_reentrant(const Owner& owner, const Lock& lock, bool is_upgrade) {
  return lock.limit == 0 && !is_upgrade && lock.holds.contains(owner.incarnation);
}

}  // namespace quorate::service::lock
