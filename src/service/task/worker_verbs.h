// SPDX-License-Identifier: Apache-2.0
// The verbs of workers. A worker registers, then does three things in parallel:
//
//   take    waits for tasks that fit its free resources; one call at a time
//   beat    a heartbeat, at least three times per lease and preferably every half second while
//           tasks run; the response lists the attempts that the worker must stop
//   report  sends results in batches, and retries until each is acknowledged
//
// After a take with `push`, the worker gets tasks without asking: the log entry that submits a
// task, or frees resources for it, also leases it. The worker receives these leases through the
// query `next`. So a short task costs two log entries, its submission and its result.
//
// A cancelled task keeps its resources and locks until its process has exited. The worker confirms
// this by reporting any result for the attempt, or by a take that does not list it as held.
//
// If a worker's lease expires without a heartbeat, the worker is considered lost, and its tasks are
// reassigned. If it comes back, it registers again. Its old results are still accepted for tasks
// that have not been started again. Reporting a result needs only the attempt's id, not a
// registration, so a worker that was killed can report finished tasks after its restart.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "base/caller.h"
#include "base/limits.h"
#include "base/text.h"
#include "service/task/answers.h"
#include "service/task/limits.h"
#include "service/task/run_verbs.h"
#include "verb/rules.h"

namespace quorate::service::task {

inline constexpr Rule kWorkerName = {
    .min = 1,
    .max = limits::kNameBytesMax,
    .text = "A name that the worker chooses for itself, such as its host name.",
    .example = R"("build-3")"};
inline constexpr Rule kInstance = {.text =
                                       "Id of the worker process, from the response to `register` "
                                       "(default: 0, any process with this name).",
                                   .example = "4711"};
inline constexpr Rule kAttempt = {.example = R"("3-17-4711")"};
inline constexpr Rule kHeldAttempts = {
    .max = limits::kTasksPerWorkerMax,
    .text = "All attempts of the worker whose results have not been acknowledged yet.",
    .example = R"(["3-17-4711"])",
    .item_rule = &kAttempt};
inline constexpr Rule kWorkerStatus = {
    .max = limits::kNameBytesMax,
    .text = "A status to show for the worker. It does not affect which tasks the worker gets.",
    .example = R"("running")"};
inline constexpr Rule kAttributes = {.max = limits::kTaskRequirementsMax,
                                     .text = "Names and values to show for the worker.",
                                     .example = R"({"cpu_usage":"80"})",
                                     .resp_name = "attribute"};

[[nodiscard]] inline FieldError validate_attributes(
    const std::vector<WorkerAttribute>& attributes) {
  size_t bytes = 0;
  for (const WorkerAttribute& attribute : attributes) {
    if (!is_utf8(attribute.name)) {
      return {Code::kInvalidArgument, "the names of attributes must be UTF-8"};
    }
    bytes += attribute.name.size() + attribute.value.size();
  }
  if (attributes.size() > kAttributes.max || bytes > limits::kWorkerAttributeBytesMax) {
    return {Code::kTooLarge, "a worker must have at most 64 attributes of 4 KiB together"};
  }
  return FieldError();
}

// Registers a process under a worker name, and fences off any earlier process with that name. When
// the new process first asks for tasks (LeaseTasks), the tasks leased to the old process are
// requeued, except those that it lists in LeaseTasks::held_attempts.
struct Register {
  using Answer = RegisterResult;
  static constexpr Verb kVerb = {.name = "register",
                                 .text = "Register a worker with its resources and labels.",
                                 .rights = kWorkerRights,
                                 .http = "PUT /v1/workers/{worker...}",
                                 .reply_field = "instance",
                                 .cli_text = "instance {instance}",
                                 .hooks = {.error = true}};
  static constexpr Rule kCpu = {.min = 1,
                                .max = 100'000,
                                .text = "Number of CPUs available for tasks (default: 1).",
                                .example = "8"};
  static constexpr Rule kMemory = {.text = "Bytes of memory for tasks (default: 0, no limit).",
                                   .example = "17179869184"};
  static constexpr Rule kSlots = {.max = limits::kTaskRequirementsMax,
                                  .text = "Other resources that tasks may need, such as GPUs."};
  static constexpr Rule kLabels = {.max = limits::kTaskRequirementsMax,
                                   .text = "Capabilities of the worker that tasks may require.",
                                   .example = R"(["linux","x86"])",
                                   .item_rule = &kRequirementName};
  static constexpr Rule kLease = {
      .min = 1'000,
      .max = 3'600'000,
      .text = "The worker expires after this time without a heartbeat (default: 10s).",
      .example = R"("10s")"};
  static constexpr Rule kAddress = {
      .max = limits::kAddressBytesMax,
      .text = "host:port where the worker serves the full output of its tasks.",
      .example = R"("build-3:7100")"};

  std::string_view worker = {};
  std::string_view pool = kDefaultPool;
  uint64_t cpu = 1;
  uint64_t memory = 0;
  std::vector<ResourceAmount> slots = {};
  std::vector<std::string_view> labels = {};
  Duration lease = Duration::seconds(10);
  std::string_view address = {};
  std::string_view status = {};
  std::vector<WorkerAttribute> attributes = {};
  static constexpr void fields(auto& self, auto& io) {
    io("worker", self.worker, kWorkerName);
    io("pool", self.pool, kWorkerPool);
    io("cpu", self.cpu, kCpu);
    io("memory", self.memory, kMemory);
    io("slots", self.slots, kSlots);
    io("labels", self.labels, kLabels);
    io("lease", self.lease, kLease);
    io("address", self.address, kAddress);
    io("status", self.status, kWorkerStatus);
    io("attributes", self.attributes, kAttributes);
  }
  [[nodiscard]] FieldError error() const { return validate_attributes(attributes); }
  bool operator==(const Register&) const = default;
};

struct UpdateStatus {
  using Answer = UpdateStatusResult;
  static constexpr Verb kVerb = {
      .name = "status",
      .text =
          "Store the status and attributes of a worker, and renew its lease. A status or an "
          "attribute that is omitted keeps its value.",
      .rights = kWorkerRights,
      .http = "POST /v1/workers/{worker...}/status",
      .command_name = "-",
      .hooks = {.error = true}};

  std::string_view worker = {};
  std::string_view pool = kDefaultPool;
  std::optional<std::string_view> status = {};
  std::vector<WorkerAttribute> attributes = {};
  static constexpr void fields(auto& self, auto& io) {
    io("worker", self.worker, kWorkerName);
    io("pool", self.pool, kWorkerPool);
    io("status", self.status, kWorkerStatus);
    io("attributes", self.attributes, kAttributes);
  }
  [[nodiscard]] FieldError error() const { return validate_attributes(attributes); }
  bool operator==(const UpdateStatus&) const = default;
};

struct ReturnTasks;

// Leases at most `limit` tasks that fit the worker's free resources. If no task fits, the Api
// blocks the call and tries again later.
//
// An attempt is one execution of a leased task. The worker lists all its attempts in
// `held_attempts`. If a leased attempt is missing there, the cluster assumes that the worker never
// received it, and requeues the task as if it had never been leased. So a worker must list each
// attempt until its result is acknowledged. The worker must also send only one LeaseTasks at a
// time, each with a higher `request_number`.
struct LeaseTasks {
  using Answer = LeaseResult;
  static constexpr Verb kVerb = {
      .name = "take",
      .text = "Get tasks to run. If none fits the free resources of the worker, wait for one.",
      .rights = kWorkerRights,
      .http = "POST /v1/workers/{worker...}/take",
      .reply_field = "tasks",
      .hooks = {.is_empty = true, .subject = true, .items_max = true, .undo = true}};
  static constexpr Rule kRequestNumber = {
      .text =
          "Sequence number, which must increase with each request. A "
          "delayed request with an outdated number gets no tasks.",
      .example = "1"};
  static constexpr Rule kLimit = {
      .max = limits::kTasksPerWorkerMax,
      .text = "Maximum number of tasks to lease; 0 is allowed (default: 1).",
      .example = "8",
      .resp_name = "count"};
  static constexpr Rule kPush = {
      .text =
          "Return at once and enable push mode: the cluster assigns tasks to the worker as soon as "
          "they fit, and the worker fetches them with `next`. A `take` without this option ends "
          "push mode.",
      .example = "false"};

  std::string_view worker = {};
  std::string_view pool = kDefaultPool;
  Sequence instance = {};
  uint64_t request_number = 0;
  uint64_t limit = 1;
  std::vector<AttemptId> held_attempts = {};
  bool push = false;
  static constexpr void fields(auto& self, auto& io) {
    io("worker", self.worker, kWorkerName);
    io("pool", self.pool, kWorkerPool);
    io("instance", self.instance, kInstance);
    io("number", self.request_number, kRequestNumber);
    io("limit", self.limit, kLimit);
    io("held", self.held_attempts, kHeldAttempts);
    io("push", self.push, kPush);
  }
  // Blocked LeaseTasks calls are woken per worker, not per pool, because a task that fits one
  // worker may not fit another.
  [[nodiscard]] std::string subject() const { return make_wait_key(kAwaitTasks, pool, worker); }
  [[nodiscard]] uint64_t items_max() const { return limit; }
  [[nodiscard]] static bool is_empty(const LeaseResult& answer) {
    return answer.tasks.empty() && answer.last_lease_sequence.none();
  }
  [[nodiscard]] inline ReturnTasks undo(const LeaseResult& answer) const;
  bool operator==(const LeaseTasks&) const = default;
};

// Hands back leased tasks (attempts) that the worker has not started, for example because it is
// full or shutting down.
struct ReturnTasks {
  using Answer = ReturnTasksResult;
  static constexpr Verb kVerb = {
      .name = "return",
      .text =
          "Return tasks that have not started. This does not count as an attempt. Set `unfit` "
          "if the worker cannot run them: it then gets no more tasks from the same runs.",
      .rights = kWorkerRights,
      .http = "POST /v1/attempts/return",
      .reply_field = "count",
      .cli_text = "returned {count}"};
  static constexpr Rule kAttempts = {.min = 1,
                                     .max = limits::kTasksPerWorkerMax,
                                     .text = "Ids of the attempts, from the response to `take`.",
                                     .item_rule = &kAttempt};

  static constexpr Rule kRefusesRuns = {
      .text =
          "Declare that the worker cannot run any task of these runs. This lasts until the worker "
          "registers again (default: false).",
      .example = "false"};
  static constexpr Rule kReason = {
      .max = limits::kNameBytesMax,
      .text = "Why the worker cannot run the tasks; shown in the status of the run.",
      .example = R"("there is no /src")"};

  std::string_view pool = kDefaultPool;
  std::vector<AttemptId> attempts = {};
  bool refuses_runs = false;
  std::string_view reason = {};
  static constexpr void fields(auto& self, auto& io) {
    io("pool", self.pool, kWorkerPool);
    io("attempts", self.attempts, kAttempts);
    io("unfit", self.refuses_runs, kRefusesRuns);
    io("reason", self.reason, kReason);
  }
  bool operator==(const ReturnTasks&) const = default;
};

inline ReturnTasks LeaseTasks::undo(const LeaseResult& answer) const {
  ReturnTasks command{.pool = pool};
  for (const LeasedTask& lease : answer.tasks) {
    command.attempts.push_back(lease.attempt);
  }
  return command;
}

// Idempotent: a result that was already reported is acknowledged again, but counts only once.
struct Report {
  using Answer = ReportResult;
  static constexpr Verb kVerb = {
      .name = "report",
      .text =
          "Report how attempts ended. In the response, `fates` says what became of each result, in "
          "order: counted (final), repeated (the task is retried), known (a duplicate), "
          "superseded (too late) or unknown (no such attempt). "
          "In every case, the result is acknowledged and need not be sent again.",
      .rights = kWorkerRights,
      .http = "POST /v1/attempts/report",
      .reply_field = "fates",
      .cli_text = "counted {counted}",
      .hooks = {.error = true}};
  static constexpr Rule kResults = {
      .min = 1, .max = limits::kTasksPerWorkerMax, .text = "The results."};

  std::string_view pool = kDefaultPool;
  std::vector<TaskResult> results = {};
  static constexpr void fields(auto& self, auto& io) {
    io("pool", self.pool, kWorkerPool);
    io("results", self.results, kResults);
  }
  [[nodiscard]] FieldError error() const {
    size_t bytes = 0;
    for (const TaskResult& result : results) {
      bytes += result.message.size() + result.output.size() + result.value.size();
    }
    if (bytes > limits::kScanBytesMax) {
      return FieldError{Code::kTooLarge, "the output of a batch must have at most 8 MiB together"};
    }
    return FieldError();
  }
  bool operator==(const Report&) const = default;
};

struct Drain {
  using Answer = DrainResult;
  static constexpr Verb kVerb = {
      .name = "drain",
      .text = "Give a worker no new tasks, and let it finish its current ones.",
      .rights = kWorkerRights,
      .http = "POST /v1/workers/{worker...}/drain",
      .reply_field = "running",
      .cli_text = "{running} tasks still run there"};
  static constexpr Rule kUndo = {.text = "Let the worker receive tasks again (default: false).",
                                 .example = "false"};

  std::string_view worker = {};
  std::string_view pool = kDefaultPool;
  bool undo = false;
  static constexpr void fields(auto& self, auto& io) {
    io("worker", self.worker, kWorkerName);
    io("pool", self.pool, kWorkerPool);
    io("undo", self.undo, kUndo);
  }
  bool operator==(const Drain&) const = default;
};

// Unregisters a worker. Its tasks are requeued at once.
struct Leave {
  using Answer = LeaveResult;
  static constexpr Verb kVerb = {.name = "leave",
                                 .text = "Remove a worker. Its unfinished tasks run elsewhere.",
                                 .rights = kWorkerRights,
                                 .http = "DELETE /v1/workers/{worker...}",
                                 .reply_field = "ok",
                                 .cli_text = "removed"};

  std::string_view worker = {};
  std::string_view pool = kDefaultPool;
  static constexpr void fields(auto& self, auto& io) {
    io("worker", self.worker, kWorkerName);
    io("pool", self.pool, kWorkerPool);
  }
  bool operator==(const Leave&) const = default;
};

// Processes at most `limit` timers (worker leases, backoffs, time limits) that are due at or before
// `through`. The leader proposes this command.
struct RunDue {
  using Answer = RunDueResult;
  Stamp through = {};
  uint64_t limit = 0;
  std::vector<LiveWorker> live_workers = {};
  static void fields(auto& self, auto& io) {
    io("through", self.through);
    io("limit", self.limit);
    io("heard", self.live_workers);
  }
  bool operator==(const RunDue&) const = default;
};

// ---- queries of workers

// A heartbeat. It is not logged; the leader records in memory that the worker is alive.
struct Heartbeat {
  using Answer = HeartbeatResult;
  static constexpr Verb kVerb = {
      .name = "beat",
      .text =
          "Send a worker's heartbeat. `stop` lists the attempts that the worker must stop. After "
          "not_found or lease_lost, the worker must register again.",
      .rights = kWorkerRights,
      .http = "POST /v1/workers/{worker...}/beat",
      .reply_field = "stop",
      .is_heartbeat = true};

  std::string_view worker = {};
  std::string_view pool = kDefaultPool;
  Sequence instance = {};
  std::vector<AttemptId> held_attempts = {};
  static constexpr void fields(auto& self, auto& io) {
    io("worker", self.worker, kWorkerName);
    io("pool", self.pool, kWorkerPool);
    io("instance", self.instance, kInstance);
    io("held", self.held_attempts, kHeldAttempts);
  }
  bool operator==(const Heartbeat&) const = default;
};

// Fetches the tasks that were leased to a worker in push mode (see LeaseTasks). The leases have
// sequence numbers, so the worker can safely repeat the query if a response is lost.
struct FetchAssigned {
  using Answer = LeaseResult;
  static constexpr Verb kVerb = {
      .name = "next",
      .text =
          "Wait for the tasks that the cluster has assigned to this worker on its own initiative. "
          "The cluster does that for workers that have chosen push mode in `take`.",
      .rights = kWorkerRights,
      .http = "POST /v1/workers/{worker...}/next",
      .reply_field = "tasks",
      .hooks = {.is_empty = true, .subject = true}};
  static constexpr Rule kAfter = {
      .text = "Skip tasks already received: pass `last` from the latest take or next response.",
      .example = "0"};

  std::string_view worker = {};
  std::string_view pool = kDefaultPool;
  Sequence instance = {};
  Sequence after = {};
  static constexpr void fields(auto& self, auto& io) {
    io("worker", self.worker, kWorkerName);
    io("pool", self.pool, kWorkerPool);
    io("instance", self.instance, kInstance);
    io("after", self.after, kAfter);
  }
  [[nodiscard]] std::string subject() const {
    return make_wait_key(kAwaitPushedTasks, pool, worker, after);
  }
  [[nodiscard]] static bool is_empty(const LeaseResult& answer) { return answer.tasks.empty(); }
  bool operator==(const FetchAssigned&) const = default;
};

}  // namespace quorate::service::task
