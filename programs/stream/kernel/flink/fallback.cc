// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/kernel/flink/fallback.h"

#include <duckdb/parser/expression/cast_expression.hpp>
#include <duckdb/planner/bound_expression_sql_exporter.hpp>

#include "base/format.h"
#include "programs/stream/kernel/function_statement.h"

namespace quorate::stream::kernel {
namespace {

// Flink compiles the query into a string constant of Java, which is limited to 64 KiB.
constexpr size_t kFallbackQueryBytesMax = 60'000;

// This DuckDB is like that of a task manager: it has none of the job's types and functions.
duckdb::Connection& bare_duckdb_connection() {
  thread_local duckdb::DuckDB database = [] {
    duckdb::DBConfig config;
    config.options.maximum_threads = 1;
    config.SetOptionByName("enable_external_access", false);
    return duckdb::DuckDB(nullptr, &config);
  }();
  thread_local duckdb::Connection connection(database);
  return connection;
}

// Returns the type in which all scalars of `type` are text, as in its encoding.
duckdb::LogicalType with_text_scalars(const duckdb::LogicalType& type) {
  using duckdb::LogicalType;
  if (type.id() == duckdb::LogicalTypeId::LIST) {
    return LogicalType::LIST(with_text_scalars(duckdb::ListType::GetChildType(type)));
  }
  if (type.id() == duckdb::LogicalTypeId::MAP) {
    return LogicalType::MAP(LogicalType::VARCHAR,
                            with_text_scalars(duckdb::MapType::ValueType(type)));
  }
  if (type.id() != duckdb::LogicalTypeId::STRUCT && type.id() != duckdb::LogicalTypeId::TUPLE) {
    return LogicalType::VARCHAR;
  }
  auto fields = duckdb::StructType::GetChildTypes(type);
  for (auto& field : fields) {
    field.second = with_text_scalars(field.second);
  }
  return LogicalType::STRUCT(std::move(fields));  // a tuple, if the fields have no names
}

std::string decoded_line(const duckdb::LogicalType& type) {
  return "line::JSON::" + with_text_scalars(type).ToString() + "::" + type.ToString();
}

// Flink may compute an expression twice, as for a row and its retraction.
void require_deterministic(const duckdb::Expression& expression) {
  auto copy = expression.Copy();
  duckdb::ExpressionIterator::EnumerateExpression(copy, [](duckdb::Expression& child) {
    if (child.GetExpressionClass() != duckdb::ExpressionClass::BOUND_FUNCTION) {
      return;
    }
    auto& call = child.Cast<duckdb::BoundFunctionExpression>();
    if (is_external_call(call)) {
      throw_unsupported_in_flink(
          "get_key(), or a Python function in the condition of a join or in a table");
    }
    if (call.Function().GetName() == "error") {
      call.FunctionMutable().SetStability(duckdb::FunctionStability::CONSISTENT);
    }
  });
  if (copy->IsVolatile() || !copy->IsConsistent()) {
    throw_unsupported_in_flink(
        str_format("the expression {}, whose value does not depend on its arguments alone",
                   expression.ToString()));
  }
}

// Builds a query over a table with the columns of `input`.
class FallbackQuery {
 public:
  FallbackQuery(const FlinkColumnNamer& names, FlinkRow& input) : input_(input) {
    context_.resolve_binding = [this](const duckdb::ColumnBinding& column) {
      return columns_.at(column);
    };
    add_column_ = [this, &names](const duckdb::BoundColumnRefExpression& column) {
      if (!columns_.contains(column.Binding())) {
        const std::string name = input_.add(names(column.Binding()), column.GetReturnType());
        columns_[column.Binding()] = {{duckdb::Identifier(name)}, column.GetReturnType()};
      }
    };
  }

  // Returns the SQL of a scalar expression or of an aggregate, which add_result() then needs.
  duckdb::unique_ptr<duckdb::ParsedExpression> unbind(const duckdb::Expression& expression) {
    require_deterministic(expression);
    duckdb::ExpressionIterator::VisitExpression<duckdb::BoundColumnRefExpression>(expression,
                                                                                  add_column_);
    auto exported = duckdb::BoundExpressionSQLExporter::Export(expression, context_);
    if (exported.HasError()) {
      throw_unsupported_in_flink(str_format("the expression {}: {}", expression.ToString(),
                                            exported.GetIssues().front().message));
    }
    add_item(description_, expression.ToString());
    return std::move(exported.GetValue());
  }

  void add_result(const std::string& sql, const duckdb::LogicalType& type) {
    add_item(results_, output_.add("", type) + " := " + sql);
  }

  // `from` selects from the table `lines`.
  [[nodiscard]] std::string finish(const std::string& from) const {
    const std::string lines =
        "WITH lines AS (SELECT unnest(parts) AS line, generate_subscripts(parts, 1) AS number "
        "FROM (SELECT string_split($1::VARCHAR, chr(10)) AS parts)) SELECT ";
    const std::string results = "struct_pack(" + results_ + ")::" + output_.type().ToString();
    const std::string query = str_format("{}to_json({}::{})::VARCHAR {}", lines, results,
                                         with_text_scalars(output_.type()).ToString(), from);
    if (query.size() > kFallbackQueryBytesMax) {
      throw_unsupported_in_flink("expressions of this size in one clause");
    }
    if (const auto prepared = bare_duckdb_connection().Prepare(query); prepared->HasError()) {
      throw_unsupported_in_flink(str_format("the expression {}: {}", description_,
                                            prepared->GetErrorObject().RawMessage()));
    }
    return query;
  }

 private:
  FlinkRow& input_;
  FlinkRow output_;
  duckdb::column_binding_map_t<duckdb::ResolvedSQLColumnReference> columns_;
  duckdb::BoundExpressionSQLExportContext context_;
  std::function<void(const duckdb::BoundColumnRefExpression&)> add_column_;
  std::string results_;
  std::string description_;
};

}  // namespace

std::string duckdb_join(const std::string& arguments, const std::string& result_column) {
  return flink_async_join("`$batch_call`(" + arguments + ")", result_column);
}

std::string call_duckdb_by_row(const std::string& arguments) {
  return "`$row_call`(" + arguments + ")";
}

std::string call_duckdb(const std::vector<const duckdb::Expression*>& expressions,
                        const FlinkColumnNamer& names, const DuckDbCaller& caller) {
  FlinkRow row;
  FallbackQuery query(names, row);
  for (const duckdb::Expression* const expression : expressions) {
    query.add_result(query.unbind(*expression)->ToString(), expression->GetReturnType());
  }
  const std::string from =
      row.empty() ? "FROM lines"
                  : str_format("FROM (SELECT unnest({}) FROM lines)", decoded_line(row.type()));
  return caller(flink_string(query.finish(from)) + ", " + row.encoded());
}

// Each list begins with a NULL, so that an empty group has a result too.
DuckDbAggregate::DuckDbAggregate(const duckdb::BoundAggregateExpression& call,
                                 const FlinkColumnNamer& names)
    : type(call.GetReturnType()) {
  (void)row.add("TRUE", duckdb::LogicalType::BOOLEAN);
  FallbackQuery builder(names, row);
  const auto unfiltered = call.Copy();
  unfiltered->Cast<duckdb::BoundAggregateExpression>().GetFilterMutable().reset();
  auto parsed = builder.unbind(*unfiltered);
  duckdb::ParsedExpression* function = parsed.get();
  while (function->GetExpressionClass() == duckdb::ExpressionClass::CAST) {
    function = function->Cast<duckdb::CastExpression>().ChildMutable().get();
  }
  function->Cast<duckdb::FunctionExpression>().FilterMutable() =
      duckdb::make_uniq<duckdb::ColumnRefExpression>(duckdb::Identifier("c0"));
  builder.add_result(parsed->ToString(), type);
  query = builder.finish(str_format(
      "FROM (SELECT number, unnest({}, max_depth := 2) FROM lines) GROUP BY number ORDER BY number",
      decoded_line(duckdb::LogicalType::LIST(row.type()))));
}

std::string DuckDbAggregate::result_sql(const std::string& rows, const DuckDbCaller& caller) const {
  const std::string list =
      str_format("'[null' || COALESCE(',' || NULLIF(ARRAY_JOIN({}, ','), ''), '') || ']'", rows);
  return flink_member(caller(flink_string(query) + ", " + list), 0, type);
}

void require_default_settings(duckdb::ClientContext& context) {
  static const std::map<std::string, std::string> kDefaults = {
      {"Calendar", "gregorian"},          {"TimeZone", "UTC"},
      {"default_collation", ""},          {"default_null_order", "NULLS_LAST"},
      {"default_order", "ASCENDING"},     {"error_on_division_by_zero", "true"},
      {"ieee_floating_point_ops", "true"}};
  for (const auto& [name, default_value] : kDefaults) {
    duckdb::Value value;
    if (context.TryGetCurrentSetting(duckdb::Identifier(name), value) &&
        value.ToString() != default_value) {
      throw_unsupported_in_flink(str_format("the setting {} = {}", name, value.ToString()));
    }
  }
}

}  // namespace quorate::stream::kernel
