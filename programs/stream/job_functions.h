// SPDX-License-Identifier: Apache-2.0
// JobFunctions: does the work of a job's functions in Python, and of get_key().
#pragma once

#include <deque>
#include <map>
#include <memory>
#include <mutex>
#include <string>
#include <vector>

#include "programs/stream/connectors/cluster.h"
#include "programs/stream/python/process.h"

namespace quorate::stream {

class JobFunctions final : public kernel::Outside {
 public:
  // `python`: the interpreter; empty: none is allowed. The cluster may be null.
  JobFunctions(std::string python, Cluster* cluster)
      : python_(std::move(python)), cluster_(cluster) {}

  // Before the first call: failures count for that job, of which this is a part.
  void report_to(const JobFunctions& whole) { failures_ = whole.failures_; }
  // Starts the processes now, so that a mistake in a source shows before any row is read.
  [[nodiscard]] Status start();

  [[nodiscard]] Result<Call> define(const kernel::PythonFunction& function) override;
  [[nodiscard]] Result<Values> look_up(const std::string& keyspace,
                                       const std::vector<std::string>& keys) override;

  // The calls in this process that gave NULL because of on_error = 'skip', by function.
  [[nodiscard]] std::map<std::string, uint64_t> failures() const;

 private:
  struct Failures {
    std::mutex mutex;
    std::map<std::string, uint64_t> counts;
  };
  void note(const std::string& function, const PythonProcess::Answer& answer);

  const std::string python_;
  Cluster* const cluster_;
  std::deque<PythonProcess> processes_;
  std::shared_ptr<Failures> failures_ = std::make_shared<Failures>();
};

}  // namespace quorate::stream
