// SPDX-License-Identifier: Apache-2.0
#include "programs/runner/monitor.h"

#include <algorithm>

#include "base/format.h"

namespace quorate::runner {
namespace {

// The maximum number of reads from one pipe per iteration of the event loop. A process that writes
// faster than we read must not starve the other processes or delay its own time limit.
constexpr int kReadsPerPollMax = 16;

// Compiles CTest's regular expressions. An invalid one is skipped and so never matches, as in
// CTest. The user was already warned about it when the tests were listed.
std::vector<RegexScanner> compile_scanners(const std::vector<std::string>& texts) {
  std::vector<RegexScanner> scanners;
  for (const std::string& text : texts) {
    Result<StreamingRegex> pattern = StreamingRegex::compile(text);
    if (pattern.ok()) {
      scanners.emplace_back(std::move(*pattern));
    }
  }
  return scanners;
}

void feed(std::vector<RegexScanner>& scanners, std::string_view bytes) {
  for (RegexScanner& each : scanners) {
    each.feed(bytes);
  }
}

bool any_found(std::vector<RegexScanner>& scanners) {
  return std::ranges::any_of(scanners, [](RegexScanner& each) { return each.finish(); });
}

}  // namespace

bool ProcessMonitor::read(Instant now) {
  bool may_have_more = read_messages(now);
  for (const StdStreamKind stream : kStreams) {
    may_have_more = read_output(stream, now) || may_have_more;
  }
  return may_have_more;
}

bool ProcessMonitor::read_output(StdStreamKind stream, Instant now) {
  for (int reads = 0; child_.output_fd(stream) >= 0; ++reads) {
    const auto bytes =
        reads < kReadsPerPollMax ? Child::read(child_.output_fd(stream)) : std::nullopt;
    if (!bytes) {
      return true;
    }
    if (bytes->empty()) {
      child_.close_output(stream);
      continue;
    }
    if (on_output_) {
      on_output_(stream, *bytes);
    }
    if (stream == StdStreamKind::kStdout) {
      handle_output(*bytes, now);
    } else {
      handle_stderr(*bytes, now);
    }
  }
  return false;
}

void ProcessMonitor::handle_timeout(Instant /*now*/) {
  timed_out_ = true;
  deadline_ = Instant::never();
  child_.signal(SIGKILL);
}

SingleTestMonitor::SingleTestMonitor(Child child, OnEvent on_event, const TestProcessSpec& process,
                                     Instant now)
    : ProcessMonitor(std::move(child), std::move(on_event)),
      process_(process),
      started_at_(now),
      time_limit_(process.command.time_limit),
      pass_scanners_(compile_scanners(process.command.rules.pass_patterns)),
      fail_scanners_(compile_scanners(process.command.rules.fail_patterns)),
      skip_scanners_(compile_scanners(process.command.rules.skip_patterns)),
      timeout_restart_scanners_(compile_scanners(process.command.rules.timeout_restart_patterns)) {
  deadline_ = deadline_after(now, time_limit_);
  emit({ProcessEvent::Type::kProcessStarted, process.id, now});
  emit({ProcessEvent::Type::kTestStarted, process.id, now, process.names.front()});
}

void SingleTestMonitor::handle_output(std::string_view bytes, Instant now) {
  output_.add(bytes);
  feed(pass_scanners_, bytes);
  feed(fail_scanners_, bytes);
  feed(skip_scanners_, bytes);
  feed(timeout_restart_scanners_, bytes);
  // CTest's TIMEOUT_AFTER_MATCH: when the output first matches, a new time limit replaces the old.
  if (std::ranges::any_of(timeout_restart_scanners_,
                          [](const RegexScanner& each) { return each.found(); })) {
    timeout_restart_scanners_.clear();
    time_limit_ = process_.command.rules.timeout_after_match;
    deadline_ = deadline_after(now, time_limit_);
  }
}

void SingleTestMonitor::handle_exit(ProcessExit process_exit, Instant now) {
  const std::string error = child_.start_error();
  process_exit.timed_out = timed_out_;
  process_exit.could_not_start = !error.empty();
  process_exit.matched_pass_pattern = any_found(pass_scanners_);
  process_exit.matched_fail_pattern = any_found(fail_scanners_);
  process_exit.matched_skip_pattern = any_found(skip_scanners_);
  ProcessEvent result = {ProcessEvent::Type::kResult, process_.id, now, process_.names.front()};
  AttemptReport& report = result.report;
  report.duration = now - started_at_;
  report.exit_code = shell_exit_code(process_exit);
  report.output = output_.text();
  if (!error.empty()) {
    report.outcome = Outcome::kFailed;
    report.message = str_format("{}{}: {}", kCannotRunPrefix, process_.command.argv.front(), error);
  } else {
    apply_verdict_rules(process_.command.rules, process_exit, report);
    if (timed_out_) {
      report.message = time_limit_message(time_limit_);
    }
  }
  if (output_held_open_ && report.message.empty()) {
    report.message = "the test left a process behind that kept its output pipe open";
  }
  emit(std::move(result));
  emit({ProcessEvent::Type::kProcessExited, process_.id, now, {}, {}, {}, process_exit});
}

std::string time_limit_message(Duration limit) {
  const int64_t millis = limit.millis();
  std::string text = std::to_string(millis / 1'000);
  if (millis % 1'000 != 0) {
    const std::string fraction = std::to_string(1'000 + millis % 1'000).substr(1);
    text += "." + fraction.substr(0, fraction.find_last_not_of('0') + 1);
  }
  return str_format("it did not end within {} s", text);
}

}  // namespace quorate::runner
