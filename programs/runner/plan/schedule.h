// SPDX-License-Identifier: Apache-2.0
// Schedule: which tests start next on a machine with a number of slots.
//
// The longest test that may start goes first, and tests without a recorded time go before all
// others: with this order a run reaches its lower bound (docs/guide/tests.md). Short tests of one
// family share a process, because each process costs time to start.
//
// A test may start when everything it comes after has ended, its locks are free and enough slots
// are free. Tests are numbered in the order of add(), and may refer to tests that follow.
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

enum class Families : uint8_t {
  kDivided,  // into processes that are short enough to keep all slots busy
  kWhole,    // a cluster has already chosen the tests that share a process
};

class Schedule {
 public:
  Schedule(uint32_t slots, Resources resources, Families families = Families::kDivided);

  TestId add(const Test& test);
  // Names a test of a cycle, if there is one. Call it after the last add() of the plan.
  [[nodiscard]] std::optional<TestId> find_cycle() const;
  // True if an idle machine has enough resources for the groups.
  [[nodiscard]] bool can_hold(const std::vector<ResourceGroup>& groups) const {
    return !resources_.known() || resources_.can_hold(groups);
  }

  // Returns a process with its tests and resources, or nothing if no test can start now.
  [[nodiscard]] std::optional<Process> next_process();
  // A test that cannot run any more because one that it needs has failed. It counts as ended.
  [[nodiscard]] std::optional<TestId> take_blocked();

  // The test has its final result.
  void finish(TestId id, bool succeeded);
  // The test runs once more, by itself if `alone`.
  void repeat(TestId id, bool alone);
  // pytest has the test's last result still to come, but can take the next file already.
  void free_slots(TestId id);

  [[nodiscard]] uint32_t slots() const { return slots_; }
  [[nodiscard]] size_t waiting() const { return waiting_; }  // tests that have not started
  [[nodiscard]] Duration expected_left() const { return expected_left_; }  // of those

 private:
  enum class State : uint8_t { kWaiting, kReady, kRunning, kEnded };
  struct Entry {
    // These are copied from the Test. `family` is cleared when the test must run alone.
    Duration expected;
    uint32_t slots = 1;
    bool is_serial = false;
    std::string family;
    std::vector<std::string> locks;
    std::vector<ResourceGroup> groups;

    State state = State::kWaiting;
    uint32_t open = 0;  // tests that it comes after and that have not ended
    bool is_blocked = false;
    bool holds_slots = false;
    std::vector<GroupAllocation> resources;
  };
  // Ordered by what starts first.
  struct Rank {
    bool is_known;
    int64_t negative_nanos;
    TestId id;
    auto operator<=>(const Rank&) const = default;
  };
  struct Follower {
    TestId id;
    bool needs_success;
  };

  [[nodiscard]] Rank rank_of(TestId id) const;
  [[nodiscard]] bool may_start(const Entry& entry) const;
  void make_ready(TestId id);
  void start(TestId id);
  void fill(Process& process);
  void release(TestId id);
  void link(TestId id, const std::vector<TestId>& others, bool needs_success);

  const uint32_t slots_;
  const Families families_;
  Resources resources_;
  std::deque<Entry> entries_;
  std::vector<std::vector<Follower>> followers_;  // may be longer than entries_
  std::set<Rank> ready_;
  std::set<std::string> locks_;
  std::deque<TestId> blocked_;
  uint32_t used_slots_ = 0;
  uint32_t running_ = 0;
  bool serial_runs_ = false;
  size_t waiting_ = 0;
  Duration expected_left_;
};

// Select: a part of the tests of a project, with everything that this part needs.

// The wanted tests, what sets up their fixtures, and what cleans them up. The tests refer to the
// new numbers; a test that only came after one that is gone does not wait for it.
[[nodiscard]] std::vector<Test> select(std::vector<Test> tests, std::vector<bool> wanted);

// Returns, for each test, the first test of its group. Tests are in one group if `needs` or the
// list `joins` connects them, directly or through others.
[[nodiscard]] std::vector<TestId> firsts_of_groups(const std::vector<Test>& tests,
                                                   std::vector<TestId> Test::*joins);

// Part `index` of `count`, counted from 0. It depends on the list alone, so that machines that do
// not know each other agree. Tests that depend on each other stay together.
[[nodiscard]] std::vector<bool> shard_of(const std::vector<Test>& tests, uint32_t index,
                                         uint32_t count);

}  // namespace quorate::runner
