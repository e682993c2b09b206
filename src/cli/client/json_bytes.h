// SPDX-License-Identifier: Apache-2.0
// Bytes in the JSON of the HTTP API: text is sent unchanged as "NAME", and other bytes as
// "NAME_base64". Also parses the JSON that users write.
#pragma once

#include <boost/json/object.hpp>
#include <string>
#include <string_view>

#include "base/status.h"

namespace quorate::client {

void put_bytes(boost::json::object& object, const std::string& name, std::string_view bytes);
// Returns the bytes of the field `name` or "`name`_base64", or an empty string if there is neither.
[[nodiscard]] std::string get_bytes(const boost::json::object& object, const std::string& name);
// Parses a JSON object that a user wrote, and rejects one that has a field twice, at any depth. The
// caller must put a subject before the error's message, which is like "is not a JSON object".
[[nodiscard]] Result<boost::json::object> parse_user_object(std::string_view text);

}  // namespace quorate::client
