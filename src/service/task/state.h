// SPDX-License-Identifier: Apache-2.0
// State: the task machine of one group, which holds whole pools.
//
// All that there is to keep stands in a Table (record.h). Beside it stands what follows from it:
// the book (book.h), and when what is due.
//
//   1. A task has one newest attempt, and its result counts once. An attempt is named by its token,
//      which no other attempt of the run has.
//   2. A running task has a worker, which has the room for it and the locks that it needs.
//   3. A task begins after all that it waits for have ended. It ends without having run if one that
//      it needs has failed.
//   4. What takes long (cancelling a run, forgetting it) is done in steps of kTaskStepMax. Due has
//      the runs with work left; nothing of such a run is leased meanwhile.
//   5. A refusal changes nothing.
#pragma once

#include <cstdint>
#include <map>
#include <memory>
#include <optional>
#include <set>
#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"
#include "service/task/book.h"
#include "service/task/record.h"
#include "service/task/verbs.h"
#include "state/due.h"
#include "state/machine.h"
#include "state/registry.h"
#include "state/table.h"
#include "verb/machine_verbs.h"

namespace quorate::service::task {

class Holdups;

class State : public MachineVerbs<Command, Query, Answer>, private Table::RestoreObserver {
 public:
  static constexpr ServiceId kService = ServiceId::kTask;
  static constexpr ServiceName kName = {"task", "runs", "Runs and workers",
                                        "run tasks on the workers of the cluster"};
  using Stats = task::Stats;
  // All of a pool is in one group.
  [[nodiscard]] static std::string_view home_of(const auto& verb) { return verb.pool; }

  struct Options {
    uint64_t hash_seed = 0;                      // of the table; see Table
    uint64_t bytes_max = limits::kTaskBytesMax;  // of the table; the same at all replicas
  };
  State() : State(Options{}) {}
  explicit State(const Options& options) : table_(options.hash_seed), options_(options) {}

  // Before: the command passed check(). The views of the answer are valid until the next apply().
  [[nodiscard]] Answer apply(const Command& command, const Moment& moment);
  // Before: the query passed check(). The answer's views are valid until the next apply().
  [[nodiscard]] Answer query(const Query& query, Stamp now) const;
  // Returns 1 if a client that waits for the subject (subject_of()) may continue.
  [[nodiscard]] uint64_t ready(std::string_view subject) const;
  // Grows with each change that a client may wait for. It belongs to this process and is not part
  // of the state.
  [[nodiscard]] uint64_t news() const { return news_; }
  // Workers whose leases have expired since this process began. They are not part of the state.
  struct LostWorkers {
    uint64_t count = 0;
    std::string last_name;
    std::string last_pool;
  };
  [[nodiscard]] const LostWorkers& lost_workers() const { return lost_workers_; }

  [[nodiscard]] Stamp next_due() const { return due_.next(); }
  [[nodiscard]] std::string due_command(Stamp now) const;
  [[nodiscard]] DueStep due_step(Stamp now, const Heard& heard) const;
  void subjects(const Query& query, std::vector<std::string>& out) const;
  [[nodiscard]] bool has_subject(std::string_view subject) const;

  [[nodiscard]] std::unique_ptr<SnapshotSource> freeze() { return table_.freeze(); }
  void restore_begin() override;
  [[nodiscard]] Status restore_piece(std::string_view piece) {
    return table_.restore_piece(piece, this);
  }
  [[nodiscard]] Status restore_end();
  [[nodiscard]] uint64_t digest() const { return table_.digest(); }
  void check_invariants() const;
  [[nodiscard]] uint64_t work() const { return table_.work(); }
  [[nodiscard]] size_t memory_bytes() const;

 private:
  // A task as the table has it: views are valid until the table changes.
  struct Task {
    TaskNumber number = {};
    Submit::Task spec = {};
    Course course = {};
  };

  Answer run(const Submit& command, const Moment& moment);
  Answer run(const Configure& command, const Moment& moment);
  Answer run(const Cancel& command, const Moment& moment);
  Answer run(const Rerun& command, const Moment& moment);
  Answer run(const Drop& command, const Moment& moment);
  Answer run(const Register& command, const Moment& moment);
  Answer run(const Take& command, const Moment& moment);
  Answer run(const Return& command, const Moment& moment);
  Answer run(const Report& command, const Moment& moment);
  Answer run(const Drain& command, const Moment& moment);
  Answer run(const Leave& command, const Moment& moment);
  Answer run(const RunDue& command, const Moment& moment);

  Answer answer(const Info& query) const;
  Answer answer(const Wait& query) const;
  Answer answer(const List& query) const;
  Answer answer(const Results& query) const;
  Answer answer(const Events& query) const;
  Answer answer(const Workers& query) const;
  Answer answer(const Audit& query) const;
  Answer answer(const History& query) const;
  Answer answer(const Beat& query) const;
  Answer answer(const Stats& query) const;
  Answer answer(const Next& query) const;

  // state.cc: runs. Pointers are null if there is no such thing.
  [[nodiscard]] Run* find_run(std::string_view pool, std::string_view name);
  [[nodiscard]] const Run* find_run(std::string_view pool, std::string_view name) const;
  [[nodiscard]] Run* find_run(RunNumber number);
  // Workers name attempts by the number of their run, which may belong to another pool: one whose
  // workers have the same names, and that the client has no right to.
  [[nodiscard]] bool has_run(std::string_view pool, RunNumber number);
  [[nodiscard]] Result<Run*> find_or_make(std::string_view pool, std::string_view name,
                                          const Moment& moment);
  [[nodiscard]] Pool& pool_of(std::string_view name);
  void forget_if_unused(Pool& pool);
  void configure(Run& run, const Plan& plan);
  [[nodiscard]] Status check_tasks(const Run* run, const Submit& command, uint64_t first,
                                   size_t known) const;
  [[nodiscard]] Status check_shared(const Run* run, const Plan& plan) const;
  [[nodiscard]] std::string_view fitting(std::string_view text) const;
  void add(Run& run, TaskNumber number, const Submit::Task& task);
  // Refuses a task that has not ended, or that could not begin now because of its predecessors.
  [[nodiscard]] Result<Submit::Task> task_to_retry(const Run& run, TaskNumber number) const;
  // `reason`: as a client gave it.
  void stop(Run& run, RunOutcome outcome, std::string_view reason = {});
  void drop(Run& run, const Moment& moment);
  void touch(Run& run);
  void touch(Worker& worker, const Pool& pool);
  void save_touched();

  // state_work.cc: what is done in steps, and what is due.
  void work(Run& run, const Moment& moment);
  [[nodiscard]] static std::optional<TaskNumber> next_to_end(const Run& run);
  void finish_if_done(Run& run, const Moment& moment);
  // True if nothing is left of it.
  [[nodiscard]] bool purge(Run& run);
  void schedule(Run& run);
  std::string run_first_due(const RenewedLeases& renewed, const Moment& moment);

  // state_task.cc: one task, from its place in a line to its end.
  [[nodiscard]] Task task_of(const Run& run, TaskNumber number) const;
  [[nodiscard]] Course course_of(RunNumber run, TaskNumber number) const;
  void enter(Run& run, const Task& task);
  void leave(Run& run, const Task& task);
  void change(Run& run, const Task& task, const Course& next);
  [[nodiscard]] static Shape& shape_of(Pool& pool, const Submit::Task& task);
  static void release(Pool& pool, Shape& shape);
  void wait_or_block(Run& run, const Task& task, Shape& shape);
  void stand_in_line(Run& run, const Task& task, Shape& shape);
  void leave_line(Run& run, const Task& task, Shape& shape);
  void release_followers(Run& run, TaskNumber ended, bool is_success);
  static void occupy(Run& run, TaskNumber task, const Try& attempt, const Shape& shape);
  static void vacate(Run& run, TaskNumber task, const Try& attempt);
  // The newest attempt does not count any more, but its process may still run: until
  // end_stopping(), it keeps its room and its locks.
  void begin_stopping(Run& run, TaskNumber task);
  static void enter_stopping(Run& run, const Task& task, const Try& attempt);
  // The process of the attempt is gone, if it had one.
  void end_stopping(const Attempt& attempt, const Moment& moment);
  void stand(Run& run);
  void stand_down(Run& run);
  // A worker has worked so long for the run, instead of as long as was charged before.
  void charge(Run& run, const Submit::Task& task, Duration worked, Duration before);
  void lease(Run& run, TaskNumber number, const Worker& worker, Sequence token,
             const Moment& moment);
  // `is_final`: a failure is not repeated.
  [[nodiscard]] Fate settle(Run& run, const Task& task, const Try& result, const Moment& moment,
                            bool is_final = false);
  void end_unrun(Run& run, TaskNumber number, Verdict verdict, const Moment& moment);
  [[nodiscard]] bool give_back(const Attempt& attempt, const Moment& moment);
  [[nodiscard]] Fate report(const TaskResult& result, const Moment& moment);
  struct Outcome {
    Duration duration = {};
    bool has_failed = false;
    bool is_flaky = false;
  };
  void remember(const std::string& test, const Outcome& outcome, const Moment& moment);
  void forget_a_test();
  [[nodiscard]] static Sequence next_sequence(Run& run, const Moment& moment);

  // state_worker.cc: workers, and which task is for whom.
  struct Choice {
    RunNumber run = {};
    TaskNumber task = {};
    const Shape* shape = nullptr;
    bool is_fresh = false;  // it never failed, so it may share a batch
  };
  [[nodiscard]] Worker* find_worker(std::string_view pool, std::string_view name);
  [[nodiscard]] const Worker* find_worker(std::string_view pool, std::string_view name) const;
  // Refuses an instance that another process has replaced; none stands for any.
  [[nodiscard]] Result<const Worker*> find_instance(std::string_view pool, std::string_view name,
                                                    Sequence instance) const;
  [[nodiscard]] std::optional<Choice> choose(const Pool& pool, const Worker& worker) const;
  [[nodiscard]] bool has_work(const Pool& pool, const Worker& worker) const;
  [[nodiscard]] std::vector<TaskNumber> batch_of(const Pool& pool, const Choice& choice,
                                                 size_t most) const;
  // Leases at most `most` tasks that share a process, and returns their attempts.
  std::vector<Attempt> lease_batch(const Pool& pool, const Choice& choice, Worker& worker,
                                   size_t most, const Moment& moment);
  struct NewLeases {
    std::vector<Attempt> tasks = {};
    uint64_t last = 0;  // number of the newest lease among them
  };
  [[nodiscard]] NewLeases leased_after(const Worker& worker, Sequence after) const;
  // Leases waiting tasks to the workers that want them without asking.
  void push(std::string_view pool, const Moment& moment);
  // The worker is there at least until then.
  void extend(Worker& worker, const Pool& pool, Stamp lease_end);
  void compare_held(const Take& command, Worker& worker, const Moment& moment);
  [[nodiscard]] static Stamp end_of_patience(const Submit::Task& task, Stamp started_at);
  void resume(const Attempt& attempt, const Worker& worker, const Moment& moment);
  [[nodiscard]] size_t leased_bytes(const Attempt& attempt, std::set<RunNumber>& runs) const;
  [[nodiscard]] Taken taken_of(const std::vector<Attempt>& attempts, uint64_t last) const;
  uint64_t remove_worker(std::string_view pool, std::string_view name, const Moment& moment);

  [[nodiscard]] RunView view_of(const Run& run, Holdups& holdups) const;
  [[nodiscard]] TaskView view_of(const Run& run, const Task& task, bool details) const;
  // Empty if the task does not wait.
  [[nodiscard]] Sentence why_of(const Run& run, const Task& task, Holdups& holdups) const;
  // Its texts, which can be long.
  [[nodiscard]] static size_t size_of(const TaskView& task);

  bool on_restored(std::string_view key, std::string_view record) override;
  [[nodiscard]] bool restore_worker(const KeyParts& parts, std::string_view record);
  [[nodiscard]] bool restore_run(const KeyParts& parts, std::string_view record);
  [[nodiscard]] bool restore_task(const KeyParts& parts, std::string_view record);
  [[nodiscard]] bool restore_stopping(Run& run, TaskNumber task, const Try& attempt);
  // All that follows from the table, as text.
  [[nodiscard]] std::string describe() const;

  Table table_;
  const Options options_;
  Due due_;  // derived, as all below; items are keys of table_
  std::map<std::string, Pool, std::less<>> pools_;
  std::map<RunNumber, Run> runs_;
  Totals totals_;  // as the table has them; `hand` is below
  std::string hand_;
  size_t workers_ = 0;
  size_t tests_ = 0;
  uint64_t news_ = 0;
  LostWorkers lost_workers_;
  uint64_t steps_left_ = 0;  // of the command at hand, as the following
  bool totals_touched_ = false;
  std::vector<Run*> touched_runs_;
  std::vector<std::pair<Worker*, const Pool*>> touched_workers_;
};

static_assert(Machine<State> && Leased<State>);

}  // namespace quorate::service::task
