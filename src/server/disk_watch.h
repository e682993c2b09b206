// SPDX-License-Identifier: Apache-2.0
// DiskWatch: keeps a reserve of disk space, so that a node with a nearly full disk can still serve
// reads, deletions and backups.
//
// Below the reserve, the node refuses the commands that MemoryWatch refuses. The other commands
// still need the log, so it is compacted early; the reserve has room for the snapshots of that.
//
// A write through any node fills the disks of all replicas. So a node also refuses growth if one of
// its groups would have no majority without the nodes that report a nearly full disk.
#pragma once

#include <cstdint>
#include <vector>

#include "base/metrics.h"
#include "node/node.h"
#include "server/config.h"
#include "server/log.h"

namespace quorate::server {

class DiskWatch {
 public:
  // All parts must outlive this object.
  struct Parts {
    const Config& config;
    node::Node& node;
    Metrics& metrics;
    const Log& log;
  };
  explicit DiskWatch(const Parts& parts) : parts_(parts) {}

  // Should be called several times a second.
  void poll(Instant now);

 private:
  enum class Shortage : uint8_t { kNone, kHere, kAtPeers };

  [[nodiscard]] uint64_t reserve_bytes(const std::vector<GroupId>& groups,
                                       uint64_t disk_bytes) const;
  [[nodiscard]] bool are_peers_short(const std::vector<GroupId>& groups) const;
  void set_shortage(Shortage shortage, uint64_t free_bytes, uint64_t reserve);
  void compact_log(const std::vector<GroupId>& groups, uint64_t free_bytes, Instant now);

  const Parts parts_;
  Shortage shortage_ = Shortage::kNone;
  Instant next_poll_at_;
  Instant next_compaction_at_;
  uint64_t written_at_compaction_ = 0;  // the total bytes of the log at the last compaction
};

}  // namespace quorate::server
