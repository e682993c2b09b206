// SPDX-License-Identifier: Apache-2.0
// StepDescriber: names the clauses and columns of a logical plan, for PlanNode::Step. Unlike
// DuckDB's own texts, these names do not change when other clauses of the query are edited.
#pragma once

#include <map>
#include <string>
#include <vector>

#include "programs/stream/kernel/duckdb.h"
#include "programs/stream/kernel/plan.h"

namespace quorate::stream::kernel {

// Maps DuckDB's table indexes to the innermost view that has the clause, or to "".
using ClauseViews = std::map<duckdb::idx_t, std::string>;

// DuckDB inlines views without a trace. So a view is recognized by the fingerprint of its plan.
// Both functions need plans that have not been optimized.
class ViewFinder {
 public:
  void add(const std::string& name, const duckdb::LogicalOperator& plan);
  [[nodiscard]] ClauseViews find(const duckdb::LogicalOperator& plan) const;

 private:
  uint64_t visit(const duckdb::LogicalOperator& op, ClauseViews& views) const;

  std::map<uint64_t, std::string> names_;  // by fingerprint
};

class StepDescriber {
 public:
  StepDescriber() = default;
  StepDescriber(duckdb::LogicalOperator& plan, const ClauseViews& views) { visit(plan, views, ""); }

  [[nodiscard]] std::string view_of(const duckdb::LogicalOperator& op) const;
  [[nodiscard]] std::string text_of(const duckdb::Expression& expression) const;
  [[nodiscard]] std::string key_text_of(const duckdb::Expression& key) const {
    return kKeyBegin + text_of(key) + kKeyEnd + " " + key.GetReturnType().ToString();
  }
  [[nodiscard]] std::vector<ColumnSpec> columns_of(
      const duckdb::vector<duckdb::ColumnBinding>& columns,
      const duckdb::vector<duckdb::LogicalType>& types) const;
  // Adds `op` and the clauses below it to the step, down to those for which `is_input` is true.
  // Filters and projections are left out.
  void add_clauses(const duckdb::LogicalOperator& op,
                   const std::function<bool(const duckdb::LogicalOperator&)>& is_input,
                   PlanNode::Step& step) const;
  // Returns a query for a hash of these clauses, and of the rows of the tables that they scan.
  [[nodiscard]] std::string fixed_rows_query(
      const std::vector<const duckdb::LogicalOperator*>& clauses) const;

 private:
  void visit(duckdb::LogicalOperator& op, const ClauseViews& views, std::string view);
  [[nodiscard]] std::string name_of(const duckdb::ColumnBinding& column) const;

  std::map<const duckdb::LogicalOperator*, std::string> views_;
  duckdb::column_binding_map_t<std::string> names_;
};

// Returns true if rows of the type `from` can become rows of the type `to` by adding NULL fields to
// structs, or by removing fields. A struct must not need both, because that may be a rename.
[[nodiscard]] bool is_convertible(const duckdb::LogicalType& from, const duckdb::LogicalType& to);

}  // namespace quorate::stream::kernel
