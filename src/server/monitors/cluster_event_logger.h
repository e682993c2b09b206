// SPDX-License-Identifier: Apache-2.0
// ClusterEventLogger: logs changes in the cluster as this node sees them: peers that die or return,
// membership, leaders, installed snapshots, halted replicas, and failed background work.
//
// It compares each status with the previous one, so a change that is undone in between is not
// logged.
#pragma once

#include <cstdint>
#include <map>
#include <optional>
#include <string>
#include <string_view>

#include "http/admin.h"
#include "node/runtime/context.h"
#include "server/logger.h"

namespace quorate::server {

class ClusterEventLogger {
 public:
  // The minimum interval between log lines for the same kind of failure.
  static constexpr Duration kFailureLogInterval = Duration::seconds(10);

  // `log` must outlive this object.
  explicit ClusterEventLogger(const Logger& log) : log_(log) {}

  void observe(const http::ClusterStatus& status);
  void observe(const node::Counters& counters, const node::BackgroundFailures& failures,
               Instant now);
  // A replica halts (stops applying entries) if, for example, it cannot decode an entry. Logs the
  // replicas that were halted or resumed since the last call. `halted` maps the group of each
  // halted replica to the reason.
  void observe_halts(const std::map<GroupId, std::string>& halted);
  // Logs a warning if the system clock has jumped since the last call.
  void observe_clock(const env::Clock& clock);

 private:
  struct Peer {
    std::string state;
    bool alive = false;
  };
  struct LogThrottle {
    uint64_t count = 0;
    Instant next_log_at = {};
  };

  void check_peers(const http::ClusterStatus& status);
  void check_leaders(const http::ClusterStatus& status);
  void check_warnings(const http::ClusterStatus& status);

  const Logger& log_;
  std::map<NodeId, Peer> peers_;
  std::map<GroupId, NodeId> leaders_;
  // For each warning, the polls in a row that showed it.
  std::map<std::string, int> warning_poll_counts_;
  std::map<std::string_view, LogThrottle> retry_log_throttles_;
  uint64_t snapshots_installed_ = 0;
  uint64_t checksum_mismatches_ = 0;
  uint64_t slow_disk_transfers_ = 0;
  LogThrottle write_delay_log_throttle_;  // counts microseconds
  LogThrottle flow_control_log_throttle_;
  std::map<GroupId, std::string> halted_;
  std::optional<Duration> clock_offset_;  // the system clock minus the monotonic clock
};

}  // namespace quorate::server
