// SPDX-License-Identifier: Apache-2.0
// How Apache Flink holds the values of DuckDB's types.
//
// Numbers, text, dates and timestamps have a type of Flink. Any other value is "encoded" in a
// STRING, which Flink only passes on. A scalar, such as a UUID or a BLOB, is encoded as its text. A
// struct, a map or a list is encoded as JSON in which each scalar is a string with its text:
//
//   {"id":"7","tags":["a",null]}
//
// The classes in flink/java learn a type from its "descriptor", which is JSON too:
//
//   scalar  "DECIMAL(10,2)"       struct  {"id":"BIGINT","tags":["VARCHAR"]}
//   list    ["VARCHAR"]           map     ["VARCHAR","BIGINT"]
//
// A tuple is described like a struct with empty names, and encoded like a list.
#pragma once

#include <string>
#include <vector>

#include "programs/stream/kernel/duckdb.h"
#include "programs/stream/kernel/flink/text.h"

namespace quorate::stream::kernel {

// Throws the error that says that `feature` cannot be translated. The other functions of this
// folder may throw the same error.
[[noreturn]] void throw_unsupported_in_flink(const std::string& feature);

[[nodiscard]] std::string flink_type_of(const duckdb::LogicalType& type);
[[nodiscard]] std::string flink_descriptor(const duckdb::LogicalType& type);
[[nodiscard]] bool is_encoded_in_flink(const duckdb::LogicalType& type);
// Returns true if two values are equal exactly if their bytes in Flink are. This does not hold for
// floats, because of -0 and NaN, or for intervals, because 24 hours equal a day.
[[nodiscard]] bool is_groupable_in_flink(const duckdb::LogicalType& type);

[[nodiscard]] std::string flink_constant(const duckdb::Value& value);
// Returns SQL for the member at `index`, from 0, of an encoded struct or list.
[[nodiscard]] std::string flink_member(const std::string& encoded, size_t index,
                                       const duckdb::LogicalType& type);

// FlinkRow collects values for an encoded struct with the fields c0, c1 and so on.
class FlinkRow {
 public:
  // Returns the name of the field, which is `name` if that is given.
  std::string add(std::string sql, const duckdb::LogicalType& type, std::string name = {});

  [[nodiscard]] duckdb::LogicalType type() const { return duckdb::LogicalType::STRUCT(fields_); }
  [[nodiscard]] bool empty() const { return values_.empty(); }
  // Returns the SQL that builds the struct.
  [[nodiscard]] std::string encoded() const;

 private:
  duckdb::child_list_t<duckdb::LogicalType> fields_;
  std::vector<std::string> values_;
};

// Returns the encoding of the same struct for constants.
[[nodiscard]] std::string encode_row(const std::vector<duckdb::Value>& values);

}  // namespace quorate::stream::kernel
