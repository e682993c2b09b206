// SPDX-License-Identifier: Apache-2.0
// Server: the Redis protocol on one loop: listeners, their connections, their limits.
//
// A connection takes all commands that have arrived, several at once where its session allows it,
// and answers in their order. Whatever was answered in one turn of the loop leaves in one write per
// connection. A connection whose peer does not read its answers is not read either: that is the
// back-pressure. Everything a client may send has a bound, and what it does slowly a time-out.
//
// Invariants: a connection holds at most one command that is not begun, kRespInFlightMax that are,
// limits::kRespOutputBytesMax of answers that are being made, unread_bytes_max of answers that its
// client has not read, plus one more, and one read buffer.
// What all of them hold for peers that do not read is bounded by output_bytes_max.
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

// A client id that is unique across nodes is the node's number times this, plus a counter. The
// factor is small enough that JavaScript, whose numbers are doubles, can hold the ids of nodes that
// share a port exactly.
inline constexpr uint64_t kIdsPerNode = 10'000'000'000;

struct ServerOptions {
  uint64_t id_base = 0;  // client ids start above this number
  size_t connections_max = limits::kConnectionsMax;
  size_t request_bytes_max = limits::kRequestBytesMax;
  // The limit on buffered commands, for all connections together.
  size_t input_bytes_max = listener::ByteBudget::kBytesMax;
  // The limit on unsent replies, for all connections together.
  size_t output_bytes_max = listener::ByteBudget::kBytesMax;
  // The limit on the replies that one client has not read; beyond it, the client's commands are no
  // longer read. Most client libraries write a whole pipeline before they read the first reply, so
  // a small limit would cause a deadlock.
  size_t unread_bytes_max = size_t{64} * 1024 * 1024;
  // A connection that sends no command for this long is closed. Zero disables the timeout.
  Duration idle_timeout;
  // The time from the first byte of a command until its last byte must have arrived.
  Duration request_timeout = Duration::seconds(60);
  // A connection is closed if its client accepts none of the pending output for this long.
  Duration write_timeout = Duration::seconds(60);
  // Schedules a callback for the end of the current iteration of the event loop, before the loop
  // blocks. Replies are written then, in one write per connection. If this is empty, they are
  // written in the next iteration.
  UniqueFunction<void(UniqueFunction<void()>)> at_end_of_turn;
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
  void set_sessions(SessionMaker maker);
  // Starts listening, and returns the port that was bound. It may be called for several addresses.
  [[nodiscard]] Result<uint16_t> listen(const listener::ListenOptions& options);
  // Serves a connection that was accepted elsewhere. `port` is the local port on which it arrived.
  void adopt(std::unique_ptr<listener::Stream> stream, uint16_t port);
  // Begins a graceful shutdown: stops listening, closes idle connections, and lets the commands in
  // flight finish. `done` runs when no connection is left.
  void drain(UniqueFunction<void()> done);

  [[nodiscard]] size_t connections() const;
  // Returns the open connections, oldest first.
  [[nodiscard]] std::vector<std::shared_ptr<Connection>> all() const;
  [[nodiscard]] uint64_t accepted() const;
  [[nodiscard]] uint64_t refused() const;
  [[nodiscard]] uint64_t received_bytes() const;
  [[nodiscard]] uint64_t sent_bytes() const;
  [[nodiscard]] size_t connections_max() const;
  // Returns a share of the memory limit for buffered input. A session uses it to account for
  // commands that it keeps, such as those queued in a MULTI.
  [[nodiscard]] listener::ByteShare input_share() const;

  struct Shared;

 private:
  std::shared_ptr<Shared> shared_;
};

}  // namespace quorate::resp
