// SPDX-License-Identifier: Apache-2.0
// Programs: the compiled clauses of a query, which operators feed with batches.
#pragma once

#include <algorithm>
#include <memory>
#include <optional>
#include <span>
#include <vector>

#include "base/status.h"
#include "programs/stream/kernel/batch.h"
#include "programs/stream/kernel/state.h"

namespace quorate::stream::kernel {

// A filter and a projection. Each input batch yields one output batch, which is visited unless it
// is empty.
class Map {
 public:
  struct Body;
  explicit Map(std::unique_ptr<Body> body);
  ~Map();

  [[nodiscard]] Status push(Batch& batch, const Visit& visit);
  // If the output column `column` is a plain copy of an input column, returns the index of that
  // input column. Returns nullopt if it is computed, or if the map filters rows.
  [[nodiscard]] std::optional<size_t> handed_on(size_t column) const;
  [[nodiscard]] bool is_volatile() const;

 private:
  const std::unique_ptr<Body> body_;
};

// Chain: a sequence of Maps, each of which feeds the next.
class Chain {
 public:
  Chain() = default;
  explicit Chain(std::vector<std::shared_ptr<Map>> maps) : maps_(std::move(maps)) {}
  [[nodiscard]] Status push(Batch& batch, const Visit& visit) const {
    return push(0, batch, visit);
  }
  [[nodiscard]] bool is_volatile() const { return std::ranges::any_of(maps_, &Map::is_volatile); }

 private:
  [[nodiscard]] Status push(size_t first, Batch& batch, const Visit& visit) const {
    return first == maps_.size() ? visit(batch) : maps_[first]->push(batch, [&](Batch& result) {
      return push(first + 1, result, visit);
    });
  }

  std::vector<std::shared_ptr<Map>> maps_;
};

// A SQL query over all rows of one window, for clauses that need them together: joins, ranks,
// sorting.
class Query {
 public:
  struct Body;
  explicit Query(std::unique_ptr<Body> body);
  ~Query();

  // Returns an empty collection for each input, in order.
  [[nodiscard]] std::vector<Rows> make_inputs() const;
  [[nodiscard]] Status run(const std::vector<const Rows*>& inputs, const Visit& visit) const;

 private:
  const std::unique_ptr<Body> body_;
};

// Calls `visit` with the batch and two more columns, the begin and the end of its window.
[[nodiscard]] Status with_window(Batch& batch, Time begin, Time end, const Visit& visit);
// `greatest` is the running maximum of a BIGINT column. Updates it with this batch, and calls
// `visit` with the rows of the batch that equal the maximum.
[[nodiscard]] Status greatest_rows(Batch& batch, size_t column, int64_t& greatest,
                                   const Visit& visit);
// Calls `visit` with the batch minus its last two columns, which are the window's start and end.
[[nodiscard]] Status without_window(Batch& batch, const Visit& visit);
// Calls `visit` with a version of the batch in which the timestamps in `column` that are later than
// `limit` are NULL.
[[nodiscard]] Status without_times_after(Time limit, Batch& batch, size_t column,
                                         const Visit& visit);
// Calls `visit` with a version of the batch in which `shift` is added to the given timestamp
// columns.
[[nodiscard]] Status shifted(Batch& batch, const std::vector<size_t>& columns, Time shift,
                             const Visit& visit);

}  // namespace quorate::stream::kernel
