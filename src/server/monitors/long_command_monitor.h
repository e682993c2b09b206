// SPDX-License-Identifier: Apache-2.0
// LongCommandMonitor: finds the commands that have occupied a group of this node for a long time,
// so that the log, the metrics and `quorate cluster status` can name them.
//
// The log entry of a command does not identify its client. So the client is known only if it is
// connected to this node, and still waits for the reply. The client of a Lua script is known even
// if it is connected to another node, because the request that asks the leader to run the script
// names the client.
#pragma once

#include <map>
#include <memory>
#include <string>
#include <vector>

#include "base/metrics.h"
#include "kv/frontend/http.h"
#include "node/node.h"
#include "server/logger.h"

namespace quorate::resp {
class Server;
}

namespace quorate::server {

// Returns a short description of the command for logs and status reports, such as "zunionstore" or
// "multi copy del". The description contains no keys or values.
[[nodiscard]] std::string name_of_command(const state::BatchCommand& command);

class LongCommandMonitor {
 public:
  // Shorter commands are not reported.
  static constexpr Duration kReportedAgeMin = Duration::millis(500);

  // `node` and `log` must outlive this object.
  LongCommandMonitor(const node::Node& node, const Logger& log) : node_(node), log_(log) {}

  // Logs each long command when it is found, and again when it has ended. Should be called several
  // times a second. `resp_server` is null if the node has no Redis port.
  void poll(Instant now, const resp::Server* resp_server);

  // The HTTP routes must register their Redis commands in flight in this list, so that a
  // long-running command can be traced to its client.
  [[nodiscard]] const std::shared_ptr<http::PendingRedisBatches>& http_batches() const {
    return http_batches_;
  }

  // These describe the long commands that the last poll() found.
  [[nodiscard]] std::vector<std::string> warnings() const;
  [[nodiscard]] Duration age_max() const;
  void collect_metrics(Metrics& metrics) const;

 private:
  struct Command {
    Instant started_at;
    std::string name;
    std::string client = {};  // "host:port"; empty if unknown
    std::string user = {};    // empty if unknown, or if access control is off
  };

  void add(GroupId group, const node::PausedCommand& paused, const resp::Server* resp_server);

  const node::Node& node_;
  const Logger& log_;
  const std::shared_ptr<http::PendingRedisBatches> http_batches_ =
      std::make_shared<http::PendingRedisBatches>();
  std::map<GroupId, Command> commands_;
  Instant polled_at_;
  uint64_t last_yield_count_ = 0;
};

}  // namespace quorate::server
