// SPDX-License-Identifier: Apache-2.0
#include "bench/common/load_connection.h"

#include <fcntl.h>
#include <netdb.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <openssl/err.h>
#include <openssl/ssl.h>
#include <sys/epoll.h>

#include <algorithm>
#include <array>
#include <cerrno>
#include <cstring>

#include "bench/common/report.h"
#include "clients/http/tls.h"

namespace quorate::bench {

ResolvedAddress::ResolvedAddress(Address unresolved) : name(std::move(unresolved)) {
  addrinfo hints = {};
  hints.ai_socktype = SOCK_STREAM;
  addrinfo* found = nullptr;
  if (getaddrinfo(name.host.c_str(), std::to_string(name.port).c_str(), &hints, &found) != 0) {
    return;
  }
  for (const addrinfo* entry = found; entry != nullptr; entry = entry->ai_next) {
    std::memcpy(&candidates.emplace_back(), entry->ai_addr, entry->ai_addrlen);
  }
  freeaddrinfo(found);
  // A node listens on IPv4 by default, also if its name has both kinds of addresses.
  std::ranges::stable_sort(candidates, {}, &sockaddr_storage::ss_family);
}

LoadConnection::LoadConnection(ResolvedAddress& address, ssl_ctx_st* tls, int epoll_fd)
    : address_(address),
      epoll_fd_(epoll_fd),
      tls_(tls == nullptr ? nullptr : SSL_new(tls), SSL_free) {
  if (address.candidates.empty()) {
    close("the host name is unknown");
    return;
  }
  const sockaddr_storage& peer = address.candidates.front();
  socket_ =
      system::Descriptor(socket(peer.ss_family, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0));
  const int enable = 1;
  epoll_event event = {EPOLLIN | EPOLLOUT, {.ptr = this}};
  if (!socket_.is_open() ||
      setsockopt(socket_.get(), IPPROTO_TCP, TCP_NODELAY, &enable, sizeof(enable)) != 0 ||
      epoll_ctl(epoll_fd_, EPOLL_CTL_ADD, socket_.get(), &event) != 0 ||
      (connect(socket_.get(), reinterpret_cast<const sockaddr*>(&peer), sizeof(peer)) != 0 &&
       errno != EINPROGRESS)) {
    close(std::strerror(errno));
  }
}

void LoadConnection::send(std::string_view bytes) {
  unsent_.append(bytes);
  flush();
}

void LoadConnection::handle_events(uint32_t events) {
  if (state_ == State::kConnecting) {
    finish_connecting();
  } else if (state_ == State::kHandshaking) {
    continue_handshake();
  } else if (is_open() && events != EPOLLOUT) {
    read_available();
  }
  if (is_open()) {
    flush();
  }
}

void LoadConnection::run_blocking(const std::function<bool(int descriptor)>& handshake) {
  const timeval timeout = {kTimeoutSeconds, 0};
  setsockopt(socket_.get(), SOL_SOCKET, SO_RCVTIMEO, &timeout, sizeof(timeout));
  fcntl(socket_.get(), F_SETFL, 0);
  if (!handshake(socket_.get())) {
    return close("the handshake has failed");
  }
  fcntl(socket_.get(), F_SETFL, O_NONBLOCK);
}

void LoadConnection::close(std::string reason) {
  if (is_closed()) {
    return;
  }
  if (state_ == State::kConnecting && !address_.candidates.empty()) {
    std::ranges::rotate(address_.candidates, address_.candidates.begin() + 1);
  }
  // A child process that is just starting may share the socket, which epoll would then keep.
  epoll_ctl(epoll_fd_, EPOLL_CTL_DEL, socket_.get(), nullptr);
  socket_.close();
  state_ = State::kClosed;
  close_reason_ = std::move(reason);
}

void LoadConnection::finish_connecting() {
  int error = 0;
  socklen_t size = sizeof(error);
  getsockopt(socket_.get(), SOL_SOCKET, SO_ERROR, &error, &size);
  if (error != 0) {
    return close(std::strerror(error));
  }
  if (tls_ == nullptr) {
    state_ = State::kOpen;
    return;
  }
  state_ = State::kHandshaking;
  SSL_set_read_ahead(tls_.get(), 1);
  SSL_set_mode(tls_.get(), SSL_MODE_ENABLE_PARTIAL_WRITE | SSL_MODE_ACCEPT_MOVING_WRITE_BUFFER);
  if (SSL_set_fd(tls_.get(), socket_.get()) != 1 ||
      !client::expect_host(tls_.get(), address_.name.host)) {
    return close("TLS: cannot prepare the handshake");
  }
  continue_handshake();
}

void LoadConnection::continue_handshake() {
  const int result = SSL_connect(tls_.get());
  if (result == 1) {
    state_ = State::kOpen;
    return;
  }
  watch_writability(SSL_get_error(tls_.get(), result) == SSL_ERROR_WANT_WRITE);
  handle_tls_result(result);
}

void LoadConnection::read_available() {
  std::array<char, 65'536> bytes;
  if (tls_ == nullptr) {
    const ssize_t size = recv(socket_.get(), bytes.data(), bytes.size(), 0);
    if (size > 0) {
      received.append(bytes.data(), static_cast<size_t>(size));
    } else if (size == 0 || errno != EAGAIN) {
      close("the connection was lost");
    }
    return;
  }
  do {
    const int size = SSL_read(tls_.get(), bytes.data(), bytes.size());
    if (size <= 0) {
      return handle_tls_result(size);
    }
    received.append(bytes.data(), static_cast<size_t>(size));
  } while (SSL_has_pending(tls_.get()) == 1);
}

void LoadConnection::flush() {
  while (!unsent_.empty()) {
    const ssize_t size =
        tls_ == nullptr ? ::send(socket_.get(), unsent_.data(), unsent_.size(), MSG_NOSIGNAL)
                        : SSL_write(tls_.get(), unsent_.data(), static_cast<int>(unsent_.size()));
    if (size > 0) {
      unsent_.erase(0, static_cast<size_t>(size));
      continue;
    }
    if (tls_ != nullptr) {
      handle_tls_result(static_cast<int>(size));
    } else if (errno != EAGAIN) {
      close("the connection was lost");
    }
    break;
  }
  watch_writability(!unsent_.empty());
}

void LoadConnection::handle_tls_result(int result) {
  const int error = SSL_get_error(tls_.get(), result);
  if (error == SSL_ERROR_WANT_READ || error == SSL_ERROR_WANT_WRITE) {
    return;
  }
  ERR_clear_error();  // the errors of a thread would be reported for its other connections
  if (is_open()) {
    return close("the connection was lost");
  }
  close("the TLS handshake has failed" + client::verify_failure_reason(tls_.get()));
}

void LoadConnection::watch_writability(bool should_watch) {
  if (!is_closed() && std::exchange(watches_writability_, should_watch) != should_watch) {
    epoll_event event = {should_watch ? EPOLLIN | EPOLLOUT : uint32_t{EPOLLIN}, {.ptr = this}};
    epoll_ctl(epoll_fd_, EPOLL_CTL_MOD, socket_.get(), &event);
  }
}

}  // namespace quorate::bench
