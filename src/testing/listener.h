// SPDX-License-Identifier: Apache-2.0
// Listener: a socket on a free loopback port, for tests that act as a server.
#pragma once

#include <arpa/inet.h>
#include <gtest/gtest.h>
#include <sys/socket.h>
#include <unistd.h>

#include <string>

namespace quorate::testing {

// The kernel completes connections even if the test never accepts them. So an unused Listener looks
// to a client like a suspended server.
struct Listener {
  Listener() {
    sockaddr_in name = {};
    name.sin_family = AF_INET;
    name.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
    socklen_t size = sizeof(name);
    EXPECT_EQ(bind(socket, reinterpret_cast<sockaddr*>(&name), size), 0);
    EXPECT_EQ(listen(socket, 16), 0);
    EXPECT_EQ(getsockname(socket, reinterpret_cast<sockaddr*>(&name), &size), 0);
    address = "127.0.0.1:" + std::to_string(ntohs(name.sin_port));
  }
  ~Listener() { close(socket); }
  Listener(const Listener&) = delete;
  Listener& operator=(const Listener&) = delete;

  const int socket = ::socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
  std::string address;
};

}  // namespace quorate::testing
