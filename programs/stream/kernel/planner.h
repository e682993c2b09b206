// SPDX-License-Identifier: Apache-2.0
// Planner: converts a logical plan of DuckDB into a graph of streaming operators.
//
// The planner works from the sources upwards. It implements each node of DuckDB's plan with the
// first of these options that gives correct results:
//
//   1. an operator with append-only output: a map, a lookup, an aggregate by window, a join
//   2. a part of a query that runs once per window, if windows do not affect each other
//   3. an operator that waits for event time, or counts rows: OVER, ORDER BY, LIMIT
//   4. if its input is unbounded: an operator that retracts and replaces its earlier results
//   5. otherwise a part of a query that runs once, when the input ends
//
// Each of these options applies only to explicitly listed cases. An unknown clause is rejected.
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

#include "base/format.h"
#include "programs/stream/kernel/engine.h"
#include "programs/stream/kernel/key_tracer.h"
#include "programs/stream/kernel/program_body.h"
#include "programs/stream/kernel/step_describer.h"
#include "programs/stream/kernel/time_column_tracker.h"

namespace quorate::stream::kernel {

// Returns the stream for this catalogue entry, or null for an ordinary table.
[[nodiscard]] inline const ConnectorTable* find_stream(
    const std::map<std::string, ConnectorTable>& streams, const duckdb::CatalogEntry& entry) {
  const auto found = streams.find(entry.name.GetIdentifierName());
  if (found == streams.end() || found->second.id != entry.oid) {
    return nullptr;
  }
  return &found->second;
}

// Returns the stream that the clause scans, or null.
[[nodiscard]] const ConnectorTable* stream_of(const duckdb::LogicalOperator& op,
                                              const std::map<std::string, ConnectorTable>& streams);
[[nodiscard]] bool reads_changelog(const duckdb::LogicalOperator& op,
                                   const std::map<std::string, ConnectorTable>& streams);
// Throws if the plan reads the rowid of a stream. This check must run before DuckDB's optimizer,
// because an optimized count(*) reads the rowid and would be rejected by mistake.
void refuse_row_ids(const duckdb::LogicalOperator& op,
                    const std::map<std::string, ConnectorTable>& streams);

// Returns the call of a keyed function whose results the clause unnests, or null.
[[nodiscard]] const duckdb::BoundFunctionExpression* keyed_call_in(
    const duckdb::LogicalOperator& op);
[[nodiscard]] duckdb::JoinType type_of_join(const duckdb::LogicalOperator& join);
[[nodiscard]] bool is_equality(const duckdb::JoinCondition& condition);
// Returns the value of a BIGINT constant that is not negative.
[[nodiscard]] std::optional<int64_t> nonnegative_constant(const duckdb::Expression& expression);
// Returns true if the function's result depends on the order of tied rows, as for row_number().
[[nodiscard]] bool depends_on_tie_order(const duckdb::BoundWindowExpression& call);
// Returns the largest rank that an enclosing filter accepts, such as 3 for WHERE rank <= 3. This
// applies only to a clause that computes nothing but a rank. `path` lists the clause's ancestors.
[[nodiscard]] std::optional<int64_t> rank_limit(duckdb::LogicalOperator& op,
                                                const std::vector<duckdb::LogicalOperator*>& path);

// Returns a text that identifies the window. It becomes part of a node's signature, the string by
// which the planner recognizes equal nodes and creates them only once.
[[nodiscard]] inline std::string signature_of(const WindowSpec& window) {
  return str_format(" by {} {} {}{}", window.size, window.slide, window.offset,
                    window.is_per_watermark ? " whole" : "");
}

// Returns the identifier ("binding") of a column that the planner adds to DuckDB's plan. Its table
// index is larger than any that DuckDB assigns, so it cannot collide with an existing column.
[[nodiscard]] inline duckdb::ColumnBinding synthetic_column(size_t number) {
  return {duckdb::TableIndex(4'000'000), duckdb::ProjectionIndex(number)};
}

// A temporal join (FOR SYSTEM_TIME AS OF) appends these two columns to each change of its right
// table: the time when the change takes effect, and whether it is a deletion.
[[nodiscard]] inline duckdb::ColumnBinding version_time() { return synthetic_column(1'000'000); }
[[nodiscard]] inline duckdb::ColumnBinding version_is_deletion() {
  return synthetic_column(1'000'001);
}
// Each change of a temporal join's right table starts a new version of a row. This column has the
// time until which that version is valid. In the output of plan_validity_periods(), it takes the
// place of version_is_deletion().
[[nodiscard]] inline duckdb::ColumnBinding version_end() { return synthetic_column(1'000'002); }
// A join with FOR SYSTEM_TIME AS OF is rewritten as an ASOF join. This alias on the time column of
// its right table distinguishes it from an ASOF join that the user wrote.
inline constexpr const char* kSystemTimeAlias = "$system_time";

// NotStreamableError: thrown if a query cannot emit rows before its input ends. The text says why,
// and how to rewrite the query.
struct NotStreamableError {
  std::string text;
};

class Planner {
 public:
  // Compiles `sql`, which reads its input from a table named "edge". The columns of that table are
  // named c0, c1 and so on, and have the types in `columns`.
  using MakeQuery = std::function<std::shared_ptr<WindowQuery>(
      const duckdb::vector<duckdb::LogicalType>& columns, const std::string& sql)>;
  // `tables` are the streams. `used` receives the columns that the plan reads. `unbounded` names
  // the unbounded streams; a query must not wait for these to end.
  Planner(duckdb::Connection& connection, const std::map<std::string, ConnectorTable>& tables,
          std::map<std::string, std::vector<bool>>& used, std::set<std::string> unbounded,
          MakeQuery make_query)
      : connection_(connection),
        context_(*connection.context),
        tables_(tables),
        used_columns_(used),
        unbounded_tables_(std::move(unbounded)),
        make_query_(std::move(make_query)) {}

  // Throws a NotStreamableError or an exception of DuckDB. REQUIRES: the types of the plan are
  // resolved.
  [[nodiscard]] std::vector<PlanNode> run(duckdb::unique_ptr<duckdb::LogicalOperator> plan,
                                          const ClauseViews& views = {});

  // The properties that a query's result inherits from its source tables. These
  // properties are needed when another query reads the result as a materialized view.
  struct InheritedProperties {
    std::optional<size_t> event_time;  // the index of the column
    Time retention = 0;
    Time state_ttl = 0;
    bool is_unbounded = false;
    std::vector<ColumnOrigin> origins = {};
  };
  // Returns the properties of the planned query's result. REQUIRES: run() has returned.
  [[nodiscard]] const InheritedProperties& result_properties() const { return result_properties_; }

 private:
  using Expressions = duckdb::vector<duckdb::unique_ptr<duckdb::Expression>>;
  // The rows that a streaming node outputs. `columns` gives DuckDB's identifier (binding) of
  // each column, so that the expressions of later clauses can be resolved against it.
  struct NodeOutput {
    // Returns the index of the column, after adding it if it is missing.
    size_t find_or_add_column(const duckdb::ColumnBinding& column, const duckdb::LogicalType& type);
    // Returns true if the node may retract rows that it has emitted. Its last column is then a flag
    // that marks the retractions.
    [[nodiscard]] bool is_updating() const { return columns.back() == synthetic_column(0); }

    size_t node = 0;
    duckdb::vector<duckdb::ColumnBinding> columns;
    duckdb::vector<duckdb::LogicalType> types;
  };
  // A copy of a subtree of DuckDB's plan, while it is being turned into a WindowQuery. Inputs that
  // come from streaming nodes are replaced by placeholder scans. The expressions keep referring to
  // the original input columns until compile_query() rebinds them to these scans.
  struct QueryDraft {
    duckdb::unique_ptr<duckdb::LogicalOperator> plan;
    std::vector<NodeOutput> inputs;
    std::vector<duckdb::TableIndex> scans;
  };
  // The result of plan_per_window() for a subplan that can run for each window separately.
  // `windows` has the window of each input. `time_columns` says which columns are window bounds or
  // event times.
  struct PerWindowPlan {
    std::vector<WindowSpec> windows;
    TimeColumnTracker time_columns;
  };

  // ---- Choosing operators

  void plan_all(duckdb::LogicalOperator& plan);
  // Throws if the clause is not supported in a streaming query.
  void check_supported(const duckdb::LogicalOperator& op) const;
  // Plans the clause and its inputs, bottom up. If a streaming node is created for the clause, the
  // node's output is recorded in outputs_. No node is created for a clause that reads no stream, or
  // for a clause that DuckDB will run as part of a per-window query.
  void plan_operator(duckdb::LogicalOperator& op);
  void plan_inputs(duckdb::LogicalOperator& op);
  std::optional<NodeOutput> choose_node(duckdb::LogicalOperator& op);
  std::optional<NodeOutput> try_plan_append_only(duckdb::LogicalOperator& op);
  std::optional<NodeOutput> try_plan_blocking(duckdb::LogicalOperator& op);
  // Plans the scan of a stream. With `as_versions`, a changelog table yields every change instead
  // of only the newest row of each key, because a temporal join needs the history.
  NodeOutput plan_source(duckdb::LogicalGet& scan, bool as_versions = false);
  void add_version_columns(duckdb::LogicalGet& scan, NodeOutput& output, Expressions& columns);
  NodeOutput plan_filter(duckdb::LogicalFilter& op, NodeOutput& input);
  NodeOutput drop_null_times(NodeOutput input, const duckdb::ColumnBinding& time);
  NodeOutput plan_projection(duckdb::LogicalProjection& op, NodeOutput& input);
  std::optional<NodeOutput> plan_panes(duckdb::LogicalUnnest& op, NodeOutput& input);
  std::optional<NodeOutput> plan_union(duckdb::LogicalSetOperation& op);
  size_t add_union(const std::vector<size_t>& inputs);
  // Sliding windows overlap. To save work, a row is at first assigned only to a pane: a time slice
  // as long as the window's slide. This adds the node that copies each row into every window that
  // contains it. Does nothing if no column of the flow identifies a pane.
  void expand_panes(NodeOutput& output);
  // Calls expand_panes() on the input of a clause, unless that can wait; expanding multiplies the
  // rows, so later is cheaper. It can wait if the clause passes a window column through and
  // computes nothing from any window column. `computed` are the expressions that the clause
  // evaluates, and `forwarded` are the columns that it passes through.
  void expand_panes_if_needed(const Expressions& computed,
                              const duckdb::vector<duckdb::ColumnBinding>& forwarded,
                              NodeOutput& input);
  // Marks the flow's timestamp columns as unusable as event time. Call this for a flow whose rows
  // are emitted when the watermark has already passed their timestamps.
  void clear_time_columns(const NodeOutput& output);

  size_t add_map(size_t input, Expressions conditions, Expressions columns, std::string text);
  size_t add_node(PlanNode node, const std::string& signature);
  [[nodiscard]] duckdb::unique_ptr<duckdb::Expression> resolve(const duckdb::Expression& expression,
                                                               const NodeOutput& input) const;
  // These functions return an expression for each column. columns_of() refers to a column by its
  // position, and bindings_of() by its DuckDB binding.
  [[nodiscard]] static Expressions columns_of(const NodeOutput& output);
  [[nodiscard]] static Expressions bindings_of(const NodeOutput& output);
  [[nodiscard]] static Expressions bindings_of(duckdb::LogicalOperator& op);
  [[nodiscard]] static NodeOutput as_updating(NodeOutput output);

  // ---- Queries over windows

  // Returns the inputs of a clause, which are usually its children. Some clauses are planned
  // together with a child: for a LIMIT above an ORDER BY, the result is the input of the ORDER BY.
  [[nodiscard]] std::vector<duckdb::LogicalOperator*> inputs_of(duckdb::LogicalOperator& op) const;
  // Returns true if the clause (a node of DuckDB's plan) reads no stream and does not depend on
  // enclosing clauses, so that its result never changes. The other parameters serve the recursion:
  // `ctes` are the CTEs defined so far, and `is_correlated` is true inside a correlated subquery.
  [[nodiscard]] bool is_static(const duckdb::LogicalOperator& op,
                               std::vector<duckdb::TableIndex> ctes = {},
                               bool is_correlated = false) const;
  [[nodiscard]] bool is_unbounded(const duckdb::LogicalOperator& op) const;
  // Not every clause gets a streaming node of its own. Descends from `op` to the first node on
  // each branch, and returns the outputs of those nodes.
  [[nodiscard]] std::vector<NodeOutput*> outputs_below(const duckdb::LogicalOperator& op);
  [[nodiscard]] std::optional<PerWindowPlan> plan_per_window(duckdb::LogicalOperator& op);
  [[nodiscard]] std::optional<PerWindowPlan> plan_per_window_by(const TimeColumn& window,
                                                                duckdb::LogicalOperator& op);
  // Creates a kQuery node, in which DuckDB runs this clause and all clauses below it that have no
  // streaming node. The query runs once per window if possible, and otherwise when the input ends.
  // Returns `op` and the clauses below it that have no streaming node.
  [[nodiscard]] std::vector<const duckdb::LogicalOperator*> unplanned_clauses(
      const duckdb::LogicalOperator& op) const;
  NodeOutput make_query_node(duckdb::LogicalOperator& op);
  [[nodiscard]] QueryDraft draft_query(const duckdb::LogicalOperator& op);
  void add_scans(const duckdb::LogicalOperator& op,
                 duckdb::unique_ptr<duckdb::LogicalOperator>& copy, QueryDraft& draft);
  [[nodiscard]] std::shared_ptr<WindowQuery> compile_query(QueryDraft draft,
                                                           Expressions columns) const;
  // Rewrites a correlated subquery that reads streams into an ordinary join.
  void decorrelate(duckdb::LogicalComparisonJoin& join);
  void replace_delim_scans(duckdb::unique_ptr<duckdb::LogicalOperator>& op,
                           const duckdb::LogicalComparisonJoin& join, bool allows_duplicates);

  // ---- Operators that process rows in micro-batches (operators/mini_batch.h) --------------------

  NodeOutput plan_updating(duckdb::LogicalOperator& op);
  NodeOutput plan_upsert(const ConnectorTable& table, NodeOutput rows);
  NodeOutput plan_recompute_by_key(duckdb::LogicalOperator& op, const Expressions& keys);
  NodeOutput plan_updating_join(duckdb::LogicalOperator& op);
  std::optional<NodeOutput> plan_over(duckdb::LogicalOperator& op);
  NodeOutput plan_keyed_function(duckdb::LogicalOperator& unnest,
                                 const duckdb::BoundFunctionExpression& call);
  std::optional<NodeOutput> plan_limit(duckdb::LogicalLimit& op);
  void add_keyed_input(duckdb::LogicalOperator& op, const Expressions& keys, PlanNode& node);
  NodeOutput add_mini_batch_node(PlanNode node, NodeOutput result, duckdb::LogicalOperator& op);
  [[nodiscard]] duckdb::unique_ptr<duckdb::Expression> hash_of(Expressions values) const;
  [[nodiscard]] Expressions set_operation_keys(const duckdb::LogicalOperator& set,
                                               duckdb::LogicalOperator& input) const;
  [[nodiscard]] Time ttl_of(size_t node) const;
  // Turns off state_ttl for a node whose state is not keyed, because state expires key by key.
  // `is_state_unbounded` says that the node's state grows without bound. In that case, the function
  // throws if the user has set a TTL.
  static void disable_state_ttl(PlanNode& node, bool is_state_unbounded);
  [[nodiscard]] std::optional<duckdb::ColumnBinding> ascending_time_column(
      const duckdb::vector<duckdb::BoundOrderByNode>& orders) const;

  // ---- Joins

  // The bounds of an interval join: lower <= right event time - left event time <= upper.
  struct IntervalJoinBounds {
    std::array<duckdb::ColumnBinding, 2> columns;
    Time lower = kBeginOfTime;
    Time upper = kEndOfTime;
  };
  // Plans a join with append-only output. Returns nullopt if the join would have to retract rows.
  std::optional<NodeOutput> plan_join(duckdb::LogicalOperator& op);
  // Plans a clause that has one stream as input and processes each of its rows independently, such
  // as UNNEST or a join with an ordinary table.
  NodeOutput plan_lookup(duckdb::LogicalOperator& op, const std::string& text);
  std::shared_ptr<WindowQuery> ordered_lookup_query(duckdb::LogicalOperator& op);
  PlanNode make_join_node(QueryDraft draft, Expressions columns, const std::string& text);
  std::optional<NodeOutput> plan_as_of_join(duckdb::LogicalComparisonJoin& join);
  // Returns the right table of an ASOF join if that table is a changelog with an event time, or
  // null.
  [[nodiscard]] const ConnectorTable* versioned_table(const duckdb::LogicalOperator& join) const;
  void plan_versioned_inputs(duckdb::LogicalComparisonJoin& join);
  [[nodiscard]] PlanNode make_temporal_join_node(duckdb::LogicalComparisonJoin& join,
                                                 const ConnectorTable& table);
  void rewrite_as_period_join(duckdb::LogicalComparisonJoin& join, const ConnectorTable& table);
  [[nodiscard]] NodeOutput plan_validity_periods(duckdb::LogicalGet& scan,
                                                 const ConnectorTable& table);
  NodeOutput plan_interval_join(duckdb::LogicalComparisonJoin& join,
                                const IntervalJoinBounds& interval);
  PlanNode make_interval_join_node(duckdb::LogicalComparisonJoin& join, IntervalJoinBounds interval,
                                   duckdb::JoinType type, bool is_swapped);
  [[nodiscard]] std::optional<IntervalJoinBounds> interval_of(
      const duckdb::LogicalComparisonJoin& join) const;
  [[nodiscard]] bool matches_only_past(const duckdb::JoinCondition& condition) const;
  // Returns the event time column of one side of a join, and how long its rows are retained.
  [[nodiscard]] WindowSpec find_event_time_spec(const NodeOutput& input) const;
  [[nodiscard]] WindowSpec event_time_spec_for(const duckdb::ColumnBinding& column,
                                               NodeOutput input) const;
  void set_newest_rows_query(const duckdb::LogicalComparisonJoin& join, const NodeOutput& right,
                             PlanNode& node) const;
  // Returns true if the rows of this side (0: left, 1: right) can be joined one at a time, without
  // knowing the other rows of that side. That holds for the left side of a LEFT JOIN, for example,
  // but not for its right side.
  [[nodiscard]] static bool is_linear(const duckdb::LogicalOperator& join, size_t side);
  // Returns the equality keys of each side. Rows with different keys do not affect each other.
  [[nodiscard]] static std::array<Expressions, 2> keys_of_join(const duckdb::LogicalOperator& join);
  [[nodiscard]] static std::string describe_join(const duckdb::LogicalOperator& join);
  [[nodiscard]] std::string describe_join_keys(const duckdb::LogicalOperator& join) const;
  // Appends the session start and end to the input. Returns the index of the start column.
  size_t add_session(const SessionWindowCall& session, NodeOutput& input);

  // ---- Aggregates

  std::optional<NodeOutput> plan_aggregate(duckdb::LogicalAggregate& aggregate, NodeOutput& input);
  // Detects queries that use only the rows with the highest count in each window of an aggregation.
  // Sets PlanNode::max_filter_column on that aggregation, so that it drops the other rows early.
  void find_max_filter(const duckdb::LogicalOperator& op);
  void record_max_filter(const duckdb::LogicalComparisonJoin& join, const duckdb::Expression& value,
                         const duckdb::Expression& largest);
  // The node and column that computed a value, before any projections that only copy it.
  struct NodeColumn {
    size_t node = 0;
    size_t column = 0;
    bool operator==(const NodeColumn&) const = default;
  };
  [[nodiscard]] std::optional<NodeColumn> origin_of(size_t node, size_t column) const;
  [[nodiscard]] std::optional<NodeColumn> origin_of(const duckdb::Expression& column) const;
  [[nodiscard]] bool is_maximum(const NodeColumn& largest, const NodeColumn& value) const;
  [[nodiscard]] bool joins_on_window_bound(const duckdb::LogicalComparisonJoin& join,
                                           size_t first_node, size_t second_node) const;
  [[nodiscard]] size_t count_consumers(size_t node) const;
  // The following functions are the steps of plan_aggregate().
  void choose_window(const duckdb::LogicalAggregate& aggregate, NodeOutput& input);
  [[nodiscard]] std::optional<TimeColumn> window_of(const duckdb::Expression& group) const;
  [[nodiscard]] Expressions project_keys(const duckdb::LogicalAggregate& aggregate,
                                         const NodeOutput& input, GroupBySpec& aggregation) const;
  [[nodiscard]] std::string define_aggregate(const duckdb::LogicalAggregate& aggregate,
                                             const WindowSpec& window) const;
  void project_arguments(const duckdb::LogicalAggregate& aggregate, const NodeOutput& input,
                         GroupBySpec& aggregation, Expressions& projections) const;
  NodeOutput project_result(duckdb::LogicalAggregate& aggregate, size_t node, size_t key_count);

  duckdb::Connection& connection_;
  duckdb::ClientContext& context_;
  const std::map<std::string, ConnectorTable>& tables_;
  std::map<std::string, std::vector<bool>>& used_columns_;
  const std::set<std::string> unbounded_tables_;
  const MakeQuery make_query_;

  TimeColumnTracker time_columns_;
  StepDescriber describer_;
  KeyTracer tracer_;
  InheritedProperties result_properties_;
  std::vector<PlanNode> nodes_;
  // The index of each node by its signature, a text that describes what the node computes. Equal
  // subplans have equal signatures, and so are computed only once.
  std::map<std::string, size_t> node_by_signature_;
  std::map<const duckdb::LogicalOperator*, NodeOutput> outputs_;
  // The ancestors of the clause that is being planned.
  std::vector<duckdb::LogicalOperator*> ancestors_;
  std::vector<NodeOutput*> final_query_inputs_;  // the inputs of the plan's last query node
};

}  // namespace quorate::stream::kernel
