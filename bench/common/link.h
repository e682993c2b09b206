// SPDX-License-Identifier: Apache-2.0
// A connection of a bench's client to a server on this machine, and the Redis protocol over it.
#pragma once

#include <cstdint>
#include <functional>
#include <string>
#include <string_view>
#include <vector>

namespace quorate::bench {

// Reserves the ports 1 to 9, 101 to 109 and 201 to 209 above the result until this process ends.
// The result is a multiple of ten. Neither another bench nor a black-box test uses these ports.
[[nodiscard]] uint16_t take_ports();
// A descriptor, or -1. A read that blocks fails after kTimeoutSeconds.
[[nodiscard]] int connect_to(uint16_t port);
// A socket that listens at a free port of the loopback interface. `flags` are those of socket().
struct Listener {
  int descriptor;
  uint16_t port;
};
[[nodiscard]] Listener listen_anywhere(int flags = 0);
[[nodiscard]] bool send_all(int descriptor, std::string_view bytes);
// Waits for bytes and appends them. False if the connection is lost.
[[nodiscard]] bool read_more(int descriptor, std::string& heard);
// Calls `is_done` until it returns true. Ends the run if that takes kTimeoutSeconds.
void wait_for(std::string_view what, const std::function<bool()>& is_done);

using Words = std::vector<std::string>;

// A word, and a command, as the Redis protocol has them.
[[nodiscard]] std::string bulk(std::string_view word);
[[nodiscard]] std::string command_of(const Words& words);
// The size of the response at the front of `heard`; zero if a part of it is missing.
[[nodiscard]] size_t resp_size(std::string_view heard);

// One blocking connection. Except for try_hear() and try_ask(), a lost connection or an error ends
// the run.
class RedisClient {
 public:
  explicit RedisClient(uint16_t port) : descriptor_(connect_to(port)) {}
  ~RedisClient();
  RedisClient(const RedisClient&) = delete;
  RedisClient& operator=(const RedisClient&) = delete;

  void send(std::string_view commands) const;
  // The next response, as it was sent.
  std::string hear();
  std::string ask(const Words& words);
  // These return the response, which may be an error; empty if the connection is lost.
  [[nodiscard]] std::string try_hear();
  [[nodiscard]] std::string try_ask(const Words& words);
  [[nodiscard]] uint64_t ask_number(const Words& words);
  // Sends `count` commands in pipelines. Returns how many responses began with `response`.
  uint64_t ask_many(uint64_t count, const std::function<Words(uint64_t number)>& command,
                    std::string_view response = {});
  [[nodiscard]] int descriptor() const { return descriptor_; }

 private:
  const int descriptor_;
  std::string heard_;
  size_t taken_ = 0;  // of heard_
};

}  // namespace quorate::bench
