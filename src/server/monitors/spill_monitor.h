// SPDX-License-Identifier: Apache-2.0
// SpillMonitor: tells the key-value machines of a node when to move values to disk, and tells the
// MemoryMonitor how much of the memory that can still free.
//
//   memory that eviction cannot free    below the spill limit     at the spill limit
//   up to 3/4 of the memory limit       nothing happens           nothing happens
//   from 3/4                            values spill              the memory fills up
//   from 7/8 without spillable values   producers are refused     producers are refused
//   from the limit                      commands spill first      writes are refused
//
// So the spill limit only refuses new writes, through the rules for memory. Values that are already
// in the log, as in a replay or a transfer, spill beyond it, and then count as memory.
#pragma once

#include <cstdint>
#include <vector>

#include "base/metrics.h"
#include "node/node.h"
#include "server/config/config.h"
#include "server/logger.h"
#include "state/spill_disk.h"

namespace quorate::server {

class SpillMonitor {
 public:
  // All parts must outlive this object.
  struct Dependencies {
    const Config& config;
    node::Node& node;
    state::TableSpillBudget& budget;
    Metrics& metrics;
    const Logger& log;
  };
  // Sets the budget with which the node loads its snapshots, before it has a monitor.
  static void prepare(const Config& config, uint64_t memory_bytes_max,
                      state::TableSpillBudget& budget);
  explicit SpillMonitor(const Dependencies& deps) : deps_(deps) {}

  // Passes on DiskMonitor::state_bytes_max(). It must not be called before the node has replayed
  // its log, or the limit could settle below the values that it had accepted before its restart.
  void set_disk_room(uint64_t state_bytes_max) { disk_room_ = state_bytes_max; }
  // Updates the budget, and returns the bytes that can be neither evicted nor spilled. Writes are
  // refused by that figure. `unevictable_bytes` is the memory of all services that cannot be
  // evicted.
  [[nodiscard]] uint64_t update(uint64_t unevictable_bytes, uint64_t memory_bytes_max, Instant now);

  // These are the values of the last update().
  [[nodiscard]] uint64_t spilled_bytes() const { return spilled_bytes_; }
  [[nodiscard]] uint64_t spilled_bytes_max() const { return spilled_bytes_max_; }
  // True if values stay in memory only because of the spill limit.
  [[nodiscard]] bool is_at_limit() const { return is_at_limit_; }
  [[nodiscard]] uint64_t file_bytes() const { return deps_.budget.blocks.allocated_bytes; }
  [[nodiscard]] uint64_t cold_reads() const { return deps_.budget.blocks.reads; }

 private:
  // Returns the size of the other spilled data, such as the bodies of messages.
  uint64_t measure(const std::vector<GroupId>& groups);
  void update_limit(uint64_t memory_bytes_max, uint64_t other_file_bytes);
  void update_budget(uint64_t other_bytes, uint64_t memory_bytes_max, uint64_t spill_room);
  void wake_groups(const std::vector<GroupId>& groups, Instant now);
  void retry_failed_writes(Instant now);
  void publish_metrics(uint64_t spillable_bytes) const;

  const Dependencies deps_;
  uint64_t disk_room_ = UINT64_MAX;
  uint64_t spilled_bytes_ = 0;
  uint64_t spilled_bytes_max_ = 0;
  bool is_at_limit_ = false;
  bool was_failing_ = false;
  Instant next_retry_at_;
};

}  // namespace quorate::server
