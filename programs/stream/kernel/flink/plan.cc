// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/kernel/flink/plan.h"

#include <duckdb/planner/expression_binder.hpp>

#include <algorithm>

#include "base/crc.h"
#include "base/format.h"
#include "programs/stream/kernel/flink/aggregate.h"
#include "programs/stream/kernel/flink/fallback.h"
#include "programs/stream/kernel/flink/python.h"
#include "programs/stream/kernel/flink/relation.h"
#include "programs/stream/kernel/function_statement.h"
#include "programs/stream/kernel/planner.h"
#include "programs/stream/kernel/program_body.h"
#include "programs/stream/kernel/rewrite.h"

namespace quorate::stream::kernel {
namespace {

using FlinkExpressions = duckdb::vector<duckdb::unique_ptr<duckdb::Expression>>;

// The maximum ratio of size to slide for a sliding window whose time column is not a rowtime
// (Flink's event time attribute). Such a window becomes a UNION ALL with one branch per slide.
constexpr Time kFlinkSlidesMax = 60;
// The maximum size of an ordinary (non-stream) table as JSON. It travels in the job's parameters,
// of which each operator gets a copy.
constexpr size_t kFlinkTableBytesMax = 1 << 20;
// The maximum number of rows with the same join key in an ordinary table. The join becomes a UNION
// ALL with one branch per possible match.
constexpr size_t kFlinkMatchesMax = 32;
// Rows are numbered with Flink's top-n query, which needs a limit n. This limit keeps all rows.
constexpr int64_t kFlinkAllRows = INT32_MAX;

// Prepares the field at `index` for use as a key, and returns `index`.
size_t make_comparable(FlinkRelation& rows, size_t index, const duckdb::LogicalType& type) {
  if (!type.IsFloating() && !is_groupable_in_flink(type)) {
    throw_unsupported_in_flink("a key of the type " + type.ToString());
  }
  if (type.IsFloating() && !rows.fields[index].is_comparable) {
    rows.flush();
    const std::string name = rows.add(flink_comparable(rows.fields[index].name, type), "").name;
    rows.flush();
    rows.fields.pop_back();
    rows.fields[index].name = name;
    rows.fields[index].is_comparable = true;
  }
  return index;
}

size_t ensure_key_index(FlinkRelation& rows, const duckdb::Expression& expression) {
  return make_comparable(rows, rows.ensure_field_index(expression), expression.GetReturnType());
}

FlinkFields fields_at(const FlinkRelation& rows, const std::vector<size_t>& indexes) {
  FlinkFields fields;
  for (const size_t index : indexes) {
    fields.push_back(rows.fields[index]);
  }
  return fields;
}

FlinkFields ensure_keys(FlinkRelation& rows, const FlinkExpressions& expressions) {
  std::vector<size_t> indexes;
  for (const auto& expression : expressions) {
    indexes.push_back(ensure_key_index(rows, *expression));
  }
  return fields_at(rows, indexes);
}

// A session by several columns has a struct of them as its key.
FlinkFields add_session_keys(FlinkRelation& rows, const duckdb::Expression& expression) {
  const size_t key = rows.ensure_field_index(expression);
  const std::vector<std::string> members = rows.fields[key].members;
  std::vector<size_t> indexes;
  for (const std::string& member : members) {
    const auto field = std::ranges::find(rows.fields, member, &FlinkField::name);
    if (field == rows.fields.end()) {
      throw_unsupported_in_flink(
          "a session whose key has a member that the query does not group by");
    }
    indexes.push_back(make_comparable(
        rows, static_cast<size_t>(field - rows.fields.begin()),
        duckdb::StructType::GetChildType(expression.GetReturnType(), indexes.size())));
  }
  if (members.empty()) {
    indexes.push_back(make_comparable(rows, key, expression.GetReturnType()));
  }
  return fields_at(rows, indexes);
}

std::vector<FlinkRelation::SortField> add_sort_fields(
    FlinkRelation& rows, const duckdb::vector<duckdb::BoundOrderByNode>& orders) {
  std::vector<FlinkRelation::SortField> result;
  for (const duckdb::BoundOrderByNode& order : orders) {
    if (is_encoded_in_flink(order.expression->GetReturnType())) {
      throw_unsupported_in_flink("an order by the type " +
                                 order.expression->GetReturnType().ToString());
    }
    const size_t index = ensure_key_index(rows, *order.expression);
    result.push_back({rows.fields[index], order.type == duckdb::OrderType::DESCENDING,
                      order.null_order == duckdb::OrderByNullType::NULLS_FIRST});
  }
  return result;
}

// Returns true if two different input rows of the clause can tie, that is, agree on all `keys` and
// all ORDER BY expressions.
bool may_tie(duckdb::LogicalOperator& op, const FlinkExpressions& keys,
             const duckdb::vector<duckdb::BoundOrderByNode>& orders) {
  auto columns = op.children[0]->GetColumnBindings();
  const auto remove = [&columns](const duckdb::Expression& key) {
    if (const auto shifted_column = as_shifted_column(key)) {
      std::erase(columns, shifted_column->column);
    }
  };
  for (const auto& key : keys) {
    remove(*key);
  }
  for (const duckdb::BoundOrderByNode& order : orders) {
    remove(*order.expression);
  }
  return !columns.empty();
}

// Returns the SQL for the frame of a window function, such as "ROWS 3 PRECEDING". Both ends of the
// frame are first moved `shift` rows later, because a frame in Flink must end at the current row.
// Returns "" if Flink cannot express the resulting frame.
std::string frame_of(const duckdb::BoundWindowExpression& call, int64_t shift) {
  using enum duckdb::WindowBoundary;
  const bool is_rows_frame = call.WindowEnd() == CURRENT_ROW_ROWS || shift > 0;
  if ((!is_rows_frame && call.WindowEnd() != CURRENT_ROW_RANGE) ||
      call.WindowExclude() != duckdb::WindowExcludeMode::NO_OTHER) {
    return "";
  }
  const std::string unit = is_rows_frame ? "ROWS " : "RANGE ";
  if (call.WindowStart() == EXPR_PRECEDING_ROWS && is_rows_frame) {
    const auto rows = nonnegative_constant(*call.StartExpr());
    if (!rows || *rows < shift) {
      return "";
    }
    return str_format("{}{} PRECEDING", unit, *rows - shift);
  }
  if (call.WindowStart() == EXPR_PRECEDING_RANGE && !is_rows_frame) {
    const auto range = as_shifted_column(*call.StartExpr());
    if (!range || range->offset % kFlinkTimeUnitMicros != 0) {
      return "";
    }
    return str_format("{}{} PRECEDING", unit, flink_interval(-range->offset));
  }
  if (call.WindowStart() != UNBOUNDED_PRECEDING) {
    return "";
  }
  return unit + "UNBOUNDED PRECEDING";
}

// Joins `rows` with `groups`, by comparing the fields `keys` with the first fields of `groups`.
void join_groups(FlinkRelation& rows, const FlinkFields& keys, FlinkRelation groups,
                 FlinkRelation::Join join = {}) {
  for (const FlinkField& key : keys) {
    const auto field = std::ranges::find(rows.fields, key.name, &FlinkField::name);
    join.keys.push_back({static_cast<size_t>(field - rows.fields.begin()), join.keys.size(), true});
  }
  join.ignores_retention = true;
  rows.join(std::move(groups), std::move(join));
}

// Emulates rank() and dense_rank(), which Flink lacks. Numbering the distinct sort values gives the
// dense rank, and counting the rows with earlier values gives the rank. Rows whose rank is above
// `rank_max` may be dropped.
void add_rank(FlinkRelation& rows, const FlinkFields& partitions,
              std::vector<FlinkRelation::SortField> orders, int64_t rank_max, bool is_dense) {
  FlinkFields keys = partitions;
  for (const FlinkRelation::SortField& order : orders) {
    keys.push_back(order.field);
  }
  FlinkRelation values = rows;
  values.group(keys, {{"COUNT(", {"1"}, "BIGINT"}});
  const auto first_fields = [&values](size_t count) {
    return FlinkFields(values.fields.begin(),
                       values.fields.begin() + static_cast<ptrdiff_t>(count));
  };
  for (size_t i = 0; i < orders.size(); ++i) {
    orders[i].field = values.fields[partitions.size() + i];
  }
  values.top_n(first_fields(partitions.size()), orders, rank_max);
  if (!is_dense) {
    const size_t row_number_index = keys.size() + 1;
    join_groups(values, first_fields(partitions.size()), values,
                {.type = "LEFT", .condition = [row_number_index](const FlinkFields& joined_fields) {
                   return str_format(" AND {} < {}", joined_fields.back().name,
                                     joined_fields[row_number_index].name);
                 }});
    values.group(first_fields(keys.size()), {{"SUM(", values.fields.end()[-2], "BIGINT"}});
    (void)values.add("COALESCE(" + values.fields.back().name + ", 0) + 1", "BIGINT");
  }
  join_groups(rows, keys, std::move(values));
}

// Returns SQL that "boxes" a value as a non-NULL string: '' for NULL, and otherwise '=' followed by
// the value. It can then pass through Flink functions that skip NULL or do not support its type.
std::string boxed(const FlinkField& value) {
  return str_format("COALESCE('=' || CAST({} AS STRING), '')", value.name);
}

std::string unboxed(const std::string& text, const std::string& type) {
  return str_format("CAST(SUBSTRING(NULLIF({}, ''), 2) AS {})", text, type);
}

// Translates a call of a window function (OVER). It appends one or more fields to the
// relation, and the last of them holds the function's result.
class FlinkOverTranslator {
 public:
  FlinkOverTranslator(FlinkRelation& rows, const duckdb::BoundWindowExpression& call)
      : rows_(rows),
        call_(call),
        partitions_(ensure_keys(rows, call.Partitions())),
        orders_(add_sort_fields(rows, call.OrderBy())) {}

  // Appends the window function's fields. Rows whose rank is above `rank_max` may be dropped.
  void add(int64_t rank_max) {
    using enum duckdb::ExpressionType;
    const duckdb::ExpressionType type = call_.GetExpressionType();
    require(!call_.Distinct() && call_.ArgOrders().empty());
    if (call_.AggregateFunction()) {
      return add_aggregate();
    }
    require(!orders_.empty());
    if (type == WINDOW_FIRST_VALUE || type == WINDOW_LAST_VALUE) {
      return add_first_or_last(type == WINDOW_FIRST_VALUE);
    }
    require(!call_.IgnoreNulls());
    if (type == WINDOW_LAG || type == WINDOW_LEAD) {
      return add_lag_or_lead(type == WINDOW_LAG);
    }
    require(type == WINDOW_ROW_NUMBER || type == WINDOW_RANK || type == WINDOW_RANK_DENSE);
    if (is_ordered_by_time() && !rows_.is_windowed(partitions_)) {
      add_rank_by_event_time(type);
    } else if (type == WINDOW_ROW_NUMBER) {
      rows_.top_n(partitions_, orders_, rank_max);
    } else {
      add_rank(rows_, partitions_, orders_, rank_max, type == WINDOW_RANK_DENSE);
    }
  }

 private:
  void require(bool is_supported) const {
    if (!is_supported) {
      throw_unsupported_in_flink("the window function " + call_.ToString());
    }
  }

  [[nodiscard]] bool is_ordered_by_time() const {
    return !orders_.empty() && !orders_[0].is_descending && !orders_[0].field.rowtime.empty();
  }

  std::string over(const FlinkRelation::FunctionCall& call,
                   const std::string& frame = "ROWS UNBOUNDED PRECEDING") {
    rows_.over({call}, partitions_, orders_[0].field, frame);
    return rows_.fields.back().name;
  }

  // Emulates LAG, because Flink's LAG returns the same value for all rows with equal timestamps.
  // Returns SQL for `value` in the row `distance` rows earlier, encoded as a string (see boxed()),
  // or NULL if there is no such row.
  std::string emulate_lag(const FlinkField& value, int64_t distance) {
    const std::string rows = std::to_string(distance);
    const std::string list =
        over({"ARRAY_AGG(", rows_.add(boxed(value), "STRING"), "ARRAY<STRING>"},
             str_format("ROWS {} PRECEDING", rows));
    return str_format("(CASE WHEN CARDINALITY({}) > {} THEN {}[1] END)", list, rows, list);
  }

  void add_rank_by_event_time(duckdb::ExpressionType type) {
    rows_.sort(partitions_, orders_);
    if (type == duckdb::ExpressionType::WINDOW_ROW_NUMBER) {
      (void)over({"COUNT(", {"*"}, "BIGINT"});
      return;
    }
    std::string is_peer = "TRUE";
    for (const FlinkRelation::SortField& order : orders_) {
      is_peer += str_format(" AND {} = {}", emulate_lag(order.field, 1), boxed(order.field));
    }
    const bool is_dense = type == duckdb::ExpressionType::WINDOW_RANK_DENSE;
    const std::string number = is_dense ? "1" : over({"COUNT(", {"*"}, "BIGINT"});
    const FlinkField first_peer_number =
        rows_.add(str_format("CASE WHEN {} THEN NULL ELSE {} END", is_peer, number), "BIGINT");
    (void)over({is_dense ? "COUNT(" : "MAX(", first_peer_number, "BIGINT"});
  }

  void add_lag_or_lead(bool is_lag) {
    const FlinkExpressions& arguments = call_.GetChildren();
    const int64_t distance =
        arguments.size() > 1 ? nonnegative_constant(*arguments[1]).value_or(0) : 1;
    require(distance > 0 && distance < kFlinkAllRows);
    const FlinkField value = rows_.ensure_field(*arguments[0]);
    std::string offset_value;
    if (is_lag && is_ordered_by_time()) {
      rows_.sort(partitions_, orders_);
      offset_value = emulate_lag(value, distance);
    } else {
      offset_value = join_offset_row(value, is_lag ? distance : -distance);
    }
    const std::string fallback = arguments.size() > 2 ? rows_.translate(*arguments[2]) : "NULL";
    (void)rows_.add(str_format("CASE WHEN {} IS NULL THEN {} ELSE {} END", offset_value, fallback,
                               unboxed(offset_value, value.type)),
                    value.type);
  }

  // Emulates lag() and lead(): returns SQL that reads `value` from the row `distance` rows earlier
  // (later, if negative). Unlike emulate_lag(), this works for any sort order: it numbers the rows
  // and self-joins them by row number. `value` is added as the last sort key, so that both sides of
  // the join number tied rows consistently.
  std::string join_offset_row(const FlinkField& value, int64_t distance) {
    rows_.flush();
    const FlinkField box = rows_.add(boxed(value), "STRING");
    orders_.push_back({box});
    rows_.top_n(partitions_, orders_, kFlinkAllRows);
    FlinkFields keys;
    // top_n() has changed the fields' `role`, so the copies in partitions_ are stale.
    for (const FlinkField& key : partitions_) {
      keys.push_back(*std::ranges::find(rows_.fields, key.name, &FlinkField::name));
    }
    FlinkRelation other_rows = rows_;
    other_rows.fields = keys;
    keys.push_back(rows_.fields.back());
    (void)other_rows.add(keys.back().name + " + " + std::to_string(distance), "BIGINT");
    other_rows.fields.push_back(box);
    join_groups(rows_, keys, std::move(other_rows), {.type = "LEFT"});
    return rows_.fields.back().name;
  }

  void add_first_or_last(bool is_first) {
    const FlinkRelation::FunctionCall call =
        translate_arg_min_max(rows_, *call_.GetChildren()[0], orders_,
                              {.is_first = is_first, .ignores_nulls = call_.IgnoreNulls()});
    if (call_.WindowEnd() != duckdb::WindowBoundary::CURRENT_ROW_RANGE) {
      orders_.push_back({call.argument});  // the frame must break ties as the function does
    }
    add_frame(call);
  }

  void add_aggregate() {
    FlinkExpressions arguments;
    for (const auto& argument : call_.GetChildren()) {
      arguments.push_back(argument->Copy());
    }
    const duckdb::BoundAggregateExpression aggregate(
        *call_.AggregateFunction(), std::move(arguments),
        call_.Filter() ? call_.Filter()->Copy() : nullptr,
        call_.BindInfo() ? call_.BindInfo()->Copy() : nullptr, duckdb::AggregateType::NON_DISTINCT);
    // A whole partition becomes a GROUP BY, which gets its rows in any order.
    require(orders_.empty() || !depends_on_arrival_order(aggregate) ||
            call_.WindowEnd() != duckdb::WindowBoundary::UNBOUNDED_FOLLOWING);
    add_frame(translate_aggregate(
        rows_, aggregate,
        rows_.is_updating() || call_.WindowStart() != duckdb::WindowBoundary::UNBOUNDED_PRECEDING));
  }

  void add_frame(FlinkRelation::FunctionCall call) {
    using enum duckdb::WindowBoundary;
    // In Flink, a frame must end at the current row. To emulate an end at "n PRECEDING", move the
    // frame forward by n rows, and let each row contribute the value from n rows earlier.
    int64_t shift = 0;
    if (call_.WindowEnd() == EXPR_PRECEDING_ROWS) {
      shift = nonnegative_constant(*call_.EndExpr()).value_or(0);
    }
    const std::string frame = frame_of(call_, shift);
    const bool is_unbounded = call_.WindowStart() == UNBOUNDED_PRECEDING &&
                              call_.WindowEnd() == UNBOUNDED_FOLLOWING &&
                              call_.WindowExclude() == duckdb::WindowExcludeMode::NO_OTHER;
    if (is_unbounded || (orders_.empty() && frame == "RANGE UNBOUNDED PRECEDING")) {
      FlinkRelation groups = rows_;
      groups.group(partitions_, {call});
      return join_groups(rows_, partitions_, std::move(groups));
    }
    require(is_ordered_by_time() && !frame.empty());
    if (frame.starts_with("ROWS")) {
      rows_.sort(partitions_, orders_);
    } else {
      require(orders_.size() == 1);
      rows_.require_millis(orders_[0].field);
    }
    if (shift > 0) {
      const std::string type = call.argument.type;
      call.argument = rows_.add(unboxed(emulate_lag(call.argument, shift), type), type);
    }
    (void)over(call, frame);
  }

  FlinkRelation& rows_;
  const duckdb::BoundWindowExpression& call_;
  const FlinkFields partitions_;
  std::vector<FlinkRelation::SortField> orders_;
};

// The precomputed result of a subplan that reads no stream. Keys and rows are encoded structs.
struct FlinkStaticTable {
  duckdb::vector<duckdb::ColumnBinding> columns;
  duckdb::vector<duckdb::LogicalType> types;
  std::multimap<std::string, std::string> rows_by_key = {};

  // Returns the columns of a row. The `name` of each field is an expression over `row`.
  [[nodiscard]] FlinkFields fields_of(const std::string& row) const {
    FlinkFields fields;
    for (size_t i = 0; i < columns.size(); ++i) {
      fields.push_back({flink_member(row, i, types[i]), flink_type_of(types[i]), columns[i]});
    }
    return fields;
  }

  void add_row(FlinkRelation& target, const std::string& row) const {
    for (const FlinkField& field : fields_of(row)) {
      (void)target.add(field.name, field.type);
      target.fields.back().binding = field.binding;
    }
  }
};

class FlinkPlanner {
 public:
  FlinkPlanner(duckdb::Connection& connection, const std::map<std::string, ConnectorTable>& tables,
               const std::map<std::string, FlinkQuery>& views)
      : connection_(connection), tables_(tables), views_(views) {}

  FlinkQuery run(duckdb::LogicalOperator& plan, FlinkTarget target) {
    context_.is_view = target.is_view;
    context_.first_step = target.first_step;
    FlinkRelation rows = translate(plan);
    context_.query.select =
        target.is_view ? rows.view_result_sql(target.event_time) : rows.result_sql();
    context_.query.is_updating = rows.is_updating();
    return context_.query;
  }

 private:
  // Translates a node of DuckDB's plan. The result has one field per output column, in the same
  // order.
  FlinkRelation translate(duckdb::LogicalOperator& op);
  FlinkRelation translate_input(duckdb::LogicalOperator& op, size_t input_index = 0);
  FlinkRelation dispatch(duckdb::LogicalOperator& op);
  FlinkRelation scan(duckdb::LogicalGet& op);
  FlinkRelation project(duckdb::LogicalOperator& op);
  FlinkRelation unnest(duckdb::LogicalOperator& op);
  FlinkRelation aggregate(duckdb::LogicalAggregate& aggregate);
  FlinkRelation distinct(duckdb::LogicalDistinct& op);
  FlinkRelation window_function(duckdb::LogicalOperator& op);
  FlinkRelation order(duckdb::LogicalOrder& op);
  FlinkRelation limit(duckdb::LogicalLimit& op);
  FlinkRelation set_operation(duckdb::LogicalSetOperation& op);
  FlinkRelation outer_values();
  FlinkRelation join(duckdb::LogicalOperator& op);
  FlinkRelation as_of_join(duckdb::LogicalComparisonJoin& op);
  [[nodiscard]] bool is_static(const duckdb::LogicalOperator& op) const;
  // Returns the names of the streams that the clause reads, such as "a and b".
  // mark_order_dependent() uses this text to recognize a clause that a query uses twice. A pointer
  // would not do, because DuckDB may copy the clauses of a view or a CTE.
  [[nodiscard]] std::string sources_of(const duckdb::LogicalOperator& op) const;
  // Returns the nearest ancestor of the current clause that is not a projection, or null.
  [[nodiscard]] const duckdb::LogicalOperator* parent_operator() const;
  // Lets DuckDB execute the subplan `op`, which must not read a stream.
  FlinkStaticTable evaluate(duckdb::LogicalOperator& op, FlinkExpressions keys);
  // Adds the table to the job. Returns SQL for each row that may have this key, or for NULL.
  std::vector<std::string> add_table_lookup(const FlinkStaticTable& table, const FlinkRow& key);
  FlinkRelation translate_static(duckdb::LogicalOperator& op);
  FlinkRelation lookup_join(duckdb::LogicalOperator& op, size_t side);

  duckdb::Connection& connection_;
  const std::map<std::string, ConnectorTable>& tables_;
  const std::map<std::string, FlinkQuery>& views_;
  FlinkQueryContext context_;
  std::vector<duckdb::LogicalOperator*> ancestors_;  // the ancestors of the current clause
  // For each enclosing correlated subquery, the values that it takes from the outer rows.
  std::vector<FlinkRelation> outer_values_;
};

FlinkRelation FlinkPlanner::translate_input(duckdb::LogicalOperator& op, size_t input_index) {
  ancestors_.push_back(&op);
  FlinkRelation rows = translate(*op.children[input_index]);
  ancestors_.pop_back();
  if (op.children.size() == 1) {
    extract_python_calls(op, rows);
  }
  return rows;
}

std::string FlinkPlanner::sources_of(const duckdb::LogicalOperator& op) const {
  const ConnectorTable* const table = stream_of(op, tables_);
  std::string names = table ? table->name : "";
  for (const auto& child : op.children) {
    const std::string child_sources = sources_of(*child);
    if (!names.empty() && !child_sources.empty()) {
      names += " and ";
    }
    names += child_sources;
  }
  return names;
}

const duckdb::LogicalOperator* FlinkPlanner::parent_operator() const {
  const auto found = std::find_if(ancestors_.rbegin(), ancestors_.rend(), [](const auto* ancestor) {
    return ancestor->type != duckdb::LogicalOperatorType::LOGICAL_PROJECTION;
  });
  if (found == ancestors_.rend()) {
    return nullptr;
  }
  return *found;
}

FlinkRelation FlinkPlanner::translate(duckdb::LogicalOperator& op) {
  FlinkRelation rows = is_static(op) ? translate_static(op) : dispatch(op);
  if (op.type != duckdb::LogicalOperatorType::LOGICAL_PROJECTION &&
      op.type != duckdb::LogicalOperatorType::LOGICAL_AGGREGATE_AND_GROUP_BY) {
    std::erase_if(rows.fields, is_python_result);  // other clauses pass all input fields on
  }
  const auto columns = op.GetColumnBindings();
  if (op.HasProjectionMap()) {
    std::vector<size_t> indexes;
    for (const duckdb::ColumnBinding& column : columns) {
      indexes.push_back(field_index(rows.fields, column));
    }
    rows.fields = fields_at(rows, indexes);
  }
  if (columns.size() != rows.fields.size()) {
    throw_unsupported_in_flink("this form of the clause " + op.GetName());
  }
  for (size_t i = 0; i < columns.size(); ++i) {
    rows.fields[i].binding = columns[i];
  }
  rows.flush();
  return rows;
}

FlinkRelation FlinkPlanner::dispatch(duckdb::LogicalOperator& op) {
  using enum duckdb::LogicalOperatorType;
  switch (op.type) {
    case LOGICAL_GET: return scan(op.Cast<duckdb::LogicalGet>());
    case LOGICAL_PROJECTION: return project(op);
    case LOGICAL_FILTER: {
      FlinkRelation rows = translate_input(op);
      std::string condition = "TRUE";
      for (const auto& expression : op.expressions) {
        condition += " AND " + rows.translate(*expression);
      }
      rows.filter(condition);
      return rows;
    }
    case LOGICAL_UNNEST: return unnest(op);
    case LOGICAL_AGGREGATE_AND_GROUP_BY: return aggregate(op.Cast<duckdb::LogicalAggregate>());
    case LOGICAL_DISTINCT: return distinct(op.Cast<duckdb::LogicalDistinct>());
    case LOGICAL_WINDOW: return window_function(op);
    case LOGICAL_ORDER_BY: return order(op.Cast<duckdb::LogicalOrder>());
    case LOGICAL_LIMIT: return limit(op.Cast<duckdb::LogicalLimit>());
    case LOGICAL_UNION:
    case LOGICAL_EXCEPT:
    case LOGICAL_INTERSECT: return set_operation(static_cast<duckdb::LogicalSetOperation&>(op));
    case LOGICAL_DELIM_GET: return outer_values();
    case LOGICAL_DELIM_JOIN:
    case LOGICAL_COMPARISON_JOIN:
    case LOGICAL_ANY_JOIN:
    case LOGICAL_CROSS_PRODUCT: return join(op);
    case LOGICAL_ASOF_JOIN: return as_of_join(op.Cast<duckdb::LogicalComparisonJoin>());
    default: throw_unsupported_in_flink("the clause " + op.GetName());
  }
}

FlinkRelation FlinkPlanner::scan(duckdb::LogicalGet& op) {
  const ConnectorTable* const table = stream_of(op, tables_);
  if (table == nullptr || table->is_companion) {
    throw_unsupported_in_flink(
        str_format("the table {}, which is not a topic or a file",
                   op.GetTable() ? op.GetTable()->name.GetIdentifierName() : op.GetName()));
  }
  const FlinkQuery* const view = table->is_view ? &views_.at(table->name) : nullptr;
  const bool has_rowtime = view ? view->event_time.has_value() : !table->is_changelog;
  FlinkRelation rows(context_, "SELECT * FROM " + flink_identifier(table->name),
                     view ? view->is_updating : table->is_changelog);
  const auto columns = op.GetColumnBindings();
  for (size_t i = 0; i < columns.size(); ++i) {
    const auto& index = op.GetColumnIndex(columns[i]);
    if (index.IsVirtualColumn()) {  // count(*) scans a column whose value does not matter
      (void)rows.add("0", "INT");
      continue;
    }
    const ColumnSpec& column = table->columns[index.GetPrimaryIndex()];
    (void)rows.add(flink_identifier(column.name + kFlinkValueSuffix), flink_type_of(op.types[i]));
    if (column.name == table->event_time && has_rowtime) {
      rows.fields.back().rowtime = flink_identifier(kFlinkRowtime);
      rows.fields.back().retention = table->retention;
    }
  }
  rows.rename_fields();
  return rows;
}

// Adds the expressions of a projection that need DuckDB, which computes them all in one call.
// Returns the index of the field of each one.
std::map<const duckdb::Expression*, size_t> add_shared_fallback(const duckdb::LogicalOperator& op,
                                                                FlinkRelation& rows) {
  std::vector<const duckdb::Expression*> expressions;
  for (const auto& expression : op.expressions) {
    // project() needs the members of a struct, which may be the key of a session.
    if (!session_of(*expression) && !as_call(*expression, "struct_pack") &&
        needs_duckdb(*expression)) {
      rows.clear_session_if_bound_used(*expression);
      expressions.push_back(expression.get());
    }
  }
  std::map<const duckdb::Expression*, size_t> indexes;
  if (expressions.empty()) {
    return indexes;
  }
  const std::string results = call_duckdb(expressions, names_of(rows.fields), rows.duckdb_caller());
  for (const duckdb::Expression* const expression : expressions) {
    const duckdb::LogicalType& type = expression->GetReturnType();
    (void)rows.add(flink_member(results, indexes.size(), type), flink_type_of(type));
    indexes[expression] = rows.fields.size() - 1;
  }
  return indexes;
}

// Translates a projection. This also covers tumble() and session(), which appear in DuckDB's plan
// as projections that compute window_start and window_end.
FlinkRelation FlinkPlanner::project(duckdb::LogicalOperator& op) {
  using Role = FlinkField::Role;
  FlinkRelation rows = translate_input(op);
  const auto index_of_bound = [&rows](Role role) {
    return static_cast<size_t>(std::ranges::find(rows.fields, role, &FlinkField::role) -
                               rows.fields.begin());
  };
  const std::map<const duckdb::Expression*, size_t> fallback_indexes =
      add_shared_fallback(op, rows);
  std::vector<size_t> indexes;
  bool has_session = false;
  for (const auto& expression : op.expressions) {
    const auto* const begin = as_call(*expression, "stream_window_begin");
    const auto* const end = as_call(*expression, "stream_window_end");
    const FlinkField time =
        begin || end ? rows.ensure_field(*(begin ? begin : end)->GetChildren()[0]) : FlinkField();
    if (fallback_indexes.contains(expression.get())) {
      indexes.push_back(fallback_indexes.at(expression.get()));
    } else if (const auto session = session_of(*expression)) {
      if (!std::exchange(has_session, true)) {
        const FlinkFields keys = add_session_keys(rows, session->key);
        const FlinkField event_time = rows.ensure_field(session->time);
        if (event_time.rowtime.empty() || event_time.offset != 0 ||
            session->gap % kFlinkTimeUnitMicros != 0) {
          throw_unsupported_in_flink(
              session->gap % kFlinkTimeUnitMicros != 0
                  ? "a session gap that is not a whole number of milliseconds"
                  : "a session over rows that an earlier operator has buffered");
        }
        rows.require_millis(event_time);
        rows.add_window(event_time, session->gap, 0, keys);
      }
      indexes.push_back(index_of_bound(
          session->kind == TimeColumn::Kind::kWindowEnd ? Role::kWindowEnd : Role::kWindowBegin));
    } else if (begin && !time.rowtime.empty()) {
      const Time size = flink_duration(*begin->GetChildren()[1]);
      rows.add_window(time, size, size);
      indexes.push_back(index_of_bound(Role::kWindowBegin));
    } else if (end && time.role == Role::kWindowBegin) {
      (void)rows.add_window_bound(Role::kWindowEnd);
      indexes.push_back(rows.fields.size() - 1);
    } else {
      indexes.push_back(rows.ensure_field_index(*expression));
    }
  }
  rows.fields = fields_at(rows, indexes);
  return rows;
}

// Translates unnest(), and the UNNEST that the sliding window function hop() expands to.
FlinkRelation FlinkPlanner::unnest(duckdb::LogicalOperator& op) {
  if (op.expressions.size() != 1) {
    throw_unsupported_in_flink("several calls of unnest() in one SELECT");
  }
  FlinkRelation rows = translate_input(op);
  const duckdb::Expression& list =
      *op.expressions[0]->Cast<duckdb::BoundUnnestExpression>().Child();
  if (keyed_function_of(list)) {
    call_keyed_function(op, list.Cast<duckdb::BoundFunctionExpression>(), rows);
    return rows;
  }
  const auto* const hop = as_call(list, "stream_window_begins");
  const auto* const pane = hop ? as_call(*hop->GetChildren()[0], "stream_window_begin") : nullptr;
  const auto* const elements = as_call(list, "list_value");
  std::vector<std::string> value_expressions;
  if (pane != nullptr) {
    const Time slide = flink_duration(*hop->GetChildren()[1]);
    const Time size = flink_duration(*hop->GetChildren()[2]);
    const size_t field_count = rows.fields.size();
    const FlinkField time = rows.ensure_field(*pane->GetChildren()[0]);
    if (!time.rowtime.empty() && size % slide == 0) {
      rows.add_window(time, size, slide);
      rows.fields.pop_back();
      return rows;
    }
    rows.fields.resize(field_count);
    rows.flush();
    for (Time shift = 0; size / slide <= kFlinkSlidesMax && shift < size; shift += slide) {
      value_expressions.push_back(flink_floor(time.name, slide) + " - " + flink_interval(shift));
    }
  }
  for (size_t i = 0; elements != nullptr && i < elements->GetChildren().size(); ++i) {
    value_expressions.push_back(rows.translate(*elements->GetChildren()[i]));
  }
  if (value_expressions.empty() && hop) {
    throw_unsupported_in_flink(
        "a hop() with this many slides per window, over rows that an earlier operator has "
        "buffered");
  }
  if (value_expressions.empty()) {
    (void)rows.add(rows.unnest(rows.translate(list), op.types.back()),
                   flink_type_of(op.types.back()));
    return rows;
  }
  std::vector<FlinkRelation> copies(value_expressions.size(), rows);
  for (size_t i = 0; i < value_expressions.size(); ++i) {
    (void)copies[i].add(value_expressions[i], flink_type_of(op.types.back()));
  }
  return FlinkRelation::union_all(std::move(copies));
}

// Translates a GROUP BY. GROUPING SETS become a UNION ALL with one aggregation per set.
FlinkRelation FlinkPlanner::aggregate(duckdb::LogicalAggregate& aggregate) {
  FlinkRelation rows = translate_input(aggregate);
  if (!aggregate.grouping_functions.empty()) {
    throw_unsupported_in_flink("grouping()");
  }
  std::vector<FlinkRelation::FunctionCall> calls;
  std::string order_dependent_function;
  for (const auto& expression : aggregate.expressions) {
    const auto& call = expression->Cast<duckdb::BoundAggregateExpression>();
    calls.push_back(translate_aggregate(rows, call, rows.is_updating()));
    if (depends_on_arrival_order(call)) {
      order_dependent_function = call.Function().GetName().GetIdentifierName();
    }
  }
  if (calls.empty() && aggregate.groups.empty()) {
    throw_unsupported_in_flink("an aggregation whose result is not used");
  }
  const FlinkFields groups = ensure_keys(rows, aggregate.groups);
  std::vector<FlinkRelation> sets(std::max<size_t>(aggregate.grouping_sets.size(), 1), rows);
  for (size_t set = 0; set < sets.size(); ++set) {
    const auto has_group = [&](size_t group) {
      return aggregate.grouping_sets.empty() ||
             aggregate.grouping_sets[set].contains(duckdb::ProjectionIndex(group));
    };
    FlinkFields keys;
    for (size_t i = 0; i < groups.size(); ++i) {
      keys.insert(keys.end(), has_group(i) ? 1 : 0, groups[i]);
    }
    FlinkRelation& relation = sets[set];
    relation.group(keys, calls);
    for (size_t i = 0; i < groups.size(); ++i) {
      if (!has_group(i)) {
        (void)relation.add(str_format("CAST(NULL AS {})", groups[i].type), groups[i].type);
        std::rotate(relation.fields.begin() + static_cast<ptrdiff_t>(i), relation.fields.end() - 1,
                    relation.fields.end());
      }
    }
  }
  if (sets.size() == 1) {
    rows = sets.front();
  } else {
    rows = FlinkRelation::union_all(std::move(sets));
  }
  if (!order_dependent_function.empty()) {
    rows.mark_order_dependent(
        str_format("{}() over {}", order_dependent_function, sources_of(aggregate)));
  }
  return rows;
}

FlinkRelation FlinkPlanner::distinct(duckdb::LogicalDistinct& op) {
  FlinkRelation rows = translate_input(op);
  const size_t field_count = rows.fields.size();
  const FlinkFields keys = ensure_keys(rows, op.distinct_targets);
  const bool is_keyed_by_all_fields =
      rows.fields.size() == field_count &&
      std::ranges::all_of(rows.fields, [&keys](const auto& field) {
        return std::ranges::count(keys, field.name, &FlinkField::name) > 0;
      });
  if (is_keyed_by_all_fields) {
    rows.distinct();
  } else if (op.order_by) {
    rows.top_n(keys, add_sort_fields(rows, op.order_by->orders), 1);
  } else if (!rows.is_updating() && std::ranges::none_of(keys, &FlinkField::is_window_bound)) {
    rows.deduplicate(keys);
  } else {
    throw_unsupported_in_flink(
        "DISTINCT ON without ORDER BY, if its input is windowed or has updates");
  }
  if (!is_keyed_by_all_fields &&
      (!op.order_by || may_tie(op, op.distinct_targets, op.order_by->orders))) {
    rows.mark_order_dependent("DISTINCT ON with possible ties over " + sources_of(op));
  }
  rows.fields.resize(field_count);
  return rows;
}

FlinkRelation FlinkPlanner::window_function(duckdb::LogicalOperator& op) {
  FlinkRelation rows = translate_input(op);
  rows.clear_session();
  const int64_t rank_max = rank_limit(op, ancestors_).value_or(kFlinkAllRows);
  for (const auto& call : op.expressions) {
    const ptrdiff_t field_count = std::ssize(rows.fields);
    FlinkOverTranslator(rows, call->Cast<duckdb::BoundWindowExpression>())
        .add(std::clamp<int64_t>(rank_max, 1, kFlinkAllRows));
    rows.fields.erase(rows.fields.begin() + field_count, rows.fields.end() - 1);
    rows.flush();
  }
  for (const auto& expression : op.expressions) {
    const auto& call = expression->Cast<duckdb::BoundWindowExpression>();
    if (depends_on_tie_order(call) && may_tie(op, call.Partitions(), call.OrderBy())) {
      rows.mark_order_dependent("a window function with possible ties over " + sources_of(op));
    }
  }
  return rows;
}

// Returns the count and the offset of a LIMIT.
std::pair<uint64_t, uint64_t> limit_and_offset(const duckdb::LogicalLimit& limit) {
  using enum duckdb::LimitNodeType;
  const bool has_offset = limit.offset_val.Type() == CONSTANT_VALUE;
  if (limit.limit_val.Type() != CONSTANT_VALUE || limit.limit_val.GetConstantValue() == 0 ||
      (!has_offset && limit.offset_val.Type() != UNSET)) {
    throw_unsupported_in_flink("a LIMIT that is not a positive constant");
  }
  return {limit.limit_val.GetConstantValue(), has_offset ? limit.offset_val.GetConstantValue() : 0};
}

// Translates an ORDER BY together with the LIMIT that follows it, if there is one.
FlinkRelation FlinkPlanner::order(duckdb::LogicalOrder& op) {
  using enum duckdb::LogicalOperatorType;
  FlinkRelation rows = translate_input(op);
  const duckdb::LogicalOperator* const parent = parent_operator();
  if (parent == nullptr || parent->type != LOGICAL_LIMIT) {
    const duckdb::LogicalOperator& below = *op.children[0];
    const auto limit =
        std::find_if(ancestors_.rbegin(), ancestors_.rend(), [](const auto* ancestor) {
          return ancestor->type != LOGICAL_PROJECTION && ancestor->type != LOGICAL_FILTER;
        });
    if (below.type != LOGICAL_DISTINCT || !below.Cast<duckdb::LogicalDistinct>().order_by ||
        (limit != ancestors_.rend() && (*limit)->type == LOGICAL_LIMIT)) {
      throw_unsupported_in_flink("ORDER BY without LIMIT");
    }
    return rows;
  }
  const auto [count, offset] = limit_and_offset(parent->Cast<duckdb::LogicalLimit>());
  const size_t columns = rows.fields.size();
  rows.top_n({}, add_sort_fields(rows, op.orders), static_cast<int64_t>(count + offset));
  if (offset > 0) {
    rows.filter(rows.fields.back().name + " > " + std::to_string(offset));
  }
  if (may_tie(op, {}, op.orders)) {
    rows.mark_order_dependent("LIMIT with possible ties over " + sources_of(op));
  }
  rows.fields.resize(columns);
  return rows;
}

// Returns true for an aggregation that reads no column of its input, such as count(*).
bool reads_no_columns(const duckdb::LogicalOperator& op) {
  bool reads_nothing = op.type == duckdb::LogicalOperatorType::LOGICAL_AGGREGATE_AND_GROUP_BY;
  duckdb::LogicalOperatorVisitor::EnumerateExpressions(
      op, [&reads_nothing](const duckdb::unique_ptr<duckdb::Expression>* expression) {
        duckdb::ExpressionIterator::VisitExpression<duckdb::BoundColumnRefExpression>(
            **expression,
            [&reads_nothing](const duckdb::BoundColumnRefExpression&) { reads_nothing = false; });
      });
  return reads_nothing;
}

FlinkRelation FlinkPlanner::limit(duckdb::LogicalLimit& op) {
  FlinkRelation rows = translate_input(op);
  const duckdb::LogicalOperator* below = op.children[0].get();
  while (below->type == duckdb::LogicalOperatorType::LOGICAL_PROJECTION) {
    below = below->children[0].get();
  }
  if (below->type != duckdb::LogicalOperatorType::LOGICAL_ORDER_BY) {
    const auto [count, offset] = limit_and_offset(op);
    rows.limit(count, offset);
    if (parent_operator() == nullptr || !reads_no_columns(*parent_operator())) {
      rows.mark_order_dependent("LIMIT without ORDER BY over " + sources_of(op));
    }
  }
  return rows;
}

// Translates UNION, EXCEPT and INTERSECT. For EXCEPT and INTERSECT, each row is tagged with the
// number of its input, and equal rows are grouped. The tags show which inputs contain the row.
FlinkRelation FlinkPlanner::set_operation(duckdb::LogicalSetOperation& op) {
  const bool is_union = op.type == duckdb::LogicalOperatorType::LOGICAL_UNION;
  if (!is_union && (op.setop_all || op.children.size() != 2)) {
    throw_unsupported_in_flink(op.GetName() + " ALL");
  }
  std::vector<FlinkRelation> inputs;
  for (size_t i = 0; i < op.children.size(); ++i) {
    inputs.push_back(translate_input(op, i));
    (void)inputs.back().add(std::to_string(i), "INT");
  }
  FlinkRelation rows = FlinkRelation::union_all(std::move(inputs));
  const FlinkField side = rows.fields.back();
  rows.fields.pop_back();
  const size_t field_count = rows.fields.size();
  for (size_t i = 0; i < field_count && !op.setop_all; ++i) {
    // Collations cannot be translated. In other clauses, DuckDB's binder adds them to the plan,
    // where they are rejected. It does not do so for set operations, so check the types here.
    duckdb::unique_ptr<duckdb::Expression> key = constant(duckdb::Value(op.types[i]));
    if (duckdb::ExpressionBinder::PushCollation(*connection_.context, key, op.types[i])) {
      throw_unsupported_in_flink("a collation in " + op.GetName());
    }
    (void)make_comparable(rows, i, op.types[i]);
  }
  if (!is_union) {
    rows.group(FlinkFields(rows.fields), {{"MIN(", side, "INT"}, {"MAX(", side, "INT"}});
    rows.filter(str_format(
        "{} = 0 AND {}{}", rows.fields[field_count].name, rows.fields[field_count + 1].name,
        op.type == duckdb::LogicalOperatorType::LOGICAL_EXCEPT ? " = 0" : " = 1"));
    rows.fields.resize(field_count);
  } else if (!op.setop_all) {
    rows.distinct();
  }
  return rows;
}

bool is_existence_join(duckdb::JoinType type) {
  using enum duckdb::JoinType;
  return type == MARK || type == SEMI || type == ANTI;
}

// Returns the values of the outer query that a correlated subquery refers to. Duplicates are
// removed, unless they cannot affect the result, as in a simple EXISTS.
FlinkRelation FlinkPlanner::outer_values() {
  using enum duckdb::LogicalOperatorType;
  FlinkRelation rows = outer_values_.back();
  const auto parent =
      std::find_if(ancestors_.rbegin(), ancestors_.rend(), [](const auto* ancestor) {
        return ancestor->type != LOGICAL_PROJECTION && ancestor->type != LOGICAL_FILTER &&
               ancestor->type != LOGICAL_COMPARISON_JOIN && ancestor->type != LOGICAL_CROSS_PRODUCT;
      });
  if ((*parent)->type != LOGICAL_DELIM_JOIN || !is_existence_join(type_of_join(**parent)) ||
      outer_values_.size() > 1) {
    rows.distinct();
  }
  rows.rename_fields();
  return rows;
}

// Derives lower and upper bounds for the difference between the event times of the two inputs from
// the join conditions. Returns nullopt unless both bounds exist.
std::optional<FlinkRelation::IntervalJoinBounds> find_interval_bounds(
    const duckdb::LogicalComparisonJoin& join, const FlinkFields& left, const FlinkFields& right) {
  using enum duckdb::ExpressionType;
  std::map<std::pair<size_t, size_t>, FlinkRelation::IntervalJoinBounds> found;
  for (const duckdb::JoinCondition& condition : join.conditions) {
    const auto first =
        condition.IsComparison() ? as_shifted_column(condition.GetLHS()) : std::nullopt;
    const auto second = first ? as_shifted_column(condition.GetRHS()) : std::nullopt;
    if (!second) {
      continue;
    }
    const size_t l = field_index(left, first->column);
    const size_t r = field_index(right, second->column);
    auto& bounds =
        found.emplace(std::pair(l, r), FlinkRelation::IntervalJoinBounds{l, r}).first->second;
    const Time distance = first->offset + left[l].offset - second->offset - right[r].offset;
    const duckdb::ExpressionType type = condition.GetComparisonType();
    if (type == COMPARE_EQUAL || type == COMPARE_LESSTHAN || type == COMPARE_LESSTHANOREQUALTO) {
      bounds.lower = std::max(bounds.lower, distance);
    }
    if (type == COMPARE_EQUAL || type == COMPARE_GREATERTHAN ||
        type == COMPARE_GREATERTHANOREQUALTO) {
      bounds.upper = std::min(bounds.upper, distance);
    }
    if (!left[l].rowtime.empty() && !right[r].rowtime.empty() && bounds.lower != kBeginOfTime &&
        bounds.upper != kEndOfTime) {
      return bounds;
    }
  }
  return std::nullopt;
}

// Splits a join's conditions into equality keys and the rest. Adds a field for each computed key.
FlinkRelation::Join split_conditions(duckdb::LogicalOperator& op, FlinkRelation& left,
                                     FlinkRelation& right) {
  FlinkRelation::Join join;
  const auto residual_conditions = std::make_shared<FlinkExpressions>();
  if (op.type == duckdb::LogicalOperatorType::LOGICAL_ANY_JOIN) {
    residual_conditions->push_back(op.Cast<duckdb::LogicalAnyJoin>().condition->Copy());
  } else if (op.type != duckdb::LogicalOperatorType::LOGICAL_CROSS_PRODUCT) {
    const auto& comparison_join = op.Cast<duckdb::LogicalComparisonJoin>();
    join.interval = find_interval_bounds(comparison_join, left.fields, right.fields);
    for (const duckdb::JoinCondition& condition : comparison_join.conditions) {
      if (is_equality(condition)) {
        join.keys.push_back(
            {ensure_key_index(left, condition.GetLHS()),
             ensure_key_index(right, condition.GetRHS()),
             condition.GetComparisonType() != duckdb::ExpressionType::COMPARE_EQUAL});
      } else {
        residual_conditions->push_back(duckdb::JoinCondition::CreateExpression(condition.Copy()));
      }
    }
  }
  if (!residual_conditions->empty()) {
    join.condition = [residual_conditions](const FlinkFields& fields) {
      std::string text;
      for (const auto& condition : *residual_conditions) {
        text += " AND " + flink_expression(*condition, names_of(fields), call_duckdb_by_row);
      }
      return text;
    };
  }
  return join;
}

// Translates a join that only tests whether each left row has a match. The left rows are joined
// with the distinct right keys. A SEMI join keeps the rows with a match, and an ANTI join keeps the
// others. DuckDB's MARK join keeps all rows, and appends the test's result as a BOOLEAN column.
void join_exists(duckdb::JoinType type, FlinkRelation& left, FlinkRelation right,
                 FlinkRelation::Join join) {
  if (join.condition || join.keys.empty()) {
    throw_unsupported_in_flink("a semi or anti join whose condition is not an equality");
  }
  std::vector<size_t> indexes;
  bool has_rowtime_key = false;
  for (FlinkRelation::JoinKey& key : join.keys) {
    has_rowtime_key |=
        !left.fields[key.left].rowtime.empty() && !right.fields[key.right].rowtime.empty();
    indexes.push_back(std::exchange(key.right, indexes.size()));
  }
  right.fields = fields_at(right, indexes);
  right.distinct(has_rowtime_key);
  (void)right.add("TRUE", "BOOLEAN");
  join.interval.reset();
  join.type = type == duckdb::JoinType::SEMI ? "INNER" : "LEFT";
  join.ignores_retention = true;
  left.join(std::move(right), std::move(join));
  const std::string has_match = left.fields.back().name + " IS NOT NULL";
  if (type == duckdb::JoinType::ANTI) {
    left.filter("NOT " + has_match);
  }
  (void)left.add(has_match, "BOOLEAN");
}

// Appends a field with the value of `x IN (subquery)`. As SQL requires, the value is NULL instead
// of false if x is NULL or the subquery contains a NULL. For an empty subquery, it is always false.
void join_in_subquery(FlinkRelation& left, FlinkRelation right, const FlinkRelation::Join& join) {
  const FlinkRelation::JoinKey key = join.keys.front();
  right.flush();
  FlinkRelation nulls = right;
  const FlinkField is_null = nulls.add(right.fields[key.right].name + " IS NULL", "BOOLEAN");
  nulls.group({}, {{"MAX(", is_null, "BOOLEAN"}});
  join_exists(duckdb::JoinType::MARK, left, std::move(right), join);
  join_groups(left, {}, std::move(nulls));
  const std::string has_null = left.fields.back().name;
  (void)left.add(
      str_format(
          "CASE WHEN {} THEN TRUE WHEN {} IS NULL OR NOT {} AND {} IS NOT NULL THEN FALSE END",
          left.fields.end()[-2].name, has_null, has_null, left.fields[key.left].name),
      "BOOLEAN");
}

bool has_at_most_one_match(duckdb::LogicalOperator& join);

// Returns true if no two rows of the clause can be equal in all of these expressions.
bool is_unique_by(duckdb::LogicalOperator& op, const std::vector<const duckdb::Expression*>& keys) {
  using enum duckdb::LogicalOperatorType;
  auto columns = op.GetColumnBindings();
  const auto is_key = [&keys](const duckdb::ColumnBinding& column) {
    return std::ranges::any_of(keys, [&column](const duckdb::Expression* key) {
      return key->GetExpressionClass() == duckdb::ExpressionClass::BOUND_COLUMN_REF &&
             key->Cast<duckdb::BoundColumnRefExpression>().Binding() == column;
    });
  };
  switch (op.type) {
    case LOGICAL_PROJECTION: {
      std::vector<const duckdb::Expression*> child_keys;
      for (size_t i = 0; i < columns.size(); ++i) {
        if (is_key(columns[i])) {
          child_keys.push_back(op.expressions[i].get());
        }
      }
      return is_unique_by(*op.children[0], child_keys);
    }
    case LOGICAL_AGGREGATE_AND_GROUP_BY: {
      const auto& aggregate = op.Cast<duckdb::LogicalAggregate>();
      columns.resize(aggregate.groups.size());
      return aggregate.grouping_sets.size() <= 1 && std::ranges::all_of(columns, is_key);
    }
    case LOGICAL_DELIM_GET: return std::ranges::all_of(columns, is_key);
    case LOGICAL_COMPARISON_JOIN:
      return (type_of_join(op) == duckdb::JoinType::LEFT ||
              type_of_join(op) == duckdb::JoinType::INNER) &&
             has_at_most_one_match(op) && is_unique_by(*op.children[0], keys);
    default: return false;
  }
}

// Returns true if each left row is guaranteed to match at most one right row. This matters for
// scalar subqueries, for which a second match is an error.
bool has_at_most_one_match(duckdb::LogicalOperator& join) {
  std::vector<const duckdb::Expression*> keys;
  for (const auto& condition : join.Cast<duckdb::LogicalComparisonJoin>().conditions) {
    if (is_equality(condition)) {
      keys.push_back(&condition.GetRHS());
    }
  }
  return is_unique_by(*join.children[1], keys);
}

bool FlinkPlanner::is_static(const duckdb::LogicalOperator& op) const {
  return stream_of(op, tables_) == nullptr &&
         op.type != duckdb::LogicalOperatorType::LOGICAL_DELIM_GET &&
         std::ranges::all_of(op.children, [this](const auto& child) { return is_static(*child); });
}

FlinkStaticTable FlinkPlanner::evaluate(duckdb::LogicalOperator& op, FlinkExpressions keys) {
  FlinkStaticTable table{op.GetColumnBindings(), op.types};
  FlinkExpressions columns;
  for (size_t i = 0; i < table.columns.size(); ++i) {
    columns.push_back(
        duckdb::make_uniq<duckdb::BoundColumnRefExpression>(table.types[i], table.columns[i]));
  }
  std::ranges::move(keys, std::back_inserter(columns));
  const size_t count = columns.size();
  // The new projection needs a table index that is larger than any that DuckDB has assigned.
  auto plan = duckdb::make_uniq<duckdb::LogicalProjection>(duckdb::TableIndex(3'000'000),
                                                           std::move(columns));
  plan->children.push_back(op.Copy(*connection_.context));
  plan->ResolveOperatorTypes();
  std::vector<std::string> nondeterministic;
  find_nondeterministic(*plan, nondeterministic);
  if (!nondeterministic.empty()) {
    throw_unsupported_in_flink("the expression " + nondeterministic.front());
  }
  const auto result =
      connection_.Query(duckdb::make_uniq<duckdb::LogicalPlanStatement>(std::move(plan)));
  result->ThrowIfError();
  size_t bytes = 0;
  for (const auto& row : result->Collection().Rows()) {
    std::vector<duckdb::Value> key_and_row[2];
    for (size_t i = 0; i < count; ++i) {
      key_and_row[i < table.columns.size() ? 1 : 0].push_back(row.GetValue(i));
    }
    const auto added =
        table.rows_by_key.emplace(encode_row(key_and_row[0]), encode_row(key_and_row[1]));
    bytes += added->first.size() + added->second.size();
    if (bytes > kFlinkTableBytesMax) {
      throw_unsupported_in_flink(
          "a fixed table of more than 1 MiB as JSON. Read it from a file (connector = 'file')");
    }
  }
  return table;
}

std::vector<std::string> FlinkPlanner::add_table_lookup(const FlinkStaticTable& table,
                                                        const FlinkRow& key) {
  std::string list;
  size_t matches = 1;
  for (const auto& [row_key, row] : table.rows_by_key) {
    add_item(list, row_key + ", " + row);
    matches = std::max(matches, table.rows_by_key.count(row_key));
    if (matches > kFlinkMatchesMax) {
      throw_unsupported_in_flink(str_format(
          "a join with more than {} rows of a fixed table for one key", kFlinkMatchesMax));
    }
  }
  const std::string name =
      "quorate.table." + std::to_string(list.size()) + "." + std::to_string(crc32c(list));
  context_.query.parameters[name] = "[" + list + "]";
  std::vector<std::string> rows;
  while (rows.size() < matches) {
    rows.push_back("`$lookup`('" + name + "', " + flink_string(flink_descriptor(key.type())) +
                   ", " + key.encoded() + ", " + std::to_string(rows.size()) + ")");
  }
  return rows;
}

// The whole table becomes a single value, a list of its rows.
FlinkRelation FlinkPlanner::translate_static(duckdb::LogicalOperator& op) {
  FlinkStaticTable table = evaluate(op, {});
  std::string list;
  for (const auto& [key, row] : std::exchange(table.rows_by_key, {})) {
    add_item(list, flink_json_string(row));
  }
  table.rows_by_key.emplace(encode_row({}), "[" + list + "]");
  FlinkRelation rows(context_, "SELECT 0 AS n", false);
  table.add_row(rows,
                rows.unnest(add_table_lookup(table, {}).front(), duckdb::LogicalType::VARCHAR));
  rows.rename_fields();
  context_.query.has_permanent_state = true;
  return rows;
}

// Returns all conditions of a join as one expression. Appends the operands of the equalities by
// which a fixed table can be searched to `keys`: first those of the left input, then the right.
duckdb::unique_ptr<duckdb::Expression> condition_of(const duckdb::LogicalOperator& join,
                                                    std::array<FlinkExpressions, 2>& keys) {
  if (join.type == duckdb::LogicalOperatorType::LOGICAL_ANY_JOIN) {
    return join.Cast<duckdb::LogicalAnyJoin>().condition->Copy();
  }
  if (join.type == duckdb::LogicalOperatorType::LOGICAL_CROSS_PRODUCT) {
    return constant(duckdb::Value(true));
  }
  const auto& conditions = join.Cast<duckdb::LogicalComparisonJoin>().conditions;
  // For IN with several columns, any row that has a NULL may change the result.
  const bool needs_all_rows = type_of_join(join) == duckdb::JoinType::MARK && conditions.size() > 1;
  duckdb::vector<duckdb::JoinCondition> all_conditions;
  for (const auto& condition : conditions) {
    all_conditions.push_back(condition.Copy());
    if (!needs_all_rows && is_equality(condition) &&
        is_groupable_in_flink(condition.GetLHS().GetReturnType())) {
      keys[0].push_back(condition.GetLHS().Copy());
      keys[1].push_back(condition.GetRHS().Copy());
    }
  }
  if (all_conditions.empty()) {
    return constant(duckdb::Value(true));
  }
  return duckdb::JoinCondition::CreateExpression(std::move(all_conditions));
}

// Keeps one of each group of equal rows.
void remove_duplicates(FlinkStaticTable& table) {
  const std::set<std::pair<std::string, std::string>> rows(table.rows_by_key.begin(),
                                                           table.rows_by_key.end());
  table.rows_by_key = {rows.begin(), rows.end()};
}

// Without a match, x IN (table) is NULL if the table has a NULL, or if x is NULL and the table has
// any row. Returns the row of the table that causes this result.
std::string row_that_yields_null(const FlinkStaticTable& table) {
  const auto found = table.rows_by_key.find(encode_row({duckdb::Value()}));
  return flink_string(
      (found == table.rows_by_key.end() ? table.rows_by_key.begin() : found)->second);
}

// Translates a join between a stream and an ordinary table. `side` says which input is the stream.
// Each row looks up its candidates in expressions, so the join needs no state, and keeps windows.
FlinkRelation FlinkPlanner::lookup_join(duckdb::LogicalOperator& op, size_t side) {
  FlinkRelation rows = translate_input(op, side);
  rows.clear_session();
  const duckdb::JoinType type = type_of_join(op);
  std::array<FlinkExpressions, 2> keys;
  const auto condition = condition_of(op, keys);
  FlinkStaticTable table = evaluate(*op.children[1 - side], std::move(keys[1 - side]));
  if (is_existence_join(type)) {
    remove_duplicates(table);
  }
  FlinkRow key;
  for (const auto& expression : keys[side]) {
    key.add(rows.translate(*expression), expression->GetReturnType());
  }
  std::vector<std::string> candidates = add_table_lookup(table, key);
  if (type == duckdb::JoinType::MARK && !table.rows_by_key.empty()) {
    candidates.push_back(row_that_yields_null(table));
  }
  std::vector<std::string> matches;
  std::string any_match = "(FALSE";
  for (std::string& candidate : candidates) {
    candidate = rows.add(candidate, "STRING").name;
    rows.fields.pop_back();
    FlinkFields fields = table.fields_of(candidate);
    fields.append_range(rows.fields);
    matches.push_back(
        str_format("CASE WHEN {} IS NULL THEN FALSE ELSE {} END", candidate,
                   flink_expression(*condition, names_of(fields), rows.duckdb_caller())));
    any_match += " OR " + matches.back();
  }
  any_match += ")";
  rows.flush();
  if (type == duckdb::JoinType::MARK) {
    (void)rows.add(any_match, "BOOLEAN");
    rows.fields.back().binding = op.GetColumnBindings().back();
    return rows;
  }
  if (is_existence_join(type)) {
    rows.filter(any_match + (type == duckdb::JoinType::ANTI ? " IS NOT TRUE" : ""));
    return rows;
  }
  std::vector<FlinkRelation> copies(candidates.size(), rows);
  for (size_t i = 0; i < copies.size(); ++i) {
    FlinkRelation& copy = copies[i];
    const std::string row =
        copy.add(str_format("CASE WHEN {} THEN {} END", matches[i], candidates[i]), "STRING").name;
    copy.fields.pop_back();
    const bool pads_nulls = i == 0 && type != duckdb::JoinType::INNER;
    if (pads_nulls && copies.size() == 1) {
      copy.flush();
    } else {
      copy.filter(str_format("{} IS NOT NULL{}", row,
                             pads_nulls ? str_format(" OR {} IS NOT TRUE", any_match) : ""));
    }
    table.add_row(copy, row);
    std::ranges::rotate(copy.fields,
                        copy.fields.begin() + (side == 0 ? 0 : std::ssize(rows.fields)));
  }
  if (copies.size() == 1) {
    return copies.front();
  }
  return FlinkRelation::union_all(std::move(copies));
}

// Emulates an ASOF join: it sorts the union of both inputs by time, and gives each left row the
// values of the preceding right row. The union has the left columns, the keys, the right columns as
// text (see boxed()), and a field that says which input the row came from.
FlinkRelation FlinkPlanner::as_of_join(duckdb::LogicalComparisonJoin& op) {
  using enum duckdb::ExpressionType;
  FlinkRelation left = translate_input(op, 0);
  FlinkRelation right = translate_input(op, 1);
  const size_t left_field_count = left.fields.size();
  const FlinkFields columns = right.fields;
  const auto time_condition = std::ranges::find_if_not(op.conditions, is_equality);
  const FlinkRelation::Join join = split_conditions(op, left, right);
  const bool is_inner = op.join_type == duckdb::JoinType::INNER;
  if (join.keys.size() + 1 != op.conditions.size() ||
      (!is_inner && op.join_type != duckdb::JoinType::LEFT)) {
    throw_unsupported_in_flink("an ASOF JOIN other than an inner or left one by keys and time");
  }
  const size_t time = left.ensure_field_index(time_condition->GetLHS());
  const FlinkField times[] = {left.fields[time], right.ensure_field(time_condition->GetRHS())};
  const bool is_strict = time_condition->GetComparisonType() == COMPARE_GREATERTHAN;
  if (times[0].rowtime.empty() || times[1].rowtime.empty() || times[0].offset != times[1].offset ||
      (!is_strict && time_condition->GetComparisonType() != COMPARE_GREATERTHANOREQUALTO)) {
    throw_unsupported_in_flink(
        "FOR SYSTEM_TIME AS OF, or an ASOF JOIN that does not match by earlier event time");
  }
  const FlinkFields original_fields[] = {left.fields, std::exchange(right.fields, {})};
  left.fields.resize(left_field_count);
  for (const FlinkField& field : left.fields) {
    (void)right.add(str_format("CAST(NULL AS {})", field.type), field.type);
  }
  right.fields[time] = times[1];
  for (const FlinkRelation::JoinKey& key : join.keys) {
    left.fields.push_back(original_fields[0][key.left]);
    right.fields.push_back(original_fields[1][key.right]);
    right.filter(key.matches_null ? "TRUE" : right.fields.back().name + " IS NOT NULL");
  }
  for (const FlinkField& column : columns) {
    (void)left.add("CAST(NULL AS STRING)", "STRING");
    (void)right.add(boxed(column), "STRING");
  }
  (void)left.add("1", "INT");
  (void)right.add("0", "INT");
  FlinkRelation rows = FlinkRelation::union_all({left, right});
  const FlinkFields all_fields = rows.fields;
  const auto first_boxed_field = all_fields.end() - 1 - std::ssize(columns);
  const FlinkFields keys(first_boxed_field - std::ssize(join.keys), first_boxed_field);
  std::vector<FlinkRelation::FunctionCall> calls;
  std::vector<FlinkRelation::SortField> orders = {{all_fields[time]},
                                                  {all_fields.back(), is_strict}};
  for (auto box = first_boxed_field; box + 1 != all_fields.end(); ++box) {
    calls.push_back({"LAST_VALUE(", *box, "STRING"});
    // Flink may compute this join twice if the query uses its result twice. Break ties by value, so
    // that the same row is chosen each time.
    orders.push_back({*box});
  }
  rows.sort(keys, orders);
  rows.over(calls, keys, all_fields[time], "ROWS UNBOUNDED PRECEDING");
  const FlinkFields matched_fields(rows.fields.end() - std::ssize(columns), rows.fields.end());
  rows.filter(all_fields.back().name + " = 1" +
              (is_inner ? str_format(" AND {} IS NOT NULL", matched_fields[0].name) : ""));
  rows.fields.resize(left_field_count);
  rows.fields[time].retention = times[0].retention;
  for (size_t i = 0; i < columns.size(); ++i) {
    (void)rows.add(unboxed(matched_fields[i].name, columns[i].type), columns[i].type);
    rows.fields.back().binding = columns[i].binding;
  }
  context_.query.has_permanent_state = true;
  return rows;
}

FlinkRelation FlinkPlanner::join(duckdb::LogicalOperator& op) {
  using duckdb::JoinType;
  static const std::map<JoinType, std::string> kTypes = {{JoinType::INNER, "INNER"},
                                                         {JoinType::LEFT, "LEFT"},
                                                         {JoinType::SINGLE, "LEFT"},
                                                         {JoinType::RIGHT, "RIGHT"},
                                                         {JoinType::OUTER, "FULL"}};
  const JoinType type = type_of_join(op);
  const bool is_correlated = op.type == duckdb::LogicalOperatorType::LOGICAL_DELIM_JOIN;
  const bool is_mark_join = type == JoinType::MARK;
  for (const size_t side : {0, 1}) {
    const bool can_use_lookup =
        type == JoinType::INNER ||
        (side == 0 ? type == JoinType::LEFT || is_existence_join(type) : type == JoinType::RIGHT);
    if (!is_correlated && can_use_lookup && is_static(*op.children[1 - side])) {
      return lookup_join(op, side);
    }
  }
  const bool is_scalar = is_correlated && type == JoinType::SINGLE && has_at_most_one_match(op);
  if (!is_existence_join(type) && !is_scalar &&
      (is_correlated || type == JoinType::SINGLE || !kTypes.contains(type))) {
    throw_unsupported_in_flink(
        "a correlated subquery other than EXISTS, IN and an aggregate, or a lateral join. "
        "Instead of 'FROM t, unnest(list)', write 'SELECT unnest(list) FROM t'");
  }
  FlinkRelation left = translate_input(op, 0);
  if (is_correlated) {
    outer_values_.push_back(left);
    outer_values_.back().fields =
        ensure_keys(outer_values_.back(),
                    op.Cast<duckdb::LogicalComparisonJoin>().duplicate_eliminated_columns);
  }
  FlinkRelation right = translate_input(op, 1);
  if (is_correlated) {
    outer_values_.pop_back();
  }
  const ptrdiff_t field_counts[] = {std::ssize(left.fields), std::ssize(right.fields)};
  FlinkRelation::Join conditions = split_conditions(op, left, right);
  const ptrdiff_t left_count_with_keys = std::ssize(left.fields);
  if (is_existence_join(type)) {
    if (!is_mark_join ||
        std::ranges::all_of(conditions.keys, &FlinkRelation::JoinKey::matches_null)) {
      join_exists(type, left, std::move(right), std::move(conditions));
    } else if (conditions.keys.size() == 1 && !is_correlated) {
      join_in_subquery(left, std::move(right), conditions);
    } else {
      throw_unsupported_in_flink(
          "a correlated or multi-column subquery in NOT IN (or IN used as a value)");
    }
    left.fields.back().binding = op.GetColumnBindings().back();
    left.fields.erase(left.fields.begin() + field_counts[0],
                      left.fields.end() - (is_mark_join ? 1 : 0));
    return left;
  }
  conditions.type = kTypes.at(type);
  conditions.ignores_retention = !outer_values_.empty();
  left.join(std::move(right), std::move(conditions));
  left.fields.erase(left.fields.begin() + left_count_with_keys + field_counts[1],
                    left.fields.end());
  left.fields.erase(left.fields.begin() + field_counts[0],
                    left.fields.begin() + left_count_with_keys);
  return left;
}

}  // namespace

FlinkQuery flink_query(duckdb::Connection& connection,
                       duckdb::unique_ptr<duckdb::LogicalOperator> plan,
                       const std::map<std::string, ConnectorTable>& tables,
                       const std::map<std::string, FlinkQuery>& views, FlinkTarget target) {
  require_default_settings(*connection.context);
  move_conditions_into_joins(plan);
  plan->ResolveOperatorTypes();
  return FlinkPlanner(connection, tables, views).run(*plan, target);
}

}  // namespace quorate::stream::kernel
