// SPDX-License-Identifier: Apache-2.0
#include "programs/runner/plan/result.h"

#include <algorithm>
#include <array>
#include <set>

#include "base/format.h"
#include "base/text.h"
#include "programs/runner/plan/words.h"

namespace quorate::runner {
namespace {

std::string sanitize_utf8(std::string_view text) {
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
  std::string quoted = "\"";
  for (const char c : sanitize_utf8(text)) {
    const auto byte = static_cast<uint8_t>(c);
    if (c == '"' || c == '\\') {
      quoted += '\\';
      quoted += c;
    } else if (c == '\n') {
      quoted += "\\n";
    } else if (byte < 0x20) {
      quoted += str_format("\\u{:04x}", byte);
    } else {
      quoted += c;
    }
  }
  return quoted + "\"";
}

std::string json_lines(const RunMetadata& metadata, const std::vector<TestResultRecord>& records) {
  std::string text;
  for (const TestResultRecord& record : records) {
    if (!record.is_done) {
      text += "{\"run\":" + json_string(metadata.id) + ",\"test\":" + json_string(record.name) +
              ",\"outcome\":\"not run\"}\n";
      continue;
    }
    const Attempt& last = record.attempts.back();
    const AttemptReport& report = last.report;
    const bool has_run = last.started_at != Instant();
    text += "{\"run\":" + json_string(metadata.id) + ",\"test\":" + json_string(record.name) +
            ",\"outcome\":" + json_string(name_of(report.outcome)) +
            ",\"flaky\":" + (record.is_flaky() ? "true" : "false") +
            ",\"attempts\":" + std::to_string(record.attempts.size()) +
            ",\"seconds\":" + format_seconds(report.duration) + ",\"started\":" +
            format_seconds(has_run ? last.started_at - metadata.started_at : Duration()) +
            ",\"slot\":" + std::to_string(last.slot + 1) +
            (last.worker.empty() ? "" : ",\"worker\":" + json_string(last.worker)) +
            (last.attempt_id.empty() ? "" : ",\"attempt\":" + json_string(last.attempt_id)) +
            ",\"place\":" + json_string(report.location) +
            ",\"message\":" + json_string(strip_control_codes(report.message)) +
            ",\"detail\":" + json_string(strip_control_codes(report.detail)) +
            ",\"output\":" + json_string(strip_control_codes(report.output)) + "}\n";
  }
  return text;
}

namespace {

// Splits a test name into JUnit's class and name: "tests/test_a.py::TestB::test_c" becomes
// "tests.test_a.TestB" and "test_c"; "Suite.name" becomes "Suite" and "name".
std::pair<std::string, std::string> split_class_and_name(const std::string& test) {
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

std::string xml_attribute(std::string_view name, std::string_view value) {
  return str_format(" {}=\"{}\"", name, escape_xml(value));
}

std::string opening_tag(std::string_view element, const AttemptReport& report) {
  const std::string message =
      report.message.empty() ? std::string(name_of(report.outcome)) : report.message;
  return str_format("    <{}{}{}>", element, xml_attribute("message", message),
                    xml_attribute("type", name_of(report.outcome)));
}

std::string failure_text(const AttemptReport& report) {
  return report.location + (report.location.empty() ? "" : "\n") +
         (report.output.empty() ? report.detail : report.output);
}

// Returns a <rerunFailure> or <flakyFailure> element for one attempt.
std::string retry_element(std::string_view element, const Attempt& attempt,
                          const RunMetadata& metadata) {
  return str_format("{}<stackTrace>{}</stackTrace><system-out>on {}, slot {}</system-out></{}>\n",
                    opening_tag(element, attempt.report), escape_xml(failure_text(attempt.report)),
                    escape_xml(attempt.worker.empty() ? metadata.machine : attempt.worker),
                    attempt.slot + 1, element);
}

std::string testcase_element(const TestResultRecord& record, const RunMetadata& metadata) {
  const auto [class_name, name] = split_class_and_name(record.name);
  Duration duration;
  if (record.is_done) {
    duration = record.report().duration;
  }
  std::string text = str_format("  <testcase{}{}{}>\n", xml_attribute("name", name),
                                xml_attribute("classname", class_name),
                                xml_attribute("time", format_seconds(duration)));
  if (!record.is_done) {
    return text + "    <skipped message=\"not run\"/>\n  </testcase>\n";
  }
  const AttemptReport& last = record.report();
  if (record.has_failed()) {
    const AttemptReport& first = record.attempts.front().report;
    text += str_format("{}{}</failure>\n", opening_tag("failure", first),
                       escape_xml(failure_text(first)));
    for (size_t at = 1; at < record.attempts.size(); ++at) {
      text += retry_element("rerunFailure", record.attempts[at], metadata);
    }
  } else {
    for (size_t at = 0; at + 1 < record.attempts.size(); ++at) {
      text += retry_element("flakyFailure", record.attempts[at], metadata);
    }
  }
  if (last.outcome == Outcome::kSkipped || last.outcome == Outcome::kExpectedFailure) {
    const std::string prefix = last.outcome == Outcome::kSkipped ? "" : "expected failure: ";
    text += str_format("    <skipped{}/>\n", xml_attribute("message", prefix + last.message));
  }
  return text + "  </testcase>\n";
}

}  // namespace

std::string escape_xml(std::string_view text) {
  std::string stripped = strip_control_codes(text);
  if (!is_utf8(stripped)) {
    std::replace_if(
        stripped.begin(), stripped.end(), [](char c) { return static_cast<uint8_t>(c) >= 0x80; },
        '?');
  }
  std::string escaped;
  for (const char c : stripped) {
    switch (c) {
      case '&': escaped += "&amp;"; break;
      case '<': escaped += "&lt;"; break;
      case '>': escaped += "&gt;"; break;
      case '"': escaped += "&quot;"; break;
      default: escaped += c;
    }
  }
  return escaped;
}

std::string junit_xml(const RunMetadata& metadata, const std::vector<TestResultRecord>& records) {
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
    cases += testcase_element(record, metadata);
  }
  std::string text = "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<testsuite";
  text +=
      str_format("{}{}{}{}{}{}>\n  <properties>\n", xml_attribute("name", metadata.command),
                 xml_attribute("tests", std::to_string(records.size())),
                 xml_attribute("failures", std::to_string(failures)), xml_attribute("errors", "0"),
                 xml_attribute("skipped", std::to_string(skipped)),
                 xml_attribute("time", format_seconds(metadata.duration)));
  const std::pair<std::string_view, std::string> properties[] = {
      {"quorate.run", metadata.id},
      {"quorate.machine", metadata.machine},
      {"quorate.slots", std::to_string(metadata.slots)}};
  for (const auto& [name, value] : properties) {
    text += str_format("    <property{}{}/>\n", xml_attribute("name", name),
                       xml_attribute("value", value));
  }
  return str_format("{}  </properties>\n{}</testsuite>\n", text, cases);
}

namespace {

constexpr int64_t kTimelineWidth = 1'000;  // width of the timeline in SVG units
constexpr int64_t kRowHeight = 22;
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

std::string_view css_class_of(const Attempt& attempt, const TestResultRecord& record) {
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
std::vector<TimelineBox> layout_boxes(const std::string& worker,
                                      const std::vector<TestResultRecord>& records) {
  std::vector<TimelineBox> boxes;
  for (const TestResultRecord& record : records) {
    for (const Attempt& attempt : record.attempts) {
      if (attempt.started_at != Instant() && attempt.worker == worker) {
        boxes.push_back({&record, &attempt, attempt.slot});
      }
    }
  }
  std::stable_sort(boxes.begin(), boxes.end(), [](const TimelineBox& a, const TimelineBox& b) {
    return a.attempt->started_at < b.attempt->started_at;
  });
  std::vector<Instant> free_at;  // for each row, when its last box ends
  for (TimelineBox& box : boxes) {
    free_at.resize(std::max<size_t>(free_at.size(), box.row + 1));
    const auto is_free = [&](Instant end) { return end <= box.attempt->started_at + kOverlapMax; };
    if (!is_free(free_at[box.row])) {
      const auto free_row = std::ranges::find_if(free_at, is_free);
      box.row = static_cast<uint32_t>(free_row - free_at.begin());
      free_at.resize(std::max<size_t>(free_at.size(), box.row + 1));
    }
    free_at[box.row] = box.attempt->started_at + box.attempt->report.duration;
  }
  return boxes;
}

// Returns the SVG timeline of one worker, with one row per slot and one box per attempt.
std::string worker_timeline_svg(const std::string& worker, const RunMetadata& metadata,
                                const std::vector<TestResultRecord>& records) {
  const int64_t total_micros = std::max<int64_t>(1, metadata.duration.micros());
  uint32_t rows = 1;
  std::string text;
  for (const TimelineBox& box : layout_boxes(worker, records)) {
    const Attempt& attempt = *box.attempt;
    rows = std::max(rows, box.row + 1);
    const int64_t x =
        std::max<int64_t>(0, (attempt.started_at - metadata.started_at).micros()) * kTimelineWidth;
    const int64_t width = attempt.report.duration.micros() * kTimelineWidth;
    // Compute the width in tenths of an SVG unit, so that short tests still differ in width.
    const int64_t width_tenths = std::max<int64_t>(2, width * 10 / total_micros);
    text += str_format(
        "<rect class=\"{}\" x=\"{}.{}\" y=\"{}\" width=\"{}.{}\" height=\"{}\"><title>{}: "
        "{}</title></rect>\n",
        css_class_of(attempt, *box.record), x / total_micros, x * 10 / total_micros % 10,
        box.row * kRowHeight + 2, width_tenths / 10, width_tenths % 10, kRowHeight - 4,
        escape_xml(box.record->name), humanize(attempt.report.duration));
  }
  return str_format(
      "<svg viewBox=\"0 0 {} {}\" preserveAspectRatio=\"none\" style=\"height:{}px\">\n{}</svg>\n",
      kTimelineWidth, rows * kRowHeight, rows * kRowHeight, text);
}

std::string timeline_html(const RunMetadata& metadata,
                          const std::vector<TestResultRecord>& records) {
  std::set<std::string> workers;
  for (const TestResultRecord& record : records) {
    for (const Attempt& attempt : record.attempts) {
      if (attempt.started_at != Instant()) {  // a zero start time means that the test never started
        workers.insert(attempt.worker);
      }
    }
  }
  std::string text;
  for (const std::string& worker : workers) {
    text += (worker.empty() ? "" : str_format("<p class=\"worker\">{}</p>\n", escape_xml(worker))) +
            worker_timeline_svg(worker, metadata, records);
  }
  return text;
}

std::string failures_html(const std::vector<TestResultRecord>& records) {
  std::string text;
  for (const TestResultRecord& record : records) {
    if (!record.has_failed() && !record.is_flaky()) {
      continue;
    }
    const AttemptReport& report =
        record.has_failed() ? record.report() : record.attempts.front().report;
    text +=
        str_format("<details><summary><code>{}</code> {}: {}</summary><pre>{}</pre></details>\n",
                   escape_xml(record.name), record.is_flaky() ? "flaky" : name_of(report.outcome),
                   escape_xml(report.message),
                   escape_xml(report.output.empty() ? report.detail : report.output));
  }
  if (text.empty()) {
    return "";
  }
  return "<h2>Failed and flaky</h2>\n" + text;
}

std::string slowest_html(const std::vector<TestResultRecord>& records) {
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
    text += str_format("<tr><td class=\"time\">{}</td><td class=\"name\">{}</td></tr>\n",
                       humanize(record->report().duration), escape_xml(record->name));
  }
  return text + "</table>\n";
}

std::string counts_html(const std::vector<TestResultRecord>& records) {
  std::array<size_t, kOutcomeCount> counts = {};
  size_t not_run = 0;
  for (const TestResultRecord& record : records) {
    if (record.is_done) {
      ++counts[static_cast<size_t>(record.report().outcome)];
    } else {
      ++not_run;
    }
  }
  std::string text;
  for (size_t at = kOutcomeCount; at > 0; --at) {
    if (counts[at - 1] > 0) {
      if (!text.empty()) {
        text += ", ";
      }
      text += str_format("{} {}", humanize(counts[at - 1]), name_of(static_cast<Outcome>(at - 1)));
    }
  }
  return text + (not_run > 0 ? str_format(", {} not run", humanize(not_run)) : "");
}

}  // namespace

std::string html_page(const RunMetadata& metadata, const std::vector<TestResultRecord>& records) {
  return str_format(
      "<!doctype html>\n<html lang=\"en\"><head><meta "
      "charset=\"utf-8\">\n<title>{}</title>\n<style>{}</style></head><body>\n<h1>{}</h1>\n<p "
      "class=\"facts\"><code>{}</code> on {}, {}, {}, "
      "{}</p>\n<h2>Timeline</h2>\n{}{}{}</body></html>\n",
      escape_xml(metadata.command), kStyle, counts_html(records), escape_xml(metadata.command),
      escape_xml(metadata.machine), escape_xml(metadata.date), humanize(metadata.slots, "slot"),
      humanize(metadata.duration), timeline_html(metadata, records), failures_html(records),
      slowest_html(records));
}

}  // namespace quorate::runner
