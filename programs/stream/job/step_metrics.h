// SPDX-License-Identifier: Apache-2.0
// StepMetrics: the user's view of a job, and the load of each part of it. A step is a table that
// the job reads or writes, or an operator that users recognize from the query. Other operators
// count as part of the preceding step.
//
//   bid --> where (price > 100) --> group by auction, window_end --> hot
//
// Each reader thread has its own copy of all steps (reader_pool.h). StepLoad::busy_percent has one
// value for each thread. The last value belongs to the thread that merges the readers' results.
#pragma once

#include <chrono>
#include <cstddef>
#include <map>
#include <set>
#include <string>
#include <vector>

#include "programs/stream/kernel/plan.h"
#include "programs/stream/metrics/load_metrics.h"
#include "programs/stream/operators/operator.h"

namespace quorate::stream {

class StepMetrics {
 public:
  using Clock = std::chrono::steady_clock;

  explicit StepMetrics(Clock::time_point begin = Clock::now()) : last_report_at_(begin) {}

  // Adds a query that writes to the table `target`. Each reader thread has a copy of the job, and
  // all copies must add their queries in the same order. `names` maps a Python function to the
  // display name of the step that calls it.
  using UdfStepNames = std::map<std::string, std::string>;
  void add_plan(const kernel::Plan& plan, const std::string& target,
                const UdfStepNames& names = {});

  // Returns the name of the step to which a node of a query belongs.
  [[nodiscard]] const std::string& name_of(size_t query, size_t node) const {
    return steps_[queries_[query].steps[node]].name;
  }

  // ---- Each thread sums up its rows and time in a vector with one OperatorStats per step.

  [[nodiscard]] std::vector<OperatorStats> make_empty_stats() const {
    return std::vector<OperatorStats>(steps_.size());
  }
  void add_read_time(const std::string& table, std::chrono::nanoseconds time,
                     std::vector<OperatorStats>& stats) const;
  void add_query_stats(size_t query, const std::vector<OperatorStats>& nodes,
                       const OperatorStats& sink, std::vector<OperatorStats>& stats) const;

  // ---- The main job combines the work of all threads into a load report.

  void record_stats(size_t thread, const std::vector<OperatorStats>& stats);
  // Returns the load of each step since the previous report. Returns an empty list if the previous
  // report is less than a second old.
  [[nodiscard]] std::vector<StepLoad> take_load(Clock::time_point now);

 private:
  struct Step {
    std::string name;
    std::vector<size_t> inputs;
    bool has_udf_name = false;  // true if `name` is the display name of a Python function
  };
  struct QuerySteps {
    std::vector<size_t> steps;  // for each plan node, the index of its step
    // A step that the user sees may consist of several plan nodes. This marks the first node of
    // each step, whose input rows give the step's input rate.
    std::vector<bool> is_step_start;
    size_t sink_step = 0;
  };

  size_t add_step(std::string name, std::vector<size_t> inputs);

  std::vector<Step> steps_;
  std::vector<QuerySteps> queries_;
  std::map<std::string, size_t> source_steps_;
  std::map<std::string, size_t> sink_steps_;
  std::set<std::string> views_;
  std::vector<std::vector<OperatorStats>> stats_by_thread_;
  Clock::time_point last_report_at_;
};

}  // namespace quorate::stream
