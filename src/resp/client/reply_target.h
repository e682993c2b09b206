// SPDX-License-Identifier: Apache-2.0
// ReplyTarget: says where the reply to a command in flight must go: the connection, and the reply
// slot (ticket) in it. A callback captures a ReplyTarget to reply later, and thereby keeps the
// Client alive.
#pragma once

#include <memory>
#include <string_view>
#include <utility>

#include "resp/client/client.h"

namespace quorate::resp {

struct ReplyTarget {
  std::shared_ptr<Connection> connection;
  ReplyTicket ticket;

  template <class Write>
  void finish(Write&& write) const {
    audit_end(Code::kOk);
    connection->finish(ticket, std::forward<Write>(write));
  }
  // Must precede a finish() that writes an error, or the audit log takes the command for a change.
  void audit_end(Code outcome) const { client().audit_end(ticket, outcome); }
  // Must precede finish() if the command may have changed keys, and has not reported the revisions.
  void record_write() const { client().context().tracking.record_write(connection->id()); }
  void fail(std::string_view error) const {
    audit_end(code_of_error(error));
    finish([error](ReplyWriter& reply) { reply.error(error); });
  }
  void fail(const Status& status) const {
    audit_end(status.code());
    finish([&status](ReplyWriter& reply) { write_redis_error(status, reply); });
  }
  // Lets a failure count for the node's readiness. Call it before finish() with the result of each
  // read that does not block. The node itself reports ordinary writes.
  template <class T>
  void report_if_timed_out(const Result<T>& result, const state::AnswerOrigin& origin,
                           RequestKind kind = RequestKind::kKeys) const {
    if (!result.ok() && !origin.node.none() && connection->is_pending(ticket)) {
      report_failure(client().context(), client().login(),
                     {origin.group, connection->started_at(ticket), kind}, result.status());
    }
  }
  // Undoes Client::begin_wait(). If this wait was cancelled, the client may be in its next one.
  void end_wait() const {
    if (connection->is_pending(ticket)) {
      client().end_wait();
    }
  }
  [[nodiscard]] Client& client() const { return client_of(*connection); }
};

[[nodiscard]] inline ReplyTarget reply_target_of(Client& client, ReplyTicket ticket) {
  return {client.connection().shared_from_this(), ticket};
}

}  // namespace quorate::resp
