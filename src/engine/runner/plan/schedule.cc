// SPDX-License-Identifier: Apache-2.0
#include "engine/runner/plan/schedule.h"

#include <algorithm>
#include <utility>

#include "base/assert.h"

namespace quorate::runner {
namespace {

// A batch lasts at most this long: when the run ends, no slot waits longer for another.
constexpr Duration kBatchMost = Duration::seconds(1);
// A shorter batch would take less time than the start of its process.
constexpr Duration kBatchLeast = Duration::millis(20);
// Batches per slot that the rest of the run is divided into.
constexpr uint32_t kShares = 4;
// Items without a recorded time may be slow: few of them share a batch.
constexpr size_t kUnknownMost = 64;

}  // namespace

Schedule::Schedule(uint32_t slots, Resources resources)
    : slots_(std::max(slots, 1U)), resources_(std::move(resources)) {}

ItemId Schedule::add(Item item) {
  const auto id = static_cast<ItemId>(entries_.size());
  item.slots = std::clamp(item.slots, 1U, slots_);
  followers_.resize(std::max<size_t>(followers_.size(), id + 1));
  entries_.emplace_back().item = std::move(item);
  link(id, entries_[id].item.after, false);
  link(id, entries_[id].item.needs, true);
  ++waiting_;
  expected_left_ = expected_left_ + entries_[id].item.expected;
  if (entries_[id].open == 0) {
    make_ready(id);
  }
  return id;
}

void Schedule::link(ItemId id, const std::vector<ItemId>& others, bool needs_success) {
  for (const ItemId other : others) {
    followers_.resize(std::max<size_t>(followers_.size(), other + 1));
    followers_[other].push_back({id, needs_success});
    ++entries_[id].open;
  }
}

// Ends items as if they all ran; what cannot end that way is in a cycle, or behind one.
std::optional<ItemId> Schedule::find_cycle() const {
  std::vector<uint32_t> open(entries_.size());
  std::vector<ItemId> free;
  for (ItemId id = 0; id < entries_.size(); ++id) {
    open[id] = entries_[id].open;
    if (open[id] == 0) {
      free.push_back(id);
    }
  }
  size_t ended = 0;
  for (; ended < free.size(); ++ended) {
    for (const Follower& follower : followers_[free[ended]]) {
      if (--open[follower.id] == 0) {
        free.push_back(follower.id);
      }
    }
  }
  const auto stuck = std::find_if(open.begin(), open.end(), [](uint32_t n) { return n > 0; });
  return stuck == open.end() ? std::nullopt
                             : std::optional(static_cast<ItemId>(stuck - open.begin()));
}

Schedule::Rank Schedule::rank_of(ItemId id) const {
  const int64_t nanos = entries_[id].item.expected.nanos();
  return {nanos > 0, -nanos, id};
}

void Schedule::make_ready(ItemId id) {
  entries_[id].state = State::kReady;
  ready_.insert(rank_of(id));
}

bool Schedule::may_start(const Item& item) const {
  if (serial_runs_ || used_slots_ + item.slots > slots_ || (item.is_serial && running_ > 0)) {
    return false;
  }
  return std::none_of(item.locks.begin(), item.locks.end(),
                      [this](const std::string& name) { return locks_.contains(name); });
}

std::optional<Batch> Schedule::take() {
  for (const Rank& rank : ready_) {
    if (used_slots_ == slots_ || serial_runs_) {
      break;
    }
    Entry& entry = entries_[rank.id];
    if (!may_start(entry.item)) {
      continue;
    }
    Batch batch = {{rank.id}, {}};
    if (resources_.known() && !entry.item.groups.empty()) {
      auto taken = resources_.take(entry.item.groups);
      if (!taken) {
        continue;
      }
      entry.resources = *taken;
      batch.resources = std::move(*taken);
    }
    fill(batch);
    // The process needs the slots once, however many items share it.
    for (size_t at = 0; at < batch.items.size(); ++at) {
      start(batch.items[at]);
      entries_[batch.items[at]].holds_slots = at + 1 == batch.items.size();
    }
    used_slots_ += entries_[batch.items.back()].item.slots;
    return batch;
  }
  return std::nullopt;
}

void Schedule::start(ItemId id) {
  Entry& entry = entries_[id];
  ready_.erase(rank_of(id));
  entry.state = State::kRunning;
  locks_.insert(entry.item.locks.begin(), entry.item.locks.end());
  serial_runs_ = serial_runs_ || entry.item.is_serial;
  ++running_;
  --waiting_;
  expected_left_ = expected_left_ - entry.item.expected;
}

// Adds neighbours of the first item, which are likely to share what is expensive to set up.
void Schedule::fill(Batch& batch) {
  const ItemId first = batch.items.front();
  const Item& model = entries_[first].item;
  if (model.family.empty()) {
    return;
  }
  const Duration most = std::clamp(expected_left_ / (kShares * slots_), kBatchLeast, kBatchMost);
  const size_t unknown_most = std::clamp<size_t>(waiting_ / (kShares * slots_), 1, kUnknownMost);
  Duration length = model.expected;
  size_t unknown = model.expected == Duration() ? 1 : 0;
  const auto fits = [&](ItemId id) {
    const Entry& entry = entries_[id];
    const bool is_unknown = entry.item.expected == Duration();
    return entry.state == State::kReady && entry.item.family == model.family &&
           length + entry.item.expected <= most && unknown + (is_unknown ? 1 : 0) <= unknown_most;
  };
  const auto add = [&](ItemId id) {
    batch.items.push_back(id);
    length = length + entries_[id].item.expected;
    unknown += entries_[id].item.expected == Duration() ? 1 : 0;
  };
  for (ItemId id = first + 1;
       id < entries_.size() && entries_[id].item.family == model.family && length <= most; ++id) {
    if (fits(id)) {
      add(id);
    }
  }
  for (ItemId id = first; id > 0 && entries_[id - 1].item.family == model.family; --id) {
    if (!fits(id - 1)) {
      break;
    }
    add(id - 1);
  }
  std::sort(batch.items.begin(), batch.items.end());
}

void Schedule::free_slots(ItemId id) {
  if (entries_[id].holds_slots) {
    used_slots_ -= entries_[id].item.slots;
    entries_[id].holds_slots = false;
  }
}

// Releases everything that a running item holds.
void Schedule::release(ItemId id) {
  Entry& entry = entries_[id];
  free_slots(id);
  for (const std::string& lock : entry.item.locks) {
    locks_.erase(lock);
  }
  resources_.release(std::exchange(entry.resources, {}));
  serial_runs_ = serial_runs_ && !entry.item.is_serial;
  --running_;
}

void Schedule::repeat(ItemId id, bool alone) {
  ASSERT(entries_[id].state == State::kRunning);
  release(id);
  Entry& entry = entries_[id];
  if (alone) {
    entry.item.family.clear();
  }
  ++waiting_;
  expected_left_ = expected_left_ + entry.item.expected;
  make_ready(id);
}

void Schedule::finish(ItemId id, bool succeeded) {
  if (entries_[id].state == State::kRunning) {
    release(id);
  }
  entries_[id].state = State::kEnded;
  for (const Follower& follower : followers_[id]) {
    Entry& entry = entries_[follower.id];
    entry.is_blocked = entry.is_blocked || (follower.needs_success && !succeeded);
    if (--entry.open > 0) {
      continue;
    }
    if (entry.is_blocked) {
      --waiting_;
      expected_left_ = expected_left_ - entry.item.expected;
      blocked_.push_back(follower.id);
    } else {
      make_ready(follower.id);
    }
  }
}

std::optional<ItemId> Schedule::take_blocked() {
  if (blocked_.empty()) {
    return std::nullopt;
  }
  const ItemId id = blocked_.front();
  blocked_.pop_front();
  return id;
}

}  // namespace quorate::runner
