// SPDX-License-Identifier: Apache-2.0
// The results of the task service's commands and queries. Their encoding and their JSON form are
// derived from fields() (verb/rules.h).
//
// The string views of a result point into the state machine or, after decoding, into the encoded
// bytes.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <variant>
#include <vector>

#include "base/limits.h"
#include "base/status.h"
#include "base/time.h"
#include "service/task/limits.h"
#include "service/task/names.h"
#include "verb/rules.h"
#include "verb/workers.h"

namespace quorate::service::task {

// ---- responses to workers, and the results that workers report

inline constexpr Rule kOmitIfDefault = {.omit_default = true};
inline constexpr Rule kRequirementName = {.min = 1, .max = limits::kNameBytesMax};

// A fact that a worker reports about itself, such as its load. The scheduler does not read it.
struct WorkerAttribute {
  std::string_view name = {};
  std::string_view value = {};
  static void fields(auto& self, auto& io) {
    io("name", self.name, kRequirementName);
    io("value", self.value);
  }
  bool operator==(const WorkerAttribute&) const = default;
};

// A number of units of a named resource, such as {"name": "gpu", "count": 2}.
struct ResourceAmount {
  static constexpr Rule kCount = {.min = 1, .max = 1'000'000'000, .example = "1"};
  std::string_view name = {};
  uint64_t count = 1;
  static void fields(auto& self, auto& io) {
    io("name", self.name, kRequirementName);
    io("count", self.count, kCount);
  }
  bool operator==(const ResourceAmount&) const = default;
};

struct RegisterResult {
  // Identifies this worker process, which passes it to LeaseTasks and Heartbeat.
  Sequence instance = {};
  static void fields(auto& self, auto& io) { io("instance", self.instance); }
  bool operator==(const RegisterResult&) const = default;
};

inline constexpr Rule kHasLocks = {
    .text = "The task holds locks, so the worker must end it before its own lease can expire.",
    .since = 1,
    .omit_default = true};

struct LeasedTask {
  AttemptId attempt = {};
  std::string_view name = {};
  std::string_view payload = {};
  uint64_t tries = 0;        // number of earlier attempts of this task
  Duration time_limit = {};  // zero: no limit
  bool has_locks = false;
  static void fields(auto& self, auto& io) {
    io("attempt", self.attempt);
    io("name", self.name);
    io("payload", self.payload);
    io("tries", self.tries);
    io("time_limit", self.time_limit, kOmitIfDefault);
    io("has_locks", self.has_locks, kHasLocks);
  }
  bool operator==(const LeasedTask&) const = default;
};

// The result of the requests LeaseTasks and FetchAssigned: the tasks that were leased to a worker.
// Tasks of one run that were leased together have the same token. They form a batch, which the
// worker may execute one after the other in one process.
struct LeaseResult {
  static constexpr Verb kInternal = {.name = "lease_result", .text = {}, .version = 1};
  struct Run {
    RunNumber run = {};  // matches AttemptId::run
    std::string_view name = {};
    std::string_view shared_data = {};
    static void fields(auto& self, auto& io) {
      io("run", self.run);
      io("name", self.name);
      io("shared", self.shared_data);
    }
    bool operator==(const Run&) const = default;
  };
  std::vector<LeasedTask> tasks = {};
  std::vector<Run> runs = {};  // the runs that these tasks belong to, without duplicates
  // The sequence number of the worker's newest task lease. It is set only in push mode
  // (LeaseTasks::push), in which the cluster assigns tasks without being polled. The worker passes
  // it to the query FetchAssigned as a cursor, to fetch only newer leases.
  Sequence last_lease_sequence = {};
  static void fields(auto& self, auto& io) {
    io("tasks", self.tasks);
    io("runs", self.runs);
    io("last", self.last_lease_sequence);
  }
  bool operator==(const LeaseResult&) const = default;
};

struct ReturnTasksResult {
  uint64_t count = 0;
  static void fields(auto& self, auto& io) { io("count", self.count); }
  bool operator==(const ReturnTasksResult&) const = default;
};

// The outcome of an attempt, as a worker reports it and as queries show it.
struct TaskResult {
  static constexpr Rule kAttempt = {.text = "Id of the attempt, from the response to `take`.",
                                    .example = R"("3-17-4711")",
                                    .omit_default = true};
  static constexpr Rule kVerdict = {
      .text =
          "passed, skipped, expected_failure, unexpected_pass, failed, crashed, timed_out or lost. "
          "The verdict lost means that the worker could not finish the task.",
      .example = R"("passed")"};
  static constexpr Rule kDuration = {
      .text = "How long the task ran.", .example = R"("12ms")", .omit_default = true};
  static constexpr Rule kExitCode = {
      .max = 255,
      .text = "Exit code of the task's process, or 128 plus the number of a signal.",
      .example = "0",
      .omit_default = true};
  static constexpr Rule kMessage = {.max = limits::kTaskMessageBytesMax,
                                    .text = "Why the task failed or was skipped.",
                                    .example = R"("expected 1 leader, found 2")",
                                    .omit_default = true};
  static constexpr Rule kOutput = {
      .max = limits::kTaskOutputBytesMax,
      .text =
          "Head and tail of the task's output. If it begins with the bytes 1f 8b, it is compressed "
          "with gzip, as `quorate worker` does above 512 bytes.",
      .omit_default = true};
  static constexpr Rule kOutputSize = {
      .text = "Size in bytes of the full output, which stays on the worker.",
      .example = "0",
      .omit_default = true};
  static constexpr Rule kValue = {
      .max = limits::kTaskValueBytesMax,
      .text =
          "The task's return value or exception. The worker and its clients choose the encoding.",
      .omit_default = true};
  static constexpr Rule kFinal = {
      .text = "The failure is permanent: do not retry (default: false).",
      .example = "false",
      .omit_default = true};

  AttemptId attempt = {};
  Verdict verdict = Verdict::kNone;
  Duration duration = {};
  uint64_t exit_code = 0;
  std::string_view message = {};
  std::string_view output = {};
  uint64_t output_size = 0;
  std::string_view value = {};
  bool is_final = false;
  static void fields(auto& self, auto& io) {
    io("attempt", self.attempt, kAttempt);
    io("verdict", self.verdict, kVerdict);
    io("duration", self.duration, kDuration);
    io("code", self.exit_code, kExitCode);
    io("message", self.message, kMessage);
    io("output", self.output, kOutput);
    io("output_size", self.output_size, kOutputSize);
    io("value", self.value, kValue);
    io("final", self.is_final, kFinal);
  }
  [[nodiscard]] FieldError error() const {
    if (verdict == Verdict::kNone || verdict >= Verdict::kCancelled) {
      return FieldError{Code::kInvalidArgument,
                        "'verdict' of a result must be passed, skipped, expected_failure, "
                        "unexpected_pass, failed, crashed, timed_out or lost"};
    }
    return FieldError();
  }
  bool operator==(const TaskResult&) const = default;
};

struct ReportResult {
  std::vector<ResultDisposition> dispositions = {};
  static void fields(auto& self, auto& io) { io("fates", self.dispositions); }
  bool operator==(const ReportResult&) const = default;
};

struct DrainResult {
  uint64_t running = 0;
  static void fields(auto& self, auto& io) { io("running", self.running); }
  bool operator==(const DrainResult&) const = default;
};

struct UpdateStatusResult {
  bool draining = false;
  static void fields(auto& self, auto& io) { io("draining", self.draining); }
  bool operator==(const UpdateStatusResult&) const = default;
};

struct LeaveResult {
  uint64_t running = 0;  // number of tasks that the worker still had
  static void fields(auto& self, auto& io) { io("running", self.running); }
  bool operator==(const LeaveResult&) const = default;
};

// The response to a heartbeat. `attempts_to_stop` lists the attempts whose processes the worker
// must end.
struct HeartbeatResult {
  std::vector<AttemptId> attempts_to_stop = {};
  bool draining = false;
  static void fields(auto& self, auto& io) {
    io("stop", self.attempts_to_stop);
    io("draining", self.draining);
  }
  bool operator==(const HeartbeatResult&) const = default;
};

// ---- results about runs and their tasks

// Task counts by state and by verdict (final result), for one run or for a whole group.
struct TaskCounts {
  static constexpr Rule kBlocked = {.text = "Tasks that are waiting for their dependencies.",
                                    .metric = "blocked_tasks"};
  static constexpr Rule kWaiting = {.text = "Tasks that wait for a worker or for a retry.",
                                    .metric = "waiting_tasks"};
  static constexpr Rule kRunning = {.text = "Tasks that are leased to workers.",
                                    .metric = "running_tasks"};
  static constexpr Rule kPassed = {.text = "Tasks that passed.", .metric = "passed_tasks"};
  static constexpr Rule kSkipped = {.text = "Tasks that were skipped.", .metric = "skipped_tasks"};
  static constexpr Rule kFailed = {.text = "Tasks that failed, crashed or took too long.",
                                   .metric = "failed_tasks"};
  static constexpr Rule kLost = {
      .text = "Tasks that were abandoned because their worker was lost too many times.",
      .metric = "lost_tasks"};
  static constexpr Rule kCancelled = {.text = "Tasks that were cancelled.",
                                      .metric = "cancelled_tasks"};
  static constexpr Rule kNotRun = {.text = "Tasks that were not run because a dependency failed.",
                                   .metric = "not_run_tasks"};
  static constexpr Rule kFlaky = {.text = "Tasks that failed, then passed on a retry.",
                                  .metric = "flaky_tasks"};
  static constexpr Rule kAttempts = {
      .text = "Attempts started: each assignment of a task to a worker counts as one.",
      .metric = "attempts",
      .is_counter = true};
  static constexpr Rule kAttemptsLost = {.text = "Task attempts whose worker was lost.",
                                         .metric = "attempts_lost",
                                         .is_counter = true};
  static constexpr Rule kSuperseded = {
      .text = "Results that came too late to count.", .metric = "superseded", .is_counter = true};

  uint64_t blocked = 0;
  uint64_t waiting = 0;
  uint64_t running = 0;
  uint64_t passed = 0;  // includes expected failures and unexpected passes
  uint64_t skipped = 0;
  uint64_t failed = 0;
  uint64_t lost = 0;
  uint64_t cancelled = 0;
  uint64_t not_run = 0;
  uint64_t flaky = 0;  // tasks in `passed` that failed before they passed
  uint64_t attempts = 0;
  uint64_t attempts_lost = 0;
  uint64_t superseded = 0;
  static void fields(auto& self, auto& io) {
    io("blocked", self.blocked, kBlocked);
    io("waiting", self.waiting, kWaiting);
    io("running", self.running, kRunning);
    io("passed", self.passed, kPassed);
    io("skipped", self.skipped, kSkipped);
    io("failed", self.failed, kFailed);
    io("lost", self.lost, kLost);
    io("cancelled", self.cancelled, kCancelled);
    io("not_run", self.not_run, kNotRun);
    io("flaky", self.flaky, kFlaky);
    io("attempts", self.attempts, kAttempts);
    io("attempts_lost", self.attempts_lost, kAttemptsLost);
    io("superseded", self.superseded, kSuperseded);
  }
  [[nodiscard]] uint64_t unfinished() const { return blocked + waiting + running; }
  [[nodiscard]] uint64_t ended() const {
    return passed + skipped + failed + lost + cancelled + not_run;
  }
  bool operator==(const TaskCounts&) const = default;
};

// A string that a query builds on the fly, and that the result must therefore own. All other
// strings in results are views.
struct OwnedText {
  std::string text = {};
  [[nodiscard]] static Result<OwnedText> parse(std::string_view text) {
    return OwnedText{std::string(text)};
  }
  static void fields(auto& self, auto& io) { io("text", self.text); }
  bool operator==(const OwnedText&) const = default;
};
[[nodiscard]] inline std::string text_of(const OwnedText& owned) { return owned.text; }

// One reason why tasks of a run have not started, and how many tasks it applies to.
struct WaitReason {
  static constexpr Rule kStuck = {
      .text = "No worker of the pool can run these tasks, so waiting does not help."};
  OwnedText reason = {};
  bool is_stuck = false;
  uint64_t tasks = 0;
  static void fields(auto& self, auto& io) {
    io("why", self.reason);
    io("stuck", self.is_stuck, kStuck);
    io("tasks", self.tasks);
  }
  bool operator==(const WaitReason&) const = default;
};

inline constexpr Rule kCreated = {.age_field = "age"};
// A timestamp is omitted until it is set.
inline constexpr Rule kOptionalStamp = {.omit_default = true};
struct RunView {
  std::string_view name = {};
  std::string_view pool = {};
  RunNumber number = {};
  RunState state = RunState::kOpen;
  RunOutcome outcome = RunOutcome::kNone;
  std::string_view reason = {};  // why the run was cancelled
  uint64_t priority = 0;
  uint64_t weight = 0;
  uint64_t tasks = 0;
  TaskCounts counts = {};
  Duration expected_remaining = {};  // sum of the known durations of the unfinished tasks
  Stamp created_at = {};
  Stamp ended_at = {};
  // Workers that have refused the tasks of this run, with their reasons: "build-4: no /src".
  std::vector<std::string_view> worker_refusals = {};
  // The reasons why tasks have not started. Those that need the user's action, such as a pool
  // without workers, come first.
  std::vector<WaitReason> wait_reasons = {};
  static void fields(auto& self, auto& io) {
    io("name", self.name);
    io("pool", self.pool);
    io("number", self.number);
    io("state", self.state);
    io("outcome", self.outcome);
    io("reason", self.reason, kOmitIfDefault);
    io("priority", self.priority);
    io("weight", self.weight);
    io("tasks", self.tasks);
    io("", self.counts);
    io("expected_left", self.expected_remaining);
    io("created_at", self.created_at, kCreated);
    io("ended_at", self.ended_at, kOptionalStamp);
    io("unfit", self.worker_refusals, kOmitIfDefault);
    io("waits", self.wait_reasons, kOmitIfDefault);
  }
  bool operator==(const RunView&) const = default;
};

struct WaitResult {
  bool ended = false;
  RunOutcome outcome = RunOutcome::kNone;
  TaskCounts counts = {};
  static void fields(auto& self, auto& io) {
    io("ended", self.ended);
    io("outcome", self.outcome);
    io("", self.counts);
  }
  bool operator==(const WaitResult&) const = default;
};

struct RunPage {
  std::vector<RunView> runs = {};
  bool more = false;  // true if more runs follow the last one in this page
  static void fields(auto& self, auto& io) {
    io("runs", self.runs);
    io("more", self.more);
  }
  bool operator==(const RunPage&) const = default;
};

// An attempt that did not decide its task's verdict, because the task was retried or the result
// arrived too late.
struct AttemptView {
  TaskResult result = {};
  bool superseded = false;
  std::string_view worker = {};
  Stamp started_at = {};
  static void fields(auto& self, auto& io) {
    io("", self.result);
    io("superseded", self.superseded);
    io("worker", self.worker);
    io("started_at", self.started_at);
  }
  bool operator==(const AttemptView&) const = default;
};

// The time at which a task was created or has ended. It is recorded from format level 5 on.
inline constexpr Rule kTaskTime = {.since = 1, .internal = true};

struct TaskView {
  static constexpr Rule kSequence = {
      .text = "Increasing sequence number of the task's last change; the cursor for `events`."};
  static constexpr Rule kWaitReason = {.text = "Why the task has not started.",
                                       .omit_default = true};
  static constexpr Rule kRetryAt = {.remaining_field = "retry_in", .omit_default = true};
  TaskNumber task = {};
  std::string_view name = {};
  TaskState state = TaskState::kBlocked;
  bool flaky = false;
  uint64_t tries = 0;
  Sequence sequence = {};
  std::string_view worker = {};   // the worker of the newest attempt
  std::string_view address = {};  // where that worker serves the task's full output, if anywhere
  Stamp started_at = {};          // when the newest attempt was leased
  // The result of the newest attempt. For a finished task, this is its final result. The output and
  // the return value are included only if the query asks for them.
  TaskResult result = {};
  // Earlier attempts; only if the query asks for details.
  std::vector<AttemptView> other_attempts = {};
  std::string_view arguments = {};
  std::string_view payload = {};  // only if the query asks for payloads
  OwnedText wait_reason = {};
  Stamp retry_at = {};  // the end of the backoff before the next attempt
  Stamp created_at = {};
  Stamp ended_at = {};
  static void fields(auto& self, auto& io) {
    io("task", self.task);
    io("name", self.name);
    io("state", self.state);
    io("flaky", self.flaky, kOmitIfDefault);
    io("tries", self.tries);
    io("sequence", self.sequence, kSequence);
    io("worker", self.worker, kOmitIfDefault);
    io("address", self.address, kOmitIfDefault);
    io("started_at", self.started_at, kOptionalStamp);
    io("", self.result);
    io("others", self.other_attempts, kOmitIfDefault);
    io("arguments", self.arguments, kOmitIfDefault);
    io("payload", self.payload, kOmitIfDefault);
    io("why", self.wait_reason, kWaitReason);
    io("retry_at", self.retry_at, kRetryAt);
    io("created_at", self.created_at, kTaskTime);
    io("ended_at", self.ended_at, kTaskTime);
  }
  bool operator==(const TaskView&) const = default;
};

struct TaskPage {
  static constexpr Verb kInternal = {.name = "task_page", .text = {}, .version = 1};
  static constexpr Rule kNext = {.text =
                                     "If `more` is true, pass this position as `after` to get the "
                                     "next page, even if this page is empty.",
                                 .omit_default = true};
  std::vector<TaskView> tasks = {};
  bool more = false;
  uint64_t next = 0;
  static void fields(auto& self, auto& io) {
    io("tasks", self.tasks);
    io("more", self.more);
    io("next", self.next, kNext);
  }
  bool operator==(const TaskPage&) const = default;
};

// Tasks in the order in which they last changed.
struct EventPage {
  static constexpr Verb kInternal = {.name = "event_page", .text = {}, .version = 1};
  std::vector<TaskView> tasks = {};
  bool ended = false;  // the run has ended, and no more events will follow
  static void fields(auto& self, auto& io) {
    io("tasks", self.tasks);
    io("ended", self.ended);
  }
  bool operator==(const EventPage&) const = default;
};

struct SubmitResult {
  static constexpr Rule kFirst = {
      .text = "The index, within the run, of the first task that this request submitted."};
  uint64_t first_position = 0;
  uint64_t added = 0;
  uint64_t duplicates = 0;  // tasks that were skipped because an earlier request had added them
  static void fields(auto& self, auto& io) {
    io("first", self.first_position, kFirst);
    io("added", self.added);
    io("known", self.duplicates);
  }
  bool operator==(const SubmitResult&) const = default;
};

struct ConfigureResult {
  bool created = false;
  static void fields(auto& self, auto& io) { io("created", self.created); }
  bool operator==(const ConfigureResult&) const = default;
};

struct CancelResult {
  uint64_t count = 0;  // number of unfinished tasks that were cancelled
  static void fields(auto& self, auto& io) { io("count", self.count); }
  bool operator==(const CancelResult&) const = default;
};

struct RerunResult {
  static constexpr Rule kRun = {.text = "Name of the new run."};
  std::string_view run = {};
  static void fields(auto& self, auto& io) { io("run", self.run, kRun); }
  bool operator==(const RerunResult&) const = default;
};

struct DropResult {
  bool removed = true;
  static void fields(auto& self, auto& io) { io("removed", self.removed); }
  bool operator==(const DropResult&) const = default;
};

struct WorkerView {
  std::string_view name = {};
  std::string_view pool = {};
  Sequence instance = {};
  uint64_t cpu = 0;
  uint64_t cpu_used = 0;
  uint64_t memory = 0;
  uint64_t memory_used = 0;
  std::vector<ResourceAmount> slots = {};
  std::vector<std::string_view> labels = {};
  std::string_view address = {};
  bool draining = false;
  uint64_t running = 0;
  uint64_t done = 0;    // number of results that this worker has reported
  uint64_t failed = 0;  // failed results; an unusually high share suggests a bad machine
  Stamp registered_at = {};
  std::string_view status = {};
  std::vector<WorkerAttribute> attributes = {};
  static void fields(auto& self, auto& io) {
    io("name", self.name);
    io("pool", self.pool);
    io("instance", self.instance);
    io("cpu", self.cpu);
    io("cpu_used", self.cpu_used);
    io("memory", self.memory);
    io("memory_used", self.memory_used);
    io("slots", self.slots, kOmitIfDefault);
    io("labels", self.labels, kOmitIfDefault);
    io("address", self.address, kOmitIfDefault);
    io("draining", self.draining);
    io("running", self.running);
    io("done", self.done);
    io("failed", self.failed);
    io("registered_at", self.registered_at, kCreated);
    io("status", self.status, kOmitIfDefault);
    io("attributes", self.attributes, kOmitIfDefault);
  }
  bool operator==(const WorkerView&) const = default;
};

struct WorkerPage {
  std::vector<WorkerView> workers = {};
  bool more = false;
  static void fields(auto& self, auto& io) {
    io("workers", self.workers);
    io("more", self.more);
  }
  bool operator==(const WorkerPage&) const = default;
};

// One task in the response to Audit, which lets a client verify that each result was counted
// exactly once. It gives two log indexes: where the task's final attempt was leased to a worker,
// and where the verdict was recorded.
struct AuditEntry {
  TaskNumber task = {};
  Verdict verdict = Verdict::kNone;
  Sequence token = {};          // log index of the lease; unset if the task never ran
  Sequence verdict_index = {};  // log index at which the verdict was recorded
  uint64_t tries = 0;
  uint64_t superseded = 0;  // late results, which do not count
  static void fields(auto& self, auto& io) {
    io("task", self.task);
    io("verdict", self.verdict);
    io("token", self.token);
    io("counted", self.verdict_index);
    io("tries", self.tries);
    io("superseded", self.superseded, kOmitIfDefault);
  }
  bool operator==(const AuditEntry&) const = default;
};

struct AuditPage {
  RunState state = RunState::kOpen;
  uint64_t submitted = 0;  // number of tasks in the run
  uint64_t ended = 0;      // ended tasks, according to the run's counters
  std::vector<AuditEntry> tasks = {};
  bool more = false;
  static void fields(auto& self, auto& io) {
    io("state", self.state);
    io("submitted", self.submitted);
    io("ended", self.ended);
    io("tasks", self.tasks);
    io("more", self.more);
  }
  bool operator==(const AuditPage&) const = default;
};

// The history of a test in its suite: a weighted mean of its durations, and its last results.
struct TestHistoryView {
  static constexpr Rule kRecentResults = {
      .text =
          "Recent results, newest first, one letter each: p = passed, F "
          "= failed, f = passed after a retry."};
  std::string_view name = {};
  Duration expected_duration = {};
  uint64_t runs = 0;
  uint64_t failures = 0;
  uint64_t flakes = 0;
  std::string_view recent_results = {};
  static void fields(auto& self, auto& io) {
    io("name", self.name);
    io("expected", self.expected_duration);
    io("runs", self.runs);
    io("failures", self.failures);
    io("flakes", self.flakes);
    io("last", self.recent_results, kRecentResults);
  }
  bool operator==(const TestHistoryView&) const = default;
};

struct HistoryPage {
  static constexpr Rule kNext = {.text =
                                     "If `more` is true, pass this name as `after` to get the next "
                                     "page, even if this page is empty.",
                                 .omit_default = true};
  std::vector<TestHistoryView> tests = {};
  bool more = false;
  std::string_view next = {};
  static void fields(auto& self, auto& io) {
    io("tests", self.tests);
    io("more", self.more);
    io("next", self.next, kNext);
  }
  bool operator==(const HistoryPage&) const = default;
};

struct TaskStats {
  static constexpr Rule kRuns = {.text = "Runs, including those that have ended.",
                                 .metric = "runs"};
  static constexpr Rule kWorkers = {.text = "Workers.", .metric = "workers"};
  static constexpr Rule kBytes = {.text = "Bytes of stored runs, tasks and results.",
                                  .metric = "bytes"};
  uint64_t runs = 0;
  uint64_t workers = 0;
  uint64_t bytes = 0;
  TaskCounts counts = {};
  static void fields(auto& self, auto& io) {
    io("runs", self.runs, kRuns);
    io("workers", self.workers, kWorkers);
    io("bytes", self.bytes, kBytes);
    io("", self.counts);
  }
  bool operator==(const TaskStats&) const = default;
};

// The encoding of a result contains its index in this variant, so new alternatives must be
// appended.
using Answer =
    std::variant<Status, SubmitResult, ConfigureResult, CancelResult, DropResult, RegisterResult,
                 LeaseResult, ReturnTasksResult, ReportResult, DrainResult, LeaveResult,
                 RunDueResult, HeartbeatResult, RunView, WaitResult, RunPage, TaskPage, EventPage,
                 WorkerPage, AuditPage, HistoryPage, TaskStats, RerunResult, UpdateStatusResult>;

}  // namespace quorate::service::task
