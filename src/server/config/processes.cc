// SPDX-License-Identifier: Apache-2.0
#include "server/config/processes.h"

#include <algorithm>
#include <filesystem>
#include <fstream>
#include <map>
#include <sstream>

#include "base/format.h"
#include "base/text.h"

namespace quorate::server {
namespace {

std::string removal_marker_path(const Config& process_config) {
  return process_config.data + "/removed";
}

bool exists(const std::string& path) {
  std::error_code ignored;
  return std::filesystem::exists(path, ignored);
}

// Returns the number N of this process's newest data directory, "process-N". Normally N equals
// `process`. It is higher if the process was removed from the cluster and has joined again.
uint32_t newest_directory_number(const Config& machine_config, uint32_t process) {
  constexpr std::string_view kPrefix = "process-";
  uint32_t newest = process;
  std::error_code ignored;
  for (const auto& entry : std::filesystem::directory_iterator(machine_config.data, ignored)) {
    const std::string name = entry.path().filename();
    if (uint32_t number = 0; name.starts_with(kPrefix) &&
                             parse_whole_number(name.substr(kPrefix.size()), number) &&
                             number % limits::kProcessesMax == process) {
      newest = std::max(newest, number);
    }
  }
  return newest;
}

}  // namespace

Config config_of_process(const Config& machine_config, uint32_t process) {
  Config config = machine_config;
  config.pid_file.clear();
  if (config.host.empty()) {
    config.host = str_format("node-{}", machine_config.node);
  }
  if (process == 0) {
    return config;
  }
  const uint32_t number = newest_directory_number(machine_config, process);
  config.node += number * limits::kProcessNodeIdStride;
  config.data += str_format("/process-{}", number);
  config.raft_listen.port += static_cast<uint16_t>(process);
  if (config.raft_advertise.has_value()) {
    config.raft_advertise->port += static_cast<uint16_t>(process);
  }
  config.http_hosts = allowed_host_names(machine_config);
  config.cluster_nodes.clear();
  config.cluster_join.insert(config.cluster_join.begin(),
                             machine_config.http_advertise.value_or(machine_config.http_listen));
  return config;
}

void renumber_process(Config& process_config, uint32_t node) {
  process_config.node = node;
  process_config.data.erase(process_config.data.rfind('-') + 1);
  process_config.data += std::to_string(node / limits::kProcessNodeIdStride);
}

bool is_additional_process(const Config& process_config) {
  return process_config.processes > 1 && process_config.node >= limits::kProcessNodeIdStride;
}

std::vector<NodeId> siblings_of(const Config& process_config, const meta::ClusterMap* map) {
  std::vector<NodeId> siblings;
  for (uint32_t process = 0; process_config.processes > 1 && process < process_config.processes;
       ++process) {
    const uint32_t first_id =
        process_config.node % limits::kProcessNodeIdStride + process * limits::kProcessNodeIdStride;
    if (first_id == process_config.node % kRejoinNodeIdStep) {
      continue;
    }
    NodeId& sibling = siblings.emplace_back(first_id);
    for (size_t i = 0; map != nullptr && i < map->nodes.size(); ++i) {
      if (map->nodes[i].id.value() % kRejoinNodeIdStep == first_id) {
        sibling = std::max(sibling, map->nodes[i].id);
      }
    }
  }
  return siblings;
}

void record_removal(const Config& process_config, const Logger& log) {
  const bool has_siblings = process_config.processes > 1;
  const bool is_first_process = has_siblings && !is_additional_process(process_config);
  log.warning("removed",
              {{"node", process_config.node},
               {"data", process_config.data},
               {"message", is_first_process ? "the process exits. Keep its directory, which also "
                                              "holds the data of the host's other processes"
                                            : "the process exits, and its data may be deleted"}});
  if (has_siblings) {
    std::ofstream(removal_marker_path(process_config))
        << "This node was removed from its cluster.\n";
  }
}

bool was_removed(const Config& process_config) {
  return exists(removal_marker_path(process_config));
}

Status check_process_directories(const Config& machine_config) {
  for (uint32_t process = limits::kProcessesMax - 1; process >= machine_config.processes;
       --process) {
    const Config config = config_of_process(machine_config, process);
    if (exists(config.data) && !was_removed(config)) {
      const std::string node = std::to_string(config.node);
      return Status(
          Code::kInvalidArgument,
          str_format("{} belongs to node {}, which needs processes = {}. To run fewer, first run "
                     "'quorate cluster delete-node {}' and wait until it has ended. If the cluster "
                     "has already removed it, delete that directory",
                     config.data, node, process + 1, node));
    }
  }
  return Status::success();
}

// Merges the Prometheus metrics of several nodes, and adds a label "node" to each series. The
// format requires the series of a family to be adjacent, after its HELP and TYPE lines.
std::string merge_metrics(const std::vector<NodeMetricsText>& node_texts) {
  std::map<std::string, std::string> families;  // keyed by the HELP line
  for (const auto& [node, text] : node_texts) {
    const std::string label = str_format("node=\"{}\"", node);
    std::istringstream lines(text);
    std::string* family = nullptr;
    for (std::string line; std::getline(lines, line);) {
      if (line.starts_with("# HELP ")) {
        family = &families[line];
      } else if (family != nullptr && line.starts_with("# TYPE ")) {
        if (family->empty()) {
          *family += line + "\n";
        }
      } else if (const size_t end = line.find_first_of("{ ");
                 family != nullptr && end != line.npos) {
        *family += (line[end] == '{' ? line.insert(end + 1, label + ",")
                                     : line.insert(end, "{" + label + "}")) +
                   "\n";
      }
    }
  }
  std::string joined;
  for (const auto& [help, rest] : families) {
    joined += str_format("{}\n{}", help, rest);
  }
  return joined;
}

}  // namespace quorate::server
