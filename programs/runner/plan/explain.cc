// SPDX-License-Identifier: Apache-2.0
#include "programs/runner/plan/explain.h"

#include <algorithm>
#include <array>
#include <vector>

#include "programs/runner/plan/words.h"

namespace quorate::runner {
namespace {

constexpr size_t kLinesMax = 10;
constexpr size_t kMessageBytesMax = 300;
// The text after "file:line: " where a check has failed.
constexpr std::array<std::string_view, 5> kMarks = {"Failure", "FAILED:", "Assertion ",
                                                    "ERROR:", "error:"};

std::string_view trim(std::string_view text) {
  const size_t begin = text.find_first_not_of(" \t\r");
  return begin == std::string_view::npos
             ? std::string_view()
             : text.substr(begin, text.find_last_not_of(" \t\r") - begin + 1);
}

bool is_digit(char c) { return c >= '0' && c <= '9'; }

// The end of "file:12" in a line like "program: file:12: Failure"; npos if there is none.
size_t end_of_place(std::string_view line) {
  for (const std::string_view mark : kMarks) {
    const size_t at = line.find(mark);
    if (at == std::string_view::npos) {
      continue;
    }
    // Between the place and the mark there may be the name of a function.
    for (size_t colon = line.rfind(':', at); colon != std::string_view::npos && colon > 1;
         colon = line.rfind(':', colon - 1)) {
      size_t digits = colon;
      while (digits > 0 && is_digit(line[digits - 1])) {
        --digits;
      }
      if (digits < colon && digits > 1 && line[digits - 1] == ':') {
        return colon;
      }
    }
  }
  return std::string_view::npos;
}

void take_place(std::string_view line, size_t end, Report& report) {
  const size_t before = line.rfind(' ', end);
  report.place = line.substr(before == std::string_view::npos ? 0 : before + 1,
                             end - (before == std::string_view::npos ? 0 : before + 1));
  report.message = trim(line.substr(end + 1));
}

void append(std::string& text, std::string_view part, char separator) {
  if (!text.empty()) {
    text += separator;
  }
  text += part;
}

}  // namespace

void explain(Report& report) {
  if (!report.place.empty() || !report.detail.empty()) {
    return;
  }
  const std::vector<std::string> lines = lines_of(report.output);
  for (size_t at = 0; at < lines.size(); ++at) {
    const size_t end = end_of_place(lines[at]);
    if (end == std::string_view::npos) {
      continue;
    }
    take_place(lines[at], end, report);
    const bool is_gtest = report.message == "Failure";
    report.message = is_gtest ? "" : report.message;
    report.detail = lines[at];
    for (size_t next = at + 1; next < std::min(lines.size(), at + kLinesMax); ++next) {
      if (trim(lines[next]).empty() || lines[next].starts_with("[")) {
        break;
      }
      append(report.detail, lines[next], '\n');
      if (is_gtest) {
        append(report.message, trim(lines[next]), ' ');
      }
    }
    report.message.resize(std::min(report.message.size(), kMessageBytesMax));
    return;
  }
  std::vector<std::string_view> last;
  for (size_t at = lines.size(); at > 0 && last.size() < kLinesMax; --at) {
    if (!trim(lines[at - 1]).empty()) {
      last.push_back(lines[at - 1]);
    }
  }
  for (size_t at = last.size(); at > 0; --at) {
    append(report.detail, last[at - 1], '\n');
  }
}

}  // namespace quorate::runner
