// SPDX-License-Identifier: Apache-2.0
// RedisLink: one connection to a Redis server, over which calls are pipelined.
//
// It connects when the first call comes. When the connection breaks it tries again and again, and
// refuses calls until that has worked. A call whose connection broke after it was sent ends as
// unknown_outcome. All on one loop.
#pragma once

#include <array>
#include <boost/asio/io_context.hpp>
#include <boost/asio/ip/tcp.hpp>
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
#include "service/cache/api/redis_reply.h"
#include "service/cache/redis_address.h"

namespace quorate::server {

class RedisLink : public std::enable_shared_from_this<RedisLink> {
 public:
  using Done = UniqueFunction<void(const Status&, const RedisReply&)>;
  struct World {
    boost::asio::io_context& io;
    env::Timer& timer;
    const env::Clock& clock;
  };

  RedisLink(const World& world, service::cache::RedisAddress address)
      : world_(world), address_(std::move(address)), socket_(world.io) {}

  void call(const std::vector<std::string_view>& words, Done done);
  // Why calls are refused now.
  [[nodiscard]] Status ready() const;
  // Ends all calls; no callback of a socket or timer does anything afterwards.
  void close();

 private:
  enum class State : uint8_t { kIdle, kConnecting, kUp, kClosed };
  struct Call {
    Done done;
    Instant deadline;
  };

  void connect();
  void log_in();
  void expect(void (*then)(RedisLink&));
  void begin();
  void write();
  void send();
  void read();
  void on_bytes(size_t size);
  void watch();
  void fail(const std::string& why);
  [[nodiscard]] Status unreachable() const;

  const World world_;
  const service::cache::RedisAddress address_;
  boost::asio::ip::tcp::socket socket_;
  State state_ = State::kIdle;
  Instant up_since_;
  uint64_t connection_ = 0;  // callbacks of an earlier one do nothing
  std::string problem_;      // that ended the last connection; empty while all is well
  std::string unsent_;
  std::string sending_;
  std::deque<Call> calls_;  // in the order of their responses
  std::string received_;
  std::array<char, 64 * 1024> piece_ = {};
  bool is_watched_ = false;
};

}  // namespace quorate::server
