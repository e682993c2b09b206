// SPDX-License-Identifier: Apache-2.0
// Server: an HTTP/1.1 server on one event loop. It owns the listeners and their connections.
//
// A connection's requests are handled one at a time, even if they are pipelined, so that a client
// sees its own writes in order. While a handler is busy, the server does not read from its
// connection (backpressure). Every wait for a client has a timeout, and all input has size limits.
// A client that exceeds either gets an error response before the connection is closed.
//
// With access control, a large body is only read after its sender has been authenticated.
//
// Invariants: every request with valid headers gets a response. A connection holds at most one
// request, one read buffer, and limits::kHttpOutputBytesMax of unsent responses plus one more
// response.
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
#include "http/host_allowlist.h"
#include "http/router.h"
#include "listener/authenticator.h"
#include "listener/byte_budget.h"
#include "listener/listener.h"

namespace quorate::http {

// In this header, a client can name the identity of the cluster that it expects. Any other cluster
// refuses the request. The value "any" matches every cluster. Whenever a request has this header,
// the response has it too, with the identity of the responding cluster.
inline constexpr std::string_view kClusterHeader = "Quorate-Cluster";

// A full server closes one of this many newest connections for a new one, so that a leak locks out
// neither operators nor health checks.
inline constexpr size_t kReplaceableConnections = 32;

struct ServerOptions {
  size_t connections_max = limits::kConnectionsMax;
  size_t header_bytes_max = limits::kHttpHeaderBytesMax;
  size_t body_bytes_max = limits::kRequestBytesMax;
  // The limit on buffered requests, for all connections together.
  size_t input_bytes_max = listener::ByteBudget::kBytesMax;
  // The limit on unsent responses, for all connections together.
  size_t output_bytes_max = listener::ByteBudget::kBytesMax;
  Duration idle_timeout = Duration::seconds(75);  // between two requests
  // The maximum time from the first byte of a request to the end of its headers.
  Duration header_timeout = Duration::seconds(10);
  Duration body_timeout = Duration::seconds(60);   // for the whole body
  Duration write_timeout = Duration::seconds(60);  // how long a write may make no progress
  // A stream of server-sent events gets a comment line at this interval, so that proxies do not
  // close it as idle.
  Duration stream_ping_interval = Duration::seconds(15);
  listener::Authenticator* authenticator = nullptr;  // null: access is not controlled
  // The names that the Host header may have if access control is off, as a defence against DNS
  // rebinding. If unset, any name is accepted.
  std::optional<HostAllowlist> host_allowlist;
  // Returns the identity of the cluster, or an empty text while this node does not know it.
  std::function<std::string()> cluster_identity = [] { return std::string(); };
  // Called for a response with a timed_out_group, unless the request has waited on purpose. May be
  // empty. `caller` is null if access control is off.
  std::function<void(GroupId group, Instant started_at, const RouteDoc& route,
                     const Caller* caller)>
      on_timeout = {};
  listener::OnDeletion on_deletion = {};  // may be empty
};

class Server {
 public:
  // The arguments must outlive the server. `metrics` may be null.
  Server(boost::asio::io_context& loop, const env::Clock& clock, Router& router,
         const ServerOptions& options, Metrics* metrics);
  ~Server();
  Server(const Server&) = delete;
  Server& operator=(const Server&) = delete;

  // Sets a function that schedules a callback for the end of the current iteration of the event
  // loop. Responses that complete asynchronously are then sent together in that callback, instead
  // of in the next iteration. REQUIRES: there are no connections yet.
  void set_defer_function(UniqueFunction<void(UniqueFunction<void()>)> defer);
  // Starts listening, and returns the port that was bound. It may be called for several addresses.
  [[nodiscard]] Result<uint16_t> listen(const listener::ListenOptions& options);
  // Stops listening, closes idle connections and ends streaming responses. Other requests in
  // progress may finish. `done` runs when no connection is left.
  void drain(UniqueFunction<void()> done);
  [[nodiscard]] size_t connections() const;

  struct SharedState;

 private:
  std::shared_ptr<SharedState> shared_;
};

}  // namespace quorate::http
