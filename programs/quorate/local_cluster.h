// SPDX-License-Identifier: Apache-2.0
// LocalCluster: the three nodes that `quorate tour` runs on this machine, each as a process of this
// binary. They use the ports of `quorate dev` if those are free, so that the examples of the guide
// work in a second terminal.
//
// This file also has the functions that start the tour's child processes. The kernel kills these
// processes when the tour exits.
#pragma once

#include <sys/types.h>

#include <array>
#include <csignal>
#include <optional>
#include <string>
#include <vector>

#include "base/status.h"
#include "base/time.h"

namespace quorate::cli {

// Blocks SIGINT, SIGTERM and SIGHUP while it exists, so that `quorate tour` can clean up before it
// exits. The destructor unblocks them. A pending signal then ends the process, and the shell sees
// that the program was interrupted.
class BlockedSignals {
 public:
  BlockedSignals();
  ~BlockedSignals();
  BlockedSignals(const BlockedSignals&) = delete;
  BlockedSignals& operator=(const BlockedSignals&) = delete;

  // Returns true if SIGINT, SIGTERM or SIGHUP has arrived and is still blocked.
  [[nodiscard]] static bool is_pending();

 private:
  sigset_t original_mask_;
};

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

using Environment = std::vector<std::string>;  // "NAME=value"

struct ProcessSpec {
  std::vector<std::string> words;  // argv; the first word is the path of the executable
  Environment environment;
  std::string folder;  // working directory
  int output_fd = -1;  // descriptor for stdout and stderr; stdin is empty
};

// Starts `program` and returns its PID, or -1 on failure. The child gets a separate process group,
// and therefore does not receive Ctrl-C.
[[nodiscard]] pid_t start_program(const ProcessSpec& program);

struct ProcessOutput {
  int code = 0;      // exit code as in a shell, or kTimedOut
  std::string text;  // stdout and stderr, interleaved
};
inline constexpr int kTimedOut = 124;

// Runs a command line with /bin/sh and returns its output. The command is killed after `timeout`,
// or when a signal that BlockedSignals blocks arrives.
[[nodiscard]] ProcessOutput run_shell_command(const std::string& line, const std::string& folder,
                                              const Environment& environment, Duration timeout);

class LocalCluster {
 public:
  static constexpr int kNodes = 3;

  // `folder` receives the data and the logs of the nodes.
  LocalCluster(std::string folder, Environment environment);
  // Kills the nodes.
  ~LocalCluster();
  LocalCluster(const LocalCluster&) = delete;
  LocalCluster& operator=(const LocalCluster&) = delete;

  // Starts the nodes and waits until all are ready. If a node fails to start, the error includes
  // the last lines of its log. `port_offset` is added to all ports; without it, the first free
  // ports are used.
  [[nodiscard]] Status start(std::optional<int> port_offset);
  // The HTTP addresses of the nodes, "127.0.0.1:8001" and so on.
  [[nodiscard]] std::vector<std::string> addresses() const;
  [[nodiscard]] int redis_port(int node) const;
  [[nodiscard]] pid_t process(int node) const { return processes_[index_of(node)]; }
  // Kills a node with SIGKILL, so that it cannot save anything.
  void kill_node(int node);
  // Starts a killed node and waits until it is ready.
  [[nodiscard]] Status restart_node(int node);
  // Waits up to a few seconds until node 1 reports all nodes as ready.
  void await_all_ready() const;

 private:
  static size_t index_of(int node) { return static_cast<size_t>(node - 1); }
  [[nodiscard]] std::string log_path(int node) const;
  [[nodiscard]] Status start_node(int node);
  [[nodiscard]] Status await_node(int node) const;

  const std::string folder_;
  const Environment environment_;
  int offset_ = 0;  // added to all ports
  std::array<pid_t, kNodes> processes_{};
};

}  // namespace quorate::cli
