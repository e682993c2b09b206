// SPDX-License-Identifier: Apache-2.0
#include "server/monitors/spill_monitor.h"

#include <algorithm>
#include <utility>

#include "kv/machine/state.h"
#include "server/monitors/set_metric.h"

namespace quorate::server {
namespace {

// The default spill limit, as a multiple of the memory limit.
constexpr uint64_t kSpillLimitFactor = 10;
// One update spills at most this much, so that a lowered limit does not stall the event loop.
constexpr uint64_t kForcedSpillBytesMax = 16 * 1024 * 1024;
constexpr Duration kSpillRetryInterval = Duration::seconds(1);

uint64_t excess_of(uint64_t bytes, uint64_t limit) { return bytes - std::min(bytes, limit); }

// A full cache is slightly above the limit now and then. It must not spill when it is loaded.
uint64_t loading_limit(uint64_t memory_bytes_max) {
  return memory_bytes_max + memory_bytes_max / 16;
}

}  // namespace

// A snapshot has the eviction policies after some of their keys. A full cache must not spill while
// it is loaded, so only the memory limit itself applies here.
void SpillMonitor::prepare(const Config& config, uint64_t memory_bytes_max,
                           state::TableSpillBudget& budget) {
  if (config.spill_max == 0) {
    return;
  }
  budget.bytes_max = memory_bytes_max;
  budget.loading_bytes_max = loading_limit(memory_bytes_max);
  if (config.spill_memory_percent == 0) {
    budget.include_small_records();
    budget.bytes_max = 0;
  }
}

uint64_t SpillMonitor::update(uint64_t unevictable_bytes, uint64_t memory_bytes_max, Instant now) {
  const std::vector<GroupId> groups = deps_.node.group_ids();
  update_limit(memory_bytes_max, measure(groups));
  retry_failed_writes(now);
  state::TableSpillBudget& budget = deps_.budget;
  const uint64_t spill_room = excess_of(spilled_bytes_max_, spilled_bytes_);
  if (deps_.config.spill_max != 0) {
    update_budget(excess_of(unevictable_bytes, budget.memory_bytes), memory_bytes_max, spill_room);
  }
  // A group that receives a snapshot cannot spill in the background for the state of other
  // services.
  budget.make_room_for_loading(
      std::min(excess_of(unevictable_bytes + budget.evictable_bytes, budget.blocks.writing_bytes),
               loading_limit(memory_bytes_max) + kForcedSpillBytesMax));
  budget.epoch = static_cast<uint16_t>(now.nanos() / state::UseTracker::kEpoch.nanos());
  wake_groups(groups, now);
  const uint64_t movable_bytes =
      budget.blocks.has_failed_write ? 0 : budget.spillable_bytes + budget.blocks.writing_bytes;
  const uint64_t spillable_bytes = std::min({movable_bytes, unevictable_bytes, spill_room});
  is_at_limit_ = deps_.config.spill_max != 0 && movable_bytes > spill_room &&
                 spill_room < memory_bytes_max / 8;
  publish_metrics(spillable_bytes);
  return unevictable_bytes - spillable_bytes + excess_of(spilled_bytes_, spilled_bytes_max_);
}

// `other_bytes` is the memory outside the tables that cannot be evicted.
void SpillMonitor::update_budget(uint64_t other_bytes, uint64_t memory_bytes_max,
                                 uint64_t spill_room) {
  state::TableSpillBudget& budget = deps_.budget;
  const uint64_t percent = deps_.config.spill_memory_percent;
  const uint64_t threshold = excess_of(memory_bytes_max / 100 * percent, other_bytes);
  budget.bytes_max = percent == 0 ? 0 : excess_of(memory_bytes_max, other_bytes);
  budget.loading_bytes_max = loading_limit(memory_bytes_max);
  // The margins keep a value from spilling again right after its return.
  budget.reload_bytes_max = threshold - threshold / 8;
  budget.frequent_reload_bytes_max = budget.bytes_max - budget.bytes_max / 32;
  budget.target_bytes = budget.bytes_max;
  if (spill_room > 0) {
    // The tables can spill many megabytes before the next update, so the target must not ask for
    // more than the room. Beyond it, the buffers of their writes would count as fixed memory.
    budget.target_bytes =
        std::max(threshold, std::min(excess_of(budget.memory_bytes, spill_room), budget.bytes_max));
  }
}

// An idle group gets no ticks, even if it has to spill, or to bring back values that were read.
void SpillMonitor::wake_groups(const std::vector<GroupId>& groups, Instant now) {
  if (deps_.budget.blocks.file_bytes == 0 &&
      deps_.budget.memory_bytes <= deps_.budget.target_bytes) {
    return;
  }
  for (const GroupId id : groups) {
    if (node::Group& group = *deps_.node.group(id); group.machine().wants_compaction()) {
      group.wake(now);
    }
  }
}

uint64_t SpillMonitor::measure(const std::vector<GroupId>& groups) {
  uint64_t all_bytes = 0;
  spilled_bytes_ = 0;
  for (const GroupId id : groups) {
    const state::GroupMachine& machine = deps_.node.group(id)->machine();
    all_bytes += machine.spilled_bytes();
    if (const auto* const keys =
            state::machine_cast<kv::State>(machine.service(state::ServiceId::kKv))) {
      keys->report_to_spill_budget();
      spilled_bytes_ += keys->spilled_bytes();
    }
  }
  return excess_of(all_bytes, spilled_bytes_);
}

// If the disk loses room, the limit does not fall below what has already been spilled within it.
// That would refuse the writes of the workers too, and not only those of the producers.
void SpillMonitor::update_limit(uint64_t memory_bytes_max, uint64_t other_file_bytes) {
  const Config& config = deps_.config;
  if (config.spill_max.has_value()) {
    spilled_bytes_max_ = *config.spill_max / config.processes;
  } else {
    const uint64_t room = excess_of(disk_room_, memory_bytes_max + other_file_bytes);
    spilled_bytes_max_ = std::min(kSpillLimitFactor * memory_bytes_max,
                                  std::max(room, std::min(spilled_bytes_max_, spilled_bytes_)));
  }
}

void SpillMonitor::retry_failed_writes(Instant now) {
  state::SpillBudget& blocks = deps_.budget.blocks;
  if (std::exchange(was_failing_, blocks.has_failed_write) != blocks.has_failed_write) {
    deps_.log.warning("disk",
                      {{"message", blocks.has_failed_write
                                       ? "spill files cannot be written, so values stay in memory"
                                       : "spill files can be written again"}});
  }
  if (blocks.has_failed_write && now >= next_retry_at_) {
    next_retry_at_ = now + kSpillRetryInterval;
    blocks.retry_bytes = 0;
  }
}

void SpillMonitor::publish_metrics(uint64_t spillable_bytes) const {
  Metrics& metrics = deps_.metrics;
  set_gauge(metrics, "quorate_state_spillable_bytes",
            "The part of quorate_state_bytes that can still move to disk.", spillable_bytes);
  set_gauge(metrics, "quorate_state_spilled_bytes",
            "Values of keys that this node has moved from memory to disk.", spilled_bytes_);
  set_gauge(metrics, "quorate_state_spill_file_bytes",
            "Disk space of the spilled values, including the dead space between them.",
            file_bytes());
  set_gauge(metrics, "quorate_state_spilled_max_bytes",
            "Limit for quorate_state_spilled_bytes, above which the memory fills up.",
            spilled_bytes_max_);
  set_counter(metrics, "quorate_state_cold_reads_total", "Reads of values that are on disk.",
              deps_.budget.blocks.reads);
  set_counter(metrics, "quorate_state_blocking_reads_total",
              "Cold reads that missed the page cache, and blocked the event loop.",
              deps_.budget.blocks.blocking_reads);
}

}  // namespace quorate::server
