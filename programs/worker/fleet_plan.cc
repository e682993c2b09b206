// SPDX-License-Identifier: Apache-2.0
#include "programs/worker/fleet_plan.h"

#include <algorithm>
#include <map>
#include <set>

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

std::string short_name(const std::string& name) {
  if (name.size() <= kNameBytesMax) {
    return name;
  }
  return name.substr(name.size() - kNameBytesMax);
}

// Groups the tests that share fixtures, directly or transitively. Each group becomes one task.
std::vector<std::vector<TestId>> group_by_fixtures(const std::vector<TestSpec>& tests) {
  const std::vector<TestId> firsts = runner::firsts_of_groups(tests, &TestSpec::cleans_up);
  std::map<TestId, std::vector<TestId>> groups;
  for (TestId id = 0; id < tests.size(); ++id) {
    groups[firsts[id]].push_back(id);
  }
  std::vector<std::vector<TestId>> all;
  for (auto& [first, group] : groups) {
    all.push_back(std::move(group));
  }
  return all;
}

class FleetPlanner {
 public:
  FleetPlanner(const DiscoveredTests& found, const TestOptions& options, uint32_t cpu_max)
      : found_(found),
        options_(options),
        cpu_max_(std::max(cpu_max, 1U)),
        groups_(group_by_fixtures(found.tests)),
        group_of_(found.tests.size()) {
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
    for (const size_t group : in_order()) {
      const TestSpec& first = found_.tests[groups_[group].front()];
      const bool is_single = groups_[group].size() == 1;
      if (is_single && !first.refusal.empty()) {
        runner::AttemptReport report;
        report.outcome = first.is_disabled ? runner::Outcome::kSkipped : runner::Outcome::kFailed;
        report.message = first.refusal;
        plan.refused.emplace_back(first.name, std::move(report));
        continue;
      }
      FleetTask task = is_single ? single(first) : together(groups_[group]);
      std::set<runner::TaskPosition> after;
      for (const size_t other : others_before(group)) {
        after.insert(positions[other]);
      }
      after.erase(0);
      task.task.after.assign(after.begin(), after.end());
      plan.tasks.push_back(std::move(task));
      positions[group] = static_cast<runner::TaskPosition>(plan.tasks.size());
    }
    return plan;
  }

 private:
  // Returns the other groups of tests that must run before the tests in `group`.
  [[nodiscard]] std::set<size_t> others_before(size_t group) const {
    std::set<size_t> others;
    for (const TestId id : groups_[group]) {
      for (const TestId other : found_.tests[id].after) {
        others.insert(group_of_[other]);
      }
    }
    others.erase(group);
    return others;
  }

  // Sorts the groups of tests so that each comes after those it depends on. Merging tests into
  // groups can create a dependency cycle. This is not an error, because CTest's DEPENDS only
  // affects the order. A cycle is broken by taking the remaining group with the lowest number.
  [[nodiscard]] std::vector<size_t> in_order() const {
    std::vector<size_t> open(groups_.size());
    std::vector<std::vector<size_t>> followers(groups_.size());
    std::set<size_t> left;
    std::vector<size_t> order;
    for (size_t group = 0; group < groups_.size(); ++group) {
      const std::set<size_t> others = others_before(group);
      open[group] = others.size();
      for (const size_t other : others) {
        followers[other].push_back(group);
      }
      if (others.empty()) {
        order.push_back(group);
      } else {
        left.insert(group);
      }
    }
    for (size_t at = 0; at < groups_.size(); ++at) {
      if (at == order.size()) {
        order.push_back(*left.begin());
        left.erase(left.begin());
      }
      for (const size_t follower : followers[order[at]]) {
        if (--open[follower] == 0 && left.erase(follower) > 0) {
          order.push_back(follower);
        }
      }
    }
    return order;
  }

  void add_needs(const TestSpec& test, NewTask& task) const {
    task.cpu = std::max<uint64_t>(task.cpu, std::min(test.slots, cpu_max_));
    task.is_alone = task.is_alone || test.is_serial;
    for (const std::string& lock : test.locks) {
      const std::string name = short_name(lock);
      if (std::find(task.locks.begin(), task.locks.end(), name) == task.locks.end()) {
        task.locks.push_back(name);
      }
    }
    NamedResourceCounts slots;
    for (const runner::RequirementGroup& group : resources_of(test)) {
      for (const runner::ResourceRequirement& each : group) {
        slots[each.type] += each.slots;
      }
    }
    for (const auto& [name, count] : slots) {
      task.slots[name] = std::max(task.slots[name], count);
    }
  }

  // Without a resource file, RESOURCE_GROUPS is ignored, as in CTest.
  [[nodiscard]] std::vector<runner::RequirementGroup> resources_of(const TestSpec& test) const {
    if (found_.resources.known()) {
      return test.groups;
    }
    return {};
  }

  [[nodiscard]] FleetTask suite(const TestSpec& test) const {
    TaskPayload payload;
    payload.command = test.command;
    payload.retries = options_.retries;
    FleetTask task;
    task.task.name = test.name;
    task.task.expected = test.expected;
    // Disable retries in the cluster, and let the worker retry the command. Only the worker sees
    // the results of the individual tests, so only it can tell which of them are flaky.
    task.task.retries = 0;
    add_needs(test, task.task);
    task.task.payload = to_json(payload);
    task.has_many_results = true;
    return task;
  }

  [[nodiscard]] FleetTask single(const TestSpec& test) const {
    if (!test.command.adapter.empty()) {
      return suite(test);
    }
    TaskPayload payload;
    payload.command = test.command;
    payload.command.time_limit = {};
    payload.resources = resources_of(test);
    FleetTask task;
    task.task.name = test.name;
    task.task.expected = test.expected;
    task.task.time_limit = test.command.time_limit;
    if (const auto program = found_.programs.find(test.family); program != found_.programs.end()) {
      payload.program = program->second;
      payload.case_name = test.case_name;
      task.task.family = short_name(test.family);
      task.task.time_limit =
          test.command.words.empty() ? program->second.time_limit : test.command.time_limit;
      payload.program.time_limit = {};
    }
    add_needs(test, task.task);
    task.task.payload = to_json(payload);
    task.tests = {test.name};
    return task;
  }

  // Returns one task for tests that share fixtures. They run in parallel on up to half of the
  // largest worker's CPUs, which leaves room for other tasks.
  [[nodiscard]] FleetTask together(const std::vector<TestId>& ids) const {
    FleetTask task;
    TaskPayload payload;
    std::map<TestId, TestId> numbers;
    for (const TestId id : ids) {
      numbers.emplace(id, static_cast<TestId>(numbers.size()));
    }
    Duration expected;
    task.task.cpu = std::min<uint64_t>((cpu_max_ + 1) / 2, ids.size());
    for (const TestId id : ids) {
      TestSpec test = found_.tests[id];
      add_needs(test, task.task);
      expected = expected + test.expected;
      const std::vector<runner::RequirementGroup> resources = resources_of(test);
      payload.resources = std::max(payload.resources, resources, [](const auto& a, const auto& b) {
        return a.size() < b.size();
      });
      // Dependencies within this task become indexes into payload.group. Dependencies on other
      // tests are dropped here; plan() turns them into dependencies between tasks.
      for (auto* list : {&test.after, &test.needs, &test.cleans_up}) {
        std::erase_if(*list, [&](TestId other) { return !numbers.contains(other); });
        for (TestId& other : *list) {
          other = numbers[other];
        }
      }
      task.tests.push_back(test.name);
      payload.group.push_back(std::move(test));
    }
    payload.slots = static_cast<uint32_t>(task.task.cpu);
    payload.retries = options_.retries;
    // The cluster must not retry the whole task. The worker retries only the failed tests, while
    // their fixtures are still set up.
    task.task.retries = 0;
    task.task.name = task.tests.front() + " and " + std::to_string(ids.size() - 1) + " more";
    task.task.expected = expected / static_cast<int64_t>(task.task.cpu);
    task.task.payload = to_json(payload);
    task.has_many_results = true;
    return task;
  }

  const DiscoveredTests& found_;
  const TestOptions& options_;
  const uint32_t cpu_max_;
  const std::vector<std::vector<TestId>> groups_;
  std::vector<size_t> group_of_;
};

}  // namespace

FleetPlan plan_tasks(const DiscoveredTests& found, const TestOptions& options, uint32_t cpu_max) {
  return FleetPlanner(found, options, cpu_max).plan();
}

std::vector<FleetTask> plan_pytest(const std::string& file, const std::vector<std::string>& tests,
                                   const std::vector<std::string>& groups,
                                   const TestOptions& options) {
  std::vector<FleetTask> all;
  for (size_t at = 0; at < tests.size(); ++at) {
    FleetTask& task = all.emplace_back(plan_pytest_file(file, options, false));
    TaskPayload payload;
    payload.file = file;
    payload.test = tests[at];
    payload.is_listed = !options.only;
    task.task.name = tests[at];
    task.task.payload = to_json(payload);
    if (at < groups.size() && !groups[at].empty()) {
      task.task.locks = {short_name(groups[at])};
    }
    task.task.time_limit = options.time_limit;
    task.task.retries = std::nullopt;
    task.tests = {tests[at]};
    task.has_many_results = false;
  }
  return all;
}

FleetTask plan_pytest_file(const std::string& file, const TestOptions& options, bool is_listed) {
  TaskPayload payload;
  payload.file = file;
  payload.is_listed = is_listed;
  payload.retries = options.retries;
  FleetTask task;
  // The cluster must not retry the whole file; the worker retries only the failed tests.
  task.task.retries = 0;
  task.task.name = file;
  task.task.payload = to_json(payload);
  task.task.family = short_name(file);
  task.has_many_results = true;
  return task;
}

std::vector<FleetTask> tasks_with(const std::vector<FleetTask>& tasks,
                                  const std::vector<std::string>& tests) {
  std::set<std::string> wanted(tests.begin(), tests.end());
  for (const std::string& test : tests) {
    // Also match by file name: a task that runs a whole file may not know the names of its tests.
    wanted.insert(test.substr(0, test.find("::")));
  }
  std::vector<FleetTask> found;
  std::copy_if(tasks.begin(), tasks.end(), std::back_inserter(found), [&](const FleetTask& task) {
    return wanted.contains(task.task.name) ||
           std::any_of(task.tests.begin(), task.tests.end(),
                       [&wanted](const std::string& test) { return wanted.contains(test); });
  });
  return found;
}

}  // namespace quorate::worker
