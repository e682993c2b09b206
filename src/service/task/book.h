// SPDX-License-Identifier: Apache-2.0
// The derived state of the task machine: the waiting tasks and the tasks of each worker. It is
// computed from the records in the table, and rebuilt from them when a snapshot is restored.
// Containers that influence a decision are ordered by contents, never by addresses.
#pragma once

#include <algorithm>
#include <cstdint>
#include <map>
#include <set>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "service/task/record.h"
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
};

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

  // Sets how many processors the tasks of a worker use.
  void use(Worker& worker, uint64_t cpu_used) {
    rooms.erase(worker.room());
    worker.cpu_used = cpu_used;
    if (worker.record->push) {
      rooms.insert(worker.room());
    }
  }
};

}  // namespace quorate::service::task
