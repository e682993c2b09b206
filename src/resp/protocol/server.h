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

// A client's id that is unique among all nodes is its node's number times this, plus a count. For
// the nodes that share a port, JavaScript can still hold it exactly.
inline constexpr uint64_t kIdsPerNode = 10'000'000'000;

struct ServerOptions {
  uint64_t id_base = 0;  // the ids of clients are larger
  size_t connections_max = limits::kConnectionsMax;
  size_t request_bytes_max = limits::kRequestBytesMax;
  size_t input_bytes_max = listener::ByteBudget::kBytesMax;   // of commands, over all connections
  size_t output_bytes_max = listener::ByteBudget::kBytesMax;  // of replies, likewise
  // The replies that one client has not read. Most client libraries write a whole pipeline before
  // they read the first reply, so both sides would wait for ever if this were small.
  size_t unread_bytes_max = size_t{64} * 1024 * 1024;
  Duration idle_timeout;                             // without any command; zero: never
  Duration request_timeout = Duration::seconds(60);  // from its first byte to its last
  Duration write_timeout = Duration::seconds(60);    // without any progress of the reader
  // Runs a callback at the end of the turn in which it was given, before the loop blocks; answers
  // leave then. None: the loop's next turn.
  UniqueFunction<void(UniqueFunction<void()>)> at_end_of_turn;
};

class Server {
 public:
  // All must outlive it. `metrics` may be null.
  Server(listener::EventLoop loop, const env::Clock& clock, ServerOptions options,
         Metrics* metrics);
  ~Server();
  Server(const Server&) = delete;
  Server& operator=(const Server&) = delete;

  // Before the first listen().
  void set_sessions(SessionMaker maker);
  // May be called for several addresses; the port that was bound.
  [[nodiscard]] Result<uint16_t> listen(const listener::ListenOptions& options);
  // A stream that was accepted elsewhere, at that port.
  void adopt(std::unique_ptr<listener::Stream> stream, uint16_t port);
  // Stops listening, closes idle connections, lets commands under way finish; `done` runs when no
  // connection is left.
  void drain(UniqueFunction<void()> done);

  [[nodiscard]] size_t connections() const;
  // In the order in which they came.
  [[nodiscard]] std::vector<std::shared_ptr<Connection>> all() const;
  [[nodiscard]] uint64_t accepted() const;
  [[nodiscard]] uint64_t refused() const;
  [[nodiscard]] size_t connections_max() const;
  // For sessions that keep the input of a client longer than its command runs.
  [[nodiscard]] listener::ByteShare input_share() const;

  struct Shared;

 private:
  std::shared_ptr<Shared> shared_;
};

}  // namespace quorate::resp
