// SPDX-License-Identifier: Apache-2.0
#include "programs/runner/plan/screen.h"

#include <algorithm>
#include <map>

#include "programs/runner/plan/words.h"

namespace quorate::runner {
namespace {

constexpr size_t kLabelWidth = 9;
constexpr size_t kNarrow = 60;  // narrower terminals do not list the running tests
constexpr size_t kWidthMax = 110;
constexpr size_t kBarWidth = 40;
constexpr size_t kNarrowBarWidth = 15;
constexpr size_t kTimeWidth = 12;
constexpr size_t kDetailedFailuresMax = 20;
constexpr size_t kListedFailuresMax = 100;
constexpr size_t kRunningMax = 8;
constexpr size_t kWorkersMax = 16;
constexpr size_t kWorkerWidthMax = 20;
constexpr size_t kBusyWidth = 11;
// The elapsed time of a running test is shown only after this long.
constexpr Duration kLong = Duration::seconds(1);
// The estimated remaining time is hidden if it is shorter than this, to avoid "0.00 s left".
constexpr Duration kShortest = Duration::millis(50);

std::string_view word_of(Outcome outcome) {
  if (outcome == Outcome::kCrashed) {
    return "CRASH";
  }
  if (outcome == Outcome::kTimedOut) {
    return "TIMEOUT";
  }
  return "FAIL";
}

// Returns the location and the message of a failure, such as "test_a.py:12: assert 1 == 2".
std::string reason_of(const AttemptReport& report) {
  std::string text = report.place;
  if (!text.empty() && !report.message.empty()) {
    text += ": ";
  }
  return plain_text(text + report.message);
}

std::string padded(std::string text, size_t width) {
  const size_t now = width_of(text);
  return text + std::string(now < width ? width - now : 0, ' ');
}

std::string padded_left(const std::string& text, size_t width) {
  const size_t now = width_of(text);
  return std::string(now < width ? width - now : 0, ' ') + text;
}

std::string indented(std::string_view text, size_t columns) {
  std::string all;
  for (const std::string& line : lines_of(plain_text(text))) {
    all += std::string(columns, ' ') + line + "\n";
  }
  return all;
}

std::string files_in_words(const RunProgressView& run) {
  return in_words(run.files(), run.has_suites() ? "command" : "file");
}

}  // namespace

void ScreenFormatter::resize(size_t width, size_t height) {
  tty_.width = width;
  tty_.height = height;
}

std::string ScreenFormatter::paint(std::string_view text, Colour colour) const {
  if (!tty_.has_colours) {
    return std::string(text);
  }
  return "\x1b[" + std::to_string(static_cast<int>(colour)) + "m" + std::string(text) + "\x1b[0m";
}

std::string ScreenFormatter::label(std::string_view word, Colour colour) const {
  return paint(word, colour) + std::string(kLabelWidth - word.size(), ' ');
}

std::string ScreenFormatter::opening() const {
  std::string text = tty_.is_terminal ? "" : "quorate: ";
  if (run_.planned() == 0) {
    text += files_in_words(run_);
  } else {
    text += in_words(run_.planned(), "test");
  }
  const size_t workers = run_.workers().size();
  if (workers == 0) {
    text += ", " + in_words(run_.slots(), "slot") + " on this machine";
  } else {
    text += ", " + in_words(workers, "worker") + " with " + in_words(run_.slots(), "slot");
  }
  const Duration expected = run_.expected() / std::max(run_.slots(), 1U);
  return text + (expected == Duration() ? "" : ", about " + in_words(expected)) + "\n";
}

std::string ScreenFormatter::reason_of_flaky(const TestResultRecord& record) const {
  const Attempt& first = record.attempts.front();
  const std::string reason = reason_of(first.report);
  std::string text;
  if (first.worker.empty()) {
    text = "passed on attempt " + std::to_string(record.attempts.size());
  } else {
    text = "failed on " + first.worker + ", passed on " + record.attempts.back().worker;
  }
  return text + (reason.empty() ? "" : "; before: " + reason);
}

std::string ScreenFormatter::lost(const std::string& worker, size_t tests) const {
  const std::string text =
      plain_text(worker) + " does not respond. " +
      (tests == 1 ? "Its test runs" : "Its " + in_words(tests) + " tests run") + " elsewhere.\n";
  if (tty_.is_terminal) {
    return label("LOST", Colour::kYellow) + text;
  }
  return "LOST " + text;
}

std::string ScreenFormatter::update_text(RecordId test) const {
  const TestResultRecord& record = run_.ledger().records()[test];
  const AttemptReport& report =
      record.is_flaky() ? record.attempts.front().report : record.attempts.back().report;
  const std::string_view word = record.is_flaky() ? "FLAKY" : word_of(report.outcome);
  const Colour colour = record.is_flaky() ? Colour::kYellow : Colour::kRed;
  const std::string reason = record.is_flaky() ? reason_of_flaky(record) : reason_of(report);
  const std::string name = plain_text(record.name);
  if (!tty_.is_terminal) {
    std::string text = std::string(word) + " " + name + " (" + in_words(report.duration);
    if (!record.attempts.back().worker.empty()) {
      text += " on " + record.attempts.back().worker;
    }
    if (record.attempts.size() > 1) {
      text += ", attempt " + std::to_string(record.attempts.size());
    }
    text += ")\n" + indented(reason, 4);
    if (record.is_flaky()) {
      return text;
    }
    return text + indented(report.output, 4);
  }
  const size_t width = std::min(tty_.width, kWidthMax);
  if (width < kNarrow) {
    return label(word, colour) + without_begin(name, width - std::min(width, kLabelWidth)) + "\n";
  }
  const size_t room = width - kLabelWidth - kTimeWidth;
  std::string text = label(word, colour) + padded(name, room) +
                     paint(padded_left(in_words(report.duration), kTimeWidth), Colour::kGrey) +
                     "\n";
  if (!reason.empty()) {
    text += std::string(kLabelWidth, ' ') + without_end(reason, width - kLabelWidth) + "\n";
  }
  return text;
}

std::string ScreenFormatter::time_left(Instant now) const {
  const Duration left = run_.expected_left(now) / std::max(run_.slots(), 1U);
  if (run_.expected() == Duration() || left < kShortest) {
    return "";
  }
  return in_words(left) + " left";
}

// Returns the progress bar. RunProgressView is measured in expected running time if durations from
// earlier runs are known, and otherwise by the number of finished tests or files.
std::string ScreenFormatter::bar(Instant now) const {
  const size_t width = tty_.width < kNarrow ? kNarrowBarWidth : kBarWidth;
  const int64_t expected = run_.expected().nanos();
  size_t filled = 0;
  if (expected > 0) {
    const int64_t done =
        std::clamp<int64_t>(expected - run_.expected_left(now).nanos(), 0, expected);
    filled =
        static_cast<size_t>(done / std::max<int64_t>(1, expected / static_cast<int64_t>(width)));
  } else {
    const bool by_files = run_.planned() == 0;
    const size_t all = by_files ? run_.files() : run_.planned();
    const size_t done = by_files ? run_.files_done() : run_.ledger().done();
    filled = done * width / std::max<size_t>(1, all);
  }
  filled = std::min(filled, width);
  std::string full;
  std::string rest;
  for (size_t at = 0; at < width; ++at) {
    (at < filled ? full : rest) += at < filled ? "━" : "─";
  }
  return paint(full, Colour::kGreen) + paint(rest, Colour::kGrey);
}

std::string ScreenFormatter::running_line(const RunningTest& running, Instant now) const {
  const Duration passed = now - running.started;
  const size_t width = std::min(tty_.width, kWidthMax);
  const std::string slot = padded_left(std::to_string(running.slot + 1), 3) + "  ";
  const size_t room = width - slot.size() - kTimeWidth;
  const std::string name = without_begin(plain_text(running.name), room);
  if (passed < kLong) {
    return slot + name;
  }
  return slot + padded(name, room) +
         paint(padded_left(in_words(passed), kTimeWidth), Colour::kGrey);
}

// Returns one line for each of up to `max` workers, with its load and its longest-running test.
std::string ScreenFormatter::worker_lines(Instant now, size_t max) const {
  std::map<std::string, const RunningTest*> longest;
  const std::vector<RunningTest> all = run_.running();
  for (const RunningTest& each : all) {
    const RunningTest*& known = longest[each.worker];
    if (known == nullptr || each.started < known->started) {
      known = &each;
    }
  }
  size_t name_width = 0;
  const std::vector<WorkerState> workers = run_.workers();
  for (const WorkerState& worker : workers) {
    name_width = std::max(name_width, std::min(kWorkerWidthMax, width_of(worker.name)));
  }
  const size_t width = std::min(tty_.width, kWidthMax);
  std::string text;
  for (size_t at = 0; at < std::min(max, workers.size()); ++at) {
    const WorkerState& worker = workers[at];
    text += "\n  " + padded(without_end(plain_text(worker.name), name_width), name_width + 2);
    if (worker.is_lost) {
      text += padded("lost", kBusyWidth) + in_words(now - worker.lost_at) + " ago";
      continue;
    }
    const std::string busy = std::to_string(worker.busy) + " of " + std::to_string(worker.slots);
    const auto found = longest.find(worker.name);
    text += found == longest.end() ? busy : padded(busy, kBusyWidth);
    if (found == longest.end()) {
      continue;
    }
    const size_t room = width - std::min(width, name_width + 4 + kBusyWidth + kTimeWidth);
    const Duration passed = now - found->second->started;
    const std::string name = without_begin(plain_text(found->second->name), room);
    if (passed < kLong) {
      text += name;
    } else {
      text += padded(name, room) + paint(padded_left(in_words(passed), kTimeWidth), Colour::kGrey);
    }
  }
  return text;
}

std::string ScreenFormatter::area(Instant now) const {
  const TestLedger& ledger = run_.ledger();
  const bool is_narrow = tty_.width < kNarrow;
  const std::string gap = is_narrow ? "  " : ", ";
  std::string text = bar(now) + "  ";
  if (run_.planned() == 0) {
    text += std::to_string(run_.files_done()) + " of " + files_in_words(run_) + gap +
            in_words(ledger.records().size(), "test");
  } else {
    text += in_words(ledger.done()) + (is_narrow ? "/" : " of ") + in_words(run_.planned());
  }
  if (ledger.failures() > 0) {
    text += gap + in_words(ledger.failures()) + " failed";
  }
  const std::string left = time_left(now);
  if (!left.empty()) {
    text += gap + left;
  }
  if (is_narrow) {
    return text;
  }
  const size_t room = tty_.height > 6 ? tty_.height - 6 : 1;
  if (!run_.workers().empty()) {
    return text + worker_lines(now, std::min(kWorkersMax, room));
  }
  std::vector<RunningTest> running = run_.running();
  const size_t max = std::min(kRunningMax, room);
  if (running.size() > max) {  // not all fit, so show the tests that have been running longest
    std::sort(running.begin(), running.end(),
              [](const RunningTest& a, const RunningTest& b) { return a.started < b.started; });
    running.resize(max);
  }
  for (const RunningTest& each : running) {
    text += "\n" + running_line(each, now);
  }
  return text;
}

std::string ScreenFormatter::progress(Instant now) const {
  const TestLedger& ledger = run_.ledger();
  std::string text = "quorate: after " + in_words(now - began_) + ": " + in_words(ledger.done()) +
                     (run_.planned() == 0 ? "" : " of " + in_words(run_.planned())) + " done";
  if (ledger.failures() > 0) {
    text += ", " + in_words(ledger.failures()) + " failed";
  }
  const std::string left = time_left(now);
  return text + (left.empty() ? "" : ", about " + left) + "\n";
}

std::string counts_in_words(const TestLedger& ledger) {
  const size_t flaky = static_cast<size_t>(
      std::count_if(ledger.records().begin(), ledger.records().end(),
                    [](const TestResultRecord& record) { return record.is_flaky(); }));
  const size_t expected = ledger.count(Outcome::kExpectedFailure);
  const size_t unexpected = ledger.count(Outcome::kUnexpectedPass);
  const std::pair<size_t, std::string> parts[] = {
      {ledger.failures(), "failed"},
      {ledger.count(Outcome::kPassed), "passed"},
      {flaky, "of them flaky"},
      {ledger.count(Outcome::kSkipped), "skipped"},
      {expected, expected == 1 ? "expected failure" : "expected failures"},
      {unexpected, unexpected == 1 ? "unexpected pass" : "unexpected passes"}};
  std::string text;
  for (const auto& [count, word] : parts) {
    if (count > 0) {
      if (!text.empty()) {
        text += ", ";
      }
      text += in_words(count) + " " + word;
    }
  }
  return text.empty() ? "no test ran" : text;
}

std::string ScreenFormatter::failures() const {
  std::string text;
  size_t shown = 0;
  for (const TestResultRecord& record : run_.ledger().records()) {
    if (!record.has_failed() || ++shown > kListedFailuresMax) {
      continue;
    }
    text += label("FAILED", Colour::kRed) + plain_text(record.name) + "\n";
    if (tty_.is_terminal && shown <= kDetailedFailuresMax) {
      text += indented(record.report().detail, kLabelWidth);
    }
  }
  if (shown > kListedFailuresMax) {
    text += std::string(kLabelWidth, ' ') + "and " + in_words(shown - kListedFailuresMax) +
            " more: quorate test results --failed\n";
  }
  return text;
}

std::string ScreenFormatter::flaky() const {
  std::string text;
  for (const TestResultRecord& record : run_.ledger().records()) {
    if (record.is_flaky()) {
      text += label("flaky", Colour::kYellow) + plain_text(record.name) + "\n";
    }
  }
  return text;
}

std::string ScreenFormatter::slowest() const {
  const TestResultRecord* slowest = nullptr;
  for (const TestResultRecord& record : run_.ledger().records()) {
    const bool counts = record.is_done && (slowest == nullptr ||
                                           record.report().duration > slowest->report().duration);
    if (counts) {
      slowest = &record;
    }
  }
  if (slowest == nullptr) {
    return "";
  }
  return label("slowest", Colour::kGrey) + in_words(slowest->report().duration) + "  " +
         plain_text(slowest->name) + "\n";
}

std::string ScreenFormatter::summary(Instant now) const {
  const TestLedger& ledger = run_.ledger();
  const bool is_whole = run_.is_complete();
  std::string first = counts_in_words(ledger) + ", in " + in_words(now - began_);
  if (!is_whole) {
    first += "; " + in_words(ledger.done()) + " of " + in_words(ledger.records().size()) + " ran";
  }
  const bool is_green = ledger.failures() == 0 && is_whole;
  std::string text =
      (is_green ? paint(first, Colour::kGreen) : first) + "\n" + failures() + flaky();
  for (const WorkerState& worker : run_.workers()) {
    if (worker.is_lost) {
      text += label("lost", Colour::kYellow) + plain_text(worker.name) + "\n";
    }
  }
  if (ledger.failures() > 0) {
    text += slowest() + label("again", Colour::kGrey) + "quorate test --last-failed\n";
  }
  if (!is_whole) {
    text += label("rest", Colour::kGrey) + "quorate test rerun\n";
  }
  return text;
}

}  // namespace quorate::runner
