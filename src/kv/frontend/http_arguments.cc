// SPDX-License-Identifier: Apache-2.0
#include "kv/frontend/http_arguments.h"

#include <algorithm>
#include <boost/json/array.hpp>
#include <boost/json/serialize.hpp>
#include <span>

#include "base/format.h"
#include "base/text.h"
#include "kv/verbs/json_field.h"

namespace quorate::http {

namespace json = boost::json;
using verb::Field;

namespace {

constexpr std::string_view kBase64NameSuffix = "_base64";

Status type_error(std::string_view name, std::string_view expected) {
  return invalid_argument_error(str_format("'{}' must be {}", name, expected));
}

// Returns the result's value. On failure, it records the error in `source` and returns nullopt.
template <class T>
std::optional<T> value_or_record_error(verb::FieldSource& source, const Result<T>& result) {
  if (!result.ok()) {
    source.record_error(result.status());
    return std::nullopt;
  }
  return *result;
}

// Decodes the field "NAME_base64", which a client gives instead of NAME.
Result<std::string_view> decode_field(std::string_view name, bool has_text,
                                      std::string_view base64_text, kv::StringArena& arena) {
  const std::string base64_name = std::string(name).append(kBase64NameSuffix);
  if (has_text) {
    return invalid_argument_error(str_format("give '{}' or '{}', not both", name, base64_name));
  }
  std::optional<std::string> bytes = base64_decode(base64_text);
  if (!bytes) {
    return type_error(base64_name, "base64");
  }
  return std::string_view(arena.emplace_front(std::move(*bytes)));
}

// Converts the ETag of an If-Match header to a condition. An ETag is the revision of the key's last
// change, optionally followed by an expiry time, which is ignored here. The key's version counter
// cannot serve as an ETag, because it restarts when the key is deleted and created again.
Result<kv::WriteCondition> etag_condition(std::string_view text) {
  if (text.size() >= 2 && text.front() == '"' && text.back() == '"') {
    text = text.substr(1, text.size() - 2);
  }
  const Result<uint64_t> modified = parse_number(text.substr(0, text.find('-')), "If-Match");
  RETURN_IF_ERROR(modified);
  return kv::WriteCondition{kv::WriteCondition::Kind::kModRevision, *modified};
}

}  // namespace

// ---- the query string ---------------------------------------------------------------------------

std::optional<std::string_view> QueryStringFields::text(const Field& field) {
  if (field.name == "key") {
    return request_.path_parameter("key");
  }
  if (field.name == "value") {
    return request_.body;
  }
  const auto text = request_.query_value(field.name);
  const auto base64_text = request_.query_value(std::string(field.name).append(kBase64NameSuffix));
  if (base64_text) {
    return value_or_record_error(*this,
                                 decode_field(field.name, text.has_value(), *base64_text, arena_));
  }
  return text;
}

std::optional<uint64_t> QueryStringFields::number(const Field& field) {
  const auto text = request_.query_value(field.name);
  if (!text && !field.is_required) {
    return std::nullopt;
  }
  if (!kv::is_signed_field(field.name)) {
    return value_or_record_error(*this, parse_number(text.value_or(""), field.name));
  }
  int64_t number = 0;
  if (!parse_whole_number(text.value_or(""), number)) {
    record_error(type_error(field.name, "a whole number"));
  }
  return static_cast<uint64_t>(number);
}

std::optional<Duration> QueryStringFields::duration(const Field& field) {
  const auto text = request_.query_value(field.name);
  if (!text) {
    return std::nullopt;
  }
  return value_or_record_error(*this, parse_duration(*text, field.name));
}

std::optional<bool> QueryStringFields::flag(const Field& field) {
  const auto text = request_.query_value(field.name);
  if (!text) {
    return std::nullopt;
  }
  return value_or_record_error(*this, parse_flag(*text, field.name));
}

// ---- the body -----------------------------------------------------------------------------------

const json::value* JsonBodyFields::find(std::string_view name) {
  ASSERT(known_name_count_ < known_names_.size());
  known_names_[known_name_count_++] = name;
  if (item_ != nullptr && !item_->is_object()) {
    record_error(invalid_argument_error(str_format("each of '{}' must be an object", list_name_)));
  }
  return object_.if_contains({name.data(), name.size()});
}

std::optional<std::string_view> JsonBodyFields::string_of(const json::value* value,
                                                          std::string_view name) {
  if (value != nullptr && value->is_string()) {
    return std::string_view(value->get_string());
  }
  if (value != nullptr && !value->is_null()) {
    record_error(type_error(name, "a string"));
  }
  return std::nullopt;
}

std::optional<std::string_view> JsonBodyFields::text(const Field& field) {
  if (field.name.empty()) {  // an item of a list of keys has no field name
    if (item_->is_object()) {
      return text({.name = "key", .is_required = true});
    }
    if (!item_->is_string()) {
      record_error(invalid_argument_error(
          "each of 'keys' must be a string, or an object with 'key' or 'key_base64'"));
    }
    return string_of(item_, list_name_);
  }
  const json::value* const value = find(field.name);
  if (value != nullptr && kv::is_scalar_field(field.name)) {
    // An index compares numbers exactly, but the parser has rounded this one to a double.
    if (value->is_double()) {
      return kv::find_field(json_, field.name).text;
    }
    return std::string_view(arena_.emplace_front(json::serialize(*value)));
  }
  const auto text = string_of(value, field.name);
  if (kv::is_bytes_field(field.name)) {
    const std::string base64_name = std::string(field.name).append(kBase64NameSuffix);
    if (const auto base64_text = string_of(object_.if_contains(base64_name), base64_name)) {
      return value_or_record_error(
          *this, decode_field(field.name, text.has_value(), *base64_text, arena_));
    }
  }
  if (!text && field.is_required) {
    record_error(type_error(field.name, "given"));
  }
  return text;
}

std::optional<uint64_t> JsonBodyFields::number(const Field& field) {
  const json::value* const value = find(field.name);
  if (value == nullptr) {
    return std::nullopt;
  }
  if (!kv::is_signed_field(field.name)) {
    return value_or_record_error(*this, number_field(object_, field.name)).value_or(std::nullopt);
  }
  if (!value->is_int64()) {
    record_error(type_error(field.name, "a 64-bit integer"));
    return std::nullopt;
  }
  return static_cast<uint64_t>(value->get_int64());
}

std::optional<Duration> JsonBodyFields::duration(const Field& field) {
  if (find(field.name) == nullptr) {
    return std::nullopt;
  }
  return value_or_record_error(*this, duration_field(object_, field.name)).value_or(std::nullopt);
}

std::optional<bool> JsonBodyFields::flag(const Field& field) {
  if (find(field.name) == nullptr) {
    return std::nullopt;
  }
  return value_or_record_error(*this, flag_field(object_, field.name)).value_or(std::nullopt);
}

void JsonBodyFields::list(const Field& field, UniqueFunction<void(FieldSource&)> read_item) {
  const json::value* const value = find(field.name);
  if (value == nullptr ? field.is_required : !value->is_array()) {
    return record_error(type_error(field.name, "a list"));
  }
  const json::object no_fields;
  for (size_t at = 0; value != nullptr && at < value->get_array().size() && first_error().ok();
       ++at) {
    const json::value& element = value->get_array()[at];
    JsonBodyFields item(element.is_object() ? element.get_object() : no_fields, arena_);
    item.item_ = &element;
    item.list_name_ = field.name;
    read_item(item);
    record_error(item.finish());
  }
}

Status JsonBodyFields::finish() {
  const std::span<const std::string_view> known_names(known_names_.data(), known_name_count_);
  for (const auto& field : object_) {
    const std::string_view name(field.key().data(), field.key().size());
    const std::string_view base_name = name.substr(
        0, name.size() - (name.ends_with(kBase64NameSuffix) ? kBase64NameSuffix.size() : 0));
    if (std::ranges::contains(known_names, base_name) &&
        (base_name.size() == name.size() || kv::is_bytes_field(base_name))) {
      continue;
    }
    std::string names;
    for (const std::string_view each : known_names) {
      names.append(names.empty() ? "" : ", ").append(each);
      if (kv::is_bytes_field(each)) {
        names += ", " + std::string(each).append(kBase64NameSuffix);
      }
    }
    return invalid_argument_error(str_format("unknown field '{}'; known here: {}", name, names));
  }
  return first_error();
}

// ---- options and headers ------------------------------------------------------------------------

Result<kv::WriteOptions> read_write_options(const Request& request) {
  FirstErrorCollector errors;
  const CallOptions call = errors(read_call_options(request));
  const verb::Fence fence = errors(read_fence(request));
  RETURN_IF_ERROR(errors.status());
  return kv::WriteOptions{
      .key = call.key, .timeout = call.timeout, .fence = fence, .caller = call.caller};
}

Result<kv::ReadOptions> read_read_options(const Request& request) {
  FirstErrorCollector errors;
  const CallOptions call = errors(read_call_options(request));
  const state::ReadMode mode = errors(parse_read_mode(request));
  RETURN_IF_ERROR(errors.status());
  return kv::ReadOptions{.mode = mode, .timeout = call.timeout, .caller = call.caller};
}

Status read_etags(const Request& request, kv::WriteCondition& condition) {
  using Kind = kv::WriteCondition::Kind;
  const auto none_match = request.header("If-None-Match");
  const auto match = request.header("If-Match");
  if (!none_match && !match) {
    return Status::success();
  }
  if (none_match && *none_match != "*") {
    return invalid_argument_error("in a write, If-None-Match must be *");
  }
  Result<kv::WriteCondition> header_condition = kv::WriteCondition{Kind::kAbsent};
  if (match == "*") {
    header_condition = kv::WriteCondition{Kind::kPresent};
  } else if (match) {
    header_condition = etag_condition(*match);
  }
  RETURN_IF_ERROR(header_condition);
  const bool is_same_condition =
      condition == *header_condition && header_condition->kind != Kind::kModRevision;
  if ((none_match && match) || (condition.kind != Kind::kNone && !is_same_condition)) {
    return invalid_argument_error("give one condition only");
  }
  condition = *header_condition;
  return Status::success();
}

}  // namespace quorate::http
