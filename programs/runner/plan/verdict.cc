// SPDX-License-Identifier: Apache-2.0
#include "programs/runner/plan/verdict.h"

#include <algorithm>
#include <array>
#include <vector>

#include "base/format.h"
#include "base/text.h"
#include "programs/runner/plan/words.h"

namespace quorate::runner {
namespace {

// Linux signal numbers, which are the same on every architecture that we support.
constexpr std::array<std::string_view, 16> kSignals = {
    "",       "SIGHUP",  "SIGINT",  "SIGQUIT", "SIGILL",  "SIGTRAP", "SIGABRT", "SIGBUS",
    "SIGFPE", "SIGKILL", "SIGUSR1", "SIGSEGV", "SIGUSR2", "SIGPIPE", "SIGALRM", "SIGTERM"};

bool has_failed(const VerdictRules& rules, const ProcessExit& process_exit, std::string& reason) {
  if (process_exit.matched_fail_pattern) {
    reason = "the output matches FAIL_REGULAR_EXPRESSION";
    return true;
  }
  if (!rules.pass_patterns.empty()) {
    reason = process_exit.matched_pass_pattern
                 ? ""
                 : "the output does not match PASS_REGULAR_EXPRESSION";
    return !process_exit.matched_pass_pattern;
  }
  reason = process_exit.exit_code == 0 ? "" : describe(process_exit);
  return process_exit.exit_code != 0;
}

// Appends or prepends `value` to a list with the given separator.
void add_to_list(std::string& list, const std::string& value, char separator, bool prepend) {
  if (list.empty()) {
    list = value;
  } else if (prepend) {
    list = value + separator + list;
  } else {
    list += separator + value;
  }
}

// Applies one ENVIRONMENT_MODIFICATION entry: "NAME=operation:value".
void apply_modification(Environment& environment, const Environment& unmodified,
                        const std::string& text) {
  const size_t equals = text.find('=');
  const size_t colon = equals == std::string::npos ? equals : text.find(':', equals);
  if (colon == std::string::npos) {
    return;
  }
  const std::string name = text.substr(0, equals);
  const std::string operation = text.substr(equals + 1, colon - equals - 1);
  const std::string value = text.substr(colon + 1);
  if (operation == "unset") {
    environment.erase(name);
  } else if (operation == "reset") {
    const auto original = unmodified.find(name);
    if (original == unmodified.end()) {
      environment.erase(name);
    } else {
      environment[name] = original->second;
    }
  } else if (operation == "set") {
    environment[name] = value;
  } else if (operation == "string_append") {
    environment[name] += value;
  } else if (operation == "string_prepend") {
    environment[name].insert(0, value);
  } else if (operation.starts_with("path_list_")) {
    add_to_list(environment[name], value, ':', operation.ends_with("_prepend"));
  } else if (operation.starts_with("cmake_list_")) {
    add_to_list(environment[name], value, ';', operation.ends_with("_prepend"));
  }
}

}  // namespace

std::string_view name_of(Outcome outcome) {
  constexpr std::array<std::string_view, kOutcomeCount> kNames = {
      "passed", "skipped", "expected failure", "unexpected pass",
      "failed", "crashed", "timed out",        "lost"};
  return kNames[static_cast<size_t>(outcome)];
}

std::string_view name_of_signal(int number) {
  const auto at = static_cast<size_t>(number);
  if (number > 0 && at < kSignals.size()) {
    return kSignals[at];
  }
  return std::string_view("unknown");
}

uint32_t shell_exit_code(const ProcessExit& process_exit) {
  constexpr int kSignalExitCodeBase = 128;
  return static_cast<uint32_t>(process_exit.signal == 0
                                   ? process_exit.exit_code
                                   : kSignalExitCodeBase + process_exit.signal);
}

std::string describe(const ProcessExit& process_exit) {
  if (process_exit.signal == 0) {
    return str_format("exit code {}", process_exit.exit_code);
  }
  return str_format("signal {} ({})", process_exit.signal, name_of_signal(process_exit.signal));
}

void apply_verdict_rules(const VerdictRules& rules, const ProcessExit& process_exit,
                         AttemptReport& report) {
  if (process_exit.timed_out) {
    report.outcome = Outcome::kTimedOut;
    return;
  }
  if (process_exit.signal != 0) {
    report.outcome = Outcome::kCrashed;
    report.message = describe(process_exit);
    return;
  }
  if (process_exit.matched_skip_pattern ||
      (rules.skip_code >= 0 && rules.skip_code == process_exit.exit_code)) {
    report.outcome = Outcome::kSkipped;
    if (process_exit.matched_skip_pattern) {
      report.message = "the output matches SKIP_REGULAR_EXPRESSION";
    } else {
      report.message = describe(process_exit);
    }
    return;
  }
  std::string reason;
  const bool failed = has_failed(rules, process_exit, reason);
  if (failed == rules.will_fail) {
    report.outcome = Outcome::kPassed;
    return;
  }
  report.outcome = Outcome::kFailed;
  report.message = failed ? reason : "it passed, but WILL_FAIL expects a failure";
}

AttemptReport crash_report(AttemptReport report, const ProcessExit& process_exit,
                           Duration duration) {
  if (process_exit.timed_out) {
    report.outcome = Outcome::kTimedOut;
    // If `report` already has a failure, keep it: it explains why the process did not start.
  } else if (!is_failure(report.outcome)) {
    report.outcome = Outcome::kCrashed;
  }
  report.duration = duration;
  if (report.message.empty()) {
    report.message = "its process ended with " + describe(process_exit);
  }
  return report;
}

Environment environment_of(const LaunchSpec& command, const Environment& inherited) {
  Environment environment = inherited;
  for (const std::string& each : command.environment) {
    const size_t equals = each.find('=');
    environment[each.substr(0, equals)] =
        equals == std::string::npos ? "" : each.substr(equals + 1);
  }
  const Environment unmodified = environment;
  for (const std::string& each : command.environment_modifications) {
    apply_modification(environment, unmodified, each);
  }
  return environment;
}

namespace {

constexpr size_t kDetailLinesMax = 10;
constexpr size_t kMessageBytesMax = 300;
// Keywords that identify a failed assertion in test output, as in "file.cc:12: Failure".
constexpr std::array<std::string_view, 5> kFailureKeywords = {"Failure", "FAILED:", "Assertion ",
                                                              "ERROR:", "error:"};

bool is_digit(char c) { return c >= '0' && c <= '9'; }

// Returns the position just after the source location "file:12" in a line such as "program:
// file:12: Failure", or npos if the line reports no failed check.
size_t find_location_end(std::string_view line) {
  for (const std::string_view marker : kFailureKeywords) {
    const size_t at = line.find(marker);
    if (at == std::string_view::npos) {
      continue;
    }
    // Search backwards from the failure keyword (`marker`) for the line number (":12:"). A function
    // name may come between the line number and the keyword.
    for (size_t colon = line.rfind(':', at); colon != std::string_view::npos && colon > 1;
         colon = line.rfind(':', colon - 1)) {
      size_t digits_begin = colon;
      while (digits_begin > 0 && is_digit(line[digits_begin - 1])) {
        --digits_begin;
      }
      if (digits_begin < colon && digits_begin > 1 && line[digits_begin - 1] == ':') {
        return colon;
      }
    }
  }
  return std::string_view::npos;
}

void parse_location(std::string_view line, size_t end, AttemptReport& report) {
  const size_t space_pos = line.rfind(' ', end);
  report.location = line.substr(space_pos == std::string_view::npos ? 0 : space_pos + 1,
                                end - (space_pos == std::string_view::npos ? 0 : space_pos + 1));
  report.message = trim(line.substr(end + 1));
}

void append(std::string& text, std::string_view part, char separator) {
  if (!text.empty()) {
    text += separator;
  }
  text += part;
}

}  // namespace

void extract_failure_details(AttemptReport& report) {
  if (!report.location.empty() || !report.detail.empty()) {
    return;
  }
  const std::vector<std::string> lines = split_lines(report.output);
  for (size_t at = 0; at < lines.size(); ++at) {
    const size_t end = find_location_end(lines[at]);
    if (end == std::string_view::npos) {
      continue;
    }
    parse_location(lines[at], end, report);
    // GoogleTest prints only "Failure" on this line, and the actual message on the following ones.
    const bool is_gtest = report.message == "Failure";
    if (is_gtest) {
      report.message = "";
    }
    report.detail = lines[at];
    for (size_t next = at + 1; next < std::min(lines.size(), at + kDetailLinesMax); ++next) {
      if (trim(lines[next]).empty() || lines[next].starts_with("[")) {
        break;
      }
      append(report.detail, lines[next], '\n');
      if (is_gtest) {
        append(report.message, trim(lines[next]), ' ');
      }
    }
    report.message.resize(std::min(report.message.size(), kMessageBytesMax));
    return;
  }
  std::vector<std::string_view> last_lines;
  for (size_t at = lines.size(); at > 0 && last_lines.size() < kDetailLinesMax; --at) {
    if (!trim(lines[at - 1]).empty()) {
      last_lines.push_back(lines[at - 1]);
    }
  }
  for (size_t at = last_lines.size(); at > 0; --at) {
    append(report.detail, last_lines[at - 1], '\n');
  }
}

}  // namespace quorate::runner
