// SPDX-License-Identifier: Apache-2.0
// SuiteMonitor: a command of another tool that runs many tests. The reader of its adapter finds
// their results; the end of the process is reported as it is.
#pragma once

#include <array>
#include <cstdint>
#include <map>
#include <memory>
#include <string>

#include "programs/runner/adapter/adapter.h"
#include "programs/runner/monitor.h"

namespace quorate::runner {

class SuiteMonitor : public Monitor {
 public:
  // `report_path` is a file that does not exist, for a command that asks for one.
  [[nodiscard]] static Result<std::unique_ptr<Monitor>> start(ChildOptions child,
                                                              const Process& process,
                                                              const std::string& report_path,
                                                              OnEvent on_event, Instant now);
  ~SuiteMonitor() override;

  void end(Ending ending, Instant now) override;

 private:
  // A file at one moment. Its contents alone cannot tell whether it was written again, and its
  // times alone cannot either, since `touch` changes them.
  struct Stamp {
    std::array<int64_t, 3> identity = {};  // the inode, and the time at which it was made
    std::array<int64_t, 2> changed = {};   // no program can set this time back
    size_t contents = 0;                   // a hash
  };
  using Files = std::map<std::string, Stamp>;  // by path

  SuiteMonitor(Child child, OnEvent on_event, Process process, Instant now);

  [[nodiscard]] static Files find_reports(const Process& process, const std::string& report_path);
  void take_output(std::string_view bytes, Instant now) override;
  void take_errors(std::string_view bytes, Instant now) override;
  void take_line();
  void take_result(std::string name, Report report);
  [[nodiscard]] Status read_reports();

  const Process process_;
  const Instant began_;
  Instant now_;
  bool is_tool_ = false;  // the adapter has made the command, not the user
  std::string report_path_;
  Files old_reports_;
  std::unique_ptr<Reader> reader_;
  std::string line_;
  Output output_;                           // without the lines that only the reader needs
  std::map<std::string, uint32_t> counts_;  // of results, by name
};

}  // namespace quorate::runner
