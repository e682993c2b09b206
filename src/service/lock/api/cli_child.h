// SPDX-License-Identifier: Apache-2.0
// Child: the command that runs under a lock, with all that it starts.
//
// A script's own children outlive it when it is told to end, and would continue the work that the
// lock protects. So processes that lose their parent become this process's children (it is their
// subreaper), and all of them are found by walking the tree of processes from here. Process groups
// and terminals stay unchanged, and a command that creates its own session is found, too. One Child
// per process.
#pragma once

#include <sys/types.h>

#include <string>
#include <vector>

#include "service/lock/api/cli_signals.h"

namespace quorate::cli {

class Child {
 public:
  // `signals` are passed on to the command, or tell of it; they outlive this.
  explicit Child(const Signals& signals);
  // False if there is no process to be had.
  [[nodiscard]] bool start(const std::vector<std::string>& command);
  // Passes on a signal that came to this process alone, or waits a moment for one.
  void attend() const;
  // True once the command itself has ended.
  [[nodiscard]] bool ended();
  // True once nothing that it began runs any more.
  [[nodiscard]] bool all_ended();
  // Sends the signal to the command and to all processes that it started.
  void signal_all(int number) const;
  // The exit code of the command, as a shell reports it. REQUIRES: ended().
  [[nodiscard]] int code() const { return code_; }

 private:
  const Signals& signals_;
  pid_t pid_ = -1;
  bool ended_ = false;
  int code_ = 0;
};

}  // namespace quorate::cli
