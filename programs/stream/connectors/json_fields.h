// SPDX-License-Identifier: Apache-2.0
// JsonFields: gives JSON objects the fields of their type.
//
// The JSON functions of SQL fail if an object lacks a field, also one deep inside. So a field that
// is missing becomes null, and one whose name differs only in case (field_name.h) gets the name
// that the type has. All else stays as it is, whether it is valid or not.
#pragma once

#include <deque>
#include <functional>
#include <string>
#include <string_view>
#include <vector>

#include "programs/stream/kernel/input.h"

namespace quorate::stream {

class JsonFields {
 public:
  // Writes the object into `result`. False: the text is no object, or has no end.
  [[nodiscard]] bool complete(std::string_view object, const kernel::Shape& shape,
                              std::string& result);
  struct Member {
    std::string name;
    std::string_view value;  // as the object has it
  };
  // False: the text is no object. Values are not checked.
  [[nodiscard]] bool split(std::string_view object, std::vector<Member>& fields);
  // True if the object that was completed last had this field of its type.
  [[nodiscard]] bool has_field(size_t number) const { return has_[number]; }

 private:
  // The name of a field as it stands in the text, with its quotes.
  using Name = std::string_view;

  [[nodiscard]] bool read_value(const kernel::Shape& shape);
  [[nodiscard]] bool read_object(const kernel::Shape& shape);
  [[nodiscard]] bool read_list(const kernel::Shape& part);
  // Calls `visit` before the value of each field of an object. It must read or skip the value.
  [[nodiscard]] bool each_field(const std::function<bool(Name)>& visit);
  [[nodiscard]] bool skip_value();
  [[nodiscard]] bool skip_text();
  [[nodiscard]] bool consume(char wanted);
  [[nodiscard]] char next();  // behind white space; 0 at the end
  [[nodiscard]] std::string_view unquoted(Name name);
  // Adds what the result lacks up to `place`, and then the text, which replaces so many bytes.
  void put(const char* place, std::string_view text, size_t replaced = 0);

  const char* at_ = nullptr;
  const char* end_ = nullptr;
  const char* copied_ = nullptr;  // what stands before it is in the result
  std::string* result_ = nullptr;
  std::deque<std::string> unescaped_;
  std::vector<bool> has_;  // by field of the object that ended last
};

}  // namespace quorate::stream
