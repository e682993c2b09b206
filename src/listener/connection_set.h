// SPDX-License-Identifier: Apache-2.0
// ConnectionSet: manages all client connections of one server. It enforces their limits and
// timeouts, schedules them fairly, and shuts them down. Each protocol's server derives from it, and
// adds its own shared state.
#pragma once

#include <algorithm>
#include <deque>
#include <map>
#include <memory>
#include <vector>

#include "base/function.h"
#include "base/limits.h"
#include "base/metrics.h"
#include "base/status.h"
#include "base/time.h"
#include "env/clock.h"
#include "listener/byte_budget.h"
#include "listener/connection.h"
#include "listener/listener.h"

namespace quorate::listener {

// Decides which connections of a server are checked next for timeouts.
//
// One timer serves all connections, so that a request needs no timer of its own. Checking thousands
// of connections at once would delay all clients. So each sweep checks a few, and continues where
// the previous sweep ended. Sweeps are frequent enough that a round (one pass over all connections)
// takes one check interval. A timeout may be detected one round late.
//
// Invariant: a connection that exists during a whole round is checked in it.
template <class Key, class Connection>
class TimeoutSweep {
 public:
  using Connections = std::map<Key, std::shared_ptr<Connection>>;

  // Returns the next few connections to check for timeouts. They are copied, because closing one
  // removes it from the map.
  [[nodiscard]] std::vector<std::shared_ptr<Connection>> next(const Connections& connections) {
    std::vector<std::shared_ptr<Connection>> batch;
    auto at = in_round_ ? connections.upper_bound(last_) : connections.begin();
    for (; at != connections.end() && batch.size() < limits::kConnectionsPerSweep; ++at) {
      batch.push_back(at->second);
      last_ = at->first;
    }
    in_round_ = at != connections.end();
    return batch;
  }

  // Returns how long to pause between calls of next(), so that each of the `connections` is checked
  // once per `interval`.
  [[nodiscard]] static Duration sweep_delay(Duration interval, size_t connections) {
    const size_t sweeps =
        (connections + limits::kConnectionsPerSweep - 1) / limits::kConnectionsPerSweep;
    return interval / static_cast<int64_t>(std::max<size_t>(sweeps, 1));
  }

 private:
  Key last_{};  // the last connection that was checked in this round
  bool in_round_ = false;
};

class ConnectionSet : public std::enable_shared_from_this<ConnectionSet> {
 public:
  struct Limits {
    size_t connections_max;
    size_t input_bytes_max;   // for the buffered requests of all connections together
    size_t output_bytes_max;  // for the unsent responses of all connections together
    // A connection starts no further requests while it is at one of these limits.
    // pending_response_bytes_max limits the estimated size of the responses that are being
    // produced. unread_bytes_max limits that size plus the finished responses that the client has
    // not read.
    size_t pending_response_bytes_max;
    size_t unread_bytes_max;
    Duration handshake_timeout;
    Duration write_timeout;  // how long a write may make no progress
    Duration shortest_timeout;
    uint64_t id_base = 0;  // connection ids start above this number
    // If the server is full, a new connection may replace one of this many newest connections.
    size_t replaceable_connections = 0;
  };
  // A function that schedules a callback for the end of the current iteration of the event loop,
  // before the loop blocks.
  using EndOfTurnScheduler = UniqueFunction<void(UniqueFunction<void()>)>;

  // The loop and the clock must outlive this object.
  ConnectionSet(EventLoop loop, const env::Clock& clock, const Limits& limits);
  virtual ~ConnectionSet();

  // ---- for the server ---------------------------------------------------------------------------
  void start_sweeping();
  // Lets responses that complete asynchronously be sent at the end of the same iteration of the
  // event loop. Without this call, they are sent in the next iteration.
  void set_end_of_turn_scheduler(EndOfTurnScheduler at_end_of_turn) {
    at_end_of_turn_ = std::move(at_end_of_turn);
  }
  // Starts listening, and returns the port that was bound. It may be called for several addresses.
  [[nodiscard]] Result<uint16_t> listen(const ListenOptions& options);
  void accept(std::unique_ptr<Stream> stream, uint16_t port);
  void stop_listening();
  // Stops listening, closes idle connections and lets current requests finish. `done` runs when no
  // connection is left.
  void drain(UniqueFunction<void()> done);
  // Closes everything now. The server must call this before it is destroyed.
  void stop();

  // ---- for connections --------------------------------------------------------------------------
  void wake(std::shared_ptr<Connection> connection);
  // Queues a connection that has yielded. It continues after the connections that are already
  // queued.
  void enqueue(std::shared_ptr<Connection> connection);
  void pause_sweeps(const Connection& connection) { sweep_candidates_.erase(connection.id()); }
  void resume_sweeps(const std::shared_ptr<Connection>& connection) {
    sweep_candidates_.emplace(connection->id(), connection);
  }
  // Removes a closed connection from the server. It is destroyed when its pending callbacks have
  // released it.
  void remove(const Connection& connection);

  // The bytes that all connections have received and sent, without the overhead of TLS.
  struct TrafficCounters {
    uint64_t received = 0;
    uint64_t sent = 0;
  };
  TrafficCounters traffic;

  // ---- views ------------------------------------------------------------------------------------
  [[nodiscard]] const Limits& limits() const { return limits_; }
  [[nodiscard]] login::Budget* login_budget() const { return login_budget_; }  // may be null
  [[nodiscard]] Instant now() const { return clock_.now(); }
  // The time of the first wake() in this iteration of the event loop. It serves as the current time
  // for the responses that complete in that iteration, which saves reading the clock.
  [[nodiscard]] Instant woken_at() const { return woken_at_; }
  // True shortly after this process has not run for seconds. Clients may have given up meanwhile.
  [[nodiscard]] bool has_just_resumed(Instant now) const {
    return now >= sweep_overdue_at_ || now < resumption_end_;
  }
  [[nodiscard]] bool is_draining() const { return draining_; }
  [[nodiscard]] size_t size() const { return connections_.size(); }
  [[nodiscard]] uint64_t accepted_count() const { return accepted_count_; }
  [[nodiscard]] uint64_t refused_count() const { return refused_count_; }
  // Returns the connections in the order in which they were accepted.
  [[nodiscard]] std::vector<std::shared_ptr<Connection>> connections() const;
  // The connections that may have a request in progress or a running timeout, by id.
  [[nodiscard]] const std::map<uint64_t, std::shared_ptr<Connection>>& sweep_candidates() const {
    return sweep_candidates_;
  }
  [[nodiscard]] const std::shared_ptr<ByteBudget>& input_budget() const { return input_budget_; }
  [[nodiscard]] const std::shared_ptr<ByteBudget>& output_budget() const { return output_budget_; }

 protected:
  // Creates the protocol's subclass of Connection for an accepted stream. The caller starts it.
  [[nodiscard]] virtual std::shared_ptr<Connection> make_connection(
      std::unique_ptr<Stream> stream, Connection::AcceptInfo accept_info) = 0;
  virtual void on_sweep() {}

  EventLoop loop_;
  const env::Clock& clock_;
  // A protocol may set these metrics, which this class then updates. Each may be null.
  Gauge* open_gauge_ = nullptr;
  Counter* accepted_total_ = nullptr;
  Counter* refused_total_ = nullptr;

 private:
  [[nodiscard]] bool try_evict_connection();
  [[nodiscard]] Connection* find_replaceable() const;
  void sweep();
  void run_woken();
  void schedule_run_queue();
  void run_queue();
  void finish_drain_if_empty();

  const Limits limits_;
  const std::shared_ptr<ByteBudget> input_budget_;
  const std::shared_ptr<ByteBudget> output_budget_;
  std::vector<std::unique_ptr<Listener>> listeners_;
  login::Budget* login_budget_ = nullptr;
  IoThreads* io_threads_ = nullptr;
  TimeoutSweep<uint64_t, Connection> sweep_;
  decltype(sweep_)::Connections connections_;  // by connection id
  decltype(sweep_)::Connections sweep_candidates_;
  Instant sweep_overdue_at_ = Instant::never();  // a later sweep means that the process was paused
  Instant resumption_end_;
  uint64_t accepted_count_ = 0;
  uint64_t refused_count_ = 0;

  EndOfTurnScheduler at_end_of_turn_;
  std::vector<std::shared_ptr<Connection>> woken_;
  // The batch in run_woken(); reuses its memory.
  std::vector<std::shared_ptr<Connection>> woken_batch_;
  Instant woken_at_;
  std::deque<std::shared_ptr<Connection>> run_queue_;
  bool run_queue_posted_ = false;

  bool stopped_ = false;
  bool draining_ = false;
  UniqueFunction<void()> on_drained_;
};

}  // namespace quorate::listener
