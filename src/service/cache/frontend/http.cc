// SPDX-License-Identifier: Apache-2.0
#include "service/cache/frontend/protocols.h"

#include <boost/json/serialize.hpp>
#include <memory>
#include <string>
#include <utility>

#include "http/arguments.h"
#include "http/bind_verbs.h"
#include "http/json_fields.h"
#include "service/cache/caches.h"

namespace quorate::http {
namespace {

namespace cache = service::cache;
using state::AnswerOrigin;

constexpr std::string_view kDefaultRegion = Caller::kDefaultScopeName;

struct RouteContext {
  cache::Caches& caches;
  const env::Clock& clock;
};

// Returns the region that the URL path names. The legacy routes name none, and use the default.
std::string_view region_of(const Request& request) {
  constexpr size_t kRegionAndKey = 2;
  if (request.path_parameters.size() < kRegionAndKey) {
    return kDefaultRegion;
  }
  return request.path_parameter("region");
}

Status get(RouteContext& context, const Request& request, const Responder& responder) {
  const Result<CallOptions> options = read_call_options(request);
  RETURN_IF_ERROR(options);
  const cache::Get verb{region_of(request), request.path_parameter("key")};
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
  context.caches.call(
      cache::Put{region_of(request), request.path_parameter("key"), request.body, *ttl},
      {.timeout = options->timeout, .caller = options->caller, .key = options->key},
      response_callback<cache::PutResult>(responder, context.clock));
  return Status::success();
}

Status remove(RouteContext& context, const Request& request, const Responder& responder) {
  const Result<CallOptions> options = read_call_options(request);
  RETURN_IF_ERROR(options);
  context.caches.call(cache::Delete{region_of(request), {request.path_parameter("key")}},
                      {.timeout = options->timeout, .caller = options->caller, .key = options->key},
                      response_callback<cache::CountResult>(responder, context.clock));
  return Status::success();
}

// Returns the unparsed JSON text of the value of field number `position`. REQUIRES: `object` is a
// valid JSON object with more than `position` fields.
std::string_view raw_json_field(std::string_view object, size_t position) {
  constexpr std::string_view kSpace = " \t\r\n";
  size_t begin = 0;
  size_t depth = 0;
  bool is_in_string = false;
  for (size_t at = 0;; ++at) {
    const char c = object[at];
    if (is_in_string) {
      if (c == '\\') {
        ++at;
      }
      is_in_string = c != '"';
    } else if (depth == 1 && c == ':') {
      begin = object.find_first_not_of(kSpace, at + 1);
    } else if (depth == 1 && (c == ',' || c == '}') && position-- == 0) {
      return object.substr(begin, object.find_last_not_of(kSpace, at - 1) + 1 - begin);
    } else {
      is_in_string = c == '"';
      if (c == '{' || c == '[') {
        ++depth;
      }
      if (c == '}' || c == ']') {
        --depth;
      }
    }
  }
}

// Returns the JSON body with its field "value" converted to a string, so that 12 becomes "12". The
// string holds the value exactly as the client wrote it, because parsing and serializing the value
// would round large numbers.
Result<std::string> with_string_value(std::string_view body) {
  Result<boost::json::object> object = parse_object(body);
  RETURN_IF_ERROR(object);
  const auto field = object->find("value");
  if (field == object->end() || field->value().is_string()) {
    return std::string(body);
  }
  const std::string_view text = raw_json_field(body, static_cast<size_t>(field - object->begin()));
  const auto begin = static_cast<size_t>(text.data() - body.data());
  return std::string(body).replace(
      begin, text.size(),
      boost::json::serialize(boost::json::string_view(text.data(), text.size())));
}

// The legacy route POST /cache, whose body is like {"key": "a", "value": "1", "ttl": "30s"}.
Status legacy_put(RouteContext& context, const Request& request, const Responder& responder) {
  const Result<CallOptions> options = read_call_options(request);
  RETURN_IF_ERROR(options);
  const Result<std::string> body = with_string_value(request.body);
  RETURN_IF_ERROR(body);
  Request converted = request;
  converted.body = *body;
  JsonFieldSource source(converted, JsonFieldSource::FieldLocation::kBody);
  verb::RequestFieldReader input(source);
  cache::PutMany::Item item;
  cache::PutMany::Item::fields(item, input);
  RETURN_IF_ERROR(source.finish());
  context.caches.call(cache::Put{kDefaultRegion, item.key, item.value, item.ttl},
                      {.timeout = options->timeout, .caller = options->caller, .key = options->key},
                      response_callback<cache::PutResult>(responder, context.clock));
  return Status::success();
}

constexpr ParameterDoc kRegionName = {"region", ParameterLocation::kPath, "string",
                                      cache::kRegion.text};
constexpr ParameterDoc kKeyName = {"key", ParameterLocation::kPath, "string",
                                   "Any bytes, percent-encoded; slashes need no encoding."};
constexpr ParameterDoc kTtlText = {"ttl", ParameterLocation::kQuery, "string", cache::kTtl.text};

constexpr ParameterDoc kGet[] = {kRegionName, kKeyName, kTimeoutParameter};
constexpr ParameterDoc kPut[] = {kRegionName, kKeyName, kTtlText, kKeyParameter, kTimeoutParameter};
constexpr ParameterDoc kDelete[] = {kRegionName, kKeyName, kKeyParameter, kTimeoutParameter};
constexpr ParameterDoc kLegacyGetParameters[] = {kKeyName, kTimeoutParameter};
constexpr ParameterDoc kLegacyPutParameters[] = {kKeyParameter, kTimeoutParameter};

constexpr std::string_view kGroup = "Caches";
constexpr std::string_view kPutResponseExample = R"({"version":1})";

constexpr RouteDefinition<RouteContext> kRows[] = {
    {{Method::kGet, "/v1/caches/{region}/{key...}", kGroup,
      "Return the current raw value, from the node's memory if it is cached there.", kGet,
      BodyKind::kNone, "", "ada", RouteAccess::kKnown, "", true},
     get},
    {{Method::kPut, "/v1/caches/{region}/{key...}", kGroup,
      "Store the body. Once the request has succeeded, no node serves the old value.", kPut,
      BodyKind::kRaw, "ada", kPutResponseExample},
     put},
    {{Method::kDelete, "/v1/caches/{region}/{key...}", kGroup,
      "Delete a value. A missing value is not an error.", kDelete, BodyKind::kNone, "",
      R"({"count":1})"},
     remove},
    {{Method::kGet, "/cache/{key...}", kGroup,
      "Compatibility route: return the value of a key in the default region.", kLegacyGetParameters,
      BodyKind::kNone, "", "ada", RouteAccess::kKnown, "", true},
     get},
    {{Method::kPost, "/cache", kGroup, "Compatibility route: store a value in the default region.",
      kLegacyPutParameters, BodyKind::kJson, R"({"key":"user-7","value":"ada"})",
      kPutResponseExample, RouteAccess::kKnown, R"({"ttl":"10m"})"},
     legacy_put},
};

}  // namespace

void bind_cache(const ServiceDependencies& dependencies, Router& router) {
  cache::Caches& caches = verb::api_of<cache::Verbs>(dependencies.services);
  add_routes(kRows, std::make_shared<RouteContext>(RouteContext{caches, dependencies.clock}),
             router);
}

}  // namespace quorate::http
