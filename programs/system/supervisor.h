// SPDX-License-Identifier: Apache-2.0
// Supervisor: runs a fixed number of child processes, reports their exits, and starts them again.
//
// `quorate dev`, `quorate tour` and `quorate server --processes` run their nodes with it. The owner
// calls poll() from its loop, and decides which exits lead to a restart.
#pragma once

#include <chrono>
#include <functional>
#include <optional>
#include <vector>

#include "base/status.h"
#include "base/time.h"
#include "programs/system/subprocess.h"

namespace quorate::system {

class Supervisor {
 public:
  // Starts the process of a slot. Slots count from 0.
  using Launcher = std::function<Result<Subprocess>(size_t slot)>;
  struct Exit {
    size_t slot = 0;
    Result<ExitStatus> status;  // an error if the process could not be started
  };

  // The destructor kills the processes that still run.
  Supervisor(size_t slot_count, Launcher launcher);

  // Lets a later poll() start the slot's process. Does nothing after stop().
  // REQUIRES: the slot has no process.
  void schedule_start(size_t slot, Duration delay = {});
  // Starts the processes that are due, and returns those that have exited. Does not block.
  [[nodiscard]] std::vector<Exit> poll();
  void signal_all(int signal_number) const;
  // Signals all processes, and starts none from now on.
  void stop(int signal_number);
  // Kills the slot's process and waits for it. poll() does not report this exit.
  void kill(size_t slot);

  // True while a process runs or is scheduled.
  [[nodiscard]] bool is_active() const;
  [[nodiscard]] bool is_stopping() const { return is_stopping_; }
  [[nodiscard]] pid_t pid(size_t slot) const { return slots_[slot].process.pid(); }  // 0: none

 private:
  using Clock = std::chrono::steady_clock;
  struct Slot {
    Subprocess process;
    std::optional<Clock::time_point> start_at;
  };

  const Launcher launcher_;
  std::vector<Slot> slots_;
  bool is_stopping_ = false;
};

}  // namespace quorate::system
