// SPDX-License-Identifier: Apache-2.0
#include "bench/common/relay.h"

#include <netinet/in.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <sys/socket.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <vector>

namespace quorate::bench {

Relay::Relay(std::chrono::milliseconds round_trip)
    : round_trip_(round_trip), thread_([this] { run(); }) {}

Relay::~Relay() {
  ends_ = true;
  thread_.join();
  for (const auto& [target, listener] : listeners_) {
    close(listener.descriptor);
  }
  for (const Connection& connection : connections_) {
    close(connection.there.source);
    close(connection.there.target);
  }
}

uint16_t Relay::port_to(uint16_t target) {
  const std::lock_guard lock(mutex_);
  if (!listeners_.contains(target)) {
    listeners_.emplace(target, listen_anywhere(SOCK_NONBLOCK));
  }
  return listeners_.at(target).port;
}

void Relay::run() {
  while (!ends_) {
    wait();
    accept_all();
    connections_.remove_if([this](Connection& connection) {
      read_from(connection.there);
      read_from(connection.back);
      if (deliver(connection.there) && deliver(connection.back)) {
        return false;
      }
      close(connection.there.source);
      close(connection.there.target);
      return true;
    });
  }
}

// New connections may wait for the longest pause.
void Relay::wait() {
  Time::time_point until = Time::now() + std::chrono::milliseconds(10);
  std::vector<pollfd> watched;
  for (const Connection& connection : connections_) {
    for (const Direction* const direction : {&connection.there, &connection.back}) {
      if (!direction->has_ended) {
        watched.push_back({direction->source, POLLIN, 0});
      }
      if (direction->is_blocked) {
        watched.push_back({direction->target, POLLOUT, 0});
      } else if (!direction->flying.empty()) {
        until = std::min(until, direction->flying.front().first);
      }
    }
  }
  const timespec pause{0,
                       std::max<int64_t>(std::chrono::nanoseconds(until - Time::now()).count(), 0)};
  ppoll(watched.data(), watched.size(), &pause, nullptr);
}

void Relay::accept_all() {
  const std::lock_guard lock(mutex_);
  for (const auto& [port, listener] : listeners_) {
    const int caller = accept4(listener.descriptor, nullptr, nullptr, SOCK_CLOEXEC);
    const int called = caller < 0 ? -1 : connect_to(port);
    if (called >= 0) {
      const int one = 1;
      setsockopt(caller, IPPROTO_TCP, TCP_NODELAY, &one, sizeof(one));
      connections_.push_back({{caller, called}, {called, caller}});
    } else if (caller >= 0) {
      close(caller);
    }
  }
}

void Relay::read_from(Direction& direction) {
  const ssize_t size = recv(direction.source, buffer_.data(), buffer_.size(), MSG_DONTWAIT);
  if (direction.has_ended || (size < 0 && errno == EAGAIN)) {
    return;
  }
  direction.has_ended = size <= 0;
  const auto per_mille =
      500 + prng_.between(0, 50) + (prng_.bernoulli(late_ppm_, 1'000'000) ? 2'000 : 0);
  direction.flying.emplace_back(
      Time::now() + round_trip_ * per_mille / 1'000,
      buffer_.substr(0, direction.has_ended ? 0 : static_cast<size_t>(size)));
}

bool Relay::deliver(Direction& direction) {
  direction.is_blocked = false;
  while (!direction.flying.empty() && direction.flying.front().first <= Time::now()) {
    std::string& bytes = direction.flying.front().second;
    const ssize_t sent =
        send(direction.target, bytes.data(), bytes.size(), MSG_NOSIGNAL | MSG_DONTWAIT);
    if (bytes.empty() || (sent < 0 && errno != EAGAIN)) {
      return false;
    }
    bytes.erase(0, static_cast<size_t>(std::max<ssize_t>(sent, 0)));
    if (!bytes.empty()) {
      direction.is_blocked = true;
      break;
    }
    direction.flying.pop_front();
  }
  return true;
}

}  // namespace quorate::bench
