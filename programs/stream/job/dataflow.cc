// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/job/dataflow.h"

#include <algorithm>
#include <iostream>
#include <numeric>
#include <tuple>
#include <utility>

#include "base/format.h"
#include "programs/stream/connectors/clock.h"
#include "programs/stream/connectors/kafka/sink.h"
#include "programs/stream/connectors/kafka/source.h"
#include "programs/stream/connectors/rotating_sink.h"
#include "programs/stream/connectors/table_sink.h"
#include "programs/stream/plan/hints.h"
#include "programs/stream/plan/plan_windows.h"
#include "programs/stream/plan/state_description.h"

namespace quorate::stream {
namespace {

constexpr auto kMemoryCheckInterval = std::chrono::milliseconds(50);
// Only this many partitions are reported, those with the lowest watermarks. A Kafka topic may have
// thousands, and the report must fit into a Raft log entry.
constexpr size_t kPartitionsShown = 50;

std::string megabytes(uint64_t bytes) { return str_format("{} MB", bytes / 1'000'000); }

// Shows an interim result of a query that emits rows only when its input ends. The end of input is
// signalled to a copy of the query's operators, so that the query itself can continue.
Status preview(const ActiveQuery& query) {
  const auto& nodes = query.plan->nodes;
  if (std::ranges::none_of(nodes, waits_for_end) || query.plan->is_updating()) {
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

}  // namespace

Status Dataflow::start(const Options& options) {
  options_ = options;
  for (const kernel::Statement& statement : plan_.statements()) {
    if (statement.kind == kernel::Statement::Kind::kExplain && !options_.assignment) {
      RETURN_IF_ERROR(standard_output()(describe_query(statement)));
    }
    if (statement.kind != kernel::Statement::Kind::kQuery) {
      continue;
    }
    auto sink = get_or_make_sink(statement);
    RETURN_IF_ERROR(with_table_name(statement.target, sink.status()));
    Time granularity = 0;  // all windows over this materialized view end at multiples of this
    for (const kernel::WindowSpec& window : plan_.windows_of(statement)) {
      granularity = statement.plan.is_view ? std::gcd(granularity, window.slide) : 0;
    }
    auto graph = std::make_unique<OperatorGraph>(statement.plan, **sink, granularity);
    connect_sources(statement, *graph);
    queries_.push_back({&statement, &statement.plan, std::move(*sink), std::move(graph)});
    step_metrics_.add_plan(statement.plan, statement.target, plan_.functions().step_names());
    for (size_t node = 0; node < statement.plan.nodes.size(); ++node) {
      const std::string& name = step_metrics_.name_of(queries_.size() - 1, node);
      queries_.back().graph->track_activity(node, plan_.activity().add_step("the step " + name));
    }
    has_transactional_sink_ |= !statement.plan.is_view &&
                               !kind_of_sink(plan_, statement.target).ends_with(kAtLeastOnceSuffix);
  }
  idle_tables_ = IdleTables(plan_.statements());
  return Status::success();
}

// All queries into a table share one sink, because two sinks would overwrite each other.
Result<std::shared_ptr<Sink>> Dataflow::get_or_make_sink(const kernel::Statement& query) {
  const auto existing = std::ranges::find_if(queries_, [&query](const ActiveQuery& active_query) {
    return !query.target.empty() && active_query.statement->target == query.target;
  });
  if (existing != queries_.end()) {
    return existing->sink;
  }
  auto sink = make_sink(query);
  RETURN_IF_ERROR(sink);
  if (options_.has_checkpoints || options_.assignment) {
    (*sink)->buffer_until_checkpoint();
  }
  (*sink)->track_activity(plan_.activity().add_step("the sink " + query.target));
  return std::shared_ptr<Sink>(std::move(*sink));
}

Result<std::unique_ptr<Sink>> Dataflow::make_sink(const kernel::Statement& query) {
  kernel::Engine& engine = plan_.engine();
  const auto& columns = query.plan.columns;
  if (plan_.spec().output == OutputMode::kDiscard || query.plan.is_view) {
    return std::unique_ptr<Sink>(std::make_unique<NullSink>());
  }
  if (query.target.empty()) {
    if (plan_.spec().output == OutputMode::kTable) {
      return make_table_sink(engine, columns, standard_output());
    }
    return make_line_sink(engine, columns, LineFormat::kJson, {standard_output()});
  }
  const kernel::ConnectorTable& table = plan_.tables().at(query.target);
  ClusterConnector* const cluster = plan_.spec().cluster;
  const auto attempt = cluster && !options_.assignment ? cluster->attempt() : std::nullopt;
  if (is_in_kafka(table)) {
    return kafka::open_sink(engine, table, columns,
                            {attempt ? attempt->submission : "", options_.assignment.has_value()});
  }
  if (is_in_cluster(table)) {
    return cluster->open_sink(engine, table, columns);
  }
  if (table.rotation_period > 0) {
    return open_rotating_sink(engine, table, columns, attempt);
  }
  // A reader thread's sink only buffers rows for the main job, so it must not truncate the file.
  auto output = open_output(table, options_.is_resumed || options_.assignment, attempt);
  RETURN_IF_ERROR(output);
  return make_line_sink(engine, columns, line_format_of(table, !options_.assignment),
                        std::move(*output));
}

void Dataflow::connect_sources(const kernel::Statement& query, const OperatorGraph& graph) {
  const std::vector<kernel::WindowSpec> windows = plan_.windows_of(query);
  for (const kernel::PlanNode& node : query.plan.nodes) {
    if (node.kind != kernel::PlanNode::Kind::kSource) {
      continue;
    }
    Operator& target = *graph.source(node.table);
    if (const ActiveQuery* const view = running_view(node.table)) {
      view->graph->connect_output(target);
      continue;
    }
    if (plan_.tables().contains(node.table)) {
      dispatchers_[node.table].add_target(target, windows, query.location);
      continue;
    }
    for (const auto& [name, table] : plan_.tables()) {
      if (kernel::late_table(name) == node.table) {
        dispatchers_[name].add_late_target(target, query.location);
      } else if (kernel::skipped_table(name) == node.table) {
        dispatchers_[name].add_skipped_target(target, query.location);
      }
    }
  }
}

Status Dataflow::open_sources(StallDetector& stall_detector) {
  const auto source_of =
      [this](const kernel::ConnectorTable& table) -> Result<std::unique_ptr<Source>> {
    if (is_in_cluster(table)) {
      return plan_.spec().cluster->open_source(plan_.engine(), table);
    }
    if (is_in_kafka(table)) {
      return kafka::open_source(plan_.engine(), table);
    }
    return open_source(plan_.engine(), table);
  };
  size_t unsplit_source_index = 0;
  for (auto& [name, dispatcher] : dispatchers_) {
    const kernel::ConnectorTable& table = plan_.tables().at(name);
    auto source = source_of(table);
    RETURN_IF_ERROR(with_table_name(name, source.status()));
    if (options_.assignment && !(*source)->assign(*options_.assignment) &&
        !options_.assignment->owns(unsplit_source_index++)) {
      // This source cannot be split between reader threads, and another thread reads all of it.
      continue;
    }
    LateRowUse late_row_use;
    plan_.find_late_row_use(name, late_row_use);
    dispatcher.open(std::move(*source), table, late_row_use);
    dispatcher.track_activity(name, plan_.activity(), stall_detector.add_activity());
    if (plan_.functions().concurrency() > 0) {
      dispatcher.adapt_batch_size(0, {}, plan_.functions().concurrency());
    }
    if (options_.has_checkpoints || options_.assignment) {
      // Fail early if the source cannot be replayed from a checkpoint.
      RETURN_IF_ERROR(with_table_name(name, dispatcher.save().status()));
    }
  }
  return Status::success();
}

Status Dataflow::check_source_starts(bool has_finished) const {
  for (const auto& [name, dispatcher] : dispatchers_) {
    if (dispatcher.has_source()) {
      RETURN_IF_ERROR(with_table_name(name, dispatcher.source().check_start()));
      if (has_finished && dispatcher.source().has_grown()) {
        std::cerr << str_format(
            "quorate stream: {} has grown, but the job has finished and reads no more. To read all "
            "of it, start the job without its state\n",
            name);
      }
    }
  }
  return Status::success();
}

Status Dataflow::repeat_watermarks() {
  for (auto& [name, dispatcher] : dispatchers_) {
    RETURN_IF_ERROR(dispatcher.advance_watermark(dispatcher.watermark()));
  }
  for (const ActiveQuery& query : queries_) {
    RETURN_IF_ERROR(query.with_location(query.graph->repeat_watermarks()));
  }
  return Status::success();
}

// Chooses the input table (feed) to read next. Among the feeds with rows available, the lowest
// watermark goes first, because windows cannot close until that watermark advances. A feed without
// an event time is treated as tied for the lowest watermark, and tied feeds take turns. If no feed
// has rows, all are polled in turn, because a source advances its watermark only when it is read.
SourceDispatcher* Dataflow::next_dispatcher() {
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

Status Dataflow::read_batch(SourceDispatcher& dispatcher) {
  const uint64_t rows_before = dispatcher.rows();
  const auto udf_time_before = plan_.functions().per_row_time();
  const Time read_at = clock_time();
  RETURN_IF_ERROR(dispatcher.read());
  const Time sent_at = dispatcher.source().take_send_time().value_or(read_at);
  if (const uint64_t rows = dispatcher.rows() - rows_before; rows > 0) {
    latency_.add({sent_at, rows});
    if (plan_.functions().concurrency() > 0) {
      dispatcher.adapt_batch_size(rows, plan_.functions().per_row_time() - udf_time_before,
                                  plan_.functions().concurrency());
    }
  }
  return Status::success();
}

Status Dataflow::advance_idle_tables() {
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

Status Dataflow::flush_sinks() {
  const bool ended = has_ended();
  for (const ActiveQuery& query : queries_) {
    if (!ended && query.sink->wants_preview()) {
      RETURN_IF_ERROR(preview(query));
    }
    RETURN_IF_ERROR(query.call_sink([&] { return query.sink->flush(); }));
  }
  return Status::success();
}

// DuckDB's own check is not enough: it counts only part of the state, and spills some of it to disk
// instead of failing.
Status Dataflow::check_memory() {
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
  return total > plan_.engine().memory_limit() ? kernel::out_of_memory_error() : Status::success();
}

Status Dataflow::explain_out_of_memory(const Status& status) const {
  if (status.code() != Code::kResourceExhausted) {
    return status;
  }
  const ActiveQuery* query = nullptr;
  const kernel::PlanNode* node = nullptr;
  size_t largest_bytes = 0;
  for (const ActiveQuery& active_query : queries_) {
    const std::vector<size_t> bytes = active_query.graph->bytes();
    if (const auto largest = std::ranges::max_element(bytes); *largest > largest_bytes) {
      largest_bytes = *largest;
      query = &active_query;
      node = &active_query.plan->nodes[static_cast<size_t>(largest - bytes.begin())];
    }
  }
  if (query == nullptr || status.reason() != Reason::kOutOfMemory) {
    return status;
  }
  return query->with_location(status.with_message(
      str_format("{} of {}. The step '{}' has the largest state, {}. {}, or raise the limit",
                 kernel::out_of_memory_error().message(), megabytes(plan_.engine().memory_limit()),
                 truncated(node->text.substr(0, node->text.find('\n'))), megabytes(largest_bytes),
                 memory_advice(*node))));
}

void Dataflow::measure_latency() {
  if (!has_transactional_sink_) {
    latency_.on_barrier();
    latency_.on_commit();
  }
  if (std::ranges::none_of(queries_, [](const auto& query) { return query.sink->is_writing(); })) {
    latency_.on_written(clock_time());
  }
}

LoadMetrics Dataflow::measure_load() {
  LoadMetrics load = load_meter_.measure(options_.reader_count);
  for (const auto& [table, dispatcher] : dispatchers_) {
    load.lag += dispatcher.lag();
  }
  step_metrics_.record_stats(options_.reader_count > 1 ? options_.reader_count : 0, take_stats());
  load.steps = step_metrics_.take_load(StepMetrics::Clock::now());
  if (!load.steps.empty()) {
    load.partitions = slowest_partitions();
  }
  return load;
}

std::vector<OperatorStats> Dataflow::take_stats() {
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

std::vector<PartitionLoad> Dataflow::slowest_partitions() const {
  std::vector<PartitionLoad> loads;
  for (const auto& [table, dispatcher] : dispatchers_) {
    for (const PartitionWatermark& partition : dispatcher.partitions()) {
      loads.push_back({partition.name.empty() ? table : str_format("{}/{}", table, partition.name),
                       std::max<int64_t>(partition.time, 0), partition.lag});
    }
  }
  std::stable_sort(loads.begin(), loads.end(), [](const auto& left, const auto& right) {
    return left.event_time < right.event_time;
  });
  loads.resize(std::min(loads.size(), kPartitionsShown));
  return loads;
}

const ActiveQuery* Dataflow::running_view(const std::string& name) const {
  const auto found = std::ranges::find_if(queries_, [&name](const ActiveQuery& query) {
    return query.plan->is_view && query.statement->target == name;
  });
  return found == queries_.end() ? nullptr : &*found;
}

bool Dataflow::has_ended() const {
  return std::ranges::all_of(dispatchers_,
                             [](const auto& dispatcher) { return dispatcher.second.has_ended(); });
}

bool Dataflow::has_reached_limits() const {
  return std::ranges::all_of(queries_, [](const ActiveQuery& query) {
    return query.graph->is_done() || !query.graph->has_source() || query.plan->is_view;
  });
}

size_t Dataflow::buffered_bytes() const {
  size_t buffered = 0;
  for (const ActiveQuery& query : queries_) {
    buffered += query.sink->buffered_bytes();
  }
  return buffered;
}

uint64_t Dataflow::rows_read() const {
  uint64_t rows = 0;
  for (const auto& [name, dispatcher] : dispatchers_) {
    rows += dispatcher.rows();
  }
  return rows;
}

DroppedRowCounts Dataflow::dropped_rows() const {
  DroppedRowCounts dropped;
  for (const ActiveQuery& query : queries_) {
    dropped.late += query.graph->late_rows();
    dropped.null_time += query.graph->null_time_rows();
  }
  for (const auto& [name, dispatcher] : dispatchers_) {
    dropped.skipped += dispatcher.skipped_lines();
  }
  for (const auto& [function, calls] : plan_.functions().failures()) {
    dropped.skipped += calls;
  }
  return dropped;
}

std::vector<std::string> Dataflow::final_warnings() const {
  std::vector<std::string> warnings;
  const auto [late, null_time, skipped] = dropped_rows();
  if (late > 0) {
    warnings.push_back(str_format("{} rows came after their window was closed", late));
  }
  if (null_time > 0) {
    warnings.push_back(str_format(
        "{} rows are in no window, because their event time is NULL or infinite", null_time));
  }
  for (const auto& [function, calls] : plan_.functions().failures()) {
    warnings.push_back(str_format("{} calls of {} failed and returned NULL", calls, function));
  }
  for (const auto& [name, dispatcher] : dispatchers_) {
    if (const auto lines = dispatcher.skipped_lines(); lines > 0) {
      warnings.push_back(str_format("{}{}{} could not be read", lines,
                                    lines == 1 ? " line of " : " lines of ", name));
    }
    // Warn about columns that appeared in no input line: their names are probably misspelled. A
    // resumed job skips the warning, because the columns may have appeared before the restart.
    if (!options_.is_resumed && dispatcher.has_source() && dispatcher.rows() > 0) {
      for (const std::string& column : dispatcher.source().missing_columns()) {
        warnings.push_back(str_format(
            "the column {} of {} is always NULL, because no line has such a field", column, name));
      }
    }
  }
  return warnings;
}

GeneratorStats Dataflow::generator_stats() const {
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

}  // namespace quorate::stream
