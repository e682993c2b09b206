// SPDX-License-Identifier: Apache-2.0
// Schema: the fields of a verb as data, for documentation, for words of Redis clients and for flags
// of the command line. It is recorded by a FieldSource that notes what it is asked for.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "verb/any_api.h"
#include "verb/rules.h"

namespace quorate::verb {

enum class FieldType : uint8_t { kText, kNumber, kDuration, kFlag, kList, kPairs };

struct FieldInfo {
  std::string_view name = {};  // empty: the items of a list that are no structs
  FieldType type = FieldType::kText;
  const Rule* rule = &kAnyValue;
  bool is_required = false;
  bool is_optional = false;           // without it something stays as it is
  std::vector<FieldInfo> items = {};  // of a list: the fields of an item, or one without a name
};

// Fields in the path of the verb's HTTP route come first, so that "release" takes a lock and then
// its owner everywhere.
[[nodiscard]] std::vector<FieldInfo> fields_of(const VerbInfo& verb);
[[nodiscard]] std::vector<FieldInfo> fields_asked_by(void (*ask)(FieldSource& source));
// The fields of any struct, such as the words of a command that is no verb by itself.
template <class T>
[[nodiscard]] std::vector<FieldInfo> fields_of_struct() {
  return fields_asked_by([](FieldSource& source) {
    T value;
    FieldInput input(source);
    T::fields(value, input);
  });
}
// The field that names what the verb is about; null if there is none.
[[nodiscard]] const FieldInfo* resource_of(const std::vector<FieldInfo>& fields);

// True if there is a Redis command and one of the command line for it. "-" as its word: programs
// use it over HTTP, for its fields are lists of structs.
[[nodiscard]] constexpr bool has_word(const Verb& verb) { return verb.word != "-"; }
// Its name there.
[[nodiscard]] constexpr std::string_view word_of(const Verb& verb) {
  return verb.word.empty() ? verb.name : verb.word;
}

// The HTTP route of a verb: "POST" and "/v1/queues/{queue...}/extend", or what Verb::http says.
struct HttpRoute {
  std::string_view method = "POST";
  std::string pattern = {};
  // If this is false, the fields are in the query string.
  [[nodiscard]] bool has_body() const { return method == "POST" || method == "PUT"; }
  // The field stands in the path.
  [[nodiscard]] bool names(std::string_view field) const;
  // The field stands in the query string, as a scope always does.
  [[nodiscard]] bool asks(const FieldInfo& field) const {
    return !names(field.name) && (!has_body() || field.rule->resource == Resource::kScope);
  }
};
[[nodiscard]] HttpRoute http_route_of(const ServiceName& service, const VerbInfo& verb);

// Its value in JSON, as an example.
[[nodiscard]] std::string example_of(const FieldInfo& field);

}  // namespace quorate::verb
