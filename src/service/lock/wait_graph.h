// SPDX-License-Identifier: Apache-2.0
// The graph of who waits for whom, which shows whether an owner waits for itself.
//
// An owner waits for one request at a time, and continues when all items of it are served. An owner
// that does not wait is assumed to release its locks some day. So an owner is free if it does not
// wait, or if all owners that it waits for are free; all others are in a deadlock. For locks that
// is the same as a cycle. For permits it is not: if some of the holders release enough, the owner
// can continue. So the search first looks for cycles, and then sets free all owners that can
// continue, until nothing changes. It misses no deadlock and reports no false one.
//
// A waiter also waits for those before it in the queue, so the fair order counts too:
//   exclusive, upgrade   for the run of shared ones before it, and the exclusive one before these,
//                        or else all holders
//   shared               for the exclusive one before it, or else the exclusive holder
//   permits              for the one before it, and enough of the holders
//
// An owner whose wait would close a cycle is refused (State::begin_wait). Grants, releases and
// expiry only remove edges, so the check at the beginning of a wait is sufficient, and the victim
// is always the youngest waiter of the cycle.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "service/lock/book.h"

namespace quorate::service::lock {

// One of a cycle waits for a lock of the next.
struct CycleStep {
  std::string_view owner = {};
  std::string_view lock = {};
  std::string note = {};  // behind the lock
};

// "a waits for x of b, b waits for y of a"; for people, so names and length are cut.
[[nodiscard]] std::string text_of(const std::vector<CycleStep>& cycle);

class WaitGraph {
 public:
  // The owners of the cycle, the given one first, each waiting for the next and the last for the
  // first; empty if it is in no deadlock. REQUIRES: the owner waits, and stands in the queues;
  // without it there is no deadlock.
  [[nodiscard]] std::vector<const Owner*> find_deadlock(const Owner& owner);

  // The owners that this one waits for directly, some perhaps more than once. It is among them
  // itself if it wants permits that it holds.
  [[nodiscard]] static std::vector<const Owner*> blockers_of(const Owner& owner);
  // The same for one item of its wait, in the form for other groups (Blocker).
  [[nodiscard]] static WaitEdges::Item edges_of(const Owner& owner, const WaitItem& item);
  // The lock for which the one waits for the other. REQUIRES: it does.
  [[nodiscard]] static const Lock& lock_between(const Owner& owner, const Owner& blocker);

 private:
  [[nodiscard]] bool reaches_itself(const Owner& owner);
  void set_free();
  [[nodiscard]] bool can_finish(const Owner& owner) const;
  [[nodiscard]] bool is_served(const Owner& owner, const WaitItem& item) const;
  [[nodiscard]] bool is_finished(const Owner& owner) const { return owner.finished_in == search_; }
  [[nodiscard]] std::vector<const Owner*> shortest_cycle(const Owner& owner);

  uint64_t search_ = 0;             // the number of the search at hand
  std::vector<const Owner*> seen_;  // in the order in which they were found
};

}  // namespace quorate::service::lock
