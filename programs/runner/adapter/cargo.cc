// SPDX-License-Identifier: Apache-2.0
// The adapter for `cargo test`. Tests are split by target: the library, the doc tests, and each
// binary or integration test.
//
// Stable Rust has no machine-readable test output, and enabling the unstable format would change
// how crates are built. The reader therefore parses the human-readable output.
#include <algorithm>
#include <cstdlib>
#include <map>
#include <set>

#include "base/format.h"
#include "base/text.h"
#include "programs/runner/adapter/adapter.h"
#include "programs/runner/fields.h"
#include "programs/runner/output.h"
#include "programs/runner/plan/words.h"
#include "programs/runner/processors.h"

namespace quorate::runner {
namespace {

// Tests run in parallel as one `cargo test` per target, unless the user's flags select targets or
// tests. These flags select neither. Those in kCargoValueFlags take a value.
constexpr std::string_view kCargoSwitches[] = {
    "--workspace", "--all",     "--all-features", "--no-default-features", "--release", "-r",
    "--locked",    "--offline", "--frozen",       "--no-fail-fast"};
constexpr std::string_view kCargoValueFlags[] = {"-p",         "--package", "--exclude",      "-F",
                                                 "--features", "--profile", "--manifest-path"};
constexpr std::string_view kDocTests = "Doc-tests ";

// Returns the first argument that may select targets or tests, or "".
std::string find_selection_arg(const std::vector<std::string>& flags) {
  for (size_t at = 0; at < flags.size(); ++at) {
    const std::string name = flags[at].substr(0, flags[at].find('='));
    if (!is_one_of(name, kCargoSwitches) && !is_one_of(name, kCargoValueFlags)) {
      return flags[at];
    }
    if (is_one_of(flags[at], kCargoValueFlags)) {
      ++at;
    }
  }
  return "";
}

// Finds the test targets in cargo's JSON build messages. In the result, each key is a flag that
// selects a target, such as "--lib" or "--test=foo", and the value lists the source files or doc
// tests of that target.
//
// Returns an empty map if these flags might select other tests than plain `cargo test` does. For
// example, --lib and --doc run even the tests that Cargo.toml disables with `test = false` or
// `doctest = false`.
std::map<std::string, std::set<std::string>> find_targets(const std::string& messages,
                                                          const std::string& folder) {
  std::map<std::string, std::set<std::string>> targets;
  std::set<std::pair<bool, bool>> library_test_settings;
  for (const std::string& line : split_lines(messages)) {
    const boost::json::object message = parse_object_or_empty(line);
    const boost::json::object& target = object_of(message, "target");
    const std::string kind = concat(strings_of(array_of(target, "kind")), {""}).front();
    const std::string name = text_of(target, "name");
    const bool is_library = kind.ends_with("lib") || kind == "proc-macro";
    const std::string flag = is_library ? "--lib" : str_format("--{}={}", kind, name);
    if (bool_of(object_of(message, "profile"), "test")) {
      targets[flag].insert(relative_to(folder, text_of(target, "src_path")));
    }
    if (is_library && text_of(message, "package_id").contains("path+file:")) {
      library_test_settings.emplace(bool_of(target, "test"), bool_of(target, "doctest"));
      if (bool_of(target, "doctest")) {
        targets["--doc"].insert(std::string(kDocTests) + name);
      }
    }
  }
  const bool matches_default_selection =
      library_test_settings.empty() ||
      (library_test_settings.size() == 1 && targets.contains("--lib"));
  return matches_default_selection ? targets : decltype(targets)();
}

Result<DiscoveredTests> plan_cargo(const SuiteRequest& request) {
  std::vector<std::string> words = request.tool_args;
  std::erase_if(words, [](const auto& word) { return word == "-q" || word == "--quiet"; });
  const auto dashes = std::find(words.begin(), words.end(), "--");
  std::vector<std::string> flags(words.begin(), dashes);
  const std::string selection = find_selection_arg(flags);
  std::erase(flags, "--no-fail-fast");
  flags = concat({"cargo", "test", "--message-format=json-render-diagnostics"}, flags);
  const auto make_tool_suite = [&](const std::string& name, std::vector<std::string> extra_args) {
    if (request.failures_max != 1) {
      extra_args.emplace_back("--no-fail-fast");
    }
    extra_args.insert(extra_args.end(), dashes, words.end());
    TestSpec suite = make_suite(kCargoAdapter, name, request, concat(flags, extra_args));
    suite.command.environment = {"CARGO_TERM_QUIET=false"};
    if (request.parallelism > 0) {
      suite.command.environment.push_back(str_format("RUST_TEST_THREADS={}", request.parallelism));
    }
    return suite;
  };
  if ((request.shard_count <= 1 && request.groups.empty()) || !selection.empty()) {
    return unsharded_plan(make_tool_suite("cargo test", {}), request, "of " + selection);
  }
  // Build everything once, to learn the targets from cargo's messages. This also checks that the
  // examples compile, which the per-target commands below do not.
  LaunchSpec build;
  build.argv = concat(flags, {"--no-run", "--quiet"});
  DiscoveredTests found;
  for (const auto& [flag, groups] :
       find_targets(capture_stdout(build).value_or(""), request.folder)) {
    if (request.groups.empty() ||
        std::find_first_of(groups.begin(), groups.end(), request.groups.begin(),
                           request.groups.end()) != groups.end()) {
      found.tests.push_back(make_tool_suite("cargo test " + flag, {flag}));
    }
  }
  if (found.tests.empty()) {
    return unsharded_plan(make_tool_suite("cargo test", {}), request,
                          "its targets cannot be selected one by one");
  }
  return found;
}

// Sets the location and the message of a failure from a panic in its output: the line "thread
// 'name' panicked at src/lib.rs:12:5:" and the line after it.
void parse_panic_details(AttemptReport& report) {
  constexpr std::string_view kPanicMarker = " panicked at ";
  const std::vector<std::string> lines = split_lines(report.output);
  for (size_t at = 0; at + 1 < lines.size(); ++at) {
    const size_t marker_pos = lines[at].find(kPanicMarker);
    if (marker_pos != std::string::npos && lines[at].ends_with(":")) {
      const std::string location = lines[at].substr(marker_pos + kPanicMarker.size());
      report.location = location.substr(0, location.rfind(':', location.size() - 2));
      report.message = lines[at + 1];
      return;
    }
  }
}

class CargoReader final : public ReportReader {
 public:
  using ReportReader::ReportReader;

  bool parse_line(std::string_view raw, Instant now) override {
    if (raw.starts_with(R"({"reason":)")) {
      const boost::json::object message = parse_object_or_empty(raw);
      const std::string program = text_of(message, "executable");
      if (!program.empty()) {
        source_by_binary_[program.substr(program.rfind('/'))] =
            relative_to(options_.folder, text_of(object_of(message, "target"), "src_path"));
      }
      return true;
    }
    const std::string line = strip_control_codes(raw);
    if (std::string group = parse_group_header(line); !group.empty()) {
      end_program(now);
      program_ = {};
      program_.group = std::move(group);
      program_.started_at = now;
    } else if (!program_.group.empty()) {
      program_.output.add(line + "\n");
      parse_binary_line(line, now);
    }
    return false;
  }

  Status finish(Instant now) override {
    end_program(now);
    return {};
  }

 private:
  struct Case {
    std::optional<Outcome> outcome;  // unset until the verdict has been read
    Duration duration;
    std::string message;
    TruncatedOutput output;
  };
  struct TestBinary {
    std::string group;
    Instant started_at;
    std::map<std::string, Case> cases;
    // The name and end time of each test that has finished since the line "running N tests".
    std::vector<std::pair<std::string, Instant>> end_times;
    // The time at which the line "running N tests" was read. It is reset by the summary line
    // "test result:". If it is still set when the output ends, the program exited prematurely.
    std::optional<Instant> running_since;
    std::string current_case;                  // the case that the next lines belong to
    std::vector<std::string> listed_failures;  // the indented lines since "failures:"
    size_t expected_test_count = 0;            // test count from "running 12 tests"
    bool in_output_section = false;  // in the section with the captured output of the cases
    bool has_harness = false;
    bool has_failed = false;  // cargo has reported that this program failed
    TruncatedOutput output;
  };

  // If `line` announces the next test program, returns the prefix for the names of its tests: the
  // program's main source file, or "Doc-tests CRATE". Returns "" for any other line.
  [[nodiscard]] std::string parse_group_header(const std::string& line) const {
    const std::string_view text = trim(line);
    if (line.starts_with("   " + std::string(kDocTests))) {
      return std::string(text);
    }
    for (const auto& [program, source] : source_by_binary_) {
      const size_t at = text.starts_with("Running ") ? text.find(program) : std::string::npos;
      if (at != std::string::npos) {
        return source;
      }
    }
    return "";
  }

  void parse_binary_line(const std::string& line, Instant now) {
    TestBinary& program = program_;
    const size_t dots_pos = line.find(" ... ");
    const size_t test_prefix_pos = line.find("test ");
    if (line.starts_with("error: test failed") || line.starts_with("error: doctest failed")) {
      program.has_failed = true;
    } else if (line.starts_with("test result: ")) {
      estimate_durations();
      if (line.starts_with("test result: FAILED")) {
        apply_failure_list();
      }
      program.in_output_section = false;
    } else if (line == "failures:" || line == "successes:") {
      program.in_output_section = true;
      program.current_case.clear();
      program.listed_failures.clear();
    } else if (line.starts_with("---- ") && line.ends_with(" stdout ----")) {
      program.current_case =
          line.substr(5, line.size() - std::string_view("----  stdout ----").size());
    } else if (program.in_output_section) {
      if (line.starts_with("    ")) {
        program.listed_failures.emplace_back(trim(line));
      }
      if (const auto found = program.cases.find(program.current_case);
          found != program.cases.end()) {
        found->second.output.add(line + "\n");
      }
    } else if (line.starts_with("running ") &&
               (line.ends_with("test") || line.ends_with("tests"))) {
      program.has_harness = true;
      program.expected_test_count += std::strtoull(line.c_str() + line.find(' '), nullptr, 10);
      program.running_since = program.running_since.value_or(now);
    } else if (program.has_harness && dots_pos != std::string::npos &&
               test_prefix_pos + 5 <= dots_pos && test_prefix_pos != std::string::npos) {
      std::string name = line.substr(test_prefix_pos + 5, dots_pos - test_prefix_pos - 5);
      for (const std::string_view mode : {" - should panic", " - compile fail", " - compile"}) {
        name.resize(name.size() - (name.ends_with(mode) ? mode.size() : 0));
      }
      program.cases[name] = {};
      program.current_case = name;
      record_verdict(std::string_view(line).substr(dots_pos + 5), now);
    } else if (!program.current_case.empty() &&
               (line.ends_with("ok") || line.ends_with("FAILED"))) {
      // The test's own output came between "test NAME ... " and the verdict, which ends this line.
      record_verdict(line.ends_with("ok") ? "ok" : "FAILED", now);
    }
  }

  void record_verdict(std::string_view word, Instant now) {
    Case& test_case = program_.cases[program_.current_case];
    if (word == "ignored" || word.starts_with("ignored, ")) {
      test_case.outcome = Outcome::kSkipped;
      test_case.message = word.substr(std::min(word.size(), std::string_view("ignored, ").size()));
    } else if (word == "ok" || word == "FAILED") {
      test_case.outcome = word == "ok" ? Outcome::kPassed : Outcome::kFailed;
    } else {
      return;
    }
    program_.end_times.emplace_back(std::exchange(program_.current_case, {}), now);
  }

  // Marks the tests in the "failures:" list before the summary as failed. That list is more
  // reliable than the verdicts parsed earlier, because a test's own output may look like a verdict.
  void apply_failure_list() {
    for (const std::string& name : std::exchange(program_.listed_failures, {})) {
      if (const auto found = program_.cases.find(name); found != program_.cases.end()) {
        found->second.outcome = Outcome::kFailed;
      }
    }
  }

  [[nodiscard]] std::string describe_early_exit() const {
    const size_t missing = program_.expected_test_count -
                           std::min(program_.expected_test_count, program_.cases.size());
    return "the program exited before all its tests had finished" +
           (missing == 0 ? "" : "; no result for " + humanize(missing, "test"));
  }

  // Estimates the duration of each test, because Rust's test harness prints none. The harness
  // starts tests in name order, each as soon as a thread is free. With T threads, the first T tests
  // start at once, and test number N starts when N - T tests have finished.
  void estimate_durations() {
    const auto end_times = std::exchange(program_.end_times, {});
    const Instant started_at =
        std::exchange(program_.running_since, {}).value_or(program_.started_at);
    auto by_name = end_times;
    std::ranges::sort(by_name);
    const size_t threads = count_threads();
    for (size_t at = 0; at < by_name.size(); ++at) {
      const Instant start = at < threads ? started_at : end_times[at - threads].second;
      program_.cases[by_name[at].first].duration = std::max(Duration(), by_name[at].second - start);
    }
  }

  [[nodiscard]] size_t count_threads() const {
    const auto variable = options_.environment.find("RUST_TEST_THREADS");
    std::string text = variable == options_.environment.end() ? "" : variable->second;
    for (size_t at = 1; at < options_.argv.size(); ++at) {
      const std::string& word = options_.argv[at];
      if (word.starts_with("--test-threads=") || options_.argv[at - 1] == "--test-threads") {
        text = word.substr(word.find('=') + 1);
      }
    }
    size_t threads = 0;
    if (parse_whole_number(text, threads) && threads > 0) {
      return threads;
    }
    return usable_cpu_count();
  }

  void end_program(Instant now) {
    const bool exited_early = program_.running_since.has_value();
    // With one thread, Rust prints "test NAME ... ", runs the test, and then prints "ok". If the
    // program crashed, the last "ok" may really be output of the crashing test, so do not count
    // that test as passed.
    if (exited_early && program_.current_case.empty() && !program_.end_times.empty() &&
        count_threads() == 1) {
      program_.cases[program_.end_times.back().first].outcome.reset();
    }
    estimate_durations();
    bool has_failure = false;
    for (auto& [name, test_case] : program_.cases) {
      AttemptReport report;
      // If the program finished and cargo reported no failure, trust cargo over our parser. The
      // parser can see false failures: a test's output may have obscured its "ok", or the test may
      // have run another test program that fails on purpose.
      const bool succeeded = !program_.has_failed && !exited_early;
      report.outcome =
          test_case.outcome.value_or(exited_early ? Outcome::kCrashed : Outcome::kFailed);
      if (succeeded && is_failure(report.outcome)) {
        report.outcome = Outcome::kPassed;
      }
      report.duration = test_case.duration;
      report.message = test_case.message;
      if (is_failure(report.outcome)) {
        has_failure = true;
        report.output = (test_case.output.empty() ? program_.output : test_case.output).text();
        parse_panic_details(report);
      }
      options_.on_result(str_format("{}::{}", program_.group, name), std::move(report));
    }
    // A target with `harness = false` prints no results per test, so it counts as one test.
    const bool counts_as_one_test = !program_.group.empty() && !program_.has_harness;
    if (exited_early || counts_as_one_test || (program_.has_failed && !has_failure)) {
      AttemptReport report;
      if (exited_early) {
        report.outcome = Outcome::kCrashed;
      } else if (program_.has_failed) {
        report.outcome = Outcome::kFailed;
      } else {
        report.outcome = Outcome::kPassed;
      }
      report.message = exited_early ? describe_early_exit() : "";
      report.duration = now - program_.started_at;
      report.output = program_.output.text();
      options_.on_result(program_.group, std::move(report));
    }
  }

  // The main source file of each test program, keyed by "/" plus the program's file name.
  std::map<std::string, std::string> source_by_binary_;
  TestBinary program_;
};

}  // namespace

const ToolAdapter kCargoAdapter = {"cargo", plan_cargo,     make_reader_for<CargoReader>,
                                   true,    {"Cargo.toml"}, {".rs/", "/Cargo.toml/", "/tests/"}};

}  // namespace quorate::runner
