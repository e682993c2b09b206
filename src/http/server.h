// SPDX-License-Identifier: Apache-2.0
// Server: HTTP/1.1 on one loop: listeners, their connections, their limits.
//
// Requests of one connection are handled one after the other, also pipelined ones, so that a client
// sees its own writes in order. While a handler is busy, its connection is not read, which is the
// back-pressure. Every slow action of a client has a timeout, and every input a limit; a client
// that exceeds one gets an error response before the connection is closed.
//
// If there is a gate, a large body is only read after its sender has been admitted.
//
// Invariants: every request whose head was understood gets an answer; a connection holds at most
// one request, limits::kHttpOutputBytesMax of answers (plus the last one) and one read buffer.
#pragma once

#include <boost/asio/io_context.hpp>
#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "base/function.h"
#include "base/limits.h"
#include "base/metrics.h"
#include "base/status.h"
#include "base/time.h"
#include "env/clock.h"
#include "http/hosts.h"
#include "http/router.h"
#include "listener/byte_budget.h"
#include "listener/gate.h"
#include "listener/listener.h"

namespace quorate::http {

// A request with this header is only for the cluster with that identity, or with "any" for every
// cluster. Its response has the header too, with the identity of this one.
inline constexpr std::string_view kClusterHeader = "Quorate-Cluster";

struct ServerOptions {
  size_t connections_max = limits::kConnectionsMax;
  size_t header_bytes_max = limits::kHttpHeaderBytesMax;
  size_t body_bytes_max = limits::kRequestBytesMax;
  size_t input_bytes_max = listener::ByteBudget::kBytesMax;   // of requests, over all connections
  size_t output_bytes_max = listener::ByteBudget::kBytesMax;  // of responses, likewise
  Duration idle_timeout = Duration::seconds(75);              // between two requests
  Duration header_timeout = Duration::seconds(10);  // from its first byte to the end of a head
  Duration body_timeout = Duration::seconds(60);    // for the whole body
  Duration write_timeout = Duration::seconds(60);   // without any progress of the reader
  Duration stream_ping = Duration::seconds(15);     // comment lines that keep proxies patient
  listener::Gate* gate = nullptr;                   // null: access is not controlled
  // The allowed host names of requests if there is no gate. None: any name.
  std::optional<Hosts> hosts;
  // Returns the identity of the cluster, or an empty text while this node does not know it.
  std::function<std::string()> identity = [] { return std::string(); };
};

class Server {
 public:
  // All must outlive it. `metrics` may be null.
  Server(boost::asio::io_context& loop, const env::Clock& clock, Router& router,
         const ServerOptions& options, Metrics* metrics);
  ~Server();
  Server(const Server&) = delete;
  Server& operator=(const Server&) = delete;

  // Answers that had to wait are held until `at_end_of_turn` calls back, and are then sent
  // together; without this, that is the loop's next turn. REQUIRES: there are no connections.
  void set_end_of_turn(UniqueFunction<void(UniqueFunction<void()>)> at_end_of_turn);
  // Returns the port. May be called for several addresses.
  [[nodiscard]] Result<uint16_t> listen(const listener::ListenOptions& options);
  // Stops listening, closes idle connections and lets current requests finish; `done` runs when no
  // connection is left. Streams end.
  void drain(UniqueFunction<void()> done);
  [[nodiscard]] size_t connections() const;

  struct Shared;

 private:
  std::shared_ptr<Shared> shared_;
};

}  // namespace quorate::http
