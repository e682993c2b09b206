// SPDX-License-Identifier: Apache-2.0
// Runs one plan (a scenario of workloads and faults, see world/plan.h) with one seed, from an empty
// cluster to a verdict. A run has three phases:
//
//   faults and load      for the plan's duration; the observer checks the state after each event
//   healing              no faults, no load: within the plan's `heal`, every group must have a
//                        leader, and its members must have applied all entries and have equal
//                        digests
//   last reads           every register is read once; then the recorded histories are checked
#pragma once

#include <cstdint>
#include <map>
#include <string>
#include <vector>

#include "programs/sim/world/plan.h"

namespace quorate::sim {

struct SimulationReport {
  std::string plan;
  uint64_t seed = 0;
  std::string failure;  // empty if the run has passed
  uint64_t event_trace_hash = 0;
  uint64_t events = 0;
  uint64_t operations = 0;
  uint64_t completed_operations = 0;
  uint64_t unknown_outcomes = 0;
  uint64_t undecided_histories = 0;
  uint64_t faults = 0;
  uint64_t committed_entries = 0;
  Duration simulated_time;
  std::map<std::string, uint64_t> counts;
};

struct RunOptions {
  bool print_timeline = false;
};

[[nodiscard]] SimulationReport run_simulation(const SimulationPlan& plan, uint64_t seed,
                                              const RunOptions& options = {});

// Serializes a report, so that the child process that ran the simulation can send it to its parent
// through a pipe.
[[nodiscard]] std::string encode(const SimulationReport& report);
[[nodiscard]] bool decode(const std::string& line, SimulationReport& report);

}  // namespace quorate::sim
