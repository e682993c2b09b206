// SPDX-License-Identifier: Apache-2.0
// Expressions in Flink's SQL that read the fields of a raw JSON message.
//
// Flink's JSON format is not used for messages: if an object repeats a key, it drops one value, may
// read another field as NULL, and leaves no trace of either. Flink's JSON functions reformat
// numbers and sort keys. So they only validate a message, and regular expressions find its fields.
#pragma once

#include <string>
#include <vector>

namespace quorate::stream::flink {

// This column of a source has the text of the message.
inline constexpr const char* kMessageColumn = "`$message`";
// This condition is not true for a tombstone or a blank line.
inline constexpr const char* kHasMessage = R"(REGEXP(`$message`, '\S'))";

// The keys that lead to a field, starting with the key in the outermost object.
using JsonPath = std::vector<std::string>;

// Returns an expression for the JSON text of a field. Unless the type of its column is VARCHAR, a
// string is unquoted. The result is NULL if the field, or an object on its path, is null or
// missing.
[[nodiscard]] std::string json_field(const JsonPath& path, const std::string& type);

// Returns an expression that converts the result of json_field() to the value of a VARCHAR column.
[[nodiscard]] std::string json_to_varchar(const std::string& json);

// MessageFields collects the fields that a query reads from the messages of a source.
class MessageFields {
 public:
  // Returns an expression that has the value of json_field().
  [[nodiscard]] std::string add(const JsonPath& path, const std::string& type);

  // Returns the FROM clause for these expressions. A message that is invalid, has a duplicate key
  // or lacks a field fails the job there, before any other operator receives its row.
  // REQUIRES: add() was called.
  [[nodiscard]] std::string from_clause(const std::string& source) const;

 private:
  size_t count_ = 0;
  std::string values_;  // the elements of an ARRAY
  std::string checks_;  // branches of a CASE, one for each field that may be missing
};

}  // namespace quorate::stream::flink
