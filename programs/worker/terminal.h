// SPDX-License-Identifier: Apache-2.0
// Terminal: prints scrolling text above a status area that is redrawn in place. ProgressDisplay
// uses it to show the progress of a run.
#pragma once

#include <cstddef>
#include <string>
#include <string_view>
#include <vector>

#include "programs/runner/plan/screen.h"

namespace quorate::worker {

class Terminal {
 public:
  explicit Terminal(int descriptor);
  // Erases the status area.
  ~Terminal();
  Terminal(const Terminal&) = delete;
  Terminal& operator=(const Terminal&) = delete;

  // Returns the current properties of the terminal, which may have been resized.
  [[nodiscard]] runner::TerminalInfo info() const;
  // Prints `text` above the status area and redraws the area, with a single write.
  // REQUIRES: `text` is empty or ends with a newline.
  void draw(std::string_view text, const std::string& status_area);

 private:
  const int descriptor_;
  size_t status_height_ = 0;  // height of the status area on the screen
  std::string last_status_area_;
};

// Keeps a terminal up to date while tests run, locally or on a cluster.
class ProgressDisplay {
 public:
  // `run` and `terminal` must outlive the display.
  ProgressDisplay(const runner::RunProgressView& run, Terminal& terminal, Instant now);

  // Prints the opening line of the run.
  void open();
  // Prints `text`, which must end with a newline, above the status area.
  void print(const std::string& text) { terminal_.draw(text, ""); }
  // Prints `text` and the failed or flaky tests among `tests`, and redraws the status area. Calls
  // that have nothing to print redraw the area at most ten times per second.
  void show(Instant now, const std::vector<runner::RecordId>& tests, std::string text = "");
  void close(Instant now);

  // Returns when show() should be called again.
  [[nodiscard]] Instant next_redraw_at() const { return next_redraw_at_; }
  [[nodiscard]] const runner::ScreenFormatter& screen() const { return screen_; }

 private:
  Terminal& terminal_;
  const runner::TerminalInfo tty_;
  runner::ScreenFormatter screen_;
  Instant next_redraw_at_;
  bool is_open_ = false;
};

}  // namespace quorate::worker
