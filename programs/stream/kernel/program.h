// SPDX-License-Identifier: Apache-2.0
// Programs: what the planner makes of the clauses of a query, ready to be fed with batches.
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

// A WHERE or a SELECT list: each batch gives at most one, which is visited if it has rows.
class Map {
 public:
  struct Body;
  explicit Map(std::unique_ptr<Body> body);
  ~Map();

  [[nodiscard]] Status push(Batch& batch, const Visit& visit);
  // The column of the input that this one hands on. None if it computes something, or if the map
  // leaves rows out.
  [[nodiscard]] std::optional<size_t> handed_on(size_t column) const;
  [[nodiscard]] bool is_volatile() const;

 private:
  const std::unique_ptr<Body> body_;
};

// Maps of which each feeds the next.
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

// SQL over all rows of one window: for what needs them together, as a join, a rank or an order.
class Query {
 public:
  struct Body;
  explicit Query(std::unique_ptr<Body> body);
  ~Query();

  // An empty collection for each input, in order.
  [[nodiscard]] std::vector<Rows> make_inputs() const;
  [[nodiscard]] Status run(const std::vector<const Rows*>& inputs, const Visit& visit) const;

 private:
  const std::unique_ptr<Body> body_;
};

// Calls `visit` with the batch and two more columns, the begin and the end of its window.
[[nodiscard]] Status with_window(Batch& batch, Time begin, Time end, const Visit& visit);
// Calls `visit` with the rows whose value in a column of BIGINT is at least `greatest`, which is
// the greatest one afterwards.
[[nodiscard]] Status greatest_rows(Batch& batch, size_t column, int64_t& greatest,
                                   const Visit& visit);
// Calls `visit` with the batch without its last two columns, the window.
[[nodiscard]] Status without_window(Batch& batch, const Visit& visit);
// Calls `visit` with the batch, in which times of the column that are after `limit` are NULL.
[[nodiscard]] Status without_times_after(Time limit, Batch& batch, size_t column,
                                         const Visit& visit);
// Calls `visit` with the batch, in which these columns of times are later by `shift`.
[[nodiscard]] Status shifted(Batch& batch, const std::vector<size_t>& columns, Time shift,
                             const Visit& visit);

}  // namespace quorate::stream::kernel
