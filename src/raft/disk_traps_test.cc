// SPDX-License-Identifier: Apache-2.0
// Tests of known pitfalls with disks that have lost entries or were restored from an older copy.
// They work like the tests in traps_test.cc.
#include "raft/traps_test.h"

namespace quorate::raft::testing {
namespace {

class DiskPitfallTest : public PitfallTest {
 protected:
  // Nodes 1 and 2 commit entries. Then node 1's disk is restored from an older copy, and node 1
  // leads or follows node 3 while node 2 is down.
  void lose_history(bool is_compacted) {
    const Disk copy = cluster_->at(1).durable;
    isolate(3);
    // The commit index is written to disk with the next entry.
    for (int i = 0; i < 4; ++i) {
      propose(1, "lost");
      run(60);
    }
    if (is_compacted) {
      cluster_->take_snapshot(2, Index(4));
    }
    cluster_->crash(1);
    cluster_->crash(2);
    cluster_->cuts.clear();
    cluster_->at(1).durable = copy;
    cluster_->start(1);
    run(1'000);
    propose(cluster_->leader(), "other");
    run(60);
  }
  // Node 1 is down, node 2 has lost an entry, and node 3 has that entry only in its snapshot.
  void leave_with_a_hole(uint64_t lost) {
    cluster_->take_snapshot(3, Index(lost));
    cluster_->crash(1);
    cluster_->crash(2);
    cluster_->at(2).durable.lost = {lost};
    cluster_->start(2);
    pause(310);
  }
};

// Two nodes have an entry. One of them is restored from an older disk copy and the third node
// elects it, so the entry is lost. The follower that still has the entry finds out either from the
// first append, or only after it has accepted an earlier one.
TEST_F(DiskPitfallTest, a_follower_detects_that_its_leader_lacks_committed_entries) {
  constexpr size_t kOneEntry = 1;
  constexpr size_t kAllEntries = 1 << 20;
  for (const auto& [is_compacted, append_bytes_max] :
       {std::pair(false, kAllEntries), {true, kAllEntries}, {false, kOneEntry}}) {
    build(3, append_bytes_max);
    lose_history(is_compacted);
    EXPECT_FALSE(node(1).has_diverged());
    EXPECT_FALSE(node(3).has_diverged());
    cluster_->start(2);
    node(cluster_->leader()).on_link(NodeId(2), true, cluster_->now);
    run(200);
    EXPECT_TRUE(node(2).has_diverged()) << is_compacted << ' ' << append_bytes_max;
  }
}

TEST_F(DiskPitfallTest, repeated_probes_do_not_make_a_follower_accept_a_leader_that_lost_data) {
  lose_history(false);
  cluster_->start(2);
  node(cluster_->leader()).on_link(NodeId(2), true, cluster_->now);
  cluster_->drain(cluster_->leader());
  std::vector<Message> queue = hold_appends(2, 3);
  ASSERT_GT(queue.size(), 1u);
  cluster_->network.clear();
  for (Message& message : queue) {
    cluster_->deliver(std::move(message));
  }
  EXPECT_FALSE(on_the_way<AppendAnswer>());
}

// The lost entries now have the newer term, so the replica that still has them is elected.
TEST_F(DiskPitfallTest, two_replicas_do_not_discard_committed_entries_for_the_log_of_a_third) {
  build(3);
  const Disk copy = cluster_->at(1).durable;
  isolate(3);
  for (const uint32_t next : {2u, 1u, 2u}) {
    ASSERT_TRUE(node(cluster_->leader()).transfer_leadership(NodeId(next), cluster_->now).ok());
    cluster_->drain(cluster_->leader());
    run(100);
    ASSERT_EQ(cluster_->leader(), next);
  }
  for (int i = 0; i < 4; ++i) {
    propose(2, "lost");
    run(60);
  }
  cluster_->crash(1);
  cluster_->crash(2);
  cluster_->cuts.clear();
  cluster_->at(1).durable = copy;
  cluster_->start(1);
  run(1'000);
  for (int i = 0; i < 4; ++i) {
    propose(cluster_->leader(), "other");
    run(60);
  }
  const uint32_t former = cluster_->leader();
  const uint32_t other = former == 1 ? 3 : 1;
  cluster_->crash(former);
  cluster_->start(2);
  run(1'000);
  EXPECT_FALSE(node(other).has_diverged()) << "nobody else follows that leader";
  cluster_->start(former);
  run(3'000);
  EXPECT_FALSE(node(1).has_diverged());
  EXPECT_FALSE(node(3).has_diverged());
  EXPECT_TRUE(node(2).has_diverged());
  EXPECT_NE(cluster_->leader(), 2u);
}

// A suspect replica may have lost the term in which it acknowledged entries to another leader. If
// it counted before that is ruled out, it could form a quorum with the old leader and lose
// committed entries.
TEST_F(DiskPitfallTest, a_replica_that_lost_data_forms_no_quorum_with_a_paused_deposed_leader) {
  build(3);
  ASSERT_EQ(cluster_->leader(), 1u);
  const Disk before = cluster_->at(3).durable;
  for (const uint32_t other : {2u, 3u}) {
    cluster_->cuts.insert({1, other});
    cluster_->cuts.insert({other, 1});
  }
  cluster_->now = cluster_->now + Duration::millis(400);  // node 1 is suspended and gets no ticks
  node(2).campaign(cluster_->now);
  cluster_->drain(2);
  cluster_->run_until_idle();
  cluster_->propose(2, Buffer::copy("acknowledged"));
  cluster_->run_until_idle();
  const Index committed = node(2).commit();
  ASSERT_EQ(node(3).term(), node(2).term());
  cluster_->crash(3);
  cluster_->crash(2);
  cluster_->at(3).durable = before;  // everything synced since then is unreadable
  cluster_->at(3).durable.suspect = true;
  cluster_->cuts.clear();
  cluster_->start(3);
  // Node 1 resumes, and learns that its link is up before its next tick.
  node(1).on_link(NodeId(3), false, cluster_->now);
  node(1).on_link(NodeId(3), true, cluster_->now);
  cluster_->drain(1);
  cluster_->run_until_idle();
  run(400);
  EXPECT_TRUE(node(3).is_suspect());
  EXPECT_FALSE(node(1).lease_read_index(cluster_->now).has_value());
  cluster_->start(2);
  run(2'000);
  EXPECT_FALSE(node(3).is_suspect());
  for (const uint32_t id : {1u, 2u, 3u}) {
    EXPECT_GE(node(id).commit(), committed);
    EXPECT_NE(cluster_->at(id).machine.words.find("acknowledged"), std::string::npos) << id;
  }
}

// Otherwise a membership change could make the replica a voter that is suspect again after a power
// failure. The group might need its vote to elect the leader that would bring it up to date.
TEST_F(DiskPitfallTest, a_recovered_replica_is_not_trusted_until_its_recovery_is_persisted) {
  build(3);
  const auto doubted = [&] {
    const std::vector<PeerView> peers = node(1).peers();
    return std::pair(peers[0].vote_unreliable, peers[1].vote_unreliable);
  };
  EXPECT_EQ(doubted(), std::pair(false, false));
  cluster_->crash(3);
  cluster_->at(3).durable.suspect = true;
  cluster_->at(3).durable.log.clear();
  cluster_->start(3);
  run(200);
  EXPECT_FALSE(node(3).is_suspect());
  EXPECT_EQ(doubted(), std::pair(false, true));
  node(3).on_suspect_cleared();
  run(200);
  EXPECT_EQ(doubted(), std::pair(false, false));
}

// Replica 2 has lost entry 2, and the only live peer has that entry only in its snapshot.
TEST_F(DiskPitfallTest, a_replica_whose_last_entry_is_lost_neither_votes_nor_campaigns) {
  propose(1, "a");
  run(60);
  leave_with_a_hole(2);
  campaign(3);
  cluster_->run_until_idle();
  EXPECT_NE(node(3).role(), Role::kLeader);
  campaign(2);
  EXPECT_EQ(node(2).role(), Role::kFollower);
}

TEST_F(DiskPitfallTest, a_replica_with_a_damaged_entry_can_vote_but_does_not_campaign) {
  propose(1, "a");
  propose(1, "b");
  run(60);
  leave_with_a_hole(2);
  campaign(2);
  EXPECT_EQ(node(2).role(), Role::kFollower);
  campaign(3);
  cluster_->run_until_idle();
  EXPECT_EQ(node(3).role(), Role::kLeader);
}

TEST_F(DiskPitfallTest, a_replica_with_a_damaged_entry_does_not_vote_for_a_shorter_log) {
  propose(1, "a");
  run(60);
  isolate(3);
  propose(1, "b");
  run(20);
  cluster_->cuts.clear();
  leave_with_a_hole(2);
  campaign(3);
  cluster_->run_until_idle();
  EXPECT_NE(node(3).role(), Role::kLeader) << "b was acknowledged, and only 2 has it";
}

// The owner limits log reads by bytes, so one read can return very many tiny entries. A receiver
// silently drops a message with too many entries, and the leader would resend it forever.
TEST_F(DiskPitfallTest, reading_many_tiny_entries_does_not_produce_an_oversized_message) {
  const uint64_t kept = limits::kAppendEntriesMax + 1'000;
  build(3, 4 << 20);
  cluster_->crash(3);
  cluster_->check = false;
  for (uint64_t i = 0; i < kept; ++i) {
    ASSERT_TRUE(
        node(1).propose(EntryKind::kCommand, Stamp(), Buffer::copy("x"), cluster_->now).ok());
  }
  cluster_->drain(1);
  run(60);
  for (const uint32_t id : {1, 2}) {
    cluster_->crash(id);  // the entries are on disk only
  }
  for (uint64_t index = 2; index < kept; ++index) {
    cluster_->at(2).durable.lost.insert(index);
  }
  for (const uint32_t id : {1, 2}) {
    cluster_->start(id);
  }
  run(600);
  EXPECT_FALSE(node(2).has_holes()) << "the lost entries did not come back";
  cluster_->start(3);
  run(600);
  EXPECT_EQ(node(3).commit(), node(1).commit());
}

}  // namespace
}  // namespace quorate::raft::testing
