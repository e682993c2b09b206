// SPDX-License-Identifier: Apache-2.0
// Single rows as bytes, for state that is found by key. A row is its columns one after the other,
// so a format with fewer columns reads its first ones. The same values give the same bytes.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <string_view>
#include <vector>

#include "programs/stream/kernel/state.h"

namespace quorate::stream::kernel {

// Gets the number of a row in its batch, and bytes that are valid during the call.
using EachRow = std::function<void(size_t row, std::string_view bytes)>;

class RowFormat {
 public:
  struct Body;
  RowFormat() = default;
  explicit RowFormat(std::shared_ptr<const Body> body) : body_(std::move(body)) {}

  // The batch must begin with the columns of the format. Further ones are left out.
  [[nodiscard]] Status encode(const Batch& batch, const EachRow& visit) const;
  [[nodiscard]] Status decode(const std::vector<std::string_view>& rows, const Visit& visit) const;

  [[nodiscard]] size_t columns() const;

 private:
  std::shared_ptr<const Body> body_;
};

// The values of these columns, as bytes that are equal if GROUP BY takes the values for equal.
[[nodiscard]] Status encode_keys(const Batch& batch, const std::vector<size_t>& columns,
                                 const EachRow& visit);
// The hashes of the first columns together.
[[nodiscard]] std::vector<uint64_t> hashes_of_first(const Batch& batch, size_t columns);
// The values of a column of UBIGINT or BOOLEAN. NULL is zero or false.
[[nodiscard]] std::vector<uint64_t> numbers_in(const Batch& batch, size_t column);
[[nodiscard]] std::vector<bool> flags_in(const Batch& batch, size_t column);

// These call `visit` with the batch and one more column: a BOOLEAN, or a BIGINT that counts.
[[nodiscard]] Status with_flag(Batch& batch, bool flag, const Visit& visit);
[[nodiscard]] Status with_numbers(Batch& batch, int64_t first, const Visit& visit);

}  // namespace quorate::stream::kernel
