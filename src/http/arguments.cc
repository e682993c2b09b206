// SPDX-License-Identifier: Apache-2.0
#include "http/arguments.h"

#include <algorithm>
#include <array>
#include <boost/json/monotonic_resource.hpp>
#include <boost/json/parse.hpp>
#include <charconv>
#include <cmath>

#include "base/format.h"
#include "base/limits.h"
#include "base/parse.h"
#include "base/text.h"
#include "state/sessions.h"
#include "state/volatile_group.h"
#include "verb/check.h"

namespace quorate::http {
namespace {

namespace json = boost::json;

Status invalid_field_error(std::string_view name, std::string_view expected) {
  return Status(Code::kInvalidArgument, str_format("'{}' must be {}", name, expected));
}

constexpr Duration kTimeoutDefault = Duration::seconds(10);
constexpr Duration kTimeoutMax = Duration::seconds(300);
constexpr size_t kIdempotencyKeyBytesMax = 256;
constexpr uint64_t kIdempotencyAgeMillisMax = 24 * 3'600 * 1'000;

struct ConsistencyName {
  std::string_view name;
  state::Consistency value;
};
constexpr std::array<ConsistencyName, 4> kConsistencies = {{
    {"linearizable", state::Consistency::kLinearizable},
    {"follower", state::Consistency::kFollower},
    {"bounded", state::Consistency::kBounded},
    {"eventual", state::Consistency::kEventual},
}};

// A hundred years: longer than any sensible value, and safe to add to any timestamp.
constexpr uint64_t kDurationMillisMax = 100ull * 366 * 86'400'000;

std::string join_names(std::initializer_list<std::string_view> names) {
  return names.size() == 0 ? "none" : join(names, ", ");
}

// The maximum number of field names and values in a JSON body. It is enough for the largest batch
// with a dozen fields per item. Parsing that many takes some tens of milliseconds.
constexpr size_t kJsonValuesMax = 250'000;

// Returns true if the text has more than about kJsonValuesMax JSON values. This bounds the parser's
// memory: a parsed tree is about ten times as large as its text, and a small compressed body can
// expand to millions of values. Only punctuation outside of strings is counted, so the text need
// not be valid JSON.
bool has_too_many_values(std::string_view text) {
  size_t count = 0;
  bool in_string = false;
  for (size_t at = 0; at < text.size(); ++at) {
    const char byte = text[at];
    if (byte == '"') {
      in_string = !in_string;
    } else if (in_string) {
      if (byte == '\\') {
        ++at;
      }
    } else if (byte == ',' || byte == ':' || byte == '[' || byte == '{') {
      if (++count > kJsonValuesMax) {
        return true;
      }
    }
  }
  return false;
}

size_t count_fields(const json::value& value) {
  size_t fields = 0;
  if (const json::object* const object = value.if_object()) {
    fields = object->size();
    for (const auto& field : *object) {
      fields += count_fields(field.value());
    }
  } else if (const json::array* const array = value.if_array()) {
    for (const json::value& element : *array) {
      fields += count_fields(element);
    }
  }
  return fields;
}

}  // namespace

Status invalid_argument_error(std::string text) {
  return Status(Code::kInvalidArgument, std::move(text));
}

Result<uint64_t> parse_number(std::string_view text, std::string_view name) {
  uint64_t value = 0;
  const auto [end, error] = std::from_chars(text.data(), text.data() + text.size(), value);
  if (text.empty() || error != std::errc() || end != text.data() + text.size()) {
    return invalid_field_error(name, "a non-negative whole number");
  }
  return value;
}

Result<Duration> parse_duration(std::string_view text, std::string_view name) {
  const std::optional<Duration> duration = quorate::parse_duration(text, DurationSyntax::kArgument);
  if (!duration.has_value() || static_cast<uint64_t>(duration->millis()) > kDurationMillisMax) {
    return invalid_field_error(
        name, "a duration such as 1500ms, 30s, 10m, 2h, 7d or a number of seconds");
  }
  return *duration;
}

Result<bool> parse_flag(std::string_view text, std::string_view name) {
  if (text.empty() || text == "true" || text == "1") {
    return true;
  }
  if (text == "false" || text == "0") {
    return false;
  }
  return invalid_field_error(name, "true or false");
}

std::optional<std::string_view> query_or_header(const Request& request, std::string_view name,
                                                std::string_view header) {
  if (const auto value = request.query_value(name)) {
    return value;
  }
  if (header.empty()) {
    return std::nullopt;
  }
  return request.header(header);
}

Status check_query(const Request& request, std::span<const ParameterDoc> known_parameters) {
  for (const auto& [name, value] : request.query) {
    if (std::ranges::any_of(known_parameters, [&name = name](const ParameterDoc& parameter) {
          return parameter.location == ParameterLocation::kQuery && parameter.name == name;
        })) {
      continue;
    }
    std::string names;
    for (const ParameterDoc& parameter : known_parameters) {
      if (parameter.location == ParameterLocation::kQuery) {
        names.append(names.empty() ? "" : ", ").append(parameter.name);
      }
    }
    return invalid_argument_error(str_format("unknown query parameter '{}'; known here: {}", name,
                                             names.empty() ? "none" : names));
  }
  return Status::success();
}

Result<json::object> parse_object(std::string_view body) {
  if (body.empty()) {
    return json::object();
  }
  if (body.size() > kJsonValuesMax && has_too_many_values(body)) {
    return Status(Code::kTooLarge,
                  str_format("the body has more than {} names and values", kJsonValuesMax));
  }
  json::parse_options options;
  options.max_depth = limits::kJsonDepthMax;
  boost::system::error_code error;
  // All values are freed together, so allocate them from an arena.
  const json::storage_ptr memory = json::make_shared_resource<json::monotonic_resource>();
  json::value value = json::parse({body.data(), body.size()}, error, memory, options);
  if (error) {
    return Status(Code::kInvalidArgument, "the body is not JSON: " + error.message());
  }
  if (!value.is_object()) {
    return Status(Code::kInvalidArgument, "the body must be a JSON object");
  }
  if (count_json_fields(body) != count_fields(value)) {
    return Status(Code::kInvalidArgument,
                  "the body has a field twice: " + find_duplicate_json_key(body));
  }
  return std::move(value.get_object());
}

Status check_fields(const json::object& object,
                    std::initializer_list<std::string_view> known_fields) {
  for (const auto& field : object) {
    const std::string_view name(field.key().data(), field.key().size());
    if (!std::ranges::contains(known_fields, name)) {
      return Status(Code::kInvalidArgument, str_format("unknown field '{}'; known here: {}", name,
                                                       join_names(known_fields)));
    }
  }
  return Status::success();
}

namespace {

const json::value* find_field(const json::object& object, std::string_view name) {
  const json::value* value = object.if_contains({name.data(), name.size()});
  return value == nullptr || value->is_null() ? nullptr : value;
}

}  // namespace

Result<std::optional<std::string>> text_field(const json::object& object, std::string_view name) {
  const json::value* value = find_field(object, name);
  if (value == nullptr) {
    return std::optional<std::string>();
  }
  if (!value->is_string()) {
    return invalid_field_error(name, "a string");
  }
  return std::optional<std::string>(std::string(value->get_string()));
}

Result<std::optional<uint64_t>> number_field(const json::object& object, std::string_view name) {
  const json::value* value = find_field(object, name);
  if (value == nullptr) {
    return std::optional<uint64_t>();
  }
  if (value->is_uint64()) {
    return std::optional<uint64_t>(value->get_uint64());
  }
  if (value->is_int64() && value->get_int64() >= 0) {
    return std::optional<uint64_t>(static_cast<uint64_t>(value->get_int64()));
  }
  return invalid_field_error(name, "a non-negative whole number");
}

Result<std::optional<bool>> flag_field(const json::object& object, std::string_view name) {
  const json::value* value = find_field(object, name);
  if (value == nullptr) {
    return std::optional<bool>();
  }
  if (!value->is_bool()) {
    return invalid_field_error(name, "true or false");
  }
  return std::optional<bool>(value->get_bool());
}

Result<std::optional<Duration>> duration_field(const json::object& object, std::string_view name) {
  const json::value* value = find_field(object, name);
  if (value == nullptr) {
    return std::optional<Duration>();
  }
  if (value->is_double()) {
    const double millis = value->get_double() * 1'000;
    if (millis < 0 || millis > static_cast<double>(kDurationMillisMax)) {
      return invalid_field_error(name, "a duration");
    }
    return std::optional<Duration>(Duration::millis(std::llround(millis)));
  }
  std::string text;
  if (value->is_string()) {
    text = std::string(value->get_string());
  } else {
    const Result<std::optional<uint64_t>> seconds = number_field(object, name);
    RETURN_IF_ERROR(seconds);
    text = std::to_string(seconds->value());
  }
  const Result<Duration> duration = parse_duration(text, name);
  RETURN_IF_ERROR(duration);
  return std::optional<Duration>(*duration);
}

namespace {

Result<Duration> read_timeout(const Request& request) {
  const auto text = query_or_header(request, "timeout", "Quorate-Timeout");
  if (!text) {
    return kTimeoutDefault;
  }
  const Result<Duration> timeout = parse_duration(*text, "timeout");
  RETURN_IF_ERROR(timeout);
  if (*timeout == Duration() || *timeout > kTimeoutMax) {
    return invalid_field_error("timeout", "positive and at most 300s");
  }
  return timeout;
}

// Derives the key for deduplication from the client's Idempotency-Key, the user, the method and the
// path. The path is decoded first, because a retry may percent-encode it differently.
state::IdempotencyKey idempotency_key_of(const Request& request, std::string_view name) {
  const std::string_view path = request.target.substr(0, request.target.find('?'));
  return state::scoped_key(
      {request.caller == nullptr ? std::string_view() : request.caller->name(),
       name_of(request.method), percent_decode(path).value_or(std::string(path))},
      name);
}

}  // namespace

Result<CallOptions> read_call_options(const Request& request) {
  const Result<Duration> timeout = read_timeout(request);
  RETURN_IF_ERROR(timeout);
  CallOptions options = {.timeout = *timeout, .caller = request.caller.get()};
  if (const auto key = request.header("Idempotency-Key")) {
    if (key->empty() || key->size() > kIdempotencyKeyBytesMax) {
      return invalid_field_error("Idempotency-Key", "from 1 to 256 characters long");
    }
    options.key = idempotency_key_of(request, *key);
    if (const auto age = request.header("Idempotency-Age")) {
      const Result<uint64_t> millis = parse_number(*age, "Idempotency-Age");
      RETURN_IF_ERROR(millis);
      const auto age_millis = static_cast<int64_t>(std::min(*millis, kIdempotencyAgeMillisMax));
      // The group rejects a retry that is too old to be deduplicated, so record an upper bound on
      // its age: the time since the first attempt, plus the `timeout` for which it may still wait.
      options.key = state::key_for_retry(options.key, Duration::millis(age_millis) + *timeout);
    }
  }
  return options;
}

// Parses LOCK=TOKEN. It splits at the last '=', because the lock's name may contain that character
// too.
Result<verb::Fence> read_fence(const Request& request) {
  verb::Fence fence;
  const auto text = request.query_value("fence");
  const auto domain = request.query_value("fence_domain");
  if (!text) {
    if (domain) {
      return Status(Code::kInvalidArgument, "'fence_domain' requires 'fence'");
    }
    return fence;
  }
  const size_t separator = text->rfind('=');
  if (separator == std::string_view::npos) {
    return invalid_field_error("fence", "LOCK=TOKEN");
  }
  const Result<uint64_t> token = parse_number(text->substr(separator + 1), "fence");
  const Result<uint64_t> domain_id = domain ? parse_number(*domain, "fence_domain") : uint64_t{0};
  RETURN_IF_ERROR(token);
  RETURN_IF_ERROR(domain_id);
  if (*domain_id > UINT32_MAX) {
    return invalid_field_error("fence_domain", "at most 4294967295");
  }
  fence = {verb::DomainId(static_cast<uint32_t>(*domain_id)), text->substr(0, separator),
           Token(*token)};
  RETURN_IF_ERROR(verb::check(fence));
  return fence;
}

Result<state::ReadMode> parse_read_mode(const Request& request) {
  state::ReadMode mode;
  const auto name = request.query_value("consistency");
  const auto bound = request.query_value("bound");
  if (name) {
    const auto* const found = std::ranges::find_if(
        kConsistencies, [&name](const ConsistencyName& entry) { return entry.name == *name; });
    if (found == kConsistencies.end()) {
      return invalid_field_error("consistency", "linearizable, follower, bounded or eventual");
    }
    mode.consistency = found->value;
  }
  if ((mode.consistency == state::Consistency::kBounded) != bound.has_value()) {
    return Status(Code::kInvalidArgument, "'bound' and consistency=bounded must be given together");
  }
  if (bound) {
    const Result<Duration> duration = parse_duration(*bound, "bound");
    RETURN_IF_ERROR(duration);
    mode.staleness_bound = *duration;
  }
  return mode;
}

Result<bool> wants_sse(const Request& request) {
  const auto format = request.query_value("format");
  if (format && *format != "events" && *format != "lines") {
    return Status(Code::kInvalidArgument, "'format' must be lines or events");
  }
  const std::string_view accept = request.header("Accept").value_or("");
  if (format) {
    return *format == "events";
  }
  return accept.contains("text/event-stream");
}

Response event_stream_head(bool use_sse) {
  Response head;
  head.content_type = use_sse ? "text/event-stream" : "application/x-ndjson";
  head.headers.emplace_back("Cache-Control", "no-store");
  // Tells a reverse proxy not to buffer the stream.
  head.headers.emplace_back("X-Accel-Buffering", "no");
  return head;
}

Result<bool> read_flag(const Request& request, std::string_view name) {
  const auto text = request.query_value(name);
  if (!text) {
    return false;
  }
  return parse_flag(*text, name);
}

Result<json::object> read_body(const Request& request,
                               std::initializer_list<std::string_view> fields) {
  Result<json::object> body = parse_object(request.body);
  RETURN_IF_ERROR(body);
  RETURN_IF_ERROR(check_fields(*body, fields));
  return body;
}

Result<std::optional<std::string_view>> bytes_field(const json::object& object,
                                                    std::string_view name,
                                                    DecodedBytesArena& arena) {
  const std::string base64_name = std::string(name) + "_base64";
  Result<std::optional<std::string>> text = text_field(object, name);
  RETURN_IF_ERROR(text);
  const Result<std::optional<std::string>> base64_text = text_field(object, base64_name);
  RETURN_IF_ERROR(base64_text);
  if (text->has_value() && base64_text->has_value()) {
    return Status(Code::kInvalidArgument,
                  str_format("give '{}' or '{}', not both", name, base64_name));
  }
  if (text->has_value()) {
    arena.push_back(std::move(**text));
    return std::optional<std::string_view>(arena.back());
  }
  if (!base64_text->has_value()) {
    return std::optional<std::string_view>();
  }
  std::optional<std::string> bytes = base64_decode(**base64_text);
  if (!bytes) {
    return invalid_field_error(base64_name, "base64");
  }
  arena.push_back(std::move(*bytes));
  return std::optional<std::string_view>(arena.back());
}

void write_bytes(std::string_view name, std::string_view bytes, JsonWriter& json) {
  if (is_plain_text(bytes)) {
    json.field(name, bytes);
  } else {
    json.field(std::string(name) + "_base64", std::string_view(base64_encode(bytes)));
  }
}

void add_origin_headers(const state::AnswerOrigin& origin, Response& response) {
  response.headers.reserve(response.headers.size() + 5);
  response.headers.emplace_back("Quorate-Group",
                                std::to_string(state::raft_group_of(origin.group).value()));
  response.headers.emplace_back("Quorate-Index", std::to_string(origin.index.value()));
  response.headers.emplace_back("Quorate-Node", std::to_string(origin.node.value()));
  // The staleness is unknown if the replica has not heard the leader's commit index recently. The
  // header is then left out.
  if (origin.staleness < Duration::nanos(INT64_MAX)) {
    response.headers.emplace_back("Quorate-Staleness-Ms",
                                  std::to_string(origin.staleness.millis()));
  }
  if (origin.staleness > Duration()) {
    response.headers.emplace_back("Quorate-Possibly-Old", "true");
  }
}

void fail_with_origin(const Responder& responder, const Status& status,
                      const state::AnswerOrigin& origin) {
  std::string details;
  if (status.code() == Code::kDeadlock) {  // its message says who waits for whom
    JsonWriter json(details);
    json.begin_object().field("cycle", status.message()).end_object();
  }
  Response response = error_response(status, details);
  if (!origin.node.none()) {
    add_origin_headers(origin, response);
    if (status.code() == Code::kTimeout || status.code() == Code::kUnavailable ||
        status.code() == Code::kUnknownOutcome) {
      response.timed_out_group = origin.group;
    }
  }
  responder.send(std::move(response));
}

}  // namespace quorate::http
