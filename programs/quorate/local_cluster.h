// SPDX-License-Identifier: Apache-2.0
// LocalCluster: three nodes on this machine, as processes of this same binary, for the duration of
// the tour. They use the ports of `quorate dev` if those are free, so that the examples of the
// guide work in a second terminal.
#pragma once

#include <sys/types.h>

#include <array>
#include <string>
#include <vector>

#include "programs/quorate/process.h"

namespace quorate::cli {

class LocalCluster {
 public:
  static constexpr int kNodes = 3;

  // `folder` is for their data and logs.
  LocalCluster(std::string folder, Environment environment);
  // Kills the nodes.
  ~LocalCluster();
  LocalCluster(const LocalCluster&) = delete;
  LocalCluster& operator=(const LocalCluster&) = delete;

  // Returns when all nodes serve. An error includes the last lines of a log.
  [[nodiscard]] Status start();
  // The HTTP addresses of the nodes, "127.0.0.1:8001" and so on.
  [[nodiscard]] std::vector<std::string> addresses() const;
  [[nodiscard]] int redis_port(int node) const;
  [[nodiscard]] pid_t process(int node) const { return processes_[index_of(node)]; }
  // Kills a node like `kill -9`: it has no chance to save anything.
  void kill_node(int node);
  // Returns when the node serves.
  [[nodiscard]] Status restart_node(int node);
  // Waits for a few seconds at most until node 1 has learned that all nodes are ready.
  void await_reports() const;

 private:
  static size_t index_of(int node) { return static_cast<size_t>(node - 1); }
  [[nodiscard]] std::string log_of(int node) const;
  [[nodiscard]] Status start_node(int node);
  [[nodiscard]] Status await_node(int node) const;

  const std::string folder_;
  const Environment environment_;
  int offset_ = 0;  // of the ports
  std::array<pid_t, kNodes> processes_{};
};

}  // namespace quorate::cli
