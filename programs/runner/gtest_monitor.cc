// SPDX-License-Identifier: Apache-2.0
#include "programs/runner/gtest_monitor.h"

#include <algorithm>
#include <cstdio>

#include "programs/runner/found.h"
#include "programs/runner/gtest_report.h"

namespace quorate::runner {
namespace {

// The kernel accepts at most 128 KiB in one argument.
constexpr size_t kArgumentBytesMax = 120 * 1024;
// GoogleTest counts whole milliseconds. A recorded time of zero would mean "unknown".
constexpr Duration kShortest = Duration::micros(100);

std::string flags_path(const std::string& report_path) { return report_path + ".flags"; }

}  // namespace

std::vector<std::string> GtestMonitor::words_of(const Process& process,
                                                const std::string& report_path) {
  std::vector<std::string> words = process.command.words;
  std::string filter = "--gtest_filter=";
  for (const std::string& name : process.names) {
    filter += name + ":";
  }
  filter.pop_back();
  if (filter.size() > kArgumentBytesMax) {
    std::ofstream(flags_path(report_path)) << filter << "\n";
    filter = "--gtest_flagfile=" + flags_path(report_path);
  }
  words.insert(words.end(), {filter, "--gtest_output=json:" + report_path, "--gtest_color=no",
                             "--gtest_also_run_disabled_tests"});
  return words;
}

GtestMonitor::GtestMonitor(Child child, OnEvent on_event, const Process& process,
                           std::string report_path, Instant now)
    : Monitor(std::move(child), std::move(on_event)),
      process_(process),
      report_path_(std::move(report_path)),
      lines_(
          process.names,
          [this](const std::string& name) {
            limit_ = limit_from(now_, process_.command.time_limit);
            emit({Event::Type::kStarted, process_.id, now_, name});
          },
          [this](const std::string& name, Report report) { reports_[name] = std::move(report); }),
      now_(now) {
  limit_ = limit_from(now, process_.command.time_limit);
  emit({Event::Type::kBegun, process_.id, now});
}

GtestMonitor::~GtestMonitor() {
  (void)std::remove(report_path_.c_str());
  (void)std::remove(flags_path(report_path_).c_str());
}

void GtestMonitor::take_output(std::string_view bytes, Instant now) {
  now_ = now;
  lines_.add(bytes);
}

void GtestMonitor::end(Ending ending, Instant now) {
  // The report decides; the lines have the whole output of each test, and the reason of a skip.
  for (auto& [name, report] : read_gtest_report(text_or_nothing(report_path_))) {
    const auto line = reports_.find(name);
    if (line == reports_.end()) {
      reports_.emplace(name, std::move(report));
    } else {
      line->second.outcome = report.outcome;
      line->second.duration = report.duration;
    }
  }
  for (const std::string& name : process_.names) {
    const auto found = reports_.find(name);
    if (found != reports_.end()) {
      found->second.duration = std::max(found->second.duration, kShortest);
      emit({Event::Type::kResult, process_.id, now, name, {}, found->second});
    }
  }
  ending.timed_out = timed_out_;
  Event ended = {Event::Type::kEnded, process_.id, now, {}, {}, {}, ending};
  const std::string error = child_.start_error();
  ended.ending.could_not_start = !error.empty();
  ended.report.output = lines_.rest();
  if (!error.empty()) {
    ended.report.message = std::string(kCannotRun) + process_.command.words.front() + ": " + error;
  } else if (timed_out_) {
    ended.report.message = time_limit_message(process_.command.time_limit);
  }
  emit(std::move(ended));
}

}  // namespace quorate::runner
