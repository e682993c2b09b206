// SPDX-License-Identifier: Apache-2.0
// The REST API of Concord: JSON values with TTLs, in the default keyspace.
#include <algorithm>
#include <deque>

#include "compat/route.h"

namespace quorate::compat {
namespace concord {
namespace {

constexpr size_t kBatchItemsMax = 500;  // as in Concord

kv::WriteOptions write_options(const Call& call) {
  kv::WriteOptions options;
  options.timeout = call.options().timeout;
  options.caller = call.options().caller;
  options.key = call.options().key;
  return options;
}

// By default, a node without a quorum serves the read if `consensus.minority_reads` is enabled.
kv::ReadOptions read_options(const Call& call, state::ReadMode mode = state::kUnspecifiedRead) {
  return {.mode = mode, .timeout = call.options().timeout, .caller = call.options().caller};
}

auto respond_ok(const Call& call) {
  return call.respond_with([](const auto&, JsonWriter& json) { json.field("status", "ok"); });
}

// `write` adds the fields of the object "data".
template <class Write>
auto respond_with_data(const Call& call, Write write) {
  return call.respond_with([write](const auto& result, JsonWriter& json) {
    json.field("status", "ok").key("data").begin_object();
    write(result, json);
    json.end_object();
  });
}

void write_ttl(const Call& call, const kv::Item& item, JsonWriter& json) {
  if (item.expires == Stamp::never()) {
    json.key("ttl").null();
    return;
  }
  const int64_t millis = item.expires.millis() - call.backend.clock.wall().millis();
  json.field("ttl", (std::max<int64_t>(millis, 0) + 999) / 1'000);
}

Result<kv::Expiration> read_ttl(const JsonBody& body, bool is_required) {
  const Result<std::optional<Duration>> ttl = http::duration_field(body.fields(), "ttl");
  RETURN_IF_ERROR(ttl);
  if (ttl->has_value()) {
    return kv::Expiration::with_ttl(**ttl);
  }
  if (is_required) {
    return http::invalid_argument_error("'ttl' is required");
  }
  return kv::Expiration();
}

// Fails unless the batch has a valid size, and names each key once. The response is an object with
// one field for each key.
Status check_batch(std::vector<std::string_view> keys) {
  if (keys.size() > kBatchItemsMax) {
    return Status(Code::kTooLarge, "a batch must have at most 500 keys");
  }
  std::ranges::sort(keys);
  if (keys.empty() || std::ranges::adjacent_find(keys) != keys.end()) {
    return http::invalid_argument_error("a batch must not be empty, or name a key twice");
  }
  return Status::success();
}

// The list "operations" of a request.
struct Operations {
  std::deque<JsonBody> items;
  std::vector<std::string_view> keys;
};

Status read_operations(const Call& call, std::initializer_list<std::string_view> fields,
                       Operations& operations) {
  const Result<JsonBody> body = JsonBody::parse(call.request().body, {"operations"});
  RETURN_IF_ERROR(body);
  const Result<std::vector<std::string_view>> items = body->raw_items("operations");
  RETURN_IF_ERROR(items);
  for (size_t at = 0; at < std::min(items->size(), kBatchItemsMax + 1); ++at) {
    Result<JsonBody> item = JsonBody::parse((*items)[at], fields);
    RETURN_IF_ERROR(item);
    const Result<std::string_view> key =
        operations.items.emplace_back(std::move(*item)).nonempty_string("key");
    RETURN_IF_ERROR(key);
    operations.keys.push_back(*key);
  }
  return check_batch(operations.keys);
}

auto respond_ok_for_each(const Call& call, const std::vector<std::string_view>& keys) {
  return respond_with_data(call, [names = std::vector<std::string>(keys.begin(), keys.end())](
                                     const auto&, JsonWriter& json) {
    for (const std::string& name : names) {
      json.field(name, "ok");
    }
  });
}

// ---- one key ------------------------------------------------------------------------------------

Status put(const Call& call) {
  http::FirstErrorCollector errors;
  const JsonBody body = errors(JsonBody::parse(call.request().body, {"value", "ttl"}));
  const kv::Put command{.key = call.path_parameter("key"),
                        .value = errors(body.raw("value")),
                        .expiration = errors(read_ttl(body, false))};
  RETURN_IF_ERROR(errors.status());
  call.backend.kv.write(command, write_options(call), respond_ok(call));
  return Status::success();
}

template <bool kWithValue>
Status get(const Call& call) {
  const Result<bool> with_ttl = http::read_flag(call.request(), "with_ttl");
  RETURN_IF_ERROR(with_ttl);
  const auto write = [call, with_ttl = *with_ttl](const kv::GetResult& found, JsonWriter& json) {
    if (kWithValue) {
      write_value("value", found.item.value, json);
    }
    if (with_ttl || !kWithValue) {
      write_ttl(call, found.item, json);
    }
  };
  call.backend.kv.get({.key = call.path_parameter("key"), .with_value = kWithValue},
                      read_options(call), respond_with_data(call, write));
  return Status::success();
}

Status remove(const Call& call) {
  call.backend.kv.write(kv::Delete{.key = call.path_parameter("key")}, write_options(call),
                        respond_ok(call));
  return Status::success();
}

Status touch(const Call& call) {
  http::FirstErrorCollector errors;
  const JsonBody body = errors(JsonBody::parse(call.request().body, {"ttl"}));
  const kv::Touch command{.key = call.path_parameter("key"),
                          .expiration = errors(read_ttl(body, true))};
  RETURN_IF_ERROR(errors.status());
  call.backend.kv.write(command, write_options(call), respond_ok(call));
  return Status::success();
}

// ---- many keys ----------------------------------------------------------------------------------

Status put_many(const Call& call) {
  Operations operations;
  RETURN_IF_ERROR(read_operations(call, {"key", "value", "ttl"}, operations));
  http::FirstErrorCollector errors;
  kv::PutMany command;
  for (const JsonBody& item : operations.items) {
    command.items.push_back(
        {*item.nonempty_string("key"), errors(item.raw("value")), errors(read_ttl(item, false))});
  }
  RETURN_IF_ERROR(errors.status());
  call.backend.kv.put_many(command, write_options(call),
                           respond_ok_for_each(call, operations.keys));
  return Status::success();
}

Status get_many(const Call& call) {
  http::FirstErrorCollector errors;
  const JsonBody body = errors(JsonBody::parse(call.request().body, {"keys", "with_ttl"}));
  const kv::GetMany query{.keys = errors(strings_of(body.fields().if_contains("keys"), "keys"))};
  const bool with_ttl = errors(http::flag_field(body.fields(), "with_ttl")).value_or(false);
  RETURN_IF_ERROR(errors.status());
  RETURN_IF_ERROR(check_batch(query.keys));
  const std::vector<std::string> names(query.keys.begin(), query.keys.end());
  const auto write = [call, names, with_ttl](const kv::GetManyResult& found, JsonWriter& json) {
    for (size_t at = 0; at < names.size(); ++at) {
      const kv::Item& item = found.items[at];
      json.key(names[at]).begin_object();
      if (!item.found() || item.is_collection()) {
        json.field("status", "error").field("error", item.found() ? "wrong_type" : "not_found");
      } else {
        write_value("value", item.value, json.field("status", "ok"));
        if (with_ttl) {
          write_ttl(call, item, json);
        }
      }
      json.end_object();
    }
  };
  call.backend.kv.get_many(query, read_options(call), respond_with_data(call, write));
  return Status::success();
}

Status delete_many(const Call& call) {
  http::FirstErrorCollector errors;
  const JsonBody body = errors(JsonBody::parse(call.request().body, {"keys"}));
  const kv::DeleteMany command{.keys =
                                   errors(strings_of(body.fields().if_contains("keys"), "keys"))};
  RETURN_IF_ERROR(errors.status());
  RETURN_IF_ERROR(check_batch(command.keys));
  call.backend.kv.delete_many(command, write_options(call),
                              respond_ok_for_each(call, command.keys));
  return Status::success();
}

// Each key has its own TTL and its own result, so each needs a command.
Status touch_many(const Call& call) {
  Operations operations;
  RETURN_IF_ERROR(read_operations(call, {"key", "ttl"}, operations));
  std::vector<kv::Touch> commands;
  for (const JsonBody& item : operations.items) {
    const Result<kv::Expiration> ttl = read_ttl(item, true);
    RETURN_IF_ERROR(ttl);
    commands.push_back({.key = *item.nonempty_string("key"), .expiration = *ttl});
    RETURN_IF_ERROR(kv::permit(call.options().caller, commands.back()));
    RETURN_IF_ERROR(verb::check(commands.back()));
  }
  const auto results = std::make_shared<MergedObject>();
  const auto failure = std::make_shared<Status>(Status::success());
  for (const kv::Touch& command : commands) {
    const auto write = [failure, name = std::string(command.key)](const auto& result,
                                                                  JsonWriter& json) {
      if (result.ok() || result.status().code() == Code::kNotFound) {
        json.field(name, result.ok() ? "ok" : "not_found");
      } else {
        *failure = result.status();
      }
    };
    call.backend.kv.write(command, write_options(call), results->add(write));
  }
  results->finish([call, failure](std::string_view data) {
    if (!failure->ok()) {
      return call.fail(*failure);
    }
    call.send([&](JsonWriter& json) { json.field("status", "ok").key("data").raw(data); });
  });
  return Status::success();
}

void write_page(const Call& call, const kv::ScanPage& page, bool with_ttl, JsonWriter& json) {
  for (const kv::Item& item : page.items) {
    if (item.is_collection()) {
      json.key(json_name(item.key)).null();
    } else if (with_ttl) {
      write_value("value", item.value, json.key(json_name(item.key)).begin_object());
      write_ttl(call, item, json);
      json.end_object();
    } else {
      write_value(json_name(item.key), item.value, json);
    }
  }
}

// Concord has no cursor, so a result that needs several pages is refused.
Status list(const Call& call) {
  http::FirstErrorCollector errors;
  const bool with_ttl = errors(http::read_flag(call.request(), "with_ttl"));
  const uint64_t limit =
      errors(http::parse_number(call.request().query_value("limit").value_or("0"), "limit"));
  RETURN_IF_ERROR(errors.status());
  auto respond = respond_with_data(call, [call, with_ttl](const auto& page, JsonWriter& json) {
    write_page(call, page, with_ttl, json);
  });
  call.backend.kv.scan(
      {.with_values = true, .limit = limit}, read_options(call),
      [call, limit, respond](const Result<kv::ScanPage>& page, const AnswerOrigin& origin) {
        if (page.ok() && !page->resume.empty() && (limit == 0 || page->items.size() < limit)) {
          return call.fail(Status(Code::kTooLarge,
                                  "the keys do not fit into one response: set a "
                                  "lower 'limit', or page with GET /v1/kv"));
        }
        respond(page, origin);
      });
  return Status::success();
}

// ---- the cluster --------------------------------------------------------------------------------

Status get_health(const Call& call) {
  std::string reason;
  const bool is_ready = call.backend.admin.ready(reason);
  call.send([&](JsonWriter& json) {
    json.field("status", is_ready ? "healthy" : "degraded").field("service", "quorate");
    json.field("timestamp", iso_time(call.backend.clock.wall()));
  });
  return Status::success();
}

Status get_status(const Call& call) {
  const auto write = [call](const kv::KeyspaceUsage& usage, JsonWriter& json) {
    const http::GroupStatus group = raft_status(call.backend.admin).group;
    json.field("node", call.node_name()).key("cluster").begin_object();
    json.field("state", group.role).field("current_term", group.term.value());
    if (!group.leader.none()) {
      json.field("leader", Call::name_of_node(group.leader));
    }
    json.key("members").begin_array();
    for (const NodeId voter : group.voters) {
      json.text(Call::name_of_node(voter));
    }
    json.end_array().end_object().key("storage").begin_object();
    json.field("size", usage.keys).field("memory", usage.bytes).end_object();
  };
  call.backend.kv.stats({}, read_options(call, {}), respond_with_data(call, write));
  return Status::success();
}

constexpr ParameterDoc kKeyPathParameter = {"key", ParameterLocation::kPath, "string",
                                            "Percent-encoded."};
constexpr ParameterDoc kWithTtlParameter = {"with_ttl", ParameterLocation::kQuery, "boolean",
                                            "Also return the remaining TTL in seconds, or null."};
constexpr ParameterDoc kWriteKeyParameters[] = {kKeyPathParameter, http::kIdempotencyKeyParameter,
                                                http::kTimeoutParameter};
constexpr ParameterDoc kReadKeyParameters[] = {kKeyPathParameter, kWithTtlParameter,
                                               http::kTimeoutParameter};
constexpr ParameterDoc kReadTtlParameters[] = {kKeyPathParameter, http::kTimeoutParameter};
constexpr ParameterDoc kListParameters[] = {
    {"limit", ParameterLocation::kQuery, "integer", "Return only the first keys."},
    kWithTtlParameter,
    http::kTimeoutParameter};
constexpr std::string_view kOkExample = R"({"status":"ok"})";
constexpr std::string_view kOkForEachExample = R"({"status":"ok","data":{"user:7":"ok"}})";
constexpr std::string_view kKeysExample = R"({"keys":["user:7"]})";
constexpr http::RouteAccess kAuthenticated = http::RouteAccess::kAuthenticated;

constexpr Route kRoutes[] = {
    {{Method::kPut, "/api/v1/kv/{key}", "", "Store any JSON value, with a TTL in seconds or none.",
      kWriteKeyParameters, BodyKind::kJson, R"({"value":{"name":"ada"},"ttl":300})", kOkExample,
      kAuthenticated, R"({"value":null})"},
     put,
     ServiceId::kKv},
    {{.method = Method::kGet,
      .pattern = "/api/v1/kv/{key}",
      .summary = "Return the value of a key.",
      .parameters = kReadKeyParameters,
      .response_example = R"({"status":"ok","data":{"value":{"name":"ada"}}})",
      .response_extra_fields = R"({"data":{"value":null}})"},
     get<true>,
     ServiceId::kKv},
    {{Method::kGet, "/api/v1/kv/{key}/ttl", "", "Return the remaining TTL in seconds, or null.",
      kReadTtlParameters, BodyKind::kNone, "", R"({"status":"ok","data":{"ttl":300}})"},
     get<false>,
     ServiceId::kKv},
    {{Method::kPost, "/api/v1/kv/{key}/touch", "", "Let a key expire in `ttl` seconds from now.",
      kWriteKeyParameters, BodyKind::kJson, R"({"ttl":600})", kOkExample},
     touch,
     ServiceId::kKv},
    {{Method::kDelete, "/api/v1/kv/{key}", "", "Delete a key. A missing key is not an error.",
      kWriteKeyParameters, BodyKind::kNone, "", kOkExample},
     remove,
     ServiceId::kKv},
    {{Method::kPost, "/api/v1/kv/bulk", "", "Store up to 500 values.", kWriteParameters,
      BodyKind::kRaw, R"({"operations":[{"key":"user:7","value":42,"ttl":300}]})",
      kOkForEachExample},
     put_many,
     ServiceId::kKv},
    {http::as_read_only({Method::kPost, "/api/v1/kv/bulk/get", "", "Return up to 500 values.",
                         kReadParameters, BodyKind::kJson, kKeysExample,
                         R"({"status":"ok","data":{"user:7":{"status":"ok","value":42}}})",
                         kAuthenticated, R"({"with_ttl":true})"}),
     get_many, ServiceId::kKv},
    {{Method::kPost, "/api/v1/kv/bulk/touch", "",
      "Set the TTLs of up to 500 keys, one by one. The result for a key is 'ok' or an error code.",
      kReadParameters, BodyKind::kJson, R"({"operations":[{"key":"user:7","ttl":600}]})",
      kOkForEachExample},
     touch_many,
     ServiceId::kKv},
    {{Method::kPost, "/api/v1/kv/bulk/delete", "", "Delete up to 500 keys.", kWriteParameters,
      BodyKind::kJson, kKeysExample, kOkForEachExample},
     delete_many,
     ServiceId::kKv},
    {{Method::kGet, "/api/v1/kv", "",
      "Return all keys with their values, up to 10,000 or 8 MiB. A Redis collection is null.",
      kListParameters, BodyKind::kNone, "", R"({"status":"ok","data":{"user:7":42}})"},
     list,
     ServiceId::kKv},
    {{Method::kGet, "/api/v1/status", "", "Show the meta group, and the size of the keyspace.",
      kReadParameters, BodyKind::kNone, "",
      R"({"status":"ok","data":{"node":"node-1","storage":{"size":1,"memory":8}}})"},
     get_status,
     ServiceId::kNode},
    {{Method::kGet,
      "/api/v1/health",
      "",
      "Like /health.",
      {},
      BodyKind::kNone,
      "",
      R"({"status":"healthy","service":"quorate","timestamp":"2027-01-02T03:04:05+00:00"})",
      http::RouteAccess::kAnyone},
     get_health,
     ServiceId::kNode},
};

void write_error(std::string_view, JsonWriter& json) { json.field("status", "error"); }

}  // namespace
}  // namespace concord

const LegacySystem kConcord{"Compatibility: Concord", concord::kRoutes, concord::write_error};

}  // namespace quorate::compat
