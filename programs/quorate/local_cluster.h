// SPDX-License-Identifier: Apache-2.0
// LocalCluster: the three nodes that `quorate tour` runs on this machine, each as a process of this
// binary. They use the ports of `quorate dev` if those are free, so that the examples of the guide
// work in a second terminal.
//
// This file also has the function that runs the tour's commands. The kernel kills all these
// processes when the tour exits.
#pragma once

#include <optional>
#include <string>
#include <vector>

#include "base/status.h"
#include "base/time.h"
#include "programs/dev/local_nodes.h"
#include "programs/system/supervisor.h"

namespace quorate::cli {

// A unique temporary directory, which the destructor removes.
class TemporaryFolder {
 public:
  TemporaryFolder();
  ~TemporaryFolder();
  TemporaryFolder(const TemporaryFolder&) = delete;
  TemporaryFolder& operator=(const TemporaryFolder&) = delete;

  // Empty if the directory could not be created.
  [[nodiscard]] const std::string& path() const { return path_; }

 private:
  std::string path_;
};

using system::Environment;

struct ProcessOutput {
  int code = 0;      // exit code as in a shell, or kTimedOut
  std::string text;  // stdout and stderr, interleaved
};
inline constexpr int kTimedOut = 124;

// Runs a command line with /bin/sh and returns its output. The command is killed after `timeout`,
// or when a stop signal is pending.
[[nodiscard]] ProcessOutput run_shell_command(const std::string& line, const std::string& folder,
                                              const Environment& environment, Duration timeout);

class LocalCluster {
 public:
  static constexpr int kNodes = 3;

  // `folder` receives the data and the logs of the nodes. The destructor kills the nodes.
  LocalCluster(std::string folder, Environment environment);
  LocalCluster(const LocalCluster&) = delete;
  LocalCluster& operator=(const LocalCluster&) = delete;

  // Starts the nodes and waits until all are ready. If a node fails to start, the error includes
  // the last lines of its log. `port_offset` is added to all ports; without it, the first free
  // ports are used.
  [[nodiscard]] Status start(std::optional<int> port_offset);
  // The HTTP addresses of the nodes, "127.0.0.1:8001" and so on.
  [[nodiscard]] std::vector<std::string> addresses() const;
  [[nodiscard]] int redis_port(int node) const { return nodes_.redis_port(node); }
  // Kills a node with SIGKILL, so that it cannot save anything.
  void kill_node(int node) { processes_.kill(index_of(node)); }
  // Starts a killed node and waits until it is ready.
  [[nodiscard]] Status restart_node(int node);
  // Waits up to a few seconds until node 1 reports that all nodes are ready and may stop.
  void await_all_ready() const;

 private:
  static size_t index_of(int node) { return static_cast<size_t>(node - 1); }
  [[nodiscard]] std::string log_path(int node) const;
  [[nodiscard]] Result<system::Subprocess> launch(int node) const;
  [[nodiscard]] Status await_node(int node);

  server::LocalNodes nodes_;
  const Environment environment_;
  system::Supervisor processes_;
};

}  // namespace quorate::cli
