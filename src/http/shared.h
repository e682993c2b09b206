// SPDX-License-Identifier: Apache-2.0
// Shared: what all connections of one Server have in common. Internal to the folder.
#pragma once

#include <deque>
#include <memory>
#include <string>
#include <unordered_map>

#include "http/server.h"
#include "listener/connections.h"

namespace quorate::http {

struct RouteMetrics {
  Counter* by_class[6] = {};  // of status 1xx..5xx; index is the hundreds
  Histogram* seconds = nullptr;
};

struct Server::Shared final : listener::Connections {
  Shared(boost::asio::io_context& loop, const env::Clock& clock, Router& table,
         const ServerOptions& limit, Metrics* registry);

  [[nodiscard]] std::shared_ptr<listener::Connection> make(
      std::unique_ptr<listener::Stream> stream, listener::Connection::Origin origin) override;
  void on_sweep() override;
  // Runs work that may take long: one such task at a time, and other connections are served in
  // between.
  void queue_work(UniqueFunction<void()> work);
  void run_work();
  // `route` is null for requests that found none.
  void count(const Router::Route* route, int status, Duration took);

  Router& router;
  const ServerOptions options;
  Metrics* const metrics;
  std::deque<UniqueFunction<void()>> work;
  std::unordered_map<const Router::Route*, RouteMetrics> by_route;
  std::string date;  // the value of the Date header, refreshed by the sweep
};

}  // namespace quorate::http
