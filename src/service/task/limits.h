// SPDX-License-Identifier: Apache-2.0
// The limits of the task service, each with its unit in its name and its reason above it. They
// extend base/limits.h.
#pragma once

#include <cstddef>
#include <cstdint>

namespace quorate::limits {

// The data that a worker needs to run one task: a command and its arguments, not its input files.
inline constexpr size_t kTaskPayloadBytesMax = 256 * 1024;
// The data that all tasks of a run share, such as the environment; it is sent with each lease.
inline constexpr size_t kTaskSharedBytesMax = 256 * 1024;
// Names of tests are long: a path, a class, a function and its parameters.
inline constexpr size_t kTaskNameBytesMax = 1024;
// The arguments of a task as displayed in a list: one line.
inline constexpr size_t kTaskArgumentsBytesMax = 256;
// Locks, labels, named slots and dependencies of one task. Each is checked for every lease.
inline constexpr size_t kTaskNeedsMax = 64;
inline constexpr size_t kTaskAfterMax = 1'000;
// The first and last part of a task's output, compressed by the worker; the worker keeps the rest.
inline constexpr size_t kTaskOutputBytesMax = 64 * 1024;
// The return value of a task may be the argument of another task, so it may be as large as a
// payload.
inline constexpr size_t kTaskValueBytesMax = kTaskPayloadBytesMax;
// The reason of a task's failure, in a few lines.
inline constexpr size_t kTaskMessageBytesMax = 4 * 1024;
// Tasks that one command may submit or cancel. Each blocks the event loop for about 10
// microseconds.
inline constexpr size_t kTaskBatchMax = 1'000;
// Tasks per run, and runs and workers per group. Every replica keeps all of them in memory.
inline constexpr uint64_t kTasksOfRunMax = 1'000'000;
inline constexpr size_t kTaskRunsMax = 100'000;
inline constexpr size_t kTaskWorkersMax = 10'000;
// The state of a group's task machine, which must fit into memory and into a snapshot. Beyond this,
// new tasks and shared data are rejected, and results are stored without message, output and value.
inline constexpr uint64_t kTaskBytesMax = uint64_t{4} * 1024 * 1024 * 1024;
// Batches that one log entry may push to workers. The next entry continues.
inline constexpr uint64_t kTaskPushMax = 1'000;
// Tasks that one worker may have at a time.
inline constexpr size_t kTaskHeldMax = 4'096;
// Distinct sets of needs among the tasks of a pool. Each lease checks all of them.
inline constexpr size_t kTaskShapesMax = 1'024;
// Tests whose durations a group remembers. Eviction is approximately least recently run.
inline constexpr size_t kTaskHistoryMax = 1'000'000;
// Retries of one task. A test that needs more should be fixed.
inline constexpr size_t kTaskRetriesMax = 100;
// Dependencies of all tasks of one submission together. Each needs a lookup.
inline constexpr size_t kTaskAfterOfBatchMax = 100'000;
// Workers that may be lost while they run one task. The task may be the cause.
inline constexpr uint64_t kTaskLossesMax = 10;
// Tasks that may depend on the same task. All of them are checked when it ends.
inline constexpr size_t kTaskFollowersMax = 20'000;
// Tasks that one command may cancel, remove or requeue from lost workers, over all runs. The next
// command continues.
inline constexpr uint64_t kTaskStepMax = 1'000;
// Sets of needs that one take compares with a worker; the worker gets the rest with its next take.
inline constexpr uint64_t kTaskShapesSeenMax = 20'000;
// Other workers that are examined as alternatives for a task that has failed on this worker.
inline constexpr size_t kTaskOthersSeenMax = 256;
// Workers and labels that one query examines to explain why tasks wait. Further tasks get no
// reason.
inline constexpr uint64_t kTaskWhySeenMax = 100'000;
// Distinct reasons for waiting that are shown for one run.
inline constexpr size_t kTaskWhyMax = 8;
// Tasks that a filtered query examines per page. A page may therefore be empty, and then says where
// to continue.
inline constexpr uint64_t kTaskScannedMax = 20'000;

}  // namespace quorate::limits
