// SPDX-License-Identifier: Apache-2.0
#include "programs/runner/gtest_report.h"

#include <boost/json/parse.hpp>
#include <cstdlib>

#include "programs/runner/fields.h"

namespace quorate::runner {

namespace json = boost::json;

namespace {

Report report_of(const json::object& test) {
  Report report;
  report.duration = from_seconds(std::strtod(text_of(test, "time").c_str(), nullptr));  // "0.012s"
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

std::map<std::string, Report> read_gtest_report(std::string_view text) {
  std::map<std::string, Report> reports;
  boost::system::error_code error;
  const json::value whole = json::parse({text.data(), text.size()}, error);
  if (error || !whole.is_object()) {
    return reports;
  }
  for (const json::value& each : array_of(whole.get_object(), "testsuites")) {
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

}  // namespace quorate::runner
