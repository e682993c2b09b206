// SPDX-License-Identifier: Apache-2.0
#include "base/format.h"
#include "http/admin.h"

#include <algorithm>
#include <charconv>
#include <string>
#include <utility>

#include "base/limits.h"
#include "base/parse.h"
#include "http/json.h"
#include "http/routes.h"

namespace quorate::http {
namespace {

// ---- status, health and metrics -----------------------------------------------------------------

void write_node(const NodeStatus& node, JsonWriter& json) {
  json.begin_object().field("id", node.id.value()).field("state", node.state);
  json.field("alive", node.alive).field("raft", node.raft_address);
  json.field("http", node.http_address).field("resp", node.resp_address);
  json.field("zone", node.zone).field("host", node.host).field("weight", node.weight);
  if (node.round_trip.has_value()) {
    json.field("round_trip_us", node.round_trip->micros());
  }
  json.field("evicted", node.evicted).field("version", node.version);
  if (node.format_level.has_value()) {
    json.field("format_level", uint32_t{*node.format_level});
  }
  json.field("replicas", node.replica_count).field("leaders", node.leader_count);
  json.field("ready", node.ready).field("ready_why", node.not_ready_reason);
  json.field("may_stop", node.stop_blocked_reason.empty())
      .field("may_stop_why", node.stop_blocked_reason)
      .end_object();
}

void write_ids(std::string_view name, const std::vector<NodeId>& nodes, JsonWriter& json) {
  json.key(name).begin_array();
  for (const NodeId node : nodes) {
    json.number(node.value());
  }
  json.end_array();
}

void write_strings(std::string_view name, const std::vector<std::string>& texts, JsonWriter& json) {
  json.key(name).begin_array();
  for (const std::string& text : texts) {
    json.text(text);
  }
  json.end_array();
}

void write_peer(const PeerStatus& peer, JsonWriter& json) {
  json.begin_object().field("node", peer.node.value()).field("active", peer.active);
  json.field("learner", peer.learner);
  json.field("snapshotting", peer.snapshotting).field("match", peer.match_index.value());
  json.field("lag_entries", peer.lag_entries).end_object();
}

void write_group(const GroupStatus& group, JsonWriter& json) {
  json.begin_object().field("id", group.id.value());
  json.field("slot_begin", group.slot_begin).field("slot_end", group.slot_end);
  json.field("leader", group.leader.value()).field("term", group.term.value());
  if (!group.leader.none()) {
    json.field("leader_uptime_seconds", group.leader_uptime.millis() / 1000);
  }
  if (group.requests_per_second.has_value()) {
    json.field("requests_per_second", *group.requests_per_second);
  }
  write_ids("voters", group.voters, json);
  write_ids("learners", group.learners, json);
  json.field("pinned", group.pinned.value()).field("volatile", group.has_volatile_keys);
  if (group.is_pin_lost) {
    json.field("pin_lost", true);
  }
  // The role is empty, and the following details are unknown, if this node has no replica of the
  // group.
  if (!group.role.empty()) {
    json.field("role", group.role).field("commit", group.commit.value());
    json.field("applied", group.applied.value()).field("first", group.first_index.value());
    json.field("last", group.last_index.value()).field("pending", group.pending_requests);
    json.field("memory_bytes", group.memory_bytes).field("damaged", group.damaged);
    // The digest is written as a string, because many JSON parsers cannot hold a 64-bit integer
    // exactly.
    json.field("digest", std::to_string(group.digest));
  }
  if (!group.peers.empty()) {
    json.key("peers").begin_array();
    for (const PeerStatus& peer : group.peers) {
      write_peer(peer, json);
    }
    json.end_array();
  }
  json.end_object();
}

void write_status(const ClusterStatus& status, JsonWriter& json) {
  json.field("node", status.node.value()).field("version", status.version);
  json.field("cluster", status.identity).field("cluster_id", std::to_string(status.cluster_id));
  json.field("generation", status.map_generation);
  json.field("leader", status.meta_leader.value()).field("replication", status.replication_factor);
  json.field("partitions", status.partitions);
  json.field("uptime_seconds", status.uptime.millis() / 1000).field("ready", status.ready);
  json.field("ready_why", status.not_ready_reason)
      .field("start_damages", status.damaged_regions_at_startup);
  json.field("format_level", uint32_t{status.active_format_level})
      .field("upgrade", upgrade_state(status));
  write_strings("leader_zones", status.leader_zones, json);
  json.field("redundancy", status.redundancy);
  write_strings("warnings", status.warnings, json);
  json.key("nodes").begin_array();
  for (const NodeStatus& node : status.nodes) {
    write_node(node, json);
  }
  json.end_array().key("groups").begin_array();
  for (const GroupStatus& group : status.groups) {
    write_group(group, json);
  }
  json.end_array();
}

Status get_status(Admin& admin, const Request&, const Responder& responder) {
  admin.fetch_fresh_status([responder](const ClusterStatus& status) {
    send_object(responder, [&](JsonWriter& json) { write_status(status, json); });
  });
  return Status::success();
}

// The liveness check. It succeeds whenever the event loop runs, even without a leader. A supervisor
// should restart the process if this fails, but not if only /readyz fails.
Status get_health(Admin& admin, const Request&, const Responder& responder) {
  Response response = {.content_type = "text/plain", .body = "ok\n"};
  response.headers.emplace_back("Quorate-Node", std::to_string(admin.node_id().value()));
  responder.send(std::move(response));
  return Status::success();
}

Status get_ready(Admin& admin, const Request&, const Responder& responder) {
  std::string reason;
  const bool ready = admin.all_processes_ready(reason);
  // At 404, HAProxy sends no new connections, but keeps the open ones (disable-on-404).
  const int unready_status = admin.is_draining() ? 404 : 503;
  responder.send({.status = ready ? 200 : unready_status,
                  .content_type = "text/plain",
                  .body = ready ? "ready\n" : str_format("not ready: {}\n", reason)});
  return Status::success();
}

Status get_metrics(Admin& admin, const Request&, const Responder& responder) {
  admin.write_all_metrics([responder](std::string text) {
    responder.send(
        {.content_type = "text/plain; version=0.0.4; charset=utf-8", .body = std::move(text)});
  });
  return Status::success();
}

void write_histogram(const Histogram& histogram, MetricUnit unit, JsonWriter& json) {
  json.begin_object().field("count", histogram.count());
  json.key("sum").raw(Metrics::format_value(histogram.sum(), unit));
  json.key("p50").raw(Metrics::format_value(histogram.quantile(500'000), unit));
  json.key("p99").raw(Metrics::format_value(histogram.quantile(990'000), unit));
  json.key("p999").raw(Metrics::format_value(histogram.quantile(999'000), unit));
  json.key("max").raw(Metrics::format_value(histogram.max(), unit)).end_object();
}

// Writes the metrics as JSON, for clients that cannot parse the Prometheus text format. The names
// are the same.
void write_metrics(Admin& admin, JsonWriter& json) {
  json.field("node", admin.status().node.value());
  json.key("metrics").begin_object();
  admin.metrics().for_each_series([&json](const Metrics::Series& series) {
    const bool is_empty = series.histogram != nullptr && series.histogram->count() == 0;
    if (is_empty || (series.counter != nullptr && series.counter->value() == 0)) {
      return;
    }
    std::string name(series.name);
    if (!series.labels.empty()) {
      name.append("{").append(series.labels).append("}");
    }
    json.key(name);
    if (series.histogram == nullptr) {
      json.raw(series.value_text());
    } else {
      write_histogram(*series.histogram, series.unit, json);
    }
  });
  json.end_object();
}

Status get_metrics_json(Admin& admin, const Request&, const Responder& responder) {
  send_object(responder, [&](JsonWriter& json) { write_metrics(admin, json); });
  return Status::success();
}

// ---- changes to the cluster ---------------------------------------------------------------------

Admin::Done move_counts_responder(const Responder& responder) {
  return [responder](Result<PlannedMoveCounts> result) {
    if (!result.ok()) {
      responder.fail(result.status());
      return;
    }
    send_object(responder, [&](JsonWriter& json) {
      json.field("node", result->node.value());
      json.field("replicas_to_move", result->replicas_to_move);
      json.field("leaders_to_move", result->leaders_to_move);
      json.field("generation", result->map_generation);
    });
  };
}

Result<NodeId> node_field(const boost::json::object& object, std::string_view name) {
  const Result<std::optional<uint64_t>> number = number_field(object, name);
  RETURN_IF_ERROR(number);
  if (!number->has_value() || **number == 0 || **number > UINT32_MAX) {
    return Status(Code::kInvalidArgument, str_format("'{}' must be a node's number", name));
  }
  return NodeId(static_cast<uint32_t>(**number));
}

Result<NodeId> node_id_from_path(const Request& request) {
  const Result<uint64_t> number = parse_number(request.path_parameter("id"), "id");
  RETURN_IF_ERROR(number);
  if (*number == 0 || *number > UINT32_MAX) {
    return Status(Code::kInvalidArgument, "'id' must be a node's number");
  }
  return NodeId(static_cast<uint32_t>(*number));
}

bool is_address(std::string_view text) { return parse_address(text).value_or(Address()).port != 0; }

Status check_addresses(const AddNodeRequest& node) {
  for (const auto& [name, address] :
       {std::pair("raft", &node.raft_address), std::pair("http", &node.http_address),
        std::pair("resp", &node.resp_address)}) {
    if (!address->empty() && !is_address(*address)) {
      return Status(Code::kInvalidArgument, str_format("'{}' must be an address, host:port", name));
    }
  }
  return Status::success();
}

Status read_node(const Request& request, AddNodeRequest& node) {
  FirstErrorCollector errors;
  const boost::json::object body =
      errors(read_body(request, {"id", "raft", "http", "resp", "weight"}));
  const auto raft = errors(text_field(body, "raft"));
  node.http_address = errors(text_field(body, "http")).value_or("");
  node.resp_address = errors(text_field(body, "resp")).value_or("");
  const uint64_t weight = errors(number_field(body, "weight")).value_or(100);
  const uint64_t id = errors(number_field(body, "id")).value_or(0);
  RETURN_IF_ERROR(errors.status());
  if (!raft) {
    return Status(Code::kInvalidArgument, "'raft' must be the node-to-node address, host:port");
  }
  if (id > UINT32_MAX) {
    return Status(Code::kInvalidArgument, "'id' must be a node's number");
  }
  node.id = NodeId(static_cast<uint32_t>(id));
  node.raft_address = *raft;
  // Saturate instead of truncating, which could turn a huge weight into a valid one. The meta group
  // checks the range.
  node.weight = static_cast<uint32_t>(std::min<uint64_t>(weight, UINT32_MAX));
  return check_addresses(node);
}

Status add_node(Admin& admin, const Request& request, const Responder& responder) {
  AddNodeRequest node;
  RETURN_IF_ERROR(read_node(request, node));
  admin.add_node(node, move_counts_responder(responder));
  return Status::success();
}

Status remove_node(Admin& admin, const Request& request, const Responder& responder) {
  FirstErrorCollector errors;
  const NodeId node = errors(node_id_from_path(request));
  const bool force = errors(read_flag(request, "force"));
  RETURN_IF_ERROR(errors.status());
  admin.remove_node(node, force, move_counts_responder(responder));
  return Status::success();
}

Status replace_node(Admin& admin, const Request& request, const Responder& responder) {
  FirstErrorCollector errors;
  const NodeId source = errors(node_id_from_path(request));
  const boost::json::object body = errors(read_body(request, {"with"}));
  const NodeId target = errors(node_field(body, "with"));
  RETURN_IF_ERROR(errors.status());
  admin.replace_node(source, target, move_counts_responder(responder));
  return Status::success();
}

Result<GroupId> group_field(const boost::json::object& object) {
  const Result<std::optional<uint64_t>> number = number_field(object, "group");
  RETURN_IF_ERROR(number);
  if (!number->has_value() || **number >= limits::kGroupsMax) {
    return Status(Code::kInvalidArgument, "'group' must be a group's number");
  }
  return GroupId(static_cast<uint32_t>(**number));
}

Status pin_leader(Admin& admin, const Request& request, const Responder& responder) {
  FirstErrorCollector errors;
  const boost::json::object body = errors(read_body(request, {"group", "to"}));
  const GroupId group = errors(group_field(body));
  const bool removes_pin = body.contains("to") && body.at("to").is_null();
  const NodeId node = removes_pin ? NodeId() : errors(node_field(body, "to"));
  RETURN_IF_ERROR(errors.status());
  admin.pin_leader(group, node, move_counts_responder(responder));
  return Status::success();
}

Status transfer_leadership(Admin& admin, const Request& request, const Responder& responder) {
  FirstErrorCollector errors;
  const boost::json::object body = errors(read_body(request, {"group", "to"}));
  const GroupId group = errors(group_field(body));
  const NodeId target = errors(node_field(body, "to"));
  RETURN_IF_ERROR(errors.status());
  // Only the group's leader can transfer its leadership. If this node is not the leader, the error
  // response has the leader's address, so that the client can ask there.
  const std::string leader = admin.leader_http_address(group);
  Admin::Done respond = move_counts_responder(responder);
  admin.transfer_leadership(
      group, target,
      [responder, leader, respond = std::move(respond)](Result<PlannedMoveCounts> result) mutable {
        if (result.ok() || result.status().code() != Code::kNotLeader) {
          respond(std::move(result));
          return;
        }
        Response response = error_response(result.status());
        response.headers.emplace_back("Quorate-Leader", leader);
        responder.send(std::move(response));
      });
  return Status::success();
}

Status record_backup(Admin& admin, const Request&, const Responder& responder) {
  admin.record_backup();
  send_object(responder, [](JsonWriter&) {});
  return Status::success();
}

Status rebalance(Admin& admin, const Request&, const Responder& responder) {
  admin.rebalance(move_counts_responder(responder));
  return Status::success();
}

Status finalize_upgrade(Admin& admin, const Request&, const Responder& responder) {
  admin.finalize_upgrade([&admin, responder](Result<PlannedMoveCounts> result) {
    if (!result.ok()) {
      return responder.fail(result.status());
    }
    send_object(responder, [&admin](JsonWriter& json) {
      json.field("format_level", uint32_t{admin.status().active_format_level});
    });
  });
  return Status::success();
}

Status set_replication(Admin& admin, const Request& request, const Responder& responder) {
  FirstErrorCollector errors;
  const boost::json::object body = errors(read_body(request, {"replicas"}));
  const uint64_t replicas = errors(number_field(body, "replicas")).value_or(0);
  RETURN_IF_ERROR(errors.status());
  if (replicas == 0 || replicas > limits::kReplicasMax) {
    return Status(Code::kInvalidArgument,
                  str_format("'replicas' must be from 1 to {}", limits::kReplicasMax));
  }
  admin.set_replication(static_cast<uint32_t>(replicas), move_counts_responder(responder));
  return Status::success();
}

Status set_leader_zones(Admin& admin, const Request& request, const Responder& responder) {
  const Result<boost::json::object> body = read_body(request, {"zones"});
  RETURN_IF_ERROR(body);
  const boost::json::value* const list = body->if_contains("zones");
  if (list == nullptr || !list->is_array() || list->get_array().size() > limits::kNodesMax ||
      !std::ranges::all_of(list->get_array(), &boost::json::value::is_string)) {
    return Status(Code::kInvalidArgument, "'zones' must be a list of names");
  }
  std::vector<std::string> zones;
  for (const boost::json::value& zone : list->get_array()) {
    zones.emplace_back(zone.get_string());
  }
  admin.set_leader_zones(std::move(zones), move_counts_responder(responder));
  return Status::success();
}

// ---- the route table ----------------------------------------------------------------------------

constexpr ParameterDoc kIdParameters[] = {
    {"id", ParameterLocation::kPath, "integer", "The node's number."}};
constexpr ParameterDoc kRemoveParameters[] = {
    {"id", ParameterLocation::kPath, "integer", "The node's number."},
    {"force", ParameterLocation::kQuery, "boolean",
     "Remove the node at once, without moving its replicas first. Use this for a host that will "
     "not come back."}};
constexpr std::string_view kMoveCountsExample =
    R"({"node":4,"replicas_to_move":9,"leaders_to_move":3,"generation":17})";

constexpr RouteDefinition<Admin> kClusterRoutes[] = {
    {{.method = Method::kGet,
      .pattern = "/cluster/status",
      .group = "Cluster",
      .summary = "Nodes, groups, leaders, terms, lag and uptime, as this node sees them.",
      .response_example = R"({"node":1,"version":"0.5.0","leader":1,"ready":true,"nodes":[],)"
                          R"("groups":[]})"},
     get_status},
    {{.method = Method::kGet,
      .pattern = "/healthz",
      .group = "Cluster",
      .summary = "Liveness check for process supervisors. Returns 200 as long as the process is "
                 "responsive. The header Quorate-Node has the id of this node.",
      .response_example = "ok",
      .access = RouteAccess::kAnyone},
     get_health,
     true},
    {{.method = Method::kGet,
      .pattern = "/readyz",
      .group = "Cluster",
      .summary =
          "Readiness check for load balancers and rolling restarts. Returns 200 if this node has "
          "caught up and can serve linearizable requests, and otherwise 503 with the reason. "
          "A stopping node returns 404 while it lets its clients move.",
      .response_example = "ready",
      .access = RouteAccess::kAnyone},
     get_ready,
     true},
    {{.method = Method::kGet,
      .pattern = "/metrics",
      .group = "Cluster",
      .summary = "Metrics in the Prometheus text format.",
      .response_example = "quorate_http_connections 3"},
     get_metrics,
     true},
    {{.method = Method::kGet,
      .pattern = "/cluster/metrics",
      .group = "Cluster",
      .summary =
          "The metrics of this node as JSON. Each series has its Prometheus name, and histograms "
          "have quantiles. Counters and histograms that are still zero are left out.",
      .response_example = R"({"node":1,"metrics":{"quorate_http_connections":3}})"},
     get_metrics_json,
     true},
    {{.method = Method::kPost,
      .pattern = "/cluster/nodes",
      .group = "Cluster",
      .summary = "Add a node. It gets its share of replicas once it is up and has caught up.",
      .body = BodyKind::kJson,
      .body_example = R"({"raft":"10.0.0.4:9004","http":"10.0.0.4:8004"})",
      .response_example = kMoveCountsExample,
      .access = RouteAccess::kAdmin,
      .body_extra_fields = R"({"id":4,"resp":"10.0.0.4:7004","weight":100})"},
     add_node},
    {{.method = Method::kDelete,
      .pattern = "/cluster/nodes/{id}",
      .group = "Cluster",
      .summary = "Move a node's replicas away, then remove it.",
      .parameters = kRemoveParameters,
      .response_example = kMoveCountsExample,
      .access = RouteAccess::kAdmin},
     remove_node},
    {{.method = Method::kPost,
      .pattern = "/cluster/nodes/{id}/replace",
      .group = "Cluster",
      .summary = "Move all replicas of a node to another node, then remove the old node.",
      .parameters = kIdParameters,
      .body = BodyKind::kJson,
      .body_example = R"({"with":4})",
      .response_example = kMoveCountsExample,
      .access = RouteAccess::kAdmin},
     replace_node},
    {{.method = Method::kPost,
      .pattern = "/cluster/transfer",
      .group = "Cluster",
      .summary = "Transfer the leadership of a group to another of its voters. The balancer may "
                 "undo this within seconds.",
      .body = BodyKind::kJson,
      .body_example = R"({"group":3,"to":2})",
      .response_example = kMoveCountsExample,
      .access = RouteAccess::kAdmin},
     transfer_leadership},
    {{.method = Method::kPost,
      .pattern = "/cluster/pin",
      .group = "Cluster",
      .summary = "Pin the leader of a group to one of its voters. If 'to' is null, remove the pin.",
      .body = BodyKind::kJson,
      .body_example = R"({"group":3,"to":1})",
      .response_example = kMoveCountsExample,
      .access = RouteAccess::kAdmin},
     pin_leader},
    {{.method = Method::kPost,
      .pattern = "/cluster/rebalance",
      .group = "Cluster",
      .summary = "Rebalance replicas and leaders.",
      .response_example = kMoveCountsExample,
      .access = RouteAccess::kAdmin},
     rebalance},
    {{.method = Method::kPost,
      .pattern = "/cluster/upgrade/finalize",
      .group = "Cluster",
      .summary = "Finalize a rolling upgrade: enable the new release's features once all nodes run "
                 "it. Afterwards no node can go back to an older release.",
      .response_example = R"({"format_level":1})",
      .access = RouteAccess::kAdmin},
     finalize_upgrade},
    {{.method = Method::kPost,
      .pattern = "/cluster/backups",
      .group = "Cluster",
      .summary = "Record that a backup has just completed. This sets the metric "
                 "quorate_backup_completed_timestamp_seconds.",
      .response_example = "{}",
      .access = RouteAccess::kAdmin,
      .audience = verb::Audience::kOwnPrograms},
     record_backup},
    {{.method = Method::kPost,
      .pattern = "/cluster/replication",
      .group = "Cluster",
      .summary = "Set the number of replicas of each group. A cluster with fewer nodes keeps fewer "
                 "replicas.",
      .body = BodyKind::kJson,
      .body_example = R"({"replicas":5})",
      .response_example = kMoveCountsExample,
      .access = RouteAccess::kAdmin},
     set_replication},
    {{.method = Method::kPost,
      .pattern = "/cluster/leaders",
      .group = "Cluster",
      .summary = "Set the preferred zones for leaders, in order of preference. An empty list means "
                 "no preference.",
      .body = BodyKind::kJson,
      .body_example = R"({"zones":[]})",
      .response_example = kMoveCountsExample,
      .access = RouteAccess::kAdmin},
     set_leader_zones},
};

}  // namespace

std::string_view upgrade_state(const ClusterStatus& status) {
  if (!status.has_cluster_map) {
    return "unknown";
  }
  uint8_t highest = status.active_format_level;
  for (const NodeStatus& node : status.nodes) {
    highest = std::max(highest, node.format_level.value_or(0));
  }
  const auto is_upgraded = [highest](const NodeStatus& node) {
    return node.state == "removed" || node.format_level == highest;
  };
  if (highest == status.active_format_level) {
    return "finalized";
  }
  if (std::ranges::all_of(status.nodes, is_upgraded)) {
    return "ready";
  }
  return "in_progress";
}

void bind_cluster(Admin& admin, Router& router) {
  add_routes(kClusterRoutes, &admin, state::ServiceId::kNode, router);
}

}  // namespace quorate::http
