// SPDX-License-Identifier: Apache-2.0
// POST /v1/redis: runs one Redis command for the prompt of the web console.
//
// The route executes nothing itself. It hands the Redis port an in-process connection, logs in with
// the credentials of the request, and sends the command. So every check of that port applies, and
// its audit log names the HTTP client.
//
//   HTTP request --> AUTH --> KV.USE --> the command --> HTTP response
//                    each is sent only after the previous one has succeeded
#pragma once

#include <cstdint>

#include "base/status.h"
#include "env/timer.h"
#include "http/router.h"

namespace quorate::resp {
class Frontend;
}

namespace quorate::server {

class RedisPrompt {
 public:
  // `timer` must outlive the Redis port's connections.
  explicit RedisPrompt(env::Timer& timer) : timer_(timer) {}

  // Without this call, the route refuses all commands. `frontend` must outlive the HTTP server.
  void set_port(resp::Frontend& frontend, uint16_t port) {
    frontend_ = &frontend;
    port_ = port;
  }
  void bind(http::Router& router);

 private:
  [[nodiscard]] Status start_command(const http::Request& request,
                                     const http::Responder& responder);

  env::Timer& timer_;
  resp::Frontend* frontend_ = nullptr;
  uint16_t port_ = 0;
};

}  // namespace quorate::server
