// SPDX-License-Identifier: Apache-2.0
// ProgressReporter: tells the user how far a long backup or restore has got, on standard error. A
// terminal gets one line that is rewritten, and a log file gets a new line every few seconds.
#pragma once

#include <chrono>
#include <cstdint>
#include <functional>
#include <string>

#include "programs/cli/command_context.h"

namespace quorate::cli {

class ProgressReporter {
 public:
  // Without `io`, nothing is printed.
  explicit ProgressReporter(ConsoleIo* io = nullptr);
  ~ProgressReporter() { clear(); }
  ProgressReporter(const ProgressReporter&) = delete;
  ProgressReporter& operator=(const ProgressReporter&) = delete;

  // Begins a step that handles `total` bytes; zero if that is unknown.
  void begin(std::string step, uint64_t total = 0);
  void add(uint64_t bytes);
  // Erases the progress line from a terminal, so that other output can follow.
  void clear();

  // An optional callback that runs on every call of add().
  std::function<void()> on_progress;

 private:
  ConsoleIo* const io_;
  const bool is_terminal_;
  std::chrono::steady_clock::time_point next_report_at_;
  std::string step_;
  uint64_t done_bytes_ = 0;
  uint64_t total_bytes_ = 0;
  bool is_shown_ = false;
};

}  // namespace quorate::cli
