// SPDX-License-Identifier: Apache-2.0
// The verbs with which clients submit tasks, and change, cancel, retry or drop a run.
//
// A run is a set of tasks with a name that the client chooses. It belongs to a pool, which is the
// set of workers that share its tasks. All data of a pool (runs, workers, locks, recorded
// durations) is in the group that the pool's name maps to, so a single state machine schedules its
// tasks.
#pragma once

#include <algorithm>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "base/caller.h"
#include "base/limits.h"
#include "service/task/answers.h"
#include "service/task/limits.h"
#include "verb/rules.h"
#include "verb/workers.h"

namespace quorate::service::task {

inline constexpr Rule kRunName = {.min = 1,
                                  .max = limits::kNameBytesMax,
                                  .text = "Name of the run, which the client chooses.",
                                  .example = R"("nightly-17")",
                                  .resource = ResourceRole::kName};
// A client needs rights on the pool as well as on the run's name, because submitting a run executes
// code on the pool's workers. Rights on the name alone would be too weak a check, since many users
// share name prefixes such as "exec-".
inline constexpr Rule kPool = {.min = 1,
                               .max = limits::kNameBytesMax,
                               .text = "Name of the worker pool (default: 'default').",
                               .example = R"("default")",
                               .resource = ResourceRole::kName};
inline constexpr Rule kPosition = {.min = 1, .max = limits::kTasksPerRunMax};
// The format level that has added the priority of a task, and cancelling a task by its name.
inline constexpr uint8_t kTaskPriorityLevel = 3;
// The format level that has added Submit::Task::needs_custom_worker.
inline constexpr uint8_t kCustomWorkerLevel = 5;

// Changes to the settings of a run. An unset field keeps the current setting or, for a new
// run, selects the default.
struct SettingsUpdate {
  static constexpr Rule kPriority = {
      .max = 9,
      .text = "0 to 9; runs with a higher priority go first (default: 5).",
      .example = "5"};
  static constexpr Rule kWeight = {
      .min = 1,
      .max = 1'000,
      .text = "Share of the workers, compared with other runs of the same priority (default: 10).",
      .example = "10"};
  static constexpr Rule kFailures = {
      .text = "Cancel the run after this many failed tasks (default: 0, never).", .example = "1"};
  static constexpr Rule kTimeLimit = {.text = "Cancel the run after this time (default: 0, never).",
                                      .example = R"("1h")"};
  static constexpr Rule kRetries = {.max = limits::kTaskRetriesMax,
                                    .text = "Retry a failed task this many times (default: 0).",
                                    .example = "2"};
  static constexpr Rule kBackoff = {
      .text = "Delay before the first retry, doubled for each further retry (default: 0).",
      .example = R"("1s")"};
  static constexpr Rule kRetention = {
      .text = "Remove the run this long after it has ended (default: 1d).", .example = R"("1d")"};
  static constexpr Rule kSuite = {
      .max = limits::kNameBytesMax,
      .text = "Name of the suite under which task durations are recorded; empty: do not record.",
      .example = R"("backend")"};
  static constexpr Rule kSharedData = {
      .max = limits::kTaskSharedBytesMax,
      .text = "Data that all tasks share; workers receive it with each task.",
      .example = R"("{\"folder\":\"/src\"}")"};
  static constexpr Rule kSealAfter = {.text =
                                          "End a run that still accepts tasks after it has been "
                                          "idle for this long (default: 0, never).",
                                      .example = R"("1m")"};

  std::optional<uint64_t> priority = {};
  std::optional<uint64_t> weight = {};
  std::optional<uint64_t> failures_max = {};
  std::optional<Duration> time_limit = {};
  std::optional<uint64_t> retries = {};
  std::optional<Duration> backoff = {};
  std::optional<Duration> retention = {};
  std::optional<std::string_view> suite = {};
  std::optional<std::string_view> shared_data = {};
  std::optional<Duration> seal_after = {};
  static constexpr void fields(auto& self, auto& io) {
    io("priority", self.priority, kPriority);
    io("weight", self.weight, kWeight);
    io("failures_max", self.failures_max, kFailures);
    io("time_limit", self.time_limit, kTimeLimit);
    io("retries", self.retries, kRetries);
    io("backoff", self.backoff, kBackoff);
    io("keep", self.retention, kRetention);
    io("suite", self.suite, kSuite);
    io("shared", self.shared_data, kSharedData);
    io("seal_after", self.seal_after, kSealAfter);
  }
  bool operator==(const SettingsUpdate&) const = default;
};

// Adds tasks to a run, and creates the run if necessary. `first_position` is the position that the
// first task should get in the run. With `first_position`, the command is idempotent, because tasks
// whose positions are already taken are skipped. Without it, the tasks are appended, and a safe
// retry needs an idempotency key.
struct Submit {
  using Answer = SubmitResult;
  static constexpr Verb kVerb = {
      .name = "submit",
      .text = "Add tasks to a run, all or none. The run is created if it does not exist.",
      .rights = rights::kWrite,
      .http = "POST /v1/runs/{run...}/tasks",
      .reply_field = "added",
      .cli_text = "{added} added",
      .version = 2,
      .levels = {0, kTaskPriorityLevel, kCustomWorkerLevel},
      .may_grow = true,
      .hooks = {.error = true}};

  struct Task {
    static constexpr Rule kName = {
        .min = 1,
        .max = limits::kTaskNameBytesMax,
        .text = "Name of the task, for display and for the history of durations.",
        .example = R"("parser.strings")"};
    static constexpr Rule kPayload = {
        .max = limits::kTaskPayloadBytesMax,
        .text = "Input for the worker: any bytes, which the cluster does not interpret.",
        .example = R"("{\"command\":[\"make\",\"check\"]}")"};
    static constexpr Rule kFamily = {
        .max = limits::kNameBytesMax,
        .text =
            "Short tasks with the same family name may be sent to a worker as one batch, which "
            "reserves the resources of a single task.",
        .example = R"("")"};
    static constexpr Rule kCpu = {
        .max = 100'000, .text = "CPUs that the task needs (default: 1).", .example = "1"};
    static constexpr Rule kMemory = {.text = "Bytes of memory that the task needs (default: 0).",
                                     .example = "0"};
    static constexpr Rule kSlots = {.max = limits::kTaskRequirementsMax,
                                    .text =
                                        "Other resources that the task needs, such as GPUs. Use "
                                        "the resource names that the workers have registered."};
    static constexpr Rule kLocks = {
        .max = limits::kTaskRequirementsMax,
        .text = "Lock names. Tasks of a pool that share a lock never run at the same time.",
        .item_rule = &kRequirementName};
    static constexpr Rule kLabels = {
        .max = limits::kTaskRequirementsMax,
        .text = "Only a worker that has all of these labels may run the task.",
        .item_rule = &kRequirementName};
    static constexpr Rule kExclusive = {
        .text = "Run no other task on the same worker at the same time (default: false).",
        .example = "false"};
    static constexpr Rule kAfter = {
        .max = limits::kTaskDependenciesMax,
        .text = "Positions of earlier tasks that must end before this task starts.",
        .item_rule = &kPosition};
    static constexpr Rule kAfterSuccess = {
        .max = limits::kTaskDependenciesMax,
        .text = "Positions of earlier tasks. This task runs only if all of them succeed.",
        .item_rule = &kPosition};
    static constexpr Rule kExpectedDuration = {
        .text =
            "Expected duration (default: estimated from the suite's "
            "history). The longest tasks start first.",
        .example = R"("2s")"};
    static constexpr Rule kTimeLimit = {
        .text = "Time limit after which the worker stops the task (default: 0, none).",
        .example = R"("5m")"};
    static constexpr Rule kTaskRetries = {
        .max = limits::kTaskRetriesMax,
        .text = "Retry the task this many times if it fails (default: the setting of the run).",
        .example = "0"};
    static constexpr Rule kArguments = {
        .max = limits::kTaskArgumentsBytesMax,
        .text = "Display text that distinguishes the task from others with the same name.",
        .example = R"("a.png, 100")"};
    static constexpr Rule kTaskPriority = {
        .max = 1'000'000'000,
        .text = "Within the run, tasks with a larger number start first (default: 0).",
        .example = "0",
        .since = 1};
    static constexpr Rule kCustomWorker = {.since = 2, .internal = true};
    static constexpr Rule kCreatedAt = {.since = 2, .is_local = true, .internal = true};

    std::string_view name = {};
    std::string_view payload = {};
    std::string_view family = {};
    uint64_t cpu = 1;
    uint64_t memory = 0;
    std::vector<ResourceAmount> slots = {};
    std::vector<std::string_view> locks = {};
    std::vector<std::string_view> labels = {};
    bool is_exclusive = false;
    std::vector<TaskNumber> after = {};
    std::vector<TaskNumber> after_success = {};
    Duration expected_duration = {};
    Duration time_limit = {};
    std::optional<uint64_t> retries = {};
    std::string_view arguments = {};
    uint64_t priority = 0;
    // The payload is no command, so a worker with kCommandWorkerLabel must not get the task.
    bool needs_custom_worker = false;
    // Only the stored record has this field. The machine sets it from format level 5 on.
    Stamp created_at = {};
    static void fields(auto& self, auto& io) {
      io("name", self.name, kName);
      io("payload", self.payload, kPayload);
      io("family", self.family, kFamily);
      io("cpu", self.cpu, kCpu);
      io("memory", self.memory, kMemory);
      io("slots", self.slots, kSlots);
      io("locks", self.locks, kLocks);
      io("labels", self.labels, kLabels);
      io("alone", self.is_exclusive, kExclusive);
      io("after", self.after, kAfter);
      io("after_success", self.after_success, kAfterSuccess);
      io("expected", self.expected_duration, kExpectedDuration);
      io("time_limit", self.time_limit, kTimeLimit);
      io("retries", self.retries, kTaskRetries);
      io("arguments", self.arguments, kArguments);
      io("priority", self.priority, kTaskPriority);
      io("custom_worker", self.needs_custom_worker, kCustomWorker);
      io("created_at", self.created_at, kCreatedAt);
    }
    bool operator==(const Task&) const = default;
  };
  static constexpr Rule kFirstPosition = {
      .max = limits::kTasksPerRunMax,
      .text =
          "Position of the first of these tasks in the run, starting "
          "at 1 (default: 0, append them).",
      .example = "1"};
  static constexpr Rule kTasks = {.max = limits::kTaskBatchMax,
                                  .text = "The tasks, in order: up to 1,000."};
  static constexpr Rule kSealsRun = {
      .text = "No more tasks will follow, so the run ends after its last task (default: false).",
      .example = "true"};
  static constexpr Rule kRolling = {.internal = true};

  std::string_view run = {};
  std::string_view pool = kDefaultPool;
  uint64_t first_position = 0;
  std::vector<Task> tasks = {};
  bool seals_run = false;
  SettingsUpdate settings = {};
  // Set for a submission to kRollingRun. Its task is deduplicated by name, and opens a new run if
  // the current one accepts no more tasks.
  bool is_rolling = false;
  static constexpr void fields(auto& self, auto& io) {
    io("run", self.run, kRunName);
    io("pool", self.pool, kPool);
    io("first", self.first_position, kFirstPosition);
    io("tasks", self.tasks, kTasks);
    io("last", self.seals_run, kSealsRun);
    io("", self.settings);
    io("rolling", self.is_rolling, kRolling);
  }
  [[nodiscard]] FieldError error() const {
    if (is_rolling && (run != kRollingRun || tasks.size() != 1 || first_position != 0)) {
      return {Code::kInvalidArgument, "a rolling submission must append one task to 'tasks'"};
    }
    size_t bytes = 0;
    size_t dependency_count = 0;
    for (const Task& task : tasks) {
      bytes += task.name.size() + task.payload.size() + task.arguments.size();
      dependency_count += task.after.size() + task.after_success.size();
    }
    if (dependency_count > limits::kTaskBatchDependenciesMax) {
      return {Code::kTooLarge,
              "the tasks of a batch must wait for at most 100,000 others together"};
    }
    if (bytes > limits::kRequestBytesMax) {
      return FieldError{Code::kTooLarge, "the tasks of a batch must have at most 16 MiB together"};
    }
    return FieldError();
  }
  bool operator==(const Submit&) const = default;
};

struct Configure {
  using Answer = ConfigureResult;
  static constexpr Verb kVerb = {
      .name = "configure",
      .text = "Change the settings of a run, or create it without tasks.",
      .rights = rights::kWrite,
      .http = "PUT /v1/runs/{run...}",
      .reply_field = "ok",
      .cli_text = "{created?made:changed}"};

  std::string_view run = {};
  std::string_view pool = kDefaultPool;
  SettingsUpdate settings = {};
  static constexpr void fields(auto& self, auto& io) {
    io("run", self.run, kRunName);
    io("pool", self.pool, kPool);
    io("", self.settings);
  }
  bool operator==(const Configure&) const = default;
};

// Cancels a run, or some of its tasks. If a cancelled task is running, its result is ignored, and
// the next heartbeat response tells its worker to stop the task.
struct Cancel {
  using Answer = CancelResult;
  static constexpr Verb kVerb = {.name = "cancel",
                                 .text = "Cancel a run, or some of its tasks.",
                                 .rights = rights::kWrite,
                                 .http = "POST /v1/runs/{run...}/cancel",
                                 .reply_field = "count",
                                 .cli_text = "cancelled {count}",
                                 .version = 1,
                                 .levels = {0, kTaskPriorityLevel},
                                 .hooks = {.error = true}};
  static constexpr Rule kTasks = {
      .max = limits::kTaskBatchMax,
      .text = "Cancel only the tasks at these positions (default: the whole run).",
      .item_rule = &kPosition};
  static constexpr Rule kReason = {.max = limits::kNameBytesMax,
                                   .text = "Reason to show in the status of the run.",
                                   .example = R"("a newer commit")"};
  static constexpr Rule kName = {.max = limits::kTaskNameBytesMax, .since = 1, .internal = true};

  std::string_view run = {};
  std::string_view pool = kDefaultPool;
  std::vector<TaskNumber> tasks = {};
  std::string_view reason = {};
  // If set, only the newest task with this name in kRollingRun or its predecessors is cancelled.
  std::string_view name = {};
  static constexpr void fields(auto& self, auto& io) {
    io("run", self.run, kRunName);
    io("pool", self.pool, kPool);
    io("tasks", self.tasks, kTasks);
    io("reason", self.reason, kReason);
    io("name", self.name, kName);
  }
  [[nodiscard]] FieldError error() const {
    if (!name.empty() && (run != kRollingRun || !tasks.empty())) {
      return {Code::kInvalidArgument, "only a task of the run 'tasks' can be cancelled by name"};
    }
    return FieldError();
  }
  bool operator==(const Cancel&) const = default;
};

// Runs finished tasks again by copying them to a new run. Their old verdicts must not change,
// because clients and dependent tasks may have acted on them. The new run's name has the old run's
// name as a prefix, so the same access rights apply to both runs.
struct Rerun {
  using Answer = RerunResult;
  static constexpr Verb kVerb = {.name = "retry",
                                 .text =
                                     "Run finished tasks again, as a new run with the same "
                                     "settings. The old run keeps its verdicts.",
                                 .rights = rights::kWrite,
                                 .http = "POST /v1/runs/{run...}/retry",
                                 .reply_field = "run",
                                 .cli_text = "{run}",
                                 .may_grow = true};
  static constexpr Rule kTasks = {.min = 1,
                                  .max = limits::kTaskBatchMax,
                                  .text = "Positions of the tasks.",
                                  .example = "[1]",
                                  .item_rule = &kPosition};

  std::string_view run = {};
  std::string_view pool = kDefaultPool;
  std::vector<TaskNumber> tasks = {};
  static constexpr void fields(auto& self, auto& io) {
    io("run", self.run, kRunName);
    io("pool", self.pool, kPool);
    io("tasks", self.tasks, kTasks);
  }
  bool operator==(const Rerun&) const = default;
};

// Deletes a run that has ended. Its name can be reused at once; its tasks are erased in batches.
struct Drop {
  using Answer = DropResult;
  static constexpr Verb kVerb = {.name = "drop",
                                 .text = "Remove a run that has ended, with its results.",
                                 .rights = rights::kAdmin,
                                 .http = "DELETE /v1/runs/{run...}",
                                 .reply_field = "ok",
                                 .cli_text = "removed",
                                 .hooks = {.need = true}};

  std::string_view run = {};
  std::string_view pool = kDefaultPool;
  static void fields(auto& self, auto& io) {
    io("run", self.run, kRunName);
    io("pool", self.pool, kPool);
  }
  void need(auto& needs) const {
    needs.name(rights::kAdmin, run);
    needs.name(rights::kWrite, pool);
  }
  bool operator==(const Drop&) const = default;
};

}  // namespace quorate::service::task
