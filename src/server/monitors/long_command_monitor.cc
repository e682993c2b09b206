// SPDX-License-Identifier: Apache-2.0
#include "server/monitors/long_command_monitor.h"

#include <algorithm>
#include <optional>
#include <utility>

#include "base/format.h"
#include "resp/client/client.h"
#include "resp/protocol/server.h"
#include "server/monitors/set_metric.h"
#include "server/services/all_services.h"
#include "server/services/kv_work.h"

namespace quorate::server {

std::string name_of_command(const state::BatchCommand& command) {
  if (const std::optional<RedisCommandsView> redis_commands = redis_commands_in(command)) {
    return redis_commands->name;
  }
  for (const verb::ServiceInfo& service : all_services()) {
    if (service.id == command.service) {
      return "a command of the service " + std::string(service.name.singular);
    }
  }
  return "an internal command";
}

void LongCommandMonitor::poll(Instant now, const resp::Server* resp_server) {
  polled_at_ = now;
  for (auto it = commands_.begin(); it != commands_.end();) {
    const auto& [id, command] = *it;
    const node::Group* const group = node_.group(id);
    if (group != nullptr && group->state().has_paused_command() &&
        group->state().paused_since() == command.started_at) {
      ++it;
      continue;
    }
    log_.info("long_command_ended", {{"group", id.value()},
                                     {"command", command.name},
                                     {"took_ms", (now - command.started_at).millis()}});
    it = commands_.erase(it);
  }
  // A long-running command yields in every iteration of the event loop, which increments
  // `command_yields`. If that counter is unchanged since the last poll, no such command is running,
  // and the groups need not be visited.
  if (std::exchange(last_yield_count_, node_.counters().command_yields) ==
      node_.counters().command_yields) {
    return;
  }
  for (const GroupId id : node_.group_ids()) {
    const node::Group& group = *node_.group(id);
    if (group.state().has_paused_command() &&
        now - group.state().paused_since() >= kReportedAgeMin && !commands_.contains(id)) {
      add(id, *group.paused_command(), resp_server);
    }
  }
}

void LongCommandMonitor::add(GroupId group, const node::PausedCommand& paused,
                             const resp::Server* resp_server) {
  Command& command = commands_[group] = {paused.since, name_of_command(paused.command)};
  const std::optional<RedisCommandsView> redis_commands = redis_commands_in(paused.command);
  const auto http_batch =
      std::ranges::find_if(*http_batches_, [&](const http::PendingRedisBatch& pending) {
        return redis_commands.has_value() && pending.group == group &&
               pending.commands == redis_commands->encoded;
      });
  if (redis_commands.has_value() && !redis_commands->client.empty()) {
    command.client = redis_commands->client;
    command.user = redis_commands->user;
  } else if (http_batch != http_batches_->end()) {
    command.client = http_batch->request.peer;
    if (http_batch->request.caller == nullptr) {
      command.user = "";
    } else {
      command.user = http_batch->request.caller->name();
    }
  } else if (redis_commands.has_value() && resp_server != nullptr) {
    for (const std::shared_ptr<resp::Connection>& connection : resp_server->all_connections()) {
      if (connection->session() == nullptr) {
        continue;
      }
      if (const resp::Client& client = resp::client_of(*connection);
          client.is_waiting_for(group, redis_commands->encoded)) {
        command.client = connection->peer();
        command.user = client.caller() == nullptr ? "" : client.caller()->name();
        break;
      }
    }
  }
  log_.warning("long_command", {{"group", group.value()},
                                {"command", command.name},
                                {"age_ms", (polled_at_ - command.started_at).millis()},
                                {"client", command.client},
                                {"user", command.user}});
}

std::vector<std::string> LongCommandMonitor::warnings() const {
  std::vector<std::string> messages;
  for (const auto& [group, command] : commands_) {
    std::string text = str_format("Node {} has been running '{}' in group {} for {} ms", node_.id(),
                                  command.name, group, (polled_at_ - command.started_at).millis());
    if (!command.client.empty()) {
      text += ", for the client " + command.client;
    }
    if (!command.user.empty()) {
      text += str_format(" (user {})", command.user);
    }
    messages.push_back(text + ".");
  }
  return messages;
}

Duration LongCommandMonitor::age_max() const {
  Duration age;
  for (const auto& [group, command] : commands_) {
    age = std::max(age, polled_at_ - command.started_at);
  }
  return age;
}

void LongCommandMonitor::collect_metrics(Metrics& metrics) const {
  for (const auto& [group, command] : commands_) {
    set_gauge(metrics, "quorate_node_long_command_seconds",
              "Age of a long command that is still running.", polled_at_ - command.started_at,
              {{"group", std::to_string(group.value())},
               {"command", command.name},
               {"client", command.client},
               {"user", command.user}});
  }
}

}  // namespace quorate::server
