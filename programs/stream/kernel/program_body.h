// SPDX-License-Identifier: Apache-2.0
// The internals of the classes in program.h. Only the planner creates them.
#pragma once

#include <optional>
#include <utility>
#include <vector>

#include "programs/stream/kernel/duckdb.h"
#include "programs/stream/kernel/program.h"
#include "programs/stream/kernel/row_codec.h"

namespace quorate::stream::kernel {

// Returns a reference to an input column by index.
[[nodiscard]] inline duckdb::unique_ptr<duckdb::Expression> reference(
    const duckdb::LogicalType& type, size_t column) {
  return duckdb::make_uniq<duckdb::BoundReferenceExpression>(type, column);
}

[[nodiscard]] inline duckdb::unique_ptr<duckdb::Expression> constant(duckdb::Value value) {
  return duckdb::make_uniq<duckdb::BoundConstantExpression>(std::move(value));
}

// Makes now() and similar functions read the clock whenever rows are processed. DuckDB would
// otherwise replace them by a constant when it plans the query.
void use_live_clock(duckdb::Connection& connection);
// Appends the non-deterministic expressions of the plan, such as now() and random(), to `found`.
void find_nondeterministic(const duckdb::LogicalOperator& op, std::vector<std::string>& found);
// Throws if the plan uses an SQL sequence or current_query(). A sequence would give the same rows
// different numbers after a restart.
void refuse_unsupported_calls(const duckdb::LogicalOperator& op);
// Stops the optimizer from pushing STRUCT field access into scans. A source only provides whole
// columns.
void disable_struct_pushdown(duckdb::LogicalOperator& op);

struct FilterProject::Body {
 public:
  // Keeps the rows for which all conditions are true, and computes the columns for them. The
  // expressions refer to columns of the input by number.
  Body(duckdb::ClientContext& context,
       duckdb::vector<duckdb::unique_ptr<duckdb::Expression>> conditions,
       duckdb::vector<duckdb::unique_ptr<duckdb::Expression>> columns);

  // The returned chunk is valid until the next call of run().
  duckdb::DataChunk* run(duckdb::DataChunk& input);
  [[nodiscard]] std::optional<size_t> source_column(size_t column) const;
  [[nodiscard]] bool is_volatile() const { return is_volatile_; }

 private:
  duckdb::DataChunk* compute(duckdb::DataChunk& input);

  duckdb::unique_ptr<duckdb::Expression> condition_;
  duckdb::vector<duckdb::unique_ptr<duckdb::Expression>> columns_;
  duckdb::ExpressionExecutor filter_;
  duckdb::ExpressionExecutor project_;
  duckdb::SelectionVector selection_;
  duckdb::DataChunk output_;
  // If true, run() wraps each batch in a transaction, because functions such as now() return the
  // start time of the current transaction.
  bool is_volatile_ = false;
};

struct RowCodec::Body {
  duckdb::vector<duckdb::LogicalType> types;
  bool is_portable = false;  // lists have an encoding of our own, which no DuckDB can change
};
[[nodiscard]] inline RowCodec codec_of(duckdb::vector<duckdb::LogicalType> types,
                                       bool is_portable = false) {
  return RowCodec(
      std::make_shared<const RowCodec::Body>(RowCodec::Body{std::move(types), is_portable}));
}

// The keys and aggregate functions of one GROUP BY. The GroupByState objects, which hold the
// aggregate states of the individual windows, all share this description.
struct GroupBySpec {
  duckdb::ClientContext& context;
  duckdb::vector<duckdb::LogicalType> keys;  // at least one; a constant if there is no GROUP BY
  // The types of the arguments of all functions in order, followed by one BOOLEAN per FILTER
  // clause.
  duckdb::vector<duckdb::LogicalType> arguments;
  std::vector<duckdb::unique_ptr<duckdb::BoundAggregateExpression>> functions;
  duckdb::vector<duckdb::LogicalType> result_types;
  bool has_no_group_by = false;  // no GROUP BY: there is one group even without input
  // True if the query groups by nothing but the window. `keys` then holds a single dummy constant.
  bool is_global = false;
};

// Returns two row formats: first for the aggregation's results, then for its intermediate states.
[[nodiscard]] std::vector<RowCodec> codecs_of(const GroupBySpec& aggregation);

struct WindowQuery::Body {
  duckdb::Connection& connection;
  duckdb::unique_ptr<duckdb::LogicalOperator> plan;
  // The table index and column types of each input scan in the plan.
  std::vector<std::pair<duckdb::TableIndex, duckdb::vector<duckdb::LogicalType>>> inputs;
};

}  // namespace quorate::stream::kernel
