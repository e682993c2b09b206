// SPDX-License-Identifier: Apache-2.0
// Nemesis: injects faults into a simulated cluster, according to the fault rules of the run's plan.
//
// A fault rule such as "crash every 4s for 1s" fires repeatedly, each time on a random victim. The
// interval (4s) and the optional time until the fault is repaired (1s) are the means of random
// durations. Only faults that a cluster must survive are injected:
//
//   - Raft must be safe under any loss of unsynced writes, messages or processes, and under any
//     clock drift within the lease margin.
//   - Bit rot hits only a minority of the machines, chosen once per run. An acknowledged
//     write might be stored on just a majority, and at least one of those copies must stay intact.
//
// stop() repairs all faults: afterwards the cluster must recover by itself.
#pragma once

#include <set>
#include <string>
#include <string_view>
#include <vector>

#include "programs/sim/world/cluster.h"
#include "programs/sim/world/operator.h"

namespace quorate::sim {

[[nodiscard]] bool is_fault(std::string_view kind);

class Nemesis {
 public:
  explicit Nemesis(Cluster& cluster);

  void start();
  void stop();
  [[nodiscard]] uint64_t injected_faults() const { return injected_faults_; }
  [[nodiscard]] static std::vector<std::string_view> kinds();

 private:
  friend struct FaultTable;

  void schedule(size_t rule);
  void inject_fault(size_t rule);
  void trace(const std::string& message);
  // Calls `repair` to repair the fault after roughly the duration given in the rule, unless stop()
  // has already repaired all faults.
  void repair_after(const FaultRule& rule, UniqueFunction<void()> repair);
  [[nodiscard]] Duration jittered(Duration mean);
  [[nodiscard]] NodeId random_node();
  [[nodiscard]] NodeId random_running_node();
  [[nodiscard]] NodeId random_leader();

  void crash(const FaultRule& rule);
  void crash_leader(const FaultRule& rule);
  void crash_mid_event(const FaultRule& rule);
  void crash_all(const FaultRule& rule);
  void pause(const FaultRule& rule);
  void partition(const FaultRule& rule);
  void isolate_leader(const FaultRule& rule);
  void one_way_partition(const FaultRule& rule);
  void flap(const FaultRule& rule);
  void network_storm(const FaultRule& rule);
  void slow_disk(const FaultRule& rule);
  void stall_leader_disk(const FaultRule& rule);
  void full_disk(const FaultRule& rule);
  void failing_disk(const FaultRule& rule);
  void exhaust_descriptors(const FaultRule& rule);
  void bit_rot(const FaultRule& rule);
  void damaged_election(const FaultRule& rule);
  void clock_drift(const FaultRule& rule);
  void clock_jump(const FaultRule& rule);
  void wrong_clock(const FaultRule& rule);
  void wrong_clocks(const FaultRule& rule);
  void restart_with_wrong_clock(NodeId id, const FaultRule& rule);
  void replicate_to_minority(const FaultRule& rule);
  void crash_successive_leaders(const FaultRule& rule);
  void crash_next_leader(GroupId group, Term seen_term, Instant until);
  void mute_then_crash(NodeId id, uint64_t reachable_count, Duration delay, Duration duration);
  void flicker_links(const FaultRule& rule);
  void continue_flicker(NodeId victim, Instant until);
  void random_leader_transfer(const FaultRule& rule);
  void transfer_and_cut(const FaultRule& rule);
  void cut_leader_from_voters(const FaultRule& rule);
  void transfer_and_return(const FaultRule& rule);
  void random_membership_change(const FaultRule& rule);
  void change_members(GroupId group);
  [[nodiscard]] raft::ConfigChange random_change(const raft::Node& leader, std::string& text);
  // Returns true if a group with these voters keeps a majority even if all the machines that are
  // subject to bit rot lose their data.
  [[nodiscard]] bool survives_bit_rot(const std::vector<NodeId>& voters) const;
  void join(const FaultRule& rule);
  void leave(const FaultRule& rule);
  void drain_temporarily(const FaultRule& rule);
  void replace(const FaultRule& rule);
  void lose_data_directory(const FaultRule& rule);
  void lose_node(const FaultRule& rule);
  void lose_zone(const FaultRule& rule);
  void upgrade(const FaultRule& rule);
  void rolling_upgrade(bool to_newer);
  void set_isolated(NodeId id, bool cut);
  void set_links_cut(NodeId id, const std::vector<NodeId>& others, bool cut);
  void transfer_leadership(GroupId group, NodeId leader);
  void transfer_leadership(GroupId group, NodeId leader, NodeId target);

  Cluster& cluster_;
  World& world_;
  Prng prng_;
  ClusterOperator operator_;
  std::vector<FaultRule> rules_;
  std::vector<NodeId> bit_rot_nodes_;
  Instant disk_stall_ends_at_;
  // These two describe the latest outage of a zone.
  Instant zone_outage_ends_at_;
  UniqueFunction<void()> impose_zone_outage_;
  bool stopped_ = false;
  uint64_t injected_faults_ = 0;
};

}  // namespace quorate::sim
