// SPDX-License-Identifier: Apache-2.0
#include "programs/sim/run.h"

#include <algorithm>
#include <iterator>
#include <sstream>

#include "programs/sim/safety_checker.h"
#include "programs/sim/workloads/blocking_pop_workload.h"
#include "programs/sim/workloads/index_workload.h"
#include "programs/sim/workloads/kv_workload.h"
#include "programs/sim/workloads/lock_workload.h"
#include "programs/sim/workloads/pubsub_workload.h"
#include "programs/sim/workloads/queue_admin_workload.h"
#include "programs/sim/workloads/queue_workload.h"
#include "programs/sim/workloads/redis_workload.h"
#include "programs/sim/workloads/register_workload.h"
#include "programs/sim/workloads/services.h"
#include "programs/sim/workloads/stream_workload.h"
#include "programs/sim/workloads/task_workload.h"
#include "programs/sim/workloads/unlogged_cache_workload.h"
#include "programs/sim/workloads/write_back_workload.h"
#include "programs/sim/world/nemesis.h"

namespace quorate::sim {
namespace {

constexpr Duration kHealStep = Duration::millis(100);
// How long the workloads get to finish after the cluster has healed. It is long because the queues
// take 12 to 20 s to drain.
constexpr Duration kLastReadsMax = Duration::seconds(60);

class Simulation {
 public:
  Simulation(const SimulationPlan& plan, uint64_t seed, const RunOptions& options)
      : plan_(plan),
        // Mix in the plan's name, so that one seed gives different random choices in each plan.
        world_(mix64(seed ^ hash64_of(plan.name))),
        tracing_(world_, options),
        cluster_(world_, plan_, simulated_services()),
        observer_(cluster_),
        nemesis_(cluster_),
        registers_(cluster_),
        locks_(cluster_),
        queues_(cluster_),
        jobs_(cluster_),
        fleet_(cluster_),
        documents_(cluster_),
        store_(cluster_),
        unlogged_(cluster_),
        written_back_(cluster_),
        commands_(cluster_),
        pops_(cluster_),
        messages_(cluster_),
        administrator_(cluster_) {
    world_.set_after_event([this](IncarnationId life) { after_event(life); });
  }
  ~Simulation() {
    world_.set_after_event(nullptr);
    cluster_.end_all();
  }

  // Runs the three phases: client load with injected faults, recovery without load or faults, and
  // the final reads. The recorded histories are checked only if all three succeed. Returns the
  // first failure, or "".
  [[nodiscard]] std::string run() {
    for (const NodeId id : cluster_.ids()) {
      world_.after(world_.between(Duration(), Duration::millis(200)),
                   [this, id] { cluster_.start(id); });
    }
    for (const ActiveWorkload& load : loads_) {
      load.workload.start();
    }
    nemesis_.start();
    world_.run_until(Instant() + plan_.duration);
    if (broken().empty()) {
      for (const ActiveWorkload& load : loads_) {
        load.workload.stop();
      }
      nemesis_.stop();
      cluster_.upgrade();
      heal();
    }
    if (broken().empty()) {
      last_reads();
    }
    cluster_.collect_all_counters();
    if (!broken().empty()) {
      return broken();
    }
    const std::string explanation = store_.check() + commands_.check();
    if (explanation.empty()) {
      return registers_.check();
    }
    return explanation;
  }

  void fill(SimulationReport& report) const {
    report.hash = world_.hash();
    report.events = world_.events();
    report.operations = registers_.operations() + store_.operations();
    report.answered = registers_.answered() + store_.answered();
    report.unknown = registers_.unknown();
    report.undecided = registers_.undecided();
    report.faults = nemesis_.injected();
    report.committed = observer_.committed();
    report.simulated = world_.now() - Instant();
    report.counts = {world_.counts().begin(), world_.counts().end()};
  }

  [[nodiscard]] std::shared_ptr<const void> leak_token() const { return cluster_.leak_token(); }

 private:
  struct ActiveWorkload {
    Workload& workload;
    std::string_view when_left;  // describes the failure if the workload does not become idle
  };
  // A helper that configures tracing in the middle of Simulation's member initialization, so that
  // the constructors of later members can already write to the trace.
  struct TracingInitializer {
    TracingInitializer(World& world, const RunOptions& options) {
      world.set_tracing(options.print_timeline);
    }
  };

  static uint64_t hash64_of(const std::string& text) {
    uint64_t hash = 0;
    for (const char c : text) {
      hash = mix64(hash ^ static_cast<unsigned char>(c));
    }
    return hash;
  }

  void after_event(IncarnationId life) {
    const NodeId id = cluster_.node_of(life);
    if (!id.none()) {
      // Skip a node that had a simulated crash during this event. Its code keeps running until the
      // event ends, but its state after the crash is meaningless.
      if (cluster_.speaks(id)) {
        observer_.observe(id);
        for (const ActiveWorkload& load : loads_) {
          load.workload.after_event(id);
        }
      }
      cluster_.after_event(life);
    }
  }

  void heal() {
    const Instant limit = world_.now() + plan_.heal;
    std::string why = "?";
    while (world_.now() < limit && broken().empty() && !why.empty()) {
      world_.run_until(world_.now() + kHealStep);
      why = observer_.differences();
    }
    if (!why.empty() && broken().empty()) {
      failure_ = "not healed " + show(plan_.heal) + " after the last fault: " + why;
    }
  }

  void last_reads() {
    registers_.finish();
    const Instant limit = world_.now() + kLastReadsMax;
    while (world_.now() < limit && broken().empty() && !idle()) {
      world_.run_until(world_.now() + kHealStep);
    }
    for (const ActiveWorkload& load : loads_) {
      if (!load.workload.idle() && broken().empty()) {
        failure_ =
            "a healed cluster " + std::string(load.when_left) + ": " + load.workload.unfinished();
      }
    }
    // It is enough that the replicas are equal at one instant. A group's background work may keep
    // appending entries, so they need not stay equal.
    const Instant last = world_.now() + Duration::seconds(2);
    std::string why = observer_.differences();
    while (world_.now() < last && broken().empty() && !why.empty()) {
      world_.run_until(world_.now() + kHealStep);
      why = observer_.differences();
    }
    if (!why.empty() && broken().empty()) {
      failure_ = "after the last reads: " + why;
    }
  }

  [[nodiscard]] bool idle() {
    return std::all_of(std::begin(loads_), std::end(loads_),
                       [](const ActiveWorkload& load) { return load.workload.idle(); });
  }

  [[nodiscard]] const std::string& broken() const {
    if (!failure_.empty()) {
      return failure_;
    }
    if (!observer_.violation().empty()) {
      return observer_.violation();
    }
    for (const ActiveWorkload& load : loads_) {
      if (!load.workload.first_violation().empty()) {
        return load.workload.first_violation();
      }
    }
    return cluster_.first_violation();
  }

  const SimulationPlan& plan_;
  World world_;
  TracingInitializer tracing_;
  Cluster cluster_;
  SafetyChecker observer_;
  Nemesis nemesis_;
  RegisterWorkload registers_;
  LockWorkload locks_;
  QueueWorkload queues_;
  StreamWorkload jobs_;
  TaskWorkload fleet_;
  IndexWorkload documents_;
  KvWorkload store_;
  UnloggedCacheWorkload unlogged_;
  WriteBackWorkload written_back_;
  RedisWorkload commands_;
  BlockingPopWorkload pops_;
  PubSubWorkload messages_;
  QueueAdminWorkload administrator_;
  const ActiveWorkload loads_[13] = {{registers_, "does not answer"},
                                     {locks_, "does not release its locks"},
                                     {queues_, "does not empty its queues"},
                                     {jobs_, "does not finish its jobs"},
                                     {fleet_, "does not finish its task runs"},
                                     {documents_, "does not serve its index reads and watches"},
                                     {store_, "does not respond to its key-value clients"},
                                     {unlogged_, "leaves cached values unwritten"},
                                     {written_back_, "leaves cached values unsaved"},
                                     {commands_, "does not respond to its Redis clients"},
                                     {pops_, "does not deliver every pushed job to a blocking pop"},
                                     {messages_, "does not notify its Redis clients"},
                                     {administrator_, "does not respond to the administrator"}};
  std::string failure_;
};

}  // namespace

SimulationReport run(const SimulationPlan& plan, uint64_t seed, const RunOptions& options) {
  SimulationReport report;
  report.plan = plan.name;
  report.seed = seed;
  std::weak_ptr<const void> leak_token;
  {
    Simulation simulation(plan, seed, options);
    leak_token = simulation.leak_token();
    report.failure = simulation.run();
    simulation.fill(report);
  }
  if (report.failure.empty() && !leak_token.expired()) {
    report.failure = "the nodes never freed " + std::to_string(leak_token.use_count()) +
                     " of their client connections";
  }
  return report;
}

// The failure message may contain spaces and line breaks, so it is encoded last, with a length
// prefix.
std::string encode(const SimulationReport& report) {
  std::ostringstream out;
  out << report.plan << ' ' << report.seed << ' ' << report.hash << ' ' << report.events << ' '
      << report.operations << ' ' << report.answered << ' ' << report.unknown << ' '
      << report.undecided << ' ' << report.faults << ' ' << report.committed << ' '
      << report.simulated.nanos() << ' ' << report.counts.size();
  for (const auto& [path, times] : report.counts) {
    out << ' ' << path << ' ' << times;
  }
  out << ' ' << report.failure.size() << ' ' << report.failure;
  return out.str();
}

bool decode(const std::string& line, SimulationReport& report) {
  std::istringstream in(line);
  int64_t nanos = 0;
  size_t counts = 0;
  in >> report.plan >> report.seed >> report.hash >> report.events >> report.operations >>
      report.answered >> report.unknown >> report.undecided >> report.faults >> report.committed >>
      nanos >> counts;
  report.simulated = Duration::nanos(nanos);
  for (size_t i = 0; i < counts && in; ++i) {
    std::string path;
    uint64_t times = 0;
    in >> path >> times;
    report.counts[path] = times;
  }
  size_t size = 0;
  in >> size;
  in.get();
  if (!in && size > 0) {
    return false;
  }
  report.failure.resize(size);
  in.read(report.failure.data(), static_cast<std::streamsize>(size));
  return static_cast<size_t>(in.gcount()) == size;
}

}  // namespace quorate::sim
