// SPDX-License-Identifier: Apache-2.0
// Planner: from a logical plan of DuckDB to a graph of operators that can be fed for ever.
//
// It goes from the sources upwards, and takes for each clause the first of these that is right:
//
//   1. an operator whose rows are final: a map, a lookup, an aggregate by window, a join
//   2. a part of a query that runs once per window, if it treats windows apart
//   3. an operator that waits for event time, or counts rows: OVER, ORDER BY, LIMIT
//   4. if its input may go on for ever: an operator whose rows update
//   5. otherwise a part of a query that runs once, when the input ends
//
// Each decision names what it accepts. A clause that is not known at all is refused.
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

// The stream that this entry of the catalogue is; null: it is an ordinary table.
[[nodiscard]] inline const Table* find_stream(const std::map<std::string, Table>& streams,
                                              const duckdb::CatalogEntry& entry) {
  const auto found = streams.find(entry.name.GetIdentifierName());
  return found != streams.end() && found->second.id == entry.oid ? &found->second : nullptr;
}

// The same for a clause that may be the scan of a table.
[[nodiscard]] const Table* stream_of(const duckdb::LogicalOperator& clause,
                                     const std::map<std::string, Table>& streams);
[[nodiscard]] bool reads_changing_table(const duckdb::LogicalOperator& clause,
                                        const std::map<std::string, Table>& streams);
// Before the optimizer, which lets count(*) ask for this column too.
void refuse_row_ids(const duckdb::LogicalOperator& clause,
                    const std::map<std::string, Table>& streams);

// The part of a node's signature that tells windows of different lengths apart.
[[nodiscard]] inline std::string signature_of(const Window& window) {
  return " by " + std::to_string(window.size) + " " + std::to_string(window.slide) + " " +
         std::to_string(window.offset) + (window.is_whole ? " whole" : "");
}

// A column that the planner adds. Its table is above all that the binder gave.
[[nodiscard]] inline duckdb::ColumnBinding own_column(size_t number) {
  return {duckdb::TableIndex(4'000'000), duckdb::ProjectionIndex(number)};
}

// Obstacle: says why a query cannot give rows before its input ends, and what to write instead.
struct Obstacle {
  std::string text;
};

class Planner {
 public:
  // A query over the table `edge` with these columns, named c0, c1 and so on.
  using MakeQuery = std::function<std::shared_ptr<Query>(
      const duckdb::vector<duckdb::LogicalType>& columns, const std::string& sql)>;
  // `tables`: those that are streams. `used` gets the columns that the plan reads. `live`: the
  // streams for whose end no query should wait.
  Planner(duckdb::Connection& connection, const std::map<std::string, Table>& tables,
          std::map<std::string, std::vector<bool>>& used, std::set<std::string> live,
          MakeQuery make_query)
      : connection_(connection),
        context_(*connection.context),
        tables_(tables),
        used_(used),
        live_(std::move(live)),
        make_query_(std::move(make_query)) {}

  // Throws an Obstacle, or what DuckDB throws. The types of the plan must be resolved.
  [[nodiscard]] std::vector<Node> run(duckdb::unique_ptr<duckdb::LogicalOperator> plan);

 private:
  using Expressions = duckdb::vector<duckdb::unique_ptr<duckdb::Expression>>;
  // The rows that a node gives, as the clause sees them for which it stands.
  struct Flow {
    // Returns the number of the column, which is added unless it is there.
    size_t add(const duckdb::ColumnBinding& column, const duckdb::LogicalType& type);
    // True if the last column says that a row is taken back.
    [[nodiscard]] bool is_updating() const { return columns.back() == own_column(0); }

    size_t node = 0;
    duckdb::vector<duckdb::ColumnBinding> columns;
    duckdb::vector<duckdb::LogicalType> types;
  };
  // A copy of a clause and those below it, with a scan in the place of each flow. Its expressions
  // still name the columns of the flows.
  struct Draft {
    duckdb::unique_ptr<duckdb::LogicalOperator> plan;
    std::vector<Flow> inputs;
    std::vector<duckdb::TableIndex> scans;
  };
  // The windows of a query that treats them apart, by input, and the times of its columns.
  struct Apart {
    std::vector<Window> windows;
    WindowColumns times;
  };

  // ---- planner.cc

  // Throws if a query cannot have this clause.
  void check(const duckdb::LogicalOperator& clause) const;
  // Gives the clause a flow, unless it is fixed or will be part of a query.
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
  // After it, each row belongs to one window, and the columns of times name it.
  void expand(Flow& flow);
  // Before a clause: unless it only hands on the names of panes, and at least one of them.
  void expand_unless_named(const Expressions& computed,
                           const duckdb::vector<duckdb::ColumnBinding>& handed_on, Flow& input);
  // The rows of the flow come when time has passed their timestamps.
  void forget_times(const Flow& flow);

  size_t map(size_t input, Expressions conditions, Expressions columns, std::string text);
  size_t add(Node node, const std::string& signature);
  [[nodiscard]] duckdb::unique_ptr<duckdb::Expression> resolve(const duckdb::Expression& expression,
                                                               const Flow& input) const;
  // The columns by their numbers, and by the names that clauses use.
  [[nodiscard]] static Expressions columns_of(const Flow& flow);
  [[nodiscard]] static Expressions names_of(const Flow& flow);
  [[nodiscard]] static Expressions names_of(duckdb::LogicalOperator& clause);
  [[nodiscard]] static Flow as_updating(Flow flow);

  // ---- Queries over windows

  // The clauses whose rows this one gets. A few clauses are planned with those right below them.
  [[nodiscard]] std::vector<duckdb::LogicalOperator*> inputs_of(
      duckdb::LogicalOperator& clause) const;
  // True if the clause reads no stream, and needs nothing from the clauses around it. `ctes` and
  // `is_correlated` say what the clauses above provide.
  [[nodiscard]] bool is_fixed(const duckdb::LogicalOperator& clause,
                              std::vector<duckdb::TableIndex> ctes = {},
                              bool is_correlated = false) const;
  [[nodiscard]] bool is_live(const duckdb::LogicalOperator& clause) const;
  // The nearest flows at or below the clause.
  [[nodiscard]] std::vector<Flow*> flows_below(const duckdb::LogicalOperator& clause);
  [[nodiscard]] std::optional<Apart> apart(duckdb::LogicalOperator& clause);
  [[nodiscard]] std::optional<Apart> apart_by(const TimeColumn& window,
                                              duckdb::LogicalOperator& clause);
  // Makes a query of the clause and those below it that have no flow.
  Flow close(duckdb::LogicalOperator& clause);
  [[nodiscard]] Draft draft_of(const duckdb::LogicalOperator& clause);
  void add_scans(const duckdb::LogicalOperator& clause,
                 duckdb::unique_ptr<duckdb::LogicalOperator>& copy, Draft& draft);
  [[nodiscard]] std::shared_ptr<Query> query_of(Draft draft, Expressions columns) const;
  // Makes an ordinary join of one with a correlated subquery that reads streams.
  void decorrelate(duckdb::LogicalComparisonJoin& join);
  void feed_subquery(duckdb::unique_ptr<duckdb::LogicalOperator>& clause,
                     const duckdb::LogicalComparisonJoin& join, bool may_repeat);

  // ---- planner_rounds.cc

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
  // For a node that keeps all under one key, which is never idle. Throws if it should be.
  static void never_expire(Node& node, bool grows);
  [[nodiscard]] std::optional<int64_t> rank_limit(duckdb::LogicalOperator& clause) const;
  [[nodiscard]] std::optional<duckdb::ColumnBinding> time_order(
      const duckdb::vector<duckdb::BoundOrderByNode>& orders) const;

  // ---- Joins

  // The right event time of a join is between `lower` and `upper` after the left one.
  struct Interval {
    std::array<duckdb::ColumnBinding, 2> columns;
    Time lower = kBeginOfTime;
    Time upper = kEndOfTime;
  };
  // A join whose rows are final.
  std::optional<Flow> join(duckdb::LogicalOperator& clause);
  // A clause that treats each row of its one stream alone.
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
  // The event time of one side of a join, and how long its rows are kept.
  [[nodiscard]] Window event_time_in(const Flow& input) const;
  [[nodiscard]] Window event_time_at(const duckdb::ColumnBinding& column, Flow input) const;
  void keep_newest(const duckdb::LogicalComparisonJoin& join, const Flow& right, Node& node) const;
  // True if the result of the join is the sum of its results for each row of this side.
  [[nodiscard]] static bool is_linear(const duckdb::LogicalOperator& join, size_t side);
  // For each side, expressions that are equal in all rows which affect each other.
  [[nodiscard]] static std::array<Expressions, 2> keys_of_join(const duckdb::LogicalOperator& join);
  [[nodiscard]] static std::string text_of_join(const duckdb::LogicalOperator& join);
  // Adds the begin and end of sessions to the input; the number of the first of both columns.
  size_t add_session(const Session& session, Flow& input);

  // ---- Aggregates

  std::optional<Flow> aggregate(duckdb::LogicalAggregate& clause, Flow& input);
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

  duckdb::Connection& connection_;
  duckdb::ClientContext& context_;
  const std::map<std::string, Table>& tables_;
  std::map<std::string, std::vector<bool>>& used_;
  const std::set<std::string> live_;
  const MakeQuery make_query_;

  WindowColumns times_;
  std::vector<Node> nodes_;
  std::map<std::string, size_t> known_;  // by signature: what is written twice is computed once
  std::map<const duckdb::LogicalOperator*, Flow> flows_;
  std::vector<duckdb::LogicalOperator*> path_;  // the clauses above the one that is cut
  std::vector<Flow*> scans_;                    // of the query on top
};

}  // namespace quorate::stream::kernel
