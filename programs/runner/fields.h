// SPDX-License-Identifier: Apache-2.0
// Lenient accessors for JSON written by other programs. A field that is missing or has the wrong
// type reads as empty.
#pragma once

#include <boost/json/object.hpp>
#include <string>
#include <string_view>
#include <vector>

#include "base/time.h"

namespace quorate::runner {

// Returns an empty object if the text is not a JSON object. Tolerates invalid Unicode in strings.
[[nodiscard]] boost::json::object parse_object_or_empty(std::string_view text);

[[nodiscard]] std::string text_of(const boost::json::object& object, std::string_view name);
[[nodiscard]] double number_of(const boost::json::object& object, std::string_view name);
[[nodiscard]] bool bool_of(const boost::json::object& object, std::string_view name);
[[nodiscard]] const boost::json::array& array_of(const boost::json::object& object,
                                                 std::string_view name);
[[nodiscard]] const boost::json::object& object_of(const boost::json::object& object,
                                                   std::string_view name);
[[nodiscard]] std::vector<std::string> strings_of(const boost::json::value& value);

[[nodiscard]] Duration from_seconds(double seconds);

}  // namespace quorate::runner
