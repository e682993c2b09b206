// SPDX-License-Identifier: Apache-2.0
// Display: keeps a terminal up to date while tests run, here or in a cluster.
#pragma once

#include <string>
#include <vector>

#include "programs/runner/plan/screen.h"
#include "programs/worker/terminal.h"

namespace quorate::cli {

class Display {
 public:
  // Both must outlive it.
  Display(const runner::Progress& run, Terminal& terminal, Instant now);

  // The first line of the run.
  void open();
  // The text stays above the area that is redrawn. It ends with a line end.
  void print(const std::string& text) { terminal_.draw(text, ""); }
  // Prints `text` and the tests that failed or are flaky. Without news, it redraws the area at most
  // ten times per second.
  void show(Instant now, const std::vector<runner::RecordId>& tests, std::string text = "");
  void close(Instant now);

  // When to call show() again.
  [[nodiscard]] Instant next() const { return next_; }
  [[nodiscard]] const runner::Screen& screen() const { return screen_; }

 private:
  Terminal& terminal_;
  const runner::TerminalInfo tty_;
  runner::Screen screen_;
  Instant next_;
  bool is_open_ = false;
};

}  // namespace quorate::cli
