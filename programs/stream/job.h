// SPDX-License-Identifier: Apache-2.0
// Job: scripts of SQL, running on this thread from their sources to their sinks.
#pragma once

#include <chrono>
#include <future>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "programs/stream/barriers.h"
#include "programs/stream/connectors/cluster.h"
#include "programs/stream/connectors/options.h"
#include "programs/stream/connectors/sink.h"
#include "programs/stream/connectors/source.h"
#include "programs/stream/feed.h"
#include "programs/stream/job_functions.h"
#include "programs/stream/operators/graph.h"
#include "programs/stream/parts.h"
#include "programs/stream/state_log.h"
#include "programs/stream/steps.h"

namespace quorate::stream {

struct Script {
  std::string name;  // what errors call it
  std::string text;
};

// Allowance: what the owner of this machine lets a job use.
struct Allowance {
  std::string python = {};    // the interpreter for functions; empty: they cannot run
  uint64_t memory_bytes = 0;  // for the state; 0: most of the machine
};

class Job {
 public:
  // The place for rows of queries without INSERT. Refused: there is nobody to see them.
  // Validated: the job will not run, and is planned as if no table had an end.
  enum class Output { kLines, kTable, kNowhere, kRefused, kValidated };

  // Later scripts see the tables of earlier ones. The cluster has the tables whose rows are there;
  // it must outlive the job. Without an engine, the job opens one, which takes some 30 ms.
  [[nodiscard]] static Result<std::unique_ptr<Job>> make(
      const std::vector<Script>& scripts, Output output, Cluster* cluster = nullptr,
      std::unique_ptr<kernel::Engine> engine = nullptr, const Allowance& allowance = {});

  // Before run(): read the sources on so many threads (parts.h). One: on that of the job.
  void divide(size_t parts) { parts_ = parts; }
  // Before run(): take checkpoints, and begin with the newest one. `pause`: from one to the next.
  void keep(std::unique_ptr<Checkpoints> checkpoints, std::chrono::milliseconds pause) {
    barriers_.emplace(std::move(checkpoints), pause);
  }
  // Runs until all sources have ended.
  [[nodiscard]] Status run();
  // Instead of run(): writes the state of a checkpoint into Parquet files of the directory, one for
  // each operator that keeps something.
  [[nodiscard]] Status export_state(const Checkpoint& checkpoint, const std::string& directory);
  // For people: what each query does with a row.
  [[nodiscard]] std::string explain() const;
  // Says why queries cannot run for ever, or again from a checkpoint, one line each.
  [[nodiscard]] std::vector<std::string> objections() const;
  // Names the queries that will never give a row, one line each, because they wait for the end of a
  // source that has none.
  [[nodiscard]] std::vector<std::string> silent_queries() const;
  // Notes for the user at the end, one line each: late and skipped rows.
  [[nodiscard]] std::vector<std::string> notes() const;
  [[nodiscard]] Losses losses() const;
  [[nodiscard]] uint64_t rows_read() const;
  // The sum of all sources; nothing with more than one thread.
  [[nodiscard]] Making making() const;
  // None unless keep() was called.
  [[nodiscard]] BarrierCosts barrier_costs() const {
    return barriers_ ? barriers_->costs() : BarrierCosts();
  }

 private:
  class Copy;    // a part of this job
  struct Image;  // what a checkpoint holds
  struct Running {
    // Errors of the graph name the query, and those of the sink its table.
    [[nodiscard]] Status at(const Status& status) const {
      return kernel::error_at(statement->place, status);
    }
    [[nodiscard]] Status at_sink(const Status& status) const {
      return error_of(statement->target, status);
    }

    const kernel::Statement* statement = nullptr;
    const kernel::Plan* plan = nullptr;
    std::shared_ptr<Sink> sink;  // one for all queries into a table
    std::unique_ptr<Graph> graph;
  };

  struct Claim {  // of a file, or of the standard input
    std::string table;
    bool writes = false;
    bool operator==(const Claim&) const = default;
  };
  [[nodiscard]] Status check(const kernel::Statement& statement) const;
  // Says why the query waits for ever; empty if it does not.
  [[nodiscard]] std::string silence_of(const kernel::Statement& query) const;
  [[nodiscard]] Status check_place(const kernel::Table& table) const;
  [[nodiscard]] Status claim(const kernel::Statement& query);
  [[nodiscard]] Status start(bool is_resumed);
  [[nodiscard]] Status connect(const kernel::Statement& query, const Graph& graph);
  [[nodiscard]] Status open_feeds();
  [[nodiscard]] Status read_all();
  [[nodiscard]] Result<std::unique_ptr<Sink>> make_sink(const kernel::Statement& query,
                                                        bool is_resumed);
  [[nodiscard]] Result<std::shared_ptr<Sink>> sink_of(const kernel::Statement& query,
                                                      bool is_resumed);
  [[nodiscard]] Feed* next_feed();  // null: all have ended
  [[nodiscard]] bool has_ended() const;
  [[nodiscard]] size_t held_bytes() const;  // by all sinks
  [[nodiscard]] Status finish();
  [[nodiscard]] Status flush_deferred();
  // Does a part of the work that the operators have put off, and more while the source has no rows.
  // All of it if there is no source.
  [[nodiscard]] Status catch_up(const Source* source);
  [[nodiscard]] Status flush();
  [[nodiscard]] Status preview(Running& query);

  // Rounds.
  [[nodiscard]] Status prepare(kernel::Statement& statement) const;
  // Lets results that update have a round if it is time. `is_seen`: its rows would leave right now.
  [[nodiscard]] Status update(bool is_seen);
  // True if all queries have reached their LIMIT.
  [[nodiscard]] bool is_done() const;
  [[nodiscard]] Status check_memory();
  // If the status says that memory ran out: the same with the operator that needs the most.
  [[nodiscard]] Status blame_memory(const Status& status) const;

  // Parts.
  [[nodiscard]] Status read_in_parts();
  [[nodiscard]] Status merge(const std::vector<PartialResult>& partials);
  [[nodiscard]] Status tell_time(const std::vector<PartialResult>& partials, Order& order);

  // Checkpoints.
  [[nodiscard]] Status barrier(bool is_last);
  [[nodiscard]] Result<Barriers::Fill> save();
  [[nodiscard]] Status restore(const Checkpoint& checkpoint);
  // Hands on what the checkpoint that has become complete holds for others: rows for the sinks, and
  // the places before which the sources need not go back.
  [[nodiscard]] Status publish();
  // Joins the files of the state on another thread, when they are many.
  void join_files();
  struct Joined {
    CheckpointName name;
    size_t bytes = 0;  // of state
  };
  [[nodiscard]] Result<Joined> join(const std::vector<CheckpointName>& files) const;
  [[nodiscard]] Status restore_queries(const Checkpoint& checkpoint, const Image& image);
  [[nodiscard]] Result<const Running*> find_query(
      std::string_view target, std::string_view shape,
      const std::vector<const Running*>& restored) const;

  // Load.
  [[nodiscard]] Load load();
  // The work of this thread since the last call, by step.
  [[nodiscard]] std::vector<Work> take_work();
  [[nodiscard]] std::vector<PartitionLoad> slowest_partitions() const;

  Allowance allowance_;
  std::unique_ptr<JobFunctions> functions_;  // before the engine, which uses them
  std::unique_ptr<kernel::Engine> engine_;
  std::vector<Script> scripts_;
  std::vector<kernel::Statement> statements_;
  std::map<std::string, kernel::Table> tables_;
  std::map<std::string, Claim> claims_;  // the first one of each place
  Output output_ = Output::kLines;
  Cluster* cluster_ = nullptr;
  std::vector<Running> running_;
  std::map<std::string, Feed> feeds_;  // by table
  StateLog log_;  // of the thread that writes a checkpoint, as long as there is one
  std::shared_ptr<const std::string> head_;  // of the newest checkpoint: all but its state
  std::optional<Barriers> barriers_;         // behind what that thread uses
  std::future<Result<Joined>> joining_;      // uses the store
  std::chrono::steady_clock::time_point next_catch_up_;  // while there are rows to be read
  std::chrono::steady_clock::time_point updated_ = std::chrono::steady_clock::now();
  std::chrono::steady_clock::duration update_took_ = {};
  std::chrono::steady_clock::time_point memory_checked_;
  LoadMeter meter_;
  Steps steps_;
  uint64_t turns_ = 0;  // of the feeds
  size_t parts_ = 1;
  bool is_resumed_ = false;
  std::optional<Share> share_;  // this is a part of another job
};

}  // namespace quorate::stream
