// SPDX-License-Identifier: Apache-2.0
#include "programs/worker/psk_stream.h"

#include <netdb.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <sys/socket.h>

#include <algorithm>
#include <array>
#include <cerrno>
#include <cstring>
#include <utility>

#include "base/format.h"
#include "base/parse.h"
#include "programs/system/descriptor.h"

namespace quorate::worker {
namespace {

constexpr size_t kLengthPrefixBytes = 4;
// Large enough for the file list of a project with several hundred thousand files.
constexpr size_t kFrameBytesMax = 64 * 1024 * 1024;
// OpenSSL's PSK callbacks require a cipher suite with SHA-256.
constexpr const char* kCipher = "TLS_AES_128_GCM_SHA256";

// State of a handshake, passed to the callbacks below as OpenSSL application data.
struct PskHandshakeState {
  std::string run;
  std::string key;                                                           // client only
  const std::function<std::string(const std::string&)>* find_key = nullptr;  // server only
};

constexpr SSL_psk_client_cb_func kPskClientCallback = [](SSL* tls, const char*, char* run,
                                                         unsigned run_max, unsigned char* key,
                                                         unsigned key_max) -> unsigned {
  const auto* const handshake = static_cast<const PskHandshakeState*>(SSL_get_app_data(tls));
  if (handshake->run.size() >= run_max || handshake->key.size() > key_max) {
    return 0;
  }
  std::copy_n(handshake->run.c_str(), handshake->run.size() + 1, run);
  std::copy(handshake->key.begin(), handshake->key.end(), key);
  return static_cast<unsigned>(handshake->key.size());
};

unsigned server_psk_callback(SSL* tls, const char* run, unsigned char* key, unsigned key_max) {
  auto* const handshake = static_cast<PskHandshakeState*>(SSL_get_app_data(tls));
  handshake->run = run;
  const std::string found = (*handshake->find_key)(handshake->run);
  if (found.size() > key_max) {
    return 0;
  }
  std::copy(found.begin(), found.end(), key);
  return static_cast<unsigned>(found.size());  // zero rejects the client
}

std::shared_ptr<SSL_CTX> make_context(const SSL_METHOD* method) {
  std::shared_ptr<SSL_CTX> context(SSL_CTX_new(method), SSL_CTX_free);
  SSL_CTX_set_min_proto_version(context.get(), TLS1_3_VERSION);
  SSL_CTX_set_ciphersuites(context.get(), kCipher);
  SSL_CTX_set_num_tickets(context.get(), 0);  // sessions are never resumed
  return context;
}

Status unreachable_error(const std::string& address, const std::string& reason) {
  return Status(Code::kUnavailable, str_format("cannot connect to {}: {}", address, reason));
}

void set_socket_timeout(int socket, Duration timeout) {
  const timeval time_value = {timeout.millis() / 1'000, timeout.millis() % 1'000 * 1'000};
  for (const int option : {SO_RCVTIMEO, SO_SNDTIMEO}) {  // SO_SNDTIMEO also limits connect()
    (void)setsockopt(socket, SOL_SOCKET, option, &time_value, sizeof(time_value));
  }
  const int on = 1;
  (void)setsockopt(socket, IPPROTO_TCP, TCP_NODELAY, &on, sizeof(on));
}

// A connected socket. While `cancel_registration` is held, another thread can abort blocking calls
// on the socket (see SocketCanceller).
struct ConnectedSocket {
  system::Descriptor socket;
  std::shared_ptr<void> cancel_registration;
};

// `address` is host:port, with an IPv6 address in brackets. `register_socket` receives each socket
// before connect() blocks, so that another thread can abort the attempt.
Result<ConnectedSocket> connect_to(
    const std::string& address, Duration timeout,
    const std::function<std::shared_ptr<void>(int)>& register_socket) {
  const std::optional<Address> parsed = parse_address(address);
  if (!parsed.has_value()) {
    return unreachable_error(address, "the address is not host:port");
  }
  addrinfo hints = {};
  hints.ai_socktype = SOCK_STREAM;
  addrinfo* found = nullptr;
  const std::string port = std::to_string(parsed->port);
  if (const int error = getaddrinfo(parsed->host.c_str(), port.c_str(), &hints, &found);
      error != 0) {
    return unreachable_error(address, gai_strerror(error));
  }
  const std::unique_ptr<addrinfo, void (*)(addrinfo*)> addresses(found, freeaddrinfo);
  int error = 0;
  for (const addrinfo* each = found; each != nullptr; each = each->ai_next) {
    system::Descriptor new_socket(
        socket(each->ai_family, each->ai_socktype | SOCK_CLOEXEC, each->ai_protocol));
    set_socket_timeout(new_socket.get(), timeout);
    std::shared_ptr<void> registration = register_socket(new_socket.get());
    if (connect(new_socket.get(), each->ai_addr, each->ai_addrlen) == 0) {
      return ConnectedSocket{std::move(new_socket), std::move(registration)};
    }
    error = errno;
  }
  return unreachable_error(address, std::strerror(error));
}

}  // namespace

std::string run_number_of(std::string_view attempt) {
  return std::string(attempt.substr(0, attempt.find('-')));
}

PskStream::PskStream(system::Descriptor socket, SSL_CTX* context)
    : socket_(std::move(socket)), tls_(SSL_new(context)) {
  SSL_set_fd(tls_.get(), socket_.get());
}

void SocketCanceller::cancel_all() {
  const std::lock_guard lock(mutex_);
  is_cancelled_ = true;
  for (const int socket : sockets_) {
    (void)shutdown(socket, SHUT_RDWR);
  }
}

std::shared_ptr<void> SocketCanceller::add(int socket) {
  const std::lock_guard lock(mutex_);
  sockets_.insert(socket);
  if (is_cancelled_) {
    (void)shutdown(socket, SHUT_RDWR);
  }
  return {this, [this, socket](void*) {
            const std::lock_guard guard(mutex_);
            sockets_.erase(socket);
          }};
}

Result<PskStream> PskStream::connect(const std::string& address, const std::string& run,
                                     const std::string& key, Duration timeout,
                                     SocketCanceller* canceller) {
  Result<ConnectedSocket> connected = connect_to(address, timeout, [canceller](int socket) {
    return canceller == nullptr ? nullptr : canceller->add(socket);
  });
  RETURN_IF_ERROR(connected);
  const std::shared_ptr<SSL_CTX> context = make_context(TLS_client_method());
  SSL_CTX_set_psk_client_callback(context.get(), kPskClientCallback);
  // Verification is on but no CA is loaded, so any certificate is rejected. A server can therefore
  // authenticate only with the pre-shared key.
  SSL_CTX_set_verify(context.get(), SSL_VERIFY_PEER, nullptr);
  PskStream stream(std::move(connected->socket), context.get());
  stream.cancel_registration_ = std::move(connected->cancel_registration);
  PskHandshakeState handshake = {run, key};
  SSL_set_app_data(stream.tls_.get(), &handshake);
  if (SSL_connect(stream.tls_.get()) != 1) {
    return Status(Code::kNotFound,
                  address + " failed the TLS handshake: it may not have this run's secret key");
  }
  stream.run_ = run;
  return stream;
}

PskServer::PskServer(std::function<std::string(const std::string&)> find_key)
    : find_key_(std::move(find_key)), context_(make_context(TLS_server_method())) {
  SSL_CTX_set_psk_server_callback(context_.get(), server_psk_callback);
}

Result<PskStream> PskServer::accept(system::Descriptor socket) const {
  PskStream stream(std::move(socket), context_.get());
  PskHandshakeState handshake = {.run = {}, .key = {}, .find_key = &find_key_};
  SSL_set_app_data(stream.tls_.get(), &handshake);
  if (SSL_accept(stream.tls_.get()) != 1) {
    return Status(Code::kUnauthenticated,
                  "TLS handshake failed: the client may not have the secret key of a known run");
  }
  stream.run_ = std::move(handshake.run);
  return stream;
}

bool PskStream::send(std::string_view message) const {
  std::string bytes;
  for (unsigned shift = 0; shift < 32; shift += 8) {
    bytes += static_cast<char>((message.size() >> shift) & 0xFFU);
  }
  bytes += message;
  return SSL_write(tls_.get(), bytes.data(), static_cast<int>(bytes.size())) > 0;
}

Result<std::string> PskStream::receive() const {
  std::array<char, kLengthPrefixBytes> header = {};
  RETURN_IF_ERROR(read(header.data(), header.size()));
  size_t size = 0;
  for (size_t at = kLengthPrefixBytes; at > 0; --at) {
    size = (size << 8U) | static_cast<uint8_t>(header[at - 1]);
  }
  if (size > kFrameBytesMax) {
    return Status(Code::kInvalidArgument, "the message is too long");
  }
  std::string message(size, '\0');
  RETURN_IF_ERROR(read(message.data(), size));
  return message;
}

Result<std::string> PskStream::call(std::string_view request) const {
  constexpr std::string_view kErrorResponsePrefix = "error ";
  if (!send(request)) {
    return Status(Code::kUnavailable, "the connection was lost");
  }
  Result<std::string> response = receive();
  if (response.ok() && response->starts_with(kErrorResponsePrefix)) {
    return Status(Code::kInternal, response->substr(kErrorResponsePrefix.size()));
  }
  return response;
}

Status PskStream::read(char* bytes, size_t size) const {
  while (size > 0) {
    errno = 0;
    const int count = SSL_read(tls_.get(), bytes, static_cast<int>(size));
    if (count <= 0) {
      if (errno == EAGAIN) {
        return Status(Code::kTimeout, "timed out waiting for the peer");
      }
      return Status(Code::kUnavailable, "the connection was lost");
    }
    bytes += count;
    size -= static_cast<size_t>(count);
  }
  return Status::success();
}

bool PskStream::is_peer_closed() const {
  // The caller guarantees that the peer has no more messages to send, so readable data can only be
  // TLS's close_notify alert. Both data and end of file therefore mean that the peer has closed the
  // connection.
  char byte = 0;
  return recv(socket_.get(), &byte, 1, MSG_PEEK | MSG_DONTWAIT) >= 0;
}

}  // namespace quorate::worker
