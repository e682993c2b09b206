// SPDX-License-Identifier: Apache-2.0
#include "service/task/worker_matching.h"

#include <algorithm>

#include "base/format.h"
#include "base/mutant.h"
#include "base/text.h"

namespace quorate::service::task {
namespace {

// The reason why a worker cannot run a task, in the order of the checks. A larger value means that
// the worker has passed more checks.
enum class MismatchReason : uint8_t {
  kNoWorker,
  kOnlyRunsCommands,
  kMissingLabels,
  kTooSmall,
  kRefusedRun,
  kDraining,
  kNoFreeCapacity,
  kNone
};

bool has_label(const Worker& worker, std::string_view label) {
  const std::vector<std::string_view>& labels = worker.record->labels;
  return label == worker.name || std::ranges::contains(labels, label);
}

bool has_labels(const Worker& worker, const Requirements& requirements) {
  return std::ranges::all_of(
      requirements.labels, [&worker](std::string_view label) { return has_label(worker, label); });
}

bool understands_payload(const Worker& worker, const Requirements& requirements) {
  return !requirements.needs_custom_worker || !has_label(worker, kCommandWorkerLabel);
}

uint64_t resource_count(const std::vector<ResourceAmount>& resources, std::string_view name) {
  uint64_t count = 0;
  for (const ResourceAmount& resource : resources) {
    if (resource.name == name) {
      count += resource.count;
    }
  }
  return count;
}

uint64_t resource_in_use(const Worker& worker, std::string_view name) {
  const auto found = worker.slots_used.find(name);
  if (found == worker.slots_used.end()) {
    return 0;
  }
  return found->second;
}

bool is_large_enough(const WorkerRecord& record, const Requirements& requirements) {
  return requirements.cpu <= record.cpu &&
         (record.memory == 0 || requirements.memory <= record.memory) &&
         std::ranges::all_of(requirements.slots, [&record](const ResourceAmount& resource) {
           return resource.count <= resource_count(record.slots, resource.name);
         });
}

auto find_held_lock(const Pool& pool, const Requirements& requirements) {
  return std::ranges::find_if(requirements.locks, [&pool](std::string_view lock) {
    return pool.locks.contains(lock) || pool.retained_locks.contains(lock);
  });
}

MismatchReason mismatch_reason(const Run& run, const Worker& worker,
                               const Requirements& requirements) {
  if (!understands_payload(worker, requirements)) {
    return MismatchReason::kOnlyRunsCommands;
  }
  if (!has_labels(worker, requirements)) {
    return MismatchReason::kMissingLabels;
  }
  if (!is_large_enough(*worker.record, requirements)) {
    return MismatchReason::kTooSmall;
  }
  if (has_refused_run(run, worker)) {
    return MismatchReason::kRefusedRun;
  }
  if (worker.record->draining) {
    return MismatchReason::kDraining;
  }
  if (!fits_now(*run.pool, worker, requirements)) {
    return MismatchReason::kNoFreeCapacity;
  }
  return MismatchReason::kNone;
}

// Formats the resources that a task needs, such as "2 CPUs, 512 MiB, 1 gpu".
std::string resources_text(const Requirements& requirements) {
  constexpr uint64_t kMebibyte = uint64_t{1} << 20;
  std::string text = std::to_string(requirements.cpu) + (requirements.cpu == 1 ? " CPU" : " CPUs");
  if (requirements.memory != 0) {
    text += str_format(", {} MiB", (requirements.memory - 1) / kMebibyte + 1);
  }
  for (const ResourceAmount& resource : requirements.slots) {
    text += ", " + std::to_string(resource.count) + " " + printable(resource.name);
  }
  return text;
}

// Builds the message for a task whose required labels match no worker. `missing` lists the labels
// that no worker has. The list is empty if each label exists, but no single worker has them all.
std::string missing_labels_text(const Requirements& requirements,
                                const std::vector<std::string_view>& missing) {
  if (!missing.empty()) {
    return "no worker has the label " + printable(missing.front());
  }
  const std::string labels = join(requirements.labels, ", ",
                                  [](const std::string_view label) { return printable(label); });
  return "no worker has all of the labels " + labels;
}

std::string no_capacity_text(const Pool& pool, const Requirements& requirements) {
  const auto lock = find_held_lock(pool, requirements);
  if (lock != requirements.locks.end() && !pool.locks.contains(*lock)) {
    return str_format("a replaced worker may hold the lock {} until its lease expires",
                      printable(*lock));
  }
  if (lock != requirements.locks.end()) {
    return "another task holds the lock " + printable(*lock);
  }
  if (requirements.is_exclusive) {
    return "no worker is idle";
  }
  return str_format("no worker has enough free slots ({})", resources_text(requirements));
}

// Builds the explanation of why a task is waiting. `explanation` is truncated, because it may name
// 64 long labels and resources, and one response may list thousands of tasks.
WaitReason wait_reason_of(std::string explanation, bool is_stuck) {
  constexpr size_t kBytesMax = 300;
  if (explanation.size() > kBytesMax) {
    explanation.resize(kBytesMax);
    while (!is_utf8(explanation)) {
      explanation.pop_back();
    }
    explanation += "...";
  }
  return {{std::move(explanation)}, is_stuck};
}

}  // namespace

bool fits_when_idle(const Worker& worker, const Requirements& requirements) {
  return is_large_enough(*worker.record, requirements) && has_labels(worker, requirements) &&
         understands_payload(worker, requirements);
}

bool fits_now(const Pool& pool, const Worker& worker, const Requirements& requirements) {
  const WorkerRecord& record = *worker.record;
  const bool has_exclusive_conflict =
      !worker.batches.empty() &&
      (requirements.is_exclusive ||
       worker.batches.begin()->second.requirement_class->requirements.is_exclusive);
  const bool has_capacity =
      (worker.cpu_used + requirements.cpu <= record.cpu || requirements.cpu == 0) &&
      (worker.memory_used + requirements.memory <= record.memory || record.memory == 0) &&
      std::ranges::all_of(requirements.slots, [&](const ResourceAmount& resource) {
        return resource_in_use(worker, resource.name) + resource.count <=
               resource_count(record.slots, resource.name);
      });
  return !has_exclusive_conflict && (has_capacity || MUTANT(task_overloads_workers)) &&
         (MUTANT(task_ignores_locks) ||
          find_held_lock(pool, requirements) == requirements.locks.end());
}

bool has_refused_run(const Run& run, const Worker& worker) {
  const auto found = run.refusing_workers.find(worker.name);
  return found != run.refusing_workers.end() && found->second == worker.record->instance;
}

std::string printable(std::string_view name) {
  if (is_plain_text(name)) {
    return std::string(name);
  }
  return percent_encode(name);
}

std::vector<WaitReason> WaitExplainer::explain(const Run& run) {
  // Counts the waiting tasks by reason. The key is (!is_stuck, text), so that permanent obstacles
  // sort before temporary ones.
  std::map<std::pair<bool, std::string>, uint64_t> counts;
  for (auto at = run.wait_queues.begin();
       at != run.wait_queues.end() && work_done_ < limits::kTaskWaitReasonChecksMax; ++at) {
    const WaitReason& wait_reason =
        explain(run, run.pool->requirement_classes.find(at->first)->second);
    for (const auto& [avoided_worker, tasks] : at->second) {
      counts[{!wait_reason.is_stuck, wait_reason.reason.text}] += tasks.size();
    }
  }
  counts[{true, std::string(kBackoffWaitReason)}] = run.delayed.size();
  counts[{true, "earlier tasks must end first"}] = run.blocked.size();
  std::vector<WaitReason> reasons;
  for (const auto& [reason, tasks] : counts) {
    if (tasks != 0 && !reason.second.empty() && reasons.size() < limits::kTaskWaitReasonsMax) {
      reasons.push_back({{reason.second}, !reason.first, tasks});
    }
  }
  return reasons;
}

const WaitReason& WaitExplainer::explain(const Run& run,
                                         const RequirementClass& requirement_class) {
  const auto [position, is_new] = cache_.try_emplace({run.number, requirement_class.key});
  if (is_new) {
    position->second = diagnose(run, requirement_class.requirements);
  }
  return position->second;
}

WaitReason WaitExplainer::diagnose(const Run& run, const Requirements& requirements) {
  constexpr uint64_t kReasonFormattingCost = 20;
  work_done_ += kReasonFormattingCost;
  MismatchReason closest_mismatch = MismatchReason::kNoWorker;
  std::vector<std::string_view> missing = requirements.labels;
  for (const auto& [name, worker] : run.pool->workers) {
    work_done_ += 1 + (requirements.labels.size() + 1) * worker.record->labels.size() +
                  requirements.slots.size() * worker.record->slots.size() +
                  requirements.locks.size();
    if (work_done_ > limits::kTaskWaitReasonChecksMax) {
      return {};
    }
    closest_mismatch = std::max(closest_mismatch, mismatch_reason(run, worker, requirements));
    std::erase_if(missing, [&worker](std::string_view label) { return has_label(worker, label); });
  }
  switch (closest_mismatch) {
    case MismatchReason::kNoWorker:
      return wait_reason_of(str_format("the pool {} has no worker", printable(run.pool->name)),
                            true);
    case MismatchReason::kOnlyRunsCommands:
      return wait_reason_of("the task has no command, and all workers can only run commands", true);
    case MismatchReason::kMissingLabels:
      return wait_reason_of(missing_labels_text(requirements, missing), true);
    case MismatchReason::kTooSmall:
      return wait_reason_of(
          str_format("no worker is large enough ({})", resources_text(requirements)), true);
    case MismatchReason::kRefusedRun:
      return wait_reason_of("the workers that fit have refused the run", true);
    case MismatchReason::kDraining:
      return wait_reason_of("the workers that fit take no more tasks", true);
    case MismatchReason::kNoFreeCapacity:
      return wait_reason_of(no_capacity_text(*run.pool, requirements), false);
    case MismatchReason::kNone: break;
  }
  return wait_reason_of("a worker has room, but has not taken the task yet", false);
}

}  // namespace quorate::service::task
