// SPDX-License-Identifier: Apache-2.0
#include "programs/runner/plan/screen.h"

#include <algorithm>
#include <map>

#include "base/format.h"
#include "programs/runner/plan/words.h"

namespace quorate::runner {
namespace {

constexpr size_t kLabelWidth = 9;
constexpr size_t kNarrowTerminalWidth = 60;  // narrower terminals do not list the running tests
constexpr size_t kWidthMax = 110;
constexpr size_t kBarWidth = 40;
constexpr size_t kNarrowBarWidth = 15;
constexpr size_t kTimeWidth = 12;
constexpr size_t kDetailedFailuresMax = 20;
constexpr size_t kListedFailuresMax = 100;
constexpr size_t kRunningMax = 8;
constexpr size_t kWorkersMax = 16;
constexpr size_t kWorkerWidthMax = 20;
constexpr size_t kBusySlotsColumnWidth = 11;
// The elapsed time of a running test is shown only after this long.
constexpr Duration kShownElapsedMin = Duration::seconds(1);
// The estimated remaining time is hidden if it is shorter than this, to avoid "0.00 s left".
constexpr Duration kShownEstimateMin = Duration::millis(50);

std::string_view outcome_label(Outcome outcome) {
  if (outcome == Outcome::kCrashed) {
    return "CRASH";
  }
  if (outcome == Outcome::kTimedOut) {
    return "TIMEOUT";
  }
  return "FAIL";
}

// Returns the location and the message of a failure, such as "test_a.py:12: assert 1 == 2".
std::string failure_reason(const AttemptReport& report) {
  std::string text = report.location;
  if (!text.empty() && !report.message.empty()) {
    text += ": ";
  }
  return strip_control_codes(text + report.message);
}

std::string padded(std::string text, size_t width) {
  const size_t text_width = width_of(text);
  return text + std::string(text_width < width ? width - text_width : 0, ' ');
}

std::string padded_left(const std::string& text, size_t width) {
  const size_t text_width = width_of(text);
  return std::string(text_width < width ? width - text_width : 0, ' ') + text;
}

std::string indented(std::string_view text, size_t columns) {
  std::string result;
  for (const std::string& line : split_lines(strip_control_codes(text))) {
    result += str_format("{}{}\n", std::string(columns, ' '), line);
  }
  return result;
}

std::string format_file_count(const RunProgressView& run) {
  return humanize(run.file_count(), run.has_suites() ? "command" : "file");
}

}  // namespace

void ScreenFormatter::resize(size_t width, size_t height) {
  tty_.width = width;
  tty_.height = height;
}

std::string ScreenFormatter::colourize(std::string_view text, Colour colour) const {
  if (!tty_.has_colours) {
    return std::string(text);
  }
  return "\x1b[" + std::to_string(static_cast<int>(colour)) + "m" + std::string(text) + "\x1b[0m";
}

std::string ScreenFormatter::label(std::string_view label_text, Colour colour) const {
  return colourize(label_text, colour) + std::string(kLabelWidth - label_text.size(), ' ');
}

std::string ScreenFormatter::opening_line() const {
  std::string text = tty_.is_terminal ? "" : "quorate: ";
  if (run_.planned_tests() == 0) {
    text += format_file_count(run_);
  } else {
    text += humanize(run_.planned_tests(), "test");
  }
  const size_t workers = run_.workers().size();
  if (workers == 0) {
    text += str_format(", {} on this host", humanize(run_.slots(), "slot"));
  } else {
    text += str_format(", {} with {}", humanize(workers, "worker"), humanize(run_.slots(), "slot"));
  }
  const Duration expected = run_.expected_duration() / std::max(run_.slots(), 1U);
  return str_format("{}{}\n", text, expected == Duration() ? "" : ", about " + humanize(expected));
}

std::string ScreenFormatter::flaky_reason(const TestResultRecord& record) const {
  const Attempt& first = record.attempts.front();
  const std::string reason = failure_reason(first.report);
  std::string text;
  if (first.worker.empty()) {
    text = str_format("passed on attempt {}", record.attempts.size());
  } else {
    text = str_format("failed on {}, passed on {}", first.worker, record.attempts.back().worker);
  }
  return text + (reason.empty() ? "" : "; before: " + reason);
}

std::string ScreenFormatter::lost_worker_line(const std::string& worker, size_t tests) const {
  const std::string text =
      str_format("{} does not respond. {} elsewhere.\n", strip_control_codes(worker),
                 tests == 1 ? "Its test runs" : str_format("Its {} tests run", humanize(tests)));
  if (tty_.is_terminal) {
    return label("LOST", Colour::kYellow) + text;
  }
  return "LOST " + text;
}

std::string ScreenFormatter::update_text(RecordId test) const {
  const TestResultRecord& record = run_.ledger().records()[test];
  const AttemptReport& report =
      record.is_flaky() ? record.attempts.front().report : record.attempts.back().report;
  const std::string_view label_text = record.is_flaky() ? "FLAKY" : outcome_label(report.outcome);
  const Colour colour = record.is_flaky() ? Colour::kYellow : Colour::kRed;
  const std::string reason = record.is_flaky() ? flaky_reason(record) : failure_reason(report);
  const std::string name = strip_control_codes(record.name);
  if (!tty_.is_terminal) {
    std::string text = str_format("{} {} ({}", label_text, name, humanize(report.duration));
    if (!record.attempts.back().worker.empty()) {
      text += " on " + record.attempts.back().worker;
    }
    if (record.attempts.size() > 1) {
      text += str_format(", attempt {}", record.attempts.size());
    }
    text += ")\n" + indented(reason, 4);
    if (record.is_flaky()) {
      return text;
    }
    return text + indented(report.output, 4);
  }
  const size_t width = std::min(tty_.width, kWidthMax);
  if (width < kNarrowTerminalWidth) {
    return str_format("{}{}\n", label(label_text, colour),
                      truncate_begin(name, width - std::min(width, kLabelWidth)));
  }
  const size_t available_width = width - kLabelWidth - kTimeWidth;
  std::string text =
      str_format("{}{}{}\n", label(label_text, colour), padded(name, available_width),
                 colourize(padded_left(humanize(report.duration), kTimeWidth), Colour::kGrey));
  if (!reason.empty()) {
    text += str_format("{}{}\n", std::string(kLabelWidth, ' '),
                       truncate_end(reason, width - kLabelWidth));
  }
  return text;
}

std::string ScreenFormatter::time_left(Instant now) const {
  const Duration left = run_.expected_remaining(now) / std::max(run_.slots(), 1U);
  if (run_.expected_duration() == Duration() || left < kShownEstimateMin) {
    return "";
  }
  return humanize(left) + " left";
}

// Returns the progress bar. RunProgressView is measured in expected running time if durations from
// earlier runs are known, and otherwise by the number of finished tests or files.
std::string ScreenFormatter::progress_bar(Instant now) const {
  const size_t width = tty_.width < kNarrowTerminalWidth ? kNarrowBarWidth : kBarWidth;
  const int64_t expected = run_.expected_duration().nanos();
  size_t filled = 0;
  if (expected > 0) {
    const int64_t done =
        std::clamp<int64_t>(expected - run_.expected_remaining(now).nanos(), 0, expected);
    filled =
        static_cast<size_t>(done / std::max<int64_t>(1, expected / static_cast<int64_t>(width)));
  } else {
    const bool by_files = run_.planned_tests() == 0;
    const size_t total = by_files ? run_.file_count() : run_.planned_tests();
    const size_t done = by_files ? run_.files_done() : run_.ledger().done_count();
    filled = done * width / std::max<size_t>(1, total);
  }
  filled = std::min(filled, width);
  std::string filled_cells;
  std::string empty_cells;
  for (size_t at = 0; at < width; ++at) {
    (at < filled ? filled_cells : empty_cells) += at < filled ? "━" : "─";
  }
  return colourize(filled_cells, Colour::kGreen) + colourize(empty_cells, Colour::kGrey);
}

std::string ScreenFormatter::running_line(const RunningTest& running, Instant now) const {
  const Duration elapsed = now - running.started_at;
  const size_t width = std::min(tty_.width, kWidthMax);
  const std::string slot = padded_left(std::to_string(running.slot + 1), 3) + "  ";
  const size_t available_width = width - slot.size() - kTimeWidth;
  const std::string name = truncate_begin(strip_control_codes(running.name), available_width);
  if (elapsed < kShownElapsedMin) {
    return slot + name;
  }
  return slot + padded(name, available_width) +
         colourize(padded_left(humanize(elapsed), kTimeWidth), Colour::kGrey);
}

// Returns one line for each of up to `workers_max` workers, with its load and its longest-running
// test.
std::string ScreenFormatter::worker_lines(Instant now, size_t workers_max) const {
  std::map<std::string, const RunningTest*> oldest_test_by_worker;
  const std::vector<RunningTest> running_tests = run_.running();
  for (const RunningTest& each : running_tests) {
    const RunningTest*& oldest_test = oldest_test_by_worker[each.worker];
    if (oldest_test == nullptr || each.started_at < oldest_test->started_at) {
      oldest_test = &each;
    }
  }
  size_t name_width = 0;
  const std::vector<WorkerState> workers = run_.workers();
  for (const WorkerState& worker : workers) {
    name_width = std::max(name_width, std::min(kWorkerWidthMax, width_of(worker.name)));
  }
  const size_t width = std::min(tty_.width, kWidthMax);
  std::string text;
  for (size_t at = 0; at < std::min(workers_max, workers.size()); ++at) {
    const WorkerState& worker = workers[at];
    text +=
        "\n  " + padded(truncate_end(strip_control_codes(worker.name), name_width), name_width + 2);
    if (worker.is_lost) {
      text += str_format("{}{} ago", padded("lost", kBusySlotsColumnWidth),
                         humanize(now - worker.lost_at));
      continue;
    }
    const std::string busy = str_format("{} of {}", worker.busy_slots, worker.slots);
    const auto found = oldest_test_by_worker.find(worker.name);
    text += found == oldest_test_by_worker.end() ? busy : padded(busy, kBusySlotsColumnWidth);
    if (found == oldest_test_by_worker.end()) {
      continue;
    }
    const size_t available_width =
        width - std::min(width, name_width + 4 + kBusySlotsColumnWidth + kTimeWidth);
    const Duration elapsed = now - found->second->started_at;
    const std::string name =
        truncate_begin(strip_control_codes(found->second->name), available_width);
    if (elapsed < kShownElapsedMin) {
      text += name;
    } else {
      text += padded(name, available_width) +
              colourize(padded_left(humanize(elapsed), kTimeWidth), Colour::kGrey);
    }
  }
  return text;
}

std::string ScreenFormatter::status_area(Instant now) const {
  const TestLedger& ledger = run_.ledger();
  const bool is_narrow = tty_.width < kNarrowTerminalWidth;
  const std::string separator = is_narrow ? "  " : ", ";
  std::string text = progress_bar(now) + "  ";
  if (run_.planned_tests() == 0) {
    text += str_format("{} of {}{}{}", run_.files_done(), format_file_count(run_), separator,
                       humanize(ledger.records().size(), "test"));
  } else {
    text +=
        humanize(ledger.done_count()) + (is_narrow ? "/" : " of ") + humanize(run_.planned_tests());
  }
  if (ledger.failures() > 0) {
    text += str_format("{}{} failed", separator, humanize(ledger.failures()));
  }
  const std::string left = time_left(now);
  if (!left.empty()) {
    text += separator + left;
  }
  if (is_narrow) {
    return text;
  }
  const size_t available_rows = tty_.height > 6 ? tty_.height - 6 : 1;
  if (!run_.workers().empty()) {
    return text + worker_lines(now, std::min(kWorkersMax, available_rows));
  }
  std::vector<RunningTest> running = run_.running();
  const size_t rows_max = std::min(kRunningMax, available_rows);
  if (running.size() > rows_max) {  // not all fit, so show the tests that have been running longest
    std::sort(running.begin(), running.end(), [](const RunningTest& a, const RunningTest& b) {
      return a.started_at < b.started_at;
    });
    running.resize(rows_max);
  }
  for (const RunningTest& each : running) {
    text += "\n" + running_line(each, now);
  }
  return text;
}

std::string ScreenFormatter::progress_line(Instant now) const {
  const TestLedger& ledger = run_.ledger();
  std::string text = str_format(
      "quorate: after {}: {}{} done", humanize(now - started_at_), humanize(ledger.done_count()),
      run_.planned_tests() == 0 ? "" : " of " + humanize(run_.planned_tests()));
  if (ledger.failures() > 0) {
    text += str_format(", {} failed", humanize(ledger.failures()));
  }
  const std::string left = time_left(now);
  return str_format("{}{}\n", text, left.empty() ? "" : ", about " + left);
}

std::string format_counts(const TestLedger& ledger) {
  const size_t flaky = static_cast<size_t>(std::ranges::count_if(
      ledger.records(), [](const TestResultRecord& record) { return record.is_flaky(); }));
  const size_t expected_failures = ledger.count(Outcome::kExpectedFailure);
  const size_t unexpected_passes = ledger.count(Outcome::kUnexpectedPass);
  const std::pair<size_t, std::string> parts[] = {
      {ledger.failures(), "failed"},
      {ledger.count(Outcome::kPassed), "passed"},
      {flaky, "of them flaky"},
      {ledger.count(Outcome::kSkipped), "skipped"},
      {expected_failures, expected_failures == 1 ? "expected failure" : "expected failures"},
      {unexpected_passes, unexpected_passes == 1 ? "unexpected pass" : "unexpected passes"}};
  std::string text;
  for (const auto& [count, word] : parts) {
    if (count > 0) {
      if (!text.empty()) {
        text += ", ";
      }
      text += str_format("{} {}", humanize(count), word);
    }
  }
  return text.empty() ? "no test ran" : text;
}

std::string ScreenFormatter::failures_section() const {
  std::string text;
  size_t shown = 0;
  for (const TestResultRecord& record : run_.ledger().records()) {
    if (!record.has_failed() || ++shown > kListedFailuresMax) {
      continue;
    }
    text += str_format("{}{}\n", label("FAILED", Colour::kRed), strip_control_codes(record.name));
    if (tty_.is_terminal && shown <= kDetailedFailuresMax) {
      text += indented(record.report().detail, kLabelWidth);
    }
  }
  if (shown > kListedFailuresMax) {
    text += str_format("{}and {} more: quorate test results --failed\n",
                       std::string(kLabelWidth, ' '), humanize(shown - kListedFailuresMax));
  }
  return text;
}

std::string ScreenFormatter::flaky_section() const {
  std::string text;
  for (const TestResultRecord& record : run_.ledger().records()) {
    if (record.is_flaky()) {
      text +=
          str_format("{}{}\n", label("flaky", Colour::kYellow), strip_control_codes(record.name));
    }
  }
  return text;
}

std::string ScreenFormatter::slowest_section() const {
  const TestResultRecord* slowest = nullptr;
  for (const TestResultRecord& record : run_.ledger().records()) {
    const bool is_slower = record.is_done && (slowest == nullptr || record.report().duration >
                                                                        slowest->report().duration);
    if (is_slower) {
      slowest = &record;
    }
  }
  if (slowest == nullptr) {
    return "";
  }
  return str_format("{}{}  {}\n", label("slowest", Colour::kGrey),
                    humanize(slowest->report().duration), strip_control_codes(slowest->name));
}

std::string ScreenFormatter::summary(Instant now) const {
  const TestLedger& ledger = run_.ledger();
  const bool is_complete = run_.is_complete();
  std::string headline =
      str_format("{}, in {}", format_counts(ledger), humanize(now - started_at_));
  if (!is_complete) {
    headline += str_format("; {} of {} ran", humanize(ledger.done_count()),
                           humanize(ledger.records().size()));
  }
  const bool all_passed = ledger.failures() == 0 && is_complete;
  std::string text =
      str_format("{}\n{}{}", all_passed ? colourize(headline, Colour::kGreen) : headline,
                 failures_section(), flaky_section());
  for (const WorkerState& worker : run_.workers()) {
    if (worker.is_lost) {
      text +=
          str_format("{}{}\n", label("lost", Colour::kYellow), strip_control_codes(worker.name));
    }
  }
  if (ledger.failures() > 0) {
    text += str_format("{}{}quorate test --last-failed\n", slowest_section(),
                       label("again", Colour::kGrey));
  }
  if (!is_complete) {
    text += label("rest", Colour::kGrey) + "quorate test rerun\n";
  }
  return text;
}

}  // namespace quorate::runner
