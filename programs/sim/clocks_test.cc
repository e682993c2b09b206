// SPDX-License-Identifier: Apache-2.0
// Tests of clocks that are wrong when a node starts, and of disks restored from an older copy.
#include <gtest/gtest.h>

#include <string>

#include "kv/client/api.h"
#include "programs/sim/workloads/register_workload.h"
#include "programs/sim/workloads/services.h"
#include "programs/sim/world/cluster.h"

namespace quorate::sim {
namespace {

constexpr GroupId kOnly{1};
constexpr Duration kHour = Duration::seconds(3'600);

class clocks : public ::testing::Test {
 protected:
  void run(Duration span) { world.run_until(world.now() + span); }
  void start(NodeId id) { ASSERT_TRUE(all.start(id)) << id.value(); }
  void start_all() {
    for (const NodeId id : all.ids()) {
      start(id);
    }
    run(Duration::seconds(2));
  }
  void end(NodeId id) { all.kill_process(id, Cluster::CrashKind::kKill); }
  void put(NodeId at, const std::string& key, Duration ttl) {
    bool done = false;
    all.frontend<KvFrontend>(at)->api().write(
        kv::Put{.key = key, .value = "v", .expiration = kv::Expiration::with_ttl(ttl)}, {},
        [&done](const Result<kv::PutResult>& written, const state::AnswerOrigin&) {
          EXPECT_TRUE(written.ok()) << written.status().to_string();
          done = true;
        });
    run(Duration::millis(500));
    EXPECT_TRUE(done);
  }
  bool is_there(NodeId at, const std::string& key) {
    Status response(Code::kTimeout, "nothing was said");
    all.frontend<KvFrontend>(at)->api().get(
        {{}, key}, {}, [&response](const Result<kv::GetResult>& found, const state::AnswerOrigin&) {
          response = found.status();
        });
    run(Duration::millis(500));
    EXPECT_TRUE(response.ok() || response.code() == Code::kNotFound) << response.to_string();
    return response.ok();
  }
  void let_lead(NodeId id) {
    while (all.leader_of(kOnly) != id) {
      const NodeId leader = all.leader_of(kOnly);
      if (!leader.none()) {
        (void)all.node(leader)->group(kOnly)->transfer_leadership(id);
      }
      run(Duration::millis(500));
    }
  }

  const SimulationPlan plan = parse_plan("test", "nodes 3\ngroups 1\nstore_clients 1\n").value();
  World world{11};
  Cluster all{world, plan, simulated_services()};
};

TEST_F(clocks, a_key_expires_on_time_after_a_leader_with_a_fast_clock_has_died) {
  all.clock(NodeId(1)).jump(kHour);
  start_all();
  let_lead(NodeId(1));
  put(NodeId(1), "a", Duration::seconds(4));
  EXPECT_TRUE(is_there(NodeId(1), "a"));
  end(NodeId(1));
  run(Duration::seconds(5));
  EXPECT_FALSE(is_there(NodeId(2), "a"));
}

TEST_F(clocks, a_node_that_starts_with_its_clock_ahead_expires_no_key_early) {
  start_all();
  let_lead(NodeId(1));
  put(NodeId(1), "a", Duration::seconds(60));
  end(NodeId(2));
  all.clock(NodeId(2)).jump(kHour);
  start(NodeId(2));
  run(Duration::seconds(2));
  let_lead(NodeId(2));
  put(NodeId(2), "b", Duration::seconds(60));
  EXPECT_TRUE(is_there(NodeId(2), "a"));
  EXPECT_TRUE(is_there(NodeId(2), "b"));
  run(Duration::seconds(70));
  EXPECT_FALSE(is_there(NodeId(2), "a"));
  EXPECT_FALSE(is_there(NodeId(2), "b"));
}

class StaleDiskCopyTest : public ::testing::Test {
 protected:
  explicit StaleDiskCopyTest(const std::string& settings = "snapshot_log_bytes 8192\n")
      : plan(parse_plan("test", kPlan + settings).value()) {
    for (const NodeId id : all.ids()) {
      all.start(id);
    }
    registers.start();
  }
  void run(Duration span) { world.run_until(world.now() + span); }
  void end(uint32_t id) { all.kill_process(NodeId(id), Cluster::CrashKind::kKill); }
  void start(uint32_t id) { ASSERT_TRUE(all.start(NodeId(id))); }
  DiskImage::Copy copy_of(uint32_t id) {
    end(id);
    DiskImage::Copy copy = all.disk(NodeId(id)).copy();
    start(id);
    return copy;
  }
  void let_lead(NodeId id) {
    while (all.leader_of(kOnly) != id) {
      if (const NodeId leader = all.leader_of(kOnly); !leader.none()) {
        (void)all.node(leader)->group(kOnly)->transfer_leadership(id);
      }
      run(Duration::millis(300));
    }
  }
  uint64_t diverged(uint32_t id) { return all.node(NodeId(id))->counters().replicas_diverged; }
  void expect_equal_states() {
    registers.stop();
    run(Duration::seconds(12));
    for (const NodeId id : all.ids()) {
      EXPECT_EQ(all.node(id)->group(kOnly)->machine().digest(),
                all.node(NodeId(1))->group(kOnly)->machine().digest())
          << id.value();
      EXPECT_TRUE(all.node(id)->replicas().recently_replaced().empty());
    }
  }

  static constexpr const char* kPlan =
      "nodes 3\ngroups 1\nthink 5ms\nsegment_bytes 65536\ncached_bytes 4096\nchunk_bytes 1024\n"
      "keys 64\nvalue_bytes 300\nreads_percent 10\n";
  const SimulationPlan plan;
  World world{7};
  Cluster all{world, plan};
  RegisterWorkload registers{all};
};

// Two nodes acknowledge entries after a disk copy is taken. One is then restored from the copy
// while the other is down. The parameter is the last leader, which determines whether the new
// entries get a new term.
class StaleCopyLossTest : public StaleDiskCopyTest,
                          public ::testing::WithParamInterface<uint32_t> {};

TEST_P(StaleCopyLossTest, a_node_with_writes_that_the_majority_lost_detects_it_and_is_rebuilt) {
  run(Duration::seconds(1));
  const DiskImage::Copy copy = copy_of(1);
  run(Duration::seconds(1));
  let_lead(NodeId(GetParam()));
  end(3);
  run(Duration::seconds(2));
  end(1);
  end(2);
  all.disk(NodeId(1)).restore(copy);
  start(1);
  start(3);
  run(Duration::millis(700));
  start(2);
  run(Duration::seconds(4));
  EXPECT_GT(diverged(2), 0u);
  EXPECT_FALSE(all.node(NodeId(2))->replicas().recently_replaced().empty());
  expect_equal_states();
  EXPECT_EQ(diverged(1) + diverged(3), 0u);
}

INSTANTIATE_TEST_SUITE_P(last_leader, StaleCopyLossTest, ::testing::Values(1u, 2u, 3u));

class QuietStaleCopyTest : public StaleDiskCopyTest, public ::testing::WithParamInterface<int> {
 protected:
  QuietStaleCopyTest() : StaleDiskCopyTest("quiet_after 100ms\nsnapshot_log_bytes 100000000\n") {}
};

// The new entries have the same indexes and terms as the lost ones, so the leader considers the
// logs equal and goes quiet. The diverged replica is then replaced by an empty one, which knows no
// peers to contact.
TEST_P(QuietStaleCopyTest, a_diverged_replica_wakes_its_idle_leader_and_is_replaced) {
  run(Duration::seconds(1));
  const DiskImage::Copy copy = copy_of(1);
  run(Duration::seconds(1));
  let_lead(NodeId(3));
  end(3);
  run(Duration::seconds(1));
  end(1);
  end(2);
  all.disk(NodeId(1)).restore(copy);
  start(1);
  start(3);
  run(Duration::seconds(3));
  registers.stop();
  run(Duration::millis(150 * GetParam()));  // leaders compare states once a second
  start(2);
  run(Duration::seconds(4));
  EXPECT_GT(diverged(2), 0u);
  expect_equal_states();
}

INSTANTIATE_TEST_SUITE_P(later, QuietStaleCopyTest, ::testing::Range(0, 7));

TEST_F(StaleDiskCopyTest, restoring_an_old_disk_copy_on_one_of_three_nodes_loses_no_write) {
  run(Duration::seconds(1));
  const DiskImage::Copy copy = copy_of(1);
  run(Duration::seconds(2));
  end(1);
  all.disk(NodeId(1)).restore(copy);
  start(1);
  run(Duration::seconds(2));
  expect_equal_states();
  EXPECT_EQ(registers.check(), "");
  EXPECT_EQ(diverged(1) + diverged(2) + diverged(3), 0u);
}

}  // namespace
}  // namespace quorate::sim
