// SPDX-License-Identifier: Apache-2.0
#include "node/serving/entry_log.h"

#include <algorithm>
#include <utility>
#include <vector>

#include "base/mutant.h"
#include "node/runtime/peers.h"

namespace quorate::node {
namespace {

// Any voter can limit its group's write rate. This is how far writes may run ahead of that limit. A
// throttled batch is only retried at the group's next tick, so the allowance covers two tick
// intervals.
constexpr Duration kThrottleBurst = Duration::millis(100);
// The maximum delay that the group's write rate limit imposes after one batch, however large the
// batch is. A longer delay could make the clients of the next batch time out.
constexpr int64_t kThrottleMicrosMax = 1'000'000;

}  // namespace

// ---- RaftEntryLog -------------------------------------------------------------------------------

WriteStallReason RaftEntryLog::stall_reason(NextBatch batch, Instant now) {
  if (batch.may_grow && scheduler_.try_hold_proposals()) {
    // A small batch collects more commands until the current WAL flush or replication round ends.
    return WriteStallReason::kGroupCommit;
  }
  if (batch.has_begun) {
    return WriteStallReason::kNone;
  }
  if (flow_control_.is_check_due()) {
    check_followers(now);
  }
  if (flow_control_.is_paused(now)) {
    // A follower with a long backlog could not take over quickly. Each tick checks again.
    return WriteStallReason::kSlowFollower;
  }
  if (rate_limit_time_ > now + kThrottleBurst && peers_.write_rate_max(log_.raft().config()) != 0) {
    // A voter's log grows faster than it can write snapshots. Each tick checks again.
    return WriteStallReason::kSnapshotBacklog;
  }
  return WriteStallReason::kNone;
}

Result<Index> RaftEntryLog::append(EntrySource source, Buffer payload, Stamp timestamp,
                                   Instant now) {
  if (source == EntrySource::kExpiryCommand) {
    return log_.raft().propose(raft::EntryKind::kCommand, timestamp, std::move(payload), now);
  }
  charge_throttle(payload.size(), now);
  Result<Index> index = log_.propose(std::move(payload), timestamp, now);
  if (!index.ok()) {
    return index;
  }
  flow_control_.on_proposed();
  if (batching_round_ == 0) {
    batching_round_ = scheduler_.batching_policy().join_round();
    batching_round_end_index_ = *index;
  }
  return index;
}

void RaftEntryLog::leave_batching_round() {
  if (batching_round_ != 0) {
    scheduler_.batching_policy().leave_round(std::exchange(batching_round_, 0));
  }
}

// Only followers that could be elected count, which excludes those that lack the checkpoint's
// entry. Nor does the leader wait for a node that is halted, or replays its log after a restart.
void RaftEntryLog::check_followers(Instant now) {
  const Index checkpoint = flow_control_.checkpoint();
  const std::vector<raft::PeerView> followers = log_.raft().peers();
  const auto slow_follower = std::ranges::find_if(followers, [&](const raft::PeerView& peer) {
    return peer.applied < checkpoint && peer.match >= checkpoint && peer.active && !peer.learner &&
           !peers_.report_of(peer.node).is_behind;
  });
  if (slow_follower == followers.end()) {
    flow_control_.on_caught_up(state_.applied());
  } else if (flow_control_.on_lagging(now)) {
    ++context_.counters.flow_control_pauses;
    context_.counters.slow_follower = slow_follower->node;
  }
}

void RaftEntryLog::charge_throttle(size_t bytes, Instant now) {
  if (const uint64_t rate = peers_.write_rate_max(log_.raft().config()); rate != 0) {
    const int64_t micros =
        std::min(static_cast<int64_t>(bytes * 1'000'000 / rate), kThrottleMicrosMax);
    const Instant before = std::max(rate_limit_time_, now + kThrottleBurst);
    rate_limit_time_ = std::max(rate_limit_time_, now) + Duration::micros(micros);
    context_.counters.throttled_micros +=
        static_cast<uint64_t>((std::max(rate_limit_time_, before) - before).micros());
  }
}

// ---- MemoryEntryLog -----------------------------------------------------------------------------

WriteStallReason MemoryEntryLog::stall_reason(NextBatch batch, Instant) {
  if (state_.is_rebuilding() && !batch.has_begun) {
    // New settings must be applied first. The group is marked dirty when they are.
    return WriteStallReason::kApplyBacklog;
  }
  return WriteStallReason::kNone;
}

Result<Index> MemoryEntryLog::append(EntrySource, Buffer payload, Stamp timestamp, Instant) {
  entries_.push_back({++last_index_, log_.raft().term(), raft::EntryKind::kCommand, timestamp,
                      std::move(payload)});
  return last_index_;
}

void MemoryEntryLog::try_commit(Instant now) {
  if (commit_ == last_index_) {
    return;
  }
  if (log_.raft().lease_read_index(now).has_value() || MUTANT(volatile_writes_without_a_lease)) {
    commit_ = last_index_;
  } else if (round_index_.none() &&
             log_.raft().read(++last_round_, raft::ReadKind::kLeaseOrQuorum, now).ok()) {
    round_index_ = last_index_;
  }
}

bool MemoryEntryLog::on_read_index(const raft::ReadIndexResult& result) {
  if (result.context != last_round_) {
    return false;
  }
  if (result.ok) {
    commit_ = std::max(commit_, round_index_);
  }
  round_index_ = Index();
  return result.ok;
}

}  // namespace quorate::node
