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
// The arguments of a task as people see them in a list: one line.
inline constexpr size_t kTaskArgumentsBytesMax = 256;
// Locks, labels, named slots and predecessors of one task: each is checked for every lease.
inline constexpr size_t kTaskNeedsMax = 64;
inline constexpr size_t kTaskAfterMax = 1'000;
// The first and last part of a task's output, compressed by the worker; the worker keeps the rest.
inline constexpr size_t kTaskOutputBytesMax = 64 * 1024;
// The value of a task may be the argument of another one, so it is as large as a payload.
inline constexpr size_t kTaskValueBytesMax = kTaskPayloadBytesMax;
// The reason of a task's failure, in a few lines.
inline constexpr size_t kTaskMessageBytesMax = 4 * 1024;
// Tasks that one command may submit or cancel. Each takes about 10 microseconds, in which the node
// does nothing else.
inline constexpr size_t kTaskBatchMax = 1'000;
// Tasks of one run, and runs and workers of one group: all of them are in the memory of each node.
inline constexpr uint64_t kTasksOfRunMax = 1'000'000;
inline constexpr size_t kTaskRunsMax = 100'000;
inline constexpr size_t kTaskWorkersMax = 10'000;
// The data of a group's task machine: it must fit into memory and a snapshot. Beyond it, new tasks
// and shared texts are refused, and results are kept without their texts.
inline constexpr uint64_t kTaskBytesMax = uint64_t{4} * 1024 * 1024 * 1024;
// Batches that one log entry may lease to workers that do not ask; the next entry continues.
inline constexpr uint64_t kTaskPushMax = 1'000;
// Tasks that one worker may have at a time.
inline constexpr size_t kTaskHeldMax = 4'096;
// Different sets of needs among the tasks of a pool: each lease checks all of them.
inline constexpr size_t kTaskShapesMax = 1'024;
// Tests whose durations a group remembers; the one that ran longest ago is dropped first.
inline constexpr size_t kTaskHistoryMax = 1'000'000;
// Repeats of one task. A test that needs more should be fixed.
inline constexpr size_t kTaskRetriesMax = 100;
// Tasks that all tasks of one submission may wait for: each of them is looked up.
inline constexpr size_t kTaskAfterOfBatchMax = 100'000;
// Workers that may be lost while they run one task. The task may be the cause.
inline constexpr uint64_t kTaskLossesMax = 10;
// Tasks that may wait for the same one: all of them are checked when it ends.
inline constexpr size_t kTaskFollowersMax = 20'000;
// Tasks that one command may cancel, remove or take from lost workers, of all runs together; the
// next one continues.
inline constexpr uint64_t kTaskStepMax = 1'000;
// Sets of needs that one take compares with a worker; the worker gets the rest with its next take.
inline constexpr uint64_t kTaskShapesSeenMax = 20'000;
// Other workers that are asked whether they could run a task which has failed on this one.
inline constexpr size_t kTaskOthersSeenMax = 256;
// Workers and labels that one query looks at to say why tasks wait; the others get no reason.
inline constexpr uint64_t kTaskWhySeenMax = 100'000;
// Different reasons to wait that are shown for one run.
inline constexpr size_t kTaskWhyMax = 8;
// Tasks that a query examines to find the requested ones: a page may be empty, and then says where
// to continue.
inline constexpr uint64_t kTaskScannedMax = 20'000;

}  // namespace quorate::limits
