// SPDX-License-Identifier: Apache-2.0
// The adapter for `go test`. It parses the events of `go test -json` and splits tests by package.
#include <cstdlib>
#include <map>

#include "base/format.h"
#include "base/text.h"
#include "programs/runner/adapter/adapter.h"
#include "programs/runner/fields.h"
#include "programs/runner/output.h"
#include "programs/runner/plan/words.h"

namespace quorate::runner {
namespace {

// These `go test` flags have the same effect whether packages are tested separately or together, so
// they allow splitting by package. Those in kGoValueFlags take a value.
constexpr std::string_view kGoSwitches[] = {"v",     "short",    "race",     "msan",    "asan",
                                            "cover", "failfast", "fullpath", "trimpath"};
constexpr std::string_view kGoValueFlags[] = {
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
  std::string unsplittable_arg;  // an argument that prevents splitting by package
};

GoTestArguments parse_go_arguments(const std::vector<std::string>& args) {
  GoTestArguments parsed;
  for (size_t at = 0; at < args.size(); ++at) {
    const std::string& arg = args[at];
    if (arg == "-args" || arg == "--args" ||
        (!arg.starts_with("-") && !parsed.trailing_flags.empty())) {
      parsed.trailing_flags.insert(parsed.trailing_flags.end(),
                                   args.begin() + static_cast<long>(at), args.end());
      parsed.unsplittable_arg = arg;
      break;
    }
    if (!arg.starts_with("-")) {
      parsed.packages.push_back(arg);
      if (arg.ends_with(".go")) {
        parsed.unsplittable_arg = arg;
      }
      continue;
    }
    const size_t begin = arg.starts_with("--") ? 2 : 1;
    const std::string name = arg.substr(begin, arg.find('=') - begin);
    std::vector<std::string> flag = {arg};
    const bool is_boolean_flag = is_one_of(name, kGoSwitches) || is_one_of(name, kGoOtherSwitches);
    if (!is_boolean_flag && !arg.contains('=') && at + 1 < args.size() &&
        (is_one_of(name, kGoValueFlags) || !args[at + 1].starts_with("-"))) {
      flag.push_back(args[++at]);
    }
    if (!is_one_of(name, kGoSwitches) && !is_one_of(name, kGoValueFlags)) {
      parsed.unsplittable_arg = arg;
    }
    if (is_one_of(name, kGoBuildFlags)) {
      parsed.build_flags = concat(parsed.build_flags, flag);
    }
    std::vector<std::string>& flags =
        parsed.packages.empty() ? parsed.leading_flags : parsed.trailing_flags;
    flags = concat(flags, flag);
  }
  return parsed;
}

Result<DiscoveredTests> plan_go(const SuiteRequest& request) {
  for (const std::string& arg : request.tool_args) {
    if ((arg.starts_with("-json=") || arg.starts_with("--json=")) && !arg.ends_with("=true")) {
      return Status(Code::kInvalidArgument,
                    "quorate test go needs go's JSON output, so it does not take " + arg);
    }
  }
  GoTestArguments parsed = parse_go_arguments(request.tool_args);
  if (!request.groups.empty() && !parsed.unsplittable_arg.ends_with(".go")) {
    parsed.packages = request.groups;
  } else if (parsed.packages.empty()) {
    parsed.packages = {"./..."};
  }
  std::vector<std::string> runner_flags = {"-json"};
  if (request.parallelism > 0) {
    runner_flags.push_back(str_format("-p={}", request.parallelism));
  }
  if (request.failures_max == 1) {
    runner_flags.emplace_back("-failfast");
  }
  // Find where to insert our flags and the package names. `go test` requires packages to precede
  // any flag that it does not know, so insert them at the front. The exception is "-C DIR", which
  // must remain the first argument.
  long insert_pos = 1;
  if (parsed.leading_flags.empty() || !parsed.leading_flags[0].starts_with("-C")) {
    insert_pos = 0;
  } else if (parsed.leading_flags[0] == "-C" && parsed.leading_flags.size() > 1) {
    insert_pos = 2;
  }
  const auto make_go_suite = [&](std::string name, const std::vector<std::string>& packages) {
    std::vector<std::string> args = parsed.leading_flags;
    const std::vector<std::string> runner_args = concat(runner_flags, packages);
    args.insert(args.begin() + insert_pos, runner_args.begin(), runner_args.end());
    return make_suite(kGoAdapter, std::move(name), request,
                      concat(concat({"go", "test"}, args), parsed.trailing_flags));
  };
  const char* const goflags_env = std::getenv("GOFLAGS");
  const std::string goflags = goflags_env == nullptr ? "" : goflags_env;
  if (goflags.contains("-p=") || goflags.contains("profile")) {
    parsed.unsplittable_arg = "GOFLAGS";
  }
  TestSpec whole_suite = make_go_suite("go test", parsed.packages);
  if (request.shard_count <= 1 || !parsed.unsplittable_arg.empty()) {
    return unsharded_plan(std::move(whole_suite), request, "of " + parsed.unsplittable_arg);
  }
  LaunchSpec list_command;
  list_command.argv = {"go", "list", "-f",
                       "{{if or .TestGoFiles .XTestGoFiles}}+{{end}}{{.ImportPath}}"};
  list_command.argv = concat(concat(list_command.argv, parsed.build_flags), parsed.packages);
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
    const std::string_view line = trim(each);
    const size_t suffix_pos = line.find(".go:");
    const size_t end =
        suffix_pos == std::string_view::npos ? suffix_pos : line.find(": ", suffix_pos);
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
    options_.on_result(str_format("{}::{}", name, test), std::move(report));
  }

  // Handles the final result of a package, and reports any test that started but has no result. If
  // the package passed, such a test is a benchmark. Otherwise it was interrupted by a crash.
  void end_package(const std::string& name, AttemptReport report, Instant now) {
    Package& package = packages_[name];
    const bool has_failed = is_failure(report.outcome);
    while (!package.running.empty()) {
      const auto [test, running_test] = *package.running.begin();
      AttemptReport unfinished_report;
      unfinished_report.outcome = has_failed ? Outcome::kCrashed : Outcome::kPassed;
      unfinished_report.duration = now - running_test.started_at;
      unfinished_report.message =
          has_failed ? "the process exited while this test was running" : "";
      package.running.begin()->second.output.add(package.output.text());
      end_test(name, test, std::move(unfinished_report));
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
