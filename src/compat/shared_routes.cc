// SPDX-License-Identifier: Apache-2.0
// The paths that several originals have. A response has the fields of all of them. These routes
// respond even without a quorum, because monitors poll them during a failover.
#include "base/text.h"
#include "compat/route.h"

namespace quorate::compat {
namespace {

// Both synchronization systems and the stream platform have this route.
Status get_health(const Call& call) {
  const RaftStatus status = raft_status(call.backend.admin);
  call.send([&](JsonWriter& json) {
    json.field("status", status.cluster.ready ? "healthy" : "degraded");
    json.field("node_id", call.node_name()).field("role", status.group.role);
    json.field("term", status.group.term.value());
    write_double("timestamp", static_cast<double>(call.backend.clock.wall().millis()) / 1e3, json);
  });
  return Status::success();
}

void write_raft_status(const RaftStatus& status, JsonWriter& json) {
  const http::GroupStatus& group = status.group;
  json.field("role", upper_case(group.role)).field("term", group.term.value());
  if (group.leader.none()) {
    json.key("current_leader").null();
  } else {
    json.field("current_leader", Call::name_of_node(group.leader));
  }
  json.field("uptime", status.cluster.uptime.millis() / 1'000);
  const auto write_indexes = [&] {
    if (!group.last_index.none()) {  // this node has a replica
      json.field("commit_index", group.commit.value()).field("last_applied", group.applied.value());
    }
  };
  write_indexes();
  json.key("raft").begin_object().field("state", group.role).field("term", group.term.value());
  write_indexes();
  json.end_object();
}

// The synchronization system with the MESI cache and the coordinator have this route.
Status get_node_status(const Call& call) {
  const auto object = std::make_shared<MergedObject>();
  JsonWriter& object_json = object->json();
  object_json.field("status", "running").field("running", true).field("node_id", call.node_name());
  write_raft_status(raft_status(call.backend.admin), object_json);
  const cache::RegionUsageStats usage = call.backend.caches.local_usage({});
  object_json.key("cache").begin_object().field("hits", usage.hits).field("misses", usage.misses);
  object_json.field("size", usage.entries).end_object();
  call.backend.locks.call(lock::Stats{}, call.local_read_options(),
                          object->add([](const Result<lock::LockStats>& stats, JsonWriter& json) {
                            if (stats.ok()) {
                              json.key("lock_manager").begin_object();
                              json.field("total_locks", stats->locks);
                              json.field("waiting_count", stats->waits).end_object();
                            }
                          }));
  call.backend.queues.call(queue::List{}, call.local_read_options(),
                           object->add([](const Result<queue::QueuePage>& page, JsonWriter& json) {
                             if (page.ok() && !page->more) {
                               json.key("queue").begin_object();
                               json.field("total_queues", page->queues.size()).end_object();
                             }
                           }));
  object->finish([call](std::string_view text) { send_json(call.responder, std::string(text)); });
  return Status::success();
}

constexpr Route kSharedRouteTable[] = {
    {{.method = Method::kGet,
      .pattern = "/health",
      .summary = "Show the role and term of this node in the meta group. The status is 'healthy' "
                 "if /readyz succeeds, and otherwise 'degraded'. Both are sent with 200.",
      .response_example = R"({"status":"healthy","node_id":"node-1","role":"leader","term":3,)"
                          R"("timestamp":1700000000.5})",
      .access = http::RouteAccess::kAnyone},
     get_health,
     ServiceId::kNode},
    {{.method = Method::kGet,
      .pattern = "/api/status",
      .summary = "Show this node's view of the meta group, and of locks, queues and its cache.",
      .response_example = R"({"status":"running","node_id":"node-1","role":"LEADER","term":3})",
      .response_extra_fields =
          R"({"current_leader":null,"running":true,"uptime":60,"commit_index":9,"last_applied":9,)"
          R"("raft":null,"cache":null,"lock_manager":null,"queue":null})"},
     get_node_status,
     ServiceId::kNode},
};

}  // namespace

const LegacySystem kSharedRoutes{"Compatibility: health", kSharedRouteTable};

}  // namespace quorate::compat
