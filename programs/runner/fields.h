// SPDX-License-Identifier: Apache-2.0
// Fields of JSON objects that other programs wrote. A missing field, or one of another type, reads
// as empty.
#pragma once

#include <boost/json/object.hpp>
#include <string>
#include <string_view>
#include <vector>

#include "base/time.h"

namespace quorate::runner {

// Returns an empty object if the text is not one. Broken characters in strings are tolerated.
[[nodiscard]] boost::json::object object_from(std::string_view text);

[[nodiscard]] std::string text_of(const boost::json::object& object, std::string_view name);
[[nodiscard]] double number_of(const boost::json::object& object, std::string_view name);
[[nodiscard]] bool truth_of(const boost::json::object& object, std::string_view name);
[[nodiscard]] const boost::json::array& array_of(const boost::json::object& object,
                                                 std::string_view name);
[[nodiscard]] const boost::json::object& object_of(const boost::json::object& object,
                                                   std::string_view name);
[[nodiscard]] std::vector<std::string> texts_of(const boost::json::value& value);

[[nodiscard]] Duration from_seconds(double seconds);

}  // namespace quorate::runner
