// SPDX-License-Identifier: Apache-2.0
#include "http/json_fields.h"

#include <boost/json/array.hpp>

#include <algorithm>
#include <string>
#include <utility>

#include "base/format.h"
#include "base/text.h"
#include "http/arguments.h"

namespace quorate::http {

namespace json = boost::json;
using verb::Field;

namespace {

constexpr std::string_view kBase64Suffix = "_base64";
// Most requests have at most this many fields. Reserving this capacity for the field names avoids
// reallocations.
constexpr size_t kReservedFieldCount = 16;

std::string_view view_of(json::string_view text) { return {text.data(), text.size()}; }

}  // namespace

JsonFieldSource::JsonFieldSource(const Request& request, FieldLocation location)
    : request_(&request), location_(location), arena_(own_arena_) {
  if (location == FieldLocation::kBody) {
    Result<json::object> body = parse_object(request.body);
    if (body.ok()) {
      body_ = std::move(*body);
    } else {
      record_error(body.status());
    }
  }
  object_ = &body_;
}

JsonFieldSource::JsonFieldSource(const json::value& item, std::string_view list_name,
                                 DecodedBytesArena& arena)
    : object_(item.if_object()), item_(&item), list_name_(list_name), arena_(arena) {}

std::optional<std::string_view> JsonFieldSource::find_in_path_or_query(const Field& field) {
  if (request_ == nullptr) {
    return std::nullopt;
  }
  for (const auto& [name, value] : request_->path_parameters) {
    if (name == field.name) {
      return std::string_view(value);
    }
  }
  const bool is_in_query =
      location_ == FieldLocation::kQuery || field.rule.resource == verb::ResourceRole::kScope;
  if (!is_in_query) {
    return std::nullopt;
  }
  return request_->query_value(field.name);
}

const json::value* JsonFieldSource::find(const Field& field) {
  if (field.name.empty()) {
    return item_;
  }
  if (object_ == nullptr) {
    record_error(invalid_argument_error(str_format("each of '{}' must be an object", list_name_)));
    return nullptr;
  }
  if (request_ != nullptr && field.rule.resource == verb::ResourceRole::kScope) {
    return nullptr;  // a scope is only read from the query string
  }
  known_fields_.reserve(kReservedFieldCount);
  known_fields_.push_back(field.name);
  const json::value* const value = object_->if_contains({field.name.data(), field.name.size()});
  return value == nullptr || value->is_null() ? nullptr : value;
}

template <class T, class Read>
std::optional<T> JsonFieldSource::read_or_record_error(Read read) {
  Result<std::optional<T>> value = read();
  if (!value.ok()) {
    record_error(value.status());
    return std::nullopt;
  }
  return *value;
}

std::optional<std::string_view> JsonFieldSource::text(const Field& field) {
  if (const auto raw_value = find_in_path_or_query(field)) {
    return raw_value;
  }
  const json::value* const value = find(field);
  if (field.name.empty()) {
    if (!value->is_string()) {
      record_error(invalid_argument_error(str_format("each of '{}' must be a string", list_name_)));
      return std::nullopt;
    }
    const std::string_view text = view_of(value->get_string());
    if (!list_name_.ends_with(kBase64Suffix)) {
      return text;
    }
    std::optional<std::string> bytes = base64_decode(text);
    if (!bytes) {
      record_error(invalid_argument_error(str_format("each of '{}' must be base64", list_name_)));
      return std::nullopt;
    }
    return arena_.emplace_back(std::move(*bytes));
  }
  if (object_ == nullptr) {
    return std::nullopt;
  }
  return read_or_record_error<std::string_view>(
      [&] { return bytes_field(*object_, field.name, arena_); });
}

std::optional<uint64_t> JsonFieldSource::number(const Field& field) {
  if (const auto raw_value = find_in_path_or_query(field)) {
    return read_or_record_error<uint64_t>([&]() -> Result<std::optional<uint64_t>> {
      const Result<uint64_t> number = parse_number(*raw_value, field.name);
      RETURN_IF_ERROR(number);
      return std::optional<uint64_t>(*number);
    });
  }
  const json::value* const value = find(field);
  if (value != nullptr && field.name.empty()) {
    const bool is_number = value->is_uint64() || (value->is_int64() && value->get_int64() >= 0);
    if (!is_number) {
      record_error(
          invalid_argument_error(str_format("each of '{}' must be a whole number", list_name_)));
    }
    if (!is_number) {
      return std::nullopt;
    }
    return value->to_number<uint64_t>();
  }
  if (value == nullptr) {
    return std::nullopt;
  }
  return read_or_record_error<uint64_t>([&] { return number_field(*object_, field.name); });
}

std::optional<Duration> JsonFieldSource::duration(const Field& field) {
  if (const auto raw_value = find_in_path_or_query(field)) {
    return read_or_record_error<Duration>([&]() -> Result<std::optional<Duration>> {
      const Result<Duration> duration = parse_duration(*raw_value, field.name);
      RETURN_IF_ERROR(duration);
      return std::optional<Duration>(*duration);
    });
  }
  if (find(field) == nullptr) {
    return std::nullopt;
  }
  return read_or_record_error<Duration>([&] { return duration_field(*object_, field.name); });
}

std::optional<bool> JsonFieldSource::flag(const Field& field) {
  if (const auto raw_value = find_in_path_or_query(field)) {
    return read_or_record_error<bool>([&]() -> Result<std::optional<bool>> {
      const Result<bool> flag = parse_flag(*raw_value, field.name);
      RETURN_IF_ERROR(flag);
      return std::optional<bool>(*flag);
    });
  }
  if (find(field) == nullptr) {
    return std::nullopt;
  }
  return read_or_record_error<bool>([&] { return flag_field(*object_, field.name); });
}

void JsonFieldSource::list(const Field& field, UniqueFunction<void(FieldSource&)> on_item) {
  const json::value* value = find(field);
  std::string name(field.name);
  const std::string base64_name = name + std::string(kBase64Suffix);
  if (object_ != nullptr && object_->contains(base64_name)) {
    if (value != nullptr) {
      record_error(Status(Code::kInvalidArgument,
                          str_format("give '{}' or '{}', not both", name, base64_name)));
      return;
    }
    value = object_->if_contains(base64_name);
    name = base64_name;
  }
  if (value == nullptr) {
    return;
  }
  if (!value->is_array()) {
    record_error(invalid_argument_error(str_format("'{}' must be a list", name)));
    return;
  }
  for (const json::value& element : value->get_array()) {
    JsonFieldSource item(element, name, arena_);
    on_item(item);
    record_error(item.finish());
  }
}

void JsonFieldSource::pairs(const Field& field, PairVisitor on_pair) {
  const json::value* const value = find(field);
  if (value == nullptr) {
    return;
  }
  if (!value->is_object()) {
    record_error(invalid_argument_error(str_format("'{}' must be an object", field.name)));
    return;
  }
  for (const auto& pair : value->get_object()) {
    if (!pair.value().is_string()) {
      record_error(invalid_argument_error(str_format("each of '{}' must be a string", field.name)));
      return;
    }
    std::string_view name = view_of(pair.key());
    std::string_view text = view_of(pair.value().get_string());
    if (name.ends_with(kBase64Suffix)) {
      std::optional<std::string> bytes = base64_decode(text);
      if (!bytes.has_value()) {
        record_error(invalid_argument_error(str_format("'{}' must be base64", name)));
        return;
      }
      name.remove_suffix(kBase64Suffix.size());
      text = arena_.emplace_back(std::move(*bytes));
    }
    on_pair(name, text);
  }
}

Status JsonFieldSource::finish() {
  if (object_ != nullptr) {
    for (const auto& field : *object_) {
      std::string_view name = view_of(field.key());
      name.remove_suffix(name.ends_with(kBase64Suffix) ? kBase64Suffix.size() : 0);
      if (!std::ranges::contains(known_fields_, name)) {
        const std::string known_names = join(known_fields_, ", ");
        return invalid_argument_error(str_format("unknown field '{}'; known here: {}",
                                                 view_of(field.key()),
                                                 known_names.empty() ? "none" : known_names));
      }
    }
  }
  return first_error();
}

using verb::Field;

void JsonFieldSink::write_key(const Field& field) {
  if (!field.name.empty()) {
    json_.key(field.name);
  }
}

void JsonFieldSink::text(const Field& field, std::string_view value) {
  if (is_example() && !field.rule.example.empty()) {
    write_key(field);
    json_.raw(field.rule.example);
    // If a field's name ends in "_base64", clients strip that suffix and decode the value. A name
    // chosen by a user, such as a message header's, may end that way by chance. So encode the value
    // and append a second "_base64". Clients then recover the original name and value.
  } else if (field.name.ends_with("_base64")) {
    json_.field(std::string(field.name) + "_base64", std::string_view(base64_encode(value)));
  } else if (!field.name.empty()) {
    write_bytes(field.name, value, json_);
  } else {
    json_.text(is_plain_text(value) ? std::string(value) : base64_encode(value));
  }
}

void JsonFieldSink::number(const Field& field, uint64_t value) {
  write_key(field);
  json_.number(value);
}

void JsonFieldSink::signed_number(const Field& field, int64_t value) {
  write_key(field);
  json_.signed_number(value);
}

void JsonFieldSink::null(const Field& field) {
  write_key(field);
  json_.null();
}

void JsonFieldSink::flag(const Field& field, bool value) {
  write_key(field);
  json_.boolean(value);
}

void JsonFieldSink::write_millis(std::string_view name, int64_t value) {
  json_.field(std::string(name) + "_ms", value);
}

void JsonFieldSink::duration(const Field& field, Duration value) {
  write_millis(field.name, value.millis());
}

void JsonFieldSink::stamp(const Field& field, Stamp value) {
  const verb::Rule& rule = field.rule;
  if (value == Stamp::never() && is_example()) {
    value = now_;  // an example with null would not show the field's type
  }
  if (value == Stamp::never()) {
    json_.key(std::string(field.name) + "_ms").null();
    if (!rule.remaining_field.empty()) {
      json_.key(std::string(rule.remaining_field) + "_ms").null();
    }
    return;
  }
  write_millis(field.name, value.millis());
  if (!rule.remaining_field.empty()) {
    // Compute in milliseconds. Subtracting two Stamps gives a Duration, which overflows at 292
    // years, and a key may expire as late as the year 9999.
    write_millis(rule.remaining_field, std::max<int64_t>(value.millis() - now_.millis(), 0));
  }
  if (!rule.age_field.empty()) {
    write_millis(rule.age_field, std::max<int64_t>((now_ - value).millis(), 0));
  }
}

void JsonFieldSink::begin_list(const Field& field, size_t) {
  write_key(field);
  json_.begin_array();
}

void JsonFieldSink::begin_object(const Field& field) {
  write_key(field);
  json_.begin_object();
}

}  // namespace quorate::http
