// SPDX-License-Identifier: Apache-2.0
// Planner: from a logical plan of DuckDB to a graph of operators that can be fed for ever.
//
// It goes from the sources upwards. Filters, projections, unions and aggregates become operators
// of their own. What is above the first clause that needs all rows of a window together (a join, a
// rank, an order) stays one SQL query, which runs once per window. If it does not treat windows
// apart, it runs once, when the input ends: the result is right in any case.
//
// Each decision names what it accepts. A clause that is not known to be right as an operator, or
// window by window, waits for the end of the input. A clause that is not known at all is refused.
#pragma once

#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "engine/stream/kernel/engine.h"
#include "engine/stream/kernel/program_body.h"
#include "engine/stream/kernel/window_columns.h"

namespace quorate::stream::kernel {

// The stream that this entry of the catalogue is; null: it is an ordinary table.
[[nodiscard]] inline const Table* find_stream(const std::map<std::string, Table>& streams,
                                              const duckdb::CatalogEntry& entry) {
  const auto found = streams.find(entry.name.GetIdentifierName());
  return found != streams.end() && found->second.id == entry.oid ? &found->second : nullptr;
}

// The part of a node's signature that tells windows of different lengths apart.
[[nodiscard]] inline std::string signature_of(const Window& window) {
  return " by " + std::to_string(window.size) + " " + std::to_string(window.slide) + " " +
         std::to_string(window.offset) + (window.is_whole ? " whole" : "");
}

class Planner {
 public:
  // `tables`: those that are streams. `used` gets the columns that the plan reads.
  // `make_query`: a query over the table `edge` with these columns, named c0, c1 and so on.
  using MakeQuery = std::function<std::shared_ptr<Query>(
      const duckdb::vector<duckdb::LogicalType>& columns, const std::string& sql)>;
  Planner(duckdb::Connection& connection, const std::map<std::string, Table>& tables,
          std::map<std::string, std::vector<bool>>& used, MakeQuery make_query)
      : connection_(connection),
        context_(*connection.context),
        tables_(tables),
        used_(used),
        make_query_(std::move(make_query)) {}

  // Throws what DuckDB throws. The types of the plan must be resolved.
  [[nodiscard]] std::vector<Node> run(duckdb::unique_ptr<duckdb::LogicalOperator> plan);

 private:
  using Expressions = duckdb::vector<duckdb::unique_ptr<duckdb::Expression>>;
  // The rows that a node gives, as the clause sees them for which it stands.
  struct Flow {
    size_t node = 0;
    duckdb::vector<duckdb::ColumnBinding> columns;
    duckdb::vector<duckdb::LogicalType> types;
  };

  // Throws if a query cannot have this clause.
  void check(const duckdb::LogicalOperator& clause) const;
  // The flow of a clause, if it and all below it are operators. Otherwise the flows below it end
  // in scans, and it becomes part of the query.
  std::optional<Flow> cut(duckdb::LogicalOperator& clause);
  std::optional<Flow> make(duckdb::LogicalOperator& clause, std::vector<Flow>& inputs);
  std::optional<Flow> source(duckdb::LogicalGet& scan);
  Flow filter(duckdb::LogicalFilter& clause, Flow& input);
  Flow project(duckdb::LogicalProjection& clause, Flow& input);
  std::optional<Flow> panes(duckdb::LogicalUnnest& clause, Flow& input);
  std::optional<Flow> aggregate(duckdb::LogicalAggregate& clause, Flow& input);
  // A join in which rows meet as they come; `inputs` has none for a table that does not change.
  std::optional<Flow> join(duckdb::LogicalOperator& clause,
                           std::vector<std::optional<Flow>>& inputs);
  // True if the clause reads no stream, and needs nothing from the clauses around it. `ctes` and
  // `is_correlated` say what the clauses between it and the join provide.
  [[nodiscard]] bool is_fixed(const duckdb::LogicalOperator& clause,
                              std::vector<duckdb::TableIndex> ctes, bool is_correlated) const;
  // True if rows can meet as they come, and no later row changes the result.
  [[nodiscard]] bool can_join(const duckdb::LogicalComparisonJoin& join,
                              const std::vector<std::optional<Flow>>& inputs) const;
  [[nodiscard]] bool looks_back(const duckdb::JoinCondition& condition) const;
  // The event time of one side of a join, and how long its rows are kept.
  [[nodiscard]] Window event_time_in(const Flow& input) const;
  void keep_newest(const duckdb::LogicalComparisonJoin& join, const Flow& right, Node& node) const;
  // Adds the begin and end of sessions to the input; the number of the first of both columns.
  size_t add_session(const Session& session, Flow& input);
  // Tells aggregations if the query on top needs only their greatest rows.
  void find_greatest(const duckdb::LogicalOperator& clause);
  void note_greatest(const duckdb::LogicalComparisonJoin& join, const duckdb::Expression& value,
                     const duckdb::Expression& greatest);
  struct Origin {  // of a column that maps have handed on
    size_t node = 0;
    size_t column = 0;
    bool operator==(const Origin&) const = default;
  };
  [[nodiscard]] std::optional<Origin> origin_of(size_t node, size_t column) const;
  [[nodiscard]] std::optional<Origin> origin_of(const duckdb::Expression& column) const;
  [[nodiscard]] bool is_maximum(const Origin& greatest, const Origin& value) const;
  [[nodiscard]] bool joins_windows(const duckdb::LogicalComparisonJoin& join, size_t one,
                                   size_t other) const;
  [[nodiscard]] size_t uses_of(size_t node) const;
  // The parts of aggregate().
  void choose_window(const duckdb::LogicalAggregate& clause, Flow& input);
  [[nodiscard]] std::optional<TimeColumn> window_of(const duckdb::Expression& group) const;
  [[nodiscard]] Expressions arrange_keys(const duckdb::LogicalAggregate& clause, const Flow& input,
                                         Aggregation& aggregation) const;
  void arrange_arguments(const duckdb::LogicalAggregate& clause, const Flow& input,
                         Aggregation& aggregation, Expressions& arranged) const;
  Flow arrange_result(duckdb::LogicalAggregate& clause, size_t node, size_t keys);
  std::optional<Flow> unite(duckdb::LogicalSetOperation& clause, std::vector<Flow>& inputs);

  // After it, each row belongs to one window, and the columns of times name it.
  void expand(Flow& flow);
  // Before a clause: unless it only hands on the names of panes, and at least one of them.
  void expand_unless_named(const Expressions& computed,
                           const duckdb::vector<duckdb::ColumnBinding>& handed_on, Flow& input);
  // In the place of an input, whose rows the query gets when it runs.
  [[nodiscard]] duckdb::unique_ptr<duckdb::LogicalOperator> make_scan(
      duckdb::TableIndex index, const duckdb::vector<duckdb::LogicalType>& types) const;
  size_t end_in_scan(Flow& flow, duckdb::unique_ptr<duckdb::LogicalOperator>& clause);
  std::vector<Node> finish(duckdb::unique_ptr<duckdb::LogicalOperator> plan);
  // A window for each scan, if the query can run once for each `window` of the first scan.
  [[nodiscard]] std::optional<std::vector<Window>> windows_like(
      const TimeColumn& window, duckdb::LogicalOperator& plan) const;

  size_t map(size_t input, Expressions conditions, Expressions columns, std::string text);
  size_t add(Node node, const std::string& signature);
  [[nodiscard]] duckdb::unique_ptr<duckdb::Expression> resolve(const duckdb::Expression& expression,
                                                               const Flow& input) const;
  [[nodiscard]] Expressions columns_of(const Flow& flow) const;

  duckdb::Connection& connection_;
  duckdb::ClientContext& context_;
  const std::map<std::string, Table>& tables_;
  std::map<std::string, std::vector<bool>>& used_;

  WindowColumns times_;
  std::vector<Node> nodes_;
  std::map<std::string, size_t> known_;  // by signature: what is written twice is computed once
  const MakeQuery make_query_;
  // The query on top.
  std::vector<Flow> scans_;
  std::vector<duckdb::TableIndex> scan_indexes_;
  duckdb::ColumnBindingReplacer replacer_;
};

}  // namespace quorate::stream::kernel
