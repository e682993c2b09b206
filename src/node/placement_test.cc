// SPDX-License-Identifier: Apache-2.0
// Tests of simulated clusters in which nodes join, are drained and are replaced, and leaders are
// balanced, while a client writes. No acknowledged write may be lost.
#include "node/placement.h"

#include <gtest/gtest.h>

#include <algorithm>
#include <map>
#include <utility>

#include "node/placement_cluster_test.h"

namespace quorate::node {
namespace {

// Records the maximum number of groups that a node applied as a follower in one turn.
class Followed final : public state::AppliedListener {
 public:
  explicit Followed(Node& node) : node_(node) { node_.add_listener(*this); }
  ~Followed() override { node_.remove_listener(*this); }
  Followed(const Followed&) = delete;
  Followed& operator=(const Followed&) = delete;

  void on_applied(GroupId group, const state::GroupChanges&) override {
    if (node_.group(group) == nullptr || node_.group(group)->is_leader()) {
      return;
    }
    ++in_all;
    in_turn_ = std::exchange(turn_, node_.counters().turns) == turn_ ? in_turn_ + 1 : 1;
    max = std::max(max, in_turn_);
  }

  size_t max = 0;
  size_t in_all = 0;

 private:
  Node& node_;
  uint64_t turn_ = 0;
  size_t in_turn_ = 0;
};

meta::AddNode joining(uint32_t id, uint32_t replaces = 0) {
  meta::AddNode add;
  add.node.id = NodeId(id);
  add.node.addresses.raft = sim::Network::address_of(NodeId(id));
  add.replaces = NodeId(replaces);
  return add;
}

class PlacementTest : public ::testing::Test, protected TestCluster {
 protected:
  // Adds node 4 to a stable cluster, and returns before any replica has moved.
  void begin_to_join() {
    ASSERT_TRUE(settles(Duration::seconds(15))) << unfinished();
    start(NodeId(4));
    ASSERT_TRUE(command(NodeId(2), joining(4)).ok());
    ASSERT_TRUE(run_until(Duration::seconds(10), [this] {
      return map(NodeId(1))->node(NodeId(4))->state == meta::NodeState::kActive;
    }));
  }
};

TEST_F(PlacementTest, a_new_cluster_creates_its_map_and_balances_its_leaders) {
  ASSERT_TRUE(settles(Duration::seconds(15))) << unfinished();
  std::map<NodeId, int> leaders;
  for (uint32_t g = 1; g <= kGroups; ++g) {
    ++leaders[map(NodeId(1))->groups[g].reported.leader];
  }
  EXPECT_EQ(leaders, (std::map<NodeId, int>{{NodeId(1), 2}, {NodeId(2), 2}, {NodeId(3), 2}}));
}

class UpgradeTest : public PlacementTest {
 protected:
  static constexpr uint8_t kOlder = state::kFormatLevel;
  static constexpr uint8_t kNewer = kOlder + 1;

  void restart(uint32_t id, uint8_t level) {
    stop(NodeId(id));
    level_ = level;
    start(NodeId(id));
  }
  void run_for_seconds(int64_t seconds) {
    run_until(Duration::seconds(seconds), [] { return false; });
  }
  std::string finalize(uint32_t at) {
    run_for_seconds(3);
    std::string printed = "no answer";
    machines_.at(NodeId(at))->placement->finalize_upgrade([&](const meta::Answer& answer) {
      printed = answer.status().message();
    });
    run_for_seconds(3);
    return printed;
  }
  bool is_active(uint8_t level) {
    return std::ranges::all_of(machines_, [level](const auto& each) {
      return each.second->node == nullptr || each.second->node->active_level() == level;
    });
  }
};

TEST_F(UpgradeTest, a_new_cluster_starts_at_the_lowest_format_level_of_its_members) {
  restart(1, kNewer);
  restart(2, kNewer);
  ASSERT_TRUE(settles(Duration::seconds(15))) << unfinished();
  EXPECT_TRUE(is_active(kOlder));
}

TEST_F(UpgradeTest, a_new_cluster_of_a_newer_release_needs_no_finalization) {
  for (const uint32_t id : {1, 2, 3}) {
    restart(id, kNewer);
  }
  ASSERT_TRUE(settles(Duration::seconds(15))) << unfinished();
  EXPECT_TRUE(is_active(kNewer));
}

// The log of a finalized cluster may begin like this one, and a new node may stop in that part.
TEST_F(UpgradeTest, a_node_that_has_applied_only_entries_of_an_old_format_level_can_restart) {
  for (const uint32_t id : {1, 2, 3}) {
    restart(id, kPreviousReleaseLevel - 1);
  }
  run_for_seconds(15);
  ASSERT_TRUE(is_active(kPreviousReleaseLevel - 1));
  stop(NodeId(3));
  level_ = kOlder;
  EXPECT_TRUE(try_start(NodeId(3)).ok());
}

TEST_F(UpgradeTest, a_node_that_does_not_know_the_format_level_yet_gives_a_retryable_error) {
  const auto refusal_at = [this](uint8_t level) {
    state::Command command;
    command.level = level;
    Code code = Code::kOk;
    machines_.at(NodeId(1))->node->propose(
        command, [&](const Status& status, std::string_view, const state::AnswerOrigin&) {
          code = status.code();
        });
    return code;
  };
  EXPECT_EQ(refusal_at(kNewer), Code::kUnavailable);
  ASSERT_TRUE(settles(Duration::seconds(15))) << unfinished();
  EXPECT_EQ(refusal_at(kNewer), Code::kPreconditionFailed);
}

TEST_F(UpgradeTest, only_the_operator_finalizes_and_only_when_all_nodes_are_upgraded) {
  ASSERT_TRUE(settles(Duration::seconds(15))) << unfinished();
  restart(1, kNewer);
  restart(2, kNewer);
  EXPECT_TRUE(finalize(1).starts_with("node 3 runs an older release"));
  EXPECT_TRUE(finalize(3).starts_with("node 3 runs an older release"));
  for (const uint32_t id : {1, 2, 3}) {
    restart(id, kNewer);
  }
  ASSERT_TRUE(settles(Duration::seconds(15))) << unfinished();
  stop(NodeId(3));
  EXPECT_TRUE(finalize(1).starts_with("node 3 does not respond"));
  EXPECT_TRUE(is_active(kOlder));
  restart(3, kOlder);
  ASSERT_TRUE(settles(Duration::seconds(15))) << unfinished();
  EXPECT_TRUE(machines_.at(NodeId(3))->node->replicas().halted().empty());

  restart(3, kNewer);
  EXPECT_EQ(finalize(2), "");
  EXPECT_TRUE(is_active(kNewer));
  stop(NodeId(3));
  restart(1, kNewer);
  EXPECT_TRUE(is_active(kNewer)) << "it is known before the log is replayed";
  run_for_seconds(3);
  EXPECT_EQ(lost(NodeId(1)), "");
  level_ = kOlder;
  EXPECT_TRUE(try_start(NodeId(3)).message().starts_with("the cluster has been upgraded"));
}

// Hundreds of groups get their preferred leaders after one election each, and again soon after a
// node has been down.
TEST(many_groups, leaders_are_balanced_at_bootstrap_and_soon_after_a_restart) {
  TestCluster cluster(17, 3, Duration::seconds(5), 600);
  ASSERT_TRUE(cluster.settles(Duration::seconds(4))) << cluster.unfinished();
  const std::vector<meta::Group>& groups = cluster.map(NodeId(1))->groups;
  const auto elected_once = std::count_if(groups.begin(), groups.end(), [](const auto& group) {
    return group.reported.term == Term(2);
  });
  EXPECT_GT(elected_once, 540);
  cluster.stop(NodeId(3));
  cluster.run_until(Duration::seconds(1), [] { return false; });
  cluster.start(NodeId(3));
  EXPECT_TRUE(cluster.settles(Duration::seconds(15))) << cluster.unfinished();
}

// The leaders of these groups wait for a follower to persist entries, but not to apply them.
TEST_F(PlacementTest, a_follower_applies_a_bounded_amount_per_loop_iteration) {
  ASSERT_TRUE(settles(Duration::seconds(15))) << unfinished();
  Followed followed(*machines_.at(NodeId(2))->node);
  const size_t before = answered_.size();
  for (int i = 0; i < 64; ++i) {
    write();
  }
  ASSERT_TRUE(run_until(Duration::seconds(5), [&] { return answered_.size() >= before + 64; }));
  EXPECT_EQ(followed.max, 1U);
  EXPECT_GE(followed.in_all, 4U);
}

// With io_uring, a hanging sync does not block the process, so the node keeps sending heartbeats.
TEST_F(PlacementTest, a_node_whose_disk_hangs_delays_no_write_and_soon_leads_nothing) {
  ASSERT_TRUE(settles(Duration::seconds(15))) << unfinished();
  Machine& hung = *machines_.at(NodeId(2));
  sim::DiskParameters stuck;
  stuck.sync_min = stuck.sync_max = Duration::seconds(3'600);
  hung.image.set_parameters(stuck);
  ASSERT_GT(hung.node->replicas().leader_count(), 0u);
  (void)run_until(Duration::millis(500), [] { return false; });
  EXPECT_GE(answered_.size() + 1, written_) << "the other disks are a majority";
  EXPECT_GT(hung.node->replicas().leader_count(), 0u) << "a disk may be slow for a moment";
  EXPECT_TRUE(
      run_until(Duration::seconds(2), [&] { return hung.node->replicas().leader_count() == 0; }));
  EXPECT_FALSE(
      run_until(Duration::seconds(20), [&] { return hung.node->replicas().leader_count() > 0; }));
  hung.image.set_parameters(sim::DiskParameters());
}

// Each read may block on the disk, and would stall all groups of the node.
TEST_F(PlacementTest, log_reads_for_a_lagging_follower_are_bounded_per_loop_iteration) {
  ASSERT_TRUE(settles(Duration::seconds(15))) << unfinished();
  raft_.cached_bytes_max = 0;
  raft_.append_bytes_max = 1;  // one entry per append
  for (const uint32_t id : {1, 2, 3}) {
    stop(NodeId(id));
  }
  start(NodeId(1));
  start(NodeId(2));
  const size_t before = answered_.size();
  ASSERT_TRUE(run_until(Duration::seconds(20), [&] { return answered_.size() >= before + 200; }));
  writing_ = false;
  start(NodeId(3));
  const node::Counters& counters = machines_.at(NodeId(1))->node->counters();
  uint64_t max = 0;
  uint64_t in_all = 0;
  for (const Instant end = world_.now() + Duration::seconds(1); world_.now() < end;) {
    const uint64_t turns = counters.turns;
    const uint64_t reads = counters.log_reads;
    world_.run_until(world_.now() + Duration::micros(5));
    in_all += counters.log_reads - reads;
    max = counters.turns == turns + 1 ? std::max(max, counters.log_reads - reads) : max;
  }
  EXPECT_GT(in_all, 50u);
  EXPECT_LE(max, kGroups + 1) << "one for each group";
}

// Group 0 has an odd number of voters. The fourth node follows it as a learner, and finds its other
// groups there.
TEST(placement_on_four_nodes, a_cluster_bootstraps_with_an_even_number_of_nodes) {
  TestCluster cluster(17, 4);
  ASSERT_TRUE(cluster.settles(Duration::seconds(15))) << cluster.unfinished();
  const meta::Members& members = cluster.map(NodeId(1))->groups[0].reported.members;
  EXPECT_EQ(members.voters.size(), 3u);
  EXPECT_EQ(members.learners.size(), 1u);
}

// Adds a fourth node and waits until its groups are quiet.
void take_in_a_fourth_and_rest(TestCluster& cluster) {
  ASSERT_TRUE(cluster.settles(Duration::seconds(15))) << cluster.unfinished();
  cluster.start(NodeId(4));
  ASSERT_TRUE(cluster.command(NodeId(1), joining(4)).ok());
  ASSERT_TRUE(cluster.settles(Duration::seconds(30))) << cluster.unfinished();
  cluster.writing_ = false;
  cluster.run_until(Duration::seconds(10), [] { return false; });
}

TEST(placement_of_quiet_groups, a_live_node_that_is_removed_by_force_leaves_its_groups) {
  TestCluster cluster(17, 3, Duration::seconds(1));
  ASSERT_NO_FATAL_FAILURE(take_in_a_fourth_and_rest(cluster));
  cluster.removed_ = {NodeId(4)};
  ASSERT_TRUE(cluster.command(NodeId(1), meta::RemoveNode{NodeId(4), true}).ok());
  const PlacementDriver& placement = *cluster.machines_.at(NodeId(4))->placement;
  EXPECT_TRUE(cluster.run_until(Duration::seconds(30), [&] { return placement.may_exit(); }));
  EXPECT_TRUE(cluster.settles(Duration::seconds(10))) << cluster.unfinished();
}

// The followers of a quiet group rely on a notification that the leader's node is down, which never
// comes once the node has been removed.
TEST(placement_of_quiet_groups, a_leader_that_dies_and_is_removed_at_once_is_replaced) {
  TestCluster cluster(17, 3, Duration::seconds(1));
  ASSERT_NO_FATAL_FAILURE(take_in_a_fourth_and_rest(cluster));
  cluster.stop(NodeId(4));
  cluster.removed_ = {NodeId(4)};
  ASSERT_TRUE(cluster.command(NodeId(1), meta::RemoveNode{NodeId(4), true}).ok());
  EXPECT_TRUE(cluster.settles(Duration::seconds(10))) << cluster.unfinished();
}

TEST(placement_on_two_nodes, a_node_that_joins_leads_nothing_before_it_has_all_of_its_replicas) {
  TestCluster cluster(17, 2, Duration(), 60);
  ASSERT_TRUE(cluster.settles(Duration::seconds(15))) << cluster.unfinished();
  cluster.start(NodeId(3));
  ASSERT_TRUE(cluster.command(NodeId(1), joining(3)).ok());
  size_t led_early = 0;
  EXPECT_TRUE(cluster.run_until(Duration::seconds(40), [&] {
    const std::vector<meta::Group>& groups = cluster.map(NodeId(1))->groups;
    const bool has_all = std::all_of(groups.begin(), groups.end(), [](const meta::Group& group) {
      return meta::contains(group.reported.members.voters, NodeId(3));
    });
    led_early += !has_all && std::any_of(groups.begin(), groups.end(),
                                         [](const auto& group) {
                                           return group.reported.leader == NodeId(3);
                                         })
                     ? 1
                     : 0;
    return cluster.unfinished().empty();
  })) << cluster.unfinished();
  EXPECT_EQ(led_early, 0u);
}

TEST_F(PlacementTest, a_node_that_joins_gets_its_share_and_the_old_replicas_go) {
  ASSERT_NO_FATAL_FAILURE(begin_to_join());
  ASSERT_TRUE(settles(Duration::seconds(40))) << unfinished();
  EXPECT_EQ(lost(NodeId(4)), "");
  EXPECT_GT(answered_.size() * 10, written_ * 9) << "hardly a write fails meanwhile";
  EXPECT_EQ(machines_.at(NodeId(4))->node->group_ids().size(), 1u + 4u) << "18 / 4, rounded";
}

// This includes a node whose replica was removed from the group but still exists.
TEST_F(PlacementTest, every_node_answers_follower_reads_soon_while_replicas_move) {
  ASSERT_NO_FATAL_FAILURE(begin_to_join());
  Duration slowest;
  size_t asked = 0;
  size_t answered = 0;
  const state::ReadMode mode = {.consistency = state::Consistency::kFollower,
                                .staleness_bound = {}};
  const auto ask = [&](Machine& machine) {
    const std::string key = "key" + std::to_string(1 + world_.prng().below(written_));
    const Instant started_at = world_.now();
    ++asked;
    machine.kv->get({.key = key}, {.mode = mode}, [&, started_at](const auto& result, const auto&) {
      answered += result.ok() || result.status().code() == Code::kNotFound ? 1 : 0;
      slowest = std::max(slowest, world_.now() - started_at);
    });
  };
  ASSERT_TRUE(run_until(Duration::seconds(40), [&] {
    for (const auto& [id, machine] : machines_) {
      ask(*machine);
    }
    return unfinished().empty();
  }));
  run_until(Duration::seconds(10), [&] { return answered == asked; });
  EXPECT_EQ(answered, asked);
  EXPECT_LT(slowest, Duration::millis(1500));
}

TEST_F(PlacementTest, a_node_is_drained_and_leaves_while_the_others_take_over) {
  ASSERT_TRUE(settles(Duration::seconds(15))) << unfinished();
  start(NodeId(4));
  ASSERT_TRUE(command(NodeId(1), joining(4)).ok());
  ASSERT_TRUE(run_until(Duration::seconds(10), [this] {
    return map(NodeId(1))->node(NodeId(4))->state == meta::NodeState::kActive;
  }));
  ASSERT_TRUE(settles(Duration::seconds(40))) << unfinished();
  ASSERT_TRUE(command(NodeId(4), meta::DrainNode{NodeId(1), true}).ok());
  removed_.insert(NodeId(1));
  ASSERT_TRUE(run_until(Duration::seconds(60), [this] {
    return map(NodeId(2))->node(NodeId(1))->state == meta::NodeState::kRemoved;
  }));
  ASSERT_TRUE(settles(Duration::seconds(40))) << unfinished();
  EXPECT_EQ(lost(NodeId(2)), "");
}

TEST_F(PlacementTest, a_node_learns_of_its_removal_even_if_it_was_offline) {
  ASSERT_TRUE(settles(Duration::seconds(15))) << unfinished();
  for (const uint32_t id : {4u, 5u}) {
    start(NodeId(id));
    ASSERT_TRUE(command(NodeId(1), joining(id)).ok());
    ASSERT_TRUE(settles(Duration::seconds(30))) << unfinished();
  }
  EXPECT_FALSE(machines_.at(NodeId(4))->placement->is_removed());
  stop(NodeId(5));
  removed_ = {NodeId(4), NodeId(5)};
  ASSERT_TRUE(command(NodeId(1), meta::RemoveNode{NodeId(5), true}).ok());
  ASSERT_TRUE(command(NodeId(1), meta::DrainNode{NodeId(4), true}).ok());
  ASSERT_TRUE(run_until(Duration::seconds(30), [&] {
    const meta::Node& left = *map(NodeId(1))->node(NodeId(4));
    return left.state == meta::NodeState::kRemoved && unfinished().empty();
  })) << unfinished();
  start(NodeId(5));
  for (const NodeId id : removed_) {
    const PlacementDriver& placement = *machines_.at(id)->placement;
    EXPECT_TRUE(run_until(Duration::seconds(3), [&] { return placement.is_removed(); }))
        << id.value();
    EXPECT_TRUE(run_until(Duration::seconds(10), [&] { return placement.may_exit(); }))
        << id.value();
  }
  EXPECT_FALSE(machines_.at(NodeId(1))->placement->is_removed());
}

// Removing node 3 needs a majority of {1 2 3}. Node 2 is down, so 3 must stay until 2 is back.
TEST_F(PlacementTest, a_force_removed_node_does_not_exit_while_a_quorum_depends_on_it) {
  ASSERT_TRUE(settles(Duration::seconds(15))) << unfinished();
  stop(NodeId(2));
  removed_ = {NodeId(3)};
  while (!command(NodeId(1), meta::RemoveNode{NodeId(3), true}).ok()) {
  }  // node 2 may have led group 0
  const PlacementDriver& placement = *machines_.at(NodeId(3))->placement;
  ASSERT_TRUE(run_until(Duration::seconds(3), [&] { return placement.is_removed(); }));
  EXPECT_FALSE(run_until(Duration::seconds(20), [&] { return placement.may_exit(); }));
  start(NodeId(2));
  EXPECT_TRUE(run_until(Duration::seconds(30), [&] { return placement.may_exit(); }));
  EXPECT_TRUE(settles(Duration::seconds(10))) << unfinished();
  EXPECT_EQ(lost(NodeId(1)), "");
}

TEST_F(PlacementTest, a_dead_node_is_reported_loses_leadership_and_is_replaced_on_request) {
  ASSERT_TRUE(settles(Duration::seconds(15))) << unfinished();
  stop(NodeId(3));
  ASSERT_TRUE(
      run_until(Duration::seconds(10), [this] { return map(NodeId(1))->node(NodeId(3))->dead; }));
  start(NodeId(5));
  ASSERT_TRUE(command(NodeId(1), joining(5, 3)).ok());
  removed_.insert(NodeId(3));
  ASSERT_TRUE(run_until(Duration::seconds(60), [this] {
    return map(NodeId(1))->node(NodeId(3))->state == meta::NodeState::kRemoved;
  })) << unfinished();
  ASSERT_TRUE(settles(Duration::seconds(40))) << unfinished();
  EXPECT_EQ(machines_.at(NodeId(5))->node->group_ids().size(), 1u + kGroups);
  EXPECT_EQ(lost(NodeId(5)), "");
}

TEST_F(PlacementTest, a_pinned_leader_yields_to_a_stop_and_a_slow_disk_and_then_returns) {
  ASSERT_TRUE(settles(Duration::seconds(15))) << unfinished();
  for (uint32_t group = 0; group <= kGroups; ++group) {
    ASSERT_TRUE(command(NodeId(1), meta::PinLeader{GroupId(group), NodeId(2)}).ok());
  }
  Machine& pinned = *machines_.at(NodeId(2));
  const auto leads_all = [&] { return pinned.node->replicas().leader_count() == kGroups + 1; };
  const auto leads_any = [&] { return pinned.node->replicas().leader_count() > 0; };
  ASSERT_TRUE(run_until(Duration::seconds(15), leads_all));
  stop(NodeId(2));
  ASSERT_TRUE(
      run_until(Duration::seconds(10), [this] { return map(NodeId(1))->node(NodeId(2))->dead; }));
  ASSERT_TRUE(settles(Duration::seconds(15))) << unfinished();
  start(NodeId(2));
  ASSERT_TRUE(run_until(Duration::seconds(20), leads_all));
  sim::DiskParameters slow;
  slow.sync_min = slow.sync_max = Duration::millis(200);
  pinned.image.set_parameters(slow);
  ASSERT_TRUE(run_until(Duration::seconds(30), [&] { return !leads_any(); }));
  EXPECT_FALSE(run_until(Duration::seconds(5), leads_any));
  pinned.image.set_parameters(sim::DiskParameters());
  EXPECT_TRUE(run_until(Duration::seconds(60), leads_all));
  EXPECT_EQ(lost(NodeId(1)), "");
}

TEST_F(PlacementTest, leaders_report_their_keyspaces_and_are_spread_by_them) {
  ASSERT_TRUE(settles(Duration::seconds(15))) << unfinished();
  std::vector<GroupId> used;
  for (const meta::Group& group : map(NodeId(1))->groups) {
    if (group.preferred_leader == NodeId(1)) {
      used.push_back(group.id);
    }
  }
  ASSERT_EQ(used.size(), 2u);
  for (const GroupId id : used) {
    const meta::CreateObject object{state::ServiceId::kKv, std::to_string(id.value()), 1, ""};
    ASSERT_TRUE(command(NodeId(1), meta::CreateKeyspace{object, kGroups, {{id}}}).ok());
  }
  EXPECT_TRUE(run_until(Duration::seconds(15), [&] {
    return map(NodeId(1))->group(used[0])->reported.leader !=
           map(NodeId(1))->group(used[1])->reported.leader;
  }));
}

TEST_F(PlacementTest, a_node_that_returns_is_marked_alive_and_regains_its_leaderships) {
  ASSERT_TRUE(settles(Duration::seconds(15))) << unfinished();
  stop(NodeId(2));
  ASSERT_TRUE(
      run_until(Duration::seconds(10), [this] { return map(NodeId(1))->node(NodeId(2))->dead; }));
  start(NodeId(2));
  ASSERT_TRUE(
      run_until(Duration::seconds(10), [this] { return !map(NodeId(1))->node(NodeId(2))->dead; }));
  ASSERT_TRUE(settles(Duration::seconds(30))) << unfinished();
}

TEST_F(PlacementTest, a_node_whose_directory_was_lost_votes_only_when_it_has_been_rebuilt) {
  ASSERT_TRUE(settles(Duration::seconds(15))) << unfinished();
  stop(NodeId(2));
  run_until(Duration::seconds(3), [] { return false; });  // only nodes 1 and 3 get these writes
  stop(NodeId(1));
  stop(NodeId(3));
  machines_.erase(NodeId(3));
  start(NodeId(2));
  start(NodeId(3));
  const size_t answered = answered_.size();
  run_until(Duration::seconds(5), [] { return false; });
  EXPECT_EQ(answered_.size(), answered) << "a majority without what was acknowledged took writes";
  start(NodeId(1));
  ASSERT_TRUE(settles(Duration::seconds(40))) << unfinished();
  ASSERT_TRUE(run_until(Duration::seconds(5), [this] {
    return machines_.at(NodeId(3))->node->identity().suspect_groups.empty();
  })) << "rebuilt, it votes again";
  EXPECT_EQ(lost(NodeId(3)), "");
}

TEST_F(PlacementTest, a_lost_directory_is_rebuilt_after_all_other_initial_members_left) {
  ASSERT_TRUE(settles(Duration::seconds(15))) << unfinished();
  for (const uint32_t gone : {1u, 2u}) {
    stop(NodeId(gone));
    start(NodeId(gone + 3));
    while (!command(NodeId(3), joining(gone + 3, gone)).ok()) {
    }
    removed_.insert(NodeId(gone));
    ASSERT_TRUE(run_until(Duration::seconds(60), [&] {
      return map(NodeId(3))->node(NodeId(gone))->state == meta::NodeState::kRemoved;
    })) << unfinished();
    ASSERT_TRUE(settles(Duration::seconds(40))) << unfinished();
  }
  stop(NodeId(3));
  machines_.erase(NodeId(3));
  start(NodeId(3));
  ASSERT_TRUE(settles(Duration::seconds(40))) << unfinished();
  EXPECT_EQ(machines_.at(NodeId(3))->node->group_ids().size(), 1u + kGroups);
  EXPECT_EQ(lost(NodeId(3)), "");
}

// A replica must not be created before its suspect mark is on disk.
TEST_F(PlacementTest, replica_creation_is_retried_once_the_disk_is_writable_again) {
  ASSERT_TRUE(settles(Duration::seconds(15))) << unfinished();
  ASSERT_TRUE(command(NodeId(1), meta::SetReplication{1}).ok());
  ASSERT_TRUE(settles(Duration::seconds(30))) << unfinished();
  sim::Disk& disk = *machines_.at(NodeId(2))->disk;
  ASSERT_TRUE(disk.make_directory("identity.new").ok());  // so that the file cannot be written
  ASSERT_TRUE(command(NodeId(1), meta::SetReplication{3}).ok());
  run_until(Duration::seconds(3), [] { return false; });
  EXPECT_LT(machines_.at(NodeId(2))->node->group_ids().size(), 1u + kGroups);
  ASSERT_TRUE(disk.remove("identity.new").ok());
  EXPECT_TRUE(settles(Duration::seconds(30))) << unfinished();
}

TEST_F(PlacementTest, a_replica_that_lost_its_disk_stays_flagged_for_data_loss_after_a_restart) {
  ASSERT_TRUE(settles(Duration::seconds(15))) << unfinished();
  stop(NodeId(1));
  stop(NodeId(2));
  stop(NodeId(3));
  machines_.erase(NodeId(3));
  start(NodeId(3));
  start(NodeId(2));
  ASSERT_TRUE(run_until(Duration::seconds(2), [this] {
    return !machines_.at(NodeId(3))->node->identity().suspect_groups.empty();
  }));
  stop(NodeId(3));
  start(NodeId(3));
  EXPECT_FALSE(machines_.at(NodeId(3))->node->identity().suspect_groups.empty());
  EXPECT_TRUE(machines_.at(NodeId(3))->node->group(GroupId(0))->raft().is_suspect());
}

TEST_F(PlacementTest, an_idle_cluster_sends_no_placement_commands) {
  ASSERT_TRUE(settles(Duration::seconds(15))) << unfinished();
  run_until(Duration::seconds(5), [] { return false; });
  const uint64_t generation = map(NodeId(1))->generation;
  for (const auto& [id, machine] : machines_) {
    EXPECT_TRUE(machine->placement->is_converged()) << id.value();
  }
  run_until(Duration::seconds(20), [] { return false; });
  EXPECT_EQ(map(NodeId(1))->generation, generation);
}

// Makes nodes join, leave, crash and restart in any order while a client writes.
void disturb(TestCluster& cluster, std::set<NodeId>& down, uint32_t& next) {
  Prng& prng = cluster.world_.prng();
  const meta::ClusterMap* map = cluster.map(NodeId(1));
  if (map == nullptr) {
    return;
  }
  const NodeId some = map->nodes[prng.below(map->nodes.size())].id;
  switch (prng.below(6)) {
    case 0:
      if (next <= 6 && !down.contains(NodeId(1))) {
        cluster.start(NodeId(next));
        while (!cluster.command(NodeId(1), joining(next)).ok()) {
        }
        ++next;
      }
      break;
    case 1:
      if (some != NodeId(1) && down.empty()) {
        (void)cluster.command(NodeId(1), meta::DrainNode{some, false});
      }
      break;
    case 2: (void)cluster.command(NodeId(1), meta::ResumeNode{some}); break;
    case 3:
    case 4:
      if (down.empty() && some != NodeId(1) && cluster.runs(some)) {
        cluster.stop(some);
        down.insert(some);
      }
      break;
    default:
      for (const NodeId node : down) {
        cluster.start(node);
      }
      down.clear();
      break;
  }
}

TEST(placement_at_random, single_node_failures_lose_nothing_and_placement_converges) {
  for (uint64_t seed = 1; seed <= 12; ++seed) {
    TestCluster cluster(seed);
    std::set<NodeId> down;
    uint32_t next = 4;
    ASSERT_TRUE(cluster.settles(Duration::seconds(15))) << seed << " " << cluster.unfinished();
    for (int round = 0; round < 25; ++round) {
      disturb(cluster, down, next);
      const Duration pause = Duration::millis(cluster.world_.prng().between(100, 3'000));
      cluster.run_until(pause, [] { return false; });
    }
    for (const NodeId node : down) {
      cluster.start(node);
    }
    ASSERT_TRUE(cluster.settles(Duration::seconds(90))) << seed << " " << cluster.unfinished();
    ASSERT_EQ(cluster.lost(NodeId(1)), "") << seed;
    ASSERT_GT(cluster.answered_.size(), 500u);
  }
}

}  // namespace
}  // namespace quorate::node
