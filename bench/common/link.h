// SPDX-License-Identifier: Apache-2.0
// Loopback sockets for bench clients, and a minimal RESP client.
#pragma once

#include <cstdint>
#include <functional>
#include <string>
#include <string_view>
#include <vector>

namespace quorate::bench {

// Reserves a block of ports until this process exits, and returns its base, a multiple of ten. The
// block consists of base + 1..9, base + 101..109 and base + 201..209. No other bench or black-box
// test uses these ports.
[[nodiscard]] uint16_t reserve_ports();
// Connects to a loopback port and returns the socket, or -1. Blocking reads on the socket time out
// after kTimeoutSeconds.
[[nodiscard]] int connect_to(uint16_t port);
// A socket that listens on a free loopback port. `flags` are passed to socket().
struct LoopbackListener {
  int descriptor;
  uint16_t port;
};
[[nodiscard]] LoopbackListener listen_on_free_port(int flags = 0);
[[nodiscard]] bool send_all(int descriptor, std::string_view bytes);
// Blocks until bytes arrive, and appends them to `received`. Returns false if the connection is
// lost or the read times out.
[[nodiscard]] bool read_more(int descriptor, std::string& received);
// Polls `is_done` until it returns true. Fails the run after kTimeoutSeconds.
void wait_for(std::string_view description, const std::function<bool()>& is_done);

using Words = std::vector<std::string>;

// These functions encode a bulk string and a command in RESP, the Redis protocol.
[[nodiscard]] std::string encode_bulk(std::string_view word);
[[nodiscard]] std::string encode_command(const Words& words);
// Returns the size of the response at the front of `received`, or zero if it is incomplete.
[[nodiscard]] size_t resp_response_size(std::string_view received);

// A blocking Redis client. A lost connection or an error response fails the run, except in
// try_receive() and try_call().
class RedisClient {
 public:
  explicit RedisClient(uint16_t port) : descriptor_(connect_to(port)) {}
  ~RedisClient();
  RedisClient(const RedisClient&) = delete;
  RedisClient& operator=(const RedisClient&) = delete;

  void send(std::string_view commands) const;
  // Returns the next response, undecoded.
  std::string read_response();
  std::string call(const Words& words);
  // Unlike read_response() and call(), these two functions do not fail the run. They return an
  // error response as it is, and "" if the connection is lost.
  [[nodiscard]] std::string try_receive();
  [[nodiscard]] std::string try_call(const Words& words);
  [[nodiscard]] uint64_t call_for_number(const Words& words);
  // Sends command(0) to command(count - 1), pipelined. Returns how many of the responses began with
  // `expected_prefix`.
  uint64_t call_pipelined(uint64_t count, const std::function<Words(uint64_t number)>& command,
                          std::string_view expected_prefix = {});
  [[nodiscard]] int descriptor() const { return descriptor_; }

 private:
  const int descriptor_;
  std::string received_;
  size_t consumed_ = 0;  // bytes of received_ already returned
};

}  // namespace quorate::bench
