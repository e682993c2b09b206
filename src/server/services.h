// SPDX-License-Identifier: Apache-2.0
// Services: the services of a node whose verbs are declared (all_services.h): their APIs, the
// clients that wait, what runs beside their machines, and their metrics.
#pragma once

#include <map>
#include <memory>
#include <span>
#include <vector>

#include "base/metrics.h"
#include "env/clock.h"
#include "env/timer.h"
#include "listener/wait_timer.h"
#include "node/node.h"
#include "verb/service_info.h"

namespace quorate::server {

// Must be used on the loop, like all of its parts.
class Services {
 public:
  // All must outlive it.
  Services(node::Node& node, const env::Clock& clock, env::Timer& timer);

  [[nodiscard]] std::span<const verb::AnyApi> apis() const { return apis_; }
  // The typed Api of a machine, for what is special about its service.
  template <class M>
  [[nodiscard]] verb::ApiOf<M>& of() const {
    return verb::api_of<M>(apis_);
  }
  // Exports the metrics of the groups that this node leads, so that the sum over all nodes is that
  // of the cluster.
  void collect(Metrics& metrics);
  // The same for objects with series of their own (ServiceInfo::report_objects).
  void collect_objects(Metrics& metrics);

 private:
  node::Node& node_;
  std::vector<verb::AnyApi> apis_;
  std::map<state::ServiceId, std::unique_ptr<verb::Companion>> companions_;
  std::vector<std::unique_ptr<listener::WaitTimer>> timers_;  // of all these
};

}  // namespace quorate::server
