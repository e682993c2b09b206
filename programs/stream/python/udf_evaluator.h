// SPDX-License-Identifier: Apache-2.0
// UdfEvaluator: evaluates a job's Python functions, and the SQL function get_key(), which reads
// keys from the cluster.
#pragma once

#include <atomic>
#include <chrono>
#include <map>
#include <memory>
#include <mutex>
#include <string>
#include <vector>

#include "programs/stream/connectors/cluster_connector.h"
#include "programs/stream/python/process.h"

namespace quorate::stream {

class UdfEvaluator final : public kernel::ExternalFunctions {
 public:
  // `python` is the interpreter. If it is empty, Python functions are not allowed. `cluster` may be
  // null. `activity` is that of the calling thread, and must outlive this object.
  UdfEvaluator(std::string python, ClusterConnector* cluster, Activity& activity)
      : python_(std::move(python)), cluster_(cluster), activity_(activity) {}

  // Each reader thread has its own UdfEvaluator. This call makes it count its failed function calls
  // in `main_evaluator`, the main job's instance. Call it before any function runs.
  void share_failure_counts(const UdfEvaluator& main_evaluator) {
    failures_ = main_evaluator.failures_;
  }
  // Starts the Python processes, so that errors in the source code of a Python function are
  // reported before any row is read.
  [[nodiscard]] Status start();

  [[nodiscard]] Result<Call> define(const kernel::PythonFunction& function) override;
  [[nodiscard]] Call instantiate(const kernel::PythonFunction& function) override;
  [[nodiscard]] Result<Values> get_values(const std::string& keyspace,
                                          const std::vector<std::string>& keys) override;

  // Returns, by function, how many calls in this process failed and returned NULL because of
  // on_error = 'skip'.
  [[nodiscard]] std::map<std::string, uint64_t> failures() const;
  // Maps each function's name to its option `step`: the name under which the function appears in
  // the job's per-step metrics (step_metrics.h).
  [[nodiscard]] const std::map<std::string, std::string>& step_names() const { return step_names_; }
  // Returns the total time of the functions that are called once for each row.
  [[nodiscard]] std::chrono::nanoseconds per_row_time() const { return per_row_time_; }
  // Returns the most rows that such a function works on at once, or 0 if there is no such function.
  [[nodiscard]] size_t concurrency() const { return concurrency_; }

 private:
  struct FailureCounts {
    std::mutex mutex;
    std::map<std::string, uint64_t> counts;
  };
  [[nodiscard]] Call make_call(const kernel::PythonFunction& function,
                               std::shared_ptr<PythonProcess> process);
  void count_failures(const std::string& function, const PythonProcess::Response& response);

  const std::string python_;
  ClusterConnector* const cluster_;
  Activity& activity_;
  std::vector<kernel::PythonFunction> keyed_functions_;
  // The processes of the other functions, which all queries share.
  std::vector<std::shared_ptr<PythonProcess>> processes_;
  std::atomic<std::chrono::nanoseconds> per_row_time_ = std::chrono::nanoseconds(0);
  size_t concurrency_ = 0;
  std::map<std::string, std::string> step_names_;
  std::shared_ptr<FailureCounts> failures_ = std::make_shared<FailureCounts>();
};

}  // namespace quorate::stream
