// SPDX-License-Identifier: Apache-2.0
#include "programs/runner/plan/test_scheduler.h"

#include <algorithm>
#include <numeric>
#include <utility>

#include "base/assert.h"

namespace quorate::runner {
namespace {

// The maximum expected duration of a batch of tests that share one process. With longer batches,
// the other CPUs would sit idle at the end of a run while the last batch finishes.
constexpr Duration kProcessTimeMax = Duration::seconds(1);
// Batches get shorter towards the end of a run, but their target duration never drops below this
// value. Otherwise most of the time would be spent on starting processes.
constexpr Duration kProcessLeast = Duration::millis(20);
// The remaining tests are split into about this many batches per CPU slot. Each batch runs in one
// process.
constexpr uint32_t kShares = 4;
// Maximum number of tests with an unknown duration in one process, since they may be slow.
constexpr size_t kUnknownMax = 64;

}  // namespace

TestScheduler::TestScheduler(uint32_t slots, ResourcePool resources, FamilySplitting families)
    : slots_(std::max(slots, 1U)), families_(families), resources_(std::move(resources)) {}

TestId TestScheduler::add(const TestSpec& test) {
  const auto id = static_cast<TestId>(entries_.size());
  followers_.resize(std::max<size_t>(followers_.size(), id + 1));
  Entry& entry = entries_.emplace_back();
  entry.expected = test.expected;
  entry.slots = std::clamp(test.slots, 1U, slots_);
  entry.is_serial = test.is_serial;
  entry.family = test.family;
  entry.locks = test.locks;
  entry.groups = test.groups;
  link(id, test.after, false);
  link(id, test.needs, true);
  ++waiting_;
  expected_left_ = expected_left_ + entry.expected;
  if (entry.open == 0) {
    make_ready(id);
  }
  return id;
}

void TestScheduler::link(TestId id, const std::vector<TestId>& others, bool needs_success) {
  for (const TestId other : others) {
    followers_.resize(std::max<size_t>(followers_.size(), other + 1));
    followers_[other].push_back({id, needs_success});
    ++entries_[id].open;
  }
}

// Detects a dependency cycle with a topological sort. A test that the sort does not reach is part
// of a cycle or depends on a cycle.
std::optional<TestId> TestScheduler::find_cycle() const {
  std::vector<uint32_t> open(entries_.size());
  std::vector<TestId> free;
  for (TestId id = 0; id < entries_.size(); ++id) {
    open[id] = entries_[id].open;
    if (open[id] == 0) {
      free.push_back(id);
    }
  }
  size_t ended = 0;
  for (; ended < free.size(); ++ended) {
    for (const Dependent& dependent : followers_[free[ended]]) {
      if (--open[dependent.id] == 0) {
        free.push_back(dependent.id);
      }
    }
  }
  const auto stuck = std::find_if(open.begin(), open.end(), [](uint32_t n) { return n > 0; });
  if (stuck == open.end()) {
    return std::nullopt;
  }
  return static_cast<TestId>(stuck - open.begin());
}

TestScheduler::SortKey TestScheduler::rank_of(TestId id) const {
  const int64_t nanos = entries_[id].expected.nanos();
  return {nanos > 0, -nanos, id};
}

void TestScheduler::make_ready(TestId id) {
  entries_[id].state = EntryState::kReady;
  ready_.insert(rank_of(id));
}

bool TestScheduler::may_start(const Entry& entry) const {
  if (serial_runs_ || used_slots_ + entry.slots > slots_ || (entry.is_serial && running_ > 0)) {
    return false;
  }
  return std::none_of(entry.locks.begin(), entry.locks.end(),
                      [this](const std::string& name) { return locks_.contains(name); });
}

std::optional<TestProcessSpec> TestScheduler::next_process() {
  for (const SortKey& rank : ready_) {
    if (used_slots_ == slots_ || serial_runs_) {
      break;
    }
    Entry& entry = entries_[rank.id];
    if (!may_start(entry)) {
      continue;
    }
    TestProcessSpec process;
    process.tests = {rank.id};
    if (resources_.known() && !entry.groups.empty()) {
      auto taken = resources_.allocate(entry.groups);
      if (!taken) {
        continue;
      }
      entry.resources = *taken;
      process.resources = std::move(*taken);
    }
    fill(process);
    // The tests in a process run sequentially, so the process needs only as many CPU slots as one
    // test. Assign those slots to the last test, so that they stay reserved until it finishes.
    for (size_t at = 0; at < process.tests.size(); ++at) {
      start(process.tests[at]);
      entries_[process.tests[at]].holds_slots = at + 1 == process.tests.size();
    }
    used_slots_ += entries_[process.tests.back()].slots;
    return process;
  }
  return std::nullopt;
}

void TestScheduler::start(TestId id) {
  Entry& entry = entries_[id];
  ready_.erase(rank_of(id));
  entry.state = EntryState::kRunning;
  locks_.insert(entry.locks.begin(), entry.locks.end());
  serial_runs_ = serial_runs_ || entry.is_serial;
  ++running_;
  --waiting_;
  expected_left_ = expected_left_ - entry.expected;
}

// Adds more tests of the same GoogleTest program to a process that has one test so far. Neighbours
// of that test in the list are chosen, because they are likely to share expensive setup.
void TestScheduler::fill(TestProcessSpec& process) {
  const TestId first = process.tests.front();
  const Entry& model = entries_[first];
  if (model.family.empty()) {
    return;
  }
  const Duration max =
      std::clamp(expected_left_ / (kShares * slots_), kProcessLeast, kProcessTimeMax);
  const size_t unknown_max = std::clamp<size_t>(waiting_ / (kShares * slots_), 1, kUnknownMax);
  const bool is_whole = families_ == FamilySplitting::kWhole;
  Duration length = model.expected;
  size_t unknown = model.expected == Duration() ? 1 : 0;
  const auto fits = [&](TestId id) {
    const Entry& entry = entries_[id];
    const bool is_unknown = entry.expected == Duration();
    const bool has_room =
        length + entry.expected <= max && unknown + (is_unknown ? 1 : 0) <= unknown_max;
    return entry.state == EntryState::kReady && entry.family == model.family &&
           (is_whole || has_room);
  };
  const auto add = [&](TestId id) {
    process.tests.push_back(id);
    length = length + entries_[id].expected;
    if (entries_[id].expected == Duration()) {
      ++unknown;
    }
  };
  for (TestId id = first + 1;
       id < entries_.size() && entries_[id].family == model.family && (is_whole || length <= max);
       ++id) {
    if (fits(id)) {
      add(id);
    }
  }
  for (TestId id = first; id > 0 && entries_[id - 1].family == model.family; --id) {
    if (!fits(id - 1)) {
      break;
    }
    add(id - 1);
  }
  std::sort(process.tests.begin(), process.tests.end());
}

void TestScheduler::free_slots(TestId id) {
  if (entries_[id].holds_slots) {
    used_slots_ -= entries_[id].slots;
    entries_[id].holds_slots = false;
  }
}

// Releases the slots, locks and resources that a running test holds.
void TestScheduler::release(TestId id) {
  Entry& entry = entries_[id];
  free_slots(id);
  for (const std::string& lock : entry.locks) {
    locks_.erase(lock);
  }
  resources_.release(std::exchange(entry.resources, {}));
  serial_runs_ = serial_runs_ && !entry.is_serial;
  --running_;
}

void TestScheduler::repeat(TestId id, bool alone) {
  ASSERT(entries_[id].state == EntryState::kRunning);
  release(id);
  Entry& entry = entries_[id];
  if (alone) {
    entry.family.clear();
  }
  ++waiting_;
  expected_left_ = expected_left_ + entry.expected;
  make_ready(id);
}

void TestScheduler::finish(TestId id, bool succeeded) {
  if (entries_[id].state == EntryState::kRunning) {
    release(id);
  }
  entries_[id].state = EntryState::kEnded;
  for (const Dependent& dependent : followers_[id]) {
    Entry& entry = entries_[dependent.id];
    entry.is_blocked = entry.is_blocked || (dependent.needs_success && !succeeded);
    if (--entry.open > 0) {
      continue;
    }
    if (entry.is_blocked) {
      --waiting_;
      expected_left_ = expected_left_ - entry.expected;
      blocked_.push_back(dependent.id);
    } else {
      make_ready(dependent.id);
    }
  }
}

std::optional<TestId> TestScheduler::take_blocked() {
  if (blocked_.empty()) {
    return std::nullopt;
  }
  const TestId id = blocked_.front();
  blocked_.pop_front();
  return id;
}

namespace {

// Also selects the fixture setup and cleanup tests that the `wanted` tests need, transitively.
void add_needed(const std::vector<TestSpec>& tests, std::vector<bool>& wanted) {
  for (bool grows = true; std::exchange(grows, false);) {
    for (TestId id = 0; id < tests.size(); ++id) {
      for (const TestId setup : tests[id].cleans_up) {
        grows = grows || (wanted[setup] && !wanted[id]);
        wanted[id] = wanted[id] || wanted[setup];
      }
      for (const TestId needed : tests[id].needs) {
        grows = grows || (wanted[id] && !wanted[needed]);
        wanted[needed] = wanted[needed] || wanted[id];
      }
    }
  }
}

}  // namespace

std::vector<TestSpec> select(std::vector<TestSpec> tests, std::vector<bool> wanted) {
  add_needed(tests, wanted);
  std::vector<TestId> numbers(tests.size());
  TestId count = 0;
  for (TestId id = 0; id < tests.size(); ++id) {
    numbers[id] = count;
    if (wanted[id]) {
      ++count;
    }
  }
  std::vector<TestSpec> selected;
  for (TestId id = 0; id < tests.size(); ++id) {
    if (!wanted[id]) {
      continue;
    }
    TestSpec& test = selected.emplace_back(std::move(tests[id]));
    for (auto* list : {&test.after, &test.needs, &test.cleans_up}) {
      std::erase_if(*list, [&wanted](TestId other) { return !wanted[other]; });
      for (TestId& other : *list) {
        other = numbers[other];
      }
    }
  }
  return selected;
}

std::vector<TestId> firsts_of_groups(const std::vector<TestSpec>& tests,
                                     std::vector<TestId> TestSpec::*joins) {
  // Union-find with path halving. The root of each group is its first test.
  std::vector<TestId> parents(tests.size());
  std::iota(parents.begin(), parents.end(), 0);
  const auto first_of = [&parents](TestId id) {
    while (parents[id] != id) {
      id = parents[id] = parents[parents[id]];
    }
    return id;
  };
  for (TestId id = 0; id < tests.size(); ++id) {
    for (const auto* list : {&(tests[id].*joins), &tests[id].needs}) {
      for (const TestId other : *list) {
        const TestId a = first_of(id);
        const TestId b = first_of(other);
        parents[std::max(a, b)] = std::min(a, b);
      }
    }
  }
  for (TestId id = 0; id < tests.size(); ++id) {
    parents[id] = first_of(id);
  }
  return parents;
}

std::vector<bool> shard_of(const std::vector<TestSpec>& tests, uint32_t index, uint32_t count) {
  const std::vector<TestId> firsts = firsts_of_groups(tests, &TestSpec::after);
  std::vector<size_t> sizes(tests.size());
  for (const TestId first : firsts) {
    ++sizes[first];
  }
  // Tests that are linked by dependencies go together to the shard with the fewest tests so far.
  std::vector<size_t> loads(count);
  std::vector<size_t> parts(tests.size());
  std::vector<bool> chosen(tests.size());
  for (TestId id = 0; id < tests.size(); ++id) {
    const TestId first = firsts[id];
    if (first == id) {
      parts[id] = static_cast<size_t>(std::min_element(loads.begin(), loads.end()) - loads.begin());
      loads[parts[id]] += sizes[id];
    }
    chosen[id] = parts[first] == index;
  }
  return chosen;
}

}  // namespace quorate::runner
