// SPDX-License-Identifier: Apache-2.0
#include "programs/sim/world/nemesis.h"

#include <algorithm>

#include "base/format.h"

namespace quorate::sim {

struct FaultTable {
  std::string_view kind;
  void (Nemesis::*inject_fault)(const FaultRule&);
  static const std::vector<FaultTable>& entries();
};

const std::vector<FaultTable>& FaultTable::entries() {
  static const std::vector<FaultTable> table = {
      {"crash", &Nemesis::crash},
      {"crash_leader", &Nemesis::crash_leader},
      {"crash_inside", &Nemesis::crash_mid_event},
      {"crash_all", &Nemesis::crash_all},
      {"pause", &Nemesis::pause},
      {"partition", &Nemesis::partition},
      {"isolate_leader", &Nemesis::isolate_leader},
      {"one_way", &Nemesis::one_way_partition},
      {"flap", &Nemesis::flap},
      {"storm", &Nemesis::network_storm},
      {"slow_disk", &Nemesis::slow_disk},
      {"stall_leader_disk", &Nemesis::stall_leader_disk},
      {"full_disk", &Nemesis::full_disk},
      {"failing_disk", &Nemesis::failing_disk},
      {"no_descriptors", &Nemesis::exhaust_descriptors},
      {"bit_rot", &Nemesis::bit_rot},
      {"damaged_election", &Nemesis::damaged_election},
      {"drift", &Nemesis::clock_drift},
      {"jump", &Nemesis::clock_jump},
      {"wrong_clock", &Nemesis::wrong_clock},
      {"wrong_clocks", &Nemesis::wrong_clocks},
      {"transfer", &Nemesis::random_leader_transfer},
      {"half_told", &Nemesis::replicate_to_minority},
      {"hunt", &Nemesis::crash_successive_leaders},
      {"flicker", &Nemesis::flicker_links},
      {"transfer_and_cut", &Nemesis::transfer_and_cut},
      {"exile_leader", &Nemesis::cut_leader_from_voters},
      {"there_and_back", &Nemesis::transfer_and_return},
      {"membership", &Nemesis::random_membership_change},
      {"join", &Nemesis::join},
      {"leave", &Nemesis::leave},
      {"rest", &Nemesis::drain_temporarily},
      {"replace", &Nemesis::replace},
      {"lose_directory", &Nemesis::lose_data_directory},
      {"lose_node", &Nemesis::lose_node},
      {"lose_zone", &Nemesis::lose_zone},
      {"upgrade", &Nemesis::upgrade},
  };
  return table;
}

std::vector<std::string_view> Nemesis::kinds() {
  std::vector<std::string_view> out;
  for (const FaultTable& entry : FaultTable::entries()) {
    out.push_back(entry.kind);
  }
  return out;
}

bool is_fault(std::string_view kind) {
  const std::vector<std::string_view> kinds = Nemesis::kinds();
  return std::ranges::contains(kinds, kind);
}

Nemesis::Nemesis(Cluster& cluster)
    : cluster_(cluster),
      world_(cluster.world()),
      prng_(world_.fork_prng()),
      operator_(cluster),
      rules_(cluster.plan().faults) {
  // Choose the machines whose disks may suffer bit rot. Their number is limited so that they are
  // always a minority of a group's replicas.
  const uint64_t minority = (cluster.plan().replication - 1) / 2;
  while (bit_rot_nodes_.size() < minority) {
    const NodeId id = cluster_.ids()[prng_.below(cluster.plan().nodes)];
    if (!std::ranges::contains(bit_rot_nodes_, id)) {
      bit_rot_nodes_.push_back(id);
    }
  }
}

void Nemesis::start() {
  for (size_t i = 0; i < rules_.size(); ++i) {
    schedule(i);
  }
}

void Nemesis::stop() {
  stopped_ = true;
  operator_.stop();
  cluster_.network().heal_all();
  cluster_.network().set_parameters(cluster_.plan().link);
  for (const NodeId id : cluster_.ids()) {
    cluster_.resume(id);
    cluster_.disk(id).set_parameters(cluster_.plan().disk);
    cluster_.disk(id).schedule_power_cut(0);
    cluster_.clock(id).set_drift(0);
    if (!cluster_.is_running(id) && !cluster_.refused_to_start(id)) {
      cluster_.start(id);
    }
  }
}

void Nemesis::schedule(size_t rule) {
  world_.schedule_after(jittered(rules_[rule].mean_interval), [this, rule] {
    if (!stopped_) {
      inject_fault(rule);
      schedule(rule);
    }
  });
}

void Nemesis::inject_fault(size_t rule) {
  for (const FaultTable& entry : FaultTable::entries()) {
    if (entry.kind == rules_[rule].kind) {
      ++injected_faults_;
      (this->*entry.inject_fault)(rules_[rule]);
      return;
    }
  }
}

void Nemesis::trace(const std::string& message) {
  if (world_.tracing()) {
    world_.trace(NodeId(), "fault: " + message);
  }
}

void Nemesis::repair_after(const FaultRule& rule, UniqueFunction<void()> repair) {
  world_.schedule_after(jittered(rule.mean_duration), [this, action = std::move(repair)]() mutable {
    if (!stopped_) {
      action();
    }
  });
}

Duration Nemesis::jittered(Duration mean) {
  return Duration::nanos(prng_.between(mean.nanos() / 4, mean.nanos() * 7 / 4));
}

NodeId Nemesis::random_node() { return cluster_.ids()[prng_.below(cluster_.ids().size())]; }

NodeId Nemesis::random_running_node() {
  std::vector<NodeId> running;
  for (const NodeId id : cluster_.ids()) {
    if (cluster_.is_running(id)) {
      running.push_back(id);
    }
  }
  if (running.empty()) {
    return NodeId();
  }
  return running[prng_.below(running.size())];
}

NodeId Nemesis::random_leader() {
  const GroupId group(static_cast<uint32_t>(prng_.below(cluster_.plan().groups + 1)));
  const NodeId leader = cluster_.leader_of(group);
  if (leader.none()) {
    return random_running_node();
  }
  return leader;
}

// ---- processes ----------------------------------------------------------------------------------

void Nemesis::crash(const FaultRule& rule) {
  const NodeId id = random_running_node();
  if (id.none()) {
    return;
  }
  const auto crash_kind =
      prng_.bernoulli(2, 3) ? Cluster::CrashKind::kPowerCut : Cluster::CrashKind::kKill;
  world_.count("crashed");
  cluster_.restart_after(id, crash_kind, jittered(rule.mean_duration));
}

void Nemesis::crash_leader(const FaultRule& rule) {
  const NodeId id = random_leader();
  if (id.none()) {
    return;
  }
  world_.count("crashed");
  const auto crash_kind =
      prng_.bernoulli(2, 3) ? Cluster::CrashKind::kPowerCut : Cluster::CrashKind::kKill;
  cluster_.restart_after(id, crash_kind, jittered(rule.mean_duration));
}

// Cuts a node's power after a random number of disk operations. So the crash can hit in the middle
// of a simulator event, for example after a write completes but before the node reacts to it.
void Nemesis::crash_mid_event(const FaultRule&) {
  const NodeId id = random_node();
  const uint64_t operations = 1 + prng_.below(prng_.bernoulli(1, 2) ? 8 : 200);
  trace(str_format("n{} will lose power at its disk operation {}", id, operations));
  cluster_.disk(id).schedule_power_cut(operations);
  if (cluster_.is_running(id) && prng_.bernoulli(1, 3)) {
    // Restart the node soon, so that the scheduled power cut sometimes hits its recovery.
    cluster_.restart_after(id, Cluster::CrashKind::kKill, Duration::millis(prng_.between(1, 300)));
    cluster_.disk(id).schedule_power_cut(operations);
  }
}

void Nemesis::crash_all(const FaultRule& rule) {
  trace("power cut everywhere");
  world_.count("crashed_all");
  for (const NodeId id : cluster_.ids()) {
    if (cluster_.is_running(id)) {
      cluster_.restart_after(id, Cluster::CrashKind::kPowerCut, jittered(rule.mean_duration));
    }
  }
}

void Nemesis::pause(const FaultRule& rule) {
  const NodeId id = prng_.bernoulli(1, 2) ? random_leader() : random_running_node();
  if (id.none()) {
    return;
  }
  cluster_.pause(id);
  repair_after(rule, [this, id] { cluster_.resume(id); });
}

// ---- network ------------------------------------------------------------------------------------

void Nemesis::partition(const FaultRule& rule) {
  std::vector<NodeId> side_a, side_b;
  for (const NodeId id : cluster_.ids()) {
    (prng_.bernoulli(1, 2) ? side_a : side_b).push_back(id);
  }
  std::string text = "partition:";
  for (const NodeId a : side_a) {
    text += str_format(" n{}", a);
    for (const NodeId b : side_b) {
      cluster_.network().cut(a, b);
      cluster_.network().cut(b, a);
    }
  }
  trace(text + " | the rest");
  world_.count("partitioned");
  repair_after(rule, [this, side_a, side_b] {
    trace("partition heals");
    for (const NodeId a : side_a) {
      for (const NodeId b : side_b) {
        cluster_.network().heal(a, b);
        cluster_.network().heal(b, a);
      }
    }
  });
}

void Nemesis::isolate_leader(const FaultRule& rule) {
  const NodeId leader = random_leader();
  if (leader.none()) {
    return;
  }
  world_.count("partitioned");
  set_isolated(leader, true);
  repair_after(rule, [this, leader] { set_isolated(leader, false); });
}

// Simulates a rolling upgrade, followed by a rolling downgrade when the fault's duration has
// passed.
void Nemesis::upgrade(const FaultRule& rule) {
  trace("a rolling upgrade begins");
  rolling_upgrade(true);
  repair_after(rule, [this] {
    trace("a rolling downgrade begins");
    rolling_upgrade(false);
  });
}

void Nemesis::rolling_upgrade(bool to_newer) {
  constexpr Duration kPause = Duration::millis(800);
  Duration delay;
  for (const NodeId id : cluster_.ids()) {
    world_.schedule_after(delay, [this, id, to_newer] {
      if (!stopped_) {
        cluster_.switch_release(id, to_newer);
      }
    });
    delay = delay + jittered(kPause);
  }
}

void Nemesis::set_isolated(NodeId id, bool cut) {
  trace("n" + std::to_string(id.value()) + (cut ? " is cut off" : " is back"));
  set_links_cut(id, cluster_.ids(), cut);
}

void Nemesis::one_way_partition(const FaultRule& rule) {
  const NodeId from = prng_.bernoulli(1, 2) ? random_leader() : random_node();
  const bool outgoing = prng_.bernoulli(1, 2);
  std::vector<std::pair<NodeId, NodeId>> cuts;
  for (const NodeId id : cluster_.ids()) {
    if (id != from && !from.none() && prng_.bernoulli(2, 3)) {
      cuts.emplace_back(outgoing ? from : id, outgoing ? id : from);
    }
  }
  std::string text = "one-way partition:";
  for (const auto& [a, b] : cuts) {
    text += str_format(" n{}->n{}", a, b);
    cluster_.network().cut(a, b);
  }
  trace(text);
  world_.count("cut_one_way");
  repair_after(rule, [this, cuts] {
    trace("one-way partition heals");
    for (const auto& [a, b] : cuts) {
      cluster_.network().heal(a, b);
    }
  });
}

void Nemesis::flap(const FaultRule&) {
  const NodeId a = random_node();
  const NodeId b = random_node();
  if (a != b) {
    trace(str_format("link n{} - n{} flaps", a, b));
    world_.count("link_flapped");
    cluster_.network().flap(a, b);
  }
}

// Partitions the leader so that it reaches only a minority of the nodes, and usually cuts its power
// later. Its last entries then exist only on that minority, and a later leader either overwrites or
// commits them. Repeating this fault reproduces figure 8 of the Raft paper.
void Nemesis::replicate_to_minority(const FaultRule& rule) {
  const NodeId leader = random_leader();
  if (leader.none()) {
    return;
  }
  const uint64_t reachable_count = prng_.below((cluster_.ids().size() - 1) / 2 + 1);
  std::vector<NodeId> others = cluster_.ids();
  std::erase(others, leader);
  while (others.size() > cluster_.ids().size() - 1 - reachable_count) {
    others.erase(others.begin() + static_cast<std::ptrdiff_t>(prng_.below(others.size())));
  }
  trace(str_format("n{} can reach only {} other nodes", leader, reachable_count));
  world_.count("half_told");
  for (const NodeId id : others) {
    cluster_.network().cut(leader, id);
    if (prng_.bernoulli(1, 2)) {
      cluster_.network().cut(id, leader);
    }
  }
  repair_after(rule, [this, leader, others] {
    if (prng_.bernoulli(2, 3) && cluster_.is_running(leader)) {
      cluster_.restart_after(leader, Cluster::CrashKind::kPowerCut,
                             Duration::millis(prng_.between(1, 250)));
    }
    for (const NodeId id : others) {
      cluster_.network().heal(leader, id);
      cluster_.network().heal(id, leader);
    }
  });
}

// For a while, every new leader of one group is cut off and killed within a few messages of its
// election, while earlier leaders come back. This produces logs whose last entries are from many
// different terms.
void Nemesis::crash_successive_leaders(const FaultRule& rule) {
  const GroupId group(static_cast<uint32_t>(prng_.below(cluster_.plan().groups + 1)));
  trace(str_format("the leaders of group {} are killed after each election", group));
  world_.count("leaders_hunted");
  crash_next_leader(group, Term(), world_.now() + jittered(rule.mean_duration));
}

void Nemesis::crash_next_leader(GroupId group, Term seen_term, Instant until) {
  if (stopped_ || world_.now() >= until) {
    return;
  }
  const NodeId leader = cluster_.leader_of(group);
  const Term term = leader.none() ? seen_term : cluster_.node(leader)->group(group)->raft().term();
  if (term > seen_term) {
    mute_then_crash(leader, prng_.below((cluster_.ids().size() - 1) / 2 + 1),
                    Duration::micros(prng_.between(0, 20'000)),
                    Duration::millis(prng_.between(10, 120)));
  }
  world_.schedule_after(Duration::millis(1),
                        [this, group, term, until] { crash_next_leader(group, term, until); });
}

// After `delay`, cuts the node's outgoing links to all but `reachable_count` random nodes. After a
// further `duration`, the node briefly loses power, and the links are restored.
void Nemesis::mute_then_crash(NodeId id, uint64_t reachable_count, Duration delay,
                              Duration duration) {
  std::vector<NodeId> others = cluster_.ids();
  std::erase(others, id);
  for (uint64_t i = 0; i < reachable_count; ++i) {
    others.erase(others.begin() + static_cast<std::ptrdiff_t>(prng_.below(others.size())));
  }
  world_.schedule_after(delay, [this, id, others] {
    for (const NodeId other : others) {
      if (!stopped_) {
        cluster_.network().cut(id, other);
      }
    }
  });
  world_.schedule_after(delay + duration, [this, id, others] {
    if (!stopped_ && cluster_.is_running(id)) {
      cluster_.restart_after(id, Cluster::CrashKind::kPowerCut,
                             Duration::millis(prng_.between(20, 400)));
    }
    for (const NodeId other : others) {
      cluster_.network().heal(id, other);
    }
  });
}

// All links of one node break and recover, each direction independently, faster than any timeout.
void Nemesis::flicker_links(const FaultRule& rule) {
  const NodeId victim = random_node();
  trace(str_format("the links of n{} flicker", victim));
  world_.count("links_flickered");
  continue_flicker(victim, world_.now() + jittered(rule.mean_duration));
}

void Nemesis::continue_flicker(NodeId victim, Instant until) {
  Network& network = cluster_.network();
  const bool is_done = stopped_ || world_.now() >= until;
  const uint64_t cut_percent = prng_.below(100);
  for (const NodeId other : cluster_.ids()) {
    for (const auto& [from, to] : {std::pair(victim, other), std::pair(other, victim)}) {
      if (!is_done && prng_.bernoulli(cut_percent, 100)) {
        network.cut(from, to);
      } else {
        network.heal(from, to);
      }
    }
  }
  if (!is_done) {
    world_.schedule_after(Duration::millis(prng_.between(5, 250)),
                          [this, victim, until] { continue_flicker(victim, until); });
  }
}

// For a while, the network loses, duplicates, reorders and delays many frames, all at once.
void Nemesis::network_storm(const FaultRule& rule) {
  LinkParameters parameters = cluster_.plan().link;
  parameters.loss_ppm = static_cast<uint32_t>(prng_.below(200'000));
  parameters.duplicate_ppm = static_cast<uint32_t>(prng_.below(200'000));
  parameters.reorder_ppm = static_cast<uint32_t>(prng_.below(300'000));
  parameters.delay_max = Duration::millis(prng_.between(1, 60));
  parameters.delay_spike_ppm = 20'000;
  parameters.delay_spike_max = Duration::millis(prng_.between(50, 800));
  cluster_.network().set_parameters(parameters);
  trace("storm");
  world_.count("stormed");
  repair_after(rule, [this] {
    trace("storm ends");
    cluster_.network().set_parameters(cluster_.plan().link);
  });
}

// ---- disks --------------------------------------------------------------------------------------

void Nemesis::slow_disk(const FaultRule& rule) {
  const NodeId id = random_node();
  DiskParameters parameters = cluster_.plan().disk;
  const int64_t factor = prng_.between(10, 400);
  parameters.write_max = parameters.write_max * factor;
  parameters.sync_max = parameters.sync_max * factor;
  parameters.bytes_per_second /= static_cast<uint64_t>(factor);
  cluster_.disk(id).set_parameters(parameters);
  trace(str_format("n{} disk {} times slower", id, factor));
  world_.count("disk_slowed");
  repair_after(rule, [this, id] { cluster_.disk(id).set_parameters(cluster_.plan().disk); });
}

// The syncs that begin during the fault each take `rule.mean_duration`. Only one disk stalls at a
// time.
void Nemesis::stall_leader_disk(const FaultRule& rule) {
  const NodeId id = random_leader();
  if (id.none() || world_.now() < disk_stall_ends_at_) {
    return;
  }
  disk_stall_ends_at_ = world_.now() + rule.mean_duration * 3;
  DiskParameters parameters = cluster_.plan().disk;
  parameters.sync_min = parameters.sync_max = rule.mean_duration;
  cluster_.disk(id).set_parameters(parameters);
  trace(str_format("n{} disk stalls", id));
  world_.count("disk_stalled");
  world_.schedule_after(rule.mean_duration,
                        [this, id] { cluster_.disk(id).set_parameters(cluster_.plan().disk); });
}

void Nemesis::full_disk(const FaultRule& rule) {
  const NodeId id = random_node();
  DiskParameters parameters = cluster_.plan().disk;
  parameters.capacity_bytes = cluster_.disk(id).bytes() + prng_.below(64 * 1024);
  cluster_.disk(id).set_parameters(parameters);
  trace(str_format("n{} disk is nearly full", id));
  repair_after(rule, [this, id] {
    trace(str_format("n{} disk has room again", id));
    cluster_.disk(id).set_parameters(cluster_.plan().disk);
  });
}

// Either every open fails, or only some do, as when clients compete for the last descriptors.
void Nemesis::exhaust_descriptors(const FaultRule& rule) {
  const NodeId id = random_node();
  DiskParameters parameters = cluster_.plan().disk;
  parameters.out_of_descriptors_ppm = prng_.bernoulli(1, 2) ? 1'000'000 : 300'000;
  cluster_.disk(id).set_parameters(parameters);
  trace(str_format("n{} runs out of file descriptors", id));
  repair_after(rule, [this, id] { cluster_.disk(id).set_parameters(cluster_.plan().disk); });
}

void Nemesis::failing_disk(const FaultRule& rule) {
  const NodeId id = random_node();
  DiskParameters parameters = cluster_.plan().disk;
  parameters.write_fails_ppm = static_cast<uint32_t>(prng_.below(20'000));
  parameters.sync_fails_ppm = static_cast<uint32_t>(prng_.below(20'000));
  parameters.read_fails_ppm = static_cast<uint32_t>(prng_.below(20'000));
  cluster_.disk(id).set_parameters(parameters);
  trace(str_format("n{} disk fails now and then", id));
  repair_after(rule, [this, id] { cluster_.disk(id).set_parameters(cluster_.plan().disk); });
}

void Nemesis::bit_rot(const FaultRule& rule) {
  if (bit_rot_nodes_.empty()) {
    return;
  }
  const NodeId id = bit_rot_nodes_[prng_.below(bit_rot_nodes_.size())];
  cluster_.expect_damage(id);
  const uint64_t bits = 1 + prng_.below(4);
  for (uint64_t i = 0; i < bits; ++i) {
    DiskImage& disk = cluster_.disk(id);
    const bool garbles = prng_.bernoulli(1, 3);
    const std::string location = garbles ? disk.overwrite_with_garbage("wal")
                                         : disk.flip_bit(prng_.bernoulli(2, 3) ? "wal" : "");
    if (!location.empty()) {
      trace("n" + std::to_string(id.value()) + (garbles ? " garbled " : " bit rot in ") + location);
    }
  }
  // Usually restart the node, so that recovery reads the corrupted data and notices the damage.
  if (cluster_.is_running(id) && prng_.bernoulli(2, 3)) {
    cluster_.restart_after(id, Cluster::CrashKind::kPowerCut, jittered(rule.mean_duration));
  }
}

// Tests an election with a damaged log. Node A is down and misses some writes. Then all other nodes
// lose power, and node B's log is corrupted. A and B restart first. In a cluster of three they form
// a majority, but they must not elect a leader that lacks a committed entry.
void Nemesis::damaged_election(const FaultRule& rule) {
  const NodeId stale = random_running_node();
  if (bit_rot_nodes_.empty() || stale.none() || stale == bit_rot_nodes_.front()) {
    return;
  }
  cluster_.restart_after(stale, Cluster::CrashKind::kKill, rule.mean_duration);
  world_.schedule_after(rule.mean_duration, [this, stale, damaged = bit_rot_nodes_.front(), rule] {
    if (stopped_) {
      return;
    }
    cluster_.expect_damage(damaged);
    trace(str_format("n{} garbled {}", damaged,
                     cluster_.disk(damaged).overwrite_with_garbage("wal")));
    for (const NodeId id : cluster_.ids()) {
      if (id != stale && cluster_.is_running(id)) {
        cluster_.restart_after(id, Cluster::CrashKind::kPowerCut,
                               id == damaged ? Duration::millis(10) : rule.mean_duration * 2);
      }
    }
  });
}

// ---- clocks -------------------------------------------------------------------------------------

// Makes a clock run up to 4.5% fast or slow. Two clocks then differ by less than the 10% margin
// that leader leases allow for.
void Nemesis::clock_drift(const FaultRule&) {
  constexpr int64_t kDriftPpmMax = 45'000;
  const NodeId id = random_node();
  // Usually choose the maximum allowed drift, because that is most likely to expose bugs in leases.
  int64_t drift = -kDriftPpmMax;
  if (prng_.bernoulli(1, 3)) {
    drift = prng_.between(-kDriftPpmMax, kDriftPpmMax);
  } else if (prng_.bernoulli(1, 2)) {
    drift = kDriftPpmMax;
  }
  cluster_.clock(id).set_drift(drift);
  trace(str_format("n{} clock drifts by {} ppm", id, drift));
  world_.count("clock_drifted");
}

void Nemesis::clock_jump(const FaultRule&) {
  const NodeId id = random_node();
  const Duration offset =
      Duration::millis(prng_.between(-3'600'000, 3'600'000) >> prng_.between(0, 16));
  cluster_.clock(id).jump(offset);
  trace(str_format("n{} wall clock jumps by {}ms", id, offset.millis()));
  world_.count("clock_jumped");
}

// Restarts one machine with a clock that is wrong by hours, as if its time service had failed. The
// clocks of the other machines are unaffected.
void Nemesis::wrong_clock(const FaultRule& rule) {
  const std::vector<NodeId>& ids = cluster_.ids();
  if (std::ranges::all_of(ids, [this](NodeId id) { return cluster_.is_running(id); })) {
    restart_with_wrong_clock(random_node(), rule);
  }
}

// Restarts all machines with clocks that are hours off, so that no node knows the right time.
void Nemesis::wrong_clocks(const FaultRule& rule) {
  for (const NodeId id : cluster_.ids()) {
    restart_with_wrong_clock(id, rule);
  }
}

void Nemesis::restart_with_wrong_clock(NodeId id, const FaultRule& rule) {
  const Duration offset = Duration::millis(prng_.between(-4 * 3'600'000, 4 * 3'600'000));
  cluster_.clock(id).jump(offset);
  trace(str_format("n{} starts with its clock off by {}ms", id, offset.millis()));
  world_.count("clock_wrong_at_start");
  const bool reboots = prng_.bernoulli(1, 2);
  cluster_.restart_after(id, reboots ? Cluster::CrashKind::kPowerCut : Cluster::CrashKind::kKill,
                         jittered(rule.mean_duration));
}

// ---- administration with bad timing: leaders, members and machines ------------------------------

void Nemesis::random_leader_transfer(const FaultRule&) {
  const GroupId group(static_cast<uint32_t>(prng_.below(cluster_.plan().groups + 1)));
  const NodeId leader = cluster_.leader_of(group);
  if (!leader.none()) {
    transfer_leadership(group, leader);
  }
}

void Nemesis::transfer_leadership(GroupId group, NodeId leader) {
  const std::vector<NodeId> voters = cluster_.node(leader)->group(group)->raft().config().voters;
  transfer_leadership(group, leader, voters[prng_.below(voters.size())]);
}

void Nemesis::transfer_leadership(GroupId group, NodeId leader, NodeId target) {
  world_.schedule_after(cluster_.incarnation(leader), Duration(), [this, group, leader, target] {
    node::Group* const replica = cluster_.node(leader)->group(group);
    if (replica != nullptr && replica->transfer_leadership(target).ok()) {
      trace(str_format("group {} transfers its leadership from n{} to n{}", group, leader, target));
      world_.count("transfer_asked");
    }
  });
}

// Transfers leadership and cuts off the old leader at once, so that two nodes may both act as
// leader.
void Nemesis::transfer_and_cut(const FaultRule& rule) {
  const GroupId group(static_cast<uint32_t>(prng_.below(cluster_.plan().groups + 1)));
  const NodeId leader = cluster_.leader_of(group);
  if (leader.none()) {
    return;
  }
  transfer_leadership(group, leader);
  world_.schedule_after(Duration::micros(prng_.between(100, 4'000)), [this, leader, rule] {
    if (!stopped_) {
      set_isolated(leader, true);
      repair_after(rule, [this, leader] { set_isolated(leader, false); });
    }
  });
}

// Cuts a group's leader off from the group's other voters, which then elect a new leader. Nodes
// that are not voters can still reach the old leader, and it serves them until it steps down.
void Nemesis::cut_leader_from_voters(const FaultRule& rule) {
  const GroupId group(1 + static_cast<uint32_t>(prng_.below(cluster_.plan().groups)));
  const NodeId leader = cluster_.leader_of(group);
  if (leader.none()) {
    return;
  }
  std::vector<NodeId> voters = cluster_.node(leader)->group(group)->raft().config().voters;
  std::erase(voters, leader);
  trace(str_format("n{} is cut off from group {}", leader, group));
  world_.count("leader_exiled");
  set_links_cut(leader, voters, true);
  repair_after(rule, [this, leader, voters] { set_links_cut(leader, voters, false); });
}

// Transfers leadership from node A to node B, waits just long enough for B to accept writes, and
// transfers it back. Meanwhile node C is cut off from A, and so misses both changes. C must not
// treat its cached values as valid just because A is the leader again.
void Nemesis::transfer_and_return(const FaultRule&) {
  const GroupId group(1 + static_cast<uint32_t>(prng_.below(cluster_.plan().groups)));
  const NodeId leader = cluster_.leader_of(group);
  if (leader.none()) {
    return;
  }
  std::vector<NodeId> targets = cluster_.node(leader)->group(group)->raft().config().voters;
  std::erase(targets, leader);
  const NodeId target = targets[prng_.below(targets.size())];
  std::vector<NodeId> others = cluster_.ids();
  std::erase(others, leader);
  std::erase(others, target);
  const std::vector<NodeId> unreachable = {others[prng_.below(others.size())]};
  world_.count("leader_came_back");
  set_links_cut(leader, unreachable, true);
  transfer_leadership(group, leader, target);
  const Duration cut_duration = Duration::millis(prng_.between(150, 190));
  world_.schedule_after(cut_duration, [this, group, leader, target] {
    if (!stopped_ && cluster_.leader_of(group) == target) {
      transfer_leadership(group, target, leader);
    }
  });
  world_.schedule_after(cut_duration + Duration::millis(prng_.between(5, 40)),
                        [this, leader, unreachable] {
                          if (!stopped_) {
                            set_links_cut(leader, unreachable, false);
                          }
                        });
}

void Nemesis::set_links_cut(NodeId id, const std::vector<NodeId>& others, bool cut) {
  for (const NodeId other : others) {
    for (const auto& [from, to] : {std::pair(id, other), std::pair(other, id)}) {
      if (cut) {
        cluster_.network().cut(from, to);
      } else {
        cluster_.network().heal(from, to);
      }
    }
  }
}

// Randomly adds, removes or replaces a member of a group. Sometimes two members are replaced at
// once, so that the old and the new majority share only one voter. New members start as learners,
// as in production. If they became voters before they had any data, the group might be unable to
// replace a dead leader.
void Nemesis::random_membership_change(const FaultRule&) {
  const GroupId group(static_cast<uint32_t>(prng_.below(cluster_.plan().groups + 1)));
  change_members(group);
  if (prng_.bernoulli(1, 2)) {
    // Request a second change before the first is committed. Raft must reject it.
    world_.schedule_after(Duration::micros(prng_.between(0, 3'000)), [this, group] {
      if (!stopped_) {
        change_members(group);
      }
    });
  }
}

void Nemesis::change_members(GroupId group) {
  const NodeId leader = cluster_.leader_of(group);
  if (leader.none() || cluster_.is_paused(leader)) {
    return;
  }
  std::string text = str_format("group {} membership:", group);
  const raft::ConfigChange change =
      random_change(cluster_.node(leader)->group(group)->raft(), text);
  if (change.changes.empty()) {
    return;
  }
  world_.schedule_after(
      cluster_.incarnation(leader), Duration(), [this, group, leader, change, text] {
        node::Group* const replica = cluster_.node(leader)->group(group);
        if (replica != nullptr && replica->propose_config(change).ok()) {
          trace(text);
          world_.count(change.changes.size() > 1 ? "membership_replaced" : "membership_changed");
        }
      });
}

raft::ConfigChange Nemesis::random_change(const raft::Node& leader, std::string& text) {
  std::vector<NodeId> members = leader.config().voters;
  const std::vector<raft::PeerView> peers = leader.peers();
  const auto caught_up = [&](NodeId id) {
    return std::ranges::any_of(peers, [&](const raft::PeerView& peer) {
      return peer.node == id && peer.match >= leader.commit() && !peer.vote_unreliable;
    });
  };
  std::vector<NodeId> non_members;
  for (const NodeId id : cluster_.ids()) {
    if (cluster_.is_running(id) && std::count(members.begin(), members.end(), id) == 0) {
      non_members.push_back(id);
    }
  }
  const auto pop_random = [this](std::vector<NodeId>& from) {
    const auto at = from.begin() + static_cast<std::ptrdiff_t>(prng_.below(from.size()));
    const NodeId id = *at;
    from.erase(at);
    return id;
  };
  raft::ConfigChange change;
  const bool is_fully_replicated = members.size() >= cluster_.plan().replication;
  for (uint64_t i = prng_.bernoulli(1, 3) ? 2 : 1; i > 0; --i) {
    if (!non_members.empty() && (!is_fully_replicated || prng_.bernoulli(1, 2))) {
      const NodeId added = pop_random(non_members);
      const bool is_voter = caught_up(added);
      change.changes.push_back(
          {is_voter ? raft::ChangeKind::kAddVoter : raft::ChangeKind::kAddLearner, added});
      text += (is_voter ? " +n" : " learner n") + std::to_string(added.value());
    }
    if (is_fully_replicated && members.size() > 2) {
      const NodeId removed = pop_random(members);
      change.changes.push_back({raft::ChangeKind::kRemove, removed});
      text += " -n" + std::to_string(removed.value());
    }
  }
  change.joint = prng_.bernoulli(1, 3);
  for (const raft::MemberChange& member_change : change.changes) {
    if (member_change.kind == raft::ChangeKind::kAddVoter) {
      members.push_back(member_change.node);
    }
  }
  return survives_bit_rot(members) ? change : raft::ConfigChange();
}

// The machines chosen for bit rot may lose all their data. If they made up half of a group's
// voters, the group might never elect a leader again, so such memberships are avoided.
bool Nemesis::survives_bit_rot(const std::vector<NodeId>& voters) const {
  const bool has_bit_rot =
      std::ranges::any_of(rules_, [](const FaultRule& rule) { return rule.kind == "bit_rot"; });
  const auto lost = std::ranges::count_if(voters, [this](NodeId id) {
    return std::count(bit_rot_nodes_.begin(), bit_rot_nodes_.end(), id) != 0;
  });
  return !has_bit_rot || static_cast<size_t>(lost) * 2 < voters.size();
}

// ---- machines -----------------------------------------------------------------------------------

void Nemesis::join(const FaultRule&) { operator_.join(); }
void Nemesis::leave(const FaultRule&) { operator_.leave(); }
void Nemesis::drain_temporarily(const FaultRule& rule) {
  operator_.drain_temporarily(jittered(rule.mean_duration));
}
void Nemesis::replace(const FaultRule&) { operator_.replace(); }
void Nemesis::lose_node(const FaultRule&) { operator_.lose_node(); }

// All machines of a zone lose power or are cut off. If the cluster was healthy before and no other
// fault occurs meanwhile, each group must have a leader in another zone by the time the outage
// ends.
void Nemesis::lose_zone(const FaultRule& rule) {
  const SimulationPlan& plan = cluster_.plan();
  const uint64_t zone = plan.zone_of(random_node());
  std::vector<NodeId> members;
  std::vector<NodeId> non_members;
  for (const NodeId id : cluster_.ids()) {
    (plan.zone_of(id) == zone ? members : non_members).push_back(id);
  }
  const bool was_converged =
      plan.automatic_placement != 0 && cluster_.find_placement_problem().empty();
  const bool loses_power = prng_.bernoulli(1, 2);
  trace(str_format("zone {}{}", zone, loses_power ? " loses its power" : " is cut off"));
  world_.count("zone_lost");
  zone_outage_ends_at_ = world_.now() + rule.mean_duration;
  impose_zone_outage_ = [=, this] {
    for (const NodeId id : members) {
      if (loses_power) {
        cluster_.kill_process(id, Cluster::CrashKind::kPowerCut);
      } else {
        set_links_cut(id, non_members, true);
      }
    }
  };
  impose_zone_outage_();
  world_.schedule_after(rule.mean_duration, [=, this, faults = injected_faults_, &plan] {
    for (uint32_t g = 0;
         was_converged && !stopped_ && injected_faults_ == faults && g <= plan.groups; ++g) {
      const NodeId leader = cluster_.leader_of(GroupId(g));
      if (leader.none() || plan.zone_of(leader) == zone) {
        cluster_.report_violation(str_format("group {} did not survive the loss of one zone", g));
      }
      world_.count("zone_survived");
    }
    for (const NodeId id : members) {
      if (loses_power) {
        cluster_.start(id);
      } else {
        set_links_cut(id, non_members, false);
      }
    }
    // This repair must not end a later outage that has the same machines or links.
    if (!stopped_ && world_.now() < zone_outage_ends_at_) {
      impose_zone_outage_();
    }
  });
}

void Nemesis::lose_data_directory(const FaultRule& rule) {
  const NodeId victim = operator_.choose_disk_loss_victim();
  if (victim.none()) {
    return;
  }
  if (prng_.bernoulli(1, 3) || cluster_.ids().size() != 3) {
    operator_.lose_data_directory(victim, jittered(rule.mean_duration));
    return;
  }
  // Set up the worst case. Recent writes reach only `victim` and `up_to_date_node`. Then `victim`
  // loses its disk, and `up_to_date_node` loses power. The third node, `lagging_node`, lacks those
  // writes, so `victim` must not help to elect it.
  std::vector<NodeId> others = cluster_.ids();
  std::erase(others, victim);
  const NodeId lagging_node = others[prng_.below(2)];
  const NodeId up_to_date_node = others[0] == lagging_node ? others[1] : others[0];
  set_isolated(lagging_node, true);
  world_.schedule_after(Duration::millis(prng_.between(300, 900)), [this, victim, lagging_node,
                                                                    up_to_date_node, rule] {
    if (stopped_) {
      return;
    }
    operator_.lose_data_directory(victim, jittered(rule.mean_duration));
    cluster_.restart_after(up_to_date_node, Cluster::CrashKind::kPowerCut, Duration::millis(1500));
    set_isolated(lagging_node, false);
  });
}

}  // namespace quorate::sim
