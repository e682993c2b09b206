// SPDX-License-Identifier: Apache-2.0
#include "programs/sim/world/cluster.h"

#include <algorithm>
#include <set>

#include "meta/state.h"
#include "programs/sim/world/register_machine.h"
#include "raft/config_change.h"

namespace quorate::sim {

namespace {

constexpr Duration kPlacementInterval = Duration::millis(200);
constexpr Duration kPollInterval = Duration::millis(5);

}  // namespace

Cluster::Cluster(World& world, const SimulationPlan& plan, ServiceDefinitions services)
    : world_(world), plan_(plan), services_(services), network_(world), prng_(world.fork_prng()) {
  network_.set_model(plan.link);
  network_.set_round_trip([&plan](NodeId from, NodeId to) { return plan.round_trip(from, to); });
  const bool placement = plan.placement != 0;
  for (uint64_t i = 1; i <= plan.nodes + (placement ? 0 : plan.spares); ++i) {
    add_machine();
  }
  if (!placement) {
    world_.after(kPlacementInterval, [this] { place(); });
  }
}

void Cluster::add_services(state::Registry& registry, bool is_newer, state::SpillDisk& disk) const {
  registry.add(kRegisters, [is_newer]() -> std::unique_ptr<state::AnyMachine> {
    if (is_newer) {
      return state::host<RegisterMachine>();
    }
    return state::host<OlderRegisterMachine>();
  });
  for (const ServiceDefinition& service : services_) {
    if (service.add != nullptr && service.is_used(plan_)) {
      service.add(plan_, disk, registry);
    }
  }
  if (plan_.placement != 0) {
    registry.add(state::ServiceId::kMeta, [] { return state::host<meta::State>(); });
  }
}

void Cluster::add_machine() {
  const NodeId id(static_cast<uint32_t>(machines_.size()) + 1);
  ids_.push_back(id);
  machines_.push_back(std::make_unique<Machine>(world_));
  Machine* const machine = machines_.back().get();
  machine->image.set_model(plan_.disk);
  machine->clock.set_drift(prng_.between(-plan_.drift_ppm, plan_.drift_ppm));
  machine->births.resize(plan_.groups + 1);
}

NodeId Cluster::admit() {
  if (machines_.size() >= plan_.nodes + plan_.spares) {
    return {};
  }
  add_machine();
  return ids_.back();
}

void Cluster::retire(NodeId id) {
  end(id, CrashKind::kKill);
  machine(id).retired = true;
  std::erase(ids_, id);
}

// Shuts the parts down in the same order as the real server (server::NodeRuntime).
Cluster::Process::~Process() {
  for (const std::unique_ptr<Frontend>& frontend : frontends) {
    frontend->close_connections();
  }
  if (node != nullptr) {
    node->shut_down();
  }
  frontends.clear();
  placement.reset();
  spill->end();
  node.reset();
}

Cluster::~Cluster() { end_all(); }

void Cluster::end_all() {
  for (const std::unique_ptr<Machine>& machine : machines_) {
    machine->process.reset();
  }
}

node::Options Cluster::options_of(NodeId id, uint64_t start) const {
  node::Options options;
  options.id = id;
  options.groups = static_cast<uint32_t>(plan_.groups);
  options.replication_factor = static_cast<uint32_t>(plan_.replication);
  if (!is_spare(id)) {
    for (uint32_t i = 1; i <= plan_.nodes; ++i) {
      options.initial.push_back({NodeId(i), Network::address_of(NodeId(i)), "", ""});
    }
  }
  options.raft.quiet_after = plan_.quiet_after;
  options.raft.lease_reads = plan_.lease_reads != 0;
  options.raft.lease = options.raft.election_timeout_min = plan_.lease;
  options.raft.election_timeout_max = plan_.lease * 2;
  // One in three process starts uses longer timeouts, to test clusters whose nodes are configured
  // differently.
  if (plan_.mixed_presets != 0 && (start + id.value()) % 3 == 0) {
    options.raft.election_timeout_min = options.raft.election_timeout_min * 2;
    options.raft.election_timeout_max = options.raft.election_timeout_max * 2;
  }
  options.raft.append_bytes_max = plan_.append_bytes;
  options.raft.cached_bytes_max = plan_.cached_bytes;
  options.raft.snapshot_chunk_bytes = plan_.chunk_bytes;
  options.wal.segment_bytes = plan_.segment_bytes;
  options.snapshot_log_bytes = plan_.snapshot_log_bytes;
  options.snapshot_machine_percent = 0;
  options.snapshot_step_bytes = plan_.chunk_bytes;
  // A node with many busy groups processes them in batches (node::Options::crowd). Force batching
  // in half of the processes, so that the event loop is tested both with and without it.
  if ((start + id.value()) % 2 == 0) {
    options.crowd = 1;
    options.block = 2;
  }
  options.yield_points_per_turn = static_cast<uint32_t>(1 + (start + id.value()) % 3);
  for (const ServiceDefinition& service : services_) {
    if (service.cached != nullptr && service.is_used(plan_)) {
      service.cached(options.cache.rules);
    }
  }
  options.seed = mix64(start * 1000 + id.value());
  return options;
}

bool Cluster::start(NodeId id) {
  Machine& m = machine(id);
  if (m.process != nullptr || m.retired) {
    return m.process != nullptr;
  }
  // After a power cut the machine reboots, and its monotonic clock restarts at a new value. If only
  // the process was killed, the clock keeps running.
  if (std::exchange(m.is_off, false)) {
    m.clock.boot(prng_);
    ++m.boots;
  }
  auto process = std::make_unique<Process>();
  process->life = world_.begin_life();
  process->clock = std::make_unique<Clock>(m.clock);
  process->timer = std::make_unique<Timer>(world_, m.clock, process->life);
  process->net = std::make_unique<Net>(network_, id, process->life);
  process->disk = std::make_unique<Disk>(m.image, process->life);
  node::Options options = options_of(id, ++m.starts);
  options.boot = m.boots;
  m.is_newer = plan_.releases != 0 && m.wants_newer;
  m.has_run_newer = m.has_run_newer || m.is_newer;
  process->spill = std::make_unique<node::SpillFiles>(*process->disk, 0);
  process->registry = state::Registry(m.is_newer ? kNewerLevel : state::kFormatLevel);
  add_services(process->registry, m.is_newer || plan_.releases == 0, *process->spill);
  Result<std::unique_ptr<node::Node>> opened = node::Node::open(
      {*process->clock, *process->timer, *process->disk, *process->net, process->registry},
      options);
  if (!opened.ok() || m.image.frozen()) {
    // A frozen disk means that a simulated power cut happened during startup. In that case, ignore
    // the result of open().
    const Status status =
        m.image.frozen() ? Status(Code::kUnavailable, "crashed") : opened.status();
    world_.end_life(process->life);
    if (opened.ok()) {
      opened->reset();
    }
    process.reset();
    m.image.process_exit();
    open_failed(id, status);
    return false;
  }
  process->node = std::move(*opened);
  lives_.resize(process->life.value() + 1);
  lives_[process->life.value()] = id;
  m.process = std::move(process);
  m.refused = false;
  enter(id, *m.process);
  count_births(m);
  if (world_.tracing()) {
    world_.trace(id, "started");
    for (const std::string& note : m.process->node->storage().notes()) {
      world_.trace(id, "recovery: " + note);
    }
  }
  return true;
}

// Sets up a new process and opens its client frontends. If the simulation uses automatic replica
// placement, starts it. Otherwise gives the node the addresses of its peers.
void Cluster::enter(NodeId id, Process& process) {
  for (const ServiceDefinition& service : services_) {
    if (service.open != nullptr && service.is_used(plan_)) {
      process.frontends.push_back(
          service.open({plan_, *process.node, *process.timer, process.life}));
      if (process.frontends.back()->needs_polls()) {
        poll(process.life, *process.frontends.back());
      }
    }
  }
  if (plan_.placement != 0) {
    node::PlacementOptions options;
    options.self = {Network::address_of(id), "", ""};
    if (plan_.zones == 0) {
      options.site.zone = "";
    } else {
      options.site.zone = "z" + std::to_string(plan_.zone_of(id));
    }
    options.evict_after = plan_.replace_after;
    options.dead_after = Duration::seconds(2);
    options.balance_after = Duration::seconds(1);
    options.destroy_after = Duration::seconds(1);
    process.placement = std::make_unique<node::PlacementDriver>(*process.node, *process.clock,
                                                                *process.timer, options);
    return;
  }
  for (const NodeId peer : ids_) {
    if (peer != id) {
      process.node->set_peer(peer, Network::address_of(peer));
    }
  }
}

void Cluster::poll(IncarnationId life, Frontend& frontend) {
  frontend.poll(world_.now());
  world_.after(life, kPollInterval, [this, life, &frontend] { poll(life, frontend); });
}

void Cluster::open_failed(NodeId id, const Status& status) {
  if (world_.tracing()) {
    world_.trace(id, "did not start: " + status.to_string());
  }
  world_.count("open_failed");
  Machine& m = machine(id);
  if (status.code() == Code::kCorrupted) {
    m.refused = true;
    world_.count("disk_refused");
    if (!m.damaged) {
      first_violation_ = "node " + std::to_string(id.value()) +
                         " reports disk corruption, but none was injected: " + status.to_string();
      world_.stop();
    }
    return;
  }
  // The start failed for a temporary reason (an injected I/O error, a full disk, a crash during
  // recovery), so try again later.
  world_.after(Duration::millis(prng_.between(50, 500)), [this, id] { start(id); });
}

void Cluster::end(NodeId id, CrashKind how) {
  Machine& m = machine(id);
  if (m.process == nullptr) {
    return;
  }
  collect_counters(*m.process->node);
  if (m.process->spill->budget().in_files != 0) {
    world_.count("ended_with_spill");
  }
  if (const Status& damage = m.process->spill->damage(); !damage.ok()) {
    first_violation_ =
        "a spill file is corrupted, but no corruption was injected: " + damage.to_string();
    world_.stop();
  }
  world_.end_life(m.process->life);
  lives_[m.process->life.value()] = NodeId();
  // A killed process sends nothing more, not even from its destructors.
  m.process->net->silence();
  m.process.reset();
  if (how == CrashKind::kPowerCut || m.image.frozen()) {
    m.is_off = true;
    m.image.crash();
  } else {
    m.image.process_exit();
  }
  if (world_.tracing()) {
    world_.trace(id, how == CrashKind::kPowerCut ? "power cut" : "killed");
  }
}

// Runs periodically in simulations without node::PlacementDriver, and does two of its jobs:
// - It creates a replica on every node that a group's Raft configuration lists.
// - It activates the highest format level (data format version) that all nodes support.
// Unlike in production, the level is not persisted. The simulator can therefore still downgrade a
// node, and check that the node's replicas halt.
void Cluster::place() {
  for (const NodeId id : ids_) {
    if (running(id)) {
      uint8_t level = kNewerLevel;
      for (const NodeId peer : ids_) {
        level = std::min(level, node(id)->peers().level_of(peer));
      }
      node(id)->activate_level(level);
    }
    for (uint32_t g = 0; running(id) && g <= plan_.groups; ++g) {
      if (const node::Group* const replica = node(id)->group(GroupId(g))) {
        invite(GroupId(g), replica->raft().config());
      }
    }
  }
  world_.after(kPlacementInterval, [this] { place(); });
}

void Cluster::invite(GroupId group, const raft::Config& config) {
  std::vector<NodeId> members = config.voters;
  members.insert(members.end(), config.learners.begin(), config.learners.end());
  for (const NodeId id : members) {
    if (running(id) && node(id)->group(group) == nullptr) {
      world_.after(life(id), Duration(), [this, id, group] { node(id)->replicas().create(group); });
    }
  }
}

// Updates the counters by which checks tell a recreated replica from its predecessor (see birth()).
// A counter is incremented when the replica is created and again when it is destroyed, so it is odd
// while the replica exists.
void Cluster::count_births(Machine& machine) {
  for (uint32_t g = 0; g < machine.births.size(); ++g) {
    const bool here = machine.process->node->group(GroupId(g)) != nullptr;
    if (here != (machine.births[g] % 2 == 1)) {
      ++machine.births[g];
    }
  }
}

uint64_t Cluster::birth(NodeId id, GroupId group) const {
  return machine(id).births[group.value()];
}

std::string Cluster::unsettled() {
  const NodeId leader = leader_of(meta::kMetaGroup);
  const meta::ClusterMap* const map = leader.none() ? nullptr : placement(leader)->map();
  if (map == nullptr) {
    return "the meta group has no leader or no cluster map";
  }
  for (const meta::Node& one : map->nodes) {
    if (one.evicted && machine(one.id).retired) {
      continue;  // lost for good; the group checks below verify that it was replaced
    }
    if (one.state == meta::NodeState::kJoining || one.state == meta::NodeState::kDraining) {
      return "node " + std::to_string(one.id.value()) + " is still joining or draining";
    }
    if (one.state == meta::NodeState::kActive) {
      const std::string why = unsettled(one.id, *map);
      if (!why.empty()) {
        return "node " + std::to_string(one.id.value()) + " " + why;
      }
    }
  }
  for (const meta::Group& group : map->groups) {
    const std::string what = "group " + std::to_string(group.id.value());
    if (is_exposed(group.wanted, *map)) {
      return what + " would not survive the loss of one zone";
    }
    if (group.reported.members.voters != group.wanted ||
        group.reported.members.learners != group.learners) {
      return what + " does not have its assigned members";
    }
    if (!group.preferred.none() && group.reported.leader != group.preferred) {
      return what + " is not led by its preferred leader";
    }
  }
  return "";
}

// Returns true if one zone holds at least half of the voters, so that losing it would stop the
// group. With fewer than three zones this cannot be avoided, and is not reported.
bool Cluster::is_exposed(const std::vector<NodeId>& voters, const meta::ClusterMap& map) const {
  std::set<uint64_t> zones;
  for (const meta::Node& node : map.nodes) {
    if (node.state == meta::NodeState::kActive) {
      zones.insert(plan_.zone_of(node.id));
    }
  }
  return zones.size() >= 3 && std::ranges::any_of(zones, [&](uint64_t zone) {
           const auto is_in = [&](NodeId voter) { return plan_.zone_of(voter) == zone; };
           return 2 * static_cast<size_t>(std::ranges::count_if(voters, is_in)) >= voters.size();
         });
}

std::string Cluster::unsettled(NodeId id, const meta::ClusterMap& map) {
  if (!running(id)) {
    return refused(id) ? "" : "is not running";
  }
  const meta::ClusterMap* const seen = placement(id)->map();
  if (seen == nullptr || !(*seen == map)) {
    return "does not have the current cluster map";
  }
  for (const meta::Group& group : map.groups) {
    const bool wanted = meta::contains(group.wanted, id) || meta::contains(group.learners, id);
    if (wanted != (node(id)->group(group.id) != nullptr)) {
      return "does not match the replica assignment of group " + std::to_string(group.id.value());
    }
  }
  for (const GroupId suspect : node(id)->identity().suspects) {
    const node::Group* const here = node(id)->group(suspect);
    return "is still marked as having possibly lost data of group " +
           std::to_string(suspect.value()) +
           (here == nullptr ? ", of which it has no replica" : ": " + here->raft().describe());
  }
  return "";
}

// Adds the counters of a process to those of the simulation. This must happen before the process
// ends, or they are lost.
void Cluster::collect_counters(const node::Node& node) {
  const node::Counters& counters = node.counters();
  world_.count("snapshot_taken", counters.snapshots_taken);
  world_.count("snapshot_sent", counters.snapshots_sent);
  world_.count("snapshot_installed", counters.snapshots_installed);
  world_.count("log_read", counters.log_reads);
  world_.count("forwarded", counters.forwarded);
  world_.count("displaced", counters.displaced);
  world_.count("repeated", counters.repeated);
  world_.count("command_paused", counters.pauses);
  world_.count("trial", counters.speculations);
  world_.count("trial_stopped", counters.speculations_stopped);
  world_.count("read_by_round", counters.quorum_reads);
  world_.count("read_local", counters.reads_local);
  world_.count("flush_failed", counters.flush_failures);
  world_.count("message_bad", counters.messages_bad);
  world_.count("halted", counters.halts);
  if (counters.replicas_diverged + counters.checksum_mismatches != 0 && first_violation_.empty()) {
    first_violation_ = "node " + std::to_string(node.id().value()) +
                       " diverged from its leader, although no disk was rolled back";
  }
  const coherence::NodeCacheStats cached = node.cache().stats();
  for (const auto& [number, region] : cached.regions) {
    world_.count("cache_hit", region.hits);
    world_.count("cache_evicted", region.evictions);
  }
  world_.count("cache_invalidated", cached.acknowledgements);
  world_.count("cache_refreshed", cached.refreshes);
  world_.count("cache_write_delayed", cached.home.delayed);
  world_.count("cache_holder_given_up", cached.home.given_up);
  if (cached.home.longest_wait > plan_.lease + raft::Options().heartbeat_interval &&
      first_violation_.empty()) {
    first_violation_ =
        "a write had to wait " + show(cached.home.longest_wait) + " for a node that caches its key";
  }
}

void Cluster::collect_all_counters() {
  for (const NodeId id : ids_) {
    if (running(id)) {
      collect_counters(*node(id));
    }
  }
}

void Cluster::pause(NodeId id) {
  if (running(id)) {
    world_.pause(life(id));
    world_.count("paused");
    if (world_.tracing()) {
      world_.trace(id, "paused");
    }
  }
}

void Cluster::resume(NodeId id) {
  if (running(id) && world_.paused(life(id))) {
    if (world_.tracing()) {
      world_.trace(id, "resumed");
    }
    world_.resume(life(id));
  }
}

void Cluster::restart_after(NodeId id, CrashKind how, Duration delay) {
  end(id, how);
  world_.after(delay, [this, id] { start(id); });
}

void Cluster::run_release(NodeId id, bool is_newer) {
  Machine& m = machine(id);
  m.wants_newer = is_newer || upgraded_;
  if (running(id) && m.is_newer != m.wants_newer) {
    world_.count(m.wants_newer ? "upgraded" : "downgraded");
    restart_after(id, CrashKind::kKill, Duration::millis(prng_.between(10, 2000)));
  }
}

void Cluster::upgrade() {
  upgraded_ = plan_.releases != 0;
  for (const NodeId id : ids_) {
    if (upgraded_) {
      run_release(id, true);
    }
  }
}

node::Node* Cluster::node(NodeId id) {
  Machine& m = machine(id);
  if (m.process == nullptr) {
    return nullptr;
  }
  return m.process->node.get();
}

node::PlacementDriver* Cluster::placement(NodeId id) {
  Machine& m = machine(id);
  if (m.process == nullptr) {
    return nullptr;
  }
  return m.process->placement.get();
}

NodeId Cluster::any_entry_node(Prng& prng) const {
  return ids_[prng.below(plan_.placement != 0 ? ids_.size() : plan_.nodes)];
}

IncarnationId Cluster::life(NodeId id) const {
  const Machine& m = machine(id);
  if (m.process == nullptr) {
    return IncarnationId();
  }
  return m.process->life;
}

bool Cluster::running(NodeId id) const { return machine(id).process != nullptr; }

bool Cluster::is_paused(NodeId id) const { return running(id) && world_.paused(life(id)); }

bool Cluster::speaks(NodeId id) const { return running(id) && !machine(id).image.frozen(); }

// Several nodes may consider themselves leader, because a deposed leader does not find out
// immediately. Choose the one with the highest term.
NodeId Cluster::leader_of(GroupId group) {
  NodeId leader;
  Term newest;
  for (const NodeId id : ids_) {
    node::Node* const here = node(id);
    const node::Group* const replica = here == nullptr ? nullptr : here->group(group);
    if (replica != nullptr && replica->leads() && replica->raft().term() > newest) {
      newest = replica->raft().term();
      leader = id;
    }
  }
  return leader;
}

NodeId Cluster::node_of(IncarnationId life) const {
  if (life.value() >= lives_.size()) {
    return NodeId();
  }
  return lives_[life.value()];
}

void Cluster::after_event(IncarnationId life) {
  const NodeId id = node_of(life);
  if (id.none()) {
    return;
  }
  Machine& m = machine(id);
  if (plan_.placement != 0) {
    count_births(m);
  }
  if (m.image.frozen()) {
    // A simulated power cut has frozen the disk during this event. Destroy the process now, which
    // was not possible while its code was running.
    restart_after(id, CrashKind::kPowerCut, Duration::millis(prng_.between(10, 2000)));
  } else if (m.process->node->failure().reason() == Reason::kOutOfDescriptors) {
    first_violation_ =
        "node " + std::to_string(id.value()) + " failed for lack of file descriptors";
    world_.stop();
  } else if (!m.process->node->failure().ok()) {
    world_.count("node_failed");
    if (world_.tracing()) {
      world_.trace(id, "failed: " + m.process->node->failure().to_string());
    }
    restart_after(id, CrashKind::kKill, Duration::millis(prng_.between(10, 2000)));
  }
}

}  // namespace quorate::sim
