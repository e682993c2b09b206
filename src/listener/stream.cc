// SPDX-License-Identifier: Apache-2.0
#include "listener/stream.h"

#include <linux/sockios.h>
#include <sys/ioctl.h>
#include <sys/socket.h>

#include <boost/asio/ssl/context.hpp>
#include <boost/asio/ssl/stream.hpp>
#include <boost/asio/write.hpp>
#include <optional>

#include "login/tls.h"

namespace quorate::listener {
namespace {

namespace asio = boost::asio;
using asio::ip::tcp;

// The first byte of a TLS handshake record, with which every TLS client begins.
constexpr unsigned char kHandshakeRecord = 0x16;

IoError in_the_clear() {
  return boost::system::errc::make_error_code(boost::system::errc::protocol_not_supported);
}

void close_socket(tcp::socket& socket) {
  IoError ignored;
  socket.shutdown(tcp::socket::shutdown_both, ignored);
  socket.close(ignored);
}

class TlsStream final : public Stream {
 public:
  TlsStream(tcp::socket socket, std::shared_ptr<asio::ssl::context> context)
      : context_(std::move(context)), socket_(std::move(socket)), peer_(peer_of(socket_)) {}

  void set_ticket(const std::shared_ptr<login::Ticket>& ticket) override {
    metered_.set_ticket(ticket);
  }
  void handshake(UniqueFunction<void(const IoError&)> done) override {
    metered_.await_input([this, done = std::move(done)](const IoError& error) mutable {
      begin(error, std::move(done));
    });
  }
  void read_some(asio::mutable_buffer into, Done done) override {
    if (tls_.has_value()) {
      tls_->async_read_some(into, std::move(done));
    } else {
      metered_.async_read_some(into, std::move(done));
    }
  }
  void write(std::vector<asio::const_buffer> pieces, Done done) override {
    if (tls_.has_value()) {
      asio::async_write(*tls_, std::move(pieces), std::move(done));
    } else {
      asio::async_write(metered_, std::move(pieces), std::move(done));
    }
  }
  // This only shuts down the TCP stream. A TLS close_notify would need an asynchronous write of its
  // own, and clients do not need it to detect truncation, because the messages carry their lengths.
  void finish_writing() override {
    IoError ignored;
    socket_.shutdown(tcp::socket::shutdown_send, ignored);
  }
  void close() override { close_socket(socket_); }
  [[nodiscard]] bool peer_left() override { return metered_.has_peer_left(); }
  // The socket counts encrypted bytes, so the result is larger than the number of unacknowledged
  // plaintext bytes. That is allowed, because the interface only promises an upper bound.
  [[nodiscard]] size_t unacknowledged() override {
    return unacknowledged_of(socket_.native_handle());
  }
  [[nodiscard]] bool is_encrypted() const override { return true; }
  [[nodiscard]] std::string peer() const override { return peer_; }

 private:
  // Peeks at the first byte to tell TLS from plaintext, and starts the handshake if it is TLS.
  void begin(const IoError& error, UniqueFunction<void(const IoError&)> done) {
    unsigned char first = kHandshakeRecord;
    if (error) {
      done(error);
      return;
    }
    // Call recv() directly, because Asio would need the socket in non-blocking mode. If no byte has
    // arrived, assume TLS: the handshake then waits for input, or fails if the peer has closed.
    (void)::recv(socket_.native_handle(), &first, 1, MSG_PEEK | MSG_DONTWAIT);
    if (first != kHandshakeRecord) {
      done(in_the_clear());
      return;
    }
    tls_.emplace(metered_, *context_);
    tls_->async_handshake(asio::ssl::stream_base::server, std::move(done));
  }

  std::shared_ptr<asio::ssl::context> context_;  // declared first, so that it outlives tls_
  tcp::socket socket_;
  login::MeteredSocket metered_{socket_};
  // This stays empty if the peer does not speak TLS, and only receives an error.
  std::optional<asio::ssl::stream<login::MeteredSocket&>> tls_;
  std::string peer_;
};

}  // namespace

bool is_in_the_clear(const IoError& error) { return error == in_the_clear(); }

std::string peer_of(const tcp::socket& socket) {
  IoError error;
  const tcp::endpoint endpoint = socket.remote_endpoint(error);
  if (error) {
    return "unknown";
  }
  const std::string address = endpoint.address().to_string();
  const bool six = endpoint.address().is_v6();
  return (six ? "[" + address + "]" : address) + ":" + std::to_string(endpoint.port());
}

size_t unacknowledged_of(int descriptor) {
  int bytes = 0;
  if (::ioctl(descriptor, SIOCOUTQ, &bytes) == 0) {
    return static_cast<size_t>(bytes);
  }
  return SIZE_MAX;
}

std::unique_ptr<Stream> make_tls_stream(tcp::socket socket,
                                        std::shared_ptr<asio::ssl::context> context) {
  return std::make_unique<TlsStream>(std::move(socket), std::move(context));
}

}  // namespace quorate::listener
