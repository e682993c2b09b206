// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/kernel/time_column_tracker.h"

#include <algorithm>
#include <duckdb/parser/expression/function_expression.hpp>
#include <duckdb/parser/expression/subquery_expression.hpp>
#include <duckdb/parser/tableref/table_function_ref.hpp>

#include "base/format.h"

namespace quorate::stream::kernel {
namespace {

constexpr const char* kIsTimeFunction = "stream_is_time";              // takes (time)
constexpr const char* kWindowBeginFunction = "stream_window_begin";    // takes (time, slide)
constexpr const char* kWindowEndFunction = "stream_window_end";        // takes (begin, size)
constexpr const char* kWindowBeginsFunction = "stream_window_begins";  // takes (pane, slide, size)
constexpr const char* kSessionBeginFunction = "stream_session_begin";  // takes (time, gap, key)
constexpr const char* kSessionEndFunction = "stream_session_end";      // takes (time, gap, key)

constexpr const char* kNeedsStreamError =
    "this window needs a stream with an event time of type TIMESTAMP. Apply it before any join, to "
    "a table that has a connector";

struct WindowMacro {
  const char* name;
  const char* parameters;
  const char* columns;  // the SELECT items that it adds to the source's columns
  bool has_end;         // if false, window_end is computed as window_start + size
};
constexpr WindowMacro kWindowMacros[] = {
    {"tumble", "size", "stream_window_begin(event_time, size) AS window_start", false},
    {"hop", "slide, size",
     "unnest(stream_window_begins(stream_window_begin(event_time, slide), slide, size)) "
     "AS window_start",
     false},
    {"session", "gap, key",
     "stream_session_begin(event_time, gap, key) AS window_start, "
     "stream_session_end(event_time, gap, key) AS window_end",
     true}};

using duckdb::DataChunk;
using duckdb::ExpressionState;
using duckdb::interval_t;
using duckdb::LogicalType;
using duckdb::timestamp_t;
using duckdb::Vector;

Time interval_micros(interval_t interval) {
  const Time length = duckdb::Interval::GetMicro(interval);
  if (interval.months != 0 || length <= 0) {
    throw duckdb::InvalidInputException(
        "a window must have a fixed length above zero, for example INTERVAL 10 SECOND");
  }
  return length;
}

Time floor_to(Time time, Time length) {
  const Time rest = time % length;
  return time - (rest < 0 ? rest + length : rest);
}

// Caches the conversion of a window size to microseconds. The size is constant, but DuckDB
// passes it with each row.
class WindowSizeCache {
 public:
  Time get(interval_t interval) {
    const bool is_known = micros_ != 0 && interval.micros == last_.micros &&
                          interval.days == last_.days && interval.months == last_.months;
    if (!is_known) {
      micros_ = interval_micros(interval);
      last_ = interval;
    }
    return micros_;
  }

 private:
  interval_t last_ = {};
  Time micros_ = 0;
};

// If all rows are in the same window, returns its start.
std::optional<timestamp_t> common_window_begin(DataChunk& input) {
  if (input.size() == 0 || input.data[1].GetVectorType() != duckdb::VectorType::CONSTANT_VECTOR ||
      duckdb::ConstantVector::IsNull(input.data[1])) {
    return std::nullopt;
  }
  duckdb::UnifiedVectorFormat format;
  input.data[0].ToUnifiedFormat(format);
  const auto* times = duckdb::UnifiedVectorFormat::GetData<timestamp_t>(format);
  const timestamp_t first = times[format.sel->get_index(0)];
  if (format.validity.CanHaveNull() || !first.IsFinite()) {
    return std::nullopt;
  }
  const Time length = interval_micros(input.GetValue(1, 0).GetValue<interval_t>());
  const Time begin = floor_to(first.value, length);
  const Time end = begin + length;
  bool is_common = true;
  for (duckdb::idx_t row = 0; row < input.size(); ++row) {
    const Time time = times[format.sel->get_index(row)].value;
    is_common &= begin <= time && time < end;
  }
  if (!is_common) {
    return std::nullopt;
  }
  return timestamp_t(begin);
}

// Computes the start of each row's window. Two common cases are fast: the whole batch is in one
// window, or a row is in the same window as the previous row.
void window_begin(DataChunk& input, ExpressionState&, Vector& result) {
  if (const auto begin = common_window_begin(input)) {
    result.Reference(duckdb::Value::TIMESTAMP(*begin), duckdb::count_t(input.size()));
    return;
  }
  WindowSizeCache slide;
  Time begin = 0;
  Time end = 0;
  duckdb::BinaryExecutor::Execute<timestamp_t, interval_t, timestamp_t>(
      input.data[0], input.data[1], result, [&](timestamp_t time, interval_t interval) {
        const Time length = slide.get(interval);
        if (!time.IsFinite()) {
          return time;
        }
        if (time.value < begin || time.value >= end || end - begin != length) {
          begin = floor_to(time.value, length);
          end = begin + length;
        }
        return timestamp_t(begin);
      });
}

void window_end(DataChunk& input, ExpressionState&, Vector& result) {
  WindowSizeCache size;
  duckdb::BinaryExecutor::Execute<timestamp_t, interval_t, timestamp_t>(
      input.data[0], input.data[1], result, [&](timestamp_t begin, interval_t interval) {
        const Time length = size.get(interval);
        return begin.IsFinite() ? timestamp_t(begin.value + length) : begin;
      });
}

void is_finite_time(DataChunk& input, ExpressionState&, Vector& result) {
  duckdb::UnaryExecutor::Execute<timestamp_t, bool>(
      input.data[0], result, [](timestamp_t time) { return time.IsFinite(); });
}

// hop() divides time into slices as long as the slide (panes), and each pane belongs to several
// windows. This lists the start times of the windows that contain a given pane. This function runs
// only for ordinary tables. For streams, Planner::plan_panes() replaces the call.
void window_begins(DataChunk& input, ExpressionState&, Vector& result) {
  for (duckdb::idx_t row = 0; row < input.size(); ++row) {
    const duckdb::Value pane = input.GetValue(0, row);
    duckdb::vector<duckdb::Value> begins;
    if (!pane.IsNull()) {
      const Time slide = interval_micros(input.GetValue(1, row).GetValue<interval_t>());
      const Time size = interval_micros(input.GetValue(2, row).GetValue<interval_t>());
      const Time last = pane.GetValue<timestamp_t>().value;
      for (Time begin = last - size + slide; begin <= last; begin += slide) {
        begins.push_back(duckdb::Value::TIMESTAMP(timestamp_t(begin)));
      }
    }
    result.SetValue(row, duckdb::Value::LIST(LogicalType::TIMESTAMP, std::move(begins)));
  }
}

void throw_stream_only(DataChunk&, ExpressionState&, Vector&) {
  throw duckdb::InvalidInputException(kNeedsStreamError);
}

Time constant_length(const duckdb::Expression& expression) {
  if (expression.GetExpressionClass() != duckdb::ExpressionClass::BOUND_CONSTANT) {
    throw duckdb::BinderException("the size of a window must be a constant");
  }
  return interval_micros(expression.Cast<duckdb::BoundConstantExpression>()
                             .GetValue()
                             .DefaultCastAs(LogicalType::INTERVAL)
                             .GetValue<interval_t>());
}

const duckdb::ColumnBinding* as_column(const duckdb::Expression& expression) {
  if (expression.GetExpressionClass() != duckdb::ExpressionClass::BOUND_COLUMN_REF) {
    return nullptr;
  }
  return &expression.Cast<duckdb::BoundColumnRefExpression>().Binding();
}

bool is_window_begin(const duckdb::Expression& expression) {
  bool found = false;
  duckdb::ExpressionIterator::VisitExpression<duckdb::BoundFunctionExpression>(
      expression, [&found](const duckdb::BoundFunctionExpression& call) {
        found |= as_call(call, kWindowBeginFunction) || as_call(call, kWindowBeginsFunction);
      });
  return found;
}

// Creates the SQL macro for tumble(), hop() or session(). It drops any window_start and window_end
// columns of its source, which would otherwise hide the new columns of the same names.
void create_macro(duckdb::Connection& connection, const WindowMacro& macro,
                  const std::string& name) {
  std::string query = str_format(
      "SELECT COLUMNS(lambda stream_column: lower(stream_column) NOT IN ('window_start', "
      "'window_end')), {} FROM query_table(source)",
      macro.columns);
  if (!macro.has_end) {
    query = str_format(
        "SELECT *, stream_window_end(window_start, size) AS window_end FROM ({} WHERE "
        "stream_is_time(event_time))",
        query);
  }
  connection
      .Query(str_format("CREATE MACRO {}(source, event_time, {}) AS TABLE {}", name,
                        macro.parameters, query))
      ->ThrowIfError();
}

}  // namespace

const duckdb::BoundFunctionExpression* as_call(const duckdb::Expression& expression,
                                               const char* name) {
  if (expression.GetExpressionClass() != duckdb::ExpressionClass::BOUND_FUNCTION) {
    return nullptr;
  }
  const auto& call = expression.Cast<duckdb::BoundFunctionExpression>();
  return call.Function().GetName() == name ? &call : nullptr;
}

void TimeColumnTracker::keep_only_window(const std::string& window_id,
                                         const duckdb::vector<duckdb::ColumnBinding>& columns) {
  for (const auto& column : columns) {
    if (const auto time = find(column);
        time && time->is_window_bound() && time->window_id != window_id) {
      times_.erase(column);
    }
  }
}

std::optional<TimeColumn> TimeColumnTracker::find(const duckdb::ColumnBinding& column) const {
  const auto found = times_.find(column);
  if (found == times_.end()) {
    return std::nullopt;
  }
  return found->second;
}

std::optional<TimeColumn> TimeColumnTracker::find(const duckdb::Expression& expression) const {
  if (const auto* column = as_column(expression)) {
    return find(*column);
  }
  if (const auto* call = as_call(expression, kWindowBeginFunction)) {
    const auto time = find_column_ref(*call->GetChildren()[0]);
    if (!time || time->kind == TimeColumn::Kind::kSessionKey) {
      throw duckdb::BinderException(
          "a window must use the event time of its source, which is the column named in the "
          "table's option watermark");
    }
    const Time slide = constant_length(*call->GetChildren()[1]);
    // Windows can be nested: an outer window may use the start or end column of an inner window as
    // its time. The inner window emits its rows only when it closes. So the outer window must not
    // close before the inner window does, or those rows would be late.
    const bool arrives_before_close = time->kind == TimeColumn::Kind::kEventTime ||
                                      (time->is_window_bound() && !time->is_session_bound() &&
                                       (time->kind == TimeColumn::Kind::kWindowEnd ||
                                        (!time->is_sliding && slide % time->size == 0)));
    if (!arrives_before_close) {
      // This window is computed over the results of another window, which could arrive after this
      // one has closed. So treat its start as an ordinary column, not as a window bound.
      return std::nullopt;
    }
    return TimeColumn{TimeColumn::Kind::kWindowBegin, slide, slide,
                      as_column(*call->GetChildren()[0])->ToString()};
  }
  if (const auto* call = as_call(expression, kWindowEndFunction)) {
    auto begin = find(*call->GetChildren()[0]);
    if (begin && begin->kind == TimeColumn::Kind::kWindowBegin) {
      begin->kind = TimeColumn::Kind::kWindowEnd;
      return begin;
    }
  }
  if (const auto* call = as_call(expression, kWindowBeginsFunction)) {
    auto pane = find(*call->GetChildren()[0]);
    const Time size = constant_length(*call->GetChildren()[2]);
    if (pane && size % pane->slide != 0) {
      throw duckdb::BinderException("hop(): the size must be a multiple of the slide");
    }
    if (pane) {
      pane->size = size;
      pane->is_sliding = true;
    }
    return pane;
  }
  return std::nullopt;
}

std::optional<TimeColumn> TimeColumnTracker::find_column_ref(
    const duckdb::Expression& expression) const {
  const auto* column = as_column(expression);
  if (!column) {
    return std::nullopt;
  }
  return find(*column);
}

bool TimeColumnTracker::is_event_time(const duckdb::ColumnBinding& column) const {
  const auto time = find(column);
  return time && time->kind == TimeColumn::Kind::kEventTime;
}

bool TimeColumnTracker::computes_with_pane(const duckdb::Expression& expression) const {
  if (find(expression) && !as_call(expression, kWindowBeginFunction)) {
    return false;
  }
  bool found = false;
  duckdb::ExpressionIterator::VisitExpression<duckdb::BoundColumnRefExpression>(
      expression, [&](const duckdb::BoundColumnRefExpression& column) {
        const auto time = find(column.Binding());
        found = found || (time && time->is_pane_bound());
      });
  return found;
}

bool TimeColumnTracker::is_window_bound(const duckdb::Expression& expression) const {
  const auto time = find_column_ref(expression);
  return time && time->is_window_bound();
}

// Returns true if rows with equal `keys` belong to windows that close at the same time. For session
// windows, the end column guarantees that. The start column does so only together with the
// session's key, because sessions of different keys may start together but end at different times.
bool TimeColumnTracker::includes_window_bound(
    const duckdb::vector<duckdb::unique_ptr<duckdb::Expression>>& keys) const {
  bool has_begin = false;
  bool has_key = false;
  for (const auto& key : keys) {
    const auto time = find_column_ref(*key);
    if (!time || time->is_nullable) {
      continue;
    }
    if (time->is_session_bound() && time->kind == TimeColumn::Kind::kWindowBegin) {
      has_begin = true;
    } else if (time->is_window_bound()) {
      return true;
    }
    has_key = has_key || time->kind == TimeColumn::Kind::kSessionKey;
  }
  return has_begin && has_key;
}

bool TimeColumnTracker::joins_by_window(const duckdb::LogicalComparisonJoin& join) const {
  const auto compares_windows = [&](const duckdb::JoinCondition& condition) {
    if (!condition.IsComparison() || !is_window_bound(condition.GetLHS()) ||
        !is_window_bound(condition.GetRHS())) {
      return false;
    }
    const TimeColumn left = *find(condition.GetLHS());
    const TimeColumn right = *find(condition.GetRHS());
    const duckdb::ExpressionType type = condition.GetComparisonType();
    return left.kind == right.kind && (type == duckdb::ExpressionType::COMPARE_EQUAL ||
                                       (type == duckdb::ExpressionType::COMPARE_NOT_DISTINCT_FROM &&
                                        !left.is_nullable && !right.is_nullable));
  };
  return is_null_safe(join) && std::ranges::any_of(join.conditions, compares_windows);
}

// Tracks time columns (such as the event time or window_start) through `op`. If expression i
// only copies a time column, output column i is recorded as the same kind of time column.
void TimeColumnTracker::propagate(
    duckdb::LogicalOperator& op,
    const duckdb::vector<duckdb::unique_ptr<duckdb::Expression>>& expressions) {
  const auto columns = op.GetColumnBindings();
  for (size_t i = 0; i < expressions.size() && i < columns.size(); ++i) {
    if (const auto time = find_column_ref(*expressions[i])) {
      times_[columns[i]] = *time;
    }
  }
}

// Marks the time columns that an outer join can set to NULL. Such a column no longer identifies a
// window, because it is NULL in every unmatched row, whichever window the row came from.
void TimeColumnTracker::mark_nullable(duckdb::LogicalComparisonJoin& join) {
  using duckdb::JoinType;
  const JoinType type = join.join_type;
  const bool is_nullable[] = {
      type == JoinType::RIGHT || type == JoinType::OUTER,
      type == JoinType::LEFT || type == JoinType::OUTER || type == JoinType::SINGLE};
  for (size_t side = 0; side < 2; ++side) {
    for (const auto& column : join.children[side]->GetColumnBindings()) {
      if (is_nullable[side] && find(column)) {
        times_[column].is_nullable = true;
      }
    }
  }
}

bool TimeColumnTracker::is_computable_per_window(duckdb::LogicalOperator& op,
                                                 const IsInput& is_input) {
  if (is_input(op)) {
    return true;
  }
  for (auto& child : op.children) {
    if (!is_computable_per_window(*child, is_input)) {
      return false;
    }
  }
  switch (op.type) {
    case duckdb::LogicalOperatorType::LOGICAL_FILTER:
    case duckdb::LogicalOperatorType::LOGICAL_UNNEST:
    case duckdb::LogicalOperatorType::LOGICAL_ORDER_BY: return true;
    case duckdb::LogicalOperatorType::LOGICAL_PROJECTION:
      propagate(op, op.expressions);
      // If the projection assigns rows to new windows, one of those may span several input windows.
      // The query then cannot be computed separately for each input window.
      return std::ranges::none_of(
          op.expressions, [](const auto& candidate) { return is_window_begin(*candidate); });
    case duckdb::LogicalOperatorType::LOGICAL_AGGREGATE_AND_GROUP_BY: {
      const auto& aggregate = op.Cast<duckdb::LogicalAggregate>();
      duckdb::vector<duckdb::unique_ptr<duckdb::Expression>> groups;
      for (size_t i = 0; i < aggregate.groups.size(); ++i) {
        if (is_in_all_grouping_sets(aggregate, i)) {
          groups.push_back(aggregate.groups[i]->Copy());
        } else {
          groups.push_back(duckdb::make_uniq<duckdb::BoundConstantExpression>(duckdb::Value()));
        }
      }
      propagate(op, groups);
      return includes_window_bound(groups);
    }
    case duckdb::LogicalOperatorType::LOGICAL_COMPARISON_JOIN:
      mark_nullable(op.Cast<duckdb::LogicalComparisonJoin>());
      return joins_by_window(op.Cast<duckdb::LogicalComparisonJoin>());
    case duckdb::LogicalOperatorType::LOGICAL_DISTINCT:
      return includes_window_bound(op.Cast<duckdb::LogicalDistinct>().distinct_targets);
    case duckdb::LogicalOperatorType::LOGICAL_WINDOW:
      return std::ranges::all_of(op.expressions, [&](const auto& expression) {
        return includes_window_bound(
            expression->template Cast<duckdb::BoundWindowExpression>().Partitions());
      });
    default: return false;
  }
}

std::optional<ShiftedColumn> as_shifted_column(const duckdb::Expression& expression) {
  if (const auto* column = as_column(expression)) {
    return ShiftedColumn{*column};
  }
  const auto* const addition = as_call(expression, "+");
  const auto* const call = addition ? addition : as_call(expression, "-");
  if (call == nullptr || call->GetChildren().size() != 2 ||
      call->GetReturnType() != LogicalType::TIMESTAMP) {
    return std::nullopt;
  }
  const duckdb::Expression& length = *call->GetChildren()[1];
  auto shift = as_shifted_column(*call->GetChildren()[0]);
  if (!shift || length.GetExpressionClass() != duckdb::ExpressionClass::BOUND_CONSTANT ||
      length.GetReturnType() != LogicalType::INTERVAL) {
    return std::nullopt;
  }
  const duckdb::Value& value = length.Cast<duckdb::BoundConstantExpression>().GetValue();
  if (value.IsNull() || value.GetValue<interval_t>().months != 0) {
    return std::nullopt;
  }
  shift->offset += (addition ? 1 : -1) * duckdb::Interval::GetMicro(value.GetValue<interval_t>());
  return shift;
}

const duckdb::ColumnBinding* null_time_filter_column(const duckdb::Expression& condition) {
  const auto* const call = as_call(condition, kIsTimeFunction);
  if (call && call->GetChildren()[0]->GetReturnType() == LogicalType::TIMESTAMP) {
    return as_column(*call->GetChildren()[0]);
  }
  return nullptr;
}

bool is_null_safe(const duckdb::LogicalComparisonJoin& join) {
  return join.join_type != duckdb::JoinType::MARK ||
         std::ranges::all_of(join.conditions, [](const auto& condition) {
           return condition.IsComparison() && condition.GetComparisonType() ==
                                                  duckdb::ExpressionType::COMPARE_NOT_DISTINCT_FROM;
         });
}

bool is_in_all_grouping_sets(const duckdb::LogicalAggregate& aggregate, size_t group) {
  return std::ranges::all_of(aggregate.grouping_sets, [group](const auto& set) {
    return set.contains(duckdb::ProjectionIndex(group));
  });
}

void refuse_sessions(const duckdb::LogicalOperator& op) {
  for (const auto& expression : op.expressions) {
    if (session_of(*expression)) {
      throw duckdb::BinderException(kNeedsStreamError);
    }
  }
  for (const auto& child : op.children) {
    refuse_sessions(*child);
  }
}

std::optional<SessionWindowCall> session_of(const duckdb::Expression& expression) {
  for (const auto& [name, kind] : {std::pair(kSessionBeginFunction, TimeColumn::Kind::kWindowBegin),
                                   std::pair(kSessionEndFunction, TimeColumn::Kind::kWindowEnd)}) {
    if (const auto* call = as_call(expression, name)) {
      const auto& arguments = call->GetChildren();
      return SessionWindowCall{*arguments[0], constant_length(*arguments[1]), *arguments[2], kind};
    }
  }
  return std::nullopt;
}

void add_window_functions(duckdb::Connection& connection) {
  const auto add = [&](const char* name, duckdb::vector<LogicalType> arguments,
                       const LogicalType& result, const duckdb::scalar_function_t& function) {
    duckdb::CreateScalarFunctionInfo info(
        duckdb::ScalarFunction(name, std::move(arguments), result, function));
    connection.context->RegisterFunction(info);
  };
  add(kWindowBeginFunction, {LogicalType::TIMESTAMP, LogicalType::INTERVAL}, LogicalType::TIMESTAMP,
      window_begin);
  add(kIsTimeFunction, {LogicalType::TIMESTAMP}, LogicalType::BOOLEAN, is_finite_time);
  // These overloads accept any other type and fail with kNeedsStreamError, which is a more helpful
  // message than DuckDB's "no such function".
  add(kIsTimeFunction, {LogicalType::ANY}, LogicalType::BOOLEAN, throw_stream_only);
  add(kWindowBeginFunction, {LogicalType::ANY, LogicalType::INTERVAL}, LogicalType::TIMESTAMP,
      throw_stream_only);
  add(kWindowEndFunction, {LogicalType::TIMESTAMP, LogicalType::INTERVAL}, LogicalType::TIMESTAMP,
      window_end);
  add(kWindowBeginsFunction, {LogicalType::TIMESTAMP, LogicalType::INTERVAL, LogicalType::INTERVAL},
      LogicalType::LIST(LogicalType::TIMESTAMP), window_begins);
  for (const char* name : {kSessionBeginFunction, kSessionEndFunction}) {
    add(name, {LogicalType::TIMESTAMP, LogicalType::INTERVAL, LogicalType::ANY},
        LogicalType::TIMESTAMP, throw_stream_only);
  }
  for (const WindowMacro& macro : kWindowMacros) {
    create_macro(connection, macro, macro.name);
  }
}

void copy_window_macros(duckdb::Connection& connection, duckdb::QueryNode& view,
                        size_t& copy_count) {
  const auto visit_subqueries = [&](duckdb::unique_ptr<duckdb::ParsedExpression>& expression) {
    duckdb::ParsedExpressionIterator::VisitExpressionMutable<duckdb::SubqueryExpression>(
        *expression, [&](duckdb::SubqueryExpression& subquery) {
          copy_window_macros(connection, *subquery.SubqueryMutable()->node, copy_count);
        });
  };
  const auto visit_table = [&](duckdb::TableRef& table) {
    if (table.type != duckdb::TableReferenceType::TABLE_FUNCTION) {
      return;
    }
    auto& call =
        table.Cast<duckdb::TableFunctionRef>().function->Cast<duckdb::FunctionExpression>();
    for (const WindowMacro& macro : kWindowMacros) {
      if (call.FunctionName() == macro.name) {
        const std::string name = "stream_window_" + std::to_string(++copy_count);
        create_macro(connection, macro, name);
        call.SetFunctionName(name);
      }
    }
  };
  duckdb::ParsedExpressionIterator::EnumerateQueryNodeChildren(view, visit_subqueries, visit_table);
}

}  // namespace quorate::stream::kernel
