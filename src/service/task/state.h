// SPDX-License-Identifier: Apache-2.0
// State: the replicated state machine for the task pools of one group.
//
// All persistent state is in a Table (record.h). State owns the components below, and passes each
// command, timer and restored record to the right one. A component uses only those in lower rows:
//
//   WorkerCommandExecutor  the commands of workers, and scheduling (scheduling_policy.h)
//   RunLifecycle           the commands on runs; long ones, such as cancelling, proceed in steps
//   TaskLifecycle          the life cycle of one task
//   SchedulerIndex         pools, runs and workers in memory
//   SuiteHistory           the durations of tests
//   Table                  the records
//   DeadlineQueue          their timers
//
// Invariants:
//   1. A rejected command changes nothing.
//   2. The contents of SchedulerIndex, SuiteHistory and DeadlineQueue can be rebuilt from the
//      Table.
#pragma once

#include <cstdint>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"
#include "service/task/run_lifecycle.h"
#include "service/task/scheduler_index.h"
#include "service/task/suite_history.h"
#include "service/task/task_lifecycle.h"
#include "service/task/verbs.h"
#include "service/task/worker_command_executor.h"
#include "service/task/worker_matching.h"
#include "state/deadline_queue.h"
#include "state/machine.h"
#include "state/registry.h"
#include "state/table.h"
#include "verb/verb_machine_base.h"

namespace quorate::service::task {

class State : public VerbMachineBase<Command, Query, Answer>, private Table::RestoreObserver {
 public:
  static constexpr ServiceId kService = ServiceId::kTask;
  static constexpr bool kMayYield = true;  // scheduling can scan thousands of runs
  static constexpr ServiceName kName = {"task", "runs", "Runs and workers",
                                        "run tasks on the workers of the cluster"};
  using Stats = task::Stats;
  // Returns the name that selects the Raft group for a request. It is the pool, so all runs and
  // workers of a pool are in one group.
  [[nodiscard]] static std::string_view home_of(const auto& verb) { return verb.pool; }

  struct Options {
    uint64_t bytes_max = limits::kTaskBytesMax;  // table size limit; equal on all replicas
  };
  State() : State(Options{}) {}
  explicit State(const Options& options) : scheduler_(table_, options.bytes_max) {}

  // REQUIRES: the command passed check(). The views of the answer are valid until the next apply().
  [[nodiscard]] Answer apply(const Command& command, const ApplyContext& context);
  // REQUIRES: the query passed check(). The answer's views are valid until the next apply().
  [[nodiscard]] Answer query(const Query& query, Stamp now) const;
  // Returns 1 if the event that a blocked client waits for has happened, and otherwise 0. `subject`
  // describes the event; see make_wait_key().
  [[nodiscard]] uint64_t ready_count(std::string_view subject) const;
  // A counter that increases with each change that a client may be waiting for. It is local to this
  // process and not replicated.
  [[nodiscard]] uint64_t wake_count() const { return scheduler_.wake_count(); }
  [[nodiscard]] static uint64_t tag_of(std::string_view subject);
  [[nodiscard]] state::ChangeTags& change_tags() { return scheduler_.change_tags(); }
  [[nodiscard]] const LostWorkerStats& lost_workers() const {
    return worker_commands_.lost_workers();
  }

  [[nodiscard]] Stamp next_due() const { return timers_.next(); }
  [[nodiscard]] std::string due_command(Stamp now) const;
  [[nodiscard]] ExpiryDecision expiry_decision(Stamp now, const HeartbeatView& heartbeats) const;
  void append_renewed_leases(const Query& query, std::vector<std::string>& out) const;
  [[nodiscard]] bool has_lease(std::string_view subject) const;

  [[nodiscard]] std::unique_ptr<SnapshotSource> freeze() { return table_.freeze(); }
  void restore_begin() override;
  [[nodiscard]] Status restore_piece(std::string_view piece) {
    return table_.restore_piece(piece, this);
  }
  [[nodiscard]] Status restore_end();
  [[nodiscard]] bool is_in_use() const { return !scheduler_.runs().empty(); }
  [[nodiscard]] uint64_t digest() const { return table_.digest(); }
  void check_invariants() const;
  [[nodiscard]] uint64_t work() const { return table_.work(); }
  [[nodiscard]] uint64_t steps() const { return table_.steps() + scheduler_.yields().total(); }
  [[nodiscard]] size_t memory_bytes() const;

 private:
  template <class V>
  Answer run(const V& command, const ApplyContext& context);
  Answer run(const LeaseTasks& command, const ApplyContext& context);
  Answer run(const RunDue& command, const ApplyContext& context);
  // Processes the earliest timer, and returns the name of the affected pool.
  std::string fire_earliest_timer(const RenewedLeases& renewed, const ApplyContext& context);
  bool on_restored(std::string_view key, std::string_view record) override;

  Table table_;
  DeadlineQueue timers_;  // the timers; each is named by a key of table_
  SchedulerIndex scheduler_;
  SuiteHistory suites_{table_};
  TaskLifecycle tasks_{table_, timers_, scheduler_, suites_};
  RunLifecycle runs_{table_, timers_, scheduler_, tasks_};
  WorkerCommandExecutor worker_commands_{table_, timers_, scheduler_, tasks_, runs_};
  // Clients poll tasks by name, and each explanation examines all workers. A command resets this.
  mutable WaitExplainer named_task_explainer_;
};

static_assert(Machine<State> && HasLeases<State>);

}  // namespace quorate::service::task
