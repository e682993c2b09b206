// SPDX-License-Identifier: Apache-2.0
#include "programs/runner/gtest_monitor.h"

#include <boost/json/parse.hpp>

#include <algorithm>
#include <array>
#include <charconv>
#include <cstdio>
#include <cstdlib>
#include <utility>

#include "base/format.h"
#include "programs/runner/discovered_tests.h"
#include "programs/runner/fields.h"

namespace quorate::runner {
namespace {

constexpr std::string_view kRunMarker = "[ RUN      ] ";
constexpr std::array<std::pair<std::string_view, Outcome>, 3> kResultMarkers = {{
    {"[       OK ] ", Outcome::kPassed},
    {"[  FAILED  ] ", Outcome::kFailed},
    {"[  SKIPPED ] ", Outcome::kSkipped},
}};
// An unfinished line longer than this is treated as test output and is not searched for
// GoogleTest's progress markers. That bounds the size of the line buffer.
constexpr size_t kLineBytesMax = 64 * 1024;

// Parses the "(12 ms)" at the end of a line.
Duration parse_duration_suffix(std::string_view line) {
  const size_t paren_pos = line.rfind(" (");
  int64_t millis = 0;
  if (paren_pos != std::string_view::npos) {
    (void)std::from_chars(line.data() + paren_pos + 2, line.data() + line.size(), millis);
  }
  return Duration::millis(millis);
}

}  // namespace

GtestOutputParser::GtestOutputParser(const std::vector<std::string>& names, OnStart on_start,
                                     OnResult on_result)
    : names_(names.begin(), names.end()),
      on_start_(std::move(on_start)),
      on_result_(std::move(on_result)) {}

void GtestOutputParser::feed(std::string_view bytes) {
  while (!bytes.empty()) {
    const size_t end = bytes.find('\n');
    line_ += bytes.substr(0, end);
    bytes.remove_prefix(end == std::string_view::npos ? bytes.size() : end + 1);
    if (end != std::string_view::npos) {
      parse_line(line_);
      line_.clear();
    } else if (line_.size() > kLineBytesMax) {
      output_.add(line_);
      line_.clear();
    }
  }
}

std::string GtestOutputParser::test_name_at(std::string_view line, size_t at) const {
  const std::string_view rest = line.substr(at);
  const std::string_view name = rest.substr(0, rest.find_first_of(" ,\r"));
  if (!names_.contains(name)) {
    return "";
  }
  return std::string(name);
}

void GtestOutputParser::parse_line(std::string_view line) {
  const size_t run_marker_pos = line.find(kRunMarker);
  std::string started_test;
  if (run_marker_pos != std::string_view::npos) {
    started_test = test_name_at(line, run_marker_pos + kRunMarker.size());
  }
  if (!started_test.empty()) {
    current_test_ = started_test;
    output_.clear();
    on_start_(current_test_);
    return;
  }
  for (const auto& [marker, outcome] : kResultMarkers) {
    const size_t at = current_test_.empty() ? std::string_view::npos : line.find(marker);
    if (at == std::string_view::npos || test_name_at(line, at + marker.size()) != current_test_) {
      continue;
    }
    output_.add(line.substr(0, at));
    AttemptReport report;
    report.outcome = outcome;
    report.duration = parse_duration_suffix(line);
    report.output = output_.text();
    output_.clear();
    on_result_(std::exchange(current_test_, {}), std::move(report));
    return;
  }
  output_.add(line);
  output_.add("\n");
}

namespace json = boost::json;

namespace {

AttemptReport report_of(const json::object& test) {
  AttemptReport report;
  // The field has the form "0.012s"; strtod() stops at the unit.
  report.duration = from_seconds(std::strtod(text_of(test, "time").c_str(), nullptr));
  if (text_of(test, "result") == "SKIPPED") {
    report.outcome = Outcome::kSkipped;
  }
  for (const json::value& each : array_of(test, "failures")) {
    report.outcome = Outcome::kFailed;
    if (const json::object* failure = each.if_object()) {
      report.output += text_of(*failure, "failure") + "\n";
    }
  }
  return report;
}

}  // namespace

std::map<std::string, AttemptReport> read_gtest_report(std::string_view text) {
  std::map<std::string, AttemptReport> reports;
  boost::system::error_code error;
  const json::value document = json::parse({text.data(), text.size()}, error);
  if (error || !document.is_object()) {
    return reports;
  }
  for (const json::value& each : array_of(document.get_object(), "testsuites")) {
    const json::object suite = each.is_object() ? each.get_object() : json::object();
    for (const json::value& test : array_of(suite, "testsuite")) {
      if (test.is_object() && text_of(test.get_object(), "status") == "RUN") {
        reports[text_of(suite, "name") + "." + text_of(test.get_object(), "name")] =
            report_of(test.get_object());
      }
    }
  }
  return reports;
}

namespace {

// Linux accepts at most 128 KiB in one argument. A filter longer than this goes into a flag file.
constexpr size_t kArgumentBytesMax = 120 * 1024;
// The minimum duration recorded for a test. GoogleTest reports 0 ms for a fast test, but the
// scheduler treats a duration of zero as "unknown".
constexpr Duration kTestDurationMin = Duration::micros(100);

std::string flag_file_path(const std::string& report_path) { return report_path + ".flags"; }

}  // namespace

std::vector<std::string> GtestMonitor::command_line_for(const TestProcessSpec& process,
                                                        const std::string& report_path) {
  std::vector<std::string> argv = process.command.argv;
  std::string filter = "--gtest_filter=";
  for (const std::string& name : process.names) {
    filter += name + ":";
  }
  filter.pop_back();
  if (filter.size() > kArgumentBytesMax) {
    std::ofstream(flag_file_path(report_path)) << filter << "\n";
    filter = "--gtest_flagfile=" + flag_file_path(report_path);
  }
  argv.insert(argv.end(), {filter, "--gtest_output=json:" + report_path, "--gtest_color=no",
                           "--gtest_also_run_disabled_tests"});
  return argv;
}

GtestMonitor::GtestMonitor(Child child, OnEvent on_event, const TestProcessSpec& process,
                           std::string report_path, Instant now)
    : ProcessMonitor(std::move(child), std::move(on_event)),
      process_(process),
      report_path_(std::move(report_path)),
      parser_(
          process.names,
          [this](const std::string& name) {
            deadline_ = deadline_after(now_, process_.command.time_limit);
            emit({ProcessEvent::Type::kTestStarted, process_.id, now_, name});
          },
          [this](const std::string& name, AttemptReport report) {
            reports_[name] = std::move(report);
          }),
      now_(now) {
  deadline_ = deadline_after(now, process_.command.time_limit);
  emit({ProcessEvent::Type::kProcessStarted, process_.id, now});
}

GtestMonitor::~GtestMonitor() {
  (void)std::remove(report_path_.c_str());
  (void)std::remove(flag_file_path(report_path_).c_str());
}

void GtestMonitor::handle_output(std::string_view bytes, Instant now) {
  now_ = now;
  parser_.feed(bytes);
}

void GtestMonitor::handle_exit(ProcessExit process_exit, Instant now) {
  // The JSON report is authoritative for outcomes. The progress lines supply each test's output and
  // the reason for a skip.
  for (auto& [name, report] : read_gtest_report(read_file_or_empty(report_path_))) {
    const auto parsed_report = reports_.find(name);
    if (parsed_report == reports_.end()) {
      reports_.emplace(name, std::move(report));
    } else {
      parsed_report->second.outcome = report.outcome;
      parsed_report->second.duration = report.duration;
    }
  }
  for (const std::string& name : process_.names) {
    const auto found = reports_.find(name);
    if (found != reports_.end()) {
      found->second.duration = std::max(found->second.duration, kTestDurationMin);
      emit({ProcessEvent::Type::kResult, process_.id, now, name, {}, found->second});
    }
  }
  process_exit.timed_out = timed_out_;
  ProcessEvent exit_event = {
      ProcessEvent::Type::kProcessExited, process_.id, now, {}, {}, {}, process_exit};
  const std::string error = child_.start_error();
  exit_event.process_exit.could_not_start = !error.empty();
  exit_event.report.output = parser_.pending_output();
  if (!error.empty()) {
    exit_event.report.message =
        str_format("{}{}: {}", kCannotRunPrefix, process_.command.argv.front(), error);
  } else if (timed_out_) {
    exit_event.report.message = time_limit_message(process_.command.time_limit);
  }
  emit(std::move(exit_event));
}

}  // namespace quorate::runner
