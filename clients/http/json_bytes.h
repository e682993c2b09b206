// SPDX-License-Identifier: Apache-2.0
// Reads and writes byte strings in the JSON of the HTTP API. Text goes unchanged into a field such
// as "key"; binary data is encoded and goes into "key_base64". This file also parses JSON written
// by users.
#pragma once

#include <boost/json/object.hpp>
#include <string>
#include <string_view>

#include "base/status.h"

namespace quorate::client {

void put_bytes(boost::json::object& object, const std::string& name, std::string_view bytes);
// Returns the bytes of the field `name` or "`name`_base64", or an empty string if there is neither.
[[nodiscard]] std::string get_bytes(const boost::json::object& object, const std::string& name);
// Parses a JSON object written by a user, and rejects duplicate fields at any depth. Error messages
// are fragments such as "is not a JSON object", so the caller must prepend the name of the input.
[[nodiscard]] Result<boost::json::object> parse_user_object(std::string_view text);

}  // namespace quorate::client
