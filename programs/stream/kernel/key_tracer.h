// SPDX-License-Identifier: Apache-2.0
// KeyTracer: finds out how the keys of a logical plan are computed from the columns of its sources,
// whatever the subqueries and views in between call them. An edit must not change that.
//
// Checkpoints store these derivations, so their texts must never change. Each source therefore has
// three of them, called aspects, and a checkpoint or script that lacks one is checked by the
// others:
//
//   columns  The expression over the columns of the source. A column that a Python step returns
//            counts as the input column of that name, unless key_by() computes it.
//   code     What else the value depends on: the Python steps that it has passed, except filters,
//            the fixed tables in which it was looked up, and the time zone.
//   order    The same, with fingerprints of the steps that also cover the order of each dict.
//
// The second and third are traced as further sources, whose names have a suffix.
#pragma once

#include <map>
#include <set>
#include <string>
#include <vector>

#include "programs/stream/kernel/duckdb.h"
#include "programs/stream/kernel/engine.h"

namespace quorate::stream::kernel {

// Returns the text of the expression, and a hash of each Python function that it calls.
[[nodiscard]] std::string text_with_functions(const duckdb::Expression& expression);

class KeyTracer {
 public:
  KeyTracer() = default;
  KeyTracer(duckdb::ClientContext& context, duckdb::LogicalOperator& plan,
            const std::map<std::string, ConnectorTable>& streams);

  // Adds the keys by which the clause groups or joins its rows.
  void add_keys(const duckdb::LogicalOperator& op, Derivations& keys) const;
  [[nodiscard]] std::vector<ColumnOrigin> origins_of(duckdb::LogicalOperator& op) const;

 private:
  using Sources = std::set<std::string>;
  // The columns that a correlated subquery receives from the query around it.
  struct OuterQuery {
    Sources sources = {};
    std::vector<ColumnOrigin> columns = {};
  };

  // Returns the tables that the clause and those below it read.
  Sources visit(duckdb::LogicalOperator& op, const std::map<std::string, ConnectorTable>& streams);
  Sources visit_scan(duckdb::LogicalGet& scan, const ConnectorTable* stream);
  Sources visit_subquery(duckdb::LogicalOperator& join, const Sources& outer,
                         const std::map<std::string, ConnectorTable>& streams);
  void trace_lookup(duckdb::LogicalOperator& op, std::vector<duckdb::ColumnBinding> columns,
                    const Sources& sources);
  void record_keys(duckdb::LogicalOperator& op, const Sources& sources);
  [[nodiscard]] ColumnOrigin trace(const duckdb::Expression& expression,
                                   const Sources& sources) const;

  std::string time_zone_;  // with the calendar, as a suffix for a derivation
  duckdb::column_binding_map_t<ColumnOrigin> origins_;
  std::map<const duckdb::LogicalOperator*, Derivations> keys_;
  OuterQuery outer_query_;  // of the subquery that is being visited
};

}  // namespace quorate::stream::kernel
