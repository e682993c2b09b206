// SPDX-License-Identifier: Apache-2.0
// Batch: up to 2,048 rows in columns, the unit in which records travel.
//
// A batch is valid until the call that passes it on returns: its producer then reuses the memory.
// An operator that keeps rows copies them into Rows or Groups.
#pragma once

#include <cstdint>
#include <functional>
#include <limits>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

namespace duckdb {
class DataChunk;
}

namespace quorate::stream::kernel {

// Event time, in microseconds since 1970.
using Time = int64_t;
inline constexpr Time kBeginOfTime = std::numeric_limits<Time>::min();
inline constexpr Time kEndOfTime = std::numeric_limits<Time>::max();

inline constexpr size_t kBatchRowsMax = 2048;

class Batch {
 public:
  // The chunk must outlive the batch.
  explicit Batch(duckdb::DataChunk& chunk) : chunk_(chunk) {}

  [[nodiscard]] size_t rows() const;
  [[nodiscard]] size_t columns() const;
  // A column of timestamps; NULL is kBeginOfTime, and so is SQL's infinity, which is no time.
  [[nodiscard]] std::vector<Time> times(size_t column) const;
  // Calls `visit` once for each distinct time of the column, with the rows that have it. Rows whose
  // time is NULL come with kBeginOfTime.
  void split(size_t column, const std::function<void(Time, Batch&)>& visit) const;
  // The texts of a column of strings; NULL is empty.
  void each_text(size_t column, const std::function<void(std::string_view)>& visit) const;

  [[nodiscard]] duckdb::DataChunk& chunk() const { return chunk_; }

 private:
  duckdb::DataChunk& chunk_;
};

}  // namespace quorate::stream::kernel

namespace duckdb {

// Batches that sources fill by hand: texts, and counted numbers. And what JSON has for a column.
struct LogicalType;
}  // namespace duckdb

namespace quorate::stream::kernel {

class TextRows {
 public:
  explicit TextRows(size_t columns);
  ~TextRows();

  // The text must outlive the use of the batch.
  void set(size_t column, size_t row, std::string_view text);
  void set_null(size_t column, size_t row);
  // The first rows, of which each column was set.
  [[nodiscard]] Batch batch(size_t rows);

 private:
  const std::unique_ptr<duckdb::DataChunk> chunk_;
};

// Typed columns that are filled through their memory.
class ValueRows {
 public:
  // The C++ types of values: bool, int32_t, int64_t, double, Time; texts by set_text().
  enum class Type : uint8_t { kBoolean, kInteger, kBigint, kDouble, kTimestamp, kVarchar };
  // None if SQL calls another type so.
  [[nodiscard]] static std::optional<Type> type_of(std::string_view name);

  explicit ValueRows(const std::vector<Type>& types);
  ~ValueRows();

  // For other rows: no value is NULL.
  void clear();
  // Room for kBatchRowsMax values.
  [[nodiscard]] void* values(size_t column) const;
  // The text must outlive the use of the batch.
  void set_text(size_t column, size_t row, std::string_view text);
  void set_null(size_t column, size_t row);
  // After set_null(): it has a value after all.
  void set_valid(size_t column, size_t row);
  [[nodiscard]] Batch batch(size_t rows);

 private:
  const std::unique_ptr<duckdb::DataChunk> chunk_;
};

// One column of BIGINT that counts.
class NumberRows {
 public:
  NumberRows();
  ~NumberRows();
  [[nodiscard]] Batch batch(int64_t first, size_t rows);

 private:
  const std::unique_ptr<duckdb::DataChunk> chunk_;
};

// Shape: which fields the values of a SQL type have in JSON.
struct Shape {
  enum class Kind : uint8_t {
    kValue,   // a number, a text, or whatever else has no fields that a type names
    kObject,  // a STRUCT: one part for each name
    kList,    // one part, for all values
    kMap,     // likewise; the names are data
  };
  Kind kind = Kind::kValue;
  std::vector<std::string> names;
  std::vector<Shape> parts;
};
[[nodiscard]] Shape shape_of(const duckdb::LogicalType& type);

// The rows of a batch from `begin` to before `end`, as a batch that `visit` gets.
void slice(Batch& batch, size_t begin, size_t end, const std::function<void(Batch&)>& visit);

// Calls `visit` with the columns of both batches, which must have the same number of rows.
void beside(const Batch& left, const Batch& right, const std::function<void(Batch&)>& visit);
// Calls `visit` with the batch, in which all rows have this time in these columns.
void stamp(const Batch& batch, const std::vector<size_t>& columns, Time time,
           const std::function<void(Batch&)>& visit);

// The hashes of a column; equal values have equal ones.
[[nodiscard]] std::vector<uint64_t> hashes(const Batch& batch, size_t column);
// Calls `visit` with these rows of the batch, if there are any.
void pick(const Batch& batch, std::vector<uint32_t> rows, const std::function<void(Batch&)>& visit);

}  // namespace quorate::stream::kernel
