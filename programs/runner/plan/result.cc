// SPDX-License-Identifier: Apache-2.0
#include "programs/runner/plan/result.h"

#include <algorithm>
#include <array>
#include <set>

#include "base/text.h"
#include "programs/runner/plan/words.h"

namespace quorate::runner {
namespace {

std::string utf8(std::string_view text) {
  std::string valid(text);
  if (!is_utf8(valid)) {
    for (char& byte : valid) {
      if (static_cast<uint8_t>(byte) >= 0x80) {
        byte = '?';
      }
    }
  }
  return valid;
}

}  // namespace

std::string json_string(std::string_view text) {
  constexpr std::string_view kHex = "0123456789abcdef";
  std::string quoted = "\"";
  for (const char c : utf8(text)) {
    const auto byte = static_cast<uint8_t>(c);
    if (c == '"' || c == '\\') {
      quoted += '\\';
      quoted += c;
    } else if (c == '\n') {
      quoted += "\\n";
    } else if (byte < 0x20) {
      quoted.append("\\u00").append(1, kHex[byte / 16]).append(1, kHex[byte % 16]);
    } else {
      quoted += c;
    }
  }
  return quoted + "\"";
}

std::string json_lines(const RunMetadata& facts, const std::vector<TestResultRecord>& records) {
  std::string text;
  for (const TestResultRecord& record : records) {
    if (!record.is_done) {
      text += "{\"run\":" + json_string(facts.id) + ",\"test\":" + json_string(record.name) +
              ",\"outcome\":\"not run\"}\n";
      continue;
    }
    const Attempt& last = record.attempts.back();
    const AttemptReport& report = last.report;
    const bool ran = last.started != Instant();
    text += "{\"run\":" + json_string(facts.id) + ",\"test\":" + json_string(record.name) +
            ",\"outcome\":" + json_string(name_of(report.outcome)) +
            ",\"flaky\":" + (record.is_flaky() ? "true" : "false") +
            ",\"attempts\":" + std::to_string(record.attempts.size()) +
            ",\"seconds\":" + in_seconds(report.duration) +
            ",\"started\":" + in_seconds(ran ? last.started - facts.began : Duration()) +
            ",\"slot\":" + std::to_string(last.slot + 1) +
            (last.worker.empty() ? "" : ",\"worker\":" + json_string(last.worker)) +
            (last.attempt.empty() ? "" : ",\"attempt\":" + json_string(last.attempt)) +
            ",\"place\":" + json_string(report.place) +
            ",\"message\":" + json_string(plain_text(report.message)) +
            ",\"detail\":" + json_string(plain_text(report.detail)) +
            ",\"output\":" + json_string(plain_text(report.output)) + "}\n";
  }
  return text;
}

namespace {

// Splits a test name into JUnit's class and name: "tests/test_a.py::TestB::test_c" becomes
// "tests.test_a.TestB" and "test_c"; "Suite.name" becomes "Suite" and "name".
std::pair<std::string, std::string> class_and_name(const std::string& test) {
  // Search for separators only before "[", because pytest's parameters may contain "::" or ".".
  const size_t end = std::min(test.find('['), test.size());
  const size_t colons = test.rfind("::", end);
  if (colons == std::string::npos) {
    const size_t dot = test.rfind('.', end);
    if (dot == std::string::npos || dot == 0) {
      return std::pair(std::string("tests"), test);
    }
    return std::pair(test.substr(0, dot), test.substr(dot + 1));
  }
  std::string name = test.substr(0, colons);
  for (const auto& [from, to] :
       {std::pair<std::string_view, std::string_view>(".py", ""), {"::", "."}, {"/", "."}}) {
    for (size_t at = name.find(from); at != std::string::npos; at = name.find(from, at)) {
      name.replace(at, from.size(), to);
    }
  }
  return {name, test.substr(colons + 2)};
}

std::string attribute(std::string_view name, std::string_view value) {
  return " " + std::string(name) + "=\"" + escaped(value) + "\"";
}

std::string opening_of(std::string_view element, const AttemptReport& report) {
  const std::string message =
      report.message.empty() ? std::string(name_of(report.outcome)) : report.message;
  return "    <" + std::string(element) + attribute("message", message) +
         attribute("type", name_of(report.outcome)) + ">";
}

std::string text_of(const AttemptReport& report) {
  return report.place + (report.place.empty() ? "" : "\n") +
         (report.output.empty() ? report.detail : report.output);
}

// Returns a <rerunFailure> or <flakyFailure> element for one attempt.
std::string repeated(std::string_view element, const Attempt& attempt, const RunMetadata& facts) {
  return opening_of(element, attempt.report) + "<stackTrace>" + escaped(text_of(attempt.report)) +
         "</stackTrace><system-out>on " +
         escaped(attempt.worker.empty() ? facts.machine : attempt.worker) + ", slot " +
         std::to_string(attempt.slot + 1) + "</system-out></" + std::string(element) + ">\n";
}

std::string case_of(const TestResultRecord& record, const RunMetadata& facts) {
  const auto [class_name, name] = class_and_name(record.name);
  Duration duration;
  if (record.is_done) {
    duration = record.report().duration;
  }
  std::string text = "  <testcase" + attribute("name", name) + attribute("classname", class_name) +
                     attribute("time", in_seconds(duration)) + ">\n";
  if (!record.is_done) {
    return text + "    <skipped message=\"not run\"/>\n  </testcase>\n";
  }
  const AttemptReport& last = record.report();
  if (record.has_failed()) {
    const AttemptReport& first = record.attempts.front().report;
    text += opening_of("failure", first) + escaped(text_of(first)) + "</failure>\n";
    for (size_t at = 1; at < record.attempts.size(); ++at) {
      text += repeated("rerunFailure", record.attempts[at], facts);
    }
  } else {
    for (size_t at = 0; at + 1 < record.attempts.size(); ++at) {
      text += repeated("flakyFailure", record.attempts[at], facts);
    }
  }
  if (last.outcome == Outcome::kSkipped || last.outcome == Outcome::kExpectedFailure) {
    const std::string before = last.outcome == Outcome::kSkipped ? "" : "expected failure: ";
    text += "    <skipped" + attribute("message", before + last.message) + "/>\n";
  }
  return text + "  </testcase>\n";
}

}  // namespace

std::string escaped(std::string_view text) {
  std::string plain = plain_text(text);
  if (!is_utf8(plain)) {
    std::replace_if(
        plain.begin(), plain.end(), [](char c) { return static_cast<uint8_t>(c) >= 0x80; }, '?');
  }
  std::string safe;
  for (const char c : plain) {
    switch (c) {
      case '&': safe += "&amp;"; break;
      case '<': safe += "&lt;"; break;
      case '>': safe += "&gt;"; break;
      case '"': safe += "&quot;"; break;
      default: safe += c;
    }
  }
  return safe;
}

std::string junit_xml(const RunMetadata& facts, const std::vector<TestResultRecord>& records) {
  size_t failures = 0;
  size_t skipped = 0;
  std::string cases;
  for (const TestResultRecord& record : records) {
    const Outcome outcome = record.is_done ? record.report().outcome : Outcome::kSkipped;
    if (is_failure(outcome)) {
      ++failures;
    }
    if (outcome == Outcome::kSkipped || outcome == Outcome::kExpectedFailure) {
      ++skipped;
    }
    cases += case_of(record, facts);
  }
  std::string text = "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<testsuite";
  text += attribute("name", facts.command) + attribute("tests", std::to_string(records.size())) +
          attribute("failures", std::to_string(failures)) + attribute("errors", "0") +
          attribute("skipped", std::to_string(skipped)) +
          attribute("time", in_seconds(facts.duration)) + ">\n  <properties>\n";
  const std::pair<std::string_view, std::string> properties[] = {
      {"quorate.run", facts.id},
      {"quorate.machine", facts.machine},
      {"quorate.slots", std::to_string(facts.slots)}};
  for (const auto& [name, value] : properties) {
    text += "    <property" + attribute("name", name) + attribute("value", value) + "/>\n";
  }
  return text + "  </properties>\n" + cases + "</testsuite>\n";
}

namespace {

constexpr int64_t kWidth = 1'000;  // width of the timeline in SVG units
constexpr int64_t kRow = 22;
constexpr size_t kSlowestMax = 20;
// Two boxes of the timeline may overlap by this much and still share a row, because start times
// from a cluster are not exact.
constexpr Duration kOverlapMax = Duration::millis(20);

constexpr std::string_view kStyle = R"(
:root { color-scheme: light dark; --line: #8884; --pass: #2da44e; --fail: #cf222e; --skip: #9a9a9a;
        --flaky: #d4a017; }
body { font: 15px/1.5 system-ui, sans-serif; max-width: 72rem; margin: 2rem auto;
       padding: 0 1rem; }
h1 { font-size: 1.4rem; } h2 { font-size: 1.1rem; margin-top: 2rem; }
code, pre, td.name { font-family: ui-monospace, monospace; font-size: 13px; }
pre { overflow: auto; max-height: 30rem; padding: .7rem; border: 1px solid var(--line); }
td { padding: .15rem .8rem .15rem 0; vertical-align: top; }
td.name { word-break: break-all; } td.time { text-align: right; white-space: nowrap; }
svg { width: 100%; border: 1px solid var(--line); }
.passed { fill: var(--pass); } .failed { fill: var(--fail); } .skipped { fill: var(--skip); }
.flaky { fill: var(--flaky); } rect:hover { opacity: .6; }
summary { cursor: pointer; } .facts { opacity: .7; } .worker { margin: .6rem 0 .1rem; }
)";

std::string_view class_of(const Attempt& attempt, const TestResultRecord& record) {
  if (is_failure(attempt.report.outcome)) {
    return record.is_flaky() ? "flaky" : "failed";
  }
  if (attempt.report.outcome == Outcome::kSkipped) {
    return "skipped";
  }
  return "passed";
}

struct TimelineBox {
  const TestResultRecord* record;
  const Attempt* attempt;
  uint32_t row;
};

// Lays out one worker's timeline for the HTML report, with one box per test attempt. A box goes
// into the row for the slot in which it ran. If it would overlap another box there, it goes into
// the first free row. Overlaps occur because the cluster does not report the slots of retried
// attempts.
std::vector<TimelineBox> boxes_of(const std::string& worker,
                                  const std::vector<TestResultRecord>& records) {
  std::vector<TimelineBox> boxes;
  for (const TestResultRecord& record : records) {
    for (const Attempt& attempt : record.attempts) {
      if (attempt.started != Instant() && attempt.worker == worker) {
        boxes.push_back({&record, &attempt, attempt.slot});
      }
    }
  }
  std::stable_sort(boxes.begin(), boxes.end(), [](const TimelineBox& a, const TimelineBox& b) {
    return a.attempt->started < b.attempt->started;
  });
  std::vector<Instant> free_at;  // for each row, when its last box ends
  for (TimelineBox& box : boxes) {
    free_at.resize(std::max<size_t>(free_at.size(), box.row + 1));
    const auto is_free = [&](Instant end) { return end <= box.attempt->started + kOverlapMax; };
    if (!is_free(free_at[box.row])) {
      const auto free = std::find_if(free_at.begin(), free_at.end(), is_free);
      box.row = static_cast<uint32_t>(free - free_at.begin());
      free_at.resize(std::max<size_t>(free_at.size(), box.row + 1));
    }
    free_at[box.row] = box.attempt->started + box.attempt->report.duration;
  }
  return boxes;
}

// Returns the SVG timeline of one worker, with one row per slot and one box per attempt.
std::string timeline_of(const std::string& worker, const RunMetadata& facts,
                        const std::vector<TestResultRecord>& records) {
  const int64_t whole = std::max<int64_t>(1, facts.duration.micros());
  uint32_t rows = 1;
  std::string text;
  for (const TimelineBox& box : boxes_of(worker, records)) {
    const Attempt& attempt = *box.attempt;
    rows = std::max(rows, box.row + 1);
    const int64_t x = std::max<int64_t>(0, (attempt.started - facts.began).micros()) * kWidth;
    const int64_t width = attempt.report.duration.micros() * kWidth;
    // Compute the width in tenths of an SVG unit, so that short tests still differ in width.
    const int64_t tenths = std::max<int64_t>(2, width * 10 / whole);
    text += "<rect class=\"" + std::string(class_of(attempt, *box.record)) + "\" x=\"" +
            std::to_string(x / whole) + "." + std::to_string(x * 10 / whole % 10) + "\" y=\"" +
            std::to_string(box.row * kRow + 2) + "\" width=\"" + std::to_string(tenths / 10) + "." +
            std::to_string(tenths % 10) + "\" height=\"" + std::to_string(kRow - 4) + "\"><title>" +
            escaped(box.record->name) + ": " + in_words(attempt.report.duration) +
            "</title></rect>\n";
  }
  return "<svg viewBox=\"0 0 " + std::to_string(kWidth) + " " + std::to_string(rows * kRow) +
         "\" preserveAspectRatio=\"none\" style=\"height:" + std::to_string(rows * kRow) +
         "px\">\n" + text + "</svg>\n";
}

std::string timeline(const RunMetadata& facts, const std::vector<TestResultRecord>& records) {
  std::set<std::string> workers;
  for (const TestResultRecord& record : records) {
    for (const Attempt& attempt : record.attempts) {
      if (attempt.started != Instant()) {  // a zero start time means that the test never started
        workers.insert(attempt.worker);
      }
    }
  }
  std::string text;
  for (const std::string& worker : workers) {
    text += (worker.empty() ? "" : "<p class=\"worker\">" + escaped(worker) + "</p>\n") +
            timeline_of(worker, facts, records);
  }
  return text;
}

std::string failures(const std::vector<TestResultRecord>& records) {
  std::string text;
  for (const TestResultRecord& record : records) {
    if (!record.has_failed() && !record.is_flaky()) {
      continue;
    }
    const AttemptReport& report =
        record.has_failed() ? record.report() : record.attempts.front().report;
    text += "<details><summary><code>" + escaped(record.name) + "</code> " +
            std::string(record.is_flaky() ? "flaky" : name_of(report.outcome)) + ": " +
            escaped(report.message) + "</summary><pre>" +
            escaped(report.output.empty() ? report.detail : report.output) + "</pre></details>\n";
  }
  if (text.empty()) {
    return "";
  }
  return "<h2>Failed and flaky</h2>\n" + text;
}

std::string slowest(const std::vector<TestResultRecord>& records) {
  std::vector<const TestResultRecord*> order;
  for (const TestResultRecord& record : records) {
    if (record.is_done) {
      order.push_back(&record);
    }
  }
  std::stable_sort(order.begin(), order.end(),
                   [](const TestResultRecord* a, const TestResultRecord* b) {
                     return a->report().duration > b->report().duration;
                   });
  order.resize(std::min(order.size(), kSlowestMax));
  std::string text = "<h2>Slowest</h2>\n<table>\n";
  for (const TestResultRecord* record : order) {
    text += "<tr><td class=\"time\">" + in_words(record->report().duration) +
            "</td><td class=\"name\">" + escaped(record->name) + "</td></tr>\n";
  }
  return text + "</table>\n";
}

std::string counts_of(const std::vector<TestResultRecord>& records) {
  std::array<size_t, kOutcomes> counts = {};
  size_t left = 0;
  for (const TestResultRecord& record : records) {
    if (record.is_done) {
      ++counts[static_cast<size_t>(record.report().outcome)];
    } else {
      ++left;
    }
  }
  std::string text;
  for (size_t at = kOutcomes; at > 0; --at) {
    if (counts[at - 1] > 0) {
      if (!text.empty()) {
        text += ", ";
      }
      text += in_words(counts[at - 1]) + " " + std::string(name_of(static_cast<Outcome>(at - 1)));
    }
  }
  return text + (left > 0 ? ", " + in_words(left) + " not run" : "");
}

}  // namespace

std::string html_page(const RunMetadata& facts, const std::vector<TestResultRecord>& records) {
  return "<!doctype html>\n<html lang=\"en\"><head><meta charset=\"utf-8\">\n<title>" +
         escaped(facts.command) + "</title>\n<style>" + std::string(kStyle) +
         "</style></head><body>\n<h1>" + counts_of(records) + "</h1>\n<p class=\"facts\"><code>" +
         escaped(facts.command) + "</code> on " + escaped(facts.machine) + ", " +
         escaped(facts.date) + ", " + in_words(facts.slots, "slot") + ", " +
         in_words(facts.duration) + "</p>\n<h2>Timeline</h2>\n" + timeline(facts, records) +
         failures(records) + slowest(records) + "</body></html>\n";
}

}  // namespace quorate::runner
