// SPDX-License-Identifier: Apache-2.0
// Estimates the cost of key-value requests that are small but expensive: how many bytes of stored
// values each replica must copy for a command, and how many bytes a query returns. The node uses
// the estimates to throttle such requests. This file also extracts the names of Redis commands from
// the Raft log, for reports about long-running commands, and their senders for fair scheduling.
#pragma once

#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "base/caller.h"
#include "node/runtime/options.h"

namespace quorate::server {

[[nodiscard]] node::CostEstimators kv_cost_estimators();

struct RedisCommandsView {
  std::string name;                              // for the operator, such as "multi copy del"
  std::vector<std::string_view> condition_keys;  // by WATCH, or by the conditions of KV.TXN
  // The commands as the client's connection encoded them. Points into the BatchCommand.
  std::string_view encoded;
  std::string_view else_commands;  // the commands that run instead if a condition is false
  uint64_t keyspace;
  uint32_t db;
  std::string_view client;  // see kv::RedisBatch::client
  std::string_view user;
};
// Returns the Redis commands inside a command from the Raft log, or nullopt if it contains none.
[[nodiscard]] std::optional<RedisCommandsView> redis_commands_in(
    const state::BatchCommand& command);

// The implementations of the members of node::Options that have the same names.
[[nodiscard]] uint32_t flow_of_query(state::ServiceId service, std::string_view query);
[[nodiscard]] node::FairnessKey sender_of(const state::BatchCommand& command);

}  // namespace quorate::server
