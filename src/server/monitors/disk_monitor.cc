// SPDX-License-Identifier: Apache-2.0
#include "server/monitors/disk_monitor.h"

#include <algorithm>
#include <map>
#include <utility>

#include "server/monitors/set_metric.h"
#include "server/services/all_services.h"

namespace quorate::server {
namespace {

// Free space is only checked periodically. The disk reserve includes this much for writes that are
// accepted before the next check.
constexpr uint64_t kWritesInFlightBytes = 64 * 1024 * 1024;
// The space reserved for the log is at most 1/kLogReserveDivisor of the disk, which matters on a
// small disk.
constexpr uint64_t kLogReserveDivisor = 4;
// A shortage ends only when the free space exceeds the reserve by 1/kHysteresisDivisor of the
// reserve, so that the node does not alternate between refusing and accepting writes.
constexpr uint64_t kHysteresisDivisor = 8;

// A poll visits every group, so the pause between polls grows with the number of groups.
constexpr Duration kDiskPollPausePerGroup = Duration::micros(250);
// While the disk is nearly full, the node keeps taking snapshots to compact the log. This is the
// minimum pause in between, unless the log has grown by a whole segment. The actual pause grows
// with the size of the state, so that snapshots write no more than 10 MB/s on average.
constexpr Duration kCompactionPauseMin = Duration::seconds(1);
constexpr uint64_t kCompactedBytesPerMilli = 10'000;

// Returns the size of each group's snapshot.
std::map<GroupId, uint64_t> snapshot_sizes(node::Node& node) {
  std::map<GroupId, uint64_t> sizes;
  for (const wal::SnapshotInfo& info : node.storage().snapshots().list()) {
    sizes[info.group] = std::max(sizes[info.group], info.bytes);
  }
  return sizes;
}

}  // namespace

void DiskMonitor::poll(Instant now) {
  if (now < next_poll_at_) {
    return;
  }
  const std::vector<GroupId> groups = deps_.node.group_ids();
  next_poll_at_ = now + std::min(kDiskPollPausePerGroup * static_cast<int64_t>(groups.size()),
                                 Duration::seconds(1));
  const Result<os::DiskSpace> space = os::disk_space(deps_.config.data);
  if (!space.ok() || space->total_bytes == 0) {  // some file systems do not report their size
    return;
  }
  const uint64_t reserve = reserve_bytes(groups, space->total_bytes);
  state_bytes_max_ = room_for_state(groups, *space);
  const uint64_t needed = reserve + (is_low_on_space_ ? reserve / kHysteresisDivisor : 0);
  const bool was_low = std::exchange(is_low_on_space_, space->free_bytes < needed);
  deps_.node.report_short_of_disk(is_low_on_space_);
  const bool has_refused = std::exchange(refuses_growth_, lacks_majority_with_space(groups));
  if (was_low != is_low_on_space_ || has_refused != refuses_growth_) {
    node::Node::ServiceSet refused;
    for (const verb::ServiceInfo& service : all_services()) {
      refused.set(static_cast<size_t>(service.id), refuses_growth_);
    }
    deps_.node.set_short_of_disk(refused);
    log_state(space->free_bytes, reserve);
  }
  if (is_low_on_space_) {
    compact_log(groups, space->free_bytes, now);
  }
  Metrics& metrics = deps_.metrics;
  set_gauge(metrics, "quorate_disk_free_bytes",
            "Free space of the file system with the data directory.", space->free_bytes);
  set_gauge(metrics, "quorate_disk_bytes", "Size of the data directory's file system.",
            space->total_bytes);
  set_gauge(metrics, "quorate_disk_reserve_bytes",
            "Free space below which the disk counts as nearly full.", reserve);
}

// Returns the free space that the node must keep, which is the sum of three amounts. (1) The log
// may preallocate two more segments, and writes may be in flight. (2) A second copy of the largest
// snapshot must fit, because a node writes one snapshot at a time and only then removes the old
// one. (3) A second copy of the data that is not in any snapshot yet must fit, because no segment
// is freed until all groups have written their snapshots.
uint64_t DiskMonitor::reserve_bytes(const std::vector<GroupId>& groups, uint64_t disk_bytes) const {
  std::map<GroupId, uint64_t> snapshot_bytes = snapshot_sizes(deps_.node);
  uint64_t largest = 0;
  uint64_t unsnapshotted_bytes = 0;
  for (const GroupId id : groups) {
    const uint64_t bytes =
        std::max(snapshot_bytes[id], deps_.node.group(id)->machine().state_bytes());
    largest = std::max(largest, bytes);
    unsnapshotted_bytes +=
        std::min(bytes - snapshot_bytes[id], deps_.node.storage().retention().live_bytes_of(id));
  }
  return log_reserve_bytes(disk_bytes) + largest + unsnapshotted_bytes;
}

uint64_t DiskMonitor::log_reserve_bytes(uint64_t disk_bytes) const {
  return std::min(2 * deps_.config.segment_bytes + kWritesInFlightBytes,
                  disk_bytes / kLogReserveDivisor);
}

// A byte of state needs seven bytes of disk: three in a spill file, where overwrites leave dead
// space, one in a snapshot, up to two in the log, and one in the reserve. The files of this process
// count as room, so the result does not change while they come and go. Files of other processes
// lower it as they grow, and so does more dead space. It is still reached before the reserve.
uint64_t DiskMonitor::room_for_state(const std::vector<GroupId>& groups,
                                     const os::DiskSpace& space) const {
  constexpr uint64_t kDiskBytesPerStateByte = 7;
  constexpr uint64_t kDeadBytesPerSpilledByte = 2;
  const state::SpillBudget& spilled = deps_.spilled_values;
  const uint64_t dead_bytes =
      spilled.allocated_bytes - std::min(spilled.allocated_bytes, spilled.file_bytes);
  uint64_t room = space.free_bytes / deps_.config.processes +
                  std::min(dead_bytes, kDeadBytesPerSpilledByte * spilled.file_bytes);
  for (const wal::SnapshotInfo& info : deps_.node.storage().snapshots().list()) {
    room += info.bytes;
  }
  for (const GroupId id : groups) {
    const uint64_t log_bytes = deps_.node.storage().retention().live_bytes_of(id);
    room += deps_.node.group(id)->machine().spilled_bytes();
    room += log_bytes == UINT64_MAX ? 0 : log_bytes;  // the size is unknown after a read error
  }
  return (room - std::min(room, log_reserve_bytes(space.total_bytes))) / kDiskBytesPerStateByte;
}

bool DiskMonitor::lacks_majority_with_space(const std::vector<GroupId>& groups) const {
  const node::Peers& peers = deps_.node.peers();
  const auto is_low = [&](NodeId node) { return peers.report_of(node).is_short_of_disk; };
  if (!is_low_on_space_ && std::ranges::none_of(peers.all(), is_low)) {
    return false;
  }
  return std::ranges::any_of(groups, [&](GroupId id) {
    const std::vector<NodeId>& voters = deps_.node.group(id)->raft().config().voters;
    const auto count = static_cast<size_t>(std::ranges::count_if(voters, is_low));
    return count != 0 && 2 * count >= voters.size();
  });
}

void DiskMonitor::log_state(uint64_t free_bytes, uint64_t reserve) const {
  const char* message = "the disk has room, and writes that add data are accepted";
  if (is_low_on_space_ && refuses_growth_) {
    message = "the disk is nearly full, so writes that add data are refused";
  } else if (is_low_on_space_) {
    message =
        "the disk is nearly full; writes are accepted, because a majority of the replicas has "
        "room, but this node exits if its disk fills completely";
  } else if (refuses_growth_) {
    message = "the disks of other nodes are nearly full, so writes that add data are refused";
  }
  deps_.log.warning("disk",
                    {{"free_bytes", free_bytes}, {"reserve", reserve}, {"message", message}});
}

// Frees disk space by requesting snapshots. All groups share the segments of the log, so all must
// take a snapshot before a segment can be freed. The new snapshots also drop deleted data.
void DiskMonitor::compact_log(const std::vector<GroupId>& groups, uint64_t free_bytes,
                              Instant now) {
  wal::Wal& wal = deps_.node.storage().wal();
  wal.remove_excess_spares();
  const uint64_t written = wal.stats().bytes - written_at_compaction_;
  if (written == 0 || (written < deps_.config.segment_bytes && now < next_compaction_at_)) {
    return;
  }
  written_at_compaction_ += written;
  const std::map<GroupId, uint64_t> snapshot_bytes = snapshot_sizes(deps_.node);
  uint64_t state_bytes = 0;
  for (const GroupId id : groups) {
    node::Group& group = *deps_.node.group(id);
    // Skip a snapshot that would not fit, because it would use up the space that the log needs.
    // state_bytes() can be too high an estimate, because it includes the history of recent changes,
    // which snapshots omit. The previous snapshot plus the growth since then is another one.
    const uint64_t bytes = group.machine().state_bytes();
    uint64_t estimate = bytes;
    if (const auto previous = snapshot_bytes.find(id); previous != snapshot_bytes.end()) {
      const uint64_t growth =
          refuses_growth_ ? 0 : deps_.node.storage().retention().live_bytes_of(id);
      estimate = std::min(bytes, previous->second + std::min(bytes, growth));
    }
    if (estimate < free_bytes) {
      state_bytes += bytes;
      group.request_snapshot();
    }
  }
  next_compaction_at_ =
      now + kCompactionPauseMin +
      Duration::millis(static_cast<int64_t>(state_bytes / kCompactedBytesPerMilli));
}

}  // namespace quorate::server
