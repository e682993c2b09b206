// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/flink/translate.h"

#include <algorithm>

#include "base/crc.h"
#include "base/text.h"
#include "programs/stream/connectors/options.h"
#include "programs/stream/flink/tables.h"
#include "programs/stream/python/process.h"

namespace quorate::stream::flink {
namespace {

using kernel::add_item;
using kernel::flink_identifier;
using kernel::flink_string;

// The functions in flink/java that translated queries call, by their names in SQL.
const std::map<std::string, std::string> kJavaFunctions = {{"$call", "Call"},
                                                           {"$duckdb_batch", "DuckDbBatch"},
                                                           {"$duckdb_row", "DuckDbRow"},
                                                           {"$elements", "Elements"},
                                                           {"$lookup", "Lookup"},
                                                           {"$moments", "Moments"}};

const std::map<std::string, std::string> kFixedSettings = {
    {"table.local-time-zone", "UTC"},
    {"table.exec.sink.require-on-conflict", "false"},
    // This many rows may wait for DuckDB. A timeout would cost a timer for each of them.
    {"table.exec.async-table.max-concurrent-operations", "2048"},
    {"table.exec.async-table.timeout", "0 s"},
    {"table.exec.async-table.retry-strategy", "NO_RETRY"}};

Status check_function(const kernel::PythonFunction& function) {
  if (function.is_keyed()) {
    return unsupported("a Python function with state and timers for each key");
  }
  if (function.options.contains("concurrency")) {
    return unsupported("concurrent calls of a Python function");
  }
  if (function.option("on_error") == "return") {
    return unsupported("a Python function whose failed rows are kept (on_error = 'return')");
  }
  return Status::success();
}

// Returns the definition of a materialized view, which other queries read like a source.
std::string view_statement(const kernel::ConnectorTable& view, const kernel::FlinkQuery& query) {
  std::string columns;
  for (size_t i = 0; i + (view.is_changelog ? 1 : 0) < view.columns.size(); ++i) {
    add_item(columns, flink_identifier(view.columns[i].name + kernel::kFlinkValueSuffix));
  }
  if (query.event_time) {
    add_item(columns, flink_identifier(kernel::kFlinkRowtime));
  }
  return "CREATE TEMPORARY VIEW " + flink_identifier(view.name) + " (" + columns + ") AS " +
         query.select;
}

// The statements for one job.
class FlinkTranslation {
 public:
  FlinkTranslation(kernel::Engine& engine, std::string job)
      : engine_(engine), job_(std::move(job)) {}

  Status add(const kernel::Statement& statement) {
    using enum kernel::Statement::Kind;
    switch (statement.kind) {
      case kFunction:
        functions_.push_back(&statement.function);
        return check_function(statement.function);
      case kExplain: return unsupported("EXPLAIN");
      case kQuery: return add_query(statement);
      case kTable:
        tables_[statement.table.name] = &statement.table;
        return check_table(statement.table);
      default: return Status::success();  // views and macros are expanded in the plans
    }
  }

  Result<TranslatedJob> finish() {
    if (inserts_.empty()) {
      return Status(Code::kInvalidArgument, "the script has no INSERT INTO, so there is no job");
    }
    add_functions();
    std::string queries = inserts_;
    for (const std::string& view : views_) {
      queries += view;
    }
    std::vector<std::string>& statements = result_.statements;
    for (const std::string& name : sources_) {
      const auto source = define_source(engine_, *tables_.at(name), job_, combined_query_);
      RETURN_IF_ERROR(source);
      statements.insert(statements.end(), source->begin(), source->end());
      queries += source->back();
    }
    statements.insert(statements.end(), views_.begin(), views_.end());
    statements.push_back("EXECUTE STATEMENT SET BEGIN\n" + inserts_ + "END");
    RETURN_IF_ERROR(add_state_ttl());
    result_.settings.insert(kFixedSettings.begin(), kFixedSettings.end());
    result_.fingerprint = crc32c(queries);
    for (const auto& [name, table] : tables_) {
      result_.fingerprint =
          crc32c(option(*table, "topic") + option(*table, "path"), result_.fingerprint);
    }
    return result_;
  }

 private:
  Status add_query(const kernel::Statement& query) {
    const kernel::FlinkQuery& flink = query.plan.flink;
    for (const kernel::PlanNode& node : query.plan.nodes) {
      if (node.kind == kernel::PlanNode::Kind::kSource && !tables_.at(node.table)->is_view) {
        sources_.insert(node.table);
      }
    }
    combined_query_.has_session |= flink.has_session;
    combined_query_.needs_event_time |= flink.needs_event_time;
    combined_query_.has_permanent_state |= flink.has_permanent_state;
    combined_query_.python_functions.insert(flink.python_functions.begin(),
                                            flink.python_functions.end());
    combined_query_.static_tables.insert(flink.static_tables.begin(), flink.static_tables.end());
    combined_query_.window_delay =
        std::max(combined_query_.window_delay, views_delay_ + flink.window_delay);
    if (!query.plan.is_view) {
      return add_insert(query);
    }
    views_.push_back(view_statement(*tables_.at(query.target), flink));
    views_delay_ += flink.window_delay;
    return Status::success();
  }

  Status add_insert(const kernel::Statement& query) {
    if (query.plan.flink.is_updating && !query.plan.is_updating()) {
      return unsupported(
          "this query: it should emit only final rows, but Flink would write rows and retract them "
          "later, as it does for a GROUP BY without a window");
    }
    const kernel::ConnectorTable& table = *tables_.at(query.target);
    const auto sink = define_sink(engine_, table, job_, query.plan);
    RETURN_IF_ERROR(sink);
    if (result_.sinks.insert(table.name).second) {
      result_.statements.push_back(sink->definition);
    } else if (is_in_kafka(table) && option(table, "delivery") != "at_least_once") {
      return unsupported(
          "two queries that write to the same topic with exactly-once delivery. Combine them with "
          "UNION ALL");
    }
    inserts_ += sink->insert + ";\n";
    return Status::success();
  }

  // Fixed tables and the source of Python functions travel in the job's parameters, from which
  // flink/java/Lookup.java and the module quorate.flink of the Python client load them.
  void add_functions() {
    const auto define = [this](const std::string& name, const std::string& definition) {
      result_.statements.push_back("CREATE TEMPORARY SYSTEM FUNCTION " + flink_identifier(name) +
                                   " AS " + definition);
    };
    for (const auto& [name, java_class] : kJavaFunctions) {
      define(name, flink_string("quorate.flink." + java_class));
    }
    for (const std::string& name : combined_query_.python_functions) {
      define(name, flink_string("quorate.flink." + name) + " LANGUAGE PYTHON");
    }
    std::map<std::string, std::string> parameters = combined_query_.static_tables;
    for (const kernel::PythonFunction* const function : functions_) {
      parameters["quorate.program"] = kFunctionRunnerSource;
      parameters["quorate.function." + function->name] = definition_json(*function);
    }
    for (const auto& [name, value] : parameters) {
      add_item(result_.settings["pipeline.global-job-parameters"],
               name + ":" + base64_encode(value));
    }
    result_.has_python = !functions_.empty();
  }

  // Flink has one TTL for all state of a job.
  Status add_state_ttl() {
    std::set<kernel::Time> ttls;
    for (const std::string& name : sources_) {
      ttls.insert(tables_.at(name)->state_ttl);
    }
    if (ttls.empty() || *ttls.rbegin() == 0) {
      return Status::success();
    }
    if (ttls.contains(0)) {
      return unsupported("the option state_ttl on only some sources. Set it on all or none");
    }
    if (combined_query_.has_permanent_state) {
      return unsupported(
          "the option state_ttl in a job with a step that must not expire, such as a total without "
          "a key, or an inner join without the option keep");
    }
    result_.settings["table.exec.state.ttl"] =
        std::to_string((*ttls.rbegin() + combined_query_.window_delay + 999) / 1'000) + " ms";
    return Status::success();
  }

  kernel::Engine& engine_;
  const std::string job_;
  std::map<std::string, const kernel::ConnectorTable*> tables_;
  std::set<std::string> sources_;
  std::vector<const kernel::PythonFunction*> functions_;
  std::vector<std::string> views_;
  kernel::Time views_delay_ = 0;       // the time by which all views together can delay a row
  kernel::FlinkQuery combined_query_;  // the properties of all queries together
  std::string inserts_;
  TranslatedJob result_;
};

}  // namespace

Result<TranslatedJob> translate(const std::vector<SqlScript>& scripts, const std::string& job,
                                const InspectJobCallback& inspect) {
  auto engine = kernel::Engine::open();
  RETURN_IF_ERROR(engine);
  kernel::Engine& validator = **engine;
  validator.enable_validation_mode();
  validator.translate_for_flink();
  Activity activity;
  JobPlan plan({scripts, OutputMode::kReject}, activity);
  RETURN_IF_ERROR(plan.load(std::move(*engine)));
  if (validator.has_stopped_checking()) {
    return unsupported("statements that use a worker's local files or DuckDB extensions");
  }
  FlinkTranslation translation(validator, job);
  for (const kernel::Statement& statement : plan.statements()) {
    const Status status = translation.add(statement);
    if (statement.location.empty()) {
      RETURN_IF_ERROR(status);
    } else {
      RETURN_IF_ERROR(kernel::error_at(statement.location, status));
    }
  }
  if (inspect) {
    RETURN_IF_ERROR(inspect(plan.statements()));
  }
  return translation.finish();
}

}  // namespace quorate::stream::flink
