// SPDX-License-Identifier: Apache-2.0
// LiveFeed: serves GET /cluster/live, the event stream of the web console, and GET /cluster/events.
//
// A stream begins with a snapshot of all values, the history and the recent events. Then it sends
// one message per second, with the changed values and new events. Events about a named object, such
// as a queue, go only to callers who may read it. When a caller's rights change, its stream ends
// within ten seconds. The page then reconnects, and is rejected if the rights are gone.
#pragma once

#include <memory>
#include <string>
#include <vector>

#include "base/caller.h"
#include "http/router.h"
#include "server/console/cluster_metrics_view.h"
#include "server/console/event.h"

namespace quorate::server {

class LiveFeed {
 public:
  // FeedContents has the data that is streamed to the web console. It must outlive the LiveFeed
  // object.
  struct FeedContents {
    NodeId node;
    std::string cluster_id;
    int64_t unix_seconds = 0;  // the Unix time of this data
    ConsoleValues values;
    TrafficHistory history;
    EventLog events;
  };
  explicit LiveFeed(const FeedContents& contents) : contents_(contents) {}

  [[nodiscard]] bool has_subscribers() const { return !streams_.empty(); }
  // Adds GET /cluster/live and GET /cluster/events to `router`.
  void bind(http::Router& router);
  // Sends an update to all open streams. Call this after the published data (FeedContents) has
  // changed. `changes` has the new and changed values, and `removed_paths` the paths of the values
  // that no longer exist.
  void publish(const ConsoleValues& changes, const std::vector<std::string>& removed_paths,
               const std::vector<ClusterEvent>& new_events);

 private:
  struct ClientStream {
    http::Responder responder;
    std::shared_ptr<http::BodyStream> body;
    CallerRef caller;  // the caller's rights when the stream began
  };

  [[nodiscard]] Status open_stream(const http::Request& request, http::Responder responder);
  [[nodiscard]] Status list_events(const http::Request& request,
                                   const http::Responder& responder) const;
  [[nodiscard]] std::string snapshot(const Caller* caller, int64_t after) const;

  const FeedContents& contents_;
  std::vector<ClientStream> streams_;
};

}  // namespace quorate::server
