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
