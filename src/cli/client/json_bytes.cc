// SPDX-License-Identifier: Apache-2.0
#include "cli/client/json_bytes.h"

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
  const json::value* const coded = object.if_contains(name + "_base64");
  return coded && coded->is_string()
             ? base64_decode(std::string_view(coded->get_string())).value_or("")
             : std::string();
}

}  // namespace quorate::client
