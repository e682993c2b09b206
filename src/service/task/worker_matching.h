// SPDX-License-Identifier: Apache-2.0
// Checks whether a worker can run a task, and explains why a task has not found a worker.
#pragma once

#include <cstdint>
#include <map>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "service/task/scheduler_index.h"

namespace quorate::service::task {

// Returns true if the worker could run a task with these needs when idle.
[[nodiscard]] bool fits_when_idle(const Worker& worker, const Requirements& requirements);
// Returns true if the worker has enough free resources now, and the task's locks are free.
[[nodiscard]] bool fits_now(const Pool& pool, const Worker& worker,
                            const Requirements& requirements);
// Returns true if the worker has reported that it cannot run any task of the run.
[[nodiscard]] bool has_refused_run(const Run& run, const Worker& worker);

// Makes a name, which may contain any bytes, printable for use in a message.
[[nodiscard]] std::string printable(std::string_view name);

inline constexpr std::string_view kBackoffWaitReason =
    "the backoff before a retry has not passed yet";

// Explains why tasks are waiting, and caches the explanations. It must not outlive a change of
// the state. Of all the workers of the pool, it picks the one that comes closest to being able to
// run the task, and reports what that worker lacks.
class WaitExplainer {
 public:
  [[nodiscard]] std::vector<WaitReason> explain(const Run& run);
  // Explains why the run's tasks with the requirements `requirement_class` are waiting. To bound
  // the cost of a query, at most kTaskWaitReasonChecksMax workers and labels are examined in total.
  // After that, explanations are empty.
  [[nodiscard]] const WaitReason& explain(const Run& run,
                                          const RequirementClass& requirement_class);
  // Must be called before each further query.
  void reset_work_limit() { work_done_ = 0; }

 private:
  [[nodiscard]] WaitReason diagnose(const Run& run, const Requirements& requirements);

  std::map<std::pair<RunNumber, std::string_view>, WaitReason> cache_;
  uint64_t work_done_ = 0;
};

}  // namespace quorate::service::task
