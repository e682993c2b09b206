// SPDX-License-Identifier: Apache-2.0
// Machine: runs works on this machine and reports what happens to them.
//
// Each work runs in a process group of its own, and everything in the group is ended with it. All
// of it happens in turn(), on the caller's thread.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <string>

#include "engine/runner/plan/work.h"
#include "engine/runner/pytest_task.h"
#include "engine/runner/signals.h"
#include "engine/runner/task.h"

namespace quorate::runner {

struct MachineOptions {
  Environment environment;  // what tests inherit
  std::string folder;       // for files that exist while a process runs
  const Signals* signals = nullptr;
  PytestOptions pytest = {};  // `slot` is ignored
  bool ends_daemons = false;  // those that tests of pytest have left in sessions of their own
  int wake = -1;              // turn() also ends when this descriptor is readable
  // Receives everything that processes write; may be empty. For pytest, the work is zero.
  std::function<void(uint32_t work, Stream stream, std::string_view bytes)> on_output = {};
};

class Machine {
 public:
  Machine(MachineOptions options, OnEvent on_event);

  // The slot of the work must be free, except for a pytest process that waits for more.
  void start(const Work& work);
  // Starts a pytest process without work: it reports the files that it finds.
  void open_pytest(uint32_t slot, const Command& command) {
    open_pytest(slot, command, options_.pytest);
  }
  // The same, with options of its own.
  void open_pytest(uint32_t slot, const Command& command, PytestOptions options);
  // All works that can start have been started: pytest processes without one end their fixtures.
  void settle(Fixtures which = Fixtures::kAll) const;
  // pytest processes leave out the tests of their files that have not begun.
  void stop() const;
  // No more work will come. The pytest processes end by themselves.
  void quit() const;
  // The same for the pytest process of one slot, if there is one.
  void quit(uint32_t slot) const;
  [[nodiscard]] bool is_idle() const { return slots_.empty(); }
  [[nodiscard]] bool has_process(uint32_t slot) const { return slots_.contains(slot); }
  // Waits for output, the end of a process, a signal or a time limit, at most until `until`, and
  // reports what happened to the works.
  void turn(Instant until);
  // Ends the processes that a work with keeps_processes has left behind.
  void release(uint32_t work) { kept_.erase(work); }
  // Sends a signal to all processes of all works.
  void signal(int number) const;
  // Sends a signal to all processes in a slot.
  void signal(uint32_t slot, int number) const;

  [[nodiscard]] static Instant now();

 private:
  struct Slot {
    std::unique_ptr<Task> task;
    PytestTask* pytest = nullptr;  // the task, if it is one
    uint32_t work = 0;
    bool keeps_processes = false;
    std::optional<Ending> ending;
    Instant reads_until = Instant::never();  // once the process has ended
  };

  [[nodiscard]] ChildOptions child_options(const Command& command) const;
  [[nodiscard]] Result<std::unique_ptr<Task>> start_task(const Work& work) const;
  void fail(uint32_t work, const std::string& why) const;
  void wait(Instant until) const;
  // True if the task is over.
  [[nodiscard]] bool look_after(Slot& slot, Instant now) const;

  const MachineOptions options_;
  const OnEvent on_event_;
  std::map<uint32_t, Slot> slots_;  // by Work::slot
  // Works that have ended, but whose processes are still needed, by their numbers.
  std::map<uint32_t, std::unique_ptr<Task>> kept_;
};

}  // namespace quorate::runner
