// SPDX-License-Identifier: Apache-2.0
// Dataflow: the sources, operators and sinks that one thread runs for a JobPlan. Its owner decides
// when to read, to flush and to take a checkpoint.
#pragma once

#include <chrono>
#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "programs/stream/connectors/options.h"
#include "programs/stream/connectors/sink.h"
#include "programs/stream/job/source_dispatcher.h"
#include "programs/stream/job/step_metrics.h"
#include "programs/stream/metrics/latency_meter.h"
#include "programs/stream/operators/graph.h"
#include "programs/stream/plan/job_plan.h"

namespace quorate::stream {

struct ActiveQuery {
  // Prefixes an error with the query's position in the script.
  [[nodiscard]] Status with_location(const Status& status) const {
    return kernel::error_at(statement->location, status);
  }
  // Runs `call`, which uses the sink and may block. Prefixes its error with the name of the table.
  [[nodiscard]] Status call_sink(const std::function<Status()>& call) const {
    return with_table_name(statement->target, sink->step().run(call));
  }

  const kernel::Statement* statement = nullptr;
  const kernel::Plan* plan = nullptr;
  std::shared_ptr<Sink> sink;  // shared by all queries that write to the same table
  std::unique_ptr<OperatorGraph> graph;
};

class Dataflow {
 public:
  struct Options {
    bool is_resumed = false;  // the sinks keep the output of earlier runs
    bool has_checkpoints = false;
    size_t reader_count = 1;
    std::optional<ReaderAssignment> assignment = {};  // set in a reader thread
  };

  explicit Dataflow(JobPlan& plan) : plan_(plan) {}

  // Creates the operators and opens the sinks.
  [[nodiscard]] Status start(const Options& options);
  // Follows start(). A parallel job leaves this call to its reader threads.
  [[nodiscard]] Status open_sources(StallDetector& stall_detector);
  // `has_finished`: the restored checkpoint was taken when all sources had ended.
  [[nodiscard]] Status check_source_starts(bool has_finished) const;
  // Tells the operators that an edit has added where the job is in event time.
  [[nodiscard]] Status repeat_watermarks();

  [[nodiscard]] SourceDispatcher* next_dispatcher();  // null: all have ended
  [[nodiscard]] Status read_batch(SourceDispatcher& dispatcher);
  [[nodiscard]] Status advance_idle_tables();
  [[nodiscard]] Status flush_sinks();

  // Fails if the state of all operators together exceeds the memory limit.
  [[nodiscard]] Status check_memory();
  // If `status` is an out-of-memory error, extends its message to name the operator that uses the
  // most memory.
  [[nodiscard]] Status explain_out_of_memory(const Status& status) const;

  void measure_latency();
  // Returns the load since the last call, including that of the reader threads.
  [[nodiscard]] LoadMetrics measure_load();
  // Returns, for each step of the job (see step_metrics.h), how many rows this thread has processed
  // since the last call and how long that took.
  [[nodiscard]] std::vector<OperatorStats> take_stats();
  [[nodiscard]] LoadMeter& load_meter() { return load_meter_; }
  [[nodiscard]] StepMetrics& step_metrics() { return step_metrics_; }
  [[nodiscard]] LatencyMeter& latency() { return latency_; }
  [[nodiscard]] const LatencyMeter& latency() const { return latency_; }

  [[nodiscard]] JobPlan& plan() const { return plan_; }
  [[nodiscard]] const Options& options() const { return options_; }
  [[nodiscard]] const std::vector<ActiveQuery>& queries() const { return queries_; }
  [[nodiscard]] std::map<std::string, SourceDispatcher>& dispatchers() { return dispatchers_; }
  // Returns the running query of the materialized view with this name, or null.
  [[nodiscard]] const ActiveQuery* running_view(const std::string& name) const;
  [[nodiscard]] bool has_ended() const;
  // Returns true if all queries have reached their LIMIT.
  [[nodiscard]] bool has_reached_limits() const;
  [[nodiscard]] size_t buffered_bytes() const;  // bytes of output that all sinks buffer
  [[nodiscard]] uint64_t rows_read() const;
  [[nodiscard]] DroppedRowCounts dropped_rows() const;
  // Returns the warnings to print when the job ends, such as the counts of late and skipped rows.
  [[nodiscard]] std::vector<std::string> final_warnings() const;
  // Returns the CPU time and row latencies of all generator sources together, for benchmarks. The
  // result is empty for a parallel job, whose sources belong to the reader threads.
  [[nodiscard]] GeneratorStats generator_stats() const;

 private:
  [[nodiscard]] Result<std::shared_ptr<Sink>> get_or_make_sink(const kernel::Statement& query);
  [[nodiscard]] Result<std::unique_ptr<Sink>> make_sink(const kernel::Statement& query);
  void connect_sources(const kernel::Statement& query, const OperatorGraph& graph);
  [[nodiscard]] std::vector<PartitionLoad> slowest_partitions() const;

  JobPlan& plan_;
  Options options_;
  std::vector<ActiveQuery> queries_;
  std::map<std::string, SourceDispatcher> dispatchers_;  // by table
  IdleTables idle_tables_;
  uint64_t read_sequence_ = 0;  // sequence number for SourceDispatcher::last_read_sequence()
  std::chrono::steady_clock::time_point memory_checked_at_;
  // A sink writes its rows only when their checkpoint is complete.
  bool has_transactional_sink_ = false;
  LatencyMeter latency_;
  LoadMeter load_meter_;
  StepMetrics step_metrics_;
};

}  // namespace quorate::stream
