// SPDX-License-Identifier: Apache-2.0
#include "programs/sim/runner.h"

#include <gtest/gtest.h>

#include <string>
#include <vector>

namespace quorate::sim {
namespace {

RunnerOptions quiet_options() {
  RunnerOptions options;
  options.quiet = true;
  return options;
}

// Returns three short plans. Only the first two can reach their required code path.
std::vector<SimulationPlan> short_plans() {
  std::vector<SimulationPlan> plans;
  for (const std::string& name : std::vector<std::string>{"one", "two", "three"}) {
    const std::string path = name == "three" ? "never_counted" : "read_local";
    Result<SimulationPlan> plan =
        parse_plan(name, "duration 1s\nreach_seeds 2\nmust_reach " + path);
    EXPECT_TRUE(plan.ok());
    plans.push_back(*plan);
  }
  return plans;
}

TEST(runner, coverage_goals_that_a_plan_does_not_reach_are_reported) {
  const Totals totals = run_seeds(short_plans(), quiet_options());
  EXPECT_EQ(totals.failures, 0u) << totals.first_failure;
  EXPECT_EQ(totals.unreached_counters, std::vector<std::string>{"three: never_counted"});
}

TEST(runner, a_small_seed_count_is_respected_and_does_not_enforce_coverage_goals) {
  RunnerOptions options = quiet_options();
  options.seeds = 4;
  const Totals totals = run_seeds(short_plans(), options);
  EXPECT_EQ(totals.seeds, 4u);
  EXPECT_TRUE(totals.unreached_counters.empty());
}

TEST(runner, a_run_fails_if_too_many_histories_cannot_be_checked) {
  Totals totals;
  totals.seeds = 300;
  totals.undecided_histories = 3;
  EXPECT_TRUE(passed(totals));
  totals.undecided_histories = 4;
  EXPECT_FALSE(passed(totals));
}

}  // namespace
}  // namespace quorate::sim
