// SPDX-License-Identifier: Apache-2.0
// Tests that every plan passes, gets a verdict for every register, and is deterministic.
#include "programs/sim/run.h"

#include <gtest/gtest.h>

#include <algorithm>
#include <ostream>
#include <string>
#include <vector>

namespace quorate::sim {
namespace {

// Each plan is a separate test so that plans run in parallel: one takes 10 s under a sanitizer.
std::vector<std::string> names_of_plans() {
  std::vector<std::string> names;
  for (const EmbeddedPlan& plan : embedded_plans()) {
    names.emplace_back(plan.name);
  }
  return names;
}

SimulationPlan plan_of(const std::string& name) {
  const Result<std::vector<SimulationPlan>> plans = load_plans();
  EXPECT_TRUE(plans.ok()) << plans.status().to_string();
  return *std::find_if(plans->begin(), plans->end(),
                       [&name](const SimulationPlan& plan) { return plan.name == name; });
}

class EveryPlan : public ::testing::TestWithParam<std::string> {};

TEST_P(EveryPlan, each_simulation_scenario_passes_the_linearizability_check) {
  const SimulationReport report = run_simulation(plan_of(GetParam()), 1);
  EXPECT_EQ(report.failure, "");
  EXPECT_EQ(report.undecided_histories, 0u);
  EXPECT_GT(report.completed_operations, 0u);
}

INSTANTIATE_TEST_SUITE_P(run, EveryPlan, ::testing::ValuesIn(names_of_plans()),
                         [](const auto& plan) { return plan.param; });

struct Once {
  const char* plan;
  uint64_t seed;
  const char* what;

  friend void PrintTo(const Once& once, std::ostream* out) {
    *out << once.plan << ", seed " << once.seed;
  }
};

class RegressionSeedTest : public ::testing::TestWithParam<Once> {};

TEST_P(RegressionSeedTest, a_seed_that_once_failed_now_passes) {
  EXPECT_EQ(run_simulation(plan_of(GetParam().plan), GetParam().seed).failure, "")
      << GetParam().what;
}

INSTANTIATE_TEST_SUITE_P(
    run, RegressionSeedTest,
    ::testing::Values(
        Once{"lost_disks", 19, "a second disk was lost before the first had been rebuilt"},
        Once{"full_disk", 3'000'000'408, "a lost committed entry was given the term behind it"},
        Once{"lock_deadlocks", 4'200'002'613, "a search waited for a group without a leader"},
        Once{"locks", 10'001'200, "who entered a lock that it had was said to overtake"},
        Once{"store_snapshots", 4'201'004'115, "a key was read in the microsecond of its end"},
        Once{"store_moves", 100'759, "an old command to drain came after the one to go on"}),
    [](const auto& once) { return std::string(once.param.plan); });

class DeterminismTest : public ::testing::TestWithParam<std::string> {};

TEST_P(DeterminismTest, the_same_seed_gives_the_same_run) {
  const SimulationPlan plan = plan_of(GetParam());
  EXPECT_EQ(run_simulation(plan, 2).event_trace_hash, run_simulation(plan, 2).event_trace_hash);
}

INSTANTIATE_TEST_SUITE_P(run, DeterminismTest, ::testing::Values("placement", "crashes", "redis"),
                         [](const auto& plan) { return plan.param; });

}  // namespace
}  // namespace quorate::sim
