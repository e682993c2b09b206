// SPDX-License-Identifier: Apache-2.0
// One short test for each known pitfall of the protocol, named after the property that must hold.
// The transcripts in testdata show them in detail. If QUORATE_MUTANT is set in a build with
// mutants, the test for that mutant's pitfall must fail.
#include "raft/traps_test.h"

namespace quorate::raft::testing {
namespace {

TEST_F(PitfallTest, a_leader_keeps_little_more_in_memory_than_the_entries_a_follower_lacks) {
  const std::string word(1'000, 'w');
  const size_t max = Options().cached_bytes_max;
  for (size_t bytes = 0; bytes < max; bytes += word.size()) {
    propose(1, word);
    cluster_->run_until_idle();
  }
  EXPECT_LE(node(1).cached_bytes(), max / 16);
  isolate(3);
  for (size_t bytes = 0; bytes < max / 2; bytes += word.size()) {
    propose(1, word);
    cluster_->run_until_idle();
  }
  EXPECT_GE(node(1).cached_bytes(), max / 2);
  EXPECT_LE(node(2).cached_bytes(), max / 16) << "a follower has nobody to send them to";
  for (size_t bytes = 0; bytes < max; bytes += word.size()) {
    propose(1, word);
    cluster_->run_until_idle();
  }
  EXPECT_LE(node(1).cached_bytes(), max);
  cluster_->cuts.clear();
  run(1'000);
  EXPECT_EQ(node(1).commit(), node(3).commit());
  propose(1, word);
  run(60);
  EXPECT_LE(node(1).cached_bytes(), max / 16);
}

TEST_F(PitfallTest, a_replica_that_replays_its_log_does_not_keep_all_new_entries_in_memory) {
  const std::string word(1'000, 'w');
  const size_t max = Options().cached_bytes_max;
  cluster_->lazy.insert(2);
  propose(1, word);
  run(60);
  cluster_->crash(2);
  cluster_->start(2);
  run(60);
  for (size_t bytes = 0; bytes < 2 * max; bytes += word.size()) {
    propose(1, word);
    cluster_->run_until_idle();
  }
  run(60);
  EXPECT_EQ(node(2).commit(), node(1).commit());
  EXPECT_LE(node(2).cached_bytes(), max);
}

// A node that lost its disk is sent snapshots and the entries after them. Heartbeats overtake that
// bulk data, so a heartbeat response does not prove that the entries were lost.
TEST_F(PitfallTest, entries_that_wait_on_a_slow_link_are_not_sent_again_with_each_heartbeat) {
  fall_behind(2);
  std::vector<Message> queue = hold_appends(2, 10);
  EXPECT_EQ(
      std::count_if(queue.begin(), queue.end(),
                    [](const Message& message) { return !message.as<Append>()->entries.empty(); }),
      1);
  for (Message& message : queue) {
    cluster_->deliver(std::move(message));
  }
  EXPECT_EQ(node(2).last_index(), node(1).last_index());
}

TEST_F(PitfallTest, a_follower_whose_entries_were_lost_on_the_way_gets_them_again) {
  fall_behind(2);
  cluster_->network.clear();
  run(200);
  EXPECT_EQ(node(2).last_index(), node(1).last_index());
}

class WithholdingTest : public PitfallTest {
 protected:
  // Node 1 leads again afterwards, but has not heard from its followers in the new term.
  void restart_leader(Index withheld) {
    cluster_->crash(1);
    cluster_->at(1).options.withheld_entries = {withheld, Index(1'000)};
    cluster_->start(1);
    pause(1'000);
    campaign(1);
    for (int round = 0; round < 2 && cluster_->leader() != 1; ++round) {
      deliver(1, 2);
      deliver(2, 1);
    }
    ASSERT_EQ(cluster_->leader(), 1u);
  }
};

TEST_F(WithholdingTest, a_follower_that_lacks_a_skipped_entry_catches_up_from_a_later_snapshot) {
  isolate(3);
  propose(1, "early");
  run(60);
  cluster_->take_snapshot(1, node(1).applied());
  propose(1, "skipped");
  run(60);
  const Index withheld = node(1).last_index();
  restart_leader(withheld);
  cluster_->cuts.clear();
  run(2'000);
  EXPECT_GT(node(2).commit(), withheld);
  EXPECT_LT(node(3).last_index(), withheld.previous());
  cluster_->take_snapshot(1, withheld.previous());
  run(2'000);
  EXPECT_GT(node(3).first_index(), withheld);
  EXPECT_EQ(node(3).commit(), node(1).commit());
}

TEST_F(WithholdingTest, a_follower_that_already_has_a_skipped_entry_replicates_after_a_reconnect) {
  isolate(3);
  propose(1, "skipped");
  run(60);
  const Index withheld = node(1).last_index();
  restart_leader(withheld);
  cluster_->network.clear();
  node(1).on_link(NodeId(2), true, cluster_->now);
  cluster_->drain(1);
  run(200);
  EXPECT_GT(node(1).commit(), withheld);
}

TEST_F(PitfallTest, a_retried_read_index_request_never_returns_a_stale_index) {
  std::vector<ReadIndexResult> answers;
  cluster_->on_read = [&](uint32_t, const ReadIndexResult& read) { answers.push_back(read); };
  propose(1, "newer");
  ASSERT_TRUE(node(1).read(9, ReadKind::kQuorum, cluster_->now).ok());
  cluster_->drain(1);
  deliver(1, 2, 1);  // the append sent before the read; the read's own round is lost
  cluster_->network.erase(
      std::remove_if(cluster_->network.begin(), cluster_->network.end(),
                     [](const Message& message) { return message.from == NodeId(1); }),
      cluster_->network.end());
  cluster_->run_until_idle();
  const Index committed = node(1).commit();
  ASSERT_EQ(committed, Index(2));
  ASSERT_TRUE(node(1).read(9, ReadKind::kQuorum, cluster_->now).ok());
  cluster_->drain(1);
  cluster_->run_until_idle();
  ASSERT_EQ(answers.size(), 1u);
  EXPECT_EQ(answers.front().index, committed);
}

TEST_F(PitfallTest, a_vote_is_not_given_before_it_is_durable) {
  cluster_->crash(1);
  pause(310);
  cluster_->auto_persist = false;
  campaign(2);
  deliver(2, 3);
  deliver(3, 2);
  EXPECT_FALSE(on_the_way<VoteRequest>()) << "the candidate's own vote is not durable";
  cluster_->persist(2);
  deliver(2, 3);
  EXPECT_FALSE(on_the_way<VoteAnswer>());
  cluster_->persist(3);
  EXPECT_TRUE(on_the_way<VoteAnswer>());
}

TEST_F(PitfallTest, a_partly_replicated_batch_commits_only_up_to_its_last_acknowledged_entry) {
  build(3, 100);
  isolate(3);
  for (const char* word : {"a", "b", "c"}) {
    ASSERT_TRUE(
        node(1).propose(EntryKind::kCommand, Stamp(), Buffer::copy(word), cluster_->now).ok());
  }
  cluster_->drain(1);
  deliver(1, 2, 1);
  deliver(2, 1);
  EXPECT_EQ(node(1).commit(), Index(2));
  EXPECT_EQ(node(1).last_index(), Index(4));
}

TEST_F(PitfallTest, config_changes_by_an_old_and_a_new_leader_create_no_disjoint_majorities) {
  build(4);
  isolate(1);
  ConfigChange change;
  change.changes = {{ChangeKind::kRemove, NodeId(4)}};
  ASSERT_TRUE(node(1).propose_config(change, Stamp(), cluster_->now).ok());
  cluster_->drain(1);
  cluster_->network.clear();
  pause(310);
  campaign(2);
  cluster_->run_until_idle();
  ASSERT_EQ(node(2).role(), Role::kLeader);
  change.changes = {{ChangeKind::kRemove, NodeId(1)}};
  ASSERT_TRUE(node(2).propose_config(change, Stamp(), cluster_->now).ok());
  cluster_->drain(2);
  cluster_->run_until_idle();
  EXPECT_EQ(node(2).commit(), node(2).last_index());
  EXPECT_EQ(node(2).config().voters, (std::vector{NodeId(2), NodeId(3), NodeId(4)}));
  EXPECT_EQ(node(1).commit(), Index(1)) << "its change went nowhere";
}

TEST_F(PitfallTest, a_new_leader_changes_no_configuration_before_it_commits_in_its_own_term) {
  cluster_->crash(1);
  pause(310);
  campaign(2);
  deliver(2, 3);
  deliver(3, 2);
  deliver(2, 3);
  deliver(3, 2);
  ASSERT_EQ(node(2).role(), Role::kLeader);
  ConfigChange change;
  change.changes = {{ChangeKind::kRemove, NodeId(1)}};
  EXPECT_EQ(node(2).propose_config(change, Stamp(), cluster_->now).status().code(),
            Code::kUnavailable);
}

TEST_F(PitfallTest, a_lease_does_not_outlive_the_pause_of_its_leader) {
  ASSERT_TRUE(node(1).lease_read_index(cluster_->now).has_value());
  isolate(1);
  cluster_->now = cluster_->now + Duration::millis(200);  // node 1 does not even tick
  campaign(2);
  cluster_->run_until_idle();
  ASSERT_EQ(node(2).role(), Role::kLeader);
  ASSERT_EQ(node(1).role(), Role::kLeader);
  EXPECT_FALSE(node(1).lease_read_index(cluster_->now).has_value());
}

// Timeouts differ like this during a rolling change from one timing preset to another.
TEST_F(PitfallTest, a_lease_does_not_outlast_the_shorter_election_timeouts_of_followers) {
  Options& options = cluster_->at(1).options;
  options.election_timeout_min = Duration::millis(300);
  options.election_timeout_max = Duration::millis(600);
  cluster_->crash(1);
  cluster_->start(1);
  pause(310);
  campaign(1);
  run(60);
  ASSERT_TRUE(node(1).lease_read_index(cluster_->now).has_value());
  isolate(1);
  cluster_->now = cluster_->now + Duration::millis(200);
  campaign(2);
  cluster_->run_until_idle();
  ASSERT_EQ(node(2).role(), Role::kLeader);
  ASSERT_EQ(node(1).role(), Role::kLeader);
  EXPECT_FALSE(node(1).lease_read_index(cluster_->now).has_value());
}

TEST_F(PitfallTest, a_lease_ends_when_leadership_is_handed_over) {
  ASSERT_TRUE(node(1).lease_read_index(cluster_->now).has_value());
  ASSERT_TRUE(node(1).transfer_leadership(NodeId(2), cluster_->now).ok());
  EXPECT_FALSE(node(1).lease_read_index(cluster_->now).has_value());
}

TEST_F(PitfallTest, a_replica_that_extended_a_lease_still_withholds_its_vote_after_a_restart) {
  cluster_->cuts = {{1, 3}, {3, 1}};
  run(160);
  cluster_->crash(2);
  cluster_->start(2);
  isolate(1);
  campaign(3);
  cluster_->run_until_idle();
  EXPECT_TRUE(node(1).lease_read_index(cluster_->now).has_value());
  EXPECT_NE(node(3).role(), Role::kLeader);
}

TEST_F(PitfallTest, a_follower_applies_no_entries_while_it_installs_a_snapshot) {
  isolate(3);
  for (const char* word : {"a", "b"}) {
    propose(1, word);
  }
  run(20);
  cluster_->take_snapshot(1, node(1).applied());
  cluster_->cuts.clear();
  cluster_->auto_io = false;
  node(1).on_link(NodeId(3), true, cluster_->now);
  cluster_->drain(1);
  deliver(1, 3);
  deliver(3, 1);
  ASSERT_TRUE(cluster_->io_one(1));
  cluster_->drain(1);
  deliver(1, 3);
  // The owner is still storing the last chunk when a new leader, which has all entries, appends.
  ASSERT_TRUE(node(1).transfer_leadership(NodeId(2), cluster_->now).ok());
  cluster_->drain(1);
  cluster_->run_until_idle();
  ASSERT_EQ(node(2).role(), Role::kLeader);
  run(60);
  EXPECT_EQ(cluster_->at(3).machine.applied, Index(1)) << "nothing is applied meanwhile";
  ASSERT_TRUE(cluster_->io_one(3));
  cluster_->auto_io = true;
  cluster_->drain(3);
  run(200);
  EXPECT_EQ(cluster_->at(3).machine.words, cluster_->at(2).machine.words);
}

TEST_F(PitfallTest, an_entry_of_an_older_term_is_not_committed_by_counting) {
  build(5, 100);
  propose(1, "two");
  deliver(1, 2);
  cluster_->network.clear();
  cluster_->crash(1);
  cluster_->start(1);
  pause(310);
  isolate(4);
  isolate(5);
  campaign(2);
  for (int round = 0; round < 2; ++round) {
    for (const uint32_t other : {1u, 3u}) {
      deliver(2, other);
    }
    for (const uint32_t other : {1u, 3u}) {
      deliver(other, 2);
    }
  }
  ASSERT_EQ(node(2).role(), Role::kLeader);
  deliver(2, 1);  // replica 1 has the old entry and accepts the new one
  deliver(1, 2);
  // The leader probes replica 3 for where the logs diverge, then sends it only the old entry.
  deliver(2, 3);
  deliver(3, 2);
  deliver(2, 3, 1);
  deliver(3, 2);
  ASSERT_EQ(node(3).last_index(), Index(2));
  EXPECT_EQ(node(2).commit(), Index(1)) << "three of five have entry 2, of term 1";
  cluster_->run_until_idle();
  EXPECT_EQ(node(2).commit(), Index(3));
}

TEST_F(PitfallTest, an_acknowledgement_of_a_replaced_entry_does_not_count_for_the_new_entry) {
  isolate(1);
  cluster_->slow.insert(1);
  propose(1, "old");
  cluster_->network.clear();
  pause(200);
  cluster_->cuts.clear();
  campaign(2);
  cluster_->run_until_idle();
  ASSERT_EQ(node(2).role(), Role::kLeader);
  ASSERT_EQ(node(1).term_at(Index(2)), node(2).term());
  ASSERT_TRUE(cluster_->persist_one(1));
  cluster_->drain(1);
  EXPECT_FALSE(on_the_way<AppendAnswer>()) << "that was the old entry's completion";
  while (cluster_->persist_one(1)) {
    cluster_->drain(1);
  }
  EXPECT_TRUE(on_the_way<AppendAnswer>());
}

// No leader sends such a message, but it must not crash the process.
TEST_F(PitfallTest, a_snapshot_with_term_zero_is_ignored) {
  isolate(3);
  SnapshotChunk piece;
  piece.snapshot = {Index(100), Term(), node(3).config()};
  piece.data = Buffer::copy("100|");
  piece.last = true;
  node(3).step({NodeId(1), NodeId(3), node(3).term(), InstallSnapshot{Boxed(std::move(piece))}},
               cluster_->now);
  cluster_->drain(3);
  EXPECT_EQ(node(3).first_index(), Index(1));
}

// Each message takes longer than the election timeout, so each election aborts the previous one
// unless the replicas back off.
TEST_F(PitfallTest, a_leader_is_elected_even_if_voting_takes_longer_than_the_election_timeout) {
  constexpr Duration kStep = Duration::millis(10);
  constexpr size_t kStepsOnTheWay = 35;
  cluster_->crash(1);
  cluster_->crash(2);
  cluster_->crash(3);
  cluster_->network.clear();
  for (uint32_t id = 1; id <= 3; ++id) {
    cluster_->start(id);
  }
  std::deque<std::deque<Message>> on_the_way(kStepsOnTheWay);
  size_t steps = 0;
  const auto step = [&] {
    cluster_->advance(kStep, false);
    on_the_way.push_back(std::move(cluster_->network));
    cluster_->network.clear();
    for (Message& message : on_the_way.front()) {
      cluster_->deliver(std::move(message));
    }
    on_the_way.pop_front();
  };
  for (; steps < 6'000 && cluster_->leader() == 0; ++steps) {
    step();
  }
  EXPECT_LT(steps, 3'000u) << "nobody led after 30 s";
  const uint32_t leader = cluster_->leader();
  const Term term = node(leader).term();
  for (steps = 0; steps < 400 && cluster_->leader() == leader; ++steps) {
    step();
  }
  EXPECT_EQ(steps, 400u) << "the leader gave up before it could hear the others";
  EXPECT_EQ(node(leader).term(), term);
}

// Sending a chunk to node 3 takes longer than the election timeout. Heartbeats queue behind the
// chunk, and the follower responds to them while it is still storing it. If the leader resent the
// chunk on each such response, most of its traffic would be duplicates.
TEST_F(PitfallTest, a_slow_link_carries_the_chunks_of_a_snapshot_about_once) {
  build(3, 1 << 20, 10);
  isolate(3);
  for (int i = 0; i < 20; ++i) {
    propose(1, "word" + std::to_string(10 + i));
    run(10);
  }
  cluster_->take_snapshot(1, node(1).last_index());
  cluster_->cuts.clear();
  node(1).on_link(NodeId(3), true, cluster_->now);
  cluster_->drain(1);
  cluster_->auto_io = false;
  constexpr Duration kChunkTakes = Duration::millis(500);
  const Instant end = cluster_->now + Duration::seconds(60);
  std::deque<std::pair<Instant, Message>> link;  // messages with their arrival times
  Instant free_at = cluster_->now;
  size_t chunks = 0;
  while (cluster_->now < end && node(3).first_index() == Index(1)) {
    for (Message& message : std::exchange(cluster_->network, {})) {
      if (message.to != NodeId(3)) {
        cluster_->deliver(std::move(message));
        continue;
      }
      const bool is_chunk = message.as<InstallSnapshot>() != nullptr;
      chunks += is_chunk ? 1 : 0;
      free_at = std::max(free_at, cluster_->now) + (is_chunk ? kChunkTakes : Duration());
      link.emplace_back(free_at, std::move(message));
    }
    for (const uint32_t id : {1, 3}) {
      (void)cluster_->io_one(id);
      cluster_->drain(id);
    }
    while (!link.empty() && link.front().first <= cluster_->now) {
      cluster_->deliver(std::move(link.front().second));
      link.pop_front();
    }
    cluster_->advance(Duration::millis(10), false);
  }
  const size_t needed = cluster_->at(1).durable.image.size() / 10 + 1;
  EXPECT_GE(needed, 10u);
  EXPECT_NE(node(3).first_index(), Index(1)) << "it is not installed after a minute";
  EXPECT_LE(chunks, needed + 4);
}

// This happens during a rolling change to a longer lease.
TEST_F(PitfallTest, a_lease_lasts_no_longer_than_the_other_voters_withhold_their_votes) {
  build(3);
  run(200);
  const auto has_lease = [this] {
    return node(1).lease_read_index(cluster_->now + Duration::millis(70)).has_value();
  };
  EXPECT_TRUE(has_lease());
  node(1).set_timing({.round_trip = {}, .leader_stickiness = Duration::millis(70)});
  run(200);
  EXPECT_FALSE(has_lease());
}

}  // namespace
}  // namespace quorate::raft::testing
