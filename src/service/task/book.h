// SPDX-License-Identifier: Apache-2.0
// Book: the pools, runs and workers of the task machine in memory, with the waiting tasks of each
// run and the tasks of each worker. All of it follows from the records in the table, and is rebuilt
// from them when a snapshot is restored.
//
// The record of a run or a worker changes in the book. Its owner calls touch(), and save() writes
// it to the table once, at the end of the command.
//
// Containers that influence a decision are ordered by contents, never by addresses.
#pragma once

#include <algorithm>
#include <cstdint>
#include <map>
#include <optional>
#include <set>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/status.h"
#include "service/task/record.h"
#include "state/machine.h"
#include "state/table.h"
#include "verb/bytes.h"

namespace quorate::service::task {

// The requirements of a task for its worker, and for the tasks with which it may share a process.
// Most tasks of a run need the same, so that only few different requirements must be checked to
// find work for a worker.
struct Needs {
  std::string_view family = {};
  uint64_t cpu = 1;
  uint64_t memory = 0;
  std::vector<Slots> slots = {};
  std::vector<std::string_view> locks = {};
  std::vector<std::string_view> labels = {};
  bool alone = false;
  static void fields(auto& self, auto& io) {
    io("family", self.family);
    io("cpu", self.cpu);
    io("memory", self.memory);
    io("slots", self.slots);
    io("locks", self.locks);
    io("labels", self.labels);
    io("alone", self.alone);
  }
};

[[nodiscard]] inline std::string needs_key(const Submit::Task& task) {
  return encoded(
      Needs{task.family, task.cpu, task.memory, task.slots, task.locks, task.labels, task.alone});
}

// A task as the table has it: views are valid until the table changes.
struct Task {
  TaskNumber number = {};
  Submit::Task spec = {};
  Course course = {};
};

// The tasks of a pool with the same needs. It exists while one of them has not ended.
struct Shape {
  std::string_view key = {};  // the encoded needs, which `needs` views
  Needs needs = {};
  uint64_t tasks = 0;
  uint64_t waiting = 0;
};

// The order in which the waiting tasks of a run begin: the longest first, so that no long one is
// left at the end. Tasks of unknown duration come before them, since they may be long.
struct Turn {
  bool is_known = false;
  uint64_t haste = 0;  // the shorter, the larger
  TaskNumber task = {};
  [[nodiscard]] static Turn of(TaskNumber task, Duration expected) {
    return {expected > Duration(), ~static_cast<uint64_t>(expected.micros()), task};
  }
  auto operator<=>(const Turn&) const = default;
};

// The waiting tasks of one run and shape, by the worker on which they failed last, because another
// one should try them. Tasks that have not failed are under "".
using Line = std::map<std::string, std::set<Turn>, std::less<>>;

// A task that waits for another one. It has all that the end of the other one needs to know,
// because to decode a task with a thousand predecessors for each of them would take minutes.
struct Follower {
  TaskNumber task = {};
  bool needs_success = false;
};

struct Pool;

struct Run {
  RunNumber number = {};
  Pool* pool = nullptr;
  OwnedVerb<RunRecord> record{RunRecord()};
  std::map<std::string_view, Line> lines = {};  // by the key of the shape
  uint64_t waiting = 0;                         // tasks in `lines`
  std::set<TaskNumber> running = {};
  std::set<TaskNumber> delayed = {};
  std::map<TaskNumber, uint64_t> blocked = {};                 // how many others must end first
  std::map<TaskNumber, std::vector<Follower>> followers = {};  // maybe also some that have ended
  std::set<TaskNumber> doomed = {};                            // one that they need has failed
  std::map<Sequence, TaskNumber> ended = {};                   // tasks by their last changes
  std::map<Sequence, TaskNumber> changed = {};  // likewise, of those that have not ended
  // Attempts that do not count any more, but whose processes may still run. They keep their room
  // and their locks.
  std::set<std::pair<TaskNumber, Sequence>> stopping = {};
  std::map<std::string, Sequence, std::less<>> unfit = {};  // instances of workers
  Stamp deadline = Stamp::never();                          // in Due, as is `has_work`
  bool has_work = false;
  bool stands = false;  // in Pool::order
  bool is_touched = false;

  // None of these changes the table, so views of it stay valid.
  void stand_in_line(const Task& task, Shape& shape);
  void leave_line(const Task& task, Shape& shape);
  // The run takes or leaves its place in Pool::order. It must not stand while its priority or its
  // served work changes.
  void stand();
  void stand_down();
  // A worker has worked so long for the run, instead of as long as was charged before.
  void charge(const Submit::Task& task, Duration worked, Duration before);
  // The attempt takes or frees the room of its worker, and its locks.
  void occupy(TaskNumber task, const Try& attempt, const Shape& shape);
  void vacate(TaskNumber task, const Try& attempt);
  // Sets the outcome, unless there is one; Runs::work() then cancels the rest of the tasks.
  // `reason`: as a client gave it.
  void stop(RunOutcome outcome, std::string_view reason = {});
  // Returns a new token or number of an event.
  [[nodiscard]] Sequence next_sequence(const ApplyContext& context);
  // A task that ends without having run, if there is one.
  [[nodiscard]] std::optional<TaskNumber> next_to_end() const;
  // The larger the priority, the smaller the rank.
  [[nodiscard]] uint64_t rank() const { return Plan::kPriority.max - record->settings.priority; }
};

// The duration of one task counts for at most two hours in the remaining time and in the work done
// for a run, so that the sums over all tasks do not overflow.
[[nodiscard]] inline Duration counted(Duration time) {
  return std::min(time, Duration::seconds(7'200));
}

[[nodiscard]] inline bool has_task(const Run& run, TaskNumber task) {
  return !run.record->dropped && !task.none() && task.value() <= run.record->tasks;
}

// Tasks that a worker got with one token; together they need the room of one.
struct Batch {
  const Shape* shape = nullptr;
  uint64_t lease = 0;  // Try::lease
  std::set<TaskNumber> tasks = {};
};

// The order in which workers get tasks without asking: the one with the most free processors first.
struct Room {
  uint64_t busy = 0;  // the more processors are free, the smaller
  std::string_view worker = {};
  auto operator<=>(const Room&) const = default;
};

struct Worker {
  std::string_view name = {};
  Pool* pool = nullptr;
  OwnedVerb<WorkerRecord> record{WorkerRecord()};
  std::map<std::pair<RunNumber, Sequence>, Batch> batches = {};
  uint64_t cpu_used = 0;
  uint64_t memory_used = 0;
  std::map<std::string, uint64_t, std::less<>> slots_used = {};  // has no zeros
  bool is_touched = false;
  mutable uint64_t idle_at = 0;  // Pool::changes when there was nothing for it to run

  // Both count memory and slots. Pool::use() counts the processors.
  void reserve(const Needs& needs) {
    memory_used += needs.memory;
    for (const Slots& slots : needs.slots) {
      if (slots.count != 0) {
        slots_used[std::string(slots.name)] += slots.count;
      }
    }
  }
  void release(const Needs& needs) {
    memory_used -= needs.memory;
    for (const Slots& slots : needs.slots) {
      const auto used = slots_used.find(slots.name);
      if (slots.count != 0 && (used->second -= slots.count) == 0) {
        slots_used.erase(used);
      }
    }
  }

  [[nodiscard]] uint64_t cpu_free() const { return record->cpu - std::min(record->cpu, cpu_used); }
  [[nodiscard]] Room room() const { return {~cpu_free(), name}; }
  // These include the attempts that are to stop.
  [[nodiscard]] std::vector<Attempt> attempts() const;
  [[nodiscard]] uint64_t running() const {
    uint64_t count = 0;
    for (const auto& [key, batch] : batches) {
      count += batch.tasks.size();
    }
    return count;
  }
};

// The order of the runs of a pool: by priority, then by the work that was done for them so far.
struct RunTurn {
  uint64_t rank = 0;  // the smaller the priority, the larger
  uint64_t served = 0;
  RunNumber run = {};
  auto operator<=>(const RunTurn&) const = default;
};

struct Pool {
  std::string_view name = {};
  std::map<std::string, Worker, std::less<>> workers = {};
  std::map<std::string, RunNumber, std::less<>> names = {};  // of runs that were not dropped
  std::map<std::string, Shape, std::less<>> shapes = {};
  std::set<std::string, std::less<>> locks = {};  // that running tasks hold
  std::set<RunTurn> order = {};                   // runs with waiting tasks
  std::set<Room> rooms = {};                      // of the workers that have asked for Take::push
  uint64_t changes = 1;  // grows whenever there may be a task for a worker that had none
  uint64_t runs = 0;     // with those that were dropped
  uint64_t cpu = 0;      // of all workers

  // Finds or adds the shape of a task. release() takes one from Shape::tasks.
  [[nodiscard]] Shape& shape_of(const Submit::Task& task);
  void release(Shape& shape);
  // Sets how many processors the tasks of a worker use.
  void use(Worker& worker, uint64_t cpu_used) {
    rooms.erase(worker.room());
    worker.cpu_used = cpu_used;
    if (worker.record->push) {
      rooms.insert(worker.room());
    }
  }
};

[[nodiscard]] Status no_such_run();
[[nodiscard]] Status no_such_worker();
// The refusal for a limit of the group.
[[nodiscard]] Status full_of(std::string_view what);

// Pointers are null if there is no such thing.
class Book {
 public:
  using Pools = std::map<std::string, Pool, std::less<>>;

  // `bytes_max` limits the table; it must be the same at all replicas.
  Book(Table& table, uint64_t bytes_max) : table_(table), bytes_max_(bytes_max) {}

  [[nodiscard]] Result<Run*> find_or_make(std::string_view pool, std::string_view name,
                                          const ApplyContext& context);
  // A new worker has an empty record.
  [[nodiscard]] Worker& find_or_make_worker(std::string_view pool, std::string_view name);
  // Both erase the record, and the pool if nothing else is in it. REQUIRES: it has no tasks.
  void forget(Run& run);
  void forget(Worker& worker);
  void touch(Run& run);
  void touch(Worker& worker);
  [[nodiscard]] Totals& touch_totals() {
    totals_touched_ = true;
    return totals_;
  }
  // Writes the records that were touched. `hand` is that of Suites, which is kept with the totals.
  void save(std::string_view hand);
  void bump_wake_count() { ++wake_count_; }

  void clear();
  void restore(const Totals& totals);
  // Takes a kRun, kShared or kUnfit record of an image; returns false if it is damaged.
  [[nodiscard]] bool restore(const KeyParts& parts, std::string_view record);

  [[nodiscard]] Run* find_run(RunNumber number);
  [[nodiscard]] Run* find_run(std::string_view pool, std::string_view name);
  [[nodiscard]] const Run* find_run(std::string_view pool, std::string_view name) const;
  // Workers name attempts by the number of their run, which may belong to another pool: one whose
  // workers have the same names, and that the client has no right to.
  [[nodiscard]] bool has_run(std::string_view pool, RunNumber number) const;
  [[nodiscard]] Worker* find_worker(std::string_view pool, std::string_view name);
  [[nodiscard]] const Worker* find_worker(std::string_view pool, std::string_view name) const;
  // Refuses an instance that another process has replaced; none stands for any.
  [[nodiscard]] Result<const Worker*> find_instance(std::string_view pool, std::string_view name,
                                                    Sequence instance) const;
  [[nodiscard]] const Pool* find_pool(std::string_view name) const;
  // REQUIRES: the run has the task.
  [[nodiscard]] Task task_of(const Run& run, TaskNumber number) const;
  [[nodiscard]] Course course_of(RunNumber run, TaskNumber number) const;
  // REQUIRES: the run exists.
  [[nodiscard]] bool is_stopping(const Attempt& attempt) const {
    return runs_.at(attempt.run).stopping.contains({attempt.task, attempt.token});
  }
  // True if the table may grow by so many bytes.
  [[nodiscard]] bool has_room(uint64_t bytes) const { return table_.bytes() + bytes <= bytes_max_; }

  [[nodiscard]] const Table& table() const { return table_; }
  [[nodiscard]] const Pools& pools() const { return pools_; }
  [[nodiscard]] const std::map<RunNumber, Run>& runs() const { return runs_; }
  [[nodiscard]] const Totals& totals() const { return totals_; }
  [[nodiscard]] size_t workers() const { return workers_; }
  [[nodiscard]] uint64_t wake_count() const { return wake_count_; }
  // All that follows from the table, as text, to compare two books.
  [[nodiscard]] std::string describe() const;
  void check_invariants() const;
  [[nodiscard]] size_t memory_bytes() const;

 private:
  [[nodiscard]] Pool& pool_of(std::string_view name);
  void forget_if_unused(Pool& pool);
  [[nodiscard]] Run& add_run(RunNumber number, const RunRecord& record);
  [[nodiscard]] bool restore_run(RunNumber number, std::string_view record);

  Table& table_;
  const uint64_t bytes_max_;
  Pools pools_;
  std::map<RunNumber, Run> runs_;
  Totals totals_;  // without the hand
  size_t workers_ = 0;
  uint64_t wake_count_ = 0;
  bool totals_touched_ = false;  // by the current command, as the following
  std::vector<Run*> touched_runs_;
  std::vector<Worker*> touched_workers_;
};

}  // namespace quorate::service::task
