// SPDX-License-Identifier: Apache-2.0
// TaskWorkload: the workload for the task service. Users submit runs (named sets of tasks), and
// workers execute the tasks. Both use random nodes.
//
// A worker is a process outside the cluster. It takes tasks for which it has room, sends
// heartbeats, and reports results until a node has confirmed them. Now and then it stalls, or dies
// and comes back with the results that it had written to its disk. The checks are:
//
//   once         at most one result of a task is accepted, and never from a superseded attempt
//   no loss      a healed cluster ends every run, and each of its tasks has a verdict
//   truth        a task's verdict is the one that its accepted attempt has reported
//   order        a task starts only after its dependencies have ended
//   capacity     no worker has tasks beyond its capacity; no two tasks or processes hold the same
//                lock, even if one of them is being stopped
//   events       a run's watcher sees each task end exactly once, even if it switches nodes
//   leases       a worker whose heartbeat arrived is not declared dead before its lease expires
//
// Responses arrive in any order, so the checks order them by the log index at which they were
// produced.
#pragma once

#include <cstdint>
#include <map>
#include <set>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "programs/sim/workloads/services.h"
#include "programs/sim/world/cluster.h"
#include "programs/sim/world/workload.h"
#include "service/task/state.h"

namespace quorate::sim {

using TaskFrontend = VerbFrontend<service::task::State>;

class TaskWorkload final : public Workload {
 public:
  explicit TaskWorkload(Cluster& cluster);

  void start() override;
  // Stops submitting runs and killing workers. Existing runs continue, and idle() tells when they
  // have finished.
  void stop() override;
  [[nodiscard]] bool idle() override { return workers_.empty() || describe_unfinished().empty(); }
  [[nodiscard]] std::string describe_unfinished() override;

 private:
  using AttemptId = service::task::AttemptId;
  // Identifies an attempt (one execution of a task) by its worker pool and its id. The id alone is
  // unique only within a pool.
  using AttemptKey = std::pair<std::string_view, AttemptId>;
  using TaskNumber = service::task::TaskNumber;
  using Sequence = service::task::Sequence;

  struct TrackedTask {
    uint64_t cpu = 1;
    std::string lock = {};
    std::vector<TaskNumber> dependencies = {};
    bool needs_success = false;  // the tasks in `after` must succeed, not just end
    AttemptId accepted_attempt = {};
  };
  struct TrackedRun {
    std::string name = {};
    std::string_view pool = {};
    std::vector<TrackedTask> tasks = {};
    uint64_t retries = 0;
    uint64_t acknowledged_tasks = 0;  // how many of the tasks the cluster has acknowledged
    bool is_cancelled = false;        // a user has asked to cancel the run
    Sequence last_seen_event = {};    // the last event seen by the client that follows the run
    std::set<TaskNumber> ended_tasks = {};
    bool has_ended = false;
  };
  // An attempt (one execution of a task) that a worker has received. `is_still_owner` means that
  // the cluster cannot have reassigned the task: the worker has not died, lost its lease or been
  // told to stop the attempt.
  struct Lease {
    uint64_t run = 0;
    Index log_index = {};
    bool is_still_owner = true;
    Sequence registration_id = {};  // the worker's registration when it got the attempt
    service::task::Verdict reported_verdict = {};
  };
  struct Worker {
    IncarnationId incarnation = {};
    std::string name = {};
    std::string_view pool = {};
    uint64_t cpu = 1;
    Sequence registration_id = {};
    uint64_t lease_request_number = 0;
    // The worker is in push mode, and fetches its tasks with FetchAssigned.
    bool is_push_mode = false;
    Sequence fetch_cursor = {};  // the cursor for FetchAssigned: the newest lease received
    Instant last_acked_at = {};  // when the last acknowledged heartbeat was sent; zero: never
    std::set<AttemptId> running = {};
    std::set<AttemptId> finished = {};  // finished; the results are on the worker's simulated disk
    std::set<AttemptId> stopping = {};
    // Attempts that were cancelled before the worker received them.
    std::set<AttemptId> cancelled_early = {};
  };

  void submit();
  void send_batch(uint64_t number);
  void cancel(uint64_t number);
  void follow_events(uint64_t number);
  void on_events(uint64_t number, const service::task::EventPage& page);
  void audit(uint64_t number, uint64_t after);
  void check_audit_entry(TrackedRun& run, const service::task::AuditEntry& entry,
                         std::map<TaskNumber, service::task::AuditEntry>& audit_entries);

  void start_worker(Worker& worker);
  void inject_worker_failure(Worker& worker);
  void register_worker(Worker& worker);
  void request_tasks(Worker& worker);
  void on_tasks_leased(Worker& worker, const service::task::LeaseResult& result, Index log_index);
  void check_locks(const Worker& worker, const AttemptId& attempt);
  [[nodiscard]] bool has_valid_lease(const Worker& worker) const;
  void stop_process(Worker& worker, const AttemptId& attempt);
  void confirm_stop(const Worker& worker, const AttemptId& attempt);
  void send_heartbeat(Worker& worker);
  void on_heartbeat(Worker& worker, Instant sent_at,
                    const Result<service::task::HeartbeatResult>& heartbeat_result,
                    Index log_index);
  void check_live_attempts(const Worker& worker, const std::vector<AttemptId>& live_attempts,
                           Index log_index);
  void finish_attempt(Worker& worker, const AttemptId& attempt);
  void report_results(Worker& worker);
  void on_disposition(const AttemptKey& attempt, service::task::ResultDisposition disposition,
                      Index log_index);
  // Exempts the worker's attempts from the checks that assume it still owns their tasks, because
  // the cluster may have given those tasks to other workers.
  void mark_leases_uncertain(const Worker& worker);

  [[nodiscard]] TrackedTask& task_of(const AttemptKey& attempt);
  // Schedules the action to run in the worker's process after `delay`. The action is dropped if the
  // worker dies, and postponed while the worker is stalled.
  void schedule_in_worker(const Worker& worker, Duration delay, World::Action action) {
    world_.schedule_after(worker.incarnation, delay, std::move(action));
  }

  std::vector<Worker> workers_;
  std::map<uint64_t, TrackedRun> runs_;  // by run number, which is also the run's name
  std::map<AttemptKey, Lease> leases_;
  std::map<uint64_t, std::map<TaskNumber, service::task::AuditEntry>> audit_entries_;
};

}  // namespace quorate::sim
