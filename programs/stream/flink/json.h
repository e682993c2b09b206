// SPDX-License-Identifier: Apache-2.0
// Expressions in Flink's SQL that read the fields of a raw JSON message.
//
// Flink's JSON format is not used, because it mishandles objects with a duplicate key: it silently
// drops one value, and may read another field as NULL. Flink's JSON functions reformat numbers and
// sort keys, so they are used only to validate a message. The fields are extracted with regular
// expressions.
#pragma once

#include <string>
#include <vector>

namespace quorate::stream::flink {

// The name of the column in which a Flink source table delivers the raw message text.
inline constexpr const char* kMessageColumn = "`$message`";
// A SQL condition that filters out tombstones and blank lines.
inline constexpr const char* kHasMessage = R"(REGEXP(`$message`, '\S'))";

struct JsonPath {
  std::vector<std::string> keys;  // starting with the key in the outermost object
  // If true, the object may be wrapped as Kafka Connect does: {"schema": ..., "payload": OBJECT}.
  bool may_have_schema = false;
  std::string column = kMessageColumn;
};

// Returns a SQL expression that extracts the JSON text of a field. `type` is the SQL type of the
// target column. A JSON string keeps its quotes only if `type` is VARCHAR. The expression yields
// NULL if the field or an enclosing object is null or missing.
[[nodiscard]] std::string json_field(const JsonPath& path, const std::string& type);

// Returns an expression that converts the result of json_field() to the value of a VARCHAR column.
[[nodiscard]] std::string json_to_varchar(const std::string& json);

// UsedMessageFields collects the fields that a query reads from the messages of a source.
class UsedMessageFields {
 public:
  // Registers a field, and returns a SQL expression for its value as json_field() would extract it.
  [[nodiscard]] std::string add(const JsonPath& path, const std::string& type);

  // Returns the FROM clause that the expressions from add() refer to. The clause fails the job if a
  // message is invalid, has a duplicate key, or has a field only in another case, before any other
  // operator sees the row.
  // With `avoids_unnest`, it calls the Python function same_array (flink/planner/python.h).
  // REQUIRES: add() was called.
  [[nodiscard]] std::string from_clause(const std::string& source,
                                        bool avoids_unnest = false) const;

 private:
  size_t count_ = 0;
  std::string values_;  // the elements of an ARRAY
  std::string checks_;  // branches of a CASE, one for each field
};

}  // namespace quorate::stream::flink
