// SPDX-License-Identifier: Apache-2.0
// The simulated users of the task service. They submit runs (named sets of tasks), cancel some of
// them, and watch each run's events until it ends. The simulated workers are in workers.cc.
#include "programs/sim/workloads/task_workload.h"

#include <algorithm>
#include <utility>

#include "base/format.h"
#include "base/text.h"

namespace quorate::sim {
namespace {

namespace task = service::task;

constexpr std::string_view kPools[] = {"near", "far"};
constexpr uint64_t kLockCount = 2;
constexpr uint64_t kTasksMax = 8;
constexpr Duration kRequestTimeout = Duration::seconds(1);
// A request is repeated after this time, because its response may never arrive.
constexpr Duration kResendInterval = Duration::millis(1'200);

}  // namespace

TaskWorkload::TaskWorkload(Cluster& cluster)
    : Workload(cluster, cluster.plan().task_workers), workers_(cluster.plan().task_workers) {}

void TaskWorkload::start() {
  for (size_t i = 0; i < workers_.size(); ++i) {
    workers_[i].name = "worker-" + std::to_string(i);
    workers_[i].pool = kPools[i % std::size(kPools)];
    start_worker(workers_[i]);
  }
  if (!workers_.empty()) {
    submit();
  }
}

void TaskWorkload::stop() {
  stopped_ = true;
  for (const Worker& worker : workers_) {
    world_.resume(worker.incarnation);
  }
}

TaskWorkload::TrackedTask& TaskWorkload::task_of(const AttemptKey& attempt) {
  return runs_.at(leases_.at(attempt).run).tasks.at(attempt.second.task.value() - 1);
}

void TaskWorkload::submit() {
  if (stopped_) {
    return;
  }
  world_.schedule_after(think_time() * 8, [this] { submit(); });
  const uint64_t number = runs_.size() + 1;
  TrackedRun& run = runs_[number];
  run.name = std::to_string(number);
  run.pool = kPools[prng_.below(std::size(kPools))];
  run.retries = prng_.below(3);
  run.tasks.resize(1 + prng_.below(kTasksMax));
  for (uint64_t at = 0; at < run.tasks.size(); ++at) {
    TrackedTask& task = run.tasks[at];
    task.cpu = 1 + prng_.below(2);
    if (prng_.bernoulli(1, 3)) {
      task.lock = "lock-" + std::to_string(prng_.below(kLockCount));
    } else {
      task.lock = "";
    }
    task.needs_success = prng_.bernoulli(1, 2);
    while (at > 0 && prng_.bernoulli(1, 3)) {
      task.dependencies.emplace_back(static_cast<uint32_t>(1 + prng_.below(at)));
    }
  }
  send_batch(number);
  if (prng_.bernoulli(1, 10)) {
    world_.schedule_after(Duration::millis(prng_.between(1, 1'500)),
                          [this, number] { cancel(number); });
  }
}

// Submits the run's tasks in several batches, and repeats each batch until it is acknowledged.
void TaskWorkload::send_batch(uint64_t number) {
  TrackedRun& run = runs_.at(number);
  if (run.acknowledged_tasks == run.tasks.size()) {
    return;
  }
  world_.schedule_after(kResendInterval, [this, number] { send_batch(number); });
  NodeId node;
  TaskFrontend* const frontend = random_frontend<TaskFrontend>(node);
  if (frontend == nullptr) {
    return;
  }
  const uint64_t end =
      run.acknowledged_tasks + 1 + prng_.below(run.tasks.size() - run.acknowledged_tasks);
  task::Submit batch{
      .run = run.name, .pool = run.pool, .first_position = run.acknowledged_tasks + 1};
  batch.seals_run = end == run.tasks.size();
  batch.settings.retries = run.retries;
  batch.settings.backoff = Duration::millis(50);
  for (uint64_t at = run.acknowledged_tasks; at < end; ++at) {
    const TrackedTask& task = run.tasks[at];
    task::Submit::Task& sent = batch.tasks.emplace_back();
    sent.name = run.name;
    sent.cpu = task.cpu;
    if (!task.lock.empty()) {
      sent.locks = {task.lock};
    }
    (task.needs_success ? sent.after_success : sent.after) = task.dependencies;
  }
  frontend->api().call(
      batch, {.timeout = kRequestTimeout},
      [this, number, end](const Result<task::SubmitResult>& response, const state::AnswerOrigin&) {
        TrackedRun& sent = runs_.at(number);
        if (response.ok() && end > sent.acknowledged_tasks) {
          world_.count(response->duplicates > 0 ? "task_known" : "task_submitted");
          const bool is_first = std::exchange(sent.acknowledged_tasks, end) == 0;
          if (is_first) {
            follow_events(number);
          }
          send_batch(number);
        } else if (!response.ok() && sent.is_cancelled &&
                   response.status().code() == Code::kPreconditionFailed) {
          // The run was cancelled, so its remaining tasks can no longer be submitted.
          sent.tasks.resize(sent.acknowledged_tasks);
        }
      });
}

void TaskWorkload::cancel(uint64_t number) {
  TrackedRun& run = runs_.at(number);
  run.is_cancelled = true;
  NodeId node;
  if (TaskFrontend* const frontend = random_frontend<TaskFrontend>(node)) {
    frontend->api().call(
        task::Cancel{.run = run.name, .pool = run.pool}, {.timeout = kRequestTimeout},
        [this](const Result<task::CancelResult>& response, const state::AnswerOrigin&) {
          world_.count(response.ok() ? "task_run_cancelled" : "task_run_not_cancelled");
        });
  }
}

// ---- clients that follow the events of a run ----------------------------------------------------

void TaskWorkload::follow_events(uint64_t number) {
  TrackedRun& run = runs_.at(number);
  if (run.has_ended) {
    return;
  }
  NodeId node;
  TaskFrontend* const frontend = random_frontend<TaskFrontend>(node);
  if (frontend == nullptr) {
    world_.schedule_after(Duration::millis(50), [this, number] { follow_events(number); });
    return;
  }
  const auto responded = std::make_shared<bool>(false);
  const state::ReadMode mode = {.consistency = prng_.bernoulli(1, 2)
                                                   ? state::Consistency::kEventual
                                                   : state::Consistency::kLinearizable,
                                .staleness_bound = {}};
  frontend->api().call(
      task::ListEvents{.run = run.name,
                       .pool = run.pool,
                       .after = run.last_seen_event,
                       .only_ended = true,
                       .limit = 1 + prng_.below(4)},
      {.timeout = kRequestTimeout,
       .mode = mode,
       .wait_until = world_.now() + Duration::millis(500)},
      [this, number, responded](const Result<task::EventPage>& page, const state::AnswerOrigin&) {
        if (std::exchange(*responded, true)) {
          return;
        }
        if (page.ok()) {
          on_events(number, *page);
        }
        world_.schedule_after(think_time(), [this, number] { follow_events(number); });
      });
  world_.schedule_after(kRequestTimeout * 2, [this, number, responded] {
    if (!std::exchange(*responded, true)) {
      follow_events(number);
    }
  });
}

void TaskWorkload::on_events(uint64_t number, const task::EventPage& page) {
  TrackedRun& run = runs_.at(number);
  for (const task::TaskView& view : page.tasks) {
    if (view.sequence <= run.last_seen_event || !run.ended_tasks.insert(view.task).second) {
      report_violation(str_format("the completion of a task of run {} was seen twice", run.name));
      return;
    }
    run.last_seen_event = view.sequence;
  }
  if (page.ended && !std::exchange(run.has_ended, true)) {
    if (run.ended_tasks.size() < run.acknowledged_tasks) {
      report_violation(
          str_format("run {} has ended, but a task's completion event is missing", run.name));
      return;
    }
    world_.count("task_run_ended");
    audit(number, 0);
  }
}

void TaskWorkload::audit(uint64_t number, uint64_t after) {
  TrackedRun& run = runs_.at(number);
  NodeId node;
  TaskFrontend* const frontend = random_frontend<TaskFrontend>(node);
  if (frontend == nullptr) {
    world_.schedule_after(Duration::millis(50), [this, number, after] { audit(number, after); });
    return;
  }
  frontend->api().call(
      task::Audit{run.name, run.pool, after, 3}, {.timeout = kRequestTimeout},
      [this, number, after](const Result<task::AuditPage>& page, const state::AnswerOrigin&) {
        if (!page.ok()) {
          world_.schedule_after(kResendInterval, [this, number, after] { audit(number, after); });
          return;
        }
        TrackedRun& ended_run = runs_.at(number);
        if (page->submitted != page->ended || page->submitted < ended_run.acknowledged_tasks) {
          report_violation(str_format("run {} has unfinished tasks", ended_run.name));
        }
        for (const task::AuditEntry& entry : page->tasks) {
          check_audit_entry(ended_run, entry, audit_entries_[number]);
        }
        if (page->more) {
          audit(number, page->tasks.back().task.value());
        }
      });
}

void TaskWorkload::check_audit_entry(TrackedRun& run, const task::AuditEntry& entry,
                                     std::map<TaskNumber, task::AuditEntry>& audit_entries) {
  audit_entries[entry.task] = entry;
  const std::string name = str_format("task {} of run {}", entry.task, run.name);
  if (entry.verdict == task::Verdict::kNone) {
    report_violation(name + " has no verdict");
  }
  world_.count("task_" +
               std::string(verb::kNamesOf<task::Verdict>[static_cast<size_t>(entry.verdict)]));
  if (entry.superseded != 0) {
    world_.count("task_superseded");
  }
  const auto lease = std::ranges::find_if(leases_, [&](const auto& each) {
    return each.first.second.task == entry.task && each.first.second.token == entry.token &&
           runs_.at(each.second.run).name == run.name;
  });
  const bool was_reported = task::is_success(entry.verdict) || task::is_failure(entry.verdict);
  if (was_reported && (lease == leases_.end() || lease->second.reported_verdict != entry.verdict)) {
    report_violation(name + " has a result that no worker reported");
  }
  if (entry.token.none() || entry.task.value() > run.tasks.size()) {
    return;
  }
  for (const TaskNumber dependency : run.tasks[entry.task.value() - 1].dependencies) {
    const auto dependency_entry = audit_entries.find(dependency);
    if (dependency_entry == audit_entries.end() ||
        dependency_entry->second.verdict_index > entry.token) {
      report_violation(name + " started before one of its dependencies had ended");
    }
  }
}

std::string TaskWorkload::describe_unfinished() {
  for (const auto& [number, run] : runs_) {
    if (run.acknowledged_tasks < run.tasks.size()) {
      return str_format("run {} is not submitted", run.name);
    }
    if (!run.tasks.empty() && !run.has_ended) {
      return str_format("run {} has not ended: {} of {} tasks have ended", run.name,
                        run.ended_tasks.size(), run.tasks.size());
    }
  }
  return "";
}

}  // namespace quorate::sim
