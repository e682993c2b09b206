// SPDX-License-Identifier: Apache-2.0
// ProgramTask: a GoogleTest program that runs several tests in one process.
#pragma once

#include <map>
#include <string>
#include <vector>

#include "engine/runner/gtest_output.h"
#include "engine/runner/task.h"

namespace quorate::runner {

class ProgramTask : public Task {
 public:
  // The flags that select the tests of `work` and make the program write its report to
  // `report_path`.
  [[nodiscard]] static std::vector<std::string> words_of(const Work& work,
                                                         const std::string& report_path);

  ProgramTask(Child child, OnEvent on_event, const Work& work, std::string report_path,
              Instant now);
  ~ProgramTask() override;

  void end(Ending ending, Instant now) override;

 private:
  void take_output(std::string_view bytes, Instant now) override;

  const Work work_;
  const std::string report_path_;
  GtestOutput lines_;
  std::map<std::string, Report> reports_;
  Instant now_;
};

}  // namespace quorate::runner
