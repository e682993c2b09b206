// SPDX-License-Identifier: Apache-2.0
// Shared: the state that all connections of one Server share. Only this folder uses it.
#pragma once

#include <deque>
#include <memory>
#include <string>
#include <unordered_map>

#include "http/server.h"
#include "listener/connections.h"

namespace quorate::http {

struct RouteMetrics {
  Counter* by_class[6] = {};  // indexed by status / 100
  Histogram* seconds = nullptr;
};

struct Server::Shared final : listener::Connections {
  Shared(boost::asio::io_context& loop, const env::Clock& clock, Router& table,
         const ServerOptions& limit, Metrics* registry);

  [[nodiscard]] std::shared_ptr<listener::Connection> make(
      std::unique_ptr<listener::Stream> stream, listener::Connection::Origin origin) override;
  void on_sweep() override;
  // Queues a task that may take milliseconds, such as handling a large body. Each task runs in a
  // handler of its own, so that the event loop serves other connections in between.
  void queue_work(UniqueFunction<void()> work);
  void run_work();
  // Records a response in the metrics. `route` is null if the request matched no route.
  void count(const Router::Route* route, int status, Duration took);

  Router& router;
  const ServerOptions options;
  Metrics* const metrics;
  std::deque<UniqueFunction<void()>> work;
  std::unordered_map<const Router::Route*, RouteMetrics> by_route;
  std::string date;  // the value of the Date header; on_sweep() refreshes it
};

}  // namespace quorate::http
