// SPDX-License-Identifier: Apache-2.0
#include "programs/sim/run.h"

#include <algorithm>
#include <iterator>
#include <sstream>

#include "base/format.h"
#include "programs/sim/safety_checker.h"
#include "programs/sim/workloads/blocking_pop_workload.h"
#include "programs/sim/workloads/index_workload.h"
#include "programs/sim/workloads/kv_workload.h"
#include "programs/sim/workloads/lock_workload.h"
#include "programs/sim/workloads/pubsub_workload.h"
#include "programs/sim/workloads/queue_admin_workload.h"
#include "programs/sim/workloads/queue_workload.h"
#include "programs/sim/workloads/redis_cache_workload.h"
#include "programs/sim/workloads/redis_workload.h"
#include "programs/sim/workloads/register_workload.h"
#include "programs/sim/workloads/services.h"
#include "programs/sim/workloads/skewed_workload.h"
#include "programs/sim/workloads/stream_workload.h"
#include "programs/sim/workloads/task_workload.h"
#include "programs/sim/workloads/volatile_workload.h"
#include "programs/sim/workloads/waiter_workload.h"
#include "programs/sim/workloads/write_back_workload.h"
#include "programs/sim/world/nemesis.h"

namespace quorate::sim {
namespace {

constexpr Duration kHealPollInterval = Duration::millis(100);
// How long the workloads get to finish after the cluster has healed. It is long because the queues
// take 12 to 20 s to drain.
constexpr Duration kWorkloadDrainTimeout = Duration::seconds(60);

class Simulation {
 public:
  Simulation(const SimulationPlan& plan, uint64_t seed, const RunOptions& options)
      : plan_(plan),
        // Mix in the plan's name, so that one seed gives different random choices in each plan.
        world_(mix64(seed ^ hash64_of(plan.name))),
        tracing_(world_, options),
        cluster_(world_, plan_, simulated_services()),
        safety_checker_(cluster_),
        nemesis_(cluster_),
        register_workload_(cluster_),
        lock_workload_(cluster_),
        queue_workload_(cluster_),
        stream_workload_(cluster_),
        task_workload_(cluster_),
        index_workload_(cluster_),
        kv_workload_(cluster_),
        write_back_workload_(cluster_),
        redis_keyspace_(cluster_, "main", 0),
        redis_cache_keyspace_(cluster_, "cache", RedisCacheWorkload::kBytesMax),
        redis_workload_(cluster_, redis_keyspace_),
        blocking_pop_workload_(cluster_, redis_keyspace_),
        pubsub_workload_(cluster_, redis_keyspace_),
        redis_cache_workload_(cluster_, redis_cache_keyspace_),
        queue_admin_workload_(cluster_),
        volatile_workload_(cluster_),
        waiter_workload_(cluster_),
        skewed_workload_(cluster_) {
    world_.set_after_event([this](IncarnationId incarnation) { after_event(incarnation); });
  }
  ~Simulation() {
    world_.set_after_event(nullptr);
    cluster_.kill_all();
  }

  // Runs the three phases: client load with injected faults, recovery without load or faults, and
  // the final reads. The recorded histories are checked only if all three succeed. Returns the
  // first failure, or "".
  [[nodiscard]] std::string run_simulation() {
    for (const NodeId id : cluster_.ids()) {
      world_.schedule_after(world_.random_between(Duration(), Duration::millis(200)),
                            [this, id] { cluster_.start(id); });
    }
    for (const ActiveWorkload& active : workloads_) {
      active.workload.start();
    }
    nemesis_.start();
    world_.run_until(Instant() + plan_.duration);
    if (first_failure().empty()) {
      for (const ActiveWorkload& active : workloads_) {
        active.workload.stop();
      }
      nemesis_.stop();
      cluster_.upgrade_all_nodes();
      heal();
    }
    if (first_failure().empty()) {
      run_final_reads();
    }
    cluster_.collect_all_counters();
    if (!first_failure().empty()) {
      return first_failure();
    }
    const std::string explanation = kv_workload_.check() + redis_workload_.check();
    if (explanation.empty()) {
      return register_workload_.check();
    }
    return explanation;
  }

  void fill_report(SimulationReport& report) const {
    report.event_trace_hash = world_.hash();
    report.events = world_.events();
    report.operations = register_workload_.operations() + kv_workload_.operations();
    report.completed_operations =
        register_workload_.completed_operations() + kv_workload_.completed_operations();
    report.unknown_outcomes = register_workload_.unknown_outcomes();
    report.undecided_histories = register_workload_.undecided_histories();
    report.faults = nemesis_.injected_faults();
    report.committed_entries = safety_checker_.committed_entries();
    report.simulated_time = world_.now() - Instant();
    report.counts = {world_.counts().begin(), world_.counts().end()};
  }

  [[nodiscard]] std::shared_ptr<const void> leak_token() const { return cluster_.leak_token(); }

 private:
  struct ActiveWorkload {
    Workload& workload;
    // Describes the failure if the workload does not become idle.
    std::string_view not_idle_message;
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

  void after_event(IncarnationId incarnation) {
    const NodeId id = cluster_.node_of(incarnation);
    if (!id.none()) {
      // Skip a node that had a simulated crash during this event. Its code keeps running until the
      // event ends, but its state after the crash is meaningless.
      if (cluster_.is_alive(id)) {
        safety_checker_.observe(id);
        for (const ActiveWorkload& active : workloads_) {
          active.workload.after_event(id);
        }
      }
      cluster_.after_event(incarnation);
    }
  }

  void heal() {
    const Instant deadline = world_.now() + plan_.heal_timeout;
    std::string difference = "?";
    while (world_.now() < deadline && first_failure().empty() && !difference.empty()) {
      world_.run_until(world_.now() + kHealPollInterval);
      difference = safety_checker_.find_divergence();
    }
    if (!difference.empty() && first_failure().empty()) {
      failure_ = str_format("not healed {} after the last fault: {}",
                            format_sim_time(plan_.heal_timeout), difference);
    }
  }

  void run_final_reads() {
    register_workload_.start_final_reads();
    const Instant deadline = world_.now() + kWorkloadDrainTimeout;
    while (world_.now() < deadline && first_failure().empty() && !idle()) {
      world_.run_until(world_.now() + kHealPollInterval);
    }
    for (const ActiveWorkload& active : workloads_) {
      if (!active.workload.idle() && first_failure().empty()) {
        failure_ = str_format("a healed cluster {}: {}", active.not_idle_message,
                              active.workload.describe_unfinished());
      }
    }
    // It is enough that the replicas are equal at one instant. A group's background work may keep
    // appending entries, so they need not stay equal.
    const Instant sync_deadline = world_.now() + Duration::seconds(2);
    std::string difference = safety_checker_.find_divergence();
    while (world_.now() < sync_deadline && first_failure().empty() && !difference.empty()) {
      world_.run_until(world_.now() + kHealPollInterval);
      difference = safety_checker_.find_divergence();
    }
    if (!difference.empty() && first_failure().empty()) {
      failure_ = "after the last reads: " + difference;
    }
  }

  [[nodiscard]] bool idle() {
    return std::all_of(std::begin(workloads_), std::end(workloads_),
                       [](const ActiveWorkload& active) { return active.workload.idle(); });
  }

  [[nodiscard]] const std::string& first_failure() const {
    if (!failure_.empty()) {
      return failure_;
    }
    if (!safety_checker_.violation().empty()) {
      return safety_checker_.violation();
    }
    for (const ActiveWorkload& active : workloads_) {
      if (!active.workload.first_violation().empty()) {
        return active.workload.first_violation();
      }
    }
    return cluster_.first_violation();
  }

  const SimulationPlan& plan_;
  World world_;
  TracingInitializer tracing_;
  Cluster cluster_;
  SafetyChecker safety_checker_;
  Nemesis nemesis_;
  RegisterWorkload register_workload_;
  LockWorkload lock_workload_;
  QueueWorkload queue_workload_;
  StreamWorkload stream_workload_;
  TaskWorkload task_workload_;
  IndexWorkload index_workload_;
  KvWorkload kv_workload_;
  WriteBackWorkload write_back_workload_;
  RedisKeyspace redis_keyspace_;
  RedisKeyspace redis_cache_keyspace_;
  RedisWorkload redis_workload_;
  BlockingPopWorkload blocking_pop_workload_;
  PubSubWorkload pubsub_workload_;
  RedisCacheWorkload redis_cache_workload_;
  QueueAdminWorkload queue_admin_workload_;
  VolatileWorkload volatile_workload_;
  WaiterWorkload waiter_workload_;
  SkewedWorkload skewed_workload_;
  const ActiveWorkload workloads_[18] = {
      {register_workload_, "does not answer"},
      {lock_workload_, "does not release its locks"},
      {queue_workload_, "does not empty its queues"},
      {stream_workload_, "does not finish its jobs"},
      {task_workload_, "does not finish its task runs"},
      {index_workload_, "does not serve its index reads and watches"},
      {kv_workload_, "does not respond to its key-value clients"},
      {write_back_workload_, "leaves cached values unsaved"},
      {redis_keyspace_, ""},
      {redis_cache_keyspace_, ""},
      {redis_workload_, "does not respond to its Redis clients"},
      {blocking_pop_workload_, "does not deliver every pushed job to a blocking pop"},
      {pubsub_workload_, "does not notify its Redis clients"},
      {redis_cache_workload_, "does not respond to the clients of its cache"},
      {queue_admin_workload_, "does not respond to the administrator"},
      {volatile_workload_, "does not serve its volatile keyspaces"},
      {waiter_workload_, "does not serve its waiting clients"},
      {skewed_workload_, ""}};
  std::string failure_;
};

}  // namespace

SimulationReport run_simulation(const SimulationPlan& plan, uint64_t seed,
                                const RunOptions& options) {
  SimulationReport report;
  report.plan = plan.name;
  report.seed = seed;
  std::weak_ptr<const void> leak_token;
  {
    Simulation simulation(plan, seed, options);
    leak_token = simulation.leak_token();
    report.failure = simulation.run_simulation();
    simulation.fill_report(report);
  }
  if (report.failure.empty() && !leak_token.expired()) {
    report.failure =
        str_format("the nodes never freed {} of their client connections", leak_token.use_count());
  }
  return report;
}

// The failure message may contain spaces and line breaks, so it is encoded last, with a length
// prefix.
std::string encode(const SimulationReport& report) {
  std::ostringstream out;
  out << report.plan << ' ' << report.seed << ' ' << report.event_trace_hash << ' ' << report.events
      << ' ' << report.operations << ' ' << report.completed_operations << ' '
      << report.unknown_outcomes << ' ' << report.undecided_histories << ' ' << report.faults << ' '
      << report.committed_entries << ' ' << report.simulated_time.nanos() << ' '
      << report.counts.size();
  for (const auto& [counter_name, occurrences] : report.counts) {
    out << ' ' << counter_name << ' ' << occurrences;
  }
  out << ' ' << report.failure.size() << ' ' << report.failure;
  return out.str();
}

bool decode(const std::string& line, SimulationReport& report) {
  std::istringstream in(line);
  int64_t nanos = 0;
  size_t counter_count = 0;
  in >> report.plan >> report.seed >> report.event_trace_hash >> report.events >>
      report.operations >> report.completed_operations >> report.unknown_outcomes >>
      report.undecided_histories >> report.faults >> report.committed_entries >> nanos >>
      counter_count;
  report.simulated_time = Duration::nanos(nanos);
  for (size_t i = 0; i < counter_count && in; ++i) {
    std::string counter_name;
    uint64_t occurrences = 0;
    in >> counter_name >> occurrences;
    report.counts[counter_name] = occurrences;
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
