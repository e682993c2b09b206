// SPDX-License-Identifier: Apache-2.0
// The identifiers, states and verdicts of runs and tasks, as clients and workers see them.
#pragma once

#include <array>
#include <cstdint>
#include <string>
#include <string_view>

#include "base/ids.h"
#include "base/status.h"
#include "verb/rules.h"

namespace quorate::service::task {

// Identifies a run: a named set of tasks, such as one execution of a test suite. A later run with
// the same name gets a new number.
using RunNumber = StrongInteger<struct RunNumberTag>;
// The position of a task in its run, starting at 1.
using TaskNumber = StrongInteger<struct TaskNumberTag, uint32_t>;
// An increasing number that identifies an event or a lease. For a lease, it is the fencing token.
// It is normally the index of the log entry that is being applied. If that number is already taken,
// the next unused number is assigned.
using Sequence = StrongInteger<struct SequenceTag>;

// Identifies one attempt to run a task on a worker. `token` is its fencing token, derived from the
// index of the log entry that leased the task. Only the result of a task's newest attempt counts.
// The text form is run-task-token, such as "3-17-4711".
//
// Attempts with the same run and token were leased as one batch (short tasks with the same `family`
// name may be sent to a worker together).
struct AttemptId {
  RunNumber run = {};
  TaskNumber task = {};
  Sequence token = {};
  [[nodiscard]] static Result<AttemptId> parse(std::string_view text);
  static void fields(auto& self, auto& io) {
    io("run", self.run);
    io("task", self.task);
    io("token", self.token);
  }
  auto operator<=>(const AttemptId&) const = default;
};
[[nodiscard]] std::string text_of(const AttemptId& attempt);

// The rolling run receives the tasks of clients that name no run, and identify a task by its name.
// When it can accept no more tasks, it gets a name with kClosedRunPrefix, and a new run replaces
// it.
inline constexpr std::string_view kRollingRun = "tasks";
inline constexpr std::string_view kClosedRunPrefix = "tasks-closed-";
// A retry of tasks is a new run, whose name is that of their run, this text and a number.
inline constexpr std::string_view kRetryInfix = "-retry-";

// The label of a worker that can only run commands, as `quorate worker` does.
inline constexpr std::string_view kCommandWorkerLabel = "quorate-worker";

enum class RunState : uint8_t {
  kOpen = 0,    // more tasks may be submitted
  kSealed = 1,  // no more tasks may be added
  kEnded = 2,
};

enum class RunOutcome : uint8_t {
  kNone = 0,    // the run has not ended
  kPassed = 1,  // every task passed or was skipped, possibly after retries
  kFailed = 2,
  kCancelled = 3,
  kTimedOut = 4,  // the run exceeded its time limit
};

enum class TaskState : uint8_t {
  kBlocked = 0,  // some dependencies of the task have not ended
  kDelayed = 1,  // waiting for the backoff before a retry
  kWaiting = 2,  // ready to run, waiting for a worker
  kRunning = 3,
  kEnded = 4,
};

// The outcome of an attempt or of a task.
enum class Verdict : uint8_t {
  kNone = 0,  // no result yet
  kPassed = 1,
  kSkipped = 2,
  kExpectedFailure = 3,  // pytest's xfail
  kUnexpectedPass = 4,   // pytest's xpass, if it is not strict
  kFailed = 5,
  kCrashed = 6,  // the process ended before the test did
  kTimedOut = 7,
  kLost = 8,  // the worker was lost; a task gets this verdict after kTaskWorkerLossesMax losses
  kCancelled = 9,  // the task or its run was cancelled
  kNotRun = 10,    // a required dependency did not succeed
};
inline constexpr size_t kVerdictCount = 11;

[[nodiscard]] constexpr bool is_success(Verdict verdict) {
  return verdict >= Verdict::kPassed && verdict <= Verdict::kUnexpectedPass;
}
// Returns true if the task itself failed, as opposed to being lost, cancelled or not run.
[[nodiscard]] constexpr bool is_failure(Verdict verdict) {
  return verdict >= Verdict::kFailed && verdict <= Verdict::kTimedOut;
}

// Says what the cluster did with a result that a worker has reported.
enum class ResultDisposition : uint8_t {
  kCounted = 0,     // the result became the verdict of the task
  kWillRetry = 1,   // the result was stored, and the task will be retried
  kDuplicate = 2,   // the same result was reported before
  kSuperseded = 3,  // the result was stored, but came too late to count
  kUnknown = 4,     // the run or the attempt no longer exists
};

// The kinds of event that a blocked client can wait for. make_wait_key() puts one of these letters
// at the start of the "subject", the string that tells Waiters what the client is waiting for.
inline constexpr char kAwaitTasks = 't';  // tasks that a worker may take
// Tasks pushed to a worker after lease number `after`.
inline constexpr char kAwaitPushedTasks = 'l';
inline constexpr char kAwaitRunEnd = 'w';         // the end of a run
inline constexpr char kAwaitEvents = 'e';         // events of a run after the sequence `after`
inline constexpr char kAwaitTaskEndEvents = 'f';  // like kAwaitEvents, but only for tasks that end
[[nodiscard]] std::string make_wait_key(char kind, std::string_view pool, std::string_view name,
                                        Sequence after = {});
// Returns the tag (state/changes.h) of a run or a worker. Without a name, it is that of the pool.
[[nodiscard]] uint64_t change_tag_of(std::string_view pool, std::string_view name = {});

}  // namespace quorate::service::task

namespace quorate::verb {
template <>
inline constexpr std::array<std::string_view, 3> kNamesOf<service::task::RunState> = {
    "open", "sealed", "ended"};
template <>
inline constexpr std::array<std::string_view, 5> kNamesOf<service::task::RunOutcome> = {
    "none", "passed", "failed", "cancelled", "timed_out"};
template <>
inline constexpr std::array<std::string_view, 5> kNamesOf<service::task::TaskState> = {
    "blocked", "delayed", "waiting", "running", "ended"};
template <>
inline constexpr std::array<std::string_view, service::task::kVerdictCount>
    kNamesOf<service::task::Verdict> = {
        "none",    "passed",    "skipped", "expected_failure", "unexpected_pass", "failed",
        "crashed", "timed_out", "lost",    "cancelled",        "not_run"};
template <>
inline constexpr std::array<std::string_view, 5> kNamesOf<service::task::ResultDisposition> = {
    "counted", "repeated", "known", "superseded", "unknown"};
}  // namespace quorate::verb
