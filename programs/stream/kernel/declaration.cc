// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/kernel/declaration.h"

#include <algorithm>
#include <duckdb/parser/constraints/unique_constraint.hpp>
#include <duckdb/parser/expression/cast_expression.hpp>

#include "programs/stream/kernel/program_body.h"

namespace quorate::stream::kernel {
namespace {

constexpr const char* kArrival = "_arrival";

// A computed column can use these, besides the columns of its table.
const std::vector<Column>& message_columns() {
  static const std::vector<Column> columns = {{"_key", "VARCHAR"},
                                              {"_timestamp", "TIMESTAMP"},
                                              {"_headers", "MAP(VARCHAR, VARCHAR)"},
                                              {"_partition", "BIGINT"},
                                              {"_offset", "BIGINT"}};
  return columns;
}

bool has_option(const Table& table, const std::string& name, std::string_view value) {
  const auto found = table.options.find(name);
  return found != table.options.end() && found->second == value;
}

void take_key(duckdb::CreateTableInfo& info, Table& table) {
  table.is_changing =
      has_option(table, "format", "debezium") || has_option(table, "changes", "upsert");
  for (const auto& constraint : info.constraints) {
    if (!table.key.empty() || constraint->type != duckdb::ConstraintType::UNIQUE ||
        !constraint->Cast<duckdb::UniqueConstraint>().IsPrimaryKey()) {
      throw duckdb::BinderException(
          "table %s: a stream has no constraints, such as NOT NULL, other than one PRIMARY KEY",
          table.name);
    }
    const auto& key = constraint->Cast<duckdb::UniqueConstraint>();
    const auto names =
        key.HasIndex()
            ? duckdb::vector<duckdb::Identifier>{info.columns.GetColumn(key.GetIndex()).Name()}
            : key.GetColumnNames();
    for (const duckdb::Identifier& name : names) {
      if (!info.columns.ColumnExists(name)) {
        throw duckdb::BinderException("table %s has no column %s, which its PRIMARY KEY names",
                                      table.name, name.GetIdentifierName());
      }
      table.key.push_back(info.columns.GetColumn(name).Name().GetIdentifierName());
    }
  }
  info.constraints.clear();
  if (table.is_changing && table.key.empty()) {
    throw duckdb::BinderException("table %s changes its rows, so it needs a PRIMARY KEY",
                                  table.name);
  }
  if (table.is_changing && info.columns.ColumnExists(duckdb::Identifier(kDeleted))) {
    throw duckdb::BinderException("table %s: the name %s is reserved for the mark of a deletion",
                                  table.name, kDeleted);
  }
}

bool is_arrival(const duckdb::ParsedExpression& expression) {
  if (expression.GetExpressionClass() == duckdb::ExpressionClass::CAST) {
    return is_arrival(expression.Cast<duckdb::CastExpression>().Child());
  }
  return expression.GetExpressionClass() == duckdb::ExpressionClass::COLUMN_REF &&
         expression.Cast<duckdb::ColumnRefExpression>().GetColumnName() == kArrival;
}

// Notes which columns and which parts of a message the expression uses.
void note_inputs(const duckdb::ParsedExpression& expression, const duckdb::ColumnList& columns,
                 Table& table) {
  duckdb::ParsedExpressionIterator::VisitExpression<duckdb::ColumnRefExpression>(
      expression, [&](const duckdb::ColumnRefExpression& reference) {
        const duckdb::Identifier& name = reference.GetColumnName();
        const auto is_named = [&name](const Column& column) { return name == column.name; };
        if (columns.ColumnExists(name)) {
          table.inputs.push_back(columns.GetColumn(name).Name().GetIdentifierName());
        } else if (name == kArrival) {
          throw duckdb::BinderException(
              "_arrival must be a column of its own, as in: arrived TIMESTAMP AS (_arrival). "
              "Queries can compute with that column");
        } else if (std::none_of(table.message.begin(), table.message.end(), is_named)) {
          std::copy_if(message_columns().begin(), message_columns().end(),
                       std::back_inserter(table.message), is_named);
        }
      });
}

// The type of the column that was computed last.
duckdb::LogicalType type_of_last(duckdb::ClientContext& context, const duckdb::ColumnList& columns,
                                 const Table& table) {
  std::string row;
  const auto add = [&row](const std::string& name, const std::string& type) {
    row += (row.empty() ? "NULL::" : ", NULL::") + type + " AS " +
           duckdb::SQLIdentifier::ToString(name);
  };
  for (const auto& column : columns.Physical()) {
    add(column.Name().GetIdentifierName(), column.Type().ToString());
  }
  for (const Column& column : table.message) {
    add(column.name, column.type);
  }
  duckdb::Parser parser(context);
  parser.ParseQuery("FROM " + with_computed(table, "(SELECT " + row + ")"));
  duckdb::LogicalType type;
  std::vector<std::string> unrepeatable;
  context.RunFunctionInTransaction([&] {
    duckdb::Planner planner(context);
    planner.CreatePlan(std::move(parser.statements[0]));
    find_unrepeatable(*planner.plan, unrepeatable);
    type = planner.types.back();
  });
  if (!unrepeatable.empty()) {
    throw duckdb::BinderException(
        "its value must follow from the row. For the time at which a row is read, write "
        "AS (_arrival)");
  }
  return type;
}

duckdb::LogicalType take_computed(duckdb::ClientContext& context, const duckdb::ColumnList& columns,
                                  const duckdb::ColumnDefinition& column, Table& table) {
  const std::string name = column.Name().GetIdentifierName();
  if (std::any_of(message_columns().begin(), message_columns().end(),
                  [&column](const Column& one) { return column.Name() == one.name; })) {
    throw duckdb::BinderException("this name is reserved for a part of the message");
  }
  const duckdb::ParsedExpression& expression = column.GeneratedExpression();
  const std::string type =
      column.Type().id() == duckdb::LogicalTypeId::ANY ? "" : column.Type().ToString();
  if (is_arrival(expression)) {
    if (!table.arrival.empty() ||
        !(type.empty() || duckdb::StringUtil::CIEquals(type, "TIMESTAMP") ||
          duckdb::StringUtil::CIEquals(type, "\"TIMESTAMP\""))) {
      throw duckdb::BinderException("only one column can be _arrival, and its type is TIMESTAMP");
    }
    table.arrival = name;
    return duckdb::LogicalType::TIMESTAMP;
  }
  note_inputs(expression, columns, table);
  const std::string text = expression.ToString();
  table.computed.push_back({name, type.empty() ? text : "CAST(" + text + " AS " + type + ")"});
  return type_of_last(context, columns, table);
}

// The only column in the expression of the option `watermark`.
std::string event_time_of(duckdb::ClientContext& context, const Table& table) {
  const auto watermark = table.options.find("watermark");
  if (watermark == table.options.end()) {
    return {};
  }
  duckdb::vector<duckdb::unique_ptr<duckdb::ParsedExpression>> expressions;
  try {
    expressions = duckdb::Parser(context).ParseExpressionList(watermark->second);
  } catch (const std::exception& error) {  // its place is that in the option
    throw duckdb::BinderException("the option watermark of table %s: %s", table.name,
                                  duckdb::ErrorData(error).RawMessage());
  }
  std::string name;
  for (const auto& expression : expressions) {
    duckdb::ParsedExpressionIterator::VisitExpression<duckdb::ColumnRefExpression>(
        *expression, [&](const duckdb::ColumnRefExpression& column) {
          const auto& parts = column.ColumnNames();
          name = parts.size() == 1 ? parts[0].GetIdentifierName() : column.ToString();
        });
  }
  const auto found =
      std::find_if(table.columns.begin(), table.columns.end(),
                   [&](const Column& column) { return duckdb::Identifier(column.name) == name; });
  if (found == table.columns.end()) {
    throw duckdb::BinderException(
        "the option watermark of table %s must name one of its columns, for example "
        "'date_time - INTERVAL 4 SECOND'. A nested field needs a computed column, for example "
        "date_time TIMESTAMP AS ((payload).sent)",
        table.name);
  }
  if (found->type != "TIMESTAMP") {
    throw duckdb::BinderException(
        "the event time of table %s must be a TIMESTAMP, and %s is a %s. A TIMESTAMP has times "
        "with a zone in UTC if the option timestamps is 'zoned'",
        table.name, found->name, found->type);
  }
  return found->name;
}

// The value of an option that is a length of time; 0: it is not set.
Time option_length(const Table& table, const std::string& option, bool is_event_time) {
  const auto found = table.options.find(option);
  if (found == table.options.end()) {
    return 0;
  }
  const Time time = duckdb::Interval::GetMicro(duckdb::Value(found->second)
                                                   .DefaultCastAs(duckdb::LogicalType::INTERVAL)
                                                   .GetValue<duckdb::interval_t>());
  if (time <= 0 || (is_event_time && table.event_time.empty())) {
    throw duckdb::BinderException(
        "table %s: the option %s must be a length above zero, for example '1 hour'%s", table.name,
        option, is_event_time ? ", and needs the option watermark" : "");
  }
  return time;
}

}  // namespace

std::string with_computed(const Table& table, std::string from) {
  for (const Computed& column : table.computed) {
    from = "(SELECT *, " + column.expression + " AS " +
           duckdb::SQLIdentifier::ToString(column.name) + " FROM " + from + ")";
  }
  return from;
}

void take_declaration(duckdb::ClientContext& context, duckdb::CreateTableInfo& info, Table& table) {
  table.name = info.GetTableName().GetIdentifierName();
  for (const auto& [name, value] : info.options) {
    if (value->GetExpressionClass() != duckdb::ExpressionClass::CONSTANT) {
      throw duckdb::BinderException("the option %s must be a constant", name);
    }
    table.options[duckdb::StringUtil::Lower(name)] =
        value->Cast<duckdb::ConstantExpression>().GetLiteral().text;
  }
  info.options.clear();
  take_key(info, table);
  duckdb::ColumnList plain;
  for (const auto& column : info.columns.Logical()) {
    try {
      plain.AddColumn(column.Generated()
                          ? duckdb::ColumnDefinition(
                                column.Name(), take_computed(context, info.columns, column, table))
                          : column.Copy());
    } catch (const std::exception& error) {  // its place is that in another text
      throw duckdb::BinderException("table %s, column %s: %s", table.name,
                                    column.Name().GetIdentifierName(),
                                    duckdb::ErrorData(error).RawMessage());
    }
  }
  info.columns = std::move(plain);
}

void complete_declaration(duckdb::ClientContext& context, Table& table) {
  table.event_time = event_time_of(context, table);
  table.keep = option_length(table, "keep", true);
  table.state_ttl = option_length(table, "state_ttl", true);
  table.ahead = option_length(table, "ahead", true);
  table.rotate = option_length(table, "rotate", false);
  if (table.is_changing) {
    table.columns.push_back({kDeleted, "BOOLEAN"});
    table.shapes.emplace_back();
  }
}

}  // namespace quorate::stream::kernel
