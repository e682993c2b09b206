// SPDX-License-Identifier: Apache-2.0
// ReaderPool: parallel readers. Each part is a copy of the job that reads a share of the sources on
// its own thread.
//
//   part 1: a share of each source -> operators --.  state and rows, some dozens of
//   part 2: a share of each source -> operators --+- times per second -> the job -> windows, sinks
//
// A part never closes a window, so everything that it reads stays in its operators. The main job
// periodically takes that state and merges it into its own. With few GROUP BY keys, the state is
// much smaller than the rows. A checkpoint does not depend on the number of parts, so that number
// may change when the job restarts.
//
// All parts agree on which rows are late. The main job first announces a watermark to them while it
// collects their state, and only then closes windows up to that watermark. So every row that a part
// read before the announcement is included in these windows, and any row of these windows that a
// part reads afterwards is late.
#pragma once

#include <condition_variable>
#include <cstddef>
#include <functional>
#include <future>
#include <map>
#include <memory>
#include <mutex>
#include <string>
#include <thread>
#include <utility>
#include <vector>

#include "programs/stream/connectors/source.h"
#include "programs/stream/job/idleness.h"
#include "programs/stream/metrics/latency_meter.h"
#include "programs/stream/operators/operator.h"

namespace quorate::stream {

// The instructions that the job passes to its reader threads when it collects their state.
struct CollectRequest {
  std::map<std::string, kernel::Time> watermarks;  // by table: the new watermark
  // For each table, source positions before which the input is no longer needed. The reader passes
  // them to Source::release().
  std::map<std::string, std::vector<std::string>> released_positions;
};

// ReaderOutput: everything that a reader thread has accumulated since the last collect().
struct ReaderOutput {
  struct TableProgress {
    std::string position;
    InputWatermark watermark;
    uint64_t rows = 0;
    uint64_t skipped = 0;
    uint64_t lag = 0;
    std::vector<PartitionWatermark> partitions;
  };
  std::map<std::string, TableProgress> tables;  // the tables that this thread reads, by name
  // For each query, the state of its operators and the rows that its sink has buffered.
  std::vector<std::pair<std::string, std::string>> queries;
  // The rows processed and the time spent in each step of the job (see step_metrics.h).
  std::vector<OperatorStats> stats;
  std::vector<LatencySample> latency_samples;
};

class ReaderTask {
 public:
  virtual ~ReaderTask() = default;
  // Reads one batch. Returns false if there is nothing to do until the next collect().
  [[nodiscard]] virtual Result<bool> read_step() = 0;
  [[nodiscard]] virtual Result<ReaderOutput> collect(const CollectRequest& request) = 0;
};

class ReaderPool {
 public:
  // Creates the ReaderTask of one reader thread, and is called on that thread.
  using TaskFactory =
      std::function<Result<std::unique_ptr<ReaderTask>>(const ReaderAssignment& assignment)>;

  // Starts `count` threads, and waits until each has created its part.
  [[nodiscard]] static Result<std::unique_ptr<ReaderPool>> start(size_t count,
                                                                 const TaskFactory& make_task);
  ~ReaderPool();

  // Collects the state of all reader threads. If any of them has failed, returns its error.
  [[nodiscard]] Result<std::vector<ReaderOutput>> collect(const CollectRequest& request);

 private:
  struct ReaderThread {
    std::mutex mutex;
    std::condition_variable wakeup;
    const CollectRequest* request = nullptr;  // the pending request from collect(), if any
    std::promise<Result<ReaderOutput>> response;
    bool is_stopping = false;
    std::thread thread;
  };

  static void run(ReaderThread& reader, ReaderTask& task);

  std::vector<std::unique_ptr<ReaderThread>> threads_;
};

}  // namespace quorate::stream
