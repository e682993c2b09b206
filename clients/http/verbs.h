// SPDX-License-Identifier: Apache-2.0
// The typed client: sends a verb (a command or query that a service declares, see verb/rules.h),
// and decodes the response into the verb's Answer struct.
//
//   const auto taken = client::call_verb(http, task::LeaseTasks{.worker = name, .held = held});
//   for (const task::LeasedTask& lease : taken->tasks) ...
//
//   verb --> AnyAnswerRef --> make_http_request(): method, path, query string and JSON
//                        `--> to_redis_command(): a Redis command (clients/cpp/verbs.h sends it)
//   answer <-- read_response() <-- ResponseBody: JSON, or a Redis reply in the same tree
//
//   1. A field that has its default value is not sent, so an older node understands every request
//      that uses no newer field.
//   2. A field that the response lacks keeps its default value, and unknown fields are ignored.
//   3. The caller decides whether a call may be repeated (HttpRequest in http_client.h).
//
// verbs.cc encodes and decodes the structs generically, using their field tables
// (verb/field_table.h).
#pragma once

#include <algorithm>
#include <boost/json/value.hpp>
#include <deque>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "clients/http/http_client.h"
#include "verb/form.h"

namespace quorate::client {

// ---- requests -----------------------------------------------------------------------------------

// RequestFields is a type-erased view of a request struct, together with the default values of its
// type. It is valid as long as that struct is.
struct RequestFields {
  template <verb::StructWithFields T>
  explicit RequestFields(const T& value) : values(value), defaults(default_of<T>()) {}

  verb::AnyAnswerRef values;
  verb::AnyAnswerRef defaults;

 private:
  template <class T>
  static const T& default_of() {
    static const T kDefault = {};
    return kDefault;
  }
};

// Extra request fields as (name, text) pairs, such as `wait` and the values of command-line flags.
// The client sends the texts unparsed. A pair overrides the request struct's field of the same
// name. If the request has a JSON body, only string and duration fields can be set this way.
using ExtraFields = std::vector<std::pair<std::string, std::string>>;
[[nodiscard]] ExtraFields wait_field(Duration wait);

// Builds the HTTP request for a verb: returns `request` with the method, target and body filled in.
// The verb must declare its route (Verb::http).
[[nodiscard]] HttpRequest make_http_request(const verb::Verb& verb, const RequestFields& fields,
                                            HttpRequest request,
                                            const ExtraFields& extra_fields = {});
// Returns call options with an idempotency key, for the options argument of call_verb() and
// make_http_request(). The write then takes effect once, even if it is sent several times.
[[nodiscard]] HttpRequest with_idempotency_key(std::string key = new_idempotency_key());
// Returns the fields as a JSON request body.
[[nodiscard]] std::string json_of(const RequestFields& fields);
// Returns the words of the Redis command for a verb, in the form that
// resp/protocol/argument_field_source.h describes.
[[nodiscard]] std::vector<std::string> to_redis_command(std::string_view service,
                                                        const verb::Verb& verb,
                                                        const RequestFields& fields);

// ---- responses ----------------------------------------------------------------------------------

// ResponseBody holds a parsed response. An answer struct decoded from a ResponseBody has string
// views into it, so the ResponseBody must outlive the struct.
struct ResponseBody {
  boost::json::value tree = {};
  std::string text = {};  // as it arrived over HTTP
  // Owns the strings that were decoded from base64.
  std::deque<std::string> base64_decoded_strings = {};
  Stamp now = {};  // the node's clock, if the response reveals it
};

// DecodedResponse<T> is a decoded response of type T. It keeps alive the ResponseBody that T's
// string views point into. Copies share that ResponseBody.
template <class T>
struct DecodedResponse : T {
  std::shared_ptr<const ResponseBody> body = {};

  // Returns true if the response has the field. The struct alone cannot tell a missing field from
  // one with its default value.
  [[nodiscard]] bool has(std::string_view field) const {
    return body->tree.is_object() && body->tree.get_object().contains(field);
  }
  // These return the time since `stamp` and the time until `stamp`, measured from the moment when
  // the node responded. They do not use the client's clock. The node's time is computed from a
  // timestamp in the response that comes with its age or remaining time (Rule::age_field,
  // Rule::remaining_field), so the response must have such a field.
  [[nodiscard]] Duration age_of(Stamp stamp) const {
    return std::max(body->now - stamp, Duration());
  }
  [[nodiscard]] Duration time_until(Stamp stamp) const {
    return std::max(stamp - body->now, Duration());
  }
};

// ClientFormOf<T> is the struct into which a client decodes a response of type T. It is usually T
// itself. If nodes send T in a different form, T::ClientForm, it is that struct. The exception is a
// T::ClientForm without a default constructor, which cannot be decoded into. The client then uses
// T, and gets only the fields that both structs have.
template <class T>
struct ClientFormOf : std::type_identity<T> {};
template <class T>
  requires std::default_initializable<typename T::ClientForm>
struct ClientFormOf<T> : std::type_identity<typename T::ClientForm> {};
template <class V>
using AnswerOf = typename ClientFormOf<typename V::Answer>::type;
template <class V>
using ResponseOrError = Result<DecodedResponse<AnswerOf<V>>>;

// Returns the name of an enum value as it appears in responses.
template <class Enum>
[[nodiscard]] std::string enum_name(Enum value) {
  return std::string(verb::kNamesOf<Enum>[static_cast<size_t>(value)]);
}

// Fills a struct from the response. Its strings refer to `body`.
void read_response(verb::MutableValueRef answer, ResponseBody& body);

// Parses the response of a call. Returns the call's error, or kInternal if the body is not a JSON
// object.
[[nodiscard]] Result<std::shared_ptr<ResponseBody>> body_of(Result<HttpResponse> response);
// Parses a text as a JSON object. `origin` names its source in the error message.
[[nodiscard]] Result<std::shared_ptr<ResponseBody>> parse_body(std::string text,
                                                               const std::string& origin);

template <class T>
[[nodiscard]] Result<DecodedResponse<T>> decode_response(
    const Result<std::shared_ptr<ResponseBody>>& body) {
  RETURN_IF_ERROR(body);
  DecodedResponse<T> answer;
  read_response(verb::mutable_value_of<T>(answer), **body);
  answer.body = *body;
  return answer;
}

// ---- sending a request and reading its response -------------------------------------------------

// Sends a verb and reads its answer. `http` is an HttpClient, or any object with the same call().
template <verb::DeclaredVerb V, class Http>
[[nodiscard]] ResponseOrError<V> call_verb(Http& http, const V& verb, HttpRequest request = {},
                                           const ExtraFields& extra_fields = {}) {
  static_assert(!V::kVerb.http.empty(), "the verb must declare an HTTP route in Verb::http");
  return decode_response<AnswerOf<V>>(body_of(http.call(
      make_http_request(V::kVerb, RequestFields(verb), std::move(request), extra_fields))));
}

}  // namespace quorate::client
