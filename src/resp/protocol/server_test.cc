// SPDX-License-Identifier: Apache-2.0
// Tests of connections: reply order, backpressure, timeouts, limits and closing.
#include "resp/protocol/server.h"

#include <gtest/gtest.h>

#include <map>

#include "resp/protocol/connection.h"
#include "resp/protocol/testing.h"

namespace quorate::resp {
namespace {

// A session that echoes the command name, except for these commands:
//   later NAME           replies when the test releases NAME
//   much NAME            like "later", but announces a large reply
//   wait                 runs only when nothing is in flight
//   big                  sends a large reply
//   end                  closes the connection after the reply
//   mute, unmute, skip   control whether replies are sent
class EchoSession final : public Session {
 public:
  using Held = std::map<std::string, std::pair<std::shared_ptr<Connection>, ReplyTicket>>;
  EchoSession(Connection& connection, Held& held, int& gone)
      : connection_(connection), held_(held), gone_(gone) {}

  AcceptResult accept_command(Arguments arguments) override {
    const std::string_view verb = arguments[0];
    if (verb == "later" || verb == "much") {
      const size_t expected = verb == "much" ? limits::kRespOutputBytesMax : 0;
      held_[std::string(arguments[1])] = {connection_.shared_from_this(),
                                          connection_.begin_reply(nullptr, expected)};
      return AcceptResult::kAccepted;
    }
    if (connection_.in_flight() > 0 && verb == "wait") {
      return AcceptResult::kDeferred;
    }
    if (verb == "mute" || verb == "unmute") {
      connection_.mute(verb == "mute");
    } else if (verb == "skip") {
      connection_.skip_next();
      return AcceptResult::kAccepted;
    }
    const std::string text = verb == "big" ? std::string(600'000, 'x') : std::string(verb);
    connection_.finish(connection_.begin_reply(nullptr),
                       [&](ReplyWriter& reply) { reply.simple(text); });
    if (verb == "end") {
      connection_.close_after_replies();
    }
    return AcceptResult::kAccepted;
  }

  void on_disconnect() override { ++gone_; }

 private:
  Connection& connection_;
  Held& held_;
  int& gone_;
};

class RespServer : public ::testing::Test {
 protected:
  RespServer() {
    ServerOptions options;
    options.connections_max = 3;
    options.request_bytes_max = 100'000;
    options.unread_bytes_max = limits::kRespOutputBytesMax;
    options.idle_timeout = Duration::seconds(100);
    open(std::move(options));
  }

  void open(ServerOptions options) {
    server_ = std::make_unique<Server>(loop_, clock_, std::move(options), &metrics_);
    server_->set_session_factory([this](Connection& connection) {
      return std::make_unique<EchoSession>(connection, held_, gone_);
    });
  }

  // The name is passed by value because it may be the key of the entry that is removed.
  void release(std::string name) {
    auto [connection, ticket] = held_.extract(name).mapped();
    connection->finish(ticket, [&](ReplyWriter& reply) { reply.simple(name); });
  }
  void sweep() {
    for (const std::shared_ptr<Connection>& connection : server_->active_connections()) {
      connection->on_sweep(clock_.now());
    }
  }

  boost::asio::io_context loop_;
  TestClock clock_;
  Metrics metrics_;
  EchoSession::Held held_;
  int gone_ = 0;  // calls of on_disconnect()
  std::unique_ptr<Server> server_;
};

TEST_F(RespServer, a_pipeline_is_answered_in_its_order_and_in_one_write) {
  TestPeer peer(loop_, *server_);
  EXPECT_EQ(peer.round_trip("a\r\nb\r\nc\r\n"), "+a\r\n+b\r\n+c\r\n");
  EXPECT_EQ(peer.socket().writes, 1u);
  EXPECT_EQ(peer.round_trip("later x\r\nd\r\nlater y\r\ne\r\n"), "");
  release("y");
  EXPECT_EQ(peer.receive(), "");
  release("x");
  EXPECT_EQ(peer.receive(), "+x\r\n+d\r\n+y\r\n+e\r\n");
  EXPECT_EQ(peer.socket().writes, 2u);
}

TEST_F(RespServer, replies_stay_in_order_when_commands_complete_out_of_order) {
  TestPeer peer(loop_, *server_);
  std::string asked;
  std::string expected;
  for (int i = 0; i < 500; ++i) {
    const std::string name = "n" + std::to_string(i);
    asked += "later " + name + "\r\n";
    expected += "+" + name + "\r\n";
  }
  peer.send(asked);
  ASSERT_EQ(held_.size(), 500u);
  while (!held_.empty()) {
    release(std::prev(held_.end())->first);
  }
  EXPECT_EQ(peer.receive(), expected);
}

TEST_F(RespServer, a_long_pipeline_yields_to_other_connections) {
  TestPeer busy(loop_, *server_);
  TestPeer other(loop_, *server_);
  std::string asked;
  std::string expected;
  for (int i = 0; i < 1000; ++i) {
    asked += "a\r\n";
    expected += "+a\r\n";
  }
  busy.send_without_running(asked);
  other.send_without_running("b\r\n");
  loop_.restart();
  while (other.socket().peer_received.empty()) {
    ASSERT_GT(loop_.poll_one(), 0u);
  }
  EXPECT_LT(busy.socket().peer_received.size(), expected.size() / 4);
  EXPECT_EQ(busy.receive(), expected);
}

TEST_F(RespServer, a_deferred_command_is_dispatched_again_after_earlier_replies) {
  TestPeer peer(loop_, *server_);
  EXPECT_EQ(peer.round_trip("later x\r\nwait\r\nlater y\r\nwait\r\n"), "");
  EXPECT_EQ(held_.size(), 1u);
  release("x");
  EXPECT_EQ(peer.receive(), "+x\r\n+wait\r\n");
  release("y");
  EXPECT_EQ(peer.receive(), "+y\r\n+wait\r\n");
}

TEST_F(RespServer, a_client_that_does_not_read_gets_backpressure_and_is_then_disconnected) {
  TestPeer peer(loop_, *server_);
  peer.set_reading(false);
  std::string asked;
  for (int i = 0; i < 10; ++i) {
    asked += "big\r\n";
  }
  peer.send(asked);
  const std::vector<std::shared_ptr<Connection>> all = server_->all_connections();
  ASSERT_EQ(all.size(), 1u);
  EXPECT_LE(all.front()->output_bytes(), limits::kRespOutputBytesMax + 600'003);
  EXPECT_GT(all.front()->input_bytes(), 0u);
  peer.set_reading(true);
  EXPECT_EQ(peer.receive().size(), 10u * 600'003);
  peer.set_reading(false);
  peer.send("a\r\n");
  clock_.advance(Duration::seconds(59));
  sweep();
  EXPECT_FALSE(peer.socket().closed);
  clock_.advance(Duration::seconds(2));
  sweep();
  EXPECT_TRUE(peer.socket().closed);
}

// Most clients write their whole pipeline before they read.
TEST_F(RespServer, a_whole_pipeline_is_processed_before_the_client_reads_any_reply) {
  open({});
  TestPeer peer(loop_, *server_);
  peer.set_reading(false);
  std::string asked;
  for (int i = 0; i < 50; ++i) {
    asked += "big\r\n";
  }
  peer.send(asked);
  EXPECT_EQ(server_->all_connections().front()->input_bytes(), 0u);
  peer.set_reading(true);
  EXPECT_EQ(peer.receive().size(), 50u * 600'003);
}

TEST_F(RespServer, replies_queued_behind_the_last_chunk_of_a_long_reply_are_sent) {
  TestPeer peer(loop_, *server_);
  peer.enable_try_write();
  EXPECT_EQ(peer.round_trip("big\r\nbig\r\nbig\r\n").size(), 3u * 600'003);
}

TEST_F(RespServer, a_long_reply_counts_against_the_output_budget_before_it_is_built) {
  TestPeer peer(loop_, *server_);
  peer.send("later a\r\nmuch b\r\nlater c\r\nmuch d\r\n");
  EXPECT_EQ(held_.size(), 2u);
  release("b");
  peer.receive();
  EXPECT_EQ(held_.size(), 3u) << "c and d";
  release("a");
  release("d");
  release("c");
  EXPECT_EQ(peer.receive(), "+a\r\n+b\r\n+c\r\n+d\r\n");
}

TEST_F(RespServer, replies_queued_behind_a_pending_reply_count_against_the_output_budget) {
  TestPeer peer(loop_, *server_);
  std::string asked = "later a\r\n";
  for (int i = 0; i < 10; ++i) {
    asked += "big\r\n";
  }
  peer.send(asked);
  EXPECT_LE(server_->all_connections().front()->output_bytes(),
            limits::kRespOutputBytesMax + 600'003);
  release("a");
  EXPECT_EQ(peer.receive().size(), 4u + 10 * 600'003);
}

TEST_F(RespServer, a_client_that_does_not_read_is_dropped_to_free_memory_for_others) {
  ServerOptions options;
  options.output_bytes_max = 1'000'000;
  open(std::move(options));
  TestPeer stuck(loop_, *server_);
  stuck.set_reading(false);
  stuck.send("big\r\n");
  TestPeer early(loop_, *server_);
  early.send("big\r\n");
  EXPECT_TRUE(early.socket().closed) << "there is no room, and the other may yet read";
  clock_.advance(Duration::seconds(2));
  TestPeer late(loop_, *server_);
  EXPECT_EQ(late.round_trip("big\r\n").size(), 600'003u);
  EXPECT_TRUE(stuck.socket().closed);
}

TEST_F(RespServer, commands_in_flight_have_a_bound) {
  TestPeer peer(loop_, *server_);
  std::string asked;
  for (size_t i = 0; i < limits::kRespInFlightMax + 10; ++i) {
    asked += "later " + std::to_string(i) + "\r\n";
  }
  peer.send(asked);
  EXPECT_EQ(held_.size(), limits::kRespInFlightMax);
  while (!held_.empty()) {
    release(held_.begin()->first);
  }
  peer.receive();
  EXPECT_EQ(held_.size(), 10u);
}

TEST_F(RespServer, a_command_must_arrive_in_time_and_an_idle_connection_ends) {
  TestPeer slow(loop_, *server_);
  TestPeer idle(loop_, *server_);
  slow.send("*1\r\n$4\r\nPI");
  clock_.advance(Duration::seconds(50));
  slow.send("N");
  clock_.advance(Duration::seconds(11));
  sweep();
  EXPECT_TRUE(slow.socket().closed);
  EXPECT_FALSE(idle.socket().closed);
  clock_.advance(Duration::seconds(40));
  sweep();
  EXPECT_TRUE(idle.socket().closed);
}

TEST_F(RespServer, a_quiet_connection_is_not_checked_for_timeouts_until_it_reads_or_writes) {
  open({});
  TestPeer quiet(loop_, *server_);
  TestPeer slow_sender(loop_, *server_);
  TestPeer slow_reader(loop_, *server_);
  TestPeer waiting(loop_, *server_);
  waiting.send("later x\r\n");
  sweep();
  EXPECT_EQ(server_->active_connections().size(), 1u);
  slow_sender.send("*1\r\n$4\r\nPI");
  slow_reader.set_reading(false);
  server_->all_connections()[2]->push([](ReplyWriter& reply) { reply.simple("news"); });
  EXPECT_EQ(quiet.round_trip("a\r\n"), "+a\r\n");
  sweep();
  clock_.advance(Duration::seconds(61));
  sweep();
  EXPECT_TRUE(slow_sender.socket().closed);
  EXPECT_TRUE(slow_reader.socket().closed);
  EXPECT_FALSE(quiet.socket().closed);
  EXPECT_EQ(server_->active_connections().size(), 1u);
}

TEST_F(RespServer, a_protocol_error_gets_a_reply_and_closes_the_connection) {
  TestPeer peer(loop_, *server_);
  EXPECT_EQ(peer.round_trip("later x\r\n*1\r\n:1\r\n"), "");
  release("x");
  EXPECT_EQ(peer.receive(), "+x\r\n-ERR Protocol error: expected '$', got ':'\r\n");
  EXPECT_TRUE(peer.socket().is_write_shut_down);
  EXPECT_FALSE(peer.socket().closed) << "it lingers, so that the peer can read the error";
  peer.hang_up();
  EXPECT_TRUE(peer.socket().closed);
  EXPECT_EQ(server_->connections(), 0u);
}

TEST_F(RespServer, an_upload_extends_the_lingering_close_but_a_trickle_does_not) {
  TestPeer upload(loop_, *server_);
  TestPeer trickle(loop_, *server_);
  upload.send("*1\r\n:1\r\n");
  trickle.send("*1\r\n:1\r\n");
  for (int second = 1; second <= 10; ++second) {
    upload.send(std::string(200'000, 'x'));
    trickle.send("x");
    clock_.advance(Duration::seconds(1));
    sweep();
    ASSERT_FALSE(upload.socket().closed);
    ASSERT_EQ(trickle.socket().closed, second >= 2);
  }
  clock_.advance(Duration::seconds(1));
  sweep();
  EXPECT_TRUE(upload.socket().closed);
}

TEST_F(RespServer, a_request_over_the_bound_is_refused) {
  TestPeer peer(loop_, *server_);
  const std::string longest(99'900, 'x');
  EXPECT_EQ(peer.round_trip("*2\r\n$2\r\nhi\r\n$99900\r\n" + longest + "\r\n"), "+hi\r\n");
  EXPECT_EQ(peer.round_trip("*2\r\n$2\r\nhi\r\n$199800\r\n" + longest), "");
  EXPECT_EQ(peer.round_trip(longest + "\r\nhi\r\n"),
            "-TOOLARGE a command must have at most 100000 bytes and 1048576 arguments\r\n+hi\r\n");
}

TEST_F(RespServer, incomplete_commands_share_one_memory_budget) {
  ServerOptions options;
  options.input_bytes_max = 200'000;  // too small for a 150,000-byte buffer to double
  open(std::move(options));
  const std::string half = "*2\r\n$4\r\necho\r\n$150000\r\n" + std::string(140'000, 'x');
  TestPeer first(loop_, *server_);
  TestPeer second(loop_, *server_);
  TestPeer third(loop_, *server_);
  EXPECT_EQ(first.round_trip(half), "");
  EXPECT_TRUE(second.round_trip(half).starts_with("-BUSY "))
      << "it is told, and the server goes on";
  EXPECT_TRUE(second.socket().is_write_shut_down);
  EXPECT_EQ(third.round_trip("small\r\n"), "+small\r\n");
  EXPECT_EQ(first.round_trip(std::string(10'000, 'x') + "\r\n"), "+echo\r\n");
  EXPECT_EQ(first.round_trip("again\r\n"), "+again\r\n");
  EXPECT_EQ(third.round_trip(half), "") << "there is room again";
}

TEST_F(RespServer, the_argument_array_counts_against_the_input_budget_and_is_released) {
  ServerOptions options;
  options.input_bytes_max = 600'000;
  open(std::move(options));
  const auto command = [](int arguments) {
    std::string text = "*" + std::to_string(arguments) + "\r\n$4\r\necho\r\n";
    for (int i = 1; i < arguments; ++i) {
      text += "$0\r\n\r\n";
    }
    return text;
  };
  TestPeer peer(loop_, *server_);
  for (int i = 0; i < 10; ++i) {
    EXPECT_EQ(peer.round_trip(command(5'000)), "+echo\r\n");
  }
  EXPECT_TRUE(peer.round_trip(command(60'000)).starts_with("-BUSY "));
}

TEST_F(RespServer, a_connection_over_the_limit_gets_an_error) {
  TestPeer one(loop_, *server_);
  TestPeer two(loop_, *server_);
  TestPeer three(loop_, *server_);
  TestPeer four(loop_, *server_);
  EXPECT_EQ(four.receive(), "-ERR max number of clients reached\r\n");
  EXPECT_TRUE(four.socket().closed);
  EXPECT_EQ(server_->refused_count(), 1u);
  one.hang_up();
  EXPECT_TRUE(one.socket().closed);
  TestPeer five(loop_, *server_);
  EXPECT_EQ(five.round_trip("a\r\n"), "+a\r\n");
}

TEST_F(RespServer, a_client_that_half_closes_still_gets_its_replies) {
  TestPeer peer(loop_, *server_);
  peer.send("later x\r\n");
  peer.hang_up();
  EXPECT_FALSE(peer.socket().closed);
  release("x");
  EXPECT_EQ(peer.receive(), "+x\r\n");
  EXPECT_TRUE(peer.socket().closed);
}

TEST_F(RespServer, a_disconnect_is_detected_while_a_command_is_deferred) {
  TestPeer peer(loop_, *server_);
  EXPECT_EQ(peer.round_trip("later x\r\nwait\r\n"), "");
  sweep();
  EXPECT_EQ(gone_, 0) << "it is still there";
  peer.hang_up();
  EXPECT_EQ(gone_, 0) << "nobody reads";
  sweep();
  EXPECT_EQ(gone_, 1);
  release("x");
  EXPECT_EQ(peer.receive(), "+x\r\n+wait\r\n");
}

TEST_F(RespServer, a_reply_to_a_closed_connection_is_dropped) {
  TestPeer peer(loop_, *server_);
  peer.send("later x\r\n");
  server_->all_connections().front()->close();
  EXPECT_EQ(server_->connections(), 0u);
  release("x");
  EXPECT_EQ(peer.receive(), "");
}

TEST_F(RespServer, only_the_first_reply_to_a_command_counts) {
  TestPeer peer(loop_, *server_);
  peer.send("later x\r\nlater y\r\n");
  const auto [connection, ticket] = held_.at("y");
  for (const std::string_view text : {"first", "second"}) {
    connection->finish(ticket, [text](ReplyWriter& reply) { reply.simple(text); });
  }
  release("x");
  connection->finish(ticket, [](ReplyWriter& reply) { reply.simple("late"); });
  EXPECT_EQ(peer.receive(), "+x\r\n+first\r\n");
}

TEST_F(RespServer, a_command_that_closes_the_connection_gets_its_reply_first) {
  TestPeer peer(loop_, *server_);
  EXPECT_EQ(peer.round_trip("a\r\nend\r\nb\r\n"), "+a\r\n+end\r\n");
  EXPECT_TRUE(peer.socket().is_write_shut_down);
}

TEST_F(RespServer, a_muted_connection_drops_replies_and_keeps_later_ones_in_order) {
  TestPeer peer(loop_, *server_);
  EXPECT_EQ(peer.round_trip("a\r\nmute\r\nb\r\nlater x\r\nunmute\r\nc\r\n"), "+a\r\n");
  release("x");
  EXPECT_EQ(peer.receive(), "+unmute\r\n+c\r\n");
}

TEST_F(RespServer, a_server_destroyed_during_a_loop_iteration_leaves_no_callback_behind) {
  auto kept = std::make_shared<int>();
  const std::weak_ptr<int> left = kept;
  ServerOptions options;
  options.defer_to_iteration_end = [kept = std::move(kept)](const auto&) {};
  open(std::move(options));
  TestPeer peer(loop_, *server_);
  peer.send("later x\r\n");
  release("x");
  server_.reset();
  loop_.restart();
  loop_.poll();
  EXPECT_TRUE(left.expired());
}

TEST_F(RespServer, draining_waits_for_the_commands_in_flight) {
  TestPeer busy(loop_, *server_);
  TestPeer idle(loop_, *server_);
  busy.send("later x\r\n");
  bool drained = false;
  server_->drain([&] { drained = true; });
  EXPECT_TRUE(idle.socket().closed);
  EXPECT_FALSE(drained);
  release("x");
  EXPECT_EQ(busy.receive(), "+x\r\n");
  busy.hang_up();
  busy.receive();
  EXPECT_TRUE(drained);
}

}  // namespace
}  // namespace quorate::resp
