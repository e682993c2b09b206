// SPDX-License-Identifier: Apache-2.0
#include "resp/protocol/server.h"

#include <algorithm>

#include "base/assert.h"
#include "resp/protocol/connection.h"
#include "resp/protocol/shared.h"

namespace quorate::resp {
namespace {

constexpr Duration kHandshakeTimeout = Duration::seconds(10);

listener::ConnectionSet::Limits limits_of(const ServerOptions& options) {
  const Duration idle =
      options.idle_timeout > Duration() ? options.idle_timeout : options.write_timeout;
  return {.connections_max = options.connections_max,
          .input_bytes_max = options.input_bytes_max,
          .output_bytes_max = options.output_bytes_max,
          .pending_response_bytes_max = limits::kRespOutputBytesMax,
          .unread_bytes_max = options.unread_bytes_max,
          .handshake_timeout = kHandshakeTimeout,
          .write_timeout = options.write_timeout,
          .shortest_timeout = std::min({idle, options.request_timeout, options.write_timeout}),
          .id_base = options.id_base};
}

}  // namespace

Server::SharedState::SharedState(listener::EventLoop loop, const env::Clock& clock,
                                 ServerOptions server_options, Metrics* metrics)
    : listener::ConnectionSet(std::move(loop), clock, limits_of(server_options)),
      options(std::move(server_options)) {
  if (metrics != nullptr) {
    open_gauge_ = &metrics->gauge("quorate_resp_connections", "Open connections of Redis clients.");
    accepted_total_ = &metrics->counter("quorate_resp_connections_accepted_total",
                                        "Connections of Redis clients that were accepted.");
    refused_total_ = &metrics->counter("quorate_resp_connections_refused_total",
                                       "Connections refused because there were too many.");
    too_large_total = &metrics->counter("quorate_resp_too_large_total",
                                        "Commands of Redis clients that failed with TOOLARGE.");
    for (const StatusCodeInfo& info : code_table()) {
      if (info.http_status >= 500 || info.code == Code::kResourceExhausted) {
        Counter& failed = metrics->counter(
            "quorate_resp_failed_total",
            "Commands of Redis clients that failed in the cluster, or whose outcome is unknown.",
            {{"error", std::string(info.name)}});
        failed_total.emplace_back(info.resp_prefix, &failed);
      }
    }
  }
}

void Server::SharedState::record_error(std::string_view text) {
  const std::string_view word = text.substr(0, text.find(' '));
  for (const auto& [known_code, counter] : failed_total) {
    if (known_code == word) {
      counter->add();
      return;
    }
  }
}

std::shared_ptr<listener::Connection> Server::SharedState::make_connection(
    std::unique_ptr<listener::Stream> stream, listener::Connection::AcceptInfo accept_info) {
  auto connection = std::make_shared<Connection>(
      std::static_pointer_cast<SharedState>(shared_from_this()), std::move(stream), accept_info);
  connection->begin_session();
  return connection;
}

Server::Server(listener::EventLoop loop, const env::Clock& clock, ServerOptions options,
               Metrics* metrics) {
  auto defer = std::move(options.defer_to_iteration_end);
  shared_ = std::make_shared<SharedState>(std::move(loop), clock, std::move(options), metrics);
  shared_->set_end_of_turn_scheduler(std::move(defer));
  shared_->start_sweeping();
}

Server::~Server() { shared_->stop(); }

void Server::set_session_factory(SessionFactory factory) {
  shared_->make_session = std::move(factory);
}

Result<uint16_t> Server::listen(const listener::ListenOptions& options) {
  ASSERT(shared_->make_session, "set_sessions() must be called first");
  return shared_->listen(options);
}

void Server::adopt(std::unique_ptr<listener::Stream> stream, uint16_t port) {
  ASSERT(shared_->make_session, "set_sessions() must be called first");
  shared_->accept(std::move(stream), port);
}

void Server::stop_listening() { shared_->stop_listening(); }

void Server::drain(UniqueFunction<void()> done) { shared_->drain(std::move(done)); }

std::vector<std::shared_ptr<Connection>> Server::all_connections() const {
  std::vector<std::shared_ptr<Connection>> all;
  for (const std::shared_ptr<listener::Connection>& connection : shared_->connections()) {
    all.push_back(std::static_pointer_cast<Connection>(connection));
  }
  return all;
}

std::vector<std::shared_ptr<Connection>> Server::active_connections() const {
  std::vector<std::shared_ptr<Connection>> active;
  for (const auto& [id, connection] : shared_->sweep_candidates()) {
    active.push_back(std::static_pointer_cast<Connection>(connection));
  }
  return active;
}

size_t Server::connections() const { return shared_->size(); }
uint64_t Server::accepted_count() const { return shared_->accepted_count(); }
uint64_t Server::refused_count() const { return shared_->refused_count(); }
uint64_t Server::received_bytes() const { return shared_->traffic.received; }
uint64_t Server::sent_bytes() const { return shared_->traffic.sent; }
size_t Server::connections_max() const { return shared_->options.connections_max; }
listener::ByteReservation Server::reserve_input() const {
  return listener::ByteReservation(shared_->input_budget());
}
std::shared_ptr<listener::ByteBudget> Server::output_budget() const {
  return shared_->output_budget();
}

void Server::close_stuck_clients() {
  const Instant now = shared_->now();
  for (const std::shared_ptr<listener::Connection>& connection : shared_->connections()) {
    if (connection->is_stalled_reader(now)) {
      connection->close();
    }
  }
}

}  // namespace quorate::resp
