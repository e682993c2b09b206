// SPDX-License-Identifier: Apache-2.0
// CommandTask: one test that is one process, judged by CTest's rules.
#pragma once

#include <vector>

#include "engine/runner/plan/pattern.h"
#include "engine/runner/task.h"

namespace quorate::runner {

class CommandTask : public Task {
 public:
  CommandTask(Child child, OnEvent on_event, const Work& work, Instant now);

  void end(Ending ending, Instant now) override;

 private:
  void take_output(std::string_view bytes, Instant now) override;

  const Work work_;
  const Instant began_;
  Duration limit_length_;
  Output output_;
  std::vector<Scanner> pass_;
  std::vector<Scanner> fail_;
  std::vector<Scanner> skip_;
  std::vector<Scanner> limit_starts_;
};

}  // namespace quorate::runner
