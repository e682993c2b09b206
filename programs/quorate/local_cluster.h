// SPDX-License-Identifier: Apache-2.0
// LocalCluster: three nodes on this machine, as processes of this same binary, for the duration of
// the tour. They use the ports of `quorate dev` if those are free, so that the examples of the
// guide work in a second terminal.
#pragma once

#include <sys/types.h>

#include <array>
#include <csignal>
#include <string>
#include <vector>

#include "base/status.h"
#include "base/time.h"

namespace quorate::cli {

// The processes of a tour: nodes, and the commands that it shows. All of them end with the tour,
// however it ends.

// Ctrl-C and its like, held back until the tour has cleaned up. The destructor lets them through,
// so that the shell sees a program that was interrupted.
class HeldSignals {
 public:
  HeldSignals();
  ~HeldSignals();
  HeldSignals(const HeldSignals&) = delete;
  HeldSignals& operator=(const HeldSignals&) = delete;

  [[nodiscard]] static bool came();

 private:
  sigset_t usual_;
};

// A folder of its own below the system's folder for temporary files; removed with this.
class TemporaryFolder {
 public:
  TemporaryFolder();
  ~TemporaryFolder();
  TemporaryFolder(const TemporaryFolder&) = delete;
  TemporaryFolder& operator=(const TemporaryFolder&) = delete;

  // Empty if there is none to be had.
  [[nodiscard]] const std::string& path() const { return path_; }

 private:
  std::string path_;
};

using Environment = std::vector<std::string>;  // "NAME=value"

struct Program {
  std::vector<std::string> words;  // the first is a path
  Environment environment;
  std::string folder;  // where it runs
  int output = -1;     // for standard output and error; input is empty
};

// Its own process group, so that a ctrl-C does not reach it. Not positive if there is no process.
[[nodiscard]] pid_t start_program(const Program& program);

struct Output {
  int code = 0;      // as a shell says it; kTimedOut
  std::string text;  // standard output and error, as they came
};
inline constexpr int kTimedOut = 124;

// Runs a line as /bin/sh does. It is killed after `timeout`, or when a signal came.
[[nodiscard]] Output run_line(const std::string& line, const std::string& folder,
                              const Environment& environment, Duration timeout);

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
