// SPDX-License-Identifier: Apache-2.0
#include "node/runtime/peers.h"

#include <gtest/gtest.h>

#include "node/part_test.h"

namespace quorate::node {
namespace {

struct CountingNet final : env::Net {
  void set_handler(env::NetHandler*) override {}
  void set_peer(NodeId, const std::string&) override {}
  void remove_peer(NodeId) override {}
  bool send(NodeId, std::string frame) override {
    last_frame = std::move(frame);
    return ++in_order > 0;
  }
  bool send_urgent(NodeId, std::string) override { return ++first > 0; }
  [[nodiscard]] size_t queued_bytes(NodeId) const override { return queued; }
  std::string last_frame;
  size_t in_order = 0;
  size_t first = 0;
  size_t queued = 0;
};

class PeersTest : public ComponentTest {
 protected:
  bool record_heartbeat(NodeId from, uint64_t incarnation) {
    std::string beat;
    rpc::LivenessTracker({}, incarnation, 1).write_heartbeat(beat);
    return peers_.on_heartbeat(from, beat, true);
  }
  // Sends heartbeats, and returns the number of peers that got one.
  size_t beat() {
    peers_.send_heartbeats("", true);
    outboxes_.flush();
    return std::exchange(wire_.in_order, 0);
  }

  CountingNet wire_;
  PeerOutboxes outboxes_{wire_, context_.counters};
  Peers peers_{context_, outboxes_, 1, 2};
};

TEST_F(PeersTest, a_peer_that_appears_restarts_or_falls_silent_is_reported_once) {
  const NodeId peer(2);
  EXPECT_TRUE(record_heartbeat(peer, 7));
  EXPECT_FALSE(record_heartbeat(peer, 7));
  EXPECT_TRUE(record_heartbeat(peer, 8));
  EXPECT_EQ(peers_.level_of(peer), 1);
  EXPECT_EQ(peers_.level_of(NodeId(1)), 2);
  pass(options_.raft.election_timeout_max * 2);
  EXPECT_EQ(peers_.take_timed_out(), std::vector{peer});
  EXPECT_TRUE(peers_.take_timed_out().empty());
}

TEST_F(PeersTest, in_a_large_cluster_only_closely_related_peers_get_every_heartbeat) {
  for (uint32_t id = 2; id < 22; ++id) {
    EXPECT_TRUE(peers_.add(NodeId(id)));
  }
  peers_.mark_active(NodeId(5));
  EXPECT_EQ(beat(), 20u);
  EXPECT_EQ(beat(), 1u);
  pass(Duration::seconds(1));
  EXPECT_EQ(beat(), 20u);
}

TEST_F(PeersTest, a_write_rate_limit_requested_by_a_voter_applies_only_while_it_is_alive) {
  const NodeId peer(2);
  EXPECT_TRUE(peers_.add(peer));
  // This node's own heartbeat comes back as that of its peer.
  peers_.own_report().write_rate_max = 5'000;
  beat();
  const Buffer frame = Buffer::copy(wire_.last_frame);
  rpc::FrameReader reader(frame);
  rpc::FrameItem heartbeat;
  ASSERT_TRUE(reader.next(heartbeat));
  EXPECT_TRUE(peers_.on_heartbeat(peer, heartbeat.bytes.view(), true));
  peers_.own_report().write_rate_max = 0;
  beat();
  raft::Config members;
  members.voters = {NodeId(1)};
  EXPECT_EQ(peers_.write_rate_max(members), 0u);
  members.voters.push_back(peer);
  EXPECT_EQ(peers_.write_rate_max(members), 5'000u);
  pass(options_.raft.election_timeout_max * 2);
  EXPECT_EQ(peers_.write_rate_max(members), 0u);
}

TEST(heartbeat_report, a_busy_loop_is_not_mistaken_for_a_slow_disk) {
  const auto report = [](int64_t flush_millis, int64_t sync_millis) {
    return HeartbeatReport{Duration::millis(flush_millis), Duration::millis(sync_millis)};
  };
  EXPECT_TRUE(report(100, 5).is_event_loop_busy());
  EXPECT_FALSE(report(100, 5).has_slower_disk_than(report(1, 1), 4));
  EXPECT_FALSE(report(100, 99).is_event_loop_busy());
  EXPECT_TRUE(report(100, 99).has_slower_disk_than(report(1, 1), 4));
  // A busy node may see too little of its syncs, but a very slow disk is still left for it.
  EXPECT_FALSE(report(100, 99).has_slower_disk_than(report(100, 5), 4));
  EXPECT_TRUE(report(500, 450).has_slower_disk_than(report(100, 5), 4));
}

TEST_F(PeersTest, short_messages_bypass_a_long_send_queue) {
  wire_.queued = limits::kFrameBytesTarget + 1;
  outboxes_.send(kGroup, raft::AppendAck{Term(1), Index(1), 0}, NodeId(2));
  outboxes_.flush();
  EXPECT_EQ(wire_.first, 1u);
  EXPECT_EQ(wire_.in_order, 0u);
}

}  // namespace
}  // namespace quorate::node
