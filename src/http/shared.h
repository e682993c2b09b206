// SPDX-License-Identifier: Apache-2.0
// SharedState: the state that all connections of one Server share. Only this folder uses it.
#pragma once

#include <deque>
#include <map>
#include <memory>
#include <string>
#include <unordered_map>

#include "http/server.h"
#include "listener/connection_set.h"

namespace quorate::http {

class SocketExchange;

struct RouteMetrics {
  Counter* requests_by_status_class[6] = {};  // indexed by status / 100
  Histogram* latency = nullptr;
};

struct Server::SharedState final : listener::ConnectionSet {
  SharedState(boost::asio::io_context& loop, const env::Clock& clock, Router& routes,
              const ServerOptions& server_options, Metrics* registry);

  [[nodiscard]] std::shared_ptr<listener::Connection> make_connection(
      std::unique_ptr<listener::Stream> stream,
      listener::Connection::AcceptInfo accept_info) override;
  void on_sweep() override;
  // Queues a task that may take milliseconds, so that the event loop serves other connections in
  // between. The flows take turns. Each user is a flow, or each route if there are no users.
  static constexpr uint32_t kLargeBodyQueueId = 0;  // the flow that parses and decompresses them
  void queue_work(uint32_t queue_id, UniqueFunction<void()> work);
  // Runs the handler of a request's route. After slow ones, the next requests of the flow must be
  // queued, so that they delay neither other flows nor Raft.
  void run_handler(const std::shared_ptr<SocketExchange>& exchange);
  [[nodiscard]] bool must_queue(const SocketExchange& exchange) const;
  // Calls `resume` as a task, or refuses the request if it has waited too long.
  void queue_request(const std::shared_ptr<SocketExchange>& exchange,
                     UniqueFunction<void()> resume);
  void schedule_queued_work();
  // Records a response in the metrics. `route` is null if the request matched no route.
  void record_response(const Router::Route* route, int status, Duration elapsed);

  Router& router;
  const ServerOptions options;
  Metrics* const metrics;
  // The tasks of each flow. No queue is empty.
  std::map<uint32_t, std::deque<UniqueFunction<void()>>> work_queues;
  uint32_t last_queue_id = 0;  // whose turn it was last
  Instant slow_handler_end;
  std::unordered_map<const Router::Route*, RouteMetrics> route_metrics;
  std::string date_header;  // the value of the Date header; on_sweep() refreshes it
  // Connections can outlive the Server, and the objects that `options` refers to.
  bool is_server_destroyed = false;
};

}  // namespace quorate::http
