// SPDX-License-Identifier: Apache-2.0
// Console: live data of the whole cluster at every node, for the web page.
//
// At each full second every node samples itself; a moment later it asks all others for their
// samples, and then publishes what they are together. So each node knows the cluster and its recent
// history, whichever of them the page comes from.
//
//   .000 sample    .100 ask    .300 publish: values, history, events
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
#include "server/console/busy_locks.h"
#include "server/console/cluster_view.h"
#include "server/console/event_watch.h"
#include "server/console/live.h"
#include "server/console/sample.h"
#include "server/console/sampler.h"

namespace quorate::server {

class Console {
 public:
  // All must outlive it, and no timer fires once it is gone: the loop does not turn any more.
  Console(const Sampler::Parts& parts, env::Timer& timer, http::Admin& admin,
          std::span<const verb::AnyApi> services);

  [[nodiscard]] const ClusterView& view() const { return view_; }
  // Sets who answers kAsksForClients and kAsksForCursor.
  void set_redis(std::function<std::string(std::string_view)> redis) { redis_ = std::move(redis); }
  // Adds its routes.
  void bind(http::Router& router) {
    live_.bind(router);
    busy_locks_.bind(router);
  }

 private:
  void sample();
  void ask();
  void publish();
  [[nodiscard]] std::string answer(std::string_view question) const;
  void handle_sample(NodeSample sample);
  void find_events(const http::ClusterStatus& status);
  void send_changes(const http::ClusterStatus& status);
  void run_at(Duration after_the_second, void (Console::*step)());

  const Sampler::Parts parts_;
  env::Timer& timer_;
  http::Admin& admin_;
  Sampler sampler_;
  ClusterView view_;
  EventWatch watch_;
  std::vector<NodeId> peers_;               // that are alive
  std::map<NodeId, SampleQuestion> heard_;  // which events of them are here
  std::vector<Event> new_events_;           // since something was published
  Live::Board board_;
  Live live_;
  BusyLocks busy_locks_;
  std::function<std::string(std::string_view)> redis_;
};

}  // namespace quorate::server
