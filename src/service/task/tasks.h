// SPDX-License-Identifier: Apache-2.0
// Tasks: the course of one task, from its place in a line over its attempts to its end. It is the
// only part that writes the records of tasks, and it keeps the book and the due times in step with
// them. After a change the caller must call Runs::work(), or at least touch the run.
//
//   1. A task has one newest attempt, and its result counts once. An attempt is named by its token,
//      which no other attempt of the run has.
//   2. A running task has a worker, which has the room for it and the locks that it needs.
//   3. A task begins after all that it waits for have ended. It ends without having run if one that
//      it needs has failed.
#pragma once

#include <cstdint>
#include <string_view>

#include "service/task/book.h"
#include "service/task/suites.h"
#include "service/task/verbs.h"
#include "state/due.h"
#include "state/table.h"

namespace quorate::service::task {

class Tasks {
 public:
  Tasks(Table& table, Due& due, Book& book, Suites& suites)
      : table_(table), due_(due), book_(book), suites_(suites) {}

  // REQUIRES: it is the next task of the run.
  void add(Run& run, TaskNumber number, const Submit::Task& given);
  // Erases all records of a task that has ended.
  void erase(Run& run, TaskNumber number);
  // REQUIRES: the task waits, and the worker has room for it.
  void lease(Run& run, TaskNumber number, const Worker& worker, Sequence token,
             const ApplyContext& context);
  // REQUIRES: the run has the task.
  [[nodiscard]] Fate report(Run& run, const TaskResult& result, const ApplyContext& context);
  // Puts the task back as if it had not been leased. Returns false if the attempt is not running.
  [[nodiscard]] bool give_back(const Attempt& attempt, const ApplyContext& context);
  // The worker of a running task is gone.
  void lose(Run& run, TaskNumber number, const ApplyContext& context);
  // The worker was considered lost, and is back. Returns true if the attempt runs again, because no
  // other one has begun.
  [[nodiscard]] bool resume(Run& run, const Attempt& attempt, const Worker& worker,
                            const ApplyContext& context);
  // Ends a task without a result. Returns the steps that this has cost beyond one.
  [[nodiscard]] uint64_t end_unrun(Run& run, TaskNumber number, Verdict verdict,
                                   const ApplyContext& context);
  // The process of an attempt is gone. Returns true if it had kept its room and its locks.
  [[nodiscard]] bool end_stopping(Run& run, const Attempt& attempt);
  // The pause of a task is over, or the patience with its attempt.
  void run_due(Run& run, TaskNumber number, const ApplyContext& context);
  // Takes a kTask record of an image; returns false if it is damaged.
  [[nodiscard]] bool restore(const KeyParts& parts, std::string_view record);

 private:
  // These do not change the table, so views of it stay valid.
  void enter(Run& run, const Task& task);
  void leave(Run& run, const Task& task);
  void wait_or_block(Run& run, const Task& task, Shape& shape);
  void release_followers(Run& run, TaskNumber ended, bool is_success);

  void change(Run& run, const Task& task, const Course& next);
  // The newest attempt does not count any more, but its process may still run: until
  // end_stopping(), it keeps its room and its locks.
  void begin_stopping(Run& run, TaskNumber number);
  // `is_final`: a failure is not repeated.
  Fate record_result(Run& run, const Task& task, const Try& result, const ApplyContext& context,
                     bool is_final = false);
  void keep_last_try(const Run& run, TaskNumber number, const Course& course);
  [[nodiscard]] std::string_view fitting(std::string_view text) const;
  [[nodiscard]] bool restore_stopping(Run& run, TaskNumber number, const Try& attempt);

  Table& table_;
  Due& due_;
  Book& book_;
  Suites& suites_;
};

}  // namespace quorate::service::task
