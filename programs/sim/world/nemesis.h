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
  [[nodiscard]] uint64_t injected() const { return injected_; }
  [[nodiscard]] static std::vector<std::string_view> kinds();

 private:
  friend struct FaultTable;

  void schedule(size_t rule);
  void inject_fault(size_t rule);
  void note(const std::string& what);
  // Calls `repair` to repair the fault after roughly the duration given in the rule, unless stop()
  // has already repaired all faults.
  void repair_after(const FaultRule& rule, UniqueFunction<void()> repair);
  [[nodiscard]] Duration around(Duration mean);
  [[nodiscard]] NodeId any_node();
  [[nodiscard]] NodeId any_running();
  [[nodiscard]] NodeId any_leader();

  void crash(const FaultRule& rule);
  void crash_leader(const FaultRule& rule);
  void crash_inside(const FaultRule& rule);
  void crash_all(const FaultRule& rule);
  void pause(const FaultRule& rule);
  void partition(const FaultRule& rule);
  void isolate_leader(const FaultRule& rule);
  void one_way(const FaultRule& rule);
  void flap(const FaultRule& rule);
  void storm(const FaultRule& rule);
  void slow_disk(const FaultRule& rule);
  void full_disk(const FaultRule& rule);
  void failing_disk(const FaultRule& rule);
  void no_descriptors(const FaultRule& rule);
  void bit_rot(const FaultRule& rule);
  void damaged_election(const FaultRule& rule);
  void drift(const FaultRule& rule);
  void jump(const FaultRule& rule);
  void wrong_clock(const FaultRule& rule);
  void wrong_clocks(const FaultRule& rule);
  void start_late(NodeId id, const FaultRule& rule);
  void half_told(const FaultRule& rule);
  void hunt(const FaultRule& rule);
  void hunt_again(GroupId group, Term seen, Instant until);
  void silence(NodeId id, uint64_t notified_count, Duration delay, Duration length);
  void flicker(const FaultRule& rule);
  void flicker_again(NodeId victim, Instant until);
  void transfer(const FaultRule& rule);
  void transfer_and_cut(const FaultRule& rule);
  void exile_leader(const FaultRule& rule);
  void there_and_back(const FaultRule& rule);
  void membership(const FaultRule& rule);
  void change_members(GroupId group);
  [[nodiscard]] raft::ConfigChange random_change(const raft::Node& leader, std::string& text);
  // Returns true if a group with these voters keeps a majority even if all the machines that are
  // subject to bit rot lose their data.
  [[nodiscard]] bool outlives_rot(const std::vector<NodeId>& voters) const;
  void join(const FaultRule& rule);
  void leave(const FaultRule& rule);
  void rest(const FaultRule& rule);
  void replace(const FaultRule& rule);
  void lose_directory(const FaultRule& rule);
  void lose_node(const FaultRule& rule);
  void lose_zone(const FaultRule& rule);
  void upgrade(const FaultRule& rule);
  void rolling_upgrade(bool to_newer);
  void isolate(NodeId id, bool cut);
  void cut_off(NodeId id, const std::vector<NodeId>& others, bool cut);
  void hand_over(GroupId group, NodeId leader);
  void hand_over(GroupId group, NodeId leader, NodeId target);

  Cluster& cluster_;
  World& world_;
  Prng prng_;
  ClusterOperator operator_;
  std::vector<FaultRule> rules_;
  std::vector<NodeId> rot_victims_;
  bool stopped_ = false;
  uint64_t injected_ = 0;
};

}  // namespace quorate::sim
