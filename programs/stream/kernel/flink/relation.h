// SPDX-License-Identifier: Apache-2.0
// FlinkRelation: builds a query in Apache Flink SQL by applying one relational operator at a time.
//
// Flink chooses its streaming operators by whether a query uses certain special columns: the start
// and end of a window, and "rowtimes" (event time columns with a watermark). For example, a GROUP
// BY on window bounds or a join on two rowtimes emits final rows, which are never retracted.
//
// This class hides the special columns. Callers see only ordinary columns ("fields"), and each
// field records which hidden column it corresponds to. So this class alone decides which operator
// Flink uses, and knows whether the rows are final.
#pragma once

#include <optional>
#include <set>
#include <string>
#include <vector>

#include "programs/stream/kernel/duckdb.h"
#include "programs/stream/kernel/flink/expression.h"

namespace quorate::stream::kernel {

struct FlinkField {
  enum class Role : uint8_t { kPlain, kWindowBegin, kWindowEnd, kSessionKey };

  std::string name;
  std::string type = {};
  duckdb::ColumnBinding binding = {};  // the corresponding column in DuckDB's plan, if any
  Role role = Role::kPlain;            // whether it is a window bound or a session key
  // Flink needs a special event time column with a watermark (a "rowtime"), which is hidden from
  // callers and truncated to milliseconds. If this field's value is an event time plus `offset`,
  // this is the name of that column. Otherwise it is empty.
  std::string rowtime = {};
  Time offset = 0;
  Time retention = 0;          // for an event time column: its table's option `keep`
  bool is_comparable = false;  // already normalized by flink_comparable()
  // For a struct that was built from other fields: their names at that time.
  std::vector<std::string> members = {};

  [[nodiscard]] bool is_window_bound() const {
    return role == Role::kWindowBegin || role == Role::kWindowEnd;
  }
};
using FlinkFields = std::vector<FlinkField>;

[[nodiscard]] size_t field_index(const FlinkFields& fields, const duckdb::ColumnBinding& column);
// The result refers to `fields`.
[[nodiscard]] FlinkColumnNamer names_of(const FlinkFields& fields);

// The state that all FlinkRelations of one query share.
struct FlinkQueryContext {
  size_t name_count = 0;  // the number of column names that are in use
  bool is_view = false;
  size_t first_step = 0;  // see FlinkTarget
  FlinkQuery query;
};

class FlinkRelation {
 public:
  struct FunctionCall {
    std::string function;  // the text before the argument, such as "SUM(DISTINCT "
    FlinkField argument;
    std::string type;
    std::string suffix = {};  // the text after the argument
    // If set, it returns the SQL that computes the result from that of Flink's function.
    std::function<std::string(const std::string&, const DuckDbCaller&)> finish = {};
  };
  struct SortField {
    FlinkField field;
    bool is_descending = false;
    bool has_nulls_first = false;
  };
  // The bounds of an interval join: lower <= right event time - left event time <= upper. `left`
  // and `right` are the indexes of the two time fields in their inputs.
  struct IntervalJoinBounds {
    size_t left = 0;
    size_t right = 0;
    Time lower = kBeginOfTime;
    Time upper = kEndOfTime;
  };
  struct JoinKey {
    size_t left = 0;
    size_t right = 0;
    bool matches_null = false;
  };
  struct Join {
    std::string type = "INNER";  // or LEFT, RIGHT, FULL
    std::vector<JoinKey> keys = {};
    std::optional<IntervalJoinBounds> interval = {};
    // True for a helper join that the user did not write. Such a join ignores the table option
    // `keep`, which limits how long a join retains rows.
    bool ignores_retention = false;
    // Returns the SQL for the join conditions besides the keys, given the fields of both sides.
    std::function<std::string(const FlinkFields&)> condition = {};
  };

  FlinkRelation(FlinkQueryContext& context, std::string select, bool is_updating)
      : context_(&context), select_(std::move(select)), is_updating_(is_updating) {}

  // Adds a computed field. Consecutive calls add to the same SELECT list, so call flush() first if
  // the expression refers to a field that was just added.
  FlinkField add(const std::string& expression, std::string type);
  // Translates an expression over the fields, for add() or filter().
  [[nodiscard]] std::string translate(const duckdb::Expression& expression);
  [[nodiscard]] DuckDbCaller duckdb_caller();
  // These return the field that holds the expression's value, and add one if there is none.
  [[nodiscard]] size_t ensure_field_index(const duckdb::Expression& expression);
  [[nodiscard]] FlinkField ensure_field(const duckdb::Expression& expression);
  // Calls clear_session() if the expression uses the bounds of the window.
  void clear_session_if_bound_used(const duckdb::Expression& expression);
  // Ends the current SELECT list, so that later calls of add() can refer to the fields in it.
  void flush();
  // Gives new names to the fields and their hidden columns, and drops all other columns.
  void rename_fields();
  void filter(const std::string& condition);
  // Calls a Python function for each row (python.h), and returns SQL for its result.
  [[nodiscard]] std::string call_python(const std::string& name, const std::string& argument);
  // Passes these values to a keyed function (FlinkKeyedStep). Its results replace the rows, whose
  // fields are then their event time and an encoded list with one result.
  void call_keyed(const std::string& name, const FlinkField& time, const std::string& values);
  void set_parameter(const std::string& name, std::string value) {
    context_->query.parameters[name] = std::move(value);
  }
  // Repeats each row for each element of a list, and returns SQL for that element.
  [[nodiscard]] std::string unnest(const std::string& list, const duckdb::LogicalType& element);
  // Assigns rows to windows, and appends the window's start and end as fields. A `slide` of 0 means
  // session windows per `keys`, with `size` as the session gap.
  // REQUIRES: time.rowtime is set.
  void add_window(const FlinkField& time, Time size, Time slide, const FlinkFields& keys = {});
  // Appends another field for the start or the end of the window.
  FlinkField add_window_bound(FlinkField::Role role);
  // Turns the start and end of a session window into ordinary fields. Flink supports only one
  // operation on session windows: aggregating whole sessions. Call this before any other operation.
  void clear_session();
  // Applies a GROUP BY. Afterwards, the fields are the keys followed by the results of the calls.
  void group(const FlinkFields& keys, const std::vector<FunctionCall>& calls);
  // Removes duplicates. With `allows_delay`, a row may be held back until the watermark has passed
  // it.
  void distinct(bool allows_delay = false);
  // Keeps only the first row to arrive for each key. REQUIRES: !is_updating().
  void deduplicate(const FlinkFields& keys);
  // Keeps the first rows of each partition, and appends their row number.
  void top_n(const FlinkFields& partitions, const std::vector<SortField>& orders, int64_t count);
  // Sorts each partition by `orders`, which determines how over() orders rows with equal event
  // times. REQUIRES: the first sort key is ascending, and its field is derived from an event time
  // column (FlinkField::rowtime).
  void sort(const FlinkFields& partitions, const std::vector<SortField>& orders);
  // Adds a runtime check that fails the job unless `time` is a whole number of milliseconds, which
  // is the precision of event time in Flink.
  void require_millis(const FlinkField& time);
  // Appends the results of window functions (OVER), ordered by the event time column from which
  // `time` is derived.
  void over(const std::vector<FunctionCall>& calls, const FlinkFields& partitions,
            const FlinkField& time, const std::string& frame);
  void limit(uint64_t count, uint64_t offset);
  // Records that the result of `step` depends on the order in which rows arrive, as for a LIMIT
  // without ORDER BY. If a query uses that result twice, Flink may compute it twice and get
  // different rows. So join() and union_all() fail if two of their inputs contain the same such
  // step.
  void mark_order_dependent(const std::string& step) { order_dependent_steps_.insert(step); }
  // Joins this relation with `right`, whose fields are appended.
  void join(FlinkRelation right, Join join);
  // Returns the UNION ALL of relations with the same number of fields.
  [[nodiscard]] static FlinkRelation union_all(std::vector<FlinkRelation> inputs);

  // Returns the query, whose columns are the fields.
  [[nodiscard]] std::string result_sql();
  // Returns the query of a materialized view, which also has the rowtime of the field `time`.
  [[nodiscard]] std::string view_result_sql(std::optional<size_t> time);
  [[nodiscard]] bool is_updating() const { return is_updating_; }
  // Returns true if a GROUP BY on these keys is a windowed aggregation, whose groups are final once
  // their window closes.
  [[nodiscard]] bool is_windowed(const FlinkFields& keys) const;

  // The visible columns. The caller may drop, repeat and reorder them, and set FlinkField::binding.
  FlinkFields fields;

 private:
  struct Window {
    Time size = 0;
    Time slide = 0;  // 0 for a session
    Time shift = 0;  // the values of the fields are this much later than the hidden bounds
    std::string begin = {};
    std::string end = {};
    std::string time = {};  // Flink's window_time; empty if an operator has dropped it
    size_t key_count = 0;   // the number of different keys of a session

    [[nodiscard]] bool is_compatible_with(const Window& other) const {
      return slide > 0 && size == other.size && slide == other.slide && shift == other.shift;
    }
  };

  [[nodiscard]] std::string new_name() const {
    return "c" + std::to_string(++context_->name_count);
  }
  [[nodiscard]] std::string flush_to_from_clause();
  void clear_window();
  void clear_rowtimes();
  void merge_order_dependent(const FlinkRelation& other);
  void add_empty_input_row(const std::vector<FunctionCall>& calls);
  void finish_calls(const std::vector<FunctionCall>& calls);
  void keep_first_rows(const std::string& partitions, const std::string& order, int64_t count);
  [[nodiscard]] std::optional<IntervalJoinBounds> retention_bounds(
      const FlinkRelation& right) const;
  void join_rows(FlinkRelation& right, const Join& join, bool windowed);

  FlinkQueryContext* context_;
  std::string select_;
  std::string pending_expressions_;  // the expressions that add() has not yet put into select_
  std::optional<Window> window_;
  std::set<std::string> order_dependent_steps_;
  bool is_updating_ = false;
};

}  // namespace quorate::stream::kernel
