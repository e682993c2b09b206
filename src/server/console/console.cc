// SPDX-License-Identifier: Apache-2.0
#include "server/console/console.h"

#include <algorithm>
#include <memory>
#include <utility>

#include "http/arguments.h"
#include "http/json.h"
#include "server/console/leadership_transfer.h"
#include "server/console/services.h"
#include "server/services/cache_service_host.h"

namespace quorate::server {

namespace {

constexpr Duration kSecond = Duration::seconds(1);
constexpr Duration kRequestTimeOffset = Duration::millis(100);
constexpr Duration kPublishTimeOffset = Duration::millis(300);
// The maximum number of events in one sample. Any further events are sent in later samples.
constexpr size_t kEventsPerSampleMax = 100;
// A node normally fetches the metrics of all its peers once a second. With more than
// kFastPollPeersMax peers, it fetches them only every kSlowPollSeconds seconds, unless its web
// console is open in a browser. ClusterMetricsView keeps each sample long enough to last until the
// next fetch.
constexpr size_t kFastPollPeersMax = 16;
constexpr int64_t kSlowPollSeconds = 3;

constexpr http::RouteDoc kSlowLogRoute = {
    .method = http::Method::kGet,
    .pattern = "/cluster/slowlog",
    .group = "Cluster",
    .summary =
        "List the 20 slowest commands in the Redis SLOWLOG of each live node. The field `commands` "
        "is missing for a node that does not respond. Arguments that are not UTF-8 are "
        "percent-encoded.",
    .response_example = R"({"nodes":[{"node":1,"commands":[{"id":7,"at_ms":1700000000000,)"
                        R"("duration_us":12000,"keyspace_id":0,"client":"10.0.0.5:41000",)"
                        R"("words":["KEYS","*"]}]}]})",
    .access = http::RouteAccess::kAdmin};

}  // namespace

Console::Console(const NodeMetricsSampler::Dependencies& deps, env::Timer& timer,
                 http::Admin& admin, std::span<const verb::AnyApi> services)
    : deps_(deps),
      timer_(timer),
      admin_(admin),
      sampler_(deps),
      live_feed_(feed_contents_),
      busy_locks_(deps.node, admin, services),
      objects_(deps.node),
      prompt_(timer) {
  feed_contents_.node = deps.node.id();
  deps_.node.dispatcher().set_query_handler(
      [this](std::string_view request) { return handle_peer_request(request); });
  run_at({}, &Console::take_sample);
}

void Console::bind(http::Router& router) {
  live_feed_.bind(router);
  busy_locks_.bind(router);
  objects_.bind(router);
  prompt_.bind(router);
  router.add(kSlowLogRoute, [this](const http::Request& request, const http::Responder& responder) {
    if (const Status status = http::check_query(request, kSlowLogRoute.parameters); !status.ok()) {
      responder.fail(status);
    } else {
      list_slow_commands(responder);
    }
  });
}

void Console::list_slow_commands(const http::Responder& responder) {
  const std::vector<NodeId> peers = live_peers(admin_.status());
  const auto logs = std::make_shared<std::map<NodeId, std::string>>();
  const auto add = [logs, responder, nodes = peers.size() + 1](NodeId from, std::string_view text) {
    logs->emplace(from, text);
    if (logs->size() < nodes) {
      return;
    }
    std::string body;
    http::JsonWriter json(body);
    json.begin_object().key("nodes").begin_array();
    for (const auto& [node, commands] : *logs) {
      json.begin_object().field("node", node.value());
      if (commands.starts_with('[')) {  // otherwise the node has not responded
        json.key("commands").raw(commands);
      }
      json.end_object();
    }
    json.end_array().end_object();
    responder.send({.body = body + "\n"});
  };
  const std::string request(1, static_cast<char>(kSlowLogRequestTag));
  add(deps_.node.id(), handle_peer_request(request));
  for (const NodeId peer : peers) {
    deps_.node.dispatcher().query_node(peer, request, kSecond,
                                       [add, peer](const Status& status, std::string_view text) {
                                         add(peer, status.ok() ? text : "");
                                       });
  }
}

// Schedules `step` for the next time that the wall clock is `offset` past a full second.
// The wall clocks of the nodes agree well enough that their samples then cover the same second.
void Console::run_at(Duration offset, void (Console::*step)()) {
  const Duration elapsed_in_second =
      Duration::micros(deps_.clock.wall().micros() % kSecond.micros());
  const Duration pause = offset - elapsed_in_second;
  timer_.start(deps_.clock.now() + (pause > Duration() ? pause : pause + kSecond),
               [this, step] { (this->*step)(); });
}

void Console::take_sample() {
  sampler_.collect();
  objects_.find_active_objects(deps_.clock.wall().millis() / 1'000);
  handle_sample(sampler_.sample());
  run_at(kRequestTimeOffset, &Console::request_samples);
}

void Console::request_samples() {
  run_at(kPublishTimeOffset, &Console::publish);
  const int64_t second = deps_.clock.wall().millis() / 1'000;
  objects_.poll(second, peers_);
  if (peers_.size() > kFastPollPeersMax && !live_feed_.has_subscribers() &&
      second % kSlowPollSeconds != 0) {
    return;
  }
  for (const NodeId peer : peers_) {
    deps_.node.dispatcher().query_node(peer, encode(last_received_[peer]), kSecond,
                                       [this](const Status& status, std::string_view bytes) {
                                         Result<NodeSample> sample =
                                             status.ok() ? decode_sample(bytes)
                                                         : Result<NodeSample>(status);
                                         if (sample.ok()) {
                                           handle_sample(std::move(*sample));
                                         }
                                       });
  }
}

std::string Console::handle_peer_request(std::string_view request) const {
  if (request.starts_with(static_cast<char>(kLocksRequestTag))) {
    return busy_locks_.handle_peer_request(request);
  }
  if (request.starts_with(static_cast<char>(kObjectsRequestTag))) {
    return objects_.handle_peer_request(request);
  }
  if (request.starts_with(static_cast<char>(kTransferRequestTag))) {
    return handle_transfer_request(deps_.node, request);
  }
  if (request.starts_with(static_cast<char>(kCacheStatsRequestTag))) {
    return handle_usage_request(deps_.node, request);
  }
  if (request.starts_with(static_cast<char>(kClientsRequestTag)) ||
      request.starts_with(static_cast<char>(kCursorRequestTag)) ||
      request.starts_with(static_cast<char>(kSentinelRequestTag)) ||
      request.starts_with(static_cast<char>(kInterruptRequestTag)) ||
      request.starts_with(static_cast<char>(kPauseRequestTag))) {
    if (!redis_handler_) {
      return "";
    }
    return redis_handler_(request);
  }
  if (request.starts_with(static_cast<char>(kSlowLogRequestTag))) {
    if (redis_handler_) {
      return redis_handler_(request);
    }
    return "[]";
  }
  if (const auto handler = handlers_.find(Reader(request).u8()); handler != handlers_.end()) {
    return handler->second(request);
  }
  if (request.starts_with(static_cast<char>(kMetricsRequestTag))) {
    std::string text;
    admin_.metrics().write(text);
    return text;
  }
  const Result<SampleRequest> sample_request = decode_sample_request(request);
  NodeSample sample = sampler_.sample();
  (void)admin_.ready(sample.unready_reason);
  sample.warnings = overload_warnings(deps_.node, deps_.long_commands);
  const bool is_same_process =
      sample_request.ok() && sample_request->started_at == sample.started_at;
  const uint64_t last_event = is_same_process ? sample_request->last_event : 0;
  for (const ClusterEvent& event : feed_contents_.events.events()) {
    if (event.node == sample.node && event.number > last_event &&
        sample.events.size() < kEventsPerSampleMax) {
      sample.events.push_back(event);
    }
  }
  return encode(sample);
}

void Console::handle_sample(NodeSample sample) {
  SampleRequest& last_received = last_received_[sample.node];
  if (last_received.started_at != sample.started_at) {
    last_received = {sample.started_at, 0};
  }
  for (ClusterEvent& event : std::exchange(sample.events, {})) {
    if (event.number > last_received.last_event) {
      last_received.last_event = event.number;
      feed_contents_.events.insert(event);
      new_events_.push_back(std::move(event));
    }
  }
  view_.add_sample(std::move(sample), deps_.clock.now());
}

void Console::publish() {
  view_.remove_stale_samples(deps_.clock.now());
  view_.end_second();
  const http::ClusterStatus status = admin_.status();
  feed_contents_.cluster_id = status.identity;
  peers_ = live_peers(status);
  const int64_t second = deps_.clock.wall().millis() / 1'000;
  // The traffic history has one point per second, in increasing order. If the clock was set back,
  // add no points until it has caught up.
  if (second > feed_contents_.unix_seconds) {
    feed_contents_.unix_seconds = second;
    feed_contents_.history.add(second, view_.traffic());
    objects_.add_nodes(second, view_.node_report());
  }
  detect_events(status);
  send_changes(status);
  run_at({}, &Console::take_sample);
}

void Console::detect_events(const http::ClusterStatus& status) {
  const std::map<NodeId, Duration> lags = view_.lags();
  std::vector<ClusterEvent> events =
      event_detector_.update({.status = status,
                              .lags = lags,
                              .incidents = sampler_.incidents(),
                              .list_incidents =
                                  [this](EventDetector::MachineKey machine) {
                                    return list_incidents(deps_.node, machine);
                                  },
                              .now = deps_.clock.now()});
  for (ClusterEvent& event : events) {
    record_event(std::move(event));
  }
}

void Console::record_event(ClusterEvent event) {
  new_events_.push_back(
      feed_contents_.events.add(std::move(event), deps_.node.id(), deps_.clock.wall()));
}

void Console::send_changes(const http::ClusterStatus& status) {
  ConsoleValues values = view_.values(status);
  ConsoleValues changes;
  std::vector<std::string> removed_paths;
  for (const auto& [path, value] : values) {
    const auto previous = feed_contents_.values.find(path);
    if (previous == feed_contents_.values.end() || previous->second != value) {
      changes.emplace(path, value);
    }
  }
  for (const auto& [path, value] : feed_contents_.values) {
    if (!values.contains(path)) {
      removed_paths.push_back(path);
    }
  }
  feed_contents_.values = std::move(values);
  live_feed_.publish(changes, removed_paths, std::exchange(new_events_, {}));
}

}  // namespace quorate::server
