// SPDX-License-Identifier: Apache-2.0
// Monitor: reads the output of a process and turns it into events. Each kind of process has a
// subclass.
//
// The machine calls a monitor when something has arrived, with the time. A monitor never waits.
#pragma once

#include <functional>
#include <string>
#include <string_view>
#include <vector>

#include "programs/runner/child.h"
#include "programs/runner/output.h"
#include "programs/runner/plan/pattern.h"
#include "programs/runner/plan/process.h"

namespace quorate::runner {

using OnEvent = std::function<void(Event)>;
// Receives everything that a process writes, when it arrives.
using OnOutput = std::function<void(Stream stream, std::string_view bytes)>;

class Monitor {
 public:
  Monitor(Child child, OnEvent on_event)
      : child_(std::move(child)), on_event_(std::move(on_event)) {}
  virtual ~Monitor() = default;

  [[nodiscard]] Child& child() { return child_; }
  void copy_output_to(OnOutput on_output) { on_output_ = std::move(on_output); }
  // Reads what has arrived. Returns whether there may be more later.
  bool read(Instant now);
  // A descriptor to wait for besides the output; -1: none.
  [[nodiscard]] virtual int messages() const { return -1; }

  // The machine calls pass_limit() at this time.
  [[nodiscard]] virtual Instant limit() const { return limit_; }
  virtual void pass_limit(Instant now);
  // The process has ended, and everything that it wrote has been read.
  virtual void end(Ending ending, Instant now) = 0;

  void set_left_behind() { left_behind_ = true; }

 protected:
  virtual void take_output(std::string_view bytes, Instant now) = 0;
  // Takes the standard error, if it is separate.
  virtual void take_errors(std::string_view bytes, Instant now) { take_output(bytes, now); }
  // Reads from messages(). Returns false at its end.
  virtual bool read_messages(Instant /*now*/) { return false; }

  void emit(Event event) const { on_event_(std::move(event)); }
  [[nodiscard]] static Instant limit_from(Instant now, Duration limit) {
    return limit == Duration() ? Instant::never() : now + limit;
  }

  Child child_;
  Instant limit_ = Instant::never();
  bool timed_out_ = false;
  bool left_behind_ = false;  // a process of the group still held the output after the first ended

 private:
  bool read_output(Stream stream, Instant now);

  OnEvent on_event_;
  OnOutput on_output_;
};

// One test that is one process, judged by CTest's rules.
class CommandMonitor : public Monitor {
 public:
  CommandMonitor(Child child, OnEvent on_event, const Process& process, Instant now);

  void end(Ending ending, Instant now) override;

 private:
  void take_output(std::string_view bytes, Instant now) override;

  const Process process_;
  const Instant began_;
  Duration limit_length_;
  Output output_;
  std::vector<Scanner> pass_;
  std::vector<Scanner> fail_;
  std::vector<Scanner> skip_;
  std::vector<Scanner> limit_starts_;
};

// "it did not end within 5 s"
[[nodiscard]] std::string time_limit_message(Duration limit);

}  // namespace quorate::runner
