// SPDX-License-Identifier: Apache-2.0
#include "http/bind_verbs.h"

#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "base/assert.h"
#include "http/arguments.h"
#include "http/json_fields.h"
#include "verb/schema.h"

namespace quorate::http {

using verb::FieldInfo;
using verb::FieldType;
using verb::VerbInfo;

namespace {

constexpr verb::Rule kWaitRule = {.text =
                                      "How long to wait if there is no result yet, such as 20s."};
constexpr verb::Field kWaitField = {.name = "wait", .rule = kWaitRule};

constexpr ParameterDoc kFenceParameter = {
    "fence", ParameterLocation::kQuery, "string",
    "LOCK=TOKEN: reject the write if a later holder of the lock "
    "has written here. Alternative: the header Quorate-Fence."};
constexpr ParameterDoc kFenceDomainParameter = {"fence_domain", ParameterLocation::kQuery,
                                                "integer",
                                                "The domain of the lock in `fence` (default: 0)."};

// A generated route. Its RouteDoc points into these members, so the route's handler keeps this
// struct alive.
struct VerbRoute {
  const verb::AnyApi& api;
  const env::Clock& clock;
  const VerbInfo& verb;
  verb::HttpRoute http;
  std::string summary = {};
  std::vector<ParameterDoc> parameters = {};
  std::string body_example = {};
  std::string response_example = {};
};

std::string_view schema_type_of(const FieldInfo& field) {
  if (field.type == FieldType::kNumber) {
    return "integer";
  }
  if (field.type == FieldType::kFlag) {
    return "boolean";
  }
  return "string";
}

Method parse_method(std::string_view name) {
  for (const Method method : {Method::kGet, Method::kPut, Method::kDelete}) {
    if (name == name_of(method)) {
      return method;
    }
  }
  ASSERT(name == name_of(Method::kPost));
  return Method::kPost;
}

void add_parameters(VerbRoute& route, const std::vector<FieldInfo>& fields) {
  std::string body_fields;
  for (const FieldInfo& field : fields) {
    if (route.http.has_path_parameter(field.name)) {
      route.parameters.push_back(
          {field.name, ParameterLocation::kPath, "string", field.rule->text});
    } else if (route.http.is_query_parameter(field)) {
      route.parameters.push_back(
          {field.name, ParameterLocation::kQuery, schema_type_of(field), field.rule->text});
    } else {
      body_fields += (body_fields.empty() ? "\"" : ",\"") + std::string(field.name) +
                     "\":" + verb::example_of(field);
    }
  }
  if (route.verb.may_wait && !route.http.has_body()) {
    route.parameters.push_back(
        {kWaitField.name, ParameterLocation::kQuery, "string", kWaitRule.text});
  } else if (route.verb.may_wait) {
    if (body_fields.empty()) {
      body_fields += R"("wait":"20s")";
    } else {
      body_fields += R"(,"wait":"20s")";
    }
  }
  if (route.http.has_body() && !body_fields.empty()) {
    route.body_example = "{" + body_fields + "}";
  } else {
    route.body_example = "";
  }
  if (route.verb.can_be_fenced) {
    route.parameters.insert(route.parameters.end(), {kFenceParameter, kFenceDomainParameter});
  }
  if (route.verb.is_query) {
    route.parameters.insert(route.parameters.end(),
                            {kConsistencyParameter, kStalenessBoundParameter});
  } else {
    route.parameters.push_back(kIdempotencyKeyParameter);
  }
  route.parameters.push_back(kTimeoutParameter);
}

void handle_verb_request(const VerbRoute& route, const Request& request,
                         const Responder& responder) {
  Result<verb::CallOptions> options = read_options(request, route.verb);
  if (!options.ok()) {
    responder.fail(options.status());
    return;
  }
  JsonFieldSource source(request, route.http.has_body() ? JsonFieldSource::FieldLocation::kBody
                                                        : JsonFieldSource::FieldLocation::kQuery);
  if (route.verb.may_wait) {
    const Duration wait = source.duration(kWaitField).value_or(Duration());
    options->wait_until = wait == Duration() ? Instant() : route.clock.now() + wait;
  }
  const uint64_t call_id =
      route.api.call(route.verb, source, *options,
                     [responder, &clock = route.clock](const Result<verb::AnyAnswerRef>& answer,
                                                       const state::AnswerOrigin& origin) {
                       send_answer(answer, origin, clock.wall(), responder);
                     });
  // Cancel the call if the client disconnects while waiting. A call that can wait has a nonzero id.
  // `may_wait` only marks the commands that get the generic `wait` parameter above. Others, such as
  // acquiring a lock, can block too.
  const bool is_non_blocking = route.verb.may_wait && options->wait_until == Instant();
  if (call_id != 0 && !is_non_blocking) {
    cancel_on_disconnect(route.api, call_id, responder);
  }
}

void add_verb_route(std::shared_ptr<VerbRoute> route, Router& router) {
  const std::vector<FieldInfo> fields = verb::fields_of(route->verb);
  add_parameters(*route, fields);
  route->response_example = example_response(route->verb);
  const verb::Verb& verb = route->verb.verb;
  route->summary.append(verb.text).append(verb.details.empty() ? "" : " ").append(verb.details);
  const Method method = parse_method(route->http.method);
  const RouteDoc doc = {.method = method,
                        .pattern = route->http.pattern,
                        .group = route->api.name().title,
                        .summary = route->summary,
                        .parameters = route->parameters,
                        .body = route->body_example.empty() ? BodyKind::kNone : BodyKind::kJson,
                        .body_example = route->body_example,
                        .response_example = route->response_example,
                        .may_block = route->verb.may_wait || verb.may_block,
                        .is_read_only_post = route->verb.is_query && method == Method::kPost,
                        .is_administrative = route->verb.is_administrative(),
                        .is_destructive = route->verb.is_destructive(),
                        .audience = verb.audience,
                        .service = route->api.service()};
  router.add(doc, [route, doc](const Request& request, const Responder& responder) {
    const Status status = check_query(request, doc.parameters);
    if (status.ok()) {
      handle_verb_request(*route, request, responder);
    } else {
      responder.fail(status);
    }
  });
}

}  // namespace

void bind_verbs(const verb::AnyApi& api, const env::Clock& clock, Router& router) {
  for (const VerbInfo& verb : api.verbs()) {
    if (!verb::has_generated_route(verb.verb)) {
      continue;
    }
    add_verb_route(
        std::make_shared<VerbRoute>(VerbRoute{.api = api,
                                              .clock = clock,
                                              .verb = verb,
                                              .http = verb::http_route_of(api.name(), verb)}),
        router);
  }
}

std::string example_response(const VerbInfo& verb) {
  std::string example;
  JsonWriter json(example);
  JsonFieldSink sink(json, Stamp(), JsonFieldSink::Kind::kExample);
  json.begin_object();
  verb.write_example(sink);
  json.end_object();
  return example;
}

Result<verb::CallOptions> read_options(const Request& request, const VerbInfo& verb) {
  const Result<CallOptions> common_options = read_call_options(request);
  RETURN_IF_ERROR(common_options);
  verb::CallOptions options = {.timeout = common_options->timeout,
                               .caller = common_options->caller,
                               .key = common_options->key};
  if (verb.can_be_fenced) {
    const Result<verb::Fence> fence = read_fence(request);
    RETURN_IF_ERROR(fence);
    options.fence = *fence;
  }
  if (verb.is_query) {
    const Result<state::ReadMode> mode = parse_read_mode(request);
    RETURN_IF_ERROR(mode);
    options.mode = *mode;
  }
  return options;
}

void send_answer(const Result<verb::AnyAnswerRef>& answer, const state::AnswerOrigin& origin,
                 Stamp now, const Responder& responder) {
  if (!answer.ok()) {
    fail_with_origin(responder, answer.status(), origin);
    return;
  }
  Response response;
  response.body.reserve(256);  // enough for most answers
  JsonWriter json(response.body);
  JsonFieldSink sink(json, now);
  json.begin_object();
  answer->print(sink);
  json.end_object();
  response.body += '\n';
  add_origin_headers(origin, response);
  responder.send(std::move(response));
}

void cancel_on_disconnect(const verb::AnyApi& api, uint64_t call_id, const Responder& responder) {
  responder.on_disconnect([&api, call_id, responder] {
    api.cancel(call_id);
    responder.fail(Status(Code::kUnavailable, "this node is stopping, so the wait was cancelled"));
  });
}

}  // namespace quorate::http
