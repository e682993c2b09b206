// SPDX-License-Identifier: Apache-2.0
#include "programs/worker/sources.h"

#include <algorithm>
#include <cstdlib>
#include <filesystem>
#include <fstream>
#include <map>
#include <set>

#include "programs/runner/adapter/adapter.h"
#include "programs/runner/ctest.h"
#include "programs/runner/plan/run_verdict.h"
#include "programs/runner/plan/test_scheduler.h"
#include "programs/runner/programs.h"
#include "programs/runner/pytest_monitor.h"

namespace quorate::worker {
namespace {

namespace fs = std::filesystem;
using runner::DiscoveredTests;
using runner::FileShard;
using runner::TestHistory;

// With --divide, slow pytest files are split to balance the parallel test processes (slots). A file
// is split if it takes longer than 1/kSharesPerSlot of one slot's share of the total test time.
constexpr int64_t kSharesPerSlot = 4;

// The ctest flags that are passed through, and whether each takes a value.
constexpr std::pair<std::string_view, bool> kSelection[] = {{"-R", true},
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

std::string build_tree(const std::string& given) {
  if (!given.empty()) {
    return given;
  }
  if (fs::exists("CTestTestfile.cmake")) {
    return ".";
  }
  return "build";
}

Result<runner::CtestOptions> ctest_options(const TestOptions& options) {
  runner::CtestOptions ctest;
  for (size_t at = 0; at < options.words.size(); ++at) {
    const std::string& word = options.words[at];
    const auto known = std::find_if(std::begin(kSelection), std::end(kSelection),
                                    [&word](const auto& each) { return each.first == word; });
    if (known != std::end(kSelection)) {
      ctest.arguments.push_back(word);
      if (known->second && at + 1 < options.words.size()) {
        ctest.arguments.push_back(options.words[++at]);
      }
    } else if (word.starts_with("-") || !ctest.folder.empty()) {
      return Status(Code::kInvalidArgument, "'quorate test ctest' does not accept " + word);
    } else {
      ctest.folder = word;
    }
  }
  ctest.folder = build_tree(ctest.folder);
  if (!fs::exists(fs::path(ctest.folder) / "CTestTestfile.cmake")) {
    return Status(Code::kInvalidArgument,
                  ctest.folder + " is not the build tree of a CMake project with tests");
  }
  ctest.resource_file = options.resource_file;
  ctest.time_limit = options.time_limit;
  ctest.alone = options.alone;
  return ctest;
}

Result<DiscoveredTests> find_programs(const TestOptions& options, const std::string& folder) {
  runner::TestProgramOptions programs;
  for (const std::string& word : options.words) {
    (word.starts_with("-") ? programs.arguments : programs.programs).push_back(word);
  }
  if (programs.programs.empty()) {
    return Status(Code::kInvalidArgument, "gtest needs the path of a GoogleTest program");
  }
  programs.folder = folder;
  programs.time_limit = options.time_limit;
  programs.alone = options.alone;
  return runner::find_gtest(programs);
}

Result<DiscoveredTests> find_list(const TestOptions& options) {
  if (options.words.size() != 1) {
    return Status(Code::kInvalidArgument,
                  "'quorate test list' needs one file, with one command per line");
  }
  const Result<std::string> text = runner::read_text(options.words[0]);
  if (!text.ok()) {
    return Status(Code::kInvalidArgument, text.status().message());
  }
  const Result<DiscoveredTests> found = runner::read_list(*text, options.time_limit);
  if (!found.ok()) {
    return found.status().saying(options.words[0] + ", " + found.status().message());
  }
  return found;
}

Result<DiscoveredTests> find_suites(const runner::ToolAdapter& adapter, const TestOptions& options,
                                    uint32_t parts) {
  if (options.time_limit != Duration()) {
    return Status(Code::kInvalidArgument, "--timeout does not work with " + options.tool +
                                              ": use that tool's timeout, or --deadline");
  }
  constexpr std::string_view kPoolsOfVitest[] = {"forks", "threads", "vmForks", "vmThreads"};
  if (options.tool == "vitest" && runner::is_among(options.pool, kPoolsOfVitest)) {
    return Status(
        Code::kInvalidArgument,
        "--pool selects a Quorate worker pool; to pass --pool to vitest, put it after --");
  }
  std::set<std::string> groups;
  if (has_chosen_groups(options)) {
    for (const std::string& name : *options.only) {
      groups.insert(name.substr(0, name.find("::")));
    }
  }
  std::error_code error;
  return adapter.plan({options.words,
                       fs::current_path(error),
                       options.has_slots ? options.slots : 0,
                       options.retries == 0 ? options.failures_max : 0,
                       parts,
                       {groups.begin(), groups.end()}});
}

// ---- pytest -------------------------------------------------------------------------------------

std::vector<std::string> pytest_program(const TestOptions& options) {
  if (!options.python.empty()) {
    return {options.python, "-m", "pytest"};
  }
  // In a uv project with no active virtual environment, use .venv's pytest, as `uv run` does.
  std::error_code error;
  const fs::path own = fs::current_path(error) / ".venv/bin/pytest";
  const bool is_of_uv = fs::exists("uv.lock", error) && fs::exists(own, error) &&
                        std::getenv("VIRTUAL_ENV") == nullptr;
  return {is_of_uv ? own.string() : "pytest"};
}

std::string file_of(std::string_view test) { return std::string(test.substr(0, test.find("::"))); }

using Tests = std::vector<std::pair<std::string, const TestHistory*>>;

// Splits a file's tests, as known from earlier runs, into parts whose expected duration is at most
// `max`. The last part is defined as all tests that are in no other part, so it includes new tests.
std::vector<FileShard> divide(const std::string& file, const Tests& tests, Duration max) {
  std::vector<FileShard> parts = {{file, {}, false, {}, 0, {}}};
  std::set<std::string> groups;
  for (const auto& [name, history] : tests) {
    if (parts.back().expected > Duration() && parts.back().expected + history->mean > max) {
      parts.push_back({file, {}, false, {}, 0, {}});
    }
    FileShard& part = parts.back();
    part.names.push_back(name);
    part.expected = part.expected + history->mean;
    ++part.tests;
    groups.insert(history->group);
  }
  groups.erase("");
  // Do not split a file that uses xdist_group markers, because the tests of such a group must not
  // run concurrently.
  if (!groups.empty()) {
    FileShard whole = {file, {}, false, {}, tests.size(), {groups.begin(), groups.end()}};
    for (const FileShard& part : parts) {
      whole.expected = whole.expected + part.expected;
    }
    return {whole};
  }
  FileShard& last = parts.back();
  last.names.clear();
  for (size_t at = 0; at + 1 < parts.size(); ++at) {
    last.names.insert(last.names.end(), parts[at].names.begin(), parts[at].names.end());
  }
  last.without_names = !last.names.empty();
  return parts;
}

// Groups the test names in `only` by file, and returns one FileShard per file. A name without "::"
// selects a whole file.
std::vector<FileShard> chosen_parts(const std::vector<std::string>& files,
                                    const std::vector<std::string>& only) {
  std::map<std::string, FileShard> parts;
  for (const std::string& name : only) {
    const std::string file = file_of(name);
    if (std::find(files.begin(), files.end(), file) == files.end()) {
      continue;
    }
    FileShard& part = parts[file];
    part.file = file;
    if (name != file) {
      part.names.push_back(name);
    }
  }
  std::vector<FileShard> all;
  for (auto& [file, part] : parts) {
    if (std::find(only.begin(), only.end(), file) != only.end()) {
      part.names.clear();
    }
    part.tests = part.names.size();
    all.push_back(std::move(part));
  }
  return all;
}

}  // namespace

Result<DiscoveredTests> find_tests(const TestOptions& options, const std::string& folder,
                                   uint32_t parts) {
  if (const runner::ToolAdapter* const adapter = runner::find_adapter(options.tool)) {
    return find_suites(*adapter, options, parts);
  }
  if (options.tool == "gtest") {
    return find_programs(options, folder);
  }
  if (options.tool == "list") {
    return find_list(options);
  }
  const Result<runner::CtestOptions> ctest = ctest_options(options);
  RETURN_IF_ERROR(ctest);
  return runner::find_ctest(*ctest);
}

bool has_chosen_groups(const TestOptions& options) {
  // When failures are rerun, `options.only` lists their names. A failure of the whole command is
  // recorded under a name such as "go test ...", which does not say which packages or files failed.
  // If the list has such a name, all packages or files must run again.
  const auto is_command = [&options](const std::string& name) {
    return (name + " ").starts_with(options.tool + " ");
  };
  return options.only && std::none_of(options.only->begin(), options.only->end(), is_command);
}

std::string build_tree_of(const TestOptions& options) {
  if (options.tool != "ctest") {
    return "";
  }
  const Result<runner::CtestOptions> ctest = ctest_options(options);
  std::error_code error;
  return fs::weakly_canonical(ctest.ok() ? ctest->folder : "", error).string();
}

std::string suite_of(const TestOptions& options) {
  if (options.tool == "ctest") {
    return "ctest " + build_tree_of(options);
  }
  return options.tool;
}

void prepare(DiscoveredTests& found, const TestOptions& options,
             const runner::HistoryStore& store) {
  const std::string suite = suite_of(options);
  std::vector<bool> wanted(found.tests.size(), true);
  if (options.only) {
    const std::set<std::string> names(options.only->begin(), options.only->end());
    for (size_t at = 0; at < found.tests.size(); ++at) {
      const std::string& name = found.tests[at].name;
      const auto inner = names.lower_bound(name + "::");
      // Keep a test if it was selected by name. Keep a suite if it contains a selected test
      // ("SUITE::TEST"). For a tool such as go, keep everything, because the code that drives the
      // tool (its ToolAdapter) has already applied the selection.
      wanted[at] = runner::find_adapter(options.tool) != nullptr || names.contains(name) ||
                   (!found.tests[at].command.adapter.empty() && inner != names.end() &&
                    inner->starts_with(name + "::"));
    }
  } else if (options.shards > 1) {
    wanted = runner::shard_of(found.tests, options.shard, options.shards);
  }
  found.tests = runner::select(std::move(found.tests), std::move(wanted));
  for (runner::TestSpec& test : found.tests) {
    const TestHistory* const history = store.find(suite, test.name);
    if (history != nullptr) {
      test.expected = history->mean;
    }
    const auto& known = store.tests_of(suite);
    // The history records the tests of a suite as "SUITE::TEST". The suite's expected duration
    // includes the durations of all those tests.
    for (auto inner = known.lower_bound(test.name + "::");
         !test.command.adapter.empty() && inner != known.end() &&
         inner->first.starts_with(test.name + "::");
         ++inner) {
      test.expected = test.expected + inner->second.mean;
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
  runner::LaunchSpec command;
  command.words =
      runner::joined(runner::joined(pytest_program(options), {"-p", name}), options.words);
  command.time_limit = options.time_limit;
  return command;
}

Result<DiscoveredTests> plan_plain_pytest(const TestOptions& options,
                                          const runner::SingleProcessFallback& plain) {
  if (options.time_limit != Duration()) {
    return Status(Code::kInvalidArgument,
                  "--timeout does not work when all tests run in a single pytest process: use "
                  "pytest-timeout, or --deadline");
  }
  std::vector<std::string> words = pytest_program(options);
  if (options.failures_max > 0 && options.retries == 0) {
    words.push_back("--maxfail=" + std::to_string(options.failures_max));
  }
  std::error_code error;
  runner::TestSpec suite = runner::make_suite(
      runner::kPytestAdapter, std::string(runner::kPytestSession),
      {.words = {}, .folder = fs::current_path(error)}, runner::joined(words, options.words));
  suite.command.reports = runner::kReportFile;
  suite.command.environment = {plain.variable};
  DiscoveredTests found;
  found.tests.push_back(std::move(suite));
  return found;
}

std::vector<std::string> files_of_shard(std::vector<std::string> files,
                                        const TestOptions& options) {
  if (options.shards > 1) {
    std::sort(files.begin(), files.end());
  }
  std::vector<std::string> chosen;
  for (size_t at = options.shard; at < files.size(); at += options.shards) {
    chosen.push_back(files[at]);
  }
  return chosen;
}

std::vector<FileShard> plan_files(const std::vector<std::string>& files, const TestOptions& options,
                                  const runner::HistoryStore& store) {
  if (options.only) {
    return chosen_parts(files, *options.only);
  }
  std::map<std::string, Tests> known;
  Duration total;
  for (const auto& [name, history] : store.tests_of(suite_of(options))) {
    known[file_of(name)].emplace_back(name, &history);
    total = total + history.mean;
  }
  const Duration max = options.divides ? total / (kSharesPerSlot * options.slots) : total;
  std::vector<FileShard> parts;
  for (const std::string& file : files_of_shard(files, options)) {
    const std::vector<FileShard> more = divide(file, known[file], max);
    parts.insert(parts.end(), more.begin(), more.end());
  }
  return parts;
}

}  // namespace quorate::worker
