// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/kernel/flink/python.h"

#include "base/format.h"
#include "programs/stream/kernel/flink/expression.h"
#include "programs/stream/kernel/function_statement.h"

namespace quorate::stream::kernel {
namespace {

// This table index is larger than any that DuckDB assigns.
constexpr duckdb::idx_t kPythonResultsTable = 4'000'000;

bool is_python_call(const duckdb::Expression& expression) {
  if (expression.GetExpressionClass() != duckdb::ExpressionClass::BOUND_FUNCTION) {
    return false;
  }
  const auto& call = expression.Cast<duckdb::BoundFunctionExpression>();
  return is_external_call(call) && !keyed_function_of(call) &&
         call.Function().GetName().GetIdentifierName() != "get_key";
}

// Returns the name of the function.
std::string declare_types(const duckdb::BoundFunctionExpression& call, const FlinkRow& arguments,
                          FlinkRelation& rows) {
  const std::string name = call.Function().GetName().GetIdentifierName();
  rows.set_parameter("quorate.types." + name,
                     "{\"arguments\":" + flink_descriptor(arguments.type()) +
                         ",\"result\":" + flink_descriptor(call.GetReturnType()) + "}");
  return name;
}

class PythonCallExtractor {
 public:
  using ExpressionPtr = duckdb::unique_ptr<duckdb::Expression>;

  explicit PythonCallExtractor(FlinkRelation& rows) : rows_(rows) {}

  // `guard` is the SQL condition under which the expression is evaluated. A function must not see
  // the rows that a CASE, AND, OR or coalesce() keeps from it, because it may fail on them.
  void extract(ExpressionPtr& expression, std::string guard) {
    if (!expression->IsVolatile()) {
      return;
    }
    if (expression->GetExpressionClass() == duckdb::ExpressionClass::BOUND_CASE) {
      return extract_from_case(expression->Cast<duckdb::BoundCaseExpression>(), guard);
    }
    static const std::map<duckdb::ExpressionType, std::string> kShortCircuitGuards = {
        {duckdb::ExpressionType::CONJUNCTION_AND, " IS NOT FALSE"},
        {duckdb::ExpressionType::CONJUNCTION_OR, " IS NOT TRUE"},
        {duckdb::ExpressionType::OPERATOR_COALESCE, " IS NULL"}};
    const auto test = kShortCircuitGuards.find(expression->GetExpressionType());
    duckdb::ExpressionIterator::EnumerateChildren(*expression, [&](ExpressionPtr& child) {
      extract(child, guard);
      if (test != kShortCircuitGuards.end()) {
        guard += str_format(" AND {}{}", rows_.translate(*child), test->second);
      }
    });
    if (is_python_call(*expression)) {
      expression = add_call(expression->Cast<duckdb::BoundFunctionExpression>(), guard);
    }
  }

 private:
  void extract_from_case(duckdb::BoundCaseExpression& case_expression, std::string guard) {
    for (duckdb::BoundCaseCheck& check : case_expression.CaseChecksMutable()) {
      extract(check.when_expr, guard);
      guard += " AND " + rows_.translate(*check.when_expr);
      extract(check.then_expr, guard);
      guard += " IS NOT TRUE";
    }
    extract(case_expression.ElseMutable(), guard);
  }

  ExpressionPtr add_call(const duckdb::BoundFunctionExpression& call, const std::string& guard) {
    FlinkRow arguments;
    rows_.clear_session_if_bound_used(call);
    for (const ExpressionPtr& argument : call.GetChildren()) {
      arguments.add(rows_.translate(*argument), argument->GetReturnType());
    }
    const std::string result =
        rows_.call_python(declare_types(call, arguments, rows_),
                          str_format("CASE WHEN {} THEN {} END", guard, arguments.encoded()));
    (void)rows_.add(flink_member(result, 0, call.GetReturnType()),
                    flink_type_of(call.GetReturnType()));
    rows_.flush();
    const duckdb::ColumnBinding column(duckdb::TableIndex(kPythonResultsTable),
                                       duckdb::ProjectionIndex(rows_.fields.size()));
    rows_.fields.back().binding = column;
    return duckdb::make_uniq<duckdb::BoundColumnRefExpression>(call.GetReturnType(), column);
  }

  FlinkRelation& rows_;
};

}  // namespace

void extract_python_calls(duckdb::LogicalOperator& op, FlinkRelation& input) {
  using enum duckdb::LogicalOperatorType;
  bool is_volatile = false;
  duckdb::LogicalOperatorVisitor::EnumerateExpressions(
      op, [&](PythonCallExtractor::ExpressionPtr* operand) {
        is_volatile |= (*operand)->IsVolatile();
      });
  if (!is_volatile) {
    return;
  }
  PythonCallExtractor extractor(input);
  std::string guard = "TRUE";
  duckdb::LogicalOperatorVisitor::EnumerateExpressions(
      op, [&](PythonCallExtractor::ExpressionPtr* expression) {
        extractor.extract(*expression, guard);
        if (op.type == LOGICAL_FILTER) {
          guard += " AND " + input.translate(**expression);
        }
      });
}

// The arguments have the names of their parameters, so that saved rows survive an edit.
void call_keyed_function(const duckdb::LogicalOperator& unnest,
                         const duckdb::BoundFunctionExpression& call, FlinkRelation& rows) {
  const std::vector<std::string>& names = keyed_function_of(call)->definition.parameters;
  FlinkRow arguments;
  FlinkFields values;
  for (const auto& argument : call.GetChildren()) {
    const size_t index = values.size();
    values.push_back(rows.ensure_field(*argument));
    arguments.add(values.back().name, argument->GetReturnType(),
                  index < 2 ? "#" + std::to_string(index) : names[index]);
  }
  const std::string hash = flink_call(
      "key_hash", R"("INTEGER")",
      {values[1].name, flink_string(flink_descriptor(call.GetChildren()[1]->GetReturnType()))});
  rows.call_keyed(declare_types(call, arguments, rows), values[0],
                  hash + ", " + arguments.encoded());
  const FlinkFields results = std::exchange(rows.fields, {});
  // The planner has checked that the query uses no other input column than the time.
  for (const duckdb::ColumnBinding& column : unnest.children[0]->GetColumnBindings()) {
    if (column == values[0].binding) {
      rows.fields.push_back(results[0]);
    } else {
      (void)rows.add("0", "INT");
    }
  }
  const duckdb::LogicalType& type = unnest.types.back();
  (void)rows.add(flink_member(results[1].name, 0, type), flink_type_of(type));
}

bool is_python_result(const FlinkField& field) {
  return field.binding.table_index == duckdb::TableIndex(kPythonResultsTable);
}

}  // namespace quorate::stream::kernel
