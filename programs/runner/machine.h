// SPDX-License-Identifier: Apache-2.0
// Machine: runs processes on this machine and reports what happens to them.
//
// Each process has a process group of its own, and everything in the group is ended with it. All
// of it happens in turn(), on the caller's thread.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <string>

#include "programs/runner/child.h"
#include "programs/runner/monitor.h"
#include "programs/runner/plan/process.h"
#include "programs/runner/pytest_monitor.h"

namespace quorate::runner {

struct MachineOptions {
  Environment environment;  // what tests inherit
  std::string folder;       // for files that exist while a process runs
  const Signals* signals = nullptr;
  PytestOptions pytest = {};  // `slot` is ignored
  bool ends_daemons = false;  // those that tests of pytest have left in sessions of their own
  int wake = -1;              // turn() also ends when this descriptor is readable
  // Receives everything that processes write; may be empty. For pytest, the number is zero.
  std::function<void(uint32_t process, Stream stream, std::string_view bytes)> on_output = {};
};

class Machine {
 public:
  Machine(MachineOptions options, OnEvent on_event);

  // The slot of the process must be free, unless pytest waits there for another file.
  void start(const Process& process);
  // Starts a pytest process without a file: it reports the files that it finds.
  void open_pytest(uint32_t slot, const Command& command) {
    open_pytest(slot, command, options_.pytest);
  }
  // The same, with options of its own.
  void open_pytest(uint32_t slot, const Command& command, PytestOptions options);
  // Everything that can start has started: pytest processes without a file end their fixtures.
  void end_fixtures(Fixtures which = Fixtures::kAll) const;
  // pytest processes leave out the tests of their files that have not begun.
  void stop() const;
  // No more files will come. The pytest processes end by themselves.
  void quit() const;
  // The same for the pytest process of one slot, if there is one.
  void quit(uint32_t slot) const;
  [[nodiscard]] bool is_idle() const { return slots_.empty(); }
  [[nodiscard]] bool has_process(uint32_t slot) const { return slots_.contains(slot); }
  // Waits for output, the end of a process, a signal or a time limit, at most until `until`, and
  // reports what happened to the processes.
  void turn(Instant until);
  // Ends what a process with keeps_descendants has left behind.
  void release(uint32_t process) { kept_.erase(process); }
  // Sends a signal to the processes of all slots.
  void signal(int number) const;
  // Sends a signal to all processes in a slot.
  void signal(uint32_t slot, int number) const;

  [[nodiscard]] static Instant now();

 private:
  // A slot is a place for one process.
  struct Slot {
    std::unique_ptr<Monitor> monitor;
    PytestMonitor* pytest = nullptr;  // the monitor, if it is of pytest
    uint32_t process = 0;
    bool keeps_descendants = false;
    std::optional<Ending> ending;
    Instant reads_until = Instant::never();  // once the process has ended
  };

  [[nodiscard]] ChildOptions child_options(const Command& command) const;
  [[nodiscard]] Result<std::unique_ptr<Monitor>> start_monitored(const Process& process) const;
  void fail(uint32_t process, const std::string& why) const;
  void wait(Instant until) const;
  // Returns true if the process has ended and its output has been read.
  [[nodiscard]] bool supervise(Slot& slot, Instant now) const;

  const MachineOptions options_;
  const OnEvent on_event_;
  std::map<uint32_t, Slot> slots_;  // by Process::slot
  // Processes that have ended, but whose descendants are still needed, by their numbers.
  std::map<uint32_t, std::unique_ptr<Monitor>> kept_;
};

}  // namespace quorate::runner
