// SPDX-License-Identifier: Apache-2.0
#include "listener/stream.h"

#include <linux/sockios.h>
#include <poll.h>
#include <sys/ioctl.h>
#include <sys/socket.h>

#include <boost/asio/ssl/context.hpp>
#include <boost/asio/ssl/stream.hpp>
#include <boost/asio/write.hpp>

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
      : context_(std::move(context)),
        stream_(std::move(socket), *context_),
        peer_(peer_of(stream_.next_layer())) {}

  void handshake(UniqueFunction<void(const IoError&)> done) override {
    socket().async_wait(tcp::socket::wait_read,
                        [this, done = std::move(done)](const IoError& error) mutable {
                          begin(error, std::move(done));
                        });
  }
  void read_some(asio::mutable_buffer into, Done done) override {
    if (clear_) {
      socket().async_read_some(into, std::move(done));
    } else {
      stream_.async_read_some(into, std::move(done));
    }
  }
  void write(std::vector<asio::const_buffer> pieces, Done done) override {
    if (clear_) {
      asio::async_write(socket(), std::move(pieces), std::move(done));
    } else {
      asio::async_write(stream_, std::move(pieces), std::move(done));
    }
  }
  // This only shuts down the TCP stream. A TLS close_notify would need an asynchronous write of its
  // own, and clients do not need it to detect truncation, because the messages carry their lengths.
  void finish_writing() override {
    IoError ignored;
    socket().shutdown(tcp::socket::shutdown_send, ignored);
  }
  void close() override { close_socket(socket()); }
  [[nodiscard]] bool peer_left() override {
    // Call poll() directly, because Asio cannot report that the peer has closed its sending side
    // without reading the pending input.
    pollfd asked{socket().native_handle(), POLLRDHUP, 0};
    return ::poll(&asked, 1, 0) > 0;
  }
  // The socket counts encrypted bytes, so the result is larger than the number of unacknowledged
  // plaintext bytes. That is allowed, because the interface only promises an upper bound.
  [[nodiscard]] size_t unacknowledged() override {
    return unacknowledged_of(socket().native_handle());
  }
  [[nodiscard]] bool is_encrypted() const override { return true; }
  [[nodiscard]] std::string peer() const override { return peer_; }

 private:
  tcp::socket& socket() { return stream_.next_layer(); }

  // Peeks at the first byte to tell TLS from plaintext, and starts the handshake if it is TLS.
  void begin(const IoError& error, UniqueFunction<void(const IoError&)> done) {
    unsigned char first = kHandshakeRecord;
    if (error || !socket().is_open()) {
      done(error ? error : asio::error::operation_aborted);
      return;
    }
    // Call recv() directly, because Asio would need the socket in non-blocking mode. If no byte has
    // arrived, assume TLS: the handshake then waits for input, or fails if the peer has closed.
    (void)::recv(socket().native_handle(), &first, 1, MSG_PEEK | MSG_DONTWAIT);
    if (first != kHandshakeRecord) {
      clear_ = true;
      done(in_the_clear());
      return;
    }
    stream_.async_handshake(asio::ssl::stream_base::server, std::move(done));
  }

  std::shared_ptr<asio::ssl::context> context_;  // declared first, so that it outlives stream_
  asio::ssl::stream<tcp::socket> stream_;
  bool clear_ = false;  // the peer does not speak TLS, and only receives an error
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
