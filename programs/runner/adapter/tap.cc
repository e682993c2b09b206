// SPDX-License-Identifier: Apache-2.0
// The reader for the Test Anything Protocol (TAP), versions 12 to 14, on standard output.
//
// Subtests are indented by four spaces and precede the result line of their parent.
#include <cstdlib>
#include <map>

#include "base/format.h"
#include "base/text.h"
#include "programs/runner/adapter/adapter.h"
#include "programs/runner/fields.h"
#include "programs/runner/output.h"

namespace quorate::runner {
namespace {

constexpr size_t kTapIndent = 4;

struct TapPoint {
  std::string name;
  AttemptReport report;
  size_t number = 0;  // zero if the line has no number
};

// One nesting level: the top-level tests, or the subtests of one test.
struct TapNestingLevel {
  std::optional<size_t> planned_count;
  size_t count = 0;

  // Compares the number of results with the number that the plan line ("1..12") announced. Returns
  // an error message if they differ or there was no plan, and otherwise "".
  [[nodiscard]] std::string plan_mismatch() const {
    if (planned_count == count) {
      return "";
    }
    if (planned_count) {
      return str_format("the TAP plan announces {} tests, but {} have a result", *planned_count,
                        count);
    }
    return "the output has no TAP plan line, such as 1..12";
  }
};

bool starts_with_word(std::string_view text, std::string_view word) {
  return text.starts_with(word) && (text.size() == word.size() || text[word.size()] == ' ');
}

// Parses a result line such as "not ok 3 - name # todo reason".
std::optional<TapPoint> parse_test_point(std::string_view text) {
  const bool is_ok = starts_with_word(text, "ok");
  if (!is_ok && !starts_with_word(text, "not ok")) {
    return std::nullopt;
  }
  TapPoint point;
  point.report.outcome = is_ok ? Outcome::kPassed : Outcome::kFailed;
  text = trim(text.substr(text.find("ok") + 2));
  if (const std::string_view first = text.substr(0, text.find(' '));
      parse_whole_number(first, point.number)) {
    text = trim(text.substr(first.size()));
  }
  text = trim(text.substr(starts_with_word(text, "-") ? 1 : 0));
  for (size_t at = 0; at < text.size(); ++at) {
    std::string_view rest = "";
    if (text[at] == '#') {
      rest = trim(text.substr(at + 1));
    }
    const std::string directive = lower_case(rest.substr(0, 4));
    if (directive == "skip" || starts_with_word(lower_case(rest.substr(0, 5)), "todo")) {
      // A "not ok" line is a failure even with a SKIP directive, as in Perl's `prove` tool.
      if (directive == "skip") {
        point.report.outcome = is_ok ? Outcome::kSkipped : Outcome::kFailed;
      } else if (is_ok) {
        point.report.outcome = Outcome::kUnexpectedPass;
      } else {
        point.report.outcome = Outcome::kExpectedFailure;
      }
      point.report.message = trim(rest.substr(std::min(rest.find(' '), rest.size())));
      break;
    }
    const std::string_view two_chars = text.substr(at, 2);
    if (two_chars == "\\#" || two_chars == "\\\\") {
      ++at;
    }
    point.name += text[at];
  }
  point.name = trim(point.name);
  return point;
}

class TapReader final : public ReportReader {
 public:
  using ReportReader::ReportReader;

  bool parse_line(std::string_view line, Instant now) override {
    const std::string_view text = trim(line);
    const size_t indent = text.empty() ? 0 : line.find_first_not_of(' ');
    last_result_at_ = last_result_at_.value_or(now);
    if (yaml_indent_ && !text.empty() && indent < *yaml_indent_) {
      fail_unterminated_yaml();
    }
    if (yaml_indent_ || (text == "---" && indent % kTapIndent == 2)) {
      parse_yaml_line(text, indent);
    } else if (std::optional<TapPoint> point =
                   indent % kTapIndent == 0 ? parse_test_point(text) : std::nullopt) {
      point->report.duration = now - *std::exchange(last_result_at_, now);
      add_test_point(std::move(*point), indent / kTapIndent);
      return false;
    } else if (lower_case(text.substr(0, 9)) == "bail out!") {
      error_ = text;
    } else if (text.starts_with("1..") && indent % kTapIndent == 0) {
      std::optional<size_t>& plan = levels_[indent / kTapIndent].planned_count;
      if (plan) {
        error_ = "the output has two TAP plan lines (1..N)";
      }
      plan = std::strtoull(std::string(text.substr(3)).c_str(), nullptr, 10);
      skip_reason_ = trim(line.substr(std::min(line.find('#'), line.size() - 1) + 1));
      return false;
    }
    diagnostics_.add(std::string(line) + "\n");
    return false;
  }

  Status finish(Instant /*now*/) override {
    attach_diagnostics();
    emit();
    if (yaml_indent_) {
      fail_unterminated_yaml();
    }
    if (error_.empty()) {
      error_ = levels_[0].plan_mismatch();
    }
    if (error_.empty() && levels_.size() > 1) {
      error_ = "the output ends with subtests whose parent test has no result line";
    }
    if (error_.empty() && levels_[0].count == 0) {
      AttemptReport report;
      report.outcome = Outcome::kSkipped;
      report.message = skip_reason_;
      options_.on_result(options_.suite, std::move(report));
    }
    if (!error_.empty()) {
      return Status(Code::kInvalidArgument, error_);
    }
    return Status();
  }

 private:
  void parse_yaml_line(std::string_view text, size_t indent) {
    constexpr std::string_view kDuration = "duration_ms:";
    yaml_indent_ = yaml_indent_.value_or(indent);
    if (indent == yaml_indent_ && text.starts_with(kDuration) && !points_.empty()) {
      const double millis = std::atof(std::string(text.substr(kDuration.size())).c_str());
      points_.back().second.report.duration = from_seconds(millis / 1'000);
    } else if (indent == yaml_indent_ && text == "...") {
      yaml_indent_.reset();
    }
  }

  void fail_unterminated_yaml() {
    yaml_indent_.reset();
    error_ = "a block of YAML does not end with '...'";
  }

  // Called after reading the result line of the test `parent`, at nesting level `depth`. Marks
  // `parent` as failed if it does not have as many subtests as the nested plan line ("1..N") says.
  void end_subtests(AttemptReport& parent, size_t depth) {
    for (auto at = levels_.upper_bound(depth); at != levels_.end(); at = levels_.erase(at)) {
      const std::string mismatch = at->second.plan_mismatch();
      if (!mismatch.empty() && parent.outcome != Outcome::kExpectedFailure) {
        parent.outcome = Outcome::kFailed;
        parent.message = "in its subtests, " + mismatch;
      }
    }
  }

  // Handles a result line (a "test point" in TAP). The result is not emitted yet: its diagnostic
  // lines follow it, and a subtest's name needs the name of its parent, which comes later.
  void add_test_point(TapPoint point, size_t depth) {
    attach_diagnostics();
    if (!points_.empty() && points_.back().first == 0) {
      emit();
    }
    end_subtests(point.report, depth);
    const size_t count = ++levels_[depth].count;
    if (depth == 0 && point.number != 0 && point.number != count) {
      error_ = str_format("test {} is out of sequence: it is numbered {}", count, point.number);
    }
    if (point.name.empty()) {
      point.name = std::to_string(point.number == 0 ? count : point.number);
    }
    // Prefix the names of this test's subtests with its name. If this test is expected to fail,
    // failures of its subtests count as expected too.
    for (auto at = points_.rbegin(); at != points_.rend() && at->first > depth; ++at) {
      AttemptReport& report = at->second.report;
      at->second.name = str_format("{} > {}", point.name, at->second.name);
      if (is_failure(report.outcome) && point.report.outcome == Outcome::kExpectedFailure) {
        report.outcome = Outcome::kExpectedFailure;
      }
    }
    points_.emplace_back(depth, std::move(point));
  }

  void attach_diagnostics() {
    if (!points_.empty()) {
      points_.back().second.report.output = diagnostics_.text();
    }
    diagnostics_.clear();
  }

  void emit() {
    for (auto& [depth, point] : std::exchange(points_, {})) {
      options_.on_result(str_format("{}::{}", options_.suite, point.name), std::move(point.report));
    }
  }

  std::vector<std::pair<size_t, TapPoint>> points_;  // not yet reported, with their depth
  TruncatedOutput diagnostics_;                      // output since the last result line
  std::optional<Instant> last_result_at_;            // time of the last result or the first line
  std::optional<size_t> yaml_indent_;                // set while inside a YAML block
  std::map<size_t, TapNestingLevel> levels_;         // the open levels, by depth
  std::string skip_reason_;
  std::string error_;
};

}  // namespace

const ToolAdapter kTapAdapter = {"tap", nullptr, make_reader_for<TapReader>};

}  // namespace quorate::runner
