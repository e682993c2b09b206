// SPDX-License-Identifier: Apache-2.0
// Terminal: text that stays, and below it an area that is redrawn in place.
#pragma once

#include <cstddef>
#include <string>
#include <string_view>
#include <vector>

#include "programs/runner/plan/screen.h"

namespace quorate::cli {

// Returns false if nobody reads any more.
bool write_all(int descriptor, std::string_view bytes);

class Terminal {
 public:
  explicit Terminal(int descriptor);
  // Removes the area.
  ~Terminal();
  Terminal(const Terminal&) = delete;
  Terminal& operator=(const Terminal&) = delete;

  // The present properties of the terminal, which may have been resized.
  [[nodiscard]] runner::TerminalInfo info() const;
  // Writes `text`, which must end with a line end, above the area, and redraws the area, in one
  // call.
  void draw(std::string_view text, const std::string& area);

 private:
  const int descriptor_;
  size_t lines_ = 0;  // of the area that is on the screen
  std::string last_;
};

// Display: keeps a terminal up to date while tests run, here or in a cluster.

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
