// SPDX-License-Identifier: Apache-2.0
#include "compat/json_body.h"

#include <algorithm>
#include <charconv>
#include <ctime>

#include "base/assert.h"
#include "base/text.h"
#include "http/arguments.h"

namespace quorate::compat {
namespace {

// Returns the text of each value of an object or array. REQUIRES: `container` is valid JSON.
std::vector<std::string_view> split_values(std::string_view container) {
  constexpr std::string_view kSpace = " \t\r\n";
  std::vector<std::string_view> values;
  size_t begin = container.find_first_not_of(kSpace) + 1;
  size_t depth = 1;
  bool is_in_string = false;
  for (size_t at = begin; depth > 0; ++at) {
    const char c = container[at];
    if (is_in_string || c == '"') {
      at += c == '\\' ? 1 : 0;
      is_in_string = is_in_string != (c == '"');
    } else if (c == '{' || c == '[') {
      ++depth;
    } else if (depth > 1) {
      depth -= c == '}' || c == ']' ? 1 : 0;
    } else if (c == ':') {
      begin = at + 1;
    } else if (c == ',' || c == '}' || c == ']') {
      begin = container.find_first_not_of(kSpace, begin);
      if (begin < at) {
        values.push_back(
            container.substr(begin, container.find_last_not_of(kSpace, at - 1) + 1 - begin));
      }
      begin = at + 1;
      depth -= c == ',' ? 0 : 1;
    }
  }
  return values;
}

Status field_error(std::string_view field, std::string_view requirement) {
  return http::invalid_argument_error("'" + std::string(field) + "' " + std::string(requirement));
}

}  // namespace

Result<JsonBody> JsonBody::parse(std::string_view text) {
  Result<boost::json::object> fields = http::parse_object(text);
  RETURN_IF_ERROR(fields);
  JsonBody body(std::move(*fields));
  if (!body.fields_.empty()) {
    body.raw_values_ = split_values(text);
  }
  ASSERT(body.raw_values_.size() == body.fields_.size(), "parse_object() refuses a repeated field");
  return body;
}

Result<JsonBody> JsonBody::parse(std::string_view text,
                                 std::initializer_list<std::string_view> known_fields) {
  Result<JsonBody> body = parse(text);
  RETURN_IF_ERROR(body);
  RETURN_IF_ERROR(http::check_fields(body->fields_, known_fields));
  return body;
}

Result<std::string_view> JsonBody::nonempty_string(std::string_view field) const {
  const boost::json::value* const value = fields_.if_contains(field);
  if (value == nullptr || !value->is_string() || value->get_string().empty()) {
    return field_error(field, "must be a string that is not empty");
  }
  return std::string_view(value->get_string());
}

Result<std::string_view> JsonBody::raw(std::string_view field) const {
  const auto found = fields_.find(field);
  if (found == fields_.end()) {
    return field_error(field, "is required");
  }
  return raw_values_[static_cast<size_t>(found - fields_.begin())];
}

Result<std::vector<std::string_view>> JsonBody::raw_items(std::string_view field) const {
  const Result<std::string_view> list = raw(field);
  if (!list.ok() || !list->starts_with('[')) {
    return field_error(field, "must be a list");
  }
  return split_values(*list);
}

Result<std::vector<std::string_view>> strings_of(const boost::json::value* list,
                                                 std::string_view field) {
  if (list == nullptr || !list->is_array() ||
      !std::ranges::all_of(list->get_array(), &boost::json::value::is_string)) {
    return field_error(field, "must be a list of strings");
  }
  std::vector<std::string_view> strings;
  for (const boost::json::value& item : list->get_array()) {
    strings.emplace_back(item.get_string());
  }
  return strings;
}

// The check has the limits of a request, so it accepts every value that a route has stored.
void write_value(std::string_view name, std::string_view bytes, http::JsonWriter& json) {
  const Result<boost::json::object> parsed =
      http::parse_object("{\"\":" + std::string(bytes) + "}");
  if (parsed.ok() && parsed->size() == 1) {
    json.key(name).raw(bytes);
  } else {
    http::write_bytes(name, bytes, json);
  }
}

void write_double(std::string_view name, double value, http::JsonWriter& json) {
  char digits[32];
  json.key(name).raw({digits, std::to_chars(digits, std::end(digits), value).ptr});
}

std::string json_name(std::string_view name) {
  return is_utf8(name) ? std::string(name) : percent_encode(name);
}

std::string iso_time(Stamp time) {
  const auto seconds = static_cast<std::time_t>(time.millis() / 1'000);
  std::tm parts{};
  char text[48];
  return {text, std::strftime(text, sizeof(text), "%FT%T+00:00", gmtime_r(&seconds, &parts))};
}

}  // namespace quorate::compat
