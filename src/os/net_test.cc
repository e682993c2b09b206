// SPDX-License-Identifier: Apache-2.0
#include "os/net.h"

#include "base/limits.h"
#include "base/prng.h"
#include "os/threaded_node_test.h"
#include "testing/seed.h"

namespace quorate::os {
namespace {

TEST(Net, frames_arrive_whole_and_in_order_in_both_directions) {
  ThreadedNode a(options_of(1));
  ThreadedNode b(options_of(2));
  a.meet(b);
  b.meet(a);
  ASSERT_TRUE(linked_both_ways(a, b));
  Prng prng(testing::seed(5));
  std::vector<std::string> sent;
  for (int i = 0; i < 400; ++i) {
    const size_t size = 1 + prng.below(i % 10 == 0 ? 400'000 : 2'000);
    sent.push_back(std::string(size, static_cast<char>('a' + i % 26)) + std::to_string(i));
  }
  a.on_loop([&](Net& net) {
    for (const std::string& frame : sent) {
      EXPECT_TRUE(net.send(NodeId(2), frame));
    }
  });
  for (const std::string& frame : sent) {
    EXPECT_TRUE(b.send(NodeId(1), frame));
  }
  EXPECT_TRUE(wait_until([&] {
    return a.frames(NodeId(2)).size() == sent.size() && b.frames(NodeId(1)).size() == sent.size();
  }));
  EXPECT_EQ(a.frames(NodeId(2)), sent);
  EXPECT_EQ(b.frames(NodeId(1)), sent);
}

TEST(Net, frames_of_one_loop_iteration_are_sent_in_one_system_call) {
  Net::Options options = options_of(1);
  options.keepalive_interval = Duration::seconds(60);
  ThreadedNode a(options);
  ThreadedNode b(options_of(2));
  a.meet(b);
  ASSERT_TRUE(linked_both_ways(a, b));
  const uint64_t before = a.counters().writes;
  a.on_loop([](Net& net) {
    for (int i = 0; i < 50; ++i) {
      net.send(NodeId(2), "frame");
    }
  });
  EXPECT_TRUE(wait_until([&] { return b.frames(NodeId(1)).size() == 50; }));
  EXPECT_EQ(a.counters().writes - before, 1u);
}

TEST(Net, the_loop_runs_other_work_between_slow_frames) {
  constexpr size_t kFrames = 60;
  ThreadedNode a(options_of(1));
  ThreadedNode b(options_of(2));
  a.meet(b);
  ASSERT_TRUE(linked_both_ways(a, b));
  b.busy_ms = 5;
  a.on_loop([](Net& net) {
    for (size_t i = 0; i < kFrames; ++i) {
      EXPECT_TRUE(net.send(NodeId(2), "a little"));
    }
  });
  EXPECT_TRUE(wait_until([&] { return b.frames(NodeId(1)).size() == kFrames; }));
  EXPECT_GT(b.come_at_once, 0u);
  EXPECT_LT(b.come_at_once, kFrames / 2);
}

TEST(Net, two_nodes_that_dial_each_other_keep_one_link) {
  for (int round = 0; round < 10; ++round) {
    ThreadedNode a(options_of(1));
    ThreadedNode b(options_of(2));
    const std::string address_a = a.address();
    const std::string address_b = b.address();
    std::thread other([&] { a.set_peer(NodeId(2), address_b); });
    if (round % 2 == 0) {
      // about when the higher id would dial
      std::this_thread::sleep_for(std::chrono::milliseconds(29));
    }
    b.set_peer(NodeId(1), address_a);
    other.join();
    ASSERT_TRUE(linked_both_ways(a, b));
    EXPECT_TRUE(wait_until([&] {
      const Net::Counters ca = a.counters();
      const Net::Counters cb = b.counters();
      a.send(NodeId(2), "x");
      b.send(NodeId(1), "x");
      return ca.links_up - ca.links_down == 1 && cb.links_up - cb.links_down == 1 &&
             !a.frames(NodeId(2)).empty() && !b.frames(NodeId(1)).empty();
    }));
  }
}

TEST(Net, a_link_comes_back_after_the_peer_has_restarted) {
  ThreadedNode a(options_of(1));
  Net::Options options = options_of(2);
  auto b = std::make_unique<ThreadedNode>(options);
  options.listen_address = b->address();
  a.meet(*b);
  ASSERT_TRUE(linked_both_ways(a, *b));
  b.reset();
  EXPECT_TRUE(wait_until([&] { return a.downs(NodeId(2)) == 1; }));
  EXPECT_FALSE(a.send(NodeId(2), "lost"));
  b = std::make_unique<ThreadedNode>(options);
  ASSERT_TRUE(linked_both_ways(a, *b));
  EXPECT_TRUE(a.send(NodeId(2), "again"));
  EXPECT_TRUE(wait_until([&] { return b->frames(NodeId(1)).size() == 1; }));
  EXPECT_EQ(a.ups(NodeId(2)), 2);
}

// All nodes of a cluster have moved. Each has the new addresses in its configuration, but then
// reads the old ones from the cluster map in its log.
TEST(Net, a_peer_is_found_under_either_of_two_addresses) {
  for (const bool right_one_first : {true, false}) {
    ThreadedNode a(options_of(1));
    ThreadedNode b(options_of(2));
    const std::string gone = ThreadedNode(options_of(3)).address();
    const std::string right = b.address();
    a.on_loop([&](Net& net) {
      net.set_peer(NodeId(2), right_one_first ? right : gone);
      net.set_peer(NodeId(2), right_one_first ? gone : right);
    });
    EXPECT_TRUE(linked_both_ways(a, b));
  }
}

TEST(Net, an_unknown_node_can_connect_and_get_a_response) {
  ThreadedNode member(options_of(1));
  member.echo = true;
  Net::Options options = options_of(9);
  options.cluster_id = 0;
  ThreadedNode joiner(options);
  joiner.meet(member);
  ASSERT_TRUE(linked_both_ways(joiner, member));
  joiner.send(NodeId(1), "may I join?");
  EXPECT_TRUE(wait_until([&] { return joiner.frames(NodeId(1)).size() == 1; }));
  EXPECT_EQ(joiner.frames(NodeId(1))[0], "echo may I join?");
}

TEST(Net, a_removed_peer_gets_no_frames_and_causes_no_callbacks) {
  ThreadedNode a(options_of(1));
  ThreadedNode b(options_of(2));
  a.meet(b);
  ASSERT_TRUE(linked_both_ways(a, b));
  a.on_loop([](Net& net) {
    net.remove_peer(NodeId(2));
    EXPECT_FALSE(net.send(NodeId(2), "x"));
  });
  EXPECT_TRUE(wait_until([&] { return b.downs(NodeId(1)) == 1; }));
  EXPECT_EQ(a.downs(NodeId(2)), 0);
  EXPECT_FALSE(a.linked(NodeId(2)));
}

TEST(Net, another_cluster_and_a_wrong_node_are_refused) {
  ThreadedNode a(options_of(1));
  Net::Options options = options_of(2);
  options.cluster_id = kCluster + 1;
  ThreadedNode foreign(options);
  ThreadedNode other(options_of(3));
  a.meet(foreign);
  a.set_peer(NodeId(4), other.address());
  EXPECT_TRUE(wait_until([&] { return a.counters().refused_hello >= 2; }));
  EXPECT_EQ(a.counters().links_up, 0u);
  EXPECT_FALSE(foreign.linked(NodeId(1)));
}

TEST(Net, damage_closes_the_link_and_is_counted) {
  struct Row {
    const char* what;
    std::string bytes;
    uint64_t Net::Counters::* counter;
  };
  std::string corrupt = framed("payload");
  corrupt.back() = 'X';
  const std::string oversized("\xff\xff\xff\x7f\x00\x00\x00\x00", 8);
  const Row rows[] = {
      {"a bad checksum", corrupt, &Net::Counters::corrupt},
      {"a frame above the bound", oversized, &Net::Counters::oversized},
  };
  for (const Row& row : rows) {
    ThreadedNode station(options_of(1));
    RawPeer stranger(station.port());
    stranger.greet(Hello{kWireVersion, kCluster, 5, NodeId(2), NodeId(1)});
    stranger.say(framed("good"));
    stranger.say(row.bytes);
    stranger.say(framed("never read"));
    EXPECT_TRUE(wait_until([&] { return stranger.closed(); })) << row.what;
    EXPECT_EQ(station.counters().*row.counter, 1u) << row.what;
    EXPECT_EQ(station.frames(NodeId(2)), std::vector<std::string>{"good"});
    EXPECT_TRUE(wait_until([&] { return station.downs(NodeId(2)) == 1; }));
  }
}

TEST(Net, a_connection_that_does_not_speak_the_protocol_is_closed) {
  ThreadedNode station(options_of(1));
  RawPeer browser(station.port());
  browser.say("GET / HTTP/1.1\r\nHost: localhost\r\n\r\n");
  EXPECT_TRUE(wait_until([&] { return browser.closed(); }));
  RawPeer newer(station.port());
  newer.greet(Hello{kWireVersion + 1, kCluster, 5, NodeId(2), NodeId(1)});
  EXPECT_TRUE(wait_until([&] { return newer.closed(); }));
  EXPECT_EQ(station.counters().refused_hello, 2u);
}

TEST(Net, a_connection_that_says_nothing_is_closed_and_does_not_block_others) {
  Net::Options options = options_of(1);
  options.connect_timeout = Duration::millis(100);
  ThreadedNode station(options);
  const uint16_t port = station.port();
  std::vector<std::unique_ptr<RawPeer>> mute;
  for (size_t i = 0; i < limits::kHandshakingLinksMax + 10; ++i) {
    mute.push_back(std::make_unique<RawPeer>(port));
  }
  RawPeer speaking(port);
  speaking.greet(Hello{kWireVersion, kCluster, 5, NodeId(2), NodeId(1)});
  EXPECT_TRUE(wait_until([&] { return station.linked(NodeId(2)); }));
  EXPECT_TRUE(wait_until([&] { return mute.front()->closed() && mute.back()->closed(); }));
}

TEST(Net, a_silent_link_is_closed_and_an_active_link_stays_open) {
  Net::Options options = options_of(1);
  options.keepalive_interval = Duration::millis(30);
  options.dead_after = Duration::millis(150);
  ThreadedNode a(options);
  options.self = NodeId(2);
  ThreadedNode b(options);
  a.meet(b);
  ASSERT_TRUE(linked_both_ways(a, b));
  RawPeer silent(a.port());
  silent.greet(Hello{kWireVersion, kCluster, 5, NodeId(3), NodeId(1)});
  EXPECT_TRUE(wait_until([&] { return a.downs(NodeId(3)) == 1; }));
  EXPECT_GE(a.counters().idle_timeouts, 1u);
  EXPECT_TRUE(linked_both_ways(a, b));
}

TEST(Net, the_queue_towards_a_peer_that_does_not_read_is_bounded) {
  Net::Options options = options_of(1);
  options.dead_after = Duration::seconds(60);
  ThreadedNode station(options);
  RawPeer stranger(station.port());
  stranger.greet(Hello{kWireVersion, kCluster, 5, NodeId(2), NodeId(1)});
  ASSERT_TRUE(wait_until([&] { return station.linked(NodeId(2)); }));
  const std::string frame(1024 * 1024, 'x');
  int sent = 0;
  while (sent < 200 && station.send(NodeId(2), frame)) {
    ++sent;
  }
  EXPECT_LT(sent, 200);
  EXPECT_GE(sent, 60);
  station.on_loop([&](Net& net) {
    EXPECT_LE(net.queued_bytes(NodeId(2)), limits::kPeerQueueBytesMax);
    EXPECT_EQ(net.counters().dropped_queue_full, 1u);
  });
}

TEST(Net, a_priority_frame_overtakes_only_ordinary_queued_frames) {
  ThreadedNode a(options_of(1));
  ThreadedNode b(options_of(2));
  a.meet(b);
  ASSERT_TRUE(linked_both_ways(a, b));
  std::promise<void> read;
  std::thread reader([&] { b.on_loop([&](Net&) { read.get_future().wait(); }); });
  constexpr size_t kGreat = 40;
  a.on_loop([&](Net& net) {
    for (size_t i = 0; i < kGreat; ++i) {
      EXPECT_TRUE(net.send(NodeId(2), std::string(1024 * 1024, static_cast<char>('A' + i))));
    }
    EXPECT_TRUE(net.send_urgent(NodeId(2), "one"));
    EXPECT_TRUE(net.send_urgent(NodeId(2), "two"));
  });
  read.set_value();
  reader.join();
  ASSERT_TRUE(wait_until([&] { return b.frames(NodeId(1)).size() == kGreat + 2; }));
  std::string order;
  for (const std::string& frame : b.frames(NodeId(1))) {
    order += frame.size() == 3 ? frame : frame.substr(0, 1);
  }
  const size_t words = order.find("onetwo");
  EXPECT_LT(words, kGreat / 2) << order;
  order.erase(words, 6);
  EXPECT_TRUE(std::is_sorted(order.begin(), order.end())) << order;
}

TEST(Net, empty_oversized_and_unroutable_frames_are_refused_and_counted) {
  ThreadedNode a(options_of(1));
  ThreadedNode b(options_of(2));
  EXPECT_FALSE(a.send(NodeId(2), "nobody there"));
  a.meet(b);
  ASSERT_TRUE(linked_both_ways(a, b));
  EXPECT_FALSE(a.send(NodeId(2), ""));
  EXPECT_FALSE(a.send(NodeId(2), std::string(limits::kFrameBytesMax + 1, 'x')));
  EXPECT_TRUE(a.send(NodeId(2), std::string(limits::kFrameBytesMax, 'x')));
  EXPECT_TRUE(wait_until([&] { return b.frames(NodeId(1)).size() == 1; }));
  EXPECT_EQ(a.counters().dropped_no_link, 1u);
  EXPECT_EQ(a.counters().dropped_bad_size, 2u);
}

TEST(Net, addresses_that_cannot_be_used_are_refused) {
  Loop loop;
  for (const char* listen : {"nonsense", "127.0.0.1:", "127.0.0.1:99999999", "192.0.2.1:7000"}) {
    Net::Options options = options_of(1);
    options.listen_address = listen;
    EXPECT_FALSE(Net::open(loop, options).ok()) << listen;
  }
  Net::Options nobody = options_of(0);
  EXPECT_EQ(Net::open(loop, nobody).status().code(), Code::kInvalidArgument);
}

TEST(Net, host_names_are_resolved) {
  ThreadedNode a(options_of(1));
  ThreadedNode b(options_of(2));
  a.set_peer(NodeId(2), "localhost:" + std::to_string(b.port()));
  EXPECT_TRUE(linked_both_ways(a, b));
}

}  // namespace
}  // namespace quorate::os
