// SPDX-License-Identifier: Apache-2.0
// Planner: converts a logical plan of DuckDB into a graph of streaming operators.
//
// It works from the sources upwards. For each clause, it picks the first option that is correct:
//
//   1. an operator whose rows are final: a map, a lookup, an aggregate by window, a join
//   2. a part of a query that runs once per window, if windows do not affect each other
//   3. an operator that waits for event time, or counts rows: OVER, ORDER BY, LIMIT
//   4. if its input is unbounded: an operator whose rows update
//   5. otherwise a part of a query that runs once, when the input ends
//
// Each decision lists the cases that it accepts. An unknown clause is rejected.
//
// A "clause" is a node of DuckDB's plan. A table is "fixed" if it is not a stream, and a stream is
// "live" if it is unbounded. A "pane" is a slice of a sliding window, as long as the slide.
#pragma once

#include <array>
#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <set>
#include <string>
#include <vector>

#include "programs/stream/kernel/engine.h"
#include "programs/stream/kernel/program_body.h"
#include "programs/stream/kernel/window_columns.h"

namespace quorate::stream::kernel {

// Returns the stream for this catalogue entry, or null for an ordinary table.
[[nodiscard]] inline const Table* find_stream(const std::map<std::string, Table>& streams,
                                              const duckdb::CatalogEntry& entry) {
  const auto found = streams.find(entry.name.GetIdentifierName());
  return found != streams.end() && found->second.id == entry.oid ? &found->second : nullptr;
}

// Returns the stream that the clause scans, or null.
[[nodiscard]] const Table* stream_of(const duckdb::LogicalOperator& clause,
                                     const std::map<std::string, Table>& streams);
[[nodiscard]] bool reads_changing_table(const duckdb::LogicalOperator& clause,
                                        const std::map<std::string, Table>& streams);
// Throws if the plan reads the rowid of a stream. Call it before the optimizer, which makes
// count(*) read that column too.
void refuse_row_ids(const duckdb::LogicalOperator& clause,
                    const std::map<std::string, Table>& streams);

// Returns the part of a node's signature that distinguishes windows.
[[nodiscard]] inline std::string signature_of(const Window& window) {
  return " by " + std::to_string(window.size) + " " + std::to_string(window.slide) + " " +
         std::to_string(window.offset) + (window.is_whole ? " whole" : "");
}

// Returns the binding of a column that the planner adds. Its table index is larger than any that
// DuckDB's binder assigns.
[[nodiscard]] inline duckdb::ColumnBinding own_column(size_t number) {
  return {duckdb::TableIndex(4'000'000), duckdb::ProjectionIndex(number)};
}

// Obstacle: thrown if a query cannot emit rows before its input ends. The text says why, and how to
// rewrite the query.
struct Obstacle {
  std::string text;
};

class Planner {
 public:
  // Compiles a query over the table `edge`, whose columns have these types and the names c0, c1 and
  // so on.
  using MakeQuery = std::function<std::shared_ptr<Query>(
      const duckdb::vector<duckdb::LogicalType>& columns, const std::string& sql)>;
  // `tables` are the streams. `used` receives the columns that the plan reads. `live` names the
  // unbounded streams, for whose end no query may wait.
  Planner(duckdb::Connection& connection, const std::map<std::string, Table>& tables,
          std::map<std::string, std::vector<bool>>& used, std::set<std::string> live,
          MakeQuery make_query)
      : connection_(connection),
        context_(*connection.context),
        tables_(tables),
        used_(used),
        live_(std::move(live)),
        make_query_(std::move(make_query)) {}

  // Throws an Obstacle or an exception of DuckDB. REQUIRES: the types of the plan are resolved.
  [[nodiscard]] std::vector<Node> run(duckdb::unique_ptr<duckdb::LogicalOperator> plan);

 private:
  using Expressions = duckdb::vector<duckdb::unique_ptr<duckdb::Expression>>;
  // The output of a node, with the column bindings of the clause that the node implements.
  struct Flow {
    // Returns the index of the column, after adding it if it is missing.
    size_t add(const duckdb::ColumnBinding& column, const duckdb::LogicalType& type);
    // Returns true if the last column is the retraction flag.
    [[nodiscard]] bool is_updating() const { return columns.back() == own_column(0); }

    size_t node = 0;
    duckdb::vector<duckdb::ColumnBinding> columns;
    duckdb::vector<duckdb::LogicalType> types;
  };
  // A copy of a subplan in which each flow is replaced by a scan. Its expressions still refer to
  // the columns of the flows.
  struct Draft {
    duckdb::unique_ptr<duckdb::LogicalOperator> plan;
    std::vector<Flow> inputs;
    std::vector<duckdb::TableIndex> scans;
  };
  // Describes a subplan that can run for each window separately: the window of each input, and the
  // time columns.
  struct Apart {
    std::vector<Window> windows;
    WindowColumns times;
  };

  // ---- Choosing operators

  // Throws if a query cannot have this clause.
  void check(const duckdb::LogicalOperator& clause) const;
  // Plans the clause and its inputs. Assigns the clause a flow, unless it is fixed or will become
  // part of a per-window query.
  void cut(duckdb::LogicalOperator& clause);
  void cut_inputs(duckdb::LogicalOperator& clause);
  std::optional<Flow> choose(duckdb::LogicalOperator& clause);
  std::optional<Flow> make(duckdb::LogicalOperator& clause);
  std::optional<Flow> make_waiting(duckdb::LogicalOperator& clause);
  Flow source(duckdb::LogicalGet& scan);
  Flow filter(duckdb::LogicalFilter& clause, Flow& input);
  Flow timed(Flow input, const duckdb::ColumnBinding& time);
  Flow project(duckdb::LogicalProjection& clause, Flow& input);
  std::optional<Flow> panes(duckdb::LogicalUnnest& clause, Flow& input);
  std::optional<Flow> unite(duckdb::LogicalSetOperation& clause);
  size_t add_union(const std::vector<size_t>& inputs);
  // Copies each row from its pane into every window that contains the pane. Afterwards the time
  // columns identify windows instead of panes.
  void expand(Flow& flow);
  // Expands the input of a clause, unless the clause passes on at least one pane column and
  // computes nothing from pane columns.
  void expand_unless_named(const Expressions& computed,
                           const duckdb::vector<duckdb::ColumnBinding>& handed_on, Flow& input);
  // Marks the timestamps of the flow as no longer usable as event time, because its rows are
  // emitted after the watermark has passed them.
  void forget_times(const Flow& flow);

  size_t map(size_t input, Expressions conditions, Expressions columns, std::string text);
  size_t add(Node node, const std::string& signature);
  [[nodiscard]] duckdb::unique_ptr<duckdb::Expression> resolve(const duckdb::Expression& expression,
                                                               const Flow& input) const;
  // References to all columns: columns_of() by index, names_of() by binding.
  [[nodiscard]] static Expressions columns_of(const Flow& flow);
  [[nodiscard]] static Expressions names_of(const Flow& flow);
  [[nodiscard]] static Expressions names_of(duckdb::LogicalOperator& clause);
  [[nodiscard]] static Flow as_updating(Flow flow);

  // ---- Queries over windows

  // Returns the inputs of a clause. These are usually its children, but some clauses are planned
  // together with a child.
  [[nodiscard]] std::vector<duckdb::LogicalOperator*> inputs_of(
      duckdb::LogicalOperator& clause) const;
  // Returns true if the clause reads no stream and does not depend on enclosing clauses. `ctes` and
  // `is_correlated` say what is defined within the subplan that is being checked.
  [[nodiscard]] bool is_fixed(const duckdb::LogicalOperator& clause,
                              std::vector<duckdb::TableIndex> ctes = {},
                              bool is_correlated = false) const;
  [[nodiscard]] bool is_live(const duckdb::LogicalOperator& clause) const;
  // The nearest flows at or below the clause.
  [[nodiscard]] std::vector<Flow*> flows_below(const duckdb::LogicalOperator& clause);
  [[nodiscard]] std::optional<Apart> apart(duckdb::LogicalOperator& clause);
  [[nodiscard]] std::optional<Apart> apart_by(const TimeColumn& window,
                                              duckdb::LogicalOperator& clause);
  // Creates a query node from the clause and all clauses below it that have no flow.
  Flow close(duckdb::LogicalOperator& clause);
  [[nodiscard]] Draft draft_of(const duckdb::LogicalOperator& clause);
  void add_scans(const duckdb::LogicalOperator& clause,
                 duckdb::unique_ptr<duckdb::LogicalOperator>& copy, Draft& draft);
  [[nodiscard]] std::shared_ptr<Query> query_of(Draft draft, Expressions columns) const;
  // Rewrites a correlated subquery that reads streams into an ordinary join.
  void decorrelate(duckdb::LogicalComparisonJoin& join);
  void feed_subquery(duckdb::unique_ptr<duckdb::LogicalOperator>& clause,
                     const duckdb::LogicalComparisonJoin& join, bool may_repeat);

  // ---- Operators that work in rounds

  Flow update(duckdb::LogicalOperator& clause);
  Flow upsert(const Table& table, Flow rows);
  Flow partitions(duckdb::LogicalOperator& clause, const Expressions& keys);
  Flow updating_join(duckdb::LogicalOperator& clause);
  std::optional<Flow> over(duckdb::LogicalOperator& clause);
  std::optional<Flow> limit(duckdb::LogicalLimit& clause);
  void add_keyed_input(duckdb::LogicalOperator& clause, const Expressions& keys, Node& node);
  Flow add_rounds(Node node, Flow result, duckdb::LogicalOperator& clause);
  [[nodiscard]] duckdb::unique_ptr<duckdb::Expression> hash_of(Expressions values) const;
  [[nodiscard]] Expressions keys_of_set(const duckdb::LogicalOperator& set,
                                        duckdb::LogicalOperator& input) const;
  [[nodiscard]] Time ttl_of(size_t node) const;
  // Disables the TTL of a node that keeps all rows under one key, which is never idle. Throws if a
  // TTL was requested and the state would grow without bound.
  static void never_expire(Node& node, bool grows);
  [[nodiscard]] std::optional<int64_t> rank_limit(duckdb::LogicalOperator& clause) const;
  [[nodiscard]] std::optional<duckdb::ColumnBinding> time_order(
      const duckdb::vector<duckdb::BoundOrderByNode>& orders) const;

  // ---- Joins

  // The bounds of an interval join: lower <= right event time - left event time <= upper.
  struct Interval {
    std::array<duckdb::ColumnBinding, 2> columns;
    Time lower = kBeginOfTime;
    Time upper = kEndOfTime;
  };
  // Plans a join whose rows are final. Returns nullopt if the join would have to retract rows.
  std::optional<Flow> join(duckdb::LogicalOperator& clause);
  // Plans a clause that has one stream input and processes each of its rows independently.
  Flow lookup(duckdb::LogicalOperator& clause, const std::string& text);
  std::shared_ptr<Query> lookup_in_order(duckdb::LogicalOperator& clause);
  Node join_node(Draft draft, Expressions columns, const std::string& text);
  std::optional<Flow> as_of_join(duckdb::LogicalComparisonJoin& join);
  Flow interval_join(duckdb::LogicalComparisonJoin& join, const Interval& interval);
  Node interval_node(duckdb::LogicalComparisonJoin& join, Interval interval, duckdb::JoinType type,
                     bool is_swapped);
  [[nodiscard]] std::optional<Interval> interval_of(
      const duckdb::LogicalComparisonJoin& join) const;
  [[nodiscard]] bool matches_only_past(const duckdb::JoinCondition& condition) const;
  // Returns the event time column of one side of a join, and how long its rows are retained.
  [[nodiscard]] Window event_time_in(const Flow& input) const;
  [[nodiscard]] Window event_time_at(const duckdb::ColumnBinding& column, Flow input) const;
  void keep_newest(const duckdb::LogicalComparisonJoin& join, const Flow& right, Node& node) const;
  // Returns true if the result of the join is the union of its results for each single row of this
  // side.
  [[nodiscard]] static bool is_linear(const duckdb::LogicalOperator& join, size_t side);
  // Returns the equality keys of each side. Rows with different keys do not affect each other.
  [[nodiscard]] static std::array<Expressions, 2> keys_of_join(const duckdb::LogicalOperator& join);
  [[nodiscard]] static std::string text_of_join(const duckdb::LogicalOperator& join);
  // Appends the session start and end to the input. Returns the index of the start column.
  size_t add_session(const Session& session, Flow& input);

  // ---- Aggregates

  std::optional<Flow> aggregate(duckdb::LogicalAggregate& clause, Flow& input);
  // Marks the aggregations of which the top query needs only the rows with the maximum value.
  void find_greatest(const duckdb::LogicalOperator& clause);
  void note_greatest(const duckdb::LogicalComparisonJoin& join, const duckdb::Expression& value,
                     const duckdb::Expression& greatest);
  struct Origin {  // the node and column that a value comes from, ignoring maps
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
  // The steps of aggregate().
  void choose_window(const duckdb::LogicalAggregate& clause, Flow& input);
  [[nodiscard]] std::optional<TimeColumn> window_of(const duckdb::Expression& group) const;
  [[nodiscard]] Expressions arrange_keys(const duckdb::LogicalAggregate& clause, const Flow& input,
                                         Aggregation& aggregation) const;
  void arrange_arguments(const duckdb::LogicalAggregate& clause, const Flow& input,
                         Aggregation& aggregation, Expressions& arranged) const;
  Flow arrange_result(duckdb::LogicalAggregate& clause, size_t node, size_t keys);

  duckdb::Connection& connection_;
  duckdb::ClientContext& context_;
  const std::map<std::string, Table>& tables_;
  std::map<std::string, std::vector<bool>>& used_;
  const std::set<std::string> live_;
  const MakeQuery make_query_;

  WindowColumns times_;
  std::vector<Node> nodes_;
  // node by signature, so that equal subplans are computed once
  std::map<std::string, size_t> known_;
  std::map<const duckdb::LogicalOperator*, Flow> flows_;
  std::vector<duckdb::LogicalOperator*> path_;  // the ancestors of the clause that is being planned
  std::vector<Flow*> scans_;                    // the inputs of the top query
};

}  // namespace quorate::stream::kernel
