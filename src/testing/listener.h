// SPDX-License-Identifier: Apache-2.0
// LoopbackListener: a socket on a free loopback port, for tests that act as a server.
#pragma once

#include <arpa/inet.h>
#include <gtest/gtest.h>
#include <sys/socket.h>
#include <unistd.h>

#include <string>

namespace quorate::testing {

// The kernel completes connections even if the test never accepts them. So an unused
// LoopbackListener looks to a client like a suspended server.
struct LoopbackListener {
  LoopbackListener() {
    sockaddr_in name = {};
    name.sin_family = AF_INET;
    name.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
    socklen_t size = sizeof(name);
    EXPECT_EQ(bind(socket, reinterpret_cast<sockaddr*>(&name), size), 0);
    EXPECT_EQ(listen(socket, 16), 0);
    EXPECT_EQ(getsockname(socket, reinterpret_cast<sockaddr*>(&name), &size), 0);
    address = "127.0.0.1:" + std::to_string(ntohs(name.sin_port));
  }
  ~LoopbackListener() { close(socket); }
  LoopbackListener(const LoopbackListener&) = delete;
  LoopbackListener& operator=(const LoopbackListener&) = delete;

  const int socket = ::socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
  std::string address;
};

}  // namespace quorate::testing
