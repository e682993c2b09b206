// SPDX-License-Identifier: Apache-2.0
// Tests of plain streams over real sockets: each callback runs at the right time, and exactly once.
#include "listener/stream.h"

#include <gtest/gtest.h>
#include <sys/socket.h>
#include <unistd.h>

#include <array>
#include <boost/asio/connect.hpp>
#include <boost/asio/io_context.hpp>
#include <boost/asio/read.hpp>
#include <boost/asio/write.hpp>
#include <string>
#include <vector>

#include "listener/socket_stream.h"

namespace quorate::listener {
namespace {

namespace asio = boost::asio;
using asio::ip::tcp;

class PlainStreams : public ::testing::Test {
 protected:
  PlainStreams() {
    Result<std::shared_ptr<Poller>> poller = Poller::open(loop_);
    EXPECT_TRUE(poller.ok());
    poller_ = *poller;
    tcp::acceptor acceptor(loop_, tcp::endpoint(asio::ip::make_address("127.0.0.1"), 0));
    peer_.connect(acceptor.local_endpoint());
    stream_ = std::make_unique<SocketStream>(poller_, acceptor.accept(), nullptr);
    run();
  }

  void run() {
    loop_.restart();
    while (loop_.poll() > 0) {
    }
  }
  void say(const std::string& text) { asio::write(peer_, asio::buffer(text)); }
  void read(size_t max) {
    bytes_.resize(max);
    stream_->read_some(asio::buffer(bytes_), [this](const IoError& error, size_t size) {
      ++reads_;
      error_ = error;
      got_ = bytes_.substr(0, size);
    });
  }
  // Starts one write. The peer does not read yet.
  void write(const std::string& bytes) {
    stream_->write({asio::buffer(bytes)}, [this](const IoError& error, size_t size) {
      ++writes_;
      write_error_ = error;
      written_ = size;
    });
  }
  std::string hear(size_t size) {
    std::string text(size, '\0');
    size_t at = 0;
    while (at < size) {
      at += peer_.read_some(asio::buffer(&text[at], size - at));
      run();
    }
    return text;
  }

  asio::io_context loop_;
  std::shared_ptr<Poller> poller_;
  tcp::socket peer_{loop_};
  std::unique_ptr<Stream> stream_;
  std::string bytes_;
  std::string got_;
  IoError error_;
  IoError write_error_;
  int reads_ = 0;
  int writes_ = 0;
  size_t written_ = 0;
};

TEST_F(PlainStreams, a_read_waits_for_data_and_completes_once) {
  read(100);
  run();
  EXPECT_EQ(reads_, 0);
  say("hello");
  run();
  EXPECT_EQ(reads_, 1);
  EXPECT_EQ(got_, "hello");
  say("more");
  run();
  EXPECT_EQ(reads_, 1);
  read(100);
  run();
  EXPECT_EQ(got_, "more");
}

TEST_F(PlainStreams, bytes_that_do_not_fit_into_a_read_are_kept_for_the_next) {
  say("abcdefgh");
  for (const char* expected : {"abc", "def", "gh"}) {
    read(3);
    EXPECT_EQ(got_ == expected, false) << "never inside the call";
    run();
    EXPECT_EQ(got_, expected);
  }
}

// The kernel reports EOF only once, possibly in the same event as the last bytes.
TEST_F(PlainStreams, an_eof_that_arrives_with_the_last_bytes_is_not_missed) {
  say("last");
  peer_.shutdown(tcp::socket::shutdown_send);
  read(100);
  run();
  EXPECT_EQ(got_, "last");
  read(100);
  run();
  EXPECT_EQ(reads_, 2);
  EXPECT_EQ(error_, asio::error::eof);
}

TEST_F(PlainStreams, a_write_to_a_full_socket_completes_when_the_peer_has_read) {
  const std::string large(8'000'000, 'x');
  write(large);
  run();
  EXPECT_EQ(writes_, 0);
  EXPECT_EQ(hear(large.size()), large);
  run();
  EXPECT_EQ(writes_, 1);
  EXPECT_EQ(written_, large.size());
  EXPECT_FALSE(write_error_);
}

TEST_F(PlainStreams, an_asynchronous_write_continues_after_a_partial_immediate_write) {
  const std::string large(8'000'000, 'y');
  size_t taken = 0;  // the kernel may enlarge its buffer between two calls
  while (const size_t size = stream_->try_write(asio::buffer(large) + taken)) {
    taken += size;
  }
  ASSERT_GT(taken, 0u);
  ASSERT_LT(taken, large.size());
  const std::string rest = large.substr(taken);
  write(rest);
  EXPECT_EQ(hear(large.size()), large);
  run();
  EXPECT_EQ(writes_, 1);
}

TEST_F(PlainStreams, close_fails_pending_operations_asynchronously) {
  const std::string large(8'000'000, 'x');
  read(100);
  write(large);
  stream_->close();
  EXPECT_EQ(reads_ + writes_, 0);
  run();
  EXPECT_EQ(reads_, 1);
  EXPECT_EQ(writes_, 1);
  EXPECT_TRUE(error_);
  EXPECT_TRUE(write_error_);
}

// One poll reports both streams as ready, and the first one's callback destroys the second.
TEST_F(PlainStreams, a_destroyed_stream_gets_no_callbacks) {
  tcp::acceptor acceptor(loop_, tcp::endpoint(asio::ip::make_address("127.0.0.1"), 0));
  tcp::socket second_peer(loop_);
  second_peer.connect(acceptor.local_endpoint());
  std::unique_ptr<Stream> second =
      std::make_unique<SocketStream>(poller_, acceptor.accept(), nullptr);
  run();
  IoError second_error;
  std::string into(100, '\0');
  second->read_some(asio::buffer(into),
                    [&](const IoError& error, size_t) { second_error = error; });
  bytes_.assign(100, '\0');
  stream_->read_some(asio::buffer(bytes_), [&](const IoError&, size_t) { second.reset(); });
  say("to the first");
  asio::write(second_peer, asio::buffer("to the second", 13));
  run();
  EXPECT_EQ(second, nullptr);
  EXPECT_EQ(second_error, asio::error::operation_aborted);
}

// Each client may have sent hundreds of commands, so the loop checks its clock after a few clients.
TEST_F(PlainStreams, clients_that_are_ready_together_are_served_a_few_at_a_time) {
  constexpr size_t kClients = 100;
  tcp::acceptor acceptor(loop_, tcp::endpoint(asio::ip::make_address("127.0.0.1"), 0));
  std::vector<tcp::socket> peers;
  std::vector<std::unique_ptr<Stream>> streams;
  std::vector<std::array<char, 8>> bytes(kClients);
  size_t served = 0;
  const auto expect_few_at_a_time = [&] {
    served = 0;
    loop_.restart();
    for (size_t before = 0; loop_.poll_one() > 0; before = served) {
      EXPECT_LE(served - before, kClients / 3);
    }
    EXPECT_EQ(served, kClients);
  };
  const auto read_all = [&] {
    for (size_t i = 0; i < kClients; ++i) {
      streams[i]->read_some(asio::buffer(bytes[i]), [&](const IoError&, size_t) { ++served; });
    }
  };
  for (size_t i = 0; i < kClients; ++i) {
    peers.emplace_back(loop_).connect(acceptor.local_endpoint());
    streams.push_back(std::make_unique<SocketStream>(poller_, acceptor.accept(), nullptr));
  }
  run();
  read_all();
  for (tcp::socket& peer : peers) {
    asio::write(peer, asio::buffer("more than fits", 14));
  }
  expect_few_at_a_time();
  read_all();  // the remaining bytes are delivered without a new kernel event
  expect_few_at_a_time();
}

}  // namespace
}  // namespace quorate::listener
