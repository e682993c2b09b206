// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/kernel/flink/relation.h"

#include <algorithm>
#include <map>

#include "base/format.h"
#include "programs/stream/kernel/time_column_tracker.h"

namespace quorate::stream::kernel {
namespace {

using FlinkRole = FlinkField::Role;

// The table option `keep` says how long a join retains the table's rows. If only one table of
// a join sets it, the other table gets this retention of 100 years, which stands for "forever".
constexpr Time kFlinkInfiniteRetention = Time{36'500} * 86'400 * 1'000'000;

// Returns the distinct field names, separated by commas. If `windowed` is true, the window's
// start and end are omitted.
std::string field_name_list(const FlinkFields& fields, bool windowed = false) {
  std::string list;
  for (auto field = fields.begin(); field != fields.end(); ++field) {
    if (!(windowed && field->is_window_bound()) &&
        std::ranges::find(fields, field->name, &FlinkField::name) == field) {
      add_item(list, field->name);
    }
  }
  return list;
}

size_t count_session_keys(const FlinkFields& fields) {
  std::set<std::string> names;
  for (const FlinkField& field : fields) {
    if (field.role == FlinkRole::kSessionKey) {
      names.insert(field.name);
    }
  }
  return names.size();
}

std::string partition_by(const std::string& list) {
  if (list.empty()) {
    return "";
  }
  return "PARTITION BY " + list;
}

// Returns the SQL for an aggregate call. AVG is written as SUM / COUNT, because Flink's AVG rounds
// the result to the type of its argument.
std::string flink_aggregate(const FlinkRelation::FunctionCall& call,
                            const std::string& window = "") {
  const std::string text = call.function + call.argument.name + call.suffix + ")" + window;
  if (call.finish) {
    return text;
  }
  if (text.starts_with("AVG")) {
    return str_format("CAST(SUM{} AS DOUBLE) / COUNT{}", text.substr(3), text.substr(3));
  }
  return str_format("CAST({} AS {})", text, call.type);
}

Time floor_millis(Time time) {
  return time - (time % kFlinkTimeUnitMicros + kFlinkTimeUnitMicros) % kFlinkTimeUnitMicros;
}

}  // namespace

size_t field_index(const FlinkFields& fields, const duckdb::ColumnBinding& column) {
  const auto found = std::ranges::find(fields, column, &FlinkField::binding);
  if (found == fields.end()) {
    throw_unsupported_in_flink("this correlated subquery");
  }
  return static_cast<size_t>(found - fields.begin());
}

FlinkColumnNamer names_of(const FlinkFields& fields) {
  return [&fields](const duckdb::ColumnBinding& column) {
    return fields[field_index(fields, column)].name;
  };
}

DuckDbCaller FlinkRelation::duckdb_caller() {
  if (window_ && window_->slide == 0) {  // no join may stand between sessions and their aggregation
    return call_duckdb_by_row;
  }
  return [this](const std::string& arguments) {
    const std::string result_column = new_name();
    select_ =
        str_format("SELECT *{}{}", flush_to_from_clause(), duckdb_join(arguments, result_column));
    return result_column;
  };
}

std::string FlinkRelation::translate(const duckdb::Expression& expression) {
  return flink_expression(expression, names_of(fields), duckdb_caller());
}

void FlinkRelation::clear_session_if_bound_used(const duckdb::Expression& expression) {
  duckdb::ExpressionIterator::VisitExpression<duckdb::BoundColumnRefExpression>(
      expression, [this](const duckdb::BoundColumnRefExpression& column) {
        if (fields[field_index(fields, column.Binding())].is_window_bound()) {
          clear_session();
        }
      });
}

size_t FlinkRelation::ensure_field_index(const duckdb::Expression& expression) {
  if (expression.GetExpressionClass() == duckdb::ExpressionClass::BOUND_COLUMN_REF) {
    return field_index(fields, expression.Cast<duckdb::BoundColumnRefExpression>().Binding());
  }
  clear_session_if_bound_used(expression);
  (void)add(translate(expression), flink_type_of(expression.GetReturnType()));
  if (const auto* const pack = as_call(expression, "struct_pack")) {
    for (const auto& member : pack->GetChildren()) {
      fields.back().members.push_back(
          flink_expression(*member, names_of(fields), call_duckdb_by_row));
    }
  }
  return fields.size() - 1;
}

FlinkField FlinkRelation::ensure_field(const duckdb::Expression& expression) {
  const size_t index = ensure_field_index(expression);
  return fields[index];
}

FlinkField FlinkRelation::add(const std::string& expression, std::string type) {
  fields.push_back({new_name(), std::move(type)});
  pending_expressions_ += str_format(", {} AS {}", expression, fields.back().name);
  return fields.back();
}

void FlinkRelation::flush() {
  if (!pending_expressions_.empty()) {
    select_ = str_format("SELECT *{} FROM ({})", std::exchange(pending_expressions_, {}), select_);
  }
}

std::string FlinkRelation::flush_to_from_clause() {
  flush();
  return str_format(" FROM ({})", select_);
}

void FlinkRelation::rename_fields() {
  std::map<std::string, std::string> names;
  std::string list;
  const auto select = [&](std::string& name) {
    if (!name.empty()) {
      const auto [entry, is_new] = names.emplace(name, new_name());
      add_item(list, is_new ? str_format("{} AS {}", name, entry->second) : "");
      name = entry->second;
    }
  };
  for (FlinkField& field : fields) {
    select(field.name);
    select(field.rowtime);
  }
  if (window_) {
    select(window_->begin);
    select(window_->end);
    select(window_->time);
  }
  select_ =
      str_format("SELECT {}{}", list.empty() ? "0 AS " + new_name() : list, flush_to_from_clause());
}

void FlinkRelation::clear_window() {
  window_.reset();
  for (FlinkField& field : fields) {
    field.role = FlinkRole::kPlain;
  }
}

void FlinkRelation::clear_session() {
  if (window_ && window_->slide == 0) {
    clear_window();
  }
}

void FlinkRelation::clear_rowtimes() {
  for (FlinkField& field : fields) {
    field.rowtime.clear();
    field.retention = 0;
  }
  if (window_) {
    window_->time.clear();
  }
}

// Adds a WHERE clause. Flink's optimizer could push it down below a session window, which would
// remove input rows and so change the sessions. clear_session() prevents that by turning the
// session's start and end into ordinary fields.
void FlinkRelation::filter(const std::string& condition) {
  clear_session();
  select_ = str_format("SELECT *{} WHERE {}", flush_to_from_clause(), condition);
}

std::string FlinkRelation::call_python(const std::string& name, const std::string& argument) {
  if (context_->is_view) {
    clear_window();
  }
  flush();
  const std::string arguments =
      flink_string("python " + name) + ", " + add(argument, "STRING").name;
  fields.pop_back();
  flush();
  const std::string result_column = duckdb_caller()(arguments);
  // A filter stays above the call if its fields seem to depend on the result.
  const std::string always_true = "COALESCE(CHAR_LENGTH(" + result_column + "), 0) >= 0";
  for (size_t i = 0; context_->is_view && i < fields.size(); ++i) {
    const FlinkField copy =
        add(str_format("CASE WHEN {} THEN {} END", always_true, fields[i].name), "");
    fields.pop_back();
    fields[i].name = copy.name;
  }
  return result_column;
}

void FlinkRelation::call_keyed(const std::string& name, const FlinkField& time,
                               const std::string& values) {
  if (is_updating_ || time.rowtime.empty() || time.offset != 0) {
    throw_unsupported_in_flink("a keyed function over rows that an earlier operator has buffered");
  }
  std::vector<FlinkKeyedStep>& steps = context_->query.keyed_steps;
  const std::string table = "$step" + std::to_string(context_->first_step + steps.size());
  steps.push_back(
      {table, name, str_format("SELECT {}, {}{}", time.name, values, flush_to_from_clause())});
  select_ = "SELECT * FROM " + flink_identifier(table);
  window_.reset();
  fields = {{.name = "`time`",
             .type = time.type,
             .rowtime = flink_identifier(kFlinkRowtime),
             .retention = time.retention},
            {"`result`", "STRING"}};
  rename_fields();
}

std::string FlinkRelation::unnest(const std::string& list, const duckdb::LogicalType& element) {
  clear_session();
  const FlinkField argument = add(list, "STRING");
  fields.pop_back();
  const std::string item = new_name();
  select_ = str_format("SELECT *{}{} WHERE {} IS NOT NULL", flush_to_from_clause(),
                       flink_async_join("`$elements`(" + argument.name + ")", item), item);
  return flink_member(item, 0, element);
}

// Adds a field for the start or the end of the window, depending on `role`. The field's `offset` is
// its distance from Flink's window_time column, which is one millisecond before the window's end.
FlinkField FlinkRelation::add_window_bound(FlinkRole role) {
  const bool is_end = role == FlinkRole::kWindowEnd;
  std::string shift;
  if (window_->shift != 0) {
    shift = " + " + flink_interval(window_->shift);
  }
  (void)add(str_format("CAST({}{} AS TIMESTAMP(6))", is_end ? window_->end : window_->begin, shift),
            "TIMESTAMP(6)");
  FlinkField& field = fields.back();
  field.role = role;
  field.rowtime = window_->slide > 0 ? window_->time : "";
  field.offset = window_->shift + kFlinkTimeUnitMicros - (is_end ? 0 : window_->size);
  return field;
}

// Flink assigns rows to windows by their rowtime (its event time attribute), but the query asks for
// windows over `time`, which is the rowtime plus time.offset. To compensate, Flink's windows are
// shifted back by that offset.
void FlinkRelation::add_window(const FlinkField& time, Time size, Time slide,
                               const FlinkFields& keys) {
  // Flink's planner merges a window into the aggregation above it. It then tries the same with an
  // earlier window, and crashes unless an expression uses that window's bounds.
  if (window_ && window_->slide > 0) {
    filter(str_format("({} < {}) IS NOT FALSE", window_->begin, window_->end));
  }
  clear_window();
  std::string partitions = field_name_list(keys);
  if (keys.size() > 1) {  // otherwise the second key would be an argument of the function
    partitions = "(" + partitions + ")";
  }
  std::string call = str_format("((SELECT *{}) {}, DESCRIPTOR({}), ", flush_to_from_clause(),
                                partition_by(partitions), time.rowtime);
  call += (slide > 0 && slide < size ? flink_interval(slide) + ", " : "") + flink_interval(size);
  if (slide > 0 && time.offset % slide != 0) {
    call += ", " + flink_interval((slide - time.offset % slide) % slide);
  }
  std::string function = "TUMBLE";
  if (slide == 0) {
    function = "SESSION";
  } else if (slide < size) {
    function = "HOP";
  }
  select_ = str_format("SELECT * FROM TABLE({}{}))", function, call);
  window_ = {size, slide, time.offset, "window_start", "window_end", "window_time"};
  for (FlinkField& field : fields) {
    if (std::ranges::count(keys, field.name, &FlinkField::name) > 0) {
      field.role = FlinkRole::kSessionKey;
    }
    // A session window (slide == 0) emits its rows only when the session closes. Their event times
    // are behind the watermark by then, so later operators cannot use them as event times.
    if (slide == 0) {
      field.rowtime = "";
    }
  }
  window_->key_count = count_session_keys(fields);
  rename_fields();
  (void)add_window_bound(FlinkRole::kWindowBegin);
  (void)add_window_bound(FlinkRole::kWindowEnd);
  flush();
  context_->query.has_session |= slide == 0;
  context_->query.window_delay += size + std::max(slide, slide == 0 ? size : 0);
}

bool FlinkRelation::is_windowed(const FlinkFields& keys) const {
  const bool has_plain_key = std::ranges::count(keys, FlinkRole::kPlain, &FlinkField::role) > 0;
  return window_ && std::ranges::any_of(keys, &FlinkField::is_window_bound) &&
         (window_->slide > 0 || (count_session_keys(keys) == window_->key_count && !has_plain_key));
}

// In SQL, an aggregate without GROUP BY returns a row even for empty input, but Flink emits nothing
// until a row arrives. So this adds one input row of NULLs, which the aggregates ignore.
void FlinkRelation::add_empty_input_row(const std::vector<FunctionCall>& calls) {
  std::string names;
  std::string nulls;
  for (const FunctionCall& call : calls) {
    add_item(names, call.argument.name);
    add_item(nulls, str_format("CAST(NULL AS {})", call.argument.type));
  }
  select_ = str_format("SELECT {}{} UNION ALL SELECT {}", names, flush_to_from_clause(), nulls);
  context_->query.has_permanent_state = true;
}

void FlinkRelation::group(const FlinkFields& keys, const std::vector<FunctionCall>& calls) {
  const bool is_final = is_windowed(keys);
  std::string groups = field_name_list(keys, is_final);
  if (is_final) {
    add_item(groups, window_->begin + ", " + window_->end);
    add_item(groups, window_->time);
  } else if (keys.empty()) {
    add_empty_input_row(calls);
  }
  std::string list = groups;
  fields = keys;
  for (const FunctionCall& call : calls) {
    fields.push_back({new_name(), call.type});
    add_item(list, str_format("{} AS {}", flink_aggregate(call), fields.back().name));
  }
  select_ = str_format("SELECT {}{}{}", list, flush_to_from_clause(),
                       groups.empty() ? "" : " GROUP BY " + groups);
  const std::optional<Window> window = window_;
  clear_rowtimes();
  window_ = window;
  for (size_t i = 0; is_final && i < keys.size(); ++i) {
    if (keys[i].is_window_bound()) {
      const FlinkField bound = add_window_bound(keys[i].role);
      fields.pop_back();
      fields[i] = bound;
      fields[i].binding = keys[i].binding;
    }
  }
  flush();
  if (!is_final || window_->slide == 0) {
    clear_window();
  }
  is_updating_ = !is_final;
  finish_calls(calls);
}

// REQUIRES: the last fields hold the results of Flink's functions.
void FlinkRelation::finish_calls(const std::vector<FunctionCall>& calls) {
  for (size_t i = 0; i < calls.size(); ++i) {
    const size_t index = fields.size() - calls.size() + i;
    if (calls[i].finish) {
      const FlinkField result_field =
          add(calls[i].finish(fields[index].name, duckdb_caller()), calls[i].type);
      fields.pop_back();
      fields[index] = result_field;
    }
  }
  flush();
}

void FlinkRelation::distinct(bool allows_delay) {
  const auto time =
      std::ranges::find_if(fields, [](const auto& field) { return !field.rowtime.empty(); });
  if (is_updating_ || is_windowed(fields)) {
    group(FlinkFields(fields), {});
  } else if (allows_delay && time != fields.end()) {
    // Deduplicate by grouping in windows of one millisecond. Windows bound the state, because Flink
    // frees each closed window. They are this short so that each result keeps the event time of its
    // input rows.
    const auto index = static_cast<size_t>(time - fields.begin());
    const FlinkField original_time = *time;
    context_->query.needs_event_time = true;
    add_window({.name = "", .rowtime = original_time.rowtime}, kFlinkTimeUnitMicros,
               kFlinkTimeUnitMicros);
    group(FlinkFields(fields), {});
    fields[index].rowtime = window_->time;
    fields[index].offset = original_time.offset;
    fields.resize(fields.size() - 2);
    clear_window();
  } else {
    deduplicate(FlinkFields(fields));
  }
}

void FlinkRelation::deduplicate(const FlinkFields& keys) {
  clear_window();
  keep_first_rows(field_name_list(keys), "PROCTIME()", 1);
  fields.pop_back();
}

void FlinkRelation::keep_first_rows(const std::string& partitions, const std::string& order,
                                    int64_t count) {
  flush();
  const FlinkField number = add(
      str_format("ROW_NUMBER() OVER ({} ORDER BY {})", partition_by(partitions), order), "BIGINT");
  select_ = str_format("SELECT *{} WHERE {} <= {}", flush_to_from_clause(), number.name, count);
  context_->query.has_permanent_state |= partitions.empty();
}

void FlinkRelation::top_n(const FlinkFields& partitions, const std::vector<SortField>& orders,
                          int64_t count) {
  clear_session();
  const bool is_final = is_windowed(partitions);
  std::string keys = field_name_list(partitions, is_final);
  add_item(keys, is_final ? window_->begin + ", " + window_->end : "");
  std::string order;
  for (const SortField& sort_field : orders) {
    add_item(order, sort_field.field.name + (sort_field.is_descending ? " DESC" : "") +
                        (sort_field.has_nulls_first ? " NULLS FIRST" : " NULLS LAST"));
  }
  // Flink 2.3 treats a top-1 query as a deduplication, and never retracts a row that it has
  // emitted. So if the result can change, ask for at least the top 2. The filter below drops the
  // extra row.
  keep_first_rows(keys, order, is_final ? count : std::max<int64_t>(count, 2));
  clear_rowtimes();
  if (is_final) {
    return;
  }
  // Hide the row number from Flink's optimizer. It would merge later filters on that number into
  // the top-n query, and then treat the query as a top-1 or reject it. So group by all fields, and
  // multiply the row number by COUNT(1), which is always 1. A filter on that product cannot be
  // pushed down.
  clear_window();
  group(FlinkFields(fields), {{"COUNT(", {"1"}, "BIGINT"}});
  const std::string number = fields.end()[-2].name + " * " + fields.back().name;
  fields.resize(fields.size() - 2);
  filter(add(number, "BIGINT").name + " <= " + std::to_string(count));
}

// Sorting uses MATCH_RECOGNIZE, with a pattern that matches every row. It is the only Flink clause
// that can sort a partition by further keys after the event time.
void FlinkRelation::sort(const FlinkFields& partitions, const std::vector<SortField>& orders) {
  const std::string& rowtime = orders.front().field.rowtime;
  clear_window();
  flush();
  std::string measures = "MATCH_ROWTIME() AS " + rowtime;
  for (FlinkField& field : fields) {
    field.rowtime = field.rowtime == rowtime ? rowtime : "";
    if (&*std::ranges::find(fields, field.name, &FlinkField::name) == &field &&
        std::ranges::count(partitions, field.name, &FlinkField::name) == 0) {
      add_item(measures, str_format("A.{} AS {}", field.name, field.name));
    }
  }
  const size_t field_count = fields.size();
  std::string order = rowtime;
  for (const SortField& sort_field : orders) {
    const std::string test = sort_field.has_nulls_first ? " IS NOT NULL" : " IS NULL";
    add_item(order, add(sort_field.field.name + test, "BOOLEAN").name);
    add_item(order, sort_field.field.name + (sort_field.is_descending ? " DESC" : ""));
  }
  // Pass the input as a CTE, because Flink's validator fails if MATCH_RECOGNIZE reads a subquery
  // that contains a join.
  const std::string input = flink_identifier("$unsorted" + std::to_string(++context_->name_count));
  select_ = str_format(
      "SELECT * FROM (WITH {} AS (SELECT {}, {}{}) SELECT * FROM {} MATCH_RECOGNIZE ({} ORDER BY "
      "{} MEASURES {} PATTERN (A) DEFINE A AS TRUE))",
      input, rowtime, field_name_list(fields), flush_to_from_clause(), input,
      partition_by(field_name_list(partitions)), order, measures);
  fields.resize(field_count);
}

void FlinkRelation::require_millis(const FlinkField& time) {
  const std::string micros = flink_call("epoch_us", R"("BIGINT")", {time.name});
  filter(flink_assertion(str_format("(MOD({}, 1000) = 0) IS NOT FALSE", micros),
                         "a session or a RANGE needs event times in whole milliseconds"));
}

void FlinkRelation::over(const std::vector<FunctionCall>& calls, const FlinkFields& partitions,
                         const FlinkField& time, const std::string& frame) {
  const std::string window = str_format(
      " OVER ({} ORDER BY {} {})", partition_by(field_name_list(partitions)), time.rowtime, frame);
  flush();
  clear_window();
  // OVER delays each row until the watermark passes `time`. Other event time columns may be behind
  // the watermark by then, so they are no longer usable.
  for (FlinkField& field : fields) {
    if (field.rowtime != time.rowtime) {
      field.rowtime = "";
    }
  }
  for (const FunctionCall& call : calls) {
    (void)add(flink_aggregate(call, window), call.type);
  }
  flush();
  finish_calls(calls);
  context_->query.has_permanent_state |= partitions.empty();
  context_->query.needs_event_time = true;
}

void FlinkRelation::limit(uint64_t count, uint64_t offset) {
  // With an offset, the LIMIT operator of Flink 2.3 misses some retractions.
  if (offset > 0 && is_updating_) {
    throw_unsupported_in_flink("OFFSET without ORDER BY, if its input has updates");
  }
  clear_window();
  clear_rowtimes();
  select_ = str_format("SELECT *{} LIMIT {} OFFSET {}", flush_to_from_clause(), count, offset);
  context_->query.has_permanent_state = true;
}

// Converts the table option `keep`, which says how long a join retains the table's rows, into
// the bounds of an interval join. A row with event time t can match rows of the other table up to
// event time t + keep. Returns nullopt if neither table sets the option.
std::optional<FlinkRelation::IntervalJoinBounds> FlinkRelation::retention_bounds(
    const FlinkRelation& right) const {
  const auto find_time_field = [](const FlinkFields& candidates) {
    const auto best = std::ranges::max_element(candidates, {}, [](const FlinkField& field) {
      return field.rowtime.empty() ? -1 : field.retention;
    });
    return static_cast<size_t>(best - candidates.begin());
  };
  if (fields.empty() || right.fields.empty()) {
    return std::nullopt;
  }
  const IntervalJoinBounds bounds{find_time_field(fields), find_time_field(right.fields)};
  const FlinkField& first = fields[bounds.left];
  const FlinkField& second = right.fields[bounds.right];
  if (first.retention == 0 && second.retention == 0) {
    return std::nullopt;
  }
  if (first.rowtime.empty() || second.rowtime.empty()) {
    throw_unsupported_in_flink(
        "the table option 'keep' in a join where one side has no event time");
  }
  return IntervalJoinBounds{bounds.left, bounds.right,
                            second.retention > 0 ? -second.retention : -kFlinkInfiniteRetention,
                            first.retention > 0 ? first.retention : kFlinkInfiniteRetention};
}

void FlinkRelation::merge_order_dependent(const FlinkRelation& other) {
  for (const std::string& step : other.order_dependent_steps_) {
    if (!order_dependent_steps_.insert(step).second) {
      throw_unsupported_in_flink(
          step +
          " in this query. Flink would compute that step twice, and its two results "
          "could differ. Order the rows by all of their columns, or use two jobs");
    }
  }
}

void FlinkRelation::join(FlinkRelation right, Join join) {
  merge_order_dependent(right);
  const bool are_inputs_append_only = !is_updating_ && !right.is_updating_;
  bool is_window_join = false;
  for (const JoinKey& key : join.keys) {
    const FlinkField& first = fields[key.left];
    const FlinkField& second = right.fields[key.right];
    is_window_join |= first.is_window_bound() && first.role == second.role &&
                      window_->is_compatible_with(*right.window_);
    if (!join.interval && !first.rowtime.empty() && !second.rowtime.empty()) {
      join.interval = {key.left, key.right, first.offset - second.offset,
                       first.offset - second.offset};
    }
  }
  const bool is_inner = join.type == "INNER";
  const bool keeps_rowtimes = is_inner && !is_window_join && join.interval;
  if (is_window_join) {
    join.interval.reset();
  } else if (are_inputs_append_only && is_inner && !join.interval && !join.ignores_retention) {
    join.interval = retention_bounds(right);
    context_->query.has_permanent_state |= !join.interval;
  }
  const bool drops_nulls =
      keeps_rowtimes && std::ranges::none_of(join.keys, &JoinKey::matches_null);
  context_->query.needs_event_time |= join.interval && !drops_nulls;
  join_rows(right, join, is_window_join);
  // An outer interval join may emit unmatched rows one millisecond behind the watermark. Later
  // operators would see them as late, so the time columns can no longer serve as event times.
  if (!keeps_rowtimes) {
    clear_rowtimes();
  }
  if (join.type == "FULL") {
    clear_window();
  }
  is_updating_ = !are_inputs_append_only || (!is_inner && !is_window_join && !join.interval);
  context_->query.has_permanent_state |= is_updating_ && join.keys.empty();
}

void FlinkRelation::join_rows(FlinkRelation& right, const Join& join, bool windowed) {
  for (FlinkRelation* const side : {this, &right}) {
    size_t time_index = 0;
    if (join.interval) {
      time_index = side == this ? join.interval->left : join.interval->right;
    }
    const FlinkFields original_fields = side->fields;
    side->clear_rowtimes();
    for (size_t i = 0; join.interval && i < original_fields.size(); ++i) {
      if (original_fields[i].rowtime == original_fields[time_index].rowtime) {
        side->fields[i] = original_fields[i];
      }
    }
    if (!windowed) {
      side->clear_window();
    }
    side->rename_fields();
  }
  std::string on_condition = "TRUE";
  if (windowed) {
    on_condition = str_format("{} = {} AND {} = {}", window_->begin, right.window_->begin,
                              window_->end, right.window_->end);
  }
  for (const JoinKey& key : join.keys) {
    on_condition += str_format(" AND {}{}{}", fields[key.left].name,
                               key.matches_null ? " IS NOT DISTINCT FROM " : " = ",
                               right.fields[key.right].name);
  }
  if (const auto& interval = join.interval) {
    // Flink truncates event times (rowtimes) to milliseconds, so widen the interval by 1 ms at each
    // end. The other join conditions compare the exact times.
    const std::string& left = fields[interval->left].rowtime;
    on_condition +=
        str_format(" AND {} BETWEEN {} + {} AND {} + {}", right.fields[interval->right].rowtime,
                   left, flink_interval(floor_millis(interval->lower) - kFlinkTimeUnitMicros), left,
                   flink_interval(floor_millis(interval->upper) + kFlinkTimeUnitMicros));
  }
  const std::optional<Window> window = join.type == "RIGHT" ? right.window_ : window_;
  if (join.type != "INNER") {  // an unmatched row has NULL for the other side's window bounds
    (join.type == "RIGHT" ? *this : right).clear_window();
  }
  window_ = window;
  fields.append_range(right.fields);
  if (join.condition) {
    on_condition += join.condition(fields);
  }
  select_ = str_format("SELECT *{} {} JOIN ({}) ON {}", flush_to_from_clause(), join.type,
                       right.select_, on_condition);
}

FlinkRelation FlinkRelation::union_all(std::vector<FlinkRelation> inputs) {
  FlinkRelation combined = inputs.front();
  combined.order_dependent_steps_.clear();
  for (const FlinkRelation& input : inputs) {
    combined.merge_order_dependent(input);
    combined.is_updating_ |= input.is_updating_;
    if (!combined.window_ || !input.window_ ||
        !combined.window_->is_compatible_with(*input.window_)) {
      combined.clear_window();
    }
    for (size_t i = 0; i < combined.fields.size(); ++i) {
      FlinkField& field = combined.fields[i];
      const FlinkField& other = input.fields[i];
      if (field.role != other.role) {
        field.role = FlinkRole::kPlain;
      }
      field.is_comparable &= other.is_comparable;
      const bool has_same_rowtime = !other.rowtime.empty() && field.offset == other.offset;
      if (!has_same_rowtime) {
        field.rowtime = "";
      }
      if (!has_same_rowtime || field.retention != other.retention) {
        field.retention = 0;
      }
    }
  }
  for (FlinkField& field : combined.fields) {
    field.name = combined.new_name();
    field.rowtime = field.rowtime.empty() ? "" : combined.new_name();
  }
  combined.select_.clear();
  combined.pending_expressions_.clear();
  for (FlinkRelation& input : inputs) {
    std::string list;
    for (size_t i = 0; i < combined.fields.size(); ++i) {
      const FlinkField& field = combined.fields[i];
      add_item(list, str_format("{} AS {}", input.fields[i].name, field.name));
      add_item(list, field.rowtime.empty()
                         ? ""
                         : str_format("{} AS {}", input.fields[i].rowtime, field.rowtime));
    }
    add_item(list, combined.window_ ? input.window_->begin + ", " + input.window_->end : "");
    combined.select_ += (combined.select_.empty() ? "SELECT " : " UNION ALL SELECT ") + list +
                        input.flush_to_from_clause();
  }
  if (combined.window_) {
    combined.window_->time.clear();
  }
  return combined;
}

std::string FlinkRelation::result_sql() {
  std::string list;
  for (size_t i = 0; i < fields.size(); ++i) {
    add_item(list, str_format("{} AS r{}", fields[i].name, i));
  }
  return str_format("SELECT {}{}", list, flush_to_from_clause());
}

std::string FlinkRelation::view_result_sql(std::optional<size_t> time) {
  if (!order_dependent_steps_.empty()) {
    throw_unsupported_in_flink(*order_dependent_steps_.begin() +
                               " in a materialized view without a connector");
  }
  if (time && !fields[*time].rowtime.empty() && fields[*time].offset == 0) {
    context_->query.event_time = time;
    fields.push_back({fields[*time].rowtime});
  }
  return result_sql();
}

}  // namespace quorate::stream::kernel
