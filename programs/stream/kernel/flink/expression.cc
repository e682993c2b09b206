// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/kernel/flink/expression.h"

#include <duckdb/planner/expression/bound_between_expression.hpp>

#include "base/format.h"
#include "programs/stream/kernel/function_statement.h"
#include "programs/stream/kernel/program_body.h"
#include "programs/stream/kernel/time_column_tracker.h"

namespace quorate::stream::kernel {
namespace {

struct FlinkFunctionMapping {
  std::string_view names;  // in DuckDB, separated by spaces
  // The signatures, separated by spaces, with one letter per argument (see argument_code()). For
  // example, "ii" stands for two integers, and "s*" for any number of strings.
  std::string_view overloads;
  // Flink's SQL, in which $1 and $2 stand for the arguments. If it is empty, the function has the
  // same name in flink/java/Functions.java.
  std::string_view sql = {};
};

constexpr FlinkFunctionMapping kFlinkFunctions[] = {
    {"+ - *", "ii nn"},  // Flink's own operators do not report an overflow
    {"- abs", "i n"},
    {"// %", "ii"},
    {"floor ceil", "n"},
    {"round", "n d ni di"},
    {"sqrt", "d"},
    {"greatest least", "i* n* d* s* t* a*"},
    {"+", "dd tv", "$1 + $2"},
    {"-", "dd tv", "$1 - $2"},
    {"-", "d", "- $1"},
    {"*", "dd", "$1 * $2"},
    {"/", "dd", "$1 / $2"},
    {"abs", "d", "ABS($1)"},
    {"floor", "d", "FLOOR($1)"},
    {"ceil", "d", "CEIL($1)"},
    {"ln", "d", "LN($1)"},
    {"log10", "d", "LOG10($1)"},
    {"exp", "d", "EXP($1)"},

    {"lower upper trim", "s"},
    {"left right", "si"},
    {"substr substring", "si sii"},
    {"replace", "sss"},
    {"concat", "s*"},
    {"||", "ss", "$1 || $2"},
    {"length len", "s", "CHAR_LENGTH($1)"},
    {"prefix starts_with", "ss", "STARTSWITH($1, $2)"},
    {"suffix ends_with", "ss", "ENDSWITH($1, $2)"},
    {"contains", "ss", "POSITION($2 IN $1) > 0"},
    {"md5", "s", "MD5($1)"},

    {"year month day dayofweek hour minute second epoch epoch_us", "t"},
    {"epoch_ms", "t i"},
    {"date_trunc", "ut"},
    {"date_diff", "utt"},
    {"stream_is_time", "t", "$1 IS NOT NULL"},
    {"stream_window_end", "tv", "$1 + $2"}};

// The casts of Functions.java, and those that Flink does exactly: the source, then the target.
constexpr std::string_view kJavaCasts = "ii in ni nn nd di is ts as ta at";
constexpr std::string_view kFlinkCasts = "id fd zt tz";

// It is thrown for a part of an expression that Flink cannot compute.
struct NeedsDuckDb {};

bool is_listed_in(std::string_view words, std::string_view word) {
  return (" " + std::string(words) + " ").contains(" " + std::string(word) + " ");
}

char type_code(const duckdb::LogicalType& type) {
  using enum duckdb::LogicalTypeId;
  switch (type.id()) {
    case TINYINT:
    case SMALLINT:
    case INTEGER:
    case BIGINT: return 'i';
    case HUGEINT:
    case DECIMAL: return 'n';
    case FLOAT: return 'f';
    case DOUBLE: return 'd';
    case VARCHAR: return type.IsJSONType() ? '?' : 's';
    case TIMESTAMP: return 't';
    case TIMESTAMP_TZ: return 'z';
    case DATE: return 'a';
    default: return '?';
  }
}

// Returns the length of an interval if it is a constant number of milliseconds.
std::optional<Time> constant_duration(const duckdb::Expression& interval) {
  if (interval.GetExpressionClass() != duckdb::ExpressionClass::BOUND_CONSTANT ||
      interval.GetReturnType().id() != duckdb::LogicalTypeId::INTERVAL) {
    return std::nullopt;
  }
  const duckdb::Value& value = interval.Cast<duckdb::BoundConstantExpression>().GetValue();
  if (value.IsNull() || value.GetValue<duckdb::interval_t>().months != 0) {
    return std::nullopt;
  }
  const Time length = duckdb::Interval::GetMicro(value.GetValue<duckdb::interval_t>());
  return length % kFlinkTimeUnitMicros == 0 ? std::optional(length) : std::nullopt;
}

// Besides type_code(), v is a constant duration, and u the name of a unit of time.
char argument_code(const std::string& function, const duckdb::Expression& argument) {
  if (function.starts_with("date_") &&
      argument.GetExpressionClass() == duckdb::ExpressionClass::BOUND_CONSTANT &&
      is_listed_in("'second' 'minute' 'hour' 'day'", argument.ToString())) {
    return 'u';
  }
  return constant_duration(argument) ? 'v' : type_code(argument.GetReturnType());
}

const FlinkFunctionMapping& mapping_of(const duckdb::BoundFunctionExpression& call) {
  const std::string name = call.Function().GetName().GetIdentifierName();
  std::string codes;
  for (const auto& child : call.GetChildren()) {
    codes += argument_code(name, *child);
  }
  const bool is_uniform = !codes.empty() && codes.find_first_not_of(codes[0]) == std::string::npos;
  for (const FlinkFunctionMapping& mapping : kFlinkFunctions) {
    if (is_listed_in(mapping.names, name) && !is_external_call(call) &&
        (is_listed_in(mapping.overloads, codes) ||
         (is_uniform && is_listed_in(mapping.overloads, codes.substr(0, 1) + "*")))) {
      return mapping;
    }
  }
  throw NeedsDuckDb();
}

std::string fill_template(std::string_view sql, const std::vector<std::string>& arguments) {
  std::string text;
  for (size_t at = 0; at < sql.size(); ++at) {
    if (sql[at] == '$') {
      text += arguments.at(static_cast<size_t>(sql[++at] - '1'));
    } else {
      text += sql[at];
    }
  }
  return text;
}

bool may_fail(const duckdb::Expression& expression) {
  if (const auto* const call = as_call(expression, "struct_extract")) {
    return may_fail(*call->GetChildren()[0]);
  }
  return expression.GetExpressionClass() != duckdb::ExpressionClass::BOUND_COLUMN_REF &&
         expression.GetExpressionClass() != duckdb::ExpressionClass::BOUND_CONSTANT;
}

// Translates an expression without the help of DuckDB, or throws NeedsDuckDb.
class NativeTranslator {
 public:
  explicit NativeTranslator(const FlinkColumnNamer& names) : names_(names) {}

  [[nodiscard]] std::string translate(const duckdb::Expression& expression) const {
    using enum duckdb::ExpressionClass;
    switch (expression.GetExpressionClass()) {
      case BOUND_COLUMN_REF:
        return names_(expression.Cast<duckdb::BoundColumnRefExpression>().Binding());
      case BOUND_CONSTANT:
        return flink_constant(expression.Cast<duckdb::BoundConstantExpression>().GetValue());
      case BOUND_FUNCTION:
        return translate_function(expression.Cast<duckdb::BoundFunctionExpression>());
      case BOUND_CASE: return translate_case(expression.Cast<duckdb::BoundCaseExpression>());
      case BOUND_CONJUNCTION:
      case BOUND_OPERATOR: return translate_operator(expression);
      default: throw NeedsDuckDb();
    }
  }

 private:
  [[nodiscard]] std::vector<std::string> arguments_of(const duckdb::Expression& expression) const {
    std::vector<std::string> values;
    duckdb::ExpressionIterator::EnumerateChildren(
        expression, [&](const duckdb::Expression& child) { values.push_back(translate(child)); });
    return values;
  }

  [[nodiscard]] std::string translate_case(const duckdb::BoundCaseExpression& expression) const {
    std::string text = "(CASE";
    for (const duckdb::BoundCaseCheck& check : expression.CaseChecks()) {
      text +=
          str_format(" WHEN {} THEN {}", translate(*check.when_expr), translate(*check.then_expr));
    }
    return str_format("{} ELSE {} END)", text, translate(expression.Else()));
  }

  [[nodiscard]] std::string translate_function(const duckdb::BoundFunctionExpression& call) const {
    using Between = duckdb::BoundBetweenExpression;
    using Comparison = duckdb::BoundComparisonExpression;
    const std::string name = call.Function().GetName().GetIdentifierName();
    const auto& children = call.GetChildren();
    if (duckdb::BoundCastExpression::IsCast(call)) {
      return translate_cast(call);
    }
    if (Comparison::IsComparison(call)) {
      return translate_comparison(call.GetExpressionType(), Comparison::Left(call),
                                  Comparison::Right(call));
    }
    if (call.GetExpressionType() == duckdb::ExpressionType::COMPARE_BETWEEN) {
      const duckdb::Expression& input = Between::Input(call);
      return str_format("({} AND {})",
                        translate_comparison(Between::LowerComparisonType(call), input,
                                             Between::LowerBound(call)),
                        translate_comparison(Between::UpperComparisonType(call), input,
                                             Between::UpperBound(call)));
    }
    if (name == "stream_window_begin") {
      return flink_floor(translate(*children[0]), flink_duration(*children[1]));
    }
    if (name == "struct_pack" || name == "row" || name == "list_value") {
      return flink_call("pack", flink_descriptor(call.GetReturnType()), arguments_of(call));
    }
    return name == "struct_extract" ? translate_struct_extract(call) : translate_mapped_call(call);
  }

  [[nodiscard]] std::string translate_mapped_call(const duckdb::BoundFunctionExpression& call,
                                                  const std::string& prefix = "") const {
    const FlinkFunctionMapping& mapping = mapping_of(call);
    std::vector<std::string> arguments;
    for (const auto& child : call.GetChildren()) {
      const auto duration = constant_duration(*child);
      arguments.push_back(duration ? flink_interval(*duration) : translate(*child));
    }
    if (mapping.sql.empty()) {
      return flink_call(prefix + call.Function().GetName().GetIdentifierName(),
                        flink_descriptor(call.GetReturnType()), arguments);
    }
    return str_format("CAST({} AS {})", fill_template(mapping.sql, arguments),
                      flink_type_of(call.GetReturnType()));
  }

  [[nodiscard]] std::string translate_struct_extract(
      const duckdb::BoundFunctionExpression& call) const {
    const duckdb::Expression& value = *call.GetChildren()[0];
    const duckdb::Expression& name = *call.GetChildren()[1];
    if (name.GetExpressionClass() != duckdb::ExpressionClass::BOUND_CONSTANT ||
        type_code(name.GetReturnType()) != 's') {
      throw NeedsDuckDb();
    }
    const std::string field_name =
        name.Cast<duckdb::BoundConstantExpression>().GetValue().ToString();
    return flink_member(translate(value),
                        duckdb::StructType::GetChildIndexUnsafe(value.GetReturnType(), field_name),
                        call.GetReturnType());
  }

  [[nodiscard]] std::string translate_cast(const duckdb::BoundFunctionExpression& call) const {
    const duckdb::Expression& child = duckdb::BoundCastExpression::Child(call);
    const duckdb::LogicalType& type = call.GetReturnType();
    const std::string codes = {type_code(child.GetReturnType()), type_code(type)};
    if (is_listed_in(kFlinkCasts, codes) || codes == "ss") {
      return str_format("CAST({} AS {})", translate(child), flink_type_of(type));
    }
    if (!is_listed_in(kJavaCasts, codes)) {
      throw NeedsDuckDb();
    }
    return flink_call(duckdb::BoundCastExpression::IsTryCast(call) ? "try cast" : "cast",
                      flink_descriptor(type), {translate(child)});
  }

  // Flink has other rules for NaN, and orders strings by their UTF-16 code units.
  [[nodiscard]] std::string translate_comparison(duckdb::ExpressionType comparison,
                                                 const duckdb::Expression& left,
                                                 const duckdb::Expression& right) const {
    const duckdb::LogicalType& type = left.GetReturnType();
    const std::string op = comparison == duckdb::ExpressionType::COMPARE_NOTEQUAL
                               ? "<>"
                               : duckdb::ExpressionTypeToOperator(comparison);
    const bool is_inequality = op != "<>" && (op[0] == '<' || op[0] == '>');
    const bool uses_flink_operator = is_inequality
                                         ? !type.IsFloating() && flink_type_of(type) != "STRING"
                                         : is_groupable_in_flink(type) && !type.IsNested();
    if (uses_flink_operator) {
      return "(" + translate(left) + " " + op + " " + translate(right) + ")";
    }
    if (is_encoded_in_flink(type) || op.starts_with("IS")) {
      throw NeedsDuckDb();
    }
    return "(" + flink_call("compare", R"("INTEGER")", {translate(left), translate(right)}) + " " +
           op + " 0)";
  }

  // IN is written as a chain of ORs, because Flink would turn a long IN list into a join.
  [[nodiscard]] std::string translate_in(const duckdb::BoundOperatorExpression& expression) const {
    const auto& children = expression.GetChildren();
    std::string text = "(FALSE";
    for (size_t i = 1; i < children.size(); ++i) {
      text += " OR " + translate_comparison(duckdb::ExpressionType::COMPARE_EQUAL, *children[0],
                                            *children[i]);
    }
    return text + ")";
  }

  // A source that skips errors wraps its event time in TRY(), where DuckDB would be slow.
  [[nodiscard]] std::string translate_try(const duckdb::Expression& operand) const {
    const auto* const call = as_call(operand, "epoch_ms");
    if (call == nullptr || may_fail(*call->GetChildren()[0])) {
      throw NeedsDuckDb();
    }
    return translate_mapped_call(*call, "try ");
  }

  [[nodiscard]] std::string translate_operator(const duckdb::Expression& expression) const {
    using enum duckdb::ExpressionType;
    const auto joined = [&](const std::string& separator) {
      return "(" + duckdb::StringUtil::Join(arguments_of(expression), separator) + ")";
    };
    switch (expression.GetExpressionType()) {
      case CONJUNCTION_AND: return joined(" AND ");
      case CONJUNCTION_OR: return joined(" OR ");
      case OPERATOR_NOT: return str_format("(NOT {})", joined(""));
      case OPERATOR_IS_NULL: return str_format("({} IS NULL)", joined(""));
      case OPERATOR_IS_NOT_NULL: return str_format("({} IS NOT NULL)", joined(""));
      case OPERATOR_COALESCE: return "COALESCE" + joined(", ");
      case COMPARE_IN: return translate_in(expression.Cast<duckdb::BoundOperatorExpression>());
      case COMPARE_NOT_IN:
        return str_format("(NOT {})",
                          translate_in(expression.Cast<duckdb::BoundOperatorExpression>()));
      case OPERATOR_TRY:
        return translate_try(*expression.Cast<duckdb::BoundOperatorExpression>().GetChildren()[0]);
      default: throw NeedsDuckDb();
    }
  }

  const FlinkColumnNamer& names_;
};

std::optional<std::string> translate_natively(const duckdb::Expression& expression,
                                              const FlinkColumnNamer& names) {
  try {
    return NativeTranslator(names).translate(expression);
  } catch (const NeedsDuckDb&) {
    return std::nullopt;
  }
}

void fold_constants(duckdb::ClientContext& context,
                    duckdb::unique_ptr<duckdb::Expression>& expression) {
  duckdb::Value value;
  if (expression->IsFoldable() &&
      duckdb::ExpressionExecutor::TryEvaluateScalar(context, *expression, value)) {
    expression = constant(std::move(value));
    return;
  }
  duckdb::ExpressionIterator::EnumerateChildren(
      *expression,
      [&](duckdb::unique_ptr<duckdb::Expression>& child) { fold_constants(context, child); });
}

}  // namespace

std::string flink_expression(const duckdb::Expression& expression, const FlinkColumnNamer& names,
                             const DuckDbCaller& caller) {
  if (const auto sql = translate_natively(expression, names)) {
    return *sql;
  }
  return flink_member(call_duckdb({&expression}, names, caller), 0, expression.GetReturnType());
}

bool needs_duckdb(const duckdb::Expression& expression) {
  return !translate_natively(expression, [](const duckdb::ColumnBinding&) { return "c"; });
}

FlinkValue translate_value(duckdb::ClientContext& context, const FlinkValues& columns,
                           const std::string& sql, const std::string& result_column) {
  std::string row = "0 AS \"$row\"";
  std::vector<std::string> names = {"0"};
  for (const auto& [name, column] : columns) {
    add_item(row, str_format("NULL::{} AS {}", column.type, duckdb::SQLIdentifier::ToString(name)));
    names.push_back(column.sql);
  }
  duckdb::Parser parser(context);
  parser.ParseQuery(str_format("SELECT {} FROM (SELECT {})", sql, row));
  duckdb::Planner planner(context);
  planner.CreatePlan(std::move(parser.statements[0]));
  if (planner.plan->children[0]->type != duckdb::LogicalOperatorType::LOGICAL_PROJECTION) {
    throw_unsupported_in_flink(str_format("the expression {} in the definition of a table", sql));
  }
  auto& expression = planner.plan->expressions[0];
  fold_constants(context, expression);
  const duckdb::LogicalType& type = expression->GetReturnType();
  const auto name_of = [&names](const duckdb::ColumnBinding& column) {
    return names.at(column.column_index.GetIndex());
  };
  std::string join;
  const DuckDbCaller call_in_batches = [&](const std::string& arguments) {
    join = duckdb_join(arguments, result_column);
    return result_column;
  };
  return {.sql = flink_expression(*expression, name_of,
                                  result_column.empty() ? call_duckdb_by_row : call_in_batches),
          .type = type.ToString(),
          .flink_type = flink_type_of(type),
          .descriptor = flink_descriptor(type),
          .is_groupable = is_groupable_in_flink(type),
          .may_fail = may_fail(*expression),
          .join_clause = join};
}

std::string flink_comparable(const std::string& number, const duckdb::LogicalType& type) {
  return flink_call("comparable", flink_descriptor(type), {number});
}

Time flink_duration(const duckdb::Expression& interval) {
  if (const auto duration = constant_duration(interval)) {
    return *duration;
  }
  throw_unsupported_in_flink(str_format(
      "the interval {}, which is not a constant number of milliseconds", interval.ToString()));
}

std::string flink_floor(const std::string& time, Time length) {
  return flink_call("window_begin", R"("TIMESTAMP")", {time, std::to_string(length)});
}

}  // namespace quorate::stream::kernel
