// SPDX-License-Identifier: Apache-2.0
// GtestMonitor: monitors a GoogleTest program that runs several tests in one process.
#pragma once

#include <functional>
#include <map>
#include <set>
#include <string>
#include <string_view>
#include <vector>

#include "programs/runner/monitor.h"
#include "programs/runner/output.h"
#include "programs/runner/plan/test.h"

namespace quorate::runner {

// Parses the progress lines of a GoogleTest program:
//
//   [ RUN      ] Suite.name
//   whatever the test writes
//   [       OK ] Suite.name (12 ms)
//
// A test's output may lack a final newline, so markers are recognized anywhere in a line. A marker
// counts only if it is followed by the name of a requested test.
class GtestOutputParser {
 public:
  using OnStart = std::function<void(const std::string& name)>;
  using OnResult = std::function<void(const std::string& name, AttemptReport report)>;

  GtestOutputParser(const std::vector<std::string>& names, OnStart on_start, OnResult on_result);
  void feed(std::string_view bytes);
  // Returns the output since the last test started or ended.
  [[nodiscard]] std::string pending_output() const { return output_.text() + line_; }

 private:
  void parse_line(std::string_view line);
  // Returns the test name at position `at`, or "" if it is not a requested test.
  [[nodiscard]] std::string test_name_at(std::string_view line, size_t at) const;

  const std::set<std::string, std::less<>> names_;
  const OnStart on_start_;
  const OnResult on_result_;
  std::string line_;
  TruncatedOutput output_;
  std::string current_test_;
};

// Parses the JSON report that a GoogleTest program writes on exit. Unlike the progress lines, it is
// reliable even if a test has redirected stdout. Returns the tests that ran, keyed by "Suite.name",
// or an empty map for invalid input.
[[nodiscard]] std::map<std::string, AttemptReport> read_gtest_report(std::string_view text);

class GtestMonitor : public ProcessMonitor {
 public:
  // Returns the command line that runs the tests of `process` and writes the report to
  // `report_path`.
  [[nodiscard]] static std::vector<std::string> command_line_for(const TestProcessSpec& process,
                                                                 const std::string& report_path);

  GtestMonitor(Child child, OnEvent on_event, const TestProcessSpec& process,
               std::string report_path, Instant now);
  ~GtestMonitor() override;

  void handle_exit(ProcessExit process_exit, Instant now) override;

 private:
  void handle_output(std::string_view bytes, Instant now) override;

  const TestProcessSpec process_;
  const std::string report_path_;
  GtestOutputParser parser_;
  std::map<std::string, AttemptReport> reports_;
  Instant now_;
};

}  // namespace quorate::runner
