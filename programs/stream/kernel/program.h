// SPDX-License-Identifier: Apache-2.0
// The compiled clauses of a SQL query: FilterProject, FilterProjectChain and WindowQuery. Operators
// run them on batches of rows.
#pragma once

#include <algorithm>
#include <map>
#include <memory>
#include <optional>
#include <span>
#include <vector>

#include "base/status.h"
#include "programs/stream/kernel/batch.h"
#include "programs/stream/kernel/row_codec.h"
#include "programs/stream/kernel/state.h"

namespace quorate::stream::kernel {

// A filter and a projection. push() turns one input batch into one output batch, and passes
// the output to `visit` unless it is empty.
class FilterProject {
 public:
  struct Body;
  explicit FilterProject(std::unique_ptr<Body> body);
  ~FilterProject();

  [[nodiscard]] Status push(Batch& batch, const BatchVisitor& visit);
  // If the output column `column` is a plain copy of an input column, returns the index of that
  // input column. Returns nullopt if the output column is computed, or if this FilterProject
  // filters rows.
  [[nodiscard]] std::optional<size_t> source_column(size_t column) const;
  [[nodiscard]] bool is_volatile() const;

 private:
  const std::unique_ptr<Body> body_;
};

// Runs several FilterProject objects in sequence. The output of each is the input of the next.
class FilterProjectChain {
 public:
  FilterProjectChain() = default;
  explicit FilterProjectChain(std::vector<std::shared_ptr<FilterProject>> maps)
      : maps_(std::move(maps)) {}
  [[nodiscard]] Status push(Batch& batch, const BatchVisitor& visit) const {
    return push(0, batch, visit);
  }
  [[nodiscard]] bool is_volatile() const {
    return std::ranges::any_of(maps_, &FilterProject::is_volatile);
  }

 private:
  [[nodiscard]] Status push(size_t first, Batch& batch, const BatchVisitor& visit) const {
    if (first == maps_.size()) {
      return visit(batch);
    }
    return maps_[first]->push(batch, [&](Batch& result) { return push(first + 1, result, visit); });
  }

  std::vector<std::shared_ptr<FilterProject>> maps_;
};

// Converts saved rows to the columns that their operator has now.
struct RowConversion {
  RowCodec saved_codec;
  FilterProjectChain chain;
};
using RowConversions = std::map<size_t, RowConversion>;  // by input

// A SQL query over all rows of one window. It runs the clauses that cannot work batch by batch,
// such as joins, ranking and sorting.
class WindowQuery {
 public:
  struct Body;
  explicit WindowQuery(std::unique_ptr<Body> body);
  ~WindowQuery();

  // Returns an empty row buffer for each input of the query. Fill them and pass them to run().
  [[nodiscard]] std::vector<RowBuffer> make_inputs() const;
  [[nodiscard]] Status run(const std::vector<const RowBuffer*>& inputs,
                           const BatchVisitor& visit) const;

 private:
  const std::unique_ptr<Body> body_;
};

// Calls `visit` with the batch plus two appended columns, which hold the window bounds `begin` and
// `end`.
[[nodiscard]] Status with_window(Batch& batch, Time begin, Time end, const BatchVisitor& visit);
// A pre-filter for queries that want only the groups with the highest count. Updates `largest`,
// the running maximum of the BIGINT column `column`, with this batch. Then calls `visit` with the
// rows whose value in that column equals `largest`.
[[nodiscard]] Status rows_with_max(Batch& batch, size_t column, int64_t& largest,
                                   const BatchVisitor& visit);
// Calls `visit` with the batch minus its last two columns, which are the window's start and end.
[[nodiscard]] Status without_window(Batch& batch, const BatchVisitor& visit);
// Calls `visit` with a version of the batch that has these times in `column`. kBeginOfTime is NULL.
[[nodiscard]] Status with_times(const std::vector<Time>& times, Batch& batch, size_t column,
                                const BatchVisitor& visit);
// Calls `visit` with a version of the batch in which `shift` is added to the given timestamp
// columns.
[[nodiscard]] Status with_shifted_times(Batch& batch, const std::vector<size_t>& columns,
                                        Time shift, const BatchVisitor& visit);

}  // namespace quorate::stream::kernel
