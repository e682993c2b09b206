// SPDX-License-Identifier: Apache-2.0
// Reads fields of a JSON text without building a tree or converting numbers. An index needs this
// for each value that is written.
#pragma once

#include <cstdint>
#include <span>
#include <string>
#include <string_view>

#include "base/status.h"

namespace quorate::kv {

// A JSON scalar. `text` points into the JSON input. It holds a number as it was written, or a
// string without its quotes and with its escape sequences not yet decoded.
struct JsonScalar {
  enum class Kind : uint8_t { kNone, kNull, kFalse, kTrue, kNumber, kString };
  Kind kind = Kind::kNone;
  std::string_view text = {};
};

// Returns the scalar at `path`, which consists of field names with dots between them, such as
// "user.age". The kind is kNone if there is no such field, if it is an object or an array, or if
// `json` is invalid or nested deeper than limits::kJsonDepthMax. If a name occurs twice, the last
// one counts.
[[nodiscard]] JsonScalar find_field(std::string_view json, std::string_view path);

struct JsonField {
  std::string_view path = {};
  JsonScalar value = {};
};
// Sets the value of each field as find_field() would, but parses the text only once. Returns false
// if the parser gave up because the text is nested too deeply.
// REQUIRES: there are fewer than 32 fields, and they have no values yet.
bool find_fields(std::string_view json, std::span<JsonField> fields);

// Decodes the escape sequences of a JSON string to UTF-8. An unpaired surrogate becomes U+FFFD.
// REQUIRES: `text` is the text of a string scalar from find_field() or parse_scalar().
[[nodiscard]] std::string unescape(std::string_view text);

// Parses a JSON text that consists of a single scalar. For any other text, the result has the kind
// kNone.
[[nodiscard]] JsonScalar parse_scalar(std::string_view json);

// Validates a field path such as "user.age". Returns kInvalidArgument if the path or one of its
// components is empty, or if the path is longer than limits::kKvIndexPathBytesMax.
[[nodiscard]] Status check_path(std::string_view path);

}  // namespace quorate::kv
