// SPDX-License-Identifier: Apache-2.0
// UdfEvaluator: evaluates a job's Python functions, and the SQL function get_key(), which reads
// keys from the cluster.
#pragma once

#include <deque>
#include <map>
#include <memory>
#include <mutex>
#include <string>
#include <vector>

#include "programs/stream/connectors/cluster_connector.h"
#include "programs/stream/engine/python/process.h"

namespace quorate::stream {

class UdfEvaluator final : public kernel::ExternalFunctions {
 public:
  // `python` is the interpreter. If it is empty, Python functions are not allowed. `cluster` may be
  // null.
  UdfEvaluator(std::string python, ClusterConnector* cluster)
      : python_(std::move(python)), cluster_(cluster) {}

  // Each reader thread has its own UdfEvaluator. This call makes it count its failed function calls
  // in `main_evaluator`, the main job's instance. Call it before any function runs.
  void share_failure_counts(const UdfEvaluator& main_evaluator) {
    failures_ = main_evaluator.failures_;
  }
  // Starts the Python processes, so that errors in the source code of a Python function are
  // reported before any row is read.
  [[nodiscard]] Status start();

  [[nodiscard]] Result<Call> define(const kernel::PythonFunction& function) override;
  [[nodiscard]] Result<Values> look_up(const std::string& keyspace,
                                       const std::vector<std::string>& keys) override;

  // Returns, by function, how many calls in this process failed and returned NULL because of
  // on_error = 'skip'.
  [[nodiscard]] std::map<std::string, uint64_t> failures() const;
  // Maps each function's name to its option `step`: the name under which the function appears in
  // the job's per-step metrics (step_metrics.h).
  [[nodiscard]] const std::map<std::string, std::string>& step_names() const { return step_names_; }

 private:
  struct FailureCounts {
    std::mutex mutex;
    std::map<std::string, uint64_t> counts;
  };
  void count_failures(const std::string& function, const PythonProcess::Answer& answer);

  const std::string python_;
  ClusterConnector* const cluster_;
  std::deque<PythonProcess> processes_;
  std::map<std::string, std::string> step_names_;
  std::shared_ptr<FailureCounts> failures_ = std::make_shared<FailureCounts>();
};

}  // namespace quorate::stream
