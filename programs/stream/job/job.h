// SPDX-License-Identifier: Apache-2.0
// Job: runs SQL scripts from their sources to their sinks, on the calling thread.
#pragma once

#include <chrono>
#include <functional>
#include <future>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "programs/stream/checkpoint/checkpoint_chain.h"
#include "programs/stream/checkpoint/checkpoint_image.h"
#include "programs/stream/checkpoint/checkpointer.h"
#include "programs/stream/connectors/cluster_connector.h"
#include "programs/stream/connectors/options.h"
#include "programs/stream/connectors/sink.h"
#include "programs/stream/connectors/source.h"
#include "programs/stream/job/reader_pool.h"
#include "programs/stream/job/source_dispatcher.h"
#include "programs/stream/job/step_metrics.h"
#include "programs/stream/operators/graph.h"
#include "programs/stream/plan/resource_claims.h"
#include "programs/stream/python/udf_evaluator.h"

namespace quorate::stream {

struct SqlScript {
  std::string name;  // used in error messages
  std::string text;
};

// The resources that the owner of this machine grants to a job.
struct ResourceLimits {
  std::string python = {};    // Python interpreter; empty: Python functions are disabled
  uint64_t memory_bytes = 0;  // limit for state; 0: most of the machine's memory
};

class Job {
 public:
  // OutputMode says what happens to the rows of a query without INSERT:
  //   kLines       they are printed to standard output as JSON lines
  //   kTable       they are shown as a table on the terminal
  //   kDiscard     they are discarded
  //   kReject     the query is rejected, because a job in a cluster has no standard output
  //   kValidateOnly   there are none: the job is only checked, as if its tables were unbounded
  enum class OutputMode { kLines, kTable, kDiscard, kReject, kValidateOnly };

  // Plans the scripts. Later scripts can use the tables of earlier ones. `cluster` provides the
  // tables that are stored in Quorate, and must outlive the job. If `engine` is null, the job opens
  // one, which takes about 30 ms.
  [[nodiscard]] static Result<std::unique_ptr<Job>> make(
      const std::vector<SqlScript>& scripts, OutputMode output, ClusterConnector* cluster = nullptr,
      std::unique_ptr<kernel::Engine> engine = nullptr, const ResourceLimits& resources = {});

  // Sets the number of reader threads (reader_pool.h). With 1, the thread that calls run() does the
  // reading. Must be called before run().
  void set_reader_count(size_t count) { reader_count_ = count; }
  // Enables checkpoints at the interval `interval`, and makes the job resume from the newest one.
  // Call it before run().
  void enable_checkpoints(std::unique_ptr<CheckpointStorage> checkpoints,
                          std::chrono::milliseconds interval) {
    checkpointer_.emplace(
        std::move(checkpoints), interval,
        stall_detector_->add_activity().add_step("the storage of its checkpoints"));
  }
  // Runs until all sources have ended.
  [[nodiscard]] Status run();
  // Writes the state of a checkpoint to Parquet files in the directory, one per stateful operator.
  // Call it instead of run().
  [[nodiscard]] Status export_state(const StoredCheckpoint& checkpoint,
                                    const std::string& directory);
  // Describes the operators of each query.
  [[nodiscard]] std::string explain() const;
  // Returns one line for each query that waits for the end of an unbounded source, and will
  // therefore never emit a row.
  [[nodiscard]] std::vector<std::string> no_output_warnings() const;
  // Returns the warnings to print when the job ends, such as the counts of late and skipped rows.
  [[nodiscard]] std::vector<std::string> final_warnings() const;
  [[nodiscard]] const std::vector<kernel::Statement>& statements() const { return statements_; }
  [[nodiscard]] DroppedRowCounts dropped_rows() const;
  [[nodiscard]] uint64_t rows_read() const;
  // Returns the CPU time and row latencies of all generator sources together, for benchmarks. The
  // result is empty for a parallel job, whose sources belong to the reader threads.
  [[nodiscard]] GeneratorStats generator_stats() const;
  // Returns the number, size and duration of checkpoints. All are zero if checkpoints are disabled.
  [[nodiscard]] CheckpointCosts checkpoint_costs() const {
    if (!checkpointer_) {
      return CheckpointCosts();
    }
    return checkpointer_->costs();
  }
  // The next two functions may be called on any thread while the job runs.
  // Returns the step that the job waits for if it makes no progress, and otherwise "".
  [[nodiscard]] std::string stalled_step() const {
    return stall_detector_->stalled_step(Activity::Clock::now());
  }
  // The latency is measured only if checkpoints are enabled.
  [[nodiscard]] LatencyPercentiles latency() const { return latency_.percentiles(); }

 private:
  class ReaderThreadJob;  // the copy of this job that a reader thread runs
  struct ActiveQuery {
    // Prefixes an error with the query's position in the script.
    [[nodiscard]] Status with_location(const Status& status) const {
      return kernel::error_at(statement->location, status);
    }
    // Runs `call`, which uses the sink and may block. Prefixes its error with the name of the
    // table.
    [[nodiscard]] Status call_sink(const std::function<Status()>& call) const {
      return with_table_name(statement->target, sink->step().run(call));
    }

    const kernel::Statement* statement = nullptr;
    const kernel::Plan* plan = nullptr;
    std::shared_ptr<Sink> sink;  // shared by all queries that write to the same table
    std::unique_ptr<OperatorGraph> graph;
  };

  [[nodiscard]] Status load(const std::vector<SqlScript>& scripts,
                            std::unique_ptr<kernel::Engine> engine);
  [[nodiscard]] Status check_statement(const kernel::Statement& statement) const;
  [[nodiscard]] Status check_table_access(const kernel::ConnectorTable& table) const;
  [[nodiscard]] Status claim_files(const kernel::Statement& query);
  // Fails if an option of a table has no effect, because no query reads or writes that table.
  [[nodiscard]] Status check_unused_options() const;
  // Returns the running query of the materialized view with this name, or null.
  [[nodiscard]] const ActiveQuery* running_view(const std::string& name) const;
  // Returns the windows of the query, and of the queries that read its materialized view.
  [[nodiscard]] std::vector<kernel::WindowSpec> windows_of(const kernel::Statement& query) const;
  [[nodiscard]] Status start(bool is_resumed);
  [[nodiscard]] Status connect_sources(const kernel::Statement& query, const OperatorGraph& graph);
  [[nodiscard]] Status open_dispatchers();
  [[nodiscard]] Status check_source_starts() const;
  [[nodiscard]] Status read_all();
  [[nodiscard]] Status read_batch(SourceDispatcher& dispatcher);
  [[nodiscard]] Status advance_idle_tables();
  [[nodiscard]] Result<std::unique_ptr<Sink>> make_sink(const kernel::Statement& query,
                                                        bool is_resumed);
  [[nodiscard]] Result<std::shared_ptr<Sink>> get_or_make_sink(const kernel::Statement& query,
                                                               bool is_resumed);
  [[nodiscard]] SourceDispatcher* next_dispatcher();  // null: all have ended
  [[nodiscard]] bool has_ended() const;
  [[nodiscard]] size_t buffered_bytes() const;  // bytes of output that all sinks buffer
  [[nodiscard]] Status finish();
  [[nodiscard]] Status flush_deferred();
  // Continues closing large windows, which is done in small steps so that the input does not stall.
  // If `source` has rows waiting, each query runs at most one step. Otherwise steps run until rows
  // arrive. If `source` is null, all remaining steps run.
  [[nodiscard]] Status emit_pending_output(const Source* source);
  [[nodiscard]] Status flush();
  [[nodiscard]] Status preview(ActiveQuery& query);

  // Checks that the query may write to its target table, and adapts the plan's output to that
  // table. For example, a query that retracts or replaces its earlier rows
  // (operators/mini_batch.h) must be the only query that writes to the table.
  [[nodiscard]] Status prepare_output(kernel::Statement& statement);
  // If a micro-batch is due, makes the operators process the rows that they have buffered. Set
  // `would_be_visible` if the results would become visible right away; the micro-batch then runs
  // sooner.
  [[nodiscard]] Status run_mini_batch(bool would_be_visible);
  // True if all queries have reached their LIMIT.
  [[nodiscard]] bool has_reached_limits() const;
  [[nodiscard]] Status check_memory();
  // If `status` is an out-of-memory error, extends its message to name the operator that uses the
  // most memory.
  [[nodiscard]] Status explain_out_of_memory(const Status& status) const;

  // The next three functions run a job that has several reader threads (see reader_pool.h).
  [[nodiscard]] Status read_in_parallel();
  [[nodiscard]] Status merge_reader_outputs(const std::vector<ReaderOutput>& outputs);
  [[nodiscard]] Status advance_watermarks(const std::vector<ReaderOutput>& outputs,
                                          CollectRequest& request);

  // The next functions take and restore checkpoints.
  [[nodiscard]] Status maybe_checkpoint(bool is_last);
  [[nodiscard]] Result<Checkpointer::Serializer> save();
  [[nodiscard]] Status restore(const StoredCheckpoint& checkpoint);
  // Called when a checkpoint is complete. The sinks now write the output rows that were held back
  // and stored in the checkpoint. The sources may discard earlier input, which will never be
  // replayed; a queue source, for example, acknowledges its messages.
  [[nodiscard]] Status commit_checkpoint();
  // Compacts the checkpoint files into one on another thread, once the incremental changes in them
  // are as large as the full state.
  void start_compaction();
  struct CompactedCheckpoint {
    CheckpointName name;
    size_t bytes = 0;  // size of the compacted state
  };
  [[nodiscard]] Result<CompactedCheckpoint> compact_files(
      const std::vector<CheckpointName>& files) const;
  [[nodiscard]] Status restore_queries(const StoredCheckpoint& checkpoint,
                                       const CheckpointImage& image);
  [[nodiscard]] bool append_signature(const kernel::Plan& plan, std::string& text) const;
  [[nodiscard]] std::string query_signature(const ActiveQuery& query) const;
  // These functions prevent the job from starting with a state that is older than the contents of
  // its sinks. They use a version number per table, called a mark
  // (connectors/cluster/table_version_guard.h).
  [[nodiscard]] bool has_table_versions() const {
    return cluster_ != nullptr && output_mode_ != OutputMode::kDiscard;
  }
  [[nodiscard]] Status check_table_versions(const std::optional<StoredCheckpoint>& checkpoint);
  [[nodiscard]] std::string save_table_versions();  // must precede Sink::seal()

  [[nodiscard]] std::string kind_of_sink(const ActiveQuery& query) const;
  [[nodiscard]] Status check_new_queries(const std::vector<const ActiveQuery*>& restored) const;
  [[nodiscard]] Result<const ActiveQuery*> find_query(
      std::string_view target, std::string_view signature,
      const std::vector<const ActiveQuery*>& restored) const;

  // The remaining functions compute metrics.
  void measure_latency();
  [[nodiscard]] LoadMetrics load_metrics();
  // Returns, for each step of the job (see step_metrics.h), how many rows this thread has processed
  // since the last call and how long that took.
  [[nodiscard]] std::vector<OperatorStats> take_stats();
  [[nodiscard]] std::vector<PartitionLoad> slowest_partitions() const;

  // The jobs of the reader threads share the detector of the main job.
  std::shared_ptr<StallDetector> stall_detector_;
  Activity* activity_ = nullptr;  // of the thread that runs this job
  ResourceLimits resources_;
  std::unique_ptr<UdfEvaluator> functions_;  // declared before engine_, which uses it
  std::unique_ptr<kernel::Engine> engine_;
  std::vector<SqlScript> scripts_;
  std::vector<kernel::Statement> statements_;
  std::map<std::string, kernel::ConnectorTable> tables_;
  ResourceClaims claims_;
  OutputMode output_mode_ = OutputMode::kLines;
  ClusterConnector* cluster_ = nullptr;
  std::vector<ActiveQuery> queries_;
  std::map<std::string, SourceDispatcher> dispatchers_;         // by table
  std::map<std::string, WatermarkCombiner> reader_watermarks_;  // by table
  IdleTables idle_tables_;
  CheckpointChain chain_;  // owned by the writer thread while a checkpoint is in flight
  // The part of the newest checkpoint that precedes the operator state: the source positions and
  // the rows for the sinks. commit_checkpoint() needs it once the checkpoint is complete.
  std::shared_ptr<const std::string> checkpoint_header_;
  std::optional<Checkpointer> checkpointer_;  // declared after the members that its thread uses
  // Compaction in progress; uses the store of checkpointer_.
  std::future<Result<CompactedCheckpoint>> compaction_;
  // emit_pending_output() emits the results of a large window in steps. While input rows are
  // waiting, the next step does not start before this time, so that the job can read those rows.
  std::chrono::steady_clock::time_point next_emit_at_;
  std::chrono::steady_clock::time_point last_mini_batch_at_ = std::chrono::steady_clock::now();
  std::chrono::steady_clock::duration mini_batch_duration_ = {};
  std::chrono::steady_clock::time_point memory_checked_at_;
  // SourceDispatcher::rows() at the last checkpoint, by table.
  std::map<std::string, uint64_t> rows_at_checkpoint_;
  LoadMeter load_meter_;
  LatencyMeter latency_;
  // A sink writes its rows only when their checkpoint is complete.
  bool has_transactional_sink_ = false;
  StepMetrics step_metrics_;
  uint64_t read_sequence_ = 0;  // sequence number for SourceDispatcher::last_read_sequence()
  size_t reader_count_ = 1;
  bool is_resumed_ = false;
  std::optional<ReaderAssignment> assignment_;  // set if this is a reader thread's copy of the job
};

}  // namespace quorate::stream
