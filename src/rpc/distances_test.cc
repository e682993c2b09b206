// SPDX-License-Identifier: Apache-2.0
// Tests of measuring round-trip times with echoes, and of frame compression.
#include "rpc/heartbeat.h"

#include <gtest/gtest.h>

#include <vector>

#include "rpc/compressing_net.h"

namespace quorate::rpc {
namespace {

// Two nodes whose clocks are an hour apart.
class RoundTripTimesTest : public ::testing::Test {
 protected:
  void exchange(int64_t round_trip_millis, int times = 1) {
    const Duration way = Duration::micros(round_trip_millis * 500);
    const Duration apart = Duration::seconds(3'600);
    for (int i = 0; i < times; ++i) {
      std::string there;
      std::string back;
      near.write(NodeId(2), {}, now, there);
      (void)far.on_item(NodeId(1), there, now + way + apart);
      now = now + way + Duration::millis(50);
      far.write(NodeId(1), {}, now + apart, back);
      now = now + way;
      changes +=
          near.on_item(NodeId(2), back, now) == RoundTripTimes::UpdateResult::kChanged ? 1 : 0;
    }
  }

  RoundTripTimes near;
  RoundTripTimes far;
  Instant now = Instant() + Duration::seconds(1);
  int changes = 0;
};

TEST_F(RoundTripTimesTest, the_round_trip_time_excludes_the_time_that_the_peer_held_the_echo) {
  EXPECT_FALSE(near.measured_rtt(NodeId(2)).has_value());
  exchange(150);
  EXPECT_EQ(near.measured_rtt(NodeId(2)), Duration::millis(150));
  EXPECT_EQ(near.max_rtt(), Duration::millis(150));
  exchange(145, 100);
  EXPECT_EQ(changes, 1) << "jitter changes no time-out";
}

TEST_F(RoundTripTimesTest, a_longer_route_raises_the_round_trip_estimate_but_a_pause_does_not) {
  exchange(1, 10);
  exchange(2'000);
  exchange(1, 10);
  EXPECT_EQ(changes, 0);
  exchange(200, 30);
  EXPECT_EQ(near.effective_rtt(NodeId(2)), Duration::millis(200));
  exchange(900, 10);
  EXPECT_EQ(near.effective_rtt(NodeId(2)), RoundTripTimes::kRoundTripTimeMax);
}

// Hands each frame back to its sender.
class Mirror final : public env::Net, public env::NetHandler {
 public:
  void set_handler(env::NetHandler* handler) override { above = handler; }
  void set_peer(NodeId, const std::string&) override {}
  void remove_peer(NodeId) override {}
  bool send(NodeId peer, std::string frame) override {
    on_wire = frame;
    above->on_frame(peer, frame);
    return true;
  }
  size_t queued_bytes(NodeId) const override { return 0; }
  void on_frame(NodeId, std::string_view frame) override { arrived = frame; }
  void on_link_state_change(NodeId, bool) override {}

  env::NetHandler* above = nullptr;
  std::string on_wire;
  std::string arrived;
};

TEST(frame_compression, large_frames_to_chosen_peers_are_smaller_on_the_wire) {
  Mirror mirror;
  CompressingNet net(mirror, [](NodeId peer) { return peer == NodeId(2); });
  net.set_handler(&mirror);
  const auto wire_bytes = [&](uint32_t peer, size_t bytes) {
    EXPECT_TRUE(net.send(NodeId(peer), std::string(bytes, 1)));
    EXPECT_EQ(mirror.arrived, std::string(bytes, 1));
    return mirror.on_wire.size();
  };
  EXPECT_EQ(wire_bytes(2, 4'000), 4'000u);
  EXPECT_EQ(wire_bytes(3, 100'000), 100'000u);
  EXPECT_LT(wire_bytes(2, 100'000), 1'000u);
  const std::string cut = mirror.on_wire.substr(0, mirror.on_wire.size() - 1);
  mirror.above->on_frame(NodeId(2), cut);
  EXPECT_EQ(mirror.arrived, cut) << "the node finds it damaged";
}

}  // namespace
}  // namespace quorate::rpc
