// SPDX-License-Identifier: Apache-2.0
// Bytes in the JSON of the HTTP API: text is sent unchanged as "NAME", and other bytes as
// "NAME_base64".
#pragma once

#include <boost/json/object.hpp>
#include <string>
#include <string_view>

namespace quorate::client {

void put_bytes(boost::json::object& object, const std::string& name, std::string_view bytes);
// Empty if there is no such field.
[[nodiscard]] std::string get_bytes(const boost::json::object& object, const std::string& name);

}  // namespace quorate::client
