// SPDX-License-Identifier: Apache-2.0
// Sampler: looks at this node once a second.
#pragma once

#include <string_view>

#include "base/metrics.h"
#include "env/clock.h"
#include "node/node.h"
#include "os/disk.h"
#include "server/console/event_watch.h"
#include "server/console/lag_watch.h"
#include "server/console/meter.h"
#include "server/console/sample.h"

namespace quorate::server {

class Sampler {
 public:
  // All must outlive it.
  struct Parts {
    const env::Clock& clock;
    const os::Disk& disk;
    node::Node& node;
    const LagWatch& lag;
    const Metrics& metrics;
    const http::Router& router;
    std::string_view version;
  };
  explicit Sampler(const Parts& parts);

  // Everything but the events.
  void collect();
  [[nodiscard]] const NodeSample& sample() const { return sample_; }
  [[nodiscard]] const EventWatch::Totals& incidents() const { return incidents_; }

 private:
  void sample_process();
  void sample_services();
  void sample_lags();

  Parts parts_;
  const Stamp started_;
  Meter meter_;
  RecentHistogram syncs_;
  Duration cpu_;  // used until the last look
  Instant sampled_at_;
  NodeSample sample_;
  EventWatch::Totals incidents_;  // of groups that this node leads
};

}  // namespace quorate::server
