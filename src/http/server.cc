// SPDX-License-Identifier: Apache-2.0
#include "http/server.h"

#include <algorithm>
#include <boost/asio/post.hpp>
#include <ctime>
#include <utility>

#include "base/time.h"
#include "http/connection.h"
#include "http/shared.h"
#include "http/socket_exchange.h"
#include "meta/types.h"

namespace quorate::http {
namespace {

std::string http_date(Stamp wall) {
  return format_utc(wall.millis() / 1'000, "%a, %d %b %Y %T GMT");
}

// Returns the label `kind` of a route's metrics.
std::string kind_of(const RouteDoc& doc) {
  if (doc.may_block) {
    return "blocking";
  }
  const bool is_read = doc.method == Method::kGet ? !doc.is_mutating_get : doc.is_read_only_post;
  return is_read ? "read" : "write";
}

// Only the routes of a service have the labels `service` and `kind`.
Labels labels_of(const Router::Route* route) {
  if (route == nullptr) {
    return {{"route", "none"}};
  }
  const RouteDoc& doc = route->doc;
  Labels labels = {{"route", std::string(name_of(doc.method)) + " " + std::string(doc.pattern)}};
  if (doc.service != state::ServiceId::kNode) {
    const auto index = static_cast<size_t>(doc.service);
    labels.push_back({"service", std::string(verb::kNamesOf<state::ServiceId>[index])});
    labels.push_back({"kind", kind_of(doc)});
  }
  return labels;
}

listener::ConnectionSet::Limits limits_of(const ServerOptions& options) {
  return {.connections_max = options.connections_max,
          .input_bytes_max = options.input_bytes_max,
          .output_bytes_max = options.output_bytes_max,
          .pending_response_bytes_max = limits::kHttpOutputBytesMax,
          .unread_bytes_max = limits::kHttpOutputBytesMax,
          .handshake_timeout = options.header_timeout,
          .write_timeout = options.write_timeout,
          .shortest_timeout =
              std::min({options.idle_timeout, options.header_timeout, options.body_timeout,
                        options.write_timeout, options.stream_ping_interval}),
          .replaceable_connections = kReplaceableConnections};
}

// The result is never SharedState::kLargeBodyQueueId.
uint32_t queue_id_of(const SocketExchange& exchange) {
  const Caller* const caller = exchange.request().caller.get();
  if (caller != nullptr) {
    return user_hash_of(caller);
  }
  return user_hash_of(exchange.route()->doc.pattern);
}

}  // namespace

Server::SharedState::SharedState(boost::asio::io_context& loop, const env::Clock& clock,
                                 Router& routes, const ServerOptions& server_options,
                                 Metrics* registry)
    : listener::ConnectionSet(loop, clock, limits_of(server_options)),
      router(routes),
      options(server_options),
      metrics(registry),
      date_header(http_date(clock.wall())) {
  if (metrics != nullptr) {
    open_gauge_ = &metrics->gauge("quorate_http_connections", "Open HTTP connections.");
    refused_total_ = &metrics->counter("quorate_http_connections_refused_total",
                                       "HTTP connections refused because there were too many.");
  }
}

std::shared_ptr<listener::Connection> Server::SharedState::make_connection(
    std::unique_ptr<listener::Stream> stream, listener::Connection::AcceptInfo accept_info) {
  return std::make_shared<Connection>(std::static_pointer_cast<SharedState>(shared_from_this()),
                                      std::move(stream), accept_info);
}

void Server::SharedState::on_sweep() { date_header = http_date(clock_.wall()); }

void Server::SharedState::queue_work(uint32_t queue_id, UniqueFunction<void()> next) {
  if (work_queues.empty()) {
    schedule_queued_work();
  }
  work_queues[queue_id].push_back(std::move(next));
}

void Server::SharedState::run_handler(const std::shared_ptr<SocketExchange>& exchange) {
  constexpr Duration kSlowHandlerThreshold = Duration::micros(100);
  const Instant started_at = now();
  exchange->route()->handler(exchange->request(), Responder(exchange));
  const Duration elapsed = now() - started_at;
  // Queueing only pays if such handlers follow each other closely.
  if (elapsed >= kSlowHandlerThreshold &&
      started_at - std::exchange(slow_handler_end, started_at + elapsed) < elapsed) {
    queue_work(queue_id_of(*exchange), [] {});
  }
}

bool Server::SharedState::must_queue(const SocketExchange& exchange) const {
  return !work_queues.empty() && work_queues.contains(queue_id_of(exchange));
}

void Server::SharedState::queue_request(const std::shared_ptr<SocketExchange>& exchange,
                                        UniqueFunction<void()> resume) {
  // The request's own timeout only starts with its handler.
  constexpr Duration kQueueWaitMax = Duration::seconds(4);
  queue_work(queue_id_of(*exchange), [this, exchange, resume = std::move(resume),
                                      deadline = now() + kQueueWaitMax]() mutable {
    if (is_draining()) {
      exchange->send(
          error_response(Status(Code::kUnavailable, "this node is stopping; try another node")));
    } else if (now() > deadline) {
      exchange->send(error_response(Status(Code::kResourceExhausted,
                                           "too many slow requests are queued; nothing was changed",
                                           Reason::kOverloaded)));
    } else {
      resume();
    }
  });
}

void Server::SharedState::schedule_queued_work() {
  loop_.post([self = weak_from_this()] {
    constexpr Duration kTaskTimeSlice = Duration::millis(2);
    const auto shared = std::static_pointer_cast<SharedState>(self.lock());
    if (!shared || shared->work_queues.empty()) {
      return;
    }
    const auto next = shared->work_queues.upper_bound(shared->last_queue_id);
    auto& [queue_id, tasks] =
        next == shared->work_queues.end() ? *shared->work_queues.begin() : *next;
    shared->last_queue_id = queue_id;
    const Instant end = shared->now() + kTaskTimeSlice;
    for (; !tasks.empty() && shared->now() < end; tasks.pop_front()) {
      tasks.front()();
    }
    if (tasks.empty()) {
      shared->work_queues.erase(shared->last_queue_id);
    }
    if (!shared->work_queues.empty()) {
      shared->schedule_queued_work();
    }
  });
}

void Server::SharedState::record_response(const Router::Route* route, int status,
                                          Duration elapsed) {
  if (metrics == nullptr) {
    return;
  }
  RouteMetrics& entry = route_metrics[route];
  const auto status_class = static_cast<size_t>(std::clamp(status / 100, 1, 5));
  if (entry.requests_by_status_class[status_class] == nullptr) {
    Labels labels = labels_of(route);
    labels.push_back({"status", std::to_string(status_class) + "xx"});
    entry.requests_by_status_class[status_class] =
        &metrics->counter("quorate_http_requests_total", "HTTP requests answered.", labels);
  }
  if (entry.latency == nullptr) {
    entry.latency =
        &metrics->histogram("quorate_http_request_seconds",
                            "Time from receiving the complete request to sending the response.",
                            MetricUnit::kNanos, labels_of(route));
  }
  entry.requests_by_status_class[status_class]->add();
  entry.latency->record(elapsed);
}

Server::Server(boost::asio::io_context& loop, const env::Clock& clock, Router& router,
               const ServerOptions& options, Metrics* metrics)
    : shared_(std::make_shared<SharedState>(loop, clock, router, options, metrics)) {
  shared_->start_sweeping();
}

Server::~Server() {
  shared_->is_server_destroyed = true;
  shared_->stop();
  shared_->work_queues.clear();
}

void Server::set_defer_function(UniqueFunction<void(UniqueFunction<void()>)> defer) {
  shared_->set_end_of_turn_scheduler(std::move(defer));
}

Result<uint16_t> Server::listen(const listener::ListenOptions& options) {
  return shared_->listen(options);
}
void Server::drain(UniqueFunction<void()> done) { shared_->drain(std::move(done)); }
size_t Server::connections() const { return shared_->size(); }

}  // namespace quorate::http
