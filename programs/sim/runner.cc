// SPDX-License-Identifier: Apache-2.0
#include "programs/sim/runner.h"

#include <poll.h>
#include <signal.h>
#include <sys/resource.h>
#include <unistd.h>

#include <algorithm>
#include <chrono>
#include <cstdio>
#include <map>
#include <memory>

#include "base/mutant.h"
#include "programs/system/descriptor.h"
#include "programs/system/subprocess.h"

namespace quorate::sim {
namespace {

using WallClock = std::chrono::steady_clock;

// The maximum number of extra rounds of seeds that --full runs for a plan whose required rare
// events (SimulationPlan::must_reach) have not all occurred yet.
constexpr uint64_t kExtraSeedRoundsMax = 4;

double seconds_since(WallClock::time_point begin) {
  return std::chrono::duration<double>(WallClock::now() - begin).count();
}

// One simulation in a child process, and its output so far.
class SimulationProcess {
 public:
  SimulationProcess(const SimulationPlan& plan, uint64_t seed, const RunnerOptions& options)
      : plan_(plan), seed_(seed) {
    Result<system::Pipe> pipe = system::make_pipe();
    ASSERT(pipe.ok());
    const auto simulate = [&] {
      // Limit CPU time rather than wall time, so that a simulation that is merely slow on a busy
      // machine is not mistaken for an endless loop.
      const rlimit limit{options.cpu_seconds_max, options.cpu_seconds_max + 1};
      ASSERT(::setrlimit(RLIMIT_CPU, &limit) == 0);
      set_mutant(options.mutant);
      system::write_all(STDERR_FILENO, std::string(1, '\0') + encode(run_simulation(plan, seed)));
      return 0;
    };
    // The child's error output, such as a failed assertion, becomes part of the report.
    Result<system::Subprocess> child =
        system::Subprocess::fork(simulate, {.error_output = pipe->write.get()});
    ASSERT(child.ok());
    child_ = std::move(*child);
    output_ = std::move(pipe->read);
  }

  [[nodiscard]] int fd() const { return output_.get(); }
  void kill() { child_.signal(SIGKILL); }
  // Reads the output that the child has written so far. Returns false at EOF.
  bool read_output() {
    char buffer[65536];
    const ssize_t n = ::read(fd(), buffer, sizeof buffer);
    if (n > 0) {
      captured_output_.append(buffer, static_cast<size_t>(n));
    }
    return n > 0;
  }
  SimulationReport finish() {
    const system::ExitStatus status = child_.join();
    SimulationReport report;
    const size_t separator = captured_output_.find('\0');
    if (separator != std::string::npos && decode(captured_output_.substr(separator + 1), report)) {
      return report;
    }
    report = SimulationReport{};
    report.plan = plan_.name;
    report.seed = seed_;
    const bool hit_cpu_limit = status.signal == SIGXCPU;
    if (hit_cpu_limit) {
      report.failure = "exceeded its CPU time limit";
    } else {
      report.failure = "died: " + captured_output_.substr(0, separator);
    }
    return report;
  }

 private:
  const SimulationPlan& plan_;
  uint64_t seed_;
  system::Subprocess child_;
  system::Descriptor output_;
  std::string captured_output_;
};

class TotalsAccumulator {
 public:
  void add(const SimulationReport& report, const RunnerOptions& options) {
    ++totals.seeds;
    totals.events += report.events;
    totals.operations += report.operations;
    totals.unknown_outcomes += report.unknown_outcomes;
    totals.undecided_histories += report.undecided_histories;
    totals.faults += report.faults;
    totals.simulated_hours += static_cast<double>(report.simulated_time.millis()) / 3.6e6;
    ++seeds_[report.plan];
    for (const auto& [counter_name, occurrences] : report.counts) {
      counts_[report.plan][counter_name] += occurrences;
    }
    if (report.undecided_histories != 0 && !options.quiet) {
      std::printf(
          "undecided: the linearizability check gave up on %llu registers, seed %llu plan %s\n",
          static_cast<unsigned long long>(report.undecided_histories),
          static_cast<unsigned long long>(report.seed), report.plan.c_str());
    }
    if (report.failure.empty()) {
      return;
    }
    ++totals.failures;
    if (totals.first_failure.empty()) {
      totals.first_failure = report.failure;
      totals.first_failure_seed = report.seed;
    }
    if (!options.quiet) {
      std::printf("FAILED seed %llu plan %s: %s\n  replay: quorate-sim --seed %llu --plan %s\n",
                  static_cast<unsigned long long>(report.seed), report.plan.c_str(),
                  report.failure.c_str(), static_cast<unsigned long long>(report.seed),
                  report.plan.c_str());
      std::fflush(stdout);
    }
  }
  // Returns the rare events that the plan requires (SimulationPlan::must_reach) but that have never
  // occurred. The result is empty until the plan has run SimulationPlan::must_reach_seeds seeds.
  std::vector<std::string> unreached_counters(const SimulationPlan& plan) {
    std::vector<std::string> counter_names;
    for (const std::string& counter_name : plan.must_reach) {
      if (seeds_[plan.name] >= plan.must_reach_seeds && counts_[plan.name][counter_name] == 0) {
        counter_names.push_back(counter_name);
      }
    }
    return counter_names;
  }

  Totals totals;

 private:
  std::map<std::string, uint64_t> seeds_;
  std::map<std::string, std::map<std::string, uint64_t>> counts_;
};

// Waits until one worker is done; the others continue.
SimulationReport wait_for_one(std::vector<std::unique_ptr<SimulationProcess>>& workers) {
  while (true) {
    std::vector<pollfd> poll_fds;
    for (const auto& worker : workers) {
      poll_fds.push_back({worker->fd(), POLLIN, 0});
    }
    ::poll(poll_fds.data(), poll_fds.size(), -1);
    for (size_t i = 0; i < workers.size(); ++i) {
      if (poll_fds[i].revents != 0 && !workers[i]->read_output()) {
        SimulationReport report = workers[i]->finish();
        workers.erase(workers.begin() + static_cast<std::ptrdiff_t>(i));
        return report;
      }
    }
  }
}

// The pool of running child processes, at most RunnerOptions::jobs at a time.
class SimulationPool {
 public:
  SimulationPool(const RunnerOptions& options, TotalsAccumulator& accumulator)
      : options_(options), accumulator_(accumulator) {}

  // Starts a simulation in a child process. If the pool is full, first waits for a child to exit.
  void launch(const SimulationPlan& plan, uint64_t seed) {
    while (workers_.size() >= options_.jobs) {
      reap_one();
    }
    if (!should_stop()) {
      workers_.push_back(std::make_unique<SimulationProcess>(plan, seed, options_));
    }
  }
  void finish() {
    while (!workers_.empty() && !should_stop()) {
      reap_one();
    }
    for (const auto& worker : workers_) {
      worker->kill();
      while (worker->read_output()) {
      }
      (void)worker->finish();
    }
    workers_.clear();
  }
  [[nodiscard]] bool should_stop() const {
    return options_.stop_at_failure && accumulator_.totals.failures > 0;
  }

 private:
  void reap_one() { accumulator_.add(wait_for_one(workers_), options_); }

  const RunnerOptions& options_;
  TotalsAccumulator& accumulator_;
  std::vector<std::unique_ptr<SimulationProcess>> workers_;
};

}  // namespace

SimulationReport run_isolated(const SimulationPlan& plan, uint64_t seed,
                              const RunnerOptions& options) {
  std::vector<std::unique_ptr<SimulationProcess>> workers;
  workers.push_back(std::make_unique<SimulationProcess>(plan, seed, options));
  return wait_for_one(workers);
}

bool passed(const Totals& totals) {
  const uint64_t undecided_max =
      (totals.seeds + kSeedsPerUndecidedHistory - 1) / kSeedsPerUndecidedHistory;
  return totals.seeds > 0 && totals.failures == 0 && totals.unreached_counters.empty() &&
         totals.undecided_histories <= undecided_max;
}

Totals run_seeds(const std::vector<SimulationPlan>& plans, const RunnerOptions& options) {
  const WallClock::time_point started_at = WallClock::now();
  std::vector<const SimulationPlan*> selected_plans;
  for (const SimulationPlan& plan : plans) {
    if (options.plan.empty() || options.plan == plan.name) {
      selected_plans.push_back(&plan);
    }
  }
  if (selected_plans.empty()) {
    return {};
  }
  TotalsAccumulator accumulator;
  SimulationPool pool(options, accumulator);
  const bool is_full = options.seeds == 0;
  uint64_t seeds_per_plan = 0;
  for (const SimulationPlan* const plan : selected_plans) {
    seeds_per_plan = std::max(seeds_per_plan, plan->must_reach_seeds);
  }
  const uint64_t end_seed =
      options.first_seed + (is_full ? seeds_per_plan * selected_plans.size() : options.seeds);
  uint64_t next_seed = options.first_seed;
  for (; next_seed < end_seed && !pool.should_stop(); ++next_seed) {
    pool.launch(*selected_plans[next_seed % selected_plans.size()], next_seed);
  }
  pool.finish();
  for (uint64_t round = 0; is_full && round < kExtraSeedRoundsMax; ++round) {
    for (const SimulationPlan* const plan : selected_plans) {
      for (uint64_t i = 0;
           i < plan->must_reach_seeds && !accumulator.unreached_counters(*plan).empty(); ++i) {
        // Run one seed at a time. Otherwise the seeds that are used would depend on which process
        // finishes first, and would not be reproducible.
        pool.launch(*plan, next_seed++);
        pool.finish();
      }
    }
  }
  for (const SimulationPlan* const plan : selected_plans) {
    for (const std::string& counter_name : accumulator.unreached_counters(*plan)) {
      accumulator.totals.unreached_counters.push_back(plan->name + ": " + counter_name);
    }
  }
  accumulator.totals.wall_seconds = seconds_since(started_at);
  return accumulator.totals;
}

}  // namespace quorate::sim
