// SPDX-License-Identifier: Apache-2.0
// Server: accepts Redis connections on one event loop, and enforces their limits.
//
// A connection starts the commands that have arrived, several at once if its Session allows it, and
// replies in their order. All replies from one iteration of the event loop are sent in one write
// per connection. If a client does not read its replies, the server stops reading its commands
// (backpressure). All input has size limits, and slow clients time out.
//
// The memory of a connection is bounded. It holds at most:
//   - one read buffer, and one parsed command that has not started;
//   - limits::kRespInFlightMax commands in flight, and limits::kRespOutputBytesMax of replies;
//   - unread_bytes_max of replies that the client has not read, plus one more reply.
// The unread replies of all connections together are limited by output_bytes_max.
#pragma once

#include <cstdint>
#include <memory>
#include <string>
#include <vector>

#include "base/function.h"
#include "base/limits.h"
#include "base/metrics.h"
#include "base/status.h"
#include "base/time.h"
#include "env/clock.h"
#include "listener/byte_budget.h"
#include "listener/listener.h"
#include "resp/protocol/session.h"

namespace quorate::resp {

// With --processes, several nodes share one port and appear as one Redis server, so their client
// ids must not collide. Each id is then node number * kIdsPerNode + a counter. The factor keeps the
// ids below 2^53, so that JavaScript clients can represent them exactly.
inline constexpr uint64_t kIdsPerNode = 10'000'000'000;

struct ServerOptions {
  uint64_t id_base = 0;  // client ids start above this number
  size_t connections_max = limits::kConnectionsMax;
  size_t request_bytes_max = limits::kRequestBytesMax;
  // The limit on buffered commands, for all connections together.
  size_t input_bytes_max = listener::ByteBudget::kBytesMax;
  // The limit on unsent replies, for all connections together.
  size_t output_bytes_max = listener::ByteBudget::kBytesMax;
  // The limit on one client's unread replies. Above it, the server stops reading that client's
  // commands. Most client libraries write a whole pipeline before they read the first reply, so a
  // small limit would cause a deadlock.
  size_t unread_bytes_max = size_t{64} * 1024 * 1024;
  // A connection that sends no command for this long is closed. Zero disables the timeout.
  Duration idle_timeout;
  // A command must arrive completely within this time after its first byte.
  Duration request_timeout = Duration::seconds(60);
  // A connection is closed if its client accepts none of the pending output for this long.
  Duration write_timeout = Duration::seconds(60);
  // Schedules a callback for the end of the current iteration of the event loop, before the loop
  // blocks. Replies are written then, in one write per connection. If this is empty, they are
  // written in the next iteration.
  UniqueFunction<void(UniqueFunction<void()>)> defer_to_iteration_end;
};

class Server {
 public:
  // The arguments must outlive the server. `metrics` may be null.
  Server(listener::EventLoop loop, const env::Clock& clock, ServerOptions options,
         Metrics* metrics);
  ~Server();
  Server(const Server&) = delete;
  Server& operator=(const Server&) = delete;

  // Sets the function that creates the Session of each new connection. Call it before listen().
  void set_session_factory(SessionFactory factory);
  // Starts listening, and returns the port that was bound. It may be called for several addresses.
  [[nodiscard]] Result<uint16_t> listen(const listener::ListenOptions& options);
  // Serves a connection that was accepted elsewhere. `port` is the local port on which it arrived.
  void adopt(std::unique_ptr<listener::Stream> stream, uint16_t port);
  void stop_listening();
  // Begins a graceful shutdown: stops listening, closes idle connections, and lets the commands in
  // flight finish. `done` runs when no connection is left.
  void drain(UniqueFunction<void()> done);

  [[nodiscard]] size_t connections() const;
  // Returns the open connections, oldest first.
  [[nodiscard]] std::vector<std::shared_ptr<Connection>> all_connections() const;
  // Like all_connections(), but leaves out most of those that have no command in progress.
  [[nodiscard]] std::vector<std::shared_ptr<Connection>> active_connections() const;
  [[nodiscard]] uint64_t accepted_count() const;
  [[nodiscard]] uint64_t refused_count() const;
  [[nodiscard]] uint64_t received_bytes() const;
  [[nodiscard]] uint64_t sent_bytes() const;
  [[nodiscard]] size_t connections_max() const;
  // Returns a share of the memory limit for buffered input. A session uses it to account for
  // commands that it keeps, such as those queued in a MULTI.
  [[nodiscard]] listener::ByteReservation reserve_input() const;
  // The memory limit for unsent replies.
  [[nodiscard]] std::shared_ptr<listener::ByteBudget> output_budget() const;
  // Frees memory of that budget by disconnecting the clients that have stopped reading.
  void close_stuck_clients();

  struct SharedState;

 private:
  std::shared_ptr<SharedState> shared_;
};

}  // namespace quorate::resp
