// SPDX-License-Identifier: Apache-2.0
#include "server/console/cluster_metrics_view.h"

#include <algorithm>
#include <optional>
#include <utility>

#include "base/format.h"
#include "base/text.h"
#include "server/console/services.h"
#include "server/services/all_services.h"

namespace quorate::server {

using http::JsonWriter;

using state::ServiceId;

namespace {

void write_value(uint32_t value, JsonWriter& json) {
  if (value == TrafficPoint::kNone) {
    json.null();
  } else {
    json.number(value);
  }
}

}  // namespace

void TrafficHistory::push(Ring& ring, int64_t second, const TrafficPoints& points) {
  ring.points.push_back({second, points});
  const int64_t oldest = second - ring.step_seconds * static_cast<int64_t>(ring.capacity);
  while (ring.points.front().second <= oldest) {
    ring.points.pop_front();
  }
}

void TrafficHistory::add(int64_t second, const TrafficPoints& points) {
  push(seconds_, second, points);
  if (current_minute_.count != 0 && second / 60 != current_minute_.begin / 60) {
    end_minute();
  }
  if (current_minute_.count == 0) {
    current_minute_.begin = second / 60 * 60;
  }
  ++current_minute_.count;
  for (size_t service = 0; service < points.size(); ++service) {
    const TrafficPoint& point = points[service];
    TrafficPoint& worst = current_minute_.worst_p99_points[service];
    if (point.requests != TrafficPoint::kNone) {
      current_minute_.requests[service] += point.requests;
      worst.requests = 0;  // marks the minute as having data
    }
    if (point.p99_micros != TrafficPoint::kNone) {
      if (worst.p99_micros == TrafficPoint::kNone) {
        worst.p99_micros = point.p99_micros;
      } else {
        worst.p99_micros = std::max(worst.p99_micros, point.p99_micros);
      }
    }
  }
}

// Adds the finished minute to the history. It stores the mean request rate, but the worst p99
// latency of any second, so that a short spike stays visible.
void TrafficHistory::end_minute() {
  TrafficPoints points = current_minute_.worst_p99_points;
  for (size_t service = 0; service < points.size(); ++service) {
    if (points[service].requests != TrafficPoint::kNone) {
      points[service].requests =
          static_cast<uint32_t>(current_minute_.requests[service] / current_minute_.count);
    }
  }
  push(minutes_, current_minute_.begin, points);
  current_minute_ = {};
}

void TrafficHistory::write(const ServiceNames& services, int64_t after, JsonWriter& json) const {
  json.begin_object();
  for (const auto& [name, ring] :
       {std::pair("seconds", &seconds_), std::pair("minutes", &minutes_)}) {
    json.key(name).begin_object().field("step", ring->step_seconds);
    json.field("end", ring->points.empty() ? 0 : ring->points.back().second);
    json.key("services").begin_object();
    for (const auto& [service, label] : services) {
      json.key(label).begin_object();
      write_series("rate", *ring, after, {service, &TrafficPoint::requests}, json);
      write_series("p99", *ring, after, {service, &TrafficPoint::p99_micros}, json);
      const auto has_hits = [index = static_cast<size_t>(service)](const HistoryPoint& point) {
        return point.services[index].hits != TrafficPoint::kNone;
      };
      if (std::ranges::any_of(ring->points, has_hits)) {
        write_series("hits", *ring, after, {service, &TrafficPoint::hits}, json);
        write_series("misses", *ring, after, {service, &TrafficPoint::misses}, json);
      }
      json.end_object();
    }
    json.end_object().end_object();
  }
  json.end_object();
}

void TrafficHistory::write_series(std::string_view name, const Ring& ring, int64_t after,
                                  ChartSeries series, JsonWriter& json) {
  json.key(name).begin_array();
  int64_t next = 0;  // 0 until the first point is written
  for (const HistoryPoint& point : ring.points) {
    if (point.second <= after) {
      continue;
    }
    if (next == 0) {
      next = point.second;
    }
    for (; next < point.second; next += ring.step_seconds) {
      json.null();
    }
    next = point.second + ring.step_seconds;
    write_value(point.services[static_cast<size_t>(series.service)].*series.value, json);
  }
  json.end_array();
}

namespace {

constexpr Duration kNodeSampleTtl = Duration::seconds(3);
constexpr size_t kLeaderlessListedMax = 100;

std::string json_of(std::string_view text) {
  std::string json;
  http::append_json_text(text, json);
  return json;
}

std::string json_of(bool value) { return value ? "true" : "false"; }

std::string round_trips_json(const NodeSample& sample) {
  std::string pairs;
  for (const auto& [peer, millis] : sample.round_trips_ms) {
    pairs += str_format("{}{},{}]", pairs.empty() ? "[" : ",[", peer, millis);
  }
  return str_format("[{}]", pairs);
}

bool has_replica_on(const http::GroupStatus& group, NodeId node) {
  const auto contains_node = [node](const std::vector<NodeId>& members) {
    return std::ranges::contains(members, node);
  };
  return contains_node(group.voters) || contains_node(group.learners);
}

void put_groups(const http::ClusterStatus& status, ConsoleValues& values) {
  std::string leaderless;
  size_t count = 0;
  for (const http::GroupStatus& group : status.groups) {
    if (group.leader.none() && ++count <= kLeaderlessListedMax) {
      if (!leaderless.empty()) {
        leaderless += ",";
      }
      leaderless += std::to_string(group.id.value());
    }
  }
  values["groups"] = std::to_string(status.groups.size());
  values["leaderless"] = std::to_string(count);
  values["leaderless_groups"] = str_format("[{}]", leaderless);
  const std::string warnings = join(status.warnings, ",", [](const std::string& warning) {
    return json_of(std::string_view(warning));
  });
  values["warnings"] = str_format("[{}]", warnings);
  values["redundancy"] = json_of(std::string_view(status.redundancy));
  values["generation"] = std::to_string(status.map_generation);
}

void put_node_counts(const std::string& path, const NodeSample& sample, ConsoleValues& values) {
  const auto node_counts =
      std::ranges::find(sample.services, ServiceId::kNode, &ServiceSample::service);
  if (node_counts == sample.services.end()) {
    return;
  }
  for (const auto& [name, count] : node_counts->counts) {
    values[path + name] = std::to_string(count);
  }
}

std::optional<uint64_t> count_in(const ServiceSample& sample, std::string_view name) {
  for (const auto& [each, count] : sample.counts) {
    if (each == name) {
      return count;
    }
  }
  return std::nullopt;
}

// Adds the hits and misses between two samples of one process.
void add_reads(const NodeSample& earlier, const NodeSample& later, TrafficPoints& points) {
  for (const ServiceSample& after : later.services) {
    const auto before = std::ranges::find(earlier.services, after.service, &ServiceSample::service);
    if (before == earlier.services.end() || !count_in(after, "hits").has_value()) {
      continue;
    }
    const auto add_increase = [&](std::string_view name, uint32_t& sum) {
      const uint64_t now = count_in(after, name).value_or(0);
      const uint64_t increase = now - std::min(now, count_in(*before, name).value_or(now));
      sum = (sum == TrafficPoint::kNone ? 0 : sum) + static_cast<uint32_t>(increase);
    };
    TrafficPoint& point = points[static_cast<size_t>(after.service)];
    add_increase("hits", point.hits);
    add_increase("misses", point.misses);
  }
}

void put_latency(const std::string& path, const Histogram& latency, ConsoleValues& values) {
  const auto quantile_micros = [&latency](uint32_t quantile_ppm) {
    return latency.count() == 0 ? "null" : std::to_string(latency.quantile(quantile_ppm) / 1'000);
  };
  values[path + "p50"] = quantile_micros(500'000);
  values[path + "p99"] = quantile_micros(990'000);
}

// One cell of the console's grid: a node's role in one Raft group, or in several adjacent groups.
struct GridCell {
  size_t groups = 0;
  size_t led_groups = 0;
  bool is_lagging = false;
  bool leaderless = false;

  // Returns the character that encodes the cell for the console. 'n': a group has no leader. 'b': a
  // replica on this node is behind. 'L': the node leads all of the groups. 'f': it leads none. A
  // digit: the share that it leads, in tenths. '.': it has no replica of these groups.
  [[nodiscard]] char letter() const {
    if (leaderless || is_lagging) {
      return leaderless ? 'n' : 'b';
    }
    if (led_groups == 0 || led_groups == groups) {
      if (groups == 0) {
        return '.';
      }
      if (led_groups == 0) {
        return 'f';
      }
      return 'L';
    }
    return static_cast<char>('0' + std::max<size_t>(led_groups * 10 / groups, 1));
  }
};

}  // namespace

void ClusterMetricsView::add_sample(NodeSample sample, Instant now) {
  const NodeId node = sample.node;
  if (const NodeSample* const previous = latest_sample(node);
      previous != nullptr && previous->started_at == sample.started_at) {
    add_reads(*previous, sample, new_reads_);
  }
  nodes_[node] = {std::move(sample), now};
}

void ClusterMetricsView::remove_stale_samples(Instant now) {
  std::erase_if(nodes_,
                [now](const auto& node) { return now - node.second.received_at > kNodeSampleTtl; });
}

const NodeSample* ClusterMetricsView::latest_sample(NodeId node) const {
  const auto found = nodes_.find(node);
  if (found == nodes_.end()) {
    return nullptr;
  }
  return &found->second.sample;
}

// Merges the latencies of a service from all nodes. For ServiceId::kNode, it merges all services.
Histogram ClusterMetricsView::latency_of(ServiceId service) const {
  Histogram sum;
  for (const auto& [id, node] : nodes_) {
    for (const ServiceSample& sample : node.sample.services) {
      if (service == ServiceId::kNode || sample.service == service) {
        sum.merge(sample.latency);
      }
    }
  }
  return sum;
}

TrafficPoints ClusterMetricsView::traffic() const {
  TrafficPoints points = last_reads_;
  const auto add = [&points](ServiceId service, uint64_t requests) {
    uint32_t& sum = points[static_cast<size_t>(service)].requests;
    sum = (sum == TrafficPoint::kNone ? 0 : sum) + static_cast<uint32_t>(requests);
  };
  for (const auto& [id, node] : nodes_) {
    for (const ServiceSample& sample : node.sample.services) {
      add(sample.service, sample.requests);
      add(ServiceId::kNode, sample.requests);
    }
  }
  for (size_t service = 0; service < points.size(); ++service) {
    const Histogram latency = latency_of(static_cast<ServiceId>(service));
    if (latency.count() != 0) {
      points[service].p99_micros = static_cast<uint32_t>(latency.quantile(990'000) / 1'000);
    }
  }
  return points;
}

ObjectReport ClusterMetricsView::node_report() const {
  ObjectReport report;
  for (const auto& [id, node] : nodes_) {
    const NodeSample& sample = node.sample;
    const auto counts =
        std::ranges::find(sample.services, ServiceId::kNode, &ServiceSample::service);
    const auto kibibytes = [&](std::string_view name) -> std::optional<uint64_t> {
      if (counts == sample.services.end()) {
        return std::nullopt;
      }
      return count_in(*counts, name).transform([](uint64_t bytes) { return (bytes + 512) / 1024; });
    };
    const ObjectId object = {.service = ServiceId::kNode, .name = std::to_string(id.value())};
    report.active.push_back({object, 1});
    report.samples.push_back({.object = object,
                              .values = {(sample.cpu_permille + 5) / 10, sample.memory_bytes / 1024,
                                         kibibytes(kSentRateName), kibibytes(kReceivedRateName)}});
  }
  return report;
}

std::map<NodeId, Duration> ClusterMetricsView::lags() const {
  std::map<NodeId, Duration> lags;
  for (const auto& [id, node] : nodes_) {
    for (const LagSample& lag : node.sample.lags) {
      Duration& worst = lags[lag.follower];
      worst = std::max(worst, lag.lag);
    }
  }
  return lags;
}

ConsoleValues ClusterMetricsView::values(const http::ClusterStatus& status) const {
  ConsoleValues values;
  put_groups(status, values);
  put_nodes(status, values);
  put_services(values);
  return values;
}

void ClusterMetricsView::put_nodes(const http::ClusterStatus& status, ConsoleValues& values) const {
  const std::map<NodeId, Duration> lags = this->lags();
  for (const http::NodeStatus& node : status.nodes) {
    if (node.state == "removed") {
      continue;  // a removed node stays in the cluster map only so that it can be rejected
    }
    const std::string path = str_format("nodes.{}.", node.id);
    values[path + "state"] = json_of(std::string_view(node.state));
    values[path + "alive"] = json_of(node.alive);
    values[path + "http"] = json_of(std::string_view(node.http_address));
    values[path + "resp"] = json_of(std::string_view(node.resp_address));
    values[path + "raft"] = json_of(std::string_view(node.raft_address));
    values[path + "zone"] = json_of(std::string_view(node.zone));
    values[path + "host"] = json_of(std::string_view(node.host));
    values[path + "leads"] = std::to_string(node.leader_count);
    values[path + "replicas"] = std::to_string(node.replica_count);
    values[path + "cells"] = json_of(std::string_view(cells_of(node.id, status)));
    const NodeSample* const sample = node.alive ? latest_sample(node.id) : nullptr;
    if (sample == nullptr) {
      for (const char* const unknown_field :
           {"unready", "lag", "cpu", "memory", "sync", "started", "version", "trips"}) {
        values[path + unknown_field] = "null";
      }
      continue;
    }
    const auto lag = lags.find(node.id);
    values[path + "lag"] = std::to_string(lag == lags.end() ? 0 : lag->second.millis());
    values[path + "cpu"] = std::to_string((sample->cpu_permille + 5) / 10);
    values[path + "memory"] = std::to_string(sample->memory_bytes >> 20 << 20);
    if (sample->sync_p99 == Duration()) {
      values[path + "sync"] = "null";
    } else {
      values[path + "sync"] = std::to_string(sample->sync_p99.micros());
    }
    values[path + "started"] = std::to_string(sample->started_at.millis());
    values[path + "version"] = json_of(std::string_view(sample->version));
    values[path + "trips"] = round_trips_json(*sample);
    values[path + "unready"] = json_of(std::string_view(
        node.id == status.node ? status.not_ready_reason : sample->unready_reason));
    put_node_counts(path, *sample, values);
  }
}

void ClusterMetricsView::put_services(ConsoleValues& values) const {
  const TrafficPoints traffic = this->traffic();
  const auto rate = [&traffic](ServiceId service) {
    const uint32_t requests = traffic[static_cast<size_t>(service)].requests;
    return std::to_string(requests == TrafficPoint::kNone ? 0 : requests);
  };
  values["all.rate"] = rate(ServiceId::kNode);
  put_latency("all.", latency_of(ServiceId::kNode), values);
  std::map<std::string, uint64_t> sums;
  for (const verb::ServiceInfo& info : all_services()) {
    const ServiceId service = info.id;
    const std::string path = str_format("services.{}.", console_name(service));
    values[path + "rate"] = rate(service);
    if (const TrafficPoint& point = traffic[static_cast<size_t>(service)];
        point.hits != TrafficPoint::kNone) {
      values[path + "new_hits"] = std::to_string(point.hits);
      values[path + "new_misses"] = std::to_string(point.misses);
    }
    put_latency(path, latency_of(service), values);
    for (const auto& [id, node] : nodes_) {
      for (const ServiceSample& sample : node.sample.services) {
        if (sample.service != service) {
          continue;
        }
        for (const auto& [counter_name, value] : sample.counts) {
          sums[path + counter_name] += value;
        }
      }
    }
  }
  for (const auto& [path, sum] : sums) {
    values[path] = std::to_string(sum);
  }
}

std::set<GroupId> ClusterMetricsView::lagging_groups(NodeId node) const {
  std::set<GroupId> groups;
  for (const auto& [id, received] : nodes_) {
    for (const LagSample& lag : received.sample.lags) {
      if (lag.follower == node) {
        groups.insert(lag.groups.begin(), lag.groups.end());
      }
    }
  }
  return groups;
}

std::string ClusterMetricsView::cells_of(NodeId node, const http::ClusterStatus& status) const {
  const size_t groups = status.groups.size();
  const std::set<GroupId> lagging = lagging_groups(node);
  std::vector<GridCell> cells(std::min(groups, kCellsMax));
  for (size_t i = 0; i < groups; ++i) {
    const http::GroupStatus& group = status.groups[i];
    if (!has_replica_on(group, node)) {
      continue;
    }
    GridCell& cell = cells[i * cells.size() / groups];
    ++cell.groups;
    if (group.leader == node) {
      ++cell.led_groups;
    }
    cell.leaderless = cell.leaderless || group.leader.none();
    cell.is_lagging = cell.is_lagging || (group.leader != node && lagging.contains(group.id));
  }
  std::string letters;
  for (const GridCell& cell : cells) {
    letters.push_back(cell.letter());
  }
  return letters;
}

}  // namespace quorate::server
