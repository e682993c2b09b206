// SPDX-License-Identifier: Apache-2.0
// The wait-for graph of one lock domain (a set of locks that live in one Raft group), used to
// detect deadlocks when a wait begins.
//
// An owner has at most one pending request, and continues when all items of that request are
// granted. An owner that does not wait is assumed to release its locks eventually. Call an owner
// "free" if it does not wait, or if it waits only for free owners. All other owners are deadlocked.
// For plain locks, a deadlock is the same as a cycle. For semaphores it is not, because the waiter
// can continue as soon as enough of the holders release their permits. The search therefore first
// looks for a cycle, and then marks owners as free until it reaches a fixed point. The result is
// exact.
//
// Queues are fair, so a waiter also waits for those ahead of it. By mode, it waits for:
//   exclusive, upgrade   the shared waiters directly ahead, and the nearest exclusive waiter ahead
//                        (if no exclusive waiter is ahead, all holders take its place)
//   shared               the nearest exclusive waiter ahead, or else the exclusive holder
//   permits              the waiter directly ahead, and enough of the holders
//
// An owner whose wait would close a cycle is refused (State::begin_wait). Grants, releases and
// expiry only remove edges, so the check at the beginning of a wait is sufficient, and the victim
// is always the youngest waiter of the cycle.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "service/lock/lock_table.h"
#include "state/machine.h"

namespace quorate::service::lock {

// One edge of a cycle: `owner` waits for `lock`, and is blocked by the owner of the next step.
struct CycleStep {
  std::string_view owner = {};
  std::string_view lock = {};
  std::string suffix = {};  // printed after the name of the lock
};

inline constexpr size_t kShownCycleMax = 16;

// Formats a cycle as "a waits for x of b, b waits for y of a". Here "x of b" means the lock x, on
// which the owner b blocks the waiter. Long names and long cycles are truncated.
[[nodiscard]] std::string format_cycle(const std::vector<CycleStep>& cycle);

class WaitGraph {
 public:
  explicit WaitGraph(state::YieldCounter& yields) : yields_(yields) {}

  // Returns the owners of the cycle, starting with `owner`; each waits for the next, and the last
  // for the first. The result is empty if `owner` is not deadlocked. REQUIRES: the owner's wait is
  // in the queues, and there is no deadlock without that wait.
  [[nodiscard]] std::vector<const Owner*> find_deadlock(const Owner& owner);

  // Returns how many holds the semaphores have that `owner` waits for. Each is an edge in
  // edges_of().
  [[nodiscard]] static size_t count_semaphore_holders(const Owner& owner);
  // Returns the owners that keep `owner` from getting one of its requested locks, in the form that
  // is sent to the detector of deadlocks across lock domains.
  [[nodiscard]] static WaitEdges::Item edges_of(const Owner& owner, const WaitItem& item);
  // Returns the lock that `owner` cannot get because of `blocker`. REQUIRES: there is such a lock.
  [[nodiscard]] static const Lock& contended_lock(const Owner& owner, const Owner& blocker);

 private:
  class GraphReduction;

  // Returns the owners that `owner` waits for directly, possibly with duplicates. They include
  // `owner` itself if it waits for semaphore permits that it holds itself. All waiters of a
  // semaphore wait for the same holders, so a search gets those only once.
  [[nodiscard]] std::vector<const Owner*> new_blockers_of(const Owner& owner);
  [[nodiscard]] bool reaches_itself(const Owner& owner);
  [[nodiscard]] bool is_deadlock_free(const Owner& owner) const {
    return owner.cleared_in_search == search_id_;
  }
  [[nodiscard]] std::vector<const Owner*> shortest_cycle(const Owner& owner);

  state::YieldCounter& yields_;
  uint64_t search_id_ = 0;  // the number of the current search
  // The owners that this search has reached, in order of discovery.
  std::vector<const Owner*> visited_;
};

}  // namespace quorate::service::lock
