// SPDX-License-Identifier: Apache-2.0
// Batch: up to 2,048 rows in columnar form, the unit that operators pass to each other. This file
// also has the builders with which sources fill batches.
//
// A batch is valid only during the call that receives it, because its producer reuses the memory
// afterwards. An operator that needs the rows later must copy them into RowBuffer or GroupByState.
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
struct LogicalType;
}  // namespace duckdb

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
  // Returns a column of timestamps. NULL and SQL's infinity become kBeginOfTime.
  [[nodiscard]] std::vector<Time> times(size_t column) const;
  // Groups the rows by the timestamp in `column`, and calls `visit` once for each group. NULL is
  // passed as kBeginOfTime.
  void split_by_time(size_t column, const std::function<void(Time, Batch&)>& visit) const;
  // Visits each value of a string column. NULL is visited as an empty string.
  void for_each_text(size_t column, const std::function<void(std::string_view)>& visit) const;

  [[nodiscard]] duckdb::DataChunk& chunk() const { return chunk_; }

 private:
  duckdb::DataChunk& chunk_;
};

// Builds batches in which all columns are VARCHAR.
class TextBatchBuilder {
 public:
  explicit TextBatchBuilder(size_t columns);
  ~TextBatchBuilder();

  // `text` must stay valid for as long as the batch is in use.
  void set(size_t column, size_t row, std::string_view text);
  void set_null(size_t column, size_t row);
  // Returns the first `rows` rows. REQUIRES: every column of these rows has been set.
  [[nodiscard]] Batch batch(size_t rows);

 private:
  const std::unique_ptr<duckdb::DataChunk> chunk_;
};

// Builds batches of typed columns. The caller writes directly into the memory of each column.
class TypedBatchBuilder {
 public:
  // The C++ types of the values are bool, int32_t, int64_t, double and Time. Use set_text() for
  // strings.
  enum class Type : uint8_t { kBoolean, kInteger, kBigint, kDouble, kTimestamp, kVarchar };
  // Maps a SQL type name to a Type. Returns nullopt for unsupported types.
  [[nodiscard]] static std::optional<Type> type_of(std::string_view name);

  explicit TypedBatchBuilder(const std::vector<Type>& types);
  ~TypedBatchBuilder();

  // Prepares for the next batch by marking all values as not NULL.
  void clear();
  // Returns the array of a column, which has room for kBatchRowsMax values.
  [[nodiscard]] void* values(size_t column) const;
  // `text` must stay valid for as long as the batch is in use.
  void set_text(size_t column, size_t row, std::string_view text);
  void set_null(size_t column, size_t row);
  // Marks the value as not NULL, which undoes set_null().
  void set_valid(size_t column, size_t row);
  [[nodiscard]] Batch batch(size_t rows);

 private:
  const std::unique_ptr<duckdb::DataChunk> chunk_;
};

// Builds batches with one BIGINT column of consecutive numbers.
class SequenceBatchBuilder {
 public:
  SequenceBatchBuilder();
  ~SequenceBatchBuilder();
  [[nodiscard]] Batch batch(int64_t first, size_t rows);

 private:
  const std::unique_ptr<duckdb::DataChunk> chunk_;
};

// The nested structure that the values of a SQL type have in JSON.
struct JsonShape {
  enum class Kind : uint8_t {
    kValue,   // a number, a string, or any other type without named fields
    kObject,  // a STRUCT: parts[i] describes the field names[i]
    kList,    // a LIST or ARRAY: parts[0] describes its elements
    kMap,     // a MAP: parts[0] describes its values; any key is allowed
  };
  // A cast to some types can silently change a value, such as 1.6 to 2, so their input needs an
  // extra check. ExactCast selects that check. kNumber covers integers and decimals.
  enum class ExactCast : uint8_t { kNone, kNumber, kFloating, kBoolean, kDate, kText };
  Kind kind = Kind::kValue;
  ExactCast exact_cast = ExactCast::kNone;
  int scale = 0;  // for a number, the digits after the point
  std::vector<std::string> names;
  std::vector<JsonShape> children;
};
[[nodiscard]] JsonShape shape_of(const duckdb::LogicalType& type);

// Calls `visit` with the rows [begin, end) of the batch.
void slice(Batch& batch, size_t begin, size_t end, const std::function<void(Batch&)>& visit);

// Calls `visit` with the columns of both batches, which must have the same number of rows.
void concat_columns(const Batch& left, const Batch& right,
                    const std::function<void(Batch&)>& visit);
// Calls `visit` with a version of the batch in which all values of `columns` are `time`. This fills
// in the arrival time of rows.
void with_timestamp(const Batch& batch, const std::vector<size_t>& columns, Time time,
                    const std::function<void(Batch&)>& visit);

// Returns the hash of each value in a column.
[[nodiscard]] std::vector<uint64_t> hashes(const Batch& batch, size_t column);
// Calls `visit` with the given rows of the batch. Does nothing if `rows` is empty.
void select_rows(const Batch& batch, std::vector<uint32_t> rows,
                 const std::function<void(Batch&)>& visit);

}  // namespace quorate::stream::kernel
