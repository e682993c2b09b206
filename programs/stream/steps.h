// SPDX-License-Identifier: Apache-2.0
// Steps: a job as people see it, and how busy each part of it is. A step is a table that the job
// reads or writes, or an operator that people know from the query. The others count as part of the
// step before them.
//
//   bid --> where (price > 100) --> group by auction, window_end --> hot
//
// Every thread that reads sources has a copy of all steps (parts.h). The thread that merges what
// they have comes last.
#pragma once

#include <chrono>
#include <cstddef>
#include <map>
#include <string>
#include <vector>

#include "programs/stream/kernel/plan.h"
#include "programs/stream/load.h"
#include "programs/stream/operators/operator.h"

namespace quorate::stream {

class Steps {
 public:
  using Clock = std::chrono::steady_clock;

  explicit Steps(Clock::time_point begin = Clock::now()) : since_(begin) {}

  // A query whose rows go to the table `target`. Queries must be added in the same order by all
  // copies of a job.
  void add(const kernel::Plan& plan, const std::string& target);

  // ---- the work of one thread, by step

  [[nodiscard]] std::vector<Work> begin_work() const { return std::vector<Work>(steps_.size()); }
  void add_reading(const std::string& table, std::chrono::nanoseconds time,
                   std::vector<Work>& work) const;
  void add_query(size_t query, const std::vector<Work>& nodes, const Work& sink,
                 std::vector<Work>& work) const;

  // ---- the load of all threads

  void note(size_t thread, const std::vector<Work>& work);
  // Since it last gave something, which it does once a second at most.
  [[nodiscard]] std::vector<StepLoad> take_load(Clock::time_point now);

 private:
  struct Step {
    std::string name;
    std::vector<size_t> inputs;
  };
  struct Query {
    std::vector<size_t> steps;   // by node
    std::vector<bool> is_first;  // likewise: the rows of the step are those that come here
    size_t result = 0;
  };

  size_t add_step(std::string name, std::vector<size_t> inputs);

  std::vector<Step> steps_;
  std::vector<Query> queries_;
  std::map<std::string, size_t> sources_;
  std::map<std::string, size_t> results_;
  std::vector<std::vector<Work>> threads_;
  Clock::time_point since_;
};

}  // namespace quorate::stream
