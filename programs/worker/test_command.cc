// SPDX-License-Identifier: Apache-2.0
#include "base/format.h"
#include "programs/cli/table.h"
#include "programs/worker/commands.h"

#include <unistd.h>

#include <algorithm>
#include <array>
#include <ctime>
#include <filesystem>
#include <fstream>
#include <iostream>
#include <map>
#include <string>
#include <vector>

#include "base/text.h"
#include "programs/runner/adapter/adapter.h"
#include "programs/runner/plan/result.h"
#include "programs/runner/plan/run_verdict.h"
#include "programs/runner/plan/screen.h"
#include "programs/runner/plan/words.h"
#include "programs/runner/processors.h"
#include "programs/runner/store.h"
#include "programs/worker/audit.h"
#include "programs/worker/fleet_driver.h"
#include "programs/worker/local_driver.h"
#include "programs/worker/options.h"
#include "programs/worker/sources.h"

namespace quorate::worker {

namespace {

using runner::PastResult;

constexpr size_t kSlowestMax = 20;

std::string padded(std::string text, size_t width) {
  text.resize(std::max(text.size(), width), ' ');
  return text;
}

void print(const PastResult& result, bool with_output) {
  std::cout << padded(result.is_flaky ? "flaky" : result.outcome, 18)
            << padded(result.has_run() ? runner::humanize(result.duration) : "", 12) << result.test
            << "\n";
  const std::string& text = result.output.empty() ? result.detail : result.output;
  if (with_output && result.has_failed()) {
    for (const std::string& line : runner::split_lines(text)) {
      std::cout << "    " << line << "\n";
    }
  }
}

}  // namespace

// quorate test results: prints the results of an earlier run in this directory.
Result<TestExitCode> show_results(const runner::HistoryStore& store,
                                  const std::vector<std::string>& words) {
  std::string id;
  std::string view_flag;
  for (const std::string& word : words) {
    uint32_t number = 0;
    if (parse_whole_number(word, number)) {
      id = word;
    } else if (word == "--failed" || word == "--flaky" || word == "--slowest" || word == "--json") {
      view_flag = word;
    } else {
      return Status(Code::kInvalidArgument,
                    "'quorate test results' accepts only a run number, --failed, --flaky, "
                    "--slowest and --json; unknown argument: " +
                        word);
    }
  }
  const Result<runner::PastRun> run = store.load_run(id);
  RETURN_IF_ERROR(run);
  if (view_flag == "--json") {  // print the path; DuckDB and jq can read the file directly
    std::cout << store.path_of_results(run->id) << "\n";
    return TestExitCode::kPassed;
  }
  std::vector<PastResult> results = run->results;
  if (view_flag == "--failed" || view_flag == "--flaky") {
    std::erase_if(results, [&view_flag](const PastResult& result) {
      return view_flag == "--failed" ? !result.has_failed() : !result.is_flaky;
    });
  } else if (view_flag == "--slowest") {
    std::stable_sort(results.begin(), results.end(), [](const PastResult& a, const PastResult& b) {
      return a.duration > b.duration;
    });
    results.resize(std::min(results.size(), kSlowestMax));
  }
  std::cout << "run " << run->id << ", " << run->date << ", quorate test";
  for (const std::string& word : run->args) {
    std::cout << " " << word;
  }
  std::cout << ": " << run->summary << "\n";
  for (const PastResult& result : results) {
    print(result, view_flag == "--failed");
  }
  return TestExitCode::kPassed;
}

// Implements `quorate test flaky`, which lists the tests that have failed and then passed on a
// retry. With a cluster, it uses the cluster's history, which includes other people's runs.
Result<TestExitCode> show_flaky(const runner::HistoryStore& store, const TestOptions& options) {
  struct FlakyTest {
    std::string name;
    uint64_t flakes = 0;
    uint64_t runs = 1;
  };
  const Result<std::optional<client::Options>> client_options = cluster_options(options);
  RETURN_IF_ERROR(client_options);
  std::vector<FlakyTest> tests;
  for (const std::string& suite : store.suites()) {
    if (*client_options) {
      const auto add = [&tests](const verbs::TestHistoryView& test) {
        tests.push_back({std::string(test.name), test.flakes, std::max<uint64_t>(test.runs, 1)});
      };
      RETURN_IF_ERROR(
          TaskClient(**client_options).history(options.pool, cluster_suite_name(suite), true, add));
      continue;
    }
    for (const auto& [name, history] : store.tests_of(suite)) {
      if (history.flaky > 0) {
        tests.push_back({name, history.flaky, history.runs});
      }
    }
  }
  std::stable_sort(tests.begin(), tests.end(), [](const FlakyTest& a, const FlakyTest& b) {
    return a.flakes * b.runs > b.flakes * a.runs;
  });
  for (const FlakyTest& test : tests) {
    std::cout << "flaky in " << test.flakes << " of " << test.runs << " runs  " << test.name
              << "\n";
  }
  if (tests.empty()) {
    std::cout << "No test has failed and then passed on a retry (--retries).\n";
  }
  return TestExitCode::kPassed;
}

namespace {

namespace fs = std::filesystem;
using runner::DiscoveredTests;
using runner::HistoryStore;
using Words = std::vector<std::string>;

constexpr std::string_view kHelp =
    R"(Runs the tests of a project in parallel, the longest first.

Usage: quorate test [TOOL [ARGUMENTS]] [FLAGS]

If you name no tool, it is detected from the files in the current folder.

)";

constexpr cli::Subcommand kTestSubcommands[] = {
    {"pytest", "[ARGUMENTS OF PYTEST]", "the tests that pytest would run"},
    {"go", "[ARGUMENTS OF GO TEST]", "the tests of these packages, or of ./..."},
    {"cargo", "[ARGUMENTS OF CARGO TEST]", "the tests and doc tests of a Rust project"},
    {"jest", "[ARGUMENTS OF JEST]", "the tests that Jest would run"},
    {"vitest", "[ARGUMENTS OF VITEST]", "the tests that Vitest would run"},
    {"ctest", "[BUILD_TREE] [-R RE] [-L RE]", "the tests of a CMake project"},
    {"gtest", "PROGRAM... [--gtest_filter=F]", "the tests of GoogleTest programs"},
    {"commands", "FILE", "one command per line; it may report many tests\nas JUnit XML or TAP"},
    {"rerun", "[RUN]", "runs the tests that an interrupted run left out"},
    {"results", "[RUN] [--failed|--flaky|--slowest|--json]", "shows the results of an earlier run"},
    {"flaky", "", "lists tests that failed, then passed on a retry"},
    {"output", "TEST [RUN]", "fetches the full output of a test from a worker"},
    {"audit", "[RUN]", "proves that a run on a cluster lost no test"}};

constexpr std::string_view kHelpAfterSubcommands =
    R"(  --last-failed [RUN]            reruns the tests that failed in the last run

With --node, or QUORATE_NODES in the environment, the tests run on the workers
of that cluster ('quorate help worker').

Examples:
  quorate test pytest -k parser
  quorate test ctest build -j8 --retries 2 --junit report.xml

Flags:
)";

constexpr std::string_view kExitCodesHelp = R"(
Exit codes: 0 passed; 1 tests failed; 2 wrong usage, or no test; 3 the tests
could not be listed or started; 4 the deadline was reached; 130 interrupted.
)";

std::string test_help() {
  return std::string(kHelp) + cli::subcommands_help(kTestSubcommands, 33) +
         std::string(kHelpAfterSubcommands) + cli::describe_flags(cli::test_flags()) +
         std::string(kExitCodesHelp);
}

int fail(TestExitCode exit, const std::string& text) {
  std::cerr << "quorate: " << text << "\n";
  if (exit == TestExitCode::kUsage) {
    std::cerr << "See: quorate help test\n";
  }
  return static_cast<int>(exit);
}

// Reports an error that happened before any test ran.
int fail(const Status& status) {
  return fail(status.code() == Code::kInvalidArgument || status.code() == Code::kNotFound
                  ? TestExitCode::kUsage
                  : TestExitCode::kInfrastructure,
              status.message());
}

int exit_code_of(const Result<TestExitCode>& result) {
  if (!result.ok()) {
    return fail(result.status());
  }
  return static_cast<int>(*result);
}

int fail_without_tests(const TestOptions& options) {
  return fail(TestExitCode::kUsage, options.shard_count > 1 && !options.only_tests
                                        ? str_format("shard {}/{} has no test; use fewer shards",
                                                     options.shard_index + 1, options.shard_count)
                                        : options.tool + " found no tests");
}

// A temporary directory for the files of the run.
class ScratchFolder {
 public:
  ScratchFolder() {
    std::error_code error;  // $TMPDIR may name a folder that does not exist
    std::string path = (fs::temp_directory_path(error) / "quorate-test-XXXXXX").string();
    path_ = error || mkdtemp(path.data()) == nullptr ? "" : path;
  }
  ~ScratchFolder() {
    std::error_code error;
    if (!path_.empty()) {
      fs::remove_all(path_, error);
    }
  }
  ScratchFolder(const ScratchFolder&) = delete;
  ScratchFolder& operator=(const ScratchFolder&) = delete;
  [[nodiscard]] const std::string& path() const { return path_; }

 private:
  std::string path_;
};

// ---- one run ------------------------------------------------------------------------------------

// Writes a report to `path`; "-" means standard output.
bool write_report(const std::string& path, const std::string& text) {
  if (path == "-") {
    std::cout << text << std::flush;
    return static_cast<bool>(std::cout);
  }
  std::ofstream file(path, std::ios::binary | std::ios::trunc);
  file << text;
  file.close();
  if (!file) {
    std::cerr << "quorate: cannot write " << path << "\n";
  }
  return static_cast<bool>(file);
}

runner::TestResultRecord record_of(const runner::PastResult& result) {
  runner::AttemptReport report;
  report.outcome = runner::Outcome::kFailed;
  for (size_t number = 0; number < runner::kOutcomeCount; ++number) {
    const auto outcome = static_cast<runner::Outcome>(number);
    if (runner::name_of(outcome) == result.outcome) {
      report.outcome = outcome;
    }
  }
  report.duration = result.duration;
  report.location = result.location;
  report.message = result.message;
  report.detail = result.detail;
  report.output = result.output;
  runner::TestResultRecord record = {result.test, {{std::move(report), 0, {}}}, true};
  if (result.is_flaky) {
    record.attempts.insert(record.attempts.begin(), record.attempts.front());
    record.attempts.front().report.outcome = runner::Outcome::kFailed;
  }
  return record;
}

// For `quorate test rerun`: copies the results of the interrupted run into `records`, except for
// tests that have a newer result. Prints the failures among the copied results, and returns true if
// there are no such failures.
bool merge_earlier_results(const TestOptions& options,
                           std::vector<runner::TestResultRecord>& records) {
  std::map<std::string, size_t> index_by_name;
  for (size_t at = 0; at < records.size(); ++at) {
    index_by_name[records[at].name] = at;
  }
  bool has_passed = true;
  for (const runner::PastResult& result : options.earlier_results) {
    const auto newer_result = index_by_name.find(result.test);
    if (!result.has_run() ||
        (newer_result != index_by_name.end() && records[newer_result->second].is_done)) {
      continue;
    }
    (newer_result == index_by_name.end() ? records.emplace_back() : records[newer_result->second]) =
        record_of(result);
    if (result.has_failed()) {
      std::cerr << "quorate: failed before the run was stopped: " << result.test << "\n";
      has_passed = false;
    }
  }
  return has_passed;
}

runner::RunMetadata run_metadata_of(const TestOptions& options, const HistoryStore& store) {
  runner::RunMetadata metadata;
  metadata.id = store.next_run_id();
  metadata.command = "quorate test";
  for (const std::string& word : options.original_args) {
    metadata.command += " " + word;
  }
  metadata.machine = runner::host_name();
  metadata.date = cli::format_local_time(static_cast<uint64_t>(std::time(nullptr)) * 1'000);
  return metadata;
}

// Writes the requested reports and returns the exit code.
int write_reports(const TestOptions& options, const runner::RunMetadata& metadata,
                  const std::vector<runner::TestResultRecord>& records, TestExitCode exit) {
  const auto write = [&](const std::string& path, const auto& format) {
    return path.empty() || write_report(path, format(metadata, records));
  };
  // All reports are written even if one fails.
  bool written = write(options.json_path, runner::json_lines);
  written &= write(options.junit_path, runner::junit_xml);
  written &= write(options.html_path, runner::html_page);
  return static_cast<int>(exit == TestExitCode::kPassed && !written ? TestExitCode::kInfrastructure
                                                                    : exit);
}

int save_and_report_run(const runner::RunProgressView& run, const DriverResult& driver_result,
                        const TestOptions& options, HistoryStore& store,
                        const FleetRunResult& fleet = {}) {
  runner::RunMetadata metadata = run_metadata_of(options, store);
  if (!fleet.name.empty()) {
    metadata.machine = "the pool " + options.pool;
  }
  metadata.slots = run.slots();
  metadata.started_at = driver_result.started_at;
  metadata.duration = driver_result.duration;
  std::vector<runner::TestResultRecord> records = run.ledger().records();
  // The history of test durations and outcomes only helps later runs. So if it cannot be saved,
  // print the error but do not change the exit code.
  const Status history_status = store.record_results(suite_name_of(options), records);
  const bool earlier_results_passed = merge_earlier_results(options, records);
  const bool all_records_passed = std::ranges::all_of(
      records,
      [](const runner::TestResultRecord& each) { return each.is_done && !each.has_failed(); });
  if (options.tool == "pytest" && driver_result.exit_code != TestExitCode::kPassed &&
      all_records_passed) {
    // All tests passed, but pytest did not finish its end-of-session checks. Add a "not run" entry
    // for the session, so that the report and `quorate test rerun` treat the run as incomplete.
    records.push_back({std::string(runner::kPytestSession), {}, false});
  }
  const Status save_status = store.add_run({metadata.id,
                                            options.original_args,
                                            metadata.date,
                                            runner::format_counts(run.ledger()),
                                            {},
                                            fleet.name,
                                            options.pool,
                                            fleet.key,
                                            fleet.name.empty() ? "" : nodes_of(options)},
                                           runner::json_lines(metadata, records));
  for (const Status& each : {history_status, save_status}) {
    if (!each.ok()) {
      std::cerr << "quorate: " << each.message() << "\n";
    }
  }
  const bool has_only_earlier_failures =
      driver_result.exit_code == TestExitCode::kPassed && !earlier_results_passed;
  return write_reports(options, metadata, records,
                       has_only_earlier_failures ? TestExitCode::kFailed : driver_result.exit_code);
}

// Runs the tests on the workers of a cluster.
int run_on_fleet(const TestOptions& options, HistoryStore& store, FleetOptions fleet) {
  Result<Project> project = find_project(options.tool);
  if (!project.ok()) {
    return fail(project.status());
  }
  fleet.project = std::move(*project);
  const Result<Words> variables = find_project_list("env");
  if (!variables.ok()) {
    return fail(variables.status());
  }
  fleet.environment = select_test_environment(runner::concat(*variables, options.variables));
  runner::RemoteRunTracker tracker;
  Terminal terminal(options.json_path == "-" ? STDERR_FILENO : STDOUT_FILENO);
  const FleetRunResult run = run_fleet_tests(tracker, terminal, fleet);
  if (fleet.pytest_command && runner::find_single_process_fallback(fleet.folder)) {
    return static_cast<int>(run.driver_result.exit_code);
  }
  const bool has_tests = !tracker.ledger().records().empty();
  const bool was_stopped = run.driver_result.exit_code == TestExitCode::kInterrupted && has_tests;
  const bool has_begun =
      run.driver_result.exit_code != TestExitCode::kUsage && (!run.name.empty() || was_stopped);
  if (run.driver_result.ran_to_completion && run.driver_result.exit_code == TestExitCode::kUsage) {
    return fail_without_tests(options);
  }
  if (has_begun) {
    return save_and_report_run(tracker, run.driver_result, options, store, run);
  }
  return static_cast<int>(run.driver_result.exit_code);
}

int run_pytest(const TestOptions& options, HistoryStore& store, const std::string& folder,
               const std::optional<client::Options>& client_options) {
  const Result<runner::LaunchSpec> command = pytest_command(options, folder);
  if (!command.ok()) {
    return fail(command.status());
  }
  if (client_options) {
    return run_on_fleet(options, store,
                        {*client_options, options, store, folder, nullptr, *command});
  }
  runner::LocalRun run({options.slots, options.retries, options.failures_max, *command}, {});
  DriverOptions driver_options = {
      options.deadline,         folder, *command, !options.imports_lazily, options.splits_files, {},
      options.is_single_process};
  driver_options.on_files = [&](const std::vector<std::string>& files) {
    for (runner::FileShard& shard : plan_files(files, options, store)) {
      run.add_file(std::move(shard));
    }
  };
  Terminal terminal(options.json_path == "-" ? STDERR_FILENO : STDOUT_FILENO);
  const DriverResult driver_result = run_local_tests(run, terminal, driver_options);
  if (runner::find_single_process_fallback(folder)) {
    return static_cast<int>(driver_result.exit_code);
  }
  const bool has_begun =
      driver_result.ran_to_completion || (driver_result.exit_code != TestExitCode::kUsage &&
                                          driver_result.exit_code != TestExitCode::kInfrastructure);
  const bool has_results = !run.ledger().records().empty();
  if (driver_result.ran_to_completion && !has_results) {
    return fail_without_tests(options);
  }
  if (has_begun && has_results) {
    return save_and_report_run(run, driver_result, options, store);
  }
  return static_cast<int>(driver_result.exit_code);
}

// Returns the number of commands ("suites") into which a tool such as go or jest should split its
// tests. With --shard, the number must be the same on all shards.
uint32_t suite_shard_count(const TestOptions& options,
                           const std::optional<client::Options>& client_options) {
  constexpr uint32_t kShardsPerWorker = 2;
  if (options.shard_count > 1 || !client_options || runner::find_adapter(options.tool) == nullptr) {
    return options.only_tests ? 1 : options.shard_count;
  }
  const Result<std::vector<runner::WorkerState>> workers =
      TaskClient(*client_options).workers(options.pool, options.labels);
  return kShardsPerWorker *
         std::max<uint32_t>(1, workers.ok() ? static_cast<uint32_t>(workers->size()) : 0);
}

int discover_and_run_tests(const TestOptions& options, HistoryStore& store,
                           const std::string& folder,
                           const std::optional<client::Options>& client_options,
                           const std::optional<runner::SingleProcessFallback>& fallback) {
  Result<DiscoveredTests> found =
      fallback ? plan_single_process_pytest(options, *fallback)
               : find_tests(options, folder, suite_shard_count(options, client_options));
  if (!found.ok()) {
    return fail(found.status());
  }
  for (const std::string& warning : found->warnings) {
    std::cerr << "quorate: " << warning << "\n";
  }
  if (found->tests.empty()) {
    return fail(TestExitCode::kUsage, options.tool + " found no tests");
  }
  select_and_estimate(*found, options, store);
  if (client_options) {
    return run_on_fleet(
        options, store,
        {*client_options, options, store, folder, &*found, {}, {}, fallback ? fallback->root : ""});
  }
  runner::LocalRun run({options.slots, options.retries, options.failures_max, {}},
                       std::move(found->resources));
  for (auto& [family, program] : found->programs) {
    run.add_program(family, std::move(program));
  }
  for (runner::TestSpec& test : found->tests) {
    run.add_test(std::move(test));
  }
  const Status status = run.begin();
  if (!status.ok()) {
    return fail(status);
  }
  Terminal terminal(options.json_path == "-" ? STDERR_FILENO : STDOUT_FILENO);
  const DriverResult driver_result =
      run_local_tests(run, terminal, {options.deadline, folder, {}, false, false, {}});
  if (driver_result.ran_to_completion && driver_result.exit_code == TestExitCode::kUsage) {
    return fail_without_tests(options);
  }
  return save_and_report_run(run, driver_result, options, store);
}

// Moves a report that a worker has written to the path that the user has asked for.
bool move_report(const std::string& source, const fs::path& target) {
  std::error_code error;
  if (!fs::exists(source, error)) {
    std::cerr << "quorate: the worker has not delivered " << target.string() << "\n";
    return false;
  }
  fs::create_directories(target.parent_path(), error);
  const Result<std::string> text = runner::read_text_file(source);
  fs::remove(source, error);
  return text.ok() && write_report(target, *text);
}

// Runs all tests even if only some were selected, because a session-level failure may show only
// then.
int run_single_pytest(TestOptions options, HistoryStore& store, const std::string& folder,
                      const std::optional<client::Options>& client_options,
                      const runner::SingleProcessFallback& fallback) {
  if (!fallback.reason.empty()) {
    std::cerr << "quorate: all tests run in a single pytest process, because " << fallback.reason
              << "\n";
  }
  options.only_tests.reset();
  options.earlier_results.clear();
  // Only files below the current directory can be fetched from a worker.
  const std::string report = fs::path(folder).filename().string() + ".xml";
  const bool fetches_report = client_options && !fallback.junit_path.empty();
  if (fetches_report) {
    options.tool_args.push_back("--junitxml=" + report);
    options.collect_globs.push_back(report);
  }
  const int code = discover_and_run_tests(options, store, folder, client_options, fallback);
  if (code != static_cast<int>(TestExitCode::kPassed) &&
      code != static_cast<int>(TestExitCode::kFailed)) {
    return code;
  }
  if (!fallback.reason.empty()) {
    (options.json_path == "-" ? std::cerr : std::cout)
        << "note     the tests ran in one process, because "
        << fallback.reason.substr(0, fallback.reason.find(';')) << "\n";
  }
  if (fetches_report && !move_report(report, fallback.junit_path) && code == 0) {
    return static_cast<int>(TestExitCode::kInfrastructure);
  }
  return code;
}

int run_tool(const TestOptions& options, HistoryStore& store) {
  const ScratchFolder scratch;
  if (scratch.path().empty()) {
    return fail(TestExitCode::kInfrastructure, "cannot make a temporary folder");
  }
  const Result<std::optional<client::Options>> client_options = cluster_options(options);
  if (!client_options.ok()) {
    return fail(client_options.status());
  }
  if (options.tool != "pytest") {
    return discover_and_run_tests(options, store, scratch.path(), *client_options, std::nullopt);
  }
  const int code = run_pytest(options, store, scratch.path(), *client_options);
  const std::optional<runner::SingleProcessFallback> fallback =
      runner::find_single_process_fallback(scratch.path());
  if (!fallback || code == static_cast<int>(TestExitCode::kInterrupted) ||
      code == static_cast<int>(TestExitCode::kDeadline)) {
    return code;
  }
  return run_single_pytest(options, store, scratch.path(), *client_options, *fallback);
}

// ---- reruns -------------------------------------------------------------------------------------

// Prepares a rerun: restricts `options` to the tests of run `id` for which `is_wanted` is true.
Status select_for_rerun(const HistoryStore& store, const std::string& id,
                        bool (*is_wanted)(const runner::PastResult&), TestOptions& options) {
  const Result<runner::PastRun> past = store.load_run(id);
  RETURN_IF_ERROR(past);
  options.only_tests.emplace();
  for (const runner::PastResult& result : past->results) {
    if (is_wanted(result)) {
      options.only_tests->push_back(result.test);
    }
  }
  // A rerun selects tests by name. But some pytest results, such as a failed session fixture,
  // belong to no test or file. If such a result is wanted, all tests run again.
  const auto is_session_result = [](const std::string& name) {
    const bool is_in_file = name.contains("::") || name.ends_with(".py");
    return !is_in_file || name.starts_with("fixtures ") || name.ends_with(" (repeated)");
  };
  if (options.tool == "pytest" &&
      std::any_of(options.only_tests->begin(), options.only_tests->end(), is_session_result)) {
    options.only_tests.reset();
    options.last_failed = false;
  }
  return Status::success();
}

Status select_failed(const HistoryStore& store, const std::string& id, TestOptions& options) {
  return select_for_rerun(
      store, id, [](const runner::PastResult& result) { return result.has_failed(); }, options);
}

int run_selected_tests(TestOptions options, HistoryStore& store) {
  if (options.last_failed && !options.only_tests) {
    const Status status = select_failed(store, "", options);
    if (!status.ok()) {
      return fail(status);
    }
  }
  if (options.only_tests && options.only_tests->empty()) {
    (options.json_path == "-" ? std::cerr : std::cout)
        << (options.last_failed ? "No test failed in that run.\n"
                                : "Nothing to rerun: every test of that run has a result.\n");
    std::vector<runner::TestResultRecord> records;
    const TestExitCode exit =
        merge_earlier_results(options, records) ? TestExitCode::kPassed : TestExitCode::kFailed;
    if (options.last_failed) {
      return static_cast<int>(exit);
    }
    return write_reports(options, run_metadata_of(options, store), records, exit);
  }
  const int code = run_tool(options, store);
  const runner::ToolAdapter* const adapter = runner::find_adapter(options.tool);
  if (code != 0 || adapter == nullptr || !adapter->masks_tool_failures ||
      !can_limit_rerun_to_packages(options)) {
    return code;
  }
  std::cerr << "quorate: the selected tests pass now. Running all tests, since " << options.tool
            << " may also have had errors outside of individual tests.\n";
  options.only_tests.reset();
  options.last_failed = false;
  return run_tool(options, store);
}

// Repeats the command of an earlier run. `words` are an optional run number and additional flags.
int rerun(HistoryStore& store, const Words& words, bool only_failed) {
  uint32_t number = 0;
  const bool has_number = !words.empty() && parse_whole_number(words[0], number);
  const std::string id = has_number ? words[0] : "";
  const Result<runner::PastRun> run = store.load_run(id);
  if (!run.ok()) {
    return fail(run.status());
  }
  Words args = run->args;
  if (args[0] == "list") {  // a run of 0.3.0
    args[0] = "commands";
  }
  args.insert(args.end(), words.begin() + (has_number ? 1 : 0), words.end());
  Result<TestOptions> options = parse_test_options(args[0], {args.begin() + 1, args.end()});
  if (!options.ok()) {
    return fail(options.status());
  }
  options->last_failed = only_failed;
  if (!only_failed && options->tool == "pytest" &&
      std::ranges::none_of(run->results, &runner::PastResult::has_failed) &&
      !std::ranges::all_of(run->results, &runner::PastResult::has_run)) {
    std::cerr << "quorate: all tests run again, since pytest was stopped before it had finished "
                 "its end-of-session checks.\n";
    return run_selected_tests(*options, store);
  }
  if (!only_failed) {
    options->earlier_results = run->results;
  }
  Status status;
  if (only_failed) {
    status = select_failed(store, id, *options);
  } else {
    status = select_for_rerun(
        store, id, [](const runner::PastResult& result) { return !result.has_run(); }, *options);
  }
  if (!status.ok()) {
    return fail(status);
  }
  return run_selected_tests(*options, store);
}

// ---- choosing the tool --------------------------------------------------------------------------

int run_named_tool(HistoryStore& store, const std::string& tool, const Words& words) {
  std::vector<std::string_view> names = {"ctest", "gtest", "pytest", "commands"};
  for (const runner::ToolAdapter* const adapter : runner::adapters()) {
    if (adapter->plan != nullptr) {
      names.push_back(adapter->name);
    }
  }
  if (!runner::is_one_of(tool, names)) {
    names.insert(names.end(), {"results", "rerun", "flaky", "audit", "output"});
    // "list" is the name that "commands" had in 0.3.0.
    const std::string_view suggestion = tool == "list" ? "commands" : closest_match(tool, names);
    return fail(TestExitCode::kUsage,
                str_format("no such command: test {}{}", tool,
                           suggestion.empty() ? "" : str_format("; did you mean {}?", suggestion)));
  }
  const Result<TestOptions> options = parse_test_options(tool, words);
  if (!options.ok()) {
    return fail(options.status());
  }
  return run_selected_tests(*options, store);
}

int run_detected_tool(HistoryStore& store, Words flags) {
  const Result<Words> found = detect_test_command();
  if (!found.ok()) {
    return fail(found.status());
  }
  if (found->empty()) {
    std::cerr << test_help()
              << "\nquorate: cannot detect the test tool from the files in this folder.\n"
                 "Name the tool, for example: quorate test pytest\n";
    return static_cast<int>(TestExitCode::kUsage);
  }
  const Result<TestOptions> parsed_options = parse_test_options(found->front(), flags);
  if (parsed_options.ok() && !parsed_options->tool_args.empty()) {
    return fail(TestExitCode::kUsage,
                "name the test tool, as in 'quorate test TOOL', before the argument " +
                    parsed_options->tool_args.front());
  }
  std::cerr << "quorate: running 'quorate test";
  for (const std::string& word : *found) {
    std::cerr << " " << word;
  }
  std::cerr << "'\n";
  flags.insert(flags.end(), found->begin() + 1, found->end());
  return run_named_tool(store, found->front(), flags);
}

int run_test_command(const Words& words) {
  if ((!words.empty() && (words[0] == "help" || words[0] == "-h")) ||
      std::ranges::contains(words, "--help")) {
    std::cout << test_help();
    return static_cast<int>(TestExitCode::kPassed);
  }
  HistoryStore store(HistoryStore::user_cache_folder(), fs::current_path().string());
  if (words.empty() ||
      (words[0].starts_with("-") && words[0] != "--last-failed" && words[0] != "--lf")) {
    return run_detected_tool(store, words);
  }
  const Words rest(words.begin() + 1, words.end());
  const std::string& tool = words[0];
  if (tool == "--last-failed" || tool == "--lf" || tool == "rerun") {
    return rerun(store, rest, tool != "rerun");
  }
  if (tool == "flaky" || tool == "audit" || tool == "output") {
    const Result<TestOptions> options = parse_test_options(tool, rest);
    if (!options.ok()) {
      return fail(options.status());
    }
    if (tool == "flaky") {
      return exit_code_of(show_flaky(store, *options));
    }
    if (tool == "audit") {
      return exit_code_of(show_audit(store, *options));
    }
    return exit_code_of(show_output(store, *options));
  }
  if (tool == "results") {
    return exit_code_of(show_results(store, rest));
  }
  return run_named_tool(store, tool, rest);
}

}  // namespace
}  // namespace quorate::worker

namespace quorate::cli {

std::span<const Subcommand> test_subcommands() { return worker::kTestSubcommands; }

int test_main(const std::vector<std::string>& words) { return worker::run_test_command(words); }

}  // namespace quorate::cli
