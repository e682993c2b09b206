// SPDX-License-Identifier: Apache-2.0
// The typed client: sends a declared verb (verb/rules.h), and reads the response into its Answer.
//
//   const auto taken = client::ask(http, task::Take{.worker = name, .held = held});
//   for (const task::Lease& lease : taken->tasks) ...
//
//   verb --> Printable --> call_of(): method, path, query string and JSON
//                     `--> words_of(): a Redis command (clients/cpp/verbs.h sends it)
//   answer <-- read_response() <-- Body: JSON, or a Redis reply in the same tree
//
//   1. A field that has its default value is not sent, so an older node understands every request
//      that uses no newer field.
//   2. A field that the response lacks keeps its default value, and unknown fields are ignored.
//   3. The caller decides whether a call may be repeated (Call in http_client.h).
//
// The work is done in verbs.cc, by the field tables of the structs (verb/field_table.h).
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

#include "cli/client/http_client.h"
#include "verb/form.h"

namespace quorate::client {

// ---- requests -----------------------------------------------------------------------------------

// Fields: a verb or record of any type. It is valid as long as that struct is.
struct Fields {
  template <verb::FieldsValue T>
  explicit Fields(const T& value) : given(value), defaults(default_of<T>()) {}

  verb::Printable given;
  verb::Printable defaults;

 private:
  template <class T>
  static const T& default_of() {
    static const T kDefault = {};
    return kDefault;
  }
};

// Fields as strings that the node parses, such as `wait` or the flags of a command line. They
// override those of the verb. In a JSON body, only texts and durations can be given in this way.
using Texts = std::vector<std::pair<std::string, std::string>>;
[[nodiscard]] Texts waiting_for(Duration wait);

// Returns `how` with the method, target and body of the verb, which must name its route.
[[nodiscard]] Call call_of(const verb::Verb& verb, const Fields& fields, Call how,
                           const Texts& more = {});
// Returns the `how` of a write that takes effect once, even if it is sent several times.
[[nodiscard]] Call with_key(std::string key = new_idempotency_key());
// Returns the fields as a JSON request body.
[[nodiscard]] std::string json_of(const Fields& fields);
// The Redis command of the verb, in the form that resp/protocol/words_source.h describes.
[[nodiscard]] std::vector<std::string> words_of(std::string_view service, const verb::Verb& verb,
                                                const Fields& fields);

// ---- responses ----------------------------------------------------------------------------------

// Body: a response. The strings of its answer are views of it.
struct Body {
  boost::json::value tree = {};
  std::string text = {};                 // as it arrived over HTTP
  std::deque<std::string> decoded = {};  // from base64
  Stamp now = {};                        // the node's time, if a stamp in the answer reveals it
};

// Received: an answer with the response that it views. Copies share the response.
template <class T>
struct Received : T {
  std::shared_ptr<const Body> body = {};

  // Tells a missing field from one with its default value.
  [[nodiscard]] bool has(std::string_view field) const {
    return body->tree.is_object() && body->tree.get_object().contains(field);
  }
  // The time from a stamp with Rule::age to the response, and from there to one with Rule::left.
  [[nodiscard]] Duration age_of(Stamp stamp) const {
    return std::max(body->now - stamp, Duration());
  }
  [[nodiscard]] Duration left_until(Stamp stamp) const {
    return std::max(stamp - body->now, Duration());
  }
};

// Clients receive the form `Shown` of an answer that has one. If that form only refers to the
// answer, the client reads the fields that both have in common.
template <class T>
struct FormOf : std::type_identity<T> {};
template <class T>
requires std::default_initializable<typename T::Shown>
struct FormOf<T> : std::type_identity<typename T::Shown> {
};
template <class V>
using AnswerOf = typename FormOf<typename V::Answer>::type;
template <class V>
using Answered = Result<Received<AnswerOf<V>>>;

// The word for a value of an enumeration, as responses have it.
template <class Enum>
[[nodiscard]] std::string word_for(Enum value) {
  return std::string(verb::kNamesOf<Enum>[static_cast<size_t>(value)]);
}

// Fills a struct from the response. Its strings refer to `body`.
void read_response(verb::MutableValue answer, Body& body);

// Returns the error of the call, or kInternal if the response is no JSON object.
[[nodiscard]] Result<std::shared_ptr<Body>> body_of(Result<Answer> answer);
// The same for a text of any origin, which the error names.
[[nodiscard]] Result<std::shared_ptr<Body>> parse_body(std::string text, const std::string& origin);

template <class T>
[[nodiscard]] Result<Received<T>> received(const Result<std::shared_ptr<Body>>& body) {
  RETURN_IF_ERROR(body);
  Received<T> answer;
  read_response(verb::mutable_value_of<T>(answer), **body);
  answer.body = *body;
  return answer;
}

// ---- both ---------------------------------------------------------------------------------------

// `http` is an HttpClient, or anything else that has its call().
template <verb::Declared V, class Http>
[[nodiscard]] Answered<V> ask(Http& http, const V& verb, Call how = {}, const Texts& more = {}) {
  static_assert(!V::kVerb.http.empty(), "the verb must name its route");
  return received<AnswerOf<V>>(
      body_of(http.call(call_of(V::kVerb, Fields(verb), std::move(how), more))));
}

}  // namespace quorate::client
