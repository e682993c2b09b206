// SPDX-License-Identifier: Apache-2.0
// Services: owns what a node needs at run time for the services in all_services.h: their APIs and
// blocked clients, their background tasks (such as the deadlock detector), and their metrics.
#pragma once

#include <map>
#include <memory>
#include <span>
#include <vector>

#include "base/metrics.h"
#include "env/clock.h"
#include "env/timer.h"
#include "listener/poll_timer.h"
#include "node/node.h"
#include "verb/service_info.h"

namespace quorate::server {

// This class and the APIs that it returns must only be used on the event loop's thread.
class Services {
 public:
  // The arguments must outlive this object.
  Services(node::Node& node, const env::Clock& clock, env::Timer& timer);

  [[nodiscard]] std::span<const verb::AnyApi> apis() const { return apis_; }
  // Returns the typed Api of the service whose state machine is M, for code that is specific to
  // that service.
  template <class M>
  [[nodiscard]] verb::ApiOf<M>& api_of() const {
    return verb::api_of<M>(apis_);
  }
  // Exports the metrics of the groups that this node leads, so that the sum over all nodes is the
  // cluster's total.
  void collect_metrics(Metrics& metrics);
  // Exports per-object metrics, such as one series for each job (ServiceInfo::report_objects).
  // Covers only the groups that this node leads.
  void collect_object_metrics(Metrics& metrics);

 private:
  node::Node& node_;
  std::vector<verb::AnyApi> apis_;
  std::map<state::ServiceId, std::unique_ptr<verb::BackgroundTask>> background_tasks_;
  // These timers poll the services' blocked requests and their background tasks
  // (verb::BackgroundTask).
  std::vector<std::unique_ptr<listener::PollTimer>> timers_;
};

}  // namespace quorate::server
