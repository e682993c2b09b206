// SPDX-License-Identifier: Apache-2.0
// JsonBody: a JSON object in a request, with the exact text of each field. A value is stored as
// that text, because parsing and serializing it would round large numbers.
#pragma once

#include <boost/json/object.hpp>

#include <initializer_list>
#include <span>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/status.h"
#include "base/time.h"
#include "http/json.h"

namespace quorate::compat {

class JsonBody {
 public:
  JsonBody() = default;
  // The first form accepts any fields. `text` must outlive the result.
  [[nodiscard]] static Result<JsonBody> parse(std::string_view text);
  [[nodiscard]] static Result<JsonBody> parse(std::string_view text,
                                              std::initializer_list<std::string_view> known_fields);

  [[nodiscard]] const boost::json::object& fields() const { return fields_; }
  // These fail if the field is missing or has another type. nonempty_string() reads a nonempty
  // string, which lives as long as this object. raw() and raw_items() return JSON text.
  [[nodiscard]] Result<std::string_view> nonempty_string(std::string_view field) const;
  [[nodiscard]] Result<std::string_view> raw(std::string_view field) const;
  [[nodiscard]] Result<std::vector<std::string_view>> raw_items(std::string_view field) const;

 private:
  // Assigning the fields would copy them, because they have an allocator of their own.
  explicit JsonBody(boost::json::object fields) : fields_(std::move(fields)) {}

  boost::json::object fields_;
  std::vector<std::string_view> raw_values_;  // in the order of fields_
};

// One member of an object, as JSON text.
struct JsonMember {
  std::string_view name;  // with its quotes
  std::string_view value;
  std::string_view text;  // the name, the colon and the value
  bool may_have_escapes = true;

  [[nodiscard]] bool has_name_in(std::span<const std::string_view> names) const;
};
// Sets `members` to those of the object in `bytes`, without decoding them. Other interfaces can
// store any bytes, which have no members.
void split_object(std::string_view bytes, std::vector<JsonMember>& members);

// Returns the strings of a list. They point into `list`, and `field` names it in an error.
[[nodiscard]] Result<std::vector<std::string_view>> strings_of(const boost::json::value* list,
                                                               std::string_view field);

// Writes stored bytes as the field `name`. JSON is copied as it is. Other interfaces can store any
// bytes, which become a string, or base64 in "NAME_base64".
void write_value(std::string_view name, std::string_view bytes, http::JsonWriter& json);
void write_double(std::string_view name, double value, http::JsonWriter& json);
// Returns a name for use in JSON: unchanged if it is UTF-8, and otherwise percent-encoded.
[[nodiscard]] std::string json_name(std::string_view name);
// Formats a time as in ISO 8601, such as 2027-01-02T03:04:05+00:00.
[[nodiscard]] std::string iso_time(Stamp time);

}  // namespace quorate::compat
