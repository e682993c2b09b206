// SPDX-License-Identifier: Apache-2.0
// The typed client: sends a declared verb (verb/rules.h), and reads the response into its Answer.
//
//   const auto taken = client::ask(http, task::Take{.worker = name, .held = held});
//   for (const task::Lease& lease : taken->tasks) ...
//
//   verb --> FieldOutput --> call_of(): method, path, query string and JSON
//                       `--> words_of(): a Redis command (remote/verbs.h sends it)
//   answer <-- AnswerInput <-- Body: JSON, or a Redis reply in the same tree
//
//   1. A field that has its default value is not sent, so an older node understands every request
//      that uses no newer field.
//   2. A field that the response lacks keeps its default value, and unknown fields are ignored.
//   3. The caller decides whether a call may be repeated (Call in http_client.h).
//
// The templates only visit the fields of a struct. All other work is compiled once, in verbs.cc.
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

// Fields as texts, for the node to parse: `wait`, or the flags of a command line. They replace
// those of the verb. In a body, only a text or a duration can be given in this way.
using Texts = std::vector<std::pair<std::string, std::string>>;
[[nodiscard]] Texts waiting_for(Duration wait);

// Returns `how` with the method, target and body of the verb, which must name its route.
[[nodiscard]] Call call_of(const verb::Verb& verb, const Fields& fields, Call how,
                           const Texts& more = {});
// The `how` of a write that counts once, however often it is sent.
[[nodiscard]] Call with_key(std::string key = new_idempotency_key());
// The fields as the body of a request has them.
[[nodiscard]] std::string json_of(const Fields& fields);
// The Redis command of the verb, in the form that resp/protocol/words_source.h describes.
[[nodiscard]] std::vector<std::string> words_of(std::string_view service, const verb::Verb& verb,
                                                const Fields& fields);

// ---- responses ----------------------------------------------------------------------------------

// Body: a response. The texts of its answer are views of it.
struct Body {
  boost::json::value tree = {};
  std::string text = {};                 // as it arrived over HTTP
  std::deque<std::string> decoded = {};  // from base64
  Stamp now = {};                        // on the node's clock, if a stamp of the answer tells it
};

// Received: an answer with the response that it views. Copies share the response.
template <class T>
struct Received : T {
  std::shared_ptr<const Body> body = {};

  // For answers that are worthless without this field.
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

// Clients get the form `Shown` of an answer that has one. If that form only refers to the answer,
// the fields that both have are read.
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

// The visitor that fills an answer from a part of a response.
class AnswerInput {
 public:
  AnswerInput(const boost::json::value& part, Body& body) : part_(part), body_(body) {}

  template <class T>
  void operator()(std::string_view name, T& value, const verb::Rule& rule = verb::kAnyValue) {
    if constexpr (std::same_as<T, std::string_view>) {
      value = text(name).value_or(value);
    } else if constexpr (std::same_as<T, Duration>) {
      value = duration(name).value_or(value);
    } else if constexpr (std::same_as<T, Stamp>) {
      value = stamp(name, rule).value_or(value);
    } else if constexpr (std::unsigned_integral<T>) {
      value = static_cast<T>(number(name).value_or(value));
    } else if constexpr (verb::kIsId<T>) {
      value = T(static_cast<typename T::rep>(number(name).value_or(value.value())));
    } else if constexpr (std::is_enum_v<T>) {
      value = static_cast<T>(choice(name, verb::kNamesOf<T>).value_or(size_t(value)));
    } else if constexpr (verb::WordValue<T>) {
      const Result<T> parsed = T::parse(text(name).value_or(""));
      value = parsed.ok() ? *parsed : value;
    } else if constexpr (verb::kIsList<T>) {
      read_list(name, value);
    } else if (const boost::json::value* const inner = object(name)) {
      AnswerInput input(*inner, body_);
      T::fields(value, input);
    }
  }

 private:
  using Pairs = std::vector<std::pair<std::string_view, std::string_view>>;

  template <class T>
  void read_list(std::string_view name, std::vector<T>& list) {
    if constexpr (verb::PairValue<T>) {
      for (const auto& [key, value] : pairs(name)) {
        list.push_back({key, value});
      }
    } else {
      for (const boost::json::value& item : items(name)) {
        AnswerInput(item, body_)("", list.emplace_back());
      }
    }
  }

  // For all of these, an empty name means the part itself.
  [[nodiscard]] const boost::json::value* find(std::string_view name) const;
  [[nodiscard]] const boost::json::value* object(std::string_view name) const;
  [[nodiscard]] std::span<const boost::json::value> items(std::string_view name) const;
  [[nodiscard]] Pairs pairs(std::string_view name) const;
  [[nodiscard]] std::optional<std::string_view> text(std::string_view name) const;
  [[nodiscard]] std::optional<uint64_t> number(std::string_view name) const;
  [[nodiscard]] std::optional<Duration> duration(std::string_view name) const;
  [[nodiscard]] std::optional<Stamp> stamp(std::string_view name, const verb::Rule& rule) const;
  [[nodiscard]] std::optional<size_t> choice(std::string_view name,
                                             std::span<const std::string_view> words) const;

  const boost::json::value& part_;
  Body& body_;
};

// Returns the error of the call, or kInternal if the response is no JSON object.
[[nodiscard]] Result<std::shared_ptr<Body>> body_of(Result<Answer> answer);
// The same for a text of any origin, which the error names.
[[nodiscard]] Result<std::shared_ptr<Body>> parse_body(std::string text, const std::string& origin);

template <class T>
[[nodiscard]] Result<Received<T>> received(const Result<std::shared_ptr<Body>>& body) {
  RETURN_IF_ERROR(body);
  Received<T> answer;
  AnswerInput((*body)->tree, **body)("", static_cast<T&>(answer));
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
