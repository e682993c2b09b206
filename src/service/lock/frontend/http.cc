// SPDX-License-Identifier: Apache-2.0
#include "service/lock/frontend/protocols.h"

#include <memory>
#include <utility>

#include "http/arguments.h"
#include "http/bind_verbs.h"
#include "http/json_fields.h"
#include "service/lock/frontend/http_watch.h"
#include "service/lock/state.h"

namespace quorate::http {

namespace lock = service::lock;

namespace {

using Item = lock::Acquire::Item;

struct LockRouteContext {
  lock::Api& api;
  const env::Clock& clock;
  verb::AnyApi any_api;
  std::shared_ptr<LockWatches> watches;
};

// Responds when the lock request has been granted or has failed. If the client disconnects earlier,
// the request is cancelled.
template <class V>
Status run_verb(LockRouteContext& context, const V& verb, const Request& request,
                const Responder& responder) {
  const Result<CallOptions> options = read_call_options(request);
  RETURN_IF_ERROR(options);
  const uint64_t wait_id = context.api.call(
      verb, {.timeout = options->timeout, .caller = options->caller, .key = options->key},
      response_callback<typename V::Answer>(responder, context.clock));
  if (wait_id != 0) {
    cancel_on_disconnect(context.any_api, wait_id, responder);
  }
  return Status::success();
}

// Acquires a single lock. The fields of the lock (name, mode, permits) are at the top level of the
// request instead of in a "locks" array.
Status acquire_one(LockRouteContext& context, const Request& request, const Responder& responder) {
  JsonFieldSource source(request, JsonFieldSource::FieldLocation::kBody);
  verb::RequestFieldReader input(source);
  lock::Acquire acquire;
  Item::Input item;
  input("", acquire.owner);
  input("", item);
  lock::Acquire::option_fields(acquire, input);
  RETURN_IF_ERROR(source.finish());
  acquire.items = {item.value()};
  return run_verb(context, acquire, request, responder);
}

Status watch(LockRouteContext& context, const Request& request, const Responder& responder) {
  return context.watches->watch(request, responder);
}

// ---- the route table ----------------------------------------------------------------------------

constexpr ParameterDoc kNameParameter = {"name", ParameterLocation::kPath, "string",
                                         "Any bytes, percent-encoded; slashes need no encoding."};
constexpr ParameterDoc kDomainParameter = {"domain", ParameterLocation::kQuery, "integer",
                                           lock::kDomain.text};

constexpr ParameterDoc kLockParameters[] = {kNameParameter, kDomainParameter,
                                            kIdempotencyKeyParameter, kTimeoutParameter};
constexpr ParameterDoc kLockWatchParameters[] = {
    {"name", ParameterLocation::kQuery, "string",
     "Watches one lock, with its holders and waiters."},
    {"prefix", ParameterLocation::kQuery, "string",
     "Watches all locks whose names begin with this prefix."},
    {"format", ParameterLocation::kQuery, "string",
     "'lines' for JSON lines (default), or 'events' for server-sent events."},
    kDomainParameter,
    {"Accept", ParameterLocation::kHeader, "string",
     "text/event-stream is the same as format=events."}};

constexpr std::string_view kGrantedResponseExample =
    R"({"granted":true,"token":17,"lease_end_ms":1700000033750,"lease_left_ms":33750})";

constexpr RouteDefinition<LockRouteContext> kRoutes[] = {
    {as_blocking(
         {Method::kPost, "/v1/locks/{name...}/acquire", lock::State::kName.title,
          "Take a lock. `mode` is exclusive (default), shared, or permits. Use permits for a "
          "semaphore, and set `limit` to its total number of permits. If the lock is not free, the "
          "request fails with precondition_failed. If `wait` is set, the request instead waits up "
          "to that long for the lock, and then fails with timeout. A wait that would cause a "
          "deadlock fails with deadlock and details.cycle. An unknown owner is created, and exists "
          "until it releases its last lock. Closing the connection cancels the wait.",
          kLockParameters, BodyKind::kJson,
          R"({"owner":"worker-7","mode":"exclusive","wait":"5s","lease":"30s"})",
          kGrantedResponseExample, RouteAccess::kAuthenticated,
          R"({"permits":2,"limit":10,"background":false,"ticket":18})"}),
     acquire_one},
    {as_streaming(
         {Method::kGet, "/v1/locks:watch", lock::State::kName.title,
          "Streams the state of one lock, or of all locks with a prefix, as JSON lines or "
          "server-sent events. A `lock` event has the new state of a lock that is in use. A "
          "`free` event names a lock that is no longer in use. The `ready` event follows the "
          "initial states. A state that lasts only briefly may be skipped.",
          kLockWatchParameters, BodyKind::kNone, "",
          R"({"type":"lock","name":"a","mode":"exclusive","holders":1,"waiters":0,)"
          R"("owner":"worker-7","token":17})"}),
     watch},
};

}  // namespace

void bind_lock(const ServiceDependencies& dependencies, Router& router) {
  lock::Api& api = verb::api_of<lock::State>(dependencies.services);
  add_routes(kRoutes,
             std::make_shared<LockRouteContext>(LockRouteContext{
                 api, dependencies.clock, verb::AnyApi(api),
                 std::make_shared<LockWatches>(api, dependencies.clock, dependencies.timer)}),
             state::ServiceId::kLock, router);
}

}  // namespace quorate::http
