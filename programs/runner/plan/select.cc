// SPDX-License-Identifier: Apache-2.0
#include "programs/runner/plan/select.h"

#include <algorithm>
#include <numeric>
#include <utility>

namespace quorate::runner {
namespace {

// Follows `needs` until nothing is added. Cleanups follow what they clean up.
void add_needed(const std::vector<Test>& tests, std::vector<bool>& wanted) {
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

std::vector<Test> select(std::vector<Test> tests, std::vector<bool> wanted) {
  add_needed(tests, wanted);
  std::vector<TestId> numbers(tests.size());
  TestId count = 0;
  for (TestId id = 0; id < tests.size(); ++id) {
    numbers[id] = count;
    count += wanted[id] ? 1 : 0;
  }
  std::vector<Test> selected;
  for (TestId id = 0; id < tests.size(); ++id) {
    if (!wanted[id]) {
      continue;
    }
    Test& test = selected.emplace_back(std::move(tests[id]));
    for (auto* list : {&test.after, &test.needs, &test.cleans_up}) {
      std::erase_if(*list, [&wanted](TestId other) { return !wanted[other]; });
      for (TestId& other : *list) {
        other = numbers[other];
      }
    }
  }
  return selected;
}

std::vector<TestId> firsts_of_groups(const std::vector<Test>& tests,
                                     std::vector<TestId> Test::*joins) {
  // Each test points to an earlier one of its group, and the first one of a group to itself.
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

std::vector<bool> shard_of(const std::vector<Test>& tests, uint32_t index, uint32_t count) {
  const std::vector<TestId> firsts = firsts_of_groups(tests, &Test::after);
  std::vector<size_t> sizes(tests.size());
  for (const TestId first : firsts) {
    ++sizes[first];
  }
  // Each group goes to the part that has the fewest tests so far.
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
