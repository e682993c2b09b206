// SPDX-License-Identifier: Apache-2.0
// The processes of a tour: nodes, and the commands that it shows. All of them end with the tour,
// however it ends.
#pragma once

#include <sys/types.h>

#include <csignal>
#include <string>
#include <vector>

#include "base/status.h"
#include "base/time.h"

namespace quorate::cli {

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

}  // namespace quorate::cli
