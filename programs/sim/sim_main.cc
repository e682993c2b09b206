// SPDX-License-Identifier: Apache-2.0
// quorate-sim: the command line of the simulator.
#include <malloc.h>

#include <cstdio>
#include <string>
#include <string_view>
#include <vector>

#include "base/mutant.h"
#include "base/text.h"
#include "programs/sim/runner.h"
#include "programs/system/crash_report.h"

namespace quorate::sim {
namespace {

constexpr std::string_view kUsage =
    "quorate-sim --seeds N [--first S] [--plan P] [--jobs J]   run N seeds on all plans, or on P\n"
    "quorate-sim --full [--first S]                            cover the code paths of all plans\n"
    "quorate-sim --seed S --plan P [--quiet] [--mutant M]      replay a seed, print its timeline\n"
    "quorate-sim --mutants [--mutant M]                        test that injected bugs are found\n"
    "quorate-sim --list                                        list the plans (test scenarios)\n";

struct Arguments {
  RunnerOptions runner;
  uint64_t seed = 0;
  bool full = false;
  bool replay = false;
  bool mutants = false;
  bool list = false;
  bool quiet = false;
};

bool* find_switch(std::string_view arg, Arguments& out) {
  if (arg == "--mutants") {
    return &out.mutants;
  }
  if (arg == "--list") {
    return &out.list;
  }
  if (arg == "--quiet") {
    return &out.quiet;
  }
  if (arg == "--full") {
    return &out.full;
  }
  return nullptr;
}

bool parse_arguments(const std::vector<std::string_view>& args, Arguments& out) {
  for (size_t i = 0; i < args.size(); ++i) {
    const std::string_view arg = args[i];
    if (bool* const flag = find_switch(arg, out)) {
      *flag = true;
      continue;
    }
    if (++i == args.size()) {
      return false;
    }
    const std::string_view value = args[i];
    uint64_t jobs = 0;
    if (arg == "--plan") {
      out.runner.plan = value;
    } else if (arg == "--mutant") {
      out.runner.mutant = value;
    } else if (arg == "--seed" && parse_whole_number(value, out.seed)) {
      out.replay = true;
    } else if (arg == "--jobs" && parse_whole_number(value, jobs) && jobs > 0) {
      out.runner.jobs = jobs;
    } else if (!(arg == "--seeds" && parse_whole_number(value, out.runner.seeds)) &&
               !(arg == "--first" && parse_whole_number(value, out.runner.first_seed))) {
      return false;
    }
  }
  // To run many seeds, exactly one of --full and --seeds must be given.
  return out.replay || out.mutants || out.list || out.full == (out.runner.seeds == 0);
}

const SimulationPlan* find_plan(const std::vector<SimulationPlan>& plans, const std::string& name) {
  for (const SimulationPlan& plan : plans) {
    if (plan.name == name) {
      return &plan;
    }
  }
  return nullptr;
}

int replay(const std::vector<SimulationPlan>& plans, const Arguments& arguments) {
  const SimulationPlan* plan = arguments.runner.plan.empty()
                                   ? &plans[arguments.seed % plans.size()]
                                   : find_plan(plans, arguments.runner.plan);
  if (plan == nullptr) {
    std::printf("no such plan: %s\n", arguments.runner.plan.c_str());
    return 2;
  }
  set_mutant(arguments.runner.mutant);
  RunOptions options;
  options.print_timeline = !arguments.quiet;
  const SimulationReport report = run_simulation(*plan, arguments.seed, options);
  for (const auto& [counter_name, occurrences] : report.counts) {
    std::printf("  %-24s %llu\n", counter_name.c_str(),
                static_cast<unsigned long long>(occurrences));
  }
  std::printf(
      "seed %llu plan %s: %s, %llu events, %llu operations (%llu unknown), %llu entries, "
      "%llu faults, %s simulated, hash %016llx\n",
      static_cast<unsigned long long>(report.seed), report.plan.c_str(),
      report.failure.empty() ? "ok" : report.failure.c_str(),
      static_cast<unsigned long long>(report.events),
      static_cast<unsigned long long>(report.operations),
      static_cast<unsigned long long>(report.unknown_outcomes),
      static_cast<unsigned long long>(report.committed_entries),
      static_cast<unsigned long long>(report.faults),
      format_sim_time(report.simulated_time).c_str(),
      static_cast<unsigned long long>(report.event_trace_hash));
  return report.failure.empty() ? 0 : 1;
}

int run_batch(const std::vector<SimulationPlan>& plans, const Arguments& arguments) {
  const Totals totals = run_seeds(plans, arguments.runner);
  for (const std::string& counter_name : totals.unreached_counters) {
    std::printf("NEVER REACHED %s\n", counter_name.c_str());
  }
  std::printf(
      "%llu seeds over %zu plans: %.1f simulated hours, %llu events, %llu operations "
      "(%llu unknown outcomes, %llu undecided registers), %llu faults, %llu failures, "
      "%zu paths not reached, %.0f s\n",
      static_cast<unsigned long long>(totals.seeds),
      arguments.runner.plan.empty() ? plans.size() : size_t{1}, totals.simulated_hours,
      static_cast<unsigned long long>(totals.events),
      static_cast<unsigned long long>(totals.operations),
      static_cast<unsigned long long>(totals.unknown_outcomes),
      static_cast<unsigned long long>(totals.undecided_histories),
      static_cast<unsigned long long>(totals.faults),
      static_cast<unsigned long long>(totals.failures), totals.unreached_counters.size(),
      totals.wall_seconds);
  return passed(totals) ? 0 : 1;
}

int run_main(const std::vector<std::string_view>& args) {
  Arguments arguments;
  if (args.empty() || !parse_arguments(args, arguments)) {
    std::fputs(std::string(kUsage).c_str(), stdout);
    return 2;
  }
  const Result<std::vector<SimulationPlan>> plans = load_plans();
  if (!plans.ok()) {
    std::printf("%s\n", plans.status().to_string().c_str());
    return 2;
  }
  if (arguments.list) {
    for (const SimulationPlan& plan : *plans) {
      std::printf("%s\n", plan.name.c_str());
    }
    return 0;
  }
  if (arguments.mutants) {
#ifdef QUORATE_MUTANTS
    return run_mutants(*plans, arguments.runner.mutant, arguments.runner.jobs) == 0 ? 0 : 1;
#else
    std::puts("this build has no mutants (injected bugs); build with the CMake preset 'mutants'");
    return 2;
#endif
  }
  if (arguments.replay) {
    return replay(*plans, arguments);
  }
  return run_batch(*plans, arguments);
}

}  // namespace
}  // namespace quorate::sim

int main(int argc, char** argv) {
  quorate::system::install_crash_report();
  if (argc == 2 && std::string_view(argv[1]) == "--version") {
    std::puts("quorate-sim " QUORATE_VERSION);
    return 0;
  }
  // Virtual disks are allocated and freed all the time. Returning their memory to the system, and
  // faulting it in again, would take longer than the simulation.
  constexpr int kMallocRetainBytes = 32 * 1024 * 1024;
  mallopt(M_MMAP_THRESHOLD, kMallocRetainBytes);
  mallopt(M_TRIM_THRESHOLD, kMallocRetainBytes);
  mallopt(M_TOP_PAD, kMallocRetainBytes);
  return quorate::sim::run_main(std::vector<std::string_view>(argv + 1, argv + argc));
}
