// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/kernel/engine.h"

#include <duckdb/optimizer/cte_inlining.hpp>
#include <duckdb/parser/constraints/unique_constraint.hpp>
#include <duckdb/parser/expression/cast_expression.hpp>
#include <duckdb/parser/expression/comparison_expression.hpp>
#include <duckdb/parser/expression/conjunction_expression.hpp>
#include <duckdb/parser/expression/operator_expression.hpp>
#include <duckdb/parser/expression/subquery_expression.hpp>
#include <duckdb/parser/parsed_data/create_view_info.hpp>
#include <duckdb/parser/query_node/select_node.hpp>
#include <duckdb/parser/statement/drop_statement.hpp>
#include <duckdb/parser/statement/multi_statement.hpp>
#include <duckdb/parser/tableref/basetableref.hpp>
#include <duckdb/parser/tableref/joinref.hpp>
#include <duckdb/parser/tableref/subqueryref.hpp>
#include <duckdb/storage/buffer_manager.hpp>

#include <algorithm>
#include <cctype>

#include "base/format.h"
#include "base/text.h"
#include "programs/stream/kernel/duckdb.h"
#include "programs/stream/kernel/flink/expression.h"
#include "programs/stream/kernel/flink/plan.h"
#include "programs/stream/kernel/function_statement.h"
#include "programs/stream/kernel/guarded.h"
#include "programs/stream/kernel/planner.h"
#include "programs/stream/kernel/program_body.h"
#include "programs/stream/kernel/rewrite.h"

namespace quorate::stream::kernel {

// The next functions process the parts of a stream's CREATE TABLE other than column names and
// types: its key, computed columns and event time. They throw DuckDB's exceptions.

// Moves the options, the key and the expressions of computed columns from `info` into `table`, so
// that DuckDB creates only plain columns. Computed columns are evaluated by the source instead. If
// DuckDB evaluated them inside each query, they could not serve as the table's event time.
void extract_declaration(duckdb::ClientContext& context, duckdb::CreateTableInfo& info,
                         ConnectorTable& table);

// Parses the table options that name a column or a duration. If the table receives updates and
// deletions, also adds the hidden column kDeletedColumn. REQUIRES: `table.columns` has been filled
// from the catalogue.
void complete_declaration(duckdb::ClientContext& context, ConnectorTable& table);

namespace {

constexpr const char* kArrivalTimeColumn = "_arrival";

// The message metadata that a computed column can use besides the columns of its table.
const std::vector<ColumnSpec>& message_columns() {
  static const std::vector<ColumnSpec> columns = {{"_key", "VARCHAR"},
                                                  {"_timestamp", "TIMESTAMP"},
                                                  {"_headers", "MAP(VARCHAR, VARCHAR)"},
                                                  {"_partition", "BIGINT"},
                                                  {"_offset", "BIGINT"}};
  return columns;
}

bool has_option(const ConnectorTable& table, const std::string& name, std::string_view value) {
  const auto found = table.options.find(name);
  return found != table.options.end() && found->second == value;
}

// With format = 'raw', the key and the values of headers are bytes, like the message itself.
ColumnSpec with_type_for_format(const ConnectorTable& table, ColumnSpec column) {
  if (has_option(table, "format", "raw") && column.name == "_key") {
    column.type = "BLOB";
  } else if (has_option(table, "format", "raw") && column.name == "_headers") {
    column.type = "MAP(VARCHAR, BLOB)";
  }
  return column;
}

void extract_primary_key(duckdb::CreateTableInfo& info, ConnectorTable& table) {
  table.is_changelog =
      has_option(table, "format", "debezium") || has_option(table, "changes", "upsert");
  for (const auto& constraint : info.constraints) {
    if (!table.key.empty() || constraint->type != duckdb::ConstraintType::UNIQUE ||
        !constraint->Cast<duckdb::UniqueConstraint>().IsPrimaryKey()) {
      throw duckdb::BinderException(
          "table %s: a stream supports one PRIMARY KEY, but no other constraints such as NOT NULL",
          table.name);
    }
    const auto& key = constraint->Cast<duckdb::UniqueConstraint>();
    const auto names =
        key.HasIndex()
            ? duckdb::vector<duckdb::Identifier>{info.columns.GetColumn(key.GetIndex()).Name()}
            : key.GetColumnNames();
    for (const duckdb::Identifier& name : names) {
      if (!info.columns.ColumnExists(name)) {
        throw duckdb::BinderException("table %s has no column %s for its PRIMARY KEY", table.name,
                                      name.GetIdentifierName());
      }
      table.key.push_back(info.columns.GetColumn(name).Name().GetIdentifierName());
    }
  }
  info.constraints.clear();
  if (table.is_changelog && table.key.empty()) {
    throw duckdb::BinderException(
        "table %s receives updates and deletions, so it needs a PRIMARY KEY", table.name);
  }
  if (table.is_changelog && info.columns.ColumnExists(duckdb::Identifier(kDeletedColumn))) {
    throw duckdb::BinderException("table %s: the name %s is reserved for the deletion flag",
                                  table.name, kDeletedColumn);
  }
}

bool is_arrival_column_ref(const duckdb::ParsedExpression& expression) {
  if (expression.GetExpressionClass() == duckdb::ExpressionClass::CAST) {
    return is_arrival_column_ref(expression.Cast<duckdb::CastExpression>().Child());
  }
  return expression.GetExpressionClass() == duckdb::ExpressionClass::COLUMN_REF &&
         expression.Cast<duckdb::ColumnRefExpression>().GetColumnName() == kArrivalTimeColumn;
}

// Records in `table` which columns and which message metadata the expression uses.
void record_inputs(const duckdb::ParsedExpression& expression, const duckdb::ColumnList& columns,
                   ConnectorTable& table) {
  duckdb::ParsedExpressionIterator::VisitExpression<duckdb::ColumnRefExpression>(
      expression, [&](const duckdb::ColumnRefExpression& reference) {
        const duckdb::Identifier& name = reference.GetColumnName();
        const auto is_named = [&name](const ColumnSpec& column) { return name == column.name; };
        if (columns.ColumnExists(name)) {
          table.computed_inputs.push_back(columns.GetColumn(name).Name().GetIdentifierName());
        } else if (name == kArrivalTimeColumn) {
          throw duckdb::BinderException(
              "_arrival must be a column of its own, as in: arrived TIMESTAMP AS (_arrival). "
              "Queries can compute with that column");
        } else if (std::ranges::none_of(table.metadata_columns, is_named)) {
          const auto found = std::ranges::find_if(message_columns(), is_named);
          if (found != message_columns().end()) {
            table.metadata_columns.push_back(with_type_for_format(table, *found));
          }
        }
      });
}

// Binds the most recently added computed column over a row of NULLs, records its origin with all
// macros expanded, and returns its type. Throws if the expression is not deterministic.
duckdb::LogicalType bind_last_column(duckdb::ClientContext& context,
                                     const duckdb::ColumnList& columns, ConnectorTable& table) {
  std::string row;
  const auto add = [&row](const std::string& name, const std::string& type) {
    row += str_format("{}{} AS {}", row.empty() ? "NULL::" : ", NULL::", type,
                      duckdb::SQLIdentifier::ToString(name));
  };
  for (const auto& column : columns.Physical()) {
    add(column.Name().GetIdentifierName(), column.Type().ToString());
  }
  for (const ColumnSpec& column : table.metadata_columns) {
    add(column.name, column.type);
  }
  duckdb::Parser parser(context);
  parser.ParseQuery("FROM " + with_computed_columns(table, str_format("(SELECT {})", row)));
  duckdb::LogicalType type;
  std::vector<std::string> nondeterministic;
  context.RunFunctionInTransaction([&] {
    duckdb::Planner planner(context);
    planner.CreatePlan(std::move(parser.statements[0]));
    find_nondeterministic(*planner.plan, nondeterministic);
    type = planner.types.back();
    const duckdb::Expression& bound = *planner.plan->children.at(0)->expressions.back();
    table.origins.push_back({.value = {{table.name, text_with_functions(bound)}}});
  });
  if (!nondeterministic.empty()) {
    throw duckdb::BinderException(
        "a computed value must depend only on the row. For the time at which a row is read, write "
        "AS (_arrival)");
  }
  return type;
}

duckdb::LogicalType extract_computed(duckdb::ClientContext& context,
                                     const duckdb::ColumnList& columns,
                                     const duckdb::ColumnDefinition& column,
                                     ConnectorTable& table) {
  const std::string name = column.Name().GetIdentifierName();
  if (std::ranges::any_of(message_columns(), [&column](const ColumnSpec& spec) {
        return column.Name() == spec.name;
      })) {
    throw duckdb::BinderException("this name is reserved for message metadata");
  }
  const duckdb::ParsedExpression& expression = column.GeneratedExpression();
  std::string type;
  if (column.Type().id() != duckdb::LogicalTypeId::ANY) {
    type = column.Type().ToString();
  }
  if (is_arrival_column_ref(expression)) {
    if (!table.arrival_column.empty() ||
        !(type.empty() || duckdb::StringUtil::CIEquals(type, "TIMESTAMP") ||
          duckdb::StringUtil::CIEquals(type, "\"TIMESTAMP\""))) {
      throw duckdb::BinderException(
          "only one column can be defined AS (_arrival), and its type must be TIMESTAMP");
    }
    table.arrival_column = name;
    return duckdb::LogicalType::TIMESTAMP;
  }
  record_inputs(expression, columns, table);
  const std::string text = expression.ToString();
  table.computed_columns.push_back(
      {name, type.empty() ? text : str_format("CAST({} AS {})", text, type)});
  return bind_last_column(context, columns, table);
}

// Returns the name of the column that the option `watermark` refers to, or "" without the option.
std::string event_time_of(duckdb::ClientContext& context, const ConnectorTable& table) {
  const auto watermark = table.options.find("watermark");
  if (watermark == table.options.end()) {
    return {};
  }
  duckdb::vector<duckdb::unique_ptr<duckdb::ParsedExpression>> expressions;
  try {
    expressions = duckdb::Parser(context).ParseExpressionList(watermark->second);
  } catch (const std::exception& error) {
    // Rethrow without the error's position, which is relative to the option and not to the script.
    throw duckdb::BinderException("the option watermark of table %s: %s", table.name,
                                  duckdb::ErrorData(error).RawMessage());
  }
  std::string name;
  for (const auto& expression : expressions) {
    duckdb::ParsedExpressionIterator::VisitExpression<duckdb::ColumnRefExpression>(
        *expression, [&](const duckdb::ColumnRefExpression& column) {
          const auto& parts = column.ColumnNames();
          if (parts.size() == 1) {
            name = parts[0].GetIdentifierName();
          } else {
            name = column.ToString();
          }
        });
  }
  const auto found = std::ranges::find_if(table.columns, [&](const ColumnSpec& column) {
    return duckdb::Identifier(column.name) == name;
  });
  if (found == table.columns.end()) {
    throw duckdb::BinderException(
        "the option watermark of table %s must name one of its columns, for example "
        "'date_time - INTERVAL 4 SECOND'. A nested field needs a computed column, for example "
        "date_time TIMESTAMP AS ((payload).sent)",
        table.name);
  }
  if (found->type != "TIMESTAMP") {
    throw duckdb::BinderException(
        "the event time of table %s must be a TIMESTAMP, but %s is a %s. To read times with a time "
        "zone into a TIMESTAMP as UTC, set timestamps = 'zoned'",
        table.name, found->name, found->type);
  }
  return found->name;
}

// Parses a duration option such as '1 hour', and returns microseconds, or 0 if it is not set.
Time duration_option(const ConnectorTable& table, const std::string& option, bool is_event_time) {
  const auto found = table.options.find(option);
  if (found == table.options.end()) {
    return 0;
  }
  const Time time = duckdb::Interval::GetMicro(duckdb::Value(found->second)
                                                   .DefaultCastAs(duckdb::LogicalType::INTERVAL)
                                                   .GetValue<duckdb::interval_t>());
  if (time <= 0 || (is_event_time && table.event_time.empty())) {
    throw duckdb::BinderException(
        "table %s: the option %s must be a positive duration, for example '1 hour'%s", table.name,
        option, is_event_time ? ", and needs the option watermark" : "");
  }
  return time;
}

// Parses the option `start` if it is not a keyword. A time without a zone is in UTC.
std::optional<Time> start_time_of(const ConnectorTable& table) {
  const auto found = table.options.find("start");
  if (found == table.options.end() || found->second == "earliest" || found->second == "latest" ||
      found->second == "group") {
    return std::nullopt;
  }
  duckdb::timestamp_t time;
  const auto result = duckdb::Timestamp::TryConvertTimestamp(found->second.data(),
                                                             found->second.size(), time, true);
  if (result != duckdb::TimestampCastResult::SUCCESS || !time.IsFinite() || time.value < 0) {
    throw duckdb::BinderException(
        "table %s: the option start cannot be '%s'; it can be earliest, latest, group, or a time "
        "such as '2026-01-01 10:00:00'",
        table.name, found->second);
  }
  return time.value;
}

}  // namespace

std::string with_computed_columns(const ConnectorTable& table, std::string from) {
  for (const ComputedColumn& column : table.computed_columns) {
    from = str_format("(SELECT *, {} AS {} FROM {})", column.expression,
                      duckdb::SQLIdentifier::ToString(column.name), from);
  }
  return from;
}

void extract_declaration(duckdb::ClientContext& context, duckdb::CreateTableInfo& info,
                         ConnectorTable& table) {
  table.name = info.GetTableName().GetIdentifierName();
  for (const auto& [name, value] : info.options) {
    if (value->GetExpressionClass() != duckdb::ExpressionClass::CONSTANT) {
      throw duckdb::BinderException("the option %s must be a constant", name);
    }
    table.options[duckdb::StringUtil::Lower(name)] =
        value->Cast<duckdb::ConstantExpression>().GetLiteral().text;
  }
  info.options.clear();
  extract_primary_key(info, table);
  duckdb::ColumnList plain_columns;
  for (const auto& column : info.columns.Logical()) {
    try {
      if (column.Generated()) {
        plain_columns.AddColumn(duckdb::ColumnDefinition(
            column.Name(), extract_computed(context, info.columns, column, table)));
      } else {
        plain_columns.AddColumn(column.Copy());
      }
    } catch (const std::exception& error) {
      // Rethrow without the error's position, which refers to generated SQL and not to the script.
      throw duckdb::BinderException("table %s, column %s: %s", table.name,
                                    column.Name().GetIdentifierName(),
                                    duckdb::ErrorData(error).RawMessage());
    }
  }
  info.columns = std::move(plain_columns);
}

void complete_declaration(duckdb::ClientContext& context, ConnectorTable& table) {
  table.event_time = event_time_of(context, table);
  table.retention = duration_option(table, "keep", true);
  table.state_ttl = duration_option(table, "state_ttl", true);
  table.future_skew_max = duration_option(table, "ahead", true);
  table.rotation_period = duration_option(table, "rotate", false);
  table.start_time = start_time_of(table);
  table.follows_clock = has_option(table, "follow_clock", "true");
  if (table.is_changelog) {
    table.columns.push_back({kDeletedColumn, "BOOLEAN"});
    table.json_shapes.emplace_back();
  }
}

namespace {

constexpr const char* kConnectorInputTable = "edge";

// The SQL macro gap_fill() fills the gaps in a time series. When a row arrives, the previous row is
// repeated once per `step` up to the new row's time. No output depends on later input, so no row
// ever has to be retracted.
constexpr const char* kGapFillMacroSql = R"sql(
CREATE MACRO gap_fill(source, event_time, step, key := 0) AS TABLE
WITH stream_pairs AS (
  SELECT stream_row, event_time AS stream_time,
         lag(stream_row) OVER (PARTITION BY key ORDER BY event_time) AS stream_before,
         lag(event_time) OVER (PARTITION BY key ORDER BY event_time) AS stream_since,
         if(step > INTERVAL '0s', step, error('the step of gap_fill must be positive'))
           AS stream_step
  FROM query_table(source) AS stream_row),
stream_lists AS (
  SELECT *, range(stream_since + stream_step, stream_time, stream_step) AS stream_gaps
  FROM stream_pairs),
stream_times AS (SELECT *, unnest(list_append(stream_gaps, NULL)) AS stream_gap FROM stream_lists)
SELECT unnest(if(stream_gap IS NULL, stream_row, stream_before)),
       coalesce(stream_gap, stream_time) AS fill_time, stream_gap IS NOT NULL AS is_filled
FROM stream_times)sql";

void run(duckdb::Connection& connection, const std::string& sql) {
  connection.Query(sql)->ThrowIfError();
}

// Returns the names of the DuckDB optimizer rules to disable while a query is planned. Only a few
// simple rules stay on, so that our planner sees about one plan node per SQL clause. The parts of
// the plan that DuckDB executes later are optimized with all rules.
std::string disabled_optimizer_list(duckdb::Connection& connection) {
  const auto rows = connection.Query(
      "SELECT string_agg(name, ',') FROM duckdb_optimizers() WHERE name NOT IN "
      "('expression_rewriter', 'common_subexpressions', 'unused_columns', 'cte_inlining')");
  rows->ThrowIfError();
  return rows->Collection().GetValue(0, 0).ToString();
}

auto parse_script(duckdb::Connection& connection, const std::string& text) {
  duckdb::Parser parser(*connection.context);
  parser.ParseQuery(text);
  return std::move(parser.statements);
}

// Returns the values of the settings that take effect when a statement is parsed.
std::string dialect_of(duckdb::Connection& connection) {
  std::string values;
  for (const char* const name :
       {"integer_division", "regex_match_operator_semantics", "preserve_identifier_case"}) {
    duckdb::Value value;
    (void)connection.context->TryGetCurrentSetting(name, value);
    values += value.ToString() + " ";
  }
  return values;
}

// Formats a DuckDB error with its place in the script. If the error has no position, it points to
// `begin`, the offset of the failing statement.
std::string describe_error(const duckdb::ErrorData& error, std::string_view name,
                           std::string_view script, size_t begin) {
  const auto found = error.ExtraInfo().find("position");
  return format_script_error(error.RawMessage(), name, script,
                             found == error.ExtraInfo().end() ? begin : std::stoull(found->second));
}

// True if the statement changes nothing outside this process, and does not load code either.
bool is_side_effect_free(const duckdb::SQLStatement& statement) {
  switch (statement.type) {
    case duckdb::StatementType::CREATE_STATEMENT:
      return statement.Cast<duckdb::CreateStatement>().info->type !=
             duckdb::CatalogType::SECRET_ENTRY;
    case duckdb::StatementType::DROP_STATEMENT:
      return statement.Cast<duckdb::DropStatement>().info->type !=
             duckdb::CatalogType::SECRET_ENTRY;
    case duckdb::StatementType::ALTER_STATEMENT:
    case duckdb::StatementType::SET_STATEMENT:
    case duckdb::StatementType::SELECT_STATEMENT:
    case duckdb::StatementType::INSERT_STATEMENT:
    case duckdb::StatementType::UPDATE_STATEMENT:
    case duckdb::StatementType::DELETE_STATEMENT:
    case duckdb::StatementType::EXPLAIN_STATEMENT: return true;
    default: return false;
  }
}

// DuckDB allows only one inequality in an ASOF join, and the time comparison needs it. To hide any
// other inequalities from DuckDB, this function rewrites each condition c that is not an equality
// as the equivalent coalesce(c, c).
void hide_inequalities(duckdb::unique_ptr<duckdb::ParsedExpression>& condition) {
  using enum duckdb::ExpressionType;
  const duckdb::ExpressionType type = condition->GetExpressionType();
  if (type == CONJUNCTION_AND) {
    for (auto& operand : condition->Cast<duckdb::ConjunctionExpression>().GetChildrenMutable()) {
      hide_inequalities(operand);
    }
  } else if (type != COMPARE_EQUAL && type != COMPARE_NOT_DISTINCT_FROM) {
    auto copy = condition->Copy();
    condition = duckdb::make_uniq<duckdb::OperatorExpression>(
        OPERATOR_COALESCE, std::move(condition), std::move(copy));
  }
}

// Returns the query of a SELECT, an INSERT or a view, or null.
duckdb::QueryNode* query_in(duckdb::SQLStatement& statement) {
  switch (statement.type) {
    case duckdb::StatementType::SELECT_STATEMENT:
      return statement.Cast<duckdb::SelectStatement>().node.get();
    case duckdb::StatementType::INSERT_STATEMENT:
      return statement.Cast<duckdb::InsertStatement>().node.get();
    case duckdb::StatementType::EXPLAIN_STATEMENT:
      return query_in(*statement.Cast<duckdb::ExplainStatement>().stmt);
    case duckdb::StatementType::CREATE_STATEMENT: {
      auto& info = *statement.Cast<duckdb::CreateStatement>().info;
      duckdb::SelectStatement* select = nullptr;
      if (info.type == duckdb::CatalogType::VIEW_ENTRY) {
        select = info.Cast<duckdb::CreateViewInfo>().query.get();
      } else if (info.type == duckdb::CatalogType::TABLE_ENTRY) {
        select = info.Cast<duckdb::CreateTableInfo>().query.get();
      }
      if (select == nullptr) {
        return nullptr;
      }
      return select->node.get();
    }
    default: return nullptr;
  }
}

void check_target(const ConnectorTable& target) {
  if (target.is_companion) {
    throw duckdb::BinderException(
        "%s gets the late rows or skipped lines of another table, so it is read-only", target.name);
  }
  if (target.is_view) {
    throw duckdb::BinderException("%s is a materialized view: only its own query can write to it",
                                  target.name);
  }
  if (!target.computed_columns.empty() || !target.arrival_column.empty()) {
    throw duckdb::BinderException("table %s has computed columns, so it is read-only", target.name);
  }
}

// Returns true if a cast between these types may round a number.
bool may_round(const duckdb::LogicalType& source, const JsonShape& target) {
  const JsonShape source_shape = shape_of(source);
  return target.exact_cast == JsonShape::ExactCast::kNumber &&
         (source.IsFloating() || source.id() == duckdb::LogicalTypeId::VARCHAR ||
          source_shape.scale > target.scale);
}

// Returns a SQL expression that casts `value` to the type of the column, and fails if the cast
// changes the number.
std::string exact_cast(const std::string& value, const duckdb::LogicalType& type,
                       const ColumnSpec& column) {
  const std::string cast = value + "::" + column.type;
  const std::string comparison_cast = type.id() == duckdb::LogicalTypeId::VARCHAR ? "::DOUBLE" : "";
  const std::string advice =
      str_format(" does not fit the column {}, which is a {}. To round it, write round() or a cast",
                 column.name, column.type);
  return str_format("CASE WHEN {} <> {}{} THEN error('the value ' || {} || {}) ELSE {} END", cast,
                    value, comparison_cast, value, duckdb::Value(advice).ToSQLString(), cast);
}

// An optimizer hook that inspects the plan of each statement that DuckDB is about to
// run. Without the hook, we would have to plan the statement a second time to see its plan. That
// would open its input files twice, but a pipe can only be read once.
struct PlanInspectionHook final : duckdb::OptimizerExtensionInfo {
  using Check = std::function<void(const duckdb::LogicalOperator&)>;
  explicit PlanInspectionHook(Check function) : check(std::move(function)) {}

  static void add_to(duckdb::DuckDB& database, Check check) {
    duckdb::OptimizerExtension extension;
    extension.optimizer_info = duckdb::make_shared_ptr<PlanInspectionHook>(std::move(check));
    extension.pre_optimize_function = [](duckdb::OptimizerExtensionInput& input,
                                         duckdb::unique_ptr<duckdb::LogicalOperator>& plan) {
      static_cast<PlanInspectionHook&>(*input.info).check(*plan);
    };
    duckdb::OptimizerExtension::Register(duckdb::DBConfig::GetConfig(*database.instance),
                                         std::move(extension));
  }

  const Check check;
};

// Limits DuckDB to one thread per job. With several threads, the order of rows could differ from
// run to run.
duckdb::DuckDB open_database() {
  duckdb::DBConfig config;
  config.options.maximum_threads = 1;
#ifdef __SANITIZE_THREAD__
  // DuckDB is not instrumented, so the sanitizer cannot see how it synchronizes its I/O threads.
  config.options.async_threads = 0;
#endif
  return duckdb::DuckDB(nullptr, &config);
}

}  // namespace

std::string engine_version() { return duckdb::DuckDB::LibraryVersion(); }

struct Engine::Body {
  Body() : database(open_database()), connection(database) {}

  duckdb::unique_ptr<duckdb::LogicalOperator> plan(duckdb::unique_ptr<duckdb::SQLStatement> query,
                                                   Plan* result);
  const duckdb::CatalogEntry& load_from_catalog(ConnectorTable& table);
  const ConnectorTable* stream_named(const duckdb::QualifiedName& name);
  const ConnectorTable* find_stream_in(const duckdb::LogicalOperator& plan) const;
  void check_no_streams(const duckdb::LogicalOperator& plan) const;
  void execute(duckdb::unique_ptr<duckdb::SQLStatement> statement);
  Statement read(duckdb::unique_ptr<duckdb::SQLStatement> parsed);
  void read_query(duckdb::unique_ptr<duckdb::SQLStatement> parsed, Statement& statement,
                  bool is_view = false);
  void plan_query(duckdb::unique_ptr<duckdb::SQLStatement> parsed, Statement& statement,
                  const std::set<std::string>& unbounded);
  FlinkQuery plan_for_flink(duckdb::unique_ptr<duckdb::SQLStatement> parsed, bool is_view);
  std::optional<Time> watermark_delay(const ConnectorTable& table);
  void create(duckdb::unique_ptr<duckdb::SQLStatement> parsed, Statement& statement);
  void create_stream(duckdb::unique_ptr<duckdb::SQLStatement> parsed, Statement& statement);
  std::vector<Statement> create_view(duckdb::unique_ptr<duckdb::SQLStatement> parsed);
  void register_view(ConnectorTable& view, const Plan& plan);
  duckdb::ColumnList columns_of(duckdb::unique_ptr<duckdb::SQLStatement> query);
  void forbid_rounding(duckdb::InsertQueryNode& insert, const ConnectorTable& target);
  void rewrite_temporal_joins(duckdb::QueryNode& query);
  void rewrite_temporal_join(duckdb::JoinRef& join);
  void pin_entry(const duckdb::CatalogEntry& table);
  void pin_tables_of(const duckdb::LogicalOperator& plan);
  void check_pinned_entries();
  void check_dialect_change_allowed() const;
  void add_companion_table(const std::string& name, const std::string& definition);
  std::shared_ptr<WindowQuery> make_query(const duckdb::vector<duckdb::LogicalType>& columns,
                                          const std::string& sql);
  std::vector<PlanNode> plan_connector(const std::vector<ColumnSpec>& columns,
                                       const std::string& sql);

  duckdb::DuckDB database;
  duckdb::Connection connection;
  std::string disabled_optimizers;
  std::map<std::string, ConnectorTable> tables;
  std::map<std::string, std::vector<bool>> used_columns;
  // The catalogue entries of all streams, and of every ordinary table that a query reads. Plans
  // point to these entries, so the script must not drop or replace the tables.
  std::map<const duckdb::CatalogEntry*, duckdb::QualifiedName> pinned_entries;
  // Set while execute() runs a statement directly in DuckDB. Such a statement must not use a
  // stream.
  bool in_direct_execution = false;
  std::function<bool(const ConnectorTable&)> is_bounded = [](const ConnectorTable&) {
    return false;
  };
  Planner::InheritedProperties
      result_properties;                  // what the last query's result inherits from its sources
  std::set<std::string> unbounded_views;  // the materialized views over unbounded tables
  size_t macro_copy_count = 0;
  ViewFinder view_finder;
  ClauseViews clause_views;  // of the query that was planned last
  ExternalFunctions* functions = nullptr;
  bool is_validating = false;
  bool is_for_flink = false;
  size_t flink_step_count = 0;
  std::map<std::string, FlinkQuery> flink_views;  // the materialized views without a connector
  // True once validation has reached a statement that can only be checked on the machine that will
  // run the job, for example because it reads a file. Later statements are checked for syntax only
  // (see enable_validation_mode()).
  bool has_stopped_checking = false;
};

Engine::Engine(std::unique_ptr<Body> body) : body_(std::move(body)) {}
Engine::~Engine() = default;

Result<std::unique_ptr<Engine>> Engine::open() {
  std::unique_ptr<Body> body;
  RETURN_IF_ERROR(catch_as_status([&] {
    body = std::make_unique<Body>();
    run(body->connection, "SET TimeZone = 'UTC'");
    run(body->connection, "SET autoinstall_known_extensions = false");
    // Keep a correlated subquery as a child of its join, where the planner expects it, instead of
    // letting DuckDB turn it into a CTE.
    run(body->connection, "SET delim_join_as_cte = false");
    body->disabled_optimizers = disabled_optimizer_list(body->connection);
    use_live_clock(body->connection);
    add_window_functions(body->connection);
    run(body->connection, kGapFillMacroSql);
    PlanInspectionHook::add_to(
        body->database, [&owner = *body](const auto& plan) { owner.check_no_streams(plan); });
  }));
  return std::unique_ptr<Engine>(new Engine(std::move(body)));
}

duckdb::unique_ptr<duckdb::LogicalOperator> Engine::Body::plan(
    duckdb::unique_ptr<duckdb::SQLStatement> query, Plan* result) {
  run(connection, str_format("SET disabled_optimizers = '{}'", disabled_optimizers));
  duckdb::unique_ptr<duckdb::LogicalOperator> plan;
  const auto enable_optimizers = [&] { run(connection, "SET disabled_optimizers = ''"); };
  try {
    connection.context->RunFunctionInTransaction([&] {
      duckdb::Planner planner(*connection.context);
      planner.CreatePlan(std::move(query));
      refuse_unsupported_calls(*planner.plan);
      if (result != nullptr) {
        find_nondeterministic(*planner.plan, result->nondeterministic_expressions);
        clause_views = view_finder.find(*planner.plan);
      }
      refuse_row_ids(*planner.plan, tables);
      disable_struct_pushdown(*planner.plan);
      inline_ctes(*planner.plan);
      duckdb::Optimizer optimizer(*planner.binder, *connection.context);
      plan = optimizer.Optimize(std::move(planner.plan));
      // Inline the CTEs once more, because the optimizer may have added one. It does so if the
      // query uses mode() together with other aggregates.
      inline_ctes(*plan);
      plan = duckdb::CTEInlining(optimizer).Optimize(std::move(plan));
      plan->ResolveOperatorTypes();
      for (size_t i = 0; result != nullptr && i < planner.names.size(); ++i) {
        result->columns.push_back(
            {planner.names[i].GetIdentifierName(), planner.types[i].ToString()});
      }
    });
  } catch (...) {
    enable_optimizers();
    throw;
  }
  enable_optimizers();
  return plan;
}

// Finds `table` by name in DuckDB's catalogue, and fills in its id, its columns and the JSON
// structure (JsonShape) of each column.
const duckdb::CatalogEntry& Engine::Body::load_from_catalog(ConnectorTable& table) {
  const duckdb::TableCatalogEntry* entry = nullptr;
  connection.context->RunFunctionInTransaction([&] {
    entry = &duckdb::Catalog::GetEntry<duckdb::TableCatalogEntry>(*connection.context,
                                                                  duckdb::Identifier(table.name));
  });
  table.id = entry->oid;
  table.columns.clear();
  table.json_shapes.clear();
  for (const auto& column : entry->GetColumns().Logical()) {
    table.columns.push_back({column.Name().GetIdentifierName(), column.Type().ToString()});
    table.json_shapes.push_back(shape_of(column.Type()));
  }
  return *entry;
}

// Creates the table T_late or T_skipped, which receives the late rows or skipped lines of a stream
// T. `definition` is the text that follows the name in CREATE TABLE.
void Engine::Body::add_companion_table(const std::string& name, const std::string& definition) {
  // If CREATE OR REPLACE has replaced the stream, this table already exists and is replaced too.
  const auto found = tables.find(name);
  const bool should_replace = found != tables.end() && found->second.is_companion;
  run(connection, str_format("{} TABLE {}{}", should_replace ? "CREATE OR REPLACE" : "CREATE",
                             duckdb::SQLIdentifier::ToString(name), definition));
  ConnectorTable companion;
  companion.name = name;
  companion.is_companion = true;
  pin_entry(load_from_catalog(companion));
  tables[name] = std::move(companion);
}

void Engine::Body::read_query(duckdb::unique_ptr<duckdb::SQLStatement> parsed, Statement& statement,
                              bool is_view) {
  if (!parsed->named_param_map.empty()) {
    throw duckdb::BinderException("a script must not contain parameters such as ? and $1");
  }
  statement.kind = Statement::Kind::kQuery;
  std::set<std::string> unbounded;
  for (const auto& [name, table] : tables) {
    if (table.is_view ? unbounded_views.contains(name)
                      : table.is_changelog || (!table.is_companion && !is_bounded(table))) {
      unbounded.insert({name, late_table(name), skipped_table(name)});
    }
  }
  try {
    plan_query(parsed->Copy(), statement, unbounded);
  } catch (const NotStreamableError& error) {
    // The query cannot run incrementally. Plan it again as if all inputs were bounded, so that it
    // runs once when they end.
    statement.plan = {};
    statement.plan.not_streamable_reason = error.text;
    plan_query(parsed->Copy(), statement, {});
  }
  if (statement.plan.nodes.back().is_updating) {
    statement.plan.columns.push_back({kDeletedColumn, "BOOLEAN", true});
  }
  if (is_for_flink) {
    if (!statement.plan.not_streamable_reason.empty()) {
      throw_unsupported_in_flink("a query that waits for the end of its input: " +
                                 statement.plan.not_streamable_reason);
    }
    statement.plan.flink = plan_for_flink(std::move(parsed), is_view);
  }
}

FlinkQuery Engine::Body::plan_for_flink(duckdb::unique_ptr<duckdb::SQLStatement> parsed,
                                        bool is_view) {
  auto plan = this->plan(std::move(parsed), nullptr);
  if (plan->type == duckdb::LogicalOperatorType::LOGICAL_INSERT) {
    plan = std::move(plan->children[0]);
  }
  connection.BeginTransaction();
  try {
    FlinkQuery query = flink_query(connection, std::move(plan), tables, flink_views,
                                   {is_view, result_properties.event_time, flink_step_count});
    flink_step_count += query.keyed_steps.size();
    connection.Commit();
    return query;
  } catch (...) {
    connection.Rollback();
    throw;
  }
}

std::optional<Time> Engine::Body::watermark_delay(const ConnectorTable& table) {
  auto parsed =
      connection.ExtractStatements(str_format("SELECT {} FROM {}", table.options.at("watermark"),
                                              duckdb::SQLIdentifier::ToString(table.name)));
  const auto plan = this->plan(std::move(parsed[0]), nullptr);
  const bool is_plain_projection =
      plan->expressions.size() == 1 && stream_of(*plan->children[0], tables);
  const auto shift = is_plain_projection ? as_shifted_column(*plan->expressions[0]) : std::nullopt;
  if (!shift) {
    return std::nullopt;
  }
  return -shift->offset;
}

void Engine::Body::plan_query(duckdb::unique_ptr<duckdb::SQLStatement> parsed, Statement& statement,
                              const std::set<std::string>& unbounded) {
  auto plan = this->plan(std::move(parsed), &statement.plan);
  if (plan->type == duckdb::LogicalOperatorType::LOGICAL_INSERT) {
    const ConnectorTable* const target =
        find_stream(tables, plan->Cast<duckdb::LogicalInsert>().table);
    if (target != nullptr) {  // The target may be an ordinary table, in an EXPLAIN of an INSERT.
      check_target(*target);
      statement.target = target->name;
      statement.plan.columns = target->columns;
    }
    plan = std::move(plan->children[0]);
  }
  pin_tables_of(*plan);
  if (!statement.plan.not_streamable_reason.empty() && reads_changelog(*plan, tables)) {
    throw duckdb::BinderException("this query cannot process the updates of a changing table: " +
                                  statement.plan.not_streamable_reason);
  }
  Planner planner(
      connection, tables, used_columns, unbounded,
      [this](const auto& columns, const std::string& sql) { return make_query(columns, sql); });
  statement.plan.nodes = planner.run(std::move(plan), clause_views);
  result_properties = planner.result_properties();
}

// Returns the columns of a query's result. Duplicate names get a suffix.
duckdb::ColumnList Engine::Body::columns_of(duckdb::unique_ptr<duckdb::SQLStatement> query) {
  duckdb::ColumnList columns;
  connection.context->RunFunctionInTransaction([&] {
    duckdb::Planner planner(*connection.context);
    planner.CreatePlan(std::move(query));
    for (size_t i = 0; i < planner.names.size(); ++i) {
      std::string name = planner.names[i].GetIdentifierName();
      while (columns.ColumnExists(duckdb::Identifier(name))) {
        name += "_1";
      }
      columns.AddColumn(duckdb::ColumnDefinition(duckdb::Identifier(name), planner.types[i]));
    }
  });
  return columns;
}

// INSERT casts each value to the type of its column, which silently rounds 1.6 to the integer 2.
// This function wraps the INSERT's query in a SELECT that raises an error for such a value.
void Engine::Body::forbid_rounding(duckdb::InsertQueryNode& insert, const ConnectorTable& target) {
  if (insert.select_statement == nullptr || insert.GetValuesList()) {
    return;
  }
  const auto wrap = [&](const std::string& list) {
    auto outer = duckdb::unique_ptr_cast<duckdb::SQLStatement, duckdb::SelectStatement>(
        std::move(connection.ExtractStatements(str_format("SELECT {} FROM (SELECT 1)", list))[0]));
    outer->node->Cast<duckdb::SelectNode>().from_table->Cast<duckdb::SubqueryRef>().subquery =
        duckdb::unique_ptr_cast<duckdb::SQLStatement, duckdb::SelectStatement>(
            insert.select_statement->Copy());
    return outer;
  };
  auto probe = wrap("*");
  probe->node->cte_map = insert.cte_map.Copy();
  const duckdb::ColumnList columns = columns_of(std::move(probe));
  const bool is_by_name = insert.column_order == duckdb::InsertColumnOrder::INSERT_BY_NAME;
  std::string list;
  bool has_exact_casts = false;
  for (const auto& column : columns.Logical()) {
    const size_t position = column.Logical().index;
    size_t target_index = is_by_name || !insert.columns.empty() ? SIZE_MAX : position;
    for (size_t i = 0; i < target.columns.size(); ++i) {
      const duckdb::Identifier name(target.columns[i].name);
      const bool is_listed = position < insert.columns.size() && insert.columns[position] == name;
      if (is_listed || (is_by_name && column.Name() == name)) {
        target_index = i;
      }
    }
    const bool needs_exact_cast = target_index < target.columns.size() &&
                                  may_round(column.Type(), target.json_shapes[target_index]);
    const std::string value = "#" + std::to_string(position + 1);
    if (!list.empty()) {
      list += ", ";
    }
    list += str_format(
        "{} AS {}",
        needs_exact_cast ? exact_cast(value, column.Type(), target.columns[target_index]) : value,
        duckdb::SQLIdentifier::ToString(column.Name().GetIdentifierName()));
    has_exact_casts = has_exact_casts || needs_exact_cast;
  }
  if (has_exact_casts) {
    insert.select_statement = wrap(list);
  }
}

void Engine::Body::rewrite_temporal_joins(duckdb::QueryNode& query) {
  duckdb::ParsedExpressionIterator::EnumerateQueryNodeChildren(
      query,
      [this](duckdb::unique_ptr<duckdb::ParsedExpression>& expression) {
        duckdb::ParsedExpressionIterator::VisitExpressionMutable<duckdb::SubqueryExpression>(
            *expression, [this](duckdb::SubqueryExpression& subquery) {
              rewrite_temporal_joins(*subquery.SubqueryMutable()->node);
            });
      },
      [this](duckdb::TableRef& table) {
        if (table.type == duckdb::TableReferenceType::JOIN) {
          rewrite_temporal_join(table.Cast<duckdb::JoinRef>());
        }
      });
}

// Turns JOIN ... FOR SYSTEM_TIME AS OF (see mark_temporal_joins()) into DuckDB's ASOF join.
void Engine::Body::rewrite_temporal_join(duckdb::JoinRef& join) {
  if (join.right->type != duckdb::TableReferenceType::BASE_TABLE) {
    return;
  }
  auto& right = join.right->Cast<duckdb::BaseTableRef>();
  const ConnectorTable* const table =
      right.at_clause ? stream_named(right.GetQualifiedName()) : nullptr;
  if (table == nullptr) {
    return;
  }
  if (!table->is_changelog || table->event_time.empty() || !join.condition) {
    throw duckdb::BinderException(
        "FOR SYSTEM_TIME AS OF needs a changing table with the option watermark, which names the "
        "time of each change. %s is not such a table",
        table->name);
  }
  auto valid_from = duckdb::make_uniq<duckdb::ColumnRefExpression>(
      duckdb::Identifier(table->event_time), right.alias.empty() ? right.Table() : right.alias);
  valid_from->SetAlias(duckdb::Identifier(kSystemTimeAlias));
  auto is_valid = duckdb::make_uniq<duckdb::ComparisonExpression>(
      duckdb::ExpressionType::COMPARE_GREATERTHANOREQUALTO,
      std::move(right.at_clause->ExpressionMutable()), std::move(valid_from));
  right.at_clause.reset();
  hide_inequalities(join.condition);
  join.ref_type = duckdb::JoinRefType::ASOF;
  join.condition = duckdb::make_uniq<duckdb::ConjunctionExpression>(
      duckdb::ExpressionType::CONJUNCTION_AND, std::move(join.condition), std::move(is_valid));
}

// Returns the stream with this name, or null.
const ConnectorTable* Engine::Body::stream_named(const duckdb::QualifiedName& name) {
  const ConnectorTable* stream = nullptr;
  connection.context->RunFunctionInTransaction([&] {
    const auto entry =
        duckdb::Catalog::GetEntry(*connection.context, {duckdb::CatalogType::TABLE_ENTRY, name},
                                  duckdb::OnEntryNotFound::RETURN_NULL);
    stream = entry ? find_stream(tables, *entry) : nullptr;
  });
  return stream;
}

// Returns any stream that the plan reads or writes, or null.
const ConnectorTable* Engine::Body::find_stream_in(const duckdb::LogicalOperator& plan) const {
  const ConnectorTable* stream = nullptr;
  if (plan.type == duckdb::LogicalOperatorType::LOGICAL_GET) {
    const auto table = plan.Cast<duckdb::LogicalGet>().GetTable();
    stream = table ? find_stream(tables, *table) : nullptr;
  } else if (plan.type == duckdb::LogicalOperatorType::LOGICAL_INSERT) {
    stream = find_stream(tables, plan.Cast<duckdb::LogicalInsert>().table);
  }
  for (auto child = plan.children.begin(); stream == nullptr && child != plan.children.end();
       ++child) {
    stream = find_stream_in(**child);
  }
  return stream;
}

// Rejects the use of a stream in a statement that DuckDB executes immediately, before the job
// starts. Such a statement would see the stream as empty, and rows written to the stream would be
// lost.
void Engine::Body::check_no_streams(const duckdb::LogicalOperator& plan) const {
  if (const ConnectorTable* const stream = in_direct_execution ? find_stream_in(plan) : nullptr;
      stream != nullptr) {
    throw duckdb::BinderException(
        "%s is a stream: it can only be used in SELECT, in CREATE VIEW, and in an INSERT INTO a "
        "table that has a connector",
        stream->name);
  }
}

void Engine::Body::pin_entry(const duckdb::CatalogEntry& table) {
  pinned_entries[&table] =
      duckdb::QualifiedName(table.ParentCatalog().GetName(), table.ParentSchema().name, table.name);
}

void Engine::Body::pin_tables_of(const duckdb::LogicalOperator& plan) {
  if (plan.type == duckdb::LogicalOperatorType::LOGICAL_GET) {
    if (const auto table = plan.Cast<duckdb::LogicalGet>().GetTable();
        // check_pinned_entries() detects a replaced table by comparing catalogue entries. That
        // works only for DuckDB's own tables; other kinds get a new entry in each transaction.
        table && table->IsDuckTable()) {
      pin_entry(*table);
    }
  }
  for (const auto& child : plan.children) {
    pin_tables_of(*child);
  }
}

void Engine::Body::check_pinned_entries() {
  connection.context->RunFunctionInTransaction([&] {
    for (const auto& [table, name] : pinned_entries) {
      const auto found =
          duckdb::Catalog::GetEntry(*connection.context, {duckdb::CatalogType::TABLE_ENTRY, name},
                                    duckdb::OnEntryNotFound::RETURN_NULL);
      if (found.get() != table) {
        throw duckdb::BinderException(
            "table %s cannot be dropped, altered or replaced: it is a stream, or a query reads it",
            name.Name().GetIdentifierName());
      }
    }
  });
}

// Rejects a change of a setting that affects how SQL is parsed, once a stream has been declared. A
// stream's options and computed columns are parsed only when the job starts, so the change would
// alter their meaning.
void Engine::Body::check_dialect_change_allowed() const {
  if (!tables.empty()) {
    throw duckdb::BinderException(
        "this setting changes the meaning of SQL, so it must come before the first stream");
  }
}

void Engine::Body::execute(duckdb::unique_ptr<duckdb::SQLStatement> statement) {
  // The check below rejects a statement that returns rows, because nobody would see them. CALL is
  // exempt, since it is run for its side effects.
  const bool is_call = statement->type == duckdb::StatementType::CALL_STATEMENT;
  in_direct_execution = true;
  const auto result = connection.Query(std::move(statement));
  in_direct_execution = false;
  result->ThrowIfError();
  if (!is_call &&
      result->GetStatementProperties().return_type == duckdb::StatementReturnType::QUERY_RESULT &&
      result->RowCount() > 0) {
    throw duckdb::BinderException(
        "the rows of this statement would be lost. To output rows, use a SELECT");
  }
  check_pinned_entries();
}

void Engine::Body::create(duckdb::unique_ptr<duckdb::SQLStatement> parsed, Statement& statement) {
  auto& info = *parsed->Cast<duckdb::CreateStatement>().info;
  if (info.type == duckdb::CatalogType::VIEW_ENTRY) {
    duckdb::SelectStatement& query = *info.Cast<duckdb::CreateViewInfo>().query;
    copy_window_macros(connection, *query.node, macro_copy_count);
    const std::string name = info.GetQualifiedName().Name().GetIdentifierName();
    auto copy = query.Copy();
    execute(std::move(parsed));
    return connection.context->RunFunctionInTransaction([&] {
      duckdb::Planner planner(*connection.context);
      planner.CreatePlan(std::move(copy));
      view_finder.add(name, *planner.plan);
    });
  }
  const bool is_stream = info.type == duckdb::CatalogType::TABLE_ENTRY &&
                         !info.Cast<duckdb::CreateTableInfo>().options.empty();
  if (!is_stream) {
    return execute(std::move(parsed));
  }
  if (info.on_conflict == duckdb::OnCreateConflict::IGNORE_ON_CONFLICT &&
      connection.TableInfo(info.GetQualifiedName().Name()) != nullptr) {
    return;  // CREATE TABLE IF NOT EXISTS, and the table exists
  }
  create_stream(std::move(parsed), statement);
}

void Engine::Body::create_stream(duckdb::unique_ptr<duckdb::SQLStatement> parsed,
                                 Statement& statement) {
  auto& info = *parsed->Cast<duckdb::CreateStatement>().info;
  const duckdb::QualifiedName name = info.GetQualifiedName();
  const bool has_rows = info.Cast<duckdb::CreateTableInfo>().query != nullptr;
  statement.kind = Statement::Kind::kTable;
  ConnectorTable& table = statement.table;
  extract_declaration(*connection.context, info.Cast<duckdb::CreateTableInfo>(), table);
  // The tables in `pinned_entries` must not be dropped. To allow CREATE OR REPLACE of a stream,
  // remove the old stream from that list, together with its tables of late rows and skipped lines.
  std::erase_if(pinned_entries, [&](const auto& entry) {
    const ConnectorTable* const stream = find_stream(tables, *entry.first);
    return stream != nullptr &&
           (stream->name == table.name || stream->name == late_table(table.name) ||
            stream->name == skipped_table(table.name));
  });
  execute(std::move(parsed));
  if (has_rows) {
    throw duckdb::BinderException(
        "table %s: a stream cannot be created with AS SELECT; declare its columns and fill it "
        "with INSERT INTO, or use CREATE MATERIALIZED VIEW",
        table.name);
  }
  pin_entry(load_from_catalog(table));
  complete_declaration(*connection.context, table);
  tables[table.name] = table;
  if (table.follows_clock) {
    table.watermark_delay = table.event_time.empty() ? std::nullopt : watermark_delay(table);
    if (!table.watermark_delay) {
      throw duckdb::BinderException(
          "table %s: the option follow_clock needs a watermark with a constant delay", table.name);
    }
  }
  if (stream_named(name) == nullptr) {
    throw duckdb::BinderException("table %s: a stream must be in the default schema", table.name);
  }
  if (!table.event_time.empty() && !table.is_changelog) {
    if (is_for_flink) {
      table.watermark_delay = watermark_delay(table);
    }
    add_companion_table(late_table(table.name),
                        " AS FROM " + duckdb::SQLIdentifier::ToString(table.name));
  }
  if (table.options.contains("on_error") && table.options.at("on_error") == "skip") {
    add_companion_table(skipped_table(table.name), "(place VARCHAR, line VARCHAR, error VARCHAR)");
  }
}

// Expands CREATE MATERIALIZED VIEW into two statements: a table with the columns of the view's
// query, and the query itself, which writes to that table.
std::vector<Statement> Engine::Body::create_view(duckdb::unique_ptr<duckdb::SQLStatement> parsed) {
  auto& info = parsed->Cast<duckdb::CreateStatement>().info->Cast<duckdb::CreateTableInfo>();
  if (info.query == nullptr || !info.columns.empty() ||
      info.on_conflict != duckdb::OnCreateConflict::ERROR_ON_CONFLICT) {
    throw duckdb::BinderException(
        "unsupported syntax: write CREATE MATERIALIZED VIEW name [WITH (...)] AS SELECT ...");
  }
  duckdb::unique_ptr<duckdb::SQLStatement> select = std::move(info.query);
  info.columns = columns_of(select->Copy());
  Statement table;
  Statement query;
  read_query(std::move(select), query, info.options.empty());
  create_stream(std::move(parsed), table);
  query.target = table.table.name;
  std::copy(table.table.columns.begin(), table.table.columns.end(), query.plan.columns.begin());
  if (table.table.options.empty()) {
    query.plan.is_view = true;
    register_view(table.table, query.plan);
  }
  return {std::move(table), std::move(query)};
}

void Engine::Body::register_view(ConnectorTable& view, const Plan& plan) {
  view.is_view = true;
  view.origins = result_properties.origins;
  if (result_properties.event_time) {
    view.event_time = view.columns[*result_properties.event_time].name;
  } else {
    view.event_time = "";
  }
  view.retention = result_properties.retention;
  view.state_ttl = result_properties.state_ttl;
  if (plan.is_updating()) {
    view.is_changelog = true;
    view.columns.push_back({kDeletedColumn, "BOOLEAN"});
    view.json_shapes.emplace_back();
  }
  if (result_properties.is_unbounded) {
    unbounded_views.insert(view.name);
  }
  tables[view.name] = view;
  flink_views[view.name] = plan.flink;
}

Statement Engine::Body::read(duckdb::unique_ptr<duckdb::SQLStatement> parsed) {
  Statement statement;
  switch (parsed->type) {
    case duckdb::StatementType::CREATE_STATEMENT: create(std::move(parsed), statement); break;
    case duckdb::StatementType::INSERT_STATEMENT: {
      auto& insert = *parsed->Cast<duckdb::InsertStatement>().node;
      if (const ConnectorTable* const target = stream_named(insert.qualified_name)) {
        forbid_rounding(insert, *target);
        read_query(std::move(parsed), statement);
      } else {
        execute(std::move(parsed));
      }
      break;
    }
    case duckdb::StatementType::SELECT_STATEMENT: read_query(std::move(parsed), statement); break;
    case duckdb::StatementType::EXPLAIN_STATEMENT:
      read_query(std::move(parsed->Cast<duckdb::ExplainStatement>().stmt), statement);
      statement.kind = Statement::Kind::kExplain;
      break;
    // DuckDB expands a PIVOT into several statements if it must look up the column names first. The
    // last statement is the actual query.
    case duckdb::StatementType::MULTI_STATEMENT: {
      auto& parts = parsed->Cast<duckdb::MultiStatement>().statements;
      for (size_t i = 0; i + 1 < parts.size(); ++i) {
        execute(std::move(parts[i]));
      }
      return read(std::move(parts.back()));
    }
    default: execute(std::move(parsed));
  }
  return statement;
}

void Engine::enable_validation_mode() { body_->is_validating = true; }

void Engine::translate_for_flink() { body_->is_for_flink = true; }

Result<FlinkValue> Engine::flink_value(const FlinkValues& columns, const std::string& expression,
                                       const std::string& result_column) {
  FlinkValue value;
  duckdb::ClientContext& context = *body_->connection.context;
  RETURN_IF_ERROR(catch_as_status([&] {
    context.RunFunctionInTransaction(
        [&] { value = translate_value(context, columns, expression, result_column); });
  }));
  return value;
}

Result<std::string> Engine::query_value(const std::string& sql) {
  std::string value;
  RETURN_IF_ERROR(catch_as_status([&] {
    const auto rows = body_->connection.Query(sql);
    rows->ThrowIfError();
    value = rows->Collection().GetValue(0, 0).ToString();
  }));
  return value;
}

bool Engine::has_stopped_checking() const { return body_->has_stopped_checking; }

void Engine::set_bounded_predicate(std::function<bool(const ConnectorTable&)> is_bounded) {
  body_->is_bounded = std::move(is_bounded);
}

uint64_t Engine::memory_limit() const {
  return duckdb::BufferManager::GetBufferManager(*body_->connection.context).GetMaxMemory();
}

Status Engine::set_external_functions(ExternalFunctions& functions) {
  body_->functions = &functions;
  return catch_as_status([&] { register_get_key(body_->connection, functions); });
}

Status Engine::set_memory_limit(uint64_t bytes) {
  return catch_as_status(
      [&] { run(body_->connection, str_format("SET memory_limit = '{} bytes'", bytes)); });
}

Result<std::vector<Statement>> Engine::read(std::string_view name, std::string_view script) {
  std::vector<Statement> statements;
  std::string text(script);
  size_t begin = 0;
  try {
    auto functions =
        body_->functions ? extract_functions(name, text) : std::deque<FunctionStatement>();
    mark_materialized_views(text);
    mark_temporal_joins(text);
    auto parsed = parse_script(body_->connection, text);
    for (size_t i = 0; i < parsed.size(); ++i) {
      auto statement = std::move(parsed[i]);
      const bool is_function = !functions.empty() && is_placeholder(*statement);
      body_->has_stopped_checking |=
          body_->is_validating && !is_function && !is_side_effect_free(*statement);
      if (body_->has_stopped_checking) {
        break;
      }
      // Hide the statement's text from DuckDB. If DuckDB has the text, its errors quote the failing
      // line instead of reporting the error's position.
      const bool is_view = is_materialized_view(*statement);
      const std::string query_text = std::exchange(statement->query, {});
      if (duckdb::QueryNode* const query = query_in(*statement)) {
        body_->rewrite_temporal_joins(*query);
      }
      if (is_function) {
        Statement& created = statements.emplace_back();
        created.kind = Statement::Kind::kFunction;
        created.function =
            create_function(body_->connection, std::move(functions.front()), *body_->functions);
        functions.pop_front();
      } else if (is_view) {
        std::ranges::move(body_->create_view(std::move(statement)), std::back_inserter(statements));
      } else {
        const std::string dialect = dialect_of(body_->connection);
        statements.push_back(body_->read(std::move(statement)));
        if (dialect != dialect_of(body_->connection)) {
          body_->check_dialect_change_allowed();
          parsed = parse_script(body_->connection, text);
        }
      }
      statements.back().text = query_text;
      const std::string location_text = format_script_error("", name, script, begin);
      statements.back().location = location_text.substr(0, location_text.find(": \n"));
      begin += query_text.size();
    }
  } catch (const std::exception& error) {
    const duckdb::ErrorData data(error);
    body_->has_stopped_checking |= body_->is_validating && is_machine_specific(data);
    if (!body_->has_stopped_checking || data.Type() == duckdb::ExceptionType::PARSER ||
        data.Type() == duckdb::ExceptionType::SYNTAX) {
      return Status(Code::kInvalidArgument, describe_error(data, name, script, begin));
    }
  }
  return statements;
}

Status Engine::write_files(const RowFileSpec& files, const BatchProducer& rows) {
  return copy_rows(body_->database, files, rows);
}

std::vector<bool> Engine::used_columns(const std::string& table) const {
  const auto found = body_->used_columns.find(table);
  if (found == body_->used_columns.end()) {
    return {};
  }
  return found->second;
}

std::vector<PlanNode> Engine::Body::plan_connector(const std::vector<ColumnSpec>& columns,
                                                   const std::string& sql) {
  ConnectorTable table;
  table.name = kConnectorInputTable;
  table.columns = columns;
  const std::string list = join(columns, ", ", [](const ColumnSpec& column) {
    return duckdb::SQLIdentifier::ToString(column.name) + " " + column.type;
  });
  // If the script has a table of the same name, this temporary table shadows the script's table
  // until drop_table() runs.
  run(connection, str_format("CREATE TEMP TABLE {}({})", table.name, list));
  const auto drop_table = [&] { run(connection, "DROP TABLE temp." + table.name); };
  std::vector<PlanNode> nodes;
  try {
    load_from_catalog(table);
    auto parsed = connection.ExtractStatements(sql);
    auto plan = this->plan(std::move(parsed[0]), nullptr);
    const std::map<std::string, ConnectorTable> connector_tables = {{table.name, table}};
    std::map<std::string, std::vector<bool>> ignored;
    nodes = Planner(connection, connector_tables, ignored, {}, nullptr).run(std::move(plan));
  } catch (...) {
    drop_table();
    throw;
  }
  drop_table();
  return nodes;
}

std::shared_ptr<WindowQuery> Engine::Body::make_query(
    const duckdb::vector<duckdb::LogicalType>& columns, const std::string& sql) {
  std::vector<ColumnSpec> column_specs;
  for (const auto& type : columns) {
    column_specs.push_back({"c" + std::to_string(column_specs.size()), type.ToString()});
  }
  return plan_connector(column_specs, sql).back().query;
}

Result<FilterProjectChain> Engine::compile(const std::vector<ColumnSpec>& columns,
                                           const std::string& sql) {
  std::vector<std::shared_ptr<FilterProject>> maps;
  RETURN_IF_ERROR(catch_as_status([&] {
    for (const PlanNode& node : body_->plan_connector(columns, sql)) {
      if (node.kind == PlanNode::Kind::kMap) {
        maps.push_back(node.map);
      } else if (node.kind != PlanNode::Kind::kSource) {
        throw duckdb::BinderException("the expression must depend on a single row only");
      }
    }
  }));
  return FilterProjectChain(std::move(maps));
}

Result<RowConversion> Engine::make_conversion(std::vector<ColumnSpec> from,
                                              const std::vector<ColumnSpec>& to) {
  duckdb::ClientContext& context = *body_->connection.context;
  duckdb::vector<duckdb::LogicalType> saved_types;
  const auto row_type = [&](const std::vector<ColumnSpec>& columns) {
    duckdb::child_list_t<duckdb::LogicalType> fields;
    saved_types.clear();
    for (const ColumnSpec& column : columns) {
      saved_types.push_back(duckdb::TransformStringToLogicalType(column.type, context));
      fields.emplace_back(duckdb::Identifier(column.name), saved_types.back());
    }
    return duckdb::LogicalType::STRUCT(std::move(fields));
  };
  RETURN_IF_ERROR(catch_as_status([&] {
    context.RunFunctionInTransaction([&] {
      if (const auto target = row_type(to); !is_convertible(row_type(from), target)) {
        throw duckdb::BinderException("the columns have changed");
      }
    });
  }));
  std::string list;
  for (const ColumnSpec& column : to) {
    const auto found = std::ranges::find_if(from, [&column](const ColumnSpec& old) {
      return duckdb::Identifier(old.name) == column.name;
    });
    list += (found == from.end() ? "NULL" : "c" + std::to_string(found - from.begin())) +
            "::" + column.type + ", ";
  }
  for (size_t i = 0; i < from.size(); ++i) {
    from[i].name = "c" + std::to_string(i);
  }
  auto chain = compile(from, str_format("SELECT {}FROM edge", list));
  RETURN_IF_ERROR(chain);
  return RowConversion{codec_of(std::move(saved_types), true), std::move(*chain)};
}

std::string format_script_error(std::string_view message, std::string_view name,
                                std::string_view script, size_t position) {
  position = std::min(position, script.size());
  while (position < script.size() && std::isspace(static_cast<unsigned char>(script[position]))) {
    ++position;
  }
  const std::string_view before = script.substr(0, position);
  const auto line = std::count(before.begin(), before.end(), '\n') + 1;
  const size_t line_begin = before.rfind('\n') + 1;  // npos + 1 == 0 handles the first line
  const auto column = static_cast<size_t>(
      std::count_if(before.begin() + static_cast<std::ptrdiff_t>(line_begin), before.end(),
                    [](char byte) { return (byte & 0xC0) != 0x80; }));  // counts UTF-8 characters
  const size_t line_end = std::min(script.find('\n', position), script.size());
  std::string text(name);
  text += ":" + std::to_string(line) + ":" + std::to_string(column + 1) + ": " +
          std::string(message) + "\n";
  text += "  " + std::string(script.substr(line_begin, line_end - line_begin)) + "\n";
  text += "  " + std::string(column, ' ') + "^";
  return text;
}

}  // namespace quorate::stream::kernel
