// SPDX-License-Identifier: Apache-2.0
#include "programs/runner/plan/verdict.h"

#include <array>

namespace quorate::runner {
namespace {

// The numbers are Linux's, the same on every architecture that we build for.
constexpr std::array<std::string_view, 16> kSignals = {
    "",       "SIGHUP",  "SIGINT",  "SIGQUIT", "SIGILL",  "SIGTRAP", "SIGABRT", "SIGBUS",
    "SIGFPE", "SIGKILL", "SIGUSR1", "SIGSEGV", "SIGUSR2", "SIGPIPE", "SIGALRM", "SIGTERM"};

bool has_failed(const Rules& rules, const Ending& ending, std::string& why) {
  if (ending.found_fail) {
    why = "the output matches FAIL_REGULAR_EXPRESSION";
    return true;
  }
  if (!rules.pass.empty()) {
    why = ending.found_pass ? "" : "the output does not match PASS_REGULAR_EXPRESSION";
    return !ending.found_pass;
  }
  why = ending.exit_code == 0 ? "" : describe(ending);
  return ending.exit_code != 0;
}

// A list whose elements `separator` separates.
void join(std::string& list, const std::string& value, char separator, bool in_front) {
  if (list.empty()) {
    list = value;
  } else if (in_front) {
    list = value + separator + list;
  } else {
    list += separator + value;
  }
}

// "NAME=operation:value"
void modify(Environment& environment, const Environment& unmodified, const std::string& text) {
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
    const auto before = unmodified.find(name);
    if (before == unmodified.end()) {
      environment.erase(name);
    } else {
      environment[name] = before->second;
    }
  } else if (operation == "set") {
    environment[name] = value;
  } else if (operation == "string_append") {
    environment[name] += value;
  } else if (operation == "string_prepend") {
    environment[name].insert(0, value);
  } else if (operation.starts_with("path_list_")) {
    join(environment[name], value, ':', operation.ends_with("_prepend"));
  } else if (operation.starts_with("cmake_list_")) {
    join(environment[name], value, ';', operation.ends_with("_prepend"));
  }
}

}  // namespace

std::string_view name_of(Outcome outcome) {
  constexpr std::array<std::string_view, kOutcomes> kNames = {
      "passed", "skipped", "expected failure", "unexpected pass",
      "failed", "crashed", "timed out",        "lost"};
  return kNames[static_cast<size_t>(outcome)];
}

std::string_view name_of_signal(int number) {
  const auto at = static_cast<size_t>(number);
  return number > 0 && at < kSignals.size() ? kSignals[at] : std::string_view("unknown");
}

uint32_t code_of(const Ending& ending) {
  constexpr int kBySignal = 128;
  return static_cast<uint32_t>(ending.signal == 0 ? ending.exit_code : kBySignal + ending.signal);
}

std::string describe(const Ending& ending) {
  if (ending.signal == 0) {
    return "exit code " + std::to_string(ending.exit_code);
  }
  return "signal " + std::to_string(ending.signal) + " (" +
         std::string(name_of_signal(ending.signal)) + ")";
}

void judge(const Rules& rules, const Ending& ending, Report& report) {
  if (ending.timed_out) {
    report.outcome = Outcome::kTimedOut;
    return;
  }
  if (ending.signal != 0) {
    report.outcome = Outcome::kCrashed;
    report.message = describe(ending);
    return;
  }
  if (ending.found_skip || (rules.skip_code >= 0 && rules.skip_code == ending.exit_code)) {
    report.outcome = Outcome::kSkipped;
    report.message =
        ending.found_skip ? "the output matches SKIP_REGULAR_EXPRESSION" : describe(ending);
    return;
  }
  std::string why;
  const bool failed = has_failed(rules, ending, why);
  if (failed == rules.will_fail) {
    report.outcome = Outcome::kPassed;
    return;
  }
  report.outcome = Outcome::kFailed;
  report.message = failed ? why : "it passed, but WILL_FAIL expects a failure";
}

Report report_of_crash(Report said, const Ending& ending, Duration duration) {
  if (ending.timed_out) {
    said.outcome = Outcome::kTimedOut;
  } else if (!is_failure(said.outcome)) {  // otherwise it never started
    said.outcome = Outcome::kCrashed;
  }
  said.duration = duration;
  if (said.message.empty()) {
    said.message = "its process ended with " + describe(ending);
  }
  return said;
}

Environment environment_of(const Command& command, const Environment& inherited) {
  Environment environment = inherited;
  for (const std::string& each : command.environment) {
    const size_t equals = each.find('=');
    environment[each.substr(0, equals)] =
        equals == std::string::npos ? "" : each.substr(equals + 1);
  }
  const Environment unmodified = environment;
  for (const std::string& each : command.modifications) {
    modify(environment, unmodified, each);
  }
  return environment;
}

}  // namespace quorate::runner
