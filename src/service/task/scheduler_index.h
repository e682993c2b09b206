// SPDX-License-Identifier: Apache-2.0
// SchedulerIndex: the in-memory pools, runs and workers of the task machine, including the waiting
// tasks of each run and the running tasks of each worker. All of it is derived from the records in
// the table, and is rebuilt when a snapshot is restored.
//
// Commands modify the records of runs and workers in the book and call mark_dirty(). At the end of
// the command, save_dirty() writes each touched record to the table once.
//
// For determinism, containers that influence a decision are ordered by value, never by address.
#pragma once

#include <algorithm>
#include <cstdint>
#include <map>
#include <optional>
#include <set>
#include <string>
#include <string_view>
#include <unordered_map>
#include <utility>
#include <vector>

#include "base/hash.h"
#include "base/status.h"
#include "service/task/record.h"
#include "state/machine.h"
#include "state/table.h"
#include "verb/bytes.h"

namespace quorate::service::task {

// Requirements: what a task requires of its worker, and its family (tasks of one family may share a
// process). Most tasks of a run have the same needs, so the scheduler compares a worker with a few
// distinct Requirements instead of with every task.
struct Requirements {
  std::string_view family = {};
  uint64_t cpu = 1;
  uint64_t memory = 0;
  std::vector<ResourceAmount> slots = {};
  std::vector<std::string_view> locks = {};
  std::vector<std::string_view> labels = {};
  bool is_exclusive = false;
  bool needs_custom_worker = false;
  static void fields(auto& self, auto& io) {
    io("family", self.family);
    io("cpu", self.cpu);
    io("memory", self.memory);
    io("slots", self.slots);
    io("locks", self.locks);
    io("labels", self.labels);
    io("alone", self.is_exclusive);
    io("custom_worker", self.needs_custom_worker, Submit::Task::kCustomWorker);
  }
};

[[nodiscard]] inline std::string requirements_key(const Submit::Task& task) {
  return encode_record(Requirements{task.family, task.cpu, task.memory, task.slots, task.locks,
                                    task.labels, task.is_exclusive, task.needs_custom_worker});
}

// A task as read from the table. Its views are valid until the table changes.
struct Task {
  TaskNumber number = {};
  Submit::Task spec = {};
  TaskStatus task_status = {};
};

// One distinct set of Requirements, shared by all tasks of a pool that have these needs. It is
// deleted when the last of those tasks has finished.
struct RequirementClass {
  std::string_view key = {};  // the encoded needs; `requirements` points into it
  Requirements requirements = {};
  // Reference count: unfinished tasks, and aborted attempts whose processes have not exited yet.
  uint64_t ref_count = 0;
  uint64_t waiting = 0;
  std::set<RunNumber> runs = {};  // the runs of the waiting tasks
};

// The order in which the waiting tasks of a run start. The highest priority goes first, and
// then the longest task, so that no long task is left for the end. Tasks of unknown duration count
// as the longest.
struct TaskSortKey {
  uint32_t inverted_priority = 0;
  bool has_estimate = false;
  uint64_t inverted_duration = 0;  // bitwise NOT of the duration, so that longer tasks sort first
  TaskNumber task = {};
  [[nodiscard]] static TaskSortKey of(TaskNumber task, const Submit::Task& spec) {
    return {~static_cast<uint32_t>(spec.priority), spec.expected_duration > Duration(),
            ~static_cast<uint64_t>(spec.expected_duration.micros()), task};
  }
  auto operator<=>(const TaskSortKey&) const = default;
};

// The waiting tasks that belong to the same run and have the same requirements (Requirements). The
// key is the name of the worker that last ran the task, because a retry should avoid that worker.
// Tasks that have not run yet have the empty key.
using WaitQueue = std::map<std::string, std::set<TaskSortKey>, std::less<>>;

// A task that depends on another task. `needs_success` is a copy from the dependent
// task's record. Without the copy, that record would be decoded each time a dependency ends, which
// would take minutes in a run with a thousand dependencies per task.
struct Dependent {
  TaskNumber task = {};
  bool needs_success = false;
};

struct Pool;

struct TaskNameHash : KeyedHash {
  using is_transparent = void;
};

struct Run {
  RunNumber number = {};
  Pool* pool = nullptr;
  OwnedVerb<RunRecord> record{RunRecord()};
  // The waiting tasks, by RequirementClass::key.
  std::map<std::string_view, WaitQueue> wait_queues = {};
  uint64_t waiting = 0;  // tasks in `wait_queues`
  std::set<TaskNumber> running = {};
  std::set<TaskNumber> delayed = {};
  // For each blocked task, the number of its dependencies that have not ended.
  std::map<TaskNumber, uint64_t> blocked = {};
  // For each unfinished task, the tasks that depend on it. Cancelled dependents stay in the list.
  std::map<TaskNumber, std::vector<Dependent>> dependents = {};
  // Tasks that will not run, because a required dependency has failed.
  std::set<TaskNumber> unrunnable = {};
  // The tasks that have ended, keyed by the sequence number of their last change. This index serves
  // the ListEvents query.
  std::map<Sequence, TaskNumber> ended_by_sequence = {};
  // Like `ended_by_sequence`, for unfinished tasks.
  std::map<Sequence, TaskNumber> unfinished_by_sequence = {};
  // The newest task with each name. Only kRollingRun and its predecessors have this index.
  std::unordered_map<std::string, TaskNumber, TaskNameHash, std::equal_to<>> tasks_by_name = {};
  // Attempts (task and token) that were cancelled or timed out, but whose processes may still be
  // running. They keep their resources and locks until the worker confirms the exit.
  std::set<std::pair<TaskNumber, Sequence>> stopping = {};
  // The workers that have declared themselves unable to execute this run's tasks. The key is the
  // worker's name, and the value is the id of the worker process that said so.
  std::map<std::string, Sequence, std::less<>> refusing_workers = {};
  // The run has up to two timers in the timer queue (DeadlineQueue): one at `deadline`, and one for
  // pending cleanup if `has_cleanup_timer` is set. They are recorded here so that
  // RunLifecycle::update_timers() can remove them when they are outdated.
  Stamp deadline = Stamp::never();
  bool has_cleanup_timer = false;
  bool is_queued = false;  // true while the run is in the scheduling queue (Pool::run_queue)
  bool is_dirty = false;
  TaskCounts summed_counts = {};  // this run's part of SchedulerIndex::task_counts()

  void index_name(const Task& task) {
    if (record->name == kRollingRun || record->name.starts_with(kClosedRunPrefix)) {
      tasks_by_name.insert_or_assign(std::string(task.spec.name), task.number);
    }
  }
  // enqueue_task() adds a task to the run's queues of waiting tasks (`wait_queues`), and
  // dequeue_task() removes the task. Run's methods never change the table, so the views in `task`
  // stay valid.
  void enqueue_task(const Task& task, RequirementClass& requirement_class);
  void dequeue_task(const Task& task, RequirementClass& requirement_class);
  // join_run_queue() adds the run to the scheduling queue (Pool::run_queue), and leave_run_queue()
  // removes it. The queue is sorted by priority and by used worker time (`weighted_usage`), so
  // remove the run before changing either.
  void join_run_queue();
  void leave_run_queue();
  // Adds `elapsed` to the run's used worker time (RunRecord::weighted_usage), on which fair
  // scheduling is based. A task is charged an estimate when it starts. To correct the estimate
  // later, pass it as `previous_estimate`, which is subtracted.
  void charge_usage(const Submit::Task& task, Duration elapsed, Duration previous_estimate);
  // reserve_resources() reserves the worker resources and the locks of an attempt;
  // release_resources() releases them.
  void reserve_resources(TaskNumber task, const AttemptRecord& attempt,
                         const RequirementClass& requirement_class);
  void release_resources(TaskNumber task, const AttemptRecord& attempt);
  // Ends the run early with this outcome, unless it has an outcome already.
  // RunLifecycle::advance_run() then cancels the remaining tasks. `reason` is the text that a
  // client gave for cancelling.
  void stop(RunOutcome outcome, std::string_view reason = {});
  // Returns the run's next sequence number, to be used as an attempt token or as an event id.
  [[nodiscard]] Sequence next_sequence(const ApplyContext& context);
  // Returns the next task that must be ended without a result, if any. That is a task whose
  // required dependency has failed or, once the run has been stopped, any unfinished task.
  [[nodiscard]] std::optional<TaskNumber> next_task_to_abort() const;
  // The sort key for the priority: a higher priority has a smaller rank.
  [[nodiscard]] uint64_t priority_rank() const {
    return SettingsUpdate::kPriority.max - record->settings.priority;
  }
};

// Caps a task's duration at two hours, so that the sums over all tasks of a run cannot overflow.
[[nodiscard]] inline Duration capped_duration(Duration time) {
  return std::min(time, Duration::seconds(7'200));
}

[[nodiscard]] inline bool has_task(const Run& run, TaskNumber task) {
  return !run.record->dropped && !task.none() && task.value() <= run.record->tasks;
}

// Tasks that a worker has leased together, under the same attempt token. They run in one
// process, so the whole batch reserves only the resources of a single task.
struct LeasedBatch {
  const RequirementClass* requirement_class = nullptr;
  // Counts the leases granted to this worker; see AttemptRecord::lease_number.
  uint64_t lease_number = 0;
  std::set<TaskNumber> tasks = {};
};

// The sort key for workers in push mode, to which the cluster assigns tasks without being
// asked. The worker with the most free processors gets tasks first.
struct FreeCapacityKey {
  // Bitwise NOT of the number of free processors, so that the idlest worker sorts first.
  uint64_t inverted_free_cpu = 0;
  std::string_view worker = {};
  auto operator<=>(const FreeCapacityKey&) const = default;
};

struct Worker {
  std::string_view name = {};
  Pool* pool = nullptr;
  OwnedVerb<WorkerRecord> record{WorkerRecord()};
  std::map<std::pair<RunNumber, Sequence>, LeasedBatch> batches = {};
  uint64_t cpu_used = 0;
  uint64_t memory_used = 0;
  // Units in use of each named resource, such as "gpu". Unused resources have no entry.
  std::map<std::string, uint64_t, std::less<>> slots_used = {};
  uint64_t task_count = 0;  // the tasks of all batches
  bool is_dirty = false;
  // Value of Pool::change_count when a search last found nothing.
  mutable uint64_t change_count_when_idle = 0;

  // reserve() and release() track the use of memory and named resources. Pool::set_cpu_used()
  // tracks processors.
  void reserve(const Requirements& requirements) {
    memory_used += requirements.memory;
    for (const ResourceAmount& resource : requirements.slots) {
      if (resource.count != 0) {
        slots_used[std::string(resource.name)] += resource.count;
      }
    }
  }
  void release(const Requirements& requirements) {
    memory_used -= requirements.memory;
    for (const ResourceAmount& resource : requirements.slots) {
      const auto used = slots_used.find(resource.name);
      if (resource.count != 0 && (used->second -= resource.count) == 0) {
        slots_used.erase(used);
      }
    }
  }

  [[nodiscard]] uint64_t cpu_free() const { return record->cpu - std::min(record->cpu, cpu_used); }
  [[nodiscard]] FreeCapacityKey capacity_key() const { return {~cpu_free(), name}; }
  // attempts() and running() include cancelled attempts whose processes have not exited yet.
  [[nodiscard]] std::vector<AttemptId> attempts() const;
  [[nodiscard]] uint64_t running() const { return task_count; }
};

// The sort key that decides which run of a pool gets the next free worker. Runs are ordered by
// priority, highest first, and then by used worker time divided by weight, lowest first.
struct RunSortKey {
  uint64_t priority_rank = 0;  // Run::priority_rank()
  uint64_t weighted_usage = 0;
  RunNumber run = {};
  auto operator<=>(const RunSortKey&) const = default;
};

struct Pool {
  std::string_view name = {};
  std::map<std::string, Worker, std::less<>> workers = {};
  // The runs by name, except those that were dropped.
  std::map<std::string, RunNumber, std::less<>> runs_by_name = {};
  std::map<std::string, RequirementClass, std::less<>> requirement_classes = {};
  std::set<std::string, std::less<>> locks = {};           // the locks that running tasks hold
  std::set<std::string, std::less<>> retained_locks = {};  // see RetainedLockRecord
  std::set<RunSortKey> run_queue = {};  // runs with waiting tasks, in scheduling order
  // Workers in push mode (LeaseTasks::push), the least busy first.
  std::set<FreeCapacityKey> push_workers = {};
  // Incremented on every change that could make a task available to an idle worker. This
  // invalidates the cached results of may_have_work().
  uint64_t change_count = 1;
  uint64_t run_count = 0;  // includes dropped runs that are not yet purged
  uint64_t cpu = 0;        // processors of all workers together

  // Tasks with the same resource requirements share one reference-counted entry of
  // `requirement_classes`. requirement_class_of() finds or adds the task's entry. release() drops a
  // reference, and removes the entry when no reference is left.
  [[nodiscard]] RequirementClass& requirement_class_of(const Submit::Task& task);
  void release(RequirementClass& requirement_class);
  // Sets how many processors the tasks of a worker use.
  void set_cpu_used(Worker& worker, uint64_t cpu_used) {
    push_workers.erase(worker.capacity_key());
    worker.cpu_used = cpu_used;
    if (worker.record->is_push_mode) {
      push_workers.insert(worker.capacity_key());
    }
  }
};

[[nodiscard]] Status no_such_run();
[[nodiscard]] Status no_such_worker();
// Returns the quota_exceeded error for a limit of the group; `limit_name` names the limit.
[[nodiscard]] Status quota_error(std::string_view limit_name);

// Holds all pools, runs and workers of a group. The find functions that return a plain pointer
// return null if the object does not exist.
class SchedulerIndex {
 public:
  using Pools = std::map<std::string, Pool, std::less<>>;

  // `bytes_max` limits the size of the table. It must be equal on all replicas.
  SchedulerIndex(Table& table, uint64_t bytes_max) : table_(table), bytes_max_(bytes_max) {}

  [[nodiscard]] Result<Run*> find_or_create_run(std::string_view pool, std::string_view name,
                                                const ApplyContext& context);
  // Finds or adds a worker. The caller must fill in the record of a new one.
  [[nodiscard]] Worker& find_or_create_worker(std::string_view pool, std::string_view name);
  // Erases the run or worker, and also its pool if that becomes empty. REQUIRES: the run or worker
  // has no tasks.
  void remove(Run& run);
  void remove(Worker& worker);
  // These update Pool::retained_locks, and add or erase the pool as necessary.
  void retain_lock(std::string_view pool, std::string_view lock);
  void release_retained_lock(std::string_view pool, std::string_view lock);
  // Marks a record as dirty, so that save_dirty() writes it to the table.
  void mark_dirty(Run& run);
  void mark_dirty(Worker& worker);
  [[nodiscard]] GroupCounters& mutable_totals() {
    are_totals_dirty_ = true;
    return totals_;
  }
  // Writes all dirty records to the table. `eviction_cursor` is the cursor for evicting old test
  // histories (SuiteHistory::eviction_cursor()); it is saved in the GroupCounters record.
  void save_dirty(std::string_view eviction_cursor);
  // Updates task_counts() and oldest_ended_run() after a change of the run. save_dirty() calls it.
  void update_summary(Run& run);
  void bump_wake_count() { ++wake_count_; }
  // Must be called after each change of a pool, which may let an idle worker take a task.
  void tag_waiting_tasks(std::string_view pool);
  [[nodiscard]] state::ChangeTags& change_tags() { return change_tags_; }

  void clear();
  void restore(const GroupCounters& totals);
  // Restores a kRun, kSharedData or kUnfitWorker record from a snapshot. Returns false if it is
  // malformed.
  [[nodiscard]] bool restore(const ParsedTableKey& parsed_key, std::string_view record);

  [[nodiscard]] Run* find_run(RunNumber number);
  [[nodiscard]] Run* find_run(std::string_view pool, std::string_view name);
  [[nodiscard]] const Run* find_run(std::string_view pool, std::string_view name) const;
  // Finds the newest of the rolling run and its predecessors that has a task with this name.
  [[nodiscard]] Result<const Run*> find_run_with_task(std::string_view pool,
                                                      std::string_view task_name) const;
  // Returns true if the run belongs to this pool. Workers identify attempts by run number only, so
  // without this check a client could affect a run in a pool to which it has no rights.
  [[nodiscard]] bool has_run(std::string_view pool, RunNumber number) const;
  [[nodiscard]] Worker* find_worker(std::string_view pool, std::string_view name);
  [[nodiscard]] const Worker* find_worker(std::string_view pool, std::string_view name) const;
  // Finds a worker. `instance` is the id that the worker process received when it registered. Fails
  // with lease_lost if another process has registered under the same name since. An unset
  // `instance` matches any process.
  [[nodiscard]] Result<const Worker*> find_instance(std::string_view pool, std::string_view name,
                                                    Sequence instance) const;
  [[nodiscard]] const Pool* find_pool(std::string_view name) const;
  // REQUIRES: the run has the task.
  [[nodiscard]] Task task_of(const Run& run, TaskNumber number) const;
  [[nodiscard]] TaskStatus task_status_of(RunNumber run, TaskNumber number) const;
  // True if the attempt was cancelled or timed out, but its process may still be running. REQUIRES:
  // the run exists.
  [[nodiscard]] bool is_stopping(const AttemptId& attempt) const {
    return runs_.at(attempt.run).stopping.contains({attempt.task, attempt.token});
  }
  // Returns true if the table may grow by `bytes`.
  [[nodiscard]] bool has_capacity(uint64_t bytes) const {
    return table_.bytes() + bytes <= bytes_max_;
  }

  // Fails at the limit of runs. From format level 3 on, an ended run can make room instead: the
  // caller of find_or_create_run() must then drop oldest_ended_run().
  [[nodiscard]] Status check_run_capacity(const ApplyContext& context) const;
  // Returns the run that ended first and is not dropped. REQUIRES: there is one.
  [[nodiscard]] Run& oldest_ended_run() { return runs_.at(ended_runs_.begin()->second); }

  // The sum of the counts of all runs.
  [[nodiscard]] const TaskCounts& task_counts() const { return task_counts_; }
  [[nodiscard]] const Table& table() const { return table_; }
  [[nodiscard]] const Pools& pools() const { return pools_; }
  [[nodiscard]] const std::map<RunNumber, Run>& runs() const { return runs_; }
  [[nodiscard]] const GroupCounters& totals() const { return totals_; }
  [[nodiscard]] size_t worker_count() const { return worker_count_; }
  [[nodiscard]] uint64_t wake_count() const { return wake_count_; }
  [[nodiscard]] state::YieldCounter& yields() const { return yields_; }
  // Returns all derived state as text, so that two SchedulerIndex objects can be compared.
  [[nodiscard]] std::string debug_string() const;
  void check_invariants() const;
  [[nodiscard]] size_t memory_bytes() const;

 private:
  [[nodiscard]] Pool& find_or_create_pool(std::string_view name);
  void erase_if_unused(Pool& pool);
  void tag_change(const Pool& pool, std::string_view name);
  [[nodiscard]] Run& add_run(RunNumber number, const RunRecord& record);
  [[nodiscard]] bool restore_run(RunNumber number, std::string_view record);

  Table& table_;
  const uint64_t bytes_max_;
  mutable state::YieldCounter yields_;
  Pools pools_;
  std::map<RunNumber, Run> runs_;
  std::set<std::pair<Stamp, RunNumber>> ended_runs_;  // by RunRecord::ended_at; none is dropped
  TaskCounts task_counts_;
  // GroupCounters::eviction_cursor is left empty here; save_dirty() fills it in.
  GroupCounters totals_;
  size_t worker_count_ = 0;
  uint64_t wake_count_ = 0;
  state::ChangeTags change_tags_;
  // This and the next two members list what save_dirty() must write.
  bool are_totals_dirty_ = false;
  std::vector<Run*> dirty_runs_;
  std::vector<Worker*> dirty_workers_;
};

}  // namespace quorate::service::task
