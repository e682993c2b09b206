// SPDX-License-Identifier: Apache-2.0
// The adapters of Jest and Vitest, which write the same JSON report. A part is one of their shards.
#include <algorithm>
#include <cstdlib>
#include <filesystem>

#include "base/text.h"
#include "engine/runner/adapter/adapter.h"
#include "engine/runner/fields.h"
#include "engine/runner/output.h"
#include "engine/runner/plan/words.h"

namespace quorate::runner {
namespace {

// How many test files a project has, or why its tests must run in one process.
struct Division {
  size_t files = 0;
  std::string obstacle;
};
constexpr const char* kOfCoverage = "coverage is measured over all tests";
constexpr const char* kOfSetup = "a global setup or teardown must run once";
constexpr const char* kOfListing = "it does not list its files";

// Prints the number of files, or a word for an obstacle.
constexpr const char* kVitestProbe = R"(
import { createVitest, parseCLI } from 'vitest/node';
const { filter, options } = parseCLI(['vitest', 'run', ...process.argv.slice(1)]);
const vitest = await createVitest('test', { ...options, watch: false, run: true });
const configs = [vitest.config, ...vitest.projects.map((project) => project.config)];
const files = await vitest.getRelevantTestSpecifications(filter);
const word = vitest.config.coverage.enabled ? 'coverage'
  : configs.some((config) => config.globalSetup.length > 0) ? 'setup' : files.length;
process.stdout.write(`\n${word}\n`, () => process.exit(0));
)";

Division divide_jest(Command command, const SuiteRequest& request) {
  constexpr int kVersionWithShards = 29;
  command.words = joined({"jest", "--showConfig"}, request.words);
  const boost::json::object shown = object_from(output_of(command).value_or(""));
  const boost::json::object& global = object_of(shown, "globalConfig");
  const auto has_setup = [](const boost::json::value& config) {
    return config.is_object() && !(text_of(config.get_object(), "globalSetup") +
                                   text_of(config.get_object(), "globalTeardown"))
                                      .empty();
  };
  const boost::json::array& projects = array_of(shown, "configs");
  if (truth_of(global, "collectCoverage")) {
    return {0, kOfCoverage};
  }
  if (has_setup(global) || std::any_of(projects.begin(), projects.end(), has_setup)) {
    return {0, kOfSetup};
  }
  if (std::atoi(text_of(shown, "version").c_str()) < kVersionWithShards ||
      text_of(global, "testSequencer").find("@jest/test-sequencer") == std::string::npos) {
    return {0, "its version or its test sequencer may have no shards"};
  }
  command.words = joined({"jest", "--listTests"}, request.words);
  const std::vector<std::string> lines = lines_of(output_of(command).value_or(""));
  const auto files = std::count_if(lines.begin(), lines.end(),
                                   [](const std::string& line) { return line.starts_with("/"); });
  return {static_cast<size_t>(files), files == 0 ? kOfListing : ""};
}

Division divide_vitest(Command command, const SuiteRequest& request) {
  command.words = joined({"node", "--input-type=module", "-e", kVitestProbe, "--"}, request.words);
  const std::string word = joined({""}, lines_of(output_of(command).value_or(""))).back();
  size_t files = 0;
  return read_whole(word, files) && files > 0 ? Division{files, ""}
                                              : Division{0, word == "coverage" ? kOfCoverage
                                                            : word == "setup"  ? kOfSetup
                                                                               : kOfListing};
}

// `own`: the program and its flags. The user's words come last, since their flags may take lists.
Result<Found> plan_shards(const Adapter& adapter, const SuiteRequest& request,
                          std::vector<std::string> own,
                          Division (*divide)(Command, const SuiteRequest&)) {
  const std::string name(adapter.name);
  for (const std::string& word : request.words) {
    if (word.starts_with("--outputFile") || word == "--watch" || word == "--watchAll") {
      return Status(Code::kInvalidArgument, "quorate test " + name + " does not take " + word);
    }
  }
  if (request.slots > 0) {
    own.push_back("--maxWorkers=" + std::to_string(request.slots));
  }
  if (request.failures_max > 0) {
    own.push_back("--bail=" + std::to_string(request.failures_max));
  }
  Test whole = make_suite(adapter, name, request, joined(own, request.words));
  whole.command.reports = kReportFile;
  // The nearest node_modules comes first, as in a script of npm.
  std::filesystem::path folder;
  for (const std::filesystem::path& part : std::filesystem::path(request.folder)) {
    folder /= part;
    whole.command.modifications.push_back("PATH=path_list_prepend:" +
                                          (folder / "node_modules/.bin").string());
  }
  const Division division = request.parts <= 1 || !request.groups.empty()
                                ? Division{0, "only some files run"}
                                : divide(whole.command, request);
  if (!division.obstacle.empty()) {
    return undivided(std::move(whole), request, division.obstacle);
  }
  Found found;
  const size_t count = std::min<size_t>(division.files, request.parts);
  for (size_t number = 1; number <= count; ++number) {
    const std::string shard = "--shard=" + std::to_string(number) + "/" + std::to_string(count);
    Test& part = found.tests.emplace_back(whole);
    part.name += " " + shard;
    part.command.words = joined(joined(own, {shard}), request.words);
  }
  return found;
}

Result<Found> plan_jest(const SuiteRequest& request) {
  std::vector<std::string> words = {"jest"};
  for (const std::string& file : request.groups) {  // Jest takes regular expressions
    std::string& pattern = words.emplace_back();
    for (const char c : file.substr(file.starts_with("../") ? file.rfind("../") + 3 : 0)) {
      pattern += std::string_view("\\^$.|?*+()[]{}").find(c) == std::string_view::npos ? c : '.';
    }
  }
  words = joined(words, {"--json", "--outputFile=" + std::string(kReportFile)});
  return plan_shards(kJestAdapter, request, words, divide_jest);
}

Result<Found> plan_vitest(const SuiteRequest& request) {
  const std::vector<std::string> words = joined(
      joined({"vitest", "run"}, request.groups),
      {"--reporter=default", "--reporter=json", "--outputFile.json=" + std::string(kReportFile)});
  return plan_shards(kVitestAdapter, request, words, divide_vitest);
}

class JestReader final : public Reader {
 public:
  using Reader::Reader;

  Status take_report(const std::string& text) override {
    const boost::json::object report = object_from(text);
    if (!report.contains("testResults")) {
      return Status(Code::kInvalidArgument, "it is no JSON object with testResults");
    }
    for (const boost::json::value& file : array_of(report, "testResults")) {
      if (file.is_object()) {
        take_file(file.get_object());
      }
    }
    return {};
  }

 private:
  void take_file(const boost::json::object& file) const {
    const std::string path = text_of(file, "name");
    const std::string group = relative_to(options_.folder, path);
    bool has_failure = false;
    for (const boost::json::value& each : array_of(file, "assertionResults")) {
      const boost::json::object test = each.is_object() ? each.get_object() : boost::json::object();
      std::string name = group + "::";
      for (const std::string& title : texts_of(array_of(test, "ancestorTitles"))) {
        name += title.empty() ? "" : title + " > ";
      }
      Report report = explained(path, texts_of(array_of(test, "failureMessages")));
      report.outcome = outcome_of(text_of(test, "status"));
      report.duration = from_seconds(number_of(test, "duration") / 1'000);
      has_failure = has_failure || is_failure(report.outcome);
      options_.on_result(name + text_of(test, "title"), std::move(report));
    }
    if (text_of(file, "status") == "failed" && !has_failure) {
      Report report = explained(path, {text_of(file, "message")});
      report.outcome = Outcome::kFailed;
      report.message = "the file has failed outside of its tests";
      options_.on_result(group, std::move(report));
    }
  }

  static Outcome outcome_of(std::string_view status) {
    constexpr std::string_view kSkipped[] = {"pending", "skipped", "todo", "disabled"};
    return status == "passed"           ? Outcome::kPassed
           : is_among(status, kSkipped) ? Outcome::kSkipped
                                        : Outcome::kFailed;
  }

  // The first line of an error is its message, and its stack names the line of the test.
  [[nodiscard]] Report explained(const std::string& path,
                                 const std::vector<std::string>& errors) const {
    Output output;
    for (const std::string& error : errors) {
      output.add(plain_text(error) + "\n");
    }
    Report report;
    report.output = output.text();
    report.message = report.output.substr(0, report.output.find('\n'));
    report.detail = without_end(report.output.substr(0, report.output.find("\n    at ")), 1'000);
    if (const size_t at = report.output.find(path + ":"); at != std::string::npos) {
      const int line = std::atoi(report.output.c_str() + at + path.size() + 1);
      report.place = relative_to(options_.folder, path) + ":" + std::to_string(line);
    }
    return report;
  }
};

}  // namespace

const Adapter kJestAdapter = {"jest", plan_jest, reader_of<JestReader>, false, {"package.json"}};
const Adapter kVitestAdapter = {
    "vitest", plan_vitest, reader_of<JestReader>, false, {"package.json"}};

}  // namespace quorate::runner
