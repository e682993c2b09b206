// SPDX-License-Identifier: Apache-2.0
// GtestMonitor: a GoogleTest program that runs several tests in one process.
#pragma once

#include <map>
#include <string>
#include <vector>

#include "programs/runner/gtest_output.h"
#include "programs/runner/monitor.h"

namespace quorate::runner {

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
