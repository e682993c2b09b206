// SPDX-License-Identifier: Apache-2.0
// GtestMonitor: a GoogleTest program that runs several tests in one process.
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

// GtestOutput: the lines by which a GoogleTest program says what it does.
//
//   [ RUN      ] Suite.name
//   whatever the test writes
//   [       OK ] Suite.name (12 ms)
//
// A test may write text without a line end in front of a mark, so the marks are found anywhere in a
// line. They count only with the name of a test that was asked for.

class GtestOutput {
 public:
  using OnStart = std::function<void(const std::string& name)>;
  using OnResult = std::function<void(const std::string& name, Report report)>;

  GtestOutput(const std::vector<std::string>& names, OnStart on_start, OnResult on_result);
  void add(std::string_view bytes);
  // The output since the last test began or ended.
  [[nodiscard]] std::string rest() const { return text_.text() + line_; }

 private:
  void take_line(std::string_view line);
  // The name behind a mark, if it is one of ours.
  [[nodiscard]] std::string name_after(std::string_view line, size_t at) const;

  const std::set<std::string, std::less<>> names_;
  const OnStart on_start_;
  const OnResult on_result_;
  std::string line_;
  Output text_;
  std::string current_;
};

// The JSON report that a GoogleTest program writes at its end. It tells the outcome of a test even
// if the test has replaced the standard output.

// Returns the tests that ran, by "Suite.name". Empty if the text is not a report.
[[nodiscard]] std::map<std::string, Report> read_gtest_report(std::string_view text);

class GtestMonitor : public Monitor {
 public:
  // The flags that select the tests of `process` and make the program write its report to
  // `report_path`.
  [[nodiscard]] static std::vector<std::string> words_of(const Process& process,
                                                         const std::string& report_path);

  GtestMonitor(Child child, OnEvent on_event, const Process& process, std::string report_path,
               Instant now);
  ~GtestMonitor() override;

  void end(Ending ending, Instant now) override;

 private:
  void take_output(std::string_view bytes, Instant now) override;

  const Process process_;
  const std::string report_path_;
  GtestOutput lines_;
  std::map<std::string, Report> reports_;
  Instant now_;
};

}  // namespace quorate::runner
