// SPDX-License-Identifier: Apache-2.0
// TimeColumnTracker: finds the columns of a plan that identify the window of a row, and those with
// the event time.
#pragma once

#include <functional>
#include <optional>
#include <string>

#include "programs/stream/kernel/duckdb.h"
#include "programs/stream/kernel/plan.h"

namespace quorate::stream::kernel {

struct TimeColumn {
  enum class Kind {
    kEventTime,  // the event time; `size` is then how long a join keeps the row
    // The event time of a row that an operator, such as a join, has held back. This time may
    // already be behind the watermark.
    kDelayedEventTime,
    kWindowBegin,
    kWindowEnd,
    kSessionKey,  // the key of a session
  };
  Kind kind = Kind::kEventTime;
  Time size = 0;  // for kWindowBegin and kWindowEnd, the window's length; 0 for a session
  // Sliding windows overlap, so each row is first assigned to a single pane: a slice of time that
  // several windows share. While `slide` is less than `size`, the column identifies that pane.
  // Planner::expand_panes() copies each row into all its windows, after which the column identifies
  // the window.
  Time slide = 0;
  // Identifies the window to which this column belongs, and is equal for its start and end columns.
  // A row has columns of several windows if a query applies a window to an already windowed result.
  std::string window_id = {};
  bool is_nullable = false;  // an outer join may have replaced it by NULL
  bool is_sliding = false;   // windows overlap, so their starts are not multiples of the size

  [[nodiscard]] bool is_window_bound() const {
    return kind == Kind::kWindowBegin || kind == Kind::kWindowEnd;
  }
  [[nodiscard]] bool is_pane_bound() const { return is_window_bound() && slide < size; }
  [[nodiscard]] bool is_session_bound() const { return is_window_bound() && size == 0; }
};

class TimeColumnTracker {
 public:
  void set(const duckdb::ColumnBinding& column, const TimeColumn& time) { times_[column] = time; }
  // A row may have the bounds of several windows, but only one window can decide when a result is
  // complete. Keeps `window_id` for that, and treats the other bounds in `columns` as ordinary
  // values.
  void keep_only_window(const std::string& window_id,
                        const duckdb::vector<duckdb::ColumnBinding>& columns);
  [[nodiscard]] std::optional<TimeColumn> find(const duckdb::ColumnBinding& column) const;
  // Classifies a column reference or a call of a window function. Throws if the window is not based
  // on a time column.
  [[nodiscard]] std::optional<TimeColumn> find(const duckdb::Expression& expression) const;
  // Like find(), but returns nullopt unless the expression is a plain column reference.
  [[nodiscard]] std::optional<TimeColumn> find_column_ref(
      const duckdb::Expression& expression) const;
  [[nodiscard]] bool is_event_time(const duckdb::ColumnBinding& column) const;
  // Returns true if the expression computes with the start or end of a sliding window while that
  // column still holds the bound of a pane (see TimeColumn::slide). A plain copy does not count.
  [[nodiscard]] bool computes_with_pane(const duckdb::Expression& expression) const;

  // Returns true if `keys` include a window bound, so that all rows with equal keys belong to one
  // window and become complete at the same watermark.
  [[nodiscard]] bool includes_window_bound(
      const duckdb::vector<duckdb::unique_ptr<duckdb::Expression>>& keys) const;
  [[nodiscard]] bool joins_by_window(const duckdb::LogicalComparisonJoin& join) const;

  // is_computable_per_window() returns true if running the subplan `op` for each window separately
  // gives the same result as running it over all rows. The check does not descend into operators
  // for which `is_input` returns true.
  using IsInput = std::function<bool(const duckdb::LogicalOperator&)>;
  [[nodiscard]] bool is_computable_per_window(duckdb::LogicalOperator& op, const IsInput& is_input);

 private:
  [[nodiscard]] bool is_window_bound(const duckdb::Expression& expression) const;
  void propagate(duckdb::LogicalOperator& op,
                 const duckdb::vector<duckdb::unique_ptr<duckdb::Expression>>& expressions);
  void mark_nullable(duckdb::LogicalComparisonJoin& join);

  duckdb::column_binding_map_t<TimeColumn> times_;
};

// Returns the expression if it is a call of the function with this name, or null.
[[nodiscard]] const duckdb::BoundFunctionExpression* as_call(const duckdb::Expression& expression,
                                                             const char* name);

// A timestamp column plus a constant offset.
struct ShiftedColumn {
  duckdb::ColumnBinding column;
  Time offset = 0;
};
[[nodiscard]] std::optional<ShiftedColumn> as_shifted_column(const duckdb::Expression& expression);

// tumble() and hop() add a filter that drops rows without a timestamp. If the expression is that
// filter, returns the column that it checks. Otherwise returns null.
[[nodiscard]] const duckdb::ColumnBinding* null_time_filter_column(
    const duckdb::Expression& condition);

// Returns false if NULLs keep the join from being computed for each key or window separately. That
// is so for `x IN (subquery)` used as a value: a NULL in any row of the subquery changes the value
// from false to NULL.
[[nodiscard]] bool is_null_safe(const duckdb::LogicalComparisonJoin& join);
[[nodiscard]] bool is_in_all_grouping_sets(const duckdb::LogicalAggregate& aggregate, size_t group);

// The arguments of a call of the SQL function session().
struct SessionWindowCall {
  const duckdb::Expression& time;
  Time gap;
  const duckdb::Expression& key;
  TimeColumn::Kind kind;  // whether the call returns the session's start or its end
};
[[nodiscard]] std::optional<SessionWindowCall> session_of(const duckdb::Expression& expression);

// Throws if a call of session() remains in a plan that DuckDB will run. Only SessionOperator can
// compute sessions.
void refuse_sessions(const duckdb::LogicalOperator& op);

// Registers the macros tumble(table, time, size), hop(table, time, slide, size) and session(table,
// time, gap, key). Also registers the functions that they expand to, such as stream_window_begin().
// The planner recognizes window columns by these calls.
void add_window_functions(duckdb::Connection& connection);
// Gives a view its own copies of the window macros, such as tumble(). If a query and a view that it
// reads used the same macro, DuckDB would report infinite recursion. `copy_count` counts the
// copies.
void copy_window_macros(duckdb::Connection& connection, duckdb::QueryNode& view,
                        size_t& copy_count);

}  // namespace quorate::stream::kernel
