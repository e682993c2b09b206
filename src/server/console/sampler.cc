// SPDX-License-Identifier: Apache-2.0
#include "server/console/sampler.h"

#include <algorithm>
#include <iterator>
#include <span>
#include <utility>

#include "base/format.h"
#include "os/process.h"
#include "redis/command.h"
#include "resp/client/client.h"
#include "resp/frontend.h"
#include "server/console/services.h"
#include "server/services/all_services.h"
#include "verb/schema.h"

namespace quorate::server {
namespace {

using state::ServiceId;

constexpr std::string_view kHttpLatencyMetric = "quorate_http_request_seconds";

// These commands access no key, so the web console does not count them as traffic of any service.
constexpr std::string_view kKeylessCommands[] = {
    "acl",       "asking", "auth",   "client", "cluster", "command", "config", "echo", "function",
    "hello",     "info",   "kv.use", "lolwut", "memory",  "module",  "ping",   "quit", "readonly",
    "readwrite", "reset",  "role",   "script", "select",  "slowlog", "time",   "wait"};

std::string_view label_of(std::string_view labels, std::string_view name) {
  const std::string prefix = std::string(name) + "=\"";
  const size_t begin = labels.find(prefix);
  if (begin == labels.npos) {
    return {};
  }
  const std::string_view rest = labels.substr(begin + prefix.size());
  return rest.substr(0, rest.find('"'));
}

std::optional<TrafficClass> classify_series(const Metrics::Series& series) {
  if (series.name != kHttpLatencyMetric) {
    return classify_command(label_of(series.labels, "command"));
  }
  const std::string_view name = label_of(series.labels, "service");
  for (const verb::ServiceInfo& service : all_services()) {
    if (service.name.singular == name) {
      return TrafficClass{service.id, label_of(series.labels, "kind") == "blocking"};
    }
  }
  return std::nullopt;
}

struct RequestTotals {
  uint64_t requests = 0;
  Histogram latency;
};

Status check_write_back(const node::Node& node) {
  for (const auto& buffer : node.cache().write_buffers()) {
    RETURN_IF_ERROR(buffer->save_error());
  }
  if (state::is_too_much_for_a_stop(node.cache().write_buffers())) {
    return Status(Code::kResourceExhausted, "the backing store has not caught up yet");
  }
  return Status::success();
}

}  // namespace

std::optional<TrafficClass> classify_command(std::string_view command) {
  const std::string_view command_name = command.substr(0, command.find('|'));
  if (command.empty() || std::find(std::begin(kKeylessCommands), std::end(kKeylessCommands),
                                   command_name) != std::end(kKeylessCommands)) {
    return std::nullopt;
  }
  for (const verb::ServiceInfo& service : all_services()) {
    if (!command.starts_with(std::string(service.name.singular) + ".")) {
      continue;
    }
    const std::string_view word = command.substr(service.name.singular.size() + 1);
    const std::span<const verb::VerbInfo> verbs = service.verbs();
    // Blocking commands are left out of the latency metrics, so check whether this command's verb
    // may block. Verbs are matched by prefix, so that lock.acquiremany matches "acquire". lock.call
    // can run any verb, so it counts as blocking if any verb does.
    return TrafficClass{
        service.id, std::ranges::any_of(verbs, [&](const auto& verb) {
          return (verb.may_wait || verb.verb.may_block) &&
                 (word == "call" || word.starts_with(verb::command_name_of(verb.verb)));
        })};
  }
  const redis::Command* const spec = redis::find_command(command_name);
  return TrafficClass{ServiceId::kKv, spec != nullptr && (spec->flags & redis::kBlocking) != 0};
}

void RecentHistogram::add_sample(const Histogram& total) {
  totals_.push_back(total);
  if (totals_.size() > kWindowSeconds + 1) {
    totals_.pop_front();
  }
}

Histogram RecentHistogram::recent() const {
  if (totals_.empty()) {
    return Histogram();
  }
  return totals_.back().since(totals_.front());
}

std::vector<ServiceSample> TrafficMeter::collect(Instant now) {
  std::map<ServiceId, RequestTotals> totals;
  metrics_.for_each_series([&](const Metrics::Series& series) {
    const bool is_count = series.name == "quorate_resp_commands_total";
    if (!is_count && series.name != kHttpLatencyMetric &&
        series.name != "quorate_resp_command_seconds") {
      return;
    }
    const std::optional<TrafficClass> traffic = classify_series(series);
    if (!traffic) {
      return;
    }
    RequestTotals& total = totals[traffic->service];
    if (is_count) {
      total.requests += series.counter->value();
    } else if (series.name == kHttpLatencyMetric) {
      total.requests += series.histogram->count();
    }
    if (!is_count && !traffic->is_blocking && series.histogram->count() != 0) {
      total.latency.merge(*series.histogram);
    }
  });
  const int64_t elapsed = std::max<int64_t>((now - sampled_at_).millis(), 1);
  std::vector<ServiceSample> samples;
  for (const auto& [id, total] : totals) {
    ServiceTraffic& service = services_[id];
    ServiceSample& sample = samples.emplace_back();
    sample.service = id;
    // The first sample has no earlier value to compare with.
    const uint64_t increase = sampled_at_ == Instant() ? 0 : total.requests - service.requests;
    sample.requests =
        (increase * 1'000 + static_cast<uint64_t>(elapsed) / 2) / static_cast<uint64_t>(elapsed);
    service.requests = total.requests;
    service.latency.add_sample(total.latency);
    sample.latency = service.latency.recent();
  }
  sampled_at_ = now;
  return samples;
}

namespace {

// Returns the row whose `member` is `value`, appending one if there is none.
template <class Row, class Value>
Row& find_or_add_row(std::vector<Row>& rows, Value Row::* member, Value value) {
  const auto found =
      std::ranges::find_if(rows, [&](const Row& row) { return row.*member == value; });
  if (found != rows.end()) {
    return *found;
  }
  Row& row = rows.emplace_back();
  row.*member = value;
  return row;
}

}  // namespace

std::vector<std::string> overload_warnings(const node::Node& node,
                                           const LongCommandMonitor& long_commands) {
  std::vector<std::string> warnings = long_commands.warnings();
  if (const auto* const stall = node.write_stalls().main_reason(node.clock().now())) {
    // The console's overview recognises this warning by its first three words.
    warnings.push_back(str_format("Writes are slow on node {}: they wait for {} ({}).", node.id(),
                                  stall->description, stall->label));
  }
  if (const Status error = check_write_back(node); !error.ok()) {
    warnings.push_back(str_format("{} on node {}, and a stop would lose them: {}.", kUnsavedWarning,
                                  node.id(), error.message()));
  }
  return warnings;
}

NodeMetricsSampler::NodeMetricsSampler(const Dependencies& deps)
    : deps_(deps), started_at_(deps.clock.wall()), meter_(deps.metrics) {
  sample_.node = deps.node.id();
  sample_.version = deps.version;
}

void NodeMetricsSampler::collect() {
  sample_ = {};
  sample_.node = deps_.node.id();
  sample_.version = deps_.version;
  sample_.started_at = started_at_;
  sample_.services = meter_.collect(deps_.clock.now());
  sample_process();
  sample_services();
  sample_node_counts();
  sample_lags();
  sample_.round_trips_ms.clear();
  for (const NodeId peer : deps_.node.peers().all()) {
    const std::optional<Duration> round_trip =
        deps_.node.peers().round_trip_times().measured_rtt(peer);
    if (round_trip.has_value() && deps_.node.peers().is_alive(peer)) {
      sample_.round_trips_ms[peer] = static_cast<uint64_t>(round_trip->millis());
    }
  }
}

void NodeMetricsSampler::sample_process() {
  const os::ProcessUsage usage = os::process_usage();
  const Duration cpu = usage.user_time + usage.system_time;
  const Instant now = deps_.clock.now();
  const os::Net::Counters net = deps_.net.counters();
  if (sampled_at_ != Instant() && now - sampled_at_ >= Duration::millis(1)) {
    const int64_t permille = (cpu - cpu_time_).micros() * 1'000 / (now - sampled_at_).micros();
    sample_.cpu_permille = static_cast<uint32_t>(std::clamp<int64_t>(permille, 0, INT32_MAX));
    const auto millis = static_cast<uint64_t>((now - sampled_at_).millis());
    auto& counts =
        find_or_add_row(sample_.services, &ServiceSample::service, ServiceId::kNode).counts;
    counts.emplace_back(kSentRateName,
                        (net.bytes_sent - net_counters_.bytes_sent) * 1'000 / millis);
    counts.emplace_back(kReceivedRateName,
                        (net.bytes_received - net_counters_.bytes_received) * 1'000 / millis);
  }
  cpu_time_ = cpu;
  net_counters_ = net;
  sampled_at_ = now;
  sample_.memory_bytes = usage.resident_bytes;
  sync_latency_.add_sample(deps_.disk.counters().sync_latency);
  sample_.sync_p99 =
      Duration::nanos(static_cast<int64_t>(sync_latency_.recent().quantile(990'000)));
}

void NodeMetricsSampler::sample_services() {
  LedGroupsSummary summary = inspect_led_groups(deps_.node);
  incidents_ = std::move(summary.incidents);
  for (auto& [service, counts] : summary.counts) {
    find_or_add_row(sample_.services, &ServiceSample::service, service).counts = std::move(counts);
  }
}

void NodeMetricsSampler::sample_node_counts() {
  // Each gauge, and its name in a sample. Nodes of the previous release read these names too.
  static constexpr std::pair<std::string_view, std::string_view> kGauges[] = {
      {"quorate_state_bytes", "state_bytes"},
      {"quorate_state_max_bytes", "state_bytes_max"},
      {"quorate_state_spilled_bytes", "spilled_bytes"},
      {"quorate_state_spilled_max_bytes", "spilled_bytes_max"},
      {"quorate_disk_bytes", "disk_bytes"},
      {"quorate_disk_free_bytes", "disk_free_bytes"},
      {"quorate_disk_reserve_bytes", "disk_reserve_bytes"}};
  auto& counts =
      find_or_add_row(sample_.services, &ServiceSample::service, ServiceId::kNode).counts;
  deps_.metrics.for_each_series([&](const Metrics::Series& series) {
    for (const auto& [metric, name] : kGauges) {
      if (series.name == metric) {
        counts.emplace_back(name, series.gauge->value());
      }
    }
    if (series.name == "quorate_state_cold_reads_total") {
      counts.emplace_back("cold_reads", series.counter->value());
    }
  });
  if (redis_ == nullptr) {
    return;
  }
  const resp::Context& context = redis_->context();
  const auto connections = context.server.active_connections();
  counts.emplace_back("redis_clients", context.server.connections());
  counts.emplace_back("redis_blocked",
                      std::ranges::count_if(connections, [](const auto& connection) {
                        return resp::client_of(*connection).is_blocked();
                      }));
  counts.emplace_back("redis_subscribers", context.subscribers.client_count());
  counts.emplace_back("redis_channels",
                      context.subscribers.topic_count(redis::SubscriptionKind::kChannel));
  counts.emplace_back("redis_hits", context.lookups.hits);
  counts.emplace_back("redis_misses", context.lookups.misses);
  // Under these names, the lookups get a history.
  auto& key_counts =
      find_or_add_row(sample_.services, &ServiceSample::service, ServiceId::kKv).counts;
  key_counts.emplace_back("hits", context.lookups.hits);
  key_counts.emplace_back("misses", context.lookups.misses);
}

void NodeMetricsSampler::sample_lags() {
  deps_.lag.for_each_lag([this](GroupId group, NodeId follower, Duration follower_lag) {
    LagSample& lag = find_or_add_row(sample_.lags, &LagSample::follower, follower);
    lag.lag = std::max(lag.lag, follower_lag);
    lag.groups.push_back(group);
  });
}

}  // namespace quorate::server
