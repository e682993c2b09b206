// SPDX-License-Identifier: Apache-2.0
// Tests of whole nodes in situations that a randomized plan would rarely reach.
#include "programs/sim/world/cluster.h"

#include <gtest/gtest.h>

#include <algorithm>
#include <map>

#include "kv/client/api.h"
#include "programs/sim/workloads/register_workload.h"
#include "programs/sim/workloads/services.h"
#include "programs/sim/world/nemesis.h"
#include "programs/sim/world/register_machine.h"
#include "service/lock/api.h"
#include "state/sessions.h"

namespace quorate::sim {
namespace {

class cluster : public ::testing::Test {
 protected:
  cluster() {
    for (const NodeId id : all.ids()) {
      all.start(id);
    }
    registers.start();
  }
  ~cluster() override { all.kill_all(); }
  void run(Duration span) { world.run_until(world.now() + span); }

  SimulationPlan plan = parse_plan("test",
                                   "nodes 3\ngroups 1\nthink 5ms\nsnapshot_log_bytes 8192\n"
                                   "segment_bytes 65536\ncached_bytes 4096\nchunk_bytes 1024\n"
                                   "keys 64\nvalue_bytes 300\nreads_percent 10\n")
                            .value();
  World world{7};
  Cluster all{world, plan};
  RegisterWorkload registers{all};
  const NodeId late{3};
};

TEST_F(cluster, a_read_error_during_snapshot_installation_stops_the_node_cleanly) {
  run(Duration::seconds(2));
  all.kill_process(late, Cluster::CrashKind::kKill);
  run(Duration::seconds(4));  // long enough for the other nodes to compact their logs
  ASSERT_TRUE(all.start(late));
  DiskParameters failing = plan.disk;
  failing.read_fails_ppm = 300'000;
  all.disk(late).set_parameters(failing);
  for (int i = 0; i < 20'000 && all.node(late)->failure().ok(); ++i) {
    run(Duration::millis(1));
  }
  const Status failure = all.node(late)->failure();
  ASSERT_FALSE(failure.ok());
  EXPECT_NE(failure.message().find("being installed"), std::string::npos) << failure.to_string();
  const state::LocalReadView read = all.node(late)->read_local(GroupId(1), kRegisterServiceId,
                                                               {state::Consistency::kEventual, {}});
  EXPECT_EQ(read.machine, nullptr) << "half a machine answers nothing";

  all.disk(late).set_parameters(plan.disk);
  all.kill_process(late, Cluster::CrashKind::kKill);
  run(Duration::seconds(4));  // the snapshot that it received is outdated by then
  ASSERT_TRUE(all.start(late));
  run(Duration::seconds(3));
  registers.stop();
  run(Duration::seconds(2));
  const node::Node* const leader = all.node(all.leader_of(GroupId(1)));
  EXPECT_EQ(all.node(late)->group(GroupId(1))->machine().digest(),
            leader->group(GroupId(1))->machine().digest());
  EXPECT_GT(all.node(late)->counters().snapshots_installed, 0u);
}

TEST_F(cluster, a_node_that_loses_power_while_it_recovers_starts_again) {
  run(Duration::seconds(2));
  for (uint64_t operations = 1; operations <= 60; ++operations) {
    all.kill_process(late, Cluster::CrashKind::kKill);
    all.disk(late).schedule_power_cut(operations);
    (void)all.start(late);
    run(Duration::millis(600));
    all.disk(late).schedule_power_cut(0);
    if (!all.is_running(late)) {
      all.kill_process(late, Cluster::CrashKind::kKill);
      ASSERT_TRUE(all.start(late)) << "after " << operations;
    }
    ASSERT_EQ(all.first_violation(), "") << "after " << operations;
  }
}

// After stopping the nemesis, a run heals the cluster and expects the replicas to converge soon.
TEST(nemesis, no_disk_loss_is_injected_after_fault_injection_has_stopped) {
  const SimulationPlan plan = parse_plan("test",
                                         "nodes 3\nplacement 1\ngroups 1\n"
                                         "fault lose_directory every 100ms for 100ms\n")
                                  .value();
  for (uint64_t seed = 1; seed <= 8; ++seed) {
    World world{seed};
    Cluster all{world, plan};
    Nemesis nemesis{all};
    for (const NodeId id : all.ids()) {
      ASSERT_TRUE(all.start(id));
    }
    world.run_until(world.now() + Duration::seconds(5));
    ASSERT_EQ(all.find_placement_problem(), "");
    nemesis.start();
    world.run_until(world.now() + Duration::millis(250));
    ASSERT_GT(nemesis.injected_faults(), 0u);
    nemesis.stop();
    const auto lost = [&] { return world.counts().contains("directory_lost"); };
    const bool lost_before = lost();
    world.run_until(world.now() + Duration::seconds(2));
    EXPECT_EQ(lost(), lost_before) << "seed " << seed;
    all.kill_all();
  }
}

// The process keeps running after the disk failure, because it may do more than host the node.
TEST(idle_groups, even_idle_groups_get_a_new_leader_when_the_disk_of_their_leader_fails) {
  const SimulationPlan quiet = parse_plan("test", "nodes 3\ngroups 2\nquiet_after 100ms\n").value();
  World still{3};
  Cluster idle{still, quiet};
  for (const NodeId id : idle.ids()) {
    ASSERT_TRUE(idle.start(id));
  }
  still.run_until(still.now() + Duration::seconds(4));
  const NodeId failed = idle.leader_of(GroupId(1));
  ASSERT_TRUE(idle.node(failed)->group(GroupId(1))->raft().is_quiet());
  DiskParameters failing = quiet.disk;
  failing.write_fails_ppm = 1'000'000;
  idle.disk(failed).set_parameters(failing);
  const std::string nothing = state::encode(state::ExpireSessions{});
  idle.node(failed)->propose(
      {.group = GroupId(2), .service = state::ServiceId::kNode, .session = {}, .body = nothing},
      [](const Status&, std::string_view, const state::AnswerOrigin&) {});
  still.run_until(still.now() + Duration::seconds(2));
  ASSERT_FALSE(idle.node(failed)->failure().ok());
  EXPECT_NE(idle.leader_of(GroupId(1)), failed);
}

// The followers see the link break, so they do not have to wait for missed node heartbeats.
TEST(idle_groups, a_killed_leader_of_a_quiet_group_is_replaced_within_one_election_timeout) {
  const SimulationPlan quiet = parse_plan("test", "nodes 3\ngroups 1\nquiet_after 100ms\n").value();
  for (uint64_t seed = 1; seed <= 8; ++seed) {
    World still{seed};
    Cluster idle{still, quiet};
    for (const NodeId id : idle.ids()) {
      ASSERT_TRUE(idle.start(id));
    }
    still.run_until(still.now() + Duration::seconds(4));
    const NodeId killed = idle.leader_of(GroupId(1));
    ASSERT_TRUE(idle.node(killed)->group(GroupId(1))->raft().is_quiet());
    idle.kill_process(killed, Cluster::CrashKind::kKill);
    still.run_until(still.now() + Duration::millis(350));
    EXPECT_FALSE(idle.leader_of(GroupId(1)).none()) << seed;
  }
}

// A process that never had a link to the dead node gets no link-down event for it.
TEST(idle_groups, groups_quiesce_despite_a_dead_node_even_after_another_node_restarts) {
  const SimulationPlan quiet = parse_plan("test", "nodes 3\ngroups 4\nquiet_after 100ms\n").value();
  World still{5};
  Cluster idle{still, quiet};
  for (const NodeId id : idle.ids()) {
    ASSERT_TRUE(idle.start(id));
  }
  still.run_until(still.now() + Duration::seconds(4));
  idle.kill_process(NodeId(3), Cluster::CrashKind::kKill);
  still.run_until(still.now() + Duration::seconds(4));
  idle.kill_process(NodeId(1), Cluster::CrashKind::kKill);
  still.run_until(still.now() + Duration::seconds(1));
  ASSERT_TRUE(idle.start(NodeId(1)));
  still.run_until(still.now() + Duration::seconds(10));
  for (uint32_t number = 0; number <= 4; ++number) {
    const NodeId leader = idle.leader_of(GroupId(number));
    ASSERT_FALSE(leader.none()) << number;
    EXPECT_TRUE(idle.node(leader)->group(GroupId(number))->raft().is_quiet()) << number;
  }
}

TEST_F(cluster, a_leader_that_keeps_its_log_for_a_slow_follower_takes_one_snapshot) {
  run(Duration::seconds(1));
  registers.stop();
  run(Duration::seconds(1));
  node::Node* const leader = all.node(all.leader_of(GroupId(1)));
  const NodeId slow = leader->id() == late ? NodeId(1) : late;
  DiskParameters stuck = plan.disk;
  stuck.sync_min = stuck.sync_max = Duration::seconds(60);
  all.disk(slow).set_parameters(stuck);
  const uint64_t before = leader->counters().snapshots_taken;
  const std::string nothing = state::encode(state::ExpireSessions{});
  for (int i = 0; i < 1'000 && leader->counters().snapshots_taken == before; ++i) {
    leader->propose(
        {.group = GroupId(1), .service = state::ServiceId::kNode, .session = {}, .body = nothing},
        [](const Status&, std::string_view, const state::AnswerOrigin&) {});
    run(Duration::millis(5));
  }
  run(Duration::seconds(1));
  EXPECT_EQ(leader->counters().snapshots_taken, before + 1);
}

TEST_F(cluster, a_former_leader_drops_the_snapshot_that_it_kept_for_a_transfer) {
  run(Duration::seconds(2));
  all.kill_process(late, Cluster::CrashKind::kKill);
  run(Duration::seconds(4));
  ASSERT_TRUE(all.start(late));
  const NodeId sender = all.leader_of(GroupId(1));
  node::Group& group = *all.node(sender)->group(GroupId(1));
  const uint64_t before = all.node(sender)->counters().snapshots_sent;
  while (all.node(sender)->counters().snapshots_sent == before) {
    run(Duration::micros(100));
  }
  ASSERT_TRUE(group.transfer_leadership(NodeId(3 - sender.value())).ok());
  run(Duration::seconds(4));
  ASSERT_FALSE(group.is_leader());
  const Result<std::vector<std::string>> names =
      Disk(all.disk(sender), all.incarnation(sender)).list("snapshots");
  const auto whole = std::count_if(names->begin(), names->end(), [](const std::string& name) {
    return name.starts_with("snapshot-1-") && !name.contains('.');
  });
  EXPECT_EQ(whole, 1);
}

// A new leader's entries overwrite those that the old leader proposed while it was partitioned.
// Clients must not notice: these commands, and those that reached the node meanwhile, are proposed
// again in order.
class DisplacedProposalTest : public ::testing::Test {
 protected:
  DisplacedProposalTest() {
    for (const NodeId id : all.ids()) {
      all.start(id);
    }
    run(Duration::seconds(2));
    old_leader = all.leader_of(kGroup);
  }
  void run(Duration span) { world.run_until(world.now() + span); }
  void cut_off() {
    for (const NodeId id : all.ids()) {
      if (id != old_leader) {
        all.network().cut(id, old_leader);
        all.network().cut(old_leader, id);
      }
    }
  }
  void put(NodeId at, const std::string& value) {
    all.frontend<KvFrontend>(at)->api().write(
        kv::Put{.keyspace = kv::KeyspaceId(1), .key = "k", .value = value},
        {.timeout = Duration::seconds(20)},
        [this, value](const Result<kv::PutResult>& written, const state::AnswerOrigin&) {
          heard[value] = written.ok() ? std::to_string(written->version)
                                      : std::string(info_of(written.status().code()).name);
        });
  }
  [[nodiscard]] uint64_t displaced() { return all.node(old_leader)->counters().commands_displaced; }

  static constexpr GroupId kGroup{1};
  SimulationPlan plan = parse_plan("test", "nodes 3\ngroups 1\nstore_clients 1\n").value();
  World world{11};
  Cluster all{world, plan, simulated_services()};
  NodeId old_leader;
  std::map<std::string, std::string> heard;
};

// A client may send its next request from a response callback, in the middle of a turn. If the
// process was suspended in between, the lease that was valid at the start of the turn may have
// expired.
TEST_F(DisplacedProposalTest, a_read_late_in_a_loop_iteration_checks_the_leader_lease_again) {
  // This node is configured to behave as if it had many groups, so a turn also handles the requests
  // that arise during that turn.
  const NodeId crowded(1);
  (void)all.node(old_leader)->group(kGroup)->transfer_leadership(crowded);
  run(Duration::millis(300));
  old_leader = all.leader_of(kGroup);
  ASSERT_EQ(old_leader, crowded);
  const auto put_at = [this](NodeId at, const std::string& value, auto done) {
    all.frontend<KvFrontend>(at)->api().write(
        kv::Put{.keyspace = kv::KeyspaceId(1), .key = "k", .value = value}, {},
        [done](const auto& result, const auto&) {
          ASSERT_TRUE(result.ok()) << result.status().to_string();
          done();
        });
  };
  std::string read;
  put_at(old_leader, "old", [&] {
    all.pause(old_leader);
    run(Duration::seconds(1));
    bool is_written = false;
    put_at(all.leader_of(kGroup), "new", [&] { is_written = true; });
    run(Duration::millis(100));
    ASSERT_TRUE(is_written);
    all.resume(old_leader);
    all.frontend<KvFrontend>(old_leader)
        ->api()
        .get({.keyspace = kv::KeyspaceId(1), .key = "k"}, {},
             [&](const Result<kv::GetResult>& found, const auto&) {
               read = found.ok() ? std::string(found->item.value) : found.status().to_string();
             });
  });
  run(Duration::seconds(3));
  EXPECT_EQ(read, "new");
}

TEST_F(DisplacedProposalTest, commands_of_overwritten_entries_are_proposed_again_in_order) {
  cut_off();
  put(old_leader, "a");
  run(Duration::millis(5));
  put(old_leader, "b");
  run(Duration::millis(450));  // the old leader has stepped down, and a new one is elected
  ASSERT_FALSE(all.node(old_leader)->group(kGroup)->is_leader());
  put(old_leader, "c");
  const NodeId leader = all.leader_of(kGroup);
  ASSERT_NE(leader, old_leader);
  put(leader, "x");
  run(Duration::millis(100));
  EXPECT_EQ(heard, (std::map<std::string, std::string>{{"x", "1"}}));
  all.network().heal_all();
  run(Duration::seconds(3));
  EXPECT_EQ(heard,
            (std::map<std::string, std::string>{{"x", "1"}, {"a", "2"}, {"b", "3"}, {"c", "4"}}));
  EXPECT_EQ(displaced(), 2u);
}

TEST_F(DisplacedProposalTest, a_write_is_not_proposed_again_once_a_later_write_was_forwarded) {
  cut_off();
  put(old_leader, "a");
  run(Duration::millis(450));
  put(old_leader, "b");
  run(Duration::seconds(3));  // b stops waiting for a and is forwarded
  all.network().heal_all();
  run(Duration::seconds(3));
  EXPECT_EQ(heard["a"], "unavailable");
  EXPECT_EQ(heard["b"] == "1" || heard["b"] == "unknown_outcome", true) << heard["b"];
  EXPECT_EQ(displaced(), 0u);
}

// Regression test for seed 720101 of the plan lock_clocks. A new leader whose clock is an hour
// ahead sees an expired wait, while its log holds a grant that it has not applied yet.
class SkewedNewLeaderTest : public ::testing::Test {
 protected:
  SkewedNewLeaderTest() {
    for (const NodeId id : all.ids()) {
      all.start(id);
    }
    run(Duration::seconds(2));
    old_leader = all.leader_of(kGroup);
    for (const NodeId id : all.ids()) {
      if (id != old_leader) {
        (successor.none() ? successor : third) = id;
      }
    }
  }
  void run(Duration span) { world.run_until(world.now() + span); }
  void acquire(NodeId at, const std::string& owner, const std::string& name, Duration wait) {
    all.frontend<LockFrontend>(at)->api().call(
        service::lock::Acquire{.owner = {kDomain, owner},
                               .items = {{.name = name}},
                               .wait = wait,
                               .lease = Duration::seconds(10)},
        {}, [this, owner](const auto& answer, const state::AnswerOrigin&) {
          granted += answer.ok() ? owner + " " : "";
        });
  }
  void cut_off(NodeId alone) {
    for (const NodeId id : all.ids()) {
      if (id != alone) {
        all.network().cut(id, alone);
        all.network().cut(alone, id);
      }
    }
  }

  static constexpr GroupId kGroup{1};
  static constexpr service::lock::DomainId kDomain{0};
  SimulationPlan plan = parse_plan("test", "nodes 3\ngroups 1\nlock_clients 1\n").value();
  World world{5};
  Cluster all{world, plan, simulated_services()};
  NodeId old_leader;
  NodeId successor;
  NodeId third;
  std::string granted;
};

// No other node can take over in a single-node cluster, or if the whole machine was suspended.
TEST(single_node, a_node_paused_for_longer_than_a_lease_gives_lock_owners_time_to_renew) {
  constexpr service::lock::DomainId kDomain{0};
  const SimulationPlan plan = parse_plan("test", "nodes 1\ngroups 1\nlock_clients 1\n").value();
  World world(5);
  Cluster all(world, plan, simulated_services());
  const NodeId only(1);
  ASSERT_TRUE(all.start(only));
  world.run_until(world.now() + Duration::seconds(1));
  all.frontend<LockFrontend>(only)->api().call(
      service::lock::Acquire{.owner = {kDomain, "owner"},
                             .items = {{.name = "a"}},
                             .wait = Duration(),
                             .lease = Duration::seconds(5)},
      {}, [](const auto& answer, const state::AnswerOrigin&) {
        EXPECT_TRUE(answer.ok()) << answer.status().to_string();
      });
  world.run_until(world.now() + Duration::seconds(1));
  all.pause(only);
  world.run_until(world.now() + Duration::seconds(60));
  all.resume(only);
  const auto is_held = [&] {
    bool held = false;
    all.frontend<LockFrontend>(only)->api().call(
        service::lock::Info{kDomain, "a"}, {},
        [&held](const auto& lock, const state::AnswerOrigin&) {
          held = lock.ok() && !lock->holders.empty();
        });
    world.run_until(world.now() + Duration::millis(100));
    return held;
  };
  world.run_until(world.now() + Duration::seconds(3));
  EXPECT_TRUE(is_held());
  world.run_until(world.now() + Duration::seconds(5));
  EXPECT_FALSE(is_held());
}

TEST_F(SkewedNewLeaderTest, a_new_leader_with_a_fast_clock_does_not_expire_leases_it_has_not_seen) {
  all.kill_process(successor, Cluster::CrashKind::kKill);
  all.clock(successor).jump(Duration::seconds(3'600));
  ASSERT_TRUE(all.start(successor));
  run(Duration::seconds(1));
  acquire(old_leader, "first", "a", Duration());
  run(Duration::millis(100));
  acquire(old_leader, "waits", "a", Duration::seconds(600));
  run(Duration::seconds(1));
  cut_off(third);
  acquire(old_leader, "second", "b", Duration());
  while (granted != "first second ") {
    run(Duration::micros(50));
  }
  all.kill_process(old_leader, Cluster::CrashKind::kKill);
  all.network().heal_all();
  run(Duration::seconds(2));
  ASSERT_EQ(all.leader_of(kGroup), successor);
  std::string holder;
  all.frontend<LockFrontend>(successor)->api().call(
      service::lock::Info{kDomain, "b"}, {},
      [&holder](const auto& lock, const state::AnswerOrigin&) {
        holder = lock.ok() ? std::string(lock->holders.front().owner) : "nobody";
      });
  run(Duration::millis(100));
  EXPECT_EQ(holder, "second");
}

}  // namespace
}  // namespace quorate::sim
