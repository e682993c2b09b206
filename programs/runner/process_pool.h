// SPDX-License-Identifier: Apache-2.0
// ProcessPool: runs processes on this machine and reports their events. Each process occupies a
// numbered slot, which the caller chooses.
//
// Each process gets its own process group. When the process exits, the whole group is killed.
// ProcessPool is a single-threaded event loop: run_once() runs one iteration.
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
#include "programs/system/stop_signal.h"

namespace quorate::runner {

struct ProcessPoolOptions {
  Environment environment;  // inherited by all tests
  std::string folder;       // for temporary files
  const system::StopSignal* signals = nullptr;
  // Options for pytest processes. The field `slot` is ignored, because ProcessPool sets it.
  PytestOptions pytest = {};
  bool kills_daemons = false;  // kill the daemons that a pytest process leaves behind
  int wake_fd = -1;            // run_once() also returns when this descriptor is readable
  // Optional. Receives all output of the processes. For pytest, `process` is zero.
  std::function<void(uint32_t process, StdStreamKind stream, std::string_view bytes)> on_output =
      {};
};

class ProcessPool {
 public:
  ProcessPool(ProcessPoolOptions options, OnEvent on_event);

  // Starts the process in process.slot. For pytest, passes the file to the slot's pytest process,
  // which is started first if necessary.
  // REQUIRES: the slot is free, or holds a pytest process that is waiting for a file.
  void start(const TestProcessSpec& process);
  // Starts a pytest process without a file to run. The process reports the test files that it
  // finds.
  void start_pytest(uint32_t slot, const LaunchSpec& command) {
    start_pytest(slot, command, options_.pytest);
  }
  // Starts a pytest process like the overload above, but with its own options.
  void start_pytest(uint32_t slot, const LaunchSpec& command, PytestOptions options);
  // Makes idle pytest processes tear down their fixtures. A process is idle while it waits for its
  // next test file. Call this when there is currently no file left to give them.
  void tear_down_fixtures(TeardownScope scope = TeardownScope::kAll) const;
  // Makes pytest processes skip the tests that have not started yet.
  void skip_remaining_tests() const;
  // Tells the pytest processes that no more files will come, so that they exit.
  void quit_pytest() const;
  // Tells only the pytest process in `slot` to exit. Does nothing if the slot has none.
  void quit_pytest(uint32_t slot) const;
  [[nodiscard]] bool is_idle() const { return slots_.empty(); }
  [[nodiscard]] bool has_process(uint32_t slot) const { return slots_.contains(slot); }
  // Waits until there is output, an exit, a signal or an expired time limit, but not beyond
  // `until`. Then delivers the resulting events.
  void run_once(Instant until);
  // Kills the background processes that `process` has left behind. This is needed only with
  // TestProcessSpec::keeps_descendants; without that flag, they are killed as soon as `process`
  // exits.
  void kill_descendants(uint32_t process) { retained_processes_.erase(process); }
  // Sends a signal to the processes of all slots.
  void signal(int number) const;
  // Sends a signal to all processes in a slot.
  void signal(uint32_t slot, int number) const;

  [[nodiscard]] static Instant now();

 private:
  // The state of one running process.
  struct ProcessSlot {
    std::unique_ptr<ProcessMonitor> monitor;
    PytestMonitor* pytest = nullptr;  // the same object as `monitor` if it is pytest; else null
    uint32_t process_id = 0;
    bool keeps_descendants = false;
    std::optional<ProcessExit> process_exit;
    Instant read_deadline = Instant::never();  // deadline for reading after the exit
  };

  [[nodiscard]] ChildOptions child_options(const LaunchSpec& command) const;
  [[nodiscard]] Result<std::unique_ptr<ProcessMonitor>> start_monitored(
      const TestProcessSpec& process) const;
  void report_start_failure(uint32_t process, const std::string& reason) const;
  void wait(Instant until) const;
  // Reads the output of the slot's process and enforces its time limit. Returns true once the
  // process has exited and its output has been read.
  [[nodiscard]] bool supervise(ProcessSlot& slot, Instant now) const;

  const ProcessPoolOptions options_;
  const OnEvent on_event_;
  std::map<uint32_t, ProcessSlot> slots_;  // by TestProcessSpec::slot
  // Finished processes whose background children, such as a fixture's server, must stay alive until
  // kill_descendants(). The key is TestProcessSpec::id.
  std::map<uint32_t, std::unique_ptr<ProcessMonitor>> retained_processes_;
};

}  // namespace quorate::runner
