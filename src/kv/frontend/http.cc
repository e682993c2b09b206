// SPDX-License-Identifier: Apache-2.0
// The HTTP endpoints of the key-value service. Each operation needs one KvRoute in the route table
// below. Its path, fields, response and documentation are derived from the operation's declaration
// (kv/verbs/request_builder.h, kv/verbs/http_bodies.h).
#include "kv/frontend/http.h"

#include <algorithm>
#include <array>
#include <deque>
#include <map>
#include <memory>

#include "base/hash.h"
#include "base/limits.h"
#include "base/text.h"
#include "env/clock.h"
#include "http/arguments.h"
#include "http/bind_verbs.h"
#include "kv/client/api.h"
#include "kv/frontend/elements.h"
#include "kv/frontend/http_arguments.h"
#include "kv/frontend/http_watch.h"
#include "redis/wire/reply.h"

namespace quorate::http {

// An HTTP request together with the keyspace that it addresses. Its query parameters have already
// been validated for its route.
struct KeyspaceRequest {
  const Request& request;
  kv::KeyspaceId keyspace;
};

// Adds ETag, and the headers with the type, version and expiry.
void add_item_headers(const kv::Item& item, Response& response);

// Builds a response whose body is a JSON object. The methods are noinline to keep the binary small:
// inlining would copy them into the handler of every route.
class JsonResponseBuilder {
 public:
  [[gnu::noinline]] JsonResponseBuilder() {
    response_.body.reserve(64);  // enough for most writes
    json_.begin_object();
  }
  [[gnu::noinline]] ~JsonResponseBuilder() = default;

  [[nodiscard]] JsonWriter& json() { return json_; }
  [[gnu::noinline]] void send(const Responder& responder, const state::AnswerOrigin& origin) {
    json_.end_object();
    response_.body += '\n';
    add_origin_headers(origin, response_);
    responder.send(std::move(response_));
  }

 private:
  Response response_;
  JsonWriter json_{response_.body};
};

class KeyHandlers {
 public:
  explicit KeyHandlers(const KvDependencies& dependencies)
      : api_(dependencies.api),
        clock_(dependencies.clock),
        watches_(std::make_shared<HttpKeyWatches>(dependencies.api, dependencies.clock,
                                                  dependencies.timer)),
        pending_batches_(dependencies.pending_batches) {}

  // The generic handler: reads the command or query V from the request, and runs it. `kCall` is the
  // member function of kv::Api that runs it; the default is write().
  template <class V, auto kCall = nullptr>
  [[nodiscard]] Status handle_verb(const KeyspaceRequest& request, const Responder& responder);
  // Like declared<kv::Put>(), with a fast path for a request that has only a key and a value.
  [[nodiscard]] Status put(const KeyspaceRequest& request, const Responder& responder);

  [[nodiscard]] Status get(const KeyspaceRequest& request, const Responder& responder);
  [[nodiscard]] Status run_redis_commands(const KeyspaceRequest& request,
                                          const Responder& responder);
  [[nodiscard]] Status txn(const KeyspaceRequest& request, const Responder& responder);
  [[nodiscard]] Status watch(const KeyspaceRequest& request, const Responder& responder) {
    return watches_->watch(request.keyspace, request.request, responder);
  }

 private:
  // Reads a key of any type, and responds. `get.key` must point into the request that `responder`
  // keeps alive.
  void get_any_type(const kv::Get& get, const kv::ReadOptions& options, const Responder& responder);
  void send_item(const kv::Get& get, const Responder& responder, Status status,
                 const kv::Item& item, const state::AnswerOrigin& origin);
  // Responds with a page of a collection. REQUIRES: the client has read access to the key.
  [[nodiscard]] Status send_collection_page(const KeyspaceRequest& request, const kv::Item& item,
                                            const Responder& responder);
  // Returns a callback that sends an operation's result or error to the client. The function
  // `write` converts a successful result to JSON fields.
  template <class T, class Write>
  auto respond_with(const Responder& responder, Write write) const;

  kv::Api& api_;
  const env::Clock& clock_;
  std::shared_ptr<HttpKeyWatches> watches_;
  const std::shared_ptr<PendingRedisBatches> pending_batches_;
};

template <class T, class Write>
auto KeyHandlers::respond_with(const Responder& responder, Write write) const {
  return [responder, write = std::move(write), this](const Result<T>& fields,
                                                     const state::AnswerOrigin& origin) {
    if (!fields.ok()) {
      fail_with_origin(responder, fields.status(), origin);
      return;
    }
    JsonResponseBuilder response;
    write(*fields, response.json(), clock_.wall());
    response.send(responder, origin);
  };
}

namespace {

// Returns a function that writes the answer to this command or query as the fields of a JSON
// response.
template <class V>
auto json_writer_for(const V& verb) {
  return [response_options = kv::response_options_of(verb)](const typename V::Answer& answer,
                                                            JsonWriter& json, Stamp now) {
    write_fields(kv::response_of<V>(answer, response_options), now, json);
  };
}

// ---- requests -----------------------------------------------------------------------------------

// Reads the options of a request that returns keys and values. Unlike read_read_options(), it
// leaves the consistency unspecified if the client gave none. A node that is cut off from the
// majority may then serve the read, if `minority_reads` is enabled.
Result<kv::ReadOptions> parse_key_read_options(const Request& request) {
  Result<kv::ReadOptions> options = read_read_options(request);
  if (options.ok() && !request.query_value("consistency").has_value()) {
    options->mode = state::kUnspecifiedRead;
  }
  return options;
}

template <class V>
auto read_options_of(const Request& request) {
  if constexpr (requires { &V::with_values; }) {
    return parse_key_read_options(request);
  } else if constexpr (kv::kInfoOf<V>.is_query) {
    return read_read_options(request);
  } else {
    return read_write_options(request);
  }
}

// Parses a command or query from the query string or the JSON body, and owns the memory that the
// result points into. The methods are noinline to keep the binary small: inlining would copy them
// into the handler of every route.
class VerbParser {
 public:
  [[gnu::noinline]] VerbParser(const KeyspaceRequest& request, bool has_json_body)
      : keyspace_(request.keyspace),
        query_(request.request, arena_),
        json_(body_, arena_, request.request.body) {
    if (has_json_body) {
      Result<boost::json::object> parsed = parse_object(request.request.body);
      parse_status_ = parsed.status();
      if (parsed.ok()) {
        body_ = std::move(*parsed);
      }
      source_ = &json_;
    }
  }
  [[gnu::noinline]] ~VerbParser() = default;

  template <class V>
  [[nodiscard]] V read() {
    return kv::RequestBuilder(*source_, keyspace_, arena_).read<V>();
  }
  // Returns the first error in the request.
  [[nodiscard, gnu::noinline]] Status finish() {
    if (!parse_status_.ok()) {
      return parse_status_;
    }
    return source_->finish();
  }

 private:
  const kv::KeyspaceId keyspace_;
  boost::json::object body_;
  Status parse_status_;
  kv::StringArena arena_;
  QueryStringFields query_;
  JsonBodyFields json_;
  verb::FieldSource* source_ = &query_;
};

// True if the request has no options, only a key and a value. The test of the headers is
// deliberately rough: all headers that affect a write begin with "If-", "Idempotency-" or
// "Quorate-", so it only looks at the first letter.
bool has_no_options(const Request& request) {
  return request.query.empty() && std::ranges::none_of(request.headers, [](const auto& header) {
           const char first = header.first.empty() ? ' ' : lower_case_of(header.first.front());
           return first == 'i' || first == 'q';
         });
}

}  // namespace

template <class V, auto kCall>
Status KeyHandlers::handle_verb(const KeyspaceRequest& request, const Responder& responder) {
  const auto options = read_options_of<V>(request.request);
  RETURN_IF_ERROR(options);
  VerbParser reader(request, kv::has_json_body(V::kVerb));
  V verb = reader.read<V>();
  RETURN_IF_ERROR(reader.finish());
  if constexpr (requires { verb.condition; }) {
    RETURN_IF_ERROR(read_etags(request.request, verb.condition));
  }
  auto done = respond_with<typename V::Answer>(responder, json_writer_for(verb));
  if constexpr (std::is_null_pointer_v<decltype(kCall)>) {
    api_.write(verb, *options, std::move(done));
  } else {
    (api_.*kCall)(verb, *options, std::move(done));
  }
  return Status::success();
}

Status KeyHandlers::put(const KeyspaceRequest& keyspace_request, const Responder& responder) {
  const Request& request = keyspace_request.request;
  if (!has_no_options(request)) {
    return handle_verb<kv::Put>(keyspace_request, responder);
  }
  const kv::Put put{keyspace_request.keyspace, request.path_parameter("key"), request.body};
  // Unlike the function from json_writer_for(), this lambda captures nothing, so storing the
  // callback needs no allocation.
  const auto write = [](const kv::PutResult& put_result, JsonWriter& json, Stamp now) {
    write_fields(kv::PutResponse::of(put_result, {}), now, json);
  };
  api_.write(put, {.caller = request.caller.get()}, respond_with<kv::PutResult>(responder, write));
  return Status::success();
}

namespace {

// ---- the table ----------------------------------------------------------------------------------

// A handler. It returns an error if the request is invalid; otherwise it responds, now or later.
using KvHandler = Status (KeyHandlers::*)(const KeyspaceRequest&, const Responder&);

struct KvRoute {
  RouteDoc doc;  // empty if it is generated from the declaration in `verb`
  KvHandler handler;
  const verb::VerbInfo* verb = nullptr;
};

template <class V, auto kCall = nullptr>
constexpr KvRoute route_for_verb(KvHandler handler = &KeyHandlers::handle_verb<V, kCall>) {
  return {{.method = Method::kOther, .pattern = {}}, handler, &kv::kInfoOf<V>};
}

constexpr std::string_view kKvDocsHeading = "Keys and values";
constexpr std::string_view kBase64ParameterHelp = "Base64 form of the parameter, for binary data.";

constexpr ParameterDoc kKeyspaceParameter = {"keyspace", ParameterLocation::kQuery, "string",
                                             "The keyspace to use. You can also set it with the "
                                             "Quorate-Keyspace header. Default: 'default'."};
constexpr ParameterDoc kKvFenceParameter = {
    "fence", ParameterLocation::kQuery, "string",
    "A fencing token, as LOCK=TOKEN. The write is rejected if a later "
    "holder of the lock has already written to the same Raft group and "
    "keyspace. You can also use the Quorate-Fence header."};
constexpr ParameterDoc kKvFenceDomainParameter = {
    "fence_domain", ParameterLocation::kQuery, "integer",
    "The domain of the lock named in 'fence'. Default: 0."};
constexpr ParameterDoc kKvConsistencyParameter = {
    "consistency", ParameterLocation::kQuery, "string",
    "linearizable (default), follower, bounded, eventual."};
constexpr ParameterDoc kKvBoundParameter = {
    "bound", ParameterLocation::kQuery, "string",
    "Maximum staleness for consistency=bounded, such as 100ms."};
constexpr ParameterDoc kIfMatch = {
    "If-Match", ParameterLocation::kHeader, "string",
    "Write only if the key has this ETag. With *, only if it exists."};
constexpr ParameterDoc kIfNoneMatch = {"If-None-Match", ParameterLocation::kHeader, "string",
                                       "With *, write only if the key does not exist."};

constexpr ParameterDoc kGetParameters[] = {
    {"key", ParameterLocation::kPath, "string", kv::kKeyName.text},
    kKvConsistencyParameter,
    kKvBoundParameter,
    {"meta", ParameterLocation::kQuery, "boolean", "Return only the metadata of the key, as JSON."},
    {"cursor", ParameterLocation::kQuery, "string",
     "For a collection: the value of 'next' in the previous page."},
    {"limit", ParameterLocation::kQuery, "integer",
     "For a collection: the approximate number of elements per page, at most 1000. Default: 100."},
    {"Accept", ParameterLocation::kHeader, "string",
     "application/json: return the value and its metadata as JSON."},
    kKeyspaceParameter,
    kTimeoutParameter};
constexpr ParameterDoc kWatchParameters[] = {
    {"prefix", ParameterLocation::kQuery, "string",
     "Watch only keys with this prefix. Default: all keys."},
    {"prefix_base64", ParameterLocation::kQuery, "string", kBase64ParameterHelp},
    {"after", ParameterLocation::kQuery, "string",
     "Resume after the event with this cursor. If all watched keys are in one Raft group, a "
     "revision works too. Default: start now."},
    {"format", ParameterLocation::kQuery, "string",
     "'lines' for JSON lines (default), or 'events' for server-sent events."},
    kKeyspaceParameter,
    {"Accept", ParameterLocation::kHeader, "string",
     "text/event-stream is the same as format=events."},
    {"Last-Event-ID", ParameterLocation::kHeader, "string",
     "The same as the parameter 'after'. Browsers send it when they reconnect."}};
constexpr ParameterDoc kTxnParameters[] = {kKvFenceParameter, kKvFenceDomainParameter,
                                           kKeyspaceParameter, kIdempotencyKeyParameter,
                                           kTimeoutParameter};
constexpr ParameterDoc kCommandsParameters[] = {kKvConsistencyParameter, kKvBoundParameter,
                                                kKeyspaceParameter, kIdempotencyKeyParameter,
                                                kTimeoutParameter};

constexpr std::string_view kItemExample =
    R"({"key":"a","value":"1","version":1,"created":7,"modified":7,"bytes":1,)"
    R"("expires_at_ms":null,"ttl_ms":null})";
constexpr std::string_view kItemExtraFields =
    R"({"key_base64":"AP8=","value_base64":"AP8=","expires_at_ms":1,"ttl_ms":1,"type":"hash",)"
    R"("count":1,"next":"a","elements":[{"id":"1-0","field":"a","field_base64":"AP8=",)"
    R"("value":"1","value_base64":"AP8=","score":"1","fields":[{"field":"a","value":"1"}]}]})";
constexpr std::string_view kTxnExtraFields =
    R"({"fence":{"lock":"seats","lock_base64":"AP8=","token":7,"domain":0},)"
    R"("compare":[{"key":"a","key_base64":"AP8=","version":1,"created":7,"modified":7,)"
    R"("value":"1","value_base64":"AP8=","exists":true,"is":"="}]})";

constexpr KvRoute kKvRoutes[] = {
    route_for_verb<kv::Put>(&KeyHandlers::put),
    {{.method = Method::kGet,
      .pattern = "/v1/kv/{key...}",
      .group = kKvDocsHeading,
      .summary = "Read the raw value of a key. With Accept: application/json, the response also "
                 "has its metadata. A list, set, zset, hash or stream is always returned as JSON, "
                 "with its type, its element count and one page of elements. If more may follow, "
                 "'next' is the cursor of the next page.",
      .parameters = kGetParameters,
      .response_example = kItemExample,
      .returns_raw_value = true,
      .response_extra_fields = kItemExtraFields},
     &KeyHandlers::get},
    route_for_verb<kv::Delete>(),
    route_for_verb<kv::Touch>(),
    route_for_verb<kv::Increment>(),
    route_for_verb<kv::Append>(),
    route_for_verb<kv::SetRange>(),
    route_for_verb<kv::PutMany, &kv::Api::put_many>(),
    route_for_verb<kv::GetMany, &kv::Api::get_many>(),
    route_for_verb<kv::DeleteMany, &kv::Api::delete_many>(),
    route_for_verb<kv::TouchMany, &kv::Api::touch_many>(),
    route_for_verb<kv::DeleteRange, &kv::Api::delete_range>(),
    {{Method::kPost, "/v1/kv:txn", kKvDocsHeading,
      "Compare keys, then run one of two lists of operations, atomically. All keys must be in one "
      "group: give them the same {tag}. A comparison tests version, created, modified, value or "
      "exists. The operations are get, put, delete, touch, increment, append and set_range. If an "
      "operation fails, it returns its error, and the others still take effect. If it violates a "
      "quota, a unique index or a size limit, the whole transaction is rolled back. The fence can "
      "also be given in the body: \"fence\":{\"lock\":\"seats\",\"token\":7}.",
      kTxnParameters, BodyKind::kJson,
      R"({"compare":[{"key":"{u7}:seat","exists":false}],)"
      R"("then":[{"op":"put","key":"{u7}:seat","value":"12A"},)"
      R"({"op":"increment","key":"{u7}:count","by":1}],)"
      R"("else":[{"op":"get","key":"{u7}:seat"}]})",
      R"({"held":true,"revision":9,"answers":[{"version":1,"revision":8,"bytes":3},)"
      R"({"value":1,"version":1,"revision":9}]})",
      RouteAccess::kAuthenticated, kTxnExtraFields},
     &KeyHandlers::txn},
    {as_streaming(
         {Method::kGet, "/v1/kv:watch", kKvDocsHeading,
          "Stream changes as JSON lines or server-sent events. Each change is sent once, in "
          "order within its group, with the previous value. Every event has a cursor, from "
          "which you can resume on any node. If the cursor is older than the history, the "
          "error is precondition_failed, with details.compacted.",
          kWatchParameters, BodyKind::kNone, "",
          R"({"type":"put","key":"a","value":"2","version":2,"previous":"1","revision":8,)"
          R"("group":3,"cursor":"3:8"})"}),
     &KeyHandlers::watch},
    route_for_verb<kv::Scan, &kv::Api::scan>(),
    {{.method = Method::kPost,
      .pattern = "/v1/kv:commands",
      .group = kKvDocsHeading,
      .summary = "Run Redis commands for import, export and restore. Only the commands needed to "
                 "copy keys are allowed. The body contains the commands in RESP, and the response "
                 "has one reply for each. Commands on the same key run in order. Resend any "
                 "command whose reply is the error NOTRUN.",
      .parameters = kCommandsParameters,
      .body = BodyKind::kRaw,
      .body_example = "*2\r\n$4\r\nTYPE\r\n$1\r\na\r\n",
      .returns_raw_value = true,
      .is_destructive = true,
      .audience = verb::Audience::kOwnPrograms},
     &KeyHandlers::run_redis_commands},
    route_for_verb<kv::Find, &kv::Api::find_by_index>(),
    route_for_verb<kv::Indexes, &kv::Api::indexes>(),
    route_for_verb<kv::CreateIndex, &kv::Api::create_index>(),
    route_for_verb<kv::DropIndex, &kv::Api::drop_index>(),
    route_for_verb<kv::ResetFence, &kv::Api::reset_fence>(),
    route_for_verb<kv::RateLimit>(),
    route_for_verb<kv::Stats, &kv::Api::stats>(),
};

// ---- from a row to a route ----------------------------------------------------------------------

// A route with its documentation. The route's handler must keep this struct alive, because the
// views in `doc` point into `parameters` and `owned_strings`.
struct BoundRoute {
  std::shared_ptr<KeyHandlers> handlers;
  kv::Keyspaces& keyspaces;
  KvHandler handler;
  RouteDoc doc;
  std::vector<ParameterDoc> parameters = {};
  std::deque<std::string> owned_strings = {};
};

void document_query_fields(const std::vector<verb::FieldInfo>& fields, BoundRoute& route) {
  for (const verb::FieldInfo& field : fields) {
    if (field.name == "value") {
      const std::string_view quoted = field.rule->example;
      route.doc.body = BodyKind::kRaw;
      route.doc.body_example = quoted.substr(1, quoted.size() - 2);
      continue;
    }
    const ParameterLocation location =
        field.name == "key" ? ParameterLocation::kPath : ParameterLocation::kQuery;
    std::string_view type = "string";
    if (field.type == verb::FieldType::kNumber) {
      type = "integer";
    } else if (field.type == verb::FieldType::kFlag) {
      type = "boolean";
    }
    route.parameters.push_back({field.name, location, type, field.rule->text});
    if (field.name == "if_present") {  // a conditional write also takes the ETag headers
      route.parameters.insert(route.parameters.end(), {kIfMatch, kIfNoneMatch});
    }
    if (location == ParameterLocation::kQuery && kv::is_bytes_field(field.name)) {
      route.parameters.push_back({route.owned_strings.emplace_back(field.name).append("_base64"),
                                  location, type, kBase64ParameterHelp});
    }
  }
}

// Documents a JSON request body. It generates a short example with the fields that declare an
// example value, and a second object that completes the OpenAPI schema
// (RouteDoc::body_extra_fields).
void document_body_fields(const std::vector<verb::FieldInfo>& fields, BoundRoute& route) {
  std::string& example_text = route.owned_strings.emplace_back();
  std::string& extra_fields_text = route.owned_strings.emplace_back();
  JsonWriter example(example_text);
  JsonWriter extra_fields(extra_fields_text);
  example.begin_object();
  extra_fields.begin_object();
  for (const verb::FieldInfo& field : fields) {
    if (!field.rule->example.empty()) {
      example.key(field.name).raw(field.rule->example);
    }
    extra_fields.key(field.name)
        .raw(kv::is_scalar_field(field.name) ? "null" : verb::example_of(field));
    if (kv::is_bytes_field(field.name)) {
      extra_fields.field(std::string(field.name) + "_base64", "");
    }
  }
  example.end_object();
  extra_fields.end_object();
  route.doc.body = BodyKind::kJson;
  route.doc.body_example = example_text;
  route.doc.body_extra_fields = extra_fields_text;
}

void document_route(const verb::VerbInfo& info, BoundRoute& route) {
  const verb::Verb& verb = info.verb;
  const verb::HttpRoute http = verb::http_route_of({}, info);
  for (const Method method : {Method::kGet, Method::kPut, Method::kPost, Method::kDelete}) {
    if (name_of(method) == http.method) {
      route.doc.method = method;
    }
  }
  route.doc.pattern = route.owned_strings.emplace_back(http.pattern);
  route.doc.group = kKvDocsHeading;
  route.doc.is_read_only_post = info.is_query && route.doc.method == Method::kPost;
  route.doc.is_administrative = info.is_administrative();
  route.doc.is_destructive = info.is_destructive();
  route.doc.summary = route.owned_strings.emplace_back(verb.text)
                          .append(verb.details.empty() ? "" : " ")
                          .append(verb.details);
  (kv::has_json_body(verb) ? document_body_fields : document_query_fields)(verb::fields_of(info),
                                                                           route);
  std::string& example = route.owned_strings.emplace_back(example_response(info));
  if (verb.name == kv::GetMany::kVerb.name) {
    example.insert(example.rfind(']'), ",null");  // the item of a missing key
  }
  route.doc.response_example = example;
  std::vector<ParameterDoc>& parameters = route.parameters;
  if (info.can_be_fenced) {
    parameters.insert(parameters.end(), {kKvFenceParameter, kKvFenceDomainParameter});
  }
  if (info.is_query) {
    parameters.insert(parameters.end(), {kKvConsistencyParameter, kKvBoundParameter,
                                         kKeyspaceParameter, kTimeoutParameter});
  } else {
    parameters.insert(parameters.end(),
                      {kKeyspaceParameter, kIdempotencyKeyParameter, kTimeoutParameter});
  }
  route.doc.parameters = parameters;
}

// Rejects a request body if the route takes none. Ignoring the body would hide mistakes: an
// increment with the body {"by":5} would add 1. An empty JSON object is allowed, because some
// clients always send one.
Status check_no_body(const Request& request, const RouteDoc& doc) {
  if (doc.body != BodyKind::kNone || request.method == Method::kGet || request.body.empty()) {
    return Status::success();
  }
  const Result<boost::json::object> body = parse_object(request.body);
  if (!body.ok() || !body->empty()) {
    return Status(Code::kInvalidArgument,
                  "this route takes no body: pass its parameters in the query string (see /docs)");
  }
  return Status::success();
}

void run_route(kv::KeyspaceId keyspace, const BoundRoute& route, const Responder& responder) {
  const Status status =
      (*route.handlers.*route.handler)({responder.request(), keyspace}, responder);
  if (!status.ok()) {
    responder.fail(status);
  }
}

Status serve(const std::shared_ptr<BoundRoute>& route, const Request& request,
             const Responder& responder) {
  RETURN_IF_ERROR(check_query(request, route->doc.parameters));
  RETURN_IF_ERROR(check_no_body(request, route->doc));
  if (const auto name = request.query_value("keyspace")) {
    route->keyspaces.resolve(std::string(*name), [route, responder](const Status& resolve_status,
                                                                    kv::KeyspaceId keyspace) {
      if (resolve_status.ok()) {
        run_route(keyspace, *route, responder);
      } else {
        responder.fail(resolve_status);
      }
    });
  } else {
    run_route({}, *route, responder);
  }
  return Status::success();
}

}  // namespace

void bind_kv(const KvDependencies& dependencies, Router& router) {
  const auto handlers = std::make_shared<KeyHandlers>(dependencies);
  for (const KvRoute& definition : kKvRoutes) {
    const auto route = std::make_shared<BoundRoute>(
        BoundRoute{handlers, dependencies.keyspaces, definition.handler, definition.doc});
    if (definition.verb != nullptr) {
      document_route(*definition.verb, *route);
    }
    route->doc.service = state::ServiceId::kKv;
    router.add(route->doc, [route](const Request& request, const Responder& responder) {
      if (const Status status = serve(route, request, responder); !status.ok()) {
        responder.fail(status);
      }
    });
  }
}

// ---- GET of one key -----------------------------------------------------------------------------

namespace {

// True if an If-None-Match header matches this ETag. The header may have one tag, a list of tags,
// or *. Weak tags (W/"...") match too.
bool matches_etag(std::string_view header, std::string_view etag) {
  return header == "*" || header.contains(etag);
}

// Returns the ETag of a key: the revision of its last change, and its expiry time if it has one. A
// new TTL does not change that revision, but it changes the response, and so must change the tag.
std::string etag_of(const kv::Item& item) {
  const std::string modified = std::to_string(item.modified.value());
  if (item.expires == Stamp::never()) {
    return "\"" + modified + "\"";
  }
  return "\"" + modified + "-" + std::to_string(item.expires.millis()) + "\"";
}

// True if the key's value is large, judging by the local replica. The replica may lag, so this is
// only a hint.
bool is_large_on_local_replica(kv::Api& api, const kv::Get& get) {
  constexpr size_t kLargeBytes = 256 * 1024;  // copying this takes a tenth of a millisecond
  const state::LocalReadView view =
      api.proposer().read_local(api.group_of(get.keyspace, get.key), state::ServiceId::kKv,
                                {state::Consistency::kEventual, {}});
  const kv::State* const state = state::machine_cast<kv::State>(view.machine);
  return state != nullptr &&
         state->get_additional({get.keyspace, get.key, false}, view.now).value_bytes > kLargeBytes;
}

// Builds the response to a GET: the raw value, or JSON if the client has asked for JSON or
// metadata.
Response value_response(const Request& request, const kv::Item& item, bool wants_metadata,
                        Stamp now) {
  Response response;
  const bool is_json =
      wants_metadata || request.header("Accept").value_or("").starts_with("application/json");
  // Never respond with 304 Not Modified if the key has a TTL and the response is JSON. The
  // response's field ttl_ms counts down, even while the key is unchanged.
  const bool has_ttl_field = is_json && item.expires != Stamp::never();
  if (!has_ttl_field && matches_etag(request.header("If-None-Match").value_or(""), etag_of(item))) {
    response.status = 304;
  } else if (is_json) {
    JsonWriter json(response.body);
    json.begin_object();
    write_fields(kv::ResponseItem::of(request.path_parameter("key"), item, !wants_metadata), now,
                 json);
    json.end_object();
    response.body += '\n';
  } else {
    response.content_type = "application/octet-stream";
    response.body = std::string(item.value);
  }
  add_item_headers(item, response);
  return response;
}

}  // namespace

void add_item_headers(const kv::Item& item, Response& response) {
  response.headers.reserve(10);
  if (item.is_collection()) {
    response.headers.emplace_back("Quorate-Type", redis::name_of(item.type));
  }
  response.headers.emplace_back("ETag", etag_of(item));
  response.headers.emplace_back("Vary", "Accept");
  response.headers.emplace_back("Quorate-Version", std::to_string(item.version));
  response.headers.emplace_back("Quorate-Created", std::to_string(item.created.value()));
  response.headers.emplace_back("Quorate-Modified", std::to_string(item.modified.value()));
  if (item.expires != Stamp::never()) {
    response.headers.emplace_back("Quorate-Expires-At-Ms", std::to_string(item.expires.millis()));
  }
}

Status KeyHandlers::get(const KeyspaceRequest& keyspace_request, const Responder& responder) {
  const Request& request = keyspace_request.request;
  FirstErrorCollector errors;
  const kv::ReadOptions options = errors(parse_key_read_options(request));
  const bool wants_metadata = errors(read_flag(request, "meta"));
  if (const auto limit = request.query_value("limit"); limit.has_value()) {
    (void)errors(
        parse_number(*limit, "limit"));  // an invalid limit is an error for any type of key
  }
  RETURN_IF_ERROR(errors.status());
  kv::Get get;
  get.keyspace = keyspace_request.keyspace;
  get.key = request.path_parameter("key");
  get.with_value = !wants_metadata;
  if (get.with_value && is_large_on_local_replica(api_, get)) {
    // Reads of large values must be throttled. Api::get() may read the local replica directly,
    // which bypasses the node's throttle, so send a regular query with get_any_type() instead.
    get_any_type(get, options, responder);
    return Status::success();
  }
  api_.get(get, options,
           [this, responder, get, options](const Result<kv::GetResult>& found,
                                           const state::AnswerOrigin& origin) {
             if (found.status().reason() == Reason::kWrongType) {
               get_any_type(get, options, responder);
             } else {
               send_item(get, responder, found.status(), found.ok() ? found->item : kv::Item(),
                         origin);
             }
           });
  return Status::success();
}

// Reads the key with a GetMany query, because a Get fails with wrong_type on a collection.
void KeyHandlers::get_any_type(const kv::Get& get, const kv::ReadOptions& options,
                               const Responder& responder) {
  api_.get_many({.keyspace = get.keyspace, .keys = {get.key}}, options,
                [this, responder, get](const Result<kv::GetManyResult>& items,
                                       const state::AnswerOrigin& origin) {
                  send_item(get, responder, items.status(),
                            items.ok() ? items->items.front() : kv::Item(), origin);
                });
}

void KeyHandlers::send_item(const kv::Get& get, const Responder& responder, Status status,
                            const kv::Item& item, const state::AnswerOrigin& origin) {
  const Request& request = responder.request();
  if (status.ok() && !item.found()) {
    status = Status(Reason::kNoSuchKey);
  } else if (status.ok() && item.is_collection() && get.with_value) {
    status = send_collection_page({request, get.keyspace}, item, responder);
  } else if (status.ok()) {
    Response response = value_response(request, item, !get.with_value, clock_.wall());
    add_origin_headers(origin, response);
    responder.send(std::move(response));
  }
  if (!status.ok()) {
    fail_with_origin(responder, status, origin);
  }
}

// ---- transactions -------------------------------------------------------------------------------

namespace json = boost::json;

namespace {

kv::Compare read_compare(verb::FieldSource& source) {
  using Relation = kv::Compare::Relation;
  using Property = kv::Compare::Property;
  // The operators of a comparison, in the order of the enum kv::Compare::Relation.
  constexpr std::array<std::string_view, 4> kRelations = {"=", "!=", "<", ">"};
  kv::Compare compare{.key = source.text({.name = "key", .is_required = true}).value_or("")};
  size_t property_count = 0;
  for (const Property property : {Property::kVersion, Property::kCreated, Property::kModified}) {
    if (const auto number =
            source.number({verb::kNamesOf<Property>[static_cast<size_t>(property)]})) {
      ++property_count;
      compare.property = property;
      compare.number = *number;
    }
  }
  if (const auto value = source.text({"value"})) {
    ++property_count;
    compare.property = Property::kValue;
    compare.value = *value;
  }
  const auto exists = source.flag({"exists"});
  const auto relation_name = source.text({"is"});
  // A missing key has version 0. So exists=true means version != 0, and false means version = 0.
  const std::string_view name = exists.value_or(false) ? "!=" : relation_name.value_or("=");
  const auto* const relation = std::find(kRelations.begin(), kRelations.end(), name);
  if (relation == kRelations.end()) {
    source.record_error(invalid_argument_error("'is' must be =, !=, < or >"));
  } else if (property_count + (exists ? 1 : 0) != 1 || (exists && relation_name)) {
    source.record_error(invalid_argument_error(
        "a comparison must have exactly one of 'version', 'created', 'modified', 'value' and "
        "'exists'; 'exists' must not be combined with 'is'"));
  } else {
    compare.relation = static_cast<Relation>(relation - kRelations.begin());
  }
  return compare;
}

// Reads one operation of a transaction from `builder` into `op`. `name`, such as "put", selects the
// type of the operation. Returns false if the name is unknown.
template <class... V>
bool read_op(std::string_view name, kv::RequestBuilder& builder, std::variant<V...>& op) {
  return ((name == V::kVerb.name && (op = builder.read<V>(), true)) || ...);
}

void read_ops(JsonBodyFields& body, std::string_view list, kv::StringArena& arena, kv::Txn& txn) {
  std::vector<kv::Txn::Op>& ops = list == "then" ? txn.then : txn.otherwise;
  body.list({list}, [&](verb::FieldSource& item) {
    kv::RequestBuilder builder(item, txn.keyspace, arena);
    if (!read_op(item.text({"op"}).value_or(""), builder, ops.emplace_back())) {
      // Record the error in `body`. item.finish() would hide it behind an "unknown field" error,
      // because the operation's other fields have not been read.
      body.record_error(invalid_argument_error(
          "'op' must be get, put, delete, touch, increment, append or set_range"));
    }
  });
}

Status read_fence_field(const json::value& value, kv::StringArena& arena, verb::Fence& fence) {
  if (!value.is_object() || !fence.none()) {
    return invalid_argument_error("'fence' must be an object, and must be given only once");
  }
  JsonBodyFields source(value.get_object(), arena);
  const std::string_view lock = source.text({"lock"}).value_or("");
  const uint64_t token = source.number({"token"}).value_or(0);
  const uint64_t domain = source.number({"domain"}).value_or(0);
  RETURN_IF_ERROR(source.finish());
  if (domain > UINT32_MAX) {
    return invalid_argument_error("the 'domain' of a fence is too large");
  }
  fence = {verb::DomainId(static_cast<uint32_t>(domain)), lock, Token(token)};
  return verb::check(fence);
}

struct OpAnswerWriter {
  JsonWriter& out;
  Stamp now;

  void operator()(const Status& error) {
    out.key("error").begin_object().field("code", info_of(error.code()).name);
    if (error.reason() != Reason::kNone) {
      out.field("reason", info_of(error.reason()).name);
    }
    out.field("message", std::string_view(error.message())).end_object();
  }
  void operator()(const kv::GetResult& found) {
    write_fields(kv::ResponseItem::of({}, found.item, true), now, out);
  }
  void operator()(const kv::PutResult& put_result) {
    write_fields(kv::PutResponse::of(put_result, {}), now, out);
    // The operation may have been an append or set_range, whose client needs the new size.
    out.field("bytes", put_result.value_bytes);
  }
  void operator()(const kv::DeleteResult& removed) {
    write_fields(kv::DeleteResponse::of(removed, {}), now, out);
  }
  void operator()(const auto& answer) { write_fields(answer, now, out); }
};

}  // namespace

Status KeyHandlers::txn(const KeyspaceRequest& request, const Responder& responder) {
  FirstErrorCollector errors;
  kv::WriteOptions options = errors(read_write_options(request.request));
  const json::object object = errors(parse_object(request.request.body));
  RETURN_IF_ERROR(errors.status());
  kv::StringArena arena;
  JsonBodyFields body(object, arena);
  kv::Txn txn{.keyspace = request.keyspace};
  body.list({"compare"},
            [&txn](verb::FieldSource& item) { txn.compares.push_back(read_compare(item)); });
  read_ops(body, "then", arena, txn);
  read_ops(body, "else", arena, txn);
  if (const json::value* const fence = body.find("fence")) {
    body.record_error(read_fence_field(*fence, arena, options.fence));
  }
  RETURN_IF_ERROR(body.finish());
  api_.txn(txn, options,
           respond_with<kv::TxnResult>(responder, [](const kv::TxnResult& result, JsonWriter& out,
                                                     Stamp now) {
             out.field("held", result.conditions_met).field("revision", result.revision.value());
             out.key("answers").begin_array();
             for (const kv::TxnOpResult& each : result.answers) {
               out.begin_object();
               std::visit(OpAnswerWriter{out, now}, each);
               out.end_object();
             }
             out.end_array();
           }));
  return Status::success();
}

// ---- routes that run Redis commands: pages of collections, and copying keys ---------------------

namespace {

// The target size of a response with one page of a collection. It also limits /v1/kv:commands,
// which runs its commands group by group, and stops once the replies have reached this size.
constexpr uint64_t kResponseTargetBytes = 1 << 20;

kv::RedisBatch make_batch(kv::KeyspaceId keyspace, std::string_view commands) {
  return {
      .keyspace = kv::parent_keyspace(keyspace), .db = kv::db_of(keyspace), .commands = commands};
}

// Runs read-only Redis commands, and guarantees a reply to at least the first command. The commands
// are sent as a query, which is cheap but must finish quickly. If the query ends without any reply,
// they are resent for speculative execution on the leader, like a script. There, a command may take
// long, because it can yield to the event loop.
void run_read_commands(kv::Api& api, GroupId group, const kv::RedisBatch& batch,
                       const kv::ReadOptions& options, verb::DoneOf<kv::RedisBatch> done) {
  api.query_redis_batch(
      group, batch, options,
      [&api, group, speculative_batch = batch, commands = std::string(batch.commands),
       user = std::string(batch.user), timeout = options.timeout, done = std::move(done)](
          const Result<kv::RedisBatchResult>& result, const state::AnswerOrigin& origin) mutable {
        if (!result.ok() || !result->reply_sizes.empty()) {
          return done(result, origin);
        }
        speculative_batch.is_speculative = true;
        speculative_batch.commands = commands;
        speculative_batch.user = user;
        api.propose_redis_batch(group, speculative_batch, {.timeout = timeout}, std::move(done));
      });
}

// ---- a page of a collection ---------------------------------------------------------------------

void write_element(redis::Type type, const kv::Strings& element, JsonWriter& json) {
  json.begin_object();
  if (type == redis::Type::kStream) {
    json.field("id", std::string_view(element[0])).key("fields").begin_array();
    for (size_t at = 1; at + 1 < element.size(); at += 2) {
      write_element(redis::Type::kHash, {element[at], element[at + 1]}, json);
    }
    json.end_array();
  } else if (type == redis::Type::kHash) {
    write_bytes("field", element[0], json);
    write_bytes("value", element[1], json);
  } else {
    write_bytes("value", element[0], json);
  }
  if (type == redis::Type::kSortedSet) {
    json.field("score", std::string_view(element[1]));  // JSON has no number for "inf"
  }
  json.end_object();
}

struct CollectionPageRequest {
  kv::Api& api;
  const env::Clock& clock;
  Responder responder;
  kv::KeyspaceId keyspace;
  kv::ReadOptions options;
  kv::Item item;
  kv::ElementCursor cursor;
  CallerRef caller;  // keeps options.caller alive

  void request_page() const {
    const kv::Strings words = cursor.command();
    std::string command;
    redis::append_command(std::vector<std::string_view>(words.begin(), words.end()), command);
    kv::RedisBatch batch = make_batch(keyspace, command);
    batch.user = caller == nullptr ? std::string_view() : caller->name();
    run_read_commands(api, api.group_of(keyspace, cursor.key), batch, options,
                      [self = *this](const Result<kv::RedisBatchResult>& result,
                                     const state::AnswerOrigin& origin) mutable {
                        if (result.ok()) {
                          self.handle_replies(result->replies, origin);
                        } else {
                          fail_with_origin(self.responder, result.status(), origin);
                        }
                      });
  }

  void handle_replies(std::string_view bytes, const state::AnswerOrigin& origin) {
    kv::ReplyTree reply;
    const bool is_complete = kv::consume_reply(bytes, reply);
    if (reply.is_too_large() && cursor.limit > 1) {
      cursor.limit /= 2;
      return request_page();
    }
    if (!is_complete || reply.is_error()) {  // for example, the key's type has just changed
      return fail_with_origin(responder, Status(Code::kUnavailable, reply.text), origin);
    }
    const bool is_first = cursor.cursor.empty();
    const std::vector<kv::Strings> elements = cursor.parse_page(reply);
    const bool has_all_elements = is_first && elements.size() == item.count;
    Response response;
    JsonWriter json(response.body);
    json.begin_object();
    write_fields(kv::ResponseItem::of(cursor.key, item, false), clock.wall(), json);
    json.key("elements").begin_array();
    for (const kv::Strings& element : elements) {
      write_element(item.type, element, json);
    }
    json.end_array();
    if (!cursor.cursor.empty() && !has_all_elements) {
      json.field("next", std::string_view(cursor.cursor));
    }
    json.end_object();
    response.body += '\n';
    add_item_headers(item, response);
    add_origin_headers(origin, response);
    responder.send(std::move(response));
  }
};

// ---- commands -----------------------------------------------------------------------------------

// The commands that /v1/kv:commands accepts. None of them blocks or runs a script.
constexpr std::string_view kImportExportCommands =
    ",del,exists,get,hscan,hset,lrange,rpush,sadd,set,sscan,time,type,pttl,xadd,xclaim,xdel,xgroup,"
    "xinfo,xrange,xsetid,xtrim,zadd,zrange,xpending,pexpire,pexpireat,pexpiretime,persist,rename,"
    "renamenx,hpexpireat,hpexpiretime,function list,function load,function delete,script load,"
    "config get,config set,object freq,xack,xrevrange,llen,scard,hlen,zcard,xlen,";

bool is_import_export_command(redis::Arguments words) {
  const std::string name = lower_case(words[0]);
  const std::string full_name =
      name + " " + lower_case(words.size() > 1 ? words[1].substr(0, 8) : "");
  const auto is_listed = [](const std::string& text) {
    return !text.contains(',') && kImportExportCommands.contains("," + text + ",");
  };
  return is_listed(name) || is_listed(full_name);
}

bool consume_command(std::string_view& body, std::vector<std::string_view>& words) {
  redis::ReplyElement element;
  if (!consume_element(body, element) || element.kind != '*' || element.number == 0) {
    return false;
  }
  words.clear();
  for (int64_t left = element.number; left > 0; --left) {
    if (!consume_element(body, element) || element.kind != '$') {
      return false;
    }
    words.push_back(element.text);
  }
  return true;
}

// Serves one request to /v1/kv:commands. Splits the commands into one batch per Raft group, runs
// the batches sequentially, and returns the replies in the order of the request.
class RedisOverHttpCall : public std::enable_shared_from_this<RedisOverHttpCall> {
 public:
  RedisOverHttpCall(kv::Api& api, Responder responder, const KeyspaceRequest& request,
                    std::shared_ptr<PendingRedisBatches> all_pending)
      : api_(api),
        responder_(std::move(responder)),
        keyspace_(request.keyspace),
        all_pending_(std::move(all_pending)),
        pending_batch_(all_pending_->insert(all_pending_->end(), {request.request})) {}
  ~RedisOverHttpCall() { all_pending_->erase(pending_batch_); }

  Status start(const Request& request) {
    FirstErrorCollector errors;
    read_options_ = errors(read_read_options(request));
    write_options_ = errors(read_write_options(request));
    RETURN_IF_ERROR(errors.status());
    std::vector<std::string_view> words;
    for (std::string_view body = request.body; !body.empty();) {
      if (replies_.size() == limits::kBatchItemsMax || !consume_command(body, words)) {
        return Status(Code::kInvalidArgument,
                      "the body must be valid RESP, with at most 10,000 commands");
      }
      RETURN_IF_ERROR(add(words));
    }
    run_next_group();
    return Status::success();
  }

 private:
  struct GroupBatch {
    std::string commands;
    std::vector<size_t> reply_indexes;  // for each command, its index in replies_
    bool is_speculative = false;
  };
  struct ReplyProgress {
    size_t groups_left = 0;
    std::string bytes = {};
  };

  Status add(std::vector<std::string_view> words) {
    if (!is_import_export_command(words)) {
      return Status(Code::kInvalidArgument,
                    "this route only accepts the Redis commands that import and export use");
    }
    const bool is_config = equals_ignore_case(words[0], "config");
    if (is_config) {
      words.erase(words.begin());
      words[0] = equals_ignore_case(words[0], "get") ? "_get" : "_set";
    }
    std::string error;
    const redis::Command* const command = redis::find_command(words, error);
    if (command == nullptr) {
      return Status(Code::kInvalidArgument, error);
    }
    if (error = redis::level_error(*command, words, api_.proposer().active_level());
        !error.empty()) {
      return Status(Code::kPreconditionFailed, error);
    }
    redis::KeyUses uses;
    command->add_keys(words, uses);
    if (std::ranges::any_of(uses, [&uses](const redis::KeyUse& use) {
          return slot_of(use.key) != slot_of(uses.front().key);
        })) {
      return Status(Code::kInvalidArgument, "the keys of a command must be in one slot");
    }
    const bool targets_all_groups = uses.empty() && command->may_change_state();
    const Caller* const caller = write_options_.caller;
    const Caller::AccessScope scope{static_cast<uint8_t>(state::ServiceId::kKv), keyspace_.value()};
    if ((targets_all_groups || is_config) && caller != nullptr &&
        !caller->is_allowed(rights::kAdmin, scope, "")) {
      return verb::permission_error(*caller, is_config ? "config set" : command->name, "");
    }
    if (!is_config) {
      RETURN_IF_ERROR(kv::Api::check_permission(caller, keyspace_, *command, words));
    }
    std::vector<GroupId> groups;
    if (is_config) {
      groups = api_.raft_groups_of(keyspace_);
      groups.resize(targets_all_groups ? groups.size() : 1);
    } else if (targets_all_groups) {
      groups = api_.groups_of(keyspace_, {});
    } else {
      groups = std::vector{api_.group_of(keyspace_, uses.empty() ? "" : uses[0].key)};
    }
    for (const GroupId group : groups) {
      GroupBatch& group_batch = group_batches_[group];
      redis::append_command(words, group_batch.commands);
      group_batch.reply_indexes.push_back(replies_.size());
      group_batch.is_speculative =
          group_batch.is_speculative || (command->flags & redis::kSpeculative) != 0;
    }
    replies_.push_back({groups.size()});
    has_writes_ = has_writes_ || command->may_change_state();
    return Status::success();
  }

  void run_next_group() {
    if (group_batches_.empty() || reply_bytes_ >= kResponseTargetBytes) {
      return respond();
    }
    const auto& [group, group_batch] = *group_batches_.begin();
    kv::RedisBatch batch = make_batch(keyspace_, group_batch.commands);
    batch.is_speculative = group_batch.is_speculative && has_writes_;
    batch.level = api_.proposer().active_level();
    pending_batch_->group = group;
    pending_batch_->commands = group_batch.commands;
    // Include the client's identity, so that a long-running command can be attributed to it. Leave
    // the address out if the request has an idempotency key: a retry may come from another address,
    // but deduplication requires the same command bytes.
    const Request& request = pending_batch_->request;
    batch.client = write_options_.key.none() ? request.peer : std::string_view();
    if (request.caller != nullptr) {
      batch.user = request.caller->name();
    }
    if (batch.is_speculative) {
      batch.access.user = batch.user;  // selects the sandbox, and names the user in a crash report
    }
    auto done = [self = shared_from_this()](const Result<kv::RedisBatchResult>& result,
                                            const state::AnswerOrigin& origin) {
      self->handle_replies(result, origin);
    };
    if (has_writes_) {
      api_.propose_redis_batch(group, batch, write_options_, done);
    } else {
      run_read_commands(api_, group, batch, read_options_, done);
    }
  }

  void handle_replies(const Result<kv::RedisBatchResult>& result,
                      const state::AnswerOrigin& origin) {
    pending_batch_->commands = {};
    if (!result.ok()) {
      const bool is_partly_done = has_writes_ && reply_bytes_ > 0;
      return fail_with_origin(responder_,
                              is_partly_done
                                  ? Status(Code::kUnknownOutcome, result.status().message())
                                  : result.status(),
                              origin);
    }
    const auto group_batch = group_batches_.extract(group_batches_.begin());
    std::string_view rest = result->replies;
    for (size_t at = 0; at < result->reply_sizes.size(); ++at) {
      ReplyProgress& reply = replies_[group_batch.mapped().reply_indexes[at]];
      --reply.groups_left;
      if (!reply.bytes.starts_with('-')) {
        reply.bytes = rest.substr(0, result->reply_sizes[at]);
      }
      rest.remove_prefix(result->reply_sizes[at]);
    }
    reply_bytes_ += result->replies.size();
    run_next_group();
  }

  void respond() const {
    Response response;
    response.content_type = "application/octet-stream";
    for (const ReplyProgress& reply : replies_) {
      response.body += reply.groups_left == 0 ? reply.bytes : "-NOTRUN send it again\r\n";
    }
    responder_.send(std::move(response));
  }

  kv::Api& api_;
  const Responder responder_;
  const kv::KeyspaceId keyspace_;
  const std::shared_ptr<PendingRedisBatches> all_pending_;
  const PendingRedisBatches::iterator pending_batch_;
  kv::ReadOptions read_options_;
  kv::WriteOptions write_options_;
  std::map<GroupId, GroupBatch> group_batches_;  // the commands of the groups that have not run yet
  std::vector<ReplyProgress> replies_;
  bool has_writes_ = false;
  size_t reply_bytes_ = 0;  // the total size of the replies so far
};

}  // namespace

Status KeyHandlers::run_redis_commands(const KeyspaceRequest& request, const Responder& responder) {
  return std::make_shared<RedisOverHttpCall>(api_, responder, request, pending_batches_)
      ->start(request.request);
}

Status KeyHandlers::send_collection_page(const KeyspaceRequest& keyspace_request,
                                         const kv::Item& item, const Responder& responder) {
  constexpr uint64_t kElementsMax = 1'000;
  const Request& request = keyspace_request.request;
  FirstErrorCollector errors;
  const kv::ReadOptions options = errors(parse_key_read_options(request));
  const uint64_t limit =
      errors(parse_number(request.query_value("limit").value_or("100"), "limit"));
  RETURN_IF_ERROR(errors.status());
  const uint64_t items_that_fit =
      1 + kResponseTargetBytes / (1 + item.value_bytes / (1 + item.count));
  const kv::ElementCursor cursor{item.type, request.path_parameter("key"),
                                 std::string(request.query_value("cursor").value_or("")),
                                 std::min({limit, items_that_fit, kElementsMax})};
  if (limit == 0 || !cursor.has_valid_cursor()) {
    return Status(Code::kInvalidArgument,
                  limit == 0
                      ? "'limit' must be at least 1"
                      : "'cursor' must be the value of 'next' from an earlier page of this key");
  }
  CollectionPageRequest{api_,    clock_, responder, keyspace_request.keyspace,
                        options, item,   cursor,    request.caller}
      .request_page();
  return Status::success();
}

}  // namespace quorate::http
