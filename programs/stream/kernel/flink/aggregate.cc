// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/kernel/flink/aggregate.h"

#include <algorithm>
#include <map>

#include "base/format.h"
#include "programs/stream/kernel/time_column_tracker.h"

namespace quorate::stream::kernel {
namespace {

using FlinkCall = FlinkRelation::FunctionCall;

// Flink's SUM does not report an overflow of its 38 digits. So the job fails if a summed value has
// more than 38 - kSumHeadroomDigits digits, which leaves room to add up 10^kSumHeadroomDigits
// values.
constexpr uint8_t kSumHeadroomDigits = 12;

const std::map<std::string, std::string> kFlinkAggregates = {
    {"count_star", "COUNT("}, {"count", "COUNT("},  {"sum", "SUM("},    {"avg", "AVG("},
    {"mean", "AVG("},         {"min", "MIN("},      {"max", "MAX("},    {"bool_and", "MIN("},
    {"bool_or", "MAX("},      {"count_if", "SUM("}, {"countif", "SUM("}};

// These aggregates of a DOUBLE follow from the array $1 of flink/java/Moments.java.
const std::map<std::string, std::string> kFlinkStatistics = {
    {"sum", "$1[2]"},
    {"avg", "$1[2] / $1[1]"},
    {"mean", "$1[2] / $1[1]"},
    {"var_pop", "$1[3] / $1[1]"},
    {"var_samp", "$1[3] / NULLIF($1[1] - 1, 0)"},
    {"variance", "$1[3] / NULLIF($1[1] - 1, 0)"},
    {"stddev_pop", "SQRT($1[3] / $1[1])"},
    {"stddev_samp", "SQRT($1[3] / NULLIF($1[1] - 1, 0))"},
    {"stddev", "SQRT($1[3] / NULLIF($1[1] - 1, 0))"}};

// These aggregates return their first argument, from the row in which the second is an extreme.
// DuckDB's optimizer turns first(), last() and any_value() with ORDER BY into them.
const std::map<std::string, FlinkArgMinMaxOptions> kFlinkArgMinMaxFunctions = {
    {"arg_min", {true, true}},       {"argmin", {true, true}},        {"min_by", {true, true}},
    {"arg_max", {false, true}},      {"argmax", {false, true}},       {"max_by", {false, true}},
    {"arg_min_null", {true, false}}, {"arg_max_null", {false, false}}};

FlinkField add_argument(FlinkRelation& rows, const std::string& condition,
                        const FlinkField& value) {
  rows.flush();
  return rows.add(str_format("CASE WHEN {} THEN {} END", condition, value.name), value.type);
}

// Converts a value to the type in which it is summed.
FlinkField summand_of(const std::string& value, const duckdb::LogicalType& type) {
  if (type.id() == duckdb::LogicalTypeId::BOOLEAN) {
    return {str_format("CAST({} AS BIGINT)", value), "BIGINT"};
  }
  uint8_t width = 0;
  uint8_t scale = 0;
  (void)type.GetDecimalProperties(width, scale);
  const std::string wide_type = "DECIMAL(38, " + std::to_string(scale) + ")";
  if (width + kSumHeadroomDigits <= 38) {
    return {str_format("CAST({} AS {})", value, wide_type), wide_type};
  }
  const auto narrow_type =
      duckdb::LogicalType::DECIMAL(std::max<uint8_t>(38 - kSumHeadroomDigits, scale), scale);
  return {str_format("CAST({} AS {})", flink_call("cast", flink_descriptor(narrow_type), {value}),
                     wide_type),
          wide_type};
}

std::optional<FlinkCall> as_builtin(FlinkRelation& rows,
                                    const duckdb::BoundAggregateExpression& call,
                                    const std::string& function, const std::string& condition) {
  const std::string result_type = flink_type_of(call.GetReturnType());
  if (call.GetChildren().empty()) {
    return FlinkCall{function, add_argument(rows, condition, {"1", "INT"}), result_type};
  }
  const duckdb::LogicalType& type = call.GetChildren()[0]->GetReturnType();
  const bool is_sum = function == "SUM(" || function == "AVG(";
  const bool is_min_max = function == "MIN(" || function == "MAX(";
  const bool is_distinct = call.IsDistinct() && !is_min_max;
  // Flink computes windows by merging partial aggregates, which it cannot do for SUM(DISTINCT).
  if ((is_sum && !type.IsNumeric() && type.id() != duckdb::LogicalTypeId::BOOLEAN) ||
      (is_sum && is_distinct && rows.is_windowed(rows.fields)) ||
      (is_min_max && is_encoded_in_flink(type)) ||
      (is_distinct && !type.IsFloating() && !is_groupable_in_flink(type))) {
    return std::nullopt;
  }
  FlinkField argument = rows.ensure_field(*call.GetChildren()[0]);
  if (type.IsFloating() && (is_min_max || is_distinct)) {
    argument.name = flink_comparable(argument.name, type);
  } else if (!type.IsFloating() && is_sum) {
    argument = summand_of(argument.name, type);
  }
  return FlinkCall{function + (is_distinct ? "DISTINCT " : ""),
                   add_argument(rows, condition, argument), result_type};
}

std::optional<FlinkCall> as_arg_min_max(FlinkRelation& rows,
                                        const duckdb::BoundAggregateExpression& call,
                                        FlinkArgMinMaxOptions options) {
  const duckdb::Expression& key = *call.GetChildren()[1];
  const auto* const sort_key = as_call(key, "create_sort_key");
  std::vector<FlinkRelation::SortField> orders;
  for (size_t i = 0; i < (sort_key ? sort_key->GetChildren().size() : 1); i += 2) {
    const duckdb::Expression& value = sort_key ? *sort_key->GetChildren()[i] : key;
    if (is_encoded_in_flink(value.GetReturnType())) {
      return std::nullopt;
    }
    const std::string modifiers = sort_key ? sort_key->GetChildren()[i + 1]->ToString() : "";
    const auto has_modifier = [upper = duckdb::StringUtil::Upper(modifiers)](const char* word) {
      return upper.contains(word);
    };
    orders.push_back({rows.ensure_field(value), has_modifier("DESC"), has_modifier("FIRST")});
  }
  if (sort_key == nullptr) {
    options.condition += str_format(" AND {} IS NOT NULL", orders[0].field.name);
  }
  return translate_arg_min_max(rows, *call.GetChildren()[0], orders, options);
}

std::optional<FlinkCall> try_native_aggregate(FlinkRelation& rows,
                                              const duckdb::BoundAggregateExpression& call,
                                              const std::string& condition, bool has_retractions) {
  const std::string name = call.Function().GetName().GetIdentifierName();
  const auto& arguments = call.GetChildren();
  const bool is_statistic = kFlinkStatistics.contains(name) && arguments.size() == 1 &&
                            arguments[0]->GetReturnType().id() == duckdb::LogicalTypeId::DOUBLE;
  // Flink subtracts a retracted value from a sum, which would leave rounding errors in a DOUBLE.
  if (kFlinkAggregates.contains(name) && arguments.size() <= 1 &&
      !(is_statistic && has_retractions)) {
    return as_builtin(rows, call, kFlinkAggregates.at(name), condition);
  }
  if (is_statistic && !call.IsDistinct()) {
    return FlinkCall{
        .function = "`$moments`(",
        .argument = add_argument(rows, condition, rows.ensure_field(*arguments[0])),
        .type = "DOUBLE",
        .finish = [formula = kFlinkStatistics.at(name)](const std::string& sums, const auto&) {
          return duckdb::StringUtil::Replace(formula, "$1", sums);
        }};
  }
  if (kFlinkArgMinMaxFunctions.contains(name) && arguments.size() == 2 && !call.GetOrderBys()) {
    FlinkArgMinMaxOptions options = kFlinkArgMinMaxFunctions.at(name);
    options.condition = condition;
    return as_arg_min_max(rows, call, options);
  }
  return std::nullopt;
}

}  // namespace

// FILTER is emulated by passing NULL for the rejected rows, which Flink's aggregates ignore.
FlinkCall translate_aggregate(FlinkRelation& rows, const duckdb::BoundAggregateExpression& call,
                              bool has_retractions) {
  if (call.Function().GetName() == "reservoir_quantile") {
    throw_unsupported_in_flink("reservoir_quantile(), whose result is random");
  }
  rows.clear_session_if_bound_used(call);
  const std::string condition =
      call.GetFilter() ? rows.ensure_field(*call.GetFilter()).name : "TRUE";
  if (const auto found = try_native_aggregate(rows, call, condition, has_retractions)) {
    return *found;
  }
  const DuckDbAggregate aggregate(call, names_of(rows.fields));
  return {"ARRAY_AGG(", add_argument(rows, condition, {aggregate.row.encoded(), "STRING"}),
          flink_type_of(call.GetReturnType()), " IGNORE NULLS",
          [aggregate](const std::string& array, const DuckDbCaller& caller) {
            return aggregate.result_sql(array, caller);
          }};
}

// The argument is a text that sorts as the row does, followed by the encoded value.
FlinkCall translate_arg_min_max(FlinkRelation& rows, const duckdb::Expression& value,
                                const std::vector<FlinkRelation::SortField>& orders,
                                const FlinkArgMinMaxOptions& options) {
  std::string text;
  for (const FlinkRelation::SortField& order : orders) {
    text += flink_call("sort_key", R"("VARCHAR")",
                       {order.field.name, order.is_descending ? "TRUE" : "FALSE",
                        order.has_nulls_first ? "TRUE" : "FALSE"}) +
            " || ";
  }
  const FlinkField field = rows.ensure_field(value);
  FlinkRow row;
  (void)row.add(field.name, value.GetReturnType());
  const std::string condition =
      options.condition +
      (options.ignores_nulls ? str_format(" AND {} IS NOT NULL", field.name) : "");
  return {.function = options.is_first ? "MIN(" : "MAX(",
          .argument = add_argument(rows, condition, {text + row.encoded(), "STRING"}),
          .type = field.type,
          .finish = [type = value.GetReturnType()](const std::string& found, const auto&) {
            return flink_member("SUBSTRING(" + found + " FROM POSITION('{' IN " + found + "))", 0,
                                type);
          }};
}

bool depends_on_arrival_order(const duckdb::BoundAggregateExpression& call) {
  const std::string name = call.Function().GetName().GetIdentifierName();
  return call.Function().GetOrderDependent() == duckdb::AggregateOrderDependent::ORDER_DEPENDENT &&
         !call.GetOrderBys() && !kFlinkAggregates.contains(name) &&
         !kFlinkStatistics.contains(name) && !kFlinkArgMinMaxFunctions.contains(name);
}

}  // namespace quorate::stream::kernel
