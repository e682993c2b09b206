// SPDX-License-Identifier: Apache-2.0
// The simulated workers of the task workload. The users who submit the tasks are in
// task_workload.cc.
#include <algorithm>
#include <utility>

#include "programs/sim/workloads/task_workload.h"

namespace quorate::sim {
namespace {

namespace task = service::task;

constexpr Duration kWorkerLease = Duration::millis(1'500);
constexpr Duration kWorkerRequestTimeout = Duration::seconds(1);
constexpr Duration kHeartbeatInterval = Duration::millis(300);
// The tolerance for the difference between the cluster's timestamps and a worker's clock, when
// checking that a lease did not expire early.
constexpr Duration kClockSkewMargin = Duration::millis(20);

}  // namespace

// Starts a new worker process. `worker.finished` is kept, because it stands for the results that
// the previous process wrote to its disk.
void TaskWorkload::start_worker(Worker& worker) {
  worker.incarnation = world_.begin_incarnation();
  worker.cpu = 2 + prng_.below(3);
  worker.registration_id = {};
  worker.lease_request_number = 0;
  worker.last_acked_at = {};
  worker.is_push_mode = false;
  worker.running.clear();
  worker.stopping.clear();
  worker.cancelled_early.clear();
  schedule_in_worker(worker, think_time(), [this, &worker] {
    register_worker(worker);
    report_results(worker);
  });
  schedule_in_worker(worker, Duration::millis(prng_.between(1'000, 8'000)),
                     [this, &worker] { inject_worker_failure(worker); });
}

// Injects a worker failure: the worker stalls for at least its lease, or it is killed and
// restarted.
void TaskWorkload::inject_worker_failure(Worker& worker) {
  if (stopped_) {
    return;
  }
  if (prng_.bernoulli(1, 2)) {
    world_.count("task_worker_stalled");
    const IncarnationId incarnation = worker.incarnation;
    world_.pause(incarnation);
    world_.schedule_after(kWorkerLease * prng_.between(1, 3),
                          [this, incarnation] { world_.resume(incarnation); });
    schedule_in_worker(worker, Duration::millis(prng_.between(1'000, 5'000)),
                       [this, &worker] { inject_worker_failure(worker); });
    return;
  }
  world_.count("task_worker_killed");
  world_.end_incarnation(worker.incarnation);
  mark_leases_uncertain(worker);
  start_worker(worker);
}

void TaskWorkload::mark_leases_uncertain(const Worker& worker) {
  for (const std::set<AttemptId>* const attempts : {&worker.running, &worker.finished}) {
    for (const AttemptId& attempt : *attempts) {
      leases_.at({worker.pool, attempt}).is_still_owner = false;
    }
  }
}

void TaskWorkload::register_worker(Worker& worker) {
  NodeId node;
  TaskFrontend* const frontend = random_frontend<TaskFrontend>(node);
  if (frontend == nullptr) {
    schedule_in_worker(worker, Duration::millis(50), [this, &worker] { register_worker(worker); });
    return;
  }
  const auto responded = std::make_shared<bool>(false);
  frontend->api().call(
      task::Register{
          .worker = worker.name, .pool = worker.pool, .cpu = worker.cpu, .lease = kWorkerLease},
      {.timeout = kWorkerRequestTimeout},
      [this, &worker, responded, incarnation = worker.incarnation](
          const Result<task::RegisterResult>& response, const state::AnswerOrigin&) {
        if (!world_.alive(incarnation) || !response.ok() || std::exchange(*responded, true)) {
          return;
        }
        worker.registration_id = response->instance;
        schedule_in_worker(worker, {}, [this, &worker] {
          request_tasks(worker);
          send_heartbeat(worker);
        });
      });
  schedule_in_worker(worker, kWorkerRequestTimeout * 2, [this, &worker, responded] {
    if (!std::exchange(*responded, true)) {
      register_worker(worker);
    }
  });
}

// ---- leasing tasks ------------------------------------------------------------------------------

void TaskWorkload::request_tasks(Worker& worker) {
  NodeId node;
  TaskFrontend* const frontend = random_frontend<TaskFrontend>(node);
  if (frontend == nullptr || worker.registration_id.none()) {
    schedule_in_worker(worker, Duration::millis(50), [this, &worker] { request_tasks(worker); });
    return;
  }
  ++worker.lease_request_number;
  const bool uses_fetch_assigned = worker.is_push_mode && !prng_.bernoulli(1, 4);
  worker.is_push_mode = uses_fetch_assigned;  // after a LeaseTasks, the response decides
  const auto responded = std::make_shared<bool>(false);
  const auto on_response = [this, &worker, responded, incarnation = worker.incarnation,
                            number = worker.lease_request_number](
                               const Result<task::LeaseResult>& result,
                               const state::AnswerOrigin& origin) {
    if (!world_.alive(incarnation) || world_.paused(incarnation) ||
        number != worker.lease_request_number || std::exchange(*responded, true)) {
      return;
    }
    if (result.ok()) {
      worker.fetch_cursor = result->last_lease_sequence;
      // In push mode, the cluster assigns tasks by itself and the worker fetches them with
      // FetchAssigned and this cursor. A response may have no cursor, for example after a timeout.
      // The worker then goes back to asking with LeaseTasks. That request lists the attempts that
      // the worker holds, so that the cluster can detect assignments that never arrived.
      worker.is_push_mode = !result->last_lease_sequence.none();
      on_tasks_leased(worker, *result, origin.index);
    } else if (result.status().code() == Code::kNotFound) {
      mark_leases_uncertain(worker);
      worker.registration_id = {};
      worker.is_push_mode = false;
      schedule_in_worker(worker, think_time(), [this, &worker] { register_worker(worker); });
      return;
    }
    schedule_in_worker(worker, think_time(), [this, &worker] { request_tasks(worker); });
  };
  const verb::CallOptions options = {
      .timeout = kWorkerRequestTimeout,
      .wait_until = world_.now() + Duration::millis(prng_.between(0, 700))};
  uint64_t call_id = 0;
  if (uses_fetch_assigned) {
    call_id = frontend->api().call(
        task::FetchAssigned{worker.name, worker.pool, worker.registration_id, worker.fetch_cursor},
        options, on_response);
  } else {
    task::LeaseTasks command{.worker = worker.name,
                             .pool = worker.pool,
                             .instance = worker.registration_id,
                             .request_number = worker.lease_request_number,
                             .limit = 1 + prng_.below(3),
                             .push = prng_.bernoulli(1, 2)};
    command.held_attempts.assign(worker.running.begin(), worker.running.end());
    command.held_attempts.append_range(worker.finished);
    call_id = frontend->api().call(command, options, on_response);
  }
  schedule_in_worker(
      worker, kWorkerRequestTimeout * 2,
      [=, this, &worker, node_incarnation = cluster_.incarnation(node)] {
        if (std::exchange(*responded, true)) {
          return;
        }
        if (cluster_.is_running(node) && cluster_.incarnation(node) == node_incarnation) {
          cluster_.frontend<TaskFrontend>(node)->api().cancel_call(call_id);
        }
        world_.count("task_take_unheard");
        worker.is_push_mode = false;
        request_tasks(worker);
      });
}

void TaskWorkload::on_tasks_leased(Worker& worker, const task::LeaseResult& result,
                                   Index log_index) {
  for (const task::LeasedTask& leased_task : result.tasks) {
    if (worker.cancelled_early.contains(leased_task.attempt)) {
      continue;
    }
    const uint64_t run = std::stoull(std::string(leased_task.name));
    world_.count(leased_task.tries > 0 ? "task_taken_again" : "task_taken");
    if (leases_.contains({worker.pool, leased_task.attempt})) {
      report_violation("the same task attempt was assigned to two workers");
      return;
    }
    leases_[{worker.pool, leased_task.attempt}] = {
        .run = run, .log_index = log_index, .registration_id = worker.registration_id};
    world_.count(worker.is_push_mode ? "task_pushed" : "task_asked_for");
    check_locks(worker, leased_task.attempt);
    worker.running.insert(leased_task.attempt);
    schedule_in_worker(
        worker, Duration::millis(prng_.between(1, prng_.bernoulli(1, 8) ? 2'000 : 200)),
        [this, &worker, attempt = leased_task.attempt] { finish_attempt(worker, attempt); });
  }
}

// Returns true if the worker's lease is certainly still valid, so that the cluster cannot have
// given its tasks to others.
bool TaskWorkload::has_valid_lease(const Worker& worker) const {
  return !worker.registration_id.none() && worker.last_acked_at != Instant() &&
         world_.now() + kClockSkewMargin < worker.last_acked_at + kWorkerLease;
}

// Called when a worker starts an attempt. Checks that no other running attempt in the pool has the
// same lock.
void TaskWorkload::check_locks(const Worker& worker, const AttemptId& attempt) {
  const std::string& lock = task_of({worker.pool, attempt}).lock;
  if (lock.empty() || !has_valid_lease(worker)) {
    return;
  }
  for (const Worker& other : workers_) {
    if (other.pool != worker.pool || !has_valid_lease(other)) {
      continue;
    }
    for (const AttemptId& running : other.running) {
      const AttemptKey attempt_key = {other.pool, running};
      if (leases_.at(attempt_key).registration_id == other.registration_id &&
          task_of(attempt_key).lock == lock) {
        report_violation("two running tasks hold the same lock");
      }
    }
  }
}

// ---- heartbeats ---------------------------------------------------------------------------------

void TaskWorkload::send_heartbeat(Worker& worker) {
  if (worker.registration_id.none()) {
    return;  // not registered; register_worker() restarts the heartbeats
  }
  schedule_in_worker(worker, kHeartbeatInterval,
                     [this, &worker, instance = worker.registration_id] {
                       if (worker.registration_id == instance) {
                         send_heartbeat(worker);
                       }
                     });
  NodeId node;
  TaskFrontend* const frontend = random_frontend<TaskFrontend>(node);
  if (frontend == nullptr) {
    return;
  }
  const std::vector<AttemptId> held(worker.running.begin(), worker.running.end());
  frontend->api().call(
      task::Heartbeat{worker.name, worker.pool, worker.registration_id, held},
      {.timeout = kHeartbeatInterval},
      [this, &worker, held, incarnation = worker.incarnation, instance = worker.registration_id,
       sent_at = world_.now()](const Result<task::HeartbeatResult>& heartbeat_result,
                               const state::AnswerOrigin& origin) {
        if (!world_.alive(incarnation) || world_.paused(incarnation) ||
            worker.registration_id != instance) {
          return;
        }
        if (heartbeat_result.ok()) {
          std::vector<AttemptId> live_attempts;
          std::copy_if(held.begin(), held.end(), std::back_inserter(live_attempts),
                       [&](const AttemptId& attempt) {
                         const auto& stop = heartbeat_result->attempts_to_stop;
                         return !std::ranges::contains(stop, attempt);
                       });
          check_live_attempts(worker, live_attempts, origin.index);
        }
        on_heartbeat(worker, sent_at, heartbeat_result, origin.index);
      });
}

void TaskWorkload::on_heartbeat(Worker& worker, Instant sent_at,
                                const Result<task::HeartbeatResult>& heartbeat_result, Index) {
  if (heartbeat_result.ok()) {
    worker.last_acked_at = std::max(worker.last_acked_at, sent_at);
    for (const AttemptId& attempt : heartbeat_result->attempts_to_stop) {
      if (worker.running.contains(attempt)) {
        stop_process(worker, attempt);
      } else if (!worker.finished.contains(attempt)) {
        worker.cancelled_early.insert(attempt);
        confirm_stop(worker, attempt);
      }
    }
  } else if (heartbeat_result.status().code() == Code::kNotFound) {
    if (worker.last_acked_at != Instant() &&
        world_.now() + kClockSkewMargin < worker.last_acked_at + kWorkerLease) {
      report_violation(worker.name + " was declared dead before its lease expired");
    }
    world_.count("task_worker_lost");
  }
}

// Stops the process of a cancelled attempt. It takes a random time to exit, during which it still
// uses its lock.
void TaskWorkload::stop_process(Worker& worker, const AttemptId& attempt) {
  if (!worker.stopping.insert(attempt).second) {
    return;
  }
  world_.count("task_stopped");
  leases_.at({worker.pool, attempt}).is_still_owner = false;
  schedule_in_worker(worker, Duration::millis(prng_.between(0, 400)), [this, &worker, attempt] {
    worker.stopping.erase(attempt);
    if (worker.running.erase(attempt) != 0) {
      confirm_stop(worker, attempt);
    }
  });
}

// Notifies the cluster that a cancelled attempt has stopped. No retry is needed: each request for
// tasks (LeaseTasks) lists the worker's attempts, and a missing attempt counts as stopped too.
void TaskWorkload::confirm_stop(const Worker& worker, const AttemptId& attempt) {
  NodeId node;
  if (TaskFrontend* const frontend = random_frontend<TaskFrontend>(node)) {
    frontend->api().call(task::Report{worker.pool, {{attempt, task::Verdict::kLost}}},
                         {.timeout = kWorkerRequestTimeout},
                         [](const Result<task::ReportResult>&, const state::AnswerOrigin&) {});
  }
}

// Checks a heartbeat response, which says that the worker still owned the task attempts in
// `live_attempts` at log index `log_index`. Up to that index, no newer attempt may have received
// the same task or lock. Together, the attempts in `live_attempts` must not exceed the worker's CPU
// capacity.
void TaskWorkload::check_live_attempts(const Worker& worker,
                                       const std::vector<AttemptId>& live_attempts,
                                       Index log_index) {
  uint64_t cpu = 0;
  for (const AttemptId& attempt : live_attempts) {
    const Lease& lease = leases_.at({worker.pool, attempt});
    const TrackedTask& task = task_of({worker.pool, attempt});
    if (!lease.is_still_owner) {
      continue;
    }
    cpu += task.cpu;
    for (const auto& [other, later_lease] : leases_) {
      if (later_lease.log_index <= lease.log_index || later_lease.log_index > log_index ||
          other.first != worker.pool) {
        continue;
      }
      if (other.second.run == attempt.run && other.second.task == attempt.task) {
        report_violation("two workers have the same task");
      } else if (!task.lock.empty() && task_of(other).lock == task.lock) {
        report_violation("two workers have the same lock");
      }
    }
  }
  if (cpu > worker.cpu) {
    report_violation(worker.name + " has tasks beyond its CPU capacity");
  }
}

// ---- results ------------------------------------------------------------------------------------

void TaskWorkload::finish_attempt(Worker& worker, const AttemptId& attempt) {
  if (worker.running.erase(attempt) == 0) {
    return;  // the attempt was stopped before it finished
  }
  worker.finished.insert(attempt);
  leases_.at({worker.pool, attempt}).reported_verdict =
      prng_.bernoulli(1, 6) ? task::Verdict::kFailed : task::Verdict::kPassed;
}

void TaskWorkload::report_results(Worker& worker) {
  schedule_in_worker(worker, Duration::millis(prng_.between(1, 300)),
                     [this, &worker] { report_results(worker); });
  NodeId node;
  TaskFrontend* const frontend =
      worker.finished.empty() ? nullptr : random_frontend<TaskFrontend>(node);
  if (frontend == nullptr) {
    return;
  }
  task::Report command{.pool = worker.pool};
  for (const AttemptId& attempt : worker.finished) {
    command.results.push_back({.attempt = attempt,
                               .verdict = leases_.at({worker.pool, attempt}).reported_verdict,
                               .duration = Duration::millis(prng_.between(1, 50))});
  }
  frontend->api().call(
      command, {.timeout = kWorkerRequestTimeout},
      [this, &worker, results = command.results, incarnation = worker.incarnation](
          const Result<task::ReportResult>& response, const state::AnswerOrigin& origin) {
        for (size_t at = 0; response.ok() && at < results.size(); ++at) {
          on_disposition({worker.pool, results[at].attempt}, response->dispositions[at],
                         origin.index);
          if (world_.alive(incarnation)) {
            worker.finished.erase(results[at].attempt);
          }
        }
      });
}

void TaskWorkload::on_disposition(const AttemptKey& attempt, task::ResultDisposition disposition,
                                  Index log_index) {
  world_.count(
      "task_result_" +
      std::string(verb::kNamesOf<task::ResultDisposition>[static_cast<size_t>(disposition)]));
  if (disposition != task::ResultDisposition::kCounted) {
    return;
  }
  TrackedTask& task = task_of(attempt);
  if (task.accepted_attempt != AttemptId() && task.accepted_attempt != attempt.second) {
    report_violation("two results of one task were accepted");
  }
  task.accepted_attempt = attempt.second;
  for (const auto& [other, lease] : leases_) {
    if (other.first == attempt.first && other.second.run == attempt.second.run &&
        other.second.task == attempt.second.task && lease.is_still_owner &&
        lease.log_index > leases_.at(attempt).log_index && lease.log_index < log_index) {
      report_violation("the result of a superseded attempt was accepted");
    }
  }
}

}  // namespace quorate::sim
