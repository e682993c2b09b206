// SPDX-License-Identifier: Apache-2.0
// The table of the routes of keys. A declared verb needs one row. Its path, fields, response and
// documentation follow from the declaration (kv/form.h, kv/responses.h).
#include "kv/api/http.h"

#include <algorithm>
#include <deque>
#include <memory>

#include "base/text.h"
#include "http/bind_verbs.h"
#include "kv/api/http_rows.h"

namespace quorate::http {

namespace {

// Returns the function that writes the fields of the response.
template <class V>
auto writer_of(const V& verb) {
  return [wanted = kv::wanted_by(verb)](const typename V::Answer& answer, JsonWriter& json,
                                        Stamp now) {
    write_fields(kv::response_of<V>(answer, wanted), now, json);
  };
}

// ---- requests -----------------------------------------------------------------------------------

template <class V>
auto read_options_of(const Request& request) {
  if constexpr (kv::kInfoOf<V>.is_query) {
    return read_read_options(request);
  } else {
    return read_write_options(request);
  }
}

// The verb views the request, `body` and `texts`.
template <class V>
Status read_verb(const Asked& asked, boost::json::object& body, kv::Texts& texts, V& verb) {
  const Request& request = asked.request;
  if constexpr (kv::has_json_body(V::kVerb)) {
    Result<boost::json::object> parsed = parse_object(request.body);
    RETURN_IF_ERROR(parsed);
    body = std::move(*parsed);
    KvBody source(body, texts);
    verb = kv::Form(source, asked.keyspace, texts).read<V>();
    RETURN_IF_ERROR(source.finish());
  } else {
    KvQuery source(request, texts);
    verb = kv::Form(source, asked.keyspace, texts).read<V>();
    RETURN_IF_ERROR(source.finish());
  }
  if constexpr (requires { verb.condition; }) {
    return read_tags(request, verb.condition);
  } else {
    return Status::success();
  }
}

// True if the request has nothing but a key and a value. The names of all headers that a write
// reads begin with "If-", "Idempotency-" or "Quorate-".
bool is_plain(const Request& request) {
  return request.query.empty() &&
         std::none_of(request.headers.begin(), request.headers.end(), [](const auto& header) {
           const char first = header.first.empty() ? ' ' : lower_case_of(header.first.front());
           return first == 'i' || first == 'q';
         });
}

}  // namespace

template <class V, auto kCall>
Status KvRows::declared(const Asked& asked, const Responder& responder) {
  const auto options = read_options_of<V>(asked.request);
  RETURN_IF_ERROR(options);
  boost::json::object body;
  kv::Texts texts;
  V verb;
  RETURN_IF_ERROR(read_verb(asked, body, texts, verb));
  auto done = answer<typename V::Answer>(responder, writer_of(verb));
  if constexpr (std::is_null_pointer_v<decltype(kCall)>) {
    api_.write(verb, *options, std::move(done));
  } else {
    (api_.*kCall)(verb, *options, std::move(done));
  }
  return Status::success();
}

Status KvRows::put(const Asked& asked, const Responder& responder) {
  const Request& request = asked.request;
  if (!is_plain(request)) {
    return declared<kv::Put>(asked, responder);
  }
  const kv::Put put{asked.keyspace, request.parameter("key"), request.body};
  // Unlike writer_of(), this captures nothing, which saves the callback an allocation.
  const auto write = [](const kv::Written& written, JsonWriter& json, Stamp now) {
    write_fields(kv::PutResponse::of(written, {}), now, json);
  };
  api_.write(put, {.caller = request.caller.get()}, answer<kv::Written>(responder, write));
  return Status::success();
}

namespace {

// ---- the table ----------------------------------------------------------------------------------

// Responds now or later, or returns the error in the request.
using KvRun = Status (KvRows::*)(const Asked&, const Responder&);

struct KvRoute {
  RouteText text;  // empty for a declared verb
  KvRun run;
  const verb::VerbInfo* verb = nullptr;
};

template <class V, auto kCall = nullptr>
constexpr KvRoute declared(KvRun run = &KvRows::declared<V, kCall>) {
  return {{.method = Method::kOther, .pattern = {}}, run, &kv::kInfoOf<V>};
}

constexpr std::string_view kKvGroup = "Keys and values";
constexpr std::string_view kSameForBytes = "The same, for bytes that are not text.";

constexpr Parameter kKeyspace = {"keyspace", In::kQuery, "string",
                                 "The keyspace (the default one); or the header Quorate-Keyspace."};
constexpr Parameter kFence = {
    "fence", In::kQuery, "string",
    "LOCK=TOKEN: refuse the write if a newer holder of the lock has written here. Also as the "
    "header Quorate-Fence."};
constexpr Parameter kFenceDomain = {"fence_domain", In::kQuery, "integer",
                                    "The domain of that lock (0)."};
constexpr Parameter kConsistency = {"consistency", In::kQuery, "string",
                                    "linearizable (default), follower, bounded, eventual."};
constexpr Parameter kBound = {"bound", In::kQuery, "string",
                              "With consistency=bounded: how stale it may be, such as 100ms."};

constexpr Parameter kGet[] = {
    {"key", In::kPath, "string", kv::kKeyName.text},
    kConsistency,
    kBound,
    {"meta", In::kQuery, "boolean", "JSON without the value."},
    {"cursor", In::kQuery, "string", "For a collection: next of the page before."},
    {"limit", In::kQuery, "integer", "For a collection: about so many elements (100; up to 1000)."},
    {"Accept", In::kHeader, "string", "application/json: value and all that is known, as JSON."},
    kKeyspace,
    kTimeoutParameter};
constexpr Parameter kWatch[] = {
    {"prefix", In::kQuery, "string", "Keys that begin so; nothing: every key."},
    {"prefix_base64", In::kQuery, "string", kSameForBytes},
    {"after", In::kQuery, "string",
     "A cursor of an earlier watch, or a revision where one group holds the prefix (now)."},
    {"format", In::kQuery, "string", "lines (default) or events."},
    kKeyspace,
    {"Accept", In::kHeader, "string", "text/event-stream: as format=events."},
    {"Last-Event-ID", In::kHeader, "string", "As after; browsers send it by themselves."}};
constexpr Parameter kTxn[] = {kFence, kFenceDomain, kKeyspace, kKeyParameter, kTimeoutParameter};
constexpr Parameter kCommands[] = {kConsistency, kBound, kKeyspace, kKeyParameter,
                                   kTimeoutParameter};
constexpr Parameter kDump[] = {kConsistency, kBound, kTimeoutParameter};

constexpr std::string_view kItem =
    R"({"key":"a","value":"1","version":1,"created":7,"modified":7,"bytes":1,)"
    R"("expires_at_ms":null,"ttl_ms":null})";

constexpr KvRoute kKvRoutes[] = {
    declared<kv::Put>(&KvRows::put),
    {{Method::kGet, "/v1/kv/{key...}", kKvGroup,
      "The value, byte for byte; with Accept: application/json all that is known. A list, set, "
      "zset, hash or stream is always JSON: type, count, a page of elements, and next if more may "
      "follow.",
      kGet, Body::kNone, "", kItem, Access::kKnown, "", true},
     &KvRows::get},
    declared<kv::Delete>(),
    declared<kv::Touch>(),
    declared<kv::Increment>(),
    declared<kv::Append>(),
    declared<kv::SetRange>(),
    declared<kv::PutMany, &kv::Api::put_many>(),
    declared<kv::GetMany, &kv::Api::get_many>(),
    declared<kv::DeleteMany, &kv::Api::delete_many>(),
    declared<kv::TouchMany, &kv::Api::touch_many>(),
    declared<kv::DeleteRange, &kv::Api::delete_range>(),
    {{Method::kPost, "/v1/kv:txn", kKvGroup,
      "Compare keys, then do one list of operations or the other, with nothing in between. All "
      "keys must live in one group: give them one {tag}. A compare names version, created, "
      "modified, value or exists; operations are get, put, delete, touch, increment, append, "
      "set_range. An operation that is refused returns its error, and the others count; but at a "
      "quota, a unique index or a size limit, nothing is done. The fence may stand in the body: "
      "\"fence\":{\"lock\":\"seats\",\"token\":7}.",
      kTxn, Body::kJson,
      R"({"compare":[{"key":"{u7}:seat","exists":false}],)"
      R"("then":[{"op":"put","key":"{u7}:seat","value":"12A"},)"
      R"({"op":"increment","key":"{u7}:count","by":1}],)"
      R"("else":[{"op":"get","key":"{u7}:seat"}]})",
      R"({"held":true,"revision":9,"answers":[{"version":1,"revision":8,"bytes":3},)"
      R"({"value":1,"version":1,"revision":9}]})",
      Access::kKnown, R"({"fence":{"lock":"seats","lock_base64":"AP8=","token":7,"domain":0}})"},
     &KvRows::txn},
    {streaming(
         {Method::kGet, "/v1/kv:watch", kKvGroup,
          "Changes as they happen, each once and in order per group, with the value before: JSON "
          "lines, or server-sent events. Every event has a cursor, with which any node goes on "
          "after it. If the history no longer reaches back: precondition_failed, with "
          "details.compacted.",
          kWatch, Body::kNone, "",
          R"({"type":"put","key":"a","value":"2","version":2,"previous":"1","revision":8,)"
          R"("group":3,"cursor":"3:8"})"}),
     &KvRows::watch},
    declared<kv::Scan, &kv::Api::scan>(),
    {reading(
         {Method::kPost, "/v1/kv:dump", kKvGroup,
          "A page of all that one group holds, of every keyspace, for backups: go on with the "
          "cursor until it says complete; then what came, later entries over earlier ones, is the "
          "group as it was at that revision. After precondition_failed, start again.",
          kDump, Body::kJson, R"({"group":1})",
          R"({"complete":false,"revision":9,"at_ms":1700000000000,"cursor":"BQ==",)"
          R"("entries":[{"keyspace":0,"key":"a",)"
          R"("value":"1","version":1},{"keyspace":0,"key":"b","gone":true}]})",
          Access::kAdmin, R"({"cursor":"BQ=="})"}),
     &KvRows::dump},
    {reading(
         {Method::kPost, "/v1/kv:trail", kKvGroup,
          "What changed in one group after a revision, in every keyspace and in order, each with "
          "its time: puts, deletes, ends, touches, settings of keyspaces and indexes. For "
          "archives; go on after through. precondition_failed: the history begins later.",
          kDump, Body::kJson, R"({"group":1,"after":9})",
          R"({"through":10,"revision":10,"at_ms":1700000000000,"changes":[)"
          R"({"type":"put","keyspace":0,"revision":10,"at_ms":1700000000000,"key":"a",)"
          R"("value":"2","version":2}]})",
          Access::kAdmin, R"({"limit":1000})"}),
     &KvRows::trail},
    {{Method::kPost, "/v1/kv:commands", kKvGroup,
      "For import, export and restore: run the commands of Redis that read and rebuild keys. The "
      "body has commands in RESP, and the response a reply for each. Those on one key run in "
      "order. Send again those whose reply is the error NOTRUN.",
      kCommands, Body::kRaw, "*2\r\n$4\r\nTYPE\r\n$1\r\na\r\n", "", Access::kKnown, "", true},
     &KvRows::commands},
    declared<kv::Find, &kv::Api::find>(),
    declared<kv::Indexes, &kv::Api::indexes>(),
    declared<kv::CreateIndex, &kv::Api::create_index>(),
    declared<kv::DropIndex, &kv::Api::drop_index>(),
    declared<kv::RateLimit>(),
    declared<kv::Stats, &kv::Api::stats>(),
};

// ---- from a row to a route ----------------------------------------------------------------------

// The text views the members below it, so this lives as long as the handler.
struct BoundRoute {
  std::shared_ptr<KvRows> rows;
  kv::Keyspaces& keyspaces;
  KvRun run;
  RouteText text;
  std::vector<Parameter> parameters = {};
  std::deque<std::string> texts = {};
};

void describe_query(const std::vector<verb::FieldInfo>& fields, BoundRoute& route) {
  for (const verb::FieldInfo& field : fields) {
    if (field.name == "value") {
      const std::string_view quoted = field.rule->example;
      route.text.body = Body::kRaw;
      route.text.body_example = quoted.substr(1, quoted.size() - 2);
      continue;
    }
    const In in = field.name == "key" ? In::kPath : In::kQuery;
    const std::string_view type = field.type == verb::FieldType::kNumber ? "integer"
                                  : field.type == verb::FieldType::kFlag ? "boolean"
                                                                         : "string";
    // If-None-Match and If-Match are no fields of the verb.
    const std::string_view header = field.name == "if_absent"    ? " Or: If-None-Match: *."
                                    : field.name == "if_present" ? " Or: If-Match: *."
                                                                 : "";
    route.parameters.push_back(
        {field.name, in, type, route.texts.emplace_back(field.rule->text).append(header)});
    if (in == In::kQuery && kv::takes_bytes(field.name)) {
      route.parameters.push_back(
          {route.texts.emplace_back(field.name).append("_base64"), in, type, kSameForBytes});
    }
  }
}

// The example of the body has the fields whose rules have an example.
void describe_body(const std::vector<verb::FieldInfo>& fields, BoundRoute& route) {
  std::string& example_text = route.texts.emplace_back();
  std::string& more_text = route.texts.emplace_back();
  JsonWriter example(example_text);
  JsonWriter more(more_text);
  example.begin_object();
  more.begin_object();
  for (const verb::FieldInfo& field : fields) {
    if (!field.rule->example.empty()) {
      example.key(field.name).raw(field.rule->example);
    }
    more.key(field.name).raw(kv::takes_scalar(field.name) ? "null" : verb::example_of(field));
    if (kv::takes_bytes(field.name)) {
      more.field(std::string(field.name) + "_base64", "");
    }
  }
  example.end_object();
  more.end_object();
  route.text.body = Body::kJson;
  route.text.body_example = example_text;
  route.text.body_more = more_text;
}

void describe_route(const verb::VerbInfo& info, BoundRoute& route) {
  const verb::Verb& verb = info.verb;
  const verb::HttpRoute http = verb::http_route_of({}, info);
  for (const Method method : {Method::kGet, Method::kPut, Method::kPost, Method::kDelete}) {
    route.text.method = name_of(method) == http.method ? method : route.text.method;
  }
  route.text.pattern = route.texts.emplace_back(http.pattern);
  route.text.group = kKvGroup;
  route.text.summary = route.texts.emplace_back(verb.text)
                           .append(verb.details.empty() ? "" : " ")
                           .append(verb.details);
  (kv::has_json_body(verb) ? describe_body : describe_query)(verb::fields_of(info), route);
  route.text.answer_example = route.texts.emplace_back(example_of_answer(info));
  std::vector<Parameter>& parameters = route.parameters;
  if (info.can_be_fenced) {
    parameters.insert(parameters.end(), {kFence, kFenceDomain});
  }
  if (info.is_query) {
    parameters.insert(parameters.end(), {kConsistency, kBound, kKeyspace, kTimeoutParameter});
  } else {
    parameters.insert(parameters.end(), {kKeyspace, kKeyParameter, kTimeoutParameter});
  }
  route.text.parameters = parameters;
}

// A body that the route does not read would be ignored silently: {"by":5} in an increment would
// count 1. Some clients always send an object; those send an empty one.
Status check_no_body(const Request& request, const RouteText& text) {
  if (text.body != Body::kNone || request.method == Method::kGet || request.body.empty()) {
    return Status::success();
  }
  const Result<boost::json::object> body = parse_object(request.body);
  return body.ok() && body->empty()
             ? Status::success()
             : Status(Code::kInvalidArgument,
                      "this route takes no body: what it knows stands in the query (see /docs)");
}

void run_route(kv::KeyspaceId keyspace, const BoundRoute& route, const Responder& responder) {
  const Status status = (*route.rows.*route.run)({responder.request(), keyspace}, responder);
  if (!status.ok()) {
    responder.fail(status);
  }
}

Status serve(const std::shared_ptr<BoundRoute>& route, const Request& request,
             const Responder& responder) {
  RETURN_IF_ERROR(check_query(request, route->text.parameters));
  RETURN_IF_ERROR(check_no_body(request, route->text));
  if (const auto name = argument(request, "keyspace", "Quorate-Keyspace")) {
    route->keyspaces.resolve(std::string(*name),
                             [route, responder](const Status& found, kv::KeyspaceId keyspace) {
                               if (found.ok()) {
                                 run_route(keyspace, *route, responder);
                               } else {
                                 responder.fail(found);
                               }
                             });
  } else {
    run_route({}, *route, responder);
  }
  return Status::success();
}

}  // namespace

void bind_kv(const KvParts& parts, Router& router) {
  const auto rows = std::make_shared<KvRows>(parts.api, parts.clock, parts.timer);
  for (const KvRoute& row : kKvRoutes) {
    const auto route =
        std::make_shared<BoundRoute>(BoundRoute{rows, parts.keyspaces, row.run, row.text});
    if (row.verb != nullptr) {
      describe_route(*row.verb, *route);
    }
    router.add(route->text, [route](const Request& request, const Responder& responder) {
      if (const Status status = serve(route, request, responder); !status.ok()) {
        responder.fail(status);
      }
    });
  }
}

}  // namespace quorate::http
