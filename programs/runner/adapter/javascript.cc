// SPDX-License-Identifier: Apache-2.0
// The adapters for Jest and Vitest, which write the same JSON report. Tests are split with --shard.
#include <algorithm>
#include <cctype>
#include <cstdlib>
#include <filesystem>
#include <map>

#include "base/format.h"
#include "base/text.h"
#include "programs/runner/adapter/adapter.h"
#include "programs/runner/fields.h"
#include "programs/runner/output.h"
#include "programs/runner/plan/words.h"

namespace quorate::runner {
namespace {

// The test files of a project, and whether they can be split into shards.
struct ShardableFiles {
  std::vector<std::string> files;
  std::string unshardable_reason;  // why the files cannot be split; empty if they can
};
constexpr const char* kCoverageReason = "coverage is measured over all tests";
constexpr const char* kGlobalSetupReason = "a global setup or teardown must run once";
constexpr const char* kListingFailedReason = "its test files could not be listed";

// A Node script that prints the project's test files, one per line. Its last line says what
// prevents splitting them into shards: "coverage", "setup" (a global setup) or "none".
constexpr const char* kVitestProbe = R"(
import { createVitest, parseCLI } from 'vitest/node';
const { filter, options } = parseCLI(['vitest', 'run', ...process.argv.slice(1)]);
const vitest = await createVitest('test', { ...options, watch: false, run: true });
const configs = [vitest.config, ...vitest.projects.map((project) => project.config)];
const files = await vitest.getRelevantTestSpecifications(filter);
const word = vitest.config.coverage.enabled ? 'coverage'
  : configs.some((config) => config.globalSetup.length > 0) ? 'setup' : 'none';
const paths = files.map((file) => file.moduleId).join('\n');
process.stdout.write(`\n${paths}\n${word}\n`, () => process.exit(0));
)";

// A Vitest reporter that prints the errors that the JSON report omits. It also loads the project's
// custom reporters, which our --reporter flags would otherwise disable. Custom reporters must stay
// active because they can make the test run fail.
constexpr const char* kVitestReporter = R"(
const builtIn = `agent basic blob default dot github-actions hanging-process html json junit minimal
  tap tap-flat tree verbose`.split(/\s+/);
const print = (file, error) => process.stdout.write(`\nquorate-error ${
  JSON.stringify({ file, text: String(error?.stack || error?.message || error) })}\n`);
const visit = (task, file) => {
  if (!task.tasks) return;
  task.result?.errors?.forEach((error) => print(file, error));
  task.tasks.forEach((each) => visit(each, file));
};
export default class {
  async onInit(vitest) {
    this.config = vitest.config;
    if (this.config.reporters.length > 3) return; // the user has named others
    for (const entry of [(vitest.vite ?? vitest.server).config.test?.reporters ?? []].flat()) {
      let [reporter, options = {}] = [entry].flat();
      if (builtIn.includes(reporter)) continue;
      if (typeof reporter === 'string') {
        const module = await (vitest.import?.(reporter) ?? vitest.runner.executeId(reporter));
        reporter = new module.default(options);
      }
      vitest.reporters.push(reporter);
      await reporter.onInit?.(vitest);
    }
  }
  onTestRunEnd(modules, errors) { this.onFinished(modules.map((each) => each.task), errors); }
  onFinished(files = [], errors = []) {
    if (this.isDone) return;
    this.isDone = true;
    files.forEach((file) => visit(file, file.filepath));
    if (!this.config.dangerouslyIgnoreUnhandledErrors) errors.forEach((error) => print('', error));
  }
}
)";
constexpr std::string_view kVitestErrorPrefix = "quorate-error ";

// Encodes the source of a JavaScript module as a data: URL. Vitest can load the module from the
// command line that way, so no extra file has to be sent to workers.
std::string to_data_url(std::string_view text) {
  return "data:text/javascript," + percent_encode(text);
}

std::vector<std::string> filter_absolute_paths(std::vector<std::string> lines) {
  std::erase_if(lines, [](const std::string& line) { return !line.starts_with("/"); });
  return lines;
}

ShardableFiles list_jest_files(LaunchSpec command, const SuiteRequest& request) {
  constexpr int kVersionWithShards = 29;
  command.argv = concat({"jest", "--listTests"}, request.tool_args);
  const std::vector<std::string> files =
      filter_absolute_paths(split_lines(capture_stdout(command).value_or("")));
  command.argv = concat({"jest", "--showConfig"}, request.tool_args);
  const boost::json::object shown_config =
      parse_object_or_empty(capture_stdout(command).value_or(""));
  const boost::json::object& global = object_of(shown_config, "globalConfig");
  const auto has_setup = [](const boost::json::value& config) {
    return config.is_object() && !(text_of(config.get_object(), "globalSetup") +
                                   text_of(config.get_object(), "globalTeardown"))
                                      .empty();
  };
  const boost::json::array& projects = array_of(shown_config, "configs");
  if (bool_of(global, "collectCoverage")) {
    return {files, kCoverageReason};
  }
  if (has_setup(global) || std::ranges::any_of(projects, has_setup)) {
    return {files, kGlobalSetupReason};
  }
  if (std::atoi(text_of(shown_config, "version").c_str()) < kVersionWithShards ||
      !text_of(global, "testSequencer").contains("@jest/test-sequencer")) {
    return {files, "this Jest version or its test sequencer may not support shards"};
  }
  return {files, files.empty() ? kListingFailedReason : ""};
}

ShardableFiles list_vitest_files(LaunchSpec command, const SuiteRequest& request) {
  command.argv =
      concat({"node", "--input-type=module", "-e", kVitestProbe, "--"}, request.tool_args);
  const std::vector<std::string> lines =
      concat({""}, split_lines(capture_stdout(command).value_or("")));
  const std::vector<std::string> files = filter_absolute_paths(lines);
  if (lines.back() == "coverage") {
    return {files, kCoverageReason};
  }
  if (lines.back() == "setup") {
    return {files, kGlobalSetupReason};
  }
  if (lines.back() != "none" || files.empty()) {
    return {files, kListingFailedReason};
  }
  return {files, ""};
}

// Returns the Jest or Vitest commands to run: one per shard if `list_files` finds no obstacle to
// sharding. Each command starts with `base_args`, the program name and our flags. The user's
// arguments come last, because they may end in a list-valued flag that would swallow any arguments
// of ours.
Result<DiscoveredTests> plan_shards(const ToolAdapter& adapter, const SuiteRequest& request,
                                    std::vector<std::string> base_args,
                                    ShardableFiles (*list_files)(LaunchSpec, const SuiteRequest&)) {
  const std::string name(adapter.name);
  constexpr std::string_view kNonTestFlags[] = {"--listTests", "--showConfig", "--clearCache",
                                                "--listTags",  "--init",       "--version"};
  for (const std::string& arg : request.tool_args) {
    if (is_one_of(arg, kNonTestFlags)) {
      return Status(Code::kInvalidArgument,
                    str_format("{} runs no test; call {} itself", arg, name));
    }
    if (arg.starts_with("--outputFile") || arg == "--watch" || arg == "--watchAll") {
      return Status(Code::kInvalidArgument,
                    str_format("quorate test {} does not take {}", name, arg));
    }
  }
  if (request.parallelism > 0) {
    base_args.push_back(str_format("--maxWorkers={}", request.parallelism));
  }
  if (request.failures_max > 0) {
    base_args.push_back(str_format("--bail={}", request.failures_max));
  }
  TestSpec unsharded_suite =
      make_suite(adapter, name, request, concat(base_args, request.tool_args));
  unsharded_suite.command.report_glob = kReportFile;
  // As in an npm script, the nearest node_modules/.bin comes first in PATH.
  std::filesystem::path folder;
  for (const std::filesystem::path& part : std::filesystem::path(request.folder)) {
    folder /= part;
    unsharded_suite.command.environment_modifications.push_back(
        "PATH=path_list_prepend:" + (folder / "node_modules/.bin").string());
  }
  const ShardableFiles shardable = request.shard_count <= 1 || !request.groups.empty()
                                       ? ShardableFiles{{}, "only some files run"}
                                       : list_files(unsharded_suite.command, request);
  if (!shardable.unshardable_reason.empty()) {
    DiscoveredTests found =
        unsharded_plan(std::move(unsharded_suite), request, shardable.unshardable_reason);
    found.files = shardable.files;
    return found;
  }
  DiscoveredTests found;
  found.files = shardable.files;
  const size_t count = std::min<size_t>(shardable.files.size(), request.shard_count);
  for (size_t number = 1; number <= count; ++number) {
    const std::string shard = str_format("--shard={}/{}", number, count);
    TestSpec& part = found.tests.emplace_back(unsharded_suite);
    part.name += " " + shard;
    part.command.argv = concat(concat(base_args, {shard}), request.tool_args);
  }
  return found;
}

Result<DiscoveredTests> plan_jest(const SuiteRequest& request) {
  std::vector<std::string> args = {"jest"};
  // Jest treats file arguments as regular expressions, so replace each metacharacter in a file name
  // with the wildcard ".".
  for (const std::string& file : request.groups) {
    std::string& pattern = args.emplace_back();
    for (const char c : file.substr(file.starts_with("../") ? file.rfind("../") + 3 : 0)) {
      pattern += std::string_view("\\^$.|?*+()[]{}").find(c) == std::string_view::npos ? c : '.';
    }
  }
  args = concat(args, {"--json", "--outputFile=" + std::string(kReportFile)});
  return plan_shards(kJestAdapter, request, args, list_jest_files);
}

Result<DiscoveredTests> plan_vitest(const SuiteRequest& request) {
  const std::vector<std::string> args =
      concat(concat({"vitest", "run"}, request.groups),
             {"--reporter=default", "--reporter=json", "--reporter=" + to_data_url(kVitestReporter),
              "--outputFile.json=" + std::string(kReportFile)});
  return plan_shards(kVitestAdapter, request, args, list_vitest_files);
}

class JestReader final : public ReportReader {
 public:
  using ReportReader::ReportReader;

  bool parse_line(std::string_view raw, Instant /*now*/) override {
    if (raw.starts_with(kVitestErrorPrefix)) {
      const boost::json::object error =
          parse_object_or_empty(raw.substr(kVitestErrorPrefix.size()));
      errors_[text_of(error, "file")].push_back(text_of(error, "text"));
      return true;
    }
    const std::string line = strip_control_codes(raw);
    if ((line.starts_with("Jest: ") || line.starts_with("ERROR: ")) &&
        line.contains(" threshold")) {
      errors_[""].push_back(line);
    }
    return false;
  }

  Status parse_report(const std::string& text) override {
    const boost::json::object report = parse_object_or_empty(text);
    if (!report.contains("testResults")) {
      return Status(Code::kInvalidArgument, "the report is not a JSON object with testResults");
    }
    for (const boost::json::value& file : array_of(report, "testResults")) {
      if (file.is_object()) {
        parse_file_result(file.get_object());
      }
    }
    // Some errors belong to no file, such as a missed coverage threshold. If no test has failed,
    // the command itself is reported as failed, and its output shows them. If a test has failed,
    // they would go unnoticed, so report them as a separate failure.
    if (has_failure_ && errors_.contains("")) {
      AttemptReport suite_report = report_from_errors(options_.folder, errors_[""]);
      suite_report.outcome = Outcome::kFailed;
      options_.on_result(options_.suite, std::move(suite_report));
    }
    return {};
  }

 private:
  void parse_file_result(const boost::json::object& file) {
    const std::string path = text_of(file, "name");
    const std::string group = relative_to(options_.folder, path);
    bool has_failed_test = false;
    for (const boost::json::value& each : array_of(file, "assertionResults")) {
      const boost::json::object test = each.is_object() ? each.get_object() : boost::json::object();
      std::string name = group + "::";
      for (const std::string& title : strings_of(array_of(test, "ancestorTitles"))) {
        if (!title.empty()) {
          name += title + " > ";
        }
      }
      AttemptReport report =
          report_from_errors(path, strings_of(array_of(test, "failureMessages")));
      report.outcome = outcome_of(text_of(test, "status"));
      report.duration = from_seconds(number_of(test, "duration") / 1'000);
      has_failed_test = has_failed_test || is_failure(report.outcome);
      options_.on_result(name + text_of(test, "title"), std::move(report));
    }
    const bool has_file_failed = text_of(file, "status") == "failed";
    const std::string message = text_of(file, "message");
    const bool has_errors = !path.empty() && errors_.contains(path);
    has_failure_ = has_failure_ || has_failed_test || has_file_failed;
    if (has_file_failed &&
        (!has_failed_test || has_errors || message.contains("Test suite failed to run"))) {
      AttemptReport report =
          report_from_errors(path, has_errors ? errors_[path] : std::vector{message});
      report.outcome = Outcome::kFailed;
      report.message = "the test file failed in code outside of its tests";
      options_.on_result(group, std::move(report));
    }
  }

  static Outcome outcome_of(std::string_view status) {
    constexpr std::string_view kSkipped[] = {"pending", "skipped", "todo", "disabled"};
    if (status == "passed") {
      return Outcome::kPassed;
    }
    if (is_one_of(status, kSkipped)) {
      return Outcome::kSkipped;
    }
    return Outcome::kFailed;
  }

  // Takes the message from the first line of the errors, and the location from their stack trace.
  [[nodiscard]] AttemptReport report_from_errors(const std::string& path,
                                                 const std::vector<std::string>& errors) const {
    TruncatedOutput output;
    for (const std::string& error : errors) {
      output.add(strip_control_codes(error) + "\n");
    }
    AttemptReport report;
    report.output = output.text();
    report.message = report.output.substr(0, report.output.find('\n'));
    report.detail = truncate_end(report.output.substr(0, report.output.find("\n    at ")), 1'000);
    if (const size_t at = report.output.find(path + ":"); at != std::string::npos) {
      const int line = std::atoi(report.output.c_str() + at + path.size() + 1);
      report.location = str_format("{}:{}", relative_to(options_.folder, path), line);
    }
    return report;
  }

  // Errors outside of tests, by file path. The empty path stands for the whole command.
  std::map<std::string, std::vector<std::string>> errors_;
  bool has_failure_ = false;
};

ToolAdapter javascript_adapter(std::string_view name,
                               Result<DiscoveredTests> (*plan)(const SuiteRequest&)) {
  return {name,
          plan,
          make_reader_for<JestReader>,
          true,
          {"package.json"},
          {".test.", ".spec.", "/__tests__/"},
          true};
}

}  // namespace

const ToolAdapter kJestAdapter = javascript_adapter("jest", plan_jest);
const ToolAdapter kVitestAdapter = javascript_adapter("vitest", plan_vitest);

}  // namespace quorate::runner
