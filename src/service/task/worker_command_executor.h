// SPDX-License-Identifier: Apache-2.0
// WorkerCommandExecutor: handles the commands of workers. It registers workers, leases tasks to
// them, accepts their results, and requeues the tasks of a lost worker.
//
// Invariant: the timer queue (DeadlineQueue) contains the expiry time of each worker's lease, and
// the `timer_at` of each retained lock.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include "service/task/limits.h"
#include "service/task/run_lifecycle.h"
#include "service/task/scheduler_index.h"
#include "service/task/scheduling_policy.h"
#include "service/task/task_lifecycle.h"
#include "service/task/verbs.h"
#include "state/deadline_queue.h"
#include "state/table.h"

namespace quorate::service::task {

// Counts the workers whose leases have expired since this process started. The count is local to
// this node, and is not replicated.
struct LostWorkerStats {
  uint64_t count = 0;
  std::string last_name;
  std::string last_pool;
};

class WorkerCommandExecutor {
 public:
  WorkerCommandExecutor(Table& table, DeadlineQueue& timers, SchedulerIndex& scheduler,
                        TaskLifecycle& tasks, RunLifecycle& runs)
      : table_(table), timers_(timers), scheduler_(scheduler), tasks_(tasks), runs_(runs) {}

  // Must be called before each command, to renew its budget (limits::kTaskSearchStepsMax).
  void reset_search_budget() { search_steps_ = 0; }
  // Returns true if the current command may begin another search for a task.
  [[nodiscard]] bool may_search() const { return search_steps_ < limits::kTaskSearchStepsMax; }
  Answer run(const Register& command, const ApplyContext& context);
  Answer run(const UpdateStatus& command, const ApplyContext& context);
  Answer run(const ReturnTasks& command, const ApplyContext& context);
  Answer run(const Report& command, const ApplyContext& context);
  Answer run(const Drain& command, const ApplyContext& context);
  Answer run(const Leave& command, const ApplyContext& context);
  // Leases tasks to the requesting worker, and then to the workers that receive tasks without
  // polling. Returns only the requester's attempts; make_lease_result() turns them into the
  // response.
  [[nodiscard]] Result<NewLeases> lease_tasks(const LeaseTasks& command,
                                              const ApplyContext& context);
  // Leases waiting tasks to the workers that have asked to receive tasks without polling
  // (LeaseTasks::push).
  void push_tasks(std::string_view pool_name, const ApplyContext& context);
  // Called when the expiry time in a worker's record has passed. Heartbeats do not update that
  // record, so the worker may still be alive. Extends the lease if `renewed` shows that the leader
  // received a heartbeat in time, and removes the worker otherwise.
  void on_lease_timer(Worker& worker, const RenewedLeases& renewed, const ApplyContext& context);
  // Releases a retained lock if the lease of the replaced worker process has expired.
  void on_retained_lock_timer(const ParsedTableKey& parsed_key, const ApplyContext& context);
  // These restore a kWorker or kRetainedLock record from a snapshot, and return false if it is
  // malformed.
  [[nodiscard]] bool restore(const ParsedTableKey& parsed_key, std::string_view record);
  [[nodiscard]] bool restore_retained_lock(const ParsedTableKey& parsed_key,
                                           std::string_view record);

  [[nodiscard]] const LostWorkerStats& lost_workers() const { return lost_workers_; }

 private:
  // Sets the expiry time of the worker's lease, and updates the entry in the timer queue (timers_).
  void extend_lease(Worker& worker, Stamp lease_end);
  void retain_locks(const Worker& worker, const ApplyContext& context);
  // Returns the record, if there is one, and removes it from the table and the timer queue.
  RetainedLockRecord erase_retained_lock(const std::string& key);
  void put_retained_lock(const std::string& key, const RetainedLockRecord& record);
  // Leases to `worker` up to `max` tasks that can run in one process. Returns one AttemptId per
  // task.
  std::vector<AttemptId> lease_batch(const ChosenTask& choice, Worker& worker, size_t max,
                                     const ApplyContext& context);
  void reconcile_held_attempts(const LeaseTasks& command, Worker& worker,
                               const ApplyContext& context);
  [[nodiscard]] ResultDisposition report(std::string_view pool, const TaskResult& result,
                                         const ApplyContext& context);
  // A cancelled or timed-out attempt keeps its resources until its process has exited. This
  // function then releases them. It may delete the attempt's Run, if a client has already dropped
  // that run.
  void end_stopping(const AttemptId& attempt, const ApplyContext& context);
  uint64_t remove_worker(Worker& worker, const ApplyContext& context);

  Table& table_;
  DeadlineQueue& timers_;
  SchedulerIndex& scheduler_;
  TaskLifecycle& tasks_;
  RunLifecycle& runs_;
  LostWorkerStats lost_workers_;
  uint64_t search_steps_ = 0;  // of the current command
};

}  // namespace quorate::service::task
