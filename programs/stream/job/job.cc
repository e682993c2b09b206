// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/job/job.h"

#include <algorithm>
#include <cstdint>
#include <functional>
#include <numeric>
#include <thread>
#include <tuple>
#include <utility>
#include <vector>

#include "base/assert.h"
#include "base/codec.h"
#include "programs/stream/connectors/clock.h"
#include "programs/stream/connectors/kafka/sink.h"
#include "programs/stream/connectors/kafka/source.h"
#include "programs/stream/connectors/options.h"
#include "programs/stream/connectors/rotating_sink.h"
#include "programs/stream/connectors/table_query.h"
#include "programs/stream/connectors/table_sink.h"
#include "programs/stream/plan/hints.h"
#include "programs/stream/plan/plan_windows.h"
#include "programs/stream/plan/updates.h"

namespace quorate::stream {
namespace {

constexpr const char* kScriptChangedHint =
    "Undo the change, or start over: empty the sinks, and submit the script under a new name, "
    "without --from (for `run`, use a new folder of checkpoints)";

constexpr const char* kAtLeastOnceSuffix = " at least once";

using Kind = kernel::Statement::Kind;

// The job closes a large window in steps, so that it can read input in between. After each step, it
// reads input for this many times as long as the step took.
constexpr int kEmitPauseFactor = 4;

bool reads_table(const kernel::Statement& query, const std::string& table) {
  return query.kind == Kind::kQuery &&
         std::ranges::any_of(query.plan.nodes, [&table](const kernel::PlanNode& node) {
           return node.table == table || node.table == kernel::late_table(table) ||
                  node.table == kernel::skipped_table(table);
         });
}

}  // namespace

Result<std::unique_ptr<Job>> Job::make(const std::vector<SqlScript>& scripts, OutputMode output,
                                       ClusterConnector* cluster,
                                       std::unique_ptr<kernel::Engine> engine,
                                       const ResourceLimits& resources) {
  auto job = std::make_unique<Job>();
  job->stall_detector_ = std::make_shared<StallDetector>();
  job->output_mode_ = output;
  job->cluster_ = cluster;
  job->resources_ = resources;
  RETURN_IF_ERROR(job->load(scripts, std::move(engine)));
  return job;
}

Status Job::load(const std::vector<SqlScript>& scripts, std::unique_ptr<kernel::Engine> engine) {
  if (engine == nullptr) {
    auto opened = kernel::Engine::open();
    RETURN_IF_ERROR(opened);
    engine = std::move(*opened);
  }
  engine_ = std::move(engine);
  activity_ = &stall_detector_->add_activity();
  functions_ = std::make_unique<UdfEvaluator>(resources_.python, cluster_, *activity_);
  RETURN_IF_ERROR(engine_->set_external_functions(*functions_));
  if (resources_.memory_bytes > 0) {
    RETURN_IF_ERROR(engine_->set_memory_limit(resources_.memory_bytes));
  }
  scripts_ = scripts;
  if (output_mode_ != OutputMode::kValidateOnly) {
    engine_->set_bounded_predicate(is_fully_available);
  }
  for (const SqlScript& script : scripts) {
    auto statements = engine_->read(script.name, script.text);
    if (const std::string hint = syntax_hint(statements.status().message()); !hint.empty()) {
      return statements.status().with_message(statements.status().message() + "\n" + hint);
    }
    RETURN_IF_ERROR(statements);
    size_t position = 0;
    for (kernel::Statement& statement : *statements) {
      Status status = check_statement(statement);
      if (status.ok()) {
        status = claim_files(statement);
      }
      if (status.ok()) {
        status = prepare_output(statement);
      }
      if (!status.ok()) {
        return status.with_message(
            kernel::format_script_error(status.message(), script.name, script.text, position));
      }
      if (statement.kind == Kind::kTable) {
        tables_[statement.table.name] = statement.table;
      }
      position += statement.text.size();
      statements_.push_back(std::move(statement));
    }
  }
  if (!engine_->has_stopped_checking()) {
    RETURN_IF_ERROR(check_unused_options());
  }
  return Status::success();
}

Status Job::check_unused_options() const {
  for (const auto& [name, table] : tables_) {
    bool is_read = false;
    bool is_written = false;
    for (const kernel::Statement& statement : statements_) {
      is_read = is_read || reads_table(statement, name);
      is_written = is_written || (statement.kind == Kind::kQuery && statement.target == name);
    }
    RETURN_IF_ERROR(check_option_scopes(table, is_read, is_written));
    if (table.is_view && !is_read) {
      return Status(Code::kInvalidArgument,
                    "no query reads the materialized view " + name +
                        ". To store its rows, add a connector: WITH (connector = 'keys')");
    }
  }
  return Status::success();
}

Status Job::check_statement(const kernel::Statement& statement) const {
  if (statement.kind == Kind::kQuery && statement.target.empty() &&
      output_mode_ == OutputMode::kReject) {
    return Status(Code::kInvalidArgument,
                  "a job in a cluster has no standard output: use INSERT INTO a table");
  }
  if (const std::string reason = no_output_reason(statement, statements_);
      !reason.empty() && output_mode_ == OutputMode::kReject) {
    return Status(Code::kInvalidArgument, reason);
  }
  if (statement.kind != Kind::kTable) {
    return Status::success();
  }
  if (tables_.contains(statement.table.name)) {
    return Status(Code::kInvalidArgument,
                  "table " + statement.table.name + " already exists, and cannot be redefined");
  }
  if (statement.table.is_view) {
    return Status::success();
  }
  RETURN_IF_ERROR(check_options(statement.table));
  RETURN_IF_ERROR(check_expressions(*engine_, statement.table));
  return check_table_access(statement.table);
}

Status Job::claim_files(const kernel::Statement& query) {
  const auto claim = [this](const std::string& name, bool is_written) {
    const auto table = tables_.find(name);
    if (table == tables_.end() || table->second.is_view) {
      return Status::success();
    }
    return claims_.claim(table->second, is_written);
  };
  if (query.kind != Kind::kQuery) {
    return Status::success();
  }
  RETURN_IF_ERROR(claim(query.target, true));
  for (const kernel::PlanNode& node : query.plan.nodes) {
    RETURN_IF_ERROR(claim(node.table, false));
  }
  return Status::success();
}

// Fails if this job cannot access the table. A local job needs --cluster for a table that is stored
// in a cluster, and a job in a cluster cannot use standard input or output.
Status Job::check_table_access(const kernel::ConnectorTable& table) const {
  if (is_in_cluster(table) && cluster_ == nullptr && output_mode_ != OutputMode::kReject) {
    return Status(
        Code::kInvalidArgument,
        "table " + table.name + " is stored in a cluster: specify its address with --cluster");
  }
  const std::string connector = option(table, "connector");
  if (output_mode_ == OutputMode::kReject && (connector == "stdin" || connector == "stdout")) {
    return Status(Code::kInvalidArgument,
                  "table " + table.name + ": a job in a cluster cannot use " + connector);
  }
  return Status::success();
}

Result<std::unique_ptr<Sink>> Job::make_sink(const kernel::Statement& query, bool is_resumed) {
  const auto& columns = query.plan.columns;
  if (output_mode_ == OutputMode::kDiscard || query.plan.is_view) {
    return std::unique_ptr<Sink>(std::make_unique<NullSink>());
  }
  if (query.target.empty()) {
    if (output_mode_ == OutputMode::kTable) {
      return make_table_sink(*engine_, columns, standard_output());
    }
    return make_line_sink(*engine_, columns, LineFormat::kJson, {standard_output()});
  }
  const kernel::ConnectorTable& table = tables_.at(query.target);
  const auto attempt = cluster_ && !assignment_ ? cluster_->attempt() : std::nullopt;
  if (is_in_kafka(table)) {
    return kafka::open_sink(*engine_, table, columns,
                            {attempt ? attempt->submission : "", assignment_.has_value()});
  }
  if (is_in_cluster(table)) {
    return cluster_->open_sink(*engine_, table, columns);
  }
  if (table.rotation_period > 0) {
    return open_rotating_sink(*engine_, table, columns, attempt);
  }
  // A reader thread's sink only buffers rows for the main job, so it must not truncate the file.
  auto output = open_output(table, is_resumed || assignment_, attempt);
  RETURN_IF_ERROR(output);
  return make_line_sink(*engine_, columns, line_format_of(table, !assignment_), std::move(*output));
}

// All queries into a table share one sink, because two sinks would overwrite each other.
Result<std::shared_ptr<Sink>> Job::get_or_make_sink(const kernel::Statement& query,
                                                    bool is_resumed) {
  const auto existing =
      std::find_if(queries_.begin(), queries_.end(), [&query](const ActiveQuery& active_query) {
        return !query.target.empty() && active_query.statement->target == query.target;
      });
  if (existing != queries_.end()) {
    return existing->sink;
  }
  auto sink = make_sink(query, is_resumed);
  RETURN_IF_ERROR(sink);
  if (checkpointer_ || assignment_) {
    (*sink)->buffer_until_checkpoint();
  }
  (*sink)->track_activity(activity_->add_step("the sink " + query.target));
  return std::shared_ptr<Sink>(std::move(*sink));
}

Status Job::start(bool is_resumed) {
  is_resumed_ = is_resumed;
  for (const kernel::Statement& statement : statements_) {
    if (statement.kind == Kind::kExplain && !assignment_) {
      RETURN_IF_ERROR(standard_output()(describe_query(statement)));
    }
    if (statement.kind != Kind::kQuery) {
      continue;
    }
    auto sink = get_or_make_sink(statement, is_resumed);
    RETURN_IF_ERROR(with_table_name(statement.target, sink.status()));
    Time granularity = 0;  // all windows over this materialized view end at multiples of this
    for (const kernel::WindowSpec& window : windows_of(statement)) {
      granularity = statement.plan.is_view ? std::gcd(granularity, window.slide) : 0;
    }
    auto graph = std::make_unique<OperatorGraph>(statement.plan, **sink, granularity);
    RETURN_IF_ERROR(connect_sources(statement, *graph));
    queries_.push_back({&statement, &statement.plan, std::move(*sink), std::move(graph)});
    step_metrics_.add_plan(statement.plan, statement.target, functions_->step_names());
    for (size_t node = 0; node < statement.plan.nodes.size(); ++node) {
      const std::string& name = step_metrics_.name_of(queries_.size() - 1, node);
      queries_.back().graph->track_activity(node, activity_->add_step("the step " + name));
    }
    has_transactional_sink_ |=
        !statement.plan.is_view && !kind_of_sink(queries_.back()).ends_with(kAtLeastOnceSuffix);
  }
  idle_tables_ = IdleTables(statements_);
  if (reader_count_ > 1) {
    return Status::success();
  }
  return open_dispatchers();
}

Status Job::open_dispatchers() {
  const auto source_of =
      [this](const kernel::ConnectorTable& table) -> Result<std::unique_ptr<Source>> {
    if (is_in_cluster(table)) {
      return cluster_->open_source(*engine_, table);
    }
    if (is_in_kafka(table)) {
      return kafka::open_source(*engine_, table);
    }
    return open_source(*engine_, table);
  };
  size_t unsplit_source_index = 0;
  for (auto& [name, dispatcher] : dispatchers_) {
    const kernel::ConnectorTable& table = tables_.at(name);
    auto source = source_of(table);
    RETURN_IF_ERROR(with_table_name(name, source.status()));
    if (assignment_ && !(*source)->assign(*assignment_) &&
        !assignment_->owns(unsplit_source_index++)) {
      // This source cannot be split between reader threads, and another thread reads all of it.
      continue;
    }
    dispatcher.open(std::move(*source), table);
    dispatcher.track_activity(name, *activity_, stall_detector_->add_activity());
    if (functions_->concurrency() > 0) {
      dispatcher.adapt_batch_size(0, {}, functions_->concurrency());
    }
    if (checkpointer_ || assignment_) {
      // Fail early if the source cannot be replayed from a checkpoint.
      RETURN_IF_ERROR(with_table_name(name, dispatcher.save().status()));
    }
  }
  return Status::success();
}

Status Job::check_source_starts() const {
  for (const auto& [name, dispatcher] : dispatchers_) {
    if (dispatcher.has_source()) {
      RETURN_IF_ERROR(with_table_name(name, dispatcher.source().check_start()));
    }
  }
  return Status::success();
}

const Job::ActiveQuery* Job::running_view(const std::string& name) const {
  const auto found = std::ranges::find_if(queries_, [&name](const ActiveQuery& query) {
    return query.plan->is_view && query.statement->target == name;
  });
  return found == queries_.end() ? nullptr : &*found;
}

std::vector<kernel::WindowSpec> Job::windows_of(const kernel::Statement& query) const {
  std::vector<kernel::WindowSpec> windows = timed_windows(query.plan);
  for (const kernel::Statement& other : statements_) {
    if (query.plan.is_view && &other > &query && reads_table(other, query.target)) {
      std::ranges::copy(windows_of(other), std::back_inserter(windows));
    }
  }
  return windows;
}

Status Job::connect_sources(const kernel::Statement& query, const OperatorGraph& graph) {
  const std::vector<kernel::WindowSpec> windows = windows_of(query);
  for (const kernel::PlanNode& node : query.plan.nodes) {
    if (node.kind != kernel::PlanNode::Kind::kSource) {
      continue;
    }
    Operator& target = *graph.source(node.table);
    if (const ActiveQuery* const view = running_view(node.table)) {
      view->graph->connect_output(target);
      continue;
    }
    if (tables_.contains(node.table)) {
      dispatchers_[node.table].add_target(target, windows, query.location);
      continue;
    }
    for (const auto& [name, table] : tables_) {
      if (kernel::late_table(name) == node.table) {
        dispatchers_[name].add_late_target(target, query.location);
      } else if (kernel::skipped_table(name) == node.table) {
        dispatchers_[name].add_skipped_target(target, query.location);
      }
    }
  }
  return Status::success();
}

Status Job::run() {
  RETURN_IF_ERROR(functions_->start());
  std::optional<StoredCheckpoint> checkpoint;
  if (checkpointer_) {
    auto newest = checkpointer_->newest();
    RETURN_IF_ERROR(newest);
    checkpoint = std::move(*newest);
  }
  if (has_table_versions()) {
    RETURN_IF_ERROR(check_table_versions(checkpoint));
  }
  RETURN_IF_ERROR(start(checkpoint.has_value()));
  if (has_table_versions() &&
      !checkpointer_) {  // without checkpoints, the sinks may write at any time
    (void)save_table_versions();
    RETURN_IF_ERROR(cluster_->publish_table_versions());
  }
  if (checkpoint) {
    RETURN_IF_ERROR(restore(*checkpoint));
  }
  RETURN_IF_ERROR(check_source_starts());
  for (const ActiveQuery& query : queries_) {
    RETURN_IF_ERROR(query.with_location(query.graph->run_static_queries()));
  }
  return explain_out_of_memory(reader_count_ > 1 ? read_in_parallel() : read_all());
}

Status Job::read_all() {
  while (true) {
    SourceDispatcher* const next = next_dispatcher();
    if (next == nullptr || has_reached_limits()) {
      return finish();
    }
    RETURN_IF_ERROR(emit_pending_output(&next->source()));
    if (!next->source().is_ready()) {
      RETURN_IF_ERROR(flush_deferred());
    }
    if (!has_reached_limits()) {
      RETURN_IF_ERROR(read_batch(*next));
      RETURN_IF_ERROR(advance_idle_tables());
    }
    RETURN_IF_ERROR(run_mini_batch(false));
    if (checkpointer_) {
      RETURN_IF_ERROR(maybe_checkpoint(false));
    } else {
      RETURN_IF_ERROR(flush());
    }
  }
}

Status Job::read_batch(SourceDispatcher& dispatcher) {
  const uint64_t rows_before = dispatcher.rows();
  const auto udf_time_before = functions_->per_row_time();
  const Time read_at = clock_time();
  RETURN_IF_ERROR(dispatcher.read());
  const Time sent_at = dispatcher.source().take_send_time().value_or(read_at);
  if (const uint64_t rows = dispatcher.rows() - rows_before; rows > 0) {
    latency_.add({sent_at, rows});
    if (functions_->concurrency() > 0) {
      dispatcher.adapt_batch_size(rows, functions_->per_row_time() - udf_time_before,
                                  functions_->concurrency());
    }
  }
  return Status::success();
}

Status Job::advance_idle_tables() {
  if (idle_tables_.empty()) {
    return Status::success();
  }
  IdleTables::Watermarks watermarks;
  for (const auto& [name, dispatcher] : dispatchers_) {
    watermarks[name] = dispatcher.input_watermark();
  }
  for (const auto& [name, time] :
       idle_tables_.advance(watermarks, std::chrono::steady_clock::now())) {
    RETURN_IF_ERROR(dispatchers_.at(name).advance_watermark(time));
  }
  return Status::success();
}

// Chooses the input table (feed) to read next. Among the feeds with rows available, the lowest
// watermark goes first, because windows cannot close until that watermark advances. A feed without
// an event time is treated as tied for the lowest watermark, and tied feeds take turns. If no feed
// has rows, all are polled in turn, because a source advances its watermark only when it is read.
SourceDispatcher* Job::next_dispatcher() {
  Time lowest_watermark = kernel::kEndOfTime;
  for (const auto& [name, dispatcher] : dispatchers_) {
    const bool has_time = dispatcher.read_watermark() != kernel::kBeginOfTime;
    if (dispatcher.has_source() && !dispatcher.has_ended() && has_time &&
        dispatcher.source().is_ready()) {
      lowest_watermark = std::min(lowest_watermark, dispatcher.read_watermark());
    }
  }
  SourceDispatcher* next = nullptr;
  const auto priority = [lowest_watermark](const SourceDispatcher& dispatcher) {
    const bool is_ready = dispatcher.source().is_ready();
    const Time watermark = dispatcher.read_watermark() == kernel::kBeginOfTime
                               ? lowest_watermark
                               : dispatcher.read_watermark();
    return std::tuple(!is_ready, is_ready ? watermark : kernel::kBeginOfTime,
                      dispatcher.source().may_block(), dispatcher.last_read_sequence());
  };
  for (auto& [name, dispatcher] : dispatchers_) {
    if (dispatcher.has_source() && !dispatcher.has_ended() &&
        (next == nullptr || priority(dispatcher) < priority(*next))) {
      next = &dispatcher;
    }
  }
  if (next != nullptr) {
    next->set_last_read_sequence(++read_sequence_);
  }
  return next;
}

Status Job::finish() {
  if (checkpointer_) {
    RETURN_IF_ERROR(maybe_checkpoint(true));
  } else {
    RETURN_IF_ERROR(flush());
  }
  for (const ActiveQuery& query : queries_) {
    RETURN_IF_ERROR(query.call_sink([&] { return query.sink->finish(); }));
  }
  measure_latency();
  return Status::success();
}

Status Job::emit_pending_output(const Source* source) {
  using Clock = std::chrono::steady_clock;
  const auto is_busy = [source] { return source != nullptr && source->is_ready(); };
  for (const ActiveQuery& query : queries_) {
    while (query.graph->has_pending_output()) {
      const Clock::time_point begin = Clock::now();
      if (is_busy() && begin < next_emit_at_) {
        break;
      }
      RETURN_IF_ERROR(query.with_location(query.graph->emit_pending_output()));
      const Clock::time_point end = Clock::now();
      next_emit_at_ = end + kEmitPauseFactor * (end - begin);
    }
  }
  return Status::success();
}

Status Job::flush_deferred() {
  for (const ActiveQuery& query : queries_) {
    RETURN_IF_ERROR(query.with_location(query.graph->flush_deferred()));
  }
  RETURN_IF_ERROR(run_mini_batch(!checkpointer_ && reader_count_ == 1));
  return flush();
}

size_t Job::buffered_bytes() const {
  size_t buffered = 0;
  for (const ActiveQuery& query : queries_) {
    buffered += query.sink->buffered_bytes();
  }
  return buffered;
}

bool Job::has_ended() const {
  return std::all_of(dispatchers_.begin(), dispatchers_.end(),
                     [](const auto& dispatcher) { return dispatcher.second.has_ended(); });
}

Status Job::flush() {
  const bool ended = has_ended();
  for (ActiveQuery& query : queries_) {
    if (!ended && query.sink->wants_preview()) {
      RETURN_IF_ERROR(preview(query));
    }
    RETURN_IF_ERROR(query.call_sink([&] { return query.sink->flush(); }));
  }
  return Status::success();
}

// Shows an interim result of a query that emits rows only when its input ends. The end of input is
// signalled to a copy of the query's operators, so that the query itself can continue.
Status Job::preview(ActiveQuery& query) {
  const auto& nodes = query.plan->nodes;
  if (std::none_of(nodes.begin(), nodes.end(), waits_for_end) || query.plan->is_updating()) {
    return Status::success();
  }
  const auto state = query.graph->save(SnapshotScope::kAll);
  RETURN_IF_ERROR(state);
  query.sink->begin_preview();
  OperatorGraph copy(*query.plan, *query.sink);
  RETURN_IF_ERROR(copy.restore({*state}));
  RETURN_IF_ERROR(copy.end_inputs());
  query.sink->end_preview();
  return Status::success();
}

std::string Job::explain() const {
  std::string text;
  for (const kernel::Statement& statement : statements_) {
    text += statement.plan.nodes.empty() ? "" : describe_query(statement);
  }
  return text;
}

std::vector<std::string> Job::no_output_warnings() const {
  std::vector<std::string> warnings;
  for (const kernel::Statement& statement : statements_) {
    if (const std::string reason = no_output_reason(statement, statements_); !reason.empty()) {
      warnings.push_back(statement.location + ": " + reason);
    }
  }
  return warnings;
}

DroppedRowCounts Job::dropped_rows() const {
  DroppedRowCounts dropped;
  for (const ActiveQuery& query : queries_) {
    dropped.late += query.graph->late_rows();
    dropped.null_time += query.graph->null_time_rows();
  }
  for (const auto& [name, dispatcher] : dispatchers_) {
    dropped.skipped += dispatcher.skipped_lines();
  }
  for (const auto& [function, calls] : functions_->failures()) {
    dropped.skipped += calls;
  }
  return dropped;
}

std::vector<std::string> Job::final_warnings() const {
  std::vector<std::string> warnings;
  const auto [late, null_time, skipped] = dropped_rows();
  if (late > 0) {
    warnings.push_back(std::to_string(late) + " rows came after their window was closed");
  }
  if (null_time > 0) {
    warnings.push_back(std::to_string(null_time) +
                       " rows are in no window, because their event time is NULL or infinite");
  }
  for (const auto& [function, calls] : functions_->failures()) {
    warnings.push_back(std::to_string(calls) + " calls of " + function +
                       " failed and returned NULL");
  }
  for (const auto& [name, dispatcher] : dispatchers_) {
    if (dispatcher.skipped_lines() > 0) {
      warnings.push_back(std::to_string(dispatcher.skipped_lines()) + " lines of " + name +
                         " could not be read");
    }
    // Warn about columns that appeared in no input line: their names are probably misspelled. A
    // resumed job skips the warning, because the columns may have appeared before the restart.
    if (!is_resumed_ && dispatcher.has_source() && dispatcher.rows() > 0) {
      for (const std::string& column : dispatcher.source().missing_columns()) {
        warnings.push_back("the column " + column + " of " + name +
                           " is always NULL, because no line has such a field");
      }
    }
  }
  return warnings;
}

GeneratorStats Job::generator_stats() const {
  GeneratorStats total;
  for (const auto& [name, dispatcher] : dispatchers_) {
    if (const GeneratorStats* const stats =
            dispatcher.has_source() ? dispatcher.source().generator_stats() : nullptr) {
      total.cpu_time += stats->cpu_time;
      total.latencies.merge(stats->latencies);
    }
  }
  return total;
}

uint64_t Job::rows_read() const {
  uint64_t rows = 0;
  for (const auto& [name, dispatcher] : dispatchers_) {
    rows += dispatcher.rows();
  }
  return rows;
}

namespace {

std::string signature_of(const kernel::ConnectorTable& table) {
  std::string text;
  for (const kernel::ColumnSpec& column : table.columns) {
    text += column.name + ' ' + column.type + ' ';
  }
  for (const auto& [option, value] : table.options) {
    text += may_change_on_resume(option) ? "" : option + '=' + value + ' ';
  }
  for (const kernel::ComputedColumn& column : table.computed_columns) {
    text += column.name + " AS " + column.expression + ' ';
  }
  for (const std::string& column : table.key) {
    text += "key " + column + ' ';
  }
  text += table.arrival_column.empty() ? "" : table.arrival_column + " AS _arrival ";
  return text + "by " + table.event_time;
}

// Returns true if the plan node keeps state. A query with such a node can be restored from a
// checkpoint only if the query is unchanged (see append_signature()).
bool keeps_state(const kernel::PlanNode& node) {
  switch (node.kind) {
    case kernel::PlanNode::Kind::kSource:
    case kernel::PlanNode::Kind::kMap:
    case kernel::PlanNode::Kind::kExpandPanes:
    case kernel::PlanNode::Kind::kUnion:
    case kernel::PlanNode::Kind::kDropNullTime:
    case kernel::PlanNode::Kind::kCheckUnique:
    case kernel::PlanNode::Kind::kLookup: return false;
    default: return true;
  }
}

}  // namespace

// Appends a description (the "shape") of the plan and of the materialized views that it reads.
// Checkpoints store the shape, so that a restart can detect an edited query. Returns true if the
// plan or any of those views keeps state.
bool Job::append_signature(const kernel::Plan& plan, std::string& text) const {
  bool has_state = false;
  for (const kernel::PlanNode& node : plan.nodes) {
    text += std::to_string(static_cast<int>(node.kind)) + node.text;
    for (const size_t input : node.inputs) {
      text += ' ' + std::to_string(input);
    }
    text += '\n';
    const ActiveQuery* const view = running_view(node.table);
    const bool view_has_state = view != nullptr && append_signature(*view->plan, text);
    has_state = has_state || view_has_state || keeps_state(node);
  }
  return has_state;
}

// Returns a description of the query, which must be unchanged for its saved state to be restored.
// It is "" for a stateless query, which may therefore be edited freely between restarts.
std::string Job::query_signature(const ActiveQuery& query) const {
  std::string text;
  return append_signature(*query.plan, text) ? text : "";
}

// Names the type of the query's sink, which determines the format of its rows in a checkpoint.
std::string Job::kind_of_sink(const ActiveQuery& query) const {
  const auto found = tables_.find(query.statement->target);
  if (found == tables_.end()) {
    return "";
  }
  const kernel::ConnectorTable& table = found->second;
  return option(table, "connector") + (table.rotation_period > 0 ? " rotating" : "") +
         (option(table, "delivery") == "at_least_once" ? kAtLeastOnceSuffix : "");
}

// Captures everything that belongs to the checkpoint. The returned function serializes the state
// while the job continues.
Result<Checkpointer::Serializer> Job::save() {
  std::string bytes;
  Writer writer(bytes);
  writer.u8(CheckpointImage::kVersion);
  writer.bytes(kernel::engine_version());
  writer.varint(dispatchers_.size() + 1);
  // Job-wide data is encoded as a source with an empty name: the wall clock time, and the versions
  // of the tables that the job changes, which reveal an outdated checkpoint
  // (connectors/cluster/table_version_guard.h).
  writer.bytes("");
  writer.bytes(has_table_versions() ? save_table_versions() : "");
  writer.varint(sizeof(uint64_t));
  writer.u64(static_cast<uint64_t>(clock_time()));
  for (const auto& [table, dispatcher] : dispatchers_) {
    const auto state = dispatcher.save();
    RETURN_IF_ERROR(state);
    writer.bytes(table);
    writer.bytes(signature_of(tables_.at(table)));
    writer.bytes(*state);
  }
  const SnapshotScope scope = chain_.next_scope();
  std::vector<kernel::SnapshotSerializer> states;
  writer.varint(queries_.size());
  for (const ActiveQuery& query : queries_) {
    auto state = query.graph->snapshot(scope);
    RETURN_IF_ERROR(state);
    states.push_back(std::move(*state));
    const auto rows = query.sink->step().run([&] { return query.sink->seal(); });
    RETURN_IF_ERROR(rows);
    RETURN_IF_ERROR(query.call_sink([&] { return query.sink->reserve(*rows); }));
    writer.bytes(query.statement->target);
    writer.bytes(kind_of_sink(query));
    writer.bytes(query_signature(query));
    writer.bytes(*rows);
  }
  ASSERT(checkpoint_header_ == nullptr, "the sinks have got the rows of the previous checkpoint");
  latency_.on_barrier();
  checkpoint_header_ = std::make_shared<const std::string>(std::move(bytes));
  return Checkpointer::Serializer([this, scope, states = std::move(states),
                                   header = checkpoint_header_](StoredCheckpoint& checkpoint) {
    std::string encoded_states;
    for (const kernel::SnapshotSerializer& serialize : states) {
      const auto state = serialize();
      RETURN_IF_ERROR(state);
      encoded_states.reserve(encoded_states.size() + state->size() + 10);
      Writer(encoded_states).bytes(*state);
    }
    const std::string state_log = chain_.add(scope, std::move(encoded_states), checkpoint.name);
    checkpoint.bytes.reserve(header->size() + state_log.size());
    checkpoint.bytes.append(*header).append(state_log);
    return Status::success();
  });
}

// Tables and queries that are new in the script start empty. The state of removed ones is dropped.
Status Job::restore(const StoredCheckpoint& checkpoint) {
  const auto image = CheckpointImage::read(checkpoint.bytes);
  RETURN_IF_ERROR(image);
  if (image->engine_version != kernel::engine_version()) {
    return Status(Code::kPreconditionFailed,
                  "the checkpoint was written with DuckDB " + std::string(image->engine_version) +
                      ", and this engine has " + kernel::engine_version() +
                      ". Start the job without the checkpoint, or use the release that wrote it");
  }
  const auto added_source = std::ranges::find_if(dispatchers_, [&](const auto& dispatcher) {
    return std::ranges::count(image->sources, dispatcher.first,
                              &CheckpointImage::SavedSource::table) == 0;
  });
  for (const CheckpointImage::SavedSource& source : image->sources) {
    const std::string name(source.table);
    const auto dispatcher = dispatchers_.find(name);
    if (dispatcher == dispatchers_.end() && added_source != dispatchers_.end()) {
      return Status(Code::kPreconditionFailed,
                    "the source " + name + " was removed from the script, and " +
                        added_source->first +
                        " was added. If this is a rename, the rows would be read twice. " +
                        kScriptChangedHint);
    }
    if (dispatcher == dispatchers_.end()) {
      continue;
    }
    if (signature_of(tables_.at(name)) != source.signature) {
      return Status(
          Code::kPreconditionFailed,
          "the table " + name +
              " has changed since the checkpoint, so its saved position cannot be used. " +
              kScriptChangedHint);
    }
    RETURN_IF_ERROR(dispatcher->second.restore(source.state));
    RETURN_IF_ERROR(dispatcher->second.release(source.state));
    rows_at_checkpoint_[name] = dispatcher->second.rows();
  }
  return restore_queries(checkpoint, *image);
}

Status Job::restore_queries(const StoredCheckpoint& checkpoint, const CheckpointImage& image) {
  const auto read = [&](const std::string& name) -> Result<std::string> {
    const auto bytes = checkpoint.read_file(name);
    RETURN_IF_ERROR(bytes);
    const auto file_image = CheckpointImage::read(*bytes);
    RETURN_IF_ERROR(file_image);
    return std::string(file_image->state_log);
  };
  const auto states = chain_.restore(image.state_log, checkpoint.name, read);
  RETURN_IF_ERROR(states);
  std::vector<Reader> readers(states->begin(), states->end());
  std::vector<const ActiveQuery*> restored;
  for (const CheckpointImage::SavedQuery& query : image.queries) {
    std::vector<std::string_view> query_states;
    for (Reader& reader : readers) {
      query_states.push_back(reader.bytes());
    }
    const auto found = find_query(query.target, query.signature, restored);
    RETURN_IF_ERROR(found);
    restored.push_back(*found);
    if (*found != nullptr && kind_of_sink(**found) != query.sink_kind) {
      return Status(Code::kPreconditionFailed,
                    "the table " + std::string(query.target) +
                        " has changed its connector, delivery or rotation since the checkpoint, so "
                        "its saved rows cannot be written. " +
                        kScriptChangedHint);
    }
    if (*found != nullptr) {
      // Do not restore the operators of a stateless query (one with an empty `signature`). Such a
      // query may be edited between runs, so the saved watermarks may belong to different
      // operators.
      if (!query.signature.empty()) {
        RETURN_IF_ERROR((*found)->graph->restore(query_states));
      }
      RETURN_IF_ERROR((*found)->sink->resume(query.sink_rows));
      // Rows reach the sink only after their checkpoint, so a crash may have left them unwritten.
      const auto table = tables_.find(std::string(query.target));
      const auto if_unconfirmed =
          table == tables_.end() ? "" : option(table->second, "if_unconfirmed");
      const auto age = clock_time() - static_cast<int64_t>(image.taken_at);
      RETURN_IF_ERROR((*found)->call_sink([&] {
        return commit_restored_rows(*(*found)->sink, query.sink_rows, age, if_unconfirmed);
      }));
    }
  }
  RETURN_IF_ERROR(check_new_queries(restored));
  // An incremental checkpoint builds on the restored files. Force a full checkpoint, by resetting
  // chain_, if the list of queries has changed or the job started from another job's checkpoint.
  const bool has_same_queries = std::equal(
      queries_.begin(), queries_.end(), restored.begin(), restored.end(),
      [](const ActiveQuery& active_query, const ActiveQuery* old) { return &active_query == old; });
  if (!has_same_queries || checkpoint.is_from_other_job) {
    chain_ = CheckpointChain();
    return Status::success();
  }
  // Reset the operators' change tracking, by calling save() with SnapshotScope::kNothing. Otherwise
  // the next incremental checkpoint would treat all restored state as changed, and write it again.
  for (const ActiveQuery& query : queries_) {
    RETURN_IF_ERROR(query.graph->save(SnapshotScope::kNothing));
  }
  return Status::success();
}

// Fails if a query that was added since the checkpoint reads a restored materialized view that can
// retract rows. The query would receive retractions of rows that it has never seen.
Status Job::check_new_queries(const std::vector<const ActiveQuery*>& restored) const {
  for (const ActiveQuery& query : queries_) {
    for (const kernel::PlanNode& node : query.plan->nodes) {
      const ActiveQuery* const view = running_view(node.table);
      if (view != nullptr && view->plan->is_updating() &&
          std::ranges::count(restored, view) != std::ranges::count(restored, &query)) {
        return Status(Code::kPreconditionFailed,
                      "the materialized view " + node.table +
                          " emits updates, so the queries that read it must be the same as "
                          "at the checkpoint. " +
                          kScriptChangedHint);
      }
    }
  }
  return Status::success();
}

// Finds the query of the current script that corresponds to a query in the checkpoint. Returns null
// if no query writes to `target` any more. Fails if the query's description (`signature`) has
// changed.
Result<const Job::ActiveQuery*> Job::find_query(
    std::string_view target, std::string_view signature,
    const std::vector<const ActiveQuery*>& restored) const {
  bool has_target = false;
  for (const ActiveQuery& query : queries_) {
    if (query.statement->target == target &&
        std::find(restored.begin(), restored.end(), &query) == restored.end()) {
      has_target = true;
      if (query_signature(query) == signature) {
        return &query;
      }
    }
  }
  if (has_target) {
    return Status(Code::kPreconditionFailed,
                  "the query into " + (target.empty() ? "standard output" : std::string(target)) +
                      " has changed since the checkpoint, so its saved state cannot be used. " +
                      kScriptChangedHint);
  }
  return nullptr;
}

Status Job::export_state(const StoredCheckpoint& checkpoint, const std::string& directory) {
  // An export must not open any source. Pretend that the job has two reader threads, because
  // start() then leaves it to those threads to open the sources.
  reader_count_ = 2;
  RETURN_IF_ERROR(start(true));
  RETURN_IF_ERROR(restore(checkpoint));
  for (const ActiveQuery& query : queries_) {
    size_t number = 0;
    for (size_t node = 0; node < query.plan->nodes.size(); ++node) {
      for (size_t input = 0; input < query.plan->nodes[node].inputs.size(); ++input) {
        const std::string path =
            directory + "/" + query.statement->target + "-" + std::to_string(++number) + ".parquet";
        RETURN_IF_ERROR(
            engine_->write_files({.path = path}, [&](const kernel::BatchVisitor& visit) {
              return query.graph->export_rows(node, input, visit);
            }));
      }
    }
  }
  return Status::success();
}

Status Job::check_table_versions(const std::optional<StoredCheckpoint>& checkpoint) {
  const auto image = checkpoint ? CheckpointImage::read(checkpoint->bytes)
                                : Result<CheckpointImage>(CheckpointImage());
  RETURN_IF_ERROR(image);
  return cluster_->check_table_versions(statements_, image->table_versions);
}

std::string Job::save_table_versions() {
  std::vector<std::string> tables;
  for (const ActiveQuery& query : queries_) {
    if (!checkpointer_ || query.sink->buffered_bytes() > 0) {
      tables.push_back(query.statement->target);
    }
  }
  for (const auto& [table, dispatcher] : dispatchers_) {
    if (std::exchange(rows_at_checkpoint_[table], dispatcher.rows()) != dispatcher.rows()) {
      tables.push_back(table);
    }
  }
  return cluster_->save_table_versions(tables);
}

Status Job::commit_checkpoint() {
  if (has_table_versions()) {
    RETURN_IF_ERROR(cluster_->publish_table_versions());
  }
  const auto header = std::exchange(checkpoint_header_, nullptr);
  ASSERT(header != nullptr, "a checkpoint is committed once");
  const auto image = CheckpointImage::read(*header);
  ASSERT(image.ok() && image->queries.size() == queries_.size());
  latency_.on_commit();
  for (size_t i = 0; i < queries_.size(); ++i) {
    const ActiveQuery& query = queries_[i];
    RETURN_IF_ERROR(
        query.call_sink([&] { return query.sink->commit(image->queries[i].sink_rows); }));
  }
  for (const CheckpointImage::SavedSource& source : image->sources) {
    RETURN_IF_ERROR(dispatchers_.at(std::string(source.table)).release(source.state));
  }
  return Status::success();
}

// Drives the background compaction of checkpoint files: collects a finished result, and starts
// another compaction if one is due. A failed compaction is retried after the next checkpoint. If
// compactions keep failing, CheckpointChain eventually asks for a full checkpoint.
// REQUIRES: no checkpoint is being written, because the checkpoint thread modifies chain_.
void Job::start_compaction() {
  if (compaction_.valid()) {
    if (compaction_.wait_for(std::chrono::seconds(0)) != std::future_status::ready) {
      return;
    }
    if (const auto compacted = compaction_.get(); compacted.ok()) {
      chain_.record_compaction(compacted->name, compacted->bytes);
    }
  }
  if (chain_.needs_compaction() && chain_.next_scope() == SnapshotScope::kChanges) {
    compaction_ = std::async(std::launch::async,
                             [this, files = chain_.files()] { return compact_files(files); });
  }
}

Result<Job::CompactedCheckpoint> Job::compact_files(
    const std::vector<CheckpointName>& files) const {
  std::vector<std::string> states;
  // The compacted file must represent the same checkpoint as the last of `files`. So it gets a copy
  // of that last file's head, which holds the source positions and the sink rows.
  std::string header;
  for (const CheckpointName& file : files) {
    const auto bytes = checkpointer_->store().read(file.text());
    RETURN_IF_ERROR(bytes);
    const auto image = CheckpointImage::read(*bytes);
    RETURN_IF_ERROR(image);
    RETURN_IF_ERROR(CheckpointChain::read_states(image->state_log, states));
    header = bytes->substr(0, bytes->size() - image->state_log.size());
  }
  std::vector<Reader> readers(states.begin(), states.end());
  std::string state;
  for (const ActiveQuery& query : queries_) {
    std::vector<std::string_view> query_states;
    for (Reader& reader : readers) {
      query_states.push_back(reader.bytes());
    }
    const auto compacted = query.graph->compact_states(query_states);
    RETURN_IF_ERROR(compacted);
    Writer(state).bytes(*compacted);
  }
  states.clear();
  const CheckpointName name{.attempt = checkpointer_->store().attempt(),
                            .number = files.back().number,
                            .is_chain_file = true};
  RETURN_IF_ERROR(checkpointer_->store().write(
      name, CheckpointChain::encode_full_state(state, std::move(header))));
  return CompactedCheckpoint{name, state.size()};
}

// If a checkpoint has completed, writes its output rows to the sinks. Then begins the next
// checkpoint if one is due. Called between two batches, when no rows are in flight. If `is_last` is
// set, takes the job's final checkpoint and blocks until all output is written.
Status Job::maybe_checkpoint(bool is_last) {
  const size_t buffered = buffered_bytes();
  const bool is_full = buffered > checkpointer_->store().buffered_bytes_max();
  const auto begin = Checkpointer::Clock::now();
  // Backpressure: if the sinks buffer too much, block until the checkpoint in flight is complete.
  const auto completed = checkpointer_->poll_completed(is_last || is_full);
  RETURN_IF_ERROR(completed);
  if (*completed) {
    RETURN_IF_ERROR(commit_checkpoint());
  }
  load_meter_.add_blocked(Checkpointer::Clock::now() - begin);
  measure_latency();
  if (!is_last && !is_full && !checkpointer_->is_due(buffered > 0)) {
    return Status::success();
  }
  const bool must_wait =
      std::any_of(queries_.begin(), queries_.end(),
                  [](const ActiveQuery& query) { return query.graph->delays_checkpoint(); });
  if (must_wait && !is_last && !is_full && !checkpointer_->is_overdue()) {
    // Saving the state now would block, because a background thread is using an operator's state.
    // Postpone the checkpoint, and try again after the next batch.
    return Status::success();
  }
  RETURN_IF_ERROR(run_mini_batch(true));
  const auto started_at = Checkpointer::Clock::now();
  start_compaction();
  auto serializer = save();
  RETURN_IF_ERROR(serializer);
  StoredCheckpoint checkpoint{.name = checkpointer_->next_name(),
                              .rows = rows_read(),
                              .dropped_rows = dropped_rows(),
                              .load = load_metrics()};
  for (const auto& [table, dispatcher] : dispatchers_) {
    checkpoint.rows_by_source[table] = dispatcher.rows();
    const bool has_time = dispatcher.watermark() != kernel::kBeginOfTime && !dispatcher.has_ended();
    if (has_time &&
        (checkpoint.event_time == 0 || dispatcher.watermark() < checkpoint.event_time)) {
      checkpoint.event_time = dispatcher.watermark();
      checkpoint.slowest_table = table;
    }
  }
  checkpointer_->begin(std::move(checkpoint), std::move(*serializer), started_at);
  if (!is_last) {
    return Status::success();
  }
  RETURN_IF_ERROR(checkpointer_->poll_completed(true));
  return commit_checkpoint();
}

// The following code runs a job with several reader threads (see reader_pool.h).
namespace {

// How often the job collects the state of its readers. Each collection costs a reader about a
// millisecond.
constexpr auto kCollectInterval = std::chrono::milliseconds(20);
// Backpressure: a reader thread pauses once it has read this many rows that the main job has not
// collected, for example because the job is blocked by a sink.
constexpr uint64_t kRowsAheadMax = 1'000'000;
// The main job pauses for as long as its last round took, but that round may have been stalled.
constexpr auto kCollectPauseMax = std::chrono::seconds(1);

}  // namespace

// Job::ReaderThreadJob: each reader thread runs its own copy of the job, on its share of the input.
// The original job (the "main job") outlives all copies.
class Job::ReaderThreadJob final : public ReaderTask {
 public:
  static Result<std::unique_ptr<ReaderTask>> make(const Job& main_job,
                                                  const ReaderAssignment& assignment) {
    auto job = std::make_unique<Job>();
    job->stall_detector_ = main_job.stall_detector_;
    job->output_mode_ = main_job.output_mode_;
    job->cluster_ = main_job.cluster_;
    job->resources_ = main_job.resources_;
    RETURN_IF_ERROR(job->load(main_job.scripts_, nullptr));
    job->assignment_ = assignment;
    job->functions_->share_failure_counts(*main_job.functions_);
    RETURN_IF_ERROR(job->start(true));
    for (auto& [name, dispatcher] : job->dispatchers_) {
      const SourceDispatcher& main_dispatcher = main_job.dispatchers_.at(name);
      dispatcher.use_external_watermark();
      for (const std::string& position : main_dispatcher.positions()) {
        if (dispatcher.has_source()) {
          RETURN_IF_ERROR(dispatcher.source().resume(position));
        }
      }
      RETURN_IF_ERROR(advance_watermark(dispatcher, main_dispatcher.watermark()));
    }
    RETURN_IF_ERROR(job->check_source_starts());
    const size_t buffered_max =
        main_job.checkpointer_
            ? main_job.checkpointer_->store().buffered_bytes_max() / assignment.count
            : SIZE_MAX;
    return std::unique_ptr<ReaderTask>(
        std::make_unique<ReaderThreadJob>(std::move(job), buffered_max));
  }

  ReaderThreadJob(std::unique_ptr<Job> job, size_t buffered_max)
      : job_(std::move(job)), buffered_bytes_max_(buffered_max) {}

  Result<bool> read_step() override {
    SourceDispatcher* const next = job_->next_dispatcher();
    if (next == nullptr || job_->rows_read() - rows_collected_ > kRowsAheadMax ||
        job_->buffered_bytes() > buffered_bytes_max_) {
      return false;
    }
    RETURN_IF_ERROR(job_->read_batch(*next));
    return true;
  }

  Result<ReaderOutput> collect(const CollectRequest& request) override {
    ReaderOutput output;
    rows_collected_ = job_->rows_read();
    for (auto& [name, dispatcher] : job_->dispatchers_) {
      if (dispatcher.has_source()) {
        const auto position = dispatcher.source().position();
        RETURN_IF_ERROR(position);
        const uint64_t before = std::exchange(rows_collected_by_table_[name], dispatcher.rows());
        output.tables[name] = {.position = *position,
                               .watermark = dispatcher.input_watermark(),
                               .rows = dispatcher.rows() - before,
                               .skipped = dispatcher.skipped_lines(),
                               .lag = dispatcher.lag(),
                               .partitions = dispatcher.source().partitions()};
      }
    }
    for (const ActiveQuery& query : job_->queries_) {
      auto state = query.graph->save_and_clear();
      RETURN_IF_ERROR(state);
      auto rows = query.sink->step().run([&] { return query.sink->seal(); });
      RETURN_IF_ERROR(rows);
      output.queries.emplace_back(std::move(*state), std::move(*rows));
    }
    output.stats = job_->take_stats();
    output.latency_samples = job_->latency_.take_samples();
    RETURN_IF_ERROR(apply_request(request));
    return output;
  }

 private:
  // Passes the main job's watermark to the operators of a reader thread, so that they recognize
  // late rows. kEndOfTime (the end of input) is not passed on: it would make every reader emit a
  // result for a query such as count(*), which only the main job may do.
  // REQUIRES: the operators hold no state (collect() moves it to the main job), so that the new
  // watermark closes no window in this thread.
  static Status advance_watermark(SourceDispatcher& dispatcher, Time time) {
    return time == kernel::kEndOfTime ? Status::success() : dispatcher.advance_watermark(time);
  }

  Status apply_request(const CollectRequest& request) {
    for (auto& [name, dispatcher] : job_->dispatchers_) {
      if (dispatcher.has_source()) {
        for (const std::string& position : request.released_positions.at(name)) {
          RETURN_IF_ERROR(dispatcher.source().release(position));
        }
      }
      RETURN_IF_ERROR(advance_watermark(dispatcher, request.watermarks.at(name)));
    }
    return Status::success();
  }

  const std::unique_ptr<Job> job_;
  const size_t buffered_bytes_max_;  // limit for the bytes that this reader's sinks buffer
  uint64_t rows_collected_ = 0;      // rows read at the last collect()
  // Rows read from each table at the last collect().
  std::map<std::string, uint64_t> rows_collected_by_table_;
};

Status Job::read_in_parallel() {
  // A single-threaded run closes a large window in steps, and may have taken the checkpoint between
  // two steps. Finish that window now: the downstream operators must receive all of its rows before
  // merge() passes them a newer watermark from the reader threads.
  RETURN_IF_ERROR(emit_pending_output(nullptr));
  CollectRequest request;
  for (const auto& [name, dispatcher] : dispatchers_) {
    request.watermarks[name] = dispatcher.watermark();
    request.released_positions[name] = {};
  }
  const auto pool = ReaderPool::start(reader_count_, [this](const ReaderAssignment& assignment) {
    return ReaderThreadJob::make(*this, assignment);
  });
  RETURN_IF_ERROR(pool);
  while (true) {
    const auto begin = std::chrono::steady_clock::now();
    const auto outputs = (*pool)->collect(request);
    RETURN_IF_ERROR(outputs);
    RETURN_IF_ERROR(merge_reader_outputs(*outputs));
    RETURN_IF_ERROR(advance_watermarks(*outputs, request));
    if (has_ended() || has_reached_limits()) {
      RETURN_IF_ERROR(finish());
      // The sources release the last checkpoint. The result is complete, whatever they read next.
      for (auto& [name, dispatcher] : dispatchers_) {
        std::ranges::move(dispatcher.take_released_positions(),
                          std::back_inserter(request.released_positions.at(name)));
      }
      (void)(*pool)->collect(request);
      return Status::success();
    }
    RETURN_IF_ERROR(emit_pending_output(nullptr));
    RETURN_IF_ERROR(flush_deferred());
    if (checkpointer_) {
      RETURN_IF_ERROR(maybe_checkpoint(false));
    }
    const auto end = std::chrono::steady_clock::now();
    const auto pause = std::min<std::chrono::nanoseconds>(end - begin, kCollectPauseMax);
    std::this_thread::sleep_until(std::max(begin + kCollectInterval, end + pause));
  }
}

Status Job::merge_reader_outputs(const std::vector<ReaderOutput>& outputs) {
  std::map<std::string, SourceDispatcher::Progress> progress;
  for (size_t reader = 0; reader < outputs.size(); ++reader) {
    const ReaderOutput& output = outputs[reader];
    step_metrics_.record_stats(reader, output.stats);
    for (const LatencySample& sample : output.latency_samples) {
      latency_.add(sample);
    }
    for (const auto& [name, table] : output.tables) {
      SourceDispatcher::Progress& total = progress[name];
      total.positions.push_back(table.position);
      total.rows += table.rows;
      total.skipped += table.skipped;
      total.lag += table.lag;
      total.partitions.insert(total.partitions.end(), table.partitions.begin(),
                              table.partitions.end());
    }
    for (size_t i = 0; i < queries_.size(); ++i) {
      RETURN_IF_ERROR(
          queries_[i].with_location(queries_[i].graph->restore({output.queries[i].first})));
      RETURN_IF_ERROR(queries_[i].call_sink(
          [&] { return queries_[i].sink->append_sealed(output.queries[i].second); }));
    }
  }
  for (auto& [name, dispatcher] : dispatchers_) {
    dispatcher.record_progress(std::move(progress.at(name)));
  }
  return Status::success();
}

// Advances the watermarks. The main job must not get ahead of its reader threads, or it would close
// windows for which they still accept rows. So the main job advances only to the watermarks that it
// last sent to the readers in `request`. Then `request` is updated with the watermarks to send
// next.
Status Job::advance_watermarks(const std::vector<ReaderOutput>& outputs, CollectRequest& request) {
  const auto now = std::chrono::steady_clock::now();
  IdleTables::Watermarks watermarks;
  for (auto& [name, dispatcher] : dispatchers_) {
    std::vector<InputWatermark> readers;
    for (const ReaderOutput& output : outputs) {
      if (const auto found = output.tables.find(name); found != output.tables.end()) {
        readers.push_back(found->second.watermark);
      }
    }
    InputWatermark& watermark = watermarks[name] = reader_watermarks_[name].combine(readers, now);
    Time& requested_time = request.watermarks.at(name);
    if (watermark.time == kernel::kEndOfTime) {
      RETURN_IF_ERROR(dispatcher.advance_watermark(kernel::kEndOfTime));
    } else {
      RETURN_IF_ERROR(dispatcher.advance_watermark(requested_time));
      requested_time = watermark.time = std::max(requested_time, watermark.time);
    }
    // Tell the readers which input will never be replayed, so that they can release it. In a job
    // without checkpoints, this is all input that the main job has collected so far.
    request.released_positions.at(name) =
        checkpointer_ ? dispatcher.take_released_positions() : dispatcher.positions();
  }
  for (const auto& [name, time] : idle_tables_.advance(watermarks, now)) {
    request.watermarks.at(name) = time;
  }
  return Status::success();
}

// The following code handles updating queries, which retract or replace rows that they emitted
// earlier. Their operators buffer input and process it in micro-batches called rounds (see
// operators/mini_batch.h). flush_mini_batch() starts these rounds, and also checks the job's
// memory limit.
namespace {

// The interval between micro-batches while input keeps arriving. A job with checkpoints uses a
// longer interval, because it writes output only at checkpoints, and each checkpoint calls
// flush_mini_batch() anyway.
constexpr auto kMicroBatchInterval = std::chrono::milliseconds(100);
constexpr auto kCheckpointedMicroBatchInterval = std::chrono::seconds(1);
// The minimum pause between two regular micro-batches, as a multiple of the last one's duration.
// Slow micro-batches thus run less often, and each covers more rows.
constexpr int kMicroBatchPauseFactor = 2;
constexpr auto kMemoryCheckInterval = std::chrono::milliseconds(50);

std::string megabytes(uint64_t bytes) { return std::to_string(bytes / 1'000'000) + " MB"; }

}  // namespace

// A query that can retract its rows must be the only writer of its table, since a retraction could
// delete a row that another query has written.
Status Job::prepare_output(kernel::Statement& statement) {
  const bool is_updating = statement.plan.is_updating();
  const auto& columns = statement.plan.columns;
  if (is_updating && std::any_of(columns.begin(), columns.end() - 1, [](const auto& column) {
        return column.name == kernel::kDeletedColumn;
      })) {
    return Status(Code::kInvalidArgument,
                  "this query emits updates, so none of its columns can be named _deleted");
  }
  if (statement.target.empty() || statement.plan.is_view) {
    return Status::success();
  }
  for (const kernel::Statement& other : statements_) {
    if (other.target == statement.target && other.kind == statement.kind &&
        (is_updating || other.plan.is_updating())) {
      return Status(Code::kInvalidArgument,
                    "another query writes into " + other.target +
                        ", and one of the two emits updates. Combine them with UNION ALL");
    }
  }
  const kernel::ConnectorTable& target = tables_.at(statement.target);
  const auto find_view_plan = [this](const std::string& name) {
    const auto found =
        std::ranges::find_if(statements_, [&name](const kernel::Statement& candidate) {
          return candidate.plan.is_view && candidate.target == name;
        });
    return found == statements_.end() ? nullptr : &found->plan;
  };
  return is_updating ? prepare_updates(*engine_, target, statement.plan)
                     : prepare_append_only(*engine_, target, statement.plan, find_view_plan);
}

Status Job::run_mini_batch(bool would_be_visible) {
  RETURN_IF_ERROR(check_memory());
  const auto begin = std::chrono::steady_clock::now();
  const auto since_last_mini_batch = begin - last_mini_batch_at_;
  const bool is_full = std::any_of(queries_.begin(), queries_.end(),
                                   [](const ActiveQuery& query) { return query.graph->is_full(); });
  const bool has_min_pause_elapsed =
      since_last_mini_batch >= kMicroBatchPauseFactor * mini_batch_duration_;
  const bool is_due = since_last_mini_batch >=
                      (checkpointer_ ? kCheckpointedMicroBatchInterval : kMicroBatchInterval);
  // `would_be_visible` means that results would become visible right away. Without checkpoints, it
  // is set just before the job waits for input, possibly for ever, so the rows must be processed
  // now.
  if (!is_full && !(would_be_visible && !checkpointer_) &&
      !(has_min_pause_elapsed && (would_be_visible || is_due))) {
    return Status::success();
  }
  for (const ActiveQuery& query : queries_) {
    RETURN_IF_ERROR(query.with_location(query.graph->flush_mini_batch()));
  }
  last_mini_batch_at_ = std::chrono::steady_clock::now();
  mini_batch_duration_ = last_mini_batch_at_ - begin;
  return Status::success();
}

bool Job::has_reached_limits() const {
  return std::all_of(queries_.begin(), queries_.end(), [](const ActiveQuery& query) {
    return query.graph->is_done() || !query.graph->has_source() || query.plan->is_view;
  });
}

// Fails if the state of all operators together exceeds the memory limit. DuckDB's own check is not
// enough: it counts only part of the state, and spills some of it to disk instead of failing.
Status Job::check_memory() {
  const auto now = std::chrono::steady_clock::now();
  if (now - memory_checked_at_ < kMemoryCheckInterval) {
    return Status::success();
  }
  memory_checked_at_ = now;
  uint64_t total = 0;
  for (const ActiveQuery& query : queries_) {
    for (const size_t bytes : query.graph->bytes()) {
      total += bytes;
    }
  }
  return total > engine_->memory_limit() ? kernel::out_of_memory_error() : Status::success();
}

Status Job::explain_out_of_memory(const Status& status) const {
  if (status.code() != Code::kResourceExhausted) {
    return status;
  }
  const ActiveQuery* query = nullptr;
  const kernel::PlanNode* node = nullptr;
  size_t largest_bytes = 0;
  for (const ActiveQuery& active_query : queries_) {
    const std::vector<size_t> bytes = active_query.graph->bytes();
    if (const auto largest = std::max_element(bytes.begin(), bytes.end());
        *largest > largest_bytes) {
      largest_bytes = *largest;
      query = &active_query;
      node = &active_query.plan->nodes[static_cast<size_t>(largest - bytes.begin())];
    }
  }
  if (query == nullptr || status.reason() != Reason::kShortOfMemory) {
    return status;
  }
  return query->with_location(status.with_message(
      kernel::out_of_memory_error().message() + " of " + megabytes(engine_->memory_limit()) +
      ". The step '" + truncated(node->text.substr(0, node->text.find('\n'))) +
      "' has the largest state, " + megabytes(largest_bytes) + ". " +
      std::string(memory_advice(*node)) + ", or raise the limit"));
}

// The following code builds the load metrics that are attached to checkpoints (see load.h).
namespace {

// Only this many partitions are reported, those with the lowest watermarks. A Kafka topic may have
// thousands, and the report must fit into a Raft log entry.
constexpr size_t kPartitionsShown = 50;

}  // namespace

void Job::measure_latency() {
  if (!has_transactional_sink_) {
    latency_.on_barrier();
    latency_.on_commit();
  }
  if (std::ranges::none_of(queries_, [](const auto& query) { return query.sink->is_writing(); })) {
    latency_.on_written(clock_time());
  }
}

LoadMetrics Job::load_metrics() {
  LoadMetrics load = load_meter_.measure(reader_count_);
  for (const auto& [table, dispatcher] : dispatchers_) {
    load.lag += dispatcher.lag();
  }
  load.checkpoint_time =
      std::chrono::duration_cast<std::chrono::milliseconds>(checkpointer_->costs().duration_last);
  step_metrics_.record_stats(reader_count_ > 1 ? reader_count_ : 0, take_stats());
  load.steps = step_metrics_.take_load(StepMetrics::Clock::now());
  if (!load.steps.empty()) {
    load.partitions = slowest_partitions();
  }
  return load;
}

std::vector<OperatorStats> Job::take_stats() {
  std::vector<OperatorStats> stats = step_metrics_.make_empty_stats();
  for (auto& [table, dispatcher] : dispatchers_) {
    step_metrics_.add_read_time(table, dispatcher.take_read_time(), stats);
  }
  for (size_t i = 0; i < queries_.size(); ++i) {
    step_metrics_.add_query_stats(i, queries_[i].graph->take_stats(),
                                  queries_[i].sink->take_stats(), stats);
  }
  return stats;
}

std::vector<PartitionLoad> Job::slowest_partitions() const {
  std::vector<PartitionLoad> loads;
  for (const auto& [table, dispatcher] : dispatchers_) {
    for (const PartitionWatermark& partition : dispatcher.partitions()) {
      loads.push_back({partition.name.empty() ? table : table + "/" + partition.name,
                       std::max<int64_t>(partition.time, 0), partition.lag});
    }
  }
  std::stable_sort(loads.begin(), loads.end(), [](const auto& left, const auto& right) {
    return left.event_time < right.event_time;
  });
  loads.resize(std::min(loads.size(), kPartitionsShown));
  return loads;
}

}  // namespace quorate::stream
