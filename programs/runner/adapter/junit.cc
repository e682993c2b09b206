// SPDX-License-Identifier: Apache-2.0
// The reader for JUnit XML, as written by Maven, Gradle and most other tools.
#include <boost/property_tree/ptree.hpp>
#include <boost/property_tree/xml_parser.hpp>
#include <cstdlib>
#include <sstream>

#include "base/format.h"
#include "base/text.h"
#include "programs/runner/adapter/adapter.h"
#include "programs/runner/fields.h"
#include "programs/runner/output.h"

namespace quorate::runner {
namespace {

using Element = boost::property_tree::ptree;

std::string attribute_of(const Element& element, const std::string& name) {
  const auto found = element.get_child_optional("<xmlattr>." + name);
  return found ? found->data() : "";
}

double numeric_attribute(const Element& element, const std::string& name) {
  std::string text = attribute_of(element, name);
  std::erase(text, ',');  // Maven Surefire writes thousands separators, as in "1,024.5".
  return std::strtod(text.c_str(), nullptr);
}

constexpr std::string_view kJunitFailures[] = {"failure", "error",        "fail",
                                               "failed",  "rerunfailure", "rerunerror"};

// Copies the XML tree `from` to `to`, keeping only JUnit's elements. Their names are converted to
// lower case and lose any namespace prefix. The children of an unknown element are still copied, so
// that a failure nested in it is not missed.
void copy_known_elements(const Element& from, Element& to) {
  constexpr std::string_view kNonFailureTags[] = {"testsuites", "testsuite",  "testcase",
                                                  "skipped",    "system-out", "system-err"};
  for (const auto& [raw_tag, child] : from) {
    const std::string tag = lower_case(raw_tag.substr(raw_tag.rfind(':') + 1));
    if (tag == "<xmlattr>") {
      continue;
    }
    if (!is_one_of(tag, kJunitFailures) && !is_one_of(tag, kNonFailureTags)) {
      copy_known_elements(child, to);
      continue;
    }
    Element& copy = to.push_back({tag, Element(child.data())})->second;
    if (const auto attributes = child.get_child_optional("<xmlattr>")) {
      copy.add_child("<xmlattr>", *attributes);
    }
    copy_known_elements(child, copy);
  }
}

class JunitReader final : public ReportReader {
 public:
  using ReportReader::ReportReader;

  Status parse_report(const std::string& text) override {
    Element raw_document;
    try {
      std::istringstream stream(text);
      read_xml(stream, raw_document, boost::property_tree::xml_parser::no_comments);
    } catch (const boost::property_tree::xml_parser_error& error) {
      return Status(Code::kInvalidArgument,
                    str_format("line {} is invalid XML: {}", error.line(), error.message()));
    }
    Element document;
    copy_known_elements(raw_document, document);
    if (document.count("testsuites") + document.count("testsuite") == 0) {
      return Status(Code::kInvalidArgument, "the XML root must be <testsuites> or <testsuite>");
    }
    (void)parse_suite(document);
    return {};
  }

 private:
  // Reports all test cases below `parent`. Returns true if any failure was reported.
  [[nodiscard]] bool parse_children(const Element& parent) const {
    bool has_failure = false;
    for (const auto& [tag, child] : parent) {
      if (tag == "testcase") {
        has_failure |= parse_case(child);
      } else if (tag.starts_with("testsuite")) {
        has_failure |= parse_suite(child);
      } else if (tag != "<xmlattr>") {
        has_failure |= parse_children(child);
      }
    }
    return has_failure;
  }

  // Reports the test cases of a <testsuite>, and returns true if there was a failure. If the suite
  // declares failures but none of its cases has failed, the suite itself is reported as failed.
  [[nodiscard]] bool parse_suite(const Element& suite) const {
    const bool has_failure = parse_children(suite);
    AttemptReport report = report_of(suite);
    if (has_failure || (!is_failure(report.outcome) && numeric_attribute(suite, "failures") <= 0 &&
                        numeric_attribute(suite, "errors") <= 0)) {
      return has_failure;
    }
    report.outcome = Outcome::kFailed;
    report.message = "the JUnit <testsuite> declares a failure, but none of its test cases failed";
    options_.on_result(str_format("{}::{}", options_.suite, attribute_of(suite, "name")),
                       std::move(report));
    return true;
  }

  [[nodiscard]] bool parse_case(const Element& test) const {
    const std::string class_name = attribute_of(test, "classname");
    AttemptReport report = report_of(test);
    if (parse_children(test)) {
      report.outcome = Outcome::kFailed;
    }
    const bool has_failed = is_failure(report.outcome);
    options_.on_result(str_format("{}::{}{}{}", options_.suite, class_name,
                                  class_name.empty() ? "" : ".", attribute_of(test, "name")),
                       std::move(report));
    return has_failed;
  }

  static AttemptReport report_of(const Element& element) {
    constexpr std::string_view kNotRun[] = {"notrun", "disabled", "skipped"};
    const std::string status = lower_case(attribute_of(element, "status"));
    AttemptReport report;
    report.duration = from_seconds(numeric_attribute(element, "time"));
    if (is_one_of(status, kJunitFailures)) {
      report.outcome = Outcome::kFailed;
    } else if (is_one_of(status, kNotRun)) {
      report.outcome = Outcome::kSkipped;
    } else {
      report.outcome = Outcome::kPassed;
    }
    TruncatedOutput output;
    for (const auto& [tag, child] : element) {
      const bool is_verdict = is_one_of(tag, kJunitFailures) || tag == "skipped";
      if (is_verdict && (!is_failure(report.outcome) || report.message.empty())) {
        const bool has_failed = is_failure(report.outcome) || tag != "skipped";
        const std::string message = attribute_of(child, "message");
        report.outcome = has_failed ? Outcome::kFailed : Outcome::kSkipped;
        report.message = message.substr(0, message.find('\n'));
      }
      if (is_verdict || tag == "system-out" || tag == "system-err") {
        output.add(std::string(trim(child.data())) + "\n");
      }
    }
    report.output = output.text();
    return report;
  }
};

}  // namespace

const ToolAdapter kJunitAdapter = {"junit", nullptr, make_reader_for<JunitReader>};

}  // namespace quorate::runner
