// SPDX-License-Identifier: Apache-2.0
// The routes of the Distributed Synchronization System with the Locust test: locks that never wait,
// queues without acknowledgements, and a cache.
#include <algorithm>
#include <cmath>

#include "compat/route.h"

namespace quorate::compat {
namespace sync_locust {
namespace {

// ---- locks --------------------------------------------------------------------------------------

void write_owners(std::string_view field, const lock::LockDetails& lock, JsonWriter& json) {
  json.key(field).begin_array();
  for (const lock::Holder& holder : lock.holders) {
    json.text(json_name(holder.owner));
  }
  json.end_array();
}

struct LockRequest {
  std::string resource;
  std::string owner;
  bool is_shared = false;
};

// `lock` is null if its holders are unknown.
void send_lock_status(const Call& call, const LockRequest& request, std::string_view status,
                      const lock::LockDetails* lock = nullptr) {
  call.send([&](JsonWriter& json) {
    json.field("success", true).key("data").begin_object().field("status", status);
    json.field("resource", request.resource).field("owner", request.owner);
    if (lock != nullptr) {
      write_owners("waiting_on", *lock, json);
    }
    json.end_object();
  });
}

// The original also reports the other holders, which takes a second request.
void send_acquire_result(const Call& call, const LockRequest& request, bool is_granted) {
  if (is_granted && !request.is_shared) {
    return send_lock_status(call, request, "granted");
  }
  call.backend.locks.call(
      lock::Info{.name = request.resource}, call.options(),
      [=](const Result<lock::LockDetails>& found, const AnswerOrigin&) {
        const lock::LockDetails lock = found.ok() ? *found : lock::LockDetails();
        if (is_granted) {
          return send_lock_status(call, request,
                                  lock.holder_count > 1 ? "granted_shared" : "granted");
        }
        const bool are_holders_known = found.ok() || found.status().code() == Code::kNotFound;
        send_lock_status(call, request, "denied_conflict", are_holders_known ? &lock : nullptr);
      });
}

Status acquire(const Call& call) {
  http::FirstErrorCollector errors;
  const JsonBody body = errors(JsonBody::parse(call.request().body, {"resource", "owner", "mode"}));
  const std::string mode = errors(http::text_field(body.fields(), "mode")).value_or("X");
  const LockRequest request{std::string(errors(body.nonempty_string("resource"))),
                            std::string(errors(body.nonempty_string("owner"))), mode == "S"};
  RETURN_IF_ERROR(errors.status());
  if (mode != "S" && mode != "X") {
    return http::invalid_argument_error("'mode' must be X (exclusive) or S (shared)");
  }
  const lock::Mode lock_mode = request.is_shared ? lock::Mode::kShared : lock::Mode::kExclusive;
  call.backend.locks.call(
      lock::Acquire{.owner = {.owner = request.owner},
                    .items = {{request.resource, lock_mode}},
                    .lease = kLockLease},
      call.options(),
      [call, request](const Result<lock::AcquireResult>& result, const AnswerOrigin& origin) {
        if (!result.ok() && result.status().code() != Code::kPreconditionFailed) {
          return call.fail(result.status(), origin);
        }
        send_acquire_result(call, request, result.ok());
      });
  return Status::success();
}

Status release(const Call& call) {
  http::FirstErrorCollector errors;
  const JsonBody body = errors(JsonBody::parse(call.request().body, {"resource", "owner"}));
  const LockRequest request{std::string(errors(body.nonempty_string("resource"))),
                            std::string(errors(body.nonempty_string("owner")))};
  RETURN_IF_ERROR(errors.status());
  call.backend.locks.call(
      lock::Release{.owner = {.owner = request.owner}, .name = request.resource, .count = 0},
      call.options(),
      [call, request](const Result<lock::ReleaseResult>& result, const AnswerOrigin& origin) {
        const Code code = result.status().code();
        if (!result.ok() && code != Code::kNotFound && code != Code::kLeaseLost) {
          return call.fail(result.status(), origin);
        }
        send_lock_status(call, request, result.ok() ? "unlocked" : "unlock_failed");
      });
  return Status::success();
}

// A page names only the first holder of each lock, so a shared lock needs another request.
void add_lock(const Call& call, const lock::LockSummary& summary, MergedObject& locks) {
  const auto write = [name = json_name(summary.name), mode = summary.mode](
                         const Result<lock::LockDetails>& lock, JsonWriter& json) {
    if (lock.status().code() == Code::kNotFound) {
      return;  // it was released meanwhile
    }
    json.key(name).begin_object().field("mode", mode == lock::Mode::kExclusive ? "X" : "S");
    if (lock.ok()) {
      write_owners("owners", *lock, json);
    }
    json.end_object();
  };
  if (summary.holders == 1) {
    write(lock::LockDetails{.holders = {{summary.owner}}}, locks.json());
  } else if (summary.holders > 1) {
    call.backend.locks.call(lock::Info{.name = summary.name}, call.options(), locks.add(write));
  }
}

Status list_locks(const Call& call) {
  const auto on_page = [call](const Result<lock::LockPage>& page, const AnswerOrigin& origin) {
    if (!page.ok()) {
      return call.fail(page.status(), origin);
    }
    const auto locks = std::make_shared<MergedObject>();
    for (const lock::LockSummary& summary : page->locks) {
      add_lock(call, summary, *locks);
    }
    locks->finish([call, more = page->more](std::string_view object) {
      call.send([&](JsonWriter& json) {
        json.field("node_id", call.node_name());
        json.field("role", raft_status(call.backend.admin).group.role);
        json.key("locks").raw(object).field("more", more);
      });
    });
  };
  call.backend.locks.call(lock::List{}, call.options(), on_page);
  return Status::success();
}

// ---- queues -------------------------------------------------------------------------------------

void produce(const Call& call, std::string_view name, std::string_view message) {
  call.backend.queues.call(queue::Produce{name, {{message}}}, call.options(),
                           call.respond_with([](const queue::ProduceResult&, JsonWriter& json) {
                             json.field("success", true).field("message", "the message is stored");
                           }));
}

Status produce_from_json_field(const Call& call) {
  http::FirstErrorCollector errors;
  const JsonBody body = errors(JsonBody::parse(call.request().body, {"queue_name", "message"}));
  const std::string_view name = errors(body.nonempty_string("queue_name"));
  const std::string_view message = errors(body.raw("message"));
  RETURN_IF_ERROR(errors.status());
  produce(call, name, message);
  return Status::success();
}

Status produce_from_body(const Call& call) {
  produce(call, call.path_parameter("queue"), call.request().body);
  return Status::success();
}

Status consume(const Call& call) {
  const auto respond =
      call.respond_with([](const queue::ConsumeResult& consumed, JsonWriter& json) {
        write_value("message", consumed.messages.front().body, json.field("success", true));
      });
  call.backend.queues.call(
      queue::Consume{.queue = call.path_parameter("queue"), .auto_ack = true}, call.options(),
      [call, respond](const Result<queue::ConsumeResult>& consumed, const AnswerOrigin& origin) {
        if (consumed.ok() && consumed->messages.empty()) {
          return call.fail(Status(Code::kNotFound, "the queue is empty"), origin);
        }
        respond(consumed, origin);
      });
  return Status::success();
}

Status list_queues(const Call& call) {
  const auto write = [call](const queue::QueuePage& page, JsonWriter& json) {
    json.field("node_id", call.node_name());
    if (!page.more) {
      json.field("total_queues", page.queues.size());
    }
    json.key("queues").begin_object();
    for (const queue::QueuePage::Summary& queue : page.queues) {
      json.key(json_name(queue.name)).begin_object().field("depth", queue.counts.waiting);
      json.end_object();
    }
    json.end_object().field("more", page.more);
  };
  call.backend.queues.call(queue::List{}, call.options(), call.respond_with(write));
  return Status::success();
}

// ---- the cache ----------------------------------------------------------------------------------

Status get_value(const Call& call) {
  const auto respond = [call](const Result<cache::Entry>& entry, const AnswerOrigin& origin) {
    if (!entry.ok()) {
      return call.fail(entry.status(), origin);
    }
    const bool is_hit = origin.node == call.backend.admin.node_id();
    call.send([&](JsonWriter& json) {
      write_value("value", entry->value, json.field("key", json_name(call.path_parameter("key"))));
      json.field("source", is_hit ? "cache" : "redis").field("node_id", call.node_name());
    });
  };
  call.backend.caches.call(cache::Get{kDefaultRegion, call.path_parameter("key")}, call.options(),
                           respond);
  return Status::success();
}

template <bool kHasKeyInPath>
Status put_value(const Call& call) {
  http::FirstErrorCollector errors;
  const std::string_view text = call.request().body;
  const JsonBody body = errors(kHasKeyInPath ? JsonBody::parse(text, {"value", "ttl"})
                                             : JsonBody::parse(text, {"key", "value", "ttl"}));
  const cache::Put command{kDefaultRegion,
                           kHasKeyInPath ? std::string_view(call.path_parameter("key"))
                                         : errors(body.nonempty_string("key")),
                           errors(body.raw("value")),
                           errors(http::duration_field(body.fields(), "ttl")).value_or(Duration())};
  RETURN_IF_ERROR(errors.status());
  const auto write = [key = json_name(command.key), value = command.value](const cache::PutResult&,
                                                                           JsonWriter& json) {
    json.field("success", true).field("key", key).key("value").raw(value);
  };
  call.backend.caches.call(command, call.options(), call.respond_with(write));
  return Status::success();
}

Status delete_value(const Call& call) {
  call.backend.caches.call(
      cache::Delete{kDefaultRegion, {call.path_parameter("key")}}, call.options(),
      call.respond_with([call](const cache::CountResult&, JsonWriter& json) {
        json.field("success", true).field("key", json_name(call.path_parameter("key")));
      }));
  return Status::success();
}

Status get_cache_metrics(const Call& call) {
  const auto write = [call](const cache::RegionInfo& region, JsonWriter& json) {
    const cache::RegionUsageStats usage = call.backend.caches.local_usage({});
    const uint64_t reads = usage.hits + usage.misses;
    const double share =
        static_cast<double>(usage.hits) / std::max(static_cast<double>(reads), 1.0);
    json.field("node_id", call.node_name()).key("metrics").begin_object();
    json.field("hits", usage.hits).field("misses", usage.misses).field("total_requests", reads);
    write_double("hit_rate", std::round(share * 1e4) / 1e2, json);
    json.field("current_size", usage.entries).field("capacity", region.entries_max).end_object();
  };
  call.backend.caches.call(cache::Info{kDefaultRegion}, call.options(), call.respond_with(write));
  return Status::success();
}

constexpr ParameterDoc kQueuePathParameter = {"queue", ParameterLocation::kPath, "string",
                                              "Name of the queue."};
constexpr ParameterDoc kKeyPathParameter = {"key", ParameterLocation::kPath, "string",
                                            "A key of the default region."};
constexpr ParameterDoc kWriteQueueParameters[] = {
    kQueuePathParameter, http::kIdempotencyKeyParameter, http::kTimeoutParameter};
constexpr ParameterDoc kReadQueueParameters[] = {kQueuePathParameter, http::kTimeoutParameter};
constexpr ParameterDoc kWriteKeyParameters[] = {kKeyPathParameter, http::kIdempotencyKeyParameter,
                                                http::kTimeoutParameter};
constexpr ParameterDoc kReadKeyParameters[] = {kKeyPathParameter, http::kTimeoutParameter};
constexpr std::string_view kProduceResponseExample =
    R"({"success":true,"message":"the message is stored"})";
constexpr std::string_view kPutResponseExample = R"({"success":true,"key":"user-7","value":"ada"})";
constexpr std::string_view kResponseExtraFields = R"({"value":null})";
constexpr std::string_view kPutExtraFields = R"({"value":null,"ttl":"10m"})";
constexpr http::RouteAccess kAuthenticated = http::RouteAccess::kAuthenticated;

constexpr Route kRoutes[] = {
    {{Method::kPost, "/lock", "",
      "Take a lock for at most a day, in mode X (default) or S. Never waits. The status is "
      "granted, "
      "granted_shared, or denied_conflict with the holders in `waiting_on`.",
      kWriteParameters, BodyKind::kJson, R"({"resource":"report","owner":"ada","mode":"X"})",
      R"({"success":true,"data":{"status":"granted","resource":"report","owner":"ada"}})"},
     acquire,
     ServiceId::kLock},
    {{Method::kGet, "/locks", "", "List the locks that are held. `more` is true beyond 10,000.",
      kReadParameters, BodyKind::kNone, "",
      R"({"node_id":"node-1","role":"leader","locks":{"report":{"mode":"X","owners":["ada"]}},)"
      R"("more":false})"},
     list_locks,
     ServiceId::kLock},
    {{Method::kPost, "/unlock", "", "Release a lock. The status is unlocked or unlock_failed.",
      kWriteParameters, BodyKind::kJson, R"({"resource":"report","owner":"ada"})",
      R"({"success":true,"data":{"status":"unlocked","resource":"report","owner":"ada"}})"},
     release,
     ServiceId::kLock},
    {{Method::kPost, "/queue/produce", "", "Send any JSON value as a message.", kWriteParameters,
      BodyKind::kJson, R"({"queue_name":"jobs","message":{"page":1}})", kProduceResponseExample,
      kAuthenticated, R"({"message":null})"},
     produce_from_json_field,
     ServiceId::kQueue},
    {{Method::kPost, "/queue/produce/{queue...}", "", "Send the body as a message.",
      kWriteQueueParameters, BodyKind::kRaw, R"({"page":1})", kProduceResponseExample},
     produce_from_body,
     ServiceId::kQueue},
    {{.method = Method::kGet,
      .pattern = "/queue/consume/{queue...}",
      .summary = "Remove a message and return it, or 404. If the response is lost, so is the "
                 "message: use consume and ack if you must not lose any.",
      .parameters = kReadQueueParameters,
      .response_example = R"({"success":true,"message":{"page":1}})",
      .is_mutating_get = true,
      .response_extra_fields = R"({"message":null})"},
     consume,
     ServiceId::kQueue},
    {{Method::kGet, "/queue/metrics", "",
      "Show the waiting messages of each queue. `more` is true beyond 10,000 queues.",
      kReadParameters, BodyKind::kNone, "",
      R"({"node_id":"node-1","total_queues":1,"queues":{"jobs":{"depth":2}},"more":false})"},
     list_queues,
     ServiceId::kQueue},
    {{.method = Method::kPost,
      .pattern = "/cache",
      .summary = "Store any JSON value in the default region.",
      .parameters = kWriteParameters,
      .body = BodyKind::kJson,
      .body_example = R"({"key":"user-7","value":"ada"})",
      .response_example = kPutResponseExample,
      .body_extra_fields = kPutExtraFields,
      .response_extra_fields = kResponseExtraFields},
     put_value<false>,
     ServiceId::kCache},
    {{.method = Method::kPost,
      .pattern = "/cache/{key...}",
      .summary = "Like POST /cache, with the key in the path.",
      .parameters = kWriteKeyParameters,
      .body = BodyKind::kJson,
      .body_example = R"({"value":"ada"})",
      .response_example = kPutResponseExample,
      .body_extra_fields = kPutExtraFields,
      .response_extra_fields = kResponseExtraFields},
     put_value<true>,
     ServiceId::kCache},
    {{.method = Method::kGet,
      .pattern = "/cache/{key...}",
      .summary =
          "Return a value, or 404. `source` is cache if this node had the value, and redis if "
          "it had to ask the leader.",
      .parameters = kReadKeyParameters,
      .response_example = R"({"key":"user-7","value":"ada","source":"cache","node_id":"node-1"})",
      .response_extra_fields = kResponseExtraFields},
     get_value,
     ServiceId::kCache},
    {{Method::kGet, "/cache/metrics", "",
      "Show this node's cache of the default region. `hit_rate` is in per cent.", kReadParameters,
      BodyKind::kNone, "",
      R"({"node_id":"node-1","metrics":{"hits":2,"misses":1,"total_requests":3,"hit_rate":66.67,)"
      R"("current_size":1,"capacity":100000}})"},
     get_cache_metrics,
     ServiceId::kCache},
    {{Method::kDelete, "/cache/{key...}", "", "Delete a value. A missing value is not an error.",
      kWriteKeyParameters, BodyKind::kNone, "", R"({"success":true,"key":"user-7"})"},
     delete_value,
     ServiceId::kCache},
};

void write_error(std::string_view message, JsonWriter& json) {
  json.field("success", false).field("message", message);
}

}  // namespace
}  // namespace sync_locust

const LegacySystem kSyncLocust{"Compatibility: Distributed Synchronization System (Locust test)",
                               sync_locust::kRoutes, sync_locust::write_error};

}  // namespace quorate::compat
