// SPDX-License-Identifier: Apache-2.0
// The reports of a finished run: JSON lines, JUnit XML, and one HTML page.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "programs/runner/plan/ledger.h"

namespace quorate::runner {

struct RunMetadata {
  std::string id;       // "12"
  std::string command;  // "quorate test ctest build"
  std::string machine;
  std::string date;  // for display: "2026-03-01 14:05:00"
  uint32_t slots = 1;
  Instant started_at;
  Duration duration;
};

// Returns one line of JSON for each test. DuckDB, jq and pandas can read this format directly.
[[nodiscard]] std::string json_lines(const RunMetadata& metadata,
                                     const std::vector<TestResultRecord>& records);
// Returns a quoted JSON string. If `text` is not valid UTF-8, its non-ASCII bytes become '?'.
[[nodiscard]] std::string json_string(std::string_view text);

// Returns a JUnit XML report. It conforms to the strict schemas of Jenkins and Surefire: the root
// is a single <testsuite>, and the order of elements is fixed.
[[nodiscard]] std::string junit_xml(const RunMetadata& metadata,
                                    const std::vector<TestResultRecord>& records);

// Returns a self-contained HTML page with the test counts, the failures, and a timeline for each
// parallel execution slot.
[[nodiscard]] std::string html_page(const RunMetadata& metadata,
                                    const std::vector<TestResultRecord>& records);

// Escapes text for XML and HTML: removes control characters and replaces & < > " with entities.
[[nodiscard]] std::string escape_xml(std::string_view text);

}  // namespace quorate::runner
