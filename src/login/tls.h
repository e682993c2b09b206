// SPDX-License-Identifier: Apache-2.0
// The limits on the cost of TLS before a login, which the ports for clients and peers share.
#pragma once

#include <openssl/err.h>
#include <openssl/ssl.h>
#include <poll.h>
#include <boost/asio/ip/tcp.hpp>

#include <memory>
#include <utility>

#include "base/status.h"
#include "login/budget.h"

namespace quorate::login {

// A ticket is charged this much memory when its handshake begins.
inline constexpr size_t kHandshakeBytes = 128 * 1024;

// The client chooses the key exchange, and OpenSSL's defaults include one that costs the server 200
// times as much as X25519. A budget cannot interrupt such a step.
[[nodiscard]] inline Status allow_only_cheap_key_exchanges(SSL_CTX* context) {
  ::SSL_CTX_set_options(context, SSL_OP_NO_RENEGOTIATION);
  for (std::string groups : {"X25519:P-256", "P-256"}) {  // FIPS mode may lack X25519
    if (::SSL_CTX_ctrl(context, SSL_CTRL_SET_GROUPS_LIST, 0, groups.data()) == 1) {
      return Status::success();
    }
    ::ERR_clear_error();
  }
  return Status(Code::kInvalidArgument, "TLS: OpenSSL must support the group P-256");
}

// MeteredSocket: the layer below an asio::ssl::stream. It completes each read and write as a step
// of a ticket. So the budget covers all that OpenSSL does, including its work on records that never
// yield a byte of plaintext.
class MeteredSocket {
 public:
  using Error = boost::system::error_code;
  using Socket = boost::asio::ip::tcp::socket;

  // `socket` and this object must live until all handlers have run.
  explicit MeteredSocket(Socket& socket) : socket_(socket) {}

  // Without a ticket, nothing is delayed.
  void set_ticket(std::shared_ptr<Ticket> ticket) { ticket_ = std::move(ticket); }
  // Calls `done` when the client has sent something. The caller must not allocate the state of TLS
  // earlier, so that silent and waiting connections need little memory.
  void await_input(UniqueFunction<void(const Error&)> done) {
    auto step = [this, done = std::move(done)](const Error& error) mutable {
      if (error || is_peer_closed()) {
        return done(boost::asio::error::connection_aborted);
      }
      if (ticket_ != nullptr) {
        ticket_->charge_memory(kHandshakeBytes);
      }
      done(error);
    };
    socket_.async_wait(Socket::wait_read, Completion<decltype(step)>{this, std::move(step)});
  }
  // Asio cannot report that the peer has closed its sending side without reading the pending input.
  [[nodiscard]] bool is_peer_closed() {
    pollfd poll_entry{socket_.native_handle(), POLLRDHUP, 0};
    return ::poll(&poll_entry, 1, 0) > 0;
  }

  // ---- for Asio ---------------------------------------------------------------------------------
  using executor_type = Socket::executor_type;
  using lowest_layer_type = Socket::lowest_layer_type;
  [[nodiscard]] executor_type get_executor() { return lowest_layer().get_executor(); }
  [[nodiscard]] lowest_layer_type& lowest_layer() { return socket_.lowest_layer(); }
  template <class Buffers, class Handler>
  void async_read_some(const Buffers& buffers, Handler&& handler) {
    socket_.async_read_some(buffers, Completion<Handler>{this, std::forward<Handler>(handler)});
  }
  template <class Buffers, class Handler>
  void async_write_some(const Buffers& buffers, Handler&& handler) {
    socket_.async_write_some(buffers, Completion<Handler>{this, std::forward<Handler>(handler)});
  }

 private:
  template <class Handler>
  struct Completion {
    MeteredSocket* owner;
    std::decay_t<Handler> handler;

    template <class... Size>
    void operator()(const Error& error, Size... size) {
      if (owner->ticket_ == nullptr || !owner->ticket_->is_pending()) {
        return finish(error, size...);
      }
      Ticket& ticket = *owner->ticket_;
      ticket.run(
          [self = std::move(*this), error, size...]() mutable { self.finish(error, size...); });
    }
    // OpenSSL must not process the input of a connection that was dropped while the step waited.
    template <class... Size>
    void finish(Error error, Size... size) {
      if (!owner->socket_.is_open()) {
        error = boost::asio::error::operation_aborted;
      }
      handler(error, size...);
    }
  };

  Socket& socket_;
  std::shared_ptr<Ticket> ticket_;
};

}  // namespace quorate::login
