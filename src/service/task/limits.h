// SPDX-License-Identifier: Apache-2.0
// The limits of the task service. Limits that several folders share are in base/limits.h.
#pragma once

#include <cstddef>
#include <cstdint>

namespace quorate::limits {

// The maximum size of a task's payload. It is meant for a command and its arguments, not for input
// files.
inline constexpr size_t kTaskPayloadBytesMax = 256 * 1024;
// The maximum size of the data that all tasks of a run share, such as environment variables. It is
// sent to the worker each time a task is assigned (leased) to it.
inline constexpr size_t kTaskSharedBytesMax = 256 * 1024;
// The maximum length of a task's name. Test names are long: a path, a class, a function and its
// parameters.
inline constexpr size_t kTaskNameBytesMax = 1024;
// The maximum length of the arguments that are displayed next to a task's name, on one line.
inline constexpr size_t kTaskArgumentsBytesMax = 256;
// kTaskRequirementsMax limits the locks, the labels and the named resources that a task requires,
// each counted separately. kTaskDependenciesMax limits its dependencies. The scheduler has to check
// them all.
inline constexpr size_t kTaskRequirementsMax = 64;
inline constexpr size_t kTaskDependenciesMax = 1'000;
// The maximum size of the stored output of a task: its beginning and its end, compressed by the
// worker. The full output stays on the worker.
inline constexpr size_t kTaskOutputBytesMax = 64 * 1024;
// The maximum size of a task's return value. It equals the payload limit, because the value may
// become the argument of another task.
inline constexpr size_t kTaskValueBytesMax = kTaskPayloadBytesMax;
// The maximum length of the message that says why a task failed.
inline constexpr size_t kTaskMessageBytesMax = 4 * 1024;
// The maximum number of tasks that one command may submit or cancel. Each task blocks the event
// loop for about 10 microseconds.
inline constexpr size_t kTaskBatchMax = 1'000;
// The maximum numbers of tasks per run, runs per Raft group, and workers per Raft group. Every
// replica keeps all of them in memory.
inline constexpr uint64_t kTasksPerRunMax = 1'000'000;
inline constexpr size_t kTaskRunsMax = 100'000;
inline constexpr size_t kTaskWorkersMax = 10'000;
// The maximum total size of a worker's attributes. Each status update rewrites all of them.
inline constexpr size_t kWorkerAttributeBytesMax = 4 * 1024;
// The maximum total size of a group's task records. The records must fit into memory and into a
// snapshot. At the limit, the group rejects new tasks and new shared data of runs. It still accepts
// task results, but drops their message, output and return value.
inline constexpr uint64_t kTaskBytesMax = uint64_t{4} * 1024 * 1024 * 1024;
// A worker can have tasks pushed to it instead of polling (LeaseTasks::push). This is the maximum
// number of task batches that one command pushes. Later commands assign the remaining tasks.
inline constexpr uint64_t kTaskPushMax = 1'000;
// The maximum number of tasks that one worker may hold at a time.
inline constexpr size_t kTasksPerWorkerMax = 4'096;
// The maximum number of distinct resource requirements (RequirementClass) among the unfinished
// tasks of a pool. Each scheduling decision checks all of them.
inline constexpr size_t kTaskRequirementClassesMax = 1'024;
// The maximum number of tests whose durations a group stores in order to start the longest first.
// When the limit is exceeded, a test that has not run recently is evicted (approximate LRU).
inline constexpr size_t kTaskHistoryMax = 1'000'000;
// The maximum number of retries of one task. A test that needs more should be fixed.
inline constexpr size_t kTaskRetriesMax = 100;
// The maximum total number of dependencies in one Submit command. Each costs a table lookup.
inline constexpr size_t kTaskBatchDependenciesMax = 100'000;
// The maximum number of times that a task's worker may be lost while running it. The task is then
// no longer retried, because it may be the cause of the crashes.
inline constexpr uint64_t kTaskWorkerLossesMax = 10;
// The maximum number of tasks that depend on one task. All of them are updated when that task ends.
inline constexpr size_t kTaskDependentsMax = 20'000;
// Cancelling, erasing or requeuing many tasks is spread over several commands, to avoid blocking
// the event loop. This is the maximum number of tasks that each command processes.
inline constexpr uint64_t kTasksPerCommandMax = 1'000;
// The maximum number of times that one command checks task requirements (a RequirementClass)
// against a worker. At the limit the command stops assigning tasks, and the worker gets more with
// its next LeaseTasks.
inline constexpr uint64_t kTaskRequirementChecksMax = 20'000;
// The same for the steps of the scheduler's searches, which grow with the number of runs that a
// worker cannot serve. The limit is worth a few tenths of a second.
inline constexpr uint64_t kTaskSearchStepsMax = 2'000'000;
// A search that has begun may continue up to this limit. That is enough to compare the largest
// requirements with the largest worker twice, so the first search of a command finds a task if any
// fits.
inline constexpr uint64_t kTaskSearchStepsHardMax = 8'000'000;
// A failed task is retried on another worker if possible. This is the maximum number of workers
// that are examined to find one.
inline constexpr size_t kTaskRetryCandidatesMax = 256;
// The maximum number of workers and labels that one query examines to explain why tasks wait.
// Further tasks are listed without a reason.
inline constexpr uint64_t kTaskWaitReasonChecksMax = 100'000;
// The maximum number of distinct reasons for waiting that are shown for one run.
inline constexpr size_t kTaskWaitReasonsMax = 8;
// The maximum number of tasks that a filtered query examines for one page. A page may therefore be
// empty even though later tasks match. The response then has a cursor from which to continue.
inline constexpr uint64_t kTaskScannedMax = 20'000;

}  // namespace quorate::limits
