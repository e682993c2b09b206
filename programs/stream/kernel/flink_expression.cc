// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/kernel/flink_expression.h"

#include <duckdb/planner/expression/bound_between_expression.hpp>

#include <cmath>
#include <map>

namespace quorate::stream::kernel {
namespace {

// A function that Flink computes in the same way.
struct FlinkFunction {
  std::string_view name;
  // The overloads, separated by spaces. Each has a letter for each argument; see letter_of().
  std::string_view overloads;
  std::string_view form;  // $1 and $2 stand for the arguments
};

// Flink has no function for the whole milliseconds since 1970. The session's time zone is UTC.
constexpr std::string_view kFlinkMillis =
    "UNIX_TIMESTAMP(DATE_FORMAT($1, 'yyyy-MM-dd HH:mm:ss')) * 1000 + "
    "CAST(DATE_FORMAT($1, 'SSS') AS BIGINT)";

constexpr FlinkFunction kFlinkFunctions[] = {
    {"+", "ii nn dd tv", "$1 + $2"},
    {"-", "ii nn dd tv", "$1 - $2"},
    {"-", "i n d", "- $1"},
    {"*", "ii nn dd", "$1 * $2"},
    {"/", "dd", "$1 / $2"},
    {"//", "ii", "$1 / $2"},
    {"%", "ii", "MOD($1, $2)"},
    {"abs", "i n d", "ABS($1)"},
    {"floor", "n d", "FLOOR($1)"},
    {"ceil", "n d", "CEIL($1)"},
    {"round", "n d", "ROUND($1, 0)"},
    {"||", "ss", "$1 || $2"},
    {"length", "s", "CHAR_LENGTH($1)"},
    // Java has special rules for these two letters.
    {"lower", "s", "LOWER(REPLACE(REPLACE($1, U&'\\03A3', U&'\\03C3'), U&'\\0130', 'i'))"},
    {"prefix", "ss", "STARTSWITH($1, $2)"},
    {"starts_with", "ss", "STARTSWITH($1, $2)"},
    {"suffix", "ss", "ENDSWITH($1, $2)"},
    {"contains", "ss", "POSITION($2 IN $1) > 0"},
    {"year", "t", "YEAR($1)"},
    {"month", "t", "MONTH($1)"},
    {"day", "t", "DAYOFMONTH($1)"},
    {"hour", "t", "HOUR($1)"},
    {"minute", "t", "MINUTE($1)"},
    {"second", "t", "SECOND($1)"},
    {"epoch_ms", "t",
     "ROUND(CAST(UNIX_TIMESTAMP(DATE_FORMAT($1, 'yyyy-MM-dd HH:mm:ss')) * 1000000 + "
     "CAST(DATE_FORMAT($1, 'SSSSSS') AS BIGINT) AS DECIMAL(19, 0)) * 0.001, 0)"},
    {"epoch_ms", "i", "TO_TIMESTAMP_LTZ($1, 3)"},
    {"stream_is_time", "t", "$1 IS NOT NULL"},
    {"stream_window_end", "tv", "$1 + $2"}};

// If the exact result of decimal arithmetic needs more than 38 digits, Flink rounds it to this
// scale.
constexpr uint8_t kFlinkScaleMax = 6;

// Classifies a type: i is an integer of up to 64 bits, and n is a DECIMAL or a HUGEINT.
char letter_of(const duckdb::LogicalType& type) {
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

std::string filled(std::string_view form, const std::vector<std::string>& arguments) {
  std::string text;
  for (size_t at = 0; at < form.size(); ++at) {
    text += form[at] == '$' ? arguments.at(static_cast<size_t>(form[++at] - '1'))
                            : std::string(1, form[at]);
  }
  return text;
}

std::string cast_in_flink(const std::string& value, const duckdb::LogicalType& type) {
  return "CAST(" + value + " AS " + flink_type_of(type) + ")";
}

std::string flink_constant(const duckdb::Value& value) {
  const char letter = letter_of(value.type());
  if (value.IsNull() || letter == 'i' || letter == '?') {
    return cast_in_flink(value.ToString(), value.type());
  }
  const std::string text = value.ToString();
  const bool is_time = letter == 't' || letter == 'a';
  if ((is_time && (text.find('-') != 4 || text.ends_with(')'))) ||
      (letter == 'd' && !std::isfinite(value.GetValue<double>()))) {
    refuse_for_flink("the value " + text);
  }
  return cast_in_flink(flink_string(text), value.type());
}

std::string flink_cast(const duckdb::BoundFunctionExpression& cast, const FlinkNames& names) {
  const duckdb::Expression& child = duckdb::BoundCastExpression::Child(cast);
  const duckdb::LogicalType& type = cast.GetReturnType();
  const std::string letters = {letter_of(child.GetReturnType()), letter_of(type)};
  const bool is_known =
      std::string_view("ii in id is ni nn nd di ta at").find(letters) != std::string_view::npos;
  if (!is_known || duckdb::BoundCastExpression::IsTryCast(cast)) {
    refuse_for_flink(std::string(is_known ? "TRY_CAST" : "a cast") + " from " +
                     child.GetReturnType().ToString() + " to " + type.ToString());
  }
  // Flink truncates a fraction. DuckDB rounds it, and rounds half of a DOUBLE to the even integer.
  const std::string_view form =
      letters == "ni" ? "ROUND($1, 0)"
      : letters == "di"
          ? "CASE WHEN $1 - FLOOR($1) = 0.5 THEN 2 * ROUND($1 / 2, 0) ELSE ROUND($1, 0) END"
          : "$1";
  return cast_in_flink(filled(form, {flink_value(child, names)}), type);
}

std::string flink_comparison(duckdb::ExpressionType type, const duckdb::Expression& left,
                             const duckdb::Expression& right, const FlinkNames& names) {
  return "(" + flink_value(left, names) + " " +
         (type == duckdb::ExpressionType::COMPARE_NOTEQUAL
              ? "<>"
              : duckdb::ExpressionTypeToOperator(type)) +
         " " + flink_value(right, names) + ")";
}

// Returns the length to which a call of date_trunc() or of a window rounds down, or 0.
Time floor_length(const std::string& name, const duckdb::BoundFunctionExpression& call) {
  static const std::map<std::string, Time> kSeconds = {
      {"'second'", 1}, {"'minute'", 60}, {"'hour'", 3'600}, {"'day'", 86'400}};
  if (name == "stream_window_begin") {
    return flink_length(*call.GetChildren()[1]);
  }
  const bool truncates = name == "date_trunc" && letter_of(call.GetReturnType()) == 't' &&
                         letter_of(call.GetChildren().back()->GetReturnType()) == 't' &&
                         call.GetChildren()[0]->IsFoldable();
  const auto unit = truncates ? kSeconds.find(call.GetChildren()[0]->ToString()) : kSeconds.end();
  return unit == kSeconds.end() ? 0 : unit->second * 1'000'000;
}

std::string flink_call(const duckdb::BoundFunctionExpression& call, const FlinkNames& names) {
  const std::string name = call.Function().GetName().GetIdentifierName();
  const auto& children = call.GetChildren();
  if (const Time length = floor_length(name, call); length > 0) {
    return flink_floor(flink_value(*children[name == "date_trunc" ? 1 : 0], names), length);
  }
  std::string letters;
  std::string types;
  for (const auto& child : children) {
    letters += letter_of(child->GetReturnType());
    types += (types.empty() ? "" : ", ") + child->GetReturnType().ToString();
  }
  const duckdb::LogicalType& type = call.GetReturnType();
  const bool is_exact = type.id() != duckdb::LogicalTypeId::DECIMAL ||
                        duckdb::DecimalType::GetScale(type) <= kFlinkScaleMax;
  for (const FlinkFunction& known : kFlinkFunctions) {
    if (known.name != name || !is_exact ||
        (" " + std::string(known.overloads) + " ").find(" " + letters + " ") == std::string::npos) {
      continue;
    }
    std::vector<std::string> arguments;
    for (const auto& child : children) {
      arguments.push_back(letter_of(child->GetReturnType()) == 'v'
                              ? flink_interval(flink_length(*child))
                              : flink_value(*child, names));
    }
    return cast_in_flink(filled(known.form, arguments), type);
  }
  refuse_for_flink("the function " + name + "(" + types + ")" +
                   (name == "error"
                        ? ". An INSERT calls it if a column could round a value: write a cast"
                        : ""));
}

std::string flink_function(const duckdb::BoundFunctionExpression& call, const FlinkNames& names) {
  using Between = duckdb::BoundBetweenExpression;
  using Comparison = duckdb::BoundComparisonExpression;
  if (duckdb::BoundCastExpression::IsCast(call)) {
    return flink_cast(call, names);
  }
  if (Comparison::IsComparison(call)) {
    return flink_comparison(call.GetExpressionType(), Comparison::Left(call),
                            Comparison::Right(call), names);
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

std::string flink_operator(const duckdb::Expression& expression, const FlinkNames& names) {
  using enum duckdb::ExpressionType;
  std::vector<std::string> values;
  duckdb::ExpressionIterator::EnumerateChildren(expression, [&](const duckdb::Expression& child) {
    values.push_back(flink_value(child, names));
  });
  const auto joined = [&values](size_t first, const std::string& between) {
    std::string text = values.at(first);
    for (size_t i = first + 1; i < values.size(); ++i) {
      text += between + values[i];
    }
    return "(" + text + ")";
  };
  // A long IN list would become a join in Flink.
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
    default: refuse_for_flink("the expression " + expression.ToString());
  }
}

}  // namespace

void refuse_for_flink(const std::string& feature) {
  throw duckdb::BinderException("%s", flink_lacks(feature));
}

std::string flink_value(const duckdb::Expression& expression, const FlinkNames& names) {
  switch (expression.GetExpressionClass()) {
    case duckdb::ExpressionClass::BOUND_COLUMN_REF:
      return names(expression.Cast<duckdb::BoundColumnRefExpression>().Binding());
    case duckdb::ExpressionClass::BOUND_CONSTANT:
      return flink_constant(expression.Cast<duckdb::BoundConstantExpression>().GetValue());
    case duckdb::ExpressionClass::BOUND_FUNCTION:
      return flink_function(expression.Cast<duckdb::BoundFunctionExpression>(), names);
    case duckdb::ExpressionClass::BOUND_CASE: {
      const auto& choice = expression.Cast<duckdb::BoundCaseExpression>();
      std::string text = "(CASE";
      for (const duckdb::BoundCaseCheck& check : choice.CaseChecks()) {
        text += " WHEN " + flink_value(*check.when_expr, names) + " THEN " +
                flink_value(*check.then_expr, names);
      }
      return text + " ELSE " + flink_value(choice.Else(), names) + " END)";
    }
    default: return flink_operator(expression, names);
  }
}

std::string flink_type_of(const duckdb::LogicalType& type) {
  const std::string name = flink_type(type.ToString());
  if (name.empty()) {
    refuse_for_flink("the type " + type.ToString());
  }
  return name;
}

Time flink_length(const duckdb::Expression& interval) {
  if (interval.GetExpressionClass() == duckdb::ExpressionClass::BOUND_CONSTANT) {
    const duckdb::Value& value = interval.Cast<duckdb::BoundConstantExpression>().GetValue();
    if (!value.IsNull() && value.GetValue<duckdb::interval_t>().months == 0) {
      const Time length = duckdb::Interval::GetMicro(value.GetValue<duckdb::interval_t>());
      if (length % kFlinkTimeUnit == 0) {
        return length;
      }
    }
  }
  refuse_for_flink("the interval " + interval.ToString() +
                   ", which is not a constant number of milliseconds");
}

std::string flink_floor(const std::string& time, Time length) {
  const std::string millis = "(" + filled(kFlinkMillis, {time}) + ")";
  return filled("CAST(TO_TIMESTAMP_LTZ($1 - MOD(MOD($1, $2) + $2, $2), 3) AS TIMESTAMP(6))",
                {millis, "CAST(" + std::to_string(length / kFlinkTimeUnit) + " AS BIGINT)"});
}

}  // namespace quorate::stream::kernel
