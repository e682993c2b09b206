// SPDX-License-Identifier: Apache-2.0
#include "listener/socket.h"

#include <linux/sockios.h>
#include <openssl/err.h>
#include <openssl/ssl.h>
#include <poll.h>
#include <sys/epoll.h>
#include <sys/ioctl.h>
#include <sys/socket.h>
#include <unistd.h>
#include <boost/asio/error.hpp>
#include <boost/asio/ssl/context.hpp>

#include <algorithm>
#include <array>
#include <cerrno>

#include "base/assert.h"

namespace quorate::listener {
namespace {

namespace asio = boost::asio;

constexpr size_t kPiecesPerCall = 16;

// A call with MSG_DONTWAIT never sleeps, so it cannot fail with EINTR.
Socket::Transfer to_transfer(ssize_t result) {
  if (result >= 0) {
    return {.size = static_cast<size_t>(result)};
  }
  if (errno == EAGAIN) {
    return {.is_blocked = true};
  }
  return {.error = IoError(errno, boost::system::system_category())};
}

ssize_t send_pieces(int descriptor, std::span<const asio::const_buffer> pieces) {
  constexpr int kFlags = MSG_DONTWAIT | MSG_NOSIGNAL;
  if (pieces.size() == 1) {
    return ::send(descriptor, pieces[0].data(), pieces[0].size(), kFlags);
  }
  std::array<iovec, kPiecesPerCall> iovecs;
  const size_t count = std::min(pieces.size(), iovecs.size());
  for (size_t at = 0; at < count; ++at) {
    iovecs[at] = {const_cast<void*>(pieces[at].data()), pieces[at].size()};
  }
  msghdr message{};
  message.msg_iov = iovecs.data();
  message.msg_iovlen = count;
  return ::sendmsg(descriptor, &message, kFlags);
}

}  // namespace

Socket::~Socket() {
  (void)::shutdown(descriptor_, SHUT_RDWR);
  (void)::close(descriptor_);
}

void Socket::on_events(uint32_t events) {
  has_hung_up_ = has_hung_up_ || (events & (EPOLLRDHUP | EPOLLHUP | EPOLLERR)) != 0;
  is_readable_ = is_readable_ || has_hung_up_ || (events & EPOLLIN) != 0;
  is_writable_ = is_writable_ || (events & (EPOLLOUT | EPOLLHUP | EPOLLERR)) != 0;
}

Socket::Transfer Socket::receive(asio::mutable_buffer buffer) {
  const ssize_t result = ::recv(descriptor_, buffer.data(), buffer.size(), MSG_DONTWAIT);
  if (result == 0) {
    return {.error = asio::error::eof};
  }
  const Transfer received = to_transfer(result);
  is_readable_ = !received.is_blocked && (has_hung_up_ || received.size == buffer.size());
  return received;
}

Socket::Transfer Socket::send(std::span<const asio::const_buffer> pieces) {
  const Transfer sent = to_transfer(send_pieces(descriptor_, pieces));
  is_writable_ = !sent.is_blocked;
  return sent;
}

void Socket::shutdown_write() { (void)::shutdown(descriptor_, SHUT_WR); }

size_t socket_unacked_bytes(int descriptor) {
  int bytes = 0;
  if (::ioctl(descriptor, SIOCOUTQ, &bytes) == 0) {
    return static_cast<size_t>(bytes);
  }
  return SIZE_MAX;
}

bool is_closed_by_peer(int descriptor) {
  pollfd poll_entry{descriptor, POLLRDHUP, 0};
  return ::poll(&poll_entry, 1, 0) > 0;
}

// ---- TLS ----------------------------------------------------------------------------------------

namespace {

// The first byte of a TLS handshake record, with which every TLS client begins.
constexpr unsigned char kHandshakeRecord = 0x16;
// One call stops reading the socket after this many bytes. OpenSSL itself would continue for as
// long as a peer sends records without plaintext.
constexpr size_t kHandshakeInputBytesMax = 4 * 1024;
constexpr size_t kDecryptedBytesMax = 128 * 1024;

// OpenSSL reads and writes through the plaintext methods of the base class. Its own socket BIO
// would raise SIGPIPE, and would need an additional system call to find the socket empty.
class TlsSocket final : public Socket {
 public:
  TlsSocket(int socket_fd, std::shared_ptr<asio::ssl::context> context)
      : Socket(socket_fd), context_(std::move(context)) {}
  ~TlsSocket() override {
    send_close_notify();
    ::SSL_free(tls_);
  }

  [[nodiscard]] Transfer handshake() override;
  [[nodiscard]] Transfer receive(asio::mutable_buffer buffer) override;
  [[nodiscard]] Transfer send(std::span<const asio::const_buffer> pieces) override;
  void shutdown_write() override {
    send_close_notify();
    Socket::shutdown_write();
  }
  [[nodiscard]] bool can_receive() const override {
    if (input_awaits_output_) {
      return can_send();
    }
    return Socket::can_receive() || has_buffered_input_ || input_error_;
  }

 private:
  [[nodiscard]] static const BIO_METHOD* bio_method();
  static int read_ciphertext(BIO* bio, char* data, size_t capacity, size_t* size);
  static int write_ciphertext(BIO* bio, const char* data, size_t length, size_t* size);
  [[nodiscard]] IoError begin_handshake();
  void record_input_result(int result);
  void send_close_notify();

  const std::shared_ptr<asio::ssl::context> context_;
  // This is null until the peer has begun a handshake, so that a silent peer needs little memory.
  // A peer that does not speak TLS is served in plaintext, to receive an error.
  SSL* tls_ = nullptr;
  size_t input_allowance_ = 0;  // the bytes that the current call may still read
  IoError input_error_;         // reported after the plaintext that preceded it
  bool has_buffered_input_ = false;
  bool input_awaits_output_ = false;
};

Socket::Transfer TlsSocket::handshake() {
  if (tls_ == nullptr) {
    if (const IoError error = begin_handshake()) {
      return {.error = error};
    }
  }
  input_allowance_ = kHandshakeInputBytesMax;
  ::ERR_clear_error();
  const int result = ::SSL_accept(tls_);
  record_input_result(result);
  return {.error = input_error_, .is_blocked = result != 1 && !input_error_};
}

IoError TlsSocket::begin_handshake() {
  unsigned char first = kHandshakeRecord;
  (void)::recv(descriptor(), &first, 1, MSG_PEEK | MSG_DONTWAIT);
  if (first != kHandshakeRecord) {
    return plaintext_on_tls_error();
  }
  tls_ = ::SSL_new(context_->native_handle());
  BIO* const bio = ::BIO_new(bio_method());
  ASSERT(tls_ != nullptr && bio != nullptr, "out of memory");
  ::BIO_set_data(bio, this);
  ::BIO_set_init(bio, 1);
  ::SSL_set_bio(tls_, bio, bio);
  ::SSL_set_mode(tls_, SSL_MODE_ENABLE_PARTIAL_WRITE | SSL_MODE_RELEASE_BUFFERS);
  ::SSL_set_read_ahead(tls_, 1);
  return {};
}

Socket::Transfer TlsSocket::receive(asio::mutable_buffer buffer) {
  if (tls_ == nullptr) {
    return Socket::receive(buffer);
  }
  input_allowance_ = std::min(buffer.size(), kDecryptedBytesMax);
  ::ERR_clear_error();
  size_t total = 0;
  for (int result = 1; result == 1 && buffer.size() > 0 && !input_error_ && can_receive();) {
    size_t size = 0;
    result = ::SSL_read_ex(tls_, buffer.data(), buffer.size(), &size);
    record_input_result(result);
    if (result == 1) {
      buffer += size;
      total += size;
    }
  }
  if (total > 0) {
    return {.size = total};
  }
  return {.error = input_error_, .is_blocked = !input_error_};
}

void TlsSocket::record_input_result(int result) {
  const int reason = ::SSL_get_error(tls_, result);
  has_buffered_input_ = reason != SSL_ERROR_WANT_READ && ::SSL_has_pending(tls_) == 1;
  input_awaits_output_ = reason == SSL_ERROR_WANT_WRITE;
  if (reason == SSL_ERROR_ZERO_RETURN) {
    input_error_ = asio::error::eof;
  } else if (reason != SSL_ERROR_NONE && reason != SSL_ERROR_WANT_READ && !input_awaits_output_) {
    input_error_ = asio::error::connection_aborted;
  }
}

Socket::Transfer TlsSocket::send(std::span<const asio::const_buffer> pieces) {
  if (tls_ == nullptr) {
    return Socket::send(pieces);
  }
  input_allowance_ = 0;  // can_receive() would not know of input that this call had buffered
  ::ERR_clear_error();
  size_t size = 0;
  switch (::SSL_get_error(tls_, ::SSL_write_ex(tls_, pieces[0].data(), pieces[0].size(), &size))) {
    case SSL_ERROR_NONE: return {.size = size};
    case SSL_ERROR_WANT_READ:
    case SSL_ERROR_WANT_WRITE: return {.is_blocked = true};
    default: return {.error = asio::error::connection_aborted};
  }
}

// Strict clients report an error if the connection ends without this alert. It is attempted only
// once, so a client whose receive buffer is full cannot delay the close.
void TlsSocket::send_close_notify() {
  if (tls_ != nullptr && ::SSL_is_init_finished(tls_) == 1 &&
      (::SSL_get_shutdown(tls_) & SSL_SENT_SHUTDOWN) == 0) {
    (void)::SSL_shutdown(tls_);
    ::ERR_clear_error();
  }
}

const BIO_METHOD* TlsSocket::bio_method() {
  static const BIO_METHOD* const method = [] {
    BIO_METHOD* const new_method =
        ::BIO_meth_new(::BIO_get_new_index() | BIO_TYPE_SOURCE_SINK, "client");
    ASSERT(new_method != nullptr, "out of memory");
    ::BIO_meth_set_read_ex(new_method, read_ciphertext);
    ::BIO_meth_set_write_ex(new_method, write_ciphertext);
    ::BIO_meth_set_ctrl(new_method, [](BIO*, int command, long, void*) {
      return command == BIO_CTRL_FLUSH ? 1L : 0L;
    });
    return new_method;
  }();
  return method;
}

// OpenSSL must not see the end of the input. It would treat that as a fatal error, and refuse to
// send the remaining responses to a client that has only closed its sending side.
int TlsSocket::read_ciphertext(BIO* bio, char* data, size_t capacity, size_t* size) {
  TlsSocket& self = *static_cast<TlsSocket*>(::BIO_get_data(bio));
  ::BIO_clear_retry_flags(bio);
  *size = 0;
  if (self.input_allowance_ > 0 && self.Socket::can_receive()) {
    const Transfer received = self.Socket::receive({data, capacity});
    self.input_allowance_ -= std::min(self.input_allowance_, received.size);
    self.input_error_ = received.error;
    *size = received.size;
  }
  if (*size == 0) {
    ::BIO_set_retry_read(bio);
    return -1;
  }
  return 1;
}

int TlsSocket::write_ciphertext(BIO* bio, const char* data, size_t length, size_t* size) {
  TlsSocket& self = *static_cast<TlsSocket*>(::BIO_get_data(bio));
  const asio::const_buffer piece(data, length);
  const Transfer sent = self.Socket::send({&piece, 1});
  ::BIO_clear_retry_flags(bio);
  if (sent.is_blocked) {
    ::BIO_set_retry_write(bio);
  }
  *size = sent.size;
  return sent.size > 0 ? 1 : -1;
}

}  // namespace

std::unique_ptr<Socket> Socket::adopt(int descriptor, std::shared_ptr<asio::ssl::context> tls) {
  if (tls == nullptr) {
    return std::unique_ptr<Socket>(new Socket(descriptor));
  }
  return std::make_unique<TlsSocket>(descriptor, std::move(tls));
}

}  // namespace quorate::listener
