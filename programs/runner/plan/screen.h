// SPDX-License-Identifier: Apache-2.0
// ScreenFormatter: formats the terminal output of a run. It only returns text and does no I/O.
//
// Passed tests print nothing. Failures are printed as they happen. Below them is a status area that
// is redrawn in place, with a progress bar and the running tests. Without a terminal there is no
// status area, and failures are printed with their output.
#pragma once

#include <string>
#include <string_view>

#include "programs/runner/plan/ledger.h"

namespace quorate::runner {

struct TerminalInfo {
  bool is_terminal = false;
  bool has_colours = false;
  size_t width = 80;
  size_t height = 24;
};

// Returns a text such as "1 failed, 1,376 passed, 8 skipped".
[[nodiscard]] std::string format_counts(const TestLedger& ledger);

class ScreenFormatter {
 public:
  ScreenFormatter(const RunProgressView& run, TerminalInfo info, Instant started_at)
      : run_(run), tty_(info), started_at_(started_at) {}

  void resize(size_t width, size_t height);
  // Returns the line that is printed when the run starts.
  [[nodiscard]] std::string opening_line() const;
  // Returns the lines for a test that failed or turned out to be flaky.
  [[nodiscard]] std::string update_text(RecordId test) const;
  // Returns the line for a worker that has stopped responding.
  [[nodiscard]] std::string lost_worker_line(const std::string& worker, size_t tests) const;
  // Returns the status area: several lines, none wider than the terminal.
  [[nodiscard]] std::string status_area(Instant now) const;
  // Returns the progress line that is printed periodically when there is no terminal.
  [[nodiscard]] std::string progress_line(Instant now) const;
  [[nodiscard]] std::string summary(Instant now) const;

 private:
  enum class Colour : uint8_t { kRed = 31, kGreen = 32, kYellow = 33, kGrey = 90 };

  [[nodiscard]] std::string colourize(std::string_view text, Colour colour) const;
  [[nodiscard]] std::string label(std::string_view label_text, Colour colour) const;
  [[nodiscard]] std::string progress_bar(Instant now) const;
  [[nodiscard]] std::string running_line(const RunningTest& running, Instant now) const;
  [[nodiscard]] std::string worker_lines(Instant now, size_t workers_max) const;
  [[nodiscard]] std::string flaky_reason(const TestResultRecord& record) const;
  [[nodiscard]] std::string time_left(Instant now) const;
  [[nodiscard]] std::string failures_section() const;
  [[nodiscard]] std::string flaky_section() const;
  [[nodiscard]] std::string slowest_section() const;

  const RunProgressView& run_;
  TerminalInfo tty_;
  const Instant started_at_;
};

}  // namespace quorate::runner
