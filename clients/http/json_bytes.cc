// SPDX-License-Identifier: Apache-2.0
#include "clients/http/json_bytes.h"

#include <boost/json/parse.hpp>
#include <boost/json/serialize.hpp>

#include "base/text.h"

namespace quorate::client {

namespace json = boost::json;

void put_bytes(json::object& object, const std::string& name, std::string_view bytes) {
  if (is_plain_text(bytes)) {
    object[name] = std::string(bytes);
  } else {
    object[name + "_base64"] = base64_encode(bytes);
  }
}

std::string get_bytes(const json::object& object, const std::string& name) {
  if (const json::value* const text = object.if_contains(name); text && text->is_string()) {
    return std::string(text->get_string());
  }
  const json::value* const encoded = object.if_contains(name + "_base64");
  if (!encoded || !encoded->is_string()) {
    return {};
  }
  return base64_decode(std::string_view(encoded->get_string())).value_or("");
}

Result<json::object> parse_user_object(std::string_view text) {
  boost::system::error_code error;
  json::value value = json::parse({text.data(), text.size()}, error);
  if (error || !value.is_object()) {
    return Status(Code::kInvalidArgument, "is not a JSON object");
  }
  if (count_json_fields(text) != count_json_fields(json::serialize(value))) {
    return Status(Code::kInvalidArgument, "has a field twice: " + find_duplicate_json_key(text));
  }
  return std::move(value.get_object());
}

}  // namespace quorate::client
