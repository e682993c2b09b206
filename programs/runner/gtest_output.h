// SPDX-License-Identifier: Apache-2.0
// GtestOutput: the lines by which a GoogleTest program says what it does.
//
//   [ RUN      ] Suite.name
//   whatever the test writes
//   [       OK ] Suite.name (12 ms)
//
// A test may write text without a line end in front of a mark, so the marks are found anywhere in a
// line. They count only with the name of a test that was asked for.
#pragma once

#include <functional>
#include <set>
#include <string>
#include <string_view>
#include <vector>

#include "programs/runner/output.h"
#include "programs/runner/plan/test.h"

namespace quorate::runner {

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

}  // namespace quorate::runner
