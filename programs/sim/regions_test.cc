// SPDX-License-Identifier: Apache-2.0
// Tests that distant nodes make progress with settings meant for a local network.
#include <gtest/gtest.h>

#include "programs/sim/workloads/register_workload.h"
#include "programs/sim/world/cluster.h"

namespace quorate::sim {
namespace {

struct FarApart {
  explicit FarApart(const std::string& settings)
      : plan(parse_plan("test", "nodes 3\nzones 3\ngroups 1\nattempt 5s\n" + settings).value()) {
    for (const NodeId id : all.ids()) {
      all.start(id);
    }
    registers.start();
    run(5);
  }
  ~FarApart() { all.kill_all(); }
  void run(int64_t seconds) { world.run_until(world.now() + Duration::seconds(seconds)); }
  const node::Group& leader() { return *all.node(all.leader_of(GroupId(1)))->group(GroupId(1)); }

  SimulationPlan plan;
  World world{7};
  Cluster all{world, plan};
  RegisterWorkload registers{all};
};

TEST(regions, delayed_packets_cause_no_election_and_do_not_block_reads) {
  FarApart far(
      "distances 300ms 300ms 300ms\nrare_ppm 5000\ndelay_rare_max 600ms\n"
      "reads_percent 100\n");
  const Term term = far.leader().raft().term();
  far.run(60);
  EXPECT_EQ(far.leader().raft().term(), term);
  EXPECT_GT(far.registers.completed_operations(), 500u);
  EXPECT_LE(far.registers.operations() - far.registers.completed_operations(),
            2 * far.plan.clients);
}

// The link is fast enough for the writes, but sending a snapshot takes longer than the writers need
// to trigger the next one.
TEST(regions, a_snapshot_arrives_while_the_log_grows) {
  FarApart far(
      "distances 2ms 150ms 150ms\nkeys 400\nvalue_bytes 1000\nthink 100ms\n"
      "reads_percent 0\nsnapshot_log_bytes 16384\nchunk_bytes 1024\ncached_bytes 4096\n");
  far.all.kill_process(NodeId(3), Cluster::CrashKind::kKill);
  far.run(20);
  ASSERT_TRUE(far.all.start(NodeId(3)));
  far.run(8);
  const Index goal = far.leader().applied();
  far.run(1);
  EXPECT_GE(far.all.node(NodeId(3))->group(GroupId(1))->applied(), goal);
  EXPECT_EQ(far.all.node(NodeId(3))->counters().snapshots_installed, 1u);
}

}  // namespace
}  // namespace quorate::sim
