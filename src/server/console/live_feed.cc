// SPDX-License-Identifier: Apache-2.0
#include "server/console/live_feed.h"

#include <algorithm>
#include <utility>

#include "http/arguments.h"
#include "http/json.h"
#include "server/console/services.h"
#include "server/services/all_services.h"

namespace quorate::server {

namespace {

constexpr size_t kEventsInSnapshot = 200;  // also the limit for one update
// Each update is encoded separately for each stream, without yielding.
constexpr ptrdiff_t kStreamsPerUserMax = 128;
// How often the rights of each stream's client are checked again.
constexpr int64_t kRightsRecheckSeconds = 10;

bool may_read_event(const ClusterEvent& event, const Caller* caller) {
  const Caller::AccessScope scope = {static_cast<uint8_t>(event.service)};
  return caller == nullptr || event.service == state::ServiceId::kNode ||
         (event.name.empty() ? caller->is_range_allowed(rights::kRead, scope, "", "")
                             : caller->is_allowed(rights::kRead, scope, event.name));
}

void write_event(const ClusterEvent& event, http::JsonWriter& json) {
  constexpr std::string_view kSeverityNames[] = {"note", "warning", "failure"};
  json.begin_object().field("node", event.node.value()).field("number", event.number);
  json.field("at_ms", event.at.millis());
  json.field("weight", kSeverityNames[static_cast<size_t>(event.severity)])
      .field("kind", event.kind);
  json.field("title", event.title).field("detail", event.detail);
  if (!event.name.empty()) {
    json.field("service", console_name(event.service));
    http::write_bytes("name", event.name, json);
  }
  json.end_object();
}

// Writes the events that the caller may see, newest first.
template <class Events>
void write_events(const Events& events, const Caller* caller, size_t limit,
                  http::JsonWriter& json) {
  json.key("events").begin_array();
  for (auto event = events.rbegin(); event != events.rend() && limit > 0; ++event) {
    if (may_read_event(*event, caller)) {
      write_event(*event, json);
      --limit;
    }
  }
  json.end_array();
}

void write_values(const ConsoleValues& values, http::JsonWriter& json) {
  json.key("values").begin_object();
  for (const auto& [path, value] : values) {
    json.key(path).raw(value);
  }
  json.end_object();
}

constexpr http::ParameterDoc kLiveParameters[] = {
    {"after", http::ParameterLocation::kQuery, "integer",
     "Omit the history up to this Unix time in seconds. Alternative: the header Last-Event-ID."}};
constexpr http::ParameterDoc kEventsParameters[] = {
    {"limit", http::ParameterLocation::kQuery, "integer",
     "Maximum number of events in the response. Default: 100."}};

constexpr http::RouteDoc kLiveRoute = {
    .method = http::Method::kGet,
    .pattern = "/cluster/live",
    .group = "Cluster",
    .summary =
        "Stream the data of the web console as server-sent events: first a snapshot with the last "
        "24 hours of history, and then the changed values once a second.",
    .parameters = kLiveParameters,
    .response_example = "event: changes",
    .is_streaming = true};
constexpr http::RouteDoc kEventsRoute = {
    .method = http::Method::kGet,
    .pattern = "/cluster/events",
    .group = "Cluster",
    .summary =
        "List the events of the cluster, newest first: leaders, nodes, deadlocks, dead messages. A "
        "node remembers the last 1,000 events since it started.",
    .parameters = kEventsParameters,
    .response_example =
        R"({"events":[{"node":1,"number":7,"at_ms":1700000000000,"weight":"note",)"
        R"("kind":"leader","title":"Node 1 leads group 3","detail":"Node 2 does not respond"}]})"};

}  // namespace

void LiveFeed::bind(http::Router& router) {
  router.add(kLiveRoute, [this](const http::Request& request, const http::Responder& responder) {
    if (const Status status = open_stream(request, responder); !status.ok()) {
      responder.fail(status);
    }
  });
  router.add(kEventsRoute, [this](const http::Request& request, const http::Responder& responder) {
    if (const Status status = list_events(request, responder); !status.ok()) {
      responder.fail(status);
    }
  });
}

Status LiveFeed::open_stream(const http::Request& request, http::Responder responder) {
  RETURN_IF_ERROR(http::check_query(request, kLiveRoute.parameters));
  const std::string_view text =
      http::query_or_header(request, "after", "Last-Event-ID").value_or("0");
  const Result<uint64_t> after = http::parse_number(text, "after");
  RETURN_IF_ERROR(after);
  http::Response head;
  head.content_type = "text/event-stream";
  head.headers.emplace_back("Cache-Control", "no-store");
  head.headers.emplace_back("X-Accel-Buffering", "no");  // tells a proxy not to buffer
  if (request.method == http::Method::kHead) {
    responder.send(std::move(head));
    return Status::success();
  }
  const Caller* const caller = request.caller.get();
  const auto is_callers_stream = [caller](const ClientStream& stream) {
    return stream.body->is_connected() &&
           (caller == nullptr || stream.caller->name() == caller->name());
  };
  if (std::ranges::count_if(streams_, is_callers_stream) >= kStreamsPerUserMax) {
    return Status(Code::kResourceExhausted, "this user has too many open consoles on this node");
  }
  const auto since = static_cast<int64_t>(std::min<uint64_t>(*after, INT64_MAX));
  head.body =
      http::sse_event("snapshot", std::to_string(contents_.unix_seconds), snapshot(caller, since));
  std::shared_ptr<http::BodyStream> body = responder.stream(std::move(head), nullptr);
  streams_.push_back({std::move(responder), std::move(body), request.caller});
  return Status::success();
}

std::string LiveFeed::snapshot(const Caller* caller, int64_t after) const {
  std::string text;
  http::JsonWriter json(text);
  json.begin_object().field("node", contents_.node.value()).field("cluster", contents_.cluster_id);
  json.field("second", contents_.unix_seconds).key("services").begin_array();
  TrafficHistory::ServiceNames names = {{state::ServiceId::kNode, "all"}};
  for (const verb::ServiceInfo& service : all_services()) {
    names.emplace_back(service.id, console_name(service.id));
    json.text(names.back().second);
  }
  json.end_array();
  write_values(contents_.values, json);
  json.key("history");
  contents_.history.write(names, after, json);
  write_events(contents_.events.events(), caller, kEventsInSnapshot, json);
  json.end_object();
  return text;
}

void LiveFeed::publish(const ConsoleValues& changes, const std::vector<std::string>& removed_paths,
                       const std::vector<ClusterEvent>& new_events) {
  if (streams_.empty()) {
    return;
  }
  std::string common_prefix;
  http::JsonWriter json(common_prefix);
  json.begin_object().field("second", contents_.unix_seconds);
  write_values(changes, json);
  if (!removed_paths.empty()) {
    json.key("gone").begin_array();
    for (const std::string& path : removed_paths) {
      json.text(path);
    }
    json.end_array();
  }
  const std::string id = std::to_string(contents_.unix_seconds);
  std::erase_if(streams_, [&](ClientStream& stream) {
    const CallerRef& caller = stream.responder.request().caller;
    if (caller != stream.caller && contents_.unix_seconds % kRightsRecheckSeconds == 0) {
      stream.body->finish();
      return true;
    }
    std::string text = common_prefix;
    http::JsonWriter writer(text);
    if (!new_events.empty()) {
      text += ',';
      write_events(new_events, caller.get(), kEventsInSnapshot, writer);
    }
    text += '}';
    return !stream.body->write(http::sse_event("changes", id, text));
  });
}

Status LiveFeed::list_events(const http::Request& request, const http::Responder& responder) const {
  RETURN_IF_ERROR(http::check_query(request, kEventsRoute.parameters));
  const Result<uint64_t> limit =
      http::parse_number(request.query_value("limit").value_or("100"), "limit");
  RETURN_IF_ERROR(limit);
  http::Response response;
  http::JsonWriter json(response.body);
  json.begin_object();
  write_events(contents_.events.events(), request.caller.get(), *limit, json);
  json.end_object();
  response.body += '\n';
  responder.send(std::move(response));
  return Status::success();
}

}  // namespace quorate::server
