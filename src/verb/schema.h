// SPDX-License-Identifier: Apache-2.0
// Schema: lists the fields of a verb (a request struct of a service). The documentation, the
// arguments of Redis commands and the command-line flags are generated from this list. To build the
// list, the verb's parser runs on a dummy FieldSource, which records each field that is requested.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "verb/any_api.h"
#include "verb/rules.h"

namespace quorate::verb {

enum class FieldType : uint8_t { kText, kNumber, kDuration, kFlag, kList, kPairs };

struct FieldInfo {
  std::string_view name = {};  // empty for a list item that is not a struct
  FieldType type = FieldType::kText;
  const Rule* rule = &kAnyValue;
  bool is_required = false;
  bool is_optional = false;           // if it is omitted, a setting stays unchanged
  std::vector<FieldInfo> items = {};  // for a list: the fields of an item, or one unnamed field
};

// Returns the verb's fields. Those in the path of its HTTP route come first, so that the arguments
// have the same order in every protocol: "release" takes the lock before the owner.
[[nodiscard]] std::vector<FieldInfo> fields_of(const VerbInfo& verb);
[[nodiscard]] std::vector<FieldInfo> fields_read_by(void (*read_fields)(FieldSource& source));
// Returns the fields of any struct, such as the options of a Redis command that is not a verb.
template <class T>
[[nodiscard]] std::vector<FieldInfo> fields_of_struct() {
  return fields_read_by([](FieldSource& source) {
    T value;
    RequestFieldReader input(source);
    T::fields(value, input);
  });
}
// Returns the first required field that holds an object's name (ResourceRole::kName), such as a
// queue name. Returns null if there is none.
[[nodiscard]] const FieldInfo* resource_of(const std::vector<FieldInfo>& fields);

// Returns true if the verb is available as a Redis command and on the command line. A verb that
// sets Verb::command_name to "-" is available only over HTTP. This suits verbs that take lists of
// structs, which are hard to write as command arguments.
[[nodiscard]] constexpr bool has_command_name(const Verb& verb) { return verb.command_name != "-"; }
[[nodiscard]] constexpr bool has_generated_route(const Verb& verb) { return verb.http != "-"; }
// Returns the verb's name as a Redis command and on the command line.
[[nodiscard]] constexpr std::string_view command_name_of(const Verb& verb) {
  return verb.command_name.empty() ? verb.name : verb.command_name;
}

// The HTTP route of a verb: Verb::http, or a default like POST /v1/queues/{queue...}/extend.
struct HttpRoute {
  std::string_view method = "POST";
  std::string pattern = {};
  // If this is false, the fields are in the query string.
  [[nodiscard]] bool has_body() const { return method == "POST" || method == "PUT"; }
  // True if the field is in the path.
  [[nodiscard]] bool has_path_parameter(std::string_view field) const;
  // Returns true if the field is passed in the query string. A field that names the scope, such as
  // a lock domain, is passed there even if the request has a body.
  [[nodiscard]] bool is_query_parameter(const FieldInfo& field) const {
    return !has_path_parameter(field.name) &&
           (!has_body() || field.rule->resource == ResourceRole::kScope);
  }
};
[[nodiscard]] HttpRoute http_route_of(const ServiceName& service, const VerbInfo& verb);

// Returns an example of the field's value, as JSON.
[[nodiscard]] std::string example_of(const FieldInfo& field);

}  // namespace quorate::verb
