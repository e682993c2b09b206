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
constexpr Duration kProcessTimeMin = Duration::millis(20);
// The remaining tests are split into about this many batches per CPU slot. Each batch runs in one
// process.
constexpr uint32_t kBatchesPerSlot = 4;
// Maximum number of tests with an unknown duration in one process, since they may be slow.
constexpr size_t kUnestimatedTestsMax = 64;

}  // namespace

TestScheduler::TestScheduler(uint32_t slots, ResourcePool resources,
                             FamilySplitting family_splitting)
    : slots_(std::max(slots, 1U)),
      family_splitting_(family_splitting),
      resources_(std::move(resources)) {}

TestId TestScheduler::add(const TestSpec& test) {
  const auto id = static_cast<TestId>(entries_.size());
  dependents_.resize(std::max<size_t>(dependents_.size(), id + 1));
  Entry& entry = entries_.emplace_back();
  entry.expected_duration = test.expected_duration;
  entry.slots = std::clamp(test.slots, 1U, slots_);
  entry.is_serial = test.is_serial;
  entry.family = test.family;
  entry.locks = test.locks;
  entry.resource_groups = test.resource_groups;
  add_dependencies(id, test.run_after, false);
  add_dependencies(id, test.prerequisites, true);
  ++waiting_count_;
  expected_remaining_ = expected_remaining_ + entry.expected_duration;
  if (entry.pending_dependencies == 0) {
    make_ready(id);
  }
  return id;
}

void TestScheduler::add_dependencies(TestId id, const std::vector<TestId>& dependencies,
                                     bool needs_success) {
  for (const TestId other : dependencies) {
    dependents_.resize(std::max<size_t>(dependents_.size(), other + 1));
    dependents_[other].push_back({id, needs_success});
    ++entries_[id].pending_dependencies;
  }
}

// Detects a dependency cycle with a topological sort. A test that the sort does not reach is part
// of a cycle or depends on a cycle.
std::optional<TestId> TestScheduler::find_cycle() const {
  std::vector<uint32_t> pending_counts(entries_.size());
  std::vector<TestId> ready;
  for (TestId id = 0; id < entries_.size(); ++id) {
    pending_counts[id] = entries_[id].pending_dependencies;
    if (pending_counts[id] == 0) {
      ready.push_back(id);
    }
  }
  size_t visited = 0;
  for (; visited < ready.size(); ++visited) {
    for (const Dependent& dependent : dependents_[ready[visited]]) {
      if (--pending_counts[dependent.id] == 0) {
        ready.push_back(dependent.id);
      }
    }
  }
  const auto stuck = std::ranges::find_if(pending_counts, [](uint32_t n) { return n > 0; });
  if (stuck == pending_counts.end()) {
    return std::nullopt;
  }
  return static_cast<TestId>(stuck - pending_counts.begin());
}

TestScheduler::SortKey TestScheduler::sort_key_of(TestId id) const {
  const int64_t nanos = entries_[id].expected_duration.nanos();
  return {nanos > 0, -nanos, id};
}

void TestScheduler::make_ready(TestId id) {
  entries_[id].state = EntryState::kReady;
  ready_.insert(sort_key_of(id));
}

bool TestScheduler::may_start(const Entry& entry) const {
  if (is_serial_running_ || used_slots_ + entry.slots > slots_ ||
      (entry.is_serial && running_ > 0)) {
    return false;
  }
  return std::ranges::none_of(
      entry.locks, [this](const std::string& name) { return held_locks_.contains(name); });
}

std::optional<TestProcessSpec> TestScheduler::next_process() {
  for (const SortKey& sort_key : ready_) {
    if (used_slots_ == slots_ || is_serial_running_) {
      break;
    }
    Entry& entry = entries_[sort_key.id];
    if (!may_start(entry)) {
      continue;
    }
    TestProcessSpec process;
    process.tests = {sort_key.id};
    if (resources_.is_configured() && !entry.resource_groups.empty()) {
      auto allocations = resources_.allocate(entry.resource_groups);
      if (!allocations) {
        continue;
      }
      entry.resources = *allocations;
      process.resources = std::move(*allocations);
    }
    add_family_tests(process);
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
  ready_.erase(sort_key_of(id));
  entry.state = EntryState::kRunning;
  held_locks_.insert(entry.locks.begin(), entry.locks.end());
  is_serial_running_ = is_serial_running_ || entry.is_serial;
  ++running_;
  --waiting_count_;
  expected_remaining_ = expected_remaining_ - entry.expected_duration;
}

// Adds more tests of the same GoogleTest program to a process that has one test so far. Neighbours
// of that test in the list are chosen, because they are likely to share expensive setup.
void TestScheduler::add_family_tests(TestProcessSpec& process) {
  const TestId first = process.tests.front();
  const Entry& first_entry = entries_[first];
  if (first_entry.family.empty()) {
    return;
  }
  const Duration duration_max = std::clamp(expected_remaining_ / (kBatchesPerSlot * slots_),
                                           kProcessTimeMin, kProcessTimeMax);
  const size_t unestimated_max =
      std::clamp<size_t>(waiting_count_ / (kBatchesPerSlot * slots_), 1, kUnestimatedTestsMax);
  const bool is_unsplit = family_splitting_ == FamilySplitting::kSingleProcess;
  Duration batch_duration = first_entry.expected_duration;
  size_t unestimated = first_entry.expected_duration == Duration() ? 1 : 0;
  const auto fits = [&](TestId id) {
    const Entry& entry = entries_[id];
    const bool lacks_estimate = entry.expected_duration == Duration();
    const bool has_room = batch_duration + entry.expected_duration <= duration_max &&
                          unestimated + (lacks_estimate ? 1 : 0) <= unestimated_max;
    return entry.state == EntryState::kReady && entry.family == first_entry.family &&
           (is_unsplit || has_room);
  };
  const auto add = [&](TestId id) {
    process.tests.push_back(id);
    batch_duration = batch_duration + entries_[id].expected_duration;
    if (entries_[id].expected_duration == Duration()) {
      ++unestimated;
    }
  };
  for (TestId id = first + 1; id < entries_.size() && entries_[id].family == first_entry.family &&
                              (is_unsplit || batch_duration <= duration_max);
       ++id) {
    if (fits(id)) {
      add(id);
    }
  }
  for (TestId id = first; id > 0 && entries_[id - 1].family == first_entry.family; --id) {
    if (!fits(id - 1)) {
      break;
    }
    add(id - 1);
  }
  std::ranges::sort(process.tests);
}

void TestScheduler::release_slots(TestId id) {
  if (entries_[id].holds_slots) {
    used_slots_ -= entries_[id].slots;
    entries_[id].holds_slots = false;
  }
}

// Releases the slots, locks and resources that a running test holds.
void TestScheduler::release(TestId id) {
  Entry& entry = entries_[id];
  release_slots(id);
  for (const std::string& lock : entry.locks) {
    held_locks_.erase(lock);
  }
  resources_.release(std::exchange(entry.resources, {}));
  is_serial_running_ = is_serial_running_ && !entry.is_serial;
  --running_;
}

void TestScheduler::requeue(TestId id, bool isolated) {
  ASSERT(entries_[id].state == EntryState::kRunning);
  release(id);
  Entry& entry = entries_[id];
  if (isolated) {
    entry.family.clear();
  }
  ++waiting_count_;
  expected_remaining_ = expected_remaining_ + entry.expected_duration;
  make_ready(id);
}

void TestScheduler::finish(TestId id, bool succeeded) {
  if (entries_[id].state == EntryState::kRunning) {
    release(id);
  }
  entries_[id].state = EntryState::kEnded;
  for (const Dependent& dependent : dependents_[id]) {
    Entry& entry = entries_[dependent.id];
    entry.is_blocked = entry.is_blocked || (dependent.needs_success && !succeeded);
    if (--entry.pending_dependencies > 0) {
      continue;
    }
    if (entry.is_blocked) {
      --waiting_count_;
      expected_remaining_ = expected_remaining_ - entry.expected_duration;
      blocked_.push_back(dependent.id);
    } else {
      make_ready(dependent.id);
    }
  }
}

std::optional<TestId> TestScheduler::pop_blocked() {
  if (blocked_.empty()) {
    return std::nullopt;
  }
  const TestId id = blocked_.front();
  blocked_.pop_front();
  return id;
}

namespace {

// Also selects the fixture setup and cleanup tests that the `is_selected` tests need, transitively.
void add_required_fixtures(const std::vector<TestSpec>& tests, std::vector<bool>& is_selected) {
  for (bool changed = true; std::exchange(changed, false);) {
    for (TestId id = 0; id < tests.size(); ++id) {
      for (const TestId setup : tests[id].cleaned_up_setups) {
        changed = changed || (is_selected[setup] && !is_selected[id]);
        is_selected[id] = is_selected[id] || is_selected[setup];
      }
      for (const TestId needed : tests[id].prerequisites) {
        changed = changed || (is_selected[id] && !is_selected[needed]);
        is_selected[needed] = is_selected[needed] || is_selected[id];
      }
    }
  }
}

}  // namespace

std::vector<TestSpec> select_tests(std::vector<TestSpec> tests, std::vector<bool> is_selected) {
  add_required_fixtures(tests, is_selected);
  std::vector<TestId> new_ids(tests.size());
  TestId count = 0;
  for (TestId id = 0; id < tests.size(); ++id) {
    new_ids[id] = count;
    if (is_selected[id]) {
      ++count;
    }
  }
  std::vector<TestSpec> selected;
  for (TestId id = 0; id < tests.size(); ++id) {
    if (!is_selected[id]) {
      continue;
    }
    TestSpec& test = selected.emplace_back(std::move(tests[id]));
    for (auto* list : {&test.run_after, &test.prerequisites, &test.cleaned_up_setups}) {
      std::erase_if(*list, [&is_selected](TestId other) { return !is_selected[other]; });
      for (TestId& other : *list) {
        other = new_ids[other];
      }
    }
  }
  return selected;
}

std::vector<TestId> group_representatives(const std::vector<TestSpec>& tests,
                                          std::vector<TestId> TestSpec::* dependency_list) {
  // Union-find with path halving. The root of each group is its first test.
  std::vector<TestId> parents(tests.size());
  std::iota(parents.begin(), parents.end(), 0);
  const auto find_root = [&parents](TestId id) {
    while (parents[id] != id) {
      id = parents[id] = parents[parents[id]];
    }
    return id;
  };
  for (TestId id = 0; id < tests.size(); ++id) {
    for (const auto* list : {&(tests[id].*dependency_list), &tests[id].prerequisites}) {
      for (const TestId other : *list) {
        const TestId a = find_root(id);
        const TestId b = find_root(other);
        parents[std::max(a, b)] = std::min(a, b);
      }
    }
  }
  for (TestId id = 0; id < tests.size(); ++id) {
    parents[id] = find_root(id);
  }
  return parents;
}

std::vector<bool> shard_membership(const std::vector<TestSpec>& tests, uint32_t index,
                                   uint32_t count) {
  const std::vector<TestId> representatives = group_representatives(tests, &TestSpec::run_after);
  std::vector<size_t> sizes(tests.size());
  for (const TestId first : representatives) {
    ++sizes[first];
  }
  // Tests that are linked by dependencies go together to the shard with the fewest tests so far.
  std::vector<size_t> loads(count);
  std::vector<size_t> shard_of_group(tests.size());
  std::vector<bool> is_in_shard(tests.size());
  for (TestId id = 0; id < tests.size(); ++id) {
    const TestId first = representatives[id];
    if (first == id) {
      shard_of_group[id] = static_cast<size_t>(std::ranges::min_element(loads) - loads.begin());
      loads[shard_of_group[id]] += sizes[id];
    }
    is_in_shard[id] = shard_of_group[first] == index;
  }
  return is_in_shard;
}

}  // namespace quorate::runner
