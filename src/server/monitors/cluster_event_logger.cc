// SPDX-License-Identifier: Apache-2.0
#include "server/monitors/cluster_event_logger.h"

#include <algorithm>
#include <utility>
#include <vector>

#include "server/monitors/quorum_risks.h"

namespace quorate::server {

void ClusterEventLogger::observe(const http::ClusterStatus& status) {
  // If the cluster's identity is empty, the node has no cluster map yet and knows only its
  // configuration.
  if (!status.identity.empty()) {
    check_peers(status);
    check_leaders(status);
    check_warnings(status);
  }
}

void ClusterEventLogger::check_peers(const http::ClusterStatus& status) {
  const bool is_first = peers_.empty();
  for (const http::NodeStatus& node : status.nodes) {
    Peer& peer = peers_.try_emplace(node.id, Peer{is_first ? node.state : "", true}).first->second;
    if (std::exchange(peer.state, node.state) != node.state) {
      log_.info("member",
                {{"node", node.id.value()}, {"state", node.state}, {"raft", node.raft_address}});
      if (node.evicted) {
        log_.warning(
            "evicted",
            {{"node", node.id.value()},
             {"message", "the node has been dead for too long; its replicas move to other nodes"}});
      }
    }
    const bool should_be_alive = node.state == "active" || node.state == "draining";
    if (!should_be_alive || std::exchange(peer.alive, node.alive) == node.alive) {
      continue;
    }
    if (node.alive) {
      log_.info("peer", {{"node", node.id.value()}, {"message", "it responds again"}});
    } else {
      log_.warning("peer", {{"node", node.id.value()},
                            {"raft", node.raft_address},
                            {"message", "it does not respond"}});
    }
  }
}

void ClusterEventLogger::check_leaders(const http::ClusterStatus& status) {
  // By old and new leader.
  std::map<std::pair<NodeId, NodeId>, std::vector<GroupId>> groups_by_leader_change;
  for (const http::GroupStatus& group : status.groups) {
    if (group.leader.none()) {
      continue;
    }
    const NodeId old_leader = std::exchange(leaders_[group.id], group.leader);
    if (!old_leader.none() && old_leader != group.leader) {
      groups_by_leader_change[{old_leader, group.leader}].push_back(group.id);
    }
  }
  for (const auto& [nodes, groups] : groups_by_leader_change) {
    log_.info("leader", {{"node", nodes.second.value()},
                         {"before", nodes.first.value()},
                         {"groups", format_groups(groups)}});
  }
}

// Logs a warning once it has appeared in several polls in a row. While replicas move, the warnings
// change with each poll and would flood the log.
void ClusterEventLogger::check_warnings(const http::ClusterStatus& status) {
  constexpr int kStablePolls = 5;
  std::map<std::string, int> poll_counts;
  for (const std::string& warning : status.warnings) {
    poll_counts[warning] = std::min(warning_poll_counts_[warning], kStablePolls) + 1;
    if (poll_counts[warning] == kStablePolls) {
      log_.warning("status", {{"message", warning}});
    }
  }
  warning_poll_counts_ = std::move(poll_counts);
}

void ClusterEventLogger::observe(const node::Counters& counters,
                                 const node::BackgroundFailures& failures, Instant now) {
  if (const uint64_t previous_count =
          std::exchange(snapshots_installed_, counters.snapshots_installed);
      previous_count != snapshots_installed_) {
    log_.info("rebuild",
              {{"replicas", snapshots_installed_ - previous_count},
               {"message", "the replicas were replaced by snapshots from their leaders"}});
  }
  if (std::exchange(checksum_mismatches_, counters.checksum_mismatches) !=
      counters.checksum_mismatches) {
    log_.error("diverged", {{"reason", "the state of a replica differs from that of its leader"}});
  }
  if (const uint64_t previous_count =
          std::exchange(slow_disk_transfers_, counters.slow_disk_transfers);
      previous_count != slow_disk_transfers_) {
    log_.warning("slow_disk",
                 {{"groups", slow_disk_transfers_ - previous_count},
                  {"message",
                   "the leadership of these groups moves to nodes whose disks sync much faster"}});
  }
  if (flow_control_log_throttle_.count != counters.flow_control_pauses &&
      now >= flow_control_log_throttle_.next_log_at) {
    log_.warning("flow_control",
                 {{"pauses", counters.flow_control_pauses - flow_control_log_throttle_.count},
                  {"follower", counters.slow_follower.value()},
                  {"message",
                   "writes are slowed down, because a follower cannot apply the "
                   "log fast enough; check its CPU"}});
    flow_control_log_throttle_ = {counters.flow_control_pauses, now + kFailureLogInterval};
  }
  if (write_delay_log_throttle_.count != counters.throttled_micros &&
      now >= write_delay_log_throttle_.next_log_at) {
    log_.warning(
        "throttled",
        {{"delay_ms", (counters.throttled_micros - write_delay_log_throttle_.count) / 1'000},
         {"message",
          "writes are slowed down, because the snapshots of a replica cannot "
          "keep up with the log"}});
    write_delay_log_throttle_ = {counters.throttled_micros, now + kFailureLogInterval};
  }
  for (const auto& [task_name, task_failures] : failures.by_task) {
    LogThrottle& log_throttle = retry_log_throttles_[task_name];
    if (log_throttle.count != task_failures.count && now >= log_throttle.next_log_at) {
      log_.warning("retry", {{"work", task_name},
                             {"failures", task_failures.count - log_throttle.count},
                             {"reason", task_failures.last_error.message()}});
      log_throttle = {task_failures.count, now + kFailureLogInterval};
    }
  }
}

void ClusterEventLogger::observe_halts(const std::map<GroupId, std::string>& halted) {
  for (const auto& [group, reason] : halted) {
    if (!halted_.contains(group) || halted_.at(group) != reason) {
      log_.error("halted", {{"group", group.value()}, {"reason", reason}});
    }
  }
  for (const auto& [group, reason] : halted_) {
    if (!halted.contains(group)) {
      log_.warning("resumed", {{"group", group.value()}});
    }
  }
  halted_ = halted;
}

void ClusterEventLogger::observe_clock(const env::Clock& clock) {
  constexpr Duration kClockJumpMin = Duration::seconds(1);
  const Instant now = clock.now();
  const Duration offset = Duration::micros(clock.wall().micros()) - Duration::nanos(now.nanos());
  if (clock.now() - now > kClockJumpMin / 10) {
    return;  // the process was suspended between the clock readings, so they are not comparable
  }
  const Duration clock_jump = offset - std::exchange(clock_offset_, offset).value_or(offset);
  if (clock_jump >= kClockJumpMin || clock_jump <= Duration() - kClockJumpMin) {
    log_.warning("clock", {{"step_ms", clock_jump.millis()},
                           {"message",
                            "the system clock has jumped. If the clocks of most nodes agree, the "
                            "cluster's time adjusts, which takes up to eight times as long as the "
                            "jump. Until then, absolute expiry times may be refused"}});
  }
}

}  // namespace quorate::server
