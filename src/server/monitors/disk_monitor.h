// SPDX-License-Identifier: Apache-2.0
// DiskMonitor: keeps a reserve of disk space, so that a node with a nearly full disk can still
// serve reads, deletions and backups.
//
// When the free space falls below the reserve, the node refuses the commands that add data, as it
// does when memory is short. The other commands still make the log grow, so the node compacts the
// log early. The reserve has room for the snapshots that this needs.
//
// A write through any node fills the disks of all replicas. So a node also refuses to add data if,
// in one of its groups, the nodes that still have disk space do not form a majority.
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
  [[nodiscard]] bool is_low_on_space() const { return shortage_ == DiskShortage::kLocal; }
  // The size to which the state of this process can grow, in memory and in spill files together,
  // before the disk reaches its reserve. It is UINT64_MAX if the size of the disk is unknown.
  [[nodiscard]] uint64_t state_bytes_max() const { return state_bytes_max_; }

 private:
  enum class DiskShortage : uint8_t { kNone, kLocal, kPeers };

  [[nodiscard]] uint64_t reserve_bytes(const std::vector<GroupId>& groups,
                                       uint64_t disk_bytes) const;
  [[nodiscard]] uint64_t log_reserve_bytes(uint64_t disk_bytes) const;
  [[nodiscard]] uint64_t room_for_state(const std::vector<GroupId>& groups,
                                        const os::DiskSpace& space) const;
  [[nodiscard]] bool are_peers_low_on_space(const std::vector<GroupId>& groups) const;
  void set_shortage(DiskShortage shortage, uint64_t free_bytes, uint64_t reserve);
  void compact_log(const std::vector<GroupId>& groups, uint64_t free_bytes, Instant now);

  const Dependencies deps_;
  DiskShortage shortage_ = DiskShortage::kNone;
  uint64_t state_bytes_max_ = UINT64_MAX;
  Instant next_poll_at_;
  Instant next_compaction_at_;
  // The total bytes that had been written to the log at the last compaction.
  uint64_t written_at_compaction_ = 0;
};

}  // namespace quorate::server
