// SPDX-License-Identifier: Apache-2.0
#include "bench/measure/cluster_monitor.h"

#include <algorithm>
#include <cmath>
#include <condition_variable>

#include "base/format.h"
#include "base/hash.h"
#include "base/text.h"
#include "clients/http/tls.h"
#include "programs/cli/requests.h"

namespace quorate::bench {
namespace {

namespace json = boost::json;

constexpr size_t kUsagePointsMax = 200;  // of a plot
// The status of the cluster is polled at least this often.
constexpr Duration kStatusIntervalMax = Duration::seconds(1);

// Returns false if the thread must stop.
bool sleep_unless_stopped(const std::stop_token& stop, Duration duration) {
  std::mutex mutex;
  std::unique_lock lock(mutex);
  std::condition_variable_any().wait_for(lock, stop, std::chrono::nanoseconds(duration.nanos()),
                                         [] { return false; });
  return !stop.stop_requested();
}

json::object fetch_object(client::HttpClient& http, std::string path,
                          const std::stop_token& stop = {}) {
  return cli::response_object(http.call({.target = std::move(path),
                                         .idempotent = true,
                                         .is_cancelled = [&] { return stop.stop_requested(); }}));
}

// Sums a metric over its labels.
double metric_sum(const json::object& metrics, std::string_view name) {
  double sum = 0;
  for (const auto& [series, value] : metrics) {
    if (series.substr(0, series.find('{')) == name && value.is_number()) {
      sum += value.to_number<double>();
    }
  }
  return sum;
}

}  // namespace

Status ClusterMonitor::start(const json::object& status) {
  if (options_.tls) {
    const auto context = client::make_tls_context(options_);
    RETURN_IF_ERROR(context);
    tls_ = {*context, (*context)->native_handle()};
  }
  identity_ = cli::get_bytes(status, "cluster");
  for (const json::value& group : cli::get_list(status, "groups")) {
    const uint64_t id = cli::get_number(group.as_object(), "id");
    groups_[id].term = cli::get_number(group.as_object(), "term");
    groups_[id].leader = cli::get_number(group.as_object(), "leader");
    if (id != 0) {
      data_groups_.push_back(static_cast<uint32_t>(id));
    }
  }
  find_endpoints(cli::get_list(status, "nodes"));
  if (endpoints_.empty() || data_groups_.empty()) {
    return {Code::kUnavailable, "the cluster is not ready; see 'quorate cluster status'"};
  }
  describe(status);
  record_dead_nodes(status);
  for (Endpoint& endpoint : endpoints_) {
    threads_.emplace_back(
        [this, &endpoint](const std::stop_token& stop) { watch_endpoint(stop, endpoint); });
  }
  threads_.emplace_back([this](const std::stop_token& stop) { watch_leaders(stop); });
  return Status::success();
}

// ---- finding the nodes --------------------------------------------------------------------------

// A node's advertised address is preferred, because a given one may be that of a load balancer. As
// in all commands, credentials go to an advertised address only over TLS.
void ClusterMonitor::find_endpoints(const json::array& nodes) {
  for (const std::string& address : options_.nodes) {
    add_endpoint(address, nodes, true);
  }
  const bool may_discover = options_.tls || (options_.token.empty() && options_.user.empty());
  for (const json::value& node : nodes) {
    const std::string address = cli::get_bytes(node.as_object(), "http");
    const uint64_t id = cli::get_number(node.as_object(), "id");
    if (may_discover && cli::get_flag(node.as_object(), "alive") &&
        !std::ranges::contains(options_.nodes, address)) {
      add_endpoint(address, nodes, false);
    }
    auto found = std::ranges::find_if(endpoints_, [&](const Endpoint& each) {
      return each.node == id && each.http.text() == address;
    });
    if (found == endpoints_.end()) {
      found = std::ranges::find(endpoints_, id, &Endpoint::node);
    }
    if (found != endpoints_.end()) {
      found->is_preferred = true;
    }
  }
}

void ClusterMonitor::add_endpoint(const std::string& address, const json::array& nodes,
                                  bool is_given) {
  const std::optional<Address> http_address = parse_address(address);
  if (!http_address) {
    return;
  }
  client::HttpClient http(options_for(address));
  const json::object status = fetch_object(http, "/cluster/status");
  const bool has_responded = cli::get_bytes(status, "cluster") == identity_;
  const auto node = std::ranges::find_if(nodes, [&](const json::value& each) {
    if (has_responded) {
      return cli::get_number(each.as_object(), "id") == cli::get_number(status, "node");
    }
    return is_given && cli::get_bytes(each.as_object(), "http") == address;
  });
  if (node == nodes.end()) {
    return;
  }
  std::optional<Address> resp = parse_address(cli::get_bytes(node->as_object(), "resp"));
  if (resp) {
    resp->host = http_address->host;
  }
  endpoints_.emplace_back(*http_address, resp, cli::get_number(node->as_object(), "id"), is_given,
                          false, !has_responded);
}

void ClusterMonitor::describe(const json::object& status) {
  json::array nodes;
  for (const json::value& value : cli::get_list(status, "nodes")) {
    const json::object& node = value.as_object();
    const uint64_t id = cli::get_number(node, "id");
    const auto reaches_node = [id](const Endpoint& each) {
      return each.node == id && !each.is_down;
    };
    nodes.push_back({{"id", id},
                     {"address", cli::get_bytes(node, "http")},
                     {"zone", cli::get_bytes(node, "zone")},
                     {"version", cli::get_bytes(node, "version")},
                     {"replicas", cli::get_number(node, "replicas")},
                     {"leaders", cli::get_number(node, "leaders")},
                     {"alive", cli::get_flag(node, "alive")},
                     {"reachable", std::ranges::any_of(endpoints_, reaches_node)}});
  }
  description_ = {{"nodes", std::move(nodes)},
                  {"version", cli::get_bytes(status, "version")},
                  {"replication", cli::get_number(status, "replication")},
                  {"groups", data_groups_.size()},
                  {"tls", options_.tls},
                  {"authenticated", !options_.token.empty() || !options_.user.empty()}};
}

// A node that has not responded for a fifth of the timeout counts as down.
client::Options ClusterMonitor::options_for(const std::string& address) const {
  client::Options options = options_;
  options.nodes = {address};
  options.timeout = options.attempt_timeout = options_.timeout / 5;
  options.discovery = nullptr;
  options.on_retry = nullptr;
  return options;
}

// These requests must outlast the failure of any node. A short --timeout is meant for those of the
// load, and would leave no time for an election and a retry.
client::Options ClusterMonitor::client_options() const {
  client::Options options = options_;
  options.nodes.clear();
  for (const bool is_down : {false, true}) {
    for (const Endpoint& endpoint : endpoints_) {
      if (endpoint.is_down == is_down) {
        options.nodes.push_back(endpoint.http.text());
      }
    }
  }
  options.timeout = std::max(options.timeout, client::Options().timeout);
  options.discovery = nullptr;
  options.on_retry = nullptr;
  return options;
}

// ---- the targets of loads -----------------------------------------------------------------------

Result<LoadTarget> ClusterMonitor::target(LoadProtocol protocol, Route route,
                                          const std::vector<uint32_t>& groups) const {
  LoadTarget target = {.nodes = {},
                       .tls = tls_,
                       .timeout_seconds = static_cast<double>(options_.timeout.millis()) / 1e3};
  std::vector<const Endpoint*> used;
  for (const Endpoint& endpoint : endpoints_) {
    const std::optional<Address> address =
        protocol == LoadProtocol::kHttp ? endpoint.http : endpoint.resp;
    if (address && (route == Route::kGiven ? endpoint.is_given : endpoint.is_preferred)) {
      used.push_back(&endpoint);
      target.nodes.push_back(*address);
    }
  }
  if (used.empty()) {
    return Status(Code::kPreconditionFailed, "no node that responds has a Redis port");
  }
  if (!options_.token.empty()) {
    target.authorization = "Bearer " + options_.token;
    target.login.push_back({"AUTH", options_.token});
  } else if (!options_.user.empty()) {
    target.authorization = "Basic " + base64_encode(options_.user + ":" + options_.password);
    target.login.push_back({"AUTH", options_.user, options_.password});
  }
  // If all nodes seem to be down, the cause may be on this host, so the clients keep trying.
  target.is_down = [used](size_t node) {
    return used[node]->is_down &&
           std::ranges::any_of(used, [](const Endpoint* other) { return !other->is_down; });
  };
  if (route == Route::kLeader) {
    target.leader_of = [this, used, groups](uint16_t slot) -> std::optional<size_t> {
      const uint32_t group = groups[partition_of_slot(slot, static_cast<uint32_t>(groups.size()))];
      const auto found = std::ranges::find(used, groups_.at(group).leader.load(), &Endpoint::node);
      if (found == used.end()) {
        return std::nullopt;
      }
      return static_cast<size_t>(found - used.begin());
    };
  }
  return target;
}

std::vector<uint32_t> ClusterMonitor::choose_groups(uint32_t count) const {
  std::map<uint64_t, size_t> groups_led;
  std::vector<std::pair<size_t, uint32_t>> ranked;
  for (const uint32_t group : data_groups_) {
    ranked.emplace_back(groups_led[groups_.at(group).leader]++, group);
  }
  std::ranges::sort(ranked);
  std::vector<uint32_t> chosen;
  for (size_t at = 0; at < std::min<size_t>(count, ranked.size()); ++at) {
    chosen.push_back(ranked[at].second);
  }
  return chosen;
}

// ---- watching -----------------------------------------------------------------------------------

void ClusterMonitor::watch_endpoint(const std::stop_token& stop, Endpoint& endpoint) {
  client::Options options = options_for(endpoint.http.text());
  options.on_retry = [this, &endpoint](const Status&, Duration elapsed) {
    endpoint.is_down = true;
    if (endpoint.is_preferred) {
      record_outage(endpoint.node, elapsed);
    }
  };
  client::HttpClient http(options);
  do {
    const json::object response = fetch_object(http, "/cluster/metrics", stop);
    endpoint.is_down = response.empty();
    if (endpoint.is_preferred && cli::get_number(response, "node") == endpoint.node) {
      const json::object& metrics = cli::get_object(response, "metrics");
      const std::lock_guard lock(mutex_);
      usage_[endpoint.node].push_back({Time::now(),
                                       metric_sum(metrics, "quorate_process_cpu_seconds_total"),
                                       metric_sum(metrics, "quorate_net_sent_bytes_total"),
                                       metric_sum(metrics, "quorate_process_resident_bytes")});
    }
  } while (sleep_unless_stopped(stop, sample_interval()));
}

void ClusterMonitor::watch_leaders(const std::stop_token& stop) {
  const Duration interval = std::min(sample_interval() / 2, kStatusIntervalMax);
  for (size_t turn = 0; sleep_unless_stopped(stop, Duration::millis(10)); ++turn) {
    const Endpoint& endpoint = endpoints_[turn % endpoints_.size()];
    client::HttpClient http(options_for(endpoint.http.text()));
    const auto should_leave = [&] { return stop.stop_requested() || endpoint.is_down; };
    while (!should_leave()) {
      const json::object status = cli::response_object(http.call(
          {.target = "/cluster/status", .idempotent = true, .is_cancelled = should_leave}));
      update_leaders(status);
      record_dead_nodes(status);
      sleep_unless_stopped(stop, interval);
    }
  }
}

void ClusterMonitor::update_leaders(const json::object& status) {
  for (const json::value& value : cli::get_list(status, "groups")) {
    const uint64_t id = cli::get_number(value.as_object(), "id");
    const uint64_t leader = cli::get_number(value.as_object(), "leader");
    const uint64_t term = cli::get_number(value.as_object(), "term");
    const auto group = groups_.find(id);
    if (group == groups_.end() || leader == 0) {
      continue;
    }
    const bool has_new_term = std::exchange(group->second.term, term) < term;
    if (group->second.leader.exchange(leader) != leader || has_new_term) {
      const std::lock_guard lock(mutex_);
      elections_.push_back({Time::now(), id, leader});
    }
  }
}

// This also covers the nodes that are not reached directly.
void ClusterMonitor::record_dead_nodes(const json::object& status) {
  for (const json::value& node : cli::get_list(status, "nodes")) {
    if (!cli::get_flag(node.as_object(), "alive")) {
      record_outage(cli::get_number(node.as_object(), "id"), {});
    }
  }
}

// The node counts as down until the next poll.
void ClusterMonitor::record_outage(uint64_t node, Duration elapsed) {
  const std::lock_guard lock(mutex_);
  const TimeSpan outage = {Time::now() - std::chrono::nanoseconds(elapsed.nanos()),
                           Time::now() + std::chrono::nanoseconds(kStatusIntervalMax.nanos())};
  std::vector<TimeSpan>& outages = outages_[node];
  if (outages.empty() || outages.back().end < outage.begin) {
    outages.push_back(outage);
  }
  outages.back().end = outage.end;
}

json::array ClusterMonitor::down_nodes(TimeSpan span) const {
  const std::lock_guard lock(mutex_);
  const auto overlaps = [span](const TimeSpan& outage) {
    return outage.begin <= span.end && outage.end >= span.begin;
  };
  json::array nodes;
  for (const auto& [node, outages] : outages_) {
    if (std::ranges::any_of(outages, overlaps)) {
      nodes.push_back(node);
    }
  }
  return nodes;
}

json::array ClusterMonitor::elections(TimeSpan span) const {
  const std::lock_guard lock(mutex_);
  json::array list;
  for (const Election& election : elections_) {
    if (election.time >= span.begin && election.time <= span.end) {
      list.push_back({{"seconds", rounded_for_json(seconds_between(span.begin, election.time))},
                      {"group", election.group},
                      {"leader", election.leader}});
    }
  }
  return list;
}

json::array ClusterMonitor::resource_usage(TimeSpan span) const {
  const std::lock_guard lock(mutex_);
  json::array nodes;
  for (const auto& [node, all] : usage_) {
    const auto begin = std::ranges::lower_bound(all, span.begin, {}, &UsageSample::time);
    const std::span samples(begin, std::ranges::upper_bound(all, span.end, {}, &UsageSample::time));
    const size_t stride = samples.size() / kUsagePointsMax + 1;
    json::array points;
    for (size_t at = stride; at < samples.size(); at += stride) {
      const UsageSample& now = samples[at];
      const UsageSample& before = samples[at - stride];
      const double seconds = seconds_between(before.time, now.time);
      if (now.cpu_seconds >= before.cpu_seconds) {  // a restart resets the counters
        points.push_back(
            {{"seconds", rounded_for_json(seconds_between(span.begin, now.time))},
             {"cpu_percent", std::lround(100 * (now.cpu_seconds - before.cpu_seconds) / seconds)},
             {"memory_bytes", std::llround(now.resident_bytes)},
             {"sent_bytes_per_second",
              std::llround(std::max(now.sent_bytes - before.sent_bytes, 0.0) / seconds)}});
      }
    }
    nodes.push_back({{"id", node}, {"timeline", std::move(points)}});
  }
  return nodes;
}

}  // namespace quorate::bench
