// SPDX-License-Identifier: Apache-2.0
// WindowColumns: finds the columns of a plan that identify the window of a row, and those with the
// event time.
#pragma once

#include <functional>
#include <optional>
#include <string>

#include "programs/stream/kernel/duckdb.h"
#include "programs/stream/kernel/plan.h"

namespace quorate::stream::kernel {

struct TimeColumn {
  enum class Kind {
    kEvent,  // the event time; size: how long a join keeps the row
    kLater,  // what was an event time before a join or a session, which give rows later
    kBegin,
    kEnd,
    kKey,  // the key of a session
  };
  Kind kind = Kind::kEvent;
  Time size = 0;   // 0: the window is a session
  Time slide = 0;  // less than the size: the column names a pane until the rows are expanded
  // A row can be in several windows, if one is applied to the result of another. The begin and the
  // end of the same window have the same text here.
  std::string window = {};
  bool is_optional = false;  // an outer join may have replaced it by NULL
  bool is_sliding = false;   // windows overlap, so their begins are no multiples of the size

  [[nodiscard]] bool names_window() const { return kind == Kind::kBegin || kind == Kind::kEnd; }
  [[nodiscard]] bool names_pane() const { return names_window() && slide < size; }
  [[nodiscard]] bool names_session() const { return names_window() && size == 0; }
};

class WindowColumns {
 public:
  void set(const duckdb::ColumnBinding& column, const TimeColumn& time) { times_[column] = time; }
  // Those of the columns that name another window than this one become ordinary columns.
  void keep_only(const std::string& window, const duckdb::vector<duckdb::ColumnBinding>& columns);
  [[nodiscard]] std::optional<TimeColumn> of(const duckdb::ColumnBinding& column) const;
  // The time of a column that is handed on, or of a call of the functions below; throws for a
  // window over something else than the event time.
  [[nodiscard]] std::optional<TimeColumn> of(const duckdb::Expression& expression) const;
  // None unless the expression is a column.
  [[nodiscard]] std::optional<TimeColumn> of_column(const duckdb::Expression& expression) const;
  [[nodiscard]] bool is_event_time(const duckdb::ColumnBinding& column) const;
  // True if the expression computes something with the name of a pane.
  [[nodiscard]] bool computes_with_pane(const duckdb::Expression& expression) const;

  // True if all rows that are equal in these expressions are complete at the same time.
  [[nodiscard]] bool close_together(
      const duckdb::vector<duckdb::unique_ptr<duckdb::Expression>>& keys) const;
  [[nodiscard]] bool joins_by_window(const duckdb::LogicalComparisonJoin& join) const;

  // True if a clause gives the same for each window alone as for all of them together. Its inputs
  // are those clauses below it for which `is_input` is true.
  using IsInput = std::function<bool(const duckdb::LogicalOperator&)>;
  [[nodiscard]] bool are_apart(duckdb::LogicalOperator& clause, const IsInput& is_input);

 private:
  [[nodiscard]] bool names_window(const duckdb::Expression& expression) const;
  void hand_on(duckdb::LogicalOperator& clause,
               const duckdb::vector<duckdb::unique_ptr<duckdb::Expression>>& expressions);
  void mark_optional(duckdb::LogicalComparisonJoin& join);

  duckdb::column_binding_map_t<TimeColumn> times_;
};

// A column of timestamps plus a constant length.
struct Shift {
  duckdb::ColumnBinding column;
  Time length = 0;
};
[[nodiscard]] std::optional<Shift> shift_of(const duckdb::Expression& expression);

// The column, if this is the condition by which tumble() and hop() leave out rows without a time.
[[nodiscard]] const duckdb::ColumnBinding* time_checked_by(const duckdb::Expression& condition);

// False for `x IN (...)` as a value: a NULL in any row of the subquery affects its result.
[[nodiscard]] bool is_null_safe(const duckdb::LogicalComparisonJoin& join);
[[nodiscard]] bool is_in_all_sets(const duckdb::LogicalAggregate& clause, size_t group);

// A call of session(): the time, the gap and the key.
struct Session {
  const duckdb::Expression& time;
  Time gap;
  const duckdb::Expression& key;
  TimeColumn::Kind kind;  // which end of the session it gives
};
[[nodiscard]] std::optional<Session> session_of(const duckdb::Expression& expression);

// Throws if a call of session() is left in a plan that DuckDB is to run. Only an operator finds
// sessions.
void refuse_sessions(const duckdb::LogicalOperator& clause);

// Registers tumble(table, time, size), hop(table, time, slide, size) and session(table, time, gap,
// key), and the functions by which the planner knows their columns.
void add_window_functions(duckdb::Connection& connection);
// Lets the query of a view call its own copies of these macros. DuckDB would take a window over a
// view with the same kind of window for an endless recursion. `copies` counts them.
void copy_window_macros(duckdb::Connection& connection, duckdb::QueryNode& view, size_t& copies);

}  // namespace quorate::stream::kernel
