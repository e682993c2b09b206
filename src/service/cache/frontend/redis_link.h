// SPDX-License-Identifier: Apache-2.0
// RedisLink: one connection to a Redis server, over which calls are pipelined.
//
// It connects at the first call. If the connection breaks, it keeps reconnecting, and rejects calls
// until it has succeeded. A call whose connection broke after it was sent fails with
// unknown_outcome. Everything runs on one loop.
#pragma once

#include <boost/asio/io_context.hpp>
#include <boost/asio/ip/tcp.hpp>

#include <array>
#include <cstdint>
#include <deque>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "base/function.h"
#include "base/status.h"
#include "base/time.h"
#include "env/clock.h"
#include "env/timer.h"
#include "service/cache/redis_address.h"

namespace quorate::server {

// RedisReply: a reply from a Redis server, as a flat list of strings. An array has one string per
// element, and any other reply has a single string.

struct RedisReply {
  bool is_error = false;
  std::vector<std::string> items = {};  // a null reply becomes an empty string
};

enum class ParseStatus : uint8_t { kComplete, kIncomplete, kMalformed };
// Removes one reply from the front of the bytes, if it is complete.
[[nodiscard]] ParseStatus consume_reply(std::string_view& bytes, RedisReply& reply);

void write_command(const std::vector<std::string_view>& arguments, std::string& out);

class RedisLink : public std::enable_shared_from_this<RedisLink> {
 public:
  using Done = UniqueFunction<void(const Status&, const RedisReply&)>;
  struct Environment {
    boost::asio::io_context& io;
    env::Timer& timer;
    const env::Clock& clock;
  };

  RedisLink(const Environment& environment, service::cache::RedisAddress address)
      : environment_(environment), address_(std::move(address)), socket_(environment.io) {}

  void call(const std::vector<std::string_view>& arguments, Done done);
  // Fails while the link is reconnecting after an error. Calls are rejected during that time.
  [[nodiscard]] Status check_ready() const;
  // Fails all pending calls and closes the connection for good. Socket and timer callbacks that run
  // later do nothing.
  void close();

 private:
  enum class State : uint8_t { kIdle, kConnecting, kUp, kClosed };
  struct Call {
    Done done;
    Instant deadline;
  };

  void connect();
  void log_in();
  void expect_login_reply(void (*on_reply)(RedisLink&));
  void on_logged_in();
  void maybe_send();
  void send();
  void read();
  void on_bytes(size_t size);
  void arm_timeout_timer();
  void fail(const std::string& reason);
  [[nodiscard]] Status unreachable_error() const;

  const Environment environment_;
  const service::cache::RedisAddress address_;
  boost::asio::ip::tcp::socket socket_;
  State state_ = State::kIdle;
  Instant up_since_;
  uint64_t generation_ = 0;  // a generation number; callbacks of earlier connections do nothing
  std::string last_error_;   // why the last connection ended; empty if there is no problem
  std::string queued_output_;
  std::string output_in_flight_;
  std::deque<Call> pending_calls_;  // in the order of their responses
  std::string received_;
  std::array<char, 64 * 1024> read_buffer_ = {};
  bool is_timer_armed_ = false;
};

}  // namespace quorate::server
