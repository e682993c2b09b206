// SPDX-License-Identifier: Apache-2.0
#include <algorithm>

#include "base/text.h"
#include "programs/runner/plan/result.h"
#include "programs/runner/plan/words.h"

namespace quorate::runner {
namespace {

// "tests/test_a.py::TestB::test_c" is the test test_c of the class tests.test_a.TestB, and
// "Suite.name" the test name of the class Suite.
std::pair<std::string, std::string> class_and_name(const std::string& test) {
  // A parameter may contain whatever separates the parts.
  const size_t end = std::min(test.find('['), test.size());
  const size_t colons = test.rfind("::", end);
  if (colons == std::string::npos) {
    const size_t dot = test.rfind('.', end);
    return dot == std::string::npos || dot == 0
               ? std::pair(std::string("tests"), test)
               : std::pair(test.substr(0, dot), test.substr(dot + 1));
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

std::string opening_of(std::string_view element, const Report& report) {
  const std::string message =
      report.message.empty() ? std::string(name_of(report.outcome)) : report.message;
  return "    <" + std::string(element) + attribute("message", message) +
         attribute("type", name_of(report.outcome)) + ">";
}

std::string text_of(const Report& report) {
  return report.place + (report.place.empty() ? "" : "\n") +
         (report.output.empty() ? report.detail : report.output);
}

// An element for one of several attempts.
std::string repeated(std::string_view element, const Attempt& attempt, const RunFacts& facts) {
  return opening_of(element, attempt.report) + "<stackTrace>" + escaped(text_of(attempt.report)) +
         "</stackTrace><system-out>on " +
         escaped(attempt.worker.empty() ? facts.machine : attempt.worker) + ", slot " +
         std::to_string(attempt.slot + 1) + "</system-out></" + std::string(element) + ">\n";
}

std::string case_of(const Record& record, const RunFacts& facts) {
  const auto [class_name, name] = class_and_name(record.name);
  const Duration duration = record.is_done ? record.report().duration : Duration();
  std::string text = "  <testcase" + attribute("name", name) + attribute("classname", class_name) +
                     attribute("time", in_seconds(duration)) + ">\n";
  if (!record.is_done) {
    return text + "    <skipped message=\"not run\"/>\n  </testcase>\n";
  }
  const Report& last = record.report();
  if (record.has_failed()) {
    const Report& first = record.attempts.front().report;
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

std::string junit_xml(const RunFacts& facts, const std::vector<Record>& records) {
  size_t failures = 0;
  size_t skipped = 0;
  std::string cases;
  for (const Record& record : records) {
    const Outcome outcome = record.is_done ? record.report().outcome : Outcome::kSkipped;
    failures += is_failure(outcome) ? 1 : 0;
    skipped += outcome == Outcome::kSkipped || outcome == Outcome::kExpectedFailure ? 1 : 0;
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

}  // namespace quorate::runner
