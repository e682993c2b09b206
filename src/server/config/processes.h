// SPDX-License-Identifier: Apache-2.0
// Runs several server processes on one machine, from one configuration.
//
//   quorate server --node 2 --processes 3     the supervisor: starts them, and passes signals on
//     node 2       data/                      raft port       creates or joins the cluster
//     node 1002    data/process-1             raft port + 1   joins through the shared HTTP port
//     node 2002    data/process-2             raft port + 2
//
// Each process is an ordinary node. All have the same `host` setting, so a group never has replicas
// in two of them.
//
// Node ids are never reused. So if node 1002 was removed and its directory deleted, that process
// joins again as node 1002 + kRejoinNodeIdStep, at the same port. Its directory is then
// data/process-65, because the directory number follows from the node id.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "base/ids.h"
#include "base/limits.h"
#include "meta/types.h"
#include "server/config/config.h"
#include "server/logger.h"

namespace quorate::server {

inline constexpr uint32_t kRejoinNodeIdStep = limits::kProcessesMax * limits::kProcessNodeIdStride;

// A machine's server processes share one configuration. This derives the settings of one of them,
// such as its node id, Raft port and data directory. `process` counts from 0.
[[nodiscard]] Config config_of_process(const Config& machine_config, uint32_t process);
// Sets the node id of a process other than the machine's first. Also sets the data directory, whose
// name follows from that id.
void renumber_process(Config& process_config, uint32_t node);
// True for every process of a machine but the first.
[[nodiscard]] bool is_additional_process(const Config& process_config);
// Returns the node ids of the other processes of the same machine. `map` may be null.
[[nodiscard]] std::vector<NodeId> siblings_of(const Config& process_config,
                                              const meta::ClusterMap* map);

// Logs that the node was removed from its cluster. If the machine has several processes, this
// function also leaves a marker file in the data directory, so that the supervisor does not restart
// the removed process.
void record_removal(const Config& process_config, const Logger& log);
// True if record_removal() has left its marker file.
[[nodiscard]] bool was_removed(const Config& process_config);
// Fails if the data directory has data for more processes than the setting `processes` would start.
[[nodiscard]] Status check_process_directories(const Config& machine_config);

struct NodeMetricsText {
  NodeId node;
  std::string text;
};
// Merges the Prometheus metrics of several processes into one text, adding the label `node` to each
// series.
[[nodiscard]] std::string merge_metrics(const std::vector<NodeMetricsText>& node_texts);

}  // namespace quorate::server
