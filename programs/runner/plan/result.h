// SPDX-License-Identifier: Apache-2.0
// The reports of a finished run: JSON lines, JUnit XML, and one HTML page.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "programs/runner/plan/ledger.h"

namespace quorate::runner {

struct RunFacts {
  std::string id;       // "12"
  std::string command;  // "quorate test ctest build"
  std::string machine;
  std::string date;  // "2026-03-01 14:05:00", for people
  uint32_t slots = 1;
  Instant began;
  Duration duration;
};

// One object per test and line. DuckDB, jq and pandas read it as it is.
[[nodiscard]] std::string json_lines(const RunFacts& facts, const std::vector<Record>& records);
// The text as JSON, with the quotes. Bytes that are not UTF-8 become question marks.
[[nodiscard]] std::string json_string(std::string_view text);

// Valid against the schemas of Jenkins and Surefire, which accept less than most tools write: one
// <testsuite> is the root, and the order of the elements is fixed.
[[nodiscard]] std::string junit_xml(const RunFacts& facts, const std::vector<Record>& records);

// One file without references to others: the counts, the failures, and a timeline per slot.
[[nodiscard]] std::string html_page(const RunFacts& facts, const std::vector<Record>& records);

// The text for XML and HTML: without control characters, and with & < > " as entities.
[[nodiscard]] std::string escaped(std::string_view text);

}  // namespace quorate::runner
