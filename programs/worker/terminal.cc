// SPDX-License-Identifier: Apache-2.0
#include "programs/worker/terminal.h"

#include <poll.h>
#include <sys/ioctl.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <cstdlib>

#include "programs/system/descriptor.h"

namespace quorate::worker {
namespace {

// These escape sequences ("synchronized output") make the terminal show everything between them at
// once, which avoids flicker. Terminals that do not support them ignore them.
constexpr std::string_view kFrameBegin = "\x1b[?2026h";
constexpr std::string_view kFrameEnd = "\x1b[?2026l";

}  // namespace

Terminal::Terminal(int descriptor) : descriptor_(descriptor) {}

Terminal::~Terminal() { draw("", ""); }

runner::TerminalInfo Terminal::info() const {
  const char* const term_type = std::getenv("TERM");
  const char* const no_color = std::getenv("NO_COLOR");
  runner::TerminalInfo info;
  info.is_terminal =
      isatty(descriptor_) == 1 && term_type != nullptr && std::string_view(term_type) != "dumb";
  info.has_colours = info.is_terminal && (no_color == nullptr || *no_color == '\0');
  winsize size = {};
  if (info.is_terminal && ioctl(descriptor_, TIOCGWINSZ, &size) == 0 && size.ws_col > 0) {
    info.width = size.ws_col;
    info.height = size.ws_row;
  }
  return info;
}

void Terminal::draw(std::string_view text, const std::string& status_area) {
  if (text.empty() && status_area == last_status_area_) {
    return;
  }
  std::string frame;
  if (status_height_ > 0) {
    // Erase the status lines drawn last time: move to their start, and clear the rest of the
    // screen.
    frame += "\r" + (status_height_ > 1 ? "\x1b[" + std::to_string(status_height_ - 1) + "A" : "") +
             "\x1b[J";
  }
  frame.append(text).append(status_area);
  if (status_height_ > 0 || !status_area.empty()) {
    frame.insert(0, kFrameBegin).append(kFrameEnd);
  }
  system::write_all(descriptor_, frame);
  last_status_area_ = status_area;
  if (status_area.empty()) {
    status_height_ = 0;
  } else {
    status_height_ =
        1 + static_cast<size_t>(std::count(status_area.begin(), status_area.end(), '\n'));
  }
}

namespace {

constexpr Duration kRedrawInterval = Duration::millis(100);
// The interval between progress lines when the output is not a terminal, as in a CI log.
constexpr Duration kProgressLineInterval = Duration::seconds(30);

}  // namespace

ProgressDisplay::ProgressDisplay(const runner::RunProgressView& run, Terminal& terminal,
                                 Instant now)
    : terminal_(terminal),
      tty_(terminal.info()),
      screen_(run, tty_, now),
      next_redraw_at_(now + (tty_.is_terminal ? kRedrawInterval : kProgressLineInterval)) {}

void ProgressDisplay::open() {
  is_open_ = true;
  terminal_.draw(screen_.opening_line() + (tty_.is_terminal ? "\n" : ""), "");
}

void ProgressDisplay::show(Instant now, const std::vector<runner::RecordId>& tests,
                           std::string text) {
  for (const runner::RecordId test : tests) {
    text += screen_.update_text(test);
  }
  if (!tty_.is_terminal) {
    if (now >= next_redraw_at_) {
      text += screen_.progress_line(now);
      next_redraw_at_ = now + kProgressLineInterval;
    }
    terminal_.draw(text, "");
    return;
  }
  if (now >= next_redraw_at_ || !text.empty()) {
    const runner::TerminalInfo info = terminal_.info();
    screen_.resize(info.width, info.height);
    terminal_.draw(text, is_open_ ? screen_.status_area(now) : "");
    next_redraw_at_ = now + kRedrawInterval;
  }
}

void ProgressDisplay::close(Instant now) {
  terminal_.draw((tty_.is_terminal ? "" : "quorate: ") + screen_.summary(now), "");
}

}  // namespace quorate::worker
