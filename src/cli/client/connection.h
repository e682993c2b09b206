// SPDX-License-Identifier: Apache-2.0
// Connection: a blocking TCP or TLS connection to one node, with timeouts. Internal to the folder.
#pragma once

#include <functional>
#include <memory>
#include <string>

#include "cli/client/http_client.h"

namespace quorate::client {

// How far an attempt got. This decides whether it may be repeated.
enum class Reached : uint8_t { kNothing, kConnected, kSent, kAnswered };

struct Attempt {
  Reached reached = Reached::kNothing;
  std::string problem;       // empty if answered
  Code refusal = Code::kOk;  // another code means that this port rejects every request
  bool hopeless = false;     // the node has not responded to probes; try another one
  Answer answer;
};

class Connection {
 public:
  virtual ~Connection() = default;
  // If `piece` is given, it receives the body of a successful response as it arrives, and the
  // timeout applies to each read.
  [[nodiscard]] virtual Attempt attempt(const Call& call, Duration timeout,
                                        const OnPiece* piece = nullptr) = 0;
  // Sets a function that a waiting call runs periodically. If it returns false, the call is
  // aborted.
  void set_hope(std::function<bool()> hope) { hope_ = std::move(hope); }
  // The server may have closed the connection. An attempt that fails for that reason is not
  // counted.
  [[nodiscard]] virtual bool usable() const = 0;

 protected:
  std::function<bool()> hope_;
};

[[nodiscard]] std::unique_ptr<Connection> make_connection(const Options& options,
                                                          const std::string& node);

}  // namespace quorate::client
