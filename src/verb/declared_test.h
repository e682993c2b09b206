// SPDX-License-Identifier: Apache-2.0
// Test support for declared verbs (rules.h). It checks that fields() names every field, that values
// round-trip, that truncation is detected, and that the encoding never changes.
#pragma once

#include <gtest/gtest.h>

#include <set>
#include <string>
#include <string_view>
#include <utility>
#include <variant>
#include <vector>

#include "base/prng.h"
#include "base/text.h"
#include "state/machine.h"
#include "verb/bytes.h"

namespace quorate::verb {

// ---- a field missing from fields() would be lost silently ---------------------------------------

// Converts to any type, so that aggregate initialization can count the fields of a struct.
struct ConvertsToAny {
  template <class T>
  operator T() const;
};

template <class T, size_t... kAt>
constexpr bool is_made_of(std::index_sequence<kAt...>) {
  return requires { T{(static_cast<void>(kAt), ConvertsToAny())...}; };
}

template <class T, size_t kCount = 24>
constexpr size_t members_of() {
  if constexpr (is_made_of<T>(std::make_index_sequence<kCount>())) {
    return kCount;
  } else {
    return members_of<T, kCount - 1>();
  }
}

class CountFields {
 public:
  void operator()(std::string_view, const auto& field, const Rule& = kAnyValue) {
    seen.insert(&field);
  }
  std::set<const void*> seen;
};

template <class T>
size_t fields_of() {
  CountFields counter;
  T value = {};
  if constexpr (requires { value.is_speculative; }) {  // this flag adds a field
    value.is_speculative = true;
  }
  T::fields(value, counter);
  if constexpr (requires { value.kind; }) {  // the kind may select the other fields
    for (size_t kind = 0; kind < kNamesOf<decltype(value.kind)>.size(); ++kind) {
      value.kind = static_cast<decltype(value.kind)>(kind);
      T::fields(value, counter);
    }
  }
  return counter.seen.size();
}

template <class Variant, size_t... kAt>
void expect_all_fields(std::index_sequence<kAt...>) {
  const auto expect = []<class T>(const T&, size_t position) {
    EXPECT_EQ(fields_of<T>(), members_of<T>()) << "of alternative " << position;
  };
  (expect(std::variant_alternative_t<kAt, Variant>(), kAt), ...);
}

template <class Variant>
void expect_all_fields() {
  expect_all_fields<Variant>(std::make_index_sequence<std::variant_size_v<Variant>>());
}

// ---- bytes --------------------------------------------------------------------------------------

// Returns random bytes, biased toward small values so that they decode more often.
inline std::string noise(Prng& prng) {
  std::string bytes(prng.below(80), 0);
  for (char& byte : bytes) {
    byte = static_cast<char>(prng.below(prng.bernoulli(2, 3) ? 16 : 256));
  }
  return bytes;
}

template <class Variant>
std::string verb_bytes(const Variant& verb) {
  std::string bytes;
  (void)write_verb<Variant>(verb, bytes);
  return bytes;
}

template <class Answer>
std::string answer_bytes(const Answer& answer) {
  std::string bytes;
  write_answer(answer, bytes);
  return bytes;
}

// Checks that each verb survives a round trip, and that truncation is detected.
template <class Variant>
void expect_verbs_round_trip(const std::vector<Variant>& verbs) {
  for (const Variant& verb : verbs) {
    const std::string bytes = verb_bytes(verb);
    Variant back;
    EXPECT_TRUE(read_value(bytes, back) && back == verb) << verb.index();
    for (size_t cut = 0; cut < bytes.size(); ++cut) {
      EXPECT_FALSE(read_value(std::string_view(bytes).substr(0, cut), back)) << cut;
    }
    EXPECT_FALSE(read_value(bytes + "x", back));
  }
}

template <class Variant>
struct GoldenEncoding {
  Variant verb;
  std::string_view bytes;  // in hex
};

// Checks that each verb encodes to its golden bytes, which old logs contain, and decodes from them.
template <class Variant>
void expect_golden(const std::vector<GoldenEncoding<Variant>>& all) {
  std::vector<bool> seen(std::variant_size_v<Variant>);
  for (const GoldenEncoding<Variant>& golden : all) {
    seen[golden.verb.index()] = true;
    EXPECT_EQ(hex(verb_bytes(golden.verb)), golden.bytes) << golden.verb.index();
    expect_verbs_round_trip<Variant>({golden.verb});
  }
  for (size_t position = 0; position < seen.size(); ++position) {
    EXPECT_TRUE(seen[position]) << "no golden bytes for alternative " << position;
  }
}

// Decodes and applies a command as each replica does, and returns the code of the answer. A test
// that sends the longest strings and lists aborts here if the machine exceeds the maximum size of a
// record.
template <class State>
Code code_from_bytes(State& state, const typename State::Command& command,
                     const ApplyContext& context) {
  const std::string bytes = verb_bytes(command);
  const Result<typename State::Command> decoded = State::decode_command(bytes);
  if (!decoded.ok()) {
    return decoded.status().code();
  }
  const typename State::Answer answer = state.apply(*decoded, context);
  const Status* const refusal = std::get_if<Status>(&answer);
  return refusal == nullptr ? Code::kOk : refusal->code();
}

template <class Answer>
void expect_answers_round_trip(const std::vector<Answer>& answers) {
  for (const Answer& answer : answers) {
    const std::string bytes = answer_bytes(answer);
    EXPECT_EQ(read_answer<Answer>(bytes), answer) << answer.index();
    if (code_of(bytes) != Code::kOk) {
      continue;  // an error that is truncated after its message is still a valid Status
    }
    for (size_t cut = 0; cut < bytes.size(); ++cut) {
      const Answer back = read_answer<Answer>(std::string_view(bytes).substr(0, cut));
      ASSERT_TRUE(std::holds_alternative<Status>(back));
      EXPECT_EQ(std::get<Status>(back).code(), Code::kCorrupted);
    }
  }
}

}  // namespace quorate::verb
