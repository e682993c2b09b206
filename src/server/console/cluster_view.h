// SPDX-License-Identifier: Apache-2.0
// ClusterView: the samples of all nodes put together, as the values that the console shows.
//
// A value has a path, "nodes.3.lag" or "services.keys.rate", and is JSON. So a stream can send all
// of them once, and then only those that have changed.
#pragma once

#include <map>
#include <set>
#include <string>

#include "base/ids.h"
#include "base/time.h"
#include "http/admin.h"
#include "server/console/history.h"
#include "server/console/sample.h"

namespace quorate::server {

using Values = std::map<std::string, std::string>;

class ClusterView {
 public:
  // Groups of a node are shown in at most so many cells; beyond it, a cell stands for several, and
  // shows the worst of them, or how many the node leads.
  static constexpr size_t kCellsMax = 120;

  void add_sample(NodeSample sample, Instant now);
  // Removes nodes that have sent no sample for a while, because their numbers would be outdated.
  void forget_silent(Instant now);
  // Null if there is no recent sample.
  [[nodiscard]] const NodeSample* of(NodeId node) const;
  // The same, but only one that came after `since`.
  [[nodiscard]] const NodeSample* of(NodeId node, Instant since) const {
    const auto found = nodes_.find(node);
    return found != nodes_.end() && found->second.at > since ? &found->second.sample : nullptr;
  }
  // The groups whose leaders say that the node lacks entries.
  [[nodiscard]] std::set<GroupId> behind_of(NodeId node) const;

  [[nodiscard]] TrafficPoints traffic() const;
  // Nodes that are behind, by how long.
  [[nodiscard]] std::map<NodeId, Duration> lags() const;
  [[nodiscard]] Values values(const http::ClusterStatus& status) const;

 private:
  struct Heard {
    NodeSample sample;
    Instant at;
  };

  void put_nodes(const http::ClusterStatus& status, Values& values) const;
  void put_services(Values& values) const;
  [[nodiscard]] std::string cells_of(NodeId node, const http::ClusterStatus& status) const;
  [[nodiscard]] Histogram latency_of(state::ServiceId service) const;

  std::map<NodeId, Heard> nodes_;
};

}  // namespace quorate::server
