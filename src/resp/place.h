// SPDX-License-Identifier: Apache-2.0
// Place: says where the reply to a command in flight must go: the connection, and the reply slot
// (ticket) in it. A callback captures a Place to reply later, and thereby keeps the Client alive.
#pragma once

#include <memory>
#include <string_view>
#include <utility>

#include "resp/client.h"

namespace quorate::resp {

struct Place {
  std::shared_ptr<Connection> connection;
  Ticket ticket;

  template <class Write>
  void finish(Write&& write) const {
    connection->finish(ticket, std::forward<Write>(write));
  }
  void fail(std::string_view error) const {
    finish([error](Reply& reply) { reply.error(error); });
  }
  void fail(const Status& status) const {
    finish([&status](Reply& reply) { write_failure(status, reply); });
  }
  // Lets a failure count for the node's readiness. Call it before finish() with the result of each
  // read that does not block. The node itself reports ordinary writes.
  template <class T>
  void report_if_timed_out(const Result<T>& result, const state::Origin& origin,
                           Subject subject = Subject::kKeys) const {
    if (!result.ok() && !origin.node.none() && connection->is_awaited(ticket)) {
      report_failure(client().context(), client().scope(),
                     {origin.group, connection->begun_at(ticket), subject}, result.status());
    }
  }
  // Undoes Client::begin_wait(). If this wait was cancelled, the client may be in its next one.
  void end_wait() const {
    if (connection->is_awaited(ticket)) {
      client().end_wait();
    }
  }
  [[nodiscard]] Client& client() const { return client_of(*connection); }
};

[[nodiscard]] inline Place place_of(Client& client, Ticket ticket) {
  return {client.connection().shared_from_this(), ticket};
}

}  // namespace quorate::resp
