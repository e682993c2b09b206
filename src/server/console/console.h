// SPDX-License-Identifier: Apache-2.0
// Console: provides live data of the whole cluster on every node, for the web console.
//
// At each full second every node takes a sample of its own metrics. Shortly afterwards it requests
// the samples of all other nodes, and then publishes the combined view. So any node can serve the
// page with the state and recent history of the cluster.
//
//   at 0 ms: sample    at 100 ms: request samples    at 300 ms: publish values, history, events
#pragma once

#include <functional>
#include <map>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "env/timer.h"
#include "http/admin.h"
#include "http/router.h"
#include "server/console/busy_locks_handler.h"
#include "server/console/cluster_metrics_view.h"
#include "server/console/event_detector.h"
#include "server/console/live_feed.h"
#include "server/console/object_monitor.h"
#include "server/console/redis_prompt.h"
#include "server/console/sample.h"
#include "server/console/sampler.h"

namespace quorate::server {

class Console {
 public:
  // The references must outlive the Console. Its timers are not cancelled, so the loop must not run
  // after its destruction.
  Console(const NodeMetricsSampler::Dependencies& deps, env::Timer& timer, http::Admin& admin,
          std::span<const verb::AnyApi> services);

  [[nodiscard]] const ClusterMetricsView& view() const { return view_; }
  // Sets the handler for requests from the Redis front end (RespTopology) of other nodes. For
  // example, they ask for this node's part of CLIENT LIST (kClientsRequestTag).
  void set_redis_handler(std::function<std::string(std::string_view)> handler) {
    redis_handler_ = std::move(handler);
  }
  // Enables the Redis metrics and the command prompt. `frontend` must exist while the loop runs.
  void set_redis_port(resp::Frontend& frontend, uint16_t port) {
    sampler_.set_redis(frontend);
    prompt_.set_port(frontend, port);
  }
  // Sets the handler for other nodes' requests of one kind, such as kBackupRequestTag.
  void set_handler(uint8_t kind, std::function<std::string(std::string_view)> handler) {
    handlers_[kind] = std::move(handler);
  }
  // Adds the console's routes to `router`.
  void bind(http::Router& router);
  // Adds an event of this node to the log that all nodes show.
  void record_event(ClusterEvent event);

 private:
  void take_sample();
  void request_samples();
  void publish();
  [[nodiscard]] std::string handle_peer_request(std::string_view request) const;
  void list_slow_commands(const http::Responder& responder);
  void handle_sample(NodeSample sample);
  void detect_events(const http::ClusterStatus& status);
  void send_changes(const http::ClusterStatus& status);
  void run_at(Duration offset, void (Console::*step)());

  const NodeMetricsSampler::Dependencies deps_;
  env::Timer& timer_;
  http::Admin& admin_;
  NodeMetricsSampler sampler_;
  ClusterMetricsView view_;
  EventDetector event_detector_;
  std::vector<NodeId> peers_;                      // the live peers
  std::map<NodeId, SampleRequest> last_received_;  // the last event received from each node
  std::vector<ClusterEvent> new_events_;           // not yet published
  LiveFeed::FeedContents feed_contents_;
  LiveFeed live_feed_;
  BusyLocksHandler busy_locks_;
  ObjectMonitor objects_;
  RedisPrompt prompt_;
  std::function<std::string(std::string_view)> redis_handler_;
  std::map<uint8_t, std::function<std::string(std::string_view)>> handlers_;
};

}  // namespace quorate::server
