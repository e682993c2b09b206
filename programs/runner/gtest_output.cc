// SPDX-License-Identifier: Apache-2.0
#include "programs/runner/gtest_output.h"

#include <array>
#include <charconv>
#include <utility>

namespace quorate::runner {
namespace {

constexpr std::string_view kRun = "[ RUN      ] ";
constexpr std::array<std::pair<std::string_view, Outcome>, 3> kResults = {{
    {"[       OK ] ", Outcome::kPassed},
    {"[  FAILED  ] ", Outcome::kFailed},
    {"[  SKIPPED ] ", Outcome::kSkipped},
}};
// A longer line has no mark in it; it is passed on in parts.
constexpr size_t kLineBytesMax = 64 * 1024;

// "... (12 ms)" at the end of a line.
Duration duration_in(std::string_view line) {
  const size_t open = line.rfind(" (");
  int64_t millis = 0;
  if (open != std::string_view::npos) {
    (void)std::from_chars(line.data() + open + 2, line.data() + line.size(), millis);
  }
  return Duration::millis(millis);
}

}  // namespace

GtestOutput::GtestOutput(const std::vector<std::string>& names, OnStart on_start,
                         OnResult on_result)
    : names_(names.begin(), names.end()),
      on_start_(std::move(on_start)),
      on_result_(std::move(on_result)) {}

void GtestOutput::add(std::string_view bytes) {
  while (!bytes.empty()) {
    const size_t end = bytes.find('\n');
    line_ += bytes.substr(0, end);
    bytes.remove_prefix(end == std::string_view::npos ? bytes.size() : end + 1);
    if (end != std::string_view::npos) {
      take_line(line_);
      line_.clear();
    } else if (line_.size() > kLineBytesMax) {
      text_.add(line_);
      line_.clear();
    }
  }
}

std::string GtestOutput::name_after(std::string_view line, size_t at) const {
  const std::string_view rest = line.substr(at);
  const std::string_view name = rest.substr(0, rest.find_first_of(" ,\r"));
  return names_.contains(name) ? std::string(name) : "";
}

void GtestOutput::take_line(std::string_view line) {
  const size_t run = line.find(kRun);
  const std::string started =
      run == std::string_view::npos ? "" : name_after(line, run + kRun.size());
  if (!started.empty()) {
    current_ = started;
    text_.clear();
    on_start_(current_);
    return;
  }
  for (const auto& [mark, outcome] : kResults) {
    const size_t at = current_.empty() ? std::string_view::npos : line.find(mark);
    if (at == std::string_view::npos || name_after(line, at + mark.size()) != current_) {
      continue;
    }
    text_.add(line.substr(0, at));
    Report report;
    report.outcome = outcome;
    report.duration = duration_in(line);
    report.output = text_.text();
    text_.clear();
    on_result_(std::exchange(current_, {}), std::move(report));
    return;
  }
  text_.add(line);
  text_.add("\n");
}

}  // namespace quorate::runner
