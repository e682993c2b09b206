// SPDX-License-Identifier: Apache-2.0
#include "service/task/fit.h"

#include <algorithm>

#include "base/mutant.h"
#include "base/text.h"

namespace quorate::service::task {
namespace {

// The reason why a worker cannot run a task, in the order of the checks. A larger value means that
// the worker has passed more checks.
enum class MismatchReason : uint8_t { kNoWorker, kLabels, kSize, kUnfit, kDraining, kRoom, kNone };

bool has_label(const Worker& worker, std::string_view label) {
  const std::vector<std::string_view>& labels = worker.record->labels;
  return label == worker.name || std::find(labels.begin(), labels.end(), label) != labels.end();
}

bool has_labels(const Worker& worker, const Requirements& needs) {
  return std::all_of(needs.labels.begin(), needs.labels.end(),
                     [&worker](std::string_view label) { return has_label(worker, label); });
}

uint64_t slots_of(const std::vector<ResourceAmount>& all, std::string_view name) {
  uint64_t count = 0;
  for (const ResourceAmount& slots : all) {
    if (slots.name == name) {
      count += slots.count;
    }
  }
  return count;
}

uint64_t slots_used(const Worker& worker, std::string_view name) {
  const auto found = worker.slots_used.find(name);
  if (found == worker.slots_used.end()) {
    return 0;
  }
  return found->second;
}

bool is_large_enough(const WorkerRecord& record, const Requirements& needs) {
  return needs.cpu <= record.cpu && (record.memory == 0 || needs.memory <= record.memory) &&
         std::all_of(needs.slots.begin(), needs.slots.end(),
                     [&record](const ResourceAmount& slots) {
                       return slots.count <= slots_of(record.slots, slots.name);
                     });
}

auto held_lock(const Pool& pool, const Requirements& needs) {
  return std::find_if(needs.locks.begin(), needs.locks.end(),
                      [&pool](std::string_view lock) { return pool.locks.contains(lock); });
}

MismatchReason obstacle_of(const Run& run, const Worker& worker, const Requirements& needs) {
  if (!has_labels(worker, needs)) {
    return MismatchReason::kLabels;
  }
  if (!is_large_enough(*worker.record, needs)) {
    return MismatchReason::kSize;
  }
  if (is_unfit(run, worker)) {
    return MismatchReason::kUnfit;
  }
  if (worker.record->draining) {
    return MismatchReason::kDraining;
  }
  if (!fits_now(*run.pool, worker, needs)) {
    return MismatchReason::kRoom;
  }
  return MismatchReason::kNone;
}

// Formats the resources that a task needs, such as "2 processors, 512 MiB, 1 gpu".
std::string size_text(const Requirements& needs) {
  constexpr uint64_t kMebibyte = uint64_t{1} << 20;
  std::string text = std::to_string(needs.cpu) + (needs.cpu == 1 ? " processor" : " processors");
  if (needs.memory != 0) {
    text += ", " + std::to_string((needs.memory - 1) / kMebibyte + 1) + " MiB";
  }
  for (const ResourceAmount& slots : needs.slots) {
    text += ", " + std::to_string(slots.count) + " " + readable(slots.name);
  }
  return text;
}

// Builds the message for a task whose required labels match no worker. `missing` lists the labels
// that no worker has. The list is empty if each label exists, but no single worker has them all.
std::string labels_text(const Requirements& needs, const std::vector<std::string_view>& missing) {
  if (!missing.empty()) {
    return "no worker has the label " + readable(missing.front());
  }
  std::string labels;
  for (const std::string_view label : needs.labels) {
    if (!labels.empty()) {
      labels += ", ";
    }
    labels += readable(label);
  }
  return "no worker has all of the labels " + labels;
}

std::string room_text(const Pool& pool, const Requirements& needs) {
  const auto lock = held_lock(pool, needs);
  if (lock != needs.locks.end()) {
    return "another task holds the lock " + readable(*lock);
  }
  if (needs.alone) {
    return "no worker is idle";
  }
  return "no worker has enough free slots (" + size_text(needs) + ")";
}

// Builds the explanation of why a task is waiting. `why` is truncated, because it may name 64 long
// labels and resources, and one response may list thousands of tasks.
WaitReason wait_reason_of(std::string why, bool is_stuck) {
  constexpr size_t kBytesMax = 300;
  if (why.size() > kBytesMax) {
    why.resize(kBytesMax);
    while (!is_utf8(why)) {
      why.pop_back();
    }
    why += "...";
  }
  return {{std::move(why)}, is_stuck};
}

}  // namespace

bool could_fit(const Worker& worker, const Requirements& needs) {
  return is_large_enough(*worker.record, needs) && has_labels(worker, needs);
}

bool fits_now(const Pool& pool, const Worker& worker, const Requirements& needs) {
  const WorkerRecord& record = *worker.record;
  const bool is_taken =
      !worker.batches.empty() && (needs.alone || worker.batches.begin()->second.shape->needs.alone);
  const bool has_room =
      (worker.cpu_used + needs.cpu <= record.cpu || needs.cpu == 0) &&
      (worker.memory_used + needs.memory <= record.memory || record.memory == 0) &&
      std::all_of(needs.slots.begin(), needs.slots.end(), [&](const ResourceAmount& slots) {
        return slots_used(worker, slots.name) + slots.count <= slots_of(record.slots, slots.name);
      });
  return !is_taken && (has_room || MUTANT(task_overloads_workers)) &&
         (MUTANT(task_ignores_locks) || held_lock(pool, needs) == needs.locks.end());
}

bool is_unfit(const Run& run, const Worker& worker) {
  const auto found = run.unfit.find(worker.name);
  return found != run.unfit.end() && found->second == worker.record->instance;
}

std::string readable(std::string_view name) {
  if (is_plain_text(name)) {
    return std::string(name);
  }
  return percent_encode(name);
}

std::vector<WaitReason> WaitExplainer::of(const Run& run) {
  // Counts the waiting tasks by reason. The key is (!is_stuck, text), so that permanent obstacles
  // sort before temporary ones.
  std::map<std::pair<bool, std::string>, uint64_t> counts;
  for (auto at = run.lines.begin(); at != run.lines.end() && seen_ < limits::kTaskWhySeenMax;
       ++at) {
    const WaitReason& wait_reason = of(run, run.pool->shapes.find(at->first)->second);
    for (const auto& [avoided, turns] : at->second) {
      counts[{!wait_reason.is_stuck, wait_reason.why.text}] += turns.size();
    }
  }
  counts[{true, std::string(kWhyDelayed)}] = run.delayed.size();
  counts[{true, "earlier tasks must end first"}] = run.blocked.size();
  std::vector<WaitReason> all;
  for (const auto& [reason, tasks] : counts) {
    if (tasks != 0 && !reason.second.empty() && all.size() < limits::kTaskWhyMax) {
      all.push_back({{reason.second}, !reason.first, tasks});
    }
  }
  return all;
}

const WaitReason& WaitExplainer::of(const Run& run, const RequirementClass& shape) {
  const auto [place, is_new] = known_.try_emplace({run.number, shape.key});
  if (is_new) {
    place->second = diagnose(run, shape.needs);
  }
  return place->second;
}

WaitReason WaitExplainer::diagnose(const Run& run, const Requirements& needs) {
  constexpr uint64_t kCostOfSentence = 20;
  seen_ += kCostOfSentence;
  MismatchReason least = MismatchReason::kNoWorker;
  std::vector<std::string_view> missing = needs.labels;
  for (const auto& [name, worker] : run.pool->workers) {
    seen_ += 1 + (needs.labels.size() + 1) * worker.record->labels.size() +
             needs.slots.size() * worker.record->slots.size() + needs.locks.size();
    if (seen_ > limits::kTaskWhySeenMax) {
      return {};
    }
    least = std::max(least, obstacle_of(run, worker, needs));
    std::erase_if(missing, [&worker](std::string_view label) { return has_label(worker, label); });
  }
  switch (least) {
    case MismatchReason::kNoWorker:
      return wait_reason_of("the pool " + readable(run.pool->name) + " has no worker", true);
    case MismatchReason::kLabels: return wait_reason_of(labels_text(needs, missing), true);
    case MismatchReason::kSize:
      return wait_reason_of("no worker is large enough (" + size_text(needs) + ")", true);
    case MismatchReason::kUnfit:
      return wait_reason_of("the workers that fit have refused the run", true);
    case MismatchReason::kDraining:
      return wait_reason_of("the workers that fit take no more tasks", true);
    case MismatchReason::kRoom: return wait_reason_of(room_text(*run.pool, needs), false);
    case MismatchReason::kNone: break;
  }
  return wait_reason_of("a worker has room, but has not taken the task yet", false);
}

}  // namespace quorate::service::task
