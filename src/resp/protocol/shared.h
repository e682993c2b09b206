// SPDX-License-Identifier: Apache-2.0
// SharedState: the options and metrics that all connections of one Server share. Only this folder
// uses it.
#pragma once

#include <memory>
#include <string_view>
#include <utility>
#include <vector>

#include "listener/connection_set.h"
#include "resp/protocol/server.h"

namespace quorate::resp {

struct Server::SharedState final : listener::ConnectionSet {
  SharedState(listener::EventLoop loop, const env::Clock& clock, ServerOptions server_options,
              Metrics* metrics);

  [[nodiscard]] std::shared_ptr<listener::Connection> make_connection(
      std::unique_ptr<listener::Stream> stream,
      listener::Connection::AcceptInfo accept_info) override;
  // Counts an error reply in the metrics, if the failure is the cluster's and not the client's.
  void record_error(std::string_view text);

  const ServerOptions options;
  SessionFactory make_session;
  // The counters that record_error() increments, by the error code at the start of the reply.
  std::vector<std::pair<std::string_view, Counter*>> failed_total;
  Counter* too_large_total = nullptr;
};

}  // namespace quorate::resp
