// SPDX-License-Identifier: Apache-2.0
// Runner: many seeds over many plans, in processes of their own, so that an ASSERT of the code
// under test is one failed seed and not the end of the run.
//
// Seed i runs plan i mod count, or the one plan that was asked for. Each failure is printed with
// the command that replays it. A plan's must_reach counters are summed over its seeds; one that
// chance has kept from a path is given more seeds before it is said never to get there.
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
  uint64_t first = 1;
  uint64_t seeds = 0;  // zero, the gate: as many as hold each plan to what it must reach
  std::string plan;    // empty: all
  std::string mutant;  // the deliberate bug to run with; empty: none
  size_t jobs = 2;
  bool stop_at_failure = false;
  bool quiet = false;         // print nothing
  uint64_t seconds_max = 20;  // of processor time, then it is killed: a loop without end
};

struct Totals {
  uint64_t seeds = 0;
  uint64_t failures = 0;
  uint64_t events = 0;
  uint64_t operations = 0;
  uint64_t unknown = 0;
  uint64_t undecided = 0;
  uint64_t faults = 0;
  double simulated_hours = 0;
  double wall_seconds = 0;
  std::vector<std::string> unreached;  // "plan: counter"
  std::string first_failure;
  uint64_t first_failure_seed = 0;
};

// A register whose history has too many possible pasts is left undecided, and proves nothing. One
// is borne in each hundred seeds that were begun; in 3,000 seeds of all plans there was none.
inline constexpr uint64_t kSeedsPerUndecided = 100;

[[nodiscard]] bool passed(const Totals& totals);

[[nodiscard]] Totals run_many(const std::vector<Plan>& plans, const RunnerOptions& options);

// One seed in a child process: what it reported, or how it died.
[[nodiscard]] Report run_isolated(const Plan& plan, uint64_t seed, const RunnerOptions& options);

// The mutation table: deliberate bugs, and how soon some plan must catch each. A mutant that lives
// past its bound means that the checkers are blind there.

struct MutantRow {
  std::string_view name;  // as in MUTANT(name)
  std::string_view plan;  // where it shows
  uint64_t bound;         // seeds of that plan within which it must be caught
  std::string_view mistake;
};

// Runs the table and prints it; the number of survivors. Each seed that catches a mutant is run
// again without it, and counts only if it passes then.
[[nodiscard]] size_t run_mutants(const std::vector<Plan>& plans, std::string_view only,
                                 size_t jobs);

}  // namespace quorate::sim
