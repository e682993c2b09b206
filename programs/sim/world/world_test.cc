// SPDX-License-Identifier: Apache-2.0
// Tests of virtual time, process lifetimes, clocks, timers and links.
#include "programs/sim/world/world.h"

#include <gtest/gtest.h>

#include <memory>

#include "programs/sim/world/net.h"

namespace quorate::sim {
namespace {

TEST(world, events_run_by_time_and_then_by_the_order_in_which_they_were_made) {
  World world(1);
  std::string order;
  world.schedule_after(Duration::millis(2), [&] { order += 'c'; });
  world.schedule_after(Duration::millis(1), [&] { order += 'a'; });
  world.schedule_after(Duration::millis(1), [&] { order += 'b'; });
  world.run_until(Instant() + Duration::seconds(1));
  EXPECT_EQ(order, "abc");
  EXPECT_EQ(world.events(), 3u);
  EXPECT_EQ(world.now(), Instant() + Duration::seconds(1));
}

TEST(world, the_events_of_a_terminated_process_never_run) {
  World world(1);
  const IncarnationId incarnation = world.begin_incarnation();
  bool ran = false;
  world.schedule_after(incarnation, Duration::millis(1), [&] { ran = true; });
  world.end_incarnation(incarnation);
  world.run_until(Instant() + Duration::seconds(1));
  EXPECT_FALSE(ran);
}

TEST(world, the_events_of_a_paused_process_run_in_order_when_it_resumes) {
  World world(1);
  const IncarnationId incarnation = world.begin_incarnation();
  std::string order;
  world.schedule_after(incarnation, Duration::millis(1), [&] { order += 'a'; });
  world.schedule_after(incarnation, Duration::millis(2), [&] { order += 'b'; });
  world.pause(incarnation);
  world.schedule_after(Duration::millis(5), [&] {
    EXPECT_EQ(order, "");
    world.resume(incarnation);
  });
  world.run_until(Instant() + Duration::seconds(1));
  EXPECT_EQ(order, "ab");
}

TEST(clock, runs_fast_or_slow_by_its_drift_and_never_back) {
  World world(1);
  DriftingClock model(world);
  model.set_drift(-40'000);
  Instant before = model.monotonic_now();
  const Instant start = before;
  for (int i = 0; i < 5000; ++i) {
    world.run_until(world.now() + Duration::nanos(777));
    ASSERT_GE(model.monotonic_now(), before);
    before = model.monotonic_now();
  }
  const int64_t elapsed = (world.now() - Instant()).nanos();
  EXPECT_NEAR(static_cast<double>((before - start).nanos()), static_cast<double>(elapsed) * 0.96,
              2.0);
}

TEST(clock, a_jump_moves_the_wall_clock_but_not_the_monotonic_clock) {
  World world(1);
  DriftingClock model(world);
  const Stamp wall = model.wall();
  const Instant local = model.monotonic_now();
  model.jump(Duration::seconds(-3600));
  EXPECT_EQ(model.monotonic_now(), local);
  EXPECT_EQ(model.wall(), wall - Duration::seconds(3600));
}

TEST(timer, fires_at_or_after_its_time_by_the_local_clock_whatever_the_drift) {
  for (const int64_t drift : {-40'000, -1, 0, 3, 40'000}) {
    World world(7);
    DriftingClock model(world);
    model.set_drift(drift);
    Timer timer(world, model, world.begin_incarnation());
    const Instant due = model.monotonic_now() + Duration::millis(150);
    Instant fired;
    timer.start(due, [&] { fired = model.monotonic_now(); });
    world.schedule_after(Duration::millis(70), [&] { model.set_drift(drift / 2 - 5); });
    world.run_until(Instant() + Duration::seconds(1));
    EXPECT_GE(fired, due);
    EXPECT_LT(fired, due + Duration::millis(5)) << drift;
  }
}

TEST(timer, a_cancelled_timer_does_not_fire) {
  World world(1);
  DriftingClock model(world);
  Timer timer(world, model, world.begin_incarnation());
  const env::TimerId id = timer.start(model.monotonic_now(), [] { FAIL(); });
  timer.cancel(id);
  world.run_until(Instant() + Duration::seconds(1));
}

TEST(timer, a_callback_deferred_by_a_deferred_callback_runs_in_the_next_loop_iteration) {
  World world(1);
  DriftingClock model(world);
  Timer timer(world, model, world.begin_incarnation());
  std::string order;
  timer.defer([&] {
    order += 'a';
    timer.defer([&] { order += 'c'; });
  });
  timer.defer([&] { order += 'b'; });
  EXPECT_EQ(order, "");
  world.run_until(Instant() + Duration::seconds(1));
  EXPECT_EQ(order, "abc");
}

struct Ear : env::NetHandler {
  void on_frame(NodeId from, std::string_view frame) override {
    heard += std::to_string(from.value()) + ":" + std::string(frame) + " ";
  }
  void on_link_state_change(NodeId peer, bool up) override {
    heard += (up ? "+" : "-") + std::to_string(peer.value()) + " ";
  }
  std::string heard;
};

struct Pair {
  explicit Pair(uint64_t seed) : world(seed), network(world) {
    a = std::make_unique<Net>(network, NodeId(1), life_a = world.begin_incarnation());
    b = std::make_unique<Net>(network, NodeId(2), life_b = world.begin_incarnation());
    a->set_handler(&ear_a);
    b->set_handler(&ear_b);
    a->set_peer(NodeId(2), Network::address_of(NodeId(2)));
    b->set_peer(NodeId(1), Network::address_of(NodeId(1)));
    run(Duration::millis(10));
  }
  void run(Duration duration) { world.run_until(world.now() + duration); }

  World world;
  Network network;
  IncarnationId life_a, life_b;
  Ear ear_a, ear_b;
  std::unique_ptr<Net> a, b;
};

TEST(net, frames_arrive_in_order_on_a_healthy_link) {
  Pair pair(3);
  for (const char* frame : {"x", "y", "z"}) {
    EXPECT_TRUE(pair.a->send(NodeId(2), frame));
  }
  pair.run(Duration::seconds(1));
  EXPECT_EQ(pair.ear_b.heard, "+1 1:x 1:y 1:z ");
}

TEST(net, a_one_way_partition_drops_one_direction_and_then_breaks_the_link_at_the_sender) {
  Pair pair(3);
  pair.network.cut(NodeId(1), NodeId(2));
  EXPECT_TRUE(pair.a->send(NodeId(2), "lost"));
  EXPECT_TRUE(pair.b->send(NodeId(1), "heard"));
  pair.run(Duration::millis(300));
  EXPECT_EQ(pair.ear_b.heard, "+1 ");
  EXPECT_EQ(pair.ear_a.heard, "+2 2:heard ");
  pair.run(Duration::seconds(5));
  EXPECT_EQ(pair.ear_a.heard, "+2 2:heard -2 ");
  EXPECT_FALSE(pair.a->send(NodeId(2), "refused"));
  pair.network.heal_all();
  pair.run(Duration::seconds(1));
  EXPECT_TRUE(pair.a->send(NodeId(2), "again"));
  pair.run(Duration::seconds(1));
  EXPECT_EQ(pair.ear_b.heard, "+1 1:again ");
}

TEST(net, the_end_of_a_process_breaks_the_links_of_its_peers) {
  Pair pair(3);
  pair.world.end_incarnation(pair.life_b);
  pair.b.reset();
  pair.run(Duration::millis(100));
  EXPECT_EQ(pair.ear_a.heard, "+2 -2 ");
}

// Without the reset, the new process would receive frames from peers that it has no link to, and
// could not reply.
TEST(net, a_link_to_a_process_that_died_silently_is_reset_and_reconnected) {
  Pair pair(3);
  pair.network.cut(NodeId(1), NodeId(2));
  pair.network.cut(NodeId(2), NodeId(1));
  pair.world.end_incarnation(pair.life_b);
  pair.b.reset();
  pair.network.heal_all();
  pair.life_b = pair.world.begin_incarnation();
  pair.b = std::make_unique<Net>(pair.network, NodeId(2), pair.life_b);
  Ear watcher_sink;
  pair.b->set_handler(&watcher_sink);
  EXPECT_TRUE(pair.a->send(NodeId(2), "to the one before"));
  pair.run(Duration::seconds(1));
  EXPECT_EQ(pair.ear_a.heard, "+2 -2 +2 ");
  EXPECT_EQ(watcher_sink.heard, "+1 ");
  EXPECT_TRUE(pair.a->send(NodeId(2), "x"));
  EXPECT_TRUE(pair.b->send(NodeId(1), "y"));
  pair.run(Duration::seconds(1));
  EXPECT_EQ(pair.ear_a.heard, "+2 -2 +2 2:y ");
  EXPECT_EQ(watcher_sink.heard, "+1 1:x ");
}

// Without the reset, a node that closed an accepted link during a partition, and cannot dial the
// peer, would receive frames forever without being able to reply.
TEST(net, a_half_open_link_is_reset_and_reconnected) {
  Pair pair(3);
  pair.b->remove_peer(NodeId(1));
  pair.run(Duration::seconds(1));
  ASSERT_TRUE(pair.b->send(NodeId(1), "called again"));
  pair.network.cut(NodeId(1), NodeId(2));
  pair.network.cut(NodeId(2), NodeId(1));
  ASSERT_TRUE(pair.b->send(NodeId(1), "lost"));
  pair.run(Duration::seconds(10));
  ASSERT_FALSE(pair.b->send(NodeId(1), "closed"));
  pair.network.heal_all();
  ASSERT_TRUE(pair.a->send(NodeId(2), "from an end that heard nothing of it"));
  pair.run(Duration::seconds(2));
  EXPECT_TRUE(pair.b->send(NodeId(1), "here"));
  pair.run(Duration::seconds(1));
  EXPECT_TRUE(pair.ear_a.heard.ends_with("-2 +2 2:here ")) << pair.ear_a.heard;
}

TEST(net, frames_from_an_old_process_are_dropped_once_its_successor_is_connected) {
  Pair pair(3);
  LinkParameters slow = pair.network.parameters();
  slow.delay_min = slow.delay_max = Duration::millis(500);
  pair.network.set_parameters(slow);
  EXPECT_TRUE(pair.b->send(NodeId(1), "late"));
  pair.world.end_incarnation(pair.life_b);
  pair.b.reset();
  pair.life_b = pair.world.begin_incarnation();
  pair.b = std::make_unique<Net>(pair.network, NodeId(2), pair.life_b);
  Ear watcher_sink;
  pair.b->set_handler(&watcher_sink);
  pair.b->set_peer(NodeId(1), Network::address_of(NodeId(1)));
  pair.run(Duration::seconds(1));
  EXPECT_EQ(pair.ear_a.heard.find("late"), std::string::npos) << pair.ear_a.heard;
  EXPECT_TRUE(pair.b->send(NodeId(1), "new"));
  pair.run(Duration::seconds(1));
  EXPECT_TRUE(pair.ear_a.heard.ends_with("2:new ")) << pair.ear_a.heard;
}

struct Answering : Ear {
  void on_frame(NodeId from, std::string_view frame) override {
    Ear::on_frame(from, frame);
    EXPECT_TRUE(net->send(from, "answer"));
  }
  Net* net = nullptr;
};

struct Asking : Ear {
  void on_link_state_change(NodeId peer, bool up) override {
    Ear::on_link_state_change(peer, up);
    EXPECT_TRUE(net->send(peer, "question"));
  }
  Net* net = nullptr;
};

TEST(net, a_node_in_reconnect_backoff_can_respond_at_once_on_an_incoming_link) {
  for (uint64_t seed = 1; seed <= 20; ++seed) {
    World world(seed);
    Network network(world);
    Net called(network, NodeId(2), world.begin_incarnation());
    Answering answering;
    answering.net = &called;
    called.set_handler(&answering);
    called.set_peer(NodeId(1), Network::address_of(NodeId(1)));
    world.run_until(Instant() + Duration::millis(100));
    Net caller(network, NodeId(1), world.begin_incarnation());
    Asking asking;
    asking.net = &caller;
    caller.set_handler(&asking);
    caller.set_peer(NodeId(2), Network::address_of(NodeId(2)));
    world.run_until(world.now() + Duration::seconds(1));
    EXPECT_EQ(asking.heard, "+2 2:answer ") << "seed " << seed;
  }
}

TEST(net, a_full_send_queue_refuses_frames) {
  Pair pair(3);
  LinkParameters model;
  model.bytes_per_second = 1000;
  model.queue_bytes_max = 100;
  pair.network.set_parameters(model);
  EXPECT_TRUE(pair.a->send(NodeId(2), std::string(90, 'x')));
  EXPECT_EQ(pair.a->queued_bytes(NodeId(2)), 90u);
  EXPECT_FALSE(pair.a->send(NodeId(2), std::string(20, 'x')));
  pair.run(Duration::seconds(1));
  EXPECT_EQ(pair.a->queued_bytes(NodeId(2)), 0u);
}

TEST(net, frames_may_be_lost_doubled_and_reordered_and_equal_seeds_give_equal_runs) {
  const auto run = [](uint64_t seed) {
    Pair pair(seed);
    LinkParameters model;
    model.loss_ppm = model.duplicate_ppm = model.reorder_ppm = 200'000;
    pair.network.set_parameters(model);
    for (int i = 0; i < 200; ++i) {
      pair.a->send(NodeId(2), std::to_string(i));
    }
    pair.run(Duration::seconds(1));
    EXPECT_GT(pair.network.stats().lost, 0u);
    EXPECT_GT(pair.network.stats().duplicated, 0u);
    EXPECT_GT(pair.network.stats().reordered, 0u);
    return std::pair(pair.ear_b.heard, pair.world.hash());
  };
  EXPECT_EQ(run(5), run(5));
  EXPECT_NE(run(5), run(6));
}

}  // namespace
}  // namespace quorate::sim
