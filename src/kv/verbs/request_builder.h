// SPDX-License-Identifier: Apache-2.0
// RequestBuilder: builds a request struct, such as Put or Scan, from the named parameters that a
// client has given in an HTTP request or on the command line.
//
// Each such struct (a "verb") lists its members in fields(). RequestBuilder fills each member from
// the parameter of the same name, except for the members below:
//
//   member          parameters that set it
//   Expiration      "ttl"; some requests also accept "keep_ttl", "persist" or "expires_at_ms"
//   WriteCondition  one of "if_absent", "if_present", "if_version", "if_modified", "if_value"
//   Range           "prefix", or "start" and "end"; also "resume" in Scan, and "all" in DeleteRange
//   with_values     "keys_only", which has the opposite meaning
//   keyspace        none: the caller resolves the keyspace's name, and passes its id
//
// The other services use RequestFieldReader (verb/form.h) for this purpose.
#pragma once

#include <cstdint>
#include <forward_list>
#include <string>
#include <string_view>
#include <vector>

#include "kv/verbs/commands.h"
#include "verb/schema.h"

namespace quorate::kv {

// Owns the strings that are computed while a request is parsed, such as the end of a prefix range.
// The parsed command or query has views of them. An empty list allocates no memory.
using StringArena = std::forward_list<std::string>;

class RequestBuilder {
 public:
  // `source` provides the parameters and collects the errors. `source` and `arena` must outlive the
  // structs that read() returns.
  RequestBuilder(FieldSource& source, KeyspaceId keyspace, StringArena& arena)
      : source_(source), keyspace_(keyspace), arena_(arena) {}

  template <class V>
  [[nodiscard]] V read() {
    V verb;
    V::fields(verb, *this);
    read_extra_fields(verb);
    return verb;
  }

  template <class T>
  void operator()(std::string_view name, T& value, const Rule& rule = kAnyValue) {
    read_field({.name = name, .rule = rule}, value);
  }

 private:
  void read_field(const Field&, KeyspaceId& keyspace) const { keyspace = keyspace_; }
  void read_field(Field field, std::string_view& text);
  void read_field(Field field, uint64_t& number);
  void read_field(const Field& field, int64_t& number);
  void read_field(const Field& field, bool& flag);
  void read_field(const Field& field, Duration& duration);
  void read_field(const Field& field, Touch::TtlCondition& when);
  void read_field(const Field& field, Expiration& expiration);
  void read_field(const Field& field, WriteCondition& condition);
  void read_field(const Field& field, Range& range);
  void read_field(Field field, std::vector<std::string_view>& keys);
  void read_field(Field field, std::vector<PutMany::Item>& items);

  // These run after the declared fields were read. They read the additional parameters of a
  // request, such as "all" for DeleteRange and "resume" for Scan.
  static void read_extra_fields(const auto&) {}
  void read_extra_fields(DeleteRange& command);
  void read_extra_fields(Scan& query);
  void read_extra_fields(Find& query);

  void refuse_if(bool is_invalid, const char* text);

  FieldSource& source_;
  const KeyspaceId keyspace_;
  StringArena& arena_;
  // True if the client gave an empty "end". A Range treats that as "no upper bound", so DeleteRange
  // rejects it rather than delete too much by accident.
  bool has_empty_end_ = false;
};

// The next three functions identify fields that need special parsing. They only need the field's
// name, because a name has the same meaning in all requests.
//
// True if the field may hold arbitrary bytes, so that clients may also send it as "NAME_base64".
[[nodiscard]] bool is_bytes_field(std::string_view field);
// True if the field accepts a JSON scalar of any type. The value is kept as JSON text, so a string
// keeps its quotes.
[[nodiscard]] bool is_scalar_field(std::string_view field);
// True if the field is a signed integer. A FieldSource returns numbers as unsigned, so it returns a
// negative value in two's complement.
[[nodiscard]] bool is_signed_field(std::string_view field);

// Describes the command or query V at run time, for the API documentation and the command line.
// fields_of() lists its fields.
template <class V>
inline constexpr VerbInfo kInfoOf = {
    .verb = V::kVerb,
    .is_query = kIsAlternative<V, Query>,
    .can_be_fenced = !kIsAlternative<V, Query> && kMayBeFenced<V>,
    .read_fields =
        [](FieldSource& source) {
          StringArena arena;
          (void)RequestBuilder(source, {}, arena).read<V>();
        },
    .write_example = [](FieldSink& sink) { AnyAnswerRef(ResponseOf<V>()).print(sink); }};

// True if the HTTP route of this request takes its fields as a JSON body. A request on one key
// instead has the key in its path, the value as its body, and other fields in the query string.
[[nodiscard]] constexpr bool has_json_body(const Verb& verb) {
  return verb.http.starts_with("POST /v1/kv:");
}

}  // namespace quorate::kv
