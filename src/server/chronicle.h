// SPDX-License-Identifier: Apache-2.0
// Chronicle: writes to the log what has changed in the cluster, as this node sees it: peers that
// die or return, members, leaders, snapshots that arrive, and work in the background that fails.
//
// It compares with its last look, so a change that is undone in between is not logged.
#pragma once

#include <cstdint>
#include <map>
#include <string>
#include <string_view>

#include "http/admin.h"
#include "node/context.h"
#include "server/log.h"

namespace quorate::server {

class Chronicle {
 public:
  // The same kind of failure is logged at most so often.
  static constexpr Duration kBetweenRetries = Duration::seconds(10);

  // `log` must outlive it.
  explicit Chronicle(const Log& log) : log_(log) {}

  void observe(const http::ClusterStatus& status);
  void observe(const node::Counters& counters, const node::Retries& retries, Instant now);

 private:
  struct Peer {
    std::string state;
    bool alive = false;
  };
  struct Told {
    uint64_t count = 0;
    Instant again = {};
  };

  void check_peers(const http::ClusterStatus& status);
  void check_leaders(const http::ClusterStatus& status);
  void check_warnings(const http::ClusterStatus& status);

  const Log& log_;
  std::map<NodeId, Peer> peers_;
  std::map<GroupId, NodeId> leaders_;
  std::map<std::string, int> warnings_;  // seen in so many looks in a row
  std::map<std::string_view, Told> retries_;
  uint64_t snapshots_installed_ = 0;
};

}  // namespace quorate::server
