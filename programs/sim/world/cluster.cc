// SPDX-License-Identifier: Apache-2.0
#include "programs/sim/world/cluster.h"

#include <algorithm>
#include <set>

#include "base/format.h"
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
  network_.set_parameters(plan.link);
  network_.set_round_trip([&plan](NodeId from, NodeId to) { return plan.round_trip(from, to); });
  const bool placement = plan.automatic_placement != 0;
  for (uint64_t i = 1; i <= plan.nodes + (placement ? 0 : plan.spares); ++i) {
    add_machine();
  }
  if (!placement) {
    world_.schedule_after(kPlacementInterval, [this] { create_member_replicas(); });
  }
}

// Each process keeps all values in memory, none, or some, so the replicas of a group always differ.
void Cluster::choose_spill_threshold(state::TableSpillBudget& budget) {
  constexpr uint64_t kThresholdBytesMax = 256 * 1024;
  const uint64_t thresholds[] = {UINT64_MAX, 0, 0, prng_.below(kThresholdBytesMax)};
  budget.include_small_records();
  budget.target_bytes = thresholds[prng_.below(std::size(thresholds))];
  if (prng_.bernoulli(1, 2)) {
    budget.bytes_max = budget.target_bytes;
  }
  // Without a margin, values that are read move back and forth as often as possible.
  budget.reload_bytes_max = budget.target_bytes == 0 ? 0 : 2 * kThresholdBytesMax;
}

void Cluster::add_services(state::Registry& registry, bool is_newer_release,
                           state::SpillDisk& disk) const {
  registry.add(kRegisterServiceId, [is_newer_release]() -> std::unique_ptr<state::AnyMachine> {
    if (is_newer_release) {
      return state::make_machine_adapter<RegisterMachine>();
    }
    return state::make_machine_adapter<OlderRegisterMachine>();
  });
  for (const ServiceDefinition& service : services_) {
    if (service.register_machine != nullptr && service.is_used(plan_)) {
      service.register_machine(plan_, disk, registry);
    }
  }
  if (plan_.automatic_placement != 0) {
    registry.add(state::ServiceId::kMeta,
                 [] { return state::make_machine_adapter<meta::State>(); });
  }
}

void Cluster::add_machine() {
  const NodeId id(static_cast<uint32_t>(machines_.size()) + 1);
  ids_.push_back(id);
  machines_.push_back(std::make_unique<Machine>(world_));
  Machine* const machine = machines_.back().get();
  machine->image.set_parameters(plan_.disk);
  machine->clock.set_drift(prng_.between(-plan_.drift_ppm, plan_.drift_ppm));
  machine->replica_incarnations.resize(plan_.groups + 1);
}

NodeId Cluster::add_spare_node() {
  if (machines_.size() >= plan_.nodes + plan_.spares) {
    return {};
  }
  add_machine();
  return ids_.back();
}

void Cluster::retire(NodeId id) {
  kill_process(id, CrashKind::kKill);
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
  spill->keep_files_on_shutdown();
  node.reset();
}

Cluster::~Cluster() { kill_all(); }

void Cluster::kill_all() {
  for (const std::unique_ptr<Machine>& machine : machines_) {
    machine->process.reset();
  }
}

node::Options Cluster::options_of(NodeId id, uint64_t start_number) const {
  node::Options options;
  options.id = id;
  options.groups = static_cast<uint32_t>(plan_.groups);
  options.replication_factor = static_cast<uint32_t>(plan_.replication);
  if (!is_spare(id)) {
    for (uint32_t i = 1; i <= plan_.nodes; ++i) {
      options.initial_members.push_back({NodeId(i), Network::address_of(NodeId(i)), "", ""});
    }
  }
  options.raft.quiet_after = plan_.quiet_after;
  options.raft.lease_reads = plan_.lease_reads != 0;
  options.raft.lease = options.raft.election_timeout_min = plan_.lease;
  options.raft.election_timeout_max = plan_.lease * 2;
  // One in three process starts uses longer timeouts, to test clusters whose nodes are configured
  // differently.
  if (plan_.mixed_election_timeouts != 0 && (start_number + id.value()) % 3 == 0) {
    options.raft.election_timeout_min = options.raft.election_timeout_min * 2;
    options.raft.election_timeout_max = options.raft.election_timeout_max * 2;
  }
  options.raft.append_bytes_max = plan_.append_bytes;
  options.raft.cached_bytes_max = plan_.log_cache_bytes;
  options.raft.snapshot_chunk_bytes = plan_.snapshot_chunk_bytes;
  options.wal.segment_bytes = plan_.segment_bytes;
  options.snapshot_log_bytes = plan_.snapshot_log_bytes;
  options.snapshot_log_percent = 0;
  options.snapshot_step_bytes = plan_.snapshot_chunk_bytes;
  // A node with many busy groups processes them in batches
  // (node::Options::block_processing_threshold). Force batching in half of the processes, so that
  // the event loop is tested both with and without it.
  if ((start_number + id.value()) % 2 == 0) {
    options.block_processing_threshold = 1;
    options.groups_per_block = 2;
  }
  options.yield_points_per_turn = static_cast<uint32_t>(1 + (start_number + id.value()) % 3);
  for (const ServiceDefinition& service : services_) {
    if (service.add_node_rules != nullptr && service.is_used(plan_)) {
      service.add_node_rules(options);
    }
  }
  options.seed = mix64(start_number * 1000 + id.value());
  return options;
}

bool Cluster::start(NodeId id) {
  Machine& host = machine(id);
  if (host.process != nullptr || host.retired) {
    return host.process != nullptr;
  }
  // After a power cut the machine reboots, and its monotonic clock restarts at a new value. If only
  // the process was killed, the clock keeps running.
  if (std::exchange(host.is_off, false)) {
    host.clock.boot(prng_);
    ++host.boot_count;
  }
  auto process = std::make_unique<Process>();
  process->incarnation = world_.begin_incarnation();
  process->clock = std::make_unique<Clock>(host.clock);
  process->timer = std::make_unique<Timer>(world_, host.clock, process->incarnation);
  process->net = std::make_unique<Net>(network_, id, process->incarnation);
  process->disk = std::make_unique<Disk>(host.image, process->incarnation);
  node::Options options = options_of(id, ++host.start_count);
  options.boot_id = host.boot_count;
  host.runs_newer_release = plan_.mixed_releases != 0 && host.wants_newer_release;
  host.has_run_newer_release = host.has_run_newer_release || host.runs_newer_release;
  process->spill = std::make_unique<node::SpillFiles>(*process->disk, 0);
  if (plan_.redis_clients + plan_.kv_clients != 0) {
    choose_spill_threshold(process->spill->table_budget());
  }
  process->registry =
      state::Registry(host.runs_newer_release ? kNewerFormatLevel : state::kFormatLevel);
  add_services(process->registry, host.runs_newer_release || plan_.mixed_releases == 0,
               *process->spill);
  Result<std::unique_ptr<node::Node>> opened = node::Node::open(
      {*process->clock, *process->timer, *process->disk, *process->net, process->registry},
      options);
  if (!opened.ok() || host.image.frozen()) {
    // A frozen disk means that a simulated power cut happened during startup. In that case, ignore
    // the result of open().
    const Status status =
        host.image.frozen() ? Status(Code::kUnavailable, "crashed") : opened.status();
    world_.end_incarnation(process->incarnation);
    if (opened.ok()) {
      opened->reset();
    }
    process.reset();
    host.image.process_exit();
    on_open_failed(id, status);
    return false;
  }
  process->node = std::move(*opened);
  node_by_incarnation_.resize(process->incarnation.value() + 1);
  node_by_incarnation_[process->incarnation.value()] = id;
  host.process = std::move(process);
  host.refused_to_start = false;
  init_process(id, *host.process);
  update_replica_incarnations(host);
  if (world_.tracing()) {
    world_.trace(id, "started");
    for (const std::string& note : host.process->node->storage().startup_messages()) {
      world_.trace(id, "recovery: " + note);
    }
  }
  return true;
}

// Sets up a new process and opens its client frontends. If the simulation uses automatic replica
// placement, starts it. Otherwise gives the node the addresses of its peers.
void Cluster::init_process(NodeId id, Process& process) {
  for (const ServiceDefinition& service : services_) {
    if (service.open_frontend != nullptr && service.is_used(plan_)) {
      process.frontends.push_back(
          service.open_frontend({plan_, *process.node, *process.timer, process.incarnation}));
      if (process.frontends.back()->needs_polls()) {
        poll(process.incarnation, *process.frontends.back());
      }
    }
  }
  if (plan_.automatic_placement != 0) {
    node::PlacementOptions options;
    options.advertised_addresses = {Network::address_of(id), "", ""};
    if (plan_.zones == 0) {
      options.location.zone = "";
    } else {
      options.location.zone = "z" + std::to_string(plan_.zone_of(id));
    }
    options.evict_after = plan_.replace_after;
    options.dead_after = Duration::seconds(2);
    options.balance_after = Duration::seconds(1);
    options.balance_writes_min = plan_.balance_writes_min;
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

void Cluster::poll(IncarnationId incarnation, Frontend& frontend) {
  frontend.poll(world_.now());
  world_.schedule_after(incarnation, kPollInterval,
                        [this, incarnation, &frontend] { poll(incarnation, frontend); });
}

void Cluster::on_open_failed(NodeId id, const Status& status) {
  if (world_.tracing()) {
    world_.trace(id, str_format("did not start: {}", status.to_string()));
  }
  world_.count("open_failed");
  Machine& host = machine(id);
  if (status.code() == Code::kCorrupted) {
    host.refused_to_start = true;
    world_.count("disk_refused");
    if (!host.is_damaged) {
      first_violation_ = str_format("node {} reports disk corruption, but none was injected: {}",
                                    id, status.to_string());
      world_.stop();
    }
    return;
  }
  // The start failed for a temporary reason (an injected I/O error, a full disk, a crash during
  // recovery), so try again later.
  world_.schedule_after(Duration::millis(prng_.between(50, 500)), [this, id] { start(id); });
}

void Cluster::kill_process(NodeId id, CrashKind crash_kind) {
  Machine& host = machine(id);
  if (host.process == nullptr) {
    return;
  }
  collect_counters(*host.process->node);
  if (host.process->spill->budget().file_bytes != 0) {
    world_.count("ended_with_spill");
  }
  if (host.process->spill->table_budget().blocks.reads != 0) {
    world_.count("cold_values_read");
  }
  if (const Status& damage = host.process->spill->read_error(); !damage.ok()) {
    first_violation_ = str_format("a spill file is corrupted, but no corruption was injected: {}",
                                  damage.to_string());
    world_.stop();
  }
  world_.end_incarnation(host.process->incarnation);
  node_by_incarnation_[host.process->incarnation.value()] = NodeId();
  // A killed process sends nothing more, not even from its destructors.
  host.process->net->mute();
  host.process.reset();
  if (crash_kind == CrashKind::kPowerCut || host.image.frozen()) {
    host.is_off = true;
    host.image.crash();
  } else {
    host.image.process_exit();
  }
  if (world_.tracing()) {
    world_.trace(id, crash_kind == CrashKind::kPowerCut ? "power cut" : "killed");
  }
}

// Runs periodically in simulations without node::PlacementDriver, and does two of its jobs:
// - It creates a replica on every node that a group's Raft configuration lists.
// - It activates the highest format level (data format version) that all nodes support.
// Unlike in production, the level is not persisted. The simulator can therefore still downgrade a
// node, and check that the node's replicas halt.
void Cluster::create_member_replicas() {
  for (const NodeId id : ids_) {
    if (is_running(id)) {
      uint8_t level = kNewerFormatLevel;
      for (const NodeId peer : ids_) {
        level = std::min(level, node(id)->peers().level_of(peer));
      }
      node(id)->activate_level(level);
    }
    for (uint32_t g = 0; is_running(id) && g <= plan_.groups; ++g) {
      if (const node::Group* const replica = node(id)->group(GroupId(g))) {
        create_replicas_for(GroupId(g), replica->raft().config());
      }
    }
  }
  world_.schedule_after(kPlacementInterval, [this] { create_member_replicas(); });
}

void Cluster::create_replicas_for(GroupId group, const raft::Config& config) {
  std::vector<NodeId> members = config.voters;
  members.append_range(config.learners);
  for (const NodeId id : members) {
    if (is_running(id) && node(id)->group(group) == nullptr) {
      world_.schedule_after(incarnation(id), Duration(),
                            [this, id, group] { node(id)->replicas().create(group); });
    }
  }
}

// Updates the counters by which checks tell a recreated replica from its predecessor (see
// replica_incarnation()). A counter is incremented when the replica is created and again when it is
// destroyed, so it is odd while the replica exists.
void Cluster::update_replica_incarnations(Machine& machine) {
  for (uint32_t g = 0; g < machine.replica_incarnations.size(); ++g) {
    const bool has_replica = machine.process->node->group(GroupId(g)) != nullptr;
    if (has_replica != (machine.replica_incarnations[g] % 2 == 1)) {
      ++machine.replica_incarnations[g];
    }
  }
}

uint64_t Cluster::replica_incarnation(NodeId id, GroupId group) const {
  return machine(id).replica_incarnations[group.value()];
}

std::string Cluster::find_placement_problem() {
  const NodeId leader = leader_of(meta::kMetaGroup);
  const meta::ClusterMap* const map = leader.none() ? nullptr : placement(leader)->map();
  if (map == nullptr) {
    return "the meta group has no leader or no cluster map";
  }
  for (const meta::Node& candidate : map->nodes) {
    if (candidate.evicted && machine(candidate.id).retired) {
      continue;  // lost for good; the group checks below verify that it was replaced
    }
    if (candidate.state == meta::NodeState::kJoining ||
        candidate.state == meta::NodeState::kDraining) {
      return str_format("node {} is still joining or draining", candidate.id);
    }
    if (candidate.state == meta::NodeState::kActive) {
      const std::string problem = find_placement_problem(candidate.id, *map);
      if (!problem.empty()) {
        return str_format("node {} {}", candidate.id, problem);
      }
    }
  }
  for (const meta::Group& group : map->groups) {
    const std::string label = str_format("group {}", group.id);
    if (has_zone_majority(group.desired_voters, *map)) {
      return label + " would not survive the loss of one zone";
    }
    if (group.reported.members.voters != group.desired_voters ||
        group.reported.members.learners != group.learners) {
      return label + " does not have its assigned members";
    }
    if (!group.preferred_leader.none() && group.reported.leader != group.preferred_leader) {
      return label + " is not led by its preferred leader";
    }
  }
  return "";
}

// Returns true if one zone holds at least half of the voters, so that losing it would stop the
// group. With fewer than three zones this cannot be avoided, and is not reported.
bool Cluster::has_zone_majority(const std::vector<NodeId>& voters,
                                const meta::ClusterMap& map) const {
  std::set<uint64_t> zones;
  for (const meta::Node& node : map.nodes) {
    if (node.state == meta::NodeState::kActive) {
      zones.insert(plan_.zone_of(node.id));
    }
  }
  return zones.size() >= 3 && std::ranges::any_of(zones, [&](uint64_t zone) {
           const auto is_in_zone = [&](NodeId voter) { return plan_.zone_of(voter) == zone; };
           return 2 * static_cast<size_t>(std::ranges::count_if(voters, is_in_zone)) >=
                  voters.size();
         });
}

std::string Cluster::find_placement_problem(NodeId id, const meta::ClusterMap& map) {
  if (!is_running(id)) {
    return refused_to_start(id) ? "" : "is not running";
  }
  const meta::ClusterMap* const cluster_map = placement(id)->map();
  if (cluster_map == nullptr || !(*cluster_map == map)) {
    return "does not have the current cluster map";
  }
  for (const meta::Group& group : map.groups) {
    const bool wanted =
        meta::contains(group.desired_voters, id) || meta::contains(group.learners, id);
    if (wanted != (node(id)->group(group.id) != nullptr)) {
      return str_format("does not match the replica assignment of group {}", group.id);
    }
  }
  for (const GroupId suspect : node(id)->identity().suspect_groups) {
    const node::Group* const local_group = node(id)->group(suspect);
    return str_format("is still marked as having possibly lost data of group {}{}", suspect,
                      local_group == nullptr ? ", of which it has no replica"
                                             : ": " + local_group->raft().describe());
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
  world_.count("displaced", counters.commands_displaced);
  world_.count("repeated", counters.commands_resent);
  world_.count("command_paused", counters.command_yields);
  world_.count("trial", counters.speculations);
  world_.count("trial_stopped", counters.speculations_stopped);
  world_.count("read_by_round", counters.quorum_reads);
  world_.count("read_local", counters.reads_local);
  world_.count("flush_failed", counters.flush_failures);
  world_.count("message_bad", counters.messages_bad);
  world_.count("halted", counters.halts);
  if (counters.replicas_diverged + counters.checksum_mismatches != 0 && first_violation_.empty()) {
    first_violation_ =
        str_format("node {} diverged from its leader, although no disk was rolled back", node.id());
  }
  const coherence::NodeCacheStats cache_stats = node.cache().stats();
  for (const auto& [number, region] : cache_stats.regions) {
    world_.count("cache_hit", region.hits - region.leader_hits);
    world_.count("cache_evicted", region.evictions);
  }
  world_.count("cache_invalidated", cache_stats.acknowledgements);
  world_.count("cache_refreshed", cache_stats.refreshes);
  world_.count("cache_write_delayed", cache_stats.home.delayed_writes);
  world_.count("cache_holder_given_up", cache_stats.home.sessions_reset);
  if (cache_stats.home.longest_wait > plan_.lease + raft::Options().heartbeat_interval &&
      first_violation_.empty()) {
    first_violation_ = str_format("a write had to wait {} for a node that caches its key",
                                  format_sim_time(cache_stats.home.longest_wait));
  }
}

void Cluster::collect_all_counters() {
  for (const NodeId id : ids_) {
    if (is_running(id)) {
      collect_counters(*node(id));
    }
  }
}

void Cluster::pause(NodeId id) {
  if (is_running(id)) {
    world_.pause(incarnation(id));
    world_.count("paused");
    if (world_.tracing()) {
      world_.trace(id, "paused");
    }
  }
}

void Cluster::resume(NodeId id) {
  if (is_running(id) && world_.paused(incarnation(id))) {
    if (world_.tracing()) {
      world_.trace(id, "resumed");
    }
    world_.resume(incarnation(id));
  }
}

void Cluster::restart_after(NodeId id, CrashKind crash_kind, Duration delay) {
  kill_process(id, crash_kind);
  world_.schedule_after(delay, [this, id] { start(id); });
}

void Cluster::switch_release(NodeId id, bool is_newer_release) {
  Machine& host = machine(id);
  host.wants_newer_release = is_newer_release || upgraded_;
  if (is_running(id) && host.runs_newer_release != host.wants_newer_release) {
    world_.count(host.wants_newer_release ? "upgraded" : "downgraded");
    restart_after(id, CrashKind::kKill, Duration::millis(prng_.between(10, 2000)));
  }
}

void Cluster::upgrade_all_nodes() {
  upgraded_ = plan_.mixed_releases != 0;
  for (const NodeId id : ids_) {
    if (upgraded_) {
      switch_release(id, true);
    }
  }
}

node::Node* Cluster::node(NodeId id) {
  Machine& host = machine(id);
  if (host.process == nullptr) {
    return nullptr;
  }
  return host.process->node.get();
}

node::PlacementDriver* Cluster::placement(NodeId id) {
  Machine& host = machine(id);
  if (host.process == nullptr) {
    return nullptr;
  }
  return host.process->placement.get();
}

NodeId Cluster::random_entry_node(Prng& prng) const {
  return ids_[prng.below(plan_.automatic_placement != 0 ? ids_.size() : plan_.nodes)];
}

IncarnationId Cluster::incarnation(NodeId id) const {
  const Machine& host = machine(id);
  if (host.process == nullptr) {
    return IncarnationId();
  }
  return host.process->incarnation;
}

bool Cluster::is_running(NodeId id) const { return machine(id).process != nullptr; }

bool Cluster::is_paused(NodeId id) const {
  return is_running(id) && world_.paused(incarnation(id));
}

bool Cluster::is_alive(NodeId id) const { return is_running(id) && !machine(id).image.frozen(); }

// Several nodes may consider themselves leader, because a deposed leader does not find out
// immediately. Choose the one with the highest term.
NodeId Cluster::leader_of(GroupId group) {
  NodeId leader;
  Term newest;
  for (const NodeId id : ids_) {
    node::Node* const local_node = node(id);
    const node::Group* const replica = local_node == nullptr ? nullptr : local_node->group(group);
    if (replica != nullptr && replica->is_leader() && replica->raft().term() > newest) {
      newest = replica->raft().term();
      leader = id;
    }
  }
  return leader;
}

NodeId Cluster::node_of(IncarnationId incarnation) const {
  if (incarnation.value() >= node_by_incarnation_.size()) {
    return NodeId();
  }
  return node_by_incarnation_[incarnation.value()];
}

void Cluster::after_event(IncarnationId incarnation) {
  const NodeId id = node_of(incarnation);
  if (id.none()) {
    return;
  }
  Machine& host = machine(id);
  if (plan_.automatic_placement != 0) {
    update_replica_incarnations(host);
  }
  if (host.image.frozen()) {
    // A simulated power cut has frozen the disk during this event. Destroy the process now, which
    // was not possible while its code was running.
    restart_after(id, CrashKind::kPowerCut, Duration::millis(prng_.between(10, 2000)));
  } else if (host.process->node->failure().reason() == Reason::kOutOfDescriptors) {
    first_violation_ = str_format("node {} failed for lack of file descriptors", id);
    world_.stop();
  } else if (!host.process->node->failure().ok()) {
    world_.count("node_failed");
    if (world_.tracing()) {
      world_.trace(id, "failed: " + host.process->node->failure().to_string());
    }
    restart_after(id, CrashKind::kKill, Duration::millis(prng_.between(10, 2000)));
  }
}

}  // namespace quorate::sim
