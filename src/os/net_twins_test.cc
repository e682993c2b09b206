// SPDX-License-Identifier: Apache-2.0
// Tests of two processes that claim the same node id.
#include "os/threaded_node_test.h"

namespace quorate::os {
namespace {

TEST(Net, another_process_of_a_node_is_refused_until_the_first_is_gone) {
  struct Row {
    const char* how;
    Duration dead_after;
    bool closes;
  };
  const Row rows[] = {
      {"its connection is closed", Duration::seconds(60), true},
      {"it is silent", Duration::millis(500), false},
  };
  for (const Row& row : rows) {
    Net::Options options = options_of(1);
    options.dead_after = row.dead_after;
    ThreadedNode station(options);
    auto first = std::make_unique<RawPeer>(station.port());
    first->greet(Hello{kWireVersion, kCluster, 5, NodeId(2), NodeId(1)});
    ASSERT_TRUE(wait_until([&] { return station.linked(NodeId(2)); }));
    RawPeer second(station.port());
    second.greet(Hello{kWireVersion, kCluster, 6, NodeId(2), NodeId(1)});
    EXPECT_TRUE(wait_until([&] { return second.closed(); })) << row.how;
    EXPECT_EQ(station.counters().refused_duplicate_ids, 1u) << row.how;
    EXPECT_EQ(station.ups(NodeId(2)), 1) << row.how;
    if (row.closes) {
      first.reset();
    }
    EXPECT_TRUE(wait_until([&] { return station.downs(NodeId(2)) == 1; })) << row.how;
    RawPeer third(station.port());
    third.greet(Hello{kWireVersion, kCluster, 6, NodeId(2), NodeId(1)});
    third.say(framed("I am the new one"));
    EXPECT_TRUE(wait_until([&] { return station.frames(NodeId(2)).size() == 1; })) << row.how;
  }
}

TEST(Net, a_duplicate_process_learns_of_the_first_and_connects_after_it_exits) {
  for (const uint32_t number : {2, 4}) {  // below and above the peer's id
    ThreadedNode peer(options_of(3));
    ThreadedNode second(options_of(number));
    expect_that_the_second_waits(peer, std::make_unique<ThreadedNode>(options_of(number)), second);
  }
}

TEST(Net, a_duplicate_process_is_also_refused_on_outgoing_connections) {
  ThreadedNode first(options_of(2));
  ThreadedNode second(options_of(2));
  ThreadedNode peer(options_of(1));
  peer.meet(second);  // the peer is about to dial when `first` connects
  first.meet(peer);
  ASSERT_TRUE(wait_until([&] { return peer.linked(NodeId(2)); }));
  second.meet(peer);
  EXPECT_TRUE(wait_until([&] {
    return first.counters().refused_duplicate_ids + second.counters().refused_duplicate_ids >= 3;
  }));
  EXPECT_EQ(peer.ups(NodeId(2)), 1);
  EXPECT_NE(first.linked(NodeId(1)), second.linked(NodeId(1)));
}

TEST(Net, a_duplicate_process_uses_no_peer_while_any_peer_refuses_it) {
  ThreadedNode knows(options_of(1));
  ThreadedNode has_just_started(options_of(3));
  ThreadedNode first(options_of(2));
  first.meet(knows);
  ASSERT_TRUE(linked_both_ways(first, knows));
  ThreadedNode second(options_of(2));
  second.meet(has_just_started);
  ASSERT_TRUE(linked_both_ways(second, has_just_started));
  second.meet(knows);
  EXPECT_TRUE(wait_until([&] { return second.downs(NodeId(3)) == 1; }));
  // `second` retries
  EXPECT_TRUE(wait_until([&] { return has_just_started.ups(NodeId(2)) >= 3; }));
  EXPECT_EQ(second.ups(NodeId(3)), 1);
  EXPECT_EQ(second.ups(NodeId(1)), 0);
  EXPECT_TRUE(linked_both_ways(first, knows));
}

}  // namespace
}  // namespace quorate::os
