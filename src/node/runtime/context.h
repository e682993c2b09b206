// SPDX-License-Identifier: Apache-2.0
// Environment, Context and Counters: the environment of a node, and the state that all its parts
// share.
#pragma once

#include <cstdint>
#include <map>
#include <optional>
#include <set>
#include <string_view>
#include <vector>

#include "base/status.h"
#include "base/time.h"
#include "env/clock.h"
#include "env/disk.h"
#include "env/net.h"
#include "env/timer.h"
#include "node/runtime/cluster_clock.h"
#include "node/runtime/completion_watermark.h"
#include "node/runtime/fiber.h"
#include "node/runtime/options.h"
#include "node/runtime/write_stalls.h"
#include "raft/ready.h"
#include "state/registry.h"
#include "wal/wal.h"

namespace quorate::node {

// The counters of one node, for the metrics page and the benchmarks. They are plain integers,
// because only the node's event loop touches them.

struct Counters {
  uint64_t turns = 0;
  uint64_t proposals = 0;
  uint64_t commands_applied = 0;
  uint64_t entries_applied = 0;
  uint64_t messages_sent = 0;
  uint64_t messages_received = 0;
  uint64_t messages_bad = 0;
  uint64_t reads_local = 0;
  uint64_t quorum_reads = 0;
  uint64_t forwarded = 0;
  uint64_t commands_displaced = 0;  // commands retried because their entry was overwritten
  uint64_t commands_resent = 0;     // commands sent again although they may have been applied
  // How often a long command or script paused to let the event loop run.
  uint64_t command_yields = 0;
  uint64_t speculations = 0;
  uint64_t speculation_micros = 0;  // total time for which speculative execution blocked its group
  // Speculative commands, such as scripts, that were aborted by their time limit, by a client, or
  // by the loss of the leadership.
  uint64_t speculations_stopped = 0;
  uint64_t leader_changes = 0;
  uint64_t snapshots_taken = 0;
  // Total time for which writes were delayed because snapshots could not keep up with the log.
  uint64_t throttled_micros = 0;
  uint64_t flow_control_pauses = 0;  // see apply_lag_throttle.h
  NodeId slow_follower;              // the cause of the latest of those pauses
  uint64_t snapshots_sent = 0;
  uint64_t snapshots_installed = 0;
  uint64_t log_reads = 0;
  uint64_t holes_found = 0;
  uint64_t halts = 0;  // how often a replica stopped because it could not apply its log
  uint64_t startup_corruptions = 0;  // places in log and snapshots that recovery found damaged
  uint64_t replicas_diverged = 0;    // replaced because the leader lacked committed entries
  // How often a replica's state stopped matching the leader's, according to their digests.
  uint64_t checksum_mismatches = 0;
  uint64_t flush_failures = 0;
  uint64_t slow_disk_transfers = 0;  // leaderships given to a node with a faster disk
  uint64_t read_context_ranges = 0;  // given to volatile replicas since the start
  // Partitions of volatile groups that lost their values, because this node became their leader.
  uint64_t volatile_partitions_emptied = 0;
  uint64_t stalls = 0;  // ticks skipped because the process had stalled
};

// Failures of background work that is retried. No client sees these errors, so the server reports
// each kind in its log and as a metric.
struct BackgroundFailures {
  struct FailureTally {
    uint64_t count = 0;
    Status last_error = {};
  };
  // Counts a failure. `task_name` names the kind of work and must be a string literal, because only
  // a view of it is stored.
  void record(std::string_view task_name, const Status& status) {
    FailureTally& tally = by_task[task_name];
    tally = {tally.count + 1, status};
  }

  std::map<std::string_view, FailureTally> by_task;
};

// The requests that waited for seconds and then failed. The server then reports itself unready.
//
// The node itself records only ordinary writes. The frontends report the other requests to
// RequestDispatcher::report_timeout(), because only they know the rights of the user (timeouts.h).
struct TimedOutRequests {
  // A shorter wait does not count, because clients can choose very short timeouts.
  static constexpr Duration kWaitMin = Duration::seconds(5);
  // Equals the default timeout, so that one client that keeps retrying does not make readiness
  // flap.
  static constexpr Duration kUnreadyFor = Duration::seconds(10);

  std::map<GroupId, Instant> latest;  // the time of each group's most recent failure
};

// The environment of a node. All of it must outlive the node.
struct Environment {
  env::Clock& clock;
  env::Timer& timer;
  env::Disk& disk;
  env::Net& net;
  const state::Registry& registry;
};

// The clock, options and counters that all components of a node share. It refers to none of those
// components, so a test can create it without a node.
struct Context {
  Context(const env::Clock& clock_in, env::Timer& timer_in, const Options& options_in)
      : clock(clock_in), timer(timer_in), options(options_in), now(clock_in.now()) {}

  ClusterClock clock;
  env::Timer& timer;
  const Options& options;
  // The time at which the node began to handle the current event. Lease checks must read the clock
  // instead, because this value may be stale.
  Instant now;
  uint8_t active_level = 0;  // see Proposer::active_level(); 0 until the node has learned it
  Counters counters;
  WriteStalls write_stalls;
  BackgroundFailures background_failures;
  TimedOutRequests timed_out_requests;
  std::set<GroupId> emptied_groups;  // see Node::take_emptied_groups()
  // Scratch memory that all groups use in turn, so that thousands of groups do not each need their
  // own.
  raft::Ready ready;
  std::vector<wal::Record> records;
  FiberPool fibers;
  // The group, if any, that is retrying a log entry during which the previous process crashed. Only
  // one group may do so at a time, so that another crash can be blamed on the right entry; see
  // crash_loop_guard.h.
  std::optional<GroupId> group_retrying_crash;
  std::set<CompletionWatermark*> completion_watermarks;  // one for each replica
  // Including the confirmations since the start.
  std::vector<SkippedCommand> skipped_commands = options.skipped_commands;
  // The time spent so far, in this iteration of the event loop, on serving reads immediately. Once
  // it exceeds a limit, further reads are queued for later iterations, so that a client with many
  // reads cannot block the node.
  Duration inline_read_time;
  // The time by which replaying the logs would exceed the groups' own allowances (SnapshotTaker).
  Duration excess_replay_time;
};

}  // namespace quorate::node
