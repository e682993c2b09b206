// SPDX-License-Identifier: Apache-2.0
#include "programs/worker/display.h"

namespace quorate::cli {
namespace {

constexpr Duration kFrame = Duration::millis(100);
constexpr Duration kReportEvery = Duration::seconds(30);  // without a terminal

}  // namespace

Display::Display(const runner::Progress& run, Terminal& terminal, Instant now)
    : terminal_(terminal),
      tty_(terminal.info()),
      screen_(run, tty_, now),
      next_(now + (tty_.is_terminal ? kFrame : kReportEvery)) {}

void Display::open() {
  is_open_ = true;
  terminal_.draw(screen_.opening() + (tty_.is_terminal ? "\n" : ""), "");
}

void Display::show(Instant now, const std::vector<runner::RecordId>& tests, std::string text) {
  for (const runner::RecordId test : tests) {
    text += screen_.update_text(test);
  }
  if (!tty_.is_terminal) {
    if (now >= next_) {
      text += screen_.progress(now);
      next_ = now + kReportEvery;
    }
    terminal_.draw(text, "");
    return;
  }
  if (now >= next_ || !text.empty()) {
    const runner::TerminalInfo info = terminal_.info();
    screen_.resize(info.width, info.height);
    terminal_.draw(text, is_open_ ? screen_.area(now) : "");
    next_ = now + kFrame;
  }
}

void Display::close(Instant now) {
  terminal_.draw((tty_.is_terminal ? "" : "quorate: ") + screen_.summary(now), "");
}

}  // namespace quorate::cli
