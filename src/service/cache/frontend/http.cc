// SPDX-License-Identifier: Apache-2.0
#include "service/cache/frontend/protocols.h"

#include <memory>
#include <string>
#include <utility>

#include "http/arguments.h"
#include "http/bind_verbs.h"
#include "service/cache/caches.h"

namespace quorate::http {
namespace {

namespace cache = service::cache;
using state::AnswerOrigin;

struct RouteContext {
  cache::Caches& caches;
  const env::Clock& clock;
};

Status get(RouteContext& context, const Request& request, const Responder& responder) {
  const Result<CallOptions> options = read_call_options(request);
  RETURN_IF_ERROR(options);
  const cache::Get verb{request.path_parameter("region"), request.path_parameter("key")};
  context.caches.call(verb, {.timeout = options->timeout, .caller = options->caller},
                      [responder](const Result<cache::Entry>& entry, const AnswerOrigin& origin) {
                        if (!entry.ok()) {
                          fail_with_origin(responder, entry.status(), origin);
                          return;
                        }
                        Response response;
                        response.content_type = "application/octet-stream";
                        response.body = entry->value;
                        response.headers.emplace_back("Quorate-Version",
                                                      std::to_string(entry->version));
                        add_origin_headers(origin, response);
                        responder.send(std::move(response));
                      });
  return Status::success();
}

Status put(RouteContext& context, const Request& request, const Responder& responder) {
  const Result<CallOptions> options = read_call_options(request);
  RETURN_IF_ERROR(options);
  const auto text = request.query_value("ttl");
  const Result<Duration> ttl = text ? parse_duration(*text, "ttl") : Result<Duration>(Duration());
  RETURN_IF_ERROR(ttl);
  context.caches.call(cache::Put{request.path_parameter("region"), request.path_parameter("key"),
                                 request.body, *ttl},
                      {.timeout = options->timeout, .caller = options->caller, .key = options->key},
                      response_callback<cache::PutResult>(responder, context.clock));
  return Status::success();
}

Status remove(RouteContext& context, const Request& request, const Responder& responder) {
  const Result<CallOptions> options = read_call_options(request);
  RETURN_IF_ERROR(options);
  context.caches.call(
      cache::Delete{request.path_parameter("region"), {request.path_parameter("key")}},
      {.timeout = options->timeout, .caller = options->caller, .key = options->key},
      response_callback<cache::CountResult>(responder, context.clock));
  return Status::success();
}

constexpr ParameterDoc kRegionParameter = {"region", ParameterLocation::kPath, "string",
                                           cache::kRegion.text};
constexpr ParameterDoc kCacheKeyParameter = {
    "key", ParameterLocation::kPath, "string",
    "Any bytes, percent-encoded; slashes need no encoding."};
constexpr ParameterDoc kTtlParameter = {"ttl", ParameterLocation::kQuery, "string",
                                        cache::kTtl.text};

constexpr ParameterDoc kGetParameters[] = {kRegionParameter, kCacheKeyParameter, kTimeoutParameter};
constexpr ParameterDoc kPutParameters[] = {kRegionParameter, kCacheKeyParameter, kTtlParameter,
                                           kIdempotencyKeyParameter, kTimeoutParameter};
constexpr ParameterDoc kDeleteParameters[] = {kRegionParameter, kCacheKeyParameter,
                                              kIdempotencyKeyParameter, kTimeoutParameter};

constexpr std::string_view kGroup = "Caches";
constexpr std::string_view kPutResponseExample = R"({"version":1})";

constexpr RouteDefinition<RouteContext> kRoutes[] = {
    {{Method::kGet, "/v1/caches/{region}/{key...}", kGroup,
      "Return the current raw value, from the node's memory if it is cached there.", kGetParameters,
      BodyKind::kNone, "", "ada", RouteAccess::kAuthenticated, "", true},
     get},
    {{Method::kPut, "/v1/caches/{region}/{key...}", kGroup,
      "Store the body. Once the request has succeeded, no node serves the old value.",
      kPutParameters, BodyKind::kRaw, "ada", kPutResponseExample},
     put},
    {{Method::kDelete, "/v1/caches/{region}/{key...}", kGroup,
      "Delete a value. A missing value is not an error.", kDeleteParameters, BodyKind::kNone, "",
      R"({"count":1})"},
     remove},
};

}  // namespace

void bind_cache(const ServiceDependencies& dependencies, Router& router) {
  cache::Caches& caches = verb::api_of<cache::Verbs>(dependencies.services);
  add_routes(kRoutes, std::make_shared<RouteContext>(RouteContext{caches, dependencies.clock}),
             state::ServiceId::kCache, router);
}

}  // namespace quorate::http
