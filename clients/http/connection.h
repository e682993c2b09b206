// SPDX-License-Identifier: Apache-2.0
// Connection: a blocking TCP or TLS connection to one node, with timeouts. This header is internal
// to clients/http.
#pragma once

#include <functional>
#include <memory>
#include <string>

#include "clients/http/http_client.h"

namespace quorate::client {

// How far an attempt to send a request got. This decides whether the request may be repeated.
enum class SendProgress : uint8_t { kNotConnected, kConnected, kSent, kAnswered };

struct SendOutcome {
  SendProgress progress = SendProgress::kNotConnected;
  std::string error_message;  // empty if answered
  // An error code if every request to this address would fail, for example because of a wrong
  // certificate. Otherwise kOk.
  Code permanent_error = Code::kOk;
  // True if the attempt timed out or was aborted (Connection::set_keep_waiting()). The client then
  // does not reconnect to resend the call to that node.
  bool has_timed_out = false;
  HttpResponse response;
};

class Connection {
 public:
  virtual ~Connection() = default;
  // Sends the request once and reads the response. If `on_chunk` is given, it receives the body of
  // a successful response as it arrives, and the timeout applies to each read.
  [[nodiscard]] virtual SendOutcome attempt(const HttpRequest& request, Duration timeout,
                                            const OnChunk* on_chunk = nullptr) = 0;
  // Sets a callback that runs periodically while an attempt waits for the node. If the callback
  // returns false, the attempt is aborted. It may be empty.
  void set_keep_waiting(std::function<bool()> keep_waiting) {
    keep_waiting_ = std::move(keep_waiting);
  }
  // Makes the current attempt fail at once, or else the next one. Any thread may call it.
  virtual void abort() = 0;
  // Returns true if the connection was kept open after the last response. The server may have
  // closed it since, which only the next attempt reveals.
  [[nodiscard]] virtual bool is_reusable() const = 0;

 protected:
  std::function<bool()> keep_waiting_;
};

[[nodiscard]] std::unique_ptr<Connection> make_connection(const Options& options,
                                                          const std::string& node);

}  // namespace quorate::client
