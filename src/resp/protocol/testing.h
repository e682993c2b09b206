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
  [[nodiscard]] Instant now() const override { return monotonic_time; }
  [[nodiscard]] Stamp wall() const override { return wall_time; }
  void advance(Duration by) {
    monotonic_time = monotonic_time + by;
    wall_time = wall_time + by;
  }

  Instant monotonic_time = Instant::from_nanos(1'000'000'000);
  Stamp wall_time = Stamp::from_millis(1'000'000);
};

// The state of a fake socket: the bytes in both directions, and how the client (the peer) behaves.
// It outlives the TestStream, so a test can inspect it after the connection has closed.
struct FakeSocket {
  std::string peer_sent;      // bytes that the peer has sent and the server has not read
  std::string peer_received;  // bytes that the peer has received
  std::string in_transit;
  size_t writes = 0;
  bool delays_delivery = false;     // if true, written bytes stay in in_transit
  bool is_peer_reading = true;      // if false, the peer does not read, so writes never complete
  bool accepts_try_write = false;   // if true, try_write() accepts all bytes
  bool hung_up = false;             // the peer has closed the connection
  bool is_write_shut_down = false;  // the server has shut down its sending side
  bool closed = false;              // the server has closed the connection
};

class TestStream final : public listener::Stream {
 public:
  TestStream(boost::asio::io_context& loop, std::shared_ptr<FakeSocket> socket)
      : loop_(loop), socket_(std::move(socket)) {}

  void handshake(UniqueFunction<void(const listener::IoError&)> done) override {
    boost::asio::post(loop_, [done = std::move(done)]() mutable { done(listener::IoError()); });
  }
  void read_some(boost::asio::mutable_buffer into, Done done) override {
    read_buffer_ = into;
    on_read_ = std::move(done);
    pump();
  }
  void write(std::vector<boost::asio::const_buffer> pieces, Done done) override {
    write_buffers_ = std::move(pieces);
    on_written_ = std::move(done);
    pump();
  }
  [[nodiscard]] size_t try_write(boost::asio::const_buffer bytes) override {
    if (!socket_->accepts_try_write) {
      return 0;
    }
    deliver_to_peer(bytes);
    return bytes.size();
  }
  void shutdown_write() override { socket_->is_write_shut_down = true; }
  void close() override {
    socket_->closed = true;
    pump();
  }
  [[nodiscard]] bool is_peer_closed() override { return socket_->hung_up; }
  [[nodiscard]] size_t unacknowledged_bytes() override { return socket_->in_transit.size(); }
  [[nodiscard]] std::string peer() const override { return "192.0.2.1:4000"; }

  // Completes the server's pending read or write, if possible. Call it after changing the state of
  // the fake socket (FakeSocket).
  void pump() {
    if (on_read_ && (socket_->closed || socket_->hung_up || !socket_->peer_sent.empty())) {
      const size_t size = std::min(read_buffer_.size(), socket_->peer_sent.size());
      std::memcpy(read_buffer_.data(), socket_->peer_sent.data(), size);
      socket_->peer_sent.erase(0, size);
      post_completion(on_read_, size);
    }
    if (on_written_ && (socket_->closed || socket_->is_peer_reading)) {
      size_t size = 0;
      for (const boost::asio::const_buffer& piece : write_buffers_) {
        deliver_to_peer(piece);
        size += piece.size();
      }
      ++socket_->writes;
      post_completion(on_written_, size);
    }
  }

 private:
  void deliver_to_peer(boost::asio::const_buffer bytes) {
    (socket_->delays_delivery ? socket_->in_transit : socket_->peer_received)
        .append(static_cast<const char*>(bytes.data()), bytes.size());
  }
  void post_completion(Done& done, size_t size) {
    const bool failed = socket_->closed || size == 0;
    boost::asio::post(loop_, [done = std::exchange(done, nullptr), failed, size]() mutable {
      done(failed ? listener::IoError(boost::asio::error::eof) : listener::IoError(), size);
    });
  }

  boost::asio::io_context& loop_;
  std::shared_ptr<FakeSocket> socket_;
  boost::asio::mutable_buffer read_buffer_;
  Done on_read_;
  std::vector<boost::asio::const_buffer> write_buffers_;
  Done on_written_;
};

// The client's end of a fake connection, through which a test talks to the server.
class TestPeer {
 public:
  template <class Server>
  TestPeer(boost::asio::io_context& loop, Server& server)
      : loop_(loop), socket_(std::make_shared<FakeSocket>()) {
    auto stream = std::make_unique<TestStream>(loop, socket_);
    stream_ = stream.get();
    server.adopt(std::move(stream), 7001);
    run();
  }

  // Sends bytes and returns the replies that come at once.
  std::string round_trip(std::string_view bytes) {
    send(bytes);
    return receive();
  }
  void send(std::string_view bytes) {
    socket_->peer_sent.append(bytes);
    run();
  }
  // Sends bytes without running the server.
  void send_without_running(std::string_view bytes) {
    socket_->peer_sent.append(bytes);
    stream_->pump();
  }
  std::string receive() {
    run();
    return std::exchange(socket_->peer_received, {});
  }
  void set_reading(bool is_peer_reading) {
    socket_->is_peer_reading = is_peer_reading;
    run();
  }
  void set_delaying(bool delays_delivery) {
    socket_->delays_delivery = delays_delivery;
    socket_->peer_received += std::exchange(socket_->in_transit, {});
  }
  void enable_try_write() { socket_->accepts_try_write = true; }
  void hang_up() {
    socket_->hung_up = true;
    run();
  }
  [[nodiscard]] const FakeSocket& socket() const { return *socket_; }

 private:
  void run() {
    if (!socket_->closed) {
      stream_->pump();
    }
    loop_.restart();
    loop_.poll();
  }

  boost::asio::io_context& loop_;
  std::shared_ptr<FakeSocket> socket_;
  TestStream* stream_;
};

}  // namespace quorate::resp
