// SPDX-License-Identifier: Apache-2.0
// Live: the streams of the web page, GET /cluster/live, and GET /cluster/events.
//
// A stream begins with a snapshot of all values, the history and the last events. Then it has one
// message a second, with the changed values and new events. Events about a name (a queue, say) are
// sent only to callers who may read it. When the rights of its caller change, a stream ends within
// ten seconds; the page then connects again, and is refused if the rights are gone.
#pragma once

#include <memory>
#include <string>
#include <vector>

#include "base/caller.h"
#include "http/router.h"
#include "server/console/cluster_view.h"
#include "server/console/event.h"

namespace quorate::server {

class Live {
 public:
  // The published data; it must outlive this.
  struct Board {
    NodeId node;
    std::string cluster;
    int64_t second = 0;  // since 1970, of all that stands here
    Values values;
    History history;
    EventLog events;
  };
  explicit Live(const Board& board) : board_(board) {}

  [[nodiscard]] bool is_watched() const { return !streams_.empty(); }
  // Adds its routes.
  void bind(http::Router& router);
  // Called after the board has changed. `changes` are the changed values.
  void publish(const Values& changes, const std::vector<std::string>& gone,
               const std::vector<Event>& new_events);

 private:
  struct Stream {
    http::Responder responder;
    std::shared_ptr<http::BodyStream> body;
    CallerRef caller;  // when it began
  };

  [[nodiscard]] Status open(const http::Request& request, http::Responder responder);
  [[nodiscard]] Status list(const http::Request& request, const http::Responder& responder) const;
  [[nodiscard]] std::string snapshot(const Caller* caller, int64_t after) const;

  const Board& board_;
  std::vector<Stream> streams_;
};

}  // namespace quorate::server
