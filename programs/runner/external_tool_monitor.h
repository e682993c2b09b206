// SPDX-License-Identifier: Apache-2.0
// ExternalToolMonitor: monitors an external test tool that runs many tests in one command. A
// ReportReader for that tool extracts the result of each test. The command's exit status is
// reported separately.
#pragma once

#include <array>
#include <cstdint>
#include <map>
#include <memory>
#include <string>

#include "programs/runner/adapter/adapter.h"
#include "programs/runner/monitor.h"

namespace quorate::runner {

class ExternalToolMonitor : public ProcessMonitor {
 public:
  // Starts the command. If its arguments contain the placeholder kReportFile, the temporary path
  // `report_path` replaces it.
  [[nodiscard]] static Result<std::unique_ptr<ProcessMonitor>> start(ChildOptions child,
                                                                     const TestProcessSpec& process,
                                                                     const std::string& report_path,
                                                                     OnEvent on_event, Instant now);
  ~ExternalToolMonitor() override;

  void handle_exit(ProcessExit process_exit, Instant now) override;

 private:
  // A fingerprint of a report file, taken before and after the command to detect whether the
  // command wrote the file. The contents alone are not enough, because a new report may equal the
  // old one. Timestamps alone are not enough, because `touch` changes them.
  struct FileFingerprint {
    std::array<int64_t, 3> identity = {};  // inode number and birth time
    std::array<int64_t, 2> ctime = {};     // ctime, which programs cannot set
    size_t content_hash = 0;               // a hash
  };
  using FingerprintsByPath = std::map<std::string, FileFingerprint>;  // by path

  ExternalToolMonitor(Child child, OnEvent on_event, TestProcessSpec process, Instant now);

  [[nodiscard]] static FingerprintsByPath find_reports(const TestProcessSpec& process,
                                                       const std::string& report_path);
  void handle_output(std::string_view bytes, Instant now) override;
  void handle_stderr(std::string_view bytes, Instant now) override;
  void handle_line();
  void handle_result(std::string name, AttemptReport report);
  [[nodiscard]] Status read_reports();

  const TestProcessSpec process_;
  const Instant started_at_;
  Instant now_;
  bool is_adapter_command_ = false;  // Quorate built the command, not the user
  std::string report_path_;
  FingerprintsByPath old_reports_;
  std::unique_ptr<ReportReader> reader_;
  std::string line_;
  // The command's output, except for the machine-readable lines that reader_ has consumed.
  TruncatedOutput output_;
  std::map<std::string, uint32_t> results_per_name_;  // number of results per name
};

}  // namespace quorate::runner
