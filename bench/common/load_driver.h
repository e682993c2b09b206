// SPDX-License-Identifier: Apache-2.0
// LoadDriver runs the clients of a load as coroutines on one thread, and measures them. A load only
// says what its clients send, and checks what they receive:
//
//   Async<> run_client(LoadClient& client) {
//     while (const auto due = co_await driver.next_turn(pacer)) {
//       co_await client.call_until_ok({request});
//       driver.record(kPut, *due);
//     }
//   }
//
// A run connects the clients, warms up, measures, and then waits for the operations that are under
// way. A client may retry without limit, because the driver ends a run that makes no progress.
#pragma once

#include <coroutine>
#include <cstdint>
#include <deque>
#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "bench/common/async.h"
#include "bench/common/load_connection.h"
#include "bench/common/load_plan.h"

namespace quorate::bench {

enum class LoadProtocol : uint8_t { kHttp, kResp };

struct LoadRequest {
  // With no bytes, the call reads another response from the node of the previous call.
  std::string_view bytes;
  std::optional<uint16_t> slot = {};  // sends it to the leader of this hash slot, if that is known
  bool is_read_only = false;
  bool accepts_not_found = false;  // HTTP's status 404 is no error
  uint32_t responses = 1;          // of pipelined requests; they are returned together
  double wait_seconds = 0;         // how long the request asks the server to wait
};

// The rules of a protocol that is neither HTTP nor RESP.
struct ClientDialect {
  std::function<bool(int descriptor)> handshake = {};  // may block
  // Returns the size of the response at the front of `received`, or zero if it is incomplete.
  std::function<size_t(std::string_view received)> response_size = {};
  std::function<bool(std::string_view response)> is_success = {};
};

class LoadDriver;

// A client has one request in flight, and a connection to each node that it uses.
class LoadClient {
 public:
  LoadClient(LoadDriver& driver, size_t home_node, ClientDialect dialect);

  // Sends the request at most once, to the first node that accepts a connection. Returns the
  // response, which is valid until the next call. A failure is counted and returns nothing, after a
  // short pause. The next attempt then goes to another node.
  Async<std::optional<std::string_view>> call(LoadRequest request);
  // Repeats a request that is safe to repeat until it succeeds.
  Async<std::string_view> call_until_ok(LoadRequest request);

 private:
  friend class LoadDriver;

  // Waits until the current connection has changed, or has been closed by check_deadline().
  struct Change : std::suspend_always {
    void await_suspend(std::coroutine_handle<> handle) { client.waiting_ = handle; }
    LoadClient& client;
  };

  Async<> connect_in_advance();
  Async<bool> connect();
  Async<bool> log_in();
  Async<bool> read_responses(uint32_t count);
  Async<> recover(std::string error, bool is_outcome_unknown);
  void select_node(const LoadRequest& request);
  void send(std::string_view bytes);
  void set_deadline(double wait_seconds);
  void check_deadline(Time::time_point now);
  // Returns the first of the responses in `response_` that is an error, or an empty string.
  [[nodiscard]] std::string_view find_error(bool accepts_not_found) const;
  [[nodiscard]] size_t response_size(std::string_view received) const;
  [[nodiscard]] LoadConnection& connection() { return *connections_[node_]; }

  LoadDriver& driver_;
  const size_t home_node_;
  const ClientDialect dialect_;
  std::vector<std::unique_ptr<LoadConnection>> connections_;  // by node; null until first used
  size_t node_;          // the node of the current or last call
  size_t failures_ = 0;  // since the last success
  std::coroutine_handle<> waiting_;
  Time::time_point deadline_;
  std::string request_;
  std::string response_;
};

// Pacer: the times at which operations are due.
struct Pacer {
  double per_second = 0;  // 0: an operation is due whenever a client is free
  uint64_t turns = 0;
};

class LoadDriver {
 public:
  struct Sleep : std::suspend_always {
    void await_suspend(std::coroutine_handle<> handle) { driver.timers_.emplace(until, handle); }
    LoadDriver& driver;
    Time::time_point until;
  };

  // Pauses are tracked separately for each of `objects`, such as queues, because a failure may
  // stop only some of them.
  LoadDriver(LoadPlan plan, LoadProtocol protocol, const std::vector<std::string>& operations,
             size_t objects = 1);
  ~LoadDriver();

  // The client uses the node with this index, modulo their number, unless it knows a leader.
  LoadClient& add_client(size_t home_node, ClientDialect dialect = {});
  // The run lasts until all these coroutines have returned.
  void spawn(Async<> coroutine);
  // The run does not wait for these coroutines.
  void spawn_background(Async<> coroutine);
  [[nodiscard]] LoadStats run();

  // Waits until the next operation is due, and returns that time, which is in the past if all
  // clients were busy. Returns nothing once the measurement is over.
  Async<std::optional<Time::time_point>> next_turn(Pacer& pacer);
  // Even the shortest sleep lets the other clients read the responses that have arrived. All sleeps
  // end early when the measurement ends.
  [[nodiscard]] Sleep sleep_for(double seconds);
  void record(size_t operation, Time::time_point due, size_t object = 0);
  // A check that has failed ends the measurement. Only the first one is kept.
  void add_check(bool has_passed, std::string text);

  [[nodiscard]] bool has_ended() const { return phase_ == LoadPhase::kEnded; }
  [[nodiscard]] bool has_failed() const { return !stats_.has_passed(); }
  [[nodiscard]] const LoadPlan& plan() const { return plan_; }

 private:
  friend class LoadClient;

  struct Node {
    ResolvedAddress address;
    std::string http_headers;
    Time::time_point avoided_until = {};
  };
  struct ObjectProgress {
    Time::time_point completed_at = {};
    bool has_recovered = false;  // it has completed an operation that was due after the fault
  };

  Async<> run_to_end(Async<> coroutine);
  [[nodiscard]] bool connect_clients();
  void poll();
  void enter_phase(LoadPhase phase);
  void advance_phase(Time::time_point now);
  [[nodiscard]] bool is_measurement_complete(Time::time_point now) const;
  void begin_measurement(Time::time_point now);
  void end_measurement(Time::time_point now);
  void add_timeline_point(Time::time_point now);
  [[nodiscard]] bool is_stalled(Time::time_point now) const;
  void count_failure(std::string error, bool is_outcome_unknown);
  [[nodiscard]] bool is_down(size_t node) const;

  const LoadPlan plan_;
  const LoadProtocol protocol_;
  const system::Descriptor epoll_;
  std::vector<Node> nodes_;
  std::deque<LoadClient> clients_;
  // Closed connections stay here while epoll's current events may point to them.
  std::vector<std::unique_ptr<LoadConnection>> retired_connections_;
  std::multimap<Time::time_point, std::coroutine_handle<>> timers_;
  std::deque<Async<>> coroutines_;
  size_t unfinished_ = 0;  // the coroutines for which the run waits

  LoadPhase phase_ = LoadPhase::kConnecting;
  Time::time_point started_at_;  // the beginning of the warm-up
  Time::time_point progress_at_;
  Time::time_point next_deadline_check_;
  std::optional<Time::time_point> fault_at_;
  uint64_t turns_ = 0;
  std::vector<ObjectProgress> objects_;

  LoadStats stats_;
  std::vector<Histogram> interval_latencies_;  // by operation, since the last timeline point
  Time::time_point interval_begin_;
  double run_delay_seconds_ = 0;  // at the beginning of the measurement
};

}  // namespace quorate::bench
