// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/kernel/flink_plan.h"

#include <algorithm>

#include "programs/stream/kernel/flink_expression.h"
#include "programs/stream/kernel/flink_relation.h"
#include "programs/stream/kernel/planner.h"
#include "programs/stream/kernel/rewrite.h"

namespace quorate::stream::kernel {
namespace {

using FlinkExpressions = duckdb::vector<duckdb::unique_ptr<duckdb::Expression>>;

// A window over a time that is not a rowtime becomes a UNION ALL with an input for each slide.
constexpr Time kFlinkSlidesMax = 60;

size_t index_in(const FlinkFields& fields, const duckdb::ColumnBinding& column) {
  const auto found = std::ranges::find(fields, column, &FlinkField::binding);
  if (found == fields.end()) {
    refuse_for_flink("this correlated subquery");
  }
  return static_cast<size_t>(found - fields.begin());
}

std::string value_in(const FlinkFields& fields, const duckdb::Expression& expression) {
  return flink_value(expression, [&fields](const duckdb::ColumnBinding& column) {
    return fields[index_in(fields, column)].name;
  });
}

// Returns the index of the field with the value of the expression, which is added if necessary.
size_t compute_in(FlinkRelation& rows, const duckdb::Expression& expression) {
  if (expression.GetExpressionClass() == duckdb::ExpressionClass::BOUND_COLUMN_REF) {
    return index_in(rows.fields, expression.Cast<duckdb::BoundColumnRefExpression>().Binding());
  }
  duckdb::ExpressionIterator::VisitExpression<duckdb::BoundColumnRefExpression>(
      expression, [&rows](const duckdb::BoundColumnRefExpression& column) {
        if (rows.fields[index_in(rows.fields, column.Binding())].is_bound()) {
          rows.forget_session();
        }
      });
  (void)rows.add(value_in(rows.fields, expression), flink_type_of(expression.GetReturnType()));
  return rows.fields.size() - 1;
}

FlinkField field_in(FlinkRelation& rows, const duckdb::Expression& expression) {
  const size_t index = compute_in(rows, expression);
  return rows.fields[index];
}

FlinkFields fields_at(const FlinkRelation& rows, const std::vector<size_t>& indexes) {
  FlinkFields fields;
  for (const size_t index : indexes) {
    fields.push_back(rows.fields[index]);
  }
  return fields;
}

FlinkFields fields_in(FlinkRelation& rows, const FlinkExpressions& expressions) {
  std::vector<size_t> indexes;
  for (const auto& expression : expressions) {
    indexes.push_back(compute_in(rows, *expression));
  }
  return fields_at(rows, indexes);
}

std::vector<FlinkRelation::Order> orders_in(
    FlinkRelation& rows, const duckdb::vector<duckdb::BoundOrderByNode>& orders) {
  std::vector<FlinkRelation::Order> result;
  for (const duckdb::BoundOrderByNode& order : orders) {
    result.push_back({field_in(rows, *order.expression),
                      order.type == duckdb::OrderType::DESCENDING,
                      order.null_order == duckdb::OrderByNullType::NULLS_FIRST});
  }
  return result;
}

// A FILTER clause replaces the argument by NULL, which all of these functions ignore.
FlinkRelation::Call call_in(FlinkRelation& rows, const std::string& name,
                            const FlinkExpressions& arguments, const duckdb::Expression* filter,
                            const duckdb::LogicalType& result) {
  static const std::map<std::string, std::string> kFunctions = {
      {"count_star", "COUNT("}, {"count", "COUNT("}, {"sum", "SUM("},      {"avg", "AVG("},
      {"min", "MIN("},          {"max", "MAX("},     {"bool_and", "MIN("}, {"bool_or", "MAX("}};
  const bool adds = name == "sum" || name == "avg";
  if (!kFunctions.contains(name) || arguments.size() > 1 ||
      (adds && !arguments[0]->GetReturnType().IsNumeric())) {
    refuse_for_flink("the aggregate function " + name + "()");
  }
  if (adds && rows.is_updating() && arguments[0]->GetReturnType().IsFloating()) {
    refuse_for_flink(name +
                     "(DOUBLE) over rows that change, because Flink would accumulate "
                     "rounding errors. Use DECIMAL");
  }
  FlinkField argument = arguments.empty() ? FlinkField{"1", "INT"} : field_in(rows, *arguments[0]);
  if (argument.is_bound()) {
    rows.forget_session();
  }
  const std::string condition = filter ? field_in(rows, *filter).name : "TRUE";
  const std::string type = adds ? flink_type_of(result) : argument.type;
  rows.flush();
  argument = rows.add(
      "CAST(CASE WHEN " + condition + " THEN " + argument.name + " END AS " + type + ")", type);
  return {kFunctions.at(name), argument, flink_type_of(result)};
}

// Returns the frame of a window function that ends with the current row, or "".
std::string frame_of(const duckdb::BoundWindowExpression& call) {
  using enum duckdb::WindowBoundary;
  const bool is_of_rows = call.WindowEnd() == CURRENT_ROW_ROWS;
  if (call.GetExpressionType() == duckdb::ExpressionType::WINDOW_ROW_NUMBER) {
    return "ROWS UNBOUNDED PRECEDING";
  }
  if ((!is_of_rows && call.WindowEnd() != CURRENT_ROW_RANGE) ||
      call.WindowExclude() != duckdb::WindowExcludeMode::NO_OTHER) {
    return "";
  }
  const std::string unit = is_of_rows ? "ROWS " : "RANGE ";
  if (call.WindowStart() == EXPR_PRECEDING_ROWS && is_of_rows) {
    const auto rows = count_in(*call.StartExpr());
    return rows ? unit + std::to_string(*rows) + " PRECEDING" : "";
  }
  if (call.WindowStart() == EXPR_PRECEDING_RANGE && !is_of_rows) {
    const auto range = shift_of(*call.StartExpr());
    return range && range->length % kFlinkTimeUnit == 0
               ? unit + flink_interval(-range->length) + " PRECEDING"
               : "";
  }
  return call.WindowStart() == UNBOUNDED_PRECEDING ? unit + "UNBOUNDED PRECEDING" : "";
}

// Joins each row with the row of `groups` whose first fields are equal to these fields of it.
void join_groups(FlinkRelation& rows, const FlinkFields& keys, FlinkRelation groups,
                 FlinkRelation::Join join = {}) {
  for (const FlinkField& key : keys) {
    const auto field = std::ranges::find(rows.fields, key.name, &FlinkField::name);
    join.keys.push_back({static_cast<size_t>(field - rows.fields.begin()), join.keys.size(), true});
  }
  join.ignores_keep = true;
  rows.join(std::move(groups), std::move(join));
}

// Flink only has row_number(). The number of a distinct value is its dense rank, and its rank
// follows from the sizes of the better values. This drops some of the rows above `rank_max`.
void add_rank(FlinkRelation& rows, const FlinkFields& partitions,
              std::vector<FlinkRelation::Order> orders, int64_t rank_max, bool is_dense) {
  FlinkFields keys = partitions;
  for (const FlinkRelation::Order& order : orders) {
    keys.push_back(order.field);
  }
  FlinkRelation values = rows;
  values.group(keys, {{"COUNT(", {"1"}, "BIGINT"}});
  const auto first = [&values](size_t count) {
    return FlinkFields(values.fields.begin(),
                       values.fields.begin() + static_cast<ptrdiff_t>(count));
  };
  for (size_t i = 0; i < orders.size(); ++i) {
    orders[i].field = values.fields[partitions.size() + i];
  }
  values.top(first(partitions.size()), orders, rank_max);
  if (!is_dense) {
    const size_t number = keys.size() + 1;
    join_groups(values, first(partitions.size()), values,
                {.type = "LEFT", .condition = [number](const FlinkFields& both) {
                   return " AND " + both.back().name + " < " + both[number].name;
                 }});
    values.group(first(keys.size()), {{"SUM(", values.fields.end()[-2], "BIGINT"}});
    (void)values.add("COALESCE(" + values.fields.back().name + ", 0) + 1", "BIGINT");
  }
  join_groups(rows, keys, std::move(values));
}

class FlinkPlanner {
 public:
  explicit FlinkPlanner(const std::map<std::string, Table>& tables) : tables_(tables) {}

  FlinkQuery run(duckdb::LogicalOperator& plan) {
    FlinkRelation rows = translate(plan);
    scope_.query.select = rows.result();
    scope_.query.is_updating = rows.is_updating();
    return scope_.query;
  }

 private:
  // The fields of the result are the columns of the clause, in order.
  FlinkRelation translate(duckdb::LogicalOperator& clause);
  FlinkRelation input_of(duckdb::LogicalOperator& clause, size_t number = 0);
  FlinkRelation choose(duckdb::LogicalOperator& clause);
  FlinkRelation scan(duckdb::LogicalGet& clause);
  FlinkRelation project(duckdb::LogicalOperator& clause);
  FlinkRelation unnest(duckdb::LogicalOperator& clause);
  FlinkRelation aggregate(duckdb::LogicalAggregate& clause);
  FlinkRelation distinct(duckdb::LogicalDistinct& clause);
  FlinkRelation window_function(duckdb::LogicalOperator& clause);
  FlinkRelation order(duckdb::LogicalOrder& clause);
  FlinkRelation limit(duckdb::LogicalLimit& clause);
  FlinkRelation set_operation(duckdb::LogicalSetOperation& clause);
  FlinkRelation outer_values();
  FlinkRelation join(duckdb::LogicalOperator& clause);

  const std::map<std::string, Table>& tables_;
  FlinkScope scope_;
  std::vector<duckdb::LogicalOperator*> path_;  // the ancestors of the current clause
  // For each enclosing correlated subquery, the values that it takes from the outer rows.
  std::vector<FlinkRelation> outer_;
};

FlinkRelation FlinkPlanner::input_of(duckdb::LogicalOperator& clause, size_t number) {
  path_.push_back(&clause);
  FlinkRelation rows = translate(*clause.children[number]);
  path_.pop_back();
  return rows;
}

FlinkRelation FlinkPlanner::translate(duckdb::LogicalOperator& clause) {
  FlinkRelation rows = choose(clause);
  const auto columns = clause.GetColumnBindings();
  if (clause.HasProjectionMap()) {
    std::vector<size_t> indexes;
    for (const duckdb::ColumnBinding& column : columns) {
      indexes.push_back(index_in(rows.fields, column));
    }
    rows.fields = fields_at(rows, indexes);
  }
  if (columns.size() != rows.fields.size()) {
    refuse_for_flink("this form of the clause " + clause.GetName());
  }
  for (size_t i = 0; i < columns.size(); ++i) {
    rows.fields[i].binding = columns[i];
  }
  rows.flush();
  return rows;
}

FlinkRelation FlinkPlanner::choose(duckdb::LogicalOperator& clause) {
  using enum duckdb::LogicalOperatorType;
  switch (clause.type) {
    case LOGICAL_GET: return scan(clause.Cast<duckdb::LogicalGet>());
    case LOGICAL_PROJECTION: return project(clause);
    case LOGICAL_FILTER: {
      FlinkRelation rows = input_of(clause);
      std::string condition = "TRUE";
      for (const auto& one : clause.expressions) {
        condition += " AND " + value_in(rows.fields, *one);
      }
      rows.filter(condition);
      return rows;
    }
    case LOGICAL_UNNEST: return unnest(clause);
    case LOGICAL_AGGREGATE_AND_GROUP_BY: return aggregate(clause.Cast<duckdb::LogicalAggregate>());
    case LOGICAL_DISTINCT: return distinct(clause.Cast<duckdb::LogicalDistinct>());
    case LOGICAL_WINDOW: return window_function(clause);
    case LOGICAL_ORDER_BY: return order(clause.Cast<duckdb::LogicalOrder>());
    case LOGICAL_LIMIT: return limit(clause.Cast<duckdb::LogicalLimit>());
    case LOGICAL_UNION:
    case LOGICAL_EXCEPT:
    case LOGICAL_INTERSECT: return set_operation(static_cast<duckdb::LogicalSetOperation&>(clause));
    case LOGICAL_DELIM_GET: return outer_values();
    case LOGICAL_DELIM_JOIN:
    case LOGICAL_COMPARISON_JOIN:
    case LOGICAL_ANY_JOIN:
    case LOGICAL_CROSS_PRODUCT: return join(clause);
    case LOGICAL_ASOF_JOIN: refuse_for_flink("ASOF JOIN and FOR SYSTEM_TIME AS OF");
    case LOGICAL_DUMMY_SCAN:
    case LOGICAL_EXPRESSION_GET: refuse_for_flink("VALUES, or a SELECT without FROM");
    default: refuse_for_flink("the clause " + clause.GetName());
  }
}

FlinkRelation FlinkPlanner::scan(duckdb::LogicalGet& clause) {
  const Table* const table = stream_of(clause, tables_);
  if (table == nullptr || table->is_companion || table->is_view) {
    refuse_for_flink(
        "the table " +
        (clause.GetTable() ? clause.GetTable()->name.GetIdentifierName() : clause.GetName()) +
        ", which is not a topic or a file");
  }
  FlinkRelation rows(scope_, "SELECT * FROM " + flink_name(table->name), table->is_changing);
  const auto columns = clause.GetColumnBindings();
  for (size_t i = 0; i < columns.size(); ++i) {
    const auto& index = clause.GetColumnIndex(columns[i]);
    if (index.IsVirtualColumn()) {  // count(*) scans a column whose value does not matter
      (void)rows.add("0", "INT");
      continue;
    }
    const Column& column = table->columns[index.GetPrimaryIndex()];
    (void)rows.add(flink_name(column.name + (column.type == "TIMESTAMP" ? kFlinkTimeSuffix : "")),
                   flink_type_of(clause.types[i]));
    if (column.name == table->event_time && !table->is_changing) {
      rows.fields.back().rowtime = flink_name(kFlinkRowtime);
      rows.fields.back().keep = table->keep;
    }
  }
  rows.rename();
  return rows;
}

// A call of tumble() or session() is a projection of the bounds of its window.
FlinkRelation FlinkPlanner::project(duckdb::LogicalOperator& clause) {
  using Role = FlinkField::Role;
  FlinkRelation rows = input_of(clause);
  const auto bound = [&rows](Role role) {
    return static_cast<size_t>(std::ranges::find(rows.fields, role, &FlinkField::role) -
                               rows.fields.begin());
  };
  std::vector<size_t> indexes;
  bool has_session = false;
  for (const auto& expression : clause.expressions) {
    const auto* const begin = call_of(*expression, "stream_window_begin");
    const auto* const end = call_of(*expression, "stream_window_end");
    const FlinkField time =
        begin || end ? field_in(rows, *(begin ? begin : end)->GetChildren()[0]) : FlinkField();
    if (const auto session = session_of(*expression)) {
      if (!std::exchange(has_session, true)) {
        const FlinkField key = field_in(rows, session->key);
        const FlinkField event = field_in(rows, session->time);
        if (event.rowtime.empty() || event.offset != 0 || session->gap % kFlinkTimeUnit != 0) {
          refuse_for_flink("a session over rows that an earlier step has held back");
        }
        rows.add_window(event, session->gap, 0, &key);
      }
      indexes.push_back(bound(session->kind == TimeColumn::Kind::kEnd ? Role::kEnd : Role::kBegin));
    } else if (begin && !time.rowtime.empty()) {
      const Time size = flink_length(*begin->GetChildren()[1]);
      rows.add_window(time, size, size);
      indexes.push_back(bound(Role::kBegin));
    } else if (end && time.role == Role::kBegin) {
      (void)rows.add_bound(Role::kEnd);
      indexes.push_back(rows.fields.size() - 1);
    } else {
      indexes.push_back(compute_in(rows, *expression));
    }
  }
  rows.fields = fields_at(rows, indexes);
  return rows;
}

// Accepts the UNNEST of hop(), and that of a list whose elements are written out.
FlinkRelation FlinkPlanner::unnest(duckdb::LogicalOperator& clause) {
  FlinkRelation rows = input_of(clause);
  const duckdb::Expression& list =
      *clause.expressions[0]->Cast<duckdb::BoundUnnestExpression>().Child();
  const auto* const hop = call_of(list, "stream_window_begins");
  const auto* const pane = hop ? call_of(*hop->GetChildren()[0], "stream_window_begin") : nullptr;
  const auto* const elements = call_of(list, "list_value");
  std::vector<std::string> values;
  if (pane != nullptr) {
    const Time slide = flink_length(*hop->GetChildren()[1]);
    const Time size = flink_length(*hop->GetChildren()[2]);
    const size_t count = rows.fields.size();
    const FlinkField time = field_in(rows, *pane->GetChildren()[0]);
    if (!time.rowtime.empty() && size % slide == 0) {
      rows.add_window(time, size, slide);
      rows.fields.pop_back();
      return rows;
    }
    rows.fields.resize(count);
    rows.flush();
    for (Time shift = 0; size / slide <= kFlinkSlidesMax && shift < size; shift += slide) {
      values.push_back(flink_floor(time.name, slide) + " - " + flink_interval(shift));
    }
  }
  for (size_t i = 0; elements != nullptr && i < elements->GetChildren().size(); ++i) {
    values.push_back(value_in(rows.fields, *elements->GetChildren()[i]));
  }
  if (values.empty()) {
    refuse_for_flink(hop ? "so many sliding windows over rows that an earlier step has held back"
                         : "unnest() of " + list.ToString());
  }
  std::vector<FlinkRelation> copies(values.size(), rows);
  for (size_t i = 0; i < values.size(); ++i) {
    (void)copies[i].add(values[i], flink_type_of(clause.types.back()));
  }
  return FlinkRelation::unite(std::move(copies));
}

// Several grouping sets become the UNION ALL of one aggregation for each.
FlinkRelation FlinkPlanner::aggregate(duckdb::LogicalAggregate& clause) {
  FlinkRelation rows = input_of(clause);
  if (!clause.grouping_functions.empty()) {
    refuse_for_flink("grouping()");
  }
  std::vector<FlinkRelation::Call> calls;
  for (const auto& expression : clause.expressions) {
    const auto& call = expression->Cast<duckdb::BoundAggregateExpression>();
    calls.push_back(call_in(rows, call.Function().GetName().GetIdentifierName(), call.GetChildren(),
                            call.GetFilter().get(), call.GetReturnType()));
    std::string& function = calls.back().function;
    function += call.IsDistinct() && function != "MIN(" && function != "MAX(" ? "DISTINCT " : "";
  }
  if (calls.empty() && clause.groups.empty()) {
    refuse_for_flink("an aggregation whose result is not used");
  }
  const FlinkFields groups = fields_in(rows, clause.groups);
  std::vector<FlinkRelation> sets(std::max<size_t>(clause.grouping_sets.size(), 1), rows);
  for (size_t set = 0; set < sets.size(); ++set) {
    const auto has = [&](size_t group) {
      return clause.grouping_sets.empty() ||
             clause.grouping_sets[set].contains(duckdb::ProjectionIndex(group));
    };
    FlinkFields keys;
    for (size_t i = 0; i < groups.size(); ++i) {
      keys.insert(keys.end(), has(i) ? 1 : 0, groups[i]);
    }
    FlinkRelation& one = sets[set];
    one.group(keys, calls);
    for (size_t i = 0; i < groups.size(); ++i) {
      if (!has(i)) {
        (void)one.add("CAST(NULL AS " + groups[i].type + ")", groups[i].type);
        std::rotate(one.fields.begin() + static_cast<ptrdiff_t>(i), one.fields.end() - 1,
                    one.fields.end());
      }
    }
  }
  return sets.size() == 1 ? sets.front() : FlinkRelation::unite(std::move(sets));
}

FlinkRelation FlinkPlanner::distinct(duckdb::LogicalDistinct& clause) {
  FlinkRelation rows = input_of(clause);
  const size_t count = rows.fields.size();
  const FlinkFields keys = fields_in(rows, clause.distinct_targets);
  const bool is_whole =
      rows.fields.size() == count && std::ranges::all_of(rows.fields, [&keys](const auto& one) {
        return std::ranges::count(keys, one.name, &FlinkField::name) > 0;
      });
  if (is_whole) {
    rows.distinct();
  } else if (clause.order_by) {
    rows.top(keys, orders_in(rows, clause.order_by->orders), 1);
  } else if (!rows.is_updating() && std::ranges::none_of(keys, &FlinkField::is_bound)) {
    rows.keep_any(keys);
  } else {
    refuse_for_flink("DISTINCT ON without ORDER BY over windows or rows that change");
  }
  rows.fields.resize(count);
  return rows;
}

FlinkRelation FlinkPlanner::window_function(duckdb::LogicalOperator& clause) {
  using enum duckdb::ExpressionType;
  FlinkRelation rows = input_of(clause);
  const auto count = static_cast<ptrdiff_t>(rows.fields.size());
  const auto& first = clause.expressions[0]->Cast<duckdb::BoundWindowExpression>();
  rows.forget_session();
  const FlinkFields partitions = fields_in(rows, first.Partitions());
  const auto orders = orders_in(rows, first.OrderBy());
  const int64_t rank_max = orders.empty() ? 0 : rank_limit(clause, path_).value_or(0);
  const bool is_timed =
      orders.size() == 1 && !orders[0].is_descending && !orders[0].field.rowtime.empty();
  if (rank_max > 0 && first.GetExpressionType() != WINDOW_ROW_NUMBER) {
    add_rank(rows, partitions, orders, rank_max, first.GetExpressionType() == WINDOW_RANK_DENSE);
  } else if (rank_max == 1 || (rank_max > 0 && !is_timed)) {
    rows.top(partitions, orders, rank_max);
  } else {
    const std::string frame = frame_of(first);
    const bool is_whole = orders.empty() && frame == "RANGE UNBOUNDED PRECEDING";
    std::vector<FlinkRelation::Call> calls;
    for (const auto& expression : clause.expressions) {
      const auto& call = expression->Cast<duckdb::BoundWindowExpression>();
      const bool is_number = call.GetExpressionType() == WINDOW_ROW_NUMBER;
      if (!(is_timed || is_whole) || !(is_number || call.AggregateFunction()) ||
          !call.KeysAreCompatible(first) || frame.empty() || frame_of(call) != frame ||
          call.Distinct() || !call.ArgOrders().empty()) {
        refuse_for_flink("the window function " + call.ToString());
      }
      calls.push_back(call_in(
          rows, is_number ? "count_star" : call.AggregateFunction()->GetName().GetIdentifierName(),
          call.GetChildren(), call.Filter().get(), call.GetReturnType()));
    }
    if (is_whole) {
      FlinkRelation groups = rows;
      groups.group(partitions, calls);
      join_groups(rows, partitions, std::move(groups));
    } else {
      rows.over(calls, partitions, orders[0].field, frame);
    }
  }
  rows.fields.erase(rows.fields.begin() + count,
                    rows.fields.end() - std::ssize(clause.expressions));
  return rows;
}

// Returns the count and the offset of a LIMIT.
std::pair<uint64_t, uint64_t> range_of(const duckdb::LogicalLimit& limit) {
  using enum duckdb::LimitNodeType;
  const bool has_offset = limit.offset_val.Type() == CONSTANT_VALUE;
  if (limit.limit_val.Type() != CONSTANT_VALUE || limit.limit_val.GetConstantValue() == 0 ||
      (!has_offset && limit.offset_val.Type() != UNSET)) {
    refuse_for_flink("a LIMIT that is not a positive constant");
  }
  return {limit.limit_val.GetConstantValue(), has_offset ? limit.offset_val.GetConstantValue() : 0};
}

// An ORDER BY also carries out the LIMIT above it.
FlinkRelation FlinkPlanner::order(duckdb::LogicalOrder& clause) {
  using enum duckdb::LogicalOperatorType;
  FlinkRelation rows = input_of(clause);
  const auto above = std::find_if(path_.rbegin(), path_.rend(),
                                  [](const auto* one) { return one->type != LOGICAL_PROJECTION; });
  if (above == path_.rend() || (*above)->type != LOGICAL_LIMIT) {
    const duckdb::LogicalOperator& below = *clause.children[0];
    const auto limit = std::find_if(above, path_.rend(), [](const auto* one) {
      return one->type != LOGICAL_PROJECTION && one->type != LOGICAL_FILTER;
    });
    if (below.type != LOGICAL_DISTINCT || !below.Cast<duckdb::LogicalDistinct>().order_by ||
        (limit != path_.rend() && (*limit)->type == LOGICAL_LIMIT)) {
      refuse_for_flink("ORDER BY without LIMIT");
    }
    return rows;
  }
  const auto [count, offset] = range_of((*above)->Cast<duckdb::LogicalLimit>());
  const size_t columns = rows.fields.size();
  rows.top({}, orders_in(rows, clause.orders), static_cast<int64_t>(count + offset));
  if (offset > 0) {
    rows.filter(rows.fields.back().name + " > " + std::to_string(offset));
  }
  rows.fields.resize(columns);
  return rows;
}

FlinkRelation FlinkPlanner::limit(duckdb::LogicalLimit& clause) {
  FlinkRelation rows = input_of(clause);
  const duckdb::LogicalOperator* below = clause.children[0].get();
  while (below->type == duckdb::LogicalOperatorType::LOGICAL_PROJECTION) {
    below = below->children[0].get();
  }
  if (below->type != duckdb::LogicalOperatorType::LOGICAL_ORDER_BY) {
    const auto [count, offset] = range_of(clause);
    rows.limit(count, offset);
  }
  return rows;
}

// EXCEPT and INTERSECT group the rows of both inputs, and check which inputs each group has.
FlinkRelation FlinkPlanner::set_operation(duckdb::LogicalSetOperation& clause) {
  const bool is_union = clause.type == duckdb::LogicalOperatorType::LOGICAL_UNION;
  if (!is_union && (clause.setop_all || clause.children.size() != 2)) {
    refuse_for_flink(clause.GetName() + " ALL");
  }
  std::vector<FlinkRelation> inputs;
  for (size_t i = 0; i < clause.children.size(); ++i) {
    inputs.push_back(input_of(clause, i));
    (void)inputs.back().add(std::to_string(i), "INT");
  }
  FlinkRelation rows = FlinkRelation::unite(std::move(inputs));
  const FlinkField side = rows.fields.back();
  rows.fields.pop_back();
  const size_t count = rows.fields.size();
  if (!is_union) {
    rows.group(FlinkFields(rows.fields), {{"MIN(", side, "INT"}, {"MAX(", side, "INT"}});
    rows.filter(rows.fields[count].name + " = 0 AND " + rows.fields[count + 1].name +
                (clause.type == duckdb::LogicalOperatorType::LOGICAL_EXCEPT ? " = 0" : " = 1"));
    rows.fields.resize(count);
  } else if (!clause.setop_all) {
    rows.distinct();
  }
  return rows;
}

// The values of the outer query may repeat as long as only the existence of a result matters.
FlinkRelation FlinkPlanner::outer_values() {
  using enum duckdb::LogicalOperatorType;
  FlinkRelation rows = outer_.back();
  const auto above = std::find_if(path_.rbegin(), path_.rend(), [](const auto* one) {
    return one->type != LOGICAL_PROJECTION && one->type != LOGICAL_FILTER &&
           one->type != LOGICAL_COMPARISON_JOIN && one->type != LOGICAL_CROSS_PRODUCT;
  });
  if ((*above)->type != LOGICAL_DELIM_JOIN || outer_.size() > 1) {
    rows.distinct();
  }
  rows.rename();
  return rows;
}

// Returns the limits that the conditions put on the distance between two rowtimes, if there are
// two.
std::optional<FlinkRelation::Interval> interval_in(const duckdb::LogicalComparisonJoin& join,
                                                   const FlinkFields& left,
                                                   const FlinkFields& right) {
  using enum duckdb::ExpressionType;
  std::map<std::pair<size_t, size_t>, FlinkRelation::Interval> found;
  for (const duckdb::JoinCondition& condition : join.conditions) {
    const auto first = condition.IsComparison() ? shift_of(condition.GetLHS()) : std::nullopt;
    const auto second = first ? shift_of(condition.GetRHS()) : std::nullopt;
    if (!second) {
      continue;
    }
    const size_t l = index_in(left, first->column);
    const size_t r = index_in(right, second->column);
    auto& known = found.emplace(std::pair(l, r), FlinkRelation::Interval{l, r}).first->second;
    const Time distance = first->length + left[l].offset - second->length - right[r].offset;
    const duckdb::ExpressionType type = condition.GetComparisonType();
    if (type == COMPARE_EQUAL || type == COMPARE_LESSTHAN || type == COMPARE_LESSTHANOREQUALTO) {
      known.lower = std::max(known.lower, distance);
    }
    if (type == COMPARE_EQUAL || type == COMPARE_GREATERTHAN ||
        type == COMPARE_GREATERTHANOREQUALTO) {
      known.upper = std::min(known.upper, distance);
    }
    if (!left[l].rowtime.empty() && !right[r].rowtime.empty() && known.lower != kBeginOfTime &&
        known.upper != kEndOfTime) {
      return known;
    }
  }
  return std::nullopt;
}

// Sorts the conditions of a join into its keys and the rest. It adds a field for a computed key.
FlinkRelation::Join conditions_of(duckdb::LogicalOperator& clause, FlinkRelation& left,
                                  FlinkRelation& right) {
  FlinkRelation::Join join;
  const auto rest = std::make_shared<FlinkExpressions>();
  if (clause.type == duckdb::LogicalOperatorType::LOGICAL_ANY_JOIN) {
    rest->push_back(clause.Cast<duckdb::LogicalAnyJoin>().condition->Copy());
  } else if (clause.type != duckdb::LogicalOperatorType::LOGICAL_CROSS_PRODUCT) {
    const auto& compared = clause.Cast<duckdb::LogicalComparisonJoin>();
    join.interval = interval_in(compared, left.fields, right.fields);
    for (const duckdb::JoinCondition& condition : compared.conditions) {
      if (is_equality(condition)) {
        join.keys.push_back(
            {compute_in(left, condition.GetLHS()), compute_in(right, condition.GetRHS()),
             condition.GetComparisonType() != duckdb::ExpressionType::COMPARE_EQUAL});
      } else {
        rest->push_back(duckdb::JoinCondition::CreateExpression(condition.Copy()));
      }
    }
  }
  if (!rest->empty()) {
    join.condition = [rest](const FlinkFields& fields) {
      std::string text;
      for (const auto& condition : *rest) {
        text += " AND " + value_in(fields, *condition);
      }
      return text;
    };
  }
  return join;
}

// Joins the left rows with the distinct keys of the right rows. A MARK join appends whether a row
// has a match, and a SEMI or an ANTI join filters by that.
void join_existing(duckdb::JoinType type, FlinkRelation& left, FlinkRelation right,
                   FlinkRelation::Join join) {
  if (join.condition || join.keys.empty()) {
    refuse_for_flink("a semi or anti join whose condition is not an equality");
  }
  std::vector<size_t> indexes;
  bool is_timed = false;
  for (FlinkRelation::Equality& key : join.keys) {
    is_timed |= !left.fields[key.left].rowtime.empty() && !right.fields[key.right].rowtime.empty();
    indexes.push_back(std::exchange(key.right, indexes.size()));
  }
  right.fields = fields_at(right, indexes);
  right.distinct(is_timed);
  (void)right.add("TRUE", "BOOLEAN");
  join.interval.reset();
  join.type = type == duckdb::JoinType::SEMI ? "INNER" : "LEFT";
  join.ignores_keep = true;
  left.join(std::move(right), std::move(join));
  const std::string has_match = left.fields.back().name + " IS NOT NULL";
  if (type == duckdb::JoinType::ANTI) {
    left.filter("NOT " + has_match);
  }
  (void)left.add(has_match, "BOOLEAN");
}

FlinkRelation FlinkPlanner::join(duckdb::LogicalOperator& clause) {
  using duckdb::JoinType;
  static const std::map<JoinType, std::string> kTypes = {{JoinType::INNER, "INNER"},
                                                         {JoinType::LEFT, "LEFT"},
                                                         {JoinType::RIGHT, "RIGHT"},
                                                         {JoinType::OUTER, "FULL"}};
  const JoinType type = type_of_join(clause);
  const bool is_correlated = clause.type == duckdb::LogicalOperatorType::LOGICAL_DELIM_JOIN;
  const bool is_mark = type == JoinType::MARK &&
                       clause.type != duckdb::LogicalOperatorType::LOGICAL_ANY_JOIN &&
                       is_null_safe(clause.Cast<duckdb::LogicalComparisonJoin>());
  const bool asks_existence = is_mark || type == JoinType::SEMI || type == JoinType::ANTI;
  if (!asks_existence && (is_correlated || !kTypes.contains(type))) {
    refuse_for_flink(type == JoinType::MARK
                         ? "NOT IN with a subquery, or IN as a value. Write EXISTS"
                         : "a correlated subquery other than EXISTS and IN");
  }
  FlinkRelation left = input_of(clause, 0);
  if (is_correlated) {
    outer_.push_back(left);
    outer_.back().fields = fields_in(
        outer_.back(), clause.Cast<duckdb::LogicalComparisonJoin>().duplicate_eliminated_columns);
  }
  FlinkRelation right = input_of(clause, 1);
  if (is_correlated) {
    outer_.pop_back();
  }
  const ptrdiff_t counts[] = {std::ssize(left.fields), std::ssize(right.fields)};
  FlinkRelation::Join conditions = conditions_of(clause, left, right);
  const ptrdiff_t with_keys = std::ssize(left.fields);
  if (asks_existence) {
    join_existing(type, left, std::move(right), std::move(conditions));
    left.fields.back().binding = clause.GetColumnBindings().back();
    left.fields.erase(left.fields.begin() + counts[0], left.fields.end() - (is_mark ? 1 : 0));
    return left;
  }
  conditions.type = kTypes.at(type);
  left.join(std::move(right), std::move(conditions));
  left.fields.erase(left.fields.begin() + with_keys + counts[1], left.fields.end());
  left.fields.erase(left.fields.begin() + counts[0], left.fields.begin() + with_keys);
  return left;
}

}  // namespace

FlinkQuery flink_query(duckdb::unique_ptr<duckdb::LogicalOperator> plan,
                       const std::map<std::string, Table>& tables) {
  move_conditions_into_joins(plan);
  plan->ResolveOperatorTypes();
  return FlinkPlanner(tables).run(*plan);
}

}  // namespace quorate::stream::kernel
