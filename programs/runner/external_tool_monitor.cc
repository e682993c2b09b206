// SPDX-License-Identifier: Apache-2.0
#include "programs/runner/external_tool_monitor.h"

#include <fcntl.h>
#include <sys/stat.h>

#include <algorithm>
#include <cstdio>
#include <filesystem>

#include "base/format.h"
#include "programs/runner/glob.h"

namespace quorate::runner {
namespace {

// Output lines are truncated to this length.
constexpr size_t kSuiteLineBytesMax = 1024 * 1024;
constexpr uint32_t kNotFoundCode = 127;  // as in shells

}  // namespace

Result<std::unique_ptr<ProcessMonitor>> ExternalToolMonitor::start(ChildOptions child,
                                                                   const TestProcessSpec& process,
                                                                   const std::string& report_path,
                                                                   OnEvent on_event, Instant now) {
  const ToolAdapter* const adapter = find_adapter(process.command.adapter);
  if (adapter == nullptr) {
    return Status(Code::kInvalidArgument,
                  "this version of Quorate does not support the test tool or format " +
                      process.command.adapter);
  }
  for (std::string& arg : child.argv) {
    if (process.command.report_glob == kReportFile && arg.ends_with(kReportFile)) {
      arg.replace(arg.size() - kReportFile.size(), kReportFile.size(), report_path);
    }
  }
  // Remove a stale report, which a killed worker may have left at the same path.
  (void)std::remove(report_path.c_str());
  FingerprintsByPath old_reports = find_reports(process, report_path);
  child.stderr_mode = adapter->reads_stderr ? StderrMode::kWithOutput : StderrMode::kSeparate;
  Result<Child> started = Child::start(child);
  RETURN_IF_ERROR(started);
  std::unique_ptr<ExternalToolMonitor> monitor(
      new ExternalToolMonitor(std::move(*started), std::move(on_event), process, now));
  monitor->is_adapter_command_ = adapter->plan != nullptr || adapter == &kPytestAdapter;
  monitor->report_path_ = report_path;
  monitor->old_reports_ = std::move(old_reports);
  monitor->reader_ =
      adapter->make_reader({process.file, process.folder, child.argv, child.environment,
                            [self = monitor.get()](std::string name, AttemptReport report) {
                              self->handle_result(std::move(name), std::move(report));
                            }});
  return std::unique_ptr<ProcessMonitor>(std::move(monitor));
}

ExternalToolMonitor::ExternalToolMonitor(Child child, OnEvent on_event, TestProcessSpec process,
                                         Instant now)
    : ProcessMonitor(std::move(child), std::move(on_event)),
      process_(std::move(process)),
      started_at_(now),
      now_(now) {
  deadline_ = deadline_after(now, process_.command.time_limit);
  emit({ProcessEvent::Type::kProcessStarted, process_.id, now});
}

ExternalToolMonitor::~ExternalToolMonitor() { (void)std::remove(report_path_.c_str()); }

ExternalToolMonitor::FingerprintsByPath ExternalToolMonitor::find_reports(
    const TestProcessSpec& process, const std::string& report_path) {
  namespace fs = std::filesystem;
  const std::string& pattern = process.command.report_glob;
  std::vector<std::string> paths;
  if (pattern == kReportFile) {
    paths = std::vector{report_path};
  } else if (pattern.empty()) {
    paths = std::vector<std::string>();
  } else {
    paths = expand_glob(process.host_folder, pattern);
  }
  FingerprintsByPath files;
  for (const std::string& each : paths) {
    const fs::path path =
        pattern == kReportFile ? fs::path(each) : fs::path(process.host_folder) / each;
    struct statx file_stat = {};
    if (statx(AT_FDCWD, path.c_str(), 0, STATX_INO | STATX_BTIME | STATX_CTIME, &file_stat) == 0) {
      const Result<std::string> text = read_text_file(path);
      files[path.string()] = {{static_cast<int64_t>(file_stat.stx_ino), file_stat.stx_btime.tv_sec,
                               file_stat.stx_btime.tv_nsec},
                              {file_stat.stx_ctime.tv_sec, file_stat.stx_ctime.tv_nsec},
                              text.ok() ? std::hash<std::string>()(*text) : 0};
    }
  }
  return files;
}

void ExternalToolMonitor::handle_output(std::string_view bytes, Instant now) {
  now_ = now;
  while (!bytes.empty()) {
    const size_t end = std::min(bytes.find('\n'), bytes.size());
    line_ += bytes.substr(0, std::min(end, kSuiteLineBytesMax - line_.size()));
    if (end < bytes.size()) {
      handle_line();
    }
    bytes.remove_prefix(std::min(end + 1, bytes.size()));
  }
}

void ExternalToolMonitor::handle_stderr(std::string_view bytes, Instant /*now*/) {
  output_.add(bytes);
}

void ExternalToolMonitor::handle_line() {
  if (!reader_->parse_line(line_, now_)) {
    output_.add(line_ + "\n");
  }
  line_.clear();
}

// Emits the result of one test. If the suite reports a name more than once, later results get the
// suffix " #2", " #3" and so on; otherwise they would be mistaken for retries of the first test.
void ExternalToolMonitor::handle_result(std::string name, AttemptReport report) {
  for (const std::string base_name = name; results_per_name_.contains(name);) {
    name = str_format("{} #{}", base_name, ++results_per_name_[base_name]);
  }
  results_per_name_[name] = 1;
  emit({ProcessEvent::Type::kResult, process_.id, now_, std::move(name), {}, std::move(report)});
}

// Parses the report files that this command wrote. Stale reports of earlier runs are ignored.
Status ExternalToolMonitor::read_reports() {
  bool has_new_report = process_.command.report_glob.empty();
  for (const auto& [path, fingerprint] : find_reports(process_, report_path_)) {
    const std::string report_label =
        "the report " + std::filesystem::path(path).filename().string();
    const auto old = old_reports_.find(path);
    if (old != old_reports_.end() && old->second.identity == fingerprint.identity &&
        old->second.content_hash == fingerprint.content_hash) {
      if (old->second.ctime == fingerprint.ctime) {
        continue;
      }
      return Status(Code::kNotFound,
                    report_label +
                        " has a new modification time but unchanged contents; if the command "
                        "always writes the same report, make it delete the file first");
    }
    has_new_report = true;
    const Result<std::string> text = read_text_file(path);
    const Status status = text.ok() ? reader_->parse_report(*text) : text.status();
    if (!status.ok()) {
      return status.with_message(str_format("{} is not valid: {}", report_label, status.message()));
    }
  }
  if (!has_new_report) {
    return Status(Code::kNotFound, "the command has written no new report");
  }
  return Status();
}

void ExternalToolMonitor::handle_exit(ProcessExit process_exit, Instant now) {
  now_ = now;
  if (!line_.empty()) {
    handle_line();
  }
  Status status = read_reports();
  if (status.ok()) {
    status = reader_->finish(now);
  }
  process_exit.timed_out = timed_out_;
  ProcessEvent exit_event = {
      ProcessEvent::Type::kProcessExited, process_.id, now, {}, {}, {}, process_exit};
  AttemptReport& report = exit_event.report;
  apply_verdict_rules(process_.command.rules, process_exit, report);
  report.duration = now - started_at_;
  report.exit_code = shell_exit_code(process_exit);
  report.output = output_.text();
  const std::string error = child_.start_error();
  exit_event.process_exit.could_not_start = !error.empty();
  if (!error.empty()) {
    report.message = str_format("{}{}: {}", kCannotRunPrefix, process_.command.argv.front(), error);
  } else if (timed_out_) {
    report.message = time_limit_message(process_.command.time_limit);
  } else if (!status.ok() && (report.outcome == Outcome::kPassed ||
                              (report.outcome == Outcome::kFailed && !results_per_name_.empty()))) {
    AttemptReport report_failure = report;
    report_failure.outcome = Outcome::kFailed;
    report_failure.message = status.message();
    handle_result(process_.file, std::move(report_failure));
  }
  exit_event.is_machine_error =
      is_adapter_command_ && results_per_name_.empty() && report.exit_code == kNotFoundCode;
  emit(std::move(exit_event));
}

}  // namespace quorate::runner
