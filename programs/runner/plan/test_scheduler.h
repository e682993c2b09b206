// SPDX-License-Identifier: Apache-2.0
// TestScheduler: decides which tests start next on a machine with a fixed number of slots. This
// file also has the functions that select and shard the tests of a plan.
//
// Tests without a recorded duration start first, and then the longest ones. This order keeps the
// total time close to its lower bound (docs/reference/tests.md). Short tests of one GoogleTest
// program (a "family") share a process to save startup time.
//
// A test may start when all its dependencies have finished, its locks are free and enough slots are
// free. Tests are numbered in the order of add(), and may depend on tests that are added later.
#pragma once

#include <cstdint>
#include <deque>
#include <optional>
#include <set>
#include <string>
#include <vector>

#include "base/status.h"
#include "base/time.h"
#include "programs/runner/plan/process.h"
#include "programs/runner/plan/test.h"

namespace quorate::runner {

enum class FamilySplitting : uint8_t {
  // The tests of one GoogleTest program (a "family") are split over several short-lived processes,
  // so that they can run in parallel.
  kSplitAcrossProcesses,
  // The tests of one GoogleTest program all run in one process. Workers use this mode, because the
  // cluster has already split the tests into batches.
  kSingleProcess,
};

class TestScheduler {
 public:
  TestScheduler(uint32_t slots, ResourcePool resources,
                FamilySplitting family_splitting = FamilySplitting::kSplitAcrossProcesses);

  TestId add(const TestSpec& test);
  // If there is a dependency cycle, returns a test that can never start because of the cycle.
  // REQUIRES: all tests of the plan have been added.
  [[nodiscard]] std::optional<TestId> find_cycle() const;
  // Returns true if the machine, when idle, has enough resources (such as GPUs) for a test's CTest
  // property RESOURCE_GROUPS.
  [[nodiscard]] bool can_ever_satisfy(const std::vector<RequirementGroup>& groups) const {
    return !resources_.is_configured() || resources_.can_ever_satisfy(groups);
  }

  // Returns a process with its tests and resources, or nullopt if no test can start now.
  [[nodiscard]] std::optional<TestProcessSpec> next_process();
  // Returns a test that cannot run because one of its prerequisites has failed. The caller must
  // pass the returned test to finish().
  [[nodiscard]] std::optional<TestId> pop_blocked();

  // Records that the test has its final result.
  void finish(TestId id, bool succeeded);
  // Schedules the test again; in its own process if `isolated`.
  void requeue(TestId id, bool isolated);
  // Frees the CPU slots of a test before it has finished. This is needed for pytest files, because
  // a pytest process asks for its next file before it reports the last result of the current file.
  void release_slots(TestId id);

  [[nodiscard]] uint32_t slots() const { return slots_; }
  [[nodiscard]] size_t waiting_count() const {
    return waiting_count_;
  }  // tests that have not started
  // Returns the total expected duration of the waiting tests.
  [[nodiscard]] Duration expected_remaining() const { return expected_remaining_; }

 private:
  enum class EntryState : uint8_t { kWaiting, kReady, kRunning, kEnded };
  struct Entry {
    // The next six fields are copied from the TestSpec. Tests with the same `family` may share a
    // process, so requeue() clears that field if the test must run alone.
    Duration expected_duration;
    uint32_t slots = 1;
    bool is_serial = false;
    std::string family;
    std::vector<std::string> locks;
    std::vector<RequirementGroup> resource_groups;

    EntryState state = EntryState::kWaiting;
    uint32_t pending_dependencies = 0;  // number of unfinished dependencies
    bool is_blocked = false;
    bool holds_slots = false;
    std::vector<GroupAllocation> resources;
  };
  // Sort key: tests with an unknown duration first, then the longest.
  struct SortKey {
    bool has_estimate;
    int64_t negative_nanos;
    TestId id;
    auto operator<=>(const SortKey&) const = default;
  };
  struct Dependent {
    TestId id;
    bool needs_success;
  };

  [[nodiscard]] SortKey sort_key_of(TestId id) const;
  [[nodiscard]] bool may_start(const Entry& entry) const;
  void make_ready(TestId id);
  void start(TestId id);
  void add_family_tests(TestProcessSpec& process);
  void release(TestId id);
  void add_dependencies(TestId id, const std::vector<TestId>& dependencies, bool needs_success);

  const uint32_t slots_;
  const FamilySplitting family_splitting_;
  ResourcePool resources_;
  std::deque<Entry> entries_;
  // For each test, the tests that depend on it. This may be longer than entries_, because a test
  // may depend on one that is added later.
  std::vector<std::vector<Dependent>> dependents_;
  std::set<SortKey> ready_;
  std::set<std::string> held_locks_;
  std::deque<TestId> blocked_;
  uint32_t used_slots_ = 0;
  uint32_t running_ = 0;
  bool is_serial_running_ = false;
  size_t waiting_count_ = 0;
  Duration expected_remaining_;
};

// Returns the wanted tests together with the setup and cleanup tests of their fixtures. Tests are
// renumbered, and ordering dependencies on unselected tests are dropped.
[[nodiscard]] std::vector<TestSpec> select_tests(std::vector<TestSpec> tests,
                                                 std::vector<bool> is_selected);

// Partitions the tests into groups that must stay together, for example in one shard. Returns, for
// each test, the ID of the first test in its group. A test is grouped with all tests in two of its
// dependency lists: TestSpec::prerequisites, and the member that `dependency_list` points to (for
// example &TestSpec::run_after).
[[nodiscard]] std::vector<TestId> group_representatives(
    const std::vector<TestSpec>& tests, std::vector<TestId> TestSpec::* dependency_list);

// Returns which tests belong to shard `index` (zero-based) of `count`. The result depends only on
// the list, so independent machines agree on it. Tests that depend on each other stay together.
[[nodiscard]] std::vector<bool> shard_membership(const std::vector<TestSpec>& tests, uint32_t index,
                                                 uint32_t count);

}  // namespace quorate::runner
