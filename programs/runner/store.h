// SPDX-License-Identifier: Apache-2.0
// HistoryStore keeps the history of a project's test runs: the duration and failure count of each
// test, and the results of recent runs.
//
// Each project has its own directory in the user's cache. If that directory is deleted, the next
// run merely schedules its tests less efficiently. The files are:
//
//   times.jsonl       one object per test
//   run-000012.json   the command line, the date and the summary of a run
//   run-000012.jsonl  its results, one object per test, as `quorate test --json` writes them
//
// Files are replaced by renaming, so a reader never sees a partial file.
#pragma once

#include <cstdint>
#include <map>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"
#include "programs/runner/plan/ledger.h"

namespace quorate::runner {

// The statistics of one test over many runs.
struct TestHistory {
  Duration mean_duration;  // exponential moving average
  uint32_t runs = 0;
  uint32_t failures = 0;
  uint32_t flaky = 0;
  std::string group;  // pytest's xdist_group of the test, if any
};

struct PastResult {
  std::string test;
  std::string outcome;  // a result of name_of(), or "not run"
  bool is_flaky = false;
  Duration duration;
  std::string location;
  std::string message;
  std::string detail;
  std::string output;
  std::string attempt_id = {};  // the cluster's attempt ID; empty for a local run

  [[nodiscard]] bool has_failed() const;
  [[nodiscard]] bool has_run() const { return outcome != "not run"; }
};

struct PastRun {
  std::string id;                 // the number of the run, such as "12"
  std::vector<std::string> args;  // the arguments after "quorate test"
  std::string date;
  std::string summary;  // "1 failed, 12 passed"
  std::vector<PastResult> results;
  std::string cluster_run = {};  // its name in the cluster; empty for a local run
  std::string pool = {};
  std::string output_secret_key = {};  // secret key for fetching test output from workers
  std::string nodes = {};              // cluster addresses: "HOST:PORT,..."
};

class HistoryStore {
 public:
  // `project` is the absolute path of the project. `cache` is the user's cache directory.
  HistoryStore(const std::string& cache, const std::string& project);
  // $XDG_CACHE_HOME, or ~/.cache.
  [[nodiscard]] static std::string user_cache_folder();

  // Returns the history of a test, or null if it has none. `suite` names the tool and, for ctest,
  // the build tree, because different trees may have tests with the same name.
  [[nodiscard]] const TestHistory* find(std::string_view suite, std::string_view test) const;
  [[nodiscard]] const std::map<std::string, TestHistory, std::less<>>& tests_of(
      std::string_view suite) const;
  [[nodiscard]] std::vector<std::string> suites() const;

  // Adds the results of a run to the history, and writes the history to disk.
  [[nodiscard]] Status record_results(const std::string& suite,
                                      const std::vector<TestResultRecord>& records);
  // Stores a run and removes the oldest ones. `lines` are its results as JSON lines.
  [[nodiscard]] Status add_run(const PastRun& run, const std::string& lines);
  // Returns the ID for the next run.
  [[nodiscard]] std::string next_run_id() const;

  // Returns the run with this ID, or the latest run if `id` is empty.
  [[nodiscard]] Result<PastRun> load_run(const std::string& id) const;
  [[nodiscard]] std::string path_of_results(const std::string& id) const;

 private:
  void load();
  [[nodiscard]] std::vector<uint32_t> run_numbers() const;  // sorted
  [[nodiscard]] Status write(const std::string& name, std::string_view text) const;

  std::string folder_;
  std::map<std::string, std::map<std::string, TestHistory, std::less<>>, std::less<>> suites_;
};

}  // namespace quorate::runner
