// SPDX-License-Identifier: Apache-2.0
#include "server/console/object_monitor.h"

#include <algorithm>
#include <utility>

#include "base/when_all.h"
#include "http/arguments.h"
#include "server/console/sample.h"
#include "server/services/all_services.h"
#include "verb/bytes.h"
#include "verb/permit.h"

namespace quorate::server {
namespace {

constexpr Duration kObjectReportTimeout = Duration::seconds(1);

constexpr http::ParameterDoc kHistoryParameters[] = {
    {"service", http::ParameterLocation::kQuery, "string", "queue, stream or node."},
    {"name", http::ParameterLocation::kQuery, "string",
     "Name of the queue or job, or id of the node."},
    {"pool", http::ParameterLocation::kQuery, "string", "The pool of the job."}};
constexpr http::RouteDoc kHistoryRoute = {
    .method = http::Method::kGet,
    .pattern = "/cluster/history",
    .group = "Cluster",
    .summary =
        "Show the last hour of a node, or of a queue or stream job that is among the 100 most "
        "active ones. "
        "`end` is the Unix time of the last point, and `step` the seconds between two points.",
    .parameters = kHistoryParameters,
    .response_example = R"({"step":2,"end":1700000000,"points":{"ready":[3,5],"in_flight":[1,1],)"
                        R"("produced":[4,6],"acknowledged":[4,4]}})",
    .audience = verb::Audience::kOwnPrograms};

bool leads_group(const node::Node& node, GroupId group) { return node.group(group)->is_leader(); }

void add_samples(const verb::ServiceInfo& service, const state::LocalReadView& view,
                 const std::vector<ObjectId>& objects, std::vector<ObjectSample>& samples) {
  for (const ObjectId& object : objects) {
    if (object.service != service.id) {
      continue;
    }
    if (auto values =
            service.object_charts.sample(*view.machine, {object.pool, object.name}, view.now)) {
      samples.push_back({object, values->partitions, std::move(values->by_line)});
    }
  }
}

template <class Message>
std::string encode_objects_message(const Message& message) {
  std::string bytes(1, static_cast<char>(kObjectsRequestTag));
  verb::write_value(message, bytes);
  return bytes;
}

void merge_report(ObjectReport& total, const Status& status, std::string_view bytes) {
  ObjectReport report;
  if (status.ok() && bytes.starts_with(static_cast<char>(kObjectsRequestTag)) &&
      verb::read_value(bytes.substr(1), report)) {
    total.active.append_range(report.active);
    total.samples.append_range(report.samples);
  }
}

Status send_lines(const ObjectHistory& history, const ObjectId& object,
                  const http::Responder& responder) {
  if (!history.is_tracked(object)) {
    return Status(Code::kNotFound,
                  "the node keeps the history of only the nodes that it has heard from, and of the "
                  "most active queues and jobs");
  }
  std::string body;
  http::JsonWriter json(body);
  history.write(object, json);
  responder.send({.body = body + "\n"});
  return Status::success();
}

}  // namespace

void ObjectMonitor::find_active_objects(int64_t second) {
  const int64_t step = second / ObjectHistory::kStepSeconds;
  if (std::exchange(step_, step) == step) {
    return;
  }
  is_poll_due_ = true;
  active_.clear();
  for (const GroupId group : node_.group_ids()) {
    for (const verb::ServiceInfo& service : all_services()) {
      const state::LocalReadView view = node_.peek(group, service.id);
      if (view.machine == nullptr || service.object_charts.lines.empty()) {
        continue;
      }
      // A follower makes this call too, or it would report old activity after its election.
      for (const auto& [object, events] : service.object_charts.find_active(
               *view.machine, view.now, Duration::seconds(ObjectHistory::kStepSeconds))) {
        if (leads_group(node_, group)) {
          active_.push_back(
              {{service.id, std::string(object.pool), std::string(object.name)}, events});
        }
      }
    }
  }
  std::ranges::stable_sort(active_, std::greater(), &ObjectActivity::events);
  active_.resize(std::min(active_.size(), ObjectHistory::kTrackedMax));
}

void ObjectMonitor::poll(int64_t second, const std::vector<NodeId>& peers) {
  if (!std::exchange(is_poll_due_, false)) {
    return;
  }
  const std::vector<ObjectId> tracked = history_.tracked();
  const std::string request = encode_objects_message(tracked);
  WhenAll<ObjectReport> all(local_report(tracked));
  for (const NodeId peer : peers) {
    node_.dispatcher().query_node(peer, request, kObjectReportTimeout, all.add(merge_report));
  }
  all.then([this, second](ObjectReport& report) { history_.add(second, report); });
}

std::string ObjectMonitor::handle_peer_request(std::string_view request) const {
  std::vector<ObjectId> objects;
  if (!verb::read_value(request.substr(1), objects)) {
    return "";
  }
  return encode_objects_message(local_report(objects));
}

ObjectReport ObjectMonitor::local_report(const std::vector<ObjectId>& objects) const {
  ObjectReport report = {.active = active_};
  for (const GroupId group : node_.group_ids()) {
    for (const verb::ServiceInfo& service : all_services()) {
      const state::LocalReadView view = node_.peek(group, service.id);
      if (view.machine != nullptr && !service.object_charts.lines.empty() &&
          leads_group(node_, group)) {
        add_samples(service, view, objects, report.samples);
      }
    }
  }
  return report;
}

void ObjectMonitor::bind(http::Router& router) {
  router.add(kHistoryRoute, [this](const http::Request& request, const http::Responder& responder) {
    if (const Status status = send_history(request, responder); !status.ok()) {
      responder.fail(status);
    }
  });
}

Status ObjectMonitor::send_history(const http::Request& request,
                                   const http::Responder& responder) const {
  RETURN_IF_ERROR(http::check_query(request, kHistoryParameters));
  const auto parameter = [&request](std::string_view name) {
    return std::string(request.query_value(name).value_or(""));
  };
  if (parameter("service") == "node") {
    return send_lines(node_history_,
                      {state::ServiceId::kNode, parameter("pool"), parameter("name")}, responder);
  }
  const auto service = std::ranges::find(all_services(), parameter("service"),
                                         [](const auto& each) { return each.name.singular; });
  if (service == all_services().end()) {
    return http::invalid_argument_error("'service' must be the name of a service, such as queue");
  }
  const ObjectId object = {service->id, parameter("pool"), parameter("name")};
  const Caller* const caller = request.caller.get();
  if (caller != nullptr &&
      !caller->is_allowed(rights::kRead, {static_cast<uint8_t>(object.service)}, object.name)) {
    return verb::permission_error(*caller, "history", object.name);
  }
  return send_lines(history_, object, responder);
}

}  // namespace quorate::server
