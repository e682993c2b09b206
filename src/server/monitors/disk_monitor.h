// SPDX-License-Identifier: Apache-2.0
// DiskMonitor: keeps a reserve of disk space, so that a node with a nearly full disk can still
// serve reads, deletions and backups.
//
// When the free space falls below the reserve, the node tells its peers, and compacts its log
// early. The reserve has room for the snapshots that this needs.
//
// A write through any node fills the disks of all replicas, so one node gains nothing by refusing
// its own clients. All nodes of a group refuse the commands that add data, as they do when memory
// is short, once the nodes that still have disk space no longer form a majority of that group.
#pragma once

#include <cstdint>
#include <vector>

#include "base/metrics.h"
#include "node/node.h"
#include "os/process.h"
#include "server/config/config.h"
#include "server/logger.h"
#include "state/spill_disk.h"

namespace quorate::server {

class DiskMonitor {
 public:
  // All parts must outlive this object.
  struct Dependencies {
    const Config& config;
    node::Node& node;
    const state::SpillBudget& spilled_values;
    Metrics& metrics;
    const Logger& log;
  };
  explicit DiskMonitor(const Dependencies& deps) : deps_(deps) {}

  // Checks the free space, and starts or stops refusing writes. Should be called several times a
  // second.
  void poll(Instant now);
  // True if the disk of this node is nearly full.
  [[nodiscard]] bool is_low_on_space() const { return is_low_on_space_; }
  // The size to which the state of this process can grow, in memory and in spill files together,
  // before the disk reaches its reserve. It is UINT64_MAX if the size of the disk is unknown.
  [[nodiscard]] uint64_t state_bytes_max() const { return state_bytes_max_; }

 private:
  [[nodiscard]] uint64_t reserve_bytes(const std::vector<GroupId>& groups,
                                       uint64_t disk_bytes) const;
  [[nodiscard]] uint64_t log_reserve_bytes(uint64_t disk_bytes) const;
  [[nodiscard]] uint64_t room_for_state(const std::vector<GroupId>& groups,
                                        const os::DiskSpace& space) const;
  [[nodiscard]] bool lacks_majority_with_space(const std::vector<GroupId>& groups) const;
  void log_state(uint64_t free_bytes, uint64_t reserve) const;
  void compact_log(const std::vector<GroupId>& groups, uint64_t free_bytes, Instant now);

  const Dependencies deps_;
  bool is_low_on_space_ = false;
  bool refuses_growth_ = false;
  uint64_t state_bytes_max_ = UINT64_MAX;
  Instant next_poll_at_;
  Instant next_compaction_at_;
  // The total bytes that had been written to the log at the last compaction.
  uint64_t written_at_compaction_ = 0;
};

}  // namespace quorate::server
