// SPDX-License-Identifier: Apache-2.0
// LoadConnection: a non-blocking TCP or TLS connection of a load.
#pragma once

#include <sys/socket.h>

#include <cstdint>
#include <functional>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "base/parse.h"
#include "programs/system/descriptor.h"

struct ssl_ctx_st;
struct ssl_st;

namespace quorate::bench {

// An address that is resolved once, so that a slow name server cannot stall the load.
struct ResolvedAddress {
  explicit ResolvedAddress(Address unresolved);

  Address name;
  std::vector<sockaddr_storage> candidates;  // a failed connection rotates them
};

class LoadConnection {
 public:
  // Begins to connect. The events of `epoll_fd` point to this object. `tls` may be null.
  LoadConnection(ResolvedAddress& address, ssl_ctx_st* tls, int epoll_fd);
  LoadConnection(const LoadConnection&) = delete;
  LoadConnection& operator=(const LoadConnection&) = delete;

  // REQUIRES: is_open().
  void send(std::string_view bytes);
  // Connects, reads and writes as far as the events of epoll allow.
  void handle_events(uint32_t events);
  // Calls `handshake` with the socket in blocking mode, and fails unless it returns true.
  void run_blocking(const std::function<bool(int descriptor)>& handshake);
  void close(std::string reason);

  [[nodiscard]] bool is_open() const { return state_ == State::kOpen; }
  [[nodiscard]] bool is_closed() const { return state_ == State::kClosed; }
  [[nodiscard]] const std::string& close_reason() const { return close_reason_; }

  std::string received;             // the owner removes what it has used
  std::function<void()> on_change;  // for the owner of the epoll instance to call

 private:
  enum class State : uint8_t { kConnecting, kHandshaking, kOpen, kClosed };

  void finish_connecting();
  void continue_handshake();
  void read_available();
  void flush();
  // Closes the connection unless the result of an OpenSSL call only means that it must wait.
  void handle_tls_result(int result);
  void watch_writability(bool should_watch);

  ResolvedAddress& address_;
  const int epoll_fd_;
  system::Descriptor socket_;
  std::unique_ptr<ssl_st, void (*)(ssl_st*)> tls_;
  State state_ = State::kConnecting;
  bool watches_writability_ = true;
  std::string unsent_;
  std::string close_reason_;
};

}  // namespace quorate::bench
