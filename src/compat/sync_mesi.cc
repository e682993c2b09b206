// SPDX-License-Identifier: Apache-2.0
// The routes that the Distributed Synchronization System with the MESI cache specifies: locks that
// wait, queues with acknowledgements, and a cache.
#include "base/text.h"
#include "compat/route.h"

namespace quorate::compat {
namespace sync_mesi {
namespace {

constexpr Duration kWaitDefault = Duration::seconds(30);

// Returns a callback that responds with {"success": ...}. An error with one of the codes is an
// ordinary outcome in the original, so it is sent with 200.
template <Code... kExpectedErrors>
auto respond_success(const Call& call) {
  return [call](const auto& result, const AnswerOrigin& origin) {
    if (!result.ok() && ((result.status().code() != kExpectedErrors) && ...)) {
      return call.fail(result.status(), origin);
    }
    call.send([&](JsonWriter& json) {
      json.field("success", result.ok());
      if (!result.ok()) {
        http::write_bytes("message", result.status().message(), json);
      }
    });
  };
}

// ---- locks --------------------------------------------------------------------------------------

Status acquire(const Call& call) {
  http::FirstErrorCollector errors;
  const JsonBody body = errors(
      JsonBody::parse(call.request().body, {"resource_id", "client_id", "lock_type", "timeout"}));
  const std::string_view type = errors(body.nonempty_string("lock_type"));
  const lock::Acquire command{
      .owner = {.owner = errors(body.nonempty_string("client_id"))},
      .items = {{errors(body.nonempty_string("resource_id")),
                 type == "shared" ? lock::Mode::kShared : lock::Mode::kExclusive}},
      .wait = errors(http::duration_field(body.fields(), "timeout")).value_or(kWaitDefault),
      .lease = kLockLease};
  RETURN_IF_ERROR(errors.status());
  if (type != "shared" && type != "exclusive") {
    return http::invalid_argument_error("'lock_type' must be shared or exclusive");
  }
  const uint64_t wait_id = call.backend.locks.call(
      command, call.options(),
      respond_success<Code::kPreconditionFailed, Code::kTimeout, Code::kDeadlock>(call));
  if (wait_id != 0) {
    call.responder.on_disconnect([call, wait_id] {
      call.backend.locks.cancel_call(wait_id);
      call.fail(Status(Code::kUnavailable, "the wait was cancelled"));
    });
  }
  return Status::success();
}

Status release(const Call& call) {
  http::FirstErrorCollector errors;
  const JsonBody body = errors(JsonBody::parse(call.request().body, {"resource_id", "client_id"}));
  const lock::Release command{.owner = {.owner = errors(body.nonempty_string("client_id"))},
                              .name = errors(body.nonempty_string("resource_id")),
                              .count = 0};
  RETURN_IF_ERROR(errors.status());
  call.backend.locks.call(
      command, call.options(),
      respond_success<Code::kNotFound, Code::kLeaseLost, Code::kPreconditionFailed>(call));
  return Status::success();
}

Status get_lock(const Call& call) {
  const auto respond = call.respond_with([call](const lock::LockDetails& lock, JsonWriter& json) {
    json.field("resource_id", json_name(call.path_parameter("resource_id")));
    if (!lock.holders.empty()) {
      json.field("lock_type",
                 lock.holders[0].mode == lock::Mode::kExclusive ? "exclusive" : "shared");
    }
    json.key("holders").begin_array();
    for (const lock::Holder& holder : lock.holders) {
      json.text(json_name(holder.owner));
    }
    json.end_array().field("waiting_count", lock.waiter_count);
  });
  call.backend.locks.call(
      lock::Info{.name = call.path_parameter("resource_id")}, call.options(),
      [respond](const Result<lock::LockDetails>& lock, const AnswerOrigin& origin) {
        const bool is_free = lock.status().code() == Code::kNotFound;
        respond(is_free ? Result<lock::LockDetails>(lock::LockDetails()) : lock, origin);
      });
  return Status::success();
}

// ---- queues -------------------------------------------------------------------------------------

Status enqueue(const Call& call) {
  http::FirstErrorCollector errors;
  const JsonBody body = errors(JsonBody::parse(call.request().body, {"queue_name", "message"}));
  const queue::Produce command{errors(body.nonempty_string("queue_name")),
                               {{errors(body.raw("message"))}}};
  RETURN_IF_ERROR(errors.status());
  call.backend.queues.call(
      command, call.options(),
      call.respond_with([](const queue::ProduceResult& produced, JsonWriter& json) {
        json.field("success", true);
        json.field("message_id", std::to_string(produced.messages.front().id.value()));
      }));
  return Status::success();
}

// An acknowledgement names no queue, so the id of a delivered message is "RECEIPT:QUEUE".
Status dequeue(const Call& call) {
  http::FirstErrorCollector errors;
  const JsonBody body = errors(JsonBody::parse(call.request().body, {"queue_name", "consumer_id"}));
  const std::string name(errors(body.nonempty_string("queue_name")));
  RETURN_IF_ERROR(errors.status());
  const auto write = [name](const queue::ConsumeResult& delivered, JsonWriter& json) {
    json.field("success", !delivered.messages.empty()).key("message");
    if (delivered.messages.empty()) {
      json.null();
      return;
    }
    const queue::MessageView& message = delivered.messages.front();
    json.begin_object().field("message_id", text_of(delivered.receipt_of(message)) + ":" + name);
    write_value("payload", message.body, json);
    write_double("timestamp", static_cast<double>(message.produced_at.millis()) / 1e3, json);
    json.field("retries", message.deliveries - 1).end_object();
  };
  call.backend.queues.call(queue::Consume{.queue = name}, call.options(), call.respond_with(write));
  return Status::success();
}

Status ack(const Call& call) {
  http::FirstErrorCollector errors;
  const JsonBody body = errors(JsonBody::parse(call.request().body, {"message_id"}));
  const std::string_view id = errors(body.nonempty_string("message_id"));
  RETURN_IF_ERROR(errors.status());
  const auto respond = respond_success<Code::kNotFound, Code::kLeaseLost>(call);
  const size_t colon = id.find(':');
  const Result<queue::Receipt> receipt = queue::Receipt::parse(id.substr(0, colon));
  if (colon == std::string_view::npos || !receipt.ok()) {
    const Status unknown(Code::kNotFound, "'message_id' must be the id from a dequeue");
    respond(Result<queue::ReceiptBatchResult>(unknown), {});
    return Status::success();
  }
  call.backend.queues.call(queue::Ack{id.substr(colon + 1), {*receipt}}, call.options(), respond);
  return Status::success();
}

// ---- the cache ----------------------------------------------------------------------------------

// The node that answers has a valid copy in its replica, although it keeps no cache line.
Status get_value(const Call& call) {
  call.backend.caches.call(cache::Get{kDefaultRegion, call.path_parameter("key")}, call.options(),
                           [call](const Result<cache::Entry>& entry, const AnswerOrigin& origin) {
                             if (!entry.ok()) {
                               return call.fail(entry.status(), origin);
                             }
                             const bool has_copy =
                                 origin.node == call.backend.admin.node_id() ||
                                 call.backend.caches.is_cached({}, call.path_parameter("key"));
                             call.send([&](JsonWriter& json) {
                               write_value("value", entry->value, json.field("found", true));
                               json.field("state", has_copy ? "S" : "I");
                             });
                           });
  return Status::success();
}

Status put_value(const Call& call) {
  http::FirstErrorCollector errors;
  const JsonBody body = errors(JsonBody::parse(call.request().body, {"key", "value"}));
  const cache::Put command{kDefaultRegion, errors(body.nonempty_string("key")),
                           errors(body.raw("value"))};
  RETURN_IF_ERROR(errors.status());
  call.backend.caches.call(command, call.options(), respond_success<>(call));
  return Status::success();
}

Status invalidate(const Call& call) {
  http::FirstErrorCollector errors;
  const JsonBody body = errors(JsonBody::parse(call.request().body, {"key"}));
  const cache::Delete command{kDefaultRegion, {errors(body.nonempty_string("key"))}};
  RETURN_IF_ERROR(errors.status());
  call.backend.caches.call(command, call.options(), respond_success<>(call));
  return Status::success();
}

Status get_cache_stats(const Call& call) {
  const auto write = [call](const cache::RegionInfo& region, JsonWriter& json) {
    const cache::RegionUsageStats usage = call.backend.caches.local_usage({});
    const auto reads = static_cast<double>(std::max<uint64_t>(usage.hits + usage.misses, 1));
    json.field("hits", usage.hits).field("misses", usage.misses);
    write_double("hit_rate", static_cast<double>(usage.hits) / reads, json);
    json.field("size", usage.entries).field("capacity", region.entries_max);
  };
  call.backend.caches.call(cache::Info{kDefaultRegion}, call.options(), call.respond_with(write));
  return Status::success();
}

constexpr ParameterDoc kReadLockParameters[] = {
    {"resource_id", ParameterLocation::kPath, "string", "Name of the lock."},
    http::kTimeoutParameter};
constexpr ParameterDoc kReadKeyParameters[] = {
    {"key", ParameterLocation::kPath, "string", "A key of the default region."},
    http::kTimeoutParameter};
constexpr std::string_view kSuccessExample = R"({"success":true})";
constexpr http::RouteAccess kAuthenticated = http::RouteAccess::kAuthenticated;

constexpr Route kRoutes[] = {
    {http::as_blocking(
         {Method::kPost, "/api/lock/acquire", "",
          "Take a shared or exclusive lock for at most a day. Waits up to `timeout` seconds "
          "(default: 30), and then responds with success false and a message.",
          kWriteParameters, BodyKind::kJson,
          R"({"resource_id":"report","client_id":"ada","lock_type":"shared","timeout":5})",
          kSuccessExample}),
     acquire, ServiceId::kLock},
    {{Method::kGet, "/api/lock/status/{resource_id...}", "", "Show the holders of a lock.",
      kReadLockParameters, BodyKind::kNone, "",
      R"({"resource_id":"report","lock_type":"shared","holders":["ada"],"waiting_count":0})"},
     get_lock,
     ServiceId::kLock},
    {{Method::kPost, "/api/lock/release", "", "Release a lock.", kWriteParameters, BodyKind::kJson,
      R"({"resource_id":"report","client_id":"ada"})", kSuccessExample},
     release,
     ServiceId::kLock},
    {{Method::kPost, "/api/queue/enqueue", "", "Send any JSON value as a message.",
      kWriteParameters, BodyKind::kJson, R"({"queue_name":"jobs","message":{"page":1}})",
      R"({"success":true,"message_id":"17"})", kAuthenticated, R"({"message":null})"},
     enqueue,
     ServiceId::kQueue},
    {{.method = Method::kPost,
      .pattern = "/api/queue/dequeue",
      .summary = "Lease a message; `message` is null if there is none. It is delivered again "
                 "unless its message_id is acknowledged within the queue's lease (default: 30s).",
      .parameters = kWriteParameters,
      .body = BodyKind::kJson,
      .body_example = R"({"queue_name":"jobs","consumer_id":"ada"})",
      .response_example = R"({"success":true,"message":{"message_id":"1-17-1:jobs",)"
                          R"("payload":{"page":1},"timestamp":1700000000.5,"retries":0}})",
      .response_extra_fields = R"({"message":null})"},
     dequeue,
     ServiceId::kQueue},
    {{Method::kPost, "/api/queue/ack", "", "Remove a message, by the message_id of its dequeue.",
      kWriteParameters, BodyKind::kJson, R"({"message_id":"1-17-1:jobs"})", kSuccessExample},
     ack,
     ServiceId::kQueue},
    {{Method::kPost, "/api/cache/put", "", "Store any JSON value in the default region.",
      kWriteParameters, BodyKind::kJson, R"({"key":"user-7","value":"ada"})", kSuccessExample,
      kAuthenticated, R"({"value":null})"},
     put_value,
     ServiceId::kCache},
    {{.method = Method::kGet,
      .pattern = "/api/cache/get/{key...}",
      .summary = "Return a value, or 404. `state` is S if this node now has a valid copy, else I.",
      .parameters = kReadKeyParameters,
      .response_example = R"({"found":true,"value":"ada","state":"S"})",
      .response_extra_fields = R"({"value":null})"},
     get_value,
     ServiceId::kCache},
    {{Method::kPost, "/api/cache/invalidate", "", "Delete a value on all nodes.", kWriteParameters,
      BodyKind::kJson, R"({"key":"user-7"})", kSuccessExample},
     invalidate,
     ServiceId::kCache},
    {{Method::kGet, "/api/cache/stats", "", "Show this node's cache of the default region.",
      kReadParameters, BodyKind::kNone, "",
      R"({"hits":3,"misses":1,"hit_rate":0.75,"size":1,"capacity":100000})"},
     get_cache_stats,
     ServiceId::kCache},
};

void write_error(std::string_view message, JsonWriter& json) {
  json.field("success", false).field("message", message);
}

}  // namespace
}  // namespace sync_mesi

const LegacySystem kSyncMesi{"Compatibility: Distributed Synchronization System (MESI cache)",
                             sync_mesi::kRoutes, sync_mesi::write_error};

}  // namespace quorate::compat
