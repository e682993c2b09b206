// SPDX-License-Identifier: Apache-2.0
// ClusterMetricsView: combines the metrics that all nodes report (NodeSample) into the values that
// the console shows.
//
// Each value is JSON and has a path, such as "nodes.3.lag" or "services.keys.rate". So the server
// can send all values to the browser once, and afterwards only those that have changed.
#pragma once

#include <array>
#include <cstdint>
#include <deque>
#include <map>
#include <set>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/ids.h"
#include "base/time.h"
#include "http/admin.h"
#include "http/json.h"
#include "server/console/object_history.h"
#include "server/console/sample.h"
#include "state/machine.h"

namespace quorate::server {

// TrafficHistory: the request rate and p99 latency of the cluster and of each service. It keeps ten
// minutes at one-second resolution and a day at one-minute resolution, in memory.

struct TrafficPoint {
  static constexpr uint32_t kNone = UINT32_MAX;

  uint32_t requests = kNone;
  uint32_t p99_micros = kNone;  // kNone if nothing was measured
  // The reads of the cache, or the key lookups of Redis commands. Only a second has them.
  uint32_t hits = kNone;
  uint32_t misses = kNone;
};

// The request rate and p99 latency of each service at one time, indexed by ServiceId. The entry of
// ServiceId::kNode is the total of all services.
using TrafficPoints = std::array<TrafficPoint, state::kServicesMax>;

class TrafficHistory {
 public:
  static constexpr size_t kSecondPointsMax = 600;
  static constexpr size_t kMinutePointsMax = 1'440;

  using ServiceNames = std::vector<std::pair<state::ServiceId, std::string_view>>;

  // Adds the points of one second. Skipped seconds become a gap in the history. REQUIRES: `second`
  // (Unix time) increases from call to call.
  void add(int64_t second, const TrafficPoints& points);
  // Writes the points that are newer than `after`. Missing points are null. The format is
  // {"seconds":{"step","end","services":{name:{"rate","p99"}}}, "minutes":...}. A service also has
  // "hits" and "misses" if any of its points has them.
  void write(const ServiceNames& services, int64_t after, http::JsonWriter& json) const;

 private:
  struct HistoryPoint {
    int64_t second = 0;
    TrafficPoints services;
  };
  struct Ring {
    int64_t step_seconds;
    size_t capacity;
    std::deque<HistoryPoint> points = {};
  };
  // The current minute, which is not complete yet.
  struct MinuteBucket {
    int64_t begin = 0;
    uint32_t count = 0;
    std::array<uint64_t, state::kServicesMax> requests = {};
    TrafficPoints worst_p99_points;
  };

  struct ChartSeries {
    state::ServiceId service;
    uint32_t TrafficPoint::* value;
  };

  void end_minute();
  static void push(Ring& ring, int64_t second, const TrafficPoints& points);
  static void write_series(std::string_view name, const Ring& ring, int64_t after,
                           ChartSeries series, http::JsonWriter& json);

  Ring seconds_ = {1, kSecondPointsMax};
  Ring minutes_ = {60, kMinutePointsMax};
  MinuteBucket current_minute_;
};

using ConsoleValues = std::map<std::string, std::string>;

class ClusterMetricsView {
 public:
  // The console draws each node's Raft groups as a row of at most this many cells. If there are
  // more groups than cells, each cell summarizes several groups. Such a cell shows the worst state
  // among its groups, or the fraction of its groups that the node leads.
  static constexpr size_t kCellsMax = 120;

  void add_sample(NodeSample sample, Instant now);
  // Must be called once a second. traffic() then has the hits and misses since the last call.
  void end_second() { last_reads_ = std::exchange(new_reads_, {}); }
  // Removes nodes that have sent no sample for a while, because their numbers would be outdated.
  void remove_stale_samples(Instant now);
  // Returns the node's latest sample, or null if there is no recent one.
  [[nodiscard]] const NodeSample* latest_sample(NodeId node) const;
  // Returns the node's latest sample if it arrived after `since`, and otherwise null.
  [[nodiscard]] const NodeSample* latest_sample(NodeId node, Instant since) const {
    const auto found = nodes_.find(node);
    if (found == nodes_.end() || found->second.received_at <= since) {
      return nullptr;
    }
    return &found->second.sample;
  }
  // The groups whose leaders report that the node lags.
  [[nodiscard]] std::set<GroupId> lagging_groups(NodeId node) const;

  [[nodiscard]] TrafficPoints traffic() const;
  // Returns each node's values for the lines of kNodeLines.
  [[nodiscard]] ObjectReport node_report() const;
  // The replication lag of each node that is behind.
  [[nodiscard]] std::map<NodeId, Duration> lags() const;
  [[nodiscard]] ConsoleValues values(const http::ClusterStatus& status) const;

 private:
  struct ReceivedSample {
    NodeSample sample;
    Instant received_at;
  };

  void put_nodes(const http::ClusterStatus& status, ConsoleValues& values) const;
  void put_services(ConsoleValues& values) const;
  [[nodiscard]] std::string cells_of(NodeId node, const http::ClusterStatus& status) const;
  [[nodiscard]] Histogram latency_of(state::ServiceId service) const;

  std::map<NodeId, ReceivedSample> nodes_;
  TrafficPoints new_reads_;  // only `hits` and `misses` are used, also in last_reads_
  TrafficPoints last_reads_;
};

}  // namespace quorate::server
