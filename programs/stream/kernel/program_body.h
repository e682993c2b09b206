// SPDX-License-Identifier: Apache-2.0
// The contents of the programs; only the planner creates them.
#pragma once

#include <optional>
#include <utility>
#include <vector>

#include "programs/stream/kernel/duckdb.h"
#include "programs/stream/kernel/program.h"
#include "programs/stream/kernel/row_format.h"

namespace quorate::stream::kernel {

// A column of the input by its number, as programs name it.
[[nodiscard]] inline duckdb::unique_ptr<duckdb::Expression> reference(
    const duckdb::LogicalType& type, size_t column) {
  return duckdb::make_uniq<duckdb::BoundReferenceExpression>(type, column);
}

[[nodiscard]] inline duckdb::unique_ptr<duckdb::Expression> constant(duckdb::Value value) {
  return duckdb::make_uniq<duckdb::BoundConstantExpression>(std::move(value));
}

// Lets now() and its relatives read the clock when rows pass.
void let_the_clock_run(duckdb::Connection& connection);
// Adds the calls of such functions in the plan, and those of random() and the like.
void find_unrepeatable(const duckdb::LogicalOperator& clause, std::vector<std::string>& found);
// Fails if the plan uses a sequence. The number of a row would be another one after a restart.
void refuse_sequences(const duckdb::LogicalOperator& clause);
// Keeps the optimizer from scans that give a field of a STRUCT instead of the column: a source has
// only columns.
void give_whole_columns(duckdb::LogicalOperator& clause);

struct Map::Body {
 public:
  // Keeps the rows for which all conditions are true, and computes the columns for them. The
  // expressions refer to columns of the input by number.
  Body(duckdb::ClientContext& context,
       duckdb::vector<duckdb::unique_ptr<duckdb::Expression>> conditions,
       duckdb::vector<duckdb::unique_ptr<duckdb::Expression>> columns);

  // The result is valid until the next run.
  duckdb::DataChunk* run(duckdb::DataChunk& input);
  [[nodiscard]] std::optional<size_t> handed_on(size_t column) const;
  [[nodiscard]] bool is_volatile() const { return is_volatile_; }

 private:
  duckdb::DataChunk* compute(duckdb::DataChunk& input);

  duckdb::unique_ptr<duckdb::Expression> condition_;
  duckdb::vector<duckdb::unique_ptr<duckdb::Expression>> columns_;
  duckdb::ExpressionExecutor filter_;
  duckdb::ExpressionExecutor project_;
  duckdb::SelectionVector selection_;
  duckdb::DataChunk output_;
  // Functions such as now() need a transaction. The time is that of its begin.
  bool is_volatile_ = false;
};

struct RowFormat::Body {
  duckdb::vector<duckdb::LogicalType> types;
};
[[nodiscard]] inline RowFormat format_of(duckdb::vector<duckdb::LogicalType> types) {
  return RowFormat(std::make_shared<const RowFormat::Body>(RowFormat::Body{std::move(types)}));
}

// The keys and functions of one GROUP BY, shared by all of its Groups.
struct Aggregation {
  duckdb::ClientContext& context;
  duckdb::vector<duckdb::LogicalType> keys;  // at least one; a constant if there is no GROUP BY
  duckdb::vector<duckdb::LogicalType> arguments;  // of the functions in order, then their filters
  std::vector<duckdb::unique_ptr<duckdb::BoundAggregateExpression>> functions;
  duckdb::vector<duckdb::LogicalType> results;
  bool without_keys = false;  // the first key is that constant, and no rows make one group
  bool is_one_group = false;  // in each window; the first key is that constant
};

// The formats of its results, and of its states.
[[nodiscard]] std::vector<RowFormat> formats_of(const Aggregation& aggregation);

struct Query::Body {
  duckdb::Connection& connection;
  duckdb::unique_ptr<duckdb::LogicalOperator> plan;
  // Scans of the plan: their number there, and their columns.
  std::vector<std::pair<duckdb::TableIndex, duckdb::vector<duckdb::LogicalType>>> inputs;
};

}  // namespace quorate::stream::kernel
