// SPDX-License-Identifier: Apache-2.0
#include "programs/runner/external_tool_monitor.h"

#include <fcntl.h>
#include <sys/stat.h>

#include <algorithm>
#include <cstdio>
#include <filesystem>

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
  for (std::string& word : child.words) {
    if (process.command.reports == kReportFile && word.ends_with(kReportFile)) {
      word.replace(word.size() - kReportFile.size(), kReportFile.size(), report_path);
    }
  }
  // Remove a stale report, which a killed worker may have left at the same path.
  (void)std::remove(report_path.c_str());
  Files old_reports = find_reports(process, report_path);
  child.errors = adapter->reads_errors ? StderrMode::kWithOutput : StderrMode::kSeparate;
  Result<Child> started = Child::start(child);
  RETURN_IF_ERROR(started);
  std::unique_ptr<ExternalToolMonitor> monitor(
      new ExternalToolMonitor(std::move(*started), std::move(on_event), process, now));
  monitor->is_tool_ = adapter->plan != nullptr;
  monitor->report_path_ = report_path;
  monitor->old_reports_ = std::move(old_reports);
  monitor->reader_ =
      adapter->make_reader({process.file, process.folder, child.words, child.environment,
                            [self = monitor.get()](std::string name, AttemptReport report) {
                              self->take_result(std::move(name), std::move(report));
                            }});
  return std::unique_ptr<ProcessMonitor>(std::move(monitor));
}

ExternalToolMonitor::ExternalToolMonitor(Child child, OnEvent on_event, TestProcessSpec process,
                                         Instant now)
    : ProcessMonitor(std::move(child), std::move(on_event)),
      process_(std::move(process)),
      began_(now),
      now_(now) {
  limit_ = limit_from(now, process_.command.time_limit);
  emit({ProcessEvent::Type::kBegun, process_.id, now});
}

ExternalToolMonitor::~ExternalToolMonitor() { (void)std::remove(report_path_.c_str()); }

ExternalToolMonitor::Files ExternalToolMonitor::find_reports(const TestProcessSpec& process,
                                                             const std::string& report_path) {
  namespace fs = std::filesystem;
  const std::string& pattern = process.command.reports;
  std::vector<std::string> paths;
  if (pattern == kReportFile) {
    paths = std::vector{report_path};
  } else if (pattern.empty()) {
    paths = std::vector<std::string>();
  } else {
    paths = expand_glob(process.own_folder, pattern);
  }
  Files files;
  for (const std::string& each : paths) {
    const fs::path path =
        pattern == kReportFile ? fs::path(each) : fs::path(process.own_folder) / each;
    struct statx facts = {};
    if (statx(AT_FDCWD, path.c_str(), 0, STATX_INO | STATX_BTIME | STATX_CTIME, &facts) == 0) {
      const Result<std::string> text = read_text(path);
      files[path.string()] = {
          {static_cast<int64_t>(facts.stx_ino), facts.stx_btime.tv_sec, facts.stx_btime.tv_nsec},
          {facts.stx_ctime.tv_sec, facts.stx_ctime.tv_nsec},
          text.ok() ? std::hash<std::string>()(*text) : 0};
    }
  }
  return files;
}

void ExternalToolMonitor::take_output(std::string_view bytes, Instant now) {
  now_ = now;
  while (!bytes.empty()) {
    const size_t end = std::min(bytes.find('\n'), bytes.size());
    line_ += bytes.substr(0, std::min(end, kSuiteLineBytesMax - line_.size()));
    if (end < bytes.size()) {
      take_line();
    }
    bytes.remove_prefix(std::min(end + 1, bytes.size()));
  }
}

void ExternalToolMonitor::take_errors(std::string_view bytes, Instant /*now*/) {
  output_.add(bytes);
}

void ExternalToolMonitor::take_line() {
  if (!reader_->take_line(line_, now_)) {
    output_.add(line_ + "\n");
  }
  line_.clear();
}

// Emits the result of one test. If the suite reports a name more than once, later results get the
// suffix " #2", " #3" and so on; otherwise they would be mistaken for retries of the first test.
void ExternalToolMonitor::take_result(std::string name, AttemptReport report) {
  for (const std::string given = name; counts_.contains(name);) {
    name = given + " #" + std::to_string(++counts_[given]);
  }
  counts_[name] = 1;
  emit({ProcessEvent::Type::kResult, process_.id, now_, std::move(name), {}, std::move(report)});
}

// Parses the report files that this command wrote. Stale reports of earlier runs are ignored.
Status ExternalToolMonitor::read_reports() {
  bool has_any = process_.command.reports.empty();
  for (const auto& [path, stamp] : find_reports(process_, report_path_)) {
    const std::string report = "the report " + std::filesystem::path(path).filename().string();
    const auto old = old_reports_.find(path);
    if (old != old_reports_.end() && old->second.identity == stamp.identity &&
        old->second.contents == stamp.contents) {
      if (old->second.changed == stamp.changed) {
        continue;
      }
      return Status(Code::kNotFound,
                    report +
                        " has a new modification time but unchanged contents; if the command "
                        "always writes the same report, make it delete the file first");
    }
    has_any = true;
    const Result<std::string> text = read_text(path);
    const Status status = text.ok() ? reader_->take_report(*text) : text.status();
    if (!status.ok()) {
      return status.saying(report + " is not valid: " + status.message());
    }
  }
  if (!has_any) {
    return Status(Code::kNotFound, "the command has written no new report");
  }
  return Status();
}

void ExternalToolMonitor::end(ProcessExit ending, Instant now) {
  now_ = now;
  if (!line_.empty()) {
    take_line();
  }
  Status status = read_reports();
  if (status.ok()) {
    status = reader_->finish(now);
  }
  ending.timed_out = timed_out_;
  ProcessEvent ended = {ProcessEvent::Type::kEnded, process_.id, now, {}, {}, {}, ending};
  AttemptReport& report = ended.report;
  judge(process_.command.rules, ending, report);
  report.duration = now - began_;
  report.code = code_of(ending);
  report.output = output_.text();
  const std::string error = child_.start_error();
  ended.ending.could_not_start = !error.empty();
  if (!error.empty()) {
    report.message = std::string(kCannotRun) + process_.command.words.front() + ": " + error;
  } else if (timed_out_) {
    report.message = time_limit_message(process_.command.time_limit);
  } else if (!status.ok() && (report.outcome == Outcome::kPassed ||
                              (report.outcome == Outcome::kFailed && !counts_.empty()))) {
    AttemptReport missing = report;
    missing.outcome = Outcome::kFailed;
    missing.message = status.message();
    take_result(process_.file, std::move(missing));
  }
  ended.blames_machine = is_tool_ && counts_.empty() && report.code == kNotFoundCode;
  emit(std::move(ended));
}

}  // namespace quorate::runner
