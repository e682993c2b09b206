// SPDX-License-Identifier: Apache-2.0
// Screen: the terminal output of a run, as text.
//
// Tests that pass print nothing. Failures are printed when they happen and stay; below them, a few
// lines are redrawn: a bar, and what runs at the moment. Without a terminal there is no such area,
// and failures are printed with their output.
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

// "1 failed, 1,376 passed, 8 skipped"
[[nodiscard]] std::string counts_in_words(const Ledger& ledger);

class Screen {
 public:
  Screen(const Progress& run, TerminalInfo info, Instant began)
      : run_(run), tty_(info), began_(began) {}

  void resize(size_t width, size_t height);
  // The first line of the run.
  [[nodiscard]] std::string opening() const;
  // Reports a test that failed or turned out to be flaky.
  [[nodiscard]] std::string update_text(RecordId test) const;
  // Reports a worker of the cluster that does not respond any more.
  [[nodiscard]] std::string lost(const std::string& worker, size_t tests) const;
  // The area below the failures; several lines, each at most as wide as the terminal.
  [[nodiscard]] std::string area(Instant now) const;
  // Without a terminal: one line from time to time.
  [[nodiscard]] std::string progress(Instant now) const;
  [[nodiscard]] std::string summary(Instant now) const;

 private:
  enum class Colour : uint8_t { kRed = 31, kGreen = 32, kYellow = 33, kGrey = 90 };

  [[nodiscard]] std::string paint(std::string_view text, Colour colour) const;
  [[nodiscard]] std::string label(std::string_view word, Colour colour) const;
  [[nodiscard]] std::string bar(Instant now) const;
  [[nodiscard]] std::string running_line(const Running& running, Instant now) const;
  [[nodiscard]] std::string worker_lines(Instant now, size_t max) const;
  [[nodiscard]] std::string reason_of_flaky(const Record& record) const;
  [[nodiscard]] std::string time_left(Instant now) const;
  [[nodiscard]] std::string failures() const;
  [[nodiscard]] std::string flaky() const;
  [[nodiscard]] std::string slowest() const;

  const Progress& run_;
  TerminalInfo tty_;
  const Instant began_;
};

}  // namespace quorate::runner
