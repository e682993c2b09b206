// SPDX-License-Identifier: Apache-2.0
#include "programs/runner/fields.h"

#include <boost/json/array.hpp>
#include <boost/json/parse.hpp>
#include <cmath>

namespace quorate::runner {

namespace json = boost::json;

namespace {

// Replaces unpaired UTF-16 surrogate escapes such as "\ud800" with U+FFFD. JavaScript tools may
// write them, but the JSON parser rejects them.
std::string replace_lone_surrogates(std::string text) {
  constexpr size_t kEscapeBytes = 6;
  const auto is_surrogate_at = [&text](size_t at, std::string_view digits) {
    return at + kEscapeBytes <= text.size() && text.compare(at, 3, "\\ud") == 0 &&
           digits.contains(text[at + 3]);
  };
  for (size_t at = text.find('\\'); at != std::string::npos; at = text.find('\\', at + 2)) {
    if (is_surrogate_at(at, "89ab") && is_surrogate_at(at + kEscapeBytes, "cdef")) {
      at += kEscapeBytes;
    } else if (is_surrogate_at(at, "89abcdef")) {
      text.replace(at, kEscapeBytes, "\\ufffd");
    }
  }
  return text;
}

}  // namespace

json::object parse_object_or_empty(std::string_view text) {
  json::parse_options options;
  options.allow_invalid_utf8 = true;
  // Jest reports include the values that tests compared, which may be deeply nested.
  options.max_depth = 1'000;
  boost::system::error_code error;
  json::value value = json::parse(replace_lone_surrogates(std::string(text)), error, {}, options);
  if (!error && value.is_object()) {
    return std::move(value.get_object());
  }
  return json::object();
}

const json::object& object_of(const json::object& object, std::string_view name) {
  static const json::object kEmpty;
  const json::value* value = object.if_contains(name);
  if (value != nullptr && value->is_object()) {
    return value->get_object();
  }
  return kEmpty;
}

std::string text_of(const json::object& object, std::string_view name) {
  const json::value* value = object.if_contains(name);
  if (value == nullptr || !value->is_string()) {
    return "";
  }
  return std::string(value->get_string());
}

double number_of(const json::object& object, std::string_view name) {
  const json::value* value = object.if_contains(name);
  if (value == nullptr || !value->is_number()) {
    return 0;
  }
  return value->to_number<double>();
}

bool bool_of(const json::object& object, std::string_view name) {
  const json::value* value = object.if_contains(name);
  return value != nullptr && value->is_bool() && value->get_bool();
}

const json::array& array_of(const json::object& object, std::string_view name) {
  static const json::array kEmpty;
  const json::value* value = object.if_contains(name);
  if (value != nullptr && value->is_array()) {
    return value->get_array();
  }
  return kEmpty;
}

std::vector<std::string> strings_of(const json::value& value) {
  std::vector<std::string> texts;
  if (value.is_string()) {
    texts.emplace_back(value.get_string());
  }
  for (const json::value& each : value.is_array() ? value.get_array() : json::array()) {
    if (each.is_string()) {
      texts.emplace_back(each.get_string());
    }
  }
  return texts;
}

Duration from_seconds(double seconds) {
  constexpr double kMicrosPerSecond = 1e6;
  return Duration::micros(std::llround(seconds * kMicrosPerSecond));
}

}  // namespace quorate::runner
