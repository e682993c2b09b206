// SPDX-License-Identifier: Apache-2.0
#include "programs/worker/sources.h"

#include <algorithm>
#include <cstdlib>
#include <filesystem>
#include <fstream>
#include <map>
#include <set>

#include "base/format.h"
#include "base/text.h"
#include "programs/runner/adapter/adapter.h"
#include "programs/runner/ctest.h"
#include "programs/runner/plan/run_verdict.h"
#include "programs/runner/plan/test_scheduler.h"
#include "programs/runner/programs.h"
#include "programs/runner/pytest_monitor.h"
#include "programs/worker/project.h"

namespace quorate::worker {
namespace {

namespace fs = std::filesystem;
using runner::DiscoveredTests;
using runner::FileShard;
using runner::TestHistory;

// With --divide, slow pytest files are split to balance the parallel test processes (slots). A file
// is split if it takes longer than 1/kFileSplitDivisor of one slot's share of the total test time.
constexpr int64_t kFileSplitDivisor = 4;

// The ctest flags that are passed through, and whether each takes a value.
constexpr std::pair<std::string_view, bool> kCtestSelectionFlags[] = {
    {"-R", true},
    {"-E", true},
    {"-L", true},
    {"-LE", true},
    {"-C", true},
    {"-I", true},
    {"-U", false},
    {"-FA", true},
    {"-FS", true},
    {"-FC", true},
    {"--output-on-failure", false}};

std::string resolve_build_tree(const std::string& argument) {
  if (!argument.empty()) {
    return argument;
  }
  if (fs::exists("CTestTestfile.cmake")) {
    return ".";
  }
  return "build";
}

Result<runner::CtestOptions> ctest_options(const TestOptions& options) {
  runner::CtestOptions ctest;
  for (size_t at = 0; at < options.tool_args.size(); ++at) {
    const std::string& word = options.tool_args[at];
    const auto known_flag =
        std::find_if(std::begin(kCtestSelectionFlags), std::end(kCtestSelectionFlags),
                     [&word](const auto& each) { return each.first == word; });
    if (known_flag != std::end(kCtestSelectionFlags)) {
      ctest.arguments.push_back(word);
      if (known_flag->second && at + 1 < options.tool_args.size()) {
        ctest.arguments.push_back(options.tool_args[++at]);
      }
    } else if (word.starts_with("-") || !ctest.folder.empty()) {
      return Status(Code::kInvalidArgument, "'quorate test ctest' does not accept " + word);
    } else {
      ctest.folder = word;
    }
  }
  ctest.folder = resolve_build_tree(ctest.folder);
  if (!fs::exists(fs::path(ctest.folder) / "CTestTestfile.cmake")) {
    return Status(Code::kInvalidArgument,
                  ctest.folder + " is not the build tree of a CMake project with tests");
  }
  ctest.resource_file = options.resource_file;
  ctest.time_limit = options.time_limit;
  ctest.isolates_tests = options.isolates_tests;
  return ctest;
}

Result<DiscoveredTests> find_programs(const TestOptions& options, const std::string& folder) {
  runner::TestProgramOptions programs;
  for (const std::string& word : options.tool_args) {
    (word.starts_with("-") ? programs.arguments : programs.programs).push_back(word);
  }
  if (programs.programs.empty()) {
    return Status(Code::kInvalidArgument, "gtest needs the path of a GoogleTest program");
  }
  programs.folder = folder;
  programs.time_limit = options.time_limit;
  programs.isolates_tests = options.isolates_tests;
  return runner::discover_gtest_tests(programs);
}

Result<DiscoveredTests> load_test_list(const TestOptions& options) {
  if (options.tool_args.size() != 1) {
    return Status(Code::kInvalidArgument,
                  "'quorate test commands' needs one file, with one command per line");
  }
  const Result<std::string> text = runner::read_text_file(options.tool_args[0]);
  if (!text.ok()) {
    return Status(Code::kInvalidArgument, text.status().message());
  }
  const Result<DiscoveredTests> found = runner::parse_test_list(*text, options.time_limit);
  if (!found.ok()) {
    return found.status().with_message(
        str_format("{}, {}", options.tool_args[0], found.status().message()));
  }
  return found;
}

Result<DiscoveredTests> find_suites(const runner::ToolAdapter& adapter, const TestOptions& options,
                                    uint32_t shard_count) {
  if (options.time_limit != Duration()) {
    return Status(
        Code::kInvalidArgument,
        str_format("--timeout does not work with {}: use that tool's timeout, or --deadline",
                   options.tool));
  }
  constexpr std::string_view kVitestPools[] = {"forks", "threads", "vmForks", "vmThreads"};
  if (options.tool == "vitest" && runner::is_one_of(options.pool, kVitestPools)) {
    return Status(
        Code::kInvalidArgument,
        "--pool selects a Quorate worker pool; to pass --pool to vitest, put it after --");
  }
  std::set<std::string> groups;
  if (can_limit_rerun_to_packages(options)) {
    for (const std::string& name : *options.only_tests) {
      groups.insert(name.substr(0, name.find("::")));
    }
  }
  std::error_code error;
  return adapter.plan({options.tool_args,
                       fs::current_path(error),
                       options.has_slots ? options.slots : 0,
                       options.retries == 0 ? options.failures_max : 0,
                       shard_count,
                       {groups.begin(), groups.end()}});
}

// ---- pytest -------------------------------------------------------------------------------------

std::vector<std::string> pytest_program(const TestOptions& options) {
  if (!options.python.empty()) {
    return {options.python, "-m", "pytest"};
  }
  // In a uv project with no active virtual environment, use .venv's pytest, as `uv run` does.
  std::error_code error;
  const fs::path venv_pytest = fs::current_path(error) / ".venv/bin/pytest";
  const bool is_uv_project = fs::exists("uv.lock", error) && fs::exists(venv_pytest, error) &&
                             std::getenv("VIRTUAL_ENV") == nullptr;
  return {is_uv_project ? venv_pytest.string() : "pytest"};
}

std::string file_of(std::string_view test) { return std::string(test.substr(0, test.find("::"))); }

using TestHistories = std::vector<std::pair<std::string, const TestHistory*>>;

// Splits a file's tests, as known from earlier runs, into parts whose expected duration is at most
// `max_duration`. The last part is defined as all tests that are in no other part, so it includes
// new tests.
std::vector<FileShard> split_file(const std::string& file, const TestHistories& tests,
                                  Duration max_duration) {
  std::vector<FileShard> shards = {{file, {}, false, {}, 0, {}}};
  std::set<std::string> groups;
  for (const auto& [name, history] : tests) {
    if (shards.back().expected_duration > Duration() &&
        shards.back().expected_duration + history->mean_duration > max_duration) {
      shards.push_back({file, {}, false, {}, 0, {}});
    }
    FileShard& shard = shards.back();
    shard.names.push_back(name);
    shard.expected_duration = shard.expected_duration + history->mean_duration;
    ++shard.test_count;
    groups.insert(history->group);
  }
  groups.erase("");
  // Do not split a file that uses xdist_group markers, because the tests of such a group must not
  // run concurrently.
  if (!groups.empty()) {
    FileShard whole_file = {file, {}, false, {}, tests.size(), {groups.begin(), groups.end()}};
    for (const FileShard& shard : shards) {
      whole_file.expected_duration = whole_file.expected_duration + shard.expected_duration;
    }
    return {whole_file};
  }
  FileShard& last = shards.back();
  last.names.clear();
  for (size_t at = 0; at + 1 < shards.size(); ++at) {
    last.names.insert(last.names.end(), shards[at].names.begin(), shards[at].names.end());
  }
  last.excludes_names = !last.names.empty();
  return shards;
}

// Groups the test names in `only_tests` by file, and returns one FileShard per file. A name without
// "::" selects a whole file.
std::vector<FileShard> selected_shards(const std::vector<std::string>& files,
                                       const std::vector<std::string>& only_tests) {
  std::map<std::string, FileShard> shards;
  for (const std::string& name : only_tests) {
    const std::string file = file_of(name);
    if (!std::ranges::contains(files, file)) {
      continue;
    }
    FileShard& shard = shards[file];
    shard.file = file;
    if (name != file) {
      shard.names.push_back(name);
    }
  }
  std::vector<FileShard> all;
  for (auto& [file, shard] : shards) {
    if (std::ranges::contains(only_tests, file)) {
      shard.names.clear();
    }
    shard.test_count = shard.names.size();
    all.push_back(std::move(shard));
  }
  return all;
}

}  // namespace

Result<DiscoveredTests> find_tests(const TestOptions& options, const std::string& folder,
                                   uint32_t shard_count) {
  if (const runner::ToolAdapter* const adapter = runner::find_adapter(options.tool)) {
    return find_suites(*adapter, options, shard_count);
  }
  if (options.tool == "gtest") {
    return find_programs(options, folder);
  }
  if (options.tool == "commands") {
    return load_test_list(options);
  }
  const Result<runner::CtestOptions> ctest = ctest_options(options);
  RETURN_IF_ERROR(ctest);
  return runner::discover_ctest_tests(*ctest);
}

bool can_limit_rerun_to_packages(const TestOptions& options) {
  // When failures are rerun, `options.only` lists their names. A failure of the whole command is
  // recorded under a name such as "go test ...", which does not say which packages or files failed.
  // If the list has such a name, all packages or files must run again.
  const auto is_command = [&options](const std::string& name) {
    return (name + " ").starts_with(options.tool + " ");
  };
  return options.only_tests &&
         std::none_of(options.only_tests->begin(), options.only_tests->end(), is_command);
}

std::string build_tree_of(const TestOptions& options) {
  if (options.tool != "ctest") {
    return "";
  }
  const Result<runner::CtestOptions> ctest = ctest_options(options);
  std::error_code error;
  return fs::weakly_canonical(ctest.ok() ? ctest->folder : "", error).string();
}

std::string suite_name_of(const TestOptions& options) {
  if (options.tool == "ctest") {
    return "ctest " + build_tree_of(options);
  }
  return options.tool;
}

void select_and_estimate(DiscoveredTests& found, const TestOptions& options,
                         const runner::HistoryStore& store) {
  const std::string suite = suite_name_of(options);
  std::vector<bool> is_selected(found.tests.size(), true);
  if (options.only_tests) {
    const std::set<std::string> names(options.only_tests->begin(), options.only_tests->end());
    for (size_t at = 0; at < found.tests.size(); ++at) {
      const std::string& name = found.tests[at].name;
      const auto child = names.lower_bound(name + "::");
      // Keep a test if it was selected by name. Keep a suite if it contains a selected test
      // ("SUITE::TEST"). For a tool such as go, keep everything, because the code that drives the
      // tool (its ToolAdapter) has already applied the selection.
      is_selected[at] = runner::find_adapter(options.tool) != nullptr || names.contains(name) ||
                        (!found.tests[at].command.adapter.empty() && child != names.end() &&
                         child->starts_with(name + "::"));
    }
  } else if (options.shard_count > 1) {
    is_selected = runner::shard_membership(found.tests, options.shard_index, options.shard_count);
  }
  found.tests = runner::select_tests(std::move(found.tests), std::move(is_selected));
  for (runner::TestSpec& test : found.tests) {
    const TestHistory* const history = store.find(suite, test.name);
    if (history != nullptr) {
      test.expected_duration = history->mean_duration;
    }
    const auto& suite_history = store.tests_of(suite);
    // The history records the tests of a suite as "SUITE::TEST". The suite's expected duration
    // includes the durations of all those tests.
    for (auto child = suite_history.lower_bound(test.name + "::");
         !test.command.adapter.empty() && child != suite_history.end() &&
         child->first.starts_with(test.name + "::");
         ++child) {
      test.expected_duration = test.expected_duration + child->second.mean_duration;
    }
  }
}

Result<runner::LaunchSpec> pytest_command(const TestOptions& options, const std::string& folder) {
  const std::string name(runner::kPytestPluginName);
  for (const auto& [module, text] :
       {std::pair(runner::kPytestPluginName, runner::kPytestPlugin),
        std::pair(runner::kPytestControllerName, runner::kPytestController)}) {
    std::ofstream plugin(fs::path(folder) / (std::string(module) + ".py"));
    if (!(plugin << text << std::flush)) {
      return Status(Code::kUnavailable, "cannot write to " + folder);
    }
  }
  const Result<std::vector<std::string>> safe_plugins = find_project_list("safe_plugins");
  RETURN_IF_ERROR(safe_plugins);
  runner::LaunchSpec command;
  command.environment = {"QUORATE_PYTEST_SAFE=" + join(*safe_plugins, ",")};
  command.argv =
      runner::concat(runner::concat(pytest_program(options), {"-p", name}), options.tool_args);
  command.time_limit = options.time_limit;
  return command;
}

Result<DiscoveredTests> plan_single_process_pytest(const TestOptions& options,
                                                   const runner::SingleProcessFallback& fallback) {
  if (options.time_limit != Duration()) {
    return Status(Code::kInvalidArgument,
                  "--timeout does not work when all tests run in a single pytest process: use "
                  "pytest-timeout, or --deadline");
  }
  std::vector<std::string> words = pytest_program(options);
  if (options.failures_max > 0 && options.retries == 0) {
    words.push_back(str_format("--maxfail={}", options.failures_max));
  }
  std::error_code error;
  runner::TestSpec suite =
      runner::make_suite(runner::kPytestAdapter, std::string(runner::kPytestSession),
                         {.tool_args = {}, .folder = fs::current_path(error)},
                         runner::concat(words, options.tool_args));
  suite.command.report_glob = runner::kReportFile;
  suite.command.environment = {fallback.env_variable};
  DiscoveredTests found;
  found.tests.push_back(std::move(suite));
  return found;
}

std::vector<std::string> files_of_shard(std::vector<std::string> files,
                                        const TestOptions& options) {
  if (options.shard_count > 1) {
    std::ranges::sort(files);
  }
  std::vector<std::string> chosen;
  for (size_t at = options.shard_index; at < files.size(); at += options.shard_count) {
    chosen.push_back(files[at]);
  }
  return chosen;
}

std::vector<FileShard> plan_files(const std::vector<std::string>& files, const TestOptions& options,
                                  const runner::HistoryStore& store) {
  if (options.only_tests) {
    return selected_shards(files, *options.only_tests);
  }
  std::map<std::string, TestHistories> history_by_file;
  Duration total;
  for (const auto& [name, history] : store.tests_of(suite_name_of(options))) {
    history_by_file[file_of(name)].emplace_back(name, &history);
    total = total + history.mean_duration;
  }
  const Duration max_duration =
      options.splits_files ? total / (kFileSplitDivisor * options.slots) : total;
  std::vector<FileShard> shards;
  for (const std::string& file : files_of_shard(files, options)) {
    const std::vector<FileShard> file_shards =
        split_file(file, history_by_file[file], max_duration);
    shards.append_range(file_shards);
  }
  return shards;
}

}  // namespace quorate::worker
