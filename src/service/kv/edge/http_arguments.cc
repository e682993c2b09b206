// SPDX-License-Identifier: Apache-2.0
#include "service/kv/edge/http_arguments.h"

#include <array>
#include <boost/json/array.hpp>
#include <boost/json/value.hpp>

#include "base/limits.h"
#include "base/text.h"
#include "edge/http/arguments.h"

namespace quorate::edge::http {

namespace json = boost::json;
namespace kv = service::kv;

namespace {

// An entity tag begins with the revision of the last change: a version comes again when a key is
// deleted and made anew. The expiry may stand behind it, and does not matter to a write.
Result<kv::Condition> tag_condition(std::string_view text) {
  if (text.size() >= 2 && text.front() == '"' && text.back() == '"') {
    text = text.substr(1, text.size() - 2);
  }
  const Result<uint64_t> modified = parse_number(text.substr(0, text.find('-')), "If-Match");
  RETURN_IF_ERROR(modified);
  return kv::Condition{kv::Condition::Kind::kModified, *modified};
}

Result<kv::Condition> the_only(const std::vector<kv::Condition>& found) {
  if (found.size() > 1) {
    return wrong("give one condition only");
  }
  return found.empty() ? kv::Condition() : found[0];
}

Status read_value_condition(const Request& request, Arena& arena,
                            std::vector<kv::Condition>& found) {
  const auto text = request.query_value("if_value");
  const auto coded = request.query_value("if_value_base64");
  if (text) {
    found.push_back({.kind = kv::Condition::Kind::kValue, .value = *text});
  }
  if (coded) {
    std::optional<std::string> bytes = base64_decode(*coded);
    if (!bytes) {
      return wrong("'if_value_base64' is not base64");
    }
    arena.push_back(std::move(*bytes));
    found.push_back({.kind = kv::Condition::Kind::kValue, .value = arena.back()});
  }
  return Status::success();
}

struct WhenRow {
  std::string_view name;
  kv::Touch::When value;
};
constexpr std::array<WhenRow, 5> kWhens = {{
    {"always", kv::Touch::When::kAlways},
    {"if_forever", kv::Touch::When::kIfForever},
    {"if_ending", kv::Touch::When::kIfEnding},
    {"if_later", kv::Touch::When::kIfLater},
    {"if_sooner", kv::Touch::When::kIfSooner},
}};

}  // namespace

Result<kv::WriteOptions> read_write_options(const Request& request) {
  Reading read;
  const CallOptions call = read(read_call_options(request));
  const service::Fence fence = read(read_fence(request));
  RETURN_IF_ERROR(read.status());
  return kv::WriteOptions{
      .key = call.key, .timeout = call.timeout, .fence = fence, .caller = call.caller};
}

Status read_fence(const json::object& object, Arena& arena, kv::WriteOptions& options) {
  const json::value* const found = object.if_contains("fence");
  if (found == nullptr) {
    return Status::success();
  }
  if (!found->is_object() || !options.fence.none()) {
    return wrong("'fence' must be an object, and must be given only once");
  }
  const json::object& fence = found->get_object();
  RETURN_IF_ERROR(check_fields(fence, {"lock", "lock_base64", "token", "domain"}));
  Reading read;
  const std::string_view lock = read(bytes_field(fence, "lock", arena)).value_or("");
  const uint64_t token = read(number_field(fence, "token")).value_or(0);
  const uint64_t domain = read(number_field(fence, "domain")).value_or(0);
  RETURN_IF_ERROR(read.status());
  if (domain > UINT32_MAX) {
    return wrong("the 'domain' of a fence is too large");
  }
  options.fence = {service::DomainId(static_cast<uint32_t>(domain)), lock, Token(token)};
  return service::check(options.fence);
}

Result<kv::ReadOptions> read_read_options(const Request& request) {
  Reading read;
  const CallOptions call = read(read_call_options(request));
  const service::ReadMode mode = read(read_mode(request));
  RETURN_IF_ERROR(read.status());
  return kv::ReadOptions{.mode = mode, .timeout = call.timeout, .caller = call.caller};
}

Result<kv::Lifetime> read_lifetime(const Request& request) {
  const Result<bool> keep = read_flag(request, "keep_ttl");
  RETURN_IF_ERROR(keep);
  const auto text = argument(request, "ttl", "Quorate-Ttl");
  if (!text) {
    return *keep ? kv::Lifetime::keep() : kv::Lifetime();
  }
  if (*keep) {
    return wrong("'ttl' and 'keep_ttl' exclude each other");
  }
  const Result<Duration> ttl = parse_duration(*text, "ttl");
  RETURN_IF_ERROR(ttl);
  return kv::Lifetime::lasting(*ttl);
}

Status refuse_tags(const Request& request) {
  return request.header("If-Match") || request.header("If-None-Match")
             ? wrong("If-Match and If-None-Match go with PUT and DELETE only; see /v1/kv:txn")
             : Status::success();
}

Result<kv::Condition> read_condition(const Request& request, Arena& arena) {
  std::vector<kv::Condition> found;
  const Result<bool> absent = read_flag(request, "if_absent");
  const Result<bool> present = read_flag(request, "if_present");
  RETURN_IF_ERROR(absent);
  RETURN_IF_ERROR(present);
  const auto none_match = request.header("If-None-Match");
  const auto match = request.header("If-Match");
  if (none_match && *none_match != "*") {
    return wrong("in a write, If-None-Match must be *");
  }
  if (*absent || none_match) {
    found.push_back({kv::Condition::Kind::kAbsent});
  }
  if (*present || (match && *match == "*")) {
    found.push_back({kv::Condition::Kind::kPresent});
  }
  if (match && *match != "*") {
    const Result<kv::Condition> condition = tag_condition(*match);
    RETURN_IF_ERROR(condition);
    found.push_back(*condition);
  }
  if (const auto version = request.query_value("if_version")) {
    const Result<uint64_t> number = parse_number(*version, "if_version");
    RETURN_IF_ERROR(number);
    found.push_back({kv::Condition::Kind::kVersion, *number});
  }
  if (const auto modified = request.query_value("if_modified")) {
    const Result<uint64_t> revision = parse_number(*modified, "if_modified");
    RETURN_IF_ERROR(revision);
    found.push_back({kv::Condition::Kind::kModified, *revision});
  }
  RETURN_IF_ERROR(read_value_condition(request, arena, found));
  return the_only(found);
}

Result<kv::Condition> read_condition(const json::object& object, Arena& arena) {
  std::vector<kv::Condition> found;
  Reading read;
  if (read(flag_field(object, "if_absent")).value_or(false)) {
    found.push_back({kv::Condition::Kind::kAbsent});
  }
  if (read(flag_field(object, "if_present")).value_or(false)) {
    found.push_back({kv::Condition::Kind::kPresent});
  }
  if (const auto version = read(number_field(object, "if_version"))) {
    found.push_back({kv::Condition::Kind::kVersion, *version});
  }
  if (const auto modified = read(number_field(object, "if_modified"))) {
    found.push_back({kv::Condition::Kind::kModified, *modified});
  }
  if (const auto value = read(bytes_field(object, "if_value", arena))) {
    found.push_back({.kind = kv::Condition::Kind::kValue, .value = *value});
  }
  RETURN_IF_ERROR(read.status());
  return the_only(found);
}

Result<std::vector<std::string_view>> read_keys(const json::object& object, Arena& arena) {
  const json::value* list = object.if_contains("keys");
  if (list == nullptr || !list->is_array()) {
    return wrong("'keys' must be a list");
  }
  std::vector<std::string_view> keys;
  keys.reserve(list->get_array().size());
  for (const json::value& entry : list->get_array()) {
    if (entry.is_string()) {
      arena.emplace_back(entry.get_string());
      keys.push_back(arena.back());
      continue;
    }
    if (!entry.is_object()) {
      return wrong("each of 'keys' must be a string, or an object with 'key' or 'key_base64'");
    }
    RETURN_IF_ERROR(check_fields(entry.get_object(), {"key", "key_base64"}));
    const Result<std::optional<std::string_view>> key =
        bytes_field(entry.get_object(), "key", arena);
    RETURN_IF_ERROR(key);
    if (!key->has_value()) {
      return wrong("one of 'keys' has no key");
    }
    keys.push_back(**key);
  }
  return keys;
}

Result<kv::Range> read_range(const json::object& body, Arena& arena) {
  Reading read;
  const auto prefix = read(bytes_field(body, "prefix", arena));
  const auto start = read(bytes_field(body, "start", arena));
  const auto end = read(bytes_field(body, "end", arena));
  RETURN_IF_ERROR(read.status());
  if (prefix && (start || end)) {
    return Status(Code::kInvalidArgument, "give 'prefix', or 'start' and 'end', not both");
  }
  if (!prefix) {
    return kv::Range{start.value_or(""), end.value_or("")};
  }
  return kv::Range{*prefix, arena.emplace_back(kv::prefix_end(*prefix))};
}

Result<kv::Touch::When> parse_when(std::string_view text) {
  for (const WhenRow& row : kWhens) {
    if (row.name == text) {
      return row.value;
    }
  }
  return wrong("'when' must be always, if_forever, if_ending, if_later or if_sooner");
}

Result<kv::PutMany::Item> read_item(const json::value& value, Arena& arena) {
  if (!value.is_object()) {
    return wrong("each of 'items' must be an object");
  }
  const json::object& object = value.get_object();
  RETURN_IF_ERROR(
      check_fields(object, {"key", "key_base64", "value", "value_base64", "ttl", "expires_at_ms"}));
  Reading read;
  const auto key = read(bytes_field(object, "key", arena));
  const auto bytes = read(bytes_field(object, "value", arena));
  const auto ttl = read(duration_field(object, "ttl"));
  const auto end = read(number_field(object, "expires_at_ms"));
  RETURN_IF_ERROR(read.status());
  if (!key || !bytes) {
    return wrong("each of 'items' needs a key and a value");
  }
  if (end && (ttl || *end == 0 || *end > kv::Lifetime::kUntilMicrosMax / 1'000)) {
    return wrong("'expires_at_ms' must be a time from 1970 to 9999, and excludes 'ttl'");
  }
  if (end) {
    return kv::PutMany::Item{*key, *bytes,
                             kv::Lifetime::until(Stamp::from_millis(static_cast<int64_t>(*end)))};
  }
  return kv::PutMany::Item{*key, *bytes, ttl ? kv::Lifetime::lasting(*ttl) : kv::Lifetime()};
}

void write_expiry(Stamp expires, Stamp now, JsonWriter& json) {
  if (expires == Stamp::never()) {
    json.key("expires_at_ms").null().key("ttl_ms").null();
    return;
  }
  json.field("expires_at_ms", expires.millis());
  // This does not use a Duration, whose maximum is 292 years.
  json.field("ttl_ms", expires > now ? expires.millis() - now.millis() : int64_t{0});
}

void write_item(const kv::Item& item, bool with_value, Stamp now, JsonWriter& json) {
  if (item.is_collection()) {
    json.field("type", redis::name_of(item.type)).field("count", item.count);
  } else if (with_value) {
    write_bytes("value", item.value, json);
  }
  json.field("version", item.version).field("created", item.created.value());
  json.field("modified", item.modified.value()).field("bytes", item.value_bytes);
  write_expiry(item.expires, now, json);
}

void write_previous(const kv::Item& previous, Stamp now, JsonWriter& json) {
  if (previous.found()) {
    json.key("previous").begin_object();
    write_item(previous, true, now, json);
    json.end_object();
  }
}

}  // namespace quorate::edge::http
