// SPDX-License-Identifier: Apache-2.0
// NodeMetricsSampler: collects this node's metrics for the web console (a NodeSample) once a
// second. TrafficMeter supplies request rates and latencies, and LagMonitor the replication lag.
#pragma once

#include <algorithm>
#include <deque>
#include <functional>
#include <map>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/histogram.h"
#include "base/ids.h"
#include "base/metrics.h"
#include "base/time.h"
#include "env/clock.h"
#include "node/node.h"
#include "os/disk.h"
#include "os/net.h"
#include "server/console/event_detector.h"
#include "server/console/sample.h"
#include "server/monitors/long_command_monitor.h"

namespace quorate::resp {
class Frontend;
}

namespace quorate::server {

// TrafficClass says how a command or HTTP route is counted. Requests that concern the server
// itself, such as PING, have no TrafficClass and are not counted.
struct TrafficClass {
  state::ServiceId service = {};
  // True for a blocking request, whose duration says nothing about the server's latency.
  bool is_blocking = false;
};
[[nodiscard]] std::optional<TrafficClass> classify_command(std::string_view command);

// RecentHistogram turns a cumulative histogram into one that covers only the last ten seconds.
class RecentHistogram {
 public:
  // Must be called once a second.
  void add_sample(const Histogram& total);
  [[nodiscard]] Histogram recent() const;

 private:
  static constexpr size_t kWindowSeconds = 10;
  std::deque<Histogram> totals_;
};

// TrafficMeter derives the request rate and latency of each service from the frontends' metrics.
class TrafficMeter {
 public:
  // `metrics` must outlive the TrafficMeter.
  explicit TrafficMeter(const Metrics& metrics) : metrics_(metrics) {}

  // Must be called once a second. Returns requests and latency of each service.
  [[nodiscard]] std::vector<ServiceSample> collect(Instant now);

 private:
  struct ServiceTraffic {
    uint64_t requests = 0;
    RecentHistogram latency;
  };

  const Metrics& metrics_;
  std::map<state::ServiceId, ServiceTraffic> services_;
  Instant sampled_at_;
};

// LagMonitor: measures replication lag, as the time for which a follower has lacked an entry that
// its leader has. Each poll calls begin_poll(), and then observe() for every follower.

class LagMonitor {
 public:
  void begin_poll(Instant now) {
    previous_samples_ = std::exchange(samples_, {});
    now_ = now;
    max_lag_ = {};
  }
  void observe(GroupId group, NodeId follower, Index match, Index last) {
    if (match >= last) {
      return;  // the follower has caught up, so its mark from the last poll is dropped
    }
    const auto found = previous_samples_.find({group, follower});
    const bool is_still_behind = found != previous_samples_.end() && match < found->second.index;
    const IndexSample sample = is_still_behind ? found->second : IndexSample{last, now_};
    samples_.emplace(std::pair(group, follower), sample);
    max_lag_ = std::max(max_lag_, now_ - sample.since);
  }
  // The largest lag observed since begin_poll(). A follower that keeps up has no lag.
  [[nodiscard]] Duration max_lag() const { return max_lag_; }
  // Calls visit(group, follower, lag) for each follower that is behind.
  template <class Visit>
  void for_each_lag(const Visit& visit) const {
    for (const auto& [replica, sample] : samples_) {
      if (now_ > sample.since) {
        visit(replica.first, replica.second, now_ - sample.since);
      }
    }
  }

 private:
  struct IndexSample {
    Index index;  // the follower has lacked this entry since `since`
    Instant since;
  };
  using IndexSamples = std::map<std::pair<GroupId, NodeId>, IndexSample>;

  IndexSamples previous_samples_;
  IndexSamples samples_;
  Instant now_;
  Duration max_lag_;
};

// Returns a sentence for each long command that the node is running. If its writes are slow,
// another sentence names the main reason. One that begins with kUnsavedWarning says that a stop
// would lose write-back values.
inline constexpr std::string_view kUnsavedWarning = "Cached values cannot be saved";
[[nodiscard]] std::vector<std::string> overload_warnings(const node::Node& node,
                                                         const LongCommandMonitor& long_commands);

class NodeMetricsSampler {
 public:
  // All parts must outlive the NodeMetricsSampler.
  struct Dependencies {
    const env::Clock& clock;
    const os::Disk& disk;
    const os::Net& net;
    node::Node& node;
    const LagMonitor& lag;
    const LongCommandMonitor& long_commands;
    const Metrics& metrics;
    std::string_view version;
  };
  explicit NodeMetricsSampler(const Dependencies& deps);

  // Adds the metrics of the Redis port to later samples.
  void set_redis(resp::Frontend& frontend) { redis_ = &frontend; }
  // Takes a new sample. NodeSample::events is left for the Console to fill in.
  void collect();
  [[nodiscard]] const NodeSample& sample() const { return sample_; }
  [[nodiscard]] const EventDetector::IncidentTotals& incidents() const { return incidents_; }

 private:
  void sample_process();
  void sample_services();
  void sample_node_counts();
  void sample_lags();

  Dependencies deps_;
  resp::Frontend* redis_ = nullptr;  // null if the node has no Redis port
  const Stamp started_at_;
  TrafficMeter meter_;
  RecentHistogram sync_latency_;
  Duration cpu_time_;               // CPU time used at the last sample
  os::Net::Counters net_counters_;  // at the last sample
  Instant sampled_at_;
  NodeSample sample_;
  EventDetector::IncidentTotals incidents_;  // only for groups that this node leads
};

}  // namespace quorate::server
