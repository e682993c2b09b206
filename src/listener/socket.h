// SPDX-License-Identifier: Apache-2.0
// Socket: the system calls and the TLS state of one accepted connection. No call blocks or waits.
//
// A socket knows no event loop, so it can move to another thread between any two calls. Its owner
// passes it the events of an edge-triggered epoll set, and asks whether a call can make progress.
#pragma once

#include <cstdint>
#include <memory>
#include <span>

#include "listener/stream.h"

namespace boost::asio::ssl {
class context;
}

namespace quorate::listener {

class Socket {
 public:
  struct Transfer {
    IoError error = {};
    size_t size = 0;
    bool is_blocked = false;  // nothing was transferred, and the call must be repeated later
  };

  // Takes over the descriptor of a connected TCP socket. Without `tls`, it carries plaintext.
  [[nodiscard]] static std::unique_ptr<Socket> adopt(
      int descriptor, std::shared_ptr<boost::asio::ssl::context> tls);
  virtual ~Socket();
  Socket(const Socket&) = delete;
  Socket& operator=(const Socket&) = delete;

  void on_events(uint32_t events);
  // These two do a bounded amount of work, so can_receive() may still be true after they block.
  [[nodiscard]] virtual Transfer handshake() { return {}; }
  [[nodiscard]] virtual Transfer receive(boost::asio::mutable_buffer buffer);
  // Sends a prefix of the pieces. If a TLS socket blocks, the next call must pass the same pieces.
  // REQUIRES: the first piece is not empty.
  [[nodiscard]] virtual Transfer send(std::span<const boost::asio::const_buffer> pieces);
  virtual void shutdown_write();

  // While one of these is false, only an event can change it.
  [[nodiscard]] virtual bool can_receive() const { return is_readable_; }
  [[nodiscard]] bool can_send() const { return is_writable_; }
  [[nodiscard]] bool has_hung_up() const { return has_hung_up_; }
  [[nodiscard]] int descriptor() const { return descriptor_; }

 protected:
  explicit Socket(int descriptor) : descriptor_(descriptor) {}

 private:
  const int descriptor_;
  bool is_readable_ = false;
  bool is_writable_ = true;
  bool has_hung_up_ = false;  // the peer has closed, so epoll will report no further input
};

// The next two functions only query the kernel, so another thread may be using the socket.

// Returns the number of bytes in a TCP socket's send queue. This works even after a connection
// reset. Returns SIZE_MAX if the descriptor is negative.
[[nodiscard]] size_t socket_unacked_bytes(int descriptor);
// True if the peer has closed its side, even if input is still unread.
[[nodiscard]] bool is_closed_by_peer(int descriptor);

}  // namespace quorate::listener
