// SPDX-License-Identifier: Apache-2.0
// Stream: one accepted connection. It hides the difference between plaintext and TLS from the
// protocols.
//
// One read and one write may be in progress at a time. The stream must live until their callbacks
// have run; close() makes them run soon, with an error unless the operation had already ended.
// Callbacks run on the loop, never inside the call. A stream is not thread-safe.
#pragma once

#include <boost/asio/buffer.hpp>
#include <boost/asio/ip/tcp.hpp>
#include <memory>
#include <string>
#include <vector>

#include "base/function.h"

namespace quorate::login {
class Budget;
class Ticket;
}  // namespace quorate::login

namespace quorate::listener {

using IoError = boost::system::error_code;

class Stream {
 public:
  using Done = UniqueFunction<void(const IoError&, size_t)>;
  virtual ~Stream() = default;

  // An encrypted stream runs its own work and its callbacks as steps of this ticket, for as long as
  // the ticket is pending. REQUIRES: handshake() has not been called.
  virtual void set_ticket(const std::shared_ptr<login::Ticket>&) {}
  // An encrypted stream needs this before the first read or write. If a peer sends plaintext to a
  // TLS port, the error equals plaintext_on_tls_error(). The caller may then write an error message
  // to the peer. It must ignore any input and close the stream.
  virtual void handshake(UniqueFunction<void(const IoError&)> done) = 0;
  // Allows the stream to do its work on another thread from now on (io_threads.h). Operations may
  // be in progress, and further calls do nothing. REQUIRES: the handshake has succeeded.
  virtual void on_authenticated() {}
  // The caller must not access `buffer` until `done` is called, not even after close().
  virtual void read_some(boost::asio::mutable_buffer buffer, Done done) = 0;
  // Writes all the buffers, and then calls `done`. The bytes must stay valid and unchanged until
  // then.
  virtual void write(std::vector<boost::asio::const_buffer> pieces, Done done) = 0;
  // Writes as much as possible without blocking, and returns the number of bytes written. On an
  // error it returns 0, and the next write() reports the error. REQUIRES: no write is in progress.
  [[nodiscard]] virtual size_t try_write(boost::asio::const_buffer) { return 0; }
  // Tells the peer that no more data follows; reading continues.
  virtual void shutdown_write() = 0;
  virtual void close() = 0;
  // True if the peer has closed its side, even if input is still unread. A connection that has
  // paused reading uses this to detect that its client has disconnected.
  [[nodiscard]] virtual bool is_peer_closed() = 0;
  // Returns an upper bound on the number of written bytes that the peer's TCP stack has not
  // acknowledged.
  [[nodiscard]] virtual size_t unacknowledged_bytes() = 0;
  [[nodiscard]] virtual bool is_encrypted() const { return false; }
  // "address:port" of the other side, for logs.
  [[nodiscard]] virtual std::string peer() const = 0;
};

[[nodiscard]] inline IoError plaintext_on_tls_error() {
  return boost::system::errc::make_error_code(boost::system::errc::protocol_not_supported);
}

}  // namespace quorate::listener
