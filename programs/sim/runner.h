// SPDX-License-Identifier: Apache-2.0
// Runner: runs simulation scenarios (plans) with many random seeds. Each seed runs in a child
// process, so that a failed assertion ends only that seed.
//
// Seed i runs plan number i modulo the number of plans, or the one plan that was requested. Each
// failure is printed with the command that replays it. A plan lists rare events that must occur in
// at least one of its runs (must_reach). If one of these events never occurs, the plan fails. With
// --full, the runner tries additional seeds before it reports that failure.
#pragma once

#include <cstdint>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "programs/sim/run.h"
#include "programs/sim/world/plan.h"

namespace quorate::sim {

struct RunnerOptions {
  uint64_t first_seed = 1;
  // The number of seeds to run. With zero (--full), each plan runs until all the rare events that
  // it requires (SimulationPlan::must_reach) have occurred.
  uint64_t seeds = 0;
  std::string plan;    // empty: all
  std::string mutant;  // the deliberate bug to run with; empty: none
  size_t jobs = 2;
  bool stop_at_failure = false;
  bool quiet = false;  // print nothing
  // The CPU time limit for one simulation, after which it is considered hung. The longest
  // simulations take 20 seconds on a slow machine.
  uint64_t cpu_seconds_max = 60;
};

struct Totals {
  uint64_t seeds = 0;
  uint64_t failures = 0;
  uint64_t events = 0;
  uint64_t operations = 0;
  uint64_t unknown_outcomes = 0;
  uint64_t undecided_histories = 0;
  uint64_t faults = 0;
  double simulated_hours = 0;
  double wall_seconds = 0;
  // must_reach counters that stayed zero, as "plan: counter".
  std::vector<std::string> unreached_counters;
  std::string first_failure;
  uint64_t first_failure_seed = 0;
};

// The linearizability checker gives up if the operations on one value have too many possible
// orders. A run still passes if that happens at most once per kSeedsPerUndecidedHistory seeds.
inline constexpr uint64_t kSeedsPerUndecidedHistory = 100;

[[nodiscard]] bool passed(const Totals& totals);

[[nodiscard]] Totals run_seeds(const std::vector<SimulationPlan>& plans,
                               const RunnerOptions& options);

// Runs one seed in a child process and returns its report. If the child dies, the report gives the
// cause.
[[nodiscard]] SimulationReport run_isolated(const SimulationPlan& plan, uint64_t seed,
                                            const RunnerOptions& options);

// A mutant (a deliberate bug), and the number of seeds within which a plan must detect it. If it
// goes undetected, the checks or the plan have a gap.
struct MutantSpec {
  std::string_view name;  // as in MUTANT(name)
  std::string_view plan;  // the plan that must catch it
  uint64_t seeds_max;     // seeds of that plan within which it must be caught
  std::string_view description;
};

// Tests all mutants, or only the one named `only_mutant`, prints the results, and returns the
// number that went undetected. A failing seed counts as a detection only if it passes without the
// mutant.
[[nodiscard]] size_t run_mutants(const std::vector<SimulationPlan>& plans,
                                 std::string_view only_mutant, size_t jobs);

}  // namespace quorate::sim
