// SPDX-License-Identifier: Apache-2.0
#include "service/lock/wait_graph.h"

#include <algorithm>
#include <iterator>
#include <map>

#include "base/assert.h"
#include "base/format.h"
#include "base/mutant.h"

namespace quorate::service::lock {
namespace {

constexpr size_t kShownNameBytesMax = 64;

// Appends a name to a deadlock message. The name is made printable and truncated.
void append_name(std::string_view name, std::string& text) {
  for (const char byte : name.substr(0, kShownNameBytesMax)) {
    const auto number = static_cast<uint8_t>(byte);
    text += number < 0x20 || number >= 0x7f ? '?' : byte;
  }
  if (name.size() > kShownNameBytesMax) {
    text += "...";
  }
}

using Blockers = std::vector<const Owner*>;

// Returns the nearest exclusive waiter ahead of `key`, or end() if there is none.
std::map<WaiterSortKey, QueuedRequest>::const_iterator previous_exclusive_waiter(
    const Lock& lock, const WaiterSortKey& key) {
  const auto at = lock.exclusive_waiters.lower_bound(key);
  if (at == lock.exclusive_waiters.begin()) {
    return lock.queue.end();
  }
  return lock.queue.find(*std::prev(at));
}

void add_holders(const Lock& lock, const Owner& owner, Blockers& blockers) {
  for (const auto& [number, hold] : lock.holds) {
    if (hold.owner != &owner) {
      blockers.push_back(hold.owner);
    }
  }
}

void add_exclusive_blockers(const Lock& lock, const Owner& owner, Blockers& blockers) {
  const auto previous = previous_exclusive_waiter(lock, owner.wait.key());
  if (previous == lock.queue.end()) {
    add_holders(lock, owner, blockers);
  }
  auto at = previous == lock.queue.end() ? lock.queue.begin() : previous;
  for (; at->first < owner.wait.key(); ++at) {
    blockers.push_back(at->second.owner);
  }
}

void add_shared_blockers(const Lock& lock, const Owner& owner, Blockers& blockers) {
  const auto previous = previous_exclusive_waiter(lock, owner.wait.key());
  if (previous != lock.queue.end()) {
    blockers.push_back(previous->second.owner);
    return;
  }
  // Only an exclusive holder blocks a shared request.
  if (!lock.holds.empty() && lock.holds.begin()->second.mode == Mode::kExclusive) {
    add_holders(lock, owner, blockers);
  }
}

const Owner* previous_waiter(const Lock& lock, const WaiterSortKey& key) {
  const auto at = lock.queue.find(key);
  ASSERT(at != lock.queue.end());
  if (at == lock.queue.begin()) {
    return nullptr;
  }
  return std::prev(at)->second.owner;
}

void add_predecessor(const Lock& lock, const Owner& owner, Blockers& blockers) {
  if (const Owner* const previous = previous_waiter(lock, owner.wait.key())) {
    blockers.push_back(previous);
  }
}

// Adds the owners that block a request for semaphore permits. The requester blocks itself if its
// held and requested permits together exceed the limit, because such a request can never succeed.
void add_semaphore_blockers(const WaitItem& item, const Owner& owner, Blockers& blockers) {
  const Lock& lock = *item.lock;
  add_predecessor(lock, owner, blockers);
  for (const auto& [number, hold] : lock.holds) {
    if (hold.owner != &owner || hold.count + item.permits > lock.limit) {
      blockers.push_back(hold.owner);
    }
  }
}

void add_blockers(const Owner& owner, const WaitItem& item, Blockers& blockers) {
  if (is_reentrant(owner, *item.lock, owner.wait.is_upgrade)) {
    return;
  }
  switch (item.mode) {
    case Mode::kShared: add_shared_blockers(*item.lock, owner, blockers); break;
    case Mode::kExclusive: add_exclusive_blockers(*item.lock, owner, blockers); break;
    case Mode::kPermits: add_semaphore_blockers(item, owner, blockers); break;
  }
}

}  // namespace

std::string format_cycle(const std::vector<CycleStep>& cycle) {
  std::string text;
  for (size_t at = 0; at < cycle.size() && at < kShownCycleMax; ++at) {
    if (at != 0) {
      text += ", ";
    }
    append_name(cycle[at].owner, text);
    text += " waits for ";
    append_name(cycle[at].lock, text);
    text += cycle[at].suffix + " of ";
    append_name(cycle[(at + 1) % cycle.size()].owner, text);
  }
  if (cycle.size() > kShownCycleMax) {
    text += str_format(", and {} more", cycle.size() - kShownCycleMax);
  }
  return text;
}

size_t WaitGraph::count_semaphore_holders(const Owner& owner) {
  size_t holders = 0;
  for (const WaitItem& item : owner.wait.items) {
    if (item.mode == Mode::kPermits) {
      holders += item.lock->holds.size();
    }
  }
  return holders;
}

// For a semaphore, all holders are listed as blockers. That includes `owner` itself, because it
// keeps its current permits while it waits for more.
WaitEdges::Item WaitGraph::edges_of(const Owner& owner, const WaitItem& item) {
  WaitEdges::Item edges{.name = item.lock->name};
  if (item.mode != Mode::kPermits) {
    Blockers blockers;
    add_blockers(owner, item, blockers);
    for (const Owner* const blocker : blockers) {
      edges.blockers.push_back({blocker->name, 0});
      if (MUTANT(lock_edges_name_one)) {
        break;
      }
    }
    return edges;
  }
  edges.permits = item.permits;
  edges.limit = item.lock->limit;
  if (const Owner* const previous = previous_waiter(*item.lock, owner.wait.key())) {
    edges.blockers.push_back({previous->name, 0});
  }
  for (const auto& [number, hold] : item.lock->holds) {
    edges.blockers.push_back({hold.owner->name, hold.count});
  }
  return edges;
}

const Lock& WaitGraph::contended_lock(const Owner& owner, const Owner& blocker) {
  for (const WaitItem& item : owner.wait.items) {
    Blockers blockers;
    add_blockers(owner, item, blockers);
    if (std::ranges::contains(blockers, &blocker)) {
      return *item.lock;
    }
  }
  ASSERT(false, "the wait-for graph has no edge between these owners");
  return *owner.wait.items.front().lock;
}

// Marks every owner that is not deadlocked, that is, whose wait can eventually be granted. It
// counts the obstacles of each owner, and removes one whenever an owner finishes. Unlike repeated
// passes over all owners, that takes linear time.
class WaitGraph::GraphReduction {
 public:
  explicit GraphReduction(WaitGraph& graph) : graph_(graph) {}

  void run() {
    for (const Owner* const owner : graph_.visited_) {
      count_blockers(*owner);
    }
    for (auto& [name, semaphore] : semaphores_) {
      grant_permits(semaphore);
    }
    for (size_t at = 0; at < unblocked_.size(); ++at) {
      mark_unblocked(*unblocked_[at]);
    }
  }

 private:
  struct Semaphore {
    uint64_t available = 0;  // the permits that no unfinished owner holds
    std::multimap<uint64_t, const Owner*> waiters = {};  // by the number of requested permits
  };

  void count_blockers(const Owner& owner) {
    Blockers blockers;
    size_t semaphores = 0;
    for (const WaitItem& item : owner.wait.items) {
      const Lock& lock = *item.lock;
      if (item.mode != Mode::kPermits) {
        add_blockers(owner, item, blockers);
        continue;
      }
      add_predecessor(lock, owner, blockers);
      semaphores_.try_emplace(lock.name, Semaphore{lock.limit - lock.used_permits})
          .first->second.waiters.emplace(item.permits, &owner);
      ++semaphores;
    }
    for (const Owner* const blocker : blockers) {
      waiters_by_blocker_[blocker->incarnation].push_back(&owner);
      graph_.yields_.add(4);
    }
    if ((blocker_counts_[owner.incarnation] = blockers.size() + semaphores) == 0) {
      unblocked_.push_back(&owner);
    }
    graph_.yields_.add(4 + 4 * semaphores);
  }

  void mark_unblocked(const Owner& owner) {
    owner.cleared_in_search = graph_.search_id_;
    for (const Owner* const waiter : waiters_by_blocker_[owner.incarnation]) {
      remove_blocker(*waiter);
    }
    for (const auto& [name, lock] : owner.held_locks) {
      const auto found = semaphores_.find(name);
      if (found != semaphores_.end() && !MUTANT(lock_permits_never_return)) {
        found->second.available += lock->holds.at(owner.incarnation).count;
        grant_permits(found->second);
      }
    }
    graph_.yields_.add(4 + 4 * owner.held_locks.size());
  }

  // A waiter returns its permits when it finishes, so granting them leaves `available` unchanged.
  void grant_permits(Semaphore& semaphore) {
    auto& waiters = semaphore.waiters;
    for (; !waiters.empty() && waiters.begin()->first <= semaphore.available;
         waiters.erase(waiters.begin())) {
      remove_blocker(*waiters.begin()->second);
    }
  }

  void remove_blocker(const Owner& owner) {
    if (--blocker_counts_.at(owner.incarnation) == 0) {
      unblocked_.push_back(&owner);
    }
    graph_.yields_.add(4);
  }

  WaitGraph& graph_;
  std::map<OwnerIncarnation, size_t> blocker_counts_;
  std::map<OwnerIncarnation, std::vector<const Owner*>> waiters_by_blocker_;  // the reverse edges
  std::map<std::string_view, Semaphore> semaphores_;
  std::vector<const Owner*> unblocked_;  // in the order in which they lost their last obstacle
};

std::vector<const Owner*> WaitGraph::find_deadlock(const Owner& owner) {
  ASSERT(owner.wait.is_waiting());
  if (!reaches_itself(owner)) {
    return {};
  }
  GraphReduction(*this).run();
  if (is_deadlock_free(owner)) {
    return Blockers();
  }
  return shortest_cycle(owner);
}

std::vector<const Owner*> WaitGraph::new_blockers_of(const Owner& owner) {
  Blockers blockers;
  for (const WaitItem& item : owner.wait.items) {
    if (item.lock->listed_in_search == search_id_) {
      add_predecessor(*item.lock, owner, blockers);
      continue;
    }
    add_blockers(owner, item, blockers);
    // The list may leave out `owner`. That matters only for the owner whose cycle is sought.
    if (item.mode == Mode::kPermits && &owner != visited_.front()) {
      item.lock->listed_in_search = search_id_;
    }
  }
  yields_.add(1 + 2 * (owner.wait.items.size() + blockers.size()));
  return blockers;
}

// Returns true if `owner` waits for itself through a cycle. The breadth-first search leaves in
// visited_ all owners that `owner` waits for, directly or indirectly.
bool WaitGraph::reaches_itself(const Owner& owner) {
  ++search_id_;
  visited_.assign(1, &owner);
  owner.visited_in_search = search_id_;
  bool is_found = false;
  for (size_t at = 0; at < visited_.size(); ++at) {
    for (const Owner* const blocker : new_blockers_of(*visited_[at])) {
      is_found = is_found || blocker == &owner;
      if (blocker->visited_in_search != search_id_) {
        blocker->visited_in_search = search_id_;
        visited_.push_back(blocker);
      }
    }
  }
  return is_found;
}

// A breadth-first search among the deadlocked owners. It must find a cycle through `owner`, because
// there was no deadlock before this owner began to wait.
std::vector<const Owner*> WaitGraph::shortest_cycle(const Owner& owner) {
  const uint64_t previous_search = search_id_++;
  std::map<OwnerIncarnation, const Owner*> predecessors;  // predecessors in the search
  Blockers queue{&owner};
  owner.visited_in_search = search_id_;
  for (size_t at = 0; at < queue.size(); ++at) {
    for (const Owner* const blocker : new_blockers_of(*queue[at])) {
      if (blocker == &owner) {
        Blockers cycle;
        for (const Owner* it = queue[at]; it != &owner; it = predecessors.at(it->incarnation)) {
          cycle.push_back(it);
        }
        cycle.push_back(&owner);
        std::ranges::reverse(cycle);
        return cycle;
      }
      if (blocker->cleared_in_search != previous_search &&
          blocker->visited_in_search != search_id_) {
        blocker->visited_in_search = search_id_;
        predecessors.emplace(blocker->incarnation, queue[at]);
        queue.push_back(blocker);
        yields_.add(4);
      }
    }
  }
  ASSERT(false, "the wait-for graph has no cycle through the deadlocked owner");
  return {};
}

}  // namespace quorate::service::lock
