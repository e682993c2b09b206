// SPDX-License-Identifier: Apache-2.0
#include "rpc/rpc_endpoint.h"

#include <gtest/gtest.h>

#include <deque>
#include <string>
#include <vector>

#include "base/codec.h"
#include "base/limits.h"

namespace quorate::rpc {
namespace {

class FakeClock final : public env::Clock {
 public:
  Instant now() const override { return now_; }
  Stamp wall() const override { return Stamp::from_micros(now_.nanos() / 1000); }
  Instant now_ = Instant::from_nanos(1'000'000);
};

class FakeTimer final : public env::Timer {
 public:
  explicit FakeTimer(FakeClock& clock) : clock_(clock) {}
  env::TimerId start(Instant when, Callback callback) override {
    timers_[++last_] = {when, std::move(callback)};
    return env::TimerId{last_};
  }
  void cancel(env::TimerId id) override { timers_.erase(static_cast<uint64_t>(id)); }
  void defer(Callback callback) override { deferred_.push_back(std::move(callback)); }
  void post(Callback callback) override { deferred_.push_back(std::move(callback)); }

  void advance(Duration duration) {
    clock_.now_ = clock_.now_ + duration;
    for (auto next = timers_.begin(); next != timers_.end();) {
      auto current = next++;
      if (current->second.first <= clock_.now_) {
        Callback callback = std::move(current->second.second);
        timers_.erase(current);
        callback();
      }
    }
  }
  void run_deferred() {
    while (!deferred_.empty()) {
      Callback callback = std::move(deferred_.front());
      deferred_.pop_front();
      callback();
    }
  }
  size_t timers() const { return timers_.size(); }

 private:
  FakeClock& clock_;
  std::map<uint64_t, std::pair<Instant, Callback>> timers_;
  std::deque<Callback> deferred_;
  uint64_t last_ = 0;
};

class FakeNet final : public env::Net {
 public:
  void set_handler(env::NetHandler*) override {}
  void set_peer(NodeId, const std::string&) override {}
  void remove_peer(NodeId) override {}
  bool send(NodeId peer, std::string frame) override {
    if (!up_) {
      return false;
    }
    sent_.emplace_back(peer, std::move(frame));
    return true;
  }
  size_t queued_bytes(NodeId) const override { return 0; }

  bool up_ = true;
  std::vector<std::pair<NodeId, std::string>> sent_;
};

// One side of a call: node 1 calls and node 2 serves. The test moves the frames between them.
struct Side {
  explicit Side(FakeClock& clock, FakeTimer& timer) : outbox(net), calls(clock, timer, outbox) {}
  FakeNet net;
  Outbox outbox;
  RpcEndpoint calls;
};

class RpcEndpointTest : public ::testing::Test {
 protected:
  RpcEndpointTest() : timer_(clock_), caller_(clock_, timer_), server_(clock_, timer_) {
    server_.calls.set_handler(
        [this](NodeId from, std::string_view request, RpcEndpoint::ResponseHandle answer) {
          EXPECT_EQ(from, NodeId(1));
          requests_.emplace_back(request);
          answers_.push_back(std::move(answer));
        });
  }

  void call(const std::string& request, Duration timeout = Duration::millis(100)) {
    caller_.calls.call(NodeId(2), request, timeout,
                       [this](const Status& status, std::string_view body) {
                         results_.push_back(status.ok() ? "ok " + std::string(body)
                                                        : std::string(info_of(status.code()).name));
                       });
  }

  static void deliver(Side& source, Side& target, NodeId from) {
    source.outbox.flush();
    for (auto& [peer, frame] : std::exchange(source.net.sent_, {})) {
      FrameReader reader(Buffer::adopt(std::move(frame)));
      FrameItem item;
      while (reader.next(item)) {
        if (item.kind == ItemKind::kRequest) {
          target.calls.on_request(from, item.bytes.view());
        } else {
          target.calls.on_answer(from, item.bytes.view());
        }
      }
      EXPECT_TRUE(reader.ok());
    }
  }
  void deliver_requests() { deliver(caller_, server_, NodeId(1)); }
  void deliver_answers() { deliver(server_, caller_, NodeId(2)); }

  FakeClock clock_;
  FakeTimer timer_;
  Side caller_;
  Side server_;
  std::vector<std::string> requests_;
  std::vector<RpcEndpoint::ResponseHandle> answers_;
  std::vector<std::string> results_;
};

using Strings = std::vector<std::string>;

TEST_F(RpcEndpointTest, responses_are_matched_to_their_calls_in_any_order) {
  call("a");
  call("b");
  call("c");
  deliver_requests();
  EXPECT_EQ(requests_, (Strings{"a", "b", "c"}));
  answers_[2]("C");
  answers_[0]("A");
  answers_[1].fail(Status(Code::kNotFound, "no b"));
  deliver_answers();
  EXPECT_EQ(results_, (Strings{"ok C", "ok A", "not_found"}));
  EXPECT_EQ(caller_.calls.pending(), 0u);
  EXPECT_EQ(timer_.timers(), 0u);
}

TEST_F(RpcEndpointTest, a_call_to_a_disconnected_peer_fails_as_unavailable) {
  caller_.net.up_ = false;
  call("a");
  caller_.outbox.flush();
  EXPECT_TRUE(results_.empty()) << "not inside flush";
  timer_.run_deferred();
  EXPECT_EQ(results_, (Strings{"unavailable"}));
  EXPECT_EQ(timer_.timers(), 0u);
}

TEST_F(RpcEndpointTest, a_large_call_to_a_disconnected_peer_fails_as_unavailable) {
  caller_.net.up_ = false;
  call("small");
  call(std::string(limits::kFrameBytesTarget, 'x'));
  EXPECT_TRUE(results_.empty());
  timer_.run_deferred();
  EXPECT_EQ(results_, (Strings{"unavailable", "unavailable"}));
}

TEST_F(RpcEndpointTest, a_dropped_frame_ends_only_the_calls_that_travelled_in_it) {
  call("sent");
  caller_.outbox.flush();
  caller_.net.up_ = false;
  call("dropped");
  caller_.outbox.flush();
  timer_.run_deferred();
  EXPECT_EQ(results_, (Strings{"unavailable"}));
  EXPECT_EQ(caller_.calls.pending(), 1u);
}

TEST_F(RpcEndpointTest, a_call_whose_link_breaks_after_it_was_sent_may_have_been_served) {
  call("sent");
  caller_.outbox.flush();
  call("not sent");
  caller_.calls.on_link_down(NodeId(2));
  EXPECT_EQ(results_, (Strings{"unknown_outcome"}));
  caller_.net.up_ = false;
  caller_.outbox.flush();
  timer_.run_deferred();
  EXPECT_EQ(results_, (Strings{"unknown_outcome", "unavailable"}));
}

TEST_F(RpcEndpointTest, a_broken_link_to_another_node_does_not_fail_a_call) {
  call("a");
  caller_.outbox.flush();
  caller_.calls.on_link_down(NodeId(1));
  caller_.calls.on_link_down(NodeId(3));
  EXPECT_TRUE(results_.empty());
}

TEST_F(RpcEndpointTest, a_call_times_out_as_unknown_outcome_and_its_late_response_is_ignored) {
  call("a", Duration::millis(10));
  deliver_requests();
  timer_.advance(Duration::millis(9));
  EXPECT_TRUE(results_.empty());
  timer_.advance(Duration::millis(1));
  EXPECT_EQ(results_, (Strings{"unknown_outcome"}));
  answers_[0]("late");
  deliver_answers();
  EXPECT_EQ(results_.size(), 1u);
  EXPECT_EQ(caller_.calls.counters().orphan_responses, 1u);
}

TEST_F(RpcEndpointTest, a_request_that_its_server_drops_ends_as_unknown) {
  call("a");
  deliver_requests();
  answers_.clear();
  deliver_answers();
  EXPECT_EQ(results_, (Strings{"unknown_outcome"}));
}

TEST_F(RpcEndpointTest, a_response_from_the_wrong_node_is_ignored) {
  call("a");
  deliver_requests();
  answers_[0]("A");
  deliver(server_, caller_, NodeId(3));
  EXPECT_TRUE(results_.empty());
  EXPECT_EQ(caller_.calls.counters().orphan_responses, 1u);
}

TEST_F(RpcEndpointTest, a_restarted_process_ignores_responses_to_its_predecessor) {
  call("a");
  deliver_requests();
  clock_.now_ = clock_.now_ + Duration::micros(1);
  Side later(clock_, timer_);
  later.calls.call(NodeId(2), "b", Duration::seconds(1),
                   [](const Status&, std::string_view) { FAIL(); });
  answers_[0]("A");
  deliver(server_, later, NodeId(2));
  EXPECT_EQ(later.calls.counters().orphan_responses, 1u);
}

TEST_F(RpcEndpointTest, too_many_open_calls_are_refused) {
  for (size_t i = 0; i < limits::kOutgoingRpcsMax; ++i) {
    call("");
  }
  EXPECT_EQ(caller_.calls.pending(), limits::kOutgoingRpcsMax);
  call("one too many");
  timer_.run_deferred();
  EXPECT_EQ(results_, (Strings{"resource_exhausted"}));
  deliver_requests();
  EXPECT_EQ(answers_.size(), limits::kIncomingRpcsPerPeerMax);
  deliver_answers();
  EXPECT_EQ(results_.size(), 1 + limits::kOutgoingRpcsMax - limits::kIncomingRpcsPerPeerMax);
  EXPECT_EQ(results_.back(), "resource_exhausted");
}

TEST_F(RpcEndpointTest, a_request_larger_than_a_frame_is_refused_at_once) {
  call(std::string(limits::kFrameBytesMax, 'x'));
  EXPECT_EQ(caller_.calls.pending(), 0u);
  timer_.run_deferred();
  EXPECT_EQ(results_, (Strings{"too_large"}));
  call("a");
  deliver_requests();
  answers_[0](std::string(limits::kFrameBytesMax, 'x'));
  deliver_answers();
  EXPECT_EQ(results_, (Strings{"too_large", "too_large"}));
}

TEST_F(RpcEndpointTest, a_response_handle_may_outlive_the_rpc_layer) {
  RpcEndpoint::ResponseHandle kept;
  {
    Side side(clock_, timer_);
    side.calls.set_handler([&](NodeId, std::string_view, RpcEndpoint::ResponseHandle answer) {
      kept = std::move(answer);
    });
    side.calls.on_request(NodeId(1), "12345678body");
    EXPECT_TRUE(kept);
  }
  kept("nobody is there");
}

TEST_F(RpcEndpointTest, a_callback_may_call_again) {
  int rounds = 0;
  std::function<void()> again = [&] {
    caller_.calls.call(NodeId(2), "x", Duration::millis(10), [&](const Status&, std::string_view) {
      if (++rounds < 3) {
        again();
      }
    });
  };
  again();
  caller_.outbox.flush();
  caller_.calls.on_link_down(NodeId(2));
  EXPECT_EQ(rounds, 1);
  caller_.net.up_ = false;
  caller_.outbox.flush();
  timer_.run_deferred();
  caller_.outbox.flush();
  timer_.run_deferred();
  EXPECT_EQ(rounds, 3);
}

TEST_F(RpcEndpointTest, a_request_that_the_network_doubles_is_served_once) {
  std::string item;
  Writer writer(item);
  writer.u64(77);
  writer.raw("add one");
  server_.calls.on_request(NodeId(1), item);
  server_.calls.on_request(NodeId(1), item);
  EXPECT_EQ(requests_.size(), 1u);
  EXPECT_EQ(server_.calls.counters().duplicates, 1u);
}

TEST(request_deduplication, call_ids_are_accepted_once_in_any_order_and_reset_for_a_new_process) {
  const auto served = std::make_unique<RequestDeduplicator>();
  const uint64_t base = UINT64_MAX - 10;  // the ids wrap around
  for (const uint64_t id : {base, base + 2, base + 1, base + 20}) {
    EXPECT_TRUE(served->try_mark_seen(id));
    EXPECT_FALSE(served->try_mark_seen(id));
  }
  EXPECT_TRUE(served->try_mark_seen(base + 20 + RequestDeduplicator::kWindow));
  EXPECT_FALSE(served->try_mark_seen(base + 20)) << "older than the window: never served";
  EXPECT_TRUE(served->try_mark_seen(base + 21)) << "still inside of it";
  EXPECT_TRUE(served->try_mark_seen(base / 2)) << "another process";
  EXPECT_FALSE(served->try_mark_seen(base / 2));
  EXPECT_FALSE(served->try_mark_seen(base / 4)) << "older still";
  served->on_reconnect();
  EXPECT_TRUE(served->try_mark_seen(base / 4))
      << "one whose numbers begin below those of the one before";
  EXPECT_FALSE(served->try_mark_seen(base / 4));
}

std::string request_of(uint64_t id) {
  std::string item;
  Writer writer(item);
  writer.u64(id);
  writer.raw("add one");
  return item;
}

// A process may start its call ids anywhere, even slightly below those of its predecessor.
TEST_F(RpcEndpointTest, a_restarted_peer_is_served_whatever_its_first_call_id_is) {
  const uint64_t before = uint64_t{1} << 60;
  uint64_t served = 0;
  for (const uint64_t behind : {uint64_t{1} << 17, uint64_t{1} << 40, uint64_t{1} << 59}) {
    server_.calls.on_request(NodeId(1), request_of(before));
    server_.calls.on_link_down(NodeId(1));
    server_.calls.on_link_up(NodeId(1));
    server_.calls.on_request(NodeId(1), request_of(before - behind));
    server_.calls.on_request(NodeId(1), request_of(before - behind + 1));
    server_.calls.on_request(NodeId(1), request_of(before - behind));
    served += 3;
    EXPECT_EQ(requests_.size(), served) << behind;
    server_.calls.remove_peer(NodeId(1));
  }
}

TEST_F(RpcEndpointTest, a_request_from_before_a_reconnect_is_not_served_twice) {
  server_.calls.on_request(NodeId(1), request_of(77));
  server_.calls.on_link_down(NodeId(1));
  server_.calls.on_link_up(NodeId(1));
  server_.calls.on_request(NodeId(1), request_of(77));
  EXPECT_EQ(requests_.size(), 1u);
}

TEST_F(RpcEndpointTest, the_number_of_remembered_callers_is_bounded) {
  server_.calls.set_handler([](NodeId, std::string_view, const RpcEndpoint::ResponseHandle&) {});
  for (uint32_t node = 1; node <= 3 * limits::kPeersMax; ++node) {
    server_.calls.on_request(NodeId(node), request_of(1));
    ASSERT_LE(server_.calls.tracked_peer_count(), limits::kPeersMax);
  }
}

TEST_F(RpcEndpointTest, malformed_items_are_counted_and_ignored) {
  for (const char* bytes : {"", "1234567"}) {
    server_.calls.on_request(NodeId(1), bytes);
    caller_.calls.on_answer(NodeId(2), bytes);
  }
  caller_.calls.on_answer(NodeId(2), "12345678\xff");
  EXPECT_EQ(server_.calls.counters().malformed, 2u);
  EXPECT_EQ(caller_.calls.counters().malformed, 3u);
}

// ---- outbox ----

void append_to(Outbox& outbox, NodeId peer, GroupId group, const std::string& bytes) {
  outbox.add(peer, group, ItemKind::kRaft, [&](std::string& out) { out.append(bytes); });
}

TEST(Outbox, all_groups_share_one_frame_per_peer_and_loop_iteration) {
  FakeNet net;
  Outbox outbox(net);
  for (uint32_t group = 1; group <= 5; ++group) {
    append_to(outbox, NodeId(3), GroupId(group), "to 3");
    append_to(outbox, NodeId(2), GroupId(group), "to 2");
  }
  EXPECT_TRUE(net.sent_.empty());
  outbox.flush();
  ASSERT_EQ(net.sent_.size(), 2u);
  EXPECT_EQ(net.sent_[0].first, NodeId(2));
  FrameReader reader(Buffer::copy(net.sent_[1].second));
  FrameItem item;
  for (uint32_t group = 1; group <= 5; ++group) {
    ASSERT_TRUE(reader.next(item));
    EXPECT_EQ(item.group, GroupId(group));
    EXPECT_EQ(item.bytes.view(), "to 3");
  }
  outbox.flush();
  EXPECT_EQ(net.sent_.size(), 2u) << "an empty frame is not sent";
}

TEST(Outbox, a_frame_leaves_early_when_it_is_full) {
  FakeNet net;
  Outbox outbox(net);
  for (int i = 0; i < 5; ++i) {
    append_to(outbox, NodeId(2), GroupId(1), std::string(limits::kFrameBytesTarget / 2, 'x'));
  }
  EXPECT_EQ(net.sent_.size(), 2u);
  outbox.flush();
  EXPECT_EQ(net.sent_.size(), 3u);
}

TEST(Outbox, an_item_that_would_overflow_the_frame_gets_its_own_frame) {
  FakeNet net;
  Outbox outbox(net);
  append_to(outbox, NodeId(2), GroupId(1), std::string(limits::kFrameBytesTarget - 100, 'x'));
  append_to(outbox, NodeId(2), GroupId(2), std::string(kItemBytesMax, 'y'));
  ASSERT_EQ(net.sent_.size(), 2u);
  FrameReader reader(Buffer::adopt(std::move(net.sent_[1].second)));
  FrameItem item;
  ASSERT_TRUE(reader.next(item));
  EXPECT_EQ(item.group, GroupId(2));
  EXPECT_EQ(item.bytes.size(), kItemBytesMax);
}

TEST(Outbox, an_item_that_fits_no_frame_is_dropped_and_counted) {
  FakeNet net;
  Outbox outbox(net);
  append_to(outbox, NodeId(2), GroupId(1), "before");
  append_to(outbox, NodeId(2), GroupId(1), std::string(limits::kFrameBytesMax, 'x'));
  append_to(outbox, NodeId(2), GroupId(1), "after");
  outbox.flush();
  EXPECT_EQ(outbox.counters().items_oversized, 1u);
  EXPECT_EQ(outbox.counters().items, 2u);
}

TEST(Outbox, refused_frames_are_counted_and_reported) {
  FakeNet net;
  Outbox outbox(net);
  std::vector<uint64_t> notified_ids;
  outbox.set_drop_handler([&](NodeId peer, uint64_t frame) {
    EXPECT_EQ(peer, NodeId(2));
    notified_ids.push_back(frame);
  });
  append_to(outbox, NodeId(2), GroupId(1), "x");
  outbox.flush();
  net.up_ = false;
  append_to(outbox, NodeId(2), GroupId(1), "x");
  outbox.flush();
  EXPECT_EQ(notified_ids, (std::vector<uint64_t>{2}));
  EXPECT_EQ(outbox.counters().frames_dropped, 1u);
}

}  // namespace
}  // namespace quorate::rpc
