// SPDX-License-Identifier: Apache-2.0
// The scheduling policy: which task a worker gets next, and which other tasks join its batch. This
// file also builds the response that hands the tasks to the worker. None of these functions changes
// any state.
#pragma once

#include <cstdint>
#include <optional>
#include <set>
#include <vector>

#include "service/task/scheduler_index.h"
#include "service/task/verbs.h"

namespace quorate::service::task {

struct ChosenTask {
  RunNumber run = {};
  TaskNumber task = {};
  const RequirementClass* requirement_class = nullptr;
  bool is_first_attempt = false;  // the task has not run before, so it may join a batch
};

struct NewLeases {
  std::vector<AttemptId> attempts = {};
  uint64_t last_lease = 0;  // number of the newest lease among them
};

// Returns the task that the worker should run next, if any. Tasks are submitted in sets called
// runs, which are searched in scheduling order (Pool::run_queue) for a task that fits the worker.
// Occasionally the search starts at a random run, so that runs of low priority do not starve.
// Adds the work of the search to `steps`. From `steps_max` on, it compares no more requirements
// with workers.
[[nodiscard]] std::optional<ChosenTask> choose_task(const SchedulerIndex& scheduler,
                                                    const Worker& worker, uint64_t& steps,
                                                    uint64_t steps_max = UINT64_MAX);
// Returns false if a quick search shows that choose_task() would find no task for the worker.
[[nodiscard]] bool may_have_work(const SchedulerIndex& scheduler, const Worker& worker);
// Returns a batch of at most `max` tasks that the worker can run in one process. The batch has the
// chosen task, followed by later tasks of the same run.
[[nodiscard]] std::vector<TaskNumber> build_batch(const SchedulerIndex& scheduler,
                                                  const ChosenTask& choice, size_t max);

// Returns how many bytes a task adds to the response for a worker. The tasks of a run have common
// settings, which are sent only once. `runs` tracks the runs whose settings are already counted.
[[nodiscard]] size_t lease_response_bytes(const SchedulerIndex& scheduler, const AttemptId& attempt,
                                          std::set<RunNumber>& runs);
// The leases of a worker are numbered, so that it can ask for those that it has not seen yet.
// Returns the attempts leased after number `after`, as many as fit into one response. Cancelled
// attempts are left out.
[[nodiscard]] NewLeases leases_after(const SchedulerIndex& scheduler, const Worker& worker,
                                     Sequence after);
// Builds the response that hands the leased tasks to the worker. The response contains string views
// into the state machine's table.
[[nodiscard]] LeaseResult make_lease_result(const SchedulerIndex& scheduler,
                                            const NewLeases& leases);

}  // namespace quorate::service::task
