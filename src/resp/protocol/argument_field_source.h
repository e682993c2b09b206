// SPDX-License-Identifier: Apache-2.0
// ArgumentFieldSource: reads the fields of a service's request struct from the arguments of a Redis
// command. Required fields come first, by position; the others follow by name, in any order.
//
//   QUEUE.EXTEND jobs 1-17-42 1-18-43 LEASE 60000
//
// Durations are in milliseconds. A bool is set by its name alone; an optional bool takes YES or NO.
// For name-value pairs and optional lists, the keyword is repeated before each item, as in "HEADER
// a 1 HEADER b 2". An item that is a struct begins with the number of its words. Here, the first
// STEP has the five words "visits BUSY 40 BUSY 38":
//
//   STREAM.COMPLETE ... STEP 5 visits BUSY 40 BUSY 38 STEP 3 pages INPUTS 0
#pragma once

#include <span>
#include <string_view>
#include <vector>

#include "resp/protocol/parser.h"
#include "verb/schema.h"

namespace quorate::resp {

class ArgumentFieldSource final : public verb::FieldSource {
 public:
  // `arguments` must not include the name of the command. They and `fields` must outlive the
  // object.
  ArgumentFieldSource(Arguments arguments, std::span<const verb::FieldInfo> fields);

  std::optional<std::string_view> text(const verb::Field& field) override;
  std::optional<uint64_t> number(const verb::Field& field) override;
  std::optional<Duration> duration(const verb::Field& field) override;
  std::optional<bool> flag(const verb::Field& field) override;
  void list(const verb::Field& field, UniqueFunction<void(FieldSource&)> read_item) override;
  void pairs(const verb::Field& field, PairVisitor on_pair) override;
  [[nodiscard]] Status finish() override { return first_error(); }

 private:
  struct NamedArguments {
    std::string_view name;
    Arguments words;
  };

  [[nodiscard]] const verb::FieldInfo* find_option(std::string_view word) const;
  void parse_options(Arguments arguments);
  // Returns the arguments that were given for this field, or null if there are none.
  [[nodiscard]] const NamedArguments* find(const verb::Field& field) const;

  std::span<const verb::FieldInfo> fields_;
  std::vector<NamedArguments> field_arguments_;
};

// Parses `arguments`, which must not include the command's name, into the request struct `value`.
template <class T>
[[nodiscard]] Status parse_arguments(Arguments arguments, T& value) {
  static const std::vector<verb::FieldInfo> kFields = verb::fields_of_struct<T>();
  ArgumentFieldSource source(arguments, kFields);
  verb::RequestFieldReader input(source);
  T::fields(value, input);
  return source.finish();
}

// Returns the keyword by which a Redis command names this field, in lower case.
[[nodiscard]] std::string_view keyword_of(const verb::FieldInfo& field);

}  // namespace quorate::resp
