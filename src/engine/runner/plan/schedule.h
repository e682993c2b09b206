// SPDX-License-Identifier: Apache-2.0
// Schedule: which piece of work starts next on a machine with a number of slots.
//
// The longest item that may start goes first, and items without a recorded time go before all
// others: with this order a run reaches its lower bound (docs/guide/tests.md). Short items of one
// family share a batch, because each process costs time to start.
//
// An item may start when everything it comes after has ended, its locks are free and enough slots
// are free. Items are numbered in the order of add(), and may refer to items that follow.
#pragma once

#include <cstdint>
#include <deque>
#include <optional>
#include <set>
#include <string>
#include <vector>

#include "base/status.h"
#include "base/time.h"
#include "engine/runner/plan/resources.h"

namespace quorate::runner {

using ItemId = uint32_t;

struct Item {
  Duration expected;  // zero: unknown
  uint32_t slots = 1;
  bool is_serial = false;  // nothing else runs meanwhile
  std::string family;      // items of the same family may share a process; empty: alone
  std::vector<std::string> locks;
  std::vector<ItemId> after;  // start when these have ended
  std::vector<ItemId> needs;  // the same, and they must have succeeded
  std::vector<ResourceGroup> groups;
};

// Items that start together, in one process.
struct Batch {
  std::vector<ItemId> items;
  std::vector<GroupAllocation> resources;
};

class Schedule {
 public:
  Schedule(uint32_t slots, Resources resources);

  ItemId add(Item item);
  // Names an item of a cycle, if there is one. Call it after the last add() of the plan.
  [[nodiscard]] std::optional<ItemId> find_cycle() const;
  // True if an idle machine has enough resources for the groups.
  [[nodiscard]] bool can_hold(const std::vector<ResourceGroup>& groups) const {
    return !resources_.known() || resources_.can_hold(groups);
  }

  // Nothing if no item can start now.
  [[nodiscard]] std::optional<Batch> take();
  // An item that cannot run any more because one that it needs has failed. It counts as ended.
  [[nodiscard]] std::optional<ItemId> take_blocked();

  // The item has its final result.
  void finish(ItemId id, bool succeeded);
  // The item runs once more, by itself if `alone`.
  void repeat(ItemId id, bool alone);
  // The worker has the item's last result still to come, but can take more work already.
  void free_slots(ItemId id);

  [[nodiscard]] uint32_t slots() const { return slots_; }
  [[nodiscard]] size_t waiting() const { return waiting_; }  // items that have not started
  [[nodiscard]] Duration expected_left() const { return expected_left_; }  // of those

 private:
  enum class State : uint8_t { kWaiting, kReady, kRunning, kEnded };
  struct Entry {
    Item item;
    State state = State::kWaiting;
    uint32_t open = 0;  // items that it comes after and that have not ended
    bool is_blocked = false;
    bool holds_slots = false;
    std::vector<GroupAllocation> resources;
  };
  // Ordered by what starts first.
  struct Rank {
    bool is_known;
    int64_t negative_nanos;
    ItemId id;
    auto operator<=>(const Rank&) const = default;
  };
  struct Follower {
    ItemId id;
    bool needs_success;
  };

  [[nodiscard]] Rank rank_of(ItemId id) const;
  [[nodiscard]] bool may_start(const Item& item) const;
  void make_ready(ItemId id);
  void start(ItemId id);
  void fill(Batch& batch);
  void release(ItemId id);
  void link(ItemId id, const std::vector<ItemId>& others, bool needs_success);

  const uint32_t slots_;
  Resources resources_;
  std::deque<Entry> entries_;
  std::vector<std::vector<Follower>> followers_;  // may be longer than entries_
  std::set<Rank> ready_;
  std::set<std::string> locks_;
  std::deque<ItemId> blocked_;
  uint32_t used_slots_ = 0;
  uint32_t running_ = 0;
  bool serial_runs_ = false;
  size_t waiting_ = 0;
  Duration expected_left_;
};

}  // namespace quorate::runner
