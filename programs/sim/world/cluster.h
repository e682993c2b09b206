// SPDX-License-Identifier: Apache-2.0
// Cluster: runs the production code of whole nodes on simulated machines.
//
// A machine (clock, disk) outlives the processes that run on it. A process is a node::Node with its
// own Clock, Timer, Net and Disk. A crash destroys the process between two events. A crash in the
// middle of an event is simulated by freezing the disk (see disk.h). A restart opens a new node on
// the same disk. If a node reports a fatal error, such as a failed flush, the simulator restarts
// its process, as a supervisor would.
//
// Replicas are placed in one of two ways. If the plan sets `placement 1`, each process runs
// node::PlacementDriver as in production, machines are added and removed (admit, retire), and node
// ids are never reused. Otherwise the fault injector proposes random membership changes, and the
// simulator creates the replicas for the new members. That tests changes that node::PlacementDriver
// never makes.
#pragma once

#include <memory>
#include <span>
#include <string>
#include <typeinfo>
#include <vector>

#include "coherence/rules.h"
#include "node/node.h"
#include "node/placement.h"
#include "node/storage/spill_files.h"
#include "programs/sim/world/disk.h"
#include "programs/sim/world/net.h"
#include "programs/sim/world/plan.h"
#include "programs/sim/world/world.h"
#include "state/registry.h"
#include "state/spill_disk.h"

namespace quorate::sim {

// Frontend: the interface through which simulated clients reach a service in one process. It holds
// the service's Api and any helpers that need polling. A Frontend is destroyed before its node.
class Frontend {
 public:
  struct Dependencies {
    const SimulationPlan& plan;
    node::Node& node;
    env::Timer& timer;
    IncarnationId incarnation;
  };

  virtual ~Frontend() = default;
  [[nodiscard]] virtual bool needs_polls() const { return false; }
  virtual void poll(Instant) {}
  // Called when the process ends, before the node fails its pending requests.
  virtual void close_connections() {}

 protected:
  // Polls only at the times that the service has requested, as a real server's timer does. Polling
  // more often would hide bugs in which the service forgets to request a poll.
  static void poll_if_due(auto& polled, Instant now) {
    if (polled.next_poll() <= now) {
      polled.poll(now);
    }
  }
};

// Describes a service that simulated nodes can run. All services are listed in
// workloads/services.cc.
struct ServiceDefinition {
  bool (*is_used)(const SimulationPlan& plan);
  // Registers the service's state machine. Null if another ServiceDefinition already registers it.
  void (*register_machine)(const SimulationPlan& plan, state::SpillDisk& disk,
                           state::Registry& registry) = nullptr;
  // Creates the frontend for one process. Null if the service needs none.
  std::unique_ptr<Frontend> (*open_frontend)(const Frontend::Dependencies& deps) = nullptr;
  // Gives the node the rules of the service, such as those for caching. Null if it has none.
  void (*add_node_rules)(node::Options& options) = nullptr;
};
using ServiceDefinitions = std::span<const ServiceDefinition>;

class Cluster {
 public:
  // How a process ends.
  enum class CrashKind : uint8_t {
    kKill,      // only the process dies; its writes stay in the page cache
    kPowerCut,  // the machine loses power; unsynced writes may be lost or torn
  };

  // Each node runs only those `services` that the plan uses.
  Cluster(World& world, const SimulationPlan& plan, ServiceDefinitions services = {});
  ~Cluster();

  // ---- processes --------------------------------------------------------------------------------
  // Starts the machine's process unless it is running. Returns false if the node could not start,
  // for example because its disk is damaged.
  bool start(NodeId id);
  void kill_process(NodeId id, CrashKind crash_kind);
  // Ends all processes. A node fails its pending requests when it ends, so this must be called
  // while the workloads that made those requests still exist.
  void kill_all();
  void pause(NodeId id);
  void resume(NodeId id);
  // Ends the process, and starts it again after `delay` unless something else has started it by
  // then.
  void restart_after(NodeId id, CrashKind crash_kind, Duration delay);
  // For simulations of rolling upgrades: restarts the node with the newer or the older release,
  // unless it already runs that one.
  void switch_release(NodeId id, bool is_newer_release);
  // For simulations of rolling upgrades: moves all nodes to the newer release and prevents further
  // downgrades.
  void upgrade_all_nodes();
  // Rolling upgrades are simulated with a fictional next release, which has this format level.
  static constexpr uint8_t kNewerFormatLevel = state::kFormatLevel + 1;

  // ---- machines, with placement -----------------------------------------------------------------
  // Adds a machine with the next unused node id, and returns that id. Returns an empty id if the
  // plan has no spare machines left.
  [[nodiscard]] NodeId add_spare_node();
  // Switches a machine off for good.
  void retire(NodeId id);

  // ---- views ------------------------------------------------------------------------------------
  // Returns the node of the machine, or null while its process is not running.
  [[nodiscard]] node::Node* node(NodeId id);
  [[nodiscard]] IncarnationId incarnation(NodeId id) const;
  [[nodiscard]] bool is_running(NodeId id) const;
  [[nodiscard]] bool is_paused(NodeId id) const;
  // Returns true if the process is running and has not crashed in the middle of the current event.
  // After such a simulated crash, the code keeps running until the event ends, but callers must
  // ignore everything that it does.
  [[nodiscard]] bool is_alive(NodeId id) const;
  // Returns true if the node refused to start because of damage on its disk that it cannot repair.
  [[nodiscard]] bool refused_to_start(NodeId id) const { return machine(id).refused_to_start; }
  // Returns true if the newer release has ever run on this machine. Other nodes may then still
  // assume that it supports the newer commands.
  [[nodiscard]] bool has_run_newer_release(NodeId id) const {
    return machine(id).has_run_newer_release;
  }
  // Returns the node's PlacementDriver, which moves replicas between nodes. It is null while the
  // process is not running, and if the scenario (SimulationPlan) does not enable placement.
  [[nodiscard]] node::PlacementDriver* placement(NodeId id);
  // Returns the node's frontend of type D. It is null while the process is not running, and in
  // plans that do not use the service.
  template <class D>
  [[nodiscard]] D* frontend(NodeId id) {
    const Machine& host = machine(id);
    for (size_t i = 0; host.process != nullptr && i < host.process->frontends.size(); ++i) {
      Frontend& frontend = *host.process->frontends[i];
      if (typeid(frontend) == typeid(D)) {
        return &static_cast<D&>(frontend);
      }
    }
    return nullptr;
  }
  // All machines: first the original members of the cluster, then the spares.
  [[nodiscard]] const std::vector<NodeId>& ids() const { return ids_; }
  // A random machine that a client may use.
  [[nodiscard]] NodeId random_entry_node(Prng& prng) const;
  // Returns the incarnation number of the node's replica of the group. It changes whenever the
  // replica is created or destroyed, so a check can discard what it knew about an earlier replica.
  [[nodiscard]] uint64_t replica_incarnation(NodeId id, GroupId group) const;
  // Checks that automatic replica placement has converged: every replica is on the node that the
  // cluster map assigns it to, and none is suspected of missing data. Returns the first problem
  // found, or an empty string.
  [[nodiscard]] std::string find_placement_problem();
  [[nodiscard]] bool is_spare(NodeId id) const { return id.value() > plan_.nodes; }
  // Returns the node that acts as the group's leader in the highest term, or none.
  [[nodiscard]] NodeId leader_of(GroupId group);
  [[nodiscard]] Network& network() { return network_; }
  [[nodiscard]] DiskImage& disk(NodeId id) { return machine(id).image; }
  [[nodiscard]] DriftingClock& clock(NodeId id) { return machine(id).clock; }
  [[nodiscard]] const SimulationPlan& plan() const { return plan_; }
  [[nodiscard]] bool has_services() const { return !services_.empty(); }
  [[nodiscard]] World& world() { return world_; }
  // Returns a token for the leak check. An object of a simulated process may hold a copy, and the
  // simulation fails if any copy still exists after the cluster and the world were destroyed.
  [[nodiscard]] std::shared_ptr<const void> leak_token() const { return leak_token_; }
  // Returns the error that ended the simulation early, such as disk damage that no injected fault
  // explains, or a process in an impossible state. Empty if there was no such error.
  [[nodiscard]] const std::string& first_violation() const { return first_violation_; }

  // Ends the simulation as failed, with this reason.
  void report_violation(std::string message) {
    first_violation_ = std::move(message);
    world_.stop();
  }

  // Must be called after each event. If the process crashed or failed during it, ends the process
  // and schedules a restart.
  void after_event(IncarnationId incarnation);
  // Returns the node whose process has this IncarnationId, or zero if there is none.
  [[nodiscard]] NodeId node_of(IncarnationId incarnation) const;
  // Adds the counters of all running processes to the simulation's totals. The counters of the
  // other processes were added when they ended.
  void collect_all_counters();
  void expect_damage(NodeId id) { machine(id).is_damaged = true; }
  [[nodiscard]] bool is_damaged(NodeId id) const { return machine(id).is_damaged; }

 private:
  struct Process {
    IncarnationId incarnation;
    std::unique_ptr<Clock> clock;
    std::unique_ptr<Timer> timer;
    std::unique_ptr<Net> net;
    std::unique_ptr<Disk> disk;
    std::unique_ptr<node::SpillFiles> spill;
    state::Registry registry;
    std::unique_ptr<node::Node> node;
    std::unique_ptr<node::PlacementDriver> placement;
    std::vector<std::unique_ptr<Frontend>> frontends;
    ~Process();
  };
  struct Machine {
    explicit Machine(World& world) : clock(world), image(world) {}
    DriftingClock clock;
    DiskImage image;
    std::unique_ptr<Process> process;
    // By group; see replica_incarnation(). Odd while the replica exists.
    std::vector<uint64_t> replica_incarnations;
    uint64_t start_count = 0;
    uint64_t boot_count = 0;
    bool is_off = true;               // the machine must boot before its next process starts
    bool runs_newer_release = false;  // the last process ran the newer release
    bool wants_newer_release = false;
    bool has_run_newer_release = false;
    bool retired = false;
    bool refused_to_start = false;
    bool is_damaged = false;  // a fault has damaged synced bytes, so the node may refuse to start
  };

  Machine& machine(NodeId id) { return *machines_.at(id.value() - 1); }
  [[nodiscard]] const Machine& machine(NodeId id) const { return *machines_.at(id.value() - 1); }
  [[nodiscard]] node::Options options_of(NodeId id, uint64_t start_number) const;
  void choose_spill_threshold(state::TableSpillBudget& budget);
  void add_services(state::Registry& registry, bool is_newer_release, state::SpillDisk& disk) const;
  void add_machine();
  void init_process(NodeId id, Process& process);
  void poll(IncarnationId incarnation, Frontend& frontend);
  void update_replica_incarnations(Machine& machine);
  [[nodiscard]] std::string find_placement_problem(NodeId id, const meta::ClusterMap& map);
  [[nodiscard]] bool has_zone_majority(const std::vector<NodeId>& voters,
                                       const meta::ClusterMap& map) const;
  // Stands in for node::PlacementDriver in plans without it: creates a replica on each node that is
  // a member of a group. It reads the membership from every replica, because the leader that
  // proposed a membership change may have died since.
  void create_member_replicas();
  void create_replicas_for(GroupId group, const raft::Config& config);
  void collect_counters(const node::Node& node);
  void on_open_failed(NodeId id, const Status& status);

  World& world_;
  const SimulationPlan& plan_;
  const ServiceDefinitions services_;
  Network network_;
  bool upgraded_ = false;
  Prng prng_;
  std::vector<std::unique_ptr<Machine>> machines_;  // by number, from 1 on
  std::vector<NodeId> node_by_incarnation_;  // the node of each process, indexed by IncarnationId
  std::vector<NodeId> ids_;
  std::string first_violation_;
  const std::shared_ptr<const void> leak_token_ = std::make_shared<bool>();
};

}  // namespace quorate::sim
