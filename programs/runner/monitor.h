// SPDX-License-Identifier: Apache-2.0
// ProcessMonitor: reads the output of a process and turns it into events. Each kind of process has
// a subclass.
//
// The runner's event loop (class ProcessPool) calls a monitor when input is available, and passes
// the current time. A monitor never blocks.
#pragma once

#include <functional>
#include <string>
#include <string_view>
#include <vector>

#include "programs/runner/child.h"
#include "programs/runner/output.h"
#include "programs/runner/plan/process.h"
#include "programs/runner/plan/streaming_regex.h"

namespace quorate::runner {

using OnEvent = std::function<void(ProcessEvent)>;
// Receives the output of a process as it arrives.
using OnOutput = std::function<void(StdStreamKind stream, std::string_view bytes)>;

class ProcessMonitor {
 public:
  ProcessMonitor(Child child, OnEvent on_event)
      : child_(std::move(child)), on_event_(std::move(on_event)) {}
  virtual ~ProcessMonitor() = default;

  [[nodiscard]] Child& child() { return child_; }
  void copy_output_to(OnOutput on_output) { on_output_ = std::move(on_output); }
  // Reads the available input. Returns false once all pipes are at EOF.
  bool read(Instant now);
  // Returns the descriptor of a pipe on which the process sends protocol messages, as pytest does,
  // or -1 if there is none. The ProcessPool polls it along with the output pipes.
  [[nodiscard]] virtual int message_fd() const { return -1; }

  // Returns when the current time limit expires. The ProcessPool then calls handle_timeout(), which
  // by default kills the process.
  [[nodiscard]] virtual Instant deadline() const { return deadline_; }
  virtual void handle_timeout(Instant now);
  // Called when the process has exited and all its output has been read.
  virtual void handle_exit(ProcessExit process_exit, Instant now) = 0;

  void mark_output_held_open() { output_held_open_ = true; }

 protected:
  virtual void handle_output(std::string_view bytes, Instant now) = 0;
  // Receives stderr if it is a separate stream.
  virtual void handle_stderr(std::string_view bytes, Instant now) { handle_output(bytes, now); }
  // Reads from message_fd(). Returns false at EOF.
  virtual bool read_messages(Instant /*now*/) { return false; }

  void emit(ProcessEvent event) const { on_event_(std::move(event)); }
  [[nodiscard]] static Instant deadline_after(Instant now, Duration limit) {
    if (limit == Duration()) {
      return Instant::never();
    }
    return now + limit;
  }

  Child child_;
  Instant deadline_ = Instant::never();
  bool timed_out_ = false;
  bool output_held_open_ = false;  // a descendant kept the output open after the exit

 private:
  bool read_output(StdStreamKind stream, Instant now);

  OnEvent on_event_;
  OnOutput on_output_;
};

// Monitors a process that runs a single test. As in CTest, the exit status and optional patterns in
// the output decide whether the test has passed.
class SingleTestMonitor : public ProcessMonitor {
 public:
  SingleTestMonitor(Child child, OnEvent on_event, const TestProcessSpec& process, Instant now);

  void handle_exit(ProcessExit process_exit, Instant now) override;

 private:
  void handle_output(std::string_view bytes, Instant now) override;

  const TestProcessSpec process_;
  const Instant started_at_;
  Duration time_limit_;
  TruncatedOutput output_;
  std::vector<RegexScanner> pass_scanners_;
  std::vector<RegexScanner> fail_scanners_;
  std::vector<RegexScanner> skip_scanners_;
  std::vector<RegexScanner> timeout_restart_scanners_;
};

// Returns a message such as "it did not end within 5 s".
[[nodiscard]] std::string time_limit_message(Duration limit);

}  // namespace quorate::runner
