// SPDX-License-Identifier: Apache-2.0
#include "engine/runner/fields.h"

#include <boost/json/array.hpp>
#include <cmath>

namespace quorate::runner {

namespace json = boost::json;

std::string text_of(const json::object& object, std::string_view name) {
  const json::value* value = object.if_contains(name);
  return value != nullptr && value->is_string() ? std::string(value->get_string()) : "";
}

double number_of(const json::object& object, std::string_view name) {
  const json::value* value = object.if_contains(name);
  return value != nullptr && value->is_number() ? value->to_number<double>() : 0;
}

bool truth_of(const json::object& object, std::string_view name) {
  const json::value* value = object.if_contains(name);
  return value != nullptr && value->is_bool() && value->get_bool();
}

const json::array& array_of(const json::object& object, std::string_view name) {
  static const json::array kEmpty;
  const json::value* value = object.if_contains(name);
  return value != nullptr && value->is_array() ? value->get_array() : kEmpty;
}

std::vector<std::string> texts_of(const json::value& value) {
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
