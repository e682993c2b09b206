// SPDX-License-Identifier: Apache-2.0
// The adapter for `go test`. It parses the events of `go test -json` and splits tests by package.
#include <cstdlib>
#include <map>

#include "programs/runner/adapter/adapter.h"
#include "programs/runner/fields.h"
#include "programs/runner/output.h"
#include "programs/runner/plan/words.h"

namespace quorate::runner {
namespace {

// These `go test` flags have the same effect whether packages are tested separately or together, so
// they allow splitting by package. Those in kGoSettings take a value.
constexpr std::string_view kGoSwitches[] = {"v",     "short",    "race",     "msan",    "asan",
                                            "cover", "failfast", "fullpath", "trimpath"};
constexpr std::string_view kGoSettings[] = {
    "run",  "skip", "count", "timeout", "parallel",  "cpu",     "shuffle",
    "tags", "mod",  "vet",   "gcflags", "covermode", "ldflags", "buildvcs"};
// These flags change which files belong to a package, so they are passed to `go list` too.
constexpr std::string_view kGoBuildFlags[] = {"race", "msan", "asan", "tags", "mod"};
// Further flags that take no value. They are listed so that the parser does not consume the next
// argument. With any of them, the run is not split by package.
constexpr std::string_view kGoOtherSwitches[] = {"a",          "c",          "n",        "x",
                                                 "work",       "json",       "benchmem", "buildvcs",
                                                 "modcacherw", "linkshared", "artifacts"};

// The arguments of `go test`, split into the flags before the packages, the packages, and the rest.
struct GoTestArguments {
  std::vector<std::string> leading_flags;
  std::vector<std::string> packages;
  std::vector<std::string> trailing_flags;
  std::vector<std::string> build_flags;
  std::string other;  // an argument that prevents splitting by package
};

GoTestArguments parse_go_arguments(const std::vector<std::string>& words) {
  GoTestArguments line;
  for (size_t at = 0; at < words.size(); ++at) {
    const std::string& word = words[at];
    if (word == "-args" || word == "--args" ||
        (!word.starts_with("-") && !line.trailing_flags.empty())) {
      line.trailing_flags.insert(line.trailing_flags.end(), words.begin() + static_cast<long>(at),
                                 words.end());
      line.other = word;
      break;
    }
    if (!word.starts_with("-")) {
      line.packages.push_back(word);
      if (word.ends_with(".go")) {
        line.other = word;
      }
      continue;
    }
    const size_t begin = word.starts_with("--") ? 2 : 1;
    const std::string name = word.substr(begin, word.find('=') - begin);
    std::vector<std::string> flag = {word};
    const bool is_boolean_flag = is_one_of(name, kGoSwitches) || is_one_of(name, kGoOtherSwitches);
    if (!is_boolean_flag && word.find('=') == std::string::npos && at + 1 < words.size() &&
        (is_one_of(name, kGoSettings) || !words[at + 1].starts_with("-"))) {
      flag.push_back(words[++at]);
    }
    if (!is_one_of(name, kGoSwitches) && !is_one_of(name, kGoSettings)) {
      line.other = word;
    }
    if (is_one_of(name, kGoBuildFlags)) {
      line.build_flags = concat(line.build_flags, flag);
    }
    std::vector<std::string>& flags =
        line.packages.empty() ? line.leading_flags : line.trailing_flags;
    flags = concat(flags, flag);
  }
  return line;
}

Result<DiscoveredTests> plan_go(const SuiteRequest& request) {
  for (const std::string& word : request.words) {
    if ((word.starts_with("-json=") || word.starts_with("--json=")) && !word.ends_with("=true")) {
      return Status(Code::kInvalidArgument,
                    "quorate test go needs go's JSON output, so it does not take " + word);
    }
  }
  GoTestArguments line = parse_go_arguments(request.words);
  if (!request.groups.empty() && !line.other.ends_with(".go")) {
    line.packages = request.groups;
  } else if (line.packages.empty()) {
    line.packages = {"./..."};
  }
  std::vector<std::string> runner_flags = {"-json"};
  if (request.slots > 0) {
    runner_flags.push_back("-p=" + std::to_string(request.slots));
  }
  if (request.failures_max == 1) {
    runner_flags.emplace_back("-failfast");
  }
  // Find where to insert our flags and the package names. `go test` requires packages to precede
  // any flag that it does not know, so insert them at the front. The exception is "-C DIR", which
  // must remain the first argument.
  long first = 1;
  if (line.leading_flags.empty() || !line.leading_flags[0].starts_with("-C")) {
    first = 0;
  } else if (line.leading_flags[0] == "-C" && line.leading_flags.size() > 1) {
    first = 2;
  }
  const auto make_go_suite = [&](std::string name, const std::vector<std::string>& packages) {
    std::vector<std::string> words = line.leading_flags;
    const std::vector<std::string> runner_args = concat(runner_flags, packages);
    words.insert(words.begin() + first, runner_args.begin(), runner_args.end());
    return make_suite(kGoAdapter, std::move(name), request,
                      concat(concat({"go", "test"}, words), line.trailing_flags));
  };
  const char* const variable = std::getenv("GOFLAGS");
  const std::string flags = variable == nullptr ? "" : variable;
  if (flags.find("-p=") != std::string::npos || flags.find("profile") != std::string::npos) {
    line.other = "GOFLAGS";
  }
  TestSpec whole_suite = make_go_suite("go test", line.packages);
  if (request.shard_count <= 1 || !line.other.empty()) {
    return unsharded_plan(std::move(whole_suite), request, "of " + line.other);
  }
  LaunchSpec list_command;
  list_command.words = {"go", "list", "-f",
                        "{{if or .TestGoFiles .XTestGoFiles}}+{{end}}{{.ImportPath}}"};
  list_command.words = concat(concat(list_command.words, line.build_flags), line.packages);
  const std::vector<std::string> packages = split_lines(capture_stdout(list_command).value_or(""));
  if (packages.empty()) {
    return unsharded_plan(std::move(whole_suite), request, "'go list' failed or found no packages");
  }
  DiscoveredTests found;
  // Packages without tests get a command too, because `go test` still compiles and vets them.
  std::vector<std::string> untested;
  for (const std::string& package : packages) {
    if (package.starts_with("+")) {
      found.tests.push_back(make_go_suite(package.substr(1), {package.substr(1)}));
      // Packages may run concurrently, as they do in a single `go test` command.
      found.tests.back().is_serial = false;
    } else {
      untested.push_back(package);
    }
  }
  if (!untested.empty()) {
    found.tests.push_back(make_go_suite("go test of packages without tests", untested));
  }
  return found;
}

// Sets the location and the message of a result from its output. It recognizes the lines
// "name_test.go:12: text", which t.Error and t.Skip write, and "panic: text".
void extract_go_failure(AttemptReport& report) {
  for (const std::string& each : split_lines(report.output)) {
    const std::string_view line = trimmed(each);
    const size_t file = line.find(".go:");
    const size_t end = file == std::string_view::npos ? file : line.find(": ", file);
    if (each.starts_with("panic: ")) {
      report.location.clear();
      report.message = line;
      return;
    }
    if (end != std::string_view::npos && line.find(' ') == end + 1) {
      report.location = line.substr(0, end);
      report.message = line.substr(end + 2);
    }
  }
}

class GoReader final : public ReportReader {
 public:
  using ReportReader::ReportReader;

  bool parse_line(std::string_view line, Instant now) override {
    const boost::json::object event = parse_object_or_empty(line);
    const std::string action = text_of(event, "Action");
    const std::string test = text_of(event, "Test");
    if (action == "build-output") {
      build_outputs_[text_of(event, "ImportPath")].add(text_of(event, "Output"));
    }
    if (!event.contains("Package")) {
      return !action.empty();
    }
    const std::string name = text_of(event, "Package");
    Package& package = packages_[name];
    if (action == "run") {
      package.running[test] = {now, {}};
    } else if (action == "output") {
      append_output(package, test, text_of(event, "Output"));
    } else if (action == "pass" || action == "fail" || action == "skip") {
      AttemptReport report;
      if (action == "pass") {
        report.outcome = Outcome::kPassed;
      } else if (action == "skip") {
        report.outcome = Outcome::kSkipped;
      } else {
        report.outcome = Outcome::kFailed;
      }
      report.duration = from_seconds(number_of(event, "Elapsed"));
      if (test.empty()) {
        report.output = build_outputs_[text_of(event, "FailedBuild")].text();
        end_package(name, std::move(report), now);
      } else {
        end_test(name, test, std::move(report));
      }
    }
    return true;
  }

  Status finish(Instant /*now*/) override {
    if (!packages_.empty()) {
      return Status(Code::kInvalidArgument,
                    "go test reported no result for the package " + packages_.begin()->first);
    }
    return Status();
  }

 private:
  struct RunningGoTest {
    Instant started_at;
    TruncatedOutput output;
  };
  struct Package {
    std::map<std::string, RunningGoTest> running;
    TruncatedOutput output;  // output that belongs to no test
    bool has_failure = false;
  };

  // Adds output to the running test, or to the package if the test has already ended, as with the
  // stack trace of a panic. Progress lines such as "=== RUN" are dropped.
  static void append_output(Package& package, const std::string& test, const std::string& text) {
    const auto found = package.running.find(test);
    if (!text.starts_with("=== ")) {
      (found == package.running.end() ? package.output : found->second.output).add(text);
    }
  }

  void end_test(const std::string& name, const std::string& test, AttemptReport report) {
    Package& package = packages_[name];
    report.output = package.running[test].output.text();
    package.running.erase(test);
    package.has_failure = package.has_failure || is_failure(report.outcome);
    if (report.outcome != Outcome::kPassed) {
      extract_go_failure(report);
    }
    options_.on_result(name + "::" + test, std::move(report));
  }

  // Handles the final result of a package, and reports any test that started but has no result. If
  // the package passed, such a test is a benchmark. Otherwise it was interrupted by a crash.
  void end_package(const std::string& name, AttemptReport report, Instant now) {
    Package& package = packages_[name];
    const bool has_failed = is_failure(report.outcome);
    while (!package.running.empty()) {
      const auto [test, started] = *package.running.begin();
      AttemptReport rest;
      rest.outcome = has_failed ? Outcome::kCrashed : Outcome::kPassed;
      rest.duration = now - started.started_at;
      rest.message = has_failed ? "the process exited while this test was running" : "";
      package.running.begin()->second.output.add(package.output.text());
      end_test(name, test, std::move(rest));
    }
    if (has_failed && !package.has_failure) {
      report.output += package.output.text();
      report.message = "the package has failed outside of its tests";
      extract_go_failure(report);
      options_.on_result(name, std::move(report));
    }
    packages_.erase(name);
  }

  std::map<std::string, Package> packages_;               // packages that have no result yet
  std::map<std::string, TruncatedOutput> build_outputs_;  // compiler output, by import path
};

}  // namespace

const ToolAdapter kGoAdapter = {"go",
                                plan_go,
                                make_reader_for<GoReader>,
                                false,
                                {"go.mod", "go.work"},
                                {".go/", "/go.mod/", "/testdata/"}};

}  // namespace quorate::runner
