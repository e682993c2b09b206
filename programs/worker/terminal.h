// SPDX-License-Identifier: Apache-2.0
// Terminal: text that stays, and below it an area that is redrawn in place.
#pragma once

#include <cstddef>
#include <string>
#include <string_view>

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

}  // namespace quorate::cli
