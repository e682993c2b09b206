// SPDX-License-Identifier: Apache-2.0
#include "programs/worker/fleet_plan.h"

#include <algorithm>
#include <map>
#include <set>

#include "base/format.h"
#include "programs/runner/plan/test_scheduler.h"
#include "programs/worker/payload.h"

namespace quorate::worker {
namespace {

using runner::DiscoveredTests;
using runner::TestId;
using runner::TestSpec;

// The maximum length that the cluster accepts for a lock name or a family name. A family is a set
// of tasks that can share a process, such as the tests of one GoogleTest program.
constexpr size_t kNameBytesMax = 255;

std::string truncate_name(const std::string& name) {
  if (name.size() <= kNameBytesMax) {
    return name;
  }
  return name.substr(name.size() - kNameBytesMax);
}

// Groups the tests that share fixtures, directly or transitively. Each group becomes one task.
std::vector<std::vector<TestId>> group_by_fixtures(const std::vector<TestSpec>& tests) {
  const std::vector<TestId> representatives =
      runner::group_representatives(tests, &TestSpec::cleaned_up_setups);
  std::map<TestId, std::vector<TestId>> groups;
  for (TestId id = 0; id < tests.size(); ++id) {
    groups[representatives[id]].push_back(id);
  }
  std::vector<std::vector<TestId>> result;
  for (auto& [first, group] : groups) {
    result.push_back(std::move(group));
  }
  return result;
}

class FleetPlanner {
 public:
  FleetPlanner(const DiscoveredTests& discovered, const TestOptions& options, uint32_t cpu_max)
      : discovered_(discovered),
        options_(options),
        cpu_max_(std::max(cpu_max, 1U)),
        groups_(group_by_fixtures(discovered.tests)),
        group_of_(discovered.tests.size()) {
    for (size_t group = 0; group < groups_.size(); ++group) {
      for (const TestId id : groups_[group]) {
        group_of_[id] = group;
      }
    }
  }

  FleetPlan plan() {
    FleetPlan plan;
    // Each group of tests that share fixtures becomes one task. This is the 1-based position of
    // that task in the plan, or zero if the group has no task (yet).
    std::vector<runner::TaskPosition> positions(groups_.size());
    for (const size_t group : topological_order()) {
      const TestSpec& first = discovered_.tests[groups_[group].front()];
      const bool is_single = groups_[group].size() == 1;
      if (is_single && !first.unrunnable_reason.empty()) {
        runner::AttemptReport report;
        report.outcome = first.is_disabled ? runner::Outcome::kSkipped : runner::Outcome::kFailed;
        report.message = first.unrunnable_reason;
        plan.unrunnable.emplace_back(first.name, std::move(report));
        continue;
      }
      FleetTask task = is_single ? single_test_task(first) : fixture_group_task(groups_[group]);
      std::set<runner::TaskPosition> dependencies;
      for (const size_t other : prerequisite_groups(group)) {
        dependencies.insert(positions[other]);
      }
      dependencies.erase(0);
      task.task.dependencies.assign(dependencies.begin(), dependencies.end());
      plan.tasks.push_back(std::move(task));
      positions[group] = static_cast<runner::TaskPosition>(plan.tasks.size());
    }
    return plan;
  }

 private:
  // Returns the other groups of tests that must run before the tests in `group`.
  [[nodiscard]] std::set<size_t> prerequisite_groups(size_t group) const {
    std::set<size_t> others;
    for (const TestId id : groups_[group]) {
      for (const TestId other : discovered_.tests[id].run_after) {
        others.insert(group_of_[other]);
      }
    }
    others.erase(group);
    return others;
  }

  // Sorts the groups of tests so that each comes after those it depends on. Merging tests into
  // groups can create a dependency cycle. This is not an error, because CTest's DEPENDS only
  // affects the order. A cycle is broken by taking the remaining group with the lowest number.
  [[nodiscard]] std::vector<size_t> topological_order() const {
    std::vector<size_t> pending_counts(groups_.size());
    std::vector<std::vector<size_t>> dependents(groups_.size());
    std::set<size_t> remaining;
    std::vector<size_t> order;
    for (size_t group = 0; group < groups_.size(); ++group) {
      const std::set<size_t> others = prerequisite_groups(group);
      pending_counts[group] = others.size();
      for (const size_t other : others) {
        dependents[other].push_back(group);
      }
      if (others.empty()) {
        order.push_back(group);
      } else {
        remaining.insert(group);
      }
    }
    for (size_t at = 0; at < groups_.size(); ++at) {
      if (at == order.size()) {
        order.push_back(*remaining.begin());
        remaining.erase(remaining.begin());
      }
      for (const size_t dependent : dependents[order[at]]) {
        if (--pending_counts[dependent] == 0 && remaining.erase(dependent) > 0) {
          order.push_back(dependent);
        }
      }
    }
    return order;
  }

  void add_requirements(const TestSpec& test, NewTask& task) const {
    task.cpu = std::max<uint64_t>(task.cpu, std::min(test.slots, cpu_max_));
    task.is_exclusive = task.is_exclusive || test.is_serial;
    for (const std::string& lock : test.locks) {
      const std::string name = truncate_name(lock);
      if (!std::ranges::contains(task.locks, name)) {
        task.locks.push_back(name);
      }
    }
    NamedResourceCounts slots;
    for (const runner::RequirementGroup& group : resources_of(test)) {
      for (const runner::ResourceRequirement& requirement : group) {
        slots[requirement.type] += requirement.slots;
      }
    }
    for (const auto& [name, count] : slots) {
      task.slots[name] = std::max(task.slots[name], count);
    }
  }

  // Without a resource file, RESOURCE_GROUPS is ignored, as in CTest.
  [[nodiscard]] std::vector<runner::RequirementGroup> resources_of(const TestSpec& test) const {
    if (discovered_.resources.is_configured()) {
      return test.resource_groups;
    }
    return {};
  }

  [[nodiscard]] FleetTask suite_task(const TestSpec& test) const {
    TaskPayload payload;
    payload.command = test.command;
    payload.retries = options_.retries;
    FleetTask task;
    task.task.name = test.name;
    task.task.expected_duration = test.expected_duration;
    // Disable retries in the cluster, and let the worker retry the command. Only the worker sees
    // the results of the individual tests, so only it can tell which of them are flaky.
    task.task.retries = 0;
    add_requirements(test, task.task);
    task.task.payload = to_json(payload);
    task.has_many_results = true;
    return task;
  }

  [[nodiscard]] FleetTask single_test_task(const TestSpec& test) const {
    if (!test.command.adapter.empty()) {
      return suite_task(test);
    }
    TaskPayload payload;
    payload.command = test.command;
    payload.command.time_limit = {};
    payload.resources = resources_of(test);
    FleetTask task;
    task.task.name = test.name;
    task.task.expected_duration = test.expected_duration;
    task.task.time_limit = test.command.time_limit;
    if (const auto program = discovered_.programs.find(test.family);
        program != discovered_.programs.end()) {
      payload.gtest_program = program->second;
      payload.case_name = test.case_name;
      task.task.family = truncate_name(test.family);
      task.task.time_limit =
          test.command.argv.empty() ? program->second.time_limit : test.command.time_limit;
      payload.gtest_program.time_limit = {};
    }
    add_requirements(test, task.task);
    task.task.payload = to_json(payload);
    task.tests = {test.name};
    return task;
  }

  // Returns one task for tests that share fixtures. They run in parallel on up to half of the
  // largest worker's CPUs, which leaves room for other tasks.
  [[nodiscard]] FleetTask fixture_group_task(const std::vector<TestId>& ids) const {
    FleetTask task;
    TaskPayload payload;
    std::map<TestId, TestId> local_ids;
    for (const TestId id : ids) {
      local_ids.emplace(id, static_cast<TestId>(local_ids.size()));
    }
    Duration expected;
    task.task.cpu = std::min<uint64_t>((cpu_max_ + 1) / 2, ids.size());
    for (const TestId id : ids) {
      TestSpec test = discovered_.tests[id];
      add_requirements(test, task.task);
      expected = expected + test.expected_duration;
      const std::vector<runner::RequirementGroup> resources = resources_of(test);
      payload.resources = std::max(payload.resources, resources, [](const auto& a, const auto& b) {
        return a.size() < b.size();
      });
      // Dependencies within this task become indexes into payload.group. Dependencies on other
      // tests are dropped here; plan() turns them into dependencies between tasks.
      for (auto* list : {&test.run_after, &test.prerequisites, &test.cleaned_up_setups}) {
        std::erase_if(*list, [&](TestId other) { return !local_ids.contains(other); });
        for (TestId& other : *list) {
          other = local_ids[other];
        }
      }
      task.tests.push_back(test.name);
      payload.grouped_tests.push_back(std::move(test));
    }
    payload.slots = static_cast<uint32_t>(task.task.cpu);
    payload.retries = options_.retries;
    // The cluster must not retry the whole task. The worker retries only the failed tests, while
    // their fixtures are still set up.
    task.task.retries = 0;
    task.task.name = str_format("{} and {} more", task.tests.front(), ids.size() - 1);
    task.task.expected_duration = expected / static_cast<int64_t>(task.task.cpu);
    task.task.payload = to_json(payload);
    task.has_many_results = true;
    return task;
  }

  const DiscoveredTests& discovered_;
  const TestOptions& options_;
  const uint32_t cpu_max_;
  const std::vector<std::vector<TestId>> groups_;
  std::vector<size_t> group_of_;
};

}  // namespace

FleetPlan plan_tasks(const DiscoveredTests& discovered, const TestOptions& options,
                     uint32_t cpu_max) {
  return FleetPlanner(discovered, options, cpu_max).plan();
}

std::vector<FleetTask> plan_pytest(const std::string& file, const std::vector<std::string>& tests,
                                   const std::vector<std::string>& groups,
                                   const TestOptions& options) {
  std::vector<FleetTask> tasks;
  for (size_t at = 0; at < tests.size(); ++at) {
    FleetTask& task = tasks.emplace_back(plan_pytest_file(file, options, false));
    TaskPayload payload;
    payload.pytest_file = file;
    payload.pytest_test_name = tests[at];
    payload.was_collected = !options.only_tests;
    task.task.name = tests[at];
    task.task.payload = to_json(payload);
    if (at < groups.size() && !groups[at].empty()) {
      task.task.locks = {truncate_name(groups[at])};
    }
    task.task.time_limit = options.time_limit;
    task.task.retries = std::nullopt;
    task.tests = {tests[at]};
    task.has_many_results = false;
  }
  return tasks;
}

FleetTask plan_pytest_file(const std::string& file, const TestOptions& options,
                           bool was_collected) {
  TaskPayload payload;
  payload.pytest_file = file;
  payload.was_collected = was_collected;
  payload.retries = options.retries;
  FleetTask task;
  // The cluster must not retry the whole file; the worker retries only the failed tests.
  task.task.retries = 0;
  task.task.name = file;
  task.task.payload = to_json(payload);
  task.task.family = truncate_name(file);
  task.has_many_results = true;
  return task;
}

std::vector<FleetTask> tasks_containing(const std::vector<FleetTask>& tasks,
                                        const std::vector<std::string>& tests) {
  std::set<std::string> wanted(tests.begin(), tests.end());
  for (const std::string& test : tests) {
    // Also match by file name: a task that runs a whole file may not know the names of its tests.
    wanted.insert(test.substr(0, test.find("::")));
  }
  std::vector<FleetTask> found;
  std::copy_if(tasks.begin(), tasks.end(), std::back_inserter(found), [&](const FleetTask& task) {
    return wanted.contains(task.task.name) ||
           std::ranges::any_of(
               task.tests, [&wanted](const std::string& test) { return wanted.contains(test); });
  });
  return found;
}

}  // namespace quorate::worker
