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
constexpr Duration kWorkerTimeout = Duration::seconds(1);
constexpr Duration kHeartbeatInterval = Duration::millis(300);
// The tolerance for the difference between the cluster's timestamps and a worker's clock, when
// checking that a lease did not expire early.
constexpr Duration kWorkerMargin = Duration::millis(20);

}  // namespace

// Starts a new worker process. `worker.done` is kept, because it stands for the results that the
// previous process wrote to its disk.
void TaskWorkload::begin(Worker& worker) {
  worker.life = world_.begin_life();
  worker.cpu = 2 + prng_.below(3);
  worker.instance = {};
  worker.takes = 0;
  worker.heard = {};
  worker.is_pushed = false;
  worker.running.clear();
  worker.stopping.clear();
  worker.refused.clear();
  later(worker, pause(), [this, &worker] {
    enlist(worker);
    report(worker);
  });
  later(worker, Duration::millis(prng_.between(1'000, 8'000)),
        [this, &worker] { disturb(worker); });
}

// Injects a worker failure: the worker stalls for at least its lease, or it is killed and
// restarted.
void TaskWorkload::disturb(Worker& worker) {
  if (stopped_) {
    return;
  }
  if (prng_.bernoulli(1, 2)) {
    world_.count("task_worker_stalled");
    const IncarnationId life = worker.life;
    world_.pause(life);
    world_.after(kWorkerLease * prng_.between(1, 3), [this, life] { world_.resume(life); });
    later(worker, Duration::millis(prng_.between(1'000, 5'000)),
          [this, &worker] { disturb(worker); });
    return;
  }
  world_.count("task_worker_killed");
  world_.end_life(worker.life);
  doubt(worker);
  begin(worker);
}

void TaskWorkload::doubt(const Worker& worker) {
  for (const std::set<AttemptId>* const all : {&worker.running, &worker.done}) {
    for (const AttemptId& attempt : *all) {
      leases_.at({worker.pool, attempt}).is_certain = false;
    }
  }
}

void TaskWorkload::enlist(Worker& worker) {
  NodeId node;
  TaskFrontend* const via = any_frontend<TaskFrontend>(node);
  if (via == nullptr) {
    later(worker, Duration::millis(50), [this, &worker] { enlist(worker); });
    return;
  }
  const auto heard = std::make_shared<bool>(false);
  via->api().call(
      task::Register{
          .worker = worker.name, .pool = worker.pool, .cpu = worker.cpu, .lease = kWorkerLease},
      {.timeout = kWorkerTimeout},
      [this, &worker, heard, life = worker.life](const Result<task::RegisterResult>& answer,
                                                 const state::AnswerOrigin&) {
        if (!world_.alive(life) || !answer.ok() || std::exchange(*heard, true)) {
          return;
        }
        worker.instance = answer->instance;
        later(worker, {}, [this, &worker] {
          request_tasks(worker);
          send_heartbeat(worker);
        });
      });
  later(worker, kWorkerTimeout * 2, [this, &worker, heard] {
    if (!std::exchange(*heard, true)) {
      enlist(worker);
    }
  });
}

// ---- leasing tasks ------------------------------------------------------------------------------

void TaskWorkload::request_tasks(Worker& worker) {
  NodeId node;
  TaskFrontend* const via = any_frontend<TaskFrontend>(node);
  if (via == nullptr || worker.instance.none()) {
    later(worker, Duration::millis(50), [this, &worker] { request_tasks(worker); });
    return;
  }
  ++worker.takes;
  const bool is_next = worker.is_pushed && !prng_.bernoulli(1, 4);
  worker.is_pushed = is_next;  // after a LeaseTasks, its response says whether push mode is on
  const auto heard = std::make_shared<bool>(false);
  const auto on_answer = [this, &worker, heard, life = worker.life, number = worker.takes](
                             const Result<task::LeaseResult>& taken,
                             const state::AnswerOrigin& origin) {
    if (!world_.alive(life) || world_.paused(life) || number != worker.takes ||
        std::exchange(*heard, true)) {
      return;
    }
    if (taken.ok()) {
      worker.last = taken->last;
      // In push mode, the cluster assigns tasks by itself and the worker fetches them with
      // FetchAssigned, using `last` as a cursor. A response may have no cursor, for example after a
      // timeout. The worker then goes back to asking with LeaseTasks. That request lists the
      // attempts that the worker holds, so that the cluster can detect assignments that never
      // arrived.
      worker.is_pushed = !taken->last.none();
      on_taken(worker, *taken, origin.index);
    } else if (taken.status().code() == Code::kNotFound) {
      doubt(worker);
      worker.instance = {};
      worker.is_pushed = false;
      later(worker, pause(), [this, &worker] { enlist(worker); });
      return;
    }
    later(worker, pause(), [this, &worker] { request_tasks(worker); });
  };
  const verb::CallOptions options = {
      .timeout = kWorkerTimeout, .until = world_.now() + Duration::millis(prng_.between(0, 700))};
  uint64_t wait = 0;
  if (is_next) {
    wait =
        via->api().call(task::FetchAssigned{worker.name, worker.pool, worker.instance, worker.last},
                        options, on_answer);
  } else {
    task::LeaseTasks command{.worker = worker.name,
                             .pool = worker.pool,
                             .instance = worker.instance,
                             .number = worker.takes,
                             .limit = 1 + prng_.below(3),
                             .push = prng_.bernoulli(1, 2)};
    command.held.assign(worker.running.begin(), worker.running.end());
    command.held.insert(command.held.end(), worker.done.begin(), worker.done.end());
    wait = via->api().call(command, options, on_answer);
  }
  later(worker, kWorkerTimeout * 2, [=, this, &worker, node_life = cluster_.life(node)] {
    if (std::exchange(*heard, true)) {
      return;
    }
    if (cluster_.running(node) && cluster_.life(node) == node_life) {
      cluster_.frontend<TaskFrontend>(node)->api().give_up(wait);
    }
    world_.count("task_take_unheard");
    worker.is_pushed = false;
    request_tasks(worker);
  });
}

void TaskWorkload::on_taken(Worker& worker, const task::LeaseResult& taken, Index at) {
  for (const task::LeasedTask& given : taken.tasks) {
    if (worker.refused.contains(given.attempt)) {
      continue;
    }
    const uint64_t run = std::stoull(std::string(given.name));
    world_.count(given.tries > 0 ? "task_taken_again" : "task_taken");
    if (leases_.contains({worker.pool, given.attempt})) {
      complain("the same task attempt was assigned to two workers");
      return;
    }
    leases_[{worker.pool, given.attempt}] = {.run = run, .at = at, .instance = worker.instance};
    world_.count(worker.is_pushed ? "task_pushed" : "task_asked_for");
    check_locks(worker, given.attempt);
    worker.running.insert(given.attempt);
    later(worker, Duration::millis(prng_.between(1, prng_.bernoulli(1, 8) ? 2'000 : 200)),
          [this, &worker, attempt = given.attempt] { finish(worker, attempt); });
  }
}

// Returns true if the worker's lease is certainly still valid, so that the cluster cannot have
// given its tasks to others.
bool TaskWorkload::is_registered(const Worker& worker) const {
  return !worker.instance.none() && worker.heard != Instant() &&
         world_.now() + kWorkerMargin < worker.heard + kWorkerLease;
}

// Called when a worker starts an attempt. Checks that no other running attempt in the pool has the
// same lock.
void TaskWorkload::check_locks(const Worker& worker, const AttemptId& attempt) {
  const std::string& lock = task_of({worker.pool, attempt}).lock;
  if (lock.empty() || !is_registered(worker)) {
    return;
  }
  for (const Worker& other : workers_) {
    if (other.pool != worker.pool || !is_registered(other)) {
      continue;
    }
    for (const AttemptId& running : other.running) {
      const AttemptKey named = {other.pool, running};
      if (leases_.at(named).instance == other.instance && task_of(named).lock == lock) {
        complain("two running tasks hold the same lock");
      }
    }
  }
}

// ---- heartbeats ---------------------------------------------------------------------------------

void TaskWorkload::send_heartbeat(Worker& worker) {
  if (worker.instance.none()) {
    return;  // not registered; enlist() restarts the heartbeats
  }
  later(worker, kHeartbeatInterval, [this, &worker, instance = worker.instance] {
    if (worker.instance == instance) {
      send_heartbeat(worker);
    }
  });
  NodeId node;
  TaskFrontend* const via = any_frontend<TaskFrontend>(node);
  if (via == nullptr) {
    return;
  }
  const std::vector<AttemptId> held(worker.running.begin(), worker.running.end());
  via->api().call(task::Heartbeat{worker.name, worker.pool, worker.instance, held},
                  {.timeout = kHeartbeatInterval},
                  [this, &worker, held, life = worker.life, instance = worker.instance,
                   sent = world_.now()](const Result<task::HeartbeatResult>& heartbeat_result,
                                        const state::AnswerOrigin& origin) {
                    if (!world_.alive(life) || world_.paused(life) || worker.instance != instance) {
                      return;
                    }
                    if (heartbeat_result.ok()) {
                      std::vector<AttemptId> living;
                      std::copy_if(held.begin(), held.end(), std::back_inserter(living),
                                   [&](const AttemptId& attempt) {
                                     const auto& stop = heartbeat_result->stop;
                                     return std::find(stop.begin(), stop.end(), attempt) ==
                                            stop.end();
                                   });
                      check_living(worker, living, origin.index);
                    }
                    on_heartbeat(worker, sent, heartbeat_result, origin.index);
                  });
}

void TaskWorkload::on_heartbeat(Worker& worker, Instant sent,
                                const Result<task::HeartbeatResult>& heartbeat_result, Index) {
  if (heartbeat_result.ok()) {
    worker.heard = std::max(worker.heard, sent);
    for (const AttemptId& attempt : heartbeat_result->stop) {
      if (worker.running.contains(attempt)) {
        stop_process(worker, attempt);
      } else if (!worker.done.contains(attempt)) {
        worker.refused.insert(attempt);
        confirm_stop(worker, attempt);
      }
    }
  } else if (heartbeat_result.status().code() == Code::kNotFound) {
    if (worker.heard != Instant() && world_.now() + kWorkerMargin < worker.heard + kWorkerLease) {
      complain(worker.name + " was declared dead before its lease expired");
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
  leases_.at({worker.pool, attempt}).is_certain = false;
  later(worker, Duration::millis(prng_.between(0, 400)), [this, &worker, attempt] {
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
  if (TaskFrontend* const via = any_frontend<TaskFrontend>(node)) {
    via->api().call(task::Report{worker.pool, {{attempt, task::Verdict::kLost}}},
                    {.timeout = kWorkerTimeout},
                    [](const Result<task::ReportResult>&, const state::AnswerOrigin&) {});
  }
}

// Checks a heartbeat response, which says that the worker still owned the task attempts in `living`
// at log index `at`. Up to that index, no newer attempt may have received the same task or lock.
// Together, the attempts in `living` must not exceed the worker's CPU capacity.
void TaskWorkload::check_living(const Worker& worker, const std::vector<AttemptId>& living,
                                Index at) {
  uint64_t cpu = 0;
  for (const AttemptId& attempt : living) {
    const Lease& lease = leases_.at({worker.pool, attempt});
    const TrackedTask& task = task_of({worker.pool, attempt});
    if (!lease.is_certain) {
      continue;
    }
    cpu += task.cpu;
    for (const auto& [other, later_lease] : leases_) {
      if (later_lease.at <= lease.at || later_lease.at > at || other.first != worker.pool) {
        continue;
      }
      if (other.second.run == attempt.run && other.second.task == attempt.task) {
        complain("two workers have the same task");
      } else if (!task.lock.empty() && task_of(other).lock == task.lock) {
        complain("two workers have the same lock");
      }
    }
  }
  if (cpu > worker.cpu) {
    complain(worker.name + " has tasks beyond its CPU capacity");
  }
}

// ---- results ------------------------------------------------------------------------------------

void TaskWorkload::finish(Worker& worker, const AttemptId& attempt) {
  if (worker.running.erase(attempt) == 0) {
    return;  // the attempt was stopped before it finished
  }
  worker.done.insert(attempt);
  leases_.at({worker.pool, attempt}).reported =
      prng_.bernoulli(1, 6) ? task::Verdict::kFailed : task::Verdict::kPassed;
}

void TaskWorkload::report(Worker& worker) {
  later(worker, Duration::millis(prng_.between(1, 300)), [this, &worker] { report(worker); });
  NodeId node;
  TaskFrontend* const via = worker.done.empty() ? nullptr : any_frontend<TaskFrontend>(node);
  if (via == nullptr) {
    return;
  }
  task::Report command{.pool = worker.pool};
  for (const AttemptId& attempt : worker.done) {
    command.results.push_back({.attempt = attempt,
                               .verdict = leases_.at({worker.pool, attempt}).reported,
                               .duration = Duration::millis(prng_.between(1, 50))});
  }
  via->api().call(command, {.timeout = kWorkerTimeout},
                  [this, &worker, results = command.results, life = worker.life](
                      const Result<task::ReportResult>& answer, const state::AnswerOrigin& origin) {
                    for (size_t at = 0; answer.ok() && at < results.size(); ++at) {
                      on_disposition({worker.pool, results[at].attempt}, answer->dispositions[at],
                                     origin.index);
                      if (world_.alive(life)) {
                        worker.done.erase(results[at].attempt);
                      }
                    }
                  });
}

void TaskWorkload::on_disposition(const AttemptKey& attempt, task::ResultDisposition disposition,
                                  Index at) {
  world_.count(
      "task_result_" +
      std::string(verb::kNamesOf<task::ResultDisposition>[static_cast<size_t>(disposition)]));
  if (disposition != task::ResultDisposition::kCounted) {
    return;
  }
  TrackedTask& task = task_of(attempt);
  if (task.counted != AttemptId() && task.counted != attempt.second) {
    complain("two results of one task were accepted");
  }
  task.counted = attempt.second;
  for (const auto& [other, lease] : leases_) {
    if (other.first == attempt.first && other.second.run == attempt.second.run &&
        other.second.task == attempt.second.task && lease.is_certain &&
        lease.at > leases_.at(attempt).at && lease.at < at) {
      complain("the result of a superseded attempt was accepted");
    }
  }
}

}  // namespace quorate::sim
