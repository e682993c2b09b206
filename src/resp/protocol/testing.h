// SPDX-License-Identifier: Apache-2.0
// Test support: an in-memory replacement for a socket, through which a test acts as the client.
#pragma once

#include <boost/asio/buffer.hpp>
#include <boost/asio/io_context.hpp>
#include <boost/asio/post.hpp>
#include <cstring>
#include <memory>
#include <string>

#include "env/clock.h"
#include "listener/stream.h"

namespace quorate::resp {

class TestClock final : public env::Clock {
 public:
  [[nodiscard]] Instant now() const override { return the_now; }
  [[nodiscard]] Stamp wall() const override { return the_wall; }
  void advance(Duration by) {
    the_now = the_now + by;
    the_wall = the_wall + by;
  }

  Instant the_now = Instant::from_nanos(1'000'000'000);
  Stamp the_wall = Stamp::from_millis(1'000'000);
};

// The state of a fake socket: the bytes in both directions, and how the client (the peer) behaves.
// It outlives the TestStream, so a test can inspect it after the connection has closed.
struct FakeSocket {
  std::string peer_sent;      // bytes that the peer has sent and the server has not read
  std::string peer_received;  // bytes that the peer has received
  std::string on_the_way;
  size_t writes = 0;
  bool delays = false;    // if true, written bytes stay in on_the_way
  bool reads = true;      // if false, the peer does not read, so writes never complete
  bool at_once = false;   // if true, try_write() accepts all bytes
  bool hung_up = false;   // the peer has closed the connection
  bool finished = false;  // the server has shut down its sending side
  bool closed = false;    // the server has closed the connection
};

class TestStream final : public listener::Stream {
 public:
  TestStream(boost::asio::io_context& loop, std::shared_ptr<FakeSocket> wire)
      : loop_(loop), wire_(std::move(wire)) {}

  void handshake(UniqueFunction<void(const listener::IoError&)> done) override {
    boost::asio::post(loop_, [done = std::move(done)]() mutable { done(listener::IoError()); });
  }
  void read_some(boost::asio::mutable_buffer into, Done done) override {
    into_ = into;
    read_ = std::move(done);
    pump();
  }
  void write(std::vector<boost::asio::const_buffer> pieces, Done done) override {
    pieces_ = std::move(pieces);
    written_ = std::move(done);
    pump();
  }
  [[nodiscard]] size_t try_write(boost::asio::const_buffer bytes) override {
    if (!wire_->at_once) {
      return 0;
    }
    tell(bytes);
    return bytes.size();
  }
  void shutdown_write() override { wire_->finished = true; }
  void close() override {
    wire_->closed = true;
    pump();
  }
  [[nodiscard]] bool is_peer_closed() override { return wire_->hung_up; }
  [[nodiscard]] size_t unacknowledged_bytes() override { return wire_->on_the_way.size(); }
  [[nodiscard]] std::string peer() const override { return "192.0.2.1:4000"; }

  // Completes the server's pending read or write, if possible. Call it after changing the state of
  // the fake socket (FakeSocket).
  void pump() {
    if (read_ && (wire_->closed || wire_->hung_up || !wire_->peer_sent.empty())) {
      const size_t size = std::min(into_.size(), wire_->peer_sent.size());
      std::memcpy(into_.data(), wire_->peer_sent.data(), size);
      wire_->peer_sent.erase(0, size);
      end(read_, size);
    }
    if (written_ && (wire_->closed || wire_->reads)) {
      size_t size = 0;
      for (const boost::asio::const_buffer& piece : pieces_) {
        tell(piece);
        size += piece.size();
      }
      ++wire_->writes;
      end(written_, size);
    }
  }

 private:
  void tell(boost::asio::const_buffer bytes) {
    (wire_->delays ? wire_->on_the_way : wire_->peer_received)
        .append(static_cast<const char*>(bytes.data()), bytes.size());
  }
  void end(Done& done, size_t size) {
    const bool failed = wire_->closed || size == 0;
    boost::asio::post(loop_, [done = std::exchange(done, nullptr), failed, size]() mutable {
      done(failed ? listener::IoError(boost::asio::error::eof) : listener::IoError(), size);
    });
  }

  boost::asio::io_context& loop_;
  std::shared_ptr<FakeSocket> wire_;
  boost::asio::mutable_buffer into_;
  Done read_;
  std::vector<boost::asio::const_buffer> pieces_;
  Done written_;
};

// The client's end of a fake connection, through which a test talks to the server.
class TestPeer {
 public:
  template <class Server>
  TestPeer(boost::asio::io_context& loop, Server& server)
      : loop_(loop), wire_(std::make_shared<FakeSocket>()) {
    auto stream = std::make_unique<TestStream>(loop, wire_);
    stream_ = stream.get();
    server.adopt(std::move(stream), 7001);
    run();
  }

  // Sends bytes and returns the replies that come at once.
  std::string ask(std::string_view bytes) {
    say(bytes);
    return hear();
  }
  void say(std::string_view bytes) {
    wire_->peer_sent.append(bytes);
    run();
  }
  // Sends bytes without running the server.
  void put(std::string_view bytes) {
    wire_->peer_sent.append(bytes);
    stream_->pump();
  }
  std::string hear() {
    run();
    return std::exchange(wire_->peer_received, {});
  }
  void set_reading(bool reads) {
    wire_->reads = reads;
    run();
  }
  void set_delaying(bool delays) {
    wire_->delays = delays;
    wire_->peer_received += std::exchange(wire_->on_the_way, {});
  }
  void take_at_once() { wire_->at_once = true; }
  void hang_up() {
    wire_->hung_up = true;
    run();
  }
  [[nodiscard]] const FakeSocket& wire() const { return *wire_; }

 private:
  void run() {
    if (!wire_->closed) {
      stream_->pump();
    }
    loop_.restart();
    loop_.poll();
  }

  boost::asio::io_context& loop_;
  std::shared_ptr<FakeSocket> wire_;
  TestStream* stream_;
};

}  // namespace quorate::resp
