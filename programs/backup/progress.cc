// SPDX-License-Identifier: Apache-2.0
#include "programs/backup/progress.h"

#include <unistd.h>

#include <algorithm>
#include <utility>
#include "programs/cli/requests.h"

#include "base/format.h"

namespace quorate::cli {
namespace {

constexpr std::chrono::milliseconds kTerminalInterval{500};
constexpr std::chrono::milliseconds kLogInterval{5'000};
constexpr std::string_view kEraseLine = "\r\033[K";

}  // namespace

ProgressReporter::ProgressReporter(ConsoleIo* io)
    : io_(io),
      is_terminal_(::isatty(STDERR_FILENO) != 0),
      next_report_at_(std::chrono::steady_clock::now() +
                      (is_terminal_ ? kTerminalInterval : kLogInterval)) {}

void ProgressReporter::begin(std::string step, uint64_t total) {
  step_ = std::move(step);
  done_bytes_ = 0;
  total_bytes_ = total;
}

void ProgressReporter::add(uint64_t bytes) {
  done_bytes_ += bytes;
  if (on_progress) {
    on_progress();
  }
  const auto now = std::chrono::steady_clock::now();
  if (io_ == nullptr || now < next_report_at_) {
    return;
  }
  next_report_at_ = now + (is_terminal_ ? kTerminalInterval : kLogInterval);
  std::string line = step_;
  if (total_bytes_ > 0) {
    line += str_format(": {} % of {}", std::min(done_bytes_, total_bytes_) * 100 / total_bytes_,
                       format_size(total_bytes_));
  } else if (done_bytes_ > 0) {
    line += ": " + format_size(done_bytes_);
  }
  io_->error(is_terminal_ ? std::string(kEraseLine) + line : line + "\n");
  is_shown_ = is_terminal_;
}

void ProgressReporter::clear() {
  if (std::exchange(is_shown_, false)) {
    io_->error(kEraseLine);
  }
}

}  // namespace quorate::cli
