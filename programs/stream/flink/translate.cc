// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/flink/translate.h"

#include <algorithm>

#include "base/crc.h"
#include "base/format.h"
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
const std::map<std::string, std::string> kJavaFunctions = {
    {"$call", "Call"},         {"$batch_call", "BatchCall"}, {"$row_call", "RowCall"},
    {"$elements", "Elements"}, {"$lookup", "Lookup"},        {"$moments", "Moments"}};

const std::map<std::string, std::string> kFixedSettings = {
    {"table.local-time-zone", "UTC"},
    {"table.exec.sink.require-on-conflict", "false"},
    // The operators in java/ depend on these.
    {"pipeline.object-reuse", "false"},
    {"pipeline.operator-chaining.enabled", "true"},
    {"execution.checkpointing.unaligned.enabled", "false"},
    {"table.exec.simplify-operator-name-enabled", "true"},
    {"table.exec.sink.rowtime-inserter", "DISABLED"}};

// Returns the definition of a materialized view, which other queries read like a source.
std::string view_statement(const kernel::ConnectorTable& view, const kernel::FlinkQuery& query) {
  std::string columns;
  for (size_t i = 0; i + (view.is_changelog ? 1 : 0) < view.columns.size(); ++i) {
    add_item(columns, flink_identifier(view.columns[i].name + kernel::kFlinkValueSuffix));
  }
  if (query.event_time) {
    add_item(columns, flink_identifier(kernel::kFlinkRowtime));
  }
  return str_format("CREATE TEMPORARY VIEW {} ({}) AS {}", flink_identifier(view.name), columns,
                    query.select);
}

// The statements for one job.
class FlinkTranslation {
 public:
  FlinkTranslation(const JobPlan& plan, const TranslationOptions& options)
      : plan_(plan), options_(options) {}

  Result<TranslatedJob> run() {
    auto layout = plan_layout(plan_, options_.saved, options_.submitted_at_ms);
    RETURN_IF_ERROR(layout);
    result_.layout = std::move(*layout);
    for (const kernel::Statement& statement : plan_.statements()) {
      const Status status = add(statement);
      if (statement.location.empty()) {
        RETURN_IF_ERROR(status);
      } else {
        RETURN_IF_ERROR(kernel::error_at(statement.location, status));
      }
    }
    if (result_.sinks.empty()) {
      return Status(Code::kInvalidArgument, "the script has no INSERT INTO, so there is no job");
    }
    RETURN_IF_ERROR(add_state_ttl());
    RETURN_IF_ERROR(add_statements());
    if (options_.saved) {
      RETURN_IF_ERROR(check_sql_state(plan_, *options_.saved, result_.layout));
      result_.is_edited = *options_.saved != result_.layout;
    }
    result_.settings.insert(kFixedSettings.begin(), kFixedSettings.end());
    result_.settings["quorate.fingerprint"] = std::to_string(result_.layout.fingerprint);
    return result_;
  }

 private:
  Status add(const kernel::Statement& statement) {
    using enum kernel::Statement::Kind;
    switch (statement.kind) {
      case kFunction:
        parameters_["quorate.program"] = kFunctionRunnerSource;
        parameters_["quorate.function." + statement.function.name] =
            definition_json(statement.function);
        result_.has_python = true;
        return Status::success();
      case kExplain: return unsupported("EXPLAIN");
      case kQuery: return add_query(statement);
      case kTable: return check_table(statement.table);
      default: return Status::success();  // views and macros are expanded in the plans
    }
  }

  TableContext context_of(const std::string& table, const std::string& part) {
    return {plan_.engine(), plan_.tables().at(table), options_.job, result_.layout.state_of(part)};
  }

  Status add_query(const kernel::Statement& query) {
    const kernel::FlinkQuery& flink = query.plan.flink;
    for (const kernel::PlanNode& node : query.plan.nodes) {
      if (node.kind == kernel::PlanNode::Kind::kSource && !plan_.tables().at(node.table).is_view) {
        sources_.insert(node.table);
      }
    }
    combined_query_.has_session |= flink.has_session;
    combined_query_.needs_event_time |= flink.needs_event_time;
    combined_query_.has_permanent_state |= flink.has_permanent_state;
    parameters_.insert(flink.parameters.begin(), flink.parameters.end());
    combined_query_.window_delay =
        std::max(combined_query_.window_delay, views_delay_ + flink.window_delay);
    RETURN_IF_ERROR(add_keyed_steps(query.plan, query_count_++));
    if (!query.plan.is_view) {
      return add_insert(query);
    }
    queries_.definitions.push_back(view_statement(plan_.tables().at(query.target), flink));
    queries_.queries += queries_.definitions.back();
    views_delay_ += flink.window_delay;
    return Status::success();
  }

  // Both planners visit the calls of one function in the same order.
  Status add_keyed_steps(const kernel::Plan& plan, size_t query_index) {
    std::multimap<std::string, size_t> nodes;
    for (size_t i = 0; i < plan.nodes.size(); ++i) {
      nodes.emplace(plan.nodes[i].function_name, i);
    }
    for (const kernel::FlinkKeyedStep& step : plan.flink.keyed_steps) {
      if (!nodes.contains(step.function)) {
        return unsupported("a keyed function whose results this query would compute twice");
      }
      const size_t node = nodes.extract(nodes.lower_bound(step.function)).mapped();
      define_keyed_step(step, plan.nodes[node].ttls[0],
                        result_.layout.state_of(step_part(query_index, node)), queries_);
    }
    return Status::success();
  }

  Status add_insert(const kernel::Statement& query) {
    if (query.plan.flink.is_updating && !query.plan.is_updating()) {
      return unsupported(
          "this query: it should emit only final rows, but Flink would write rows and retract them "
          "later, as it does for a GROUP BY without a window");
    }
    const TableContext sink = context_of(query.target, sink_part(query.target));
    if (!result_.sinks.insert(query.target).second && is_in_kafka(sink.table) &&
        option(sink.table, "delivery") != "at_least_once") {
      return unsupported(
          "two queries that write to the same topic with exactly-once delivery. Combine them with "
          "UNION ALL");
    }
    return define_sink(sink, query.plan, queries_);
  }

  // Flink translates the inserts in order, so each bridge is written before it is read.
  Status add_statements() {
    add_functions();
    FlinkStatements sources;
    for (const std::string& name : sources_) {
      RETURN_IF_ERROR(define_source(context_of(name, source_part(name)), combined_query_, sources));
    }
    std::string inserts;
    for (const FlinkStatements* const part : {&sources, &queries_}) {
      std::ranges::copy(part->definitions, std::back_inserter(result_.statements));
      for (const std::string& insert : part->inserts) {
        inserts += insert + ";\n";
      }
    }
    result_.statements.push_back(str_format("EXECUTE STATEMENT SET BEGIN\n{}END", inserts));
    result_.layout.fingerprint =
        crc32c(sources.queries + queries_.queries + result_.layout.sql_state_name());
    return Status::success();
  }

  // Fixed tables and Python functions travel in the job's parameters, from which
  // flink/java/Lookup.java and flink/java/PythonProcess.java load them.
  void add_functions() {
    for (const auto& [name, java_class] : kJavaFunctions) {
      result_.statements.push_back(str_format("CREATE TEMPORARY SYSTEM FUNCTION {} AS {}",
                                              flink_identifier(name),
                                              flink_string("quorate.flink." + java_class)));
    }
    for (const auto& [name, value] : parameters_) {
      add_item(result_.settings["pipeline.global-job-parameters"],
               str_format("{}:{}", name, base64_encode(value)));
    }
  }

  // Flink has one TTL for all state of a job.
  Status add_state_ttl() {
    std::set<kernel::Time> ttls;
    for (const std::string& name : sources_) {
      ttls.insert(plan_.tables().at(name).state_ttl);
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
        str_format("{} ms", (*ttls.rbegin() + combined_query_.window_delay + 999) / 1'000);
    return Status::success();
  }

  const JobPlan& plan_;
  const TranslationOptions& options_;
  std::set<std::string> sources_;
  std::map<std::string, std::string> parameters_;
  size_t query_count_ = 0;
  kernel::Time views_delay_ = 0;       // the time by which all views together can delay a row
  kernel::FlinkQuery combined_query_;  // the properties of all queries together
  FlinkStatements queries_;
  TranslatedJob result_;
};

}  // namespace

Result<TranslatedJob> translate(const std::vector<SqlScript>& scripts,
                                const TranslationOptions& options) {
  auto engine = kernel::Engine::open();
  RETURN_IF_ERROR(engine);
  (*engine)->enable_validation_mode();
  (*engine)->translate_for_flink();
  Activity activity;
  JobPlan plan(
      {.scripts = scripts, .output = OutputMode::kReject, .drop_state = options.drop_state},
      activity);
  RETURN_IF_ERROR(plan.load(std::move(*engine)));
  if (plan.engine().has_stopped_checking()) {
    return unsupported("statements that use a worker's local files or DuckDB extensions");
  }
  auto job = FlinkTranslation(plan, options).run();
  if (job.ok() && options.inspect) {
    RETURN_IF_ERROR(options.inspect(plan.statements()));
  }
  return job;
}

}  // namespace quorate::stream::flink
