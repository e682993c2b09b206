// SPDX-License-Identifier: Apache-2.0
// RowCodec: encodes single rows as bytes, for keyed state. Columns are concatenated, so a format
// with fewer columns can decode a prefix of a row. Equal values have equal encodings.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <string_view>
#include <vector>

#include "programs/stream/kernel/state.h"

namespace quorate::stream::kernel {

// Receives the index of a row in its batch, and its encoding, which is valid during the call.
using RowCallback = std::function<void(size_t row, std::string_view bytes)>;

class RowCodec {
 public:
  struct Body;
  RowCodec() = default;
  explicit RowCodec(std::shared_ptr<const Body> body) : body_(std::move(body)) {}

  // REQUIRES: the batch begins with the columns of the format. Additional columns are ignored.
  [[nodiscard]] Status encode(const Batch& batch, const RowCallback& visit) const;
  [[nodiscard]] Status decode(const std::vector<std::string_view>& rows,
                              const BatchVisitor& visit) const;

  [[nodiscard]] size_t columns() const;
  [[nodiscard]] const Body& body() const { return *body_; }

 private:
  std::shared_ptr<const Body> body_;
};

// The input for updating the aggregates of one GROUP BY group incrementally. It holds
// encoded aggregate results for the previous rows, for the added rows and for the removed rows.
struct AggregateDelta {
  std::vector<std::string_view> before;
  std::vector<std::string_view> added;
  std::vector<std::string_view> removed;
};
// Returns the group's new result row: before + added - removed. `sum_columns` lists the columns
// with counts or exact sums; all others are keys. Returns "" if the caller must recompute the group
// from its rows. That happens in three cases: the inputs have different keys, a sum overflows, or a
// sum may have become NULL (as it does when its last non-NULL value is removed).
[[nodiscard]] Result<std::string> adjust_sums(const RowCodec& codec,
                                              const std::vector<size_t>& sum_columns,
                                              const AggregateDelta& change);

// Encodes the given columns of each row as a key. Values that GROUP BY considers equal get the same
// bytes.
[[nodiscard]] Status encode_keys(const Batch& batch, const std::vector<size_t>& columns,
                                 const RowCallback& visit);
// Returns for each row the combined hash of its first `columns` columns.
[[nodiscard]] std::vector<uint64_t> hash_leading_columns(const Batch& batch, size_t columns);
// The values of a column of UBIGINT or BOOLEAN. NULL is zero or false.
[[nodiscard]] std::vector<uint64_t> uint64_column_values(const Batch& batch, size_t column);
[[nodiscard]] std::vector<bool> bool_column_values(const Batch& batch, size_t column);

// These append a column to the batch and pass the result to `visit`. with_flag() appends the
// constant `flag`. with_row_numbers() appends consecutive BIGINTs that start at `first`.
[[nodiscard]] Status with_flag(Batch& batch, bool flag, const BatchVisitor& visit);
[[nodiscard]] Status with_row_numbers(Batch& batch, int64_t first, const BatchVisitor& visit);

}  // namespace quorate::stream::kernel
