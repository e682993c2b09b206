// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/flink/planner/expression.h"

#include <duckdb/planner/expression/bound_between_expression.hpp>

#include <algorithm>
#include <cmath>
#include <map>

#include "base/text.h"
#include "programs/stream/engine/kernel/function_statement.h"

namespace quorate::stream::kernel {
namespace {

// A DuckDB function, and a Flink expression that computes the same result.
struct FlinkFunctionMapping {
  std::string_view name;
  // The supported signatures, separated by spaces, with one letter per argument type (see
  // type_code()). For example, "ii" stands for two integers.
  std::string_view overloads;
  std::string_view sql_template;  // $1 and $2 stand for the arguments
};

// Flink extracts date and time fields incorrectly before 1970, so they are parsed from the output
// of DATE_FORMAT instead. The format letter A stands for the milliseconds of the day.
constexpr std::string_view kFlinkMillis =
    "(CAST(TIMESTAMPDIFF(DAY, DATE '1970-01-01', CAST(DATE_FORMAT($1, 'uuuu-MM-dd') AS DATE)) "
    "AS BIGINT) * 86400000 + CAST(DATE_FORMAT($1, 'A') AS BIGINT))";

// Integer overflow is an error in DuckDB, but wraps around in Flink. So integer arithmetic is done
// in DECIMAL, and the result is cast to a string and then to an integer: only the cast from a
// string fails on overflow. TRIM keeps Flink's optimizer from merging the two casts.
constexpr FlinkFunctionMapping kFlinkFunctions[] = {
    {"+", "ii", "TRIM(CAST(CAST($1 AS DECIMAL(19, 0)) + $2 AS STRING))"},
    {"-", "ii", "TRIM(CAST(CAST($1 AS DECIMAL(19, 0)) - $2 AS STRING))"},
    {"-", "i", "TRIM(CAST(- CAST($1 AS DECIMAL(19, 0)) AS STRING))"},
    {"*", "ii", "TRIM(CAST(CAST($1 AS DECIMAL(19, 0)) * $2 AS STRING))"},
    {"//", "ii", "TRIM(CAST(TRUNCATE(CAST($1 AS DECIMAL(19, 0)) / $2, 0) AS STRING))"},
    {"abs", "i", "TRIM(CAST(ABS(CAST($1 AS DECIMAL(19, 0))) AS STRING))"},
    {"+", "nn dd tv", "$1 + $2"},
    {"-", "nn dd tv", "$1 - $2"},
    {"-", "n d", "- $1"},
    {"*", "nn dd", "$1 * $2"},
    {"/", "dd", "$1 / $2"},
    {"%", "ii", "MOD($1, $2)"},
    {"abs", "n d", "ABS($1)"},
    {"floor", "n d", "FLOOR($1)"},
    {"ceil", "n d", "CEIL($1)"},
    {"round", "n d", "ROUND($1, 0)"},
    {"||", "ss", "$1 || $2"},
    {"length", "s", "CHAR_LENGTH($1)"},
    // Java lowercases the Greek sigma and the dotted I by special rules, so replace them first.
    {"lower", "s", "LOWER(REPLACE(REPLACE($1, U&'\\03A3', U&'\\03C3'), U&'\\0130', 'i'))"},
    {"prefix", "ss", "STARTSWITH($1, $2)"},
    {"starts_with", "ss", "STARTSWITH($1, $2)"},
    {"suffix", "ss", "ENDSWITH($1, $2)"},
    {"contains", "ss", "POSITION($2 IN $1) > 0"},
    {"year", "t", "DATE_FORMAT($1, 'u')"},
    {"month", "t", "DATE_FORMAT($1, 'M')"},
    {"day", "t", "DATE_FORMAT($1, 'd')"},
    {"hour", "t", "DATE_FORMAT($1, 'H')"},
    {"minute", "t", "DATE_FORMAT($1, 'm')"},
    {"second", "t", "DATE_FORMAT($1, 's')"},
    {"epoch_ms", "t",
     "ROUND(CAST(TIMESTAMPDIFF(DAY, DATE '1970-01-01', CAST(DATE_FORMAT($1, 'uuuu-MM-dd') AS "
     "DATE)) "
     "AS BIGINT) * 86400000 + CAST(DATE_FORMAT($1, 'N') AS BIGINT) * 0.000001, 0)"},
    {"stream_is_time", "t", "$1 IS NOT NULL"},
    {"stream_window_end", "tv", "$1 + $2"}};

// If the exact result of decimal arithmetic needs more than 38 digits, Flink rounds it to this
// scale.
constexpr uint8_t kFlinkScaleMax = 6;

// Returns the letter that stands for `type` in signatures such as FlinkFunctionMapping::overloads.
char type_code(const duckdb::LogicalType& type) {
  using enum duckdb::LogicalTypeId;
  switch (type.id()) {
    case TINYINT:
    case SMALLINT:
    case INTEGER:
    case BIGINT: return 'i';
    case HUGEINT:
    case DECIMAL: return 'n';
    case DOUBLE: return 'd';
    case VARCHAR: return 's';
    case TIMESTAMP: return 't';
    case DATE: return 'a';
    case INTERVAL: return 'v';
    default: return '?';
  }
}

std::string fill_template(std::string_view sql_template,
                          const std::vector<std::string>& arguments) {
  std::string text;
  for (size_t at = 0; at < sql_template.size(); ++at) {
    if (sql_template[at] == '$') {
      text += arguments.at(static_cast<size_t>(sql_template[++at] - '1'));
    } else {
      text += sql_template[at];
    }
  }
  return text;
}

std::string cast_in_flink(const std::string& value, const duckdb::LogicalType& type) {
  return "CAST(" + value + " AS " + flink_type_of(type) + ")";
}

// Returns the number of digits before the decimal point of an integer or a DECIMAL.
int integer_digits(const duckdb::LogicalType& type) {
  uint8_t width = 0;
  uint8_t scale = 0;
  (void)type.GetDecimalProperties(width, scale);
  return std::min<int>(width, 38) - scale;
}

// Returns true if decimal arithmetic with this result type can overflow. DuckDB normally chooses a
// type that is wide enough, but caps the width at 18 digits (64 bits) or 38 digits (128 bits).
bool may_overflow(const duckdb::LogicalType& result) {
  const int width = result.IsIntegral() ? 38 : duckdb::DecimalType::GetWidth(result);
  return width == 18 || width == 38;
}

// Returns Flink SQL that casts `value` to `type` and fails the job on overflow, where Flink's own
// CAST would return NULL. `estimate` is SQL that computes the same number as a DOUBLE.
//
// The SQL compares `estimate` with the smallest number that overflows. For DECIMAL(3, 1), this
// limit is 99.95, which rounds to 100.0. The limit is lowered slightly, as a DOUBLE is not exact.
std::string checked_decimal(const std::string& value, const std::string& estimate,
                            const duckdb::LogicalType& type) {
  const int scale = type.IsIntegral() ? 0 : duckdb::DecimalType::GetScale(type);
  const double limit = std::pow(10.0, integer_digits(type)) - std::pow(10.0, -scale) / 2;
  return flink_overflow_check(limit * (1 - 1e-15), estimate, cast_in_flink(value, type),
                              flink_type_of(type));
}

std::string flink_cast(const duckdb::BoundFunctionExpression& cast, const FlinkColumnNamer& names) {
  const duckdb::Expression& child = duckdb::BoundCastExpression::Child(cast);
  const duckdb::LogicalType& type = cast.GetReturnType();
  const std::string type_codes = {type_code(child.GetReturnType()), type_code(type)};
  const bool is_known =
      std::string_view("ii in id is ni nn nd di ta at").find(type_codes) != std::string_view::npos;
  if (!is_known || duckdb::BoundCastExpression::IsTryCast(cast)) {
    throw_unsupported_in_flink(std::string(is_known ? "TRY_CAST" : "a cast") + " from " +
                               child.GetReturnType().ToString() + " to " + type.ToString());
  }
  std::string value = flink_expression(child, names);
  // Flink truncates in a cast to an integer. DuckDB rounds, and for a DOUBLE rounds ties to even.
  if (type_codes == "di") {
    value = flink_overflow_check(
        0x1p63, value,
        fill_template("CAST(CASE WHEN $1 - FLOOR($1) = 0.5 THEN 2 * ROUND($1 / 2, 0) "
                      "ELSE ROUND($1, 0) END AS BIGINT)",
                      {value}),
        "BIGINT");
  } else if (type_codes == "ni") {
    value = "ROUND(" + value + ", 0)";
  } else if (type_codes == "ta") {
    value = "DATE_FORMAT(" + value + ", 'uuuu-MM-dd')";
  }
  const bool is_exact = type_codes[1] == 'i' || type_codes[1] == 'n';
  if (!is_exact ||
      (type_codes != "di" && integer_digits(child.GetReturnType()) < integer_digits(type))) {
    return cast_in_flink(value, type);
  }
  if (type_codes[1] == 'i') {
    return cast_in_flink("TRIM(CAST(" + value + " AS STRING))", type);
  }
  return checked_decimal(value, "CAST(" + value + " AS DOUBLE)", type);
}

std::string flink_operand(const duckdb::Expression& operand, const FlinkColumnNamer& names) {
  if (operand.GetReturnType().IsNested()) {
    throw_unsupported_in_flink("a comparison of structs or lists");
  }
  const std::string value = flink_expression(operand, names);
  if (type_code(operand.GetReturnType()) == 'd') {
    return flink_comparable(value);
  }
  return value;
}

std::string flink_comparison(duckdb::ExpressionType type, const duckdb::Expression& left,
                             const duckdb::Expression& right, const FlinkColumnNamer& names) {
  // DuckDB orders strings by UTF-8 bytes, but Flink by UTF-16 code units. To get DuckDB's order,
  // compare their hex encodings.
  const std::string op = duckdb::ExpressionTypeToOperator(type);
  if (type_code(left.GetReturnType()) == 's' && (op[0] == '<' || op[0] == '>')) {
    return "(HEX(" + flink_expression(left, names) + ") " + op + " HEX(" +
           flink_expression(right, names) + "))";
  }
  return "(" + flink_operand(left, names) + " " +
         (type == duckdb::ExpressionType::COMPARE_NOTEQUAL ? "<>" : op) + " " +
         flink_operand(right, names) + ")";
}

// If the call rounds a timestamp down to a multiple of a fixed interval, as date_trunc() and the
// start of a window do, returns that interval. Otherwise returns 0.
Time floor_interval(const std::string& name, const duckdb::BoundFunctionExpression& call) {
  static const std::map<std::string, Time> kSeconds = {
      {"'second'", 1}, {"'minute'", 60}, {"'hour'", 3'600}, {"'day'", 86'400}};
  if (name == "stream_window_begin") {
    return flink_duration(*call.GetChildren()[1]);
  }
  const bool truncates = name == "date_trunc" && type_code(call.GetReturnType()) == 't' &&
                         type_code(call.GetChildren().back()->GetReturnType()) == 't' &&
                         call.GetChildren()[0]->IsFoldable();
  const auto unit = truncates ? kSeconds.find(call.GetChildren()[0]->ToString()) : kSeconds.end();
  if (unit == kSeconds.end()) {
    return 0;
  }
  return unit->second * 1'000'000;
}

std::string flink_call(const duckdb::BoundFunctionExpression& call, const FlinkColumnNamer& names) {
  const std::string name = call.Function().GetName().GetIdentifierName();
  const auto& children = call.GetChildren();
  if (const Time length = floor_interval(name, call); length > 0) {
    return flink_floor(flink_expression(*children[name == "date_trunc" ? 1 : 0], names), length);
  }
  std::string type_codes;
  std::string types;
  for (const auto& child : children) {
    type_codes += type_code(child->GetReturnType());
    if (!types.empty()) {
      types += ", ";
    }
    types += child->GetReturnType().ToString();
  }
  if (name == "epoch_ms" && type_codes == "i") {
    return flink_timestamp(flink_expression(*children[0], names));
  }
  const duckdb::LogicalType& type = call.GetReturnType();
  const bool is_exact = type.id() != duckdb::LogicalTypeId::DECIMAL ||
                        duckdb::DecimalType::GetScale(type) <= kFlinkScaleMax;
  for (const FlinkFunctionMapping& mapping : kFlinkFunctions) {
    if (mapping.name != name || !is_exact ||
        (" " + std::string(mapping.overloads) + " ").find(" " + type_codes + " ") ==
            std::string::npos) {
      continue;
    }
    std::vector<std::string> arguments;
    for (const auto& child : children) {
      if (type_code(child->GetReturnType()) == 'v') {
        arguments.push_back(flink_interval(flink_duration(*child)));
      } else {
        arguments.push_back(flink_expression(*child, names));
      }
    }
    const std::string value = fill_template(mapping.sql_template, arguments);
    if (type_codes == "nn" && may_overflow(type)) {
      return checked_decimal(
          value, fill_template("CAST($1 AS DOUBLE) " + name + " CAST($2 AS DOUBLE)", arguments),
          type);
    }
    return cast_in_flink(value, type);
  }
  throw_unsupported_in_flink("the function " + name + "(" + types + ")" +
                             (name == "error"
                                  ? ". An INSERT calls error() implicitly if a value might be "
                                    "rounded to fit its column. To avoid that, write a cast"
                                  : ""));
}

// Translates a call that builds or reads a struct or a list. Returns "" for other calls.
std::string flink_nested_call(const duckdb::BoundFunctionExpression& call,
                              const FlinkColumnNamer& names) {
  const std::string name = call.Function().GetName().GetIdentifierName();
  const auto& children = call.GetChildren();
  if (name == "struct_pack" || name == "list_value") {
    std::string elements = "''";
    for (const auto& child : children) {
      elements += " || " + flink_packed(flink_expression(*child, names), child->GetReturnType());
    }
    return cast_in_flink(elements, call.GetReturnType());
  }
  if (name != "struct_extract" ||
      children[1]->GetExpressionClass() != duckdb::ExpressionClass::BOUND_CONSTANT) {
    return "";
  }
  const std::string wanted =
      lower_case(children[1]->Cast<duckdb::BoundConstantExpression>().GetValue().ToString());
  const auto& fields = duckdb::StructType::GetChildTypes(children[0]->GetReturnType());
  for (size_t i = 0; i < fields.size(); ++i) {
    if (equals_ignore_case(fields[i].first.GetIdentifierName(), wanted)) {
      return flink_unpacked("SPLIT_INDEX(" + flink_expression(*children[0], names) + ", ',', " +
                                std::to_string(i) + ")",
                            call.GetReturnType());
    }
  }
  return "";
}

std::string flink_function(const duckdb::BoundFunctionExpression& call,
                           const FlinkColumnNamer& names) {
  using Between = duckdb::BoundBetweenExpression;
  using Comparison = duckdb::BoundComparisonExpression;
  if (duckdb::BoundCastExpression::IsCast(call)) {
    return flink_cast(call, names);
  }
  if (Comparison::IsComparison(call)) {
    return flink_comparison(call.GetExpressionType(), Comparison::Left(call),
                            Comparison::Right(call), names);
  }
  if (is_external_call(call)) {
    throw_unsupported_in_flink("get_key(), or a Python function in the condition of a join");
  }
  if (std::string nested = flink_nested_call(call, names); !nested.empty()) {
    return nested;
  }
  if (call.GetExpressionType() != duckdb::ExpressionType::COMPARE_BETWEEN) {
    return flink_call(call, names);
  }
  return "(" +
         flink_comparison(Between::LowerComparisonType(call), Between::Input(call),
                          Between::LowerBound(call), names) +
         " AND " +
         flink_comparison(Between::UpperComparisonType(call), Between::Input(call),
                          Between::UpperBound(call), names) +
         ")";
}

std::string flink_operator(const duckdb::Expression& expression, const FlinkColumnNamer& names) {
  using enum duckdb::ExpressionType;
  const bool is_comparison = expression.GetExpressionType() == COMPARE_IN ||
                             expression.GetExpressionType() == COMPARE_NOT_IN;
  std::vector<std::string> values;
  duckdb::ExpressionIterator::EnumerateChildren(expression, [&](const duckdb::Expression& child) {
    values.push_back(is_comparison ? flink_operand(child, names) : flink_expression(child, names));
  });
  const auto joined = [&values](size_t first, const std::string& separator) {
    std::string text = values.at(first);
    for (size_t i = first + 1; i < values.size(); ++i) {
      text += separator + values[i];
    }
    return "(" + text + ")";
  };
  // IN is written as a chain of ORs, because Flink would turn a long IN list into a join.
  const auto is_in = [&] {
    return "(" + values[0] + " = " + joined(1, " OR " + values[0] + " = ").substr(1);
  };
  switch (expression.GetExpressionType()) {
    case CONJUNCTION_AND: return joined(0, " AND ");
    case CONJUNCTION_OR: return joined(0, " OR ");
    case OPERATOR_NOT: return "(NOT " + values[0] + ")";
    case OPERATOR_IS_NULL: return "(" + values[0] + " IS NULL)";
    case OPERATOR_IS_NOT_NULL: return "(" + values[0] + " IS NOT NULL)";
    case OPERATOR_COALESCE: return "COALESCE" + joined(0, ", ");
    case COMPARE_IN: return is_in();
    case COMPARE_NOT_IN: return "(NOT " + is_in() + ")";
    default: throw_unsupported_in_flink("the expression " + expression.ToString());
  }
}

}  // namespace

void throw_unsupported_in_flink(const std::string& feature) {
  throw duckdb::BinderException("%s", flink_unsupported_message(feature));
}

std::string flink_expression(const duckdb::Expression& expression, const FlinkColumnNamer& names) {
  switch (expression.GetExpressionClass()) {
    case duckdb::ExpressionClass::BOUND_COLUMN_REF:
      return names(expression.Cast<duckdb::BoundColumnRefExpression>().Binding());
    case duckdb::ExpressionClass::BOUND_CONSTANT:
      return flink_constant(expression.Cast<duckdb::BoundConstantExpression>().GetValue());
    case duckdb::ExpressionClass::BOUND_FUNCTION:
      return flink_function(expression.Cast<duckdb::BoundFunctionExpression>(), names);
    case duckdb::ExpressionClass::BOUND_CASE: {
      const auto& case_expression = expression.Cast<duckdb::BoundCaseExpression>();
      std::string text = "(CASE";
      for (const duckdb::BoundCaseCheck& check : case_expression.CaseChecks()) {
        text += " WHEN " + flink_expression(*check.when_expr, names) + " THEN " +
                flink_expression(*check.then_expr, names);
      }
      return text + " ELSE " + flink_expression(case_expression.Else(), names) + " END)";
    }
    default: return flink_operator(expression, names);
  }
}

std::string flink_constant(const duckdb::Value& value) {
  if (value.type().IsNested() && !value.IsNull()) {
    throw_unsupported_in_flink("a constant of the type " + value.type().ToString());
  }
  const char code = type_code(value.type());
  if (value.IsNull() || code == 'i' || code == '?') {
    return cast_in_flink(value.ToString(), value.type());
  }
  const std::string text = value.ToString();
  const bool is_time = code == 't' || code == 'a';
  if ((is_time && (text.find('-') != 4 || text.ends_with(')'))) ||
      (value.type().IsIntegral() && text.size() - text.starts_with('-') > 38) ||
      (code == 'd' && !std::isfinite(value.GetValue<double>()))) {
    throw_unsupported_in_flink("the value " + text);
  }
  return cast_in_flink(flink_string(text), value.type());
}

std::string flink_packed(const std::string& value, const duckdb::LogicalType& type) {
  std::string text = "CAST(" + value + " AS STRING)";
  if (type.IsNested() || type_code(type) == 's') {
    text = "REPLACE(REPLACE(REPLACE(" + value + ", '%', '%25'), ',', '%2C'), '=', '%3D')";
  }
  return "COALESCE('=' || " + text + " || ',', ',')";
}

std::string flink_elements(const std::string& list) {
  return "REGEXP_EXTRACT_ALL(" + list + ", '([^,]*+),', 1)";
}

std::string flink_unpacked(const std::string& element, const duckdb::LogicalType& type) {
  std::string text = "SPLIT_INDEX(" + element + ", '=', 1)";
  if (type.IsNested() || type_code(type) == 's') {
    text = "REPLACE(REPLACE(REPLACE(" + text + ", '%3D', '='), '%2C', ','), '%25', '%')";
  }
  return cast_in_flink(text, type);
}

std::string flink_comparable(const std::string& number) {
  return "CAST(REGEXP_REPLACE(REPLACE(CAST(" + number +
         " AS STRING), 'NaN', 'Flink cannot compare NaN'), '^-0[.]0$', '0') AS DOUBLE)";
}

std::string flink_overflow_check(double limit, const std::string& estimate,
                                 const std::string& value, const std::string& type) {
  return "(CASE WHEN ABS(" + estimate + ") >= " + flink_constant(duckdb::Value::DOUBLE(limit)) +
         " THEN " + flink_error("overflow of " + type, estimate, type) + " ELSE " + value + " END)";
}

std::string flink_type_of(const duckdb::LogicalType& type) {
  if (type.id() == duckdb::LogicalTypeId::LIST) {
    (void)flink_type_of(duckdb::ListType::GetChildType(type));
    return kFlinkPackedType;
  }
  if (type.id() == duckdb::LogicalTypeId::STRUCT) {
    for (const auto& field : duckdb::StructType::GetChildTypes(type)) {
      (void)flink_type_of(field.second);
    }
    return kFlinkPackedType;
  }
  const std::string name = flink_type(type.IsJSONType() ? "VARCHAR" : type.ToString());
  if (name.empty()) {
    throw_unsupported_in_flink("the type " + type.ToString());
  }
  return name;
}

Time flink_duration(const duckdb::Expression& interval) {
  if (interval.GetExpressionClass() == duckdb::ExpressionClass::BOUND_CONSTANT) {
    const duckdb::Value& value = interval.Cast<duckdb::BoundConstantExpression>().GetValue();
    if (!value.IsNull() && value.GetValue<duckdb::interval_t>().months == 0) {
      const Time length = duckdb::Interval::GetMicro(value.GetValue<duckdb::interval_t>());
      if (length % kFlinkTimeUnit == 0) {
        return length;
      }
    }
  }
  throw_unsupported_in_flink("the interval " + interval.ToString() +
                             ", which is not a constant number of milliseconds");
}

std::string flink_floor(const std::string& time, Time length) {
  const std::string millis = fill_template(kFlinkMillis, {time});
  return fill_template("CAST(TO_TIMESTAMP_LTZ($1 - MOD(MOD($1, $2) + $2, $2), 3) AS TIMESTAMP(6))",
                       {millis, "CAST(" + std::to_string(length / kFlinkTimeUnit) + " AS BIGINT)"});
}

}  // namespace quorate::stream::kernel
